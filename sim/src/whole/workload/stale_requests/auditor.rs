//! The client that performs the checks of stale requests, and its comparison of responses with expectations.

use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::{admin, group, reading, writing};
use bytes::Bytes;
use highwater_core::metadata::MetadataImage;
use highwater_protocol::{ErrorCode, Request, messages as wire};
use std::fmt::Debug;
use std::sync::{Arc, Weak};

pub(super) const OK: ErrorCode = ErrorCode::None;

/// How often the auditor sends a request whose coordinator is not ready, or polls for a state.
pub(super) const TRIES_MAX: usize = 100;

/// The errors with which a broker reports that it did not execute a request, and may do so later.
const NOT_READY: [ErrorCode; 4] = [
    ErrorCode::NotCoordinator,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::CoordinatorLoadInProgress,
    ErrorCode::ConcurrentTransactions,
];

/// The reason why an attempt at a check has failed.
#[derive(Debug)]
pub(super) enum AuditError {
    /// A response differs from the expected one.
    Mismatch(String),
    /// A request received no response, or an error that a healthy cluster may return for a short time.
    Interrupted(#[expect(dead_code, reason = "only the failure report prints it")] String),
}

pub(super) type AuditResult<T = ()> = Result<T, AuditError>;

/// Converts the absent result of the step `what` into an interruption.
pub(super) fn required<T>(what: &str, result: Option<T>) -> AuditResult<T> {
    result.ok_or_else(|| AuditError::Interrupted(what.to_owned()))
}

/// Fails unless the value that `what` describes equals `expected`.
pub(super) fn expect<T: PartialEq + Debug>(what: &str, actual: T, expected: T) -> AuditResult {
    if actual == expected {
        return Ok(());
    }
    Err(AuditError::Mismatch(format!("{what}: expected {expected:?}, got {actual:?}")))
}

/// A response to a request for a single partition, group or transaction.
pub(super) trait SingleResponse {
    /// Returns the error of the entire request, or else that of its only item.
    fn code(&self) -> ErrorCode;
}

macro_rules! single_responses {
    ($($name:ident: |$response:ident| $codes:expr;)*) => {$(
        impl SingleResponse for wire::$name {
            fn code(&self) -> ErrorCode {
                let $response = self;
                $codes.into_iter().find(|code| code.is_error()).unwrap_or(OK)
            }
        }
    )*};
}

single_responses! {
    AlterClientQuotasResponse: |r| r.entries.iter().map(|entry| entry.error_code);
    ConsumerGroupHeartbeatResponse: |r| [r.error_code];
    DeleteGroupsResponse: |r| r.results.iter().map(|result| result.error_code);
    DeleteRecordsResponse: |r| r.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code);
    DescribeShareGroupOffsetsResponse: |r| r.groups.iter().map(|group| group.error_code);
    EndTxnResponse: |r| [r.error_code];
    FetchResponse: |r| [r.error_code];
    HeartbeatResponse: |r| [r.error_code];
    InitProducerIdResponse: |r| [r.error_code];
    JoinGroupResponse: |r| [r.error_code];
    LeaveGroupResponse: |r| r.members.iter().map(|member| member.error_code).chain([r.error_code]);
    ListOffsetsResponse: |r| r.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code);
    ListTransactionsResponse: |r| [r.error_code];
    OffsetCommitResponse: |r| r.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code);
    OffsetDeleteResponse: |r| [r.error_code];
    OffsetFetchResponse: |r| r.groups.iter().map(|group| group.error_code);
    ProduceResponse: |r| r.responses.iter().flat_map(|t| &t.partition_responses).map(|p| p.error_code);
    ShareAcknowledgeResponse: |r| r.responses.iter().flat_map(|t| &t.partitions).map(|p| p.error_code).chain([r.error_code]);
    ShareFetchResponse: |r| [r.error_code];
    ShareGroupHeartbeatResponse: |r| [r.error_code];
    SyncGroupResponse: |r| [r.error_code];
    TxnOffsetCommitResponse: |r| r.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code);
}

/// The client of the audit, and the resources of its current attempt.
#[derive(Debug)]
pub(super) struct Auditor {
    pub(super) client: SimClient,
    /// The name from which the current attempt derives the names of its topics, groups and transactions.
    pub(super) name: String,
    attempt_count: usize,
    topics: Vec<TopicInfo>,
}

impl Auditor {
    pub(super) const fn new(client: SimClient) -> Self {
        Self { client, name: String::new(), attempt_count: 0, topics: Vec::new() }
    }

    pub(super) fn start_attempt(&mut self) {
        self.attempt_count += 1;
        self.name = format!("stale-{}", self.attempt_count);
    }

    fn images(&self) -> Vec<Arc<MetadataImage>> {
        let history = self.client.world.history();
        history.nodes.values().filter_map(Weak::upgrade).map(|node| node.image()).collect()
    }

    /// Returns the sum of all leader epochs in each node's metadata. Every leader election changes the result.
    pub(super) fn election_counts(&self) -> Vec<i32> {
        let count = |image: &Arc<MetadataImage>| {
            let partitions = image.topics().flat_map(|topic| topic.partitions.iter());
            partitions.map(|(_, state)| state.leader_epoch.0).sum::<i32>()
        };
        self.images().iter().map(count).collect()
    }

