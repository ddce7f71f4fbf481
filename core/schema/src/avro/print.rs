//! Prints an Avro schema like Java's `Schema.toString`: with the same keys in the same order, and with each
//! name in its shortest form.

use std::collections::BTreeSet;

use super::model::{AvroType, AvroTypes, FullName, NamedTypeInfo, RecordField, TypeId, TypeShape};
use crate::SchemaError;
use crate::json::{JsonObject, write_string};
use crate::limits::{SCHEMA_BYTES_MAX, WorkBudget};

/// Returns the schema's text as the registry stores it. Each named type is defined at its first use, except
/// that the types in `referenced` are printed by name only. Fails if the text exceeds `SCHEMA_BYTES_MAX`, or if
/// the schema is too deeply nested or too complex.
pub(super) fn print_schema(
    types: &AvroTypes,
    root: TypeId,
    referenced: &BTreeSet<TypeId>,
) -> Result<String, SchemaError> {
    let mut printer =
        AvroPrinter { types, defined: referenced.clone(), out: String::new(), budget: WorkBudget::default() };
    printer.write_type(root, None)?;
    Ok(printer.out)
}

struct AvroPrinter<'a> {
    types: &'a AvroTypes,
    /// The named types that the printer writes by name only: those that the output already defines, and
    /// initially the `referenced` types passed to `print_schema`.
    defined: BTreeSet<TypeId>,
    out: String,
    budget: WorkBudget,
}

impl AvroPrinter<'_> {
    fn write_type(&mut self, id: TypeId, namespace: Option<&str>) -> Result<(), SchemaError> {
        self.budget.enter()?;
        let avro_type = &self.types[id];
        match (&avro_type.shape, &avro_type.named) {
            (TypeShape::Primitive(_), _) if avro_type.attributes.is_empty() => {
                write_string(&mut self.out, avro_type.keyword());
            }
            (TypeShape::Union(branches), _) => {
                self.out.push('[');
                for &branch in branches {
                    self.write_separator();
                    self.write_type(branch, namespace)?;
                }
                self.out.push(']');
            }
            (_, Some(named)) if !self.defined.insert(id) => {
                write_string(&mut self.out, relative_name(&named.name, namespace));
            }
            _ => self.write_definition(avro_type, namespace)?,
        }
        self.budget.leave();
        if self.out.len() > SCHEMA_BYTES_MAX {
            return Err(SchemaError::new(format!(
                "the stored schema would have more than {SCHEMA_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    fn write_definition(&mut self, avro_type: &AvroType, enclosing: Option<&str>) -> Result<(), SchemaError> {
        let is_error = matches!(&avro_type.shape, TypeShape::Record(record) if record.is_error);
        self.out.push('{');
        self.write_text_member("type", Some(if is_error { "error" } else { avro_type.keyword() }));
        let mut namespace = enclosing;
        if let Some(named) = &avro_type.named {
            namespace = named.name.namespace();
            self.write_text_member("name", Some(named.name.simple()));
            if namespace != enclosing {
                self.write_text_member("namespace", Some(namespace.unwrap_or("")));
            }
            self.write_text_member("doc", named.doc.as_deref());
        }
        match &avro_type.shape {
            TypeShape::Primitive(_) | TypeShape::Union(_) => {}
            TypeShape::Array(items) => self.write_type_member("items", *items, namespace)?,
            TypeShape::Map(values) => self.write_type_member("values", *values, namespace)?,
            TypeShape::Record(record) => self.write_fields(&record.fields, namespace)?,
            TypeShape::Enum(enumeration) => {
                self.write_list("symbols", &mut enumeration.symbols.iter().map(String::as_str));
                self.write_text_member("default", enumeration.default.as_deref());
            }
            TypeShape::Fixed(size) => {
                self.write_key("size");
                self.out.push_str(&size.to_string());
            }
        }
        self.write_attributes(&avro_type.attributes);
        if let Some(NamedTypeInfo { aliases, .. }) = &avro_type.named
            && !aliases.is_empty()
        {
            self.write_list("aliases", &mut aliases.iter().map(|alias| relative_name(alias, namespace)));
        }
        self.out.push('}');
        Ok(())
    }

    fn write_fields(&mut self, fields: &[RecordField], namespace: Option<&str>) -> Result<(), SchemaError> {
        self.write_key("fields");
        self.out.push('[');
        for field in fields {
            self.write_separator();
            self.out.push('{');
            self.write_text_member("name", Some(&field.name));
            self.write_type_member("type", field.type_id, namespace)?;
            self.write_text_member("doc", field.doc.as_deref());
            if let Some(default) = &field.default {
                self.write_key("default");
                default.write(&mut self.out);
            }
            self.write_text_member("order", field.order);
            if !field.aliases.is_empty() {
                self.write_list("aliases", &mut field.aliases.iter().map(String::as_str));
            }
            self.write_attributes(&field.attributes);
            self.out.push('}');
        }
        self.out.push(']');
        Ok(())
    }

    fn write_attributes(&mut self, attributes: &JsonObject) {
        for (key, value) in attributes.iter() {
            self.write_key(key);
            value.write(&mut self.out);
        }
    }

    fn write_type_member(
        &mut self,
        key: &str,
        id: TypeId,
        namespace: Option<&str>,
    ) -> Result<(), SchemaError> {
        self.write_key(key);
        self.write_type(id, namespace)
    }

    fn write_text_member(&mut self, key: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.write_key(key);
            write_string(&mut self.out, text);
        }
    }

    fn write_list(&mut self, key: &str, texts: &mut dyn Iterator<Item = &str>) {
        self.write_key(key);
        self.out.push('[');
        for text in texts {
            self.write_separator();
            write_string(&mut self.out, text);
        }
        self.out.push(']');
    }

    fn write_key(&mut self, key: &str) {
        self.write_separator();
        write_string(&mut self.out, key);
        self.out.push(':');
    }

    /// Writes a comma, except at the start of an object or array.
    fn write_separator(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }
}

/// Returns the shortest form of `name` inside `namespace`: the simple name if the namespaces match and it is
/// not a keyword, otherwise the full name.
fn relative_name<'a>(name: &'a FullName, namespace: Option<&str>) -> &'a str {
    const KEYWORDS: [&str; 14] = [
        "record", "enum", "array", "map", "union", "fixed", "string", "bytes", "int", "long", "float",
        "double", "boolean", "null",
    ];
    if name.namespace() == namespace && !KEYWORDS.contains(&name.simple()) {
        name.simple()
    } else {
        name.full()
    }
}
