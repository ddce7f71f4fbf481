//! Tests of what outlives a mirror: promotions, and the offsets of migrated groups.

use crate::copying::{caught_up_mirror, source_with_batches};
use crate::fixture::{MIRROR_NAME, MirrorFixture, all_topics, mirror, time_at};
use crate::following::commit_records;
use crate::source::{CLUSTER, TOPIC};
use highwater_core::coordinator::group::{MirroredGroupStatus, MirroredGroupTopic};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::metadata::{
    CopiedRule, FORMAT_FEATURE, FORMAT_REDUNDANCY, Mirror, MirrorRecord, Record, SavedOffsetsState,
    SourceRecord,
};
use highwater_core::sorted::SortedMap;
use highwater_mirror::copy::MirrorCopier;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::offsets::{SourceGroup, SourceOffset, TargetOffsets};
use highwater_mirror::plan;
use highwater_mirror::rollback::{self, RestoreAction};
use highwater_mirror::saved_offsets;

pub(crate) fn replace_mirror(fixture: &mut MirrorFixture, next: &Mirror) {
    fixture.commit(plan::delete(&fixture.image, MIRROR_NAME, true));
    fixture.commit(plan::create(&fixture.image, MIRROR_NAME, next));
}

fn failed_over_mirror() -> MirrorFixture {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    fixture
}

#[test]
fn a_migrated_topic_restricts_later_mirrors_of_its_source_until_it_is_copied_again() {
    let mut fixture = failed_over_mirror();
    replace_mirror(&mut fixture, &Mirror { cluster_id: "other".to_owned(), ..mirror() });
    assert!(!fixture.image.mirrors().is_add_only(MIRROR_NAME));
    replace_mirror(&mut fixture, &mirror());
    assert!(fixture.image.mirrors().is_add_only(MIRROR_NAME));
    let id = fixture.image.topic(TOPIC).unwrap().id;
    commit_records(&mut fixture, vec![Record::RemoveTopic { id }]);
    assert!(fixture.image.mirrors().is_add_only(MIRROR_NAME));
    fixture.replicas = Default::default();
    fixture.follow(&fixture.source.catalog());
    assert!(!fixture.image.mirrors().is_add_only(MIRROR_NAME));
}

#[test]
fn a_history_needs_level_8_and_can_be_forgotten() {
    for (level, count) in [(FORMAT_REDUNDANCY - 1, 0), (FORMAT_REDUNDANCY, 1)] {
        let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
        commit_records(&mut fixture, vec![Record::Feature { name: FORMAT_FEATURE.to_owned(), level }]);
        fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
        assert_eq!(fixture.image.mirrors().history().migrated_names(CLUSTER).count(), count);
        assert!(plan::forget(&fixture.image, CLUSTER).is_err());
        let notes = fixture.commit(plan::delete(&fixture.image, MIRROR_NAME, false));
        assert_eq!(notes[0].contains("saves no history"), count == 0);
        assert_eq!(fixture.image.mirrors().history().cluster_ids().len(), count);
        assert!(plan::forget(&fixture.image, MIRROR_NAME).is_err());
        let notes = fixture.commit(Ok(plan::forget(&fixture.image, CLUSTER).unwrap_or_default()));
        assert_eq!(notes.len(), count);
        assert!(fixture.image.mirrors().history().cluster_ids().is_empty());
    }
}

/// Returns the target's only group, a share group that has reached `offset` in the current copy.
fn groups_at(fixture: &MirrorFixture, offset: i64) -> SortedMap<String, MirroredGroupStatus> {
    let id = fixture.id(0).topic_id;
    let offsets = SortedMap::from_iter([(PartitionIndex(0), (Offset(offset), String::new()))]);
    let topics = SortedMap::from_iter([(id, MirroredGroupTopic { is_active_locally: true, offsets })]);
    let group = MirroredGroupStatus { id: "workers".to_owned(), is_share: true, has_members: false, topics };
    SortedMap::from_iter([(group.id.clone(), group)])
}

