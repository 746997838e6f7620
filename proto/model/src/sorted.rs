//! A sorted list whose copies share their items.
//!
//! Items are kept in shared chunks, and a change copies only the chunk and the item that it
//! touches. A copy of 10,000 items therefore costs about 150 pointers, and a comparison with the
//! original skips every chunk that both still share.
//!
//! A persistent map would not work: a document under validation may have duplicate keys, and its
//! errors refer to items by position.

use std::cmp::Ordering;
use std::fmt;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A chunk is split in two when it reaches twice this length.
const CHUNK: usize = 64;

/// An item of a [`Sorted`] list. The key must not change while the item is in a list.
pub trait Keyed: Clone + Eq {
    type Key: Ord;

    fn key(&self) -> Self::Key;
}

/// Items in the order of their keys. Items with equal keys stay in the order of their insertion.
#[derive(Clone)]
pub struct Sorted<T> {
    /// No chunk is empty.
    chunks: Vec<Arc<Vec<Arc<T>>>>,
    /// The items in their deserialized order, if that order was not sorted. Comparison and
    /// serialization use this order until the list changes.
    ///
    /// Version 0.1.0 logged documents in the order that API clients sent, and counted a change of
    /// order as a new revision. A log from that version must replay to the same revisions.
    as_read: Option<Arc<[Arc<T>]>>,
}

/// The index of a chunk, and of an item in it.
type Place = (usize, usize);

/// An item that differs between two lists. At least one of `before` and `after` is present.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference<'a, T: Keyed> {
    pub key: T::Key,
    pub before: Option<&'a T>,
    pub after: Option<&'a T>,
}

impl<T: Keyed> Sorted<T> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.len()).sum()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + Clone {
        self.chunks.iter().flat_map(|chunk| chunk.iter().map(Arc::as_ref))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.normalize();
        self.chunks.iter_mut().flat_map(|chunk| Arc::make_mut(chunk).iter_mut().map(Arc::make_mut))
    }

    #[must_use]
    pub fn get(&self, key: &T::Key) -> Option<&T> {
        self.at(self.find(key)?).map(Arc::as_ref)
    }

    pub fn get_mut(&mut self, key: &T::Key) -> Option<&mut T> {
        Some(self.at_mut(self.find(key)?))
    }

    /// Adds `item`, even if its key already exists. Returns its position.
    pub fn insert(&mut self, item: T) -> usize {
        let (chunk, offset) = self.insert_shared(Arc::new(item));
        self.chunks[..chunk].iter().map(|chunk| chunk.len()).sum::<usize>() + offset
    }

    /// Adds `item`, or replaces the item that has the same key.
    pub fn put(&mut self, item: T) {
        match self.find(&item.key()) {
            Some((chunk, offset)) => self.chunk_mut(chunk)[offset] = item.into(),
            None => drop(self.insert_shared(item.into())),
        }
    }

    pub fn remove(&mut self, key: &T::Key) {
        let Some((chunk, offset)) = self.find(key) else { return };
        self.chunk_mut(chunk).remove(offset);
        if self.chunks[chunk].is_empty() {
            self.chunks.remove(chunk);
        }
    }

    /// A list of the items with these keys. The items are shared, not copied.
    #[must_use]
    pub fn only<'a>(&self, keys: impl IntoIterator<Item = &'a T::Key>) -> Self
    where
        T::Key: 'a,
    {
        Self::of(keys.into_iter().filter_map(|key| self.at(self.find(key)?)).cloned().collect())
    }

    /// The items that were added, changed or removed since `before`, in the order of their keys.
    pub fn since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = Difference<'a, T>> {
        let (mut old, mut new) = ((0, 0), (0, 0));
        std::iter::from_fn(move || {
            loop {
                let order = match (before.at(old), self.at(new)) {
                    (None, None) => return None,
                    (Some(_), None) => Ordering::Less,
                    (None, Some(_)) => Ordering::Greater,
                    _ if old.1 == new.1
                        && Arc::ptr_eq(&before.chunks[old.0], &self.chunks[new.0]) =>
                    {
                        (old, new) = ((old.0 + 1, 0), (new.0 + 1, 0));
                        continue;
                    }
                    (Some(was), Some(is)) => was.key().cmp(&is.key()),
                };
                let was = order.is_le().then(|| before.step(&mut old));
                let is = order.is_ge().then(|| self.step(&mut new));
                // `Arc` compares the pointers first.
                if was != is {
                    let (before, after) = (was.map(Arc::as_ref), is.map(Arc::as_ref));
                    return Some(Difference { key: before.or(after)?.key(), before, after });
                }
            }
        })
    }

    /// Forgets the order in which the items were deserialized.
    pub fn normalize(&mut self) {
        self.as_read = None;
    }

    fn chunk_mut(&mut self, chunk: usize) -> &mut Vec<Arc<T>> {
        self.normalize();
        Arc::make_mut(&mut self.chunks[chunk])
    }

    fn of(mut items: Vec<Arc<T>>) -> Self {
        items.sort_by_key(|item| item.key());
        let chunks = items.chunks(CHUNK).map(|chunk| Arc::new(chunk.to_vec())).collect();
        Self { chunks, as_read: None }
    }

    fn insert_shared(&mut self, item: Arc<T>) -> Place {
        if self.is_empty() {
            self.chunks.push(Arc::new(vec![item]));
            return (0, 0);
        }
        let (chunk, offset) = self.upper_bound(&item.key());
        let items = self.chunk_mut(chunk);
        items.insert(offset, item);
        if items.len() == 2 * CHUNK {
            let upper = items.split_off(CHUNK);
            self.chunks.insert(chunk + 1, Arc::new(upper));
        }
        (chunk, offset)
    }

    /// The place just after the last item whose key is at most `key`.
    fn upper_bound(&self, key: &T::Key) -> Place {
        let chunk = self.chunks.partition_point(|items| items[0].key() <= *key).saturating_sub(1);
        let items = self.chunks.get(chunk);
        (chunk, items.map_or(0, |items| items.partition_point(|item| item.key() <= *key)))
    }

    fn find(&self, key: &T::Key) -> Option<Place> {
        let (chunk, offset) = self.upper_bound(key);
        let place = (chunk, offset.checked_sub(1)?);
        (self.at(place)?.key() == *key).then_some(place)
    }

    fn place_of(&self, mut position: usize) -> Place {
        let mut chunk = 0;
        while let Some(rest) = position.checked_sub(self.chunks[chunk].len()) {
            (chunk, position) = (chunk + 1, rest);
        }
        (chunk, position)
    }

    fn at(&self, (chunk, offset): Place) -> Option<&Arc<T>> {
        self.chunks.get(chunk)?.get(offset)
    }

    fn at_mut(&mut self, (chunk, offset): Place) -> &mut T {
        Arc::make_mut(&mut self.chunk_mut(chunk)[offset])
    }

    /// Returns the item at `place`, and moves `place` to the next one.
    fn step(&self, place: &mut Place) -> &Arc<T> {
        let (chunk, offset) = *place;
        let is_last = offset + 1 == self.chunks[chunk].len();
        *place = if is_last { (chunk + 1, 0) } else { (chunk, offset + 1) };
        &self.chunks[chunk][offset]
    }
}

