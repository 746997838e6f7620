//! Formats an event as one line of text.

use leasehold_model::Cause;
use leasehold_raft_core::state::{Event, EventKind, Move, OperatorAction, Outage, Precision};
use serde::Serialize;

use crate::placement::span;

/// A line lists at most this many instances, followed by the number of the rest.
const NAMED_MAX: usize = 3;

/// An event with its level and text, as the API returns it.
#[derive(Debug, Serialize)]
pub struct DescribedEvent<'a> {
    #[serde(flatten)]
    pub event: &'a Event,
    pub level: Level,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// A planned change, or a recovery.
    Info,
    /// Something failed.
    Warning,
    /// Clients were, or are, without service.
    Error,
}

#[must_use]
pub fn describe_event(event: &Event) -> DescribedEvent<'_> {
    let (level, text) = match &event.what {
        EventKind::Moved(moved) => (level(moved), describe_move(moved, event)),
        EventKind::Lapsed { instances, node, closed_ms } => (
            Level::Error,
            format!("{}: {node} {}", names(instances), describe_lapse(event, *closed_ms)),
        ),
        EventKind::MemberLost { node, stopped: true } => {
            (Level::Info, format!("{node} was stopped"))
        }
        EventKind::MemberLost { node, stopped: false } => {
            (Level::Warning, format!("{node} is unreachable"))
        }
        EventKind::MemberBack { node } => (Level::Info, format!("{node} is back")),
        EventKind::QuorumLost { node, reached, voters } => {
            let but = if *reached > *voters / 2 { ", but no leader" } else { "" };
            (
                Level::Error,
                format!("{node} has no quorum: it reaches {reached} of {voters} voters{but}"),
            )
        }
        EventKind::QuorumBack { node, lost_ms } => {
            (Level::Info, format!("{node} has a quorum again, after {}", precise_span(*lost_ms)))
        }
        EventKind::RealServer { node, virtual_server, real_server, up, reason } => {
            let subject = format!("real server {real_server} of {virtual_server}");
            match up {
                true => (Level::Info, format!("{subject} is up as seen from {node}")),
                false => {
                    (Level::Warning, format!("{subject} is down as seen from {node}: {reason}"))
                }
            }
        }
        EventKind::VirtualServer { node, virtual_server, up: true } => {
            (Level::Info, format!("{virtual_server} has enough real servers again on {node}"))
        }
        EventKind::VirtualServer { node, virtual_server, up: false } => {
            (Level::Error, format!("{virtual_server} has too few real servers on {node}"))
        }
        EventKind::Path { node, voter, path, up: true } => {
            (Level::Info, format!("{node} reaches {voter} over {path} again"))
        }
        EventKind::Path { node, voter, path, up: false } => {
            (Level::Warning, format!("{node} does not reach {voter} over {path}"))
        }
        EventKind::Repaired { node, repair } => (Level::Warning, format!("{node}: {repair}")),
        EventKind::Fork { node, finding } | EventKind::AddressConflict { node, finding, .. } => {
            (Level::Error, format!("{node}: {finding}"))
        }
        EventKind::NotifyFailed { node, finding, .. } => {
            (Level::Warning, format!("{node}: {finding}"))
        }
        EventKind::PauseExpired => (Level::Info, "the pause has expired".to_owned()),
        EventKind::Omitted { node, count } => {
            (Level::Warning, format!("{node}: events came too fast to record; {count} omitted"))
        }
        EventKind::Asked { author, act } => {
            (Level::Info, describe_act(author.as_deref().unwrap_or("an operator"), act))
        }
        EventKind::Revised { revision, author, message, summary, .. } => {
            let author = author.as_deref().unwrap_or("an operator");
            let mut text = format!("{author} applied revision {revision}");
            let about = if message.is_empty() { summary } else { message };
            if !about.is_empty() {
                text += &format!(": {about}");
            }
            (Level::Info, text)
        }
    };
    // Revision messages and script output must not inject line breaks or terminal escapes.
    DescribedEvent { event, level, text: text.replace(char::is_control, " ") }
}

