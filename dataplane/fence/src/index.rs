//! The two maps that make the lookup of an address cheap. Both are derived from the `vips` map.
//!
//! The programs take an address for a VIP only if the prefilter has its bit. So a VIP is fenced
//! once the index has it.

use std::collections::BTreeMap;
use std::path::Path;

use aya::maps::{Array, HashMap, MapData};

use crate::FenceError;
use crate::gate::Slot;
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

    /// Makes the index that of `vips`, whatever it holds: earlier releases do not maintain it.
    pub(crate) fn rebuild(&mut self, vips: &BTreeMap<Vip, Slot>) -> Result<(), FenceError> {
        let actual = self.short_keys.iter().collect::<Result<_, _>>();
        self.write(&actual.map_err(reading(SHORT_KEYS))?, &short_keys(vips))
    }

    /// Changes the index of the VIPs `before` into that of the VIPs `after`.
    pub(crate) fn update(
        &mut self,
        before: &BTreeMap<Vip, Slot>,
        after: &BTreeMap<Vip, Slot>,
    ) -> Result<(), FenceError> {
        self.write(&short_keys(before), &short_keys(after))
    }

    fn write(&mut self, actual: &ShortKeys, wanted: &ShortKeys) -> Result<(), FenceError> {
        maps::reconcile(&mut self.short_keys, SHORT_KEYS, actual, wanted)?;
        // The write is not atomic, but the bit of a VIP that stays is set before and after.
        self.prefilter.set(0, prefilter(wanted), 0).map_err(writing(PREFILTER))
    }
}

fn short_keys(vips: &BTreeMap<Vip, Slot>) -> ShortKeys {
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

/// The hash is that of `may_be_vip` in `bpf/rules.h`.
fn prefilter(entries: &ShortKeys) -> Prefilter {
    let mut bits = [0; size_of::<Prefilter>()];
    for short_key in entries.keys() {
        let hash = (short_key.wrapping_mul(0x9e37_79b1) >> 16) as usize;
        bits[hash / 8] |= 1 << (hash % 8);
    }
    bits
}
