//! Reports the records, subjects and ACLs that an operator may expect of a restore, and how to get them.

use super::report::Outcome;
use highwater_command_support::waiting::format_name_list;
use highwater_core::config::REMOTE_STORAGE;
use highwater_core::coordinator::schemas::HELPER_SUBJECT_PREFIX;
use highwater_core::metadata::{ConfigResource, Record};
use highwater_core::security::{Acl, PatternType};
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_operations::client::Client;
use highwater_operations::offsets::{self, PartitionName};
use highwater_registry_client::{Deleted, Registry};
use highwater_tier::names::topic_prefix;
use highwater_tier::restore::command::{
    LogQueryError, PartitionRange, RestoreParams, Selection, TopicPresence,
};
use highwater_tier::restore::{AclChanges, BranchAhead, ReplacedTopic, RestorePlan};

const KEEP_RECORDS: &str = "--set retention.ms=-1 --set retention.bytes=-1";

/// Returns the flags that select the time `at` for the branch and topic of `selection`.
fn format_flags(selection: &Selection, at: Timestamp) -> String {
    let mut flags = vec![format!("--at {}", datetime::format(at))];
    if !selection.other_branches.is_empty() {
        flags.push(format!("--branch {}", selection.branch));
    }
    flags.extend(selection.topic_id.map(|id| format!("--topic-id {id}")));
    flags.join(" ")
}

/// Returns the time that advice names for a backup. Its exact time would omit the earlier records that were uploaded
/// after the backup.
const fn just_after(backup_time: Timestamp) -> Timestamp {
    Timestamp(backup_time.0.saturating_add(1))
}

/// Returns what a further attempt needs after a completed restore.
const fn retry_requirement(selection: &Selection) -> &'static str {
    if selection.topic_id.is_some() { "a free name (--as NEW)" } else { "nodes with empty data directories" }
}

/// Names the flags that bring back the restored records which retention is about to delete.
pub(super) fn note_on_expiring_records(selection: &Selection, plan: &RestorePlan) -> Option<String> {
    let payload = &plan.restoration;
    let at =
        selection.point.as_ref().map_or(just_after(selection.selected.backup.name.time), |point| point.at);
    payload.topics.iter().any(|topic| payload.conditions.has_expired_records(topic)).then(|| {
        format!(
            "Later backups will lack the expired records, so a restore that keeps them needs `{} {KEEP_RECORDS}`, and {}.",
            format_flags(selection, at),
            retry_requirement(selection)
        )
    })
}

/// Names the retention limits that a restored topic does not keep.
pub(super) fn note_on_lifted_retention(plan: &RestorePlan) -> Option<String> {
    let name = &plan.restoration.topics.first()?.name;
    let limit = plan.lifted_retention.first()?;
    let settings = Vec::from_iter(plan.lifted_retention.iter().map(|setting| format!("{setting}=-1")));
    Some(format!(
        "Warning: {name} comes back with {}, because the original's retention would delete restored records at once. \
         To limit its growth again, run `highwater topic alter {name} -c {limit}=VALUE`.",
        settings.join(" and ")
    ))
}

/// Names the topics that are downloaded on request, but keep the tiering that they have in the backup.
pub(super) fn note_on_tiering(
    params: &RestoreParams,
    selection: &Selection,
    plan: &RestorePlan,
) -> Option<String> {
    if !params.download_all || params.settings.iter().any(|(name, _)| name == REMOTE_STORAGE) {
        return None;
    }
    let default_policy = plan.restoration.conditions.old_defaults.get("log.cleanup.policy");
    let tiered = plan.restoration.topics.iter().filter(|topic| {
        // A compacted topic keeps all records on the disks, whatever this setting says.
        let policy = topic.settings.get("cleanup.policy").or(default_policy);
        !policy.is_some_and(|policy| policy.contains("compact"))
            && topic
                .settings
                .get(REMOTE_STORAGE)
                .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    });
    let tiered = Vec::from_iter(tiered.map(|topic| topic.name.clone()));
    (!tiered.is_empty()).then(|| {
        format!(
            "These topics are downloaded, but keep the backup's {REMOTE_STORAGE}=true, which an earlier restore may have \
             set: {}. A restore with `--set {REMOTE_STORAGE}=false` turns tiering off, as compaction requires. It needs {}.",
            format_name_list(&tiered),
            retry_requirement(selection)
        )
    })
}

