# Both recipes for LVS, with IPVS, behind ufw and then behind firewalld. The cluster has one director.

has_closed() { [ -z "$(ip netns exec client ss -Htn)" ]; }
replies_by() { [ "$(is_served)" = "$1" ]; }
has_conntrack() { [ "$(sysctl -n net.ipv4.vs.conntrack)" = "$1" ]; }
# METHOD PATTERN
serves() {
    follow "recipes/lvs-$1" "$2"
    sed -n '/^\[instance/,/^real_server/p' "docs/recipes/lvs-$1.md" >/tmp/recipe.toml
    leasehold apply /tmp/recipe.toml </dev/null
    wait_for replies_by "$1"
    wait_for has_closed
    echo "passed: lvs-$1 with $2"
}

ip netns add dr
ip -n client link add eth1 up master br0 type veth peer name eth0 netns dr
start_web_servers dr 192.168.1.183 192.168.1.184
ip netns exec dr leasehold realserver up --vip 192.168.1.100 --mode dr
sysctl -w net.ipv4.ip_forward=1
leasehold run >/tmp/leasehold.log 2>&1 &
wait_for leasehold wait

ufw --force enable
mkdir -p /etc/modules-load.d
follow guides/firewalls ip_vs
serves nat ufw
sysctl -w net.ipv4.vs.conntrack=0
serves dr ufw
nft flush ruleset

dbus-daemon --system --fork
firewalld --nofork >/tmp/firewalld.log 2>&1 &
wait_for nft list chain inet firewalld filter_IN_public
serves nat firewall-cmd
has_conntrack 1
serves dr firewall-cmd
wait_for has_conntrack 0
