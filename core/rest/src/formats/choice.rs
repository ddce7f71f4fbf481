//! Validates and resolves the fields with which a produce request selects a schema.

use super::{RecordPart, SchemaVersion, schema_missing, unusable_schema};
use crate::{RestApiError, RestErrorCode};
use highwater_core::coordinator::schemas::SUBJECT_BYTES_MAX;
use highwater_schema::limits::check_sizes;
use highwater_schema::{Schema, SchemaError, SchemaType};
use std::sync::Arc;

/// The fields with which a produce request selects the schema for its keys or values. If `id`, `version` and
/// `text` are all absent, the subject's latest version is used.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SchemaChoice {
    /// The schema type, from the request's media type or its `type` field.
    pub kind: Option<SchemaType>,
    pub subject: Option<String>,
    /// The request's `subject_name_strategy` field, not yet validated.
    pub strategy: Option<String>,
    pub id: Option<i32>,
    pub version: Option<i32>,
    /// The schema text. It is registered if the subject does not contain it yet.
    pub text: Option<String>,
    /// The full name of the Protobuf message type.
    pub message: Option<String>,
    /// Whether any of the data came in a `_text` field.
    pub has_exact_text: bool,
}

/// The registered schema with which a request's keys or values were encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsedSchema {
    pub id: i32,
    pub version: i32,
    pub subject: Arc<str>,
    pub kind: SchemaType,
}

/// The rule that derives a subject's name from the topic name, the record name, or both.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SubjectNameStrategy {
    Topic,
    Record,
    TopicAndRecord,
}

impl SchemaChoice {
    /// Fails if the fields contradict each other, are invalid, or do not suffice to identify a schema.
    pub fn check(&self, part: RecordPart) -> Result<(), RestApiError> {
        let selectors = [self.id.is_some(), self.version.is_some(), self.text.is_some()];
        let violation = if selectors.into_iter().filter(|is_used| *is_used).count() > 1 {
            "is named in two ways: send only its id, its version or its text"
        } else if self.subject.is_some() && self.strategy.is_some() {
            "has both subject and subject_name_strategy: send only one"
        } else if self.subject.as_ref().is_some_and(|name| !(1..=SUBJECT_BYTES_MAX).contains(&name.len())) {
            "has a subject that is empty or too long: correct it, or leave it out"
        } else if self.strategy().is_none() {
            "has an unknown subject_name_strategy: use TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME"
        } else if self.needs_record_name() && self.id.is_none() && self.text.is_none() {
            "cannot be found by the name of its record: send subject instead, or add schema_id or schema"
        } else if self.text.is_some() && self.kind.is_none() {
            "needs a type: AVRO, PROTOBUF or JSONSCHEMA"
        } else {
            return check_sizes(self.text.as_deref().unwrap_or_default(), &[])
                .map_err(|reason| invalid(part, &reason));
        };
        Err(RestApiError::new(
            RestErrorCode::BadRequest,
            format!("The {}'s schema {violation}.", part.name()),
        ))
    }

    fn strategy(&self) -> Option<SubjectNameStrategy> {
        let Some(name) = &self.strategy else { return Some(SubjectNameStrategy::Topic) };
        match name.to_ascii_uppercase().as_str() {
            "TOPIC_NAME" => Some(SubjectNameStrategy::Topic),
            "RECORD_NAME" => Some(SubjectNameStrategy::Record),
            "TOPIC_RECORD_NAME" => Some(SubjectNameStrategy::TopicAndRecord),
            _ => None,
        }
    }

    /// Returns whether the subject name depends on the record name in the schema.
    pub fn needs_record_name(&self) -> bool {
        self.strategy() != Some(SubjectNameStrategy::Topic)
    }

    /// Returns the subject under which to look up or register the schema. `record_name` is the schema's record
    /// name, if the strategy needs one and the schema has one.
    pub fn subject_for(
        &self,
        topic: &str,
        part: RecordPart,
        record_name: Option<String>,
    ) -> Result<String, RestApiError> {
        if !self.needs_record_name() {
            return Ok(self.subject.clone().unwrap_or_else(|| part.subject(topic)));
        }
        let record_name = self.message.clone().or(record_name);
        let Some(name) = record_name.filter(|name| (1..=SUBJECT_BYTES_MAX).contains(&name.len())) else {
            return Err(unusable_schema(
                part,
                "It has no record name or title for this subject_name_strategy: send subject instead.",
            ));
        };
        Ok(if self.strategy() == Some(SubjectNameStrategy::Record) {
            name
        } else {
            format!("{topic}-{name}")
        })
    }

    /// Parses the schema text from the produce request. Fails if the text or the schema type is missing, or if
    /// the schema is invalid. Parsing can be slow.
    pub fn parse(&self, part: RecordPart) -> Result<Schema, RestApiError> {
        let (kind, text) = self.kind.zip(self.text.as_deref()).ok_or_else(|| schema_missing(part))?;
        Schema::parse(kind, text, &[]).map_err(|reason| invalid(part, &reason))
    }

    /// Fails if `version` cannot be used for this request: its schema type differs from the requested type, or
    /// it has a rule that writers must run.
    pub fn check_version(&self, part: RecordPart, version: &SchemaVersion) -> Result<(), RestApiError> {
        let id = version.id;
        if let Some(kind) = self.kind.filter(|kind| *kind != version.kind) {
            let reason = format!(
                "Schema {id} has the type {}, and the request specifies {kind}: change one of them.",
                version.kind
            );
            return Err(unusable_schema(part, &reason));
        }
        version.definition.check_rules().map_err(|rules| {
            let remedy =
                "Write with a Kafka client that runs them, or use a version in which they are disabled.";
            unusable_schema(part, &format!("Schema {id} has {rules}. {remedy}"))
        })
    }
}

fn invalid(part: RecordPart, reason: &SchemaError) -> RestApiError {
    RestApiError::new(
        RestErrorCode::InvalidSchema,
        format!("The {}'s schema is invalid: {reason}", part.name()),
    )
}