/// Returns the warnings on expired records, later uploads, deleted subjects and changed ACLs.
pub(super) fn notes_on_omissions(selection: &Selection, plan: &RestorePlan) -> Vec<String> {
    let mut notes = notes_on_acls(plan, selection.presence);
    notes.extend(notes_on_users(&plan.acl_changes));
    notes.extend(plan.acl_changes.unreadable_backups.iter().map(|reason| {
        format!(
            "Warning: later changes of access may be missing, so review the ACLs and passwords: {reason}."
        )
    }));
    notes.extend(note_on_gaps(selection, plan));
    notes.extend(notes_on_uploads(plan));
    notes.extend(notes_on_lost_metadata(plan));
    if !plan.deleted_subjects.is_empty() {
        notes.push(format!(
            "Warning: these subjects of the original were deleted, and the restore does not undelete them: {}. If \
             producers need them, run `highwater schema register SUBJECT FILE`, or restore with an --at before their \
             deletion.",
            format_name_list(&plan.deleted_subjects)
        ));
    }
    if !plan.schema_topics.is_empty() {
        notes.push(format!(
            "Records use schemas of other topics' subjects. With ACLs, consumers also need `describe` on these \
             topics: {}.",
            Vec::from_iter(plan.schema_topics.iter().cloned()).join(", ")
        ));
    }
    notes.extend(note_on_relocated_versions(plan));
    notes.extend(note_on_replaced_topic(plan));
    notes.extend(note_on_disabled_backups(plan));
    notes.extend(plan.branches_ahead.iter().map(note_on_branch_ahead));
    let requirement = retry_requirement(selection);
    for expired in &plan.expired_records {
        notes.push(format!(
            "Warning: an earlier backup has records of these topics that have since expired or were trimmed: {}. A restore \
             with `{} {KEEP_RECORDS}` includes them, but no later writes. It needs {requirement}.",
            format_name_list(&expired.topics),
            format_flags(selection, just_after(expired.backup.time))
        ));
    }
    notes
}

/// Warns of records whose topic or schema the backup lacks.
fn notes_on_lost_metadata(plan: &RestorePlan) -> Vec<String> {
    let mut notes = Vec::new();
    if !plan.unsaved_topics.is_empty() {
        let topics = plan.unsaved_topics.iter().map(|id| format!("id {id} in {}", topic_prefix(*id)));
        notes.push(format!(
            "Warning: the store has records of topics that were created after the last backup: {}. No backup has \
             their names, settings or ACLs, so they do not come back. If the old cluster can still run, \
             `highwater backup now` there saves them before a restore.",
            format_name_list(&Vec::from_iter(topics))
        ));
    }
    if plan.has_damaged_schemas() {
        notes.push(
            "Warning: the backup has lost schemas. Unless the registry has them, records that use their ids cannot be \
             decoded, or decode wrongly once another schema has the id. `highwater schema import` adds them from \
             another registry."
                .to_owned(),
        );
    }
    notes
}

/// Names the topics whose uploads were paused in the backup.
fn notes_on_uploads(plan: &RestorePlan) -> Vec<String> {
    let mut notes = Vec::new();
    if !plan.resumed_uploads.is_empty() {
        notes.push(format!(
            "Uploads of these tiered topics were paused before the move to another store, and now resume: {}.",
            format_name_list(&plan.resumed_uploads)
        ));
    }
    let paused = plan.paused_uploads();
    if !paused.is_empty() {
        notes.push(format!(
            "Warning: uploads of these topics stay paused, so their new records are not backed up: {}. \
             `highwater topic alter TOPIC -c remote.log.copy.disable=false` resumes them.",
            format_name_list(&paused)
        ));
    }
    notes
}

/// Warns that tiered partitions keep the marks of lost records, which consumers do not pass.
fn note_on_gaps(selection: &Selection, plan: &RestorePlan) -> Option<String> {
    let has_tiered_gap = plan
        .partitions
        .iter()
        .any(|end| !end.gaps.is_empty() && end.restored.is_some_and(|it| it.is_tiered()));
    has_tiered_gap.then(|| {
        format!(
            "Warning: consumers of a tiered topic stop at lost records until you reset their offsets beyond them. A \
             restore with `--download --skip-damaged` lets them read across the gaps. It needs {}.",
            retry_requirement(selection)
        )
    })
}

/// Names the versions of shared subjects whose ids resolve through helper subjects.
fn note_on_relocated_versions(plan: &RestorePlan) -> Option<String> {
    let versions = Vec::from_iter(
        plan.relocated_versions
            .iter()
            .map(|version| format!("version {} of {} (id {})", version.number, version.subject, version.id)),
    );
    (!versions.is_empty()).then(|| {
        format!(
            "These schemas conflict with the cluster's versions of their subjects, which stay unchanged: {}. Their ids, \
             and the restored references to them, resolve through the subjects {HELPER_SUBJECT_PREFIX}ID. Do not delete \
             those permanently. With ACLs, consumers need `describe` on topics of those names.",
            format_name_list(&versions)
        )
    })
}

