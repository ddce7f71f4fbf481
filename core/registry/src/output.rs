//! The registry's HTTP response type, and helpers that write its JSON body.

use crate::RegistryErrorCode;
use bytes::Bytes;
use highwater_core::coordinator::schemas::{StoredSchema, Subject, SubjectVersion};
use highwater_schema::format_guid;
use highwater_schema::json::write_string;
use std::fmt::{Display, Write};

/// The maximum size in bytes of a response body. A larger response is replaced by a `TooLarge` error, and the
/// client has to paginate.
pub const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// An HTTP response of the schema registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryResponse {
    pub status: u16,
    /// The response body: JSON, or the plain text of a schema.
    pub body: Bytes,
    /// The topic whose ACLs protect this response, if the response may be cached; otherwise `None`. Only the
    /// schema of an id or GUID is cacheable, because it never changes. The broker may serve the cached response
    /// to any client with `Describe` permission on the topic.
    pub cacheable_for_topic: Option<String>,
}

impl RegistryResponse {
    /// Whether the request failed for a transient reason (no leader, or busy) without changing anything, so
    /// that the same request can be retried.
    pub fn is_retriable(&self) -> bool {
        let has_code = |code: RegistryErrorCode| {
            self.body.starts_with(format!("{{\"error_code\":{},", code as i32).as_bytes())
        };
        self.status >= 400 && (has_code(RegistryErrorCode::NoLeader) || has_code(RegistryErrorCode::Busy))
    }

    pub(crate) fn ok(body: impl Into<String>) -> Self {
        Self { status: 200, body: body.into().into(), cacheable_for_topic: None }
    }
}

/// A builder that serializes a JSON object into a string, field by field.
pub(crate) struct JsonObjectWriter(String);

impl JsonObjectWriter {
    pub(crate) fn new() -> Self {
        Self("{".to_owned())
    }

    /// Starts an object that describes a subject version, with the fields `subject`, `version`, `ts` and
    /// `deleted`. The caller adds the id and the schema.
    pub(crate) fn for_version(subject: &Subject, (number, version): (i32, SubjectVersion)) -> Self {
        let partial = Self::new().text("subject", &subject.to_string()).value("version", number);
        partial.value("ts", version.registered_at.0).value("deleted", version.is_deleted)
    }

    fn write_key(&mut self, key: &str) {
        if self.0.len() > 1 {
            self.0.push(',');
        }
        write_string(&mut self.0, key);
        self.0.push(':');
    }

    /// Adds a field with a string value, which is quoted and escaped.
    pub(crate) fn text(mut self, key: &str, text: &str) -> Self {
        self.write_key(key);
        write_string(&mut self.0, text);
        self
    }

    /// Adds a field whose value is written verbatim: a number, a boolean, or serialized JSON.
    pub(crate) fn value(mut self, key: &str, json: impl Display) -> Self {
        self.write_key(key);
        write!(self.0, "{json}").expect("writing to a String cannot fail");
        self
    }

    /// Adds the fields that describe `schema`. `text` is the schema's stored text, or that text converted to
    /// the format that the client requested.
    pub(crate) fn schema(self, schema: &StoredSchema, text: &str) -> Self {
        let mut object = self.text("guid", &format_guid(&schema.guid)).text("schemaType", &schema.kind);
        if !schema.references.is_empty() {
            let references = schema.references.iter().map(|reference| {
                let partial = Self::new().text("name", &reference.name).text("subject", &reference.subject);
                partial.value("version", reference.version).finish()
            });
            object = object.value("references", json_array(references));
        }
        if let Some(metadata) = &schema.metadata {
            object = object.value("metadata", metadata);
        }
        if let Some(rule_set) = &schema.rule_set {
            object = object.value("ruleSet", rule_set);
        }
        object.text("schema", text)
    }

    pub(crate) fn finish(mut self) -> String {
        self.0.push('}');
        self.0
    }
}

/// Serializes a JSON array. The items are written verbatim, so they must be numbers or serialized JSON.
pub(crate) fn json_array(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut json = "[".to_owned();
    for item in items {
        let comma = if json.len() > 1 { "," } else { "" };
        write!(json, "{comma}{item}").expect("writing to a String cannot fail");
    }
    json.push(']');
    json
}

/// Serializes `text` as a quoted and escaped JSON string.
pub(crate) fn json_string(text: &str) -> String {
    let mut json = String::new();
    write_string(&mut json, text);
    json
}
