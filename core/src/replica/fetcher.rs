//! The follower's side of replication. A broker has one [`ReplicaFetcher`] per leader broker, which fetches all
//! partitions that it follows from that leader.
//!
//! One fetch at a time waits at the leader. The shell passes each partition's reply to its replica and reports
//! the resulting changes ([`FetcherInput::Changed`]). The next fetch lists only the positions that moved. A
//! change with another cause, such as a new leader or the completion of a slow write, does not wait for the
//! reply: a newer fetch replaces the waiting one.
//!
//! The leader replies to every fetch, even a replaced one, and never repeats information that it has sent. If
//! an earlier reply is still missing shortly after a later one arrives, information may be lost, so the fetcher
//! starts a new session. It also does so if it dropped a stale partition reply that carried a newer high
//! watermark or log start, and no later reply delivers those offsets.
//!
//! Idle partitions cost nothing per fetch. The fetcher checks that a reply still matches the partition's
//! position. [`super::Replica`] checks this again, and alone decides which batches to append.
//! `PartitionFetchPhase` lists the states and transitions of each partition.

use super::message::{
    FETCH_PARTITIONS_MAX, FetchOutcome, FetchPosition, PartitionFetch, PartitionFetchReply, ReplicaFetch,
    ReplicaFetchBody, ReplicaFetchReply,
};
use crate::guard;
use crate::ids::{BrokerEpoch, LeaderEpoch, Offset, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Instant, Now};
use std::collections::VecDeque;
use std::time::Duration;

/// The timeout and backoff settings of a [`ReplicaFetcher`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetcherConfig {
    /// How long the fetcher waits for a reply before it abandons the session. Must exceed the time for which
    /// the leader may park a fetch.
    pub response_timeout: Duration,
    /// The maximum backoff for a partition whose fetch was rejected, and for an unreachable leader
    /// (`replica.fetch.backoff.ms`). The first backoff is short, because a new leader may simply not have
    /// learned of its election yet.
    pub backoff_max: Duration,
}

/// How long the fetcher still waits for a fetch reply after a later reply has arrived. A connection preserves
/// order, so the earlier reply is lost unless it travels over another connection.
const OVERTAKEN_REPLY_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the fetcher waits for a high watermark and log start that it missed by discarding a stale fetch
/// reply. After this time, the next reply makes it start a new session, so that the leader sends them again.
/// The next write delivers them anyway, so only idle partitions reach this timeout.
const MISSED_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// The backoff after the first failure. It doubles with each consecutive failure.
const BACKOFF_MIN: Duration = Duration::from_millis(20);

/// An event that a [`ReplicaFetcher`] handles.
#[derive(Debug)]
pub enum FetcherInput {
    /// The fetch state of these partitions has changed. After each reply that produced
    /// [`FetcherEffect::Deliver`] effects, the caller must send this input with the outcome of each delivery.
    Changed(Vec<FetchPartitionChange>),
    /// A fetch reply arrived from the leader.
    Reply(ReplicaFetchReply),
    /// The fetch request could not be sent to the leader. The fetcher opens a new session after a backoff.
    SendFailed,
    /// A connection to the leader has been established. The fetcher opens a new session at once.
    LinkUp,
    /// A connection to the leader broke, so requests and replies in flight may be lost. The fetcher opens a new
    /// session.
    LinkReset,
    /// The replication quota has changed, so the fetcher resumes all paused partitions.
    Resume,
    /// This broker has registered again or was unfenced. The fetcher starts a new session, which sends all
    /// partitions to the leader.
    Registered(BrokerEpoch),
}

