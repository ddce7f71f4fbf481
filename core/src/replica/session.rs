//! The leader's side of one follower's fetch session: tracks which partitions have updates, and decides when to
//! reply.
//!
//! The session is not a self-contained state machine: its caller reads the partitions between these calls.
//!
//! - `accept_fetch` marks each changed position as new.
//! - `take_dirty` returns the partitions to read. The caller sends `ReplicaInput::FollowerFetched` for a new
//!   position, and `ReplicaInput::WatchReplica` if the partition has no data.
//! - `record_update` collects the results in a [`SessionScan`]. A position stays new until its partition
//!   records it.
//! - `finish_scan` decides to reply: at once with records, after a short delay with only offsets, or with an
//!   empty reply at the deadline.
//! - `throttle` makes the session read a partition that exceeds a quota again after the throttle time.
//!
//! Partitions can change during a scan, which visits them one at a time and may be repeated. A partition that
//! rejected a position in the first scan may accept it in the second.
//!
//! A session whose partitions are idle costs only memory and one empty reply per
//! [`ReplicaSessionConfig::wait_max`].

use super::message::{FetchOutcome, FetchPosition, PartitionFetchReply, ReplicaFetch};
use super::session_scan::{DirtyPartition, PartitionUpdate, ScanDecision, SessionScan};
use crate::fetch::{FetchPartition, FetchSet, FetchSlot, PartitionFetchResult, TopicKey};
use crate::guard;
use crate::ids::{BrokerEpoch, Offset, TopicPartition};
use crate::planted;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use highwater_protocol::ErrorCode;
use std::time::Duration;

/// The time and size limits for a leader's replies in a follower's fetch session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSessionConfig {
    /// The maximum time for which a fetch stays pending (`replica.fetch.wait.max.ms`).
    pub wait_max: Duration,
    /// How long the leader delays a reply that has only a new high watermark or log start, in case records
    /// arrive to send with it.
    pub offsets_linger: Duration,
    /// The maximum bytes per partition in a reply (`replica.fetch.max.bytes`).
    pub partition_bytes_max: i32,
    /// The maximum bytes in a reply (`replica.fetch.response.max.bytes`). A single batch may exceed it.
    pub response_bytes_max: i32,
}

/// The reason why a leader rejects a follower's entire fetch, before it reads any partition. The follower must
/// open a new session, unless the fetch was merely stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionRejection {
    /// The follower's fetch session is not open, or the fetch does not have the next sequence number.
    Unknown,
    /// The fetch comes from an older incarnation of the broker or from an older session. The leader sends no
    /// reply.
    Stale,
    /// The session would exceed the maximum number of partitions.
    TooLarge,
}

/// A follower's fetch that the leader has not replied to yet.
#[derive(Clone, Copy, Debug)]
struct PendingReplicaFetch {
    sequence: u64,
    deadline: Instant,
    /// The time at which the leader first found a new high watermark or log start to report, or `None` if it
    /// has found none. Without records, the reply is due `offsets_linger` after this time.
    offsets_since: Option<Instant>,
}

/// The leader's state for one follower's fetch session; see the [module](self).
#[derive(Debug)]
pub struct ReplicaSession {
    config: ReplicaSessionConfig,
    broker_epoch: BrokerEpoch,
    session: u64,
    sequence: u64,
    fetch_set: FetchSet,
    /// The flushed end offset that the follower has acknowledged, for each partition where it is below the
    /// follower's log end (`highwater.acks.durable`).
    safe_ends: SortedMap<TopicPartition, Offset>,
    /// The partitions whose leader replica has not yet recorded the follower's latest position.
    new_positions: SortedSet<TopicPartition>,
    pending: Option<PendingReplicaFetch>,
    /// Whether earlier scans of the session's partitions found a new high watermark or log start that has not
    /// been sent to the follower yet.
    has_deferred_offsets: bool,
    /// Whether the leader is reading the session's partitions a second time for the same reply. This read
    /// collects the new high watermarks and log starts that the leader found earlier, but delayed in case
    /// records arrived. The leader then replies regardless of the result.
    is_rescanning: bool,
    /// The slots (indexes into `fetch_set`) of the partitions that exceed a replication quota. The leader reads
    /// these partitions again at `throttled_until`.
    throttled: Vec<FetchSlot>,
    throttled_until: Option<Instant>,
    /// The slots (indexes into `fetch_set`) of the partitions that have left the session. The caller must
    /// cancel its watches, the one-shot notifications of new data, on these partitions.
    released: Vec<FetchSlot>,
}

