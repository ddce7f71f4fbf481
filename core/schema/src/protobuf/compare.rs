//! Checks the compatibility of two Protobuf schemas by the rules of Confluent Schema Registry 8.3.
//!
//! Messages are matched by name, and fields by number. Confluent's rules have gaps: they ignore groups, and the
//! type of a field that moves into or out of a oneof. This module has the same gaps, and the `warnings` module
//! covers them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::ast::Scalar;
use super::types::{LinkedField, MessageId, MessageType, TypeTable, ValueType};
use super::{OWN_FILE, ProtobufSchema};
use crate::limits::{BudgetExhausted, FINDINGS_MAX, WorkBudget};
use crate::{CompatibilityDirection, CompatibilityFinding};

/// Returns the reasons why `reader` cannot read records written with `writer`. `direction` determines which of
/// the two schemas the findings call old and new.
pub(super) fn findings(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
    direction: CompatibilityDirection,
) -> Vec<CompatibilityFinding> {
    let mut comparison = ProtoComparison {
        reader: &reader.types,
        writer: &writer.types,
        direction,
        walk: MessagePairWalk::default(),
    };
    if reader.package != writer.package {
        comparison.report_package_changed(&reader.package, &writer.package);
    }
    let result = comparison.run(reader.top_level_messages(OWN_FILE), writer.top_level_messages(OWN_FILE));
    comparison.walk.finish(result)
}

/// The state of a traversal over pairs of corresponding messages in two schemas: the pairs still to compare,
/// and the findings so far. The traversal uses a queue instead of recursion, because a chain of messages that
/// refer to each other can be as long as the schema.
#[derive(Default)]
pub(super) struct MessagePairWalk {
    pub budget: WorkBudget,
    pub pending: VecDeque<(MessageId, MessageId)>,
    seen: BTreeSet<(MessageId, MessageId)>,
    findings: Vec<CompatibilityFinding>,
}

impl MessagePairWalk {
    pub(super) fn enqueue(&mut self, pair: (MessageId, MessageId)) {
        if self.seen.insert(pair) {
            self.pending.push_back(pair);
        }
    }

    /// Marks the entry messages of two map fields as visited, so that the traversal does not compare them: the
    /// caller has already compared the maps' key and value types. Does nothing unless both types are messages.
    pub(super) fn skip_map_entries(&mut self, first: ValueType, second: ValueType) {
        if let (ValueType::Message(first), ValueType::Message(second)) = (first, second) {
            self.seen.insert((first, second));
        }
    }

    pub(super) fn report(&mut self, code: &'static str, path: &str, problem: String, remedy: String) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(CompatibilityFinding::new(code, path, problem).with_remedy(remedy));
        }
    }

    pub(super) fn finish(mut self, result: Result<(), BudgetExhausted>) -> Vec<CompatibilityFinding> {
        self.findings.extend(result.err().map(CompatibilityFinding::from));
        self.findings
    }
}

/// An incompatible difference between the types of a field in two schemas.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum TypeChange {
    /// The field's type changes from one category to another. The three categories are maps, messages and
    /// scalars, and enums count as scalars.
    Kind,
    /// The field's type changes between scalars that have different wire encodings.
    Encoding,
    /// The field's type changes to a message with a different name.
    Message,
}

/// Classifies the difference between two field types. Returns `None` if the compatibility rules accept it. Maps
/// are compared by their key and value types, messages only by their names without the package, and scalars by
/// `canonical_scalar`.
pub(super) fn type_change(
    first: (&TypeTable, ValueType),
    second: (&TypeTable, ValueType),
) -> Option<TypeChange> {
    match (first.0.map_entry(first.1), second.0.map_entry(second.1)) {
        // The linker rejects a map whose value is a map, so this recursion is at most one level deep.
        (Some((first_key, first_value)), Some((second_key, second_value))) => {
            return type_change((first.0, first_key.value_type), (second.0, second_key.value_type)).or_else(
                || type_change((first.0, first_value.value_type), (second.0, second_value.value_type)),
            );
        }
        (Some(_), None) | (None, Some(_)) => return Some(TypeChange::Kind),
        (None, None) => {}
    }
    match (first.1, second.1) {
        (ValueType::Message(first_type), ValueType::Message(second_type)) => {
            let is_renamed =
                first.0.message(first_type).name.local() != second.0.message(second_type).name.local();
            is_renamed.then_some(TypeChange::Message)
        }
        (ValueType::Message(_), _) | (_, ValueType::Message(_)) => Some(TypeChange::Kind),
        (first_type, second_type) => {
            (canonical_scalar(first_type) != canonical_scalar(second_type)).then_some(TypeChange::Encoding)
        }
    }
}

