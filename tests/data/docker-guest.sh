#!/bin/sh
# The first process of the machine that .ci/docker boots. Its only networks lead to two namespaces.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin COMPOSE_HTTP_TIMEOUT=300
cd /run/vm
container=vm_leasehold_1
trap 'set +e; [ -e passed ] || { tail /tmp/*.log; docker logs $container; }; busybox poweroff -f' EXIT

wait_for() {
    echo "waiting for: $*"
    for _ in $(seq 60); do
        if "$@" >/tmp/last.log 2>&1; then return; fi
        sleep 1
    done
    return 1
}
# INTERFACE NAMESPACE OWN_ADDRESS ITS_ADDRESS
connect() {
    ip netns add "$2"
    ip link add "$1" up type veth peer name eth0 netns "$2"
    ip address add "$3/24" dev "$1"
    ip -n "$2" address add "$4/24" dev eth0
    ip -n "$2" link set eth0 up
}
is_served() { ip netns exec client curl -sf -m 2 http://192.168.1.100/; }
is_silent() { ! ip netns exec client busybox ping -c 1 -W 2 192.168.1.100; }
names_the_rule() {
    ! is_served && leasehold health | grep 'no replies.*DOCKER-USER'
}

mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mount -t bpf bpf /sys/fs/bpf
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount --mkdir -t tmpfs docker /var/lib/docker
modprobe --all ip_vs ip_vs_wlc ip_vs_rr veth sch_ingress cls_bpf
ip link set lo up
connect eth0 client 192.168.1.181 192.168.1.50
connect eth1 web 10.9.0.181 10.9.0.1
ip -n web route add default via 10.9.0.254
echo web >/tmp/index.html
ip netns exec web busybox httpd -h /tmp

sh -e ./install
echo "the secret of a cluster of one container" | (umask 077 && cat >/etc/leasehold/secret)
cat >/etc/leasehold/cluster.toml <<'END'
cluster.profile = "wan"
cluster.directors = { ds1 = "192.168.1.181" }
[instance.web]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24", "10.9.0.254/24 dev eth1"]
[[virtual_server]]
address = "192.168.1.100:80"
real_server = [{ address = "10.9.0.1:80" }]
END

containerd >/tmp/containerd.log 2>&1 &
wait_for test -S /run/containerd/containerd.sock
dockerd >/tmp/dockerd.log 2>&1 &
wait_for grep 'API listen' /tmp/dockerd.log
sh -e start
wait_for names_the_rule
sh -e allow
wait_for is_served
docker kill $container
wait_for is_silent
docker start $container
wait_for is_served
docker stop $container
is_silent
touch passed
