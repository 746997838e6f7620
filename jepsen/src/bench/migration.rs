//! Measures moving a VIP from a running keepalived pair to a cluster on the same network, and back.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::observer::observation::Reply;
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::{
    Grant, Host, LabError, Mac, Observation, Observer, Port, Result, Returns, Signal, now_ns,
};

use super::{spread, wait_out};

const VIP: &str = "192.168.1.100";
const VRID: u8 = 51;

/// Timeout for a takeover or a first lease, generous enough for a busy machine.
const SOON: Duration = Duration::from_secs(30);

/// How long to observe after each step. This covers several adverts and all announcements.
const AFTERMATH: Duration = Duration::from_secs(4);

/// The priorities of the keepalived pair, followed by the directors' lower priorities.
const MASTER: u8 = 150;
const BACKUP: u8 = 100;
const DIRECTORS: [u8; 3] = [90, 80, 70];

/// The most directors that a run may have: one for each priority in `DIRECTORS`.
pub const DIRECTORS_MAX: usize = DIRECTORS.len();

/// The steps of a round, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Join,
    StopBackup,
    StopMaster,
    Return,
}

impl Step {
    pub const ALL: [Step; 4] = [Step::Join, Step::StopBackup, Step::StopMaster, Step::Return];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Step::Join => "instance added to the cluster: keepalived stays master",
            Step::StopBackup => "keepalived's BACKUP stopped (SIGTERM)",
            Step::StopMaster => "keepalived's MASTER stopped (SIGTERM): the cluster takes over",
            Step::Return => "keepalived started again, priority 150: the cluster yields",
        }
    }
}

/// What the client saw of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Seen {
    /// The longest time without a reply from any host.
    pub outage_ms: f64,
    /// The longest pause between probes during that outage. This much of the outage may be the
    /// observer's fault.
    pub unasked_ms: f64,
    /// Probes answered by two directors of the cluster, or by a director that had lost the VIP.
    pub duplicates: usize,
    /// How often the VIP moved from one director of the cluster to another.
    pub moves: usize,
    /// Replies from the cluster while only keepalived should have replied.
    pub intruders: usize,
    /// The handover between keepalived and the cluster, if this step has one.
    pub handover: Option<Handover>,
}

impl Seen {
    /// Whether the cluster behaved correctly: no duplicate replies, no moves between directors, and
    /// no replies while keepalived was master.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.duplicates == 0 && self.moves == 0 && self.intruders == 0
    }
}

/// Measurements of a handover from the old holder to the new one.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Handover {
    /// From the old holder's last reply to the new holder's first; 0 if they overlapped.
    pub silence_ms: f64,
    /// From the new holder's first reply to the old holder's last; 0 if they did not overlap.
    pub both_ms: f64,
    /// Probes that both holders replied to.
    pub both: usize,
    /// Announcements between the old holder's last reply and the new holder's first.
    pub claims_between: usize,
    /// Announcements by the old holder after the new holder's first reply.
    pub claims_late: usize,
}

/// Runs the rounds on one cluster. Each round starts with a keepalived pair and an empty cluster
/// configuration.
///
/// # Errors
/// If keepalived or the cluster does not start, or does not take over the VIP.
pub fn run(
    binary: PathBuf,
    directors: usize,
    rounds: usize,
    mut report: impl FnMut(usize, Step, Seen),
) -> Result<Vec<(Step, Seen)>> {
    if !(1..=DIRECTORS_MAX).contains(&directors) {
        return Err(LabError::Argument(format!(
            "--directors must be between 1 and {DIRECTORS_MAX}, not {directors}"
        )));
    }
    let mut site = MigrationHosts::start(binary, directors)?;
    let mut all = Vec::new();
    for round in 1..=rounds {
        site.pair()?;
        for step in Step::ALL {
            let seen = site.take(step)?;
            report(round, step, seen);
            all.push((step, seen));
        }
        site.clear()?;
    }
    Ok(all)
}

