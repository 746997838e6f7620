//! Tracked scripts, files and interfaces decide which director holds an instance. A client on the
//! link checks this.

use std::fs;
use std::net::IpAddr;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, Returns, find_binary};
use leasehold_tests::Folder;

const INSTANCE: &str = "VI_1";

/// Three directors, and a directory that scripts of any user may write to.
struct TrackingCluster {
    cluster: Cluster,
    vip: IpAddr,
    folder: Folder,
}

impl TrackingCluster {
    fn start() -> Result<Self> {
        Self::start_with(&Plan::new(find_binary()?))
    }

    fn start_with(plan: &Plan) -> Result<Self> {
        let folder = Folder::writable();
        let cluster = Cluster::start(plan)?;
        Ok(Self { cluster, vip: "192.168.1.100".parse().expect("an address"), folder })
    }

    /// Applies the instance with `more` appended. `more` may contain further keys of the instance,
    /// followed by other tables.
    fn apply(&self, more: &str) -> Result<()> {
        let text = instance(INSTANCE, 51, &[self.vip]) + more;
        self.cluster.apply("toml", &text).map(|_| ())
    }

    /// A script that fails on each director whose flag file exists. The directors share one file
    /// system, so each flag is named after the director's network namespace.
    fn flag_script(&self) -> String {
        let folder = self.folder.display();
        format!(
            "[script.chk]\ninterval_ms = 100\ntimeout_ms = 5000\n\
             script = '/bin/sh -c \"test ! -e {folder}/$(readlink /proc/self/ns/net)\"'\n"
        )
    }

    fn flag(&self, director: usize) -> PathBuf {
        let namespace = self.cluster.nodes()[director].host.path();
        let number = fs::metadata(namespace).expect("the host's namespace is there").ino();
        self.folder.join(format!("net:[{number}]"))
    }

    fn raise_flag(&self, director: usize) {
        fs::write(self.flag(director), "").expect("a flag can be written");
    }

    fn lower_flag(&self, director: usize) {
        fs::remove_file(self.flag(director)).expect("the flag was raised");
    }

    fn wait_for_status(&self, text: &str) -> Result<String> {
        self.cluster.wait_for(text, |this| {
            this.cli(0, &["status"]).ok().filter(|status| status.contains(text))
        })
    }

    fn epoch(&self) -> Option<u64> {
        self.cluster.instance(INSTANCE)?["epoch"].as_u64()
    }

    fn wait_for_other(&self, than: usize) -> Result<usize> {
        let what = format!("a holder other than {}", self.cluster.nodes()[than].name);
        self.cluster.wait_for(&what, |this| this.holder(INSTANCE).filter(|holder| *holder != than))
    }

    fn wait_for_holder(&self, holder: usize) -> Result<()> {
        let what = format!("{} to hold it", self.cluster.nodes()[holder].name);
        self.cluster
            .wait_for(&what, |this| this.holder(INSTANCE).filter(|current| *current == holder))
            .map(|_| ())
    }
}

#[test]
fn a_failing_script_moves_the_vip_and_where_all_fail_nobody_answers() -> Result<()> {
    let site = TrackingCluster::start()?;
    site.apply(&format!("track_script = {{ chk = {{}} }}\n{}", site.flag_script()))?;
    let cluster = &site.cluster;
    let first = cluster.settled(INSTANCE)?;
    let observer = cluster.lan.observe(&cluster.client, &[site.vip])?;
    observer.wait_for(site.vip, Some(cluster.nodes()[first].port.mac), SOON)?;
    site.raise_flag(first);
    let second = site.wait_for_other(first)?;
    observer.wait_for(site.vip, Some(cluster.nodes()[second].port.mac), SOON)?;
    let why = cluster.cli(second, &["explain", INSTANCE])?;
    assert!(why.contains("script chk exited with 1"), "{why}");
    (0..3).filter(|index| *index != first).for_each(|index| site.raise_flag(index));
    observer.wait_for_outage(site.vip, Duration::from_secs(1), SOON)?;
    site.lower_flag(first);
    site.wait_for_holder(first)?;
    observer.wait_for(site.vip, Some(cluster.nodes()[first].port.mac), SOON)?;
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(site.vip, Returns::AtMost(1)), []);
    Ok(())
}