/// Returns a new, empty copy of 30 records. A share group had reached `offset` in the deleted copy.
fn rolled_back_at(offset: i64) -> MirrorFixture {
    let mut fixture = caught_up_mirror(source_with_batches(1, 10));
    let id = fixture.id(0).topic_id;
    let groups = groups_at(&fixture, offset);
    let records = rollback::save_target_offsets(&fixture.image, &[id], &groups, time_at(0).wall);
    commit_records(&mut fixture, records);
    replace_mirror(&mut fixture, &mirror());
    (fixture.replicas, fixture.copier) = (Default::default(), MirrorCopier::new(&mirror()));
    fixture.follow(&fixture.source.catalog());
    fixture
}

fn restore_action(fixture: &mut MirrorFixture) -> RestoreAction {
    let reports = &fixture.reports();
    let groups = &SortedMap::new();
    let target = TargetOffsets { image: &fixture.image, mirror: MIRROR_NAME, reports, groups };
    rollback::plan_restore(target, Some(&[])).remove(0).action
}

#[test]
fn a_saved_offset_waits_for_its_records() {
    let mut fixture = rolled_back_at(20);
    assert_eq!(restore_action(&mut fixture), RestoreAction::Wait);
    fixture.run(500);
    let RestoreAction::Commit(commit) = restore_action(&mut fixture) else { panic!("nothing to commit") };
    assert_eq!((commit.is_share, commit.offsets), (true, vec![(fixture.id(0), Offset(20), String::new())]));
}

#[test]
fn a_saved_offset_beyond_the_source_is_discarded() {
    let mut fixture = rolled_back_at(31);
    fixture.run(500);
    assert!(matches!(restore_action(&mut fixture), RestoreAction::Discard(_)));
}

#[test]
fn the_higher_offset_wins_if_none_was_recorded_at_the_source() {
    let mut fixture = rolled_back_at(20);
    fixture.run(500);
    let reports = &fixture.reports();
    let target =
        TargetOffsets { image: &fixture.image, mirror: MIRROR_NAME, reports, groups: &SortedMap::new() };
    for (offset, is_restored) in [(Offset(5), true), (Offset(25), false)] {
        let offsets = vec![SourceOffset {
            topic: TOPIC.to_owned(),
            partition: PartitionIndex(0),
            offset,
            metadata: String::new(),
        }];
        let group = SourceGroup { id: "workers".to_owned(), offsets, ..SourceGroup::default() };
        let action = rollback::plan_restore(target, Some(&[group])).remove(0).action;
        assert_eq!(matches!(action, RestoreAction::Commit(_)), is_restored, "{action:?}");
    }
}

#[test]
fn attach_and_failover_cancel_a_pending_restore() {
    let image = rolled_back_at(20).image;
    let pending = saved_offsets::findings(&image, MIRROR_NAME, FindingVerdict::Pending).remove(0);
    assert!(
        pending
            .after_failover()
            .to_string()
            .contains("a failover discards them. They were 20 in partition 0.")
    );
    let group = SourceGroup { id: "workers".to_owned(), ..SourceGroup::default() };
    assert_eq!(saved_offsets::pending_replacements(&image, &all_topics(), &group)[0].from, Some(20));
    let image = image.replayed(&saved_offsets::discard_attached(&image, &all_topics(), &[group.id]));
    assert_eq!(image.mirrors().history().all_offsets().count(), 0);
}

#[test]
fn the_deletion_and_the_next_copy_report_unsaved_offsets() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    let records =
        rollback::record_unsaved_offsets(&fixture.image, &[fixture.id(0).topic_id], time_at(0).wall);
    commit_records(&mut fixture, records);
    assert!(plan::history_notes(&fixture.image, MIRROR_NAME)[1].contains("no offsets are saved"));
    replace_mirror(&mut fixture, &mirror());
    fixture.replicas = Default::default();
    fixture.follow(&fixture.source.catalog());
    let findings = saved_offsets::findings(&fixture.image, MIRROR_NAME, FindingVerdict::Pending);
    assert!(findings[0].to_string().contains("are lost"));
    assert!(findings[0].decision().is_some());
}

