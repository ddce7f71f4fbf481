//! `highwater mirror delete`

use super::controller;
use super::findings::{FindingsReport, section};
use super::topic_deletion::{UNKNOWN_CONSUMERS, check_no_consumers};
use super::writable_partitions::{WritablePartition, writable_partitions};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::note;
use highwater_core::metadata::MirrorPhase;
use highwater_mirror::decision::Decision;
use highwater_mirror::deletion::DeletionImpact;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, format_findings};
use highwater_mirror::message::{DryRunRequest, MirrorControlReply, MirrorControlRequest, MirrorScope};
use highwater_mirror::plan::{
    DELETED_TOPICS_PREFIX, HISTORY_SAVED_PREFIX, format_name_list, still_copying_rejection, unfence_command,
};
use highwater_mirror::saved_offsets::SAVED_GROUPS_PREFIX;
use highwater_mirror::selection::MirrorSelection;
use highwater_mirror::status::{MirrorDetails, MirrorStatus};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::random::random;
use serde::Serialize;

const LOST_OFFSETS_PREFIX: &str = "These groups work here, and lose their offsets in the deleted topics: ";
const SCHEMAS_STAY: &str = "Schemas stay, including the versions that were registered here. After a rollback, \
    `highwater schema delete SUBJECT VERSION --permanent` removes a trial's version, unless records still need it.";
const NO_COPY_DELETED: &str = "--delete-topics finds no copy to delete; a promoted topic stays until `highwater topic \
    delete TOPIC` here";
const UNKNOWN_HISTORY: &str = "The controller does not say whether it saves the source's history. That needs level 8 \
    in `highwater cluster features`.";

/// Flags of `highwater mirror delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror delete old
      deletes the mirror after `promote` or `failover`, and keeps the topics
  highwater mirror delete old --delete-topics --execute
      deletes the mirror and the topics that have not been promoted

