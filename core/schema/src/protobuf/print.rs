//! Prints a syntax tree as the schema's stored text. The output matches Confluent's registry byte for byte,
//! including whitespace, because the schema's GUID is a hash of this text.

use super::ast::{
    Enum, Extend, Field, FieldType, File, ImportKind, Message, Method, Mistake, NUMBER_MAX, Oneof, Range,
    Reserved, Service, Setting, Value,
};
use super::too_large;
use crate::limits::SCHEMA_BYTES_MAX;

pub(super) fn print(file: &File) -> Result<String, Mistake> {
    let mut printer = Printer { text: String::new(), depth: 0 };
    printer.file(file);
    if printer.is_full() { Err(too_large()) } else { Ok(printer.text) }
}

/// Returns the text that follows a field with these options: the options in brackets, and the closing
/// semicolon.
pub(super) fn options(options: &[Setting]) -> String {
    let mut printer = Printer { text: String::new(), depth: 0 };
    printer.end_with_options(options);
    printer.text
}

struct Printer {
    text: String,
    depth: usize,
}

impl Printer {
    /// Returns whether the output exceeds the schema size limit. Indentation can make the stored text many
    /// times as long as the submitted text.
    fn is_full(&self) -> bool {
        self.text.len() > SCHEMA_BYTES_MAX
    }

