//! Copies the partitions of one mirror that the local broker leads. The copier fetches from the source like a
//! `read_uncommitted` consumer.
//!
//! The copier performs no IO. Its caller calls [`MirrorCopier::poll`] after every other call and at
//! [`MirrorCopier::next_timeout`], sends the returned requests, and passes each response back. The copier
//! stores no position: it fetches from the end of the local log.
//!
//! A poll visits only the partitions whose state has changed, so the cost of an idle mirror does not depend on
//! its partition count.

mod compare;
mod desired;
mod invariants;
mod link;
mod partition;

pub use compare::BatchFingerprint;
pub(crate) use desired::compacted_lag_limit_ms;
pub use desired::{DesiredCopy, desired_copies};

use crate::error::SourceError;
use crate::status::{CopyState, MirrorStop, OngoingFailure, PartitionReport, SourceLogStatus};
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{
    BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId, TopicPartition,
};
use highwater_core::metadata::Mirror;
use highwater_core::replica::special_timestamps::{EARLIEST, LATEST};
use highwater_core::replica::{CopyPosition, CopyRequest};
use highwater_core::retention::RetentionLimits;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Now};
use highwater_protocol::messages::{
    FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, MetadataResponse,
};
use highwater_protocol::{ErrorCode, Uuid};
use link::{FetchSessionDelta, InFlightRequest, SourceBrokerLink};
use partition::{CopyAction, PartitionCopier, to_source_error};
use std::sync::Arc;
use std::time::Duration;

/// The size of the largest batch that a mirror copies. Kafka accepts no larger request by default, and such a
/// batch fits into one frame to a follower.
pub const BATCH_BYTES_MAX: usize = 100 << 20;

const FETCH_BYTES_MAX: u64 = 16 << 20;
const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);
/// If a Fetch or ListOffsets request to the source is in flight for longer than this many milliseconds, its
/// partitions are reported as `CopyState::Waiting`, so that the operator sees the problem long before the
/// request times out.
const SLOW_REQUEST_MS: i64 = 2000;
/// The upper limit on how long a mirror pauses when a source broker throttles its fetches.
const THROTTLE_MAX: Duration = Duration::from_secs(60);

/// The interface through which `MirrorCopier` reads and changes the local broker's logs, into which it copies
/// the source's records.
pub trait TargetLogs {
    /// Returns the offsets and epochs of a mirror partition's local log. Returns `None` if the local replica is
    /// not the leader, or the topic is no longer being copied.
    fn position(&self, id: TopicPartition) -> Option<CopyPosition>;

    /// Passes a change (an append, a truncation or a new log start) to the partition's local replica. The
    /// replica ignores it if the request's leader epoch or log end no longer match.
    fn apply(&self, id: TopicPartition, request: CopyRequest);

    /// Returns the header of the first batch in the partition's local log that contains `offset` or a later
    /// offset, or `None` if there is no such batch.
    fn batch_from(&self, id: TopicPartition, offset: Offset) -> Option<BatchHeader>;

    /// Returns the header of the first batch at or after an offset that only the object store has. Returns
    /// `None` until the store has returned the batch.
    fn cold_batch_from(&self, _: TopicPartition, _: Offset) -> Option<BatchHeader> {
        None
    }

    /// Returns the producer id and first offset of the partition's oldest open transactions.
    fn open_transactions(&self, id: TopicPartition) -> Vec<(ProducerId, Offset)>;

    /// Returns the offset before which `limits` would delete the partition's records, or `None` if they would delete none.
    fn retention_log_start(&self, _: TopicPartition, _: RetentionLimits) -> Option<Offset> {
        None
    }

    /// Whether the disk that holds the partition's log has free space.
    fn has_free_space(&self, id: TopicPartition) -> bool;

    /// Returns how long to delay the next fetch after appending `bytes` bytes, so that the disk can keep up.
    fn write_delay(&self, bytes: usize) -> Duration;
}

