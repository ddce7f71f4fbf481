//! Resolves and authorizes schema references, and parses a schema together with all schemas that it references
//! transitively.

use crate::Problem;
use crate::request::Route;
use crate::task::Asked;
use highwater_core::coordinator::schemas::{Catalog, Reference, StoredSchema, Subject};
use highwater_core::security::Operation;
use highwater_core::sorted::SortedSet;
use highwater_schema::json::shortened;
use highwater_schema::{Schema, Source, limits};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of versions that one search visits to find a readable schema that references a given
/// version.
const IMPORTERS_MAX: usize = 1_000_000;

/// Collects the texts of a schema's direct and transitive references.
struct Sources<'a> {
    catalog: &'a Catalog,
    /// The referenced schemas collected so far, in dependency order: each follows the schemas that it
    /// references.
    found: Vec<Source<'a>>,
    names: SortedSet<&'a str>,
}

impl<'a> Sources<'a> {
    /// Collects the schemas that `references` point to, depth first. Only the first reference with a given name
    /// is followed, which also breaks cycles. The limit on the number of references bounds the recursion depth.
    fn follow(&mut self, context: &str, references: &'a [Reference]) -> Result<(), Problem> {
        for reference in references {
            if !self.names.insert(&reference.name) {
                continue;
            }
            if self.names.len() > limits::REFERENCES_MAX {
                return Err(Problem::invalid_schema(format!(
                    "it uses more than {} others",
                    limits::REFERENCES_MAX
                )));
            }
            let subject = Subject::parse_in(context, &reference.subject);
            let version =
                self.catalog.version(&subject, reference.version).ok_or_else(|| missing(reference))?;
            let schema =
                self.catalog.schema(&subject.id(version.id)).ok_or_else(|| Problem::lost(version.id))?;
            self.follow(&subject.context, &schema.references)?;
            self.found.push(Source { name: &reference.name, text: &schema.text });
        }
        Ok(())
    }
}

/// Returns the texts of the schemas that `references` point to, directly or transitively, in dependency order.
pub(crate) fn sources_of<'a>(
    catalog: &'a Catalog,
    context: &str,
    references: &'a [Reference],
) -> Result<Vec<Source<'a>>, Problem> {
    let mut sources = Sources { catalog, found: Vec::new(), names: SortedSet::new() };
    sources.follow(context, references)?;
    Ok(sources.found)
}

pub(crate) fn missing(reference: &Reference) -> Problem {
    let (name, subject, version) =
        (shortened(&reference.name), shortened(&reference.subject), reference.version);
    Problem::invalid_schema(format!(
        "the reference `{name}` needs version {version} of subject '{subject}', which does not exist: register that first"
    ))
}

/// Parses a schema stored in the catalog, together with its references.
pub(crate) fn parse_stored(
    catalog: &Catalog,
    context: &str,
    schema: &StoredSchema,
) -> Result<Schema, Problem> {
    let kind = schema.kind.parse().map_err(Problem::invalid_schema)?;
    Ok(Schema::parse(kind, &schema.text, &sources_of(catalog, context, &schema.references)?)?)
}

impl Asked {
    /// Returns `references` with each version -1 (latest) replaced by the actual number. Fails if a referenced
    /// version does not exist or the client may not read it.
    pub(crate) fn settled_references(
        &self,
        context: &str,
        references: &[Reference],
    ) -> Result<Vec<Reference>, Problem> {
        let mut references = references.to_vec();
        let mut tries = IMPORTERS_MAX;
        for reference in &mut references {
            let subject = Subject::parse_in(context, &reference.subject);
            self.demand_reference(&subject, reference.version, &mut tries)?;
            let versions = self.catalog.versions(&subject).ok_or_else(|| missing(reference))?;
            if reference.version == -1 {
                reference.version = versions.latest(false).ok_or_else(|| missing(reference))?.0;
            }
            versions.get(reference.version).ok_or_else(|| missing(reference))?;
        }
        Ok(references)
    }

    /// Returns the texts of all schemas that a submitted schema references, directly or transitively. Error
    /// messages quote these texts, so the call fails unless the client may read all of them.
    pub(crate) fn readable_sources<'a>(
        &'a self,
        context: &str,
        references: &'a [Reference],
    ) -> Result<Vec<Source<'a>>, Problem> {
        // The parser skips a second reference with the same name. This traversal must not, because a client
        // that registers a schema gains read access to everything that the schema references.
        let mut seen = BTreeSet::new();
        let mut tries = IMPORTERS_MAX;
        let mut waiting = vec![(Arc::<str>::from(context), references)];
        while let Some((context, references)) = waiting.pop() {
            for reference in references {
                let subject = Subject::parse_in(&context, &reference.subject);
                self.demand_reference(&subject, reference.version, &mut tries)?;
                if let Some(version) = self.catalog.version(&subject, reference.version)
                    && seen.insert(subject.id(version.id))
                {
                    waiting.push((subject.context.clone(), &self.schema_of(&subject, version)?.references));
                }
            }
        }
        sources_of(&self.catalog, context, references)
    }

    /// Checks that the client may reference version `number` of `subject`, which normally requires `Describe`
    /// permission. A lookup or compatibility check stores nothing, so it may also use a version that a readable
    /// schema references.
    fn demand_reference(&self, subject: &Subject, number: i32, tries: &mut usize) -> Result<(), Problem> {
        let only_reads = matches!(self.request.route, Route::LookUp(_) | Route::Check(..));
        if only_reads && !self.shows(subject) && self.has_readable_importer(subject, number, tries) {
            return Ok(());
        }
        self.demand(Operation::Describe, subject)
    }

    /// Whether a schema that the client may read references version `number` of `subject`, directly or
    /// transitively.
    ///
    /// A client cannot exploit this to read other schemas, because registering a reference requires permission
    /// on the referenced subject.
    pub(crate) fn is_imported_by_readable(&self, subject: &Subject, number: i32) -> bool {
        let mut tries = IMPORTERS_MAX;
        self.has_readable_importer(subject, number, &mut tries)
    }

    fn has_readable_importer(&self, subject: &Subject, number: i32, tries: &mut usize) -> bool {
        let mut seen = BTreeSet::new();
        let mut waiting = vec![(subject.clone(), number)];
        while let Some((subject, number)) = waiting.pop() {
            let referrers = self.catalog.referrers(&subject, number).filter(|&id| seen.insert(id.clone()));
            for found in referrers.flat_map(|id| self.catalog.uses(id)) {
                if self.shows(&found.subject) {
                    return true;
                }
                if *tries == 0 {
                    return false;
                }
                *tries -= 1;
                waiting.push((found.subject, found.version));
            }
        }
        false
    }
}
