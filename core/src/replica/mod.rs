//! One replica of a partition: the rules for appending, reading and replicating its records.
//!
//! [`Replica`] is a state machine. It sees batch headers but not records, and does no file I/O: it assigns
//! offsets to a batch and asks the shell to append it. The shell reports when the batch is in the log, and
//! again when it is flushed. From these reports the replica computes the high watermark, up to which consumers
//! may read, and decides which produce requests are complete. [`ReplicaRole`] lists the states and transitions.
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
pub mod epochs;
mod exchange;
mod expiry;
mod fetcher;
mod follower;
mod isr;
mod leader;
mod look;
mod message;
mod mirror;
pub mod producers;
mod queries;
mod recovery;
mod session;
mod settings;
mod tier;
mod transactions;

pub use damage::{LostOffsets, LostRange};
pub use epochs::{EpochEnd, EpochStart, Epochs};
pub use exchange::{
    Acks, CutReason, Effect, FollowerFetch, Input, IsrAccepted, IsrMember, IsrRefusal, Leadership,
    ProduceError, Produced, Replicated, ReplicatedOutcome, Reply,
};
pub use fetcher::{Fetcher, FetcherConfig, FetcherEffect, FetcherInput, PartitionChange};
pub use follower::FollowerState;
pub(crate) use follower::NotReplicated;
pub use leader::{HighWatermark, LeaderState};
pub(crate) use look::Weighed;
pub use look::{Dirty, Look, Told};
pub use message::{
    FetchOutcome, FetchPosition, MalformedMessage, PartitionAnswer, PartitionFetch, REPLICATION_VERSION,
    ReplicaFetch, ReplicaFetchBody, ReplicaFetchReply,
};
pub use mirror::{Copied, CopyChange, CopyPosition, FAILOVER_COORDINATOR, PROMOTED_EPOCH_MIN, is_promoted};
pub use producers::{EndedTransaction, Producer, ProducerBatches, Producers};
pub use queries::{ActiveProducer, FetchBounds, FetchFrom, Isolation, ListedOffset};
pub use recovery::{CorruptLog, Recovered, Recovery};
pub use session::{ReplicaSession, SessionConfig, SessionRefusal};
pub use settings::{BackupUse, Settings};
pub use tier::TierNeed;
pub use transactions::{Aborted, AbortedBatches, AbortedIndex};

use crate::batch::{Content, StampedBatch, TimestampType, ValidBatch, stamp};
use crate::error_code::ErrorCode;
use crate::fetch::Watches;
use crate::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Token, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::time::{Instant, Now, Timestamp};
use crate::{guard, planted};
use producers::Verdict;
use tier::Tier;
use transactions::Ending;

/// The role of a partition replica, together with the state that only this role needs.
///
/// Transitions:
///
/// - `Offline(Starting)` becomes `Leader` or `Follower`.
/// - `Leader` and `Follower` become each other, or are renewed, only with a higher leader epoch, or with the
///   same leader epoch and a higher partition epoch.
/// - Every role can become `Offline(Storage)`, `Offline(Damaged)` or `Offline(Deleted)`. These are final for
///   this object: a failed log is reopened with a new replica, not repaired in place.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "one to a partition, and most partitions of a node lead or follow for long"
)]
pub enum Role {
    /// The replica appends produced batches and advances the high watermark.
    Leader(LeaderState),
    /// The replica replicates the leader's log.
    Follower(FollowerState),
    /// The replica serves no requests, for the given reason.
    Offline(Offline),
}

/// The reason why a replica is offline and serves no requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offline {
    /// The controller has not assigned the replica a role yet.
    Starting,
    /// An append or a flush failed. All later requests fail with KAFKA_STORAGE_ERROR (ST-01, ST-05).
    Storage,
    /// The log has corrupt records, and another replica can take over. All later requests fail with
    /// KAFKA_STORAGE_ERROR.
    Damaged,
    /// The partition was deleted or moved off this broker. All later requests fail with
    /// UNKNOWN_TOPIC_OR_PARTITION.
    Deleted,
}