/// A request that `MirrorCopier`, which performs no IO, needs its caller to send to the source cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum SourceRequest {
    /// A Metadata request for these topics, to any source broker. Pass the response to
    /// [`MirrorCopier::handle_metadata`].
    Metadata(Vec<String>),
    /// Two ListOffsets requests to one source broker: the first for its partitions' start offsets, and the
    /// second for their end offsets. A request can query only one offset per partition. Pass the responses to
    /// [`MirrorCopier::handle_list_offsets`].
    ListOffsets(BrokerId, Box<[ListOffsetsRequest; 2]>),
    /// A Fetch request to one source broker. The flag indicates whether all topics have ids; if not, the
    /// request needs a version before 13. Pass the response to [`MirrorCopier::handle_fetch`].
    Fetch(BrokerId, Box<FetchRequest>, bool),
}

/// The state machine that copies the partitions of one mirror that the local broker leads. It performs no IO:
/// the caller sends the requests that [`MirrorCopier::poll`] returns to the source cluster, and passes the
/// responses back.
#[derive(Debug)]
pub struct MirrorCopier {
    cluster_id: String,
    bytes_per_second_max: Option<u64>,
    partitions: SortedMap<TopicPartition, PartitionCopier>,
    /// The target's topic ids, keyed by topic name.
    topic_ids_by_name: SortedMap<Arc<str>, TopicId>,
    /// The target's topic ids, keyed by the id of the same topic at the source.
    topic_ids_by_source_id: SortedMap<TopicId, TopicId>,
    links: SortedMap<BrokerId, SourceBrokerLink>,
    /// The partitions whose next action may have changed, and which the next poll must therefore visit.
    dirty: SortedSet<TopicPartition>,
    /// The times at which to poll partitions again. Each partition has at most one entry, which
    /// `timer_by_partition` indexes.
    timers: SortedSet<(Instant, TopicPartition)>,
    timer_by_partition: SortedMap<TopicPartition, Instant>,
    /// The partitions that wait for the next Metadata request to the source, to find their leaders there.
    awaiting_metadata: SortedSet<TopicPartition>,
    /// The partitions that the Metadata request in flight to the source covers. `None` if no such request is in
    /// flight.
    metadata_in_flight: Option<SortedSet<TopicPartition>>,
    /// The earliest time for the next fetch, which enforces the mirror's rate limit and lets the disk keep up.
    not_before: Option<Instant>,
    /// The reason why each stopped partition has stopped copying, once that reason has been queued for
    /// `take_stops`. Ensures that each stop is logged only once.
    reported_stops: SortedMap<TopicPartition, MirrorStop>,
    pending_stops: Vec<(Arc<str>, PartitionIndex, MirrorStop)>,
}

impl MirrorCopier {
    /// Creates the state machine that copies records for `mirror`. It copies no partitions until
    /// [`MirrorCopier::assign`] is called.
    pub fn new(mirror: &Mirror) -> Self {
        Self {
            cluster_id: mirror.cluster_id.clone(),
            bytes_per_second_max: mirror.bytes_per_second_max,
            partitions: SortedMap::new(),
            topic_ids_by_name: SortedMap::new(),
            topic_ids_by_source_id: SortedMap::new(),
            links: SortedMap::new(),
            dirty: SortedSet::new(),
            timers: SortedSet::new(),
            timer_by_partition: SortedMap::new(),
            awaiting_metadata: SortedSet::new(),
            metadata_in_flight: None,
            not_before: None,
            reported_stops: SortedMap::new(),
            pending_stops: Vec::new(),
        }
    }

