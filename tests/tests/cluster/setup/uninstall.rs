//! `leasehold uninstall`: what goes, what stays, and what it waits for.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Result, Signal};
use leasehold_tests::booted::BootedHosts;

use super::interruptions::{assert_ends_with_one_error, interrupt_in_reload, signal};
use super::refusals::assert_refused;
use super::{
    SERVED, THREE, VIP, assert_served_throughout, command_of, observe_from, run_within_a_minute,
    traces,
};

const ALL: &str = "ds1 ds2 ds3";
const CONFIRMED: &str = "leasehold uninstall ds1 ds2 ds3 --confirm 192.168.1.100";

fn has_fence(site: &BootedHosts, name: &str) -> bool {
    site.host(name).file("/sys/fs/bpf/leasehold").exists()
}

/// Asserts that the hosts have no trace of Leasehold, on their disks or in their kernels.
#[track_caller]
fn assert_fresh(site: &BootedHosts, names: &str) {
    for name in names.split(' ') {
        let mut changed = site.host(name).changed_files();
        eprintln!("{name} differs from a fresh host in {changed:?}");
        // systemd and Debian's tools keep these for all units.
        changed.retain(|path| path != "/var/lib/private");
        assert_eq!(changed, [""; 0], "on {name}");
        let left = "pgrep -x leasehold; ip -o address | grep 192.168.1.100; tc filter show dev eth0 ingress
                    ls -d /run/leasehold* 2>/dev/null; systemctl list-units --all --no-legend 'leasehold*'";
        assert_eq!(site.on(name, &format!("set +e; {left}")), "", "on {name}");
        assert!(!has_fence(site, name));
    }
}

#[test]
fn nothing_is_left_and_the_backup_makes_the_cluster_again() -> Result<()> {
    let site = BootedHosts::start(ALL)?;
    site.install("ds1");
    site.run("leasehold setup ds1 ds2 --witness ds3 --vip 192.168.1.100 --yes");
    site.on("ds2", "leasehold migrate lift-sandbox; leasehold instance set VI_1 preempt=false");
    site.on("ds2", "leasehold export --to-cluster-file");
    site.on("ds2", "echo '# Not reloaded.' >>/etc/leasehold/cluster.toml");
    let command = command_of("guides/upgrading.md", "uninstall");
    let before = traces(&site, ALL);
    assert!(site.run(&format!("{command} --dry-run")).contains("will be down: 192.168.1.100"));
    for typed in ["true", "echo y", "echo 192.168.1.10"] {
        assert!(site.attempt(&format!("{typed} | {command}")).text.contains("nothing was changed"));
    }
    assert_refused(&site, "leasehold uninstall ds1 ds3", "also has the director ds2");
    assert_refused(&site, &format!("{command} --off ds2"), "ds2 is not off");
    assert_eq!(traces(&site, ALL), before);

    let observer = observe_from(&site, "ds1")?;
    let output = run_within_a_minute(&site, &format!("echo 192.168.1.100 | {command}"));
    assert!(output.ends_with("The cluster is removed from ds1, ds2, ds3.\n"), "{output}");
    assert_eq!(observer.stop()?.reply_runs(VIP).len(), 1, "the VIP failed over");
    assert_fresh(&site, ALL);
    assert!(site.run(CONFIRMED).contains("nothing changed"));
    site.run("grep -q '^# Not reloaded' leasehold-*.toml.orig");
    assert!(site.run("leasehold setup leasehold-*.toml --yes").contains(SERVED));
    assert!(site.on("ds1", "leasehold export").contains("preempt = false"));

    // On a member, the hosts are those of its file.
    site.on("ds1", "leasehold uninstall --confirm 192.168.1.100 --backup-dir /tmp");
    assert_fresh(&site, ALL);
    Ok(())
}

