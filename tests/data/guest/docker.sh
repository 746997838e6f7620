# The image, started by the Compose file. It balances by NAT through Docker's rules, and is killed and stopped.

export COMPOSE_HTTP_TIMEOUT=300
container=vm_leasehold_1
is_silent() { ! ip netns exec client busybox ping -c 1 -W 2 192.168.1.100; }
names_the_rule() {
    ! is_served && leasehold health | grep 'no replies.*DOCKER-USER'
}

cat >>/etc/leasehold/cluster.toml <<'END'
[instance.web]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24", "10.9.0.254/24 dev eth1"]
[[virtual_server]]
address = "192.168.1.100:80"
real_server = [{ address = "10.9.0.1:80" }]
END

mount --mkdir -t tmpfs docker /var/lib/docker
containerd >/tmp/containerd.log 2>&1 &
wait_for test -S /run/containerd/containerd.sock
dockerd >/tmp/dockerd.log 2>&1 &
wait_for grep 'API listen' /tmp/dockerd.log
follow recipes/containers ^docker
docker logs --follow $container >/tmp/leasehold.log 2>&1 &
wait_for names_the_rule
follow guides/firewalls DOCKER-USER
wait_for is_served
docker kill $container
wait_for is_silent
docker start $container
wait_for is_served
docker stop $container
is_silent
