//! Computes a partition's next state: reassignment progress, eligible leader replicas (ELR), leader and epochs.
//!
//! The controller changes partitions through [`PartitionChange`], which enforces these invariants in one place:
//!
//! - Only active brokers are in the ISR.
//! - A replica that leaves the ISR stays eligible while the ISR is below `min.insync.replicas` (KIP-966).
//! - Every new leader gets a new leader epoch.
//!
//! An election prefers the current leader, then a member of the ISR, then a member of the ELR, starting with
//! the last leader. Any other replica can lead only after an unclean election, which
//! `unclean.leader.election.enable` or an operator must allow. From metadata level 8, the election
//! [compares the logs](super::comparison) if no available replica is known to be complete.

use super::changes::BrokerAvailability;
use super::comparison::LogComparison;
use crate::config::effective_min_isr;
use crate::ids::{BrokerId, PartitionEpoch, TopicPartition};
use crate::metadata::records::PartitionState;
use crate::{guard, planted};

/// The strategy for choosing a partition's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ElectionMode {
    /// Retains the current leader if it can continue, and otherwise elects a replica from the ISR, then from
    /// the ELR. Other replicas can be elected only if `unclean.leader.election.enable` is set.
    Online,
    /// Elects the preferred leader, the first replica, if it is in sync, has a healthy disk and is not being
    /// drained (KIP-460). Otherwise behaves like `Online`.
    Preferred,
    /// Elects any active replica if no in-sync or eligible replica is available, at the risk of losing records.
    Unclean,
}

/// Predicates that determine which brokers can win a leader election. They reflect the state after the metadata
/// batch that the controller is planning.
pub(super) struct LeaderCandidates<'a> {
    /// Returns whether a broker is active and its replica of the partition has not failed.
    pub(super) is_active: &'a dyn Fn(BrokerId) -> bool,
    /// Returns whether an operator is draining a broker. Such a broker leads only if no other in-sync replica
    /// can.
    pub(super) is_drained: &'a dyn Fn(BrokerId) -> bool,
}

/// Describes a broker whose replicas may have lost records, for example in an unclean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BrokerDataLoss {
    pub(super) broker: BrokerId,
    /// Whether the broker lost all its data, for example because its data directory was replaced. If `false`,
    /// it may have lost only unflushed records.
    pub(super) is_total: bool,
}

/// A builder for one partition's next state. The caller sets the desired changes. `build` then completes a
/// reassignment if possible, updates the eligible leader replicas (ELR), elects a leader and increments the
/// epochs.
pub(super) struct PartitionChange<'a> {
    before: &'a PartitionState,
    replicas: Vec<BrokerId>,
    isr: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    removing: Vec<BrokerId>,
    data_loss: Option<BrokerDataLoss>,
    force_new_epoch: bool,
    isr_min: Option<usize>,
    /// Returns the `min.insync.replicas` that a given broker would apply as leader. If `None`, `isr_min`
    /// applies to every broker.
    isr_min_of: Option<&'a dyn Fn(BrokerId) -> Option<usize>>,
    election: ElectionMode,
    is_unclean_allowed: bool,
    candidates: &'a LeaderCandidates<'a>,
    /// The brokers whose disks are full or stalled.
    faulty: &'a [BrokerId],
    /// The source of the replicas' log ends, and the partition to look up in it.
    reported_logs: Option<(&'a BrokerAvailability<'a>, TopicPartition)>,
}

impl<'a> PartitionChange<'a> {
    /// Creates a builder for a partition's next state, starting from its current state `before`. `isr_min` is
    /// the topic's `min.insync.replicas`, and `is_unclean_allowed` is its `unclean.leader.election.enable`.
    pub(super) fn new(
        before: &'a PartitionState,
        isr_min: Option<usize>,
        is_unclean_allowed: bool,
        candidates: &'a LeaderCandidates<'a>,
    ) -> Self {
        Self {
            before,
            replicas: before.replicas.clone(),
            isr: before.isr.clone(),
            adding: before.adding.clone(),
            removing: before.removing.clone(),
            data_loss: None,
            force_new_epoch: false,
            isr_min,
            isr_min_of: None,
            election: ElectionMode::Online,
            is_unclean_allowed,
            candidates,
            faulty: &[],
            reported_logs: None,
        }
    }

