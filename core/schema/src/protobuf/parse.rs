//! A recursive-descent parser for `.proto` files. It accepts the same syntax as Confluent's registry, which is
//! more lenient than `protoc`.

use super::NESTING_MAX;
use super::ast::{
    Enum, EnumValue, Extend, Extensions, Field, FieldType, File, Import, ImportKind, Label, Message, Method,
    Mistake, NUMBER_MAX, Oneof, Payload, Range, Reserved, Scalar, Service, Setting, Syntax, TypeName, Value,
    standard_option,
};
use super::scanner::{Scanner, is_word_byte};

const NO_EDITIONS: &str = "Protobuf's editions are not supported as text: send the file's descriptor in Base64, \
                           as serializers do, or use `syntax = \"proto3\";` or \"proto2\"";

pub(super) fn parse(text: &str) -> Result<File, Mistake> {
    Parser { scanner: Scanner::new(text), is_proto3: false }.file()
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    is_proto3: bool,
}

/// The kind of block in which a field is declared. It determines which labels and types the field may have.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Message,
    Oneof,
    Group,
    Extend,
}

impl Parser<'_> {
    fn file(mut self) -> Result<File, Mistake> {
        let mut file = File { syntax: self.syntax()?, ..File::default() };
        self.is_proto3 = file.syntax == Some(Syntax::Proto3);
        while self.scanner.peek().is_some() {
            let at = self.scanner.offset();
            match self.scanner.peek_word() {
                "package" if !file.package.is_empty() => {
                    return Err(Mistake::at(at, "the file names its package twice"));
                }
                "package" => file.package = self.package()?,
                "import" => file.imports.push(self.import()?),
                "option" => file.options.push(self.option()?),
                "message" => file.messages.push(self.message(1)?),
                "enum" => file.enums.push(self.enumeration()?),
                "extend" => file.extends.push(self.extend()?),
                "service" => file.services.push(self.service()?),
                "syntax" => return Err(Mistake::at(at, "`syntax` must be the first statement of the file")),
                "edition" => return Err(Mistake::at(at, NO_EDITIONS)),
                _ if self.scanner.take(';') => {}
                _ => {
                    return Err(self.scanner.expected("a declaration such as `message`, `enum` or `import`"));
                }
            }
        }
        file.imports.sort_by_key(|import| import.kind);
        Ok(file)
    }

    /// Consumes `keyword`, which the caller has already peeked to recognise the statement. Panics if the next
    /// token is different.
    fn keyword(&mut self, keyword: &str) {
        let is_there = self.scanner.take_word(keyword);
        assert!(is_there, "the caller has seen `{keyword}`");
    }

    /// Skips empty statements inside a block. Returns `true` if another statement follows, or consumes the
    /// closing brace and returns `false`.
    fn block_continues(&mut self) -> Result<bool, Mistake> {
        while self.scanner.take(';') {}
        if self.scanner.peek().is_none() {
            return Err(self.scanner.expected("`}`"));
        }
        Ok(!self.scanner.take('}'))
    }

    fn syntax(&mut self) -> Result<Option<Syntax>, Mistake> {
        if !self.scanner.take_word("syntax") {
            return Ok(None);
        }
        self.scanner.require('=')?;
        let at = self.scanner.offset();
        let Some(syntax) = Syntax::named(&self.scanner.string()?) else {
            return Err(Mistake::at(at, "the syntax must be \"proto2\" or \"proto3\""));
        };
        self.scanner.require(';')?;
        Ok(Some(syntax))
    }

    fn package(&mut self) -> Result<String, Mistake> {
        const WHAT: &str = "the name of a package";
        self.keyword("package");
        let at = self.scanner.offset();
        if self.scanner.peek() == Some('.') {
            return Err(self.scanner.expected(WHAT));
        }
        let name = self.scanner.dotted_name(WHAT)?;
        if name.split('.').count() > NESTING_MAX {
            return Err(Mistake::at(at, format!("the package has more than {NESTING_MAX} parts")));
        }
        self.scanner.require(';')?;
        Ok(name)
    }

    fn import(&mut self) -> Result<Import, Mistake> {
        self.keyword("import");
        let kind = if self.scanner.take_word("public") {
            ImportKind::Public
        } else if self.scanner.take_word("weak") {
            ImportKind::Weak
        } else {
            ImportKind::Plain
        };
        let path = self.scanner.string()?;
        self.scanner.require(';')?;
        Ok(Import { kind, path })
    }

    fn option(&mut self) -> Result<Setting, Mistake> {
        self.keyword("option");
        let option = self.scanner.option()?;
        self.scanner.require(';')?;
        Ok(option)
    }

    fn message(&mut self, depth: usize) -> Result<Message, Mistake> {
        self.keyword("message");
        let at = self.scanner.offset();
        if depth > NESTING_MAX {
            return Err(Mistake::at(at, format!("messages are nested more than {NESTING_MAX} deep")));
        }
        let name = self.scanner.identifier("the name of a message")?;
        let mut message = Message { name, at, ..Message::default() };
        self.scanner.require('{')?;
        while self.block_continues()? {
            match self.scanner.peek_word() {
                "option" => message.options.push(self.option()?),
                "reserved" => message.reserved.push(self.reserved()?),
                "message" => message.messages.push(self.message(depth + 1)?),
                "enum" => message.enums.push(self.enumeration()?),
                "extend" => message.extends.push(self.extend()?),
                "extensions" => message.extensions.push(self.extensions()?),
                "oneof" => message.oneofs.push(self.oneof()?),
                _ => message.fields.push(self.field(Place::Message)?),
            }
        }
        Ok(message)
    }

    fn oneof(&mut self) -> Result<Oneof, Mistake> {
        self.keyword("oneof");
        let name = self.scanner.identifier("the name of a oneof")?;
        let mut oneof = Oneof { name, options: Vec::new(), fields: Vec::new() };
        self.scanner.require('{')?;
        while self.block_continues()? {
            match self.scanner.peek_word() {
                "option" => oneof.options.push(self.option()?),
                _ => oneof.fields.push(self.field(Place::Oneof)?),
            }
        }
        Ok(oneof)
    }

    fn extend(&mut self) -> Result<Extend, Mistake> {
        self.keyword("extend");
        let at = self.scanner.offset();
        let extendee = self.scanner.dotted_name("the name of a message")?;
        let mut fields = self.fields(Place::Extend)?;
        // Confluent accepts a group here, but omits it from the stored text. Decoded records then show the
        // group as an unknown field.
        fields.retain(|field| !field.is_group());
        Ok(Extend { extendee, at, fields })
    }

    fn fields(&mut self, place: Place) -> Result<Vec<Field>, Mistake> {
        let mut fields = Vec::new();
        self.scanner.require('{')?;
        while self.block_continues()? {
            fields.push(self.field(place)?);
        }
        Ok(fields)
    }

    fn field(&mut self, place: Place) -> Result<Field, Mistake> {
        let at = self.scanner.offset();
        let label = Label::ALL.into_iter().find(|label| self.scanner.take_word(label.name()));
        let mut field_type = self.field_type()?;
        if let Some(problem) = self.misplaced(place, label, &field_type) {
            return Err(Mistake::at(at, problem));
        }
        let name = self.scanner.identifier("the name of a field")?;
        self.scanner.require('=')?;
        let number = self.scanner.integer("the number of the field")?;
        let mut options = Vec::new();
        if let FieldType::Group(fields) = &mut field_type {
            *fields = self.fields(Place::Group)?;
        } else {
            options = order_field_options(self.scanner.bracketed_options()?, &field_type);
            self.scanner.require(';')?;
        }
        Ok(Field { name, at, number, label, field_type, options })
    }

    fn misplaced(&self, place: Place, label: Option<Label>, field_type: &FieldType) -> Option<&'static str> {
        let is_map = matches!(field_type, FieldType::Map(..));
        let is_group = matches!(field_type, FieldType::Group(_));
        if is_map && label.is_some() {
            Some("a map takes no label")
        } else if is_map && matches!(place, Place::Oneof | Place::Extend) {
            Some("a map cannot stand in a oneof or be an extension")
        } else if is_group && place == Place::Group {
            Some("a group inside a group is not supported as text: send the file's descriptor in Base64")
        } else if place == Place::Oneof && label.is_some() {
            Some("a field of a oneof takes no label")
        } else if self.is_proto3 && label == Some(Label::Required) {
            Some("proto3 has no required fields")
        } else if !self.is_proto3 && label.is_none() && !is_map && place != Place::Oneof {
            Some(
                "in proto2 a field begins with `optional`, `required` or `repeated`; \
                 for proto3, begin the file with `syntax = \"proto3\";`",
            )
        } else {
            None
        }
    }

    fn field_type(&mut self) -> Result<FieldType, Mistake> {
        if self.scanner.take_word("group") {
            return Ok(FieldType::Group(Vec::new()));
        }
        let is_map = self.scanner.peek_word() == "map" && self.scanner.peek_behind_word() == Some('<');
        if !is_map {
            return Ok(FieldType::Single(self.type_name()?));
        }
        self.keyword("map");
        self.scanner.require('<')?;
        let Some(key) = Scalar::named(self.scanner.peek_word()).filter(|key| key.is_map_key()) else {
            return Err(self.scanner.expected("an integer type, `bool` or `string` as the key of the map"));
        };
        self.keyword(key.name());
        self.scanner.require(',')?;
        let value = self.type_name()?;
        self.scanner.require('>')?;
        Ok(FieldType::Map(key, value))
    }

    fn type_name(&mut self) -> Result<TypeName, Mistake> {
        let name = self.scanner.dotted_name("the type of a field")?;
        Ok(Scalar::named(&name).map_or(TypeName::Named(name), TypeName::Scalar))
    }

    fn reserved(&mut self) -> Result<Vec<Reserved>, Mistake> {
        self.keyword("reserved");
        let mut reserved = Vec::new();
        loop {
            reserved.push(if self.scanner.is_at_string() {
                Reserved::Name(self.scanner.string()?)
            } else {
                Reserved::Numbers(self.range()?)
            });
            if !self.scanner.take(',') {
                self.scanner.require(';')?;
                return Ok(reserved);
            }
        }
    }

    fn extensions(&mut self) -> Result<Extensions, Mistake> {
        self.keyword("extensions");
        let mut ranges = vec![self.range()?];
        while self.scanner.take(',') {
            ranges.push(self.range()?);
        }
        let options = self.scanner.bracketed_options()?;
        self.scanner.require(';')?;
        Ok(Extensions { ranges, options })
    }

    fn range(&mut self) -> Result<Range, Mistake> {
        let first = self.scanner.integer("a number")?;
        let to = if !self.scanner.take_word("to") {
            None
        } else if self.scanner.take_word("max") {
            Some(NUMBER_MAX)
        } else {
            Some(self.scanner.integer("a number or `max`")?)
        };
        Ok(Range { first, to })
    }

    fn enumeration(&mut self) -> Result<Enum, Mistake> {
        self.keyword("enum");
        let at = self.scanner.offset();
        let name = self.scanner.identifier("the name of an enum")?;
        let mut enumeration = Enum { name, at, ..Enum::default() };
        self.scanner.require('{')?;
        while self.block_continues()? {
            let is_value = self.scanner.peek_behind_word() == Some('=');
            match self.scanner.peek_word() {
                "option" if !is_value => enumeration.options.push(self.option()?),
                "reserved" if !is_value => enumeration.reserved.push(self.reserved()?),
                _ => enumeration.values.push(self.enum_value()?),
            }
        }
        Ok(enumeration)
    }

    fn enum_value(&mut self) -> Result<EnumValue, Mistake> {
        let at = self.scanner.offset();
        let name = self.scanner.identifier("the name of a value")?;
        self.scanner.require('=')?;
        let number = self.scanner.integer("the number of the value")?;
        let options = self.scanner.bracketed_options()?;
        self.scanner.require(';')?;
        Ok(EnumValue { name, at, number, options })
    }

    fn service(&mut self) -> Result<Service, Mistake> {
        self.keyword("service");
        let name = self.scanner.identifier("the name of a service")?;
        let mut service = Service { name, options: Vec::new(), methods: Vec::new() };
        self.scanner.require('{')?;
        while self.block_continues()? {
            match self.scanner.peek_word() {
                "option" => service.options.push(self.option()?),
                "rpc" => service.methods.push(self.method()?),
                _ => return Err(self.scanner.expected("`rpc` or `option`")),
            }
        }
        Ok(service)
    }

    fn method(&mut self) -> Result<Method, Mistake> {
        self.keyword("rpc");
        let at = self.scanner.offset();
        let name = self.scanner.identifier("the name of a method")?;
        let request = self.payload()?;
        if !self.scanner.take_word("returns") {
            return Err(self.scanner.expected("`returns`"));
        }
        let response = self.payload()?;
        let mut options = Vec::new();
        if self.scanner.take('{') {
            while self.block_continues()? {
                if self.scanner.peek_word() != "option" {
                    return Err(self.scanner.expected("`option`"));
                }
                options.push(self.option()?);
            }
        } else {
            self.scanner.require(';')?;
        }
        Ok(Method { name, at, request, response, options })
    }

    fn payload(&mut self) -> Result<Payload, Mistake> {
        self.scanner.require('(')?;
        let is_stream = self.scanner.take_word("stream");
        let message = self.scanner.dotted_name("the name of a message")?;
        self.scanner.require(')')?;
        Ok(Payload { message, is_stream })
    }
}

/// Moves the options `default` and `json_name` to the end, where the stored text has them. The field's type
/// determines whether the default value is quoted.
pub(super) fn order_field_options(mut options: Vec<Setting>, field_type: &FieldType) -> Vec<Setting> {
    let has_text = matches!(field_type, FieldType::Single(TypeName::Scalar(Scalar::String | Scalar::Bytes)));
    for name in ["default", "json_name"] {
        let Some(text) = standard_option(&options, name).map(str::to_owned) else { continue };
        let is_word = name == "default" && !has_text && !text.is_empty() && text.bytes().all(is_word_byte);
        options.retain(|option| option.is_custom || option.name != name);
        options.push(Setting::standard(name, if is_word { Value::Word(text) } else { Value::Text(text) }));
    }
    options
}
