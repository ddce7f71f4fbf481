//! Steps that restore a whole cluster onto empty disks, or one topic into the running cluster.

use super::data;
use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{Checked, Failure};
use crate::drills::ledger::{Key, Value};
use crate::drills::plan::Dice;
use crate::drills::store::URL;
use crate::drills::views::{items, text};
use crate::drills::{audit, backup, way_out};
use std::collections::BTreeSet;

/// Seconds that a restore gets. It watches the old cluster's lease, and waits for leaders.
pub(super) const RESTORE_SECONDS: u32 = 40;

/// Defaults under which each restored record has expired, and is deleted at once.
const SHORT_RETENTION: &str =
    "log.retention.ms=1000 --set log.retention.check.interval.ms=300 --set log.initial.task.delay.ms=0";

/// The end of each drill with a store: a new cluster gets from the backup all that the ledger has.
pub(in crate::drills) fn last_restore(drill: &mut Drill) -> Checked {
    backup::catch_up(drill)?;
    replace_cluster(drill)?;
    let branch = backup::branch_flag(drill);
    drill.insist(&highwater_within(RESTORE_SECONDS, &format!("restore {URL} --force{branch}")))?;
    audit::audit(drill)
}

/// A planned move: the nodes stop in order, all at once or one by one, and new ones take over from the store.
pub(super) fn after_clean_stop(drill: &mut Drill, dice: &mut Dice) -> Checked {
    get_ahead_of_backup(drill)?;
    if dice.one_in(2) {
        drill.stop_all()?;
    } else {
        dice.shuffled(drill.nodes()).into_iter().try_for_each(|node| drill.end(node, false))?;
    }
    restore_cluster(drill, dice)
}

/// All machines die the moment after `backup now` has succeeded.
pub(super) fn after_backup_now(drill: &mut Drill, dice: &mut Dice) -> Checked {
    get_ahead_of_backup(drill)?;
    data::offset(drill, dice)?;
    data::acl(drill, dice)?;
    backup::insist_on_backup(drill)?;
    restore_cluster(drill, dice)
}

/// All machines die with records and a schema that no backup has. Those are lost, but the schema's id must keep its meaning.
pub(super) fn with_old_backup(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    backup::pause_uploads(drill)?;
    let backed_up: BTreeSet<Key> = drill.ledger.keys().cloned().collect();
    data::insist_on_schema(drill)?;
    data::insist_on_records(drill)?;
    drill.ledger.forgive(|key| !backed_up.contains(key));
    restore_cluster(drill, dice)
}

/// The files of the new nodes have a default retention that is shorter than the age of the records.
pub(super) fn with_shorter_retention(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    let short = drill.nodes().into_iter().map(|node| (node, SHORT_RETENTION.to_owned())).collect();
    let usual = std::mem::replace(&mut drill.odd_settings, short);
    restore_cluster(drill, dice)?;
    drill.arrange("sleep 2");
    audit::audit(drill)?;
    // Topics that later steps create would lose their records with every right.
    drill.stop_all()?;
    drill.odd_settings = usual;
    way_out::mend(drill)
}

/// Gives a healthy cluster records and a schema that stay out of the backup until something asks for them.
fn get_ahead_of_backup(drill: &mut Drill) -> Checked {
    backup::settle(drill)?;
    backup::pause_uploads(drill)?;
    data::insist_on_schema(drill)?;
    data::insist_on_records(drill)
}

/// Kills what is left of the cluster, and starts a new one on empty disks. The ledger forgives nothing for that.
pub(super) fn replace_cluster(drill: &mut Drill) -> Checked {
    for node in drill.nodes() {
        drill.end(node, true)?;
    }
    admit_lowered_offsets(drill);
    drill.damaged.clear();
    drill.stranded.clear();
    drill.is_metadata_harmed = false;
    for node in drill.nodes() {
        drill.arrange(&format!("empty {node}"));
        drill.launch(node);
    }
    way_out::mend(drill)
}

/// A restore lowers an offset that lies beyond its partition's end, and a rehearsal names it.
pub(super) fn admit_lowered_offsets(drill: &mut Drill) {
    for lowered in items(&backup::rehearse(drill).unwrap_or_default()["lowered_offsets"]) {
        drill.ledger.doubt(Key::Offset { group: text(&lowered["group"]) }, Value::Is(text(&lowered["to"])));
    }
}

