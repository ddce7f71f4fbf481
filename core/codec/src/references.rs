//! Collects the schemas that a schema references, and parses it with them.

use crate::{Definition, Reference, subject};
use highwater_core::sorted::SortedSet;
use highwater_schema::limits::{REFERENCES_BYTES_MAX, REFERENCES_MAX};
use highwater_schema::{ResolvedReference, Schema, SchemaError};

/// The reason why a [`Definition`] yields no schema.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    #[error("schemas of type {0} are unknown")]
    UnknownType(String),
    #[error("the reference {} is missing: {} has no version {}", .0.name, .0.subject, .0.version)]
    MissingReference(Reference),
    #[error(
        "it uses more than {REFERENCES_MAX} other schemas, or more than {REFERENCES_BYTES_MAX} bytes of them"
    )]
    TooManyReferences,
    #[error("{0}")]
    Invalid(SchemaError),
}

/// Walks the direct and transitive references of a schema, in the order in which a registry parses them.
///
/// Fetch each reference that [`Self::next_reference`] returns and pass it to [`Self::add`]. Then call
/// [`Self::parse`].
#[derive(Debug)]
pub struct ReferenceResolver {
    root: Definition,
    /// The stack of the remaining work.
    steps: Vec<Step>,
    names: SortedSet<String>,
    /// The resolved references, each after the references that it depends on.
    resolved: Vec<NamedText>,
    referenced_bytes: usize,
}

#[derive(Debug)]
enum Step {
    Fetch(Reference),
    /// Completes a schema after all of its own references.
    Complete(NamedText),
}

#[derive(Debug)]
struct NamedText {
    name: String,
    text: String,
}

impl ReferenceResolver {
    /// Creates a resolver for `root`, which is a schema of `subject`.
    pub fn new(subject: &str, root: Definition) -> Self {
        let steps = fetch_steps(subject, root.references.clone()).collect();
        Self { root, steps, names: SortedSet::new(), resolved: Vec::new(), referenced_bytes: 0 }
    }

    /// Returns the next reference to fetch, with its subject qualified by its context.
    pub fn next_reference(&mut self) -> Option<Reference> {
        loop {
            match self.steps.pop()? {
                Step::Complete(schema) => self.resolved.push(schema),
                // Only the first reference with a given name counts, which also breaks cycles.
                Step::Fetch(reference) if self.names.insert(reference.name.clone()) => {
                    return Some(reference);
                }
                Step::Fetch(_) => {}
            }
        }
    }

    /// Adds the schema that `reference` names. Fails at the limits, since a registry could return an endless chain.
    pub fn add(&mut self, reference: Reference, definition: Definition) -> Result<(), DefinitionError> {
        self.referenced_bytes += definition.schema.len();
        if self.names.len() > REFERENCES_MAX || self.referenced_bytes > REFERENCES_BYTES_MAX {
            return Err(DefinitionError::TooManyReferences);
        }
        self.steps.push(Step::Complete(NamedText { name: reference.name, text: definition.schema }));
        self.steps.extend(fetch_steps(&reference.subject, definition.references));
        Ok(())
    }

    /// Returns the size of the schema's text and of the references added so far.
    pub fn text_bytes(&self) -> usize {
        self.root.schema.len() + self.referenced_bytes
    }

    /// Returns the resolved references in dependency order.
    pub fn references(&self) -> impl Iterator<Item = ResolvedReference<'_>> {
        self.resolved.iter().map(|NamedText { name, text }| ResolvedReference { name, text })
    }

    /// Parses the schema with its resolved references. Parsing can be slow.
    pub fn parse(&self) -> Result<Schema, DefinitionError> {
        let type_name = self.root.type_name();
        let kind = type_name.parse().map_err(|_| DefinitionError::UnknownType(type_name.to_owned()))?;
        Schema::parse(kind, &self.root.schema, &Vec::from_iter(self.references()))
            .map_err(DefinitionError::Invalid)
    }
}

/// Returns the steps that fetch the `references` of a schema of `parent`, reversed for the stack.
fn fetch_steps(parent: &str, references: Vec<Reference>) -> impl Iterator<Item = Step> {
    references.into_iter().rev().map(move |reference| {
        Step::Fetch(Reference { subject: subject::referenced(parent, &reference.subject), ..reference })
    })
}
