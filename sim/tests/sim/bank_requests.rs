//! The bug bank's tests for the guards that reject stale and repeated requests. See `bank_cluster.rs`.
#![cfg(madsim)]

use crate::bank_cluster::{found_by, scenario_plan};
use highwater_sim::whole::cluster::ClusterPlan;

/// Returns the plan of the scenario `stale-requests` on a single node, with as short a workload as possible.
fn stale_request_plan() -> ClusterPlan {
    ClusterPlan {
        nodes: Some(1),
        durable: Some(true),
        fault_duration_ms: Some(10),
        ..scenario_plan("stale-requests")
    }
}

#[test]
fn detects_forwarded_request_executed_after_its_timeout() {
    found_by("ForwardedBeforeDeadline", &scenario_plan("late-deletion-of-a-recreated-topic"), &["O97"]);
}

#[test]
fn detects_late_batch_of_an_old_producer_epoch() {
    found_by("ProducerEpochNotStale", &stale_request_plan(), &["O29"]);
}

/// The replica's own assertion fails before the client receives a response.
#[test]
fn detects_deletion_beyond_the_high_watermark() {
    found_by("LogStartBelowHighWatermark", &stale_request_plan(), &["panic"]);
}

#[test]
fn detects_fetch_with_a_used_session_epoch() {
    found_by("FetchSessionEpoch", &stale_request_plan(), &["O16"]);
}

#[test]
fn detects_requests_of_a_replaced_static_member() {
    found_by("GroupInstanceId", &stale_request_plan(), &["O22"]);
}

#[test]
fn detects_consumer_with_a_wrong_member_epoch() {
    found_by("MemberEpoch", &stale_request_plan(), &["O22"]);
}

#[test]
fn detects_share_heartbeat_with_an_old_epoch() {
    found_by("ShareMemberEpoch", &stale_request_plan(), &["O55"]);
}

#[test]
fn detects_acknowledgement_with_a_used_session_epoch() {
    found_by("ShareSessionEpoch", &stale_request_plan(), &["O32"]);
}