Nothing changes at the source.")]
pub(in crate::cli) struct DeleteArgs {
    /// Name of the mirror
    name: String,
    /// Also delete the copied topics that have not been promoted (made writable), including their records. Takes effect
    /// only with --execute
    #[arg(long)]
    delete_topics: bool,
    /// With --delete-topics, carry out the deletion. Without this flag, --delete-topics only lists the topics
    #[arg(long, requires = "delete_topics", conflicts_with = "dry_run")]
    execute: bool,
    /// Delete the mirror even if groups still consume at the source, writable topics have uncopied records there, the
    /// source has revoked an administrator or cannot be read after a promotion, or --delete-topics would delete topics that consumers are reading or records
    /// that the source no longer has
    #[arg(long)]
    force: bool,
    /// Delete the source's last mirror although grants that the source has revoked or denied stay in force on this cluster
    #[arg(long)]
    keep_revoked_grants: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Deleted {
    mirror: String,
    existed: bool,
    /// Whether this is only a preview.
    dry_run: bool,
    deleted_topics: Vec<String>,
    kept_topics: Vec<String>,
    /// The findings of the final comparison.
    #[serde(flatten)]
    found: FindingsReport,
}

/// Deletes a mirror. One that does not exist is no error, so that the command can be repeated.
pub(super) fn run(args: &DeleteArgs, output: Output) -> Result<(), CliError> {
    let deleted = args.connect.run(|client| async move { delete(&client, args).await })?;
    output.print(&deleted, human)?;
    if args.dry_run.is_set() {
        note("nothing has changed, because of --dry-run");
    } else if deleted.dry_run {
        note("nothing is deleted yet; --execute does it");
    }
    Ok(())
}

async fn delete(client: &Client, args: &DeleteArgs) -> Result<Deleted, CliError> {
    let all = controller::all(client).await?;
    let scope = MirrorScope { mirror: args.name.clone(), topics: Vec::new() };
    let known = find_mirror(&all, &scope)?;
    let should_compare =
        known.is_some_and(|it| !it.topics.is_empty() && (args.delete_topics || it.copies().is_empty()));
    // A comparison also copies the last offsets of groups, and may create copies.
    let mut compared =
        if should_compare { Some(controller::compared(client, "delete", &scope).await?) } else { None };
    let mut deleted = Deleted::planned(args, compared.as_ref().or(known));
    let is_refused = !deleted.deleted_topics.is_empty() && !args.delete_topics;
    if is_refused && deleted.dry_run {
        let topics = format_name_list(&deleted.deleted_topics);
        return Err(CliError::new(still_copying_rejection(&args.name, &topics)));
    }
    let mut impact = DeletionImpact::default();
    if !is_refused && let Some(status) = &mut compared {
        impact = check_impact(client, args, status, &deleted.deleted_topics, &all).await?;
        deleted.report_impact(args, status, &impact);
        deleted.found.notes.extend(kept_records_note(client, status, &impact).await);
    }
    // A new comparison could give an empty mirror a copy, so its last periodic one must suffice.
    if !args.force
        && let Some(empty) = known.filter(|it| it.topics.is_empty())
    {
        check_losses(client, args, empty, &impact, &all).await?;
    }
    let notes = send_deletion(client, args, &deleted).await?;
    deleted.found.notes.extend(notes);
    if let Some(status) = compared.as_ref().or(known) {
        let notes = blocked_client_notes(status, &deleted);
        deleted.found.notes.extend(notes);
    }
    let notes = &mut deleted.found.notes;
    if !deleted.kept_topics.is_empty() {
        let stranded = compared.and_then(|status| stranded_groups_note(&status, &impact, &all, notes));
        notes.extend(stranded);
    }
    drop_superseded_loss(notes);
    if args.delete_topics && deleted.deleted_topics.is_empty() && deleted.kept_topics.is_empty() {
        note(NO_COPY_DELETED);
    }
    if known.is_some_and(|status| status.mirror.schemas_url.is_some()) {
        notes.push(SCHEMAS_STAY.to_owned());
    }
    Ok(deleted)
}

/// Returns the mirror of `scope`. If it does not exist, prints a hint at what the operator may have meant.
fn find_mirror<'a>(
    all: &'a [MirrorStatus],
    scope: &MirrorScope,
) -> Result<Option<&'a MirrorStatus>, CliError> {
    if let Some(known) = all.iter().find(|mirror| mirror.name == scope.mirror) {
        return Ok(Some(known));
    }
    if let Some(error) = controller::topic_as_mirror_error(all, "delete", scope) {
        return Err(error);
    }
    if all.is_empty() {
        note("this cluster has no mirrors; -b HOST:PORT names the cluster that has the copy");
    } else {
        let names = Vec::from_iter(all.iter().map(|mirror| &mirror.name));
        note(format!("these mirrors exist, and are not deleted: {}", format_name_list(&names)));
    }
    Ok(None)
}

/// Returns what the deletion of a mirror and its `copies` affects. Fails if that needs `--force`.
async fn check_impact(
    client: &Client,
    args: &DeleteArgs,
    status: &mut MirrorStatus,
    copies: &[String],
    all: &[MirrorStatus],
) -> Result<DeletionImpact, CliError> {
    let impact = assess(client, status).await;
    if !copies.is_empty() {
        impact.retain_affected_groups(status);
    }
    if !args.force {
        check_losses(client, args, status, &impact, all).await?;
    }
    if !args.force
        && let Err(refusal) = check_no_consumers(client, copies).await
    {
        // Without either flag, the command only lists the topics, and succeeds as in earlier releases.
        if args.execute || args.dry_run.is_set() {
            return Err(refusal);
        }
        note(format!("with --execute, {refusal}"));
    }
    Ok(impact)
}

/// Has the controller carry out or preview the deletion, and returns its notes.
async fn send_deletion(
    client: &Client,
    args: &DeleteArgs,
    deleted: &Deleted,
) -> Result<Vec<String>, CliError> {
    if deleted.dry_run {
        // A controller of an earlier release rejects this request.
        let command = MirrorControlRequest::PreviewDeletion(args.name.clone());
        let notes = controller::send(client, &command).await.and_then(controller::notes);
        return Ok(notes.unwrap_or_else(|_| vec![UNKNOWN_HISTORY.to_owned()]));
    }
    if !deleted.existed {
        return Ok(Vec::new());
    }
    let command = MirrorControlRequest::Delete { name: args.name.clone(), delete_topics: args.execute };
    let mut notes = controller::notes(controller::send(client, &command).await?)?;
    notes.retain(|note| !note.starts_with(DELETED_TOPICS_PREFIX));
    Ok(notes)
}

