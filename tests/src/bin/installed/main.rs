//! Tests the packages on a machine with systemd, from installation to purge. The emulation
//! takes minutes, so `.ci/system/installed` runs this program and `cargo test` does not.
#![expect(clippy::print_stdout, reason = "the transcript is this program's output")]

mod arbiter;
mod guest;
mod migration;
mod native;
mod reload;
mod site;
mod witness;

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use leasehold_lab::{Observer, now_ns};

use guest::{ADDRESS, MAC};
use site::{GuestWithPeers, LONG, TTL, VIP};

/// The guest (ds3) has the highest priority. It can hold the VIP only if it can program IPVS and
/// can run `ping` as an unprivileged user.
const CONFIGURATION: &str = r#"
[instance.VI_1]
virtual_router_id = 88
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24"]
track_script = { client = {} }
director.ds3.priority = 150

[script.client]
script = "/usr/bin/ping -c 1 -W 5 192.168.1.50"
interval_ms = 10000

[[virtual_server]]
address = "192.168.1.100:80"
lb_algo = "rr"
real_server = [{ address = "192.168.1.50:80" }]
"#;

fn main() -> Result<()> {
    leasehold_lab::sweep();
    match &std::env::args().collect::<Vec<_>>()[..] {
        [_, part, packages] if part == "witness" => witness::run(Path::new(packages)),
        [_, part, packages] if part == "arbiter" => arbiter::run(Path::new(packages)),
        [_, part, packages] if part == "migration" => migration::run(Path::new(packages)),
        [_, part, packages] if part == "director" => director(Path::new(packages)),
        _ => bail!("run this by `sh .ci/system/installed`"),
    }
}

fn director(packages: &Path) -> Result<()> {
    let mut site = GuestWithPeers::start(packages)?;
    let steps = [
        install,
        operate,
        cluster_file,
        upgrade,
        journal,
        faults,
        network,
        watchdog,
        replace,
        rpm,
        remove,
        install_from_source,
        purge_beside_a_daemon,
    ];
    let outcome = steps.iter().try_for_each(|step| step(&mut site));
    if outcome.is_err() {
        site.show("journalctl --no-pager -n 60 -u leasehold")?;
    }
    outcome
}

/// Installs the package and serves a VIP from a single-node cluster.
fn install(site: &mut GuestWithPeers) -> Result<()> {
    site.show("dpkg -i new.deb")?;
    site.expect("systemctl is-failed leasehold || true", "inactive")?;
    site.expect("sysctl net.ipv4.conf.all.arp_ignore", "= 1")?;
    site.expect("systemd-analyze verify leasehold.service 2>&1 | wc -c | sed 's/^/=/'", "=0")?;
    site.show("systemd-analyze security leasehold | tail -n 1")?;
    site.expect("man leasehold-apply | grep -A 2 EXAMPLES", "leasehold apply --dry-run")?;
    let completion = "source /usr/share/bash-completion/completions/leasehold; COMP_CWORD=1; \
        COMP_WORDS=(leasehold expl); _leasehold leasehold expl leasehold || true; echo $COMPREPLY";
    site.expect(completion, "explain")?;
    create_cluster(site)
}

/// Creates a cluster with `init`, adds a VIP and waits until the VIP replies.
fn create_cluster(site: &mut GuestWithPeers) -> Result<()> {
    let init = format!("leasehold init --name ds3 --listen {ADDRESS}:7400 --profile wan");
    site.expect(&init, "next: systemctl enable --now leasehold")?;
    site.show("systemctl enable --now leasehold")?;
    site.guest.run("until leasehold history; do sleep 1; done")?;
    site.show(&format!("leasehold instance add VI_1 --vrid 88 --vip {VIP}/24@eth0"))?;
    site.wait_until_guest_answers()?;
    site.show("leasehold status").map(drop)
}

/// Runs everyday commands of the manual. The last commands hand the VIP to keepalived and remove
/// Leasehold.
fn operate(site: &mut GuestWithPeers) -> Result<()> {
    site.show("leasehold export > cluster.toml; leasehold apply cluster.toml")?;
    site.show(&format!("leasehold member address ds3 {ADDRESS}:7401"))?;
    site.show("leasehold ca new /run/new-ca.pem")?;
    for round in ["trust /run/new-ca.pem", "adopt /run/new-ca.pem", "forget"] {
        site.show(&format!(
            "systemctl stop leasehold; leasehold ca {round}; systemctl start leasehold"
        ))?;
    }
    site.wait_until_guest_answers()?;
    site.show("leasehold export --keepalived ds3 > /etc/keepalived/keepalived.conf")?;
    site.show("leasehold leave")?;
    site.show("systemctl enable --now keepalived")?;
    site.wait_until_guest_answers()?;
    site.expect("systemctl is-failed leasehold || true", "inactive")?;
    site.expect("systemctl stop keepalived; dpkg --purge leasehold", "keys of a former cluster")?;
    site.show("systemctl mask keepalived").map(drop)
}

