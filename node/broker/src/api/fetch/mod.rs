//! Fetch (1): from the request's partitions, or its session's (KIP-227), to an answer now or later.
//!
//! The [cell](highwater_core::cell::FetchCell) decides what is read and how long the fetch waits.
//!
//! Records never pass through here: a partition answers with stretches of its segment files, which the connection
//! sends when the peer can take them. Cold records are slices of the blocks in the node's cache.

mod pace;
mod pending;
mod response;
mod unchecked;

pub(super) use pace::FetchPace;
pub(super) use pending::Pending;
pub(super) use response::{FetchPiece, send_pieces};

use super::Call;
use super::doors::Access;
use super::doors::Operation::Read;
use highwater_core::cell::FetchWanted;
use highwater_core::fetch::{FetchPartition, SessionRequest, TopicKey};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::replica::Isolation;
use highwater_core::sorted::SortedSet;
use highwater_protocol::fetch::FetchView;
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ErrorCode, messages};
use pace::TopicShape;
use pending::Progress;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The first version whose requests name topics by id (KIP-516).
const IDS_SINCE: i16 = 13;

/// The first version whose requests tell the consumer's rack (KIP-392).
const RACKS_SINCE: i16 = 11;

/// Serves a fetch request.
pub(super) fn handle(call: Call<'_>, request: &FetchView) {
    let now = call.broker.clock().mono();
    let isolation = match request.isolation_level {
        0 => Isolation::ReadUncommitted,
        1 => Isolation::ReadCommitted,
        _ => return response::send_error(call.responder, ErrorCode::InvalidRequest),
    };
    let mut names = Names::default();
    let partitions = request.partitions().map(|p| wanted(&mut names, p.topic, &p.partition)).collect();
    let forgotten: Vec<_> =
        request.forgotten().map(|p| (names.key(p.topic), PartitionIndex(p.partition))).collect();
    let session = SessionRequest {
        session_id: request.session_id,
        epoch: request.session_epoch,
        uses_topic_ids: call.responder.version() >= IDS_SINCE,
    };
    let home = match call.broker.fetches().begin(now, session, partitions, &forgotten) {
        Ok(home) => home,
        Err(code) => return response::send_error(call.responder, code),
    };
    let rack = Some(&*request.rack_id).filter(|rack| !rack.is_empty()).map(Arc::from);
    let config = call.broker.broker_config();
    let is_paced = config.paces_fetches && call.conn.state.librdkafka_reader.is_some();
    let is_near = call.conn.info.peer.ip().is_loopback();
    let paced_bytes_max = if is_paced { call.conn.state.fetch_pace.asked(now, is_near) } else { usize::MAX };
    let bytes_min = usize::try_from(request.min_bytes).unwrap_or(0);
    let wanted = FetchWanted {
        isolation,
        // Whoever tells its rack knows how to be sent to a follower, and how to ask one (KIP-392).
        from_follower: call.responder.version() >= RACKS_SINCE,
        broker_bytes_max: call.broker.fetch_bytes_max().min(paced_bytes_max.max(bytes_min)),
        request_bytes_max: request.max_bytes,
        bytes_min: request.min_bytes,
        deadline: call.deadline(request.max_wait_ms),
        store_deadline: now + config.tiering.fetch_wait_max,
    };
    let pending = Pending::new(call.broker.clone(), home, wanted, rack, call.responder, call.caller);
    let progress = pending.advance();
    match progress {
        Progress::Full { bytes } if is_paced => {
            if is_near {
                call.conn
                    .state
                    .fetch_pace
                    .is_near_and_behind(now, || shape_of_first_topic(call.broker, request));
            }
            if let Some(pause) = call.conn.state.fetch_pace.is_behind(now, bytes) {
                call.broker.counters().fetch_pauses.fetch_add(1, Relaxed);
                call.conn.pause = call.conn.pause.max(Some(pause));
            }
        }
        Progress::WaitsForStore if is_paced => call.conn.state.fetch_pace.waits_for_store(pending.clone()),
        _ => call.conn.state.fetch_pace.has_caught_up(),
    }
    if matches!(progress, Progress::Waits | Progress::WaitsForStore) {
        pending.arm_deadline(wanted.deadline);
        call.conn.state.remember_fetch(pending);
    }
}

/// Judges by the first partition that a fetch names, and by the leaders of its topic's first partitions.
fn shape_of_first_topic(broker: &Access, request: &FetchView) -> Option<TopicShape> {
    const PARTITIONS_MAX: i32 = 64;
    let first = request.partitions().next()?;
    let partition = broker.partition(Read, first.topic, first.partition.partition).ok()?;
    // The size of the log is that of the disk, so the records in the object store do not count.
    let on_disk = partition.inspect(|replica, _| replica.high_watermark().0 - replica.local_start().0);
    let records = on_disk.ok().filter(|records| *records > 0)?;
    let image = broker.metadata().image();
    let leader_of =
        |index| image.partition(TopicPartition { partition: PartitionIndex(index), ..partition.id() });
    let leaders: SortedSet<_> =
        (0..PARTITIONS_MAX).map_while(leader_of).filter_map(|state| state.leader).collect();
    Some(TopicShape {
        leaders: leaders.len(),
        record_bytes: partition.size_bytes().ok()? as f64 / records as f64,
    })
}

/// Topic names of one request, each kept once.
#[derive(Default)]
struct Names {
    last: Option<Arc<str>>,
}

impl Names {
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

fn wanted(names: &mut Names, topic: TopicRef<'_>, asked: &messages::FetchPartition) -> FetchPartition {
    let epoch = |epoch: i32| (epoch >= 0).then_some(LeaderEpoch(epoch));
    FetchPartition {
        topic: names.key(topic),
        partition: PartitionIndex(asked.partition),
        fetch_offset: Offset(asked.fetch_offset),
        current_leader_epoch: epoch(asked.current_leader_epoch),
        last_fetched_epoch: epoch(asked.last_fetched_epoch),
        log_start_offset: Offset(asked.log_start_offset),
        partition_bytes_max: asked.partition_max_bytes,
    }
}
