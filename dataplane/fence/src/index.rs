//! The two maps that make the lookup of an address cheap. Both are derived from the `vips` map.
//!
//! The programs treat an address as a VIP only if its bit is set in the prefilter. So a VIP is
//! fenced only once it is in the index.

use std::collections::BTreeMap;
use std::path::Path;

use aya::maps::{Array, HashMap, MapData};

use crate::FenceError;
use crate::gate::FenceSlot;
use crate::layout::{self, Key, PREFILTER, Prefilter, SHORT_KEYS, ShortKeyValue, Vip};
use crate::maps::{self, reading, writing};

type ShortKeys = BTreeMap<u32, ShortKeyValue>;

pub(crate) struct Index {
    short_keys: HashMap<MapData, u32, ShortKeyValue>,
    prefilter: Array<MapData, Prefilter>,
}

impl Index {
    pub(crate) fn adopt(directory: &Path) -> Result<Self, FenceError> {
        Ok(Self {
            short_keys: maps::adopt(directory, SHORT_KEYS)?,
            prefilter: maps::adopt(directory, PREFILTER)?,
        })
    }

    /// Rebuilds the index from `vips`. The old index may be stale: earlier releases do not update
    /// it.
    pub(crate) fn rebuild(&mut self, vips: &BTreeMap<Vip, FenceSlot>) -> Result<(), FenceError> {
        let actual = self.short_keys.iter().collect::<Result<_, _>>();
        self.write(&actual.map_err(reading(SHORT_KEYS))?, &short_keys(vips))
    }

    /// Updates the index after the set of VIPs changed from `before` to `after`.
    pub(crate) fn update(
        &mut self,
        before: &BTreeMap<Vip, FenceSlot>,
        after: &BTreeMap<Vip, FenceSlot>,
    ) -> Result<(), FenceError> {
        self.write(&short_keys(before), &short_keys(after))
    }

    fn write(&mut self, actual: &ShortKeys, wanted: &ShortKeys) -> Result<(), FenceError> {
        maps::reconcile(&mut self.short_keys, SHORT_KEYS, actual, wanted)?;
        // The write is not atomic. That is safe, because the bit of every remaining VIP is set in
        // both the old and the new value.
        self.prefilter.set(0, prefilter(wanted), 0).map_err(writing(PREFILTER))
    }
}

fn short_keys(vips: &BTreeMap<Vip, FenceSlot>) -> ShortKeys {
    let mut entries = ShortKeys::new();
    for (vip, slot) in vips {
        let [first, zone, third, last] = words(layout::key(*vip));
        entries.entry(first ^ third ^ last).or_insert([first, zone, third, last, *slot]);
    }
    entries
}

fn words(key: Key) -> [u32; 4] {
    let (words, _) = key.as_chunks();
    std::array::from_fn(|index| u32::from_ne_bytes(words[index]))
}

/// Builds the prefilter's bitmap. The hash must match `may_be_vip` in `bpf/rules.h`.
fn prefilter(entries: &ShortKeys) -> Prefilter {
    let mut bits = [0; size_of::<Prefilter>()];
    for short_key in entries.keys() {
        let hash = (short_key.wrapping_mul(0x9e37_79b1) >> 16) as usize;
        bits[hash / 8] |= 1 << (hash % 8);
    }
    bits
}
