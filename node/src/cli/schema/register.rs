//! `highwater schema register`

use super::draft::drafts;
use super::file::FileArgs;
use super::{TargetArgs, at};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_registry_client::draft::{Draft, Drafts};
use highwater_registry_client::register::{Registered, register};
use highwater_registry_client::verdict::Verdict;
use highwater_registry_client::{Registry, RegistryError};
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

fn print(registered: &Registered, registry: &Registry, output: Output) -> Result<(), CliError> {
    output.print(registered, |registered| registered.sentence(&at(registry)))?;
    if !output.is_json() {
        registered.warnings.iter().for_each(|remark| note(format!("warning: {}", remark.text)));
    }
    Ok(())
}

/// Registers the file, and warns of changes that spoil data.
pub(super) fn run(args: &RegisterArgs, output: Output) -> Result<(), CliError> {
    let file = &args.schema.read(&args.file)?;
    args.target.run(|registry| async move {
        let drafts = drafts(&args.schema, file, &args.subject, args.normalize, &registry).await?;
        if !drafts.imports.is_empty() {
            check_first(&drafts, &registry).await?;
        }
        let mut imports = Vec::new();
        for draft in drafts.imports {
            let import = register(draft, args.normalize, &imports, &registry).await?;
            if !output.is_json() {
                print(&import, &registry, output)?;
            }
            imports.push(import);
        }
        let main = register(drafts.main, args.normalize, &imports, &registry).await?;
        print(&Registered { imports, ..main }, &registry, output)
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
