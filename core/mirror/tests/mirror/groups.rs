//! Tests of the comparison of one group's offsets in source and target.

use crate::copying::{caught_up_mirror, source_with_batches};
use crate::fixture::{MIRROR_NAME, MirrorFixture, all_topics, mirror, time_at};
use crate::following::commit_records;
use crate::history::replace_mirror;
use crate::source::TOPIC;
use highwater_core::coordinator::group::{MirroredGroupStatus, MirroredGroupTopic};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_REDUNDANCY, MirrorOptions, MirrorRecord, Record};
use highwater_core::sorted::SortedMap;
use highwater_mirror::decision::Decision;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::offsets::{GroupOffsetTracker, SourceGroup, SourceOffset, TargetOffsets};
use highwater_mirror::{plan, rollback, saved_offsets};

const GROUP: &str = "billing";

struct GroupFixture {
    mirror: MirrorFixture,
    tracker: GroupOffsetTracker,
    is_active_in_target: bool,
    has_source_members: bool,
    /// The decision that the last comparison asked for.
    decision: Option<Decision>,
}

impl GroupFixture {
    /// Creates a test fixture for one consumer group, with a mirror that has copied 30 records from the source
    /// cluster to the target cluster. `is_active_in_target` indicates whether the group consumes the copied
    /// topic in the target cluster, so that the mirror must not overwrite its offsets there.
    fn new(is_active_in_target: bool) -> Self {
        Self {
            mirror: caught_up_mirror(source_with_batches(1, 10)),
            tracker: GroupOffsetTracker::default(),
            is_active_in_target,
            has_source_members: false,
            decision: None,
        }
    }

    fn group_in_both_clusters(
        &self,
        source_offset: Option<i64>,
        target_offset: Option<i64>,
    ) -> ([SourceGroup; 1], SortedMap<String, MirroredGroupStatus>) {
        let partition = PartitionIndex(0);
        let offset = |offset| SourceOffset {
            topic: TOPIC.to_owned(),
            partition,
            offset: Offset(offset),
            metadata: String::new(),
        };
        let offsets =
            target_offset.map(|offset| (partition, (Offset(offset), String::new()))).into_iter().collect();
        let topics = [(
            self.mirror.id(0).topic_id,
            MirroredGroupTopic { is_active_locally: self.is_active_in_target, offsets },
        )]
        .into_iter()
        .collect();
        let target_group =
            MirroredGroupStatus { id: GROUP.to_owned(), topics, ..MirroredGroupStatus::default() };
        let group = SourceGroup {
            id: GROUP.to_owned(),
            has_members: self.has_source_members,
            offsets: Vec::from_iter(source_offset.map(offset)),
            ..SourceGroup::default()
        };
        ([group], [(GROUP.to_owned(), target_group)].into_iter().collect())
    }

    /// Runs one comparison of the group's committed offsets: `source_offset` in the cluster that is mirrored,
    /// and `target_offset` in the cluster that holds the copy. `None` means that the group has no offset there.
    ///
    /// Returns the offset that the mirror would commit in the target cluster, if any, where -1 removes the
    /// offset. Also returns the most severe verdict among the reported differences, if any.
    fn compare(
        &mut self,
        source_offset: Option<i64>,
        target_offset: Option<i64>,
    ) -> (Option<i64>, Option<FindingVerdict>) {
        let ((groups, target_groups), reports) =
            (self.group_in_both_clusters(source_offset, target_offset), self.mirror.reports());
        let target = TargetOffsets {
            image: &self.mirror.image,
            mirror: MIRROR_NAME,
            reports: &reports,
            groups: &target_groups,
        };
        let comparison = target.compare(&groups, &mut self.tracker);
        commit_records(
            &mut self.mirror,
            vec![Record::Mirror(MirrorRecord::OffsetConflicts(MIRROR_NAME.to_owned(), comparison.conflicts))],
        );
        let records =
            rollback::save_source_offsets(&self.mirror.image, &groups, &target_groups, time_at(0).wall);
        commit_records(&mut self.mirror, records);
        self.decision = comparison.findings.iter().find_map(MirrorFinding::decision);
        (
            comparison.changes.first().map(|it| it.offsets[0].1.0),
            comparison.findings.iter().map(|it| it.verdict).max(),
        )
    }

    /// Lets the group follow the source at offset 3, and then read up to offset 20 in the target.
    fn move_to_target(mut self) -> Self {
        self.compare(Some(3), Some(3));
        self.is_active_in_target = true;
        self.compare(Some(3), Some(20));
        self
    }

    fn decision_of_new_controller(&mut self) -> Option<Decision> {
        self.tracker = GroupOffsetTracker::default();
        assert_eq!(self.compare(Some(3), Some(20)).1, Some(FindingVerdict::Note));
        self.decision
    }

