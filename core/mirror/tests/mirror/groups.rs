//! Tests of the comparison of one group's offsets in source and target.

use crate::copying::{copied, source};
use crate::following::add;
use crate::source::TOPIC;
use crate::world::{NAME, World, all};
use highwater_core::coordinator::group::{HeldGroup, HeldTopic};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::metadata::{MirrorRecord, Record};
use highwater_core::sorted::SortedMap;
use highwater_mirror::finding::Verdict;
use highwater_mirror::offsets::{Here, Movements, SourceGroup, SourceOffset};
use highwater_mirror::plan;

const GROUP: &str = "billing";

struct Both {
    world: World,
    movements: Movements,
    works_here: bool,
    has_members_there: bool,
}

impl Both {
    /// Creates a fixture whose mirror has copied 30 records. `is_active_in_target` indicates whether the group
    /// consumes in the target.
    fn new(works_here: bool) -> Self {
        Self {
            world: copied(source(1, 10)),
            movements: Movements::default(),
            works_here,
            has_members_there: false,
        }
    }

    fn sides(
        &self,
        theirs: Option<i64>,
        ours: Option<i64>,
    ) -> ([SourceGroup; 1], SortedMap<String, HeldGroup>) {
        let partition = PartitionIndex(0);
        let offset = |offset| SourceOffset {
            topic: TOPIC.to_owned(),
            partition,
            offset: Offset(offset),
            metadata: String::new(),
        };
        let offsets = ours.map(|offset| (partition, (Offset(offset), String::new()))).into_iter().collect();
        let topics = [(self.world.id(0).topic_id, HeldTopic { works_here: self.works_here, offsets })]
            .into_iter()
            .collect();
        let held = HeldGroup { id: GROUP.to_owned(), topics, ..HeldGroup::default() };
        let group = SourceGroup {
            id: GROUP.to_owned(),
            has_members: self.has_members_there,
            offsets: Vec::from_iter(theirs.map(offset)),
            ..SourceGroup::default()
        };
        ([group], [(GROUP.to_owned(), held)].into_iter().collect())
    }

    /// Runs one comparison with the given committed offsets. Returns the offset to commit in the target and the
    /// most severe verdict, if any.
    fn compare(&mut self, theirs: Option<i64>, ours: Option<i64>) -> (Option<i64>, Option<Verdict>) {
        let ((groups, held), reports) = (self.sides(theirs, ours), self.world.reports());
        let here = Here { image: &self.world.image, mirror: NAME, reports: &reports, held: &held };
        let compared = here.compare(&groups, &mut self.movements);
        add(&mut self.world, vec![Record::Mirror(MirrorRecord::Doubts(NAME.to_owned(), compared.doubts))]);
        (
            compared.changes.first().map(|it| it.offsets[0].1.0),
            compared.findings.iter().map(|it| it.verdict).max(),
        )
    }

    fn attach(&mut self, theirs: i64, ours: i64) -> Option<i64> {
        let (([group], held), reports) = (self.sides(Some(theirs), Some(ours)), self.world.reports());
        let here = Here { image: &self.world.image, mirror: NAME, reports: &reports, held: &held };
        here.attachment(&group).unwrap().offsets.first().map(|(_, offset, _)| offset.0)
    }

    fn promote(&mut self) {
        let (reports, world) = (self.world.reports(), &mut self.world);
        world.commit(plan::begin_promotion(&world.image, &all(), false));
        assert!(
            world
                .commit(plan::promote(&world.image, &[(world.id(0).topic_id, world.source.ends())], &reports))
                .is_empty()
        );
    }
}

#[test]
fn an_offset_follows_both_ways_and_goes_with_that_of_the_source_until_the_promotion() {
    let mut both = Both::new(false);
    assert_eq!(both.compare(Some(7), None), (Some(7), None));
    assert_eq!(both.compare(Some(7), Some(7)), (None, None));
    assert_eq!(both.compare(Some(2), Some(7)), (Some(2), None));
    assert_eq!(both.compare(None, Some(2)), (Some(-1), None));
    both.promote();
    assert_eq!(both.compare(None, Some(2)), (None, None));
}

#[test]
fn nothing_is_removed_or_called_equal_while_the_partition_is_not_copied() {
    let mut both = Both::new(false);
    both.world.source.is_away = true;
    both.world.run(100);
    assert_eq!(both.compare(None, Some(2)), (None, Some(Verdict::Pending)));
    both.world.commit(plan::pause(&both.world.image, &all()));
    assert_eq!(both.compare(Some(4), Some(2)), (None, Some(Verdict::Differs)));
    assert_eq!(both.compare(Some(2), Some(2)), (None, None));
}

#[test]
fn a_group_that_has_moved_differs_only_while_it_is_behind() {
    let mut both = Both::new(true);
    assert_eq!(both.compare(Some(9), Some(5)), (None, Some(Verdict::Differs)));
    assert_eq!(both.compare(Some(9), Some(6)), (None, Some(Verdict::Pending)));
    assert_eq!(both.compare(Some(9), Some(12)), (None, Some(Verdict::Note)));
    assert_eq!(both.attach(9, 12), Some(9));
    both.promote();
    assert_eq!(both.attach(9, 40), None, "the group has migrated permanently");
}

#[test]
fn a_trial_that_has_read_ahead_is_named_once_the_source_moves_also_by_the_next_controller() {
    let mut both = Both::new(true);
    assert_eq!(both.compare(Some(3), Some(30)), (None, Some(Verdict::Note)));
    assert_eq!(both.compare(Some(9), Some(30)), (None, Some(Verdict::Differs)));
    both.movements = Movements::default();
    assert_eq!(both.compare(Some(9), Some(30)), (None, Some(Verdict::Differs)));
    assert_eq!(both.compare(Some(30), Some(30)), (None, None));
}

#[test]
fn a_second_trial_does_not_settle_a_return_but_a_reset_does() {
    let mut both = Both::new(true);
    assert_eq!(both.compare(None, Some(20)).1, None);
    assert_eq!(both.compare(Some(9), Some(20)).1, Some(Verdict::Differs));
    assert_eq!(both.compare(Some(9), Some(25)).1, Some(Verdict::Differs));
    assert_eq!(both.compare(Some(9), Some(10)).1, Some(Verdict::Note));
}

#[test]
fn commits_on_both_sides_between_two_rounds_differ_until_the_group_goes_on_only_here() {
    let mut both = Both::new(false);
    both.compare(Some(3), Some(3));
    both.works_here = true;
    for _ in 0..2 {
        assert_eq!(both.compare(Some(9), Some(20)).1, Some(Verdict::Differs));
    }
    assert_eq!(both.compare(Some(9), Some(25)).1, Some(Verdict::Note));
    assert_eq!(both.compare(None, Some(25)).1, None);
    assert_eq!(both.compare(Some(9), Some(25)).1, Some(Verdict::Note), "the source offset was only hidden");
}

#[test]
fn a_group_that_is_ahead_here_and_has_members_only_at_the_source_differs() {
    let mut both = Both { has_members_there: true, ..Both::new(true) };
    both.promote();
    assert_eq!(both.compare(Some(3), Some(20)).1, Some(Verdict::Differs));
    assert_eq!(both.attach(3, 20), Some(3));
}
