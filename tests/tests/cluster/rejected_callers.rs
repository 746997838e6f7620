//! Callers that are rejected: a used, damaged or foreign token, a second daemon, and a removed
//! member.

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Result, Returns, find_binary};
use leasehold_tests::{INSTANCE, serving};

#[test]
fn a_token_admits_one_machine_once() -> Result<()> {
    let cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    let other_cluster = Cluster::start(&Plan {
        directors: 1,
        subnet: "192.168.2.0/24",
        ..Plan::new(find_binary()?)
    })?;
    let peer = cluster.peer_address(0)?;
    let directory = cluster.nodes()[0].data_dir.parent().unwrap().join("new");
    let new = directory.display().to_string();
    let join = |token: &str, listen: &str| {
        let args = [
            "--data-dir",
            &new,
            "join",
            "--name",
            "x",
            "--listen",
            listen,
            "--token",
            token,
            &peer,
        ];
        let _ = std::fs::remove_dir_all(&directory);
        let binary = find_binary()?.display().to_string();
        cluster.nodes()[0].host.run(&binary, &args)
    };
    let listen = "192.168.1.1:7477";
    let foreign = other_cluster.cli(0, &["token", "create"])?;
    let refused = join(foreign.trim(), listen).unwrap_err().to_string();
    assert!(refused.contains("does not answer as a member of the token's cluster"), "{refused}");

    let token = cluster.cli(0, &["token", "create"])?;
    let token = token.trim();
    let mut damaged = token.to_owned();
    let last = damaged.pop().expect("a test directory");
    damaged.push(if last == '0' { '1' } else { '0' });
    let refused = join(&damaged, listen).unwrap_err().to_string();
    assert!(refused.contains("damaged"), "{refused}");

    join(token, listen)?;
    // The leader adds the new member to Raft in a separate entry, up to a few seconds later.
    cluster.daemon(0)?.wait_for_line("was brought", SOON)?;
    let written =
        |cluster: &Cluster| cluster.status(0).expect("status")["cluster"]["applied"].clone();
    let before = written(&cluster);
    let refused = join(token, "192.168.1.1:7478").unwrap_err().to_string();
    assert!(refused.contains("the token is unknown or was already used"), "{refused}");
    assert_eq!(written(&cluster), before, "a stranger writes nothing to the log");

    let expiring = cluster.cli(0, &["token", "create", "--expires", "1"])?;
    cluster.wait_for("the token to expire", |_| {
        let refused = join(expiring.trim(), listen).err()?.to_string();
        // Until the token expires, the error is that the address is already in use.
        refused.contains("expired").then_some(())
    })?;
    Ok(())
}

#[test]
fn a_data_directory_has_one_daemon() -> Result<()> {
    let cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    let refused = cluster.cli(0, &["run"]).unwrap_err().to_string();
    assert!(refused.contains("in use"), "{refused}");
    Ok(())
}

#[test]
fn a_removed_member_is_out_and_holds_nothing() -> Result<()> {
    let (cluster, vip) = serving()?;
    let removed = cluster.settled(INSTANCE)?;
    let by = cluster.wait_for("a leader", Cluster::leader)?;
    let [own, other] = [removed, by].map(|index| &cluster.nodes()[index]);
    // While it is a member, it may drain another.
    cluster.cli(removed, &["drain", &other.name])?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, Some(own.port.mac), SOON)?;
    cluster.cli(by, &["member", "remove", &own.name])?;
    observer.wait_for_other(vip, own.port.mac, SOON)?;
    cluster.cli(by, &["undrain", &other.name])?;

    let refused = cluster.cli(removed, &["drain", &other.name]).unwrap_err().to_string();
    assert!(refused.contains("is not a member of cluster"), "{refused}");
    let nodes = cluster.status(by).expect("a status")["nodes"].clone();
    let drained: Vec<_> =
        nodes.as_array().expect("a list").iter().map(|node| &node["drained"]).collect();
    assert_eq!(drained, [false, false]);
    assert_eq!(observer.stop()?.duplicates(vip, Returns::AtMost(0)), []);
    Ok(())
}
