//! Tests of the whole notify thread, through the same channels that the daemon uses.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::checker;
use leasehold_model::{BootNanos, Cause, Config, Epoch, GroupId, Instance, MemberReport, Notify};
use leasehold_node_core::lease::member::{OpenLease, OpenLeases};
use leasehold_raft::state::{Lease, State};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::bench::{LONG, lines_of, next, shell};
use super::server::change;
use crate::director::notify::{Inputs, ServerChangeSender, run, server_changes};
use crate::support::paced::paced;
use crate::support::script::fixtures::{open_folder, script_user};

/// Simulates the daemon's other threads, by holding their ends of the channels.
struct Daemon {
    state: watch::Sender<Arc<State>>,
    open: watch::Sender<OpenLeases>,
    bound: watch::Sender<BTreeSet<GroupId>>,
    own_report: watch::Sender<MemberReport>,
    lower_adverts: mpsc::Sender<String>,
    server_changes: ServerChangeSender,
    task: JoinHandle<()>,
}

impl Daemon {
    fn start(config: Config) -> Self {
        let (state, states) = watch::channel(Arc::new(state(config)));
        let (open, opened) = watch::channel(OpenLeases::new());
        let (bound, still_bound) = watch::channel(BTreeSet::new());
        let (own_report, reports) = watch::channel(MemberReport::default());
        let (lower_adverts, heard) = mpsc::channel(8);
        let (line, server_changes) = server_changes();
        let inputs = Inputs {
            delivery: Default::default(),
            report: leasehold_node_lease::ReportSender::default(),
            reporter: crate::member::events::Reporter::default(),
            tallies: watch::Sender::default(),
            name: "ds1".to_owned(),
            state: paced(states),
            open: opened,
            bound: still_bound,
            own_report: reports,
            claims: watch::channel(Default::default()).1,
            lower_adverts: heard,
            server_changes,
        };
        let task = tokio::spawn(run(inputs));
        Self { state, open, bound, own_report, lower_adverts, server_changes: line, task }
    }

    fn report(&self, interfaces: &[&str]) {
        self.own_report.send_modify(|report| {
            report.interfaces_up = interfaces.iter().map(ToString::to_string).collect();
        });
    }

    fn hold(&self, epoch: u64) {
        let lease = OpenLease { epoch: Epoch(epoch), until: BootNanos::default() };
        self.open.send_replace(BTreeMap::from([(GroupId(1), lease)]));
    }

    async fn ended(self) {
        // In the daemon, the health thread ends before the notify thread.
        drop(self.server_changes);
        timeout(LONG, self.task).await.expect("the thread must end").unwrap();
    }
}

fn state(config: Config) -> State {
    let mut state = State { cluster: "c1".to_owned(), ..State::default() };
    for name in config.instances.keys() {
        Arc::make_mut(&mut state.groups).insert(name.clone(), GroupId(1));
    }
    let lease = Lease { cause: Cause::Moved, ..Lease::default() };
    state.leases.insert(GroupId(1), lease);
    state.config = Arc::new(config);
    state
}

fn config(fifo: &Path, notify: Notify) -> Config {
    let mut web = Instance::new(1, "eth0");
    web.priority = Some(100);
    web.notify = notify;
    let mut config = Config::default();
    config.instances.insert("web".to_owned(), web);
    config.global.alerts.notify_fifo = Some(fifo.display().to_string());
    config.global.alerts.script_user = Some(script_user().name);
    config
}

/// Creates a pipe that scripts are also allowed to write to.
fn pipe(folder: &Path) -> PathBuf {
    let path = folder.join("fifo");
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRUSR).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    nix::unistd::chown(&path, Some(script_user().uid), Some(script_user().gid)).unwrap();
    path
}

#[tokio::test]
async fn every_transition_is_notified_from_start_to_stop() {
    let folder = open_folder();
    let path = pipe(folder.path());
    let mut lines = lines_of(&path);
    let daemon = Daemon::start(config(&path, Notify::default()));
    // Nothing is notified until the interfaces have been reported.
    daemon.report(&["eth0"]);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" BACKUP 100");
    daemon.hold(7);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" MASTER 100");
    daemon.lower_adverts.send("web".to_owned()).await.unwrap();
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" MASTER_RX_LOWER_PRI 100");
    daemon.report(&[]);
    daemon.open.send_replace(OpenLeases::new());
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" FAULT 100");
    daemon.report(&["eth0"]);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" BACKUP 100");
    daemon.own_report.send_modify(|report| report.stopping = true);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" STOP 100");
    daemon.ended().await;
}

#[tokio::test]
async fn a_stop_is_notified_even_if_the_lease_thread_just_ends() {
    let folder = open_folder();
    let path = pipe(folder.path());
    let mut lines = lines_of(&path);
    let daemon = Daemon::start(config(&path, Notify::default()));
    daemon.report(&["eth0"]);
    daemon.hold(7);
    for state in ["BACKUP", "MASTER"] {
        assert_eq!(next(&mut lines).await, format!("INSTANCE \"web\" {state} 100"));
    }
    daemon.own_report.send_modify(|report| report.stopping = true);
    let Daemon { open, task, state, bound, own_report, lower_adverts, server_changes } = daemon;
    drop((open, server_changes));
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" STOP 100");
    timeout(LONG, task).await.expect("the thread must end").unwrap();
    drop((state, bound, own_report, lower_adverts));
}

