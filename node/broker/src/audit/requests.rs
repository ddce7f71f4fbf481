//! Selects the requests of a connection that get an audit line, and derives each outcome from the response.

use super::transcript::MessageTranscript;
use super::{AuditActor, AuditLine, AuditOutcome, commands};
use crate::requests::RawRequest;
use bytes::Bytes;
use highwater_core::metadata::MetadataImage;
use highwater_core::time::Instant;
use highwater_protocol::messages::{LeaveGroupRequest, MirrorRequest, OffsetCommitRequest, RestoreRequest};
use highwater_protocol::{Api, ApiKey, ErrorCode, Length, Message, Reader};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// The number of consecutive commits to one group, at most [`COMMIT_PAUSE_MAX`] apart, after which a connection
/// counts as a consumer and its commits are no longer audited. A consumer with manually assigned partitions
/// sends the same request as a tool that resets offsets.
const CONSUMER_COMMIT_THRESHOLD: u32 = 10;
const COMMIT_PAUSE_MAX: Duration = Duration::from_secs(60);
const CONSUMER_NOTE: &str =
    "this connection commits like a consumer: no more lines until it pauses or changes the group";

/// Whether a request type is exempt from auditing, because it is read-only or part of the normal work of
/// producers and consumers. A new request type is audited until it is listed here.
#[rustfmt::skip]
const fn is_routine(key: ApiKey) -> bool {
    use ApiKey::*;
    matches!(
        key,
        ApiVersions | SaslHandshake | SaslAuthenticate | Metadata | FindCoordinator
            | Fetch | ListOffsets | OffsetForLeaderEpoch | OffsetFetch | ShareFetch | ShareAcknowledge
            | JoinGroup | SyncGroup | Heartbeat | ConsumerGroupHeartbeat | StreamsGroupHeartbeat | ShareGroupHeartbeat
            | InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | TxnOffsetCommit | EndTxn
            | ListGroups | ListTransactions | ListConfigResources | ListPartitionReassignments
            | DescribeGroups | ConsumerGroupDescribe | StreamsGroupDescribe | ShareGroupDescribe | DescribeShareGroupOffsets
            | DescribeCluster | DescribeQuorum | DescribeLogDirs | DescribeTopicPartitions | DescribeConfigs
            | DescribeProducers | DescribeTransactions | DescribeClientQuotas
            | DescribeAcls | DescribeUserScramCredentials | DescribeDelegationToken
    )
}

/// The per-connection state that decides which requests get an audit line.
#[derive(Debug, Default)]
pub(crate) struct ConnectionAuditState {
    /// Whether the connection acts for a web UI user. If so, all its Produce and OffsetCommit requests are
    /// audited.
    is_web_ui: bool,
    /// The hash of the group id in the connection's latest OffsetCommit from a non-member. Used to detect a
    /// series of commits to one group, which indicates a consumer and not an offset reset.
    commit_group_hash: u64,
    /// The length of the connection's current series of OffsetCommit requests that have no generation, and so
    /// come from no group member. In a series, all commits are for one group, and each follows the previous one
    /// within [`COMMIT_PAUSE_MAX`].
    commit_count: u32,
    /// The time of the connection's latest OffsetCommit from a non-member.
    last_commit_at: Instant,
    /// The hash of the connection's latest mirror or backup command. Clients resend such a command until it
    /// completes, and repeats that are still running get no audit line.
    last_command_hash: Option<u64>,
}

impl ConnectionAuditState {
    pub(crate) fn for_web_ui() -> Self {
        Self { is_web_ui: true, ..Self::default() }
    }

    /// Whether a request may need an audit line. Also counts an OffsetCommit, to distinguish consumers from
    /// tools that reset offsets. This check is the only cost of auditing for Fetch, and for Produce unless it
    /// comes from the web UI.
    #[inline]
    pub(crate) fn should_audit(&mut self, key: ApiKey, raw: &RawRequest, now: Instant) -> bool {
        match key {
            ApiKey::Produce => self.is_web_ui,
            ApiKey::OffsetCommit => self.is_web_ui || self.track_commit(raw, now),
            ApiKey::LeaveGroup => is_member_removal(raw),
            _ => !is_routine(key),
        }
    }

