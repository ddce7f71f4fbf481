//! A model of the mirror's source cluster, with two brokers and one topic. It responds as Kafka does, and
//! remembers every batch that it ever held, for the oracles.

use super::MIRRORED_TOPIC;
use crate::direct::env::{START_WALL_MS, SimEnv};
use crate::direct::node::sim_log::batch_bytes;
use crate::direct::queue::{MILLI, SimTime};
use crate::shared::rng::Rng;
use highwater_core::batch::{
    BatchBuilder, BatchHeader, Codec, StampedBatch, TransactionMarker, TransactionNumber, ValidBatch, stamp,
};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TopicId};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use highwater_mirror::catalog::{SourceCatalog, SourceTopic};
use highwater_mirror::promotion::{SourceEnd, SourceEnds};
use highwater_protocol::{ErrorCode, Uuid, messages as wire};

pub(super) const SOURCE_CLUSTER_ID: &str = "source";

/// The id of the source's topic until the topic is first recreated.
pub(super) const INITIAL_TOPIC_ID: TopicId = TopicId([1; 16]);

/// The lowest id of the source's transactional producers. Producers with lower ids are only idempotent.
pub(super) const FIRST_TRANSACTIONAL: i64 = 2;
const PRODUCERS: u64 = 4;
const PARTITIONS_MAX: usize = 3;

/// The special ListOffsets timestamp that requests the log start offset.
const EARLIEST: i64 = -2;

/// Identifies a batch by its partition, base offset and checksum. All batches of the source have different
/// timestamps, so no two have the same bytes.
pub(super) type SourceBatchId = (i32, Offset, u32);

pub(super) const fn batch_id(partition: i32, batch: &BatchHeader) -> SourceBatchId {
    (partition, batch.base_offset, batch.crc)
}

/// The log of one partition of the source cluster. All its batches count as committed.
#[derive(Debug)]
pub(super) struct SourceLog {
    pub(super) start: Offset,
    /// The partition's batches, including those before the log start offset, which can no longer be fetched.
    pub(super) batches: Vec<StampedBatch>,
    leader: BrokerId,
    epoch: LeaderEpoch,
    /// The time before which a newly elected leader of the source partition rejects requests for the latest
    /// offset (KIP-207).
    end_available_at: SimTime,
}

/// A fetch session at the source cluster: the epoch of its next fetch, and its partitions, each with the log
/// start offset and high watermark that were last returned.
#[derive(Debug, Default)]
struct SourceFetchSession {
    epoch: i32,
    partitions: SortedMap<i32, (wire::FetchPartition, Option<(i64, i64)>)>,
    topic_id: Uuid,
}

/// A model of the cluster from which the mirror copies. It responds to requests as Kafka does, and remembers
/// every batch that it ever held, for the oracles.
#[derive(Debug)]
pub(super) struct SourceCluster {
    rng: Rng,
    pub(super) topic_id: TopicId,
    pub(super) logs: Vec<SourceLog>,
    sessions: SortedMap<(usize, BrokerId), SourceFetchSession>,
    has_fetch_sessions: bool,
    /// The probability, in permille per step, of a fault at the source. After the source's producers have
    /// stopped, only elections remain, at a tenth of this rate.
    faults_permille: u32,
    /// The timestamp of the next batch that the source appends.
    next_timestamp: i64,
    /// Maps every batch that the source ever held to the checksum of the preceding batch, or to `None` for the
    /// first batch of a log.
    pub(super) predecessors: SortedMap<SourceBatchId, Option<u32>>,
    /// The batches that the source lost in unclean elections, or when its topic was recreated.
    pub(super) lost: SortedSet<SourceBatchId>,
    /// For each partition of the source, the highest log start offset that it has ever had, even before the
    /// topic was recreated.
    pub(super) deleted_before: [Offset; PARTITIONS_MAX],
}

impl SourceLog {
    fn new(rng: &mut Rng) -> Self {
        // The target's leader epochs start at 0 and reach one or two dozen, so the source's may overlap them or
        // be far higher.
        let epoch = LeaderEpoch(*rng.pick(&[0, 0, 1000]));
        Self { start: Offset::ZERO, batches: Vec::new(), leader: BrokerId(1), epoch, end_available_at: 0 }
    }

    pub(super) fn end(&self) -> Offset {
        self.batches.last().map_or(Offset::ZERO, |last| last.header.next_offset())
    }

    fn last_batch_of(&self, producer: ProducerId) -> Option<&BatchHeader> {
        self.batches.iter().rev().map(|batch| &batch.header).find(|batch| batch.producer_id == producer)
    }

