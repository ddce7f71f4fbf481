//! The idempotent and transactional producers of a mirror run, which write to either cluster.

use super::ledger::{Migration, Place, Side, Stage};
use super::{LOOSE, ORDERS, PLACES, Pair, RENEWED, RETAINED, TOPICS};
use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::workload::admin;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{Builder, Codec};
use highwater_core::coordinator::Producer;
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ApiKey, ErrorCode, messages as wire};
use std::sync::Arc;

/// The prefix of the keys that producers write directly to the target. Each such key is used once, so that
/// compaction removes none of these records.
pub(super) const OWN_KEY: &str = "own-";

/// The number of failed attempts to send one batch after which a producer starts a new session.
const FAILURES_MAX: u32 = 8;

/// The partition, offset and value of a record that a broker has acknowledged.
type Written = (Place, i64, Bytes);

/// An idempotent or transactional producer that writes to one cluster until the run reaches the stage `until`.
struct Writer {
    client: Client,
    migration: Arc<Migration>,
    side: Side,
    until: Stage,
    transactional_id: Option<String>,
    topics: SortedMap<&'static str, TopicInfo>,
    sequences: SortedMap<Place, i32>,
}

impl Pair {
    /// Starts two idempotent and two transactional producers for the cluster `side`. Both clusters use the same
    /// transactional ids.
    pub(super) fn start_writers(&mut self, side: Side, until: Stage) {
        for (name, transacts) in [("i1", false), ("i2", false), ("t1", true), ("t2", true)] {
            let writer = Writer {
                client: self.client(side, name),
                migration: self.migration.clone(),
                side,
                until,
                transactional_id: transacts.then(|| name.to_owned()),
                topics: SortedMap::new(),
                sequences: SortedMap::new(),
            };
            self.spawn(until, writer.run());
        }
    }
}

impl Writer {
    async fn run(mut self) {
        // With EndTxn v5, each transaction has its own producer epoch, and adds partitions implicitly by
        // writing to them (KIP-890).
        self.client.speak(ApiKey::EndTxn, 5, i16::MAX);
        while self.goes_on() {
            // After any error the producer starts a new session, which aborts its open transaction.
            let _ = self.session().await;
            self.client.pause().await;
        }
    }

    fn goes_on(&self) -> bool {
        self.migration.is_before(self.until)
    }

    async fn session(&mut self) -> Option<()> {
        self.topics.clear();
        self.sequences.clear();
        let mut producer = self.init().await?;
        // Short sessions leave many producer ids with low sequence numbers in the logs, with which new
        // producers can collide.
        for _ in 0..*self.client.rng.pick(&[4, 15, 60]) {
            if self.transactional_id.is_some() {
                producer = self.transact(producer).await?;
            } else {
                let written = self.write(producer, &TOPICS).await?;
                self.acknowledged(written);
            }
            self.client.rest(10, 80).await;
        }
        Some(())
    }

