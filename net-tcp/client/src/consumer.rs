//! The consumer, which reads manually assigned partitions or the partitions that its group assigns to it.
//!
//! All work except a group member's heartbeats happens in [`Consumer::poll`]. As everywhere in Kafka, a
//! position is the offset of the next record to read.

use super::cluster::ClusterClient;
use super::fetched::{PartitionBatches, PollOutput};
use super::membership::{GroupMembership, MembershipOptions};
use super::{ClientError, ClientFuture, Cluster, Dial, GroupOffsets, LostRecords, Topic, offsets};
use highwater_core::batch::Header;
use highwater_core::client::consumer::Position;
use highwater_core::client::producer::Lane;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::replica::Isolation;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The fetch, offset reset and commit options of a [`Consumer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerOptions {
    /// How long a broker may delay a fetch response while it has too little data (`fetch.max.wait.ms`).
    pub fetch_wait_max: Duration,
    /// The amount of data at which a broker responds without waiting any longer (`fetch.min.bytes`).
    pub fetch_bytes_min: i32,
    /// The maximum size of a fetch response (`fetch.max.bytes`).
    pub fetch_bytes_max: i32,
    /// The maximum number of bytes per partition in a fetch response (`max.partition.fetch.bytes`).
    pub partition_bytes_max: i32,
    /// Where to start in a partition whose committed offset is missing or out of range (`auto.offset.reset`).
    pub reset: Reset,
    /// The interval at which a group's consumer commits automatically (`auto.commit.interval.ms`). With `None`,
    /// the application calls [`Consumer::commit`].
    pub auto_commit: Option<Duration>,
    /// Whether to skip records that are damaged on the broker's disk or in its object store;
    /// [`Consumer::take_lost`] reports them. Otherwise they cause a [`ClientError::Lost`].
    pub skips_lost: bool,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            fetch_wait_max: Duration::from_millis(500),
            fetch_bytes_min: 1,
            fetch_bytes_max: 50 << 20,
            partition_bytes_max: 1 << 20,
            reset: Reset::Latest,
            auto_commit: Some(Duration::from_secs(5)),
            skips_lost: false,
        }
    }
}

/// The policy for choosing a start offset in a partition for which the consumer has no valid position
/// (`auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// Start at the oldest available record.
    Earliest,
    /// Start after the newest record.
    Latest,
    /// Do not choose an offset, and return an error instead.
    Refuse,
}

/// A record returned by [`Consumer::poll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// The topic and partition from which the record was read.
    pub lane: Lane,
    /// The record's offset.
    pub offset: Offset,
    /// The record's create time or log append time, depending on the topic's timestamp type.
    pub timestamp: Timestamp,
    /// The record's key.
    pub key: Option<bytes::Bytes>,
    /// The record's value; `None` is a tombstone.
    pub value: Option<bytes::Bytes>,
    /// The record's headers.
    pub headers: Vec<Header>,
}

/// Reads records from a cluster.
#[derive(Debug)]
pub struct Consumer<D: Dial> {
    core: ConsumerCore,
    dial: PhantomData<Cluster<D>>,
}

/// The implementation of [`Consumer`], without the [`Dial`] type parameter so that it is compiled only once.
#[derive(Debug)]
struct ConsumerCore {
    cluster: ClusterClient,
    options: ConsumerOptions,
    /// The assigned partitions, each with its position once that is known.
    positions: BTreeMap<Lane, Option<Position>>,
    /// The assigned partitions that the application has paused, and that are therefore not fetched.
    paused: BTreeSet<Lane>,
    /// The partitions whose position was out of range. Their reset ignores the group's committed offset, which
    /// would be no better.
    out_of_range: BTreeSet<Lane>,
    /// The reset policy for partitions whose position was out of range.
    out_of_range_reset: Reset,
    /// The partitions of [`Consumer::add_partition`].
    added: BTreeSet<Lane>,
    group: Option<GroupState>,
    /// The time of the last metadata request for a leaderless partition.
    last_leader_lookup: Option<Instant>,
    /// The offset ranges that the consumer has skipped since the last call to [`Consumer::take_lost`], because
    /// their records are damaged on the broker.
    lost: Vec<LostRecords>,
    /// The partitions whose latest fetch returned `KAFKA_STORAGE_ERROR`, each with the time at which these
    /// errors started.
    unreadable: BTreeMap<Lane, Instant>,
    /// The partitions whose latest fetch failed with `CORRUPT_MESSAGE`, each with the time at which these
    /// failures started.
    corrupt: BTreeMap<Lane, Instant>,
    isolation: Isolation,
}

