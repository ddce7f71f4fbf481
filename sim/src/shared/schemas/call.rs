//! What clients ask of the registry, as a call of its REST API, and what comes back.

use super::model::{Level, Schema};
use bytes::Bytes;
use highwater_protocol::messages::SchemaRegistryRequest;
use serde_json::{Value, json};
use std::fmt;

/// What clients do with a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// Its first version is never deleted, so no number may ever come twice.
    Lasting,
    /// Any version may be deleted, and the whole subject.
    Passing,
    /// The other subjects reference its versions.
    Parts,
    /// It is in import mode: clients choose ids and versions.
    Imported,
}

/// A change without an answer may take effect at any later time, and the oracles can say less of its subject from then on. So clients
/// go on to a new generation of subjects now and then.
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
    /// Without a version, the whole subject.
    Delete {
        subject: Subject,
        version: Option<i32>,
        is_permanent: bool,
    },
    LookUp(Subject, Schema),
    /// Without a number, the latest.
    Version(Subject, Option<i32>),
    Versions(Subject),
    Level(Subject),
    ById(i32),
    /// The GUID, and an id that has it.
    ByGuid(String, i32),
}

/// A request that has left its client.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(super) ask: Ask,
    /// When it left, on the ledger's clock.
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

/// The status and the body of a response.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
}

/// What an answer says.
#[derive(Debug)]
pub(super) enum Outcome {
    Done(Value),
    /// With this `error_code`.
    Refused(i64),
    /// No leader has taken the call.
    Untried,
    /// A change may still take effect.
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
        // The first change creates the registry's topic, which fails while too few brokers are alive.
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
    /// Whether a registry may ever refuse this request with this code.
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
