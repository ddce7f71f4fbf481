//! Prints the results of a batch of runs: a line for each seed, the progress of long batches, and a final
//! summary.

use super::batch::SeedRange;
use highwater_core::sorted::SortedMap;
use highwater_sim::direct::{
    FetchTotals, GuardCount, RunResult, RunTotals, RunVerdict, TierTotals, exemption_reason,
};
use serde::Serialize;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

/// The result of one run, as `--json` prints it.
#[derive(Serialize)]
struct JsonRunReport<'a> {
    seed: u64,
    trace_hash: String,
    verdict: RunVerdict,
    oracle: Option<&'a str>,
    #[serde(rename = "what")]
    description: Option<&'a str>,
    simulated_seconds: f64,
    cpu_seconds: f64,
    totals: RunTotals,
}

/// Accumulates the results of a batch of runs, and prints them.
#[derive(Debug)]
pub(crate) struct BatchSummary {
    seeds: SeedRange,
    is_json: bool,
    worst: RunVerdict,
    runs: u64,
    failed: SortedMap<&'static str, u64>,
    totals: RunTotals,
    simulated: Duration,
    cpu: Duration,
    guards: SortedMap<&'static str, (u64, u64)>,
    progress_printed_at: Instant,
}

/// The largest number of seeds for which the human-readable output has a line for every seed. With more seeds,
/// only the failing ones get a line.
const LISTED_SEEDS_MAX: u64 = 20;

impl BatchSummary {
    /// Creates an empty summary for a batch over `seeds`.
    pub(crate) fn new(seeds: SeedRange, is_json: bool) -> Self {
        Self {
            seeds,
            is_json,
            worst: RunVerdict::Ok,
            runs: 0,
            failed: SortedMap::new(),
            totals: RunTotals::default(),
            simulated: Duration::ZERO,
            cpu: Duration::ZERO,
            guards: SortedMap::new(),
            progress_printed_at: Instant::now(),
        }
    }

    /// Returns the most severe verdict of the runs recorded so far.
    pub(crate) const fn worst(&self) -> RunVerdict {
        self.worst
    }

    /// Adds a run to the totals. Prints a line for the run if the output is JSON, the run failed, or the batch
    /// has at most `LISTED_SEEDS_MAX` seeds. `cpu` is the CPU time that the run used.
    pub(crate) fn record(&mut self, outcome: &RunResult, cpu: Duration) {
        self.runs += 1;
        self.cpu += cpu;
        self.simulated += Duration::from_nanos(outcome.simulated_ns);
        self.totals += outcome.totals;
        for GuardCount { name, accepts, rejects } in &outcome.guards {
            let counted = self.guards.entry(name).or_default();
            (counted.0, counted.1) = (counted.0 + accepts, counted.1 + rejects);
        }
        if let Some(violation) = &outcome.violation {
            *self.failed.entry(violation.oracle).or_default() += 1;
        }
        if severity(outcome.verdict) > severity(self.worst) {
            self.worst = outcome.verdict;
        }
        if self.is_json {
            self.print_json(outcome, cpu);
        } else if self.seeds.count <= LISTED_SEEDS_MAX || outcome.verdict != RunVerdict::Ok {
            print_line(outcome);
        }
        self.print_progress();
    }

    fn print_json(&self, outcome: &RunResult, cpu: Duration) {
        let line = JsonRunReport {
            seed: outcome.seed,
            trace_hash: format!("{:016x}", outcome.trace_hash),
            verdict: outcome.verdict,
            oracle: outcome.violation.as_ref().map(|violation| violation.oracle),
            description: outcome.violation.as_ref().map(|violation| violation.description.as_str()),
            simulated_seconds: Duration::from_nanos(outcome.simulated_ns).as_secs_f64(),
            cpu_seconds: cpu.as_secs_f64(),
            totals: outcome.totals,
        };
        let text = serde_json::to_string(&line).expect("numbers and text always serialize");
        // Ignore write errors: if standard output is closed, the exit code still reports the result.
        let _ = writeln!(std::io::stdout(), "{text}");
    }

    fn print_progress(&mut self) {
        let err = std::io::stderr();
        if self.seeds.count <= LISTED_SEEDS_MAX
            || !err.is_terminal()
            || self.progress_printed_at.elapsed() < Duration::from_secs(1)
        {
            return;
        }
        self.progress_printed_at = Instant::now();
        let failed: u64 = self.failed.values().sum();
        let _ = write!(&err, "\r{} of {} seeds, {failed} failed ", self.runs, self.seeds.count);
    }

