//! Checks the compatibility of two Protobuf schemas by the rules of Confluent Schema Registry 8.3.
//!
//! Messages are matched by name, and fields by number. Confluent's rules have gaps: they ignore groups, and the
//! type of a field that moves into or out of a oneof. This module has the same gaps, and the `warnings` module
//! covers them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::ast::Scalar;
use super::types::{Field, MessageId, MessageType, Type, Types};
use super::{OWN_FILE, ProtobufSchema};
use crate::limits::{Budget, Exhausted, FINDINGS_MAX};
use crate::{Direction, Finding};

/// Returns the reasons why `reader` cannot read records written with `writer`. `direction` determines which of
/// the two schemas the findings call old and new.
pub(super) fn findings(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
    direction: Direction,
) -> Vec<Finding> {
    let mut comparison =
        Comparison { reader: &reader.types, writer: &writer.types, direction, walk: Walk::default() };
    if reader.package != writer.package {
        comparison.package_changed(&reader.package, &writer.package);
    }
    let result = comparison.run(reader.messages_of(OWN_FILE), writer.messages_of(OWN_FILE));
    comparison.walk.finish(result)
}

/// The state of a traversal over pairs of corresponding messages in two schemas: the pairs still to compare,
/// and the findings so far. The traversal uses a queue instead of recursion, because a chain of messages that
/// refer to each other can be as long as the schema.
#[derive(Default)]
pub(super) struct Walk {
    pub budget: Budget,
    pub waiting: VecDeque<(MessageId, MessageId)>,
    seen: BTreeSet<(MessageId, MessageId)>,
    findings: Vec<Finding>,
}

impl Walk {
    pub(super) fn visit(&mut self, pair: (MessageId, MessageId)) {
        if self.seen.insert(pair) {
            self.waiting.push_back(pair);
        }
    }

    /// Marks the entry messages of two maps as visited, because the caller has already compared the maps' key
    /// and value types.
    pub(super) fn skip_entries(&mut self, first: Type, second: Type) {
        if let (Type::Message(first), Type::Message(second)) = (first, second) {
            self.seen.insert((first, second));
        }
    }

    pub(super) fn report(&mut self, code: &'static str, path: &str, problem: String, cure: String) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(Finding::new(code, path, problem).with_cure(cure));
        }
    }

    pub(super) fn finish(mut self, result: Result<(), Exhausted>) -> Vec<Finding> {
        self.findings.extend(result.err().map(Finding::from));
        self.findings
    }
}

/// An incompatible difference between the types of a field in two schemas.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum TypeChange {
    /// The field's type changes from one of scalar (or enum), map and message to another.
    Kind,
    /// The field's type changes between scalars that have different wire encodings.
    Encoding,
    /// The field's type changes to a message with a different name.
    Message,
}

/// Classifies the difference between two field types. Returns `None` if the types are wire-compatible. Message
/// types are compared by name only.
pub(super) fn type_change(first: (&Types, Type), second: (&Types, Type)) -> Option<TypeChange> {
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
        (Type::Message(one), Type::Message(other)) => {
            let is_renamed = first.0.message(one).name.local() != second.0.message(other).name.local();
            is_renamed.then_some(TypeChange::Message)
        }
        (Type::Message(_), _) | (_, Type::Message(_)) => Some(TypeChange::Kind),
        (one, other) => (encoding(one) != encoding(other)).then_some(TypeChange::Encoding),
    }
}

/// Maps a type to the scalar that represents its wire encoding. Wire-compatible types map to the same scalar.
fn encoding(of: Type) -> Scalar {
    match of {
        Type::Enum(_) | Type::Scalar(Scalar::Int32 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool) => {
            Scalar::Int64
        }
        Type::Scalar(Scalar::Sint32) => Scalar::Sint64,
        Type::Scalar(Scalar::Sfixed32) => Scalar::Fixed32,
        Type::Scalar(Scalar::Sfixed64) => Scalar::Fixed64,
        Type::Scalar(Scalar::String) | Type::Message(_) => Scalar::Bytes,
        Type::Scalar(other) => other,
    }
}

/// Returns whether the compatibility rules reject the change of label between two versions of a field. The
/// rules check only fields with a numeric encoding, and only if both labels are explicit.
pub(super) fn is_label_refused(first: &Field, second: &Field) -> bool {
    let are_written = first.label.is_some() && second.label.is_some();
    are_written && first.label != second.label && encoding(first.value_type) != Scalar::Bytes
}

/// Returns the path by which findings identify a field or oneof of `message`, such as `Ride.tip`.
pub(super) fn path(message: &MessageType, member: &str) -> String {
    format!("{}.{member}", message.name.local())
}

/// The state of one compatibility check of a reader's schema against a writer's schema.
struct Comparison<'a> {
    reader: &'a Types,
    writer: &'a Types,
    direction: Direction,
    /// The traversal of message pairs. In each pair, the reader's message is first and the writer's second.
    walk: Walk,
}

