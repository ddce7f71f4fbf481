//! A single-partition topic whose records the simulator knows exactly. The endings that test the object store
//! write it, and compare backups and restored copies with it.

mod checkpoints;

pub(crate) use checkpoints::LedgerCheckpoint;

use super::retries::Retries;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::{group, writing};
use bytes::Bytes;
use highwater_core::batch::{BatchBuilder, Codec, TransactionMarker};
use highwater_core::coordinator::ProducerIdAndEpoch;
use highwater_core::ids::{PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::{ApiKey, messages as wire};
use std::ops::Range;

/// The number of pairs of overlapping transactions that [`Ledger::write_transactions`] completes.
const TRANSACTION_ROUNDS: usize = 4;

/// An acknowledged record.
#[derive(Clone, Debug)]
struct LedgerRecord {
    value: Bytes,
    /// Whether `read_committed` consumers receive the record.
    is_visible: bool,
    /// The offsets from the first to the last record of its transaction, or its own offset if it has none.
    span: Range<i64>,
}

/// The model of the topic's only partition.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    pub(crate) topic: TopicInfo,
    /// The lowest offset that the next record may receive.
    pub(crate) end: i64,
    /// Whether new timestamps include the hours that the simulator has skipped, as those of backups and markers do.
    pub(crate) uses_node_clock: bool,
    records: SortedMap<i64, LedgerRecord>,
    /// The values that were sent without a durable acknowledgement. They may appear at any unused offset.
    unconfirmed: SortedSet<Bytes>,
}

/// A transactional producer, and the records of its current transaction.
struct TransactionalProducer {
    transactional_id: &'static str,
    producer: ProducerIdAndEpoch,
    offsets: Vec<i64>,
}

/// The transaction that is open where a backup of the ledger ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CutTransaction {
    pub(crate) producer_id: ProducerId,
    /// The last stable offset, at which uploads stop.
    pub(crate) stable_end: i64,
}

impl Ledger {
    pub(crate) fn new(topic: TopicInfo) -> Self {
        Self {
            topic,
            end: 0,
            uses_node_clock: false,
            records: SortedMap::new(),
            unconfirmed: SortedSet::new(),
        }
    }

    pub(crate) const fn partition(&self) -> TopicPartition {
        TopicPartition { topic_id: TopicId(self.topic.id.0), partition: PartitionIndex(0) }
    }

    /// Returns the model of `topic`, a copy of this ledger's records before offset `end`.
    pub(crate) fn copy_as(&self, topic: TopicInfo, end: i64) -> Self {
        let mut copy = Self { topic, end, ..self.clone() };
        copy.records.split_off(&end);
        copy
    }

    /// Removes the records at `offsets` from the model.
    pub(crate) fn remove(&mut self, offsets: &Range<i64>) {
        self.records.retain(|offset, _| !offsets.contains(offset));
    }

    /// Writes `count` records with acks=all, `pause_ms` milliseconds apart.
    pub(crate) async fn write(&mut self, client: &mut SimClient, count: usize, pause_ms: u64) -> Option<()> {
        let mut retries = Retries::new("O88");
        let mut remaining = count;
        while remaining > 0 {
            let value = new_value(client);
            let request = self.produce_request(client, BatchBuilder::new(Codec::None), &value);
            if let Some(offset) = writing::send(client, self.topic.key(0), &request).await {
                self.add(client, offset, value, true);
                remaining -= 1;
                client.sleep_between(pause_ms, pause_ms).await;
            } else {
                self.unconfirmed.insert(value);
                retries.wait(client, &format!("{} accepts no records", self.topic.name)).await?;
            }
        }
        Some(())
    }

    /// Sends `count` records with acks=1, so that the leader appends them without waiting for its followers.
    pub(crate) async fn write_unreplicated(&mut self, client: &mut SimClient, count: usize) {
        for _ in 0..count {
            let value = new_value(client);
            let request = self.produce_request(client, BatchBuilder::new(Codec::None), &value);
            writing::send(client, self.topic.key(0), &wire::ProduceRequest { acks: 1, ..request }).await;
            self.unconfirmed.insert(value);
        }
    }

