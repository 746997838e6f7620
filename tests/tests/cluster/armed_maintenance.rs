//! What an operator sees of a pair with an arbiter, and does to it.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{PinDir, find_binary};
use leasehold_tests::http::wait_for_metric;
use leasehold_tests::{Folder, INSTANCE, root};
use serde_json::json;

const FILE: &str = "/etc/leasehold/cluster.toml";
const WON: &str = "has won the spare vote";
const QUORUM_LOST: &str = "quorum lost";
const ALERT_WITHIN: Duration = Duration::from_secs(60);

/// An armed pair whose arbiter is the packaged script, on a directory that both see. ds1 holds the VIP.
struct ArmedPair {
    cluster: Cluster,
    folder: Folder,
}

impl ArmedPair {
    fn start(settings: &str) -> Result<Self> {
        let plan = Plan { directors: 2, cluster_file: true, ..Plan::new(find_binary()?) };
        let (mut cluster, folder) = (Cluster::start(&plan)?, Folder::readable());
        let vip = instance(INSTANCE, 88, &["192.168.1.100".parse()?]);
        let preferred = format!("[instance.{INSTANCE}.director.ds1]\npriority = 150\n");
        cluster.apply("toml", &format!("{settings}\n{vip}{preferred}"))?;
        cluster.eventually_prints(1, &["status"], "needs a witness or an arbiter")?;
        let script = fs::read_to_string(root().join("node/packaging/leasehold-arbiter"))?;
        let (script, records) = (folder.program("arbiter", &script), folder.join("records"));
        fs::create_dir(&records)?;
        let command = format!("{} {}", script.display(), records.display());
        // The directors remember that this setting has passed its test, which would take 1,600 calls.
        let digest =
            cluster.client.feed("sha256sum", &[], &json!({"command": command}).to_string())?;
        let setting = format!("[cluster.arbiter]\ncommand = {command:?}\n");
        for member in [1, 0] {
            cluster.stop(member)?;
            let node = &cluster.nodes()[member];
            node.host.feed("tee", &["-a", FILE], &setting)?;
            fs::write(node.data_dir.join("arbiter.json"), format!("\"{digest:.64}\""))?;
        }
        (0..2).try_for_each(|member| cluster.run(member))?;
        cluster.wait_until_armed()?;
        cluster.settled_on(INSTANCE, 0)?;
        Ok(Self { cluster, folder })
    }

    fn stop_arbiter(&self) -> Result<()> {
        Ok(fs::rename(self.folder.join("records"), self.folder.join("away"))?)
    }

    fn start_arbiter(&self) -> Result<()> {
        Ok(fs::rename(self.folder.join("away"), self.folder.join("records"))?)
    }

    /// The file of the only record, which nobody has claimed.
    fn open_record(&self) -> Result<PathBuf> {
        let read = || -> Vec<_> {
            let files = fs::read_dir(self.folder.join("records")).into_iter().flatten().flatten();
            files.map(|file| file.path()).collect()
        };
        let mut files = self.cluster.eventually("one open record", read, |files| {
            files.len() == 1 && files[0].extension().is_some_and(|state| state == "open")
        })?;
        Ok(files.remove(0))
    }

    /// Whether each member has a vote, as `member` sees it.
    fn votes(&self, member: usize) -> Vec<bool> {
        let status = self.cluster.status(member).unwrap_or_default();
        let nodes = status["nodes"].as_array().into_iter().flatten();
        nodes.map(|node| node["has_vote"] == true).collect()
    }

    fn kill(&mut self, member: usize) -> Result<()> {
        self.cluster.daemon(member)?.kill_tree()?;
        self.cluster.mark_down(member);
        Ok(())
    }

    fn count_logged(&self, member: usize, text: &str) -> Result<usize> {
        Ok(self.cluster.daemon(member)?.output().iter().filter(|line| line.contains(text)).count())
    }

