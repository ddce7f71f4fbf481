//! Parses the JSON text of an Avro schema into [`AvroTypes`].
//!
//! Where the specification is silent, the parser follows Avro's Java library: a `doc` or `namespace` that is
//! not a string counts as absent, a type may be used before its definition, and a type may be redefined
//! identically.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Enum, Field, Name, Named, Primitive, Record, Shape, Type, TypeId, Types};
use crate::json::{self, Json, Number, Object, Syntax, Value, shortened};
use crate::limits::Budget;
use crate::{Invalid, Position};

/// The maximum length of a name. Names are copied and compared often, and every type repeats its namespace.
const NAME_BYTES_MAX: usize = 1_024;
const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "size", "symbols"];
const FIELD_KEYS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

#[derive(Default)]
pub(super) struct Parser {
    types: Types,
    /// The fully defined named types, by full name.
    defined: BTreeMap<String, TypeId>,
    /// The names that have been used but not yet defined. Each maps to a placeholder type, which the definition
    /// later overwrites.
    awaited: BTreeMap<String, TypeId>,
    budget: Budget,
}

impl Parser {
    /// Parses one schema text and returns its root type. The text may use the types of previously parsed texts.
    pub(super) fn document(&mut self, text: &str) -> Result<TypeId, Invalid> {
        let mut json = json::parse_with(text, Syntax { comments: true, trailing_text: false })?;
        json.replace_numbers(&Number::as_jackson_prints);
        let first_new = self.types.0.len();
        let root = self.any_type(&json, None)?;
        if let Some((name, &placeholder)) = self.awaited.iter().min_by_key(|(_, id)| **id) {
            return Err(undefined(name, self.types[placeholder].position));
        }
        // Check the unions last, because a forward-referenced branch has no name until it is defined.
        for id in first_new..self.types.0.len() {
            self.check_union(id)?;
        }
        Ok(root)
    }

    /// Returns the id that the next added type will receive.
    pub(super) fn next_id(&self) -> TypeId {
        self.types.0.len()
    }

    pub(super) fn finish(self) -> Types {
        assert!(self.awaited.is_empty(), "each document must resolve all its forward references");
        self.types
    }

    fn any_type(&mut self, json: &Json, namespace: Option<&str>) -> Result<TypeId, Invalid> {
        self.budget.spend(1)?;
        match &json.value {
            Value::String(name) => self.by_name(name, namespace, json.position),
            Value::Array(branches) => self.union(branches, namespace, json.position),
            Value::Object(_) => match text_of(json, "type", "a type")? {
                "record" | "error" => self.record(json, namespace),
                "enum" => self.enumeration(json, namespace),
                "fixed" => self.fixed(json, namespace),
                keyword => self.unnamed(keyword, json, namespace),
            },
            _ => Err(not_a_type(json)),
        }
    }

    fn unnamed(&mut self, keyword: &str, json: &Json, namespace: Option<&str>) -> Result<TypeId, Invalid> {
        let shape = match (keyword, Primitive::from_keyword(keyword)) {
            (_, Some(primitive)) => Shape::Primitive(primitive),
            ("array", None) => Shape::Array(self.any_type(member(json, "items", "an array")?, namespace)?),
            ("map", None) => Shape::Map(self.any_type(member(json, "values", "a map")?, namespace)?),
            (name, None) => return self.by_name(name, namespace, json.position),
        };
        Ok(self.add(shape, foreign_attributes(json, &TYPE_KEYS), json.position))
    }

    fn by_name(
        &mut self,
        name: &str,
        namespace: Option<&str>,
        position: Position,
    ) -> Result<TypeId, Invalid> {
        if let Some(primitive) = Primitive::from_keyword(name) {
            return Ok(self.add(Shape::Primitive(primitive), Object::default(), position));
        }
        let full = match namespace {
            Some(namespace) if !name.contains('.') => format!("{namespace}.{name}"),
            _ => name.to_owned(),
        };
        self.pay_for_name(&full, position)?;
        if let Some(&id) = self.defined.get(&full).or(self.defined.get(name)).or(self.awaited.get(&full)) {
            return Ok(id);
        }
        let placeholder = self.add(Shape::Record(Record::default()), Object::default(), position);
        self.awaited.insert(full, placeholder);
        Ok(placeholder)
    }