impl Deleted {
    /// Returns the result that `args` would have for the mirror with this `status`, without findings.
    fn planned(args: &DeleteArgs, status: Option<&MirrorStatus>) -> Self {
        let names = |is_writable: bool| {
            let topics = status.into_iter().flat_map(|mirror| &mirror.topics);
            topics.filter(|it| it.phase.is_writable() == is_writable).map(|it| it.name.clone()).collect()
        };
        Self {
            mirror: args.name.clone(),
            existed: status.is_some(),
            dry_run: args.dry_run.is_set() || (args.delete_topics && !args.execute),
            deleted_topics: names(false),
            kept_topics: names(true),
            found: FindingsReport::default(),
        }
    }

    /// Adds the differences that outlive the mirror, and what is lost with the deleted copies.
    fn report_impact(&mut self, args: &DeleteArgs, status: &MirrorStatus, impact: &DeletionImpact) {
        if !self.kept_topics.is_empty() {
            self.found = remaining_findings(status, &self.deleted_topics);
        }
        self.found.notes.extend(only_copies_note(args, impact));
        if self.deleted_topics.is_empty() {
            return;
        }
        self.found.notes.push(UNKNOWN_CONSUMERS.to_owned());
        let lost = impact.lost_positions(&status.moved_groups);
        if !lost.is_empty() {
            self.found.notes.push(format!("{LOST_OFFSETS_PREFIX}{}.", format_name_list(&lost)));
        }
    }
}

/// Says where the source still blocks the clients of rolled-back topics, unless the notes of `deleted` already do. Also
/// names the fences of the topics whose producers may return to the source.
fn blocked_client_notes(status: &MirrorStatus, deleted: &Deleted) -> Vec<String> {
    let is_deleted = |topic: &str| deleted.deleted_topics.iter().any(|it| it == topic);
    let is_rolled_back = |topic: &str| deleted.kept_topics.is_empty() || is_deleted(topic);
    let should_report_fence = |topic: &str| deleted.deleted_topics.is_empty() || is_deleted(topic);
    let (fences, others): (Vec<_>, Vec<_>) = status
        .findings()
        .iter()
        .filter_map(|finding| {
            finding.restricted_to(|topic| {
                if finding.is_source_fenced() { should_report_fence(topic) } else { is_rolled_back(topic) }
            })
        })
        .partition(MirrorFinding::is_source_fenced);
    let fenced = Vec::from_iter(fences.iter().flat_map(|it| &it.topics).map(String::as_str));
    let command = unfence_command(&status.mirror, &fenced);
    let mut notes = Vec::new();
    if !fenced.is_empty() && !deleted.found.notes.iter().any(|note| note.contains(&command)) {
        notes.push(format!(
            "The source still denies all writes to {}. Where `promote --fence` did that and the producers return to \
             the source, remove its ACLs there: {command}.", format_name_list(&fenced)));
    }
    if others.iter().any(|it| !it.topics.is_empty() && it.decision() == Some(Decision::Acls)) {
        let note = "Access differs between the clusters. If the source blocks clients in order to move them, undo \
                    that there first, because a new mirror blocks them here, too.";
        notes.push(note.to_owned());
    }
    notes
}

/// Names the unmoved groups whose offsets no other mirror copies. Another mirror takes over only if the controller's
/// `notes` confirm that the history is saved.
fn stranded_groups_note(
    deleted: &MirrorStatus,
    impact: &DeletionImpact,
    all: &[MirrorStatus],
    notes: &[String],
) -> Option<String> {
    let mut groups = deleted.copied_groups.clone();
    if notes.iter().any(|note| note.starts_with(HISTORY_SAVED_PREFIX)) {
        let successors = siblings(deleted, all).filter(|it| !it.mirror.is_paused);
        for selection in
            successors.filter_map(|it| MirrorSelection::compile(&it.mirror, &it.details.options).ok())
        {
            groups.retain(|group| !selection.is_group_selected(group));
        }
    }
    let positions = impact.stranded_positions(&groups);
    let names = format_name_list(&positions);
    (!positions.is_empty())
        .then(|| format!("These groups have not moved, and their offsets no longer follow: {names}."))
}

