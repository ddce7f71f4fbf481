//! `highwater schema register`

use super::check::Verdict;
use super::draft::{Draft, Drafts};
use super::file::FileArgs;
use super::{TargetArgs, at};
use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::output::note;
use highwater_registry_client::review::Remark;
use highwater_registry_client::{Deleted, Registry, RegistryError};
use highwater_report::CliError;
use serde::Serialize;
use std::path::PathBuf;

/// Flags of `highwater schema register`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema register orders-value order.avsc
  highwater schema register riders-value rider.proto --reference shop/place.proto=place:2
  highwater schema register riders-value protos/shop/rider.proto -I protos
      first registers each import, under a subject such as shop/place.proto

A schema that the subject has already keeps its version, so the command can be repeated.")]
pub(in crate::cli) struct RegisterArgs {
    /// Name of the subject, such as orders-value for the values of the topic orders
    subject: String,
    /// The file with the schema, or - for standard input
    file: PathBuf,
    /// Store the schema in a normal form, so that another order or spelling makes no new version
    #[arg(long)]
    normalize: bool,
    #[command(flatten)]
    schema: FileArgs,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Serialize)]
struct Registered {
    #[serde(skip)]
    file: String,
    subject: String,
    version: i32,
    id: i32,
    #[serde(rename = "type")]
    kind: String,
    /// False if the subject had this version before.
    is_new: bool,
    warnings: Vec<Remark>,
    /// The imports that were registered for it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    imports: Vec<Self>,
}

impl Registered {
    fn print(&self, registry: &Registry, output: Output) -> Result<(), CliError> {
        output.print(self, |Self { file, subject, version, id, kind, is_new, .. }| {
            let what = if *is_new { "is registered as" } else { "already is" };
            format!("{file} {what} version {version} of {subject}{} ({kind}, id {id})", at(registry))
        })?;
        if !output.is_json() {
            self.warnings.iter().for_each(|remark| note(format!("warning: {}", remark.text)));
        }
        Ok(())
    }
}

/// Registers the file, and warns of changes that spoil data.
pub(super) fn run(args: &RegisterArgs, output: Output) -> Result<(), CliError> {
    let file = &args.schema.read(&args.file)?;
    args.target.run(|registry| async move {
        let drafts = Drafts::of(&args.schema, file, &args.subject, args.normalize, &registry).await?;
        if !drafts.imports.is_empty() {
            check_first(&drafts, &registry).await?;
        }
        let mut imports = Vec::new();
        for draft in drafts.imports {
            let import = register(args, draft, &imports, &registry).await?;
            if !output.is_json() {
                import.print(&registry, output)?;
            }
            imports.push(import);
        }
        let main = register(args, drafts.main, &imports, &registry).await?;
        Registered { imports, ..main }.print(&registry, output)
    })
}

/// Keeps a file that would be refused from leaving new versions of its imports behind.
async fn check_first(drafts: &Drafts, registry: &Registry) -> Result<(), CliError> {
    let Draft { name, subject, .. } = &drafts.main;
    match Verdict::of_all(registry, drafts, None).await {
        Ok(verdict) if !verdict.is_compatible => Err(CliError::new(format!(
            "nothing was registered\n{}",
            verdict.text(name, Some(subject)).trim_end()
        ))),
        // If we cannot parse an earlier version, the registry decides.
        Ok(_) | Err(RegistryError::Invalid(_)) => Ok(()),
        Err(error) => Err(error.of_command(format!("{name} was not registered"))),
    }
}

async fn register(
    args: &RegisterArgs,
    mut draft: Draft,
    imports: &[Registered],
    registry: &Registry,
) -> Result<Registered, CliError> {
    for import in imports {
        draft.settle(&import.subject, import.version);
    }
    assert!(!draft.awaits_imports(), "a file is registered after its imports");
    let Draft { name, subject, definition, schema } = &draft;
    let failed = |error: RegistryError| error.of_command(format!("{name} was not registered"));
    let before = registry.versions(subject, Deleted::Hidden).await.map_err(failed)?;
    // The verdict only adds words. An earlier version that we cannot parse must not keep the registry from deciding.
    let verdict = match Verdict::of_subject(registry, &draft).await {
        Err(error) if error.concerns_all_calls() => return Err(failed(error)),
        verdict => verdict.ok(),
    };
    let id = match registry.register(subject, definition, args.normalize).await {
        Ok(id) => id,
        Err(RegistryError::Refused { status: 409, .. })
            if let Some(verdict) = verdict.as_ref().filter(|verdict| !verdict.is_compatible) =>
        {
            return Err(CliError::new(verdict.text(name, Some(subject)).trim_end()));
        }
        Err(error @ RegistryError::Unreachable { .. }) => {
            return Err(error.of_command(format!("{name} may not be registered; repeat the command")));
        }
        Err(error) => return Err(failed(error)),
    };
    // Older registries answer with the id alone.
    let unknown = format!("{name} has id {id}, but its version is unknown");
    let found = registry.look_up(subject, definition, args.normalize).await;
    let found = found.map_err(|error| error.of_command(&unknown))?.ok_or_else(|| CliError::new(&unknown))?;
    Ok(Registered {
        file: name.clone(),
        subject: subject.clone(),
        version: found.version,
        id,
        kind: schema.kind().to_string(),
        is_new: !before.contains(&found.version),
        warnings: verdict.map(|verdict| verdict.review.warnings).unwrap_or_default(),
        imports: Vec::new(),
    })
}
