//! Copies the partitions of one mirror that the local broker leads. The copier fetches from the source like a
//! `read_uncommitted` consumer.
//!
//! The shell calls [`MirrorCopier::poll`] after every other call and at [`MirrorCopier::next_timeout`], sends
//! the returned requests, and passes each response back. The copier stores no position: it fetches from the end
//! of the local log.
//!
//! A poll visits only the partitions whose state has changed, so the cost of an idle mirror does not depend on
//! its partition count.

mod compare;
mod invariants;
mod link;
mod partition;
mod wanted;

pub(crate) use wanted::tombstone_ms;
pub use wanted::{Wanted, wanted};

use crate::error::SourceError;
use crate::status::{CopyState, Failure, PartitionReport, SourceLog, Stop};
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{
    BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId, TopicPartition,
};
use highwater_core::metadata::Mirror;
use highwater_core::replica::{Copied, CopyPosition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Now};
use highwater_protocol::messages::{
    FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, MetadataResponse,
};
use highwater_protocol::{ErrorCode, Uuid};
use link::{Asked, Delta, Link};
use partition::{Need, Part, explain};
use std::sync::Arc;
use std::time::Duration;

/// The size of the largest batch that a mirror copies. Kafka accepts no larger request by default, and such a
/// batch fits into one frame to a follower.
pub const BATCH_BYTES_MAX: usize = 100 << 20;

const FETCH_BYTES_MAX: u64 = 16 << 20;
const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);
/// If a request to the source is in flight for longer than this, its partitions are reported as waiting, long
/// before the request times out.
const SILENCE_MS_MAX: i64 = 2000;
/// The longest throttle time from the source that the copier honours.
const THROTTLE_MAX: Duration = Duration::from_secs(60);

/// The special ListOffsets timestamps that query the end and the start of a log.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The copier's interface to the local broker's logs.
pub trait Logs {
    /// Returns the offsets and epochs of a mirror partition's local log, or `None` if the local replica is not
    /// its copying leader.
    fn position(&self, id: TopicPartition) -> Option<CopyPosition>;

    /// Passes a change (an append, a truncation or a new log start) to the partition's local replica.
    fn copy(&self, id: TopicPartition, copied: Copied);

    /// Returns the header of the first local batch that contains `offset` or a later offset.
    fn batch_from(&self, id: TopicPartition, offset: Offset) -> Option<BatchHeader>;

    /// Returns the header of the first batch at or after an offset that only the object store has. Returns
    /// `None` until the store has returned the batch.
    fn cold_batch_from(&self, _: TopicPartition, _: Offset) -> Option<BatchHeader> {
        None
    }

    /// Returns the producer id and first offset of the partition's oldest open transactions.
    fn open_transactions(&self, id: TopicPartition) -> Vec<(ProducerId, Offset)>;

    /// Whether the disk that holds the partition's log has free space.
    fn has_room(&self, id: TopicPartition) -> bool;

    /// Returns how long to delay the next fetch after appending `bytes` bytes, so that the disk can keep up.
    fn pause_for(&self, bytes: usize) -> Duration;
}

/// A request that the shell must send to the source cluster for the copier.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// A Metadata request for these topics, to any source broker. Pass the response to
    /// [`MirrorCopier::handle_metadata`].
    Metadata(Vec<String>),
    /// Two ListOffsets requests to one source broker, for the start and the end offsets. Pass the responses to
    /// [`MirrorCopier::handle_list_offsets`].
    Ends(BrokerId, Box<[ListOffsetsRequest; 2]>),
    /// A Fetch request to one source broker. The flag indicates whether all topics have ids; if not, the
    /// request needs a version before 13. Pass the response to [`MirrorCopier::handle_fetch`].
    Fetch(BrokerId, Box<FetchRequest>, bool),
}