/// A change in the fetch state of one partition, which the broker reports to its [`ReplicaFetcher`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchPartitionChange {
    /// Start or continue to fetch the partition from this leader, at `position`.
    Follow {
        partition: TopicPartition,
        /// The position at which the follower's log ends.
        position: FetchPosition,
    },
    /// The partition's position has moved. Ignored unless the fetcher still follows the partition in the same
    /// leader epoch.
    Moved {
        partition: TopicPartition,
        /// The position at which the follower's log now ends.
        position: FetchPosition,
    },
    /// Stop fetching the partition from this leader.
    Unfollow { partition: TopicPartition },
    /// The partition's replica has no new position for this fetcher after a fetch reply was delivered to it.
    /// The replica is still waiting for its disk, or no longer follows this leader. A later change will report
    /// its state.
    Busy { partition: TopicPartition },
    /// The partition's replica could not apply the fetch reply that was delivered to it. The fetcher retries
    /// the partition after a backoff.
    Failed { partition: TopicPartition },
    /// The partition is throttled and the replication quota is exhausted (KIP-73). The fetcher pauses this
    /// partition and continues with the others. It ignores this change while the partition's replica is
    /// processing a fetch reply.
    Throttled {
        partition: TopicPartition,
        /// The earliest time at which the partition may be fetched again.
        until: Instant,
    },
}

impl FetchPartitionChange {
    /// Returns the partition that the change applies to.
    pub const fn partition(&self) -> TopicPartition {
        match self {
            Self::Follow { partition, .. }
            | Self::Moved { partition, .. }
            | Self::Unfollow { partition }
            | Self::Busy { partition }
            | Self::Failed { partition }
            | Self::Throttled { partition, .. } => *partition,
        }
    }
}

/// An action that a [`ReplicaFetcher`] requests from its caller, which performs all I/O.
#[derive(Debug)]
pub enum FetcherEffect {
    /// Send this fetch request to the leader.
    Send(ReplicaFetch),
    /// Pass this reply to its partition's replica. After all deliveries of one fetch reply, report their
    /// outcomes in one [`FetcherInput::Changed`].
    Deliver {
        /// The leader's reply for one partition, which is never a rejection.
        partition_reply: PartitionFetchReply,
        /// The index of this partition's batches among the payload parts that follow the fetch reply, or `None`
        /// if the partition has no batches.
        payload_index: Option<usize>,
    },
}

/// The phase of one followed partition in the fetch cycle.
///
/// Transitions:
///
/// - `Changed` becomes `InSession` when a fetch sends the position.
/// - `InSession` becomes `Delivered` after a reply with data, `Paused` after a rejection, and
///   `DeliveredNeedsResend` after any other reply.
/// - `Delivered` becomes `DeliveredNeedsResend` if the replica reports that it is busy.
/// - A new position moves any phase to `Changed`. An unchanged position moves `Delivered` to `InSession`,
///   `DeliveredNeedsResend` to `Paused`, and `DeliveredInClosedSession` to `Changed`.
/// - Closing the session moves `InSession` to `Changed`, and `Delivered` to `DeliveredInClosedSession`.
/// - A failure or a throttle leads to `Paused`, which becomes `Changed` when the pause ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartitionFetchPhase {
    /// The next fetch must send the partition's position to the leader.
    Changed,
    /// The partition's current position has been sent in the open fetch session.
    InSession,
    /// The partition's replica is processing a fetch reply, and the partition remains in the leader's fetch
    /// session.
    Delivered,
    /// The partition's replica is processing a fetch reply, and the partition leaves the leader's fetch
    /// session. Its position must be sent again: immediately if it moves, and otherwise after a backoff.
    DeliveredNeedsResend,
    /// The partition's replica is processing a reply from a fetch session that has since been closed. The
    /// position must be sent again even if it does not move.
    DeliveredInClosedSession,
    /// The partition is not fetched before this time, because of a backoff or a throttle.
    Paused(Instant),
}

/// The fetcher's state for one partition that it follows.
#[derive(Clone, Copy, Debug)]
struct FollowedPartition {
    position: FetchPosition,
    phase: PartitionFetchPhase,
    /// The number of backoffs since the partition's fetch position last moved or was resent after a closed
    /// session. It determines the length of the next backoff.
    failures: u32,
    /// The leader's high watermark and log start in the last fetch reply that was delivered to the partition's
    /// replica.
    delivered_offsets: LeaderOffsets,
}

