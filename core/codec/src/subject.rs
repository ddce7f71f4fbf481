//! Names of subjects. `:.test:orders-value` is the subject `orders-value` in the context `.test`.

use crate::Frame;
use highwater_core::batch::Header;
use highwater_core::client::producer::NewRecord;
use highwater_core::metadata::validate_topic_name;
use highwater_core::share::parse_origin;
use highwater_schema::frame::{self, RecordPart};

/// Returns the original topic of a dead letter, whose subjects apply instead of those of the dead-letter topic.
pub fn origin_topic(headers: &[Header]) -> Option<String> {
    let (origin, _) = parse_origin(headers)?;
    validate_topic_name(&origin.topic).is_ok().then_some(origin.topic)
}

/// Whether serializers use `subject`, in any context, for this part of the topic's records.
pub fn belongs_to(subject: &str, topic: &str, part: RecordPart) -> bool {
    frame::is_subject_of(split(subject).1, topic, part == RecordPart::Key)
}

/// Returns the first of `subjects` that serializers use for this part of the topic's records.
pub fn find_for_topic<'a>(subjects: &'a [String], topic: &str, part: RecordPart) -> Option<&'a String> {
    subjects.iter().find(|subject| frame::is_subject_of(subject, topic, part == RecordPart::Key))
}

/// Whether a deserializer for a schema would fail on this part, because it is not null and names no schema.
pub fn lacks_schema_id(record: &NewRecord, part: RecordPart) -> bool {
    let bytes = if part == RecordPart::Key { &record.key } else { &record.value };
    bytes.as_ref().is_some_and(|bytes| Frame::parse(part, bytes, &record.headers).is_none())
}

/// The context of a subject, such as `:.test:`, and the name within it. The default context is empty.
pub fn split(subject: &str) -> (&str, &str) {
    let Some(rest) = subject.strip_prefix(":.") else { return ("", subject) };
    match rest.find(':') {
        Some(0) => ("", &rest[1..]),
        Some(at) => subject.split_at(":.".len() + at + 1),
        None => ("", subject),
    }
}

/// Qualifies a subject that a schema of `parent` references. An unqualified subject inherits the parent's context.
pub fn referenced(parent: &str, subject: &str) -> String {
    let (own_context, name) = split(subject);
    let names_context = name.len() < subject.len();
    let context = if names_context { own_context } else { split(parent).0 };
    format!("{context}{name}")
}

/// Converts a context name, as users or `/contexts` write it, to the prefix of its subjects.
pub fn prefix_of_context(context: &str) -> String {
    match context.trim_matches(':').trim_start_matches('.') {
        "" => String::new(),
        name => format!(":.{name}:"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_stays_in_its_parents_context_unless_it_names_one() {
        for (parent, subject, meant) in [
            ("a", "b", "b"),
            (":.x:a", "b", ":.x:b"),
            (":.x:a", ":.y:b", ":.y:b"),
            (":.x:a", ":.:b", "b"),
            ("a:b", "c:d", "c:d"),
        ] {
            assert_eq!(referenced(parent, subject), meant);
        }
        assert_eq!([".", "x", ".x", ":.x:"].map(prefix_of_context), ["", ":.x:", ":.x:", ":.x:"]);
    }
}
