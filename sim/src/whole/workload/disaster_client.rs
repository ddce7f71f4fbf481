//! The client for the disaster check (O62): it writes before a disaster, and reads the surviving records
//! afterwards. `cluster::disaster` causes the disasters.

use super::{admin, group, writing};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use bytes::Bytes;
use highwater_core::batch;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, messages as wire};
use std::ops::Range;

/// The name of the single-partition topic that is affected by the simulated disasters, in which replicas lose
/// data.
const TOPIC: &str = "last-resort";

/// The number of attempts, up to 100 ms apart, within which a cluster that is able to serve a request must do
/// so.
const TRIES_MAX: usize = 400;

/// The result of reading a complete partition after a simulated disaster has destroyed some of its data.
#[derive(Debug, Default)]
pub struct SurvivingRecords {
    /// The values of the readable records, by offset.
    pub values: SortedMap<i64, Bytes>,
    /// The offset ranges that the leader reported as lost.
    pub lost: Vec<Range<i64>>,
}

/// The client that writes to a topic before a simulated disaster destroys data, and reads the surviving records
/// afterwards. A step that does not succeed within `TRIES_MAX` attempts violates O62 (after a disaster, a
/// cluster serves the remaining records and accepts new ones).
#[derive(Debug)]
pub struct DisasterClient {
    client: SimClient,
    pub topic: TopicInfo,
    /// The values of the acknowledged records, by offset.
    pub acked: SortedMap<i64, Bytes>,
    written_count: u64,
}

impl DisasterClient {
    /// Creates the single-partition topic that the disasters affect, with replicas on `broker_ids` and with
    /// `min.insync.replicas=1`, and returns its client. Returns `None` if the run stops first.
    pub async fn create(
        mut client: SimClient,
        broker_ids: Vec<i32>,
        should_flush_each_record: bool,
    ) -> Option<Self> {
        let flush_messages = if should_flush_each_record { "1" } else { "1000" };
        let topic = admin::single_partition_topic(TOPIC, broker_ids, &[("flush.messages", flush_messages)]);
        let topic = admin::create_with(&mut client, topic, 1).await?;
        Some(Self { client, topic, acked: SortedMap::new(), written_count: 0 })
    }

    /// Counts a failed attempt in `tries`, and sleeps before the next one. After `TRIES_MAX` attempts, reports
    /// that the cluster does not perform `action`, which violates O62 (a cluster keeps serving after a
    /// disaster). Returns `None` if the run is stopping.
    async fn back_off(&mut self, tries: &mut usize, action: &str) -> Option<()> {
        *tries += 1;
        if *tries == TRIES_MAX {
            self.client
                .world
                .history()
                .report_violation("O62", format_args!("the cluster does not {action}"));
        }
        self.client.invalidate_routes();
        self.client.sleep_between(50, 100).await;
        (!self.client.world.is_stopping()).then_some(())
    }

    /// Writes `count` records, each in a separate batch, and retries until all are acknowledged.
    pub async fn write(mut self, count: usize) -> Option<Self> {
        let (mut tries, target_count) = (0, self.acked.len() + count);
        while self.acked.len() < target_count {
            self.written_count += 1;
            let value = format!("salvage-{}.{}", self.written_count, "x".repeat(100));
            self.client.world.history().record_send(&self.topic, &value);
            let value = Bytes::from(value);
            match writing::write(&mut self.client, &self.topic, 0, &value).await {
                Some(offset) => drop(self.acked.insert(offset, value)),
                None => self.back_off(&mut tries, "accept new records").await?,
            }
        }
        Some(self)
    }

