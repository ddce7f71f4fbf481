//! Steps that give the cluster something to keep: records, offsets, schemas, settings, ACLs and topics.

use super::PARTITIONS;
use crate::drills::drill::{Drill, Outcome, highwater, highwater_within};
use crate::drills::failure::{Checked, Failure, Oracle};
use crate::drills::ledger::{Key, Value};
use crate::drills::plan::Dice;
use crate::drills::views::text;

/// Produces one record with `acks=all`, and so many bytes of padding. The error is what the command said.
pub(super) fn write(drill: &mut Drill, topic: &str, partition: i64, padding: usize) -> Result<(), String> {
    let text = format!("record-{}", drill.fresh_number());
    let input =
        if padding == 0 { format!("echo {text}") } else { format!("printf '{text} %0{padding}d\\n' 0") };
    let produce = highwater_within(drill.command_seconds(), &format!("produce {topic} -p {partition}"));
    let ran = drill.act(&format!("{input} | {produce}"));
    let key = Key::Record { topic: topic.to_owned(), partition, text };
    if ran.is_ok() {
        drill.ledger.acknowledge(key, Value::of(1));
        return Ok(());
    }
    drill.ledger.doubt(key, Value::of(1));
    Err(format!("{topic}-{partition}: exit {}: {}", ran.code, ran.said()))
}

/// The same where the cluster may well refuse. The ledger knows whether it did.
pub(super) fn try_write(drill: &mut Drill, topic: &str, partition: i64) {
    let _ = write(drill, topic, partition, 0);
}

/// The same where the cluster must take a record.
pub(in crate::drills) fn insist_on_record(
    drill: &mut Drill,
    topic: &str,
    partition: i64,
    padding: usize,
) -> Checked {
    // The list of commands gets the first attempt and the last one.
    let listed = drill.commands.len() + 1;
    let written = drill.retry(drill.patience, |drill| {
        drill.commands.truncate(listed);
        write(drill, topic, partition, padding)
    });
    written.map_err(|said| Failure::new(Oracle::ThereIsAWayOut, "a partition takes no records", said))
}

/// Changes the metadata, which needs a controller.
pub(super) fn insist_on_setting(drill: &mut Drill) -> Checked {
    let value = 5000 + drill.fresh_number();
    let key = Key::Setting { topic: None, name: "max.connections".to_owned() };
    drill.insist(&highwater(&format!("config set max.connections={value}")))?;
    drill.ledger.acknowledge(key, Value::of(value));
    Ok(())
}

/// A record for each partition.
pub(super) fn produce(drill: &mut Drill, _: &mut Dice) -> Checked {
    for (topic, partition) in PARTITIONS {
        try_write(drill, topic, partition);
    }
    Ok(())
}

/// The same where the cluster must take them.
pub(super) fn insist_on_records(drill: &mut Drill) -> Checked {
    PARTITIONS.into_iter().try_for_each(|(topic, partition)| insist_on_record(drill, topic, partition, 0))
}

/// Registers a schema that no cluster has seen, which must get an id that no other one has had.
pub(super) fn insist_on_schema(drill: &mut Drill) -> Checked {
    let (subject, input) = new_schema(drill);
    let register = highwater(&format!("schema register {subject} - --type avro --json"));
    let id = Value::Is(text(&drill.insist_on_answer(&format!("{input}{register}"))?.json()["id"]));
    if let Some(other) = drill.ledger.subject_with_id(&id) {
        let detail = format!("{subject} has the id of {other:?}: {id:?}");
        return Err(Failure::new(Oracle::SuccessIsTrue, "a schema id is given out again", detail));
    }
    drill.ledger.acknowledge(Key::Schema { subject }, id);
    Ok(())
}

