//! `leasehold upgrade`, under a client. The hosts begin with the release that `LEASEHOLD_OLD_BIN`
//! names, or else with a binary that differs from the one under test by its last bytes.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use leasehold_lab::load::{self, Clients, Pace, Server, Work};
use leasehold_lab::{Host, Result, Signal};
use leasehold_tests::booted::{BootedHosts, Packages};
use leasehold_tests::example;

use super::interruptions::{assert_ends_with_one_error, interrupt_in_reload, signal};
use super::refusals::assert_refused;
use super::{
    SERVED, VIP, assert_served_throughout, command_of, observe_from, run_within_a_minute, traces,
};

const ALL: &str = "ds1 ds2 ds3";

/// The desk has the old binary as `./old`, and its deb as `old.deb`.
fn with_old_release(names: &str) -> Result<BootedHosts> {
    let site = BootedHosts::start(names)?;
    let release = std::env::var_os("LEASEHOLD_OLD_BIN").map(PathBuf::from);
    let old = Packages::older(release.as_ref().unwrap_or(&site.packages.binary()))?;
    site.desk.copy(&old.binary(), "/root/old");
    site.desk.copy(&old.deb(), "/root/old.deb");
    if release.is_none() {
        let mut binary =
            fs::File::options().append(true).open(site.desk.file("/root/old")).expect("a file");
        binary.write_all(b"old").expect("a longer file");
    }
    Ok(site)
}

#[track_caller]
fn assert_upgraded(site: &BootedHosts, names: &str) {
    let new =
        site.run("dpkg-deb --fsys-tarfile leasehold.deb | tar -xO ./usr/bin/leasehold | cksum");
    let own = site.run("cksum </usr/local/bin/leasehold");
    for name in names.split(' ') {
        let running = site
            .on(name, "for pid in $(pgrep -x leasehold); do cksum </proc/$pid/exe; done | uniq");
        assert!(running == new || running == own, "{name} runs {running}");
    }
}

fn upgraded_hosts(output: &str) -> Vec<&str> {
    output.lines().filter_map(|line| line.strip_prefix("upgrading ")).collect()
}

#[test]
fn the_deb_reaches_packaged_and_copied_hosts_and_the_holder_last() -> Result<()> {
    let site = with_old_release(ALL)?;
    for name in ["ds1", "ds2"] {
        site.host(name).install(&site.desk.file("/root/old.deb"));
    }
    site.run("./old setup ds1 ds2 --witness ds3 --vip 192.168.1.100 --yes");
    let command = command_of("guides/upgrading.md", "upgrade");
    site.on("ds1", "systemctl mask --runtime leasehold");
    assert_refused(&site, &command, "the unit leasehold is masked on ds1");
    site.on(
        "ds1",
        "systemctl unmask --runtime leasehold; echo leasehold hold | dpkg --set-selections",
    );
    let before = traces(&site, ALL);
    let plan = site.run(&format!("{command} --dry-run"));
    assert!(plan.contains("there is no way back") && plan.contains("on hold on ds1."), "{plan}");
    assert!(site.attempt(&command).text.contains("add --yes"));
    assert_eq!(traces(&site, ALL), before);

    let observer = observe_from(&site, "ds1")?;
    let output = run_within_a_minute(&site, &format!("{command} --yes"));
    assert_served_throughout(observer, 1)?;
    assert!(output.contains(SERVED), "{output}");
    assert_eq!(upgraded_hosts(&output), ["ds2", "ds3", "ds1"]);
    assert_upgraded(&site, ALL);
    let version = "dpkg-query -Wf '${Version}' leasehold";
    assert_eq!(site.on("ds1", version) + "\n", site.run("dpkg-deb -f leasehold.deb Version"));
    let wanted = ["ds1", "ds2"].map(|name| site.on(name, "dpkg-query -Wf '${Status}' leasehold"));
    assert_eq!(wanted, ["hold ok installed", "install ok installed"]);
    assert!(!site.host("ds3").attempt(version).succeeded);
    assert!(
        site.run("stat -c %a leasehold-*.toml; leasehold check leasehold-*.toml")
            .starts_with("600")
    );
    assert!(site.run(&command).contains("nothing changed"));
    // On a member, the hosts are those of its file.
    site.host("ds2").copy(&site.packages.deb(), "/root/new.deb");
    assert!(site.on("ds2", "leasehold upgrade --package new.deb").contains("nothing changed"));
    Ok(())
}

