//! Reads the records that a topic has gained since a test began.

use super::StoredRecord;
use super::client::{self, LocalDial, Purpose};
use crate::World;
use crate::nodes::LogEnds;
use highwater_client::offsets::{LATEST, list_readable};
use highwater_client::{
    ClientError, Cluster as Client, ConsumedRecord, Consumer, ConsumerOptions, Isolation,
    Lane as PartitionName, Offset, Reset,
};
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::sorted::SortedMap;
use std::sync::Arc;
use std::time::Duration;

const BUFFERED_MIB_MAX: usize = 256;

#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("every node is down or isolated")]
    NoNode,
    #[error("it does not exist")]
    UnknownTopic,
    #[error("a partition's leader did not respond")]
    TimedOut,
    #[error("its records exceed {BUFFERED_MIB_MAX} MiB; use a Kafka consumer on the fault-free address")]
    TooLarge,
    #[error(transparent)]
    Client(#[from] ClientError),
}

pub(super) struct TopicReader<'a> {
    world: &'a World,
    client: Client<LocalDial>,
    topic: &'a str,
    start_offsets: Arc<LogEnds>,
    pub(super) progress: ReadProgress,
}

/// The reader's state for one incarnation of the topic.
#[derive(Default)]
pub(super) struct ReadProgress {
    topic_id: Option<TopicId>,
    positions: SortedMap<PartitionName, Offset>,
    buffered_bytes: usize,
    pub(super) records: Vec<StoredRecord>,
    pub(super) has_skipped_earlier_records: bool,
    /// The high watermarks of the partitions in which an open transaction has stopped the last read.
    unstable_ends: Vec<(PartitionName, Offset)>,
}

impl<'a> TopicReader<'a> {
    pub(super) fn new(world: &'a World, topic: &'a str, start_offsets: Arc<LogEnds>) -> Self {
        let client = client::connect(world, Purpose::Read);
        Self { world, client, topic, start_offsets, progress: ReadProgress::default() }
    }

    /// Reads each partition up to its last stable offset. Cancel-safe.
    pub(super) async fn catch_up(&mut self) -> Result<(), ReadError> {
        self.discover_partitions()?;
        self.client.forget(self.topic);
        let partitions: Vec<_> = self.progress.positions.keys().cloned().collect();
        let written = list_readable(&self.client, &partitions, LATEST, Isolation::ReadUncommitted).await?;
        let stable = list_readable(&self.client, &partitions, LATEST, Isolation::ReadCommitted).await?;
        self.progress.unstable_ends.clear();
        for (partition, end) in stable.offsets {
            self.progress
                .read_partition(&self.client, &partition, end.offset, Isolation::ReadCommitted)
                .await?;
            if let Some(written) =
                written.offsets.get(&partition).filter(|written| written.offset > end.offset)
            {
                self.progress.unstable_ends.push((partition, written.offset));
            }
        }
        stable.failed.or(written.failed).map_or(Ok(()), |error| Err(error.into()))
    }

    /// Returns the records that open transactions have hidden from the last [`Self::catch_up`]. Each of them may be
    /// committed, aborted or undecided.
    pub(super) async fn read_unstable(&self) -> Result<Vec<StoredRecord>, ReadError> {
        let mut unstable =
            ReadProgress { positions: self.progress.positions.clone(), ..ReadProgress::default() };
        for (partition, end) in &self.progress.unstable_ends {
            unstable.read_partition(&self.client, partition, *end, Isolation::ReadUncommitted).await?;
        }
        Ok(unstable.records)
    }

    fn discover_partitions(&mut self) -> Result<(), ReadError> {
        let images = self.world.shared.reachable().into_iter().map(|running| running.node.image());
        let image = images.max_by_key(|image| image.offset()).ok_or(ReadError::NoNode)?;
        let topic = image.topic(self.topic).ok_or(ReadError::UnknownTopic)?;
        if self.progress.topic_id != Some(topic.id) {
            self.progress = ReadProgress { topic_id: Some(topic.id), ..ReadProgress::default() };
        }
        for (&partition, _) in topic.partitions.iter() {
            let id = TopicPartition { topic_id: topic.id, partition };
            let start = self.start_offsets.get(&id).copied().unwrap_or(Offset(0));
            self.progress.has_skipped_earlier_records |= start > Offset(0);
            self.progress
                .positions
                .entry(PartitionName { topic: self.topic.into(), partition })
                .or_insert(start);
        }
        Ok(())
    }
}

impl ReadProgress {
    pub(super) const fn has_open_transaction(&self) -> bool {
        !self.unstable_ends.is_empty()
    }

    async fn read_partition(
        &mut self,
        client: &Client<LocalDial>,
        partition: &PartitionName,
        end: Offset,
        isolation: Isolation,
    ) -> Result<(), ReadError> {
        let options = ConsumerOptions {
            reset: Reset::Earliest,
            fetch_wait_max: Duration::ZERO,
            ..ConsumerOptions::default()
        };
        let mut position = self.positions[partition];
        let mut consumer = Consumer::assign(client.clone(), options, [(partition.clone(), Some(position))]);
        if isolation == Isolation::ReadCommitted {
            consumer = consumer.read_committed();
        }
        while position < end {
            for record in consumer.poll().await? {
                // A reset can move the consumer back to records that were already read, or belong to an earlier test.
                if record.offset >= position {
                    self.push(record)?;
                }
            }
            position = consumer.positions().filter_map(|(_, next)| next).fold(position, Offset::max);
            self.positions.insert(partition.clone(), position);
        }
        Ok(())
    }

    fn push(&mut self, record: ConsumedRecord) -> Result<(), ReadError> {
        let partition = record.lane.partition.0;
        let ConsumedRecord { offset, key, value, headers, .. } = record;
        let header_parts = headers.iter().flat_map(|header| header.value.iter().chain([&header.key]));
        let content_bytes: usize = key.iter().chain(&value).chain(header_parts).map(|part| part.len()).sum();
        self.buffered_bytes += size_of::<StoredRecord>() + content_bytes;
        if self.buffered_bytes > BUFFERED_MIB_MAX << 20 {
            return Err(ReadError::TooLarge);
        }
        self.records.push(StoredRecord { partition, offset: offset.0, key, value, headers });
        Ok(())
    }
}
