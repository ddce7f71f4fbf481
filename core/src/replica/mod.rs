//! One replica of a partition: the rules for appending, reading and replicating its records.
//!
//! [`Replica`] is a state machine. It sees batch headers but not records, and does no file I/O: it assigns
//! offsets to a batch and requests the append from its shell, the caller that performs all I/O. The shell
//! reports when the batch is in the log, and again when it is flushed. From these reports the replica computes
//! the high watermark, up to which consumers may read, and decides which produce requests are complete.
//! [`ReplicaRole`] lists the states and transitions.
//!
//! Besides the validated header, the replica receives only a batch's `BatchContent`: whether it contains
//! records, a commit or abort marker with its coordinator epoch, or another control record.
//!
//! ```text
//!  Produce{token, batch} --> epoch, min ISR, producer state --> offset given --> Effect::Append
//!  Appended{through}     --> log end, high watermark (minimum over the maximal ISR) --> Effect::Reply, Wake
//!  Flushed{through}      --> counts under `acks.durable`                            --> Effect::Reply, Wake
//! ```
//!
//! Reads do not change the state, so they need no input: see [`Replica::fetch_bounds`],
//! [`Replica::list_offset`] and [`Replica::epoch_end`]. A fetch that has to wait registers a one-shot watch
//! ([`ReplicaInput::Watch`]); see [`crate::fetch`].
//!
//! This module also contains both sides of replication: a [`ReplicaFetcher`] fetches from a leader, and a
//! [`ReplicaSession`] serves a follower.
//!
//! This module does not validate records (see [`crate::batch`]), store them, or choose the segments that
//! retention deletes (see [`crate::retention`]).

mod damage;
mod durable_end;
pub mod epochs;
mod exchange;
mod expiry;
mod fetcher;
mod follower;
mod isr;
mod leader;
mod message;
mod mirror;
pub mod producers;
mod queries;
mod recovery;
mod refusals;
mod session;
mod session_scan;
mod settings;
mod slow_follower;
mod summary;
mod tier;
mod tombstones;
mod transactions;
mod writes;

pub use damage::{LostOffsets, LostRange};
pub use durable_end::DurableBatchEnds;
pub use epochs::{EpochEnd, EpochStart, LeaderEpochIndex};
pub use exchange::{
    Acks, FollowerFetch, IsrAccepted, IsrMember, IsrRejection, LeaderAssignment, LeaderFetchOutcome,
    LeaderFetchResult, ProduceError, ProduceResult, ReplicaEffect, ReplicaInput, ReplicaReply,
    TruncationReason,
};
pub use fetcher::{FetchPartitionChange, FetcherConfig, FetcherEffect, FetcherInput, ReplicaFetcher};
pub use follower::FollowerState;
pub(crate) use follower::ReplicationRejection;
pub use leader::{HighWatermarkStatus, LeaderState};
pub use message::{
    FetchOutcome, FetchPosition, MalformedMessage, PartitionFetch, PartitionFetchReply, REPLICATION_VERSION,
    ReplicaFetch, ReplicaFetchBody, ReplicaFetchReply,
};
pub use mirror::{
    CopyChange, CopyPosition, CopyRequest, FAILOVER_COORDINATOR, PROMOTED_EPOCH_MIN, is_promoted,
};
pub use producers::{EndedTransaction, ProducerBatches, ProducerStateEntry, Producers};
pub use queries::{
    ActiveProducer, ConsumerFetchParams, FetchBounds, Isolation, ListedOffset, special_timestamps,
};
pub use recovery::{CorruptLog, RecoveredLog, ReplicaRecovery};
pub use session::{ReplicaSession, ReplicaSessionConfig, SessionRejection};
pub(crate) use session_scan::ScanDecision;
pub use session_scan::{DirtyPartition, PartitionUpdate, SessionScan};
pub use settings::{BackupRestorePolicy, ReplicaSettings};
pub use summary::LogSummary;
pub use tier::RequiredDownload;
pub use transactions::{AbortedBatches, AbortedIndex, AbortedTxn};

