//! Validates a stream request and finds its start positions. Errors at this stage still get an HTTP status.

use super::link::LeaderLink;
use super::session::{OpenedStream, StreamBody, disconnected_error};
use super::{TICK, with_state};
use crate::records::caller::Caller;
use crate::records::{Call, Gateway, Response};
use highwater_client::offsets;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::Topic;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_rest::events::{
    IdScope, METADATA_PROPAGATION_MAX, PartitionSource, StreamCursor, StreamPosition, StreamRequest,
    StreamStart, StreamSubscription,
};
use highwater_rest::{RestApiError, RestErrorCode, media};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// How long a request waits for the metadata of a topic that was just created through another node.
const TOPIC_WAIT: Duration = Duration::from_millis(300);

/// How long a new stream waits for leaders to return their offsets.
const LEADER_WAIT: Duration = Duration::from_secs(2);

/// A lagging stream uses memory for each partition, so every this many partitions count as one stream.
const PARTITIONS_PER_SHARE: usize = 250;

/// Handles `GET /topics/T/events`.
pub(crate) async fn open(gateway: &Arc<Gateway>, call: Call, name: String) -> Result<Response, RestApiError> {
    call.caller.check_read(&name)?;
    let request =
        StreamRequest::parse(&call.query, call.header("last-event-id"), |it| datetime::parse(it).ok())?;
    let caller = call.caller;
    let keys = keys_to_follow(&caller, &request.keys).map_err(|error| request.explain_key_refusal(error))?;
    let mut share = gateway.streams.budget.take(&caller, 1)?;
    let topic = find_topic(gateway, &name).await?;
    let count = topic.partitions.len();
    request.selection.check(&name, count)?;
    let partitions = Vec::from_iter(request.selection.partitions(count));
    share.resize(partitions.len().div_ceil(PARTITIONS_PER_SHARE))?;
    let scope = IdScope::new(
        gateway.node.image().cluster_id().unwrap_or_default(),
        &name,
        topic.id,
        &request.selection,
    );
    let cursor = match &request.last_event_id {
        Some(id) => resume_cursor(gateway, &topic, scope, id, &partitions).await?,
        None => Some(first_cursor(gateway, &topic, &partitions, request.start).await?),
    };
    let is_reset = cursor.is_none();
    if is_reset && !gateway.node.membership().has_lease() {
        // The local metadata may be stale, and the id may belong to a newer topic.
        return Err(disconnected_error());
    }
    let client = format!("{} {} {:?}", caller.principal(), caller.host(), caller.bound_key()).into();
    let is_replay = request.last_event_id.is_none() && request.start != StreamStart::Latest;
    let is_charged_for_search =
        !keys.is_empty() && request.is_history_search(gateway.node.clock().timestamp());
    let subscription =
        StreamSubscription { keys, selection: request.selection, client, is_replay, is_charged_for_search };
    let waker = Arc::new(Notify::new());
    let id = with_state(gateway, |state| {
        state.follow(gateway, topic.id);
        let opened = state.hub.open(topic.id, subscription, &cursor.unwrap_or_default());
        opened.inspect(|id| drop(state.wakers.insert(id.serial, waker.clone())))
    })?;
    let opened = OpenedStream {
        id,
        waker,
        scope,
        caller,
        topic: topic.name.clone(),
        render_mode: request.render_mode,
        exact_keys: request.exact_keys,
        is_reset,
    };
    Ok(Response::stream(media::EVENTS, Box::new(StreamBody::open(gateway.clone(), opened, share).await)))
}

