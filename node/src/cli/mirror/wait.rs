//! `--wait`: waits until the copy has every record and group offset that the source had at the start of the wait.

use super::controller;
use super::findings::{section, within};
use highwater_command_support::output::{note, progress};
use highwater_command_support::waiting::ReportBackoff;
use highwater_mirror::finding::{FindingVerdict, RESTORE_PENDING, format_findings};
use highwater_mirror::message::MirrorScope;
use highwater_mirror::promotion::complete_stop_advice;
use highwater_mirror::status::MirrorStatus;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::mirrors::{MirrorView, PartitionView, State};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long to tolerate paused or stopped partitions, because a recent `resume` takes time to reach the leaders.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// How long reading the source and copying its group offsets may take, once the records have arrived.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(30);
const BAR: &str = "{wide_bar} {human_pos} of {human_len} records, {eta} left";

/// Returns the mirror once it has caught up. Fails if a pause keeps it from creating a copy.
pub(super) async fn until_current(client: &Client, scope: &MirrorScope) -> Result<MirrorView, CliError> {
    // The source may have topics and partitions that the last round has not seen.
    let compared = controller::compared(client, "status", scope).await?;
    let findings = within(&compared.findings(), &scope.topics);
    if let Some(missing) = findings.iter().find(|finding| finding.is_missing_while_paused()) {
        return Err(CliError::new(format!("the copy cannot catch up: {missing}")));
    }
    Ok(MirrorView::of(&until_caught_up_with(client, scope, &compared).await?))
}

/// Waits for all that the source had at the time of `compared`. Fails if a paused or stopped partition makes that
/// impossible.
pub(super) async fn until_caught_up_with(
    client: &Client,
    scope: &MirrorScope,
    compared: &MirrorStatus,
) -> Result<MirrorStatus, CliError> {
    let started = Instant::now();
    let mut rarely = ReportBackoff::new();
    let bar = progress(None, BAR);
    let mut view = MirrorView::of(compared);
    let since_ms = view.now_ms;
    loop {
        let behind = behind(&view, since_ms);
        let obstacle = behind.iter().find(|(_, it)| matches!(it.state, State::Paused | State::Stopped));
        if behind.is_empty() {
            bar.finish_and_clear();
            return until_offsets_copied(client, scope).await;
        }
        if let Some((topic, partition)) = obstacle.filter(|_| started.elapsed() >= STOP_GRACE) {
            bar.finish_and_clear();
            return Err(CliError::new(format!(
                "the copy cannot catch up: {}",
                describe(&scope.mirror, topic, partition)
            )));
        }

        let (copied, all) = offsets(&view);
        bar.set_length(all);
        bar.set_position(copied);
        let stalled = behind.iter().find(|(_, it)| matches!(it.state, State::Waiting | State::Unknown));
        if (stalled.is_some() || bar.is_hidden()) && rarely.is_due(started.elapsed()) {
            let reason = match stalled {
                Some((topic, partition)) => describe(&scope.mirror, topic, partition),
                None if copied == all => "the leaders ask the source for its latest records".to_owned(),
                None => format!("{copied} of {all} records are copied"),
            };
            bar.suspend(|| note(format!("waiting: {reason}")));
        }
        sleep((started.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        view = MirrorView::of(&controller::status(client, "status", scope).await?);
    }
}

/// Has the controller copy the groups' offsets, which it holds back until their records have arrived.
async fn until_offsets_copied(client: &Client, scope: &MirrorScope) -> Result<MirrorStatus, CliError> {
    let started = Instant::now();
    let mut rarely = ReportBackoff::new();
    loop {
        let status = controller::compared(client, "status", scope).await?;
        let unknown = Vec::from_iter(
            within(&status.comparison_failures(), &scope.topics).iter().map(ToString::to_string),
        );
        let findings = within(&status.findings(), &scope.topics);
        let pending = format_findings(&findings, |verdict| verdict == FindingVerdict::Pending);
        let is_restoring = pending.iter().any(|finding| finding.contains(RESTORE_PENDING));
        let is_copying = !pending.is_empty() && status.has_uncopied_offsets();
        if unknown.is_empty() && !is_restoring && !is_copying {
            return Ok(status);
        }
        if started.elapsed() >= OFFSETS_TIMEOUT {
            let reason = if unknown.is_empty() {
                "the offsets of some groups are not"
            } else {
                "the clusters cannot be compared in full"
            };
            return Err(CliError::new(format!(
                "the records are copied, but {reason}{}{}",
                section("not compared", &unknown),
                section("pending", &pending)
            )));
        }
        if let Some(reason) = unknown.first()
            && rarely.is_due(started.elapsed())
        {
            note(format!("waiting: {reason}"));
        }
        sleep((started.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// The partitions that may lack something that the source had at `since_ms`, each with its topic.
fn behind(view: &MirrorView, since_ms: i64) -> Vec<(&str, &PartitionView)> {
    let mut behind = Vec::new();
    for topic in view.topics.iter().filter(|topic| !topic.state.is_writable()) {
        let is_behind = |partition: &&PartitionView| partition.current_at_ms.is_none_or(|at| at < since_ms);
        behind.extend(topic.partitions.iter().filter(is_behind).map(|it| (topic.name.as_str(), it)));
    }
    behind
}

fn describe(mirror: &str, topic: &str, partition: &PartitionView) -> String {
    let reason = match (&partition.stop, &partition.failure) {
        (Some(stop), _) => complete_stop_advice(&stop.message, mirror, topic),
        (None, Some(failure)) => failure.reason.clone(),
        _ if partition.state == State::Paused => {
            format!("it is paused; `highwater mirror resume {mirror}` goes on")
        }
        _ => "its leader here has not reported".to_owned(),
    };
    format!("{topic} partition {}: {reason}", partition.partition)
}

/// How many of the source's offsets are copied, and how many it has.
fn offsets(view: &MirrorView) -> (u64, u64) {
    let mut copied = 0_u64;
    let mut all = 0_u64;
    for partition in view.topics.iter().flat_map(|topic| &topic.partitions) {
        if let (Some(end), Some(first), Some(last)) =
            (partition.end, partition.source_start, partition.source_end)
        {
            copied = copied.saturating_add(end.min(last).max(first).abs_diff(first));
            all = all.saturating_add(last.max(first).abs_diff(first));
        }
    }
    (copied, all)
}