    /// Runs `recover` on a copy of ds2's data, and returns all of its output. The shell line `operator`
    /// runs once the arbiter has been read, and prints the confirmation.
    fn recover_copy(&self, operator: &str) -> Result<String> {
        let script = format!(
            r#"cp -aT "$1" "$1.copy"; : >/run/output
            (timeout 30 sh -c 'until grep -q "spare vote" /run/output; do sleep 0.1; done'; {operator}) |
                "$0" --data-dir "$1.copy" recover --cluster-file {FILE} >/run/output 2>&1
            echo exit $?; cat /run/output"#
        );
        let node = &self.cluster.nodes()[1];
        let [binary, data] =
            [&find_binary()?, &node.data_dir].map(|path| path.display().to_string());
        Ok(node.host.run("sh", &["-c", &script, &binary, &data])?)
    }
}

#[test]
fn a_lost_arbiter_is_an_alert_and_a_third_member_replaces_it() -> Result<()> {
    let (programs, pipes) = (Folder::readable(), Folder::writable());
    let (sink, alerts) = pipes.pipe("alerts");
    let script = format!("#!/bin/sh\necho $LEASEHOLD_STATE $LEASEHOLD_TEXT >{}\n", sink.display());
    let script = programs.program("alert", &script);
    let mut site = ArmedPair::start(&format!("[global.alerts]\nalert_script = {script:?}"))?;
    let status = site.cluster.eventually_prints(0, &["status"], "survives 1 more failure")?;
    assert!(!status.contains("witness") && !status.contains("not armed"), "{status}");
    site.cluster.eventually_prints(0, &["explain", INSTANCE], "if ds1 fails, ds2 takes over")?;
    wait_for_metric(&site.cluster, 0, "leasehold_armed", 1.0..)?;
    let losses = site.count_logged(0, QUORUM_LOST)?;

    site.stop_arbiter()?;
    let alert = alerts.recv_timeout(ALERT_WITHIN)?;
    for part in ["DEGRADED", "the arbiter fails", "one more failure can cause an outage"] {
        assert!(alert.contains(part), "{alert}");
    }
    site.cluster.eventually("one vote", || site.votes(1), |votes| *votes == [true, false])?;
    site.cluster.eventually_prints(1, &["status"], "the pair is not armed")?;
    wait_for_metric(&site.cluster, 0, "leasehold_armed", ..1.0)?;

    site.start_arbiter()?;
    // Each director notices the loss and the return in its own time.
    let mut later = (0..4).map_while(|_| alerts.recv_timeout(ALERT_WITHIN).ok());
    later.find(|alert| alert.starts_with("OK")).context("no alert tells the end")?;
    site.cluster.wait_until_armed()?;
    assert_eq!(site.count_logged(0, QUORUM_LOST)?, losses);

    site.cluster.add("ds3", "director", "relaxed")?;
    site.cluster.eventually("three votes", || site.votes(0), |votes| *votes == [true; 3])?;
    site.stop_arbiter()?;
    site.kill(0)?;
    assert_ne!(site.cluster.settled(INSTANCE)?, 0);
    Ok(())
}

#[test]
fn a_move_keeps_the_votes_and_a_drain_a_stop_and_a_removal_need_no_claim() -> Result<()> {
    let mut site = ArmedPair::start("")?;
    site.cluster.cli(0, &["move", INSTANCE, "--to", "ds2"])?;
    assert_eq!(site.votes(0), [true, true]);
    let drained = site.cluster.cli(1, &["drain"])?;
    assert!(!drained.contains("warning"), "{drained}");
    assert_eq!(site.votes(0), [true, false]);
    assert_eq!(site.count_logged(0, WON)?, 0);
    site.cluster.cli(1, &["undrain"])?;
    site.cluster.wait_until_armed()?;

    site.cluster.cli(0, &["ok-to-stop", "--wait"])?;
    site.cluster.stop(0)?;
    site.cluster.settled_on(INSTANCE, 1)?;
    assert_eq!(site.count_logged(1, WON)?, 0);
    site.cluster.run(0)?;
    site.cluster.wait_until_armed()?;
    site.cluster.settled_on(INSTANCE, 0)?;

    site.stop_arbiter()?;
    site.cluster.cli(1, &["member", "remove", "ds1"])?;
    site.kill(0)?;
    site.cluster.settled_on(INSTANCE, 1)?;
    assert_eq!(site.votes(1), [true]);
    Ok(())
}

