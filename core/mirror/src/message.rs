//! The messages that `highwater mirror` exchanges with the active controller, and that the controller exchanges
//! with the brokers.
//!
//! A message is encoded as one version byte followed by postcard data. New enum variants must be appended; any
//! other change needs a new version.

use crate::catalog::SourceCatalog;
use crate::finding::MirrorFinding;
use crate::status::{MirrorDetails, MirrorStatus, PartitionReport};
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::{Mirror, MirrorOptions};
use highwater_core::security::Secret;
use highwater_protocol::ErrorCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;

const VERSION: u8 = 0;

/// A request from `highwater mirror` to the active controller. Every request is safe to retry. An empty list of
/// topics means all topics of the mirror.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MirrorControlRequest {
    /// Creates a mirror, or updates the existing mirror with this name. The controller fills in `cluster_id`.
    /// The reply is [`MirrorControlReply::Done`].
    Create {
        /// The name of the mirror to create or update.
        name: String,
        /// The mirror's definition: its source, and the topics and groups to copy.
        mirror: Box<Mirror>,
    },
    /// Queries the status of one mirror or of all mirrors. The reply is [`MirrorControlReply::Status`].
    Status {
        /// The name of the mirror to report on, or `None` for all mirrors.
        name: Option<String>,
    },
    /// Pauses the copying of records. If the scope lists no topics, also pauses the copying of new topics,
    /// settings and group offsets. The reply is [`MirrorControlReply::Done`].
    Pause(MirrorScope),
    /// Resumes copying, including partitions that stopped after an error. The reply is
    /// [`MirrorControlReply::Done`].
    Resume {
        /// The mirror and the topics to resume.
        scope: MirrorScope,
        /// Whether to truncate stopped partitions, dropping the records that the source does not have
        /// (`--truncate`).
        truncate: bool,
    },
    /// Makes one attempt to promote all topics in the scope atomically. The reply is
    /// [`MirrorControlReply::Waiting`] or [`MirrorControlReply::Promoted`]. The promotion expires if no further
    /// attempt arrives within [`crate::promotion::PROMOTION_IDLE_TIMEOUT`].
    Promote {
        scope: MirrorScope,
        /// Whether to first create an ACL at the source that denies writes to the topics (`--fence`).
        fence_source: bool,
    },
    /// Makes the topics writable at once, without waiting for the source. The reply is
    /// [`MirrorControlReply::FailedOver`].
    Failover(MirrorScope),
    /// Deletes a mirror but keeps its promoted topics. The reply is [`MirrorControlReply::Done`].
    Delete {
        /// The name of the mirror to delete.
        name: String,
        /// Whether to delete the topics that are not promoted. If `false` and such topics exist, the controller
        /// rejects the request.
        delete_topics: bool,
    },
    /// Queries the status of mirrors together with their details. The reply is
    /// [`MirrorControlReply::Described`]. Earlier releases support neither this request nor the variants after
    /// it.
    Describe {
        /// The name of the mirror to describe, or `None` for all mirrors.
        name: Option<String>,
    },
    /// Compares source and target immediately, and copies the differences that can be copied. The reply is
    /// [`MirrorControlReply::Described`].
    Compare {
        /// The name of the mirror to compare.
        name: String,
        /// A random number that distinguishes this request and its retries from earlier requests, so that it
        /// does not join a comparison that started earlier.
        nonce: u64,
    },
    /// Creates or updates a mirror like `Create`, and also sets its `MirrorOptions`.
    Define {
        /// The name of the mirror to create or update.
        name: String,
        /// The mirror's definition: its source, and the topics and groups to copy.
        mirror: Box<Mirror>,
        options: Box<MirrorOptions>,
    },
    /// Computes the findings that a new mirror would have if its source had this catalog, without changing
    /// anything. The reply is [`MirrorControlReply::Findings`].
    Preview {
        /// The definition of the mirror to preview.
        mirror: Box<Mirror>,
        options: Box<MirrorOptions>,
        /// The catalog that the command-line tool has read from the source.
        catalog: Box<SourceCatalog>,
    },
    /// Makes groups that have been active in the target follow the source's offsets again. The reply is
    /// [`MirrorControlReply::Attached`].
    Attach {
        /// The name of the mirror whose source the groups should follow.
        mirror: String,
        groups: Vec<String>,
        /// Whether to replace the offsets. If `false`, the request is a dry run.
        execute: bool,
    },
    /// Accepts the loss of the offsets that the source deleted before the mirror copied them, and resets the
    /// topics' count of missed offsets. The reply is [`MirrorControlReply::Done`].
    AcceptMissed(MirrorScope),
}

/// The error code of a rejection that only means that the controller is still reading the source. A retry of
/// the same request waits for the same job.
pub const STILL_READING: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

/// One group offset in the target that `mirror attach` replaces with the source's offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedOffset {
    /// The group's id.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    pub partition: i32,
    /// The group's offset in the target before the replacement, or `None` if it had no offset.
    pub from: Option<i64>,
    /// The new offset from the source, or `None` if the group's offset is removed.
    pub to: Option<i64>,
}

