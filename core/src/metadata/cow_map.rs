//! A copy-on-write sorted map whose clones share their unchanged entries.
//!
//! The entries are stored in sorted chunks, each in an `Arc`. Changing a shared map copies only one chunk and
//! the list of chunks. Creating an image for each of 10,000 new topics therefore copies a few hundred entries
//! each time, not 10,000.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

/// The maximum number of entries in one chunk of a `CowMap`, the unit that a write copies. A larger chunk is
/// split in two.
const CHUNK_ENTRIES_MAX: usize = 128;

/// A sorted run of entries that clones of the map share.
type SharedChunk<K, V> = Arc<Vec<(K, V)>>;

/// A copy-on-write sorted map. A clone costs one reference count.
#[derive(Clone)]
pub struct CowMap<K, V> {
    /// The map's entries in key order, split into reference-counted chunks so that a write copies only one of
    /// them. No chunk is empty.
    chunks: Arc<Vec<SharedChunk<K, V>>>,
    len: usize,
}

impl<K, V> Default for CowMap<K, V> {
    fn default() -> Self {
        Self { chunks: Arc::new(Vec::new()), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> CowMap<K, V> {
    /// Returns the number of entries in the map.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the value for `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let chunk = self.chunks.get(self.chunk_index(key))?;
        let index = chunk.binary_search_by(|(k, _)| k.borrow().cmp(key)).ok()?;
        Some(&chunk[index].1)
    }

    /// Whether there is an entry for `key`.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Returns a mutable reference to the value for `key`. If a clone of the map shares the chunk of entries
    /// that contains it, copies that chunk first.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let chunk = self.chunk_index(key);
        let index = self.chunks.get(chunk)?.binary_search_by(|(k, _)| k.borrow().cmp(key)).ok()?;
        Some(&mut Arc::make_mut(&mut Arc::make_mut(&mut self.chunks)[chunk])[index].1)
    }

    /// Sets the value for `key`, and returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let index = self.chunk_index(&key);
        let chunks = Arc::make_mut(&mut self.chunks);
        // A key after the last key is added to the last chunk.
        let index = index.min(chunks.len().saturating_sub(1));
        if chunks.is_empty() {
            chunks.push(Arc::new(Vec::new()));
        }
        let chunk = Arc::make_mut(&mut chunks[index]);
        match chunk.binary_search_by(|(k, _)| k.cmp(&key)) {
            Ok(entry) => return Some(std::mem::replace(&mut chunk[entry].1, value)),
            Err(entry) => chunk.insert(entry, (key, value)),
        }
        if chunk.len() > CHUNK_ENTRIES_MAX {
            let upper = chunk.split_off(CHUNK_ENTRIES_MAX / 2);
            chunks.insert(index + 1, Arc::new(upper));
        }
        self.len += 1;
        None
    }

