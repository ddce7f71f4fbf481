//! The messages for the reasons why a restore stops.

use highwater_command_support::output::count;
use highwater_command_support::waiting::format_name_list;
use highwater_core::metadata::restoration::RESTORATION_BYTES_MAX;
use highwater_core::security::{Acl, Permission};
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_tier::history::{BackupWriter, Branch};
use highwater_tier::restore::ExpiredRecords;
use highwater_tier::restore::command::{
    BackupSearch, Candidate, CopyOrigin, ReceiptDifference, RestoreError, TopicPresence,
};
use std::fmt::Display;

const USE_NEW_NAME: &str = "--as NEW brings the topic back under another name";
const USE_OTHER_REGISTRY: &str = "if an id or a GUID conflicts, restore with --read-only into a cluster whose registry \
    is empty";
const USE_OTHER_SUBJECTS: &str = "choose unused subjects with --as NEW, or remove a subject of an earlier attempt with \
    `highwater schema delete SUBJECT --permanent`\n  \
    delete a subject only if no other topic uses its schema ids, or that topic's records can no longer be decoded";
const STOP_CLIENTS: &str = "if you have just deleted it, a client has created it again: stop its producers and \
    consumers, save any new records, and delete it again";
pub(super) const REPLACE_TOPIC: &str = "restore under another name with --as NEW, and delete the earlier copy only \
    after that has succeeded";
const RETRY_LOOKUP: &str =
    "run the command again when the registry is available and you may read that subject";
const REPAIR_OBJECTS: &str = "if this store is a copy, copy the objects from the original store again\n  \
    an earlier backup may be intact: `highwater backup list URL --all` shows the times for --at\n  \
    if the cluster's disks still have the records, `highwater backup now TOPIC --anew` uploads \
    them again; if --at still fails then, choose a time after that repair";
const EARLIER_RECORDS: &str = "--at cannot reach back before the first backup, even if that has older records\n  \
    for a topic that a restore has created, name its original with --topic\n  \
    for a clone or a replaced store, restore from the earlier store or a copy of it, with --read-only\n  \
    or restore with --topic TOPIC --as NEW and without --at, and dump the records up to the time with \
    `highwater consume NEW --until TIME --isolation-level read_committed --json`";
const START_EMPTY: &str = "to restore once more, start the nodes with empty data directories; before you empty them, \
    stop the clients and save their writes with `highwater backup now`; a clone made with --read-only also needs another, \
    unused store";

