//! `highwater mirror promote`

use super::decisions::{self, AcceptArgs};
use super::findings::{self, FindingsReport};
use super::values::span;
use super::{ScopeArgs, controller, dry_run, lines};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::note;
use highwater_command_support::waiting::ReportBackoff;
use highwater_core::metadata::{Mirror, MirrorPhase};
use highwater_input::datetime::parse_positive_duration;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::message::{DryRunRequest, MirrorControlReply, MirrorControlRequest, MirrorScope};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::promotion::PROMOTION_IDLE_TIMEOUT;
use highwater_mirror::status::{MirrorStatus, PartitionStatus};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of reasons displayed for a pending promotion.
const WAITS_MAX: usize = 5;

const SAME_VERSIONS: &str = "Both schema registries assign the same version numbers. Until the last producer has moved, \
                             register each subject's new versions in only one of them.";

/// Flags of `highwater mirror promote`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror promote old
  highwater mirror promote old orders payments --fence --timeout 5m

Stop the producers at the source first. Either all selected topics are promoted, or none is. The command compares \
the two clusters, and refuses to promote if it finds a difference that you must resolve. If you specify topics, it \
compares only those topics.")]
pub(in crate::cli) struct PromoteArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// Before promoting, add an ACL at the source that denies writes to the topics. The user that the mirror logs in as
    /// needs the alter permission on the source cluster
    #[arg(long)]
    fence: bool,
    /// Give up after this time
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_positive_duration)]
    timeout: Duration,
    #[command(flatten)]
    accepted: AcceptArgs,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Promoted {
    mirror: String,
    promoted: Vec<String>,
    #[serde(flatten)]
    found: FindingsReport,
}

#[derive(Serialize)]
struct PreviewReport<'a> {
    mirror: &'a str,
    dry_run: bool,
    /// Its notes begin with the command's effects, like those of the other dry runs.
    #[serde(flatten)]
    found: FindingsReport,
}

/// Promotes topics, once nothing is missing.
pub(super) fn run(args: &PromoteArgs, output: Output) -> Result<(), CliError> {
    let scope = &args.scope.scope();
    if args.dry_run.is_set() {
        return preview(args, scope, output);
    }
    promote(args, scope, output)
}

/// Prints what a promotion would do, and the findings that it would report.
fn preview(args: &PromoteArgs, scope: &MirrorScope, output: Output) -> Result<(), CliError> {
    let request = if args.fence { DryRunRequest::FenceAndPromote } else { DryRunRequest::Promote };
    let command = &MirrorControlRequest::DryRun(request(scope.clone()));
    let (effects, status) = args.connect.run(|client| async move {
        status_before(&client, scope).await?;
        let effects =
            controller::send_scoped(&client, "promote", scope, command).await.and_then(controller::notes);
        // The dry run has just compared both clusters.
        let status = controller::status(&client, "promote", scope).await;
        match (effects, status) {
            (Ok(effects), status) => Ok((effects, status?)),
            (Err(error), Ok(status)) => Err(args.accepted.with_open_decisions(error, &status)),
            (Err(error), Err(_)) => Err(error),
        }
    })?;
    args.accepted.check(&status)?;
    let mut findings = [status.findings(), registry_notes(&status.mirror)].concat();
    findings.extend(findings::already_writable_notes(&status));
    let findings = findings::within(&findings, &scope.topics);
    let mut found = FindingsReport::of(&findings);
    let text = lines(&effects) + &found.human();
    found.notes.splice(0..0, effects);
    output.print(&PreviewReport { mirror: &scope.mirror, dry_run: true, found }, |_| text.clone())?;
    note(dry_run::NOTHING_CHANGED);
    let copies = Vec::from_iter(status.copies());
    check_earlier_topics(&status, &copies, &findings, "would be")?;
    if copies.is_empty() {
        check_retry(scope, &status, &findings)?;
    }
    findings::check_has_topics(&scope.mirror, status.topics.len(), &findings)
}

/// Returns the status, once the mirror has had the chance to create the copies that the command needs.
async fn status_before(client: &Client, scope: &MirrorScope) -> Result<MirrorStatus, CliError> {
    let mut before = controller::status_with_new_copies(client, "promote", scope).await?;
    if scope.topics.is_empty() && before.topics.iter().all(|topic| topic.phase.is_writable()) {
        // A comparison may create copies, which must be promoted too. A later one reports a failure.
        before = controller::compared(client, "promote", scope).await.unwrap_or(before);
    }
    Ok(before)
}

fn registry_notes(mirror: &Mirror) -> Vec<MirrorFinding> {
    if mirror.schemas_url.is_none() {
        return Vec::new();
    }
    [SAME_VERSIONS, findings::UNLISTED_SUBJECTS]
        .map(|text| MirrorFinding::new(FindingVerdict::Note, text))
        .into()
}

