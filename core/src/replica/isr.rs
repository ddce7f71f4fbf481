//! The leader's view of a partition's in-sync replicas (ISR): the committed set, the proposed set, and each
//! follower's progress.
//!
//! The controller owns the ISR, and the leader proposes changes (KIP-497). Until the controller replies to a
//! proposal, either ISR may be the valid one. The high watermark therefore waits for the union of both, the *maximal
//! ISR*. Only one proposal is pending at a time. The leader resends it until a reply or a newer partition epoch
//! resolves it.
//!
//! A proposal may reach the controller twice or late, so the controller may reject one copy and accept another.
//! A rejection is therefore not final: a proposed replica stays in the maximal ISR until the partition epoch
//! advances, after which the controller rejects all copies. If the controller rejects a proposal to add a
//! replica, the leader immediately proposes the ISR without that replica. The controller accepts this even if
//! the ISR is unchanged, and advances the partition epoch.
//!
//! The controller may also elect *eligible* leader replicas (ELR) outside the ISR, so the leader commits
//! nothing while any exist. The leader relies on the controller's list for this, because its own
//! `min.insync.replicas` may be outdated or come from a different configuration file.

use super::exchange::{IsrMember, IsrRejection, LeaderAssignment};
use super::slow_follower::ConfirmationDelays;
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use crate::planted;
use crate::sorted::SortedMap;
use crate::time::Instant;
use std::time::Duration;

/// How long the leader waits for the controller's reply before it resends an ISR proposal. The leader waits
/// equally long after a retriable rejection, and before it proposes a just removed follower that has not
/// fetched again.
const PROPOSAL_RETRY: Duration = Duration::from_millis(1000);

/// The initial backoff after the controller rejects an ISR proposal because a member is ineligible. It is short
/// because a broker that has just started soon becomes eligible. A joining follower's backoff doubles with each
/// further rejection, up to eight times this value.
const INELIGIBLE_BACKOFF: Duration = Duration::from_millis(200);
const INELIGIBLE_DOUBLINGS_MAX: u32 = 3;

/// The leader's record of one follower's replication progress, from its fetches in the current leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FollowerProgress {
    /// The broker epoch with which the follower fetched. Its recorded progress is valid only for this broker
    /// epoch, because a restarted broker may have lost records (KAFKA-15221).
    pub(super) broker_epoch: BrokerEpoch,
    /// The follower's log end offset, or its flushed end with `highwater.acks.durable`.
    pub(super) end: Offset,
    /// The follower's log start offset.
    pub(super) log_start: Offset,
    /// The last time at which the follower had all of the leader's records. Until the follower first catches up
    /// in its broker epoch, this is the time at which this replica became the leader.
    caught_up_at: Instant,
    /// The time of the follower's last fetch. If a later fetch reaches `leader_end_at_fetch`, the follower
    /// counts as caught up as of this time.
    fetched_at: Instant,
    leader_end_at_fetch: Offset,
    /// The earliest time at which the leader may propose to add this follower to the ISR.
    ///
    /// - Normally this is the time of the follower's last fetch.
    /// - After the follower's removal from the ISR, it is `PROPOSAL_RETRY` later, unless the follower fetches
    ///   first. The leader cannot rely on another fetch: the follower may have caught up before the leader
    ///   learned of the removal, and does not report an unchanged position again.
    /// - After the controller has rejected the proposal as ineligible, it is the end of the backoff, which
    ///   further fetches do not shorten.
    candidate_from: Instant,
    /// How often the controller has rejected as ineligible a proposal to add this follower to the ISR, since
    /// the follower restarted or was last in the ISR. Determines the backoff before the next proposal.
    rejections: u32,
    delays: ConfirmationDelays,
}

/// The broker epoch and log offsets that a follower reported in a validated fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowerOffsets {
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) end: Offset,
    pub(super) log_start: Offset,
}

/// An ISR change that the leader has proposed to the controller, and resends until it learns the outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PendingProposal {
    isr: Vec<IsrMember>,
    retry_at: Instant,
}

