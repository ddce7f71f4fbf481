//! The Kafka client for a mirror's source cluster. Nodes use it, and so do the commands `mirror check` and
//! `mirror verify`.
//!
//! Each request times out after `request.timeout.ms`, and requests to different brokers run concurrently. A
//! request that any broker can serve is retried for up to a second after retriable errors. The caller retries a
//! request to a specific broker.

mod acls;
mod catalog;
mod fetch_gate;
mod groups;

pub use acls::DefaultAccess;
pub use fetch_gate::FetchGate;
pub use groups::SourceGroups;

use crate::SourceDial;
use futures_util::future::join_all;
use highwater_client::offsets::{EARLIEST, LATEST};
use highwater_client::{ClientError, ClientOptions, Cluster, ClusterOptions, Connection};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::sorted::SortedMap;
use highwater_mirror::copy::{BATCH_BYTES_MAX, check_cluster};
use highwater_mirror::deletion::SourceLogs;
use highwater_mirror::error::SourceError;
use highwater_mirror::promotion::{SourceEnd, SourceEnds};
use highwater_mirror::readers::MIRROR_CLIENT_ID;
use highwater_mirror::status::MirrorStop;
use highwater_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use highwater_protocol::{ErrorCode, Request};
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The name of the client setting that limits how long a request may take.
pub const REQUEST_TIMEOUT: &str = "request.timeout.ms";

const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// How long [`SourceClient::send`] retries a request after retriable errors, such as a failed connection. The
/// limit is short because a user who mistypes an address waits this long for the error.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The last version of Fetch that identifies topics by name instead of by id.
const FETCH_BY_NAME_VERSION_MAX: i16 = 12;

/// Maps each topic name to the end offsets of the topic's partitions at the source, or to the reason why they
/// are unavailable.
pub type TopicEnds = SortedMap<String, Result<SourceEnds, EndOffsetsError>>;

/// The reason why the source cluster did not report a topic's end offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndOffsetsError {
    /// The topic does not exist at the source.
    Deleted,
    /// The user with which the mirror connects to the source cluster lacks the describe permission on the
    /// topic.
    Denied,
    /// The source reported no end offsets for the partition with this index, because the partition has no
    /// leader or its leader returned an error.
    NoLeader(usize),
    /// The source's Metadata response has this error code for the topic, for a reason other than a missing
    /// topic or permission.
    Rejected(ErrorCode),
}

impl EndOffsetsError {
    /// Converts this error into the [`SourceError`] for an operation that needs the end offsets of `topic`.
    pub(crate) fn into_source_error(self, topic: &str) -> SourceError {
        let reason = format!("{topic}: {}", self.description());
        // `Deleted` counts as temporary, because a broker may not know a new topic yet. If the topic really was
        // deleted, the mirror stops its partitions.
        if self == Self::Denied { SourceError::Denied(reason) } else { SourceError::Unavailable(reason) }
    }

    pub(crate) fn description(self) -> String {
        match self {
            Self::Deleted => MirrorStop::Deleted.to_string(),
            Self::Denied => "the mirror's user needs the describe permission on it at the source".to_owned(),
            Self::NoLeader(index) => format!("no leader at the source tells the end of partition {index}"),
            Self::Rejected(code) => format!("the source answers {code}"),
        }
    }
}

/// The Kafka client through which a mirror reads its source cluster: metadata, records, settings, ACLs and
/// group offsets. Clones share their connections.
#[derive(Clone, Debug)]
pub struct SourceClient {
    cluster: Cluster<SourceDial>,
    /// Prevents starvation among readers that send a separate fetch for each partition. A fetch that returns no
    /// records because of the source's quota is retried once, while the other fetches wait.
    pub fetch_gate: FetchGate,
}

impl SourceClient {
    /// Creates a client for a mirror's source cluster, which connects through `dial` on first use. `bootstrap`
    /// is a comma-separated list of `host:port`. Only [`REQUEST_TIMEOUT`] is read from `settings`. Fails if
    /// that setting or `bootstrap` is invalid.
    pub fn new(dial: SourceDial, bootstrap: &str, settings: &ConfigMap) -> Result<Self, SourceError> {
        let request_max = request_timeout(settings)?;
        let client = ClientOptions {
            client_id: MIRROR_CLIENT_ID.into(),
            connect_max: CONNECT_TIMEOUT_MIN.max(request_max / 6),
            request_max,
            // The client must be able to receive a batch that is too large to copy. Otherwise that batch would
            // close the connection that all partitions share.
            response_bytes_max: 5 * BATCH_BYTES_MAX,
            ..ClientOptions::default()
        };
        let options = ClusterOptions { client, call_max: request_max, ..ClusterOptions::default() };
        let cluster = Cluster::new(dial, bootstrap, options);
        Ok(Self {
            cluster: cluster.map_err(|error| SourceError::Unusable(error.to_string()))?,
            fetch_gate: FetchGate::default(),
        })
    }

