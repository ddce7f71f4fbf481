//! The map: how entries are found, and how chunks are split and merged.

use super::iter::{Flat, IntoIter, Iter, IterMut};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::mem;
use std::ops::{Bound, RangeBounds};

/// A full chunk is split before it takes another entry.
pub(super) const CHUNK_ENTRIES_MAX: usize = 64;

/// A map in the order of its keys. See the [module](super).
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// Sorted. Only a map's single chunk may be empty: a map that often runs empty keeps its memory that way.
    pub(super) chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// Where an entry is, or would be inserted. `index` may be the length of its chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    chunk: usize,
    index: usize,
}

impl<K, V> SortedMap<K, V> {
    /// An empty map. It allocates nothing.
    pub const fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }

    /// The number of entries.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no entry.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// All entries.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter(Flat::whole(self.chunks.iter()))
    }

    /// All entries, to change their values.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut(Flat::whole(self.chunks.iter_mut()))
    }

    /// All keys.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    /// All values, in the order of their keys.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// All values, to change them.
    pub fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    /// Gives up the map for its keys.
    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    /// Gives up the map for its values.
    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    /// The entry with the least key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.first()?.first()?;
        Some((key, value))
    }

    /// The entry with the greatest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.last()?.last()?;
        Some((key, value))
    }

    /// Removes the entry with the least key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() {
            return None;
        }
        Some(self.remove_at(Place::default()))
    }

    /// Removes the entry with the least key, if `takes` is true for that key.
    pub fn pop_first_if(&mut self, takes: impl FnOnce(&K) -> bool) -> Option<(K, V)> {
        let (first, _) = self.first_key_value()?;
        if takes(first) { self.pop_first() } else { None }
    }

    /// Removes the entry with the greatest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let end = self.end();
        Some(self.remove_at(Place { chunk: end.chunk, index: end.index.checked_sub(1)? }))
    }

    /// Keeps only the entries for which `keeps` is true. It is asked in the order of the keys.
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        for chunk in &mut self.chunks {
            chunk.retain_mut(|(key, value)| keeps(key, value));
        }
        self.len = self.chunks.iter().map(Vec::len).sum();
        self.merge_all_small_chunks();
    }

    /// Removes the entries for which `takes` is true, and returns them in the order of their keys.
    pub fn take_if(&mut self, mut takes: impl FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let mut taken = Vec::new();
        for chunk in &mut self.chunks {
            taken.extend(chunk.extract_if(.., |(key, value)| takes(key, value)));
        }
        self.len -= taken.len();
        self.merge_all_small_chunks();
        taken
    }

    /// The place behind the last entry.
    fn end(&self) -> Place {
        match self.chunks.last() {
            Some(last) => Place { chunk: self.chunks.len() - 1, index: last.len() },
            None => Place::default(),
        }
    }

    /// Returns where the entry is afterwards.
    fn insert_at(&mut self, mut place: Place, entry: (K, V)) -> Place {
        let is_full = self.chunks.get(place.chunk).is_some_and(|chunk| chunk.len() == CHUNK_ENTRIES_MAX);
        if self.chunks.is_empty() {
            // Most maps never need a second chunk.
            self.chunks.reserve_exact(1);
            self.chunks.push(Vec::new());
        } else if is_full {
            // Keys often come in rising order. Splitting in the middle would leave each chunk half empty then.
            let split_at = if place == self.end() { CHUNK_ENTRIES_MAX } else { CHUNK_ENTRIES_MAX / 2 };
            let upper = self.chunks[place.chunk].split_off(split_at);
            self.chunks.insert(place.chunk + 1, upper);
            if place.index >= split_at {
                place = Place { chunk: place.chunk + 1, index: place.index - split_at };
            }
        }
        self.chunks[place.chunk].insert(place.index, entry);
        self.len += 1;
        place
    }

    fn remove_at(&mut self, place: Place) -> (K, V) {
        let entry = self.chunks[place.chunk].remove(place.index);
        self.len -= 1;
        self.merge_if_small(place.chunk);
        if place.chunk > 0 {
            self.merge_if_small(place.chunk - 1);
        }
        entry
    }

    /// Merges a chunk with the next one if either is empty, or if they are small together. Returns whether it did.
    ///
    /// So the number of chunks, and the memory, follow the number of entries down. A merged chunk is half full at most, so
    /// that adding and removing one entry in turn does not split and merge it each time.
    fn merge_if_small(&mut self, first: usize) -> bool {
        let Some([lower, upper]) = self.chunks.get_mut(first..first + 2) else { return false };
        let is_either_empty = lower.is_empty() || upper.is_empty();
        let are_small = lower.len() + upper.len() <= CHUNK_ENTRIES_MAX / 2;
        if !is_either_empty && !are_small {
            return false;
        }
        lower.append(upper);
        self.chunks.remove(first + 1);
        true
    }

    /// As [`SortedMap::merge_if_small`] for all chunks, in linear time.
    fn merge_all_small_chunks(&mut self) {
        if self.chunks.len() < 2 {
            return;
        }
        for chunk in mem::take(&mut self.chunks) {
            self.chunks.push(chunk);
            if let Some(before_last) = self.chunks.len().checked_sub(2) {
                self.merge_if_small(before_last);
            }
        }
    }

    fn value_at(&mut self, place: Place) -> &mut V {
        &mut self.chunks[place.chunk][place.index].1
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// `Ok` with the place of the key, or `Err` with the place where it would be inserted.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        // The last chunk that begins at or before the key, or else the first chunk.
        let mut chunk = 0;
        let mut end = self.chunks.len();
        while end - chunk > 1 {
            let middle = chunk + (end - chunk) / 2;
            if self.chunks[middle][0].0.borrow() <= key {
                chunk = middle;
            } else {
                end = middle;
            }
        }
        let Some(entries) = self.chunks.get(chunk) else { return Err(Place::default()) };
        let mut index = 0;
        let mut end = entries.len();
        while index < end {
            let middle = index + (end - index) / 2;
            match entries[middle].0.borrow().cmp(key) {
                Ordering::Less => index = middle + 1,
                Ordering::Equal => return Ok(Place { chunk, index: middle }),
                Ordering::Greater => end = middle,
            }
        }
        Err(Place { chunk, index })
    }

    /// The key's entry.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.search(key) else { return None };
        let (key, value) = &self.chunks[place.chunk][place.index];
        Some((key, value))
    }

    /// The key's value.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (_, value) = self.get_key_value(key)?;
        Some(value)
    }

    /// The key's value, to change it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.search(key) else { return None };
        Some(self.value_at(place))
    }

    /// Whether it has the key.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    /// Sets the key's value, and returns the one that it had.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(place) => Some(mem::replace(self.value_at(place), value)),
            Err(place) => {
                self.insert_at(place, (key, value));
                None
            }
        }
    }

    /// Finds the key, to read its value or to give it one.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        let found = self.search(&key);
        Entry { map: self, key, found }
    }

    /// Removes the key, and returns its entry.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.search(key) else { return None };
        Some(self.remove_at(place))
    }

    /// Removes the key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (_, value) = self.remove_entry(key)?;
        Some(value)
    }

    /// Takes over all entries of `other`. Where both have a key, the value of `other` wins.
    pub fn append(&mut self, other: &mut Self) {
        self.extend(mem::take(other));
    }

    /// Removes the entries from `key` on, and returns them.
    pub fn split_off<Q: Ord + ?Sized>(&mut self, key: &Q) -> Self
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return Self::new();
        }
        let (Ok(place) | Err(place)) = self.search(key);
        let mut chunks = self.chunks.split_off(place.chunk + 1);
        chunks.insert(0, self.chunks[place.chunk].split_off(place.index));
        let len = chunks.iter().map(Vec::len).sum();
        let mut upper = Self { chunks, len };
        self.len -= len;
        // Either part of the chunk that was cut may be empty.
        upper.merge_if_small(0);
        if place.chunk > 0 {
            self.merge_if_small(place.chunk - 1);
        }
        upper
    }

    /// The place of the range's first entry, and the place behind its last. `None` if the range ends before it begins.
    fn places<Q: Ord + ?Sized>(&self, start: Bound<&Q>, end: Bound<&Q>) -> Option<(Place, Place)>
    where
        K: Borrow<Q>,
    {
        let place_of = |key: &Q, is_behind_key: bool| match self.search(key) {
            Ok(place) if is_behind_key => Place { index: place.index + 1, ..place },
            Ok(place) | Err(place) => place,
        };
        let from = match start {
            Bound::Unbounded => Place::default(),
            Bound::Included(key) => place_of(key, false),
            Bound::Excluded(key) => place_of(key, true),
        };
        let to = match end {
            Bound::Unbounded => self.end(),
            Bound::Included(key) => place_of(key, true),
            Bound::Excluded(key) => place_of(key, false),
        };
        if from < to { Some((from, to)) } else { None }
    }

    /// The entries whose keys are in the range. A range that ends before it begins has none.
    pub fn range<Q: Ord + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let Some((from, to)) = self.places(range.start_bound(), range.end_bound()) else {
            return Iter(Flat::default());
        };
        Iter(match &self.chunks[from.chunk..=to.chunk] {
            [only] => Flat { front: only[from.index..to.index].iter(), ..Flat::default() },
            [first, middle @ .., last] => Flat {
                front: first[from.index..].iter(),
                middle: middle.iter(),
                back: last[..to.index].iter(),
            },
            [] => unreachable!("an inclusive range of chunks has one at least"),
        })
    }

    /// As [`SortedMap::range`], to change the values.
    pub fn range_mut<Q: Ord + ?Sized>(&mut self, range: impl RangeBounds<Q>) -> IterMut<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let Some((from, to)) = self.places(range.start_bound(), range.end_bound()) else {
            return IterMut(Flat::default());
        };
        IterMut(match &mut self.chunks[from.chunk..=to.chunk] {
            [only] => Flat { front: only[from.index..to.index].iter_mut(), ..Flat::default() },
            [first, middle @ .., last] => Flat {
                front: first[from.index..].iter_mut(),
                middle: middle.iter_mut(),
                back: last[..to.index].iter_mut(),
            },
            [] => unreachable!("an inclusive range of chunks has one at least"),
        })
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> IntoIter<K, V> {
        IntoIter(Flat::whole(self.chunks.into_iter()))
    }
}

/// A key of a map, which may have a value or not.
#[derive(Debug)]
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    key: K,
    found: Result<Place, Place>,
}

impl<'a, K, V> Entry<'a, K, V> {
    /// Changes the key's value, if it has one.
    #[must_use]
    pub fn and_modify(self, change: impl FnOnce(&mut V)) -> Self {
        if let Ok(place) = self.found {
            change(self.map.value_at(place));
        }
        self
    }

    /// The key's value. If it has none, `make` gives it one.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        let place = match self.found {
            Ok(place) => place,
            Err(place) => self.map.insert_at(place, (self.key, make())),
        };
        self.map.value_at(place)
    }

    /// The key's value. If it has none, it gets this one.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// The key's value. If it has none, it gets the default.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}
