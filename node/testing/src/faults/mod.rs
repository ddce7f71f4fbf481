//! Faults and their scheduling. A fault is triggered by a client's request, never by time, so that it recurs in the
//! next run.

pub(crate) mod armed;
pub(crate) mod fault;
pub(crate) mod library;
pub(crate) mod names;
pub(crate) mod owners;
pub(crate) mod plan;
pub(crate) mod seeded;
pub(crate) mod selector;
pub(crate) mod usage;

use crate::nodes::ClientRole;
use crate::timeline::Fact;
use fault::Fault;
use library::Library;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The request types that a fault can hit, by Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Request {
    /// Writes records.
    Produce,
    /// Reads records. Only a fetch that returns records counts.
    Fetch,
    /// Commits a group's offsets.
    OffsetCommit,
    /// Fetches a group's committed offsets.
    OffsetFetch,
    /// Joins a classic group.
    JoinGroup,
    /// Fetches the assignment in a classic group.
    SyncGroup,
    /// A heartbeat in any type of group.
    Heartbeat,
    /// Leaves a classic group.
    LeaveGroup,
    /// Starts an idempotent or transactional producer.
    InitProducerId,
    /// Commits offsets in a transaction.
    TxnOffsetCommit,
    /// Commits or aborts a transaction.
    EndTxn,
    /// Takes records from a queue, and may acknowledge others.
    ShareFetch,
    /// Acknowledges records of a queue.
    ShareAcknowledge,
}

/// The effect of a [`Trouble`]. [`FaultEffect`](crate::FaultEffect) supersedes this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// The request is not executed, and fails with an error.
    Refuse,
    /// The request is not executed, and its connection closes.
    LoseRequest,
    /// The request is executed, and its connection closes before the response.
    #[serde(alias = "lose-response")]
    LoseAnswer,
    /// The request is executed, but fails as if the followers were too slow.
    #[serde(alias = "timeout")]
    TimeOut,
    /// The request is executed, and the response is delayed.
    Delay,
    /// The request is executed twice, as if the client had retried it.
    Duplicate,
    /// The request is executed, and its node dies before responding. The node restarts automatically.
    KillNode,
    /// The group removes the member just before the request.
    Rebalance,
}

/// The first release's form of a [`Fault`], which supersedes it. In a name, `*` matches a part that looks random,
/// such as a UUID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trouble {
    /// The kind of request.
    pub request: Request,
    /// The effect on the request.
    pub effect: Effect,
    /// The number of the request to hit, from 1. Only successful requests count, so a request and its retries share
    /// a number.
    #[serde(default = "one")]
    pub nth: u32,
    /// The number of consecutive requests to hit.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub times: u32,
    /// Only requests with this `client.id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// Only requests of this group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Only requests for this topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Only requests for this partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// The duration of a delay or of a node's downtime; one second by default. If set, a refusal lasts this long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ms: Option<u32>,
    /// The error, such as `TOPIC_AUTHORIZATION_FAILED`. The default is a retriable error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The properties of a request by which a fault can select it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestInfo<'a> {
    pub(crate) request: Request,
    pub(crate) client: &'a str,
    pub(crate) group: Option<&'a str>,
    pub(crate) facts: &'a [Fact],
    /// The connection's id, unique within the cluster.
    pub(crate) connection: u64,
    pub(crate) role: ClientRole,
    pub(crate) library: Library,
    /// Whether the connection has had a response to a request other than ApiVersions.
    pub(crate) is_established: bool,
}

const fn one() -> u32 {
    1
}

const fn is_one(number: &u32) -> bool {
    *number == 1
}

impl Request {
    const fn has_group(self) -> bool {
        !matches!(self, Self::Produce | Self::Fetch | Self::InitProducerId | Self::EndTxn)
    }

    const fn has_partitions(self) -> bool {
        use Request::{Fetch, OffsetCommit, Produce, ShareAcknowledge, ShareFetch, TxnOffsetCommit};
        matches!(self, Produce | Fetch | OffsetCommit | TxnOffsetCommit | ShareFetch | ShareAcknowledge)
    }
}

impl Trouble {
    /// Creates a fault that hits the next request of this type from any client.
    pub const fn new(request: Request, effect: Effect) -> Self {
        Self {
            request,
            effect,
            nth: 1,
            times: 1,
            client: None,
            group: None,
            topic: None,
            partition: None,
            ms: None,
            error: None,
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Fault::from(self.clone()).fmt(f)
    }
}
