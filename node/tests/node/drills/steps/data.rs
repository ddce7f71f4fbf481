//! Steps that write data: records, offsets, schemas, settings, ACLs and topics.

use super::PARTITIONS;
use crate::drills::drill::{Drill, Outcome, highwater, highwater_within};
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::ledger::{Key, Value};
use crate::drills::plan::Rng;
use crate::drills::views::text;

/// Produces one record with `acks=all` and `padding` extra bytes. The error contains the command's output.
pub(super) fn write(drill: &mut Drill, topic: &str, partition: i64, padding: usize) -> Result<(), String> {
    let text = format!("record-{}", drill.unique_number());
    let input =
        if padding == 0 { format!("echo {text}") } else { format!("printf '{text} %0{padding}d\\n' 0") };
    // With a format, the command does not wait for a schema registry that has no leader.
    let args = format!("produce {topic} -p {partition} --value-format raw");
    let produce = highwater_within(drill.command_seconds(), &args);
    let output = drill.run(&format!("{input} | {produce}"));
    let key = Key::Record { topic: topic.to_owned(), partition, text };
    if output.is_ok() {
        drill.ledger.acknowledge(key, Value::of(1));
        return Ok(());
    }
    drill.ledger.record_indeterminate(key, Value::of(1));
    Err(format!("{topic}-{partition}: exit {}: {}", output.code, output.combined()))
}

/// Produces a record that the cluster may reject. The ledger records the outcome.
pub(super) fn try_write(drill: &mut Drill, topic: &str, partition: i64) {
    let _ = write(drill, topic, partition, 0);
}

/// Produces records until the cluster acknowledges one.
pub(in crate::drills) fn require_record(
    drill: &mut Drill,
    topic: &str,
    partition: i64,
    padding: usize,
) -> DrillResult {
    // Keep only the first and the last attempt in the reproduction script.
    let script_len = drill.commands.len() + 1;
    let written = drill.retry(drill.timeout, |drill| {
        drill.commands.truncate(script_len);
        write(drill, topic, partition, padding)
    });
    written.map_err(|message| Failure::new(Oracle::Recoverability, "a partition accepts no records", message))
}

/// Changes the metadata, which needs a controller.
pub(super) fn require_setting(drill: &mut Drill) -> DrillResult {
    let value = 5000 + drill.unique_number();
    let key = Key::Setting { topic: None, name: "max.connections".to_owned() };
    drill.require(&highwater(&format!("config set max.connections={value}")))?;
    drill.ledger.acknowledge(key, Value::of(value));
    Ok(())
}

/// Tries to produce one record to each partition.
pub(super) fn produce(drill: &mut Drill, _: &mut Rng) -> DrillResult {
    for (topic, partition) in PARTITIONS {
        try_write(drill, topic, partition);
    }
    Ok(())
}

/// Produces to each partition until it acknowledges a record.
pub(super) fn require_records(drill: &mut Drill) -> DrillResult {
    PARTITIONS.into_iter().try_for_each(|(topic, partition)| require_record(drill, topic, partition, 0))
}

/// Registers a new schema, and checks that its id was never assigned before.
pub(super) fn require_schema(drill: &mut Drill) -> DrillResult {
    let (subject, input) = new_schema(drill);
    let register = highwater(&format!("schema register {subject} - --type avro --json"));
    let id = Value::Is(text(&drill.require_output(&format!("{input}{register}"))?.json()["id"]));
    if let Some(other) = drill.ledger.subject_with_id(&id) {
        let detail = format!("{subject} has the id of {other:?}: {id:?}");
        return Err(Failure::new(Oracle::NoFalseSuccess, "a schema id is reused", detail));
    }
    drill.ledger.acknowledge(Key::Schema { subject }, id);
    Ok(())
}