impl Offline {
    /// Returns the error code that clients receive from a replica that is offline for this reason.
    const fn code(self) -> ErrorCode {
        match self {
            Self::Starting => ErrorCode::NotLeaderOrFollower,
            Self::Storage | Self::Damaged => ErrorCode::KafkaStorageError,
            Self::Deleted => ErrorCode::UnknownTopicOrPartition,
        }
    }
}

/// The start, end and flush offsets of a replica's log, as far as the shell has reported them.
#[derive(Clone, Copy, Debug)]
struct LogEnds {
    /// The log start offset: the first retained offset, whether on local disk or in the object store.
    start: Offset,
    /// The first offset on the local disk.
    local_start: Offset,
    /// The log start offset that would survive a crash. A follower reports only this start to its leader.
    /// Otherwise, records whose deletion was already acknowledged could reappear on a new leader after all
    /// replicas crash (O13, KIP-107).
    start_kept: Offset,
    /// The log end offset: the exclusive end of the appends that the shell has confirmed.
    end: Offset,
    /// The offset that the next batch receives. Equals `end` once all requested appends are complete.
    next: Offset,
    /// The exclusive end of the records that would survive a power loss.
    flushed: Offset,
    /// The exclusive end of the records covered by the latest flush request.
    flush_asked: Offset,
    /// The append time of the oldest record that no flush request covers yet.
    unflushed_since: Option<Instant>,
    /// Whether a requested truncation is still in progress, so that the log on disk does not match these
    /// offsets yet.
    is_cutting: bool,
}

/// The state machine of one partition replica. See the [module](self).
#[derive(Debug)]
pub struct Replica {
    partition: TopicPartition,
    broker: BrokerId,
    settings: Settings,
    log: LogEnds,
    /// The exclusive end of the records known to be committed. Never exceeds the log end offset.
    high_watermark: Offset,
    epochs: Epochs,
    producers: Producers,
    producers_expire_at: Option<Instant>,
    ending: Ending,
    watches: Watches,
    lost: LostOffsets,
    tier: Tier,
    role: Role,
}

impl Replica {
    /// Creates a replica for a recovered log. The replica serves no requests until the controller assigns it a
    /// role.
    pub fn new(
        partition: TopicPartition,
        broker: BrokerId,
        settings: Settings,
        recovered: Recovered,
    ) -> Self {
        let Recovered { log_start, log_end, flushed, high_watermark, epochs, producers } = recovered;
        let replica = Self {
            partition,
            broker,
            settings,
            log: LogEnds {
                start: log_start,
                local_start: log_start,
                start_kept: log_start,
                end: log_end,
                next: log_end,
                flushed,
                flush_asked: flushed,
                unflushed_since: None,
                is_cutting: false,
            },
            high_watermark: high_watermark.clamp(log_start, log_end),
            epochs,
            producers,
            producers_expire_at: None,
            ending: Ending::default(),
            watches: Watches::default(),
            lost: LostOffsets::default(),
            tier: Tier::default(),
            role: Role::Offline(Offline::Starting),
        };
        replica.assert_invariants();
        replica
    }

    /// Handles the controller's assignment of the leadership, or an ISR change for the current leadership.
    /// Ignores stale epochs.
    fn lead(&mut self, now: Now, leadership: Leadership, out: &mut Outbox<Effect>) {
        if let Role::Leader(leader) = &mut self.role
            && leader.leader_epoch == leadership.leader_epoch
            && leader.isr.knows(&leadership)
        {
            leader.isr.take_rest(leadership);
            return self.advance(out);
        }
        if let Some(elected) = &mut self.tier.elected
            && elected.leader_epoch == leadership.leader_epoch
        {
            if leadership.partition_epoch > elected.partition_epoch {
                *elected = leadership;
            }
            return;
        }
        if self.has_ended() || !self.is_news(&leadership) {
            return;
        }
        assert!(leadership.isr.contains(&self.broker), "a leader is in its ISR");
        if let Role::Leader(leader) = &mut self.role
            && leader.leader_epoch == leadership.leader_epoch
        {
            leader.isr.settle(now.mono, leadership);
        } else if self.must_catch_up() || self.lacks_history() || self.is_starting_at_border() {
            return self.postpone(now, leadership, out);
        } else {
            self.begin_leading(now, leadership, out);
        }
        self.carry_on_leading(now, out);
    }