/// Follows docs/cluster-file.md and docs/witness.md. The witness has its own network namespace,
/// because a host recognises itself in the file by its address.
fn cluster_file(site: &mut GuestWithPeers) -> Result<()> {
    let file = format!(
        "[cluster]\\nprofile = \"wan\"\\ndirectors.ds3 = \"10.9.0.1\"\\n\
         witnesses.web1 = \"10.9.0.2\"\\n[instance.VI_1]\\nvirtual_router_id = 88\\n\
         interface = \"eth0\"\\nvirtual_ipaddress = [\"{VIP}/24\"]"
    );
    site.guest.run(
        "ip netns add web1; ip link add to-web1 up type veth peer name lan netns web1; \
         ip address add 10.9.0.1/24 dev to-web1; ip -n web1 address add 10.9.0.2/24 dev lan; \
         ip -n web1 link set lan up; \
         printf '[Service]\\nNetworkNamespacePath=/run/netns/web1' | \
         install -D -m 644 /dev/stdin /run/systemd/system/leasehold-witness@.service.d/net.conf",
    )?;
    for line in [
        "dpkg -i new.deb",
        &format!("printf '{file}' > /etc/leasehold/cluster.toml"),
        "leasehold secret create; systemctl enable --now leasehold",
        "leasehold secret witness > witness-secret",
        "install -D -m 600 /etc/leasehold/cluster.toml /etc/leasehold/shop/cluster.toml",
        "install -m 600 witness-secret /etc/leasehold/shop/secret",
        "systemctl enable --now leasehold-witness@shop",
        "leasehold wait; leasehold status",
    ] {
        site.show(line)?;
    }
    site.wait_until_guest_answers()?;
    let pid = "$(systemctl show -p MainPID --value leasehold-witness@shop)";
    site.expect(&format!("grep -e Uid -e CapEff /proc/{pid}/status"), "0000000000000000")?;
    site.expect(
        "! leasehold --data-dir /var/lib/leasehold-witness/shop token create",
        "a witness may not",
    )?;
    site.show(&format!("before={pid}; dpkg-reconfigure leasehold; test {pid} -gt $before"))?;
    let leave = "leasehold --data-dir /var/lib/leasehold-witness/shop leave";
    site.expect(&format!("leasehold wait; ! {leave}"), "/etc/leasehold/shop/cluster.toml lists")?;
    site.expect(&format!("rm -r /etc/leasehold/shop; {leave}"), "web1 has left")?;
    site.show("systemctl disable --now leasehold-witness@shop; ip netns del web1")?;
    site.expect("dpkg --purge leasehold", "not deleting /etc/leasehold/secret")?;
    site.show("rm -r /etc/leasehold").map(drop)
}

fn join(site: &mut GuestWithPeers) -> Result<()> {
    let (token, peer) = (site.peers.cli(0, &["token", "create"])?, site.peers.peer_address(0)?);
    let token = token.trim();
    site.show(&format!(
        "leasehold join --name ds3 --listen {ADDRESS}:7400 --token {token} {peer}"
    ))?;
    site.show("systemctl enable --now leasehold").map(drop)
}

/// Joins the cluster with a manually installed old binary, then upgrades twice while the guest
/// holds the VIP.
fn upgrade(site: &mut GuestWithPeers) -> Result<()> {
    site.show("dpkg --extract old.deb old; cp old/usr/bin/leasehold /usr/bin/; cp old/lib/systemd/system/leasehold.service /etc/systemd/system/")?;
    join(site)?;
    site.peers.apply("toml", CONFIGURATION)?;
    site.judge("switch to the package", TTL / 2, |site, observer| {
        run_and_wait_for_takeover(site, observer, "systemctl disable leasehold; rm /etc/systemd/system/leasehold.service; dpkg -i old.deb")
    })?;
    site.judge("upgrade", TTL / 2, |site, observer| {
        run_and_wait_for_takeover(site, observer, "dpkg -i new.deb")
    })?;
    site.judge("upgrade of the peers", TTL / 2, |site, _| site.upgrade_peers())?;
    ensure!(!site.show("leasehold explain VI_1")?.contains("script"), "the script does not work");
    site.expect("leasehold ipvs", "192.168.1.50:80")
}

