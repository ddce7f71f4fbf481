//! The third oracle: there is a way out. It does only what the program's messages name, and what `docs/operations.md` and
//! `docs/cluster.md` prescribe. It orders a loss only where a step has destroyed the last complete copy.

use super::drill::{Drill, highwater, highwater_within};
use super::failure::{Checked, Failure, Oracle};
use super::ledger::Key;
use super::views::{self, Partition, items, text};
use super::{backup, claims, store};
use std::collections::BTreeSet;
use std::time::Instant;

/// How often a node that ends may name another way out.
const REVIVALS_MAX: usize = 3;

/// The commands that a message names in backticks, without the program's name.
pub(super) fn named_commands(message: &str) -> Vec<String> {
    let quoted = message.split('`').skip(1).step_by(2);
    let is_plain =
        |words: &&str| words.chars().all(|it| it.is_ascii_alphanumeric() || " -_.,:/=@".contains(it));
    quoted.filter_map(|text| text.strip_prefix("highwater ")).filter(is_plain).map(str::to_owned).collect()
}

/// Whether a command can be typed as it stands, and neither orders a loss nor needs a stopped node.
fn is_harmless(words: &str) -> bool {
    let is_placeholder = |word: &str| word.starts_with(|first: char| first.is_ascii_uppercase());
    let is_grave = |word: &str| {
        ["--unclean", "--force", "recover-quorum", "remove-voter", "decommission"].contains(&word)
    };
    words.starts_with("cluster ") && !words.split(' ').any(|word| is_placeholder(word) || is_grave(word))
}

/// Brings the cluster back to health, and checks what it then claims.
pub(super) fn mend(drill: &mut Drill) -> Checked {
    drill.make_room();
    let had_store_fault = store::end_fault(drill)?;
    for node in drill.nodes() {
        drill.launch(node);
    }
    let begun = Instant::now();
    let mut followed = BTreeSet::new();
    loop {
        let is_last = begun.elapsed() > drill.patience;
        let mut are_ready = true;
        for node in drill.nodes() {
            are_ready &= drill.shell.run(&format!("ready {node} 2")).is_ok();
            revive(drill, node)?;
        }
        let gate = drill.shell.run(&highwater("cluster under-replicated --wait 2"));
        let syncz = claims::syncz(drill);
        if gate.is_ok() && syncz.is_ok() {
            break;
        }
        let said = format!("{}{}", gate.said(), syncz.err().unwrap_or_default());
        if is_last {
            return Err(Failure::new(Oracle::ThereIsAWayOut, "the cluster does not get healthy", said));
        }
        for words in named_commands(&said) {
            if is_harmless(&words) && !followed.contains(&words) && drill.act(&highwater(&words)).is_ok() {
                followed.insert(words);
            }
        }
        if are_ready {
            elect_stranded(drill);
            give_up_damaged_ends(drill, &mut followed);
        }
        // The manual's command for a lost disk comes late, because a node should not need it.
        if begun.elapsed() > drill.patience / 2 {
            for node in drill.harmed.clone() {
                let words = format!("cluster replace {node} --wait 2");
                if !followed.contains(&words) && drill.act(&highwater(&words)).is_ok() {
                    followed.insert(words);
                }
            }
        }
    }
    drill.commands.push("highwater cluster under-replicated --wait 60".to_owned());
    drill.is_whole = true;
    drill.harmed.clear();
    // A damaged segment may be noticed only later.
    drill.stranded.retain(|name| drill.damaged.iter().any(|(_, damaged)| damaged == name));
    claims::replicas_are_complete(drill)?;
    if had_store_fault { backup::catch_up(drill) } else { Ok(()) }
}

/// If a node has ended by itself, does what its last words say, and starts it again.
pub(super) fn revive(drill: &mut Drill, node: i64) -> Checked {
    let mut revivals = 0;
    while drill.running.contains(&node) && !drill.shell.run(&format!("runs {node}")).is_ok() {
        let said = drill.last_words(node);
        drill.running.remove(&node);
        drill.is_whole = false;
        drill.arrange(&format!("crash {node}"));
        if revivals == REVIVALS_MAX || !follow_last_words(drill, node, &said) {
            return Err(Failure::new(
                Oracle::ThereIsAWayOut,
                "a node ends, and names no way out that works",
                said,
            ));
        }
        revivals += 1;
        drill.launch(node);
        drill.act(&format!("ready {node} 5"));
    }
    Ok(())
}

