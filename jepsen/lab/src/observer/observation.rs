//! The observer's records and their analysis: who replied when, outages, and duplicates.
//!
//! There are three signs that two directors serve one VIP. First, both reply to the same probe.
//! Second, a former holder replies after the other director took over, which is legitimate only if
//! the VIP was moved back (see [`Returns`]). Third, the directors share a MAC address, and one
//! probe gets two replies from that address.
//!
//! With a tap and the list of grants, any frame from a former holder is evidence too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use super::grants::{Grant, current_grant, explaining_epoch};
use super::tap::{Carried, Frame};
use crate::Mac;

/// A reply to a probe of the observer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reply {
    /// When the probe was sent.
    pub sent_ns: u64,
    /// When the kernel received the reply.
    pub received_ns: u64,
    /// The MAC address of the host that replied.
    pub mac: Mac,
}

/// An unsolicited announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// When the kernel received the announcement.
    pub received_ns: u64,
    /// The announced MAC address.
    pub mac: Mac,
}

/// Everything that was observed for one address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// When each probe was sent.
    pub sent_ns: Vec<u64>,
    /// The replies, in order of arrival.
    pub replies: Vec<Reply>,
    /// Gratuitous ARPs and unsolicited advertisements.
    pub claims: Vec<Announcement>,
    /// The frames that directors sent from the address, in order of arrival. Empty without a tap.
    pub frames: Vec<Frame>,
}

/// Everything that an observer recorded. Times are in nanoseconds of CLOCK_BOOTTIME.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// When the observation started.
    pub started_ns: u64,
    /// When the observation ended.
    pub ended_ns: u64,
    /// Frames that the kernel dropped because the observer was too slow: must be zero.
    pub frames_lost: u64,
    /// The record of each observed address.
    pub records: BTreeMap<IpAddr, Record>,
}

/// A series of consecutive replies from one director.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyRun {
    /// The director's MAC address.
    pub mac: Mac,
    /// When the first reply arrived.
    pub first_ns: u64,
    /// When the last reply arrived.
    pub last_ns: u64,
    /// The number of replies.
    pub replies: usize,
}

/// A period in which no host replied for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The address that got no replies.
    pub vip: IpAddr,
    /// The time of the last reply before the outage, or the start of the observation.
    pub from_ns: u64,
    /// The time of the first reply after the outage. `None` if the observation ended first.
    pub until_ns: Option<u64>,
    /// The outage's length. An unfinished outage counts until the end of the observation.
    pub length_ns: u64,
    /// The host that replied last before the outage.
    pub before: Option<Mac>,
    /// The host that replied first after the outage.
    pub after: Option<Mac>,
    /// The longest gap between probes during the outage. This gap may have inflated `length_ns`.
    pub probe_gap_ns: u64,
}

/// When a former holder may legitimately reply again after another director took over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returns<'a> {
    /// The test moved the address back at most this many times.
    AtMost(usize),
    /// The former holder may reply whenever it has one of these grants, however short. Any reply or
    /// tapped frame without a grant is a duplicate. The list must contain all grants of the
    /// address's group.
    Granted(&'a [Grant]),
}

/// The evidence that two directors answered for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DuplicateKind {
    /// Two MAC addresses replied to one probe.
    TwoAnswerers,
    /// A director replied after another had taken over, or without a grant.
    AfterTakeover,
    /// One MAC address replied twice to one probe.
    Twice,
    /// A director sent this kind of frame from the address while it had no grant.
    Ungranted(Carried),
}

/// A reply that proves that two directors answered for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// The kind of evidence.
    pub kind: DuplicateKind,
    /// The sender of the reply or frame.
    pub mac: Mac,
    /// The director that held the address.
    pub holder: Mac,
    /// When the probe was sent. For a tapped frame, the earliest time it can have been sent.
    pub sent_ns: u64,
    /// When the reply or frame arrived.
    pub received_ns: u64,
}

