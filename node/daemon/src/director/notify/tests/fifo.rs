//! Tests of the notification pipes, from the reader's side.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Alerts, Config, Global, Instance, Notify, Script};
use leasehold_node_core::host::notify::State;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::bench::{LONG, Sink, lines_of, next, notification};
use super::{bench, server};
use crate::director::notify::fifo::{BACKLOG, Fifo, PipeKind, Settings, States, ToPipe};
use crate::director::notify::notification::{Keys, Notification};
use crate::director::notify::sinks::Sinks;
use crate::support::script::fixtures::{open_folder, script_user};

/// Writes a script that its user can read, whatever the umask is.
fn write_reader(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
}

fn settings(path: &Path, script: Option<Script>) -> Settings {
    let alerts = Alerts {
        notify_fifo: Some(path.display().to_string()),
        notify_fifo_script: script,
        script_user: Some(script_user().name),
        ..Alerts::default()
    };
    Settings::new(PipeKind::All, &alerts).expect("it names a pipe")
}

fn start(settings: Settings, states: States) -> (mpsc::Sender<ToPipe>, JoinHandle<()>) {
    let (events, queue) = mpsc::channel(16);
    let (going, _) = oneshot::channel();
    (events, tokio::spawn(Fifo::new(settings, states, None, going).run(queue)))
}

fn change(name: &str, state: State) -> Arc<Notification> {
    notification(name, state, 7, &Notify::default())
}

/// Waits until the pipe has been created.
async fn made(path: &Path) {
    let mut interval = tokio::time::interval(Duration::from_millis(5));
    let is_there =
        || fs::metadata(path).is_ok_and(|metadata| metadata.uid() == script_user().uid.as_raw());
    let waiting = async {
        while !is_there() {
            interval.tick().await;
        }
    };
    timeout(LONG, waiting).await.expect("no pipe was made");
}

/// The message for a pipe when the configured instances change from `before` to `now`.
fn instances(now: &[&str], before: &[&str]) -> ToPipe {
    let config = |names: &[&str]| {
        let all = names.iter().map(|name| ((*name).to_owned(), Instance::new(1, "eth0")));
        Config { instances: all.collect(), ..Config::default() }
    };
    ToPipe::Keys(Arc::new(Keys::new(&config(now).into(), &config(before))))
}

#[tokio::test]
async fn the_pipe_belongs_to_the_script_user_and_gets_keepaliveds_lines() {
    let folder = open_folder();
    let path = folder.path().join("fifo");
    let (events, task) = start(settings(&path, None), States::default());
    made(&path).await;
    let found = fs::metadata(&path).unwrap();
    assert!(found.file_type().is_fifo());
    assert_eq!((found.mode() & 0o777, found.uid()), (0o600, script_user().uid.as_raw()));
    let mut lines = lines_of(&path);
    for state in [State::Backup, State::Master, State::MasterRxLowerPri, State::MasterPriority] {
        events.send(ToPipe::Notification(change("VI_1", state))).await.unwrap();
    }
    for word in ["BACKUP", "MASTER", "MASTER_RX_LOWER_PRI", "MASTER_PRIORITY"] {
        assert_eq!(next(&mut lines).await, format!("INSTANCE \"VI_1\" {word} 100"));
    }
    drop(events);
    timeout(LONG, task).await.expect("it ends with its writer").unwrap();
    assert!(path.exists(), "it stays for the reader, which need not begin anew");
}

#[tokio::test]
async fn an_existing_pipe_is_reused_and_other_files_are_left_alone() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let path = folder.path().join("sink");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
    let (events, task) = start(settings(&path, None), States::default());
    events.send(ToPipe::Notification(change("VI_1", State::Master))).await.unwrap();
    drop(events);
    timeout(LONG, task).await.expect("it leaves alone what others may write to").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    let before = fs::metadata(&path).unwrap().ino();
    let (events, _task) = start(settings(&path, None), States::default());
    events.send(ToPipe::Notification(change("VI_1", State::Fault))).await.unwrap();
    assert_eq!(sink.next().await, "INSTANCE \"VI_1\" FAULT 100");
    assert_eq!(fs::metadata(&path).unwrap().ino(), before);

    let file = folder.path().join("file");
    fs::write(&file, "precious").unwrap();
    let link = folder.path().join("link");
    std::os::unix::fs::symlink(&path, &link).unwrap();
    for not_a_pipe in [&file, &link] {
        let (events, task) = start(settings(not_a_pipe, None), States::default());
        events.send(ToPipe::Notification(change("VI_1", State::Master))).await.unwrap();
        drop(events);
        timeout(LONG, task).await.expect("it gives up when it is told to end").unwrap();
    }
    assert_eq!(fs::read_to_string(&file).unwrap(), "precious");
    events.send(ToPipe::Notification(change("VI_2", State::Fault))).await.unwrap();
    assert_eq!(sink.next().await, "INSTANCE \"VI_2\" FAULT 100", "nothing came by the link");
}

