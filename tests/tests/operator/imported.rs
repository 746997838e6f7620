//! Common kinds of keepalived.conf, imported and applied to three directors.

use std::fs;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Result, find_binary};
use leasehold_tests::{Folder, next};

fn instance(more: &str) -> String {
    format!("vrrp_instance A {{\ninterface eth0\nvirtual_router_id 61\n{more}\n}}\n")
}

/// Waits until the leader's `status` and `explain` both show `text`.
fn wait_until_shown(cluster: &Cluster, text: &str) -> Result<()> {
    cluster.wait_for(text, |this| {
        let shows = |args| this.cli(this.leader()?, args).ok().filter(|all| all.contains(text));
        shows(&["status"]).and(shows(&["explain", "A"])).map(drop)
    })
}

#[test]
fn an_instance_without_vips_notifies_its_script_of_each_epoch() -> Result<()> {
    let folder = Folder::readable();
    let (sink, lines) = folder.pipe("sink");
    let text = format!("#!/bin/sh\necho $LEASEHOLD_NODE $LEASEHOLD_EPOCH > {}\n", sink.display());
    let take = folder.program("take", &text);
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    cluster.apply("conf", &instance(&format!("notify_master {}", take.display())))?;
    let taken = || {
        let line = next(&lines);
        let (node, epoch) = line.split_once(' ').expect("a node and an epoch");
        (node.to_owned(), epoch.parse::<u64>().expect("a number"))
    };
    let (first, epoch) = taken();
    let holder = cluster.nodes().iter().position(|node| node.name == first).expect("a director");
    cluster.daemon(holder)?.kill_tree()?;
    cluster.mark_down(holder);
    let (_, later) = std::iter::repeat_with(taken).find(|(node, _)| *node != first).expect("one");
    assert!(later > epoch, "{later} after {epoch}");
    Ok(())
}

#[test]
fn a_missing_script_is_ignored_until_it_exists_and_each_director_runs_its_own() -> Result<()> {
    let folder = Folder::readable();
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let files = [0, 1].map(|index| {
        let (name, check) = (&cluster.nodes()[index].name, folder.join("check"));
        let script = format!("script \"{} {name}\"\ntimeout 9\nuser root", check.display());
        let text = format!("vrrp_script chk {{\n{script}\n}}\n")
            + &instance("virtual_ipaddress { 192.168.1.100/24 label web }\ntrack_script { chk }");
        fs::write(folder.join(name), text).expect("a file in the test's directory");
        format!("{name}={}", folder.join(name).display())
    });
    cluster.apply("toml", &cluster.cli(0, &["import", &files[0], &files[1]])?)?;
    let vip = "192.168.1.100".parse().expect("an address");
    cluster.lan.observe(&cluster.client, &[vip])?.wait_for(vip, None, SOON)?;
    wait_until_shown(&cluster, "script chk is ignored: it did not start")?;
    // Like many real check scripts, this script has no `#!` line.
    folder.program("check", "echo trying >&2\necho no luck at $1 >&2\nexit 1\n");
    for node in &cluster.nodes()[..2] {
        let text = format!("exited with 1 as user root: trying / no luck at {}", node.name);
        wait_until_shown(&cluster, &text)?;
    }
    Ok(())
}