impl Observation {
    /// Splits the replies for `vip` into runs of consecutive replies from the same director.
    pub fn reply_runs(&self, vip: IpAddr) -> Vec<ReplyRun> {
        let mut reigns: Vec<ReplyRun> = Vec::new();
        for answer in self.replies(vip) {
            match reigns.last_mut() {
                Some(run) if run.mac == answer.mac => {
                    run.last_ns = answer.received_ns;
                    run.replies += 1;
                }
                Some(_) | None => reigns.push(ReplyRun {
                    mac: answer.mac,
                    first_ns: answer.received_ns,
                    last_ns: answer.received_ns,
                    replies: 1,
                }),
            }
        }
        reigns
    }

    /// The evidence that two directors served `vip`. Each reply or frame is listed once.
    pub fn duplicates(&self, vip: IpAddr, returns: Returns<'_>) -> Vec<Duplicate> {
        let mut found = Vec::new();
        let mut answered: BTreeMap<u64, Mac> = BTreeMap::new();
        let mut seen: BTreeSet<Mac> = BTreeSet::new();
        let mut holder: Option<Mac> = None;
        let (mut returned, mut epoch) = (0, 0);
        for answer in self.replies(vip) {
            let held_by = holder.unwrap_or(answer.mac);
            let mut report = |kind, holder| {
                let Reply { sent_ns, received_ns, mac } = *answer;
                found.push(Duplicate { kind, mac, holder, sent_ns, received_ns });
            };
            let first = answered.insert(answer.sent_ns, answer.mac);
            match first {
                None => {}
                Some(first_mac) if first_mac == answer.mac => {
                    report(DuplicateKind::Twice, first_mac);
                    continue;
                }
                Some(first_mac) => report(DuplicateKind::TwoAnswerers, first_mac),
            }
            let is_return = !seen.insert(answer.mac) && held_by != answer.mac;
            let allowed = match returns {
                Returns::AtMost(limit) => !is_return || returned < limit,
                Returns::Granted(grants) => {
                    let between = (answer.sent_ns, answer.received_ns);
                    let explained = explaining_epoch(grants, answer.mac, epoch, between);
                    epoch = explained.unwrap_or(epoch);
                    explained.is_some()
                }
            };
            if allowed {
                returned += usize::from(is_return);
                holder = Some(answer.mac);
            } else if first.is_none() {
                // A second reply to the same probe was already reported above.
                report(DuplicateKind::AfterTakeover, held_by);
            }
        }
        if let Returns::Granted(grants) = returns {
            found.extend(self.ungranted_frames(vip, grants));
        }
        found
    }

    fn ungranted_frames(&self, vip: IpAddr, grants: &[Grant]) -> Vec<Duplicate> {
        let frames = self.record(vip).into_iter().flat_map(|record| &record.frames);
        let ungranted = |frame: &Frame| {
            let Frame { earliest_ns: sent_ns, received_ns, mac, carried } = *frame;
            explaining_epoch(grants, mac, 0, (sent_ns, received_ns)).is_none().then(|| {
                let holder = current_grant(grants, sent_ns).and_then(|grant| grant.holder);
                let kind = DuplicateKind::Ungranted(carried);
                Duplicate { kind, mac, holder: holder.unwrap_or(mac), sent_ns, received_ns }
            })
        };
        frames.filter_map(ungranted).collect()
    }

    /// The number of duplicates over all addresses.
    pub fn duplicates_total(&self, returns: Returns<'_>) -> usize {
        self.records.keys().map(|vip| self.duplicates(*vip, returns).len()).sum()
    }

    /// Announcements that one director sent during another director's [`ReplyRun`].
    pub fn stray_claims(&self, vip: IpAddr) -> Vec<Announcement> {
        let reigns = self.reply_runs(vip);
        let strays = |claim: &&Announcement| {
            reigns.iter().any(|run| {
                run.mac != claim.mac
                    && run.first_ns < claim.received_ns
                    && claim.received_ns < run.last_ns
            })
        };
        self.record(vip)
            .map_or_else(Vec::new, |record| record.claims.iter().filter(strays).copied().collect())
    }

