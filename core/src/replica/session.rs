//! The leader's side of one follower's fetch session: tracks which partitions have updates, and decides when to
//! reply.
//!
//! The session is not a self-contained state machine: the shell reads the partitions between these calls.
//!
//! ```text
//!  accept_fetch: marks each changed position as new
//!  take_dirty: read each: Input::FollowerFetched for a new position; Input::WatchReplica if no data
//!  record_update: collects results in a SessionScan; a position stays new until its partition records it
//!  finish_scan: reply at once with records, after a linger with only offsets, or empty at the deadline
//!  throttle: over a quota: read the partition again after the throttle time
//! ```
//!
//! Partitions can change during a scan, which visits them one at a time and may be repeated. A partition that
//! rejected a position in the first scan may accept it in the second.
//!
//! A session whose partitions are idle costs only memory and one empty reply per
//! [`ReplicaSessionConfig::wait_max`].

use super::look::{Dirty, Look, Told, Weighed};
use super::message::{FetchOutcome, FetchPosition, PartitionAnswer, ReplicaFetch};
use crate::error_code::ErrorCode;
use crate::fetch::{Answer, FetchPartition, FetchSet, Slot, TopicKey};
use crate::guard;
use crate::ids::{BrokerEpoch, Offset, TopicPartition};
use crate::planted;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use std::time::Duration;

/// The time and size limits for a leader's replies in a follower's fetch session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionConfig {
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

/// The reason why a leader rejects a follower's fetch at the session level. The follower must open a new
/// session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionRefusal {
    /// The session is not open, or the fetch does not have the next sequence number.
    Unknown,
    /// The fetch comes from an older incarnation of the broker or from an older session. The leader sends no
    /// reply.
    Stale,
    /// The session would exceed the maximum number of partitions.
    TooLarge,
}

/// A follower's fetch that the leader has not replied to yet.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    sequence: u64,
    until: Instant,
    /// The time at which a scan first found a new high watermark or log start to report. The linger counts from
    /// here.
    offsets_since: Option<Instant>,
}

/// The leader's state for one follower's fetch session; see the [module](self).
#[derive(Debug)]
pub struct ReplicaSession {
    config: SessionConfig,
    broker_epoch: BrokerEpoch,
    session: u64,
    sequence: u64,
    set: FetchSet,
    /// The offset that the follower has acknowledged, for each partition where it is below the follower's log
    /// end (`highwater.acks.durable`).
    vouched: SortedMap<TopicPartition, Offset>,
    /// The partitions whose leader replica has not yet recorded the follower's latest position.
    fresh: SortedSet<TopicPartition>,
    waiting: Option<Waiting>,
    /// Whether earlier scans found new offsets that have not been sent to the follower yet.
    are_offsets_left: bool,
    /// Whether the next scan is the second scan for a reply, after which the session replies regardless of the
    /// result.
    is_looking_again: bool,
    /// The slots of the partitions that exceed a replication quota. They are read again at `throttled_until`.
    held: Vec<Slot>,
    held_until: Option<Instant>,
    /// The slots of partitions that have left the session, whose watches the shell must remove.
    released: Vec<Slot>,
}

impl ReplicaSession {
    /// Creates a session, which the follower's first fetch will open.
    pub fn new(config: SessionConfig) -> Self {
        let broker_epoch = BrokerEpoch(i64::MIN);
        Self {
            config,
            broker_epoch,
            session: 0,
            sequence: 0,
            set: FetchSet::default(),
            vouched: SortedMap::new(),
            fresh: SortedSet::new(),
            waiting: None,
            are_offsets_left: false,
            is_looking_again: false,
            held: Vec::new(),
            held_until: None,
            released: Vec::new(),
        }
    }

    /// Replaces the session's time and size limits.
    pub fn configure(&mut self, config: SessionConfig) {
        self.config = config;
    }