impl ReplicaSession {
    /// Creates a session, which the follower's first fetch will open.
    pub fn new(config: ReplicaSessionConfig) -> Self {
        let broker_epoch = BrokerEpoch(i64::MIN);
        Self {
            config,
            broker_epoch,
            session: 0,
            sequence: 0,
            fetch_set: FetchSet::default(),
            safe_ends: SortedMap::new(),
            new_positions: SortedSet::new(),
            pending: None,
            has_deferred_offsets: false,
            is_rescanning: false,
            throttled: Vec::new(),
            throttled_until: None,
            released: Vec::new(),
        }
    }

    /// Replaces the session's time and size limits.
    pub fn configure(&mut self, config: ReplicaSessionConfig) {
        self.config = config;
    }

    /// Returns the follower's broker epoch.
    pub const fn broker_epoch(&self) -> BrokerEpoch {
        self.broker_epoch
    }

    /// Returns the number of partitions in the session.
    pub fn partition_count(&self) -> usize {
        self.fetch_set.len()
    }

    /// Returns the maximum bytes per partition in a reply.
    pub(crate) const fn partition_bytes_max(&self) -> i32 {
        self.config.partition_bytes_max
    }

    /// Returns the maximum bytes in a reply.
    pub(crate) const fn response_bytes_max(&self) -> i32 {
        self.config.response_bytes_max
    }

    /// Returns the session id and sequence number of the pending fetch, if there is one.
    pub fn pending_fetch(&self) -> Option<(u64, u64)> {
        self.pending.map(|pending| (self.session, pending.sequence))
    }

    /// Applies a follower's fetch to the session and makes it the pending fetch.
    ///
    /// If it replaces a pending fetch of the same session, returns that fetch's sequence number. The caller
    /// must send an empty reply for it, so that the follower can distinguish a replaced fetch from a lost
    /// reply.
    pub fn accept_fetch(
        &mut self,
        now: Instant,
        fetch: &ReplicaFetch,
    ) -> Result<Option<u64>, SessionRejection> {
        let incoming = (fetch.broker_epoch, fetch.session);
        let current = (self.broker_epoch, self.session);
        if fetch.sequence == 0 {
            if !guard!(ReplicaSessionSequence, incoming > current) {
                return Err(SessionRejection::Stale);
            }
            self.released.extend(self.fetch_set.armed().map(|(slot, _)| slot));
            self.fetch_set = FetchSet::default();
            self.safe_ends.clear();
            self.new_positions.clear();
            self.throttled.clear();
            (self.has_deferred_offsets, self.is_rescanning) = (false, false);
            (self.broker_epoch, self.session) = incoming;
        } else if incoming < current {
            return Err(SessionRejection::Stale);
        } else if !guard!(ReplicaSessionSequence, incoming == current && fetch.sequence == self.sequence + 1)
        {
            return Err(SessionRejection::Unknown);
        }
        self.sequence = fetch.sequence;
        for partition in &fetch.forgotten {
            self.remove_partition(*partition);
        }
        for changed in &fetch.changed {
            let position = &changed.position;
            if position.safe_end < position.offset {
                self.safe_ends.insert(changed.partition, position.safe_end);
            } else {
                self.safe_ends.remove(&changed.partition);
            }
            let entry = self.to_fetch_partition(changed.partition, position);
            self.fetch_set.update(entry).map_err(|_| SessionRejection::TooLarge)?;
            self.new_positions.insert(changed.partition);
        }
        let offsets_since = self.pending.and_then(|pending| pending.offsets_since);
        let replaced = self.pending.filter(|_| fetch.sequence > 0).map(|pending| pending.sequence);
        let deadline = now + self.config.wait_max;
        self.pending = Some(PendingReplicaFetch { sequence: fetch.sequence, deadline, offsets_since });
        Ok(replaced)
    }

    fn remove_partition(&mut self, partition: TopicPartition) {
        let slot = self.fetch_set.forget(&TopicKey::Id(partition.topic_id), partition.partition);
        self.safe_ends.remove(&partition);
        self.new_positions.remove(&partition);
        self.throttled.retain(|throttled| Some(*throttled) != slot);
        self.released.extend(slot);
    }

