//! Tests controller behaviour other than leader and ISR changes that no simulator oracle checks.

use super::cluster::{End, Trio};
use super::*;
use highwater_core::metadata::{Changes, SessionLimits, Sessions};
use highwater_core::time::Instant;
use std::time::Duration;

#[test]
fn a_reassignment_changes_the_replication_factor_only_if_it_may() {
    let mut trio = Trio::with_topic();
    for (may_change, expected) in [(false, ErrorCode::InvalidReplicationFactor), (true, ErrorCode::None)] {
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1, 2]) }];
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic { name: "t".into(), partitions }],
            allow_replication_factor_change: may_change,
            ..Default::default()
        };
        let plan = trio.solo.controller.plan_alter_reassignments(trio.solo.context(), &request);
        assert_eq!(trio.solo.commit(plan).responses[0].partitions[0].error_code, expected);
    }
    assert_eq!(trio.told(), "1 12 -");
}

#[test]
fn a_fenced_broker_that_registers_with_another_rack_is_the_same_in_a_snapshot() {
    let mut trio = Trio::new(1, &[]);
    trio.fence(&[1]);
    let mut moved = trio.registration(1, 1, End::Clean);
    moved.announced.rack = Some("west".to_owned());
    let plan = trio.solo.controller.plan_register_broker(trio.solo.context(), &moved, false);
    assert_eq!(trio.solo.commit(plan), Ok(trio.epoch(1)));
    let image = trio.solo.image();
    assert_eq!(&MetadataImage::restore(&image.snapshot(), image.offset()), image);
}

#[test]
fn a_late_heartbeat_does_not_shorten_a_session() {
    let trio = Trio::new(1, &[]);
    let at = |ms| Instant::ZERO + Duration::from_millis(ms);
    let mut sessions = Sessions::new(SessionLimits::default());
    sessions.begin(at(0), trio.solo.image(), None);
    sessions.heard(at(900), NODE, trio.epoch(1), Offset(5));
    let deadline = sessions.next_timeout();
    sessions.heard(at(600), NODE, trio.epoch(1), Offset(4));
    assert_eq!(sessions.next_timeout(), deadline);
}

#[test]
fn a_broker_hears_which_groups_have_other_settings() {
    let mut trio = Trio::new(1, &[]);
    let before = trio.solo.image().clone();
    trio.solo.alter(GROUP, "billing", &[("share.auto.offset.reset", 0, Some("earliest"))]);
    let changes = Changes::of(&trio.solo.image().changes_since(&before), NODE);
    assert_eq!(Vec::from_iter(changes.groups), ["billing"]);
}
