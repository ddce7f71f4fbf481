//! Loads the `type` keyword and the keywords that apply to only one JSON type.

use std::collections::{BTreeMap, BTreeSet};

use super::SchemaLoader;
use crate::SchemaError;
use crate::json::{Json, JsonValue};
use crate::json_schema::documents::{Draft, LocatedJson};
use crate::json_schema::fingerprint;
use crate::json_schema::model::{
    AdditionalMembers, ArrayRules, Combinator, NodeShape, NumberRules, ObjectRules, SchemaNode, StringRules,
};

const TYPES: [&str; 7] = ["string", "integer", "number", "boolean", "null", "array", "object"];

/// Returns the keywords that apply to the JSON type `name` in `draft`.
fn type_keywords(name: &str, draft: Draft) -> &'static [&'static str] {
    const ARRAY: [&str; 6] = ["items", "additionalItems", "minItems", "maxItems", "uniqueItems", "contains"];
    const OBJECT: [&str; 8] = [
        "properties",
        "required",
        "minProperties",
        "maxProperties",
        "dependencies",
        "patternProperties",
        "additionalProperties",
        "propertyNames",
    ];
    match (name, draft) {
        ("string", Draft::Modern) => &["minLength", "maxLength", "pattern"],
        // Because `format` counts as a string keyword, `{"type": "integer", "format": "int32"}` is an `allOf`
        // of an integer and string rules.
        ("string", _) => &["minLength", "maxLength", "pattern", "format"],
        ("number" | "integer", _) => {
            &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]
        }
        ("array", Draft::Four) => &ARRAY[..5],
        ("array", Draft::Modern) => {
            &["items", "prefixItems", "minItems", "maxItems", "uniqueItems", "contains"]
        }
        ("array", _) => &ARRAY,
        ("object", Draft::Four) => &OBJECT[..7],
        ("object", Draft::Modern) => &[
            "properties",
            "required",
            "minProperties",
            "maxProperties",
            "dependentRequired",
            "dependentSchemas",
            "patternProperties",
            "additionalProperties",
            "propertyNames",
        ],
        ("object", _) => &OBJECT,
        _ => &[],
    }
}

/// Whether the schema has `keyword`. From draft 2019-09 on, an empty `properties` or `patternProperties` counts
/// as absent, as in Confluent.
fn has_effective_keyword(schema: &LocatedJson<'_>, keyword: &str) -> bool {
    let Some(json) = schema.json.get(keyword) else { return false };
    let is_empty = json.as_object().is_some_and(|object| object.is_empty());
    !(schema.draft == Draft::Modern && matches!(keyword, "properties" | "patternProperties") && is_empty)
}

