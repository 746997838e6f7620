//! Reports to the leader which real servers fail this director's health checks.
//!
//! Each change of the report triggers a renewal, and every later renewal carries the report. To
//! limit that cost, the report names only a bounded number of real servers, and changes at most a
//! few times a second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::service::Health;
use leasehold_model::{Config, Down, Eligibility, RealName};
use leasehold_raft::state::State;
use tokio::sync::watch;

use crate::support::paced::Paced;

/// Why each real server last failed a check. May include servers that are up again.
pub(crate) type Reasons = BTreeMap<RealName, String>;

/// The minimum time between two reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Inputs {
    pub(crate) state: Paced<Arc<State>>,
    pub(crate) health: watch::Receiver<Health>,
    pub(crate) reasons: watch::Receiver<Reasons>,
    /// The real servers that are down, for this node's `status`.
    pub(crate) down: watch::Sender<Option<Down>>,
    pub(crate) eligibility: watch::Sender<Eligibility>,
}

/// Runs until the daemon closes the input channels.
pub(crate) async fn run(mut inputs: Inputs) {
    let (mut before, mut configured) = (Health::default(), Arc::default());
    // The virtual servers that have a real server down.
    let mut degraded = BTreeSet::new();
    // Report nothing before the health thread has first published its state.
    while inputs.health.changed().await.is_ok() {
        let health = inputs.health.borrow_and_update().clone();
        let config = inputs.state.borrow_and_update().config.clone();
        degraded.extend(health.changed_since(&before).chain(config.affected_since(&configured)));
        degraded.retain(|name| {
            let server = config.virtual_servers.get(name);
            server.is_some_and(|server| {
                server.real_servers.iter().any(|real| !health.is_up(server, real))
            })
        });
        let why = |name: &RealName| inputs.reasons.borrow().get(name).cloned();
        let now = summary(&config.excerpt(&degraded), &health, why);
        (before, configured) = (health, config);
        inputs.down.send_if_modified(|published| {
            let differs = published.as_ref() != Some(&now);
            *published = Some(now.clone());
            differs
        });
        inputs.eligibility.send_if_modified(|eligibility| {
            let differs = eligibility.down.as_ref() != Some(&now);
            eligibility.down = Some(now);
            differs
        });
        // Changes during the pause go into the next report.
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

/// Summarizes the real servers that are down. Names the first `Down::NAMED_MAX` in configuration
/// order, with their reasons from `why`, and only counts the rest.
pub(crate) fn summary(
    config: &Config,
    health: &Health,
    why: impl Fn(&RealName) -> Option<String>,
) -> Down {
    let mut named = BTreeMap::new();
    let mut unnamed = 0_u32;
    for server in &config.virtual_servers {
        for real in server.real_servers.iter().filter(|real| !health.is_up(server, real)) {
            if named.len() == Down::NAMED_MAX {
                unnamed = unnamed.saturating_add(1);
                continue;
            }
            let name = RealName::new(server, real.address);
            let why = why(&name).unwrap_or_else(|| "no health check has passed yet".to_owned());
            named.insert(name, short(why));
        }
    }
    Down { named: Arc::new(named), unnamed }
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
    use leasehold_dataplane::checker::{Findings, Verdict};
    use leasehold_dataplane::fence::boot_now;
    use leasehold_model::{Overrides, Protocol, RealServer, Service, VirtualServer};

    use super::*;
    use crate::support::paced::paced;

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
        health.handle_config(config, &findings, &Overrides::new(), boot_now());
        health
    }

    #[test]
    fn the_report_size_is_bounded_with_ten_thousand_servers_down() {
        let long = |_: &RealName| Some("no route to host; ".repeat(50));
        let size = |real| {
            let config = config(100, real);
            let down = summary(&config, &all_down(&config), long);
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
    fn a_reason_is_one_short_line() {
        assert_eq!(short("refused\nand more".to_owned()), "refused");
        let cut = short("ü".repeat(100));
        assert!(cut.len() <= Down::REASON_MAX && cut.ends_with("ü…"), "{cut}");
        let fits = "x".repeat(Down::REASON_MAX);
        assert_eq!(short(fits.clone()), fits);
    }

    #[test]
    fn a_report_survives_a_json_round_trip() {
        let config = config(1, 3);
        let down = summary(&config, &all_down(&config), |_| None);
        let report = Eligibility { down: Some(down), ..Eligibility::default() };
        let sent = serde_json::to_vec(&report).unwrap();
        assert_eq!(serde_json::from_slice::<Eligibility>(&sent).unwrap(), report);
        let old = serde_json::to_value(Eligibility::default()).unwrap();
        assert!(old.get("down").is_none(), "{old}");
    }

    /// A flapping real server causes at most five reports a second, and its final state is
    /// reported.
    #[tokio::test]
    async fn a_real_server_that_flaps_is_reported_seldom() {
        let config = config(1, 1);
        let state = State { config: Arc::new(config.clone()), ..State::default() };
        let (_keep, state) = watch::channel(Arc::new(state));
        let state = paced(state);
        let (health, seen) = watch::channel(Health::default());
        let (_reasons, reasons) = watch::channel(Reasons::default());
        let (down, shown) = watch::channel(None);
        let (eligibility, mut reported) = watch::channel(Eligibility::default());
        let thread = run(Inputs { state, health: seen, reasons, down, eligibility });
        let flap = async move {
            let begun = tokio::time::Instant::now();
            let mut tick = tokio::time::interval(Duration::from_millis(2));
            for nth in 0..300 {
                let now = if nth % 2 == 0 { all_down(&config) } else { Health::default() };
                health.send_replace(now);
                tick.tick().await;
            }
            health.send_replace(all_down(&config));
            begun.elapsed()
        };
        let listen = async {
            let mut count = 0;
            while reported.changed().await.is_ok() {
                reported.borrow_and_update();
                count += 1;
            }
            (count, reported.borrow().down.clone())
        };
        let ((), lasted, (count, last)) = tokio::join!(thread, flap, listen);
        assert_eq!(last.as_ref().map(|down| down.named.len()), Some(1));
        assert_eq!(*shown.borrow(), last);
        let most = lasted.as_millis() / REPORT_INTERVAL.as_millis() + 2;
        assert!((1..=most).contains(&count), "{count} reports in {lasted:?}");
    }
}
