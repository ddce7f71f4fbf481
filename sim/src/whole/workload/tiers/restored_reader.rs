//! Reads restored partitions and offsets, to check that a restored cluster has a prefix of each committed log, no
//! aborted record, and no committed offset beyond a log end (O75).

use super::retries::Retries;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::store::committed::{CommittedLog, records_of};
use crate::whole::workload::mixed_topic::committed_records;
use crate::whole::workload::reading::{EARLIEST, list_offset};
use crate::whole::workload::{READERS, group};
use bytes::Bytes;
use highwater_core::batch::{self, Record};
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, messages as wire};
use std::error::Error;
use std::ops::Range;

/// The consumer groups that commit offsets during a run.
const GROUPS: [&str; 4] =
    [READERS, "group-members", "group-register", crate::shared::transactions::COPIER_GROUP];

/// The reason why a read must be repeated.
type ReadError = Box<dyn Error + Send + Sync>;

/// The offset range and the records that a `read_committed` reader finds in a restored partition.
#[derive(Debug, Default)]
pub(crate) struct RestoredRecords {
    pub(crate) offsets: Range<i64>,
    /// The offset ranges that the leader reported as lost.
    pub(crate) lost: Vec<Range<i64>>,
    records: SortedMap<i64, Record>,
}

/// A `read_committed` consumer of restored partitions.
#[derive(Debug)]
pub(crate) struct RestoredReader {
    client: SimClient,
    retries: Retries,
}

impl RestoredReader {
    pub(crate) const fn new(client: SimClient) -> Self {
        Self { client, retries: Retries::new("O75") }
    }

    /// Reads the committed records of a restored partition from its start to its end, retrying after errors.
    /// The partition must have no open transaction. Returns `None` if the run stops first.
    pub(crate) async fn read(mut self, topic: TopicInfo, partition: i32) -> Option<RestoredRecords> {
        let mut restored = None;
        loop {
            match self.read_more(&topic, partition, &mut restored).await {
                Ok(true) => return restored,
                Ok(false) => {}
                Err(error) => {
                    let problem = format!("{} {partition} cannot be read: {error}", topic.name);
                    self.retries.wait(&mut self.client, &problem).await?;
                }
            }
        }
    }

    /// Fetches once and appends the committed records to `restored`. Returns whether the end of the partition
    /// was reached.
    async fn read_more(
        &mut self,
        topic: &TopicInfo,
        partition: i32,
        restored: &mut Option<RestoredRecords>,
    ) -> Result<bool, ReadError> {
        if restored.is_none() {
            let start =
                list_offset(&mut self.client, topic, partition, EARLIEST).await.ok_or("no start")?.offset;
            *restored = Some(RestoredRecords { offsets: start..start, ..RestoredRecords::default() });
        }
        let fetch_offset = restored.as_ref().map_or(0, |restored| restored.offsets.end);
        let fetch_partition = wire::FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topics = vec![wire::FetchTopic {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partitions: vec![fetch_partition],
        }];
        let request = wire::FetchRequest {
            max_wait_ms: 50,
            min_bytes: 1,
            isolation_level: 1,
            topics,
            ..Default::default()
        };
        let response = self.client.send(RequestTarget::Leader(topic.key(partition)), &request).await;
        let data = response
            .and_then(|mut response| response.responses.pop()?.partitions.pop())
            .ok_or("no response")?;
        // Retention also runs in the restored cluster, so start over if the offset is out of range.
        restored.take_if(|_| data.error_code == ErrorCode::OffsetOutOfRange);
        if let Some(restored) = restored
            && data.error_code == ErrorCode::CorruptMessage
            && data.readable_from > fetch_offset
        {
            restored.lost.push(fetch_offset..data.readable_from);
            restored.offsets.end = data.readable_from;
            return Ok(false);
        }
        let Some(restored) = restored.as_mut().filter(|_| !data.error_code.is_error()) else {
            return Err(format!("offset {fetch_offset}: {}", data.error_code).into());
        };
        let (visible, next) = committed_records(&data, fetch_offset);
        let batches = batch::complete_batches(data.records.clone().unwrap_or_default());
        let records = batches.flat_map(|(_, batch)| batch::records(&batch).into_iter().flatten().flatten());
        let records = records
            .filter(|record| record.offset.0 >= fetch_offset && visible.contains_key(&record.offset.0));
        restored.records.extend(records.map(|record| (record.offset.0, record)));
        restored.offsets.end = next;
        if next == fetch_offset && next < data.high_watermark {
            let (stable, end) = (data.last_stable_offset, data.high_watermark);
            return Err(format!(
                "no records at offset {next}; the log is stable up to {stable} and ends at {end}"
            )
            .into());
        }
        Ok(next >= data.high_watermark)
    }

