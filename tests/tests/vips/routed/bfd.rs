//! keepalived's BFD settings, imported and tested with a routing daemon and a real peer.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use leasehold_lab::{Result, find_binary};

use super::site::{Daemon, RoutedCluster, page};

/// The keepalived.conf of director `nth`. Each director tracks its own router, and ds1 has the
/// highest priority. The router of ds1 is also a real server.
fn keepalived_conf(nth: usize) -> String {
    format!(
        "bfd_instance router {{\n neighbor_ip 10.0.{nth}.1\n}}\n\
         vrrp_instance web {{\n interface lo\n virtual_router_id 1\n priority {}\n \
         track_bfd {{\n router\n }}\n virtual_ipaddress {{\n 192.0.2.10\n }}\n}}\n\
         bfd_instance server {{\n neighbor_ip 10.0.1.1\n}}\n\
         virtual_server 192.0.2.10 80 {{\n lb_algo rr\n lb_kind NAT\n protocol TCP\n \
         real_server 10.0.1.1 80 {{\n BFD_CHECK {{\n name server\n }}\n }}\n}}\n",
        200 - nth
    )
}

/// Adds the line for a tracked neighbour from `docs/recipes/bgp.md`, and slows BFD down for a busy
/// machine.
fn with_neighbour(config: String) -> String {
    let config = config.replace("interval 100", "interval 700");
    let config = config.replace("protocol bfd {", "protocol bfd { neighbor 10.0.1.1;");
    config.replace("\nbfd\n", "\nbfd\n peer 10.0.1.1\n exit\n")
}

fn import(site: &RoutedCluster) -> Result<String> {
    let mut args = vec!["import".to_owned()];
    for nth in 1..=3 {
        let file = site.folder.join(format!("ds{nth}.conf"));
        fs::write(&file, keepalived_conf(nth)).expect("a file");
        args.push(format!("ds{nth}={}", file.display()));
    }
    let document = site.cluster.cli(0, &args.iter().map(String::as_str).collect::<Vec<_>>())?;
    with_sockets(site, &document)
}

/// Replaces `leasehold` in the document with a wrapper script, because the binary is not installed.
/// The wrapper also passes the test's socket paths.
fn with_sockets(site: &RoutedCluster, document: &str) -> Result<String> {
    let script = site.folder.join("leasehold");
    let text = format!(
        "#!/bin/sh\nat={}/$(ip netns identify)\n\
         exec {} \"$@\" --bird-socket $at/bird.ctl --frr-sockets $at\n",
        site.folder.display(),
        find_binary()?.canonicalize().expect("the binary").display()
    );
    fs::write(&script, text).expect("a script");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("its mode");
    Ok(document.replace("leasehold bfd", &format!("{} bfd", script.display())))
}

fn a_vip_leaves_a_director_whose_session_is_down(daemon: Daemon) -> Result<()> {
    // Use long leases: the scripts keep a small machine busy, and this test measures no times.
    let mut site = RoutedCluster::new("wan")?;
    for director in 0..3 {
        site.host(director).sysctl("net.ipv4.ip_forward", "1")?;
    }
    site.cluster.apply("toml", &import(&site)?)?;
    let wait_for = |site: &RoutedCluster, holder| {
        site.cluster.wait_for("the holder, and the real server's state at ds1", |this| {
            let server = &this.status(0)?["virtual_servers"][0]["real_servers"][0];
            let expected = if holder == 0 { "up" } else { "down" };
            this.holder("web").filter(|current| *current == holder && server["state"] == expected)
        })
    };
    let ask = |site: &RoutedCluster, args: &[&str]| {
        site.host(0).run(&site.folder.join("leasehold").display().to_string(), args)
    };
    // No routing daemon runs yet. The VIP must be served anyway.
    wait_for(&site, 0)?;
    assert!(ask(&site, &["bfd", "10.0.1.1", "--missing", "up"]).is_ok());
    assert!(ask(&site, &["bfd", "10.0.1.1"]).is_err());
    site.route(daemon, with_neighbour)?;
    site.cluster.wait_for("IPv6 to be up", |_| ask(&site, &["bfd", "2001:db8:1::1"]).ok())?;
    wait_for(&site, 0)?;
    site.drop_bfd(Some(0))?;
    wait_for(&site, 1)?;
    site.cluster.wait_for("the cause", |this| {
        this.cli(1, &["explain", "web"]).ok().filter(|output| output.contains("bfd:router"))
    })?;
    site.drop_bfd(None)?;
    wait_for(&site, 0).map(drop)
}

#[test]
fn tracking_and_checks_follow_a_session_of_bird() -> Result<()> {
    a_vip_leaves_a_director_whose_session_is_down(Daemon::Bird)
}

#[test]
fn tracking_and_checks_follow_a_session_of_frr() -> Result<()> {
    a_vip_leaves_a_director_whose_session_is_down(Daemon::Frr)
}

#[test]
fn a_vip_leaves_a_director_whose_routing_daemon_dies() -> Result<()> {
    let mut site = RoutedCluster::new("relaxed")?;
    site.route(Daemon::Bird, |unchanged| unchanged)?;
    let document = page("routed.toml") + "preempt = false\n" + &page("router.toml");
    site.cluster.apply("toml", &with_sockets(&site, &document)?)?;
    let holder = site.wait_for_routes(|to| site.cluster.holder("web") == Some(to))?;
    site.kill_routing(holder)?;
    site.wait_for_routes(|to| to != holder).map(drop)
}

#[test]
fn a_check_of_a_real_server_that_is_a_director_is_kept() {
    let folder = leasehold_tests::Folder::readable();
    let peer = "priority 199\n unicast_peer {\n 10.0.1.1\n }\n";
    let file = folder.join("ds1.conf");
    fs::write(&file, keepalived_conf(1).replace("priority 199\n", peer)).expect("a file");
    let mut import = std::process::Command::new(find_binary().expect("the binary"));
    let output =
        import.arg("import").arg(format!("ds1={}", file.display())).output().expect("it runs");
    let document = String::from_utf8_lossy(&output.stdout);
    assert_eq!(document.matches("leasehold bfd 10.0.1.1").count(), 1, "{output:?}");
    assert!(!document.contains("bfd:router"), "{document}");
}
