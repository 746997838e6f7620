//! Tests of alerts, on a virtual clock.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::HealthVerdict::{self, Degraded, Down, Ok as Well};
use leasehold_model::{Alerts, BootNanos, Code, Condition, Role, Script, SmtpServer};
use leasehold_raft_core::state::{ALERTS_KEPT, Silence, State};

use super::*;
use crate::observability::cluster_health::{ClusterHealth, Collector};

type Fault<'a> = (Code, &'a str);

const LOST: Fault = (Code::MemberUnreachable, "ds3");
const SCRIPT: Fault = (Code::ScriptFailed, "ds3");
const OUTAGE: Fault = (Code::InstanceUnserved, "ds1");
const NO_QUORUM: Fault = (Code::NoQuorum, "ds1");

#[derive(Default)]
struct Sender {
    watch: FaultWatch,
    state: State,
    seconds: u64,
}

impl Sender {
    fn new() -> Self {
        let mut sender = Self::default();
        let settings = &mut Arc::make_mut(&mut sender.state.config).global.alerts;
        settings.notification_email.push("ops@example.org".to_owned());
        settings.smtp_server = Some(SmtpServer::new("relay", 25));
        sender.sees(&[], 1);
        sender
    }

    fn tick(&mut self) -> (BootNanos, u64) {
        self.seconds += 1;
        (BootNanos::default().after(Duration::from_secs(self.seconds)), self.seconds * 1000)
    }

