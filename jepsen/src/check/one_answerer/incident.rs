//! Merges closely spaced violations of one kind into one incident.

use std::net::IpAddr;

use crate::check::{Violation, ms};
use crate::history::Nanos;

/// Proofs further apart than this are reported as separate incidents.
const QUIET_NS: Nanos = 1_000_000_000;

/// A series of proofs that the same two directors replied at the same time.
#[derive(Debug)]
pub(super) struct Incident {
    /// The two directors, sorted by name.
    who: [String; 2],
    first_ns: Nanos,
    last_ns: Nanos,
    proofs: usize,
    /// The description of the first proof.
    what: String,
}

/// A period in which two directors replied for a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overlap {
    pub vip: IpAddr,
    /// The first probe that both directors answered. The period ends after one second without such
    /// a probe.
    pub first_ns: Nanos,
    pub last_ns: Nanos,
    pub probes: usize,
}

impl Incident {
    pub(super) fn to_overlap(&self, vip: IpAddr) -> Overlap {
        let Incident { first_ns, last_ns, proofs: probes, .. } = *self;
        Overlap { vip, first_ns, last_ns, probes }
    }
}

/// Adds a proof to a recent incident, or starts a new incident. The proofs for each pair of
/// directors must be added in time order.
pub(super) fn add(
    incidents: &mut Vec<Incident>,
    mut who: [String; 2],
    at_ns: Nanos,
    what: impl FnOnce() -> String,
) {
    who.sort_unstable();
    let mut recent = incidents.iter_mut().rev();
    if let Some(incident) = recent.find(|candidate| candidate.who == who)
        && at_ns.saturating_sub(incident.last_ns) <= QUIET_NS
    {
        incident.last_ns = at_ns.max(incident.last_ns);
        incident.proofs += 1;
        return;
    }
    let (first_ns, last_ns) = (at_ns, at_ns);
    incidents.push(Incident { who, first_ns, last_ns, proofs: 1, what: what() });
}

impl From<Incident> for Violation {
    fn from(incident: Incident) -> Violation {
        let Incident { first_ns, last_ns, proofs, what, .. } = incident;
        let times = if proofs == 1 {
            String::new()
        } else {
            format!(" (the first of {proofs} cases in {})", ms(last_ns - first_ns))
        };
        Violation::new(first_ns, format!("{what}{times}"))
    }
}
