//! Measures the outage and the duplicate replies that a client sees for each fault.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Fault, Plan, instance, measure_fault};
use leasehold_lab::peers::keepalived::{Keepalived, Vrrp};
use leasehold_lab::{End, Host, LabError, Lan, Port, Result, Returns, Signal, now_ns};
use leasehold_random::Random;

use super::{spread, wait_out};

const INSTANCE: &str = "VI_1";
const VIP: &str = "192.168.1.100";
const SOON: Duration = Duration::from_secs(20);

/// How long a keepalived pair is observed after the fault.
const OBSERVED: Duration = Duration::from_secs(4);

/// The faults that are injected into a keepalived pair.
pub const KEEPALIVED_FAULTS: [Fault; 6] = [
    Fault::KillAll,
    Fault::Freeze(OBSERVED),
    Fault::CutLink,
    Fault::PowerLoss,
    Fault::Partition,
    Fault::Terminate,
];

/// The results of one fault, with an entry for each run.
#[derive(Clone, Debug, Default)]
pub struct Runs {
    pub outages_ms: Vec<f64>,
    pub duplicates: Vec<usize>,
}

impl Runs {
    /// The number of runs in which two directors answered.
    #[must_use]
    pub fn with_duplicates(&self) -> usize {
        self.duplicates.iter().filter(|count| **count > 0).count()
    }

    /// A row of the table of `bench failover`.
    #[must_use]
    pub fn row(&self, system: &str, fault: Fault) -> String {
        let (outages, duplicates) =
            (spread(&self.outages_ms), self.duplicates.iter().sum::<usize>());
        format!("| {system} | {} | {outages} | {duplicates} |", fault.name())
    }
}

/// Injects every fault `runs` times into one cluster, and reports each fault's results.
///
/// # Errors
/// If the cluster does not start, or does not recover from a fault.
pub fn leasehold(
    binary: PathBuf,
    profile: &'static str,
    faults: &[Fault],
    runs: usize,
    mut report: impl FnMut(Fault, Runs),
) -> Result<()> {
    let vip = vip()?;
    let mut cluster = Cluster::start(&Plan { profile, ..Plan::new(binary) })?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    cluster.wait_for_holder(INSTANCE)?;
    for &fault in faults {
        let mut results = Runs::default();
        for _ in 0..runs {
            let trial = measure_fault(&mut cluster, fault, INSTANCE, vip)?;
            results.outages_ms.push(trial.outage_ms());
            results.duplicates.push(trial.duplicates);
        }
        report(fault, results);
    }
    Ok(())
}

/// Injects one of [`KEEPALIVED_FAULTS`] into `runs` new keepalived pairs.
///
/// # Errors
/// If keepalived is not installed or does not start.
pub fn keepalived(version: u8, advert_int: f64, fault: Fault, runs: usize) -> Result<Runs> {
    let (mut results, mut random) = (Runs::default(), Random::new(1));
    for _ in 0..runs {
        // The outage depends on the time between the last advert and the fault.
        let phase = random.between(Duration::ZERO, Duration::from_secs_f64(advert_int));
        let (outage_ms, duplicates) = keepalived_once(version, advert_int, fault, phase)?;
        results.outages_ms.push(outage_ms);
        results.duplicates.push(duplicates);
    }
    Ok(results)
}

struct Pair {
    lan: Lan,
    master: Host,
    backup: Host,
    client: Host,
    port: Port,
}

fn pair() -> Result<Pair> {
    let lan = Lan::new("peer", "192.168.1.0/24", None)?;
    let (master, backup) = (Host::new("ka1")?, Host::new("ka2")?);
    let client = Host::new("client")?;
    let port = lan.attach(&master, "eth0", 1)?;
    lan.attach(&backup, "eth0", 2)?;
    lan.attach(&client, "eth0", 50)?;
    Ok(Pair { lan, master, backup, client, port })
}

/// Injects `fault` into a new pair. Returns the outage in ms and the number of duplicate replies.
fn keepalived_once(
    version: u8,
    advert_int: f64,
    fault: Fault,
    phase: Duration,
) -> Result<(f64, usize)> {
    let vip = vip()?;
    let Pair { lan, master, backup, client, port } = pair()?;
    let vips = [vip];
    let config =
        |priority| Vrrp { interface: "eth0", version, advert_int, priority, vips: &vips }.config();
    let first = Keepalived::start(&master, &config(100))?;
    let observer = lan.observe(&client, &vips)?;
    observer.wait_for(vip, Some(port.mac), SOON)?;
    let _second = Keepalived::start(&backup, &config(90))?;
    wait_out(Duration::from_secs(2) + phase)?;
    let fault_at = now_ns();
    match fault {
        Fault::KillAll => first.process().kill_tree()?,
        Fault::Freeze(_) => first.process().freeze_tree()?,
        Fault::CutLink => lan.link_down(&master, End::Bridge)?,
        Fault::Partition => lan.partition(&[&master], &[&backup])?,
        Fault::Terminate => first.process().kill(Signal::SIGTERM)?,
        Fault::PowerLoss => {
            lan.link_down(&master, End::Bridge)?;
            first.process().kill_tree()?;
        }
        Fault::KillDaemon
        | Fault::PartitionOut
        | Fault::PartitionIn
        | Fault::KillLeader
        | Fault::Move
        | Fault::Drain => {
            return Err(LabError::Argument(format!(
                "the fault `{}` does not apply to keepalived",
                fault.name()
            )));
        }
    }
    wait_out(OBSERVED)?;
    first.process().thaw_tree();
    let seen = observer.stop()?;
    let outage = seen.outage(vip, fault_at).map_or(0.0, |gap| gap.length_ns as f64 / 1e6);
    Ok((outage, seen.duplicates(vip, Returns::AtMost(0)).len()))
}

fn vip() -> Result<IpAddr> {
    VIP.parse().map_err(|error| LabError::Argument(format!("{VIP}: {error}")))
}
