//! A client that writes and reads all partitions in a single request. The chosen broker leads only some of the
//! partitions, so its responses mix successes and errors.

use super::any_version;
use crate::shared::check::records;
use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::history::PartitionKey;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{self, Builder, Codec};
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages as wire;
use highwater_protocol::{ErrorCode, Uuid};

/// The client's read position in one partition.
#[derive(Clone, Copy, Debug)]
struct Position {
    offset: i64,
    /// The leader epoch of the record before `offset`, or -1 if the client has not read that record.
    last_epoch: i32,
    /// The newest leader epoch that the client has seen for the partition.
    leader_epoch: i32,
}

/// A client whose Produce, ListOffsets, Fetch and OffsetForLeaderEpoch requests each cover all partitions of
/// all its topics.
struct Wide {
    client: Client,
    topics: Vec<TopicInfo>,
    positions: SortedMap<PartitionKey, Position>,
    number: u64,
}

/// Writes and reads all partitions of `topics` in rounds, until the run stops.
pub(in crate::whole::workload) async fn run(client: Client, topics: Vec<TopicInfo>) {
    let keys = topics.iter().flat_map(|topic| (0..topic.partitions).map(|index| topic.key(index)));
    let positions = keys.map(|key| (key, Position { offset: 0, last_epoch: -1, leader_epoch: -1 })).collect();
    let mut wide = Wide { client, topics, positions, number: 0 };
    while !wide.client.world.is_stopping() {
        wide.round().await;
        wide.client.rest(20, 200).await;
    }
}

impl Wide {
    async fn round(&mut self) -> Option<()> {
        self.client.reroute();
        let mut leaders = Vec::new();
        for (key, position) in &mut self.positions {
            let (leader, epoch) = self.client.leader(*key).await?;
            position.leader_epoch = position.leader_epoch.max(epoch);
            leaders.push(leader);
        }
        let to = To::Broker(*self.client.rng.pick(&leaders));
        self.produce(to).await?;
        self.list_offsets(to).await?;
        self.fetch(to).await?;
        self.validate(to).await
    }

    /// Returns the key of a partition in a response, which identifies the topic either by name or by id.
    fn key(&self, name: &str, id: Uuid, index: i32) -> PartitionKey {
        let topic = self.topics.iter().find(|topic| topic.name == name || topic.id == id);
        topic.expect("a response contains only the topics of its request").key(index)
    }

    /// Builds the topic list of a request that covers all partitions. `topic` and `partition` construct the
    /// request's entries.
    fn all<T, P>(
        &self,
        topic: fn(String, Uuid, Vec<P>) -> T,
        partition: impl Fn(PartitionKey, Position) -> P,
    ) -> Vec<T> {
        let partitions = |of: &TopicInfo| {
            (0..of.partitions).map(|index| partition(of.key(index), self.positions[&of.key(index)])).collect()
        };
        self.topics.iter().map(|of| topic(of.name.clone(), of.id, partitions(of))).collect()
    }

    async fn produce(&mut self, to: To<'_>) -> Option<()> {
        let mut values = SortedMap::new();
        for key in self.positions.keys() {
            self.number += 1;
            let value = Bytes::from(format!("{}-{}.", self.client.name, self.number));
            self.client.world.history().partition(*key).sent.insert(value.clone());
            values.insert(*key, value);
        }
        let topic_data = self.all(
            |name, topic_id, partition_data| wire::TopicProduceData { name, topic_id, partition_data },
            |key, _| {
                let mut builder = Builder::new(Codec::None);
                builder.push(Clock::wall(), None, Some(&values[&key]), &[]);
                wire::PartitionProduceData { index: key.1, records: Some(builder.build().bytes().clone()) }
            },
        );
        let acks = if self.client.rng.happens(100) { 0 } else { -1 };
        let request = wire::ProduceRequest { acks, timeout_ms: 2000, topic_data, transactional_id: None };
        if acks == 0 {
            return self.client.connection(to).await?.send_unanswered(&request).ok();
        }
        let version = any_version::<wire::ProduceRequest>(&mut self.client);
        for topic in self.client.ask_in(to, &request, version).await?.responses {
            for answer in topic.partition_responses.iter().filter(|answer| !answer.error_code.is_error()) {
                let key = self.key(&topic.name, topic.topic_id, answer.index);
                let mut history = self.client.world.history();
                history.partition(key).acked.insert(answer.base_offset, values[&key].clone());
                history.acknowledged((key, answer.base_offset));
            }
        }
        Some(())
    }