/// Maps a type to the scalar that represents its wire encoding. Wire-compatible scalars and enums map to the
/// same scalar. Strings and messages map to `Bytes`.
fn canonical_scalar(value_type: ValueType) -> Scalar {
    match value_type {
        ValueType::Enum(_)
        | ValueType::Scalar(Scalar::Int32 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool) => Scalar::Int64,
        ValueType::Scalar(Scalar::Sint32) => Scalar::Sint64,
        ValueType::Scalar(Scalar::Sfixed32) => Scalar::Fixed32,
        ValueType::Scalar(Scalar::Sfixed64) => Scalar::Fixed64,
        ValueType::Scalar(Scalar::String) | ValueType::Message(_) => Scalar::Bytes,
        ValueType::Scalar(other) => other,
    }
}

/// Returns whether the compatibility rules reject the change of label (`optional`, `required` or `repeated`)
/// between two versions of a field. They do if both versions have a label, the labels differ, and the type of
/// `first` is a number, boolean or enum.
pub(super) fn is_label_change_rejected(first: &LinkedField, second: &LinkedField) -> bool {
    let are_explicit = first.label.is_some() && second.label.is_some();
    are_explicit && first.label != second.label && canonical_scalar(first.value_type) != Scalar::Bytes
}

/// Returns the path by which findings identify a field or oneof of `message`, such as `Ride.tip`.
pub(super) fn member_path(message: &MessageType, member: &str) -> String {
    format!("{}.{member}", message.name.local())
}

/// The state of one compatibility check of a reader's schema against a writer's schema.
struct ProtoComparison<'a> {
    reader: &'a TypeTable,
    writer: &'a TypeTable,
    direction: CompatibilityDirection,
    /// The traversal of message pairs. In each pair, the reader's message is first and the writer's second.
    walk: MessagePairWalk,
}

/// Returns the field of `message` with the given number, or `None` if there is no such field or it is a group.
fn non_group_field(message: &MessageType, number: i32) -> Option<&LinkedField> {
    message.field(number).filter(|field| !field.is_group)
}

