//! A file and its imports as versions of their subjects, before anything is registered.

use super::file::{FileArgs, SchemaFile};
use highwater_core::coordinator::schemas::StoredSchema;
use highwater_operations::CliError;
use highwater_registry_client::draft::{Draft, Drafts, PENDING};
use highwater_registry_client::{Definition, Deleted, Reference, Registry, subject};

/// Only reads from the registry. `normalize` says how imports are looked up.
pub(super) async fn drafts(
    args: &FileArgs,
    file: &SchemaFile,
    subject: &str,
    normalize: bool,
    registry: &Registry,
) -> Result<Drafts, CliError> {
    let found = args.imports(file)?;
    let given = args.references(subject, registry).await?;
    let mut known = given.clone();
    let mut imports = Vec::new();
    for import in &found.files {
        let import_subject = subject::referenced(subject, &import.name);
        let draft =
            draft(&import.file, &import_subject, chosen(&known, &import.direct), &imports, registry).await?;
        let version = draft.registered_version(normalize, registry).await?;
        known.push(Reference {
            name: import.name.clone(),
            subject: import.name.clone(),
            version: version.unwrap_or(PENDING),
        });
        if version.is_none() {
            imports.push(draft);
        }
    }
    let mut references = chosen(&known, &found.direct);
    let is_imported =
        |name: &String| found.direct.contains(name) || found.files.iter().any(|it| it.direct.contains(name));
    references.extend(given.into_iter().filter(|reference| !is_imported(&reference.name)));
    let main = draft(file, subject, references, &imports, registry).await?;
    Ok(Drafts { imports, main })
}

/// Drafts a copy of a live or soft-deleted version, including its metadata and rules.
pub(super) async fn drafts_of_version(
    args: &FileArgs,
    subject: &str,
    number: Option<i32>,
    registry: &Registry,
) -> Result<Drafts, CliError> {
    let found = registry.version(subject, number, Deleted::Included).await;
    let found = found.map_err(|error| error.of_command(format!("subject {subject}")))?;
    let name = format!("the schema of version {}", found.version);
    let mut definition = found.definition;
    for given in args.references(subject, registry).await? {
        let Some(reference) = definition.references.iter_mut().find(|it| it.name == given.name) else {
            return Err(CliError::usage(format!("{name} has no reference named {}", given.name)));
        };
        *reference = given;
    }
    // The old version number does not apply to the copy.
    if let Some(properties) =
        definition.metadata.as_mut().and_then(|it| it.get_mut("properties")?.as_object_mut())
    {
        properties.remove(StoredSchema::VERSION_PROPERTY);
    }
    let main = Draft::new(&name, subject, definition, &[], registry).await?;
    Ok(Drafts { imports: Vec::new(), main })
}

/// The references with these names, in the order of the names, as serializers list them.
fn chosen(known: &[Reference], names: &[String]) -> Vec<Reference> {
    names.iter().filter_map(|name| known.iter().find(|reference| reference.name == *name)).cloned().collect()
}

async fn draft(
    file: &SchemaFile,
    subject: &str,
    references: Vec<Reference>,
    pending: &[Draft],
    registry: &Registry,
) -> Result<Draft, CliError> {
    let definition = Definition {
        schema_type: Some(file.kind.to_string()),
        schema: file.text.clone(),
        references,
        ..Definition::default()
    };
    Draft::new(&file.name, subject, definition, pending, registry).await
}
