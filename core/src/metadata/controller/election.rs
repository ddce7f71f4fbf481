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
//! `unclean.leader.election.enable` or an operator must allow.

use crate::ids::{BrokerId, PartitionEpoch};
use crate::metadata::records::PartitionState;
use crate::{guard, planted};

/// The strategy for choosing a partition's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// Retains the current leader if it can continue, and otherwise elects the best available replica.
    Online,
    /// Elects the preferred leader, the first replica, if it is in sync (KIP-460).
    Preferred,
    /// Elects any active replica if no in-sync or eligible replica is available, at the risk of losing records.
    Unclean,
}

/// Predicates for the brokers' availability in a leader election, as it will be once the current plan is
/// applied.
pub(super) struct Candidates<'a> {
    /// Returns whether a broker is active and its replica of the partition has not failed.
    pub(super) is_active: &'a dyn Fn(BrokerId) -> bool,
    /// Returns whether a broker is being drained. A drained broker leads only if no other replica can.
    pub(super) is_drained: &'a dyn Fn(BrokerId) -> bool,
}

/// Describes a broker whose replicas may have lost records, for example in an unclean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lost {
    pub(super) broker: BrokerId,
    /// Whether the broker lost all its data, for example because its data directory was replaced. If `false`,
    /// it may have lost only unflushed records.
    pub(super) is_everything: bool,
}

/// A builder for one partition's next state. `build` applies the rules for reassignment, eligible leaders,
/// election and epochs.
pub(super) struct PartitionChange<'a> {
    before: &'a PartitionState,
    replicas: Vec<BrokerId>,
    isr: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    removing: Vec<BrokerId>,
    lost: Option<Lost>,
    is_renewed: bool,
    isr_min: usize,
    /// Returns the `min.insync.replicas` that a given broker would apply as leader. If `None`, `isr_min`
    /// applies to every broker.
    isr_min_of: Option<&'a dyn Fn(BrokerId) -> i32>,
    election: Election,
    is_unclean_allowed: bool,
    candidates: &'a Candidates<'a>,
    /// The brokers whose disks are full or stalled.
    sick: &'a [BrokerId],
}

impl<'a> PartitionChange<'a> {
    /// Starts an empty change of the state `before`. `isr_min` is the topic's `min.insync.replicas`, and
    /// `is_unclean_allowed` is its `unclean.leader.election.enable`.
    pub(super) fn new(
        before: &'a PartitionState,
        isr_min: i32,
        is_unclean_allowed: bool,
        candidates: &'a Candidates<'a>,
    ) -> Self {
        Self {
            before,
            replicas: before.replicas.clone(),
            isr: before.isr.clone(),
            adding: before.adding.clone(),
            removing: before.removing.clone(),
            lost: None,
            is_renewed: false,
            isr_min: usize::try_from(isr_min).unwrap_or(1).max(1),
            isr_min_of: None,
            election: Election::Online,
            is_unclean_allowed,
            candidates,
            sick: &[],
        }
    }

    /// Sets the brokers whose disks are full or stalled. They lead only if no ISR member is healthy, and they
    /// leave the ISR if it is large enough without them.
    pub(super) const fn sparing(mut self, sick: &'a [BrokerId]) -> Self {
        self.sick = sick;
        self
    }

    /// Sets the function that returns the `min.insync.replicas` that each broker would apply as leader.
    pub(super) const fn leaders_need(mut self, isr_min_of: &'a dyn Fn(BrokerId) -> i32) -> Self {
        self.isr_min_of = Some(isr_min_of);
        self
    }

