//! The decision logic of a share group member (KIP-932): how many records it requests from each broker, when it
//! sends acknowledgements, and how failures affect the records that it has acquired.
//!
//! ```text
//!  Demand, Acknowledge ──▶ member ──▶ Heartbeat, FindLeaders, Fetch, Acknowledge ──▶ brokers
//!              Records ◀──        ◀── responses
//! ```
//!
//! The member has a share session with each broker that leads one of its assigned partitions, with at most one
//! request in flight per session. It never requests more records than the application demands, because records
//! buffered in one client are locked for all other members.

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

pub use member::ClientShareMember;

/// The settings of a share group member.
#[derive(Clone, Debug)]
pub struct ShareMemberSettings {
    /// The share group's id (`group.id`).
    pub group_id: String,
    /// The member's id, which must be unique within the group.
    pub member_id: String,
    /// The topics to which the member subscribes.
    pub topics: Vec<String>,
    /// The maximum time for which a broker waits for records before it responds to a fetch
    /// (`fetch.max.wait.ms`).
    pub fetch_wait_max: Duration,
    /// The maximum size of a fetch response, in bytes (`fetch.max.bytes`).
    pub fetch_bytes_max: i32,
    /// Whether the member automatically renews a record's acquisition lock until the record is acknowledged.
    pub renew_locks: bool,
    /// The delay before the member retries a failed fetch, a leader lookup, or the heartbeat that leaves the
    /// group (`retry.backoff.ms`). Other heartbeats are retried after a fixed delay.
    pub retry_backoff: Duration,
}

/// The outcome of processing a record, which a share group member reports in an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The record was processed successfully, and is not delivered again.
    Accept = 1,
    /// The record is released for redelivery to this or another member.
    Release = 2,
    /// The record cannot be processed, and is not delivered again.
    Reject = 3,
    /// The member is still processing the record, and renews its acquisition lock (KIP-1222).
    Renew = 4,
}

/// Identifies one delivery of a record to a share group member. A redelivery of the same record has a different
/// value. The default value matches no delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delivery {
    number: u64,
    broker: BrokerId,
    at: TopicPartition,
    offset: Offset,
}

impl Delivery {
    /// Returns the sequence number of this delivery among all deliveries to the member.
    pub const fn number(&self) -> u64 {
        self.number
    }
}

/// A record that this share group member has acquired, until the member acknowledges it or its lock expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedRecord {
    /// The topic and partition of the record.
    pub lane: Lane,
    /// The record's offset.
    pub offset: Offset,
    /// The record's create time or log append time, depending on the topic's timestamp type.
    pub timestamp: Timestamp,
    /// The record's key, if it has one.
    pub key: Option<Bytes>,
    /// The record's value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The record's headers.
    pub headers: Vec<Header>,
    /// How often the record has been delivered to any member of the group, including this delivery.
    pub delivery_count: u16,
    /// The handle with which the application acknowledges this delivery.
    pub delivery: Delivery,
}

/// An acknowledgement that failed or whose outcome is unknown. Its records may be delivered again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostAcknowledgement {
    /// The topic and partition of the records.
    pub lane: Lane,
    /// The offset of the first affected record.
    pub first: Offset,
    /// The offset of the last affected record (inclusive).
    pub last: Offset,
    /// The error with which the acknowledgement failed.
    pub error: ErrorCode,
}

/// A topic's id and partition leaders, as reported in the cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicLeaders {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic's id.
    pub id: TopicId,
    /// The leader of each partition. Partitions without a leader have no entry.
    pub leaders: SortedMap<PartitionIndex, BrokerId>,
}

/// An event that the client's state machine for a share group member handles. In the variants for responses,
/// `None` means that the request failed without a response.
#[derive(Debug)]
pub enum ShareMemberInput {
    /// Sets the total number of records that the application will accept, counted from the member's start.
    Demand(u64),
    /// The application acknowledges a delivered record.
    Acknowledge(Delivery, AcknowledgeType),
    /// Like [`ShareMemberInput::Acknowledge`], for a record whose processing failed, with the reason.
    Fail(Delivery, AcknowledgeType, FailureReason),
    /// The application releases a record that it never tried to process, so the delivery does not count.
    Return(Delivery),
    /// The application waits for the outcome of its earlier acknowledgements. The member emits
    /// [`ShareMemberEffect::Committed`] with this token once each has succeeded, failed or can no longer
    /// receive a response.
    Commit(Token),
    /// The application closes the member, which ends its sessions and leaves the group.
    Close,
    /// The response to [`ShareMemberEffect::Heartbeat`], or `None` if the request failed without a response.
    Heartbeat(Option<ShareGroupHeartbeatResponse>),
    /// The result of [`ShareMemberEffect::FindLeaders`].
    LeadersFound(Vec<TopicLeaders>),
    /// A broker's response to [`ShareMemberEffect::Fetch`], or `None` if the request failed without a response.
    Fetched(BrokerId, Option<ShareFetchResponse>),
    /// A broker's response to [`ShareMemberEffect::Acknowledge`], or `None` if the request failed without a
    /// response.
    Acknowledged(BrokerId, Option<ShareAcknowledgeResponse>),
}

/// An action that the client's I/O layer must execute for the state machine of a share group member.
#[derive(Debug, PartialEq)]
pub enum ShareMemberEffect {
    /// Send this heartbeat to the group coordinator.
    Heartbeat(ShareGroupHeartbeatRequest),
    /// Look up the partition leaders of the subscribed topics.
    FindLeaders,
    /// Send this ShareFetch request to the broker, on a connection dedicated to the share session.
    Fetch(BrokerId, ShareFetchRequest),
    /// Send this ShareAcknowledge request to the broker, on the same connection as the session's fetches.
    Acknowledge(BrokerId, ShareAcknowledgeRequest),
    /// Close the share session's connection to this broker, which releases the records that the member acquired
    /// there.
    Disconnect(BrokerId),
    /// Deliver these records to the application.
    Records(Vec<SharedRecord>),
    /// Report to the application that these acknowledgements failed or have an unknown outcome.
    AcknowledgementsLost(Vec<LostAcknowledgement>),
    /// Report to the application that the [`ShareMemberInput::Commit`] with this token is complete. Each
    /// earlier acknowledgement has succeeded, failed or can no longer receive a response, for example because
    /// the member has closed.
    Committed(Token),
    /// The member has failed with a non-retriable error, such as an authorization failure, and closes.
    Failed(ErrorCode, Option<String>),
    /// The member has closed, and sends no more requests.
    Closed,
}
