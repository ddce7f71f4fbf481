//! The Kafka client for a mirror's source cluster. Nodes use it, and so do the commands `mirror check` and
//! `mirror verify`.
//!
//! Each request times out after `request.timeout.ms`, and requests to different brokers run concurrently. A
//! failed request is retried only briefly.

mod acls;
mod catalog;
mod groups;
mod turns;

pub use acls::DefaultAccess;
pub use groups::SourceGroups;
pub use turns::Turns;

use crate::SourceDial;
use futures_util::future::join_all;
use highwater_client::{ClientError, ClientOptions, Cluster, ClusterOptions, Connection};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, TopicId};
use highwater_core::sorted::SortedMap;
use highwater_mirror::copy::BATCH_BYTES_MAX;
use highwater_mirror::error::SourceError;
use highwater_mirror::promotion::{SourceEnd, SourceEnds};
use highwater_mirror::status::Stop;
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

const CONNECT_TIME: Duration = Duration::from_secs(5);
/// How long [`SourceClient::send`] retries a request after retriable errors, such as a failed connection. The
/// limit is short because a user who mistypes an address waits this long for the error.
const RETRY_TIME: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The last version of Fetch that identifies topics by name instead of by id.
const FETCH_BY_NAME: i16 = 12;
/// The ListOffsets timestamp that requests the latest offset of a partition.
const LATEST: i64 = -1;

/// Maps each topic name to the end offsets of the topic's partitions at the source, or to the reason why they
/// are unavailable.
pub type TopicEnds = SortedMap<String, Result<SourceEnds, NoEnds>>;

/// The reason why the source cluster did not report a topic's end offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoEnds {
    /// The topic does not exist at the source.
    Deleted,
    /// The mirror's user lacks the describe permission on the topic.
    Denied,
    /// No leader reported the end offsets of the partition with this index.
    NoLeader(usize),
    /// The Metadata response has another error code for the topic.
    Refused(ErrorCode),
}

impl NoEnds {
    /// Converts this error into the [`SourceError`] for an operation that needs the end offsets of `topic`.
    pub(crate) fn error(self, topic: &str) -> SourceError {
        let why = format!("{topic}: {}", self.cause());
        // `Deleted` counts as temporary, because a broker may not know a new topic yet. If the topic really was
        // deleted, the mirror stops its partitions.
        if self == Self::Denied { SourceError::Denied(why) } else { SourceError::Unavailable(why) }
    }

    pub(crate) fn cause(self) -> String {
        match self {
            Self::Deleted => Stop::Deleted.to_string(),
            Self::Denied => "the mirror's user needs the describe permission on it at the source".to_owned(),
            Self::NoLeader(index) => format!("no leader at the source tells the end of partition {index}"),
            Self::Refused(code) => format!("the source answers {code}"),
        }
    }
}

/// The client through which a mirror reads its source cluster; see the [module documentation](self). Clones
/// share their connections.
#[derive(Clone, Debug)]
pub struct Source {
    cluster: Cluster<SourceDial>,
    /// Lets a fetch that the source's quota has starved run alone. For readers that send a separate fetch for
    /// each partition.
    pub turns: Turns,
}

