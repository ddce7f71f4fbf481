//! Read-only queries on a replica: which records a fetch may read, where a leader epoch ends, and which offset
//! matches a timestamp.

use super::epochs::EpochEnd;
use super::leader::{HighWatermarkStatus, LeaderState};
use super::producers::Producers;
use super::{
    AbortedTxn, FetchOutcome, FollowerFetch, LeaderEpochIndex, Replica, ReplicaRole, ReplicaSettings, isr,
};
use crate::ids::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use crate::time::Timestamp;
use crate::{guard, planted};
use highwater_protocol::ErrorCode;

/// The isolation level of a read, which determines whether records of open transactions are visible (KIP-98).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Read all records below the high watermark.
    #[default]
    ReadUncommitted,
    /// Read only records below the last stable offset, which excludes open transactions.
    ReadCommitted,
}

impl Isolation {
    /// Returns the isolation level's code in Kafka requests.
    pub const fn level(self) -> i8 {
        self as i8
    }
}

/// The parameters of a consumer's fetch from one partition: offset, epochs and isolation level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerFetchParams {
    /// The offset of the next record that the consumer wants to read.
    pub offset: Offset,
    /// The leader epoch in the consumer's metadata, used for fencing (KIP-320).
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the last record that the consumer read, used to detect divergence (KIP-595,
    /// KIP-320).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// The isolation level, which decides whether the read ends at the high watermark or at the last stable
    /// offset.
    pub isolation: Isolation,
    /// Whether a follower replica may serve the fetch (KIP-392).
    pub allow_follower: bool,
}

/// The offset up to which a fetch may read a partition, and the partition's offsets to report in the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchBounds {
    /// The exclusive end of the readable range. If it is at or below the fetch offset, there is nothing to read
    /// yet.
    pub end: Offset,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub log_start: Offset,
    /// Set if the reader's last record is not in this log. The fetch then returns no records, and the reader
    /// must rewind to this epoch's end offset (KIP-595).
    pub diverging: Option<EpochEnd>,
}

/// The result of a ListOffsets query, or the log search that is still needed to obtain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListedOffset {
    /// The ListOffsets result is known without reading the log. A field is −1 wherever Kafka returns −1.
    Found {
        /// The timestamp to return, which is −1 for special queries such as earliest and latest.
        timestamp: Timestamp,
        offset: Offset,
        /// The leader epoch of the returned offset, or −1 if it is unknown.
        leader_epoch: LeaderEpoch,
    },
    /// The caller must search the log for the first record at or after `timestamp`. If there is none below
    /// `end`, the response has −1 as timestamp and offset.
    Lookup {
        /// The timestamp to search for.
        timestamp: Timestamp,
        /// The exclusive end of the readable log, which bounds the search.
        end: Offset,
    },
    /// The caller must search the log below `end` for the record with the largest timestamp (KIP-734).
    LookupMaxTimestamp {
        /// The exclusive end of the readable log, which bounds the search.
        end: Offset,
    },
}

/// One producer's state as reported by DescribeProducers (KIP-664).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub id: ProducerId,
    /// The producer's latest epoch.
    pub epoch: ProducerEpoch,
    /// The sequence number of the producer's last record, or −1 if no batch is retained.
    pub last_sequence: Sequence,
    /// The timestamp of the producer's last batch.
    pub last_timestamp: Timestamp,
    /// The first offset of the producer's open transaction, or −1 if it has none.
    pub transaction_start: Offset,
    /// The epoch of the coordinator that wrote the producer's last marker, or −1 if there is no marker.
    pub coordinator_epoch: LeaderEpoch,
}