/// The state machine that copies the partitions of one mirror that the local broker leads. The [module](self)
/// describes how the shell drives it.
#[derive(Debug)]
pub struct Copier {
    cluster_id: String,
    bytes_per_second_max: Option<u64>,
    parts: SortedMap<TopicPartition, Part>,
    /// The target's topic ids by topic name. `by_source_id` holds the same ids by the source's topic id.
    by_name: SortedMap<Arc<str>, TopicId>,
    by_source_id: SortedMap<TopicId, TopicId>,
    links: SortedMap<BrokerId, Link>,
    /// The partitions whose next action may have changed, and which the next poll must therefore visit.
    touched: SortedSet<TopicPartition>,
    /// The times at which to poll partitions again. Each partition has at most one entry, which
    /// `timer_by_partition` indexes.
    timers: SortedSet<(Instant, TopicPartition)>,
    due: SortedMap<TopicPartition, Instant>,
    /// The partitions that wait for the next Metadata request. `metadata_in_flight` holds the partitions of the
    /// request in flight.
    unlocated: SortedSet<TopicPartition>,
    locating: Option<SortedSet<TopicPartition>>,
    /// The earliest time for the next fetch, which enforces the mirror's rate limit and lets the disk keep up.
    not_before: Option<Instant>,
    /// The stop reason of each stopped partition that is already queued for or reported to the shell, so that
    /// each stop is logged once.
    told: SortedMap<TopicPartition, Stop>,
    untold: Vec<(Arc<str>, PartitionIndex, Stop)>,
}

impl Copier {
    /// Creates a copier for `mirror` with no partitions assigned.
    pub fn new(mirror: &Mirror) -> Self {
        Self {
            cluster_id: mirror.cluster_id.clone(),
            bytes_per_second_max: mirror.bytes_per_second_max,
            parts: SortedMap::new(),
            by_name: SortedMap::new(),
            by_source_id: SortedMap::new(),
            links: SortedMap::new(),
            touched: SortedSet::new(),
            timers: SortedSet::new(),
            due: SortedMap::new(),
            unlocated: SortedSet::new(),
            locating: None,
            not_before: None,
            told: SortedMap::new(),
            untold: Vec::new(),
        }
    }

    /// Replaces the set of partitions to copy with the result of [`desired_copies`].
    pub fn assign(&mut self, mirror: &Mirror, wanted: Vec<Wanted>) {
        self.bytes_per_second_max = mirror.bytes_per_second_max;
        let mut before = std::mem::take(&mut self.parts);
        self.by_name.clear();
        let ids_before = std::mem::take(&mut self.by_source_id);
        for wanted in wanted {
            let id = wanted.id;
            self.by_name.insert(wanted.topic.clone(), id.topic_id);
            self.by_source_id.insert(wanted.source_id, id.topic_id);
            let known = before.remove(&id);
            if known.as_ref().is_none_or(|part| part.wanted != wanted) {
                self.touched.insert(id);
            }
            let mut part = known.unwrap_or_else(|| Part::new(wanted.clone()));
            if let Some(link) = part.link.and_then(|broker| self.links.get(&broker)) {
                note_silence(link, id, &mut part);
            }
            part.want(wanted);
            self.parts.insert(id, part);
        }
        for (id, part) in &before {
            if let Some(link) = part.link.and_then(|broker| self.links.get_mut(&broker)) {
                link.set(*id, None);
                link.ends.remove(id);
            }
            self.told.remove(id);
        }
        // Removing a partition from a fetch session requires its topic's name or id, which is no longer known,
        // so the sessions are recreated.
        if !before.is_empty() || ids_before.keys().any(|id| !self.by_source_id.contains_key(id)) {
            self.links.values_mut().for_each(Link::ask_anew);
        }
        self.assert_invariants();
    }

