//! `highwater topic delete`

use crate::cli::mirror::topic_deletion::{MirrorLosses, ProducedRecords};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_operations::change::IfMissing;
use highwater_operations::topics::delete::{Deleted, delete, preview};
use highwater_operations::topics::unsaved::{self, UnsavedRecords};
use serde::Serialize;

/// Flags of `highwater topic delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater topic delete orders
  highwater topic delete orders payments --if-exists")]
pub(in crate::cli) struct DeleteArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Do not report an error for a topic that does not exist
    #[arg(long)]
    if_exists: bool,
    /// Delete the topics even if their backup lacks records. Also delete a mirror's copy or promoted topic even if
    /// consumers are reading it, or it has records that a new copy may not bring back
    #[arg(long)]
    force: bool,
    /// In a rollback or after a rehearsal, discard the records that were produced since the topic became writable. Unlike
    /// --force, still refuse to delete copied records that the source lacks
    #[arg(long)]
    discard_produced: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct DeletionReport<'a> {
    #[serde(flatten)]
    outcome: &'a Deleted,
    #[serde(flatten)]
    not_backed_up: UnsavedRecords,
}

/// Deletes the topics, or none if one of them fails validation.
pub(super) fn run(args: &DeleteArgs, output: Output) -> Result<(), CliError> {
    let mode = args.dry_run.mode();
    let (outcome, failures, mut not_backed_up, losses) = args.connect.run(|cluster| async move {
        let not_backed_up = unsaved::find(&cluster, &args.topics, !mode.is_dry_run()).await;
        let losses = MirrorLosses::find(&cluster, &args.topics).await;
        if !args.force {
            let produced =
                if args.discard_produced { ProducedRecords::Discard } else { ProducedRecords::Protect };
            // `--force` overrides all checks, so the refusal reports all.
            let checks = [
                losses.check(produced),
                losses.check_consumers(&cluster).await,
                not_backed_up.check(args.force),
            ];
            CliError::combine(Vec::from_iter(checks.into_iter().filter_map(Result::err)))?;
        }
        if mode.is_dry_run() {
            let missing = if args.if_exists { IfMissing::Skip } else { IfMissing::Fail };
            return Ok((preview(&cluster, &args.topics, missing).await?, Vec::new(), not_backed_up, losses));
        }
        let (outcome, failures) = delete(&cluster, &args.topics, args.if_exists).await?;
        Ok((outcome, failures, not_backed_up, losses))
    })?;
    not_backed_up.retain(|partition| outcome.deleted.contains(&partition.topic));
    let report = DeletionReport { outcome: &outcome, not_backed_up };
    if !outcome.deleted.is_empty() || !outcome.missing.is_empty() {
        output.print_change(mode, &report, |_| {
            let verb = mode.wording("deleted", "would be deleted");
            let deleted = outcome.deleted.iter().map(|name| format!("topic {name} {verb}\n"));
            deleted
                .chain(outcome.missing.iter().map(|name| format!("topic {name} does not exist\n")))
                .collect()
        })?;
    }
    losses.warnings(&outcome.deleted).into_iter().for_each(note);
    report.not_backed_up.describe().into_iter().for_each(note);
    CliError::combine(failures)
}