/// Returns the error that the command prints for `error`.
pub(super) fn describe(error: RestoreError) -> CliError {
    use RestoreError::*;
    match error {
        StoreRequest { action, url, reason } => {
            CliError::new(format!("{action} in {url} has failed: {reason}"))
        }
        PlanningFailed { url, error } => {
            CliError::new(format!("the backup in {url} cannot be read: {error}"))
        }
        CopyFailed { url, error } => refusal(format!("copying to {url} has failed: {error}")),
        UnusedStore { url } => CliError::new(format!(
            "no cluster has ever written to {url}, or its backups (metadata/) are missing\n  the URL has to be the old cluster's highwater.tiering.url, with its prefix"
        )),
        StoreMoved { url, moved } => refusal(format!(
            "{}, and {url} lacks everything written since\n  \
             restore from the new store; nodes that replace the cluster need its URL in highwater.tiering.url\n  \
             to use the old store anyway, `--at {}` restores the last backup before the move",
            super::source::describe_move(&moved.notice),
            datetime::format(moved.last_backup.time)
        )),
        NoBackup(search) => describe_search(&search),
        BeforeFirstBackup { branch, first } => refusal(format!(
            "at that time, a restore had just started branch {branch}, which had no backup yet\n  \
             use `--branch {branch} --at {}` for its first backup, or name an older branch with --branch",
            datetime::format(first)
        )),
        UnreadableBranch { unreadable, readable } => refusal(format!(
            "branch {unreadable} may fit this request, but none of its backups can be read\n  \
             put its objects back from a copy of the store, or choose another branch, such as --branch {readable}; \
             `highwater backup list` shows them"
        )),
        Ambiguous { topic, candidates, current_branch } => {
            describe_choice(topic.as_deref(), &candidates, current_branch)
        }
        MergedStores(writers) => describe_writers(&writers),
        SchemaConflicts(conflicts) => schema_refusal(&conflicts, USE_OTHER_REGISTRY),
        SchemaLookupFailed { subject, reason } => {
            schema_refusal(&[format!("{subject} cannot be read: {reason}")], RETRY_LOOKUP)
        }
        SubjectsTaken(conflicts) => schema_refusal(&conflicts, USE_OTHER_SUBJECTS),
        RegistryReadOnly { scope } => describe_read_only(&scope),
        ProtectionUnchecked => refusal(
            "the active controller's release cannot give the topic the ACLs of its original\n  \
             upgrade the nodes, or create the ACLs for the new name and add --allow-weaker-settings",
        ),
        UndecidedDenials(denials) => refusal(format!(
            "the topic or its name once had these denials, which were removed and would change who has access:{}\n  \
             if they were removed only to tear the topic down, add --restore-removed-denials\n  \
             if they were lifted on purpose, add --skip-removed-denials",
            indented(denials.iter())
        )),
        RevokedGrants { name, grants } => refusal(format!(
            "the topic would receive these grants of its original, although they were removed from {name}:{}\n  \
             if they were revoked on purpose, choose an unused name with --as NEW, or block them with `highwater acl deny`\n  \
             if the original is a copy in this cluster, you can also remove them from it, with `highwater acl remove`\n  \
             to grant them again, add --allow-weaker-settings",
            indented(grants.iter())
        )),
        RevokedAccess { acls, protections, users } => describe_revoked_access(&acls, &protections, &users),
        UncheckedAccess { reasons } => refusal(format!(
            "the restore may undo changes of access that only these later backups have:{}\n  \
             put the objects back from a copy of the store\n  \
             or keep the clients stopped, add --allow-weaker-settings, and then review `highwater acl list` and the \
             users' passwords",
            indented(reasons.iter())
        )),
        UnreadableBackups { reasons, readable } => refusal(format!(
            "{} damaged, and may have further records, topics or changes of access:{}\n  \
             put the objects back from a copy of the store, or restore the backup of {} with --skip-damaged",
            count(reasons.len() as u64, "newer backup is", "newer backups are"),
            indented(reasons.iter()),
            datetime::format(readable)
        )),
        DamagedObjects(damage) => refusal(format!(
            "{} damaged or missing:{}\n  \
             put them back, or continue without their records with --skip-damaged\n  \
             {REPAIR_OBJECTS}",
            count(damage.len() as u64, "object is", "objects are"),
            indented(damage.iter())
        )),
        DownloadedGaps(gaps) => refusal(format!(
            "the backup lacks records of partitions that the brokers download, and their \
             consumers would skip the gaps without an error:{}\n  --skip-damaged accepts that",
            indented(gaps.iter())
        )),
        TieredGaps(gaps) => refusal(format!(
            "the backup lacks records of partitions that an earlier restore downloaded. They would now become tiered, \
             and their consumers would stop at these gaps:{}\n  --download --skip-damaged lets consumers read across \
             the gaps; --skip-damaged alone accepts that they stop",
            indented(gaps.iter())
        )),
        RecordsDropped { selected, earlier } => refusal(format!(
            "the topic's last backup has none of its records, as happens when backups or tiering are turned off\n  \
             `--at {}` restores an earlier backup that has records\n  \
             `--at {}` restores the empty topic",
            datetime::format(earlier),
            datetime::format(selected)
        )),
        EmptyTopics(dropped) => describe_empty_topics(&dropped),
        LossDuringCopy(loss) => CliError::new(format!(
            "{}\n  if objects are missing because retention deleted them during the copy, run the command again",
            describe(*loss)
        )),
        VerificationFailed { objects } => CliError::new(format!(
            "{} damaged or missing\n  {REPAIR_OBJECTS}",
            count(objects as u64, "object is", "objects are")
        )),
        InvalidSettings { reason } => CliError::new(format!("a restore would refuse --set: {reason}")),
        AllRecordsExpired { topics } => CliError::new(format!(
            "all records of {} are older than the retention, and would be deleted at once\n  \
             keep them with --set retention.ms=-1, or accept that with --allow-expired-records",
            format_name_list(&topics)
        )),
        MetadataTooLarge { bytes } => CliError::new(format!(
            "the metadata of a restore can have {RESTORATION_BYTES_MAX} bytes, and these have {bytes}"
        )),
        NoStore { url } => CliError::new(format!(
            "this cluster has no object store\n  start every node with highwater.tiering.url={url}"
        )),
        NoOwnStore => CliError::new(
            "this cluster has no object store to copy into\n  \
             start every node with a highwater.tiering.url of its own, such as file:///mnt/staging",
        ),
        NoSeparateStore { url } => refusal(format!(
            "--read-only copies into a second store that belongs to this cluster, and {url} is the source or has another owner\n  \
             start the nodes with empty data directories and a highwater.tiering.url that no other cluster has used\n  \
             if an earlier attempt used {url}, keep that store: it has the records written since, and \
             `highwater restore {url} --topic TOPIC --as NEW --read-only` copies them after the restore"
        )),
        MarkerUnread { url } => CliError::new(format!(
            "this cluster cannot read an ownership marker in its store {url}\n  the log of its active controller says why"
        )),
        DifferentStore { cluster_url, url } => CliError::new(format!(
            "this cluster's store {cluster_url} has a different ownership marker than {url}\n  \
             to copy from that store into this cluster, add --read-only\n  \
             to replace the cluster that wrote it, start new, empty nodes with highwater.tiering.url={url}"
        )),
        CopyOfStore { cluster_url, url, is_topic } => describe_copy(&cluster_url, &url, is_topic),
        SourceIsOwnStore { url } => refusal(format!(
            "--read-only copies into a second store, and {url} is this cluster's own store\n  omit --read-only"
        )),
        OwnStoreUnreached { url } => refusal(format!(
            "{url} leads this command to a copy of the cluster's store, and not to the store that the nodes use\n  \
             run the command on a node's machine, or pass the nodes' store settings with --to-node-config"
        )),
        OfflineNodes(ids) => refusal(format!(
            "these nodes of the cluster do not run: {}\n  \
             start them, so that they get their share of the partitions; --force goes on without them",
            format_name_list(&Vec::from_iter(ids.iter().map(ToString::to_string)))
        )),
        OwnerRunning { cluster_id, url } => refusal(format!(
            "the cluster {cluster_id} still writes backups to {url}\n  \
             stop it first; --read-only copies from it, --dry-run rehearses beside it, \
             and --force takes the store away from it"
        )),
        TakenOver { cluster_id, url } => {
            refusal(format!("the cluster {cluster_id} has just taken {url} over"))
        }
        MarkerLost { url } => refusal(format!("{url} does not keep the ownership marker")),
        OwnBackups { url } => CliError::new(format!(
            "this cluster has written the backups in {url}, and only an empty one can take them\n  \
             --topic NAME brings back one topic; to go back in time, start the nodes with empty data directories"
        )),
        ClusterRestoredDifferently(difference) => {
            describe_difference("this cluster was already restored", difference, START_EMPTY)
        }
        TopicRestoredDifferently(difference) => {
            describe_difference("a topic of this name was already restored", difference, REPLACE_TOPIC)
        }
        NotOwner { url } => CliError::new(format!(
            "{url} belongs to another cluster, or this one has not finished its restore\n  \
             if another cluster has taken the store from this one, `highwater backup reclaim` takes it back\n  \
             without --topic this one takes the whole backup; --read-only copies a topic into a cluster with its own store"
        )),
        NoLease { fault } => refusal(format!(
            "this cluster does not hold the lease on its store\n  {}",
            fault.as_deref().unwrap_or("`highwater backup reclaim` shows who does")
        )),
        NameTaken { name } => {
            refusal(format!("the cluster has a topic {name}\n  {USE_NEW_NAME}\n  {STOP_CLIENTS}"))
        }
        StaleCopy { name, restored_at } => refusal(format!(
            "the topic {name} was restored before, at {}, and lacks records that this request selects now\n  {REPLACE_TOPIC}",
            datetime::format(restored_at)
        )),
        StaleCluster { topics, restored_at } => refusal(format!(
            "this cluster was restored before, at {}, and lacks records that the store has now, of {}\n  \
             --topic TOPIC --as NEW copies one topic again\n  {START_EMPTY}",
            datetime::format(restored_at),
            format_name_list(&topics)
        )),
        ConsumersRunning { name, groups } => refusal(format!(
            "these groups subscribe to {name}, have no offsets for the restored topic, and could skip restored or new records: {}\n  \
             stop their consumers, restore the topic, set their offsets with `highwater group reset-offsets`, and then start them\n  \
             a killed consumer counts until its session.timeout.ms ends, and any classic group until its rebalance ends\n  \
             {USE_NEW_NAME}; --allow-running-consumers accepts that they may skip records",
            format_name_list(&groups)
        )),
        BackupExpired(error) => describe(*error).context(
            "nothing is restored: highwater.tiering.delete.delay.ms may just have run out for this topic",
        ),
        HoldExpired => refusal("the store took too long: run the command again"),
    }
}