#[test]
fn a_weight_takes_the_vip_away_and_gives_it_back() -> Result<()> {
    let site = TrackingCluster::start()?;
    let cluster = &site.cluster;
    let name = cluster.nodes()[1].name.clone();
    site.apply(&format!(
        "track_script = {{ chk = -20 }}\n[instance.{INSTANCE}.director.{name}]\npriority = 110\n{}",
        site.flag_script()
    ))?;
    site.wait_for_holder(1)?;
    let observer = cluster.lan.observe(&cluster.client, &[site.vip])?;
    site.raise_flag(1);
    let next = site.wait_for_other(1)?;
    observer.wait_for(site.vip, Some(cluster.nodes()[next].port.mac), SOON)?;
    site.lower_flag(1);
    site.wait_for_holder(1)?;
    observer.wait_for(site.vip, Some(cluster.nodes()[1].port.mac), SOON)?;
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(site.vip, Returns::AtMost(1)), []);
    Ok(())
}

#[test]
fn without_preemption_the_first_grant_waits_for_the_best_directors_script() -> Result<()> {
    const FITTEST: usize = 2;
    let site = TrackingCluster::start()?;
    let name = &site.cluster.nodes()[FITTEST].name;
    site.raise_flag(FITTEST);
    let folder = site.folder.display();
    site.apply(&format!(
        "preempt = false\ntrack_script = {{ chk = {{}} }}\n\
         [instance.{INSTANCE}.director.{name}]\npriority = 110\n\
         [script.chk]\n\
         script = '/bin/sh -c \"test ! -e {folder}/$(readlink /proc/self/ns/net) || sleep 0.7\"'\n"
    ))?;
    assert_eq!(site.cluster.wait_for_holder(INSTANCE)?, FITTEST);
    Ok(())
}

#[test]
fn scripts_that_hang_fork_or_flood_their_output_move_nothing() -> Result<()> {
    let site = TrackingCluster::start()?;
    let log = site.folder.join("log");
    let scripts = [
        ("hangs", "trap : TERM; while :; do sleep 1; done".to_owned()),
        ("forks", "(sleep 1; exit 0) & exit 1".to_owned()),
        ("babbles", "head -c 1000000 /dev/zero; head -c 1000000 /dev/zero >&2".to_owned()),
        ("dies", "kill -9 $$".to_owned()),
        ("tells", format!("echo ran >> {}", log.display())),
    ];
    let tables: String = scripts
        .iter()
        .map(|(name, text)| {
            format!(
                "[script.{name}]\ninterval_ms = 100\ntimeout_ms = 300\n\
                 script = '/bin/sh -c \"{text}\"'\n"
            )
        })
        .collect();
    let tracked: Vec<_> = scripts.iter().map(|(name, _)| format!("{name} = 1")).collect();
    // On a busy machine any script may time out, which lowers the priority by one. The priorities
    // are twenty apart, so a timeout does not move the VIP.
    let priorities = [100, 80, 60].iter().zip(site.cluster.nodes());
    let priorities: String = priorities
        .map(|(own, node)| {
            format!("[instance.{INSTANCE}.director.{}]\npriority = {own}\n", node.name)
        })
        .collect();
    let tracked = tracked.join(", ");
    site.apply(&format!("track_script = {{ {tracked} }}\n{priorities}{tables}"))?;
    let holder = 0;
    site.cluster.settled_on(INSTANCE, holder)?;
    let epoch = site.epoch();
    let cluster = &site.cluster;
    let observer = cluster.lan.observe(&cluster.client, &[site.vip])?;
    observer.wait_for(site.vip, Some(cluster.nodes()[holder].port.mac), SOON)?;
    let runs = |path: &Path| fs::read_to_string(path).unwrap_or_default().lines().count();
    let before = runs(&log);
    cluster.wait_for("a hundred runs", |_| (runs(&log) >= before + 100).then_some(()))?;
    let now = (cluster.holder(INSTANCE), site.epoch());
    assert_eq!(now, (Some(holder), epoch), "{:?}", cluster.instance(INSTANCE));
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(site.vip, Returns::AtMost(0)), []);
    Ok(())
}

#[test]
fn a_tracked_interface_moves_the_vip_and_a_tracked_file_takes_it_down() -> Result<()> {
    let site = TrackingCluster::start()?;
    let cluster = &site.cluster;
    for node in cluster.nodes() {
        node.host.ip("link add inside0 type veth peer name beyond0")?;
        node.host.ip("link set inside0 up")?;
        node.host.ip("link set beyond0 up")?;
    }
    let file = site.folder.join("maintenance");
    site.apply(&format!(
        "track_interface = {{ inside0 = {{}} }}\ntrack_file = {{ maintenance = 0 }}\n\
         [file.maintenance]\nfile = '{}'\n",
        file.display()
    ))?;
    let first = cluster.settled(INSTANCE)?;
    let observer = cluster.lan.observe(&cluster.client, &[site.vip])?;
    observer.wait_for(site.vip, Some(cluster.nodes()[first].port.mac), SOON)?;
    cluster.nodes()[first].host.ip("link set beyond0 down")?;
    let second = site.wait_for_other(first)?;
    observer.wait_for(site.vip, Some(cluster.nodes()[second].port.mac), SOON)?;
    fs::write(&file, "1\n").expect("the file can be written");
    observer.wait_for_outage(site.vip, Duration::from_secs(1), SOON)?;
    fs::remove_file(&file).expect("it was written");
    observer.wait_for(site.vip, None, SOON)?;
    assert_ne!(cluster.wait_for_holder(INSTANCE)?, first, "its link is down still");
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(site.vip, Returns::AtMost(1)), []);
    Ok(())
}

