//! `highwater group delete`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_operations::CliError;
use highwater_operations::groups::delete::delete;

/// Flags of `highwater group delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater group delete billing
  highwater group delete billing --if-exists")]
pub(in crate::cli) struct DeleteArgs {
    /// Names of the groups
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Succeed if a group does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Deletes groups. Tells of all that could not be deleted; the others are.
pub(super) fn run(args: &DeleteArgs, output: Output) -> Result<(), CliError> {
    let (outcome, failures) =
        args.connect.run(|cluster| async move { delete(&cluster, &args.groups, args.if_exists).await })?;
    if failures.len() < args.groups.len() {
        output.print(&outcome, |outcome| {
            let deleted = outcome.deleted.iter().map(|name| format!("group {name} deleted\n"));
            deleted
                .chain(outcome.missing.iter().map(|name| format!("group {name} does not exist\n")))
                .collect()
        })?;
    }
    if failures.is_empty() { Ok(()) } else { Err(CliError::new(failures.join("\n"))) }
}
