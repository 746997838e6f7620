//! Validates `source_nat`. A VIP can be a source only on the director that has its lease.

use std::collections::BTreeSet;
use std::net::IpAddr;

use leasehold_model::{Config, Family, ServiceMatch, SourceNat, VipIndex, VirtualServer};

use super::Check;

const USE_TRUE: &str = "set source_nat = true, which uses the holder's own address";

/// A message and its hint.
type Refusal = (String, String);

impl Check {
    pub(super) fn source_vips(
        &mut self,
        config: &Config,
        server: &VirtualServer,
        matches: &[ServiceMatch],
        vips: &VipIndex<'_>,
    ) {
        if !server.source_nat.uses_vips() {
            return;
        }
        let verdict = well_formed(&server.source_nat).and_then(|()| {
            matches.iter().try_for_each(|at| usable(config, &server.source_nat, at, vips))
        });
        if let Err((message, hint)) = verdict {
            self.error_at("source_nat", message, &hint);
        }
    }
}

fn well_formed(source: &SourceNat) -> Result<(), Refusal> {
    let SourceNat::Vips(list) = source else { return Ok(()) };
    if list.is_empty() {
        let hint = "list at least one VIP, or set source_nat = \"vip\" for the service's own";
        return Err(("source_nat is an empty list".to_owned(), hint.to_owned()));
    }
    let mut seen = BTreeSet::new();
    list.iter().find(|vip| !seen.insert(*vip)).map_or(Ok(()), |vip| {
        Err((format!("source_nat lists {vip} twice"), "list each VIP once".to_owned()))
    })
}

/// Whether the service `at` can send from its sources.
fn usable(
    config: &Config,
    source: &SourceNat,
    at: &ServiceMatch,
    vips: &VipIndex<'_>,
) -> Result<(), Refusal> {
    let refuse = |why: String, hint: &str| {
        Err((format!("source_nat can't use a VIP: {why}"), hint.to_owned()))
    };
    let ServiceMatch::Address { address, .. } = *at else {
        return refuse("a firewall mark has no VIP of its own".to_owned(), USE_TRUE);
    };
    let Some(name) = vips.of(address) else {
        let hint = format!("add {address} to virtual_ipaddress, or {USE_TRUE}");
        return refuse(format!("the service's address {address} is not a VIP"), &hint);
    };
    if config.instances[name].shared {
        let why = format!("{address} is shared, so replies could reach another director");
        return refuse(why, "remove source_nat, and set lb_kind = \"DR\" or \"TUN\"");
    }
    for vip in source.vips(at) {
        if Family::of(*vip) != at.family() {
            return Err((
                format!("source_nat lists {vip}, which has another address family than {address}"),
                "list only VIPs of the service's family".to_owned(),
            ));
        }
        if vips.of(*vip) != Some(name) {
            return Err((
                format!("source_nat lists {vip}, which is not a VIP of instance {name}"),
                format!("remove it from source_nat, or make it a VIP of {name}"),
            ));
        }
        if matches!(vip, IpAddr::V6(v6) if v6.is_unicast_link_local()) {
            let hint = format!("list a routable VIP of {name}, or {USE_TRUE}");
            return refuse(format!("{vip} is link-local"), &hint);
        }
    }
    Ok(())
}
