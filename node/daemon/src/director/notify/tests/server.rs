//! Tests of notifications about real servers and quorums, including a flood of them.

use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::checker::{Cause, Event, RealServerState, Subject};
use leasehold_model::{
    Alerts, Config, Epoch, Family, Fwmark, Global, Instance, Notify, Protocol, RealServer, Script,
    Service, SmtpServer, VirtualServer,
};
use leasehold_node_core::host::notify::State;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::bench::{LONG, Sink, notification, shell};
use crate::director::notify::fifo::{PipeKind, States};
use crate::director::notify::mail::Mailed;
use crate::director::notify::notification::{Category, Key, Keys, Notification, NotificationKind};
use crate::director::notify::scripts::{PARALLEL, Scripts};
use crate::director::notify::server::{QUEUE_CAPACITY, ServerChange, server_changes};
use crate::director::notify::sinks::Sinks;
use crate::support::script::fixtures::{open_folder, script_user};

fn service() -> Service {
    Service::Address("192.168.1.100:80".parse().unwrap())
}

fn event(subject: Subject, up: bool, cause: Cause) -> Event {
    let server = (service(), Protocol::Tcp);
    Event { server, subject, up, cause, script: None, smtp_alert: None }
}

fn real(number: u16) -> Subject {
    let [high, low] = number.to_be_bytes();
    Subject::RealServer(([10, 0, high, low], 80).into())
}

/// A state change of the real server with this number.
pub(in crate::director::notify) fn change(number: u16, up: bool) -> ServerChange {
    let cause = Cause::State(if up { RealServerState::Up } else { RealServerState::Failed });
    ServerChange::new(event(real(number), up, cause), "refused".to_owned(), Epoch(42))
}

fn notification_for(event: Event, alerts: &Alerts) -> Notification {
    let cause = event.cause.to_string();
    ServerChange::new(event, cause, Epoch(42)).notification("c1", "ds1", alerts)
}

fn post(notification: &Notification) -> Value {
    let mut post: Value = serde_json::from_str(&notification.json).unwrap();
    assert!(post["unix_ms"].as_u64() > Some(1_700_000_000_000), "{post}");
    post.as_object_mut().unwrap().remove("unix_ms");
    post
}

fn env(notification: &Notification) -> Vec<String> {
    let mut all: Vec<_> =
        notification.env.iter().map(|(key, value)| format!("{key}={value}")).collect();
    all.sort();
    all
}

/// A configuration with one instance, and one virtual server with the numbered real servers.
fn configured(numbers: &[u8]) -> Config {
    let real = |number: &u8| RealServer::new(([10, 0, 0, *number], 80).into());
    let real_servers = numbers.iter().map(real).collect();
    let server = VirtualServer { real_servers, ..VirtualServer::new(service(), Protocol::Tcp) };
    let instances = [("VI_1".to_owned(), Instance::new(1, "eth0"))].into();
    Config { instances, virtual_servers: vec![server].into(), ..Config::default() }
}

#[test]
fn a_real_server_notification_names_both_servers() {
    let script = Script { command: "/down".to_owned(), user: None, group: None };
    let mut event = event(real(1), false, Cause::State(RealServerState::Disabled));
    event.script = Some(script.clone());
    let notification = notification_for(event, &Alerts::default());
    assert_eq!(notification.line, "RS [10.0.0.1]:tcp:80 [192.168.1.100]:tcp:80 DOWN");
    assert_eq!((notification.state, notification.kind), ("DOWN", NotificationKind::State));
    let [call] = &notification.scripts[..] else { panic!("one script") };
    assert_eq!((call.setting, &call.script, call.arguments.len()), ("notify_down", &script, 0));
    let cause = "an operator disabled it";
    assert_eq!(
        env(&notification),
        [
            &format!("LEASEHOLD_CAUSE={cause}"),
            "LEASEHOLD_CLUSTER=c1",
            "LEASEHOLD_EPOCH=42",
            "LEASEHOLD_KIND=RS",
            "LEASEHOLD_NODE=ds1",
            "LEASEHOLD_REAL_SERVER=10.0.0.1:80",
            "LEASEHOLD_STATE=DOWN",
            "LEASEHOLD_VIRTUAL_SERVER=192.168.1.100:80",
        ]
    );
    assert_eq!(
        post(&notification),
        json!({
            "cluster": "c1", "node": "ds1", "kind": "RS", "virtual_server": "192.168.1.100:80",
            "real_server": "10.0.0.1:80", "state": "DOWN", "epoch": 42, "cause": cause,
        })
    );
}

