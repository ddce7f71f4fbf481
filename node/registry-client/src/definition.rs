//! Fetches the references of a [`Definition`], and converts it to a parsed [`Schema`].

use crate::routes::optional;
use crate::{Definition, Deleted, Registry, RegistryError};
use highwater_codec::{DefinitionError, ReferenceResolver};
use highwater_schema::Schema;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Schemas that a registry does not have yet, by the subject and version that references give them.
pub type Unregistered = BTreeMap<(String, i32), Definition>;

impl From<DefinitionError> for RegistryError {
    fn from(error: DefinitionError) -> Self {
        Self::Invalid(error.to_string())
    }
}

impl Registry {
    /// Fetches the references of a schema of `subject`, and parses the schema.
    pub async fn parse(&self, subject: &str, definition: &Definition) -> Result<Arc<Schema>, RegistryError> {
        Ok(self.parse_with_size(subject, definition, Unregistered::new()).await?.0)
    }

    /// Like [`Registry::parse`], but also returns the total size of the parsed texts. References may also name
    /// `unregistered` schemas.
    pub async fn parse_with_size(
        &self,
        subject: &str,
        definition: &Definition,
        unregistered: Unregistered,
    ) -> Result<(Arc<Schema>, usize), RegistryError> {
        let resolver = self.resolve_references(subject, definition, &unregistered).await?;
        let text_bytes = resolver.text_bytes();
        Ok((Arc::new(self.on_thread(move || resolver.parse()).await??), text_bytes))
    }

    /// Fetches the transitive references of a schema of `subject`.
    pub(crate) async fn resolve_references(
        &self,
        subject: &str,
        definition: &Definition,
        unregistered: &Unregistered,
    ) -> Result<ReferenceResolver, RegistryError> {
        let mut resolver = ReferenceResolver::new(subject, definition.clone());
        while let Some(reference) = resolver.next_reference() {
            if let Some(given) = unregistered.get(&(reference.subject.clone(), reference.version)) {
                resolver.add(reference, given.clone())?;
                continue;
            }
            match optional(
                self.version(&reference.subject, Some(reference.version), Deleted::Included).await,
            )? {
                Some(version) => resolver.add(reference, version.definition)?,
                None => return Err(DefinitionError::MissingReference(reference).into()),
            }
        }
        Ok(resolver)
    }
}
