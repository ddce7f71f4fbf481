//! The Protobuf edition features that determine how a field is encoded. A file's options set them for all
//! fields, and a field's own options override them.

use super::ast::{OptionDecl, OptionValue};

/// The values of the edition features that affect a field's encoding. A value is `None` if no option sets that
/// feature, except that any `features` option makes `is_packed` default to `Some(true)`.
#[derive(Clone, Copy, Default)]
pub(super) struct EditionFeatures {
    pub is_implicit: Option<bool>,
    pub is_packed: Option<bool>,
    pub is_delimited: Option<bool>,
}

impl EditionFeatures {
    /// Returns these features, overridden by the `features` options among `options`.
    ///
    /// A `features` option shows that the file uses an edition, and editions pack repeated fields by default.
    /// If there is such an option and nothing has set `is_packed`, it therefore becomes `Some(true)`.
    pub(super) fn with_options(mut self, options: &[OptionDecl]) -> Self {
        for option in options.iter().filter(|option| !option.is_custom && option.name == "features") {
            let OptionValue::Map(entries) = option.expanded_value() else { continue };
            for (name, value) in entries {
                let OptionValue::Literal(literal) = value else { continue };
                match name.as_str() {
                    "field_presence" => self.is_implicit = Some(literal == "IMPLICIT"),
                    "repeated_field_encoding" => self.is_packed = Some(literal == "PACKED"),
                    "message_encoding" => self.is_delimited = Some(literal == "DELIMITED"),
                    _ => {}
                }
            }
            // Only editions have features, and editions pack repeated fields by default.
            self.is_packed.get_or_insert(true);
        }
        self
    }
}
