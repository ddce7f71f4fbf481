//! Handlers for ListOffsets (2) and OffsetForLeaderEpoch (23), which find the offset of a timestamp or of a
//! leader epoch's end.
//!
//! A search by timestamp may need the object store. The request starts all such searches, and then releases its
//! worker until the store responds or the request times out (KIP-1075).

use super::{Call, Responder};
use crate::api::authorization::Access;
use crate::api::authorization::Operation::{ClusterAction, Describe};
use crate::partition::{Partition, Unlisted, Waiter, Woken};
use crate::requests::left::{BATCHES_ASKED_MAX, left};
use crate::runtime::timers::Timed;
use crate::runtime::turns::{Steps, Unfinished};
use crate::share::told_figures;
use crate::tiering::tiers_of;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::replica::Isolation;
use highwater_core::security::Resource;
use highwater_core::share::Undone;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    EpochEndOffset, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult, SharePartitionFigures,
};
use highwater_protocol::topics::TopicRef;
use highwater_tier::cold::{Goal, TimeSearch};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The special ListOffsets timestamp that selects the record with the largest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;

/// How long a ListOffsets request waits for the object store if it needs only the age of a cold record. The
/// wait is short because an interactive user is waiting.
const AGE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Handles ListOffsets. A request that needs more than the logs' start and end offsets runs on a read worker,
/// which may block on the disk.
pub(super) fn list(call: Call<'_>, request: ListOffsetsRequest) {
    let asked = || request.topics.iter().flat_map(|topic| &topic.partitions);
    let searches = asked().any(|asked| asked.timestamp >= 0 || asked.timestamp == MAX_TIMESTAMP);
    let needs_disk = searches || asked().any(|asked| asked.age_at >= 0);
    let deadline = match (searches, request.timeout_ms) {
        (false, _) => call.received_at + AGE_WAIT_MAX,
        (true, timeout_ms @ 1..) => call.deadline(timeout_ms),
        (true, _) => call.received_at + call.broker.broker_config().tiering.list_offsets_timeout,
    };
    let mut listing = Listing::new(call.broker.clone(), request, call.responder, deadline);
    if needs_disk {
        return call.broker.reads().submit(listing);
    }
    while listing.step() {}
    listing.finish(Ok(()));
}

/// A ListOffsets request in progress. Each step resolves one partition.
struct Listing {
    broker: Access,
    responder: Responder,
    request: ListOffsetsRequest,
    /// The response built so far. The last topic may still lack partitions.
    topics: Vec<ListOffsetsTopicResponse>,
    /// The partition indexes that occur more than once in the current topic of the request.
    doubled: SortedSet<i32>,
    /// The part of the request's budget of batch header reads, [`BATCHES_ASKED_MAX`], that is still unused.
    batches: usize,
    /// The time at which the request stops waiting for the object store.
    deadline: Instant,
    /// The partitions that are waiting for the object store, keyed by watch index. Until they are resolved,
    /// their entries in the response hold a timeout error.
    waiting: SortedMap<usize, (Place, TimeSearch)>,
    watch_last: usize,
    /// The receiver of watch and timer events. Created when the first partition has to wait for the object
    /// store.
    wakes: Option<Arc<Wakes>>,
}

/// The indexes of a topic and one of its partitions, in both the ListOffsets request and the response.
#[derive(Clone, Copy)]
struct Place {
    topic: usize,
    partition: usize,
}

/// A partition, and the object store read that must complete before the partition's offset can be returned.
type Awaiting = (Arc<Partition>, Goal);

/// Resumes a parked ListOffsets request when an object store read completes, and sends its response when the
/// deadline expires.
#[derive(Default)]
struct Wakes(Mutex<WakesInner>);

#[derive(Default)]
struct WakesInner {
    /// The indexes of the watches that have fired and have not been processed yet.
    fired: Vec<usize>,
    /// The request while it is not running on a worker. The request and the waker keep each other alive until
    /// the next watch fires or the deadline expires.
    parked: Option<Listing>,
    is_late: bool,
    is_timer_armed: bool,
}

impl Woken for Wakes {
    fn wake(&self, index: usize) {
        let mut inner = self.0.lock();
        inner.fired.push(index);
        let parked = inner.parked.take();
        drop(inner);
        if let Some(listing) = parked {
            listing.resume();
        }
    }
}

