//! Second attempts of a migration: the real mirror after a trial, and the stage after a completed one.

use super::mirrors::new_topic;
use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::migration::{self, COMPARISON_SECONDS, at_source};
use crate::drills::plan::Rng;
use crate::drills::views::{items, text};

/// The schema registry of the source's node.
const SOURCE_REGISTRY: &str = "http://127.0.0.1:$((ports[1] + 105))";

fn run_mirror_command(drill: &mut Drill, args: &str) -> DrillResult {
    drill.require(&highwater_within(COMPARISON_SECONDS, &format!("mirror {args}")))
}

fn create_mirror(drill: &mut Drill, name: &str, flags: &str) -> DrillResult {
    run_mirror_command(drill, &format!("create {name} --from \"${{brokers[1]}}\" --interval 200ms {flags}"))
}

fn delete_mirrors(drill: &mut Drill) -> DrillResult {
    for mirror in migration::mirrors(drill)? {
        run_mirror_command(
            drill,
            &format!("delete {} --delete-topics --execute --force", text(&mirror["name"])),
        )?;
    }
    Ok(())
}

/// Returns one field of each item that `highwater NOUN list` shows in the target.
fn list(drill: &mut Drill, noun: &str, array: &str, field: &str) -> DrillResult<Vec<String>> {
    let json = drill.require_output(&highwater(&format!("{noun} list --json")))?.json();
    Ok(items(&json[array]).iter().map(|item| text(&item[field])).collect())
}

fn has_acl(drill: &mut Drill, user: &str) -> DrillResult<bool> {
    Ok(list(drill, "acl", "rules", "principal")?.contains(&format!("User:{user}")))
}

/// Fails with `violation` unless `condition` holds soon. A broker may answer from slightly stale metadata.
fn check(
    drill: &mut Drill,
    violation: &'static str,
    name: &str,
    condition: impl Fn(&mut Drill) -> DrillResult<bool>,
) -> DrillResult {
    drill.retry(drill.staleness_max, |drill| {
        condition(drill)?
            .then_some(())
            .ok_or_else(|| Failure::new(Oracle::NoFalseSuccess, violation, name.to_owned()))
    })
}

/// Deletes all mirrors, and creates a topic at the source that a user of the same name may read.
fn start_attempt(drill: &mut Drill) -> DrillResult<String> {
    delete_mirrors(drill)?;
    let name = new_topic(drill)?;
    drill.require(&at_source(&format!("acl allow --user {name} --operation read --topic {name}")))?;
    Ok(name)
}

/// Rolls a trial back. The next mirror must keep a migrated group's offset, and follow a revocation.
pub(super) fn repeat_after_trial(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let name = &start_attempt(drill)?;
    let commit =
        |offset: i64| format!("group reset-offsets {name} --topic {name}:0 --to-offset {offset} --execute");
    let flags = format!("--topics {name} --wait");
    drill.require(&at_source(&commit(1)))?;
    create_mirror(drill, "trial", &flags)?;
    drill.require(&highwater(&commit(4)))?;
    delete_mirrors(drill)?;
    let has_returned = rng.one_in(3);
    if has_returned {
        drill.require(&at_source(&commit(2)))?;
    }
    create_mirror(drill, "old", &flags)?;
    check(drill, "a group has the wrong offset after a rollback", name, |drill| {
        let json = drill.require_output(&highwater(&format!("group describe {name} --json")))?.json();
        Ok(json["groups"][0]["partitions"][0]["committed_offset"] == if has_returned { 2 } else { 4 })
    })?;
    drill.require(&at_source(&format!("acl remove --user {name}")))?;
    check(drill, "a revoked ACL outlives a trial", name, |drill| Ok(!has_acl(drill, name)?))?;
    // Later steps know only the groups of `GROUPS`.
    let delete = format!("group delete {name} --if-exists");
    drill.require(&at_source(&delete))?;
    drill.require(&highwater(&delete))
}

/// Completes one stage. The next one must neither grant a revoked ACL again nor delete a migrated subject.
pub(super) fn start_second_stage(drill: &mut Drill, _: &mut Rng) -> DrillResult {
    let name = &start_attempt(drill)?;
    // A context has its own schema ids, which cannot collide with those in the ledger.
    let subject = &format!(":.{name}:value");
    let schema_command =
        |args: String| at_source(&format!("schema {args} --schema-registry {SOURCE_REGISTRY}"));
    let flags = |topic: &str| format!("--topics {topic} --schemas {SOURCE_REGISTRY} --wait");
    drill.require(&format!(
        "echo '\"long\"' | {}",
        schema_command(format!("register {subject} - --type avro"))
    ))?;
    create_mirror(drill, "first", &flags(name))?;
    // The commands name their topics, because those of earlier steps may have late records at the source.
    run_mirror_command(drill, &format!("promote first {name}"))?;
    delete_mirrors(drill)?;
    drill.require(&highwater(&format!("acl remove --user {name}")))?;

    let next = new_topic(drill)?;
    create_mirror(drill, "old", &flags(&next))?;
    drill.require(&schema_command(format!("delete {subject} --if-exists")))?;
    run_mirror_command(drill, &format!("verify old {next}"))?;
    check(drill, "a later stage grants a revoked ACL", name, |drill| Ok(!has_acl(drill, name)?))?;
    check(drill, "a later stage deletes a subject", name, |drill| {
        Ok(list(drill, "schema", "subjects", "subject")?.contains(subject))
    })?;
    create_mirror(drill, "old", "--schemas none")
}
