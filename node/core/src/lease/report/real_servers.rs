//! Summarizes a director's health checks: which real servers are down, and which instances have a
//! virtual server with too few of them. The size of the summary is bounded.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane_core::service::Health;
use leasehold_model::{
    BootNanos, Check, Code, Condition, Config, Down, DownReason, Overrides, RealName, RealServer,
    ServerKey, Severity, VirtualServer,
};
use leasehold_raft_core::state::State;

use super::Fact;
use crate::observability::real_servers::is_unused;
use crate::placement::timers::{AGREES_WITHIN, CHECKED_WITHIN, time_to_blame};

/// The remedy for too few real servers, if an operator has taken some out.
const ENABLE: &str = "put a drained or disabled real server back with `leasehold rs enable`, see `leasehold rs list`";

#[derive(Debug, Default)]
pub struct RealServerSummary {
    health: Health,
    config: Arc<Config>,
    /// The virtual servers that have a real server down, or no quorum.
    degraded: BTreeSet<ServerKey>,
    /// The virtual servers without a quorum. Each has the time by which the other directors will
    /// have found the same, if the real servers are at fault.
    confirmed_at: BTreeMap<ServerKey, BootNanos>,
    /// The same for the virtual servers that have just regained their quorum.
    recovered_at: BTreeMap<ServerKey, BootNanos>,
    /// The time of the first summary.
    started_at: Option<BootNanos>,
    /// While the summary [is incomplete](Down::is_incomplete): when that ends at the latest.
    incomplete_until: Option<BootNanos>,
    ttl: Duration,
}

impl RealServerSummary {
    pub fn handle_ttl(&mut self, ttl: Duration) {
        self.ttl = ttl;
    }

    /// Summarizes `health`. `why` looks up the reason for a real server's last failure. The virtual
    /// servers in `new` have never had clients.
    pub fn handle_health(
        &mut self,
        (state, new): (&State, &BTreeSet<ServerKey>),
        health: Health,
        why: impl Fn(&RealName) -> Option<String>,
        now: BootNanos,
    ) -> Fact {
        let config = state.config.clone();
        let changed = health.changed_since(&self.health).chain(config.affected_since(&self.config));
        self.degraded.extend(changed);
        self.degraded.retain(|name| {
            config.virtual_servers.get(name).is_some_and(|server| {
                !health.has_quorum(server)
                    || server.real_servers.iter().any(|real| !health.is_up(server, real))
            })
        });
        let excerpt = config.excerpt(&self.degraded);
        let servers = excerpt.virtual_servers.iter();
        let short: Vec<_> = servers.filter(|server| !health.has_quorum(server)).collect();
        // A director that is paused runs no checks meanwhile.
        let reported_within = time_to_blame(CHECKED_WITHIN, self.ttl);
        let found_by_all = |server: &VirtualServer| {
            now.after(longest_check(server).saturating_add(reported_within))
        };
        let confirmed_at = |server: &&VirtualServer| {
            let known = self.confirmed_at.get(&server.key()).copied();
            (server.key(), known.unwrap_or_else(|| found_by_all(server)))
        };
        let confirmed_at = short.iter().map(confirmed_at).collect();
        for key in std::mem::replace(&mut self.confirmed_at, confirmed_at).into_keys() {
            let server = config.virtual_servers.get(&key).filter(|server| !server.ha_suspend);
            self.recovered_at.extend(server.map(|server| (key, found_by_all(server))));
        }
        self.recovered_at.retain(|key, at| *at > now && !self.confirmed_at.contains_key(key));
        let until = self.started_at.get_or_insert(now).after(AGREES_WITHIN);
        let is_incomplete = now < until
            && config.virtual_servers.iter().any(|server| lacks_results(server, &health));
        self.incomplete_until = is_incomplete.then_some(until);
        let down =
            summary(&excerpt, &health, why, |name, real| is_unused(state, new, name, Some(real)));
        let fact = Fact::RealServers {
            down: Down { is_incomplete, ..down },
            too_few: self.conditions(state, new, now),
        };
        (self.health, self.config) = (health, config);
        fact
    }

    /// When the summary may change although the health does not.
    #[must_use]
    pub fn poll_timeout(&self, now: BootNanos) -> Option<BootNanos> {
        let all = self.confirmed_at.values().chain(self.recovered_at.values());
        all.chain(&self.incomplete_until).copied().filter(|at| *at > now).min()
    }

