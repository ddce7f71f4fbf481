//! Handlers for ListOffsets (2) and OffsetForLeaderEpoch (23), which find the offset of a timestamp or of a
//! leader epoch's end.
//!
//! A search by timestamp may need the object store. The request starts all such searches, and then releases its
//! worker until the store responds or the request times out (KIP-1075).

use super::{RequestCall, Responder, new_partitions};
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::{ClusterAction, Describe};
use crate::partition::{ListOffsetError, Partition, PartitionWaiter, WakeTarget};
use crate::requests::backlog::{HEADER_READS_MAX, partition_backlog};
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedTask};
use crate::runtime::timers::DeadlineHandler;
use crate::share::stats_to_message;
use crate::tiering::partition_tiers;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::replica::Isolation;
use highwater_core::security::Resource;
use highwater_core::share::BacklogOffsets;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    EpochEndOffset, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult, SharePartitionFigures,
};
use highwater_protocol::topics::TopicRef;
use highwater_tier::cold::{ColdReadGoal, TimeSearch};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The first ListOffsets version whose clients understand OFFSET_NOT_AVAILABLE (KIP-207).
const OFFSET_NOT_AVAILABLE_SINCE: i16 = 5;

/// The special ListOffsets timestamp that selects the record with the largest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;

/// How long a ListOffsets request without a timestamp search waits for the object store. Such a request needs
/// the store only to report the age of a record, which is Highwater's own extension. The wait is short because
/// the caller is interactive.
const AGE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles ListOffsets: responds with the offset for each requested timestamp. As Highwater's own extension, a
/// request can also query the age of the record at a given offset.
///
/// A request that searches by timestamp or queries an age runs on a read worker, which may block on the disk.
/// Other requests complete immediately, unless they wait for [`new_partitions`].
pub(super) fn list(call: RequestCall<'_>, request: ListOffsetsRequest) {
    let requested = || request.topics.iter().flat_map(|topic| &topic.partitions);
    let has_search =
        requested().any(|requested| requested.timestamp >= 0 || requested.timestamp == MAX_TIMESTAMP);
    let needs_disk = has_search || requested().any(|requested| requested.age_at >= 0);
    let deadline = match (has_search, request.timeout_ms) {
        (false, _) => call.received_at + AGE_LOOKUP_TIMEOUT,
        (true, timeout_ms @ 1..) => call.deadline(timeout_ms),
        (true, _) => call.received_at + call.broker.broker_config().tiering.list_offsets_timeout,
    };
    let job = ListOffsetsJob::new(call.broker.clone(), request, call.responder, deadline);
    let run = move |mut job: ListOffsetsJob| {
        if needs_disk {
            return job.broker.clone().read_workers().submit(job);
        }
        while job.step() {}
        job.finish(Ok(()));
    };
    if !new_partitions::is_awaited(&job.broker, &job.broker.metadata().image(), &job.request) {
        return run(job);
    }
    call.broker.spawn(async move {
        new_partitions::wait(&job.broker, &job.request).await;
        run(job);
    });
}

/// A ListOffsets request in progress. It resolves one partition per call of `step`, so that a read worker can
/// interleave it with other requests.
struct ListOffsetsJob {
    broker: BrokerAccess,
    responder: Responder,
    request: ListOffsetsRequest,
    /// The response built so far. The last topic may still lack partitions.
    topics: Vec<ListOffsetsTopicResponse>,
    /// The partition indexes that occur more than once in the current topic of the request.
    duplicates: SortedSet<i32>,
    /// How many more batch headers this request may read to measure backlogs, the records after a given offset.
    /// Starts at [`HEADER_READS_MAX`].
    batch_budget: usize,
    /// The time at which the request stops waiting for the object store.
    deadline: Instant,
    /// The partitions whose lookup is waiting for an object store read, with the progress of each timestamp
    /// search. The key is the index that the read's completion passes to `wake`. Until a partition is resolved,
    /// its entry in the response is a placeholder.
    waiting: SortedMap<usize, (PartitionPosition, TimeSearch)>,
    last_watch_index: usize,
    /// Resumes this request when an object store read completes, and ends it at the deadline. Created when the
    /// first partition has to wait for the object store.
    waker: Option<Arc<ListOffsetsWaker>>,
}

