//! Handles produce requests. A handler validates its records, and then submits them to the node's shared producer.
//!
//! `highwater_rest::write` makes the decisions. This module adds memory limits, timeouts and connections.

mod input;
mod producer;
mod reports;
mod v2;
mod v3;

pub(crate) use v2::handle as v2;
pub(crate) use v3::handle as v3;

use super::caller::{Budget, BudgetShare, Caller};
use super::formats::list_subjects;
use super::{Gateway, Setup};
use bytes::Bytes;
use highwater_broker::node::Node;
use highwater_codec::subject;
use highwater_core::client::partitioner::Partitioner;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_core::ids::{Offset, TopicId};
use highwater_core::sorted::SortedMap;
use highwater_rest::formats::{RecordPart, schema_missing};
use highwater_rest::topics::find_topic;
use highwater_rest::write::{ProduceTarget, RecordDraft, RecordOutcome, STALLED_BYTES_MAX};
use highwater_rest::{RestApiError, RestErrorCode};
use parking_lot::Mutex;
use producer::Producer;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// A request that needs more memory is large: a worker parses it, and small requests do not queue behind it.
const SMALL_BYTES_MAX: usize = 128 << 10;

/// The memory pool of small requests, from parsing to the response. Stalled partitions can occupy only half of it.
const SMALL_MEMORY_BYTES: usize = 2 * STALLED_BYTES_MAX;

/// The memory pool of large requests.
const LARGE_MEMORY_BYTES: usize = 4 * STALLED_BYTES_MAX;

/// The memory limit of all version 3 streams, in each direction. One user may use half.
const STREAM_MEMORY_BYTES: usize = 64 << 20;

/// The limit on version 3 streams is the limit on event streams divided by this number. That is about half of the
/// connections that event streams leave free.
const STREAMS_DIVISOR: usize = 16;
const STREAMS_MIN: usize = 16;

/// The size after which records without a key move to another partition, as with Java's `batch.size`.
const STICKY_BYTES: usize = 16 << 10;

/// The age at which the cached subjects of a topic are refreshed.
const SUBJECTS_AGE_MAX: Duration = Duration::from_secs(1);

/// The order of the key and the value in the arrays of parsed requests.
const PARTS: [RecordPart; 2] = [RecordPart::Key, RecordPart::Value];

/// A request's reservation in a memory pool. Workers and the producer each hold a clone, because they continue
/// after the client disconnects.
type MemoryPermit = Arc<OwnedSemaphorePermit>;

/// The producer and the limits that all produce requests of a node share.
#[derive(Debug)]
pub(crate) struct Writer {
    producer: Producer,
    destinations: Mutex<DestinationCache>,
    small_memory: Arc<Semaphore>,
    large_memory: Arc<Semaphore>,
    open_streams: Arc<Budget>,
    arriving_records: Arc<Budget>,
    unread_reports: Arc<Budget>,
    large_responses: Arc<Budget>,
}

/// Caches each topic's settings for one metadata image, because resolving them costs more than a small request.
#[derive(Debug, Default)]
struct DestinationCache {
    image_offset: Offset,
    topics: SortedMap<TopicId, Arc<Destination>>,
}

#[derive(Debug)]
struct Destination {
    target: ProduceTarget,
    partitioner: Mutex<Partitioner>,
    /// The topic's subjects, and when their last lookup started. `None` until a lookup has ended.
    subjects: Mutex<Option<(Instant, Vec<String>)>>,
}

impl Destination {
    /// Fails if the topic has a subject for `part`, whose readers would fail on the JSON or text in `drafts`.
    async fn check_plain(
        &self,
        gateway: &Gateway,
        caller: &Caller,
        topic: &str,
        part: RecordPart,
        drafts: &[RecordDraft],
    ) -> Result<(), RestApiError> {
        if gateway.node.image().topic(SCHEMAS_TOPIC).is_none() {
            return Ok(());
        }
        if self.claim_refresh() {
            let started_at = Instant::now();
            let listed = Box::pin(list_subjects(gateway, caller, topic)).await;
            let mut cached = self.subjects.lock();
            let (_, subjects) = cached.get_or_insert((started_at, Vec::new()));
            if let Some(listed) = listed {
                *subjects = listed;
            }
        }
        if let Some((_, subjects)) = &*self.subjects.lock()
            && let Some(name) = subject::find_for_topic(subjects, topic, part)
            && drafts.iter().any(|draft| subject::lacks_schema_id(&draft.record, part))
        {
            let message = format!(
                "The topic has the subject {name}, whose readers would fail on a {} without a schema. Send it with \
                 its schema, or as binary data to store it as it is.",
                part.name()
            );
            return Err(RestApiError { message, ..schema_missing(part) });
        }
        Ok(())
    }

    /// Whether this request must look up the subjects. Other requests use an old list in the meantime.
    fn claim_refresh(&self) -> bool {
        match &mut *self.subjects.lock() {
            Some((started_at, _)) if started_at.elapsed() > SUBJECTS_AGE_MAX => *started_at = Instant::now(),
            Some(_) => return false,
            None => {}
        }
        true
    }
}

