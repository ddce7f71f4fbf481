//! Protobuf. Texts and verdicts are those of Confluent's registry 8.3.
//!
//! ```text
//! text --parse--------> ast::File --print--> stored text
//! descriptor --read--->     |     --write--> descriptor
//!                          link
//!                           v
//!                      types::Types --> compare, warnings, decode, encode
//! ```
//!
//! The parser is our own, because the Rust crates follow `protoc`. They lose the spelling that the stored text
//! keeps, and refuse schemas that Confluent has registered: those with an option whose declaration is missing,
//! with an unused import that has no reference, or with a normalised enum that begins below zero.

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

use self::ast::{File, ImportKind, Mistake};
use self::normalize::Groups;
use self::types::{MessageId, Types};
use crate::limits::SCHEMA_BYTES_MAX;
use crate::{Direction, Finding, Invalid, Position, Source, Undecodable, Unencodable};

/// How deeply packages, messages and the values of options nest. `protoc` stops at 31 messages.
const NESTING_MAX: usize = 64;
/// The length of a name with its package.
const NAME_BYTES_MAX: usize = 1024;
/// How deeply the messages of a record nest. Protobuf's own libraries have the same limit.
const RECORD_DEPTH_MAX: usize = 100;

const EMPTY: &str = "the schema is empty";

/// A parsed Protobuf schema. [`Schema`](crate::Schema) describes the methods.
pub struct ProtobufSchema {
    text: String,
    package: String,
    /// The top layer has the types of this schema's own file.
    types: Types,
    /// The file whose messages the records name by index, if that is not the schema's own.
    wrapped: Option<String>,
}

impl fmt::Debug for ProtobufSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProtobufSchema").field("text", &self.text).finish_non_exhaustive()
    }
}

/// The name of the schema's own file among those that it imports.
const OWN_FILE: &str = "";

impl ProtobufSchema {
    /// Parses a `.proto` text, or a `FileDescriptorProto` in Base64. References go by the names of imports.
    pub fn parse(text: &str, references: &[Source<'_>]) -> Result<ProtobufSchema, Invalid> {
        let document = Document::read(text)?;
        let stored = print::print(&document.file).map_err(|mistake| document.invalid(mistake))?;
        // A registry must be able to read what it stores, and printing can make an option one level deeper.
        if stored != text {
            parse::parse(&stored).map_err(|mistake| Invalid::new(mistake.message))?;
        }
        ProtobufSchema::link(&document, stored, link_references(references)?)
    }

    fn link(document: &Document<'_>, text: String, below: Arc<Types>) -> Result<ProtobufSchema, Invalid> {
        // Nothing is left of a file with only comments, and an empty text could not be parsed again.
        if text.is_empty() {
            return Err(Invalid::new(EMPTY));
        }
        let file = &document.file;
        let types = link::link(Types::above(below), &[(OWN_FILE, file)]);
        let types = types.map_err(|(_, mistake)| document.invalid(mistake))?;
        Ok(ProtobufSchema { text, package: file.package.clone(), types, wrapped: wrapped_file(file) })
    }

    /// The syntax tree is seldom needed and larger than the text, so a schema does not keep it.
    fn file(&self) -> File {
        parse::parse(&self.text).expect("the stored text was parsed when the schema was made")
    }

    fn messages_of(&self, file: &str) -> &[MessageId] {
        self.types.file(file).unwrap_or_default()
    }

    /// The messages that the first index of a record chooses from.
    fn record_messages(&self) -> &[MessageId] {
        self.messages_of(self.wrapped.as_deref().unwrap_or(OWN_FILE))
    }

    /// The text as Confluent stores it.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Spells out type names, and sorts fields, options and imports.
    ///
    /// As in Confluent, `default` and `json_name` are sorted among a field's options, although `parse` puts them
    /// last. So the normal text is not always the text that parsing it gives.
    pub fn normalized(&self) -> Result<ProtobufSchema, Invalid> {
        self.normalized_with(Groups::Ignored)
    }

    pub(crate) fn former_normal_text(&self) -> Option<String> {
        let may_differ = self.text.contains(" oneof ") && self.text.contains(" group ");
        if may_differ { Some(self.normalized_with(Groups::Counted).ok()?.text) } else { None }
    }

    fn normalized_with(&self, groups: Groups) -> Result<ProtobufSchema, Invalid> {
        let invalid = |mistake: Mistake| Invalid::new(format!("in its normal form, {}", mistake.message));
        let mut file = self.file();
        normalize::normalize(&mut file, &self.types, groups).map_err(invalid)?;
        let text = print::print(&file).map_err(invalid)?;
        let document = Document { file: parse::parse(&text).map_err(invalid)?, text: None };
        let below = self.types.below.clone().expect("the built-in types lie below every schema");
        ProtobufSchema::link(&document, text, below)
    }

    /// The `FileDescriptorProto` in Base64.
    pub fn serialized(&self) -> String {
        STANDARD.encode(descriptor::write(&self.file(), &self.types))
    }

    /// The stored text, which has a line for each field.
    pub fn pretty(&self) -> String {
        self.text.clone()
    }

    /// Why this schema cannot read the records of `writer`.
    pub fn compare(&self, writer: &ProtobufSchema, direction: Direction) -> Vec<Finding> {
        compare::findings(self, writer, direction)
    }

    /// The changes from `earlier` that the rules allow, but that spoil data.
    pub fn warnings(&self, earlier: &ProtobufSchema) -> Vec<Finding> {
        warnings::findings(earlier, self)
    }

    /// Turns message indexes and a message into one line of JSON.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Undecodable> {
        let (message, bytes) = indexes::read(self, payload)?;
        decode::decode(&self.types, message, bytes, decode::Dialect::Sparse)
    }

