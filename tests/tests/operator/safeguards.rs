//! The editing commands, `rollback` and overrides are tried like a file, and can be taken back.

use std::net::TcpListener;

use leasehold_lab::Result;
use leasehold_lab::cluster::{Cluster, SOON, instance};
use leasehold_tests::{INSTANCE, serving};

use super::blocking_check::BlockingCheck;
use super::keep_serving::said;

const POOL: &str = "192.168.1.100:80";

/// Runs `command` on ds2, and requires each of `parts` in what it says.
fn expect(cluster: &Cluster, command: &str, reply: Option<&str>, parts: &[&str]) -> Result<()> {
    let output = said(&cluster.member_cli(1), command, reply)?;
    assert!(parts.iter().all(|part| output.contains(part)), "{command}: {output}");
    Ok(())
}

fn revision(cluster: &Cluster) -> Result<String> {
    let history = cluster.cli(0, &["history", "--limit", "1"])?;
    Ok(history.lines().nth(1).and_then(|row| row.split(' ').next()).expect(&history).to_owned())
}

fn set_forwarding(cluster: &Cluster, setting: &str, value: &str) -> Result<()> {
    cluster.nodes().iter().try_for_each(|node| node.host.sysctl(setting, value))
}

#[test]
fn edits_and_rollbacks_keep_a_vip_served() -> Result<()> {
    let (cluster, _) = serving()?;
    let script = |command: &str, parts: &[&str]| expect(&cluster, command, None, parts);
    let refused = ["of VI_1 would go down", "anyway with --force", "exit 1"];
    let good = revision(&cluster)?;
    script("instance set VI_1 interface=eht0", &refused)?;
    script("instance set VI_1 interface=eht0 --dry-run", &refused)?;
    script("instance set VI_1 interface=eht0 --keep-serving", &refused)?;
    assert_eq!(revision(&cluster)?, good);

    script("endpoint add closed url=tcp://localhost:9", &["track_endpoint+=closed"])?;
    script("instance set VI_1 track_endpoint+=closed", &refused)?;
    script("script add passes script=/bin/true", &["exit 0"])?;
    script("instance set VI_1 track_script+=passes", &["exit 0"])?;
    script("script set passes script=/bin/false", &refused)?;
    script("script list", &["passes script=/bin/true"])?;

    script("instance set VI_1 interface=eht0 --force", &["down: 192.168.1.100", "exit 0"])?;
    let bad = revision(&cluster)?;
    expect(&cluster, "rollback", Some("y"), &["is now active", "exit 0"])?;
    cluster.wait_for_holder(INSTANCE)?;
    expect(&cluster, "rollback", Some("n"), &["is itself a rollback", "exit 1"])?;
    script(&format!("rollback {bad} --dry-run"), &refused)?;
    script(&format!("rollback {bad}"), &refused)?;
    script(&format!("rollback {bad} --force"), &["down: 192.168.1.100", "exit 0"])?;
    script(&format!("rollback {good}"), &["is now active", "exit 0"])?;
    cluster.wait_for_holder(INSTANCE)?;
    script("instance rm VI_1 --allow-empty --keep-serving", &["removed: 192.168.1.100", "exit 0"])
}

#[test]
fn unconfirmed_edits_and_rollbacks_are_taken_back() -> Result<()> {
    let (cluster, _) = serving()?;
    let script = |command: &str, parts: &[&str]| expect(&cluster, command, None, parts);
    let first = revision(&cluster)?;
    script("instance set VI_1 priority=120 --confirm-within 1h", &["rolled back in 1h"])?;
    script("instance set VI_1 priority=121 --keep-serving", &["waits for confirmation"])?;
    script("confirm", &["is confirmed"])?;
    for change in ["instance set VI_1 priority=130", &format!("rollback {first}")] {
        script(&format!("{change} --confirm-within 1s"), &["is now active", "exit 0"])?;
        cluster.eventually_prints(0, &["history", "--limit", "1"], "was not confirmed")?;
        script("instance list", &["priority=120"])?;
    }
    expect(&cluster, "rollback", Some("n"), &["is itself a rollback", "exit 1"])
}

#[test]
fn the_last_usable_real_server_is_kept() -> Result<()> {
    let (cluster, _) = serving()?;
    set_forwarding(&cluster, "net.ipv4.ip_forward", "1")?;
    let script = |command: &str, parts: &[&str]| expect(&cluster, command, None, parts);
    script(&format!("vs add {POOL}"), &["exit 0"])?;
    let reals = ["192.168.1.8", "192.168.1.9"];
    for real in reals {
        script(&format!("rs add {POOL} {real}"), &["has no check", "source_nat=vip", "exit 0"])?;
    }
    // This real server is in service, but of no use.
    script(
        &format!("rs add {POOL} 192.168.1.7 check=tcp retry=0 connect_timeout=0.3"),
        &["exit 0"],
    )?;
    for director in 0..3 {
        cluster.eventually_prints(director, &["rs", "list"], "down")?;
    }

    let outputs = std::thread::scope(|scope| {
        let drains = [0, 1].map(|nth| {
            let (cli, real) = (cluster.member_cli(nth), reals[nth]);
            scope.spawn(move || said(&cli, &format!("rs drain {POOL} {real} --keep-serving"), None))
        });
        drains.into_iter().map(|drain| drain.join().expect("no panic")).collect::<Result<Vec<_>>>()
    })?;
    let refused: Vec<_> = (0..2).filter(|nth| outputs[*nth].contains("last usable")).collect();
    assert_eq!(refused.len(), 1, "{outputs:?}");

    let last = format!("{POOL} {}", reals[refused[0]]);
    for command in ["disable RS", "weight RS 0", "set RS weight=0", "rm RS"] {
        let command = format!("rs {}", command.replace("RS", &last));
        script(&format!("{command} --keep-serving"), &["would go down", "exit 1"])?;
        expect(&cluster, &command, Some("n"), &["would go down", "anyway?", "exit 1"])?;
    }
    expect(&cluster, &format!("rs drain {last}"), Some("y"), &["anyway?", "exit 0"])?;
    script(&format!("rs enable {last}"), &["(drain) is removed"])?;
    script(&format!("rs drain {last}"), &["takes no new connections", "exit 0"])
}

