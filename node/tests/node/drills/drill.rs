//! A running drill: its cluster, its ledger, and the operations that the steps in `steps/` share.

use super::copies::{DiskFault, Replica, SegmentSnapshot};
use super::failure::{DrillResult, Failure, Oracle};
use super::http::HttpState;
use super::ledger::{Key, Ledger, Value};
use super::migration::Migration;
use super::options::Options;
use super::plan::{ClusterConfig, Rng};
use super::recovery;
use super::shell::{CommandOutput, Shell};
use super::store::Store;
use super::views::join_ids;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The timeout of a command that should succeed. A command that times out has acknowledged nothing, so no oracle
/// depends on this value.
const COMMAND_SECONDS: u32 = 8;

/// The timeout while a node is stopped or a disk is full, when a command may block indefinitely.
const COMMAND_SECONDS_SHORT: u32 = 3;

const RETRY_PAUSE: Duration = Duration::from_millis(400);

/// Returns a `highwater` command line with the default timeout.
pub(super) fn highwater(args: &str) -> String {
    highwater_within(COMMAND_SECONDS, args)
}

pub(super) fn highwater_within(seconds: u32, args: &str) -> String {
    format!("timeout -k1 {seconds} highwater {args}")
}

/// The combined outcome of all runs of one command.
pub(super) struct Outcome {
    /// The last run with exit code 0.
    pub(super) success: Option<CommandOutput>,
    /// Whether a run failed or was interrupted, so that its request may or may not take effect.
    pub(super) is_indeterminate: bool,
}

pub(super) struct Drill {
    pub(super) shell: Shell,
    pub(super) config: ClusterConfig,
    pub(super) ledger: Ledger,
    pub(super) has_mounts: bool,
    /// How long to wait for anything that must eventually happen.
    pub(super) timeout: Duration,
    /// How long a broker may serve stale metadata.
    pub(super) staleness_max: Duration,
    /// The commands that changed state. A failure report prints them as a reproduction script.
    pub(super) commands: Vec<String>,
    pub(super) running: BTreeSet<i64>,
    /// For each node, the setting in which it differs from the others.
    pub(super) setting_overrides: BTreeMap<i64, String>,
    /// Whether `min.insync.replicas` has been 1 anywhere.
    pub(super) has_weak_min_isr: bool,
    /// Whether the last health check passed, and no step has touched a node or disk since.
    pub(super) is_healthy: bool,
    /// Nodes that have had a disk fault since the last successful health check.
    pub(super) faulty_disks: BTreeSet<i64>,
    pub(super) full_disks: BTreeSet<i64>,
    /// Replicas with a flipped bit in a segment, which their nodes may not have noticed yet.
    pub(super) damaged: BTreeSet<Replica>,
    /// Partitions whose recovery may require an unclean election.
    pub(super) unclean_candidates: BTreeSet<String>,
    /// Whether the only copy of the metadata was damaged.
    pub(super) is_metadata_damaged: bool,
    pub(super) store: Store,
    pub(super) migration: Migration,
    pub(super) http: HttpState,
    last_number: u64,
}

impl Drill {
    /// Creates a drill without starting its nodes.
    pub(super) fn new(options: &Options, config: ClusterConfig) -> Self {
        Self {
            shell: Shell::open(&options.program, options.has_mounts),
            config,
            ledger: Ledger::default(),
            has_mounts: options.has_mounts,
            timeout: options.timeout,
            staleness_max: options.timeout / 4,
            commands: Vec::new(),
            running: BTreeSet::new(),
            setting_overrides: BTreeMap::new(),
            has_weak_min_isr: config.min_isr == 1 || config.has_min_isr_override,
            is_healthy: false,
            faulty_disks: BTreeSet::new(),
            full_disks: BTreeSet::new(),
            damaged: BTreeSet::new(),
            unclean_candidates: BTreeSet::new(),
            is_metadata_damaged: false,
            store: Store::default(),
            migration: Migration::default(),
            http: HttpState::default(),
            last_number: 100,
        }
    }

    pub(super) fn nodes(&self) -> Vec<i64> {
        (1..=self.config.nodes).collect()
    }

    pub(super) fn pick_node(&self, rng: &mut Rng) -> i64 {
        let any = rng.pick(&self.nodes());
        if rng.one_in(2) { self.config.focus_node } else { any }
    }