    /// Lets the election compare the logs that `brokers` have reported for `partition`.
    pub(super) const fn with_reported_logs(
        mut self,
        brokers: &'a BrokerAvailability<'a>,
        partition: TopicPartition,
    ) -> Self {
        self.reported_logs = Some((brokers, partition));
        self
    }

    /// Sets the brokers whose disks are full or stalled. They lead only if no ISR member is healthy, and they
    /// leave the ISR if it is large enough without them.
    pub(super) const fn with_faulty_brokers(mut self, faulty: &'a [BrokerId]) -> Self {
        self.faulty = faulty;
        self
    }

    /// Sets the function that returns the `min.insync.replicas` that each broker would apply as leader.
    pub(super) const fn with_isr_min_of(mut self, isr_min_of: &'a dyn Fn(BrokerId) -> Option<usize>) -> Self {
        self.isr_min_of = Some(isr_min_of);
        self
    }

    /// Sets the partition's new ISR.
    pub(super) fn with_isr(mut self, isr: Vec<BrokerId>) -> Self {
        self.isr = isr;
        self
    }

    /// Removes inactive brokers from the ISR (KIP-841).
    pub(super) fn without_inactive(mut self) -> Self {
        self.isr.retain(|member| (self.candidates.is_active)(*member));
        // PR-06: before KIP-966, the last ISR member stayed in the ISR, even after an unclean shutdown.
        planted!(
            EligibleLeadersKept,
            if self.isr.is_empty() {
                self.isr.extend(self.before.isr.first());
            },
            ()
        );
        self
    }

    /// Removes a broker that may have lost records from the ISR. It also leaves the ELR, unless it is the last
    /// eligible replica and still has its flushed data.
    pub(super) fn with_data_loss(mut self, data_loss: BrokerDataLoss) -> Self {
        self.isr.retain(|member| *member != data_loss.broker);
        planted!(
            EligibleLeadersKept,
            if self.isr.is_empty() {
                self.isr.extend(self.before.isr.first());
            },
            ()
        );
        self.data_loss = Some(data_loss);
        self
    }

    /// Forces a new leader epoch even if the leader stays the same, so that the leader discards its record of
    /// the followers' progress.
    pub(super) const fn with_new_leader_epoch(mut self) -> Self {
        self.force_new_epoch = true;
        self
    }

    /// Sets the full replica list and the replicas being added and removed, for a reassignment (KIP-455).
    ///
    /// ISR members that an earlier reassignment added and that are missing from `replicas` are dropped
    /// immediately if the other members satisfy the minimum ISR size. Otherwise they stay for now, listed in
    /// both `adding` and `removing`.
    pub(super) fn with_replicas(
        mut self,
        mut replicas: Vec<BrokerId>,
        mut adding: Vec<BrokerId>,
        mut removing: Vec<BrokerId>,
    ) -> Self {
        let (dropped, retained): (Vec<_>, Vec<_>) =
            self.isr.iter().copied().partition(|member| !replicas.contains(member));
        let in_sync = retained.iter().filter(|member| !removing.contains(member)).count();
        let required = effective_min_isr(self.isr_min, replicas.len() - removing.len());
        if guard!(ReassignmentKeepsMinimum, dropped.is_empty() || in_sync >= required) {
            self.isr = retained;
        } else {
            replicas.extend(&dropped);
            adding.extend(&dropped);
            removing.extend(&dropped);
        }
        (self.replicas, self.adding, self.removing) = (replicas, adding, removing);
        self
    }

    /// Sets the strategy for choosing the leader. The default is `Online`.
    pub(super) const fn with_election(mut self, election: ElectionMode) -> Self {
        self.election = election;
        self
    }

