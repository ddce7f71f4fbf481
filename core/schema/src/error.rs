//! Why a schema or a record is refused.

use std::error::Error;
use std::fmt;

/// A place in a text. Both numbers start at 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: u32,
    pub column: u32,
}

impl Position {
    /// The first character.
    pub const START: Position = Position { line: 1, column: 1 };
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// A text is not a valid schema or not valid JSON, or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// What is wrong.
    pub message: String,
    /// Where, if one place is to blame.
    pub position: Option<Position>,
}

impl Invalid {
    /// An error of the text as a whole.
    pub fn new(message: impl Into<String>) -> Invalid {
        Invalid { message: message.into(), position: None }
    }

    /// An error at one place.
    pub fn at(position: Position, message: impl Into<String>) -> Invalid {
        Invalid { message: message.into(), position: Some(position) }
    }

    /// Blames a referenced schema. The position moves into the message, because it is not one in the main text.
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

/// Bytes are not a record of the schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecodable {
    /// The field that was being read, such as `items[2].price`. Empty for the record as a whole.
    pub path: String,
    /// What is wrong.
    pub message: String,
}

impl Undecodable {
    /// An error of the record as a whole.
    pub fn new(message: impl Into<String>) -> Undecodable {
        Undecodable::at("", message)
    }

    /// An error in one field.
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

/// A JSON text is not a value of the schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unencodable {
    /// The field with the wrong value, such as `items[2].price`. Empty for the value as a whole.
    pub path: String,
    /// What is wrong.
    pub message: String,
}

impl Unencodable {
    /// An error of the value as a whole.
    pub fn new(message: impl Into<String>) -> Unencodable {
        Unencodable::at("", message)
    }

    /// An error in one field.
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

/// A word names no schema type or no compatibility level.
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
