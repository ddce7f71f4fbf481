//! Explains why an Avro reader schema cannot read a writer schema, in terms of the change that the user made.
//!
//! [`SchemaResolver`] decides compatibility. This module descends through the incompatible pairs of types to
//! the fields that cause the incompatibility.

use std::collections::BTreeSet;

use super::model::{Enum, Field, Primitive, Record, Shape, Type, TypeId};
use super::path::Path;
use super::resolve::{Ambiguity, Resolver, Undecided, missing_symbols};
use super::{AvroSchema, listed};
use crate::limits::FINDINGS_MAX;
use crate::{Direction, Finding};

pub(super) fn findings(reader: &AvroSchema, writer: &AvroSchema, direction: Direction) -> Vec<Finding> {
    let resolver = Resolver::new(&reader.types, &writer.types);
    let mut explainer = Explainer { resolver, direction, explained: BTreeSet::new(), findings: Vec::new() };
    match explainer.explain(reader.root, writer.root, &Path::Root) {
        Ok(()) => explainer.findings,
        Err(Undecided::Exhausted(exhausted)) => vec![exhausted.into()],
        Err(Undecided::Ambiguous(ambiguity)) => {
            vec![ambiguous(&ambiguity, direction)]
        }
    }
}

/// Walks the incompatible pairs of reader and writer types, and collects a finding for each cause.
struct Explainer<'a> {
    resolver: Resolver<'a>,
    direction: Direction,
    /// The (reader, writer) type pairs already explained. A named type that is used several times is reported
    /// only at its first use.
    explained: BTreeSet<(TypeId, TypeId)>,
    findings: Vec<Finding>,
}

