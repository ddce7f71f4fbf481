//! Describes Highwater's own Mirror and Restore requests for the audit log. Their payloads are opaque in the
//! protocol schema, so `MessageTranscript` cannot render them.

use super::AuditOutcome;
use bytes::Bytes;
use highwater_core::metadata::Mirror;
use highwater_core::metadata::restoration::RestorePayload;
use highwater_mirror::message as mirror;
use highwater_protocol::messages::{
    ClusterControlResponse, MirrorRequest, MirrorResponse, RestoreRequest, RestoreResponse,
};
use highwater_protocol::{ErrorCode, Message};
use highwater_tier::control as backup;
use serde_json::{Value, json};

/// The largest Mirror or Restore request, in bytes, whose command is decoded for the audit log. These are
/// Highwater's own admin requests for cluster mirroring and backups. The limit exists because the sender has
/// not been authorized yet.
const COMMAND_BYTES_MAX: usize = 1 << 20;

/// Returns the audit log's JSON for a Mirror request, Highwater's admin request that controls the copying of
/// another cluster. Omits the mirror's client settings, which contain its password.
///
/// Returns `None` if the request is read-only or cannot be parsed. If only the command inside it is unknown or
/// too large, the JSON gives just the request's size.
pub(super) fn describe_mirror_request(body: &Bytes) -> Option<Value> {
    use mirror::MirrorControlRequest::*;
    let request = MirrorRequest::from_bytes(body, MirrorRequest::VERSION).ok()?;
    let command = if body.len() <= COMMAND_BYTES_MAX { mirror::decode(&request.command) } else { None };
    let Some(command) = command else { return Some(describe_undecoded(body)) };
    Some(match command {
        Status { .. }
        | Describe { .. }
        | Compare { .. }
        | Preview { .. }
        | Attach { execute: false, .. }
        | AttachTopics { execute: false, .. }
        | Forget { execute: false, .. }
        | ForgetAclExclusions { execute: false, .. }
        | ForgetGroup { execute: false, .. }
        | ForgetRegistry { execute: false, .. }
        | ForgetSettings { execute: false, .. }
        | AssessDeletion { .. }
        | DryRun(_)
        | PromotionPoints(_)
        | ProtectedTopics(_)
        | Readers(_)
        | SchemaConflicts(_)
        | PreviewDeletion(_) => {
            return None;
        }
        Create { name, mirror } => json!({ "create": definition(&name, &mirror) }),
        Define { name, mirror, options } => {
            json!({ "create": definition(&name, &mirror), "options": options })
        }
        DefineStandby(name, mirror, options) => {
            json!({ "create": definition(&name, &mirror), "options": options, "standby": true })
        }
        Pause(scope) => json!({ "pause": scope }),
        Resume { scope, truncate } => json!({ "resume": scope, "truncate": truncate }),
        Promote { scope, fence_source } => json!({ "promote": scope, "fence": fence_source }),
        Failover(scope) => json!({ "failover": scope }),
        Delete { name, delete_topics } => {
            json!({ "delete": { "mirror": name }, "delete_topics": delete_topics })
        }
        Attach { mirror, groups, .. } => json!({ "attach": { "mirror": mirror, "groups": groups } }),
        AttachTopics { scope, groups, .. } => {
            json!({ "attach": { "mirror": scope.mirror, "groups": groups, "topics": scope.topics } })
        }
        AcceptMissed(scope) => json!({ "accept_missed": scope }),
        ForgetAclExclusions { cluster_id, .. } => {
            json!({ "forget": { "cluster_id": cluster_id, "acl_exclusions": true } })
        }
        ForgetGroup { cluster_id, group, .. } => {
            json!({ "forget": { "cluster_id": cluster_id, "group": group } })
        }
        ForgetRegistry { cluster_id, .. } => {
            json!({ "forget": { "cluster_id": cluster_id, "registry": true } })
        }
        ForgetSettings { cluster_id, topic, .. } => {
            json!({ "forget": { "cluster_id": cluster_id, "settings": topic } })
        }
        Forget { cluster_id, .. } => json!({ "forget": { "cluster_id": cluster_id } }),
    })
}