fn refusal(reason: impl Display) -> CliError {
    CliError::new(format!("nothing is restored, because {reason}"))
}

fn describe_revoked_access(acls: &[Acl], protections: &[Acl], users: &[String]) -> CliError {
    let acls = acls.iter().map(|acl| match acl.permission {
        Permission::Allow => format!("this grant returns: {acl}"),
        Permission::Deny => format!("this denial is missing: {acl}"),
    });
    let protections = protections
        .iter()
        .map(|acl| format!("without this grant, its resource may be open to everyone: {acl}"));
    let users = users.iter().map(|user| format!("the old password of {user} works again"));
    refusal(format!(
        "the restore would undo changes of access that later backups have:{}\n  \
         keep the clients stopped, add --allow-weaker-settings, and then repeat the changes that you still need, with \
         `highwater acl` and `highwater user`",
        indented(Vec::from_iter(acls.chain(protections).chain(users)).iter())
    ))
}

fn describe_empty_topics(dropped: &[ExpiredRecords]) -> CliError {
    let lines = dropped.iter().map(|ExpiredRecords { backup, topics }| {
        let time = datetime::format(backup.time);
        format!("`--at {time}` restores an earlier backup that has records of {}", format_name_list(topics))
    });
    refusal(format!(
        "topics would come back empty: a restored cluster has dropped their records from its backups, as happens with \
         highwater.tiering.backup=false{}\n  \
         --allow-empty-topics restores them empty, with the later state of everything else; until that backup expires, \
         `highwater restore URL --topic TOPIC --as NEW --at TIME` then copies their records",
        indented(lines)
    ))
}