    /// Replaces the set of partitions to copy with the result of [`desired_copies`].
    pub fn assign(&mut self, mirror: &Mirror, desired: Vec<DesiredCopy>) {
        if self.bytes_per_second_max != mirror.bytes_per_second_max {
            // One large batch can cost minutes at a mistyped rate, which its correction must not wait out.
            self.not_before = None;
        }
        self.bytes_per_second_max = mirror.bytes_per_second_max;
        let mut before = std::mem::take(&mut self.partitions);
        self.topic_ids_by_name.clear();
        let ids_before = std::mem::take(&mut self.topic_ids_by_source_id);
        for desired in desired {
            let id = desired.id;
            self.topic_ids_by_name.insert(desired.topic.clone(), id.topic_id);
            self.topic_ids_by_source_id.insert(desired.source_id, id.topic_id);
            let existing = before.remove(&id);
            if existing.as_ref().is_none_or(|copier| copier.desired != desired) {
                self.dirty.insert(id);
            }
            let mut copier = existing.unwrap_or_else(|| PartitionCopier::new(desired.clone()));
            if let Some(link) = copier.link.and_then(|broker| self.links.get(&broker)) {
                record_idle_fetch(link, id, &mut copier);
            }
            copier.set_desired(desired);
            self.partitions.insert(id, copier);
        }
        for (id, copier) in &before {
            if let Some(link) = copier.link.and_then(|broker| self.links.get_mut(&broker)) {
                link.set_partition(*id, None);
                link.awaiting_offsets.remove(id);
            }
            self.reported_stops.remove(id);
        }
        // Removing a partition from a fetch session requires its topic's name or id, which is no longer known,
        // so the sessions are recreated.
        if !before.is_empty() || ids_before.keys().any(|id| !self.topic_ids_by_source_id.contains_key(id)) {
            self.links.values_mut().for_each(SourceBrokerLink::recreate_session);
        }
        self.assert_invariants();
    }

    /// Advances the copying of each partition whose state has changed or whose timer has expired, and returns
    /// the requests that the caller must send to the source cluster.
    pub fn poll(&mut self, now: Now, logs: &dyn TargetLogs) -> Vec<SourceRequest> {
        while let Some(&(at, id)) = self.timers.first().filter(|(at, _)| *at <= now.mono) {
            self.timers.remove(&(at, id));
            self.timer_by_partition.remove(&id);
            self.dirty.insert(id);
        }
        self.poll_dirty_partitions(now, logs);
        self.not_before.take_if(|at| *at <= now.mono);
        let mut requests = Vec::from_iter(self.next_metadata());
        for broker in Vec::from_iter(self.links.keys().copied()) {
            requests.extend(self.next_request(now, broker));
        }
        // The check takes time for each partition, so only tests and simulations run it at every step.
        if cfg!(debug_assertions) {
            self.assert_invariants();
        }
        requests
    }

    /// Returns the time at which the caller must call [`MirrorCopier::poll`] if no response arrives earlier.
    /// Returns `None` if no timer is pending.
    pub fn next_timeout(&self) -> Option<Instant> {
        let pauses = self.links.values().filter_map(|link| link.not_before).chain(self.not_before);
        pauses.chain(self.timers.first().map(|(at, _)| *at)).min()
    }

    /// Returns the topic name, partition index and reason of each partition that has stopped copying since the
    /// last call, for the caller to log.
    pub fn take_stops(&mut self) -> Vec<(Arc<str>, PartitionIndex, MirrorStop)> {
        std::mem::take(&mut self.pending_stops)
    }

    /// Returns a report on the copying progress of each assigned partition, except for partitions whose local
    /// replica does not lead in the assigned leader epoch.
    pub fn report(&mut self, now: Now, logs: &dyn TargetLogs) -> Vec<PartitionReport> {
        let mut reports = Vec::with_capacity(self.partitions.len());
        for (id, copier) in &mut self.partitions {
            let mut in_flight_since = None;
            if let Some(link) = copier.link.and_then(|broker| self.links.get(&broker)) {
                record_idle_fetch(link, *id, copier);
                in_flight_since = link.in_flight.as_ref().map(|in_flight| in_flight.sent_at);
            }
            let Some(mut report) = copier.report(now, logs) else { continue };
            if let Some(since) = in_flight_since.filter(|since| now.wall.ms_since(*since) > SLOW_REQUEST_MS)
                && matches!(report.state, CopyState::Copying | CopyState::Starting)
            {
                let reason = "the partition's leader at the source has not answered yet".to_owned();
                report.state = CopyState::Waiting(OngoingFailure { since, reason });
            }
            reports.push(report);
        }
        reports
    }

