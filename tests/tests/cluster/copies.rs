//! Members that were rolled back to a copy of their data directory, or cloned with it.

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Host, Program, Result, Returns, Scratch, find_binary};
use leasehold_tests::{INSTANCE, serving};

fn copy(cluster: &Cluster, from: &std::path::Path, to: &std::path::Path) -> Result<()> {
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
    cluster.cli(member, &["wait"])?;
    cluster.cli(0, &["move", INSTANCE, "--to", &name]).map(drop)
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
fn the_only_voter_does_not_overwrite_what_the_standby_has() -> Result<()> {
    let mut cluster = Cluster::start(&Plan { directors: 2, ..Plan::new(find_binary()?) })?;
    let (scratch, dir) = (Scratch::new()?, cluster.nodes()[0].data_dir.clone());
    cluster.cli(0, &["wait"])?;
    cluster.daemon(0)?.freeze_tree()?;
    copy(&cluster, &dir, &scratch.join("snapshot"))?;
    cluster.daemon(0)?.thaw_tree();
    cluster.cli(0, &["drain", "ds2"])?;
    cluster.wait_for("ds2 to apply that", |this| {
        (this.status(1)?["nodes"][1]["drained"] == true).then_some(())
    })?;
    cluster.daemon(0)?.kill_tree()?;
    copy(&cluster, &scratch.join("snapshot"), &dir)?;
    cluster.run(0)?;
    cluster.daemon(0)?.wait_for_line("ds2 has entries that it lacks", SOON)?;
    assert!(cluster.cli(0, &["undrain", "ds2"]).is_err(), "nobody may lead");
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
    clone.wait_for_line("this machine is a clone of it", SOON)?;
    assert_eq!((clone.wait(SOON)?.code(), epoch()), (Some(1), before));
    Ok(())
}
