//! The operations of simulated schema registry clients, their encoding as REST requests, and the classification
//! of the responses.

use super::context_script::ScriptStep;
use super::model::{ModelCompatibilityLevel, ModelSchema};
use bytes::Bytes;
use highwater_protocol::messages::SchemaRegistryRequest;
use serde_json::{Value, json};
use std::fmt;

/// The way in which clients use a subject. The variant's name is part of the subject's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SubjectPurpose {
    /// A subject whose first version is never deleted, so the registry must never reuse a version number.
    Lasting,
    /// A subject of which clients may delete any version, or all versions at once.
    Passing,
    /// A subject whose versions the schemas of other subjects reference.
    Parts,
    /// A subject in import mode, in which clients choose the ids and versions.
    Imported,
}

/// Identifies a schema registry subject that simulated clients use, by generation number and purpose.
///
/// A write with an unknown outcome weakens the invariant checks for its subject until that outcome is known.
/// Clients therefore periodically move to fresh subjects with the next generation number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WorkloadSubject {
    pub(super) generation: u64,
    pub(super) purpose: SubjectPurpose,
}

impl fmt::Display for WorkloadSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}-{}", self.purpose, self.generation)
    }
}

/// An operation that a simulated client requests from the schema registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RegistryOperation {
    Register(WorkloadSubject, ModelSchema),
    Import {
        subject: WorkloadSubject,
        schema: ModelSchema,
        id: i32,
        version: i32,
    },
    EnableImport(WorkloadSubject),
    SetCompatibilityLevel(WorkloadSubject, ModelCompatibilityLevel),
    /// Deletes one version, or the entire subject if `version` is `None`.
    Delete {
        subject: WorkloadSubject,
        version: Option<i32>,
        is_permanent: bool,
    },
    LookUp(WorkloadSubject, ModelSchema),
    /// Reads one version of a subject, or the latest version if the number is `None`.
    ReadVersion(WorkloadSubject, Option<i32>),
    ListVersions(WorkloadSubject),
    ReadCompatibilityLevel(WorkloadSubject),
    ReadById(i32),
    /// Reads a schema by GUID. The second field is a schema id known to have that GUID.
    ReadByGuid(String, i32),
    /// A request in a context that only one client uses.
    Scripted(Box<ScriptStep>),
}

/// A registry operation that a client has sent.
#[derive(Clone, Debug)]
pub(crate) struct RegistryCall {
    pub(super) operation: RegistryOperation,
    /// The time at which the client sent the operation, on a logical clock that counts the starts and ends of
    /// registry requests.
    pub(super) started_at: u64,
}

impl RegistryCall {
    pub(crate) fn request(&self) -> SchemaRegistryRequest {
        let (method, target, body) = match &self.operation {
            RegistryOperation::Register(subject, schema) => {
                ("POST", format!("/subjects/{subject}/versions"), schema.to_json())
            }
            RegistryOperation::Import { subject, schema, id, version } => {
                let mut body = schema.to_json();
                body["id"] = json!(id);
                body["version"] = json!(version);
                ("POST", format!("/subjects/{subject}/versions"), body)
            }
            RegistryOperation::EnableImport(subject) => {
                ("PUT", format!("/mode/{subject}"), json!({ "mode": "IMPORT" }))
            }
            RegistryOperation::SetCompatibilityLevel(subject, level) => {
                ("PUT", format!("/config/{subject}"), json!({ "compatibility": level.name }))
            }
            RegistryOperation::Delete { subject, version, is_permanent } => {
                let version = version.map(|number| format!("/versions/{number}")).unwrap_or_default();
                ("DELETE", format!("/subjects/{subject}{version}?permanent={is_permanent}"), Value::Null)
            }
            RegistryOperation::LookUp(subject, schema) => {
                ("POST", format!("/subjects/{subject}"), schema.to_json())
            }
            RegistryOperation::ReadVersion(subject, number) => {
                let version = number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
                ("GET", format!("/subjects/{subject}/versions/{version}"), Value::Null)
            }
            RegistryOperation::ListVersions(subject) => {
                ("GET", format!("/subjects/{subject}/versions"), Value::Null)
            }
            RegistryOperation::ReadCompatibilityLevel(subject) => {
                ("GET", format!("/config/{subject}?defaultToGlobal=true"), Value::Null)
            }
            RegistryOperation::ReadById(id) => ("GET", format!("/schemas/ids/{id}"), Value::Null),
            RegistryOperation::ReadByGuid(guid, _) => ("GET", format!("/schemas/guids/{guid}"), Value::Null),
            RegistryOperation::Scripted(step) => return step.request(),
        };
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        SchemaRegistryRequest { method: method.to_owned(), target, body }
    }
}

/// The HTTP status and body of a schema registry response.
#[derive(Clone, Debug)]
pub(crate) struct RegistryResponse {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
}

/// The outcome of a registry call, as derived from its response or the lack of one.
#[derive(Debug)]
pub(crate) enum CallOutcome {
    Succeeded(Value),
    /// The registry rejected the call with this `error_code`.
    Rejected(i64),
    /// The call had no effect, because the registry had no leader, was busy, or could not create its topic.
    NotAttempted,
    /// The registry's leader did not see the write commit. The write may still commit, but only before any write
    /// that a client sends later.
    Unconfirmed,
    /// No response arrived. A write may still take effect, at most once.
    NoResponse,
}

impl CallOutcome {
    pub(crate) fn from_response(response: Option<&RegistryResponse>) -> Self {
        const BUSY: i64 = 42901;
        const UNCONFIRMED: i64 = 50002;
        const NO_LEADER: i64 = 50004;
        let Some(response) = response else { return Self::NoResponse };
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if response.status == 200 {
            return Self::Succeeded(body);
        }
        // The first write creates the registry's topic, which fails while too few brokers are alive.
        let is_topic_missing =
            body["message"].as_str().is_some_and(|message| message.contains("cannot be created"));
        match body["error_code"].as_i64().unwrap_or_default() {
            UNCONFIRMED => Self::Unconfirmed,
            BUSY | NO_LEADER => Self::NotAttempted,
            _ if is_topic_missing => Self::NotAttempted,
            code => Self::Rejected(code),
        }
    }
}

impl RegistryOperation {
    /// Whether `code` is an error code with which a correct registry can reject this operation.
    pub(super) fn is_valid_error(&self, code: i64) -> bool {
        let is_missing = (40401..=40403).contains(&code);
        let is_missing_reference = |schema: &ModelSchema| code == 42201 && schema.part().is_some();
        match self {
            Self::Register(_, schema) => code == 40901 || is_missing_reference(schema),
            Self::LookUp(_, schema) => is_missing || is_missing_reference(schema),
            Self::Import { .. } => code == 42205,
            Self::Delete { .. } => is_missing || (40404..=40407).contains(&code) || code == 42206,
            Self::ReadVersion(..) | Self::ListVersions(_) | Self::ReadById(_) | Self::ReadByGuid(..) => {
                is_missing
            }
            Self::EnableImport(_) | Self::SetCompatibilityLevel(..) | Self::ReadCompatibilityLevel(_) => {
                false
            }
            Self::Scripted(step) => step.allows(&CallOutcome::Rejected(code)),
        }
    }
}