    /// Deletes a partition's records before `log_start`, which the controller has released, and those that have exceeded
    /// the topic's retention. Deletes no record that the source still has.
    pub fn release_records(&self, logs: &dyn TargetLogs, id: TopicPartition, log_start: Offset) {
        if let Some(copier) = self.partitions.get(&id) {
            copier.release_records(logs, log_start);
        }
    }

    fn poll_dirty_partitions(&mut self, now: Now, logs: &dyn TargetLogs) {
        for id in std::mem::take(&mut self.dirty) {
            if let Some(at) = self.timer_by_partition.remove(&id) {
                self.timers.remove(&(at, id));
            }
            let Some(copier) = self.partitions.get_mut(&id) else { continue };
            let action = copier.next_action(now, logs);
            match copier.stop_reason() {
                Some(stop) if self.reported_stops.get(&id) != Some(stop) => {
                    self.reported_stops.insert(id, stop.clone());
                    self.pending_stops.push((copier.desired.topic.clone(), id.partition, stop.clone()));
                }
                Some(_) => {}
                None => drop(self.reported_stops.remove(&id)),
            }
            if let Some(link) = copier.link.take().and_then(|broker| self.links.get_mut(&broker)) {
                link.set_partition(id, None);
                link.awaiting_offsets.remove(&id);
            }
            let mut poll_at = None;
            match action {
                CopyAction::Idle => {}
                CopyAction::Wait(until) => poll_at = Some(until),
                CopyAction::Metadata => drop(self.awaiting_metadata.insert(id)),
                CopyAction::ListOffsets(broker) => {
                    self.links.entry(broker).or_default().awaiting_offsets.insert(id);
                    copier.link = Some(broker);
                }
                CopyAction::Fetch(broker, fetch, at) => {
                    self.links.entry(broker).or_default().set_partition(id, Some(fetch));
                    (copier.link, poll_at) = (Some(broker), at);
                }
            }
            if let Some(at) = poll_at {
                self.timer_by_partition.insert(id, at);
                self.timers.insert((at, id));
            }
        }
    }

    fn next_metadata(&mut self) -> Option<SourceRequest> {
        if self.metadata_in_flight.is_some() || self.awaiting_metadata.is_empty() {
            return None;
        }
        let requested = std::mem::take(&mut self.awaiting_metadata);
        let mut names =
            Vec::from_iter(requested.iter().filter_map(|id| Some(&*self.partitions.get(id)?.desired.topic)));
        names.dedup();
        let names = names.into_iter().map(str::to_owned).collect();
        self.metadata_in_flight = Some(requested);
        Some(SourceRequest::Metadata(names))
    }

    fn next_request(&mut self, now: Now, broker: BrokerId) -> Option<SourceRequest> {
        let link = self.links.get_mut(&broker)?;
        link.not_before.take_if(|at| *at <= now.mono);
        if link.in_flight.is_some() || link.not_before.is_some() {
            return None;
        }
        if !link.awaiting_offsets.is_empty() {
            let epoch = |id: TopicPartition| Some((id, self.partitions.get(&id)?.source_epoch.0));
            let epochs = SortedMap::from_iter(
                std::mem::take(&mut link.awaiting_offsets).into_iter().filter_map(epoch),
            );
            let requests = [EARLIEST, LATEST]
                .map(|timestamp| list_offsets_request(&self.partitions, &epochs, timestamp));
            link.in_flight = Some(InFlightRequest { sent_at: now.wall, list_offsets_epochs: epochs });
            return Some(SourceRequest::ListOffsets(broker, Box::new(requests)));
        }
        if self.not_before.is_some() {
            return None;
        }
        let delta = link.next_fetch()?;
        assert!(
            link.awaiting_offsets.is_empty(),
            "a partition that waits for its ends comes before any fetch"
        );
        link.in_flight = Some(InFlightRequest { sent_at: now.wall, list_offsets_epochs: SortedMap::new() });
        let has_ids = !self.topic_ids_by_source_id.contains_key(&TopicId::ZERO);
        Some(SourceRequest::Fetch(broker, Box::new(self.fetch_request(now, delta)), has_ids))
    }

