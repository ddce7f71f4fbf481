//! Decides which clients count as running readers of a topic, so that a rollback does not delete it under them.
//!
//! A consumer that assigns its own partitions belongs to no group, and need not commit. Only its fetches reveal it.

use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The client id with which a mirror connects to its source.
pub const MIRROR_CLIENT_ID: &str = "highwater-mirror";
/// The clients that carry no position over to a new topic: a mirror compares topic ids, and the web UI only displays
/// records.
const IGNORED_CLIENT_IDS: [&str; 2] = [MIRROR_CLIENT_ID, "highwater-page"];

/// How long an open connection counts as a reader after its last fetch. A consumer does not fetch while it processes
/// records, for which Kafka's default `max.poll.interval.ms` allows this long.
pub const READER_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// A client connection that is reading a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TopicReader {
    /// The topic's name.
    pub topic: String,
    /// The client id in the connection's first fetch.
    pub client_id: String,
    /// The client's IP address.
    pub host: String,
}

impl TopicReader {
    /// Whether the client would continue at its current offsets in a new topic of the same name.
    pub fn keeps_position(&self) -> bool {
        !IGNORED_CLIENT_IDS.contains(&self.client_id.as_str())
    }
}

impl fmt::Display for TopicReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client '{}' at {} ({})", self.client_id.escape_debug(), self.host, self.topic)
    }
}

/// When one connection has last fetched each topic.
#[derive(Debug, Default)]
pub struct FetchActivity {
    read_at: SortedMap<TopicId, Instant>,
    session_continued_at: Option<Instant>,
}

impl FetchActivity {
    /// Records that a fetch has read a partition of `topic`.
    pub fn record_read(&mut self, now: Instant, topic: TopicId) {
        self.read_at.insert(topic, now);
    }

    /// Records an incremental fetch (KIP-227). It reads only the partitions that have changed, so it counts for every
    /// topic that the connection has read.
    pub const fn record_incremental_fetch(&mut self, now: Instant) {
        self.session_continued_at = Some(now);
    }

    /// Whether the connection has fetched `topic` within [`READER_IDLE_TIMEOUT`].
    pub fn is_reading(&self, now: Instant, topic: TopicId) -> bool {
        self.read_at.get(&topic).is_some_and(|&read_at| {
            now < read_at.max(self.session_continued_at.unwrap_or(read_at)) + READER_IDLE_TIMEOUT
        })
    }
}

/// Returns the brokers from which consumers can fetch `topics`, which include in-sync followers (KIP-392).
pub fn serving_brokers(image: &MetadataImage, topics: &[String]) -> SortedSet<BrokerId> {
    let partitions = topics.iter().filter_map(|name| image.topic(name)).flat_map(|it| it.partitions.values());
    partitions.filter(|state| state.leader.is_some()).flat_map(|state| state.isr.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_expires_unless_it_continues_its_fetch_session() {
        let [orders, clicks] = [1, 2].map(|byte| TopicId([byte; 16]));
        let start = Instant::from_nanos(0);
        let expiry = start + READER_IDLE_TIMEOUT;
        let mut activity = FetchActivity::default();
        activity.record_read(start, orders);
        assert_eq!([start, expiry].map(|now| activity.is_reading(now, orders)), [true, false]);
        activity.record_incremental_fetch(expiry);
        assert_eq!([orders, clicks].map(|topic| activity.is_reading(expiry, topic)), [true, false]);
    }
}
