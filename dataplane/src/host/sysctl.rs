//! Reads and checks the sysctls that VIPs and real servers depend on. This module also sets two
//! sysctls that keep a VIP from doing harm: `promote_secondaries`, and for shared VIPs
//! `arp_ignore`. And it raises the limits of conntrack.

use std::path::PathBuf;
use std::{fmt, fs, io};

use leasehold_dataplane_core::capacity::Limits;
use leasehold_model::Family;

/// A sysctl that does not have its recommended value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub name: String,
    pub is: String,
    pub should_be: &'static str,
    pub why: &'static str,
}

/// A boolean IPVS sysctl, by its name in `net.ipv4.vs`. It exists only while IPVS is loaded.
pub(crate) struct IpvsSwitch(pub(crate) &'static str);

impl IpvsSwitch {
    pub(crate) fn is_on(&self) -> io::Result<bool> {
        Ok(fs::read_to_string(self.to_string())?.trim() != "0")
    }

    pub(crate) fn set(&self, on: bool) -> io::Result<()> {
        fs::write(self.to_string(), if on { "1" } else { "0" })
    }
}

/// Formats the sysctl's path.
impl fmt::Display for IpvsSwitch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/proc/sys/net/ipv4/vs/{}", self.0)
    }
}

struct Rule {
    /// The sysctl's name. The kernel uses the maximum of the interface's value and the value of
    /// `all`.
    name: &'static str,
    good: &'static [&'static str],
    why: &'static str,
}

const ARP_IGNORE: &str = "arp_ignore";

const RULES: [Rule; 3] = [
    Rule {
        name: "promote_secondaries",
        good: &["1"],
        why: "otherwise removing a VIP can also remove the other addresses of its subnet",
    },
    Rule {
        name: ARP_IGNORE,
        good: &["1", "2"],
        why: "otherwise the interface replies to ARP requests for VIPs of other interfaces",
    },
    Rule {
        name: "arp_announce",
        good: &["1", "2"],
        why: "otherwise ARP requests can use a VIP as their source, although the VIP may move \
             to another director",
    },
];

/// The sysctls of `interface` that do not have a recommended value.
#[must_use]
pub fn check(interface: &str) -> Vec<Finding> {
    RULES.iter().filter_map(|rule| rule.check(interface)).collect()
}

/// Ensures that removing an IPv4 address from `interface` keeps the subnet's other addresses.
/// Returns false if the sysctl can't be set.
pub fn promote_secondaries(interface: &str) -> bool {
    const NAME: &str = "promote_secondaries";
    let is_set = |of: &str| read(of, NAME).is_some_and(|is| is != "0");
    is_set(interface) || is_set("all") || fs::write(path("ipv4", interface, NAME), "1").is_ok()
}

/// Whether this machine forwards IPv6 packets that arrive on `interface`.
#[must_use]
pub fn is_ipv6_router(interface: &str) -> bool {
    ipv6(interface, "forwarding").is_some_and(|is| is != "0")
}

/// Whether IPv6 is disabled on `interface`. For an interface that does not exist yet, the default
/// applies.
#[must_use]
pub fn refuses_ipv6(interface: &str) -> bool {
    let is = ipv6(interface, "disable_ipv6").or_else(|| ipv6("default", "disable_ipv6"));
    is.is_none_or(|is| is != "0")
}

fn ipv6(interface: &str, name: &str) -> Option<String> {
    Some(fs::read_to_string(path("ipv6", interface, name)).ok()?.trim().to_owned())
}

/// The name of the sysctl that disables forwarding for `family`, if forwarding is off.
#[must_use]
pub fn no_forwarding(family: Family) -> Option<&'static str> {
    let name = match family {
        Family::Inet => "net.ipv4.ip_forward",
        Family::Inet6 => "net.ipv6.conf.all.forwarding",
    };
    let path = PathBuf::from("/proc/sys").join(name.replace('.', "/"));
    let is = fs::read_to_string(path).ok()?;
    (is.trim() == "0").then_some(name)
}

