//! Tests the share coordinator: which partition leader may write a share partition's state, and which state the
//! next leader loads.

use highwater_core::coordinator::group::ResumedLog;
use highwater_core::coordinator::share_state::{
    OwnerEpoch, PersistedShareState, ShareKey, ShareStateCoordinator, ShareStateReply, ShareStateRequest,
};
use highwater_core::coordinator::{
    Coordinator, CoordinatorLogEntry, CoordinatorRecord, CoordinatorShard, ShardConfig, ShardEffect,
    ShardInput,
};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, Token, TopicId, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::share::{ShareStateWrite, StateRevision, StateWindow, StoredRecordState, StoredRun};
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Now, Timestamp};
use highwater_protocol::ErrorCode;

/// The share coordinator of one state partition under test, with an in-memory log that commits every append
/// immediately.
struct ShareStateHarness {
    shard: CoordinatorShard<ShareStateCoordinator>,
    log: Vec<CoordinatorRecord>,
}

impl ShareStateHarness {
    fn new() -> Self {
        Self { shard: CoordinatorShard::new(ShareStateCoordinator, ShardConfig::default()), log: Vec::new() }
            .elected(1)
    }

    /// Makes the share coordinator the leader of its partition in leader epoch `epoch`, so that it reloads its
    /// state from the log.
    fn elected(mut self, epoch: i32) -> Self {
        self.input(ShardInput::Leadership(Some(LeaderEpoch(epoch))));
        self
    }

    fn send_request(&mut self, request: ShareStateRequest) -> ShareStateReply {
        let replies = self.input(ShardInput::Request { token: Token(1), request });
        let [reply] = <[_; 1]>::try_from(replies).expect("exactly one reply");
        let mut replayed = SortedMap::new();
        for record in self.compacted() {
            assert_eq!(
                ShareStateCoordinator::replay(&mut replayed, CoordinatorLogEntry::non_transactional(record)),
                Ok(())
            );
        }
        assert_eq!(
            self.shard.durable(),
            Some(&replayed),
            "replaying the compacted log gives the same state (O24)"
        );
        reply
    }

    /// Returns the newest record of each key, in log order.
    fn compacted(&self) -> impl Iterator<Item = &CoordinatorRecord> {
        let is_newest = |(index, record): &(usize, &CoordinatorRecord)| {
            !self.log[index + 1..].iter().any(|new| new.key == record.key)
        };
        self.log.iter().enumerate().filter(is_newest).map(|(_, record)| record)
    }