    /// Sends a request to any broker of the source cluster. After a retriable client error, such as a failed
    /// connection, retries until a second has passed since the first attempt.
    pub async fn send<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        let started_at = Instant::now();
        loop {
            match self.cluster.send_once(request).await {
                Err(error) if error.is_retriable() && started_at.elapsed() < RETRY_TIMEOUT => {
                    sleep(RETRY_BACKOFF).await;
                }
                result => return result,
            }
        }
    }

    /// Returns the underlying cluster client, for requests that this type has no method for.
    pub const fn cluster(&self) -> &Cluster<SourceDial> {
        &self.cluster
    }

    /// Converts the error of a request that was sent to any broker into a [`SourceError`] that names the
    /// bootstrap addresses.
    pub fn describe_error(&self, error: &ClientError) -> SourceError {
        let addresses = Vec::from_iter(self.cluster.bootstrap().iter().map(ToString::to_string));
        describe_error(&addresses.join(","), error)
    }

    /// Converts the error of a request to `broker` into a [`SourceError`] that names this broker.
    pub fn describe_broker_error(&self, broker: BrokerId, error: &ClientError) -> SourceError {
        match self.cluster.brokers().get(&broker) {
            Some(address) => describe_error(&format!("broker {broker} at {address}"), error),
            None => describe_error(&format!("broker {broker}"), error),
        }
    }

    async fn connect_to(&self, broker: BrokerId) -> Result<Connection, SourceError> {
        self.cluster.broker(broker).await.map_err(|error| self.describe_broker_error(broker, &error))
    }

    /// Requests the source cluster's metadata for `topics`, or for all topics if `None`. Never auto-creates a
    /// topic. Fails with `Unavailable` if the response has a top-level error or lists no brokers, as happens
    /// while the source starts.
    pub async fn metadata(
        &self,
        topics: Option<&[String]>,
        include_authorized_operations: bool,
    ) -> Result<MetadataResponse, SourceError> {
        // The refresh updates the client's broker addresses.
        self.cluster.refresh(Some(&[])).await.map_err(|error| self.describe_error(&error))?;
        let request_topic =
            |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|names| names.iter().map(request_topic).collect()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: include_authorized_operations,
            ..MetadataRequest::default()
        };
        let response = self.send(&request).await.map_err(|error| self.describe_error(&error))?;
        if response.error_code.is_error() || response.brokers.is_empty() {
            return Err(SourceError::Unavailable(
                "the source is starting, and names no brokers yet".to_owned(),
            ));
        }
        Ok(response)
    }

    /// Sends two ListOffsets requests to the source's `broker`, one after the other, and returns both
    /// responses.
    ///
    /// Callers use this for pairs of offsets: earliest and latest, or last stable offset and high watermark.
    /// They request the lower offset first, so that it does not exceed the higher one even if the log advances
    /// between the requests.
    pub async fn list_offsets(
        &self,
        broker: BrokerId,
        [first, second]: &[ListOffsetsRequest; 2],
    ) -> Result<[ListOffsetsResponse; 2], SourceError> {
        let connection = self.connect_to(broker).await?;
        let responses = async { Ok([connection.send(first).await?, connection.send(second).await?]) };
        responses.await.map_err(|error| self.describe_broker_error(broker, &error))
    }

    /// Sends a Fetch request to the source's `broker`, without retries. `has_ids` states whether the topics in
    /// `request` have topic ids. If they do not, the request uses a version that identifies topics by name.
    pub async fn fetch(
        &self,
        broker: BrokerId,
        request: &FetchRequest,
        has_ids: bool,
    ) -> Result<FetchResponse, SourceError> {
        let connection = self.connect_to(broker).await?;
        let response = async {
            let newest = connection.version::<FetchRequest>()?;
            let version = if has_ids { newest } else { newest.min(FETCH_BY_NAME_VERSION_MAX) };
            connection.begin_in(request, version).await?.answer().await
        };
        response.await.map_err(|error| self.describe_broker_error(broker, &error))
    }

    /// Requests the high watermarks and last stable offsets of `topics` from the source's partition leaders. A
    /// topic maps to an error unless all its partitions reported both offsets. The entire call fails if the
    /// metadata request or the request to any leader fails.
    pub async fn end_offsets(&self, topics: &[String]) -> Result<TopicEnds, SourceError> {
        self.end_offsets_in(self.metadata(Some(topics), false).await?).await
    }

    /// Like [`Self::end_offsets`], but fails unless the source is the cluster `cluster_id`.
    pub(crate) async fn end_offsets_of(
        &self,
        cluster_id: &str,
        topics: &[String],
    ) -> Result<TopicEnds, SourceError> {
        self.end_offsets_in(self.metadata_of(cluster_id, topics).await?).await
    }

    /// Requests the metadata of `topics`. Fails unless the source is the cluster `cluster_id`.
    async fn metadata_of(
        &self,
        cluster_id: &str,
        topics: &[String],
    ) -> Result<MetadataResponse, SourceError> {
        let metadata = self.metadata(Some(topics), false).await?;
        check_cluster(cluster_id, metadata.cluster_id.as_deref().unwrap_or_default())?;
        Ok(metadata)
    }

    async fn end_offsets_in(&self, metadata: MetadataResponse) -> Result<TopicEnds, SourceError> {
        let (mut ends, by_leader) = plan_end_offset_requests(metadata);
        let query_leader = |(leader, request): (BrokerId, ListOffsetsRequest)| async move {
            let requests = [ListOffsetsRequest { isolation_level: 1, ..request.clone() }, request];
            self.list_offsets(leader, &requests).await
        };
        for responses in join_all(by_leader.into_iter().map(query_leader)).await {
            let [stable, latest] = responses?;
            apply_listed_offsets(&mut ends, stable, |end| &mut end.last_stable_offset);
            apply_listed_offsets(&mut ends, latest, |end| &mut end.high_watermark);
        }
        for topic in ends.values_mut() {
            let is_unknown =
                |it: &SourceEnd| it.high_watermark < Offset::ZERO || it.last_stable_offset < Offset::ZERO;
            if let Some(index) =
                topic.as_ref().ok().and_then(|topic| topic.partitions.iter().position(is_unknown))
            {
                *topic = Err(EndOffsetsError::NoLeader(index));
            }
        }
        Ok(ends)
    }

    /// Reads the start and end offsets of `topics`. Fails unless the source is the cluster `cluster_id`.
    pub(crate) async fn logs(&self, cluster_id: &str, topics: &[String]) -> Result<SourceLogs, SourceError> {
        let metadata = self.metadata_of(cluster_id, topics).await?;
        let mut starts = SortedMap::new();
        for (leader, mut request) in plan_end_offset_requests(metadata.clone()).1 {
            for partition in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.timestamp = EARLIEST.0;
            }
            let response = self.connect_to(leader).await?.send(&request).await;
            for topic in response.map_err(|error| self.describe_broker_error(leader, &error))?.topics {
                for listed in topic.partitions.iter().filter(|it| !it.error_code.is_error()) {
                    starts.insert(
                        (topic.name.clone(), PartitionIndex(listed.partition_index)),
                        Offset(listed.offset),
                    );
                }
            }
        }
        let ends = self.end_offsets_in(metadata).await?.into_iter();
        Ok(SourceLogs {
            starts,
            ends: ends.filter_map(|(name, ends)| Some((name, ends.ok()?))).collect(),
            ..SourceLogs::default()
        })
    }
}

