//! This version serves from the data directories and from the backups of every release.
//!
//! `raft/tests/data/make.sh` stored each cluster with the release's own binary. Its three directors
//! lost power while ds1 held `VI_1` and ds2 held `VI_2`. ds3 is drained.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Observer, Result, Returns, find_binary, now_ns};
use leasehold_tests::root;
use toml::Value;

const VIPS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 101)), IpAddr::V4(Ipv4Addr::new(192, 0, 2, 102))];

/// The ttl of the stored clusters.
const TTL: Duration = Duration::from_secs(6);

/// A stored cluster, some of whose members have been started under the observer.
struct Restarted {
    observer: Observer,
    cluster: Cluster,
    started_ns: u64,
}

impl Restarted {
    fn new(release: &str, members: &[usize]) -> Result<Restarted> {
        let archive = root().join(format!("raft/tests/data/{release}-cluster.tar.gz"));
        let plan = Plan { subnet: "192.0.2.0/24", ..Plan::new(find_binary()?) };
        let mut cluster = Cluster::from_archive(&plan, &archive)?;
        let observer = cluster.lan.observe(&cluster.client, &VIPS)?;
        let started_ns = now_ns();
        members.iter().try_for_each(|member| cluster.launch_again(*member))?;
        Ok(Restarted { observer, cluster, started_ns })
    }

    /// Waits until `holders` answer for the VIPs, and asserts that no two directors ever did. Returns
    /// the time from the start to each VIP's first reply.
    fn served_by(self, holders: [usize; 2]) -> Result<[Duration; 2]> {
        for (vip, holder) in VIPS.into_iter().zip(holders) {
            let mac = self.cluster.nodes()[holder].port.mac;
            self.observer.wait_for(vip, Some(mac), SOON * 2)?;
        }
        self.cluster.settled_on("VI_1", holders[0])?;
        self.cluster.settled_on("VI_2", holders[1])?;
        let exported = self.cluster.cli(0, &["export"])?;
        assert!(exported.contains("priority = 170"), "the last revision is lost: {exported}");
        let seen = self.observer.stop()?;
        Ok(VIPS.map(|vip| {
            assert_eq!(seen.duplicates(vip, Returns::AtMost(0)), []);
            Duration::from_nanos(seen.records[&vip].replies[0].received_ns - self.started_ns)
        }))
    }
}

/// No lease needs to be waited out: each holder ends its own by its start.
fn all_members_serve(release: &str) -> Result<()> {
    Restarted::new(release, &[0, 1, 2])?.served_by([0, 1]).map(drop)
}

#[test]
fn the_data_of_0_1_0_is_served() -> Result<()> {
    all_members_serve("0.1.0")
}

#[test]
fn the_data_of_a_later_build_of_0_1_0_is_served() -> Result<()> {
    all_members_serve("0.1.0-ca77a2e")
}

#[test]
fn the_data_of_0_2_0_is_served() -> Result<()> {
    all_members_serve("0.2.0")
}

#[test]
fn the_data_of_0_3_0_is_served() -> Result<()> {
    all_members_serve("0.3.0")
}

#[test]
fn the_data_of_0_4_0_is_served() -> Result<()> {
    all_members_serve("0.4.0")
}

#[test]
fn the_data_of_0_5_0_is_served() -> Result<()> {
    all_members_serve("0.5.0")
}

#[test]
fn the_data_of_0_6_0_is_served() -> Result<()> {
    all_members_serve("0.6.0")
}

#[test]
fn the_data_of_0_7_0_is_served() -> Result<()> {
    all_members_serve("0.7.0")
}

/// Each release that has a stored cluster must have a backup too.
#[test]
fn the_backup_of_every_release_is_restored_whole_and_served() -> Result<()> {
    let data = root().join("raft/tests/data");
    let files = fs::read_dir(&data).expect("the stored data").flatten();
    let release_of = |name: &str| Some(name.strip_suffix("-cluster.tar.gz")?.to_owned());
    let releases = Vec::from_iter(files.filter_map(|file| release_of(file.file_name().to_str()?)));
    assert!(releases.len() >= 8, "{releases:?}");
    for release in releases {
        let backup = fs::read_to_string(data.join(format!("{release}-backup.toml")));
        let backup = backup.unwrap_or_else(|error| panic!("the backup of {release}: {error}"));
        let plan = Plan { subnet: "192.0.2.0/24", ..Plan::new(find_binary()?) };
        let cluster = Cluster::from_backup(&plan, &backup)?;
        cluster.lan.observe(&cluster.client, &VIPS)?.wait_for_all(SOON)?;
        let exported =
            cluster.wait_for("an export", |this| this.cli(0, &["export", "--cluster"]).ok())?;
        let [stored, restored] = [&backup, &exported].map(|text| text.parse().expect("TOML"));
        assert_contains(&Value::Table(restored), &Value::Table(stored), &release);
    }
    Ok(())
}

