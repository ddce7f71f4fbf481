//! Decides whether a reader's type can read a writer's type. Implements Avro's schema resolution rules, with
//! the same verdicts as Java's `SchemaCompatibility`.
//!
//! To terminate recursion, a pair of records is assumed compatible while it is being compared. Verdicts that
//! depend on this assumption are cached, so the order of comparisons can affect the result. The resolver uses
//! Java's order, and never short-circuits at the first mismatch.

use std::collections::BTreeMap;

use super::model::{Enum, Field, Primitive, Record, Shape, Type, TypeId, Types};
use crate::limits::{Budget, Exhausted};

/// The reason why schema resolution could not reach a verdict. Confluent rejects the schema in such cases.
#[derive(Debug)]
pub(super) enum Undecided {
    Exhausted(Exhausted),
    /// A reader's field matches two of the writer's fields. Boxed to keep the error small, because every frame
    /// of the recursion contains several results.
    Ambiguous(Box<Ambiguity>),
}

/// A reader's field whose name and aliases match two fields of the writer's record.
#[derive(Debug)]
pub(super) struct Ambiguity {
    pub record: String,
    pub field: String,
    pub matches: [String; 2],
}

impl From<Exhausted> for Undecided {
    fn from(exhausted: Exhausted) -> Undecided {
        Undecided::Exhausted(exhausted)
    }
}

/// Decides, with caching, whether the types of a reader's schema can read those of a writer's schema.
pub(super) struct Resolver<'a> {
    pub readers: &'a Types,
    pub writers: &'a Types,
    pub budget: Budget,
    /// The cached compatibility verdicts, keyed by (reader type, writer type).
    verdicts: BTreeMap<(TypeId, TypeId), bool>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(readers: &'a Types, writers: &'a Types) -> Resolver<'a> {
        Resolver { readers, writers, budget: Budget::default(), verdicts: BTreeMap::new() }
    }

    pub(super) fn reads(&mut self, reader: TypeId, writer: TypeId) -> Result<bool, Undecided> {
        self.budget.spend(1)?;
        if let (Shape::Primitive(reader), Shape::Primitive(writer)) =
            (&self.readers[reader].shape, &self.writers[writer].shape)
        {
            return Ok(promotes(*writer, *reader));
        }
        if let Some(&verdict) = self.verdicts.get(&(reader, writer)) {
            return Ok(verdict);
        }
        // A cache entry uses memory, so charge more than for a lookup.
        self.budget.spend(4)?;
        self.verdicts.insert((reader, writer), true);
        self.budget.enter()?;
        let verdict = self.decide(reader, writer)?;
        self.budget.leave();
        self.verdicts.insert((reader, writer), verdict);
        Ok(verdict)
    }

    fn decide(&mut self, reader_id: TypeId, writer_id: TypeId) -> Result<bool, Undecided> {
        let reader = &self.readers[reader_id];
        let writer = &self.writers[writer_id];
        let same_layout = match (&reader.shape, &writer.shape) {
            (_, Shape::Union(branches)) => {
                let mut all = true;
                for &branch in branches {
                    all &= self.reads(reader_id, branch)?;
                }
                return Ok(all);
            }
            (Shape::Union(branches), _) => return Ok(self.branch_for(branches, writer_id)?.is_some()),
            (Shape::Array(read), Shape::Array(written)) | (Shape::Map(read), Shape::Map(written)) => {
                return self.reads(*read, *written);
            }
            (Shape::Record(read), Shape::Record(written)) => self.reads_fields(reader, read, written)?,
            (Shape::Enum(read), Shape::Enum(written)) => {
                self.budget.spend(written.symbols.len())?;
                read.default.is_some() || missing_symbols(read, written).is_empty()
            }
            (Shape::Fixed(read), Shape::Fixed(written)) => read == written,
            _ => false,
        };
        Ok(same_layout && self.names_match(reader, writer)?)
    }

    /// Finds the first branch of the reader's union that can read the writer's type.
    pub(super) fn branch_for(
        &mut self,
        branches: &[TypeId],
        writer: TypeId,
    ) -> Result<Option<TypeId>, Undecided> {
        // Java compares the fields of records even if their names differ. For a union of hundreds of event
        // types, that would exhaust the budget only to find mismatches, so large unions compare the names
        // first.
        const FULLY_COMPARED_MAX: usize = 32;
        let written = &self.writers[writer];
        let asks_name_first = branches.len() > FULLY_COMPARED_MAX && written.named.is_some();
        for &branch in branches {
            if asks_name_first && !self.names_match(&self.readers[branch], written)? {
                continue;
            }
            if self.reads(branch, writer)? {
                return Ok(Some(branch));
            }
        }
        Ok(None)
    }

    fn reads_fields(&mut self, owner: &Type, reader: &Record, writer: &Record) -> Result<bool, Undecided> {
        let mut all = true;
        for field in &reader.fields {
            all &= match self.written_field(owner, field, writer)? {
                Some(written) => self.reads(field.type_id, written.type_id)?,
                None => field.default.is_some(),
            };
        }
        Ok(all)
    }

    /// Finds the writer's field that matches `field` of the reader's record `owner` by name or alias. Fails if
    /// two fields match.
    pub(super) fn written_field<'w>(
        &mut self,
        owner: &Type,
        field: &Field,
        writer: &'w Record,
    ) -> Result<Option<&'w Field>, Undecided> {
        self.budget.spend(1 + field.aliases.len())?;
        let mut matches =
            std::iter::once(&field.name).chain(&field.aliases).filter_map(|name| writer.field(name));
        match (matches.next(), matches.next()) {
            (Some(first), Some(second)) => Err(Undecided::Ambiguous(Box::new(Ambiguity {
                record: owner.simple_name().to_owned(),
                field: field.name.clone(),
                matches: [first.name.clone(), second.name.clone()],
            }))),
            (only, _) => Ok(only),
        }
    }

    /// Whether two named types have the same simple name, or the reader has the writer's full name as an alias.
    pub(super) fn names_match(&mut self, reader: &Type, writer: &Type) -> Result<bool, Exhausted> {
        self.budget.spend(1)?;
        let (Some(reader), Some(writer)) = (&reader.named, &writer.named) else { return Ok(false) };
        if reader.name.simple() == writer.name.simple() {
            return Ok(true);
        }
        self.budget.spend(reader.aliases.len())?;
        // Java stores an alias without a namespace with a leading dot if the type has a namespace, and then
        // never matches it.
        let leaves_namespace = reader.name.namespace().is_some() && writer.name.namespace().is_none();
        Ok(!leaves_namespace && reader.aliases.contains(&writer.name))
    }
}

/// Whether a value written as `from` can be read as `to`.
pub(super) fn promotes(from: Primitive, to: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    from == to
        || matches!(
            (from, to),
            (Int, Long | Float | Double)
                | (Long, Float | Double)
                | (Float, Double)
                | (String, Bytes)
                | (Bytes, String)
        )
}

/// Returns the writer's enum symbols that the reader lacks.
pub(super) fn missing_symbols<'a>(reader: &Enum, writer: &'a Enum) -> Vec<&'a str> {
    writer.symbols.iter().map(String::as_str).filter(|symbol| !reader.places.contains_key(*symbol)).collect()
}
