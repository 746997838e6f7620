//! Tests what the deb needs a kernel of its own for: modules, a real boot, network managers and the
//! watchdog. The emulation takes minutes, so `.ci/system/installed` runs this program.
#![expect(clippy::print_stdout, reason = "the transcript is this program's output")]

mod guest;
mod site;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use leasehold_lab::now_ns;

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
    let folder = std::env::args().nth(1).context("run this by `sh .ci/system/installed`")?;
    let mut site = GuestWithPeers::start(Path::new(&folder))?;
    let steps = [install, reboot, network, watchdog];
    let outcome = steps.iter().try_for_each(|step| step(&mut site));
    if outcome.is_err() {
        site.show("journalctl --no-pager -n 60 -u leasehold")?;
    }
    outcome
}

/// Installs the package, and joins the cluster. The unit must load IPVS.
fn install(site: &mut GuestWithPeers) -> Result<()> {
    site.show("dpkg -i leasehold.deb")?;
    site.expect("systemd-analyze verify leasehold.service 2>&1 | wc -c | sed 's/^/=/'", "=0")?;
    site.show("systemd-analyze security leasehold | tail -n 1")?;
    let token = site.peers.cli(0, &["token", "create"])?;
    let peer = site.peers.peer_address(0)?;
    site.show(&format!("leasehold join --listen {ADDRESS}:7400 --token {} {peer}", token.trim()))?;
    site.show("systemctl enable --now leasehold")?;
    site.peers.apply("toml", CONFIGURATION)?;
    site.wait_until_guest_answers()?;
    ensure!(!site.show("leasehold explain VI_1")?.contains("script"), "the script does not work");
    site.expect("leasehold ipvs", "192.168.1.50:80")
}

fn reboot(site: &mut GuestWithPeers) -> Result<()> {
    site.judge("reboot", TTL / 2, |site| {
        site.guest.send("systemctl reboot")?;
        site.guest.wait_for_boot()
    })?;
    site.expect("leasehold ipvs", "192.168.1.50:80")
}

/// Network managers remove addresses that they did not configure.
fn network(site: &mut GuestWithPeers) -> Result<()> {
    let restart = |site: &mut GuestWithPeers, manager: &str| {
        site.judge(&format!("{manager} restarts"), TTL, |site| {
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
    let seen = site.judge("a hung kernel", TTL * 2, |site| {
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
