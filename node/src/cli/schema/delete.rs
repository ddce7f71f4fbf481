//! `highwater schema delete`

use super::level::check_writable;
use super::{TargetArgs, at, numbers};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying};
use highwater_registry_client::{Deleted, Reference, Registry, RegistryError, subject};
use serde::Serialize;

/// Confluent's codes for a subject and a version that are deleted already.
const DELETED_BEFORE: [i32; 2] = [40404, 40406];
const SUBJECT_NOT_FOUND: i32 = 40401;
const VERSION_NOT_FOUND: i32 = 40402;
const REFERENCE_EXISTS: i32 = 42206;

/// Flags of `highwater schema delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema delete orders-value 3
  highwater schema delete scratch-value --permanent --if-exists

Without --permanent, a deleted version is only hidden, and compatibility checks ignore it. Records that carry its \
schema id can still be read.")]
pub(in crate::cli) struct DeleteArgs {
    /// Name of the subject
    subject: String,
    /// The version to delete [default: all versions]
    #[arg(value_name = "VERSION", value_parser = clap::value_parser!(i32).range(1..))]
    number: Option<i32>,
    /// Delete permanently: records that carry a deleted schema's id become unreadable, unless another subject has the
    /// same schema
    #[arg(long)]
    permanent: bool,
    /// Do not fail if there is nothing to delete
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Serialize)]
struct Outcome<'a> {
    subject: &'a str,
    deleted: Vec<i32>,
    is_permanent: bool,
}

/// Deletes versions.
pub(super) fn run(args: &DeleteArgs, output: Output) -> Result<(), CliError> {
    args.target.run(|registry| async move {
        let mode = args.dry_run.mode();
        let mut applied = Vec::new();
        let result = match mode {
            ChangeMode::Apply => delete(args, &registry, &mut applied).await,
            ChangeMode::DryRun => preview(args, &registry).await,
        };
        let deleted = match result {
            Err(error) if error.is_not_found() && args.if_exists => Vec::new(),
            other => other.map_err(|error| {
                after_applying(error.of_command(format!("{} was not deleted", args.subject)), applied)
            })?,
        };
        let outcome = Outcome { subject: &args.subject, deleted, is_permanent: args.permanent };
        output.print_change(mode, &outcome, |Outcome { subject, deleted, .. }| {
            let how = if args.permanent { " for good" } else { "" };
            let verb = mode.wording(if deleted.len() == 1 { "is" } else { "are" }, "would be");
            match &deleted[..] {
                [] => format!("nothing of {subject} is there to delete{}", at(&registry)),
                [one] => format!("version {one} of {subject} {verb} deleted{how}{}", at(&registry)),
                all => format!("versions {} of {subject} {verb} deleted{how}{}", numbers(all), at(&registry)),
            }
        })
    })
}

/// Deletes the versions. A permanent deletion requires a soft deletion first, which this function records in `applied`.
async fn delete(
    args: &DeleteArgs,
    registry: &Registry,
    applied: &mut Vec<String>,
) -> Result<Vec<i32>, RegistryError> {
    match registry.delete(&args.subject, args.number).await {
        Ok(hidden) if args.permanent => {
            applied.push(format!("the soft deletion of version {}", numbers(&hidden)));
        }
        Err(RegistryError::Refused { code, .. }) if args.permanent && DELETED_BEFORE.contains(&code) => {}
        outcome => return outcome,
    }
    registry.purge(&args.subject, args.number).await
}

/// Returns the versions that [`delete`] would delete, or the error that the registry would return.
async fn preview(args: &DeleteArgs, registry: &Registry) -> Result<Vec<i32>, RegistryError> {
    check_writable(registry, &args.subject).await?;
    let deleted = if args.permanent { Deleted::Included } else { Deleted::Hidden };
    let mut versions = registry.versions(&args.subject, deleted).await?;
    let code = if versions.is_empty() { SUBJECT_NOT_FOUND } else { VERSION_NOT_FOUND };
    versions.retain(|version| args.number.is_none_or(|number| number == *version));
    if versions.is_empty() {
        return Err(RegistryError::Refused {
            status: 404,
            code,
            message: "there is nothing to delete".to_owned(),
        });
    }
    check_unreferenced(registry, &args.subject, &versions, deleted).await?;
    Ok(versions)
}

/// Fails if a remaining schema references one of these versions of `target`. Reads every version, because soft-deleted
/// schemas also prevent a permanent deletion.
async fn check_unreferenced(
    registry: &Registry,
    target: &str,
    versions: &[i32],
    deleted: Deleted,
) -> Result<(), RegistryError> {
    for name in registry.subjects(deleted).await? {
        let is_target = |reference: &Reference| {
            versions.contains(&reference.version) && subject::referenced(&name, &reference.subject) == target
        };
        let mut remaining = registry.versions(&name, deleted).await?;
        remaining.retain(|number| name != target || !versions.contains(number));
        for number in remaining {
            let version = registry.version(&name, Some(number), deleted).await?;
            if version.definition.references.iter().any(is_target) {
                let message = format!("version {number} of {name} references it; delete that first");
                return Err(RegistryError::Refused { status: 422, code: REFERENCE_EXISTS, message });
            }
        }
    }
    Ok(())
}
