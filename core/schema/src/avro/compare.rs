//! Explains why an Avro reader schema cannot read a writer schema, in terms of the change that the user made.
//!
//! [`SchemaResolver`] decides compatibility. This module descends through the incompatible pairs of types to
//! the fields that cause the incompatibility.

use std::collections::BTreeSet;

use super::model::{AvroType, EnumType, Primitive, RecordField, RecordType, TypeId, TypeShape};
use super::path::FieldPath;
use super::resolve::{AliasAmbiguity, ResolutionError, SchemaResolver, missing_symbols};
use super::{AvroSchema, format_names};
use crate::limits::FINDINGS_MAX;
use crate::{CompatibilityDirection, CompatibilityFinding};

pub(super) fn findings(
    reader: &AvroSchema,
    writer: &AvroSchema,
    direction: CompatibilityDirection,
) -> Vec<CompatibilityFinding> {
    let resolver = SchemaResolver::new(&reader.types, &writer.types);
    let mut explainer =
        IncompatibilityExplainer { resolver, direction, explained: BTreeSet::new(), findings: Vec::new() };
    match explainer.explain(reader.root, writer.root, &FieldPath::Root) {
        Ok(()) => explainer.findings,
        Err(ResolutionError::Exhausted(exhausted)) => vec![exhausted.into()],
        Err(ResolutionError::Ambiguous(ambiguity)) => {
            vec![ambiguity_finding(&ambiguity, direction)]
        }
    }
}

/// Walks the incompatible pairs of reader and writer types, and collects a finding for each cause.
struct IncompatibilityExplainer<'a> {
    resolver: SchemaResolver<'a>,
    direction: CompatibilityDirection,
    /// The (reader, writer) type pairs already explained. A named type that is used several times is reported
    /// only at its first use.
    explained: BTreeSet<(TypeId, TypeId)>,
    findings: Vec<CompatibilityFinding>,
}

