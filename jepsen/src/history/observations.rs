//! Observations from outside the cluster: replies on the network, and the members' lease reports.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_lab::observer::observation::{Announcement, Reply};
use leasehold_lab::{Carried, Frame, Observation};
use serde::{Deserialize, Serialize};

use super::setup::mac_text;
use super::{LineError, Nanos, RealServerTrial, StreamTrial, WayOut};

/// The maximum number of timestamps in one line of the file.
const INSTANTS_PER_LINE: usize = 256;

/// All observations of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    /// The results of ARP and neighbour discovery probes, by the observer's name.
    pub neighbours: BTreeMap<String, Observation>,
    /// The results of echo probes, sent as a client would. Their replies identify no director.
    pub echoes: BTreeMap<String, Observation>,
    /// The members' lease reports, in the order in which they were read.
    pub reports: Vec<LeaseReport>,
    /// The members' applied states, in the order in which they were read.
    pub states: Vec<StateReport>,
    pub ways_out: Vec<WayOut>,
    pub real_servers: Vec<RealServerTrial>,
    pub streams: Vec<StreamTrial>,
}

/// A member's applied state, as its status shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateReport {
    pub seen_ns: Nanos,
    pub node: String,
    pub cluster: String,
    pub applied: u64,
    /// The parts of the state, by name.
    pub facts: BTreeMap<String, Fact>,
    /// Whether the member's health says that it has lost a fork.
    pub names_a_fork: bool,
    /// The member says that it may be out of date, so it may leave out the holders.
    #[serde(default)]
    pub may_be_outdated: bool,
}

/// A part of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    /// A log index since which the part has not changed.
    pub since: u64,
    pub value: String,
}

/// A member's report about a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseReport {
    /// When the member made the report or, if that is unknown, when the report was read.
    pub seen_ns: Nanos,
    pub source: Source,
    pub word: LeaseEvent,
    pub group: String,
    pub epoch: u64,
    pub holder: String,
}

/// The source of a report: a member, a run of its daemon, and a channel.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Source {
    pub node: String,
    /// Counts the starts of the member's daemon. A restarted daemon applies its log again, and may
    /// therefore report old epochs again.
    pub run: u64,
    /// `status`, `log`, `cleared` or `notify`. Reports are ordered within a channel, but not across channels.
    pub channel: String,
}

/// What a lease report states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LeaseEvent {
    /// A member reports a grant that it has applied. The report may be repeated.
    Holds,
    /// A member has acted on the grant, so it takes all older epochs to have ended.
    Cleared,
    /// The holder began to serve, at its first confirmed renewal. Reported once per epoch.
    Serves,
    /// The holder reports that it has stopped serving.
    Ended,
}

impl Observations {
    /// Formats the observations as JSON lines.
    #[must_use]
    pub fn to_lines(&self) -> String {
        let mut out = String::new();
        for (medium, observers) in
            [(Medium::Neighbours, &self.neighbours), (Medium::Echoes, &self.echoes)]
        {
            for (by, seen) in observers {
                for line in lines_of(by, medium, seen) {
                    push(&mut out, &line);
                }
            }
        }
        for report in &self.reports {
            push(&mut out, &Line::Report(report.clone()));
        }
        for state in &self.states {
            push(&mut out, &Line::State(state.clone()));
        }
        for way_out in &self.ways_out {
            push(&mut out, &Line::WayOut(way_out.clone()));
        }
        for trial in &self.real_servers {
            push(&mut out, &Line::RealServer(trial.clone()));
        }
        for trial in &self.streams {
            push(&mut out, &Line::Streams(trial.clone()));
        }
        out
    }

    /// Parses the output of [`to_lines`](Self::to_lines).
    ///
    /// # Errors
    /// If a line can't be parsed. The error names the first such line, and the reason.
    pub fn from_lines(text: &str) -> Result<Observations, LineError> {
        let mut read = Observations::default();
        for (number, line) in (1..).zip(text.lines()) {
            let line =
                serde_json::from_str(line).map_err(|error| LineError::new(number, &error))?;
            read.add(line);
        }
        let observers = read.neighbours.values_mut().chain(read.echoes.values_mut());
        for record in observers.flat_map(|seen| seen.records.values_mut()) {
            record.frames.sort_unstable();
        }
        Ok(read)
    }