    /// Returns a number that is unique in this drill. All have three digits, so no generated name is a prefix of
    /// another.
    pub(super) fn unique_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Runs a shell line, and adds it to the reproduction script.
    pub(super) fn run(&mut self, line: &str) -> CommandOutput {
        let output = self.shell.run(line);
        let entry = if output.is_ok() { line.to_owned() } else { format!("{line}  # exit {}", output.code) };
        let is_retry = !output.is_ok() && self.commands.last() == Some(&entry);
        if !is_retry {
            self.commands.push(entry);
        }
        output
    }

    /// Runs a setup line that does not depend on Highwater. Panics if it fails.
    pub(super) fn run_setup(&mut self, line: &str) {
        let output = self.run(line);
        assert!(output.is_ok(), "the drill itself is broken: {line}: {}", output.combined());
    }

    /// Runs a read-only command, and returns its JSON output if it succeeds.
    pub(super) fn query(&mut self, args: &str) -> Option<serde_json::Value> {
        let output = self.shell.run(&highwater_within(self.command_seconds(), &format!("{args} --json")));
        output.is_ok().then(|| output.json())
    }

    pub(super) fn command_seconds(&self) -> u32 {
        let is_available = self.running.len() == self.nodes().len() && self.full_disks.is_empty();
        if is_available { COMMAND_SECONDS } else { COMMAND_SECONDS_SHORT }
    }

    /// Runs a command once or twice, and sometimes interrupts it. `input` is empty, or a pipeline prefix that feeds
    /// stdin.
    pub(super) fn run_unreliably(&mut self, rng: &mut Rng, input: &str, args: &str) -> Outcome {
        let uninterrupted = format!("{input}{}", highwater_within(self.command_seconds(), args));
        let delay = rng.pick(&["0.02", "0.05", "0.1", "0.3"]);
        let interrupted = format!("{input}timeout -k1 -sINT {delay} highwater {args}");
        let lines = match rng.below(10) {
            0 => vec![interrupted],
            1 => vec![interrupted, uninterrupted],
            2 => vec![uninterrupted.clone(), uninterrupted],
            _ => vec![uninterrupted],
        };
        let mut outcome = Outcome { success: None, is_indeterminate: false };
        for line in lines {
            let output = self.run(&line);
            outcome.is_indeterminate |= !output.is_ok();
            if output.is_ok() {
                outcome.success = Some(output);
            }
        }
        outcome
    }

    /// Records in the ledger that a command has set, or may have set, `key` to `value`.
    pub(super) fn record_outcome(&mut self, outcome: &Outcome, key: Key, value: Value) {
        if outcome.is_indeterminate {
            self.ledger.record_indeterminate(key.clone(), value.clone());
        }
        if outcome.success.is_some() {
            self.ledger.acknowledge(key, value);
        }
    }

