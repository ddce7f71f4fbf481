//! Computes a schema's GUID: the MD5 hash of everything that identifies the schema, in the same order as
//! Confluent's registry.

use md5::{Digest, Md5};

use crate::json::{Json, java_order};

/// A reference from one schema to another, in the form that the registry's REST API uses. It is an input to the
/// hash that forms the referring schema's GUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuidReference<'a> {
    /// The name under which the referring schema uses the referenced schema.
    pub name: &'a str,
    /// The subject of the referenced schema.
    pub subject: &'a str,
    /// The version of the referenced schema within its subject.
    pub version: i32,
}

/// Computes the GUID of a schema from its stored text, its direct references, and the REST API's `metadata` and
/// `ruleSet`.
///
/// The parts are hashed without separators, and MD5 has known collisions, so equal GUIDs do not prove that two
/// schemas are equal.
pub fn guid(
    text: &str,
    references: &[GuidReference<'_>],
    metadata: Option<&Json>,
    rule_set: Option<&Json>,
) -> [u8; 16] {
    let mut hash = Md5::new();
    hash.update(text);
    for reference in references {
        hash.update(reference.name);
        hash.update(reference.subject);
        hash.update(reference.version.to_be_bytes());
    }
    if let Some(metadata) = metadata.filter(|json| !json.is_null()) {
        hash.update([1]);
        for key in ["tags", "properties", "sensitive"] {
            hash_sorted(&mut hash, metadata.get(key));
        }
    }
    if let Some(rule_set) = rule_set.filter(|json| !json.is_null()) {
        hash.update([1]);
        for key in ["migrationRules", "domainRules", "encodingRules"] {
            for rule in rule_set.get(key).and_then(Json::as_array).unwrap_or_default() {
                hash_rule(&mut hash, rule);
            }
        }
    }
    hash.finalize().into()
}

fn hash_rule(hash: &mut Md5, rule: &Json) {
    for key in ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure"] {
        match (key, rule.get(key).filter(|json| !json.is_null())) {
            ("kind", None) => hash.update("TRANSFORM"),
            ("mode", None) => hash.update("WRITEREAD"),
            (_, value) => hash_sorted(hash, value),
        }
    }
    if rule.get("disabled").and_then(Json::as_bool) == Some(true) {
        hash.update([1]);
    }
}

/// Hashes a metadata or rule value with objects sorted by key and arrays sorted and deduplicated, because
/// Confluent stores them as sorted maps and sorted sets of strings.
fn hash_sorted(hash: &mut Md5, json: Option<&Json>) {
    let Some(json) = json else { return };
    if let Some(object) = json.as_object() {
        let mut members: Vec<_> = object.iter().collect();
        members.sort_by(|a, b| java_order(a.0, b.0));
        for (key, value) in members {
            hash.update(key);
            hash_sorted(hash, Some(value));
        }
    } else if let Some(items) = json.as_array() {
        let mut texts: Vec<_> = items.iter().map(scalar_text).collect();
        texts.sort_by(|a, b| java_order(a, b));
        texts.dedup();
        texts.iter().for_each(|text| hash.update(text));
    } else if !json.is_null() {
        hash.update(scalar_text(json));
    }
}

/// Converts a JSON scalar to a string. Like Jackson, it coerces a number or boolean to its text.
fn scalar_text(json: &Json) -> String {
    json.as_str().map_or_else(|| json.to_string(), str::to_owned)
}

/// Formats 16 bytes as a hyphenated UUID.
pub fn format_guid(guid: &[u8; 16]) -> String {
    let hex = format!("{:032x}", u128::from_be_bytes(*guid));
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// Parses a UUID, with or without hyphens.
pub fn parse_guid(text: &str) -> Option<[u8; 16]> {
    let hex = text.replace('-', "");
    if hex.len() != 32 || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u128::from_str_radix(&hex, 16).ok().map(u128::to_be_bytes)
}
