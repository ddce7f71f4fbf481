//! Finds the schema changes that Avro's compatibility rules allow, but that make the new schema read old
//! records incorrectly or not at all.

use std::collections::BTreeSet;

use super::logical::LogicalType;
use super::model::{AvroType, EnumType, Primitive, RecordField, RecordType, TypeId, TypeShape};
use super::path::FieldPath;
use super::resolve::{ResolutionError, SchemaResolver, can_promote, missing_symbols};
use super::{AvroSchema, format_names, validate};
use crate::CompatibilityFinding;
use crate::json::{Json, shortened};
use crate::limits::FINDINGS_MAX;

const ADD_FIELD_REMEDY: &str = "keep the type, and add a new field for the new one";

pub(super) fn findings(new: &AvroSchema, earlier: &AvroSchema) -> Vec<CompatibilityFinding> {
    let resolver = SchemaResolver::new(&new.types, &earlier.types);
    let mut collector = WarningCollector { resolver, visited: BTreeSet::new(), findings: Vec::new() };
    match collector.check_types(new.root, earlier.root, &FieldPath::Root) {
        // The compatibility check reports an ambiguous alias.
        Ok(()) | Err(ResolutionError::Ambiguous(_)) => {}
        Err(ResolutionError::Exhausted(exhausted)) => collector.findings.push(exhausted.into()),
    }
    collector.findings
}

/// Visits each type of the old schema together with the new type that reads it, and collects the warnings.
struct WarningCollector<'a> {
    resolver: SchemaResolver<'a>,
    visited: BTreeSet<(TypeId, TypeId)>,
    findings: Vec<CompatibilityFinding>,
}