    fn add(&mut self, line: Line) {
        match line {
            Line::Witness { by, medium, started_ns, ended_ns, frames_lost } => {
                let seen = self.seen(medium, by);
                (seen.started_ns, seen.ended_ns) = (started_ns, ended_ns);
                seen.frames_lost = frames_lost;
            }
            Line::Asked { by, medium, vip, sent_ns } => {
                self.seen(medium, by).records.entry(vip).or_default().sent_ns.extend(sent_ns);
            }
            Line::Answered { by, medium, vip, mac, times_ns } => {
                let answers = times_ns.into_iter().map(|[sent_ns, received_ns]| Reply {
                    sent_ns,
                    received_ns,
                    mac,
                });
                self.seen(medium, by).records.entry(vip).or_default().replies.extend(answers);
            }
            Line::Claimed { by, medium, vip, mac, times_ns } => {
                let claims =
                    times_ns.into_iter().map(|received_ns| Announcement { received_ns, mac });
                self.seen(medium, by).records.entry(vip).or_default().claims.extend(claims);
            }
            Line::Sent { by, medium, vip, mac, carried, times_ns } => {
                let frames = times_ns.into_iter().map(|[earliest_ns, received_ns]| Frame {
                    received_ns,
                    earliest_ns,
                    mac,
                    carried,
                });
                self.seen(medium, by).records.entry(vip).or_default().frames.extend(frames);
            }
            Line::State(state) => self.states.push(state),
            Line::WayOut(way_out) => self.ways_out.push(way_out),
            Line::RealServer(trial) => self.real_servers.push(trial),
            Line::Streams(trial) => self.streams.push(trial),
            Line::Report(report) => self.reports.push(report),
        }
    }

    fn seen(&mut self, medium: Medium, by: String) -> &mut Observation {
        match medium {
            Medium::Neighbours => self.neighbours.entry(by).or_default(),
            Medium::Echoes => self.echoes.entry(by).or_default(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Medium {
    Neighbours,
    Echoes,
}

/// A line of the file. Timestamps arrive about every millisecond, so one line holds many timestamps
/// of the same kind and director.
#[derive(Serialize, Deserialize)]
#[serde(tag = "line", rename_all = "lowercase")]
enum Line {
    Witness {
        by: String,
        medium: Medium,
        started_ns: Nanos,
        ended_ns: Nanos,
        frames_lost: u64,
    },
    Asked {
        by: String,
        medium: Medium,
        vip: IpAddr,
        sent_ns: Vec<Nanos>,
    },
    Answered {
        by: String,
        medium: Medium,
        vip: IpAddr,
        #[serde(with = "mac_text")]
        mac: leasehold_lab::Mac,
        times_ns: Vec<[Nanos; 2]>,
    },
    Claimed {
        by: String,
        medium: Medium,
        vip: IpAddr,
        #[serde(with = "mac_text")]
        mac: leasehold_lab::Mac,
        times_ns: Vec<Nanos>,
    },
    Sent {
        by: String,
        medium: Medium,
        vip: IpAddr,
        #[serde(with = "mac_text")]
        mac: leasehold_lab::Mac,
        #[serde(with = "CarriedForm")]
        carried: Carried,
        times_ns: Vec<[Nanos; 2]>,
    },
    #[serde(rename = "told")]
    Report(LeaseReport),
    State(StateReport),
    WayOut(WayOut),
    RealServer(RealServerTrial),
    Streams(StreamTrial),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Carried", rename_all = "lowercase")]
enum CarriedForm {
    Arp,
    Tcp(u16),
    Tickle(u16),
    Udp(u16),
    Other(u8),
}

fn lines_of(by: &str, medium: Medium, seen: &Observation) -> Vec<Line> {
    let by = || by.to_owned();
    let Observation { started_ns, ended_ns, frames_lost, ref records } = *seen;
    let mut lines = vec![Line::Witness { by: by(), medium, started_ns, ended_ns, frames_lost }];
    for (vip, record) in records {
        let vip = *vip;
        let asked = record.sent_ns.chunks(INSTANTS_PER_LINE);
        lines.extend(asked.map(|some| Line::Asked {
            by: by(),
            medium,
            vip,
            sent_ns: some.to_vec(),
        }));
        if record.sent_ns.is_empty() {
            // Write an empty entry, so that the record includes a VIP that was never probed.
            lines.push(Line::Asked { by: by(), medium, vip, sent_ns: Vec::new() });
        }
        for run in record.replies.chunk_by(|previous, next| previous.mac == next.mac) {
            lines.extend(run.chunks(INSTANTS_PER_LINE).map(|some| Line::Answered {
                by: by(),
                medium,
                vip,
                mac: some[0].mac,
                times_ns: some.iter().map(|answer| [answer.sent_ns, answer.received_ns]).collect(),
            }));
        }
        for run in record.claims.chunk_by(|previous, next| previous.mac == next.mac) {
            lines.extend(run.chunks(INSTANTS_PER_LINE).map(|some| Line::Claimed {
                by: by(),
                medium,
                vip,
                mac: some[0].mac,
                times_ns: some.iter().map(|claim| claim.received_ns).collect(),
            }));
        }
        let mut frames = record.frames.clone();
        frames.sort_by_key(|frame| (frame.mac, frame.carried));
        for run in
            frames.chunk_by(|frame, next| (frame.mac, frame.carried) == (next.mac, next.carried))
        {
            lines.extend(run.chunks(INSTANTS_PER_LINE).map(|some| Line::Sent {
                by: by(),
                medium,
                vip,
                mac: some[0].mac,
                carried: some[0].carried,
                times_ns: some.iter().map(|frame| [frame.earliest_ns, frame.received_ns]).collect(),
            }));
        }
    }
    lines
}

fn push(out: &mut String, line: &Line) {
    out.push_str(&serde_json::to_string(line).expect("an observation is always valid JSON"));
    out.push('\n');
}
