//! A schema in a file: its text, its type and its references.

use super::import_path::{Imported, Imports, own_first};
use clap::Args;
use highwater_broker::config::text;
use highwater_operations::CliError;
use highwater_registry_client::{Deleted, Reference, Registry, subject};
use highwater_schema::{ResolvedReference, Schema, SchemaType};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Exceeds the maximum schema size, so that the parser's limit applies first.
const FILE_BYTES_MAX: usize = 16 << 20;

/// The flags that specify a schema file's type and references.
#[derive(Debug, Args)]
pub(super) struct FileArgs {
    /// The schema's type: avro, protobuf or json [default: detected from the file's extension or, failing that, from
    /// its content]
    #[arg(long = "type", value_name = "TYPE", value_parser = parse_kind)]
    kind: Option<SchemaType>,
    /// Declare a reference to another schema. NAME is the type name, import or $ref that your schema uses. SUBJECT and
    /// VERSION identify the other schema, and VERSION defaults to the latest. May be repeated
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    references: Vec<(String, String)>,
    /// Look for imported Protobuf files in this directory, as protoc does; may be repeated
    #[arg(short = 'I', long, aliases = ["proto-path", "proto_path"], value_name = "DIR", value_delimiter = ':')]
    import_path: Vec<PathBuf>,
}

/// The text of a file, and its type.
pub(super) struct SchemaFile {
    /// The path as the user gave it.
    pub(super) name: String,
    pub(super) kind: SchemaType,
    pub(super) text: String,
}

/// An old and a new file, parsed.
pub(super) struct Pair {
    pub(super) schemas: [Arc<Schema>; 2],
    /// The imports that differ, each with its old file's path.
    pub(super) changed: Vec<(String, [Arc<Schema>; 2])>,
    /// The imports that both schemas resolve to the same file.
    pub(super) shared: Vec<String>,
}

fn parse_kind(text: &str) -> Result<SchemaType, CliError> {
    match text.to_ascii_lowercase().as_str() {
        "avro" | "avsc" => Ok(SchemaType::Avro),
        "protobuf" | "proto" => Ok(SchemaType::Protobuf),
        "json" | "json-schema" | "jsonschema" => Ok(SchemaType::Json),
        _ => Err(CliError::usage("the types are avro, protobuf and json")),
    }
}

fn parse_reference(text: &str) -> Result<(String, String), CliError> {
    match text.split_once('=') {
        Some((name, location)) if !name.is_empty() && !location.is_empty() => {
            Ok((name.to_owned(), location.to_owned()))
        }
        _ => Err(CliError::usage(
            "a reference is NAME=SUBJECT or NAME=SUBJECT:VERSION, such as shop.Address=address:2",
        )),
    }
}

/// The subject and the version in `SUBJECT[:VERSION]`. Subjects of a context have colons of their own.
fn split_version(location: &str) -> (&str, Option<i32>) {
    let is_subject = |text: &str| !subject::split(&format!("{text}:")).1.is_empty();
    match location.rsplit_once(':').filter(|(subject, _)| is_subject(subject)) {
        Some((subject, "latest")) => (subject, None),
        Some((subject, number)) => number.parse().map_or((location, None), |number| (subject, Some(number))),
        None => (location, None),
    }
}