#[derive(Debug)]
struct GroupState {
    membership: GroupMembership,
    committed_at: Instant,
}

impl<D: Dial> Consumer<D> {
    /// Creates a consumer without a group for the given partitions. Each starts at its given offset, or else
    /// according to [`Reset`].
    pub fn assign(
        cluster: Cluster<D>,
        options: ConsumerOptions,
        partitions: impl IntoIterator<Item = (Lane, Option<Offset>)>,
    ) -> Self {
        let position = |offset| Position { offset, leader_epoch: LeaderEpoch::NONE };
        let positions = partitions
            .into_iter()
            .map(|(topic_partition, offset)| (topic_partition, offset.map(position)))
            .collect();
        let core = ConsumerCore::unpositioned(cluster.brokers, options, positions, None);
        Self { core, dial: PhantomData }
    }

    /// Creates a consumer that joins a group, which divides the partitions of `topics` among its members.
    pub fn subscribe(
        cluster: Cluster<D>,
        options: ConsumerOptions,
        membership: MembershipOptions,
        topics: impl IntoIterator<Item = String>,
    ) -> Self {
        let membership =
            GroupMembership::new(cluster.brokers.clone(), membership, topics.into_iter().collect());
        let group = Some(GroupState { membership, committed_at: Instant::now() });
        let core = ConsumerCore::unpositioned(cluster.brokers, options, BTreeMap::new(), group);
        Self { core, dial: PhantomData }
    }

    /// Makes the consumer skip the records of aborted transactions, and wait for open transactions to end
    /// (`isolation.level=read_committed`).
    #[must_use]
    pub fn read_committed(mut self) -> Self {
        self.core.isolation = Isolation::ReadCommitted;
        self
    }

    /// Sets a separate reset policy for positions that are out of range. By default, [`ConsumerOptions::reset`]
    /// applies to them too.
    #[must_use]
    pub fn when_out_of_range(mut self, reset: Reset) -> Self {
        self.core.out_of_range_reset = reset;
        self
    }

    /// Returns the offsets that [`Consumer::commit`] would commit, so that a transaction can commit them
    /// instead. Returns `None` without a group.
    ///
    /// Set `auto_commit` to `None`, and end the transaction before the next poll, which may hand the partitions
    /// to another member.
    pub fn group_offsets(&self) -> Option<GroupOffsets> {
        self.core.group.as_ref().map(|group| group.membership.offsets(self.core.consumed_positions()))
    }

    /// Discards all positions, so that the next poll resumes at the committed offsets, or else according to
    /// [`Reset`]. Call it if the transaction that processed the polled records was not committed.
    pub fn rewind(&mut self) {
        self.core.positions.values_mut().for_each(|position| *position = None);
        self.core.out_of_range.clear();
    }

    /// Iterates over the assigned partitions, each with its next offset once that is known.
    pub fn positions(&self) -> impl Iterator<Item = (&Lane, Option<Offset>)> {
        self.core
            .positions
            .iter()
            .map(|(topic_partition, position)| (topic_partition, position.map(|position| position.offset)))
    }

    /// Returns the offset ranges that the consumer has skipped since the last call, because their records are
    /// damaged on the broker. Always empty unless [`ConsumerOptions::skips_lost`] is set.
    pub fn take_lost(&mut self) -> Vec<LostRecords> {
        std::mem::take(&mut self.core.lost)
    }

    /// Among the assigned partitions whose broker cannot read them from its disk or object store, returns the
    /// one that has been unreadable longest, and for how long. Returns `None` if there is none.
    /// [`Consumer::poll`] continues to fetch such partitions.
    pub fn unreadable(&self) -> Option<(&Lane, Duration)> {
        let assigned = self
            .core
            .unreadable
            .iter()
            .filter(|(topic_partition, _)| self.core.positions.contains_key(topic_partition));
        assigned
            .min_by_key(|(_, since)| **since)
            .map(|(topic_partition, since)| (topic_partition, since.elapsed()))
    }