impl<'j> SchemaLoader<'_, 'j> {
    /// Builds the type-specific nodes of a schema: one for `type` with the keywords of the declared types, and
    /// one for each undeclared type whose keywords the schema uses.
    pub(super) fn typed_parts(&mut self, schema: &LocatedJson<'j>) -> Result<Vec<SchemaNode>, SchemaError> {
        let mut parts = Vec::new();
        let mut declared = Vec::new();
        if let Some(json) = schema.json.get("type") {
            for item in json.as_array().unwrap_or(std::slice::from_ref(json)) {
                let Some(name) = item.as_str().filter(|name| TYPES.contains(name)) else {
                    return Err(schema.invalid_value_error(
                        "type",
                        &format!("one of {}", TYPES.join(", ")),
                        item,
                    ));
                };
                if !declared.contains(&name) {
                    declared.push(name);
                    parts.push(self.typed_part(schema, name, true)?);
                }
            }
            if json.as_array().is_some() {
                parts = vec![self.implied_combination(Combinator::Any, parts)?];
            }
        }
        for name in ["array", "object", "number", "string"] {
            let is_declared = declared.contains(&name) || (name == "number" && declared.contains(&"integer"));
            if !is_declared
                && type_keywords(name, schema.draft)
                    .iter()
                    .any(|keyword| has_effective_keyword(schema, keyword))
            {
                parts.push(self.typed_part(schema, name, false)?);
            }
        }
        Ok(parts)
    }

    fn typed_part(
        &mut self,
        schema: &LocatedJson<'j>,
        name: &str,
        is_type_required: bool,
    ) -> Result<SchemaNode, SchemaError> {
        let shape = match name {
            "null" => NodeShape::Null,
            "boolean" => NodeShape::Boolean,
            "string" => NodeShape::String(Box::new(self.load_string_rules(schema, is_type_required)?)),
            "integer" | "number" => {
                let rules = NumberRules {
                    is_integer: name == "integer",
                    ..load_number_rules(schema, is_type_required)?
                };
                NodeShape::Number(Box::new(rules))
            }
            "array" => NodeShape::Array(Box::new(self.load_array_rules(schema, is_type_required)?)),
            "object" => NodeShape::Object(Box::new(self.load_object_rules(schema, is_type_required)?)),
            _ => unreachable!("`{name}` is one of the types"),
        };
        let type_fingerprint = if is_type_required { fingerprint::hash_type(name) } else { 0 };
        let fingerprint = self
            .fingerprints
            .hash_keywords(schema.json, type_keywords(name, schema.draft))
            .wrapping_add(type_fingerprint);
        Ok(SchemaNode { fingerprint, ..SchemaNode::new(shape) })
    }

    fn load_string_rules(
        &mut self,
        schema: &LocatedJson<'j>,
        is_type_required: bool,
    ) -> Result<StringRules, SchemaError> {
        schema.text("format")?;
        let mut pattern = None;
        if let (Some(source), Some(json)) = (schema.text("pattern")?, schema.json.get("pattern")) {
            self.budget.spend(source.len())?;
            pattern = Some(schema.pattern(source, json)?);
        }
        Ok(StringRules { is_type_required, length: schema.counts("minLength", "maxLength")?, pattern })
    }

    fn load_array_rules(
        &mut self,
        schema: &LocatedJson<'j>,
        is_type_required: bool,
    ) -> Result<ArrayRules, SchemaError> {
        let mut rules = ArrayRules {
            is_type_required,
            count: schema.counts("minItems", "maxItems")?,
            is_unique: schema.flag("uniqueItems")?,
            every_item: None,
            tuple: Vec::new(),
            additional: AdditionalMembers::Unspecified,
            is_additional_enforced: true,
            contains: None,
        };
        let items = schema.json.get("items");
        if let Some(items) = items {
            schema.reject_boolean_in_draft_4("items", items)?;
        }
        let legacy_tuple = items.filter(|items| items.as_array().is_some());
        if schema.draft == Draft::Modern {
            if let Some(tuple) = legacy_tuple {
                let message =
                    "`items` must be one schema here: list the items of a tuple under `prefixItems`";
                return Err(schema.error_at(tuple, message.to_owned()));
            }
            rules.tuple = self.children(schema, "prefixItems")?;
            match self.load_additional(schema, "items")? {
                AdditionalMembers::Schema(every_item) if rules.tuple.is_empty() => {
                    rules.every_item = Some(every_item);
                }
                additional => rules.additional = additional,
            }
        } else {
            rules.additional = self.load_additional(schema, "additionalItems")?;
            rules.is_additional_enforced = legacy_tuple.is_some();
            if legacy_tuple.is_some() {
                rules.tuple = self.children(schema, "items")?;
            } else {
                rules.every_item = self.optional_child(schema, "items")?;
            }
            if rules.every_item.is_some() && rules.additional == AdditionalMembers::Forbidden {
                rules.additional = AdditionalMembers::Allowed;
            }
        }
        if schema.draft >= Draft::Six
            && let Some(contained) = self.optional_child(schema, "contains")?
        {
            let is_counted = schema.draft == Draft::Modern;
            let mut count =
                if is_counted { schema.counts("minContains", "maxContains")? } else { Default::default() };
            count.min = count.min.or(Some(1));
            rules.contains = Some((contained, count));
        }
        Ok(rules)
    }

    fn load_object_rules(
        &mut self,
        schema: &LocatedJson<'j>,
        is_type_required: bool,
    ) -> Result<ObjectRules, SchemaError> {
        let mut rules = ObjectRules {
            is_type_required,
            count: schema.counts("minProperties", "maxProperties")?,
            properties: BTreeMap::new(),
            required: BTreeSet::new(),
            patterns: Vec::new(),
            additional: self.load_additional(schema, "additionalProperties")?,
            property_names: if schema.draft >= Draft::Six {
                self.optional_child(schema, "propertyNames")?
            } else {
                None
            },
            dependent_required: BTreeMap::new(),
            dependent_schemas: BTreeMap::new(),
        };
        for (name, json) in schema.members("properties")? {
            // Confluent ignores an id keyword that is misplaced among the properties.
            let is_stray_id = name == schema.draft.id_keyword() && json.as_object().is_none();
            if !is_stray_id || schema.draft == Draft::Modern {
                rules.properties.insert(name.to_owned(), self.child(schema, json)?);
            }
        }
        if let Some(json) = schema.json.get("required") {
            rules.required = schema.property_names("required", json)?;
        }
        for (source, json) in schema.members("patternProperties")? {
            self.budget.spend(source.len())?;
            rules.patterns.push((schema.pattern(source, json)?, self.child(schema, json)?));
        }
        // Sort the patterns: the first matching pattern decides a verdict, which must not change when the
        // schema is normalized.
        rules.patterns.sort_by(|a, b| a.0.source.cmp(&b.0.source));

        let is_list = |(_, json): &(&str, &Json)| json.as_array().is_some();
        let (lists, schemas) = match schema.draft {
            Draft::Modern => (schema.members("dependentRequired")?, schema.members("dependentSchemas")?),
            _ => schema.members("dependencies")?.into_iter().partition(is_list),
        };
        for (name, json) in lists {
            let names = schema.property_names(name, json)?;
            if !names.is_empty() {
                rules.dependent_required.insert(name.to_owned(), names);
            }
        }
        for (name, json) in schemas {
            schema.reject_boolean_in_draft_4(name, json)?;
            rules.dependent_schemas.insert(name.to_owned(), self.child(schema, json)?);
        }
        Ok(rules)
    }

    fn load_additional(
        &mut self,
        schema: &LocatedJson<'j>,
        keyword: &str,
    ) -> Result<AdditionalMembers, SchemaError> {
        let Some(json) = schema.json.get(keyword) else { return Ok(AdditionalMembers::Unspecified) };
        match json.value {
            JsonValue::Bool(true) => Ok(AdditionalMembers::Allowed),
            JsonValue::Bool(false) => Ok(AdditionalMembers::Forbidden),
            JsonValue::Object(_) => Ok(AdditionalMembers::Schema(self.child(schema, json)?)),
            _ => Err(schema.invalid_value_error(keyword, "a schema, true or false", json)),
        }
    }
}

fn load_number_rules(schema: &LocatedJson<'_>, is_type_required: bool) -> Result<NumberRules, SchemaError> {
    let has_flags = schema.draft == Draft::Four;
    let limit = |keyword| match schema.json.get(keyword) {
        _ if has_flags => Ok(None),
        Some(flag) if flag.as_bool().is_some() => {
            Err(schema.invalid_value_error(keyword, "the limit itself unless `$schema` names draft 4", flag))
        }
        _ => schema.number(keyword),
    };
    let multiple_of = schema.number("multipleOf")?;
    if let (Some(divisor), Some(json)) = (&multiple_of, schema.json.get("multipleOf"))
        && divisor.is_zero()
    {
        return Err(schema.invalid_value_error("multipleOf", "greater than zero", json));
    }
    Ok(NumberRules {
        is_type_required,
        is_integer: false,
        minimum: schema.number("minimum")?,
        maximum: schema.number("maximum")?,
        exclusive_minimum: limit("exclusiveMinimum")?,
        exclusive_maximum: limit("exclusiveMaximum")?,
        is_minimum_exclusive: has_flags && schema.flag("exclusiveMinimum")?,
        is_maximum_exclusive: has_flags && schema.flag("exclusiveMaximum")?,
        multiple_of,
    })
}