    /// Reads the entire partition, and skips the ranges that its leader reports as lost.
    pub async fn read(mut self) -> Option<(Self, SurvivingRecords)> {
        let (mut surviving, mut position, mut tries) = (SurvivingRecords::default(), 0, 0);
        loop {
            let end =
                super::reading::list_offset(&mut self.client, &self.topic, 0, super::reading::LATEST).await;
            if end.is_some_and(|end| position >= end.offset) {
                return Some((self, surviving));
            }
            let before = position;
            match self.fetch(position).await {
                Some(data)
                    if data.error_code == ErrorCode::CorruptMessage && data.readable_from > position =>
                {
                    surviving.lost.push(position..data.readable_from);
                    position = data.readable_from;
                }
                Some(data) => {
                    for (header, batch) in batch::complete_batches(data.records.unwrap_or_default()) {
                        let records = batch::records(&batch).into_iter().flatten().flatten();
                        surviving.values.extend(
                            records.map(|record| (record.offset.0, record.value.unwrap_or_default())),
                        );
                        position = header.next_offset().0;
                    }
                }
                None => {}
            }
            if position <= before {
                self.back_off(&mut tries, &format!("serve offset {position}, or report it as lost")).await?;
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
            .send(RequestTarget::Leader(self.topic.key(0)), &request)
            .await?
            .responses
            .pop()?
            .partitions
            .pop()?;
        self.client.record(format_args!("fetch at {fetch_offset}: {}", data.error_code));
        Some(data)
    }

    /// Queries the leader for the end offset of an earlier leader epoch, as a consumer does to detect a
    /// truncation (KIP-320).
    pub async fn end_of_epoch(mut self, leader_epoch: i32) -> Option<(Self, i64)> {
        let partitions =
            vec![wire::OffsetForLeaderPartition { partition: 0, current_leader_epoch: -1, leader_epoch }];
        let topics = vec![wire::OffsetForLeaderTopic { topic: TOPIC.into(), partitions }];
        let (request, mut tries) = (wire::OffsetForLeaderEpochRequest { replica_id: -1, topics }, 0);
        loop {
            let response = self.client.send(RequestTarget::Leader(self.topic.key(0)), &request).await;
            match response.and_then(|mut response| response.topics.pop()?.partitions.pop()) {
                Some(end) if !end.error_code.is_error() => return Some((self, end.end_offset)),
                _ => self.back_off(&mut tries, "return the end offset of a leader epoch").await?,
            }
        }
    }

    /// Unregisters a broker, as an operator does for a broker that is permanently lost.
    pub async fn unregister(mut self, broker_id: i32) -> Option<Self> {
        let (request, mut tries) = (wire::UnregisterBrokerRequest { broker_id }, 0);
        loop {
            match self
                .client
                .send(RequestTarget::Controller, &request)
                .await
                .map(|response| response.error_code)
            {
                Some(ErrorCode::None | ErrorCode::BrokerIdNotRegistered) => return Some(self),
                _ => self.back_off(&mut tries, "unregister a broker").await?,
            }
        }
    }

    /// Requests unclean elections until the topic has a leader, as an operator does who accepts data loss.
    pub async fn elect_unclean(mut self) -> Option<Self> {
        let mut tries = 0;
        // The lost broker may have been the last replica of other partitions, too.
        let request =
            wire::ElectLeadersRequest { election_type: 1, topic_partitions: None, timeout_ms: 2000 };
        self.client.invalidate_routes();
        while self.client.leader(self.topic.key(0)).await.is_none() {
            self.client.send(RequestTarget::Controller, &request).await;
            self.back_off(&mut tries, "elect a replica that lacks records").await?;
        }
        Some(self)
    }

    /// Requests that a partition of an internal topic be reassigned to the single replica `broker`, and waits
    /// 500 ms without checking the result. First sets the topic's `flush.messages` and `min.insync.replicas` to 1.
    pub async fn reduce_to_one_replica(
        mut self,
        (topic, partition_index): (&'static str, i32),
        broker: i32,
    ) -> Option<Self> {
        let settings = [("flush.messages", "1"), ("min.insync.replicas", "1")];
        let code = admin::configure(&mut self.client, (admin::TOPIC_RESOURCE, topic), &settings).await?;
        self.client.check_success(code)?;
        let partitions = vec![wire::ReassignablePartition { partition_index, replicas: Some(vec![broker]) }];
        let topics = vec![wire::ReassignableTopic { name: topic.into(), partitions }];
        let request =
            wire::AlterPartitionReassignmentsRequest { timeout_ms: 2000, topics, ..Default::default() };
        self.client.send(RequestTarget::Controller, &request).await?;
        self.client.sleep_between(500, 500).await;
        Some(self)
    }

    /// Commits offset 1 in partition 0 of this client's topic for each of `groups`, and retries until each
    /// commit is acknowledged. Returns this client for the next step, or `None` if the run stops first.
    pub async fn commit(mut self, groups: Vec<String>) -> Option<Self> {
        let mut tries = 0;
        for group in &groups {
            let request = group::commit_request(group, &self.topic, &[(0, 1)], -1, "");
            loop {
                let response = self.client.send(RequestTarget::Coordinator(group), &request).await;
                match response.and_then(|mut response| response.topics.pop()?.partitions.pop()) {
                    Some(result) if !result.error_code.is_error() => break,
                    _ => self.back_off(&mut tries, "accept a commit").await?,
                }
            }
        }
        Some(self)
    }

    /// Returns the subset of `groups` that have lost the commit that `Self::commit` made, so that their
    /// committed offset is not 1.
    pub async fn groups_without_offset(mut self, groups: Vec<String>) -> Option<(Self, Vec<String>)> {
        let (mut missing, mut tries) = (Vec::new(), 0);
        for group in groups {
            let offsets = loop {
                match group::fetch_committed_offsets(
                    &mut self.client,
                    &group,
                    std::slice::from_ref(&self.topic),
                    &[0],
                )
                .await
                {
                    Some(offsets) => break offsets,
                    None => self.back_off(&mut tries, "return a committed offset").await?,
                }
            };
            if offsets != [(0, 1)] {
                missing.push(group);
            }
        }
        Some((self, missing))
    }
}
