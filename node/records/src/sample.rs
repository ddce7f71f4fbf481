//! Reads a topic's newest records before a write, to learn how the topic's own producers place keys and encode values.
//!
//! `produce` and the web UI hash keys with murmur2, and librdkafka uses CRC32 by default. A record in another partition
//! neither follows nor deletes the earlier records of its key.

use crate::filter::Selector;
use crate::reader::{Order, PageQuery, ReaderOptions, RecordReader, partitions_of};
use crate::record::{RecordPart, framed};
use highwater_client::Topic;
use highwater_cluster_client::CliError;
use highwater_cluster_client::client::Client;
use highwater_core::client::partitioner::partition_for_key;
use highwater_core::sorted::SortedSet;
use highwater_schema::frame::SchemaId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const SAMPLE_RECORDS: usize = 200;

/// A summary of a topic's newest records.
#[derive(Debug, Default)]
pub struct TopicSample {
    has_misplaced_keys: bool,
    /// The partitions that contain the key that was passed to [`Self::read`].
    pub key_partitions: SortedSet<i32>,
    schema: Option<SchemaId>,
    has_plain_values: bool,
}

impl TopicSample {
    /// The time limit for a check that refuses the write if the sample is missing.
    pub const TIME_LIMIT: Duration = Duration::from_secs(10);
    /// The time limit for a check that lets the write proceed if the sample is missing.
    pub const SHORT_TIME_LIMIT: Duration = Duration::from_secs(2);

    /// Reads the newest records of the partitions whose leaders respond.
    pub async fn read(
        client: Client,
        topic: &Arc<Topic>,
        key: Option<&[u8]>,
        time_limit: Duration,
    ) -> Result<Self, CliError> {
        let reading = async {
            let reader = RecordReader::new(client, std::slice::from_ref(topic), ReaderOptions::PAGE);
            let mut partitions =
                Vec::from_iter(partitions_of(topic).filter(|it| topic.leader(it.partition).is_ok()));
            let unreachable = reader.unreachable_partitions(&partitions).await;
            partitions.retain(|partition| !unreachable.contains(partition));
            let query = PageQuery { order: Order::NewestFirst, limit: SAMPLE_RECORDS, timeout: time_limit };
            let mut page =
                reader.page(&reader.log_ranges(&partitions).await?, query, &mut Selector::default()).await?;
            let mut records = reader.load(&mut page);
            let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            let mut sample = Self::default();
            while let Some(record) = records.next().await? {
                match framed(&record, RecordPart::Value) {
                    Some((id, _)) => sample.schema = Some(id),
                    None => sample.has_plain_values |= record.value.is_some(),
                }
                let Some(sampled) = record.key.as_deref() else { continue };
                sample.has_misplaced_keys |= partition_for_key(sampled, count) != record.lane.partition;
                if Some(sampled) == key {
                    sample.key_partitions.insert(record.lane.partition.0);
                }
            }
            Ok(sample)
        };
        timeout(time_limit, reading)
            .await
            .unwrap_or_else(|_| Err(CliError::new("the brokers did not respond in time")))
    }

    /// Returns one of the values' schemas if every value has one. Subjects that are named after a record type alone
    /// give no other sign that a topic uses them.
    pub const fn value_schema(&self) -> Option<SchemaId> {
        if self.has_plain_values { None } else { self.schema }
    }

    /// Explains why murmur2 may choose the wrong partition for a key, given the result of [`Self::read`].
    pub fn placement_conflict(sample: &Result<Self, CliError>) -> Option<String> {
        match sample {
            Ok(sample) => sample.has_misplaced_keys.then(|| {
                "This topic's recent keys are not placed by murmur2: a producer uses another partitioner, such as \
                 librdkafka's CRC32, or partitions were added."
                    .to_owned()
            }),
            Err(error) => Some(format!("The placement of this topic's keys could not be checked: {error}.")),
        }
    }
}
