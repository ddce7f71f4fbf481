//! `highwater group delete`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_operations::CliError;
use highwater_operations::change::IfMissing;
use highwater_operations::groups::delete::{delete, preview};

/// Flags of `highwater group delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater group delete billing
  highwater group delete billing --if-exists")]
pub(in crate::cli) struct DeleteArgs {
    /// Names of the groups
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Do not fail if a group does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Deletes the groups, or none if one of them fails validation.
pub(super) fn run(args: &DeleteArgs, output: Output) -> Result<(), CliError> {
    let mode = args.dry_run.mode();
    let (outcome, failures) = args.connect.run(|cluster| async move {
        if mode.is_dry_run() {
            let missing = if args.if_exists { IfMissing::Skip } else { IfMissing::Fail };
            return Ok((preview(&cluster, &args.groups, missing).await?, Vec::new()));
        }
        delete(&cluster, &args.groups, args.if_exists).await
    })?;
    if !outcome.deleted.is_empty() || !outcome.missing.is_empty() {
        output.print_change(mode, &outcome, |outcome| {
            let verb = mode.wording("deleted", "would be deleted");
            let deleted = outcome.deleted.iter().map(|name| format!("group {name} {verb}\n"));
            deleted
                .chain(outcome.missing.iter().map(|name| format!("group {name} does not exist\n")))
                .collect()
        })?;
    }
    CliError::combine(failures)
}