    /// Waits until all nodes have applied the changes that were acknowledged so far.
    pub(super) async fn await_metadata(&mut self) {
        let newest = self.images().iter().map(|image| image.offset()).max();
        for _ in 0..TRIES_MAX {
            let is_published = self.images().iter().all(|image| Some(image.offset()) >= newest);
            // A node publishes the metadata before it acts on them.
            self.client.sleep_between(20, 20).await;
            if is_published {
                break;
            }
        }
        self.client.invalidate_routes();
    }

    /// Creates a topic with one partition, which the attempt's end deletes.
    pub(super) async fn create_topic(
        &mut self,
        name: &str,
        configs: &[(&str, &str)],
    ) -> AuditResult<TopicInfo> {
        let configs = [configs, &[("segment.bytes", "65536")]].concat();
        let topic =
            required("a new topic", Box::pin(admin::create(&mut self.client, name, 1, &configs)).await)?;
        self.topics.push(topic.clone());
        self.await_metadata().await;
        Ok(topic)
    }

    /// Creates the topic that has the attempt's name, and writes `record_count` records to it.
    pub(super) async fn topic_with_records(&mut self, record_count: i64) -> AuditResult<TopicInfo> {
        let topic = self.create_topic(&self.name.clone(), &[]).await?;
        for _ in 0..record_count {
            self.write(&topic).await?;
        }
        Ok(topic)
    }

    pub(super) async fn write(&mut self, topic: &TopicInfo) -> AuditResult<i64> {
        self.client.world.history().record_send(topic, &self.name);
        let value = Bytes::from(self.name.clone());
        required("a write", Box::pin(writing::write(&mut self.client, topic, 0, &value)).await)
    }

    pub(super) async fn delete_topics(&mut self) {
        self.client.disconnect();
        let to_state = |topic: TopicInfo| wire::DeleteTopicState { name: None, topic_id: topic.id };
        let topics = self.topics.drain(..).map(to_state).collect();
        let request = wire::DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
        // A topic that remains does no harm.
        let _ = self.client.send(RequestTarget::Controller, &request).await;
        self.await_metadata().await;
    }

    /// Changes settings of a topic or group, and waits until all nodes have applied them.
    pub(super) async fn configure(&mut self, resource: (i8, &str), settings: &[(&str, &str)]) -> AuditResult {
        let code =
            required("new settings", Box::pin(admin::configure(&mut self.client, resource, settings)).await)?;
        self.await_metadata().await;
        expect("new settings", code, OK)
    }

    /// Sends `request` in its newest version, and fails unless the response has the error code `expected`.
    pub(super) async fn send<R: Request<Response: SingleResponse + Send> + Sync>(
        &mut self,
        what: &str,
        target: RequestTarget<'_>,
        request: &R,
        expected: ErrorCode,
    ) -> AuditResult<R::Response> {
        self.send_in(R::VERSIONS.max, what, target, request, expected).await
    }

    /// Like [`Self::send`], but uses the given API version.
    pub(super) async fn send_in<R: Request<Response: SingleResponse + Send> + Sync>(
        &mut self,
        version: i16,
        what: &str,
        target: RequestTarget<'_>,
        request: &R,
        expected: ErrorCode,
    ) -> AuditResult<R::Response> {
        for _ in 0..TRIES_MAX {
            // This waits for the creation of a coordinator's topic, and sends nothing twice.
            if Box::pin(self.client.connection(target)).await.is_none() {
                continue;
            }
            let response =
                required(what, Box::pin(self.client.send_with_version(target, request, version)).await)?;
            if !NOT_READY.contains(&response.code()) {
                return expect_code(what, response.code(), expected).map(|()| response);
            }
            self.client.invalidate_routes();
            self.client.back_off().await;
        }
        required(what, None)
    }

    /// Fails unless ListOffsets returns `expected` for `timestamp`.
    pub(super) async fn expect_offset(
        &mut self,
        topic: &TopicInfo,
        timestamp: i64,
        expected: i64,
    ) -> AuditResult {
        let listed = Box::pin(reading::list_offset(&mut self.client, topic, 0, timestamp)).await;
        expect(&format!("the offset at {timestamp}"), required("an offset", listed)?.offset, expected)
    }

    /// Fails unless the group with the attempt's name has committed the offset `expected`, which is -1 for none.
    pub(super) async fn expect_committed(&mut self, topic: &TopicInfo, expected: i64) -> AuditResult {
        let topics = std::slice::from_ref(topic);
        for _ in 0..TRIES_MAX {
            let fetch = group::fetch_committed_offsets(&mut self.client, &self.name, topics, &[0]);
            if let Some(offsets) = Box::pin(fetch).await {
                return expect("the committed offset", offsets, vec![(0, expected)]);
            }
            self.client.back_off().await;
        }
        required("the committed offset", None)
    }
}

fn expect_code(what: &str, actual: ErrorCode, expected: ErrorCode) -> AuditResult {
    if actual != expected && actual.is_retriable() {
        return Err(AuditError::Interrupted(format!("{what}: {actual}")));
    }
    expect(what, actual, expected)
}
