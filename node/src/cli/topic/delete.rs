//! `highwater topic delete`

use crate::cli::mirror::unsaved_offsets;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_operations::topics::delete::delete;

/// Flags of `highwater topic delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater topic delete orders
  highwater topic delete orders payments --if-exists")]
pub(in crate::cli) struct DeleteArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Succeed if a topic does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Deletes topics. Tells of all that could not be deleted; the others are.
pub(super) fn run(args: &DeleteArgs, output: Output) -> Result<(), CliError> {
    let (outcome, failures) = args.connect.run(|cluster| async move {
        let affected = unsaved_offsets::affected_topics(&cluster).await;
        let (outcome, failures) = delete(&cluster, &args.topics, args.if_exists).await?;
        if let Some(warning) = unsaved_offsets::warning(&affected, &outcome.deleted) {
            note(warning);
        }
        Ok((outcome, failures))
    })?;
    if failures.len() < args.topics.len() {
        output.print(&outcome, |outcome| {
            let deleted = outcome.deleted.iter().map(|name| format!("topic {name} deleted\n"));
            deleted
                .chain(outcome.missing.iter().map(|name| format!("topic {name} does not exist\n")))
                .collect()
        })?;
    }
    if failures.is_empty() { Ok(()) } else { Err(CliError::new(failures.join("\n"))) }
}
