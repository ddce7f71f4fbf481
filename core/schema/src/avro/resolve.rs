//! Decides whether a reader's type can read a writer's type. Implements Avro's schema resolution rules, with
//! the same verdicts as Java's `SchemaCompatibility`.
//!
//! To terminate recursion, a pair of records is assumed compatible while it is being compared. Verdicts that
//! depend on this assumption are cached, so the order of comparisons can affect the result. The resolver uses
//! Java's order, and never short-circuits at the first mismatch.

use std::collections::BTreeMap;

use super::model::{AvroType, AvroTypes, EnumType, Primitive, RecordField, RecordType, TypeId, TypeShape};
use crate::limits::{BudgetExhausted, WorkBudget};

/// The reason why schema resolution could not reach a verdict. Confluent rejects the schema in such cases.
#[derive(Debug)]
pub(super) enum ResolutionError {
    Exhausted(BudgetExhausted),
    /// A reader's field matches the writer's fields twice through its name and aliases. Boxed to keep the error
    /// small, because every frame of the recursion contains several results.
    Ambiguous(Box<AliasAmbiguity>),
}

/// The error for a reader's field that has no unique counterpart in the writer's record: two of its names (its
/// own name and its aliases) each name a writer's field. A field that lists its own name as an alias also
/// causes this error if the writer has that field; `matches` then holds the same name twice.
#[derive(Debug)]
pub(super) struct AliasAmbiguity {
    pub record: String,
    pub field: String,
    pub matches: [String; 2],
}

impl From<BudgetExhausted> for ResolutionError {
    fn from(exhausted: BudgetExhausted) -> ResolutionError {
        ResolutionError::Exhausted(exhausted)
    }
}

/// Decides, with caching, whether the types of a reader's schema can read those of a writer's schema.
pub(super) struct SchemaResolver<'a> {
    pub reader_types: &'a AvroTypes,
    pub writer_types: &'a AvroTypes,
    pub budget: WorkBudget,
    /// Caches whether the reader's type can read the writer's type, keyed by (reader type, writer type). A pair
    /// that is still being compared is entered as `true`, so that recursive types terminate.
    verdicts: BTreeMap<(TypeId, TypeId), bool>,
}

