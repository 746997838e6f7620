//! Measures what becomes of balanced connections when their director fails.

use std::path::Path;
use std::time::Duration;

use leasehold_lab::balanced::Method::{Direct, Nat, SourceNat, Tunnel};
use leasehold_lab::balanced::{Fates, LISTED_WITHIN, Layout, Load, SLOPPY_FOR, Site};
use leasehold_lab::cluster::{Fault, Plan};
use leasehold_lab::site::profile;
use leasehold_lab::vm::inside;
use leasehold_lab::{Result, nanos, now_ns};

use super::{Rows, wait_out};

const HEAD: &str = "| fault | system | method | waiting: live / told / hang | downloading | \
    idle, then sending | last error after the takeover |\n\
    | --- | --- | --- | --- | --- | --- | --- |";

const HASHING_HEAD: &str = "| before the power loss | method | connections | live | \
    waiting: live / told / hang | downloading | idle, then sending | age of the newest, ms |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- |";

/// The connections of each service.
const COUNT: usize = 1000;

/// No client sends, and no server replies, for this long after the takeover.
const QUIET: Duration = Duration::from_secs(3);
const TOLD_WITHIN: Duration = Duration::from_secs(1);

/// Each fault's name, and whether the holder returns. In this order, they can share a site.
const FAULTS: [(Fault, &str, bool); 4] = [
    (Fault::Terminate, "quick return", true),
    (Fault::KillDaemon, "crash", false),
    (Fault::Move, "move", false),
    (Fault::PowerLoss, "power loss", false),
];

/// The default timing, except in the virtual machine.
pub(super) fn plan(binary: &Path) -> Plan {
    let plan = Plan::as_shipped(binary.to_owned());
    if inside() { Plan { profile: profile(), ..plan } } else { plan }
}

fn with_witness(binary: &Path, layout: Layout) -> Result<Site> {
    Site::leasehold(&Plan { directors: 2, witness: true, ..plan(binary) }, layout)
}

/// Reports a table for one dataplane. Returns true if no client of Leasehold hung or was told late.
///
/// # Errors
/// If a site does not start, or a fault does not move the VIP.
pub fn run(binary: &Path, rows: Rows, mut report: impl FnMut(&str)) -> Result<bool> {
    report(HEAD);
    if rows == Rows::Nftables {
        let site = with_witness(binary, Layout::new("nftables", &[SourceNat, Nat]))?;
        return measure(site, "Leasehold, nftables", &mut report);
    }
    let layout = Layout::new("ipvs", &[Nat, SourceNat, Direct, Tunnel]);
    let is_good = measure(with_witness(binary, layout.clone())?, "Leasehold, IPVS", &mut report)?;
    measure(Site::keepalived(layout)?, "keepalived", &mut report).map(|_| is_good)
}

fn measure(mut site: Site, system: &str, report: &mut impl FnMut(&str)) -> Result<bool> {
    let mut is_good = true;
    for (fault, name, returns) in FAULTS {
        let clients = site.open(|_| Load::mixed(COUNT))?;
        // After the other faults, the holder makes a last list.
        wait_out(if fault == Fault::PowerLoss { LISTED_WITHIN } else { Duration::from_secs(1) })?;
        let failover = site.fail(fault, returns, &clients)?;
        for (fates, (method, _)) in
            site.exchange(QUIET, &clients)?.iter().zip(&site.layout.services)
        {
            let delay = failover.last_error(fates);
            is_good &= fates.total().hung() == 0 && (inside() || delay <= Some(TOLD_WITHIN));
            let counts = cells(fates);
            let delay = delay.map_or("-".to_owned(), |delay| format!("{} ms", delay.as_millis()));
            report(&format!("| {name} | {system} | {} | {counts} | {delay} |", method.name()));
        }
    }
    Ok(is_good)
}

fn cells(fates: &Fates) -> String {
    fates.by_kind.map(|counts| counts.to_string()).join(" | ")
}

/// What happens before the holder of `mh` services loses its power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Before {
    Nothing,
    StandbyStarted,
    ServerAddedAgain,
}

/// Reports how many connections `mh` keeps through a power loss, with `count` by DR, and a tenth of that
/// by TUN and by NAT. Returns true if those of DR lived, and stray ACKs made entries only for a time.
///
/// # Errors
/// If a site does not start, or the fault does not move the VIP.
pub fn hashing(
    binary: &Path,
    cases: &[Before],
    count: usize,
    mut report: impl FnMut(&str),
) -> Result<bool> {
    report(HASHING_HEAD);
    let mut is_good = true;
    let mut entries = None;
    for before in cases {
        let services = [Direct, Tunnel, Nat].map(|method| (method, "mh")).into();
        let layout = Layout { services, servers: 3, ..Layout::new("ipvs", &[]) };
        let mut site = with_witness(binary, layout)?;
        if *before == Before::ServerAddedAgain {
            site.remove_and_add_server()?;
        }
        let load = |nth| Load::mixed(if nth == 0 { count } else { count / 10 }).growing(20);
        let clients = site.open(load)?;
        wait_out(LISTED_WITHIN)?;
        if *before == Before::StandbyStarted {
            site.cluster.stop(1)?;
            site.cluster.run(1)?;
        }
        let failover = site.fail(Fault::PowerLoss, false, &clients)?;
        let (name, permille) = match before {
            Before::Nothing => ("nothing", 1000),
            Before::StandbyStarted => ("the standby has just started", 1000),
            Before::ServerAddedAgain => ("a server was removed and added again", 995),
        };
        for (fates, (method, _)) in
            site.exchange(QUIET, &clients)?.iter().zip(&site.layout.services)
        {
            let total = fates.total();
            is_good &= *method != Direct || total.lived * 1000 >= total.opened * permille;
            let age = failover.fault_ns.saturating_sub(fates.newest_ns) / 1_000_000;
            let counts = format!("{} | {} | {}", total.opened, total.lived, cells(fates));
            report(&format!("| {name} | {} | {counts} | {age} |", method.name()));
        }
        if !is_good {
            // A failed check or a lost lease breaks connections too.
            site.cluster.daemon(site.holder)?.output().iter().for_each(|line| report(line));
        }
        if *before == Before::Nothing {
            entries = Some(flood(&mut site, failover.takeover_ns)?);
        }
    }
    for (seconds, made) in entries.into_iter().flatten() {
        report(&format!(
            "\n{COUNT} stray ACKs, {seconds} s after the takeover, made {made} entries."
        ));
    }
    Ok(is_good && entries.is_none_or(|[(_, within), (_, after)]| within > 0 && after == 0))
}

/// Floods at once, and 5 s after `sloppy_tcp` should be off. Returns each time, and the new entries.
fn flood(site: &mut Site, takeover_ns: u64) -> Result<[(u64, usize); 2]> {
    let mut flood_after = |span: Duration| -> Result<(u64, usize)> {
        wait_out(Duration::from_nanos((takeover_ns + nanos(span)).saturating_sub(now_ns())))?;
        Ok(((now_ns() - takeover_ns) / 1_000_000_000, site.flood(0, COUNT as u16)?))
    };
    Ok([flood_after(Duration::ZERO)?, flood_after(SLOPPY_FOR + Duration::from_secs(5))?])
}