#[test]
fn nat_without_forwarding_may_not_take_a_served_port() -> Result<()> {
    let (cluster, _) = serving()?;
    let script = |command: &str, parts: &[&str]| expect(&cluster, command, None, parts);
    script("instance set VI_1 virtual_ipaddress_excluded=fd00::100/64", &["exit 0"])?;
    cluster.wait_for_holder(INSTANCE)?;
    let listen = || TcpListener::bind("[::]:80").expect("a free port");
    let _listeners: Vec<_> =
        cluster.nodes().iter().map(|node| node.host.enter(listen)).collect::<Result<_>>()?;
    for (vip, real, setting) in [
        ("192.168.1.100", "10.0.0.8", "net.ipv4.ip_forward"),
        ("[fd00::100]", "[fd01::8]", "net.ipv6.conf.all.forwarding"),
    ] {
        set_forwarding(&cluster, setting, "0")?;
        let add = |port, option| {
            format!("vs add '{vip}:{port}' 'real_server={{address=\"{real}:80\"}}' {option}")
        };
        script(&add(80, "--dry-run --force"), &[setting, "exit 0"])?;
        script(&add(80, ""), &["would go down", setting, "exit 1"])?;
        script(&add(81, "--dry-run"), &[setting, "exit 0"])?;
        set_forwarding(&cluster, setting, "1")?;
        script(&add(80, "--keep-serving"), &["is now active", "exit 0"])?;
    }
    Ok(())
}

#[test]
fn a_check_that_cannot_pass_beforehand_needs_force_beside_the_deadline() -> Result<()> {
    let (cluster, _) = serving()?;
    let script = |command: &str, parts: &[&str]| expect(&cluster, command, None, parts);
    let before = revision(&cluster)?;
    let change = "instance set VI_1 interface=eht0 --confirm-within 1h";
    script(change, &["would go down", "exit 1"])?;
    assert_eq!(revision(&cluster)?, before);
    script(&format!("{change} --force"), &["rolled back in 1h", "exit 0"])?;
    cluster.wait_for("the outage", |this| this.holder(INSTANCE).is_none().then_some(()))?;
    script(&format!("rollback {before}"), &["is now active", "exit 0"])?;
    cluster.wait_for_holder(INSTANCE).map(drop)
}

#[test]
fn a_script_may_remove_a_served_pool_a_vip_and_an_instance_with_its_pool() -> Result<()> {
    let (cluster, vip) = serving()?;
    set_forwarding(&cluster, "net.ipv4.ip_forward", "1")?;
    let script = |command: &str, parts: &[&str]| expect(&cluster, command, None, parts);
    let add_pool = format!("vs add {POOL} 'real_server={{address=\"192.168.1.8:80\"}}'");
    script(&add_pool, &["exit 0"])?;
    script(&format!("vs rm {POOL} --dry-run"), &["would be removed", "exit 0"])?;
    script(&format!("vs rm {POOL}"), &["removed: virtual server", "exit 0"])?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip, [192, 168, 1, 101].into()]))?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    script(&add_pool, &["exit 0"])?;
    script("instance rm VI_1 --allow-empty", &["removed: 192.168.1.100", "exit 0"])
}

/// The holder's lease and its last report outlast it.
#[test]
fn a_holder_that_has_just_died_blocks_no_change_and_a_weight_asks_no_director() -> Result<()> {
    let (mut cluster, _) = serving()?;
    cluster.cli(0, &["vs", "add", POOL, "real_server={address=\"192.168.1.8:80\"}"])?;
    cluster.cli(0, &["timing", "5s"])?;
    let holder = cluster.settled(INSTANCE)?;
    let leader = cluster.wait_for("a leader that holds nothing", |this| {
        this.leader().filter(|leader| *leader != holder)
    })?;
    cluster.daemon(holder)?.kill_tree()?;
    cluster.mark_down(holder);
    let run = |command: &str| said(&cluster.member_cli(leader), command, None);
    let tried = run("instance set VI_1 advert_int_ms=2000")?;
    let excused = "did not validate the change: it is unreachable";
    assert!(tried.contains(excused) && tried.contains("exit 0"), "{tried}");
    let untried = run(&format!("rs set {POOL} 192.168.1.8 weight=5"))?;
    assert!(!untried.contains(excused) && untried.contains("is now active"), "{untried}");
    Ok(())
}

#[test]
fn a_change_during_a_slow_validation_neither_waits_nor_is_lost() -> Result<()> {
    let (cluster, _) = serving()?;
    let check = BlockingCheck::new();
    let script = format!("script={}", check.program.display());
    cluster.cli(0, &["script", "add", "chk", &script, "user=root", "interval_ms=600000"])?;
    let slow = ["instance", "set", INSTANCE, "track_script+=chk"];
    let slow = cluster.member_cli(0).run_in_background(&slow);
    cluster.wait_for("the validation", |_| check.has_begun().then_some(()))?;
    cluster.cli(1, &["instance", "set", INSTANCE, "advert_int_ms=2000"])?;
    assert!(!cluster.cli(1, &["export"])?.contains("track_script"));
    check.let_pass();
    slow.result(SOON).expect("a result")?;
    expect(&cluster, "instance list", None, &["advert_int_ms=2000", "track_script"])
}
