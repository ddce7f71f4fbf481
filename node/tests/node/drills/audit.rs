//! The first oracle: the cluster loses nothing unless a command reported that loss. Reads the whole state of a healthy
//! cluster, and compares it with the ledger.

use super::drill::{Drill, highwater};
use super::failure::{DrillResult, Failure, Oracle};
use super::ledger::{Key, ObservedState};
use super::migration;
use super::shell::CommandOutput;
use super::views::{items, text};

/// One reader for each kind of [`Key`]. Add a reader when you add a variant.
const READERS: [fn(&mut Drill, &mut ObservedState) -> DrillResult; 5] =
    [topics, offsets, schemas, settings, acls];

pub(super) fn audit(drill: &mut Drill) -> DrillResult {
    // Retry, because a broker may serve slightly stale metadata. Real data loss fails every attempt.
    drill.retry(drill.staleness_max, |drill| {
        let found = drill.retry(drill.timeout, read_all)?;
        drill.ledger.compare(&found)
    })
}

fn read_all(drill: &mut Drill) -> DrillResult<ObservedState> {
    let mut found = ObservedState::new();
    for reader in READERS {
        reader(drill, &mut found)?;
    }
    Ok(found)
}

fn unreadable(line: &str, output: &CommandOutput) -> Failure {
    let detail = format!("{line}  # exit {}\n{}", output.code, output.stderr);
    Failure::new(Oracle::Recoverability, "a healthy cluster cannot be read", detail)
}

fn read(drill: &mut Drill, args: &str) -> DrillResult<CommandOutput> {
    let line = highwater(args);
    let output = drill.shell.run(&line);
    if output.is_ok() { Ok(output) } else { Err(unreadable(&line, &output)) }
}

fn topics(drill: &mut Drill, found: &mut ObservedState) -> DrillResult {
    for topic in items(&read(drill, "topic list --json")?.json()["topics"]) {
        let name = text(&topic["name"]);
        if name.starts_with(migration::PREFIX) {
            continue;
        }
        records(drill, &name, found)?;
        found.insert(Key::Topic(name), text(&topic["partitions"]));
    }
    Ok(())
}

fn records(drill: &mut Drill, topic: &str, found: &mut ObservedState) -> DrillResult {
    // The manual prescribes `--skip-lost` for a damaged log. The ledger still decides whether a record may be missing.
    let is_damaged = drill.damaged.iter().any(|(_, partition)| partition.starts_with(topic));
    let skip = if is_damaged { " --skip-lost" } else { "" };
    let args = format!("consume {topic} --from earliest --format '%p %v\\n'{skip} | cut -d' ' -f1,2");
    let printed = read(drill, &args)?.stdout;
    for line in printed.lines() {
        let (partition, text) = line.split_once(' ').expect("the format has a space");
        let partition = partition.parse().expect("the format begins with a number");
        let count = printed.lines().filter(|other| *other == line).count();
        found.insert(
            Key::Record { topic: topic.to_owned(), partition, text: text.to_owned() },
            count.to_string(),
        );
    }
    Ok(())
}

fn offsets(drill: &mut Drill, found: &mut ObservedState) -> DrillResult {
    let keys: Vec<Key> = drill.ledger.keys().cloned().collect();
    for key in keys {
        let Key::Offset { group } = &key else { continue };
        let line = highwater(&format!("group describe {group} --json"));
        let output = drill.shell.run(&line);
        if !output.is_ok() && !output.combined().contains("there is no group") {
            return Err(unreadable(&line, &output));
        }
        if let Some(offset) = output.json()["groups"][0]["partitions"][0]["committed_offset"].as_i64() {
            found.insert(key, offset.to_string());
        }
    }
    Ok(())
}

fn schemas(drill: &mut Drill, found: &mut ObservedState) -> DrillResult {
    for subject in items(&read(drill, "schema list --json")?.json()["subjects"]) {
        if text(&subject["subject"]).contains(migration::PREFIX) {
            continue;
        }
        found.insert(Key::Schema { subject: text(&subject["subject"]) }, text(&subject["id"]));
    }
    Ok(())
}

fn settings(drill: &mut Drill, found: &mut ObservedState) -> DrillResult {
    let keys: Vec<Key> = drill.ledger.keys().cloned().collect();
    for key in keys {
        let Key::Setting { topic, name } = &key else { continue };
        let (scope_flag, set_for) = match topic {
            Some(topic) if !found.contains_key(&Key::Topic(topic.clone())) => continue,
            Some(topic) => (format!(" --topic {topic}"), "topic"),
            None => (String::new(), "all brokers"),
        };
        let json = read(drill, &format!("config get {name}{scope_flag} --json"))?.json();
        let set = items(&json["settings"]).iter().filter(|setting| setting["set_for"] == set_for);
        // Brokers that disagree yield several values, which the ledger never allows.
        let values: Vec<String> = set.map(|setting| text(&setting["value"])).collect();
        if !values.is_empty() {
            found.insert(key, values.join(" and "));
        }
    }
    Ok(())
}

fn acls(drill: &mut Drill, found: &mut ObservedState) -> DrillResult {
    for rule in items(&read(drill, "acl list --json")?.json()["rules"]) {
        let user = text(&rule["principal"]).trim_start_matches("User:").to_owned();
        // A copy of `orders` retains the rules that the topic had at that time.
        if user.starts_with(migration::PREFIX) || rule["name"] != "orders" {
            continue;
        }
        found.insert(Key::Acl { user }, text(&rule["operation"]).to_lowercase());
    }
    Ok(())
}

/// Checks that a topic which was just restored from `original` has the same ACLs.
pub(super) fn compare_acls(drill: &mut Drill, original: &str, copy: &str) -> DrillResult {
    let listed = read(drill, "acl list --json")?.json();
    let [expected, found] = [original, copy].map(|topic| {
        let rules = items(&listed["rules"]).iter().filter(|rule| rule["name"] == topic);
        Vec::from_iter(rules.map(|rule| (text(&rule["principal"]), text(&rule["operation"]))))
    });
    if expected == found {
        return Ok(());
    }
    Err(Failure::new(
        Oracle::NoFalseSuccess,
        "a copy lacks the ACLs of its original",
        format!("{found:?}, not {expected:?}"),
    ))
}