use crate::fetch::PartitionWatches;
use crate::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Token, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::time::{Instant, Now, Timestamp};
use crate::{guard, planted};
use highwater_protocol::ErrorCode;
use tier::ReplicaTierState;
use transactions::UnreplicatedTransactions;
use writes::AppendOptions;

/// The role of a partition replica, together with the state that only this role needs.
///
/// Transitions:
///
/// - `Offline(Starting)` becomes `Leader` or `Follower`.
/// - `Leader` and `Follower` become each other, or are renewed, with a higher leader epoch. Within one leader
///   epoch, a higher partition epoch renews the role or turns a `Leader` into a `Follower`.
/// - An elected replica whose log must first catch up with the object store is a `Follower` without a leader,
///   and becomes `Leader` once it has caught up.
/// - Every role can become `Offline(Storage)`, `Offline(Damaged)` or `Offline(Deleted)`. These are final for
///   this object: a failed log is reopened with a new replica, not repaired in place.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "there is one per partition, and replicas are rarely offline")]
pub enum ReplicaRole {
    /// The replica appends produced batches and advances the high watermark.
    Leader(LeaderState),
    /// The replica replicates the leader's log.
    Follower(FollowerState),
    /// The replica serves no requests, for the given reason.
    Offline(OfflineReason),
}

/// The reason why a replica is offline and serves no requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfflineReason {
    /// The controller has not assigned the replica a role yet.
    Starting,
    /// A storage operation failed: an append, a flush, a truncation or an advance of the log start. All later
    /// requests fail with KAFKA_STORAGE_ERROR (ST-01, ST-05).
    Storage,
    /// The replica's log has corrupt records, and another replica can take over. All later requests fail with
    /// KAFKA_STORAGE_ERROR.
    Damaged,
    /// The partition was deleted or moved off this broker. All later requests fail with
    /// UNKNOWN_TOPIC_OR_PARTITION.
    Deleted,
}

impl OfflineReason {
    /// Returns the error code that clients receive from a replica that is offline for this reason.
    const fn error_code(self) -> ErrorCode {
        match self {
            Self::Starting => ErrorCode::NotLeaderOrFollower,
            Self::Storage | Self::Damaged => ErrorCode::KafkaStorageError,
            Self::Deleted => ErrorCode::UnknownTopicOrPartition,
        }
    }
}

/// The start, end and flush offsets of a replica's log, including the appends and flushes that are still in
/// flight.
#[derive(Clone, Copy, Debug)]
struct ReplicaLogOffsets {
    /// The log start offset: the first retained offset, whether on local disk or in the object store.
    start: Offset,
    /// The first offset on the local disk.
    local_start: Offset,
    /// The log start offset that would survive a crash. A follower reports only this start to its leader.
    /// Otherwise, records whose deletion was already acknowledged could reappear on a new leader after all
    /// replicas crash (KIP-107), although a log start offset must never decrease (O13).
    persisted_start: Offset,
    /// The log end offset: the exclusive end of the appends that storage has confirmed.
    end: Offset,
    /// The offset that the next batch receives. Equals `end` once all requested appends are complete.
    next: Offset,
    /// The exclusive end of the records that would survive a power loss.
    flushed: Offset,
    /// The exclusive end of the records covered by the latest flush request.
    flush_requested: Offset,
    /// The append time of the oldest record that no flush request covers yet, from which `flush.ms` counts.
    /// `None` if there is no such record.
    unflushed_since: Option<Instant>,
    /// The batches of a non-durable topic that must be flushed before the replica confirms them.
    unflushed_batches: Option<durable_end::UnflushedBatches>,
    durable_batch_ends: DurableBatchEnds,
    /// Whether a requested truncation or reset is still in progress, so that the log on disk does not match the
    /// replica's in-memory offsets yet.
    is_truncating: bool,
}

