//! `highwater schema register`

use super::draft::{drafts, drafts_of_version};
use super::file::FileArgs;
use super::level::check_mode;
use super::{TargetArgs, at};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying};
use highwater_registry_client::draft::{Draft, Drafts};
use highwater_registry_client::register::{Registered, register};
use highwater_registry_client::review::ReviewFinding;
use highwater_registry_client::verdict::Verdict;
use highwater_registry_client::{Registry, RegistryError};
use serde::Serialize;
use std::path::PathBuf;

/// Flags of `highwater schema register`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema register orders-value order.avsc
  highwater schema register riders-value rider.proto --reference shop/place.proto=place:2
  highwater schema register riders-value protos/shop/rider.proto -I protos
      first registers each import, under a subject such as shop/place.proto

If the subject already contains the schema, no new version is created, so you can safely repeat the command.")]
pub(in crate::cli) struct RegisterArgs {
    /// Name of the subject. For example, `orders-value` is the subject for record values in the topic `orders`
    subject: String,
    /// The file with the schema, or - for standard input
    #[arg(required_unless_present = "from_version")]
    file: Option<PathBuf>,
    /// Register a soft-deleted version of the subject again, with its references, metadata and rules. --reference
    /// replaces the reference of the same name
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["file", "kind", "import_path"])]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    from_version: Option<i32>,
    /// Store the schema in a normal form, so that differences in order or formatting do not create a new version
    #[arg(long)]
    normalize: bool,
    /// Register a compatible schema even if its changes can corrupt data
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    schema: FileArgs,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    target: TargetArgs,
}

fn print(registered: &Registered, registry: &Registry, output: Output) -> Result<(), CliError> {
    output.print_change(ChangeMode::Apply, registered, |registered| registered.sentence(&at(registry)))?;
    if !output.is_json() {
        registered.warnings.iter().for_each(|remark| note(format!("warning: {}", remark.text)));
    }
    Ok(())
}

/// Registers the file and its imports.
pub(super) fn run(args: &RegisterArgs, output: Output) -> Result<(), CliError> {
    let file = &args.file.as_ref().map(|path| args.schema.read(path)).transpose()?;
    args.target.run(|registry| async move {
        let drafts = match file {
            Some(file) => drafts(&args.schema, file, &args.subject, args.normalize, &registry).await?,
            None => drafts_of_version(&args.schema, &args.subject, args.from_version, &registry).await?,
        };
        if args.dry_run.is_set() || !drafts.imports.is_empty() {
            let preview = preview(args, &drafts, &registry).await?;
            if args.dry_run.is_set() {
                return output
                    .print_change(ChangeMode::DryRun, &preview, |preview| preview.text(&at(&registry)));
            }
        }
        let incomplete = |error, imports: &[Registered]| {
            after_applying(error, imports.iter().map(|import| import.sentence("")))
        };
        let mut imports = Vec::new();
        for draft in drafts.imports {
            let import = register(draft, args.normalize, args.force, &imports, &registry).await;
            let import = import.map_err(|error| incomplete(error, &imports))?;
            if !output.is_json() {
                print(&import, &registry, output)?;
            }
            imports.push(import);
        }
        let main = register(drafts.main, args.normalize, args.force, &imports, &registry).await;
        let main = main.map_err(|error| incomplete(error, &imports))?;
        print(&Registered { imports, ..main }, &registry, output)
    })
}

/// What a registration would do.
#[derive(Serialize)]
struct RegistrationPreview<'a> {
    #[serde(skip)]
    file: &'a str,
    subject: &'a str,
    /// `None` for a new version, whose number the registry chooses.
    version: Option<i32>,
    is_new: bool,
    warnings: Vec<ReviewFinding>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    imports: Vec<Self>,
}

impl<'a> RegistrationPreview<'a> {
    async fn of(args: &RegisterArgs, draft: &'a Draft, registry: &Registry) -> Result<Self, CliError> {
        let Draft { name: file, subject, .. } = draft;
        let version = draft.registered_version(args.normalize, registry).await?;
        let is_new = version.is_none();
        if is_new {
            let checked = check_mode(registry, subject, |mode| mode == "READWRITE").await;
            checked.map_err(|error| error.of_command(format!("{file} was not registered")))?;
        }
        Ok(Self { file, subject, version, is_new, warnings: Vec::new(), imports: Vec::new() })
    }

    fn text(&self, at: &str) -> String {
        let Self { file, subject, .. } = self;
        let mut text = String::from_iter(self.imports.iter().map(|import| import.text(at)));
        text += &match self.version {
            Some(version) => format!("{file} already is version {version} of {subject}{at}\n"),
            None => format!("{file} would be registered as a new version of {subject}{at}\n"),
        };
        text.extend(self.warnings.iter().map(|remark| format!("warning: {}\n", remark.text)));
        text
    }
}

/// Validates a file and its imports, so that a refused file leaves no new versions of its imports behind.
async fn preview<'a>(
    args: &RegisterArgs,
    drafts: &'a Drafts,
    registry: &Registry,
) -> Result<RegistrationPreview<'a>, CliError> {
    let mut preview = RegistrationPreview::of(args, &drafts.main, registry).await?;
    for draft in &drafts.imports {
        preview.imports.push(RegistrationPreview::of(args, draft, registry).await?);
    }
    if preview.is_new {
        preview.warnings = check_compatibility(drafts, args.force, registry).await?;
    }
    Ok(preview)
}

/// Returns the warnings about the main file.
async fn check_compatibility(
    drafts: &Drafts,
    force: bool,
    registry: &Registry,
) -> Result<Vec<ReviewFinding>, CliError> {
    let Draft { name, subject, .. } = &drafts.main;
    match Verdict::of_all(registry, drafts, None).await {
        Ok(verdict) if !verdict.is_compatible => Err(CliError::new(format!(
            "nothing was registered\n{}",
            verdict.text(name, Some(subject)).trim_end()
        ))),
        Ok(verdict) => verdict.check_warnings(force).map(|()| verdict.review.warnings),
        // If we cannot parse an earlier version, the registry decides.
        Err(RegistryError::Invalid(_)) => Ok(Vec::new()),
        Err(error) => Err(error.of_command(format!("{name} was not registered"))),
    }
}