#[test]
fn a_quorum_notification_names_only_the_virtual_server_as_the_cli_does() {
    let words = |event: Event| {
        let word =
            notification_for(event, &Alerts::default()).scripts.first().map(|call| call.setting);
        word.expect("a script")
    };
    for (subject, up, word) in [
        (Subject::VirtualServer, true, "quorum_up"),
        (Subject::VirtualServer, false, "quorum_down"),
        (real(1), true, "notify_up"),
        (real(1), false, "notify_down"),
    ] {
        let mut event = event(subject, up, Cause::Quorum);
        event.script = Some(Script { command: "/one".to_owned(), user: None, group: None });
        assert_eq!(words(event), word);
    }
    let mut event = event(Subject::VirtualServer, true, Cause::Quorum);
    let fwmark = Service::Fwmark(Fwmark { mark: 7, family: Family::Inet6 });
    for (service, protocol, name) in [
        (service(), Protocol::Udp, "192.168.1.100:80/udp"),
        (fwmark, Protocol::Tcp, "fwmark 7 inet6"),
        (Service::Group("web".to_owned()), Protocol::Tcp, "group web"),
    ] {
        event.server = (service, protocol);
        let notification = notification_for(event.clone(), &Alerts::default());
        assert!(notification.scripts.is_empty(), "none is configured");
        let wanted = json!({
            "cluster": "c1", "node": "ds1", "kind": "VS", "virtual_server": name, "state": "UP",
            "epoch": 42, "cause": Cause::Quorum.to_string(),
        });
        assert_eq!(post(&notification), wanted);
        assert!(env(&notification).contains(&format!("LEASEHOLD_VIRTUAL_SERVER={name}")));
        assert!(env(&notification).iter().all(|variable| !variable.contains("REAL_SERVER")));
    }
}

#[test]
fn only_real_servers_are_mailed_unless_smtp_alert_is_set() {
    let mut global = Global::default();
    global.alerts.smtp_server = Some(SmtpServer::new("127.0.0.1", 9));
    global.alerts.notification_email = vec!["ops@example.com".to_owned()];
    // This setting applies only to instances.
    global.alerts.smtp_alert = true;
    let subject = |subject, own, global: &Global| {
        let mut event = event(subject, false, Cause::Quorum);
        event.smtp_alert = own;
        let mail = Mailed::default().compose(&notification_for(event, &global.alerts), global);
        mail.map(|mail| mail.subject().to_owned())
    };
    let of_real =
        "[ds1] Realserver [10.0.0.1]:tcp:80 of virtual server [192.168.1.100]:tcp:80 - DOWN";
    let of_quorum = "[ds1] Virtualserver [192.168.1.100]:tcp:80 - DOWN";
    for (own, checker, real_is, quorum_is) in [
        (None, None, true, false),
        (None, Some(true), true, true),
        (None, Some(false), false, false),
        (Some(true), Some(false), true, true),
        (Some(false), Some(true), false, false),
    ] {
        global.alerts.smtp_alert_checker = checker;
        let wanted = |is: bool, text: &str| is.then(|| text.to_owned());
        assert_eq!(subject(real(1), own, &global), wanted(real_is, of_real));
        assert_eq!(subject(Subject::VirtualServer, own, &global), wanted(quorum_is, of_quorum));
    }
}

#[test]
fn an_unmailed_recovery_or_a_removed_server_suppresses_no_later_mail() {
    let mut global = Global::default();
    global.alerts.smtp_server = Some(SmtpServer::new("127.0.0.1", 9));
    global.alerts.notification_email = vec!["ops@example.com".to_owned()];
    let is_mailed = |mailed: &mut Mailed, up, wanted| {
        let mut event = event(real(1), up, Cause::Quorum);
        event.smtp_alert = Some(wanted);
        mailed.compose(&notification_for(event, &global.alerts), &global).is_some()
    };
    let mut mailed = Mailed::default();
    assert!(is_mailed(&mut mailed, false, true));
    assert!(!is_mailed(&mut mailed, false, true), "it was the last one mailed");
    assert!(!is_mailed(&mut mailed, true, false));
    assert!(is_mailed(&mut mailed, false, true), "it came back in between");
    // No state is remembered for a real server outside the configuration, so DOWN is mailed again.
    mailed.retain(&Arc::new(Keys::new(&Arc::default(), &configured(&[1]))));
    assert!(is_mailed(&mut mailed, false, true));
    assert!(is_mailed(&mut mailed, false, true));
}

