//! Checks the committed offsets that the target returns for the groups of a mirror run (O79, O82).
//!
//! The oracle identifies partitions by topic id, because an offset in a deleted topic says nothing about the
//! new topic of the same name. The copy keeps its id when `resume --truncate` replaces its records.

use super::history::ClusterSide;
use crate::whole::history::{OffsetRegister, PartitionKey};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::Uuid;

/// The offset that OffsetFetch returns for a partition in which the group has no committed offset.
pub(super) const NO_OFFSET: i64 = -1;

/// A group and one partition of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommitKey {
    pub(super) side: ClusterSide,
    pub(super) group: &'static str,
    pub(super) partition: PartitionKey,
}

/// An offset commit that has been sent, for `GroupOracle::record_ack`.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingCommit {
    key: CommitKey,
    offset: i64,
    /// Whether the outcome of an earlier commit of the same offset is unknown.
    is_repeated: bool,
}

/// The command that makes the target's topics writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CutoverKind {
    Promotion,
    Failover,
}

/// The state of a cutover whose command has been sent.
#[derive(Debug)]
struct Cutover {
    kind: CutoverKind,
    /// The ids of the source's topics whose records the target has at the cutover.
    source_ids: SortedSet<Uuid>,
    /// The source's offsets that later commits have replaced since the command was sent. The last copy before
    /// the promotion may have read any of them.
    replaced_offsets: SortedSet<(CommitKey, i64)>,
}

/// A committed offset that the target returned, with the state of the copy after the response arrived.
#[derive(Debug)]
pub(super) struct FetchedOffset {
    pub(super) key: CommitKey,
    pub(super) offset: i64,
    /// The largest high watermark that the copy has had.
    pub(super) copy_end: i64,
    /// The ids of all source topics that have been copied into this topic.
    pub(super) source_ids: SortedSet<Uuid>,
    /// Whether the mirror copied the group's offsets until the cutover, and the request was sent afterwards.
    pub(super) is_after_cutover: bool,
}

/// The code of the oracle that a fetched offset violates, and the reason.
#[derive(Debug)]
pub(super) struct OffsetViolation {
    pub(super) oracle: &'static str,
    pub(super) reason: String,
}

/// Models the offset commits in both clusters, and checks the target's offsets against them.
#[derive(Debug, Default)]
pub(super) struct GroupOracle {
    commits: SortedMap<CommitKey, OffsetRegister>,
    /// The target's groups and partitions for which the target has returned a copied offset.
    copied: SortedSet<CommitKey>,
    cutover: Option<Cutover>,
}

impl GroupOracle {
    /// Records a commit that is about to be sent. Its outcome is unknown until `record_ack`.
    pub(super) fn record_commit(&mut self, key: CommitKey, offset: i64) -> PendingCommit {
        let register = self.commits.entry(key).or_default();
        register.sent.insert(offset);
        PendingCommit { key, offset, is_repeated: !register.unknown.insert(offset) }
    }

    pub(super) fn record_ack(&mut self, PendingCommit { key, offset, is_repeated }: PendingCommit) {
        let register = self.commits.entry(key).or_default();
        let replaced = register.acked.replace(offset).unwrap_or(NO_OFFSET);
        if !is_repeated {
            register.unknown.remove(&offset);
        }
        if let Some(cutover) = &mut self.cutover {
            cutover.replaced_offsets.insert((key, replaced));
        }
    }

    /// Records that the operator is about to send `promote` or `failover`, while the target has the records of
    /// the source's topics `source_ids`.
    pub(super) fn start_cutover(&mut self, kind: CutoverKind, source_ids: SortedSet<Uuid>) {
        self.cutover = Some(Cutover { kind, source_ids, replaced_offsets: SortedSet::new() });
    }