/// The state machine of one partition replica, which decides what to append, truncate and acknowledge, but
/// performs no I/O. See the [module](self).
#[derive(Debug)]
pub struct Replica {
    partition: TopicPartition,
    broker: BrokerId,
    settings: ReplicaSettings,
    log: ReplicaLogOffsets,
    /// The exclusive end of the records known to be committed. Never exceeds the log end offset.
    high_watermark: Offset,
    epochs: LeaderEpochIndex,
    producers: Producers,
    producers_expire_at: Option<Instant>,
    unreplicated_transactions: UnreplicatedTransactions,
    watches: PartitionWatches,
    lost: LostOffsets,
    /// The timestamp of the last batch, while this process continues a compacted log that it found on disk and
    /// has not caught up yet. See [`tombstones`].
    recovered_tail_timestamp: Option<Timestamp>,
    /// The leader epoch of the latest unclean election. The leader may lack committed records of earlier epochs.
    unclean_epoch: Option<LeaderEpoch>,
    /// See [`ReplicaInput::BlockWrites`].
    writes_blocked_until: Instant,
    refused: refusals::RefusedBatches,
    tier: ReplicaTierState,
    role: ReplicaRole,
}

impl Replica {
    /// Creates a replica for a recovered log. The replica serves no requests until the controller assigns it a
    /// role.
    pub fn new(
        partition: TopicPartition,
        broker: BrokerId,
        settings: ReplicaSettings,
        recovered: RecoveredLog,
    ) -> Self {
        let RecoveredLog { log_start, log_end, flushed, high_watermark, epochs, producers, .. } = recovered;
        let durable_batch_ends = recovered.durable_batches;
        let unflushed_batches = durable_batch_ends
            .unflushed(flushed, &settings)
            .and_then(|batches| batches.within(flushed, log_end));
        let replica = Self {
            partition,
            broker,
            settings,
            log: ReplicaLogOffsets {
                start: log_start,
                local_start: log_start,
                persisted_start: log_start,
                end: log_end,
                next: log_end,
                flushed,
                flush_requested: flushed,
                unflushed_since: None,
                unflushed_batches,
                durable_batch_ends,
                is_truncating: false,
            },
            high_watermark: high_watermark.clamp(log_start, log_end),
            epochs,
            producers,
            producers_expire_at: None,
            unreplicated_transactions: UnreplicatedTransactions::default(),
            watches: PartitionWatches::default(),
            lost: LostOffsets::default(),
            recovered_tail_timestamp: recovered.tail_timestamp,
            unclean_epoch: None,
            writes_blocked_until: Instant::ZERO,
            refused: refusals::RefusedBatches::default(),
            tier: ReplicaTierState::default(),
            role: ReplicaRole::Offline(OfflineReason::Starting),
        };
        replica.assert_invariants();
        replica
    }

    /// Makes this replica the leader as the controller has assigned, or applies an ISR change to its current
    /// leadership. Ignores stale epochs, and postpones a new leadership while the log must catch up with the
    /// object store.
    ///
    /// # Panics
    ///
    /// Panics if the ISR of a newer assignment does not include this broker.
    fn lead(&mut self, now: Now, leadership: LeaderAssignment, out: &mut Outbox<ReplicaEffect>) {
        if let ReplicaRole::Leader(leader) = &mut self.role
            && leader.leader_epoch == leadership.leader_epoch
            && leader.isr.has_same_partition_epoch(&leadership)
        {
            leader.isr.update_elr_and_replicas(leadership);
            return self.advance_high_watermark(out);
        }
        if let Some(elected) = &mut self.tier.pending_leadership
            && elected.leader_epoch == leadership.leader_epoch
        {
            if leadership.partition_epoch > elected.partition_epoch {
                *elected = leadership;
            }
            return;
        }
        if self.is_terminated() || !self.is_newer_leadership(&leadership) {
            return;
        }
        assert!(leadership.isr.contains(&self.broker), "a leader is in its ISR");
        self.recovered_tail_timestamp = None;
        if let ReplicaRole::Leader(leader) = &mut self.role
            && leader.leader_epoch == leadership.leader_epoch
        {
            leader.isr.apply_newer_state(now.mono, leadership);
        } else if self.must_catch_up() || self.is_missing_history() || self.is_restarting_at_store_end() {
            return self.postpone_leadership(now, leadership, out);
        } else {
            self.become_leader(now, leadership, out);
        }
        self.apply_leadership_change(now, out);
    }

