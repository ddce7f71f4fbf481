//! Parses the JSON text of an Avro schema into [`AvroTypes`].
//!
//! Where the specification is silent, the parser follows Avro's Java library: a `doc` or `namespace` that is
//! not a string counts as absent, a type may be used before its definition, and a type may be redefined
//! identically.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{
    AvroType, AvroTypes, EnumType, FullName, NamedTypeInfo, Primitive, RecordField, RecordType, TypeId,
    TypeShape,
};
use crate::json::{self, Json, JsonNumber, JsonObject, JsonValue, SyntaxExtensions, shortened};
use crate::limits::WorkBudget;
use crate::{SchemaError, TextPosition};

/// The maximum length of a name in bytes, including the namespace of a type's name. The limit is needed because
/// names are copied and compared often, and every type repeats its namespace.
const NAME_BYTES_MAX: usize = 1_024;
const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "size", "symbols"];
const FIELD_KEYS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

#[derive(Default)]
pub(super) struct AvroParser {
    types: AvroTypes,
    /// The fully defined named types, by full name.
    defined: BTreeMap<String, TypeId>,
    /// The names that have been used but not yet defined. Each maps to a placeholder type, which the definition
    /// later overwrites.
    forward_references: BTreeMap<String, TypeId>,
    budget: WorkBudget,
}

impl AvroParser {
    /// Parses one schema text and returns its root type. The text may use the types of previously parsed texts.
    pub(super) fn parse_document(&mut self, text: &str) -> Result<TypeId, SchemaError> {
        let mut json = json::parse_with(text, SyntaxExtensions { comments: true, trailing_text: false })?;
        json.replace_numbers(&JsonNumber::to_jackson_value);
        let first_new = self.types.0.len();
        let root = self.parse_type(&json, None)?;
        if let Some((name, &placeholder)) = self.forward_references.iter().min_by_key(|(_, id)| **id) {
            return Err(undefined_type_error(name, self.types[placeholder].position));
        }
        // Check the unions last, because a forward-referenced branch has no name until it is defined.
        for id in first_new..self.types.0.len() {
            self.check_union(id)?;
        }
        Ok(root)
    }

    /// Returns the id that the next parsed type will receive. All types parsed so far have smaller ids.
    pub(super) fn next_id(&self) -> TypeId {
        self.types.0.len()
    }

    pub(super) fn finish(self) -> AvroTypes {
        assert!(self.forward_references.is_empty(), "each document must resolve all its forward references");
        self.types
    }

    fn parse_type(&mut self, json: &Json, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        self.budget.spend(1)?;
        match &json.value {
            JsonValue::String(name) => self.resolve_name(name, namespace, json.position),
            JsonValue::Array(branches) => self.parse_union(branches, namespace, json.position),
            JsonValue::Object(_) => match required_text(json, "type", "a type")? {
                "record" | "error" => self.parse_record(json, namespace),
                "enum" => self.parse_enum(json, namespace),
                "fixed" => self.parse_fixed(json, namespace),
                keyword => self.parse_unnamed(keyword, json, namespace),
            },
            _ => Err(not_a_type_error(json)),
        }
    }

    fn parse_unnamed(
        &mut self,
        keyword: &str,
        json: &Json,
        namespace: Option<&str>,
    ) -> Result<TypeId, SchemaError> {
        let shape = match (keyword, Primitive::from_keyword(keyword)) {
            (_, Some(primitive)) => TypeShape::Primitive(primitive),
            ("array", None) => {
                TypeShape::Array(self.parse_type(required_member(json, "items", "an array")?, namespace)?)
            }
            ("map", None) => {
                TypeShape::Map(self.parse_type(required_member(json, "values", "a map")?, namespace)?)
            }
            (name, None) => return self.resolve_name(name, namespace, json.position),
        };
        Ok(self.add(shape, custom_attributes(json, &TYPE_KEYS), json.position))
    }

    fn resolve_name(
        &mut self,
        name: &str,
        namespace: Option<&str>,
        position: TextPosition,
    ) -> Result<TypeId, SchemaError> {
        if let Some(primitive) = Primitive::from_keyword(name) {
            return Ok(self.add(TypeShape::Primitive(primitive), JsonObject::default(), position));
        }
        let full_name = match namespace {
            Some(namespace) if !name.contains('.') => format!("{namespace}.{name}"),
            _ => name.to_owned(),
        };
        self.charge_for_name(&full_name, position)?;
        if let Some(&id) = self
            .defined
            .get(&full_name)
            .or(self.defined.get(name))
            .or(self.forward_references.get(&full_name))
        {
            return Ok(id);
        }
        let placeholder = self.add(TypeShape::Record(RecordType::default()), JsonObject::default(), position);
        self.forward_references.insert(full_name, placeholder);
        Ok(placeholder)
    }

