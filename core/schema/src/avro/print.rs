//! Prints an Avro schema like Java's `Schema.toString`: with the same keys in the same order, and with each
//! name in its shortest form.

use std::collections::BTreeSet;

use super::model::{Field, Name, Named, Shape, Type, TypeId, Types};
use crate::Invalid;
use crate::json::{Object, write_string};
use crate::limits::{Budget, SCHEMA_BYTES_MAX};

/// Returns the schema's text as the registry stores it. Each named type is defined at its first use, unless it
/// is in `referenced`.
pub(super) fn text(types: &Types, root: TypeId, referenced: &BTreeSet<TypeId>) -> Result<String, Invalid> {
    let mut printer =
        Printer { types, known: referenced.clone(), out: String::new(), budget: Budget::default() };
    printer.any_type(root, None)?;
    Ok(printer.out)
}

struct Printer<'a> {
    types: &'a Types,
    /// The named types that are already defined, in the output or in a referenced schema. These types are
    /// printed by name only.
    known: BTreeSet<TypeId>,
    out: String,
    budget: Budget,
}

impl Printer<'_> {
    fn any_type(&mut self, id: TypeId, namespace: Option<&str>) -> Result<(), Invalid> {
        self.budget.enter()?;
        let printed = &self.types[id];
        match (&printed.shape, &printed.named) {
            (Shape::Primitive(_), _) if printed.attributes.is_empty() => {
                write_string(&mut self.out, printed.keyword());
            }
            (Shape::Union(branches), _) => {
                self.out.push('[');
                for &branch in branches {
                    self.separate();
                    self.any_type(branch, namespace)?;
                }
                self.out.push(']');
            }
            (_, Some(named)) if !self.known.insert(id) => {
                write_string(&mut self.out, within(&named.name, namespace));
            }
            _ => self.definition(printed, namespace)?,
        }
        self.budget.leave();
        if self.out.len() > SCHEMA_BYTES_MAX {
            return Err(Invalid::new(format!(
                "the stored schema would have more than {SCHEMA_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    fn definition(&mut self, printed: &Type, enclosing: Option<&str>) -> Result<(), Invalid> {
        let is_error = matches!(&printed.shape, Shape::Record(record) if record.is_error);
        self.out.push('{');
        self.text_member("type", Some(if is_error { "error" } else { printed.keyword() }));
        let mut namespace = enclosing;
        if let Some(named) = &printed.named {
            namespace = named.name.namespace();
            self.text_member("name", Some(named.name.simple()));
            if namespace != enclosing {
                self.text_member("namespace", Some(namespace.unwrap_or("")));
            }
            self.text_member("doc", named.doc.as_deref());
        }
        match &printed.shape {
            Shape::Primitive(_) | Shape::Union(_) => {}
            Shape::Array(items) => self.type_member("items", *items, namespace)?,
            Shape::Map(values) => self.type_member("values", *values, namespace)?,
            Shape::Record(record) => self.fields(&record.fields, namespace)?,
            Shape::Enum(enumeration) => {
                self.list("symbols", &mut enumeration.symbols.iter().map(String::as_str));
                self.text_member("default", enumeration.default.as_deref());
            }
            Shape::Fixed(size) => {
                self.key("size");
                self.out.push_str(&size.to_string());
            }
        }
        self.attributes(&printed.attributes);
        if let Some(Named { aliases, .. }) = &printed.named
            && !aliases.is_empty()
        {
            self.list("aliases", &mut aliases.iter().map(|alias| within(alias, namespace)));
        }
        self.out.push('}');
        Ok(())
    }

    fn fields(&mut self, fields: &[Field], namespace: Option<&str>) -> Result<(), Invalid> {
        self.key("fields");
        self.out.push('[');
        for field in fields {
            self.separate();
            self.out.push('{');
            self.text_member("name", Some(&field.name));
            self.type_member("type", field.type_id, namespace)?;
            self.text_member("doc", field.doc.as_deref());
            if let Some(default) = &field.default {
                self.key("default");
                default.write(&mut self.out);
            }
            self.text_member("order", field.order);
            if !field.aliases.is_empty() {
                self.list("aliases", &mut field.aliases.iter().map(String::as_str));
            }
            self.attributes(&field.attributes);
            self.out.push('}');
        }
        self.out.push(']');
        Ok(())
    }

    fn attributes(&mut self, attributes: &Object) {
        for (key, value) in attributes.iter() {
            self.key(key);
            value.write(&mut self.out);
        }
    }

    fn type_member(&mut self, key: &str, id: TypeId, namespace: Option<&str>) -> Result<(), Invalid> {
        self.key(key);
        self.any_type(id, namespace)
    }

    fn text_member(&mut self, key: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.key(key);
            write_string(&mut self.out, text);
        }
    }

    fn list(&mut self, key: &str, texts: &mut dyn Iterator<Item = &str>) {
        self.key(key);
        self.out.push('[');
        for text in texts {
            self.separate();
            write_string(&mut self.out, text);
        }
        self.out.push(']');
    }

    fn key(&mut self, key: &str) {
        self.separate();
        write_string(&mut self.out, key);
        self.out.push(':');
    }

    /// Writes a comma, except at the start of an object or array.
    fn separate(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }
}

/// Returns the shortest form of `name` inside `namespace`: the simple name if the namespaces match and it is
/// not a keyword, otherwise the full name.
fn within<'a>(name: &'a Name, namespace: Option<&str>) -> &'a str {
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