    /// Sets the partition's new ISR.
    pub(super) fn isr(mut self, isr: Vec<BrokerId>) -> Self {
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
    pub(super) fn lost(mut self, lost: Lost) -> Self {
        self.isr.retain(|member| *member != lost.broker);
        planted!(
            EligibleLeadersKept,
            if self.isr.is_empty() {
                self.isr.extend(self.before.isr.first());
            },
            ()
        );
        self.lost = Some(lost);
        self
    }

    /// Forces a new leader epoch even if the leader stays the same, so that the leader discards its record of
    /// the followers' progress.
    pub(super) const fn renewed(mut self) -> Self {
        self.is_renewed = true;
        self
    }

    /// Sets the full replica list and the replicas being added and removed, for a reassignment (KIP-455).
    ///
    /// ISR members that an earlier reassignment added and that are missing from `replicas` are dropped
    /// immediately if the other members satisfy the minimum ISR size. Otherwise they stay for now, listed in
    /// both `adding` and `removing`.
    pub(super) fn replicas(
        mut self,
        mut replicas: Vec<BrokerId>,
        mut adding: Vec<BrokerId>,
        mut removing: Vec<BrokerId>,
    ) -> Self {
        let (unwanted, wanted): (Vec<_>, Vec<_>) =
            self.isr.iter().copied().partition(|member| !replicas.contains(member));
        let in_sync = wanted.iter().filter(|member| !removing.contains(member)).count();
        let least = self.isr_min.min(replicas.len() - removing.len());
        if guard!(ReassignmentKeepsMinimum, unwanted.is_empty() || in_sync >= least) {
            self.isr = wanted;
        } else {
            replicas.extend(&unwanted);
            adding.extend(&unwanted);
            removing.extend(&unwanted);
        }
        (self.replicas, self.adding, self.removing) = (replicas, adding, removing);
        self
    }

    /// Sets the strategy for choosing the leader. The default is `Online`.
    pub(super) const fn election(mut self, election: Election) -> Self {
        self.election = election;
        self
    }

    /// Computes the partition's new state. Returns `None` if the state is unchanged.
    pub(super) fn build(mut self) -> Option<PartitionState> {
        self.complete_reassignment();
        self.leave_out_sick();
        let mut after = PartitionState {
            replicas: std::mem::take(&mut self.replicas),
            isr: std::mem::take(&mut self.isr),
            adding: std::mem::take(&mut self.adding),
            removing: std::mem::take(&mut self.removing),
            ..self.before.clone()
        };
        self.keep_eligible(&mut after);
        self.put_blank_last(&mut after);
        self.elect(&mut after);
        if !after.elr.is_empty() && self.commits(&after) {
            after.elr.clear();
        }
        let starts_anew = self.is_renewed && after.leader.is_some();
        if after == *self.before && !starts_anew {
            return None;
        }
        // Removing a replica starts a new leader epoch, so that the leader stops waiting for that follower.
        let loses_replica = self.before.replicas.iter().any(|replica| !after.replicas.contains(replica));
        if after.leader != self.before.leader || loses_replica || starts_anew {
            after.leader_epoch = self.before.leader_epoch.next();
        }
        after.partition_epoch = PartitionEpoch(self.before.partition_epoch.0 + 1);
        Some(after)
    }

    /// Completes the ongoing reassignment if all added replicas are in sync and the remaining ISR satisfies
    /// `min.insync.replicas`.
    ///
    /// No replica is removed earlier. Otherwise committed records would be on fewer replicas than promised, and
    /// one more failure could lose them.
    fn complete_reassignment(&mut self) {
        if self.adding.is_empty() && self.removing.is_empty() {
            return;
        }
        let stays = |member: &BrokerId| !self.removing.contains(member);
        let isr: Vec<_> = self.isr.iter().copied().filter(stays).collect();
        if isr.is_empty() || !self.adding.iter().filter(|added| stays(added)).all(|added| isr.contains(added))
        {
            return;
        }
        let remaining = self.replicas.iter().filter(|replica| stays(replica)).count();
        if !guard!(ReassignmentKeepsMinimum, isr.len() >= self.isr_min.min(remaining)) {
            return;
        }
        self.replicas.retain(|replica| !self.removing.contains(replica));
        self.isr = isr;
        self.adding.clear();
        self.removing.clear();
    }

    fn is_well(&self, broker: BrokerId) -> bool {
        (self.candidates.is_active)(broker) && !self.sick.contains(&broker)
    }

    /// Removes brokers with disk faults from the ISR if enough healthy members remain. Such a member would
    /// delay every write for `replica.lag.time.max.ms`.
    fn leave_out_sick(&mut self) {
        let well = self.isr.iter().filter(|member| self.is_well(**member)).count();
        if well >= self.isr_min {
            self.isr.retain(|member| !self.sick.contains(member));
        }
    }

    /// Whether the ISR of `after` is large enough for its leader to commit records. If so, replicas outside the
    /// ISR are no longer eligible to lead.
    fn commits(&self, after: &PartitionState) -> bool {
        let isr_min = match (after.leader, self.isr_min_of) {
            (Some(leader), Some(isr_min_of)) => usize::try_from(isr_min_of(leader)).unwrap_or(1),
            _ => self.isr_min,
        };
        after.isr.len() >= isr_min.min(after.replicas.len())
    }

    /// Sets the ELR of `after` to the replicas outside its ISR that were previously in the ISR or ELR, and so
    /// have all committed records.
    fn keep_eligible(&self, after: &mut PartitionState) {
        let was_complete = |broker: &BrokerId| {
            let was_in = self.before.elr.contains(broker) || self.before.isr.contains(broker);
            was_in && !after.isr.contains(broker)
        };
        let mut elr: Vec<BrokerId> = after.replicas.iter().copied().filter(was_complete).collect();
        if let Some(lost) = self.lost {
            let rest: Vec<_> = elr.iter().copied().filter(|broker| *broker != lost.broker).collect();
            // The last eligible replica stays unless it lost all its data: its flushed records are better than
            // none.
            if lost.is_everything || !rest.is_empty() || !after.isr.is_empty() {
                elr = rest;
            }
        }
        planted!(EligibleLeadersKept, elr.clear(), ());
        after.elr = elr;
    }

    /// Makes a broker that lost all its data the last choice for an unclean election, if the ISR is empty.
    ///
    /// An unclean election picks the last leader, or else the first replica. The empty broker must be neither,
    /// because the other replicas have more records and would truncate them to follow it.
    fn put_blank_last(&self, after: &mut PartitionState) {
        let Some(Lost { broker: blank, is_everything: true }) = self.lost else { return };
        if !after.isr.is_empty() {
            return;
        }
        after.replicas.sort_by_key(|replica| *replica == blank);
        after.leader.take_if(|leader| *leader == blank);
        after.last_leader.take_if(|leader| *leader == blank);
    }

    fn elect(&self, after: &mut PartitionState) {
        match self.choose(after) {
            Some(leader) => {
                let is_clean = after.isr.contains(&leader) || after.elr.contains(&leader);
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

    fn choose(&self, after: &PartitionState) -> Option<BrokerId> {
        let is_active = |broker: &BrokerId| (self.candidates.is_active)(*broker);
        let is_drained = |broker: &BrokerId| (self.candidates.is_drained)(*broker);
        let is_any_well = after.isr.iter().any(|member| self.is_well(*member));
        let gives_way = |broker: &BrokerId| is_any_well && !self.is_well(*broker);
        let in_sync =
            |broker: &BrokerId| after.isr.contains(broker) && is_active(broker) && !gives_way(broker);
        let is_preferable =
            |broker: &BrokerId| in_sync(broker) && self.is_well(*broker) && !is_drained(broker);
        let preferred = after.replicas.first().copied().filter(is_preferable);
        if let (Election::Preferred, Some(preferred)) = (self.election, preferred) {
            return Some(preferred);
        }
        let stays = |leader: &BrokerId| in_sync(leader) && after.replicas.contains(leader);
        let leader = after.leader.filter(stays);
        if let Some(leader) = leader.filter(|leader| !is_drained(leader)) {
            return Some(leader);
        }
        let in_order = || after.replicas.iter().copied();
        let best_in_sync = in_order().find(|b| in_sync(b) && !is_drained(b)).or(leader);
        if let Some(best) = best_in_sync.or_else(|| in_order().find(in_sync)) {
            return Some(best);
        }
        let eligible = |broker: &BrokerId| after.elr.contains(broker) && is_active(broker);
        if let Some(eligible) = after.last_leader.into_iter().chain(in_order()).find(eligible) {
            return Some(eligible);
        }
        let is_allowed = guard!(ElectionClean, self.is_unclean_allowed || self.election == Election::Unclean);
        let anyone = after.last_leader.into_iter().chain(in_order());
        if is_allowed {
            anyone.into_iter().find(|b| after.replicas.contains(b) && is_active(b))
        } else {
            None
        }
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
        let mut words = text.split(' ').map(|word| word.replace('-', ""));
        let mut next = || ids(&words.next().unwrap_or_default());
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

    /// Formats a partition state in the notation that `state` parses.
    fn told(state: &PartitionState) -> String {
        let or_dash = |ids: &[BrokerId]| if ids.is_empty() { "-".to_owned() } else { digits(ids) };
        let leader = state.leader.unwrap_or(b(0));
        format!("{} {} {} {leader}", or_dash(&state.replicas), or_dash(&state.isr), or_dash(&state.elr))
    }

    fn with_active<R>(active: &str, then: impl FnOnce(&Candidates<'_>) -> R) -> R {
        let active = ids(active);
        then(&Candidates { is_active: &|broker| active.contains(&broker), is_drained: &|_| false })
    }

    /// Returns the formatted state of a partition with `min.insync.replicas=2` after all brokers but `active`
    /// are fenced, or `same` if it is unchanged.
    fn fenced(before: &str, active: &str, is_unclean_allowed: bool) -> String {
        with_active(active, |candidates| {
            let before = state(before);
            let change = PartitionChange::new(&before, 2, is_unclean_allowed, candidates).without_inactive();
            change.build().map_or_else(|| "same".to_owned(), |after| told(&after))
        })
    }

    #[test]
    fn brokers_that_go_leave_the_isr_and_below_the_minimum_stay_eligible() {
        for (before, active, expect) in [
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
            assert_eq!(fenced(before, active, false), expect, "{before} with {active}");
        }
    }

    #[test]
    fn anyone_leads_only_where_that_is_allowed_and_then_nobody_else_is_eligible() {
        assert_eq!(fenced("123 - 23 0", "1", true), "123 1 - 1");
        assert_eq!(fenced("123 3 2 3", "1", true), "123 1 - 1");
        assert_eq!(fenced("123 3 2 3", "12", true), "123 2 3 2", "eligible replicas take precedence");
    }

    #[test]
    fn what_was_lost_in_an_unclean_stop_leads_only_if_there_is_nobody_else() {
        for (before, is_everything, expect) in [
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
                let lost = Lost { broker: b(1), is_everything };
                let change =
                    PartitionChange::new(&before, 2, false, candidates).without_inactive().lost(lost);
                change.build().map_or_else(|| "same".to_owned(), |after| told(&after))
            });
            assert_eq!(after, expect, "{before}, total loss: {is_everything}");
        }
    }

    #[test]
    fn an_unclean_election_takes_an_empty_disk_last() {
        let blank = with_active("2", |others| {
            let lost = Lost { broker: b(1), is_everything: true };
            PartitionChange::new(&state("12 1 - 1"), 1, false, others).without_inactive().lost(lost).build()
        });
        let blank = blank.expect("the partition loses its leader");
        for (active, leader) in [("12", 2), ("1", 1)] {
            let elected = with_active(active, |candidates| {
                PartitionChange::new(&blank, 1, false, candidates).election(Election::Unclean).build()
            });
            assert_eq!(elected.and_then(|state| state.leader), Some(b(leader)));
        }
    }

    #[test]
    fn the_last_leader_is_the_first_of_the_eligible() {
        let before = with_active("", |none| {
            let before = state("123 3 12 3");
            PartitionChange::new(&before, 3, false, none).without_inactive().build().expect("the partition loses its leader")
        });
        assert_eq!((told(&before).as_str(), before.last_leader), ("123 - 123 0", Some(b(3))));
        with_active("123", |all| {
            let after = PartitionChange::new(&before, 3, false, all).build().expect("a leader is elected");
            assert_eq!((told(&after).as_str(), after.last_leader), ("123 3 12 3", None));
        });
    }

    #[test]
    fn epochs_rise_with_what_they_count() {
        with_active("123", |all| {
            let before = state("123 123 - 1");
            let change = |isr: &str| PartitionChange::new(&before, 2, false, all).isr(ids(isr));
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
            for (before, expect) in
                [("123 123 - 2", Some("123 123 - 1")), ("123 23 - 2", None), ("123 123 - 1", None)]
            {
                let before = state(before);
                let change = PartitionChange::new(&before, 2, false, all).election(Election::Preferred);
                assert_eq!(change.build().as_ref().map(told).as_deref(), expect);
            }
        });
    }

    #[test]
    fn a_drained_broker_leads_only_where_nobody_else_can() {
        let all = Candidates { is_active: &|_| true, is_drained: &|broker| broker == b(1) };
        for (before, election, expect) in [
            ("123 123 - 1", Election::Online, Some("123 123 - 2")),
            ("123 1 - 1", Election::Online, None),
            ("123 123 - 2", Election::Preferred, None),
            ("1 1 - 1", Election::Online, None),
        ] {
            let before = state(before);
            let change = PartitionChange::new(&before, 1, false, &all).election(election);
            assert_eq!(change.build().as_ref().map(told).as_deref(), expect);
        }
    }

    #[test]
    fn a_reassignment_is_complete_when_the_added_are_in_sync() {
        with_active("1234", |all| {
            let mut before = state("4321 321 - 1");
            (before.adding, before.removing) = (ids("4"), ids("1"));
            let change = |isr: &str| PartitionChange::new(&before, 2, false, all).isr(ids(isr)).build();
            let waits = change("31").expect("the ISR changes");
            assert_eq!((told(&waits).as_str(), waits.is_reassigned()), ("4321 31 - 1", true));
            let done = change("4321").expect("the reassignment completes");
            assert_eq!((told(&done).as_str(), done.is_reassigned()), ("432 432 - 4", false));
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
                let change = PartitionChange::new(before, 2, false, all);
                change.replicas(ids("21"), Vec::new(), Vec::new()).build()
            };
            let waits = cancel(&before).expect("the reassignment changes");
            assert_eq!(told(&waits), "213 13 - 1");
            assert_eq!((digits(&waits.adding), digits(&waits.removing)), ("3".to_owned(), "3".to_owned()));
            assert_eq!(cancel(&waits), None, "cancelling again changes nothing");
            let done = PartitionChange::new(&waits, 2, false, all).isr(ids("132")).build();
            let done = done.expect("2 has caught up");
            assert_eq!((told(&done).as_str(), done.is_reassigned()), ("21 12 - 1", false));
            before.isr = ids("123");
            let at_once = cancel(&before).expect("the reassignment ends");
            assert_eq!((told(&at_once).as_str(), at_once.is_reassigned()), ("21 12 - 1", false));
        });
    }

    #[test]
    fn a_reassignment_waits_until_as_many_of_those_who_stay_are_in_sync_as_the_minimum() {
        with_active("123", |all| {
            let before = state("123 12 - 1");
            let change = PartitionChange::new(&before, 2, false, all);
            let begun = change.replicas(ids("312"), Vec::new(), ids("1")).build().expect("the reassignment starts");
            // Removing broker 1 now would leave the committed records on broker 2 alone.
            assert_eq!((told(&begun).as_str(), begun.is_reassigned()), ("312 12 - 1", true));
            let done = PartitionChange::new(&begun, 2, false, all).isr(ids("123")).build();
            let done = done.expect("3 has caught up");
            assert_eq!((told(&done).as_str(), done.is_reassigned()), ("32 23 - 3", false));
            // If the target has fewer replicas than the minimum, it is enough that all of them are in sync.
            let change = PartitionChange::new(&before, 2, false, all);
            let one = change.replicas(ids("12"), Vec::new(), ids("2")).build().expect("the reassignment completes");
            assert_eq!((told(&one).as_str(), one.is_reassigned()), ("1 1 - 1", false));
        });
    }
}
