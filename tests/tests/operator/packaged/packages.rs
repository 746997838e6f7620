//! What the packages do when they are installed, upgraded and removed.

use std::path::PathBuf;

use leasehold_lab::{Result, find_binary};
use leasehold_tests::booted::{BootedHosts, Packages};
use leasehold_tests::recipes::{Page, VIP};
use leasehold_tests::root;

use super::{assert_hands_over, assert_prints, three_directors, wait_until_served_by};

/// Makes ds1 a cluster of one with `init`, and waits until it serves the VIP.
pub(super) fn create_cluster(site: &BootedHosts) -> Result<()> {
    let ds1 = site.host("ds1");
    assert_prints(ds1, "leasehold init", "next: systemctl enable --now leasehold");
    ds1.run("systemctl enable --now leasehold");
    ds1.wait_for("leasehold history");
    ds1.run(&format!("leasehold instance add VI_1 --vrid 88 --vip {VIP}/24@eth0"));
    wait_until_served_by(site, "ds1")
}

#[test]
fn the_deb_has_a_valid_idle_unit_sysctls_a_manual_and_completion() -> Result<()> {
    let site = BootedHosts::start("ds1")?;
    let ds1 = site.host("ds1");
    ds1.install_spare("man-db");
    ds1.install_spare("bash-completion");
    site.install("ds1");
    assert_eq!(ds1.attempt("systemctl is-failed leasehold").text, "inactive\n");
    assert_eq!(ds1.run("sysctl -n net.ipv4.conf.all.arp_ignore"), "1\n");
    assert_eq!(ds1.run("systemd-analyze verify leasehold.service"), "");
    assert_prints(ds1, "man leasehold-apply | grep -A 2 EXAMPLES", "leasehold apply --dry-run");
    assert_prints(ds1, "man leasehold.toml | grep virtual_router_id", "instance.NAME");
    let completion = "source /usr/share/bash-completion/completions/leasehold; COMP_CWORD=1; \
        COMP_WORDS=(leasehold expl); _leasehold leasehold expl leasehold || true; echo $COMPREPLY";
    assert_prints(ds1, completion, "explain");
    Ok(())
}

/// The older binary is that of `LEASEHOLD_OLD_BIN`, or else the one under test.
#[test]
fn a_copied_binary_gives_way_to_an_older_deb_and_that_to_the_new_one() -> Result<()> {
    let older = std::env::var_os("LEASEHOLD_OLD_BIN").map(PathBuf::from);
    let older = Packages::older(&older.map_or_else(find_binary, Ok)?)?;
    let site = BootedHosts::start("ds1 ds2 ds3")?;
    let ds1 = site.host("ds1");
    let unit = "/etc/systemd/system/leasehold.service";
    ds1.copy(&older.binary(), "/usr/bin/leasehold");
    ds1.copy(&root().join("node/systemd/leasehold.service"), unit);
    ds1.run(
        "leasehold init --name ds1 --listen 192.168.1.181:7400; systemctl enable --now leasehold",
    );
    for (peer, nth) in site.hosts[1..].iter().zip(182..) {
        peer.install(&older.deb());
        let token = ds1.wait_for("leasehold token create");
        peer.run(&format!(
            "leasehold join --name {} --listen 192.168.1.{nth}:7400 --token {} 192.168.1.181:7400
             systemctl enable --now leasehold",
            peer.name(),
            token.trim()
        ));
    }
    let file = super::cluster_file("").replace("[cluster]\n", "");
    ds1.write("/root/vip.toml", &file);
    ds1.run("leasehold apply vip.toml");

    assert_hands_over(&site, |ds1| {
        ds1.run(&format!("systemctl disable leasehold; rm {unit}"));
        ds1.install(&older.deb());
        Ok(())
    })?;
    assert_hands_over(&site, |_| {
        for name in ["ds1", "ds2", "ds3"] {
            site.host(name).wait_for("leasehold ok-to-stop");
            site.install(name);
        }
        Ok(())
    })?;
    for host in &site.hosts {
        host.run("cmp /usr/bin/leasehold /proc/$(systemctl show -p MainPID --value leasehold)/exe");
    }
    Ok(())
}