/// Returns the field of `message` with the given number, or `None` if there is no such field or it is a group.
fn plain_field(message: &MessageType, number: i32) -> Option<&Field> {
    message.field(number).filter(|field| !field.is_group)
}

impl Comparison<'_> {
    fn old_and_new<T>(&self, of_reader: T, of_writer: T) -> (T, T) {
        match self.direction {
            Direction::Backward => (of_writer, of_reader),
            Direction::Forward => (of_reader, of_writer),
        }
    }

    fn run(&mut self, readers: &[MessageId], writers: &[MessageId]) -> Result<(), Exhausted> {
        self.declared_messages(readers, writers)?;
        while let Some((reader, writer)) = self.walk.waiting.pop_front() {
            let reader = self.reader.message(reader);
            let writer = self.writer.message(writer);
            self.walk.budget.spend(reader.fields.len() + writer.fields.len() + reader.oneofs.len())?;
            self.fields_of_writer(reader, writer);
            self.fields_of_reader(reader, writer);
            self.declared_messages(&reader.nested, &writer.nested)?;
        }
        Ok(())
    }

    fn declared_messages(&mut self, readers: &[MessageId], writers: &[MessageId]) -> Result<(), Exhausted> {
        self.walk.budget.spend(1 + readers.len() + writers.len())?;
        let by_name: BTreeMap<_, _> =
            readers.iter().map(|id| (self.reader.message(*id).name.simple(), *id)).collect();
        for id in writers {
            let written = self.writer.message(*id);
            match by_name.get(written.name.simple()) {
                Some(reader) => self.walk.visit((*reader, *id)),
                None if written.is_map_entry => {}
                None => self.message_removed(written.name.local()),
            }
        }
        Ok(())
    }

    fn fields_of_writer(&mut self, reader: &MessageType, writer: &MessageType) {
        let readers_oneofs: BTreeSet<_> = reader.oneofs.iter().map(String::as_str).collect();
        for written in writer.fields.iter().filter(|field| !field.is_group) {
            let oneof = writer.oneof_of(written);
            let read = plain_field(reader, written.number);
            match (read, oneof) {
                (Some(read), _) if reader.oneof_of(read) == oneof => self.field(reader, read, written),
                (_, Some(oneof)) if readers_oneofs.contains(oneof) => {
                    self.oneof_field_removed(writer, written, oneof);
                }
                (None, None) if written.is_required() => self.required_removed(writer, written),
                _ => {}
            }
        }
    }

    fn fields_of_reader(&mut self, reader: &MessageType, writer: &MessageType) {
        // For each of the reader's oneofs: the names of its fields that the writer declares outside any oneof,
        // and whether the writer declares any of its fields inside a oneof.
        let mut origins = vec![(Vec::new(), false); reader.oneofs.len()];
        for read in reader.fields.iter().filter(|field| !field.is_group) {
            let was_in_oneof = plain_field(writer, read.number).map(|written| written.oneof.is_some());
            match (read.oneof, was_in_oneof) {
                (Some(oneof), Some(false)) => origins[oneof].0.push(read.name.as_str()),
                (Some(oneof), Some(true)) => origins[oneof].1 = true,
                (None, None | Some(true)) if read.is_required() => self.required_added(reader, read),
                _ => {}
            }
        }
        for (oneof, (moved, has_others)) in reader.oneofs.iter().zip(origins) {
            if moved.len() > 1 {
                self.moved_into_oneof("MULTIPLE_FIELDS_MOVED_TO_ONEOF", reader, oneof, &moved);
            } else if moved.len() == 1 && has_others {
                self.moved_into_oneof("FIELD_MOVED_TO_EXISTING_ONEOF", reader, oneof, &moved);
            }
        }
    }

    fn field(&mut self, reader: &MessageType, read: &Field, written: &Field) {
        let mut readers = read.value_type;
        let mut writers = written.value_type;
        let change = type_change((self.reader, readers), (self.writer, writers));
        if let Some(change) = change {
            self.type_changed(change, reader, read, written);
        } else if is_label_refused(read, written) {
            self.label_changed(reader, read, written);
        }
        if let (Some((_, read)), Some((_, written))) =
            (self.reader.map_entry(readers), self.writer.map_entry(writers))
        {
            self.walk.skip_entries(readers, writers);
            readers = read.value_type;
            writers = written.value_type;
        }
        // The schema's own messages are matched through their declarations, but imported messages are reached
        // only through fields.
        if let (None, Type::Message(readers), Type::Message(writers)) = (change, readers, writers) {
            self.walk.visit((readers, writers));
        }
    }

    fn package_changed(&mut self, readers: &str, writers: &str) {
        let (old, new) = self.old_and_new(readers, writers);
        let (problem, cure) = match (old, new) {
            ("", _) => {
                (format!("the schema gets the package `{new}`"), "leave it without a package".to_owned())
            }
            (_, "") => (format!("the schema loses its package `{old}`"), format!("keep `package {old};`")),
            _ => (format!("the package changes from `{old}` to `{new}`"), format!("keep `package {old};`")),
        };
        let problem = format!("{problem}, which renames all its messages");
        self.walk.report("PACKAGE_CHANGED", "", problem, format!("{cure}, or use a new subject"));
    }

    fn message_removed(&mut self, name: &str) {
        let (problem, cure) = match self.direction {
            Direction::Backward => (
                format!("the message `{name}` is removed, but old records may be of that type"),
                format!("keep `{name}` under its name, even if nothing uses it"),
            ),
            Direction::Forward => (
                format!("the message `{name}` is new, and old readers cannot read records of that type"),
                format!("declare `{name}` in a file of its own, and import that as a reference"),
            ),
        };
        self.walk.report("MESSAGE_REMOVED", name, problem, cure);
    }

    fn type_changed(&mut self, change: TypeChange, message: &MessageType, read: &Field, written: &Field) {
        let path = path(message, &self.old_and_new(read, written).1.name);
        let (old, new) =
            self.old_and_new(self.reader.describe(read.value_type), self.writer.describe(written.value_type));
        let (code, reason) = match change {
            TypeChange::Kind => ("FIELD_KIND_CHANGED", "which is written differently"),
            TypeChange::Encoding => ("FIELD_SCALAR_KIND_CHANGED", "which is written differently"),
            TypeChange::Message => ("FIELD_NAMED_TYPE_CHANGED", "which is another message"),
        };
        let problem =
            format!("the field `{path}` (number {}) changes from {old} to {new}, {reason}", read.number);
        self.walk.report(
            code,
            &path,
            problem,
            format!("keep {old}, or give the field a new number and reserve {}", read.number),
        );
    }

    fn label_changed(&mut self, message: &MessageType, read: &Field, written: &Field) {
        let (old, new) = self.old_and_new(read, written);
        let path = path(message, &new.name);
        let [old, new] = [old, new].map(|field| field.label.map_or("", |label| label.name()));
        let problem = format!("the field `{path}` changes from {old} to {new}");
        let cure = format!("keep it {old}, and add a field with a new number if you need one");
        self.walk.report("FIELD_NUMERIC_LABEL_CHANGED", &path, problem, cure);
    }

    fn required_added(&mut self, message: &MessageType, field: &Field) {
        let path = path(message, &field.name);
        let (problem, cure) = match self.direction {
            Direction::Backward => (
                format!("the field `{path}` is required, but old records may lack it"),
                format!("make `{}` optional", field.name),
            ),
            Direction::Forward => (
                format!("new records may lack the field `{path}`, which old readers require"),
                format!("keep `{}` as a required field", field.name),
            ),
        };
        self.walk.report("REQUIRED_FIELD_ADDED", &path, problem, cure);
    }

    fn required_removed(&mut self, message: &MessageType, field: &Field) {
        let path = path(message, &field.name);
        let (problem, cure) = match self.direction {
            Direction::Backward => (
                format!("the required field `{path}` is removed"),
                format!("keep `{}` as a required field", field.name),
            ),
            Direction::Forward => (
                format!("the new field `{path}` is required, but old readers do not know it"),
                format!("make `{}` optional", field.name),
            ),
        };
        self.walk.report("REQUIRED_FIELD_REMOVED", &path, problem, cure);
    }

    fn oneof_field_removed(&mut self, message: &MessageType, field: &Field, oneof: &str) {
        let path = path(message, &field.name);
        let (problem, cure) = match self.direction {
            Direction::Backward => (
                format!(
                    "the field `{path}` leaves the oneof `{oneof}`, which then looks unset in old records that have it"
                ),
                format!("keep `{}` in the oneof, and mark it as deprecated", field.name),
            ),
            Direction::Forward => (
                format!(
                    "the field `{path}` joins the oneof `{oneof}`, which then looks unset to old readers"
                ),
                format!("put `{}` outside of the oneof", field.name),
            ),
        };
        self.walk.report("ONEOF_FIELD_REMOVED", &path, problem, cure);
    }

    fn moved_into_oneof(&mut self, code: &'static str, message: &MessageType, oneof: &str, moved: &[&str]) {
        const NAMED_MAX: usize = 10;
        let path = path(message, oneof);
        let more = if moved.len() > NAMED_MAX { " and more" } else { "" };
        let names = format!("`{}`{more}", moved[..moved.len().min(NAMED_MAX)].join("`, `"));
        let (problem, cure) = match self.direction {
            Direction::Backward => (
                format!(
                    "the oneof `{path}` takes in {names}, so an old record with several of its fields keeps only one"
                ),
                format!("leave {names} outside, and give the oneof fields with new numbers"),
            ),
            Direction::Forward => (
                format!(
                    "the oneof `{path}` loses {names}, so old readers keep only one of its fields from a new record"
                ),
                format!("keep {names} in the oneof"),
            ),
        };
        self.walk.report(code, &path, problem, cure);
    }
}