    fn union(
        &mut self,
        branches: &[Json],
        namespace: Option<&str>,
        position: Position,
    ) -> Result<TypeId, Invalid> {
        let mut ids = Vec::new();
        for branch in branches {
            if branch.as_array().is_some() {
                return Err(Invalid::at(
                    branch.position,
                    "a union cannot hold another union: merge their branches",
                ));
            }
            ids.push(self.any_type(branch, namespace)?);
        }
        Ok(self.add(Shape::Union(ids), Object::default(), position))
    }

    fn check_union(&self, id: TypeId) -> Result<(), Invalid> {
        let Shape::Union(branches) = &self.types[id].shape else { return Ok(()) };
        let mut seen = BTreeSet::new();
        match branches.iter().map(|&branch| self.types[branch].full_name()).find(|name| !seen.insert(*name)) {
            Some(name) => Err(Invalid::at(self.types[id].position, format!("the union has `{name}` twice"))),
            None => Ok(()),
        }
    }

    fn record(&mut self, json: &Json, namespace: Option<&str>) -> Result<TypeId, Invalid> {
        let named = self.named(json, namespace, "a record")?;
        let mut record =
            Record { is_error: optional_text(json, "type") == Some("error"), ..Record::default() };
        for field in array_of(json, "fields", "a record")? {
            let type_id = self.any_type(member(field, "type", "a field")?, named.name.namespace())?;
            self.add_field(&mut record, field, type_id)?;
        }
        self.define(named, Shape::Record(record), json)
    }

    fn add_field(&mut self, record: &mut Record, json: &Json, type_id: TypeId) -> Result<(), Invalid> {
        let name = text_of(json, "name", "a field")?;
        check_name(name, json.position)?;
        self.pay_for_name(name, json.position)?;
        if record.places.insert(name.to_owned(), record.fields.len()).is_some() {
            return Err(Invalid::at(json.position, format!("the record has two fields named `{name}`")));
        }
        let mut aliases = Vec::new();
        for alias in aliases_of(json)? {
            self.pay_for_name(alias, json.position)?;
            aliases.push(alias.to_owned());
        }
        record.fields.push(Field {
            name: name.to_owned(),
            type_id,
            doc: optional_text(json, "doc").map(str::to_owned),
            default: json
                .get("default")
                .map(|default| field_default(default, &self.types[type_id]))
                .transpose()?,
            order: order_of(json)?,
            aliases,
            attributes: foreign_attributes(json, &FIELD_KEYS),
            position: json.position,
        });
        Ok(())
    }

    fn enumeration(&mut self, json: &Json, namespace: Option<&str>) -> Result<TypeId, Invalid> {
        let named = self.named(json, namespace, "an enum")?;
        let mut parsed =
            Enum { default: optional_text(json, "default").map(str::to_owned), ..Enum::default() };
        for item in array_of(json, "symbols", "an enum")? {
            let symbol =
                item.as_str().ok_or_else(|| Invalid::at(item.position, "a symbol must be a string"))?;
            check_name(symbol, item.position)?;
            self.pay_for_name(symbol, item.position)?;
            if parsed.places.insert(symbol.to_owned(), parsed.symbols.len()).is_some() {
                return Err(Invalid::at(item.position, format!("the enum has the symbol `{symbol}` twice")));
            }
            parsed.symbols.push(symbol.to_owned());
        }
        if let Some(default) = &parsed.default
            && !parsed.places.contains_key(default)
        {
            let message = format!("the enum's default `{}` is not one of its symbols", shortened(default));
            return Err(Invalid::at(json.position, message));
        }
        self.define(named, Shape::Enum(parsed), json)
    }

    fn fixed(&mut self, json: &Json, namespace: Option<&str>) -> Result<TypeId, Invalid> {
        /// The maximum size of a fixed type: the length of the largest array that Java can allocate.
        const SIZE_MAX: i64 = i32::MAX as i64 - 8;
        let named = self.named(json, namespace, "a fixed type")?;
        let size = member(json, "size", "a fixed type")?;
        match size.as_number().and_then(Number::as_i64) {
            Some(bytes @ 0..=SIZE_MAX) => self.define(named, Shape::Fixed(bytes as usize), json),
            _ => Err(Invalid::at(
                size.position,
                format!("`size` must be a number of bytes, not {}", size.describe()),
            )),
        }
    }