fn promote(args: &PromoteArgs, scope: &MirrorScope, output: Output) -> Result<(), CliError> {
    let (promoted, topic_count, is_repeated, with_gaps, findings, outcome) =
        args.connect.run(|client| async move {
            let before = status_before(&client, scope).await?;
            let promoted = attempts(&client, args, scope, &before).await?;
            let promoted_before =
                before.topics.iter().filter(|topic| matches!(topic.phase, MirrorPhase::Promoted(_)));
            let is_repeated = promoted_before.count() == promoted.len();
            // An attempt that promotes has just compared both clusters.
            let after = if is_repeated {
                controller::compared(&client, "promote", scope).await
            } else {
                controller::status(&client, "promote", scope).await
            };
            let mut findings = after.map(|after| after.findings()).unwrap_or_else(|error| {
                vec![MirrorFinding::new(
                    FindingVerdict::Unknown,
                    format!("What the controller has found cannot be shown: {error}"),
                )]
            });
            findings.extend(registry_notes(&before.mirror));
            findings.extend(findings::already_writable_notes(&before));
            // Topics that have failed over are writable too, and the command may have created its first copies.
            let topic_count = before.topics.len().max(promoted.len());
            let mut outcome = check_outcome(args, &before, &promoted, &findings);
            if is_repeated && outcome.is_ok() {
                outcome = check_retry(scope, &before, &findings::within(&findings, &scope.topics));
            }
            let findings = Vec::from_iter(findings.into_iter().map(MirrorFinding::after_promotion));
            let keeps_longer = before.mirror.has_local_retention;
            let has_gap = |it: &PartitionStatus| {
                it.report
                    .as_ref()
                    .is_some_and(|report| report.missed > 0 || (keeps_longer && report.has_later_start()))
            };
            let with_gaps = before.topics.into_iter().filter(|topic| topic.partitions.iter().any(has_gap));
            let with_gaps =
                Vec::from_iter(with_gaps.map(|topic| topic.name).chain(before.details.topics_with_gaps));
            Ok((
                promoted,
                topic_count,
                is_repeated,
                with_gaps,
                findings::within(&findings, &scope.topics),
                outcome,
            ))
        })?;
    let outcome = outcome.and_then(|()| findings::check_has_topics(&scope.mirror, topic_count, &findings));
    let attempt = if is_repeated { Attempt::Repeated } else { Attempt::First };
    let promoted = Promoted { mirror: scope.mirror.clone(), promoted, found: FindingsReport::of(&findings) };
    output.print(&promoted, |Promoted { mirror, promoted, found }| {
        let mut text = describe_topics(promoted, &with_gaps, &findings, attempt);
        text += &if promoted.is_empty() {
            format!("mirror {mirror} has no topic to promote\n")
        } else if outcome.is_err() {
            String::new()
        } else if findings.iter().any(MirrorFinding::is_write_denied) {
            "producers can write here now, except those that the ACLs below deny\n".to_owned()
        } else {
            "producers can write here now\n".to_owned()
        };
        text + &found.human()
    })?;
    outcome
}

/// Whether a command has promoted any topic itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    Repeated,
}

/// Returns a line for each degree to which the `promoted` topics are known to be complete.
fn describe_topics(
    promoted: &[String],
    with_gaps: &[String],
    findings: &[MirrorFinding],
    attempt: Attempt,
) -> String {
    let differs = |topic: &str| {
        findings.iter().any(|it| {
            it.verdict == FindingVerdict::Differs && it.restricted_to(|name| name == topic).is_some()
        })
    };
    let mut unknown = findings.iter().filter(|it| it.verdict == FindingVerdict::Unknown);
    let is_not_compared = |topic: &String| unknown.clone().any(|it| it.topics.contains(topic));
    let (with_differences, whole): (Vec<_>, Vec<_>) = promoted.iter().partition(|topic| differs(topic));
    let (with_gaps, whole): (Vec<_>, Vec<_>) = whole.into_iter().partition(|topic| with_gaps.contains(topic));
    let (not_compared, whole): (Vec<_>, Vec<_>) =
        whole.into_iter().partition(|topic| attempt == Attempt::First && is_not_compared(topic));
    let completeness = if findings.iter().any(MirrorFinding::is_missing_schema) {
        "without some of the source's schemas"
    } else if findings.iter().any(MirrorFinding::is_uncopied_registry) {
        "with all records, but this mirror copies no schemas"
    } else {
        "with nothing missing"
    };
    let whole_title = match attempt {
        Attempt::First => format!("promoted {completeness}"),
        Attempt::Repeated if unknown.next().is_some() => "promoted before".to_owned(),
        Attempt::Repeated => format!("already promoted {completeness}"),
    };
    let groups = [
        (whole_title.as_str(), whole),
        ("promoted, but not compared with the source now", not_compared),
        ("promoted without old records that one of the clusters has deleted", with_gaps),
        ("promoted, and no longer like the source", with_differences),
    ];
    let mut text = String::new();
    for (title, topics) in groups.iter().filter(|(_, topics)| !topics.is_empty()) {
        text += &format!("{title}: {}\n", format_name_list(topics));
    }
    text
}

