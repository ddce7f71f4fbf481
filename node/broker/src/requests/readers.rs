//! Tracks the open connections that fetch from this node, so that the deletion of a mirror's copy can notice consumers
//! without a group. [`highwater_mirror::readers`] decides which of them count.

use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use highwater_mirror::readers::{FetchActivity, TopicReader};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The node's open connections that have sent a fetch.
#[derive(Debug, Default)]
pub(crate) struct ReaderRegistry {
    next_key: AtomicU64,
    connections: Mutex<SortedMap<u64, Arc<ReaderConnection>>>,
}

/// One connection in the [`ReaderRegistry`].
#[derive(Debug)]
pub(crate) struct ReaderConnection {
    key: u64,
    client_id: String,
    host: IpAddr,
    pub(crate) activity: Mutex<FetchActivity>,
}

impl ReaderRegistry {
    /// Adds a connection at its first fetch. The caller must [`unregister`](Self::unregister) it when it closes.
    pub(crate) fn register(&self, client_id: &str, host: IpAddr) -> Arc<ReaderConnection> {
        let key = self.next_key.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(ReaderConnection {
            key,
            client_id: client_id.to_owned(),
            host,
            activity: Mutex::default(),
        });
        self.connections.lock().insert(key, connection.clone());
        connection
    }

    pub(crate) fn unregister(&self, connection: &ReaderConnection) {
        self.connections.lock().remove(&connection.key);
    }

    /// Returns the clients that are reading the named topics, without duplicates.
    pub(crate) fn readers_of(
        &self,
        image: &MetadataImage,
        now: Instant,
        topics: &[String],
    ) -> Vec<TopicReader> {
        let topics = Vec::from_iter(topics.iter().filter_map(|name| image.topic(name)));
        let connections = Vec::from_iter(self.connections.lock().values().cloned());
        let mut readers = SortedSet::new();
        for connection in connections {
            let activity = connection.activity.lock();
            readers.extend(topics.iter().filter(|topic| activity.is_reading(now, topic.id)).map(|topic| {
                TopicReader {
                    topic: topic.name.to_string(),
                    client_id: connection.client_id.clone(),
                    host: connection.host.to_string(),
                }
            }));
        }
        Vec::from_iter(readers)
    }
}
