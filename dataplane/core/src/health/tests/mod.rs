//! Health tests: verdicts, the resulting kernel table, and events.

mod checker;
mod combining;
mod damper;
mod day;
mod enabling;
mod events;
mod grace;
mod hosts;
mod overrides;
mod pending;
mod properties;
mod suspend;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::{
    BootNanos, Check, CheckKind, Config, Damping, Override, Overrides, Protocol, RealName,
    RealServer, Service, SorryServer, VirtualServer,
};

use super::*;
use crate::fixture::{at, config, groups, open, seconds, server};
use crate::service::{self, Server, desired};

fn millis(count: u64) -> BootNanos {
    BootNanos::default().after(Duration::from_millis(count))
}

/// One virtual server with four real servers of weight 1.
fn four() -> Config {
    let real = ["10.1.0.1:80", "10.1.0.2:80", "10.1.0.3:80", "10.1.0.4:80"];
    config(vec![server("10.0.0.1:80", &real)])
}

fn tcp() -> Check {
    Check::new(CheckKind::Tcp)
}

/// One director's view of one virtual server, with its configuration and overrides.
struct World {
    config: Config,
    health: Health,
    overrides: Overrides,
    now: BootNanos,
}

impl World {
    fn new(config: Config) -> Self {
        let mut health = Health::default();
        let overrides = Overrides::new();
        health.handle_config(&config, &Findings::new(), &overrides, seconds(0));
        Self { config, health, overrides, now: seconds(0) }
    }

    fn server(&self) -> &VirtualServer {
        &self.config.virtual_servers[0]
    }

    fn find(&mut self, index: usize, finding: impl Into<Finding>) -> bool {
        let Self { config, health, overrides, now } = self;
        let server = &config.virtual_servers[0];
        health.handle_finding(server, &server.real_servers[index], finding.into(), overrides, *now)
    }

    fn up(&mut self, index: usize) -> bool {
        self.find(index, Verdict::Up)
    }

    fn down(&mut self, index: usize) -> bool {
        self.find(index, Verdict::Down)
    }

    /// Reports that the checks of real server `index` pass, with these effects on its weight.
    fn weigh(&mut self, index: usize, effects: &[Effect]) -> bool {
        let adjustment = Adjustment::of(effects.iter().copied());
        self.find(index, Finding { adjustment, ..Verdict::Up.into() })
    }

    fn set_override(&mut self, index: usize, overridden: Option<Override>) {
        let server = &self.config.virtual_servers[0];
        let name = RealName::new(server, server.real_servers[index].address);
        match overridden {
            Some(overridden) => drop(self.overrides.insert(name, overridden)),
            None => drop(self.overrides.remove(&name)),
        }
        self.health.handle_overrides(&self.config, &self.overrides);
    }

    fn state(&self, index: usize) -> RealServerState {
        self.effective(index).state
    }

    fn effective(&self, index: usize) -> Effective {
        let server = self.server();
        self.health.effective(server, &server.real_servers[index], &self.overrides)
    }

    fn quorum(&self) -> bool {
        self.health.has_quorum(self.server())
    }

    /// The entries that IPVS has with any scheduler, each as the last number of its address and its
    /// weight.
    fn table(&self) -> Vec<(u16, u32)> {
        let service = self.service();
        let stays = |server: &&Server| {
            service.quiescent.get(&server.address).is_none_or(|server| !server.is_removable)
        };
        let number = |server: &Server| match server.address {
            SocketAddr::V4(at) => u16::from(at.ip().octets()[3]),
            SocketAddr::V6(at) => at.ip().segments()[7],
        };
        service.servers.iter().filter(stays).map(|server| (number(server), server.weight)).collect()
    }

    fn service(&self) -> service::Service {
        let held = open(&[1]);
        let table = desired(&self.config, &groups(), &held, &self.health, &self.overrides);
        table.into_values().next().expect("it is served")
    }
}

fn name(text: &str) -> RealName {
    let (service, protocol) = (Service::Address(at("10.0.0.1:80")), Protocol::Tcp);
    RealName { service, protocol, address: at(text) }
}

fn sorry(inhibit: bool) -> Option<SorryServer> {
    Some(SorryServer { inhibit, ..SorryServer::new(at("10.1.0.9:80")) })
}

fn damping(flaps: u32) -> Option<Damping> {
    Some(Damping { flaps, window_ms: 60_000, hold_ms: 30_000 })
}