    /// Appends `parts` to the current line, and indents the line first if it is new. Does nothing once the
    /// output exceeds the size limit.
    fn put(&mut self, parts: &[&str]) {
        if self.is_full() {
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
    fn section<T>(&mut self, members: &[T], print: fn(&mut Self, &T)) {
        if !members.is_empty() {
            self.put(&["\n"]);
            self.indented(members, print);
        }
    }

    fn indented<T>(&mut self, members: &[T], print: fn(&mut Self, &T)) {
        self.depth += 1;
        for member in members {
            print(self, member);
        }
        self.depth -= 1;
    }

    fn top_level_section<T>(&mut self, members: &[T], print: fn(&mut Self, &T)) {
        if !members.is_empty() {
            self.put(&["\n"]);
        }
        for member in members {
            print(self, member);
        }
    }

    fn file(&mut self, file: &File) {
        if let Some(syntax) = file.syntax {
            self.put(&["syntax = \"", syntax.name(), "\";\n"]);
        }
        if !file.package.is_empty() {
            self.put(&["package ", &file.package, ";\n"]);
        }
        self.top_level_section(&file.imports, |printer, import| {
            let kind = match import.kind {
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
                ImportKind::Weak => "weak ",
            };
            printer.put(&["import ", kind, &quoted(&import.path), ";\n"]);
        });
        self.top_level_section(&file.options, Self::option_statement);
        self.top_level_section(&types(&file.messages, &file.enums), Self::declared_type);
        self.top_level_section(&file.extends, Self::extend);
        self.top_level_section(&file.services, Self::service);
    }

    fn declared_type(&mut self, declared: &Declared<'_>) {
        match declared {
            Declared::Message(message) => self.message(message),
            Declared::Enum(enumeration) => self.enumeration(enumeration),
        }
    }

    fn message(&mut self, message: &Message) {
        let (groups, fields): (Vec<_>, Vec<_>) = message.fields.iter().partition(|field| field.is_group());
        self.put(&["message ", &message.name, " {"]);
        self.section(&message.reserved, |printer, reserved| printer.reserved(reserved));
        self.section(&message.options, Self::option_statement);
        self.section(&fields, |printer, field| printer.field(field));
        self.section(&message.oneofs, Self::oneof);
        self.section(&groups, |printer, group| printer.field(group));
        self.section(&message.extensions, |printer, extensions| {
            let ranges: Vec<_> = extensions.ranges.iter().copied().map(range).collect();
            printer.put(&["extensions ", &ranges.join(", ")]);
            printer.end_with_options(&extensions.options);
        });
        self.section(&message.extends, Self::extend);
        self.section(&types(&message.messages, &message.enums), Self::declared_type);
        self.put(&["}\n"]);
    }

    fn oneof(&mut self, oneof: &Oneof) {
        let (groups, fields): (Vec<_>, Vec<_>) = oneof.fields.iter().partition(|field| field.is_group());
        self.put(&["oneof ", &oneof.name, " {"]);
        self.section(&oneof.options, Self::option_statement);
        self.section(&fields, |printer, field| printer.field(field));
        self.section(&groups, |printer, group| printer.field(group));
        self.put(&["}\n"]);
    }

    fn field(&mut self, field: &Field) {
        if let Some(label) = field.label {
            self.put(&[label.name(), " "]);
        }
        match &field.field_type {
            FieldType::Single(name) => self.put(&[name.text()]),
            FieldType::Map(key, value) => self.put(&["map<", key.name(), ", ", value.text(), ">"]),
            FieldType::Group(_) => self.put(&["group"]),
        }
        self.put(&[" ", &field.name, " = ", &field.number.to_string()]);
        if let FieldType::Group(fields) = &field.field_type {
            self.put(&[" {"]);
            self.section(fields, Self::field);
            self.put(&["}\n"]);
        } else {
            self.end_with_options(&field.options);
        }
    }

    fn reserved(&mut self, reserved: &[Reserved]) {
        let text = |reserved: &Reserved| match reserved {
            Reserved::Numbers(numbers) => range(*numbers),
            Reserved::Name(name) => quoted(name),
        };
        self.put(&["reserved ", &reserved.iter().map(text).collect::<Vec<_>>().join(", "), ";\n"]);
    }

    fn extend(&mut self, extend: &Extend) {
        self.put(&["extend ", &extend.extendee, " {"]);
        self.section(&extend.fields, Self::field);
        self.put(&["}\n"]);
    }

    /// Prints an enum. Unlike a message, an enum has no blank lines between its reserved statements, options
    /// and values.
    fn enumeration(&mut self, enumeration: &Enum) {
        let Enum { name, reserved, options, values, .. } = enumeration;
        let is_empty = reserved.is_empty() && options.is_empty() && values.is_empty();
        self.put(&["enum ", name, if is_empty { " {" } else { " {\n" }]);
        self.indented(reserved, |printer, reserved| printer.reserved(reserved));
        self.indented(options, Self::option_statement);
        self.indented(values, |printer, value| {
            printer.put(&[&value.name, " = ", &value.number.to_string()]);
            printer.end_with_options(&value.options);
        });
        self.put(&["}\n"]);
    }

    fn service(&mut self, service: &Service) {
        self.put(&["service ", &service.name, " {"]);
        self.section(&service.options, Self::option_statement);
        self.section(&service.methods, Self::method);
        self.put(&["}\n"]);
    }

    fn method(&mut self, method: &Method) {
        self.put(&["rpc ", &method.name]);
        for (opening, payload) in [(" (", &method.request), (" returns (", &method.response)] {
            self.put(&[opening, if payload.is_stream { "stream " } else { "" }, &payload.message, ")"]);
        }
        if !method.options.is_empty() {
            self.put(&[" {"]);
            self.section(&method.options, Self::option_statement);
            self.put(&["}"]);
        }
        self.put(&[";\n"]);
    }

    fn option_statement(&mut self, option: &Setting) {
        self.put(&["option "]);
        self.option(option);
        self.put(&[";\n"]);
    }

    fn end_with_options(&mut self, options: &[Setting]) {
        if !options.is_empty() {
            self.put(&[" "]);
            self.short_list(options, Self::option);
        }
        self.put(&[";\n"]);
    }

    fn option(&mut self, option: &Setting) {
        if option.is_custom {
            self.put(&["(", &option.name, ")"]);
        } else {
            self.put(&[&option.name]);
        }
        for name in &option.path {
            self.put(&[".", name]);
        }
        self.put(&[" = "]);
        match &option.value {
            Value::List(items) => self.short_list(items, Self::value),
            value => self.value(value),
        }
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Text(text) => self.put(&[&quoted(text)]),
            Value::Word(word) => self.put(&[word]),
            Value::List(items) => self.list(["[\n", "]"], items, Self::value),
            Value::Map(entries) => self.list(["{\n", "}"], entries, |printer, (key, value)| {
                printer.put(&[key, ": "]);
                printer.value(value);
            }),
        }
    }

    /// Prints a list in brackets. A single item stays on the current line; otherwise each item gets its own
    /// line.
    fn short_list<T>(&mut self, items: &[T], print: fn(&mut Self, &T)) {
        if let [only] = items {
            self.put(&["["]);
            print(self, only);
            self.put(&["]"]);
        } else {
            self.list(["[\n", "]"], items, print);
        }
    }

    fn list<T>(&mut self, [opening, closing]: [&str; 2], items: &[T], print: fn(&mut Self, &T)) {
        self.put(&[opening]);
        self.depth += 1;
        for (index, item) in items.iter().enumerate() {
            print(self, item);
            self.put(&[if index + 1 < items.len() { ",\n" } else { "\n" }]);
        }
        self.depth -= 1;
        self.put(&[closing]);
    }
}

enum Declared<'a> {
    Message(&'a Message),
    Enum(&'a Enum),
}

/// Returns the messages followed by the enums, which the stored text prints in one section.
fn types<'a>(messages: &'a [Message], enums: &'a [Enum]) -> Vec<Declared<'a>> {
    messages.iter().map(Declared::Message).chain(enums.iter().map(Declared::Enum)).collect()
}

pub(super) fn range(range: Range) -> String {
    match range.to {
        None => range.first.to_string(),
        Some(NUMBER_MAX..) => format!("{} to max", range.first),
        Some(last) => format!("{} to {last}", range.first),
    }
}

fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for letter in text.chars() {
        match letter {
            '\x07' => quoted.push_str("\\a"),
            '\x08' => quoted.push_str("\\b"),
            '\x0c' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x0b' => quoted.push_str("\\v"),
            '\\' | '\'' | '"' => quoted.extend(['\\', letter]),
            _ => quoted.push(letter),
        }
    }
    quoted.push('"');
    quoted
}
