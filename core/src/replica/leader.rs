//! The leader's part of a replica: it tracks follower progress, advances the high watermark, and completes
//! pending produce and DeleteRecords requests.

use super::exchange::{IsrAccepted, IsrMember, IsrRejection};
use super::isr::{FollowerOffsets, IsrTracker, LeaderLogOffsets, OutgoingProposal};
use super::{
    Acks, LeaderAssignment, ProduceError, ProduceResult, ReplicaEffect, ReplicaReply, ReplicaSettings,
};
use crate::guard;
use crate::ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Token};
use crate::machine::Outbox;
use crate::sorted::SortedMap;
use crate::time::Instant;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;

/// The state of a leader's high watermark: `Known` if it covers all records that earlier leaders committed, or
/// else `Unknown`. It becomes `Known` when the high watermark reaches the start offset of the leader epoch.
/// Only the truncation or reset of a mirror topic's log can change it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HighWatermarkStatus {
    /// The high watermark is below the start of this leader's epoch, so more records may be committed than it
    /// indicates.
    Unknown,
    /// The high watermark has reached the start of this leader's epoch, so it covers all committed records. It
    /// does not decrease in this epoch, unless the log of a mirror topic is truncated or reset.
    Known,
}

/// A produce request whose append the log has not confirmed yet.
#[derive(Debug)]
struct InFlightProduce {
    token: Token,
    end: Offset,
    acks: Acks,
    produced: ProduceResult,
}

/// The state of a replica in the leader role.
#[derive(Debug)]
pub struct LeaderState {
    /// The leader epoch in which this replica leads.
    pub leader_epoch: LeaderEpoch,
    /// The start offset of this leader epoch.
    pub epoch_start: Offset,
    /// Whether the high watermark has reached the start of this leader epoch, and is therefore known to cover
    /// all committed records.
    pub high_watermark: HighWatermarkStatus,
    pub(super) isr: IsrTracker,
    broker: BrokerId,
    in_flight: VecDeque<InFlightProduce>,
    /// The `acks=all` produce requests that wait for replication, keyed by the offset that the high watermark
    /// must reach.
    uncommitted: SortedMap<(Offset, Token), ProduceResult>,
    /// The pending DeleteRecords requests, keyed by the log start offset that every in-sync replica must reach.
    deletions: SortedMap<(Offset, Token), ()>,
    /// The offset below which acknowledged DeleteRecords requests have deleted all records. Its initial value
    /// is the log start offset, which reflects the deletions of earlier leaders.
    deleted_before: Offset,
}

impl LeaderState {
    pub(super) fn new(
        now: Instant,
        leadership: LeaderAssignment,
        broker: BrokerId,
        epoch_start: Offset,
        high_watermark: Offset,
        log_start: Offset,
    ) -> Self {
        let is_known = guard!(HighWatermarkKnown, high_watermark >= epoch_start);
        Self {
            leader_epoch: leadership.leader_epoch,
            epoch_start,
            high_watermark: if is_known { HighWatermarkStatus::Known } else { HighWatermarkStatus::Unknown },
            isr: IsrTracker::new(broker, leadership, now),
            broker,
            in_flight: VecDeque::new(),
            uncommitted: SortedMap::new(),
            deletions: SortedMap::new(),
            deleted_before: log_start,
        }
    }

    /// Returns the latest partition epoch known to this leader.
    pub const fn partition_epoch(&self) -> PartitionEpoch {
        self.isr.partition_epoch
    }

    /// Returns the brokers of all replicas of the partition.
    pub fn replicas(&self) -> &[BrokerId] {
        &self.isr.replicas
    }

    /// Returns the ISR that the controller has committed.
    pub fn isr(&self) -> &[BrokerId] {
        &self.isr.members
    }

    /// Returns the maximal ISR: all replicas that are committed or proposed members of the ISR (KIP-497).
    pub fn maximal_isr(&self) -> &[BrokerId] {
        self.isr.maximal()
    }