impl Explainer<'_> {
    fn explain(&mut self, reader: TypeId, writer: TypeId, path: &Path<'_>) -> Result<(), Undecided> {
        if self.resolver.reads(reader, writer)? || !self.explained.insert((reader, writer)) {
            return Ok(());
        }
        self.resolver.budget.enter()?;
        self.explain_parts(reader, writer, path)?;
        self.resolver.budget.leave();
        // Report a generic mismatch if nothing was found, because an empty list would mean "compatible". This
        // can happen when all parts of a recursive type were already visited.
        if self.findings.is_empty() && matches!(path, Path::Root) {
            self.type_changed("TYPE_MISMATCH", reader, writer, path);
        }
        Ok(())
    }

    fn explain_parts(
        &mut self,
        reader_id: TypeId,
        writer_id: TypeId,
        path: &Path<'_>,
    ) -> Result<(), Undecided> {
        let reader = &self.resolver.readers[reader_id];
        let writer = &self.resolver.writers[writer_id];
        if reader.keyword() == writer.keyword()
            && reader.named.is_some()
            && !self.resolver.names_match(reader, writer)?
        {
            self.renamed(reader, writer, path);
        }
        match (&reader.shape, &writer.shape) {
            (Shape::Union(_), _) | (_, Shape::Union(_)) => {
                self.explain_branches(reader_id, writer_id, path)?;
            }
            (Shape::Array(read), Shape::Array(written)) => {
                self.explain(*read, *written, &Path::Items(path))?;
            }
            (Shape::Map(read), Shape::Map(written)) => self.explain(*read, *written, &Path::Values(path))?,
            (Shape::Record(read), Shape::Record(written)) => {
                self.explain_fields(reader, read, written, path)?;
            }
            (Shape::Enum(read), Shape::Enum(written)) => self.symbols_changed(read, written, path),
            (Shape::Fixed(read), Shape::Fixed(written)) => self.size_changed(*read, *written, path),
            _ => self.type_changed("TYPE_MISMATCH", reader_id, writer_id, path),
        }
        Ok(())
    }

    fn explain_fields(
        &mut self,
        owner: &Type,
        reader: &Record,
        writer: &Record,
        path: &Path<'_>,
    ) -> Result<(), Undecided> {
        for field in &reader.fields {
            let path = Path::Field(path, &field.name);
            match self.resolver.written_field(owner, field, writer)? {
                Some(written) => self.explain(field.type_id, written.type_id, &path)?,
                None if field.default.is_none() && self.has_room() => {
                    self.resolver.budget.spend(writer.fields.len())?;
                    self.field_missing(field, reader, writer, &path);
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Explains a mismatch in which the reader's or the writer's type is a union. A non-union type counts as a
    /// union with one branch.
    fn explain_branches(&mut self, reader: TypeId, writer: TypeId, path: &Path<'_>) -> Result<(), Undecided> {
        let read_branches = self.resolver.readers.branches(&reader);
        for &written in self.resolver.writers.branches(&writer) {
            if self.resolver.reads(reader, written)? {
                continue;
            }
            match self.counterpart(read_branches, written)? {
                Some(read) => self.explain(read, written, path)?,
                None => self.branch_missing(reader, writer, written, path),
            }
        }
        Ok(())
    }

    /// Finds the reader's union branch that corresponds to the writer's type (same kind and matching name),
    /// even though the branch cannot read that type.
    fn counterpart(&mut self, branches: &[TypeId], writer: TypeId) -> Result<Option<TypeId>, Undecided> {
        let written = &self.resolver.writers[writer];
        self.resolver.budget.spend(branches.len())?;
        for &branch in branches {
            let read = &self.resolver.readers[branch];
            if read.keyword() == written.keyword()
                && (read.named.is_none() || self.resolver.names_match(read, written)?)
            {
                return Ok(Some(branch));
            }
        }
        Ok(None)
    }

    fn branch_missing(&mut self, reader: TypeId, writer: TypeId, branch: TypeId, path: &Path<'_>) {
        let (readers, writers) = (self.resolver.readers, self.resolver.writers);
        let code = if matches!(readers[reader].shape, Shape::Union(_)) {
            "MISSING_UNION_BRANCH"
        } else {
            "TYPE_MISMATCH"
        };
        if writer == branch {
            return self.type_changed(code, reader, writer, path);
        }
        let subject = path.subject();
        let lacking = writers.describe(branch);
        let is_null = writers[branch].is(Primitive::Null);
        let (problem, cure) = match self.direction {
            Direction::Backward if is_null => (
                format!("{subject} can no longer be null, but it may be in old records"),
                "keep \"null\" in its union".to_owned(),
            ),
            Direction::Backward => (
                format!("{subject} no longer takes {lacking}, which old records may hold"),
                format!("keep {lacking} in its union"),
            ),
            Direction::Forward => (
                format!("{subject} may now be {lacking}, which old readers do not take"),
                "keep its type, and add a new field for such values".to_owned(),
            ),
        };
        self.report(code, path, problem, cure);
    }

    fn field_missing(&mut self, field: &Field, reader: &Record, writer: &Record, path: &Path<'_>) {
        let name = &field.name;
        let (problem, cure) = match self.direction {
            Direction::Backward => {
                let same_type = self.resolver.readers.describe(field.type_id);
                let removed = writer.fields.iter().filter(|written| reader.field(&written.name).is_none());
                let mut removed =
                    removed.filter(|written| self.resolver.writers.describe(written.type_id) == same_type);
                let cure = match (removed.next(), removed.next()) {
                    (Some(Field { name: old, .. }), None) => {
                        format!(
                            "give `{name}` a default, or \"aliases\": [\"{old}\"] if it is `{old}` renamed"
                        )
                    }
                    _ => format!("give `{name}` a default"),
                };
                (format!("the new field `{path}` has no default, so old records cannot be read"), cure)
            }
            Direction::Forward => (
                format!("the field `{path}` is removed, but old readers need it because it has no default"),
                format!("keep `{name}`, or first register a version that gives it a default"),
            ),
        };
        self.report("READER_FIELD_MISSING_DEFAULT_VALUE", path, problem, cure);
    }

    fn type_changed(&mut self, code: &'static str, reader: TypeId, writer: TypeId, path: &Path<'_>) {
        let (old, new) =
            self.old_and_new(self.resolver.readers.describe(reader), self.resolver.writers.describe(writer));
        let problem = format!("{} changes from {old} to {new}, so {}", path.subject(), self.consequence());
        let cure = match (self.direction, path) {
            (_, Path::Root) => format!("keep {old}, or use a new subject"),
            (Direction::Backward, _) => format!("keep {old}, or use a union with both types"),
            (Direction::Forward, _) => format!("keep {old}, and add a new field for the new type"),
        };
        self.report(code, path, problem, cure);
    }

    fn renamed(&mut self, reader: &Type, writer: &Type, path: &Path<'_>) {
        let (old, new) = self.old_and_new(reader.full_name(), writer.full_name());
        let problem =
            format!("the {} `{old}` is renamed to `{new}`, so {}", reader.keyword(), self.consequence());
        let cure = match self.direction {
            Direction::Backward if new.contains('.') && !old.contains('.') => {
                "keep the name, because an alias cannot leave the namespace for none".to_owned()
            }
            Direction::Backward => format!("give it \"aliases\": [\"{old}\"]"),
            Direction::Forward => {
                format!("keep the name, or first register a version that gives it the alias `{new}`")
            }
        };
        self.report("NAME_MISMATCH", path, problem, cure);
    }

    fn symbols_changed(&mut self, reader: &Enum, writer: &Enum, path: &Path<'_>) {
        let missing = missing_symbols(reader, writer);
        if missing.is_empty() || reader.default.is_some() {
            return;
        }
        let subject = path.subject();
        let symbols = listed(missing.into_iter());
        let (problem, cure) = match self.direction {
            Direction::Backward => (
                format!("{subject} loses {symbols}, which old records may hold"),
                "keep all symbols, or give the enum a default",
            ),
            Direction::Forward => (
                format!("{subject} gains {symbols}, which old readers do not know"),
                "first register a version that gives the enum a default",
            ),
        };
        self.report("MISSING_ENUM_SYMBOLS", path, problem, cure.to_owned());
    }

    fn size_changed(&mut self, reader: usize, writer: usize, path: &Path<'_>) {
        if reader != writer {
            let (old, new) = self.old_and_new(reader, writer);
            let problem = format!("the size of {} changes from {old} to {new} bytes", path.subject());
            self.report(
                "FIXED_SIZE_MISMATCH",
                path,
                problem,
                "keep the size, and add a new field for the new one".to_owned(),
            );
        }
    }

    fn old_and_new<T>(&self, of_reader: T, of_writer: T) -> (T, T) {
        match self.direction {
            Direction::Backward => (of_writer, of_reader),
            Direction::Forward => (of_reader, of_writer),
        }
    }

    fn consequence(&self) -> &'static str {
        match self.direction {
            Direction::Backward => "old records cannot be read",
            Direction::Forward => "old readers cannot read new records",
        }
    }

    fn has_room(&self) -> bool {
        self.findings.len() < FINDINGS_MAX
    }

    fn report(&mut self, code: &'static str, path: &Path<'_>, problem: String, cure: String) {
        if self.has_room() {
            self.findings.push(Finding::new(code, path.to_string(), problem).with_cure(cure));
        }
    }
}

fn ambiguous(ambiguity: &Ambiguity, direction: Direction) -> Finding {
    let Ambiguity { record, field, matches: [first, second] } = ambiguity;
    let (problem, cure) = match direction {
        _ if first == second => (
            format!("the field `{field}` of {record} has its own name as an alias"),
            format!("remove the alias `{second}`"),
        ),
        Direction::Backward => (
            format!("the field `{field}` of {record} matches both `{first}` and `{second}` of old records"),
            format!("remove the alias `{second}`"),
        ),
        Direction::Forward => (
            format!(
                "old readers would take both `{first}` and `{second}` for the field `{field}` of {record}"
            ),
            format!("give `{second}` another name"),
        ),
    };
    Finding::new("AMBIGUOUS_ALIAS", field, problem).with_cure(cure)
}