/// The example in the README of 0.6.0.
const OLD_SERVICE: &str = r#"
[[virtual_server]]
address = "192.168.1.100:80"
lb_algo = "rr"
source_nat = true
check = "tcp"
real_server = ["192.168.1.11:80", "192.168.1.12:80"]
"#;

/// Masqueraded connections do not outlive a move, and the VIP moves away from ds1 and back.
#[test]
fn a_busy_site_is_upgraded_and_loses_only_the_requests_under_way_at_a_move() -> Result<()> {
    // The tally counts in steps of half this time.
    const AROUND_A_MOVE_NS: u64 = 200_000_000;
    let site = with_old_release(ALL)?;
    let start_server = |nth| {
        let host = Host::new(&format!("rs{nth}"))?;
        site.lan.attach(&host, "eth0", nth)?;
        Server::start(&host, 80, false)
    };
    let _servers = [start_server(11)?, start_server(12)?];
    load::add_client_addresses(site.desk.network())?;
    for host in &site.hosts {
        host.run("sysctl net.ipv4.ip_forward=1; ip route add default via 192.168.1.50");
    }
    site.run("./old setup ds1 ds2 ds3 --vip 192.168.1.100 --package old.deb --yes");
    let holder = site.host("ds1");
    holder.append("/etc/leasehold/cluster.toml", OLD_SERVICE);
    holder.run("leasehold reload");
    site.desk.wait_for("bash -c '</dev/tcp/192.168.1.100/80'");

    let observer = observe_from(&site, "ds1")?;
    let plan = load::Plan {
        to: (VIP, 80).into(),
        work: Work::ServerCloses,
        pace: Pace::Rate(1000),
        is_pinned: false,
    };
    let clients = Clients::start(site.desk.network(), plan)?;
    let command = "leasehold upgrade ds1 ds2 ds3 --package leasehold.deb --yes";
    assert!(run_within_a_minute(&site, command).contains(SERVED));
    assert_upgraded(&site, ALL);
    let tally = clients.finish()?;
    let counts = tally.total();
    eprintln!("{counts:?}; the longest pause between replies: {} ms", tally.pause_ns / 1_000_000);
    assert!(counts.requests > 3000 && counts.failed < 100, "{counts:?}");
    let seen = assert_served_throughout(observer, 1)?;
    let holders = seen.reply_runs(VIP);
    assert!(holders.len() >= 3, "{holders:?}");
    let mut judged = 0;
    for holder in holders {
        let between_moves = holder.first_ns + AROUND_A_MOVE_NS..holder.last_ns - AROUND_A_MOVE_NS;
        let undisturbed = tally.during(between_moves);
        assert_eq!(undisturbed.failed, 0, "{holder:?}");
        judged += undisturbed.requests;
    }
    assert!(judged > counts.requests / 2, "only {judged} requests began between the moves");
    Ok(())
}

#[test]
fn copied_binaries_are_upgraded_despite_an_interruption_but_not_beside_a_dead_host() -> Result<()> {
    let site = with_old_release(ALL)?;
    site.run("./old setup ds1 ds2 ds3 --vip 192.168.1.100 --yes");
    let command = "leasehold upgrade ds1 ds2 ds3 --yes";
    let observer = observe_from(&site, "ds1")?;
    site.host("ds3").power_off()?;
    let before = traces(&site, "ds1 ds2");
    assert_refused(&site, command, "ds3: ssh: connect to host ds3");
    site.host("ds1").wait_for("! leasehold wait --timeout 0s");
    let partial = site.attempt("leasehold upgrade ds1 ds2 --timeout 2s --yes");
    assert!(!partial.succeeded && partial.text.contains("ds2: it is not upgraded"), "{partial:?}");
    assert_eq!(traces(&site, "ds1 ds2"), before);
    site.host("ds3").boot()?;

    // ds3 has the new files, but its daemon is not restarted.
    let output = interrupt_in_reload(&site, (command, "ds3"), |own| signal(own, Signal::SIGINT))?;
    assert_ends_with_one_error(&output, "upgrading ds3", "interrupted");
    let output = run_within_a_minute(&site, command);
    assert_eq!(upgraded_hosts(&output), ["ds3", "ds1"]);
    assert_upgraded(&site, ALL);
    assert_served_throughout(observer, 1)?;
    Ok(())
}