    /// Returns whether the log is being emptied to restart at the end of the object store's records. Its leader
    /// epochs and producer state are not restored yet.
    fn is_starting_at_border(&self) -> bool {
        self.log.is_cutting && self.border_end() == Some(self.log.next)
    }

    fn begin_leading(&mut self, now: Now, leadership: Leadership, out: &mut Outbox<Effect>) {
        self.give_up_leadership(ErrorCode::NotLeaderOrFollower, out);
        self.tier.elected = None;
        self.tier.asks_again_at = None;
        let leader_epoch = leadership.leader_epoch;
        let assigned = self.epochs.assign(leader_epoch, self.log.next);
        assert!(assigned, "an election's epoch is above every epoch of the log");
        self.role = Role::Leader(LeaderState::new(
            now.mono,
            leadership,
            self.broker,
            self.log.next,
            self.high_watermark,
            self.log.start,
        ));
        self.end_copied_producers(now, leader_epoch, out);
    }

    /// Schedules producer expiry and flushes, and advances the high watermark, after the replica became the
    /// leader or its ISR changed.
    fn carry_on_leading(&mut self, now: Now, out: &mut Outbox<Effect>) {
        if !self.producers.is_empty() {
            self.producers_expire_at.get_or_insert(now.mono + self.settings.producer_check_interval);
        }
        self.flush_rest(now, out);
        self.advance(out);
    }

    /// Requests or schedules a flush of the records that recovery or a truncation left unflushed, and that no
    /// flush request covers.
    ///
    /// With `acks.durable`, a follower acknowledges only flushed records. If too few replicas are in sync, no
    /// further append will arrive to trigger that flush.
    fn flush_rest(&mut self, now: Now, out: &mut Outbox<Effect>) {
        if self.settings.acks_durable {
            self.ask_flush(out);
        } else if self.log.flush_asked < self.log.end {
            self.log.unflushed_since.get_or_insert(now.mono);
        }
    }

    /// Returns whether `leadership` is newer than the replica's current role, or, without a role, not older
    /// than the log's latest epoch.
    fn is_news(&self, leadership: &Leadership) -> bool {
        let (leader_epoch, partition_epoch) = (leadership.leader_epoch, leadership.partition_epoch);
        match self.role.registration() {
            None => guard!(LeadershipNotStale, leader_epoch >= self.epochs.latest()),
            Some((known, version)) => guard!(
                LeadershipNotStale,
                leader_epoch > known
                    || (leader_epoch == known
                        && partition_epoch > version
                        && matches!(self.role, Role::Leader(_)))
            ),
        }
    }

    /// Returns whether the replica is permanently offline because its log failed, is damaged, or was deleted.
    const fn has_ended(&self) -> bool {
        matches!(self.role, Role::Offline(Offline::Storage | Offline::Damaged | Offline::Deleted))
    }

    /// Starts to follow a new leader, or applies a newer partition epoch under the same leader. Does not
    /// truncate the log: the leader's log determines which records have diverged (KIP-101).
    fn follow(&mut self, now: Now, state: FollowerState, out: &mut Outbox<Effect>) {
        if self.has_ended() {
            return;
        }
        let registration = self.role.registration();
        let news = registration.is_none_or(|(known, version)| {
            state.leader_epoch > known || (state.leader_epoch == known && state.partition_epoch > version)
        });
        if !guard!(LeadershipNotStale, news) {
            return;
        }
        if let Role::Follower(known) = &mut self.role
            && known.leader_epoch == state.leader_epoch
        {
            known.renew(&state);
            return;
        }
        self.stop_leading(state, out);
        if self.log.start_kept < self.log.start {
            // The log start that this replica set as leader is not persisted yet, and the new leader would not
            // report it as a change.
            out.push(Effect::AdvanceLogStart { to: self.log.start });
        }
        let to = planted!(FollowerKeepsTail, self.high_watermark, self.log.end);
        if to < self.log.end && self.is_settled() {
            self.cut(to, CutReason::Diverged { epoch: LeaderEpoch::NONE }, out);
        }
        self.flush_rest(now, out);
    }

