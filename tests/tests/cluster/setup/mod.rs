//! `leasehold setup`, `upgrade` and `uninstall`, over ssh, on hosts with a real systemd.

mod additions;
mod defaults;
mod interruptions;
mod logins;
mod refusals;
mod services;
mod uninstall;
mod upgrade;

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Observation, Observer, Result, Returns, until};
use leasehold_tests::booted::{BootedHost, BootedHosts};
use leasehold_tests::examples;
use leasehold_tests::{assert_outages_below, longest_outage};

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

const THREE: &str = "leasehold setup ds1 ds2 ds3 --vip 192.168.1.100 --yes";

const SERVED: &str = "OK: 1 of 1 instances served; survives 1 more failure";

/// All that `setup` has left on the hosts: each changed file with its checksum, and each daemon's
/// process id. The daemons' own data are left out.
fn traces(site: &BootedHosts, names: &str) -> String {
    let of_host = |name| {
        let mut files = site.host(name).changed_files();
        files.retain(|path| !path.starts_with("/var/lib/leasehold/"));
        let commands = format!(
            "for path in {}; do if [ -f $path ]; then cksum $path; else echo $path; fi; done
             pgrep -x leasehold || true",
            files.join(" ")
        );
        site.on(name, &commands)
    };
    names.split(' ').map(of_host).collect()
}

/// The booted hosts are virtual machines if this machine is one.
fn is_virtual() -> bool {
    std::fs::read_to_string("/proc/cpuinfo").expect("the processors").contains(" hypervisor")
}

/// Asserts that the host's cluster file is `file`, with the timing of virtual machines if it is one.
#[track_caller]
fn assert_has_file(host: &BootedHost, file: &str) {
    let found = host.read("/etc/leasehold/cluster.toml");
    let added = if is_virtual() { &["[cluster]", "timing = \"3s\""][..] } else { &[] };
    let (timing, rest): (Vec<_>, Vec<_>) =
        found.lines().filter(|line| !line.is_empty()).partition(|line| added.contains(line));
    assert_eq!(timing, added, "{found}");
    assert_eq!(rest, Vec::from_iter(file.lines().filter(|line| !line.is_empty())));
}

/// The first line of a page that runs Leasehold, and has `word`.
fn command_of(page: &str, word: &str) -> String {
    let blocks = examples(page, "sh").concat();
    let mut lines = blocks.lines().filter(|line| line.starts_with("leasehold "));
    lines.find(|line| line.contains(word)).expect("the page's command").to_owned()
}

#[track_caller]
fn run_within_a_minute(site: &BootedHosts, command: &str) -> String {
    let begun = Instant::now();
    let output = site.run(command);
    eprintln!("$ {command}\n{output}({:.1?})", begun.elapsed());
    assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", begun.elapsed());
    output
}

fn wait_until_served_by(site: &BootedHosts, name: &str) -> Result<()> {
    observe_from(site, name).map(drop)
}

/// Starts to observe the VIP, which `name` serves.
fn observe_from(site: &BootedHosts, name: &str) -> Result<Observer> {
    let observer = site.observe(&[VIP])?;
    observer.wait_for(VIP, Some(site.host(name).mac()), SOON)?;
    Ok(observer)
}

/// Asserts that no two directors answered, and that the VIP was never down for long.
fn assert_served_throughout(observer: Observer, returns: usize) -> Result<Observation> {
    let seen = observer.stop()?;
    let holders = seen.reply_runs(VIP).len();
    eprintln!(
        "{holders} holders in turn; the longest outage and pause: {:.1?}",
        longest_outage(&seen)
    );
    assert_eq!(seen.duplicates(VIP, Returns::AtMost(returns)), []);
    assert_outages_below(&seen, 0, Duration::from_secs(1));
    Ok(seen)
}

