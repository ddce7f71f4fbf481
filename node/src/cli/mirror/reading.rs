//! Reads offsets and batches from a cluster, for `check` and `verify`.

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

/// How long to retry during a leader election or a broker restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const FETCH_WAIT_MS: i32 = 500;

/// The offset range of each partition, from the log start to the high watermark.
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

/// Formats a partition's name for messages.
pub(super) fn partition_label(topic_partition: &Lane) -> String {
    format!("{} partition {}", topic_partition.topic, topic_partition.partition)
}

/// Returns the offset ranges of these partitions, omitting any whose leader does not report them.
pub(super) async fn logs(cluster: &SourceClient, topic_partitions: &[Lane]) -> Result<Logs, SourceError> {
    let mut topics = Vec::from_iter(topic_partitions.iter().map(|topic_partition| &*topic_partition.topic));
    topics.dedup();
    cluster.cluster().refresh(Some(&topics)).await.map_err(|error| cluster.describe_error(&error))?;
    let starts = list(cluster, topic_partitions, EARLIEST).await?;
    let ends = list(cluster, topic_partitions, LATEST).await?;
    let log = |(topic_partition, start): (Lane, Offset)| {
        ends.get(&topic_partition).map(|end| (topic_partition, start..start.max(*end)))
    };
    Ok(starts.into_iter().filter_map(log).collect())
}

async fn list(
    cluster: &SourceClient,
    topic_partitions: &[Lane],
    which: Timestamp,
) -> Result<SortedMap<Lane, Offset>, SourceError> {
    let deadline = Instant::now() + RETRY_TIMEOUT / 5;
    loop {
        let found = offsets::list_all(cluster.cluster(), topic_partitions, which).await;
        let found = found.map_err(|error| cluster.describe_error(&error))?;
        match found.failed {
            Some(error) if error.is_retriable() && Instant::now() < deadline => sleep(RETRY_BACKOFF).await,
            Some(error) if found.offsets.is_empty() => return Err(cluster.describe_error(&error)),
            _ => {
                return Ok(found
                    .offsets
                    .into_iter()
                    .map(|(topic_partition, found)| (topic_partition, found.offset))
                    .collect());
            }
        }
    }
}

/// The batches from `offset` on: at least one, and then up to `bytes_max`. `None` if the log does not have that offset.
pub(super) async fn fetch(
    cluster: &SourceClient,
    topic_partition: &Lane,
    offset: Offset,
    bytes_max: i32,
) -> Result<Option<Bytes>, SourceError> {
    let partition = FetchPartition {
        partition: topic_partition.partition.0,
        fetch_offset: offset.0,
        partition_max_bytes: bytes_max,
        ..FetchPartition::default()
    };
    let topic = FetchTopic {
        topic: topic_partition.topic.to_string(),
        partitions: vec![partition],
        ..FetchTopic::default()
    };
    let request = FetchRequest {
        max_wait_ms: FETCH_WAIT_MS,
        min_bytes: 1,
        topics: vec![topic],
        ..FetchRequest::default()
    };
    let fetched = cluster.fetch_gate.run(
        || fetch_with_retries(cluster, topic_partition, &request),
        |it| matches!(it, Ok(Fetched::Throttled)),
    );
    match fetched.await? {
        Fetched::Batches(bytes) => Ok(Some(bytes)),
        Fetched::OutOfRange => Ok(None),
        Fetched::Throttled => Err(SourceError::Unavailable(
            "a quota holds the batch back; raise this user's consumer_byte_rate, or request.timeout.ms"
                .to_owned(),
        )),
    }
}

/// The outcome of one fetch.
enum Fetched {
    Batches(Bytes),
    OutOfRange,
    Throttled,
}

async fn fetch_with_retries(
    cluster: &SourceClient,
    topic_partition: &Lane,
    request: &FetchRequest,
) -> Result<Fetched, SourceError> {
    // Wait as long for a throttled fetch as for a slow response.
    let deadline = Instant::now() + RETRY_TIMEOUT.max(cluster.cluster().options().client.request_max);
    loop {
        match fetch_once(cluster, topic_partition, request).await {
            outcome if Instant::now() >= deadline => return outcome,
            Ok(Fetched::Throttled) => {}
            Err(reason) if reason.is_transient() => cluster.cluster().forget(&topic_partition.topic),
            outcome => return outcome,
        }
        sleep(RETRY_BACKOFF).await;
    }
}

async fn fetch_once(
    cluster: &SourceClient,
    topic_partition: &Lane,
    request: &FetchRequest,
) -> Result<Fetched, SourceError> {
    let explain = |error: ClientError| cluster.describe_error(&error);
    let (leader, _) =
        cluster.cluster().leader(&topic_partition.topic, topic_partition.partition).await.map_err(explain)?;
    let response = cluster.fetch(leader, request, false).await?;
    let (code, bytes) = match response.responses.into_iter().flat_map(|topic| topic.partitions).next() {
        Some(data) => (data.error_code, data.records.unwrap_or_default()),
        None => (response.error_code, Bytes::new()),
    };
    match code {
        ErrorCode::None if !bytes.is_empty() => Ok(Fetched::Batches(bytes)),
        ErrorCode::None if response.throttle_time_ms > 0 => Ok(Fetched::Throttled),
        // The batch may have to come from an object store.
        ErrorCode::None => Err(SourceError::Unavailable("the leader sends nothing".to_owned())),
        ErrorCode::OffsetOutOfRange => Ok(Fetched::OutOfRange),
        // The protocol calls this error retriable, but a fetch gets it only for records that are lost.
        ErrorCode::CorruptMessage => Err(SourceError::Unusable(format!(
            "the records there are damaged, so the later ones are not read either. `highwater consume {} --from earliest \
             --skip-lost` names all lost offsets",
            topic_partition.topic
        ))),
        code if code.is_retriable() => Err(SourceError::Unavailable(format!("the leader answers {code}"))),
        code => Err(SourceError::Unusable(format!("the leader answers {code}"))),
    }
}