    /// Advances each read position to the log start offset, or to the first record of the last second. O16: a
    /// record found by timestamp must not be older than that timestamp.
    async fn list_offsets(&mut self, to: To<'_>) -> Option<()> {
        let timestamp =
            *self.client.rng.pick(&[crate::whole::workload::reading::EARLIEST, Clock::wall().0 - 1000]);
        let topics = self.all(
            |name, _, partitions| wire::ListOffsetsTopic { name, partitions },
            |key, at| wire::ListOffsetsPartition {
                partition_index: key.1,
                current_leader_epoch: at.leader_epoch,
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
        let version = any_version::<wire::ListOffsetsRequest>(&mut self.client);
        for topic in self.client.ask_in(to, &request, version).await?.topics {
            for found in topic.partitions.iter().filter(|found| !found.error_code.is_error()) {
                if found.offset >= 0 && found.timestamp < timestamp {
                    self.client.world.history().complain(
                        "O16",
                        format_args!("{}: a search for timestamp {timestamp} found {found:?}", topic.name),
                    );
                }
                let position =
                    self.positions.get_mut(&self.key(&topic.name, Uuid::ZERO, found.partition_index))?;
                if found.offset > position.offset {
                    (position.offset, position.last_epoch) = (found.offset, -1);
                }
            }
        }
        Some(())
    }

    async fn fetch(&mut self, to: To<'_>) -> Option<()> {
        let topics = self.all(
            |topic, topic_id, partitions| wire::FetchTopic { topic, topic_id, partitions },
            |key, at| wire::FetchPartition {
                partition: key.1,
                current_leader_epoch: at.leader_epoch,
                fetch_offset: at.offset,
                last_fetched_epoch: at.last_epoch,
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
        let version = any_version::<wire::FetchRequest>(&mut self.client);
        for topic in self.client.ask_in(to, &request, version).await?.responses {
            for data in topic.partitions.into_iter().filter(|data| data.error_code == ErrorCode::None) {
                self.read(
                    self.key(&topic.topic, topic.topic_id, data.partition_index),
                    data.records.unwrap_or_default(),
                );
            }
        }
        // Open a fetch session, then make it forget all partitions in one request.
        let answer = self
            .client
            .ask_in(to, &wire::FetchRequest { session_epoch: 0, max_bytes: 1, ..request }, version)
            .await?;
        let forgotten_topics_data = self.all(
            |topic, topic_id, partitions| wire::ForgottenTopic { topic, topic_id, partitions },
            |key, _| key.1,
        );
        let request = wire::FetchRequest {
            session_id: answer.session_id,
            session_epoch: 1,
            forgotten_topics_data,
            ..Default::default()
        };
        if !self.client.ask_in(to, &request, version).await?.responses.is_empty() {
            self.client
                .world
                .history()
                .complain("O17", "a fetch session returned partitions that the client had removed from it");
        }
        Some(())
    }

    fn read(&mut self, key: PartitionKey, bytes: Bytes) -> Option<()> {
        let (position, mut history) = (self.positions.get_mut(&key)?, self.client.world.history());
        for (header, batch) in batch::whole_batches(bytes) {
            let from = position.offset;
            for record in batch::records(&batch).ok()?.flatten().filter(|record| record.offset.0 >= from) {
                let (offset, value, known) =
                    (record.offset.0, record.value.unwrap_or_default(), history.partition(key));
                let is_next =
                    records::none_is_skipped(&known.topic, position.offset, std::iter::once(offset));
                let is_same = records::readers_agree(known, offset, &value);
                known.seen.insert(offset, value);
                history.judge("O16", is_next);
                history.judge("O2", is_same);
                let last_epoch = header.leader_epoch.0;
                *position = Position {
                    offset: offset + 1,
                    last_epoch,
                    leader_epoch: position.leader_epoch.max(last_epoch),
                };
            }
        }
        Some(())
    }

    /// O2: checks with OffsetForLeaderEpoch that no leader reports a truncation of records that this client has
    /// already read (KIP-320).
    async fn validate(&mut self, to: To<'_>) -> Option<()> {
        let topics = self.all(
            |topic, _, partitions| wire::OffsetForLeaderTopic { topic, partitions },
            |key, at| wire::OffsetForLeaderPartition {
                partition: key.1,
                current_leader_epoch: at.leader_epoch,
                leader_epoch: at.last_epoch,
            },
        );
        for topic in
            self.client.ask(to, &wire::OffsetForLeaderEpochRequest { replica_id: -1, topics }).await?.topics
        {
            for end in topic.partitions.iter().filter(|end| !end.error_code.is_error()) {
                let at = self.positions[&self.key(&topic.topic, Uuid::ZERO, end.partition)];
                if at.last_epoch >= 0 && (0..at.offset).contains(&end.end_offset) {
                    self.client
                        .world
                        .history()
                        .complain("O2", format_args!("{}: a reader at {at:?} received {end:?}", topic.topic));
                }
            }
        }
        Some(())
    }
}