fn describe_writers(writers: &[BackupWriter]) -> CliError {
    let lines = writers.iter().map(|BackupWriter { cluster, newest }| {
        format!(
            "--at {}  newest backup of the cluster {}: {} in {}",
            datetime::format(newest.backup.time),
            cluster.cluster_id,
            count(newest.records, "record", "records"),
            count(newest.topics as u64, "topic", "topics")
        )
    });
    refusal(format!(
        "this store mixes the backups of several clusters, as after a sync into a copy that a drill took over; \
         choose a backup by its exact time:{}\n  \
         `highwater backup list URL --all` shows earlier times, and a dry run names a backup's cluster",
        indented(lines)
    ))
}

fn describe_copy(cluster_url: &str, url: &str, is_topic: bool) -> CliError {
    let advice = if is_topic {
        "to copy the topic from there into this cluster's store, add --read-only".to_owned()
    } else {
        format!(
            "to take that copy over, start new, empty nodes with highwater.tiering.url={url}\n  \
             to leave it unchanged, start them with an unused store, and add --read-only"
        )
    };
    refusal(format!(
        "this cluster uses the store {cluster_url}, and {url} is a separate copy of it\n  {advice}\n  \
         if both should be the same store, check this machine's mount or endpoint"
    ))
}

fn schema_refusal(conflicts: &[String], advice: &str) -> CliError {
    refusal(format!(
        "the topic's schemas cannot be added to this cluster's registry:{}\n  {advice}\n  \
         --skip-schemas restores only the records; decoding them correctly then needs the original's registry",
        indented(conflicts.iter())
    ))
}

fn describe_read_only(scope: &str) -> CliError {
    let name = if scope.is_empty() { "the registry" } else { scope };
    let command = format!("highwater schema mode {scope}");
    let advice = format!(
        "open it with `{} --set READWRITE`, and set the mode back after the restore",
        command.trim_end()
    );
    schema_refusal(&[format!("{name} is in read-only mode")], &advice)
}

/// Puts each item on an indented line of its own.
fn indented(items: impl Iterator<Item = impl Display>) -> String {
    items.map(|item| format!("\n  {item}")).collect()
}

