"""Holds one end of many idle TCP connections: ends.py server|client|churn ADDRESS PORT COUNT"""
import resource, select, socket, sys, time

role, address, count = sys.argv[1], (sys.argv[2], int(sys.argv[3])), int(sys.argv[4])
resource.setrlimit(resource.RLIMIT_NOFILE, (count + 100, count + 100))

if role == "server":
    listener = socket.create_server(address, backlog=4096)
    print("listening", flush=True)
    ends = [listener.accept() for _ in range(count)]
    print("open", flush=True)
    time.sleep(3600)
elif role == "churn":
    ends = []
    for _ in range(count):
        ends.append(socket.create_connection(address))
        time.sleep(0.25)
else:
    ends, poll = [socket.create_connection(address) for _ in range(count)], select.epoll()
    for end in ends:
        poll.register(end, select.EPOLLONESHOT)
    print("open", flush=True)
    while events := poll.poll(3600):
        print("told", len(events), time.clock_gettime_ns(time.CLOCK_BOOTTIME), flush=True)
        time.sleep(0.02)