impl WarningCollector<'_> {
    fn check_types(&mut self, new: TypeId, old: TypeId, path: &FieldPath<'_>) -> Result<(), ResolutionError> {
        self.resolver.budget.enter()?;
        let new_branches = self.resolver.reader_types.branches(&new);
        for &old in self.resolver.writer_types.branches(&old) {
            if let Some(new) = self.find_reader_branch(new_branches, old)?
                && self.visited.insert((new, old))
            {
                self.check_pair(new, old, path)?;
            }
        }
        self.resolver.budget.leave();
        Ok(())
    }

    /// Finds the branch of the new schema's union that a reader selects for the `old` type: the branch with the
    /// same full name or keyword if present, otherwise the first branch to which `old` can be promoted or whose
    /// simple name or alias matches. Returns `None` if there is no such branch.
    fn find_reader_branch(
        &mut self,
        branches: &[TypeId],
        old: TypeId,
    ) -> Result<Option<TypeId>, ResolutionError> {
        self.resolver.budget.spend(branches.len())?;
        let (readers, old) = (self.resolver.reader_types, &self.resolver.writer_types[old]);
        if let Some(&same) = branches.iter().find(|&&id| readers[id].full_name() == old.full_name()) {
            return Ok(Some(same));
        }
        for &branch in branches {
            let can_read = match (&readers[branch].shape, &old.shape) {
                (TypeShape::Primitive(to), TypeShape::Primitive(from)) => can_promote(*from, *to),
                _ => self.resolver.names_match(&readers[branch], old)?,
            };
            if can_read {
                return Ok(Some(branch));
            }
        }
        Ok(None)
    }

    fn check_pair(&mut self, new: TypeId, old: TypeId, path: &FieldPath<'_>) -> Result<(), ResolutionError> {
        let new = &self.resolver.reader_types[new];
        let old = &self.resolver.writer_types[old];
        self.check_logical_type(new, old, path);
        self.check_namespace(new, old, path);
        match (&new.shape, &old.shape) {
            (TypeShape::Primitive(to), TypeShape::Primitive(from)) => self.check_promotion(*from, *to, path),
            (TypeShape::Array(new), TypeShape::Array(old)) => {
                self.check_types(*new, *old, &FieldPath::Items(path))?;
            }
            (TypeShape::Map(new), TypeShape::Map(old)) => {
                self.check_types(*new, *old, &FieldPath::Values(path))?;
            }
            (TypeShape::Record(record), TypeShape::Record(old)) => {
                self.check_fields(new, record, old, path)?;
            }
            (TypeShape::Enum(new), TypeShape::Enum(old)) => {
                self.resolver.budget.spend(old.symbols.len())?;
                self.check_symbols(new, old, path);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_fields(
        &mut self,
        owner: &AvroType,
        new: &RecordType,
        old: &RecordType,
        path: &FieldPath<'_>,
    ) -> Result<(), ResolutionError> {
        self.resolver.budget.spend(old.fields.len())?;
        let mut added = Vec::new();
        let mut retained = BTreeSet::new();
        for field in &new.fields {
            let path = FieldPath::Field(path, &field.name);
            let old_field = self.resolver.find_writer_field(owner, field, old)?;
            self.check_declaration(field, old_field, &path)?;
            match old_field {
                Some(old_field) => {
                    retained.insert(&old_field.name);
                    self.check_types(field.type_id, old_field.type_id, &path)?;
                }
                None => added.push(field),
            }
        }
        self.check_renames(new, &added, old, &retained, path)
    }

    /// Warns about each `added` field that has a default and looks like a removed field under a new name,
    /// because old records would silently read as that default. `retained` holds the names of the `old`
    /// record's fields that were not removed.
    fn check_renames(
        &mut self,
        new: &RecordType,
        added: &[&RecordField],
        old: &RecordType,
        retained: &BTreeSet<&String>,
        path: &FieldPath<'_>,
    ) -> Result<(), ResolutionError> {
        let removed: Vec<&RecordField> =
            old.fields.iter().filter(|field| !retained.contains(&field.name)).collect();
        // Skip fields without a default: the compatibility check already rejects them and suggests the alias.
        for field in added.iter().filter(|field| field.default.is_some()) {
            self.resolver.budget.spend(8 * removed.len())?;
            let is_only_change = added.len() == 1 && removed.len() == 1;
            let is_renamed = |old_field: &&&RecordField| {
                let same_index = new.field_indexes[&field.name] == old.field_indexes[&old_field.name];
                let is_spelling_variant = fold_name(&field.name) == fold_name(&old_field.name);
                is_spelling_variant
                    || ((is_only_change || same_index) && self.has_same_type(field, old_field))
            };
            if let Some(old_field) = removed.iter().find(is_renamed) {
                self.warn_renamed(&old_field.name, &FieldPath::Field(path, &field.name));
            }
        }
        Ok(())
    }

    /// Whether the two fields' types have the same simple name or keyword, branch by branch and ignoring a null
    /// branch. Nested types are not compared, so any two arrays count as the same type.
    fn has_same_type(&self, new: &RecordField, old: &RecordField) -> bool {
        let (readers, writers) = (self.resolver.reader_types, self.resolver.writer_types);
        let new = readers.branches(&new.type_id).iter().map(|&id| readers[id].simple_name());
        let old = writers.branches(&old.type_id).iter().map(|&id| writers[id].simple_name());
        new.filter(|&name| name != "null").eq(old.filter(|&name| name != "null"))
    }

    fn warn_renamed(&mut self, old_name: &str, path: &FieldPath<'_>) {
        let problem =
            format!("`{path}` looks like `{old_name}` renamed, but old records will read as its default");
        self.warn("FIELD_RENAMED", path, problem, &format!("give it \"aliases\": [\"{old_name}\"]"));
    }

    fn check_declaration(
        &mut self,
        field: &RecordField,
        old_field: Option<&RecordField>,
        path: &FieldPath<'_>,
    ) -> Result<(), ResolutionError> {
        let budget = &mut self.resolver.budget;
        let was_invalid = match old_field {
            Some(old_field) => {
                validate::invalid_default(self.resolver.writer_types, old_field, budget)?.is_some()
            }
            None => false,
        };
        let invalid = validate::invalid_default(self.resolver.reader_types, field, budget)?;
        if let Some(default) = invalid.filter(|_| !was_invalid) {
            let (value, expected) = (default.describe(), self.resolver.reader_types.describe(field.type_id));
            let problem = format!(
                "the default of `{path}` is {value}, which is not of type {expected}, so readers that need it fail"
            );
            self.warn("INVALID_DEFAULT", path, problem, "correct the default or the type");
        } else if let (Some(new), Some(old)) =
            (&field.default, old_field.and_then(|old_field| old_field.default.as_ref()))
            && !was_invalid
            && !is_same_value(new, old)
        {
            let (new, old) = (shortened(&new.to_string()), shortened(&old.to_string()));
            let problem = format!(
                "the default of `{path}` changes from {old} to {new}, and so do all records that lack the field"
            );
            self.warn(
                "DEFAULT_CHANGED",
                path,
                problem,
                "keep the default, and let producers write the new value",
            );
        }
        let is_misplaced = |field: &RecordField| field.attributes.get("logicalType").is_some();
        if is_misplaced(field) && !old_field.is_some_and(is_misplaced) {
            let problem = format!("`logicalType` stands on the field `{path}`, where readers ignore it");
            self.warn("LOGICAL_TYPE_IGNORED", path, problem, "move it into the field's `type`");
        }
        Ok(())
    }

    fn check_logical_type(&mut self, new: &AvroType, old: &AvroType, path: &FieldPath<'_>) {
        let subject = path.describe();
        let (code, problem) = match (LogicalType::from_type(old), LogicalType::from_type(new)) {
            (
                Some(LogicalType::Decimal { scale: from, .. }),
                Some(LogicalType::Decimal { scale: to, .. }),
            ) if from != to => {
                let error = if to > from { "small" } else { "large" };
                let factor = power_of_ten(from.abs_diff(to));
                let problem = format!(
                    "the scale of {subject} changes from {from} to {to}, so old amounts read {factor} times too {error}"
                );
                ("DECIMAL_SCALE_CHANGED", problem)
            }
            (
                Some(LogicalType::Decimal { precision: from, .. }),
                Some(LogicalType::Decimal { precision: to, .. }),
            ) if from != to => {
                let risk =
                    if to < from { "old amounts may not fit" } else { "new amounts may not fit old readers" };
                (
                    "DECIMAL_PRECISION_CHANGED",
                    format!("the precision of {subject} changes from {from} to {to}, so {risk}"),
                )
            }
            (from, to) => {
                let (from, to) = (logical_type_name(old, from), logical_type_name(new, to));
                if from == to {
                    return;
                }
                let from = from.unwrap_or_else(|| format!("plain {}", old.keyword()));
                let to = to.unwrap_or_else(|| format!("plain {}", new.keyword()));
                (
                    "LOGICAL_TYPE_CHANGED",
                    format!("{subject} changes from {from} to {to}, but old values are not converted"),
                )
            }
        };
        self.warn(code, path, problem, ADD_FIELD_REMEDY);
    }

    fn check_promotion(&mut self, from: Primitive, to: Primitive, path: &FieldPath<'_>) {
        let (code, risk) = match (from, to) {
            (Primitive::Int | Primitive::Long, Primitive::Float) => {
                ("PRECISION_LOST", "rounds old values above 2^24")
            }
            (Primitive::Long, Primitive::Double) => ("PRECISION_LOST", "rounds old values above 2^53"),
            (Primitive::Bytes, Primitive::String) => {
                ("BYTES_TO_STRING", "spoils old values that are not UTF-8")
            }
            _ => return,
        };
        let problem =
            format!("{} changes from {} to {}, which {risk}", path.describe(), from.keyword(), to.keyword());
        self.warn(code, path, problem, ADD_FIELD_REMEDY);
    }

    fn check_symbols(&mut self, new: &EnumType, old: &EnumType, path: &FieldPath<'_>) {
        let missing = missing_symbols(new, old);
        if let Some(default) = &new.default
            && !missing.is_empty()
        {
            let symbols = format_names(missing.into_iter());
            let problem =
                format!("{} loses {symbols}, and such old records will read as `{default}`", path.describe());
            self.warn("ENUM_SYMBOLS_REMOVED", path, problem, "keep all symbols");
        }
    }

    fn check_namespace(&mut self, new: &AvroType, old: &AvroType, path: &FieldPath<'_>) {
        const CODE: &str = "NAMESPACE_CHANGED";
        let (Some(new), Some(old)) = (&new.named, &old.named) else { return };
        // Nested types inherit the enclosing namespace, so one warning is enough.
        let is_reported = self.findings.iter().any(|finding| finding.code == CODE);
        if new.name != old.name && !is_reported && !new.aliases.contains(&old.name) {
            let (new, old) = (new.name.full(), old.name.full());
            let problem = format!(
                "`{old}` becomes `{new}`, and readers that go by full names will not recognise old records"
            );
            self.warn(CODE, path, problem, "keep the namespace, or add the old full name to its aliases");
        }
    }

    fn warn(&mut self, code: &'static str, path: &FieldPath<'_>, problem: String, remedy: &str) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings
                .push(CompatibilityFinding::new(code, path.to_string(), problem).with_remedy(remedy));
        }
    }
}

/// Returns the name of the logical type, or else a primitive's Kafka Connect name (`connect.name`), which
/// Debezium uses to declare time units.
fn logical_type_name(annotated: &AvroType, logical: Option<LogicalType>) -> Option<String> {
    match (logical, &annotated.shape) {
        (Some(logical), _) => Some(logical.to_string()),
        (None, TypeShape::Primitive(_)) => annotated.attributes.get("connect.name")?.as_str().map(shortened),
        (None, _) => None,
    }
}

/// Whether two field defaults are equal. If both defaults are numbers, `0` and `0.0` count as the same value.
fn is_same_value(a: &Json, b: &Json) -> bool {
    match (a.as_number(), b.as_number()) {
        (Some(a), Some(b)) if a.is_integer() != b.is_integer() => a.as_f64() == b.as_f64(),
        _ => a == b,
    }
}

/// Lowercases a name and removes its underscores, so that `user_id` and `userId` compare equal.
fn fold_name(name: &str) -> String {
    name.replace('_', "").to_lowercase()
}

fn power_of_ten(exponent: u32) -> String {
    if exponent <= 6 { 10u32.pow(exponent).to_string() } else { format!("10^{exponent}") }
}