    /// Removes and returns the slots that identified the partitions that have left the session. The caller must
    /// cancel its watches, the one-shot notifications of new data, on these partitions.
    pub(crate) fn take_released(&mut self) -> Vec<FetchSlot> {
        std::mem::take(&mut self.released)
    }

    fn to_fetch_partition(&self, partition: TopicPartition, position: &FetchPosition) -> FetchPartition {
        FetchPartition {
            topic: TopicKey::Id(partition.topic_id),
            partition: partition.partition,
            fetch_offset: position.offset,
            current_leader_epoch: Some(position.leader_epoch),
            last_fetched_epoch: Some(position.last_epoch),
            log_start_offset: position.log_start,
            partition_bytes_max: self.config.partition_bytes_max,
        }
    }

    /// Withholds the records of the partition in `slot` from the follower, because of a replication quota
    /// (KIP-73). The session reads the partition again at `until`, or earlier if another partition's throttle
    /// ends first. It still reports the partition's offsets in the meantime.
    pub fn throttle(&mut self, slot: FetchSlot, until: Instant) {
        if self.fetch_set.arm(slot) {
            self.throttled.push(slot);
        }
        self.throttled_until = Some(self.throttled_until.map_or(until, |at| at.min(until)));
    }

    /// Ends the throttling of the partition in `slot`, if it is throttled, and marks it to be read again. That
    /// read registers a watch for new data.
    pub fn unthrottle(&mut self, slot: FetchSlot) {
        if let Some(index) = self.throttled.iter().position(|throttled| *throttled == slot) {
            self.throttled.swap_remove(index);
            self.fetch_set.wake(slot);
        }
    }

    /// Ends the throttling of all partitions. Called when the replication quota changes.
    pub(crate) fn unthrottle_all(&mut self) {
        if let Some(until) = self.throttled_until {
            self.unthrottle_expired(until);
        }
    }

    /// Ends the throttling of all partitions once the earliest throttle time has expired.
    pub(crate) fn unthrottle_expired(&mut self, now: Instant) {
        if self.throttled_until.is_some_and(|until| until <= now) {
            self.throttled_until = None;
            for slot in std::mem::take(&mut self.throttled) {
                self.fetch_set.wake(slot);
            }
        }
    }

    /// Returns the partitions that may have updates and must be read, starting with those that received records
    /// least recently, and clears their dirty marks.
    pub fn take_dirty(&mut self) -> Vec<DirtyPartition> {
        let dirty = self.fetch_set.take_dirty().into_iter();
        let partitions = dirty.map(|(slot, entry)| {
            let (partition, mut position) = (partition_of(&entry), position_of(&entry));
            if let Some(safe_end) = self.safe_ends.get(&partition) {
                position.safe_end = *safe_end;
            }
            DirtyPartition { slot, partition, position, is_new: self.new_positions.contains(&partition) }
        });
        partitions.collect()
    }

    /// Adds the result of reading one partition to `scan`, unless the result contains nothing new for the
    /// follower.
    ///
    /// Only a `Data` outcome means that the leader replica has recorded the follower's fetch position. After
    /// any other outcome, a second scan passes the position to the replica again: this broker may have become
    /// its leader in the meantime, and an idle follower does not resend its position.
    pub fn record_update<T>(&mut self, scan: &mut SessionScan<T>, update: PartitionUpdate<T>) {
        let PartitionUpdate { slot, reply, has_more, .. } = update;
        let is_recorded = matches!(reply.outcome, FetchOutcome::Data { .. });
        if planted!(ReplicaPositionTaken, true, is_recorded) {
            self.new_positions.remove(&reply.partition);
        }
        match reply.outcome {
            FetchOutcome::Data { bytes: 0, high_watermark, log_start } => {
                if !self.has_new_offsets(slot, high_watermark, log_start) && !has_more {
                    self.record_reply(slot, &reply, has_more);
                    return;
                }
                scan.has_offsets = true;
            }
            _ => scan.is_urgent = true,
        }
        scan.updates.push(update);
    }

