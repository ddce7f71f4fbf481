//! Prints a syntax tree as the schema's stored text. The output matches Confluent's registry byte for byte,
//! including whitespace, because the schema's GUID is a hash of this text.

use super::ast::{
    EnumDecl, ExtendBlock, FIELD_NUMBER_MAX, FieldDecl, FieldType, ImportKind, MessageDecl, MethodDecl,
    NumberRange, OneofDecl, OptionDecl, OptionValue, ProtoError, ProtoFile, ReservedItem, ServiceDecl,
};
use super::too_large_error;
use crate::limits::SCHEMA_BYTES_MAX;

pub(super) fn print(file: &ProtoFile) -> Result<String, ProtoError> {
    let mut printer = ProtoPrinter { text: String::new(), depth: 0 };
    printer.print_file(file);
    if printer.exceeds_size_limit() { Err(too_large_error()) } else { Ok(printer.text) }
}

/// Returns the text that follows a field with these options: the options in brackets, and the closing
/// semicolon.
pub(super) fn options(options: &[OptionDecl]) -> String {
    let mut printer = ProtoPrinter { text: String::new(), depth: 0 };
    printer.end_with_options(options);
    printer.text
}

struct ProtoPrinter {
    text: String,
    depth: usize,
}

impl ProtoPrinter {
    /// Returns whether the output exceeds the schema size limit. Indentation can make the stored text many
    /// times as long as the submitted text.
    fn exceeds_size_limit(&self) -> bool {
        self.text.len() > SCHEMA_BYTES_MAX
    }

    /// Appends `parts` to the current line, and indents the line first if it is new. Does nothing once the
    /// output exceeds the size limit.
    fn append(&mut self, parts: &[&str]) {
        if self.exceeds_size_limit() {
            return;
        }
        if self.text.ends_with('\n') {
            self.text.extend(std::iter::repeat_n("  ", self.depth));
        }
        self.text.extend(parts.iter().copied());
    }

    /// Prints a line break and then one kind of a block's members, such as its fields, unless there are none.
    /// For the block's first section, the break ends the line of the opening brace. For later sections, it
    /// produces a blank line that is indented like the brace.
    fn print_section<T>(&mut self, members: &[T], print: fn(&mut Self, &T)) {
        if !members.is_empty() {
            self.append(&["\n"]);
            self.print_indented(members, print);
        }
    }

    fn print_indented<T>(&mut self, members: &[T], print: fn(&mut Self, &T)) {
        self.depth += 1;
        for member in members {
            print(self, member);
        }
        self.depth -= 1;
    }

    fn print_top_level_section<T>(&mut self, members: &[T], print: fn(&mut Self, &T)) {
        if !members.is_empty() {
            self.append(&["\n"]);
        }
        for member in members {
            print(self, member);
        }
    }

    fn print_file(&mut self, file: &ProtoFile) {
        if let Some(syntax) = file.syntax {
            self.append(&["syntax = \"", syntax.name(), "\";\n"]);
        }
        if !file.package.is_empty() {
            self.append(&["package ", &file.package, ";\n"]);
        }
        self.print_top_level_section(&file.imports, |printer, import| {
            let kind = match import.kind {
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
                ImportKind::Weak => "weak ",
            };
            printer.append(&["import ", kind, &quoted(&import.path), ";\n"]);
        });
        self.print_top_level_section(&file.options, Self::print_option_statement);
        self.print_top_level_section(&type_declarations(&file.messages, &file.enums), Self::print_type);
        self.print_top_level_section(&file.extends, Self::print_extend);
        self.print_top_level_section(&file.services, Self::print_service);
    }

    fn print_type(&mut self, declared: &TypeDeclRef<'_>) {
        match declared {
            TypeDeclRef::Message(message) => self.print_message(message),
            TypeDeclRef::Enum(enumeration) => self.print_enum(enumeration),
        }
    }

    fn print_message(&mut self, message: &MessageDecl) {
        let (groups, fields): (Vec<_>, Vec<_>) = message.fields.iter().partition(|field| field.is_group());
        self.append(&["message ", &message.name, " {"]);
        self.print_section(&message.reserved, |printer, reserved| printer.print_reserved(reserved));
        self.print_section(&message.options, Self::print_option_statement);
        self.print_section(&fields, |printer, field| printer.print_field(field));
        self.print_section(&message.oneofs, Self::print_oneof);
        self.print_section(&groups, |printer, group| printer.print_field(group));
        self.print_section(&message.extensions, |printer, extensions| {
            let ranges: Vec<_> = extensions.ranges.iter().copied().map(range).collect();
            printer.append(&["extensions ", &ranges.join(", ")]);
            printer.end_with_options(&extensions.options);
        });
        self.print_section(&message.extends, Self::print_extend);
        self.print_section(&type_declarations(&message.messages, &message.enums), Self::print_type);
        self.append(&["}\n"]);
    }

    fn print_oneof(&mut self, oneof: &OneofDecl) {
        let (groups, fields): (Vec<_>, Vec<_>) = oneof.fields.iter().partition(|field| field.is_group());
        self.append(&["oneof ", &oneof.name, " {"]);
        self.print_section(&oneof.options, Self::print_option_statement);
        self.print_section(&fields, |printer, field| printer.print_field(field));
        self.print_section(&groups, |printer, group| printer.print_field(group));
        self.append(&["}\n"]);
    }

    fn print_field(&mut self, field: &FieldDecl) {
        if let Some(label) = field.label {
            self.append(&[label.name(), " "]);
        }
        match &field.field_type {
            FieldType::Single(name) => self.append(&[name.text()]),
            FieldType::Map(key, value) => self.append(&["map<", key.name(), ", ", value.text(), ">"]),
            FieldType::Group(_) => self.append(&["group"]),
        }
        self.append(&[" ", &field.name, " = ", &field.number.to_string()]);
        if let FieldType::Group(fields) = &field.field_type {
            self.append(&[" {"]);
            self.print_section(fields, Self::print_field);
            self.append(&["}\n"]);
        } else {
            self.end_with_options(&field.options);
        }
    }