    /// Returns the offset that `attach` commits, or `None` if it refuses.
    fn attach(&mut self, source_offset: i64, target_offset: i64) -> Option<i64> {
        let (([group], target_groups), reports) =
            (self.group_in_both_clusters(Some(source_offset), Some(target_offset)), self.mirror.reports());
        let target = TargetOffsets {
            image: &self.mirror.image,
            mirror: MIRROR_NAME,
            reports: &reports,
            groups: &target_groups,
        };
        target
            .offsets_to_attach(&group, &all_topics(), &self.tracker)
            .ok()
            .map(|change| change.offsets[0].1.0)
    }

    fn promote(&mut self) {
        let (reports, mirror) = (self.mirror.reports(), &mut self.mirror);
        mirror.commit(plan::start_promotion(&mirror.image, &all_topics(), false));
        assert!(
            mirror
                .commit(plan::promote(
                    &mirror.image,
                    &[(mirror.id(0).topic_id, mirror.source.ends())],
                    &reports
                ))
                .is_empty()
        );
    }
}

#[test]
fn an_offset_follows_in_both_directions_and_removals_are_copied_until_the_promotion() {
    let mut fixture = GroupFixture::new(false);
    assert_eq!(fixture.compare(Some(7), None), (Some(7), None));
    assert_eq!(fixture.compare(Some(7), Some(7)), (None, None));
    assert_eq!(fixture.compare(Some(2), Some(7)), (Some(2), None));
    assert_eq!(fixture.compare(None, Some(2)), (Some(-1), None));
    fixture.promote();
    assert_eq!(fixture.compare(None, Some(2)), (None, None));
}

#[test]
fn offset_differences_are_reported_but_not_applied_while_the_partition_is_not_copied() {
    let mut fixture = GroupFixture::new(false);
    fixture.mirror.source.is_offline = true;
    fixture.mirror.run(100);
    assert_eq!(fixture.compare(None, Some(2)), (None, Some(FindingVerdict::Pending)));
    fixture.mirror.commit(plan::pause(&fixture.mirror.image, &all_topics()));
    assert_eq!(fixture.compare(Some(4), Some(2)), (None, Some(FindingVerdict::Differs)));
    assert_eq!(fixture.compare(Some(2), Some(2)), (None, None));
}

#[test]
fn a_migrated_group_differs_only_while_it_lags() {
    let mut fixture = GroupFixture::new(true);
    assert_eq!(fixture.compare(Some(9), Some(5)), (None, Some(FindingVerdict::Differs)));
    assert_eq!(fixture.compare(Some(9), Some(6)), (None, Some(FindingVerdict::Pending)));
    assert_eq!(fixture.compare(Some(9), Some(12)), (None, Some(FindingVerdict::Note)));
    assert_eq!(fixture.attach(9, 12), Some(9));
    fixture.promote();
    assert_eq!(fixture.attach(9, 40), None, "the group has migrated permanently");
}

#[test]
fn attach_replaces_a_lower_offset_in_a_promoted_topic_only_after_a_return() {
    let mut fixture = GroupFixture::new(true);
    fixture.promote();
    fixture.compare(Some(9), Some(5));
    assert_eq!(fixture.attach(9, 5), None);
    for _ in 0..3 {
        assert_eq!(fixture.attach(12, 5), Some(12));
        fixture.compare(Some(12), Some(5));
    }
    assert_eq!(fixture.attach(12, 6), None, "the group has moved to the target again");
}

#[test]
fn a_trial_run_that_read_ahead_conflicts_after_a_source_commit_even_under_a_new_controller() {
    let mut fixture = GroupFixture::new(true);
    assert_eq!(fixture.compare(Some(3), Some(30)), (None, Some(FindingVerdict::Note)));
    assert_eq!(fixture.compare(Some(9), Some(30)), (None, Some(FindingVerdict::Differs)));
    fixture.tracker = GroupOffsetTracker::default();
    assert_eq!(fixture.compare(Some(9), Some(30)), (None, Some(FindingVerdict::Differs)));
    assert_eq!(fixture.compare(Some(30), Some(30)), (None, None));
}

#[test]
fn a_return_to_the_source_is_resolved_by_a_reset_but_not_by_a_second_trial_run() {
    let mut fixture = GroupFixture::new(true);
    assert_eq!(fixture.compare(None, Some(20)).1, None);
    assert_eq!(fixture.compare(Some(9), Some(20)).1, Some(FindingVerdict::Differs));
    assert_eq!(fixture.compare(Some(9), Some(25)).1, Some(FindingVerdict::Differs));
    assert_eq!(fixture.compare(Some(9), Some(10)).1, Some(FindingVerdict::Note));
}

