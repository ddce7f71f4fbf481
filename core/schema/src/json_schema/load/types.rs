//! Loads the `type` keyword and the keywords that apply to only one JSON type.

use std::collections::{BTreeMap, BTreeSet};

use super::Loader;
use crate::Invalid;
use crate::json::{Json, Value};
use crate::json_schema::documents::{Draft, Located};
use crate::json_schema::fingerprint;
use crate::json_schema::model::{
    ArrayRules, Node, NumberRules, ObjectRules, Others, Rule, Shape, StringRules,
};

const TYPES: [&str; 7] = ["string", "integer", "number", "boolean", "null", "array", "object"];

/// Returns the keywords that apply to the JSON type `name` in `draft`.
fn keywords(name: &str, draft: Draft) -> &'static [&'static str] {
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

/// Whether the schema has `keyword`. In the modern drafts, Confluent treats an empty `properties` or
/// `patternProperties` as absent.
fn makes_part(schema: &Located<'_>, keyword: &str) -> bool {
    let Some(json) = schema.json.get(keyword) else { return false };
    let is_empty = json.as_object().is_some_and(|object| object.is_empty());
    !(schema.draft == Draft::Modern && matches!(keyword, "properties" | "patternProperties") && is_empty)
}

impl<'j> Loader<'_, 'j> {
    /// Builds the type-specific nodes of a schema: one for `type` with the keywords of the declared types, and
    /// one for each undeclared type whose keywords the schema uses.
    pub(super) fn typed_parts(&mut self, schema: &Located<'j>) -> Result<Vec<Node>, Invalid> {
        let mut parts = Vec::new();
        let mut declared = Vec::new();
        if let Some(json) = schema.json.get("type") {
            for item in json.as_array().unwrap_or(std::slice::from_ref(json)) {
                let Some(name) = item.as_str().filter(|name| TYPES.contains(name)) else {
                    return Err(schema.must_be("type", &format!("one of {}", TYPES.join(", ")), item));
                };
                if !declared.contains(&name) {
                    declared.push(name);
                    parts.push(self.typed_part(schema, name, true)?);
                }
            }
            if json.as_array().is_some() {
                parts = vec![self.imply(Rule::Any, parts)?];
            }
        }
        for name in ["array", "object", "number", "string"] {
            let is_declared = declared.contains(&name) || (name == "number" && declared.contains(&"integer"));
            if !is_declared && keywords(name, schema.draft).iter().any(|keyword| makes_part(schema, keyword))
            {
                parts.push(self.typed_part(schema, name, false)?);
            }
        }
        Ok(parts)
    }

    fn typed_part(&mut self, schema: &Located<'j>, name: &str, demands_type: bool) -> Result<Node, Invalid> {
        let shape = match name {
            "null" => Shape::Null,
            "boolean" => Shape::Boolean,
            "string" => Shape::String(Box::new(self.string(schema, demands_type)?)),
            "integer" | "number" => {
                let rules = NumberRules { is_integer: name == "integer", ..number(schema, demands_type)? };
                Shape::Number(Box::new(rules))
            }
            "array" => Shape::Array(Box::new(self.array(schema, demands_type)?)),
            "object" => Shape::Object(Box::new(self.object(schema, demands_type)?)),
            _ => unreachable!("`{name}` is one of the types"),
        };
        let of_type = if demands_type { fingerprint::of_type(name) } else { 0 };
        let fingerprint =
            self.fingerprints.of_keywords(schema.json, keywords(name, schema.draft)).wrapping_add(of_type);
        Ok(Node { fingerprint, ..Node::new(shape) })
    }

    fn string(&mut self, schema: &Located<'j>, demands_type: bool) -> Result<StringRules, Invalid> {
        schema.text("format")?;
        let mut pattern = None;
        if let (Some(written), Some(at)) = (schema.text("pattern")?, schema.json.get("pattern")) {
            self.budget.spend(written.len())?;
            pattern = Some(schema.pattern(written, at)?);
        }
        Ok(StringRules { demands_type, length: schema.counts("minLength", "maxLength")?, pattern })
    }

    fn array(&mut self, schema: &Located<'j>, demands_type: bool) -> Result<ArrayRules, Invalid> {
        let mut rules = ArrayRules {
            demands_type,
            count: schema.counts("minItems", "maxItems")?,
            is_unique: schema.flag("uniqueItems")?,
            every_item: None,
            tuple: Vec::new(),
            others: Others::Unmentioned,
            others_apply: true,
            contains: None,
        };
        let items = schema.json.get("items");
        if let Some(items) = items {
            schema.refuse_flag_in_draft_4("items", items)?;
        }
        let old_tuple = items.filter(|items| items.as_array().is_some());
        if schema.draft == Draft::Modern {
            if let Some(tuple) = old_tuple {
                let message =
                    "`items` must be one schema here: list the items of a tuple under `prefixItems`";
                return Err(schema.invalid(tuple, message.to_owned()));
            }
            rules.tuple = self.children(schema, "prefixItems")?;
            match self.others(schema, "items")? {
                Others::Fit(every_item) if rules.tuple.is_empty() => rules.every_item = Some(every_item),
                others => rules.others = others,
            }
        } else {
            rules.others = self.others(schema, "additionalItems")?;
            rules.others_apply = old_tuple.is_some();
            if old_tuple.is_some() {
                rules.tuple = self.children(schema, "items")?;
            } else {
                rules.every_item = self.optional_child(schema, "items")?;
            }
            if rules.every_item.is_some() && rules.others == Others::Refused {
                rules.others = Others::Allowed;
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

    fn object(&mut self, schema: &Located<'j>, demands_type: bool) -> Result<ObjectRules, Invalid> {
        let mut rules = ObjectRules {
            demands_type,
            count: schema.counts("minProperties", "maxProperties")?,
            properties: BTreeMap::new(),
            required: BTreeSet::new(),
            patterns: Vec::new(),
            others: self.others(schema, "additionalProperties")?,
            names: if schema.draft >= Draft::Six {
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
            rules.required = schema.names("required", json)?;
        }
        for (written, json) in schema.members("patternProperties")? {
            self.budget.spend(written.len())?;
            rules.patterns.push((schema.pattern(written, json)?, self.child(schema, json)?));
        }
        // Sort the patterns: the first matching pattern decides a verdict, which must not change when the
        // schema is normalized.
        rules.patterns.sort_by(|a, b| a.0.written.cmp(&b.0.written));

        let is_list = |(_, json): &(&str, &Json)| json.as_array().is_some();
        let (lists, schemas) = match schema.draft {
            Draft::Modern => (schema.members("dependentRequired")?, schema.members("dependentSchemas")?),
            _ => schema.members("dependencies")?.into_iter().partition(is_list),
        };
        for (name, json) in lists {
            let names = schema.names(name, json)?;
            if !names.is_empty() {
                rules.dependent_required.insert(name.to_owned(), names);
            }
        }
        for (name, json) in schemas {
            schema.refuse_flag_in_draft_4(name, json)?;
            rules.dependent_schemas.insert(name.to_owned(), self.child(schema, json)?);
        }
        Ok(rules)
    }

    fn others(&mut self, schema: &Located<'j>, keyword: &str) -> Result<Others, Invalid> {
        let Some(json) = schema.json.get(keyword) else { return Ok(Others::Unmentioned) };
        match json.value {
            Value::Bool(true) => Ok(Others::Allowed),
            Value::Bool(false) => Ok(Others::Refused),
            Value::Object(_) => Ok(Others::Fit(self.child(schema, json)?)),
            _ => Err(schema.must_be(keyword, "a schema, true or false", json)),
        }
    }
}

fn number(schema: &Located<'_>, demands_type: bool) -> Result<NumberRules, Invalid> {
    let has_flags = schema.draft == Draft::Four;
    let limit = |keyword| match schema.json.get(keyword) {
        _ if has_flags => Ok(None),
        Some(flag) if flag.as_bool().is_some() => {
            Err(schema.must_be(keyword, "the limit itself unless `$schema` names draft 4", flag))
        }
        _ => schema.number(keyword),
    };
    let multiple_of = schema.number("multipleOf")?;
    if let (Some(divisor), Some(json)) = (&multiple_of, schema.json.get("multipleOf"))
        && divisor.is_zero()
    {
        return Err(schema.must_be("multipleOf", "greater than zero", json));
    }
    Ok(NumberRules {
        demands_type,
        is_integer: false,
        minimum: schema.number("minimum")?,
        maximum: schema.number("maximum")?,
        exclusive_minimum: limit("exclusiveMinimum")?,
        exclusive_maximum: limit("exclusiveMaximum")?,
        excludes_minimum: has_flags && schema.flag("exclusiveMinimum")?,
        excludes_maximum: has_flags && schema.flag("exclusiveMaximum")?,
        multiple_of,
    })
}
