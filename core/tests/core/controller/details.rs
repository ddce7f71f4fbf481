//! Tests controller behaviour other than leader and ISR changes that no simulator oracle checks.

use super::cluster::{ClusterHarness, PreviousShutdown};
use super::*;
use highwater_core::metadata::{BrokerSessions, MetadataChanges, SessionLimits};
use highwater_core::time::Instant;
use std::time::Duration;

#[test]
fn a_reassignment_changes_the_replication_factor_only_if_allowed() {
    let mut cluster = ClusterHarness::with_topic();
    for (may_change, expected) in [(false, ErrorCode::InvalidReplicationFactor), (true, ErrorCode::None)] {
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1, 2]) }];
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic { name: "t".into(), partitions }],
            allow_replication_factor_change: may_change,
            ..Default::default()
        };
        let plan = cluster.harness.controller.plan_alter_reassignments(cluster.harness.context(), &request);
        assert_eq!(cluster.harness.commit(plan).responses[0].partitions[0].error_code, expected);
    }
    assert_eq!(cluster.partition_summary(), "1 12 -");
}

#[test]
fn a_fenced_broker_that_registers_with_another_rack_is_the_same_in_a_snapshot() {
    let mut cluster = ClusterHarness::new(1, &[]);
    cluster.fence(&[1]);
    let mut moved = cluster.registration(1, 1, PreviousShutdown::Clean);
    moved.request.rack = Some("west".to_owned());
    let plan = cluster.harness.controller.plan_register_broker(cluster.harness.context(), &moved, false);
    assert_eq!(cluster.harness.commit(plan), Ok(cluster.epoch(1)));
    let image = cluster.harness.image();
    assert_eq!(&MetadataImage::restore(&image.snapshot(), image.offset()), image);
}

#[test]
fn a_late_heartbeat_does_not_shorten_a_session() {
    let cluster = ClusterHarness::new(1, &[]);
    let at_ms = |ms| Instant::ZERO + Duration::from_millis(ms);
    let mut sessions = BrokerSessions::new(SessionLimits::default());
    sessions.activate(at_ms(0), cluster.harness.image(), None);
    sessions.record_heartbeat(at_ms(900), NODE, cluster.epoch(1), Offset(5));
    let deadline = sessions.next_timeout();
    sessions.record_heartbeat(at_ms(600), NODE, cluster.epoch(1), Offset(4));
    assert_eq!(sessions.next_timeout(), deadline);
}

#[test]
fn metadata_changes_list_the_groups_whose_settings_changed() {
    let mut cluster = ClusterHarness::new(1, &[]);
    let before = cluster.harness.image().clone();
    cluster.harness.alter(GROUP, "billing", &[("share.auto.offset.reset", 0, Some("earliest"))]);
    let changes = MetadataChanges::from_records(&cluster.harness.image().changes_since(&before), NODE);
    assert_eq!(Vec::from_iter(changes.reconfigured_groups), ["billing"]);
}