    /// Returns each follower that has fetched in this leader epoch, with the log end offset that it has
    /// acknowledged.
    pub fn follower_ends(&self) -> impl Iterator<Item = (BrokerId, Offset)> + '_ {
        self.isr.followers.iter().map(|(broker, progress)| (*broker, progress.end))
    }

    /// Returns the followers that have not fetched in this leader epoch.
    pub fn followers_without_fetch(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let has_not_fetched = |id: &BrokerId| *id != self.broker && !self.isr.followers.contains_key(id);
        self.replicas().iter().copied().filter(has_not_fetched)
    }

    /// Returns the minimum of the high watermark and the log end offsets of all followers in the maximal ISR
    /// (committed or proposed members). Returns `None` until all these followers have fetched and the high
    /// watermark has reached the start of the leader epoch.
    pub(super) fn min_replicated_end(&self, high_watermark: Offset) -> Option<Offset> {
        let mut min_end = high_watermark;
        for member in self.isr.maximal().iter().filter(|member| **member != self.broker) {
            min_end = min_end.min(self.isr.followers.get(member)?.end);
        }
        (self.high_watermark == HighWatermarkStatus::Known).then_some(min_end)
    }

    /// Restarts the leader epoch at `end` after a mirror's log was truncated or reset. Caps each follower's
    /// progress at the high watermark, because the follower may share no more than that with the new log.
    pub(super) fn restart_at(&mut self, end: Offset, high_watermark: Offset) {
        self.epoch_start = end;
        self.deleted_before = self.deleted_before.min(end);
        let is_known = high_watermark >= end;
        self.high_watermark =
            if is_known { HighWatermarkStatus::Known } else { HighWatermarkStatus::Unknown };
        for progress in self.isr.followers.values_mut() {
            progress.end = progress.end.min(high_watermark);
        }
    }

    /// Returns the ISR size that writes need: `min.insync.replicas`, or the replication factor if that is lower.
    pub fn effective_min_isr(&self, settings: &ReplicaSettings) -> usize {
        crate::config::effective_min_isr(settings.min_isr, self.isr.replication_factor)
    }

    /// Whether the ISR has at least [`Self::effective_min_isr`] members.
    ///
    /// Also returns `false` while the metadata list eligible leader replicas (KIP-966), because the ISR is then
    /// too small by the controller's value of that setting.
    pub(super) fn has_min_isr(&self, settings: &ReplicaSettings) -> bool {
        let meets_local_min_isr = self.isr().len() >= self.effective_min_isr(settings);
        let is_below_controller_min_isr = self.isr.is_eligible_confirmed && !self.isr.eligible.is_empty();
        meets_local_min_isr && !is_below_controller_min_isr
    }

    /// Whether the high watermark may advance: the ISR is large enough and the controller can elect only ISR
    /// members, so a record that all members have is committed.
    pub fn can_commit(&self, settings: &ReplicaSettings) -> bool {
        self.has_min_isr(settings) && self.isr.eligible.is_empty()
    }

    /// Whether the controller may elect the replica on `broker`, as far as the leader knows.
    pub(super) fn can_be_elected(&self, broker: BrokerId) -> bool {
        self.isr.maximal().contains(&broker) || self.isr.eligible.contains(&broker)
    }

    pub(super) fn record_follower_fetch(
        &mut self,
        now: Instant,
        broker: BrokerId,
        offsets: FollowerOffsets,
        (end, high_watermark): (Offset, Offset),
        settings: &ReplicaSettings,
    ) {
        let leader = self.log_offsets(end, high_watermark, settings);
        self.isr.record_fetch(now, broker, offsets, &leader, settings.lag_max);
    }

    pub(super) fn handle_isr_reply(
        &mut self,
        now: Instant,
        proposed: (PartitionEpoch, &[IsrMember]),
        reply: Result<IsrAccepted, IsrRejection>,
        settings: &ReplicaSettings,
    ) -> bool {
        if let Ok(accepted) = &reply
            && !guard!(IsrAnswerLeaderEpoch, accepted.leader_epoch == self.leader_epoch)
        {
            return false;
        }
        let reply = reply.map(|accepted| (accepted.partition_epoch, accepted.isr));
        self.isr.handle_reply(now, proposed, reply, settings.lag_max)
    }

    pub(super) fn propose_isr(
        &mut self,
        now: Instant,
        end: Offset,
        high_watermark: Offset,
        settings: &ReplicaSettings,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        let offsets = self.log_offsets(end, high_watermark, settings);
        if let Some(OutgoingProposal { partition_epoch, isr }) =
            self.isr.propose(now, &offsets, settings.lag_max)
        {
            out.push(ReplicaEffect::ProposeIsr { leader_epoch: self.leader_epoch, partition_epoch, isr });
        }
    }

    fn log_offsets(
        &self,
        end: Offset,
        high_watermark: Offset,
        settings: &ReplicaSettings,
    ) -> LeaderLogOffsets {
        let Self { epoch_start, deleted_before, .. } = *self;
        let healthy_members_min = self.effective_min_isr(settings).max(2);
        LeaderLogOffsets { end, high_watermark, epoch_start, deleted_before, healthy_members_min }
    }

    /// Returns the time at which [`Self::propose_isr`] is next due, assuming that no fetch or reply arrives
    /// first.
    pub(super) fn isr_deadline(
        &self,
        end: Offset,
        high_watermark: Offset,
        settings: &ReplicaSettings,
    ) -> Option<Instant> {
        let offsets = self.log_offsets(end, high_watermark, settings);
        self.isr.next_timeout(&offsets, settings.lag_max)
    }

    /// Returns the new high watermark, given the current one, `before`. The result is the minimum of the
    /// leader's own end offset `local_end` and the acknowledged end offsets of the followers in the maximal ISR
    /// (committed or proposed members), but never less than `before`. It remains `before` until all these
    /// followers have fetched, and while [`Self::can_commit`] is false because the ISR is too small or a
    /// replica outside it may be elected.
    ///
    /// Marks the high watermark as known once it reaches the start of the leader epoch.
    pub(super) fn advance_high_watermark(
        &mut self,
        before: Offset,
        local_end: Offset,
        settings: &ReplicaSettings,
    ) -> Offset {
        if !guard!(HighWatermarkMinIsr, self.can_commit(settings)) {
            return before;
        }
        let mut end = local_end;
        for member in self.isr.maximal() {
            if *member != self.broker {
                let Some(progress) = self.isr.followers.get(member) else { return before };
                end = end.min(progress.end);
            }
        }
        let after = end.max(before);
        if guard!(HighWatermarkKnown, after >= self.epoch_start) {
            self.high_watermark = HighWatermarkStatus::Known;
        }
        after
    }

    pub(super) fn enqueue_produce(&mut self, token: Token, end: Offset, acks: Acks, produced: ProduceResult) {
        if produced.is_duplicate && acks == Acks::All {
            self.uncommitted.insert((end, token), produced);
        } else {
            // A duplicate queues after the in-flight requests, so that replies keep the order of the requests.
            self.in_flight.push_back(InFlightProduce { token, end, acks, produced });
        }
    }

    /// Replies to each pending produce request whose records are below `log_end` or, for `acks=all`, below
    /// `high_watermark`. An `acks=all` request fails with `NotEnoughReplicasAfterAppend` if the ISR has become
    /// too small.
    pub(super) fn complete_produces(
        &mut self,
        log_end: Offset,
        high_watermark: Offset,
        settings: &ReplicaSettings,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        while self.in_flight.front().is_some_and(|first| first.end <= log_end) {
            let InFlightProduce { token, end, acks, produced } =
                self.in_flight.pop_front().expect("the queue is not empty");
            if acks == Acks::All && end > high_watermark {
                self.uncommitted.insert((end, token), produced);
            } else {
                self.reply_to_produce(token, acks, produced, settings, out);
            }
        }
        while let Some(((_, token), produced)) =
            self.uncommitted.pop_first_if(|(end, _)| *end <= high_watermark)
        {
            self.reply_to_produce(token, Acks::All, produced, settings, out);
        }
    }

    fn reply_to_produce(
        &self,
        token: Token,
        acks: Acks,
        produced: ProduceResult,
        settings: &ReplicaSettings,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        let is_enough = acks == Acks::Leader || guard!(AckMinIsr, self.has_min_isr(settings));
        let result =
            if is_enough { Ok(produced) } else { Err(ErrorCode::NotEnoughReplicasAfterAppend.into()) };
        out.push(ReplicaEffect::Reply { token, reply: ReplicaReply::Produced(result) });
    }

    pub(super) fn enqueue_deletion(&mut self, token: Token, before: Offset) {
        self.deletions.insert((before, token), ());
    }

    /// Replies to the DeleteRecords requests that all committed and proposed ISR members have applied. The
    /// reply carries the low watermark: the smallest log start offset of these replicas, including the leader's
    /// `log_start`. Sends no reply while [`Self::can_commit`] is false because the ISR is too small or a
    /// replica outside it may be elected.
    ///
    /// The leader does not wait for replicas outside the ISR, which may be offline. Such a replica must apply
    /// the deletion before it rejoins, and the controller does not elect it while the ISR is large enough.
    pub(super) fn complete_deletions(
        &mut self,
        log_start: Offset,
        settings: &ReplicaSettings,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        if self.deletions.is_empty() || !guard!(DeletionMinIsr, self.can_commit(settings)) {
            return;
        }
        let others = self.isr.maximal().iter().filter(|replica| **replica != self.broker);
        let log_start_of = |replica| self.isr.followers.get(replica).map_or(Offset(-1), |p| p.log_start);
        let starts = others.map(log_start_of);
        let low_watermark = starts.fold(log_start, Offset::min);
        while let Some(((before, token), ())) =
            self.deletions.pop_first_if(|(before, _)| *before <= low_watermark)
        {
            self.deleted_before = self.deleted_before.max(before);
            out.push(ReplicaEffect::Reply { token, reply: ReplicaReply::RecordsDeleted(Ok(low_watermark)) });
        }
    }

    /// Fails all pending produce and DeleteRecords requests with `code`.
    pub(super) fn reject_all(&mut self, code: ErrorCode, out: &mut Outbox<ReplicaEffect>) {
        let in_flight = self.in_flight.drain(..).map(|pending| pending.token);
        let uncommitted = std::mem::take(&mut self.uncommitted).into_keys().map(|(_, token)| token);
        for token in in_flight.chain(uncommitted) {
            out.push(ReplicaEffect::Reply {
                token,
                reply: ReplicaReply::Produced(Err(ProduceError::from(code))),
            });
        }
        for (_, token) in std::mem::take(&mut self.deletions).into_keys() {
            out.push(ReplicaEffect::Reply { token, reply: ReplicaReply::RecordsDeleted(Err(code)) });
        }
    }

    pub(super) fn cancel_request(&mut self, token: Token) {
        self.in_flight.retain(|pending| pending.token != token);
        self.uncommitted.retain(|(_, pending), _| *pending != token);
        self.deletions.retain(|(_, pending), ()| *pending != token);
    }

    pub(super) fn assert_invariants(&self, end: Offset, next: Offset, high_watermark: Offset) {
        self.isr.assert_invariants();
        assert!(
            self.in_flight.iter().all(|pending| pending.end <= next),
            "no produce request waits beyond the requested appends"
        );
        assert!(
            self.uncommitted.keys().all(|(at, _)| *at > high_watermark),
            "the committed produce requests have received a reply"
        );
        if self.high_watermark == HighWatermarkStatus::Known {
            assert!(high_watermark >= self.epoch_start, "a known high watermark has reached its epoch");
        }
        assert!(self.epoch_start <= next && end <= next, "an epoch starts within the log");
    }
}