    /// The longest gap between two replies. Gaps that ended before `fault_ns` are ignored. Returns
    /// `None` if there was never a reply, or if the observation ended before `fault_ns`.
    pub fn outage(&self, vip: IpAddr, fault_ns: u64) -> Option<Outage> {
        let answers = self.replies(vip);
        let last = *answers.last()?;
        let gaps = answers.windows(2).map(|pair| (pair[0], Some(pair[1])));
        let (before, after) = gaps
            .chain([(last, None)])
            .filter(|(_, after)| after.map_or(self.ended_ns, |a| a.received_ns) >= fault_ns)
            .max_by_key(|(before, after)| {
                after.map_or(self.ended_ns, |a| a.received_ns).saturating_sub(before.received_ns)
            })?;
        let from_ns = before.received_ns;
        let until_ns = after.map(|answer| answer.received_ns);
        let end_ns = until_ns.unwrap_or(self.ended_ns);
        Some(Outage {
            vip,
            from_ns,
            until_ns,
            length_ns: end_ns.saturating_sub(from_ns),
            before: Some(before.mac),
            after: after.map(|answer| answer.mac),
            probe_gap_ns: self.probe_gap_ns(vip, from_ns, end_ns),
        })
    }

    /// The longest outage of any address. An address with no replies counts as down from the start.
    pub fn worst_outage(&self, fault_ns: u64) -> Option<Outage> {
        let of = |vip: &IpAddr| {
            self.outage(*vip, fault_ns).or_else(|| {
                let (from_ns, ended_ns) = (self.started_ns, self.ended_ns);
                self.replies(*vip).is_empty().then(|| Outage {
                    vip: *vip,
                    from_ns,
                    until_ns: None,
                    length_ns: ended_ns.saturating_sub(from_ns),
                    before: None,
                    after: None,
                    probe_gap_ns: self.probe_gap_ns(*vip, from_ns, ended_ns),
                })
            })
        };
        self.records.keys().filter_map(of).max_by_key(|outage| outage.length_ns)
    }

    /// The longest gap between two probes of `vip` in an interval. This is the observer's
    /// resolution: shorter outages cannot be measured.
    pub fn probe_gap_ns(&self, vip: IpAddr, from_ns: u64, until_ns: u64) -> u64 {
        let Some(record) = self.record(vip) else { return until_ns.saturating_sub(from_ns) };
        let inside = record.sent_ns.iter().copied().filter(|at| (from_ns..=until_ns).contains(at));
        let instants: Vec<u64> = [from_ns].into_iter().chain(inside).chain([until_ns]).collect();
        instants.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or(0)
    }

    /// The last reply for `vip`.
    pub fn last_reply(&self, vip: IpAddr) -> Option<Reply> {
        self.replies(vip).last().copied()
    }

    fn record(&self, vip: IpAddr) -> Option<&Record> {
        self.records.get(&vip)
    }

    fn replies(&self, vip: IpAddr) -> &[Reply] {
        self.record(vip).map_or(&[], |record| &record.replies)
    }
}

impl fmt::Display for DuplicateKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DuplicateKind::TwoAnswerers => {
                f.write_str("replies to a probe that another host answered")
            }
            DuplicateKind::AfterTakeover => f.write_str("replies after a takeover"),
            DuplicateKind::Twice => f.write_str("repeated replies to the same probe"),
            DuplicateKind::Ungranted(carried) => write!(f, "{carried} without a grant"),
        }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let milliseconds = |ns: u64| ns as f64 / 1e6;
        write!(f, "{}: no reply for {:.1} ms", self.vip, milliseconds(self.length_ns))?;
        if self.until_ns.is_none() {
            write!(f, ", still down at the end")?;
        }
        write!(f, " (longest gap between probes {:.1} ms)", milliseconds(self.probe_gap_ns))
    }
}