#[test]
fn no_fence_goes_while_a_director_may_run_or_a_connection_is_open() -> Result<()> {
    let site = BootedHosts::start(ALL)?;
    site.run(THREE);
    let holder = site.host("ds1");
    let listener = holder.network().enter(|| TcpListener::bind("0.0.0.0:80"))?.expect("a port");
    let mut client = site.desk.network().enter(|| TcpStream::connect((VIP, 80)))?.expect("the VIP");
    let (mut server, _) = listener.accept().expect("the client");
    client.write_all(b"x").and_then(|()| server.read_exact(&mut [0])).expect("a connection");
    // The holder's daemon gets no chance to end that connection.
    holder.write(
        "/etc/systemd/system/leasehold.service.d/kill.conf",
        "[Service]\nKillMode=control-group\nKillSignal=KILL\n",
    );
    holder.run("systemctl daemon-reload");

    let output = interrupt_in_reload(&site, (CONFIRMED, "ds1"), |own| signal(own, Signal::SIGINT))?;
    assert_ends_with_one_error(&output, "stopping Leasehold on ds1", "interrupted");
    assert!(ALL.split(' ').all(|name| has_fence(&site, name)));
    site.host("ds3").power_off()?;
    assert_refused(&site, CONFIRMED, "give its name to --off");
    assert!(has_fence(&site, "ds1") && has_fence(&site, "ds2"));
    assert!(holder.run("ss -Htn src 192.168.1.100").contains("ESTAB"));

    let output = run_within_a_minute(&site, &format!("{CONFIRMED} --off ds3"));
    assert!(
        output.contains("ds3 keeps its keys") && output.contains("ds1 keeps /etc/systemd"),
        "{output}"
    );
    server.set_read_timeout(Some(SOON)).expect("a timeout");
    assert_eq!(server.read(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::ConnectionAborted);
    holder.run("rm -r /etc/systemd/system/leasehold.service.d");
    site.host("ds3").boot()?;
    run_within_a_minute(&site, CONFIRMED);
    assert_fresh(&site, "ds1 ds2");
    assert_eq!(site.on("ds3", "find /etc /usr /var/lib -name '*leasehold*'"), "");
    Ok(())
}

#[test]
fn another_cluster_keeps_its_witness_and_its_program() -> Result<()> {
    let site = BootedHosts::start("ds1 ds2 ds3 ds4")?;
    site.run(
        "leasehold setup ds1 ds2 ds3 --vip 192.168.1.100 --package leasehold.deb --yes
         leasehold setup ds4 --witness ds3 --port 7401 --vip 192.168.1.101 --yes",
    );
    let witness = "systemctl show -P MainPID leasehold-witness@ds4";
    let before = site.on("ds3", witness);
    assert_refused(
        &site,
        "leasehold uninstall ds1 ds2 ds3 ds4",
        "name only the hosts of one cluster",
    );
    let output = run_within_a_minute(&site, CONFIRMED);
    assert!(output.contains("keep the program for leasehold-witness@ds4 on ds3"), "{output}");
    assert_fresh(&site, "ds1 ds2");
    assert_eq!(site.on("ds3", witness), before);
    assert_eq!(site.on("ds3", "ls /etc/leasehold; test ! -e /var/lib/leasehold"), "ds4\n");
    assert!(!has_fence(&site, "ds3") && site.on("ds3", "leasehold wait").starts_with("OK"));
    assert!(site.run(CONFIRMED).contains("nothing changed"));
    Ok(())
}

#[test]
fn a_retired_host_is_cleaned_and_its_cluster_goes_on() -> Result<()> {
    let site = BootedHosts::start("ds1 ds2 ds3 ds4 web1")?;
    site.install("ds3");
    site.run("leasehold setup ds1 ds2 ds3 ds4 --witness web1 --vip 192.168.1.100 --yes");
    let observer = observe_from(&site, "ds1")?;
    assert_refused(&site, "leasehold uninstall ds3", "run `leasehold leave` there first");
    site.on("ds1", "leasehold instance set VI_1 rebalance=false");
    let unlist = |name: &str, hosts: &[&str]| {
        let edit = format!("sed -i /^{name}/d /etc/leasehold/cluster.toml; leasehold reload");
        hosts.iter().for_each(|host| assert!(site.on(host, &edit).contains("has no new setting")));
        site.on("ds1", "leasehold wait");
    };
    site.on("web1", "rm /etc/leasehold/ds1/cluster.toml; leasehold leave");
    site.on("web1", "systemctl disable leasehold-witness@ds1");
    unlist("web1", &["ds1", "ds2", "ds3", "ds4"]);
    site.on("ds3", "rm /etc/leasehold/cluster.toml; leasehold leave; systemctl disable leasehold");
    site.on("ds3", "echo leasehold hold | dpkg --set-selections");
    unlist("ds3", &["ds1", "ds2", "ds4"]);
    site.on("ds1", "leasehold member remove ds4");
    site.host("ds4").wait_for("leasehold status --json | grep '\"removed\":true'");
    for name in ["ds3", "web1", "ds4"] {
        run_within_a_minute(&site, &format!("echo y | leasehold uninstall {name}"));
        assert_fresh(&site, name);
    }
    assert_served_throughout(observer, 0)?;
    Ok(())
}

#[test]
fn a_retired_host_loses_the_port_that_setup_has_opened() -> Result<()> {
    let site = BootedHosts::start(ALL)?;
    site.host("ds3").install_spare("ufw");
    site.on("ds3", "ufw allow 22; ufw allow 7401; ufw --force enable");
    site.run(&format!("{THREE} --open-firewall"));
    site.on("ds3", "rm /etc/leasehold/cluster.toml; leasehold leave");
    assert!(site.on("ds3", "ufw status").contains("7400"));
    assert_refused(&site, "leasehold uninstall ds3 --confirm yes", "neither a VIP");
    let output = run_within_a_minute(&site, "leasehold uninstall ds3 --confirm 192.168.1.100");
    assert!(output.contains("close the members' port in ufw on ds3"), "{output}");
    let open = site.on("ds3", "test ! -e /etc/leasehold; ufw status");
    assert!(open.contains("7401") && !open.contains("7400"), "{open}");
    Ok(())
}
