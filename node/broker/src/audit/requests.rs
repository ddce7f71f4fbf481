//! Selects the requests of a connection that get an audit line, and derives each outcome from the response.

use super::transcript::Transcript;
use super::{Actor, Line, Outcome, commands};
use crate::forward::Raw;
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
const COMMITS_OF_CONSUMER: u32 = 10;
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
pub(crate) struct History {
    /// Whether the connection acts for a web UI user. If so, all its Produce and OffsetCommit requests are
    /// audited.
    is_web_ui: bool,
    /// The hash of the group id in the latest commit from outside a group. `commit_count` counts the
    /// consecutive commits to that group, and `last_commit_at` is the time of the latest.
    committed_group: u64,
    commits: u32,
    committed_at: Instant,
    /// The hash of the latest mirror or backup command. Clients resend such a command until it completes.
    command: Option<u64>,
}

impl History {
    pub(crate) fn of_web_ui() -> Self {
        Self { is_web_ui: true, ..Self::default() }
    }

    /// Whether a request may need an audit line. This check is the only cost of auditing for Produce and Fetch.
    #[inline]
    pub(crate) fn selects(&mut self, key: ApiKey, raw: &Raw, now: Instant) -> bool {
        match key {
            ApiKey::Produce => self.is_web_ui,
            ApiKey::OffsetCommit => self.is_web_ui || self.is_reset(raw, now),
            ApiKey::LeaveGroup => removes_others(raw),
            _ => !is_routine(key),
        }
    }

    /// Counts an OffsetCommit, and returns whether it looks like an offset reset by a tool rather than a
    /// consumer's commit.
    fn is_reset(&mut self, raw: &Raw, now: Instant) -> bool {
        let Some(group) = group_of_outsider(raw).map(digest) else { return false };
        let goes_on = group == self.committed_group && now.since(self.committed_at) <= COMMIT_PAUSE_MAX;
        self.commits = if goes_on { self.commits.saturating_add(1) } else { 1 };
        self.committed_group = group;
        self.committed_at = now;
        self.commits <= COMMITS_OF_CONSUMER
    }

    /// Starts the audit line of a request that [`Self::should_audit`] has selected. Returns `None` if the
    /// request cannot change anything or auditing is disabled.
    pub(crate) fn begin(
        &mut self,
        actor: Actor,
        raw: &Raw,
        image: Option<&MetadataImage>,
    ) -> Option<Box<Pending>> {
        if !super::is_on() {
            return None;
        }
        let (action, request, answer) = match raw.header.api_key {
            MirrorRequest::KEY => ("Mirror", commands::of_mirror(&raw.body)?, Answer::Mirror),
            RestoreRequest::KEY => ("Restore", commands::of_restore(&raw.body)?, Answer::Restore),
            code => return self.begin_of_kafka(actor, Api::of(ApiKey::from_code(code)?)?, raw, image),
        };
        let command = digest(&raw.body);
        let is_repeated = self.command.replace(command) == Some(command);
        let line = Line::new(actor, action, request.to_string());
        Some(Box::new(Pending { line, answer, is_dry_run: false, is_repeated, is_automatic: false }))
    }

    /// Starts the audit line for the automatic creation of a topic.
    pub(crate) fn begin_automatic(actor: Actor, raw: &Raw) -> Option<Box<Pending>> {
        let mut pending = Self::default().begin(actor, raw, None)?;
        pending.is_automatic = true;
        Some(pending)
    }

    fn begin_of_kafka(
        &self,
        actor: Actor,
        api: &'static Api,
        raw: &Raw,
        image: Option<&MetadataImage>,
    ) -> Option<Box<Pending>> {
        let version = raw.header.api_version;
        let Transcript { json, is_dry_run, .. } = Transcript::of_request(api, version, &raw.body, image)
            .unwrap_or_else(|error| Transcript { json: format!("\"{error}\""), ..Transcript::default() });
        let mut line = Line::new(actor, api.key.name(), json);
        if api.key == ApiKey::OffsetCommit && self.commits == COMMITS_OF_CONSUMER {
            line.note = Some(CONSUMER_NOTE);
        }
        Some(Box::new(Pending {
            line,
            answer: Answer::Kafka(api, version),
            is_dry_run,
            is_repeated: false,
            is_automatic: false,
        }))
    }
}

fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

/// Returns the group id of an OffsetCommit without a generation, or `None` for a member's commit. Decodes only
/// the first two fields, because members commit very often.
fn group_of_outsider(raw: &Raw) -> Option<&[u8]> {
    let is_flexible = OffsetCommitRequest::FLEXIBLE.contains(raw.header.api_version);
    let mut reader = Reader::new(&raw.body);
    let length = reader.length(if is_flexible { Length::Compact } else { Length::Short }).ok()??;
    let group = reader.take(length).ok()?;
    (reader.i32().ok()? < 0).then_some(group)
}

/// Whether a LeaveGroup request removes other members, as an admin client's does. A member that leaves names
/// only itself, by member id. Java's admin client is also recognizable by its default reason.
fn removes_others(raw: &Raw) -> bool {
    let request = LeaveGroupRequest::from_bytes(&raw.body, raw.header.api_version).unwrap_or_default();
    match &request.members[..] {
        [] => false,
        [member] => {
            member.member_id.is_empty() || member.reason.as_ref().is_some_and(|why| why.contains("admin"))
        }
        _ => true,
    }
}

/// Selects how the response to an audited request is decoded.
#[derive(Clone, Copy, Debug)]
enum Answer {
    Kafka(&'static Api, i16),
    Mirror,
    Restore,
}

/// An audit line that waits for the response to its request.
#[derive(Debug)]
pub(crate) struct Pending {
    line: Line,
    answer: Answer,
    is_dry_run: bool,
    /// Whether the request repeats the connection's previous mirror or backup command.
    is_repeated: bool,
    is_automatic: bool,
}

impl Pending {
    /// Derives the outcome from the response and writes the audit line, unless the line is redundant. `frame`
    /// starts with the response header.
    pub(crate) fn finish(mut self, frame: &Bytes) {
        let outcome = self.read(frame).unwrap_or(Outcome::Unknown);
        // Tools validate a change before they make it, so a denied dry run may be the only trace of an attempt.
        let is_only_tried = self.is_dry_run && outcome != Outcome::Denied;
        let still_waits = self.is_repeated && outcome == Outcome::Begun;
        // A client requests its topic repeatedly, and a warning already explains why the topic is not created.
        let will_recur = self.is_automatic && outcome == Outcome::Failed;
        self.line.outcome = if is_only_tried || still_waits || will_recur { None } else { Some(outcome) };
    }

    fn read(&mut self, frame: &Bytes) -> Option<Outcome> {
        let progress = match self.answer {
            Answer::Mirror => commands::mirror_progress(frame)?,
            Answer::Restore => commands::restore_progress(frame)?,
            Answer::Kafka(api, version) => {
                let response = Transcript::of_response(api, version, frame).ok()?;
                return Some(self.note_response(api.key, response));
            }
        };
        Some(progress.unwrap_or_else(|code| self.note_errors(&[code])))
    }

    fn note_response(&mut self, key: ApiKey, response: Transcript) -> Outcome {
        let mut outcome = self.note_errors(&response.errors);
        if response.has_success && outcome != Outcome::Done {
            outcome = Outcome::Partly;
        }
        // Only the response contains the ACLs that a filter matched, the id of a token, or the offset of a
        // record.
        let names_the_change =
            matches!(key, ApiKey::DeleteAcls | ApiKey::CreateDelegationToken | ApiKey::Produce);
        if outcome == Outcome::Partly || (outcome == Outcome::Done && names_the_change) {
            self.line.response = Some(response.json);
        }
        outcome
    }

    fn note_errors(&mut self, errors: &[ErrorCode]) -> Outcome {
        if errors.is_empty() {
            return Outcome::Done;
        }
        self.line.errors = Some(Vec::from_iter(errors.iter().map(|code| code.name())).join(","));
        if errors.iter().copied().any(leaves_doubt) {
            Outcome::Unknown
        } else if errors.iter().copied().any(is_denial) {
            Outcome::Denied
        } else {
            Outcome::Failed
        }
    }
}

/// Whether a change may take effect despite this error, because it may have been appended before a timeout or a
/// leader change.
const fn leaves_doubt(code: ErrorCode) -> bool {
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
