//! Follows references, and parses a schema together with all that it uses.

use crate::Problem;
use crate::task::Asked;
use highwater_core::coordinator::schemas::{Catalog, Reference, StoredSchema, Subject};
use highwater_core::security::Operation;
use highwater_core::sorted::SortedSet;
use highwater_schema::json::shortened;
use highwater_schema::{Kind, Schema, Source, limits};
use std::borrow::Cow;

/// The direct and indirect references of one schema.
struct Sources<'a> {
    catalog: &'a Catalog,
    /// Each comes behind those that it uses.
    found: Vec<(Subject, Source<'a>)>,
    names: SortedSet<&'a str>,
}

impl<'a> Sources<'a> {
    fn of(catalog: &'a Catalog, context: &str, references: &'a [Reference]) -> Result<Self, Problem> {
        let mut sources = Self { catalog, found: Vec::new(), names: SortedSet::new() };
        sources.follow(context, references)?;
        Ok(sources)
    }

    /// The first reference of a name counts. That also ends cycles, and the limit bounds the depth.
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
            self.found.push((subject, Source { name: &reference.name, text: &schema.text }));
        }
        Ok(())
    }

    fn parse(&self, kind: Kind, text: &str) -> Result<Schema, Problem> {
        let sources: Vec<Source<'_>> = self.found.iter().map(|(_, source)| *source).collect();
        Ok(Schema::parse(kind, text, &sources)?)
    }
}

fn missing(reference: &Reference) -> Problem {
    let (name, subject, version) =
        (shortened(&reference.name), shortened(&reference.subject), reference.version);
    Problem::invalid_schema(format!(
        "the reference `{name}` needs version {version} of subject '{subject}', which does not exist: register that first"
    ))
}

/// Parses a schema of the catalog.
pub(crate) fn parse_stored(
    catalog: &Catalog,
    context: &str,
    schema: &StoredSchema,
) -> Result<Schema, Problem> {
    let kind = schema.kind.parse().map_err(Problem::invalid_schema)?;
    Sources::of(catalog, context, &schema.references)?.parse(kind, &schema.text)
}

impl Asked {
    /// Checks that the client may read what it references, and that it exists. Puts numbers in the place of -1, the latest.
    pub(crate) fn settle_references(
        &self,
        context: &str,
        references: &mut [Reference],
        takes_deleted: bool,
    ) -> Result<(), Problem> {
        for reference in references {
            let subject = Subject::parse_in(context, &reference.subject);
            self.demand(Operation::Describe, &subject)?;
            let versions = self.catalog.versions(&subject).ok_or_else(|| missing(reference))?;
            if reference.version == -1 {
                reference.version = versions.latest(false).ok_or_else(|| missing(reference))?.0;
            }
            if !versions.get(reference.version).is_some_and(|version| takes_deleted || !version.is_deleted) {
                return Err(missing(reference));
            }
        }
        Ok(())
    }

    /// Parses a client's schema. Messages quote the schemas that it uses, so the client must be allowed to read all of them.
    pub(crate) fn parse_submitted(
        &self,
        context: &str,
        kind: Kind,
        text: &str,
        references: &[Reference],
    ) -> Result<Schema, Problem> {
        let sources = Sources::of(&self.catalog, context, references)?;
        for (subject, _) in &sources.found {
            self.demand(Operation::Describe, subject)?;
        }
        sources.parse(kind, text)
    }

    /// A stored text in the format that the client asks for.
    pub(crate) fn formatted<'a>(
        &self,
        context: &str,
        schema: &'a StoredSchema,
    ) -> Result<Cow<'a, str>, Problem> {
        if self.request.wants_descriptor()
            && schema.kind == Kind::Protobuf.name()
            && let Some(descriptor) = parse_stored(&self.catalog, context, schema)?.serialized()
        {
            return Ok(descriptor.into());
        }
        Ok(schema.text.as_str().into())
    }
}
