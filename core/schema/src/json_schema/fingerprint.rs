//! Hashes and canonical texts for comparing JSON values regardless of the order of their keys.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::decimal::ExactDecimal;
use crate::json::{Json, JsonValue, write_string};

/// Computes hashes of JSON values that ignore key order. Caches the hashes of objects and arrays by address,
/// because the loader needs the hash of a schema and of each nested schema. The documents must outlive the
/// cache.
#[derive(Debug, Default)]
pub(super) struct FingerprintCache {
    by_address: BTreeMap<*const Json, u64>,
}

impl FingerprintCache {
    pub(super) fn hash_value(&mut self, json: &Json) -> u64 {
        if let Some(&cached) = self.by_address.get(&std::ptr::from_ref(json)) {
            return cached;
        }
        let mut fingerprint = 0_u64;
        match &json.value {
            JsonValue::Object(object) => {
                for (key, value) in object.iter() {
                    fingerprint = fingerprint.wrapping_add(mix(key, self.hash_value(value)));
                }
            }
            JsonValue::Array(items) => {
                for item in items {
                    fingerprint = mix("item", fingerprint.rotate_left(1) ^ self.hash_value(item));
                }
                fingerprint = mix("array", fingerprint);
            }
            _ => return mix(&json.to_string(), 0),
        }
        self.by_address.insert(json, fingerprint);
        fingerprint
    }

    /// Returns the hash that `hash_value` would compute for the object `json` if it contained only the keys in
    /// `keywords`.
    pub(super) fn hash_keywords(&mut self, json: &Json, keywords: &[&str]) -> u64 {
        let members = keywords.iter().filter_map(|key| Some(mix(key, self.hash_value(json.get(key)?))));
        members.fold(0, u64::wrapping_add)
    }
}

/// Returns the hash that `FingerprintCache::hash_value` would compute for `{"type": name}`, without building
/// that object.
pub(super) fn hash_type(name: &str) -> u64 {
    mix("type", mix(&Json::from(name).to_string(), 0))
}

fn mix(text: &str, number: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (text, number).hash(&mut hasher);
    hasher.finish()
}

/// Returns the value as compact JSON with sorted keys. Numbers retain their source text.
pub(super) fn sorted_text(json: &Json) -> String {
    let mut out = String::new();
    write_sorted(json, str::to_owned, &mut out);
    out
}

/// Returns a canonical text that is identical for all values that JSON Schema considers equal, such as `1` and
/// `1.0`.
pub(super) fn canonical_text(json: &Json) -> String {
    let mut out = String::new();
    write_sorted(json, |number| ExactDecimal::new(number).canonical(), &mut out);
    out
}

fn write_sorted(json: &Json, format_number: fn(&str) -> String, out: &mut String) {
    match &json.value {
        JsonValue::Number(number) => out.push_str(&format_number(number.as_str())),
        JsonValue::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                write_sorted(item, format_number, out);
            }
            out.push(']');
        }
        JsonValue::Object(object) => {
            let sorted: BTreeMap<&str, &Json> = object.iter().collect();
            out.push('{');
            for (index, (key, value)) in sorted.into_iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                write_string(out, key);
                out.push(':');
                write_sorted(value, format_number, out);
            }
            out.push('}');
        }
        JsonValue::Null | JsonValue::Bool(_) | JsonValue::String(_) => json.write(out),
    }
}
