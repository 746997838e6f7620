#!/bin/sh
# The first process of the machine that .ci/system/guest boots. Its only networks lead to namespaces.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
cd /run/vm
trap 'set +e; [ -e passed ] || tail /tmp/*.log; busybox poweroff -f' EXIT

wait_for() {
    echo "waiting for: $*"
    for _ in $(seq 60); do
        if "$@" >/tmp/last.log 2>&1; then return; fi
        sleep 1
    done
    return 1
}
# PAGE PATTERN: runs the page's commands that match.
follow() {
    sed -n '/^```sh/,/^```$/p' "docs/$1.md" | grep "$2" >/tmp/lines
    sh -ex /tmp/lines
}
# NAMESPACE ADDRESS ADDRESS: both reply with the namespace's name.
start_web_servers() {
    ip -n "$1" address add "$2/24" dev eth0
    ip -n "$1" address add "$3/24" dev eth0
    ip -n "$1" link set eth0 up
    ip -n "$1" link set lo up
    mkdir "/tmp/$1"
    echo "$1" >"/tmp/$1/index.html"
    ip netns exec "$1" busybox httpd -h "/tmp/$1"
}
is_served() { ip netns exec client curl -sf -m 2 http://192.168.1.100/; }

mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mount -t bpf bpf /sys/fs/bpf
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir /run/dbus /run/lock
modprobe --all ip_vs ip_vs_wlc ip_vs_rr veth sch_ingress cls_bpf
ip link set lo up
ip netns add client
ip link add eth0 up type veth peer name eth0 netns client
ip address add 192.168.1.181/24 dev eth0
ip -n client link add br0 up address 02:00:00:00:00:50 type bridge
ip -n client link set eth0 master br0 up
ip -n client address add 192.168.1.50/24 dev br0
ip netns add nat
ip link add eth1 up type veth peer name eth0 netns nat
ip address add 10.9.0.181/24 dev eth1
start_web_servers nat 10.9.0.1 10.9.0.2
ip -n nat route add default via 10.9.0.254

follow start/installing '^tar\|^mkdir\|^sysctl'
echo "the secret of a cluster of one container" | (umask 077 && cat >/etc/leasehold/secret)
cat >/etc/leasehold/cluster.toml <<'END'
cluster.profile = "wan"
cluster.directors = { ds1 = "192.168.1.181" }
END

. ./part
touch passed