    fn print_reserved(&mut self, reserved: &[ReservedItem]) {
        let text = |reserved: &ReservedItem| match reserved {
            ReservedItem::Numbers(numbers) => range(*numbers),
            ReservedItem::Name(name) => quoted(name),
        };
        self.append(&["reserved ", &reserved.iter().map(text).collect::<Vec<_>>().join(", "), ";\n"]);
    }

    fn print_extend(&mut self, extend: &ExtendBlock) {
        self.append(&["extend ", &extend.extendee, " {"]);
        self.print_section(&extend.fields, Self::print_field);
        self.append(&["}\n"]);
    }

    /// Prints an enum. Unlike a message, an enum has no blank lines between its reserved statements, options
    /// and values.
    fn print_enum(&mut self, enumeration: &EnumDecl) {
        let EnumDecl { name, reserved, options, values, .. } = enumeration;
        let is_empty = reserved.is_empty() && options.is_empty() && values.is_empty();
        self.append(&["enum ", name, if is_empty { " {" } else { " {\n" }]);
        self.print_indented(reserved, |printer, reserved| printer.print_reserved(reserved));
        self.print_indented(options, Self::print_option_statement);
        self.print_indented(values, |printer, value| {
            printer.append(&[&value.name, " = ", &value.number.to_string()]);
            printer.end_with_options(&value.options);
        });
        self.append(&["}\n"]);
    }

    fn print_service(&mut self, service: &ServiceDecl) {
        self.append(&["service ", &service.name, " {"]);
        self.print_section(&service.options, Self::print_option_statement);
        self.print_section(&service.methods, Self::print_method);
        self.append(&["}\n"]);
    }

    fn print_method(&mut self, method: &MethodDecl) {
        self.append(&["rpc ", &method.name]);
        for (opening, payload) in [(" (", &method.request), (" returns (", &method.response)] {
            self.append(&[opening, if payload.is_stream { "stream " } else { "" }, &payload.message, ")"]);
        }
        if !method.options.is_empty() {
            self.append(&[" {"]);
            self.print_section(&method.options, Self::print_option_statement);
            self.append(&["}"]);
        }
        self.append(&[";\n"]);
    }

    fn print_option_statement(&mut self, option: &OptionDecl) {
        self.append(&["option "]);
        self.print_option(option);
        self.append(&[";\n"]);
    }

    fn end_with_options(&mut self, options: &[OptionDecl]) {
        if !options.is_empty() {
            self.append(&[" "]);
            self.print_compact_list(options, Self::print_option);
        }
        self.append(&[";\n"]);
    }

    fn print_option(&mut self, option: &OptionDecl) {
        if option.is_custom {
            self.append(&["(", &option.name, ")"]);
        } else {
            self.append(&[&option.name]);
        }
        for name in &option.path {
            self.append(&[".", name]);
        }
        self.append(&[" = "]);
        match &option.value {
            OptionValue::List(items) => self.print_compact_list(items, Self::print_value),
            value => self.print_value(value),
        }
    }

    fn print_value(&mut self, value: &OptionValue) {
        match value {
            OptionValue::Text(text) => self.append(&[&quoted(text)]),
            OptionValue::Literal(literal) => self.append(&[literal]),
            OptionValue::List(items) => self.print_list(["[\n", "]"], items, Self::print_value),
            OptionValue::Map(entries) => self.print_list(["{\n", "}"], entries, |printer, (key, value)| {
                printer.append(&[key, ": "]);
                printer.print_value(value);
            }),
        }
    }

    /// Prints a list in brackets. A single item stays on the current line; otherwise each item gets its own
    /// line.
    fn print_compact_list<T>(&mut self, items: &[T], print: fn(&mut Self, &T)) {
        if let [only] = items {
            self.append(&["["]);
            print(self, only);
            self.append(&["]"]);
        } else {
            self.print_list(["[\n", "]"], items, print);
        }
    }

    fn print_list<T>(&mut self, [opening, closing]: [&str; 2], items: &[T], print: fn(&mut Self, &T)) {
        self.append(&[opening]);
        self.depth += 1;
        for (index, item) in items.iter().enumerate() {
            print(self, item);
            self.append(&[if index + 1 < items.len() { ",\n" } else { "\n" }]);
        }
        self.depth -= 1;
        self.append(&[closing]);
    }
}

enum TypeDeclRef<'a> {
    Message(&'a MessageDecl),
    Enum(&'a EnumDecl),
}

/// Returns the messages followed by the enums, which the stored text prints in one section.
fn type_declarations<'a>(messages: &'a [MessageDecl], enums: &'a [EnumDecl]) -> Vec<TypeDeclRef<'a>> {
    messages.iter().map(TypeDeclRef::Message).chain(enums.iter().map(TypeDeclRef::Enum)).collect()
}

pub(super) fn range(range: NumberRange) -> String {
    match range.to {
        None => range.first.to_string(),
        Some(FIELD_NUMBER_MAX..) => format!("{} to max", range.first),
        Some(last) => format!("{} to {last}", range.first),
    }
}

fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '\x07' => quoted.push_str("\\a"),
            '\x08' => quoted.push_str("\\b"),
            '\x0c' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x0b' => quoted.push_str("\\v"),
            '\\' | '\'' | '"' => quoted.extend(['\\', character]),
            _ => quoted.push(character),
        }
    }
    quoted.push('"');
    quoted
}
