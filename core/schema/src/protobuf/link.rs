//! Links parsed files into one layer of the type table: first declares the names of all types, and then
//! resolves the types of their fields.
//!
//! Like Confluent's registry, the linker finds a type in any reference or built-in file, even one that is not
//! imported, and tolerates a missing import if no field needs it. It rejects declarations that would make a
//! record ambiguous.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ast::{
    self, FIELD_NUMBER_MAX, FieldType, Label, ProtoError, ProtoFile, ReservedItem, Syntax, TypeName, qualify,
};
use super::features::EditionFeatures;
use super::scanner::check_length;
use super::types::{
    EnumId, EnumType, LinkedField, MessageId, MessageType, QualifiedName, TypeTable, ValueType, search_steps,
};
use super::well_known::WellKnownType;
use super::wire::WireType;
use crate::limits::WorkBudget;

/// Adds the messages, enums and extensions of `files` to `types`, and resolves the type names that they use.
/// Each file is paired with its import path. An error includes the index in `files` of the file that caused it.
pub(super) fn link(
    mut types: TypeTable,
    files: &[(&str, &ProtoFile)],
) -> Result<TypeTable, (usize, ProtoError)> {
    let mut budget = WorkBudget::default();
    let mut declared = Vec::new();
    for (index, (name, file)) in files.iter().enumerate() {
        let mut linker = FileLinker::new(&mut types, &mut budget, name, file);
        let messages = linker.declare(&file.package, &file.messages, &file.enums);
        let messages = messages.map_err(|error| (index, error))?;
        types.files.insert((*name).to_owned(), messages.clone());
        declared.push(messages);
    }
    for (index, ((name, file), ids)) in files.iter().zip(&declared).enumerate() {
        FileLinker::new(&mut types, &mut budget, name, file)
            .define_file(ids)
            .map_err(|error| (index, error))?;
    }
    for index in 0..types.messages.len() {
        let message = &types.messages[index];
        if message.is_map_entry && types.map_entry(message.fields[1].value_type).is_some() {
            let file = files
                .iter()
                .position(|(name, _)| **name == *message.name.file)
                .expect("the message is declared in one of the linked files");
            return Err((
                file,
                ProtoError::new(format!("the value of the map entry `{}` is a map entry", message.name.full)),
            ));
        }
        types.messages[index].well_known = WellKnownType::detect(&types, message);
    }
    Ok(types)
}

/// Adds the messages, enums and extensions of one parsed `.proto` file to a `TypeTable`, and resolves the type
/// names that they use.
struct FileLinker<'a> {
    types: &'a mut TypeTable,
    budget: &'a mut WorkBudget,
    file: &'a ProtoFile,
    file_name: Arc<str>,
    /// The edition features that the file's options set.
    features: EditionFeatures,
    /// The fully qualified names of the types that this file has declared so far, for detecting duplicates.
    declared: BTreeSet<String>,
}

impl<'a> FileLinker<'a> {
    fn new(
        types: &'a mut TypeTable,
        budget: &'a mut WorkBudget,
        file_name: &str,
        file: &'a ProtoFile,
    ) -> Self {
        let features = EditionFeatures::default().with_options(&file.options);
        Self { types, budget, file, file_name: file_name.into(), features, declared: BTreeSet::new() }
    }

    fn qualified_name(
        &mut self,
        scope: &str,
        name: &str,
        offset: usize,
    ) -> Result<QualifiedName, ProtoError> {
        let full = qualify(scope, name);
        check_length(&full, offset)?;
        // A short declaration can have a long fully qualified name, so charge the budget for the name's memory.
        self.budget.spend(8 + full.len() / 8)?;
        Ok(QualifiedName { full, package_length: self.file.package.len(), file: self.file_name.clone() })
    }

    fn add_message(&mut self, name: QualifiedName) -> MessageId {
        let id = MessageId(self.types.first_message_id + self.types.messages.len());
        self.types.messages.push(MessageType {
            name,
            fields: Vec::new(),
            oneofs: Vec::new(),
            reserved: Vec::new(),
            nested: Vec::new(),
            is_map_entry: false,
            well_known: None,
        });
        id
    }

    fn message_mut(&mut self, id: MessageId) -> &mut MessageType {
        &mut self.types.messages[id.0 - self.types.first_message_id]
    }

    fn register_type(
        &mut self,
        full_name: &str,
        declared_type: ValueType,
        offset: usize,
    ) -> Result<(), ProtoError> {
        if !self.declared.insert(full_name.to_owned()) {
            return Err(ProtoError::at(offset, format!("`{full_name}` is declared twice")));
        }
        self.types.by_name.insert(full_name.to_owned(), declared_type);
        Ok(())
    }