#[test]
fn a_lone_director_serves_once_the_change_of_its_arbiter_is_undone() -> Result<()> {
    let mut site = ArmedPair::start("")?;
    site.stop_arbiter()?;
    site.kill(0)?;
    site.cluster.eventually_prints(1, &["status"], "the arbiter fails too")?;
    let file = site.cluster.nodes()[1].host.file(FILE);
    let original = fs::read_to_string(&file)?;
    let reload = |text: &str| -> Result<()> {
        fs::write(&file, text)?;
        // Without a quorum the reload fails, but it takes the arbiter.
        let output = site.cluster.cli(1, &["reload"]).unwrap_or_else(|error| error.to_string());
        assert!(output.contains("arbiter was replaced"), "{output}");
        Ok(())
    };

    fs::create_dir(site.folder.join("empty"))?;
    reload(&original.replace("/records", "/empty"))?;
    site.cluster.eventually_prints(1, &["status"], "undo any change of [cluster.arbiter]")?;
    site.start_arbiter()?;
    assert_eq!(site.count_logged(1, WON)?, 0);

    reload(&original)?;
    Ok(site.cluster.settled_on(INSTANCE, 1)?)
}

#[test]
fn recover_claims_the_spare_vote_once_it_is_confirmed_and_works_without_the_arbiter() -> Result<()>
{
    let mut site = ArmedPair::start("")?;
    let losses = site.count_logged(1, QUORUM_LOST)?;
    site.kill(0)?;
    site.cluster.wait_for("the takeover", |this| this.holder(INSTANCE).filter(|new| *new == 1))?;
    let change = ["instance", "set", INSTANCE, "advert_int_ms=2000", "--json"];
    let changed = site.cluster.cli(1, &change)?;
    assert!(changed.contains("only its disk has this change"), "{changed}");
    assert_ne!(site.count_logged(1, WON)?, 0);
    assert_eq!(site.count_logged(1, QUORUM_LOST)?, losses);
    site.cluster.run(0)?;
    site.cluster.wait_until_armed()?;

    let open = site.open_record()?;
    site.stop_arbiter()?;
    site.kill(0)?;
    site.cluster.eventually_prints(1, &["status"], "the arbiter fails too")?;
    fs::create_dir(site.folder.join("records"))?;
    site.cluster.eventually_prints(1, &["status"], "the arbiter was wiped")?;
    site.cluster.stop(1)?;
    site.start_arbiter()?;

    let refused = site.recover_copy("echo no")?;
    assert!(refused.contains("without a recovery") && open.exists(), "{refused}");
    let won = open.with_extension("won.1");
    let overtaken = site.recover_copy(&format!("mv {open:?} {won:?}; echo ds1"))?;
    assert!(overtaken.contains("exit 1") && overtaken.contains("so it still runs"), "{overtaken}");
    let refused = site.recover_copy("echo no")?;
    assert!(refused.contains("ds1 has won the spare vote"), "{refused}");
    fs::rename(&won, &open)?;
    let done = site.recover_copy("echo ds1")?;
    assert!(done.contains("exit 0") && !open.exists() && !won.exists(), "{done}");

    site.stop_arbiter()?;
    site.cluster.member_cli(1).feed(&["recover", "--cluster-file", FILE], "ds1\n")?;
    let _pins = PinDir::new(site.cluster.pin_dir(1)?)?;
    site.cluster.run(1)?;
    Ok(site.cluster.settled_on(INSTANCE, 1)?)
}

#[test]
fn a_director_that_fails_twice_takes_nothing_back_unless_it_is_told_to() -> Result<()> {
    let mut site = ArmedPair::start("")?;
    for _ in 0..2 {
        site.kill(0)?;
        site.cluster.settled_on(INSTANCE, 1)?;
        site.cluster.run(0)?;
        site.cluster.wait_until_armed()?;
        assert_eq!(site.cluster.settled(INSTANCE)?, 1);
        site.cluster.eventually_prints(0, &["explain", INSTANCE], "has failed lately")?;
    }
    site.cluster.cli(0, &["move", INSTANCE, "--to", "ds1"])?;
    Ok(site.cluster.settled_on(INSTANCE, 0)?)
}