    /// Advances the partitions that are ready, and returns the requests to send to the source.
    pub fn poll(&mut self, now: Now, logs: &dyn Logs) -> Vec<Request> {
        while let Some(&(at, id)) = self.timers.first().filter(|(at, _)| *at <= now.mono) {
            self.timers.remove(&(at, id));
            self.due.remove(&id);
            self.touched.insert(id);
        }
        self.look_at_touched(now, logs);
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

    /// Returns the time at which the shell must call [`MirrorCopier::poll`] if no response arrives earlier.
    pub fn next_timeout(&self) -> Option<Instant> {
        let pauses = self.links.values().filter_map(|link| link.not_before).chain(self.not_before);
        pauses.chain(self.timers.first().map(|(at, _)| *at)).min()
    }

    /// Returns the topic, index and stop reason of each partition that has stopped since the last call, for the
    /// shell to log.
    pub fn take_stops(&mut self) -> Vec<(Arc<str>, PartitionIndex, Stop)> {
        std::mem::take(&mut self.untold)
    }

    /// Returns a report for each assigned partition, except for partitions whose local replica is not the
    /// leader yet.
    pub fn report(&mut self, now: Now, logs: &dyn Logs) -> Vec<PartitionReport> {
        let mut reports = Vec::with_capacity(self.parts.len());
        for (id, part) in &mut self.parts {
            let mut unanswered = None;
            if let Some(link) = part.link.and_then(|broker| self.links.get(&broker)) {
                note_silence(link, *id, part);
                unanswered = link.asked.as_ref().map(|asked| asked.at);
            }
            let Some(mut report) = part.report(logs) else { continue };
            if let Some(since) = unanswered.filter(|since| now.wall.ms_since(*since) > SILENCE_MS_MAX)
                && matches!(report.state, CopyState::Copying | CopyState::Starting)
            {
                let why = "the partition's leader at the source has not answered yet".to_owned();
                report.state = CopyState::Waiting(Failure { since, why });
            }
            reports.push(report);
        }
        reports
    }

    fn look_at_touched(&mut self, now: Now, logs: &dyn Logs) {
        for id in std::mem::take(&mut self.touched) {
            if let Some(at) = self.due.remove(&id) {
                self.timers.remove(&(at, id));
            }
            let Some(part) = self.parts.get_mut(&id) else { continue };
            let need = part.need(now, logs);
            match part.stop() {
                Some(stop) if self.told.get(&id) != Some(stop) => {
                    self.told.insert(id, stop.clone());
                    self.untold.push((part.wanted.topic.clone(), id.partition, stop.clone()));
                }
                Some(_) => {}
                None => drop(self.told.remove(&id)),
            }
            if let Some(link) = part.link.take().and_then(|broker| self.links.get_mut(&broker)) {
                link.set(id, None);
                link.ends.remove(&id);
            }
            let mut look_at = None;
            match need {
                Need::Nothing => {}
                Need::Wait(until) => look_at = Some(until),
                Need::Metadata => drop(self.unlocated.insert(id)),
                Need::Ends(broker) => {
                    self.links.entry(broker).or_default().ends.insert(id);
                    part.link = Some(broker);
                }
                Need::Fetch(broker, wanted, at) => {
                    self.links.entry(broker).or_default().set(id, Some(wanted));
                    (part.link, look_at) = (Some(broker), at);
                }
            }
            if let Some(at) = look_at {
                self.due.insert(id, at);
                self.timers.insert((at, id));
            }
        }
    }

    fn next_metadata(&mut self) -> Option<Request> {
        if self.locating.is_some() || self.unlocated.is_empty() {
            return None;
        }
        let asked = std::mem::take(&mut self.unlocated);
        let mut names =
            Vec::from_iter(asked.iter().filter_map(|id| Some(&*self.parts.get(id)?.wanted.topic)));
        names.dedup();
        let names = names.into_iter().map(str::to_owned).collect();
        self.locating = Some(asked);
        Some(Request::Metadata(names))
    }

    fn next_request(&mut self, now: Now, broker: BrokerId) -> Option<Request> {
        let link = self.links.get_mut(&broker)?;
        link.not_before.take_if(|at| *at <= now.mono);
        if link.asked.is_some() || link.not_before.is_some() {
            return None;
        }
        if !link.ends.is_empty() {
            let epoch = |id: TopicPartition| Some((id, self.parts.get(&id)?.source_epoch.0));
            let ends = SortedMap::from_iter(std::mem::take(&mut link.ends).into_iter().filter_map(epoch));
            let requests = [EARLIEST, LATEST].map(|timestamp| list_offsets(&self.parts, &ends, timestamp));
            link.asked = Some(Asked { at: now.wall, ends });
            return Some(Request::Ends(broker, Box::new(requests)));
        }
        if self.not_before.is_some() {
            return None;
        }
        let delta = link.next_fetch()?;
        assert!(link.ends.is_empty(), "a partition that waits for its ends comes before any fetch");
        link.asked = Some(Asked { at: now.wall, ends: SortedMap::new() });
        let has_ids = !self.by_source_id.contains_key(&TopicId::ZERO);
        Some(Request::Fetch(broker, Box::new(self.fetch_request(now, delta)), has_ids))
    }

    fn fetch_request(&self, now: Now, delta: Delta) -> FetchRequest {
        // A partition that waits for its followers must not also wait for an idle fetch to time out.
        let is_soon_ready =
            |(_, id): &&(Instant, TopicPartition)| self.parts.get(id).is_some_and(Part::is_copying);
        let next_look =
            self.timers.iter().take_while(|(at, _)| *at < now.mono + FETCH_WAIT_MAX).find(is_soon_ready);
        let wait = next_look.map_or(FETCH_WAIT_MAX, |(at, _)| at.since(now.mono));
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
        let named = |id| self.parts.get(&id).map(|part| (&*part.wanted.topic, Uuid(part.wanted.source_id.0)));
        for (id, wanted) in delta.changed {
            let Some((name, topic_id)) = named(id) else { continue };
            match request.topics.last_mut().filter(|last| last.topic == name) {
                Some(last) => last.partitions.push(wanted),
                None => request.topics.push(FetchTopic {
                    topic: name.to_owned(),
                    topic_id,
                    partitions: vec![wanted],
                }),
            }
        }
        for id in delta.forgotten {
            let Some((name, topic_id)) = named(id) else { continue };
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

    fn fail(&mut self, now: Now, ids: impl IntoIterator<Item = TopicPartition>, why: &SourceError) {
        for id in ids {
            if let Some(part) = self.parts.get_mut(&id) {
                part.fail(now, why);
                self.touched.insert(id);
            }
        }
    }

    /// Handles the response to [`SourceRequest::Metadata`], or the error that prevented a response.
    pub fn take_metadata(&mut self, now: Now, answer: Result<MetadataResponse, SourceError>) {
        let Some(mut asked) = self.locating.take() else { return };
        let answer = match answer {
            Ok(answer) => answer,
            Err(why) => return self.fail(now, asked, &why),
        };
        if let Err(why) = check_cluster(&self.cluster_id, answer.cluster_id.as_deref().unwrap_or_default()) {
            return self.fail(now, asked, &why);
        }
        for topic in &answer.topics {
            let Some(&topic_id) = topic.name.as_deref().and_then(|name| self.by_name.get(name)) else {
                continue;
            };
            let leaders = SortedMap::from_iter(
                topic
                    .partitions
                    .iter()
                    .map(|it| (it.partition_index, (BrokerId(it.leader_id), LeaderEpoch(it.leader_epoch)))),
            );
            let at = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
            for id in Vec::from_iter(asked.range(at(0)..=at(i32::MAX)).copied()) {
                asked.remove(&id);
                if let Some(part) = self.parts.get_mut(&id) {
                    part.locate(now, topic, leaders.get(&id.partition.0).copied());
                    self.touched.insert(id);
                }
            }
        }
        self.fail(
            now,
            asked,
            &SourceError::Unavailable("the source's metadata leave the topic out".to_owned()),
        );
    }

    /// Handles the responses to [`SourceRequest::ListOffsets`], or the error that prevented them.
    pub fn take_ends(
        &mut self,
        now: Now,
        logs: &dyn Logs,
        broker: BrokerId,
        answers: Result<[ListOffsetsResponse; 2], SourceError>,
    ) {
        let Some(asked) = self.links.get_mut(&broker).and_then(|link| link.asked.take()) else { return };
        let [starts, ends] = match answers {
            Ok(answers) => answers.map(|answer| self.listed_offsets(answer)),
            Err(why) => return self.link_failed(now, broker, asked, &why),
        };
        for (id, epoch) in asked.ends {
            let Some(part) = self.parts.get_mut(&id).filter(|part| part.link == Some(broker)) else {
                continue;
            };
            let listed =
                |offsets: &SortedMap<_, _>| *offsets.get(&id).unwrap_or(&Err(ErrorCode::UnknownServerError));
            match (listed(&starts), listed(&ends)) {
                (Ok(start), Ok(end)) => {
                    let source = SourceLog {
                        start,
                        end: end.max(start),
                        leader_epoch: LeaderEpoch(epoch),
                        at: asked.at,
                    };
                    part.measured(now, logs, source);
                }
                (Err(code), _) | (_, Err(code)) => part.fail(now, &explain(code)),
            }
            self.touched.insert(id);
        }
    }

    fn listed_offsets(
        &self,
        answer: ListOffsetsResponse,
    ) -> SortedMap<TopicPartition, Result<Offset, ErrorCode>> {
        let mut offsets = SortedMap::new();
        for topic in answer.topics {
            let Some(&topic_id) = self.by_name.get(topic.name.as_str()) else { continue };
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

    /// Drops the link to a source broker after a failed request. The broker may have lost records in the
    /// meantime, so all its partitions compare their logs again.
    fn link_failed(&mut self, now: Now, broker: BrokerId, asked: Asked, why: &SourceError) {
        let Some(link) = self.links.remove(&broker) else { return };
        let mut failed = link.partitions();
        failed.extend(asked.ends.into_keys());
        failed.retain(|id| {
            let Some(part) = self.parts.get_mut(id).filter(|part| part.link == Some(broker)) else {
                return false;
            };
            note_silence(&link, *id, part);
            true
        });
        self.fail(now, failed, why);
    }

    /// Handles the response to [`SourceRequest::Fetch`], or the error that prevented a response.
    pub fn take_fetch(
        &mut self,
        now: Now,
        logs: &dyn Logs,
        broker: BrokerId,
        answer: Result<FetchResponse, SourceError>,
    ) {
        self.look_at_touched(now, logs);
        let Some(link) = self.links.get_mut(&broker) else { return };
        let Some(asked) = link.asked.take() else { return };
        let answer = match answer {
            Ok(answer) => answer,
            Err(why) => return self.link_failed(now, broker, asked, &why),
        };
        if answer.error_code.is_error() {
            if !link.is_incremental() {
                return self.link_failed(now, broker, asked, &explain(answer.error_code));
            }
            return link.session_is_lost();
        }
        let throttle = Duration::from_millis(answer.throttle_time_ms.max(0).unsigned_abs().into());
        if !throttle.is_zero() {
            link.not_before = Some(now.mono + throttle.min(THROTTLE_MAX));
            // Kafka throttles a fetch with an empty response, which carries no information about any partition.
            if answer.responses.is_empty() {
                return link.throttled(answer.session_id);
            }
        }
        link.answered(answer.session_id);
        let mut bytes = 0;
        for topic in &answer.responses {
            let by_id = || self.by_source_id.get(&TopicId(topic.topic_id.0));
            let Some(&topic_id) = self.by_name.get(topic.topic.as_str()).or_else(by_id) else { continue };
            for data in &topic.partitions {
                let id = TopicPartition { topic_id, partition: PartitionIndex(data.partition_index) };
                let Some(part) = self.parts.get_mut(&id) else { continue };
                note_silence(link, id, part);
                if let Some(wanted) = link.still_asked(id).filter(|_| self.touched.insert(id)) {
                    bytes += part.fetched(now, logs, (Offset(wanted.fetch_offset), asked.at), data);
                }
            }
        }
        link.heard(asked.at);
        self.pause_after(now, logs, bytes);
    }

    fn pause_after(&mut self, now: Now, logs: &dyn Logs, bytes: usize) {
        let for_rate = |rate: u64| Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        let pause = self.bytes_per_second_max.map_or(Duration::ZERO, for_rate).max(logs.pause_for(bytes));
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

/// Credits a partition with the link's last completed fetch, whose response omitted the partition if it had no
/// new records.
fn note_silence(link: &Link, id: TopicPartition, part: &mut Part) {
    if let Some((offset, at)) = link.last_heard(id) {
        part.heard_nothing(at, offset);
    }
}

fn list_offsets(
    parts: &SortedMap<TopicPartition, Part>,
    epochs: &SortedMap<TopicPartition, i32>,
    timestamp: i64,
) -> ListOffsetsRequest {
    let mut request =
        ListOffsetsRequest { replica_id: -1, timeout_ms: 10_000, ..ListOffsetsRequest::default() };
    for (id, epoch) in epochs {
        let Some(name) = parts.get(id).map(|part| &*part.wanted.topic) else { continue };
        let asked = ListOffsetsPartition {
            partition_index: id.partition.0,
            current_leader_epoch: *epoch,
            timestamp,
            ..ListOffsetsPartition::default()
        };
        match request.topics.last_mut().filter(|last| last.name == name) {
            Some(last) => last.partitions.push(asked),
            None => request.topics.push(ListOffsetsTopic { name: name.to_owned(), partitions: vec![asked] }),
        }
    }
    request
}
