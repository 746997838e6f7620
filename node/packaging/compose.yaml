# A director. Needs /etc/leasehold/cluster.toml and /etc/leasehold/secret on the host.
services:
  leasehold:
    image: localhost/leasehold:0.3.0
    network_mode: host
    restart: always
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    # Debian 12's Docker and Podman allow bpf() only if you add SYS_ADMIN.
    cap_add: [NET_ADMIN, NET_RAW, BPF, PERFMON]
    # Docker's default profile forbids writing to /sys/fs/bpf.
    security_opt: [apparmor=unconfined]
    ulimits:
      memlock: -1
    volumes:
      - /etc/leasehold:/etc/leasehold:ro
      - /var/lib/leasehold:/var/lib/leasehold
      - /run/leasehold:/run/leasehold
      - /sys/fs/bpf:/sys/fs/bpf