/// The leader's high watermark and log start offset, which the leader sends only when they have changed.
#[derive(Clone, Copy, Debug)]
struct LeaderOffsets {
    high_watermark: Offset,
    log_start: Offset,
}

impl LeaderOffsets {
    const NONE: Self = Self { high_watermark: Offset::ZERO, log_start: Offset::ZERO };

    const fn from_outcome(outcome: FetchOutcome) -> Option<Self> {
        let FetchOutcome::Data { high_watermark, log_start, .. } = outcome else { return None };
        Some(Self { high_watermark, log_start })
    }

    fn covers(self, other: Self) -> bool {
        self.high_watermark >= other.high_watermark && self.log_start >= other.log_start
    }
}

/// The state machine that fetches, in one fetch session, all partitions that this broker follows from one
/// leader. See the [module](self).
#[derive(Debug)]
pub struct ReplicaFetcher {
    config: FetcherConfig,
    broker_epoch: BrokerEpoch,
    session: u64,
    /// The sequence number of the next fetch, or `None` while no session is open.
    sequence: Option<u64>,
    /// The sequence number of each fetch in flight, and the deadline after which its reply counts as lost.
    in_flight: VecDeque<(u64, Instant)>,
    /// The time before which no fetch is sent, because the previous one could not be sent. `None` if there is
    /// no such backoff.
    retry_at: Option<Instant>,
    failures: u32,
    partitions: SortedMap<TopicPartition, FollowedPartition>,
    changed: SortedSet<TopicPartition>,
    /// The partitions that the next fetch must remove from the leader's session.
    forgotten: SortedSet<TopicPartition>,
    paused: SortedSet<(Instant, TopicPartition)>,
    /// For each partition, the leader's high watermark and log start that arrived only in a reply that was
    /// dropped as stale, and their arrival time. The leader does not resend them, so the fetcher opens a new
    /// session unless a later reply delivers them.
    missed_offsets: SortedMap<TopicPartition, (LeaderOffsets, Instant)>,
}

/// Returns the value above which the session ids for `broker_epoch` start. The ids exceed those of earlier
/// broker epochs, so a late reply to a previous process never matches a session of this one. Each broker epoch
/// has about a million ids.
const fn session_id_base(broker_epoch: BrokerEpoch) -> u64 {
    if broker_epoch.0 < 0 { 0 } else { (broker_epoch.0 as u64) << 20 }
}

impl ReplicaFetcher {
    /// Creates a fetcher without partitions. Session ids must increase across the fetchers of one broker epoch,
    /// so `session` is the highest id that this process has used with this leader, or 0.
    pub fn new(config: FetcherConfig, broker_epoch: BrokerEpoch, session: u64) -> Self {
        Self {
            config,
            broker_epoch,
            session: session.max(session_id_base(broker_epoch)),
            sequence: None,
            in_flight: VecDeque::new(),
            retry_at: None,
            failures: 0,
            partitions: SortedMap::new(),
            changed: SortedSet::new(),
            forgotten: SortedSet::new(),
            paused: SortedSet::new(),
            missed_offsets: SortedMap::new(),
        }
    }

