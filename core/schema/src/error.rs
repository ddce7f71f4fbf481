//! Errors for invalid schemas, and for records that cannot be decoded or encoded.

use std::error::Error;
use std::fmt;

/// A line and column in a text. Both start at 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: u32,
    pub column: u32,
}

impl Position {
    /// The position of the first character of a text.
    pub const START: Position = Position { line: 1, column: 1 };
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// The error for a text that is not a valid schema, is not valid JSON, or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// A description of the error.
    pub message: String,
    /// The position of the error in the text. `None` if no single position is responsible.
    pub position: Option<Position>,
}

impl Invalid {
    /// Creates an error without a position, which applies to the entire text.
    pub fn new(message: impl Into<String>) -> Invalid {
        Invalid { message: message.into(), position: None }
    }

    /// Creates an error at `position` in the text.
    pub fn at(position: Position, message: impl Into<String>) -> Invalid {
        Invalid { message: message.into(), position: Some(position) }
    }

    /// Attributes the error to the referenced schema `name`. The position moves into the message, because it
    /// does not refer to the main schema's text.
    pub fn in_reference(self, name: &str) -> Invalid {
        Invalid::new(format!("in the reference `{name}`: {self}"))
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(position) => write!(f, "{position}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl Error for Invalid {}

/// The error for bytes that are not a valid record of the schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecodable {
    /// The path of the field that failed to decode, such as `items[2].price`. Empty if the error applies to the
    /// entire record.
    pub path: String,
    /// A description of the decoding error.
    pub message: String,
}

impl Undecodable {
    /// Creates a decoding error that applies to the entire record.
    pub fn new(message: impl Into<String>) -> Undecodable {
        Undecodable::at("", message)
    }

    /// Creates a decoding error for the field at `path`.
    pub fn at(path: impl Into<String>, message: impl Into<String>) -> Undecodable {
        Undecodable { path: path.into(), message: message.into() }
    }
}

impl fmt::Display for Undecodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_with_path(f, &self.path, &self.message)
    }
}

impl Error for Undecodable {}

/// The error for a JSON text that is not a valid value of the schema, and so cannot be encoded as a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unencodable {
    /// The path of the field with the invalid value, such as `items[2].price`. Empty if the error applies to
    /// the entire value.
    pub path: String,
    /// A description of the encoding error.
    pub message: String,
}

impl Unencodable {
    /// Creates an encoding error that applies to the entire value.
    pub fn new(message: impl Into<String>) -> Unencodable {
        Unencodable::at("", message)
    }

    /// Creates an encoding error for the field at `path`.
    pub fn at(path: impl Into<String>, message: impl Into<String>) -> Unencodable {
        Unencodable { path: path.into(), message: message.into() }
    }
}

impl From<Invalid> for Unencodable {
    fn from(invalid: Invalid) -> Unencodable {
        Unencodable::new(format!("the value is not JSON: {invalid}"))
    }
}

impl fmt::Display for Unencodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_with_path(f, &self.path, &self.message)
    }
}

impl Error for Unencodable {}

fn write_with_path(f: &mut fmt::Formatter<'_>, path: &str, message: &str) -> fmt::Result {
    if path.is_empty() { f.write_str(message) } else { write!(f, "field `{path}`: {message}") }
}

/// The error for a string that is not the name of a schema type or compatibility level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownName(String);

impl UnknownName {
    pub(crate) fn new(what: &str, name: &str, known: &[&str]) -> UnknownName {
        UnknownName(format!("`{name}` is not a {what}: use one of {}", known.join(", ")))
    }
}

impl fmt::Display for UnknownName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for UnknownName {}