/// The negative timestamps that have a special meaning in a ListOffsets request.
pub mod special_timestamps {
    /// Requests the end offset.
    pub const LATEST: i64 = -1;
    /// Requests the log start offset.
    pub const EARLIEST: i64 = -2;
    /// Requests the offset of the record with the largest timestamp (KIP-734).
    pub(super) const MAX_TIMESTAMP: i64 = -3;
    /// Requests the first offset on the local disk (KIP-405).
    pub(super) const EARLIEST_LOCAL: i64 = -4;
    /// Requests the last offset in the object store (KIP-1005).
    pub(super) const LATEST_TIERED: i64 = -5;
    /// Requests the first offset that has not been uploaded to the object store yet (KIP-1023).
    pub(super) const EARLIEST_PENDING_UPLOAD: i64 = -6;
}

impl Replica {
    /// Returns the partition to which this replica belongs.
    pub const fn partition(&self) -> TopicPartition {
        self.partition
    }

    /// Returns the replica's current role: leader, follower or offline.
    pub const fn role(&self) -> &ReplicaRole {
        &self.role
    }

    /// Returns the replica's current settings.
    pub const fn settings(&self) -> &ReplicaSettings {
        &self.settings
    }

    /// Returns the leader epoch, or `None` if this replica is not the leader.
    pub const fn leader_epoch(&self) -> Option<LeaderEpoch> {
        match &self.role {
            ReplicaRole::Leader(leader) => Some(leader.leader_epoch),
            ReplicaRole::Follower(_) | ReplicaRole::Offline(_) => None,
        }
    }

    /// Returns the log start offset: the first retained offset, on the local disk or in the object store.
    pub const fn log_start(&self) -> Offset {
        self.log.start
    }

    /// Returns the log end offset, excluding appends that are still in flight.
    pub const fn log_end(&self) -> Offset {
        self.log.end
    }

    /// Returns the offset up to which the log is flushed and would survive a power loss.
    pub const fn flushed_end(&self) -> Offset {
        self.log.flushed
    }

    /// Returns the high watermark: the end of the records that this replica knows to be committed.
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the last stable offset, up to which a `read_committed` consumer may read. The log retains no
    /// record of an open transaction below it.
    pub fn last_stable_offset(&self) -> Offset {
        let open = planted!(StableBeforeOpen, None, self.producers.first_unstable_offset());
        let unstable = open.into_iter().chain(self.unreplicated_transactions.first_offset());
        // Retention may have deleted the start of an open transaction.
        unstable.map(|first| first.max(self.log.start)).fold(self.high_watermark, Offset::min)
    }

    /// Returns the end offset of a read within `bounds`, and the aborted transactions that the reader must
    /// skip. A `read_committed` read ends early if it would span too many aborted transactions.
    pub fn read_end_and_aborted(
        &self,
        params: ConsumerFetchParams,
        bounds: &FetchBounds,
    ) -> (Offset, Vec<AbortedTxn>) {
        if params.isolation == Isolation::ReadUncommitted {
            return (bounds.end, Vec::new());
        }
        let count_max = self.settings.aborted_per_read_max;
        let end = self.producers.aborted().read_end(params.offset, bounds.end, count_max);
        (
            planted!(ReadEndsWithAbortedList, bounds.end, end),
            self.producers.aborted().overlapping(params.offset, end),
        )
    }

    /// Returns the base offset for the next batch: the log end offset including appends in flight.
    pub const fn next_offset(&self) -> Offset {
        self.log.next
    }

    /// Returns the log's leader epoch index.
    pub const fn epochs(&self) -> &LeaderEpochIndex {
        &self.epochs
    }

    /// Returns the producer state, including appends that are still in flight. It matches [`Replica::log_end`]
    /// only while no append is in flight, so use [`Replica::producers_snapshot`] to persist it.
    pub const fn producers(&self) -> &Producers {
        &self.producers
    }

    /// Serializes the producer state for a checkpoint at the log end. Returns `None` while an append is in
    /// flight, or if the replica is permanently offline.
    pub fn producers_snapshot(&self) -> Option<Vec<u8>> {
        let is_settled = self.log.end == self.log.next && !self.is_terminated();
        is_settled.then(|| self.producers.snapshot(self.log.end))
    }

