//! A fault is tied to a client's request, never to a time. So it comes back in the next run.

pub(crate) mod aim;
pub(crate) mod draws;
pub(crate) mod fault;
pub(crate) mod library;
pub(crate) mod names;
pub(crate) mod plan;
pub(crate) mod usage;

use fault::Fault;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The requests that can meet a fault, by Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Request {
    /// Writes records.
    Produce,
    /// Reads records. Only a fetch that brings some counts.
    Fetch,
    /// Commits a group's offsets.
    OffsetCommit,
    /// Asks for them.
    OffsetFetch,
    /// Joins a classic group.
    JoinGroup,
    /// Asks for the assignment in a classic group.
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

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// It is not carried out, and gets an error.
    Refuse,
    /// It is not carried out, and its connection breaks.
    LoseRequest,
    /// It is carried out, and its connection breaks before the answer.
    LoseAnswer,
    /// It is carried out, and gets the error of a broker whose followers are too slow.
    TimeOut,
    /// It is carried out, and the answer is late.
    Delay,
    /// It is carried out twice, as when a client repeats it.
    Duplicate,
    /// It is carried out, and its node dies before the answer. The node starts again by itself.
    KillNode,
    /// The group drops the member just before it.
    Rebalance,
}

/// One thing that goes wrong. In a name, `*` stands for a part that looks random, such as a UUID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trouble {
    /// The kind of request.
    pub request: Request,
    /// What happens to it.
    pub effect: Effect,
    /// Which one, from 1. Only requests that succeed count, so a request and its retries have one number.
    #[serde(default = "one")]
    pub nth: u32,
    /// How many requests in a row it meets.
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
    /// How late the answer is, or how long the node is dead: a second by default. A refusal lasts so long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ms: Option<u32>,
    /// The error, such as `TOPIC_AUTHORIZATION_FAILED`. By default it is one after which clients try again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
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
    /// Meets the next request of this kind, from anybody.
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