impl Timed for Wakes {
    fn due(&self, _at: Instant) {
        let mut inner = self.0.lock();
        inner.is_late = true;
        let parked = inner.parked.take();
        drop(inner);
        if let Some(listing) = parked {
            listing.send();
        }
    }
}

impl Listing {
    fn new(broker: Access, request: ListOffsetsRequest, responder: Responder, deadline: Instant) -> Self {
        Self {
            topics: Vec::with_capacity(request.topics.len()),
            broker,
            responder,
            request,
            doubled: SortedSet::new(),
            batches: BATCHES_ASKED_MAX,
            deadline,
            waiting: SortedMap::new(),
            watch_last: 0,
            wakes: None,
        }
    }

    /// Returns the response entry for one partition. If the lookup needs the object store, registers a watch
    /// and returns a timeout error as a placeholder.
    fn list(&mut self, place: Place, mut search: TimeSearch) -> ListOffsetsPartitionResponse {
        let index = self.request.topics[place.topic].partitions[place.partition].partition_index;
        let (answer, awaiting) =
            self.list_one(place, &mut search).unwrap_or_else(|code| (refusal(index, code), None));
        let Some((partition, goal)) = awaiting else { return answer };
        self.watch_last += 1;
        let wakes = self.wakes.get_or_insert_default().clone();
        // The watch needs no removal: it ends when the store read completes or fails.
        if let Err(code) = partition.watch_store(goal, Waiter::Fetch(wakes, self.watch_last)) {
            return refusal(index, code);
        }
        self.waiting.insert(self.watch_last, (place, search));
        answer
    }

    fn list_one(
        &mut self,
        place: Place,
        search: &mut TimeSearch,
    ) -> Result<(ListOffsetsPartitionResponse, Option<Awaiting>), ErrorCode> {
        let Self { broker, request, batches, .. } = self;
        let topic = &request.topics[place.topic];
        let asked = &topic.partitions[place.partition];
        let isolation = match request.isolation_level {
            1 => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        };
        let partition = broker.partition(Describe, TopicRef::Name(&topic.name), asked.partition_index)?;
        let current = (asked.current_leader_epoch >= 0).then_some(LeaderEpoch(asked.current_leader_epoch));
        let listed = match partition.list_offset(asked.timestamp, isolation, current, search) {
            Ok(listed) => listed,
            Err(Unlisted::Failed(code)) => return Err(code),
            Err(Unlisted::Later(goal)) => {
                return Ok((
                    refusal(asked.partition_index, ErrorCode::RequestTimedOut),
                    Some((partition, goal)),
                ));
            }
        };
        let from = Some(asked.age_at).filter(|at| *at >= 0);
        let (left, goal) =
            from.map(|at| left(&partition, &Undone::from(Offset(at)), batches)).transpose()?.unzip();
        let written = left.and_then(|left| left.written);
        let tiers = request
            .include_tiers
            .then(|| tiers_of(&partition, &broker.metadata().image(), &broker.broker_config().tiering));
        let answer = ListOffsetsPartitionResponse {
            partition_index: asked.partition_index,
            timestamp: listed.timestamp.0,
            offset: listed.offset.0,
            leader_epoch: listed.leader_epoch.0,
            age_ms: written.map_or(-1, |written| (broker.clock().timestamp().0 - written.0).max(0)),
            left: left.map_or(-1, |left| left.records),
            share: share_figures(broker, &request.share_group, partition.id()).into_iter().collect(),
            tiers: Vec::from_iter(tiers.flatten()),
            ..Default::default()
        };
        Ok((answer, goal.flatten().map(|goal| (partition, goal))))
    }

    /// Retries the lookup of one partition whose watch has fired. Returns `false` if no watch has fired or the
    /// deadline has expired.
    fn list_woken(&mut self) -> bool {
        let Some(wakes) = &self.wakes else { return false };
        let mut inner = wakes.0.lock();
        let fired = if inner.is_late { None } else { inner.fired.pop() };
        drop(inner);
        let Some(index) = fired else { return false };
        if let Some((place, search)) = self.waiting.remove(&index) {
            self.topics[place.topic].partitions[place.partition] = self.list(place, search);
        }
        true
    }

