//! [`SortedMap`]: lookup, insertion and removal, and the splitting and merging of its chunks.

use super::iter::{FlattenChunks, IntoIter, Iter, IterMut};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::mem;
use std::ops::{Bound, RangeBounds};

/// The maximum number of entries in a chunk. Inserting into a full chunk splits it first.
pub(super) const CHUNK_ENTRIES_MAX: usize = 64;

/// A map ordered by key. It behaves like `BTreeMap`, but generates much less machine code. See the
/// [module](super).
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// The entries in key order, divided into chunks. A chunk may be empty only if it is the only one, which
    /// lets a frequently emptied map reuse its allocation.
    pub(super) chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The position at which a map entry is stored or would be inserted. `index` may equal the length of the chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct EntryPosition {
    chunk: usize,
    index: usize,
}

impl<K, V> SortedMap<K, V> {
    /// Creates an empty map without allocating.
    pub const fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }

    /// Returns the number of entries.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether the map contains no entries.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// Iterates over the entries in key order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter(FlattenChunks::new(self.chunks.iter()))
    }

    /// Iterates over the entries in key order, with mutable references to the values.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut(FlattenChunks::new(self.chunks.iter_mut()))
    }

    /// Iterates over the keys in ascending order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    /// Iterates over the values in key order.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// Iterates over mutable references to the values, in key order.
    pub fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    /// Consumes the map and iterates over its keys in ascending order.
    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    /// Consumes the map and iterates over its values in key order.
    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    /// Returns the entry with the smallest key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.first()?.first()?;
        Some((key, value))
    }

    /// Returns the entry with the largest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.last()?.last()?;
        Some((key, value))
    }

    /// Removes and returns the entry with the smallest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() {
            return None;
        }
        Some(self.remove_at(EntryPosition::default()))
    }

    /// Removes and returns the entry with the smallest key, if `predicate` returns `true` for that key.
    pub fn pop_first_if(&mut self, predicate: impl FnOnce(&K) -> bool) -> Option<(K, V)> {
        let (first, _) = self.first_key_value()?;
        if predicate(first) { self.pop_first() } else { None }
    }

    /// Removes and returns the entry with the largest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let end = self.end();
        Some(self.remove_at(EntryPosition { chunk: end.chunk, index: end.index.checked_sub(1)? }))
    }

    /// Retains only the entries for which `predicate` returns `true`. Visits the entries in key order.
    pub fn retain(&mut self, mut predicate: impl FnMut(&K, &mut V) -> bool) {
        for chunk in &mut self.chunks {
            chunk.retain_mut(|(key, value)| predicate(key, value));
        }
        self.len = self.chunks.iter().map(Vec::len).sum();
        self.merge_all_small_chunks();
    }

    /// Removes the entries for which `predicate` returns `true`, and returns them in key order.
    pub fn take_if(&mut self, mut predicate: impl FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let mut removed = Vec::new();
        for chunk in &mut self.chunks {
            removed.extend(chunk.extract_if(.., |(key, value)| predicate(key, value)));
        }
        self.len -= removed.len();
        self.merge_all_small_chunks();
        removed
    }

    /// Returns the position just after the last entry.
    fn end(&self) -> EntryPosition {
        match self.chunks.last() {
            Some(last) => EntryPosition { chunk: self.chunks.len() - 1, index: last.len() },
            None => EntryPosition::default(),
        }
    }

    /// Inserts `entry` at `position`, splitting the chunk if it is full. Returns the entry's final position.
    fn insert_at(&mut self, mut position: EntryPosition, entry: (K, V)) -> EntryPosition {
        let is_full = self.chunks.get(position.chunk).is_some_and(|chunk| chunk.len() == CHUNK_ENTRIES_MAX);
        if self.chunks.is_empty() {
            // Most maps never need a second chunk.
            self.chunks.reserve_exact(1);
            self.chunks.push(Vec::new());
        } else if is_full {
            // Keys often arrive in ascending order. Splitting in the middle would then leave every chunk half
            // empty.
            let split_at = if position == self.end() { CHUNK_ENTRIES_MAX } else { CHUNK_ENTRIES_MAX / 2 };
            let upper = self.chunks[position.chunk].split_off(split_at);
            self.chunks.insert(position.chunk + 1, upper);
            if position.index >= split_at {
                position = EntryPosition { chunk: position.chunk + 1, index: position.index - split_at };
            }
        }
        self.chunks[position.chunk].insert(position.index, entry);
        self.len += 1;
        position
    }

    fn remove_at(&mut self, position: EntryPosition) -> (K, V) {
        let entry = self.chunks[position.chunk].remove(position.index);
        self.len -= 1;
        self.merge_if_small(position.chunk);
        if position.chunk > 0 {
            self.merge_if_small(position.chunk - 1);
        }
        entry
    }

    /// Merges chunk `first` with the next chunk if either is empty or both together fill at most half a chunk.
    /// Returns `true` if it merged them.
    ///
    /// Merging makes the chunk count and memory use shrink with the number of entries. Two non-empty chunks
    /// merge only if the result is at most half full, so alternately inserting and removing one entry does not
    /// split and merge each time.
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

    /// Merges all neighbouring chunks that are empty or small (see [`SortedMap::merge_if_small`]), in linear
    /// time.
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

    fn value_at(&mut self, position: EntryPosition) -> &mut V {
        &mut self.chunks[position.chunk][position.index].1
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// Returns `Ok` with the position of `key`, or `Err` with the position at which it would be inserted.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<EntryPosition, EntryPosition>
    where
        K: Borrow<Q>,
    {
        // Find the last chunk that starts at or before the key, or else the first chunk.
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
        let Some(entries) = self.chunks.get(chunk) else { return Err(EntryPosition::default()) };
        let mut index = 0;
        let mut end = entries.len();
        while index < end {
            let middle = index + (end - index) / 2;
            match entries[middle].0.borrow().cmp(key) {
                Ordering::Less => index = middle + 1,
                Ordering::Equal => return Ok(EntryPosition { chunk, index: middle }),
                Ordering::Greater => end = middle,
            }
        }
        Err(EntryPosition { chunk, index })
    }

    /// Returns the stored key and the value for `key`.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok(position) = self.search(key) else { return None };
        let (key, value) = &self.chunks[position.chunk][position.index];
        Some((key, value))
    }

    /// Returns a reference to the value for `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (_, value) = self.get_key_value(key)?;
        Some(value)
    }

    /// Returns a mutable reference to the value for `key`.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(position) = self.search(key) else { return None };
        Some(self.value_at(position))
    }

    /// Whether the map contains `key`.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    /// Inserts `value` for `key`, and returns the previous value, if any.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(position) => Some(mem::replace(self.value_at(position), value)),
            Err(position) => {
                self.insert_at(position, (key, value));
                None
            }
        }
    }

    /// Returns the entry for `key`, for in-place modification or insertion.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        let search_result = self.search(&key);
        Entry { map: self, key, search_result }
    }

    /// Removes `key` from the map, and returns the stored key and value.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let Ok(position) = self.search(key) else { return None };
        Some(self.remove_at(position))
    }

    /// Removes `key` from the map, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (_, value) = self.remove_entry(key)?;
        Some(value)
    }

    /// Moves all entries of `other` into this map. If both maps contain a key, the value from `other` wins.
    pub fn append(&mut self, other: &mut Self) {
        self.extend(mem::take(other));
    }

    /// Removes the entries at and after `key`, and returns them as a new map.
    pub fn split_off<Q: Ord + ?Sized>(&mut self, key: &Q) -> Self
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return Self::new();
        }
        let (Ok(position) | Err(position)) = self.search(key);
        let mut chunks = self.chunks.split_off(position.chunk + 1);
        chunks.insert(0, self.chunks[position.chunk].split_off(position.index));
        let len = chunks.iter().map(Vec::len).sum();
        let mut upper = Self { chunks, len };
        self.len -= len;
        // Either half of the split chunk may be empty.
        upper.merge_if_small(0);
        if position.chunk > 0 {
            self.merge_if_small(position.chunk - 1);
        }
        upper
    }

    /// Returns the position of the range's first entry and the position just after its last. Returns `None` if
    /// the start position is not before the end position.
    fn range_positions<Q: Ord + ?Sized>(
        &self,
        start: Bound<&Q>,
        end: Bound<&Q>,
    ) -> Option<(EntryPosition, EntryPosition)>
    where
        K: Borrow<Q>,
    {
        let position_of = |key: &Q, is_after_key: bool| match self.search(key) {
            Ok(position) if is_after_key => EntryPosition { index: position.index + 1, ..position },
            Ok(position) | Err(position) => position,
        };
        let from = match start {
            Bound::Unbounded => EntryPosition::default(),
            Bound::Included(key) => position_of(key, false),
            Bound::Excluded(key) => position_of(key, true),
        };
        let to = match end {
            Bound::Unbounded => self.end(),
            Bound::Included(key) => position_of(key, true),
            Bound::Excluded(key) => position_of(key, false),
        };
        if from < to { Some((from, to)) } else { None }
    }

    /// Iterates over the entries whose keys are in `range`. A range that ends before it starts yields nothing.
    pub fn range<Q: Ord + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let Some((from, to)) = self.range_positions(range.start_bound(), range.end_bound()) else {
            return Iter(FlattenChunks::default());
        };
        Iter(match &self.chunks[from.chunk..=to.chunk] {
            [only] => FlattenChunks { front: only[from.index..to.index].iter(), ..FlattenChunks::default() },
            [first, middle @ .., last] => FlattenChunks {
                front: first[from.index..].iter(),
                middle: middle.iter(),
                back: last[..to.index].iter(),
            },
            [] => unreachable!("an inclusive range of chunks is not empty"),
        })
    }

    /// Like [`SortedMap::range`], but yields mutable references to the values.
    pub fn range_mut<Q: Ord + ?Sized>(&mut self, range: impl RangeBounds<Q>) -> IterMut<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let Some((from, to)) = self.range_positions(range.start_bound(), range.end_bound()) else {
            return IterMut(FlattenChunks::default());
        };
        IterMut(match &mut self.chunks[from.chunk..=to.chunk] {
            [only] => {
                FlattenChunks { front: only[from.index..to.index].iter_mut(), ..FlattenChunks::default() }
            }
            [first, middle @ .., last] => FlattenChunks {
                front: first[from.index..].iter_mut(),
                middle: middle.iter_mut(),
                back: last[..to.index].iter_mut(),
            },
            [] => unreachable!("an inclusive range of chunks is not empty"),
        })
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> IntoIter<K, V> {
        IntoIter(FlattenChunks::new(self.chunks.into_iter()))
    }
}

/// A view of one key in a [`SortedMap`], which may be occupied or vacant.
#[derive(Debug)]
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    key: K,
    search_result: Result<EntryPosition, EntryPosition>,
}

impl<'a, K, V> Entry<'a, K, V> {
    /// Calls `modify` on the value if the entry is occupied.
    #[must_use]
    pub fn and_modify(self, modify: impl FnOnce(&mut V)) -> Self {
        if let Ok(position) = self.search_result {
            modify(self.map.value_at(position));
        }
        self
    }

    /// Returns the entry's value, first inserting the result of `default` if the entry is vacant.
    pub fn or_insert_with(self, default: impl FnOnce() -> V) -> &'a mut V {
        let position = match self.search_result {
            Ok(position) => position,
            Err(position) => self.map.insert_at(position, (self.key, default())),
        };
        self.map.value_at(position)
    }

    /// Returns the entry's value, first inserting `value` if the entry is vacant.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// Returns the entry's value, first inserting the default value if the entry is vacant.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}
