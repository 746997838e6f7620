//! Service tests: the desired table, the requests, and the resulting kernel state.

mod converge;
mod drain;
mod failed;
mod host_sysctl;
mod nft;
mod refusals;
mod takeovers;
mod wanted;

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{
    Config, Forward, Overrides, Protocol, RealServer, Scheduler, Service, VirtualServer,
};

use crate::fixture::{at, config, groups, open, seconds, server};

use super::{
    Drains, Existing, ExistingServer, Findings, Health, Key, Load, Op, Put, Removals, Table,
    desired, diff,
};

const DRAIN: Duration = Duration::from_secs(60);

fn key(text: &str) -> Key {
    text.parse().expect("a service as ipvsadm writes it")
}

fn table(config: &Config, held: &[u32]) -> Table {
    let mut health = Health::default();
    health.handle_config(config, &Findings::new(), &Overrides::new(), seconds(0));
    desired(config, &groups(), &open(held), &health, &Overrides::new())
}

/// A mock kernel that applies requests, and panics on any that a real kernel would refuse.
#[derive(Clone, Debug, Default, PartialEq)]
struct Kernel {
    services: BTreeMap<Key, Existing>,
}

impl Kernel {
    fn carry_out(&mut self, ops: &[Op]) {
        for op in ops {
            match op {
                Op::Service(put, key, settings) => {
                    let before = self.services.remove(key);
                    assert_eq!(before.is_some(), *put == Put::Changed, "{op:?}");
                    let servers = before.map(|service| service.servers).unwrap_or_default();
                    let service = Existing { settings: settings.clone(), servers };
                    self.services.insert(*key, service);
                }
                Op::Server(put, key, server) => {
                    let servers = &mut self.services.get_mut(key).expect("its service").servers;
                    let before = servers.iter().position(|real| real.address == server.address);
                    assert_eq!(before.is_some(), *put == Put::Changed, "{op:?}");
                    let load = before.map(|index| servers.remove(index).load);
                    servers.push(ExistingServer {
                        address: server.address,
                        forward: Some(server.forward),
                        weight: server.weight,
                        upper: server.upper,
                        lower: server.lower,
                        load: load.unwrap_or_default(),
                    });
                }
                Op::RemoveServer(key, address) => {
                    let servers = &mut self.services.get_mut(key).expect("its service").servers;
                    let before = servers.len();
                    servers.retain(|server| server.address != *address);
                    assert_eq!(servers.len() + 1, before, "{op:?}");
                }
            }
        }
    }

    fn converge(&mut self, desired: &Table) -> usize {
        let mut drains = Drains::default();
        let ops =
            diff(desired, &self.services, &Removals::default(), &mut drains, seconds(1), DRAIN);
        self.carry_out(&ops);
        ops.len()
    }

    fn load(&mut self, service: &str, address: &str, active: u32, inactive: u32) {
        let service = self.services.get_mut(&key(service)).expect("a service");
        let server = service.servers.iter_mut().find(|server| server.address == at(address));
        server.expect("a real server").load = Load { active, inactive, ..Load::default() };
    }
}
