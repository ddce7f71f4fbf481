//! Resolves and authorizes schema references, and parses a schema together with all schemas that it references
//! transitively.

use crate::RegistryApiError;
use crate::request::RegistryRoute;
use crate::task::RequestContext;
use highwater_core::coordinator::schemas::{Catalog, SchemaReference, StoredSchema, Subject};
use highwater_core::security::Operation;
use highwater_core::sorted::SortedSet;
use highwater_schema::json::shortened;
use highwater_schema::{ResolvedReference, Schema, limits};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of versions that one search visits to find a readable schema that references a given
/// version.
const REFERRER_VISITS_MAX: usize = 1_000_000;

/// Collects the texts of a schema's direct and transitive references.
struct ReferenceResolver<'a> {
    catalog: &'a Catalog,
    /// The referenced schemas collected so far, in dependency order: each follows the schemas that it
    /// references.
    resolved: Vec<ResolvedReference<'a>>,
    visited_names: SortedSet<&'a str>,
}

impl<'a> ReferenceResolver<'a> {
    /// Collects the schemas that `references` point to, depth first. Unqualified subject names belong to
    /// `context`, a namespace of subjects. Only the first reference with a given name is followed, which also
    /// breaks cycles. The limit on the number of references bounds the recursion depth.
    fn resolve(&mut self, context: &str, references: &'a [SchemaReference]) -> Result<(), RegistryApiError> {
        for reference in references {
            if !self.visited_names.insert(&reference.name) {
                continue;
            }
            if self.visited_names.len() > limits::REFERENCES_MAX {
                return Err(RegistryApiError::invalid_schema(format!(
                    "it uses more than {} others",
                    limits::REFERENCES_MAX
                )));
            }
            let subject = Subject::parse_in(context, &reference.subject);
            let version = self
                .catalog
                .version(&subject, reference.version)
                .ok_or_else(|| missing_reference_error(reference))?;
            let schema = self
                .catalog
                .schema(&subject.id(version.id))
                .ok_or_else(|| RegistryApiError::schema_lost(version.id))?;
            self.resolve(&subject.context, &schema.references)?;
            self.resolved.push(ResolvedReference { name: &reference.name, text: &schema.text });
        }
        Ok(())
    }
}

/// Returns the texts of the schemas that `references` point to, directly or transitively, in dependency order.
/// Only the first reference with a given name is followed. Unqualified subject names belong to `context`.
pub(crate) fn resolve_sources<'a>(
    catalog: &'a Catalog,
    context: &str,
    references: &'a [SchemaReference],
) -> Result<Vec<ResolvedReference<'a>>, RegistryApiError> {
    let mut resolver = ReferenceResolver { catalog, resolved: Vec::new(), visited_names: SortedSet::new() };
    resolver.resolve(context, references)?;
    assert_eq!(resolver.resolved.len(), resolver.visited_names.len(), "each name is resolved once");
    Ok(resolver.resolved)
}

pub(crate) fn missing_reference_error(reference: &SchemaReference) -> RegistryApiError {
    let (name, subject, version) =
        (shortened(&reference.name), shortened(&reference.subject), reference.version);
    RegistryApiError::invalid_schema(format!(
        "the reference `{name}` needs version {version} of subject '{subject}', which does not exist: register that first"
    ))
}

/// Parses a schema stored in the catalog, together with its references.
pub(crate) fn parse_stored(
    catalog: &Catalog,
    context: &str,
    schema: &StoredSchema,
) -> Result<Schema, RegistryApiError> {
    let kind = schema.kind.parse().map_err(RegistryApiError::invalid_schema)?;
    Ok(Schema::parse(kind, &schema.text, &resolve_sources(catalog, context, &schema.references)?)?)
}