impl PendingProposal {
    /// Whether `sent`, the ISR in a request to the controller, is this proposal. The request has a broker epoch
    /// for every member, so a proposed member without one matches any epoch.
    fn matches(&self, sent: &[IsrMember]) -> bool {
        let is_same_member = |(pending, sent): (&IsrMember, &IsrMember)| {
            pending.broker == sent.broker
                && (pending.broker_epoch.is_none() || pending.broker_epoch == sent.broker_epoch)
        };
        self.isr.len() == sent.len() && self.isr.iter().zip(sent).all(is_same_member)
    }
}

/// The leader's record of a partition's committed ISR, pending ISR proposal and follower progress; see the
/// [module](self).
#[derive(Debug)]
pub(super) struct IsrTracker {
    broker: BrokerId,
    pub(super) partition_epoch: PartitionEpoch,
    pub(super) replicas: Vec<BrokerId>,
    pub(super) replication_factor: usize,
    /// The ISR that the controller has committed.
    pub(super) members: Vec<BrokerId>,
    /// The eligible leader replicas (ELR): replicas outside the ISR that the controller may still elect.
    pub(super) eligible: Vec<BrokerId>,
    /// Whether the list of eligible leader replicas (ELR) comes from the metadata. The reply to an ISR proposal
    /// does not contain the ELR, so replicas that the proposal removed from the ISR count as eligible until the
    /// metadata update arrives.
    pub(super) is_eligible_confirmed: bool,
    /// The ISR change that the leader has proposed to the controller and still resends, if any. The leader
    /// clears it when the partition epoch advances, when the controller rejects a member as ineligible, or when
    /// a proposed member is no longer a replica.
    proposal: Option<PendingProposal>,
    /// The maximal ISR: the committed members plus every replica proposed in the current partition epoch.
    maximal: Vec<BrokerId>,
    pub(super) followers: SortedMap<BrokerId, FollowerProgress>,
    /// The replicas whose brokers are fenced or shutting down. They may be caught up and still fetching, but
    /// the controller would not admit them to the ISR (KIP-841).
    pub(super) inactive: Vec<BrokerId>,
    leader_since: Instant,
    /// The end of a backoff during which the leader makes no new ISR proposal, or `None` if there is no
    /// backoff.
    resume_at: Option<Instant>,
}

/// An ISR proposal for the leader to send to the controller now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OutgoingProposal {
    pub(super) partition_epoch: PartitionEpoch,
    pub(super) isr: Vec<IsrMember>,
}

impl IsrTracker {
    pub(super) fn new(broker: BrokerId, leadership: LeaderAssignment, now: Instant) -> Self {
        let LeaderAssignment { partition_epoch, replicas, replication_factor, isr, elr, .. } = leadership;
        Self {
            broker,
            partition_epoch,
            replicas,
            replication_factor,
            maximal: isr.clone(),
            members: isr,
            eligible: elr,
            is_eligible_confirmed: true,
            proposal: None,
            followers: SortedMap::new(),
            inactive: Vec::new(),
            leader_since: now,
            resume_at: None,
        }
    }

    /// Applies metadata with a newer partition epoch and the same leader epoch. This resolves any pending
    /// proposal.
    pub(super) fn apply_newer_state(&mut self, now: Instant, leadership: LeaderAssignment) {
        let LeaderAssignment { partition_epoch, replicas, replication_factor, isr, elr, .. } = leadership;
        self.partition_epoch = partition_epoch;
        self.followers.retain(|broker, _| replicas.contains(broker));
        self.replicas = replicas;
        self.replication_factor = replication_factor;
        self.eligible = elr;
        self.is_eligible_confirmed = true;
        self.set_members(now, isr);
    }

    /// Whether `leadership` has the partition epoch that this leader already knows. This happens when the
    /// controller's reply to an ISR proposal arrived before the metadata update with the same change.
    pub(super) fn has_same_partition_epoch(&self, leadership: &LeaderAssignment) -> bool {
        self.partition_epoch == leadership.partition_epoch
    }