/// The number of entries in the conntrack table, and their limit. `None` without conntrack.
#[must_use]
pub fn conntrack_usage() -> Option<(u64, u64)> {
    Some((read_conntrack("count").ok()?, read_conntrack("max").ok()?))
}

/// Raises the conntrack table's limits to what this host's memory allows. Returns the former and the
/// new limits, if they differ. This may block for a second.
///
/// # Errors
/// Without conntrack, and outside the host's first network namespace.
pub fn raise_conntrack_limits() -> io::Result<Option<(Limits, Limits)>> {
    let limits = || {
        io::Result::Ok(Limits {
            entries: read_conntrack("max")?,
            buckets: read_conntrack("buckets")?,
        })
    };
    let before = limits()?;
    let wanted = before.raised_for(nix::sys::sysinfo::sysinfo()?.ram_total());
    // The buckets come first: the kernel drops new flows if a bucket has too many.
    for (name, is, wanted) in
        [("buckets", before.buckets, wanted.buckets), ("max", before.entries, wanted.entries)]
    {
        if wanted > is {
            fs::write(conntrack_path(name), wanted.to_string())?;
        }
    }
    let after = limits()?;
    Ok((after != before).then_some((before, after)))
}

fn read_conntrack(name: &str) -> io::Result<u64> {
    fs::read_to_string(conntrack_path(name))?.trim().parse().map_err(io::Error::other)
}

/// Whether conntrack runs. If it does, it has at least the connections between the members.
#[must_use]
pub fn tracks_connections() -> bool {
    conntrack_usage().is_some_and(|(entries, _)| entries > 0)
}

/// Whether an operator has switched conntrack's events off.
#[must_use]
pub fn lacks_conntrack_events() -> bool {
    std::fs::read_to_string(conntrack_path("events")).is_ok_and(|value| value.trim() == "0")
}

pub(crate) fn conntrack_path(name: &str) -> String {
    format!("/proc/sys/net/netfilter/nf_conntrack_{name}")
}

/// Whether `interface` has strict reverse-path filtering, which drops asymmetric traffic.
#[must_use]
pub fn has_strict_rp_filter(interface: &str) -> bool {
    let own = [interface, "all"].map(|name| read(name, "rp_filter").unwrap_or_default());
    own.iter().max().is_some_and(|value| value == "1")
}

/// Raises `all.arp_ignore` from 0 to 1, and never restores it. Returns true if it was raised.
pub fn raise_arp_ignore() -> bool {
    read("all", ARP_IGNORE).is_some_and(|is| is == "0")
        && fs::write(path("ipv4", "all", ARP_IGNORE), "1").is_ok()
}

/// Whether `interface` replies to ARP requests for addresses of other interfaces.
#[must_use]
pub fn answers_for_others(interface: &str) -> bool {
    // An interface without IPv4 has no such setting.
    let Some(own) = read(interface, ARP_IGNORE) else { return false };
    let effective = own.max(read("all", ARP_IGNORE).unwrap_or_default());
    !matches!(effective.as_str(), "1" | "2" | "8")
}

impl Rule {
    fn check(&self, interface: &str) -> Option<Finding> {
        let own = read(interface, self.name)?;
        let effective = own.max(read("all", self.name).unwrap_or_default());
        let good = self.good.contains(&effective.as_str());
        (!good).then(|| Finding {
            name: format!("net.ipv4.conf.{interface}.{}", self.name),
            is: effective,
            should_be: self.good[0],
            why: self.why,
        })
    }
}

fn read(interface: &str, name: &str) -> Option<String> {
    Some(fs::read_to_string(path("ipv4", interface, name)).ok()?.trim().to_owned())
}

pub(crate) fn path(family: &str, interface: &str, name: &str) -> PathBuf {
    PathBuf::from("/proc/sys/net").join(family).join("conf").join(interface).join(name)
}
