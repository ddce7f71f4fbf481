//! A cache of the schemas that this node has recently served by id. It serves them again while no leader
//! responds.

use highwater_core::sorted::SortedMap;
use highwater_registry::Response;

/// The maximum size in bytes of each of the cache's two generations.
const GENERATION_BYTES_MAX: usize = 8 << 20;
/// The bytes that a cache entry counts in addition to its target and body.
const ENTRY_BYTES: usize = 256;

/// Cached responses by request target, in two generations. When the newer generation is full, it replaces the
/// older one.
#[derive(Debug, Default)]
pub(super) struct Cache {
    newer: SortedMap<String, Response>,
    older: SortedMap<String, Response>,
    newer_bytes: usize,
}

impl Cache {
    pub(super) fn get(&self, target: &str) -> Option<Response> {
        self.newer.get(target).or_else(|| self.older.get(target)).cloned()
    }

    /// Updates the cache with the leader's response to a lookup by id: stores a cacheable response, and evicts
    /// the entry after a 404.
    pub(super) fn note(&mut self, target: &str, response: &Response) {
        const NOT_FOUND: u16 = 404;
        if response.status == NOT_FOUND {
            self.newer.remove(target);
            self.older.remove(target);
        }
        if response.lasting_for.is_none() || self.newer.contains_key(target) {
            return;
        }
        let bytes = ENTRY_BYTES + target.len() + response.body.len();
        if self.newer_bytes + bytes > GENERATION_BYTES_MAX {
            self.older = std::mem::take(&mut self.newer);
            self.newer_bytes = 0;
        }
        self.newer_bytes += bytes;
        // Copy the body, because it may be a slice of a much larger buffer.
        self.newer
            .insert(target.to_owned(), Response { body: response.body.to_vec().into(), ..response.clone() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_what_was_asked_for_lately_and_forgets_what_is_deleted() {
        let body = vec![b'x'; GENERATION_BYTES_MAX / 3].into();
        let found = Response { status: 200, body, lasting_for: Some("orders".to_owned()) };
        let mut cache = Cache::default();
        for target in ["1", "2", "3", "1", "4"] {
            cache.note(target, &found);
        }
        cache.note("3", &Response { status: 404, lasting_for: None, ..found.clone() });
        cache.note("4", &Response { status: 403, lasting_for: None, ..found });
        assert_eq!(
            ["1", "2", "3", "4"].map(|target| cache.get(target).is_some()),
            [true, false, false, true]
        );
    }
}