/// Formats the time of day, as in `03:12:04 UTC`.
#[must_use]
pub fn time_of_day(unix_ms: u64) -> String {
    let seconds = unix_ms / 1000 % 86_400;
    format!("{:02}:{:02}:{:02} UTC", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

fn level(moved: &Move) -> Level {
    match moved.cause {
        _ if moved.shared && moved.to.is_some() => Level::Info,
        _ if moved.to.is_none() && (moved.last || !moved.shared) => Level::Error,
        Cause::Expired
        | Cause::DaemonDied
        | Cause::Unserviceable
        | Cause::ClientCheckFailed
        | Cause::Yielded => Level::Warning,
        Cause::Created
        | Cause::Stopped
        | Cause::Moved
        | Cause::Drained
        | Cause::Preempted
        | Cause::Balanced => Level::Info,
    }
}

/// The length of an outage, such as "about 1.2 s".
#[must_use]
pub fn describe_outage(outage: Outage) -> String {
    let qualifier = match outage.precision {
        Precision::AtLeast => "at least ",
        Precision::About => "about ",
        Precision::Exact => "",
    };
    format!("{qualifier}{}", precise_span(outage.ms))
}

fn describe_lapse(event: &Event, closed_ms: u64) -> String {
    let length = event.outage().map_or_else(|| precise_span(closed_ms), describe_outage);
    // A holder knows when its own lease ended, but not when a cloud took its address.
    let is_detached = event.account.precision == Some(Precision::AtLeast);
    let missing = if is_detached { "its cloud address" } else { "a lease" };
    format!("resumed serving after {length} without {missing}")
}

/// The journal's name for whichever member held a lease before `recover`.
const LOST: &str = "node 0";

fn describe_move(moved: &Move, event: &Event) -> String {
    let names = names(&moved.instances);
    let from = moved.from.as_deref().map(|from| if from == LOST { "a lost member" } else { from });
    let mut text = match (from, &moved.to) {
        (_, Some(to)) if moved.shared => return format!("{to} started serving {names}"),
        (Some(from), None) if moved.last => {
            format!("{from} stopped serving {names}, and no director is left")
        }
        (Some(from), None) if moved.shared => format!("{from} stopped serving {names}"),
        (Some(from), Some(to)) if from == to => format!("{names} restarted on {to}"),
        (Some(from), Some(to)) => format!("{names} moved from {from} to {to}"),
        (Some(from), None) => format!("{names} stopped on {from}, and no director took over"),
        (None, Some(to)) => format!("{names} started on {to}"),
        (None, None) => format!("{names} stayed without a holder"),
    };
    if let Some(outage) = event.outage() {
        // A holder that was no longer heard may have answered until its lease ended.
        let length = match (moved.cause, outage.precision) {
            (Cause::Expired, Precision::About) => format!("at most {}", precise_span(outage.ms)),
            _ => describe_outage(outage),
        };
        text += &format!(" (down for {length})");
    } else if let Some(silent_ms) = event.account.silent_ms {
        // A leader's estimate, from before format 10.
        let bound = if moved.cause == Cause::Expired { "up to " } else { "" };
        text += &format!(" (down for {bound}{})", precise_span(silent_ms));
    }
    let from = from.unwrap_or("the previous holder");
    let author = moved.author.as_deref().unwrap_or("an operator");
    let cause = match moved.cause {
        Cause::Created => "newly configured".to_owned(),
        Cause::Expired => "the lease expired".to_owned(),
        Cause::DaemonDied => format!("the daemon of {from} died"),
        Cause::Stopped => format!("{from} was stopped"),
        Cause::Moved => format!("requested by {author}"),
        Cause::Drained => format!("{author} drained {from}"),
        Cause::Preempted => "preempted".to_owned(),
        Cause::Balanced => "to balance the load".to_owned(),
        Cause::Yielded => "a router outside the cluster is master".to_owned(),
        Cause::Unserviceable => format!("{from} could not serve"),
        Cause::ClientCheckFailed => {
            format!("the client check failed on {from}, or its firewall stopped NAT")
        }
    };
    match &event.account.why {
        Some(why) => format!("{text}: {cause}; {why}"),
        None => format!("{text}: {cause}"),
    }
}

fn describe_act(author: &str, act: &OperatorAction) -> String {
    match act {
        OperatorAction::Move { instances, to } => {
            format!("{author} asked to move {} to {to}", names(instances))
        }
        OperatorAction::Unpin { instances } => format!("{author} unpinned {}", names(instances)),
        OperatorAction::Drain { node } => format!("{author} drained {node}"),
        OperatorAction::Undrain { node } => format!("{author} undrained {node}"),
        OperatorAction::Join { node } => format!("{node} joined the cluster"),
        OperatorAction::Promote { node } => format!("{author} promoted {node}"),
        OperatorAction::Demote { node } => format!("{author} demoted {node}"),
        OperatorAction::Remove { node } => format!("{author} removed {node} from the cluster"),
        OperatorAction::RealServer { virtual_server, real_server, word } => {
            format!("{author} changed real server {real_server} of {virtual_server}: {word}")
        }
        OperatorAction::Silence { until_unix_ms, message } => {
            format!("{author} silenced alerts until {}: {message}", time_of_day(*until_unix_ms))
        }
        OperatorAction::Confirm { revision } => format!("{author} confirmed revision {revision}"),
        OperatorAction::Overrule { fork } => {
            format!("{author} made this side the winner of the fork {fork}")
        }
        OperatorAction::SwitchFromKeepalived => {
            format!("{author} started the cutover from keepalived")
        }
        OperatorAction::AutoQuorum => format!("{author} made the quorum automatic"),
        OperatorAction::Quorum { dynamic: true } => format!("{author} made the quorum dynamic"),
        OperatorAction::Quorum { dynamic: false } => format!("{author} made the quorum fixed"),
        OperatorAction::Issue { credential } => format!("{author} issued {credential}"),
        OperatorAction::Revoke { credential } => format!("{author} revoked {credential}"),
        OperatorAction::Pause { duration_ms, message } => {
            let colon = if message.is_empty() { "" } else { ": " };
            format!("{author} paused moves for {}{colon}{message}", span(*duration_ms))
        }
        OperatorAction::Resume => format!("{author} ended the pause"),
        OperatorAction::EndSilence => format!("{author} turned alerts back on"),
        OperatorAction::Timing { timing, auto: false } => {
            format!("{author} set the timing to {timing}")
        }
        OperatorAction::Timing { timing, auto: true } => {
            format!("{author} set the timing to {timing}, based on measurements")
        }
    }
}

fn names(instances: &[String]) -> String {
    match instances.split_at_checked(NAMED_MAX) {
        Some((named, rest)) if !rest.is_empty() => {
            format!("{} and {} more", named.join(", "), rest.len())
        }
        Some(_) | None => instances.join(", "),
    }
}

/// Like [`span`], but with tenths of a second for durations from a second to a minute.
fn precise_span(ms: u64) -> String {
    match ms {
        1000..60_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        _ => span(ms),
    }
}
