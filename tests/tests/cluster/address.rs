//! A member's machine gets a new address. Each command that an operator might try brings the member
//! back.

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Result, find_binary};
use serde_json::Value;

fn listen(last: usize) -> String {
    format!("192.168.1.{last}:7400")
}

/// Replaces the machine's address. `from` and `to` are last octets.
fn renumber(cluster: &Cluster, index: usize, from: usize, to: usize) -> Result<()> {
    let host = &cluster.nodes()[index].host;
    host.ip(&format!("addr del 192.168.1.{from}/24 dev eth0"))?;
    host.ip(&format!("addr add 192.168.1.{to}/24 dev eth0")).map(drop)
}

/// The last octet of the machine's original address.
fn last_octet(cluster: &Cluster, index: usize) -> usize {
    let address = cluster.nodes()[index].port.v4.expect("an address").to_string();
    address.rsplit('.').next().expect("four").parse().expect("a number")
}

fn stop(cluster: &mut Cluster, index: usize) -> Result<()> {
    cluster.daemon(index)?.kill_tree()?;
    cluster.mark_down(index);
    Ok(())
}

/// Waits until every member lists `name` at `address`, and the leader can reach it.
fn wait_for(cluster: &Cluster, name: &str, address: &str) -> Result<()> {
    let there = |status: &Value| {
        let mut nodes = status["nodes"].as_array()?.iter();
        nodes.any(|node| node["name"] == name && node["address"] == address).then_some(())
    };
    cluster.wait_for(&format!("{name} to be known at {address}"), |this| {
        (0..this.nodes().len()).try_for_each(|index| there(&this.status(index)?))
    })?;
    cluster.wait_for_voters()
}

#[test]
fn a_member_with_a_new_address_can_return_in_three_ways() -> Result<()> {
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let first = last_octet(&cluster, 2);

    // First: `member address` on the member itself, while its daemon runs.
    renumber(&cluster, 2, first, 203)?;
    let problem = format!("this host no longer has 192.168.1.{first}, the address of member ds3");
    // ds3 has no address to suggest if it polls between the removal of the old address and the
    // addition of the new one. Wait for its next poll.
    let remedy = "`leasehold member address ds3 192.168.1.203:7400`";
    cluster.wait_for("ds3 to say what is wrong", |this| {
        this.cli(2, &["status"])
            .ok()
            .filter(|text| text.contains(&problem) && text.contains(remedy))
    })?;
    let refused = cluster.cli(2, &["member", "address", "ds3", &listen(99)]).unwrap_err();
    assert!(refused.to_string().contains("does not have 192.168.1.99"), "{refused}");
    cluster.cli(2, &["member", "address", "ds3", &listen(203)])?;
    wait_for(&cluster, "ds3", &listen(203))?;
    let is_mended =
        |text: &Result<String>| text.as_ref().is_ok_and(|all| !all.contains("no longer has"));
    cluster.eventually("the notice to end", || cluster.cli(2, &["status"]), is_mended)??;

    // Second: `join` while the daemon is down, the same way a new member joins. The token stays
    // valid.
    stop(&mut cluster, 2)?;
    renumber(&cluster, 2, 203, 204)?;
    let token = cluster.cli(0, &["token", "create"])?;
    let (token, peer) = (token.trim(), cluster.peer_address(0)?);
    let join = ["join", "--name", "ds3", "--listen", &listen(204), "--token", token, &peer];
    cluster.cli(2, &join)?;
    cluster.run(2)?;
    wait_for(&cluster, "ds3", &listen(204))?;

    // Third: `member address` on another member, while ds3 is unreachable.
    stop(&mut cluster, 2)?;
    renumber(&cluster, 2, 204, 205)?;
    let refused = cluster.cli(0, &["member", "address", "ds3", &peer]).unwrap_err();
    assert!(refused.to_string().contains("is already the address of ds1"), "{refused}");
    cluster.cli(0, &["member", "address", "ds3", &listen(205)])?;
    cluster.run(2)?;
    wait_for(&cluster, "ds3", &listen(205))
}

#[test]
fn a_site_that_is_renumbered_as_a_whole_stays_the_same_cluster() -> Result<()> {
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let vip = "192.168.1.100".parse().expect("an address");
    cluster.apply("toml", &instance("VI_1", 88, &[vip]))?;
    let cluster_id = cluster.status(0).expect("status")["cluster"]["id"].clone();
    for index in 0..3 {
        stop(&mut cluster, index)?;
    }
    for index in 0..3 {
        renumber(&cluster, index, last_octet(&cluster, index), 211 + index)?;
    }
    let all: Vec<_> =
        (0..3).map(|index| format!("ds{}={}", index + 1, listen(211 + index))).collect();
    for index in 0..3 {
        let args =
            [&["recover", "--address"], &*all.iter().map(String::as_str).collect::<Vec<_>>()];
        cluster.cli(index, &args.concat())?;
        cluster.run(index)?;
    }
    for index in 0..3 {
        wait_for(&cluster, &format!("ds{}", index + 1), &listen(211 + index))?;
    }
    cluster.settled("VI_1")?;
    assert_eq!(cluster.status(0).expect("status")["cluster"]["id"], cluster_id);
    cluster.wait_for("the note of it to be dropped", |this| {
        let text = std::fs::read_to_string(this.nodes()[0].data_dir.join("node.json")).ok()?;
        (!text.contains("moved")).then_some(())
    })
}
