"""Holds one end of many TCP connections. ends.rs has the arguments and the signals.

A client's first byte is its kind, and the server answers every byte with its name.
"""
import collections, contextlib, random, resource, select, signal, socket, struct, sys, threading, time

WAITS, DOWNLOADS, IDLE, PROBE, REPLY, PIECE = b"w", b"d", b"i", b"?", b"r", b"." * 100
TICK, PIECES_PER_TICK, EXTRA_MAX, BATCH = 0.1, 10, 2000, 200
RESET_ON_CLOSE = socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
poll, ends, signals = select.epoll(), {}, set()


def send(end, data):
    with contextlib.suppress(OSError):
        end.send(data, socket.MSG_DONTWAIT)


def receive(end):
    with contextlib.suppress(OSError):
        return end.recv(65536)


def serve(name, port):
    listener = socket.create_server(
        ("::", int(port)), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096)
    listener.setsockopt(*RESET_ON_CLOSE)
    poll.register(listener, select.EPOLLIN)
    waiting, downloads, due = [], collections.deque(), 0
    print("ready", flush=True)
    while True:
        events = poll.poll(TICK)
        if signal.SIGUSR2 in signals:
            for end in ends.values():
                end.close()
            for collection in signals, ends, waiting, downloads:
                collection.clear()
            continue
        while signal.SIGUSR1 in signals and waiting:
            send(waiting.pop(), REPLY)
        if time.monotonic() >= due:
            due = time.monotonic() + TICK
            for _ in range(min(PIECES_PER_TICK, len(downloads))):
                downloads.rotate()
                send(downloads[0], PIECE)
        for number, _ in events:
            if number == listener.fileno():
                end, _ = listener.accept()
                ends[end.fileno()] = end
                poll.register(end, select.EPOLLIN)
            elif data := receive(end := ends[number]):
                send(end, name.encode())
                if data in (WAITS, DOWNLOADS):
                    waiting.append(end)
                if data == DOWNLOADS:
                    downloads.append(end)
            else:
                ends.pop(number).close()


def connect(address, port, first_port, count, kinds, per_second):
    news, idle, count = collections.deque(), [], int(count)

    def open_one(nth):
        kind = kinds[nth % len(kinds)].encode()
        end = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        end.setsockopt(*RESET_ON_CLOSE)
        end.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        end.bind(("", int(first_port) + nth))
        end.connect((address, int(port)))
        end.send(kind)
        name = end.recv(1)
        if signal.SIGUSR2 not in signals:
            ends[end.fileno()] = end, kind, name
            news.append(("opened", kind))
            poll.register(end, select.EPOLLIN)

    def keep_opening():
        # The fault may break the connection that is being opened.
        with contextlib.suppress(OSError):
            for nth in range(count, count + EXTRA_MAX):
                time.sleep(1 / int(per_second))
                if signal.SIGUSR2 in signals:
                    return
                open_one(nth)

    def report():
        now = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
        batch = collections.Counter(news.popleft() for _ in range(len(news)))
        for (event, kind), number in batch.items():
            print(event, kind.decode(), number, now, flush=True)

    # In the same order, a new holder's round robin would pick every connection's server again.
    for nth in random.sample(range(count), count):
        open_one(nth)
    report()
    print("ready", flush=True)
    if int(per_second):
        threading.Thread(target=keep_opening).start()
    while True:
        if signal.SIGUSR1 in signals:
            signals.remove(signal.SIGUSR1)
            idle = [end for end, kind, _ in list(ends.values()) if kind == IDLE]
            random.shuffle(idle)
        # Small batches keep the reports coming on a slow machine.
        for _ in range(min(BATCH // 2, len(idle))):
            send(idle.pop(), PROBE)
        for number, _ in (events := poll.poll(TICK, BATCH)):
            end, kind, name = ends[number]
            data = receive(end)
            if not data or name in data:
                news.append(("lived" if data else "told", kind))
                poll.unregister(end)
            elif REPLY in data:
                send(end, PROBE)
        report()
        if len(events) < BATCH:
            time.sleep(0.02)


def send_acks(address, port, first_port, count):
    raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)
    raw.connect((address, 0))
    pseudo_header = socket.inet_aton(raw.getsockname()[0]) + socket.inet_aton(address) + b"\0\6\0\24"
    for nth in range(int(count)):
        head = struct.pack("!HHIIBBH", int(first_port) + nth, int(port), 1, 1, 0x50, 0x10, 1024)
        checksum = -int.from_bytes(pseudo_header + head, "big") % 0xFFFF
        raw.send(head + struct.pack("!HH", checksum, 0))
    print("ready", flush=True)


for number in signal.SIGUSR1, signal.SIGUSR2:
    signal.signal(number, lambda number, _: signals.add(number))
resource.setrlimit(resource.RLIMIT_NOFILE, (20000, 20000))
globals()[sys.argv[1]](*sys.argv[2:])
