//! Finds reasons why this machine can't serve an instance, without binding anything. The reasons
//! are reported early, so that the leader does not grant a lease that this director can't serve.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_dataplane_core::plan::Macvlan;
use leasehold_model::{Config, Problem, Zoned};

/// The facts about this machine that the checks need.
pub struct Machine<'a> {
    /// This director's name in the configuration.
    pub name: &'a str,
    /// The existing interfaces, except macvlans that a director created.
    pub interfaces: &'a BTreeSet<&'a str>,
    /// Whether the kernel refuses IPv6 addresses on an interface.
    pub refuses_ipv6: &'a dyn Fn(&str) -> bool,
    /// An interface on which this machine replies to ARP for addresses of other interfaces.
    pub answers_arp_on: Option<&'a str>,
    /// The VIPs that are blocked by another node's fence, each with a message for the operator.
    pub fenced: &'a BTreeMap<Zoned, Problem>,
}

/// The instances that `machine` can't serve, and why.
pub fn obstacles(config: &Config, machine: &Machine<'_>) -> BTreeMap<String, Problem> {
    let mut refused: BTreeMap<String, bool> = BTreeMap::new();
    let mut found = BTreeMap::new();
    for (name, instance) in config.instances_at(machine.name) {
        let macvlan = Macvlan::of(instance, machine.name);
        let taken =
            macvlan.as_ref().filter(|macvlan| machine.interfaces.contains(macvlan.name.as_str()));
        let mut why = taken.map(|macvlan| {
            let name = &macvlan.name;
            let why = format!("interface {name} already exists and was not created by Leasehold");
            match crate::lease::member::yields(instance) {
                true => {
                    Problem::new(why, "stop keepalived on this host when Leasehold is to take over")
                }
                false => Problem::new(why, "set use_vmac to another name"),
            }
        });
        for vip in instance.vips() {
            if why.is_some() {
                break;
            }
            let interface = instance.interface_of(vip, machine.name);
            let interface = Macvlan::or(macvlan.as_ref(), interface);
            why = machine.fenced.get(&Zoned::new(vip.address, interface)).cloned();
            if let Some(link) = machine.answers_arp_on
                && instance.shared
                && vip.address.is_ipv4()
            {
                let vip = vip.address;
                let conf = "net.ipv4.conf";
                why = Some(Problem::new(
                    format!(
                        "{vip} is a shared VIP, but this director would reply to ARP for it on {link}"
                    ),
                    format!("set {conf}.all.arp_ignore and {conf}.{link}.arp_ignore to 1"),
                ));
            }
            if vip.address.is_ipv6()
                && *refused
                    .entry(interface.to_owned())
                    .or_insert_with(|| (machine.refuses_ipv6)(interface))
            {
                why = Some(Problem::new(
                    format!("{} can't be bound: IPv6 is disabled on {interface}", vip.address),
                    format!("set net.ipv6.conf.{interface}.disable_ipv6 to 0"),
                ));
            }
        }
        found.extend(why.map(|why| (name.clone(), why)));
    }
    found
}

#[cfg(test)]
mod tests {
    use leasehold_node_config::document;

    use super::*;

    const CONFIG: &str = "[instance.four]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
         virtual_ipaddress = [\"192.0.2.1/24\"]\n\
         [instance.six]\nvirtual_router_id = 2\ninterface = \"eth0\"\n\
         virtual_ipaddress = [\"2001:db8::1/64\"]\n\
         [instance.mac]\nvirtual_router_id = 3\ninterface = \"eth1\"\nuse_vmac = true\n\
         virtual_ipaddress = [\"192.0.2.3/24\"]\n";

    fn found(
        interfaces: &[&str],
        refuses_ipv6: &dyn Fn(&str) -> bool,
        fenced: &[&str],
    ) -> Vec<String> {
        let (config, faults) = document::parse_toml("s.toml", CONFIG);
        let config = config.unwrap_or_else(|| panic!("{faults:?}"));
        let interfaces = interfaces.iter().copied().collect();
        let fenced =
            fenced.iter().map(|vip| (Zoned::new(vip.parse().unwrap(), "eth0"), "dropped".into()));
        let fenced = fenced.collect();
        let machine = Machine {
            name: "ds1",
            interfaces: &interfaces,
            refuses_ipv6,
            answers_arp_on: None,
            fenced: &fenced,
        };
        obstacles(&config, &machine).into_keys().collect()
    }

    #[test]
    fn each_obstacle_blocks_only_the_affected_instance() {
        let usual = ["eth0", "eth1"];
        assert_eq!(found(&usual, &|_| false, &[]), Vec::<String>::new());
        assert_eq!(found(&usual, &|name| name == "eth0", &[]), ["six"]);
        assert_eq!(found(&usual, &|name| name == "eth1", &[]), Vec::<String>::new());
        assert_eq!(found(&["eth0", "vrrp.3"], &|_| false, &[]), ["mac"]);
        assert_eq!(found(&usual, &|_| false, &["192.0.2.1"]), ["four"]);
    }
}
