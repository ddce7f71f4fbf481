//! `highwater restore`: a whole cluster, or one topic, from the backups in an object store.
//!
//! `highwater_tier::restore::command` makes all decisions. This module parses the flags, sends the requests, prints
//! the result, and waits until the restored partitions serve clients.

mod errors;
mod groups;
mod host;
mod leaders;
mod omissions;
mod position;
mod report;
mod settings;
pub(super) mod source;
pub(super) mod target;

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::alter::parse_setting;
use highwater_command_support::connect::{ConnectArgs, block_on};
use highwater_command_support::output::note;
use highwater_command_support::waiting::ReportBackoff;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{is_internal, validate_topic_name};
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::random::random;
use highwater_tier::history::RequestedTime;
use highwater_tier::restore::RemovedDenials;
use highwater_tier::restore::command::{
    CommittedRestore, RestoreCommand, RestoreOutcome, RestoreParams, RestoreStore, RestoreTarget,
};
use host::TerminalHost;
pub(super) use report::format_lost_ranges;
use report::{Outcome, Report, note_on_copy, print_done_before};
use source::StoreArgs;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use target::ConnectedCluster;

/// How often a wait checks whether a progress note is due.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Flags of `highwater restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater restore file:///mnt/highwater --dry-run
      reads and checks the newest backup, and shows what a restore would recover; no running cluster is needed
  highwater restore file:///mnt/highwater
      restores into an empty cluster that is configured with this store, and makes that cluster the store's owner
  highwater restore --node-config server.properties --at '2h ago'
      restores the records up to two hours ago, using the store and access keys in server.properties
  highwater restore s3://records/east --topic orders
      restores the deleted topic `orders` into the running cluster
  highwater restore s3://records/east --topic orders --as old-orders --at '3h ago'
      creates the topic `old-orders` with the records that `orders` had three hours ago
  highwater restore s3://records/east --read-only
      restores into an empty cluster that has its own store; the original cluster can keep running

The command reads the store's access keys from the --node-config file, or from the environment. Like a node, it \
accepts HIGHWATER_TIERING_ACCESS_KEY_ID and HIGHWATER_TIERING_SECRET_ACCESS_KEY, or the variables that the storage \
provider's own tools use.
An interrupted restore can be run again.")]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Restore the records up to this time, such as 2026-12-24T18:00 (UTC) or '2h ago'
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    at: Option<RequestedTime>,
    /// Restore from this branch (a sequence of backups). `highwater backup list` shows the branch numbers
    #[arg(long, value_name = "N")]
    branch: Option<u32>,
    /// Restore only this topic, instead of the whole cluster. The topic is added to the running cluster
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Select the topic by its id, if several topics have had the name given in --topic
    #[arg(long, value_name = "ID", requires = "topic", value_parser = parse_topic_id, allow_hyphen_values = true)]
    topic_id: Option<TopicId>,
    /// Restore the topic given in --topic without its schemas
    #[arg(long, requires = "topic")]
    skip_schemas: bool,
    /// Restore the topic given in --topic without its groups' offsets. A topic that --as renames never gets them
    #[arg(long, requires = "topic")]
    skip_offsets: bool,
    /// If you restore a deleted topic whose deny ACLs have been removed, bring back those ACLs along with the topic
    #[arg(long, requires = "topic")]
    restore_removed_denials: bool,
    /// If you restore a deleted topic whose deny ACLs have been removed, continue without those ACLs
    #[arg(long, requires = "topic", conflicts_with = "restore_removed_denials")]
    skip_removed_denials: bool,
    /// Restore the topic even if running consumers subscribe to its name. These consumers may skip records
    #[arg(long, requires = "topic")]
    allow_running_consumers: bool,
    /// Give the restored topic this new name, so that you can restore it even while the original topic exists
    #[arg(long = "as", value_name = "NEW", requires = "topic")]
    new_name: Option<String>,
    /// Leave the object store that holds the backup unchanged, and copy the records into this cluster's own object
    /// store
    #[arg(long)]
    read_only: bool,
    /// With --read-only, read the URL and access keys of this cluster's own object store from a node's settings file
    #[arg(long, value_name = "FILE", requires = "read_only")]
    to_node_config: Option<PathBuf>,
    /// Give every restored topic this setting, such as retention.ms=-1; may be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    /// Continue even if the restored records would have weaker access control, for example because this cluster does
    /// not enforce ACLs. Also continue if group offsets would expire sooner than in the original cluster
    #[arg(long)]
    allow_weaker_settings: bool,
    /// Continue even if a topic's retention would immediately delete all its restored records
    #[arg(long)]
    allow_expired_records: bool,
    /// Continue even if topics would come back empty because an earlier restored cluster dropped their records from its
    /// backups
    #[arg(long, conflicts_with = "topic")]
    allow_empty_topics: bool,
    /// Read and check every object in the backup, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Download the records of all topics to the brokers' disks. By default, only compacted and internal topics
    /// are downloaded
    #[arg(long)]
    download: bool,
    /// Skip damaged or missing objects, and the records in them. If records were lost before they could be backed up,
    /// you also need this flag to download the rest of their topic
    #[arg(long)]
    skip_damaged: bool,
    /// Continue even if the cluster that made the backup might still be writing to the object store, or if nodes are
    /// down in the cluster that you are restoring into
    #[arg(long, conflicts_with_all = ["dry_run", "topic"])]
    force: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