    /// Repeats `attempt` until it succeeds. Returns the error of the first attempt that started after `limit`.
    pub(super) fn retry<T, E>(
        &mut self,
        limit: Duration,
        mut attempt: impl FnMut(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let started = Instant::now();
        loop {
            let is_last = started.elapsed() >= limit;
            let result = attempt(self);
            if result.is_ok() || is_last {
                return result;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Repeats a shell line until it succeeds, as it must on a healthy cluster.
    pub(super) fn require(&mut self, line: &str) -> DrillResult {
        self.require_output(line).map(drop)
    }

    /// Like [`Self::require`], but returns the output.
    pub(super) fn require_output(&mut self, line: &str) -> DrillResult<CommandOutput> {
        self.retry(self.timeout, |drill| {
            let output = drill.run(line);
            if output.is_ok() {
                return Ok(output);
            }
            let detail = format!("{line}\n{}", output.combined());
            Err(Failure::new(Oracle::Recoverability, "a healthy cluster refuses a command", detail))
        })
    }

    /// Starts a node's process, unless it is already running.
    pub(super) fn launch(&mut self, node: i64) {
        if self.running.insert(node) {
            let override_flag = self.setting_overrides.get(&node).map(|setting| format!(" --set {setting}"));
            let without_store = if self.store.is_unconfigured_on(node) { "store= " } else { "" };
            self.run_setup(&format!("{without_store}start {node}{}", override_flag.unwrap_or_default()));
        }
    }

    /// Starts a node, and gives it time to join if there may be a controller.
    pub(super) fn start(&mut self, node: i64) -> DrillResult {
        if self.running.contains(&node) {
            return Ok(());
        }
        self.launch(node);
        let has_majority = 2 * self.running.range(1..=3).count() as i64 > self.config.nodes.min(3);
        self.run(&format!("ready {node} {}", if has_majority { COMMAND_SECONDS } else { 1 }));
        recovery::restart_if_exited(self, node)
    }

    /// Stops a node with SIGTERM, or with SIGKILL if `is_killed` is set.
    pub(super) fn stop(&mut self, node: i64, is_killed: bool) -> DrillResult {
        recovery::restart_if_exited(self, node)?;
        if !self.running.remove(&node) {
            return Ok(());
        }
        self.is_healthy = false;
        if is_killed {
            self.run_setup(&format!("crash {node}"));
        } else if !self.run(&format!("stop {node}")).is_ok() {
            let detail = self.log_tail(node);
            return Err(Failure::new(Oracle::Recoverability, "a node does not exit after SIGTERM", detail));
        }
        Ok(())
    }

    /// Stops all nodes at the same moment, with SIGTERM.
    pub(super) fn stop_all(&mut self) -> DrillResult {
        let nodes = Vec::from_iter(std::mem::take(&mut self.running));
        self.is_healthy = false;
        if self.run(&format!("stop {}", join_ids(&nodes).replace(',', " "))).is_ok() {
            return Ok(());
        }
        let detail = nodes.iter().map(|node| self.log_tail(*node)).collect();
        Err(Failure::new(Oracle::Recoverability, "a node does not exit after SIGTERM", detail))
    }

    /// Returns the last lines of a node's log.
    pub(super) fn log_tail(&self, node: i64) -> String {
        let log = self.shell.read(&format!("log{node}"));
        let lines: Vec<&str> = log.lines().collect();
        format!("node {node}:\n{}\n", lines[lines.len().saturating_sub(6)..].join("\n"))
    }

    pub(super) fn copies(&self) -> SegmentSnapshot {
        SegmentSnapshot::read(&self.shell, &self.nodes()).without(&self.damaged)
    }

    /// Runs `inject` to damage the disks of stopped nodes, and accepts the losses that the guarantees do not cover.
    /// `was_healthy` is the state of the cluster when these nodes stopped.
    pub(super) fn inject_disk_fault(
        &mut self,
        nodes: &[i64],
        was_healthy: bool,
        inject: impl FnOnce(&mut Self),
    ) {
        assert!(nodes.iter().all(|node| !self.running.contains(node)));
        let before = self.copies();
        let with_damaged = SegmentSnapshot::read(&self.shell, &self.nodes());
        inject(self);
        // A replica that was once damaged takes new records, and the fault may destroy their only copy.
        let after = SegmentSnapshot::read(&self.shell, &self.nodes());
        let is_last_copy_destroyed = |key: &Key| {
            before.holders(key).is_empty()
                && !with_damaged.holders(key).is_empty()
                && after.holders(key).is_empty()
        };
        self.ledger.accept_loss(is_last_copy_destroyed);
        let may_be_sole_isr = self.has_weak_min_isr && !was_healthy;
        let fault = DiskFault { nodes, before, after: self.copies(), may_be_sole_isr };
        // The store can restore a lost log tail, but cannot repair a flipped bit.
        let is_in_store = |key: &Key| self.store.backed_up.contains(key) && self.damaged.is_empty();
        self.ledger.accept_loss(|key| fault.justifies_loss(key) && !is_in_store(key));
        self.unclean_candidates.extend(fault.unclean_candidates());
        self.faulty_disks.extend(nodes);
    }

    /// Gives stopped nodes empty disks.
    pub(super) fn wipe_disks(&mut self, nodes: &[i64], was_healthy: bool) {
        self.inject_disk_fault(nodes, was_healthy, |drill| {
            for node in nodes {
                drill.run_setup(&format!("empty {node}"));
                drill.full_disks.remove(node);
                drill.damaged.retain(|(holder, _)| holder != node);
            }
        });
    }

    pub(super) fn free_disk_space(&mut self) {
        for node in std::mem::take(&mut self.full_disks) {
            self.run_setup(&format!("rm d{node}/other-files"));
        }
    }
}