    /// Returns the number of partitions that this fetcher follows.
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// Iterates over the partitions that this fetcher follows.
    pub fn followed_partitions(&self) -> impl Iterator<Item = TopicPartition> + '_ {
        self.partitions.keys().copied()
    }

    /// Returns the last reported fetch position of a partition, or `None` if this fetcher does not follow it.
    pub fn position(&self, partition: TopicPartition) -> Option<FetchPosition> {
        self.partitions.get(&partition).map(|entry| entry.position)
    }

    /// Returns the id of the latest fetch session.
    pub const fn session(&self) -> u64 {
        self.session
    }

    fn set_phase(&mut self, partition: TopicPartition, phase: PartitionFetchPhase) {
        let entry = self.partitions.get_mut(&partition).expect("only followed partitions have a phase");
        let before = std::mem::replace(&mut entry.phase, phase);
        self.leave_phase(partition, before);
        match phase {
            PartitionFetchPhase::Changed => {
                self.changed.insert(partition);
            }
            PartitionFetchPhase::Paused(until) => {
                self.paused.insert((until, partition));
            }
            PartitionFetchPhase::InSession
            | PartitionFetchPhase::Delivered
            | PartitionFetchPhase::DeliveredNeedsResend
            | PartitionFetchPhase::DeliveredInClosedSession => {}
        }
    }

    fn leave_phase(&mut self, partition: TopicPartition, phase: PartitionFetchPhase) {
        match phase {
            PartitionFetchPhase::Changed => {
                self.changed.remove(&partition);
            }
            PartitionFetchPhase::Paused(until) => {
                self.paused.remove(&(until, partition));
            }
            PartitionFetchPhase::InSession
            | PartitionFetchPhase::Delivered
            | PartitionFetchPhase::DeliveredNeedsResend
            | PartitionFetchPhase::DeliveredInClosedSession => {}
        }
    }

    fn apply_change(&mut self, now: Instant, change: FetchPartitionChange) {
        match change {
            FetchPartitionChange::Follow { partition, position } => {
                self.follow(now, partition, position);
            }
            FetchPartitionChange::Moved { partition, position } => {
                let current = self.partitions.get(&partition);
                if current.is_some_and(|current| current.position.leader_epoch == position.leader_epoch) {
                    self.follow(now, partition, position);
                }
            }
            FetchPartitionChange::Unfollow { partition } => {
                if let Some(entry) = self.partitions.remove(&partition) {
                    self.leave_phase(partition, entry.phase);
                    self.missed_offsets.remove(&partition);
                    self.forgotten.insert(partition);
                }
            }
            FetchPartitionChange::Busy { partition } => {
                if self
                    .partitions
                    .get(&partition)
                    .is_some_and(|entry| entry.phase == PartitionFetchPhase::Delivered)
                {
                    // Otherwise the leader would keep sending the same data.
                    self.forgotten.insert(partition);
                    self.set_phase(partition, PartitionFetchPhase::DeliveredNeedsResend);
                }
            }
            FetchPartitionChange::Failed { partition } => self.pause(now, partition),
            FetchPartitionChange::Throttled { partition, until } => self.throttle(partition, until),
        }
    }

    fn follow(&mut self, now: Instant, partition: TopicPartition, position: FetchPosition) {
        let Some(entry) = self.partitions.get_mut(&partition) else {
            self.partitions.insert(
                partition,
                FollowedPartition {
                    position,
                    phase: PartitionFetchPhase::Changed,
                    failures: 0,
                    delivered_offsets: LeaderOffsets::NONE,
                },
            );
            self.changed.insert(partition);
            return;
        };
        if position.leader_epoch < entry.position.leader_epoch {
            return; // a stale report from an earlier leader epoch
        }
        let position = merge_position(entry.position, position);
        let before = std::mem::replace(&mut entry.position, position);
        if before != position || entry.phase == PartitionFetchPhase::DeliveredInClosedSession {
            entry.failures = 0;
            self.set_phase(partition, PartitionFetchPhase::Changed);
        } else if entry.phase == PartitionFetchPhase::Delivered {
            // The leader's session already has this position, and has recorded which offsets it sent.
            self.set_phase(partition, PartitionFetchPhase::InSession);
        } else if entry.phase == PartitionFetchPhase::DeliveredNeedsResend {
            // The reply should have moved the position but did not, so back off before retrying.
            self.pause(now, partition);
        }
    }

    fn pause(&mut self, now: Instant, partition: TopicPartition) {
        let Some(entry) = self.partitions.get_mut(&partition) else { return };
        let until = now + backoff(entry.failures, self.config.backoff_max);
        entry.failures = entry.failures.saturating_add(1);
        if entry.phase != PartitionFetchPhase::Changed {
            self.forgotten.insert(partition);
        }
        self.set_phase(partition, PartitionFetchPhase::Paused(until));
    }

    fn throttle(&mut self, partition: TopicPartition, until: Instant) {
        let Some(entry) = self.partitions.get(&partition) else { return };
        match entry.phase {
            PartitionFetchPhase::Changed | PartitionFetchPhase::InSession => {
                // Otherwise the leader would keep sending data for the partition in its session.
                self.forgotten.insert(partition);
                self.set_phase(partition, PartitionFetchPhase::Paused(until));
            }
            PartitionFetchPhase::Paused(at) if at < until => {
                self.set_phase(partition, PartitionFetchPhase::Paused(until));
            }
            // The shell will report the position later, and checks the throttle again then.
            PartitionFetchPhase::Paused(_)
            | PartitionFetchPhase::Delivered
            | PartitionFetchPhase::DeliveredNeedsResend
            | PartitionFetchPhase::DeliveredInClosedSession => {}
        }
    }

    fn handle_reply(&mut self, now: Instant, reply: ReplicaFetchReply, out: &mut Outbox<FetcherEffect>) {
        let Some(next) = self.sequence else { return };
        let is_current_session = reply.session == self.session && reply.sequence < next;
        if !guard!(ReplicaReplySession, is_current_session) {
            return;
        }
        self.failures = 0;
        self.in_flight.retain(|(sequence, _)| *sequence != reply.sequence);
        for (_, until) in self.in_flight.iter_mut().filter(|(sequence, _)| *sequence < reply.sequence) {
            *until = (*until).min(now + OVERTAKEN_REPLY_TIMEOUT);
        }
        let ReplicaFetchBody::Partitions(partition_replies) = reply.body else {
            self.close_session();
            return self.send(now, out);
        };
        let mut part = 0;
        let mut has_delivered = false;
        for partition_reply in partition_replies {
            let has_payload = partition_reply.outcome.payload_bytes() > 0;
            let payload = has_payload.then_some(part);
            part += usize::from(has_payload);
            has_delivered |= self.handle_partition_reply(now, partition_reply, payload, out);
        }
        if self.has_overdue_offsets(now) {
            self.close_session();
        }
        if !has_delivered {
            self.send_if_due(now, out);
        }
    }

    /// Returns whether the fetcher must open a new session to obtain a partition's high watermark or log start.
    /// The leader sends these only when they change, so they are lost if the fetcher discards a stale reply.
    /// They are overdue once a partition in the session has lacked them for `MISSED_OFFSETS_TIMEOUT`.
    fn has_overdue_offsets(&self, now: Instant) -> bool {
        self.missed_offsets.iter().any(|(partition, (_, since))| {
            now.since(*since) >= MISSED_OFFSETS_TIMEOUT
                && self.partitions[partition].phase == PartitionFetchPhase::InSession
        })
    }

    /// Delivers the leader's reply for one partition to its replica and returns `true`. Returns `false` after
    /// dropping a stale reply, or after pausing the partition because the leader rejected its fetch.
    fn handle_partition_reply(
        &mut self,
        now: Instant,
        partition_reply: PartitionFetchReply,
        payload_index: Option<usize>,
        out: &mut Outbox<FetcherEffect>,
    ) -> bool {
        let Some(entry) = self.partitions.get_mut(&partition_reply.partition) else { return false };
        let offsets = LeaderOffsets::from_outcome(partition_reply.outcome);
        let matches_position =
            guard!(ReplicaAnswerEpoch, partition_reply.leader_epoch == entry.position.leader_epoch)
                && guard!(ReplicaAnswerOffset, partition_reply.offset == entry.position.offset)
                && guard!(ReplicaAnswerLastEpoch, partition_reply.last_epoch == entry.position.last_epoch);
        if !matches_position || entry.phase != PartitionFetchPhase::InSession {
            if let Some(offsets) = offsets.filter(|offsets| !entry.delivered_offsets.covers(*offsets)) {
                self.missed_offsets.insert(partition_reply.partition, (offsets, now));
            }
            return false;
        }
        if let Some(offsets) = offsets {
            entry.delivered_offsets = offsets;
            if self
                .missed_offsets
                .get(&partition_reply.partition)
                .is_some_and(|(missed, _)| offsets.covers(*missed))
            {
                self.missed_offsets.remove(&partition_reply.partition);
            }
        }
        if let FetchOutcome::Rejected(_) = partition_reply.outcome {
            self.pause(now, partition_reply.partition);
            return false;
        }
        let stays_in_session = matches!(partition_reply.outcome, FetchOutcome::Data { .. });
        let phase = if stays_in_session {
            PartitionFetchPhase::Delivered
        } else {
            PartitionFetchPhase::DeliveredNeedsResend
        };
        self.set_phase(partition_reply.partition, phase);
        out.push(FetcherEffect::Deliver { partition_reply, payload_index });
        true
    }

    fn close_session(&mut self) {
        self.sequence = None;
        self.in_flight.clear();
        self.forgotten.clear();
        self.missed_offsets.clear();
        let in_session =
            self.partitions.iter().filter(|(_, entry)| entry.phase == PartitionFetchPhase::InSession);
        let busy = self.partitions.iter().filter(|(_, entry)| entry.phase == PartitionFetchPhase::Delivered);
        let busy: Vec<_> = busy.map(|(partition, _)| *partition).collect();
        for partition in in_session.map(|(partition, _)| *partition).collect::<Vec<_>>() {
            self.set_phase(partition, PartitionFetchPhase::Changed);
        }
        for partition in busy {
            self.set_phase(partition, PartitionFetchPhase::DeliveredInClosedSession);
        }
    }

    /// Sends a fetch if none is waiting at the leader, or if there are partition changes that must not wait for
    /// its reply.
    fn send_if_due(&mut self, now: Instant, out: &mut Outbox<FetcherEffect>) {
        let is_waiting = self
            .sequence
            .is_some_and(|next| self.in_flight.back().is_some_and(|(newest, _)| newest + 1 == next));
        if !is_waiting || !self.changed.is_empty() || !self.forgotten.is_empty() {
            self.send(now, out);
        }
    }

    fn send(&mut self, now: Instant, out: &mut Outbox<FetcherEffect>) {
        if self.retry_at.is_some_and(|at| now < at) {
            return;
        }
        self.retry_at = None;
        if self.partitions.is_empty() && (self.sequence.is_none() || self.forgotten.is_empty()) {
            return;
        }
        if self.sequence.is_none() {
            self.session += 1;
            self.forgotten.clear();
        }
        loop {
            let sequence = self.sequence.unwrap_or(0);
            let fetch = ReplicaFetch {
                broker_epoch: self.broker_epoch,
                session: self.session,
                sequence,
                forgotten: self.take_forgotten(),
                changed: self.take_changed(),
            };
            self.sequence = Some(sequence + 1);
            self.in_flight.push_back((sequence, now + self.config.response_timeout));
            out.push(FetcherEffect::Send(fetch));
            if self.changed.is_empty() && self.forgotten.is_empty() {
                break;
            }
        }
    }

    fn take_forgotten(&mut self) -> Vec<TopicPartition> {
        let batch: Vec<_> = self.forgotten.iter().take(FETCH_PARTITIONS_MAX).copied().collect();
        for partition in &batch {
            self.forgotten.remove(partition);
        }
        batch
    }

    fn take_changed(&mut self) -> Vec<PartitionFetch> {
        let batch: Vec<_> = self.changed.iter().take(FETCH_PARTITIONS_MAX).copied().collect();
        let fetches = batch.into_iter().map(|partition| {
            self.set_phase(partition, PartitionFetchPhase::InSession);
            PartitionFetch { partition, position: self.partitions[&partition].position }
        });
        fetches.collect()
    }

    fn resume(&mut self, now: Instant) {
        while let Some((until, partition)) = self.paused.first().copied()
            && until <= now
        {
            self.set_phase(partition, PartitionFetchPhase::Changed);
        }
    }
}