/// Says how to copy the last topic of the restored name, and which of its records are new.
fn note_on_replaced_topic(plan: &RestorePlan) -> Option<String> {
    let ReplacedTopic { id, last_backup, restored_ends } = plan.replaced_topic.as_ref()?;
    let note = format!(
        "Warning: this restore omits the records that were written to the last topic of this name, such as an \
         earlier restore's. Until that topic's backup expires, a restore of that name with \
         `--at {} --topic-id {id} --as NEW` copies it.",
        datetime::format(last_backup.time)
    );
    if restored_ends.is_empty() {
        return Some(note);
    }
    let ends = restored_ends.iter().enumerate();
    let flags = Vec::from_iter(ends.map(|(index, end)| format!("`--partition {index} --from {}`", end.0)));
    Some(format!(
        "{note} Loading the whole copy would duplicate restored records. To dump only the records written after the \
         earlier restore, run `highwater consume NEW --isolation-level read_committed --json` with each of: {}. \
         Dump any further partitions entirely.",
        flags.join(", ")
    ))
}

fn note_on_branch_ahead(BranchAhead { branch, time, topics }: &BranchAhead) -> String {
    format!(
        "Warning: branch {branch} has topics or records that this restore may lack: {}. They are \
         deleted after highwater.tiering.delete.delay.ms (one day by default). Until then, `highwater restore URL \
         --branch {branch} --at {} --topic TOPIC --as NEW` copies a topic into the restored cluster. That branch's \
         group offsets do not come back, so set them with `highwater group reset-offsets` before consumers start.",
        topics.join(", "),
        datetime::format(*time)
    )
}

/// Warns if the restored settings turn backups off, which overrides the configuration files of the new nodes.
fn note_on_disabled_backups(plan: &RestorePlan) -> Option<String> {
    let turns_backups_off = |record: &Record| match record {
        Record::Config { resource: ConfigResource::BrokerDefault, name, value } => {
            name == "highwater.tiering.backup"
                && value.as_deref().is_some_and(|it| it.eq_ignore_ascii_case("false"))
        }
        _ => false,
    };
    plan.restoration.records.iter().any(turns_backups_off).then(|| {
        "Warning: backups were turned off in the old cluster, so this backup has the records of tiered topics only. \
         Earlier backups may have the others: `highwater backup list URL --all` shows the times for --at. Backups stay \
         off until you run `highwater config set highwater.tiering.backup=true`."
            .to_owned()
    })
}

pub(super) const SKIPPED_SCHEMAS: &str = "Warning: the topic's schemas were skipped. If its records carry schema ids, \
    consumers decode them with whichever schemas have those ids here, now or later. `highwater schema import` adds \
    the original ones.";

/// Lists `ranges` of `topic` with their first and last offsets.
pub(super) fn format_ranges(topic: &str, ranges: &[PartitionRange]) -> String {
    format_name_list(&Vec::from_iter(ranges.iter().map(|PartitionRange { index, offsets }| {
        format!("{topic}-{index} (offsets {} to {})", offsets.start.0, offsets.end.0 - 1)
    })))
}

/// Returns whether a copy lacks records of its live original that the request covers, or may cover.
pub(super) async fn lacks_requested_records(
    client: &Client,
    selection: &Selection,
    plan: &RestorePlan,
) -> bool {
    let Some(original) = &plan.restoration.protection.topic else { return false };
    if plan.original_query_error == Some(LogQueryError::LeaderUnavailable) {
        return true;
    }
    let Some(point) = &selection.point else { return !plan.uncopied.is_empty() };
    for range in &plan.uncopied {
        let index = i32::try_from(range.index).expect("a partition index fits an i32");
        let partition = PartitionName::new(&original.name, index);
        let after_time = Timestamp(point.at.0.saturating_add(1));
        let found = offsets::list(client, std::slice::from_ref(&partition), after_time).await;
        let first_later = found.ok().and_then(|found| found.get(&partition).copied());
        if first_later.is_none_or(|offset| offset > range.offsets.start.0) {
            return true;
        }
    }
    false
}

