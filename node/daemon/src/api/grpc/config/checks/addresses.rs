//! Detects VIPs that are also a machine's own address: that machine would be cut off whenever
//! another director holds the VIP.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use leasehold_model::{Config, Instance, MemberReport, NodeId};
use leasehold_node_core::lease::member::yields;
use leasehold_raft::state::State;
use tokio::net::lookup_host;

const RESOLVED_WITHIN: Duration = Duration::from_secs(2);

/// Refuses a configuration in which a VIP is a member's address: peers could not reach that member.
pub(crate) fn refuse(config: &Config, state: &State) -> Option<String> {
    let homes = config.vip_index();
    state.members.iter().find_map(|(node, member)| {
        let mut all = [&member.address].into_iter().chain(state.spare_addresses_of(*node));
        all.find_map(|address| {
            let address = address.parse::<SocketAddr>().ok()?.ip().to_canonical();
            Some(member_address_error(address, homes.of(address)?, &member.name))
        })
    })
}

/// Like [`refuse`], for members whose address is a host name. The names are resolved only if the
/// configuration adds a VIP.
pub(crate) async fn refuse_by_name(config: &Config, state: &State) -> Option<String> {
    for member in
        state.members.values().filter(|member| member.address.parse::<SocketAddr>().is_err())
    {
        let homes = config.vip_index();
        let before = state.config.vip_index();
        config
            .instances
            .values()
            .flat_map(Instance::vips)
            .find(|vip| before.of(vip.address).is_none())?;
        let resolved = tokio::time::timeout(RESOLVED_WITHIN, lookup_host(&member.address)).await;
        for address in resolved.into_iter().flatten().flatten().map(|socket| socket.ip()) {
            if let Some(instance) = homes.of(address) {
                return Some(member_address_error(address, instance, &member.name));
            }
        }
    }
    None
}

fn member_address_error(address: IpAddr, instance: &str, member: &str) -> String {
    format!(
        "VIP {address} of instance {instance} is the address at which the other members reach \
         {member}; choose an unused address for the VIP"
    )
}

/// Refuses a VIP as a member's `address`, since a VIP moves with its instance.
pub(crate) fn refuse_member(config: &Config, address: &str) -> Option<String> {
    let ip = address.parse::<SocketAddr>().ok()?.ip().to_canonical();
    let instance = config.vip_index().of(ip)?;
    Some(format!("{ip} is a VIP of instance {instance}; use a permanent address of the host"))
}

/// Warns if a director reports that a VIP is one of that director's own addresses.
pub(crate) fn warn<'a>(
    config: &Config,
    state: &State,
    report: impl Fn(NodeId) -> Option<&'a MemberReport>,
) -> Vec<String> {
    let homes = config.vip_index();
    let reports = state.members.iter().filter_map(|(node, member)| Some((member, report(*node)?)));
    // Such a director leaves the address to its keepalived.
    let reports = reports.filter(|(_, report)| report.taken_from_keepalived.is_none());
    let own = reports.flat_map(|(member, report)| {
        report.own_addresses.iter().filter_map(|address| {
            let name = &member.name;
            let instance = homes.of(*address)?;
            config.instances.get(instance).filter(|instance| !yields(instance))?;
            Some(format!(
                "VIP {address} of instance {instance} is {name}'s own address already; {name} \
                 will be unreachable at that address whenever another director holds the VIP"
            ))
        })
    });
    own.collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use leasehold_model::Role;
    use leasehold_node_config::document;
    use leasehold_raft::state::Member;

    use super::*;

    fn config(vip: &str) -> Config {
        let text = format!(
            "[instance.web]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
             virtual_ipaddress = [\"192.0.2.1/24\"]\nvirtual_ipaddress_excluded = [\"{vip}\"]\n"
        );
        document::parse_toml("s.toml", &text).0.expect("a document")
    }

    pub(crate) fn state(address: &str) -> State {
        let member = Member {
            name: "ds2".to_owned(),
            address: address.to_owned(),
            role: Role::Director,
            drained: false,
            votes: true,
            incarnation: 1,
            format: 1,
        };
        State { members: [(NodeId(2), member)].into(), ..State::default() }
    }

    #[test]
    fn a_members_address_is_refused_as_a_vip() {
        let refused = |vip, address| refuse(&config(vip), &state(address));
        let why = refused("192.0.2.12/32", "192.0.2.12:7400").expect("a refusal");
        assert!(why.contains("instance web") && why.contains("reach ds2"), "{why}");
        assert!(refused("2001:db8::12/64", "[2001:db8::12]:7400").is_some());
        let refused_member = |address| refuse_member(&config("192.0.2.12/32"), address);
        assert!(refused_member("192.0.2.12:7400").is_some());
        assert_eq!(refused_member("192.0.2.13:7400"), None);
        assert_eq!(refused("192.0.2.13/32", "192.0.2.12:7400"), None);
        assert_eq!(refused("192.0.2.12/32", "ds2.example:7400"), None);
    }

    #[tokio::test]
    async fn a_members_resolved_host_name_is_refused_as_a_vip() {
        let (mut config, state) = (config("192.0.2.12/32"), state("localhost:7400"));
        assert_eq!(refuse_by_name(&config, &state).await, None);
        config.instances.get_mut("web").unwrap().virtual_ipaddress[0].address =
            [127, 0, 0, 1].into();
        assert!(refuse_by_name(&config, &state).await.is_some());
    }

    #[test]
    fn a_machines_other_address_causes_a_warning() {
        let report = MemberReport {
            own_addresses: [IpAddr::from([192, 0, 2, 12])].into(),
            ..MemberReport::default()
        };
        let state = state("198.51.100.12:7400");
        let warned = |vip| warn(&config(vip), &state, |_| Some(&report));
        assert!(warned("192.0.2.12/24")[0].contains("ds2's own address already"));
        assert_eq!(warned("192.0.2.13/24"), Vec::<String>::new());
    }
}
