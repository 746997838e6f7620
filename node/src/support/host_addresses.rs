//! This host's addresses, and which of them suit a member.

use std::net::{IpAddr, Ipv6Addr};

use leasehold_dataplane::address::Addresses;
use leasehold_dataplane::links;
use leasehold_dataplane::plan::scope_number;
use leasehold_model::Scope;
use leasehold_node_core::setup::HostAddress;

/// `IFA_F_TEMPORARY` and `IFA_F_DEPRECATED`.
const SHORT_LIVED: u32 = 0x01 | 0x20;

pub(crate) fn read() -> anyhow::Result<Vec<HostAddress>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (all, up) = runtime.block_on(async {
        let addresses = Addresses::open()?;
        anyhow::Ok((addresses.read().await?, links::interfaces_up(addresses.handle()).await?))
    })?;
    let short_lived = short_lived_addresses();
    let all = all.into_iter().map(|bound| HostAddress {
        suits_member: bound.own
            && !bound.secondary
            && bound.scope == scope_number(Scope::Global)
            && bound.interface != "lo"
            && up.contains(&bound.interface)
            && !short_lived.contains(&bound.address),
        interface: bound.interface,
        address: bound.address,
        prefix: bound.prefix,
    });
    Ok(all.collect())
}

/// The IPv6 addresses that the kernel will replace, such as those for privacy.
fn short_lived_addresses() -> Vec<IpAddr> {
    let table = std::fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default();
    let short_lived = table.lines().filter_map(|line| {
        let [address, _, _, _, flags, ..] = Vec::from_iter(line.split_whitespace())[..] else {
            return None;
        };
        let address = Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?);
        (u32::from_str_radix(flags, 16).ok()? & SHORT_LIVED != 0).then_some(address.into())
    });
    short_lived.collect()
}