impl ProtoComparison<'_> {
    fn old_and_new<T>(&self, reader_value: T, writer_value: T) -> (T, T) {
        match self.direction {
            CompatibilityDirection::Backward => (writer_value, reader_value),
            CompatibilityDirection::Forward => (reader_value, writer_value),
        }
    }

    fn run(&mut self, readers: &[MessageId], writers: &[MessageId]) -> Result<(), BudgetExhausted> {
        self.match_declared_messages(readers, writers)?;
        while let Some((reader, writer)) = self.walk.pending.pop_front() {
            let reader = self.reader.message(reader);
            let writer = self.writer.message(writer);
            self.walk.budget.spend(reader.fields.len() + writer.fields.len() + reader.oneofs.len())?;
            self.check_writer_fields(reader, writer);
            self.check_reader_fields(reader, writer);
            self.match_declared_messages(&reader.nested, &writer.nested)?;
        }
        Ok(())
    }

    fn match_declared_messages(
        &mut self,
        readers: &[MessageId],
        writers: &[MessageId],
    ) -> Result<(), BudgetExhausted> {
        self.walk.budget.spend(1 + readers.len() + writers.len())?;
        let by_name: BTreeMap<_, _> =
            readers.iter().map(|id| (self.reader.message(*id).name.simple(), *id)).collect();
        for id in writers {
            let writer_message = self.writer.message(*id);
            match by_name.get(writer_message.name.simple()) {
                Some(reader) => self.walk.enqueue((*reader, *id)),
                None if writer_message.is_map_entry => {}
                None => self.report_message_removed(writer_message.name.local()),
            }
        }
        Ok(())
    }

    fn check_writer_fields(&mut self, reader: &MessageType, writer: &MessageType) {
        let reader_oneofs: BTreeSet<_> = reader.oneofs.iter().map(String::as_str).collect();
        for writer_field in writer.fields.iter().filter(|field| !field.is_group) {
            let oneof = writer.oneof_of(writer_field);
            let reader_field = non_group_field(reader, writer_field.number);
            match (reader_field, oneof) {
                (Some(reader_field), _) if reader.oneof_of(reader_field) == oneof => {
                    self.compare_field(reader, reader_field, writer_field);
                }
                (_, Some(oneof)) if reader_oneofs.contains(oneof) => {
                    self.report_oneof_field_removed(writer, writer_field, oneof);
                }
                (None, None) if writer_field.is_required() => {
                    self.report_required_removed(writer, writer_field);
                }
                _ => {}
            }
        }
    }

    fn check_reader_fields(&mut self, reader: &MessageType, writer: &MessageType) {
        // For each of the reader's oneofs: the names of its fields that the writer declares outside any oneof,
        // and whether the writer declares any of its fields inside a oneof.
        let mut origins = vec![(Vec::new(), false); reader.oneofs.len()];
        for reader_field in reader.fields.iter().filter(|field| !field.is_group) {
            let was_in_oneof =
                non_group_field(writer, reader_field.number).map(|writer_field| writer_field.oneof.is_some());
            match (reader_field.oneof, was_in_oneof) {
                (Some(oneof), Some(false)) => origins[oneof].0.push(reader_field.name.as_str()),
                (Some(oneof), Some(true)) => origins[oneof].1 = true,
                (None, None | Some(true)) if reader_field.is_required() => {
                    self.report_required_added(reader, reader_field);
                }
                _ => {}
            }
        }
        for (oneof, (moved, has_others)) in reader.oneofs.iter().zip(origins) {
            if moved.len() > 1 {
                self.report_moved_into_oneof("MULTIPLE_FIELDS_MOVED_TO_ONEOF", reader, oneof, &moved);
            } else if moved.len() == 1 && has_others {
                self.report_moved_into_oneof("FIELD_MOVED_TO_EXISTING_ONEOF", reader, oneof, &moved);
            }
        }
    }

    fn compare_field(
        &mut self,
        reader: &MessageType,
        reader_field: &LinkedField,
        writer_field: &LinkedField,
    ) {
        let mut reader_type = reader_field.value_type;
        let mut writer_type = writer_field.value_type;
        let change = type_change((self.reader, reader_type), (self.writer, writer_type));
        if let Some(change) = change {
            self.report_type_changed(change, reader, reader_field, writer_field);
        } else if is_label_change_rejected(reader_field, writer_field) {
            self.report_label_changed(reader, reader_field, writer_field);
        }
        if let (Some((_, reader_field)), Some((_, writer_field))) =
            (self.reader.map_entry(reader_type), self.writer.map_entry(writer_type))
        {
            self.walk.skip_map_entries(reader_type, writer_type);
            reader_type = reader_field.value_type;
            writer_type = writer_field.value_type;
        }
        // The schema's own messages are matched through their declarations, but imported messages are reached
        // only through fields.
        if let (None, ValueType::Message(reader_type), ValueType::Message(writer_type)) =
            (change, reader_type, writer_type)
        {
            self.walk.enqueue((reader_type, writer_type));
        }
    }

    fn report_package_changed(&mut self, reader_package: &str, writer_package: &str) {
        let (old, new) = self.old_and_new(reader_package, writer_package);
        let (problem, remedy) = match (old, new) {
            ("", _) => {
                (format!("the schema gets the package `{new}`"), "leave it without a package".to_owned())
            }
            (_, "") => (format!("the schema loses its package `{old}`"), format!("keep `package {old};`")),
            _ => (format!("the package changes from `{old}` to `{new}`"), format!("keep `package {old};`")),
        };
        let problem = format!("{problem}, which renames all its messages");
        self.walk.report("PACKAGE_CHANGED", "", problem, format!("{remedy}, or use a new subject"));
    }

    fn report_message_removed(&mut self, name: &str) {
        let (problem, remedy) = match self.direction {
            CompatibilityDirection::Backward => (
                format!("the message `{name}` is removed, but old records may be of that type"),
                format!("keep `{name}` under its name, even if nothing uses it"),
            ),
            CompatibilityDirection::Forward => (
                format!("the message `{name}` is new, and old readers cannot read records of that type"),
                format!("declare `{name}` in a file of its own, and import that as a reference"),
            ),
        };
        self.walk.report("MESSAGE_REMOVED", name, problem, remedy);
    }

    fn report_type_changed(
        &mut self,
        change: TypeChange,
        message: &MessageType,
        reader_field: &LinkedField,
        writer_field: &LinkedField,
    ) {
        let path = member_path(message, &self.old_and_new(reader_field, writer_field).1.name);
        let (old, new) = self.old_and_new(
            self.reader.describe(reader_field.value_type),
            self.writer.describe(writer_field.value_type),
        );
        let (code, reason) = match change {
            TypeChange::Kind => ("FIELD_KIND_CHANGED", "which is written differently"),
            TypeChange::Encoding => ("FIELD_SCALAR_KIND_CHANGED", "which is written differently"),
            TypeChange::Message => ("FIELD_NAMED_TYPE_CHANGED", "which is another message"),
        };
        let problem = format!(
            "the field `{path}` (number {}) changes from {old} to {new}, {reason}",
            reader_field.number
        );
        self.walk.report(
            code,
            &path,
            problem,
            format!("keep {old}, or give the field a new number and reserve {}", reader_field.number),
        );
    }

    fn report_label_changed(
        &mut self,
        message: &MessageType,
        reader_field: &LinkedField,
        writer_field: &LinkedField,
    ) {
        let (old, new) = self.old_and_new(reader_field, writer_field);
        let path = member_path(message, &new.name);
        let [old, new] = [old, new].map(|field| field.label.map_or("", |label| label.name()));
        let problem = format!("the field `{path}` changes from {old} to {new}");
        let remedy = format!("keep it {old}, and add a field with a new number if you need one");
        self.walk.report("FIELD_NUMERIC_LABEL_CHANGED", &path, problem, remedy);
    }

    fn report_required_added(&mut self, message: &MessageType, field: &LinkedField) {
        let path = member_path(message, &field.name);
        let (problem, remedy) = match self.direction {
            CompatibilityDirection::Backward => (
                format!("the field `{path}` is required, but old records may lack it"),
                format!("make `{}` optional", field.name),
            ),
            CompatibilityDirection::Forward => (
                format!("new records may lack the field `{path}`, which old readers require"),
                format!("keep `{}` as a required field", field.name),
            ),
        };
        self.walk.report("REQUIRED_FIELD_ADDED", &path, problem, remedy);
    }

    fn report_required_removed(&mut self, message: &MessageType, field: &LinkedField) {
        let path = member_path(message, &field.name);
        let (problem, remedy) = match self.direction {
            CompatibilityDirection::Backward => (
                format!("the required field `{path}` is removed"),
                format!("keep `{}` as a required field", field.name),
            ),
            CompatibilityDirection::Forward => (
                format!("the new field `{path}` is required, but old readers do not know it"),
                format!("make `{}` optional", field.name),
            ),
        };
        self.walk.report("REQUIRED_FIELD_REMOVED", &path, problem, remedy);
    }

    fn report_oneof_field_removed(&mut self, message: &MessageType, field: &LinkedField, oneof: &str) {
        let path = member_path(message, &field.name);
        let (problem, remedy) = match self.direction {
            CompatibilityDirection::Backward => (
                format!(
                    "the field `{path}` leaves the oneof `{oneof}`, which then looks unset in old records that have it"
                ),
                format!("keep `{}` in the oneof, and mark it as deprecated", field.name),
            ),
            CompatibilityDirection::Forward => (
                format!(
                    "the field `{path}` joins the oneof `{oneof}`, which then looks unset to old readers"
                ),
                format!("put `{}` outside of the oneof", field.name),
            ),
        };
        self.walk.report("ONEOF_FIELD_REMOVED", &path, problem, remedy);
    }

    fn report_moved_into_oneof(
        &mut self,
        code: &'static str,
        message: &MessageType,
        oneof: &str,
        moved: &[&str],
    ) {
        const LISTED_NAMES_MAX: usize = 10;
        let path = member_path(message, oneof);
        let more = if moved.len() > LISTED_NAMES_MAX { " and more" } else { "" };
        let names = format!("`{}`{more}", moved[..moved.len().min(LISTED_NAMES_MAX)].join("`, `"));
        let (problem, remedy) = match self.direction {
            CompatibilityDirection::Backward => (
                format!(
                    "the oneof `{path}` takes in {names}, so an old record with several of its fields keeps only one"
                ),
                format!("leave {names} outside, and give the oneof fields with new numbers"),
            ),
            CompatibilityDirection::Forward => (
                format!(
                    "the oneof `{path}` loses {names}, so old readers keep only one of its fields from a new record"
                ),
                format!("keep {names} in the oneof"),
            ),
        };
        self.walk.report(code, &path, problem, remedy);
    }
}