/// Formats a table row for each step, with the minimum, median and maximum over all rounds.
#[must_use]
pub fn rows(all: &[(Step, Seen)]) -> Vec<String> {
    let row = |step: Step| {
        let seen: Vec<Seen> =
            all.iter().filter(|entry| entry.0 == step).map(|entry| entry.1).collect();
        let handovers: Vec<Handover> = seen.iter().filter_map(|round| round.handover).collect();
        let outages: Vec<f64> = seen.iter().map(|round| round.outage_ms).collect();
        let of = |figure: fn(&Handover) -> f64| {
            spread(&handovers.iter().map(figure).collect::<Vec<_>>())
        };
        let sum = |figure: fn(&Handover) -> usize| handovers.iter().map(figure).sum::<usize>();
        format!(
            "| {} | {} | {:.0} | {} | {} | {} | {} | {} | {} | {} | {} |",
            step.name(),
            spread(&outages),
            seen.iter().map(|round| round.unasked_ms).fold(0.0, f64::max),
            of(|handover| handover.silence_ms),
            of(|handover| handover.both_ms),
            sum(|handover| handover.both),
            sum(|handover| handover.claims_between),
            sum(|handover| handover.claims_late),
            seen.iter().map(|round| round.intruders).sum::<usize>(),
            seen.iter().map(|round| round.moves).sum::<usize>(),
            seen.iter().map(|round| round.duplicates).sum::<usize>(),
        )
    };
    Step::ALL.into_iter().map(row).collect()
}

/// The table heading for [`rows`].
pub const HEAD: &str = "| step | outage ms, min / median / max | longest observer pause, ms | \
    handover gap, ms | handover overlap, ms | probes answered by both | announcements in the gap \
    | late announcements by the old holder | cluster replies while keepalived is master | moves \
    in the cluster | duplicates in the cluster |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

struct MigrationHosts {
    vip: IpAddr,
    cluster: Cluster,
    hosts: [(Host, Port); 2],
    master: Option<Keepalived>,
    backup: Option<Keepalived>,
}

impl MigrationHosts {
    fn start(binary: PathBuf, directors: usize) -> Result<MigrationHosts> {
        let vip =
            VIP.parse().map_err(|_| LabError::Argument(format!("{VIP} is not an IP address")))?;
        let cluster =
            Cluster::start(&Plan { directors, logs_grants: true, ..Plan::as_shipped(binary) })?;
        let host = |name: &str, nth| -> Result<(Host, Port)> {
            let host = Host::new(name)?;
            let port = cluster.lan.attach(&host, "eth0", nth)?;
            Ok((host, port))
        };
        let hosts = [host("ka1", 61)?, host("ka2", 62)?];
        Ok(MigrationHosts { vip, cluster, hosts, master: None, backup: None })
    }

    fn observe(&self) -> Result<Observer> {
        self.cluster.lan.observe(&self.cluster.client, &[self.vip])
    }

    /// Starts the keepalived pair, and waits until its master replies for the VIP.
    fn pair(&mut self) -> Result<()> {
        let observer = self.observe()?;
        self.master = Some(Keepalived::start(&self.hosts[0].0, &keepalived("MASTER", MASTER))?);
        self.backup = Some(Keepalived::start(&self.hosts[1].0, &keepalived("BACKUP", BACKUP))?);
        observer.wait_for(self.vip, Some(self.hosts[0].1.mac), SOON)?;
        wait_out(AFTERMATH)
    }

    /// Removes the cluster's instance and the keepalived pair.
    fn clear(&mut self) -> Result<()> {
        self.cluster.apply_with("toml", "", &["--allow-empty"])?;
        let observer = self.observe()?;
        (self.master, self.backup) = (None, None);
        // A killed keepalived leaves its VIP bound.
        for (host, _) in &self.hosts {
            host.ip(&format!("addr flush to {VIP}/32 dev eth0"))?;
        }
        observer.wait_for_outage(self.vip, Duration::from_secs(1), SOON)
    }