    /// Fails all requests that wait on this leader with `code`, and fires all watches. The caller changes the
    /// role.
    fn give_up_leadership(&mut self, code: ErrorCode, out: &mut Outbox<Effect>) {
        if let Role::Leader(leader) = &mut self.role {
            leader.refuse_all(code, out);
        }
        self.wake_all(out);
    }

    fn wake_all(&mut self, out: &mut Outbox<Effect>) {
        self.watches.wake_all(|token| out.push(Effect::Wake { token }));
        self.wake_cold_readers(out);
    }

    /// Fires the watches that the high watermark or the last stable offset has passed.
    fn wake_readers(&mut self, out: &mut Outbox<Effect>) {
        self.ending.commit(self.high_watermark);
        let (committed, stable) = (self.high_watermark, self.last_stable_offset());
        self.watches.advance(committed, stable, |token| out.push(Effect::Wake { token }));
    }

    /// Takes the replica offline permanently, and fails all waiting requests.
    fn end(&mut self, why: Offline, out: &mut Outbox<Effect>) {
        self.give_up_leadership(why.code(), out);
        self.role = Role::Offline(why);
        self.tier.elected = None;
        self.log.unflushed_since = None;
        self.producers_expire_at = None;
    }

    fn produce(
        &mut self,
        now: Now,
        token: Token,
        batch: &ValidBatch,
        request: Append,
        out: &mut Outbox<Effect>,
    ) {
        match self.admit(now, batch, request) {
            Err(error) => out.push(Effect::Reply { token, reply: Reply::Produced(Err(error)) }),
            Ok(Admitted { end, answer, stamped }) => {
                if let Some(stamped) = stamped {
                    out.push(Effect::Append(stamped));
                }
                let Role::Leader(leader) = &mut self.role else {
                    unreachable!("only a leader admits a batch")
                };
                leader.wait(token, end, request.acks, answer);
                self.advance(out);
            }
        }
    }