/// The indexes of a topic and one of its partitions, in both the ListOffsets request and the response.
#[derive(Clone, Copy)]
struct PartitionPosition {
    topic: usize,
    partition: usize,
}

/// A partition, and the object store read that must complete before the partition's offset can be returned.
type AwaitedStoreRead = (Arc<Partition>, ColdReadGoal);

/// Resumes a ListOffsets request that is waiting for the object store when a read completes, and sends the
/// request's response when its deadline expires.
#[derive(Default)]
struct ListOffsetsWaker(Mutex<ListOffsetsWakerState>);

#[derive(Default)]
struct ListOffsetsWakerState {
    /// The keys in `ListOffsetsJob::waiting` of the partitions whose object store read has ended, and whose
    /// lookup has not been retried yet.
    fired: Vec<usize>,
    /// The ListOffsets request while it waits for the object store and occupies no worker. The request and its
    /// waker keep each other alive until a read ends or the deadline expires.
    parked: Option<ListOffsetsJob>,
    is_expired: bool,
    is_timer_armed: bool,
}

impl WakeTarget for ListOffsetsWaker {
    fn wake(&self, index: usize) {
        let mut state = self.0.lock();
        state.fired.push(index);
        let parked = state.parked.take();
        drop(state);
        if let Some(job) = parked {
            job.resume();
        }
    }
}

impl DeadlineHandler for ListOffsetsWaker {
    fn on_deadline(&self, _at: Instant) {
        let mut state = self.0.lock();
        state.is_expired = true;
        let parked = state.parked.take();
        drop(state);
        if let Some(job) = parked {
            job.send();
        }
    }
}

impl ListOffsetsJob {
    fn new(
        broker: BrokerAccess,
        request: ListOffsetsRequest,
        responder: Responder,
        deadline: Instant,
    ) -> Self {
        Self {
            topics: Vec::with_capacity(request.topics.len()),
            broker,
            responder,
            request,
            duplicates: SortedSet::new(),
            batch_budget: HEADER_READS_MAX,
            deadline,
            waiting: SortedMap::new(),
            last_watch_index: 0,
            waker: None,
        }
    }

    /// Returns the ListOffsets response entry for one partition. `search` holds the progress of its search by
    /// timestamp.
    ///
    /// If the lookup needs the object store, schedules a retry for when the read ends, and returns a timeout
    /// error as a placeholder. If the store is needed only to report a record's age, which is Highwater's own
    /// extension, the placeholder has the offset without the age.
    fn resolve_partition(
        &mut self,
        position: PartitionPosition,
        mut search: TimeSearch,
    ) -> ListOffsetsPartitionResponse {
        let index = self.request.topics[position.topic].partitions[position.partition].partition_index;
        let (response, awaited_read) = self
            .find_offset(position, &mut search)
            .unwrap_or_else(|code| (error_response(index, code), None));
        let Some((partition, goal)) = awaited_read else { return response };
        self.last_watch_index += 1;
        let waker = self.waker.get_or_insert_default().clone();
        // The watch needs no removal: it ends when the store read completes or fails.
        if let Err(code) = partition.watch_store(goal, PartitionWaiter::Fetch(waker, self.last_watch_index)) {
            return error_response(index, code);
        }
        self.waiting.insert(self.last_watch_index, (position, search));
        response
    }