#[test]
fn another_cluster_on_a_host_is_asked_and_an_interrupted_deb_is_finished() -> Result<()> {
    let site = with_old_release("ds1 ds2 ds3 ds4")?;
    site.run(
        "./old setup ds1 ds2 ds3 --vip 192.168.1.100 --package old.deb --yes
         ./old setup ds4 --witness ds3 --port 7401 --vip 192.168.1.101 --yes",
    );
    let command = "leasehold upgrade ds1 ds2 ds3 --package leasehold.deb --yes";
    let observer = observe_from(&site, "ds1")?;
    let output = interrupt_in_reload(&site, (command, "ds2"), |own| {
        site.on("ds2", "kill -KILL $(pgrep -x dpkg)");
        signal(own, Signal::SIGINT);
    })?;
    assert!(output.contains("upgrading ds2"), "{output}");
    assert!(
        !site.on("ds2", "dpkg-query -Wf '${db:Status-Status}' leasehold").starts_with("installed")
    );
    site.host("ds2").wait_for("! pgrep -f '[/]var/lib/dpkg'");

    site.on("ds4", "systemctl stop leasehold");
    let stopped = site.attempt(&format!("{command} --timeout 10s"));
    assert!(!stopped.succeeded && stopped.text.contains("ds3: it is not upgraded"), "{stopped:?}");
    assert_eq!(upgraded_hosts(&stopped.text), ["ds2"]);
    site.on("ds4", "systemctl start leasehold");
    assert_eq!(upgraded_hosts(&run_within_a_minute(&site, command)), ["ds3", "ds1"]);
    assert_upgraded(&site, ALL);
    assert_served_throughout(observer, 1)?;

    let only_director = site.attempt("leasehold upgrade ds4 --timeout 2s --yes");
    assert!(only_director.text.contains("add --accept-outage"), "{only_director:?}");
    site.run("leasehold upgrade ds4 --accept-outage --yes");
    assert_upgraded(&site, "ds4");
    Ok(())
}

#[test]
fn a_cluster_that_tracks_a_service_is_upgraded_and_grows() -> Result<()> {
    let site = with_old_release("ds1 ds2 ds3 ds4")?;
    site.hosts.iter().for_each(|host| drop(host.run("systemctl start nginx")));
    let setup = "setup ds1 ds2 ds3 --vip 192.168.1.100 --track http://127.0.0.1/ --yes";
    site.run(&format!("./old {setup}"));
    let observer = observe_from(&site, "ds1")?;
    assert!(run_within_a_minute(&site, "leasehold upgrade ds1 ds2 ds3 --yes").contains(SERVED));
    assert_upgraded(&site, ALL);
    let before = site.on("ds1", "leasehold export");
    assert!(site.run(&format!("leasehold {setup}")).contains("nothing changed"));
    let grown =
        run_within_a_minute(&site, &format!("leasehold {}", setup.replace("ds3", "ds3 ds4")));
    assert!(grown.contains(SERVED), "{grown}");
    assert_eq!(site.on("ds4", "leasehold export"), before);
    assert_served_throughout(observer, 1)?;
    Ok(())
}

#[test]
fn directors_that_fell_back_to_nftables_under_firewalld_must_choose_it_first() -> Result<()> {
    let site = with_old_release(ALL)?;
    site.run("./old setup ds1 ds2 ds3 --vip 192.168.1.100 --yes");
    site.hosts.iter().for_each(|host| drop(host.run("sysctl net.ipv4.ip_forward=1")));
    site.desk.run("systemctl start nginx");
    let service = example("start/getting-started.md", "toml", "[[virtual_server]]");
    let holder = site.host("ds1");
    // The old release knows no other form of source NAT.
    let service = service.replace("\"vip\"", "true");
    holder.append("/etc/leasehold/cluster.toml", &service.replace(".11:", ".50:"));
    holder.run("leasehold reload");
    holder.install_spare("firewalld");
    holder.wait_for("firewall-cmd --add-port=7400/tcp --add-port=7400/udp");

    let command = "leasehold upgrade ds1 ds2 ds3 --yes";
    let before = traces(&site, ALL);
    assert_refused(&site, command, "on ds1 would be down");
    assert_eq!(traces(&site, ALL), before);
    holder.wait_for("leasehold global set dataplane=nftables");
    run_within_a_minute(&site, command);
    assert_upgraded(&site, ALL);
    Ok(())
}
