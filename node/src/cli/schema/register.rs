//! `highwater schema register`

use super::check::Verdict;
use super::file::{FileArgs, SchemaFile};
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
struct Registered<'a> {
    subject: &'a str,
    version: i32,
    id: i32,
    #[serde(rename = "type")]
    kind: String,
    /// False if the subject had this version before.
    is_new: bool,
    warnings: Vec<Remark>,
}

/// Registers the file, and warns of changes that spoil data.
pub(super) fn run(args: &RegisterArgs, output: Output) -> Result<(), CliError> {
    let file = &args.schema.read(&args.file)?;
    args.target.run(|registry| async move {
        let registered = register(args, file, &registry).await?;
        output.print(&registered, |Registered { subject, version, id, kind, is_new, .. }| {
            let what = if *is_new { "is registered as" } else { "already is" };
            format!("{} {what} version {version} of {subject}{} ({kind}, id {id})", file.name, at(&registry))
        })?;
        if !output.is_json() {
            registered.warnings.iter().for_each(|remark| note(format!("warning: {}", remark.text)));
        }
        Ok(())
    })
}

async fn register<'a>(
    args: &'a RegisterArgs,
    file: &SchemaFile,
    registry: &Registry,
) -> Result<Registered<'a>, CliError> {
    let subject = &args.subject;
    let failed = |error: RegistryError| error.of_command(format!("{} was not registered", file.name));
    let (definition, schema) = args.schema.resolve(file, subject, registry).await?;
    let before = registry.versions(subject, Deleted::Hidden).await.map_err(failed)?;
    // The verdict only adds words. An earlier version that we cannot parse must not keep the registry from deciding.
    let verdict = match Verdict::of_subject(registry, subject, &definition, &schema).await {
        Err(error) if error.concerns_all_calls() => return Err(failed(error)),
        verdict => verdict.ok(),
    };
    let id = match registry.register(subject, &definition, args.normalize).await {
        Ok(id) => id,
        Err(RegistryError::Refused { status: 409, .. })
            if let Some(verdict) = verdict.as_ref().filter(|verdict| !verdict.is_compatible) =>
        {
            let headline = verdict.headline(&file.name, Some(subject));
            return Err(CliError::new(format!("{headline}\n{}", verdict.details().trim_end())));
        }
        Err(error @ RegistryError::Unreachable { .. }) => {
            return Err(error.of_command(format!("{} may not be registered; repeat the command", file.name)));
        }
        Err(error) => return Err(failed(error)),
    };
    // Older registries answer with the id alone.
    let unknown = format!("{} has id {id}, but its version is unknown", file.name);
    let found = registry.look_up(subject, &definition, args.normalize).await;
    let found = found.map_err(|error| error.of_command(&unknown))?.ok_or_else(|| CliError::new(&unknown))?;
    Ok(Registered {
        subject,
        version: found.version,
        id,
        kind: schema.kind().to_string(),
        is_new: !before.contains(&found.version),
        warnings: verdict.map(|verdict| verdict.review.warnings).unwrap_or_default(),
    })
}