#[tokio::test]
async fn a_lost_lease_is_notified_once_its_addresses_are_unbound() {
    let folder = open_folder();
    let path = pipe(folder.path());
    let mut lines = lines_of(&path);
    let daemon = Daemon::start(config(&path, Notify::default()));
    daemon.report(&["eth0"]);
    daemon.hold(7);
    for state in ["BACKUP", "MASTER"] {
        assert_eq!(next(&mut lines).await, format!("INSTANCE \"web\" {state} 100"));
    }
    daemon.bound.send_replace(BTreeSet::from([GroupId(1)]));
    daemon.open.send_replace(OpenLeases::new());
    let early = timeout(Duration::from_millis(200), next(&mut lines)).await;
    assert!(early.is_err(), "notified while the address is bound: {early:?}");
    daemon.lower_adverts.send("web".to_owned()).await.unwrap();
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" MASTER_RX_LOWER_PRI 100");
    daemon.bound.send_replace(BTreeSet::new());
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" BACKUP 100");
    daemon.own_report.send_modify(|report| report.stopping = true);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" STOP 100");
    daemon.ended().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_stop_waits_a_limited_time_for_its_scripts() {
    let folder = open_folder();
    let path = pipe(folder.path());
    let mut lines = lines_of(&path);
    let stop = format!("read line < /dev/null; echo stopped > {}", path.display());
    let notify = Notify {
        notify_stop: Some(shell(&stop)),
        notify: Some(shell("test $3 != STOP || exec tail -f /dev/null")),
        ..Notify::default()
    };
    let daemon = Daemon::start(config(&path, notify));
    daemon.report(&["eth0"]);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" BACKUP 100");
    daemon.own_report.send_modify(|report| report.stopping = true);
    let mut received = [next(&mut lines).await, next(&mut lines).await];
    received.sort();
    assert_eq!(received, ["INSTANCE \"web\" STOP 100", "stopped"]);
    daemon.ended().await;
}

#[tokio::test]
async fn a_change_of_the_configuration_is_followed() {
    let folder = open_folder();
    let (path, new_path) = (pipe(folder.path()), folder.path().join("other"));
    let mut lines = lines_of(&path);
    let gone = Notify {
        notify_deleted: Some(shell(&format!("echo $LEASEHOLD_STATE > {}", path.display()))),
        ..Notify::default()
    };
    let daemon = Daemon::start(config(&path, gone.clone()));
    daemon.report(&["eth0"]);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" BACKUP 100");
    // A new pipe receives all current states.
    nix::unistd::mkfifo(&new_path, nix::sys::stat::Mode::from_bits_truncate(0o600)).unwrap();
    let mut new_lines = lines_of(&new_path);
    daemon.state.send_replace(Arc::new(state(config(&new_path, gone))));
    assert_eq!(next(&mut new_lines).await, "INSTANCE \"web\" BACKUP 100");
    // The notification for a deleted instance uses the scripts from the previous configuration.
    let mut without = config(&new_path, Notify::default());
    without.instances.clear();
    daemon.state.send_replace(Arc::new(state(without)));
    assert_eq!(next(&mut new_lines).await, "INSTANCE \"web\" DELETED 100");
    assert_eq!(next(&mut lines).await, "DELETED");
    daemon.own_report.send_modify(|report| report.stopping = true);
    daemon.ended().await;
}

#[tokio::test]
async fn server_changes_reach_a_new_pipe_and_are_delivered_during_a_stop() {
    let folder = open_folder();
    let path = pipe(folder.path());
    let mut lines = lines_of(&path);
    let daemon = Daemon::start(Config::default());
    daemon.report(&["eth0"]);
    // The same configuration change adds the pipe and causes the real server's event.
    daemon.state.send_replace(Arc::new(state(config(&path, Notify::default()))));
    let mut gone = change(1, false);
    gone.event.cause = checker::Cause::Removed;
    daemon.server_changes.push(gone);
    let mut received = [next(&mut lines).await, next(&mut lines).await];
    received.sort();
    let real = "RS [10.0.0.1]:tcp:80 [192.168.1.100]:tcp:80 DOWN";
    assert_eq!(received, ["INSTANCE \"web\" BACKUP 100", real]);
    daemon.own_report.send_modify(|report| report.stopping = true);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" STOP 100");
    daemon.server_changes.push(change(1, true));
    assert_eq!(next(&mut lines).await, real.replace("DOWN", "UP"), "after the stop notice");
    let Daemon { open, task, server_changes, .. } = daemon;
    server_changes.push(change(1, false));
    drop((open, server_changes));
    timeout(LONG, task).await.expect("the thread must end").unwrap();
    assert_eq!(next(&mut lines).await, real, "what waited at the end");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_hung_health_thread_does_not_block_a_stop() {
    let daemon = Daemon::start(Config::default());
    daemon.report(&["eth0"]);
    let Daemon { open, task, server_changes, .. } = daemon;
    drop(open);
    timeout(LONG, task).await.expect("the thread must end").unwrap();
    drop(server_changes);
}

#[tokio::test]
async fn a_holder_that_may_no_longer_hold_the_instance_is_told_when_the_lease_ends() {
    let folder = open_folder();
    let path = pipe(folder.path());
    let mut lines = lines_of(&path);
    let mut config = config(&path, Notify::default());
    let daemon = Daemon::start(config.clone());
    daemon.report(&["eth0"]);
    assert_eq!(next(&mut lines).await, "INSTANCE \"web\" BACKUP 100");
    let web = config.instances.get_mut("web").unwrap();
    web.directors.entry("ds1".to_owned()).or_default().never_holds = true;
    daemon.state.send_replace(Arc::new(state(config)));
    daemon.hold(7);
    while !next(&mut lines).await.contains("MASTER") {}
    daemon.open.send_replace(OpenLeases::new());
    assert!(next(&mut lines).await.contains("FAULT"));
}