    /// Computes the partition's new state: completes a reassignment if possible, updates the ISR and ELR,
    /// elects a leader and increments the epochs. Returns `None` if nothing changes and no new leader epoch is
    /// needed.
    pub(super) fn build(mut self) -> Option<PartitionState> {
        let mut after = PartitionState {
            replicas: std::mem::take(&mut self.replicas),
            isr: std::mem::take(&mut self.isr),
            adding: std::mem::take(&mut self.adding),
            removing: std::mem::take(&mut self.removing),
            ..self.before.clone()
        };
        self.complete_reassignment(&mut after);
        self.remove_faulty_from_isr(&mut after);
        self.update_elr(&mut after);
        self.demote_empty_replica(&mut after);
        let was_isr_empty = after.isr.is_empty();
        self.elect(&mut after);
        if was_isr_empty {
            // If the winner is the move's only target, no later change of the ISR would complete the move.
            self.complete_reassignment(&mut after);
            after.elr.retain(|broker| after.replicas.contains(broker));
        }
        if !after.elr.is_empty() && self.can_commit(&after) {
            after.elr.clear();
        }
        let needs_new_epoch = self.force_new_epoch && after.leader.is_some();
        if after == *self.before && !needs_new_epoch {
            return None;
        }
        // Removing a replica starts a new leader epoch, so that the leader stops waiting for that follower.
        let loses_replica = self.before.replicas.iter().any(|replica| !after.replicas.contains(replica));
        if after.leader != self.before.leader || loses_replica || needs_new_epoch {
            after.leader_epoch = self.before.leader_epoch.next();
        }
        after.partition_epoch = PartitionEpoch(self.before.partition_epoch.0 + 1);
        Some(after)
    }

    /// Completes the ongoing reassignment if all added replicas that will remain are in sync, and the remaining
    /// ISR satisfies `min.insync.replicas` or contains all remaining replicas.
    ///
    /// No replica is removed earlier. Otherwise committed records would be on fewer replicas than promised, and
    /// one more failure could lose them.
    fn complete_reassignment(&self, after: &mut PartitionState) {
        if after.adding.is_empty() && after.removing.is_empty() {
            return;
        }
        let is_retained = |member: &BrokerId| !after.removing.contains(member);
        let isr: Vec<_> = after.isr.iter().copied().filter(is_retained).collect();
        if isr.is_empty()
            || !after.adding.iter().filter(|added| is_retained(added)).all(|added| isr.contains(added))
        {
            return;
        }
        let remaining = after.replicas.iter().filter(|replica| is_retained(replica)).count();
        if !guard!(ReassignmentKeepsMinimum, isr.len() >= effective_min_isr(self.isr_min, remaining)) {
            return;
        }
        after.replicas.retain(|replica| !after.removing.contains(replica));
        after.isr = isr;
        after.adding.clear();
        after.removing.clear();
    }

    fn is_healthy(&self, broker: BrokerId) -> bool {
        (self.candidates.is_active)(broker) && !self.faulty.contains(&broker)
    }

    /// Removes brokers with disk faults from the ISR if at least `min.insync.replicas` healthy members remain.
    /// A member with a disk fault would delay every write for `replica.lag.time.max.ms`.
    fn remove_faulty_from_isr(&self, after: &mut PartitionState) {
        let healthy = after.isr.iter().filter(|member| self.is_healthy(**member)).count();
        if healthy >= self.isr_min.unwrap_or_else(|| after.effective_min_isr(None)) {
            after.isr.retain(|member| !self.faulty.contains(member));
        }
    }

    /// Whether the ISR of `after` is large enough for its leader to commit records: it satisfies that leader's
    /// `min.insync.replicas`, or the replication factor. If so, replicas outside the ISR are no longer eligible
    /// to lead.
    fn can_commit(&self, after: &PartitionState) -> bool {
        let isr_min = match (after.leader, self.isr_min_of) {
            (Some(leader), Some(isr_min_of)) => isr_min_of(leader),
            _ => self.isr_min,
        };
        after.isr.len() >= after.effective_min_isr(isr_min)
    }