    fn find_offset(
        &mut self,
        position: PartitionPosition,
        search: &mut TimeSearch,
    ) -> Result<(ListOffsetsPartitionResponse, Option<AwaitedStoreRead>), ErrorCode> {
        let Self { broker, request, batch_budget, .. } = self;
        let topic = &request.topics[position.topic];
        let requested = &topic.partitions[position.partition];
        let isolation = match request.isolation_level {
            1 => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        };
        let partition = broker.partition(Describe, TopicRef::Name(&topic.name), requested.partition_index)?;
        let current_epoch =
            (requested.current_leader_epoch >= 0).then_some(LeaderEpoch(requested.current_leader_epoch));
        let listed = match partition.list_offset(requested.timestamp, isolation, current_epoch, search) {
            Ok(listed) => listed,
            Err(ListOffsetError::Failed(ErrorCode::OffsetNotAvailable))
                if self.responder.version() < OFFSET_NOT_AVAILABLE_SINCE =>
            {
                return Err(ErrorCode::LeaderNotAvailable);
            }
            Err(ListOffsetError::Failed(code)) => return Err(code),
            Err(ListOffsetError::Pending(goal)) => {
                return Ok((
                    error_response(requested.partition_index, ErrorCode::RequestTimedOut),
                    Some((partition, goal)),
                ));
            }
        };
        let age_offset = Some(requested.age_at).filter(|offset| *offset >= 0);
        let (backlog, goal) = age_offset
            .map(|offset| {
                partition_backlog(&partition, &BacklogOffsets::starting_at(Offset(offset)), batch_budget)
            })
            .transpose()?
            .unzip();
        let oldest_timestamp = backlog.and_then(|backlog| backlog.oldest_timestamp);
        let tiers = request.include_tiers.then(|| {
            partition_tiers(&partition, &broker.metadata().image(), &broker.broker_config().tiering)
        });
        let response = ListOffsetsPartitionResponse {
            partition_index: requested.partition_index,
            timestamp: listed.timestamp.0,
            offset: listed.offset.0,
            leader_epoch: listed.leader_epoch.0,
            age_ms: oldest_timestamp
                .map_or(-1, |oldest_timestamp| (broker.clock().timestamp().0 - oldest_timestamp.0).max(0)),
            left: backlog.map_or(-1, |backlog| backlog.records),
            share: share_stats(broker, &request.share_group, partition.id()).into_iter().collect(),
            tiers: Vec::from_iter(tiers.flatten()),
            ..Default::default()
        };
        Ok((response, goal.flatten().map(|goal| (partition, goal))))
    }

    /// Retries the offset lookup of one partition whose object store read has ended. Returns `false` if there
    /// is no such partition or the request's deadline has expired.
    fn retry_woken_partition(&mut self) -> bool {
        let Some(waker) = &self.waker else { return false };
        let mut state = waker.0.lock();
        let fired = if state.is_expired { None } else { state.fired.pop() };
        drop(state);
        let Some(index) = fired else { return false };
        if let Some((position, search)) = self.waiting.remove(&index) {
            self.topics[position.topic].partitions[position.partition] =
                self.resolve_partition(position, search);
        }
        true
    }

    /// Releases the worker and stores this ListOffsets request in `waker` until an object store read ends or
    /// the deadline expires. If either has already happened, resumes or responds immediately.
    fn park(self, waker: &Arc<ListOffsetsWaker>) {
        let mut state = waker.0.lock();
        if !std::mem::replace(&mut state.is_timer_armed, true) {
            let deadline_handler: Weak<dyn DeadlineHandler> =
                Arc::downgrade(&(waker.clone() as Arc<dyn DeadlineHandler>));
            self.broker.timers().arm(self.deadline, deadline_handler);
        }
        if state.is_expired {
            drop(state);
            self.send();
        } else if state.fired.is_empty() {
            state.parked = Some(self);
        } else {
            drop(state);
            self.resume();
        }
    }

    fn resume(self) {
        let broker = self.broker.clone();
        broker.read_workers().submit(self);
    }

    fn send(self) {
        self.responder.send(&ListOffsetsResponse { topics: self.topics, ..Default::default() });
    }

