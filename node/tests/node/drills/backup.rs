//! The oracles for backups: one that is called complete has the ledger's records, and one that is behind catches up.
//!
//! Both ask `restore --dry-run`, which every release has.

use super::drill::{Drill, highwater, highwater_within};
use super::failure::{Checked, Failure, Oracle};
use super::ledger::Key;
use super::store::{self, URL};
use super::views::{items, text};
use super::{steps, way_out};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The end of each partition, by its topic and its number.
type Ends = BTreeMap<(String, i64), i64>;

/// The report of a rehearsal that passes, or what it has found.
pub(super) fn rehearse(drill: &mut Drill) -> Result<Value, String> {
    let branch = branch_flag(drill);
    let ran = drill.shell.run(&highwater(&format!("restore {URL}{branch} --dry-run --json")));
    if ran.is_ok() { Ok(ran.json()) } else { Err(format!("{}{}", ran.stderr, ran.json()["damage"])) }
}

/// From now on, records reach the store only when something asks for them.
pub(super) fn pause_uploads(drill: &mut Drill) -> Checked {
    drill.insist(&highwater("config set highwater.tiering.interval.ms=3600000"))
}

pub(super) fn resume_uploads(drill: &mut Drill) -> Checked {
    drill.insist(&highwater("config unset highwater.tiering.interval.ms"))
}

/// Mends the cluster if it needs that, and waits until a backup has all that it has.
pub(super) fn settle(drill: &mut Drill) -> Checked {
    let had_store_fault = drill.store.fault.is_some();
    if !drill.is_whole || had_store_fault {
        way_out::mend(drill)?;
    }
    // After a fault of the store, the mending has waited for the backup itself.
    if had_store_fault { Ok(()) } else { catch_up(drill) }
}

/// Waits until a backup has all that the healthy cluster has. It types commands only if a step has given a reason for them.
pub(super) fn catch_up(drill: &mut Drill) -> Checked {
    // A backup that has this record also has all earlier changes of the metadata.
    steps::insist_on_record(drill, "orders", 1, 0)?;
    let caught_up = drill.retry(drill.patience, |drill| {
        let is_operator_needed = drill.store.needs_operator || drill.is_metadata_harmed;
        if is_operator_needed && drill.store.has_commands {
            follow_advice(drill)?;
        }
        compare_ends(drill)
    });
    if let Err(why) = caught_up {
        let detail = format!("{why}\n{}", drill.shell.run(&highwater("backup status")).said());
        return Err(Failure::new(Oracle::ThereIsAWayOut, "the backup does not catch up", detail));
    }
    drill.commands.push("sleep 3  # until the backup has all".to_owned());
    drill.store.needs_operator = false;
    drill.store.has_lost_tiered_records = false;
    confirm_complete(drill)
}

/// The manual's way back to a store: reclaim it if the status says so, and back up. The error is what the backup has said.
fn follow_advice(drill: &mut Drill) -> Result<(), String> {
    let status = drill.shell.run(&highwater("backup status")).said();
    let names_reclaim =
        way_out::named_commands(&status).iter().any(|words| words.starts_with("backup reclaim"));
    if names_reclaim {
        let reclaimed = drill.act(&highwater("backup reclaim --execute"));
        // The ledger does not forgive this: what only the other history has uploaded, this cluster must have on its disks.
        if reclaimed.said().contains("--execute --force") {
            drill.act(&highwater("backup reclaim --execute --force"));
        }
    }
    let mut backup = drill.act(&highwater("backup now --timeout 3s"));
    if drill.store.has_lost_tiered_records && backup.said().contains("--force") {
        backup = drill.act(&highwater("backup now --timeout 3s --force"));
    }
    if backup.is_ok() { Ok(()) } else { Err(backup.said()) }
}

/// `Ok` if a rehearsal passes, and each partition ends there as it does in the cluster.
pub(super) fn compare_ends(drill: &mut Drill) -> Result<(), String> {
    let wanted = log_ends(drill).ok_or("the ends of the partitions cannot be read")?;
    let report = rehearse(drill)?;
    for ((topic, partition), end) in wanted {
        let saved = row_of(&report, &topic, partition).and_then(|row| row["end_offset"].as_i64());
        if saved.unwrap_or(0) != end {
            return Err(format!("{topic}-{partition} ends at {end}, and its backup at {saved:?}"));
        }
    }
    Ok(())
}

fn log_ends(drill: &mut Drill) -> Option<Ends> {
    let listed = drill.look("topic list --internal")?;
    let names: Vec<String> = items(&listed["topics"]).iter().map(|topic| text(&topic["name"])).collect();
    let described = drill.look(&format!("topic describe {}", names.join(" ")))?;
    let mut ends = Ends::new();
    for topic in items(&described["topics"]) {
        for partition in items(&topic["partitions"]) {
            let place = (text(&topic["name"]), partition["partition"].as_i64()?);
            ends.insert(place, partition["high_watermark"].as_i64()?);
        }
    }
    Some(ends)
}

fn row_of<'a>(report: &'a Value, topic: &str, partition: i64) -> Option<&'a Value> {
    items(&report["partitions"]).iter().find(|row| row["topic"] == topic && row["partition"] == partition)
}

/// A command has just claimed that the backup lacks no record.
pub(super) fn confirm_complete(drill: &mut Drill) -> Checked {
    let command = drill.commands.last().cloned().unwrap_or_default();
    let owed = drill.ledger.owed().filter(|key| matches!(key, Key::Record { .. })).cloned().collect();
    find_records(drill, &owed).map_err(|why| {
        let detail = format!("{command}\n{why}");
        Failure::new(Oracle::SuccessIsTrue, "a backup that is called complete is not", detail)
    })?;
    drill.store.saved = owed;
    Ok(())
}

/// The newest backup must still have the records that it had when it was last complete.
pub(super) fn confirm_unharmed(drill: &mut Drill) -> Checked {
    find_records(drill, &drill.store.saved.clone())
        .map_err(|why| Failure::new(Oracle::NothingIsLost, "the backup has lost records", why))
}

/// `Ok` if a rehearsal passes, a piece holds each record, and the backup of each partition is long enough for them.
fn find_records(drill: &mut Drill, records: &BTreeSet<Key>) -> Result<(), String> {
    let (report, pieces) = (rehearse(drill)?, store::pieces(&drill.shell));
    let mut counts = BTreeMap::new();
    for key in records {
        let Key::Record { topic, partition, .. } = key else { continue };
        if !key.is_marked_in(&pieces) {
            return Err(format!("no piece has {key:?}"));
        }
        let count = counts.entry((topic, partition)).or_insert(0);
        *count += 1;
        let offset = |name: &str| row_of(&report, topic, *partition).and_then(|row| row[name].as_i64());
        let length = offset("end_offset").unwrap_or(0) - offset("start_offset").unwrap_or(0);
        if length < *count {
            return Err(format!("it has {length} records of {topic}-{partition}, and so not {key:?}"));
        }
    }
    Ok(())
}

/// `backup now`. A program without that command gets the time for its regular uploads.
pub(super) fn insist_on_backup(drill: &mut Drill) -> Checked {
    if drill.store.has_commands {
        return drill.insist(&highwater_within(30, "backup now"));
    }
    resume_uploads(drill)?;
    catch_up(drill)
}

/// Returns the branches of the store, ordered by the time of their newest backups. An earlier release has none.
pub(super) fn branches(drill: &mut Drill) -> Vec<i64> {
    let listed = drill.look(&format!("backup list {URL}")).unwrap_or_default();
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
