//! `highwater backup now`: exits with 0 only if a backup has every record that was committed when the command started.

use super::abandoned::{self, AbandonedRange};
use super::status::{Report, broker_fault, find_fault, logs, status, status_with_faults};
use super::{send_command, unreadable};
use crate::cli::restore::target::POLL_INTERVAL;
use crate::cli::restore::with_progress;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::waiting::{ReportBackoff, format_name_list};
use highwater_input::datetime::parse_positive_duration;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::random::random;
use highwater_operations::tiers;
use highwater_tier::control::{
    BackupControlReply, BackupControlRequest, BackupGaps, BackupMode, BackupOverview, BackupRequest,
    MissingObject,
};
use highwater_tier::upload::UploadShortfall;
use serde::Serialize;
use std::cell::RefCell;
use std::time::{Duration, Instant};

/// The number of incomplete backups after which the command fails. A leader change can leave a backup incomplete.
const INCOMPLETE_BACKUPS_MAX: usize = 3;

/// How long the command waits before it repeats a backup that open transactions or damaged records have blocked.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// How long another command waits for [`try_back_up`].
const SINGLE_BACKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Flags of `highwater backup now`.
#[derive(Debug, Args)]
pub(in crate::cli) struct NowArgs {
    /// Back up only these topics
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Upload all data from the brokers' disks again, even if the object store appears to have that data
    #[arg(long)]
    anew: bool,
    /// Continue even if the object store has lost the manifest that lists a partition's objects. That partition then
    /// loses the records that exist only in the store, unless an earlier manifest lists them all
    #[arg(long)]
    force: bool,
    /// Do not fail if records are missing from the backup because the cluster had already lost them
    #[arg(long)]
    skip_lost: bool,
    /// Only show which topics would be uploaded
    #[arg(long)]
    dry_run: bool,
    /// Fail if the backup is not complete after this time. After a timeout, the uploads continue in the background
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_positive_duration)]
    timeout: Duration,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &NowArgs, output: Output) -> Result<(), CliError> {
    args.connect.run(|client| async move {
        if args.dry_run {
            return preview(args, &client, output).await;
        }
        let reason = RefCell::new("the active controller has not answered yet".to_owned());
        let mut abandoned_offsets = Vec::new();
        let work = back_up(args, &client, &reason, &mut abandoned_offsets);
        let work = with_progress(|| reason.borrow().clone(), work);
        let done = tokio::time::timeout(args.timeout, work).await.unwrap_or_else(|_| {
            Err(CliError::new(format!(
                "the backup is not complete: {}\n  the uploads continue; the nodes' logs name any faults, and \
                 --timeout waits longer",
                reason.borrow()
            )))
        });
        let losses = abandoned::describe(&abandoned_offsets);
        let (report, not_reuploaded) = done.map_err(|error| error.with_suffix(&losses))?;
        let result = BackupResult { status: &report, abandoned_offsets };
        output.print(&result, |_| format!("{}{losses}", report.text()))?;
        report.check_all_are_uploaded()?;
        if !args.skip_lost {
            check_nothing_is_lost(&report)?;
        }
        check_reuploaded(&client, &not_reuploaded).await
    })
}

/// The output of a completed backup.
#[derive(Serialize)]
struct BackupResult<'a> {
    #[serde(flatten)]
    status: &'a Report,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    abandoned_offsets: Vec<AbandonedRange>,
}

/// The output of `--dry-run`.
#[derive(Serialize)]
struct BackupPreview {
    #[serde(flatten)]
    status: Report,
    dry_run: bool,
    would_upload: Vec<String>,
    /// The partitions whose manifest is known to be lost, if `--force` is given.
    would_give_up: Vec<String>,
}

impl BackupPreview {
    fn text(&self) -> String {
        let mut lines = vec![self.status.text()];
        lines.push(match &self.would_upload[..] {
            [] => "No topic has records to upload.".to_owned(),
            topics => format!("A backup would upload records of {}.", format_name_list(topics)),
        });
        if !self.would_give_up.is_empty() {
            let partitions = format_name_list(&self.would_give_up);
            lines.push(format!("--force would give up the records of {partitions} that no disk has, unless an earlier manifest lists them all."));
        }
        lines.push("Nothing was changed.".to_owned());
        lines.join("\n")
    }
}

async fn preview(args: &NowArgs, client: &Client, output: Output) -> Result<(), CliError> {
    let overview = status_with_faults(client, &args.topics).await?;
    let status = Report::of(&overview, &logs(client, &overview).await);
    let pending =
        status.topics.iter().filter(|row| row.is_uploaded && (args.anew || row.unsaved_records != Some(0)));
    let abandoned = overview.missing.iter().filter(|object| args.force && object.is_manifest);
    let preview = BackupPreview {
        would_upload: pending.map(|row| row.topic.clone()).collect(),
        would_give_up: abandoned.map(|object| object.partition.clone()).collect(),
        dry_run: true,
        status,
    };
    output.print(&preview, BackupPreview::text)?;
    preview.status.check_store()?;
    preview.status.check_all_are_uploaded()?;
    if args.skip_lost { Ok(()) } else { check_nothing_is_lost(&preview.status) }
}