impl Writer {
    pub(crate) fn new(setup: &Setup) -> Self {
        let bytes_max = STREAM_MEMORY_BYTES.max(setup.settings.request_bytes_max.saturating_mul(4));
        let streams_max = STREAMS_MIN.max(setup.settings.streams_max / STREAMS_DIVISOR);
        Self {
            producer: Producer::start(setup),
            destinations: Mutex::default(),
            small_memory: Arc::new(Semaphore::new(SMALL_MEMORY_BYTES)),
            large_memory: Arc::new(Semaphore::new(LARGE_MEMORY_BYTES)),
            open_streams: Budget::half_per_user("open streams of version 3", streams_max),
            arriving_records: Budget::half_per_user("bytes in unfinished requests", bytes_max),
            unread_reports: Budget::half_per_user("bytes of unread reports", bytes_max),
            large_responses: Budget::half_per_user("bytes of unread responses", LARGE_MEMORY_BYTES),
        }
    }

    /// Returns the pool for a request of this size, and the permits to acquire. A request gets at most half of the
    /// pool, so that [`grow_reservation`] can acquire a new reservation before it releases the old one.
    fn select_pool(&self, bytes: usize) -> (Arc<Semaphore>, u32) {
        let memory = if bytes <= SMALL_BYTES_MAX { &self.small_memory } else { &self.large_memory };
        let permits =
            u32::try_from(bytes.min(LARGE_MEMORY_BYTES / 2)).expect("the memory is less than 4 GiB");
        (memory.clone(), permits)
    }

    /// Reserves memory for a large response before any record is produced. A response can be far larger than its
    /// request, and the client may read it slowly.
    fn reserve_response(&self, caller: &Caller, bytes: usize) -> Result<Option<BudgetShare>, RestApiError> {
        if bytes <= SMALL_BYTES_MAX { Ok(None) } else { self.large_responses.take(caller, bytes).map(Some) }
    }

    fn find_destination(&self, node: &Node, name: &str) -> Result<Arc<Destination>, RestApiError> {
        let image = node.image();
        let topic = find_topic(&image, name)?;
        let mut known = self.destinations.lock();
        if known.image_offset != image.offset() {
            *known = DestinationCache { image_offset: image.offset(), topics: SortedMap::new() };
        }
        if let Some(destination) = known.topics.get(&topic.id) {
            return Ok(destination.clone());
        }
        let target = ProduceTarget::new(
            topic.clone(),
            &image.topic_config(node.id(), node.static_config(), topic.id),
        )?;
        let partitioner = Mutex::new(Partitioner::new(STICKY_BYTES, node.clock().mono().as_nanos()));
        let destination = Arc::new(Destination { target, partitioner, subjects: Mutex::default() });
        known.topics.insert(topic.id, destination.clone());
        Ok(destination)
    }

    /// Produces validated records, and returns the outcome of each.
    async fn write(
        &self,
        destination: &Destination,
        drafts: Vec<RecordDraft>,
        permit: &MemoryPermit,
    ) -> Vec<RecordOutcome> {
        if drafts.is_empty() {
            return Vec::new();
        }
        let Destination { target, partitioner, .. } = destination;
        let chosen = target.choose_keyless_partition(&mut partitioner.lock(), bytes_of(&drafts));
        self.producer.send(target.assign(drafts, chosen, permit.num_permits()), permit.clone()).await
    }
}

/// Looks up a topic. Creates a missing topic if the settings and the caller's permissions allow that.
async fn destination(
    gateway: &Gateway,
    caller: &Caller,
    topic: &str,
) -> Result<Arc<Destination>, RestApiError> {
    match gateway.writer.find_destination(&gateway.node, topic) {
        Err(error) if error.has_code(RestErrorCode::TopicNotFound) => {
            Box::pin(caller.create_topic(topic)).await?;
            gateway.writer.find_destination(&gateway.node, topic)
        }
        found => found,
    }
}

/// Reserves memory for a request. Requests wait in arrival order, until the request timeout.
async fn reserve(gateway: &Gateway, bytes: usize) -> Result<MemoryPermit, RestApiError> {
    let (memory, permits) = gateway.writer.select_pool(bytes);
    match timeout(gateway.settings.request_timeout, memory.acquire_many_owned(permits)).await {
        Ok(Ok(permit)) => Ok(Arc::new(permit)),
        _ => Err(overloaded()),
    }
}

/// Grows a reservation to `bytes`, since a schema's defaults can make records larger than their JSON. Fails instead
/// of waiting, because requests that hold memory could deadlock.
fn grow_reservation(gateway: &Gateway, permit: &mut MemoryPermit, bytes: usize) -> Result<(), RestApiError> {
    if bytes > permit.num_permits() {
        let (memory, permits) = gateway.writer.select_pool(bytes);
        *permit = Arc::new(memory.try_acquire_many_owned(permits).map_err(|_| overloaded())?);
    }
    Ok(())
}

fn overloaded() -> RestApiError {
    let message = "This node receives records faster than it can store them. Try again, or use another node.";
    RestApiError::new(RestErrorCode::Unavailable, message)
}

/// Runs `work` inline for a small request, and on a worker for a large one.
async fn compute<T: Send + 'static>(
    gateway: &Gateway,
    caller: &Caller,
    permit: &MemoryPermit,
    work: impl FnOnce() -> Result<T, RestApiError> + Send + 'static,
) -> Result<T, RestApiError> {
    if permit.num_permits() <= SMALL_BYTES_MAX {
        return work();
    }
    let permit = permit.clone();
    gateway.offload_for(caller, move || (work(), permit).0).await?
}

fn bytes_of(drafts: &[RecordDraft]) -> usize {
    drafts.iter().map(|draft| draft.record.size_bytes()).sum()
}

const fn data_of(draft: &mut RecordDraft, part: RecordPart) -> &mut Option<Bytes> {
    match part {
        RecordPart::Key => &mut draft.record.key,
        RecordPart::Value => &mut draft.record.value,
    }
}
