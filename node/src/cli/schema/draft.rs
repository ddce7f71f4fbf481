//! A file and its imports as versions of their subjects, before anything is registered.

use super::file::{FileArgs, SchemaFile};
use highwater_registry_client::{Definition, Reference, Registry, RegistryError, Unregistered, subject};
use highwater_report::CliError;
use highwater_schema::Schema;
use std::sync::Arc;

/// The version in a reference to an import that is not registered yet. Registries count from 1.
const PENDING: i32 = 0;

/// A file as a schema of a subject.
pub(super) struct Draft {
    /// The file's path, for messages.
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) definition: Definition,
    pub(super) schema: Arc<Schema>,
}

pub(super) struct Drafts {
    /// The imports that the registry lacks, each after those that it uses.
    pub(super) imports: Vec<Draft>,
    pub(super) main: Draft,
}

impl Drafts {
    /// Only reads from the registry. `normalize` says how imports are looked up.
    pub(super) async fn of(
        args: &FileArgs,
        file: &SchemaFile,
        subject: &str,
        normalize: bool,
        registry: &Registry,
    ) -> Result<Self, CliError> {
        let found = args.imports(file)?;
        let given = args.references(subject, registry).await?;
        let mut known = given.clone();
        let mut imports = Vec::new();
        for import in &found.files {
            let home = subject::referenced(subject, &import.name);
            let draft =
                Draft::new(&import.file, &home, chosen(&known, &import.direct), &imports, registry).await?;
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
        let is_imported = |name: &String| {
            found.direct.contains(name) || found.files.iter().any(|it| it.direct.contains(name))
        };
        references.extend(given.into_iter().filter(|reference| !is_imported(&reference.name)));
        let main = Draft::new(file, subject, references, &imports, registry).await?;
        Ok(Self { imports, main })
    }
}

/// The references with these names, in the order of the names, as serializers list them.
fn chosen(known: &[Reference], names: &[String]) -> Vec<Reference> {
    names.iter().filter_map(|name| known.iter().find(|reference| reference.name == *name)).cloned().collect()
}

impl Draft {
    async fn new(
        file: &SchemaFile,
        subject: &str,
        references: Vec<Reference>,
        pending: &[Self],
        registry: &Registry,
    ) -> Result<Self, CliError> {
        let definition = Definition {
            schema_type: Some(file.kind.to_string()),
            schema: file.text.clone(),
            references,
            ..Definition::default()
        };
        let unregistered: Unregistered =
            pending.iter().map(|it| ((it.subject.clone(), PENDING), it.definition.clone())).collect();
        match registry.parse_with_size(subject, &definition, unregistered).await {
            Ok((schema, _)) => {
                Ok(Self { name: file.name.clone(), subject: subject.to_owned(), definition, schema })
            }
            Err(RegistryError::Invalid(why)) => Err(file.invalid(&why)),
            Err(error) => Err(error.of_command(format!("the references of {}", file.name))),
        }
    }

    async fn registered_version(
        &self,
        normalize: bool,
        registry: &Registry,
    ) -> Result<Option<i32>, CliError> {
        if self.awaits_imports() {
            return Ok(None);
        }
        let found = registry.look_up(&self.subject, &self.definition, normalize).await;
        Ok(found.map_err(|error| error.of_command(format!("subject {}", self.subject)))?.map(|it| it.version))
    }

    /// Whether it imports a file that is not registered yet, so that the registry cannot be asked about it.
    pub(super) fn awaits_imports(&self) -> bool {
        self.definition.references.iter().any(|reference| reference.version == PENDING)
    }

    /// Takes note that an import has become this version of its subject.
    pub(super) fn settle(&mut self, import_subject: &str, version: i32) {
        for reference in &mut self.definition.references {
            if reference.version == PENDING
                && subject::referenced(&self.subject, &reference.subject) == import_subject
            {
                reference.version = version;
            }
        }
    }
}
