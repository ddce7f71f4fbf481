//! The record reader behind `consume`, the web UI and the dead-letter commands.
//!
//! [`RecordStream`] wraps the client's consumer, and everything else builds on it:
//!
//! | to | use |
//! | --- | --- |
//! | turn positions into offsets | [`RecordReader::resolve`] |
//! | follow a topic, or read as a group member | [`RecordStream`] |
//! | read ranges once, with read-ahead | [`RecordReader::scan`] |
//! | list records in timestamp order, with a cursor | [`RecordReader::page`] |
//! | filter a whole topic in the background | [`search`] |

mod batches;
mod gap;
mod pace;
mod page;
mod range;
mod reachability;
mod scan;
pub mod search;
mod shortlist;
mod stream;
mod transactions;
mod window;

pub use batches::{Chunk, PartitionRecords};
pub use gap::{Gap, GapCause};
pub use page::{Page, PageQuery, PageRecords};
pub use range::ResolvedRange;
pub use scan::{Scan, ScanEvent};
pub use shortlist::{Shortlist, SortKey};
pub use stream::{Fetch, RecordStream};
pub use transactions::TransactionState;
pub use window::Order;

use highwater_client::{Consumer, ConsumerOptions, Reset, Topic};
use highwater_cluster_client::CliError;
use highwater_cluster_client::client::{Client, Route};
use highwater_cluster_client::offsets::{self, PartitionName};
use highwater_core::client::producer::Lane;
use highwater_core::replica::Isolation;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::Uuid;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A range of offsets for each partition.
pub type OffsetRanges = SortedMap<Lane, Range<i64>>;

/// The isolation level and the limits of a [`RecordReader`].
#[derive(Clone, Copy, Debug)]
pub struct ReaderOptions {
    pub isolation: Isolation,
    /// The limit for one leader's fetch response. A single larger batch is still returned.
    pub fetch_bytes_max: i32,
    /// The limit for one partition within such a response.
    pub partition_bytes_max: i32,
    /// How long a bounded read waits without progress before it reports the rest as a [`Gap`]. `None` waits forever.
    pub stall_timeout: Option<Duration>,
    /// Whether damaged records are a [`Gap`] instead of an error.
    pub skip_damaged: bool,
}

impl ReaderOptions {
    /// A page needs few records from each of possibly many partitions.
    pub const PAGE: Self = Self {
        isolation: Isolation::ReadUncommitted,
        fetch_bytes_max: 1 << 20,
        partition_bytes_max: 256 << 10,
        stall_timeout: Some(Duration::from_secs(5)),
        skip_damaged: true,
    };
}

impl Default for ReaderOptions {
    fn default() -> Self {
        let ConsumerOptions { fetch_bytes_max, partition_bytes_max, .. } = ConsumerOptions::default();
        Self {
            isolation: Isolation::ReadUncommitted,
            fetch_bytes_max,
            partition_bytes_max,
            stall_timeout: None,
            skip_damaged: false,
        }
    }
}

/// Reads the records of some topics.
#[derive(Clone, Debug)]
pub struct RecordReader {
    client: Client,
    options: ReaderOptions,
    topics: SortedMap<Arc<str>, KnownTopic>,
}

/// The metadata of a topic as the reader last saw it.
#[derive(Clone, Copy, Debug)]
struct KnownTopic {
    /// A different id means that another topic has taken the name.
    id: Uuid,
    /// A stream treats the partitions from this index on as new.
    partition_count: usize,
}

impl RecordReader {
    pub fn new(client: Client, topics: &[Arc<Topic>], options: ReaderOptions) -> Self {
        let topics = topics.iter().map(|topic| {
            let known = KnownTopic { id: topic.id, partition_count: topic.partitions.len() };
            (topic.name.as_str().into(), known)
        });
        Self { client, options, topics: topics.collect() }
    }

    /// Replaces the connection, for a reader that moves to another runtime.
    #[must_use]
    pub fn with_client(self, client: Client) -> Self {
        Self { client, ..self }
    }

    fn consumer_options(&self, reset: Reset) -> ConsumerOptions {
        ConsumerOptions {
            reset,
            auto_commit: None,
            fetch_bytes_max: self.options.fetch_bytes_max,
            partition_bytes_max: self.options.partition_bytes_max,
            skips_lost: self.options.skip_damaged,
            ..ConsumerOptions::default()
        }
    }

    async fn list_offsets(
        &self,
        partitions: &[Lane],
        timestamp: Timestamp,
        isolation: Isolation,
    ) -> Result<SortedMap<Lane, i64>, CliError> {
        let names = Vec::from_iter(partitions.iter().map(PartitionName::from));
        let listed = offsets::list_readable(&self.client, &names, timestamp, isolation).await?;
        Ok(listed.iter().map(|(name, offset)| (name.to_lane(), *offset)).collect())
    }
}

/// Iterates over all partitions of `topic`.
pub fn partitions_of(topic: &Topic) -> impl Iterator<Item = Lane> {
    let name: Arc<str> = topic.name.as_str().into();
    topic.partitions.keys().map(move |partition| Lane { topic: name.clone(), partition: *partition })
}

/// Returns the total number of offsets in `ranges`.
pub fn offset_count(ranges: &OffsetRanges) -> i64 {
    ranges.values().map(|range| range.end.saturating_sub(range.start).max(0)).fold(0, i64::saturating_add)
}

fn with_isolation(consumer: Consumer<Route>, isolation: Isolation) -> Consumer<Route> {
    match isolation {
        Isolation::ReadCommitted => consumer.read_committed(),
        Isolation::ReadUncommitted => consumer,
    }
}