    /// One condition for each instance. It has the severity of the worst virtual server, but a new
    /// virtual server never hides another in its text.
    fn conditions(
        &self,
        State { config, overrides, .. }: &State,
        new: &BTreeSet<ServerKey>,
        now: BootNanos,
    ) -> BTreeMap<String, Condition> {
        let mut all = BTreeMap::<String, Condition>::new();
        let index = OnceCell::new();
        let keys = self.confirmed_at.keys().chain(self.recovered_at.keys());
        let importance = |found: &Condition| {
            (found.code == Code::TooFewRealServers && !found.is_expected, found.severity)
        };
        let mut worst = BTreeMap::new();
        for server in keys.filter_map(|key| config.virtual_servers.get(key)) {
            let condition =
                self.condition(server, overrides, now).expected_if(new.contains(&server.key()));
            let instances = index.get_or_init(|| config.vip_index()).of_server(server);
            for instance in instances.into_iter().filter_map(|(_, name)| name) {
                let severity = worst.entry(instance).or_insert(condition.severity);
                *severity = condition.severity.max(*severity);
                if all.get(instance).is_none_or(|known| importance(known) < importance(&condition))
                {
                    all.insert(instance.to_owned(), condition.clone());
                }
            }
        }
        all.iter_mut().for_each(|(instance, found)| found.severity = worst[instance.as_str()]);
        all
    }

    fn condition(
        &self,
        server: &VirtualServer,
        overrides: &Overrides,
        now: BootNanos,
    ) -> Condition {
        let Some(confirmed_at) = self.confirmed_at.get(&server.key()) else {
            let why = format!("{} now has enough real servers", server.name());
            return Condition::new(Code::RealServersRecovered, why);
        };
        let severity = match *confirmed_at <= now {
            // Only the holder runs the checks, so there is nothing to compare.
            _ if server.ha_suspend => Severity::Notice,
            true => Severity::Impaired,
            false => Severity::Warning,
        };
        let why = format!("{} has too few real servers", server.name());
        let condition = Condition::new(Code::TooFewRealServers, why).with_severity(severity);
        let mut own = overrides.range(RealName::all_of(&server.key()));
        match own.any(|(_, word)| word.takes_out_of_service()) {
            true => condition.with_remedy(ENABLE),
            false => condition,
        }
    }
}

/// The longest time that any director needs to notice and report a failure of these real servers.
pub(crate) fn check_cycle(server: &VirtualServer) -> Duration {
    longest_check(server).saturating_add(CHECKED_WITHIN)
}

/// The time that the slowest check of these real servers needs to fail, with all its retries.
fn longest_check(server: &VirtualServer) -> Duration {
    let cycle = |check: &Check| {
        let ms = |ms: u32| Duration::from_millis(ms.into());
        let attempt = ms(check.connect_timeout_ms);
        let retries = (attempt + ms(check.delay_before_retry_ms)).saturating_mul(check.retry);
        (ms(check.delay_loop_ms) + attempt).saturating_add(retries)
    };
    let checks = server.real_servers.iter().flat_map(|real| server.checks_of(real));
    checks.map(|check| cycle(&check)).max().unwrap_or_default()
}

/// Whether a real server counts as up only because its first check is still running.
fn lacks_results(server: &VirtualServer, health: &Health) -> bool {
    let is_assumed = |real: &RealServer| {
        server.is_checked(real) && !health.has_verdict(server, real) && health.is_up(server, real)
    };
    !server.ha_suspend && server.real_servers.iter().any(is_assumed)
}

/// Summarizes the real servers that are down. Names `Down::NAMED_MAX` of them with their reasons
/// from `why`, and only counts the rest. Those that should be up come first.
fn summary(
    config: &Config,
    health: &Health,
    why: impl Fn(&RealName) -> Option<String>,
    is_expected_down: impl Fn(&RealName, &RealServer) -> bool,
) -> Down {
    let mut failed = Vec::new();
    let mut expected = Vec::new();
    let mut count = 0_u32;
    for server in &config.virtual_servers {
        for real in server.real_servers.iter().filter(|real| !health.is_up(server, real)) {
            count = count.saturating_add(1);
            if failed.len() < Down::NAMED_MAX {
                let name = RealName::new(server, real.address);
                if is_expected_down(&name, real) { expected.push(name) } else { failed.push(name) }
            }
        }
    }
    let named = failed.into_iter().chain(expected).take(Down::NAMED_MAX).map(|name| {
        count -= 1;
        let why = why(&name).map_or(DownReason::Unproven, |why| DownReason::Failed(short(why)));
        (name, why)
    });
    Down { named: Arc::new(named.collect()), unnamed: count, ..Down::default() }
}

