//! Steps that restore a whole cluster onto empty disks, or one topic into the running cluster.

use super::data;
use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{DrillResult, Failure};
use crate::drills::ledger::{Key, Value};
use crate::drills::plan::Rng;
use crate::drills::store::URL;
use crate::drills::views::{items, text};
use crate::drills::{audit, backup, recovery};
use std::collections::BTreeSet;

/// The timeout of a restore, which watches the old cluster's lease and waits for leaders.
pub(super) const RESTORE_SECONDS: u32 = 40;

/// Defaults under which each restored record has expired, and is deleted at once.
const SHORT_RETENTION: &str =
    "log.retention.ms=1000 --set log.retention.check.interval.ms=300 --set log.initial.task.delay.ms=0";

/// Ends each drill with a store: restores the backup into a new cluster, which must match the ledger.
pub(in crate::drills) fn last_restore(drill: &mut Drill) -> DrillResult {
    backup::catch_up(drill)?;
    replace_cluster(drill)?;
    let branch = backup::branch_flag(drill);
    drill.require(&highwater_within(RESTORE_SECONDS, &format!("restore {URL} --force{branch}")))?;
    audit::audit(drill)
}

/// A planned move: the nodes stop cleanly, together or one by one, and a new cluster restores their backup.
pub(super) fn after_clean_stop(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    get_ahead_of_backup(drill)?;
    if rng.one_in(2) {
        drill.stop_all()?;
    } else {
        rng.shuffled(drill.nodes()).into_iter().try_for_each(|node| drill.stop(node, false))?;
    }
    restore_cluster(drill, rng)
}

/// Loses all nodes immediately after `backup now` has succeeded.
pub(super) fn after_backup_now(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    get_ahead_of_backup(drill)?;
    data::offset(drill, rng)?;
    data::acl(drill, rng)?;
    backup::require_backup(drill)?;
    restore_cluster(drill, rng)
}

/// Loses all nodes with records and a schema that no backup has. That data is lost, but the schema id must not be
/// reused.
pub(super) fn with_old_backup(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    backup::pause_uploads(drill)?;
    let backed_up: BTreeSet<Key> = drill.ledger.keys().cloned().collect();
    data::require_schema(drill)?;
    data::require_records(drill)?;
    drill.ledger.accept_loss(|key| !backed_up.contains(key));
    restore_cluster(drill, rng)
}

/// Restores into nodes whose default retention is shorter than the age of the records.
pub(super) fn with_shorter_retention(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    let short = drill.nodes().into_iter().map(|node| (node, SHORT_RETENTION.to_owned())).collect();
    let usual = std::mem::replace(&mut drill.setting_overrides, short);
    restore_cluster(drill, rng)?;
    drill.run_setup("sleep 2");
    audit::audit(drill)?;
    // Restore the defaults, or retention would delete the records of topics that later steps create.
    drill.stop_all()?;
    drill.setting_overrides = usual;
    recovery::recover(drill)
}

/// Pauses uploads in a healthy cluster, and then writes records and a schema.
fn get_ahead_of_backup(drill: &mut Drill) -> DrillResult {
    backup::settle(drill)?;
    backup::pause_uploads(drill)?;
    data::require_schema(drill)?;
    data::require_records(drill)
}

/// Kills the remaining nodes, and starts a new cluster on empty disks. The ledger accepts no loss for this.
pub(super) fn replace_cluster(drill: &mut Drill) -> DrillResult {
    for node in drill.nodes() {
        drill.stop(node, true)?;
    }
    allow_lowered_offsets(drill);
    drill.damaged.clear();
    drill.unclean_candidates.clear();
    drill.is_metadata_damaged = false;
    for node in drill.nodes() {
        drill.run_setup(&format!("empty {node}"));
        drill.launch(node);
    }
    recovery::recover(drill)
}

/// A restore lowers committed offsets beyond their partition's end. Allows the lowered values that a dry run reports.
pub(super) fn allow_lowered_offsets(drill: &mut Drill) {
    for lowered in items(&backup::dry_run_restore(drill).unwrap_or_default()["lowered_offsets"]) {
        drill.ledger.record_indeterminate(
            Key::Offset { group: text(&lowered["group"]) },
            Value::Is(text(&lowered["to"])),
        );
    }
}

fn restore_cluster(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    replace_cluster(drill)?;
    let mut flags = vec!["", "", " --download", " --download", " --force", " --at now"];
    if drill.store.has_commands {
        flags.push(" --set max.message.bytes=2000000");
    }
    let mut applied_flags = vec![rng.pick(&flags)];
    require_restore(drill, rng, applied_flags[0])?;
    if rng.one_in(2) {
        // A repeated restore may reject different flags. If it accepts them, it must apply them.
        let flag = rng.pick(&flags);
        let output = drill.run(&highwater_within(RESTORE_SECONDS, &format!("restore {URL}{flag}")));
        applied_flags.extend(output.is_ok().then_some(flag));
    }
    record_flags(drill, &applied_flags);
    // The restore has also restored the setting that pauses uploads.
    backup::resume_uploads(drill)?;
    recovery::recover(drill)?;
    audit::audit(drill)?;
    data::require_schema(drill)
}