    /// Releases the worker and stores the request in `waker` until a watch fires or the deadline expires. If
    /// either has already happened, resumes or responds immediately.
    fn park(self, wakes: &Arc<Wakes>) {
        let mut inner = wakes.0.lock();
        if !std::mem::replace(&mut inner.is_timer_armed, true) {
            let timed: Weak<dyn Timed> = Arc::downgrade(&(wakes.clone() as Arc<dyn Timed>));
            self.broker.timers().arm(self.deadline, timed);
        }
        if inner.is_late {
            drop(inner);
            self.send();
        } else if inner.fired.is_empty() {
            inner.parked = Some(self);
        } else {
            drop(inner);
            self.resume();
        }
    }

    fn resume(self) {
        let broker = self.broker.clone();
        broker.reads().submit(self);
    }

    fn send(self) {
        self.responder.send(&ListOffsetsResponse { topics: self.topics, ..Default::default() });
    }

    /// Starts the response entry for the request's next topic. Returns `false` if no topic remains.
    fn next_topic(&mut self) -> bool {
        let Some(topic) = self.request.topics.get(self.topics.len()) else { return false };
        let mut seen = SortedSet::new();
        self.doubled =
            topic.partitions.iter().map(|p| p.partition_index).filter(|p| !seen.insert(*p)).collect();
        let partitions = Vec::with_capacity(topic.partitions.len());
        self.topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions });
        true
    }
}

impl Steps for Listing {
    fn step(&mut self) -> bool {
        let Some(topic) = self.topics.len().checked_sub(1) else { return self.next_topic() };
        let place = Place { topic, partition: self.topics[topic].partitions.len() };
        let Some(asked) = self.request.topics[topic].partitions.get(place.partition) else {
            return self.next_topic() || self.list_woken();
        };
        let answer = if self.doubled.contains(&asked.partition_index) {
            refusal(asked.partition_index, ErrorCode::InvalidRequest)
        } else if !is_served(asked.timestamp, self.responder.version()) {
            refusal(asked.partition_index, ErrorCode::UnsupportedVersion)
        } else {
            self.list(place, TimeSearch::default())
        };
        self.topics[topic].partitions.push(answer);
        true
    }

    fn is_awaited(&self) -> bool {
        !self.responder.is_closed()
    }

    fn finish(self, outcome: Result<(), Unfinished>) {
        assert_eq!(outcome, Ok(()), "read jobs have no limits");
        match self.wakes.clone() {
            Some(wakes) if !self.waiting.is_empty() => self.park(&wakes),
            _ => self.send(),
        }
    }
}

fn refusal(partition_index: i32, error_code: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index,
        error_code,
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
        ..Default::default()
    }
}

/// Returns a share group's statistics for a partition. Returns `None` if the request names no group, the client
/// may not describe the group, or the group does not read the partition on this broker.
fn share_figures(broker: &Access, group: &str, partition: TopicPartition) -> Option<SharePartitionFigures> {
    let cell = (!group.is_empty() && broker.allows(Describe, Resource::group(group)))
        .then(|| broker.shares().known_cell(group, partition))??;
    cell.figures().map(|figures| told_figures(&figures))
}

/// Whether ListOffsets `version` supports `timestamp`. The special timestamps were added over time: -3 in
/// version 7 (KIP-734), -4 in 8 (KIP-405), -5 in 9 (KIP-1005) and -6 in 11 (KIP-1023).
const fn is_served(timestamp: i64, version: i16) -> bool {
    match timestamp {
        MAX_TIMESTAMP => version >= 7,
        -4 => version >= 8,
        -5 => version >= 9,
        -6 => version >= 11,
        _ => true,
    }
}

/// Handles OffsetForLeaderEpoch.
pub(super) fn for_leader_epoch(call: Call<'_>, request: OffsetForLeaderEpochRequest) {
    let broker = call.broker.widened(ClusterAction);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let current =
                (asked.current_leader_epoch >= 0).then_some(LeaderEpoch(asked.current_leader_epoch));
            let end = broker
                .partition(Describe, TopicRef::Name(&topic.topic), asked.partition)
                .and_then(|partition| partition.epoch_end(LeaderEpoch(asked.leader_epoch), current));
            partitions.push(match end {
                Ok(end) => EpochEndOffset {
                    partition: asked.partition,
                    leader_epoch: end.epoch.0,
                    end_offset: end.end.0,
                    ..Default::default()
                },
                Err(error_code) => EpochEndOffset {
                    error_code,
                    partition: asked.partition,
                    leader_epoch: -1,
                    end_offset: -1,
                },
            });
        }
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    call.responder.send(&OffsetForLeaderEpochResponse { topics, ..Default::default() });
}