#[tokio::test]
async fn a_full_pipe_keeps_a_backlog_and_a_new_pipe_gets_all_states() {
    let folder = open_folder();
    let path = folder.path().join("fifo");
    let mut states = States::default();
    states.handle_notification(&change("VI_1", State::Master));
    states.handle_notification(&change("VI_2", State::Backup));
    states.handle_notification(&change("VI_2", State::BackupPriority));
    let (events, task) = start(settings(&path, None), states);
    made(&path).await;
    // Configure only these two instances, so that the events below are not remembered as states.
    events.send(instances(&["VI_1", "VI_2"], &[])).await.unwrap();
    // Each line has 36 bytes, so about 1800 lines fit into the pipe's sixteen pages.
    let total = 1800 + 2 * BACKLOG;
    for number in 0..total {
        events
            .send(ToPipe::Notification(change(&format!("instance-{number:06}"), State::Stop)))
            .await
            .unwrap();
    }
    drop(events);
    let mut lines = lines_of(&path);
    assert_eq!(next(&mut lines).await, "INSTANCE \"VI_1\" MASTER 100");
    assert_eq!(next(&mut lines).await, "INSTANCE \"VI_2\" BACKUP 100");
    let mut numbers: Vec<usize> = Vec::new();
    while numbers.last() != Some(&(total - 1)) {
        let line = next(&mut lines).await;
        let number = line.split('"').nth(1).and_then(|name| name.strip_prefix("instance-"));
        numbers.push(number.expect("a whole line").parse().unwrap());
    }
    assert!(numbers.is_sorted(), "the order was changed");
    let gaps: Vec<_> = numbers.windows(2).filter(|pair| pair[1] != pair[0] + 1).collect();
    assert_eq!(gaps.len(), 1, "the oldest of those that waited are missing, and no others");
    assert!(numbers.len() >= BACKLOG + 1700, "{}", numbers.len());
    timeout(LONG, task).await.expect("it ends when all is written").unwrap();
}

#[tokio::test]
async fn the_reader_gets_the_path_and_all_states_after_a_restart() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let path = folder.path().join("fifo");
    let reader = folder.path().join("reader");
    // The reader script reads two lines, then fails.
    let text = format!(
        "#!/bin/sh\nexec 3< \"$2\"\nfor i in 1 2; do read -r line <&3; echo \"$1 $line\" > {}; done\nexit 1\n",
        sink.path()
    );
    write_reader(&reader, &text);
    let command = format!("/bin/sh {} 'first word'", reader.display());
    let script = Script { command, user: None, group: None };
    let (events, task) = start(settings(&path, Some(script)), States::default());
    events.send(ToPipe::Notification(change("VI_1", State::Backup))).await.unwrap();
    events.send(ToPipe::Notification(change("VI_1", State::Master))).await.unwrap();
    assert_eq!(sink.next().await, "first word INSTANCE \"VI_1\" BACKUP 100");
    assert_eq!(sink.next().await, "first word INSTANCE \"VI_1\" MASTER 100");
    // The restarted reader receives the current state again.
    assert_eq!(sink.next().await, "first word INSTANCE \"VI_1\" MASTER 100");
    drop(events);
    // The pipe has no writer left, so the reader reaches end of file and exits.
    assert_eq!(sink.next().await, "first word ");
    timeout(LONG, task).await.expect("it ends with its reader").unwrap();
}

#[tokio::test]
async fn a_restarted_reader_gets_no_states_of_removed_instances() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let path = folder.path().join("fifo");
    let reader = folder.path().join("reader");
    // The reader script reads one line, then exits.
    let text = format!("#!/bin/sh\nread -r line < \"$1\"; echo \"$line\" > {}\n", sink.path());
    write_reader(&reader, &text);
    let command = format!("/bin/sh {}", reader.display());
    let script = Script { command, user: None, group: None };
    let (events, _task) = start(settings(&path, Some(script)), States::default());
    events.send(ToPipe::Notification(change("VI_1", State::Fault))).await.unwrap();
    events.send(instances(&["VI_2"], &["VI_1"])).await.unwrap();
    assert_eq!(sink.next().await, "INSTANCE \"VI_1\" FAULT 100");
    events.send(ToPipe::Notification(change("VI_2", State::Backup))).await.unwrap();
    // The reader's second run gets the backlog, and its third run gets the current states.
    for _ in 0..2 {
        assert_eq!(sink.next().await, "INSTANCE \"VI_2\" BACKUP 100");
    }
}

async fn follow(sinks: &mut Sinks, alerts: Alerts) -> Global {
    let config = Config {
        global: Global { alerts, ..Global::default() },
        instances: [("VI_1".to_owned(), Instance::new(1, "eth0"))].into(),
        ..Config::default()
    };
    sinks.reconcile(&config.clone().into(), &Config::default()).await;
    config.global
}

