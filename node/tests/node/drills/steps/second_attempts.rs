//! Steps in which the operator's first restore or backup is not the right one.

use super::data;
use super::restores::{
    RESTORE_SECONDS, create_with_record, record_flags, replace_cluster, require_restore, restore_topic,
};
use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::ledger::{Key, Value};
use crate::drills::plan::Rng;
use crate::drills::store::URL;
use crate::drills::views::text;
use crate::drills::{audit, backup, recovery};
use std::collections::BTreeSet;

const SAVE_TIMESTAMP: &str = "moment=$(date +%s%3N)";

/// The cluster is restored to a time that is too early, takes writes, and is then restored to the original's end.
pub(super) fn cluster(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    super::restores::allow_lowered_offsets(drill);
    drill.run_setup(SAVE_TIMESTAMP);
    let early = drill.ledger.clone();
    data::require_schema(drill)?;
    backup::catch_up(drill)?;
    let original_branch = backup::branches(drill).pop();

    replace_cluster(drill)?;
    require_restore(drill, rng, " --force --at @$moment")?;
    record_flags(drill, &[]);
    let original = drill.ledger.switch_branch(early);
    recovery::recover(drill)?;
    audit::audit(drill)?;
    data::require_schema(drill)?;
    backup::catch_up(drill)?;

    replace_cluster(drill)?;
    drill.ledger.switch_branch(original);
    // Unless the command requires the choice of a branch, it must restore the original's records.
    if !drill.run(&highwater_within(RESTORE_SECONDS, &format!("restore {URL} --force"))).is_ok() {
        require_restore(drill, rng, &format!(" --force --branch {}", original_branch.unwrap_or(0)))?;
    }
    recovery::recover(drill)?;
    audit::audit(drill)?;
    data::require_schema(drill)
}

/// A deleted topic is restored to a time that is too early, deleted again, and restored entirely.
pub(super) fn topic(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    let name = format!("retried-{}", drill.unique_number());
    create_with_record(drill, &name)?;
    backup::catch_up(drill)?;
    drill.run_setup(SAVE_TIMESTAMP);
    data::require_record(drill, &name, 0, 0)?;
    backup::catch_up(drill)?;
    let original_id = topic_id(drill, &name)?;
    let delete = highwater(&format!("topic delete {name} --if-exists"));
    drill.require(&delete)?;
    require_restore(drill, rng, &format!(" --topic {name} --at @$moment"))?;
    if rng.one_in(2) && topic_id(drill, &name)? == original_id {
        return Err(Failure::new(
            Oracle::NoFalseSuccess,
            "a restored topic has the id of the deleted one",
            name,
        ));
    }
    drill.require(&delete)?;
    let is_restored =
        drill.run(&highwater_within(RESTORE_SECONDS, &format!("restore {URL} --topic {name}"))).is_ok();
    let choice = if is_restored { String::new() } else { format!(" --topic-id {original_id}") };
    require_restore(drill, rng, &format!(" --topic {name}{choice}"))?;
    drill.store.tiered.insert(name);
    audit::audit(drill)
}

pub(super) fn topic_id(drill: &mut Drill, name: &str) -> DrillResult<String> {
    let described = drill.require_output(&highwater(&format!("topic describe {name} --json")))?;
    Ok(text(&described.json()["topics"][0]["id"]))
}

/// A topic is copied as of a time between two of its uploads.
pub(super) fn between_uploads(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    backup::pause_uploads(drill)?;
    data::require_records(drill)?;
    drill.run_setup(SAVE_TIMESTAMP);
    let earlier: BTreeSet<Key> = drill.ledger.keys().cloned().collect();
    data::require_records(drill)?;
    backup::resume_uploads(drill)?;
    backup::catch_up(drill)?;
    let copy = format!("between-{}", drill.unique_number());
    drill.ledger.copy_topic("orders", &copy, |key| earlier.contains(key));
    restore_topic(drill, rng, format!(" --topic orders --as {copy} --at @$moment"), copy)
}

/// The store loses a chunk of a topic whose uploads continue during `backup now`.
pub(super) fn busy_repair(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if !drill.store.has_commands {
        return Ok(());
    }
    backup::settle(drill)?;
    let name = format!("busy-{}", drill.unique_number());
    drill.require(&highwater(&format!("topic create {name} -p 1 -r 1 --if-not-exists")))?;
    drill.require(&format!("echo first-of-{name} | {}", highwater(&format!("produce {name}"))))?;
    backup::catch_up(drill)?;
    drill.require(&highwater("config set highwater.tiering.interval.ms=1"))?;
    drill.run_setup(&format!(
        "seq 100000 | {} >/dev/null 2>&1 & writer=$!",
        highwater(&format!("produce {name} --rate 200"))
    ));
    drill.run(&format!("sleep 0.5; grep -rlF first-of-{name} stores/main/topics | xargs rm"));
    let repaired =
        drill.require(&highwater_within(30, &format!("backup now {name}{}", rng.pick(&["", " --anew"]))));
    drill.run("kill $writer; wait $writer");
    repaired?;
    backup::dry_run_restore(drill).map_err(|detail| {
        Failure::new(Oracle::NoFalseSuccess, "a backup lacks a chunk after its repair", detail)
    })?;
    backup::resume_uploads(drill)?;
    drill.require(&highwater(&format!("topic delete {name} --if-exists")))?;
    drill.ledger.acknowledge(Key::Topic(name), Value::Absent);
    Ok(())
}
