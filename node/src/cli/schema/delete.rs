//! `highwater schema delete`

use super::{TargetArgs, at, numbers};
use clap::Args;
use highwater_command_support::Output;
use highwater_operations::CliError;
use highwater_registry_client::{Registry, RegistryError};
use serde::Serialize;

/// Confluent's codes for a subject and a version that are deleted already.
const DELETED_BEFORE: [i32; 2] = [40404, 40406];

/// Flags of `highwater schema delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema delete orders-value 3
  highwater schema delete scratch-value --permanent --if-exists

A deleted version is hidden and no longer checked against. Records that carry its id can still be read.")]
pub(in crate::cli) struct DeleteArgs {
    /// Name of the subject
    subject: String,
    /// Number of the version [default: all]
    #[arg(value_name = "VERSION", value_parser = clap::value_parser!(i32).range(1..))]
    number: Option<i32>,
    /// Delete it for good: records that carry its id become unreadable, unless another subject has the schema
    #[arg(long)]
    permanent: bool,
    /// Succeed if there is nothing to delete
    #[arg(long)]
    if_exists: bool,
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
        let deleted = match delete(args, &registry).await {
            Err(error) if error.is_not_found() && args.if_exists => Vec::new(),
            other => other.map_err(|error| error.of_command(format!("{} was not deleted", args.subject)))?,
        };
        let outcome = Outcome { subject: &args.subject, deleted, is_permanent: args.permanent };
        output.print(&outcome, |Outcome { subject, deleted, .. }| {
            let how = if args.permanent { " for good" } else { "" };
            match &deleted[..] {
                [] => format!("nothing of {subject} is there to delete{}", at(&registry)),
                [one] => format!("version {one} of {subject} is deleted{how}{}", at(&registry)),
                all => format!("versions {} of {subject} are deleted{how}{}", numbers(all), at(&registry)),
            }
        })
    })
}

/// A registry deletes for good only what it has hidden before.
async fn delete(args: &DeleteArgs, registry: &Registry) -> Result<Vec<i32>, RegistryError> {
    match registry.delete(&args.subject, args.number).await {
        Ok(_) if args.permanent => {}
        Err(RegistryError::Refused { code, .. }) if args.permanent && DELETED_BEFORE.contains(&code) => {}
        outcome => return outcome,
    }
    registry.purge(&args.subject, args.number).await
}