fn read_text(path: &Path) -> Result<String, CliError> {
    let text = text::read_file(path, FILE_BYTES_MAX);
    let text = text.map_err(|reason| CliError::usage(format!("{}: {reason}", path.display())))?;
    if text.trim().is_empty() {
        return Err(CliError::usage(format!("{}: the file is empty", path.display())));
    }
    // Protobuf ends a comment only at a line feed. With bare carriage returns, a comment would extend to the end of the
    // file.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Detects the schema type. The extension `.json` is inconclusive, because Avro schemas often use it.
fn kind_of(path: &Path, text: &str) -> SchemaType {
    match path.extension().map(|it| it.to_ascii_lowercase()).as_ref().and_then(|it| it.to_str()) {
        Some("avsc") => return SchemaType::Avro,
        Some("proto") => return SchemaType::Protobuf,
        _ => {}
    }
    let is_avro_type = |name: &str| {
        ["record", "error", "enum", "fixed", "map", "int", "long", "float", "double", "bytes"].contains(&name)
    };
    match serde_json::from_str(text) {
        Ok(Value::Object(schema)) => {
            let is_avro = match schema.get("type").and_then(Value::as_str) {
                Some(name) if is_avro_type(name) => true,
                // Both languages have these types. Additional keywords, or JSON Schemas as items, indicate JSON Schema.
                Some("string" | "boolean" | "null") => {
                    schema.keys().all(|key| key == "type" || key == "logicalType" || key.contains('.'))
                }
                Some("array") => schema.get("items").is_some_and(|items| {
                    !schema.contains_key("$schema") && kind_of(path, &items.to_string()) == SchemaType::Avro
                }),
                // A record with a mistake in its type.
                _ => schema.get("fields").is_some_and(Value::is_array),
            };
            if is_avro { SchemaType::Avro } else { SchemaType::Json }
        }
        Ok(Value::Bool(_)) => SchemaType::Json,
        Ok(_) => SchemaType::Avro,
        // Both parsers report invalid JSON alike, but Avro files may contain comments.
        Err(_) if text.contains("\"record\"") || text.trim_start().starts_with(['[', '"']) => {
            SchemaType::Avro
        }
        Err(_) if text.trim_start().starts_with('{') => SchemaType::Json,
        Err(_) => SchemaType::Protobuf,
    }
}

impl FileArgs {
    pub(super) fn read(&self, path: &Path) -> Result<SchemaFile, CliError> {
        // As with protoc, the file itself may be named from a directory of the import path.
        let is_found = path == Path::new("-") || path.exists();
        let mut candidates = self.import_path.iter().map(|directory| directory.join(path));
        let elsewhere = if is_found { None } else { candidates.find(|it| it.is_file()) };
        SchemaFile::read(elsewhere.as_deref().unwrap_or(path), self.kind)
    }

    /// What the file imports from the import path. `--reference` takes precedence.
    pub(super) fn imports(&self, file: &SchemaFile) -> Result<Imports, CliError> {
        self.imports_from(file, &self.import_path)
    }

    fn imports_from(&self, file: &SchemaFile, directories: &[PathBuf]) -> Result<Imports, CliError> {
        let given = Vec::from_iter(self.references.iter().map(|(name, _)| name.as_str()));
        Imports::find(file, directories, &given)
    }

    /// Resolves the `--reference` flags to versions, for a schema of `subject`.
    pub(super) async fn references(
        &self,
        subject: &str,
        registry: &Registry,
    ) -> Result<Vec<Reference>, CliError> {
        let mut references = Vec::new();
        for (name, location) in &self.references {
            let (used, version) = split_version(location);
            let found = registry.version(&subject::referenced(subject, used), version, Deleted::Hidden).await;
            let found = found.map_err(|error| error.of_command(format!("--reference {name}={location}")))?;
            references.push(Reference {
                name: name.clone(),
                subject: used.to_owned(),
                version: found.version,
            });
        }
        Ok(references)
    }

    /// Parses files without a registry. References then name files, in dependency order.
    pub(super) fn parse_alone(&self, files: [&SchemaFile; 2]) -> Result<Pair, CliError> {
        let mut texts = Vec::new();
        for (name, path) in &self.references {
            let text = read_text(Path::new(path));
            texts.push((
                name,
                text.map_err(|error| error.context("between two files, a reference is NAME=FILE"))?,
            ));
        }
        let parse = |file: &SchemaFile, imports: &[Imported]| {
            let given = texts.iter().map(|(name, text)| ResolvedReference { name, text });
            let found = imports.iter().map(|it| ResolvedReference { name: &it.name, text: &it.file.text });
            let sources = Vec::from_iter(given.chain(found));
            Schema::parse(file.kind, &file.text, &sources)
                .map(Arc::new)
                .map_err(|reason| file.invalid(&reason.to_string()))
        };
        let [old, new] = files;
        let of_old = self.imports_from(old, &own_first(&self.import_path, old, new))?.files;
        let of_new = self.imports_from(new, &own_first(&self.import_path, new, old))?.files;
        let mut pair = Pair {
            schemas: [parse(old, &of_old)?, parse(new, &of_new)?],
            changed: Vec::new(),
            shared: Vec::new(),
        };
        for (index, after) in of_new.iter().enumerate() {
            let Some(old_index) = of_old.iter().position(|it| it.name == after.name) else { continue };
            let before = &of_old[old_index].file;
            if before.name == after.file.name {
                pair.shared.push(after.name.clone());
            } else if before.text != after.file.text {
                pair.changed.push((
                    before.name.clone(),
                    [parse(before, &of_old[..old_index])?, parse(&after.file, &of_new[..index])?],
                ));
            }
        }
        Ok(pair)
    }
}

impl SchemaFile {
    /// Reads a schema file. Without a `kind`, detects the type from the name or the content.
    pub(super) fn read(path: &Path, kind: Option<SchemaType>) -> Result<Self, CliError> {
        let text = read_text(path)?;
        let name = if path == Path::new("-") { "standard input".into() } else { path.display().to_string() };
        Ok(Self { name, kind: kind.unwrap_or_else(|| kind_of(path, &text)), text })
    }

    pub(super) fn invalid(&self, reason: &str) -> CliError {
        CliError::new(format!("{} is no valid {} schema: {reason}", self.name, self.kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_the_type_from_the_name_or_content() {
        for (name, text, kind) in [
            ("a.AVSC", "{}", SchemaType::Avro),
            ("a.proto", "{}", SchemaType::Protobuf),
            ("a.json", r#"{"type":"record","name":"A","fields":[]}"#, SchemaType::Avro),
            ("a.json", r#"{"type":"array","items":"long"}"#, SchemaType::Avro),
            ("a.json", r#"{"type":"array","items":{"type":"object"}}"#, SchemaType::Json),
            ("a.json", r#"{"type":"string","maxLength":3}"#, SchemaType::Json),
            ("a.json", r#"{"properties":{"fields":{}}}"#, SchemaType::Json),
            ("-", r#"{"type":"string"}"#, SchemaType::Avro),
            ("-", r#"{"type":"Record","fields":[]}"#, SchemaType::Avro),
            ("-", r#"["null","int"]"#, SchemaType::Avro),
            ("-", "// Ours\n{\"type\":\"record\",\"fields\":[]}", SchemaType::Avro),
            ("-", "// Ours\nmessage A {}", SchemaType::Protobuf),
        ] {
            assert_eq!(kind_of(Path::new(name), text), kind, "{name} {text}");
        }
    }

    #[test]
    fn distinguishes_a_version_from_a_context_prefix() {
        assert_eq!(split_version("a:2"), ("a", Some(2)));
        assert_eq!(split_version(":.x:a:latest"), (":.x:a", None));
        assert_eq!(split_version(":.x:7"), (":.x:7", None));
        assert_eq!(split_version("urn:a"), ("urn:a", None));
    }
}
