//! Probes the real servers whose checks an uncommitted configuration adds or changes, and finds the
//! virtual servers that would lose their quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use leasehold_dataplane::Sources;
use leasehold_dataplane::checker::{CheckState, Effect, Finding, Findings, Health, Name, Verdict};
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::health::lack_of_program;
use leasehold_model::{Check, CheckKind, Config, Forward, Protocol, VirtualServer};
use leasehold_node_core::placement::timers::{PREFLIGHT_CHECK_WITHIN, PREFLIGHT_STARTS_WITHIN};
use leasehold_raft::state::State;
use tokio::time::{Instant, timeout};

use super::checks::{CheckSettings, wanted};
use super::method::{Method, Outcome};
use crate::director::tracking::Numbers;

/// Leaves sockets and program slots to the running checks.
const MAX_CONCURRENT_PROBES: usize = 128;
/// How many failed real servers get a warning.
const WARNINGS_MAX: usize = 4;

type RealServerId = (Name, SocketAddr);
type ChecksByServer = BTreeMap<RealServerId, Vec<Arc<CheckSettings>>>;
type Outcomes = BTreeMap<RealServerId, Vec<Outcome>>;

/// The changed virtual servers without a quorum, by name.
pub(crate) struct Pools {
    pub(crate) down_before: BTreeSet<String>,
    pub(crate) down: BTreeMap<String, String>,
    pub(crate) warnings: Vec<String>,
}

pub(crate) async fn probe(
    state: &State,
    after: &Config,
    health: &Health,
    numbers: &Numbers,
    sources: &Sources,
) -> Pools {
    let names = after.affected_since(&state.config);
    let (before, after) = (state.config.excerpt(&names), after.excerpt(&names));
    let mut findings = Findings::new();
    for server in &before.virtual_servers {
        for real in &server.real_servers {
            let verdict = if health.is_up(server, real) { Verdict::Up } else { Verdict::Down };
            findings.insert((server.key(), real.address), verdict.into());
        }
    }
    let old = checks(&before);
    let mut changed = checks(&with_port_checks(&before, &after));
    // A real server that loses all its checks is up.
    findings.retain(|id, _| changed.contains_key(id));
    changed.retain(|id, checks| old.get(id) != Some(checks));
    let mut outcomes = run_all(changed, numbers, sources).await;
    outcomes.extend(shadowed(&before, &after));

    let mut reasons = BTreeMap::new();
    for (id, outcomes) in outcomes {
        findings.insert(id.clone(), Finding::of(outcomes.iter().map(check_state)));
        let why = outcomes.iter().find_map(|outcome| match outcome {
            Outcome::Passed(_) => None,
            Outcome::Failed(why) | Outcome::ErrorReply(why) => {
                Some(format!("real server {} fails: {why}", id.1))
            }
            Outcome::Unknown(why) => Some(format!("real server {} was not checked: {why}", id.1)),
        });
        reasons.extend(why.map(|why| (id, why)));
    }
    let mut predicted = health.clone();
    predicted.handle_config(&after, &findings, &state.overrides, boot_now());
    let why_down = |server: &VirtualServer| {
        let mut all = server.real_servers.iter();
        let first = all.find_map(|real| reasons.get(&(server.key(), real.address)));
        let why = first.map_or("too few real servers are up and have a weight", String::as_str);
        (server.name(), why.to_owned())
    };
    let down_before = before.virtual_servers.iter().filter(|server| !health.has_quorum(server));
    let down = after.virtual_servers.iter().filter(|server| !predicted.has_quorum(server));
    let more = reasons.len().saturating_sub(WARNINGS_MAX);
    let more = (more > 0).then(|| format!("{more} more real servers fail or were not checked"));
    Pools {
        down_before: down_before.map(VirtualServer::name).collect(),
        down: down.map(why_down).collect(),
        warnings: reasons.values().take(WARNINGS_MAX).cloned().chain(more).collect(),
    }
}

fn checks(config: &Config) -> ChecksByServer {
    let mut all = ChecksByServer::new();
    for ((name, address, _), settings) in wanted(config) {
        all.entry((name, address)).or_default().push(settings);
    }
    all
}

/// If all real servers of a pool are replaced, no check may cover the port that clients are sent to.
/// Adds a TCP check of that port. Only with NAT must a real server listen on its own address.
fn with_port_checks(before: &Config, after: &Config) -> Config {
    let mut config = after.clone();
    for old in before.virtual_servers.iter().filter(|old| old.protocol == Protocol::Tcp) {
        let Some(server) = config.virtual_servers.get_mut(&old.key()) else { continue };
        let known: BTreeSet<_> = old.real_servers.iter().map(|real| real.address).collect();
        if server.real_servers.iter().any(|real| known.contains(&real.address)) {
            continue;
        }
        for real in &mut server.real_servers {
            if real.lb_kind.unwrap_or(server.lb_kind) == Forward::Nat && real.address.port() != 0 {
                real.checks.push(Check::new(CheckKind::Tcp));
            }
        }
    }
    config
}

/// Fails the real servers whose address becomes a VIP: their traffic would stay on the holder.
fn shadowed(before: &Config, after: &Config) -> Outcomes {
    let (old, new) = (before.vip_index(), after.vip_index());
    let mut all = Outcomes::new();
    for server in &before.virtual_servers {
        for address in server.real_servers.iter().map(|real| real.address) {
            if new.of(address.ip()).is_some() && old.of(address.ip()).is_none() {
                let failed = Outcome::Failed("its address becomes a VIP".to_owned());
                all.insert((server.key(), address), vec![failed]);
            }
        }
    }
    all
}

async fn run_all(checks: ChecksByServer, numbers: &Numbers, sources: &Sources) -> Outcomes {
    let last_start = Instant::now() + PREFLIGHT_STARTS_WITHIN;
    let mut running = FuturesUnordered::new();
    let mut ended = Vec::new();
    for (id, checks) in checks {
        for settings in checks {
            if running.len() == MAX_CONCURRENT_PROBES {
                ended.extend(running.next().await);
            }
            let id = id.clone();
            if Instant::now() > last_start {
                ended.push((id, Outcome::Unknown("too many checks have changed".to_owned())));
                continue;
            }
            running.push(async move {
                let mut method = Method::new(&settings, id.1, sources);
                let begun = boot_now();
                let outcome = timeout(PREFLIGHT_CHECK_WITHIN, method.probe(numbers)).await;
                let limit = PREFLIGHT_CHECK_WITHIN.as_secs();
                let late = |_| match lack_of_program(begun, true) {
                    Some(lack) => Outcome::Unknown(lack.to_string()),
                    None => Outcome::Failed(format!("no result within {limit} s")),
                };
                (id, outcome.unwrap_or_else(late))
            });
        }
    }
    ended.extend(running.collect::<Vec<_>>().await);
    let mut outcomes = Outcomes::new();
    for (id, outcome) in ended {
        outcomes.entry(id).or_default().push(outcome);
    }
    outcomes
}

/// The state in which a check ends if every probe has this outcome.
fn check_state(outcome: &Outcome) -> CheckState {
    let (verdict, effect) = match outcome {
        Outcome::Passed(effect) => (Some(Verdict::Up), *effect),
        Outcome::Failed(_) | Outcome::ErrorReply(_) => (Some(Verdict::Down), Effect::None),
        Outcome::Unknown(_) => (None, Effect::None),
    };
    CheckState { verdict, effect, probed: true, ..CheckState::default() }
}
