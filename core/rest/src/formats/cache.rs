//! A map of bounded size that forgets what was not used lately.

use highwater_core::sorted::SortedMap;

/// What an entry counts beside its key and its stated size.
const ENTRY_BYTES: usize = 2048;

/// Has two generations. When the young one is full, it replaces the old one; an entry that is used becomes young again.
#[derive(Debug)]
pub struct Cache<V> {
    young: SortedMap<String, (V, usize)>,
    old: SortedMap<String, (V, usize)>,
    young_bytes: usize,
    generation_bytes_max: usize,
}

impl<V> Cache<V> {
    /// Holds at most `bytes_max`, unless single entries have more than half of that.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            young: SortedMap::new(),
            old: SortedMap::new(),
            young_bytes: 0,
            generation_bytes_max: bytes_max / 2,
        }
    }

    /// The value of a key, which counts as a use.
    pub fn find(&mut self, key: &str) -> Option<&mut V> {
        if let Some((key, (value, bytes))) = self.old.remove_entry(key) {
            self.keep(key, value, bytes);
        }
        self.young.get_mut(key).map(|(value, _)| value)
    }

    /// Adds or replaces a value of about this size.
    pub fn keep(&mut self, key: String, value: V, bytes: usize) {
        let overhead = ENTRY_BYTES + key.len();
        self.old.remove(&key);
        if let Some((_, replaced_bytes)) = self.young.remove(&key) {
            self.young_bytes -= overhead + replaced_bytes;
        }
        if self.young_bytes + overhead + bytes > self.generation_bytes_max {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += overhead + bytes;
        self.young.insert(key, (value, bytes));
    }
}