    /// Commits `offset` for `group`, which has no members.
    pub(crate) async fn commit_offset(&self, client: &mut SimClient, group: &str, offset: i64) -> Option<()> {
        let request = group::commit_request(group, &self.topic, &[(0, offset)], -1, "");
        let mut retries = Retries::new("O88");
        loop {
            let response = client.send(RequestTarget::Coordinator(group), &request).await;
            match response.and_then(|mut response| response.topics.pop()?.partitions.pop()) {
                Some(result) if !result.error_code.is_error() => return Some(()),
                _ => retries.wait(client, "an offset cannot be committed").await?,
            }
        }
    }

    /// Writes overlapping transactions of two producers with random outcomes. The last but one ends with
    /// `cut_outcome`, after the last one has begun. The last one stays open, so uploads stop inside both.
    pub(crate) async fn write_transactions(
        &mut self,
        client: &mut SimClient,
        cut_outcome: TransactionMarker,
    ) -> Option<CutTransaction> {
        let [mut first, mut second] = self.write_rounds(client).await?;
        self.append(client, &mut first, 2).await?;
        self.append(client, &mut second, 1).await?;
        let cut = CutTransaction { producer_id: first.producer.id, stable_end: second.offsets[0] };
        self.append(client, &mut first, 1).await?;
        self.end_transaction(client, &mut first, cut_outcome).await?;
        Some(cut)
    }

    /// Writes overlapping transactions of two producers with random outcomes, and leaves none open.
    pub(crate) async fn write_ended_transactions(&mut self, client: &mut SimClient) -> Option<()> {
        self.write_rounds(client).await.map(drop)
    }

    /// Completes `TRANSACTION_ROUNDS` pairs of overlapping transactions, and returns their two producers.
    async fn write_rounds(&mut self, client: &mut SimClient) -> Option<[TransactionalProducer; 2]> {
        // In these versions a Produce request adds its partition to the transaction (KIP-890).
        client.set_version_range(ApiKey::EndTxn, 5, i16::MAX);
        let mut first = TransactionalProducer::init(client, "first-clerk").await?;
        let mut second = TransactionalProducer::init(client, "second-clerk").await?;
        let outcomes = [TransactionMarker::Commit, TransactionMarker::Abort];
        for _ in 0..TRANSACTION_ROUNDS {
            self.append(client, &mut first, 3).await?;
            self.append(client, &mut second, 2).await?;
            self.append(client, &mut first, 2).await?;
            let outcome = *client.rng.pick(&outcomes);
            self.end_transaction(client, &mut first, outcome).await?;
            self.write(client, 1, 0).await?;
            self.append(client, &mut second, 2).await?;
            let outcome = *client.rng.pick(&outcomes);
            self.end_transaction(client, &mut second, outcome).await?;
        }
        Some([first, second])
    }

    /// Adds `count` records to the transaction of `writer`.
    async fn append(
        &mut self,
        client: &mut SimClient,
        writer: &mut TransactionalProducer,
        count: usize,
    ) -> Option<()> {
        let mut retries = Retries::new("O88");
        for _ in 0..count {
            let value = new_value(client);
            let sequence = Sequence(writer.offsets.len() as i32);
            let builder = BatchBuilder::new(Codec::None).idempotent(
                writer.producer.id,
                writer.producer.epoch,
                sequence,
            );
            let mut request = self.produce_request(client, builder.transactional(), &value);
            request.transactional_id = Some(writer.transactional_id.to_owned());
            let offset = loop {
                match writing::send(client, self.topic.key(0), &request).await {
                    Some(offset) => break offset,
                    None => retries.wait(client, "a transaction cannot write").await?,
                }
            };
            self.add(client, offset, value, false);
            writer.offsets.push(offset);
        }
        Some(())
    }

