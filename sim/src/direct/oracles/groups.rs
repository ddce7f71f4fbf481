//! Oracles for consumer groups: a committed offset behaves like a single register (O20), and a partition has
//! one owner in each generation (O22). Clients record their assignments, offset commits and offset fetches
//! here, and each record is checked against the earlier ones.

use highwater_core::sorted::{SortedMap, SortedSet};

/// The position of an offset commit in its group's commit order.
///
/// A coordinator rejects commits of past generations, and one member's commits arrive in order or not at all.
/// An accepted commit therefore rules out all earlier commits, but no later commit: those may have been sent
/// before its response arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CommitId {
    pub(crate) generation: i32,
    /// The commit's sequence number among all commits of the run, in the order of sending.
    number: u64,
}

/// A model of a group's committed offset for one partition, as a register that all clients share (O20).
#[derive(Debug, Default)]
struct OffsetRegister {
    /// The id and the offset of the latest acknowledged offset commit, or `None` if none was acknowledged.
    acked: Option<(CommitId, i64)>,
    /// The offsets of the commits after the acknowledged one whose outcome is unknown. Any of them may have
    /// taken effect.
    unresolved: SortedMap<CommitId, i64>,
}

/// The partition owners in a consumer group's recent generations, and the model of its committed offsets.
#[derive(Debug, Default)]
struct GroupHistory {
    newest_generation: i32,
    owners: SortedMap<i32, SortedMap<i32, String>>,
    registers: SortedMap<i32, OffsetRegister>,
}

/// An offset fetch that is in flight, with the offsets that its response may contain.
#[derive(Debug)]
struct PendingOffsetFetch {
    group: String,
    /// For each partition: its index, the offset that was acknowledged when the fetch was sent, and the offsets
    /// of other commits that may have taken effect before or since.
    allowed: Vec<(i32, Option<i64>, SortedSet<i64>)>,
}

/// Tracks the assignments and offset commits of all consumer groups in a run. Checks that fetched offsets agree
/// with the commits (O20), and that a partition has one owner in each generation and no former owner commits
/// (O22).
#[derive(Debug, Default)]
pub(crate) struct ConsumerGroupOracle {
    groups: SortedMap<String, GroupHistory>,
    pending_fetches: SortedMap<u64, PendingOffsetFetch>,
    commits: u64,
}

impl ConsumerGroupOracle {
    fn group(&mut self, group: &str) -> &mut GroupHistory {
        if !self.groups.contains_key(group) {
            self.groups.insert(group.to_owned(), GroupHistory::default());
        }
        self.groups.get_mut(group).expect("the group exists or was just inserted")
    }

    /// Returns the newest generation in which a member of `group` received an assignment. Returns 0 if the
    /// group is known but has had no assignment, and -1 if it is unknown.
    pub(crate) fn newest_generation(&self, group: &str) -> i32 {
        self.groups.get(group).map_or(-1, |history| history.newest_generation)
    }

    /// Records a member's assignment. Fails if another member owns one of the partitions in the same generation
    /// (O22).
    pub(crate) fn record_assignment(
        &mut self,
        group: &str,
        generation: i32,
        member: &str,
        partitions: &[i32],
    ) -> Result<(), String> {
        let history = self.group(group);
        // A generation is logged once its members sync. A generation that was only announced may be announced
        // again by another coordinator.
        history.newest_generation = history.newest_generation.max(generation);
        let owners = history.owners.entry(generation).or_default();
        for partition in partitions {
            let owner = owners.entry(*partition).or_insert_with(|| member.to_owned());
            if owner != member {
                return Err(format!(
                    "{group}, generation {generation}: {owner} and {member} own {partition}"
                ));
            }
        }
        while history.owners.len() > 4 {
            history.owners.pop_first();
        }
        Ok(())
    }

    /// Allocates the id of an offset commit that is about to be sent.
    pub(crate) const fn next_commit(&mut self, generation: i32) -> CommitId {
        self.commits += 1;
        CommitId { generation, number: self.commits }
    }

    /// Records that an offset commit was sent. From now on an offset fetch may return its offsets, except in
    /// partitions where a commit of a later generation is already acknowledged.
    pub(crate) fn record_commit_sent(&mut self, group: &str, id: CommitId, offsets: &[(i32, i64)]) {
        for (partition, offset) in offsets {
            let register = self.group(group).registers.entry(*partition).or_default();
            if register.acked.is_some_and(|(acked_id, _)| id < acked_id) {
                continue; // The commit belongs to a generation that has certainly ended.
            }
            register.unresolved.insert(id, *offset);
            for fetch in self.pending_fetches.values_mut().filter(|fetch| fetch.group == group) {
                let entries = fetch.allowed.iter_mut().filter(|(index, ..)| index == partition);
                entries.for_each(|(_, _, unresolved)| _ = unresolved.insert(*offset));
            }
        }
    }