    /// Sets the position of a partition to `offset`. Returns `false` if the partition is not assigned to this
    /// consumer.
    pub fn seek(&mut self, topic_partition: &Lane, offset: Offset) -> bool {
        let position = Position { offset, leader_epoch: LeaderEpoch::NONE };
        match self.core.positions.get_mut(topic_partition) {
            Some(current) => {
                *current = Some(position);
                true
            }
            None => false,
        }
    }

    /// Stops fetching a partition until [`Consumer::resume`] or the group's next rebalance. The position is
    /// retained.
    pub fn pause(&mut self, topic_partition: &Lane) {
        self.core.paused.insert(topic_partition.clone());
    }

    /// Resumes fetching a partition that [`Consumer::pause`] has paused.
    pub fn resume(&mut self, topic_partition: &Lane) {
        self.core.paused.remove(topic_partition);
    }

    /// Fetches the next records. The result may be empty; after a retriable error, it backs off and returns no
    /// records, and the caller polls again. If a partition returns corrupt batches for longer than the request
    /// timeout, and no other partition has records, it fails with `CORRUPT_MESSAGE`.
    ///
    /// A group's consumer joins on the first poll, and rejoins after each rebalance. Not cancel-safe: positions
    /// may have advanced past records that a dropped call would have returned.
    pub async fn poll(&mut self) -> Result<Vec<ConsumedRecord>, ClientError> {
        let mut records = Vec::new();
        self.core.poll(PollOutput::Records(&mut records)).await?;
        Ok(records)
    }

    /// Like [`Consumer::poll`], but leaves the batches encoded, so that the fetch size bounds the memory. Internal.
    #[doc(hidden)]
    pub async fn poll_batches(&mut self) -> Result<Vec<PartitionBatches>, ClientError> {
        let mut partitions = Vec::new();
        self.core.poll(PollOutput::Batches(&mut partitions)).await?;
        Ok(partitions)
    }

    /// Announces a partition that was added to a topic. A consumer without a group assigns it to itself, and a
    /// group member rejoins. Without a committed offset, the partition is read from its start. Internal.
    #[doc(hidden)]
    pub fn add_partition(&mut self, topic_partition: Lane) {
        self.core.added.insert(topic_partition.clone());
        match &self.core.group {
            Some(group) => group.membership.request_rejoin(),
            None => _ = self.core.positions.entry(topic_partition).or_default(),
        }
    }

    /// Commits the positions of a group's consumer. All records that [`Consumer::poll`] has returned count as
    /// consumed. Does nothing if the consumer has no group, or is not currently a member of it.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.core.commit().await
    }

    /// Commits if automatic commits are enabled, and leaves the group, so that the other members need not wait
    /// for a session timeout.
    pub async fn close(self) -> Result<(), ClientError> {
        self.core.close().await
    }
}

impl ConsumerCore {
    fn unpositioned(
        cluster: ClusterClient,
        options: ConsumerOptions,
        positions: BTreeMap<Lane, Option<Position>>,
        group: Option<GroupState>,
    ) -> Self {
        Self {
            cluster,
            out_of_range_reset: options.reset,
            options,
            positions,
            group,
            paused: BTreeSet::new(),
            added: BTreeSet::new(),
            out_of_range: BTreeSet::new(),
            last_leader_lookup: None,
            lost: Vec::new(),
            unreadable: BTreeMap::new(),
            corrupt: BTreeMap::new(),
            isolation: Isolation::default(),
        }
    }

    fn poll<'a>(&'a mut self, mut output: PollOutput<'a>) -> ClientFuture<'a, ()> {
        Box::pin(async move {
            match self.try_poll(&mut output).await {
                Err(error) if error.is_retriable() && !self.is_persistent_corruption(&error) => {
                    tracing::debug!(%error, "poll failed");
                    for topic_partition in self.positions.keys() {
                        self.cluster.forget(&topic_partition.topic);
                    }
                    sleep(self.cluster.options().retry_backoff).await;
                    Ok(())
                }
                result => result,
            }
        })
    }

    /// Whether `error` reports corrupt batches, and a partition that is still being fetched has returned only
    /// such batches for the request timeout. Until then, its broker may find the damage and hand the partition
    /// to another replica, or report the lost offsets.
    fn is_persistent_corruption(&self, error: &ClientError) -> bool {
        let timeout = self.cluster.options().client.request_max;
        is_corruption(error)
            && self.corrupt.iter().any(|(topic_partition, since)| {
                let is_fetched =
                    self.positions.contains_key(topic_partition) && !self.paused.contains(topic_partition);
                is_fetched && since.elapsed() >= timeout
            })
    }

