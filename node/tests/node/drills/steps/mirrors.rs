//! Steps of a migration: what people do at the source and here while mirrors run, and the commands that give verdicts.

use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{Checked, Failure, Oracle};
use crate::drills::migration::{self, GROUPS, MIRRORS, PREFIX, VERDICT_SECONDS, there};
use crate::drills::plan::Dice;
use crate::drills::views::{items, text};
use crate::ports::cluster_ports;
use serde_json::Value;
use std::time::Duration;

/// Its default for one compared setting is not ours.
const START_SOURCE: &str = "start 11 --set min.insync.replicas=1 --set compression.type=lz4 && ready 11 30";

/// Some rounds of a mirror.
const ROUNDS: Duration = Duration::from_millis(1200);

/// Starts the source with two topics, a group and an ACL, and mirrors it.
pub(in crate::drills) fn found_source(drill: &mut Drill) -> Checked {
    drill.arrange(&format!("nodes=1 cluster 1 {}", cluster_ports()));
    drill.insist(START_SOURCE)?;
    for _ in 0..2 {
        let topic = new_topic(drill)?;
        drill.insist(&there(&format!(
            "group reset-offsets {} --topic {topic}:0 --to-offset 2 --execute",
            GROUPS[0]
        )))?;
    }
    drill
        .insist(&there(&format!("acl allow --user {PREFIX}app --operation all --topic {PREFIX} --prefix")))?;
    let keeps_longer = if drill.shape.has_snapshots { " --keep-longer" } else { "" };
    drill.insist(&highwater(&format!(
        "mirror create old --from \"${{brokers[1]}}\" --interval 200ms --wait{keeps_longer}"
    )))
}

fn new_name(drill: &mut Drill) -> String {
    format!("{PREFIX}{}", drill.fresh_number())
}

pub(super) fn new_topic(drill: &mut Drill) -> Checked<String> {
    let topic = new_name(drill);
    fill(drill, &topic).map(|()| topic)
}

/// Creates the topic at the source unless it is there, and writes to its first partition.
fn fill(drill: &mut Drill, topic: &str) -> Checked {
    drill.insist(&there(&format!("topic create {topic} --partitions 1 --if-not-exists")))?;
    drill.migration.topics.insert(topic.to_owned());
    let first = 10 * drill.fresh_number();
    drill.insist(&format!("seq {first} {} | {}", first + 4, there(&format!("produce {topic} --partition 0"))))
}

/// One topic that a mirror still copies, with that mirror.
fn pick_copy(drill: &mut Drill, dice: &mut Dice) -> Checked<Option<(String, Value)>> {
    let mut copies = Vec::new();
    for mirror in migration::mirrors(drill)? {
        let topics = items(&mirror["topics"]).iter().filter(|topic| !migration::takes_writes(topic));
        copies.extend(topics.map(|topic| (text(&topic["name"]), mirror.clone())));
    }
    Ok((!copies.is_empty()).then(|| dice.pick(&copies)))
}

fn pick_source_topic(drill: &Drill, dice: &mut Dice) -> String {
    dice.pick(&Vec::from_iter(drill.migration.topics.iter().cloned()))
}

/// Another wave, in the same mirror or in a second one.
pub(super) fn create(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let (name, topic) = (dice.pick(&MIRRORS), new_topic(drill)?);
    let topics = dice.pick(&[topic.clone(), topic, format!("'{PREFIX}*'")]);
    drill.order(
        dice,
        "",
        &format!("mirror create {name} --from \"${{brokers[1]}}\" --interval 200ms --topics {topics}"),
    );
    Ok(())
}

/// A client has asked for a topic here before the source had it.
pub(super) fn squat(drill: &mut Drill, _: &mut Dice) -> Checked {
    let topic = new_name(drill);
    drill.insist(&highwater(&format!("topic create {topic} --partitions 1 --if-not-exists")))?;
    drill.migration.squatters.insert(topic.clone());
    fill(drill, &topic)
}

/// Also to a topic that is promoted, as a forgotten producer does.
pub(super) fn produce(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let topic = pick_source_topic(drill, dice);
    fill(drill, &topic)
}

/// The source changes a topic: a setting, its partitions, or the topic itself.
pub(super) fn change_topic(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let Some((topic, _)) = pick_copy(drill, dice)? else { return Ok(()) };
    let number = drill.fresh_number();
    match dice.below(3) {
        0 => drill
            .insist(&there(&format!("topic alter {topic} --config max.message.bytes={}", 900_000 + number))),
        1 => {
            drill.act(&there(&format!("topic alter {topic} --partitions 2")));
            drill.insist(&format!("echo {number} | {}", there(&format!("produce {topic} --partition 1"))))
        }
        _ => {
            drill.insist(&there(&format!("topic delete {topic} --if-exists")))?;
            fill(drill, &topic)
        }
    }
}

