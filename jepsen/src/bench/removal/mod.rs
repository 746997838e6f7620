//! Measures how soon a failed real server is removed, and how soon it is restored after recovery.
//! A server that stays in the table at weight 0 counts as removed.
//!
//! Leasehold and Debian's keepalived check the same real servers at the same time, so both see each
//! fault at the same instant.

mod case;
mod table_watch;
mod target;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::vm::has_module;
use leasehold_lab::{Host, LabError, Result, now_ns, until};

use self::case::Case;
pub use self::case::{Checker, Fault};
use self::table_watch::{Table, TableWatch};
use self::target::Target;
use super::{spread, wait_out};

const SUBNET: &str = "10.90.0.0/24";
const VIP: Ipv4Addr = Ipv4Addr::new(10, 90, 0, 100);
const KEEPALIVED: u16 = 61;
const TARGET: u16 = 60;

/// A server that is not removed within this time counts as never removed. The limit is three times
/// the slowest detection time.
const REMOVED_WITHIN: Duration = Duration::from_secs(15);
const BACK_WITHIN: Duration = Duration::from_secs(30);
const ALL_UP: Duration = Duration::from_secs(120);

/// A healthy period before each fault, so that every check's failure count starts at zero.
const CALM: Duration = Duration::from_secs(3);

/// Shifts each round, so that rounds start at different phases of the check interval.
const SHIFT_MS: u32 = 370;
const INTERVAL_MS: u32 = 1000;

/// One system's reaction time to one fault in each round; `None` if the system did not react.
#[derive(Clone, Debug, Default)]
struct ReactionTimes {
    removed_ms: Vec<Option<f64>>,
    back_ms: Vec<Option<f64>>,
}

/// The reaction times of both systems to one fault.
#[derive(Clone, Debug)]
pub struct Row {
    pub checker: Checker,
    pub fault: Fault,
    keepalived: ReactionTimes,
    leasehold: ReactionTimes,
}

impl Row {
    pub const HEAD: &'static str = "| checker | fault | keepalived: removed after ms, min / \
        median / max | leasehold: removed after ms | keepalived: restored after ms | leasehold: \
        restored after ms |\n\
        | --- | --- | --- | --- | --- | --- |";

    /// Whether Leasehold detected the fault as often as keepalived, and always saw the recovery.
    #[must_use]
    pub fn is_good(&self) -> bool {
        let seen = |rounds: &[Option<f64>]| rounds.iter().flatten().count();
        let Row { keepalived, leasehold, .. } = self;
        seen(&leasehold.removed_ms) >= seen(&keepalived.removed_ms)
            && leasehold.back_ms.iter().all(Option::is_some)
    }
}

/// All rows, and the resolution of the measurement.
#[derive(Clone, Debug)]
pub struct Report {
    pub rows: Vec<Row>,
    /// The longest time between two polls of the table: keepalived's, then Leasehold's.
    pub poll_gap_ms: [f64; 2],
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "| {} | {} | {} | {} | {} | {} |",
            self.checker.name(),
            self.fault.name(),
            shown(&self.keepalived.removed_ms),
            shown(&self.leasehold.removed_ms),
            shown(&self.keepalived.back_ms),
            shown(&self.leasehold.back_ms)
        )
    }
}

fn shown(rounds: &[Option<f64>]) -> String {
    let happened: Vec<f64> = rounds.iter().flatten().copied().collect();
    match (happened.len(), rounds.len()) {
        (_, 0) => "-".to_owned(),
        (0, _) => "never".to_owned(),
        (some, all) if some == all => spread(&happened),
        (some, all) => format!("{} ({some} of {all} rounds)", spread(&happened)),
    }
}

