"""Holds one end of many connections. ends.rs has the arguments and the signals.

A client's first byte is its kind, and the server answers every byte. A server sends only frames, which
it numbers. So a client finds any byte that is wrong, missing or meant for another.
"""
import collections, contextlib, functools, random, resource, select, signal, socket, struct, sys, threading, time

WAITS, DOWNLOADS, IDLE, TALKS, UDP, PROBE = b"w", b"d", b"i", b"t", b"u", b"?"
ANSWER, REPLY, PIECE = b"a", b"r", b"."
# What it is, the server's name, the byte that it answers, its number, and when it was made.
FRAME = struct.Struct("!cccxIQ")
TICK, SENT_PER_TICK, FRAMES_PER_PIECE, EXTRA_MAX, BATCH = 0.1, 40, 2, 2000, 200
RESET_ON_CLOSE = socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
FIN_ON_CLOSE = socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 0, 0)
poll, ends, signals = select.epoll(), {}, set()


def now_ns():
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def send(end, data):
    with contextlib.suppress(OSError):
        return end.send(data, socket.MSG_DONTWAIT)
    return 0


def receive(end):
    with contextlib.suppress(OSError):
        return end.recv(65536, socket.MSG_DONTWAIT)


def next_turns(queue):
    for _ in range(min(SENT_PER_TICK, len(queue))):
        queue.rotate()
        yield queue[0]


class Served:
    def __init__(self, end, name):
        self.end, self.name, self.kind = end, name, None
        self.number, self.unsent = random.getrandbits(31), b""

    def put(self, what, byte=b"\0", count=1):
        for self.number in range(self.number + 1, self.number + 1 + count):
            self.unsent += FRAME.pack(what, self.name, byte, self.number, now_ns())
        self.unsent = self.unsent[send(self.end, self.unsent):]


def answer_datagram(udp, name):
    """Answers from the address that was asked, which is the VIP with DR and TUN."""
    with contextlib.suppress(OSError):
        byte, [(level, kind, asked)], _, client = udp.recvmsg(1, 64)
        frame = FRAME.pack(ANSWER, name, byte, 0, 0)
        udp.sendmsg([frame], [(level, kind, asked[:16] + bytes(4))], 0, client)


def serve(name, port):
    name, address = name.encode(), ("::", int(port))
    listener = socket.create_server(address, family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096)
    listener.setsockopt(*RESET_ON_CLOSE)
    udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    udp.bind(address)
    for end in listener, udp:
        poll.register(end, select.EPOLLIN)
    waiting, downloads, due = [], collections.deque(), 0
    print("ready", flush=True)
    while True:
        events = poll.poll(TICK)
        if signal.SIGUSR2 in signals:
            for served in ends.values():
                served.end.close()
            for collection in signals, ends, waiting, downloads:
                collection.clear()
            print("closed", flush=True)
            continue
        while signal.SIGUSR1 in signals and waiting:
            waiting.pop().put(REPLY)
        if time.monotonic() >= due:
            due = time.monotonic() + TICK
            for served in next_turns(downloads):
                served.put(PIECE, count=0 if served.unsent else FRAMES_PER_PIECE)
        for number, _ in events:
            if number == listener.fileno():
                end, _ = listener.accept()
                ends[end.fileno()] = Served(end, name)
                poll.register(end, select.EPOLLIN)
            elif number == udp.fileno():
                answer_datagram(udp, name)
            elif data := receive((served := ends[number]).end):
                served.put(ANSWER, data[:1])
                if served.kind is None:
                    served.kind = data
                    waiting += [served] * (data in (WAITS, DOWNLOADS))
                    downloads += [served] * (data == DOWNLOADS)
            else:
                if served.kind is None:
                    served.end.setsockopt(*FIN_ON_CLOSE)
                ends.pop(number).end.close()


@functools.cache
def route_to(address):
    """Returns the family and the source address. Other clients use our ports on other addresses."""
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as end:
        end.connect((address, 9))
        return end.family, end.getsockname()[0]


