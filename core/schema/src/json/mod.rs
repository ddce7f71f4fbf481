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

pub use number::{JsonNumber, java_double, java_float};
pub use parse::{SyntaxExtensions, parse, parse_with};
pub use print::write_string;

use crate::TextPosition;

/// A JSON value with its source position. `Display` prints compact JSON. Equality ignores positions and the
/// order of keys.
#[derive(Clone, Debug)]
pub struct Json {
    pub value: JsonValue,
    /// The position of the value's first character, or [`TextPosition::START`] if the value was not parsed from
    /// text.
    pub position: TextPosition,
}

/// A JSON value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JsonValue {
    /// The JSON literal `null`.
    Null,
    /// The JSON literal `true` or `false`.
    Bool(bool),
    Number(JsonNumber),
    String(String),
    Array(Vec<Json>),
    Object(JsonObject),
}

impl PartialEq for Json {
    fn eq(&self, other: &Json) -> bool {
        self.value == other.value
    }
}

impl Eq for Json {}

impl From<JsonValue> for Json {
    fn from(value: JsonValue) -> Json {
        Json { value, position: TextPosition::START }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        JsonValue::String(text.to_owned()).into()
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
        matches!(self.value, JsonValue::Null)
    }

    /// Returns the boolean, or `None` if the value has another type.
    pub fn as_bool(&self) -> Option<bool> {
        if let JsonValue::Bool(value) = self.value { Some(value) } else { None }
    }

    /// Returns the number, or `None` if the value has another type.
    pub fn as_number(&self) -> Option<&JsonNumber> {
        if let JsonValue::Number(number) = &self.value { Some(number) } else { None }
    }

    /// Returns the string, or `None` if the value has another type.
    pub fn as_str(&self) -> Option<&str> {
        if let JsonValue::String(text) = &self.value { Some(text) } else { None }
    }

    /// Returns the array's items, or `None` if the value has another type.
    pub fn as_array(&self) -> Option<&[Json]> {
        if let JsonValue::Array(items) = &self.value { Some(items) } else { None }
    }

    /// Returns the object, or `None` if the value has another type.
    pub fn as_object(&self) -> Option<&JsonObject> {
        if let JsonValue::Object(object) = &self.value { Some(object) } else { None }
    }

    /// Describes the value for an error message: a scalar as truncated JSON text, otherwise "an array" or "an
    /// object".
    pub fn describe(&self) -> String {
        match &self.value {
            JsonValue::Array(_) => "an array".to_owned(),
            JsonValue::Object(_) => "an object".to_owned(),
            JsonValue::String(text) => Json::from(shortened(text).as_str()).to_string(),
            _ => shortened(&self.to_string()),
        }
    }

    /// Replaces every number in this JSON value, at any depth, with the result of `replace`.
    pub fn replace_numbers(&mut self, replace: &dyn Fn(&JsonNumber) -> JsonValue) {
        match &mut self.value {
            JsonValue::Number(number) => self.value = replace(number),
            JsonValue::Array(items) => items.iter_mut().for_each(|item| item.replace_numbers(replace)),
            JsonValue::Object(object) => {
                object.iter_mut().for_each(|(_, value)| value.replace_numbers(replace));
            }
            JsonValue::Null | JsonValue::Bool(_) | JsonValue::String(_) => {}
        }
    }

    /// Sorts the keys of every object, at any depth, by UTF-16 code units as Java does ([`java_order`]).
    pub fn sort_keys(&mut self) {
        match &mut self.value {
            JsonValue::Array(items) => items.iter_mut().for_each(Json::sort_keys),
            JsonValue::Object(object) => object.sort_keys(),
            JsonValue::Null | JsonValue::Bool(_) | JsonValue::Number(_) | JsonValue::String(_) => {}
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
pub struct JsonObject {
    members: Vec<(String, Json)>,
    /// Maps each key to its index in `members`. Empty while the object is small enough for a linear search.
    indexes: BTreeMap<String, usize>,
}

impl JsonObject {
    const LINEAR_SEARCH_MAX: usize = 16;

    fn index_of(&self, key: &str) -> Option<usize> {
        if self.indexes.is_empty() {
            self.members.iter().position(|(name, _)| name == key)
        } else {
            self.indexes.get(key).copied()
        }
    }

    /// Returns the value of the object's member `key`, or `None` if there is no such member.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.index_of(key).map(|index| &self.members[index].1)
    }

    /// Inserts a member at the end of the object. If `key` is already present, replaces its value and keeps its
    /// position, as Java's Jackson library does.
    pub fn insert(&mut self, key: impl Into<String>, value: Json) {
        let key = key.into();
        if let Some(index) = self.index_of(&key) {
            self.members[index].1 = value;
            return;
        }
        self.members.push((key, value));
        if self.members.len() > JsonObject::LINEAR_SEARCH_MAX {
            for index in self.indexes.len()..self.members.len() {
                self.indexes.insert(self.members[index].0.clone(), index);
            }
        }
    }

    /// Iterates over the object's keys and values in insertion order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Json)> {
        self.members.iter().map(|(key, value)| (key.as_str(), value))
    }

    /// Iterates over the object's keys and mutable values in insertion order.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&str, &mut Json)> {
        self.members.iter_mut().map(|(key, value)| (key.as_str(), value))
    }

    /// Returns the number of members (key-value pairs) in the object.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether the object has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Sorts the keys of this object and of all nested objects by UTF-16 code units as Java does
    /// ([`java_order`]).
    pub fn sort_keys(&mut self) {
        let mut members = std::mem::take(self).members;
        members.sort_by(|a, b| java_order(&a.0, &b.0));
        for (key, mut value) in members {
            value.sort_keys();
            self.insert(key, value);
        }
    }
}

impl PartialEq for JsonObject {
    fn eq(&self, other: &JsonObject) -> bool {
        self.len() == other.len() && self.iter().all(|(key, value)| other.get(key) == Some(value))
    }
}

impl Eq for JsonObject {}