impl<'a> SchemaResolver<'a> {
    pub(super) fn new(reader_types: &'a AvroTypes, writer_types: &'a AvroTypes) -> SchemaResolver<'a> {
        SchemaResolver {
            reader_types,
            writer_types,
            budget: WorkBudget::default(),
            verdicts: BTreeMap::new(),
        }
    }

    pub(super) fn can_read(&mut self, reader: TypeId, writer: TypeId) -> Result<bool, ResolutionError> {
        self.budget.spend(1)?;
        if let (TypeShape::Primitive(reader), TypeShape::Primitive(writer)) =
            (&self.reader_types[reader].shape, &self.writer_types[writer].shape)
        {
            return Ok(can_promote(*writer, *reader));
        }
        if let Some(&verdict) = self.verdicts.get(&(reader, writer)) {
            return Ok(verdict);
        }
        // A cache entry uses memory, so charge more than for a lookup.
        self.budget.spend(4)?;
        self.verdicts.insert((reader, writer), true);
        self.budget.enter()?;
        let verdict = self.compute_verdict(reader, writer)?;
        self.budget.leave();
        self.verdicts.insert((reader, writer), verdict);
        Ok(verdict)
    }

    fn compute_verdict(&mut self, reader_id: TypeId, writer_id: TypeId) -> Result<bool, ResolutionError> {
        let reader = &self.reader_types[reader_id];
        let writer = &self.writer_types[writer_id];
        let same_layout = match (&reader.shape, &writer.shape) {
            (_, TypeShape::Union(branches)) => {
                let mut all_readable = true;
                for &branch in branches {
                    all_readable &= self.can_read(reader_id, branch)?;
                }
                return Ok(all_readable);
            }
            (TypeShape::Union(branches), _) => return Ok(self.find_branch(branches, writer_id)?.is_some()),
            (TypeShape::Array(reader_part), TypeShape::Array(writer_part))
            | (TypeShape::Map(reader_part), TypeShape::Map(writer_part)) => {
                return self.can_read(*reader_part, *writer_part);
            }
            (TypeShape::Record(reader_part), TypeShape::Record(writer_part)) => {
                self.can_read_fields(reader, reader_part, writer_part)?
            }
            (TypeShape::Enum(reader_part), TypeShape::Enum(writer_part)) => {
                self.budget.spend(writer_part.symbols.len())?;
                reader_part.default.is_some() || missing_symbols(reader_part, writer_part).is_empty()
            }
            (TypeShape::Fixed(reader_part), TypeShape::Fixed(writer_part)) => reader_part == writer_part,
            _ => false,
        };
        Ok(same_layout && self.names_match(reader, writer)?)
    }

    /// Finds the first branch of the reader's union that can read the writer's type.
    pub(super) fn find_branch(
        &mut self,
        branches: &[TypeId],
        writer: TypeId,
    ) -> Result<Option<TypeId>, ResolutionError> {
        // Java compares the fields of records even if their names differ. For a union of hundreds of event
        // types, that would exhaust the budget only to find mismatches, so large unions compare the names
        // first.
        const FULLY_COMPARED_MAX: usize = 32;
        let writer_part = &self.writer_types[writer];
        let should_match_name_first = branches.len() > FULLY_COMPARED_MAX && writer_part.named.is_some();
        for &branch in branches {
            if should_match_name_first && !self.names_match(&self.reader_types[branch], writer_part)? {
                continue;
            }
            if self.can_read(branch, writer)? {
                return Ok(Some(branch));
            }
        }
        Ok(None)
    }

    fn can_read_fields(
        &mut self,
        owner: &AvroType,
        reader: &RecordType,
        writer: &RecordType,
    ) -> Result<bool, ResolutionError> {
        let mut all_readable = true;
        for field in &reader.fields {
            all_readable &= match self.find_writer_field(owner, field, writer)? {
                Some(writer_part) => self.can_read(field.type_id, writer_part.type_id)?,
                None => field.default.is_some(),
            };
        }
        Ok(all_readable)
    }

    /// Finds the field of the `writer` record that has the name or an alias of `field`, which belongs to the
    /// reader's record `owner`. Returns `None` if there is no match, and fails if there are two.
    pub(super) fn find_writer_field<'w>(
        &mut self,
        owner: &AvroType,
        field: &RecordField,
        writer: &'w RecordType,
    ) -> Result<Option<&'w RecordField>, ResolutionError> {
        self.budget.spend(1 + field.aliases.len())?;
        let mut matches =
            std::iter::once(&field.name).chain(&field.aliases).filter_map(|name| writer.field(name));
        match (matches.next(), matches.next()) {
            (Some(first), Some(second)) => Err(ResolutionError::Ambiguous(Box::new(AliasAmbiguity {
                record: owner.simple_name().to_owned(),
                field: field.name.clone(),
                matches: [first.name.clone(), second.name.clone()],
            }))),
            (single_match, _) => Ok(single_match),
        }
    }

    /// Whether both types are named, and either their simple names are equal or the reader has the writer's
    /// full name as an alias. As in Avro's Java library, an alias never matches if only the reader's type has a
    /// namespace.
    pub(super) fn names_match(
        &mut self,
        reader: &AvroType,
        writer: &AvroType,
    ) -> Result<bool, BudgetExhausted> {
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
pub(super) fn can_promote(from: Primitive, to: Primitive) -> bool {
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
pub(super) fn missing_symbols<'a>(reader: &EnumType, writer: &'a EnumType) -> Vec<&'a str> {
    writer
        .symbols
        .iter()
        .map(String::as_str)
        .filter(|symbol| !reader.symbol_indexes.contains_key(*symbol))
        .collect()
}