/// Names the records of a live original that a copy lacks. Without a live original, says where the saved records end.
pub(super) fn note_on_ends(
    params: &RestoreParams,
    selection: &Selection,
    plan: &RestorePlan,
    outcome: Outcome,
) -> Option<String> {
    let name = &plan.restoration.protection.topic.as_ref()?.name;
    if !plan.uncopied.is_empty() {
        let qualifier = if selection.point.is_some() { ", which may precede that time" } else { "" };
        return Some(format!(
            "Warning: the copy lacks {}{qualifier}. The original has these records, but they could not be uploaded. \
             `highwater backup now {name}` names the cause; afterwards, delete the copy and restore it again. If \
             transactions are always open, add --at with a time before that backup.",
            format_ranges(name, &plan.uncopied)
        ));
    }
    if plan.original_query_error.is_some() && !plan.may_lack_latest_records {
        return Some(format!(
            "Warning: the copy was not compared with the original, because this user may not describe {name}, or a \
             leader did not respond. An offline partition, an open transaction or paused uploads would leave records \
             out; `highwater topic describe {name}` shows the original's leaders and end offsets."
        ));
    }
    // The notes on cuts already explain those ends.
    if selection.presence == TopicPresence::Exists || selection.point.is_some() {
        return None;
    }
    let ends = plan.partitions.iter().map(|end| {
        format!(
            "offset {} of {name}-{}",
            end.saved.map_or(0, |pointer| pointer.end.0),
            end.partition.partition
        )
    });
    let later = if params.at.is_some() && !selection.is_newest {
        "A later backup may have further records"
    } else if outcome == Outcome::Rehearsed
        && selection.presence == TopicPresence::Unknown
        && !params.is_read_only
    {
        "If the topic still exists, a restore first uploads its later records. Otherwise they do not come back"
    } else {
        "Later records, if there were any, had not been uploaded and do not come back"
    };
    Some(format!("The backup ends before {}. {later}.", format_name_list(&Vec::from_iter(ends))))
}

/// Names the restored topic's subjects whose versions differ from the backup's. A restore neither deletes nor
/// undeletes versions of a live subject, because it cannot tell the leftovers of an earlier attempt from versions in use.
pub(super) async fn notes_on_versions(client: &Client, plan: &RestorePlan) -> Vec<String> {
    let registry = Registry::of_cluster(client.clone());
    let mut notes = Vec::new();
    for (subject, saved) in plan.live_versions.iter() {
        match registry.versions(subject, Deleted::Hidden).await {
            Ok(live) => {
                notes.extend(note_on_newer_versions(subject, saved, &live));
                notes.extend(note_on_deleted_versions(subject, saved, &live));
            }
            Err(error) => {
                notes.push(format!("Warning: the versions of {subject} could not be checked: {error}"));
            }
        }
    }
    notes
}

fn note_on_newer_versions(subject: &str, saved: &[i32], live: &[i32]) -> Option<String> {
    let newer = live.iter().filter(|number| Some(*number) > saved.last());
    let commands =
        Vec::from_iter(newer.map(|number| format!("`highwater schema delete {subject} {number}`")));
    (!commands.is_empty()).then(|| {
        format!(
            "Warning: {subject} keeps newer versions than the restored ones, and producers may use the latest. If they \
             are unwanted, run {}. Check the restored topic first, because a later restore does not undelete them \
             while the subject has a live version.",
            commands.join(", ")
        )
    })
}

fn note_on_deleted_versions(subject: &str, saved: &[i32], live: &[i32]) -> Option<String> {
    let deleted = saved.iter().filter(|number| !live.contains(number));
    let commands = Vec::from_iter(
        deleted.map(|number| format!("`highwater schema register {subject} --from-version {number}`")),
    );
    (!commands.is_empty()).then(|| {
        format!(
            "Warning: versions of {subject} that are live in the backup stay deleted. If producers need one, register it \
             again, which makes it the latest version: {}.",
            commands.join(", ")
        )
    })
}

/// Names the restored topic's subjects that already existed, and keep another compatibility level than the backup's.
pub(super) async fn notes_on_levels(client: &Client, plan: &RestorePlan) -> Vec<String> {
    let registry = Registry::of_cluster(client.clone());
    let mut notes = Vec::new();
    for (subject, &saved) in plan.subject_levels.iter() {
        let current = match registry.level(subject).await {
            Ok(level) => level.name(),
            Err(error) => {
                notes.push(format!(
                    "Warning: the compatibility level of {subject} could not be checked: {error}"
                ));
                continue;
            }
        };
        let saved = saved.name();
        if current != saved {
            notes.push(format!(
                "Warning: the compatibility level of {subject} stays {current}, but is {saved} in the backup. \
                 `highwater schema level {subject} --set LEVEL` changes it."
            ));
        }
    }
    notes
}