    /// Does one step, and waits until it is over.
    fn take(&mut self, step: Step) -> Result<Seen> {
        let (vip, old) = (self.vip, self.hosts[0].1.mac);
        let observer = self.observe()?;
        observer.wait_for(vip, None, SOON)?;
        let from = now_ns();
        match step {
            Step::Join => {
                self.cluster.apply("toml", &leasehold(self.cluster.nodes().len())).map(drop)?
            }
            Step::StopBackup => stop(&mut self.backup)?,
            Step::StopMaster => {
                signal(self.master.as_ref())?;
                observer.wait_for_other(vip, old, SOON)?;
            }
            Step::Return => {
                let config = keepalived("MASTER", MASTER);
                self.master = Some(Keepalived::start(&self.hosts[0].0, &config)?);
                observer.wait_for(vip, Some(old), SOON)?;
            }
        }
        wait_out(AFTERMATH)?;
        let seen = observer.stop()?;
        match step {
            Step::StopMaster => self.master = None,
            Step::Join | Step::StopBackup | Step::Return => {}
        }
        self.judge(step, &seen, from)
    }

    fn judge(&self, step: Step, seen: &Observation, from: u64) -> Result<Seen> {
        let ours: BTreeSet<Mac> = self.cluster.nodes().iter().map(|node| node.port.mac).collect();
        let outage = seen.outage(self.vip, from);
        let (duplicates, moves) = within(seen, self.vip, &ours, &self.cluster.grants("VI_1")?);
        let mut result = Seen {
            outage_ms: outage.map_or(0.0, |gap| gap.length_ns as f64 / 1e6),
            unasked_ms: outage.map_or(0.0, |gap| gap.probe_gap_ns as f64 / 1e6),
            duplicates,
            moves,
            ..Seen::default()
        };
        let by = |mac: Mac| ours.contains(&mac);
        match step {
            Step::Join | Step::StopBackup => {
                let record = &seen.records[&self.vip];
                result.intruders = record.replies.iter().filter(|reply| by(reply.mac)).count();
            }
            Step::StopMaster | Step::Return => {
                let ours_were_first = step == Step::Return;
                let handover = handover(seen, self.vip, |mac| by(mac) == ours_were_first);
                let no_handover =
                    || LabError::Argument(format!("{}: no handover was observed", step.name()));
                result.handover = Some(handover.ok_or_else(no_handover)?);
            }
        }
        Ok(result)
    }
}

/// Stops a keepalived with SIGTERM, and waits for it to exit.
fn stop(slot: &mut Option<Keepalived>) -> Result<()> {
    signal(slot.as_ref())?;
    if let Some(daemon) = slot.take() {
        daemon.process().wait(SOON)?;
    }
    Ok(())
}

fn signal(daemon: Option<&Keepalived>) -> Result<()> {
    let down = || LabError::Argument("keepalived is not running".to_owned());
    daemon.ok_or_else(down)?.process().kill(Signal::SIGTERM)
}

/// Counts duplicate replies and holder changes among the MACs in `ours`, ignoring other hosts.
fn within(
    seen: &Observation,
    vip: IpAddr,
    ours: &BTreeSet<Mac>,
    grants: &[Grant],
) -> (usize, usize) {
    let mut only = seen.clone();
    for record in only.records.values_mut() {
        record.replies.retain(|reply| ours.contains(&reply.mac));
    }
    // A cluster that yields may move the VIP back and forth. These moves must not count as
    // duplicates, so check the replies against the grants.
    let duplicates = only.duplicates(vip, Returns::Granted(grants)).len();
    (duplicates, only.reply_runs(vip).len().saturating_sub(1))
}

/// Measures the handover from the old holder to the new holder. `is_old` identifies the old
/// holder's MACs. Returns `None` if there was no handover.
fn handover(seen: &Observation, vip: IpAddr, is_old: impl Fn(Mac) -> bool) -> Option<Handover> {
    let record = seen.records.get(&vip)?;
    let (old, new): (Vec<&Reply>, Vec<&Reply>) =
        record.replies.iter().partition(|reply| is_old(reply.mac));
    let last = old.iter().map(|reply| reply.received_ns).max()?;
    let first = new.iter().map(|reply| reply.received_ns).min()?;
    let answered: BTreeSet<u64> = old.iter().map(|reply| reply.sent_ns).collect();
    let ms = |from: u64, until: u64| until.saturating_sub(from) as f64 / 1e6;
    let claims = || record.claims.iter();
    Some(Handover {
        silence_ms: ms(last, first),
        both_ms: ms(first, last),
        both: new.iter().filter(|reply| answered.contains(&reply.sent_ns)).count(),
        claims_between: claims().filter(|claim| (last..first).contains(&claim.received_ns)).count(),
        claims_late: claims()
            .filter(|claim| is_old(claim.mac) && claim.received_ns > first)
            .count(),
    })
}