impl Source {
    /// Creates a client that connects on first use. `bootstrap` is a comma-separated list of `host:port`. Only
    /// [`REQUEST_TIMEOUT`] is read from `settings`.
    pub fn new(dial: SourceDial, bootstrap: &str, settings: &ConfigMap) -> Result<Self, SourceError> {
        let request_max = request_timeout(settings)?;
        let client = ClientOptions {
            client_id: "highwater-mirror".into(),
            connect_max: CONNECT_TIME.max(request_max / 6),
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
            turns: Turns::default(),
        })
    }

    /// Sends a request to any broker of the source, and retries briefly after retriable errors.
    pub async fn send<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        let begun = Instant::now();
        loop {
            match self.cluster.send_once(request).await {
                Err(error) if error.is_retriable() && begun.elapsed() < RETRY_TIME => {
                    sleep(RETRY_PAUSE).await;
                }
                answer => return answer,
            }
        }
    }

    /// Returns the underlying cluster client, for requests that this type has no method for.
    pub const fn cluster(&self) -> &Cluster<SourceDial> {
        &self.cluster
    }

    /// Converts the error of a request that was sent to any broker into a [`SourceError`] that names the
    /// bootstrap addresses.
    pub fn explain(&self, error: &ClientError) -> SourceError {
        let addresses = Vec::from_iter(self.cluster.bootstrap().iter().map(ToString::to_string));
        explain(&addresses.join(","), error)
    }

    /// Converts the error of a request to `broker` into a [`SourceError`] that names this broker.
    pub fn explain_at(&self, broker: BrokerId, error: &ClientError) -> SourceError {
        match self.cluster.brokers().get(&broker) {
            Some(address) => explain(&format!("broker {broker} at {address}"), error),
            None => explain(&format!("broker {broker}"), error),
        }
    }

    async fn broker(&self, broker: BrokerId) -> Result<Connection, SourceError> {
        self.cluster.broker(broker).await.map_err(|error| self.explain_at(broker, &error))
    }

    /// Requests the metadata of `topics`, or of all topics for `None`. Never auto-creates a topic.
    pub async fn metadata(
        &self,
        topics: Option<&[String]>,
        with_rights: bool,
    ) -> Result<MetadataResponse, SourceError> {
        // The refresh updates the client's broker addresses.
        self.cluster.refresh(Some(&[])).await.map_err(|error| self.explain(&error))?;
        let named = |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|names| names.iter().map(named).collect()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: with_rights,
            ..MetadataRequest::default()
        };
        let answer = self.send(&request).await.map_err(|error| self.explain(&error))?;
        if answer.error_code.is_error() || answer.brokers.is_empty() {
            return Err(SourceError::Unavailable(
                "the source is starting, and names no brokers yet".to_owned(),
            ));
        }
        Ok(answer)
    }

    /// Sends two ListOffsets requests to `broker`, the second after the first has completed.
    pub async fn list_offsets(
        &self,
        broker: BrokerId,
        [first, second]: &[ListOffsetsRequest; 2],
    ) -> Result<[ListOffsetsResponse; 2], SourceError> {
        let connection = self.broker(broker).await?;
        let answers = async { Ok([connection.send(first).await?, connection.send(second).await?]) };
        answers.await.map_err(|error| self.explain_at(broker, &error))
    }

    /// Sends a Fetch request to `broker`. If `has_ids` is false, the topics have no ids, so the request uses a
    /// version that identifies topics by name.
    pub async fn fetch(
        &self,
        broker: BrokerId,
        request: &FetchRequest,
        has_ids: bool,
    ) -> Result<FetchResponse, SourceError> {
        let connection = self.broker(broker).await?;
        let answer = async {
            let newest = connection.version::<FetchRequest>()?;
            let version = if has_ids { newest } else { newest.min(FETCH_BY_NAME) };
            connection.begin_in(request, version).await?.answer().await
        };
        answer.await.map_err(|error| self.explain_at(broker, &error))
    }

    /// Requests the high watermarks and last stable offsets of `topics` from the partition leaders.
    pub async fn ends(&self, topics: &[String]) -> Result<TopicEnds, SourceError> {
        let (mut ends, by_leader) = leaders(self.metadata(Some(topics), false).await?);
        let ask = |(leader, request): (BrokerId, ListOffsetsRequest)| async move {
            let requests = [ListOffsetsRequest { isolation_level: 1, ..request.clone() }, request];
            self.list_offsets(leader, &requests).await
        };
        for answers in join_all(by_leader.into_iter().map(ask)).await {
            let [stable, latest] = answers?;
            take_offsets(&mut ends, stable, |end| &mut end.stable);
            take_offsets(&mut ends, latest, |end| &mut end.end);
        }
        for topic in ends.values_mut() {
            let is_unknown = |it: &SourceEnd| it.end < Offset::ZERO || it.stable < Offset::ZERO;
            if let Some(index) =
                topic.as_ref().ok().and_then(|topic| topic.partitions.iter().position(is_unknown))
            {
                *topic = Err(NoEnds::NoLeader(index));
            }
        }
        Ok(ends)
    }
}

/// Parses [`REQUEST_TIMEOUT`] from a client's settings, or returns the default if it is unset. Fails for a
/// value outside 1 to 600 seconds.
pub fn request_timeout(settings: &ConfigMap) -> Result<Duration, SourceError> {
    let Some(text) = settings.get(REQUEST_TIMEOUT) else { return Ok(ClientOptions::default().request_max) };
    let ms = text.trim().parse().ok().filter(|ms| (1000..=600_000).contains(ms));
    let wrong = || SourceError::Unusable(format!("{REQUEST_TIMEOUT} is a number from 1000 to 600000"));
    ms.map(Duration::from_millis).ok_or_else(wrong)
}

