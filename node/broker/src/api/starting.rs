//! Decides which requests a starting broker serves before the controller has unfenced it.
//!
//! Until then, the broker's metadata may be as stale as its disk: it may list no brokers, name old leaders, or
//! lack an existing topic. Clients trust such responses, and librdkafka then forgets all its broker addresses
//! (librdkafka#5301). The broker therefore closes the connection, and the client tries another broker or
//! retries, as it would with a Kafka broker whose port is not open yet. The broker serves only the requests
//! that an operator needs to diagnose the delay, and those that it passes to the active controller.

use crate::forward;
use highwater_core::ids::BrokerId;
use highwater_protocol::{ApiKey, RequestBody};

/// The prefix of the software name that Highwater's commands and client library send in ApiVersions.
const HIGHWATER_SOFTWARE_PREFIX: &str = "highwater";

/// Whether a starting broker serves this request before the controller has unfenced it. For any other request,
/// the broker closes the connection, because its metadata may be stale.
pub(super) fn is_allowed_during_startup(key: ApiKey, request: &RequestBody) -> bool {
    match request {
        // Other clients would consider the broker ready, and their next requests would fail. Old clients send
        // no software name.
        RequestBody::ApiVersions(request) => {
            request.client_software_name.is_empty()
                || request.client_software_name.starts_with(HIGHWATER_SOFTWARE_PREFIX)
        }
        // A client that requests the metadata's age knows that the response may be stale.
        RequestBody::Metadata(request) => request.include_age,
        RequestBody::DescribeCluster(request) => request.include_fenced_brokers,
        RequestBody::SaslHandshake(_)
        | RequestBody::SaslAuthenticate(_)
        | RequestBody::DescribeLogDirs(_) => true,
        // The active controller handles these requests, and its metadata is current.
        _ => forward::is_for_controller(key),
    }
}

/// Whether a request must wait while a single node [opens its logs](crate::opening_logs). Producers and consumers
/// need only the coordinators and the partitions that they name. Descriptions of groups and settings need no user log.
pub(super) fn needs_all_logs(api_key: i16) -> bool {
    !matches!(
        ApiKey::from_code(api_key),
        Some(
            ApiKey::ApiVersions
                | ApiKey::SaslHandshake
                | ApiKey::SaslAuthenticate
                | ApiKey::Metadata
                | ApiKey::Produce
                | ApiKey::Fetch
                | ApiKey::ListOffsets
                | ApiKey::OffsetForLeaderEpoch
                | ApiKey::FindCoordinator
                | ApiKey::JoinGroup
                | ApiKey::SyncGroup
                | ApiKey::Heartbeat
                | ApiKey::LeaveGroup
                | ApiKey::ConsumerGroupHeartbeat
                | ApiKey::OffsetCommit
                | ApiKey::OffsetFetch
                | ApiKey::InitProducerId
                | ApiKey::AddPartitionsToTxn
                | ApiKey::AddOffsetsToTxn
                | ApiKey::TxnOffsetCommit
                | ApiKey::EndTxn
                | ApiKey::DescribeConfigs
                | ApiKey::ListGroups
                | ApiKey::DescribeGroups
                | ApiKey::ConsumerGroupDescribe
        )
    )
}

/// Returns the reason to log when a broker closes a client's connection because the controller has not unfenced
/// the broker yet. The text names `active_controller`, or states that none is known.
pub(super) fn close_reason(active_controller: Option<BrokerId>) -> String {
    let cause = match active_controller {
        Some(controller) => format!("controller {controller} has not let it in yet"),
        None => "no active controller is known".to_owned(),
    };
    format!("this broker is starting and serves no clients yet: {cause}")
}