impl<T> Default for Sorted<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), as_read: None }
    }
}

impl<T: Keyed> PartialEq for Sorted<T> {
    fn eq(&self, other: &Self) -> bool {
        self.as_read == other.as_read && self.since(other).next().is_none()
    }
}

impl<T: Keyed> Eq for Sorted<T> {}

impl<T: Keyed + fmt::Debug> fmt::Debug for Sorted<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<T: Keyed> Index<usize> for Sorted<T> {
    type Output = T;

    fn index(&self, position: usize) -> &T {
        self.step(&mut self.place_of(position))
    }
}

impl<T: Keyed> IndexMut<usize> for Sorted<T> {
    fn index_mut(&mut self, position: usize) -> &mut T {
        self.at_mut(self.place_of(position))
    }
}

impl<T: Keyed> FromIterator<T> for Sorted<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::of(items.into_iter().map(Arc::new).collect())
    }
}

impl<T: Keyed> From<Vec<T>> for Sorted<T> {
    fn from(items: Vec<T>) -> Self {
        items.into_iter().collect()
    }
}

impl<'a, T: Keyed> IntoIterator for &'a Sorted<T> {
    type Item = &'a T;
    type IntoIter = Box<dyn Iterator<Item = &'a T> + 'a>;

    fn into_iter(self) -> Self::IntoIter {
        Box::new(self.iter())
    }
}

impl<T: Keyed + Serialize> Serialize for Sorted<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.as_read {
            Some(items) => items.serialize(serializer),
            None => serializer.collect_seq(self.iter()),
        }
    }
}

impl<'de, T: Keyed + Deserialize<'de>> Deserialize<'de> for Sorted<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let items = Vec::<Arc<T>>::deserialize(deserializer)?;
        let as_read = (!items.is_sorted_by_key(|item| item.key())).then(|| items.clone().into());
        Ok(Self { as_read, ..Self::of(items) })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    thread_local!(static KEYS_READ: Cell<usize> = const { Cell::new(0) });

    impl Keyed for (u16, u8) {
        type Key = u16;

        fn key(&self) -> u16 {
            KEYS_READ.set(KEYS_READ.get() + 1);
            self.0
        }
    }

    proptest! {
        #[test]
        fn the_list_behaves_like_a_map_and_does_not_change_its_copies(
            length in 0..300_u16,
            steps in prop::collection::vec((0..900_u16, 0..4_u8), 0..900),
        ) {
            let first: BTreeMap<u16, u8> = (0..length).map(|key| (key * 3, 1)).collect();
            let before: Sorted<_> = first.clone().into_iter().rev().collect();
            let (mut map, mut list) = (first.clone(), before.clone());
            for (key, value) in steps {
                if value == 0 {
                    map.remove(&key);
                    list.remove(&key);
                } else {
                    map.insert(key, value);
                    list.put((key, value));
                }
                prop_assert_eq!(list.get(&key).map(|item| &item.1), map.get(&key));
            }
            let differing = (0..900).filter(|key| first.get(key) != map.get(key));
            prop_assert!(list.since(&before).map(|difference| difference.key).eq(differing));
            prop_assert!((0..list.len()).map(|position| list[position]).eq(map));
            prop_assert!(before.iter().copied().eq(first));
        }
    }

    #[test]
    fn one_change_among_many_is_found_without_a_pass_over_the_rest() {
        let before: Sorted<_> = (0..50_000).map(|key| (key, 1)).collect();
        let mut after = before.clone();
        KEYS_READ.set(0);
        after.remove(&30_000);
        let found: Vec<_> = after.since(&before).collect();
        assert_eq!(found, [Difference { key: 30_000, before: Some(&(30_000, 1)), after: None }]);
        assert!(KEYS_READ.get() < 4 * CHUNK, "{}", KEYS_READ.get());
    }
}
