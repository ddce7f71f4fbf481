//! Protobuf support for the schema registry. Stored texts and compatibility verdicts match those of Confluent
//! Schema Registry 8.3.
//!
//! ```text
//! text --parse-----> ast::ProtoFile --print--> stored text
//! descriptor --read--->     |       --write--> descriptor
//!                          link
//!                           v
//!                    types::TypeTable --> compare, warnings, decode, encode
//! ```
//!
//! This module has its own parser, because the existing Rust crates follow `protoc`. They discard the original
//! spelling, which the stored text preserves. They also reject schemas that Confluent accepts: schemas with an
//! undeclared option, with an unused import that has no reference, or with a normalised enum whose first value
//! is negative.

mod ast;
mod builtin;
mod compare;
mod decode;
mod descriptor;
mod encode;
mod features;
mod groups;
mod indexes;
mod link;
mod normalize;
mod parse;
mod print;
mod rewrite;
mod scanner;
#[cfg(test)]
mod tests;
mod types;
mod validate;
mod warnings;
mod well_known;
mod wire;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use self::ast::{ImportKind, ProtoError, ProtoFile};
use self::normalize::OneofGroupHandling;
use self::types::{MessageId, TypeTable};
use crate::limits::SCHEMA_BYTES_MAX;
use crate::{
    CompatibilityDirection, CompatibilityFinding, RecordDecodeError, RecordEncodeError, ResolvedReference,
    SchemaError, TextPosition,
};

/// The maximum nesting depth of packages, messages and option values. `protoc` allows only 31 nested messages.
const NESTING_MAX: usize = 64;
/// The maximum length of a fully qualified name, in bytes.
const NAME_BYTES_MAX: usize = 1024;
/// The maximum nesting depth of the messages in a record. Protobuf's own libraries have the same limit.
const RECORD_DEPTH_MAX: usize = 100;

const EMPTY_SCHEMA_ERROR: &str = "the schema is empty";

/// A parsed Protobuf schema. [`Schema`](crate::Schema) documents the methods in more detail.
pub struct ProtobufSchema {
    text: String,
    package: String,
    /// The messages and enums that the schema can use, with all type names resolved. The table's top layer
    /// holds the types of the schema's own file; its lower layers hold those of the references and the built-in
    /// files.
    types: TypeTable,
    /// The name of the imported file to which the message indexes of records refer, if the schema only
    /// re-exports that file with `import public`. `None` if the indexes refer to the schema's own file.
    reexported_file: Option<String>,
}

impl fmt::Debug for ProtobufSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProtobufSchema").field("text", &self.text).finish_non_exhaustive()
    }
}

/// The placeholder file name under which a `TypeTable` lists the messages of the schema's own file. Imported
/// files are listed under their import paths.
const OWN_FILE: &str = "";

