//! Tests the epoch and the cause that are sent with each change.

use std::net::SocketAddr;

use leasehold_dataplane::checker::{Finding, Verdict};
use leasehold_model::{BootNanos, Instance, Protocol, Scope, Service, Vip};
use leasehold_node_core::lease::member::OpenLease;

use super::*;
use crate::director::notify::{ServerChanges, server_changes};

struct World {
    config: Config,
    health: Health,
    reasons: Reasons,
    groups: BTreeMap<String, GroupId>,
    reporter: ChangeReporter,
    changes: ServerChanges,
}

fn real() -> SocketAddr {
    "10.0.0.1:80".parse().unwrap()
}

/// Two instances, and a virtual server on the first instance's VIP.
fn config(omega: bool) -> Config {
    let mut config = Config::default();
    for (name, vrid, vip) in [("VI_1", 1, "192.168.1.100"), ("VI_2", 2, "192.168.1.101")] {
        let mut instance = Instance::new(vrid, "eth0");
        instance.virtual_ipaddress = vec![Vip {
            address: vip.parse().unwrap(),
            prefix: 24,
            dev: None,
            label: None,
            broadcast: None,
            scope: Scope::Global,
        }];
        config.instances.insert(name.to_owned(), instance);
    }
    let service = Service::Address("192.168.1.100:80".parse().unwrap());
    let mut server = VirtualServer::new(service, Protocol::Tcp);
    server.omega = omega;
    server.real_servers.push(RealServer::new(real()));
    config.virtual_servers.insert(server);
    config
}

impl World {
    fn new(omega: bool) -> Self {
        let (sender, changes) = server_changes();
        let groups = [("VI_1", 1), ("VI_2", 2)].map(|(name, id)| (name.to_owned(), GroupId(id)));
        let mut world = Self {
            config: Config::default(),
            health: Health::default(),
            reasons: Reasons::default(),
            groups: groups.into(),
            reporter: ChangeReporter::new(sender),
            changes,
        };
        world.configure(config(omega));
        world
    }

    fn configure(&mut self, config: Config) {
        self.config = config;
        let (config, overrides) = (&self.config, Overrides::default());
        self.health.handle_config(config, &BTreeMap::new(), &overrides, BootNanos(0));
        self.reporter.handle_config(&self.config, &self.groups);
    }

    /// Sets the open leases, given as pairs of group and epoch.
    fn hold(&mut self, open: &[(u32, u64)], until: u64) -> bool {
        let lease = |epoch| OpenLease { epoch: Epoch(epoch), until: BootNanos(until) };
        let open = open.iter().map(|(group, epoch)| (GroupId(*group), lease(*epoch))).collect();
        let overrides = Overrides::default();
        let Self { config, health, reasons, groups, .. } = self;
        let snapshot = HealthSnapshot { config, groups, health, overrides: &overrides, reasons };
        self.reporter.handle_open(snapshot, &open)
    }

    fn set_verdict(&mut self, verdict: Verdict) {
        let server = &self.config.virtual_servers[0];
        let finding = Finding { verdict: Some(verdict), ..Finding::default() };
        let real = &server.real_servers[0];
        let overrides = Overrides::default();
        assert!(self.health.handle_finding(server, real, finding, &overrides, BootNanos(1)));
    }

    /// Returns the pending changes, each as its FIFO line, epoch and cause.
    async fn events(&mut self) -> Vec<(String, u64, String)> {
        let overrides = Overrides::default();
        let Self { config, groups, health, reasons, .. } = self;
        self.reporter.report_all(HealthSnapshot {
            config,
            groups,
            health,
            overrides: &overrides,
            reasons,
        });
        let mut events = Vec::new();
        while let Some(Some(change)) = try_pop(&self.changes).await {
            events.push((change.event.to_string(), change.epoch.0, change.cause));
        }
        events
    }
}

/// Pops a change without waiting. `None` if no change is queued.
async fn try_pop(changes: &ServerChanges) -> Option<Option<ServerChange>> {
    tokio::select! {
        biased;
        change = changes.pop() => Some(change),
        () = std::future::ready(()) => None,
    }
}

const RS: &str = "RS [10.0.0.1]:tcp:80 [192.168.1.100]:tcp:80";
const VS: &str = "VS [192.168.1.100]:tcp:80";

fn line_of(name: &str, word: &str, epoch: u64, cause: &str) -> (String, u64, String) {
    (format!("{name} {word}"), epoch, cause.to_owned())
}