#[test]
fn removed_servers_are_forgotten_and_each_pipe_gets_its_own_category() {
    let mut states = States::default();
    let quorum =
        |cause| notification_for(event(Subject::VirtualServer, true, cause), &Alerts::default());
    let down = |number| change(number, false).notification("c1", "ds1", &Alerts::default());
    states.handle_notification(&down(2));
    states.handle_notification(&down(1));
    states.handle_notification(&quorum(Cause::Initial));
    states.handle_notification(&notification("VI_1", State::Backup, 7, &Notify::default()));
    let instance = "INSTANCE \"VI_1\" BACKUP 100\n".to_owned();
    let rs = |number| format!("RS [10.0.0.{number}]:tcp:80 [192.168.1.100]:tcp:80 DOWN\n");
    let vs = "VS [192.168.1.100]:tcp:80 UP\n".to_owned();
    let lines = |states: &States, which| Vec::from(states.of(which).lines());
    let lvs = PipeKind::Of(Category::Lvs);
    assert_eq!(lines(&states, lvs), [rs(1), rs(2), vs.clone()]);
    assert_eq!(lines(&states, PipeKind::Of(Category::Vrrp)).concat(), instance);
    assert_eq!(lines(&states, PipeKind::All), [instance.clone(), rs(1), rs(2), vs.clone()]);

    states.retain(&Arc::new(Keys::new(&configured(&[2]).into(), &configured(&[1, 2]))));
    assert_eq!(lines(&states, PipeKind::All), [instance.clone(), rs(2), vs]);
    // An event that arrives after its real server was removed is not remembered either.
    states.handle_notification(&down(1));
    assert_eq!(
        lines(&states, PipeKind::All),
        [instance.clone(), rs(2), "VS [192.168.1.100]:tcp:80 UP\n".to_owned()]
    );
    // The final event of a removed virtual server arrives after the new configuration.
    states.handle_notification(&quorum(Cause::Removed));
    assert_eq!(lines(&states, PipeKind::All), [instance, rs(2)]);
}

#[tokio::test]
async fn a_full_queue_drops_the_oldest_and_dropping_the_sender_closes_it() {
    let (sender, changes) = server_changes();
    let port = |number: usize| u16::try_from(number % (1 << 16)).unwrap();
    for number in 0..=QUEUE_CAPACITY {
        sender.push(change(port(number), false));
    }
    drop(sender);
    let mut left = Vec::new();
    while let Some(change) = timeout(LONG, changes.pop()).await.expect("nobody waits here") {
        left.push(change.event.subject);
    }
    assert_eq!(left.len(), QUEUE_CAPACITY);
    assert_eq!(left.last(), Some(&real(port(QUEUE_CAPACITY))));
    assert_eq!(left.first(), Some(&real(port(1))));
}

#[tokio::test]
async fn real_servers_whose_scripts_hang_hold_up_no_instance() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let global = Global {
        alerts: Alerts { script_user: Some(script_user().name), ..Alerts::default() },
        ..Global::default()
    };
    let mut sinks = Sinks::new(&Default::default(), &Default::default());
    for number in 0..u16::try_from(2 * PARALLEL).unwrap() {
        let mut down = change(number, false);
        down.event.script = Some(shell("exec tail -f /dev/null"));
        sinks.notify(down.notification("c1", "ds1", &global.alerts), &global).await;
    }
    let master = Some(shell(&format!("echo $LEASEHOLD_STATE > {}", sink.path())));
    let notify = Notify { notify_master: master, ..Notify::default() };
    let notification =
        std::sync::Arc::unwrap_or_clone(notification("VI_1", State::Master, 7, &notify));
    sinks.notify(notification, &global).await;
    let line = async {
        loop {
            tokio::select! {
                line = sink.next() => return line,
                () = sinks.poll() => {}
            }
        }
    };
    // Wait only half as long as a hung script may run.
    let line = timeout(Duration::from_secs(15), line).await.expect("it waits for others");
    assert_eq!(line, "MASTER");
}

#[test]
fn each_subject_has_its_own_key() {
    let key = |number: u16| change(number, false).notification("c1", "ds1", &Alerts::default()).key;
    assert_eq!(key(1), change(1, true).notification("c1", "ds1", &Alerts::default()).key);
    assert_ne!(key(1), key(2));
    assert!(key(1) > Key::Group("z".to_owned()), "instances are notified first");
}

#[tokio::test]
async fn the_script_of_a_quorum_comes_before_those_of_real_servers_that_wait() {
    let folder = open_folder();
    let mut sink = Sink::new(folder.path());
    let alerts = Alerts { script_user: Some(script_user().name), ..Alerts::default() };
    let starting = Box::leak(Box::new(Semaphore::new(64)));
    let mut scripts = Scripts::new(Duration::from_millis(300), starting);
    for subject in [real(1), real(2), Subject::VirtualServer] {
        let mut event = event(subject, false, Cause::Quorum);
        event.script = Some(shell(&format!("echo $LEASEHOLD_KIND > {}", sink.path())));
        scripts.handle_notification(&notification_for(event, &alerts), &alerts);
    }
    scripts.finish().await;
    for kind in ["RS", "VS", "RS"] {
        assert_eq!(sink.next().await, kind);
    }
}
