//! The client's side of O62: it writes before a disaster, and reads what is left afterwards. `cluster::disaster` causes the disasters.

use super::{admin, group, writing};
use crate::whole::client::{Client, To, TopicInfo};
use bytes::Bytes;
use highwater_core::batch;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, messages as wire};
use std::ops::Range;

/// The topic that disasters strike. It has one partition.
const TOPIC: &str = "last-resort";

/// Tries, up to 100 ms apart, until a cluster that can serve a request must have served it.
const TRIES_MAX: usize = 400;

/// What a reader has found of a partition.
#[derive(Debug, Default)]
pub struct Remains {
    /// The values that it could read, by offset.
    pub values: SortedMap<i64, Bytes>,
    /// The offsets that the leader has called lost.
    pub lost: Vec<Range<i64>>,
}

/// A client with its topic. Each of its steps complains if it does not succeed in time.
#[derive(Debug)]
pub struct Salvager {
    client: Client,
    pub topic: TopicInfo,
    /// What was acknowledged, by offset.
    pub acked: SortedMap<i64, Bytes>,
    written: u64,
}

impl Salvager {
    /// Creates the topic on these brokers. One copy in sync is enough for it.
    pub async fn create(mut client: Client, broker_ids: Vec<i32>, flushes: bool) -> Option<Self> {
        let flush_messages = if flushes { "1" } else { "1000" };
        let configs =
            [("min.insync.replicas", "1"), ("segment.bytes", "1024"), ("flush.messages", flush_messages)]
                .map(|(name, value)| wire::CreatableTopicConfig {
                    name: name.into(),
                    value: Some(value.into()),
                });
        let topic = wire::CreatableTopic {
            name: TOPIC.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![wire::CreatableReplicaAssignment { partition_index: 0, broker_ids }],
            configs: configs.into(),
        };
        let topic = admin::create_as(&mut client, topic, 1).await?;
        Some(Self { client, topic, acked: SortedMap::new(), written: 0 })
    }

    /// Waits before the next try, or complains that there were too many.
    async fn try_again(&mut self, tries: &mut usize, what: &str) -> Option<()> {
        *tries += 1;
        if *tries == TRIES_MAX {
            self.client.world.history().complain("O62", format_args!("the cluster does not {what}"));
        }
        self.client.reroute();
        self.client.rest(50, 100).await;
        (!self.client.world.is_stopping()).then_some(())
    }

    /// Writes so many records, each in a batch of its own.
    pub async fn write(mut self, count: usize) -> Option<Self> {
        let (mut tries, goal) = (0, self.acked.len() + count);
        while self.acked.len() < goal {
            self.written += 1;
            let value = format!("salvage-{}.{}", self.written, "x".repeat(100));
            self.client.world.history().sends(&self.topic, &value);
            let value = Bytes::from(value);
            match writing::write(&mut self.client, &self.topic, 0, &value).await {
                Some(offset) => drop(self.acked.insert(offset, value)),
                None => self.try_again(&mut tries, "take new records").await?,
            }
        }
        Some(self)
    }

    /// Reads the whole partition, and passes over what its leader calls lost.
    pub async fn read(mut self) -> Option<(Self, Remains)> {
        let (mut remains, mut position, mut tries) = (Remains::default(), 0, 0);
        loop {
            let end =
                super::reading::list_offset(&mut self.client, &self.topic, 0, super::reading::LATEST).await;
            if end.is_some_and(|end| position >= end.offset) {
                return Some((self, remains));
            }
            let before = position;
            match self.fetch(position).await {
                Some(data)
                    if data.error_code == ErrorCode::CorruptMessage && data.readable_from > position =>
                {
                    remains.lost.push(position..data.readable_from);
                    position = data.readable_from;
                }
                Some(data) => {
                    for (header, batch) in batch::whole_batches(data.records.unwrap_or_default()) {
                        let records = batch::records(&batch).into_iter().flatten().flatten();
                        remains.values.extend(
                            records.map(|record| (record.offset.0, record.value.unwrap_or_default())),
                        );
                        position = header.next_offset().0;
                    }
                }
                None => {}
            }
            if position <= before {
                self.try_again(&mut tries, &format!("serve offset {position}, or say that it is lost"))
                    .await?;
            }
        }
    }

