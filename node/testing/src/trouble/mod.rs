//! A trouble hangs on a request of a client, never on a time. So it comes back in the next run.

pub(crate) mod draws;
pub(crate) mod plan;

use crate::Error;
use crate::timeline::printable;
use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

const DEFAULT_MS: u32 = 1000;

/// The requests that can meet a trouble, by Kafka's names.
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

    /// A trouble that can never happen would let a test pass for nothing.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let request = self.request;
        let has_member = request.has_group() && request != Request::OffsetFetch;
        let why = if self.nth == 0 || self.times == 0 {
            "nth and times begin with 1".to_owned()
        } else if self.group.is_some() && !request.has_group() {
            format!("{request:?} names no group: choose it by client")
        } else if (self.topic.is_some() || self.partition.is_some()) && !request.has_partitions() {
            format!("{request:?} cannot be chosen by topic or partition")
        } else if self.effect == Effect::Rebalance && !has_member {
            format!("{request:?} names no member, so it cannot cause a rebalance: try OffsetCommit")
        } else if self.error.is_some() && !matches!(self.effect, Effect::Refuse | Effect::TimeOut) {
            "only the effects refuse and time-out have an error".to_owned()
        } else if let (Some(name), None) = (&self.error, self.named_error()) {
            format!("{name} is not an error of Kafka; names look like NOT_ENOUGH_REPLICAS")
        } else {
            return Ok(());
        };
        Err(Error(why))
    }

    fn named_error(&self) -> Option<ErrorCode> {
        let name = self.error.as_ref()?;
        ErrorCode::ALL.iter().copied().find(|code| code.is_error() && code.name().eq_ignore_ascii_case(name))
    }

    pub(crate) fn code(&self) -> ErrorCode {
        self.named_error().unwrap_or(match (self.request, self.effect) {
            (Request::Produce, Effect::TimeOut) => ErrorCode::RequestTimedOut,
            (Request::Produce, _) => ErrorCode::NotEnoughReplicas,
            (Request::Fetch, _) => ErrorCode::NotLeaderOrFollower,
            // After any other error librdkafka does not ask again.
            (Request::OffsetFetch, _) => ErrorCode::CoordinatorLoadInProgress,
            (Request::ShareFetch | Request::ShareAcknowledge, _) => ErrorCode::ShareSessionNotFound,
            _ => ErrorCode::CoordinatorNotAvailable,
        })
    }

    pub(crate) fn time(&self) -> Duration {
        Duration::from_millis(self.ms.unwrap_or(DEFAULT_MS).into())
    }

    /// What happens, as the end of a sentence about the request.
    pub(crate) fn fate(&self) -> String {
        let (code, seconds) = (self.code().name(), self.time().as_secs_f64());
        match self.effect {
            Effect::Refuse if self.ms.is_some() => format!("is refused with {code} for {seconds} s"),
            Effect::Refuse => format!("is refused with {code}"),
            Effect::LoseRequest => "is lost on its way".to_owned(),
            Effect::LoseAnswer => "is carried out, and its answer is lost".to_owned(),
            Effect::TimeOut => format!("is carried out, but answered with {code}"),
            Effect::Delay => format!("is carried out, and its answer is {seconds} s late"),
            Effect::Duplicate => "arrives twice".to_owned(),
            Effect::KillNode => {
                format!("is carried out, and its node dies for {seconds} s before it answers")
            }
            Effect::Rebalance => "comes just after a rebalance that drops the member".to_owned(),
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (noun, to) = match self.request {
            Request::Produce => ("write".to_owned(), "to"),
            Request::Fetch => ("fetch".to_owned(), "from"),
            Request::OffsetCommit => ("commit".to_owned(), "for"),
            other => (format!("{other:?}"), "for"),
        };
        let ending = match (self.nth % 100, self.nth % 10) {
            (11..=13, _) | (_, 0 | 4..) => "th",
            (_, 1) => "st",
            (_, 2) => "nd",
            (_, 3) => "rd",
        };
        let whose = [
            self.group.as_ref().map(|group| format!(" of group {group}")),
            self.topic.as_ref().map(|topic| format!(" {to} {topic}")),
            self.partition.map(|partition| format!(" (partition {partition})")),
            self.client.as_ref().map(|client| format!(" by {client}")),
        ];
        let whose = printable(&whose.into_iter().flatten().collect::<String>());
        write!(f, "The {}{ending} {noun}{whose} {}", self.nth, self.fate())?;
        if self.times > 1 { write!(f, ", {} times.", self.times) } else { f.write_str(".") }
    }
}
