//! Describes Highwater's own Mirror and Restore requests for the audit log. Their payloads are opaque in the
//! protocol schema, so `Transcript` cannot decode them.

use super::Outcome;
use bytes::Bytes;
use highwater_core::metadata::Mirror;
use highwater_core::metadata::restoration::Restoration;
use highwater_mirror::message as mirror;
use highwater_protocol::messages::{MirrorRequest, MirrorResponse, RestoreRequest, RestoreResponse};
use highwater_protocol::{ErrorCode, Message};
use highwater_tier::control as backup;
use serde_json::{Value, json};

/// The largest command, in bytes, that is decoded for the audit log. The limit exists because the sender has
/// not been authorized yet.
const COMMAND_BYTES_MAX: usize = 1 << 20;

/// Returns the change that a Mirror request attempts as JSON, or `None` if it changes nothing. Omits the
/// mirror's client settings, which contain its password.
pub(super) fn of_mirror(body: &Bytes) -> Option<Value> {
    use mirror::Command::*;
    let request = MirrorRequest::from_bytes(body, MirrorRequest::VERSION).ok()?;
    let command = if body.len() <= COMMAND_BYTES_MAX { mirror::decode(&request.command) } else { None };
    let Some(command) = command else { return Some(unread(body)) };
    Some(match command {
        Status { .. }
        | Describe { .. }
        | Compare { .. }
        | Preview { .. }
        | Attach { executes: false, .. } => return None,
        Create { name, mirror } => json!({ "create": definition(&name, &mirror) }),
        Define { name, mirror, options } => {
            json!({ "create": definition(&name, &mirror), "options": options })
        }
        Pause(scope) => json!({ "pause": scope }),
        Resume { scope, truncates } => json!({ "resume": scope, "truncate": truncates }),
        Promote { scope, fences } => json!({ "promote": scope, "fence": fences }),
        Failover(scope) => json!({ "failover": scope }),
        Delete { name, deletes_topics } => {
            json!({ "delete": { "mirror": name }, "delete_topics": deletes_topics })
        }
        Attach { mirror, groups, .. } => json!({ "attach": { "mirror": mirror, "groups": groups } }),
        AcceptMissed(scope) => json!({ "accept_missed": scope }),
    })
}

fn definition(name: &str, mirror: &Mirror) -> Value {
    json!({
        "mirror": name,
        "from": mirror.bootstrap,
        "topics": mirror.topics,
        "groups": mirror.groups,
        "copies_rules": mirror.copies_rules,
        "copies_schemas": mirror.schemas_url.is_some(),
        "keeps_longer": mirror.keeps_longer,
        "bytes_per_second_max": mirror.bytes_per_second_max,
        "interval_ms": mirror.interval_ms,
    })
}

/// Returns the change that a Restore request attempts as JSON, or `None` if it changes nothing. Only counts the
/// metadata records, because they contain credentials.
pub(super) fn of_restore(body: &Bytes) -> Option<Value> {
    use backup::Command::*;
    if body.len() > COMMAND_BYTES_MAX {
        return Some(unread(body));
    }
    let request = RestoreRequest::from_bytes(body, RestoreRequest::VERSION).ok()?;
    match backup::Command::decode(&request.restoration) {
        Some(Status | Reclaim { executes: false, .. }) => None,
        Some(BackUp(order)) => Some(json!({ "backup": order })),
        Some(Reclaim { after, .. }) => Some(json!({ "reclaim": { "after_generation": after } })),
        None if request.validate_only || request.restoration.is_empty() => None,
        None => {
            let Some(restoration) = Restoration::decode(&request.restoration) else {
                return Some(unread(body));
            };
            let topics = Vec::from_iter(restoration.topics.iter().map(|topic| &topic.name));
            Some(json!({ "restore": { "topics": topics, "metadata_records": restoration.records.len() } }))
        }
    }
}

/// Describes a command that this node does not decode by its size. It still needs a line, because the
/// controller may execute it, for example if it comes from a later release.
fn unread(body: &Bytes) -> Value {
    json!({ "unread_bytes": body.len() })
}

pub(super) fn mirror_progress(frame: &Bytes) -> Option<Result<Outcome, ErrorCode>> {
    let response = MirrorResponse::from_frame(frame).ok()?;
    Some(match response.error_code {
        mirror::STILL_READING => Ok(Outcome::Begun),
        ErrorCode::None => match mirror::decode(&response.answer) {
            Some(mirror::Answer::Waiting(_)) => Ok(Outcome::Begun),
            _ => Ok(Outcome::Done),
        },
        code => Err(code),
    })
}

pub(super) fn restore_progress(frame: &Bytes) -> Option<Result<Outcome, ErrorCode>> {
    let response = RestoreResponse::from_frame(frame).ok()?;
    Some(match (response.error_code, backup::Answer::decode(&response.survey)) {
        (ErrorCode::None, Some(backup::Answer::Waiting(_))) => Ok(Outcome::Begun),
        (ErrorCode::None, _) => Ok(Outcome::Done),
        (code, _) => Err(code),
    })
}