    /// Returns the offset up to which a consumer with this isolation level may currently read.
    pub(crate) fn readable_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset(),
        }
    }

    /// Returns the range that a consumer's fetch may read, or the error to respond with. Checks the leader
    /// epoch first, then divergence, then the offset range.
    pub fn fetch_bounds(&self, params: ConsumerFetchParams) -> Result<FetchBounds, ErrorCode> {
        match (&self.role, params.allow_follower) {
            (ReplicaRole::Follower(follower), true) => {
                check_epoch(params.current_leader_epoch, follower.leader_epoch)?;
            }
            _ => drop(self.check_leader_epoch(params.current_leader_epoch)?),
        }
        let bounds = FetchBounds {
            end: self.readable_end(params.isolation),
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset(),
            log_start: self.log.start,
            diverging: None,
        };
        if let Some(fetched) = params.last_fetched_epoch {
            let end = self.epochs.end_offset_for(fetched, self.log.end);
            if end == EpochEnd::UNDEFINED {
                return Err(ErrorCode::OffsetOutOfRange);
            }
            if end.epoch < fetched || end.end < params.offset {
                return Ok(FetchBounds { diverging: Some(end), ..bounds });
            }
        }
        // An offset between the high watermark and the log end is valid; there is just nothing to read yet
        // (CF-03).
        if params.offset < self.log.start || params.offset > self.log.end {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if params.offset >= bounds.end && self.is_flushing_earlier_epochs() {
            // Clients would take the high watermark for the end of the partition. All of them retry this error.
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if let Some(end) = self.store_fallback_end(params.offset, params.isolation) {
            return Ok(FetchBounds { end: end.min(bounds.end), ..bounds });
        }
        self.limit_to_intact_records(params.offset, params.isolation, bounds)
    }

    /// Whether this is a new leader whose own flush keeps the high watermark below records that an earlier leader may
    /// have acknowledged.
    fn is_flushing_earlier_epochs(&self) -> bool {
        let ReplicaRole::Leader(leader) = &self.role else { return false };
        let needs_flush = self.settings.acks_durable || self.log.unflushed_batches.is_some();
        needs_flush && self.confirmed_end().max(self.high_watermark) < leader.epoch_start
    }

    /// Resolves a ListOffsets query for a timestamp or for a special value such as earliest or latest. Fails if
    /// this replica is not the leader in `current_leader_epoch`, if the special value is unknown, or if the
    /// result depends on a high watermark that a new leader does not know yet (KIP-207).
    pub fn list_offset(
        &self,
        timestamp: i64,
        isolation: Isolation,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<ListedOffset, ErrorCode> {
        let leader_epoch = self.check_leader_epoch(current_leader_epoch)?;
        let found = |offset, leader_epoch| {
            Ok(ListedOffset::Found { timestamp: Timestamp::NONE, offset, leader_epoch })
        };
        let found_with_epoch =
            |offset| found(offset, self.epochs.epoch_of(offset).unwrap_or(LeaderEpoch::NONE));
        let pointer = self.pointer();
        let has_uploaded = pointer.has_records() && pointer.end > self.log.start;
        match timestamp {
            special_timestamps::EARLIEST => found_with_epoch(self.log.start),
            special_timestamps::EARLIEST_LOCAL => found_with_epoch(self.log.local_start),
            special_timestamps::LATEST => found(self.exact_readable_end(isolation)?, leader_epoch),
            special_timestamps::MAX_TIMESTAMP => {
                Ok(ListedOffset::LookupMaxTimestamp { end: self.exact_readable_end(isolation)? })
            }
            special_timestamps::LATEST_TIERED if has_uploaded => {
                found(pointer.end.plus(-1), pointer.last_epoch)
            }
            special_timestamps::EARLIEST_PENDING_UPLOAD if has_uploaded => found_with_epoch(pointer.end),
            special_timestamps::EARLIEST_PENDING_UPLOAD if self.settings.is_tiering_enabled => {
                found_with_epoch(self.log.start)
            }
            special_timestamps::LATEST_TIERED | special_timestamps::EARLIEST_PENDING_UPLOAD => {
                found(Offset(-1), LeaderEpoch::NONE)
            }
            time if time < 0 => Err(ErrorCode::UnsupportedVersion),
            time => Ok(ListedOffset::Lookup {
                timestamp: Timestamp(time),
                end: self.exact_readable_end(isolation)?,
            }),
        }
    }

    /// Returns the first offset that a search by timestamp may return from the log's files, which start at
    /// `storage_start`. The files can still contain deleted records, because
    /// [`AdvanceLogStart`](super::ReplicaEffect::AdvanceLogStart) waits behind a pending append.
    pub fn search_start(&self, storage_start: Offset) -> Offset {
        let is_storage_current = guard!(SearchFromLogStart, storage_start >= self.log.start);
        if is_storage_current { storage_start } else { self.log.start }
    }

    /// Returns the end of the readable log, or OFFSET_NOT_AVAILABLE until the high watermark has reached the
    /// start of the leader's epoch (KIP-207).
    fn exact_readable_end(&self, isolation: Isolation) -> Result<Offset, ErrorCode> {
        match &self.role {
            ReplicaRole::Leader(leader)
                if !guard!(LatestOffsetKnown, leader.high_watermark != HighWatermarkStatus::Unknown) =>
            {
                Err(ErrorCode::OffsetNotAvailable)
            }
            _ => Ok(self.readable_end(isolation)),
        }
    }

    /// Returns the end offset of `epoch` for an OffsetForLeaderEpoch request (KIP-101, KIP-279, KIP-320).
    pub fn epoch_end(
        &self,
        epoch: LeaderEpoch,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<EpochEnd, ErrorCode> {
        self.check_leader_epoch(current_leader_epoch)?;
        Ok(self.epochs.end_offset_for(epoch, self.log.end))
    }

    /// Returns the partition's producers for a DescribeProducers request (KIP-664). Fails unless this replica
    /// is the leader.
    pub fn active_producers(&self) -> Result<Vec<ActiveProducer>, ErrorCode> {
        self.leader()?;
        let active = self.producers.iter().map(|(id, producer)| ActiveProducer {
            id,
            epoch: producer.epoch,
            last_sequence: producer.last_sequence(),
            last_timestamp: producer.last_timestamp,
            transaction_start: producer.open_transaction.unwrap_or(Offset(-1)),
            coordinator_epoch: self
                .producers
                .last_marker(id)
                .map_or(LeaderEpoch::NONE, |marker| marker.transaction_number.coordinator_epoch),
        });
        Ok(active.collect())
    }

    /// Returns the leader epoch. Fails if this replica is not the leader, or if the client specified a
    /// different epoch (KIP-320).
    fn check_leader_epoch(&self, client_epoch: Option<LeaderEpoch>) -> Result<LeaderEpoch, ErrorCode> {
        let leader_epoch = self.leader()?.leader_epoch;
        check_epoch(client_epoch, leader_epoch)?;
        Ok(leader_epoch)
    }

    /// Returns the range that a follower's fetch may read, or the outcome to reply with instead.
    ///
    /// Checks the leader epoch first, then divergence, then the offset range. The follower's progress counts
    /// only if all checks pass. A new leader may still be appending batches that it fetched as a follower, so
    /// offsets up to the end of these appends are in range. Otherwise other followers would truncate records
    /// that the leader counts as replicated a moment later.
    pub fn follower_bounds(&self, fetch: &FollowerFetch) -> Result<FetchBounds, FetchOutcome> {
        let leader = self.leader().map_err(FetchOutcome::rejected)?;
        let FollowerFetch { broker, position, .. } = *fetch;
        if !isr::is_current_epoch(position.leader_epoch, leader.leader_epoch) {
            let is_older = position.leader_epoch < leader.leader_epoch;
            let code = if is_older { ErrorCode::FencedLeaderEpoch } else { ErrorCode::UnknownLeaderEpoch };
            return Err(FetchOutcome::rejected(code));
        }
        if broker == self.broker || !leader.replicas().contains(&broker) {
            // The follower may have newer partition metadata than this leader.
            return Err(FetchOutcome::rejected(ErrorCode::UnknownLeaderEpoch));
        }
        let (log_start, log_end) = (self.log.start, self.log.end);
        if position.last_epoch != LeaderEpoch::NONE {
            let end = self.epochs.end_offset_for(position.last_epoch, log_end);
            let is_diverged = end.epoch < position.last_epoch || end.end < position.offset;
            if end != EpochEnd::UNDEFINED && !guard!(FollowerNotDiverged, !is_diverged) {
                return Err(FetchOutcome::Diverging(end));
            }
        }
        let end_max = planted!(FollowerAheadOfAppend, log_end, self.log.next);
        if position.offset < log_start || position.offset > end_max || position.safe_end > position.offset {
            return Err(FetchOutcome::OutOfRange { log_start, log_end });
        }
        if !guard!(FollowerSkipsNoRecords, !self.skips_records(leader, fetch)) {
            return Err(FetchOutcome::Diverging(EpochEnd { epoch: LeaderEpoch::NONE, end: log_start }));
        }
        if position.offset < self.log.local_start {
            return Err(FetchOutcome::InStore);
        }
        let bounds = FetchBounds {
            end: log_end,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset(),
            log_start,
            diverging: None,
        };
        self.limit_to_intact_records(position.offset, Isolation::ReadUncommitted, bounds)
            .map_err(FetchOutcome::rejected)
    }

    /// Whether a follower's log is empty and starts after the leader's log start, so that the follower would
    /// never fetch the records in between and must reset its log. Such a start may date from before a mirror's
    /// truncation or an unclean election, and an empty log has no leader epoch that would reveal this.
    ///
    /// Returns `false` if the controller may elect the follower and an earlier leader may have deleted those
    /// records.
    fn skips_records(&self, leader: &LeaderState, fetch: &FollowerFetch) -> bool {
        let position = fetch.position;
        let is_empty = position.last_epoch == LeaderEpoch::NONE && position.log_start == position.offset;
        if !is_empty || position.offset <= self.log.start {
            return false;
        }
        // An earlier leader may have deleted more than this leader knows. A replica that moved back below that
        // offset and was elected before it caught up would assign committed offsets again.
        let may_be_deleted = position.offset <= self.high_watermark.max(leader.epoch_start);
        !(may_be_deleted && leader.can_be_elected(fetch.broker))
    }

    /// Returns the replicas that may serve a consumer at `offset`, each with its log end offset: the leader,
    /// and the ISR members that have that offset (KIP-392). The list is empty unless this replica is the
    /// leader.
    pub fn read_replicas(&self, offset: Offset) -> Vec<(BrokerId, Offset)> {
        let ReplicaRole::Leader(leader) = &self.role else { return Vec::new() };
        let mut serving = vec![(self.broker, self.log.end)];
        for (broker, progress) in &leader.isr.followers {
            if leader.isr().contains(broker) && progress.log_start <= offset && offset <= progress.end {
                serving.push((*broker, progress.end));
            }
        }
        serving
    }
}

fn check_epoch(client_epoch: Option<LeaderEpoch>, leader_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
    let client_epoch = client_epoch.filter(|epoch| *epoch >= LeaderEpoch(0)).unwrap_or(leader_epoch);
    if guard!(FetchLeaderEpoch, client_epoch == leader_epoch) {
        Ok(())
    } else if client_epoch < leader_epoch {
        Err(ErrorCode::FencedLeaderEpoch)
    } else {
        Err(ErrorCode::UnknownLeaderEpoch)
    }
}
