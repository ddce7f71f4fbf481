//! One running drill: its cluster, its ledger, and the few things that all steps do. The steps are in `steps/`.

use super::copies::{Copies, Harm, Replica};
use super::failure::{Checked, Failure, Oracle};
use super::http::Http;
use super::ledger::{Key, Ledger, Value};
use super::migration::Migration;
use super::options::Options;
use super::plan::{Dice, Shape};
use super::shell::{Ran, Shell};
use super::store::Store;
use super::views::listed;
use super::way_out;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Seconds that a command gets if it should succeed. One that runs out of them has promised nothing, so no verdict depends on this.
const COMMAND_SECONDS: u32 = 8;

/// The same while nodes are stopped, so that it may well wait for ever.
const COMMAND_SECONDS_SHORT: u32 = 3;

const RETRY_PAUSE: Duration = Duration::from_millis(400);

/// `highwater` with a time limit.
pub(super) fn highwater(words: &str) -> String {
    highwater_within(COMMAND_SECONDS, words)
}

pub(super) fn highwater_within(seconds: u32, words: &str) -> String {
    format!("timeout -k1 {seconds} highwater {words}")
}

/// How the runs of one command have ended.
pub(super) struct Outcome {
    /// The last run with exit code 0.
    pub(super) success: Option<Ran>,
    /// Whether a run has left it open what the cluster does with its request.
    pub(super) is_doubtful: bool,
}

pub(super) struct Drill {
    pub(super) shell: Shell,
    pub(super) shape: Shape,
    pub(super) ledger: Ledger,
    pub(super) has_mounts: bool,
    /// How long anything may take that must happen.
    pub(super) patience: Duration,
    /// How long a broker may go on answering from old metadata.
    pub(super) staleness_max: Duration,
    /// The commands that changed something, for a person to paste.
    pub(super) commands: Vec<String>,
    pub(super) running: BTreeSet<i64>,
    /// The setting in which a node differs from the others.
    pub(super) odd_settings: BTreeMap<i64, String>,
    /// Whether `min.insync.replicas` has been 1 anywhere.
    pub(super) has_weak_min_isr: bool,
    /// Whether the cluster was found healthy, and no node or disk was touched since.
    pub(super) is_whole: bool,
    /// Nodes whose disks were harmed since the cluster was last found healthy.
    pub(super) harmed: BTreeSet<i64>,
    pub(super) full: BTreeSet<i64>,
    /// Replicas with a flipped bit in a segment, which their nodes may not have noticed yet.
    pub(super) damaged: BTreeSet<Replica>,
    /// Partitions for which the way out may be an unclean election.
    pub(super) stranded: BTreeSet<String>,
    /// Whether the only copy of the metadata was harmed.
    pub(super) is_metadata_harmed: bool,
    pub(super) store: Store,
    pub(super) migration: Migration,
    pub(super) http: Http,
    numbers: u64,
}

impl Drill {
    /// A drill whose nodes do not run yet.
    pub(super) fn new(options: &Options, shape: Shape) -> Self {
        Self {
            shell: Shell::open(&options.program, options.has_mounts),
            shape,
            ledger: Ledger::default(),
            has_mounts: options.has_mounts,
            patience: options.patience,
            staleness_max: options.patience / 4,
            commands: Vec::new(),
            running: BTreeSet::new(),
            odd_settings: BTreeMap::new(),
            has_weak_min_isr: shape.min_isr == 1 || shape.has_odd_file,
            is_whole: false,
            harmed: BTreeSet::new(),
            full: BTreeSet::new(),
            damaged: BTreeSet::new(),
            stranded: BTreeSet::new(),
            is_metadata_harmed: false,
            store: Store::default(),
            migration: Migration::default(),
            http: Http::default(),
            numbers: 100,
        }
    }

    pub(super) fn nodes(&self) -> Vec<i64> {
        (1..=self.shape.nodes).collect()
    }