    fn parse_union(
        &mut self,
        branches: &[Json],
        namespace: Option<&str>,
        position: TextPosition,
    ) -> Result<TypeId, SchemaError> {
        let mut ids = Vec::new();
        for branch in branches {
            if branch.as_array().is_some() {
                return Err(SchemaError::at(
                    branch.position,
                    "a union cannot hold another union: merge their branches",
                ));
            }
            ids.push(self.parse_type(branch, namespace)?);
        }
        Ok(self.add(TypeShape::Union(ids), JsonObject::default(), position))
    }

    fn check_union(&self, id: TypeId) -> Result<(), SchemaError> {
        let TypeShape::Union(branches) = &self.types[id].shape else { return Ok(()) };
        let mut seen = BTreeSet::new();
        match branches.iter().map(|&branch| self.types[branch].full_name()).find(|name| !seen.insert(*name)) {
            Some(name) => {
                Err(SchemaError::at(self.types[id].position, format!("the union has `{name}` twice")))
            }
            None => Ok(()),
        }
    }

    fn parse_record(&mut self, json: &Json, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        let named = self.parse_named_info(json, namespace, "a record")?;
        let mut record =
            RecordType { is_error: optional_text(json, "type") == Some("error"), ..RecordType::default() };
        for field in required_array(json, "fields", "a record")? {
            let type_id =
                self.parse_type(required_member(field, "type", "a field")?, named.name.namespace())?;
            self.add_field(&mut record, field, type_id)?;
        }
        self.define(named, TypeShape::Record(record), json)
    }

    fn add_field(
        &mut self,
        record: &mut RecordType,
        json: &Json,
        type_id: TypeId,
    ) -> Result<(), SchemaError> {
        let name = required_text(json, "name", "a field")?;
        check_name(name, json.position)?;
        self.charge_for_name(name, json.position)?;
        if record.field_indexes.insert(name.to_owned(), record.fields.len()).is_some() {
            return Err(SchemaError::at(json.position, format!("the record has two fields named `{name}`")));
        }
        let mut aliases = Vec::new();
        for alias in parse_aliases(json)? {
            self.charge_for_name(alias, json.position)?;
            aliases.push(alias.to_owned());
        }
        record.fields.push(RecordField {
            name: name.to_owned(),
            type_id,
            doc: optional_text(json, "doc").map(str::to_owned),
            default: json
                .get("default")
                .map(|default| field_default(default, &self.types[type_id]))
                .transpose()?,
            order: parse_order(json)?,
            aliases,
            attributes: custom_attributes(json, &FIELD_KEYS),
            position: json.position,
        });
        Ok(())
    }

    fn parse_enum(&mut self, json: &Json, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        let named = self.parse_named_info(json, namespace, "an enum")?;
        let mut parsed =
            EnumType { default: optional_text(json, "default").map(str::to_owned), ..EnumType::default() };
        for item in required_array(json, "symbols", "an enum")? {
            let symbol =
                item.as_str().ok_or_else(|| SchemaError::at(item.position, "a symbol must be a string"))?;
            check_name(symbol, item.position)?;
            self.charge_for_name(symbol, item.position)?;
            if parsed.symbol_indexes.insert(symbol.to_owned(), parsed.symbols.len()).is_some() {
                return Err(SchemaError::at(
                    item.position,
                    format!("the enum has the symbol `{symbol}` twice"),
                ));
            }
            parsed.symbols.push(symbol.to_owned());
        }
        if let Some(default) = &parsed.default
            && !parsed.symbol_indexes.contains_key(default)
        {
            let message = format!("the enum's default `{}` is not one of its symbols", shortened(default));
            return Err(SchemaError::at(json.position, message));
        }
        self.define(named, TypeShape::Enum(parsed), json)
    }

    fn parse_fixed(&mut self, json: &Json, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        /// The maximum size of a fixed type: the length of the largest array that Java can allocate.
        const SIZE_MAX: i64 = i32::MAX as i64 - 8;
        let named = self.parse_named_info(json, namespace, "a fixed type")?;
        let size = required_member(json, "size", "a fixed type")?;
        match size.as_number().and_then(JsonNumber::as_i64) {
            Some(bytes @ 0..=SIZE_MAX) => self.define(named, TypeShape::Fixed(bytes as usize), json),
            _ => Err(SchemaError::at(
                size.position,
                format!("`size` must be a number of bytes, not {}", size.describe()),
            )),
        }
    }