/// Merges a fetch position that the local replica has newly reported into the fetcher's current one.
///
/// While the leader epoch and the log end stay the same, the end of the acknowledged records (`safe_end`) and
/// the log start only increase, so the merge takes their maxima. Otherwise `reported` replaces `current`.
/// Reports can arrive out of order: the positions after a fetch response are reported together for all its
/// partitions, and a flush that completes in the meantime may be reported first.
fn merge_position(current: FetchPosition, reported: FetchPosition) -> FetchPosition {
    let log_end = |position: &FetchPosition| (position.leader_epoch, position.last_epoch, position.offset);
    if log_end(&current) != log_end(&reported) {
        return reported;
    }
    FetchPosition {
        safe_end: reported.safe_end.max(current.safe_end),
        log_start: reported.log_start.max(current.log_start),
        ..reported
    }
}

/// Returns the backoff after `failures` consecutive failures. It doubles with each failure, up to `max`.
fn backoff(failures: u32, max: Duration) -> Duration {
    BACKOFF_MIN.saturating_mul(1 << failures.min(16)).min(max)
}

impl Machine for ReplicaFetcher {
    type Input = FetcherInput;
    type Effect = FetcherEffect;

    fn handle(&mut self, now: Now, input: FetcherInput, out: &mut Outbox<FetcherEffect>) {
        let now = now.mono;
        match input {
            FetcherInput::Changed(changes) => {
                changes.into_iter().for_each(|change| self.apply_change(now, change));
                self.send_if_due(now, out);
            }
            FetcherInput::Reply(reply) => self.handle_reply(now, reply, out),
            FetcherInput::SendFailed => {
                self.close_session();
                self.retry_at = Some(now + backoff(self.failures, self.config.backoff_max));
                self.failures = self.failures.saturating_add(1);
            }
            FetcherInput::LinkUp => {
                self.close_session();
                self.retry_at = None;
                self.send(now, out);
            }
            FetcherInput::LinkReset => {
                self.close_session();
                self.send(now, out);
            }
            FetcherInput::Resume => {
                while let Some((_, partition)) = self.paused.first().copied() {
                    self.set_phase(partition, PartitionFetchPhase::Changed);
                }
                self.send_if_due(now, out);
            }
            FetcherInput::Registered(broker_epoch) => {
                self.broker_epoch = broker_epoch;
                self.session = self.session.max(session_id_base(broker_epoch));
                self.close_session();
                self.send(now, out);
            }
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<FetcherEffect>) {
        let now = now.mono;
        self.resume(now);
        if self.in_flight.iter().any(|(_, until)| *until <= now) {
            self.close_session();
        }
        self.send_if_due(now, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        let resume = self.paused.first().map(|(until, _)| *until);
        let deadlines = self.in_flight.iter().map(|(_, until)| *until);
        deadlines.chain(resume).chain(self.retry_at).min()
    }

    fn assert_invariants(&self) {
        for (partition, entry) in &self.partitions {
            let is_changed = entry.phase == PartitionFetchPhase::Changed;
            assert_eq!(self.changed.contains(partition), is_changed, "{partition:?} is listed as changed");
            assert!(
                entry.position.leader_epoch > LeaderEpoch::NONE,
                "a leader that is followed has an epoch"
            );
        }
        assert!(
            self.changed.iter().all(|partition| self.partitions.contains_key(partition)),
            "only followed partitions change"
        );
        assert!(self.in_flight.iter().is_sorted_by_key(|(sequence, _)| *sequence), "fetches are in order");
        assert!(
            self.in_flight.iter().all(|(sequence, _)| self.sequence.is_some_and(|next| *sequence < next)),
            "every fetch in flight was sent in this session"
        );
        let paused =
            self.partitions.values().filter(|entry| matches!(entry.phase, PartitionFetchPhase::Paused(_)));
        assert_eq!(paused.count(), self.paused.len(), "each pause is listed");
    }
}

#[cfg(test)]
mod tests;