/// Lists the branches or topics that fit the request, each with the flags that select it.
fn describe_choice(topic: Option<&str>, candidates: &[Candidate], current_branch: Option<u32>) -> CliError {
    let has_several_branches = candidates.iter().any(|candidate| candidate.branch != candidates[0].branch);
    let has_copies = candidates.iter().any(|candidate| candidate.origin.is_some());
    let lines = candidates.iter().map(|Candidate { branch, summary, presence, origin }| {
        let time = datetime::format(summary.backup.time);
        let in_branch = || candidates.iter().filter(|other| other.branch == *branch);
        let mut flags = Vec::from_iter(has_several_branches.then(|| format!("--branch {branch}")));
        if in_branch().filter(|other| other.summary.topic_id == summary.topic_id).count() > 1 {
            // An earlier release has restored the topic under its old id.
            flags.push(format!("--at {time}"));
        } else if in_branch().count() > 1 {
            flags.extend(summary.topic_id.map(|id| format!("--topic-id {id}")));
        }
        let current =
            if has_several_branches && current_branch == Some(*branch) { " (current branch)" } else { "" };
        let state = match presence {
            _ if topic.is_none() => format!(" in {}", count(summary.topics as u64, "topic", "topics")),
            TopicPresence::Deleted => ", deleted since".to_owned(),
            TopicPresence::Exists => ", not deleted".to_owned(),
            TopicPresence::Unknown => String::new(),
        };
        let origin = match *origin {
            Some(CopyOrigin { restored_at, state_time }) => format!(
                "; restored at {} with the records up to {}",
                datetime::format(restored_at),
                datetime::format(state_time)
            ),
            None if has_copies => "; an original (no restore recorded)".to_owned(),
            None => String::new(),
        };
        format!(
            "{}  backup of {time}: {}{state}{current}{origin}",
            flags.join(" "),
            count(summary.records, "record", "records")
        )
    });
    let choices =
        topic.map_or("branches of backups".to_owned(), |name| format!("topics with the name {name}"));
    refusal(format!(
        "{} {choices} fit the request; add one of these flags:{}\n  \
         these counts omit the records that were uploaded after a backup, which a restore also brings; a dry run shows \
         where each log ends",
        candidates.len(),
        indented(lines)
    ))
}

fn describe_search(BackupSearch { url, params, branches, other_topics }: &BackupSearch) -> CliError {
    let mut missing = vec![
        params
            .topic
            .as_ref()
            .map_or("no readable backup".to_owned(), |name| format!("no backup with a topic {name}")),
    ];
    missing.extend(params.topic_id.map(|id| format!("with the id {id}")));
    missing.extend(params.branch.map(|id| format!("on branch {id}")));
    missing.extend(params.at.map(|at| format!("at or before {}", datetime::format(at))));
    let mut available = Vec::from_iter(branches.iter().map(|Branch { id, backups, .. }| {
        let [oldest, newest] =
            [backups[0], backups[backups.len() - 1]].map(|name| datetime::format(name.time));
        format!("its backups reach from {oldest} to {newest} on branch {id}")
    }));
    if available.is_empty() {
        available.push("the cluster that owns it has not written one".to_owned());
    }
    if let Some(id) = params.branch
        && branches.iter().all(|branch| branch.id != id)
    {
        return CliError::new(format!("{url} has no backup on branch {id}{}", indented(available.iter())));
    }
    // Another backup cannot help with a time that an existing one already follows.
    let mut backups = branches.iter().flat_map(|branch| &branch.backups);
    if params.at.is_some_and(|at| backups.any(|backup| backup.time > at)) {
        available.push(EARLIER_RECORDS.to_owned());
    } else if let Some(name) = &params.topic {
        available.push(format!("if the topic is newer than the last backup, run `highwater backup now {name}` on its cluster first"));
        available.push(
            "a deleted topic's backups expire after highwater.tiering.delete.delay.ms (one day by default)"
                .to_owned(),
        );
    }
    if params.topic.is_some() && params.at.is_some() {
        available
            .push("if the topic or its first record is newer than that time, choose a later one".to_owned());
    }
    let error = CliError::new(format!("{url} has {}{}", missing.join(" "), indented(available.iter())));
    match &params.topic {
        Some(name) if params.topic_id.is_none() => {
            error.suggesting(name, other_topics.iter().map(String::as_str))
        }
        _ => error,
    }
}

fn describe_difference(conflict: &str, difference: ReceiptDifference, advice: &str) -> CliError {
    let earlier = match difference {
        ReceiptDifference::Topic(name) => format!("the topic {}", name.unwrap_or_default()),
        ReceiptDifference::Store => "another store".to_owned(),
        ReceiptDifference::Backup(name) => {
            format!("the backup of {}", name.map_or("unknown".to_owned(), |name| datetime::format(name.time)))
        }
        ReceiptDifference::Time(at) => format!("--at {}", datetime::format(at)),
        ReceiptDifference::Branch(id) => format!("--branch {id}"),
        ReceiptDifference::TopicId(id) => format!("--topic-id {id}"),
        ReceiptDifference::SkippedDamage => "--skip-damaged".to_owned(),
        ReceiptDifference::SkippedSchemas => "--skip-schemas".to_owned(),
        ReceiptDifference::Download => "no --download".to_owned(),
        ReceiptDifference::Settings => "other values of --set".to_owned(),
    };
    refusal(format!("{conflict} by a different request, with {earlier}\n  {advice}"))
}
