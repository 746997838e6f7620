//! An emulated director with another root file system, kernel or processor, beside two native ones.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::vm::qemu_arguments;
use leasehold_lab::{Host, Mac, Process, Program, Scratch, find_binary};
use leasehold_tests::emulator;

use crate::{INSTANCE, LONG, VIP, judge, wait_for_holder};

const MAC: Mac = Mac([2, 0, 0, 0, 0xaa, 3]);

/// The guest holds the VIP only if it can check a server that rustls refuses.
const TRACKING: &str = r#"
[instance.web.director.ds3]
priority = 150
track_endpoint = { old = {} }
track_script = { user = {}, default_user = {} }
[endpoint.old]
url = "https://192.168.1.50:4433/"
interval_ms = 5000
timeout_ms = 20000
[script.user]
script = "/tmp/bin/touch /tmp/script-ran"
user = "checker"
interval_ms = 10000
[script.default_user]
script = "/tmp/bin/true"
interval_ms = 10000
"#;

/// The guest joins by a DNS name. Where the system has NSS modules, only a module knows the users.
const INIT: &str = r#"
set -e
/run/vm/busybox mkdir -p /proc /sys /dev /etc /tmp/bin
/run/vm/busybox mount -t proc proc /proc
/run/vm/busybox cp /run/vm/busybox /run/vm/leasehold /tmp/bin/
/tmp/bin/busybox --install -s /tmp/bin
export PATH=/tmp/bin:/usr/bin
chmod 1777 /tmp
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mount -t bpf bpf /sys/fs/bpf
for module in virtio_net sch_ingress cls_bpf; do modprobe $module; done
ulimit -l unlimited
ip link set lo up
ip link set eth0 up
ip address add 192.168.1.3/24 dev eth0
echo 'nameserver 192.168.1.50' >/etc/resolv.conf
printf 'passwd: extrausers files\nhosts: myhostname files dns\n' >/etc/nsswitch.conf
[ -d /var/lib/extrausers ] && users=/var/lib/extrausers || users=/etc
[ ! -e /etc/passwd ] || sed -i /^nobody:/d /etc/passwd
printf 'checker:x:2000:2000::/:\nnobody:x:2001:2001::/:\n' >>$users/passwd
echo "system: $(uname -rm), $(getconf GNU_LIBC_VERSION 2>/dev/null || echo no libc)"
leasehold join --name ds3 --listen 192.168.1.3:7400 --token-file /run/vm/token ds1.internal:7400
leasehold run &
until [ -e /tmp/script-ran ] && [ -e /run/vm/fail ]; do sleep 1; done
kill -9 -1
sleep 600
"#;

pub(crate) fn run(processor: &str, [kernel, root, binary]: [&Path; 3]) -> Result<()> {
    let peers =
        Cluster::start(&Plan { directors: 2, profile: "wan", ..Plan::new(find_binary()?) })?;
    let (shared, host) = (Scratch::new()?, Host::new("emulator")?);
    let _servers = start_servers(&peers.client, &shared)?;
    peers.apply("toml", &[INSTANCE, TRACKING].concat())?;
    fs::copy(binary, shared.join("leasehold"))?;
    fs::copy(kernel.join("bin/busybox"), shared.join("busybox"))?;
    fs::write(shared.join("token"), peers.cli(0, &["token", "create"])?)?;
    fs::write(shared.join("init"), INIT)?;
    emulator::connect(&host, &peers.lan)?;
    let (machine, model, console) = if processor == "aarch64" {
        ("virt", "cortex-a53", "ttyAMA0")
    } else {
        ("pc", "qemu64,+rdrand", "ttyS0")
    };
    let guest = Program::new("guest", format!("qemu-system-{processor}"))
        .args(qemu_arguments(kernel, root, &shared))
        .args(["-machine", machine, "-cpu", model, "-m", "1G", "-serial", "stdio"])
        .args(["-append", &format!("console={console} panic=-1 quiet mitigations=off")])
        .args(["-nic", &format!("tap,ifname=tap0,script=no,model=virtio-net-pci,mac={MAC}")])
        .start(&host)?;
    let fail_over = || {
        let system = guest.wait_for_line("system: ", LONG)?;
        guest.wait_for_line("MASTER", LONG)?;
        // The guest has just joined. While the voters change, a failover takes up to a ttl longer.
        peers.cli(0, &["wait"])?;
        let observer = emulator::observe(&peers.client, VIP)?;
        observer.wait_for(VIP, Some(MAC), LONG)?;
        fs::write(shared.join("fail"), "")?;
        wait_for_holder(&observer, Some(MAC))?;
        judge(&format!("{}; kill -9 of all", system.trim()), observer)
    };
    fail_over().with_context(|| guest.output().join("\n"))
}

/// DNS, and HTTPS with a CBC cipher and without ECDHE.
fn start_servers(host: &Host, folder: &Path) -> Result<[Process; 2]> {
    let dns = "--no-daemon --no-resolv --conf-file=/dev/null --local=/internal/ --host-record=ds1.internal,192.168.1.1";
    let https = "openssl req -x509 -nodes -subj /CN=lab -out crt -keyout key && \
                 exec openssl s_server -www -cert crt -key key -tls1_2 -cipher AES128-SHA";
    Ok([
        Program::new("dns", "dnsmasq").args(dns.split(' ')).start(host)?,
        Program::new("https", "sh").args(["-c", https]).directory(folder).start(host)?,
    ])
}