    /// Checks a produced batch against the leader epoch, the minimum ISR and the producer state. Assigns
    /// offsets to the batch unless it is a duplicate.
    fn admit(&mut self, now: Now, batch: &ValidBatch, request: Append) -> Result<Admitted, ProduceError> {
        let leader = self.leader()?;
        let leader_epoch = leader.leader_epoch;
        let bound = request.leader_epoch.is_none_or(|epoch| epoch == leader_epoch);
        if !guard!(AppendLeaderEpoch, bound) {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        self.check_takes_writes(batch)?;
        if request.acks == Acks::All && !guard!(AppendMinIsr, leader.has_min_isr(&self.settings)) {
            return Err(ErrorCode::NotEnoughReplicas.into());
        }
        let verdict = match Content::of(batch.header(), batch.bytes()) {
            Content::Marker(_, coordinator_epoch) => {
                self.producers.check_marker(batch.header(), coordinator_epoch)
            }
            Content::Records | Content::OtherControl => self.producers.check(batch.header()),
        };
        let is_transactional = batch.header().attributes.is_transactional();
        if let Verdict::Duplicate(first) = verdict? {
            let answer = Produced {
                base_offset: first.base_offset,
                log_append_time: first.timestamp,
                log_start: self.log.start,
                is_duplicate: true,
                is_transactional,
            };
            return Ok(Admitted { end: first.last_offset.plus(1), answer, stamped: None });
        }
        let log_append_time =
            (self.settings.timestamp_type == TimestampType::LogAppendTime).then_some(now.wall);
        let base_offset = self.log.next;
        let stamped = stamp(batch, base_offset, leader_epoch, log_append_time);
        self.log.next = stamped.header.next_offset();
        self.log.unflushed_since.get_or_insert(now.mono);
        self.note_producer(now, &stamped);
        let answer = Produced {
            base_offset,
            log_append_time: log_append_time.unwrap_or(Timestamp::NONE),
            log_start: self.log.start,
            is_duplicate: false,
            is_transactional,
        };
        Ok(Admitted { end: self.log.next, answer, stamped: Some(stamped) })
    }

    /// Updates the producer state with a newly appended batch, and schedules the periodic check for expired
    /// producers.
    fn note_producer(&mut self, now: Now, batch: &StampedBatch) {
        if let Some(ended) = self.producers.observe(&batch.header, batch.content) {
            self.ending.push(ended);
        }
        if batch.header.has_producer_id() {
            self.producers_expire_at.get_or_insert(now.mono + self.settings.producer_check_interval);
        }
    }

    fn appended(&mut self, now: Now, through: Offset, out: &mut Outbox<Effect>) {
        if self.has_ended() {
            return; // this append was in flight when another one failed
        }
        assert!(
            through <= self.log.next,
            "the log end exceeds the requested appends: {through} of {}",
            self.log.next
        );
        if let Role::Leader(leader) = &mut self.role {
            leader.isr.log_grew(now.mono, self.log.end);
        }
        self.log.end = self.log.end.max(through);
        let unflushed = self.log.end.0 - self.log.flush_asked.0;
        if self.settings.acks_durable || unflushed >= self.settings.flush_messages {
            self.ask_flush(out);
        }
        self.advance(out);
        if self.is_settled() {
            self.take_over_offsets(out);
        }
        self.watches.log_grew(self.log.end, |token| out.push(Effect::Wake { token }));
        if self.waits_to_lead() {
            self.follow_pointer(now, out);
        }
    }

    fn flushed(&mut self, through: Offset, out: &mut Outbox<Effect>) {
        if self.has_ended() {
            return;
        }
        assert!(through <= self.log.end, "the flushed offset does not exceed the log end");
        self.log.flushed = self.log.flushed.max(through);
        self.log.flush_asked = self.log.flush_asked.max(through);
        if self.log.flushed >= self.log.next {
            self.log.unflushed_since = None;
        }
        self.advance(out);
    }

    fn ask_flush(&mut self, out: &mut Outbox<Effect>) {
        if self.log.flush_asked < self.log.end {
            self.log.flush_asked = self.log.end;
            if self.log.end == self.log.next {
                self.log.unflushed_since = None;
            }
            out.push(Effect::Flush { through: self.log.end });
        }
    }

    /// On a leader, advances the high watermark as far as possible, completes the waiting produce and delete
    /// requests, and wakes readers.
    fn advance(&mut self, out: &mut Outbox<Effect>) {
        let durable_start = self.durable_start();
        let Role::Leader(leader) = &mut self.role else { return };
        let durable_end = planted!(HighWatermarkFlushed, self.log.end, self.log.flushed);
        let own_end = if self.settings.acks_durable { durable_end } else { self.log.end };
        let before = self.high_watermark;
        self.high_watermark = leader.advance(before, own_end, &self.settings);
        leader.answer_appended(self.log.end, self.high_watermark, &self.settings, out);
        leader.answer_deletions(durable_start, &self.settings, out);
        if self.high_watermark > before {
            self.wake_readers(out);
        }
    }

    fn delete_records(&mut self, token: Token, before: Offset, out: &mut Outbox<Effect>) {
        match self.deletion(before) {
            Err(code) => out.push(Effect::Reply { token, reply: Reply::RecordsDeleted(Err(code)) }),
            Ok(before) => {
                self.advance_log_start(before, out);
                let log_start = self.durable_start();
                let Role::Leader(leader) = &mut self.role else {
                    unreachable!("only a leader deletes records")
                };
                leader.wait_for_deletion(token, before);
                leader.answer_deletions(log_start, &self.settings, out);
            }
        }
    }

    /// Checks a DeleteRecords request and returns the new log start offset. An offset of −1 stands for the high
    /// watermark.
    fn deletion(&self, before: Offset) -> Result<Offset, ErrorCode> {
        let leader = self.leader()?;
        if !self.settings.deletes {
            return Err(ErrorCode::PolicyViolation);
        }
        let HighWatermark::Known = leader.high_watermark else { return Err(ErrorCode::OffsetOutOfRange) };
        let before = if before == Offset(-1) { self.high_watermark } else { before };
        let in_range = before >= Offset::ZERO && before <= self.high_watermark;
        if guard!(LogStartBelowHighWatermark, in_range) {
            Ok(before)
        } else {
            Err(ErrorCode::OffsetOutOfRange)
        }
    }

    /// Advances the log start offset to `to`. The start never decreases and never passes the high watermark
    /// (O13).
    fn advance_log_start(&mut self, to: Offset, out: &mut Outbox<Effect>) {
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
            Role::Leader(leader) => Ok(leader),
            Role::Follower(_) => Err(ErrorCode::NotLeaderOrFollower),
            Role::Offline(why) => Err(why.code()),
        }
    }