    /// Removes the entry for `key`, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let index = self.chunk_index(key);
        let entry = self.chunks.get(index)?.binary_search_by(|(k, _)| k.borrow().cmp(key)).ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = Arc::make_mut(&mut chunks[index]);
        let (_, value) = chunk.remove(entry);
        if chunk.is_empty() {
            chunks.remove(index);
        }
        self.len -= 1;
        Some(value)
    }

    /// Iterates over all entries in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.chunks.iter().flat_map(|chunk| chunk.iter().map(|(k, v)| (k, v)))
    }

    /// Returns the entry with the highest key.
    pub(crate) fn last(&self) -> Option<(&K, &V)> {
        self.chunks.last()?.last().map(|(key, value)| (key, value))
    }

    /// Iterates over all values in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Iterates in key order over the entries whose keys are at least `key`.
    pub(crate) fn iter_from<Q: Ord + ?Sized>(
        &self,
        key: &Q,
    ) -> impl Iterator<Item = (&K, &V)> + use<'_, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let first = self.chunk_index(key);
        let skip = self.chunks.get(first).map_or(0, |chunk| chunk.partition_point(|(k, _)| k.borrow() < key));
        let rest = self.chunks.get(first..).unwrap_or_default();
        rest.iter().flat_map(|chunk| chunk.iter().map(|(k, v)| (k, v))).skip(skip)
    }

    /// Iterates over the entries that `other` lacks, or has with another value. Skips the chunks that both maps share.
    pub(crate) fn entries_not_in<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a (K, V)>
    where
        V: PartialEq,
    {
        let chunks = if Arc::ptr_eq(&self.chunks, &other.chunks) { &[] } else { &self.chunks[..] };
        let is_shared = |chunk: &SharedChunk<K, V>| {
            other.chunks.get(other.chunk_index(&chunk[0].0)).is_some_and(|it| Arc::ptr_eq(it, chunk))
        };
        let entries = chunks.iter().filter(move |chunk| !is_shared(chunk)).flat_map(|chunk| chunk.iter());
        entries.filter(|(key, value)| other.get(key) != Some(value))
    }

    /// Returns the index of the only chunk that can contain `key`: the first chunk whose last key is not less
    /// than `key`. Returns the chunk count if there is no such chunk.
    fn chunk_index<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.chunks.partition_point(|chunk| chunk.last().is_some_and(|(last, _)| last.borrow() < key))
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for CowMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for CowMap<K, V> {
    /// Compares the entries rather than the chunks, because chunk boundaries depend on the map's history.
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone + fmt::Debug, V: Clone + fmt::Debug> fmt::Debug for CowMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_comparison_skips_shared_chunks() {
        // NaN differs from itself, so the result has every entry that was compared.
        let before = CowMap::from_iter((0..10_000).map(|key| (key, f64::NAN)));
        let mut after = before.clone();
        assert_eq!(after.entries_not_in(&before).count(), 0);
        after.insert(5_000, 1.0);
        assert!((1..=CHUNK_ENTRIES_MAX).contains(&after.entries_not_in(&before).count()));
    }

    #[derive(Clone, Debug)]
    enum MapOperation {
        Insert(u16, u8),
        Remove(u16),
        Change(u16, u8),
        Clone,
    }

    fn operation_strategy() -> impl Strategy<Value = MapOperation> {
        let key = 0u16..600;
        prop_oneof![
            6 => (key.clone(), any::<u8>()).prop_map(|(k, v)| MapOperation::Insert(k, v)),
            2 => key.clone().prop_map(MapOperation::Remove),
            1 => (key, any::<u8>()).prop_map(|(k, v)| MapOperation::Change(k, v)),
            1 => Just(MapOperation::Clone),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn behaves_as_a_btree_map(ops in prop::collection::vec(operation_strategy(), 0..1500)) {
            let mut map = CowMap::default();
            let mut model = BTreeMap::new();
            let mut clones = Vec::new();
            for operation_strategy in ops {
                match operation_strategy {
                    MapOperation::Insert(k, v) => prop_assert_eq!(map.insert(k, v), model.insert(k, v)),
                    MapOperation::Remove(k) => prop_assert_eq!(map.remove(&k), model.remove(&k)),
                    MapOperation::Change(k, v) => {
                        prop_assert_eq!(map.get_mut(&k).map(|x| { *x = v; v }), model.get_mut(&k).map(|x| { *x = v; v }));
                    }
                    MapOperation::Clone => clones.push((map.clone(), model.clone())),
                }
                prop_assert_eq!(map.len(), model.len());
            }
            clones.push((map, model));
            for pair in clones.windows(2) {
                for ((map, model), (other, other_model)) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
                    let expected = model.iter().filter(|(k, v)| other_model.get(k) != Some(v));
                    prop_assert!(map.entries_not_in(other).map(|(k, v)| (k, v)).eq(expected));
                }
            }
            for (map, model) in clones {
                prop_assert!(map.iter().eq(model.iter()));
                for from in (0..620).step_by(31) {
                    prop_assert!(map.iter_from(&from).eq(model.range(from..)));
                    prop_assert_eq!(map.get(&from), model.get(&from));
                }
            }
        }
    }
}