    fn parse_named_info(
        &mut self,
        json: &Json,
        enclosing: Option<&str>,
        description: &str,
    ) -> Result<NamedTypeInfo, SchemaError> {
        let name = FullName::new(
            required_text(json, "name", description)?,
            optional_text(json, "namespace").or(enclosing),
        );
        check_name(name.simple(), json.position)?;
        self.charge_for_name(name.full(), json.position)?;
        if Primitive::from_keyword(name.full()).is_some() {
            return Err(SchemaError::at(
                json.position,
                format!("`{}` is the name of a primitive type", name.full()),
            ));
        }
        let mut aliases = Vec::new();
        let mut seen = BTreeSet::new();
        for alias in parse_aliases(json)? {
            let alias = FullName::new(alias, name.namespace());
            self.charge_for_name(alias.full(), json.position)?;
            if seen.insert(alias.clone()) {
                aliases.push(alias);
            }
        }
        Ok(NamedTypeInfo { name, doc: optional_text(json, "doc").map(str::to_owned), aliases })
    }

    fn define(&mut self, named: NamedTypeInfo, shape: TypeShape, json: &Json) -> Result<TypeId, SchemaError> {
        let name = named.name.full().to_owned();
        let mut reserved = TYPE_KEYS.to_vec();
        if matches!(shape, TypeShape::Enum(_)) {
            reserved.push("default");
        }
        let attributes = custom_attributes(json, &reserved);
        let new = AvroType { shape, named: Some(named), attributes, position: json.position };
        if let Some(&earlier) = self.defined.get(&name) {
            if self.is_same_definition(&self.types[earlier], &new) {
                return Ok(earlier);
            }
            let message = format!(
                "`{name}` is already defined in another way: use it by its name, or rename one of the two"
            );
            return Err(SchemaError::at(json.position, message));
        }
        let id = match self.forward_references.remove(&name) {
            Some(placeholder) => placeholder,
            None => self.add(TypeShape::Record(RecordType::default()), JsonObject::default(), json.position),
        };
        self.types.0[id] = new;
        self.defined.insert(name, id);
        Ok(id)
    }

    /// Whether two type definitions are equal by the rules of Avro's Java library, which ignore docs, aliases
    /// and an enum's default. Does not compare the names of `a` and `b` themselves.
    fn is_same_definition(&self, a: &AvroType, b: &AvroType) -> bool {
        let same_field = |(a, b): (&RecordField, &RecordField)| {
            let same_declaration = a.name == b.name && a.default == b.default && a.order == b.order;
            same_declaration && a.attributes == b.attributes && self.is_same_type(a.type_id, b.type_id)
        };
        let same_shape = match (&a.shape, &b.shape) {
            (TypeShape::Primitive(a), TypeShape::Primitive(b)) => a == b,
            (TypeShape::Array(a), TypeShape::Array(b)) | (TypeShape::Map(a), TypeShape::Map(b)) => {
                self.is_same_type(*a, *b)
            }
            (TypeShape::Union(a), TypeShape::Union(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| self.is_same_type(*a, *b))
            }
            (TypeShape::Record(a), TypeShape::Record(b)) => {
                a.fields.len() == b.fields.len() && a.fields.iter().zip(&b.fields).all(same_field)
            }
            (TypeShape::Enum(a), TypeShape::Enum(b)) => a.symbols == b.symbols,
            (TypeShape::Fixed(a), TypeShape::Fixed(b)) => a == b,
            _ => false,
        };
        same_shape && a.attributes == b.attributes
    }

    fn is_same_type(&self, a: TypeId, b: TypeId) -> bool {
        // Compare named types by id: each name has exactly one id, even while it is still a placeholder.
        let has_name =
            matches!(self.types[a].shape, TypeShape::Record(_) | TypeShape::Enum(_) | TypeShape::Fixed(_));
        if has_name { a == b } else { self.is_same_definition(&self.types[a], &self.types[b]) }
    }

    fn add(&mut self, shape: TypeShape, attributes: JsonObject, position: TextPosition) -> TypeId {
        self.types.0.push(AvroType { attributes, ..AvroType::plain(shape, position) });
        self.types.0.len() - 1
    }

    /// Rejects a name that is longer than `NAME_BYTES_MAX`, and charges the cost of handling the name to the
    /// work budget, which bounds the parsing time. Also fails if that budget is exhausted.
    fn charge_for_name(&mut self, name: &str, position: TextPosition) -> Result<(), SchemaError> {
        if name.len() > NAME_BYTES_MAX {
            let message = format!("the name `{}` is longer than {NAME_BYTES_MAX} bytes", shortened(name));
            return Err(SchemaError::at(position, message));
        }
        Ok(self.budget.spend(1 + name.len() / 8)?)
    }
}