#[test]
fn commits_in_both_clusters_conflict_until_the_group_advances_only_in_the_target() {
    let mut fixture = GroupFixture::new(false);
    fixture.compare(Some(3), Some(3));
    fixture.is_active_in_target = true;
    for _ in 0..2 {
        assert_eq!(fixture.compare(Some(9), Some(20)).1, Some(FindingVerdict::Differs));
    }
    assert_eq!(fixture.compare(Some(9), Some(25)).1, Some(FindingVerdict::Note));
    assert_eq!(fixture.compare(None, Some(25)).1, None);
    assert_eq!(
        fixture.compare(Some(9), Some(25)).1,
        Some(FindingVerdict::Note),
        "the source offset was only hidden"
    );
}

#[test]
fn a_group_that_is_ahead_in_the_target_with_members_only_at_the_source_differs() {
    let mut fixture = GroupFixture { has_source_members: true, ..GroupFixture::new(true) };
    fixture.promote();
    assert_eq!(fixture.compare(Some(3), Some(20)).1, Some(FindingVerdict::Differs));
    assert_eq!(fixture.attach(3, 20), Some(3));
}

#[test]
fn a_new_controller_tells_a_migration_from_a_return_that_no_controller_saw() {
    let mut fixture = GroupFixture::new(false).move_to_target();
    assert_eq!(fixture.decision_of_new_controller(), None);
    fixture.tracker = GroupOffsetTracker::default();
    assert_eq!(fixture.compare(Some(9), Some(20)).1, Some(FindingVerdict::Differs));
}

#[test]
fn a_trial_beside_members_at_the_source_needs_a_decision_under_a_new_controller() {
    for level in [FORMAT_REDUNDANCY - 1, FORMAT_REDUNDANCY] {
        let mut fixture = GroupFixture { has_source_members: true, ..GroupFixture::new(false) };
        commit_records(&mut fixture.mirror, vec![Record::Feature { name: FORMAT_FEATURE.to_owned(), level }]);
        let mut fixture = GroupFixture { has_source_members: false, ..fixture.move_to_target() };
        assert_eq!(fixture.decision_of_new_controller(), Some(Decision::Offsets));
        let conflicts = fixture.mirror.image.mirrors().offset_conflicts(MIRROR_NAME);
        assert_eq!(conflicts.is_empty(), level < FORMAT_REDUNDANCY);
    }
}

#[test]
fn an_unobserved_move_needs_a_decision_until_the_group_commits_in_the_target() {
    let mut fixture = GroupFixture::new(true);
    for _ in 0..2 {
        assert_eq!(fixture.decision_of_new_controller(), Some(Decision::Offsets));
    }
    fixture.compare(Some(3), Some(21));
    assert_eq!(fixture.decision, None);
}

#[test]
fn a_move_right_after_attach_needs_no_decision() {
    let mut fixture = GroupFixture::new(true);
    fixture.tracker.record_attach(GROUP, |_| true);
    fixture.compare(Some(3), Some(20));
    assert_eq!(fixture.decision, None);
}

#[test]
fn a_deletion_saves_the_offsets_of_a_group_that_was_only_last_seen_at_the_source() {
    let fixture = GroupFixture { has_source_members: true, ..GroupFixture::new(false) }.move_to_target();
    let (_, groups) = fixture.group_in_both_clusters(Some(3), Some(20));
    let image = &fixture.mirror.image;
    let id = fixture.mirror.id(0).topic_id;
    let image = image.replayed(&rollback::save_target_offsets(image, &[id], &groups, time_at(0).wall));
    assert_eq!(image.mirrors().history().target_offsets().next().unwrap().1.offsets.len(), 1);
}

#[test]
fn a_group_stays_excluded_from_the_topics_of_an_earlier_stage() {
    for (pattern, expected) in [(GROUP, (None, Some(FindingVerdict::Note))), ("other", (Some(9), None))] {
        let mut fixture = GroupFixture::new(false);
        fixture.promote();
        let options = MirrorOptions { excluded_groups: pattern.to_owned(), ..MirrorOptions::default() };
        let record = MirrorRecord::Options(MIRROR_NAME.to_owned(), Box::new(options));
        commit_records(&mut fixture.mirror, vec![Record::Mirror(record)]);
        replace_mirror(&mut fixture.mirror, &mirror());
        assert_eq!(fixture.compare(Some(9), None), expected);
    }
}

#[test]
fn offsets_in_a_promoted_topic_follow_the_source_again_after_a_deletion_but_not_after_their_expiry() {
    let mut fixture = GroupFixture::new(false).move_to_target();
    fixture.promote();
    fixture.is_active_in_target = false;
    assert_eq!(fixture.compare(Some(3), None), (None, Some(FindingVerdict::Note)));

    let topic_id = fixture.mirror.id(0).topic_id;
    let release = saved_offsets::release_offsets(&fixture.mirror.image, GROUP, topic_id);
    commit_records(&mut fixture.mirror, release);
    assert_eq!(fixture.compare(Some(3), None), (Some(3), None));
}
