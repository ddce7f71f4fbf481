//! `highwater mirror failover`

use super::findings::{self, FindingsReport};
use super::values::moment;
use super::{ScopeArgs, controller, dry_run, or_unknown};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output;
use highwater_core::metadata::MirrorPhase;
use highwater_core::sorted::SortedSet;
use highwater_mirror::finding::MirrorFinding;
use highwater_mirror::message::{DryRunRequest, MirrorControlReply, MirrorControlRequest, MirrorScope};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::status::{
    CopyState, MirrorStatus, MirrorStop, PartitionReport, PartitionStatus, TopicStatus,
};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::mirrors::promoted_end;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The longest that a last copy from the source delays a failover.
const LAST_COPY_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STALE_WHILE_PAUSED: &str = "The mirror was paused, so its topics, records, ACLs, settings and offsets date from the pause, \
    and KNOWN MISSING counts no later record. Grants that the source has revoked since are still in force here: check `highwater acl list`.";

const LATE_SCHEMAS: &str = "Schemas are copied once per --interval, so the newest records may use a schema that is \
    missing here. KNOWN MISSING does not count such records. Keep the source's registry data until they decode.";

/// Flags of `highwater mirror failover`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror failover standby
  highwater mirror failover standby orders --json > missing.json

Use this command when the source is lost. If the source is still running, use `promote`, which loses no records.

A failover cannot be undone, and aborts any open transactions in the copied topics. The command prints a report of \
what was not copied. Save that report, because a second run can show only the offsets at which copying ended.")]
pub(in crate::cli) struct FailoverArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct FailedOver {
    mirror: String,
    now_ms: i64,
    failed_over: Vec<String>,
    /// The topics that were promoted before, with nothing missing.
    promoted: Vec<String>,
    partitions: Vec<Loss>,
    /// As of the last comparison with the source.
    #[serde(flatten)]
    found: FindingsReport,
}

/// The data that one partition lacks. `None` means unknown.
#[derive(Serialize)]
struct Loss {
    topic: String,
    partition: i32,
    /// Where the copy ended or diverged. It lacks all source records from this offset on.
    missing_from: Option<i64>,
    /// How many such offsets the source had at `source_seen_at_ms`.
    missing_records: Option<i64>,
    source_end: Option<i64>,
    source_seen_at_ms: Option<i64>,
    /// Why the copy had stopped before, if it had.
    stop: Option<&'static str>,
    /// How many earlier offsets the source had deleted before they were copied.
    missed: Option<i64>,
    aborted_transactions: Option<Vec<Aborted>>,
}

#[derive(Serialize)]
struct Aborted {
    producer_id: i64,
    first_offset: i64,
}

/// Makes the topics writable without waiting for a lost source, and reports the missing records.
pub(super) fn run(args: &FailoverArgs, output: Output) -> Result<(), CliError> {
    let scope = &args.scope.scope();
    if args.dry_run.is_set() {
        return dry_run::run(&args.connect, "failover", scope, DryRunRequest::Failover, output);
    }
    // This has its own connection, so that an abandoned comparison cannot delay the failover's requests. Those report
    // any error that also prevents the failover.
    drop(args.connect.run(|client| async move {
        timeout(LAST_COPY_TIMEOUT, copy_once_more(&client, scope)).await.unwrap_or(Ok(()))
    }));
    let command = &MirrorControlRequest::Failover(scope.clone());
    let (before, reply) = args.connect.run(|client| async move {
        let before = controller::status(&client, "failover", scope).await?;
        Ok((before, controller::send_scoped(&client, "failover", scope, command).await?))
    })?;
    let MirrorControlReply::FailedOver(status) = reply else { return Err(controller::unexpected()) };
    let findings = findings::within(&before.findings(), &scope.topics);
    let findings =
        findings.into_iter().map(MirrorFinding::after_failover).map(MirrorFinding::without_decision);
    let mut found = FindingsReport::of(&Vec::from_iter(findings));
    // The reply adds the missing topics and, without a comparison, the ACL changes that an earlier controller withheld.
    let is_unreported = |note: &&String| {
        let may_be_new = scope.topics.is_empty() || before.sync_failure.is_some();
        before.details.findings.is_none() || (may_be_new && !before.notes.contains(note))
    };
    found.notes.extend(status.notes.iter().filter(is_unreported).cloned());
    found.notes.extend(before.mirror.is_paused.then(|| STALE_WHILE_PAUSED.to_owned()));
    found.notes.extend(damaged_copies(&before));
    let may_lack_schemas = before.mirror.schemas_url.is_some() && !before.copies().is_empty();
    found.notes.extend(may_lack_schemas.then(|| LATE_SCHEMAS.to_owned()));
    // A promotion copies every record, so no group is ahead of its output.
    if before.topics.iter().any(|topic| !matches!(topic.phase, MirrorPhase::Promoted(_))) {
        found.notes.extend(how_to_rewind(&before, scope));
    }
    found.notes.extend(last_complete(&before));
    output.print(&FailedOver::of(&status, found), |done| human(done) + &done.found.human())?;
    findings::check_has_topics(&status.name, status.topics.len(), &before.findings())
}

