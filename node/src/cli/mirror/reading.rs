//! What `check` and `verify` read of a cluster.

use bytes::Bytes;
use highwater_client::ClientError;
use highwater_client::offsets::{self, EARLIEST, LATEST};
use highwater_command_support::connect::ConnectArgs;
use highwater_core::client::producer::Lane;
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_mirror::error::SourceError;
use highwater_mirror_link::SourceDial;
use highwater_mirror_link::source::SourceClient;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{FetchPartition, FetchRequest, FetchTopic};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For how long a leader that is elected or a broker that restarts is waited for.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
const FETCH_WAIT_MS: i32 = 500;

/// From the log start to the high watermark of each partition.
pub(super) type Logs = SortedMap<Lane, Range<Offset>>;

/// A client that reads our own cluster as a mirror reads its source.
pub(super) fn own_reader(connect: &ConnectArgs, client: &Client) -> Result<SourceClient, CliError> {
    let bootstrap = Vec::from_iter(client.bootstrap().iter().map(ToString::to_string)).join(",");
    SourceClient::new(SourceDial::new(connect.dial()?), &bootstrap, &ConfigMap::new())
        .map_err(CliError::usage)
}

/// The first `count` partitions of a topic.
pub(super) fn partitions(topic: &str, count: usize) -> impl Iterator<Item = Lane> {
    (0..).take(count).map(move |index| Lane { topic: topic.into(), partition: PartitionIndex(index) })
}

/// A partition in a sentence.
pub(super) fn place(lane: &Lane) -> String {
    format!("{} partition {}", lane.topic, lane.partition)
}

/// Where these logs start and end. A partition whose leader does not tell is left out.
pub(super) async fn logs(cluster: &SourceClient, lanes: &[Lane]) -> Result<Logs, SourceError> {
    let mut topics = Vec::from_iter(lanes.iter().map(|lane| &*lane.topic));
    topics.dedup();
    cluster.cluster().refresh(Some(&topics)).await.map_err(|error| cluster.describe_error(&error))?;
    let starts = list(cluster, lanes, EARLIEST).await?;
    let ends = list(cluster, lanes, LATEST).await?;
    let log = |(lane, start): (Lane, Offset)| ends.get(&lane).map(|end| (lane, start..start.max(*end)));
    Ok(starts.into_iter().filter_map(log).collect())
}

/// The first offset whose record is of this time or newer. `None` if there is none.
pub(super) async fn first_since(
    cluster: &SourceClient,
    lane: &Lane,
    time: Timestamp,
) -> Result<Option<Offset>, SourceError> {
    let found = list(cluster, std::slice::from_ref(lane), time).await?;
    Ok(found.get(lane).copied().filter(|offset| *offset >= Offset::ZERO))
}

async fn list(
    cluster: &SourceClient,
    lanes: &[Lane],
    which: Timestamp,
) -> Result<SortedMap<Lane, Offset>, SourceError> {
    let deadline = Instant::now() + PATIENCE / 5;
    loop {
        let found = offsets::list_all(cluster.cluster(), lanes, which).await;
        let found = found.map_err(|error| cluster.describe_error(&error))?;
        match found.failed {
            Some(error) if error.is_retriable() && Instant::now() < deadline => sleep(PAUSE).await,
            Some(error) if found.offsets.is_empty() => return Err(cluster.describe_error(&error)),
            _ => return Ok(found.offsets.into_iter().map(|(lane, found)| (lane, found.offset)).collect()),
        }
    }
}

/// The batches from `offset` on: at least one, and then up to `bytes_max`. `None` if the log does not have that offset.
pub(super) async fn fetch(
    cluster: &SourceClient,
    lane: &Lane,
    offset: Offset,
    bytes_max: i32,
) -> Result<Option<Bytes>, SourceError> {
    let partition = FetchPartition {
        partition: lane.partition.0,
        fetch_offset: offset.0,
        partition_max_bytes: bytes_max,
        ..FetchPartition::default()
    };
    let topic =
        FetchTopic { topic: lane.topic.to_string(), partitions: vec![partition], ..FetchTopic::default() };
    let request = FetchRequest {
        max_wait_ms: FETCH_WAIT_MS,
        min_bytes: 1,
        topics: vec![topic],
        ..FetchRequest::default()
    };
    let fetched = cluster
        .fetch_gate
        .run(|| fetch_patiently(cluster, lane, &request), |it| matches!(it, Ok(Fetched::Throttled)));
    match fetched.await? {
        Fetched::Batches(bytes) => Ok(Some(bytes)),
        Fetched::OutOfRange => Ok(None),
        Fetched::Throttled => Err(SourceError::Unavailable(
            "a quota holds the batch back; raise this user's consumer_byte_rate, or request.timeout.ms"
                .to_owned(),
        )),
    }
}

/// What a leader has answered.
enum Fetched {
    Batches(Bytes),
    OutOfRange,
    Throttled,
}

async fn fetch_patiently(
    cluster: &SourceClient,
    lane: &Lane,
    request: &FetchRequest,
) -> Result<Fetched, SourceError> {
    // A quota holds a reader back for as long as a slow answer would.
    let deadline = Instant::now() + PATIENCE.max(cluster.cluster().options().client.request_max);
    loop {
        match fetch_once(cluster, lane, request).await {
            outcome if Instant::now() >= deadline => return outcome,
            Ok(Fetched::Throttled) => {}
            Err(why) if why.is_transient() => cluster.cluster().forget(&lane.topic),
            outcome => return outcome,
        }
        sleep(PAUSE).await;
    }
}

async fn fetch_once(
    cluster: &SourceClient,
    lane: &Lane,
    request: &FetchRequest,
) -> Result<Fetched, SourceError> {
    let explain = |error: ClientError| cluster.describe_error(&error);
    let (leader, _) = cluster.cluster().leader(&lane.topic, lane.partition).await.map_err(explain)?;
    let answer = cluster.fetch(leader, request, false).await?;
    let (code, bytes) = match answer.responses.into_iter().flat_map(|topic| topic.partitions).next() {
        Some(data) => (data.error_code, data.records.unwrap_or_default()),
        None => (answer.error_code, Bytes::new()),
    };
    match code {
        ErrorCode::None if !bytes.is_empty() => Ok(Fetched::Batches(bytes)),
        ErrorCode::None if answer.throttle_time_ms > 0 => Ok(Fetched::Throttled),
        // The batch may have to come from an object store.
        ErrorCode::None => Err(SourceError::Unavailable("the leader sends nothing".to_owned())),
        ErrorCode::OffsetOutOfRange => Ok(Fetched::OutOfRange),
        // The protocol calls this error retriable, but a fetch gets it only for records that are lost.
        ErrorCode::CorruptMessage => Err(SourceError::Unusable(format!(
            "the records there are damaged, so the later ones are not read either. `highwater consume {} --from earliest \
             --skip-lost` names all lost offsets",
            lane.topic
        ))),
        code if code.is_retriable() => Err(SourceError::Unavailable(format!("the leader answers {code}"))),
        code => Err(SourceError::Unusable(format!("the leader answers {code}"))),
    }
}