fn notes_on_users(changes: &AclChanges) -> Vec<String> {
    let mut changed_users = changes.outdated_users.clone();
    changed_users.retain(|user| !changes.removed_users.contains(user));
    let groups = [
        (
            &changes.revoked_users,
            "Warning: these users were removed or got new passwords before the next backup, perhaps before that time, \
             so the restore includes those changes; `highwater user add` sets a password",
        ),
        (
            &changed_users,
            "Warning: unless the new cluster already has them, these users get passwords that may differ from those in \
             a branch's newest backup; `highwater user add NAME --replace --password-stdin` sets a password",
        ),
        (
            &changes.removed_users,
            "Warning: these users return, although a branch's newest backup no longer has them; \
             `highwater user remove` revokes them again",
        ),
    ];
    let groups = groups.into_iter().filter(|(users, _)| !users.is_empty());
    groups.map(|(users, text)| format!("{text}: {}.", users.join(", "))).collect()
}

/// Formats `acl` as it applies after the restore. A renamed topic receives its original's ACLs under its own name.
fn format_restored_acl(plan: &RestorePlan, acl: &Acl) -> String {
    match (&plan.restoration.protection.topic, plan.restoration.topics.first()) {
        (Some(original), Some(restored)) if original.name != restored.name => {
            Acl { pattern: PatternType::Literal, name: restored.name.clone(), ..acl.clone() }.to_string()
        }
        _ => acl.to_string(),
    }
}

fn notes_on_acls(plan: &RestorePlan, presence: TopicPresence) -> Vec<String> {
    let changes = &plan.acl_changes;
    let earlier = if presence == TopicPresence::Deleted {
        "These denials were removed before the topic was deleted, and return unless you give --skip-removed-denials; \
         `highwater acl remove` lifts them"
    } else {
        "Warning: only earlier backups of the topic have these denials. They are restored only if the topic is known to \
         be deleted; `highwater acl deny` adds them"
    };
    let groups = [
        (
            &changes.later_denials,
            "These denials of the next backup may be older than that time, and are restored too; `highwater acl remove` \
             lifts them",
        ),
        (
            &changes.revoked_grants,
            "Warning: the next backup no longer has these grants, so they may have been revoked before that time; \
             `highwater acl remove` revokes them again",
        ),
        (
            &changes.omitted_grants,
            "The original has since lost these grants, so they do not return; `highwater acl allow` adds them",
        ),
        (&changes.earlier_denials, earlier),
        (
            &changes.protective_grants,
            "The restore counts these grants of other backups as its own, because their resources would otherwise be \
             open to everyone; `highwater acl remove` revokes them",
        ),
        (
            &changes.missing_grants,
            "Warning: the restore lacks these grants of a branch's newest backup, so with \
             allow.everyone.if.no.acl.found=true their resources are open to everyone; `highwater acl allow` adds them",
        ),
        (
            &changes.returning_grants,
            "Warning: these grants of the original had been removed from the restored name; `highwater acl remove` \
             revokes them there again",
        ),
        (
            &changes.missing_denials,
            "Warning: the restore lacks these denials of a branch's newest backup; `highwater acl deny` adds them",
        ),
        (
            &changes.outdated_grants,
            "Warning: these grants return, although a branch's newest backup no longer has them; \
             `highwater acl remove` revokes them again",
        ),
    ];
    let groups = groups.into_iter().filter(|(acls, _)| !acls.is_empty());
    groups
        .map(|(acls, text)| {
            format!(
                "{text}: {}.",
                Vec::from_iter(acls.iter().map(|acl| format_restored_acl(plan, acl))).join(", ")
            )
        })
        .collect()
}

/// Returns the notes that replace the controller's in a dry run.
pub(super) fn notes_on_dry_run(plan: &RestorePlan) -> Vec<String> {
    let payload = &plan.restoration;
    let expiring = payload.topics.iter().filter(|topic| payload.conditions.has_expired_records(topic));
    let expiring = Vec::from_iter(expiring.map(|topic| topic.name.clone()));
    let mut notes = Vec::new();
    if !expiring.is_empty() {
        notes.push(format!(
            "Warning: these topics have records beyond their retention: {}. To keep them, restore with {KEEP_RECORDS}.",
            format_name_list(&expiring)
        ));
    }
    notes.push(
        "A dry run checks no cluster. The restore may still refuse because of the cluster's topics, schemas, ACLs or \
         settings.".to_owned(),
    );
    notes
}
