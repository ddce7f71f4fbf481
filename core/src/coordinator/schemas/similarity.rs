//! Hashes that are equal for equivalent schemas, so that a lookup parses only a few candidate versions of a
//! subject.
//!
//! Replay computes the hashes from a single schema without parsing it. They are never persisted, and equal
//! hashes do not prove equivalence.

use super::StoredSchema;
use crate::random::SplitMix64;

/// Returns the hashes under which a version with this schema is indexed, so that a lookup of an equivalent
/// schema finds it: `unordered_hash`, and also `inlined_hash` if the schema has references.
pub(super) fn index_hashes(schema: &StoredSchema) -> Vec<u64> {
    if schema.references.is_empty() {
        vec![unordered_hash(schema)]
    } else {
        vec![unordered_hash(schema), inlined_hash(schema)]
    }
}

/// Hashes a schema independently of the order of the tokens in its text, because Avro attributes may appear in
/// any order.
pub(super) fn unordered_hash(schema: &StoredSchema) -> u64 {
    let targets = schema
        .references
        .iter()
        .map(|reference| hash(&format!("{} {}", reference.subject, reference.version)));
    sum(tokens(&schema.text).map(hash).chain(targets).chain([contract_hash(schema)]))
}

/// Hashes a schema independently of token order and of its references, so that an Avro schema that references
/// types has the same hash as one that defines them inline.
pub(super) fn inlined_hash(schema: &StoredSchema) -> u64 {
    let text = if schema.kind == "AVRO" { &without_types(&schema.text) } else { &schema.text };
    // The bitwise complement keeps this hash from matching the `unordered_hash` of versions without references.
    !sum(tokens(text).map(hash).chain([contract_hash(schema)]))
}

/// Hashes a schema's rule set and metadata, without the version number in the metadata property
/// `confluent:version`. Also ignores the JSON key `properties`, which may be present only to hold that number.
fn contract_hash(schema: &StoredSchema) -> u64 {
    let metadata = schema.metadata.as_deref().unwrap_or_default();
    let key = format!("\"{}\":\"", StoredSchema::VERSION_PROPERTY);
    let (before, number) = metadata.split_once(&key).unwrap_or((metadata, ""));
    let after = number.split_once('"').map_or("", |(_, after)| after);
    let parts = [before, after, schema.rule_set.as_deref().unwrap_or_default()];
    sum(parts.into_iter().flat_map(tokens).filter(|token| *token != "properties").map(hash))
}

/// Returns the JSON text of an Avro schema without the values of its `type`, `items` and `values` attributes.
/// The result is therefore the same whether the schema references a type by name or defines it inline. Returns
/// an empty string for a top-level union or type name.
fn without_types(json: &str) -> String {
    let mut stripped = String::new();
    if !json.trim_start().starts_with('{') {
        return stripped;
    }
    let mut is_quoted = false;
    let mut is_escaped = false;
    // The bracket depth within the value being skipped; `None` outside such a value.
    let mut skipping: Option<usize> = None;
    for character in json.chars() {
        let is_type_key =
            || ["\"type\"", "\"items\"", "\"values\""].iter().any(|key| stripped.trim_end().ends_with(key));
        match (character, skipping) {
            _ if is_escaped => is_escaped = false,
            ('\\', _) => is_escaped = true,
            ('"', _) => is_quoted = !is_quoted,
            _ if is_quoted => {}
            (':', None) if is_type_key() => skipping = Some(0),
            (',' | '}' | ']', Some(0)) => skipping = None,
            ('{' | '[', Some(open)) => skipping = Some(open + 1),
            ('}' | ']', Some(open)) => skipping = Some(open - 1),
            _ => {}
        }
        if skipping.is_none() {
            stripped.push(character);
        }
    }
    stripped
}

fn tokens(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |character| matches!(character, '"' | ',' | ':' | '{' | '}' | '[' | ']' | '\0'..=' ');
    text.split(is_separator).filter(|token| !token.is_empty())
}

fn sum(hashes: impl Iterator<Item = u64>) -> u64 {
    hashes.fold(0, u64::wrapping_add)
}

/// Hashes one token of a schema with FNV-1a, then mixes the bits. A schema's hash is the sum of its tokens'
/// hashes, and the mixing makes it unlikely that similar tokens give the same sum.
fn hash(token: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    SplitMix64::new(token.bytes().fold(0xcbf2_9ce4_8422_2325, step)).next_u64()
}