    /// Checks an offset that the target returned. Once the target has acknowledged a commit of the group, the
    /// offset must be the last such commit, or one whose outcome is unknown (O82). Any other offset is a copy.
    pub(super) fn check(&mut self, fetched: &FetchedOffset) -> Result<(), OffsetViolation> {
        if let Some(own_commits) = self.commits.get(&fetched.key) {
            if fetched.offset != NO_OFFSET && is_possible(own_commits, fetched.offset) {
                return Ok(());
            }
            if own_commits.acked.is_some() {
                return violation("O82", format!("it has committed {own_commits:?} at the target"));
            }
        }
        if fetched.offset > fetched.copy_end {
            return violation("O82", format!("the copy ends at {}", fetched.copy_end));
        }
        self.check_not_removed(fetched)?;
        self.check_promoted(fetched)?;
        self.check_skips_nothing(fetched)
    }

    /// Checks that a copied offset stays while the copy has the records that it refers to, even if the source
    /// has deleted the topic (O82). A failover needs that offset.
    fn check_not_removed(&mut self, fetched: &FetchedOffset) -> Result<(), OffsetViolation> {
        let is_copy_replaced = fetched.source_ids.len() > 1;
        if fetched.offset != NO_OFFSET {
            self.copied.insert(fetched.key);
        } else if self.copied.contains(&fetched.key) && !is_copy_replaced {
            return violation(
                "O82",
                "it had a copied offset, and the copy still has those records".to_owned(),
            );
        }
        Ok(())
    }

    /// Checks that after `promote` a group has an offset that it had at the source when the command was sent,
    /// or later (O79).
    fn check_promoted(&self, fetched: &FetchedOffset) -> Result<(), OffsetViolation> {
        let Some(cutover) = self.cutover_before(fetched).filter(|it| it.kind == CutoverKind::Promotion)
        else {
            return Ok(());
        };
        let no_commits = OffsetRegister::default();
        for key in self.source_keys(fetched) {
            let commits = self.commits.get(&key).unwrap_or(&no_commits);
            let was_replaced = cutover.replaced_offsets.contains(&(key, fetched.offset));
            if !is_possible(commits, fetched.offset) && !was_replaced {
                return violation("O79", format!("it has committed {commits:?} at the source"));
            }
        }
        Ok(())
    }

    /// Checks that a copied offset does not exceed the group's commits in the source's topic, so that the group
    /// skips no record (O82).
    fn check_skips_nothing(&self, fetched: &FetchedOffset) -> Result<(), OffsetViolation> {
        let registers = self.source_keys(fetched).filter_map(|key| self.commits.get(&key));
        let read_end = registers.flat_map(|it| it.sent.iter().copied()).max().unwrap_or(NO_OFFSET);
        // `resume --truncate` lowers a copied offset to 0, which skips no record.
        let is_rewound = fetched.offset == 0 && fetched.source_ids.len() > 1;
        if fetched.offset > read_end && !is_rewound {
            return violation("O82", format!("its largest commit in the copied topic is {read_end}"));
        }
        Ok(())
    }

    fn cutover_before(&self, fetched: &FetchedOffset) -> Option<&Cutover> {
        if fetched.is_after_cutover { self.cutover.as_ref() } else { None }
    }

    /// Returns the source's partitions from which the offset may have been copied. After the cutover, that is
    /// only the partition whose records the target has. Until then an offset may stem from a replaced copy,
    /// because the response may predate `resume --truncate`.
    fn source_keys(&self, fetched: &FetchedOffset) -> impl Iterator<Item = CommitKey> {
        let CommitKey { group, partition: (_, index), .. } = fetched.key;
        let cutover = self.cutover_before(fetched);
        let ids =
            fetched.source_ids.iter().filter(move |id| cutover.is_none_or(|it| it.source_ids.contains(*id)));
        ids.map(move |id| CommitKey { side: ClusterSide::Source, group, partition: (*id, index) })
    }
}

/// Whether a coordinator that has received the commits in `register` may return `offset`.
fn is_possible(register: &OffsetRegister, offset: i64) -> bool {
    offset == register.acked.unwrap_or(NO_OFFSET) || register.unknown.contains(&offset)
}

