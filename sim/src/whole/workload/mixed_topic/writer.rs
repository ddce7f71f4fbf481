//! Writes transactions to the mixed topic, commits some and aborts others, and writes non-transactional records
//! between them.

use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::{admin, writing};
use bytes::Bytes;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::coordinator::ProducerIdAndEpoch;
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ApiKey, messages as wire};

struct MixedTopicWriter {
    client: SimClient,
    topic: TopicInfo,
    values_written: u64,
}

/// Writes transactions and occasional non-transactional records to `topic` until the run stops. The client's
/// name is the transactional id.
pub(super) async fn run(mut client: SimClient, topic: TopicInfo) {
    // In these versions each transaction has its own epoch, and a Produce request implicitly adds its partition
    // to the transaction (KIP-890).
    client.set_version_range(ApiKey::Produce, 12, i16::MAX);
    client.set_version_range(ApiKey::EndTxn, 5, i16::MAX);
    let mut writer = MixedTopicWriter { client, topic, values_written: 0 };
    let mut producer = None;
    while !writer.client.world.is_stopping() {
        producer = match producer {
            Some(producer) => writer.run_transaction(producer).await,
            // InitProducerId also ends any transaction that an error left open.
            None => writer.init_producer().await,
        };
        if writer.client.rng.happens(200) {
            writer.write_non_transactional().await;
        }
        writer.client.sleep_between(10, 100).await;
    }
}

impl MixedTopicWriter {
    async fn init_producer(&mut self) -> Option<ProducerIdAndEpoch> {
        let id = self.client.name.clone();
        let request = wire::InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: 2000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let response = self.client.send(RequestTarget::Transaction(&id), &request).await?;
        self.client.check_success(response.error_code)?;
        Some(ProducerIdAndEpoch {
            id: ProducerId(response.producer_id),
            epoch: ProducerEpoch(response.producer_epoch),
        })
    }

    fn next_value(&mut self, may_be_visible: bool) -> Bytes {
        self.values_written += 1;
        let value = Bytes::from(format!("{} {}", self.client.name, self.values_written));
        self.client.world.history().mixed_topic.may_be_visible.insert(value.clone(), may_be_visible);
        value
    }

    fn random_partition(&mut self) -> i32 {
        self.client.rng.below(self.topic.partitions as u64) as i32
    }

    async fn write_non_transactional(&mut self) -> Option<()> {
        // The topic operator may have added partitions.
        self.topic = admin::find_topic(&mut self.client, &self.topic.name).await?;
        let (partition, value) = (self.random_partition(), self.next_value(true));
        let offset = writing::write(&mut self.client, &self.topic, partition, &value).await?;
        self.client.world.history().mixed_topic.committed.insert((partition, offset), value);
        Some(())
    }

    /// Writes one transaction and commits or aborts it at random. Returns the producer id and epoch for the
    /// next transaction, or `None` if a request fails.
    async fn run_transaction(&mut self, producer: ProducerIdAndEpoch) -> Option<ProducerIdAndEpoch> {
        let id = self.client.name.clone();
        let mut sequences: SortedMap<i32, i32> = SortedMap::new();
        let mut records = Vec::new();
        for _ in 0..self.client.rng.within(1, 4) {
            let (partition, value) = (self.random_partition(), self.next_value(false));
            let sequence = sequences.entry(partition).or_default();
            let builder =
                BatchBuilder::new(Codec::None).idempotent(producer.id, producer.epoch, Sequence(*sequence));
            *sequence += 1;
            let mut request =
                writing::produce_request(&self.topic, partition, builder.transactional(), &value);
            request.transactional_id = Some(id.clone());
            let offset = writing::send(&mut self.client, self.topic.key(partition), &request).await?;
            self.client.world.history().mixed_topic.last_transactional_offsets.insert(partition, offset);
            records.push(((partition, offset), value));
            self.client.sleep_between(0, 60).await;
        }
        let committed = self.client.rng.happens(500);
        for (_, value) in &records {
            self.client.world.history().mixed_topic.may_be_visible.insert(value.clone(), committed);
        }
        let request = wire::EndTxnRequest {
            transactional_id: id.clone(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            committed,
        };
        let response = self.client.send(RequestTarget::Transaction(&id), &request).await?;
        self.client.record(format_args!("ends {records:?}, committed {committed}: {}", response.error_code));
        self.client.check_success(response.error_code)?;
        if committed {
            self.client.world.history().mixed_topic.committed.extend(records);
        }
        Some(ProducerIdAndEpoch {
            id: ProducerId(response.producer_id),
            epoch: ProducerEpoch(response.producer_epoch),
        })
    }
}
