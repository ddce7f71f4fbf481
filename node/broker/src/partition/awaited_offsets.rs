//! Lets a transaction coordinator detect whether a producer's TxnOffsetCommit has reached the group
//! coordinator.
//!
//! The group coordinator queries the transaction coordinator before it stores the first offsets of a
//! transaction. The broker disconnects a producer that appears stuck before its TxnOffsetCommit
//! (librdkafka#5511). That workaround watches for the query, so that it spares a producer that is merely slow.

use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The transactional ids of the producers from which the broker expects a TxnOffsetCommit, each with a flag
/// that is set on arrival. The broker uses the flag to distinguish a slow producer from a stuck one, which it
/// disconnects. A connection awaits at most one such request.
#[derive(Debug, Default)]
pub(crate) struct AwaitedOffsets(Mutex<SortedMap<String, Arc<AtomicBool>>>);

/// A handle that shows whether one producer's expected TxnOffsetCommit has reached its group coordinator.
/// Dropping it ends the wait.
#[derive(Debug)]
pub(crate) struct AwaitedCommit {
    registry: Arc<AwaitedOffsets>,
    transactional_id: String,
    has_arrived: Arc<AtomicBool>,
}

impl AwaitedOffsets {
    /// Starts to watch for a TxnOffsetCommit from the producer with this transactional id, replacing any
    /// earlier watch for that id. The returned handle shows whether the request has arrived.
    pub(crate) fn expect(self: &Arc<Self>, transactional_id: &str) -> AwaitedCommit {
        let has_arrived = Arc::new(AtomicBool::new(false));
        self.0.lock().insert(transactional_id.to_owned(), has_arrived.clone());
        AwaitedCommit { registry: self.clone(), transactional_id: transactional_id.to_owned(), has_arrived }
    }

    /// Records that a group coordinator has received offsets from the producer with this transactional id.
    pub(crate) fn mark_arrived(&self, transactional_id: &str) {
        if let Some(has_arrived) = self.0.lock().get(transactional_id) {
            has_arrived.store(true, Relaxed);
        }
    }
}

impl AwaitedCommit {
    pub(crate) fn has_arrived(&self) -> bool {
        self.has_arrived.load(Relaxed)
    }
}

impl Drop for AwaitedCommit {
    fn drop(&mut self) {
        let mut awaited = self.registry.0.lock();
        // A later request from the same producer may have replaced this entry.
        let is_current =
            awaited.get(&self.transactional_id).is_some_and(|flag| Arc::ptr_eq(flag, &self.has_arrived));
        if is_current {
            awaited.remove(&self.transactional_id);
        }
    }
}