/// Returns the report on the backup, and the partitions that `--anew` has not uploaded again in full. Adds the offsets
/// that `--force` gives up to `abandoned_offsets`, even if the backup then fails.
async fn back_up(
    args: &NowArgs,
    client: &Client,
    reason: &RefCell<String>,
    abandoned_offsets: &mut Vec<AbandonedRange>,
) -> Result<(Report, Vec<String>), CliError> {
    let before = status(client, &args.topics).await?;
    let target_ranges = logs(client, &before).await;
    let (mut reupload_all, mut not_reuploaded, mut incomplete_backups) = (args.anew, Vec::new(), 0);
    loop {
        let request = BackupRequest {
            id: u64::from_le_bytes(random()?),
            topics: args.topics.clone(),
            audit: true,
            reupload_all: std::mem::take(&mut reupload_all),
            abandon_lost: false,
        };
        let gaps = if args.force {
            run_forced_backup(client, request, &before, reason, abandoned_offsets).await?
        } else {
            run_backup(client, request, reason).await?
        };
        check_missing(&gaps.missing)?;
        not_reuploaded.extend(partitions_with(&gaps, UploadShortfall::DiskLacksRecords));
        let mut after = status(client, &args.topics).await?;
        if after.backups.is_empty() {
            find_fault(client, &mut after).await;
        }
        after.topics.retain(|topic| before.topics.iter().any(|known| known.name == topic.name));
        // Another controller may have sent the status, and would not know of the gaps yet.
        after.lost_ranges.clone_from(&gaps.lost_ranges);
        let report = Report::of(&after, &target_ranges);
        if after.backups.is_empty() {
            report.check_store()?;
        }
        let short = report.topics.iter().filter(|row| row.is_uploaded && row.unsaved_records != Some(0));
        let lacking = Vec::from_iter(short.map(|row| row.topic.clone()));
        if lacking.is_empty() {
            return Ok((report, not_reuploaded));
        }
        if let Some(obstacle) = describe_obstacle(&gaps) {
            reason.replace(obstacle);
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        }
        incomplete_backups += 1;
        if incomplete_backups == INCOMPLETE_BACKUPS_MAX {
            return Err(CliError::new(format!(
                "the backup may lack records of {}\n  `highwater topic describe` shows their leaders, and `highwater backup status` shows faults of the store",
                format_name_list(&lacking)
            )));
        }
    }
}

/// Runs `request`, and repeats it with the order to give records up if manifests are lost. The first run identifies the
/// affected partitions, so that retention in the others does not count as a loss.
async fn run_forced_backup(
    client: &Client,
    request: BackupRequest,
    overview: &BackupOverview,
    reason: &RefCell<String>,
    abandoned_offsets: &mut Vec<AbandonedRange>,
) -> Result<BackupGaps, CliError> {
    let gaps = run_backup(client, request.clone(), reason).await?;
    let lost_manifests = gaps.missing.iter().filter(|object| object.is_manifest);
    let partitions = Vec::from_iter(lost_manifests.map(|object| object.partition.clone()));
    if partitions.is_empty() {
        return Ok(gaps);
    }
    let before = logs(client, overview).await;
    let forced = BackupRequest { id: u64::from_le_bytes(random()?), abandon_lost: true, ..request };
    let gaps = run_backup(client, forced, reason).await?;
    abandoned_offsets.extend(abandoned::find(&partitions, &before, &logs(client, overview).await));
    Ok(gaps)
}

/// Backs up `topic`, and replaces its lost objects. Returns whether it has saved all committed records in time,
/// except those behind an open transaction. That transaction may be newer than the records that the caller needs, so
/// the caller compares offsets.
pub(in crate::cli) async fn try_back_up(client: &Client, topic: &str) -> bool {
    let deadline = tokio::time::Instant::now() + SINGLE_BACKUP_TIMEOUT;
    let Some(gaps) = back_up_until(client, topic, BackupMode::UploadOnly, deadline).await else {
        return false;
    };
    // The audit comes second, so that a slow one cannot delay the upload. The caller finds what it leaves unrepaired.
    back_up_until(client, topic, BackupMode::AuditAndUpload, deadline).await;
    partitions_with(&gaps, UploadShortfall::OpenTransaction).len() == gaps.shortfalls.len()
}

async fn back_up_until(
    client: &Client,
    topic: &str,
    mode: BackupMode,
    deadline: tokio::time::Instant,
) -> Option<BackupGaps> {
    let id = u64::from_le_bytes(random().ok()?);
    let request = BackupRequest::new(id, vec![topic.to_owned()], mode);
    let reason = RefCell::new(format!("the cluster uploads the latest records of {topic}"));
    let backup = with_progress(|| reason.borrow().clone(), run_backup(client, request, &reason));
    tokio::time::timeout_at(deadline, backup).await.ok()?.ok()
}

