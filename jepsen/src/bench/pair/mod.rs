//! An armed pair under open flows, beside a pair of keepalived. Each run begins with a change, and
//! ends when the pair has armed again by itself.

mod case;

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, FLOWS_INSTANCE, FLOWS_VIPS, Pair, Plan, Router, SOON};
use leasehold_lab::disk::Make;
use leasehold_lab::peers::arbiter::Store;
use leasehold_lab::{LabError, Observation, Result, Returns, now_ns, until};

use super::spread;

pub use case::Case;

const VIP: IpAddr = FLOWS_VIPS[0];

const GOAL_MS: f64 = 1000.0;

const DISK_MIB: u64 = 96;

/// A daemon waits longer before each arming. Once that has taken this long, both are restarted.
const SLOW_ARMING: Duration = Duration::from_secs(18);

/// What the client saw in one run.
#[derive(Clone, Debug)]
pub struct Sample {
    pub outage_ms: f64,
    pub duplicates: usize,
}

impl Sample {
    fn new(seen: &Observation, from_ns: u64, duplicates: usize) -> Sample {
        let outage_ns = seen.worst_outage(from_ns).map_or(u64::MAX, |outage| outage.length_ns);
        Sample { outage_ms: outage_ns as f64 / 1e6, duplicates }
    }
}

#[derive(Clone, Debug)]
pub struct Row {
    case: Case,
    leasehold: Vec<Sample>,
    armed_after_s: Vec<f64>,
    keepalived: Vec<Sample>,
}

impl Row {
    pub const HEAD: &'static str = "| fault | outage ms | duplicates | armed again after s | \
        keepalived: outage ms | keepalived: duplicates |\n| --- | --- | --- | --- | --- | --- |";

    #[must_use]
    pub fn is_good(&self) -> bool {
        let is_in_time = |run: &Sample| !self.case.has_goal() || run.outage_ms < GOAL_MS;
        self.leasehold.iter().all(|run| run.duplicates == 0 && is_in_time(run))
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [ours, theirs] = [&self.leasehold, &self.keepalived].map(|runs| {
            let outages: Vec<f64> = runs.iter().map(|run| run.outage_ms).collect();
            let duplicates: usize = runs.iter().map(|run| run.duplicates).sum();
            if runs.is_empty() {
                "- | -".to_owned()
            } else {
                format!("{} | {duplicates}", spread(&outages))
            }
        });
        write!(f, "| {} | {ours} | {} | {theirs} |", self.case.name(), spread(&self.armed_after_s))
    }
}

/// A pair with the default settings, and its arbiter.
#[derive(Debug)]
pub struct ArmedPair {
    cluster: Cluster,
    /// Each change sets the next value.
    advert_int_ms: u32,
    /// The time from the last heal until the pair was armed.
    armed_after: Duration,
}

impl ArmedPair {
    /// The daemons' logs go into the directory `logs`.
    ///
    /// # Errors
    /// If the pair does not arm.
    pub fn start(binary: PathBuf, store: Store, logs: Option<PathBuf>) -> Result<ArmedPair> {
        let disk = Some((Make::Layer, DISK_MIB));
        let plan = Plan { directors: 2, disk, logs, ..Plan::as_shipped(binary) };
        let cluster = Cluster::with_flows_on(&plan, |plan| Cluster::armed_pair(plan, store))?;
        for node in cluster.nodes() {
            node.host.sysctl("net.ipv6.conf.all.keep_addr_on_down", "1")?;
        }
        Ok(ArmedPair { cluster, advert_int_ms: 1000, armed_after: Duration::ZERO })
    }

    /// # Errors
    /// As for [`measure`](Self::measure).
    pub fn row(&mut self, case: Case, runs: usize) -> Result<Row> {
        let their_runs = if case.needs_arbiter() { 0 } else { runs };
        std::thread::scope(|scope| {
            let theirs =
                scope.spawn(|| (0..their_runs).map(|_| keepalived(case)).collect::<Result<_>>());
            let (mut leasehold, mut armed_after_s) = (Vec::new(), Vec::new());
            for _ in 0..runs {
                leasehold.push(self.measure(case)?);
                armed_after_s.push(self.armed_after.as_secs_f64());
            }
            let keepalived =
                theirs.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            Ok(Row { case, leasehold, armed_after_s, keepalived })
        })
    }

