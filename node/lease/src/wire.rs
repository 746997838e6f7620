//! Converts renewals and promises to and from their protobuf form.

use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use leasehold_proto::peer::{HistoryPosition, VoterPromise, VoterRenewal};
use leasehold_raft::lease::{Clearance, Promise, Renewal, RenewalId};

pub(crate) fn encode_renewal(renewal: &Renewal, history: Option<HistoryPosition>) -> VoterRenewal {
    let ago_ms = |node| u64::try_from(renewal.last_heard.get(node)?.as_millis()).ok();
    VoterRenewal {
        incarnation: renewal.id.incarnation,
        sent: renewal.id.sent.0,
        waited: renewal.clearance.waited,
        cleared: renewal.clearance.cleared,
        applied: renewal.applied,
        is_well: renewal.is_well,
        suspects: renewal.suspects.iter().map(|node| node.0).collect(),
        last_heard_ms: renewal.suspects.iter().map(|node| ago_ms(node).unwrap_or(0)).collect(),
        history,
    }
}

pub(crate) fn decode_renewal(renewal: VoterRenewal) -> Renewal {
    let VoterRenewal { incarnation, sent, waited, cleared, applied, is_well, .. } = renewal;
    let suspects = || renewal.suspects.iter().copied().map(NodeId);
    let heard = suspects().zip(&renewal.last_heard_ms).filter(|(_, ms)| **ms > 0);
    Renewal {
        id: RenewalId { incarnation, sent: BootNanos(sent) },
        clearance: Clearance { waited, cleared },
        applied,
        is_well,
        suspects: suspects().collect(),
        last_heard: heard.map(|(node, ms)| (node, Duration::from_millis(*ms))).collect(),
    }
}

pub(crate) fn encode_promise(promise: Promise, history: Option<HistoryPosition>) -> VoterPromise {
    let Promise { renewal, must_know, clearance: Clearance { waited, cleared } } = promise;
    let RenewalId { incarnation, sent } = renewal;
    VoterPromise { incarnation, sent: sent.0, waited, cleared, must_know, history }
}

pub(crate) fn decode_promise(promise: VoterPromise) -> Promise {
    let VoterPromise { incarnation, sent, waited, cleared, must_know, .. } = promise;
    let renewal = RenewalId { incarnation, sent: BootNanos(sent) };
    Promise { renewal, must_know, clearance: Clearance { waited, cleared } }
}
