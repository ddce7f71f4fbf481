//! JSON that keeps the order of keys, the spelling of numbers and the position of each value.
//!
//! A stored schema must equal Confluent's to the byte, so this module reads and prints as Java's Jackson does.
//! `serde_json` keeps order and numbers only with features that would change it for the whole workspace.

mod number;
mod parse;
mod print;

use std::cmp::Ordering;
use std::collections::BTreeMap;

pub use number::{Number, java_double, java_float};
pub use parse::{Syntax, parse, parse_with};
pub use print::write_string;

use crate::Position;

/// A value and where it begins. `Display` prints it without spaces. Equality ignores positions and the order of keys.
#[derive(Clone, Debug)]
pub struct Json {
    pub value: Value,
    /// Its first character, or [`Position::START`] if it was not parsed.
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
    /// The member of an object. `None` if this is no object.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.as_object()?.get(key)
    }

    /// Whether this is `null`.
    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// The boolean, if this is one.
    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self.value { Some(value) } else { None }
    }

    /// The number, if this is one.
    pub fn as_number(&self) -> Option<&Number> {
        if let Value::Number(number) = &self.value { Some(number) } else { None }
    }

    /// The string, if this is one.
    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = &self.value { Some(text) } else { None }
    }

    /// The items, if this is an array.
    pub fn as_array(&self) -> Option<&[Json]> {
        if let Value::Array(items) = &self.value { Some(items) } else { None }
    }

    /// The members, if this is an object.
    pub fn as_object(&self) -> Option<&Object> {
        if let Value::Object(object) = &self.value { Some(object) } else { None }
    }

    /// The value for an error message: a scalar as it is written but shortened, otherwise "an array" or "an object".
    pub fn describe(&self) -> String {
        match &self.value {
            Value::Array(_) => "an array".to_owned(),
            Value::Object(_) => "an object".to_owned(),
            Value::String(text) => Json::from(shortened(text).as_str()).to_string(),
            _ => shortened(&self.to_string()),
        }
    }

    /// Replaces every number, at any depth.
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

/// A user's text, cut to a length that suits a message.
pub fn shortened(text: &str) -> String {
    const CHARS_MAX: usize = 60;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// The order of Java's strings, which compares UTF-16 code units.
pub fn java_order(a: &str, b: &str) -> Ordering {
    a.encode_utf16().cmp(b.encode_utf16())
}

/// The members of an object, in the order in which their keys first appeared.
#[derive(Clone, Debug, Default)]
pub struct Object {
    members: Vec<(String, Json)>,
    /// The place of each key in `members`. Empty while the object is small enough to search.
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

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.place(key).map(|place| &self.members[place].1)
    }

    /// Adds a member. As in Jackson, a repeated key keeps its first place and takes the last value.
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

    /// The members in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Json)> {
        self.members.iter().map(|(key, value)| (key.as_str(), value))
    }

    /// The members in order, to change their values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&str, &mut Json)> {
        self.members.iter_mut().map(|(key, value)| (key.as_str(), value))
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether it has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Sorts its keys and those of all objects in it, in [`java_order`].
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
