//! Tests the share coordinator: which partition leader may write a share partition's state, and which state the
//! next leader loads.

use highwater_core::coordinator::share_state::{
    Kept, Owner, ShareKey, ShareStateCoordinator, ShareStateReply, ShareStateRequest,
};
use highwater_core::coordinator::{
    Coordinator, CoordinatorShard, Effect, Input, Logged, Record, ShardConfig,
};
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, Token, TopicId, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::share::{Revision, Store, StoredFate, StoredRun, Window};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;

/// A share coordinator shard under test, with an in-memory log that commits every append immediately.
struct World {
    shard: CoordinatorShard<ShareStateCoordinator>,
    log: Vec<Record>,
}

impl World {
    fn new() -> Self {
        Self { shard: CoordinatorShard::new(ShareStateCoordinator, ShardConfig::default()), log: Vec::new() }
            .led(1)
    }

    /// Makes the shard leader in `epoch`, which reloads its state from the log.
    fn led(mut self, epoch: i32) -> Self {
        self.input(Input::Leads(Some(LeaderEpoch(epoch))));
        self
    }

    fn ask(&mut self, request: ShareStateRequest) -> ShareStateReply {
        let replies = self.input(Input::Request { token: Token(1), request });
        let [reply] = <[_; 1]>::try_from(replies).expect("exactly one reply");
        let mut replayed = SortedMap::new();
        for record in self.compacted() {
            assert_eq!(ShareStateCoordinator::replay(&mut replayed, Logged::plain(record)), Ok(()));
        }
        assert_eq!(
            self.shard.durable(),
            Some(&replayed),
            "replaying the compacted log gives the same state (O24)"
        );
        reply
    }

    /// Returns the newest record of each key, in log order.
    fn compacted(&self) -> impl Iterator<Item = &Record> {
        let is_newest =
            |(at, record): &(usize, &Record)| !self.log[at + 1..].iter().any(|new| new.key == record.key);
        self.log.iter().enumerate().filter(is_newest).map(|(_, record)| record)
    }

    fn input(&mut self, input: Input<ShareStateCoordinator>) -> Vec<ShareStateReply> {
        let (mut out, mut replies) = (Outbox::new(), Vec::new());
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            self.shard.handle(Now::default(), input, &mut out);
            for effect in out.drain() {
                match effect {
                    Effect::Load { load } => {
                        let end = Offset(self.log.len() as i64);
                        inputs.extend([
                            Input::LoadFinished { load, end },
                            Input::Load {
                                load,
                                records: self.log.iter().cloned().map(Logged::plain).collect(),
                            },
                        ]);
                    }
                    Effect::Markers(..) => panic!("the share coordinator has no transactions"),
                    Effect::Append { id, records, .. } => {
                        self.log.extend(records);
                        let end = Offset(self.log.len() as i64);
                        inputs.extend([Input::HighWatermark(end), Input::Appended { id, end }]);
                    }
                    Effect::Reply { reply, .. } => replies.push(reply),
                    Effect::Event(never) => match never {},
                    Effect::ReplayFailed(error) => panic!("{error:?}"),
                }
            }
        }
        self.shard.assert_invariants();
        replies
    }

    fn claim(&mut self, epoch: i32) -> Result<Kept, ErrorCode> {
        self.claim_of(key("g"), LeaderEpoch(epoch), 4)
    }

    fn claim_of(
        &mut self,
        key: ShareKey,
        leader_epoch: LeaderEpoch,
        partitions: i32,
    ) -> Result<Kept, ErrorCode> {
        match self.ask(ShareStateRequest::ClaimKnown { key, leader_epoch, partitions }) {
            ShareStateReply::Claimed(result) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Claims a partition of a topic that has `partitions` partitions, and returns the group's start offset
    /// there. `None` means that the group's offset reset setting determines the start.
    fn begins(&mut self, topic: u8, partition: i32, partitions: i32) -> Option<Offset> {
        let kept = self.claim_of(key_of(topic, partition), LeaderEpoch(0), partitions);
        kept.expect("the partition has no other owner").state().map(|state| state.start)
    }

    fn write(
        &mut self,
        owner: Owner,
        revision: u64,
        windows: &[i64],
        removed: &[i64],
    ) -> Result<Revision, ErrorCode> {
        let run = StoredRun { records: 5, fate: StoredFate::Done, deliveries: revision as u16 };
        let window = |index: &i64| Window { index: *index, skipped: 0, runs: vec![run] };
        let store = Store {
            revision: Revision(revision),
            start: Offset(revision as i64),
            windows: windows.iter().map(window).collect(),
            removed: removed.to_vec(),
        };
        match self.ask(ShareStateRequest::Write { key: key("g"), owner, store }) {
            ShareStateReply::Written(result) => result,
            other => panic!("{other:?}"),
        }
    }
}

fn key(group: &str) -> ShareKey {
    let partition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(3) };
    ShareKey { group_id: group.to_owned(), partition }
}

fn key_of(topic: u8, partition: i32) -> ShareKey {
    let partition = TopicPartition { topic_id: TopicId([topic; 16]), partition: PartitionIndex(partition) };
    ShareKey { group_id: "g".to_owned(), partition }
}

