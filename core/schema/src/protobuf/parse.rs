//! A recursive-descent parser for `.proto` files. It accepts the same syntax as Confluent's registry, which is
//! more lenient than `protoc`.

use super::NESTING_MAX;
use super::ast::{
    EnumDecl, EnumValueDecl, ExtendBlock, ExtensionsStatement, FIELD_NUMBER_MAX, FieldDecl, FieldType,
    Import, ImportKind, Label, MessageDecl, MethodDecl, MethodPayload, NumberRange, OneofDecl, OptionDecl,
    OptionValue, ProtoError, ProtoFile, ReservedItem, Scalar, ServiceDecl, Syntax, TypeName, standard_option,
};
use super::scanner::{ProtoScanner, is_word_byte};

const EDITIONS_UNSUPPORTED_ERROR: &str = "Protobuf's editions are not supported as text: send the file's descriptor in Base64, \
                           as serializers do, or use `syntax = \"proto3\";` or \"proto2\"";

pub(super) fn parse(text: &str) -> Result<ProtoFile, ProtoError> {
    ProtoParser { scanner: ProtoScanner::new(text), is_proto3: false }.parse_file()
}

struct ProtoParser<'a> {
    scanner: ProtoScanner<'a>,
    is_proto3: bool,
}

/// The kind of block in which a field is declared. It determines which labels and types the field may have.
#[derive(Clone, Copy, PartialEq)]
enum FieldContext {
    Message,
    Oneof,
    Group,
    Extend,
}