fn definition(name: &str, mirror: &Mirror) -> Value {
    json!({
        "mirror": name,
        "from": mirror.bootstrap,
        "topics": mirror.topics,
        "groups": mirror.groups,
        "copies_rules": mirror.should_copy_rules,
        "copies_schemas": mirror.schemas_url.is_some(),
        "keeps_longer": mirror.has_local_retention,
        "bytes_per_second_max": mirror.bytes_per_second_max,
        "interval_ms": mirror.interval_ms,
    })
}

/// Returns the audit log's JSON for a Restore request, Highwater's admin request for backups and restores.
/// Gives only the number of restored metadata records, because they contain credentials.
///
/// Returns `None` if the request is read-only or cannot be parsed. If the request is too large or the command
/// inside it is unknown, the JSON gives just the request's size.
pub(super) fn describe_restore_request(body: &Bytes) -> Option<Value> {
    use backup::BackupControlRequest::*;
    if body.len() > COMMAND_BYTES_MAX {
        return Some(describe_undecoded(body));
    }
    let request = RestoreRequest::from_bytes(body, RestoreRequest::VERSION).ok()?;
    match backup::BackupControlRequest::decode(&request.restoration) {
        Some(Status | AuditedStatus | Reclaim { execute: false, .. }) => None,
        Some(BackUp(backup_request)) => Some(json!({ "backup": backup_request })),
        Some(Reclaim { expected_generation, .. }) => {
            Some(json!({ "reclaim": { "after_generation": expected_generation } }))
        }
        None if request.validate_only || request.restoration.is_empty() => None,
        None => {
            let Some(restoration) = RestorePayload::decode(&request.restoration) else {
                return Some(describe_undecoded(body));
            };
            let topics = Vec::from_iter(restoration.topics.iter().map(|topic| &topic.name));
            Some(json!({ "restore": { "topics": topics, "metadata_records": restoration.records.len() } }))
        }
    }
}

/// Returns the audit log's JSON for an admin request for mirroring or backups whose command is too large or
/// unknown to this node. The JSON gives only the size of `body`. The request still needs an audit line, because
/// the controller may execute it, for example if it comes from a later release.
fn describe_undecoded(body: &Bytes) -> Value {
    json!({ "unread_bytes": body.len() })
}

pub(super) fn mirror_outcome(frame: &Bytes) -> Option<Result<AuditOutcome, ErrorCode>> {
    let response = MirrorResponse::from_frame(frame).ok()?;
    Some(match response.error_code {
        mirror::STILL_READING => Ok(AuditOutcome::Started),
        ErrorCode::None => match mirror::decode(&response.answer) {
            Some(mirror::MirrorControlReply::Waiting(_)) => Ok(AuditOutcome::Started),
            _ => Ok(AuditOutcome::Done),
        },
        code => Err(code),
    })
}

pub(super) fn cluster_control_outcome(frame: &Bytes) -> Option<Result<AuditOutcome, ErrorCode>> {
    let code = ClusterControlResponse::from_frame(frame).ok()?.error_code;
    Some(if code.is_error() { Err(code) } else { Ok(AuditOutcome::Done) })
}

pub(super) fn restore_outcome(frame: &Bytes) -> Option<Result<AuditOutcome, ErrorCode>> {
    let response = RestoreResponse::from_frame(frame).ok()?;
    Some(match (response.error_code, backup::BackupControlReply::decode(&response.survey)) {
        (ErrorCode::None, Some(backup::BackupControlReply::InProgress(_))) => Ok(AuditOutcome::Started),
        (ErrorCode::None, _) => Ok(AuditOutcome::Done),
        (code, _) => Err(code),
    })
}