fn keys_to_follow(caller: &Caller, requested: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, RestApiError> {
    let mut keys = Vec::from_iter(caller.key_filter(None)?);
    for key in requested {
        let name = caller.key_filter(Some(key))?.filter(|name| !keys.contains(name));
        keys.extend(name);
    }
    Ok(keys)
}

async fn find_topic(gateway: &Gateway, name: &str) -> Result<Arc<Topic>, RestApiError> {
    let deadline = Instant::now() + TOPIC_WAIT;
    loop {
        if let Some(topic) = gateway.node.image().topic(name) {
            return Ok(topic.clone());
        }
        if Instant::now() >= deadline {
            let message = format!("Topic {name} does not exist. Create it before you follow it.");
            return Err(RestApiError::new(RestErrorCode::TopicNotFound, message));
        }
        sleep(TICK).await;
    }
}

/// Decodes the last event id. Returns `None` if the stream must start over with a `reset` event.
///
/// An id can have more partitions than `topic`. Either the local metadata lag, and the client must retry, or the
/// cluster was restored from a time before those partitions were added, and no retry would ever succeed.
async fn resume_cursor(
    gateway: &Gateway,
    topic: &Topic,
    scope: IdScope,
    id: &str,
    partitions: &[PartitionIndex],
) -> Result<Option<StreamCursor>, RestApiError> {
    let unknown_partitions = match scope.decode_id(id, partitions) {
        Err(error) if error.is_retriable() => error,
        result => return result,
    };
    let deadline = Instant::now() + METADATA_PROPAGATION_MAX;
    while Instant::now() < deadline {
        sleep(TICK).await;
        let count = gateway.node.image().topic_by_id(topic.id).map(|topic| topic.partitions.len());
        if count != Some(topic.partitions.len()) || !gateway.node.membership().has_lease() {
            return Err(unknown_partitions);
        }
    }
    Ok(None)
}

/// Returns the start positions of a new stream. The log end is resolved before the response is sent, so the stream
/// delivers every record that is written after it has opened.
async fn first_cursor(
    gateway: &Arc<Gateway>,
    topic: &Topic,
    partitions: &[PartitionIndex],
    start: StreamStart,
) -> Result<StreamCursor, RestApiError> {
    let everywhere =
        |position| StreamCursor(partitions.iter().map(|partition| (*partition, position)).collect());
    let count = match start {
        StreamStart::Earliest => return Ok(everywhere(StreamPosition::EARLIEST)),
        StreamStart::Time(time) => return Ok(everywhere(StreamPosition::Lookup(time))),
        StreamStart::Offset(offset) => {
            check_offset(gateway, topic, partitions, offset).await?;
            return Ok(everywhere(StreamPosition::at(offset, LeaderEpoch::NONE)));
        }
        StreamStart::Latest => 0,
        StreamStart::BeforeEnd(count) => count,
    };
    let now = gateway.node.clock().timestamp();
    let ends = list_offsets(gateway, topic, partitions, offsets::LATEST).await;
    let led = Vec::from_iter(ends.keys().copied());
    let starts =
        if count > 0 { list_offsets(gateway, topic, &led, offsets::EARLIEST).await } else { ends.clone() };
    let position = |partition: PartitionIndex| {
        let start = starts.get(&partition).map_or(Offset::ZERO, |(start, _)| *start);
        let end = ends.get(&partition).map(|(end, epoch)| StreamPosition::at(*end, *epoch));
        // A leaderless partition must not block new streams. Fall back to the hub's head, or else to the current
        // time.
        match end.or_else(|| gateway.streams.state.lock().hub.head(topic.id, partition)) {
            Some(StreamPosition::At(end, epoch, _)) => StreamPosition::at(end.plus(-count).max(start), epoch),
            _ => i32::try_from(count)
                .map_or(StreamPosition::EARLIEST, |count| StreamPosition::Before(now, count)),
        }
    };
    Ok(StreamCursor(partitions.iter().map(|partition| (*partition, position(*partition))).collect()))
}

/// Rejects an offset that no partition has reached, because the stream would skip all new records. Such an offset
/// is often a time in seconds.
async fn check_offset(
    gateway: &Arc<Gateway>,
    topic: &Topic,
    partitions: &[PartitionIndex],
    offset: Offset,
) -> Result<(), RestApiError> {
    let ends = list_offsets(gateway, topic, partitions, offsets::LATEST).await;
    let highest = ends.values().map(|(end, _)| *end).max().unwrap_or_default();
    if offset <= highest || ends.len() < partitions.len() {
        return Ok(());
    }
    let message = format!(
        "No partition has reached offset {offset}: committed records end at {highest}. \
         For new records write from=latest, and \
         for seconds since 1970 from=@{offset}."
    );
    Err(RestApiError::new(RestErrorCode::BadRequest, message))
}

/// Returns the offset of `time` and the leader epoch for each partition whose leader responds within
/// [`LEADER_WAIT`].
async fn list_offsets(
    gateway: &Arc<Gateway>,
    topic: &Topic,
    partitions: &[PartitionIndex],
    time: Timestamp,
) -> SortedMap<PartitionIndex, (Offset, LeaderEpoch)> {
    let deadline = Instant::now() + LEADER_WAIT;
    let mut found = SortedMap::new();
    loop {
        let missing = Vec::from_iter(partitions.iter().copied().filter(|it| !found.contains_key(it)));
        let left = deadline.saturating_duration_since(Instant::now());
        let mut calls = Vec::new();
        for (leader, sources) in by_leader(gateway, topic, &missing) {
            calls.push(tokio::spawn(timeout(left, query_leader(gateway.clone(), leader, sources, time))));
        }
        for call in calls {
            if let Ok(Ok(offsets)) = call.await {
                found.extend(offsets);
            }
        }
        if found.len() == partitions.len() || Instant::now() + TICK >= deadline {
            return found;
        }
        sleep(TICK).await;
    }
}

fn by_leader(
    gateway: &Gateway,
    topic: &Topic,
    partitions: &[PartitionIndex],
) -> SortedMap<BrokerId, Vec<PartitionSource>> {
    let image = gateway.node.image();
    let mut sources = SortedMap::<BrokerId, Vec<PartitionSource>>::new();
    for index in partitions {
        let partition = TopicPartition { topic_id: topic.id, partition: *index };
        if let Some(state) = image.partition(partition)
            && let Some(leader) = state.leader
        {
            let source = PartitionSource { topic: topic.name.clone(), partition, epoch: state.leader_epoch };
            sources.entry(leader).or_default().push(source);
        }
    }
    sources
}

async fn query_leader(
    gateway: Arc<Gateway>,
    leader: BrokerId,
    sources: Vec<PartitionSource>,
    time: Timestamp,
) -> Vec<(PartitionIndex, (Offset, LeaderEpoch))> {
    let link = gateway
        .streams
        .state
        .lock()
        .shared_links
        .entry(leader)
        .or_insert_with(|| LeaderLink::to(leader).into())
        .clone();
    let offsets = link.offsets(&gateway, &sources, time).await.unwrap_or_default();
    let found = sources.iter().zip(offsets);
    found
        .filter_map(|(source, offset)| Some((source.partition.partition, (offset.ok()?, source.epoch))))
        .collect()
}
