//! Finds the changes between two Protobuf schemas that the compatibility rules allow, but that lose values or
//! change their meaning.

use std::collections::{BTreeMap, BTreeSet};

use super::ast::{Label, Scalar};
use super::compare::{MessagePairWalk, is_label_change_rejected, member_path, type_change};
use super::types::{EnumId, LinkedField, MessageId, MessageType, TypeTable, ValueType};
use super::{OWN_FILE, ProtobufSchema};
use crate::CompatibilityFinding;
use crate::json::shortened;
use crate::limits::BudgetExhausted;

pub(super) fn findings(old: &ProtobufSchema, new: &ProtobufSchema) -> Vec<CompatibilityFinding> {
    let mut search = WarningSearch {
        old: &old.types,
        new: &new.types,
        walk: MessagePairWalk::default(),
        compared_enums: BTreeSet::new(),
    };
    let result = search.run(old.top_level_messages(OWN_FILE), new.top_level_messages(OWN_FILE));
    search.walk.finish(result)
}

struct WarningSearch<'a> {
    old: &'a TypeTable,
    new: &'a TypeTable,
    /// The traversal of message pairs. In each pair, the old schema's message is first and the new schema's
    /// second.
    walk: MessagePairWalk,
    /// The pairs of an old and a new enum that have already been compared.
    compared_enums: BTreeSet<(EnumId, EnumId)>,
}