fn violation(oracle: &'static str, reason: String) -> Result<(), OffsetViolation> {
    Err(OffsetViolation { oracle, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD_TOPIC: Uuid = Uuid([1; 16]);
    const NEW_TOPIC: Uuid = Uuid([2; 16]);
    const COPY: Uuid = Uuid([3; 16]);

    fn commit(oracle: &mut GroupOracle, topic: Uuid, offset: i64) {
        let side = if topic == COPY { ClusterSide::Target } else { ClusterSide::Source };
        let pending = oracle.record_commit(CommitKey { side, group: "g", partition: (topic, 0) }, offset);
        oracle.record_ack(pending);
    }

    /// Returns the oracle that `offset` violates in a copy of the topics `source_ids` that ends at 100.
    fn violated(oracle: &mut GroupOracle, source_ids: &[Uuid], offset: i64) -> Option<&'static str> {
        let fetched = FetchedOffset {
            key: CommitKey { side: ClusterSide::Target, group: "g", partition: (COPY, 0) },
            offset,
            copy_end: 100,
            source_ids: source_ids.iter().copied().collect(),
            is_after_cutover: oracle.cutover.is_some(),
        };
        oracle.check(&fetched).err().map(|violation| violation.oracle)
    }

    #[test]
    fn copy_of_a_deleted_topic_keeps_its_offset_until_it_is_replaced() {
        let mut oracle = GroupOracle::default();
        commit(&mut oracle, OLD_TOPIC, 10);
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC], NO_OFFSET), None);
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC], 10), None);
        commit(&mut oracle, NEW_TOPIC, 20);
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC], NO_OFFSET), Some("O82"));
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC], 20), Some("O82"));
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC, NEW_TOPIC], NO_OFFSET), None);
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC, NEW_TOPIC], 20), None);
    }

    #[test]
    fn offset_of_a_deleted_topic_must_not_outlive_the_cutover() {
        for (kind, code) in [(CutoverKind::Promotion, "O79"), (CutoverKind::Failover, "O82")] {
            let mut oracle = GroupOracle::default();
            commit(&mut oracle, OLD_TOPIC, 50);
            commit(&mut oracle, NEW_TOPIC, 20);
            assert_eq!(violated(&mut oracle, &[OLD_TOPIC, NEW_TOPIC], 50), None);
            oracle.start_cutover(kind, SortedSet::from_iter([NEW_TOPIC]));
            assert_eq!(violated(&mut oracle, &[OLD_TOPIC, NEW_TOPIC], 50), Some(code));
            assert_eq!(violated(&mut oracle, &[OLD_TOPIC, NEW_TOPIC], 20), None);
        }
    }

    #[test]
    fn promotion_copies_an_offset_that_the_group_had_since_the_command_was_sent() {
        let mut oracle = GroupOracle::default();
        commit(&mut oracle, OLD_TOPIC, 1);
        commit(&mut oracle, OLD_TOPIC, 2);
        oracle.start_cutover(CutoverKind::Promotion, SortedSet::from_iter([OLD_TOPIC]));
        commit(&mut oracle, OLD_TOPIC, 3);
        let verdicts = [NO_OFFSET, 1, 2, 3, 4].map(|offset| violated(&mut oracle, &[OLD_TOPIC], offset));
        assert_eq!(verdicts, [Some("O79"), Some("O79"), None, None, Some("O79")]);
    }

    #[test]
    fn copied_offset_stays_within_the_copy_and_replaces_no_commit_at_the_target() {
        let mut oracle = GroupOracle::default();
        commit(&mut oracle, OLD_TOPIC, 101);
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC], 101), Some("O82"));
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC], 100), None);
        commit(&mut oracle, COPY, 30);
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC], 100), Some("O82"));
        assert_eq!(violated(&mut oracle, &[OLD_TOPIC], 30), None);
    }
}