    async fn init(&mut self) -> Option<Producer> {
        let request = wire::InitProducerIdRequest {
            transactional_id: self.transactional_id.clone(),
            transaction_timeout_ms: 2000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let to = request.transactional_id.as_deref().map_or(To::Any, To::Transaction);
        let answer = self.client.ask(to, &request).await?;
        self.client.succeeded(answer.error_code)?;
        Some(Producer { id: ProducerId(answer.producer_id), epoch: ProducerEpoch(answer.producer_epoch) })
    }

    /// Writes one transaction and commits or aborts it. Returns the producer id and epoch for the next
    /// transaction.
    async fn transact(&mut self, producer: Producer) -> Option<Producer> {
        self.sequences.clear();
        let mut written = Vec::new();
        for _ in 0..self.client.rng.within(1, 4) {
            // The other topics could lose a marker at the source, which would leave the transaction open there.
            written.extend(self.write(producer, &[ORDERS, PLACES, RETAINED]).await?);
            self.client.rest(10, 150).await;
        }
        let committed = self.client.rng.happens(600);
        if committed {
            let mut ledger = self.migration.ledger();
            for (_, _, value) in &written {
                ledger.uncommitted.remove(value);
            }
        }
        let id = self.transactional_id.clone()?;
        let request = wire::EndTxnRequest {
            transactional_id: id.clone(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            committed,
        };
        let answer = self.client.ask(To::Transaction(&id), &request).await?;
        self.client.note(format_args!("{producer:?} ends its transaction, committed {committed}: {}", answer.error_code));
        self.client.succeeded(answer.error_code)?;
        if committed {
            self.acknowledged(written);
        }
        Some(Producer { id: ProducerId(answer.producer_id), epoch: ProducerEpoch(answer.producer_epoch) })
    }

    fn acknowledged(&self, written: Vec<Written>) {
        self.migration.world(Side::Ours).history().totals.acked += written.len() as u64;
        let mut ledger = self.migration.ledger();
        for (place, offset, value) in written {
            let may_go = match place.0 {
                PLACES => self.side == Side::Source,
                LOOSE | RENEWED => ledger.stage < Stage::Moving,
                _ => false,
            };
            if may_go {
                continue;
            }
            let acked = ledger.acked.entry((self.side, place)).or_default();
            if let Some(other) = acked.insert(offset, value.clone()) {
                let what =
                    format_args!("{place:?}: offset {offset} was acknowledged for {other:?} and {value:?}");
                self.migration.complain("O80", what);
            }
        }
    }

    /// Writes one batch to a random partition of one of the topics in `names`, and returns the acknowledged
    /// records.
    async fn write(&mut self, producer: Producer, names: &[&'static str]) -> Option<Vec<Written>> {
        let name = *self.client.rng.pick(names);
        if !self.topics.contains_key(name) {
            let found = admin::look_up(&mut self.client, name).await?;
            self.topics.insert(name, found);
        }
        let topic = self.topics.get(name)?.clone();
        let place = (name, self.client.rng.below(topic.partitions as u64) as i32);
        let sequence = self.sequences.get(&place).copied().unwrap_or(0);

        let codec = *self.client.rng.pick(&[Codec::None, Codec::None, Codec::None, Codec::Lz4]);
        let mut builder = Builder::new(codec).idempotent(producer.id, producer.epoch, Sequence(sequence));
        if self.transactional_id.is_some() {
            builder = builder.transactional();
        }
        let count = self.client.rng.within(1, 3) as i32;
        let values = Vec::from_iter((0..count).map(|_| self.add_record(&mut builder, name)));
        self.sequences.insert(place, sequence + count);

        let batch = builder.build().bytes().clone();
        let base_offset = self.send(&topic, place, batch, sequence == 0).await?;
        self.client.note(format_args!("{producer:?} wrote {count} records at {base_offset} of {place:?}"));
        Some((base_offset..).zip(values).map(|(offset, value)| (place, offset, value)).collect())
    }

    fn add_record(&mut self, builder: &mut Builder, topic: &str) -> Bytes {
        let mut ledger = self.migration.ledger();
        ledger.records += 1;
        let number = ledger.records;
        let value = Bytes::from(format!("{number:.<32}"));
        if self.transactional_id.is_some() {
            ledger.uncommitted.insert(value.clone());
        }
        // Keys at the source come from a sliding window, so that a tombstone is often the last record of its
        // key.
        let key = match self.side {
            Side::Source => format!("key-{}", number / 100 + self.client.rng.below(4)),
            Side::Ours => format!("{OWN_KEY}{number}"),
        };
        let is_tombstone = topic == PLACES && self.side == Side::Source && self.client.rng.happens(300);
        builder.push(Clock::wall(), Some(key.as_bytes()), (!is_tombstone).then_some(&value[..]), &[]);
        value
    }

    /// Retries a batch until it is acknowledged, and returns its base offset. Returns `None` after a fatal
    /// error, too many failures, or the producer's last stage.
    async fn send(&mut self, topic: &TopicInfo, place: Place, batch: Bytes, is_first: bool) -> Option<i64> {
        let partition_data = vec![wire::PartitionProduceData { index: place.1, records: Some(batch) }];
        let topic_data =
            vec![wire::TopicProduceData { name: topic.name.clone(), topic_id: topic.id, partition_data }];
        let transactional_id = self.transactional_id.clone();
        let request = wire::ProduceRequest { acks: -1, timeout_ms: 2000, topic_data, transactional_id };
        let mut failures = 0;
        while failures < FAILURES_MAX && self.goes_on() {
            let Some(mut answer) = self.client.ask(To::Leader(topic.key(place.1)), &request).await else {
                failures += 1;
                continue;
            };
            let answer = answer.responses.pop()?.partition_responses.pop()?;
            match answer.error_code {
                ErrorCode::None => return Some(answer.base_offset),
                // The topic is still a mirror. The producer retains its id, so that it is among the first to
                // write after the promotion.
                ErrorCode::PolicyViolation | ErrorCode::NotEnoughReplicas => self.client.rest(20, 200).await,
                code @ (ErrorCode::OutOfOrderSequenceNumber | ErrorCode::InvalidProducerEpoch) => {
                    if is_first && self.transactional_id.is_none() {
                        let what =
                            format_args!("{place:?} rejects the first batch of a new producer with {code}");
                        self.migration.complain("O80", what);
                    }
                    return None;
                }
                code => {
                    failures += 1;
                    self.client.heed(code);
                    self.client.pause().await;
                }
            }
        }
        None
    }
}