    pub(super) fn pick_node(&self, dice: &mut Dice) -> i64 {
        let any = dice.pick(&self.nodes());
        if dice.one_in(2) { self.shape.unlucky } else { any }
    }

    /// A number that this drill has not used. All have three digits, so no name with one is the beginning of another.
    pub(super) fn fresh_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Runs a line that belongs in the list of commands.
    pub(super) fn act(&mut self, line: &str) -> Ran {
        let ran = self.shell.run(line);
        let told = if ran.is_ok() { line.to_owned() } else { format!("{line}  # exit {}", ran.code) };
        let is_retry = !ran.is_ok() && self.commands.last() == Some(&told);
        if !is_retry {
            self.commands.push(told);
        }
        ran
    }

    /// Runs a line that does not depend on Highwater, and so cannot fail.
    pub(super) fn arrange(&mut self, line: &str) {
        let ran = self.act(line);
        assert!(ran.is_ok(), "the drill itself is broken: {line}: {}", ran.said());
    }

    /// Runs a command that only reads; its JSON, if it succeeds.
    pub(super) fn look(&mut self, words: &str) -> Option<serde_json::Value> {
        let ran = self.shell.run(&highwater_within(self.command_seconds(), &format!("{words} --json")));
        ran.is_ok().then(|| ran.json())
    }

    pub(super) fn command_seconds(&self) -> u32 {
        let is_well = self.running.len() == self.nodes().len() && self.full.is_empty();
        if is_well { COMMAND_SECONDS } else { COMMAND_SECONDS_SHORT }
    }

    /// Runs a command as on a bad day: once or twice, and perhaps interrupted. `input` is a pipe into it, or nothing.
    pub(super) fn order(&mut self, dice: &mut Dice, input: &str, words: &str) -> Outcome {
        let whole = format!("{input}{}", highwater_within(self.command_seconds(), words));
        let moment = dice.pick(&["0.02", "0.05", "0.1", "0.3"]);
        let interrupted = format!("{input}timeout -k1 -sINT {moment} highwater {words}");
        let lines = match dice.below(10) {
            0 => vec![interrupted],
            1 => vec![interrupted, whole],
            2 => vec![whole.clone(), whole],
            _ => vec![whole],
        };
        let mut outcome = Outcome { success: None, is_doubtful: false };
        for line in lines {
            let ran = self.act(&line);
            outcome.is_doubtful |= !ran.is_ok();
            if ran.is_ok() {
                outcome.success = Some(ran);
            }
        }
        outcome
    }

    /// Writes into the ledger what a command has done to a key.
    pub(super) fn enter(&mut self, outcome: &Outcome, key: Key, value: Value) {
        if outcome.is_doubtful {
            self.ledger.doubt(key.clone(), value.clone());
        }
        if outcome.success.is_some() {
            self.ledger.acknowledge(key, value);
        }
    }