    fn declare(
        &mut self,
        scope: &str,
        messages: &[ast::MessageDecl],
        enums: &[ast::EnumDecl],
    ) -> Result<Vec<MessageId>, ProtoError> {
        let mut ids = Vec::new();
        for message in messages {
            let name = self.qualified_name(scope, &message.name, message.offset)?;
            let full_name = name.full.clone();
            let id = self.add_message(name);
            self.register_type(&full_name, ValueType::Message(id), message.offset)?;
            let nested = self.declare(&full_name, &message.messages, &message.enums)?;
            self.message_mut(id).nested = nested;
            ids.push(id);
        }
        for enumeration in enums {
            let name = self.qualified_name(scope, &enumeration.name, enumeration.offset)?;
            let id = EnumId(self.types.first_enum_id + self.types.enums.len());
            self.register_type(&name.full, ValueType::Enum(id), enumeration.offset)?;
            self.types.enums.push(EnumType { name, values: enum_values(enumeration)? });
        }
        Ok(ids)
    }

    fn define_file(&mut self, ids: &[MessageId]) -> Result<(), ProtoError> {
        let file = self.file;
        for (message, id) in file.messages.iter().zip(ids) {
            self.define_message(message, *id)?;
        }
        self.define_extensions(&file.package, &file.extends)?;
        for method in file.services.iter().flat_map(|service| &service.methods) {
            self.resolve_message(&file.package, &method.request.message, method.offset)?;
            self.resolve_message(&file.package, &method.response.message, method.offset)?;
        }
        Ok(())
    }

    fn define_message(&mut self, message: &ast::MessageDecl, id: MessageId) -> Result<(), ProtoError> {
        let scope = self.message_mut(id).name.full.clone();
        let mut members: Vec<_> = message.fields.iter().map(|field| (field, None)).collect();
        let mut oneof_names = BTreeSet::new();
        for (index, oneof) in message.oneofs.iter().enumerate() {
            if !oneof_names.insert(&oneof.name) {
                return Err(ProtoError::at(
                    message.offset,
                    format!("`{scope}` has two oneofs `{}`", oneof.name),
                ));
            }
            members.extend(oneof.fields.iter().map(|field| (field, Some(index))));
        }
        let fields = self.link_fields(&scope, members)?;
        if message.is_map_entry() && !are_key_and_value(&fields) {
            let problem = format!("the map entry `{scope}` must have the fields `key = 1` and `value = 2`");
            return Err(ProtoError::at(message.offset, problem));
        }
        let defined = self.message_mut(id);
        defined.fields = fields;
        defined.is_map_entry = message.is_map_entry();
        defined.oneofs = message.oneofs.iter().map(|oneof| oneof.name.clone()).collect();
        for reserved in message.reserved.iter().flatten() {
            if let ReservedItem::Numbers(range) = reserved {
                defined.reserved.push(*range);
            }
        }
        for (nested, id) in message.messages.iter().zip(defined.nested.clone()) {
            self.define_message(nested, id)?;
        }
        self.define_extensions(&scope, &message.extends)
    }

    fn define_extensions(&mut self, scope: &str, extends: &[ast::ExtendBlock]) -> Result<(), ProtoError> {
        for extend in extends {
            let extendee = self.resolve_message(scope, &extend.extendee, extend.offset)?;
            for declaration in &extend.fields {
                let full_name = self.qualified_name(scope, &declaration.name, declaration.offset)?.full;
                let mut field = self.link_field(scope, declaration, None)?;
                field.name = format!("[{full_name}]");
                field.omits_zero = false;
                self.types.extensions_by_name.insert(full_name, (extendee, field.number));
                self.types.extensions.insert((extendee, field.number), field);
            }
        }
        Ok(())
    }

    /// Resolves the types of a message's fields, and returns the fields sorted by number. Each of `members`
    /// comes with the index of its oneof, if any. Fails if two fields have the same number or name, if a number
    /// is out of range, or if a type is unknown.
    fn link_fields(
        &mut self,
        scope: &str,
        mut members: Vec<(&ast::FieldDecl, Option<usize>)>,
    ) -> Result<Vec<LinkedField>, ProtoError> {
        members.sort_by_key(|(field, _)| (field.number, field.offset));
        let mut names = BTreeSet::new();
        let mut fields: Vec<LinkedField> = Vec::with_capacity(members.len());
        for (declaration, oneof) in members {
            let field = self.link_field(scope, declaration, oneof)?;
            let LinkedField { name, number, .. } = &field;
            if let Some(other) = fields.last().filter(|other| other.number == *number) {
                let problem =
                    format!("`{}` and `{name}` of `{scope}` both have the number {number}", other.name);
                return Err(ProtoError::at(declaration.offset, problem));
            }
            if !names.insert(name.clone()) {
                return Err(ProtoError::at(declaration.offset, format!("`{scope}` has two fields `{name}`")));
            }
            fields.push(field);
        }
        Ok(fields)
    }