/// Returns the first line of `why`, truncated to `Down::REASON_MAX` bytes.
fn short(mut why: String) -> String {
    if let Some(end) = why.find('\n') {
        why.truncate(end);
    }
    if why.len() > Down::REASON_MAX {
        why.truncate(why.floor_char_boundary(Down::REASON_MAX - '…'.len_utf8()));
        why.push('…');
    }
    why
}

#[cfg(test)]
mod tests {
    use leasehold_dataplane_core::service::{Findings, Verdict};
    use leasehold_model::{CheckKind, Instance, Override, PoolCheck, Protocol, Service};

    use super::*;

    fn config(servers: u16, real: u16) -> Config {
        let server_at = |port| {
            let service = Service::Address(([192, 168, 1, 100], port).into());
            let mut server = VirtualServer::new(service, Protocol::Tcp);
            server.real_servers =
                (1..=real).map(|port| RealServer::new(([10, 0, 0, 1], port).into())).collect();
            server
        };
        Config { virtual_servers: (1..=servers).map(server_at).collect(), ..Config::default() }
    }

    fn all_down(config: &Config) -> Health {
        let servers = config.virtual_servers.iter();
        let findings: Findings = servers
            .flat_map(|server| {
                let down = |real: &RealServer| ((server.key(), real.address), Verdict::Down.into());
                server.real_servers.iter().map(down)
            })
            .collect();
        let mut health = Health::default();
        health.handle_config(config, &findings, &Overrides::new(), BootNanos(1));
        health
    }

    #[test]
    fn an_unproven_server_is_reported_in_the_words_that_released_versions_match() {
        let config = config(1, 1);
        let down = summary(&config, &all_down(&config), |_| None, |_, _| false);
        let sent = serde_json::to_string(&down).unwrap();
        assert!(sent.contains(",\"no health check has passed yet\"]"), "{sent}");
        let read: Down = serde_json::from_str(&sent).unwrap();
        assert_eq!(Vec::from_iter(read.named.values()), [&DownReason::Unproven]);
    }

    #[test]
    fn the_report_size_is_bounded_with_ten_thousand_servers_down() {
        let long = |_: &RealName| Some("no route to host; ".repeat(50));
        let size = |real| {
            let config = config(100, real);
            let down = summary(&config, &all_down(&config), long, |_, _| false);
            assert_eq!(down.named.len(), Down::NAMED_MAX);
            let all = down.named.len() + usize::try_from(down.unnamed).unwrap();
            assert_eq!(all, 100 * usize::from(real));
            serde_json::to_vec(&down).unwrap().len()
        };
        let (some, many) = (size(10), size(100));
        // The larger report may have one more digit in each port number.
        assert!(many <= some + Down::NAMED_MAX, "{many} bytes, and {some} for a tenth of them");
        assert!(many < 64 * 1024, "{many} bytes");
    }

    #[test]
    fn the_remedy_for_a_drained_pool_is_to_enable_a_server() {
        let mut config = config(1, 1);
        config.instances.insert("web".to_owned(), Instance::new(1, "eth0"));
        let server = config.virtual_servers.iter().next().unwrap();
        let drained = (RealName::new(server, server.real_servers[0].address), Override::Drain);
        let text = |overrides: Overrides| {
            let health = all_down(&config);
            let config = Arc::new(config.clone());
            let state = State { config, overrides: Arc::new(overrides), ..State::default() };
            let mut summary = RealServerSummary::default();
            let fact =
                summary.handle_health((&state, &BTreeSet::new()), health, |_| None, BootNanos(1));
            let Fact::RealServers { too_few, .. } = fact else { panic!("{fact:?}") };
            too_few["web"].text()
        };
        assert!(text([drained].into()).contains("`leasehold rs enable`"));
        assert!(!text(Overrides::new()).contains("enable"));
    }