    /// Records that an offset commit was acknowledged. Fails with O22 if `is_stale`, which means that a later
    /// generation was known before the commit was sent.
    pub(crate) fn record_commit_acked(
        &mut self,
        group: &str,
        id: CommitId,
        offsets: &[(i32, i64)],
        is_stale: bool,
    ) -> Result<(), (&'static str, String)> {
        if is_stale {
            let newest = self.newest_generation(group);
            let description = format!(
                "{group}: a commit of generation {} is accepted in generation {newest}",
                id.generation
            );
            return Err(("O22", description));
        }
        for (partition, offset) in offsets {
            let register = self.group(group).registers.entry(*partition).or_default();
            if register.acked.is_none_or(|(acked_id, _)| acked_id < id) {
                register.acked = Some((id, *offset));
                register.unresolved.retain(|other, _| *other > id);
            }
        }
        Ok(())
    }

    /// Records that a member has sent an offset fetch, and captures the offsets that the response may contain.
    /// `request` is the request id, which the caller later passes to `check_fetched_offsets`.
    pub(crate) fn record_fetch_sent(&mut self, request: u64, group: &str, partitions: &[i32]) {
        let history = self.group(group);
        let allowed = partitions.iter().map(|partition| {
            let register = history.registers.entry(*partition).or_default();
            let acked = register.acked.map(|(_, offset)| offset);
            (*partition, acked, register.unresolved.values().copied().collect())
        });
        let allowed = allowed.collect();
        self.pending_fetches.insert(request, PendingOffsetFetch { group: group.to_owned(), allowed });
        while self.pending_fetches.len() > 64 {
            self.pending_fetches.pop_first();
        }
    }

    /// Checks the response to the offset fetch with the id `request` (O20). `read` holds pairs of partition
    /// index and fetched offset.
    ///
    /// Each offset must come from the last commit acknowledged before the fetch, a later commit, or a commit
    /// with an unknown outcome. "No offset" is invalid after an acknowledged commit. Passes if the fetch is no
    /// longer recorded: the oracle retains only 64 pending fetches.
    pub(crate) fn check_fetched_offsets(
        &mut self,
        request: u64,
        group: &str,
        read: &[(i32, i64)],
    ) -> Result<(), String> {
        let Some(PendingOffsetFetch { allowed, .. }) = self.pending_fetches.remove(&request) else {
            return Ok(());
        };
        for (partition, offset) in read {
            let Some((_, acked, unresolved)) = allowed.iter().find(|(requested, ..)| requested == partition)
            else {
                continue;
            };
            let fetched = (*offset >= 0).then_some(*offset);
            if fetched != *acked && !unresolved.contains(offset) {
                return Err(format!(
                    "{group}: committed offset {offset} of partition {partition} is read after {acked:?} was acknowledged"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: &str = "group";

    fn send_commit(groups: &mut ConsumerGroupOracle, generation: i32, offset: i64) -> CommitId {
        let id = groups.next_commit(generation);
        groups.record_commit_sent(GROUP, id, &[(0, offset)]);
        id
    }

    fn ack_commit(groups: &mut ConsumerGroupOracle, id: CommitId, offset: i64) {
        groups.record_commit_acked(GROUP, id, &[(0, offset)], false).expect("the commit is not stale");
    }

    fn may_read(groups: &mut ConsumerGroupOracle, offset: i64) -> bool {
        groups.record_fetch_sent(0, GROUP, &[0]);
        groups.check_fetched_offsets(0, GROUP, &[(0, offset)]).is_ok()
    }

    #[test]
    fn late_ack_does_not_rule_out_commit_of_later_generation() {
        let mut groups = ConsumerGroupOracle::default();
        let first = send_commit(&mut groups, 3, 125);
        send_commit(&mut groups, 5, 174);
        ack_commit(&mut groups, first, 125);
        assert!(may_read(&mut groups, 125) && may_read(&mut groups, 174));
        assert!(!may_read(&mut groups, -1), "an offset must exist after an acknowledged commit");
    }

    #[test]
    fn acked_commit_supersedes_earlier_commits() {
        let mut groups = ConsumerGroupOracle::default();
        send_commit(&mut groups, 3, 10);
        let second = send_commit(&mut groups, 3, 20);
        ack_commit(&mut groups, second, 20);
        send_commit(&mut groups, 2, 30);
        assert!(may_read(&mut groups, 20));
        assert!(!may_read(&mut groups, 10), "a member's commits keep their order");
        assert!(!may_read(&mut groups, 30), "no coordinator accepts a commit of a past generation");
    }
}
