//! The idempotent and transactional producers of a mirror run, which write to either cluster.

use super::history::{ClusterSide, MigrationContext, MigrationStage, MirrorPartition};
use super::{COMPACTED, ClusterPair, LOSSY, ORDERS, RECREATED, RETAINED, TOPICS};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::admin;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, BatchHeader, Codec};
use highwater_core::coordinator::ProducerIdAndEpoch;
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId, Sequence};
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ApiKey, ErrorCode, messages as wire};
use std::sync::Arc;

/// The prefix of the keys that producers write directly to the target. Each such key is used once, so that
/// compaction removes none of these records.
pub(super) const TARGET_KEY_PREFIX: &str = "own-";

/// The number of failed attempts to send one batch after which a producer gives up and reinitialises itself
/// with InitProducerId. Attempts rejected with `PolicyViolation` or `NotEnoughReplicas` do not count, so that a
/// producer can wait for the promotion.
const FAILURES_MAX: u32 = 8;

/// The partition, offset and value of a record that a broker has acknowledged.
type AckedRecord = (MirrorPartition, i64, Bytes);

/// An idempotent or transactional producer that writes to the source or the target cluster until the migration
/// reaches the stage in its field `until`.
struct MirrorWriter {
    client: SimClient,
    migration: Arc<MigrationContext>,
    side: ClusterSide,
    until: MigrationStage,
    transactional_id: Option<String>,
    topics: SortedMap<&'static str, TopicInfo>,
    sequences: SortedMap<MirrorPartition, i32>,
}

impl ClusterPair {
    /// Starts two idempotent and two transactional producers for the cluster `side`. Both clusters use the same
    /// transactional ids.
    pub(super) fn start_writers(&mut self, side: ClusterSide, until: MigrationStage) {
        for (name, is_transactional) in [("i1", false), ("i2", false), ("t1", true), ("t2", true)] {
            let writer = MirrorWriter {
                client: self.producer_client(side, name),
                migration: self.migration.clone(),
                side,
                until,
                transactional_id: is_transactional.then(|| name.to_owned()),
                topics: SortedMap::new(),
                sequences: SortedMap::new(),
            };
            self.spawn(until, writer.run());
        }
    }
}

impl MirrorWriter {
    async fn run(mut self) {
        // With EndTxn v5, each transaction has its own producer epoch, and adds partitions implicitly by
        // writing to them (KIP-890).
        self.client.set_version_range(ApiKey::EndTxn, 5, i16::MAX);
        while self.should_continue() {
            // After any error the producer starts a new session, which aborts its open transaction.
            let _ = self.run_session().await;
            self.client.back_off().await;
        }
    }

    fn should_continue(&self) -> bool {
        self.migration.is_before(self.until)
    }

    async fn run_session(&mut self) -> Option<()> {
        self.topics.clear();
        self.sequences.clear();
        let mut producer = self.init().await?;
        // Short sessions leave many producer ids with low sequence numbers in the logs, with which new
        // producers can collide.
        for _ in 0..*self.client.rng.pick(&[4, 15, 60]) {
            if self.transactional_id.is_some() {
                producer = self.run_transaction(producer).await?;
            } else {
                let written = self.write(producer, &TOPICS).await?;
                self.record_acked(written);
            }
            self.client.sleep_between(10, 80).await;
        }
        Some(())
    }

