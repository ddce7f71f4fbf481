//! A cache of the schemas that this node has recently served by id. It serves them again while no leader
//! responds.

use highwater_core::sorted::SortedMap;
use highwater_registry::RegistryResponse;

/// The maximum size in bytes of each of the schema cache's two maps, `newer` and `older`.
const GENERATION_BYTES_MAX: usize = 8 << 20;
/// The bytes that a cache entry counts in addition to its request path and response body.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// Cached responses to schema lookups by id, keyed by request path. New entries go into `newer`; when that map
/// is full, it replaces `older`, whose entries are evicted.
#[derive(Debug, Default)]
pub(super) struct SchemaResponseCache {
    newer: SortedMap<String, RegistryResponse>,
    older: SortedMap<String, RegistryResponse>,
    newer_bytes: usize,
}

impl SchemaResponseCache {
    pub(super) fn get(&self, target: &str) -> Option<RegistryResponse> {
        self.newer.get(target).or_else(|| self.older.get(target)).cloned()
    }

    /// Updates the cache with the registry leader's response to a schema lookup by id. `target` is the request
    /// path, which is the cache key. Stores the response if it is cacheable, and evicts the entry after a 404.
    pub(super) fn record(&mut self, target: &str, response: &RegistryResponse) {
        const NOT_FOUND: u16 = 404;
        if response.status == NOT_FOUND {
            self.newer.remove(target);
            self.older.remove(target);
        }
        if response.cacheable_for_topic.is_none() || self.newer.contains_key(target) {
            return;
        }
        let bytes = ENTRY_OVERHEAD_BYTES + target.len() + response.body.len();
        if self.newer_bytes + bytes > GENERATION_BYTES_MAX {
            self.older = std::mem::take(&mut self.newer);
            self.newer_bytes = 0;
        }
        self.newer_bytes += bytes;
        // Copy the body, because it may be a slice of a much larger buffer.
        self.newer.insert(
            target.to_owned(),
            RegistryResponse { body: response.body.to_vec().into(), ..response.clone() },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_recent_responses_and_evicts_deleted_schemas() {
        let body = vec![b'x'; GENERATION_BYTES_MAX / 3].into();
        let found = RegistryResponse { status: 200, body, cacheable_for_topic: Some("orders".to_owned()) };
        let mut cache = SchemaResponseCache::default();
        for target in ["1", "2", "3", "1", "4"] {
            cache.record(target, &found);
        }
        cache.record("3", &RegistryResponse { status: 404, cacheable_for_topic: None, ..found.clone() });
        cache.record("4", &RegistryResponse { status: 403, cacheable_for_topic: None, ..found });
        assert_eq!(
            ["1", "2", "3", "4"].map(|target| cache.get(target).is_some()),
            [true, false, false, true]
        );
    }
}
