//! Steps in which the operator's first restore or backup is not the right one.

use super::data;
use super::restores::{
    RESTORE_SECONDS, create_with_record, enter_flags, insist_on_restore, replace_cluster, restore_topic,
};
use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{Checked, Failure, Oracle};
use crate::drills::ledger::{Key, Value};
use crate::drills::plan::Dice;
use crate::drills::store::URL;
use crate::drills::views::text;
use crate::drills::{audit, backup, way_out};
use std::collections::BTreeSet;

const NOTE_MOMENT: &str = "moment=$(date +%s%3N)";

/// The cluster is restored to a time that is too early, takes writes, and is then restored to the original's end.
pub(super) fn cluster(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    super::restores::admit_lowered_offsets(drill);
    drill.arrange(NOTE_MOMENT);
    let early = drill.ledger.clone();
    data::insist_on_schema(drill)?;
    backup::catch_up(drill)?;
    let original_branch = backup::branches(drill).pop();

    replace_cluster(drill)?;
    insist_on_restore(drill, dice, " --force --at @$moment")?;
    enter_flags(drill, &[]);
    let original = drill.ledger.switch_branch(early);
    way_out::mend(drill)?;
    audit::audit(drill)?;
    data::insist_on_schema(drill)?;
    backup::catch_up(drill)?;

    replace_cluster(drill)?;
    drill.ledger.switch_branch(original);
    // Unless the command asks for a choice, it must bring the original's records.
    if !drill.act(&highwater_within(RESTORE_SECONDS, &format!("restore {URL} --force"))).is_ok() {
        insist_on_restore(drill, dice, &format!(" --force --branch {}", original_branch.unwrap_or(0)))?;
    }
    way_out::mend(drill)?;
    audit::audit(drill)?;
    data::insist_on_schema(drill)
}

/// A deleted topic is restored to a time that is too early, deleted again, and restored entirely.
pub(super) fn topic(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    let name = format!("retried-{}", drill.fresh_number());
    create_with_record(drill, &name)?;
    backup::catch_up(drill)?;
    drill.arrange(NOTE_MOMENT);
    data::insist_on_record(drill, &name, 0, 0)?;
    backup::catch_up(drill)?;
    let original_id = topic_id(drill, &name)?;
    let delete = highwater(&format!("topic delete {name} --if-exists"));
    drill.insist(&delete)?;
    insist_on_restore(drill, dice, &format!(" --topic {name} --at @$moment"))?;
    if dice.one_in(2) && topic_id(drill, &name)? == original_id {
        return Err(Failure::new(
            Oracle::SuccessIsTrue,
            "a restored topic has the id of the deleted one",
            name,
        ));
    }
    drill.insist(&delete)?;
    let is_restored =
        drill.act(&highwater_within(RESTORE_SECONDS, &format!("restore {URL} --topic {name}"))).is_ok();
    let choice = if is_restored { String::new() } else { format!(" --topic-id {original_id}") };
    insist_on_restore(drill, dice, &format!(" --topic {name}{choice}"))?;
    drill.store.tiered.insert(name);
    audit::audit(drill)
}

pub(super) fn topic_id(drill: &mut Drill, name: &str) -> Checked<String> {
    let described = drill.insist_on_answer(&highwater(&format!("topic describe {name} --json")))?;
    Ok(text(&described.json()["topics"][0]["id"]))
}

/// A topic is copied as of a time between two of its uploads.
pub(super) fn between_uploads(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    backup::pause_uploads(drill)?;
    data::insist_on_records(drill)?;
    drill.arrange(NOTE_MOMENT);
    let earlier: BTreeSet<Key> = drill.ledger.keys().cloned().collect();
    data::insist_on_records(drill)?;
    backup::resume_uploads(drill)?;
    backup::catch_up(drill)?;
    let copy = format!("between-{}", drill.fresh_number());
    drill.ledger.copy_topic("orders", &copy, |key| earlier.contains(key));
    restore_topic(drill, dice, format!(" --topic orders --as {copy} --at @$moment"), copy)
}

/// The store loses a chunk of a topic whose uploads continue during `backup now`.
pub(super) fn busy_repair(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if !drill.store.has_commands {
        return Ok(());
    }
    backup::settle(drill)?;
    let name = format!("busy-{}", drill.fresh_number());
    drill.insist(&highwater(&format!("topic create {name} -p 1 -r 1 --if-not-exists")))?;
    drill.insist(&format!("echo first-of-{name} | {}", highwater(&format!("produce {name}"))))?;
    backup::catch_up(drill)?;
    drill.insist(&highwater("config set highwater.tiering.interval.ms=1"))?;
    drill.arrange(&format!(
        "seq 100000 | {} >/dev/null 2>&1 & writer=$!",
        highwater(&format!("produce {name} --rate 200"))
    ));
    drill.act(&format!("sleep 0.5; grep -rlF first-of-{name} stores/main/topics | xargs rm"));
    let repaired =
        drill.insist(&highwater_within(30, &format!("backup now {name}{}", dice.pick(&["", " --anew"]))));
    drill.act("kill $writer; wait $writer");
    repaired?;
    backup::rehearse(drill).map_err(|detail| {
        Failure::new(Oracle::SuccessIsTrue, "a backup lacks a chunk after its repair", detail)
    })?;
    backup::resume_uploads(drill)?;
    drill.insist(&highwater(&format!("topic delete {name} --if-exists")))?;
    drill.ledger.acknowledge(Key::Topic(name), Value::Absent);
    Ok(())
}