    /// Applies the parts of a metadata update that the controller's reply to an ISR proposal lacks: the
    /// eligible leader replicas, and the replica list, which changes when the new ISR completes a reassignment.
    pub(super) fn update_elr_and_replicas(&mut self, leadership: LeaderAssignment) {
        let LeaderAssignment { replicas, replication_factor, elr, .. } = leadership;
        self.eligible = elr;
        self.is_eligible_confirmed = true;
        let is_replica = |broker: &BrokerId| replicas.contains(broker);
        self.followers.retain(|broker, _| is_replica(broker));
        // The controller never admits a broker that is not a replica.
        self.maximal.retain(is_replica);
        self.proposal.take_if(|proposal| !proposal.isr.iter().all(|member| is_replica(&member.broker)));
        self.replicas = replicas;
        self.replication_factor = replication_factor;
    }

    fn set_members(&mut self, now: Instant, isr: Vec<BrokerId>) {
        for (broker, progress) in &mut self.followers {
            if isr.contains(broker) {
                progress.rejections = 0;
            } else if self.members.contains(broker) {
                progress.candidate_from = now + PROPOSAL_RETRY;
            }
        }
        self.members = isr;
        self.proposal = None;
        self.resume_at = None;
        self.maximal = self.members.clone();
    }

    /// Returns the maximal ISR: the replicas whose log end offsets bound the high watermark.
    pub(super) fn maximal(&self) -> &[BrokerId] {
        planted!(HighWatermarkMaximalIsr, &self.members, &self.maximal)
    }

    /// Records a follower's progress, unless the fetch comes from an older incarnation of its broker.
    pub(super) fn record_fetch(
        &mut self,
        now: Instant,
        broker: BrokerId,
        offsets: FollowerOffsets,
        leader: &LeaderLogOffsets,
        lag_max: Duration,
    ) {
        let leader_end = leader.end;
        let FollowerOffsets { broker_epoch, end, log_start } = offsets;
        let previous = self.followers.get(&broker).copied();
        if !guard!(FollowerBrokerEpoch, previous.is_none_or(|previous| broker_epoch >= previous.broker_epoch))
        {
            return;
        }
        let previous = previous.filter(|previous| previous.broker_epoch == broker_epoch);
        let mut caught_up_at = previous.map_or(self.leader_since, |previous| previous.caught_up_at);
        if end >= leader_end {
            caught_up_at = now;
        } else if let Some(previous) = previous
            && end >= previous.leader_end_at_fetch
        {
            caught_up_at = caught_up_at.max(previous.fetched_at);
        }
        let mut delays = previous.map(|previous| previous.delays).unwrap_or_default();
        let has_advanced = previous.is_none_or(|previous| previous.end < end);
        if has_advanced {
            delays.confirm(now, end, lag_max);
        }
        let rejected = previous.filter(|previous| previous.rejections > 0);
        let progress = FollowerProgress {
            broker_epoch,
            end,
            log_start,
            caught_up_at,
            fetched_at: now,
            leader_end_at_fetch: leader_end,
            candidate_from: rejected.map_or(now, |previous| previous.candidate_from),
            rejections: rejected.map_or(0, |previous| previous.rejections),
            delays,
        };
        self.followers.insert(broker, progress);
        if has_advanced {
            self.await_confirmations(now, end, leader.healthy_members_min);
        }
    }

    /// Starts to time the followers that have not confirmed `offset`, if enough members have to commit it without them.
    /// A follower that is still catching up outside the ISR is not timed.
    fn await_confirmations(&mut self, now: Instant, offset: Offset, healthy_members_min: usize) {
        let confirming_followers = self.members.iter().filter_map(|member| self.followers.get(member));
        if 1 + confirming_followers.filter(|progress| progress.end >= offset).count() < healthy_members_min {
            return;
        }
        for (broker, progress) in &mut self.followers {
            if progress.end < offset && (self.members.contains(broker) || now < progress.delays.slow_until) {
                progress.delays.await_offset(now, offset);
            }
        }
    }