#[test]
fn a_leader_finds_what_the_one_before_it_wrote() {
    let mut world = World::new();
    let first = world.claim(4).expect("the partition has no owner");
    assert_eq!((first.owner, first.state()), (Owner(1), None));
    assert_eq!(world.write(first.owner, 1, &[0, 1], &[]), Ok(Revision(1)));
    assert_eq!(world.write(first.owner, 2, &[1, 2], &[0]), Ok(Revision(2)));
    let mut world = world.led(2);
    let second = world.claim(5).expect("the leader epoch is newer");
    let state = second.state().expect("the state was written");
    assert_eq!((second.owner, state.revision, state.start), (Owner(2), Revision(2), Offset(2)));
    let windows = state.windows.iter().map(|window| (window.index, window.runs[0].deliveries));
    assert_eq!(windows.collect::<Vec<_>>(), [(1, 2), (2, 2)]);
}

#[test]
fn only_the_last_who_claimed_writes() {
    let mut world = World::new();
    let first = world.claim(4).expect("the partition has no owner").owner;
    assert_eq!(world.write(first, 1, &[0], &[]), Ok(Revision(1)));
    let again = world.claim(4).expect("the same leader can claim again").owner;
    assert_eq!(world.write(first, 2, &[0], &[]), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(world.claim(3), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(world.write(again, 2, &[0], &[]), Ok(Revision(2)));
    let end = world.log.len();
    assert_eq!(world.write(again, 2, &[0], &[]), Ok(Revision(2)), "a retry after a lost reply succeeds");
    assert_eq!(world.log.len(), end);
    assert_eq!(world.write(again, 4, &[0], &[]), Err(ErrorCode::InvalidRequest), "a revision was skipped");
}

#[test]
fn a_group_that_is_moved_or_deleted_is_no_longer_its_leaders() {
    let mut world = World::new();
    let owner = world.claim(4).expect("the partition has no owner").owner;
    assert_eq!(world.write(owner, 1, &[0, 1], &[]), Ok(Revision(1)));
    let moved = ShareStateRequest::Reset { key: key("g"), start: Offset(100) };
    assert_eq!(world.ask(moved), ShareStateReply::Done(Ok(())));
    assert_eq!(world.write(owner, 2, &[0], &[]), Err(ErrorCode::FencedStateEpoch));
    let kept = world.claim(4).expect("the leader can claim again");
    let state = kept.state().expect("the reset stored a start offset");
    assert_eq!((state.start, state.windows.len()), (Offset(100), 0));
    let deleted = ShareStateRequest::Delete { group_id: "g".to_owned(), topics: None };
    assert_eq!(world.ask(deleted), ShareStateReply::Done(Ok(())));
    assert_eq!(world.write(kept.owner, 3, &[0], &[]), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(world.claim(4).expect("a new group of that name").state(), None);
    let gone = ShareStateRequest::TopicsDeleted(vec![TopicId([7; 16])]);
    assert_eq!(world.ask(gone), ShareStateReply::Done(Ok(())));
    assert_eq!(world.shard.durable().map(SortedMap::len), Some(0));
}

/// SH-06: a group that already consumes a topic must not miss records of a partition that is added later.
#[test]
pub(crate) fn a_partition_that_comes_later_is_read_from_its_first_record() {
    let mut world = World::new();
    assert_eq!(world.begins(7, 1, 3), None, "the group is new");
    assert_eq!(world.begins(7, 3, 4), Some(Offset::ZERO), "the partition was added afterwards");
    let mut world = world.led(2);
    assert_eq!(world.begins(7, 0, 4), None, "the partition existed, but its leader claimed it late");
    assert_eq!(world.begins(7, 0, 4), None, "that leader died before it wrote anything");
    assert_eq!(world.begins(7, 4, 5), Some(Offset::ZERO), "the partition was added while the group was idle");
    assert_eq!(world.begins(8, 0, 1), None, "the topic was recreated with another id");
}

#[test]
fn a_group_that_has_forgotten_a_topic_begins_like_a_new_one() {
    let mut world = World::new();
    assert_eq!(world.begins(7, 0, 2), None);
    let topics = Some(vec![TopicId([7; 16])]);
    let deleted = ShareStateRequest::Delete { group_id: "g".to_owned(), topics };
    assert_eq!(world.ask(deleted), ShareStateReply::Done(Ok(())));
    assert_eq!((world.begins(7, 2, 3), world.begins(7, 1, 3), world.begins(7, 0, 3)), (None, None, None));
}

/// As in Kafka, resetting a group's offset in one partition makes the group a consumer of the topic, so its
/// other partitions start at their first record.
#[test]
fn a_group_that_was_moved_works_on_the_topic() {
    let mut world = World::new();
    let moved = ShareStateRequest::Reset { key: key_of(7, 0), start: Offset(100) };
    assert_eq!(world.ask(moved), ShareStateReply::Done(Ok(())));
    assert_eq!((world.begins(7, 0, 2), world.begins(7, 1, 2)), (Some(Offset(100)), Some(Offset::ZERO)));
}

/// Loads the head record of group `g` and partition 0 in the format of the first release with share groups,
/// which did not record the expected partitions. The group must still count as a consumer of the topic.
#[test]
fn a_group_of_the_first_release_works_on_its_topics() {
    let mut world = World::new();
    let key = [&[0, 1, 1, b'g'][..], &[7; 16], &[0]].concat();
    let (owner, epoch, revision, start) = (1, 4 << 1, 1, [0xc8, 1]);
    let value = [&[0, owner, epoch, 1, revision][..], &start].concat();
    world.log.push(Record { key: key.into(), value: Some(value.into()) });
    let mut world = world.led(2);
    assert_eq!(world.begins(7, 1, 2), Some(Offset::ZERO));
    let known = world.claim_of(key_of(7, 0), LeaderEpoch(4), 2).expect("the leader epoch is unchanged");
    assert_eq!((known.owner, known.state().map(|state| state.start)), (Owner(2), Some(Offset(100))));
}