impl WarningSearch<'_> {
    fn run(&mut self, old: &[MessageId], new: &[MessageId]) -> Result<(), BudgetExhausted> {
        self.match_declared_messages(old, new)?;
        // Compare all enums that the file declares, even unused ones: files that import this file may use them.
        for (index, enumeration) in self.new.enums.iter().enumerate() {
            if let Some(ValueType::Enum(old)) = self.old.by_name.get(&enumeration.name.full) {
                self.compare_enums(*old, EnumId(self.new.first_enum_id + index))?;
            }
        }
        while let Some((old, new)) = self.walk.pending.pop_front() {
            let old = self.old.message(old);
            let new = self.new.message(new);
            self.walk.budget.spend(old.fields.len() + new.fields.len())?;
            self.compare_fields(old, new)?;
            self.check_merged_oneofs(old, new);
            self.match_declared_messages(&old.nested, &new.nested)?;
        }
        Ok(())
    }

    fn match_declared_messages(
        &mut self,
        old: &[MessageId],
        new: &[MessageId],
    ) -> Result<(), BudgetExhausted> {
        self.walk.budget.spend(1 + old.len() + new.len())?;
        // Only descriptors declare map entry messages, so exclude those when numbering the messages.
        let old = old.iter().filter(|id| !self.old.message(**id).is_map_entry).enumerate();
        let old: BTreeMap<_, _> =
            old.map(|(index, id)| (self.old.message(*id).name.simple(), (index, *id))).collect();
        let mut moved = None;
        for (index, id) in new.iter().filter(|id| !self.new.message(**id).is_map_entry).enumerate() {
            let name = &self.new.message(*id).name;
            let Some(&(old_index, old_id)) = old.get(name.simple()) else { continue };
            self.walk.enqueue((old_id, *id));
            if old_index != index && moved.is_none() {
                moved = Some((name.local(), old_index, index));
            }
        }
        if let Some((name, old_index, index)) = moved {
            let problem = format!(
                "the message `{name}` moves from index {old_index} to {index}, so a producer that has the old file \
                 and uses the latest version labels its records as another message"
            );
            self.walk.report(
                "MESSAGE_MOVED",
                name,
                problem,
                "keep the order, and add new messages at the end".into(),
            );
        }
        Ok(())
    }

    fn compare_fields(&mut self, old: &MessageType, new: &MessageType) -> Result<(), BudgetExhausted> {
        let old_numbers: BTreeMap<_, _> =
            old.fields.iter().map(|field| (&field.name, field.number)).collect();
        for field in &new.fields {
            let LinkedField { name, number, .. } = field;
            let path = member_path(new, name);
            let old_field = old.field(*number);
            self.walk.budget.spend(old.reserved.len())?;
            if let Some(old_number) = old_numbers.get(name).filter(|old_number| *old_number != number) {
                let problem = format!(
                    "the field `{path}` changes its number from {old_number} to {number}, so it loses its values in old records"
                );
                self.walk.report(
                    "FIELD_NUMBER_CHANGED",
                    &path,
                    problem,
                    format!("keep the number {old_number}"),
                );
            } else if let Some(old_field) = old_field.filter(|old_field| old_field.name != *name) {
                let problem = format!(
                    "the field `{path}` has the number {number} of `{}`, and gets its values from old records",
                    old_field.name
                );
                let remedy = format!("unless it is only renamed, give it a new number and reserve {number}");
                self.walk.report("FIELD_NAME_CHANGED", &path, problem, remedy);
            } else if old_field.is_none()
                && old.reserved.iter().any(|range| (range.first..=range.last()).contains(number))
            {
                let problem = format!(
                    "the field `{path}` has the reserved number {number}, and gets the values of a removed field from old records"
                );
                self.walk.report(
                    "RESERVED_NUMBER_USED",
                    &path,
                    problem,
                    "give it a number that no field has had".into(),
                );
            }
            if let Some(old_field) = old_field {
                let is_checked_by_rules =
                    old.oneof_of(old_field) == new.oneof_of(field) && !old_field.is_group && !field.is_group;
                self.compare_field(&path, old_field, field, is_checked_by_rules)?;
            }
        }
        Ok(())
    }

    /// Reports the harmful changes between two versions of a field. `is_checked_by_rules` is `true` if the
    /// compatibility check also examines this field; changes which that check rejects then need no warning.
    fn compare_field(
        &mut self,
        path: &str,
        old: &LinkedField,
        new: &LinkedField,
        is_checked_by_rules: bool,
    ) -> Result<(), BudgetExhausted> {
        let change = type_change((self.old, old.value_type), (self.new, new.value_type));
        let is_map = self.new.map_entry(new.value_type).is_some();
        let changes_framing = old.is_delimited != new.is_delimited && !is_map;
        if change.is_some() || changes_framing {
            let is_rejected = is_checked_by_rules && change.is_some();
            if !is_rejected {
                let describe = |types: &TypeTable, field: &LinkedField| {
                    format!(
                        "{}{}",
                        if field.is_delimited { "the group " } else { "" },
                        types.describe(field.value_type)
                    )
                };
                let problem = format!(
                    "the field `{path}` changes from {} to {}, so its values in old records are lost or misread",
                    describe(self.old, old),
                    describe(self.new, new)
                );
                self.walk.report("FIELD_TYPE_CHANGED", path, problem, new_number_remedy(new));
            }
            return Ok(());
        }
        if let (Some(old_entry), Some(new_entry)) =
            (self.old.map_entry(old.value_type), self.new.map_entry(new.value_type))
        {
            self.compare_value_types(path, new, old_entry.0.value_type, new_entry.0.value_type)?;
            return self.compare_value_types(path, new, old_entry.1.value_type, new_entry.1.value_type);
        }
        if !(is_checked_by_rules && is_label_change_rejected(old, new)) {
            self.compare_labels(path, old, new);
        }
        if old.default != new.default {
            let [old, new] = [old, new].map(|field| {
                field.default.as_deref().map_or("none".into(), |text| format!("`{}`", shortened(text)))
            });
            let problem = format!(
                "the default of `{path}` changes from {old} to {new}, also for old records that lack the field"
            );
            self.walk.report("FIELD_DEFAULT_CHANGED", path, problem, "keep the default".into());
        }
        self.compare_value_types(path, new, old.value_type, new.value_type)
    }

    fn compare_labels(&mut self, path: &str, old: &LinkedField, new: &LinkedField) {
        let (code, problem, remedy) = if old.is_repeated() && !new.is_repeated() {
            let effect =
                if old.is_packed { "old records lose its values" } else { "old records keep only one value" };
            (
                "FIELD_NO_LONGER_REPEATED",
                format!("is no longer repeated, so {effect}"),
                new_number_remedy(new),
            )
        } else if !old.is_repeated() && new.is_repeated() {
            let effect =
                if new.is_packed { "old readers lose its values" } else { "old readers keep only one value" };
            ("FIELD_NOW_REPEATED", format!("becomes repeated, so {effect}"), new_number_remedy(new))
        } else if !old.is_required() && new.is_required() {
            (
                "FIELD_NOW_REQUIRED",
                "becomes required, so old records that lack it cannot be read".into(),
                "keep it optional".into(),
            )
        } else if old.is_required() && !new.is_required() {
            (
                "FIELD_NO_LONGER_REQUIRED",
                "is no longer required, so old readers refuse new records that lack it".into(),
                "keep it required".into(),
            )
        } else if old.label == Some(Label::Optional) && new.omits_zero {
            (
                "FIELD_PRESENCE_LOST",
                "is no longer optional, so readers cannot tell an empty value from none".into(),
                "keep it optional".into(),
            )
        } else {
            return;
        };
        self.walk.report(code, path, format!("the field `{path}` {problem}"), remedy);
    }

    /// Compares two wire-compatible field types, and warns if old values can be lost or misread. Two message
    /// types are queued for a later comparison instead.
    fn compare_value_types(
        &mut self,
        path: &str,
        field: &LinkedField,
        old: ValueType,
        new: ValueType,
    ) -> Result<(), BudgetExhausted> {
        let (code, effect) = match (old, new) {
            (ValueType::Message(old), ValueType::Message(new)) => {
                self.walk.enqueue((old, new));
                return Ok(());
            }
            (ValueType::Enum(old), ValueType::Enum(new)) => return self.compare_enums(old, new),
            (ValueType::Scalar(Scalar::Bytes), ValueType::Scalar(Scalar::String)) => {
                ("FIELD_BYTES_TO_STRING", "old records whose bytes are not UTF-8 cannot be read")
            }
            _ => {
                let (Some(written_range), Some(readable_range)) = (self.written_bounds(old), bounds(new))
                else {
                    return Ok(());
                };
                if written_range.0 < 0 && readable_range.0 == 0 && readable_range.1 > 1 {
                    ("FIELD_SIGN_LOST", "negative values in old records turn into large ones")
                } else if written_range.0 < readable_range.0 || written_range.1 > readable_range.1 {
                    ("FIELD_NARROWED", "values in old records that do not fit are read as other values")
                } else {
                    return Ok(());
                }
            }
        };
        let [old, new] = [self.old.describe(old), self.new.describe(new)];
        let problem = format!("the field `{path}` changes from {old} to {new}, so {effect}");
        self.walk.report(code, path, problem, format!("keep {old}, or {}", new_number_remedy(field)));
        Ok(())
    }

    /// Returns the minimum and maximum value that a writer with the old schema could write for `value_type`, or
    /// `None` if the type is not an integer, a boolean or an enum with at least one value.
    fn written_bounds(&self, value_type: ValueType) -> Option<(i128, i128)> {
        let ValueType::Enum(id) = value_type else { return bounds(value_type) };
        let values = &self.old.enumeration(id).values;
        Some((values.first()?.0.into(), values.last()?.0.into()))
    }

    fn compare_enums(&mut self, old: EnumId, new: EnumId) -> Result<(), BudgetExhausted> {
        if !self.compared_enums.insert((old, new)) {
            return Ok(());
        }
        let old = self.old.enumeration(old);
        let new = self.new.enumeration(new);
        self.walk.budget.spend(old.values.len() + new.values.len())?;
        let new_numbers: BTreeMap<_, _> = new.values.iter().map(|(number, name)| (name, number)).collect();
        for (number, name) in &old.values {
            let (code, problem, remedy) = match (new_numbers.get(name), new.name_of(*number)) {
                (Some(same), _) if *same == number => continue,
                (Some(other), _) => (
                    "ENUM_CONST_NUMBER_CHANGED",
                    format!(
                        "changes its number from {number} to {other}, so old records change their meaning"
                    ),
                    format!("keep the number {number}"),
                ),
                // Only an alias was removed; the number keeps its canonical name.
                (None, Some(other)) if old.name_of(*number) == Some(other) => continue,
                (None, Some(other)) => (
                    "ENUM_CONST_CHANGED",
                    format!("gives its number {number} to `{other}`, which old records then hold"),
                    format!("unless it is only renamed, give `{other}` a new number"),
                ),
                (None, None) => (
                    "ENUM_CONST_REMOVED",
                    format!("is removed, so old records hold the number {number} without a name"),
                    "keep it, and mark it as deprecated".to_owned(),
                ),
            };
            let path = format!("{}.{name}", new.name.local());
            self.walk.report(code, &path, format!("the value `{path}` {problem}"), remedy);
        }
        Ok(())
    }

    /// Warns about each new oneof that combines fields of several old oneofs, because old records can have more
    /// than one of those fields set.
    fn check_merged_oneofs(&mut self, old: &MessageType, new: &MessageType) {
        let mut origins: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for field in &new.fields {
            let origin = old.field(field.number).and_then(|old_field| old.oneof_of(old_field));
            if let (Some(oneof), Some(origin)) = (new.oneof_of(field), origin) {
                origins.entry(oneof).or_default().insert(origin);
            }
        }
        for (oneof, _) in origins.iter().filter(|(_, origins)| origins.len() > 1) {
            let path = member_path(new, oneof);
            let problem = format!(
                "the oneof `{path}` joins fields of several oneofs, so old records keep only one of them"
            );
            self.walk.report("ONEOFS_JOINED", &path, problem, "keep the oneofs apart".into());
        }
    }
}

fn bounds(value_type: ValueType) -> Option<(i128, i128)> {
    match value_type {
        ValueType::Scalar(Scalar::Bool) => Some((0, 1)),
        ValueType::Scalar(scalar) => scalar.bounds(),
        ValueType::Enum(_) => Scalar::Int32.bounds(),
        ValueType::Message(_) => None,
    }
}

fn new_number_remedy(field: &LinkedField) -> String {
    format!("give the field a new number and reserve {}", field.number)
}