class Client:
    # The longest that an answer or a piece has taken, among those that began within `timed`.
    stall_ns, timed = 0, range(0)

    def __init__(self, address, port, own_port, kind):
        family, own_address = route_to(address)
        self.end = socket.socket(family, socket.SOCK_DGRAM if kind == UDP else socket.SOCK_STREAM)
        self.end.setsockopt(*RESET_ON_CLOSE)
        self.end.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.end.bind((own_address, own_port))
        self.own_port = own_port
        self.end.connect((address, port))
        self.end.send(kind)
        _, self.name, _, self.number, _ = FRAME.unpack(self.end.recv(FRAME.size, socket.MSG_WAITALL))
        self.kind, self.opened_ns, self.unread, self.asked, self.asked_ns = kind, now_ns(), b"", None, 0

    def ask(self, byte):
        """A datagram may be lost, so only a connection waits for its last answer."""
        if self.asked is None:
            self.asked_ns = now_ns()
        elif self.kind != UDP:
            return
        self.asked = byte
        send(self.end, byte)

    def read(self):
        """Returns the connection's fate, once it has one."""
        data = receive(self.end)
        if not data:
            return None if self.kind == UDP else "told"
        self.unread += data
        whole = len(self.unread) - len(self.unread) % FRAME.size
        frames, self.unread = FRAME.iter_unpack(self.unread[:whole]), self.unread[whole:]
        return next(filter(None, (self.take(*frame) for frame in frames)), None)

    def take(self, what, name, byte, number, made_ns):
        self.number += 1
        if self.kind == UDP:
            if name != self.name:
                return "told"
        elif (name, number, byte) != (self.name, self.number, self.asked if what == ANSWER else b"\0"):
            return "wrong"
        if what == ANSWER:
            made_ns, self.asked, self.asked_ns = self.asked_ns, None, 0
        # A lost datagram is not repeated before its flow's next turn.
        if made_ns in Client.timed and self.kind != UDP:
            Client.stall_ns = max(Client.stall_ns, now_ns() - made_ns)
        if what == REPLY:
            self.ask(PROBE)
        return "lived" if byte == PROBE else None


def connect(address, port, first_port, count, kinds, per_second):
    fresh, talkers, idle, kept_open, count = collections.deque(), collections.deque(), [], [], int(count)
    # The connections that have not lived yet, from the oldest on.
    unproven, news, last, due, is_probing = collections.OrderedDict(), collections.Counter(), {}, 0, False

    def open_one(nth):
        client = Client(address, int(port), int(first_port) + nth, kinds[nth % len(kinds)].encode())
        if signal.SIGUSR2 not in signals:
            fresh.append(client)

    def keep_opening():
        # The fault may break the connection that is being opened.
        with contextlib.suppress(OSError, struct.error):
            for nth in range(count, count + EXTRA_MAX):
                time.sleep(1 / int(per_second))
                if signal.SIGUSR2 in signals:
                    return
                open_one(nth)

    def report():
        while fresh:
            client = fresh.popleft()
            ends[client.end.fileno()] = unproven[client] = client
            poll.register(client.end, select.EPOLLIN)
            talkers.extend([client] * (client.kind in (TALKS, UDP)))
            news["opened", client.kind] += 1
        oldest_ns, own_port = next(((it.opened_ns, it.own_port) for it in unproven), (0, 0))
        for name, value in ("oldest", oldest_ns), ("port", own_port), ("stall", Client.stall_ns):
            if last.get(name, 0) != value:
                last[name] = value
                print(name, value)
        for (event, kind), number in news.items():
            print(event, kind.decode(), number, now_ns())
        news.clear()
        sys.stdout.flush()

    # In the same order, a new holder's round robin would pick every connection's server again.
    for nth in random.sample(range(count), count):
        open_one(nth)
    report()
    print("ready", flush=True)
    Client.timed = range(now_ns(), 1 << 62)
    if int(per_second):
        threading.Thread(target=keep_opening).start()
    while True:
        if signal.SIGUSR1 in signals and not is_probing:
            is_probing, Client.timed = True, range(Client.timed.start, now_ns())
            idle = [client for client in ends.values() if client.kind == IDLE]
            random.shuffle(idle)
        # Small batches keep the reports coming on a slow machine.
        for _ in range(min(BATCH // 2, len(idle))):
            idle.pop().ask(PROBE)
        if time.monotonic() >= due:
            due = time.monotonic() + TICK
            for client in next_turns(talkers):
                if client.end.fileno() in ends:
                    client.ask(PROBE if is_probing else bytes([random.randrange(128, 256)]))
        for number, _ in (events := poll.poll(TICK / 5, BATCH)):
            if fate := ends[number].read():
                client = ends.pop(number)
                poll.unregister(number)
                news[fate, client.kind] += 1
                if fate == "lived":
                    kept_open.append(unproven.pop(client))
        report()
        if len(events) < BATCH:
            time.sleep(0.01)


for number in signal.SIGUSR1, signal.SIGUSR2:
    signal.signal(number, lambda number, _: signals.add(number))
resource.setrlimit(resource.RLIMIT_NOFILE, (20000, 20000))
globals()[sys.argv[1]](*sys.argv[2:])
