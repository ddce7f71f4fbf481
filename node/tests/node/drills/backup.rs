//! The backup oracles: a backup that is reported as complete has the ledger's records, and a lagging backup catches up.
//!
//! Both use `restore --dry-run`, which every release supports.

use super::drill::{Drill, highwater, highwater_within};
use super::failure::{DrillResult, Failure, Oracle};
use super::ledger::Key;
use super::store::{self, URL};
use super::views::{items, text};
use super::{recovery, steps};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// End offsets by topic and partition index.
type EndOffsets = BTreeMap<(String, i64), i64>;

/// Runs `restore --dry-run`. Returns its report, or on failure its errors and the damage that it found.
pub(super) fn dry_run_restore(drill: &mut Drill) -> Result<Value, String> {
    let branch = branch_flag(drill);
    let output = drill.shell.run(&highwater(&format!("restore {URL}{branch} --dry-run --json")));
    if output.is_ok() {
        Ok(without_later_uploads(output.json()))
    } else {
        Err(format!("{}{}", output.stderr, output.json()["damage"]))
    }
}

/// Lowers the end offsets in a restore's `report` to those of its backup, because the oracles judge only the backup.
fn without_later_uploads(mut report: Value) -> Value {
    let cuts = report["cuts"].clone();
    for row in report["partitions"].as_array_mut().into_iter().flatten() {
        let is_of_row = |cut: &&Value| cut["topic"] == row["topic"] && cut["partition"] == row["partition"];
        if let Some(cut) = items(&cuts).iter().find(is_of_row) {
            row["end_offset"] = cut["backup_end_offset"].clone();
        }
    }
    report
}

/// Suspends periodic uploads, so that records reach the store only on demand.
pub(super) fn pause_uploads(drill: &mut Drill) -> DrillResult {
    drill.require(&highwater("config set highwater.tiering.interval.ms=3600000"))
}

pub(super) fn resume_uploads(drill: &mut Drill) -> DrillResult {
    drill.require(&highwater("config unset highwater.tiering.interval.ms"))
}

/// Recovers the cluster if necessary, and waits until the backup has caught up.
pub(super) fn settle(drill: &mut Drill) -> DrillResult {
    let had_store_fault = drill.store.fault.is_some();
    if !drill.is_healthy || had_store_fault {
        recovery::recover(drill)?;
    }
    // After a store fault, `recover` has already waited for the backup.
    if had_store_fault { Ok(()) } else { catch_up(drill) }
}

/// Waits until the backup has all data of the healthy cluster. Runs repair commands only if a step made them necessary.
pub(super) fn catch_up(drill: &mut Drill) -> DrillResult {
    // A backup that has this record also has all earlier changes of the metadata.
    steps::require_record(drill, "orders", 1, 0)?;
    if drill.is_metadata_damaged {
        // The recovery of damaged metadata may have undone the end of a pause.
        resume_uploads(drill)?;
    }
    let caught_up = drill.retry(drill.timeout, |drill| {
        let is_operator_needed = drill.store.needs_operator || drill.is_metadata_damaged;
        if is_operator_needed && drill.store.has_commands {
            follow_advice(drill)?;
        }
        compare_ends(drill)
    });
    if let Err(reason) = caught_up {
        let detail = format!("{reason}\n{}", drill.shell.run(&highwater("backup status")).combined());
        return Err(Failure::new(Oracle::Recoverability, "the backup does not catch up", detail));
    }
    drill.commands.push("sleep 3  # until the backup has caught up".to_owned());
    drill.store.needs_operator = false;
    drill.store.has_lost_tiered_records = false;
    confirm_complete(drill)
}

/// Follows the manual: reclaims the store if `backup status` suggests it, then backs up. The error is the output of
/// `backup now`.
fn follow_advice(drill: &mut Drill) -> Result<(), String> {
    let status = drill.shell.run(&highwater("backup status")).combined();
    let suggests_reclaim =
        recovery::suggested_commands(&status).iter().any(|args| args.starts_with("backup reclaim"));
    if suggests_reclaim {
        let reclaimed = drill.run(&highwater("backup reclaim --execute"));
        // The ledger accepts no loss here: records that only the other history uploaded must still be on this cluster's
        // disks.
        if reclaimed.combined().contains("--execute --force") {
            drill.run(&highwater("backup reclaim --execute --force"));
        }
    }
    let mut backup = drill.run(&highwater("backup now --timeout 3s"));
    if drill.store.has_lost_tiered_records && backup.combined().contains("--force") {
        backup = drill.run(&highwater("backup now --timeout 3s --force"));
    }
    if backup.is_ok() { Ok(()) } else { Err(backup.combined()) }
}

