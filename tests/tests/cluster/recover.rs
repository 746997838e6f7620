//! `recover` after a majority is lost permanently: one member's data becomes a new cluster, once
//! the operator confirms.

use std::io::Write;
use std::net::IpAddr;
use std::process::{Command, Output, Stdio};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{PinDir, Result, Returns, find_binary};
use leasehold_tests::settings;
use serde_json::Value;

/// Runs `recover` on a member, with `typed` as its standard input.
fn recover(cluster: &Cluster, index: usize, typed: &str) -> Output {
    let node = &cluster.nodes()[index];
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net={}", node.host.path().display()))
        .arg(find_binary().expect("a binary"))
        .arg("--data-dir")
        .arg(&node.data_dir)
        .arg("recover")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let spawned = node.host.with_files(|| command.spawn()).expect("the host's files");
    let mut child = spawned.expect("nsenter");
    // The write can fail, because the command may exit before it reads its input.
    let _ = child.stdin.take().expect("a pipe").write_all(typed.as_bytes());
    child.wait_with_output().expect("its output")
}

/// Asserts that the command failed, and returns its error line.
fn refused(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    text.lines().last().expect("a line").to_owned()
}

fn epoch(cluster: &Cluster, index: usize) -> u64 {
    let status = cluster.status(index).expect("status --json");
    status["instances"][0]["epoch"].as_u64().expect("an epoch")
}

#[test]
fn a_survivor_becomes_a_new_cluster_after_confirmation() -> Result<()> {
    let mut pins = Vec::new();
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    cluster.apply("toml", &instance("VI_1", 88, &[vip]))?;
    cluster.wait_for_holder("VI_1")?;
    let export = cluster.cli(0, &["export"])?;
    let revision = cluster.status(0).expect("status")["cluster"]["revision"].clone();
    let data_dir = cluster.nodes()[0].data_dir.clone();
    let lost = settings(&data_dir);

    let error = refused(&recover(&cluster, 0, "ds2 ds3\n"));
    assert!(error.contains("is in use by pid"), "{error}");
    // The other members continue without the future survivor, so its log lacks the leases that they
    // grant.
    cluster.daemon(0)?.kill_tree()?;
    cluster.mark_down(0);
    for _ in 0..30 {
        cluster
            .wait_for("a leader to make a token", |this| this.cli(1, &["token", "create"]).ok())?;
    }
    let holder = cluster.wait_for("a holder among the others", |this| {
        this.holder("VI_1").filter(|holder| *holder != 0)
    })?;
    let next = 3 - holder;
    cluster.cli(1, &["move", "VI_1", "--to", &cluster.nodes()[next].name])?;
    cluster
        .wait_for("the instance to move", |this| (this.holder("VI_1")? == next).then_some(()))?;
    let last_epoch = epoch(&cluster, next);
    for index in 1..3 {
        cluster.daemon(index)?.kill_tree()?;
        cluster.mark_down(index);
    }
    cluster.run(1)?;
    let error = refused(&recover(&cluster, 0, "ds2 ds3\n"));
    assert!(error.contains("ds2 is still running at 192.168.1."), "{error}");
    cluster.daemon(1)?.kill_tree()?;
    cluster.mark_down(1);
    for typed in ["", "yes\n", "ds2\n", "ds1 ds2 ds3\n"] {
        let error = refused(&recover(&cluster, 0, typed));
        assert!(error.ends_with("instead of `ds2 ds3`; nothing was changed"), "{error}");
        assert_eq!(settings(&data_dir), lost);
    }

    let done = recover(&cluster, 0, "ds3 ds2\n");
    assert_eq!(done.status.code(), Some(0), "{done:?}");
    let new = settings(&data_dir);
    let name = |settings: &Value| settings["cluster"].as_str().expect("a name").to_owned();
    assert_ne!(name(&new), name(&lost));
    pins.push(PinDir::new(format!("/sys/fs/bpf/leasehold/{}-1", name(&new)))?);
    let kept = data_dir.with_added_extension(name(&lost));
    assert_eq!(settings(&kept), lost, "the old data is kept");

    cluster.run(0)?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, Some(cluster.nodes()[0].port.mac), SOON)?;
    assert_eq!(cluster.cli(0, &["export"])?, export);
    let status = cluster.status(0).expect("status");
    assert_eq!(status["cluster"]["revision"], revision);
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(1), "{status}");
    assert!(epoch(&cluster, 0) > last_epoch, "a token of the lost cluster is older");

    // A lost member returns. It is not a member of the new cluster, and has no quorum in the old
    // one.
    cluster.run(1)?;
    // The only voter stays leader, although it has had no reply from a peer for a long time.
    let status = cluster.status(0).expect("status");
    assert_eq!(status["cluster"]["leader"], status["nodes"][0]["name"], "{status}");
    // A new member can join.
    let added = cluster.add("ds4", "director", "relaxed")?;
    cluster.wait_for("ds4 to be heard", |this| {
        let status = this.status(0)?;
        let mut nodes = status["nodes"].as_array()?.iter();
        nodes.any(|node| node["name"] == "ds4" && node["state"] == "up").then_some(())
    })?;
    cluster.cli(0, &["move", "VI_1", "--to", "ds4"])?;
    observer.wait_for(vip, Some(cluster.nodes()[added].port.mac), SOON)?;
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(vip, Returns::AtMost(1)), []);
    Ok(())
}