/// Injects every fault of `checkers`, `rounds` times, and times the reactions of both systems.
///
/// # Errors
/// If either system does not start, or does not add the real servers to its table.
pub fn run(binary: PathBuf, checkers: &[Checker], rounds: usize) -> Result<Report> {
    let cases = Case::all(checkers);
    let cluster =
        Cluster::start(&Plan { subnet: SUBNET, directors: 1, ..Plan::as_shipped(binary) })?;
    let (director, other) = (&cluster.nodes()[0].host, Host::new("ka")?);
    cluster.lan.attach(&other, "eth0", KEEPALIVED)?;
    let mut target = Target::start(&cluster.lan, TARGET, &cases, &[director, &other])?;
    let (mut ours, mut theirs) = (instance("lease", 1, &[VIP.into()]), script_user());
    for case in &cases {
        let script = target.script(*case)?;
        ours += &case.leasehold(VIP, &script);
        theirs += &case.keepalived(VIP, &script);
    }
    cluster.apply("toml", &ours)?;
    cluster.wait_for_holder("lease")?;
    let keepalived = Keepalived::check(&other, &theirs)?;
    let tables = if has_module("ip_vs") {
        [Table::Ipvs(&other), Table::Ipvs(director)]
    } else {
        [Table::Log(keepalived.process()), Table::Nftables(director)]
    };
    let servers: Vec<Ipv4Addr> = cases.iter().map(|case| case.address()).collect();
    let mut rows: Vec<Row> = cases.iter().map(Row::of).collect();
    let (seen, stop) = ([TableWatch::default(), TableWatch::default()], AtomicBool::new(false));
    std::thread::scope(|scope| {
        let follow = |(seen, table)| {
            let (servers, stop) = (&servers, &stop);
            let poll_table = move || TableWatch::poll(seen, table, servers, stop);
            scope.spawn(poll_table)
        };
        let threads: Vec<_> = seen.iter().zip(&tables).map(follow).collect();
        let done = (1..).take(rounds).try_for_each(|round| {
            run_round(&mut target, &servers, [&seen[0], &seen[1]], round, &mut rows)
        });
        stop.store(true, Ordering::Relaxed);
        for thread in threads {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        done
    })
    .map_err(|error| LabError::Argument(format!("{error}\n{}", last_output(&keepalived))))?;
    Ok(Report { rows, poll_gap_ms: seen.map(|watch| watch.poll_gap_ms()) })
}

fn script_user() -> String {
    "global_defs {\n script_user root\n enable_script_security\n}\n".to_owned()
}

fn last_output(keepalived: &Keepalived) -> String {
    let lines = keepalived.process().output();
    format!("keepalived's last output:\n  {}", lines[lines.len().saturating_sub(15)..].join("\n  "))
}

impl Row {
    fn of(case: &Case) -> Row {
        let Case { checker, fault, .. } = *case;
        Row {
            checker,
            fault,
            keepalived: ReactionTimes::default(),
            leasehold: ReactionTimes::default(),
        }
    }

    fn each(&mut self) -> [&mut ReactionTimes; 2] {
        [&mut self.keepalived, &mut self.leasehold]
    }
}

/// One round: waits until all servers are up, injects every fault, then heals them all.
fn run_round(
    target: &mut Target,
    servers: &[Ipv4Addr],
    seen: [&TableWatch; 2],
    round: u32,
    rows: &mut [Row],
) -> Result<()> {
    let missing = |who: &TableWatch| -> Vec<Ipv4Addr> {
        servers.iter().copied().filter(|server| !who.is_present(*server)).collect()
    };
    until("every real server to be in both tables", ALL_UP, || {
        seen.iter().all(|who| missing(who).is_empty()).then_some(())
    })
    .map_err(|error| {
        let [theirs, ours] = seen.map(missing);
        LabError::Argument(format!(
            "{error}: keepalived lacks {theirs:?}, leasehold lacks {ours:?}"
        ))
    })?;
    wait_out(CALM + Duration::from_millis((SHIFT_MS * round % INTERVAL_MS).into()))?;
    let broken = each(servers, |nth| target.inject(nth))?;
    let gone = |who: &TableWatch| servers.iter().all(|server| !who.is_present(*server));
    // A timeout is not an error: the row shows which servers were not removed.
    let _ = until("every real server to be removed", REMOVED_WITHIN, || {
        seen.iter().all(|w| gone(w)).then_some(())
    });
    for ((server, row), from) in servers.iter().zip(rows.iter_mut()).zip(&broken) {
        for (done, who) in row.each().into_iter().zip(seen) {
            done.removed_ms.push(who.when(*server, *from, false).map(|at| ms(*from, at)));
        }
    }
    let removed: Vec<[bool; 2]> =
        servers.iter().map(|server| seen.map(|who| !who.is_present(*server))).collect();
    let healed = each(servers, |nth| target.heal(nth))?;
    let _ = until("every real server to be restored", BACK_WITHIN, || {
        seen.iter().all(|who| missing(who).is_empty()).then_some(())
    });
    for (nth, (server, row)) in servers.iter().zip(rows).enumerate() {
        for (who, done) in row.each().into_iter().enumerate() {
            if removed[nth][who] {
                let back = seen[who].when(*server, healed[nth], true);
                done.back_ms.push(back.map(|at| ms(healed[nth], at)));
            }
        }
    }
    Ok(())
}

/// Calls `what` for each server. Returns the time at which each call finished.
fn each(servers: &[Ipv4Addr], mut what: impl FnMut(usize) -> Result<()>) -> Result<Vec<u64>> {
    (0..servers.len()).map(|nth| what(nth).map(|()| now_ns())).collect()
}

fn ms(from_ns: u64, until_ns: u64) -> f64 {
    // The conversion to `f64` is exact, as the time is far below 2^52 ns.
    until_ns.saturating_sub(from_ns) as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases_have_unique_addresses_and_rows_show_missed_reactions() {
        let cases = Case::all(&Checker::ALL);
        let all: std::collections::BTreeSet<Ipv4Addr> =
            cases.iter().map(|case| case.address()).collect();
        assert_eq!(all.len(), cases.len());
        assert_eq!(shown(&[Some(1.0), Some(3.0), Some(2.0)]), "1 / 2 / 3");
        assert_eq!(shown(&[Some(1.0), None]), "1 / 1 / 1 (1 of 2 rounds)");
        let row =
            |theirs: &[Option<f64>], removed_ms: &[Option<f64>], back_ms: &[Option<f64>]| Row {
                keepalived: ReactionTimes { removed_ms: theirs.to_vec(), back_ms: Vec::new() },
                leasehold: ReactionTimes {
                    removed_ms: removed_ms.to_vec(),
                    back_ms: back_ms.to_vec(),
                },
                ..Row::of(&cases[0])
            };
        let some = Some(1.0);
        assert!(row(&[some, None], &[None, some], &[some]).is_good());
        assert!(row(&[None], &[None], &[]).is_good());
        assert!(
            !row(&[some, some], &[None, some], &[some]).is_good(),
            "keepalived detected the fault more often"
        );
        assert!(!row(&[some], &[some], &[None]).is_good(), "the server was never restored");
        assert_eq!((shown(&[None]), shown(&[])), ("never".to_owned(), "-".to_owned()));
    }
}
