//! A change that a task proposes to the coordinator, and the conversion of the coordinator's reply into an HTTP
//! response.

use crate::output::{JsonObjectWriter, json_array};
use crate::{RegistryApiError, RegistryResponse, settings};
use highwater_core::coordinator::schemas::{
    SchemaChange, SchemaChangeOutcome, SchemaRegistration, SchemaRejection, StoredSchema,
};

/// An authorized change to the registry that awaits the decision of the `SchemaCoordinator`, which stores the
/// registry's state in the `__schemas` topic. The change has passed all checks that require parsing a schema.
#[derive(Debug)]
pub struct ChangeProposal {
    change: SchemaChange,
    /// Text prepared in advance for the success response: for a registration, the new schema in the format that
    /// the client requested; for a deletion of settings or a mode, the JSON body. Empty for other changes.
    response_text: String,
}

impl ChangeProposal {
    pub(crate) const fn new(change: SchemaChange) -> Self {
        Self { change, response_text: String::new() }
    }

    pub(crate) const fn with_response_text(change: SchemaChange, response_text: String) -> Self {
        Self { change, response_text }
    }

    pub(crate) fn register(registration: SchemaRegistration, response_text: String) -> Self {
        Self { change: SchemaChange::Register(Box::new(registration)), response_text }
    }

    /// Builds the response to a successful registration, whether the version is new or already existed.
    pub(crate) fn registration_response(
        id: i32,
        version: i32,
        schema: &StoredSchema,
        text: &str,
    ) -> RegistryResponse {
        RegistryResponse::ok(
            JsonObjectWriter::new().value("id", id).value("version", version).schema(schema, text).finish(),
        )
    }

    /// Returns the change to submit to the `SchemaCoordinator`, which stores the registry's state.
    pub const fn change(&self) -> &SchemaChange {
        &self.change
    }

    /// Builds the HTTP response from the coordinator's reply to this proposal.
    pub fn respond(&self, reply: Result<SchemaChangeOutcome, SchemaRejection>) -> RegistryResponse {
        let outcome = match reply {
            Ok(outcome) => outcome,
            Err(rejection) => return self.rejection_error(rejection).into(),
        };
        match (&self.change, outcome) {
            (SchemaChange::Register(new), SchemaChangeOutcome::Registered { id, version }) => {
                Self::registration_response(id, version, &new.schema, &self.response_text)
            }
            (SchemaChange::DeleteVersion { .. }, SchemaChangeOutcome::Deleted(versions)) => {
                RegistryResponse::ok(versions[0].to_string())
            }
            (_, SchemaChangeOutcome::Deleted(versions)) => RegistryResponse::ok(json_array(versions)),
            (_, SchemaChangeOutcome::Settings(settings)) => {
                RegistryResponse::ok(settings::describe_update(&settings))
            }
            (_, SchemaChangeOutcome::Mode(mode)) => RegistryResponse::ok(settings::describe_mode(Some(mode))),
            (_, SchemaChangeOutcome::Cleared) => RegistryResponse::ok(&self.response_text),
            (_, SchemaChangeOutcome::Registered { .. }) => unreachable!("only a registration adds a version"),
        }
    }

    fn rejection_error(&self, rejection: SchemaRejection) -> RegistryApiError {
        let scope = match &self.change {
            SchemaChange::DeleteVersion { subject, version: Some(number), .. }
                if rejection == SchemaRejection::VersionNotFound =>
            {
                return RegistryApiError::version_not_found(subject, *number);
            }
            SchemaChange::Register(registration) => &registration.subject,
            SchemaChange::DeleteVersion { subject, .. } | SchemaChange::DeleteSubject { subject, .. } => {
                subject
            }
            SchemaChange::UpdateSettings { scope, .. }
            | SchemaChange::DeleteSettings(scope, _)
            | SchemaChange::SetMode { scope, .. }
            | SchemaChange::DeleteMode(scope, _) => scope,
        };
        RegistryApiError::from_rejection(rejection, scope)
    }
}