#[test]
fn a_role_moves_the_vip_only_when_the_holder_loses_it() -> Result<()> {
    let site = TrackingCluster::start()?;
    let claim = |director: usize| {
        site.cluster.nodes()[director]
            .host
            .enter(|| TcpListener::bind("127.0.0.1:8008").expect("a port"))
    };
    site.apply(
        "follow_role = true\ntrack_endpoint = { primary = {} }\ndirector.ds1.priority = 200\n\
         [endpoint.primary]\nurl = \"tcp://localhost:8008\"\n",
    )?;
    site.wait_for_status("endpoint primary failed")?;
    assert!(!site.cluster.cli(0, &["events"])?.contains("started on"));
    let second = claim(1)?;
    site.wait_for_holder(1)?;
    site.wait_for_status("OK: 1 of 1 instances served; survives 1")?;
    let (epoch, _first) = (site.epoch(), claim(0)?);
    assert!(site.wait_for_status("several directors claim the role")?.contains("DEGRADED"));
    site.cluster.eventually_prints(0, &["explain", INSTANCE], "preemption is off")?;
    assert_eq!(site.epoch(), epoch);
    drop(second);
    site.wait_for_holder(0)
}

#[test]
fn a_check_of_one_director_does_not_bar_the_others() -> Result<()> {
    let site = TrackingCluster::start()?;
    (1..3).for_each(|director| site.raise_flag(director));
    site.apply(&format!(
        "director.ds1 = {{ priority = 200, track_script.chk = {{}} }}\n{}",
        site.flag_script()
    ))?;
    site.wait_for_holder(0)?;
    site.raise_flag(0);
    site.wait_for_other(0).map(drop)
}

#[test]
fn a_failed_hook_is_a_condition_until_it_succeeds_or_the_lease_ends() -> Result<()> {
    let site = TrackingCluster::start()?;
    let folder = site.folder.display();
    (0..2).for_each(|director| site.raise_flag(director));
    site.apply(&format!(
        "retry_notify_master = true\ndirector.ds1.priority = 200\n\
         notify_master = '/bin/sh -c \"test ! -e {folder}/$(readlink /proc/self/ns/net)\"'\n"
    ))?;
    let status = site.wait_for_status("on ds1: notify_master exited")?;
    assert!(status.contains("DOWN"), "{status}");
    site.cluster.cli(0, &["move", INSTANCE, "--to", "ds2"])?;
    site.wait_for_status("on ds2: notify_master exited")?;
    site.lower_flag(1);
    site.wait_for_status("OK: 1 of 1").map(drop)
}

#[test]
fn a_move_is_checked_by_the_next_leader_if_the_leadership_moves_meanwhile() -> Result<()> {
    const CHECKING: &str = "checking a request as the leader";
    let env = &[("RUST_LOG", "warn,leasehold=debug")];
    let site =
        TrackingCluster::start_with(&Plan { profile: "wan", env, ..Plan::new(find_binary()?) })?;
    site.apply(&format!("track_script = {{ chk = {{}} }}\n{}", site.flag_script()))?;
    let cluster = &site.cluster;
    let holder = cluster.settled(INSTANCE)?;
    let leader = cluster.wait_for("a leader", Cluster::leader)?;
    let faulty = (0..3).find(|other| ![holder, leader].contains(other)).expect("a third director");
    site.raise_flag(faulty);
    site.wait_for_status("script chk exited with 1")?;

    // The leader waits two ttls for the fault to end, and the demotion takes its leadership.
    let name = |director: usize| cluster.nodes()[director].name.as_str();
    let moving =
        cluster.member_cli(leader).run_in_background(&["move", INSTANCE, "--to", name(faulty)]);
    cluster.daemon(leader)?.wait_for_line(CHECKING, SOON)?;
    cluster.cli(leader, &["member", "demote", name(leader)])?;
    assert_ne!(cluster.wait_for("the next leader", Cluster::leader)?, leader);
    let refusal = moving.result(SOON * 2).expect("an answer").expect_err("a refusal").to_string();
    assert!(refusal.contains("script chk exited with 1"), "{refusal}");
    Ok(())
}
