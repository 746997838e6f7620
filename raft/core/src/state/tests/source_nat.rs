//! Tests of source NAT from a VIP: its format, and the real servers that are directors.

use std::collections::BTreeSet;
use std::net::IpAddr;

use leasehold_model::{Protocol, RealServer, Service, SorryServer, SourceNat, VirtualServer};

use super::*;
use crate::state::OLDEST_PEER;
use crate::state::config_format::format_of_all;

fn with(source_nat: SourceNat) -> Config {
    let service = Service::Address("192.0.2.1:80".parse().unwrap());
    let real = ["10.0.0.1:80", "10.0.0.2:80", "127.0.0.1:80", "192.0.2.1:81"];
    let server = VirtualServer {
        source_nat,
        real_servers: real.map(|address| RealServer::new(address.parse().unwrap())).into(),
        sorry_server: Some(SorryServer::new("10.0.0.3:80".parse().unwrap())),
        ..VirtualServer::new(service, Protocol::Tcp)
    };
    Config { virtual_servers: vec![server].into(), ..config(&[("web", &["192.0.2.1"])]) }
}

#[test]
fn only_the_forms_with_a_vip_need_the_new_format() {
    let format = |form| format_of_all([&with(form)]);
    assert_eq!(format(SourceNat::Masquerade), OLDEST_PEER);
    assert_eq!(format(SourceNat::OwnVip), 13);
    assert_eq!(format(SourceNat::Vips(vec![[192, 0, 2, 1].into()])), 13);
}

#[test]
fn a_director_never_sees_a_vip_as_its_client() {
    let (mut log, b) = log();
    let own = [[10, 0, 0, 2], [10, 0, 0, 3], [10, 0, 0, 4], [127, 0, 0, 1]].map(IpAddr::from);
    log.set(with(SourceNat::Masquerade));
    assert_eq!(log.state.real_servers_among(&own.into()), BTreeSet::new());

    log.set(with(SourceNat::OwnVip));
    let addresses = Vec::from_iter(log.state.real_servers_among(&own.into()));
    assert_eq!(addresses, own[..2]);
    log.apply(Command::OwnRealServers { node: b, addresses });
    let config = log.state.balanced_config();
    let vips = config.vip_index();
    let sources =
        vips.nat_sources(&config.virtual_servers[0]).map(|(_, source)| source.uses_vips());
    assert_eq!(Vec::from_iter(sources), [true, false, false, false, false]);
}
