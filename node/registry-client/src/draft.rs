//! Schemas as versions of their subjects, before anything is registered.

use crate::{Definition, Registry, RegistryError, Unregistered, subject};
use highwater_cluster_client::CliError;
use highwater_schema::Schema;
use std::sync::Arc;

/// The version in a reference to an import that is not registered yet. Registries count from 1.
pub const PENDING: i32 = 0;

/// A file as a schema of a subject.
#[derive(Debug)]
pub struct Draft {
    /// The file's path, for messages.
    pub name: String,
    pub subject: String,
    pub definition: Definition,
    pub schema: Arc<Schema>,
}

/// A file with its imports.
#[derive(Debug)]
pub struct Drafts {
    /// The imports that the registry lacks, in dependency order.
    pub imports: Vec<Draft>,
    pub main: Draft,
}

impl Draft {
    /// Parses a schema, which may refer to the `pending` ones.
    pub async fn new(
        name: &str,
        subject: &str,
        definition: Definition,
        pending: &[Self],
        registry: &Registry,
    ) -> Result<Self, CliError> {
        let unregistered: Unregistered =
            pending.iter().map(|it| ((it.subject.clone(), PENDING), it.definition.clone())).collect();
        match registry.parse_with_size(subject, &definition, unregistered).await {
            Ok((schema, _)) => {
                Ok(Self { name: name.to_owned(), subject: subject.to_owned(), definition, schema })
            }
            Err(RegistryError::Invalid(reason)) => {
                Err(CliError::new(format!("{name} is no valid {} schema: {reason}", definition.type_name())))
            }
            Err(error) => Err(error.of_command(format!("the references of {name}"))),
        }
    }

    /// Returns the version of the subject that already has this schema, if any.
    pub async fn registered_version(
        &self,
        normalize: bool,
        registry: &Registry,
    ) -> Result<Option<i32>, CliError> {
        if self.has_pending_imports() {
            return Ok(None);
        }
        let found = registry.look_up(&self.subject, &self.definition, normalize).await;
        Ok(found.map_err(|error| error.of_command(format!("subject {}", self.subject)))?.map(|it| it.version))
    }

    /// Whether the schema imports an unregistered file, in which case the registry cannot check it or look it up.
    pub(crate) fn has_pending_imports(&self) -> bool {
        self.definition.references.iter().any(|reference| reference.version == PENDING)
    }

    /// Points the pending references to `import_subject` at its newly registered `version`.
    pub(crate) fn resolve_import(&mut self, import_subject: &str, version: i32) {
        for reference in &mut self.definition.references {
            if reference.version == PENDING
                && subject::referenced(&self.subject, &reference.subject) == import_subject
            {
                reference.version = version;
            }
        }
    }
}