    /// Sets the ELR of `after` to the replicas outside its ISR that were previously in the ISR or ELR, and so
    /// have all committed records. A broker that may have lost records is left out, unless it still has its
    /// flushed data and no other replica is in the ISR or ELR.
    fn update_elr(&self, after: &mut PartitionState) {
        let was_complete = |broker: &BrokerId| {
            let was_eligible = self.before.elr.contains(broker) || self.before.isr.contains(broker);
            was_eligible && !after.isr.contains(broker)
        };
        let mut elr: Vec<BrokerId> = after.replicas.iter().copied().filter(was_complete).collect();
        if let Some(data_loss) = self.data_loss {
            let rest: Vec<_> = elr.iter().copied().filter(|broker| *broker != data_loss.broker).collect();
            // The last eligible replica stays unless it lost all its data: its flushed records are better than
            // none.
            if data_loss.is_total || !rest.is_empty() || !after.isr.is_empty() {
                elr = rest;
            }
        }
        planted!(EligibleLeadersKept, elr.clear(), ());
        after.elr = elr;
    }

    /// Makes a broker that lost all its data the last choice for an unclean election, if the ISR is empty.
    ///
    /// Below metadata level 8, an unclean election picks the last leader, or else the first replica. The empty
    /// broker must be neither, because the other replicas have more records and would truncate them to follow it.
    fn demote_empty_replica(&self, after: &mut PartitionState) {
        let Some(BrokerDataLoss { broker: empty_replica, is_total: true }) = self.data_loss else { return };
        if !after.isr.is_empty() {
            return;
        }
        after.replicas.sort_by_key(|replica| *replica == empty_replica);
        after.leader.take_if(|leader| *leader == empty_replica);
        after.last_leader.take_if(|leader| *leader == empty_replica);
    }

    fn elect(&self, after: &mut PartitionState) {
        match self.choose_leader(after) {
            Some(leader) => {
                // A replica wins against an available member of the ELR only if it has that member's records.
                let is_clean = after.isr.contains(&leader) || self.has_active_eligible(after);
                if !is_clean {
                    after.elr.clear();
                }
                if !after.isr.contains(&leader) {
                    after.isr = vec![leader];
                    after.elr.retain(|broker| *broker != leader);
                }
                after.leader = Some(leader);
                after.last_leader = None;
            }
            None => {
                after.last_leader = after.leader.or(after.last_leader);
                after.leader = None;
            }
        }
    }

    fn choose_leader(&self, after: &PartitionState) -> Option<BrokerId> {
        let is_active = |broker: &BrokerId| (self.candidates.is_active)(*broker);
        let is_drained = |broker: &BrokerId| (self.candidates.is_drained)(*broker);
        let is_any_healthy = after.isr.iter().any(|member| self.is_healthy(*member));
        let should_yield = |broker: &BrokerId| is_any_healthy && !self.is_healthy(*broker);
        let in_sync =
            |broker: &BrokerId| after.isr.contains(broker) && is_active(broker) && !should_yield(broker);
        let is_preferable =
            |broker: &BrokerId| in_sync(broker) && self.is_healthy(*broker) && !is_drained(broker);
        let preferred = after.replicas.first().copied().filter(is_preferable);
        if let (ElectionMode::Preferred, Some(preferred)) = (self.election, preferred) {
            return Some(preferred);
        }
        let is_retained = |leader: &BrokerId| in_sync(leader) && after.replicas.contains(leader);
        let leader = after.leader.filter(is_retained);
        if let Some(leader) = leader.filter(|leader| !is_drained(leader)) {
            return Some(leader);
        }
        let in_order = || after.replicas.iter().copied();
        let best_in_sync = in_order().find(|b| in_sync(b) && !is_drained(b)).or(leader);
        if let Some(best) = best_in_sync.or_else(|| in_order().find(in_sync)) {
            return Some(best);
        }
        self.choose_outside_isr(after)
    }

    fn choose_outside_isr(&self, after: &PartitionState) -> Option<BrokerId> {
        let has_eligible = self.has_active_eligible(after);
        let is_unclean_allowed = self.is_unclean_allowed || self.election == ElectionMode::Unclean;
        if !has_eligible && !guard!(ElectionClean, is_unclean_allowed) {
            return None;
        }
        if let Some(comparison) = self.compare_logs(after) {
            return comparison.choose(self.election, is_unclean_allowed);
        }
        let electable = if has_eligible { &after.elr } else { &after.replicas };
        let mut in_order = after.last_leader.iter().chain(&after.replicas).copied();
        in_order.find(|broker| electable.contains(broker) && (self.candidates.is_active)(*broker))
    }

