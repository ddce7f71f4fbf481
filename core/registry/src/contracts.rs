//! Parses and merges the `metadata` and `ruleSet` of a schema (its data contract). The registry only stores and
//! merges rules; clients execute them.
//!
//! Both are part of a schema's identity, so each is stored in a canonical form: keys are sorted, and nulls,
//! empty objects and empty arrays are omitted.

use crate::body::{field, wrong_type};
use crate::{RegistryApiError, RegistryErrorCode};
use highwater_core::coordinator::schemas::{StoredSchema, SubjectSettings};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_schema::json::{self, Json, JsonObject, JsonValue};

const VERSION_PROPERTY: &str = StoredSchema::VERSION_PROPERTY;

const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];

/// Parses JSON text that this crate stored earlier. Returns `None` if the text is absent or invalid.
pub(crate) fn parse_stored_json(text: Option<&String>) -> Option<Json> {
    json::parse(text?).ok()
}

/// Returns the JSON value of the registry setting `name`, or `None` if it is not set. The compatibility level
/// is stored separately and cannot be read this way.
pub(crate) fn setting(settings: &SubjectSettings, name: &str) -> Option<Json> {
    parse_stored_json(settings.others.get(name))
}

pub(crate) fn flag(settings: &SubjectSettings, name: &str) -> Option<bool> {
    setting(settings, name)?.as_bool()
}

/// Returns the version number that `metadata` declares in its [`VERSION_PROPERTY`], if any.
pub(crate) fn version_property(metadata: Option<&Json>) -> Option<&str> {
    property(metadata, VERSION_PROPERTY)
}

pub(crate) fn has_version_property(schema: &StoredSchema) -> bool {
    version_property(parse_stored_json(schema.metadata.as_ref()).as_ref()).is_some()
}

/// Returns all rules of a rule set, each with the name of the list that contains it, such as `domainRules`.
pub(crate) fn rules(rule_set: Option<&Json>) -> impl Iterator<Item = (&'static str, &Json)> {
    let rules_in_list =
        move |list| array_items(rule_set.and_then(|set| set.get(list))).iter().map(move |rule| (list, rule));
    RULE_LISTS.into_iter().flat_map(rules_in_list)
}

pub(crate) fn property<'a>(metadata: Option<&'a Json>, name: &str) -> Option<&'a str> {
    metadata?.get("properties")?.get(name)?.as_str()
}

fn non_null_members(json: Option<&Json>) -> impl Iterator<Item = (&str, &Json)> {
    json.and_then(Json::as_object)
        .into_iter()
        .flat_map(JsonObject::iter)
        .filter(|(_, value)| !value.is_null())
}

fn array_items(json: Option<&Json>) -> &[Json] {
    json.and_then(Json::as_array).unwrap_or_default()
}

fn scalar_text(json: &Json) -> String {
    json.as_str().map_or_else(|| json.to_string(), str::to_owned)
}

/// Builds a JSON object with sorted keys from `members`, omitting empty objects and empty arrays.
fn canonical_object<'a>(members: impl IntoIterator<Item = (&'a str, Json)>) -> Json {
    let mut object = JsonObject::default();
    for (name, value) in members {
        let is_empty = value.as_object().is_some_and(JsonObject::is_empty)
            || value.as_array().is_some_and(<[_]>::is_empty);
        if !is_empty {
            object.insert(name, value);
        }
    }
    object.sort_keys();
    JsonValue::Object(object).into()
}

fn string_array(set: &SortedSet<String>) -> Json {
    JsonValue::Array(set.iter().map(|text| text.as_str().into()).collect()).into()
}

/// Validates the `metadata` field of a request and returns it in canonical form.
pub(crate) fn parse_metadata(json: &Json) -> Result<Json, RegistryApiError> {
    let objects =
        [("metadata", Some(json)), ("tags", field(json, "tags")), ("properties", field(json, "properties"))];
    for (name, value) in objects {
        if let Some(value) = value.filter(|value| value.as_object().is_none()) {
            return Err(wrong_type(name, "an object", value));
        }
    }
    for (name, value) in
        non_null_members(json.get("tags")).chain(field(json, "sensitive").map(|list| ("sensitive", list)))
    {
        if value.as_array().is_none() {
            return Err(wrong_type(&json::shortened(name), "an array", value));
        }
    }
    Ok(merge_metadata(&[Some(json)]).expect("there is one layer"))
}

/// Merges several `metadata` objects of a schema into one. `layers` lists them from lowest to highest
/// precedence, such as the configured default, the submitted metadata and the configured override.
///
/// In `tags` and `properties`, a later entry replaces an earlier entry with the same key. The `sensitive` lists
/// are combined. Returns `None` if all layers are `None`.
pub(crate) fn merge_metadata(layers: &[Option<&Json>]) -> Option<Json> {
    let (mut tags, mut properties, mut sensitive) = (SortedMap::new(), SortedMap::new(), SortedSet::new());
    for layer in layers.iter().flatten() {
        for (path, list) in non_null_members(layer.get("tags")) {
            tags.insert(path, string_array(&array_items(Some(list)).iter().map(scalar_text).collect()));
        }
        for (name, value) in non_null_members(layer.get("properties")) {
            properties.insert(name, Json::from(scalar_text(value).as_str()));
        }
        sensitive.extend(array_items(layer.get("sensitive")).iter().map(scalar_text));
    }
    let merged = [
        ("tags", canonical_object(tags)),
        ("properties", canonical_object(properties)),
        ("sensitive", string_array(&sensitive)),
    ];
    layers.iter().any(Option::is_some).then(|| canonical_object(merged))
}

