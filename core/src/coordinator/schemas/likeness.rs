//! Hashes that equivalent schemas share, so that a look-up parses a few versions and not all of a subject.
//!
//! Replay computes them from one schema alone, without parsing it. They are never stored, and equal hashes prove nothing.

use super::StoredSchema;
use crate::random::SplitMix64;

/// The hashes under which a version is found.
pub(super) fn of_stored(schema: &StoredSchema) -> Vec<u64> {
    if schema.references.is_empty() {
        vec![reordered(schema)]
    } else {
        vec![reordered(schema), written_out(schema)]
    }
}

/// Stays the same when the words of the text change their order, as Avro's attributes may.
pub(super) fn reordered(schema: &StoredSchema) -> u64 {
    let targets = schema.references.iter().map(|to| hash(&format!("{} {}", to.subject, to.version)));
    sum(words(&schema.text).map(hash).chain(targets).chain([contract(schema)]))
}

/// Also stays the same when the references are dropped, and Avro's referenced types are defined in the text.
pub(super) fn written_out(schema: &StoredSchema) -> u64 {
    let text = if schema.kind == "AVRO" { &without_types(&schema.text) } else { &schema.text };
    // The complement keeps versions without references from being found under this hash.
    !sum(words(text).map(hash).chain([contract(schema)]))
}

/// The rules and the metadata, without the version's own number and the object that may hold only that.
fn contract(schema: &StoredSchema) -> u64 {
    let metadata = schema.metadata.as_deref().unwrap_or_default();
    let key = format!("\"{}\":\"", StoredSchema::VERSION_PROPERTY);
    let (before, number) = metadata.split_once(&key).unwrap_or((metadata, ""));
    let behind = number.split_once('"').map_or("", |(_, behind)| behind);
    let parts = [before, behind, schema.rule_set.as_deref().unwrap_or_default()];
    sum(parts.into_iter().flat_map(words).filter(|word| *word != "properties").map(hash))
}

/// A JSON object without the values in which a type may be either named or defined. Of a union or a name, nothing is left.
fn without_types(json: &str) -> String {
    let mut kept = String::new();
    if !json.trim_start().starts_with('{') {
        return kept;
    }
    let mut is_quoted = false;
    let mut is_escaped = false;
    // How many brackets are open in the value that is being skipped.
    let mut skipping: Option<usize> = None;
    for sign in json.chars() {
        let is_type_key =
            || ["\"type\"", "\"items\"", "\"values\""].iter().any(|key| kept.trim_end().ends_with(key));
        match (sign, skipping) {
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
            kept.push(sign);
        }
    }
    kept
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |sign| matches!(sign, '"' | ',' | ':' | '{' | '}' | '[' | ']' | '\0'..=' ');
    text.split(is_separator).filter(|word| !word.is_empty())
}

fn sum(hashes: impl Iterator<Item = u64>) -> u64 {
    hashes.fold(0, u64::wrapping_add)
}

/// FNV-1a, mixed once more so that the sums of similar words differ.
fn hash(word: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    SplitMix64::new(word.bytes().fold(0xcbf2_9ce4_8422_2325, step)).next_u64()
}
