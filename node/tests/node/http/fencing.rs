//! One short test for each guard of consumer instances and event streams. The simulator compiles this file too, and
//! checks that each test fails without its guard.

use highwater_core::batch::Record;
use highwater_core::client::consumer::Position;
use highwater_core::guard::Guard;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::time::Timestamp;
use highwater_rest::events::*;
use highwater_rest::instances::fencing::{self, InstanceIncarnation, LeaseStatus};
use highwater_rest::instances::{DeliveryOutcome, InstanceProgress, PollDecision};
use std::time::Duration;

const TOPIC: TopicId = TopicId([1; 16]);
const PARTITION: TopicPartition = TopicPartition { topic_id: TOPIC, partition: PartitionIndex(0) };

/// A test, and the guards without which it fails.
type Proof = (fn(), &'static [Guard]);

pub(crate) const PROOFS: &[Proof] = &[
    (a_successor_rejects_the_old_incarnation, &[Guard::InstanceIncarnation]),
    (an_unconfirmed_response_is_not_committed, &[Guard::InstanceResponseDelivered]),
    (overlapping_requests_acknowledge_nothing_and_do_not_starve, &[Guard::InstanceRequestOrder]),
    (a_paused_node_must_confirm_its_instances, &[Guard::InstanceLease]),
    (a_removed_member_loses_its_unfinished_records, &[Guard::InstanceOwnsRecords]),
    (a_fetch_must_continue_the_position, &[Guard::InstanceFetchContinues]),
    (offsets_do_not_apply_to_a_recreated_topic, &[Guard::HttpOffsetTopicId]),
    (a_changed_record_before_the_position_is_a_gap, &[Guard::StreamLogUnchanged]),
    (a_position_of_an_unknown_epoch_waits, &[Guard::StreamPositionEpoch]),
    (records_from_a_former_leader_are_ignored, &[Guard::StreamResponseEpoch]),
];

#[test]
fn stale_requests_responses_and_positions_are_fenced() {
    for (test, _) in PROOFS {
        test();
    }
}

const fn position(offset: i64) -> Position {
    Position { offset: Offset(offset), leader_epoch: LeaderEpoch::NONE }
}

/// Returns an instance whose first poll has read the offsets 0 to 9.
fn polling_instance() -> InstanceProgress {
    let mut progress = InstanceProgress::default();
    progress.assign(&[PARTITION].into_iter().collect());
    progress.partition_mut(PARTITION).unwrap().seek(position(0));
    poll_ten_records(&mut progress);
    progress
}

fn poll_ten_records(progress: &mut InstanceProgress) {
    progress.start_request();
    progress.finish_records();
    let start = progress.fetch_order()[0].1.offset;
    progress.stage(PARTITION, Some(start.plus(9)), position(start.0 + 10));
}

fn a_successor_rejects_the_old_incarnation() {
    let [old, new] = [1_u128, 2].map(|uuid| InstanceIncarnation::from_uuid(uuid.to_be_bytes()));
    assert!(new.accepts(Some(new)) && new.accepts(None));
    assert!(!new.accepts(Some(old)));
}

fn an_unconfirmed_response_is_not_committed() {
    let mut progress = polling_instance();
    progress.complete_delivery(DeliveryOutcome::Unconfirmed);
    assert_eq!(progress.delivered_offsets(), [(PARTITION, Offset(0))]);
}

fn overlapping_requests_acknowledge_nothing_and_do_not_starve() {
    let mut progress = polling_instance();
    assert_eq!(progress.decide_poll(2), PollDecision::Withhold);
    poll_ten_records(&mut progress);
    assert_eq!(progress.decide_poll(2), PollDecision::Withhold);
    poll_ten_records(&mut progress);
    assert_eq!(progress.decide_poll(1), PollDecision::Send);
    progress.complete_delivery(DeliveryOutcome::Confirmed);

    progress.start_request();
    progress.finish_records();
    assert_eq!(progress.delivered_offsets(), [(PARTITION, Offset(0))]);
    assert_eq!(progress.done_and_uncommitted(), []);
    progress.start_request();
    progress.finish_records();
    assert_eq!(progress.done_and_uncommitted(), [(PARTITION, Offset(10))]);
}

fn a_paused_node_must_confirm_its_instances() {
    let status = |age| LeaseStatus { has_lease: true, confirmation_age: Some(age) };
    assert!(status(Duration::ZERO).is_uninterrupted());
    assert!(!status(Duration::from_secs(10)).is_uninterrupted());
    assert!(!fencing::is_newer_than_loss(Duration::from_secs(10), Duration::from_secs(1)));
}

fn a_removed_member_loses_its_unfinished_records() {
    let mut progress = polling_instance();
    assert!(!progress.has_lost_unfinished_records());
    progress.lose_all();
    assert!(progress.has_lost_unfinished_records());
}

fn a_fetch_must_continue_the_position() {
    assert!(!fencing::is_fetch_current(position(10), position(0)));
    assert_eq!(fencing::position_after_divergence(position(10), Offset(-1)), None);
    assert_eq!(fencing::position_after_divergence(position(10), Offset(4)), Some(position(4)));
}

fn offsets_do_not_apply_to_a_recreated_topic() {
    let recreated = TopicId([2; 16]);
    let scope = |topic| IdScope::new("c", "t", topic, &PartitionSelection::default());
    let id = scope(TOPIC).encode_id(&StreamCursor::default());
    assert_eq!(scope(recreated).decode_id(&id, &[]), Ok(None));
    assert!(!fencing::is_same_topic(Some(TOPIC), recreated));
}

fn record(offset: i64, value: &'static str) -> Record {
    Record {
        offset: Offset(offset),
        timestamp: Timestamp(1),
        key: None,
        value: Some(value.into()),
        headers: Vec::new(),
    }
}

/// Opens a stream at `position` in leader epoch 1, after a fetch of `fetch_epoch` has returned two records.
fn first_step(position: StreamPosition, fetch_epoch: LeaderEpoch) -> StreamStep {
    let mut hub = StreamHub::new(PageCacheLimits { live_bytes: 1 << 20, backlog_bytes: 1 << 20 });
    hub.update_topic(
        TOPIC,
        &"t".into(),
        &[LeaderAndEpoch { leader: Some(BrokerId(1)), epoch: LeaderEpoch(1) }],
    );
    let source = |epoch| PartitionSource { topic: "t".into(), partition: PARTITION, epoch };
    hub.init_head(&source(LeaderEpoch(1)), Offset(0));
    let page = RecordPage::new(TOPIC, Offset(0), Offset(2), vec![record(0, "first"), record(1, "second")], 0);
    hub.on_fetched(&source(fetch_epoch), page, Offset(0), false);
    let subscription = StreamSubscription {
        keys: Vec::new(),
        selection: PartitionSelection::default(),
        client: "client".into(),
        is_replay: false,
        is_charged_for_search: false,
    };
    let id = hub.open(TOPIC, subscription, &StreamCursor(vec![(PARTITION.partition, position)])).unwrap();
    hub.next_step(id, usize::MAX).unwrap()
}

fn a_changed_record_before_the_position_is_a_gap() {
    let resume_after = |offset, value| {
        let expected = PrecedingRecord::Expected(RecordFingerprint::of_record(TOPIC, &record(offset, value)));
        first_step(StreamPosition::At(Offset(offset + 1), LeaderEpoch(1), expected), LeaderEpoch(1))
    };
    assert!(matches!(resume_after(0, "first"), StreamStep::Records { .. }));
    assert!(matches!(resume_after(1, "second"), StreamStep::CaughtUp));
    for offset in [0, 1] {
        assert!(matches!(resume_after(offset, "lost"), StreamStep::Gap(OffsetGap { to: Offset(0), .. })));
    }
}

fn a_position_of_an_unknown_epoch_waits() {
    let step = first_step(StreamPosition::at(Offset(1), LeaderEpoch(2)), LeaderEpoch(1));
    assert!(matches!(step, StreamStep::Blocked), "{step:?}");
}

fn records_from_a_former_leader_are_ignored() {
    let step = first_step(StreamPosition::ZERO, LeaderEpoch(0));
    assert!(matches!(step, StreamStep::CaughtUp), "{step:?}");
}