    fn link_field(
        &mut self,
        scope: &str,
        field: &ast::FieldDecl,
        oneof: Option<usize>,
    ) -> Result<LinkedField, ProtoError> {
        if !(1..=FIELD_NUMBER_MAX).contains(&field.number) {
            let problem = format!("the number of `{}` must be from 1 to {FIELD_NUMBER_MAX}", field.name);
            return Err(ProtoError::at(field.offset, problem));
        }
        let mut label = field.label;
        let value_type = match &field.field_type {
            FieldType::Single(name) => self.resolve(scope, name, field.offset)?,
            FieldType::Map(key, value) => {
                label = Some(Label::Repeated);
                let value = self.resolve(scope, value, field.offset)?;
                let name = self.qualified_name(scope, &ast::map_entry_name(&field.name), field.offset)?;
                let id = self.add_message(name);
                let entry = self.message_mut(id);
                entry.fields =
                    vec![entry_field("key", 1, ValueType::Scalar(*key)), entry_field("value", 2, value)];
                entry.is_map_entry = true;
                ValueType::Message(id)
            }
            FieldType::Group(members) => {
                let name = self.qualified_name(scope, &field.name, field.offset)?;
                let id = self.add_message(name);
                let fields =
                    self.link_fields(scope, members.iter().map(|member| (member, None)).collect())?;
                self.message_mut(id).fields = fields;
                ValueType::Message(id)
            }
        };
        let is_proto3 = self.file.syntax == Some(Syntax::Proto3);
        let is_message = matches!(value_type, ValueType::Message(_));
        let is_number = value_type.wire_type() != WireType::Bytes;
        let features = self.features.with_options(&field.options);
        let packs_by_default = features.is_packed.unwrap_or(is_proto3);
        let is_implicit = match label {
            None => is_proto3,
            Some(Label::Optional) => features.is_implicit == Some(true),
            Some(Label::Required | Label::Repeated) => false,
        };
        let option = |name| ast::standard_option(&field.options, name);
        let name = if field.is_group() { field.name.to_ascii_lowercase() } else { field.name.clone() };
        Ok(LinkedField {
            json_name: option("json_name").map_or_else(|| ast::camel_case(&name), str::to_owned),
            name,
            number: field.number,
            label,
            value_type,
            oneof,
            default: option("default").map(str::to_owned),
            is_group: field.is_group(),
            is_delimited: field.is_group() || (is_message && features.is_delimited == Some(true)),
            is_packed: is_number && option("packed").map_or(packs_by_default, |packed| packed == "true"),
            omits_zero: is_implicit && oneof.is_none() && !is_message,
        })
    }

    fn resolve(&mut self, scope: &str, name: &TypeName, offset: usize) -> Result<ValueType, ProtoError> {
        match name {
            TypeName::Scalar(scalar) => Ok(ValueType::Scalar(*scalar)),
            TypeName::Named(name) => self.resolve_name(scope, name, offset),
        }
    }

    fn resolve_message(&mut self, scope: &str, name: &str, offset: usize) -> Result<MessageId, ProtoError> {
        match self.resolve_name(scope, name, offset)? {
            ValueType::Message(id) => Ok(id),
            _ => Err(ProtoError::at(offset, format!("`{name}` is an enum, but a message must stand here"))),
        }
    }

    fn resolve_name(&mut self, scope: &str, name: &str, offset: usize) -> Result<ValueType, ProtoError> {
        self.budget.spend(search_steps(scope, name))?;
        self.types.resolve(scope, name).ok_or_else(|| self.unknown_type_error(name, offset))
    }

    fn unknown_type_error(&self, name: &str, offset: usize) -> ProtoError {
        let mut problem = format!("the type `{name}` is not declared");
        if let Some(import) = self.file.imports.iter().find(|import| self.types.file(&import.path).is_none())
        {
            problem += &format!(", and the schema has no reference for its import {:?}", import.path);
        }
        ProtoError::at(offset, problem)
    }
}

fn enum_values(enumeration: &ast::EnumDecl) -> Result<Vec<(i32, String)>, ProtoError> {
    let mut names = BTreeSet::new();
    let mut values = Vec::with_capacity(enumeration.values.len());
    for value in &enumeration.values {
        if !names.insert(&value.name) {
            return Err(ProtoError::at(
                value.offset,
                format!("`{}` has two values `{}`", enumeration.name, value.name),
            ));
        }
        values.push((value.number, value.name.clone()));
    }
    values.sort_by_key(|value| value.0);
    Ok(values)
}

fn are_key_and_value(fields: &[LinkedField]) -> bool {
    let [key, value] = fields else { return false };
    let is_plain = |field: &LinkedField, name: &str, number: i32| {
        field.name == name && field.number == number && !field.is_repeated() && !field.is_group
    };
    let has_key_type = matches!(key.value_type, ValueType::Scalar(scalar) if scalar.is_map_key());
    has_key_type && is_plain(key, "key", 1) && is_plain(value, "value", 2)
}

fn entry_field(name: &str, number: i32, value_type: ValueType) -> LinkedField {
    LinkedField {
        name: name.to_owned(),
        json_name: name.to_owned(),
        number,
        label: None,
        value_type,
        oneof: None,
        default: None,
        is_group: false,
        is_delimited: false,
        is_packed: false,
        omits_zero: false,
    }
}
