//! Finds the schema changes that Avro's compatibility rules allow, but that make the new schema read old
//! records incorrectly or not at all.

use std::collections::BTreeSet;

use super::logical::Logical;
use super::model::{Enum, Field, Primitive, Record, Shape, Type, TypeId};
use super::path::Path;
use super::resolve::{Resolver, Undecided, missing_symbols, promotes};
use super::{AvroSchema, listed, validate};
use crate::Finding;
use crate::json::{Json, shortened};
use crate::limits::FINDINGS_MAX;

const ADD_A_FIELD: &str = "keep the type, and add a new field for the new one";

pub(super) fn findings(new: &AvroSchema, earlier: &AvroSchema) -> Vec<Finding> {
    let resolver = Resolver::new(&new.types, &earlier.types);
    let mut walk = Walk { resolver, visited: BTreeSet::new(), findings: Vec::new() };
    match walk.types(new.root, earlier.root, &Path::Root) {
        // The compatibility check reports an ambiguous alias.
        Ok(()) | Err(Undecided::Ambiguous(_)) => {}
        Err(Undecided::Exhausted(exhausted)) => walk.findings.push(exhausted.into()),
    }
    walk.findings
}

/// Visits each type of the old schema together with the new type that reads it, and collects the warnings.
struct Walk<'a> {
    resolver: Resolver<'a>,
    visited: BTreeSet<(TypeId, TypeId)>,
    findings: Vec<Finding>,
}

