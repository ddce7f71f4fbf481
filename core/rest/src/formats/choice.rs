//! Validates and resolves the fields with which a produce request selects a schema.

use super::{Part, Version, schema_missing, unusable_schema};
use crate::{Code, Problem};
use highwater_core::coordinator::schemas::SUBJECT_BYTES_MAX;
use highwater_schema::json::shortened;
use highwater_schema::limits::check_sizes;
use highwater_schema::{Invalid, Kind, Schema};
use std::sync::Arc;

/// The fields with which a produce request selects the schema for its keys or values. If `id`, `version` and
/// `text` are all absent, the subject's latest version is used.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SchemaChoice {
    /// The schema type, from the request's media type or its `type` field.
    pub kind: Option<Kind>,
    pub subject: Option<String>,
    /// The request's `subject_name_strategy` field, not yet validated.
    pub strategy: Option<String>,
    pub id: Option<i32>,
    pub version: Option<i32>,
    /// The schema text. It is registered if the subject does not contain it yet.
    pub text: Option<String>,
}

/// The registered schema with which a request's keys or values were encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsedSchema {
    pub id: i32,
    pub version: i32,
    pub subject: Arc<str>,
    pub kind: Kind,
}

/// The rule that derives a subject's name from the topic name, the record name, or both.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Strategy {
    Topic,
    Record,
    TopicAndRecord,
}

impl SchemaChoice {
    /// Fails if the fields contradict each other, are invalid, or do not suffice to identify a schema.
    pub fn check(&self, part: Part) -> Result<(), Problem> {
        let ways = [self.id.is_some(), self.version.is_some(), self.text.is_some()];
        let mistake = if ways.into_iter().filter(|is_used| *is_used).count() > 1 {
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
                .map_err(|why| invalid(part, &why));
        };
        Err(Problem::new(Code::BadRequest, format!("The {}'s schema {mistake}.", part.name())))
    }

    fn strategy(&self) -> Option<Strategy> {
        let Some(name) = &self.strategy else { return Some(Strategy::Topic) };
        match name.to_ascii_uppercase().as_str() {
            "TOPIC_NAME" => Some(Strategy::Topic),
            "RECORD_NAME" => Some(Strategy::Record),
            "TOPIC_RECORD_NAME" => Some(Strategy::TopicAndRecord),
            _ => None,
        }
    }

    /// Returns whether the subject name depends on the record name in the schema.
    pub fn needs_record_name(&self) -> bool {
        self.strategy() != Some(Strategy::Topic)
    }

    /// Returns the subject under which to look up or register the schema. `record_name` is the schema's record
    /// name, if the strategy needs one and the schema has one.
    pub fn subject_for(
        &self,
        topic: &str,
        part: Part,
        record_name: Option<String>,
    ) -> Result<String, Problem> {
        if !self.needs_record_name() {
            return Ok(self.subject.clone().unwrap_or_else(|| part.subject(topic)));
        }
        let Some(name) = record_name.filter(|name| (1..=SUBJECT_BYTES_MAX).contains(&name.len())) else {
            return Err(unusable_schema(
                part,
                "It has no record name or title for this subject_name_strategy: send subject instead.",
            ));
        };
        Ok(if self.strategy() == Some(Strategy::Record) { name } else { format!("{topic}-{name}") })
    }

    /// Parses the schema text from the request. Parsing can be slow.
    pub fn parse(&self, part: Part) -> Result<Schema, Problem> {
        let (kind, text) = self.kind.zip(self.text.as_deref()).ok_or_else(|| schema_missing(part))?;
        Schema::parse(kind, text, &[]).map_err(|why| invalid(part, &why))
    }

    /// Fails if `version` cannot be used for this request: its schema type differs from the requested type, or
    /// it has an encryption rule, which the HTTP API cannot apply.
    pub fn admit(&self, part: Part, version: &Version) -> Result<(), Problem> {
        let id = version.id;
        if let Some(kind) = self.kind.filter(|kind| *kind != version.kind) {
            let why = format!(
                "Schema {id} has the type {}, and the request says {kind}: change one of them.",
                version.kind
            );
            return Err(unusable_schema(part, &why));
        }
        if let Some(rule) = &version.encryption_rule {
            let why = format!(
                "Schema {id} has the rule {}, which encrypts data, and this port runs no rules: write with a Kafka client.",
                shortened(rule)
            );
            return Err(unusable_schema(part, &why));
        }
        Ok(())
    }
}

fn invalid(part: Part, why: &Invalid) -> Problem {
    Problem::new(Code::InvalidSchema, format!("The {}'s schema is invalid: {why}", part.name()))
}
