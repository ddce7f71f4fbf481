//! Tells whether two JSON values are alike, whatever the order of their keys.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::decimal::Decimal;
use crate::json::{Json, Value, write_string};

/// Hashes of the values of documents that outlive it. It keeps those of objects and arrays, because a schema is asked
/// for its own and for that of each schema inside of it.
#[derive(Debug, Default)]
pub(super) struct Fingerprints {
    by_address: BTreeMap<*const Json, u64>,
}

impl Fingerprints {
    pub(super) fn of(&mut self, json: &Json) -> u64 {
        if let Some(&known) = self.by_address.get(&std::ptr::from_ref(json)) {
            return known;
        }
        let mut fingerprint = 0_u64;
        match &json.value {
            Value::Object(object) => {
                for (key, value) in object.iter() {
                    fingerprint = fingerprint.wrapping_add(mix(key, self.of(value)));
                }
            }
            Value::Array(items) => {
                for item in items {
                    fingerprint = mix("item", fingerprint.rotate_left(1) ^ self.of(item));
                }
                fingerprint = mix("array", fingerprint);
            }
            _ => return mix(&json.to_string(), 0),
        }
        self.by_address.insert(json, fingerprint);
        fingerprint
    }

    /// The fingerprint that an object would have with only these of its keys.
    pub(super) fn of_keywords(&mut self, json: &Json, keywords: &[&str]) -> u64 {
        let members = keywords.iter().filter_map(|key| Some(mix(key, self.of(json.get(key)?))));
        members.fold(0, u64::wrapping_add)
    }
}

/// The fingerprint of `{"type": name}`.
pub(super) fn of_type(name: &str) -> u64 {
    mix("type", mix(&Json::from(name).to_string(), 0))
}

fn mix(text: &str, number: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (text, number).hash(&mut hasher);
    hasher.finish()
}

/// The value with sorted keys.
pub(super) fn as_written(json: &Json) -> String {
    let mut out = String::new();
    write_sorted(json, str::to_owned, &mut out);
    out
}

/// A text that is the same for all values that JSON Schema calls equal.
pub(super) fn as_meant(json: &Json) -> String {
    let mut out = String::new();
    write_sorted(json, |number| Decimal::new(number).canonical(), &mut out);
    out
}

fn write_sorted(json: &Json, spell: fn(&str) -> String, out: &mut String) {
    match &json.value {
        Value::Number(number) => out.push_str(&spell(number.as_str())),
        Value::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                write_sorted(item, spell, out);
            }
            out.push(']');
        }
        Value::Object(object) => {
            let sorted: BTreeMap<&str, &Json> = object.iter().collect();
            out.push('{');
            for (index, (key, value)) in sorted.into_iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                write_string(out, key);
                out.push(':');
                write_sorted(value, spell, out);
            }
            out.push('}');
        }
        Value::Null | Value::Bool(_) | Value::String(_) => json.write(out),
    }
}