    fn compare_logs<'s>(&'s self, state: &'s PartitionState) -> Option<LogComparison<'s>> {
        let (brokers, partition) = self.reported_logs?;
        brokers.compare_logs(partition, state)
    }

    fn has_active_eligible(&self, state: &PartitionState) -> bool {
        state.elr.iter().any(|broker| (self.candidates.is_active)(*broker))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaderEpoch;

    const fn b(id: i32) -> BrokerId {
        BrokerId(id)
    }

    fn ids(text: &str) -> Vec<BrokerId> {
        text.bytes().map(|digit| b(i32::from(digit - b'0'))).collect()
    }

    fn digits(ids: &[BrokerId]) -> String {
        ids.iter().map(ToString::to_string).collect()
    }

    /// Parses a partition state written as `replicas isr elr leader`, with one digit per broker. `-` is an
    /// empty list, and leader 0 means no leader.
    fn state(text: &str) -> PartitionState {
        let mut parts = text.split(' ').map(|part| part.replace('-', ""));
        let mut next = || ids(&parts.next().unwrap_or_default());
        let (replicas, isr, elr) = (next(), next(), next());
        let leader = next().into_iter().next().filter(|id| *id != b(0));
        PartitionState {
            elr,
            leader,
            leader_epoch: LeaderEpoch(5),
            partition_epoch: PartitionEpoch(9),
            ..PartitionState::new(replicas, isr)
        }
    }

    /// Formats a partition state as `replicas isr elr leader`, with one digit per broker, which is the notation
    /// that `state` parses.
    fn format_state(state: &PartitionState) -> String {
        let or_dash = |ids: &[BrokerId]| if ids.is_empty() { "-".to_owned() } else { digits(ids) };
        let leader = state.leader.unwrap_or(b(0));
        format!("{} {} {} {leader}", or_dash(&state.replicas), or_dash(&state.isr), or_dash(&state.elr))
    }

    fn with_active<R>(active: &str, run: impl FnOnce(&LeaderCandidates<'_>) -> R) -> R {
        let active = ids(active);
        run(&LeaderCandidates { is_active: &|broker| active.contains(&broker), is_drained: &|_| false })
    }

    /// Returns the formatted state of a partition with `min.insync.replicas=2` after all brokers but `active`
    /// are fenced, or `same` if it is unchanged.
    fn after_fencing(before: &str, active: &str, is_unclean_allowed: bool) -> String {
        with_active(active, |candidates| {
            let before = state(before);
            let change =
                PartitionChange::new(&before, Some(2), is_unclean_allowed, candidates).without_inactive();
            change.build().map_or_else(|| "same".to_owned(), |after| format_state(&after))
        })
    }

    #[test]
    fn inactive_brokers_leave_the_isr_and_stay_eligible_below_min_isr() {
        for (before, active, expected) in [
            ("123 123 - 1", "123", "same"),
            ("123 123 - 1", "23", "123 23 - 2"),
            ("123 123 - 2", "23", "123 23 - 2"),
            ("123 23 - 2", "13", "123 3 2 3"),
            ("123 3 2 3", "12", "123 2 3 2"),
            ("123 3 2 3", "1", "123 - 23 0"),
            ("123 - 23 0", "1", "same"),
            ("123 - 23 0", "13", "123 3 2 3"),
            // A partition with a single replica meets the minimum with that replica alone.
            ("1 1 - 1", "2", "1 - 1 0"),
            ("1 - 1 0", "1", "1 1 - 1"),
        ] {
            assert_eq!(after_fencing(before, active, false), expected, "{before} with {active}");
        }
    }

    #[test]
    fn unclean_election_must_be_enabled_and_clears_the_elr() {
        assert_eq!(after_fencing("123 - 23 0", "1", true), "123 1 - 1");
        assert_eq!(after_fencing("123 3 2 3", "1", true), "123 1 - 1");
        assert_eq!(after_fencing("123 3 2 3", "12", true), "123 2 3 2", "eligible replicas take precedence");
    }

    #[test]
    fn a_replica_stays_eligible_after_unclean_shutdown_only_as_last_resort() {
        for (before, is_total, expected) in [
            ("123 123 - 1", false, "123 23 - 2"),
            ("123 12 - 1", false, "123 2 - 2"),
            // Broker 1 was the only ISR member. Brokers 2 and 3 still have all records committed before the ISR
            // fell below 2.
            ("123 1 23 1", false, "123 2 3 2"),
            ("123 - 1 0", false, "same"),
            ("123 - 1 0", true, "231 - - 0"),
            ("123 1 - 1", false, "123 - 1 0"),
            ("123 1 - 1", true, "231 - - 0"),
        ] {
            let after = with_active("23", |candidates| {
                let before = state(before);
                let data_loss = BrokerDataLoss { broker: b(1), is_total };
                let change = PartitionChange::new(&before, Some(2), false, candidates)
                    .without_inactive()
                    .with_data_loss(data_loss);
                change.build().map_or_else(|| "same".to_owned(), |after| format_state(&after))
            });
            assert_eq!(after, expected, "{before}, total loss: {is_total}");
        }
    }

    #[test]
    fn an_unclean_election_chooses_an_empty_replica_last() {
        let after_disk_loss = with_active("2", |others| {
            let data_loss = BrokerDataLoss { broker: b(1), is_total: true };
            PartitionChange::new(&state("12 1 - 1"), Some(1), false, others)
                .without_inactive()
                .with_data_loss(data_loss)
                .build()
        });
        let after_disk_loss = after_disk_loss.expect("the partition loses its leader");
        for (active, leader) in [("12", 2), ("1", 1)] {
            let elected = with_active(active, |candidates| {
                PartitionChange::new(&after_disk_loss, Some(1), false, candidates)
                    .with_election(ElectionMode::Unclean)
                    .build()
            });
            assert_eq!(elected.and_then(|state| state.leader), Some(b(leader)));
        }
    }

    #[test]
    fn the_last_leader_is_preferred_among_eligible_replicas() {
        let before = with_active("", |none| {
            let before = state("123 3 12 3");
            PartitionChange::new(&before, Some(3), false, none)
                .without_inactive()
                .build()
                .expect("the partition loses its leader")
        });
        assert_eq!((format_state(&before).as_str(), before.last_leader), ("123 - 123 0", Some(b(3))));
        with_active("123", |all| {
            let after =
                PartitionChange::new(&before, Some(3), false, all).build().expect("a leader is elected");
            assert_eq!((format_state(&after).as_str(), after.last_leader), ("123 3 12 3", None));
        });
    }

    #[test]
    fn isr_change_bumps_partition_epoch_and_leader_change_bumps_both_epochs() {
        with_active("123", |all| {
            let before = state("123 123 - 1");
            let change = |isr: &str| PartitionChange::new(&before, Some(2), false, all).with_isr(ids(isr));
            let shrunk = change("12").build().expect("the ISR changes");
            assert_eq!((shrunk.leader_epoch, shrunk.partition_epoch), (LeaderEpoch(5), PartitionEpoch(10)));
            let moved = change("23").build().expect("the leader changes");
            assert_eq!((moved.leader_epoch, moved.partition_epoch), (LeaderEpoch(6), PartitionEpoch(10)));
            assert_eq!(moved.leader, Some(b(2)));
        });
    }

    #[test]
    fn the_preferred_leader_leads_if_it_is_in_sync() {
        with_active("123", |all| {
            for (before, expected) in
                [("123 123 - 2", Some("123 123 - 1")), ("123 23 - 2", None), ("123 123 - 1", None)]
            {
                let before = state(before);
                let change =
                    PartitionChange::new(&before, Some(2), false, all).with_election(ElectionMode::Preferred);
                assert_eq!(change.build().as_ref().map(format_state).as_deref(), expected);
            }
        });
    }

    #[test]
    fn a_drained_broker_leads_only_if_no_other_replica_can() {
        let all = LeaderCandidates { is_active: &|_| true, is_drained: &|broker| broker == b(1) };
        for (before, election, expected) in [
            ("123 123 - 1", ElectionMode::Online, Some("123 123 - 2")),
            ("123 1 - 1", ElectionMode::Online, None),
            ("123 123 - 2", ElectionMode::Preferred, None),
            ("1 1 - 1", ElectionMode::Online, None),
        ] {
            let before = state(before);
            let change = PartitionChange::new(&before, Some(1), false, &all).with_election(election);
            assert_eq!(change.build().as_ref().map(format_state).as_deref(), expected);
        }
    }

    #[test]
    fn a_reassignment_completes_when_added_replicas_are_in_sync() {
        with_active("1234", |all| {
            let mut before = state("4321 321 - 1");
            (before.adding, before.removing) = (ids("4"), ids("1"));
            let change =
                |isr: &str| PartitionChange::new(&before, Some(2), false, all).with_isr(ids(isr)).build();
            let pending = change("31").expect("the ISR changes");
            assert_eq!((format_state(&pending).as_str(), pending.is_reassigning()), ("4321 31 - 1", true));
            let done = change("4321").expect("the reassignment completes");
            assert_eq!((format_state(&done).as_str(), done.is_reassigning()), ("432 432 - 4", false));
            assert_eq!(done.leader_epoch, LeaderEpoch(6));
            assert!(!done.is_unclean_election(&before), "4 is in sync, as reported by the leader");
        });
    }

    #[test]
    fn a_replica_that_was_added_stays_while_a_cancelled_reassignment_needs_it() {
        with_active("123", |all| {
            // A reassignment from brokers 1 and 2 to brokers 2 and 3. Broker 3 has caught up, and broker 2
            // lags.
            let mut before = state("231 13 - 1");
            (before.adding, before.removing) = (ids("3"), ids("1"));
            let cancel = |before: &PartitionState| {
                let change = PartitionChange::new(before, Some(2), false, all);
                change.with_replicas(ids("21"), Vec::new(), Vec::new()).build()
            };
            let pending = cancel(&before).expect("the reassignment changes");
            assert_eq!(format_state(&pending), "213 13 - 1");
            assert_eq!(
                (digits(&pending.adding), digits(&pending.removing)),
                ("3".to_owned(), "3".to_owned())
            );
            assert_eq!(cancel(&pending), None, "cancelling again changes nothing");
            let done = PartitionChange::new(&pending, Some(2), false, all).with_isr(ids("132")).build();
            let done = done.expect("2 has caught up");
            assert_eq!((format_state(&done).as_str(), done.is_reassigning()), ("21 12 - 1", false));
            before.isr = ids("123");
            let immediate = cancel(&before).expect("the reassignment ends");
            assert_eq!((format_state(&immediate).as_str(), immediate.is_reassigning()), ("21 12 - 1", false));
        });
    }

    #[test]
    fn a_reassignment_waits_until_remaining_replicas_meet_min_isr() {
        with_active("123", |all| {
            let before = state("123 12 - 1");
            let change = PartitionChange::new(&before, Some(2), false, all);
            let started = change
                .with_replicas(ids("312"), Vec::new(), ids("1"))
                .build()
                .expect("the reassignment starts");
            // Removing broker 1 now would leave the committed records on broker 2 alone.
            assert_eq!((format_state(&started).as_str(), started.is_reassigning()), ("312 12 - 1", true));
            let done = PartitionChange::new(&started, Some(2), false, all).with_isr(ids("123")).build();
            let done = done.expect("3 has caught up");
            assert_eq!((format_state(&done).as_str(), done.is_reassigning()), ("32 23 - 3", false));
            // If the target has fewer replicas than the minimum, it is enough that all of them are in sync.
            let change = PartitionChange::new(&before, Some(2), false, all);
            let single_replica = change
                .with_replicas(ids("12"), Vec::new(), ids("2"))
                .build()
                .expect("the reassignment completes");
            assert_eq!(
                (format_state(&single_replica).as_str(), single_replica.is_reassigning()),
                ("1 1 - 1", false)
            );
        });
    }
}
