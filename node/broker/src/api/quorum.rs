//! Handlers for DescribeQuorum (55), AddRaftVoter (80) and RemoveRaftVoter (81), with which operators inspect
//! and change the metadata quorum (KIP-595, KIP-853). They run on the active controller; other nodes forward
//! these requests to it.

use super::RequestCall;
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::{Alter, Describe};
use highwater_core::ids::{BrokerId, DirectoryId};
use highwater_core::metadata::{Endpoint, METADATA_TOPIC};
use highwater_core::quorum::{QuorumStatus, ReplicaStatus, Voter, VoterChangeError, VoterSet};
use highwater_core::time::{Instant, Now};
use highwater_core::voters::reachability_error;
use highwater_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    DescribeQuorumResponsePartitionData, DescribeQuorumResponseReplicaState, DescribeQuorumResponseTopicData,
    Listener, Node as QuorumNode, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use highwater_protocol::{ErrorCode, Uuid};
use std::time::Duration;

/// Handles DescribeQuorum: responds with the metadata quorum's leader and the replication progress of its
/// voters and observers. Only partition 0 of the metadata topic can be described.
pub(super) fn describe(call: RequestCall<'_>, request: &DescribeQuorumRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Describe) else { return };
    let controller = cluster.controller();
    let Some(status) = controller.status() else {
        return call.responder.reject("the metadata log has failed");
    };
    let now = call.broker.clock().now();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let is_metadata_partition = topic.topic_name == METADATA_TOPIC && partition.partition_index == 0;
            match is_metadata_partition {
                true => describe_partition(&status, now),
                false => DescribeQuorumResponsePartitionData {
                    partition_index: partition.partition_index,
                    error_code: ErrorCode::UnknownTopicOrPartition,
                    ..Default::default()
                },
            }
        });
        DescribeQuorumResponseTopicData {
            topic_name: topic.topic_name.clone(),
            partitions: partitions.collect(),
        }
    });
    let response = DescribeQuorumResponse {
        topics: topics.collect(),
        nodes: nodes(&controller.voters()),
        ..Default::default()
    };
    call.responder.send(&response);
}

fn describe_partition(status: &QuorumStatus, now: Now) -> DescribeQuorumResponsePartitionData {
    let replicas =
        |statuses: &[ReplicaStatus]| statuses.iter().map(|replica| describe_replica(replica, now)).collect();
    DescribeQuorumResponsePartitionData {
        partition_index: 0,
        leader_id: status.leader.map_or(-1, |leader| leader.id.0),
        leader_epoch: status.epoch.0,
        high_watermark: status.high_watermark.0,
        current_voters: replicas(&status.voters),
        observers: replicas(&status.observers),
        ..Default::default()
    }
}

fn describe_replica(status: &ReplicaStatus, now: Now) -> DescribeQuorumResponseReplicaState {
    let to_wall_clock_ms = |at: Option<Instant>| {
        at.map_or(-1, |at| {
            let ago = i64::try_from(now.mono.since(at).as_millis()).unwrap_or(i64::MAX);
            now.wall.minus_ms(ago).0
        })
    };
    DescribeQuorumResponseReplicaState {
        replica_id: status.replica.id.0,
        replica_directory_id: Uuid(status.replica.directory_id.0),
        log_end_offset: status.log_end.map_or(-1, |end| end.0),
        last_fetch_timestamp: to_wall_clock_ms(status.fetched_at),
        last_caught_up_timestamp: to_wall_clock_ms(status.caught_up_at),
    }
}

fn nodes(voters: &VoterSet) -> Vec<QuorumNode> {
    let listener = |endpoint: &Endpoint| Listener {
        name: endpoint.listener.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
    };
    let node = |(id, voter): (BrokerId, &Voter)| QuorumNode {
        node_id: id.0,
        listeners: voter.endpoints.iter().map(listener).collect(),
    };
    voters.iter().map(node).collect()
}

/// Converts a failed change of voter `id` into Kafka's error code and a message.
fn voter_change_error(error: VoterChangeError, id: i32) -> (ErrorCode, String) {
    match error {
        VoterChangeError::NotLeader => {
            (ErrorCode::NotLeaderOrFollower, "another node leads the quorum by now".to_owned())
        }
        VoterChangeError::Busy => (
            ErrorCode::RequestTimedOut,
            "another change of voters is under way, or the quorum has a new leader: try again".to_owned(),
        ),
        VoterChangeError::NotCaughtUp => (
            ErrorCode::RequestTimedOut,
            format!(
                "node {id} with this directory id has not caught up with the metadata log in time: is it started?"
            ),
        ),
        VoterChangeError::Duplicate => (ErrorCode::DuplicateVoter, format!("node {id} is a voter already")),
        VoterChangeError::Unknown => {
            (ErrorCode::VoterNotFound, format!("no voter has the id {id} and this directory id"))
        }
        // Kafka also reports VOTER_NOT_FOUND, because no voter set exists without the last voter.
        VoterChangeError::LastVoter => (
            ErrorCode::VoterNotFound,
            format!("node {id} is the last voter and cannot be removed: add another voter first"),
        ),
    }
}

