//! An instance's routes and rules exist only on the holder, even after a daemon or guard dies.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Fault, Plan, instance};
use leasehold_lab::{Result, find_binary, until};

const INSTANCE: &str = "VI_1";
/// The daemon checks the routes once a second. The extra second is for the check itself.
const PUT_BACK_WITHIN: Duration = Duration::from_secs(2);

const ROUTE: &str = "10.50.0.0/16 via 192.168.1.254 dev eth0 proto 76 src 192.168.1.100";
const RULE: &str = "100:\tfrom 192.168.1.100 lookup 1000 proto 76";
const THEIRS: [&str; 2] =
    ["route add 10.60.0.0/16 dev eth0 proto static", "rule add from 10.9.9.9 table 1000"];

/// Counts Leasehold's routes and rules in the director's kernel. Also asserts that the route and
/// rule of another program are still there.
fn count_installed(cluster: &Cluster, index: usize) -> usize {
    let host = &cluster.nodes()[index].host;
    let all = |args: &str| host.ip(args).expect("ip");
    let shown =
        all("-4 route show table all") + &all("rule show") + &all("-6 route show table all");
    assert!(shown.contains("10.60.0.0/16") && shown.contains("from 10.9.9.9"), "{shown}");
    shown.lines().filter(|line| line.contains("proto 76")).count()
}

/// Waits until the holder differs from `before` and is the only director with the routes and rules.
/// The holder must have all of them. The director `dead` is not checked.
fn wait_until_only(cluster: &Cluster, before: Option<usize>, dead: Option<usize>) -> Result<usize> {
    cluster.wait_for("routes at the holder, and nowhere else", |cluster| {
        let holder = cluster.holder(INSTANCE).filter(|holder| Some(*holder) != before)?;
        let others =
            (0..cluster.nodes().len()).filter(|index| *index != holder && Some(*index) != dead);
        let alone = others.map(|index| count_installed(cluster, index)).sum::<usize>() == 0;
        (count_installed(cluster, holder) == 3 && alone).then_some(holder)
    })
}

#[test]
fn routes_and_rules_follow_the_lease() -> Result<()> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    for node in cluster.nodes() {
        for args in THEIRS {
            node.host.ip(args)?;
        }
    }
    let text = instance(INSTANCE, 88, &[vip])
        + "virtual_routes = [\"10.70.0.0/16 dev none0\", \
           \"10.50.0.0/16 via 192.168.1.254 src 192.168.1.100 table 1000\", \
           \"blackhole fd50::/16\"]\n\
           virtual_rules = [\"from 192.168.1.100 table 1000 priority 100\"]\n";
    cluster.apply("toml", &text)?;
    let first = wait_until_only(&cluster, None, None)?;
    let host = &cluster.nodes()[first].host;
    let shown = host.ip("route show table 1000")? + &host.ip("rule show")?;
    assert!(shown.contains(ROUTE) && shown.contains(RULE), "{shown}");

    host.ip("route del 10.50.0.0/16 table 1000")?;
    host.ip("rule del from 192.168.1.100")?;
    until("what was deleted is put back", PUT_BACK_WITHIN, || {
        (count_installed(&cluster, first) == 3).then_some(())
    })?;
    // A route that cannot be added is logged once, and has no other effect.
    let output = cluster.daemon(first)?.output();
    assert_eq!(output.iter().filter(|line| line.contains("none0")).count(), 1, "{output:?}");

    Fault::Move.inject(&cluster, INSTANCE, first)?;
    let second = wait_until_only(&cluster, Some(first), None)?;

    cluster.daemon(second)?.kill(leasehold_lab::Signal::SIGKILL)?;
    // The guard of the killed daemon removes the routes.
    let third = wait_until_only(&cluster, Some(second), None)?;
    cluster.mark_down(second);
    cluster.run(second)?;
    cluster.wait_for_voters()?;

    cluster.daemon(third)?.kill_tree()?;
    cluster.mark_down(third);
    assert_eq!(count_installed(&cluster, third), 3, "nobody was left to remove them");
    wait_until_only(&cluster, Some(third), Some(third))?;
    cluster.run(third)?;
    // The restarted daemon removes the leftover routes.
    wait_until_only(&cluster, None, None)?;
    Ok(())
}
