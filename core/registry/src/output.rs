//! Responses, and the JSON in them.

use crate::Code;
use bytes::Bytes;
use highwater_core::coordinator::schemas::{StoredSchema, Subject, Version};
use highwater_schema::format_guid;
use highwater_schema::json::write_string;
use std::fmt::{Display, Write};

/// The longest response. A longer listing is refused, and has to be read in pages.
pub const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// JSON, or the text of a schema.
    pub body: Bytes,
    /// Set if the response says what an id means, and so never goes out of date: whoever may describe this topic may see it.
    pub lasting_for: Option<String>,
}

impl Response {
    /// Whether nothing was changed for a reason that passes, so that the same request may be sent again.
    pub fn is_worth_repeating(&self) -> bool {
        let has_code =
            |code: Code| self.body.starts_with(format!("{{\"error_code\":{},", code as i32).as_bytes());
        self.status >= 400 && (has_code(Code::NoLeader) || has_code(Code::Busy))
    }

    pub(crate) fn ok(body: impl Into<String>) -> Self {
        Self { status: 200, body: body.into().into(), lasting_for: None }
    }
}

/// Writes a JSON object.
pub(crate) struct Object(String);

impl Object {
    pub(crate) fn new() -> Self {
        Self("{".to_owned())
    }

    /// Begins with what a version has beside its id and its schema.
    pub(crate) fn version(subject: &Subject, (number, version): (i32, Version)) -> Self {
        let named = Self::new().text("subject", &subject.to_string()).value("version", number);
        named.value("ts", version.registered.0).value("deleted", version.is_deleted)
    }

    fn key(&mut self, key: &str) {
        if self.0.len() > 1 {
            self.0.push(',');
        }
        write_string(&mut self.0, key);
        self.0.push(':');
    }

    /// Adds a string.
    pub(crate) fn text(mut self, key: &str, text: &str) -> Self {
        self.key(key);
        write_string(&mut self.0, text);
        self
    }

    /// Adds a number, a boolean, or what is JSON already.
    pub(crate) fn value(mut self, key: &str, json: impl Display) -> Self {
        self.key(key);
        write!(self.0, "{json}").expect("a string takes all text");
        self
    }

    /// Adds the fields of a schema. `text` is its stored text, or that in the format that the client asks for.
    pub(crate) fn schema(self, schema: &StoredSchema, text: &str) -> Self {
        let mut object = self.text("guid", &format_guid(&schema.guid)).text("schemaType", &schema.kind);
        if !schema.references.is_empty() {
            let references = schema.references.iter().map(|reference| {
                let named = Self::new().text("name", &reference.name).text("subject", &reference.subject);
                named.value("version", reference.version).finish()
            });
            object = object.value("references", array(references));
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

/// An array of numbers, or of what is JSON already.
pub(crate) fn array(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut json = "[".to_owned();
    for item in items {
        let comma = if json.len() > 1 { "," } else { "" };
        write!(json, "{comma}{item}").expect("a string takes all text");
    }
    json.push(']');
    json
}

/// A JSON string.
pub(crate) fn string(text: &str) -> String {
    let mut json = String::new();
    write_string(&mut json, text);
    json
}