/// Has the mirror copy the latest topics, partitions, ACLs, offsets and schemas, unless its source is known to be lost.
/// Waits for the partitions that this adds, which would otherwise fail over before their first fetch.
async fn copy_once_more(client: &Client, scope: &MirrorScope) -> Result<(), CliError> {
    let whole_mirror = &MirrorScope { mirror: scope.mirror.clone(), topics: Vec::new() };
    let before = controller::status(client, "failover", whole_mirror).await?;
    if before.sync_failure.is_some() || before.mirror.is_paused || before.copies().is_empty() {
        return Ok(());
    }
    let partition_count =
        |name: &str| before.topics.iter().find(|it| it.name == name).map_or(0, |it| it.partitions.len());
    let has_caught_up =
        |it: &PartitionStatus| it.report.as_ref().is_some_and(|report| report.caught_up_at.is_some());
    let mut status = controller::compared(client, "failover", whole_mirror).await?;
    loop {
        let copies = status.topics.iter().filter(|it| !it.phase.is_writable() && scope.includes(&it.name));
        let mut added = copies.flat_map(|topic| topic.partitions.iter().skip(partition_count(&topic.name)));
        if added.all(has_caught_up) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
        status = controller::status(client, "failover", whole_mirror).await?;
    }
}

/// Names the records that the copy had, but has lost. `Loss` counts only those that it never received.
fn damaged_copies(status: &MirrorStatus) -> Vec<String> {
    let mut notes = Vec::new();
    for topic in &status.topics {
        for partition in &topic.partitions {
            if let Some(CopyState::Waiting(failure)) = partition.report.as_ref().map(|report| &report.state)
                && let Some(loss) = failure.loss()
            {
                notes.push(format!(
                    "{name} partition {}: {loss}, and later ones may be too. KNOWN MISSING does not count them. Keep the \
                     source's data until `highwater consume {name} --from earliest --skip-lost` has named them all.",
                    partition.index, name = topic.name
                ));
            }
        }
    }
    notes
}

/// Explains how to rewind groups whose offsets may be ahead of their copied output. The source does not record which
/// group wrote which records. Resetting to a timestamp would move a lagging group forward.
fn how_to_rewind(status: &MirrorStatus, scope: &MirrorScope) -> Option<String> {
    // A controller that has never read the source knows the copied groups only as unsettled.
    let groups = status.copied_groups.iter().chain(&status.details.unsettled_groups);
    let groups = Vec::from_iter(SortedSet::from_iter(groups));
    let names = match groups.as_slice() {
        [] if status.details.findings.is_some() => return None,
        [] => "those that `highwater group list` shows".to_owned(),
        _ => format_name_list(&groups),
    };
    // The status does not say which topics a group reads, so the advice must not reach the remaining copies.
    if !scope.topics.is_empty() {
        return Some(format!(
            "If one of these groups reads a failed-over topic and also produces, its offsets may be ahead of its copied \
             output: {names}. Before you start it, `highwater group reset-offsets GROUP --topic TOPIC --to-earliest \
             --execute` lets it process that topic again. With --shift-by -N instead of --to-earliest, it repeats N \
             offsets of each partition."
        ));
    }
    let group = if let [only] = groups.as_slice() { only.as_str() } else { "GROUP" };
    Some(format!(
        "If one of these groups produces, its offsets may be ahead of its copied output: {names}. Before you start it, \
         `highwater group reset-offsets {group} --all-topics --to-earliest --execute` lets it process all input again. \
         With --shift-by -N instead of --to-earliest, it repeats N offsets of each partition. If the group also reads \
         topics that have not failed over, replace --all-topics with --topic TOPIC."
    ))
}

/// Reports when each copy was last known to be complete. This bounds the loss if a leader has restarted and no longer
/// knows the source's offsets.
fn last_complete(status: &MirrorStatus) -> Vec<String> {
    let is_unseen = |it: &PartitionStatus| it.report.as_ref().is_none_or(|report| report.source.is_none());
    let topics = status
        .topics
        .iter()
        .filter(|topic| !topic.phase.is_writable() && topic.partitions.iter().any(is_unseen));
    let sentence = |topic: &TopicStatus| {
        let at = moment(status.details.caught_up_at.get(&topic.name)?.0, status.now.0);
        Some(format!("{}: the copy was created, or last recorded as complete, at {at}.", topic.name))
    };
    topics.filter_map(sentence).collect()
}

