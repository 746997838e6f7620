//! The secret: its rotation, and what a host says of it before there is a cluster.

use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Program, Result, Signal, until};
use leasehold_tests::assert_outages_below;

use super::{ListedHosts, WITNESS};

#[test]
fn every_member_shows_an_unfinished_rotation_and_the_old_secret_then_admits_nobody() -> Result<()> {
    let (mut site, vip) = (ListedHosts::new()?, IpAddr::from([192, 168, 1, 100]));
    let secrets = [0, 1, 2, 3].map(|host| site.path(host, "secret").display().to_string());
    (0..3).try_for_each(|host| site.start(host))?;
    site.wait_until_ready(0)?;
    let observer = site.lan.observe(&site.client, &[vip])?;
    observer.wait_for(vip, Some(site.lan.port(&site.hosts[0])?.mac), SOON)?;
    let old_of_witness = fs::read(&secrets[WITNESS]).expect("a file");

    site.cli(0, &["secret", "rotate", &secrets[0]])?;
    for host in 0..3 {
        site.assert_waits(host, "ds1: the secret differs from that of ds2, web1");
        site.assert_waits(host, "DEGRADED: 1 of 1 instances served");
    }
    fs::copy(&secrets[0], &secrets[1]).expect("a copy");
    (0..3).for_each(|host| site.assert_waits(host, "web1: the secret differs from that of ds1"));

    // The witness's unit reads its secret only at a start.
    let of_witness = site.cli(0, &["secret", "witness", &secrets[0]])?;
    fs::write(&secrets[WITNESS], &of_witness).expect("a file");
    let daemon = site.daemons[WITNESS].take().expect("a daemon");
    daemon.kill(Signal::SIGTERM)?;
    daemon.wait(SOON)?;
    site.start(WITNESS)?;
    site.wait_until_ready(WITNESS)?;
    (0..3).for_each(|host| site.assert_waits(host, "OK: 1 of 1 instances served"));
    assert_outages_below(&observer.stop()?, 0, Duration::from_millis(500));

    // A new director and a reinstalled witness still have the old secret.
    site.write_file(0..4, "ds3 = \"192.168.1.184\"\n");
    site.stop_and_wipe(WITNESS)?;
    fs::write(&secrets[WITNESS], old_of_witness).expect("a file");
    for host in [WITNESS, 3] {
        site.start(host)?;
        site.assert_waits(host, "ds1 at 192.168.1.181:7400: it has another secret");
        site.assert_waits(host, "ds2 at 192.168.1.182:7400: it has another secret");
    }
    fs::write(&secrets[WITNESS], of_witness).expect("a file");
    fs::copy(&secrets[0], &secrets[3]).expect("a copy");
    site.wait_until_ready(3).map(drop)
}

#[test]
fn an_empty_host_names_each_next_step() -> Result<()> {
    let site = ListedHosts::new()?;
    let host = &site.hosts[0];
    let said = |words: &str| {
        host.run("sh", &["-c", &format!("{} {words} 2>&1; true", site.binary)]).expect("a shell")
    };
    let says = |words: &str, expected: &str| {
        let text = said(words);
        assert!(text.contains(expected) && !text.contains("leasehold init"), "{words}: {text}");
    };
    let write = |path: &str, text: &str| {
        fs::create_dir_all(host.file(path).parent().expect("a parent")).expect("a directory");
        fs::write(host.file(path), text).expect("a file");
    };
    // The marks of a running systemd, and of the installed units.
    fs::create_dir_all(host.file("/run/systemd/system")).expect("a directory");
    write("/etc/systemd/system/leasehold.service", "");
    write("/etc/systemd/system/leasehold-witness@.service", "");
    says("status", "make a cluster with `leasehold setup`");
    let of_witness = "/var/lib/leasehold-witness/shop";
    says(&format!("--data-dir {of_witness} status"), "`journalctl -u leasehold-witness@shop`");
    let listed = fs::read_to_string(site.path(0, "cluster.toml")).expect("the file");
    for (instance, advice) in
        [("shop", "/etc/leasehold/shop/secret"), ("web", "shop or --data-dir")]
    {
        fs::create_dir_all(host.file(of_witness.replace("shop", instance))).expect("a directory");
        write(&format!("/etc/leasehold/{instance}/cluster.toml"), &listed);
        says("status", advice);
    }

    let (file, secret) = ("/etc/leasehold/cluster.toml", "/etc/leasehold/secret");
    write(file, "[cluster.directors]\nds1 = 1\n");
    says("doctor", "cluster.toml:2:");
    says("status", "it cannot start: /etc/leasehold/cluster.toml:2:");
    fs::copy(site.path(0, "cluster.toml"), host.file(file)).expect("a copy");
    says("doctor", "there is no secret in /etc/leasehold/secret; run `leasehold secret create`");
    says("status", "it cannot start: there is no secret");
    says("close", "nothing to close");
    says("secret create", "copy it to every director");
    says("secret create", "nothing changed");
    write(secret, &said("secret witness"));
    says("secret rotate", "is a witness's secret");
    says(&format!("secret rotate {file}"), "may not be a secret");
    write(secret, "short\n");
    says("secret create", &format!("delete it and run `leasehold secret create {secret}`"));
    says("secret rotate", "fewer than 32 characters");
    fs::remove_file(host.file(secret)).expect("a file");
    says(&format!("secret create {secret}"), "copy it to every director");
    host.run("chmod", &["640", secret])?;
    says("secret rotate", "the new secret");
    assert_eq!(host.run("stat", &["-c", "%a", secret])?.trim(), "640");
    says("doctor", "lists this host as ds1, a director");

    let _daemon = Program::new("ds1", &site.binary).arg("run").start(host)?;
    let why = "ds2 at 192.168.1.182:7400: no answer";
    until(why, SOON, || said("status").contains(why).then_some(()))?;
    says("doctor", why);
    Ok(())
}
