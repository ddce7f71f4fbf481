//! The source cluster of a drill's mirrors, and an oracle that checks mirror reports by reading both clusters itself.
//!
//! The source is node 11. Its topics, groups and users all start with [`PREFIX`], so the ledger's audit can skip them.

use super::drill::{Drill, highwater, highwater_within};
use super::failure::{DrillResult, Failure, Oracle};
use super::shell::CommandOutput;
use super::views::{items, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const PREFIX: &str = "src-";
pub(super) const MIRRORS: [&str; 2] = ["old", "wave"];
pub(super) const GROUPS: [&str; 2] = ["src-billing", "src-shipping"];

/// The clusters have different defaults for the first setting, and steps change the second.
const COMPARED_SETTINGS: [&str; 2] = ["compression.type", "max.message.bytes"];

/// The timeout of a command that compares both clusters.
pub(super) const COMPARISON_SECONDS: u32 = 40;

/// Facts about the drill's actions that the oracle cannot read from the clusters.
#[derive(Default)]
pub(super) struct Migration {
    /// The topics of the source.
    pub(super) topics: BTreeSet<String>,
    /// Topics that the drill created in the target with the name of a source topic.
    pub(super) conflicting_topics: BTreeSet<String>,
    /// The group and topic of each commit in the target.
    pub(super) target_commits: BTreeSet<(String, String)>,
}

/// Returns a command line that runs against the source.
pub(super) fn at_source(args: &str) -> String {
    format!("at_source {}", highwater(args))
}

/// Returns the mirrors that `mirror status` lists.
pub(super) fn mirrors(drill: &mut Drill) -> DrillResult<Vec<Value>> {
    Ok(items(&read(drill, &highwater("mirror status --json"))?.json()["mirrors"]).to_vec())
}

pub(super) fn is_writable(topic: &Value) -> bool {
    topic["state"] == "promoted" || topic["state"] == "failed-over"
}

fn read(drill: &mut Drill, line: &str) -> DrillResult<CommandOutput> {
    drill.retry(drill.timeout, |drill| {
        let output = drill.shell.run(line);
        let failure = Failure::new(
            Oracle::Recoverability,
            "a healthy cluster cannot be read",
            format!("{line}\n{}", output.combined()),
        );
        if output.is_ok() || output.combined().contains("there is no group") {
            Ok(output)
        } else {
            Err(failure)
        }
    })
}

/// Runs a command against the target and the source, and returns the outputs in that order.
fn read_both(drill: &mut Drill, args: &str) -> DrillResult<[CommandOutput; 2]> {
    Ok([read(drill, &highwater(args))?, read(drill, &at_source(args))?])
}

fn consume(topic: &str) -> String {
    format!("consume {topic} --from earliest --format '%p %o %v\\n'")
}

pub(super) fn target_records(drill: &mut Drill, topic: &str) -> DrillResult<BTreeSet<String>> {
    Ok(read(drill, &highwater(&consume(topic)))?.stdout.lines().map(str::to_owned).collect())
}

/// Checks that a successful command on the mirror `name` reported every difference between the clusters.
pub(super) fn confirm_report(drill: &mut Drill, name: &str, verdict: &CommandOutput) -> DrillResult {
    let json = verdict.json();
    let reported =
        ["differences", "notes", "excluded"].iter().flat_map(|field| items(&json[*field])).map(text);
    let reported = Vec::from_iter(reported.filter(|sentence| !sentence.contains("no ACL here lets")));
    let lagging = items(&json["topics"])
        .iter()
        .filter(|topic| topic["not_copied"] != 0)
        .map(|topic| text(&topic["name"]));
    let lagging = BTreeSet::from_iter(lagging);
    // A broker may serve slightly stale metadata.
    drill.retry(drill.staleness_max / 5, |drill| {
        let found = differences(drill, name, &lagging)?;
        let is_reported = |difference: &&Difference| {
            reported.iter().any(|it| difference.keywords.iter().all(|keyword| it.contains(keyword)))
        };
        let Some(Difference { kind, keywords }) = found.iter().find(|it| !is_reported(it)) else {
            return Ok(());
        };
        Err(Failure::new(
            Oracle::NoFalseSuccess,
            kind,
            format!("{}, but the command printed:\n{}", keywords.join(", "), verdict.combined()),
        ))
    })
}

struct Difference {
    kind: &'static str,
    /// One sentence of the report must contain all of these.
    keywords: Vec<String>,
}

fn differences(drill: &mut Drill, name: &str, lagging: &BTreeSet<String>) -> DrillResult<Vec<Difference>> {
    let all = mirrors(drill)?;
    let Some(mirror) = all.iter().find(|mirror| mirror["name"] == name) else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    let mut add_difference = |kind, keywords: &[&str]| {
        found.push(Difference { kind, keywords: keywords.iter().map(|it| (*it).to_owned()).collect() });
    };
    let copies = BTreeSet::from_iter(
        all.iter().flat_map(|mirror| items(&mirror["topics"])).map(|topic| text(&topic["name"])),
    );
    let pattern = text(&mirror["topics_pattern"]);
    for topic in drill.migration.topics.clone() {
        let is_selected =
            pattern.ends_with(".*") || pattern.split('|').any(|alternative| alternative == topic);
        if is_selected && !copies.contains(&topic) {
            add_difference("a mirror report omits a topic that is not copied", &[&topic]);
        }
    }
    let offsets = group_offsets(drill)?;
    for copy in items(&mirror["topics"]).iter().filter(|topic| topic["state"] != "failed-over") {
        let (topic, is_promoted) = (&text(&copy["name"]), is_writable(copy));
        let [target, source] = read_both(drill, &consume(topic))?
            .map(|output| BTreeSet::from_iter(output.stdout.lines().map(str::to_owned)));
        if !source.is_subset(&target) && (is_promoted || !lagging.contains(topic)) {
            add_difference("a mirror report omits records that the copy lacks", &[topic, "too late"]);
        }
        for setting in COMPARED_SETTINGS.iter().filter(|_| !is_promoted) {
            let [target, source] = read_both(drill, &format!("config get {setting} --topic {topic} --json"))?;
            if target.json()["settings"][0]["value"] != source.json()["settings"][0]["value"] {
                add_difference("a mirror report omits a setting that differs", &[topic, setting]);
            }
        }
        for group in GROUPS {
            let key = (group.to_owned(), topic.clone());
            let [target, source] = offsets.get(&key).copied().unwrap_or_default();
            let is_wrong = if drill.migration.target_commits.contains(&key) {
                target.unwrap_or(0) < source.unwrap_or(0)
            } else {
                target != source
            };
            // A promoted topic keeps its committed offsets, and gets none beyond its end offset.
            let is_allowed =
                (is_promoted && (source.is_none() || copy["source_grown"] != 0)) || lagging.contains(topic);
            if is_wrong && !is_allowed {
                add_difference("a mirror report omits the offset of a group", &[group, topic]);
            }
        }
    }
    let [target, source] = read_both(drill, "acl list --json")?.map(|output| output.json());
    let users = |rules: &Value| {
        BTreeSet::from_iter(items(&rules["rules"]).iter().map(|rule| text(&rule["principal"])))
    };
    for user in users(&source).difference(&users(&target)) {
        add_difference("a mirror report omits an ACL that is not copied", &[user]);
    }
    Ok(found)
}

/// The committed offsets in partition 0, as `[target, source]`, by group and topic.
type Offsets = BTreeMap<(String, String), [Option<i64>; 2]>;

fn group_offsets(drill: &mut Drill) -> DrillResult<Offsets> {
    let mut offsets: Offsets = BTreeMap::new();
    for group in GROUPS {
        for (side, output) in read_both(drill, &format!("group describe {group} --json"))?.iter().enumerate()
        {
            for partition in
                items(&output.json()["groups"][0]["partitions"]).iter().filter(|it| it["partition"] == 0)
            {
                offsets.entry((group.to_owned(), text(&partition["topic"]))).or_default()[side] =
                    partition["committed_offset"].as_i64();
            }
        }
    }
    Ok(offsets)
}

/// Promotes and deletes each mirror, following the advice in the error messages.
pub(super) fn finish(drill: &mut Drill) -> DrillResult {
    for mirror in mirrors(drill)? {
        let name = &text(&mirror["name"]);
        let verdict = drill.retry(drill.timeout, |drill| {
            let output = drill.run(&highwater_within(
                COMPARISON_SECONDS,
                &format!(
                    "mirror promote {name} --timeout 4s --json --accept acls,offsets,schemas,gaps,settings"
                ),
            ));
            // No command copies records that reached the source after the promotion.
            let has_late_records = output.combined().contains("the clusters differ");
            let has_no_topics = output.combined().contains("because the mirror has none");
            if output.is_ok() || has_late_records || has_no_topics {
                return Ok(output);
            }
            follow_advice(drill, name, &output.combined());
            Err(Failure::new(Oracle::Recoverability, "a mirror cannot be promoted", output.combined()))
        })?;
        confirm_report(drill, name, &verdict)?;
        drill.retry(drill.timeout, |drill| {
            let output = drill.run(&highwater_within(COMPARISON_SECONDS, &format!("mirror delete {name}")));
            if output.is_ok() {
                return Ok(());
            }
            follow_advice(drill, name, &output.combined());
            Err(Failure::new(Oracle::Recoverability, "a mirror cannot be deleted", output.combined()))
        })?;
    }
    Ok(())
}

fn follow_advice(drill: &mut Drill, name: &str, message: &str) {
    // A refusal lists groups first, so this forces the deletion only once no group needs the mirror.
    if message.contains("nothing is deleted\n  The source has records that came too late") {
        drill.run(&highwater(&format!("mirror delete {name} --force")));
    }
    if message.contains("--keep-revoked-grants") {
        drill.run(&highwater(&format!("mirror delete {name} --keep-revoked-grants")));
    }
    if message.contains("--truncate") {
        drill.run(&highwater(&format!("mirror resume {name} --truncate --execute")));
    } else if message.contains("resume") {
        drill.run(&highwater(&format!("mirror resume {name}")));
    }
    for group in GROUPS.iter().filter(|group| message.contains(&format!("mirror attach {name} {group}"))) {
        let refusal = drill.run(&highwater(&format!("mirror attach {name} {group} --execute"))).combined();
        // The command refuses to remove a position that only the target has, and names the command that does.
        for args in super::recovery::suggested_commands(&refusal) {
            if refusal.contains("Nothing is attached") && args.starts_with("group delete-offsets") {
                drill.run(&highwater(&args));
            }
        }
    }
    for group in
        GROUPS.iter().filter(|group| message.contains("move them first") && message.contains(**group))
    {
        drill.run(&highwater(&format!("mirror create {name} --exclude-groups {group}")));
    }
    for topic in drill.migration.topics.clone() {
        for group in GROUPS {
            let command = format!("group delete-offsets {group} --topic {topic}");
            if message.contains(&format!("for this topic, `highwater {command}`")) {
                drill.run(&highwater(&command));
            }
        }
        let command = format!("mirror create {name} --exclude-topics {topic}");
        if message.contains(&format!("{command}`")) {
            drill.run(&highwater(&command));
        }
    }
    for line in message.lines().filter(|line| line.contains("exists here already")) {
        let named = drill.migration.topics.iter().filter(|topic| line.contains(*topic));
        for topic in Vec::from_iter(named.cloned()) {
            // Unless the drill created the topic, another mirror promoted it and has since been deleted.
            let args = if drill.migration.conflicting_topics.remove(&topic) {
                format!("topic delete {topic}")
            } else {
                format!("mirror create {name} --exclude-topics {topic}")
            };
            drill.run(&highwater(&args));
        }
    }
}
