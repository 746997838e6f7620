//! A map whose copies share their entries, so that a copy and its difference from the original are cheap.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Index;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::sorted::{Keyed, Sorted};

/// Used and serialised like a `BTreeMap`.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedMap<K: Copy + Ord, V: Clone + Eq>(Sorted<Entry<K, V>>);

#[derive(Clone, PartialEq, Eq)]
struct Entry<K, V>(K, V);

impl<K: Copy + Ord, V: Clone + Eq> Keyed for Entry<K, V> {
    type Key = K;

    fn key(&self) -> K {
        self.0
    }
}

impl<K: Copy + Ord, V: Clone + Eq> SharedMap<K, V> {
    #[must_use]
    pub fn new() -> Self {
        Self(Sorted::default())
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> + Clone {
        self.0.iter().map(|Entry(key, value)| (key, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key).map(|entry| &entry.1)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key).map(|entry| &mut entry.1)
    }

    /// Copies every entry that is shared.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|entry| &mut entry.1)
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// An equal entry stays shared.
    pub fn insert(&mut self, key: K, value: V) {
        if self.get(&key) != Some(&value) {
            self.0.put(Entry(key, value));
        }
    }

    pub fn remove(&mut self, key: &K) {
        self.0.remove(key);
    }

    pub fn retain(&mut self, keeps: impl Fn(&K, &V) -> bool) {
        for (key, _) in self.clone().iter().filter(|(key, value)| !keeps(key, value)) {
            self.remove(key);
        }
    }

    /// Each key whose value differs, with its value in `before` and in this map.
    pub fn since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
        self.0.since(&before.0).filter_map(|change| {
            let [before, after] = [change.before, change.after].map(|entry| Some(&entry?.1));
            Some((&change.before.or(change.after)?.0, before, after))
        })
    }
}

impl<K: Copy + Ord, V: Clone + Eq> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Copy + Ord, V: Clone + Eq> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        entries.into_iter().for_each(|(key, value)| map.insert(key, value));
        map
    }
}

impl<K: Copy + Ord, V: Clone + Eq, const N: usize> From<[(K, V); N]> for SharedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<K: Copy + Ord, V: Clone + Eq> Index<&K> for SharedMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the key is in the map")
    }
}

impl<K: Copy + Ord + fmt::Debug, V: Clone + Eq + fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Copy + Ord + Serialize, V: Clone + Eq + Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, K, V> Deserialize<'de> for SharedMap<K, V>
where
    K: Copy + Ord + Deserialize<'de>,
    V: Clone + Eq + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(|map| map.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_differs_by_its_changes_and_is_stored_as_a_map() {
        let before: SharedMap<u32, u32> = (0..1000).map(|key| (key, key)).collect();
        let mut after = before.clone();
        after.retain(|key, _| *key != 3);
        after.insert(500, 1);
        after.insert(600, 600);
        after.insert(1000, 2);
        let changes = [(&3, Some(&3), None), (&500, Some(&500), Some(&1)), (&1000, None, Some(&2))];
        assert_eq!(Vec::from_iter(after.since(&before)), changes);
        let json = serde_json::to_string(&after).unwrap();
        assert_eq!(json, serde_json::to_string(&BTreeMap::from_iter(after.iter())).unwrap());
        assert_eq!(serde_json::from_str::<SharedMap<u32, u32>>(&json).unwrap(), after);
    }
}