#[test]
fn saved_offsets_can_be_forgotten_under_a_mirror() {
    let mut fixture = rolled_back_at(20);
    assert!(saved_offsets::forget_group(&fixture.image, CLUSTER, "other").is_err());
    fixture.commit(saved_offsets::forget_group(&fixture.image, CLUSTER, "workers"));
    assert_eq!(fixture.image.mirrors().history().target_offsets().count(), 0);
}

#[test]
fn attach_discards_the_saved_offsets_of_later_stages() {
    let mut fixture = rolled_back_at(20);
    replace_mirror(&mut fixture, &mirror());
    assert_eq!(
        saved_offsets::discard_attached(&fixture.image, &all_topics(), &["workers".to_owned()]).len(),
        1
    );
}

#[test]
fn a_deletion_mentions_neither_an_empty_history_nor_commands_for_the_mirror() {
    let fixture = MirrorFixture::new(source_with_batches(1, 0));
    assert!(plan::history_notes(&fixture.image, MIRROR_NAME).is_empty());
    let finding = MirrorFinding::new(FindingVerdict::Note, "It lags. Run `highwater mirror status old`.");
    assert_eq!(finding.after_deletion().to_string(), "It lags.");
}

#[test]
fn a_commit_before_the_recorded_restore_needs_a_decision() {
    for offset in [10, 20, 30] {
        let mut fixture = rolled_back_at(20);
        fixture.run(500);
        let reports = &fixture.reports();
        let groups = &groups_at(&fixture, offset);
        let target = TargetOffsets { image: &fixture.image, mirror: MIRROR_NAME, reports, groups };
        let restore = rollback::plan_restore(target, Some(&[])).remove(0);
        let state = if let RestoreAction::Discard(state) = restore.action {
            state
        } else {
            SavedOffsetsState::Restored
        };
        let image = fixture.image.replayed(restore.complete(&fixture.image, state).as_slice());
        let findings =
            saved_offsets::findings_for_groups(&image, MIRROR_NAME, FindingVerdict::Pending, groups);
        assert!(findings[0].decision().is_some(), "at offset {offset}");
    }
}

#[test]
fn a_rehearsal_leaves_no_lost_offsets_once_the_group_follows_the_source() {
    let mut fixture = rolled_back_at(20);
    let rehearsal =
        SourceRecord::Rule(CLUSTER.to_owned(), CopiedRule::FailedOverName(TOPIC.to_owned()), true);
    commit_records(&mut fixture, vec![Record::Mirror(MirrorRecord::Source(Box::new(rehearsal)))]);
    let reports = &fixture.reports();
    let target =
        TargetOffsets { image: &fixture.image, mirror: MIRROR_NAME, reports, groups: &SortedMap::new() };
    let restore = rollback::plan_restore(target, Some(&[])).remove(0);
    let image =
        &fixture.image.replayed(restore.complete(&fixture.image, SavedOffsetsState::Unusable).as_slice());
    assert!(saved_offsets::discard_reverted(TargetOffsets { image, ..target }).is_empty());
    let mut groups = groups_at(&fixture, 5);
    groups.get_mut("workers").unwrap().topics.get_mut(&fixture.id(0).topic_id).unwrap().is_active_locally =
        false;
    let image =
        image.replayed(&saved_offsets::discard_reverted(TargetOffsets { image, groups: &groups, ..target }));
    assert!(saved_offsets::findings(&image, MIRROR_NAME, FindingVerdict::Pending).is_empty());
}

#[test]
fn offsets_beyond_the_size_limit_are_reported_as_unsaved() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 10));
    let id = fixture.id(0).topic_id;
    let mut groups = groups_at(&fixture, 5);
    let offsets = &mut groups.get_mut("workers").unwrap().topics.get_mut(&id).unwrap().offsets;
    offsets.insert(PartitionIndex(0), (Offset(5), "x".repeat(5 << 20)));
    // A deletion saves the offsets twice.
    for _ in 0..2 {
        let records = rollback::save_target_offsets(&fixture.image, &[id], &groups, time_at(0).wall);
        commit_records(&mut fixture, records);
        assert!(fixture.image.mirrors().history().has_unsaved_offsets(CLUSTER, TOPIC));
    }
}
