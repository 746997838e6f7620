//! Fixtures shared by the tests of several modules: two instances and their virtual servers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::{
    BootNanos, Config, Forward, GroupId, Instance, Protocol, RealServer, Scheduler, Scope, Service,
    Vip, VirtualServer,
};

pub(crate) fn at(text: &str) -> SocketAddr {
    text.parse().expect("an address and a port")
}

pub(crate) fn seconds(count: u64) -> BootNanos {
    BootNanos::default().after(Duration::from_secs(count))
}

/// A configuration with `servers` and two instances: `left` (10.0.0.1, group 1) and `right`
/// (10.0.0.2, group 2).
pub(crate) fn config(servers: Vec<VirtualServer>) -> Config {
    let instance = |vrid, address: &str| Instance {
        virtual_ipaddress: vec![Vip {
            address: address.parse().expect("an address"),
            prefix: 24,
            dev: None,
            label: None,
            broadcast: None,
            scope: Scope::Global,
        }],
        ..Instance::new(vrid, "eth0")
    };
    let instances = [("left", instance(1, "10.0.0.1")), ("right", instance(2, "10.0.0.2"))];
    let instances = instances.map(|(name, instance)| (name.to_owned(), instance));
    Config { instances: instances.into(), virtual_servers: servers.into(), ..Config::default() }
}

pub(crate) fn server(address: &str, real: &[&str]) -> VirtualServer {
    VirtualServer {
        lb_algo: Scheduler::Wrr,
        lb_kind: Forward::Dr,
        real_servers: real.iter().map(|real| RealServer::new(at(real))).collect(),
        ..VirtualServer::new(Service::Address(at(address)), Protocol::Tcp)
    }
}

pub(crate) fn groups() -> BTreeMap<String, GroupId> {
    [("left".to_owned(), GroupId(1)), ("right".to_owned(), GroupId(2))].into()
}

pub(crate) fn open(groups: &[u32]) -> BTreeSet<GroupId> {
    groups.iter().map(|number| GroupId(*number)).collect()
}