/// A new subject, and the pipe that gives a command its schema.
fn new_schema(drill: &mut Drill) -> (String, String) {
    let number = drill.fresh_number();
    (format!("subject-{number}"), format!(r#"echo '{{"type":"fixed","name":"F","size":{number}}}' | "#))
}

/// One of the keys that the ledger owes, for a command that deletes it.
fn victim(drill: &Drill, dice: &mut Dice, is_of_kind: impl Fn(&Key) -> bool) -> Option<Key> {
    let owed: Vec<&Key> = drill.ledger.owed().filter(|key| is_of_kind(key)).collect();
    let deletes = dice.one_in(3) && !owed.is_empty();
    deletes.then(|| dice.pick(&owed).clone())
}

/// Enters a value that only the command's output tells.
fn enter_told(drill: &mut Drill, outcome: &Outcome, key: Key, pointer: &str) {
    match &outcome.success {
        Some(ran) => {
            let told = text(ran.json().pointer(pointer).expect("the command tells the value"));
            drill.enter(outcome, key, Value::Is(told));
        }
        None => drill.ledger.doubt(key, Value::Any),
    }
}

/// Commits an offset of a group, or deletes a group.
pub(super) fn offset(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if let Some(Key::Offset { group }) = victim(drill, dice, |key| matches!(key, Key::Offset { .. })) {
        let outcome = drill.order(dice, "", &format!("group delete {group} --if-exists"));
        drill.enter(&outcome, Key::Offset { group }, Value::Absent);
        return Ok(());
    }
    let group = dice.pick(&["billing", "shipping"]).to_owned();
    let target = dice.pick(&["--to-latest", "--to-latest", "--to-earliest", "--to-offset 1"]);
    let words = format!("group reset-offsets {group} --topic orders:0 {target} --execute --json");
    let outcome = drill.order(dice, "", &words);
    enter_told(drill, &outcome, Key::Offset { group }, "/partitions/0/new_offset");
    Ok(())
}

/// Registers a schema under a new subject, or deletes a subject.
pub(super) fn schema(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if let Some(Key::Schema { subject }) = victim(drill, dice, |key| matches!(key, Key::Schema { .. })) {
        let outcome = drill.order(dice, "", &format!("schema delete {subject} --if-exists"));
        drill.enter(&outcome, Key::Schema { subject }, Value::Absent);
        return Ok(());
    }
    let (subject, input) = new_schema(drill);
    let outcome = drill.order(dice, &input, &format!("schema register {subject} - --type avro --json"));
    enter_told(drill, &outcome, Key::Schema { subject }, "/id");
    Ok(())
}

/// Sets or unsets a setting of a topic or of all brokers. No value is one that deletes records.
pub(super) fn setting(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let number = drill.fresh_number();
    let (topic, name, value) = dice.pick(&[
        (Some("orders"), "retention.bytes", 1_000_000_000 + number),
        (Some("pairs"), "max.message.bytes", 1_000_000 + number),
        (Some("pairs"), "min.insync.replicas", drill.shape.nodes.min(2) as u64),
        (None, "max.connections", 5000 + number),
    ]);
    let whose = topic.map(|topic| format!(" --topic {topic}")).unwrap_or_default();
    let (words, value) = if dice.one_in(4) {
        (format!("config unset {name}{whose}"), Value::Absent)
    } else {
        (format!("config set {name}={value}{whose}"), Value::of(value))
    };
    let outcome = drill.order(dice, "", &words);
    drill.enter(&outcome, Key::Setting { topic: topic.map(str::to_owned), name: name.to_owned() }, value);
    Ok(())
}

/// Gives a new user a permission, or takes one away.
pub(super) fn acl(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if let Some(Key::Acl { user }) = victim(drill, dice, |key| matches!(key, Key::Acl { .. })) {
        let outcome = drill.order(dice, "", &format!("acl remove --user {user}"));
        drill.enter(&outcome, Key::Acl { user }, Value::Absent);
        return Ok(());
    }
    let user = format!("user-{}", drill.fresh_number());
    let operation = dice.pick(&["read", "write"]);
    let outcome =
        drill.order(dice, "", &format!("acl allow --user {user} --operation {operation} --topic orders"));
    drill.enter(&outcome, Key::Acl { user }, Value::of(operation));
    Ok(())
}

/// Creates the topic `scratch` with a record. If it is there, it gets more partitions, or is deleted and perhaps made again.
pub(super) fn topic(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let key = Key::Topic("scratch".to_owned());
    let counts = ["1", "2"].map(str::to_owned);
    let may_be_there = counts.iter().any(|count| drill.ledger.admits(&key, Some(count)));
    if may_be_there && drill.ledger.admits(&key, None) {
        // An earlier command may still create or delete it, so nothing more can be known of it.
        return Ok(());
    }
    if may_be_there && dice.one_in(3) {
        let outcome = drill.order(dice, "", "topic alter scratch --partitions 2");
        drill.enter(&outcome, key, Value::of(2));
        return Ok(());
    }
    if may_be_there {
        let outcome = drill.order(dice, "", "topic delete scratch --if-exists");
        let records: Vec<Key> =
            drill.ledger.keys().filter(|key| key.is_record_of("scratch")).cloned().collect();
        for deleted in records.into_iter().chain([key.clone()]) {
            drill.enter(&outcome, deleted, Value::Absent);
        }
        if outcome.is_doubtful || dice.one_in(3) {
            return Ok(());
        }
    }
    let replicas = drill.shape.nodes.min(3);
    let outcome = drill.order(dice, "", &format!("topic create scratch -p 1 -r {replicas} --if-not-exists"));
    drill.enter(&outcome, key, Value::of(1));
    if outcome.success.is_some() {
        try_write(drill, "scratch", 0);
    }
    Ok(())
}
