//! The messages that `highwater mirror` exchanges with the active controller, and that the controller exchanges
//! with the brokers.
//!
//! A message is encoded as one version byte followed by postcard data. New enum variants must be appended; any
//! other change needs a new version.

use crate::catalog::SourceCatalog;
use crate::copy::BatchFingerprint;
use crate::deletion::DeletionImpact;
use crate::finding::MirrorFinding;
use crate::promotion_points::PromotionPoints;
use crate::readers::TopicReader;
use crate::status::{MirrorDetails, MirrorStatus, PartitionReport};
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{Offset, TopicId, TopicPartition};
use highwater_core::metadata::{Mirror, MirrorOptions};
use highwater_core::security::Secret;
use highwater_protocol::ErrorCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

const VERSION: u8 = 0;

/// A request from `highwater mirror` to the active controller. Every request is safe to retry. An empty list of
/// topics means all topics of the mirror.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MirrorControlRequest {
    /// Creates a mirror, or updates the existing mirror with this name. The controller fills in the source's
    /// cluster id in the definition. The reply is [`MirrorControlReply::Done`].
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
        /// Whether to drop the copied records that prevent a partition from resuming, for example because they
        /// diverge from the source's log (`--truncate`). This can drop the partition's entire copy, which the
        /// mirror then fetches again.
        truncate: bool,
    },
    /// Makes one attempt to promote all topics in the scope atomically, that is, to end their copying and make
    /// them writable once they have all of the source's records. The reply is [`MirrorControlReply::Waiting`]
    /// or [`MirrorControlReply::Promoted`]. The promotion expires if no further attempt arrives within
    /// [`crate::promotion::PROMOTION_IDLE_TIMEOUT`].
    Promote {
        scope: MirrorScope,
        /// Whether to first create an ACL at the source that denies writes to the topics (`--fence`).
        fence_source: bool,
    },
    /// Ends the copying of the mirror topics in the scope and makes them writable at once, without waiting for
    /// the source's remaining records. The reply is [`MirrorControlReply::FailedOver`].
    Failover(MirrorScope),
    /// Deletes a mirror. Topics that a promotion or failover has made writable remain. If the mirror still
    /// copies any topics, the request is rejected unless `delete_topics` is set, which deletes them too. The
    /// reply is [`MirrorControlReply::Done`].
    Delete {
        /// The name of the mirror to delete.
        name: String,
        /// Whether to also delete the topics that the mirror still copies. If `false` and such topics exist,
        /// the controller rejects the request.
        delete_topics: bool,
    },
    /// Queries the status of mirrors like `Status`, and also their `MirrorDetails`, such as the remaining
    /// differences from the source. The reply is [`MirrorControlReply::Described`]. Earlier releases support
    /// neither this request nor the variants after it.
    Describe {
        /// The name of the mirror to describe, or `None` for all mirrors.
        name: Option<String>,
    },
    /// Compares the topics, settings, ACLs and group offsets of source and target immediately, and copies the
    /// differences that can be copied. The reply is [`MirrorControlReply::Described`].
    Compare {
        /// The name of the mirror whose source and target clusters are compared.
        name: String,
        /// A random number that distinguishes this request and its retries from earlier requests, so that it
        /// does not join a comparison that started earlier.
        nonce: u64,
    },
    /// Creates or updates a mirror like `Create`, and also sets its `MirrorOptions`. They specify which topics,
    /// groups, ACLs and settings the mirror does not copy, and whether its topics use tiered storage.
    Define {
        /// The name of the mirror to create or update.
        name: String,
        /// The mirror's definition: its source, and the topics and groups to copy.
        mirror: Box<Mirror>,
        options: Box<MirrorOptions>,
    },
    /// Computes which differences from the source a new mirror would report, given a description of the
    /// source's topics, settings and ACLs. Changes nothing. The reply is [`MirrorControlReply::Findings`].
    Preview {
        /// The definition of the mirror to preview.
        mirror: Box<Mirror>,
        options: Box<MirrorOptions>,
        /// The source cluster's topics, settings, ACLs and quotas, as the command-line tool has read them.
        catalog: Box<SourceCatalog>,
    },
    /// Replaces the offsets of groups that have been active in the target with the source's offsets, and
    /// resumes copying their offsets. The reply is [`MirrorControlReply::Attached`].
    Attach {
        /// The name of the mirror from whose source the groups' offsets are copied.
        mirror: String,
        groups: Vec<String>,
        /// Whether to replace the groups' offsets in the target. If `false`, the request is a dry run.
        execute: bool,
    },
    /// Accepts the loss of the offsets that the source deleted before the mirror copied them, and resets the
    /// topics' count of missed offsets. The reply is [`MirrorControlReply::Done`].
    AcceptMissed(MirrorScope),
    /// Deletes the history of a source cluster that has no mirror.
    Forget {
        /// The source's cluster id.
        cluster_id: String,
        /// Whether to delete the history. If `false`, the request is a dry run.
        execute: bool,
    },
    /// Queries what would outlive the named mirror and its copies. The reply is [`MirrorControlReply::Done`].
    PreviewDeletion(String),
    /// Discards the offsets that are saved for one group, whether or not the source has a mirror.
    ForgetGroup {
        /// The source's cluster id.
        cluster_id: String,
        /// The group's id.
        group: String,
        /// Whether to discard the offsets. If `false`, the request is a dry run.
        execute: bool,
    },
    /// Makes the checks of a command without executing it. The reply is [`MirrorControlReply::Done`].
    DryRun(DryRunRequest),
    /// Reads the source to find out what deleting the mirror's copies affects. The reply is
    /// [`MirrorControlReply::DeletionImpact`].
    AssessDeletion {
        /// The mirror's name.
        name: String,
        /// The topics to delete, which may include those of earlier stages.
        topics: Vec<String>,
        /// A random number, as in `Compare`.
        nonce: u64,
    },
    /// Queries where the named topics were promoted. The reply is [`MirrorControlReply::PromotionPoints`].
    PromotionPoints(Vec<String>),
    /// Queries the schema conflicts that affect the named mirror's read-only topics, as of the last comparison.
    /// The reply is [`MirrorControlReply::Done`].
    SchemaConflicts(String),
    /// Like `Define`, and also declares that the mirror keeps a standby cluster. Later definitions retain that.
    DefineStandby(String, Box<Mirror>, Box<MirrorOptions>),
    /// Like `Attach`, but changes only the offsets in the topics of the scope.
    AttachTopics { scope: MirrorScope, groups: Vec<String>, execute: bool },
    /// Queries the clients that are fetching the named topics. The reply is [`MirrorControlReply::Readers`].
    Readers(Vec<String>),
    /// Discards the record of which schema registry belongs to a source, whether or not the source has a mirror.
    ForgetRegistry {
        /// The source's cluster id.
        cluster_id: String,
        /// Whether to discard the record. If `false`, the request is a dry run.
        execute: bool,
    },
    /// Discards the settings that were saved from a deleted copy, whether or not the source has a mirror.
    ForgetSettings {
        /// The source's cluster id.
        cluster_id: String,
        /// The name of the deleted copy.
        topic: String,
        /// Whether to discard the settings. If `false`, the request is a dry run.
        execute: bool,
    },
    /// Ends the `--exclude-acls` patterns of a source's deleted mirrors, whether or not the source has a mirror.
    ForgetAclExclusions {
        /// The source's cluster id.
        cluster_id: String,
        /// Whether to end the exclusions. If `false`, the request is a dry run.
        execute: bool,
    },
    /// Queries which of the named topics a mirror protects from deletion. Unlike the other requests, it needs only the
    /// permission to describe those topics. The reply is [`MirrorControlReply::Done`], with the topics' names.
    ProtectedTopics(Vec<String>),
}