    /// Returns each alert's second and verdict.
    fn sees(&mut self, faults: &[Fault<'_>], seconds: u64) -> Vec<(u64, HealthVerdict)> {
        let mut found = Collector::default();
        for (nth, (code, member)) in faults.iter().enumerate() {
            let instance = (*code == OUTAGE.0).then_some("web");
            found.add(
                Some(member),
                instance,
                Condition::new(*code, format!("{} {nth}", code.name())),
            );
        }
        let health = &ClusterHealth::new(found.into_list(), None, 1);
        let step = |second| {
            let ((now, unix_ms), state) = (self.tick(), &self.state);
            let seen = Observation { node: "ds1", state, log: &state.alerts, health, unix_ms };
            let alert = self.watch.handle(Some(&seen), now)?;
            self.state.alerts.merge(&alert);
            Some((second, alert.verdict))
        };
        (1..=seconds).filter_map(step).collect()
    }

    /// Returns each attempt's second, and the number of its alert.
    fn tries(
        &mut self,
        schedule: &mut Schedule,
        channel: &Channel,
        attempt: Attempt,
        seconds: u64,
    ) -> Vec<(u64, u64)> {
        let step = |second| {
            let ((now, unix_ms), log) = (self.tick(), &mut self.state.alerts);
            schedule.handle_role(true, true, now);
            let mut alert = schedule.poll((&"mail".to_owned(), channel), log, now, unix_ms)?;
            if schedule.handle_attempt(&alert, attempt, log, now) {
                Arc::make_mut(&mut alert).undelivered.clear();
                log.merge(&alert);
            }
            Some((second, alert.number))
        };
        (1..=seconds).filter_map(step).collect()
    }

    fn message(&self, nth: usize) -> Message {
        Message::new(&self.state.alerts.alerts()[nth], &self.state.alerts, |ms| ms.to_string())
    }
}

#[test]
fn an_incident_and_its_end_are_told_once_whoever_leads() {
    let mut sender = Sender::new();
    assert_eq!(sender.sees(&[LOST], 2), []);
    assert_eq!(sender.sees(&[LOST, OUTAGE], 100), [(8, Down)]);
    sender.watch = FaultWatch::default();
    assert_eq!(sender.sees(&[(Code::LeaderSilent, "ds1")], 100), []);
    assert_eq!(sender.sees(&[LOST, OUTAGE], 100), []);
    assert_eq!(sender.sees(&[LOST], 100), [(5, Degraded)]);
    assert_eq!(sender.sees(&[(Code::NeedsWitness, "ds1")], 100), [(5, Well)]);
    let (first, last) = (sender.message(0), sender.message(2));
    assert!(first.text.contains(LOST.0.remedy()) && first.text.contains("is late"), "{first:?}");
    assert!(last.firing.is_none() && last.resolved.contains(&first.firing.unwrap()));
}

#[test]
fn a_restart_neither_raises_an_alert_nor_ends_it() {
    let mut sender = Sender::new();
    for _ in 0..20 {
        assert_eq!([sender.sees(&[LOST], 8), sender.sees(&[], 16)], [[], []]);
    }
    assert_eq!(sender.sees(&[SCRIPT], 20), [(10, Degraded)]);
    for fault in [LOST, SCRIPT, SCRIPT] {
        assert_eq!(sender.sees(&[fault], 8), []);
    }
}

#[test]
fn a_fault_that_gives_way_to_another_is_no_recovery() {
    let mut sender = Sender::new();
    Arc::make_mut(&mut sender.state.config).global.alerts.alert_delay_ms = Some(300_000);
    assert_eq!(sender.sees(&[LOST], 300), [(300, Degraded)]);
    assert_eq!(sender.sees(&[NO_QUORUM], 400), [(100, Down)]);
    assert!(sender.message(1).resolved.is_empty());
}

#[test]
fn a_second_dead_real_server_is_news_and_a_second_director_that_finds_the_first_is_not() {
    let (mut sender, [first, second]) =
        (Sender::new(), ["ds1", "ds2"].map(|name| (Code::RealServerDown, name)));
    assert_eq!(sender.sees(&[first], 20), [(10, Degraded)]);
    assert_eq!(sender.sees(&[first, second], 20), []);
    assert_eq!(sender.sees(&[first, first, second], 20), [(10, Degraded)]);
}

#[test]
fn a_failover_at_the_moment_of_an_alert_is_no_outage() {
    let mut sender = Sender::new();
    sender.sees(&[LOST], 9);
    assert_eq!(sender.sees(&[LOST, OUTAGE], 1), [(1, Degraded)]);
    assert!(!sender.message(0).text.contains("DOWN"));
}

#[test]
fn flapping_at_any_period_is_told_in_a_few_messages_and_hides_no_outage() {
    for seconds in [1, 3, 7, 12, 30, 100, 400] {
        for other in [&[][..], &[SCRIPT]] {
            let mut sender = Sender::new();
            let cycle = |_| sender.sees(&[LOST], seconds).len() + sender.sees(other, seconds).len();
            let count: usize = (0..1800 / seconds).map(cycle).sum();
            assert!((1..=14).contains(&count), "{count} for {seconds} s and {other:?}");
            assert_eq!(sender.sees(&[OUTAGE], 10).last().unwrap().1, Down);
            assert_eq!(sender.sees(&[], 901).last().unwrap().1, Well);
        }
    }
}

#[test]
fn many_different_faults_are_bounded_too() {
    let mut sender = Sender::new();
    let fault = |nth: u32| sender.sees(&[(SCRIPT.0, &nth.to_string())], 12).len();
    assert_eq!((0..300).map(fault).sum::<usize>(), 31);
    assert!(matches!(sender.sees(&[OUTAGE], 10)[..], [(_, Down)]));
    sender.sees(&[], 400);
    assert_eq!(sender.state.alerts.alerts().len(), ALERTS_KEPT);
}

#[test]
fn after_a_silence_only_what_is_still_true_is_told() {
    let mut sender = Sender::new();
    let (author, message) = Default::default();
    sender.state.silence = Some(Silence { until_unix_ms: 101_000, author, message });
    assert_eq!(sender.sees(&[LOST, OUTAGE], 50), []);
    assert_eq!(sender.sees(&[LOST], 100), [(50, Degraded)]);
}

#[test]
fn a_member_without_a_quorum_says_that_it_is_its_own_view() {
    let mut sender = Sender::new();
    assert_eq!(sender.sees(&[NO_QUORUM, (Code::RoleStandby, "ds1")], 60), [(10, Down)]);
    let text = sender.message(0).text;
    assert!(text.contains("only the view of ds1") && !text.contains("role_standby"), "{text}");
}

#[test]
fn a_channel_is_retried_in_order_and_at_once_when_there_is_news() {
    let (mut sender, schedule, mail) = (Sender::new(), &mut Schedule::default(), &Channel::Mail);
    sender.sees(&[OUTAGE], 10);
    let expected = [4, 5, 7, 11, 19, 35, 65].map(|second| (second, 1));
    assert_eq!(sender.tries(schedule, mail, Attempt::Failed, 65), expected);
    sender.sees(&[], 5);
    assert_eq!(sender.tries(schedule, mail, Attempt::Delivered, 100), [(1, 1), (2, 2)]);
    sender.sees(&[LOST], 10);
    sender.sees(&[], 5);
    assert_eq!(sender.tries(schedule, mail, Attempt::Refused, 400), [(1, 3), (2, 4), (302, 4)]);
    sender.seconds += 86_400;
    assert_eq!(sender.tries(schedule, mail, Attempt::Failed, 10), []);
}

#[test]
fn alertmanager_is_reminded_only_while_the_alert_fires() {
    let (mut sender, schedule) = (Sender::new(), &mut Schedule::default());
    let manager = &Channel::Post(PostFormat::Alertmanager, "http://a".into());
    sender.sees(&[LOST], 10);
    assert_eq!(sender.tries(schedule, manager, Attempt::Delivered, 100), [(4, 1), (64, 1)]);
    sender.sees(&[], 5);
    assert_eq!(sender.tries(schedule, manager, Attempt::Delivered, 100), [(1, 2)]);
}

#[test]
fn only_a_director_with_a_quorum_asks_the_others_and_a_witness_is_asked_last() {
    let mut state = State { members: crate::fixtures::directors(4, ALERTS), ..State::default() };
    state.members.get_mut(&NodeId(1)).unwrap().role = Role::Witness;
    let asked = |sender, channel: &Channel, has_quorum| {
        let all = candidates(&state, NodeId(sender), channel, has_quorum, |node, _| node.0 != 4);
        Vec::from_iter(all.iter().map(|next| (next.node.0, next.on_failure == Attempt::Failed)))
    };
    assert_eq!(asked(3, &Channel::Mail, true), [(3, true), (2, true), (1, false)]);
    assert_eq!(asked(3, &Channel::Fifo(String::new()), true), [(3, true), (2, true)]);
    assert_eq!(asked(3, &Channel::Mail, false), [(3, true)]);
    assert_eq!(asked(1, &Channel::Mail, true), [(1, true)]);
}

#[test]
fn a_script_gets_all_of_its_configured_time() {
    let settings = Alerts { notify_timeout_ms: Some(90_000), ..Alerts::default() };
    let script = Script { command: "page".to_owned(), user: None, group: None };
    assert!(Channel::Script(script).time_limit(&settings) > Duration::from_secs(90));
}
