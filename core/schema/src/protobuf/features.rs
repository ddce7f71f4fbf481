//! The features of an edition that decide how a field is written. A file sets them for all fields, and a field for itself.

use super::ast::{Setting, Value};

/// `None` where nothing is set.
#[derive(Clone, Copy, Default)]
pub(super) struct Features {
    pub is_implicit: Option<bool>,
    pub is_packed: Option<bool>,
    pub is_delimited: Option<bool>,
}

impl Features {
    /// The same, with what these options set.
    pub(super) fn with(mut self, options: &[Setting]) -> Self {
        for option in options.iter().filter(|option| !option.is_custom && option.name == "features") {
            let Value::Map(entries) = option.whole_value() else { continue };
            for (name, value) in entries {
                let Value::Word(word) = value else { continue };
                match name.as_str() {
                    "field_presence" => self.is_implicit = Some(word == "IMPLICIT"),
                    "repeated_field_encoding" => self.is_packed = Some(word == "PACKED"),
                    "message_encoding" => self.is_delimited = Some(word == "DELIMITED"),
                    _ => {}
                }
            }
            // Only editions have features, and they pack unless told otherwise.
            self.is_packed.get_or_insert(true);
        }
        self
    }
}