impl ProtobufSchema {
    /// Parses a `.proto` text or a Base64-encoded `FileDescriptorProto`. The name of each reference is the path
    /// under which files import it.
    pub fn parse(text: &str, references: &[ResolvedReference<'_>]) -> Result<ProtobufSchema, SchemaError> {
        let document = SchemaDocument::read(text)?;
        let stored = print::print(&document.file).map_err(|error| document.to_schema_error(error))?;
        // The registry must be able to parse the text that it stores, and printing can nest an option one level
        // deeper.
        if stored != text {
            parse::parse(&stored).map_err(|error| SchemaError::new(error.message))?;
        }
        ProtobufSchema::link(&document, stored, link_references(references)?)
    }

    fn link(
        document: &SchemaDocument<'_>,
        text: String,
        lower_layer: Arc<TypeTable>,
    ) -> Result<ProtobufSchema, SchemaError> {
        // A file that contains only comments prints as an empty text, which could not be parsed again.
        if text.is_empty() {
            return Err(SchemaError::new(EMPTY_SCHEMA_ERROR));
        }
        let file = &document.file;
        let types = link::link(TypeTable::with_lower_layer(lower_layer), &[(OWN_FILE, file)]);
        let types = types.map_err(|(_, error)| document.to_schema_error(error))?;
        Ok(ProtobufSchema {
            text,
            package: file.package.clone(),
            types,
            reexported_file: reexported_file(file),
        })
    }

    /// Parses the stored text into a syntax tree. The schema does not cache the tree, which is seldom needed
    /// and larger than the text.
    fn parse_stored_text(&self) -> ProtoFile {
        parse::parse(&self.text).expect("the stored text was parsed when the schema was created")
    }

    fn top_level_messages(&self, file: &str) -> &[MessageId] {
        self.types.file(file).unwrap_or_default()
    }

    /// Returns the top-level messages that a record can have as its type, or as the outermost parent of its
    /// type. The first message index in a record's payload is a position in this list.
    fn record_messages(&self) -> &[MessageId] {
        self.top_level_messages(self.reexported_file.as_deref().unwrap_or(OWN_FILE))
    }

    /// Returns the schema's text as Confluent's registry stores it.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the normalised schema: type names are fully qualified, and fields, options and imports are
    /// sorted.
    ///
    /// As in Confluent's registry, normalising sorts `default` and `json_name` among a field's other options,
    /// whereas `parse` puts them last. Parsing a normalised text therefore does not always reproduce that text.
    pub fn normalized(&self) -> Result<ProtobufSchema, SchemaError> {
        self.normalized_with(OneofGroupHandling::Ignored)
    }

    /// Returns the normalised text that earlier releases stored, which counted groups as fields of a oneof.
    /// Returns `None` if that text cannot differ from the current one, or if normalising fails.
    pub(crate) fn legacy_normalized_text(&self) -> Option<String> {
        let may_differ = self.text.contains(" oneof ") && self.text.contains(" group ");
        if may_differ { Some(self.normalized_with(OneofGroupHandling::Counted).ok()?.text) } else { None }
    }

    fn normalized_with(&self, group_handling: OneofGroupHandling) -> Result<ProtobufSchema, SchemaError> {
        let to_schema_error =
            |error: ProtoError| SchemaError::new(format!("in its normal form, {}", error.message));
        let mut file = self.parse_stored_text();
        normalize::normalize(&mut file, &self.types, group_handling).map_err(to_schema_error)?;
        let text = print::print(&file).map_err(to_schema_error)?;
        let document = SchemaDocument { file: parse::parse(&text).map_err(to_schema_error)?, text: None };
        let lower_layer =
            self.types.lower_layer.clone().expect("every schema has the built-in types as a lower layer");
        ProtobufSchema::link(&document, text, lower_layer)
    }

    /// Returns the schema as a Base64-encoded `FileDescriptorProto`.
    pub fn serialized(&self) -> String {
        STANDARD.encode(descriptor::write(&self.parse_stored_text(), &self.types))
    }

    /// Returns the schema's text for display. This is the text that the registry stores, which already has one
    /// line per field.
    pub fn pretty(&self) -> String {
        self.text.clone()
    }

    /// Returns the reasons why this schema cannot read records that were written with `writer`, according to
    /// Confluent's compatibility rules. An empty list means that the rules accept the pair. `direction`
    /// determines which of the two schemas the messages call old and new.
    pub fn compare(
        &self,
        writer: &ProtobufSchema,
        direction: CompatibilityDirection,
    ) -> Vec<CompatibilityFinding> {
        compare::findings(self, writer, direction)
    }

    /// Returns the changes from `earlier` that the compatibility rules allow, but that lose data or change its
    /// meaning.
    pub fn warnings(&self, earlier: &ProtobufSchema) -> Vec<CompatibilityFinding> {
        warnings::findings(earlier, self)
    }

    /// Decodes a record's payload, which consists of message indexes and a Protobuf message, into one line of
    /// JSON.
    pub fn decode(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        let (message, bytes) = indexes::read(self, payload)?;
        decode::decode(&self.types, message, bytes, decode::ProtoJsonDialect::Sparse)
    }

    pub(crate) fn decode_with_zeros(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        let (message, bytes) = indexes::read(self, payload)?;
        decode::decode(&self.types, message, bytes, decode::ProtoJsonDialect::WithZeros)
    }

    pub(crate) fn decode_standard(&self, payload: &[u8]) -> Result<String, RecordDecodeError> {
        let (message, bytes) = indexes::read(self, payload)?;
        decode::decode(&self.types, message, bytes, decode::ProtoJsonDialect::Standard)
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        Some(self.types.message(*self.record_messages().first()?).name.full.clone())
    }

    /// Returns the full name of the message type that the payload's indexes select. Returns `None` if that is
    /// the file's first message, or if the indexes are invalid.
    pub(crate) fn non_default_message_name(&self, payload: &[u8]) -> Option<&str> {
        let (message, _) = indexes::read(self, payload).ok()?;
        (self.record_messages().first() != Some(&message))
            .then(|| self.types.message(message).name.full.as_str())
    }

    pub(crate) fn possible_groups(&self) -> Vec<String> {
        groups::possible_group_fields(&self.parse_stored_text())
    }

    /// Encodes JSON as a record's payload, which consists of message indexes and a Protobuf message. `message`
    /// names the message type; the default is the file's first message.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, RecordEncodeError> {
        let (message, mut payload) = indexes::write(self, message)?;
        payload.append(&mut encode::encode(&self.types, message, json)?);
        Ok(payload)
    }
}

