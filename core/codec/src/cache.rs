//! A size-bounded cache that evicts entries that have not been used recently.

use highwater_core::sorted::SortedMap;

/// The overhead charged for each cache entry, in addition to its stated size.
const ENTRY_OVERHEAD_BYTES: usize = 2048;

/// A cache that approximates LRU eviction with two generations. When the young generation is full, it replaces
/// the old one, whose entries are evicted. A lookup moves an entry back into the young generation.
#[derive(Debug)]
pub struct GenerationalCache<K, V> {
    young: SortedMap<K, (V, usize)>,
    old: SortedMap<K, (V, usize)>,
    young_bytes: usize,
    generation_bytes_max: usize,
}

impl<K: Ord, V> GenerationalCache<K, V> {
    /// Creates a cache that holds at most `bytes_max`. It can exceed the limit only if a single entry is larger
    /// than half of it.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            young: SortedMap::new(),
            old: SortedMap::new(),
            young_bytes: 0,
            generation_bytes_max: bytes_max / 2,
        }
    }

    /// Returns the value for `key`, and marks the entry as recently used.
    pub fn find(&mut self, key: &K) -> Option<&mut V> {
        if let Some((key, (value, bytes))) = self.old.remove_entry(key) {
            self.insert(key, value, bytes);
        }
        self.young.get_mut(key).map(|(value, _)| value)
    }

    /// Inserts or replaces an entry whose approximate size is `bytes`.
    pub fn insert(&mut self, key: K, value: V, bytes: usize) {
        self.old.remove(&key);
        if let Some((_, replaced_bytes)) = self.young.remove(&key) {
            self.young_bytes -= ENTRY_OVERHEAD_BYTES + replaced_bytes;
        }
        if self.young_bytes + ENTRY_OVERHEAD_BYTES + bytes > self.generation_bytes_max {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += ENTRY_OVERHEAD_BYTES + bytes;
        self.young.insert(key, (value, bytes));
    }
}