    /// Decides whether the leader replies to the follower's pending fetch now, given the partition updates
    /// collected in `scan`. The fetch keeps waiting if there are no records or errors and no reply is due yet.
    /// If earlier scans found new high watermarks or log starts that are still unsent, the caller must first
    /// read those partitions again.
    pub(crate) fn finish_scan<T>(&mut self, now: Instant, scan: SessionScan<T>) -> ScanDecision<T> {
        if std::mem::take(&mut self.is_rescanning) {
            return ScanDecision::Reply(scan.updates);
        }
        if scan.has_offsets {
            self.start_offsets_linger(now);
        }
        if !scan.is_urgent && !self.is_due(now) {
            self.has_deferred_offsets |= !scan.updates.is_empty();
            return ScanDecision::Wait;
        }
        if std::mem::take(&mut self.has_deferred_offsets) {
            self.requeue_unreplied();
            self.is_rescanning = true;
            return ScanDecision::Rescan;
        }
        ScanDecision::Reply(scan.updates)
    }

    /// Marks the partitions that were read but not included in a reply to be read again. Called before a second
    /// scan for the same reply, and when a reply was full.
    pub(crate) fn requeue_unreplied(&mut self) {
        self.fetch_set.restart();
    }

    /// Whether the partition in `slot` needs no further watch for new data, because it already has one or is
    /// throttled.
    pub(crate) fn is_armed(&self, slot: FetchSlot) -> bool {
        self.fetch_set.is_armed(slot)
    }

    /// Records that the caller has registered a watch for new data on the partition in `slot`.
    pub fn arm(&mut self, slot: FetchSlot) {
        self.fetch_set.arm(slot);
    }

    /// Marks a partition to be read again after its watch for new data has fired or its disk read has
    /// completed. A throttled partition is also read again, and may be throttled again.
    pub fn wake(&mut self, slot: FetchSlot) {
        self.throttled.retain(|throttled| *throttled != slot);
        self.fetch_set.wake(slot);
    }

    /// Starts the period (`offsets_linger`) for which a new high watermark or log start waits for records to
    /// share a reply with, unless that period is already running.
    fn start_offsets_linger(&mut self, now: Instant) {
        if let Some(pending) = &mut self.pending {
            pending.offsets_since.get_or_insert(now);
        }
    }

    /// Whether the pending fetch must receive a reply now, even without records.
    pub fn is_due(&self, now: Instant) -> bool {
        self.reply_at().is_some_and(|at| at <= now)
    }

    fn reply_at(&self) -> Option<Instant> {
        let pending = self.pending?;
        let offsets = pending.offsets_since.map(|since| since + self.config.offsets_linger);
        Some(offsets.map_or(pending.deadline, |at| at.min(pending.deadline)))
    }

    /// Returns the time at which the pending fetch is due or a throttled partition may be read again, whichever
    /// is earlier. Returns `None` if no fetch is pending.
    pub fn next_timeout(&self) -> Option<Instant> {
        let reply_at = self.reply_at()?;
        Some(self.throttled_until.map_or(reply_at, |until| until.min(reply_at)))
    }

    /// Records that the leader sends `reply` for the partition in `slot`. Returns whether the reply contains
    /// anything new for the follower. `has_more` means that further batches did not fit into the reply, so the
    /// next fetch must read the partition again.
    ///
    /// Any outcome other than `Data` removes the partition from the session. The follower adds it again with
    /// its new position.
    pub fn record_reply(&mut self, slot: FetchSlot, reply: &PartitionFetchReply, has_more: bool) -> bool {
        let FetchOutcome::Data { high_watermark, log_start, bytes } = reply.outcome else {
            self.remove_partition(reply.partition);
            return true;
        };
        let bytes = bytes as usize;
        self.fetch_set.record_result(
            slot,
            PartitionFetchResult {
                bytes,
                has_omitted_records: has_more,
                is_urgent: false,
                high_watermark,
                log_start,
            },
        )
    }

    /// Whether the high watermark or log start differs from the values last sent to the follower for this slot.
    fn has_new_offsets(&self, slot: FetchSlot, high_watermark: Offset, log_start: Offset) -> bool {
        self.fetch_set.last_sent_offsets(slot) != Some((high_watermark, log_start))
    }

    /// Clears the pending fetch after its reply has been sent.
    pub fn complete_fetch(&mut self) {
        self.pending = None;
    }