/// Checks that a dry run of the restore passes, and that its end offsets equal those of the cluster.
pub(super) fn compare_ends(drill: &mut Drill) -> Result<(), String> {
    let expected = log_ends(drill).ok_or("the ends of the partitions cannot be read")?;
    let report = dry_run_restore(drill)?;
    for ((topic, partition), end) in expected {
        let backed_up = row_of(&report, &topic, partition).and_then(|row| row["end_offset"].as_i64());
        if backed_up.unwrap_or(0) != end {
            return Err(format!("{topic}-{partition} ends at {end}, and its backup at {backed_up:?}"));
        }
    }
    Ok(())
}

fn log_ends(drill: &mut Drill) -> Option<EndOffsets> {
    let listed = drill.query("topic list --internal")?;
    let names: Vec<String> = items(&listed["topics"]).iter().map(|topic| text(&topic["name"])).collect();
    let described = drill.query(&format!("topic describe {}", names.join(" ")))?;
    let mut ends = EndOffsets::new();
    for topic in items(&described["topics"]) {
        for partition in items(&topic["partitions"]) {
            let key = (text(&topic["name"]), partition["partition"].as_i64()?);
            ends.insert(key, partition["high_watermark"].as_i64()?);
        }
    }
    Some(ends)
}

fn row_of<'a>(report: &'a Value, topic: &str, partition: i64) -> Option<&'a Value> {
    items(&report["partitions"]).iter().find(|row| row["topic"] == topic && row["partition"] == partition)
}

/// Verifies the last command's claim that the backup contains every record.
pub(super) fn confirm_complete(drill: &mut Drill) -> DrillResult {
    let command = drill.commands.last().cloned().unwrap_or_default();
    let required =
        drill.ledger.required_keys().filter(|key| matches!(key, Key::Record { .. })).cloned().collect();
    find_records(drill, &required).map_err(|reason| {
        let detail = format!("{command}\n{reason}");
        Failure::new(Oracle::NoFalseSuccess, "an incomplete backup is reported as complete", detail)
    })?;
    drill.store.backed_up = required;
    Ok(())
}

/// The newest backup must still have the records that it had when it was last complete.
pub(super) fn confirm_intact(drill: &mut Drill) -> DrillResult {
    find_records(drill, &drill.store.backed_up.clone())
        .map_err(|reason| Failure::new(Oracle::NoDataLoss, "the backup has lost records", reason))
}

/// Checks that a dry run of the restore passes, that each record is in a chunk, and that the backup of each partition
/// spans enough offsets for its records.
fn find_records(drill: &mut Drill, records: &BTreeSet<Key>) -> Result<(), String> {
    let (report, chunks) = (dry_run_restore(drill)?, store::chunks(&drill.shell));
    let mut counts = BTreeMap::new();
    for key in records {
        let Key::Record { topic, partition, .. } = key else { continue };
        if !key.has_marker_in(&chunks) {
            return Err(format!("no chunk contains {key:?}"));
        }
        let count = counts.entry((topic, partition)).or_insert(0);
        *count += 1;
        let offset = |name: &str| row_of(&report, topic, *partition).and_then(|row| row[name].as_i64());
        let length = offset("end_offset").unwrap_or(0) - offset("start_offset").unwrap_or(0);
        if length < *count {
            return Err(format!(
                "the backup has only {length} records of {topic}-{partition}, so it lacks {key:?}"
            ));
        }
    }
    Ok(())
}

/// Runs `backup now` until it succeeds. For a release without that command, waits for the periodic uploads instead.
pub(super) fn require_backup(drill: &mut Drill) -> DrillResult {
    if drill.store.has_commands {
        return drill.require(&highwater_within(30, "backup now"));
    }
    resume_uploads(drill)?;
    catch_up(drill)
}

/// Returns the branches of the store, ordered by the time of their newest backups. An earlier release has none.
pub(super) fn branches(drill: &mut Drill) -> Vec<i64> {
    let listed = drill.query(&format!("backup list {URL}")).unwrap_or_default();
    let mut branches = Vec::from_iter(items(&listed["branches"]));
    branches.sort_by_key(|branch| items(&branch["backup_timestamps"]).last().and_then(Value::as_i64));
    branches.iter().filter_map(|branch| branch["branch"].as_i64()).collect()
}

/// Returns the flag that selects the branch of the latest cluster, if a restore needs one.
pub(super) fn branch_flag(drill: &mut Drill) -> String {
    match branches(drill)[..] {
        [_, .., latest] => format!(" --branch {latest}"),
        _ => String::new(),
    }
}