/// The command that a [`MirrorControlRequest::DryRun`] checks. A separate type keeps requests from nesting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum DryRunRequest {
    /// See [`MirrorControlRequest::Define`].
    Define(String, Box<Mirror>, Box<MirrorOptions>),
    /// See [`MirrorControlRequest::Pause`].
    Pause(MirrorScope),
    /// [`MirrorControlRequest::Resume`] without truncation.
    Resume(MirrorScope),
    /// See [`MirrorControlRequest::AcceptMissed`].
    AcceptMissed(MirrorScope),
    /// [`MirrorControlRequest::Promote`] without a fence.
    Promote(MirrorScope),
    /// [`MirrorControlRequest::Promote`] with a fence.
    FenceAndPromote(MirrorScope),
    /// See [`MirrorControlRequest::Failover`].
    Failover(MirrorScope),
    /// See [`MirrorControlRequest::DefineStandby`].
    DefineStandby(String, Box<Mirror>, Box<MirrorOptions>),
    /// Lists those of the groups that have moved here and have source offsets in a topic that the definition would add.
    MovedConsumers(String, Box<Mirror>, Box<MirrorOptions>, Vec<String>),
    /// Lists the exclusions of other mirrors that withhold grants which match the pattern of an ended exclusion.
    RemainingExclusions(String, Box<Mirror>, Box<MirrorOptions>, String),
    /// Lists what a new mirror would copy although the deleted mirror whose attempt it repeats has left it out.
    DroppedRestrictions(String, Box<Mirror>, Box<MirrorOptions>, LiftedRestrictions),
    /// Lists the access that the source of the named mirror has ended, and that the target still gives.
    RevokedAccess(String),
}