/// Rejects only empty names and names with control characters. Other registries contain names such as
/// `user-id`, whose records must stay readable; the `validate` module has the stricter rule for new schemas.
fn check_name(name: &str, position: TextPosition) -> Result<(), SchemaError> {
    if name.is_empty() || name.contains(char::is_control) {
        return Err(SchemaError::at(position, "a name must not be empty, or have control characters"));
    }
    Ok(())
}

/// Returns a field's default, converting a string to a number if the field is a float or double, as Avro's Java
/// library does. This conversion is how a default can be NaN. Fails if such a string is not a number.
fn field_default(default: &Json, field_type: &AvroType) -> Result<Json, SchemaError> {
    let is_floating = field_type.is(Primitive::Float) || field_type.is(Primitive::Double);
    let Some(text) = default.as_str().filter(|_| is_floating) else { return Ok(default.clone()) };
    let text = text.trim();
    let is_non_finite = matches!(text.trim_start_matches(['+', '-']), "NaN" | "Infinity");
    let digits = if is_non_finite { text } else { text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text) };
    match digits.parse::<f64>() {
        Ok(number) if is_non_finite || digits.contains(|c: char| c.is_ascii_digit()) => {
            Ok(Json { value: number.into(), position: default.position })
        }
        _ => Err(SchemaError::at(
            default.position,
            format!("the default {} is not a number", default.describe()),
        )),
    }
}

fn parse_order(field: &Json) -> Result<Option<&'static str>, SchemaError> {
    let Some(order) = field.get("order") else { return Ok(None) };
    match order.as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("ascending") => Ok(None),
        Some("descending") => Ok(Some("descending")),
        Some("ignore") => Ok(Some("ignore")),
        _ => Err(SchemaError::at(order.position, "`order` must be ascending, descending or ignore")),
    }
}

/// Returns the `aliases` of a type or field, without duplicates.
fn parse_aliases(json: &Json) -> Result<Vec<&str>, SchemaError> {
    let Some(aliases) = json.get("aliases") else { return Ok(Vec::new()) };
    let texts: Option<Vec<&str>> =
        aliases.as_array().and_then(|items| items.iter().map(Json::as_str).collect());
    let mut texts =
        texts.ok_or_else(|| SchemaError::at(aliases.position, "`aliases` must be an array of strings"))?;
    let mut seen = BTreeSet::new();
    texts.retain(|text| seen.insert(*text));
    Ok(texts)
}

fn custom_attributes(json: &Json, reserved: &[&str]) -> JsonObject {
    let mut attributes = JsonObject::default();
    for (key, value) in json.as_object().into_iter().flat_map(JsonObject::iter) {
        if !reserved.contains(&key) {
            attributes.insert(key, value.clone());
        }
    }
    attributes
}

fn required_member<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a Json, SchemaError> {
    json.get(key)
        .ok_or_else(|| SchemaError::at(json.position, format!("{owner} must be an object with `{key}`")))
}

fn required_text<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a str, SchemaError> {
    let value = required_member(json, key, owner)?;
    let message = || format!("`{key}` of {owner} must be a string, not {}", value.describe());
    value.as_str().ok_or_else(|| SchemaError::at(value.position, message()))
}

fn required_array<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a [Json], SchemaError> {
    let value = required_member(json, key, owner)?;
    let message = || format!("`{key}` of {owner} must be an array, not {}", value.describe());
    value.as_array().ok_or_else(|| SchemaError::at(value.position, message()))
}

fn optional_text<'a>(json: &'a Json, key: &str) -> Option<&'a str> {
    json.get(key)?.as_str()
}

fn not_a_type_error(json: &Json) -> SchemaError {
    let hint = if json.is_null() { ": write \"null\" in quotes" } else { "" };
    SchemaError::at(json.position, format!("{} is not a type{hint}", json.describe()))
}

fn undefined_type_error(name: &str, position: TextPosition) -> SchemaError {
    let simple_name = name.rsplit_once('.').map_or(name, |(_, simple)| simple);
    let message = match simple_name {
        "record" | "enum" | "array" | "map" | "fixed" => {
            format!(
                "`{simple_name}` is not a type by itself: write \"type\": {{\"type\": \"{simple_name}\", ...}}"
            )
        }
        "object" => {
            "Avro has no type `object`: if this is a JSON Schema, give its schema type as JSON".to_owned()
        }
        "integer" => "Avro has no type `integer`: write int or long".to_owned(),
        "number" => "Avro has no type `number`: write double".to_owned(),
        "bool" => "Avro has no type `bool`: write boolean".to_owned(),
        _ => format!(
            "the type `{name}` is not defined: define it, or add a reference to the subject that does"
        ),
    };
    SchemaError::at(position, message)
}