    /// Returns whether the log is being emptied to restart at the offset where the partition's records in the
    /// object store end. Its leader epochs and producer state are not restored yet.
    fn is_restarting_at_store_end(&self) -> bool {
        self.log.is_truncating && self.producer_snapshot_end() == Some(self.log.next)
    }

    fn become_leader(&mut self, now: Now, leadership: LeaderAssignment, out: &mut Outbox<ReplicaEffect>) {
        self.fail_waiters(ErrorCode::NotLeaderOrFollower, out);
        self.tier.pending_leadership = None;
        self.tier.refetch_at = None;
        let leader_epoch = leadership.leader_epoch;
        let assigned = self.epochs.assign(leader_epoch, self.log.next);
        assert!(assigned, "an election's epoch is above every epoch of the log");
        self.role = ReplicaRole::Leader(LeaderState::new(
            now.mono,
            leadership,
            self.broker,
            self.log.next,
            self.high_watermark,
            self.log.start,
        ));
        self.abort_and_discard_copied_producers(now, leader_epoch, out);
    }

    /// Schedules producer expiry and flushes, and advances the high watermark, after the replica became the
    /// leader or its ISR changed.
    fn apply_leadership_change(&mut self, now: Now, out: &mut Outbox<ReplicaEffect>) {
        if !self.producers.is_empty() {
            self.producers_expire_at.get_or_insert(now.mono + self.settings.producer_check_interval);
        }
        self.schedule_remaining_flush(now, out);
        self.advance_high_watermark(out);
    }

    /// Requests or schedules a flush of the records that recovery or a truncation left unflushed, and that no
    /// flush request covers.
    ///
    /// With `acks.durable`, a follower acknowledges only flushed records. If too few replicas are in sync, no
    /// further append will arrive to trigger that flush.
    fn schedule_remaining_flush(&mut self, now: Now, out: &mut Outbox<ReplicaEffect>) {
        if self.needs_flush_to_confirm() {
            self.request_flush(out);
        } else if self.log.flush_requested < self.log.end {
            self.log.unflushed_since.get_or_insert(now.mono);
        }
    }

    /// Returns whether `leadership` supersedes the replica's current role: it has a higher leader epoch or, on
    /// a leader, the same leader epoch and a higher partition epoch. An offline replica accepts any leader
    /// epoch that is not below its log's latest.
    fn is_newer_leadership(&self, leadership: &LeaderAssignment) -> bool {
        let (leader_epoch, partition_epoch) = (leadership.leader_epoch, leadership.partition_epoch);
        match self.role.epochs() {
            None => guard!(LeadershipNotStale, leader_epoch >= self.epochs.latest()),
            Some((current_leader_epoch, current_partition_epoch)) => guard!(
                LeadershipNotStale,
                leader_epoch > current_leader_epoch
                    || (leader_epoch == current_leader_epoch
                        && partition_epoch > current_partition_epoch
                        && matches!(self.role, ReplicaRole::Leader(_)))
            ),
        }
    }

    /// Returns whether the replica is permanently offline because its log failed, is damaged, or was deleted.
    const fn is_terminated(&self) -> bool {
        matches!(
            self.role,
            ReplicaRole::Offline(OfflineReason::Storage | OfflineReason::Damaged | OfflineReason::Deleted)
        )
    }