/// Somebody empties a topic at the source by a short retention. A mirror that keeps records longer must not notice.
pub(super) fn purge(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let Some((topic, mirror)) = pick_copy(drill, dice)? else { return Ok(()) };
    let before = migration::records_here(drill, &topic)?;
    drill.insist(&there(&format!("topic alter {topic} --config retention.ms=1")))?;
    std::thread::sleep(2 * ROUNDS);
    drill.insist(&there(&format!("config unset retention.ms --topic {topic}")))?;
    if mirror["keeps_longer"] == true && !before.is_subset(&migration::records_here(drill, &topic)?) {
        return Err(Failure::new(
            Oracle::NothingIsLost,
            "a purge at the source empties a copy that keeps records",
            topic,
        ));
    }
    Ok(())
}

/// A setting is made here. That is refused, or it stays.
pub(super) fn setting_here(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let Some((topic, mirror)) = pick_copy(drill, dice)? else { return Ok(()) };
    if dice.one_in(2) {
        drill.act(&highwater(&format!(
            "mirror create {} --exclude-settings max.message.bytes",
            text(&mirror["name"])
        )));
    }
    let value = (800_000 + drill.fresh_number()).to_string();
    if !drill.act(&highwater(&format!("topic alter {topic} --config max.message.bytes={value}"))).is_ok() {
        return Ok(());
    }
    std::thread::sleep(ROUNDS);
    let found =
        drill.insist_on_answer(&highwater(&format!("config get max.message.bytes --topic {topic}")))?.stdout;
    if found.contains(&value) {
        Ok(())
    } else {
        Err(Failure::new(Oracle::SuccessIsTrue, "a mirror takes a setting back", found))
    }
}

/// A group works at the source, or is deleted there.
pub(super) fn group_there(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let (group, topic) = (dice.pick(&GROUPS), pick_source_topic(drill, dice));
    if dice.one_in(4) {
        return drill.insist(&there(&format!("group delete {group} --if-exists")));
    }
    let target = dice.pick(&["--to-latest", "--to-latest", "--to-earliest"]);
    drill.insist(&there(&format!("group reset-offsets {group} --topic {topic}:0 {target} --execute")))
}

/// A group is tried here, and may go back and work on at the source.
pub(super) fn group_here(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let Some((topic, _)) = pick_copy(drill, dice)? else { return Ok(()) };
    let group = dice.pick(&GROUPS);
    let commit = format!("group reset-offsets {group} --topic {topic}:0 --to-latest --execute");
    drill.insist(&highwater(&commit))?;
    drill.migration.tried.insert((group.to_owned(), topic.clone()));
    if dice.one_in(3) {
        return Ok(());
    }
    fill(drill, &topic)?;
    drill.insist(&there(&commit))
}

/// The source grants a right, or shuts a writer out. That writer must get in here.
pub(super) fn acl(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let Some((topic, _)) = pick_copy(drill, dice)? else { return Ok(()) };
    let user = new_name(drill);
    if dice.one_in(2) {
        return drill.insist(&there(&format!("acl allow --user {user} --operation read --topic {topic}")));
    }
    drill.insist(&there(&format!("acl deny --user {user} --operation write --topic {topic}")))?;
    std::thread::sleep(ROUNDS);
    let rules = drill.insist_on_answer(&highwater("acl list"))?.stdout;
    if rules.contains(&format!("User:{user}")) {
        return Err(Failure::new(
            Oracle::ThereIsAWayOut,
            "a fence of the source shuts a writer out here",
            rules,
        ));
    }
    Ok(())
}

pub(super) fn pause_or_resume(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let Some((topic, mirror)) = pick_copy(drill, dice)? else { return Ok(()) };
    let name = text(&mirror["name"]);
    let words = [
        format!("pause {name}"),
        format!("pause {name} {topic}"),
        format!("resume {name}"),
        format!("resume {name} --truncate --execute"),
    ];
    let words = dice.pick(&words);
    drill.order(dice, "", &format!("mirror {words}"));
    Ok(())
}

pub(super) fn restart_source(drill: &mut Drill, _: &mut Dice) -> Checked {
    drill.arrange("crash 11");
    drill.insist(START_SOURCE)
}

/// Runs a command that gives a verdict on a whole mirror.
fn judge(drill: &mut Drill, dice: &mut Dice, verb: &str, flags: &str) -> Checked {
    let name = text(&dice.pick(&migration::mirrors(drill)?)["name"]);
    let ran = drill.act(&highwater_within(VERDICT_SECONDS, &format!("mirror {verb} {name} --json{flags}")));
    if ran.is_ok() { migration::confirm_verdict(drill, &name, &ran) } else { Ok(()) }
}

pub(super) fn verify(drill: &mut Drill, dice: &mut Dice) -> Checked {
    judge(drill, dice, "verify", "")
}

pub(super) fn promote(drill: &mut Drill, dice: &mut Dice) -> Checked {
    judge(drill, dice, "promote", " --timeout 4s")
}

/// One topic moves by itself, and must take records then.
pub(super) fn move_topic(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let Some((topic, mirror)) = pick_copy(drill, dice)? else { return Ok(()) };
    let name = text(&mirror["name"]);
    let words =
        dice.pick(&[format!("promote {name} {topic} --timeout 4s"), format!("failover {name} {topic}")]);
    if drill.order(dice, "", &format!("mirror {words}")).success.is_none() {
        return Ok(());
    }
    drill.insist(&format!("echo moved | {}", highwater(&format!("produce {topic} --partition 0"))))
}