fn keepalived(state: &str, priority: u8) -> String {
    format!(
        "global_defs {{\n    vrrp_version 2\n}}\nvrrp_instance VI_1 {{\n    state {state}\n    \
         interface eth0\n    virtual_router_id {VRID}\n    priority {priority}\n    \
         advert_int 1\n    virtual_ipaddress {{\n        {VIP}/24\n    }}\n}}\n"
    )
}

fn leasehold(directors: usize) -> String {
    let directors: String = (1..)
        .zip(DIRECTORS)
        .take(directors)
        .map(|(nth, priority)| format!("[instance.VI_1.director.ds{nth}]\npriority = {priority}\n"))
        .collect();
    format!(
        "[instance.VI_1]\nvirtual_router_id = {VRID}\ninterface = \"eth0\"\n\
         advert_int_ms = 1000\nvirtual_ipaddress = [\"{VIP}/24\"]\n\
         foreign_master = \"yield\"\n{directors}"
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use leasehold_lab::observer::observation::{Announcement, Record};

    use super::*;

    const OLD: Mac = Mac([2, 0, 0, 0, 0, 1]);
    const NEW: Mac = Mac([2, 0, 0, 0, 0, 2]);
    const MS: u64 = 1_000_000;

    fn seen(answers: &[(u64, Mac)], claims: &[(u64, Mac)]) -> (Observation, IpAddr) {
        let vip = IpAddr::from([10, 0, 0, 1]);
        let answer = |&(at, mac): &(u64, Mac)| Reply {
            sent_ns: at / 10 * 10 * MS,
            received_ns: at * MS,
            mac,
        };
        let claim = |&(at, mac): &(u64, Mac)| Announcement { received_ns: at * MS, mac };
        let record = Record {
            sent_ns: Vec::new(),
            replies: answers.iter().map(answer).collect(),
            claims: claims.iter().map(claim).collect(),
            frames: Vec::new(),
        };
        (Observation { records: BTreeMap::from([(vip, record)]), ..Observation::default() }, vip)
    }

    #[test]
    fn a_handover_gap_is_measured_with_its_announcements() {
        let claims = [(5, OLD), (45, NEW), (70, OLD), (80, NEW)];
        let (seen, vip) = seen(&[(1, OLD), (11, OLD), (61, NEW)], &claims);
        let found = handover(&seen, vip, |mac| mac == OLD);
        let wanted =
            Handover { silence_ms: 50.0, claims_between: 1, claims_late: 1, ..Handover::default() };
        assert_eq!(found, Some(wanted));
    }

    #[test]
    fn an_overlap_with_keepalived_is_neither_a_gap_nor_a_cluster_duplicate() {
        let (seen, vip) = seen(&[(1, OLD), (11, NEW), (12, OLD), (21, OLD), (31, NEW)], &[]);
        let found = handover(&seen, vip, |mac| mac == OLD);
        assert_eq!(found, Some(Handover { both_ms: 10.0, both: 1, ..Handover::default() }));
        let grant = |epoch, mac, at: u64| Grant {
            epoch,
            holder: Some(mac),
            earliest_ns: at * MS,
            cleared_ns: at * MS,
        };
        let grants = [grant(1, OLD, 0), grant(2, NEW, 5), grant(3, OLD, 15), grant(4, NEW, 25)];
        assert_eq!(within(&seen, vip, &BTreeSet::from([NEW]), &grants), (0, 0));
        let (duplicates, moves) = within(&seen, vip, &BTreeSet::from([NEW, OLD]), &grants);
        assert_eq!((duplicates, moves), (1, 3), "12 is a duplicate reply, 31 a valid return");
        assert_eq!(handover(&seen, vip, |_| true), None);
    }
}