impl RequestContext {
    /// Returns `references` with each version -1 (latest) replaced by the actual number. Fails if a referenced
    /// version does not exist or the client may not read it.
    pub(crate) fn pin_references(
        &self,
        context: &str,
        references: &[SchemaReference],
    ) -> Result<Vec<SchemaReference>, RegistryApiError> {
        let mut references = references.to_vec();
        let mut remaining_visits = REFERRER_VISITS_MAX;
        for reference in &mut references {
            let subject = Subject::parse_in(context, &reference.subject);
            self.authorize_reference(&subject, reference.version, &mut remaining_visits)?;
            let versions =
                self.catalog.versions(&subject).ok_or_else(|| missing_reference_error(reference))?;
            if reference.version == -1 {
                reference.version =
                    versions.latest(false).ok_or_else(|| missing_reference_error(reference))?.0;
            }
            versions.get(reference.version).ok_or_else(|| missing_reference_error(reference))?;
        }
        Ok(references)
    }

    /// Returns the texts of all schemas that a submitted schema references, directly or transitively. Error
    /// messages quote these texts, so the call fails unless the client may read all of them.
    pub(crate) fn readable_sources<'a>(
        &'a self,
        context: &str,
        references: &'a [SchemaReference],
    ) -> Result<Vec<ResolvedReference<'a>>, RegistryApiError> {
        // The parser skips a second reference with the same name. This traversal must not, because a client
        // that registers a schema gains read access to everything that the schema references.
        let mut seen = BTreeSet::new();
        let mut remaining_visits = REFERRER_VISITS_MAX;
        let mut pending = vec![(Arc::<str>::from(context), references)];
        while let Some((context, references)) = pending.pop() {
            for reference in references {
                let subject = Subject::parse_in(&context, &reference.subject);
                self.authorize_reference(&subject, reference.version, &mut remaining_visits)?;
                if let Some(version) = self.catalog.version(&subject, reference.version)
                    && seen.insert(subject.id(version.id))
                {
                    pending.push((subject.context.clone(), &self.schema_of(&subject, version)?.references));
                }
            }
        }
        resolve_sources(&self.catalog, context, references)
    }

    /// Checks that the client may reference version `number` of `subject`, which normally requires `Describe`
    /// permission on the subject's topic. A lookup or compatibility check stores nothing, so it may also use a
    /// version that a readable schema references. The search for such a schema consumes `remaining_visits`, and
    /// gives up at 0.
    fn authorize_reference(
        &self,
        subject: &Subject,
        number: i32,
        remaining_visits: &mut usize,
    ) -> Result<(), RegistryApiError> {
        let is_query =
            matches!(self.request.route, RegistryRoute::Lookup(_) | RegistryRoute::CheckCompatibility(..));
        if is_query
            && !self.can_read(subject)
            && self.has_readable_referrer(subject, number, remaining_visits)
        {
            return Ok(());
        }
        self.authorize_subject(Operation::Describe, subject)
    }

    /// Whether a schema that the client may read references version `number` of `subject`, directly or
    /// transitively. Returns `false` if no such schema is found within `REFERRER_VISITS_MAX` versions.
    ///
    /// A client cannot exploit this to read other schemas, because registering a reference requires permission
    /// on the referenced subject.
    pub(crate) fn is_referenced_by_readable_schema(&self, subject: &Subject, number: i32) -> bool {
        let mut remaining_visits = REFERRER_VISITS_MAX;
        self.has_readable_referrer(subject, number, &mut remaining_visits)
    }

    fn has_readable_referrer(&self, subject: &Subject, number: i32, remaining_visits: &mut usize) -> bool {
        let mut seen = BTreeSet::new();
        let mut pending = vec![(subject.clone(), number)];
        while let Some((subject, number)) = pending.pop() {
            let referrers = self.catalog.referrers(&subject, number).filter(|&id| seen.insert(id.clone()));
            for schema_use in referrers.flat_map(|id| self.catalog.uses(id)) {
                if self.can_read(&schema_use.subject) {
                    return true;
                }
                if *remaining_visits == 0 {
                    return false;
                }
                *remaining_visits -= 1;
                pending.push((schema_use.subject, schema_use.version));
            }
        }
        false
    }
}
