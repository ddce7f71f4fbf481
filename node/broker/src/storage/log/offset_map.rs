//! The offset map of a compaction pass: the newest offset of each key. Like Kafka's offset map, it uses 24
//! bytes per key, 16 of them for the key's hash. Unlike in Kafka's, keys that a client has chosen to collide
//! cost no more than others.
//!
//! Keys are added while the log is read, and looked up only afterwards. The map therefore appends entries
//! unsorted, and when it is full, sorts them and retains only the newest entry of each key.

use highwater_core::ids::Offset;
use std::cmp::Reverse;
use std::hash::{DefaultHasher, Hasher};

/// The bytes of memory that one key occupies in the offset map.
pub(crate) const KEY_BYTES: usize = size_of::<OffsetMapEntry>();

/// The 128-bit hash of a record key. Two keys with the same hash are treated as one, as in Kafka.
type KeyHash = [u64; 2];

#[derive(Clone, Copy, Debug)]
struct OffsetMapEntry {
    key: KeyHash,
    offset: Offset,
}

/// A map from each record key to its newest offset, for compaction. See the [module](self).
#[derive(Debug)]
pub(super) struct OffsetMap {
    entries: Vec<OffsetMapEntry>,
    /// The number of distinct keys that the map is sized for. It is a soft limit: the map may hold up to a
    /// ninth more, and an empty map accepts any number at once.
    keys_max: usize,
    /// Whether the entries are sorted and deduplicated, with one entry for each key.
    is_sorted: bool,
}

impl OffsetMap {
    pub(super) const fn new(keys_max: usize) -> Self {
        Self { entries: Vec::new(), keys_max, is_sorted: true }
    }

    /// Adds all of `keys` with their offsets, or adds none and returns `false` if they do not fit. An empty map
    /// accepts any number of keys.
    pub(super) fn add<'a>(&mut self, keys: impl ExactSizeIterator<Item = (&'a [u8], Offset)>) -> bool {
        // Allow a ninth more entries than `keys_max`, so that enough new entries accumulate to justify another
        // sort.
        if self.entries.len() + keys.len() > self.keys_max + self.keys_max / 9 {
            self.sort_and_dedup();
            if !self.entries.is_empty() && self.entries.len() + keys.len() > self.keys_max {
                return false;
            }
        }
        self.reserve(keys.len());
        self.entries.extend(keys.map(|(key, offset)| OffsetMapEntry { key: hash(key), offset }));
        self.is_sorted = false;
        true
    }

    /// Ensures capacity for `additional` more entries. The capacity doubles, but exceeds the map's limit only
    /// as far as needed.
    fn reserve(&mut self, additional: usize) {
        let needed = self.entries.len() + additional;
        if needed > self.entries.capacity() {
            let capacity = (2 * self.entries.capacity()).min(self.keys_max + self.keys_max / 9).max(needed);
            self.entries.reserve_exact(capacity - self.entries.len());
        }
    }

    /// Sorts the entries and retains only the newest offset of each key. Must be called before
    /// [`OffsetMap::offset`].
    pub(super) fn sort_and_dedup(&mut self) {
        if !std::mem::replace(&mut self.is_sorted, true) {
            self.entries.sort_unstable_by_key(|entry| (entry.key, Reverse(entry.offset)));
            self.entries.dedup_by_key(|entry| entry.key);
        }
    }

    /// Returns the newest offset of `key`, or `None` if the key is not in the map. Panics unless
    /// [`OffsetMap::sort_and_dedup`] was called after the last addition.
    pub(super) fn offset(&self, key: &[u8]) -> Option<Offset> {
        assert!(self.is_sorted, "the map must be sorted before a lookup");
        let key = hash(key);
        let index = self.entries.binary_search_by_key(&key, |entry| entry.key).ok()?;
        Some(self.entries[index].offset)
    }
}

fn hash(key: &[u8]) -> KeyHash {
    [0, 1].map(|seed| {
        let mut hasher = DefaultHasher::new();
        hasher.write_u8(seed);
        hasher.write(key);
        hasher.finish()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(map: &mut OffsetMap, keys: &[(&str, i64)]) -> bool {
        map.add(keys.iter().map(|(key, offset)| (key.as_bytes(), Offset(*offset))))
    }

    #[test]
    fn newest_offset_of_each_key_is_retained_and_older_entries_free_capacity() {
        let mut map = OffsetMap::new(10);
        for record_offset in 0..1000 {
            assert!(
                add(&mut map, &[(["a", "b", "c"][record_offset as usize % 3], record_offset)]),
                "offset {record_offset}"
            );
        }
        let others: Vec<String> = (0..20).map(|n| n.to_string()).collect();
        let added = others.iter().take_while(|key| add(&mut map, &[(key.as_str(), 1000)])).count();
        assert!((7..=8).contains(&added), "{added}");
        map.sort_and_dedup();
        assert_eq!(map.offset(b"a"), Some(Offset(999)));
        assert_eq!(map.offset(b"b"), Some(Offset(997)));
        assert_eq!(map.offset(b"19"), None);
        assert!(map.entries.capacity() <= 11, "{}", map.entries.capacity());
    }

    #[test]
    fn first_batch_is_accepted_even_if_it_exceeds_the_capacity() {
        let mut map = OffsetMap::new(1);
        assert!(add(&mut map, &[("a", 0), ("b", 1), ("a", 2)]));
        assert!(!add(&mut map, &[("c", 3)]));
        map.sort_and_dedup();
        assert_eq!((map.offset(b"a"), map.offset(b"b")), (Some(Offset(2)), Some(Offset(1))));
    }
}
