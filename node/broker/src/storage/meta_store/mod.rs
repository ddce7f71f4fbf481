//! A small key-value store for data that can be rebuilt: producer snapshots, high watermarks and the node's own
//! catalogue.
//!
//! Safety must never depend on this store: a flush need not survive a power loss, a damaged value reads as
//! absent, and a store that fails to open is discarded. Data that must be durable belongs in the logs and the
//! recovery points.

use bytes::Bytes;
use std::fmt;

/// One write to a `MetaStore`: a key and its new value, or `None` to remove the key.
pub type Put = (Vec<u8>, Option<Vec<u8>>);

/// An error from a `MetaStore`. It is never fatal, because the node can rebuild the store's data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the metadata store failed: {0}")]
pub struct MetaStoreError(pub String);

/// An ordered key-value store for a node's data that can be rebuilt from the logs.
pub trait MetaStore: fmt::Debug + Send + Sync {
    /// Returns the value of `key`, or `None` if the value is absent or damaged.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, MetaStoreError>;

    /// Applies all of `puts` atomically. They are visible immediately, and written to the device by
    /// [`MetaStore::flush`].
    fn put_batch(&self, puts: &[Put]) -> Result<(), MetaStoreError>;

    /// Writes all previous puts to the device, and blocks until that is done. This is no guarantee of
    /// durability: an implementation may still lose the puts in a power loss.
    fn flush(&self) -> Result<(), MetaStoreError>;

    /// Returns up to `count_max` entries whose keys start with `prefix`, in key order.
    fn scan(&self, prefix: &[u8], count_max: usize) -> Result<Vec<(Bytes, Bytes)>, MetaStoreError>;
}