/// Parses [`REQUEST_TIMEOUT`] from a client's settings, or returns the default if it is unset. Fails for a
/// value outside 1 to 600 seconds.
pub fn request_timeout(settings: &ConfigMap) -> Result<Duration, SourceError> {
    let Some(text) = settings.get(REQUEST_TIMEOUT) else { return Ok(ClientOptions::default().request_max) };
    let ms = text.trim().parse().ok().filter(|ms| (1000..=600_000).contains(ms));
    let invalid_value =
        || SourceError::Unusable(format!("{REQUEST_TIMEOUT} is a number from 1000 to 600000"));
    ms.map(Duration::from_millis).ok_or_else(invalid_value)
}

/// Converts a client error into a [`SourceError`] with a message for the operator. `peer` names the broker or
/// operation that failed.
fn describe_error(peer: &str, error: &ClientError) -> SourceError {
    let reason = match error {
        ClientError::Io(io::ErrorKind::ConnectionRefused) => format!("{peer} refuses the connection"),
        ClientError::TimedOut => {
            format!("{peer} does not answer in time; if it is only slow, raise {REQUEST_TIMEOUT}")
        }
        ClientError::Closed
        | ClientError::Io(io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            format!("{peer} has closed the connection; if it runs, check security.protocol")
        }
        ClientError::FrameLength(_) | ClientError::Correlation => {
            format!("{peer} is no Kafka broker, or needs another security.protocol")
        }
        error => format!("{peer}: {error}"),
    };
    match error {
        ClientError::Security(_) => SourceError::Denied(reason),
        // The brokers that the source advertises may just have stopped, so this error counts as temporary.
        ClientError::WrongAddress { .. } => SourceError::Unavailable(reason),
        error if error.is_retriable() => SourceError::Unavailable(reason),
        _ => SourceError::Unusable(reason),
    }
}

