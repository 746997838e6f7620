//! Members that were rolled back to a copy of their data directory, or cloned with it.

use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Host, Program, Result, Returns, Scratch, find_binary, until};
use leasehold_tests::{INSTANCE, serving};

pub(crate) fn copy(cluster: &Cluster, from: &std::path::Path, to: &std::path::Path) -> Result<()> {
    let line = format!("rm -rf {1} && cp -a {0} {1}", from.display(), to.display());
    cluster.client.run("sh", &["-c", &line]).map(drop)
}

#[test]
fn a_member_that_was_rolled_back_is_named_and_catches_up() -> Result<()> {
    let ((mut cluster, _), scratch) = (serving()?, Scratch::new()?);
    // Drained members hold equally few leases, so the leadership stays with one of them.
    ["ds2", "ds3"].iter().try_for_each(|name| cluster.cli(0, &["drain", name]).map(drop))?;
    let leader =
        cluster.wait_for("a leader without the VIP", |this| this.leader().filter(|at| *at > 0))?;
    let member = 3 - leader;
    let (dir, name) =
        (cluster.nodes()[member].data_dir.clone(), cluster.nodes()[member].name.clone());
    cluster.stop(member)?;
    copy(&cluster, &dir, &scratch.join("snapshot"))?;
    cluster.run(member)?;
    cluster.cli(0, &["undrain", &name])?;
    cluster.cli(member, &["wait"])?;
    cluster.stop(member)?;
    copy(&cluster, &scratch.join("snapshot"), &dir)?;
    cluster.run(member)?;
    assert!(cluster.daemon(leader)?.wait_for_line("was rolled back", SOON)?.contains(&name));
    cluster.wait_for("an event", |this| {
        this.cli(0, &["events"]).ok().filter(|all| all.contains("its log was rolled back"))
    })?;
    cluster.cli(member, &["wait"])?;
    cluster.cli(0, &["move", INSTANCE, "--to", &name]).map(drop)
}

#[test]
fn a_rolled_back_member_elects_no_leader_that_lacks_an_acknowledged_change() -> Result<()> {
    let ((mut cluster, vip), scratch) = (serving()?, Scratch::new()?);
    let dir = cluster.nodes()[2].data_dir.clone();
    cluster.stop(2)?;
    copy(&cluster, &dir, &scratch.join("snapshot"))?;
    cluster.run(2)?;
    cluster.stop(1)?;
    cluster.apply("toml", &instance("acknowledged", 89, &[vip]))?;
    cluster.stop(2)?;
    copy(&cluster, &scratch.join("snapshot"), &dir)?;
    // Now only ds1 has the change. It answers ds3's questions, but can't send it the log.
    let first = cluster.nodes()[0].host.clone();
    first.feed(
        "nft",
        &["-f", "-"],
        "table ip out { chain c { type filter hook output priority 0; tcp dport 7400 drop; }; }",
    )?;
    cluster.lan.partition(&[&first], &[&cluster.nodes()[1].host])?;
    cluster.run(2)?;
    cluster.run(1)?;
    let leads = |member: &usize| {
        cluster
            .daemon(*member)
            .is_ok_and(|daemon| daemon.output().concat().contains("this member is the leader"))
    };
    assert_eq!(until("an election", Duration::from_secs(8), || (1..3).find(leads)).ok(), None);
    first.run("nft", &["delete table ip out"])?;
    cluster.lan.heal_all()?;
    cluster
        .wait_for("the change on ds2", |this| {
            this.cli(1, &["export", "--local"]).ok().filter(|text| text.contains("acknowledged"))
        })
        .map(drop)
}

#[test]
fn a_member_with_a_damaged_name_does_not_run() -> Result<()> {
    let mut cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    cluster.stop(0)?;
    let file = cluster.nodes()[0].data_dir.join("node.json").display().to_string();
    cluster.client.run("sed", &["-i", "s/ds1/ds3/", &file])?;
    cluster.launch(0, &[])?;
    cluster.daemon(0)?.wait_for_line("but it joined as ds1", SOON).map(drop)
}

#[test]
fn a_snapshot_from_when_it_had_the_only_vote_makes_no_second_holder() -> Result<()> {
    let (vip, scratch) = ("192.168.1.100".parse().expect("an address"), Scratch::new()?);
    let mut cluster = Cluster::start(&Plan { directors: 2, ..Plan::new(find_binary()?) })?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    cluster.cli(0, &["move", INSTANCE, "--to", "ds1"])?;
    cluster.cli(0, &["wait"])?;
    let dir = cluster.nodes()[0].data_dir.clone();
    cluster.daemon(0)?.freeze_tree()?;
    copy(&cluster, &dir, &scratch.join("snapshot"))?;
    cluster.daemon(0)?.thaw_tree();
    cluster.cli(0, &["wait"])?;
    cluster.stop(0)?;
    copy(&cluster, &scratch.join("snapshot"), &dir)?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    cluster.run(0)?;
    cluster.cli(0, &["wait"])?;
    assert_eq!(cluster.wait_for_holder(INSTANCE)?, 1);
    assert_eq!(observer.stop()?.duplicates(vip, Returns::AtMost(0)), []);
    Ok(())
}