impl ProtoParser<'_> {
    fn parse_file(mut self) -> Result<ProtoFile, ProtoError> {
        let mut file = ProtoFile { syntax: self.parse_syntax()?, ..ProtoFile::default() };
        self.is_proto3 = file.syntax == Some(Syntax::Proto3);
        while self.scanner.peek().is_some() {
            let offset = self.scanner.offset();
            match self.scanner.peek_word() {
                "package" if !file.package.is_empty() => {
                    return Err(ProtoError::at(offset, "the file names its package twice"));
                }
                "package" => file.package = self.parse_package()?,
                "import" => file.imports.push(self.parse_import()?),
                "option" => file.options.push(self.parse_option()?),
                "message" => file.messages.push(self.parse_message(1)?),
                "enum" => file.enums.push(self.parse_enum()?),
                "extend" => file.extends.push(self.parse_extend()?),
                "service" => file.services.push(self.parse_service()?),
                "syntax" => {
                    return Err(ProtoError::at(offset, "`syntax` must be the first statement of the file"));
                }
                "edition" => return Err(ProtoError::at(offset, EDITIONS_UNSUPPORTED_ERROR)),
                _ if self.scanner.consume(';') => {}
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
    fn skip_keyword(&mut self, keyword: &str) {
        let is_present = self.scanner.consume_word(keyword);
        assert!(is_present, "the caller has seen `{keyword}`");
    }

    /// Skips empty statements inside a block. Returns `true` if another statement follows, or consumes the
    /// closing brace and returns `false`. Fails if the text ends first.
    fn advance_to_statement(&mut self) -> Result<bool, ProtoError> {
        while self.scanner.consume(';') {}
        if self.scanner.peek().is_none() {
            return Err(self.scanner.expected("`}`"));
        }
        Ok(!self.scanner.consume('}'))
    }

    fn parse_syntax(&mut self) -> Result<Option<Syntax>, ProtoError> {
        if !self.scanner.consume_word("syntax") {
            return Ok(None);
        }
        self.scanner.require('=')?;
        let offset = self.scanner.offset();
        let Some(syntax) = Syntax::from_name(&self.scanner.read_string()?) else {
            return Err(ProtoError::at(offset, "the syntax must be \"proto2\" or \"proto3\""));
        };
        self.scanner.require(';')?;
        Ok(Some(syntax))
    }

    fn parse_package(&mut self) -> Result<String, ProtoError> {
        const EXPECTATION: &str = "the name of a package";
        self.skip_keyword("package");
        let offset = self.scanner.offset();
        if self.scanner.peek() == Some('.') {
            return Err(self.scanner.expected(EXPECTATION));
        }
        let name = self.scanner.read_dotted_name(EXPECTATION)?;
        if name.split('.').count() > NESTING_MAX {
            return Err(ProtoError::at(offset, format!("the package has more than {NESTING_MAX} parts")));
        }
        self.scanner.require(';')?;
        Ok(name)
    }

    fn parse_import(&mut self) -> Result<Import, ProtoError> {
        self.skip_keyword("import");
        let kind = if self.scanner.consume_word("public") {
            ImportKind::Public
        } else if self.scanner.consume_word("weak") {
            ImportKind::Weak
        } else {
            ImportKind::Plain
        };
        let path = self.scanner.read_string()?;
        self.scanner.require(';')?;
        Ok(Import { kind, path })
    }

    fn parse_option(&mut self) -> Result<OptionDecl, ProtoError> {
        self.skip_keyword("option");
        let option = self.scanner.read_option()?;
        self.scanner.require(';')?;
        Ok(option)
    }

    fn parse_message(&mut self, depth: usize) -> Result<MessageDecl, ProtoError> {
        self.skip_keyword("message");
        let offset = self.scanner.offset();
        if depth > NESTING_MAX {
            return Err(ProtoError::at(offset, format!("messages are nested more than {NESTING_MAX} deep")));
        }
        let name = self.scanner.read_identifier("the name of a message")?;
        let mut message = MessageDecl { name, offset, ..MessageDecl::default() };
        self.scanner.require('{')?;
        while self.advance_to_statement()? {
            match self.scanner.peek_word() {
                "option" => message.options.push(self.parse_option()?),
                "reserved" => message.reserved.push(self.parse_reserved()?),
                "message" => message.messages.push(self.parse_message(depth + 1)?),
                "enum" => message.enums.push(self.parse_enum()?),
                "extend" => message.extends.push(self.parse_extend()?),
                "extensions" => message.extensions.push(self.parse_extensions()?),
                "oneof" => message.oneofs.push(self.parse_oneof()?),
                _ => message.fields.push(self.parse_field(FieldContext::Message)?),
            }
        }
        Ok(message)
    }

    fn parse_oneof(&mut self) -> Result<OneofDecl, ProtoError> {
        self.skip_keyword("oneof");
        let name = self.scanner.read_identifier("the name of a oneof")?;
        let mut oneof = OneofDecl { name, options: Vec::new(), fields: Vec::new() };
        self.scanner.require('{')?;
        while self.advance_to_statement()? {
            match self.scanner.peek_word() {
                "option" => oneof.options.push(self.parse_option()?),
                _ => oneof.fields.push(self.parse_field(FieldContext::Oneof)?),
            }
        }
        Ok(oneof)
    }

    fn parse_extend(&mut self) -> Result<ExtendBlock, ProtoError> {
        self.skip_keyword("extend");
        let offset = self.scanner.offset();
        let extendee = self.scanner.read_dotted_name("the name of a message")?;
        let mut fields = self.parse_field_block(FieldContext::Extend)?;
        // Confluent accepts a group here, but omits it from the stored text. Decoded records then show the
        // group as an unknown field.
        fields.retain(|field| !field.is_group());
        Ok(ExtendBlock { extendee, offset, fields })
    }

    fn parse_field_block(&mut self, context: FieldContext) -> Result<Vec<FieldDecl>, ProtoError> {
        let mut fields = Vec::new();
        self.scanner.require('{')?;
        while self.advance_to_statement()? {
            fields.push(self.parse_field(context)?);
        }
        Ok(fields)
    }

    fn parse_field(&mut self, context: FieldContext) -> Result<FieldDecl, ProtoError> {
        let offset = self.scanner.offset();
        let label = Label::ALL.into_iter().find(|label| self.scanner.consume_word(label.name()));
        let mut field_type = self.parse_field_type()?;
        if let Some(problem) = self.field_context_error(context, label, &field_type) {
            return Err(ProtoError::at(offset, problem));
        }
        let name = self.scanner.read_identifier("the name of a field")?;
        self.scanner.require('=')?;
        let number = self.scanner.read_integer("the number of the field")?;
        let mut options = Vec::new();
        if let FieldType::Group(fields) = &mut field_type {
            *fields = self.parse_field_block(FieldContext::Group)?;
        } else {
            options = order_field_options(self.scanner.read_bracketed_options()?, &field_type);
            self.scanner.require(';')?;
        }
        Ok(FieldDecl { name, offset, number, label, field_type, options })
    }

    fn field_context_error(
        &self,
        context: FieldContext,
        label: Option<Label>,
        field_type: &FieldType,
    ) -> Option<&'static str> {
        let is_map = matches!(field_type, FieldType::Map(..));
        let is_group = matches!(field_type, FieldType::Group(_));
        if is_map && label.is_some() {
            Some("a map takes no label")
        } else if is_map && matches!(context, FieldContext::Oneof | FieldContext::Extend) {
            Some("a map cannot stand in a oneof or be an extension")
        } else if is_group && context == FieldContext::Group {
            Some("a group inside a group is not supported as text: send the file's descriptor in Base64")
        } else if context == FieldContext::Oneof && label.is_some() {
            Some("a field of a oneof takes no label")
        } else if self.is_proto3 && label == Some(Label::Required) {
            Some("proto3 has no required fields")
        } else if !self.is_proto3 && label.is_none() && !is_map && context != FieldContext::Oneof {
            Some(
                "in proto2 a field begins with `optional`, `required` or `repeated`; \
                 for proto3, begin the file with `syntax = \"proto3\";`",
            )
        } else {
            None
        }
    }

    fn parse_field_type(&mut self) -> Result<FieldType, ProtoError> {
        if self.scanner.consume_word("group") {
            return Ok(FieldType::Group(Vec::new()));
        }
        let is_map = self.scanner.peek_word() == "map" && self.scanner.peek_after_word() == Some('<');
        if !is_map {
            return Ok(FieldType::Single(self.parse_type_name()?));
        }
        self.skip_keyword("map");
        self.scanner.require('<')?;
        let Some(key) = Scalar::from_name(self.scanner.peek_word()).filter(|key| key.is_map_key()) else {
            return Err(self.scanner.expected("an integer type, `bool` or `string` as the key of the map"));
        };
        self.skip_keyword(key.name());
        self.scanner.require(',')?;
        let value = self.parse_type_name()?;
        self.scanner.require('>')?;
        Ok(FieldType::Map(key, value))
    }

    fn parse_type_name(&mut self) -> Result<TypeName, ProtoError> {
        let name = self.scanner.read_dotted_name("the type of a field")?;
        Ok(Scalar::from_name(&name).map_or(TypeName::Named(name), TypeName::Scalar))
    }

    fn parse_reserved(&mut self) -> Result<Vec<ReservedItem>, ProtoError> {
        self.skip_keyword("reserved");
        let mut reserved = Vec::new();
        loop {
            reserved.push(if self.scanner.is_at_string() {
                ReservedItem::Name(self.scanner.read_string()?)
            } else {
                ReservedItem::Numbers(self.parse_range()?)
            });
            if !self.scanner.consume(',') {
                self.scanner.require(';')?;
                return Ok(reserved);
            }
        }
    }

    fn parse_extensions(&mut self) -> Result<ExtensionsStatement, ProtoError> {
        self.skip_keyword("extensions");
        let mut ranges = vec![self.parse_range()?];
        while self.scanner.consume(',') {
            ranges.push(self.parse_range()?);
        }
        let options = self.scanner.read_bracketed_options()?;
        self.scanner.require(';')?;
        Ok(ExtensionsStatement { ranges, options })
    }

    fn parse_range(&mut self) -> Result<NumberRange, ProtoError> {
        let first = self.scanner.read_integer("a number")?;
        let to = if !self.scanner.consume_word("to") {
            None
        } else if self.scanner.consume_word("max") {
            Some(FIELD_NUMBER_MAX)
        } else {
            Some(self.scanner.read_integer("a number or `max`")?)
        };
        Ok(NumberRange { first, to })
    }

    fn parse_enum(&mut self) -> Result<EnumDecl, ProtoError> {
        self.skip_keyword("enum");
        let offset = self.scanner.offset();
        let name = self.scanner.read_identifier("the name of an enum")?;
        let mut enumeration = EnumDecl { name, offset, ..EnumDecl::default() };
        self.scanner.require('{')?;
        while self.advance_to_statement()? {
            let is_value = self.scanner.peek_after_word() == Some('=');
            match self.scanner.peek_word() {
                "option" if !is_value => enumeration.options.push(self.parse_option()?),
                "reserved" if !is_value => enumeration.reserved.push(self.parse_reserved()?),
                _ => enumeration.values.push(self.parse_enum_value()?),
            }
        }
        Ok(enumeration)
    }

    fn parse_enum_value(&mut self) -> Result<EnumValueDecl, ProtoError> {
        let offset = self.scanner.offset();
        let name = self.scanner.read_identifier("the name of a value")?;
        self.scanner.require('=')?;
        let number = self.scanner.read_integer("the number of the value")?;
        let options = self.scanner.read_bracketed_options()?;
        self.scanner.require(';')?;
        Ok(EnumValueDecl { name, offset, number, options })
    }

    fn parse_service(&mut self) -> Result<ServiceDecl, ProtoError> {
        self.skip_keyword("service");
        let name = self.scanner.read_identifier("the name of a service")?;
        let mut service = ServiceDecl { name, options: Vec::new(), methods: Vec::new() };
        self.scanner.require('{')?;
        while self.advance_to_statement()? {
            match self.scanner.peek_word() {
                "option" => service.options.push(self.parse_option()?),
                "rpc" => service.methods.push(self.parse_method()?),
                _ => return Err(self.scanner.expected("`rpc` or `option`")),
            }
        }
        Ok(service)
    }

    fn parse_method(&mut self) -> Result<MethodDecl, ProtoError> {
        self.skip_keyword("rpc");
        let offset = self.scanner.offset();
        let name = self.scanner.read_identifier("the name of a method")?;
        let request = self.parse_payload()?;
        if !self.scanner.consume_word("returns") {
            return Err(self.scanner.expected("`returns`"));
        }
        let response = self.parse_payload()?;
        let mut options = Vec::new();
        if self.scanner.consume('{') {
            while self.advance_to_statement()? {
                if self.scanner.peek_word() != "option" {
                    return Err(self.scanner.expected("`option`"));
                }
                options.push(self.parse_option()?);
            }
        } else {
            self.scanner.require(';')?;
        }
        Ok(MethodDecl { name, offset, request, response, options })
    }

    fn parse_payload(&mut self) -> Result<MethodPayload, ProtoError> {
        self.scanner.require('(')?;
        let is_stream = self.scanner.consume_word("stream");
        let message = self.scanner.read_dotted_name("the name of a message")?;
        self.scanner.require(')')?;
        Ok(MethodPayload { message, is_stream })
    }
}

/// Moves the options `default` and `json_name` to the end of a field's `options`, as Confluent's registry does
/// in the schema text that it stores. `field_type` determines whether the default value is quoted.
pub(super) fn order_field_options(mut options: Vec<OptionDecl>, field_type: &FieldType) -> Vec<OptionDecl> {
    let has_text = matches!(field_type, FieldType::Single(TypeName::Scalar(Scalar::String | Scalar::Bytes)));
    for name in ["default", "json_name"] {
        let Some(text) = standard_option(&options, name).map(str::to_owned) else { continue };
        let is_literal = name == "default" && !has_text && !text.is_empty() && text.bytes().all(is_word_byte);
        options.retain(|option| option.is_custom || option.name != name);
        options.push(OptionDecl::standard(
            name,
            if is_literal { OptionValue::Literal(text) } else { OptionValue::Text(text) },
        ));
    }
    options
}