/// Builds the [`SourceError`] for a response with the error `code`. `subject` names the data that could not be
/// read, such as "ACLs".
fn read_error(subject: &str, code: ErrorCode) -> SourceError {
    describe_error(&format!("the source's {subject} cannot be read"), &ClientError::kafka(code))
}

/// Returns the topics of `metadata` with placeholder end offsets (-1), and for each leader the ListOffsets
/// request that obtains the real offsets. A topic with an error in `metadata` maps to an [`EndOffsetsError`].
/// Partitions without a leader appear in no request.
fn plan_end_offset_requests(
    metadata: MetadataResponse,
) -> (TopicEnds, SortedMap<BrokerId, ListOffsetsRequest>) {
    let (mut ends, mut by_leader) = (TopicEnds::new(), SortedMap::new());
    for mut topic in metadata.topics {
        let name = topic.name.unwrap_or_default();
        if topic.error_code.is_error() {
            let reason = match topic.error_code {
                ErrorCode::UnknownTopicOrPartition => EndOffsetsError::Deleted,
                ErrorCode::TopicAuthorizationFailed => EndOffsetsError::Denied,
                code => EndOffsetsError::Rejected(code),
            };
            ends.insert(name, Err(reason));
            continue;
        }
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        let mut partitions = Vec::new();
        for partition in topic.partitions {
            partitions.push(SourceEnd {
                leader_epoch: LeaderEpoch(partition.leader_epoch),
                high_watermark: Offset(-1),
                last_stable_offset: Offset(-1),
            });
            if partition.leader_id < 0 {
                continue;
            }
            let empty =
                || ListOffsetsRequest { replica_id: -1, timeout_ms: 5000, ..ListOffsetsRequest::default() };
            let request: &mut ListOffsetsRequest =
                by_leader.entry(BrokerId(partition.leader_id)).or_insert_with(empty);
            let request_partition = ListOffsetsPartition {
                partition_index: partition.partition_index,
                current_leader_epoch: partition.leader_epoch,
                timestamp: LATEST.0,
                ..ListOffsetsPartition::default()
            };
            match request.topics.last_mut().filter(|last| last.name == name) {
                Some(last) => last.partitions.push(request_partition),
                None => request
                    .topics
                    .push(ListOffsetsTopic { name: name.clone(), partitions: vec![request_partition] }),
            }
        }
        ends.insert(name, Ok(SourceEnds { id: TopicId(topic.topic_id.0), partitions }));
    }
    (ends, by_leader)
}

/// Stores each offset of a ListOffsets response in the `field` of its partition in `ends`. Skips partitions
/// with errors.
fn apply_listed_offsets(
    ends: &mut TopicEnds,
    response: ListOffsetsResponse,
    field: fn(&mut SourceEnd) -> &mut Offset,
) {
    for topic in response.topics {
        let Some(Ok(topic_ends)) = ends.get_mut(&topic.name) else { continue };
        for partition in topic.partitions.iter().filter(|partition| !partition.error_code.is_error()) {
            let index = usize::try_from(partition.partition_index).ok();
            if let Some(end) = index.and_then(|index| topic_ends.partitions.get_mut(index)) {
                *field(end) = Offset(partition.offset);
            }
        }
    }
}