/// For the package's scripts, a reinstallation is an upgrade.
#[test]
fn the_rpm_replaces_the_deb_is_upgraded_and_is_removed() -> Result<()> {
    let site = three_directors()?;
    let ds1 = site.host("ds1");
    ds1.install_spare("rpm");
    ds1.copy(&site.packages.rpm(), "/root/leasehold.rpm");
    assert_hands_over(&site, |ds1| {
        ds1.run("dpkg --remove leasehold; sysctl net.ipv4.conf.all.arp_ignore=0");
        // rpm's database does not know Debian's /bin/sh.
        ds1.run("rpm --install --nodeps leasehold.rpm");
        assert_eq!(ds1.run("sysctl -n net.ipv4.conf.all.arp_ignore"), "1\n");
        ds1.try_run("systemctl unmask leasehold; systemctl enable --now leasehold").map(drop)
    })?;
    assert_hands_over(&site, |ds1| {
        ds1.try_run("rpm --reinstall --nodeps leasehold.rpm").map(drop)
    })?;
    assert_hands_over(&site, |ds1| {
        ds1.run("rpm --erase leasehold; test -e /var/lib/leasehold/node.json");
        assert_eq!(ds1.run("pgrep -a leasehold || true; ls /sys/fs/bpf/leasehold"), "");
        site.install("ds1");
        ds1.try_run("systemctl enable --now leasehold").map(drop)
    })
}

#[test]
fn a_removal_lifts_the_fence_that_a_crash_has_left_closed() -> Result<()> {
    let site = BootedHosts::start("ds1")?;
    let ds1 = site.host("ds1");
    site.install("ds1");
    create_cluster(&site)?;
    ds1.write("/run/systemd/system/leasehold.service.d/no.conf", "[Service]\nRestart=no\n");
    ds1.run("systemctl daemon-reload; systemctl kill -s KILL leasehold");
    ds1.wait_for("systemctl is-failed leasehold");
    assert_eq!(ds1.run("ls /sys/fs/bpf/leasehold | wc -l"), "1\n");
    assert_prints(ds1, "dpkg --remove leasehold; ls /var/lib/leasehold", "node.json");
    ds1.run(&format!("ip address add {VIP}/24 dev eth0"));
    wait_until_served_by(&site, "ds1")?;
    ds1.run(
        "dpkg --purge leasehold; test ! -e /var/lib/leasehold; test ! -e /etc/default/leasehold",
    );
    Ok(())
}

/// A daemon that is not the package's uses the data directory, as one in a container does.
#[test]
fn a_host_is_installed_from_source_and_a_purge_spares_a_daemons_data() -> Result<()> {
    let site = BootedHosts::start("ds1")?;
    let ds1 = site.host("ds1");
    ds1.install_spare("man-db");
    for file in ["systemd/leasehold.service", "packaging/60-leasehold.conf"] {
        ds1.copy(&root().join("node").join(file), &format!("/root/node/{file}"));
    }
    // The binary is built already.
    ds1.copy(&site.packages.binary(), "/usr/bin/leasehold");
    let page = Page::read("start/installing.md");
    let (_, commands) = page.commands("cargo install").split_once('\n').expect("more commands");
    // A container may change only the sysctls of its network.
    ds1.run(&commands.replace("sysctl --system", "sysctl -p /etc/sysctl.d/60-leasehold.conf"));
    assert_prints(ds1, "man -w leasehold-apply", "/usr/local/man/man8/leasehold-apply.8");
    create_cluster(&site)?;

    ds1.run("systemctl disable --now leasehold; rm /etc/systemd/system/leasehold.service");
    site.install("ds1");
    ds1.run("systemctl stop leasehold; cp /usr/bin/leasehold /opt; systemd-run /opt/leasehold run");
    wait_until_served_by(&site, "ds1")?;
    assert_prints(ds1, "dpkg --purge leasehold; ls /var/lib/leasehold", "node.json");
    wait_until_served_by(&site, "ds1")
}