    /// Handles a follower's fetch. Checks its epoch, divergence and offset range first, then records the
    /// follower's progress, and finally updates the high watermark and the ISR.
    fn follower_fetched(&mut self, now: Now, fetch: &FollowerFetch, out: &mut Outbox<Effect>) {
        if !guard!(FollowerFetchVerified, self.follower_bounds(fetch).is_ok()) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let FollowerFetch { broker, broker_epoch, position } = *fetch;
        let fetched = isr::Fetched { broker_epoch, end: position.safe_end, log_start: position.log_start };
        leader.follower_fetched(now.mono, broker, fetched, self.log.end);
        self.advance(out);
        self.propose_isr(now, out);
    }

    fn propose_isr(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let (end, high_watermark) = (self.log.end, self.high_watermark);
        if let Role::Leader(leader) = &mut self.role {
            leader.propose_isr(now.mono, end, high_watermark, &self.settings, out);
        }
    }

    fn isr_answered(
        &mut self,
        now: Now,
        leader_epoch: LeaderEpoch,
        proposed: (PartitionEpoch, &[IsrMember]),
        answer: Result<IsrAccepted, IsrRefusal>,
        out: &mut Outbox<Effect>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        if !guard!(IsrAnswerLeaderEpoch, leader_epoch == leader.leader_epoch) {
            return;
        }
        if leader.isr_answered(now.mono, proposed, answer, &self.settings) {
            self.advance(out);
            self.propose_isr(now, out);
        }
    }

    fn watch_replica(
        &mut self,
        token: Token,
        end_beyond: Offset,
        high_watermark_beyond: Offset,
        out: &mut Outbox<Effect>,
    ) {
        let is_news = self.leader().is_err()
            || self.log.end > end_beyond
            || self.high_watermark > high_watermark_beyond;
        if is_news {
            out.push(Effect::Wake { token });
        } else {
            self.watches.add_replica(token, end_beyond, high_watermark_beyond);
        }
    }

    fn watch(&mut self, token: Token, beyond: Offset, isolation: Isolation, out: &mut Outbox<Effect>) {
        let is_offline = matches!(self.role, Role::Offline(_));
        let is_readable = is_offline || self.readable_end(isolation) > beyond;
        if is_readable {
            out.push(Effect::Wake { token });
        } else {
            self.watches.add(token, beyond, isolation);
        }
    }

    fn forget(&mut self, token: Token) {
        self.watches.remove(token);
        self.tier.watches.remove(&token);
        if let Role::Leader(leader) = &mut self.role {
            leader.forget(token);
        }
    }
}

/// The parameters of a produce input other than its batch.
#[derive(Clone, Copy)]
struct Append {
    acks: Acks,
    leader_epoch: Option<LeaderEpoch>,
}

/// A produced batch that passed the leader's checks: either a new batch with assigned offsets, or a duplicate
/// of an earlier one.
struct Admitted {
    end: Offset,
    answer: Produced,
    stamped: Option<StampedBatch>,
}

impl Role {
    /// Returns the leader epoch and partition epoch of this role, or `None` if the replica is offline.
    const fn registration(&self) -> Option<(LeaderEpoch, PartitionEpoch)> {
        match self {
            Self::Leader(leader) => Some((leader.leader_epoch, leader.partition_epoch())),
            Self::Follower(follower) => Some((follower.leader_epoch, follower.partition_epoch)),
            Self::Offline(_) => None,
        }
    }
}