/// Checks a command that has nothing new to promote. Fails if the clusters differ, or if the current stage is empty.
fn check_retry(
    scope: &MirrorScope,
    status: &MirrorStatus,
    findings: &[MirrorFinding],
) -> Result<(), CliError> {
    let is_whole_mirror = scope.topics.is_empty();
    if findings.iter().any(|it| it.verdict == FindingVerdict::Differs) {
        let advice =
            if is_whole_mirror { "name topics to check only those" } else { "resolve the differences above" };
        return Err(CliError::new(format!("nothing new is promoted, and the clusters differ\n  {advice}")));
    }
    // `check_has_topics` reports a mirror without any topics.
    if is_whole_mirror && !status.topics.is_empty() {
        findings::check_stage_has_topics(status, "nothing new is promoted")
    } else {
        Ok(())
    }
}

/// Fails if a decision has come up during the promotion, or if it has added topics while earlier ones differ.
fn check_outcome(
    args: &PromoteArgs,
    before: &MirrorStatus,
    promoted: &[String],
    findings: &[MirrorFinding],
) -> Result<(), CliError> {
    let undecided = args.accepted.undecided(before, findings);
    if !undecided.is_empty() {
        return Err(CliError::new(format!(
            "the topics are promoted, but differences appeared meanwhile{}",
            decisions::list(&undecided)
        )));
    }
    check_earlier_topics(before, promoted, findings, "are now")
}

/// Fails if `promoted` adds topics while those that were writable `before` differ.
fn check_earlier_topics(
    before: &MirrorStatus,
    promoted: &[String],
    findings: &[MirrorFinding],
    verb: &str,
) -> Result<(), CliError> {
    let mut earlier =
        Vec::from_iter(before.topics.iter().filter(|it| it.phase.is_writable()).map(|it| &it.name));
    let added = Vec::from_iter(promoted.iter().filter(|name| !earlier.contains(name)));
    earlier.retain(|name| {
        findings.iter().any(|it| it.verdict == FindingVerdict::Differs && it.topics.contains(name))
    });
    if added.is_empty() || earlier.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "the clusters differ in topics that were already writable: {}\n  these topics {verb} promoted and writable: \
         {}\n  `highwater mirror promote {} TOPIC...` checks only the topics that you name",
        format_name_list(&earlier),
        format_name_list(&added),
        before.name
    )))
}

async fn attempts(
    client: &Client,
    args: &PromoteArgs,
    scope: &MirrorScope,
    before: &MirrorStatus,
) -> Result<Vec<String>, CliError> {
    let command = MirrorControlRequest::Promote { scope: scope.clone(), fence_source: args.fence };
    let started = Instant::now();
    let mut rarely = ReportBackoff::new();
    let mut is_decided = before.topics.iter().all(|topic| topic.phase.is_writable());
    loop {
        if !is_decided {
            let status = controller::compared(client, "promote", scope).await?;
            args.accepted.check(&status)?;
            is_decided = status.sync_failure.is_none();
        }
        let waits = match controller::send_scoped(client, "promote", scope, &command).await? {
            MirrorControlReply::Promoted(topics) => return Ok(topics),
            MirrorControlReply::Waiting(waits) => first_few(&waits),
            _ => return Err(controller::unexpected()),
        };
        let waited = span(i64::try_from(started.elapsed().as_millis()).unwrap_or(i64::MAX));
        if started.elapsed() >= args.timeout {
            return Err(CliError::new(format!(
                "nothing is promoted after {waited}, because:{waits}\n{}\nif the source is gone for good, \
                 `highwater mirror failover {}` does not wait",
                if_abandoned(args.fence),
                [std::slice::from_ref(&scope.mirror), scope.topics.as_slice()].concat().join(" ")
            )));
        }
        if rarely.is_due(started.elapsed()) {
            note(format!("waiting for {waited}:{waits}\n{}", if_abandoned(args.fence)));
        }
        sleep(PAUSE).await;
    }
}

fn first_few(waits: &[String]) -> String {
    let mut text: String = waits.iter().take(WAITS_MAX).map(|wait| format!("\n  {wait}")).collect();
    if waits.len() > WAITS_MAX {
        text += "\n  and more: `highwater mirror status --partitions` shows all";
    }
    text
}

fn if_abandoned(is_fenced: bool) -> String {
    let fence =
        if is_fenced { "; the ACL that denies writes stays at the source until you remove it" } else { "" };
    format!(
        "without this command the promotion lapses in {} s, and the copy goes on{fence}",
        PROMOTION_IDLE_TIMEOUT.as_secs()
    )
}