    fn is_slow(&self, broker: BrokerId, now: Instant) -> bool {
        self.followers.get(&broker).is_some_and(|progress| now < progress.delays.slow_until)
    }

    /// Returns the time from which the leader may propose to add a follower. A slow follower waits unless the ISR
    /// needs it.
    fn join_time(&self, progress: &FollowerProgress, leader: &LeaderLogOffsets) -> Instant {
        if self.members.len() < leader.healthy_members_min {
            return progress.candidate_from;
        }
        progress.candidate_from.max(progress.delays.slow_until)
    }

    /// Records that the leader's log has grown beyond `previous_end`. Followers that were caught up start to
    /// lag now.
    pub(super) fn record_log_growth(&mut self, now: Instant, previous_end: Offset) {
        for progress in self.followers.values_mut() {
            if progress.end >= previous_end {
                progress.caught_up_at = now;
            }
        }
    }

    /// Returns the ISR proposal to send or resend now, if any.
    ///
    /// A follower joins once it has reached both the high watermark *and* the start of this leader epoch. Until
    /// then it may lack records that an earlier leader committed (PR-04). The high watermark need not be known
    /// yet, because below `min.insync.replicas` it would never become known. The follower must also have
    /// applied all acknowledged deletions, so that it cannot restore deleted records. A follower leaves once it
    /// has lagged for `replica.lag.time.max.ms`, or if it is [slow](super::slow_follower) and enough healthy members
    /// remain.
    pub(super) fn propose(
        &mut self,
        now: Instant,
        leader: &LeaderLogOffsets,
        lag_max: Duration,
    ) -> Option<OutgoingProposal> {
        let partition_epoch = self.partition_epoch;
        if let Some(proposal) = &mut self.proposal {
            if now < proposal.retry_at {
                return None;
            }
            proposal.retry_at = now + PROPOSAL_RETRY;
            return Some(OutgoingProposal { partition_epoch, isr: proposal.isr.clone() });
        }
        if self.resume_at.is_some_and(|at| now < at) {
            return None;
        }
        self.resume_at = None;
        let joins: Vec<_> = self.joining_followers(now, leader).collect();
        let is_retained = |member: &BrokerId| !self.is_lagging(*member, now, leader.end, lag_max);
        let mut next: Vec<_> = self.members.iter().copied().filter(is_retained).collect();
        let is_healthy = |member: &BrokerId| !self.is_slow(*member, now) && !self.inactive.contains(member);
        if next.iter().filter(|member| is_healthy(member)).count() >= leader.healthy_members_min {
            next.retain(|member| !self.is_slow(*member, now));
        }
        if joins.is_empty() && next.len() == self.members.len() && !self.has_uncommitted_members() {
            return None;
        }
        next.extend(joins);
        let isr: Vec<_> = next.iter().map(|broker| self.member(*broker)).collect();
        for broker in next {
            if !self.maximal.contains(&broker) {
                self.maximal.push(broker);
            }
        }
        self.proposal = Some(PendingProposal { isr: isr.clone(), retry_at: now + PROPOSAL_RETRY });
        Some(OutgoingProposal { partition_epoch, isr })
    }

    /// Whether the leader has proposed, in this partition epoch, to add a replica that is not in the committed
    /// ISR. This remains true after a rejection, because the controller may still accept a resent copy of the
    /// proposal.
    fn has_uncommitted_members(&self) -> bool {
        self.maximal.len() > self.members.len()
    }

    fn member(&self, broker: BrokerId) -> IsrMember {
        IsrMember { broker, broker_epoch: self.followers.get(&broker).map(|progress| progress.broker_epoch) }
    }