    /// Counts an OffsetCommit, and returns whether it looks like an offset reset by a tool: it comes from a
    /// non-member, and is among the first [`CONSUMER_COMMIT_THRESHOLD`] of a series of commits to one group.
    fn track_commit(&mut self, raw: &RawRequest, now: Instant) -> bool {
        let Some(group) = non_member_commit_group(raw).map(digest) else { return false };
        let continues_series =
            group == self.commit_group_hash && now.since(self.last_commit_at) <= COMMIT_PAUSE_MAX;
        self.commit_count = if continues_series { self.commit_count.saturating_add(1) } else { 1 };
        self.commit_group_hash = group;
        self.last_commit_at = now;
        self.commit_count <= CONSUMER_COMMIT_THRESHOLD
    }

    /// Starts the audit line of a request that [`Self::should_audit`] has selected. Returns `None` if the
    /// request cannot change anything or auditing is disabled.
    pub(crate) fn start_line(
        &mut self,
        actor: AuditActor,
        raw: &RawRequest,
        image: Option<&MetadataImage>,
    ) -> Option<Box<PendingAuditLine>> {
        if !super::is_enabled() {
            return None;
        }
        let (action, request, response_format) = match raw.header.api_key {
            MirrorRequest::KEY => {
                ("Mirror", commands::describe_mirror_request(&raw.body)?, ResponseFormat::Mirror)
            }
            RestoreRequest::KEY => {
                ("Restore", commands::describe_restore_request(&raw.body)?, ResponseFormat::Restore)
            }
            code => return self.start_kafka_line(actor, Api::for_key(ApiKey::from_code(code)?)?, raw, image),
        };
        let command_hash = digest(&raw.body);
        let is_repeated = self.last_command_hash.replace(command_hash) == Some(command_hash);
        let line = AuditLine::new(actor, action, request.to_string());
        Some(Box::new(PendingAuditLine {
            line,
            response_format,
            is_dry_run: false,
            is_repeated,
            is_auto_create: false,
        }))
    }

    /// Starts the audit line for a ClusterControl request, whose handler describes the `change`. Returns `None`
    /// if auditing is disabled.
    pub(crate) fn start_cluster_control_line(
        &self,
        actor: AuditActor,
        change: &serde_json::Value,
    ) -> Option<Box<PendingAuditLine>> {
        super::is_enabled().then(|| {
            Box::new(PendingAuditLine {
                line: AuditLine::new(actor, "ClusterControl", change.to_string()),
                response_format: ResponseFormat::ClusterControl,
                is_dry_run: false,
                is_repeated: false,
                is_auto_create: false,
            })
        })
    }

    /// Starts the audit line for the automatic creation of a topic. Returns `None` if auditing is disabled.
    pub(crate) fn start_auto_create_line(
        actor: AuditActor,
        raw: &RawRequest,
    ) -> Option<Box<PendingAuditLine>> {
        let mut pending = Self::default().start_line(actor, raw, None)?;
        pending.is_auto_create = true;
        Some(pending)
    }

    fn start_kafka_line(
        &self,
        actor: AuditActor,
        api: &'static Api,
        raw: &RawRequest,
        image: Option<&MetadataImage>,
    ) -> Option<Box<PendingAuditLine>> {
        let version = raw.header.api_version;
        let MessageTranscript { json, is_dry_run, .. } =
            MessageTranscript::from_request(api, version, &raw.body, image).unwrap_or_else(|error| {
                MessageTranscript { json: format!("\"{error}\""), ..MessageTranscript::default() }
            });
        let mut line = AuditLine::new(actor, api.key.name(), json);
        if api.key == ApiKey::OffsetCommit && self.commit_count == CONSUMER_COMMIT_THRESHOLD {
            line.note = Some(CONSUMER_NOTE);
        }
        Some(Box::new(PendingAuditLine {
            line,
            response_format: ResponseFormat::Kafka(api, version),
            is_dry_run,
            is_repeated: false,
            is_auto_create: false,
        }))
    }
}

fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

/// Returns the group id of an OffsetCommit without a generation, or `None` for a group member's commit or a
/// malformed request. Decodes only the first two fields, because members commit very often.
fn non_member_commit_group(raw: &RawRequest) -> Option<&[u8]> {
    let is_flexible = OffsetCommitRequest::FLEXIBLE.contains(raw.header.api_version);
    let mut reader = Reader::new(&raw.body);
    let length = reader.length(if is_flexible { Length::Compact } else { Length::Short }).ok()??;
    let group = reader.take(length).ok()?;
    (reader.i32().ok()? < 0).then_some(group)
}

