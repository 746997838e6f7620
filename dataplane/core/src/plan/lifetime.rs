//! The lifetimes of VIPs. They also mark an address as ours, and this mark survives any crash.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_model::Zoned;

use super::{AddressOp, Binding};

/// A permanent address has a longer lifetime than this, and so has an address from DHCP.
const SHORT_MAX_S: u32 = 60;

/// A long lifetime begins at the end of this range, about 47 years, and stays in it for 15 years.
const LONG_S: RangeInclusive<u32> = 1_000_000_000..=1_500_000_000;

/// An address's `valid_lft` and `preferred_lft`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    pub valid_s: u32,
    pub preferred_s: u32,
}

/// Whether a director has bound the address that has this much of its lifetime left.
#[must_use]
pub fn is_vip_lifetime(valid_s: u32) -> bool {
    valid_s <= SHORT_MAX_S || LONG_S.contains(&valid_s)
}

/// `valid_for` in whole seconds, rounded up, and a minute at most.
#[must_use]
pub fn short_lifetime_s(valid_for: Duration) -> u32 {
    let whole = valid_for.as_secs() + u64::from(valid_for.subsec_nanos() > 0);
    // A lifetime of zero would unbind the address.
    u32::try_from(whole).unwrap_or(u32::MAX).clamp(1, SHORT_MAX_S)
}

/// Chooses between the short lifetime and that of `long_vip_lifetime`.
#[derive(Clone, Debug, Default)]
pub struct Lifetimes {
    wanted_long: BTreeSet<Zoned>,
    bound_long: BTreeSet<Zoned>,
}

impl Lifetimes {
    /// Exactly these VIPs get the long lifetime when they are next bound or renewed.
    pub fn set_long_lived(&mut self, vips: BTreeSet<Zoned>) {
        self.bound_long.retain(|vip| vips.contains(vip));
        self.wanted_long = vips;
    }

    /// Whether `op` would only renew a long lifetime. Each renewal wakes the programs that watch
    /// addresses, and ntpd then puts off its search for new ones.
    #[must_use]
    pub fn is_needless_renewal(&self, op: &AddressOp) -> bool {
        matches!(op, AddressOp::Bind(binding) if self.bound_long.contains(&binding.vip()))
    }

    /// Records that `binding` is being bound or renewed, and returns its lifetime.
    pub fn handle_bind(&mut self, binding: &Binding, valid_for: Duration) -> Lifetime {
        let is_long = self.wanted_long.contains(&binding.vip());
        self.bound_long.extend(is_long.then(|| binding.vip()));
        let valid_s = if is_long { *LONG_S.end() } else { short_lifetime_s(valid_for) };
        // IPv6 prefers newer addresses as the source of new connections, but a VIP may move at any
        // moment. However, dnsmasq deprecates the whole network of a deprecated address.
        let is_deprecated = binding.address.is_ipv6() && (!is_long || binding.prefix == 128);
        Lifetime { valid_s, preferred_s: if is_deprecated { 0 } else { valid_s } }
    }
}
