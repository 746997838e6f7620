//! The event history on every member, and every output that reports a lost quorum.

use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Fault, Plan, SOON, instance};
use leasehold_lab::disk::Make;
use leasehold_lab::{Program, Result, find_binary};
use leasehold_tests::http::{get, wait_for_metric};
use leasehold_tests::{Folder, INSTANCE, longest_outage, serving, wait_for_recorded_outage};
use serde_json::Value;

fn events(cluster: &Cluster, member: usize, args: &[&str]) -> Option<Vec<Value>> {
    let text = cluster.cli(member, &[&["events", "--json"], args].concat()).ok()?;
    text.lines().map(|line| serde_json::from_str(line).ok()).collect()
}

/// Waits for an event on `member` whose text contains all `parts`, and returns the latest match.
fn wait_for_event(cluster: &Cluster, member: usize, parts: &[&str]) -> Result<Value> {
    let has_all = |event: &Value| {
        event["text"].as_str().is_some_and(|text| parts.iter().all(|part| text.contains(part)))
    };
    cluster
        .wait_for(&parts.join(" ... "), |this| {
            events(this, member, &[])?.into_iter().rfind(has_all)
        })
        .inspect_err(|_| eprintln!("{}", cluster.cli(member, &["events"]).unwrap_or_default()))
}

fn wait_for_status(
    cluster: &Cluster,
    member: usize,
    matches: impl Fn(&str) -> bool,
) -> Result<String> {
    cluster.wait_for("a status", |this| {
        this.cli(member, &["status"]).ok().filter(|text| matches(text))
    })
}

fn name(cluster: &Cluster, member: usize) -> String {
    cluster.nodes()[member].name.clone()
}

