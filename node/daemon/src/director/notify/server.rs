//! State changes of real servers and quorums, which the health thread sends to the notify thread.

use std::sync::Arc;

use leasehold_dataplane::checker::{Cause, Event, RealServerState, Subject};
use leasehold_model::{Alerts, Epoch};
use leasehold_node_config::document::{MAX_DESTINATIONS, MAX_SERVICES};
use leasehold_raft::clock::unix_ms;
use leasehold_raft::state::EventKind;
use serde::Serialize;

use super::notification::{Call, Key, MailContent, Notification, NotificationKind, environment};
use super::queue::Queue;
use crate::member::events::Reporter;

/// The capacity of the change queue. There is room for two changes per server, even with the
/// maximum number of real and virtual servers. So nothing is lost if a whole site goes down and
/// comes back. A change takes about 300 bytes.
pub(super) const QUEUE_CAPACITY: usize = 2 * (MAX_DESTINATIONS + MAX_SERVICES);

/// The maximum length of a reason in the event journal, in bytes.
const REASON_MAX: usize = 200;

/// A state change of a real server or quorum, with its cause, epoch and time.
#[derive(Clone, Debug)]
pub(crate) struct ServerChange {
    pub(crate) event: Event,
    /// The cause as human-readable text.
    pub(crate) cause: String,
    /// The epoch of the lease under which this director serves the virtual server. 0 if this
    /// director does not serve the virtual server.
    pub(crate) epoch: Epoch,
    unix_ms: u64,
}

/// The health thread's end of the queue, which never blocks. Dropping it closes the queue.
pub(crate) struct ServerChangeSender(Arc<Queue<ServerChange>>);

/// The notify thread's end of the queue.
pub(crate) type ServerChanges = Arc<Queue<ServerChange>>;

pub(crate) fn server_changes() -> (ServerChangeSender, ServerChanges) {
    let queue = Queue::new("real server event", QUEUE_CAPACITY);
    (ServerChangeSender(queue.clone()), queue)
}

impl ServerChangeSender {
    pub(crate) fn push(&self, change: ServerChange) {
        self.0.push(change);
    }
}

impl Drop for ServerChangeSender {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The JSON body that is posted to webhooks.
#[derive(Serialize)]
struct Post<'a> {
    cluster: &'a str,
    node: &'a str,
    kind: &'static str,
    virtual_server: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    real_server: Option<&'a str>,
    state: &'static str,
    epoch: u64,
    cause: &'a str,
    unix_ms: u64,
}

impl ServerChange {
    pub(crate) fn new(event: Event, cause: String, epoch: Epoch) -> Self {
        Self { event, cause, epoch, unix_ms: unix_ms() }
    }

    /// Records the change in the event journal. Every director runs the checks, so to avoid
    /// duplicates, a director records only changes of the virtual servers that it serves. Changes
    /// made by an operator are skipped, because the operator's command has its own event.
    pub(super) fn report(&self, reporter: &Reporter) {
        let Event { server: (service, protocol), subject, up, cause, .. } = &self.event;
        let is_recorded = match cause {
            Cause::State(standing) => *standing != RealServerState::Disabled,
            Cause::Quorum => true,
            Cause::Initial | Cause::Removed | Cause::GivenUp => false,
        };
        if !is_recorded || self.epoch == Epoch::default() {
            return;
        }
        let virtual_server = service.name(*protocol);
        let up = *up;
        reporter.report(|node| match subject {
            Subject::VirtualServer => EventKind::VirtualServer { node, virtual_server, up },
            Subject::RealServer(address) => {
                let reason = self.cause[..self.cause.floor_char_boundary(REASON_MAX)].to_owned();
                EventKind::RealServer {
                    node,
                    virtual_server,
                    real_server: address.to_string(),
                    up,
                    reason,
                }
            }
        });
    }

    pub(super) fn notification(&self, cluster: &str, node: &str, alerts: &Alerts) -> Notification {
        let Self { event, cause, epoch, unix_ms } = self;
        let (service, protocol) = &event.server;
        let virtual_server = service.name(*protocol);
        let (kind, real_server) = match event.subject {
            Subject::RealServer(address) => ("RS", Some(address.to_string())),
            Subject::VirtualServer => ("VS", None),
        };
        let state = if event.up { "UP" } else { "DOWN" };
        let post = Post {
            cluster,
            node,
            kind,
            virtual_server: &virtual_server,
            real_server: real_server.as_deref(),
            state,
            epoch: epoch.0,
            cause,
            unix_ms: *unix_ms,
        };
        let json =
            serde_json::to_string(&post).expect("strings and numbers always serialise to JSON");
        let mut env = environment([
            ("EPOCH", epoch.0.to_string()),
            ("KIND", kind.to_owned()),
            ("VIRTUAL_SERVER", virtual_server),
            ("STATE", state.to_owned()),
            ("NODE", node.to_owned()),
            ("CLUSTER", cluster.to_owned()),
            ("CAUSE", cause.clone()),
        ]);
        env.extend(real_server.map(|address| ("LEASEHOLD_REAL_SERVER".to_owned(), address)));
        Notification {
            key: Key::Server(event.server.clone(), event.subject),
            state,
            kind: if event.is_last() { NotificationKind::Removed } else { NotificationKind::State },
            line: event.to_string(),
            scripts: self.script().into_iter().collect(),
            env,
            json,
            mail: self.mail(cluster, node, alerts),
            node: node.to_owned(),
        }
    }

    fn script(&self) -> Option<Call> {
        let setting = match (self.event.subject, self.event.up) {
            (Subject::RealServer(_), true) => "notify_up",
            (Subject::RealServer(_), false) => "notify_down",
            (Subject::VirtualServer, true) => "quorum_up",
            (Subject::VirtualServer, false) => "quorum_down",
        };
        let script = self.event.script.clone()?;
        Some(Call { is_retried: false, setting, script, arguments: Vec::new() })
    }

    /// By default, mail is sent for real servers but not for virtual servers. keepalived does the
    /// same (`validate_check_config` in `check_data.c`).
    fn mail(&self, cluster: &str, node: &str, alerts: &Alerts) -> Option<MailContent> {
        let event = &self.event;
        let default = event.subject != Subject::VirtualServer;
        if !event.smtp_alert.or(alerts.smtp_alert_checker).unwrap_or(default) {
            return None;
        }
        let body = format!(
            "{event} at director {node} of cluster {cluster}.\r\nWhy: {}\r\nEpoch: {}\r\n",
            self.cause, self.epoch.0,
        );
        Some(MailContent { subject: event.mail_subject(), body })
    }
}