    fn joining_followers<'a>(
        &'a self,
        now: Instant,
        leader: &'a LeaderLogOffsets,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        let is_due = move |(_, progress): &(_, &FollowerProgress)| self.join_time(progress, leader) <= now;
        self.candidates(leader).filter(is_due).map(|(broker, _)| broker)
    }

    /// Whether the committed ISR has another member that could take over as leader, because it is neither
    /// fenced nor shutting down.
    pub(super) fn has_successor(&self) -> bool {
        self.members.iter().any(|member| *member != self.broker && !self.inactive.contains(member))
    }

    /// Returns the followers outside the ISR that may join it: their brokers are neither fenced nor shutting
    /// down, they have reached the high watermark and the start of the leader epoch, and they have applied all
    /// acknowledged deletions.
    fn candidates<'a>(
        &'a self,
        leader: &'a LeaderLogOffsets,
    ) -> impl Iterator<Item = (BrokerId, &'a FollowerProgress)> + 'a {
        let is_outside = |broker| !self.members.contains(broker) && !self.inactive.contains(broker);
        let outside = self.followers.iter().filter(move |(broker, _)| is_outside(broker));
        outside.filter_map(|(broker, progress)| {
            (progress.end >= leader.high_watermark
                && guard!(IsrGrowthEpochStart, progress.end >= leader.epoch_start)
                && guard!(IsrGrowthLogStart, progress.log_start >= leader.deleted_before))
            .then_some((*broker, progress))
        })
    }

    fn is_lagging(&self, member: BrokerId, now: Instant, leader_end: Offset, lag_max: Duration) -> bool {
        self.lag_deadline(member, leader_end, lag_max).is_some_and(|at| now >= at)
    }

    /// Returns the time at which a lagging ISR member exceeds `lag_max`, or `None` for the leader and for a
    /// member that is caught up.
    fn lag_deadline(&self, member: BrokerId, leader_end: Offset, lag_max: Duration) -> Option<Instant> {
        if member == self.broker {
            return None;
        }
        match self.followers.get(&member) {
            Some(progress) if progress.end >= leader_end => None,
            Some(progress) => Some(progress.caught_up_at + lag_max),
            // The member has not fetched in this epoch, so its lag counts from the start of the epoch.
            None => Some(self.leader_since + lag_max),
        }
    }

    /// Returns the time at which the next ISR proposal or resend is due, assuming that no fetch or reply
    /// arrives first. Returns `None` if none will become due.
    pub(super) fn next_timeout(&self, leader: &LeaderLogOffsets, lag_max: Duration) -> Option<Instant> {
        if let Some(proposal) = &self.proposal {
            return Some(proposal.retry_at);
        }
        if self.has_uncommitted_members() {
            return Some(self.resume_at.unwrap_or(self.leader_since));
        }
        if self.replicas.len() == 1 {
            return None;
        }
        let lags = self.members.iter().filter_map(|member| self.lag_deadline(*member, leader.end, lag_max));
        let joins = self.candidates(leader).map(|(_, progress)| self.join_time(progress, leader));
        match (lags.chain(joins).min(), self.resume_at) {
            (Some(next), Some(resume)) => Some(next.max(resume)),
            (next, resume) => next.or(resume),
        }
    }

    /// Applies the controller's reply to an ISR proposal made in partition epoch `proposed_at`: adopts an
    /// accepted ISR with a newer partition epoch, or schedules a retry after a rejection. Returns `true` if the
    /// proposal was accepted or discarded, so that the caller must reconsider the high watermark and the ISR.
    ///
    /// A rejection applies only to the latest proposal: a late reply must not resolve a newer one (PR-14).
    pub(super) fn handle_reply(
        &mut self,
        now: Instant,
        (proposed_at, proposed): (PartitionEpoch, &[IsrMember]),
        reply: Result<(PartitionEpoch, Vec<BrokerId>), IsrRejection>,
        lag_max: Duration,
    ) -> bool {
        match reply {
            Ok((partition_epoch, isr)) => {
                if !guard!(IsrAnswerCurrent, partition_epoch > self.partition_epoch) {
                    return false;
                }
                self.partition_epoch = partition_epoch;
                self.eligible.extend(&self.members);
                self.eligible.retain(|replica| !isr.contains(replica));
                self.is_eligible_confirmed = false;
                self.set_members(now, isr);
                true
            }
            Err(rejection) => {
                let is_newest = self.proposal.as_ref().is_some_and(|proposal| proposal.matches(proposed));
                if !guard!(IsrAnswerCurrent, proposed_at == self.partition_epoch && is_newest) {
                    return false;
                }
                self.handle_rejection(now, rejection, lag_max)
            }
        }
    }

    fn handle_rejection(&mut self, now: Instant, rejection: IsrRejection, lag_max: Duration) -> bool {
        let Some(proposal) = &mut self.proposal else { return false };
        match rejection {
            // Newer partition metadata are on the way, and may contain the proposed ISR.
            IsrRejection::Stale => {
                proposal.retry_at = now + lag_max;
                false
            }
            IsrRejection::Retry => {
                proposal.retry_at = now + PROPOSAL_RETRY;
                false
            }
            IsrRejection::Ineligible => {
                let rejected = self.proposal.take().map(|proposal| proposal.isr).unwrap_or_default();
                let mut has_joining = false;
                for IsrMember { broker, .. } in rejected {
                    if !self.members.contains(&broker)
                        && let Some(progress) = self.followers.get_mut(&broker)
                    {
                        has_joining = true;
                        let doublings = progress.rejections.min(INELIGIBLE_DOUBLINGS_MAX);
                        progress.candidate_from = now + INELIGIBLE_BACKOFF * (1 << doublings);
                        progress.rejections += 1;
                    }
                }
                // The controller may still accept a duplicate of the rejected proposal.
                self.maximal =
                    planted!(IsrRefusedCounts, self.members.clone(), std::mem::take(&mut self.maximal));
                self.resume_at = (!has_joining).then(|| now + INELIGIBLE_BACKOFF);
                true
            }
        }
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.members.contains(&self.broker), "a leader is in its ISR");
        assert!(
            self.members.iter().all(|member| self.replicas.contains(member)),
            "the ISR is among the replicas"
        );
        assert!(
            self.members.iter().all(|member| self.maximal.contains(member)),
            "the maximal ISR has every committed member"
        );
        if let Some(proposal) = &self.proposal {
            assert!(
                proposal.isr.iter().all(|member| self.maximal.contains(&member.broker)),
                "the maximal ISR has every proposed member"
            );
        }
        assert!(
            self.followers.keys().all(|broker| self.replicas.contains(broker) && *broker != self.broker),
            "progress is tracked only for the other replicas"
        );
    }
}

