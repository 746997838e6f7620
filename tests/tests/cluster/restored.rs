//! A quorum is restored from snapshots, beside a member that ran on. The VIP returns by itself, or
//! `status` names the cause and commands that work.

use std::net::{IpAddr, Ipv4Addr};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{PinDir, Result, Scratch, find_binary};
use leasehold_tests::INSTANCE;

use super::copies::copy;

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

/// A cluster that serves the VIP from ds1, and a snapshot of each member.
struct ClusterWithSnapshots {
    cluster: Cluster,
    snapshots: Scratch,
}

impl ClusterWithSnapshots {
    fn new(cluster: Cluster) -> Result<Self> {
        cluster
            .apply("toml", &(instance(INSTANCE, 88, &[VIP]) + "director.ds1.priority = 150\n"))?;
        cluster.settled_on(INSTANCE, 0)?;
        let snapshots = Scratch::new()?;
        for (member, node) in cluster.nodes().iter().enumerate() {
            cluster.daemon(member)?.freeze_tree()?;
            copy(&cluster, &node.data_dir, &snapshots.join(&node.name))?;
            cluster.daemon(member)?.thaw_tree();
        }
        Ok(Self { cluster, snapshots })
    }

    fn change(&self, interval_ms: u32) -> Result<()> {
        let setting = format!("advert_int_ms={interval_ms}");
        self.cluster.cli(0, &["instance", "set", INSTANCE, &setting]).map(drop)
    }

    fn wait_for_change(&self, member: usize, interval_ms: u32) -> Result<()> {
        let setting = format!("advert_int_ms = {interval_ms}");
        self.cluster.eventually_prints(member, &["export", "--local"], &setting).map(drop)
    }

    /// Cuts the power of all `members` at once.
    fn kill(&mut self, members: &[usize]) -> Result<()> {
        members.iter().try_for_each(|member| self.cluster.daemon(*member)?.freeze_tree())?;
        for member in members {
            self.cluster.daemon(*member)?.kill_tree()?;
            self.cluster.mark_down(*member);
        }
        Ok(())
    }

    fn restore(&mut self, member: usize) -> Result<()> {
        let node = &self.cluster.nodes()[member];
        copy(&self.cluster, &self.snapshots.join(&node.name), &node.data_dir)?;
        self.cluster.run(member)
    }

    fn wait_for_vip(&self) -> Result<()> {
        self.cluster.lan.observe(&self.cluster.client, &[VIP])?.wait_for(VIP, None, SOON).map(drop)
    }

    /// Waits until every running member names `cause`, and advises a recovery on `member`. Then runs
    /// those commands.
    fn recover_as_advised(&mut self, cause: &str, member: usize, lost: &str) -> Result<PinDir> {
        let cluster = &mut self.cluster;
        let commands = format!(
            "run `systemctl stop leasehold`, `leasehold recover` and `systemctl start leasehold` on {}",
            cluster.nodes()[member].name
        );
        for running in (0..cluster.nodes().len()).filter(|index| cluster.is_up(*index)) {
            let health = || cluster.status(running).map(|status| status["health"].to_string());
            cluster.eventually(cause, health, |health| {
                health.as_ref().is_some_and(|all| all.contains(cause) && all.contains(&commands))
            })?;
        }
        cluster.stop(member)?;
        cluster.member_cli(member).feed(&["recover"], lost)?;
        let pins = PinDir::new(cluster.pin_dir(member)?)?;
        cluster.run(member)?;
        self.wait_for_vip().map(|()| pins)
    }
}

#[test]
fn the_restored_voter_of_a_pair_gets_the_later_changes_from_the_standby() -> Result<()> {
    let mut site = ClusterWithSnapshots::new(Cluster::start(&Plan {
        directors: 2,
        ..Plan::new(find_binary()?)
    })?)?;
    site.change(3000)?;
    site.wait_for_change(1, 3000)?;
    // The standby leads only for a change that its disk shows to be committed. It stores the commit
    // index after a delay, or with the next change, whose acknowledgement waits for that write.
    site.change(4000)?;
    site.kill(&[0, 1])?;
    site.cluster.run(1)?;
    site.restore(0)?;
    site.cluster.daemon(1)?.wait_for_line("this member has the newest log", SOON)?;
    site.wait_for_change(0, 4000)?;
    site.wait_for_vip()?;
    site.cluster.wait_for("the voter to lead", |this| this.leader().filter(|at| *at == 0)).map(drop)
}

/// ds3 has the change to 3000, and has only heard of the next. Then ds1 and ds2 lose power.
fn with_a_change_that_the_survivor_lacks() -> Result<ClusterWithSnapshots> {
    let mut site = ClusterWithSnapshots::new(Cluster::start(&Plan::new(find_binary()?))?)?;
    // The leadership stays with ds2, because ds3 holds no fewer leases.
    site.cluster.wait_for("ds2 to lead", |this| this.leader().filter(|at| *at == 1))?;
    site.change(3000)?;
    site.wait_for_change(2, 3000)?;
    let survivor = site.cluster.nodes()[2].host.clone();
    let rule =
        "table ip in { chain c { type filter hook input priority 0; tcp dport 7400 drop; }; }";
    survivor.feed("nft", &["-f", "-"], rule)?;
    site.change(4000)?;
    // This takes seconds, in which ds3 keeps asking its peers how far they are.
    site.cluster.eventually_prints(2, &["status"], "the leader can't reach this member")?;
    site.kill(&[0, 1])?;
    survivor.run("nft", &["delete table ip in"])?;
    Ok(site)
}

#[test]
fn a_change_that_no_disk_has_is_awaited_until_every_member_answers() -> Result<()> {
    let mut site = with_a_change_that_the_survivor_lacks()?;
    site.restore(0)?;
    for member in [0, 2] {
        site.cluster.eventually_prints(member, &["status"], "start or reconnect ds2")?;
    }
    site.restore(1)?;
    site.wait_for_vip()?;
    site.cluster.daemon(2)?.wait_for_line("no disk has the committed entries", SOON)?;
    (0..3).try_for_each(|member| site.wait_for_change(member, 3000))
}

#[test]
fn a_quorum_that_awaits_the_change_of_a_lost_member_can_be_recovered() -> Result<()> {
    let mut site = with_a_change_that_the_survivor_lacks()?;
    site.restore(0)?;
    let _pins = site.recover_as_advised("lack acknowledged changes", 2, "ds1 ds2\n")?;
    site.wait_for_change(2, 3000)
}

#[test]
fn restored_directors_take_no_unsigned_change_from_the_witness() -> Result<()> {
    let cluster =
        Cluster::start(&Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) })?;
    let mut site = ClusterWithSnapshots::new(cluster)?;
    for member in 0..2 {
        site.cluster.stop(member)?;
        std::fs::remove_file(site.cluster.nodes()[member].data_dir.join("ca-key.pem"))
            .expect("a key");
        site.cluster.run(member)?;
        site.cluster.wait_for_voters()?;
    }
    site.change(3000)?;
    site.wait_for_change(2, 3000)?;
    site.kill(&[0, 1])?;
    site.restore(0)?;
    let lost = format!("ds2 {}\n", site.cluster.nodes()[2].name);
    let _pins = site.recover_as_advised("no director has signed them", 0, &lost)?;
    assert!(!site.cluster.cli(0, &["export"])?.contains("advert_int_ms = 3000"));
    Ok(())
}