/// Otherwise the old reader would consume lines meant for the new reader.
#[tokio::test]
async fn a_new_reader_gets_nothing_until_the_old_reader_has_exited() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    // The reader script ignores SIGTERM, and keeps reading until it is killed.
    let text = format!(
        "#!/bin/sh\ntrap '' TERM\nexec 3< \"$2\"\nwhile read -r line <&3; do echo \"$1 $line\" > {}; done\n",
        sink.path()
    );
    let reader = folder.path().join("reader");
    write_reader(&reader, &text);
    let alerts = |who: &str| Alerts {
        notify_fifo: Some(folder.path().join("fifo").display().to_string()),
        notify_fifo_script: Some(Script {
            command: format!("/bin/sh {} {who}", reader.display()),
            user: None,
            group: None,
        }),
        script_user: Some(script_user().name),
        ..Alerts::default()
    };
    let instance = |state| {
        bench::change("VI_1", state, 7, &Notify::default()).notification(&Alerts::default())
    };
    let mut sinks = Sinks::new(&Default::default(), &Default::default());
    let global = follow(&mut sinks, alerts("old")).await;
    sinks.notify(instance(State::Backup), &global).await;
    assert_eq!(sink.next().await, "old INSTANCE \"VI_1\" BACKUP 100");
    let global = follow(&mut sinks, alerts("new")).await;
    sinks.notify(instance(State::Master), &global).await;
    assert_eq!(sink.next().await, "new INSTANCE \"VI_1\" BACKUP 100");
    assert_eq!(sink.next().await, "new INSTANCE \"VI_1\" MASTER 100");
}

/// An external reader is not restarted, so it still knows all states.
#[tokio::test]
async fn changing_the_script_group_does_not_resend_the_states() {
    let folder = open_folder();
    let path = folder.path().join("fifo");
    let alerts = |group: Option<&str>| Alerts {
        notify_fifo: Some(path.display().to_string()),
        script_user: Some(script_user().name),
        script_group: group.map(str::to_owned),
        ..Alerts::default()
    };
    let instance = |state| {
        bench::change("VI_1", state, 7, &Notify::default()).notification(&Alerts::default())
    };
    let mut sinks = Sinks::new(&Default::default(), &Default::default());
    let global = follow(&mut sinks, alerts(None)).await;
    made(&path).await;
    let mut lines = lines_of(&path);
    sinks.notify(instance(State::Backup), &global).await;
    assert_eq!(next(&mut lines).await, "INSTANCE \"VI_1\" BACKUP 100");
    let global = follow(&mut sinks, alerts(Some("nogroup"))).await;
    sinks.notify(instance(State::Master), &global).await;
    assert_eq!(next(&mut lines).await, "INSTANCE \"VI_1\" MASTER 100");
}

/// As in keepalived, `vrrp_notify_fifo` and `lvs_notify_fifo` may share a path, while `notify_fifo`
/// is a separate pipe.
#[tokio::test]
async fn a_path_shared_by_vrrp_and_lvs_gets_each_line_once() {
    let folder = open_folder();
    let path = |name: &str| Some(folder.path().join(name).display().to_string());
    let follow = async |sinks: &mut Sinks, vrrp: &str, lvs: &str| {
        let alerts = Alerts {
            notify_fifo: path("all"),
            vrrp_notify_fifo: path(vrrp),
            lvs_notify_fifo: path(lvs),
            script_user: Some(script_user().name),
            ..Alerts::default()
        };
        let config = Config { global: Global { alerts, ..Global::default() }, ..Config::default() };
        sinks.reconcile(&config.clone().into(), &Config::default()).await;
        config.global
    };
    let real = |number| server::change(number, false).notification("c1", "ds1", &Alerts::default());
    let line = |number| format!("RS [10.0.0.{number}]:tcp:80 [192.168.1.100]:tcp:80 DOWN");
    let instance = |state| {
        bench::change("VI_1", state, 7, &Notify::default()).notification(&Alerts::default())
    };

    let mut sinks = Sinks::new(&Default::default(), &Default::default());
    let global = follow(&mut sinks, "both", "both").await;
    let (all, both) = (folder.path().join("all"), folder.path().join("both"));
    made(&all).await;
    made(&both).await;
    let (mut all, mut both) = (lines_of(&all), lines_of(&both));
    sinks.notify(instance(State::Master), &global).await;
    sinks.notify(real(1), &global).await;
    sinks.notify(instance(State::Fault), &global).await;
    for lines in [&mut all, &mut both] {
        assert_eq!(next(lines).await, "INSTANCE \"VI_1\" MASTER 100");
        assert_eq!(next(lines).await, line(1));
        assert_eq!(next(lines).await, "INSTANCE \"VI_1\" FAULT 100");
    }

    // From here on, the pipe `both` receives only the events of instances.
    let global = follow(&mut sinks, "both", "lvs").await;
    made(&folder.path().join("lvs")).await;
    let mut lvs = lines_of(&folder.path().join("lvs"));
    sinks.notify(real(2), &global).await;
    sinks.notify(instance(State::Stop), &global).await;
    assert_eq!(next(&mut lvs).await, line(2));
    assert_eq!(next(&mut both).await, "INSTANCE \"VI_1\" STOP 100");
    timeout(LONG, sinks.finish()).await.expect("it ends when all is written");
}