/// Converts a client error into a [`SourceError`] with a message for the operator. `peer` names the broker or
/// operation that failed.
fn explain(whom: &str, error: &ClientError) -> SourceError {
    let why = match error {
        ClientError::Io(io::ErrorKind::ConnectionRefused) => format!("{whom} refuses the connection"),
        ClientError::TimedOut => {
            format!("{whom} does not answer in time; if it is only slow, raise {REQUEST_TIMEOUT}")
        }
        ClientError::Closed
        | ClientError::Io(io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            format!("{whom} has closed the connection; if it runs, check security.protocol")
        }
        ClientError::FrameLength(_) | ClientError::Correlation => {
            format!("{whom} is no Kafka broker, or needs another security.protocol")
        }
        error => format!("{whom}: {error}"),
    };
    match error {
        ClientError::Security(_) => SourceError::Denied(why),
        // The brokers that the source advertises may just have stopped, so this error counts as temporary.
        ClientError::WrongAddress { .. } => SourceError::Unavailable(why),
        error if error.is_retriable() => SourceError::Unavailable(why),
        _ => SourceError::Unusable(why),
    }
}

/// Builds the [`SourceError`] for a response with the error `code`. `subject` names the data that could not be
/// read, such as "ACLs".
fn refused(what: &str, code: ErrorCode) -> SourceError {
    explain(&format!("the source's {what} cannot be read"), &ClientError::kafka(code))
}

/// Returns the topics of `metadata` with placeholder end offsets (-1), and for each leader the ListOffsets
/// request that obtains the real offsets.
fn leaders(metadata: MetadataResponse) -> (TopicEnds, SortedMap<BrokerId, ListOffsetsRequest>) {
    let (mut ends, mut by_leader) = (TopicEnds::new(), SortedMap::new());
    for mut topic in metadata.topics {
        let name = topic.name.unwrap_or_default();
        if topic.error_code.is_error() {
            let why = match topic.error_code {
                ErrorCode::UnknownTopicOrPartition => NoEnds::Deleted,
                ErrorCode::TopicAuthorizationFailed => NoEnds::Denied,
                code => NoEnds::Refused(code),
            };
            ends.insert(name, Err(why));
            continue;
        }
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        let mut partitions = Vec::new();
        for partition in topic.partitions {
            partitions.push(SourceEnd {
                leader_epoch: LeaderEpoch(partition.leader_epoch),
                end: Offset(-1),
                stable: Offset(-1),
            });
            if partition.leader_id < 0 {
                continue;
            }
            let empty =
                || ListOffsetsRequest { replica_id: -1, timeout_ms: 5000, ..ListOffsetsRequest::default() };
            let request: &mut ListOffsetsRequest =
                by_leader.entry(BrokerId(partition.leader_id)).or_insert_with(empty);
            let asked = ListOffsetsPartition {
                partition_index: partition.partition_index,
                current_leader_epoch: partition.leader_epoch,
                timestamp: LATEST,
                ..ListOffsetsPartition::default()
            };
            match request.topics.last_mut().filter(|last| last.name == name) {
                Some(last) => last.partitions.push(asked),
                None => request.topics.push(ListOffsetsTopic { name: name.clone(), partitions: vec![asked] }),
            }
        }
        ends.insert(name, Ok(SourceEnds { id: TopicId(topic.topic_id.0), partitions }));
    }
    (ends, by_leader)
}

/// Stores each offset of a ListOffsets response in the `field` of its partition in `ends`. Skips partitions
/// with errors.
fn take_offsets(ends: &mut TopicEnds, answer: ListOffsetsResponse, field: fn(&mut SourceEnd) -> &mut Offset) {
    for topic in answer.topics {
        let Some(Ok(known)) = ends.get_mut(&topic.name) else { continue };
        for partition in topic.partitions.iter().filter(|partition| !partition.error_code.is_error()) {
            let place = usize::try_from(partition.partition_index).ok();
            if let Some(end) = place.and_then(|place| known.partitions.get_mut(place)) {
                *field(end) = Offset(partition.offset);
            }
        }
    }
}
