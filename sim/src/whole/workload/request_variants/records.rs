//! A client that writes and reads all partitions in a single request. The chosen broker leads only some of the
//! partitions, so its responses mix successes and errors.

use super::random_version;
use crate::shared::check::records;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::history::PartitionKey;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{self, BatchBuilder, Codec};
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages as wire;
use highwater_protocol::{ErrorCode, Uuid};

/// The client's read position in one partition.
#[derive(Clone, Copy, Debug)]
struct ReadPosition {
    offset: i64,
    /// The leader epoch of the record before the next fetch offset, or -1 if the client has not read that
    /// record.
    last_epoch: i32,
    /// The newest leader epoch that the client has seen for the partition.
    leader_epoch: i32,
}

/// A client whose Produce, ListOffsets, Fetch and OffsetForLeaderEpoch requests each cover all partitions of
/// all its topics.
struct MultiPartitionClient {
    client: SimClient,
    topics: Vec<TopicInfo>,
    positions: SortedMap<PartitionKey, ReadPosition>,
    values_written: u64,
}

/// Writes and reads all partitions of `topics` in rounds, until the run stops.
pub(in crate::whole::workload) async fn run(client: SimClient, topics: Vec<TopicInfo>) {
    let keys = topics.iter().flat_map(|topic| (0..topic.partitions).map(|index| topic.key(index)));
    let positions =
        keys.map(|key| (key, ReadPosition { offset: 0, last_epoch: -1, leader_epoch: -1 })).collect();
    let mut multi_partition_client = MultiPartitionClient { client, topics, positions, values_written: 0 };
    while !multi_partition_client.client.world.is_stopping() {
        multi_partition_client.run_round().await;
        multi_partition_client.client.sleep_between(20, 200).await;
    }
}

impl MultiPartitionClient {
    async fn run_round(&mut self) -> Option<()> {
        self.client.invalidate_routes();
        let mut leaders = Vec::new();
        for (key, position) in &mut self.positions {
            let (leader, epoch) = self.client.leader(*key).await?;
            position.leader_epoch = position.leader_epoch.max(epoch);
            leaders.push(leader);
        }
        let target = RequestTarget::Broker(*self.client.rng.pick(&leaders));
        self.produce(target).await?;
        self.list_offsets(target).await?;
        self.fetch(target).await?;
        self.validate_positions(target).await
    }

    /// Returns the key of a partition in a response, which identifies the topic either by name or by id. Panics
    /// if the topic is not one of the client's topics.
    fn key(&self, name: &str, id: Uuid, index: i32) -> PartitionKey {
        let topic = self.topics.iter().find(|topic| topic.name == name || topic.id == id);
        topic.expect("a response contains only the topics of its request").key(index)
    }

    /// Builds the topic list of a request that covers all partitions. `topic` and `partition` construct the
    /// request's entries.
    fn request_topics<T, P>(
        &self,
        topic: fn(String, Uuid, Vec<P>) -> T,
        partition: impl Fn(PartitionKey, ReadPosition) -> P,
    ) -> Vec<T> {
        let partitions = |info: &TopicInfo| {
            (0..info.partitions)
                .map(|index| partition(info.key(index), self.positions[&info.key(index)]))
                .collect()
        };
        self.topics.iter().map(|info| topic(info.name.clone(), info.id, partitions(info))).collect()
    }

    async fn produce(&mut self, target: RequestTarget<'_>) -> Option<()> {
        let mut values = SortedMap::new();
        for key in self.positions.keys() {
            self.values_written += 1;
            let value = Bytes::from(format!("{}-{}.", self.client.name, self.values_written));
            self.client.world.history().partition(*key).sent.insert(value.clone());
            values.insert(*key, value);
        }
        let topic_data = self.request_topics(
            |name, topic_id, partition_data| wire::TopicProduceData { name, topic_id, partition_data },
            |key, _| {
                let mut builder = BatchBuilder::new(Codec::None);
                builder.push(Clock::wall(), None, Some(&values[&key]), &[]);
                wire::PartitionProduceData { index: key.1, records: Some(builder.build().bytes().clone()) }
            },
        );
        let acks = if self.client.rng.happens(100) { 0 } else { -1 };
        let request = wire::ProduceRequest { acks, timeout_ms: 2000, topic_data, transactional_id: None };
        if acks == 0 {
            return self.client.connection(target).await?.send_unanswered(&request).ok();
        }
        let version = random_version::<wire::ProduceRequest>(&mut self.client);
        for topic in self.client.send_with_version(target, &request, version).await?.responses {
            for response in
                topic.partition_responses.iter().filter(|response| !response.error_code.is_error())
            {
                let key = self.key(&topic.name, topic.topic_id, response.index);
                let mut history = self.client.world.history();
                history.partition(key).acked.insert(response.base_offset, values[&key].clone());
                history.record_ack((key, response.base_offset));
            }
        }
        Some(())
    }