fn restore_cluster(drill: &mut Drill, dice: &mut Dice) -> Checked {
    replace_cluster(drill)?;
    let mut flags = vec!["", "", " --download", " --download", " --force", " --at now"];
    if drill.store.has_commands {
        flags.push(" --set max.message.bytes=2000000");
    }
    let mut done = vec![dice.pick(&flags)];
    insist_on_restore(drill, dice, done[0])?;
    if dice.one_in(2) {
        // It may refuse other flags. If it does not, it has to do what they say.
        let flag = dice.pick(&flags);
        let ran = drill.act(&highwater_within(RESTORE_SECONDS, &format!("restore {URL}{flag}")));
        done.extend(ran.is_ok().then_some(flag));
    }
    enter_flags(drill, &done);
    // The backup has brought the pause along, like any setting.
    backup::resume_uploads(drill)?;
    way_out::mend(drill)?;
    audit::audit(drill)?;
    data::insist_on_schema(drill)
}

/// Writes down what the flags of successful restores have promised.
pub(super) fn enter_flags(drill: &mut Drill, flags: &[&str]) {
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
pub(super) fn insist_on_restore(drill: &mut Drill, dice: &mut Dice, flags: &str) -> Checked {
    let branch = if flags.contains("--branch") { String::new() } else { backup::branch_flag(drill) };
    let words = format!("restore {URL}{flags}{branch}");
    if dice.one_in(3) {
        // The last moments lie around the end of its watch for the old cluster.
        let moment = dice.pick(&["0.05", "0.1", "0.2", "0.4", "3.2", "4"]);
        drill.act(&format!("timeout -k1 -sINT {moment} highwater {words}"));
    }
    let refused = |failure| Failure { kind: "a restore fails", ..failure };
    drill.insist(&highwater_within(RESTORE_SECONDS, &words)).map_err(refused)
}

/// A topic is deleted before its last record is uploaded, and comes back whole. A client may have taken its name meanwhile.
pub(super) fn deleted_topic(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    let name = format!("dropped-{}", drill.fresh_number());
    create_with_record(drill, &name)?;
    backup::catch_up(drill)?;
    backup::pause_uploads(drill)?;
    data::insist_on_record(drill, &name, 0, 0)?;
    let id = super::second_attempts::topic_id(drill, &name)?;
    drill.insist(&highwater(&format!("topic delete {name} --if-exists")))?;
    backup::resume_uploads(drill)?;
    let mut flags = format!(" --topic {name}");
    let mut restored = name.clone();
    if dice.one_in(3) {
        restored = format!("back-{}", drill.fresh_number());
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
    restore_topic(drill, dice, flags, restored)
}

pub(super) fn create_with_record(drill: &mut Drill, name: &str) -> Checked {
    let replicas = drill.shape.nodes.min(2);
    drill.insist(&highwater(&format!("topic create {name} -p 1 -r {replicas} --if-not-exists")))?;
    drill.ledger.acknowledge(Key::Topic(name.to_owned()), Value::of(1));
    data::insist_on_record(drill, name, 0, 0)
}

/// What a topic has now, or had a moment ago, comes back under another name beside it.
pub(super) fn living_topic(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    let (name, restored) = (dice.pick(&["orders", "pairs"]), format!("beside-{}", drill.fresh_number()));
    let mut flags = format!(" --topic {name} --as {restored}");
    let earlier: BTreeSet<Key> = drill.ledger.keys().cloned().collect();
    if dice.one_in(2) {
        drill.arrange("moment=$(date +%s%3N)");
        flags.push_str(" --at @$moment");
        data::insist_on_records(drill)?;
        backup::catch_up(drill)?;
    }
    drill.ledger.copy_topic(name, &restored, |key| earlier.contains(key));
    restore_topic(drill, dice, flags, restored.clone())?;
    audit::compare_acls(drill, name, &restored)
}

pub(super) fn restore_topic(
    drill: &mut Drill,
    dice: &mut Dice,
    mut flags: String,
    restored: String,
) -> Checked {
    if dice.one_in(2) {
        flags.push_str(" --download");
    }
    insist_on_restore(drill, dice, &flags)?;
    if dice.one_in(3) {
        drill.act(&highwater_within(RESTORE_SECONDS, &format!("restore {URL}{flags}")));
    }
    drill.store.tiered.insert(restored);
    audit::audit(drill)
}