/// Whether the request's `cluster_id` names a different cluster than this one.
fn is_other_cluster(broker: &BrokerAccess, cluster_id: Option<&String>) -> bool {
    cluster_id.is_some_and(|requested| {
        broker.metadata().image().cluster_id().is_some_and(|local| local != requested)
    })
}

/// Whether a node id and a directory id are valid as a voter's key.
fn is_valid_voter_key(id: i32, directory_id: Uuid) -> bool {
    id >= 0 && directory_id != Uuid::default()
}

/// Returns how long a new voter may take to catch up with the metadata log: `timeout_ms`, but at most four
/// fifths of `request.timeout.ms`, so that the wait ends before a forwarded request would time out.
fn catch_up_timeout(broker: &BrokerAccess, timeout_ms: i32) -> Duration {
    let forwarded_ms = broker.broker_config().request_timeout_ms / 5 * 4;
    Duration::from_millis(u64::try_from(timeout_ms.min(forwarded_ms)).unwrap_or(0))
}

/// Handles AddRaftVoter: adds a node to the voters of the metadata quorum. The voter's endpoint is the peer
/// listener with which the node has registered; the request's listeners are used only if there is no such
/// endpoint. The response waits until the new voter has caught up or the request times out.
pub(super) fn add_voter(call: RequestCall<'_>, request: AddRaftVoterRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    let responder = call.responder;
    let error_response = |error_code, message: Option<String>| AddRaftVoterResponse {
        error_code,
        error_message: message,
        ..Default::default()
    };
    if is_other_cluster(call.broker, request.cluster_id.as_ref()) {
        return responder.send(&error_response(ErrorCode::InconsistentClusterId, None));
    }
    let id = request.voter_id;
    if !is_valid_voter_key(id, request.voter_directory_id) {
        let message = "a voter has an id of 0 or above, and the id of its directory".to_owned();
        return responder.send(&error_response(ErrorCode::InvalidRequest, Some(message)));
    }
    let requested_endpoints = request.listeners.into_iter().map(|listener| Endpoint {
        listener: listener.name,
        host: listener.host,
        port: listener.port,
    });
    let image = cluster.metadata().image();
    let is_observer_only = image.broker(BrokerId(id)).is_some_and(|registration| !registration.can_vote());
    if is_observer_only {
        let message = format!("node {id} does not play the role of a controller (process.roles)");
        return responder.send(&error_response(ErrorCode::InvalidRequest, Some(message)));
    }
    let registered = image.peer_endpoint(BrokerId(id)).cloned();
    let endpoints: Vec<Endpoint> =
        registered.map_or_else(|| requested_endpoints.collect(), |endpoint| vec![endpoint]);
    if endpoints.is_empty() {
        let message = format!("node {id} is not registered, so the request must say where it is reached");
        return responder.send(&error_response(ErrorCode::InvalidRequest, Some(message)));
    }
    if let Some(fault) = reachability_error(&cluster.controller().voters(), BrokerId(id), &endpoints) {
        return responder.send(&error_response(ErrorCode::InvalidRequest, Some(fault)));
    }
    let timeout = catch_up_timeout(call.broker, request.timeout_ms);
    let voter = Voter { directory_id: DirectoryId(request.voter_directory_id.0), endpoints };
    cluster.controller().add_voter(BrokerId(id), voter, timeout, move |result| {
        let response = match result {
            Ok(()) => AddRaftVoterResponse::default(),
            Err(error) => {
                let (error_code, message) = voter_change_error(error, id);
                error_response(error_code, Some(message))
            }
        };
        responder.send(&response);
    });
}

/// Handles RemoveRaftVoter: removes the voter with the given node id and directory id from the metadata quorum.
/// The last voter cannot be removed. Requires `Alter` on the cluster.
pub(super) fn remove_voter(call: RequestCall<'_>, request: &RemoveRaftVoterRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    let responder = call.responder;
    if is_other_cluster(call.broker, request.cluster_id.as_ref()) {
        let error_code = ErrorCode::InconsistentClusterId;
        return responder.send(&RemoveRaftVoterResponse { error_code, ..Default::default() });
    }
    let id = request.voter_id;
    if !is_valid_voter_key(id, request.voter_directory_id) {
        let error_message = Some("a voter has an id of 0 or above, and the id of its directory".to_owned());
        let error_code = ErrorCode::InvalidRequest;
        return responder.send(&RemoveRaftVoterResponse { error_code, error_message, ..Default::default() });
    }
    let directory_id = DirectoryId(request.voter_directory_id.0);
    cluster.controller().remove_voter(BrokerId(id), directory_id, move |result| {
        let response = match result {
            Ok(()) => RemoveRaftVoterResponse::default(),
            Err(error) => {
                let (error_code, message) = voter_change_error(error, id);
                RemoveRaftVoterResponse { error_code, error_message: Some(message), ..Default::default() }
            }
        };
        responder.send(&response);
    });
}