/// Returns a copy of `metadata` with [`VERSION_PROPERTY`] set to `version`.
pub(crate) fn with_version(metadata: Option<&Json>, version: i32) -> Option<Json> {
    let number = canonical_object([(
        "properties",
        canonical_object([(VERSION_PROPERTY, version.to_string().as_str().into())]),
    )]);
    merge_metadata(&[metadata, Some(&number)])
}

/// Returns a copy of `metadata` without [`VERSION_PROPERTY`].
pub(crate) fn without_version(metadata: &Json) -> Json {
    let properties =
        non_null_members(metadata.get("properties")).filter(|(name, _)| *name != VERSION_PROPERTY);
    let properties = canonical_object(properties.map(|(name, value)| (name, value.clone())));
    let others = non_null_members(Some(metadata)).filter(|(name, _)| *name != "properties");
    canonical_object(others.map(|(name, value)| (name, value.clone())).chain([("properties", properties)]))
}

/// Returns a copy of `rule_set` without the rules whose names are in `names`.
pub(crate) fn without_rules(rule_set: &Json, names: &SortedSet<String>) -> Json {
    let remaining = |value: &Json| match value.as_array() {
        Some(rules) => {
            JsonValue::Array(rules.iter().filter(|rule| !names.contains(rule_name(rule))).cloned().collect())
                .into()
        }
        None => value.clone(),
    };
    canonical_object(non_null_members(Some(rule_set)).map(|(name, value)| (name, remaining(value))))
}

/// Validates the structure of a request's rule set and returns the rule set in canonical form.
pub(crate) fn parse_rule_set(json: &Json) -> Result<Json, RegistryApiError> {
    let invalid = |reason: String| {
        Err(RegistryApiError::new(RegistryErrorCode::InvalidRuleSet, format!("Invalid rule set: {reason}.")))
    };
    if json.as_object().is_none() {
        return Err(wrong_type("ruleSet", "an object", json));
    }
    for list in RULE_LISTS {
        if let Some(rules) = field(json, list).filter(|rules| rules.as_array().is_none()) {
            return Err(wrong_type(list, "an array", rules));
        }
        let mut names = SortedSet::new();
        for rule in array_items(json.get(list)) {
            match rule_name(rule) {
                "" => return invalid(format!("a rule of {list} has no name")),
                name if !names.insert(name) => {
                    return invalid(format!("{list} has two rules named {}", json::shortened(name)));
                }
                _ => {}
            }
        }
    }
    Ok(merge_rule_sets(&[Some(json)]).expect("there is one layer"))
}

pub(crate) fn rule_name(rule: &Json) -> &str {
    rule.get("name").and_then(Json::as_str).unwrap_or_default()
}

/// Merges several `ruleSet` objects of a schema into one. `layers` lists them from lowest to highest
/// precedence, such as the configured default, the submitted rule set and the configured override.
///
/// A later rule replaces an earlier rule with the same name in the same list, such as `domainRules`. It is
/// ordered after the remaining earlier rules. Returns `None` if all layers are `None`.
pub(crate) fn merge_rule_sets(layers: &[Option<&Json>]) -> Option<Json> {
    let mut merged = SortedMap::new();
    for layer in layers.iter().flatten() {
        for (name, value) in non_null_members(Some(layer)) {
            if !RULE_LISTS.contains(&name) {
                merged.insert(name, value.clone());
                continue;
            }
            let later = array_items(Some(value));
            let replaced: SortedSet<&str> = later.iter().map(rule_name).collect();
            let retained =
                array_items(merged.get(name)).iter().filter(|rule| !replaced.contains(rule_name(rule)));
            let rules = retained.chain(later).map(canonical_rule).collect();
            merged.insert(name, JsonValue::Array(rules).into());
        }
    }
    let mut merged = canonical_object(merged);
    merged.sort_keys();
    layers.iter().any(Option::is_some).then_some(merged)
}

/// Returns `rule` in canonical form, with all default fields explicit, because clients differ in which defaults
/// they send.
fn canonical_rule(rule: &Json) -> Json {
    let defaults = [
        ("kind", "TRANSFORM".into()),
        ("mode", "WRITEREAD".into()),
        ("disabled", JsonValue::Bool(false).into()),
    ];
    let mut all = SortedMap::from(defaults);
    all.extend(non_null_members(Some(rule)).map(|(name, value)| (name, value.clone())));
    canonical_object(all)
}