fn journal(site: &mut GuestWithPeers) -> Result<()> {
    let fields = "journalctl -o cat NODE=ds3 INSTANCE=VI_1 --output-fields=EPOCH | tail -n 1";
    ensure!(site.show(fields)?.parse::<u64>().is_ok(), "no entry has an epoch");
    site.expect("journalctl --no-pager -n 5 INSTANCE=VI_1", "MASTER")
}

fn faults(site: &mut GuestWithPeers) -> Result<()> {
    site.judge("stop and start", TTL / 2, |site, observer| {
        run_and_wait_for_takeover(
            site,
            observer,
            "systemctl stop leasehold; ! pgrep -a leasehold",
        )?;
        site.show("systemctl start leasehold").map(drop)
    })?;
    let kill = "kill -9 $(systemctl show -p MainPID --value leasehold)";
    site.judge("kill -9 of the daemon", TTL / 2, |site, observer| {
        run_and_wait_for_takeover(site, observer, kill)
    })?;
    site.expect("journalctl -o cat -p warning -t leasehold | grep hung", "died or hung")?;
    let kill = "systemctl kill -s KILL leasehold";
    site.judge("kill -9 of both", TTL / 2, |site, observer| {
        run_and_wait_for_takeover(site, observer, kill)
    })?;
    site.judge("reboot", TTL / 2, |site, _| {
        site.guest.send("systemctl reboot")?;
        site.guest.wait_for_boot()
    })?;
    Ok(())
}

/// Network managers remove addresses that they did not configure.
fn network(site: &mut GuestWithPeers) -> Result<()> {
    let restart = |site: &mut GuestWithPeers, manager: &str| {
        site.judge(&format!("{manager} restarts"), TTL, |site, _| {
            site.show(&format!("systemctl restart {manager}; sleep 5")).map(drop)
        })?;
        site.expect("ip route get 192.168.1.50", &format!("src {ADDRESS} "))
    };
    restart(site, "systemd-networkd")?;
    site.guest.run(&format!(
        "systemctl disable --now systemd-networkd.socket systemd-networkd; \
         systemctl unmask NetworkManager NetworkManager-wait-online; \
         systemctl enable --now NetworkManager; \
         nmcli connection add type ethernet ifname eth0 con-name lan ip4 {ADDRESS}/24 ipv6.method disabled; \
         nmcli connection up lan; sleep 5"
    ))?;
    restart(site, "NetworkManager")
}

/// Hangs the guest with a real-time loop, which starves every process and kernel thread. Only
/// interrupts still run.
fn watchdog(site: &mut GuestWithPeers) -> Result<()> {
    let options = "echo 'LEASEHOLD_OPTS=\"--watchdog required\"' > /etc/default/leasehold";
    site.show(&format!("{options}; ! systemctl restart leasehold"))?;
    site.expect("journalctl -o cat -p err -u leasehold | grep watchdog | tail -n 1", "softdog")?;
    site.show("echo softdog > /etc/modules-load.d/softdog.conf; modprobe softdog")?;
    site.wait_until_guest_answers()?;
    let boot = site.guest.run("cat /proc/sys/kernel/random/boot_id")?;
    site.show("systemctl stop leasehold; sleep 10; systemctl start leasehold; sleep 10; sync")?;
    site.expect("cat /proc/sys/kernel/random/boot_id", &boot)?;

    // Since Linux 6.12, ordinary processes keep a share of the processor beside a real-time loop.
    let share = "/sys/kernel/debug/sched/fair_server/cpu0/runtime";
    site.show(&format!("if [ -e {share} ]; then cat {share}; echo 0 > {share}; fi"))?;
    let mut reset = 0;
    let seen = site.judge("a hung kernel", TTL * 2, |site, _| {
        site.guest
            .send("sysctl kernel.sched_rt_runtime_us=-1; chrt -f 99 sh -c 'while :; do :; done'")?;
        site.guest.emulator.wait_for_line("softdog: Initiating system reboot", LONG)?;
        reset = now_ns();
        site.guest.wait_for_boot()
    })?;
    let successor =
        seen.reply_runs(VIP).into_iter().find(|reign| reign.mac != MAC).context("a successor")?;
    let ahead =
        successor.first_ns.checked_sub(reset).context("the reset came after the takeover")?;
    println!("== the guest was reset {} ms before its successor answered", ahead / 1_000_000);
    site.show(": > /etc/default/leasehold; systemctl restart leasehold").map(drop)
}

fn replace(site: &mut GuestWithPeers) -> Result<()> {
    site.judge("the node is replaced", TTL / 2, |site, _| {
        site.show("systemctl stop leasehold; rm -r /var/lib/leasehold")?;
        site.peers.cli(0, &["member", "remove", "ds3"])?;
        join(site)
    })?;
    Ok(())
}