    fn commit(&mut self) -> ClientFuture<'_, ()> {
        Box::pin(async move {
            let positions = self.consumed_positions();
            let Some(group) = &mut self.group else { return Ok(()) };
            group.committed_at = Instant::now();
            group.membership.commit(&positions).await
        })
    }

    /// Returns the position after the last consumed record, for each partition whose position is known.
    fn consumed_positions(&self) -> BTreeMap<Lane, Position> {
        self.positions
            .iter()
            .filter_map(|(topic_partition, position)| Some((topic_partition.clone(), (*position)?)))
            .collect()
    }

    fn close(self) -> ClientFuture<'static, ()> {
        Box::pin(async move {
            let positions =
                if self.options.auto_commit.is_some() { self.consumed_positions() } else { BTreeMap::new() };
            match self.group {
                Some(group) => group.membership.close(&positions).await,
                None => Ok(()),
            }
        })
    }

    async fn try_poll(&mut self, output: &mut PollOutput<'_>) -> Result<(), ClientError> {
        self.maintain_membership().await?;
        self.find_positions().await?;
        if self.positions.keys().all(|topic_partition| self.paused.contains(topic_partition)) {
            sleep(self.options.fetch_wait_max).await;
            return Ok(());
        }
        self.fetch(output).await
    }

    async fn maintain_membership(&mut self) -> Result<(), ClientError> {
        let Some(group) = &self.group else { return Ok(()) };
        let is_due =
            self.options.auto_commit.is_some_and(|interval| group.committed_at.elapsed() >= interval);
        let must_join = group.membership.should_join();
        if self.options.auto_commit.is_some() && (is_due || must_join) {
            // Also commit before a rebalance, because another member may resume from these offsets. A rejected
            // commit means that it is too late, and the join reports any lasting error.
            if let Err(error) = self.commit().await {
                tracing::debug!(%error, "automatic commit failed");
            }
        }
        let Some(group) = &mut self.group else { return Ok(()) };
        if must_join {
            self.positions.clear();
            self.paused.clear();
            self.out_of_range.clear();
            let partitions = group.membership.join().await?;
            self.positions = partitions.into_iter().map(|topic_partition| (topic_partition, None)).collect();
        }
        Ok(())
    }

    /// Initialises the partitions that have no position, from the committed offset or else according to
    /// [`Reset`].
    async fn find_positions(&mut self) -> Result<(), ClientError> {
        let without_position = |positions: &BTreeMap<Lane, Option<Position>>| -> Vec<Lane> {
            positions
                .iter()
                .filter(|(_, current)| current.is_none())
                .map(|(topic_partition, _)| topic_partition.clone())
                .collect()
        };
        let partitions = without_position(&self.positions);
        if partitions.is_empty() {
            return Ok(());
        }
        if let Some(group) = &mut self.group {
            for (topic_partition, position) in group.membership.committed(&partitions).await? {
                if !self.out_of_range.contains(&topic_partition) {
                    self.positions.insert(topic_partition, Some(position));
                }
            }
        }
        let (out_of_range, unpositioned): (Vec<_>, Vec<_>) = without_position(&self.positions)
            .into_iter()
            .partition(|topic_partition| self.out_of_range.contains(topic_partition));
        self.reset(&out_of_range, self.out_of_range_reset).await?;
        let (added, unpositioned): (Vec<_>, Vec<_>) =
            unpositioned.into_iter().partition(|topic_partition| self.added.contains(topic_partition));
        self.reset(&added, Reset::Earliest).await?;
        self.reset(&unpositioned, self.options.reset).await
    }

    async fn reset(&mut self, partitions: &[Lane], reset: Reset) -> Result<(), ClientError> {
        if partitions.is_empty() {
            return Ok(());
        }
        let timestamp = match reset {
            Reset::Earliest => offsets::EARLIEST,
            Reset::Latest => offsets::LATEST,
            Reset::Refuse => return Err(ClientError::kafka(ErrorCode::OffsetOutOfRange)),
        };
        let found =
            offsets::list_boxed(&self.cluster, partitions.iter().collect(), timestamp, self.isolation)
                .await?;
        for (topic_partition, found) in found.offsets {
            let position = Position { offset: found.offset, leader_epoch: LeaderEpoch::NONE };
            self.out_of_range.remove(&topic_partition);
            self.positions.insert(topic_partition, Some(position));
        }
        match found.failed {
            // The partitions that already have a position can still be fetched.
            Some(error) if error.is_retriable() && self.positions.values().any(Option::is_some) => {
                tracing::debug!(%error, "some partitions have no position yet");
                Ok(())
            }
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Sends one fetch request to each leader concurrently, and collects the records. An error in awaiting or
    /// processing a response is returned only if no leader returned records.
    async fn fetch(&mut self, output: &mut PollOutput<'_>) -> Result<(), ClientError> {
        let mut in_flight = Vec::new();
        for (leader, request) in self.fetch_requests().await? {
            in_flight.push(self.cluster.broker(leader).await?.begin(&request).await?);
        }
        let mut failure = None;
        for pending in in_flight {
            let result = match pending.answer().await {
                Ok(response) => self.handle_fetch_response(response, output),
                Err(error) => Err(error),
            };
            // Return the records from the other leaders even if this fetch failed.
            failure = result.err().or(failure);
        }
        match failure {
            Some(error) if output.is_empty() => Err(error),
            _ => Ok(()),
        }
    }

    async fn fetch_requests(&mut self) -> Result<BTreeMap<BrokerId, FetchRequest>, ClientError> {
        let mut requests = BTreeMap::new();
        let mut topic: Option<Arc<Topic>> = None;
        let mut leaderless = None;
        for (topic_partition, position) in
            self.positions.iter().filter(|(topic_partition, _)| !self.paused.contains(topic_partition))
        {
            let Some(position) = position else { continue };
            let metadata = match topic.take_if(|topic| *topic.name == *topic_partition.topic) {
                Some(metadata) => metadata,
                None => self.cluster.topic(&topic_partition.topic).await?,
            };
            match metadata.leader(topic_partition.partition) {
                Ok((leader, epoch)) => {
                    let request = requests
                        .entry(leader)
                        .or_insert_with(|| fetch_request(&self.options, self.isolation));
                    add_partition(
                        request,
                        &metadata,
                        topic_partition.partition,
                        epoch,
                        position,
                        self.options.partition_bytes_max,
                    );
                }
                Err(error) => leaderless = Some((topic_partition.topic.clone(), error)),
            }
            topic = Some(metadata);
        }
        match leaderless {
            Some((_, error)) if requests.is_empty() => return Err(error),
            Some((topic, _)) => self.refresh_leaders(&topic).await,
            None => {}
        }
        Ok(requests)
    }

    /// Refreshes the metadata of `topic`, which has a leaderless partition, unless the last such refresh was
    /// less than `retry_backoff_max` ago. The limit keeps the lookups from slowing the fetches of the other
    /// partitions.
    async fn refresh_leaders(&mut self, topic: &str) {
        if self
            .last_leader_lookup
            .is_some_and(|last_lookup| last_lookup.elapsed() < self.cluster.options().retry_backoff_max)
        {
            return;
        }
        self.last_leader_lookup = Some(Instant::now());
        if let Err(error) = self.cluster.fetch_topic(topic).await {
            tracing::debug!(topic, %error, "leader lookup failed");
        }
    }

    fn handle_fetch_response(
        &mut self,
        response: FetchResponse,
        output: &mut PollOutput<'_>,
    ) -> Result<(), ClientError> {
        if response.error_code.is_error() {
            return Err(ClientError::kafka(response.error_code));
        }
        let mut failure = None;
        for topic in response.responses {
            // From version 13 on, responses identify topics by id instead of name (KIP-516).
            let response_name = (!topic.topic.is_empty()).then_some(topic.topic);
            let Some(name) = response_name.or_else(|| self.cluster.topic_name(topic.topic_id)) else {
                continue;
            };
            let name: Arc<str> = name.into();
            for partition in topic.partitions {
                let topic_partition =
                    Lane { topic: name.clone(), partition: PartitionIndex(partition.partition_index) };
                let error = self.handle_partition_data(topic_partition.clone(), partition, output).err();
                if error.as_ref().is_some_and(is_corruption) {
                    self.corrupt.entry(topic_partition).or_insert_with(Instant::now);
                } else {
                    self.corrupt.remove(&topic_partition);
                }
                failure = error.or(failure);
            }
        }
        failure.map_or(Ok(()), Err)
    }

    fn handle_partition_data(
        &mut self,
        topic_partition: Lane,
        data: PartitionData,
        output: &mut PollOutput<'_>,
    ) -> Result<(), ClientError> {
        let Some(current) = self.positions.get_mut(&topic_partition) else { return Ok(()) };
        let Some(position) = *current else { return Ok(()) };
        if data.error_code == ErrorCode::KafkaStorageError {
            self.unreadable.entry(topic_partition.clone()).or_insert_with(Instant::now);
        } else {
            self.unreadable.remove(&topic_partition);
        }
        match data.error_code {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => {
                // The log start has advanced or the log was truncated, so the position must be reset according
                // to `Reset`.
                *current = None;
                self.out_of_range.insert(topic_partition);
                return match self.out_of_range_reset {
                    Reset::Refuse => Err(ClientError::kafka(ErrorCode::OffsetOutOfRange)),
                    _ => Ok(()),
                };
            }
            ErrorCode::CorruptMessage if Offset(data.readable_from) > position.offset => {
                let next = Offset(data.readable_from);
                let lost = LostRecords { lane: topic_partition, first: position.offset, next };
                if !self.options.skips_lost {
                    return Err(ClientError::Lost(lost));
                }
                *current = Some(Position { offset: next, leader_epoch: LeaderEpoch::NONE });
                self.lost.push(lost);
                return Ok(());
            }
            ErrorCode::CorruptMessage => {
                return Err(corruption_error(&topic_partition, position, &"the broker cannot read it"));
            }
            code => {
                self.cluster.forget(&topic_partition.topic);
                return Err(ClientError::kafka(code));
            }
        }
        if data.diverging_epoch.end_offset >= 0 {
            // The log was truncated, and no longer contains the records consumed beyond this offset (KIP-595,
            // KIP-320).
            let offset = Offset(data.diverging_epoch.end_offset).min(position.offset);
            *current = Some(Position { offset, leader_epoch: LeaderEpoch::NONE });
            return Ok(());
        }
        let next = output.add(&topic_partition, position, data);
        *current = Some(next.map_err(|error| corruption_error(&topic_partition, position, &error))?);
        Ok(())
    }
}

/// Creates the error for a fetch from `position` that has encountered a corrupt batch.
fn corruption_error(topic_partition: &Lane, position: Position, cause: &dyn Display) -> ClientError {
    let Lane { topic, partition } = topic_partition;
    let message = format!(
        "partition {partition} of topic {topic} has a corrupt batch at or after offset {}: {cause}. \
         Repair the log of the partition's leader, or read from a later offset",
        position.offset
    );
    ClientError::Kafka(ErrorCode::CorruptMessage, Some(message))
}

const fn is_corruption(error: &ClientError) -> bool {
    matches!(error, ClientError::Kafka(ErrorCode::CorruptMessage, _))
}

fn fetch_request(options: &ConsumerOptions, isolation: Isolation) -> FetchRequest {
    FetchRequest {
        isolation_level: isolation.level(),
        max_wait_ms: i32::try_from(options.fetch_wait_max.as_millis()).unwrap_or(i32::MAX),
        min_bytes: options.fetch_bytes_min,
        max_bytes: options.fetch_bytes_max,
        ..Default::default()
    }
}

/// Adds a partition to a fetch request, reusing the last topic entry if it is for the same topic.
fn add_partition(
    request: &mut FetchRequest,
    topic: &Topic,
    partition: PartitionIndex,
    leader_epoch: LeaderEpoch,
    position: &Position,
    bytes_max: i32,
) {
    if request.topics.last().is_none_or(|last| last.topic != topic.name) {
        let (name, topic_id) = (topic.name.clone(), topic.id);
        request.topics.push(FetchTopic { topic: name, topic_id, partitions: Vec::new() });
    }
    let partitions = &mut request.topics.last_mut().expect("the topic entry exists").partitions;
    partitions.push(FetchPartition {
        partition: partition.0,
        current_leader_epoch: leader_epoch.0,
        fetch_offset: position.offset.0,
        last_fetched_epoch: position.leader_epoch.0,
        partition_max_bytes: bytes_max,
        ..Default::default()
    });
}