    /// Starts to follow a new leader, or applies a newer partition epoch under the same leader. Ignores stale
    /// epochs. Does not truncate the log: the leader's log determines which records have diverged (KIP-101).
    fn follow(&mut self, now: Now, state: FollowerState, out: &mut Outbox<ReplicaEffect>) {
        if self.is_terminated() {
            return;
        }
        let current_epochs = self.role.epochs();
        let is_newer = current_epochs.is_none_or(|(current, current_partition_epoch)| {
            state.leader_epoch > current
                || (state.leader_epoch == current && state.partition_epoch > current_partition_epoch)
        });
        if !guard!(LeadershipNotStale, is_newer) {
            return;
        }
        if let ReplicaRole::Follower(current) = &mut self.role
            && current.leader_epoch == state.leader_epoch
        {
            current.update_partition_state(&state);
            return;
        }
        self.become_follower(state, out);
        if self.log.persisted_start < self.log.start {
            // The log start that this replica set as leader is not persisted yet, and the new leader would not
            // report it as a change.
            out.push(ReplicaEffect::AdvanceLogStart { to: self.log.start });
        }
        let to = planted!(FollowerKeepsTail, self.high_watermark, self.log.end);
        if to < self.log.end && self.is_settled() {
            self.truncate(to, TruncationReason::Diverged { epoch: LeaderEpoch::NONE }, out);
        }
        self.schedule_remaining_flush(now, out);
    }

    /// Fails all pending produce and DeleteRecords requests with `code`, and wakes all waiting fetches. The
    /// caller then changes the replica's role.
    fn fail_waiters(&mut self, code: ErrorCode, out: &mut Outbox<ReplicaEffect>) {
        if let ReplicaRole::Leader(leader) = &mut self.role {
            leader.reject_all(code, out);
        }
        self.wake_all(out);
    }

    fn wake_all(&mut self, out: &mut Outbox<ReplicaEffect>) {
        self.watches.wake_all(|token| out.push(ReplicaEffect::Wake { token }));
        self.wake_cold_readers(out);
    }

    /// Wakes the waiting fetches whose offset the high watermark or the last stable offset has passed.
    fn wake_readers(&mut self, out: &mut Outbox<ReplicaEffect>) {
        self.unreplicated_transactions.commit(self.high_watermark);
        let (committed, stable) = (self.high_watermark, self.last_stable_offset());
        self.watches.advance(committed, stable, |token| out.push(ReplicaEffect::Wake { token }));
    }

    /// Takes the replica offline permanently, and fails all waiting requests.
    fn go_offline(&mut self, reason: OfflineReason, out: &mut Outbox<ReplicaEffect>) {
        self.fail_waiters(reason.error_code(), out);
        self.role = ReplicaRole::Offline(reason);
        self.tier.pending_leadership = None;
        self.log.unflushed_since = None;
        self.producers_expire_at = None;
    }

    fn handle_appended(&mut self, now: Now, through: Offset, out: &mut Outbox<ReplicaEffect>) {
        if self.is_terminated() {
            return; // this append was in flight when another one failed
        }
        assert!(
            through <= self.log.next,
            "the log end exceeds the requested appends: {through} of {}",
            self.log.next
        );
        if let ReplicaRole::Leader(leader) = &mut self.role {
            leader.isr.record_log_growth(now.mono, self.log.end);
        }
        self.log.end = self.log.end.max(through);
        let unflushed = self.log.end.0 - self.log.flush_requested.0;
        if self.needs_flush_to_confirm() || unflushed >= self.settings.flush_messages {
            self.request_flush(out);
        }
        self.advance_high_watermark(out);
        if self.is_settled() {
            self.adopt_leader_offsets(out);
        }
        self.watches.advance_log_end(self.log.end, |token| out.push(ReplicaEffect::Wake { token }));
        if self.is_waiting_to_lead() {
            self.reconcile_with_pointer(now, out);
        }
    }

    fn handle_flushed(&mut self, through: Offset, out: &mut Outbox<ReplicaEffect>) {
        if self.is_terminated() {
            return;
        }
        assert!(through <= self.log.end, "the flushed offset does not exceed the log end");
        self.log.flushed = self.log.flushed.max(through);
        self.log.flush_requested = self.log.flush_requested.max(through);
        self.prune_unflushed_batches();
        if self.log.flushed >= self.log.next {
            self.log.unflushed_since = None;
        }
        self.advance_high_watermark(out);
    }