/// Iterates over the other mirrors of the same source.
fn siblings<'a>(status: &'a MirrorStatus, all: &'a [MirrorStatus]) -> impl Iterator<Item = &'a MirrorStatus> {
    all.iter().filter(|it| it.name != status.name && it.mirror.cluster_id == status.mirror.cluster_id)
}

/// Refuses a deletion that needs `--force`. Lists every reason, because the flag overrides them all.
async fn check_losses(
    client: &Client,
    args: &DeleteArgs,
    status: &MirrorStatus,
    impact: &DeletionImpact,
    all: &[MirrorStatus],
) -> Result<(), CliError> {
    let mut reasons = Vec::new();
    if status.topics.iter().any(|topic| topic.phase.is_writable()) {
        reasons.extend(group_reasons(status)?);
        reasons.extend(late_records_reason(status));
        reasons.extend(not_compared_reason(status));
    }
    // These checks also cover the topics of earlier stages, so they apply even if this mirror has promoted nothing.
    reasons.extend(revoked_administrators_reason(status));
    if siblings(status, all).next().is_none() {
        reasons.extend(earlier_stages_reason(status));
    }
    let is_last_to_compare_acls = siblings(status, all).all(|it| !it.mirror.should_copy_rules);
    if is_last_to_compare_acls && !args.keep_revoked_grants {
        reasons.extend(revoked_access_reason(client, status).await?);
    }
    let has_only_writable_topics = !status.topics.is_empty() && status.copies().is_empty();
    reasons.extend((args.delete_topics && has_only_writable_topics).then(|| no_copies_reason(status)));
    // The copies alone do not fail a preview, which names them in a note.
    if !impact.only_copies.is_empty() && (args.execute || !reasons.is_empty()) {
        reasons.push(only_copies_reason(status, impact));
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "nothing is deleted\n  {}\n  --force deletes the mirror despite all of the above",
        reasons.join("\n  ")
    )))
}

/// Explains that `--delete-topics` does not roll back a promotion. A rollback needs the mirror, which checks the records.
fn no_copies_reason(status: &MirrorStatus) -> String {
    format!(
        "--delete-topics deletes only read-only copies, and all of these topics are writable: {}\n    \
         to keep them, leave out --delete-topics; to roll one back, start with `highwater topic delete TOPIC --dry-run`",
        format_name_list(&Vec::from_iter(status.topics.iter().map(|topic| &topic.name)))
    )
}

/// Names the writable topics that have records only at the source. After a failover, a lost source is no obstacle.
fn late_records_reason(status: &MirrorStatus) -> Option<String> {
    let late = status.topics.iter().filter(|it| {
        it.source_growth > 0
            && (matches!(it.phase, MirrorPhase::Promoted(_)) || status.sync_failure.is_none())
    });
    let late = Vec::from_iter(late.map(|topic| &topic.name));
    if late.is_empty() {
        return None;
    }
    Some(format!(
        "The source has records that came too late to be copied: {}\n    \
         `highwater mirror status {} --partitions` shows where the copy ended; stop the producers there and save \
         those records",
        format_name_list(&late),
        status.name
    ))
}

/// Names the administrators whom the source has revoked since the promotion. Nothing reports them after the deletion.
fn revoked_administrators_reason(status: &MirrorStatus) -> Option<String> {
    let mut findings = status.findings();
    findings.retain(MirrorFinding::is_revoked_administrator);
    let causes = format_findings(&findings, |verdict| verdict == FindingVerdict::Differs);
    (!causes.is_empty()).then(|| causes.join("\n  "))
}

