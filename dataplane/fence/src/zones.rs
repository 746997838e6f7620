//! Maps each interface to a zone. Interfaces of one zone share link-local VIPs such as `fe80::1`.

use std::collections::BTreeMap;
use std::path::Path;

use aya::maps::{HashMap, MapData};

use crate::FenceError;
use crate::interfaces::{self, Interface};
use crate::layout::ZONES;
use crate::maps::{self, reading};

/// Maps an interface name to its zone, which must not be 0.
pub type ZoneOf = fn(&str) -> u32;

#[derive(Debug)]
pub(crate) struct Zones {
    map: HashMap<MapData, u32, u32>,
    zone_of: ZoneOf,
    /// A cached copy of the map, which has no other writer.
    known: BTreeMap<u32, u32>,
}

impl Zones {
    pub(crate) fn open(directory: &Path, zone_of: ZoneOf) -> Result<Self, FenceError> {
        let map: HashMap<_, u32, u32> = maps::adopt(directory, ZONES)?;
        let known = map.iter().collect::<Result<_, _>>().map_err(reading(ZONES))?;
        Ok(Self { map, zone_of, known })
    }

    /// Updates the map for interfaces that were added, removed or renamed.
    pub(crate) fn set(&mut self, listed: &[Interface]) -> Result<(), FenceError> {
        let zone = |interface: &Interface| (interface.index, (self.zone_of)(&interface.name));
        let mut wanted: BTreeMap<u32, u32> = listed.iter().map(zone).collect();
        for (index, zone) in &self.known {
            if !wanted.contains_key(index) && !interfaces::is_gone(*index) {
                wanted.insert(*index, *zone);
            }
        }
        maps::reconcile(&mut self.map, ZONES, &self.known, &wanted)?;
        self.known = wanted;
        Ok(())
    }
}