/// Returns the paths of the files that a schema imports, without duplicates and without the built-in files.
pub fn imports(text: &str) -> Result<Vec<String>, SchemaError> {
    crate::limits::check_sizes(text, &[])?;
    let mut seen = BTreeSet::new();
    let paths = SchemaDocument::read(text)?.file.imports.into_iter().map(|import| import.path);
    Ok(paths.filter(|path| builtin::types().file(path).is_none() && seen.insert(path.clone())).collect())
}

/// A parsed `.proto` file, together with the source text to which the file's byte offsets refer.
struct SchemaDocument<'a> {
    file: ProtoFile,
    /// The source text as the user wrote it. `None` if the file comes from a descriptor or from normalisation,
    /// in which case errors have no line and column.
    text: Option<&'a str>,
}

impl<'a> SchemaDocument<'a> {
    fn read(text: &'a str) -> Result<Self, SchemaError> {
        // Every `.proto` statement contains a character that is not in the Base64 alphabet, so valid Base64 is
        // a descriptor.
        let Ok(bytes) = STANDARD_NO_PAD.decode(text.trim().trim_end_matches('=')) else {
            let file =
                parse::parse(text).map_err(|error| to_schema_error_with_position(error, Some(text)))?;
            return Ok(Self { file, text: Some(text) });
        };
        if bytes.is_empty() {
            return Err(SchemaError::new(EMPTY_SCHEMA_ERROR));
        }
        Ok(Self {
            file: descriptor::read(&bytes).map_err(|error| to_schema_error_with_position(error, None))?,
            text: None,
        })
    }

    fn to_schema_error(&self, error: ProtoError) -> SchemaError {
        to_schema_error_with_position(error, self.text)
    }
}

fn to_schema_error_with_position(error: ProtoError, text: Option<&str>) -> SchemaError {
    let (Some(text), Some(offset)) = (text, error.offset) else { return SchemaError::new(error.message) };
    let before = text[..offset].trim_start_matches('\u{feff}');
    let line = before.split('\n').count() as u32;
    let column = before.chars().rev().take_while(|&character| character != '\n').count() as u32 + 1;
    SchemaError::at(TextPosition { line, column }, error.message)
}

fn link_references(references: &[ResolvedReference<'_>]) -> Result<Arc<TypeTable>, SchemaError> {
    let built_in = builtin::types().clone();
    if references.is_empty() {
        return Ok(built_in);
    }
    let mut documents = Vec::new();
    for reference in references {
        documents.push(
            SchemaDocument::read(reference.text)
                .map_err(|parse_error| parse_error.in_reference(reference.name))?,
        );
    }
    let files: Vec<_> = references
        .iter()
        .zip(&documents)
        .map(|(reference, document)| (reference.name, &document.file))
        .collect();
    match link::link(TypeTable::with_lower_layer(built_in), &files) {
        Ok(types) => Ok(Arc::new(types)),
        Err((file_index, error)) => {
            Err(documents[file_index].to_schema_error(error).in_reference(references[file_index].name))
        }
    }
}

/// Returns the path of the imported file if `file` declares nothing and has a single, public import. Such a
/// file is an alias for the imported file.
fn reexported_file(file: &ProtoFile) -> Option<String> {
    let is_empty = file.messages.is_empty()
        && file.enums.is_empty()
        && file.services.is_empty()
        && file.extends.is_empty();
    match &file.imports[..] {
        [import] if is_empty && import.kind == ImportKind::Public => Some(import.path.clone()),
        _ => None,
    }
}

fn too_large_error() -> ProtoError {
    ProtoError::new(format!("the stored text would have more than {SCHEMA_BYTES_MAX} bytes"))
}

/// Prepends `step`, a field name or an index such as `[0]`, to the field path of an error.
fn prepend_path_step(path: &mut String, step: &str) {
    let dot = if path.is_empty() || path.starts_with('[') { "" } else { "." };
    *path = format!("{step}{dot}{path}");
}