    /// Returns the transactional producers that have an open transaction: their last batch is not a transaction
    /// marker.
    fn open_producers(&self) -> impl Iterator<Item = ProducerId> {
        let is_open =
            |id: &ProducerId| self.last_batch_of(*id).is_some_and(|last| !last.attributes.is_control());
        (FIRST_TRANSACTIONAL..PRODUCERS as i64).map(ProducerId).filter(is_open)
    }

    fn check_leader(&self, broker: BrokerId, epoch: i32) -> ErrorCode {
        if epoch < self.epoch.0 {
            ErrorCode::FencedLeaderEpoch
        } else if epoch > self.epoch.0 {
            ErrorCode::UnknownLeaderEpoch
        } else if broker != self.leader {
            ErrorCode::NotLeaderOrFollower
        } else {
            ErrorCode::None
        }
    }

    fn read(&self, broker: BrokerId, requested: &wire::FetchPartition) -> wire::PartitionData {
        let error_code = self.check_leader(broker, requested.current_leader_epoch);
        let mut data =
            wire::PartitionData { partition_index: requested.partition, error_code, ..Default::default() };
        if error_code.is_error() {
            return data;
        }
        let offset = Offset(requested.fetch_offset);
        let next_epoch_index =
            self.batches.partition_point(|batch| batch.header.leader_epoch.0 <= requested.last_fetched_epoch);
        let epoch_end =
            self.batches.get(next_epoch_index).map_or(self.end(), |batch| batch.header.base_offset);
        (data.high_watermark, data.log_start_offset) = (self.end().0, self.start.0);
        if requested.last_fetched_epoch >= 0 && offset >= self.start && epoch_end < offset {
            data.diverging_epoch.end_offset = epoch_end.0;
        } else if !(self.start..=self.end()).contains(&offset) {
            data.error_code = ErrorCode::OffsetOutOfRange;
        } else {
            // Responses are small, and may end in the middle of a batch. Only the first batch is always
            // complete.
            let first = self.batches.partition_point(|batch| batch.header.next_offset() <= offset);
            let batches = Vec::from_iter(self.batches[first..].iter().take(12).map(batch_bytes));
            let bytes_max = (requested.partition_max_bytes as usize)
                .min(700)
                .max(batches.first().map_or(0, |first_batch| first_batch.len()));
            let mut bytes = batches.concat();
            bytes.truncate(bytes_max);
            data.records = Some(bytes.into());
        }
        data
    }
}

impl SourceCluster {
    /// Creates the model of the cluster from which the mirror copies, with one topic of two empty partitions.
    /// With `has_old_records`, the record timestamps are so old that the receiving cluster expires the
    /// producers as soon as their transactions end.
    pub(super) fn new(mut rng: Rng, has_old_records: bool) -> Self {
        Self {
            topic_id: INITIAL_TOPIC_ID,
            logs: vec![SourceLog::new(&mut rng), SourceLog::new(&mut rng)],
            sessions: SortedMap::new(),
            has_fetch_sessions: rng.happens(800),
            faults_permille: *rng.pick(&[0, 5, 15, 40]),
            next_timestamp: if has_old_records { 0 } else { START_WALL_MS },
            predecessors: SortedMap::new(),
            lost: SortedSet::new(),
            deleted_before: [Offset::ZERO; PARTITIONS_MAX],
            rng,
        }
    }

    /// Advances the source cluster by one simulation step: may append a batch, and occasionally elects a
    /// leader, loses or deletes records, drops its fetch sessions, adds a partition or recreates the topic.
    pub(super) fn step(&mut self, env: &mut SimEnv) {
        let index = self.rng.below(self.logs.len() as u64) as usize;
        if self.rng.happens(400) {
            self.write(index);
        }
        if !self.rng.happens(self.faults_permille) {
            return;
        }
        let event = match self.rng.below(20) {
            0..=5 => self.elect(env, index),
            6..=10 => {
                self.lose_records(index);
                self.elect(env, index)
            }
            11..=15 => self.delete_records(index),
            16 | 17 => {
                self.sessions.clear();
                "forgets its sessions".to_owned()
            }
            18 if self.logs.len() < PARTITIONS_MAX => {
                self.logs.push(SourceLog::new(&mut self.rng));
                "adds a partition".to_owned()
            }
            _ => {
                self.topic_id.0[0] += 1;
                for (index, log) in (0..).zip(&mut self.logs) {
                    self.lost.extend(log.batches.iter().map(|batch| batch_id(index, &batch.header)));
                    *log = SourceLog::new(&mut self.rng);
                }
                "recreates the topic".to_owned()
            }
        };
        env.trace.record_key_event(env.now, "source", event);
    }