/// The mirror and the topics to which a request applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorScope {
    /// The mirror's name.
    pub mirror: String,
    /// The names of the topics. An empty list means all topics of the mirror.
    pub topics: Vec<String>,
}

/// The active controller's reply to a [`MirrorControlRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorControlReply {
    /// The request succeeded. Holds messages for the operator.
    Done(Vec<String>),
    /// The status of each requested mirror, sorted by name.
    Status(Vec<MirrorStatus>),
    /// The promotion cannot complete yet. Holds the reasons, as messages for the operator.
    Waiting(Vec<String>),
    /// The names of the topics that are now writable, including topics that an earlier attempt promoted.
    Promoted(Vec<String>),
    /// The failover succeeded. Holds the status of the topics when copying stopped, with their new phase.
    /// Topics that failed over in an earlier attempt have no partition reports.
    FailedOver(Box<MirrorStatus>),
    /// The status and the details of each requested mirror, sorted by name.
    Described(Vec<(MirrorStatus, MirrorDetails)>),
    /// The findings that a `Preview` request produced.
    Findings(Vec<MirrorFinding>),
    /// The group offsets that an `Attach` request replaced, or would replace in a dry run.
    Attached(Vec<AttachedOffset>),
}

/// The error with which the controller rejects a mirror request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorRejection {
    /// The Kafka error code. `NOT_CONTROLLER` and `REQUEST_TIMED_OUT` mean that the caller can retry the
    /// request.
    pub code: ErrorCode,
    /// The explanation for the operator.
    pub message: String,
}

impl MirrorRejection {
    /// Creates a permanent rejection (`INVALID_REQUEST`), which a retry will not resolve.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self { code: ErrorCode::InvalidRequest, message: message.into() }
    }

    /// Creates a temporary rejection (`REQUEST_TIMED_OUT`), after which the caller retries the request.
    pub fn retriable(message: impl Into<String>) -> Self {
        Self { code: ErrorCode::RequestTimedOut, message: message.into() }
    }
}

impl fmt::Display for MirrorRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for MirrorRejection {}

/// A mirror-related message between the active controller and a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorPeerMessage {
    /// A request from the controller, with its correlation id.
    Request(u64, MirrorBrokerRequest),
    /// The broker's reply to the request with the given correlation id.
    Reply(u64, MirrorBrokerReply),
}

/// A mirror-related request from the active controller to a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorBrokerRequest {
    /// Requests a report on each partition of the named mirror that the broker leads.
    Report(String),
    /// Requests that the broker's coordinators commit these offsets, which were copied from the source.
    Offsets(Vec<GroupOffsets>),
    /// Requests that the broker's coordinators commit these copied offsets, even if that overwrites offsets
    /// that clients committed in the target. This variant and the next need feature level 7.
    Attach(Vec<GroupOffsets>),
    /// Queries the offsets that groups have in the named mirror's topics, for all groups in the given
    /// partitions of `__consumer_offsets`.
    GroupStatuses(String, Vec<TopicPartition>),
}

/// A broker's reply to a [`MirrorBrokerRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorBrokerReply {
    /// A report for each partition of the mirror that the broker leads.
    Report(Vec<PartitionReport>),
    /// The outcome of committing each group's offsets, in the order of the request.
    Offsets(Vec<GroupCommitOutcome>),
    /// The broker rejected the request because it considers another node the active controller.
    NotFromController,
    /// The offsets and activity of the queried groups in the mirror's topics, or a Kafka error code.
    GroupStatuses(Result<Vec<MirroredGroupStatus>, i16>),
}

/// The offsets of one group to commit in the target, keyed by the target's partition ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffsets {
    /// The group's id.
    pub group: String,
    /// Whether the group is a share group, in which case `offsets` holds its start offsets.
    pub is_share: bool,
    /// Each partition with its offset and commit metadata, sorted by partition. From feature level 7 on, an
    /// offset of −1 removes the committed offset.
    pub offsets: Vec<(TopicPartition, Offset, String)>,
}

/// The outcome of committing one group's copied offsets in the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupCommitOutcome {
    /// The coordinator committed the copied offsets.
    Committed,
    /// The group has been active in the target, so it keeps its own offsets.
    ActiveInTarget,
    /// The commit failed with this Kafka error code.
    Failed(i16),
}

/// Encodes a message as the version byte followed by postcard data.
pub fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_extend(message, vec![VERSION]).expect("postcard can encode every mirror message").into()
}

/// Decodes a message. Returns `None` if the bytes are malformed or have another version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let [VERSION, body @ ..] = bytes else { return None };
    match postcard::take_from_bytes(body) {
        Ok((message, [])) => Some(message),
        _ => None,
    }
}

/// Encodes the client settings for the source in the form that [`Mirror::client`] stores.
pub fn encode_client_settings(settings: &ConfigMap) -> Secret {
    Secret(encode(settings).into())
}

/// Decodes the client settings stored in [`Mirror::client`]. Returns `None` if they are malformed.
pub fn decode_client_settings(client: &Secret) -> Option<ConfigMap> {
    decode(&client.0)
}
