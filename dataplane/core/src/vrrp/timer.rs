//! When a master that stops advertising counts as down (RFC 3768, 6.1; RFC 9568, 6.1).

use std::time::Duration;

use super::VrrpVersion;

/// The number of missed adverts after which a master is down. keepalived's
/// `vrrp_down_timer_adverts` changes this number.
const DOWN_ADVERTS: u32 = 3;

/// The skew time. A backup with a lower priority waits longer, so the highest priority goes first.
#[must_use]
pub fn skew(version: VrrpVersion, priority: u8, interval: Duration) -> Duration {
    let unit = match version {
        VrrpVersion::V2 => Duration::from_secs(1),
        VrrpVersion::V3 => interval,
    };
    unit * (256 - u32::from(priority)) / 256
}

/// How long after the last advert a backup of this priority takes over.
///
/// `interval` is the master's interval. In version 3 it comes from the advert, and may differ from
/// ours.
#[must_use]
pub fn master_down(version: VrrpVersion, priority: u8, interval: Duration) -> Duration {
    interval * DOWN_ADVERTS + skew(version, priority, interval)
}