/// False if they say nothing that can be done.
fn follow_last_words(drill: &mut Drill, node: i64, said: &str) -> bool {
    // The error with which the program ends comes behind its log.
    let error = said.rsplit_once("\nhighwater: ").map_or(said, |(_, error)| error);
    let odd_name = drill.odd_settings.get(&node).and_then(|setting| setting.split('=').next());
    if odd_name.is_some_and(|name| error.contains(name)) {
        drill.odd_settings.remove(&node);
        return true;
    }
    let is_disk_at_fault = drill.harmed.contains(&node);
    if is_disk_at_fault && drill.shape.nodes > 1 && error.contains("empty") {
        drill.empty(&[node], false);
        return true;
    }
    let mut is_followed = false;
    for words in named_commands(error) {
        let words = words.replace("DIR", &format!("d{node}"));
        if words.contains("recover-quorum") && drill.is_metadata_harmed {
            let words = format!("{} --execute", words.replace(" --execute", ""));
            is_followed |= drill.act(&highwater(&words)).is_ok();
            // It promises to rebuild the topics from their logs, so what these hold is still owed.
            let scratch = Key::Topic("scratch".to_owned());
            drill
                .ledger
                .forgive(|key| matches!(key, Key::Setting { .. } | Key::Acl { .. }) || *key == scratch);
        } else if is_disk_at_fault && words.starts_with("log ") {
            is_followed |= drill.act(&highwater(&words)).is_ok();
        }
    }
    is_followed
}

/// What a node advises whose log has a damaged end, and no other replica.
fn give_up_damaged_ends(drill: &mut Drill, followed: &mut BTreeSet<String>) {
    if drill.damaged.is_empty() {
        return;
    }
    for node in drill.harmed.clone() {
        let is_advised = drill.shell.read(&format!("log{node}")).contains("remove the file recovery-points");
        let removal = format!("stop {node}; rm d{node}/recovery-points");
        if is_advised && followed.insert(removal.clone()) {
            drill.arrange(&removal);
            drill.running.remove(&node);
            drill.launch(node);
        }
    }
}

fn elect_stranded(drill: &mut Drill) {
    if drill.stranded.is_empty() {
        return;
    }
    let Some(lacking) = drill.look("cluster under-replicated") else { return };
    for json in items(&lacking["partitions"]) {
        let partition = Partition::of(&text(&json["topic"]), json);
        if partition.leader.is_none() && drill.stranded.contains(&partition.name()) {
            elect_unclean(drill, &partition);
        }
    }
}

/// Orders the loss of what the replica that is elected lacks.
pub(super) fn elect_unclean(drill: &mut Drill, partition: &Partition) {
    let copies = drill.copies();
    let words = format!("cluster elect {}:{} --unclean --execute --json", partition.topic, partition.index);
    let ran = drill.act(&highwater_within(drill.command_seconds(), &words));
    let json = ran.json();
    if ran.is_ok() && items(&json["partitions"]).is_empty() {
        // It had a leader after all.
        return;
    }
    // After a failure nobody knows who is elected, or will be.
    let elected = json["partitions"][0]["leader"].as_i64().filter(|_| ran.is_ok());
    let candidates = elected.map_or_else(|| partition.replicas.clone(), |leader| vec![leader]);
    let name = partition.name();
    drill.ledger.forgive(|key| {
        let holders = copies.holders(key);
        let is_here = holders.iter().any(|(_, held)| *held == name);
        let is_kept = candidates.iter().all(|node| holders.contains(&(*node, name.clone())));
        // Only a record has one value, so that its mark proves that a replica is not behind.
        is_here && !(is_kept && matches!(key, Key::Record { .. })) && !drill.store.saved.contains(key)
    });
}

/// The runbook for a lost quorum. All nodes are stopped.
pub(super) fn recover_quorum(drill: &mut Drill, survivor: i64) -> Checked {
    for flag in ["", " --execute"] {
        // The survivor may be behind its backup, and then waits for `backup reclaim`.
        drill.store.needs_operator = true;
        let words = format!("cluster recover-quorum --data-dir d{survivor}{flag}");
        let ran = drill.act(&highwater_within(60, &words));
        if !ran.is_ok() {
            return Err(Failure::new(
                Oracle::ThereIsAWayOut,
                "a lost quorum cannot be recovered",
                ran.said(),
            ));
        }
    }
    drill.launch(survivor);
    drill.act(&format!("ready {survivor} 30"));
    mend(drill)
}

/// Gives the first voters their votes again.
pub(super) fn restore_voters(drill: &mut Drill) -> Checked {
    let voters = views::voters(drill).unwrap_or_default();
    for node in (1..=drill.shape.nodes.min(3)).filter(|node| !voters.contains(node)) {
        drill.insist(&highwater(&format!("cluster add-voter {node}")))?;
    }
    Ok(())
}

#[test]
fn only_commands_that_can_be_typed_and_lose_nothing_are_followed() {
    let message = "`min.insync.replicas` is 2; `highwater cluster add-voter 3` or `highwater cluster drain NODE` help, \
                   and so do `highwater cluster elect orders --unclean --execute` and `highwater cluster nodes | less`";
    let named = named_commands(message);
    assert_eq!(
        named,
        ["cluster add-voter 3", "cluster drain NODE", "cluster elect orders --unclean --execute"]
    );
    assert_eq!(named.iter().map(|words| is_harmless(words)).collect::<Vec<_>>(), [true, false, false]);
}