    /// Tries until it succeeds. An attempt that began after `limit` is the last one, and its error is the answer.
    pub(super) fn retry<T, E>(
        &mut self,
        limit: Duration,
        mut attempt: impl FnMut(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let begun = Instant::now();
        loop {
            let is_last = begun.elapsed() >= limit;
            let result = attempt(self);
            if result.is_ok() || is_last {
                return result;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Repeats a line that a healthy cluster must carry out.
    pub(super) fn insist(&mut self, line: &str) -> Checked {
        self.insist_on_answer(line).map(drop)
    }

    /// The same for a line whose output is needed.
    pub(super) fn insist_on_answer(&mut self, line: &str) -> Checked<Ran> {
        self.retry(self.patience, |drill| {
            let ran = drill.act(line);
            if ran.is_ok() {
                return Ok(ran);
            }
            let detail = format!("{line}\n{}", ran.said());
            Err(Failure::new(Oracle::ThereIsAWayOut, "a healthy cluster refuses a command", detail))
        })
    }

    /// Starts a node's process, unless it runs.
    pub(super) fn launch(&mut self, node: i64) {
        if self.running.insert(node) {
            let odd = self.odd_settings.get(&node).map(|setting| format!(" --set {setting}"));
            let without_store = if self.store.is_forgotten_by(node) { "store= " } else { "" };
            self.arrange(&format!("{without_store}start {node}{}", odd.unwrap_or_default()));
        }
    }

    /// Starts a node, and gives it time to join if there may be a controller.
    pub(super) fn start(&mut self, node: i64) -> Checked {
        if self.running.contains(&node) {
            return Ok(());
        }
        self.launch(node);
        let has_majority = 2 * self.running.range(1..=3).count() as i64 > self.shape.nodes.min(3);
        self.act(&format!("ready {node} {}", if has_majority { COMMAND_SECONDS } else { 1 }));
        way_out::revive(self, node)
    }

    /// Ends a node with SIGTERM or with SIGKILL.
    pub(super) fn end(&mut self, node: i64, is_killed: bool) -> Checked {
        way_out::revive(self, node)?;
        if !self.running.remove(&node) {
            return Ok(());
        }
        self.is_whole = false;
        if is_killed {
            self.arrange(&format!("crash {node}"));
        } else if !self.act(&format!("stop {node}")).is_ok() {
            let detail = self.last_words(node);
            return Err(Failure::new(Oracle::ThereIsAWayOut, "a node does not end after SIGTERM", detail));
        }
        Ok(())
    }

    /// Stops all nodes at the same moment, with SIGTERM.
    pub(super) fn stop_all(&mut self) -> Checked {
        let nodes = Vec::from_iter(std::mem::take(&mut self.running));
        self.is_whole = false;
        if self.act(&format!("stop {}", listed(&nodes).replace(',', " "))).is_ok() {
            return Ok(());
        }
        let detail = nodes.iter().map(|node| self.last_words(*node)).collect();
        Err(Failure::new(Oracle::ThereIsAWayOut, "a node does not end after SIGTERM", detail))
    }

    /// The end of a node's log.
    pub(super) fn last_words(&self, node: i64) -> String {
        let log = self.shell.read(&format!("log{node}"));
        let lines: Vec<&str> = log.lines().collect();
        format!("node {node}:\n{}\n", lines[lines.len().saturating_sub(6)..].join("\n"))
    }

    pub(super) fn copies(&self) -> Copies {
        Copies::read(&self.shell, &self.nodes()).without(&self.damaged)
    }

    /// Harms the disks of stopped nodes, and forgives what is lost beyond the guarantees. `was_whole` tells how the cluster was
    /// when these nodes ended.
    pub(super) fn harm(&mut self, nodes: &[i64], was_whole: bool, deed: impl FnOnce(&mut Self)) {
        assert!(nodes.iter().all(|node| !self.running.contains(node)));
        let before = self.copies();
        deed(self);
        let is_exposed = self.has_weak_min_isr && !was_whole;
        let harm = Harm { nodes, before, after: self.copies(), is_exposed };
        // The store brings back the end of a log, but mends no flipped bit.
        let is_in_store = |key: &Key| self.store.saved.contains(key) && self.damaged.is_empty();
        self.ledger.forgive(|key| harm.excuses(key) && !is_in_store(key));
        self.stranded.extend(harm.stranded());
        self.harmed.extend(nodes);
    }

    /// Gives stopped nodes empty disks.
    pub(super) fn empty(&mut self, nodes: &[i64], was_whole: bool) {
        self.harm(nodes, was_whole, |drill| {
            for node in nodes {
                drill.arrange(&format!("empty {node}"));
                drill.full.remove(node);
                drill.damaged.retain(|(holder, _)| holder != node);
            }
        });
    }

    pub(super) fn make_room(&mut self) {
        for node in std::mem::take(&mut self.full) {
            self.arrange(&format!("rm d{node}/other-files"));
        }
    }
}