/// Names the access that only the source has revoked or denied. A controller of an earlier release reports none.
async fn revoked_access_reason(client: &Client, status: &MirrorStatus) -> Result<Option<String>, CliError> {
    let causes = controller::dry_run_notes(client, DryRunRequest::RevokedAccess(status.name.clone())).await?;
    let causes = section("access that only the source has ended", &causes).trim_end().replace('\n', "\n    ");
    Ok((!causes.is_empty()).then(|| {
        format!("End this access here if its users have left, or keep it with --keep-revoked-grants.{causes}")
    }))
}

/// Names the topics of earlier stages that lack records of the source. Nothing reports them once the source has no mirror.
fn earlier_stages_reason(status: &MirrorStatus) -> Option<String> {
    let mut findings = status.findings();
    findings.retain(|it| it.verdict == FindingVerdict::Differs && it.is_missing_records());
    let is_of_earlier_stage = |name: &str| status.topics.iter().all(|topic| topic.name != name);
    let causes = findings.iter().filter_map(|it| it.restricted_to(is_of_earlier_stage));
    let causes = Vec::from_iter(causes.map(|it| it.to_string()));
    (!causes.is_empty()).then(|| {
        format!(
            "This is the source's last mirror, and an earlier stage is incomplete:\n    {}",
            causes.join("\n    ")
        )
    })
}

/// Explains why records and commits that reached the source after a promotion cannot be ruled out.
fn not_compared_reason(status: &MirrorStatus) -> Option<String> {
    let causes = Vec::from_iter(status.promoted_comparison_failures().iter().map(MirrorFinding::to_string));
    (!causes.is_empty()).then(|| {
        format!(
            "The source may have received records or commits since the promotion:\n    {}\n    \
             repeat the command once the mirror can read the source, or add --force if the source is decommissioned",
            causes.join("\n    ")
        )
    })
}

/// A controller that saves offsets reports precisely which ones it cannot save.
fn drop_superseded_loss(notes: &mut Vec<String>) {
    if notes.iter().any(|note| note.starts_with(SAVED_GROUPS_PREFIX)) {
        notes.retain(|note| !note.starts_with(LOST_OFFSETS_PREFIX));
    }
}

/// Returns the findings that outlive the mirror and the `deleted` topics.
fn remaining_findings(status: &MirrorStatus, deleted: &[String]) -> FindingsReport {
    let is_kept = |topic: &str| !deleted.iter().any(|it| it == topic);
    let findings = status.findings().into_iter().filter_map(|finding| finding.restricted_to(is_kept));
    FindingsReport::of(&Vec::from_iter(findings.map(MirrorFinding::after_deletion)))
}

/// Asks the controller what the deletion of the mirror and its copies affects.
async fn assess(client: &Client, status: &MirrorStatus) -> DeletionImpact {
    if status.sync_failure.is_some() && status.copies().is_empty() {
        return DeletionImpact::default();
    }
    let topics = status.topics.iter().map(|topic| topic.name.clone()).collect();
    let impact = request_impact(client, &status.name, topics).await;
    // A controller of an earlier release rejects the request.
    impact.unwrap_or_else(|_| DeletionImpact::from_status(status))
}

/// Names the copied records of the topics that stay, if a readable source lacks them. Only a mirror can find them.
async fn kept_records_note(
    client: &Client,
    status: &MirrorStatus,
    impact: &DeletionImpact,
) -> Option<String> {
    let compared = status.topics.iter().filter(|topic| impact.has_compared_writable(&topic.name));
    let partitions = writable_partitions(client, &Vec::from_iter(compared.cloned()), impact).await;
    let ranges = Vec::from_iter(partitions.iter().filter_map(WritablePartition::describe_copied));
    (!ranges.is_empty()).then(|| {
        format!(
            "The source lacks these copied records or has not confirmed them, so a new copy may not bring them back \
             after `topic delete`: {}.",
            format_name_list(&ranges)
        )
    })
}

