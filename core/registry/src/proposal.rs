//! A change that a task proposes to the coordinator, and the conversion of the coordinator's reply into an HTTP
//! response.

use crate::output::{Object, array};
use crate::{Problem, Response, settings};
use highwater_core::coordinator::schemas::{Change, Changed, Registration, SchemaRefusal, StoredSchema};

/// An authorized change to the registry that awaits the coordinator's decision. The change has passed all
/// checks that require parsing a schema.
#[derive(Debug)]
pub struct Proposal {
    change: Change,
    /// Text that the task prepared for the success response: a new schema in the client's requested format, or
    /// the JSON of the cleared settings or mode. Empty for other changes.
    shown: String,
}

impl Proposal {
    pub(crate) const fn new(change: Change) -> Self {
        Self { change, shown: String::new() }
    }

    pub(crate) const fn clear(change: Change, shown: String) -> Self {
        Self { change, shown }
    }

    pub(crate) fn register(registration: Registration, shown: String) -> Self {
        Self { change: Change::Register(Box::new(registration)), shown }
    }

    /// Builds the response to a successful registration, whether the version is new or already existed.
    pub(crate) fn registered(id: i32, version: i32, schema: &StoredSchema, text: &str) -> Response {
        Response::ok(Object::new().value("id", id).value("version", version).schema(schema, text).finish())
    }

    /// Returns the change to submit to the coordinator.
    pub const fn change(&self) -> &Change {
        &self.change
    }

    /// Builds the HTTP response from the coordinator's reply to this proposal.
    pub fn respond(&self, answer: Result<Changed, SchemaRefusal>) -> Response {
        let changed = match answer {
            Ok(changed) => changed,
            Err(refusal) => return self.problem(refusal).into(),
        };
        match (&self.change, changed) {
            (Change::Register(new), Changed::Registered { id, version }) => {
                Self::registered(id, version, &new.schema, &self.shown)
            }
            (Change::DeleteVersion { .. }, Changed::Deleted(versions)) => {
                Response::ok(versions[0].to_string())
            }
            (_, Changed::Deleted(versions)) => Response::ok(array(versions)),
            (_, Changed::Settings(own)) => Response::ok(settings::describe_update(&own)),
            (_, Changed::Mode(mode)) => Response::ok(settings::describe_mode(Some(mode))),
            (_, Changed::Cleared) => Response::ok(&self.shown),
            (_, Changed::Registered { .. }) => unreachable!("only a registration adds a version"),
        }
    }

    fn problem(&self, refusal: SchemaRefusal) -> Problem {
        let scope = match &self.change {
            Change::DeleteVersion { subject, version: Some(number), .. }
                if refusal == SchemaRefusal::VersionNotFound =>
            {
                return Problem::version_not_found(subject, *number);
            }
            Change::Register(registration) => &registration.subject,
            Change::DeleteVersion { subject, .. } | Change::DeleteSubject { subject, .. } => subject,
            Change::UpdateSettings { scope, .. }
            | Change::DeleteSettings(scope, _)
            | Change::SetMode { scope, .. }
            | Change::DeleteMode(scope, _) => scope,
        };
        Problem::of_refusal(refusal, scope)
    }
}
