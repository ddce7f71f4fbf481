//! What the audit log says of calls to the schema registry.

use super::{Actor, Line, Outcome};
use bytes::Bytes;
use highwater_registry::{Request, Response};
use serde_json::{Value, json};

/// A longer body is not parsed for its line.
const BODY_BYTES_MAX: usize = 64 << 10;
/// The fields of a body that are shown. Schemas are long, and their rules and metadata may have credentials.
const SHOWN: [&str; 8] =
    ["id", "version", "schemaType", "compatibility", "compatibilityGroup", "normalize", "alias", "mode"];

impl Line {
    /// Begins the line of a call, if it may change the registry.
    pub(crate) fn of_registry(actor: Actor, method: &str, target: &str, body: &Bytes) -> Option<Self> {
        if method == "GET"
            || !super::is_on()
            || !Request::parse(method, target, body.clone()).ok()?.is_write()
        {
            return None;
        }
        let request = json!({ "call": format!("{method} {target}"), "fields": summary(body) });
        Some(Self::new(actor, "SchemaRegistry", request.to_string()))
    }

    /// Writes it.
    pub(crate) fn finish_with(mut self, response: &Response) {
        let outcome = match response.status {
            200..300 => Outcome::Done,
            401 | 403 => Outcome::Denied,
            500.. => Outcome::Unknown,
            _ => Outcome::Failed,
        };
        if outcome == Outcome::Done {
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
            fields.retain(|name, _| SHOWN.contains(&name.as_str()));
            Some(Value::Object(fields))
        }
        // A deletion answers with the versions that are gone.
        Value::Array(versions) if versions.iter().all(Value::is_number) => Some(Value::Array(versions)),
        version @ Value::Number(_) => Some(version),
        _ => None,
    }
}