#[test]
fn every_member_reports_who_moved_a_vip_and_why_even_after_a_restart() -> Result<()> {
    let (mut cluster, _) = serving()?;
    let first = cluster.settled(INSTANCE)?;
    let (second, third) = ((first + 1) % 3, (first + 2) % 3);
    let to = name(&cluster, second);
    let follower = Program::new("events", find_binary()?)
        .arg("--data-dir")
        .arg(&cluster.nodes()[third].data_dir)
        .args(["events", "--follow", "--instance", INSTANCE])
        .start(&cluster.nodes()[third].host)?;
    follower.wait_for_line("newly configured", SOON)?;

    let done = cluster.cli(first, &["move", INSTANCE, "--to", &to, "--json"])?;
    assert_eq!(done.trim(), format!(r#"{{"changed":true,"message":"{INSTANCE} is on {to}"}}"#));
    let moved = wait_for_event(&cluster, third, &["(down for", "requested by uid 0 (root)"])?;
    assert_eq!((&moved["to"], &moved["author"]), (&to.as_str().into(), &"uid 0 (root)".into()));
    follower.wait_for_line("requested by uid 0 (root)", SOON)?;
    cluster.cli(third, &["unpin", INSTANCE])?;
    follower.wait_for_line(&format!("uid 0 (root) unpinned {INSTANCE}"), SOON)?;
    let lines = follower.output();
    assert_eq!(lines.iter().filter(|line| line.contains("asked to move")).count(), 1, "{lines:#?}");

    let holder = cluster.settled(INSTANCE)?;
    let (lost, other) = (name(&cluster, holder), (holder + 1) % 3);
    Fault::KillAll.inject(&cluster, INSTANCE, holder)?;
    let cause = format!("the lease expired; {lost} was last seen at");
    let expired = wait_for_event(&cluster, other, &["(down for at most ", &cause])?;
    assert!(expired["silent_ms"].as_u64() >= Some(900), "a ttl at least: {expired}");
    wait_for_event(&cluster, other, &[&format!("{lost} is unreachable")])?;
    wait_for_metric(&cluster, other, r#"leasehold_moves_total{cause="expired"}"#, 1.0..)?;
    wait_for_metric(&cluster, other, "leasehold_move_silence_seconds_sum", 0.9..)?;

    cluster.mark_down(holder);
    cluster.run(holder)?;
    wait_for_event(&cluster, holder, &[&format!("{lost} is back")])?;
    assert!(events(&cluster, holder, &[]).expect("events").contains(&expired));
    let later = events(&cluster, holder, &["--since", "2999-01-01 00:00:00"]);
    assert_eq!(later, Some(Vec::new()));
    let refusal = cluster.cli(holder, &["events", "--instance", "VI_9"]).unwrap_err().to_string();
    assert!(refusal.contains("no instance is called VI_9"), "{refusal}");
    Ok(())
}

#[test]
fn loss_and_return_of_quorum_are_reported_everywhere() -> Result<()> {
    let (mut cluster, vip) = serving()?;
    let holder = cluster.settled(INSTANCE)?;
    let others = [(holder + 1) % 3, (holder + 2) % 3];
    cluster.stop(others[0])?;
    let stopped = name(&cluster, others[0]);
    for member in [holder, others[1]] {
        cluster.wait_for("leader and follower to miss it", |this| {
            let nodes = this.status(member)?["nodes"].as_array()?.clone();
            let is = |index: usize, state: &str| nodes[index]["state"] == state;
            (is(holder, "up") && is(others[1], "up") && is(others[0], "silent")).then_some(())
        })?;
    }

    // The member to be isolated holds the VIP, and will get the VIP back without a new grant.
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;
    let mark = cluster.daemon(holder)?.mark();
    Fault::Partition.inject(&cluster, INSTANCE, holder)?;
    let status = wait_for_status(&cluster, holder, |text| text.contains("1 of 3 voters"))?;
    assert!(
        status.starts_with("DOWN: this member has no quorum")
            && status.contains("no quorum since ")
            && status.contains("VI_1: not known to be served for ")
            && !status.contains('\x1b'),
        "{status}"
    );
    assert!(
        status.lines().any(|line| line.starts_with(&stopped) && line.contains("since")),
        "{status}"
    );
    wait_for_event(&cluster, holder, &["has no quorum"])?;
    let host = cluster.nodes()[holder].host.clone();
    wait_for_metric(&cluster, holder, "leasehold_quorum", 0.0..=0.0)?;
    wait_for_metric(&cluster, holder, "leasehold_instance_held", 0.0..=0.0)?;
    cluster.eventually(
        "503",
        || get(&host, "/readyz"),
        |answer| matches!(answer, Some((503, _))),
    )?;
    assert_eq!(get(&host, "/healthz").map(|answer| answer.0), Some(200));
    let desk = cluster.member_cli(holder);
    let [explain, history] =
        [desk.run_in_background(&["explain", INSTANCE]), desk.run_in_background(&["history"])]
            .map(|command| command.result(SOON).expect("an answer").unwrap_err().to_string());
    assert!(
        explain.contains("has no quorum, so it can't explain VI_1: 1 of 3 voters"),
        "{explain}"
    );
    assert!(history.contains("no quorum") && !history.contains('{'), "{history}");

    cluster.lan.heal_all()?;
    cluster.daemon(holder)?.wait_for_line_after(mark, "quorum is back", SOON)?;
    let log = cluster.daemon(holder)?.output();
    let logged = log[mark..].iter().take_while(|line| !line.contains("quorum is back"));
    let logged: Vec<_> = logged.filter(|line| line.contains("quorum lost")).collect();
    assert!(logged.len() == 1 && logged[0].contains("ERROR"), "{logged:#?}");
    // The member recorded events while it was isolated. These events now reach the other members.
    let alone = name(&cluster, holder);
    wait_for_event(&cluster, others[1], &[&format!("{alone} has no quorum")])?;
    wait_for_event(&cluster, others[1], &[&format!("{alone} has a quorum again")])?;
    observer.wait_for(vip, None, SOON)?;
    wait_for_recorded_outage(&cluster, others[1], INSTANCE, longest_outage(&observer.stop()?))?;
    wait_for_metric(&cluster, others[1], "leasehold_move_silence_seconds_sum", 1.0..)?;
    cluster.wait_for("readiness", |_| get(&host, "/readyz").filter(|answer| answer.0 == 200))?;
    Ok(())
}

#[test]
fn a_script_is_named_as_the_cause_and_a_vip_without_a_holder_comes_first() -> Result<()> {
    let folder = Folder::writable();
    let cluster = Cluster::start(&Plan { directors: 2, ..Plan::new(find_binary()?) })?;
    let flag = folder.join("flag");
    let text = format!(
        "{}track_script = {{ chk_app = {{ weight = -30 }} }}\ndirector.ds1.priority = 101\n\
         [script.chk_app]\ninterval_ms = 100\ntimeout_ms = 5000\nscript = \"/bin/true\"\n\
         script_at.ds1 = \"/usr/bin/test ! -e {}\"\n",
        instance(INSTANCE, 51, &["192.168.1.100".parse().expect("an address")]),
        flag.display()
    );
    cluster.apply_with("toml", &text, &["-m", "track the application"])?;
    cluster.settled_on(INSTANCE, 0)?;
    wait_for_event(&cluster, 1, &["applied revision", "track the application"])?;

    cluster.wait_for("a repair", |this| {
        // Retry the deletion. It fails if the address is not bound yet, and no repair is reported
        // if the daemon is still binding the address.
        let _ = this.nodes()[0].host.ip("addr del 192.168.1.100/24 dev eth0");
        this.cli(1, &["events"]).ok().filter(|all| all.contains("ds1: 192.168.1.100 was removed"))
    })?;

    // Before Linux 6.6 the fence is attached to the qdisc. Later kernels use pinned links.
    let detach = format!(
        "tc qdisc del dev eth0 clsact || \
         find {} -name '*_in' -exec bpftool link detach pinned {{}} ';'",
        cluster.pin_dir(0)?.display()
    );
    cluster.nodes()[0].host.run("sh", &["-c", &detach])?;
    wait_for_event(&cluster, 1, &["ds1: the fence was detached from eth0"])?;

    std::fs::write(&flag, "").expect("a flag");
    let cause = "ds1 has priority 71 (-30: script chk_app exited with 1";
    wait_for_event(&cluster, 1, &["moved from ds1 to ds2", cause, "ds2 has 100"])?;

    let unservable = instance("VI_2", 52, &["192.168.1.101".parse().expect("an address")]);
    for node in cluster.nodes() {
        node.host.ip("link add down0 type veth peer name down1")?;
    }
    cluster.apply("toml", &(text + &unservable.replace("eth0", "down0")))?;
    for member in 0..2 {
        let first = "VI_2: nobody holds it: no director is eligible;";
        wait_for_status(&cluster, member, |text| {
            text.starts_with("DOWN: 1 of 2")
                && text.lines().nth(1).is_some_and(|line| line.contains(first))
                && text.contains("VI_2 on ds1, ds2")
                && text.matches("interface down0 is down").count() == 1
        })?;
    }
    Ok(())
}

#[test]
fn events_wait_for_stalled_disks_and_cost_no_lease() -> Result<()> {
    let plan = Plan { disk: Some((Make::Layer, 128)), ..Plan::new(find_binary()?) };
    let (cluster, vip) = (Cluster::start(&plan)?, [192, 168, 1, 100].into());
    cluster.apply("toml", &(instance(INSTANCE, 88, &[vip]) + "director.ds1.priority = 150\n"))?;
    // Wait until the holder is not the leader, and nothing has been written to the log for a while.
    cluster.wait_for("the cluster to settle", |this| {
        this.leader().filter(|leader| *leader != 0 && this.holder(INSTANCE) == Some(0))?;
        let applied = || this.status(0).map(|status| status["cluster"]["applied"].clone());
        let before = applied()?;
        // Sleeps for two rounds of event reports, to be sure that no event is pending.
        std::thread::sleep(Duration::from_secs(1));
        (applied()? == before).then_some(())
    })?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;

    let disks = || cluster.nodes().iter().filter_map(|node| node.disk());
    disks().try_for_each(|disk| disk.slow_syncs(Duration::from_secs(4)))?;
    cluster.nodes()[0].host.ip(&format!("address delete {vip}/24 dev eth0"))?;
    let outage = observer.wait_for_outage(vip, Duration::from_millis(1500), Duration::from_secs(4));
    assert!(outage.is_err(), "the VIP fell silent");
    disks().try_for_each(|disk| disk.slow_syncs(Duration::ZERO))?;
    wait_for_event(&cluster, 1, &["ds1", "192.168.1.100"]).map(drop)
}
