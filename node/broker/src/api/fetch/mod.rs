//! The handler for Fetch (1). It determines the partitions from the request or its fetch session (KIP-227), and
//! responds immediately or after a wait.
//!
//! [`FetchCell`](highwater_core::cell::FetchCell), a state machine without I/O, decides what to read and how
//! long the fetch waits.
//!
//! The handler never copies records. A partition returns ranges of its segment files, and the connection sends
//! them when the client is ready to receive. Records from the object store are slices of blocks in the node's
//! cache.

mod pending;
mod progress;
mod response;
mod unchecked;

pub(super) use pending::PendingFetch;
pub(super) use progress::FetchProgressMonitor;
pub(super) use response::{FetchResponsePart, send_parts};

use super::RequestCall;
use highwater_core::cell::FetchParams;
use highwater_core::fetch::{FetchPartition, SessionRequest, TopicKey};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::replica::Isolation;
use highwater_protocol::fetch::FetchView;
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ErrorCode, messages};
use pending::{FetchClient, PendingFetchStatus};
use std::sync::Arc;

/// The first Fetch version that identifies topics by id (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;

/// The first Fetch version that carries the consumer's rack (KIP-392).
const RACKS_SINCE: i16 = 11;

/// Handles Fetch: resolves the fetch session and reads the requested partitions. Responds immediately if
/// possible. Otherwise the fetch waits for more records until its deadline, and the connection keeps it alive.
pub(super) fn handle(call: RequestCall<'_>, request: &FetchView) {
    let now = call.broker.clock().mono();
    let isolation = match request.isolation_level {
        0 => Isolation::ReadUncommitted,
        1 => Isolation::ReadCommitted,
        _ => return response::send_error(call.responder, ErrorCode::InvalidRequest),
    };
    let mut names = TopicNameCache::default();
    let partitions: Vec<_> =
        request.partitions().map(|p| to_fetch_partition(&mut names, p.topic, &p.partition)).collect();
    let host = call.conn.info.peer.ip();
    let new_monitor =
        || FetchProgressMonitor::new(call.broker.clone(), call.caller.client_id_or_empty(), host);
    let progress = call.conn.state.fetch_progress.get_or_insert_with(new_monitor).clone();
    progress.record_request(&partitions);
    if request.session_epoch > 0 {
        progress.record_incremental_fetch(now);
    }
    let forgotten: Vec<_> =
        request.forgotten().map(|p| (names.key(p.topic), PartitionIndex(p.partition))).collect();
    let session = SessionRequest {
        session_id: request.session_id,
        epoch: request.session_epoch,
        uses_topic_ids: call.responder.version() >= TOPIC_IDS_SINCE,
    };
    let scope = match call.broker.fetch_sessions().start_fetch(now, session, partitions, &forgotten) {
        Ok(scope) => scope,
        Err(code) => return response::send_error(call.responder, code),
    };
    let rack = Some(&*request.rack_id).filter(|rack| !rack.is_empty()).map(Arc::from);
    let config = call.broker.broker_config();
    let params = FetchParams {
        isolation,
        // A client whose version carries a rack can also be redirected to a follower and fetch from it
        // (KIP-392).
        allow_follower: call.responder.version() >= RACKS_SINCE,
        broker_bytes_max: call.caller.fetch_bytes_max(call.broker.fetch_bytes_max()),
        request_bytes_max: request.max_bytes,
        bytes_min: request.min_bytes,
        deadline: call.deadline(request.max_wait_ms),
        store_deadline: now + config.tiering.fetch_wait_max,
    };
    let is_limited_by_quota = params.broker_bytes_max < call.broker.fetch_bytes_max();
    let client = FetchClient {
        quota_turns: is_limited_by_quota.then(|| call.conn.state.quota_turns.get_or_insert_default().clone()),
        caller: call.caller,
        rack,
        reader: highwater_tier::cold::ReaderId::Client(call.conn.info.id.0),
        progress,
        received_at: now,
    };
    let pending = PendingFetch::new(call.broker.clone(), scope, params, client, call.responder);
    if pending.advance() == PendingFetchStatus::Waiting {
        pending.arm_deadline(params.deadline);
        call.conn.state.track_fetch(pending);
    }
}

/// Caches the latest topic name of a fetch request, so that consecutive partitions of a topic share one
/// allocation.
#[derive(Default)]
struct TopicNameCache {
    last: Option<Arc<str>>,
}

impl TopicNameCache {
    fn key(&mut self, topic: TopicRef<'_>) -> TopicKey {
        match topic {
            TopicRef::Id(id) => TopicKey::Id(TopicId(id.0)),
            TopicRef::Name(name) => match &self.last {
                Some(last) if **last == *name => TopicKey::Name(last.clone()),
                _ => {
                    let name: Arc<str> = name.into();
                    self.last = Some(name.clone());
                    TopicKey::Name(name)
                }
            },
        }
    }
}

fn to_fetch_partition(
    names: &mut TopicNameCache,
    topic: TopicRef<'_>,
    requested: &messages::FetchPartition,
) -> FetchPartition {
    let epoch = |epoch: i32| (epoch >= 0).then_some(LeaderEpoch(epoch));
    FetchPartition {
        topic: names.key(topic),
        partition: PartitionIndex(requested.partition),
        fetch_offset: Offset(requested.fetch_offset),
        current_leader_epoch: epoch(requested.current_leader_epoch),
        last_fetched_epoch: epoch(requested.last_fetched_epoch),
        log_start_offset: Offset(requested.log_start_offset),
        partition_bytes_max: requested.partition_max_bytes,
    }
}