/// The restrictions of an earlier attempt that the operator lifts explicitly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiftedRestrictions {
    /// Whether the command has `--acls`.
    pub no_acls: bool,
    /// Whether the command has `--no-exclusions`.
    pub excluded_topics: bool,
}

/// The error code with which the controller rejects a mirror command while it is still reading the source
/// cluster for that command in the background. A retry of the same request waits for the same background job.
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

impl MirrorScope {
    /// Whether the scope lists `topic`, or is not limited to any topics.
    pub fn includes(&self, topic: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|name| name == topic)
    }
}

/// The active controller's reply to a [`MirrorControlRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorControlReply {
    /// The request succeeded. Holds messages for the operator.
    Done(Vec<String>),
    /// The status of each requested mirror, sorted by name.
    Status(Vec<MirrorStatus>),
    /// The promotion, which makes mirror topics writable, cannot complete yet. Holds the reasons, as messages
    /// for the operator.
    Waiting(Vec<String>),
    /// The promotion succeeded. Holds the names of the topics that are now writable, including topics that an
    /// earlier attempt promoted.
    Promoted(Vec<String>),
    /// The failover succeeded. Holds the mirror's status, restricted to the requested topics that are now
    /// writable. It includes each partition's offsets when copying stopped, unless the partition's leader did
    /// not report in time or an earlier request already made the topic writable.
    FailedOver(Box<MirrorStatus>),
    /// The reply to `Describe` or `Compare`: the status of each requested mirror with its details, such as its
    /// remaining differences from the source. Sorted by name.
    Described(Vec<(MirrorStatus, MirrorDetails)>),
    /// The reply to a `Preview` request: the differences from the source that the new mirror would report.
    Findings(Vec<MirrorFinding>),
    /// The group offsets that an `Attach` request replaced, or would replace in a dry run.
    Attached(Vec<AttachedOffset>),
    /// The reply to `AssessDeletion`.
    DeletionImpact(Box<DeletionImpact>),
    /// The reply to `PromotionPoints`.
    PromotionPoints(PromotionPoints),
    /// The reply to `Readers`.
    Readers(Vec<TopicReader>),
}

/// The error with which the controller rejects a mirror request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorRejection {
    /// The Kafka error code of the rejection. `NOT_CONTROLLER`, `REQUEST_TIMED_OUT` and [`STILL_READING`] mean
    /// that the caller can retry the request.
    pub code: ErrorCode,
    /// The reason for the rejection, as a message for the operator.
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

/// A mirror-related request from the active controller to a broker, unless a variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorBrokerRequest {
    /// Requests the copying state and offsets of each partition that the broker leads in the named mirror.
    Report(String),
    /// Requests that the broker's group coordinators commit these offsets, which were copied from the source. A
    /// group keeps its own offsets for the topics in which it has been active in the target.
    Offsets(Vec<GroupOffsets>),
    /// Requests that the broker's coordinators commit these group offsets from the source cluster, even if that
    /// overwrites offsets that clients committed in the target. A group that is currently consuming any of the
    /// topics in the target keeps all its offsets. This variant and `GroupStatuses` need level 7 of
    /// `highwater.metadata.version`.
    Attach(Vec<GroupOffsets>),
    /// Queries the offsets that groups have in the named mirror's topics, for all groups in the given
    /// partitions of `__consumer_offsets`.
    GroupStatuses(String, Vec<TopicPartition>),
    /// Like `GroupStatuses`, for topics that need not have a mirror. This variant and `Restore` need level 8.
    GroupStatusesIn(Vec<TopicId>, Vec<TopicPartition>),
    /// Requests that the broker's coordinators commit the offsets from a deleted copy as the groups' own.
    Restore(Vec<GroupOffsets>),
    /// A coordinator's request that the active controller discard the saved offsets of these deleted groups. Needs
    /// level 8.
    DiscardSavedOffsets(Vec<String>),
    /// Queries the last batch that each partition has in a range of offsets. Needs level 8.
    LastBatches(Vec<(TopicPartition, Range<Offset>)>),
    /// Queries the log start offset of each partition. Needs level 8.
    LogStarts(Vec<TopicPartition>),
    /// Queries the clients that are fetching the named topics from the broker. Needs level 8.
    Readers(Vec<String>),
    /// A coordinator's notice to the active controller that a client has deleted a group's offsets in these promoted
    /// topics. Needs level 8.
    ReleaseOffsets(String, Vec<TopicId>),
    /// Lets the leaders in the named mirror advance their log starts to these offsets. The reply is
    /// [`MirrorBrokerReply::Report`], as of after the change. Needs level 8.
    ReleaseRecords(String, Vec<(TopicPartition, Offset)>),
}

