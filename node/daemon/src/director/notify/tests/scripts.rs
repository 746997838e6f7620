//! Tests of notify scripts, both well-behaved and misbehaving.

use std::time::Duration;

use leasehold_model::{Alerts, Notify};
use leasehold_node_core::host::notify::{Kind, State};
use tokio::sync::Semaphore;

use super::bench::{Sink, change, notification, shell};
use crate::director::notify::scripts::{MAX_QUEUED, MAX_QUEUED_PER_KEY, Scripts};
use crate::support::script::fixtures::{open_folder, script_user};

/// A semaphore that allows `count` concurrent starts.
fn starts(count: usize) -> &'static Semaphore {
    Box::leak(Box::new(Semaphore::new(count)))
}

/// Runs the queued scripts until `sink` receives a line.
async fn next(scripts: &mut Scripts, sink: &mut Sink) -> String {
    loop {
        tokio::select! {
            line = sink.next() => return line,
            () = scripts.poll() => {}
        }
    }
}

fn limited_to(ms: u32) -> Alerts {
    Alerts { notify_timeout_ms: Some(ms), ..Alerts::default() }
}

fn every(text: &str) -> Notify {
    Notify { notify: Some(shell(text)), ..Notify::default() }
}

#[tokio::test]
async fn the_state_script_runs_first_and_gets_no_extra_arguments() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let script = |who: &str| Some(shell(&format!("echo {who} $# \"$*\" > {}", sink.path())));
    let notify = Notify {
        notify: script("any"),
        notify_master: script("master"),
        notify_backup: script("backup"),
        notify_fault: script("fault"),
        notify_stop: script("stop"),
        notify_deleted: script("deleted"),
        notify_master_rx_lower_pri: script("lower"),
        ..Notify::default()
    };
    let mut scripts = Scripts::new(Duration::ZERO, starts(64));
    for (state, word, own) in [
        (State::Backup, "BACKUP", "backup"),
        (State::Master, "MASTER", "master"),
        (State::Fault, "FAULT", "fault"),
        (State::Stop, "STOP", "stop"),
        (State::Deleted, "DELETED", "deleted"),
    ] {
        scripts.handle_notification(&notification("VI_1", state, 7, &notify), &Alerts::default());
        assert_eq!(next(&mut scripts, &mut sink).await, format!("{own} 0 "));
        let all = format!("any 4 INSTANCE VI_1 {word} 100");
        assert_eq!(next(&mut scripts, &mut sink).await, all);
    }
    // These events are not states, so the generic `notify` script does not run for them.
    for state in [State::MasterPriority, State::BackupPriority, State::MasterRxLowerPri] {
        scripts.handle_notification(&notification("VI_1", state, 7, &notify), &Alerts::default());
    }
    assert_eq!(next(&mut scripts, &mut sink).await, "lower 0 ");
    scripts
        .handle_notification(&notification("VI_1", State::Backup, 7, &notify), &Alerts::default());
    assert_eq!(next(&mut scripts, &mut sink).await, "backup 0 ");
}

#[tokio::test]
async fn a_sync_group_is_notified_with_kind_group() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let notify = every(&format!("echo \"$*\" $LEASEHOLD_KIND > {}", sink.path()));
    let mut group_change = change("G", State::Fault, 7, &notify);
    group_change.transition.kind = Kind::Group;
    group_change.transition.priority = 0;
    let mut scripts = Scripts::new(Duration::ZERO, starts(64));
    scripts.handle_notification(&group_change.notification(&Alerts::default()), &Alerts::default());
    assert_eq!(next(&mut scripts, &mut sink).await, "GROUP G FAULT 0 GROUP");
}

#[tokio::test]
async fn the_environment_describes_the_transition() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let text = format!("(env | grep ^LEASEHOLD_ | sort; id -un) > {}", sink.path());
    let mut scripts = Scripts::new(Duration::ZERO, starts(64));
    scripts.handle_notification(
        &notification("VI_1", State::Master, 42, &every(&text)),
        &Alerts::default(),
    );
    for line in [
        "LEASEHOLD_CAUSE=moved by an operator",
        "LEASEHOLD_CLUSTER=c1",
        "LEASEHOLD_EPOCH=42",
        "LEASEHOLD_INSTANCE=VI_1",
        "LEASEHOLD_KIND=INSTANCE",
        "LEASEHOLD_NODE=ds1",
        "LEASEHOLD_PRIORITY=100",
        "LEASEHOLD_STATE=MASTER",
        "LEASEHOLD_VIPS=192.168.1.100 2001:db8::1",
        &script_user().name,
    ] {
        assert_eq!(next(&mut scripts, &mut sink).await, line);
    }
}

/// A misbehaving script does not delay the scripts of other instances. The next script of the same
/// instance runs once the bad script has exited or was killed.
#[tokio::test]
#[ignore = "slow"]
async fn a_bad_script_delays_only_its_own_instance_until_it_times_out() {
    for bad in [
        "exec tail -f /dev/null",
        "exit 3",
        "kill -9 $$",
        "tail -f /dev/null & tail -f /dev/null & wait",
        "head -c 1000000 /dev/zero | tr \"\\0\" x; head -c 1000000 /dev/zero >&2",
        "trap \"\" TERM; tail -f /dev/null",
        "exec /nowhere/to/be/found",
    ] {
        let folder = open_folder();
        let mut sink = Sink::new(folder.path());
        let good = |who: &str| Some(shell(&format!("echo {who} > {}", sink.path())));
        let notify =
            Notify { notify_master: Some(shell(bad)), notify: good("late"), ..Notify::default() };
        let unrelated = Notify { notify: good("other"), ..Notify::default() };
        let mut scripts = Scripts::new(Duration::ZERO, starts(64));
        let alerts = limited_to(2000);
        let began = std::time::Instant::now();
        scripts.handle_notification(&notification("bad", State::Master, 1, &notify), &alerts);
        scripts.handle_notification(&notification("good", State::Master, 1, &unrelated), &alerts);
        let mut lines = vec![next(&mut scripts, &mut sink).await];
        if lines[0] == "other" {
            assert!(began.elapsed() < Duration::from_secs(2), "{bad}: {:?}", began.elapsed());
        }
        lines.push(next(&mut scripts, &mut sink).await);
        lines.sort();
        assert_eq!(lines, ["late", "other"], "{bad}");
    }
}

