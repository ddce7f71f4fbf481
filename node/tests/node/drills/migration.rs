//! The source of a drill's mirrors, and the oracle for their verdicts: it reads both clusters by itself.
//!
//! The source is node 11. All its topics, groups and users begin with [`PREFIX`], so the ledger of our own data leaves them alone.

use super::drill::{Drill, highwater, highwater_within};
use super::failure::{Checked, Failure, Oracle};
use super::shell::Ran;
use super::views::{items, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const PREFIX: &str = "src-";
pub(super) const MIRRORS: [&str; 2] = ["old", "wave"];
pub(super) const GROUPS: [&str; 2] = ["src-billing", "src-shipping"];

/// The source's default for one of these is not ours, and steps set the other.
const COMPARED_SETTINGS: [&str; 2] = ["compression.type", "max.message.bytes"];

/// Seconds for a command that compares both clusters.
pub(super) const VERDICT_SECONDS: u32 = 40;

/// What the drill has done that an oracle cannot read from the clusters.
#[derive(Default)]
pub(super) struct Migration {
    /// The topics of the source.
    pub(super) topics: BTreeSet<String>,
    /// Topics that the drill has created here under a name of the source.
    pub(super) squatters: BTreeSet<String>,
    /// Groups that have committed here, each with that topic.
    pub(super) tried: BTreeSet<(String, String)>,
}

/// A command for the source.
pub(super) fn there(words: &str) -> String {
    format!("at_source {}", highwater(words))
}

/// The mirrors as `status` shows them.
pub(super) fn mirrors(drill: &mut Drill) -> Checked<Vec<Value>> {
    Ok(items(&read(drill, &highwater("mirror status --json"))?.json()["mirrors"]).to_vec())
}

pub(super) fn takes_writes(topic: &Value) -> bool {
    topic["state"] == "promoted" || topic["state"] == "failed-over"
}

fn read(drill: &mut Drill, line: &str) -> Checked<Ran> {
    drill.retry(drill.patience, |drill| {
        let ran = drill.shell.run(line);
        let failure = Failure::new(
            Oracle::ThereIsAWayOut,
            "a healthy cluster cannot be read",
            format!("{line}\n{}", ran.said()),
        );
        if ran.is_ok() || ran.said().contains("there is no group") { Ok(ran) } else { Err(failure) }
    })
}

/// What a command prints here, and at the source.
fn both(drill: &mut Drill, words: &str) -> Checked<[Ran; 2]> {
    Ok([read(drill, &highwater(words))?, read(drill, &there(words))?])
}

fn consume(topic: &str) -> String {
    format!("consume {topic} --from earliest --format '%p %o %v\\n'")
}

pub(super) fn records_here(drill: &mut Drill, topic: &str) -> Checked<BTreeSet<String>> {
    Ok(read(drill, &highwater(&consume(topic)))?.stdout.lines().map(str::to_owned).collect())
}

/// A command has ended with 0 about this mirror. Whatever differs then, it must have named.
pub(super) fn confirm_verdict(drill: &mut Drill, name: &str, verdict: &Ran) -> Checked {
    let json = verdict.json();
    let said = ["differences", "notes", "excluded"].iter().flat_map(|field| items(&json[*field])).map(text);
    let said = Vec::from_iter(said.filter(|sentence| !sentence.contains("no ACL here lets")));
    let lagging = items(&json["topics"])
        .iter()
        .filter(|topic| topic["not_copied"] != 0)
        .map(|topic| text(&topic["name"]));
    let lagging = BTreeSet::from_iter(lagging);
    // A broker may answer from metadata that are a moment old.
    drill.retry(drill.staleness_max / 5, |drill| {
        let found = differences(drill, name, &lagging)?;
        let is_named = |difference: &&Difference| {
            said.iter().any(|it| difference.words.iter().all(|word| it.contains(word)))
        };
        let Some(Difference { kind, words }) = found.iter().find(|it| !is_named(it)) else { return Ok(()) };
        Err(Failure::new(
            Oracle::SuccessIsTrue,
            kind,
            format!("{}, but it said:\n{}", words.join(", "), verdict.said()),
        ))
    })
}

struct Difference {
    kind: &'static str,
    /// One sentence has to have all of these.
    words: Vec<String>,
}

fn differences(drill: &mut Drill, name: &str, lagging: &BTreeSet<String>) -> Checked<Vec<Difference>> {
    let all = mirrors(drill)?;
    let Some(mirror) = all.iter().find(|mirror| mirror["name"] == name) else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    let mut note = |kind, words: &[&str]| {
        found.push(Difference { kind, words: words.iter().map(|it| (*it).to_owned()).collect() });
    };
    let copies = BTreeSet::from_iter(
        all.iter().flat_map(|mirror| items(&mirror["topics"])).map(|topic| text(&topic["name"])),
    );
    let pattern = text(&mirror["topics_pattern"]);
    for topic in drill.migration.topics.clone() {
        let is_selected = pattern.ends_with(".*") || pattern.split('|').any(|word| word == topic);
        if is_selected && !copies.contains(&topic) {
            note("a verdict passes over a topic that is not copied", &[&topic]);
        }
    }
    let offsets = group_offsets(drill)?;
    for copy in items(&mirror["topics"]).iter().filter(|topic| topic["state"] != "failed-over") {
        let (topic, is_promoted) = (&text(&copy["name"]), takes_writes(copy));
        let [ours, theirs] = both(drill, &consume(topic))?
            .map(|ran| BTreeSet::from_iter(ran.stdout.lines().map(str::to_owned)));
        if !theirs.is_subset(&ours) && (is_promoted || !lagging.contains(topic)) {
            note("a verdict passes over records that the copy lacks", &[topic, "too late"]);
        }
        for setting in COMPARED_SETTINGS.iter().filter(|_| !is_promoted) {
            let [ours, theirs] = both(drill, &format!("config get {setting} --topic {topic} --json"))?;
            if ours.json()["settings"][0]["value"] != theirs.json()["settings"][0]["value"] {
                note("a verdict passes over a setting that differs", &[topic, setting]);
            }
        }
        for group in GROUPS {
            let key = (group.to_owned(), topic.clone());
            let [ours, theirs] = offsets.get(&key).copied().unwrap_or_default();
            let is_wrong = if drill.migration.tried.contains(&key) {
                ours.unwrap_or(0) < theirs.unwrap_or(0)
            } else {
                ours != theirs
            };
            // A promoted topic keeps its offsets, and takes none behind its end.
            let is_excused =
                (is_promoted && (theirs.is_none() || copy["source_grown"] != 0)) || lagging.contains(topic);
            if is_wrong && !is_excused {
                note("a verdict passes over the offset of a group", &[group, topic]);
            }
        }
    }
    let [ours, theirs] = both(drill, "acl list --json")?.map(|ran| ran.json());
    let users = |rules: &Value| {
        BTreeSet::from_iter(items(&rules["rules"]).iter().map(|rule| text(&rule["principal"])))
    };
    for user in users(&theirs).difference(&users(&ours)) {
        note("a verdict passes over an ACL that is not copied", &[user]);
    }
    Ok(found)
}

/// The offsets in partition 0, here and at the source, by group and topic.
type Offsets = BTreeMap<(String, String), [Option<i64>; 2]>;

fn group_offsets(drill: &mut Drill) -> Checked<Offsets> {
    let mut offsets: Offsets = BTreeMap::new();
    for group in GROUPS {
        for (side, ran) in both(drill, &format!("group describe {group} --json"))?.iter().enumerate() {
            for partition in
                items(&ran.json()["groups"][0]["partitions"]).iter().filter(|it| it["partition"] == 0)
            {
                offsets.entry((group.to_owned(), text(&partition["topic"]))).or_default()[side] =
                    partition["committed_offset"].as_i64();
            }
        }
    }
    Ok(offsets)
}

/// Does what the refusals say, until each mirror is promoted. Then it deletes them.
pub(super) fn finish(drill: &mut Drill) -> Checked {
    for mirror in mirrors(drill)? {
        let name = &text(&mirror["name"]);
        let verdict = drill.retry(drill.patience, |drill| {
            let ran = drill.act(&highwater_within(
                VERDICT_SECONDS,
                &format!("mirror promote {name} --timeout 4s --json"),
            ));
            // Nothing brings records over that came after the promotion.
            if ran.is_ok() || ran.said().contains("nothing new is promoted") {
                return Ok(ran);
            }
            follow_advice(drill, name, &ran.said());
            Err(Failure::new(Oracle::ThereIsAWayOut, "a mirror cannot be promoted", ran.said()))
        })?;
        confirm_verdict(drill, name, &verdict)?;
        drill.retry(drill.patience, |drill| {
            let ran = drill.act(&highwater_within(VERDICT_SECONDS, &format!("mirror delete {name}")));
            if ran.is_ok() {
                return Ok(());
            }
            follow_advice(drill, name, &ran.said());
            Err(Failure::new(Oracle::ThereIsAWayOut, "a mirror cannot be deleted", ran.said()))
        })?;
    }
    Ok(())
}

fn follow_advice(drill: &mut Drill, name: &str, said: &str) {
    if said.contains("--truncate") {
        drill.act(&highwater(&format!("mirror resume {name} --truncate --execute")));
    } else if said.contains("resume") {
        drill.act(&highwater(&format!("mirror resume {name}")));
    }
    for group in GROUPS.iter().filter(|group| said.contains(&format!("mirror attach {name} {group}"))) {
        drill.act(&highwater(&format!("mirror attach {name} {group} --execute")));
    }
    for group in GROUPS.iter().filter(|group| said.contains("move them first") && said.contains(**group)) {
        drill.act(&highwater(&format!("mirror create {name} --exclude-groups {group}")));
    }
    for topic in drill.migration.topics.clone() {
        let command = format!("mirror create {name} --exclude-topics {topic}");
        if said.contains(&format!("{command}`")) {
            drill.act(&highwater(&command));
        }
    }
    for line in said.lines().filter(|line| line.contains("exists here already")) {
        let named = drill.migration.topics.iter().filter(|topic| line.contains(*topic));
        for topic in Vec::from_iter(named.cloned()) {
            // Another mirror has promoted it, and was deleted since.
            let words = if drill.migration.squatters.remove(&topic) {
                format!("topic delete {topic}")
            } else {
                format!("mirror create {name} --exclude-topics {topic}")
            };
            drill.act(&highwater(&words));
        }
    }
}