    /// Returns the follower's broker epoch.
    pub const fn broker_epoch(&self) -> BrokerEpoch {
        self.broker_epoch
    }

    /// Returns the number of partitions in the session.
    pub fn partitions(&self) -> usize {
        self.set.len()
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
    pub fn waiting(&self) -> Option<(u64, u64)> {
        self.waiting.map(|waiting| (self.session, waiting.sequence))
    }

    /// Applies a follower's fetch to the session and makes it the pending fetch.
    ///
    /// If it replaces a pending fetch of the same session, returns that fetch's sequence number. The caller
    /// must send an empty reply for it, so that the follower can distinguish a replaced fetch from a lost
    /// reply.
    pub fn begin(&mut self, now: Instant, fetch: &ReplicaFetch) -> Result<Option<u64>, SessionRefusal> {
        let life = (fetch.broker_epoch, fetch.session);
        let known = (self.broker_epoch, self.session);
        if fetch.sequence == 0 {
            if !guard!(ReplicaSessionSequence, life > known) {
                return Err(SessionRefusal::Stale);
            }
            self.released.extend(self.set.armed().map(|(slot, _)| slot));
            self.set = FetchSet::default();
            self.vouched.clear();
            self.fresh.clear();
            self.held.clear();
            (self.are_offsets_left, self.is_looking_again) = (false, false);
            (self.broker_epoch, self.session) = life;
        } else if life < known {
            return Err(SessionRefusal::Stale);
        } else if !guard!(ReplicaSessionSequence, life == known && fetch.sequence == self.sequence + 1) {
            return Err(SessionRefusal::Unknown);
        }
        self.sequence = fetch.sequence;
        for partition in &fetch.forgotten {
            self.forget(*partition);
        }
        for changed in &fetch.changed {
            let position = &changed.position;
            if position.safe_end < position.offset {
                self.vouched.insert(changed.partition, position.safe_end);
            } else {
                self.vouched.remove(&changed.partition);
            }
            let wanted = self.wanted(changed.partition, position);
            self.set.update(wanted).map_err(|_| SessionRefusal::TooLarge)?;
            self.fresh.insert(changed.partition);
        }
        let offsets_since = self.waiting.and_then(|waiting| waiting.offsets_since);
        let replaced = self.waiting.filter(|_| fetch.sequence > 0).map(|waiting| waiting.sequence);
        let until = now + self.config.wait_max;
        self.waiting = Some(Waiting { sequence: fetch.sequence, until, offsets_since });
        Ok(replaced)
    }

    fn forget(&mut self, partition: TopicPartition) {
        let slot = self.set.forget(&TopicKey::Id(partition.topic_id), partition.partition);
        self.vouched.remove(&partition);
        self.fresh.remove(&partition);
        self.held.retain(|held| Some(*held) != slot);
        self.released.extend(slot);
    }

    /// Removes and returns the slots of partitions that have left the session. The caller must remove their
    /// watches.
    pub(crate) fn take_released(&mut self) -> Vec<Slot> {
        std::mem::take(&mut self.released)
    }

    fn wanted(&self, partition: TopicPartition, position: &FetchPosition) -> FetchPartition {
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

    /// Withholds a partition's records from the follower until `until`, because of a replication quota
    /// (KIP-73). The session reads the partition again at that time, and still reports its offsets in the
    /// meantime.
    pub fn hold(&mut self, slot: Slot, until: Instant) {
        if self.set.arm(slot) {
            self.held.push(slot);
        }
        self.held_until = Some(self.held_until.map_or(until, |at| at.min(until)));
    }

    /// Ends the throttling of a partition and marks it dirty, so that the next read sets a watch on it.
    pub fn unhold(&mut self, slot: Slot) {
        if let Some(at) = self.held.iter().position(|held| *held == slot) {
            self.held.swap_remove(at);
            self.set.wake(slot);
        }
    }

    /// Ends the throttling of all partitions. Called when the replication quota changes.
    pub(crate) fn release_all_held(&mut self) {
        if let Some(until) = self.held_until {
            self.release_held(until);
        }
    }

    /// Ends the throttling of all partitions once the earliest throttle time has expired.
    pub(crate) fn release_held(&mut self, now: Instant) {
        if self.held_until.is_some_and(|until| until <= now) {
            self.held_until = None;
            for slot in std::mem::take(&mut self.held) {
                self.set.wake(slot);
            }
        }
    }

    /// Takes the partitions that may have updates, starting with those that received records least recently.
    pub fn take_dirty(&mut self) -> Vec<Dirty> {
        let dirty = self.set.take_dirty().into_iter();
        let named = dirty.map(|(slot, wanted)| {
            let (partition, mut position) = (partition_of(&wanted), position_of(&wanted));
            if let Some(vouched) = self.vouched.get(&partition) {
                position.safe_end = *vouched;
            }
            Dirty { slot, partition, position, is_new: self.fresh.contains(&partition) }
        });
        named.collect()
    }

    /// Adds the result of reading one partition to `scan`, unless the result contains nothing new for the
    /// follower.
    ///
    /// Only a `Data` outcome means that the partition has recorded the follower's position. A partition that
    /// rejects the fetch may not be led by this broker yet. Its position stays new, because an idle follower
    /// does not send it again.
    pub fn found<T>(&mut self, look: &mut Look<T>, told: Told<T>) {
        let Told { slot, answer, is_cut, .. } = told;
        let has_taken = matches!(answer.outcome, FetchOutcome::Data { .. });
        if planted!(ReplicaPositionTaken, true, has_taken) {
            self.fresh.remove(&answer.partition);
        }
        match answer.outcome {
            FetchOutcome::Data { bytes: 0, high_watermark, log_start } => {
                if !self.has_news(slot, high_watermark, log_start) && !is_cut {
                    self.answer(slot, &answer, is_cut);
                    return;
                }
                look.has_offsets = true;
            }
            _ => look.is_urgent = true,
        }
        look.told.push(told);
    }

    /// Decides, after a scan of all dirty partitions, whether to wait, scan again or reply.
    pub(crate) fn weigh<T>(&mut self, now: Instant, look: Look<T>) -> Weighed<T> {
        if std::mem::take(&mut self.is_looking_again) {
            return Weighed::Reply(look.told);
        }
        if look.has_offsets {
            self.offsets_moved(now);
        }
        if !look.is_urgent && !self.is_due(now) {
            self.are_offsets_left |= !look.told.is_empty();
            return Weighed::Wait;
        }
        if std::mem::take(&mut self.are_offsets_left) {
            self.retake();
            self.is_looking_again = true;
            return Weighed::LookAgain;
        }
        Weighed::Reply(look.told)
    }

    /// Marks the partitions that were read but not included in a reply as dirty again. Called before a rescan,
    /// and when a reply was full.
    pub(crate) fn retake(&mut self) {
        self.set.restart();
    }

    /// Whether a watch is set on the partition in `slot`.
    pub(crate) fn is_armed(&self, slot: Slot) -> bool {
        self.set.is_armed(slot)
    }

    /// Records that a watch was set on the partition in `slot`.
    pub fn arm(&mut self, slot: Slot) {
        self.set.arm(slot);
    }

    /// Marks a partition dirty after its watch has fired or its disk read has completed. A throttled partition
    /// is also read again, and may be throttled again.
    pub fn wake(&mut self, slot: Slot) {
        self.held.retain(|held| *held != slot);
        self.set.wake(slot);
    }

    /// Starts the linger period, unless it is already running, during which new offsets wait for records to
    /// share a reply with.
    fn offsets_moved(&mut self, now: Instant) {
        if let Some(waiting) = &mut self.waiting {
            waiting.offsets_since.get_or_insert(now);
        }
    }

    /// Whether the pending fetch must receive a reply now, even without records.
    pub fn is_due(&self, now: Instant) -> bool {
        self.reply_at().is_some_and(|at| at <= now)
    }

    fn reply_at(&self) -> Option<Instant> {
        let waiting = self.waiting?;
        let offsets = waiting.offsets_since.map(|since| since + self.config.offsets_linger);
        Some(offsets.map_or(waiting.until, |at| at.min(waiting.until)))
    }

    /// Returns the time at which the pending fetch is due or a throttled partition may be read again, whichever
    /// is earlier. Returns `None` if no fetch is pending.
    pub fn next_timeout(&self) -> Option<Instant> {
        let reply_at = self.reply_at()?;
        Some(self.held_until.map_or(reply_at, |until| until.min(reply_at)))
    }

    /// Records a partition's reply as sent. Returns whether the reply contains anything new for the follower.
    ///
    /// Any outcome other than `Data` removes the partition from the session. The follower adds it again with
    /// its new position.
    pub fn answer(&mut self, slot: Slot, answer: &PartitionAnswer, is_cut: bool) -> bool {
        let FetchOutcome::Data { high_watermark, log_start, bytes } = answer.outcome else {
            self.forget(answer.partition);
            return true;
        };
        let bytes = bytes as usize;
        self.set.answer(slot, Answer { bytes, is_cut, is_urgent: false, high_watermark, log_start })
    }

    /// Whether the high watermark or log start differs from the values last sent to the follower for this slot.
    fn has_news(&self, slot: Slot, high_watermark: Offset, log_start: Offset) -> bool {
        self.set.told(slot) != Some((high_watermark, log_start))
    }

    /// Clears the pending fetch after its reply has been sent.
    pub fn replied(&mut self) {
        self.waiting = None;
    }

    /// Panics if the session's state is inconsistent.
    pub fn assert_invariants(&self) {
        self.set.assert_invariants();
        assert!(self.fresh.len() <= self.set.len(), "only partitions in the session have new positions");
    }
}

fn partition_of(wanted: &FetchPartition) -> TopicPartition {
    match wanted.topic {
        TopicKey::Id(topic_id) => TopicPartition { topic_id, partition: wanted.partition },
        TopicKey::Name(_) => unreachable!("replicas fetch by id"),
    }
}

fn position_of(wanted: &FetchPartition) -> FetchPosition {
    FetchPosition {
        leader_epoch: wanted.current_leader_epoch.expect("a replica's fetch has a leader epoch"),
        offset: wanted.fetch_offset,
        safe_end: wanted.fetch_offset,
        last_epoch: wanted.last_fetched_epoch.expect("a replica's fetch has a last fetched epoch"),
        log_start: wanted.log_start_offset,
    }
}

impl SessionRefusal {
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
    fn what_a_follower_does_not_vouch_for_is_not_taken_for_safe() {
        let mut session = ReplicaSession::new(SessionConfig {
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
            session.begin(Instant::ZERO, &fetch(sequence, safe_end)).unwrap();
            let position = session.take_dirty()[0].position;
            assert_eq!((position.offset, position.safe_end), (Offset(10), Offset(safe_end)));
        }
    }

    #[test]
    fn what_is_held_is_read_again_in_time_and_keeps_no_other_waiting() {
        let ms = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut session = ReplicaSession::new(SessionConfig {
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
        let fetch = |sequence, named: &[i32]| ReplicaFetch {
            broker_epoch: BrokerEpoch(1),
            session: 1,
            sequence,
            changed: named
                .iter()
                .map(|index| PartitionFetch { partition: partition(*index), position })
                .collect(),
            forgotten: Vec::new(),
        };
        let answer = |index, bytes| PartitionAnswer {
            partition: partition(index),
            leader_epoch: LeaderEpoch(1),
            offset: Offset(10),
            last_epoch: LeaderEpoch(1),
            outcome: FetchOutcome::Data { high_watermark: Offset(9), log_start: Offset(0), bytes },
        };
        session.begin(ms(0), &fetch(0, &[0, 1])).unwrap();
        let taken = session.take_dirty();
        let slot = |index| {
            taken.iter().find(|dirty| dirty.partition == partition(index)).expect("the partition was dirty").slot
        };
        session.hold(slot(0), ms(200));
        assert!(session.answer(slot(0), &answer(0, 0), false), "the high watermark is new");
        assert!(session.answer(slot(1), &answer(1, 100), false));
        session.replied();
        assert_eq!(session.next_timeout(), None, "no fetch is pending");
        session.begin(ms(10), &fetch(1, &[1])).unwrap();
        session.release_held(ms(10));
        let again: Vec<_> = session.take_dirty().iter().map(|dirty| dirty.partition).collect();
        assert_eq!(again, [partition(1)], "the unthrottled partition is still read");
        assert_eq!(session.next_timeout(), Some(ms(200)));
        assert!(!session.is_due(ms(200)), "the end of a throttle does not make a reply due");
        session.release_held(ms(200));
        let again: Vec<_> = session.take_dirty().iter().map(|dirty| dirty.partition).collect();
        assert_eq!(again, [partition(0)]);
        assert_eq!(session.next_timeout(), Some(ms(510)));
        session.hold(slot(0), ms(900));
        session.unhold(slot(0));
        assert!(!session.is_armed(slot(0)), "an unthrottled partition needs a watch");
        session.release_held(ms(900));
        session.hold(slot(0), ms(950));
        session.wake(slot(0));
        session.arm(slot(0));
        session.release_held(ms(950));
        assert!(session.is_armed(slot(0)), "the newer watch is still set");
        session.assert_invariants();
    }

    #[test]
    fn a_position_stays_new_until_its_partition_has_taken_it() {
        let ms = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut session = ReplicaSession::new(SessionConfig {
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
        let told = |dirty: &Dirty, outcome| Told {
            slot: dirty.slot,
            answer: PartitionAnswer {
                partition: dirty.partition,
                leader_epoch: LeaderEpoch(1),
                offset: Offset(0),
                last_epoch: LeaderEpoch::NONE,
                outcome,
            },
            is_cut: false,
            with: (),
        };
        let data = FetchOutcome::Data { high_watermark: Offset(0), log_start: Offset(0), bytes: 0 };
        let refused = FetchOutcome::refused(ErrorCode::NotLeaderOrFollower);
        // The first partition has only new offsets, so the reply lingers.
        session.begin(ms(0), &fetch(0, 0)).unwrap();
        let first = session.take_dirty()[0];
        assert!(first.is_new);
        session.arm(first.slot);
        let mut look = Look::default();
        session.found(&mut look, told(&first, data));
        assert!(matches!(session.weigh(ms(0), look), Weighed::Wait));
        // This broker does not lead the second partition during the first scan, but does during the rescan.
        session.begin(ms(1), &fetch(1, 1)).unwrap();
        let second = session.take_dirty()[0];
        let mut look = Look::default();
        session.found(&mut look, told(&second, refused));
        assert!(matches!(session.weigh(ms(1), look), Weighed::LookAgain));
        let again = session.take_dirty();
        let is_new = |index| again.iter().find(|dirty| dirty.partition == partition(index)).unwrap().is_new;
        assert_eq!((is_new(0), is_new(1)), (false, true), "the second partition has not recorded the position");
        let mut look = Look::default();
        again.iter().for_each(|dirty| session.found(&mut look, told(dirty, data)));
        let Weighed::Reply(found) = session.weigh(ms(1), look) else { panic!("a reply is due") };
        assert_eq!(found.len(), 2);
        session.retake();
        assert!(session.take_dirty().iter().all(|dirty| !dirty.is_new));
        session.assert_invariants();
    }
}
