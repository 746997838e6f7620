# A director. Needs /etc/leasehold/cluster.toml and /etc/leasehold/secret on the host.
services:
  leasehold:
    image: localhost/leasehold:0.7.0
    network_mode: host
    restart: always
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    # Debian 12's Docker refuses the names BPF and PERFMON. Where a runtime allows bpf() with those
    # two, put them in place of SYS_ADMIN, which grants much more.
    cap_add: [NET_ADMIN, NET_RAW, SYS_ADMIN]
    # Docker's default profile forbids writing to /sys/fs/bpf.
    security_opt: [apparmor=unconfined]
    ulimits:
      memlock: -1
    volumes:
      - /etc/leasehold:/etc/leasehold:ro
      - /var/lib/leasehold:/var/lib/leasehold
      - /run/leasehold:/run/leasehold
      - /sys/fs/bpf:/sys/fs/bpf