    pub(crate) fn decode_with_zeros(&self, payload: &[u8]) -> Result<String, Undecodable> {
        let (message, bytes) = indexes::read(self, payload)?;
        decode::decode(&self.types, message, bytes, decode::Dialect::WithZeros)
    }

    pub(crate) fn decode_standard(&self, payload: &[u8]) -> Result<String, Undecodable> {
        let (message, bytes) = indexes::read(self, payload)?;
        decode::decode(&self.types, message, bytes, decode::Dialect::Standard)
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        Some(self.types.message(*self.record_messages().first()?).name.full.clone())
    }

    pub(crate) fn other_message(&self, payload: &[u8]) -> Option<&str> {
        let (message, _) = indexes::read(self, payload).ok()?;
        (self.record_messages().first() != Some(&message))
            .then(|| self.types.message(message).name.full.as_str())
    }

    pub(crate) fn possible_groups(&self) -> Vec<String> {
        groups::possible(&self.file())
    }

    /// Turns JSON into message indexes and a message. Without a name, it is the file's first message.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Unencodable> {
        let (message, mut payload) = indexes::write(self, message)?;
        payload.append(&mut encode::encode(&self.types, message, json)?);
        Ok(payload)
    }
}

/// The files that a schema imports, each once, without the built-in ones.
pub fn imports(text: &str) -> Result<Vec<String>, Invalid> {
    crate::limits::check_sizes(text, &[])?;
    let mut seen = BTreeSet::new();
    let paths = Document::read(text)?.file.imports.into_iter().map(|import| import.path);
    Ok(paths.filter(|path| builtin::types().file(path).is_none() && seen.insert(path.clone())).collect())
}

/// A file, and the text into which its offsets point.
struct Document<'a> {
    file: File,
    /// `None` if the user has not written the text.
    text: Option<&'a str>,
}

impl<'a> Document<'a> {
    fn read(text: &'a str) -> Result<Self, Invalid> {
        // Every statement of a text has a sign that Base64 lacks.
        let Ok(bytes) = STANDARD_NO_PAD.decode(text.trim().trim_end_matches('=')) else {
            let file = parse::parse(text).map_err(|mistake| locate(mistake, Some(text)))?;
            return Ok(Self { file, text: Some(text) });
        };
        if bytes.is_empty() {
            return Err(Invalid::new(EMPTY));
        }
        Ok(Self { file: descriptor::read(&bytes).map_err(|mistake| locate(mistake, None))?, text: None })
    }

    fn invalid(&self, mistake: Mistake) -> Invalid {
        locate(mistake, self.text)
    }
}

fn locate(mistake: Mistake, text: Option<&str>) -> Invalid {
    let (Some(text), Some(at)) = (text, mistake.at) else { return Invalid::new(mistake.message) };
    let before = text[..at].trim_start_matches('\u{feff}');
    let line = before.split('\n').count() as u32;
    let column = before.chars().rev().take_while(|&letter| letter != '\n').count() as u32 + 1;
    Invalid::at(Position { line, column }, mistake.message)
}

fn link_references(references: &[Source<'_>]) -> Result<Arc<Types>, Invalid> {
    let built_in = builtin::types().clone();
    if references.is_empty() {
        return Ok(built_in);
    }
    let mut documents = Vec::new();
    for source in references {
        documents.push(Document::read(source.text).map_err(|invalid| invalid.in_reference(source.name))?);
    }
    let files: Vec<_> =
        references.iter().zip(&documents).map(|(source, read)| (source.name, &read.file)).collect();
    match link::link(Types::above(built_in), &files) {
        Ok(types) => Ok(Arc::new(types)),
        Err((place, mistake)) => Err(documents[place].invalid(mistake).in_reference(references[place].name)),
    }
}

/// A file that has nothing but one public import stands for the imported file.
fn wrapped_file(file: &File) -> Option<String> {
    let is_empty = file.messages.is_empty()
        && file.enums.is_empty()
        && file.services.is_empty()
        && file.extends.is_empty();
    match &file.imports[..] {
        [import] if is_empty && import.kind == ImportKind::Public => Some(import.path.clone()),
        _ => None,
    }
}

fn too_large() -> Mistake {
    Mistake::new(format!("the stored text would have more than {SCHEMA_BYTES_MAX} bytes"))
}

/// Puts a field's name or an index before the path of an error.
fn prepend(path: &mut String, step: &str) {
    let dot = if path.is_empty() || path.starts_with('[') { "" } else { "." };
    *path = format!("{step}{dot}{path}");
}