/// Whether a LeaveGroup request appears to remove other members, as an admin client's does. That is the case if
/// it names several members, omits the member id, or gives a reason that contains `admin`, like the default
/// reason of Java's admin client. A member that leaves names only itself, by member id.
fn is_member_removal(raw: &RawRequest) -> bool {
    let request = LeaveGroupRequest::from_bytes(&raw.body, raw.header.api_version).unwrap_or_default();
    match &request.members[..] {
        [] => false,
        [member] => {
            member.member_id.is_empty()
                || member.reason.as_ref().is_some_and(|reason| reason.contains("admin"))
        }
        _ => true,
    }
}

/// Selects how the response to an audited request is decoded.
#[derive(Clone, Copy, Debug)]
enum ResponseFormat {
    Kafka(&'static Api, i16),
    Mirror,
    Restore,
    ClusterControl,
}

/// An audit line that waits for the response to its request.
#[derive(Debug)]
pub(crate) struct PendingAuditLine {
    line: AuditLine,
    response_format: ResponseFormat,
    is_dry_run: bool,
    /// Whether the request repeats the connection's previous mirror or backup command.
    is_repeated: bool,
    is_auto_create: bool,
}

impl PendingAuditLine {
    /// Derives the outcome from the response and writes the audit line. `frame` starts with the response
    /// header. Writes nothing for a dry run that was not denied, a repeated command that is still running, or a
    /// failed automatic topic creation.
    pub(crate) fn finish(mut self, frame: &Bytes) {
        let outcome = self.decode_outcome(frame).unwrap_or(AuditOutcome::Unknown);
        // Tools validate a change before they make it, so a denied dry run may be the only trace of an attempt.
        let is_ignored_dry_run = self.is_dry_run && outcome != AuditOutcome::Denied;
        let is_still_running = self.is_repeated && outcome == AuditOutcome::Started;
        // A client requests its topic repeatedly, and a warning already explains why the topic is not created.
        let will_recur = self.is_auto_create && outcome == AuditOutcome::Failed;
        self.line.outcome =
            if is_ignored_dry_run || is_still_running || will_recur { None } else { Some(outcome) };
    }

    fn decode_outcome(&mut self, frame: &Bytes) -> Option<AuditOutcome> {
        let progress = match self.response_format {
            ResponseFormat::Mirror => commands::mirror_outcome(frame)?,
            ResponseFormat::Restore => commands::restore_outcome(frame)?,
            ResponseFormat::ClusterControl => commands::cluster_control_outcome(frame)?,
            ResponseFormat::Kafka(api, version) => {
                let response = MessageTranscript::from_response(api, version, frame).ok()?;
                return Some(self.record_response(api.key, response));
            }
        };
        Some(progress.unwrap_or_else(|code| self.record_errors(&[code])))
    }

    fn record_response(&mut self, key: ApiKey, response: MessageTranscript) -> AuditOutcome {
        let mut outcome = self.record_errors(&response.errors);
        if response.has_success && outcome != AuditOutcome::Done {
            outcome = AuditOutcome::PartlyDone;
        }
        // Only the response contains the ACLs that a filter matched, the id of a token, or the offset of a
        // record.
        let identifies_change =
            matches!(key, ApiKey::DeleteAcls | ApiKey::CreateDelegationToken | ApiKey::Produce);
        if outcome == AuditOutcome::PartlyDone || (outcome == AuditOutcome::Done && identifies_change) {
            self.line.response = Some(response.json);
        }
        outcome
    }

    fn record_errors(&mut self, errors: &[ErrorCode]) -> AuditOutcome {
        if errors.is_empty() {
            return AuditOutcome::Done;
        }
        self.line.errors = Some(Vec::from_iter(errors.iter().map(|code| code.name())).join(","));
        if errors.iter().copied().any(is_indeterminate) {
            AuditOutcome::Unknown
        } else if errors.iter().copied().any(is_denial) {
            AuditOutcome::Denied
        } else {
            AuditOutcome::Failed
        }
    }
}

/// Whether a change may take effect despite this error, because it may have been appended before a timeout or a
/// leader change.
const fn is_indeterminate(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(
        code,
        RequestTimedOut
            | NotEnoughReplicasAfterAppend
            | NotLeaderOrFollower
            | NotController
            | NotCoordinator
            | CoordinatorNotAvailable
    )
}

fn is_denial(code: ErrorCode) -> bool {
    code.name().ends_with("AUTHORIZATION_FAILED")
        || matches!(
            code,
            ErrorCode::DelegationTokenRequestNotAllowed | ErrorCode::DelegationTokenOwnerMismatch
        )
}