#[test]
fn three_bare_hosts_serve_a_vip_and_a_second_run_changes_nothing() -> Result<()> {
    let all = "ds1 ds2 ds3";
    let site = BootedHosts::start(all)?;
    let command = command_of("start/getting-started.md", "--vip");
    let plan = site.run(&format!("{command} --dry-run"));
    let file = examples("start/getting-started.md", "toml").remove(0);
    assert!(file.lines().all(|line| plan.contains(line)), "{plan}");
    assert_eq!(plan.contains("setup writes a timing of 3s"), is_virtual(), "{plan}");
    assert!(site.attempt(&command).text.contains("add --yes"));
    let declined = site.attempt(&format!("echo n | script -qec '{command}' /dev/null"));
    assert!(!declined.succeeded && declined.text.contains("Set this up? [y/N]"), "{declined:?}");
    assert_eq!(traces(&site, all), "");

    let output = run_within_a_minute(&site, &format!("{command} --yes"));
    assert!(output.contains(SERVED), "{output}");
    wait_until_served_by(&site, "ds1")?;
    assert_has_file(site.host("ds3"), &file);
    assert!(site.on("ds1", "leasehold status --json").contains("\"pin\":null"));
    let files = site.on("ds2", "stat -c '%a %n' /etc/leasehold/*; ls -d /var/lib/leasehold*");
    assert_eq!(
        files,
        "600 /etc/leasehold/cluster.toml\n600 /etc/leasehold/secret\n/var/lib/leasehold\n"
    );
    assert_eq!(site.desk.changed_files(), [""; 0]);
    assert_eq!(site.run("find /tmp -name '*leasehold*' -o -name '.tmp*'"), "");

    // The failover of the page, after which the VIP stays where it is.
    let observer = observe_from(&site, "ds1")?;
    site.on("ds1", &examples("start/getting-started.md", "sh")[1]);
    observer.wait_for_other(VIP, site.host("ds1").mac(), SOON)?;
    site.host("ds1").wait_for("leasehold wait");
    assert!(site.run(&command).contains("nothing changed"));
    let seen = observer.stop()?;
    assert_eq!((seen.reply_runs(VIP).len(), seen.duplicates(VIP, Returns::AtMost(0))), (2, vec![]));
    eprintln!("the longest outage and pause: {:.1?}", longest_outage(&seen));

    // The change of the page.
    site.on("ds3", "EDITOR=\"sed -i '\\$a director.ds1.priority = 200'\" leasehold edit");
    wait_until_served_by(&site, "ds1")?;
    let before = traces(&site, all);
    assert!(site.run(&command).contains("nothing changed"));
    assert_eq!(traces(&site, all), before);

    // The daemons start at boot.
    let observer = observe_from(&site, "ds1")?;
    site.host("ds1").power_off()?;
    observer.wait_for_other(VIP, site.host("ds1").mac(), SOON)?;
    site.host("ds1").boot()?;
    wait_until_served_by(&site, "ds1")?;
    site.host("ds1").reboot()?;
    wait_until_served_by(&site, "ds1")
}

#[test]
fn a_pair_and_a_witness_get_a_package_by_sudo() -> Result<()> {
    let site = BootedHosts::start("ds1 ds2 web1")?;
    site.desk.write("/root/.ssh/config", "User admin\n");
    // A folder with another purpose is not taken for a witness.
    site.on("web1", "mkdir -p /etc/leasehold/webhook; echo x >/etc/leasehold/webhook/secret");
    let command = command_of("guides/pair.md", "--witness");
    let output = run_within_a_minute(&site, &format!("{command} --package leasehold.deb --yes"));
    assert!(output.contains("install leasehold.deb") && output.contains(SERVED), "{output}");
    wait_until_served_by(&site, "ds1")?;
    let on_witness = |commands| site.on("web1", commands);
    assert_eq!(on_witness("dpkg -S /usr/bin/leasehold"), "leasehold: /usr/bin/leasehold\n");
    assert!(on_witness("cat /etc/leasehold/ds1/secret").starts_with("witness-"));
    assert!(!on_witness("cat /etc/leasehold/ds1/cluster.toml").contains("instance"));
    // Commands find the only witness.
    assert!(on_witness("leasehold status").contains(SERVED));
    assert_eq!(on_witness("systemctl is-enabled leasehold-witness@ds1"), "enabled\n");

    let careful = "leasehold setup careful@ds1 ds2 --witness web1 --vip 192.168.1.100";
    refusals::assert_refused(&site, careful, "careful@ds1: sudo wants a password");
    let typed = site.run(&format!(
        "asked() {{ until [ $(grep -c \"sudo's password\" screen) = $1 ]; do sleep 0.1; done; }}
         : >screen
         {{ asked 1; echo wrong; asked 2; echo open sesame; }} | script -qec '{careful}' /dev/null >screen
         cat screen"
    ));
    assert!(typed.contains("nothing changed") && !typed.contains("sesame"), "{typed}");
    Ok(())
}