impl Machine for Replica {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Now, input: Input, out: &mut Outbox<Effect>) {
        match input {
            Input::Lead(leadership) => self.lead(now, leadership, out),
            Input::Follow { leader, leader_epoch, partition_epoch } => {
                self.follow(now, FollowerState::new(leader, leader_epoch, partition_epoch), out);
            }
            Input::Produce { token, batch, acks, leader_epoch } => {
                self.produce(now, token, &batch, Append { acks, leader_epoch }, out);
            }
            Input::Appended { through } => self.appended(now, through, out),
            Input::AppendFailed | Input::FlushFailed => {
                if !self.has_ended() {
                    self.end(Offline::Storage, out);
                }
            }
            Input::Damaged(range) => self.damaged(range),
            Input::Delete => self.end(Offline::Deleted, out),
            Input::Flushed { through } => self.flushed(through, out),
            Input::FollowerFetched(fetch) => self.follower_fetched(now, &fetch, out),
            Input::IsrAnswered { leader_epoch, proposed_at, proposed, answer } => {
                self.isr_answered(now, leader_epoch, (proposed_at, &proposed), answer, out);
            }
            Input::Replicate(replicated) => self.replicate(now, replicated, out),
            Input::Copy(copied) => self.take_copied(now, copied, out),
            Input::Truncated { end, producers } => self.truncated(now, end, producers, out),
            Input::WatchReplica { token, end_beyond, high_watermark_beyond } => {
                self.watch_replica(token, end_beyond, high_watermark_beyond, out);
            }
            Input::DeleteRecords { token, before } => self.delete_records(token, before, out),
            Input::Retain { log_start } => self.retain(log_start, out),
            Input::LogStartKept { through } => {
                self.log.start_kept = self.log.start_kept.max(through.min(self.log.start));
            }
            Input::Watch { token, beyond, isolation } => self.watch(token, beyond, isolation, out),
            Input::Pointer(pointer) => self.take_pointer(now, pointer, out),
            Input::Border(border) => self.take_border(now, border, out),
            Input::DeleteLocal { before } => self.delete_local(before, out),
            Input::Downloaded { batches, is_last } => self.take_downloaded(now, batches, is_last, out),
            Input::BackupEpochs(epochs) => self.take_backup_epochs(&epochs, out),
            Input::WatchStore { token } => self.watch_store(token, out),
            Input::StoreAnswered => self.wake_cold_readers(out),
            Input::Forget { token } => self.forget(token),
            Input::Cleaned(markers) => self.producers.aborted_mut().remove(&markers),
            Input::Inactive(brokers) => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.isr.inactive = brokers;
                }
                self.propose_isr(now, out);
            }
            Input::Configure(settings) => {
                self.settings = settings;
                if self.settings.acks_durable {
                    self.ask_flush(out);
                }
                if self.waits_to_lead() {
                    self.follow_pointer(now, out);
                }
                self.advance(out);
            }
        }
        if !self.lost.is_empty() {
            self.give_way(out);
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<Effect>) {
        if self.flush_due_at().is_some_and(|at| at <= now.mono) {
            self.ask_flush(out);
            // Appends that are still in flight start a new flush interval.
            self.log.unflushed_since = (self.log.end < self.log.next).then_some(now.mono);
        }
        if self.producers_expire_at.is_some_and(|at| at <= now.mono) {
            self.expire_producers(now);
        }
        self.tier.asks_again_at.take_if(|at| *at <= now.mono);
        self.propose_isr(now, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        let deadlines =
            [self.flush_due_at(), self.producers_expire_at, self.isr_due_at(), self.tier.asks_again_at];
        deadlines.into_iter().flatten().min()
    }

    fn assert_invariants(&self) {
        let LogEnds { start, local_start, start_kept, end, next, flushed, .. } = self.log;
        assert!(start_kept <= start, "persisted log start {start_kept} <= {start}");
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
        if let Role::Leader(leader) = &self.role {
            assert!(leader.leader_epoch == self.epochs.latest(), "a leader's epoch is in the index");
            leader.assert_invariants(end, next, self.high_watermark);
        }
    }
}

impl Replica {
    /// Returns the time at which a leader must next check whether its ISR should change.
    fn isr_due_at(&self) -> Option<Instant> {
        match &self.role {
            Role::Leader(leader) => leader.isr_deadline(self.log.end, self.high_watermark, &self.settings),
            Role::Follower(_) | Role::Offline(_) => None,
        }
    }

    /// Returns the time at which `flush.ms` requires the next flush, if any.
    fn flush_due_at(&self) -> Option<Instant> {
        let since = self.log.unflushed_since?;
        Some(since + self.settings.flush_interval?)
    }
}
