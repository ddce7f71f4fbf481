//! Creates the audit lines for HTTP requests to the schema registry.

use super::{AuditActor, AuditLine, AuditOutcome};
use bytes::Bytes;
use highwater_registry::{RegistryRequest, RegistryResponse};
use serde_json::{Value, json};

/// The largest HTTP body, in bytes, that is parsed for an audit line.
const BODY_BYTES_MAX: usize = 64 << 10;
/// The fields of an HTTP body that appear in the audit line. Schemas are omitted because they are long, and
/// their rules and metadata may contain credentials.
const LOGGED_FIELDS: [&str; 8] =
    ["id", "version", "schemaType", "compatibility", "compatibilityGroup", "normalize", "alias", "mode"];

impl AuditLine {
    /// Starts the audit line of a schema registry request. Returns `None` if the request cannot change the
    /// registry or auditing is disabled.
    pub(crate) fn for_registry_request(
        actor: AuditActor,
        method: &str,
        target: &str,
        body: &Bytes,
    ) -> Option<Self> {
        if method == "GET"
            || !super::is_enabled()
            || !RegistryRequest::parse(method, target, body.clone()).ok()?.is_write()
        {
            return None;
        }
        let request = json!({ "call": format!("{method} {target}"), "fields": summary(body) });
        Some(Self::new(actor, "SchemaRegistry", request.to_string()))
    }

    /// Derives the outcome from the registry's HTTP response, and writes the audit line by dropping it.
    pub(crate) fn finish_with(mut self, response: &RegistryResponse) {
        let outcome = match response.status {
            200..300 => AuditOutcome::Done,
            401 | 403 => AuditOutcome::Denied,
            500.. => AuditOutcome::Unknown,
            _ => AuditOutcome::Failed,
        };
        if outcome == AuditOutcome::Done {
            self.response = summary(&response.body).map(|summary| summary.to_string());
        } else {
            self.errors = Some(format!("HTTP_{}", response.status));
        }
        self.outcome = Some(outcome);
    }
}

fn summary(body: &[u8]) -> Option<Value> {
    if body.len() > BODY_BYTES_MAX {
        return None;
    }
    match serde_json::from_slice(body).ok()? {
        Value::Object(mut fields) => {
            fields.retain(|name, _| LOGGED_FIELDS.contains(&name.as_str()));
            Some(Value::Object(fields))
        }
        // The response to a deletion lists the deleted versions.
        Value::Array(versions) if versions.iter().all(Value::is_number) => Some(Value::Array(versions)),
        version @ Value::Number(_) => Some(version),
        _ => None,
    }
}