    fn request_flush(&mut self, out: &mut Outbox<ReplicaEffect>) {
        if self.log.flush_requested < self.log.end {
            self.log.flush_requested = self.log.end;
            if self.log.end == self.log.next {
                self.log.unflushed_since = None;
            }
            out.push(ReplicaEffect::Flush { through: self.log.end });
        }
    }

    /// On a leader, advances the high watermark as far as possible, completes the waiting produce and delete
    /// requests, and wakes readers.
    fn advance_high_watermark(&mut self, out: &mut Outbox<ReplicaEffect>) {
        let durable_start = self.durable_start();
        let local_end = self.confirmed_leader_end();
        let ReplicaRole::Leader(leader) = &mut self.role else { return };
        let before = self.high_watermark;
        self.high_watermark = leader.advance_high_watermark(before, local_end, &self.settings);
        leader.complete_produces(self.log.end, self.high_watermark, &self.settings, out);
        leader.complete_deletions(durable_start, &self.settings, out);
        if self.high_watermark > before {
            self.wake_readers(out);
        }
    }

    /// Advances the log start offset to `to`, and wakes all waiting fetches if it moved. The start never
    /// decreases and never passes the high watermark (invariant O13).
    fn advance_log_start(&mut self, to: Offset, out: &mut Outbox<ReplicaEffect>) {
        let to = if guard!(LogStartBelowHighWatermark, to <= self.high_watermark) {
            to
        } else {
            self.high_watermark
        };
        if to > self.log.start {
            self.tier.deleted_before = self.tier.deleted_before.max(to);
            self.log.start = to;
            self.epochs.truncate_start(to);
            self.advance_local_start(to, out);
            self.wake_all(out);
        }
    }

    fn leader(&self) -> Result<&LeaderState, ErrorCode> {
        match &self.role {
            ReplicaRole::Leader(leader) => Ok(leader),
            ReplicaRole::Follower(_) => Err(ErrorCode::NotLeaderOrFollower),
            ReplicaRole::Offline(reason) => Err(reason.error_code()),
        }
    }

    /// Records a follower's progress from its fetch, and then updates the high watermark and the ISR. Ignores a
    /// fetch that fails the epoch, divergence or offset range checks of [`Replica::follower_bounds`].
    fn handle_follower_fetch(&mut self, now: Now, fetch: &FollowerFetch, out: &mut Outbox<ReplicaEffect>) {
        if !guard!(FollowerFetchVerified, self.follower_bounds(fetch).is_ok()) {
            return;
        }
        let ReplicaRole::Leader(leader) = &mut self.role else { return };
        let FollowerFetch { broker, broker_epoch, position } = *fetch;
        let fetched =
            isr::FollowerOffsets { broker_epoch, end: position.safe_end, log_start: position.log_start };
        leader.record_follower_fetch(
            now.mono,
            broker,
            fetched,
            (self.log.end, self.high_watermark),
            &self.settings,
        );
        self.advance_high_watermark(out);
        self.propose_isr(now, out);
    }

    fn propose_isr(&mut self, now: Now, out: &mut Outbox<ReplicaEffect>) {
        let (end, high_watermark) = (self.log.end, self.high_watermark);
        if let ReplicaRole::Leader(leader) = &mut self.role {
            leader.propose_isr(now.mono, end, high_watermark, &self.settings, out);
        }
    }

    fn handle_isr_reply(
        &mut self,
        now: Now,
        leader_epoch: LeaderEpoch,
        proposed: (PartitionEpoch, &[IsrMember]),
        result: Result<IsrAccepted, IsrRejection>,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        let ReplicaRole::Leader(leader) = &mut self.role else { return };
        if !guard!(IsrAnswerLeaderEpoch, leader_epoch == leader.leader_epoch) {
            return;
        }
        if leader.handle_isr_reply(now.mono, proposed, result, &self.settings) {
            self.advance_high_watermark(out);
            self.propose_isr(now, out);
        }
    }

    fn watch_replica(
        &mut self,
        token: Token,
        end_beyond: Offset,
        high_watermark_beyond: Offset,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        let should_wake = self.leader().is_err()
            || self.log.end > end_beyond
            || self.high_watermark > high_watermark_beyond;
        if should_wake {
            out.push(ReplicaEffect::Wake { token });
        } else {
            self.watches.add_replica(token, end_beyond, high_watermark_beyond);
        }
    }

