//! Steps of a migration: changes in the source and the target while mirrors run, and the commands that compare the two.

use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::migration::{self, COMPARISON_SECONDS, GROUPS, MIRRORS, PREFIX, at_source};
use crate::drills::plan::Rng;
use crate::drills::views::{items, text};
use crate::ports::cluster_ports;
use serde_json::Value;
use std::time::Duration;

/// The source's default for `compression.type` differs from the target's.
const START_SOURCE: &str = "start 11 --set min.insync.replicas=1 --set compression.type=lz4 && ready 11 30";

/// Long enough for several sync rounds of a mirror.
const SYNC_WAIT: Duration = Duration::from_millis(1200);

/// Starts the source with two topics, a group and an ACL, and mirrors it.
pub(in crate::drills) fn create_source(drill: &mut Drill) -> DrillResult {
    drill.run_setup(&format!("nodes=1 cluster 1 {}", cluster_ports()));
    drill.require(START_SOURCE)?;
    for _ in 0..2 {
        let topic = new_topic(drill)?;
        drill.require(&at_source(&format!(
            "group reset-offsets {} --topic {topic}:0 --to-offset 2 --execute",
            GROUPS[0]
        )))?;
    }
    drill.require(&at_source(&format!(
        "acl allow --user {PREFIX}app --operation all --topic {PREFIX} --prefix"
    )))?;
    let keeps_longer = if drill.config.has_snapshots { " --keep-longer" } else { "" };
    drill.require(&highwater(&format!(
        "mirror create old --from \"${{brokers[1]}}\" --interval 200ms --wait{keeps_longer}"
    )))
}

fn new_name(drill: &mut Drill) -> String {
    format!("{PREFIX}{}", drill.unique_number())
}

pub(super) fn new_topic(drill: &mut Drill) -> DrillResult<String> {
    let topic = new_name(drill);
    fill(drill, &topic).map(|()| topic)
}

/// Creates the topic at the source unless it exists, and writes to its first partition.
fn fill(drill: &mut Drill, topic: &str) -> DrillResult {
    drill.require(&at_source(&format!("topic create {topic} --partitions 1 --if-not-exists")))?;
    drill.migration.topics.insert(topic.to_owned());
    let first = 10 * drill.unique_number();
    drill.require(&format!(
        "seq {first} {} | {}",
        first + 4,
        at_source(&format!("produce {topic} --partition 0"))
    ))
}

/// Picks a topic that is still mirrored, and returns it with its mirror.
fn pick_mirrored_topic(drill: &mut Drill, rng: &mut Rng) -> DrillResult<Option<(String, Value)>> {
    let mut copies = Vec::new();
    for mirror in migration::mirrors(drill)? {
        let topics = items(&mirror["topics"]).iter().filter(|topic| !migration::is_writable(topic));
        copies.extend(topics.map(|topic| (text(&topic["name"]), mirror.clone())));
    }
    Ok((!copies.is_empty()).then(|| rng.pick(&copies)))
}

fn pick_source_topic(drill: &Drill, rng: &mut Rng) -> String {
    rng.pick(&Vec::from_iter(drill.migration.topics.iter().cloned()))
}

/// Starts another migration wave, in the same mirror or in a second one.
pub(super) fn create(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let (name, topic) = (rng.pick(&MIRRORS), new_topic(drill)?);
    let topics = rng.pick(&[topic.clone(), topic, format!("'{PREFIX}*'")]);
    drill.run_unreliably(
        rng,
        "",
        &format!("mirror create {name} --from \"${{brokers[1]}}\" --interval 200ms --topics {topics}"),
    );
    Ok(())
}

/// Creates a topic in the target before the source gets one of the same name, as a client's auto-creation would.
pub(super) fn create_conflicting_topic(drill: &mut Drill, _: &mut Rng) -> DrillResult {
    let topic = new_name(drill);
    drill.require(&highwater(&format!("topic create {topic} --partitions 1 --if-not-exists")))?;
    drill.migration.conflicting_topics.insert(topic.clone());
    fill(drill, &topic)
}

/// Produces at the source, even to a promoted topic, as a producer that was not migrated would.
pub(super) fn produce(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let topic = pick_source_topic(drill, rng);
    fill(drill, &topic)
}

/// Changes a setting of a source topic, adds a partition, or recreates the topic.
pub(super) fn change_topic(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let Some((topic, _)) = pick_mirrored_topic(drill, rng)? else { return Ok(()) };
    let number = drill.unique_number();
    match rng.below(3) {
        0 => drill.require(&at_source(&format!(
            "topic alter {topic} --config max.message.bytes={}",
            900_000 + number
        ))),
        1 => {
            drill.run(&at_source(&format!("topic alter {topic} --partitions 2")));
            drill
                .require(&format!("echo {number} | {}", at_source(&format!("produce {topic} --partition 1"))))
        }
        _ => {
            drill.require(&at_source(&format!("topic delete {topic} --if-exists")))?;
            fill(drill, &topic)
        }
    }
}