impl RestoreArgs {
    fn removed_denials(&self) -> Option<RemovedDenials> {
        let restore = self.restore_removed_denials.then_some(RemovedDenials::Restore);
        restore.or(self.skip_removed_denials.then_some(RemovedDenials::Omit))
    }

    /// Returns the topic whose groups get their offsets back. No group has read a topic with a new name.
    fn topic_with_offsets(&self) -> Option<&str> {
        let keeps_name = self.new_name.is_none() || self.new_name == self.topic;
        if keeps_name && !self.skip_offsets { self.topic.as_deref() } else { None }
    }

    fn params(&self) -> RestoreParams {
        RestoreParams {
            at: self.at.as_ref().map(|time| time.at),
            relative_time: self.at.as_ref().and_then(|time| time.relative.clone()),
            branch: self.branch,
            topic_id: self.topic_id,
            skip_schemas: self.skip_schemas,
            removed_denials: self.removed_denials(),
            topic: self.topic.clone(),
            new_name: self.new_name.clone(),
            is_read_only: self.read_only,
            settings: self.settings.clone(),
            allow_weaker_settings: self.allow_weaker_settings,
            allow_expired_records: self.allow_expired_records,
            allow_empty_topics: self.allow_empty_topics,
            allow_running_consumers: self.allow_running_consumers,
            download_all: self.download,
            skip_damaged: self.skip_damaged,
            force: self.force,
        }
    }
}

fn parse_time(text: &str) -> Result<RequestedTime, CliError> {
    Ok(RequestedTime {
        at: datetime::parse(text).map_err(CliError::usage)?,
        relative: datetime::is_relative(text).then(|| text.trim().to_owned()),
    })
}

fn parse_topic_id(text: &str) -> Result<TopicId, CliError> {
    let id = text.trim().parse::<highwater_protocol::Uuid>();
    id.map(|id| TopicId(id.0))
        .map_err(|_| CliError::usage("this is no topic id; without --topic-id, the command lists the ids"))
}

/// Runs the command.
pub(super) fn run(args: &RestoreArgs, output: Output) -> Result<(), CliError> {
    if let Some(name) = &args.topic {
        check_names(name, args.new_name.as_deref())?;
    }
    let source = &args.store.open()?;
    if let Some(RequestedTime { at, relative: Some(text) }) = &args.at {
        note(format!("'{text}' is --at {}", datetime::format(*at)));
    }
    let command = &RestoreCommand {
        host: &TerminalHost::start(),
        params: &args.params(),
        source,
        random: u64::from_le_bytes(random()?),
        copy_id: TopicId(random()?),
    };
    if args.dry_run {
        return block_on(async {
            let dry_run = command.dry_run().await.map_err(errors::describe)?;
            let mut notes = omissions::notes_on_dry_run(&dry_run.plan);
            notes.extend(omissions::note_on_tiering(command.params, &dry_run.selection, &dry_run.plan));
            notes.extend(omissions::note_on_lifted_retention(&dry_run.plan));
            notes.extend(omissions::note_on_ends(
                command.params,
                &dry_run.selection,
                &dry_run.plan,
                Outcome::Rehearsed,
            ));
            if dry_run.undoes_revocations {
                notes.push(
                    "To undo these changes of access, the restore needs --allow-weaker-settings.".to_owned(),
                );
            }
            let report = Report::of(source, &dry_run.selection, &dry_run.plan, Outcome::Rehearsed, notes);
            output.print(&report, Report::text)?;
            dry_run.verdict.map_err(errors::describe)
        });
    }
    args.connect.run(|client| async move {
        let target = &ConnectedCluster { args, client: &client };
        let outcome = command.run(target).await.map_err(|error| error.0)?;
        let is_repeated = matches!(outcome, RestoreOutcome::RestoredBefore { .. });
        finish(args, source, &client, output, outcome).await?;
        let Some(topic) = args.topic_with_offsets() else { return Ok(()) };
        groups::restore_offsets(command, target, topic, is_repeated).await.map_err(|error| {
            error.context(format!("topic {topic} is restored, but groups may skip its records")).with_suffix(
                "\n  remove the cause and repeat this command, or add --skip-offsets to do without the groups' offsets",
            )
        })
    })
}

