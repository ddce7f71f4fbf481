//! An in-memory [`MetaStore`] for simulated nodes, which loses unflushed writes in a crash.

use bytes::Bytes;
use highwater_broker::maintenance::checkpoints::LAST_RUN_TIME_KEY;
use highwater_broker::storage::meta_store::{MetaStore, MetaStoreError, Put};
use highwater_core::sorted::SortedMap;
use parking_lot::{Mutex, MutexGuard};

/// An in-memory `MetaStore`, the key-value store for a node's data that can be rebuilt from the logs. Like a
/// disk, the store survives restarts of the simulated node.
#[derive(Debug, Default)]
pub struct SimMetaStore {
    state: Mutex<MetaStoreContents>,
}

/// The store's key-value pairs: as reads see them, and as of the last flush.
#[derive(Debug, Default)]
struct MetaStoreContents {
    current: SortedMap<Vec<u8>, Vec<u8>>,
    flushed: SortedMap<Vec<u8>, Vec<u8>>,
}

impl SimMetaStore {
    /// Simulates a power loss: discards all writes since the last flush.
    pub fn crash(&self) {
        let mut state = self.state();
        state.current = state.flushed.clone();
    }

    /// Discards all keys and values, flushed or not, as happens when a real node's sled database fails to open.
    pub fn wipe(&self) {
        *self.state() = MetaStoreContents::default();
    }

    /// Whether the store contains the time at which its node last ran.
    pub fn has_last_run_time(&self) -> bool {
        self.state().current.contains_key(LAST_RUN_TIME_KEY)
    }

    fn state(&self) -> MutexGuard<'_, MetaStoreContents> {
        self.state.lock()
    }
}

impl MetaStore for SimMetaStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, MetaStoreError> {
        Ok(self.state().current.get(key).map(|v| Bytes::copy_from_slice(v)))
    }

    fn put_batch(&self, puts: &[Put]) -> Result<(), MetaStoreError> {
        let mut state = self.state();
        for (key, value) in puts {
            match value {
                Some(value) => state.current.insert(key.clone(), value.clone()),
                None => state.current.remove(key),
            };
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), MetaStoreError> {
        let mut state = self.state();
        state.flushed = state.current.clone();
        Ok(())
    }

    fn scan(&self, prefix: &[u8], count_max: usize) -> Result<Vec<(Bytes, Bytes)>, MetaStoreError> {
        let state = self.state();
        let tail = state.current.range(prefix.to_vec()..);
        let matching = tail.take_while(|(key, _)| key.starts_with(prefix)).take(count_max);
        Ok(matching.map(|(k, v)| (Bytes::copy_from_slice(k), Bytes::copy_from_slice(v))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_discards_unflushed_writes() {
        let store = SimMetaStore::default();
        store.put_batch(&[(b"a/1".to_vec(), Some(b"kept".to_vec()))]).unwrap();
        store.flush().unwrap();
        store.put_batch(&[(b"a/1".to_vec(), None), (b"a/2".to_vec(), Some(b"lost".to_vec()))]).unwrap();
        assert_eq!(store.scan(b"a/", 10).unwrap().len(), 1);
        store.crash();
        assert_eq!(store.scan(b"a/", 10).unwrap(), [(Bytes::from("a/1"), Bytes::from("kept"))]);
        store.wipe();
        assert_eq!(store.get(b"a/1").unwrap(), None);
    }
}