impl Walk<'_> {
    fn types(&mut self, new: TypeId, old: TypeId, path: &Path<'_>) -> Result<(), Undecided> {
        self.resolver.budget.enter()?;
        let new_branches = self.resolver.readers.branches(&new);
        for &old in self.resolver.writers.branches(&old) {
            if let Some(new) = self.successor(new_branches, old)?
                && self.visited.insert((new, old))
            {
                self.pair(new, old, path)?;
            }
        }
        self.resolver.budget.leave();
        Ok(())
    }

    /// Finds the union branch that a reader selects for the `old` type: the branch of the same type if present,
    /// otherwise the first branch that can read the value.
    fn successor(&mut self, branches: &[TypeId], old: TypeId) -> Result<Option<TypeId>, Undecided> {
        self.resolver.budget.spend(branches.len())?;
        let (readers, old) = (self.resolver.readers, &self.resolver.writers[old]);
        if let Some(&same) = branches.iter().find(|&&id| readers[id].full_name() == old.full_name()) {
            return Ok(Some(same));
        }
        for &branch in branches {
            let takes_it = match (&readers[branch].shape, &old.shape) {
                (Shape::Primitive(to), Shape::Primitive(from)) => promotes(*from, *to),
                _ => self.resolver.names_match(&readers[branch], old)?,
            };
            if takes_it {
                return Ok(Some(branch));
            }
        }
        Ok(None)
    }

    fn pair(&mut self, new: TypeId, old: TypeId, path: &Path<'_>) -> Result<(), Undecided> {
        let new = &self.resolver.readers[new];
        let old = &self.resolver.writers[old];
        self.meaning(new, old, path);
        self.namespace(new, old, path);
        match (&new.shape, &old.shape) {
            (Shape::Primitive(to), Shape::Primitive(from)) => self.promotion(*from, *to, path),
            (Shape::Array(new), Shape::Array(old)) => self.types(*new, *old, &Path::Items(path))?,
            (Shape::Map(new), Shape::Map(old)) => self.types(*new, *old, &Path::Values(path))?,
            (Shape::Record(record), Shape::Record(old)) => self.fields(new, record, old, path)?,
            (Shape::Enum(new), Shape::Enum(old)) => {
                self.resolver.budget.spend(old.symbols.len())?;
                self.symbols(new, old, path);
            }
            _ => {}
        }
        Ok(())
    }

    fn fields(&mut self, owner: &Type, new: &Record, old: &Record, path: &Path<'_>) -> Result<(), Undecided> {
        self.resolver.budget.spend(old.fields.len())?;
        let mut added = Vec::new();
        let mut kept = BTreeSet::new();
        for field in &new.fields {
            let path = Path::Field(path, &field.name);
            let before = self.resolver.written_field(owner, field, old)?;
            self.declaration(field, before, &path)?;
            match before {
                Some(before) => {
                    kept.insert(&before.name);
                    self.types(field.type_id, before.type_id, &path)?;
                }
                None => added.push(field),
            }
        }
        self.renames(new, &added, old, &kept, path)
    }

    /// Warns about each `added` field that looks like a removed field under a new name.
    fn renames(
        &mut self,
        new: &Record,
        added: &[&Field],
        old: &Record,
        kept: &BTreeSet<&String>,
        path: &Path<'_>,
    ) -> Result<(), Undecided> {
        let removed: Vec<&Field> = old.fields.iter().filter(|field| !kept.contains(&field.name)).collect();
        // Skip fields without a default: the compatibility check already rejects them and suggests the alias.
        for field in added.iter().filter(|field| field.default.is_some()) {
            self.resolver.budget.spend(8 * removed.len())?;
            let is_only_change = added.len() == 1 && removed.len() == 1;
            let is_renamed = |before: &&&Field| {
                let same_place = new.places[&field.name] == old.places[&before.name];
                let respelled = letters(&field.name) == letters(&before.name);
                respelled || ((is_only_change || same_place) && self.hold_the_same(field, before))
            };
            if let Some(before) = removed.iter().find(is_renamed) {
                self.renamed(&before.name, &Path::Field(path, &field.name));
            }
        }
        Ok(())
    }

    /// Whether the two fields have the same type, ignoring a null branch.
    fn hold_the_same(&self, new: &Field, old: &Field) -> bool {
        let (readers, writers) = (self.resolver.readers, self.resolver.writers);
        let new = readers.branches(&new.type_id).iter().map(|&id| readers[id].simple_name());
        let old = writers.branches(&old.type_id).iter().map(|&id| writers[id].simple_name());
        new.filter(|&name| name != "null").eq(old.filter(|&name| name != "null"))
    }

    fn renamed(&mut self, old_name: &str, path: &Path<'_>) {
        let problem =
            format!("`{path}` looks like `{old_name}` renamed, but old records will read as its default");
        self.warn("FIELD_RENAMED", path, problem, &format!("give it \"aliases\": [\"{old_name}\"]"));
    }

    fn declaration(
        &mut self,
        field: &Field,
        before: Option<&Field>,
        path: &Path<'_>,
    ) -> Result<(), Undecided> {
        let budget = &mut self.resolver.budget;
        let was_invalid = match before {
            Some(before) => validate::invalid_default(self.resolver.writers, before, budget)?.is_some(),
            None => false,
        };
        let invalid = validate::invalid_default(self.resolver.readers, field, budget)?;
        if let Some(default) = invalid.filter(|_| !was_invalid) {
            let (value, expected) = (default.describe(), self.resolver.readers.describe(field.type_id));
            let problem = format!(
                "the default of `{path}` is {value}, which is not of type {expected}, so readers that need it fail"
            );
            self.warn("INVALID_DEFAULT", path, problem, "correct the default or the type");
        } else if let (Some(new), Some(old)) =
            (&field.default, before.and_then(|before| before.default.as_ref()))
            && !was_invalid
            && !same_value(new, old)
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
        let is_misplaced = |field: &Field| field.attributes.get("logicalType").is_some();
        if is_misplaced(field) && !before.is_some_and(is_misplaced) {
            let problem = format!("`logicalType` stands on the field `{path}`, where readers ignore it");
            self.warn("LOGICAL_TYPE_IGNORED", path, problem, "move it into the field's `type`");
        }
        Ok(())
    }

    fn meaning(&mut self, new: &Type, old: &Type, path: &Path<'_>) {
        let subject = path.subject();
        let (code, problem) = match (Logical::of(old), Logical::of(new)) {
            (Some(Logical::Decimal { scale: from, .. }), Some(Logical::Decimal { scale: to, .. }))
                if from != to =>
            {
                let error = if to > from { "small" } else { "large" };
                let factor = power_of_ten(from.abs_diff(to));
                let problem = format!(
                    "the scale of {subject} changes from {from} to {to}, so old amounts read {factor} times too {error}"
                );
                ("DECIMAL_SCALE_CHANGED", problem)
            }
            (
                Some(Logical::Decimal { precision: from, .. }),
                Some(Logical::Decimal { precision: to, .. }),
            ) if from != to => {
                let risk =
                    if to < from { "old amounts may not fit" } else { "new amounts may not fit old readers" };
                (
                    "DECIMAL_PRECISION_CHANGED",
                    format!("the precision of {subject} changes from {from} to {to}, so {risk}"),
                )
            }
            (from, to) => {
                let (from, to) = (meaning_of(old, from), meaning_of(new, to));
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
        self.warn(code, path, problem, ADD_A_FIELD);
    }

    fn promotion(&mut self, from: Primitive, to: Primitive, path: &Path<'_>) {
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
            format!("{} changes from {} to {}, which {risk}", path.subject(), from.keyword(), to.keyword());
        self.warn(code, path, problem, ADD_A_FIELD);
    }

    fn symbols(&mut self, new: &Enum, old: &Enum, path: &Path<'_>) {
        let missing = missing_symbols(new, old);
        if let Some(default) = &new.default
            && !missing.is_empty()
        {
            let symbols = listed(missing.into_iter());
            let problem =
                format!("{} loses {symbols}, and such old records will read as `{default}`", path.subject());
            self.warn("ENUM_SYMBOLS_REMOVED", path, problem, "keep all symbols");
        }
    }

    fn namespace(&mut self, new: &Type, old: &Type, path: &Path<'_>) {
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

    fn warn(&mut self, code: &'static str, path: &Path<'_>, problem: String, cure: &str) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(Finding::new(code, path.to_string(), problem).with_cure(cure));
        }
    }
}

/// Returns the name of the logical type, or else a primitive's Kafka Connect name (`connect.name`), which
/// Debezium uses to declare time units.
fn meaning_of(annotated: &Type, logical: Option<Logical>) -> Option<String> {
    match (logical, &annotated.shape) {
        (Some(logical), _) => Some(logical.to_string()),
        (None, Shape::Primitive(_)) => annotated.attributes.get("connect.name")?.as_str().map(shortened),
        (None, _) => None,
    }
}

/// Whether two defaults are equal. Treats `0` and `0.0` as the same value.
fn same_value(a: &Json, b: &Json) -> bool {
    match (a.as_number(), b.as_number()) {
        (Some(a), Some(b)) if a.is_integer() != b.is_integer() => a.as_f64() == b.as_f64(),
        _ => a == b,
    }
}

/// Lowercases a name and removes its underscores, so that `user_id` and `userId` compare equal.
fn letters(name: &str) -> String {
    name.replace('_', "").to_lowercase()
}

fn power_of_ten(exponent: u32) -> String {
    if exponent <= 6 { 10u32.pow(exponent).to_string() } else { format!("10^{exponent}") }
}
