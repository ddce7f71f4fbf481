//! What a member of a share group decides (KIP-932): which broker it asks for how many records, when it says what became
//! of them, and what a failure means for those that it has.
//!
//! ```text
//!  Want, Acknowledge ──▶ Member ──▶ Heartbeat, FindLeaders, Fetch, Acknowledge ──▶ brokers
//!            Records ◀──        ◀── their answers
//! ```
//!
//! The member has a session with each broker that leads partitions of its own, and one request of it under way at a
//! time. It never asks for more records than the application takes: what lies in a client is locked for all others.

mod demand;
mod member;
mod read;
mod session;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::producer::Lane;
use crate::batch::Header;
use crate::ids::{BrokerId, Offset, PartitionIndex, Token, TopicId, TopicPartition};
use crate::share::FailureReason;
use crate::sorted::SortedMap;
use crate::time::Timestamp;

pub use member::Member;

/// How a member takes part.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The group (`group.id`).
    pub group_id: String,
    /// The member's name, which no other member of the group may have.
    pub member_id: String,
    /// What it reads.
    pub topics: Vec<String>,
    /// Longest wait of a broker that has nothing (`fetch.max.wait.ms`).
    pub fetch_wait_max: Duration,
    /// Most bytes of one answer (`fetch.max.bytes`).
    pub fetch_bytes_max: i32,
    /// Whether the member asks for more time as long as a record is not acknowledged.
    pub renews_locks: bool,
    /// The pause before another attempt (`retry.backoff.ms`).
    pub retry_backoff: Duration,
}

/// What became of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// It is done.
    Accept = 1,
    /// It comes again, here or elsewhere.
    Release = 2,
    /// It is given up.
    Reject = 3,
    /// The member is still at it, and needs more time (KIP-1222).
    Renew = 4,
}

/// One delivery of a record: when the record comes again, that is another one. The default is nobody's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delivery {
    number: u64,
    broker: BrokerId,
    at: TopicPartition,
    offset: Offset,
}

impl Delivery {
    /// Its number among all that the member was delivered.
    pub const fn number(&self) -> u64 {
        self.number
    }
}

/// A record that is this member's until it is acknowledged, or its time is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedRecord {
    /// Where it is.
    pub lane: Lane,
    /// At which offset.
    pub offset: Offset,
    /// When it happened, by the topic's timestamp type.
    pub timestamp: Timestamp,
    /// Its key.
    pub key: Option<Bytes>,
    /// Its value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Its headers.
    pub headers: Vec<Header>,
    /// How often it was delivered to anybody, this time included.
    pub delivery_count: u16,
    /// Names this delivery.
    pub delivery: Delivery,
}

/// An acknowledgement that does not hold, or of which nobody knows: the record may come again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostAcknowledgement {
    /// Where the records are.
    pub lane: Lane,
    /// The first one.
    pub first: Offset,
    /// The last one.
    pub last: Offset,
    /// Why.
    pub error: ErrorCode,
}

/// A topic as the cluster's metadata tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundTopic {
    /// Its name.
    pub name: Arc<str>,
    /// Its id.
    pub id: TopicId,
    /// Who leads its partitions, as far as somebody does.
    pub leaders: SortedMap<PartitionIndex, BrokerId>,
}

/// What a member hears. An answer is `None` if there was none.
#[derive(Debug)]
pub enum Input {
    /// The application takes so many records, counted from the beginning.
    Want(u64),
    /// The application says what became of a record.
    Acknowledge(Delivery, AcknowledgeType),
    /// As [`Input::Acknowledge`] of a record that is not done, with the reason.
    Fail(Delivery, AcknowledgeType, FailureReason),
    /// The application gives a record back on which it did not work.
    Return(Delivery),
    /// The application waits until all of that is stored.
    Commit(Token),
    /// The application has no more use for the member.
    Close,
    /// The answer to [`Effect::Heartbeat`].
    Heartbeat(Option<ShareGroupHeartbeatResponse>),
    /// The answer to [`Effect::FindLeaders`].
    Found(Vec<FoundTopic>),
    /// The answer to [`Effect::Fetch`].
    Fetched(BrokerId, Option<ShareFetchResponse>),
    /// The answer to [`Effect::Acknowledge`].
    Acknowledged(BrokerId, Option<ShareAcknowledgeResponse>),
}

/// What it asks for.
#[derive(Debug, PartialEq)]
pub enum Effect {
    /// Send this to the group's coordinator.
    Heartbeat(ShareGroupHeartbeatRequest),
    /// Look who leads the partitions of its topics.
    FindLeaders,
    /// Send this to a broker, by a connection that serves nothing else.
    Fetch(BrokerId, ShareFetchRequest),
    /// Send this by the same connection.
    Acknowledge(BrokerId, ShareAcknowledgeRequest),
    /// Close that connection: what the member had there goes back.
    Disconnect(BrokerId),
    /// Give these to the application.
    Records(Vec<SharedRecord>),
    /// These do not hold.
    Lost(Vec<LostAcknowledgement>),
    /// Everything that was acknowledged before [`Input::Commit`] is stored or lost.
    Committed(Token),
    /// The group does not take the member, and waiting would not help.
    Failed(ErrorCode, Option<String>),
    /// The member has left.
    Closed,
}