    /// Starts the response entry for the request's next topic. Returns `false` if no topic remains.
    fn start_next_topic(&mut self) -> bool {
        let Some(topic) = self.request.topics.get(self.topics.len()) else { return false };
        let mut seen = SortedSet::new();
        self.duplicates =
            topic.partitions.iter().map(|p| p.partition_index).filter(|p| !seen.insert(*p)).collect();
        let partitions = Vec::with_capacity(topic.partitions.len());
        self.topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions });
        true
    }
}

impl TimeSlicedTask for ListOffsetsJob {
    fn step(&mut self) -> bool {
        let Some(topic) = self.topics.len().checked_sub(1) else { return self.start_next_topic() };
        let position = PartitionPosition { topic, partition: self.topics[topic].partitions.len() };
        let Some(requested) = self.request.topics[topic].partitions.get(position.partition) else {
            return self.start_next_topic() || self.retry_woken_partition();
        };
        let response = if self.duplicates.contains(&requested.partition_index) {
            error_response(requested.partition_index, ErrorCode::InvalidRequest)
        } else if !is_timestamp_supported(requested.timestamp, self.responder.version()) {
            error_response(requested.partition_index, ErrorCode::UnsupportedVersion)
        } else {
            self.resolve_partition(position, TimeSearch::default())
        };
        self.topics[topic].partitions.push(response);
        true
    }

    fn is_awaited(&self) -> bool {
        !self.responder.is_closed()
    }

    fn finish(self, outcome: Result<(), TaskAborted>) {
        assert_eq!(outcome, Ok(()), "read jobs have no limits");
        match self.waker.clone() {
            Some(waker) if !self.waiting.is_empty() => self.park(&waker),
            _ => self.send(),
        }
    }
}

fn error_response(partition_index: i32, error_code: ErrorCode) -> ListOffsetsPartitionResponse {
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
fn share_stats(
    broker: &BrokerAccess,
    group: &str,
    partition: TopicPartition,
) -> Option<SharePartitionFigures> {
    let share_partition = (!group.is_empty() && broker.is_allowed(Describe, Resource::group(group)))
        .then(|| broker.shares().existing_cell(group, partition))??;
    share_partition.stats().map(|stats| stats_to_message(&stats))
}

/// Whether ListOffsets `version` supports `timestamp`. The special timestamps were added over time: -3 in
/// version 7 (KIP-734), -4 in 8 (KIP-405), -5 in 9 (KIP-1005) and -6 in 11 (KIP-1023).
const fn is_timestamp_supported(timestamp: i64, version: i16) -> bool {
    match timestamp {
        MAX_TIMESTAMP => version >= 7,
        -4 => version >= 8,
        -5 => version >= 9,
        -6 => version >= 11,
        _ => true,
    }
}

/// Handles OffsetForLeaderEpoch: responds with the end offset of the requested leader epoch in each partition.
/// Requires `Describe` on the topic or `ClusterAction` on the cluster.
pub(super) fn for_leader_epoch(call: RequestCall<'_>, request: OffsetForLeaderEpochRequest) {
    let broker = call.broker.with_cluster_override(ClusterAction);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in topic.partitions {
            let current_epoch =
                (requested.current_leader_epoch >= 0).then_some(LeaderEpoch(requested.current_leader_epoch));
            let end = broker.partition(Describe, TopicRef::Name(&topic.topic), requested.partition).and_then(
                |partition| partition.epoch_end(LeaderEpoch(requested.leader_epoch), current_epoch),
            );
            partitions.push(match end {
                Ok(end) => EpochEndOffset {
                    partition: requested.partition,
                    leader_epoch: end.epoch.0,
                    end_offset: end.end.0,
                    ..Default::default()
                },
                Err(error_code) => EpochEndOffset {
                    error_code,
                    partition: requested.partition,
                    leader_epoch: -1,
                    end_offset: -1,
                },
            });
        }
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    call.responder.send(&OffsetForLeaderEpochResponse { topics, ..Default::default() });
}