/// Records the expected effects of the flags of successful restores.
pub(super) fn record_flags(drill: &mut Drill, flags: &[&str]) {
    let topic_of = |key: &Key| if let Key::Topic(name) = key { Some(name.clone()) } else { None };
    if !flags.contains(&" --download") {
        drill.store.tiered.extend(drill.ledger.keys().filter_map(topic_of));
    }
    for (name, value) in flags.iter().filter_map(|flag| flag.strip_prefix(" --set ")?.split_once('=')) {
        let key = Key::Setting { topic: Some("pairs".to_owned()), name: name.to_owned() };
        drill.ledger.acknowledge(key, Value::of(value));
    }
}

/// Runs a restore that must succeed, perhaps after a run that was interrupted.
pub(super) fn require_restore(drill: &mut Drill, rng: &mut Rng, flags: &str) -> DrillResult {
    if flags.contains("$moment") {
        // The exact time of a backup would select that backup without the later uploads.
        drill.run_setup("if ls stores/*/metadata | grep -q -e \"-$moment\"; then moment=$((moment + 1)); fi");
    }
    let branch = if flags.contains("--branch") { String::new() } else { backup::branch_flag(drill) };
    let args = format!("restore {URL}{flags}{branch}");
    if rng.one_in(3) {
        // The longest delays interrupt the restore around the time when it stops watching the old cluster's lease.
        let delay = rng.pick(&["0.05", "0.1", "0.2", "0.4", "3.2", "4"]);
        drill.run(&format!("timeout -k1 -sINT {delay} highwater {args}"));
    }
    let refused = |failure| Failure { kind: "a restore fails", ..failure };
    drill.require(&highwater_within(RESTORE_SECONDS, &args)).map_err(refused)
}

/// Deletes a topic before its last record is uploaded, and restores it completely. A client may have reused its name.
pub(super) fn deleted_topic(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    let name = format!("dropped-{}", drill.unique_number());
    create_with_record(drill, &name)?;
    backup::catch_up(drill)?;
    backup::pause_uploads(drill)?;
    data::require_record(drill, &name, 0, 0)?;
    let id = super::second_attempts::topic_id(drill, &name)?;
    drill.require(&highwater(&format!("topic delete {name} --if-exists")))?;
    backup::resume_uploads(drill)?;
    let mut flags = format!(" --topic {name}");
    let mut restored = name.clone();
    if rng.one_in(3) {
        restored = format!("back-{}", drill.unique_number());
        flags.push_str(&format!(" --as {restored}"));
        // An earlier release lacks both branches and this flag, and selects the deleted topic by itself.
        if !backup::branches(drill).is_empty() {
            flags.push_str(&format!(" --topic-id {id}"));
        }
        drill.ledger.copy_topic(&name, &restored, |_| true);
        let records: Vec<Key> = drill.ledger.keys().filter(|key| key.is_record_of(&name)).cloned().collect();
        for record in records {
            drill.ledger.acknowledge(record, Value::Absent);
        }
        create_with_record(drill, &name)?;
    }
    restore_topic(drill, rng, flags, restored)
}

pub(super) fn create_with_record(drill: &mut Drill, name: &str) -> DrillResult {
    let replicas = drill.config.nodes.min(2);
    drill.require(&highwater(&format!("topic create {name} -p 1 -r {replicas} --if-not-exists")))?;
    drill.ledger.acknowledge(Key::Topic(name.to_owned()), Value::of(1));
    data::require_record(drill, name, 0, 0)
}

/// Restores the current or a recent state of an existing topic under another name.
pub(super) fn existing_topic(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    let (name, restored) = (rng.pick(&["orders", "pairs"]), format!("beside-{}", drill.unique_number()));
    let mut flags = format!(" --topic {name} --as {restored}");
    let earlier: BTreeSet<Key> = drill.ledger.keys().cloned().collect();
    if rng.one_in(2) {
        drill.run_setup("moment=$(date +%s%3N)");
        flags.push_str(" --at @$moment");
        data::require_records(drill)?;
        backup::catch_up(drill)?;
    }
    drill.ledger.copy_topic(name, &restored, |key| earlier.contains(key));
    restore_topic(drill, rng, flags, restored.clone())?;
    audit::compare_acls(drill, name, &restored)
}

pub(super) fn restore_topic(
    drill: &mut Drill,
    rng: &mut Rng,
    mut flags: String,
    restored: String,
) -> DrillResult {
    if rng.one_in(2) {
        flags.push_str(" --download");
    }
    require_restore(drill, rng, &flags)?;
    if rng.one_in(3) {
        drill.run(&highwater_within(RESTORE_SECONDS, &format!("restore {URL}{flags}")));
    }
    drill.store.tiered.insert(restored);
    audit::audit(drill)
}