    fn named(&mut self, json: &Json, enclosing: Option<&str>, what: &str) -> Result<Named, Invalid> {
        let name = Name::new(text_of(json, "name", what)?, optional_text(json, "namespace").or(enclosing));
        check_name(name.simple(), json.position)?;
        self.pay_for_name(name.full(), json.position)?;
        if Primitive::from_keyword(name.full()).is_some() {
            return Err(Invalid::at(
                json.position,
                format!("`{}` is the name of a primitive type", name.full()),
            ));
        }
        let mut aliases = Vec::new();
        let mut seen = BTreeSet::new();
        for alias in aliases_of(json)? {
            let alias = Name::new(alias, name.namespace());
            self.pay_for_name(alias.full(), json.position)?;
            if seen.insert(alias.clone()) {
                aliases.push(alias);
            }
        }
        Ok(Named { name, doc: optional_text(json, "doc").map(str::to_owned), aliases })
    }

    fn define(&mut self, named: Named, shape: Shape, json: &Json) -> Result<TypeId, Invalid> {
        let name = named.name.full().to_owned();
        let mut reserved = TYPE_KEYS.to_vec();
        if matches!(shape, Shape::Enum(_)) {
            reserved.push("default");
        }
        let attributes = foreign_attributes(json, &reserved);
        let new = Type { shape, named: Some(named), attributes, position: json.position };
        if let Some(&earlier) = self.defined.get(&name) {
            if self.same_definition(&self.types[earlier], &new) {
                return Ok(earlier);
            }
            let message = format!(
                "`{name}` is already defined in another way: use it by its name, or rename one of the two"
            );
            return Err(Invalid::at(json.position, message));
        }
        let id = match self.awaited.remove(&name) {
            Some(placeholder) => placeholder,
            None => self.add(Shape::Record(Record::default()), Object::default(), json.position),
        };
        self.types.0[id] = new;
        self.defined.insert(name, id);
        Ok(id)
    }

    /// Whether two type definitions are equal by the Java library's rules, which ignore docs, aliases and an
    /// enum's default.
    fn same_definition(&self, a: &Type, b: &Type) -> bool {
        let same_field = |(a, b): (&Field, &Field)| {
            let same_declaration = a.name == b.name && a.default == b.default && a.order == b.order;
            same_declaration && a.attributes == b.attributes && self.same_type(a.type_id, b.type_id)
        };
        let same_shape = match (&a.shape, &b.shape) {
            (Shape::Primitive(a), Shape::Primitive(b)) => a == b,
            (Shape::Array(a), Shape::Array(b)) | (Shape::Map(a), Shape::Map(b)) => self.same_type(*a, *b),
            (Shape::Union(a), Shape::Union(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| self.same_type(*a, *b))
            }
            (Shape::Record(a), Shape::Record(b)) => {
                a.fields.len() == b.fields.len() && a.fields.iter().zip(&b.fields).all(same_field)
            }
            (Shape::Enum(a), Shape::Enum(b)) => a.symbols == b.symbols,
            (Shape::Fixed(a), Shape::Fixed(b)) => a == b,
            _ => false,
        };
        same_shape && a.attributes == b.attributes
    }

    fn same_type(&self, a: TypeId, b: TypeId) -> bool {
        // Compare named types by id: each name has exactly one id, even while it is still a placeholder.
        let has_name = matches!(self.types[a].shape, Shape::Record(_) | Shape::Enum(_) | Shape::Fixed(_));
        if has_name { a == b } else { self.same_definition(&self.types[a], &self.types[b]) }
    }

    fn add(&mut self, shape: Shape, attributes: Object, position: Position) -> TypeId {
        self.types.0.push(Type { attributes, ..Type::plain(shape, position) });
        self.types.0.len() - 1
    }

    /// Rejects a name that is too long, and deducts the cost of handling the name from the work budget.
    fn pay_for_name(&mut self, name: &str, position: Position) -> Result<(), Invalid> {
        if name.len() > NAME_BYTES_MAX {
            let message = format!("the name `{}` is longer than {NAME_BYTES_MAX} bytes", shortened(name));
            return Err(Invalid::at(position, message));
        }
        Ok(self.budget.spend(1 + name.len() / 8)?)
    }
}

