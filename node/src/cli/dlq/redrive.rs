//! `highwater dlq redrive`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{note, progress};
use highwater_operations::CliError;
use highwater_operations::dead_letters::redrive::Redrive;

/// Flags of `highwater dlq redrive`.
#[derive(Debug, Args)]
#[command(
    after_help = "Records go back to the partition that they come from, with their key, value and headers. Whoever reads that topic gets \
them again, not only the group that gave them up. They get the time of their sending; the header __dlq.timestamp has \
the time that they had at first.

A dead-letter record goes back once, however many redrives there are; --all sends it again. One that cannot go back, because its \
topic was deleted, stays and is named, and the others go back. A record that was sent back counts that in the header __dlq.redrives, and \
stays in the dead-letter queue after --redrives-max times.

Examples:
  highwater dlq redrive dlq.billing --dry-run
  highwater dlq redrive dlq.billing --rate 100
  highwater dlq redrive dlq.billing --since '2h ago' --group billing
  highwater dlq redrive dlq.billing --at 0:17"
)]
pub(in crate::cli) struct RedriveArgs {
    #[command(flatten)]
    redrive: Redrive,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Redrives the selected dead letters.
pub(in crate::cli) fn run(args: &RedriveArgs, output: Output) -> Result<(), CliError> {
    let RedriveArgs { redrive, connect } = args;
    connect.run(|cluster| async move {
        let bar = progress(None, "{spinner} {human_pos} records back, {per_sec}");
        let summary = redrive.run(&cluster, Some(bar)).await?;
        if summary.others > 0 {
            note(format!("{} records of {} are not dead-letter records", summary.others, redrive.topic));
        }
        output.print(&summary, |summary| summary.text(redrive))?;
        match summary.failed.is_empty() {
            true => Ok(()),
            false => Err(CliError::new("some dead-letter records did not go back").told()),
        }
    })
}
