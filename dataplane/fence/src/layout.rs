//! What the programs in the kernel and this crate must agree on: names, shapes and sizes.
//!
//! Each layout's pins live in their own numbered directory, so layouts never mix. In every layout,
//! past and future, `deadlines` maps a u32 to a u64 and a missing entry means closed. So every
//! version can close every other version's fence.

use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use aya::maps::{MapData, MapType};

use crate::FenceError;

/// This layout's directory. Raise the number when a map changes shape, not when a map is added.
pub(crate) const DIRECTORY: &str = "layout1";
/// Where the pinned links are, within a layout's directory.
pub(crate) const LINKS: &str = "links";

pub(crate) const VIPS: &str = "vips";
/// The programs of the first release do not use this map.
pub(crate) const ZONES: &str = "zones";
pub(crate) const DEADLINES: &str = "deadlines";
pub(crate) const DROPS: &str = "drops";
/// Earlier releases lack the following maps.
pub(crate) const SHORT_KEYS: &str = "short_keys";
pub(crate) const PREFILTER: &str = "prefilter";
pub(crate) const TRANSIT: &str = "transit";
pub(crate) const SETTINGS: &str = "settings";
pub(crate) const MARK_WATCH: &str = "mark_watch";

/// The most VIPs that the fence can hold.
pub const MAX_VIPS: usize = 32768;
/// How many leases can be open at once.
pub const MAX_SLOTS: usize = 32768;
const MAX_INTERFACES: usize = 32768;
const DROP_COUNTERS: usize = 8;

pub(crate) const OBJECT: &[u8] = aya::include_bytes_aligned!("../bpf/fence.o");

/// An address, and the zone of the interfaces it applies to: see [`Fence::open`]. The zone is 0
/// except for `fe80::/64`.
///
/// [`Fence::open`]: crate::Fence::open
pub type Vip = (IpAddr, u32);

/// A VIP as a map key: IPv4 as `::ffff:a.b.c.d`, and a link-local address with its zone in bytes 4
/// to 7.
pub(crate) type Key = [u8; 16];

/// A [`Key`] as four words, followed by the VIP's slot.
pub(crate) type ShortKeyValue = [u32; 5];
pub(crate) type Prefilter = [u8; 8192];
/// The index of the VIP's interface, and whether to drop packets that arrive on that interface.
pub(crate) type TransitValue = [u32; 2];
/// The fence's tag, and whether its owner has stopped.
pub(crate) type Settings = [u32; 2];
/// Ends with when a packet's mark was last erased, and the index of the interface it came in on.
pub(crate) type MarkWatch = [u64; 4];

pub(crate) fn key((address, zone): Vip) -> Key {
    let mut key = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    };
    if is_of_a_link(key) {
        key[4..8].copy_from_slice(&zone.to_ne_bytes());
    }
    key
}

pub(crate) fn vip(mut key: Key) -> Vip {
    let mut zone = [0; 4];
    if is_of_a_link(key) {
        zone.copy_from_slice(&key[4..8]);
        key[4..8].fill(0);
    }
    (Ipv6Addr::from(key).to_canonical(), u32::from_ne_bytes(zone))
}

fn is_of_a_link(key: Key) -> bool {
    key[..4] == [0xfe, 0x80, 0, 0]
}

/// The shape that a pinned map must have.
pub(crate) struct Shape {
    pub(crate) name: &'static str,
    kind: MapType,
    key_size: usize,
    value_size: usize,
    max_entries: usize,
}

pub(crate) const SHAPES: [Shape; 9] = [
    Shape::of::<Key, u32>(VIPS, MapType::Hash, MAX_VIPS),
    Shape::of::<u32, u64>(DEADLINES, MapType::Hash, MAX_SLOTS),
    Shape::of::<u32, u64>(DROPS, MapType::PerCpuArray, DROP_COUNTERS),
    Shape::of::<u32, u32>(ZONES, MapType::Hash, MAX_INTERFACES),
    Shape::of::<u32, ShortKeyValue>(SHORT_KEYS, MapType::Hash, MAX_VIPS),
    Shape::of::<u32, Prefilter>(PREFILTER, MapType::Array, 1),
    Shape::of::<Key, TransitValue>(TRANSIT, MapType::Hash, MAX_VIPS),
    Shape::of::<u32, Settings>(SETTINGS, MapType::Array, 1),
    Shape::of::<u32, MarkWatch>(MARK_WATCH, MapType::PerCpuArray, 1),
];

impl Shape {
    const fn of<K, V>(name: &'static str, kind: MapType, max_entries: usize) -> Self {
        Self { name, kind, key_size: size_of::<K>(), value_size: size_of::<V>(), max_entries }
    }

    /// Refuses a pinned map whose shape differs from this shape.
    pub(crate) fn check(&self, map: &MapData, path: &Path) -> Result<(), FenceError> {
        let foreign = |reason: String| FenceError::Foreign { path: path.to_path_buf(), reason };
        let info = map.info().map_err(|error| foreign(error.to_string()))?;
        let kind = info.map_type().map_err(|error| foreign(error.to_string()))?;
        let is = (kind, info.key_size(), info.value_size(), info.max_entries());
        let wanted =
            (self.kind, size(self.key_size), size(self.value_size), size(self.max_entries));
        if is == wanted {
            return Ok(());
        }
        Err(foreign(format!(
            "its type, key size, value size and capacity are {is:?}, but should be {wanted:?}"
        )))
    }
}

fn size(value: usize) -> u32 {
    u32::try_from(value).expect("the sizes above are small constants")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vip_round_trips_through_its_key() {
        for (text, zone) in [("10.1.2.3", 0), ("fd00::1", 0), ("::1", 0), ("fe80::1", 7)] {
            let original = (text.parse().unwrap(), zone);
            assert_eq!(vip(key(original)), original);
        }
        let v4: IpAddr = "10.1.2.3".parse().unwrap();
        assert_eq!(key((v4, 0)), [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 1, 2, 3]);
    }
}
