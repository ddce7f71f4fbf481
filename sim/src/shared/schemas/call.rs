//! The operations of simulated schema registry clients, their encoding as REST requests, and the classification
//! of the responses.

use super::model::{Level, Schema};
use bytes::Bytes;
use highwater_protocol::messages::SchemaRegistryRequest;
use serde_json::{Value, json};
use std::fmt;

/// The way in which clients use a subject. The variant's name is part of the subject's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// A subject whose first version is never deleted, so the registry must never reuse a version number.
    Lasting,
    /// A subject of which clients may delete any version, or all versions at once.
    Passing,
    /// A subject whose versions the schemas of other subjects reference.
    Parts,
    /// A subject in import mode, in which clients choose the ids and versions.
    Imported,
}

/// Identifies a subject of the workload by generation and purpose.
///
/// An unanswered write may take effect at any later time, which weakens the oracles for that subject. Clients
/// therefore move to a new generation of subjects periodically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) generation: u64,
    pub(super) purpose: Purpose,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}-{}", self.purpose, self.generation)
    }
}

/// An operation that a simulated client requests from the schema registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ask {
    Register(Subject, Schema),
    Import {
        subject: Subject,
        schema: Schema,
        id: i32,
        version: i32,
    },
    BeginImport(Subject),
    SetLevel(Subject, Level),
    /// Deletes one version, or the entire subject if `version` is `None`.
    Delete {
        subject: Subject,
        version: Option<i32>,
        is_permanent: bool,
    },
    LookUp(Subject, Schema),
    /// Reads one version of a subject, or the latest version if the number is `None`.
    Version(Subject, Option<i32>),
    Versions(Subject),
    Level(Subject),
    ById(i32),
    /// Reads a schema by GUID. The second field is a schema id known to have that GUID.
    ByGuid(String, i32),
}

/// A registry operation that a client has sent.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(super) ask: Ask,
    /// The send time, on the logical clock of `SchemaHistory`.
    pub(super) began: u64,
}

impl Call {
    pub(crate) fn request(&self) -> SchemaRegistryRequest {
        let (method, target, body) = match &self.ask {
            Ask::Register(subject, schema) => {
                ("POST", format!("/subjects/{subject}/versions"), schema.to_json())
            }
            Ask::Import { subject, schema, id, version } => {
                let mut body = schema.to_json();
                body["id"] = json!(id);
                body["version"] = json!(version);
                ("POST", format!("/subjects/{subject}/versions"), body)
            }
            Ask::BeginImport(subject) => ("PUT", format!("/mode/{subject}"), json!({ "mode": "IMPORT" })),
            Ask::SetLevel(subject, level) => {
                ("PUT", format!("/config/{subject}"), json!({ "compatibility": level.name }))
            }
            Ask::Delete { subject, version, is_permanent } => {
                let version = version.map(|number| format!("/versions/{number}")).unwrap_or_default();
                ("DELETE", format!("/subjects/{subject}{version}?permanent={is_permanent}"), Value::Null)
            }
            Ask::LookUp(subject, schema) => ("POST", format!("/subjects/{subject}"), schema.to_json()),
            Ask::Version(subject, number) => {
                let version = number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
                ("GET", format!("/subjects/{subject}/versions/{version}"), Value::Null)
            }
            Ask::Versions(subject) => ("GET", format!("/subjects/{subject}/versions"), Value::Null),
            Ask::Level(subject) => ("GET", format!("/config/{subject}?defaultToGlobal=true"), Value::Null),
            Ask::ById(id) => ("GET", format!("/schemas/ids/{id}"), Value::Null),
            Ask::ByGuid(guid, _) => ("GET", format!("/schemas/guids/{guid}"), Value::Null),
        };
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        SchemaRegistryRequest { method: method.to_owned(), target, body }
    }
}

/// The HTTP status and body of a schema registry response.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
}

/// The outcome of a registry call, as derived from its response or the lack of one.
#[derive(Debug)]
pub(super) enum Outcome {
    Done(Value),
    /// The registry rejected the call with this `error_code`.
    Refused(i64),
    /// No leader accepted the call, so it had no effect.
    Untried,
    /// No response arrived, or the write was not confirmed. A write may still take effect.
    Unknown,
}

impl Outcome {
    pub(super) fn of(answer: Option<&Answer>) -> Self {
        const BUSY: i64 = 42901;
        const UNCONFIRMED: i64 = 50002;
        const NO_LEADER: i64 = 50004;
        let Some(answer) = answer else { return Self::Unknown };
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        if answer.status == 200 {
            return Self::Done(body);
        }
        // The first write creates the registry's topic, which fails while too few brokers are alive.
        let lacks_topic =
            body["message"].as_str().is_some_and(|message| message.contains("cannot be created"));
        match body["error_code"].as_i64().unwrap_or_default() {
            UNCONFIRMED => Self::Unknown,
            BUSY | NO_LEADER => Self::Untried,
            _ if lacks_topic => Self::Untried,
            code => Self::Refused(code),
        }
    }
}

impl Ask {
    /// Whether `code` is an error code with which a correct registry can reject this operation.
    pub(super) fn may_get(&self, code: i64) -> bool {
        let is_missing = (40401..=40403).contains(&code);
        let lacks_reference = |schema: &Schema| code == 42201 && schema.part().is_some();
        match self {
            Self::Register(_, schema) => code == 40901 || lacks_reference(schema),
            Self::LookUp(_, schema) => is_missing || lacks_reference(schema),
            Self::Import { .. } => code == 42205,
            Self::Delete { .. } => is_missing || (40404..=40407).contains(&code) || code == 42206,
            Self::Version(..) | Self::Versions(_) | Self::ById(_) | Self::ByGuid(..) => is_missing,
            Self::BeginImport(_) | Self::SetLevel(..) | Self::Level(_) => false,
        }
    }
}