/// Returns a new subject, and a pipeline prefix that feeds its schema to a command.
fn new_schema(drill: &mut Drill) -> (String, String) {
    let number = drill.unique_number();
    (format!("subject-{number}"), format!(r#"echo '{{"type":"fixed","name":"F","size":{number}}}' | "#))
}

/// One time in three, picks a required key of the ledger for deletion.
fn pick_key_to_delete(drill: &Drill, rng: &mut Rng, is_of_kind: impl Fn(&Key) -> bool) -> Option<Key> {
    let required: Vec<&Key> = drill.ledger.required_keys().filter(|key| is_of_kind(key)).collect();
    let should_delete = rng.one_in(3) && !required.is_empty();
    should_delete.then(|| rng.pick(&required).clone())
}

/// Records the value at the JSON `pointer` of the command's output in the ledger.
fn record_printed_value(drill: &mut Drill, outcome: &Outcome, key: Key, pointer: &str) {
    match &outcome.success {
        Some(output) => {
            let printed = text(output.json().pointer(pointer).expect("the command prints the value"));
            drill.record_outcome(outcome, key, Value::Is(printed));
        }
        None => drill.ledger.record_indeterminate(key, Value::Any),
    }
}

/// Commits an offset of a group, or deletes a group.
pub(super) fn offset(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if let Some(Key::Offset { group }) =
        pick_key_to_delete(drill, rng, |key| matches!(key, Key::Offset { .. }))
    {
        let outcome = drill.run_unreliably(rng, "", &format!("group delete {group} --if-exists"));
        drill.record_outcome(&outcome, Key::Offset { group }, Value::Absent);
        return Ok(());
    }
    let group = rng.pick(&["billing", "shipping"]).to_owned();
    let target = rng.pick(&["--to-latest", "--to-latest", "--to-earliest", "--to-offset 1"]);
    let args = format!("group reset-offsets {group} --topic orders:0 {target} --execute --json");
    let outcome = drill.run_unreliably(rng, "", &args);
    record_printed_value(drill, &outcome, Key::Offset { group }, "/partitions/0/new_offset");
    Ok(())
}

/// Registers a schema under a new subject, or deletes a subject.
pub(super) fn schema(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if let Some(Key::Schema { subject }) =
        pick_key_to_delete(drill, rng, |key| matches!(key, Key::Schema { .. }))
    {
        let outcome = drill.run_unreliably(rng, "", &format!("schema delete {subject} --if-exists"));
        drill.record_outcome(&outcome, Key::Schema { subject }, Value::Absent);
        return Ok(());
    }
    let (subject, input) = new_schema(drill);
    let outcome =
        drill.run_unreliably(rng, &input, &format!("schema register {subject} - --type avro --json"));
    record_printed_value(drill, &outcome, Key::Schema { subject }, "/id");
    Ok(())
}

/// Sets or unsets a setting of a topic or of all brokers. None of the values deletes records.
pub(super) fn setting(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let number = drill.unique_number();
    let (topic, name, value) = rng.pick(&[
        (Some("orders"), "retention.bytes", 1_000_000_000 + number),
        (Some("pairs"), "max.message.bytes", 1_000_000 + number),
        (Some("pairs"), "min.insync.replicas", drill.config.nodes.min(2) as u64),
        (None, "max.connections", 5000 + number),
    ]);
    let scope_flag = topic.map(|topic| format!(" --topic {topic}")).unwrap_or_default();
    let (args, value) = if rng.one_in(4) {
        (format!("config unset {name}{scope_flag}"), Value::Absent)
    } else {
        (format!("config set {name}={value}{scope_flag}"), Value::of(value))
    };
    let outcome = drill.run_unreliably(rng, "", &args);
    drill.record_outcome(
        &outcome,
        Key::Setting { topic: topic.map(str::to_owned), name: name.to_owned() },
        value,
    );
    Ok(())
}

/// Grants a permission to a new user, or revokes one.
pub(super) fn acl(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if let Some(Key::Acl { user }) = pick_key_to_delete(drill, rng, |key| matches!(key, Key::Acl { .. })) {
        let outcome = drill.run_unreliably(rng, "", &format!("acl remove --user {user}"));
        drill.record_outcome(&outcome, Key::Acl { user }, Value::Absent);
        return Ok(());
    }
    let user = format!("user-{}", drill.unique_number());
    let operation = rng.pick(&["read", "write"]);
    let outcome = drill.run_unreliably(
        rng,
        "",
        &format!("acl allow --user {user} --operation {operation} --topic orders"),
    );
    drill.record_outcome(&outcome, Key::Acl { user }, Value::of(operation));
    Ok(())
}

/// Creates the topic `scratch` with a record. If it exists, adds a partition, or deletes and possibly recreates it.
pub(super) fn topic(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let key = Key::Topic("scratch".to_owned());
    let counts = ["1", "2"].map(str::to_owned);
    let may_exist = counts.iter().any(|count| drill.ledger.allows(&key, Some(count)));
    if may_exist && drill.ledger.allows(&key, None) {
        // An earlier command may still create or delete the topic, so its state is indeterminate.
        return Ok(());
    }
    if may_exist && rng.one_in(3) {
        let outcome = drill.run_unreliably(rng, "", "topic alter scratch --partitions 2");
        drill.record_outcome(&outcome, key, Value::of(2));
        return Ok(());
    }
    if may_exist {
        let outcome = drill.run_unreliably(rng, "", "topic delete scratch --if-exists --force");
        let records: Vec<Key> =
            drill.ledger.keys().filter(|key| key.is_record_of("scratch")).cloned().collect();
        for deleted in records.into_iter().chain([key.clone()]) {
            drill.record_outcome(&outcome, deleted, Value::Absent);
        }
        if outcome.is_indeterminate || rng.one_in(3) {
            return Ok(());
        }
    }
    let replicas = drill.config.nodes.min(3);
    let outcome =
        drill.run_unreliably(rng, "", &format!("topic create scratch -p 1 -r {replicas} --if-not-exists"));
    drill.record_outcome(&outcome, key, Value::of(1));
    if outcome.success.is_some() {
        try_write(drill, "scratch", 0);
    }
    Ok(())
}