/// Rejects only empty names and names with control characters. Other registries contain names such as
/// `user-id`, whose records must stay readable; the `validate` module has the stricter rule for new schemas.
fn check_name(name: &str, position: Position) -> Result<(), Invalid> {
    if name.is_empty() || name.contains(char::is_control) {
        return Err(Invalid::at(position, "a name must not be empty, or have control characters"));
    }
    Ok(())
}

/// Returns a field's default, converting a string to a number if the field is a float or double, as the Java
/// library does. This conversion is how a default can be NaN.
fn field_default(default: &Json, field_type: &Type) -> Result<Json, Invalid> {
    let is_floating = field_type.is(Primitive::Float) || field_type.is(Primitive::Double);
    let Some(text) = default.as_str().filter(|_| is_floating) else { return Ok(default.clone()) };
    let text = text.trim();
    let is_word = matches!(text.trim_start_matches(['+', '-']), "NaN" | "Infinity");
    let digits = if is_word { text } else { text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text) };
    match digits.parse::<f64>() {
        Ok(number) if is_word || digits.contains(|c: char| c.is_ascii_digit()) => {
            Ok(Json { value: number.into(), position: default.position })
        }
        _ => {
            Err(Invalid::at(default.position, format!("the default {} is not a number", default.describe())))
        }
    }
}

fn order_of(field: &Json) -> Result<Option<&'static str>, Invalid> {
    let Some(order) = field.get("order") else { return Ok(None) };
    match order.as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("ascending") => Ok(None),
        Some("descending") => Ok(Some("descending")),
        Some("ignore") => Ok(Some("ignore")),
        _ => Err(Invalid::at(order.position, "`order` must be ascending, descending or ignore")),
    }
}

/// Returns the `aliases` of a type or field, without duplicates.
fn aliases_of(json: &Json) -> Result<Vec<&str>, Invalid> {
    let Some(aliases) = json.get("aliases") else { return Ok(Vec::new()) };
    let texts: Option<Vec<&str>> =
        aliases.as_array().and_then(|items| items.iter().map(Json::as_str).collect());
    let mut texts =
        texts.ok_or_else(|| Invalid::at(aliases.position, "`aliases` must be an array of strings"))?;
    let mut seen = BTreeSet::new();
    texts.retain(|text| seen.insert(*text));
    Ok(texts)
}

fn foreign_attributes(json: &Json, reserved: &[&str]) -> Object {
    let mut attributes = Object::default();
    for (key, value) in json.as_object().into_iter().flat_map(Object::iter) {
        if !reserved.contains(&key) {
            attributes.insert(key, value.clone());
        }
    }
    attributes
}

fn member<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a Json, Invalid> {
    json.get(key).ok_or_else(|| Invalid::at(json.position, format!("{owner} must be an object with `{key}`")))
}

fn text_of<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a str, Invalid> {
    let value = member(json, key, owner)?;
    let message = || format!("`{key}` of {owner} must be a string, not {}", value.describe());
    value.as_str().ok_or_else(|| Invalid::at(value.position, message()))
}

fn array_of<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a [Json], Invalid> {
    let value = member(json, key, owner)?;
    let message = || format!("`{key}` of {owner} must be an array, not {}", value.describe());
    value.as_array().ok_or_else(|| Invalid::at(value.position, message()))
}

fn optional_text<'a>(json: &'a Json, key: &str) -> Option<&'a str> {
    json.get(key)?.as_str()
}

fn not_a_type(json: &Json) -> Invalid {
    let hint = if json.is_null() { ": write \"null\" in quotes" } else { "" };
    Invalid::at(json.position, format!("{} is not a type{hint}", json.describe()))
}

fn undefined(name: &str, position: Position) -> Invalid {
    let written = name.rsplit_once('.').map_or(name, |(_, simple)| simple);
    let message = match written {
        "record" | "enum" | "array" | "map" | "fixed" => {
            format!("`{written}` is not a type by itself: write \"type\": {{\"type\": \"{written}\", ...}}")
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
    Invalid::at(position, message)
}
