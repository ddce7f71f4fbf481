//! A change on its way to the coordinator, and the response that follows from the coordinator's answer.

use crate::output::{Object, array};
use crate::{Problem, Response, settings};
use highwater_core::coordinator::schemas::{Change, Changed, Registration, SchemaRefusal, StoredSchema};

/// A change that the client may make, and that has passed the checks that need a schema language.
#[derive(Debug)]
pub struct Proposal {
    change: Change,
    /// What the client gets in the place of a new schema's text.
    descriptor: Option<String>,
}

impl Proposal {
    pub(crate) const fn new(change: Change) -> Self {
        Self { change, descriptor: None }
    }

    pub(crate) fn register(registration: Registration, descriptor: Option<String>) -> Self {
        Self { change: Change::Register(Box::new(registration)), descriptor }
    }

    /// The response to a registration, whether the version is new or not.
    pub(crate) fn registered(id: i32, version: i32, schema: &StoredSchema, text: &str) -> Response {
        Response::ok(Object::new().value("id", id).value("version", version).schema(schema, text).finish())
    }

    /// What the coordinator is asked for.
    pub const fn change(&self) -> &Change {
        &self.change
    }

    /// The response to the coordinator's answer.
    pub fn respond(&self, answer: Result<Changed, SchemaRefusal>) -> Response {
        let changed = match answer {
            Ok(changed) => changed,
            Err(refusal) => return self.problem(refusal).into(),
        };
        match (&self.change, changed) {
            (Change::Register(new), Changed::Registered { id, version }) => Self::registered(
                id,
                version,
                &new.schema,
                self.descriptor.as_ref().unwrap_or(&new.schema.text),
            ),
            (Change::DeleteVersion { .. }, Changed::Deleted(versions)) => {
                Response::ok(versions[0].to_string())
            }
            (_, Changed::Deleted(versions)) => Response::ok(array(versions)),
            (Change::UpdateSettings(..), Changed::Settings(update)) => settings::describe_update(&update),
            (_, Changed::Settings(before)) => settings::describe(&before),
            (_, Changed::Mode(mode)) => settings::describe_mode(mode),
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
            Change::UpdateSettings(scope, _)
            | Change::DeleteSettings(scope)
            | Change::SetMode { scope, .. }
            | Change::DeleteMode(scope) => scope,
        };
        Problem::of_refusal(refusal, scope)
    }
}