    fn fetch_request(&self, now: Now, delta: FetchSessionDelta) -> FetchRequest {
        // A partition that waits for its followers must not also wait for an idle fetch to time out.
        let is_copying_partition = |(_, id): &&(Instant, TopicPartition)| {
            self.partitions.get(id).is_some_and(PartitionCopier::is_copying)
        };
        let next_timer = self
            .timers
            .iter()
            .take_while(|(at, _)| *at < now.mono + FETCH_WAIT_MAX)
            .find(is_copying_partition);
        let wait = next_timer.map_or(FETCH_WAIT_MAX, |(at, _)| at.since(now.mono));
        let bytes_max =
            self.bytes_per_second_max.map_or(FETCH_BYTES_MAX, |rate| (rate / 4).min(FETCH_BYTES_MAX));
        let mut request = FetchRequest {
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX).max(1),
            min_bytes: 1,
            max_bytes: i32::try_from(bytes_max).unwrap_or(i32::MAX),
            session_id: delta.session_id,
            session_epoch: delta.session_epoch,
            ..FetchRequest::default()
        };
        let topic_name_and_id = |id| {
            self.partitions.get(&id).map(|copier| (&*copier.desired.topic, Uuid(copier.desired.source_id.0)))
        };
        for (id, fetch) in delta.changed {
            let Some((name, topic_id)) = topic_name_and_id(id) else { continue };
            match request.topics.last_mut().filter(|last| last.topic == name) {
                Some(last) => last.partitions.push(fetch),
                None => request.topics.push(FetchTopic {
                    topic: name.to_owned(),
                    topic_id,
                    partitions: vec![fetch],
                }),
            }
        }
        for id in delta.forgotten {
            let Some((name, topic_id)) = topic_name_and_id(id) else { continue };
            let forgotten = &mut request.forgotten_topics_data;
            match forgotten.last_mut().filter(|last| last.topic == name) {
                Some(last) => last.partitions.push(id.partition.0),
                None => {
                    forgotten.push(ForgottenTopic {
                        topic: name.to_owned(),
                        topic_id,
                        partitions: vec![id.partition.0],
                    });
                }
            }
        }
        request
    }

    fn fail_partitions(
        &mut self,
        now: Now,
        ids: impl IntoIterator<Item = TopicPartition>,
        error: &SourceError,
    ) {
        for id in ids {
            if let Some(copier) = self.partitions.get_mut(&id) {
                copier.fail(now, error);
                self.dirty.insert(id);
            }
        }
    }

    /// Passes the response to [`SourceRequest::Metadata`] to the partitions that wait to learn their leaders at
    /// the source. They back off and retry if the request failed, the response comes from another cluster, or
    /// it omits their topic.
    pub fn handle_metadata(&mut self, now: Now, response: Result<MetadataResponse, SourceError>) {
        let Some(mut requested) = self.metadata_in_flight.take() else { return };
        let response = match response {
            Ok(response) => response,
            Err(error) => return self.fail_partitions(now, requested, &error),
        };
        if let Err(error) =
            check_cluster(&self.cluster_id, response.cluster_id.as_deref().unwrap_or_default())
        {
            return self.fail_partitions(now, requested, &error);
        }
        for topic in &response.topics {
            let Some(&topic_id) = topic.name.as_deref().and_then(|name| self.topic_ids_by_name.get(name))
            else {
                continue;
            };
            let leaders = SortedMap::from_iter(
                topic
                    .partitions
                    .iter()
                    .map(|it| (it.partition_index, (BrokerId(it.leader_id), LeaderEpoch(it.leader_epoch)))),
            );
            let partition_id = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
            for id in Vec::from_iter(requested.range(partition_id(0)..=partition_id(i32::MAX)).copied()) {
                requested.remove(&id);
                if let Some(copier) = self.partitions.get_mut(&id) {
                    copier.handle_metadata(now, topic, leaders.get(&id.partition.0).copied());
                    self.dirty.insert(id);
                }
            }
        }
        self.fail_partitions(
            now,
            requested,
            &SourceError::Unavailable("the source's metadata leave the topic out".to_owned()),
        );
    }

    /// Passes the start and end offsets that `broker` returned for [`SourceRequest::ListOffsets`] to the
    /// partitions, which then compare their logs with the source's. After an error, the affected partitions
    /// back off and retry.
    pub fn handle_list_offsets(
        &mut self,
        now: Now,
        logs: &dyn TargetLogs,
        broker: BrokerId,
        responses: Result<[ListOffsetsResponse; 2], SourceError>,
    ) {
        let Some(in_flight) = self.links.get_mut(&broker).and_then(|link| link.in_flight.take()) else {
            return;
        };
        let [starts, ends] = match responses {
            Ok(responses) => responses.map(|response| self.listed_offsets(response)),
            Err(error) => return self.fail_link(now, broker, in_flight, &error),
        };
        for (id, epoch) in in_flight.list_offsets_epochs {
            let Some(copier) = self.partitions.get_mut(&id).filter(|copier| copier.link == Some(broker))
            else {
                continue;
            };
            let listed =
                |offsets: &SortedMap<_, _>| *offsets.get(&id).unwrap_or(&Err(ErrorCode::UnknownServerError));
            match (listed(&starts), listed(&ends)) {
                (Ok(start), Ok(end)) => {
                    let source = SourceLogStatus {
                        start,
                        end: end.max(start),
                        leader_epoch: LeaderEpoch(epoch),
                        requested_at: in_flight.sent_at,
                    };
                    copier.handle_source_offsets(now, logs, source);
                }
                (Err(code), _) | (_, Err(code)) => copier.fail(now, &to_source_error(code)),
            }
            self.dirty.insert(id);
        }
    }

    fn listed_offsets(
        &self,
        response: ListOffsetsResponse,
    ) -> SortedMap<TopicPartition, Result<Offset, ErrorCode>> {
        let mut offsets = SortedMap::new();
        for topic in response.topics {
            let Some(&topic_id) = self.topic_ids_by_name.get(topic.name.as_str()) else { continue };
            for partition in topic.partitions {
                let offset = match partition.error_code {
                    ErrorCode::None if (0..i64::MAX / 2).contains(&partition.offset) => {
                        Ok(Offset(partition.offset))
                    }
                    ErrorCode::None => Err(ErrorCode::OffsetNotAvailable),
                    code => Err(code),
                };
                offsets.insert(
                    TopicPartition { topic_id, partition: PartitionIndex(partition.partition_index) },
                    offset,
                );
            }
        }
        offsets
    }

    /// Discards the fetch session and request state for a source broker after a failed request, and makes its
    /// partitions back off. The broker may have lost records since its last response, so those partitions
    /// compare their logs with the source's again.
    fn fail_link(&mut self, now: Now, broker: BrokerId, in_flight: InFlightRequest, error: &SourceError) {
        let Some(link) = self.links.remove(&broker) else { return };
        let mut failed = link.tracked_partitions();
        failed.extend(in_flight.list_offsets_epochs.into_keys());
        failed.retain(|id| {
            let Some(copier) = self.partitions.get_mut(id).filter(|copier| copier.link == Some(broker))
            else {
                return false;
            };
            record_idle_fetch(&link, *id, copier);
            true
        });
        self.fail_partitions(now, failed, error);
    }

    /// Passes the response to [`SourceRequest::Fetch`] to the partitions, which append the batches to their
    /// local logs or compare them with those logs. Delays the next fetch if the source's throttle, the mirror's
    /// rate limit or the disk requires it.
    ///
    /// If the source rejects an incremental fetch, the next fetch opens a new session. After any other failure
    /// of the request, the partitions of `broker` back off and retry.
    pub fn handle_fetch(
        &mut self,
        now: Now,
        logs: &dyn TargetLogs,
        broker: BrokerId,
        response: Result<FetchResponse, SourceError>,
    ) {
        self.poll_dirty_partitions(now, logs);
        let Some(link) = self.links.get_mut(&broker) else { return };
        let Some(in_flight) = link.in_flight.take() else { return };
        let response = match response {
            Ok(response) => response,
            Err(error) => return self.fail_link(now, broker, in_flight, &error),
        };
        if response.error_code.is_error() {
            if !link.is_incremental() {
                return self.fail_link(now, broker, in_flight, &to_source_error(response.error_code));
            }
            return link.reset_session();
        }
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0).unsigned_abs().into());
        if !throttle.is_zero() {
            link.not_before = Some(now.mono + throttle.min(THROTTLE_MAX));
            // Kafka throttles a fetch with an empty response, which carries no information about any partition.
            if response.responses.is_empty() {
                return link.handle_throttled(response.session_id);
            }
        }
        link.advance_session(response.session_id);
        let mut bytes = 0;
        for topic in &response.responses {
            let by_id = || self.topic_ids_by_source_id.get(&TopicId(topic.topic_id.0));
            let Some(&topic_id) = self.topic_ids_by_name.get(topic.topic.as_str()).or_else(by_id) else {
                continue;
            };
            for data in &topic.partitions {
                let id = TopicPartition { topic_id, partition: PartitionIndex(data.partition_index) };
                let Some(copier) = self.partitions.get_mut(&id) else { continue };
                record_idle_fetch(link, id, copier);
                if let Some(fetch) = link.unchanged_fetch(id).filter(|_| self.dirty.insert(id)) {
                    bytes +=
                        copier.handle_fetch(now, logs, (Offset(fetch.fetch_offset), in_flight.sent_at), data);
                }
            }
        }
        link.complete_fetch(in_flight.sent_at);
        self.delay_next_fetch(now, logs, bytes);
    }

    fn delay_next_fetch(&mut self, now: Now, logs: &dyn TargetLogs, bytes: usize) {
        let for_rate = |rate: u64| Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        let pause = self.bytes_per_second_max.map_or(Duration::ZERO, for_rate).max(logs.write_delay(bytes));
        if !pause.is_zero() {
            self.not_before = Some(self.not_before.map_or(now.mono, |at| at.max(now.mono)) + pause);
        }
    }
}