/// A later version may write more settings, such as a default that has changed.
fn assert_contains(whole: &Value, part: &Value, path: &str) {
    match (whole, part) {
        (Value::Table(whole), Value::Table(part)) => {
            for (key, value) in part {
                let found = whole.get(key).unwrap_or_else(|| panic!("{path}: {key} is lost"));
                assert_contains(found, value, &format!("{path}/{key}"));
            }
        }
        (Value::Array(whole), Value::Array(part)) if whole.len() == part.len() => {
            whole.iter().zip(part).for_each(|(whole, part)| assert_contains(whole, part, path));
        }
        _ => assert_eq!(whole, part, "{path}"),
    }
}

fn serves_without_ds2_once_its_lease_is_over(release: &str) -> Result<()> {
    let [_, waited] = Restarted::new(release, &[0, 2])?.served_by([0, 0])?;
    assert!(waited >= TTL, "ds2 might have answered for {TTL:?}, but ds1 did after {waited:?}");
    Ok(())
}

#[test]
fn the_data_of_0_2_0_is_served_without_a_lost_holder() -> Result<()> {
    serves_without_ds2_once_its_lease_is_over("0.2.0")
}

#[test]
fn the_data_of_0_5_0_is_served_without_a_lost_holder() -> Result<()> {
    serves_without_ds2_once_its_lease_is_over("0.5.0")
}

#[test]
fn the_data_of_0_6_0_is_served_without_a_lost_holder() -> Result<()> {
    serves_without_ds2_once_its_lease_is_over("0.6.0")
}

/// Starts ds1 and ds3 without ds2, and follows the advice of `status`.
/// Returns the time from the removal until the VIP of ds2 is served.
fn serves_after_the_printed_removal(release: &str) -> Result<Duration> {
    let mut restarted = Restarted::new(release, &[0, 2])?;
    let Restarted { cluster, observer, .. } = &restarted;
    // The mere end of the old leases lets nobody serve.
    observer.wait_for_outage(VIPS[1], TTL * 2, SOON)?;
    let names_only_ds2 = |status: &Result<String>| {
        let lines = status.iter().flat_map(|status| status.lines());
        let found: Vec<_> = lines.filter(|line| line.ends_with("[member_too_old]")).collect();
        matches!(found[..], [line] if line.contains("ds2: "))
    };
    cluster.eventually(
        "the condition on ds3",
        || cluster.cli(2, &["status"]),
        names_only_ds2,
    )??;
    let status =
        cluster.eventually("the condition", || cluster.cli(0, &["status"]), names_only_ds2)??;
    assert!(status.contains("DOWN: 0 of 2 instances served"), "{status}");
    let seen = observer.snapshot();
    assert_eq!(VIPS.map(|vip| seen.last_reply(vip)), [None, None]);

    let line = status.lines().find(|line| line.ends_with("[member_too_old]")).expect("the line");
    let command = line.split('`').find_map(|part| part.strip_prefix("leasehold "));
    let words: Vec<_> = command.expect("a command").split(' ').collect();
    restarted.started_ns = now_ns();
    restarted.cluster.cli(0, &words)?;
    Ok(restarted.served_by([0, 0])?[1])
}

/// The voters of 0.1.0 did not confirm leases, so they can't know that the lease of ds2 is over.
fn waits_for_a_ttl_after_the_removal(release: &str) -> Result<()> {
    let waited = serves_after_the_printed_removal(release)?;
    assert!(waited >= TTL, "ds2 might have answered for {TTL:?}, but ds1 did after {waited:?}");
    Ok(())
}

#[test]
fn the_data_of_0_1_0_is_served_once_a_lost_holder_is_removed_and_waited_out() -> Result<()> {
    waits_for_a_ttl_after_the_removal("0.1.0")
}

#[test]
fn the_data_of_a_later_build_of_0_1_0_is_served_once_a_lost_holder_is_removed() -> Result<()> {
    waits_for_a_ttl_after_the_removal("0.1.0-ca77a2e")
}