#[tokio::test]
async fn an_event_has_the_epoch_of_the_serving_lease() {
    let mut world = World::new(false);
    let quorum = "the total weight of the healthy real servers changed";
    assert_eq!(world.events().await, [line_of(VS, "UP", 0, "initial state on this director")]);
    // The lease of another instance does not serve this virtual server.
    assert!(world.hold(&[(2, 9)], 1));
    world.set_verdict(Verdict::Down);
    let failed = "a health check failed";
    let down = |epoch| [line_of(RS, "DOWN", epoch, failed), line_of(VS, "DOWN", epoch, quorum)];
    assert_eq!(world.events().await, down(0));
    assert!(world.hold(&[(1, 11), (2, 9)], 1));
    assert!(!world.hold(&[(1, 11), (2, 9)], 2), "the deadlines alone moved");
    world.set_verdict(Verdict::Up);
    let up =
        |epoch| [line_of(RS, "UP", epoch, "its checks pass"), line_of(VS, "UP", epoch, quorum)];
    assert_eq!(world.events().await, up(11));
    assert!(world.hold(&[], 3));
    assert!(world.events().await.is_empty(), "a lost lease causes no event without omega");
    world.set_verdict(Verdict::Down);
    assert_eq!(world.events().await, down(0));
}

#[tokio::test]
async fn a_released_or_removed_server_keeps_its_last_epoch() {
    let mut world = World::new(true);
    assert!(world.events().await.is_empty(), "it is not served here");
    world.hold(&[(1, 11)], 1);
    assert_eq!(world.events().await, [line_of(VS, "UP", 11, "initial state on this director")]);
    world.hold(&[], 2);
    let all = |epoch, cause| [line_of(RS, "DOWN", epoch, cause), line_of(VS, "DOWN", epoch, cause)];
    assert_eq!(world.events().await, all(11, "this director stopped serving it"));
    world.hold(&[(1, 14)], 3);
    assert_eq!(world.events().await.len(), 2);
    let mut without = world.config.clone();
    let name = without.virtual_servers[0].key();
    without.virtual_servers.remove(&name);
    world.reporter.handle_removed(&[name].into());
    world.configure(without);
    assert_eq!(world.events().await, all(14, "it was removed from the configuration"));
    assert!(world.reporter.serving_groups.is_empty());
}

#[tokio::test]
async fn a_server_whose_vip_is_moved_or_removed_keeps_its_last_epoch() {
    let mut world = World::new(true);
    world.hold(&[(1, 11)], 1);
    world.events().await;
    // Move the VIP to an instance that this director does not hold.
    let mut moved = world.config.clone();
    let vips = moved.instances["VI_1"].virtual_ipaddress.clone();
    moved.instances.get_mut("VI_1").unwrap().virtual_ipaddress.clear();
    moved.instances.get_mut("VI_2").unwrap().virtual_ipaddress = vips;
    world.configure(moved);
    let cause = "this director stopped serving it";
    let down = |epoch| [line_of(RS, "DOWN", epoch, cause), line_of(VS, "DOWN", epoch, cause)];
    assert_eq!(world.events().await, down(11));
    world.hold(&[(1, 11), (2, 14)], 1);
    assert_eq!(world.events().await.len(), 2);
    // Remove the VIP from all instances. The events carry the epoch of the VIP's last lease.
    let mut gone = world.config.clone();
    gone.instances.get_mut("VI_2").unwrap().virtual_ipaddress.clear();
    world.configure(gone);
    assert_eq!(world.events().await, down(14));

    // If `omega` is enabled after the lease has ended, the events have epoch 0.
    let mut world = World::new(false);
    world.hold(&[(1, 11)], 1);
    world.events().await;
    world.hold(&[], 1);
    assert!(world.events().await.is_empty());
    world.configure(config(true));
    assert_eq!(world.events().await, down(0));
}

#[tokio::test]
async fn a_new_epoch_is_reported_as_a_loss_and_a_takeover() {
    let mut world = World::new(true);
    world.hold(&[(1, 11)], 1);
    world.events().await;
    world.hold(&[(1, 14), (2, 15)], 2);
    let (over, quorum) = ("this director stopped serving it", "its checks pass");
    let events = world.events().await;
    assert_eq!(events[..2], [line_of(RS, "DOWN", 11, over), line_of(VS, "DOWN", 11, over)]);
    assert_eq!(events.len(), 4, "{events:?}");
    assert_eq!(events[2], line_of(RS, "UP", 14, quorum));
    assert_eq!((events[3].0.as_str(), events[3].1), (format!("{VS} UP").as_str(), 14));
}

#[tokio::test]
async fn a_failure_includes_the_reason_from_the_check() {
    let mut world = World::new(false);
    world.events().await;
    let (service, protocol) = world.config.virtual_servers[0].key();
    let name = RealName { service, protocol, address: real() };
    world.reasons.insert(name, "connection refused".to_owned());
    world.set_verdict(Verdict::Down);
    assert_eq!(world.events().await[0].2, "a health check failed: connection refused");
    world.set_verdict(Verdict::Up);
    assert_eq!(world.events().await[0].2, "its checks pass", "the reason is an old one");
}
