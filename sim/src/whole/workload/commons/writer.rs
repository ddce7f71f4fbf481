//! Writes transactions to the mixed topic, commits some and aborts others, and writes non-transactional records
//! between them.

use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::workload::{admin, writing};
use bytes::Bytes;
use highwater_core::batch::{Builder, Codec};
use highwater_core::coordinator::Producer;
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ApiKey, messages as wire};

struct Writer {
    client: Client,
    topic: TopicInfo,
    written: u64,
}

/// Writes to the mixed topic until the run stops. The client's name is the transactional id.
pub(super) async fn run(mut client: Client, topic: TopicInfo) {
    // In these versions each transaction has its own epoch, and a Produce request implicitly adds its partition
    // to the transaction (KIP-890).
    client.speak(ApiKey::Produce, 12, i16::MAX);
    client.speak(ApiKey::EndTxn, 5, i16::MAX);
    let mut writer = Writer { client, topic, written: 0 };
    let mut producer = None;
    while !writer.client.world.is_stopping() {
        producer = match producer {
            Some(producer) => writer.transact(producer).await,
            // InitProducerId also ends any transaction that an error left open.
            None => writer.init().await,
        };
        if writer.client.rng.happens(200) {
            writer.write_plain().await;
        }
        writer.client.rest(10, 100).await;
    }
}

impl Writer {
    async fn init(&mut self) -> Option<Producer> {
        let id = self.client.name.clone();
        let request = wire::InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: 2000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let answer = self.client.ask(To::Transaction(&id), &request).await?;
        self.client.succeeded(answer.error_code)?;
        Some(Producer { id: ProducerId(answer.producer_id), epoch: ProducerEpoch(answer.producer_epoch) })
    }

    fn next_value(&mut self, may_be_seen: bool) -> Bytes {
        self.written += 1;
        let value = Bytes::from(format!("{} {}", self.client.name, self.written));
        self.client.world.history().commons.may_be_seen.insert(value.clone(), may_be_seen);
        value
    }

    fn partition(&mut self) -> i32 {
        self.client.rng.below(self.topic.partitions as u64) as i32
    }

    async fn write_plain(&mut self) -> Option<()> {
        // The topic operator may have added partitions.
        self.topic = admin::look_up(&mut self.client, &self.topic.name).await?;
        let (partition, value) = (self.partition(), self.next_value(true));
        let offset = writing::write(&mut self.client, &self.topic, partition, &value).await?;
        self.client.world.history().commons.committed.insert((partition, offset), value);
        Some(())
    }

    /// Writes one transaction and commits or aborts it at random. Returns the producer id and epoch for the
    /// next transaction, or `None` if a request fails.
    async fn transact(&mut self, producer: Producer) -> Option<Producer> {
        let id = self.client.name.clone();
        let mut sequences: SortedMap<i32, i32> = SortedMap::new();
        let mut records = Vec::new();
        for _ in 0..self.client.rng.within(1, 4) {
            let (partition, value) = (self.partition(), self.next_value(false));
            let sequence = sequences.entry(partition).or_default();
            let builder =
                Builder::new(Codec::None).idempotent(producer.id, producer.epoch, Sequence(*sequence));
            *sequence += 1;
            let mut request = writing::request(&self.topic, partition, builder.transactional(), &value);
            request.transactional_id = Some(id.clone());
            let offset = writing::send(&mut self.client, self.topic.key(partition), &request).await?;
            self.client.world.history().commons.newest.insert(partition, offset);
            records.push(((partition, offset), value));
            self.client.rest(0, 60).await;
        }
        let committed = self.client.rng.happens(500);
        for (_, value) in &records {
            self.client.world.history().commons.may_be_seen.insert(value.clone(), committed);
        }
        let request = wire::EndTxnRequest {
            transactional_id: id.clone(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            committed,
        };
        let answer = self.client.ask(To::Transaction(&id), &request).await?;
        self.client.note(format_args!("ends {records:?}, committed {committed}: {}", answer.error_code));
        self.client.succeeded(answer.error_code)?;
        if committed {
            self.client.world.history().commons.committed.extend(records);
        }
        Some(Producer { id: ProducerId(answer.producer_id), epoch: ProducerEpoch(answer.producer_epoch) })
    }
}