/// Empties a source topic with a short retention. A mirror with `--keep-longer` must retain its records.
pub(super) fn purge(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let Some((topic, mirror)) = pick_mirrored_topic(drill, rng)? else { return Ok(()) };
    let before = migration::target_records(drill, &topic)?;
    drill.require(&at_source(&format!("topic alter {topic} --config retention.ms=1")))?;
    std::thread::sleep(2 * SYNC_WAIT);
    drill.require(&at_source(&format!("config unset retention.ms --topic {topic}")))?;
    if mirror["keeps_longer"] == true && !before.is_subset(&migration::target_records(drill, &topic)?) {
        return Err(Failure::new(
            Oracle::NoDataLoss,
            "a purge at the source empties a copy that keeps records",
            topic,
        ));
    }
    Ok(())
}

/// Changes a setting of a mirror topic in the target. The change must either fail or persist.
pub(super) fn target_setting(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let Some((topic, mirror)) = pick_mirrored_topic(drill, rng)? else { return Ok(()) };
    if rng.one_in(2) {
        drill.run(&highwater(&format!(
            "mirror create {} --exclude-settings max.message.bytes",
            text(&mirror["name"])
        )));
    }
    let value = (800_000 + drill.unique_number()).to_string();
    if !drill.run(&highwater(&format!("topic alter {topic} --config max.message.bytes={value}"))).is_ok() {
        return Ok(());
    }
    std::thread::sleep(SYNC_WAIT);
    let found =
        drill.require_output(&highwater(&format!("config get max.message.bytes --topic {topic}")))?.stdout;
    if found.contains(&value) {
        Ok(())
    } else {
        Err(Failure::new(Oracle::NoFalseSuccess, "a mirror reverts a setting", found))
    }
}

/// Commits an offset or deletes a group at the source.
pub(super) fn source_group(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let (group, topic) = (rng.pick(&GROUPS), pick_source_topic(drill, rng));
    if rng.one_in(4) {
        return drill.require(&at_source(&format!("group delete {group} --if-exists")));
    }
    let target = rng.pick(&["--to-latest", "--to-latest", "--to-earliest"]);
    drill.require(&at_source(&format!("group reset-offsets {group} --topic {topic}:0 {target} --execute")))
}

/// Commits a trial offset in the target. The group may then return to the source and commit there.
pub(super) fn target_group(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let Some((topic, _)) = pick_mirrored_topic(drill, rng)? else { return Ok(()) };
    let group = rng.pick(&GROUPS);
    let commit = format!("group reset-offsets {group} --topic {topic}:0 --to-latest --execute");
    drill.require(&highwater(&commit))?;
    drill.migration.target_commits.insert((group.to_owned(), topic.clone()));
    if rng.one_in(3) {
        return Ok(());
    }
    fill(drill, &topic)?;
    drill.require(&at_source(&commit))
}

/// Grants a permission or denies a producer at the source. The mirror must not copy that denial.
pub(super) fn acl(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let Some((topic, _)) = pick_mirrored_topic(drill, rng)? else { return Ok(()) };
    let user = new_name(drill);
    if rng.one_in(2) {
        return drill
            .require(&at_source(&format!("acl allow --user {user} --operation read --topic {topic}")));
    }
    drill.require(&at_source(&format!("acl deny --user {user} --operation write --topic {topic}")))?;
    std::thread::sleep(SYNC_WAIT);
    let rules = drill.require_output(&highwater("acl list"))?.stdout;
    if rules.contains(&format!("User:{user}")) {
        return Err(Failure::new(
            Oracle::Recoverability,
            "an ACL that fences the source denies a producer in the target",
            rules,
        ));
    }
    Ok(())
}

pub(super) fn pause_or_resume(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let Some((topic, mirror)) = pick_mirrored_topic(drill, rng)? else { return Ok(()) };
    let name = text(&mirror["name"]);
    let args = [
        format!("pause {name}"),
        format!("pause {name} {topic}"),
        format!("resume {name}"),
        format!("resume {name} --truncate --execute"),
    ];
    let args = rng.pick(&args);
    drill.run_unreliably(rng, "", &format!("mirror {args}"));
    Ok(())
}

pub(super) fn restart_source(drill: &mut Drill, _: &mut Rng) -> DrillResult {
    drill.run_setup("crash 11");
    drill.require(START_SOURCE)
}

/// Runs a command that reports on a whole mirror, and checks its report.
fn run_and_check_report(drill: &mut Drill, rng: &mut Rng, verb: &str, flags: &str) -> DrillResult {
    let name = text(&rng.pick(&migration::mirrors(drill)?)["name"]);
    let output =
        drill.run(&highwater_within(COMPARISON_SECONDS, &format!("mirror {verb} {name} --json{flags}")));
    if output.is_ok() { migration::confirm_report(drill, &name, &output) } else { Ok(()) }
}

pub(super) fn verify(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    run_and_check_report(drill, rng, "verify", "")
}

pub(super) fn promote(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    run_and_check_report(drill, rng, "promote", " --timeout 4s")
}

/// Promotes or fails over a single topic, which must then accept records.
pub(super) fn move_topic(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let Some((topic, mirror)) = pick_mirrored_topic(drill, rng)? else { return Ok(()) };
    let name = text(&mirror["name"]);
    let args =
        rng.pick(&[format!("promote {name} {topic} --timeout 4s"), format!("failover {name} {topic}")]);
    if drill.run_unreliably(rng, "", &format!("mirror {args}")).success.is_none() {
        return Ok(());
    }
    drill.require(&format!("echo moved | {}", highwater(&format!("produce {topic} --partition 0"))))
}