/// How a coordinator stores the offsets that a mirror sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetWriteMode {
    /// See [`MirrorBrokerRequest::Offsets`].
    Follow,
    /// See [`MirrorBrokerRequest::Attach`].
    Attach,
    /// See [`MirrorBrokerRequest::Restore`].
    Restore,
}

/// A broker's reply to a [`MirrorBrokerRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorBrokerReply {
    /// The copying state and offsets of each partition that the broker leads in the requested mirror. Empty if
    /// the broker is not running that mirror.
    Report(Vec<PartitionReport>),
    /// The outcome of committing each group's offsets, in the order of the request.
    Offsets(Vec<GroupCommitOutcome>),
    /// The broker rejected an `Offsets` or `Attach` request because it does not know the sender as the active
    /// controller.
    NotFromController,
    /// The offsets and activity of the queried groups in the mirror's topics, or a Kafka error code.
    GroupStatuses(Result<Vec<MirroredGroupStatus>, i16>),
    /// Whether the controller has committed a `DiscardSavedOffsets` or `ReleaseOffsets` request.
    Discarded(bool),
    /// The reply to `LastBatches`, with `None` where the broker has found no batch.
    LastBatches(Vec<(TopicPartition, Option<BatchFingerprint>)>),
    /// The reply to `LogStarts`, without the partitions that the broker does not lead.
    LogStarts(Vec<(TopicPartition, Offset)>),
    /// The reply to `Readers`.
    Readers(Vec<TopicReader>),
}

/// The offsets of one group to commit in the target, keyed by the target's partition ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffsets {
    /// The group's id.
    pub group: String,
    /// Whether the group is a share group, in which case `offsets` holds its start offsets.
    pub is_share: bool,
    /// Each partition with its offset and commit metadata, sorted by partition. From level 7 of
    /// `highwater.metadata.version` on, an offset of −1 removes the committed offset.
    pub offsets: Vec<(TopicPartition, Offset, String)>,
}

/// The outcome of committing one group's copied offsets in the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupCommitOutcome {
    /// The coordinator committed the copied offsets.
    Committed,
    /// The group has been active in the target, so it keeps its own offsets for at least one of the topics. An
    /// `Offsets` request still commits a consumer group's copied offsets for the other topics.
    ActiveInTarget,
    /// The commit of a group's copied offsets failed with this Kafka error code.
    Failed(i16),
}

/// Encodes a message as the version byte followed by postcard data.
pub fn encode(message: &impl Serialize) -> Bytes {
    postcard::serialize_with_flavor(message, vec![VERSION])
        .expect("postcard can encode every mirror message")
        .into()
}

/// Decodes a mirror message that [`encode`] produced. Returns `None` if the bytes are malformed, have another
/// version, or continue after the message.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let [VERSION, body @ ..] = bytes else { return None };
    match postcard::take_from_bytes(body) {
        Ok((message, [])) => Some(message),
        _ => None,
    }
}

/// Encodes the client settings with which a mirror connects to its source cluster, in the form that
/// [`Mirror::client`] stores.
pub fn encode_client_settings(settings: &ConfigMap) -> Secret {
    Secret(encode(settings).into())
}

/// Decodes the client settings stored in [`Mirror::client`]. Returns `None` if they are malformed.
pub fn decode_client_settings(client: &Secret) -> Option<ConfigMap> {
    decode(&client.0)
}