/// Checks that the cluster id `found` at the source's address is the id that the mirror was created for.
pub fn check_cluster(expected: &str, found: &str) -> Result<(), SourceError> {
    if found == expected {
        return Ok(());
    }
    Err(SourceError::Unusable(format!(
        "the cluster {found} answers at the source's address, and the source is the cluster {expected}"
    )))
}

/// Updates a partition's caught-up time from the last fetch that completed on `link`, the fetch session with
/// its source broker. The response omits a partition that has no new records, so the partition learns of such a
/// fetch only through this call.
fn record_idle_fetch(link: &SourceBrokerLink, id: TopicPartition, copier: &mut PartitionCopier) {
    if let Some((offset, at)) = link.last_completed_fetch(id) {
        copier.handle_idle_fetch(at, offset);
    }
}

fn list_offsets_request(
    partitions: &SortedMap<TopicPartition, PartitionCopier>,
    epochs: &SortedMap<TopicPartition, i32>,
    timestamp: i64,
) -> ListOffsetsRequest {
    let mut request =
        ListOffsetsRequest { replica_id: -1, timeout_ms: 10_000, ..ListOffsetsRequest::default() };
    for (id, epoch) in epochs {
        let Some(name) = partitions.get(id).map(|copier| &*copier.desired.topic) else { continue };
        let partition = ListOffsetsPartition {
            partition_index: id.partition.0,
            current_leader_epoch: *epoch,
            timestamp,
            ..ListOffsetsPartition::default()
        };
        match request.topics.last_mut().filter(|last| last.name == name) {
            Some(last) => last.partitions.push(partition),
            None => {
                request.topics.push(ListOffsetsTopic { name: name.to_owned(), partitions: vec![partition] });
            }
        }
    }
    request
}
