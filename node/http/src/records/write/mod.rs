//! Writing records. Handlers check all that can be checked, and then hand their records to the node's one producer.
//!
//! `highwater_rest::write` decides; here are the memory, the waiting and the connections.

mod input;
mod producer;
mod reports;
mod v2;
mod v3;

pub(crate) use v2::answer as v2;
pub(crate) use v3::answer as v3;

use super::caller::{Allowance, Caller, Share};
use super::{Gateway, Setup};
use bytes::Bytes;
use highwater_broker::node::Node;
use highwater_core::client::partitioner::Partitioner;
use highwater_core::ids::{Offset, TopicId};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_rest::formats::RecordPart;
use highwater_rest::topics::find_topic;
use highwater_rest::write::{ProduceTarget, RecordDraft, RecordOutcome, STALLED_BYTES_MAX};
use highwater_rest::{RestApiError, RestErrorCode};
use producer::Producer;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// A request that takes more memory is large: it is parsed on a worker, and small requests do not queue behind it.
const SMALL_BYTES_MAX: usize = 128 << 10;

/// The memory of all small requests from parsing to the answer. Stalled partitions leave most of it to the others.
const SMALL_MEMORY_BYTES: usize = 2 * STALLED_BYTES_MAX;

/// The same of large requests.
const LARGE_MEMORY_BYTES: usize = 4 * STALLED_BYTES_MAX;

/// The memory of the streams of version 3, for each direction. One user gets half.
const STREAM_MEMORY_BYTES: usize = 64 << 20;

/// Streams of version 3 may be this part of the most event streams: about half of the connections that those leave free.
const STREAMS_DIVISOR: usize = 16;
const STREAMS_MIN: usize = 16;

/// The size after which records without a key move to another partition, as with Java's `batch.size`.
const STICKY_BYTES: usize = 16 << 10;

/// In the order of the pairs in parsed requests.
const PARTS: [RecordPart; 2] = [RecordPart::Key, RecordPart::Value];

/// A request's share of the memory. Whoever works on its records holds it too, because the caller may hang up.
type Room = Arc<OwnedSemaphorePermit>;

/// What all writing requests of a node share.
#[derive(Debug)]
pub(crate) struct Writer {
    producer: Producer,
    destinations: Mutex<Destinations>,
    small_memory: Arc<Semaphore>,
    large_memory: Arc<Semaphore>,
    open_streams: Arc<Allowance>,
    arriving_records: Arc<Allowance>,
    unread_reports: Arc<Allowance>,
    large_answers: Arc<Allowance>,
}

/// Resolving a topic's settings costs more than a small request, so it is done once for each state of the metadata.
#[derive(Debug, Default)]
struct Destinations {
    image_offset: Offset,
    topics: SortedMap<TopicId, Arc<Destination>>,
}

#[derive(Debug)]
struct Destination {
    target: ProduceTarget,
    partitioner: Mutex<Partitioner>,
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
            open_streams: Allowance::half_per_user("open streams of version 3", streams_max),
            arriving_records: Allowance::half_per_user("bytes in unfinished requests", bytes_max),
            unread_reports: Allowance::half_per_user("bytes of unread reports", bytes_max),
            large_answers: Allowance::half_per_user("bytes of unread answers", LARGE_MEMORY_BYTES),
        }
    }

    /// The memory for a request of this size, and its share. That is at most half, so that it can always be [enlarged](enlarge).
    fn memory_for(&self, bytes: usize) -> (Arc<Semaphore>, u32) {
        let memory = if bytes <= SMALL_BYTES_MAX { &self.small_memory } else { &self.large_memory };
        let permits =
            u32::try_from(bytes.min(LARGE_MEMORY_BYTES / 2)).expect("the memory is less than 4 GiB");
        (memory.clone(), permits)
    }

    /// An answer can be far longer than its request, and its client can read slowly. So it is counted before anything is written.
    fn reserve_answer(&self, caller: &Caller, bytes: usize) -> Result<Option<Share>, RestApiError> {
        if bytes <= SMALL_BYTES_MAX { Ok(None) } else { self.large_answers.take(caller, bytes).map(Some) }
    }

    fn look_up(&self, node: &Node, name: &str) -> Result<Arc<Destination>, RestApiError> {
        let image = node.image();
        let topic = find_topic(&image, name)?;
        let mut known = self.destinations.lock();
        if known.image_offset != image.offset() {
            *known = Destinations { image_offset: image.offset(), topics: SortedMap::new() };
        }
        if let Some(destination) = known.topics.get(&topic.id) {
            return Ok(destination.clone());
        }
        let target = ProduceTarget::new(
            topic.clone(),
            &image.topic_config(node.id(), node.static_config(), topic.id),
        )?;
        let partitioner = Mutex::new(Partitioner::new(STICKY_BYTES, node.clock().mono().as_nanos()));
        let destination = Arc::new(Destination { target, partitioner });
        known.topics.insert(topic.id, destination.clone());
        Ok(destination)
    }

    /// Writes checked records, and gives the outcome of each.
    async fn write(
        &self,
        destination: &Destination,
        drafts: Vec<RecordDraft>,
        room: &Room,
    ) -> Vec<RecordOutcome> {
        if drafts.is_empty() {
            return Vec::new();
        }
        let Destination { target, partitioner } = destination;
        let chosen = target.choose_keyless_partition(&mut partitioner.lock(), bytes_of(&drafts));
        self.producer.send(target.assign(drafts, chosen, room.num_permits()), room.clone()).await
    }
}

/// The topic, which is created if the settings and the caller's permissions allow that.
async fn destination(
    gateway: &Gateway,
    caller: &Caller,
    topic: &str,
) -> Result<Arc<Destination>, RestApiError> {
    match gateway.writer.look_up(&gateway.node, topic) {
        Err(problem) if problem.has_code(RestErrorCode::TopicNotFound) => {
            Box::pin(caller.create_topic(topic)).await?;
            gateway.writer.look_up(&gateway.node, topic)
        }
        found => found,
    }
}

/// Waits for memory. Requests get it in the order of their arrival.
async fn reserve(gateway: &Gateway, bytes: usize) -> Result<Room, RestApiError> {
    let (memory, permits) = gateway.writer.memory_for(bytes);
    match timeout(gateway.settings.request_timeout, memory.acquire_many_owned(permits)).await {
        Ok(Ok(room)) => Ok(Arc::new(room)),
        _ => Err(overloaded()),
    }
}

/// A schema's defaults can make records larger than their JSON. It does not wait, since requests that hold memory would wait for
/// each other.
fn enlarge(gateway: &Gateway, room: &mut Room, bytes: usize) -> Result<(), RestApiError> {
    if bytes > room.num_permits() {
        let (memory, permits) = gateway.writer.memory_for(bytes);
        *room = Arc::new(memory.try_acquire_many_owned(permits).map_err(|_| overloaded())?);
    }
    Ok(())
}

fn overloaded() -> RestApiError {
    let message = "This node gets records faster than it can store them. Try again, or at another node.";
    RestApiError::new(RestErrorCode::Unavailable, message)
}

/// Does the work of a small request at once, and that of a large one on a worker.
async fn compute<T: Send + 'static>(
    gateway: &Gateway,
    caller: &Caller,
    room: &Room,
    work: impl FnOnce() -> Result<T, RestApiError> + Send + 'static,
) -> Result<T, RestApiError> {
    if room.num_permits() <= SMALL_BYTES_MAX {
        return work();
    }
    let room = room.clone();
    gateway.apart_for(caller, move || (work(), room).0).await?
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