    /// Prints the human-readable summary of the batch. Prints nothing with `--json`.
    pub(crate) fn finish(&self) {
        if self.is_json {
            return;
        }
        let mut out = std::io::stdout().lock();
        let _ = self.print_summary(&mut out);
    }

    fn print_summary(&self, out: &mut impl Write) -> std::io::Result<()> {
        let totals = &self.totals;
        let cpu = self.cpu.as_secs_f64().max(1e-9);
        let per_cpu_second = totals.messages_delivered as f64 / cpu;
        let simulated = self.simulated.as_secs_f64();
        writeln!(
            out,
            "{} runs: {} messages, {simulated:.0} simulated seconds, {cpu:.1} CPU seconds: {per_cpu_second:.0} messages \
             and {:.0} simulated seconds per CPU second",
            self.runs,
            totals.messages_delivered,
            simulated / cpu
        )?;
        writeln!(
            out,
            "{} faults, {} crashes, {} elections; {} records acknowledged, {} read, {} shared, {} transactions, {} schemas, {} commits, \
             {} generations, {} administrative requests, {} reconfigurations",
            totals.faults,
            totals.crashes,
            totals.elections,
            totals.records_acked,
            totals.records_read,
            totals.share_records_finished,
            totals.transactions,
            totals.schemas,
            totals.commits,
            totals.generations,
            totals.admin_requests,
            totals.reconfigurations
        )?;
        let FetchTotals {
            sessionless,
            incremental,
            forgotten,
            sessions_lost,
            waits_satisfied,
            waits_expired,
            waits_below_min_bytes,
        } = totals.fetches;
        writeln!(
            out,
            "{incremental} incremental fetches, {sessionless} without session, {forgotten} partitions forgotten, \
             {sessions_lost} sessions lost; {waits_satisfied} waits ended by records, {waits_expired} by time, {waits_below_min_bytes} of those with too few bytes"
        )?;
        if totals.tier.chunks_uploaded > 0 {
            print_tier(out, totals.tier)?;
        }
        for (oracle, count) in &self.failed {
            writeln!(out, "{oracle}: {count} runs")?;
        }
        if !self.guards.is_empty() && self.seeds.count > 1 {
            self.print_guards(out)?;
        }
        Ok(())
    }

    fn print_guards(&self, out: &mut impl Write) -> std::io::Result<()> {
        writeln!(out, "guards, with how often each accepted and rejected:")?;
        for (name, (accepts, rejects)) in &self.guards {
            writeln!(out, "  {name:<32} {accepts:>12} {rejects:>10}")?;
        }
        writeln!(out, "guards that never rejected, and why:")?;
        for (name, _) in self.guards.iter().filter(|(_, (_, rejects))| *rejects == 0) {
            writeln!(
                out,
                "  {name:<32} {}",
                exemption_reason(name).unwrap_or("TOO WEAK A WORKLOAD, OR TOO FEW SEEDS")
            )?;
        }
        Ok(())
    }
}

fn print_tier(out: &mut impl Write, totals: TierTotals) -> std::io::Result<()> {
    let TierTotals {
        chunks_uploaded,
        local_deletions,
        low_disk_deletions,
        cold_reads,
        shared_cold_reads,
        cold_searches,
        restarts_from_store,
        record_deletions,
        backups,
        objects_collected,
        restores,
    } = totals;
    writeln!(
        out,
        "{chunks_uploaded} chunks uploaded, {local_deletions} local deletions ({low_disk_deletions} on low disks), \
         {cold_reads} cold reads ({shared_cold_reads} for the share \
         group), {cold_searches} cold searches, {restarts_from_store} starts at the store's end, {record_deletions} deletions of records, \
         {backups} backups, {objects_collected} objects garbage-collected, {restores} restores planned"
    )
}

const fn severity(verdict: RunVerdict) -> u8 {
    match verdict {
        RunVerdict::Ok => 0,
        RunVerdict::Liveness => 1,
        RunVerdict::Crash => 2,
        RunVerdict::Safety => 3,
    }
}

fn print_line(outcome: &RunResult) {
    let verdict = match outcome.verdict {
        RunVerdict::Ok => "ok",
        RunVerdict::Safety => "SAFETY",
        RunVerdict::Liveness => "LIVENESS",
        RunVerdict::Crash => "CRASH",
    };
    let details = outcome
        .violation
        .as_ref()
        .map(|violation| format!(" {}: {}", violation.oracle, violation.description));
    let (seed, hash) = (outcome.seed, outcome.trace_hash);
    let line = format!("seed {seed:<8} {hash:016x} {verdict}{}", details.unwrap_or_default());
    let _ = writeln!(std::io::stdout(), "{line}");
}