impl IncompatibilityExplainer<'_> {
    fn explain(
        &mut self,
        reader: TypeId,
        writer: TypeId,
        path: &FieldPath<'_>,
    ) -> Result<(), ResolutionError> {
        if self.resolver.can_read(reader, writer)? || !self.explained.insert((reader, writer)) {
            return Ok(());
        }
        self.resolver.budget.enter()?;
        self.explain_parts(reader, writer, path)?;
        self.resolver.budget.leave();
        // Report a generic mismatch if nothing was found, because an empty list would mean "compatible". This
        // can happen when all parts of a recursive type were already visited.
        if self.findings.is_empty() && matches!(path, FieldPath::Root) {
            self.report_type_change("TYPE_MISMATCH", reader, writer, path);
        }
        Ok(())
    }

    fn explain_parts(
        &mut self,
        reader_id: TypeId,
        writer_id: TypeId,
        path: &FieldPath<'_>,
    ) -> Result<(), ResolutionError> {
        let reader = &self.resolver.reader_types[reader_id];
        let writer = &self.resolver.writer_types[writer_id];
        if reader.keyword() == writer.keyword()
            && reader.named.is_some()
            && !self.resolver.names_match(reader, writer)?
        {
            self.report_rename(reader, writer, path);
        }
        match (&reader.shape, &writer.shape) {
            (TypeShape::Union(_), _) | (_, TypeShape::Union(_)) => {
                self.explain_branches(reader_id, writer_id, path)?;
            }
            (TypeShape::Array(reader_part), TypeShape::Array(writer_part)) => {
                self.explain(*reader_part, *writer_part, &FieldPath::Items(path))?;
            }
            (TypeShape::Map(reader_part), TypeShape::Map(writer_part)) => {
                self.explain(*reader_part, *writer_part, &FieldPath::Values(path))?;
            }
            (TypeShape::Record(reader_part), TypeShape::Record(writer_part)) => {
                self.explain_fields(reader, reader_part, writer_part, path)?;
            }
            (TypeShape::Enum(reader_part), TypeShape::Enum(writer_part)) => {
                self.report_symbol_change(reader_part, writer_part, path);
            }
            (TypeShape::Fixed(reader_part), TypeShape::Fixed(writer_part)) => {
                self.report_size_change(*reader_part, *writer_part, path);
            }
            _ => self.report_type_change("TYPE_MISMATCH", reader_id, writer_id, path),
        }
        Ok(())
    }

    fn explain_fields(
        &mut self,
        owner: &AvroType,
        reader: &RecordType,
        writer: &RecordType,
        path: &FieldPath<'_>,
    ) -> Result<(), ResolutionError> {
        for field in &reader.fields {
            let path = FieldPath::Field(path, &field.name);
            match self.resolver.find_writer_field(owner, field, writer)? {
                Some(writer_part) => self.explain(field.type_id, writer_part.type_id, &path)?,
                None if field.default.is_none() && self.can_add_finding() => {
                    self.resolver.budget.spend(writer.fields.len())?;
                    self.report_missing_field(field, reader, writer, &path);
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Explains a mismatch in which the reader's or the writer's type is a union. A non-union type counts as a
    /// union with one branch.
    fn explain_branches(
        &mut self,
        reader: TypeId,
        writer: TypeId,
        path: &FieldPath<'_>,
    ) -> Result<(), ResolutionError> {
        let reader_branches = self.resolver.reader_types.branches(&reader);
        for &writer_part in self.resolver.writer_types.branches(&writer) {
            if self.resolver.can_read(reader, writer_part)? {
                continue;
            }
            match self.find_counterpart(reader_branches, writer_part)? {
                Some(reader_part) => self.explain(reader_part, writer_part, path)?,
                None => self.report_missing_branch(reader, writer, writer_part, path),
            }
        }
        Ok(())
    }

    /// Finds the reader's union branch that corresponds to the writer's type (same kind and matching name),
    /// even though the branch cannot read that type.
    fn find_counterpart(
        &mut self,
        branches: &[TypeId],
        writer: TypeId,
    ) -> Result<Option<TypeId>, ResolutionError> {
        let writer_part = &self.resolver.writer_types[writer];
        self.resolver.budget.spend(branches.len())?;
        for &branch in branches {
            let reader_part = &self.resolver.reader_types[branch];
            if reader_part.keyword() == writer_part.keyword()
                && (reader_part.named.is_none() || self.resolver.names_match(reader_part, writer_part)?)
            {
                return Ok(Some(branch));
            }
        }
        Ok(None)
    }

    fn report_missing_branch(
        &mut self,
        reader: TypeId,
        writer: TypeId,
        branch: TypeId,
        path: &FieldPath<'_>,
    ) {
        let (readers, writers) = (self.resolver.reader_types, self.resolver.writer_types);
        let code = if matches!(readers[reader].shape, TypeShape::Union(_)) {
            "MISSING_UNION_BRANCH"
        } else {
            "TYPE_MISMATCH"
        };
        if writer == branch {
            return self.report_type_change(code, reader, writer, path);
        }
        let subject = path.describe();
        let missing_type = writers.describe(branch);
        let is_null = writers[branch].is(Primitive::Null);
        let (problem, remedy) = match self.direction {
            CompatibilityDirection::Backward if is_null => (
                format!("{subject} can no longer be null, but it may be in old records"),
                "keep \"null\" in its union".to_owned(),
            ),
            CompatibilityDirection::Backward => (
                format!("{subject} no longer takes {missing_type}, which old records may hold"),
                format!("keep {missing_type} in its union"),
            ),
            CompatibilityDirection::Forward => (
                format!("{subject} may now be {missing_type}, which old readers do not take"),
                "keep its type, and add a new field for such values".to_owned(),
            ),
        };
        self.report(code, path, problem, remedy);
    }

    fn report_missing_field(
        &mut self,
        field: &RecordField,
        reader: &RecordType,
        writer: &RecordType,
        path: &FieldPath<'_>,
    ) {
        let name = &field.name;
        let (problem, remedy) = match self.direction {
            CompatibilityDirection::Backward => {
                let field_type = self.resolver.reader_types.describe(field.type_id);
                let removed =
                    writer.fields.iter().filter(|writer_part| reader.field(&writer_part.name).is_none());
                let mut removed = removed.filter(|writer_part| {
                    self.resolver.writer_types.describe(writer_part.type_id) == field_type
                });
                let remedy = match (removed.next(), removed.next()) {
                    (Some(RecordField { name: old, .. }), None) => {
                        format!(
                            "give `{name}` a default, or \"aliases\": [\"{old}\"] if it is `{old}` renamed"
                        )
                    }
                    _ => format!("give `{name}` a default"),
                };
                (format!("the new field `{path}` has no default, so old records cannot be read"), remedy)
            }
            CompatibilityDirection::Forward => (
                format!("the field `{path}` is removed, but old readers need it because it has no default"),
                format!("keep `{name}`, or first register a version that gives it a default"),
            ),
        };
        self.report("READER_FIELD_MISSING_DEFAULT_VALUE", path, problem, remedy);
    }

    fn report_type_change(
        &mut self,
        code: &'static str,
        reader: TypeId,
        writer: TypeId,
        path: &FieldPath<'_>,
    ) {
        let (old, new) = self.old_and_new(
            self.resolver.reader_types.describe(reader),
            self.resolver.writer_types.describe(writer),
        );
        let problem = format!("{} changes from {old} to {new}, so {}", path.describe(), self.consequence());
        let remedy = match (self.direction, path) {
            (_, FieldPath::Root) => format!("keep {old}, or use a new subject"),
            (CompatibilityDirection::Backward, _) => format!("keep {old}, or use a union with both types"),
            (CompatibilityDirection::Forward, _) => {
                format!("keep {old}, and add a new field for the new type")
            }
        };
        self.report(code, path, problem, remedy);
    }

    fn report_rename(&mut self, reader: &AvroType, writer: &AvroType, path: &FieldPath<'_>) {
        let (old, new) = self.old_and_new(reader.full_name(), writer.full_name());
        let problem =
            format!("the {} `{old}` is renamed to `{new}`, so {}", reader.keyword(), self.consequence());
        let remedy = match self.direction {
            CompatibilityDirection::Backward if new.contains('.') && !old.contains('.') => {
                "keep the name, because an alias cannot leave the namespace for none".to_owned()
            }
            CompatibilityDirection::Backward => format!("give it \"aliases\": [\"{old}\"]"),
            CompatibilityDirection::Forward => {
                format!("keep the name, or first register a version that gives it the alias `{new}`")
            }
        };
        self.report("NAME_MISMATCH", path, problem, remedy);
    }

    fn report_symbol_change(&mut self, reader: &EnumType, writer: &EnumType, path: &FieldPath<'_>) {
        let missing = missing_symbols(reader, writer);
        if missing.is_empty() || reader.default.is_some() {
            return;
        }
        let subject = path.describe();
        let symbols = format_names(missing.into_iter());
        let (problem, remedy) = match self.direction {
            CompatibilityDirection::Backward => (
                format!("{subject} loses {symbols}, which old records may hold"),
                "keep all symbols, or give the enum a default",
            ),
            CompatibilityDirection::Forward => (
                format!("{subject} gains {symbols}, which old readers do not know"),
                "first register a version that gives the enum a default",
            ),
        };
        self.report("MISSING_ENUM_SYMBOLS", path, problem, remedy.to_owned());
    }

    fn report_size_change(&mut self, reader: usize, writer: usize, path: &FieldPath<'_>) {
        if reader != writer {
            let (old, new) = self.old_and_new(reader, writer);
            let problem = format!("the size of {} changes from {old} to {new} bytes", path.describe());
            self.report(
                "FIXED_SIZE_MISMATCH",
                path,
                problem,
                "keep the size, and add a new field for the new one".to_owned(),
            );
        }
    }

    fn old_and_new<T>(&self, reader_value: T, writer_value: T) -> (T, T) {
        match self.direction {
            CompatibilityDirection::Backward => (writer_value, reader_value),
            CompatibilityDirection::Forward => (reader_value, writer_value),
        }
    }

    fn consequence(&self) -> &'static str {
        match self.direction {
            CompatibilityDirection::Backward => "old records cannot be read",
            CompatibilityDirection::Forward => "old readers cannot read new records",
        }
    }

    fn can_add_finding(&self) -> bool {
        self.findings.len() < FINDINGS_MAX
    }

    fn report(&mut self, code: &'static str, path: &FieldPath<'_>, problem: String, remedy: String) {
        if self.can_add_finding() {
            self.findings
                .push(CompatibilityFinding::new(code, path.to_string(), problem).with_remedy(remedy));
        }
    }
}

fn ambiguity_finding(ambiguity: &AliasAmbiguity, direction: CompatibilityDirection) -> CompatibilityFinding {
    let AliasAmbiguity { record, field, matches: [first, second] } = ambiguity;
    let (problem, remedy) = match direction {
        _ if first == second => (
            format!("the field `{field}` of {record} has its own name as an alias"),
            format!("remove the alias `{second}`"),
        ),
        CompatibilityDirection::Backward => (
            format!("the field `{field}` of {record} matches both `{first}` and `{second}` of old records"),
            format!("remove the alias `{second}`"),
        ),
        CompatibilityDirection::Forward => (
            format!(
                "old readers would take both `{first}` and `{second}` for the field `{field}` of {record}"
            ),
            format!("give `{second}` another name"),
        ),
    };
    CompatibilityFinding::new("AMBIGUOUS_ALIAS", field, problem).with_remedy(remedy)
}