    /// Executes one step of the source after its producers have stopped. Open transactions time out, and
    /// leaders still change.
    pub(super) fn wind_down(&mut self, env: &mut SimEnv) {
        let index = self.rng.below(self.logs.len() as u64) as usize;
        let open = self.logs[index].open_producers().next();
        if let Some(producer) = open.filter(|_| self.rng.happens(100)) {
            self.end_transaction(index, producer, TransactionMarker::Abort);
        }
        if self.rng.happens(self.faults_permille / 10) {
            let event = self.elect(env, index);
            env.trace.record_key_event(env.now, "source", event);
        }
    }

    fn write(&mut self, index: usize) {
        let producer = ProducerId(self.rng.below(PRODUCERS) as i64);
        let log = &self.logs[index];
        if log.open_producers().any(|open| open == producer) && self.rng.happens(400) {
            let marker = *self.rng.pick(&[TransactionMarker::Commit, TransactionMarker::Abort]);
            return self.end_transaction(index, producer, marker);
        }
        let is_own_data_batch =
            |batch: &&BatchHeader| batch.producer_id == producer && !batch.attributes.is_control();
        let last = log.batches.iter().rev().map(|batch| &batch.header).find(is_own_data_batch);
        let sequence = last.map_or(Sequence(0), |last| last.last_sequence().plus(1));
        let mut builder = BatchBuilder::new(Codec::None).idempotent(producer, ProducerEpoch(0), sequence);
        if producer.0 >= FIRST_TRANSACTIONAL {
            builder = builder.transactional();
        }
        for _ in 0..self.rng.within(1, 3) {
            builder.push(Timestamp(self.next_timestamp), None, Some(b"theirs"), &[]);
        }
        self.append(index, &builder.build());
    }

    fn end_transaction(&mut self, index: usize, producer: ProducerId, marker: TransactionMarker) {
        let number =
            TransactionNumber { coordinator_epoch: LeaderEpoch(7), number: TransactionNumber::UNNUMBERED };
        self.append(
            index,
            &marker.batch((producer, ProducerEpoch(0)), number, Timestamp(self.next_timestamp)),
        );
    }

    fn append(&mut self, index: usize, batch: &ValidBatch) {
        self.next_timestamp += 1;
        let log = &mut self.logs[index];
        let batch = stamp(batch, log.end(), log.epoch, None);
        self.predecessors
            .insert(batch_id(index as i32, &batch.header), log.batches.last().map(|last| last.header.crc));
        log.batches.push(batch);
    }

    fn elect(&mut self, env: &SimEnv, index: usize) -> String {
        let log = &mut self.logs[index];
        log.leader = BrokerId(self.rng.within(1, 2) as i32);
        log.epoch = LeaderEpoch(log.epoch.0 + 1);
        log.end_available_at = env.now + self.rng.below(100 * MILLI);
        format!("partition {index} has epoch {} from {} on", log.epoch, log.end())
    }

    fn lose_records(&mut self, index: usize) {
        let log = &mut self.logs[index];
        for _ in 0..*self.rng.pick(&[1, 3, 30]) {
            let lost = log.batches.pop_if(|last| last.header.base_offset >= log.start);
            self.lost.extend(lost.map(|batch| batch_id(index as i32, &batch.header)));
        }
    }

    fn delete_records(&mut self, index: usize) -> String {
        let log = &mut self.logs[index];
        log.start = log.end().plus(-*self.rng.pick(&[0, 1, 10, 100])).max(log.start);
        self.deleted_before[index] = self.deleted_before[index].max(log.start);
        format!("partition {index} starts at {}", log.start)
    }

    pub(super) fn catalog(&self) -> SourceCatalog {
        let partitions = self.logs.len() as i32;
        let topic = SourceTopic {
            name: MIRRORED_TOPIC.to_owned(),
            id: self.topic_id,
            partitions,
            ..SourceTopic::default()
        };
        SourceCatalog {
            cluster_id: SOURCE_CLUSTER_ID.to_owned(),
            topics: vec![topic],
            ..SourceCatalog::default()
        }
    }

    pub(super) fn ends(&self) -> SourceEnds {
        let end = |log: &SourceLog| {
            // A promotion only checks whether a transaction is open, so the exact last stable offset does not
            // matter.
            let last_stable_offset = log.end().plus(-(log.open_producers().count() as i64));
            SourceEnd { leader_epoch: log.epoch, high_watermark: log.end(), last_stable_offset }
        };
        SourceEnds { id: self.topic_id, partitions: self.logs.iter().map(end).collect() }
    }