    async fn end_transaction(
        &mut self,
        client: &mut SimClient,
        writer: &mut TransactionalProducer,
        outcome: TransactionMarker,
    ) -> Option<()> {
        let request = wire::EndTxnRequest {
            transactional_id: writer.transactional_id.to_owned(),
            producer_id: writer.producer.id.0,
            producer_epoch: writer.producer.epoch.0,
            committed: outcome == TransactionMarker::Commit,
        };
        let mut retries = Retries::new("O88");
        writer.producer = loop {
            match client.send(RequestTarget::Transaction(writer.transactional_id), &request).await {
                Some(response) if !response.error_code.is_error() => {
                    break producer(response.producer_id, response.producer_epoch);
                }
                _ => retries.wait(client, "a transaction cannot end").await?,
            }
        };
        let offsets = std::mem::take(&mut writer.offsets);
        let span = *offsets.first()?..*offsets.last()? + 1;
        for offset in offsets {
            let record = self.records.get_mut(&offset)?;
            record.is_visible = request.committed;
            record.span = span.clone();
        }
        // The coordinator writes the marker after its response.
        client.sleep_between(150, 150).await;
        Some(())
    }

    fn add(&mut self, client: &SimClient, offset: i64, value: Bytes, is_visible: bool) {
        if offset < self.end {
            let description = format_args!("{} reuses offset {offset}, below {}", self.topic.name, self.end);
            client.world.history().report_violation("O12", description);
        }
        self.end = offset + 1;
        self.records.insert(offset, LedgerRecord { value, is_visible, span: offset..offset + 1 });
    }

    /// Returns the acknowledged records that a `read_committed` consumer receives, by offset.
    pub(crate) fn committed_values(&self) -> SortedMap<i64, Bytes> {
        let visible = self.records.iter().filter(|(_, record)| record.is_visible);
        visible.map(|(offset, record)| (*offset, record.value.clone())).collect()
    }

    /// Whether `value` was sent without an acknowledgement, so that the log may or may not contain it.
    pub(crate) fn is_unconfirmed(&self, value: &Bytes) -> bool {
        self.unconfirmed.contains(value)
    }

    /// Compares `values`, the records that a `read_committed` consumer found, with the model, and describes the
    /// first difference. A record may be missing only if its transaction overlaps the offsets `lost`.
    pub(crate) fn find_difference(
        &self,
        values: &SortedMap<i64, Bytes>,
        lost: &Range<i64>,
    ) -> Option<String> {
        let is_expected = |offset: &i64, value: &Bytes| match self.records.get(offset) {
            Some(record) => record.is_visible && record.value == *value,
            None => self.unconfirmed.contains(value),
        };
        if let Some((offset, value)) = values.iter().find(|(offset, value)| !is_expected(offset, value)) {
            let record = self.records.get(offset);
            return Some(format!("{} has {value:?} at offset {offset}, but had {record:?}", self.topic.name));
        }
        let may_be_lost = |span: &Range<i64>| span.start < lost.end && lost.start < span.end;
        let (offset, _) = self.records.iter().find(|(offset, record)| {
            record.is_visible && !may_be_lost(&record.span) && !values.contains_key(*offset)
        })?;
        Some(format!("{} lacks offset {offset}, but only {lost:?} may be lost", self.topic.name))
    }
}

impl TransactionalProducer {
    async fn init(client: &mut SimClient, transactional_id: &'static str) -> Option<Self> {
        let request = wire::InitProducerIdRequest {
            transactional_id: Some(transactional_id.to_owned()),
            transaction_timeout_ms: 600_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let mut retries = Retries::new("O88");
        loop {
            match client.send(RequestTarget::Transaction(transactional_id), &request).await {
                Some(response) if !response.error_code.is_error() => {
                    let producer = producer(response.producer_id, response.producer_epoch);
                    return Some(Self { transactional_id, producer, offsets: Vec::new() });
                }
                _ => retries.wait(client, "a transactional producer receives no id").await?,
            }
        }
    }
}

const fn producer(id: i64, epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// Returns a value that no other record of the run has, also in a cluster with a different history.
fn new_value(client: &mut SimClient) -> Bytes {
    format!("entry-{:016x}.{}", client.rng.next_u64(), "x".repeat(100)).into()
}