    #[test]
    fn what_is_expected_hides_no_failure() {
        let mut config = config(2, 40);
        config.instances.insert("web".to_owned(), Instance::new(1, "eth0"));
        let keys = Vec::from_iter(config.virtual_servers.iter().map(VirtualServer::key));
        let state = State { config: Arc::new(config), ..State::default() };
        let report = |new: &[ServerKey]| {
            let (new, health) = (new.iter().cloned().collect(), all_down(&state.config));
            let mut summary = RealServerSummary::default();
            let fact = summary.handle_health((&state, &new), health, |_| None, BootNanos(1));
            let Fact::RealServers { down, too_few } = fact else { panic!("{fact:?}") };
            let named = BTreeSet::from_iter(down.named.keys().map(RealName::server));
            (named, too_few["web"].reason.clone(), too_few["web"].is_expected)
        };
        let why = "192.168.1.100:2 has too few real servers".to_owned();
        assert_eq!(report(&keys[..1]), ([keys[1].clone()].into(), why, false));
        assert!(report(&keys).2);
    }

    #[test]
    fn the_report_is_incomplete_until_the_first_results_but_not_for_long() {
        let mut config = config(1, 1);
        config.virtual_servers[0].real_servers[0].checks = vec![Check::new(CheckKind::Tcp)];
        let state = State { config: Arc::new(config), ..State::default() };
        let mut summary = RealServerSummary::default();
        let mut is_incomplete = |health: Health, seconds: u64| {
            let now = BootNanos(seconds * 1_000_000_000);
            let fact = summary.handle_health((&state, &[].into()), health, |_| None, now);
            let Fact::RealServers { down, .. } = fact else { panic!("{fact:?}") };
            let until = BootNanos(100_000_000_000).after(AGREES_WITHIN);
            assert_eq!(summary.poll_timeout(now) == Some(until), down.is_incomplete);
            down.is_incomplete
        };
        assert!(is_incomplete(Health::default(), 100));
        assert!(!is_incomplete(all_down(&state.config), 101));
        assert!(!is_incomplete(Health::default(), 130));
    }

    #[test]
    fn a_reason_is_one_short_line() {
        assert_eq!(short("refused\nand more".to_owned()), "refused");
        let cut = short("ü".repeat(100));
        assert!(cut.len() <= Down::REASON_MAX && cut.ends_with("ü…"), "{cut}");
        let fits = "x".repeat(Down::REASON_MAX);
        assert_eq!(short(fits.clone()), fits);
    }

    #[test]
    fn the_check_cycle_includes_the_virtual_servers_check() {
        let mut server = config(1, 1).virtual_servers[0].clone();
        server.check = Some(Box::new(PoolCheck::new(CheckKind::Tcp)));
        assert_eq!(check_cycle(&server), CHECKED_WITHIN + Duration::from_millis(2200));
    }

    #[test]
    fn a_lost_quorum_ranks_a_director_lower_only_after_a_whole_check_cycle() {
        let mut config = config(1, 1);
        config.instances.insert("web".to_owned(), Instance::new(1, "eth0"));
        let mut server = config.virtual_servers.iter().next().unwrap().clone();
        server.real_servers[0].checks = vec![Check::new(CheckKind::Tcp)];
        config.virtual_servers = [server].into_iter().collect();
        let (config, mut summary) = (Arc::new(config), RealServerSummary::default());
        let state = State { config: config.clone(), ..State::default() };
        let mut severity = |health: Health, seconds: u64| {
            let now = BootNanos(seconds * 1_000_000_000);
            let fact = summary.handle_health((&state, &[].into()), health, |_| None, now);
            let Fact::RealServers { too_few, .. } = fact else { panic!("{fact:?}") };
            let wake = summary.poll_timeout(now).map(|at| at.since(now).as_secs());
            (too_few.get("web").map(|condition| condition.severity), wake)
        };
        assert_eq!(severity(all_down(&config), 100), (Some(Severity::Warning), Some(74)));
        assert_eq!(severity(all_down(&config), 174), (Some(Severity::Impaired), None));
        assert_eq!(severity(Health::default(), 175), (Some(Severity::Notice), Some(74)));
        assert_eq!(severity(all_down(&config), 176), (Some(Severity::Warning), Some(74)));
        assert_eq!(severity(Health::default(), 177), (Some(Severity::Notice), Some(74)));
        assert_eq!(severity(Health::default(), 251), (None, None));
    }
}