impl FailedOver {
    fn of(status: &MirrorStatus, found: FindingsReport) -> Self {
        let (promoted, failed): (Vec<_>, Vec<_>) =
            status.topics.iter().partition(|topic| matches!(topic.phase, MirrorPhase::Promoted(_)));
        let mut partitions = Vec::new();
        for topic in &failed {
            partitions
                .extend(topic.partitions.iter().enumerate().map(|(index, it)| Loss::of(topic, index, it)));
        }
        let names = |topics: &[&TopicStatus]| topics.iter().map(|topic| topic.name.clone()).collect();
        Self {
            mirror: status.name.clone(),
            now_ms: status.now.0,
            failed_over: names(&failed),
            promoted: names(&promoted),
            partitions,
            found,
        }
    }
}

impl Loss {
    fn of(topic: &TopicStatus, index: usize, partition: &PartitionStatus) -> Self {
        let end = promoted_end(&topic.phase, index);
        // The controller records no end if the report came from a former leader, whose log may differ.
        let report = partition.report.as_ref().filter(|_| end.is_some());
        let missing_from = match report.map(|report| &report.state) {
            Some(CopyState::Stopped(MirrorStop::Diverged(offset))) => Some(offset.0),
            Some(CopyState::Stopped(MirrorStop::Recreated)) => Some(0),
            _ => end,
        };
        let source = report.and_then(|report| report.source);
        let aborted = |report: &PartitionReport| {
            let open = report.open_transactions.iter();
            open.map(|(producer, first)| Aborted { producer_id: producer.0, first_offset: first.0 }).collect()
        };
        let stop = report.and_then(|report| match &report.state {
            CopyState::Stopped(stop) => Some(stop.label()),
            _ => None,
        });
        Self {
            topic: topic.name.clone(),
            partition: partition.index.0,
            missing_from,
            // After a stop, the same offsets may hold different records at the source.
            missing_records: report.filter(|_| stop.is_none()).and_then(PartitionReport::lag_records),
            source_end: source.map(|source| source.end.0),
            source_seen_at_ms: source.map(|source| source.requested_at.0),
            stop,
            missed: report.map(|report| report.missed),
            aborted_transactions: report.map(aborted),
        }
    }
}

fn human(done: &FailedOver) -> String {
    let mut text = String::new();
    if !done.promoted.is_empty() {
        text += &format!("promoted before: {}\n", format_name_list(&done.promoted));
    }
    if done.failed_over.is_empty() {
        return text + &format!("mirror {} has no topic to fail over\n", done.mirror);
    }
    let mut table =
        output::table(["TOPIC", "PARTITION", "MISSING FROM", "KNOWN MISSING", "SOURCE LAST SEEN"]);
    for loss in &done.partitions {
        table.add_row([
            loss.topic.clone(),
            loss.partition.to_string(),
            or_unknown(loss.missing_from),
            or_unknown(loss.missing_records),
            loss.source_seen_at_ms.map_or_else(|| "unknown".to_owned(), |at| moment(at, done.now_ms)),
        ]);
    }
    output::align_right(&mut table, &[1, 2, 3]);
    text += &format!(
        "failed over: {}\nproducers can write here now\n\n{}\nThe copy lacks whatever the source has from MISSING \
         FROM on. KNOWN MISSING counts only what it had when it was last seen.\n",
        format_name_list(&done.failed_over),
        output::text(&table)
    );
    text + &super::lines(&remarks(&done.partitions))
}

fn remarks(losses: &[Loss]) -> Vec<String> {
    let mut remarks = Vec::new();
    let mut unknown = Vec::new();
    for loss in losses {
        let label = format!("{} partition {}", loss.topic, loss.partition);
        if let Some(stop) = loss.stop {
            remarks
                .push(format!("{label} had stopped ({stop}), so its records may differ from the source's"));
        }
        if let Some(missed @ 1..) = loss.missed {
            remarks.push(format!(
                "{label} also lacks {missed} offsets that the source deleted before they were copied"
            ));
        }
        for Aborted { producer_id, first_offset } in loss.aborted_transactions.iter().flatten() {
            remarks.push(format!(
                "{label}: aborted the transaction of producer {producer_id} that began at offset {first_offset}"
            ));
        }
        if loss.aborted_transactions.is_none() {
            unknown.push(format!("{}-{}", loss.topic, loss.partition));
        }
    }
    if !unknown.is_empty() {
        remarks
            .push(format!("it is unknown which transactions were aborted in {}", format_name_list(&unknown)));
    } else if losses.iter().all(|loss| loss.aborted_transactions.iter().flatten().next().is_none()) {
        remarks.push("no transaction was open".to_owned());
    }
    remarks
}
