//! Names the running programs that the short lifetime of a VIP misleads.

use std::net::IpAddr;

use leasehold_model::{Config, Instance, Vip};

use super::Finding;

pub(super) fn examine(
    config: &Config,
    has_fence: bool,
    is_running: impl Fn(&str) -> bool,
) -> Vec<Finding> {
    if config.global.long_vip_lifetime && has_fence {
        return Vec::new();
    }
    let vips = || config.instances.values().flat_map(Instance::vips);
    let is_global_ipv6 =
        |vip: &Vip| matches!(vip.address, IpAddr::V6(address) if !address.is_unicast_link_local());
    let programs = [
        ("ntpd", vips().next().is_some(), "never opens a VIP", "clients ask a VIP for the time"),
        (
            "dnsmasq",
            vips().any(is_global_ipv6),
            "deprecates the network of an IPv6 VIP",
            "it advertises that network",
        ),
    ];
    let need = if has_fence { "" } else { ", and run this director with the BPF fence" };
    let misled = programs.into_iter().filter(|(name, applies, ..)| *applies && is_running(name));
    let texts = misled.map(|(name, _, effect, case)| {
        format!(
            "{name} runs here, and {effect} that has a short lifetime; if {case}, set \
             `long_vip_lifetime = true` under `[global]`{need}"
        )
    });
    texts.map(|text| Finding::warning("vips", text)).collect()
}

#[cfg(test)]
mod tests {
    use leasehold_node_config::document::parse_toml;

    use super::*;

    #[test]
    fn a_program_is_named_only_while_a_vip_can_mislead_it() {
        let count = |vip: &str, is_long: bool, has_fence, running: &str| {
            let text = format!(
                "global.long_vip_lifetime = {is_long}\n[instance.a]\nvirtual_router_id = 1\n\
                 interface = 'eth0'\nvirtual_ipaddress = ['{vip}']"
            );
            examine(&parse_toml("a", &text).0.unwrap(), has_fence, |name| name == running).len()
        };
        assert_eq!(count("192.0.2.9/24", false, true, "ntpd"), 1);
        assert_eq!(count("192.0.2.9/24", false, true, "dnsmasq"), 0);
        assert_eq!(count("fd00::9/64", false, true, "dnsmasq"), 1);
        assert_eq!(count("fd00::9/64", true, true, "dnsmasq"), 0);
        assert_eq!(count("fd00::9/64", true, false, "dnsmasq"), 1);
    }
}