#[tokio::test]
async fn queued_scripts_run_in_order_and_a_full_queue_drops_the_oldest() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let gate = folder.path().join("gate");
    nix::unistd::mkfifo(&gate, nix::sys::stat::Mode::from_bits_truncate(0o666)).unwrap();
    std::fs::set_permissions(&gate, std::os::unix::fs::PermissionsExt::from_mode(0o666)).unwrap();
    let text = "test $LEASEHOLD_EPOCH != 0 || read line < GATE; echo $LEASEHOLD_EPOCH > SINK";
    let text = text.replace("GATE", &gate.display().to_string());
    let notify = every(&text.replace("SINK", &sink.path().to_string()));
    let mut scripts = Scripts::new(Duration::ZERO, starts(64));
    let total = MAX_QUEUED_PER_KEY as u64 + 5;
    for epoch in 0..=total {
        let state = if epoch % 2 == 0 { State::Backup } else { State::Master };
        scripts
            .handle_notification(&notification("VI_1", state, epoch, &notify), &Alerts::default());
    }
    assert_eq!(scripts.dropped(), 5);
    let open = tokio::task::spawn_blocking(move || std::fs::write(gate, "open\n"));
    assert_eq!(next(&mut scripts, &mut sink).await, "0", "it ran when the others came");
    open.await.unwrap().unwrap();
    for epoch in 6..=total {
        assert_eq!(next(&mut scripts, &mut sink).await, epoch.to_string());
    }
}

#[tokio::test]
async fn script_starts_keep_their_minimum_interval() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let apart = Duration::from_millis(50);
    let mut scripts = Scripts::new(apart, starts(64));
    let notify = every(&format!("echo $LEASEHOLD_INSTANCE > {}", sink.path()));
    let began = std::time::Instant::now();
    for name in ["a", "b", "c", "d", "e"] {
        scripts.handle_notification(
            &notification(name, State::Master, 7, &notify),
            &Alerts::default(),
        );
    }
    let mut lines = Vec::new();
    for _ in 0..3 {
        lines.push(next(&mut scripts, &mut sink).await);
    }
    assert!(began.elapsed() >= 2 * apart, "{:?}", began.elapsed());
    // `finish` also waits for scripts that have not started yet.
    scripts.finish().await;
    for _ in 0..2 {
        lines.push(sink.next().await);
    }
    lines.sort();
    assert_eq!(lines, ["a", "b", "c", "d", "e"]);
    assert!(began.elapsed() >= 4 * apart, "{:?}", began.elapsed());
}

/// A semaphore without permits simulates hung starts that hold all permits.
#[tokio::test]
async fn hung_starts_delay_only_scripts_of_the_same_category() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let notify = |who: &str| every(&format!("echo {who} > {}", sink.path()));
    let (held, free) = (notify("held"), notify("free"));
    let mut hanging = Scripts::new(Duration::ZERO, starts(0));
    hanging.handle_notification(&notification("VI_1", State::Master, 7, &held), &limited_to(100));
    hanging.finish().await;
    let mut scripts = Scripts::new(Duration::ZERO, starts(1));
    scripts.handle_notification(&notification("VI_1", State::Master, 7, &free), &Alerts::default());
    assert_eq!(next(&mut scripts, &mut sink).await, "free");
}

#[tokio::test]
async fn the_total_number_of_queued_scripts_is_bounded() {
    // The first script waits for a permit for ever, and the others stay queued behind it.
    let mut scripts = Scripts::new(Duration::from_secs(3600), starts(0));
    for number in 0..=MAX_QUEUED + 5 {
        let notification = notification(&number.to_string(), State::Master, 7, &every("true"));
        scripts.handle_notification(&notification, &Alerts::default());
    }
    assert_eq!(scripts.dropped(), 5);
    // Instance 1's script was dropped. The instance can still queue a new script, and the oldest
    // queued script is then dropped.
    scripts.handle_notification(
        &notification("1", State::Backup, 7, &every("true")),
        &Alerts::default(),
    );
    assert_eq!(scripts.dropped(), 6);
}

#[tokio::test]
async fn a_killed_script_counts_only_for_the_takeover_that_started_it() {
    let (slow, quick) = (every("exec tail -f /dev/null"), every("true"));
    let mut scripts = Scripts::new(Duration::ZERO, starts(64));
    let mut killed_after = async |changes: &[(State, &Notify, u32)]| {
        for (state, notify, ms) in changes {
            scripts.handle_notification(&notification("VI_1", *state, 7, notify), &limited_to(*ms));
        }
        scripts.finish().await;
        scripts.killed().map(|(_, why)| why.clone()).collect::<Vec<_>>()
    };
    let (hanging, backup) = ((State::Master, &slow, 1000), (State::Backup, &quick, 30_000));
    assert_eq!(killed_after(&[hanging]).await, ["notify was killed after 1 s"]);
    assert!(killed_after(&[backup]).await.is_empty());
    assert!(killed_after(&[hanging, backup, (State::Master, &quick, 30_000)]).await.is_empty());
}