#[test]
fn a_finished_file_is_set_up_from_a_host_that_cannot_log_in_to_itself() -> Result<()> {
    let site = BootedHosts::start("ds1 ds2 ds3")?;
    let file = format!("# ours\n{}", examples("reference/cluster-file.md", "toml")[0]);
    // The file's witness has the address of ds3, and no name that ssh knows.
    let ds2 = site.host("ds2");
    ds2.write("/root/cluster.toml", &file);
    ds2.write("/root/.ssh/config", "Host ds2\n PubkeyAuthentication no\n");
    ds2.copy(&site.packages.binary(), "/usr/bin/leasehold");
    let output = ds2.run(&format!("{} --yes", command_of("reference/cluster-file.md", ".toml")));
    assert!(output.contains("install the units") && output.contains(SERVED), "{output}");
    assert_has_file(site.host("ds1"), &file);
    wait_until_served_by(&site, "ds1")
}

#[test]
fn from_keepalived_ends_in_the_rehearsal_and_runs_no_script() -> Result<()> {
    let site = BootedHosts::start("ds1 ds2 web1")?;
    for (name, priority) in [("ds1", 100), ("ds2", 150)] {
        let commands = format!(
            "mkdir -p /etc/keepalived/conf.d; cd /etc/keepalived
             echo 'include /etc/keepalived/conf.d/*.conf' >keepalived.conf
             echo 'vrrp_script alive {{\n script /bin/true\n user root\n}}
             vrrp_instance web {{\n interface eth0\n virtual_router_id 51\n priority {priority}
             virtual_ipaddress {{\n {VIP}/24\n }}\n track_script {{\n alive\n }}\n}}' >conf.d/web.conf
             systemctl enable --now keepalived"
        );
        site.on(name, &commands);
    }
    let has_vip = |name| site.on(name, "ip address").contains(&format!("{VIP}/"));
    until("keepalived's election", SOON, || (has_vip("ds2") && !has_vip("ds1")).then_some(()))?;
    let taken = "leasehold setup ds1 ds2 --witness web1 --vip 192.168.1.100 --yes";
    refusals::assert_refused(&site, taken, "192.168.1.100 is in use: ds2 has it");

    let observer = site.observe(&[VIP])?;
    let command = format!("{} --yes", command_of("guides/migrating.md", "--from-keepalived"));
    let output = run_within_a_minute(&site, &command);
    for words in ["keepalived has it on ds2", "Scripts that have not run", "allow-scripts"] {
        assert!(output.contains(words), "{output}");
    }
    let history = site.on("ds1", "leasehold history");
    assert!(site.run(&command).contains("Scripts that have not run"));
    assert_eq!(site.on("ds1", "leasehold history"), history);
    let macs = Vec::from_iter(observer.stop()?.reply_runs(VIP).iter().map(|run| run.mac));
    assert_eq!(macs, [site.host("ds2").mac()]);

    site.on("ds1", "leasehold migrate allow-scripts; leasehold migrate switch");
    assert!(site.run(&command).contains(SERVED));
    wait_until_served_by(&site, "ds2")
}