/// The leader's offsets against which a follower's progress is compared to decide its ISR membership.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderLogOffsets {
    pub(super) end: Offset,
    pub(super) high_watermark: Offset,
    pub(super) epoch_start: Offset,
    /// The offset below which records are permanently deleted and must never become visible again.
    pub(super) deleted_before: Offset,
    /// The ISR size below which the leader keeps a slow follower: `min.insync.replicas`, but at least two.
    pub(super) healthy_members_min: usize,
}

/// Whether the leader epoch in a follower's fetch equals the leader's current epoch.
pub(super) fn is_current_epoch(fetch_epoch: LeaderEpoch, leader_epoch: LeaderEpoch) -> bool {
    guard!(FollowerFetchEpoch, fetch_epoch == leader_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inactive_broker_is_not_proposed_until_it_is_active_again() {
        let now = Instant::ZERO;
        let leadership = LeaderAssignment {
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            replication_factor: 3,
            replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
            isr: vec![BrokerId(1)],
            elr: Vec::new(),
        };
        let mut isr = IsrTracker::new(BrokerId(1), leadership, now);
        let ends = LeaderLogOffsets {
            end: Offset(5),
            high_watermark: Offset(5),
            epoch_start: Offset(0),
            deleted_before: Offset(0),
            healthy_members_min: 2,
        };
        let offsets = FollowerOffsets { broker_epoch: BrokerEpoch(7), end: Offset(5), log_start: Offset(0) };
        let lag_max = Duration::from_secs(10);
        isr.inactive = vec![BrokerId(2)];
        isr.record_fetch(now, BrokerId(2), offsets, &ends, lag_max);
        assert_eq!(isr.propose(now, &ends, lag_max), None);
        assert_eq!(isr.next_timeout(&ends, lag_max), None, "no timeout is scheduled");
        isr.inactive = Vec::new();
        let proposed = isr.propose(now, &ends, lag_max).expect("the follower has caught up");
        let brokers: Vec<_> = proposed.isr.iter().map(|member| member.broker).collect();
        assert_eq!(brokers, [BrokerId(1), BrokerId(2)]);
    }

    /// A leader with the followers 2 and 3, whose controller accepts every proposal at once.
    struct Trio {
        isr: IsrTracker,
        now: Instant,
        log: LeaderLogOffsets,
    }

    const LAG_MAX: Duration = Duration::from_secs(30);

    impl Trio {
        fn new(healthy_members_min: usize) -> Self {
            let replicas = Vec::from([1, 2, 3].map(BrokerId));
            let leadership = LeaderAssignment {
                leader_epoch: LeaderEpoch(1),
                partition_epoch: PartitionEpoch(1),
                replication_factor: 3,
                isr: replicas.clone(),
                replicas,
                elr: Vec::new(),
            };
            let zero = Offset::ZERO;
            let log = LeaderLogOffsets {
                end: zero,
                high_watermark: zero,
                epoch_start: zero,
                deleted_before: zero,
                healthy_members_min,
            };
            let mut trio = Self {
                isr: IsrTracker::new(BrokerId(1), leadership, Instant::ZERO),
                now: Instant::ZERO,
                log,
            };
            trio.fetch(2, 0);
            trio.fetch(3, 0);
            trio
        }

        fn fetch(&mut self, follower: i32, after_ms: u64) {
            self.now = self.now + Duration::from_millis(after_ms);
            let offsets =
                FollowerOffsets { broker_epoch: BrokerEpoch(7), end: self.log.end, log_start: Offset::ZERO };
            self.isr.record_fetch(self.now, BrokerId(follower), offsets, &self.log, LAG_MAX);
            if let Some(proposal) = self.isr.propose(self.now, &self.log, LAG_MAX) {
                self.isr.set_members(self.now, proposal.isr.iter().map(|member| member.broker).collect());
            }
        }

        /// Writes `count` records one by one. Follower 2 confirms each after `first_ms`, and 3 another `second_ms` later.
        fn write(&mut self, count: usize, first_ms: u64, second_ms: u64) -> Vec<i32> {
            for _ in 0..count {
                self.log.end = self.log.end.plus(1);
                self.fetch(2, first_ms);
                self.fetch(3, second_ms);
            }
            self.isr.members.iter().map(|member| member.0).collect()
        }
    }

    #[test]
    fn a_follower_that_delays_every_write_leaves_until_it_is_fast_again() {
        let mut trio = Trio::new(2);
        assert_eq!(trio.write(2, 1, 4000), [1, 2, 3]);
        assert_eq!(trio.write(1, 1, 4000), [1, 2]);
        for _ in 0..20 {
            assert_eq!(trio.write(1, 1, 4000), [1, 2]);
        }
        assert_eq!(trio.write(31, 1000, 1), [1, 2, 3]);
    }

    #[test]
    fn a_slow_follower_stays_if_writes_need_it_or_the_others_are_as_slow() {
        assert_eq!(Trio::new(3).write(10, 1, 4000), [1, 2, 3]);
        assert_eq!(Trio::new(2).write(10, 4000, 1), [1, 2, 3]);
    }

    #[test]
    fn a_slow_follower_returns_when_the_healthy_one_leaves() {
        let mut trio = Trio::new(2);
        assert_eq!(trio.write(3, 1, 4000), [1, 2]);
        trio.isr.inactive = vec![BrokerId(2)];
        trio.isr.set_members(trio.now, vec![BrokerId(1)]);
        assert_eq!(trio.write(1, 1, 4000), [1, 3]);
    }
}
