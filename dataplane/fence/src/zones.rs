//! Maps each interface to a zone. Interfaces of one zone share link-local VIPs such as `fe80::1`.

use std::collections::BTreeMap;
use std::path::Path;

use aya::maps::{HashMap, MapData};

use crate::FenceError;
use crate::gate::{hash, is_absent, reading, writing};
use crate::interfaces::Interface;
use crate::layout::ZONES;

/// The zone of the interface of this name; not 0.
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
        let path = directory.join(ZONES);
        let map = MapData::from_pin(&path).map_err(|source| FenceError::Absent { path, source })?;
        let map: HashMap<_, u32, u32> = hash(map).map_err(reading(ZONES))?;
        let known = map.iter().collect::<Result<_, _>>().map_err(reading(ZONES))?;
        Ok(Self { map, zone_of, known })
    }

    /// Updates the map for interfaces that were added, removed or renamed.
    pub(crate) fn set(&mut self, interfaces: &[Interface]) -> Result<(), FenceError> {
        let named = interfaces.iter().map(|one| (one.index, (self.zone_of)(&one.name)));
        let wanted: BTreeMap<u32, u32> = named.collect();
        if wanted == self.known {
            return Ok(());
        }
        for index in self.known.keys().filter(|index| !wanted.contains_key(index)) {
            match self.map.remove(index) {
                Ok(()) => {}
                Err(source) if is_absent(&source) => {}
                Err(source) => return Err(writing(ZONES)(source)),
            }
        }
        for (index, zone) in &wanted {
            if self.known.get(index) != Some(zone) {
                self.map.insert(index, zone, 0).map_err(writing(ZONES))?;
            }
        }
        self.known = wanted;
        Ok(())
    }
}