/// Refuses invalid topic names, and the names of internal topics.
fn check_names(name: &str, new_name: Option<&str>) -> Result<(), CliError> {
    for (flag, name) in [("--topic", Some(name)), ("--as", new_name)] {
        let Some(name) = name else { continue };
        validate_topic_name(name).map_err(|error| CliError::usage(format!("{flag}: {error}")))?;
        if is_internal(name) {
            return Err(CliError::usage(format!(
                "{flag} {name}: internal topics come back only with a whole cluster"
            )));
        }
    }
    Ok(())
}

/// Prints `outcome`, and waits until the restored partitions serve clients.
async fn finish(
    args: &RestoreArgs,
    source: &RestoreStore,
    client: &Client,
    output: Output,
    outcome: RestoreOutcome,
) -> Result<(), CliError> {
    match outcome {
        RestoreOutcome::Restored(restore) => {
            let CommittedRestore { selection, plan, mut notes, copied_to } = *restore;
            notes.extend(omissions::note_on_expiring_records(&selection, &plan));
            notes.extend(omissions::note_on_tiering(&args.params(), &selection, &plan));
            notes.extend(omissions::note_on_lifted_retention(&plan));
            notes.extend(args.skip_schemas.then(|| omissions::SKIPPED_SCHEMAS.to_owned()));
            notes.extend(omissions::note_on_ends(&args.params(), &selection, &plan, Outcome::Restored));
            notes.extend(match copied_to {
                Some(url) => Some(note_on_copy(source, &url)),
                None => {
                    // The restore may have changed the delay.
                    let summary = ConnectedCluster { args, client }.summary().await.ok();
                    position::note_on_branches(
                        &selection,
                        &plan,
                        summary.map(|summary| summary.delete_delay_ms),
                    )
                }
            });
            notes.extend(omissions::notes_on_versions(client, &plan).await);
            notes.extend(omissions::notes_on_levels(client, &plan).await);
            if let Some(name) = args.new_name.as_ref().or(args.topic.as_ref())
                && (args.topic_with_offsets().is_none() || args.allow_running_consumers)
            {
                notes.push(format!(
                    "A group without offsets in {name} skips its records if it has auto.offset.reset=latest. \
                     `highwater group reset-offsets GROUP --topic {name} --to-earliest --execute` prevents that."
                ));
            }
            output.print(&Report::of(source, &selection, &plan, Outcome::Restored, notes), Report::text)?;
            leaders::wait_for_plan(client, &plan).await?;
            if omissions::lacks_requested_records(client, &selection, &plan).await {
                return Err(CliError::new(if plan.original_query_error.is_some() {
                    "the copy may be incomplete, because a partition of the original has no leader that responds\n  \
                     once it has one, repeat this command to compare them"
                } else {
                    "the copy is incomplete; see the warning about the records that it lacks"
                }));
            }
            Ok(())
        }
        RestoreOutcome::RestoredBefore { restored_at, state_time, trimmed } => {
            let topic = args.new_name.as_ref().or(args.topic.as_ref());
            let time = datetime::format(restored_at);
            let mut text = match topic {
                Some(name) => format!("The topic {name} was restored before, at {time}."),
                None => format!("This cluster was restored from {} at {time}.", source.url),
            };
            text.extend(
                state_time.map(|time| format!(" That restore selected the time {}.", datetime::format(time))),
            );
            if let Some(name) = topic
                && !trimmed.is_empty()
            {
                text.push_str(&format!(
                    " Warning: trimming or retention has since removed {}. To get these records back, {}.",
                    omissions::format_ranges(name, &trimmed),
                    errors::REPLACE_TOPIC
                ));
            } else if topic.is_some() {
                text.push_str(&format!(" For a newer state, {}.", errors::REPLACE_TOPIC));
            } else if args.skip_damaged {
                text.push_str(
                    " This run has not read the skipped objects again. If you have repaired them, preview the original \
                     branch with --dry-run, and restore the affected topics from it with `--topic TOPIC --as NEW`.",
                );
            }
            if args.removed_denials().is_some() {
                text.push_str(" This run has changed no denials; `highwater acl list` shows them.");
            }
            print_done_before(output, source, &text)?;
            leaders::wait_for_topics(client, topic.map(String::as_str)).await
        }
    }
}

/// Runs `work`. If that takes long, periodically prints the status that `what` returns.
pub(super) async fn with_progress<T>(what: impl Fn() -> String, work: impl Future<Output = T>) -> T {
    let started_at = Instant::now();
    let mut rarely = ReportBackoff::new();
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done,
            () = tokio::time::sleep(PROGRESS_INTERVAL) => {}
        }
        if rarely.is_due(started_at.elapsed()) {
            note(format!("waiting: {}", what()));
        }
    }
}

pub(super) fn now() -> Timestamp {
    Timestamp(jiff::Timestamp::now().as_millisecond())
}