    fn watch(&mut self, token: Token, beyond: Offset, isolation: Isolation, out: &mut Outbox<ReplicaEffect>) {
        let is_offline = matches!(self.role, ReplicaRole::Offline(_));
        let is_readable = is_offline || self.readable_end(isolation) > beyond;
        if is_readable {
            out.push(ReplicaEffect::Wake { token });
        } else {
            self.watches.add(token, beyond, isolation);
        }
    }

    fn cancel_waiter(&mut self, token: Token) {
        self.watches.remove(token);
        self.tier.watches.remove(&token);
        if let ReplicaRole::Leader(leader) = &mut self.role {
            leader.cancel_request(token);
        }
    }
}

impl ReplicaRole {
    /// Returns the leader epoch and partition epoch of this role, or `None` if the replica is offline.
    const fn epochs(&self) -> Option<(LeaderEpoch, PartitionEpoch)> {
        match self {
            Self::Leader(leader) => Some((leader.leader_epoch, leader.partition_epoch())),
            Self::Follower(follower) => Some((follower.leader_epoch, follower.partition_epoch)),
            Self::Offline(_) => None,
        }
    }
}

impl Machine for Replica {
    type Input = ReplicaInput;
    type Effect = ReplicaEffect;

    fn handle(&mut self, now: Now, input: ReplicaInput, out: &mut Outbox<ReplicaEffect>) {
        match input {
            ReplicaInput::Lead(leadership) => self.lead(now, leadership, out),
            ReplicaInput::Follow { leader, leader_epoch, partition_epoch } => {
                self.follow(now, FollowerState::new(leader, leader_epoch, partition_epoch), out);
            }
            ReplicaInput::UncleanElection(epoch) => self.unclean_epoch = Some(epoch),
            ReplicaInput::Produce { token, batch, acks, leader_epoch } => {
                self.produce(now, token, &batch, AppendOptions { acks, leader_epoch }, out);
            }
            ReplicaInput::Appended { through } => self.handle_appended(now, through, out),
            ReplicaInput::AppendFailed | ReplicaInput::FlushFailed => {
                if !self.is_terminated() {
                    self.go_offline(OfflineReason::Storage, out);
                }
            }
            ReplicaInput::Damaged(range) => self.record_damage(range),
            ReplicaInput::Delete => self.go_offline(OfflineReason::Deleted, out),
            ReplicaInput::Flushed { through } => self.handle_flushed(through, out),
            ReplicaInput::FollowerFetched(fetch) => self.handle_follower_fetch(now, &fetch, out),
            ReplicaInput::IsrReply { leader_epoch, partition_epoch: proposed_at, proposed, result } => {
                self.handle_isr_reply(now, leader_epoch, (proposed_at, &proposed), result, out);
            }
            ReplicaInput::Replicate(replicated) => self.replicate(now, replicated, out),
            ReplicaInput::Copy(copied) => self.apply_copy_request(now, copied, out),
            ReplicaInput::Truncated { end, producers } => self.handle_truncated(now, end, producers, out),
            ReplicaInput::WatchReplica { token, end_beyond, high_watermark_beyond } => {
                self.watch_replica(token, end_beyond, high_watermark_beyond, out);
            }
            ReplicaInput::DeleteRecords { token, before } => self.delete_records(token, before, out),
            ReplicaInput::Retain { log_start } => self.apply_retention(log_start, out),
            ReplicaInput::LogStartPersisted { through } => {
                self.log.persisted_start = self.log.persisted_start.max(through.min(self.log.start));
            }
            ReplicaInput::Watch { token, beyond, isolation } => self.watch(token, beyond, isolation, out),
            ReplicaInput::Pointer(pointer) => self.handle_pointer(now, pointer, out),
            ReplicaInput::ProducerSnapshot(producer_snapshot) => {
                self.handle_producer_snapshot(now, producer_snapshot, out);
            }
            ReplicaInput::DeleteLocal { before } => self.delete_local(before, out),
            ReplicaInput::Downloaded { batches, is_last } => {
                self.append_downloaded(now, batches, is_last, out);
            }
            ReplicaInput::BackupEpochs(epochs) => self.truncate_to_backup(&epochs, out),
            ReplicaInput::WatchStore { token } => self.watch_store(token, out),
            ReplicaInput::BlockWrites { until } => self.block_writes(until),
            ReplicaInput::ColdReadReady => self.wake_cold_readers(out),
            ReplicaInput::CancelWaiter { token } => self.cancel_waiter(token),
            ReplicaInput::AbortedTransactionsCompacted(markers) => {
                self.producers.aborted_mut().remove(&markers);
            }
            ReplicaInput::Inactive(brokers) => {
                if let ReplicaRole::Leader(leader) = &mut self.role {
                    leader.isr.inactive = brokers;
                }
                self.propose_isr(now, out);
            }
            ReplicaInput::Configure(settings) => {
                let must_flush = settings.acks_durable || self.has_newly_durable_transaction(&settings);
                self.settings = settings;
                if must_flush {
                    self.request_flush(out);
                }
                if self.is_waiting_to_lead() {
                    self.reconcile_with_pointer(now, out);
                }
                self.advance_high_watermark(out);
            }
        }
        if !self.lost.is_empty() {
            self.go_offline_if_replaceable(out);
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<ReplicaEffect>) {
        if self.flush_due_at().is_some_and(|at| at <= now.mono) {
            self.request_flush(out);
            // Appends that are still in flight start a new flush interval.
            self.log.unflushed_since = (self.log.end < self.log.next).then_some(now.mono);
        }
        if self.producers_expire_at.is_some_and(|at| at <= now.mono) {
            self.expire_producers(now);
        }
        self.tier.refetch_at.take_if(|at| *at <= now.mono);
        self.propose_isr(now, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        let deadlines =
            [self.flush_due_at(), self.producers_expire_at, self.isr_due_at(), self.tier.refetch_at];
        deadlines.into_iter().flatten().min()
    }

    fn assert_invariants(&self) {
        let ReplicaLogOffsets { start, local_start, persisted_start, end, next, flushed, .. } = self.log;
        assert!(persisted_start <= start, "persisted log start {persisted_start} <= {start}");
        assert!(start <= local_start, "log start {start} <= local start {local_start}");
        let high_watermark = self.high_watermark;
        assert!(local_start <= high_watermark, "log start {local_start} <= high watermark {high_watermark}");
        assert!(self.high_watermark <= end, "high watermark {} <= log end {end}", self.high_watermark);
        assert!(end <= next, "log end {end} <= next offset {next}");
        assert!(flushed <= end, "flushed {flushed} <= log end {end}");
        assert!(self.last_stable_offset() <= self.high_watermark, "the last stable offset is committed");
        self.epochs.assert_invariants();
        self.producers.assert_invariants();
        self.watches.assert_invariants(self.high_watermark);
        self.assert_lost_invariants();
        if let ReplicaRole::Leader(leader) = &self.role {
            assert!(leader.leader_epoch == self.epochs.latest(), "a leader's epoch is in the index");
            leader.assert_invariants(end, next, self.high_watermark);
        }
    }
}

impl Replica {
    /// Returns the time at which a leader must next check whether its ISR should change, or `None` if no check
    /// is due or this replica is not the leader.
    fn isr_due_at(&self) -> Option<Instant> {
        match &self.role {
            ReplicaRole::Leader(leader) => {
                leader.isr_deadline(self.log.end, self.high_watermark, &self.settings)
            }
            ReplicaRole::Follower(_) | ReplicaRole::Offline(_) => None,
        }
    }

    /// Returns the time at which `flush.ms` requires the next flush, if any.
    fn flush_due_at(&self) -> Option<Instant> {
        let since = self.log.unflushed_since?;
        Some(since + self.settings.flush_interval?)
    }
}