/// Describes what has blocked the uploads, if waiting can resolve it.
fn describe_obstacle(gaps: &BackupGaps) -> Option<String> {
    let damaged = partitions_with(gaps, UploadShortfall::DamagedRecords);
    if !damaged.is_empty() {
        return Some(format!(
            "records of {} are damaged on the leader, and a replica that is not in sync may have them; start that \
             replica; if it is gone or cannot catch up, remove it with `highwater cluster reassign`",
            format_name_list(&damaged)
        ));
    }
    let held_back = partitions_with(gaps, UploadShortfall::OpenTransaction);
    (!held_back.is_empty()).then(|| {
        format!(
            "open transactions hold back {}; `highwater txn list` shows them",
            format_name_list(&held_back)
        )
    })
}

fn partitions_with(gaps: &BackupGaps, shortfall: UploadShortfall) -> Vec<String> {
    gaps.shortfalls.iter().filter(|(_, cause)| *cause == shortfall).map(|(name, _)| name.clone()).collect()
}

fn check_nothing_is_lost(report: &Report) -> Result<(), CliError> {
    let ranges = report.lost_before_backup.iter();
    let mut partitions = Vec::from_iter(ranges.map(|lost| format!("{}-{}", lost.topic, lost.partition)));
    partitions.dedup();
    if partitions.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "the backup lacks records of {}, because the cluster had already lost them; it has all other records\n  \
         --skip-lost accepts the loss; it is reported for as long as the backup has those offsets\n  \
         if a restore with --skip-damaged left the gap, no disk has the records; otherwise, \
         after you have repaired the files and restarted the node, a tiered topic uploads the records by itself; \
         for a compacted or untiered one, run `highwater backup now TOPIC --anew`",
        format_name_list(&partitions)
    )))
}

/// Fails if `--anew` has left old objects in the partitions `not_reuploaded`, because those objects may be damaged.
async fn check_reuploaded(client: &Client, not_reuploaded: &[String]) -> Result<(), CliError> {
    if not_reuploaded.is_empty() {
        return Ok(());
    }
    let topics =
        Vec::from_iter(not_reuploaded.iter().filter_map(|name| Some(name.rsplit_once('-')?.0.to_owned())));
    let partitions = tiers::of_topics(client, &topics).await;
    let with_offsets = |name: &String| {
        let (_, tiers) = partitions.iter().find(|(partition, _)| partition.to_string() == *name)?;
        let (first, last) = (tiers.store_start_offset?, tiers.local_start_offset - 1);
        (first <= last).then(|| format!("{name} (offsets {first} to {last} are only in the store)"))
    };
    let retained =
        Vec::from_iter(not_reuploaded.iter().map(|name| with_offsets(name).unwrap_or_else(|| name.clone())));
    Err(CliError::new(format!(
        "the backup is current, and --anew has replaced every object that it could rebuild from the leaders' disks\n  \
         records that those disks lack keep their objects: {}\n  \
         `highwater restore URL --dry-run` checks those objects; if it passes, nothing is left to repair",
        format_name_list(&retained)
    )))
}

async fn run_backup(
    client: &Client,
    request: BackupRequest,
    reason: &RefCell<String>,
) -> Result<BackupGaps, CliError> {
    let (command, started_at) = (BackupControlRequest::BackUp(request), Instant::now());
    let mut fault_checks = ReportBackoff::new();
    let mut fault = String::new();
    loop {
        match send_command(client, &command, "nothing is backed up").await? {
            // Most requests complete at once. Until this one is slow, keep displaying the reason for the retry.
            BackupControlReply::InProgress(_) if started_at.elapsed() < RETRY_PAUSE => {}
            BackupControlReply::InProgress(cause) => {
                reason.replace(format!("{cause}{fault}"));
                // The controller knows which broker it waits for, but not why that broker cannot upload.
                if fault_checks.is_due(started_at.elapsed()) {
                    let other = broker_fault(client).await.filter(|fault| !fault.ends_with(&cause));
                    fault = other.map(|fault| format!("; {fault}")).unwrap_or_default();
                }
            }
            BackupControlReply::BackedUp(gaps) => return Ok(gaps),
            BackupControlReply::Status(_) | BackupControlReply::Owner(_) => return Err(unreadable()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn check_missing(missing: &[MissingObject]) -> Result<(), CliError> {
    if missing.is_empty() {
        return Ok(());
    }
    let lines: String = missing.iter().map(|it| format!("\n  {}: {}", it.partition, it.object)).collect();
    let remedy = if missing.iter().any(|it| it.is_manifest) {
        "--force gives their records up, unless an earlier manifest lists all that the disk lacks"
    } else {
        "a tiered topic still refers to them after a restore with --skip-damaged\n  \
         to keep all other records, copy the topic with `highwater restore URL --topic TOPIC --as NEW --skip-damaged --download \
         --set remote.storage.enable=false` \
         from the current branch, delete the original with --force, and add --skip-lost here\n  \
         or give up their records and all earlier ones with `highwater topic trim TOPIC:N --before-offset OFFSET --execute`; \
         `highwater restore URL --dry-run` shows the offsets"
    };
    Err(CliError::new(format!(
        "the store has lost objects whose records no disk has:{lines}\n  they are missing or truncated, so put them back; {remedy}"
    )))
}