    /// Sends ListOffsets for either the log start offset or the first record of the last second, and moves each
    /// read position forward to the result. Checks that a record found by timestamp is not older than that
    /// timestamp (O16).
    async fn list_offsets(&mut self, target: RequestTarget<'_>) -> Option<()> {
        let timestamp =
            *self.client.rng.pick(&[crate::whole::workload::reading::EARLIEST, Clock::wall().0 - 1000]);
        let topics = self.request_topics(
            |name, _, partitions| wire::ListOffsetsTopic { name, partitions },
            |key, read_position| wire::ListOffsetsPartition {
                partition_index: key.1,
                current_leader_epoch: read_position.leader_epoch,
                timestamp,
                ..Default::default()
            },
        );
        let isolation_level = self.client.rng.below(2) as i8;
        let request = wire::ListOffsetsRequest {
            replica_id: -1,
            isolation_level,
            topics,
            timeout_ms: 1000,
            ..Default::default()
        };
        let version = random_version::<wire::ListOffsetsRequest>(&mut self.client);
        for topic in self.client.send_with_version(target, &request, version).await?.topics {
            for listed in topic.partitions.iter().filter(|listed| !listed.error_code.is_error()) {
                if listed.offset >= 0 && listed.timestamp < timestamp {
                    self.client.world.history().report_violation(
                        "O16",
                        format_args!("{}: a search for timestamp {timestamp} found {listed:?}", topic.name),
                    );
                }
                let position =
                    self.positions.get_mut(&self.key(&topic.name, Uuid::ZERO, listed.partition_index))?;
                if listed.offset > position.offset {
                    (position.offset, position.last_epoch) = (listed.offset, -1);
                }
            }
        }
        Some(())
    }

    async fn fetch(&mut self, target: RequestTarget<'_>) -> Option<()> {
        let topics = self.request_topics(
            |topic, topic_id, partitions| wire::FetchTopic { topic, topic_id, partitions },
            |key, read_position| wire::FetchPartition {
                partition: key.1,
                current_leader_epoch: read_position.leader_epoch,
                fetch_offset: read_position.offset,
                last_fetched_epoch: read_position.last_epoch,
                partition_max_bytes: 4096,
                ..Default::default()
            },
        );
        let isolation_level = self.client.rng.below(2) as i8;
        let request = wire::FetchRequest {
            max_wait_ms: 50,
            min_bytes: 1,
            isolation_level,
            rack_id: "rack".into(),
            topics,
            ..Default::default()
        };
        let version = random_version::<wire::FetchRequest>(&mut self.client);
        for topic in self.client.send_with_version(target, &request, version).await?.responses {
            for data in topic.partitions.into_iter().filter(|data| data.error_code == ErrorCode::None) {
                self.check_records(
                    self.key(&topic.topic, topic.topic_id, data.partition_index),
                    data.records.unwrap_or_default(),
                );
            }
        }
        // Open a fetch session, then make it forget all partitions in one request.
        let response = self
            .client
            .send_with_version(
                target,
                &wire::FetchRequest { session_epoch: 0, max_bytes: 1, ..request },
                version,
            )
            .await?;
        let forgotten_topics_data = self.request_topics(
            |topic, topic_id, partitions| wire::ForgottenTopic { topic, topic_id, partitions },
            |key, _| key.1,
        );
        let request = wire::FetchRequest {
            session_id: response.session_id,
            session_epoch: 1,
            forgotten_topics_data,
            ..Default::default()
        };
        if !self.client.send_with_version(target, &request, version).await?.responses.is_empty() {
            self.client.world.history().report_violation(
                "O17",
                "a fetch session returned partitions that the client had removed from it",
            );
        }
        Some(())
    }

    fn check_records(&mut self, key: PartitionKey, bytes: Bytes) -> Option<()> {
        let (position, mut history) = (self.positions.get_mut(&key)?, self.client.world.history());
        for (header, batch) in batch::complete_batches(bytes) {
            let start_offset = position.offset;
            for record in
                batch::records(&batch).ok()?.flatten().filter(|record| record.offset.0 >= start_offset)
            {
                let (offset, value, partition_history) =
                    (record.offset.0, record.value.unwrap_or_default(), history.partition(key));
                let gap_check = records::check_no_offset_skipped(
                    &partition_history.topic,
                    position.offset,
                    std::iter::once(offset),
                );
                let agreement_check = records::check_readers_agree(partition_history, offset, &value);
                partition_history.seen.insert(offset, value);
                history.record_verdict("O16", gap_check);
                history.record_verdict("O2", agreement_check);
                let last_epoch = header.leader_epoch.0;
                *position = ReadPosition {
                    offset: offset + 1,
                    last_epoch,
                    leader_epoch: position.leader_epoch.max(last_epoch),
                };
            }
        }
        Some(())
    }

    /// Checks with OffsetForLeaderEpoch that the broker `target` reports no truncation of records that this
    /// client has already read (KIP-320, O2).
    async fn validate_positions(&mut self, target: RequestTarget<'_>) -> Option<()> {
        let topics = self.request_topics(
            |topic, _, partitions| wire::OffsetForLeaderTopic { topic, partitions },
            |key, read_position| wire::OffsetForLeaderPartition {
                partition: key.1,
                current_leader_epoch: read_position.leader_epoch,
                leader_epoch: read_position.last_epoch,
            },
        );
        for topic in self
            .client
            .send(target, &wire::OffsetForLeaderEpochRequest { replica_id: -1, topics })
            .await?
            .topics
        {
            for end in topic.partitions.iter().filter(|end| !end.error_code.is_error()) {
                let read_position = self.positions[&self.key(&topic.topic, Uuid::ZERO, end.partition)];
                if read_position.last_epoch >= 0 && (0..read_position.offset).contains(&end.end_offset) {
                    self.client.world.history().report_violation(
                        "O2",
                        format_args!("{}: a reader at {read_position:?} received {end:?}", topic.topic),
                    );
                }
            }
        }
        Some(())
    }
}
