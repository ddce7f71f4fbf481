//! A JSON representation that preserves the order of keys, the original text of numbers and the source position
//! of each value.
//!
//! A stored schema must match Confluent's byte for byte, so this module parses and prints like Java's Jackson.
//! `serde_json` preserves key order and number text only with features that would affect the entire workspace.

mod number;
mod parse;
mod print;

use std::cmp::Ordering;
use std::collections::BTreeMap;

pub use number::{Number, java_double, java_float};
pub use parse::{Syntax, parse, parse_with};
pub use print::write_string;

use crate::Position;

/// A JSON value with its source position. `Display` prints compact JSON. Equality ignores positions and the
/// order of keys.
#[derive(Clone, Debug)]
pub struct Json {
    pub value: Value,
    /// The position of the value's first character, or [`TextPosition::START`] if the value was not parsed from
    /// text.
    pub position: Position,
}

/// A JSON value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    Number(Number),
    String(String),
    Array(Vec<Json>),
    Object(Object),
}

impl PartialEq for Json {
    fn eq(&self, other: &Json) -> bool {
        self.value == other.value
    }
}

impl Eq for Json {}

impl From<Value> for Json {
    fn from(value: Value) -> Json {
        Json { value, position: Position::START }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Value::String(text.to_owned()).into()
    }
}

impl Json {
    /// Returns the object member named `key`. Returns `None` if the key is absent or the value is not an
    /// object.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.as_object()?.get(key)
    }

    /// Whether the value is `null`.
    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Returns the boolean, or `None` if the value has another type.
    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self.value { Some(value) } else { None }
    }

    /// Returns the number, or `None` if the value has another type.
    pub fn as_number(&self) -> Option<&Number> {
        if let Value::Number(number) = &self.value { Some(number) } else { None }
    }

    /// Returns the string, or `None` if the value has another type.
    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = &self.value { Some(text) } else { None }
    }

    /// Returns the array's items, or `None` if the value has another type.
    pub fn as_array(&self) -> Option<&[Json]> {
        if let Value::Array(items) = &self.value { Some(items) } else { None }
    }

    /// Returns the object, or `None` if the value has another type.
    pub fn as_object(&self) -> Option<&Object> {
        if let Value::Object(object) = &self.value { Some(object) } else { None }
    }

    /// Describes the value for an error message: a scalar as truncated JSON text, otherwise "an array" or "an
    /// object".
    pub fn describe(&self) -> String {
        match &self.value {
            Value::Array(_) => "an array".to_owned(),
            Value::Object(_) => "an object".to_owned(),
            Value::String(text) => Json::from(shortened(text).as_str()).to_string(),
            _ => shortened(&self.to_string()),
        }
    }

    /// Replaces every number, at any depth, with the result of `replace`.
    pub fn replace_numbers(&mut self, replace: &dyn Fn(&Number) -> Value) {
        match &mut self.value {
            Value::Number(number) => self.value = replace(number),
            Value::Array(items) => items.iter_mut().for_each(|item| item.replace_numbers(replace)),
            Value::Object(object) => object.iter_mut().for_each(|(_, value)| value.replace_numbers(replace)),
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }

    /// Sorts the keys of every object, at any depth, in [`java_order`].
    pub fn sort_keys(&mut self) {
        match &mut self.value {
            Value::Array(items) => items.iter_mut().for_each(Json::sort_keys),
            Value::Object(object) => object.sort_keys(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
}

/// Truncates user-supplied text to a length suitable for an error message.
pub fn shortened(text: &str) -> String {
    const CHARS_MAX: usize = 60;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Compares strings in the same order as Java, by UTF-16 code units.
pub fn java_order(a: &str, b: &str) -> Ordering {
    a.encode_utf16().cmp(b.encode_utf16())
}

/// The members of a JSON object, in the order in which their keys first appeared.
#[derive(Clone, Debug, Default)]
pub struct Object {
    members: Vec<(String, Json)>,
    /// Maps each key to its index in `members`. Empty while the object is small enough for a linear search.
    places: BTreeMap<String, usize>,
}

impl Object {
    const SEARCHED_MAX: usize = 16;

    fn place(&self, key: &str) -> Option<usize> {
        if self.places.is_empty() {
            self.members.iter().position(|(name, _)| name == key)
        } else {
            self.places.get(key).copied()
        }
    }

    /// Returns the value for `key`.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.place(key).map(|place| &self.members[place].1)
    }

    /// Inserts a member. As in Jackson, a duplicate key retains its original position and replaces the value.
    pub fn insert(&mut self, key: impl Into<String>, value: Json) {
        let key = key.into();
        if let Some(place) = self.place(&key) {
            self.members[place].1 = value;
            return;
        }
        self.members.push((key, value));
        if self.members.len() > Object::SEARCHED_MAX {
            for place in self.places.len()..self.members.len() {
                self.places.insert(self.members[place].0.clone(), place);
            }
        }
    }

    /// Iterates over the members in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Json)> {
        self.members.iter().map(|(key, value)| (key.as_str(), value))
    }

    /// Iterates over the members in order, with mutable values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&str, &mut Json)> {
        self.members.iter_mut().map(|(key, value)| (key.as_str(), value))
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether the object has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Sorts the keys of this object and of all nested objects in [`java_order`].
    pub fn sort_keys(&mut self) {
        let mut members = std::mem::take(self).members;
        members.sort_by(|a, b| java_order(&a.0, &b.0));
        for (key, mut value) in members {
            value.sort_keys();
            self.insert(key, value);
        }
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Object) -> bool {
        self.len() == other.len() && self.iter().all(|(key, value)| other.get(key) == Some(value))
    }
}

impl Eq for Object {}