    /// # Errors
    /// If the fault has no effect, nobody serves or accepts a change during it, a change is lost, or the
    /// pair does not arm again with the same members.
    pub fn measure(&mut self, case: Case) -> Result<Sample> {
        let holder = self.prepare()?;
        let identities = self.identities()?;
        let observer = self.cluster.observe_frames(&FLOWS_VIPS)?;
        observer.wait_for_all(SOON)?;
        let relay =
            case.arbiter_delay().map(|delay| self.cluster.slow_arbiter(delay)).transpose()?;
        self.change(holder)?;
        let from_ns = now_ns();
        case.play(&mut self.cluster, holder)?;

        let reply =
            self.cluster.wait_for("a reply", |_| observer.wait_for(VIP, None, SOON).ok())?;
        let survivor = usize::from(reply.mac == self.cluster.nodes()[1].port.mac);
        self.cluster.wait_for_flows(survivor)?;
        self.ensure_has_change(survivor)?;
        self.change(survivor)?;

        if let Some(relay) = relay {
            ensure(relay.passed() > 0, "the arbiter was not slowed")?;
            self.cluster.lan.bypass(relay)?;
        }
        self.heal(case)?;
        ensure(self.identities()? == identities, "a director has joined anew")?;
        (0..2).try_for_each(|index| self.ensure_has_change(index))?;
        let seen = observer.stop()?;
        Ok(Sample::new(&seen, from_ns, self.cluster.duplicates(FLOWS_INSTANCE, &seen)?.len()))
    }

    /// Returns the holder, once the pair is armed and at rest.
    fn prepare(&mut self) -> Result<usize> {
        let cluster = &mut self.cluster;
        if self.armed_after > SLOW_ARMING {
            (0..2).try_for_each(|index| cluster.stop(index))?;
            (0..2).try_for_each(|index| cluster.launch_again(index))?;
        }
        cluster.wait_until_armed()?;
        let holder = cluster.settled(FLOWS_INSTANCE)?;
        cluster.wait_for_flows(holder)?;
        // A failed ping will count as evidence of a fault.
        cluster
            .wait_for("a ping", |this| case::reaches(this, &this.client, holder).then_some(()))?;
        cluster.wait_until_armed().map(|()| holder)
    }

    fn heal(&mut self, case: Case) -> Result<()> {
        let cluster = &mut self.cluster;
        cluster.lan.heal_all()?;
        if case == Case::ArbiterDown {
            cluster.arbiter()?.start_again()?;
        }
        (0..2).filter_map(|index| cluster.daemon(index).ok()).for_each(|daemon| daemon.thaw_tree());
        let healed = Instant::now();
        until("the pair to arm again", SOON * 4, || {
            // A guard that wakes may kill its daemon at any time.
            for index in 0..2 {
                if !cluster.is_up(index) {
                    cluster.mark_down(index);
                    cluster.launch_again(index).ok()?;
                }
            }
            cluster.is_armed().then_some(())
        })?;
        self.armed_after = healed.elapsed();
        Ok(())
    }

    fn change(&mut self, director: usize) -> Result<()> {
        self.advert_int_ms = 2000 + self.advert_int_ms % 200_000;
        let setting = format!("advert_int_ms={}", self.advert_int_ms);
        self.cluster.cli(director, &["instance", "set", FLOWS_INSTANCE, &setting]).map(drop)
    }

    fn ensure_has_change(&self, director: usize) -> Result<()> {
        let document = self.cluster.cli(director, &["export", "--local"])?;
        let line = format!("advert_int_ms = {}\n", self.advert_int_ms);
        ensure(document.contains(&line), "an acknowledged change was lost")
    }

    /// The path of a fence has the ids of its cluster and its member.
    fn identities(&self) -> Result<[PathBuf; 2]> {
        Ok([self.cluster.pin_dir(0)?, self.cluster.pin_dir(1)?])
    }
}

/// Measures a new pair with keepalived's default timing, until the heal.
fn keepalived(case: Case) -> Result<Sample> {
    let routers = vec![Router { name: FLOWS_INSTANCE.to_owned(), vrid: 88, vip: VIP }];
    let mut cluster = Cluster::pair(Pair { version: 2, advert_int: 1.0, routers, logs: None })?;
    cluster.daemon(0)?.wait_for_line("Entering MASTER STATE", SOON)?;
    // The fault may come at any time between two adverts.
    super::wait_out(Duration::from_millis(500 + now_ns() % 1000))?;
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    observer.wait_for(VIP, Some(cluster.nodes()[0].port.mac), SOON)?;
    let from_ns = now_ns();
    case.play(&mut cluster, 0)?;
    observer.wait_for(VIP, None, SOON)?;
    let seen = observer.stop()?;
    Ok(Sample::new(&seen, from_ns, seen.duplicates(VIP, Returns::AtMost(usize::MAX)).len()))
}

fn ensure(is_so: bool, otherwise: &str) -> Result<()> {
    is_so.then_some(()).ok_or_else(|| LabError::Argument(otherwise.to_owned()))
}