    async fn init(&mut self) -> Option<ProducerIdAndEpoch> {
        let request = wire::InitProducerIdRequest {
            transactional_id: self.transactional_id.clone(),
            transaction_timeout_ms: 2000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let destination =
            request.transactional_id.as_deref().map_or(RequestTarget::Any, RequestTarget::Transaction);
        let response = self.client.send(destination, &request).await?;
        self.client.check_success(response.error_code)?;
        Some(ProducerIdAndEpoch {
            id: ProducerId(response.producer_id),
            epoch: ProducerEpoch(response.producer_epoch),
        })
    }

    /// Writes one transaction and commits or aborts it. Returns the producer id and epoch for the next
    /// transaction, or `None` after an error.
    async fn run_transaction(&mut self, producer: ProducerIdAndEpoch) -> Option<ProducerIdAndEpoch> {
        self.sequences.clear();
        let mut written = Vec::new();
        for _ in 0..self.client.rng.within(1, 4) {
            // The other topics could lose a marker at the source, which would leave the transaction open there.
            written.extend(self.write(producer, &[ORDERS, COMPACTED, RETAINED]).await?);
            self.client.sleep_between(10, 150).await;
        }
        let committed = self.client.rng.happens(600);
        if committed {
            let mut history = self.migration.history();
            for (_, _, value) in &written {
                history.uncommitted.remove(value);
            }
        }
        let id = self.transactional_id.clone()?;
        let request = wire::EndTxnRequest {
            transactional_id: id.clone(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            committed,
        };
        let response = self.client.send(RequestTarget::Transaction(&id), &request).await?;
        self.client.record(format_args!(
            "{producer:?} ends its transaction, committed {committed}: {}",
            response.error_code
        ));
        self.client.check_success(response.error_code)?;
        if committed {
            self.record_acked(written);
        }
        Some(ProducerIdAndEpoch {
            id: ProducerId(response.producer_id),
            epoch: ProducerEpoch(response.producer_epoch),
        })
    }

    fn record_acked(&self, written: Vec<AckedRecord>) {
        self.migration.world(ClusterSide::Target).history().totals.acked += written.len() as u64;
        let mut history = self.migration.history();
        for (partition, offset, value) in written {
            let may_be_lost = match partition.0 {
                COMPACTED => self.side == ClusterSide::Source,
                LOSSY | RECREATED => history.stage < MigrationStage::PreparingCutover,
                _ => false,
            };
            if may_be_lost {
                continue;
            }
            let acked = history.acked.entry((self.side, partition)).or_default();
            if let Some(other) = acked.insert(offset, value.clone()) {
                let description = format_args!(
                    "{partition:?}: offset {offset} was acknowledged for {other:?} and {value:?}"
                );
                self.migration.report_violation("O80", description);
            }
        }
    }

    /// Writes one batch to a random partition of one of the topics in `names`. Returns the acknowledged
    /// records, or `None` if the batch was not acknowledged.
    async fn write(
        &mut self,
        producer: ProducerIdAndEpoch,
        names: &[&'static str],
    ) -> Option<Vec<AckedRecord>> {
        let name = *self.client.rng.pick(names);
        if !self.topics.contains_key(name) {
            let topic_info = admin::find_topic(&mut self.client, name).await?;
            self.topics.insert(name, topic_info);
        }
        let topic = self.topics.get(name)?.clone();
        let partition = (name, self.client.rng.below(topic.partitions as u64) as i32);
        let sequence = self.sequences.get(&partition).copied().unwrap_or(0);

        let codec = *self.client.rng.pick(&[Codec::None, Codec::None, Codec::None, Codec::Lz4]);
        let mut builder =
            BatchBuilder::new(codec).idempotent(producer.id, producer.epoch, Sequence(sequence));
        if self.transactional_id.is_some() {
            builder = builder.transactional();
        }
        let count = self.client.rng.within(1, 3) as i32;
        let values = Vec::from_iter((0..count).map(|_| self.add_record(&mut builder, name)));
        self.sequences.insert(partition, sequence + count);

        let batch = builder.build();
        let base_offset = self.send(&topic, partition, batch.bytes().clone(), sequence == 0).await?;
        if self.side == ClusterSide::Source {
            let acked = BatchHeader { base_offset: Offset(base_offset), ..*batch.header() };
            self.migration.copy_oracle().record_source_batch(partition, &acked);
        }
        self.client
            .record(format_args!("{producer:?} wrote {count} records at {base_offset} of {partition:?}"));
        Some((base_offset..).zip(values).map(|(offset, value)| (partition, offset, value)).collect())
    }

    fn add_record(&mut self, builder: &mut BatchBuilder, topic: &str) -> Bytes {
        let mut history = self.migration.history();
        history.record_count += 1;
        let number = history.record_count;
        let value = Bytes::from(format!("{number:.<32}"));
        if self.transactional_id.is_some() {
            history.uncommitted.insert(value.clone());
        }
        // Keys at the source come from a sliding window, so that a tombstone is often the last record of its
        // key.
        let key = match self.side {
            ClusterSide::Source => format!("key-{}", number / 100 + self.client.rng.below(4)),
            ClusterSide::Target => format!("{TARGET_KEY_PREFIX}{number}"),
        };
        let is_tombstone =
            topic == COMPACTED && self.side == ClusterSide::Source && self.client.rng.happens(300);
        builder.push(Clock::wall(), Some(key.as_bytes()), (!is_tombstone).then_some(&value[..]), &[]);
        value
    }

    /// Sends a batch, retries until it is acknowledged, and returns its base offset. Returns `None` after a
    /// sequence or epoch error, after `FAILURES_MAX` failures, or when the producer must exit.
    ///
    /// `is_first` is whether the batch has sequence 0. A sequence or epoch error for such a batch of a
    /// non-transactional producer violates O80 (a promoted topic accepts new producers).
    async fn send(
        &mut self,
        topic: &TopicInfo,
        partition: MirrorPartition,
        batch: Bytes,
        is_first: bool,
    ) -> Option<i64> {
        let partition_data = vec![wire::PartitionProduceData { index: partition.1, records: Some(batch) }];
        let topic_data =
            vec![wire::TopicProduceData { name: topic.name.clone(), topic_id: topic.id, partition_data }];
        let transactional_id = self.transactional_id.clone();
        let request = wire::ProduceRequest { acks: -1, timeout_ms: 2000, topic_data, transactional_id };
        let mut failures = 0;
        while failures < FAILURES_MAX && self.should_continue() {
            let Some(mut response) =
                self.client.send(RequestTarget::Leader(topic.key(partition.1)), &request).await
            else {
                failures += 1;
                continue;
            };
            let response = response.responses.pop()?.partition_responses.pop()?;
            match response.error_code {
                ErrorCode::None => return Some(response.base_offset),
                // The topic is still a mirror. The producer retains its id, so that it is among the first to
                // write after the promotion.
                ErrorCode::PolicyViolation | ErrorCode::NotEnoughReplicas => {
                    self.client.sleep_between(20, 200).await;
                }
                code @ (ErrorCode::OutOfOrderSequenceNumber | ErrorCode::InvalidProducerEpoch) => {
                    if is_first && self.transactional_id.is_none() {
                        let description = format_args!(
                            "{partition:?} rejects the first batch of a new producer with {code}"
                        );
                        self.migration.report_violation("O80", description);
                    }
                    return None;
                }
                code => {
                    failures += 1;
                    self.client.invalidate_routes_on_error(code);
                    self.client.back_off().await;
                }
            }
        }
        None
    }
}