    /// Panics if the session's state is inconsistent.
    pub fn assert_invariants(&self) {
        self.fetch_set.assert_invariants();
        assert!(
            self.new_positions.len() <= self.fetch_set.len(),
            "only partitions in the session have new positions"
        );
    }
}

fn partition_of(entry: &FetchPartition) -> TopicPartition {
    match entry.topic {
        TopicKey::Id(topic_id) => TopicPartition { topic_id, partition: entry.partition },
        TopicKey::Name(_) => unreachable!("replicas fetch by id"),
    }
}

fn position_of(entry: &FetchPartition) -> FetchPosition {
    FetchPosition {
        leader_epoch: entry.current_leader_epoch.expect("a replica's fetch has a leader epoch"),
        offset: entry.fetch_offset,
        safe_end: entry.fetch_offset,
        last_epoch: entry.last_fetched_epoch.expect("a replica's fetch has a last fetched epoch"),
        log_start: entry.log_start_offset,
    }
}

impl SessionRejection {
    /// Returns the Kafka error code that corresponds to this rejection, for log messages.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Unknown => ErrorCode::FetchSessionIdNotFound,
            Self::Stale => ErrorCode::InvalidFetchSessionEpoch,
            Self::TooLarge => ErrorCode::InvalidRequest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::message::PartitionFetch;
    use super::*;
    use crate::ids::{LeaderEpoch, PartitionIndex, TopicId};

    #[test]
    fn safe_end_below_the_fetch_offset_is_preserved() {
        let mut session = ReplicaSession::new(ReplicaSessionConfig {
            wait_max: Duration::from_millis(500),
            offsets_linger: Duration::ZERO,
            partition_bytes_max: 1 << 20,
            response_bytes_max: 1 << 20,
        });
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let fetch = |sequence, safe_end| {
            let position = FetchPosition {
                leader_epoch: LeaderEpoch(1),
                offset: Offset(10),
                safe_end: Offset(safe_end),
                last_epoch: LeaderEpoch(1),
                log_start: Offset(0),
            };
            let changed = vec![PartitionFetch { partition, position }];
            let broker_epoch = BrokerEpoch(1);
            ReplicaFetch { broker_epoch, session: 1, sequence, changed, forgotten: Vec::new() }
        };
        for (sequence, safe_end) in [(0, 4), (1, 7), (2, 10)] {
            session.accept_fetch(Instant::ZERO, &fetch(sequence, safe_end)).unwrap();
            let position = session.take_dirty()[0].position;
            assert_eq!((position.offset, position.safe_end), (Offset(10), Offset(safe_end)));
        }
    }