    async fn fetch(&mut self, fetch_offset: i64) -> Option<wire::PartitionData> {
        let partition_max_bytes = *self.client.rng.pick(&[500, 1 << 20]);
        let partitions =
            vec![wire::FetchPartition { fetch_offset, partition_max_bytes, ..Default::default() }];
        let topics = vec![wire::FetchTopic { topic: TOPIC.into(), topic_id: self.topic.id, partitions }];
        let request = wire::FetchRequest { topics, ..Default::default() };
        let data = self
            .client
            .ask(To::Leader(self.topic.key(0)), &request)
            .await?
            .responses
            .pop()?
            .partitions
            .pop()?;
        self.client.note(format_args!("fetch at {fetch_offset}: {}", data.error_code));
        Some(data)
    }

    /// Asks the leader where an earlier leader epoch ends, as a consumer does to notice that records were cut (KIP-320).
    pub async fn end_of_epoch(mut self, leader_epoch: i32) -> Option<(Self, i64)> {
        let partitions =
            vec![wire::OffsetForLeaderPartition { partition: 0, current_leader_epoch: -1, leader_epoch }];
        let topics = vec![wire::OffsetForLeaderTopic { topic: TOPIC.into(), partitions }];
        let (request, mut tries) = (wire::OffsetForLeaderEpochRequest { replica_id: -1, topics }, 0);
        loop {
            let answer = self.client.ask(To::Leader(self.topic.key(0)), &request).await;
            match answer.and_then(|mut answer| answer.topics.pop()?.partitions.pop()) {
                Some(end) if !end.error_code.is_error() => return Some((self, end.end_offset)),
                _ => self.try_again(&mut tries, "tell the end of a leader epoch").await?,
            }
        }
    }

    /// Has the controller forget a broker, as an operator does for one that is gone for good.
    pub async fn unregister(mut self, broker_id: i32) -> Option<Self> {
        let (request, mut tries) = (wire::UnregisterBrokerRequest { broker_id }, 0);
        loop {
            match self.client.ask(To::Controller, &request).await.map(|answer| answer.error_code) {
                Some(ErrorCode::None | ErrorCode::BrokerIdNotRegistered) => return Some(self),
                _ => self.try_again(&mut tries, "forget a broker").await?,
            }
        }
    }

    /// Has some replica lead, as an operator does who accepts a loss.
    pub async fn elect_unclean(mut self) -> Option<Self> {
        let mut tries = 0;
        // The lost broker may have been the last replica of other partitions, too.
        let request =
            wire::ElectLeadersRequest { election_type: 1, topic_partitions: None, timeout_ms: 2000 };
        self.client.reroute();
        while self.client.leader(self.topic.key(0)).await.is_none() {
            self.client.ask(To::Controller, &request).await;
            self.try_again(&mut tries, "elect a replica that lacks records").await?;
        }
        Some(self)
    }

    /// Leaves one replica of a partition of an internal topic, which flushes each record from now on.
    pub async fn keep_only(
        mut self,
        (topic, partition_index): (&'static str, i32),
        broker: i32,
    ) -> Option<Self> {
        let settings = [("flush.messages", "1"), ("min.insync.replicas", "1")];
        let code = admin::configure(&mut self.client, (admin::TOPIC_RESOURCE, topic), &settings).await?;
        self.client.succeeded(code)?;
        let partitions = vec![wire::ReassignablePartition { partition_index, replicas: Some(vec![broker]) }];
        let topics = vec![wire::ReassignableTopic { name: topic.into(), partitions }];
        let request =
            wire::AlterPartitionReassignmentsRequest { timeout_ms: 2000, topics, ..Default::default() };
        self.client.ask(To::Controller, &request).await?;
        self.client.rest(500, 500).await;
        Some(self)
    }

    /// Commits offset 1 for each of these groups.
    pub async fn commit(mut self, groups: Vec<String>) -> Option<Self> {
        let mut tries = 0;
        for group in &groups {
            let request = group::commit(group, &self.topic, &[(0, 1)], -1, "");
            loop {
                let answer = self.client.ask(To::Coordinator(group), &request).await;
                match answer.and_then(|mut answer| answer.topics.pop()?.partitions.pop()) {
                    Some(result) if !result.error_code.is_error() => break,
                    _ => self.try_again(&mut tries, "take a commit").await?,
                }
            }
        }
        Some(self)
    }

    /// Those of these groups that do not have offset 1.
    pub async fn without_offset(mut self, groups: Vec<String>) -> Option<(Self, Vec<String>)> {
        let (mut without, mut tries) = (Vec::new(), 0);
        for group in groups {
            let found = loop {
                match group::committed(&mut self.client, &group, std::slice::from_ref(&self.topic), &[0])
                    .await
                {
                    Some(found) => break found,
                    None => self.try_again(&mut tries, "tell a committed offset").await?,
                }
            };
            if found != [(0, 1)] {
                without.push(group);
            }
        }
        Some((self, without))
    }
}
