# Runs a director in the first network namespace of the virtual machine, and checks the sizes of the
# tables of IPVS and conntrack. The arguments are the binary and its unit.
set -eu
[ "$(hostname)" = vm ]
leasehold=$1 unit=$2 limits=/proc/sys/net/netfilter/nf_conntrack
trap 'tail -n 20 /run/log; head -n 1 /proc/net/ip_vs; cat ${limits}_max ${limits}_buckets' EXIT

soon() { for _ in $(seq 60); do "$@" && return; sleep 0.5; done; echo "failed: $*"; return 1; }
has_buckets() { grep -qs "size=$1)" /proc/net/ip_vs; }
configure() {
    cat >/etc/leasehold/cluster.toml <<END
[cluster]
timing = "wan"
directors = { ds1 = "192.168.1.1" }
[global]
raise_conntrack_max = $1
[instance.VI_1]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24"]
[[virtual_server]]
address = "192.168.1.100:80"
real_server = ["192.168.1.9:80", "192.168.1.8:$2"]
END
}

mkdir -p /etc/leasehold /etc/modprobe.d
load=$(sed -n '/^ExecStartPre=/,/[^\\]$/{s/^ExecStartPre=-+//;s/\\$//;p}' "$unit")
echo 'options ip_vs conn_tab_bits=14' >/etc/modprobe.d/ip_vs.conf
eval "$load"
soon has_buckets 16384
modprobe -r ip_vs
rm /etc/modprobe.d/ip_vs.conf
eval "$load"
soon has_buckets 262144
modprobe -r ip_vs

modprobe -a veth sch_ingress cls_bpf nf_conntrack
ip link add eth0 up type veth peer name eth1
ip link set eth1 up
ip address add 192.168.1.1/24 dev eth0
echo 1 >/proc/sys/net/ipv4/ip_forward
before=$(cat ${limits}_max)
configure false 80
"$leasehold" secret create
"$leasehold" run >/run/log 2>&1 &
soon has_buckets 262144
"$leasehold" wait --timeout 60s
echo 1 >/proc/sys/net/ipv4/vs/conntrack
configure false 81
"$leasehold" reload
soon grep -q ':0051 ' /proc/net/ip_vs
[ "$(cat ${limits}_max)" = "$before" ]

configure true 81
"$leasehold" reload
soon grep -q 'raised net.netfilter.nf_conntrack_max' /run/log
wanted=$(awk '/^MemTotal/ { print int($2 / 8) }' /proc/meminfo)
[ "$(cat ${limits}_max)" = "$wanted" ]
[ "$(cat ${limits}_buckets)" -ge "$wanted" ]