    fn input(&mut self, input: ShardInput<ShareStateCoordinator>) -> Vec<ShareStateReply> {
        let (mut out, mut replies) = (Outbox::new(), Vec::new());
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            self.shard.handle(Now::default(), input, &mut out);
            for effect in out.drain() {
                match effect {
                    ShardEffect::Load { load } => {
                        let end = Offset(self.log.len() as i64);
                        inputs.extend([
                            ShardInput::LoadFinished { load, end },
                            ShardInput::Load {
                                load,
                                records: self
                                    .log
                                    .iter()
                                    .cloned()
                                    .map(CoordinatorLogEntry::non_transactional)
                                    .collect(),
                            },
                        ]);
                    }
                    ShardEffect::SendMarkers(..) => panic!("the share coordinator has no transactions"),
                    ShardEffect::Append { id, records, .. } => {
                        self.log.extend(records);
                        let end = Offset(self.log.len() as i64);
                        inputs.extend([ShardInput::HighWatermark(end), ShardInput::Appended { id, end }]);
                    }
                    ShardEffect::Reply { reply, .. } => replies.push(reply),
                    ShardEffect::Event(never) => match never {},
                    ShardEffect::ReplayFailed(error) => panic!("{error:?}"),
                }
            }
        }
        self.shard.assert_invariants();
        replies
    }

    fn claim(&mut self, epoch: i32) -> Result<PersistedShareState, ErrorCode> {
        self.claim_partition(key("g"), LeaderEpoch(epoch), 4)
    }

    fn claim_partition(
        &mut self,
        key: ShareKey,
        leader_epoch: LeaderEpoch,
        partitions: i32,
    ) -> Result<PersistedShareState, ErrorCode> {
        match self.send_request(ShareStateRequest::ClaimResolved { key, leader_epoch, partitions }) {
            ShareStateReply::Claimed(result) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Takes ownership of the state of share group `g` in `partition`, as a new partition leader does, and
    /// returns the group's start offset there. `topic` fills the bytes of the topic id, and `partitions` is the
    /// topic's partition count. `None` means that the group's offset reset setting determines the start.
    fn start_offset(&mut self, topic: u8, partition: i32, partitions: i32) -> Option<Offset> {
        let persisted = self.claim_partition(key_of(topic, partition), LeaderEpoch(0), partitions);
        persisted.expect("the partition has no other owner").state().map(|state| state.start)
    }

    fn write(
        &mut self,
        owner_epoch: OwnerEpoch,
        revision: u64,
        windows: &[i64],
        removed: &[i64],
    ) -> Result<StateRevision, ErrorCode> {
        let run = StoredRun { records: 5, state: StoredRecordState::Done, deliveries: revision as u16 };
        let window = |index: &i64| StateWindow { index: *index, skipped: 0, runs: vec![run] };
        let update = ShareStateWrite {
            revision: StateRevision(revision),
            start: Offset(revision as i64),
            windows: windows.iter().map(window).collect(),
            removed: removed.to_vec(),
        };
        match self.send_request(ShareStateRequest::Write { key: key("g"), owner_epoch, update }) {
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
fn a_new_leader_loads_the_state_of_its_predecessor() {
    let mut harness = ShareStateHarness::new();
    let first = harness.claim(4).expect("the partition has no owner");
    assert_eq!((first.owner_epoch, first.state()), (OwnerEpoch(1), None));
    assert_eq!(harness.write(first.owner_epoch, 1, &[0, 1], &[]), Ok(StateRevision(1)));
    assert_eq!(harness.write(first.owner_epoch, 2, &[1, 2], &[0]), Ok(StateRevision(2)));
    let mut harness = harness.elected(2);
    let second = harness.claim(5).expect("the leader epoch is newer");
    let state = second.state().expect("the state was written");
    assert_eq!(
        (second.owner_epoch, state.revision, state.start),
        (OwnerEpoch(2), StateRevision(2), Offset(2))
    );
    let windows = state.windows.iter().map(|window| (window.index, window.runs[0].deliveries));
    assert_eq!(windows.collect::<Vec<_>>(), [(1, 2), (2, 2)]);
}

#[test]
fn only_the_latest_owner_can_write() {
    let mut harness = ShareStateHarness::new();
    let first = harness.claim(4).expect("the partition has no owner").owner_epoch;
    assert_eq!(harness.write(first, 1, &[0], &[]), Ok(StateRevision(1)));
    let second = harness.claim(4).expect("the same leader can claim again").owner_epoch;
    assert_eq!(harness.write(first, 2, &[0], &[]), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(harness.claim(3), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(harness.write(second, 2, &[0], &[]), Ok(StateRevision(2)));
    let end = harness.log.len();
    assert_eq!(
        harness.write(second, 2, &[0], &[]),
        Ok(StateRevision(2)),
        "a retry after a lost reply succeeds"
    );
    assert_eq!(harness.log.len(), end);
    assert_eq!(harness.write(second, 4, &[0], &[]), Err(ErrorCode::InvalidRequest), "a revision was skipped");
}

#[test]
fn resetting_or_deleting_a_group_fences_the_owner() {
    let mut harness = ShareStateHarness::new();
    let owner = harness.claim(4).expect("the partition has no owner").owner_epoch;
    assert_eq!(harness.write(owner, 1, &[0, 1], &[]), Ok(StateRevision(1)));
    let reset = ShareStateRequest::Reset { key: key("g"), start: Offset(100) };
    assert_eq!(harness.send_request(reset), ShareStateReply::Done(Ok(())));
    assert_eq!(harness.write(owner, 2, &[0], &[]), Err(ErrorCode::FencedStateEpoch));
    let persisted = harness.claim(4).expect("the leader can claim again");
    let state = persisted.state().expect("the reset stored a start offset");
    assert_eq!((state.start, state.windows.len()), (Offset(100), 0));
    let deleted = ShareStateRequest::Delete { group_id: "g".to_owned(), topics: None };
    assert_eq!(harness.send_request(deleted), ShareStateReply::Done(Ok(())));
    assert_eq!(harness.write(persisted.owner_epoch, 3, &[0], &[]), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(harness.claim(4).expect("a new group of that name").state(), None);
    let topics_deleted = ShareStateRequest::TopicsDeleted(vec![TopicId([7; 16])]);
    assert_eq!(harness.send_request(topics_deleted), ShareStateReply::Done(Ok(())));
    assert_eq!(harness.shard.durable().map(SortedMap::len), Some(0));
}

/// SH-06: a group that already consumes a topic must not miss records of a partition that is added later.
#[test]
pub(crate) fn a_partition_added_later_is_read_from_its_first_record() {
    let mut harness = ShareStateHarness::new();
    assert_eq!(harness.start_offset(7, 1, 3), None, "the group is new");
    assert_eq!(harness.start_offset(7, 3, 4), Some(Offset::ZERO), "the partition was added afterwards");
    let mut harness = harness.elected(2);
    assert_eq!(harness.start_offset(7, 0, 4), None, "the partition existed, but its leader claimed it late");
    assert_eq!(harness.start_offset(7, 0, 4), None, "that leader died before it wrote anything");
    assert_eq!(
        harness.start_offset(7, 4, 5),
        Some(Offset::ZERO),
        "the partition was added while the group was idle"
    );
    assert_eq!(harness.start_offset(8, 0, 1), None, "the topic was recreated with another id");
}

#[test]
fn a_group_whose_topic_state_was_deleted_starts_like_a_new_group() {
    let mut harness = ShareStateHarness::new();
    assert_eq!(harness.start_offset(7, 0, 2), None);
    let topics = Some(vec![TopicId([7; 16])]);
    let deleted = ShareStateRequest::Delete { group_id: "g".to_owned(), topics };
    assert_eq!(harness.send_request(deleted), ShareStateReply::Done(Ok(())));
    assert_eq!(
        (harness.start_offset(7, 2, 3), harness.start_offset(7, 1, 3), harness.start_offset(7, 0, 3)),
        (None, None, None)
    );
}

/// As in Kafka, resetting a group's offset in one partition makes the group a consumer of the topic, so its
/// other partitions start at their first record.
#[test]
fn an_offset_reset_makes_the_group_a_consumer_of_the_topic() {
    let mut harness = ShareStateHarness::new();
    let reset = ShareStateRequest::Reset { key: key_of(7, 0), start: Offset(100) };
    assert_eq!(harness.send_request(reset), ShareStateReply::Done(Ok(())));
    assert_eq!(
        (harness.start_offset(7, 0, 2), harness.start_offset(7, 1, 2)),
        (Some(Offset(100)), Some(Offset::ZERO))
    );
}

/// Loads the state record of group `g` and partition 0 in the format of the first release with share groups,
/// which did not record the expected partitions of a topic. The group must still count as a consumer of the
/// topic, so that partition 1 starts at its first record.
#[test]
fn a_group_stored_by_the_first_release_counts_as_a_consumer_of_its_topics() {
    let mut harness = ShareStateHarness::new();
    let key = [&[0, 1, 1, b'g'][..], &[7; 16], &[0]].concat();
    let (owner, epoch, revision, start) = (1, 4 << 1, 1, [0xc8, 1]);
    let value = [&[0, owner, epoch, 1, revision][..], &start].concat();
    harness.log.push(CoordinatorRecord { key: key.into(), value: Some(value.into()) });
    let mut harness = harness.elected(2);
    assert_eq!(harness.start_offset(7, 1, 2), Some(Offset::ZERO));
    let persisted =
        harness.claim_partition(key_of(7, 0), LeaderEpoch(4), 2).expect("the leader epoch is unchanged");
    assert_eq!(
        (persisted.owner_epoch, persisted.state().map(|state| state.start)),
        (OwnerEpoch(2), Some(Offset(100)))
    );
}

#[test]
fn a_rewind_truncates_only_the_state_of_earlier_leaders() {
    for (resumed_epoch, start, windows) in [(5, 0, 0), (4, 1, 1)] {
        let mut harness = ShareStateHarness::new();
        let owner = harness.claim(4).unwrap().owner_epoch;
        harness.write(owner, 1, &[0], &[]).unwrap();
        let log = ResumedLog {
            partition: key("g").partition,
            end: Offset::ZERO,
            resumed_at: Timestamp(0),
            leader_epoch: LeaderEpoch(resumed_epoch),
        };
        assert_eq!(harness.send_request(ShareStateRequest::Rewind(vec![log])), ShareStateReply::Done(Ok(())));
        let state = harness.claim(5).unwrap().state().unwrap();
        assert_eq!((state.start, state.windows.len()), (Offset(start), windows));
    }
}