    /// Returns the source's metadata response. It occasionally has stale leader epochs, as from a broker that
    /// has missed the last election.
    pub(super) fn metadata(&mut self) -> wire::MetadataResponse {
        let lag = i32::from(self.rng.happens(50));
        let partition = |(partition_index, log): (i32, &SourceLog)| wire::MetadataResponsePartition {
            partition_index,
            leader_id: log.leader.0,
            leader_epoch: (log.epoch.0 - lag).max(0),
            ..Default::default()
        };
        let topic = wire::MetadataResponseTopic {
            name: Some(MIRRORED_TOPIC.to_owned()),
            topic_id: Uuid(self.topic_id.0),
            partitions: (0..).zip(&self.logs).map(partition).collect(),
            ..Default::default()
        };
        wire::MetadataResponse {
            cluster_id: Some(SOURCE_CLUSTER_ID.to_owned()),
            topics: vec![topic],
            ..Default::default()
        }
    }

    pub(super) fn list_offsets(
        &self,
        now: SimTime,
        broker: BrokerId,
        request: &wire::ListOffsetsRequest,
    ) -> wire::ListOffsetsResponse {
        let list = |requested: &wire::ListOffsetsPartition| {
            let log = &self.logs[requested.partition_index as usize];
            let error_code = match log.check_leader(broker, requested.current_leader_epoch) {
                ErrorCode::None if requested.timestamp != EARLIEST && now < log.end_available_at => {
                    ErrorCode::OffsetNotAvailable
                }
                code => code,
            };
            let offset = if requested.timestamp == EARLIEST { log.start } else { log.end() };
            wire::ListOffsetsPartitionResponse {
                partition_index: requested.partition_index,
                error_code,
                offset: offset.0,
                ..Default::default()
            }
        };
        let partitions = request.topics.iter().flat_map(|topic| &topic.partitions).map(list).collect();
        let topics = vec![wire::ListOffsetsTopicResponse { name: MIRRORED_TOPIC.to_owned(), partitions }];
        wire::ListOffsetsResponse { topics, ..Default::default() }
    }

    /// Applies a target node's fetch request to its fetch session (KIP-227). `key` holds the target node and
    /// the source broker.
    pub(super) fn start_fetch(
        &mut self,
        key: (usize, BrokerId),
        request: &wire::FetchRequest,
    ) -> Result<(), ErrorCode> {
        if request.session_epoch == 0 {
            self.sessions.insert(key, SourceFetchSession::default());
        }
        let session = self.sessions.get_mut(&key).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if request.session_epoch != session.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        session.epoch += 1;
        for index in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            session.partitions.remove(index);
        }
        for topic in &request.topics {
            session.topic_id = topic.topic_id;
            for requested in &topic.partitions {
                session.partitions.entry(requested.partition).or_default().0 = requested.clone();
            }
        }
        Ok(())
    }

    /// Builds the response to the fetch that `start_fetch` registered under `key`. Returns `None`, so that the
    /// fetch keeps waiting, if `can_wait` is set and no partition has records, an error or a divergence to
    /// report.
    pub(super) fn finish_fetch(
        &mut self,
        key: (usize, BrokerId),
        can_wait: bool,
    ) -> Option<wire::FetchResponse> {
        let Some(session) = self.sessions.get_mut(&key) else {
            return Some(wire::FetchResponse {
                error_code: ErrorCode::FetchSessionIdNotFound,
                ..Default::default()
            });
        };
        let read = |requested: &wire::FetchPartition| {
            if session.topic_id.0 == self.topic_id.0 {
                return self.logs[requested.partition as usize].read(key.1, requested);
            }
            wire::PartitionData {
                partition_index: requested.partition,
                error_code: ErrorCode::UnknownTopicId,
                ..Default::default()
            }
        };
        let mut partitions =
            Vec::from_iter(session.partitions.values().map(|(requested, _)| read(requested)));
        let ends_wait = |data: &wire::PartitionData| {
            let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
            has_records || data.error_code.is_error() || data.diverging_epoch.end_offset >= 0
        };
        if can_wait && !partitions.iter().any(ends_wait) {
            return None;
        }
        partitions.retain(|data| {
            let ends = Some((data.log_start_offset, data.high_watermark));
            let reported =
                &mut session.partitions.get_mut(&data.partition_index).expect("it was just read").1;
            std::mem::replace(reported, ends) != ends || ends_wait(data)
        });
        let responses = vec![wire::FetchableTopicResponse {
            topic_id: session.topic_id,
            partitions,
            ..Default::default()
        }];
        Some(wire::FetchResponse {
            session_id: i32::from(self.has_fetch_sessions),
            responses,
            ..Default::default()
        })
    }
}
