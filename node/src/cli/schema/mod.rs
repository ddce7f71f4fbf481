//! `highwater schema`: the subjects and schemas of a registry.

mod check;
mod delete;
mod draft;
mod export;
mod file;
mod import;
mod import_path;
mod level;
mod list;
mod register;
mod show;

use clap::{Args, Subcommand};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::registry::RegistryArgs;
use highwater_operations::CliError;
use highwater_registry_client::Registry;
use std::future::Future;

/// What to do with schemas.
#[derive(Debug, Subcommand)]
#[command(
    after_help = "A subject holds the versions of one schema. Serializers use the subject TOPIC-value for a topic's \
values, and TOPIC-key for its keys.

Examples:
  highwater schema register orders-value order.avsc
  highwater schema check orders-value order.avsc
  highwater schema show orders-value --diff
  highwater schema import --from http://old-registry:8081"
)]
pub(super) enum SchemaCommand {
    /// List subjects with their latest versions
    #[command(alias = "ls")]
    List(list::ListArgs),
    /// Print a schema, or its differences from an earlier version
    #[command(aliases = ["get", "describe"])]
    Show(show::ShowArgs),
    /// Register a schema file as the next version of a subject
    #[command(alias = "create")]
    Register(register::RegisterArgs),
    /// Check whether a schema is compatible with a subject's versions, or with another file
    #[command(alias = "check-compatibility")]
    Check(check::CheckArgs),
    /// Delete a subject or one of its versions
    Delete(delete::DeleteArgs),
    /// Show or set the compatibility level of the registry or a subject
    #[command(aliases = ["compatibility", "compatibility-level"])]
    Level(level::LevelArgs),
    /// Show or set the mode (such as read-only) of the registry or a subject
    Mode(level::ModeArgs),
    /// Copy schemas from another registry or an export file, preserving their ids
    Import(import::ImportArgs),
    /// Print the contents of a registry as JSON for `highwater schema import`
    Export(export::ExportArgs),
}

/// Runs a `highwater schema` subcommand.
pub(super) fn run(command: &SchemaCommand, output: Output) -> Result<(), CliError> {
    match command {
        SchemaCommand::List(args) => list::run(args, output),
        SchemaCommand::Show(args) => show::run(args, output),
        SchemaCommand::Register(args) => register::run(args, output),
        SchemaCommand::Check(args) => check::run(args, output),
        SchemaCommand::Delete(args) => delete::run(args, output),
        SchemaCommand::Level(args) => level::run(args, output),
        SchemaCommand::Mode(args) => level::run_mode(args, output),
        SchemaCommand::Import(args) => import::run(args, output),
        SchemaCommand::Export(args) => export::run(args),
    }
}

/// The flags that select a registry.
#[derive(Debug, Args)]
struct TargetArgs {
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

impl TargetArgs {
    fn run<T, F>(&self, work: impl FnOnce(Registry) -> F) -> Result<T, CliError>
    where
        F: Future<Output = Result<T, CliError>>,
    {
        self.registry.run(&self.connect, work)
    }
}

/// Returns a message suffix that names an external registry. An environment variable may have selected one that the
/// user does not expect.
fn at(registry: &Registry) -> String {
    registry.url().map(|url| format!(" at {url}")).unwrap_or_default()
}

fn numbers(versions: &[i32]) -> String {
    Vec::from_iter(versions.iter().map(i32::to_string)).join(", ")
}
