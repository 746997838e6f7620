//! The manual's editing commands and its deploy, with clients, directors and real servers on one network.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, instance};
use leasehold_lab::peers::web::{self, Web};
use leasehold_lab::{Host, Result, site};
use leasehold_tests::{INSTANCE, example};

#[test]
fn the_manual_leads_from_three_hosts_to_a_balanced_service() -> Result<()> {
    let [setup, forwarding] = ["leasehold setup", "ip_forward"]
        .map(|words| example("start/getting-started.md", "sh", words));
    let [service, change] =
        ["vs add", "rs set"].map(|words| example("reference/commands.md", "sh", words));
    // `setup` has tests of its own, so this test begins with what it leaves.
    let vip = setup.trim().strip_prefix("leasehold setup ds1 ds2 ds3 --vip ").expect(&setup);
    let vip: IpAddr = vip.parse().expect(vip);
    let cluster = Cluster::start(&site::plan("192.168.1.0/24", "eth0")?)?;
    cluster.apply("toml", &(instance(INSTANCE, 51, &[vip]) + "director.ds1.priority = 150\n"))?;
    cluster.settled_on(INSTANCE, 0)?;
    let mut servers = Vec::new();
    for nth in [11, 12] {
        let host = Host::new(&format!("web{nth}"))?;
        cluster.lan.attach(&host, "eth0", nth)?;
        servers.push((Web::start(&host)?, host));
    }
    let run = |line: &str| cluster.cli(2, &Vec::from_iter(line.split(' ').skip(1)));
    let both_serve = || {
        let seen = RefCell::new(BTreeSet::new());
        cluster.wait_for("a reply from each real server", |all| {
            let reply = all.client.enter(|| web::get(vip, Duration::from_secs(2))).ok()?.ok()?;
            seen.borrow_mut().insert(reply.1);
            (seen.borrow().len() == 2).then_some(())
        })
    };

    for node in cluster.nodes() {
        node.host.run("sh", &["-ec", &format!("mkdir -p /etc/sysctl.d\n{forwarding}")])?;
    }
    service.lines().try_for_each(|line| run(line).map(drop))?;
    both_serve()?;

    change.lines().try_for_each(|line| run(line).map(drop))?;
    assert!(run("leasehold vs list")?.contains("192.168.1.11:80 weight=3"));

    let deploy = example("guides/balancing.md", "sh", "rs drain");
    let lines: [&str; 3] = Vec::from_iter(deploy.lines()).try_into().expect("three lines");
    let [drain, _comment, enable] = lines;
    run(drain)?;
    let (drained, host) = servers.remove(0);
    drop(drained);
    for _ in 0..8 {
        assert_eq!(web::ask(&cluster.client, vip).as_deref(), Some("web12"));
    }
    servers.push((Web::start(&host)?, host));
    run(enable)?;
    // The next server can be drained at once.
    run(&drain.replace(".11", ".12"))?;
    assert_eq!(web::ask(&cluster.client, vip).as_deref(), Some("web11"));
    run(&enable.replace(".11", ".12"))?;
    both_serve()?;

    let canary = example("guides/balancing.md", "sh", "rs weight");
    let lines: [&str; 3] = Vec::from_iter(canary.lines()).try_into().expect("three lines");
    let [weigh, _comment, restore] = lines;
    run(weigh)?;
    cluster.eventually_prints(0, &["rs", "list"], "override: weight 1")?;
    assert!(run(restore)?.contains("the override (weight 1) is removed"));

    run("leasehold drain ds1")?;
    cluster.wait_for("another holder", |all| all.holder(INSTANCE).filter(|nth| *nth != 0))?;
    both_serve()
}
