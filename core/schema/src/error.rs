//! Errors for invalid schemas, and for records that cannot be decoded or encoded.

use std::error::Error;
use std::fmt;

/// A line and column in a text. Both start at 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextPosition {
    pub line: u32,
    pub column: u32,
}

impl TextPosition {
    /// The position of the first character of a text.
    pub const START: TextPosition = TextPosition { line: 1, column: 1 };
}

impl fmt::Display for TextPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// The error for a text that is not a valid schema, is not valid JSON, or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaError {
    /// A description of the error.
    pub message: String,
    /// The position of the error in the text. `None` if no single position is responsible.
    pub position: Option<TextPosition>,
}

impl SchemaError {
    /// Creates an error without a position, which applies to the entire text.
    pub fn new(message: impl Into<String>) -> SchemaError {
        SchemaError { message: message.into(), position: None }
    }

    /// Creates an error at `position` in the text.
    pub fn at(position: TextPosition, message: impl Into<String>) -> SchemaError {
        SchemaError { message: message.into(), position: Some(position) }
    }

    /// Attributes the error to the referenced schema `name`. The position moves into the message, because it
    /// does not refer to the main schema's text.
    pub fn in_reference(self, name: &str) -> SchemaError {
        SchemaError::new(format!("in the reference `{name}`: {self}"))
    }
}

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(position) => write!(f, "{position}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl Error for SchemaError {}

/// The error for bytes that are not a valid record of the schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordDecodeError {
    /// The path of the field that failed to decode, such as `items[2].price`. Empty if the error applies to the
    /// entire record.
    pub path: String,
    /// A description of the decoding error.
    pub message: String,
}

impl RecordDecodeError {
    /// Creates a decoding error that applies to the entire record.
    pub fn new(message: impl Into<String>) -> RecordDecodeError {
        RecordDecodeError::at("", message)
    }

    /// Creates a decoding error for the field at `path`.
    pub fn at(path: impl Into<String>, message: impl Into<String>) -> RecordDecodeError {
        RecordDecodeError { path: path.into(), message: message.into() }
    }
}

impl fmt::Display for RecordDecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_with_path(f, &self.path, &self.message)
    }
}

impl Error for RecordDecodeError {}

/// The error for a JSON text that is not a valid value of the schema, and so cannot be encoded as a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordEncodeError {
    /// The path of the field with the invalid value, such as `items[2].price`. Empty if the error applies to
    /// the entire value.
    pub path: String,
    /// A description of the encoding error.
    pub message: String,
}

impl RecordEncodeError {
    /// Creates an encoding error that applies to the entire value.
    pub fn new(message: impl Into<String>) -> RecordEncodeError {
        RecordEncodeError::at("", message)
    }

    /// Creates an encoding error for the field at `path`.
    pub fn at(path: impl Into<String>, message: impl Into<String>) -> RecordEncodeError {
        RecordEncodeError { path: path.into(), message: message.into() }
    }
}

impl From<SchemaError> for RecordEncodeError {
    fn from(error: SchemaError) -> RecordEncodeError {
        RecordEncodeError::new(format!("the value is not JSON: {error}"))
    }
}

impl fmt::Display for RecordEncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_with_path(f, &self.path, &self.message)
    }
}

impl Error for RecordEncodeError {}

fn write_with_path(f: &mut fmt::Formatter<'_>, path: &str, message: &str) -> fmt::Result {
    if path.is_empty() { f.write_str(message) } else { write!(f, "field `{path}`: {message}") }
}

/// The error for a string that is not the name of a schema type or compatibility level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownNameError(String);

impl UnknownNameError {
    pub(crate) fn new(category: &str, name: &str, valid_names: &[&str]) -> UnknownNameError {
        UnknownNameError(format!("`{name}` is not a {category}: use one of {}", valid_names.join(", ")))
    }
}

impl fmt::Display for UnknownNameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for UnknownNameError {}