/// Replaces the deb by the RPM and back, with the same node. For the package's scripts, a
/// reinstallation is an upgrade.
fn rpm(site: &mut GuestWithPeers) -> Result<()> {
    // Debian 13's rpm has a plugin that runs a package's scripts in an empty network namespace.
    site.show("rm -f /usr/lib/rpm/macros.d/macros.transaction_unshare")?;
    site.judge("switch to the RPM", TTL / 2, |site, _| {
        site.show("dpkg --remove leasehold; sysctl net.ipv4.conf.all.arp_ignore=0")?;
        // rpm's database does not know Debian's /bin/sh.
        site.expect("rpm --install --nodeps new.rpm; sysctl net.ipv4.conf.all.arp_ignore", "= 1")?;
        site.expect("man leasehold.toml | grep virtual_router_id", "instance.NAME")?;
        site.show("systemctl unmask leasehold; systemctl enable --now leasehold").map(drop)
    })?;
    site.judge("upgrade of the RPM", TTL / 2, |site, observer| {
        run_and_wait_for_takeover(site, observer, "rpm --reinstall --nodeps new.rpm")
    })?;
    site.judge("removal of the RPM", TTL / 2, |site, observer| {
        run_and_wait_for_takeover(site, observer, "rpm --erase leasehold; ! pgrep -a leasehold")?;
        site.expect("test -e /var/lib/leasehold/node.json; ls /sys/fs/bpf/leasehold | wc -l", "0")?;
        site.show("dpkg -i new.deb; systemctl enable --now leasehold").map(drop)
    })?;
    Ok(())
}

/// Removes the package after a crash has left the fence closed.
fn remove(site: &mut GuestWithPeers) -> Result<()> {
    site.wait_until_guest_answers()?;
    site.show("mkdir /run/systemd/system/leasehold.service.d; printf '[Service]\\nRestart=no' > /run/systemd/system/leasehold.service.d/no.conf")?;
    site.show("systemctl daemon-reload; systemctl kill -s KILL leasehold; sleep 10")?;
    site.expect("ls /sys/fs/bpf/leasehold | wc -l", "1")?;
    site.expect("dpkg --remove leasehold; ls /var/lib/leasehold", "node.json")?;
    (0..2).try_for_each(|peer| site.peers.stop(peer))?;
    site.show(&format!("ip address add {VIP}/24 dev eth0"))?;
    site.wait_until_guest_answers().context("another program's VIP is not answered")?;
    site.show(
        "dpkg --purge leasehold; test ! -e /var/lib/leasehold; test ! -e /etc/default/leasehold",
    )
    .map(drop)
}

/// Follows "From source" in docs/installing.md. The binary was compiled outside the emulator.
fn install_from_source(site: &mut GuestWithPeers) -> Result<()> {
    site.guest.run(&format!(
        "ip address del {VIP}/24 dev eth0; rm -r /run/systemd/system/leasehold.service.d; \
         dpkg --extract new.deb built; cp built/usr/bin/leasehold /usr/bin/"
    ))?;
    site.show("install -m 644 built/lib/systemd/system/leasehold.service /etc/systemd/system/")?;
    site.show("install -m 644 built/usr/lib/sysctl.d/60-leasehold.conf /etc/sysctl.d/ && sysctl -q --system")?;
    site.show("leasehold manual /usr/local/share/man/man8")?;
    site.show(
        "leasehold completion bash | install -D -m 644 /dev/stdin /etc/bash_completion.d/leasehold",
    )?;
    site.expect("man -w leasehold-apply", "/usr/local/man/man8/leasehold-apply.8")?;
    create_cluster(site)
}

/// A daemon that is not the package's uses the data directory, as one in a container does.
fn purge_beside_a_daemon(site: &mut GuestWithPeers) -> Result<()> {
    site.show("systemctl disable --now leasehold; rm /etc/systemd/system/leasehold.service")?;
    site.show("dpkg -i new.deb; systemctl stop leasehold")?;
    site.show("systemd-run $PWD/built/usr/bin/leasehold run")?;
    site.wait_until_guest_answers()?;
    site.expect("dpkg --purge leasehold; ls /var/lib/leasehold", "node.json")?;
    site.wait_until_guest_answers()
}

/// Runs a shell line in the guest, and waits until another director has taken over the VIP, at
/// least briefly.
fn run_and_wait_for_takeover(
    site: &mut GuestWithPeers,
    observer: &Observer,
    line: &str,
) -> Result<()> {
    site.show(line)?;
    let moved =
        || observer.snapshot().reply_runs(VIP).iter().any(|reign| reign.mac != MAC).then_some(());
    Ok(leasehold_lab::until("another director to answer", LONG, moved)?)
}