/// Has the controller compare `topics` with the source of `mirror`.
pub(super) async fn request_impact(
    client: &Client,
    mirror: &str,
    topics: Vec<String>,
) -> Result<DeletionImpact, CliError> {
    let command = MirrorControlRequest::AssessDeletion {
        name: mirror.to_owned(),
        topics,
        nonce: u64::from_le_bytes(random()?),
    };
    match controller::send(client, &command).await? {
        MirrorControlReply::DeletionImpact(impact) => Ok(*impact),
        _ => Err(controller::unexpected()),
    }
}

/// Warns of deleting what may be the only copy of records, in a preview or with `--force`.
fn only_copies_note(args: &DeleteArgs, impact: &DeletionImpact) -> Option<String> {
    if impact.only_copies.is_empty() {
        return None;
    }
    let loss = only_copies_text(&impact.only_copies);
    if args.force {
        return Some(loss);
    }
    Some(format!("{loss} {}, and --force deletes them anyway.", failover_advice(&args.name)))
}

/// Returns the [`loss_reason`] for read-only copies.
pub(super) fn only_copies_reason(status: &MirrorStatus, impact: &DeletionImpact) -> String {
    loss_reason(status, impact, &impact.only_copies, &failover_advice(&status.name))
}

/// Explains a refusal to delete `topics`, which may hold the only copy of records.
pub(super) fn loss_reason(
    status: &MirrorStatus,
    impact: &DeletionImpact,
    topics: &[String],
    advice: &str,
) -> String {
    let failure = status.sync_failure.as_ref().map(|it| &it.reason).or(impact.source_failure.as_ref());
    let failure = failure.map(|reason| format!("\n    The source cannot be read: {reason}"));
    format!("{}{}\n    {advice}", only_copies_text(topics), failure.unwrap_or_default())
}

fn failover_advice(mirror: &str) -> String {
    format!("`highwater mirror failover {mirror} TOPIC` keeps a copy")
}

pub(super) fn only_copies_text(topics: &[String]) -> String {
    format!("These copies may have records that the source no longer has: {}.", format_name_list(topics))
}

/// Explains why groups still need the mirror. Nothing copies their offsets after it is deleted.
fn group_reasons(status: &MirrorStatus) -> Result<Vec<String>, CliError> {
    if status.is_source_gone() {
        return Ok(Vec::new());
    }
    let MirrorDetails { active_groups, unsettled_groups, .. } = &status.details;
    let mut reasons = Vec::new();
    if !active_groups.is_empty() {
        reasons.push(format!(
            "These groups were last seen working at the source, and their offsets would no longer follow: {}\n    \
             move them first, or leave them out with `highwater mirror create {} --exclude-groups GROUP`",
            format_name_list(active_groups),
            status.name
        ));
    }
    if !unsettled_groups.is_empty() {
        let mut causes = format_findings(&status.findings(), FindingVerdict::blocks_promotion);
        let selection =
            MirrorSelection::compile(&status.mirror, &status.details.options).map_err(CliError::new)?;
        let overlooked =
            Vec::from_iter(unsettled_groups.iter().filter(|id| selection.is_group_unmatched(id)));
        if !overlooked.is_empty() {
            causes.push(format!(
                "--groups no longer matches {}. `highwater mirror create {}` with a wider --groups copies their offsets \
                 again, and with --exclude-groups keeps those here.",
                format_name_list(&overlooked),
                status.name
            ));
        }
        let causes = section("fix this first", &causes).trim_end().replace('\n', "\n    ");
        reasons.push(format!(
            "These groups may have wrong offsets here: {}{causes}",
            format_name_list(unsettled_groups)
        ));
    }
    Ok(reasons)
}

fn human(deleted: &Deleted) -> String {
    if !deleted.existed {
        return format!("mirror {} does not exist", deleted.mirror);
    }
    let done = if deleted.dry_run { "would be deleted" } else { "deleted" };
    let mut text = format!("mirror {} {done}\n", deleted.mirror);
    if !deleted.deleted_topics.is_empty() {
        text += &format!("topics {done}: {}\n", format_name_list(&deleted.deleted_topics));
    }
    if !deleted.kept_topics.is_empty() {
        text += &format!("topics that stay: {}\n", format_name_list(&deleted.kept_topics));
    }
    text + &deleted.found.human()
}
