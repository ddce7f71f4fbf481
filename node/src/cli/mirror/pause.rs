//! `highwater mirror pause` and `resume`

use super::{ScopeArgs, controller, dry_run, lines};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{self, note};
use highwater_mirror::message::{DryRunRequest, MirrorControlRequest, MirrorScope};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::status::{CopyState, MirrorStatus, MirrorStop};
use highwater_operations::CliError;
use serde::Serialize;

/// Flags of `highwater mirror pause`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror pause old
      pauses the whole mirror, including the copying of new topics, settings and group offsets
  highwater mirror pause old orders")]
pub(in crate::cli) struct PauseArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater mirror resume`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror resume old
  highwater mirror resume old orders --truncate
      shows which records must be deleted from this cluster before copying can resume
  highwater mirror resume old orders --truncate --execute")]
pub(in crate::cli) struct ResumeArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// In partitions where an error has stopped the mirror, delete the records on this cluster that prevent further
    /// copying. Takes effect only with --execute
    #[arg(long)]
    truncate: bool,
    /// With --truncate, delete the records that prevent further copying. Without --execute, --truncate only shows what
    /// would be deleted
    #[arg(long, requires = "truncate", conflicts_with = "dry_run")]
    execute: bool,
    /// Clear the alert that appears when the source deletes records before the mirror has copied them. The flag has no
    /// other effect
    #[arg(long, conflicts_with = "truncate")]
    accept_missed: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Changed {
    mirror: String,
    /// Empty for the whole mirror.
    topics: Vec<String>,
    notes: Vec<String>,
}

#[derive(Serialize)]
struct Preview {
    mirror: String,
    would_drop: Vec<Truncation>,
}

/// The offsets that one partition would drop.
#[derive(Serialize)]
struct Truncation {
    topic: String,
    partition: i32,
    reason: &'static str,
    from: i64,
    offsets: i64,
}

/// Pauses a mirror, or some of its topics.
pub(super) fn pause(args: &PauseArgs, output: Output) -> Result<(), CliError> {
    let scope = args.scope.scope();
    if args.dry_run.is_set() {
        return dry_run::run(&args.connect, "pause", &scope, DryRunRequest::Pause, output);
    }
    change(&args.connect, "pause", &scope, &MirrorControlRequest::Pause(scope.clone()), output)
}

/// Resumes a mirror or some of its topics, or shows what `--truncate` would drop.
pub(super) fn resume(args: &ResumeArgs, output: Output) -> Result<(), CliError> {
    let scope = &args.scope.scope();
    if args.dry_run.is_set() && !args.truncate {
        let request = if args.accept_missed { DryRunRequest::AcceptMissed } else { DryRunRequest::Resume };
        return dry_run::run(&args.connect, "resume", scope, request, output);
    }
    if args.accept_missed {
        let command = &MirrorControlRequest::AcceptMissed(scope.clone());
        let reply = args
            .connect
            .run(|client| async move { controller::send_scoped(&client, "resume", scope, command).await })?;
        let changed = Changed {
            mirror: scope.mirror.clone(),
            topics: scope.topics.clone(),
            notes: controller::notes(reply)?,
        };
        return output.print(&changed, |Changed { notes, .. }| {
            if notes.is_empty() { "no missed offsets count".to_owned() } else { lines(notes) }
        });
    }
    if args.truncate && !args.execute {
        let status =
            args.connect.run(|client| async move { controller::status(&client, "resume", scope).await })?;
        let would_drop = truncations(&status);
        let effect = if would_drop.is_empty() {
            "only resumes"
        } else {
            "drops these records and resumes. It also lowers the copied group offsets to the new end"
        };
        output.print(&Preview { would_drop, mirror: status.name }, preview)?;
        note(format!("nothing has changed yet; --execute {effect}"));
        return Ok(());
    }
    let command = MirrorControlRequest::Resume { scope: scope.clone(), truncate: args.truncate };
    change(&args.connect, "resume", scope, &command, output)
}

fn change(
    connect: &ConnectArgs,
    verb: &str,
    scope: &MirrorScope,
    command: &MirrorControlRequest,
    output: Output,
) -> Result<(), CliError> {
    let reply =
        connect.run(|client| async move { controller::send_scoped(&client, verb, scope, command).await })?;
    let changed = Changed {
        mirror: scope.mirror.clone(),
        topics: scope.topics.clone(),
        notes: controller::notes(reply)?,
    };
    output.print(&changed, |Changed { mirror, topics, notes }| {
        let which =
            if topics.is_empty() { String::new() } else { format!(" for {}", format_name_list(topics)) };
        format!("mirror {mirror} {verb}d{which}\n{}", lines(notes))
    })
}

fn truncations(status: &MirrorStatus) -> Vec<Truncation> {
    let mut truncations = Vec::new();
    for topic in &status.topics {
        let reports = || topic.partitions.iter().filter_map(|partition| partition.report.as_ref());
        // A recreated topic is copied again in full, including partitions whose leader has not noticed yet.
        let is_recreated = reports().any(|report| report.state == CopyState::Stopped(MirrorStop::Recreated));
        for report in reports() {
            let (stop, from) = match &report.state {
                _ if is_recreated => (&MirrorStop::Recreated, report.start),
                CopyState::Stopped(stop @ MirrorStop::Diverged(at)) => (stop, report.start.max(*at)),
                CopyState::Stopped(stop @ (MirrorStop::Outdated(_) | MirrorStop::Overtaken(_))) => {
                    (stop, report.start)
                }
                _ => continue,
            };
            truncations.push(Truncation {
                topic: topic.name.clone(),
                partition: report.partition.partition.0,
                reason: stop.label(),
                from: from.0,
                offsets: report.end.0 - from.0,
            });
        }
    }
    truncations
}

fn preview(preview: &Preview) -> String {
    if preview.would_drop.is_empty() {
        return "no partition has stopped with records to drop".to_owned();
    }
    let mut table = output::table(["TOPIC", "PARTITION", "STOP", "DROPS FROM", "OFFSETS"]);
    for Truncation { topic, partition, reason, from, offsets } in &preview.would_drop {
        table.add_row([
            topic.clone(),
            partition.to_string(),
            (*reason).to_owned(),
            from.to_string(),
            offsets.to_string(),
        ]);
    }
    output::align_right(&mut table, &[1, 3, 4]);
    output::text(&table)
}