    #[test]
    fn throttled_partition_is_reread_on_time_and_does_not_block_others() {
        let ms = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut session = ReplicaSession::new(ReplicaSessionConfig {
            wait_max: Duration::from_millis(500),
            offsets_linger: Duration::from_millis(5),
            partition_bytes_max: 1 << 20,
            response_bytes_max: 1 << 20,
        });
        let partition =
            |index| TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) };
        let position = FetchPosition {
            leader_epoch: LeaderEpoch(1),
            offset: Offset(10),
            safe_end: Offset(10),
            last_epoch: LeaderEpoch(1),
            log_start: Offset(0),
        };
        let fetch = |sequence, indexes: &[i32]| ReplicaFetch {
            broker_epoch: BrokerEpoch(1),
            session: 1,
            sequence,
            changed: indexes
                .iter()
                .map(|index| PartitionFetch { partition: partition(*index), position })
                .collect(),
            forgotten: Vec::new(),
        };
        let reply = |index, bytes| PartitionFetchReply {
            partition: partition(index),
            leader_epoch: LeaderEpoch(1),
            offset: Offset(10),
            last_epoch: LeaderEpoch(1),
            outcome: FetchOutcome::Data { high_watermark: Offset(9), log_start: Offset(0), bytes },
        };
        session.accept_fetch(ms(0), &fetch(0, &[0, 1])).unwrap();
        let taken = session.take_dirty();
        let slot = |index| {
            taken
                .iter()
                .find(|dirty| dirty.partition == partition(index))
                .expect("the partition was dirty")
                .slot
        };
        session.throttle(slot(0), ms(200));
        assert!(session.record_reply(slot(0), &reply(0, 0), false), "the high watermark is new");
        assert!(session.record_reply(slot(1), &reply(1, 100), false));
        session.complete_fetch();
        assert_eq!(session.next_timeout(), None, "no fetch is pending");
        session.accept_fetch(ms(10), &fetch(1, &[1])).unwrap();
        session.unthrottle_expired(ms(10));
        let again: Vec<_> = session.take_dirty().iter().map(|dirty| dirty.partition).collect();
        assert_eq!(again, [partition(1)], "the unthrottled partition is still read");
        assert_eq!(session.next_timeout(), Some(ms(200)));
        assert!(!session.is_due(ms(200)), "the end of a throttle does not make a reply due");
        session.unthrottle_expired(ms(200));
        let again: Vec<_> = session.take_dirty().iter().map(|dirty| dirty.partition).collect();
        assert_eq!(again, [partition(0)]);
        assert_eq!(session.next_timeout(), Some(ms(510)));
        session.throttle(slot(0), ms(900));
        session.unthrottle(slot(0));
        assert!(!session.is_armed(slot(0)), "an unthrottled partition needs a watch");
        session.unthrottle_expired(ms(900));
        session.throttle(slot(0), ms(950));
        session.wake(slot(0));
        session.arm(slot(0));
        session.unthrottle_expired(ms(950));
        assert!(session.is_armed(slot(0)), "the newer watch is still set");
        session.assert_invariants();
    }

    #[test]
    fn position_stays_new_until_the_partition_records_it() {
        let ms = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut session = ReplicaSession::new(ReplicaSessionConfig {
            wait_max: Duration::from_millis(500),
            offsets_linger: Duration::from_millis(5),
            partition_bytes_max: 1 << 20,
            response_bytes_max: 1 << 20,
        });
        let partition =
            |index| TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) };
        let position = FetchPosition {
            leader_epoch: LeaderEpoch(1),
            offset: Offset(0),
            safe_end: Offset(0),
            last_epoch: LeaderEpoch::NONE,
            log_start: Offset(0),
        };
        let fetch = |sequence, index| {
            let changed = vec![PartitionFetch { partition: partition(index), position }];
            ReplicaFetch {
                broker_epoch: BrokerEpoch(1),
                session: 1,
                sequence,
                changed,
                forgotten: Vec::new(),
            }
        };
        let update = |dirty: &DirtyPartition, outcome| PartitionUpdate {
            slot: dirty.slot,
            reply: PartitionFetchReply {
                partition: dirty.partition,
                leader_epoch: LeaderEpoch(1),
                offset: Offset(0),
                last_epoch: LeaderEpoch::NONE,
                outcome,
            },
            has_more: false,
            batches: (),
        };
        let data = FetchOutcome::Data { high_watermark: Offset(0), log_start: Offset(0), bytes: 0 };
        let rejected = FetchOutcome::rejected(ErrorCode::NotLeaderOrFollower);
        // The first partition has only new offsets, so the reply lingers.
        session.accept_fetch(ms(0), &fetch(0, 0)).unwrap();
        let first = session.take_dirty()[0];
        assert!(first.is_new);
        session.arm(first.slot);
        let mut scan = SessionScan::default();
        session.record_update(&mut scan, update(&first, data));
        assert!(matches!(session.finish_scan(ms(0), scan), ScanDecision::Wait));
        // This broker does not lead the second partition during the first scan, but does during the rescan.
        session.accept_fetch(ms(1), &fetch(1, 1)).unwrap();
        let second = session.take_dirty()[0];
        let mut scan = SessionScan::default();
        session.record_update(&mut scan, update(&second, rejected));
        assert!(matches!(session.finish_scan(ms(1), scan), ScanDecision::Rescan));
        let again = session.take_dirty();
        let is_new = |index| again.iter().find(|dirty| dirty.partition == partition(index)).unwrap().is_new;
        assert_eq!(
            (is_new(0), is_new(1)),
            (false, true),
            "the second partition has not recorded the position"
        );
        let mut scan = SessionScan::default();
        again.iter().for_each(|dirty| session.record_update(&mut scan, update(dirty, data)));
        let ScanDecision::Reply(updates) = session.finish_scan(ms(1), scan) else { panic!("a reply is due") };
        assert_eq!(updates.len(), 2);
        session.requeue_unreplied();
        assert!(session.take_dirty().iter().all(|dirty| !dirty.is_new));
        session.assert_invariants();
    }
}