#[test]
fn a_clone_refuses_to_start_beside_its_original() -> Result<()> {
    let ((cluster, _), scratch, host) = (serving()?, Scratch::new()?, Host::new("clone")?);
    let holder = &cluster.nodes()[cluster.wait_for_holder(INSTANCE)?];
    let epoch = || cluster.instance(INSTANCE).map(|instance| instance["epoch"].clone());
    let before = epoch();
    cluster.lan.attach(&host, "eth0", 9)?;
    copy(&cluster, &holder.data_dir, &scratch.join("clone"))?;
    let program = Program::new("clone", find_binary()?).args(["run", "--data-dir"]);
    let clone = program.arg(scratch.join("clone")).start(&host)?;
    clone.wait_for_line("this host is a clone of it", SOON)?;
    assert_eq!((clone.wait(SOON)?.code(), epoch()), (Some(1), before));
    Ok(())
}

#[test]
fn a_clone_with_the_address_of_its_original_refuses_to_start() -> Result<()> {
    let ((cluster, _), scratch, host) = (serving()?, Scratch::new()?, Host::new("clone")?);
    let holder = &cluster.nodes()[cluster.settled(INSTANCE)?];
    let epoch = || cluster.instance(INSTANCE).map(|instance| instance["epoch"].clone());
    let before = epoch();
    cluster.lan.attach(&host, "eth0", 9)?;
    host.ip(&format!("address add {}/32 dev eth0", holder.port.v4.expect("an address")))?;
    copy(&cluster, &holder.data_dir, &scratch.join("clone"))?;
    let program = Program::new("clone", find_binary()?).args(["run", "--data-dir"]);
    let clone = program.arg(scratch.join("clone")).start(&host)?;
    let line = clone.wait_for_line("one of the two is a clone", SOON)?;
    assert!(line.contains(&holder.port.mac.to_string()), "{line}");
    assert_eq!((clone.wait(SOON)?.code(), epoch()), (Some(1), before));
    Ok(())
}

#[test]
fn a_clone_that_is_connected_after_its_start_exits_and_names_its_original() -> Result<()> {
    let (vip, scratch) = ("192.168.1.100".parse().expect("an address"), Scratch::new()?);
    let (cluster, host) = (Cluster::start(&Plan::as_shipped(find_binary()?))?, Host::new("clone")?);
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    let holder = &cluster.nodes()[cluster.settled(INSTANCE)?];
    cluster.lan.attach(&host, "eth0", 9)?;
    cluster.lan.isolate(&host)?;
    host.ip(&format!("address add {}/32 dev eth0", holder.port.v4.expect("an address")))?;
    copy(&cluster, &holder.data_dir, &scratch.join("clone"))?;
    host.mount_pins()?;
    let program = Program::new("clone", find_binary()?);
    let clone = program.args(["run", "--data-dir"]).arg(scratch.join("clone")).start(&host)?;
    clone.wait_for_line("1 of 3 voters", SOON)?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    cluster.lan.heal_all()?;
    let line = clone.wait_for_line("one of the two is a clone", SOON)?;
    assert!(line.contains(&holder.port.mac.to_string()), "{line}");
    assert_eq!(clone.wait(SOON)?.code(), Some(1));
    observer.wait_for(vip, Some(holder.port.mac), SOON)?;
    assert_eq!(observer.stop()?.duplicates(vip, Returns::AtMost(0)), []);
    Ok(())
}

#[test]
fn a_snapshot_from_before_the_others_joined_makes_no_second_holder() -> Result<()> {
    let (vip, scratch) = ("192.168.1.100".parse().expect("an address"), Scratch::new()?);
    let mut cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    let dir = cluster.nodes()[0].data_dir.clone();
    cluster.stop(0)?;
    copy(&cluster, &dir, &scratch.join("snapshot"))?;
    cluster.run(0)?;
    cluster.cli(0, &["wait"])?;
    cluster.add("ds2", "director", "relaxed")?;
    cluster.cli(1, &["wait"])?;
    cluster.cli(1, &["move", INSTANCE, "--to", "ds2"])?;
    cluster.stop(0)?;
    copy(&cluster, &scratch.join("snapshot"), &dir)?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    // The leader's heartbeats hang, as they do while a machine is off.
    cluster.lan.partition(&[&cluster.nodes()[0].host], &[&cluster.nodes()[1].host])?;
    cluster.launch(0, &[])?;
    // Sleeps for longer than a sole voter would take to elect itself.
    std::thread::sleep(Duration::from_millis(400));
    cluster.lan.heal_all()?;
    cluster.cli(0, &["wait"])?;
    assert_eq!(cluster.wait_for_holder(INSTANCE)?, 1);
    assert!(!cluster.daemon(0)?.output().concat().contains("this member is the leader"));
    assert_eq!(observer.stop()?.duplicates(vip, Returns::AtMost(0)), []);
    Ok(())
}