    /// Checks that no consumer group in `GROUPS` has a committed offset beyond `end`, the end offset of the
    /// restored partition (O75).
    pub(crate) async fn check_groups(mut self, topic: TopicInfo, partition: i32, end: i64) -> Option<()> {
        for name in GROUPS {
            let offset = self.fetch_offset(name, &topic, partition).await?;
            if offset > end {
                let message =
                    format_args!("{name} is at {offset} of {} {partition}, which ends at {end}", topic.name);
                self.client.world.history().report_violation("O75", message);
            }
        }
        Some(())
    }

    /// Returns the offset that `group` has committed for partition 0 of `topic`.
    pub(crate) async fn committed_offset(mut self, group: &'static str, topic: TopicInfo) -> Option<i64> {
        self.fetch_offset(group, &topic, 0).await
    }

    async fn fetch_offset(&mut self, group: &str, topic: &TopicInfo, partition: i32) -> Option<i64> {
        loop {
            let topics = std::slice::from_ref(topic);
            match group::fetch_committed_offsets(&mut self.client, group, topics, &[partition]).await {
                Some(offsets) => return Some(offsets.first().map_or(-1, |(_, offset)| *offset)),
                None => {
                    self.retries.wait(&mut self.client, &format!("{group} has no readable offsets")).await?;
                }
            }
        }
    }
}

impl RestoredRecords {
    /// Returns the values of the records, by offset.
    pub(crate) fn values(&self) -> SortedMap<i64, Bytes> {
        self.records
            .iter()
            .map(|(offset, record)| (*offset, record.value.clone().unwrap_or_default()))
            .collect()
    }

    /// Checks that the restored partition has exactly the records that were visible to `read_committed` readers
    /// of `lost`, the original log, from the restored start offset up to `end`, where the backup ends. Skips
    /// batches whose transaction has no known outcome. For a compacted log, the newest record of each key is
    /// sufficient.
    pub(crate) fn check_is_prefix_of(
        &self,
        lost: &CommittedLog,
        end: i64,
        is_compacted: bool,
    ) -> Result<(), String> {
        let is_in_upload_gap = |offset: i64| lost.upload_gaps.iter().any(|gap| gap.contains(&offset));
        if !self.lost.iter().cloned().flatten().all(is_in_upload_gap) {
            return Err(format!("its backup is intact, but {:?} are reported as lost", self.lost));
        }
        if self.offsets.end < end {
            return Err(format!("its backup ends at {end}, but its readable range is {:?}", self.offsets));
        }
        if let Some((offset, _)) = self.records.range(end..).next() {
            return Err(format!("its backup ends at {end}, but it has a record at offset {offset}"));
        }
        for batch in lost.batches_within(self.offsets.start..end) {
            let Some(is_visible) = lost.is_visible(batch) else { continue };
            for record in records_of(batch).filter(|record| record.offset.0 >= self.offsets.start) {
                let is_correct = match self.records.get(&record.offset.0) {
                    Some(restored) => {
                        is_visible && (&restored.key, &restored.value) == (&record.key, &record.value)
                    }
                    None => !is_visible || is_compacted || is_in_upload_gap(record.offset.0),
                };
                if !is_correct {
                    let restored = self.records.get(&record.offset.0);
                    return Err(format!(
                        "it has {restored:?} for {record:?}, which was visible: {is_visible}"
                    ));
                }
            }
        }
        if !is_compacted {
            return Ok(());
        }
        let keys = self.records.iter().filter_map(|(offset, record)| Some((record.key.clone()?, *offset)));
        lost.check_values_at(end, &keys.collect(), &[])
    }
}
