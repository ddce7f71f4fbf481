//! The command-line interface of `highwater-sim`. It runs a scenario with one or many seeds, reports the
//! results, and can shrink a failing run.

mod batch;
mod guards;
mod report;

use batch::{SeedBatch, SeedRange};
use clap::{Args, Parser, Subcommand};
use highwater_sim::direct::{RunOptions, RunResult, RunVerdict, run as run_scenario, shrink};
use highwater_sim::shared::scenario::{Scenario, Simulator};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Runs Highwater's state machines under simulated faults.
#[derive(Debug, Parser)]
#[command(name = "highwater-sim", version, about, long_about = None)]
#[command(after_help = "Examples:
  highwater sim run                                  the mixed workload, seed 0
  highwater sim run --seeds 0..2000 --jobs 4         many seeds; prints each failing seed
  highwater sim run leader-crash --seed 7 --story    print the key events
  highwater sim run --seed 4711 --shrink small.toml  shrink a failing seed

SCENARIO is a file, or the name of one in ./scenarios.
Exit codes: 0 success, 1 other error, 2 invalid usage, 10 safety was violated, 11 the cluster did not
recover after the faults had ended, 12 a machine's assertion failed. The worst run decides.")]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: SimCommand,
}

#[derive(Debug, Subcommand)]
enum SimCommand {
    /// Run a scenario
    Run(RunArgs),
    /// Check that the runs of `cargo sim` reached both outcomes of every safety check (guard)
    Guards {
        /// The file that HIGHWATER_GUARD_LOG named during those runs
        log: PathBuf,
    },
}

#[derive(Debug, Args)]
struct RunArgs {
    /// A scenario file, or the name of a scenario in ./scenarios; defaults to the mixed workload
    scenario: Option<String>,
    /// Use this seed instead of the scenario's seed
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds from A (inclusive) to B (exclusive)
    #[arg(long, value_name = "A..B")]
    seeds: Option<SeedRange>,
    /// The number of runs to execute in parallel
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=512))]
    jobs: u16,
    /// Print one line of JSON for each seed
    #[arg(long)]
    json: bool,
    /// Disable the named safety check (guard), like `removed` in a scenario; needs a build with `--cfg sim`
    #[arg(long, value_name = "GUARD")]
    removed: Option<String>,
    /// Print the run's key events, one per line
    #[arg(long)]
    story: bool,
    /// Shrink the first failing run, and write the result as a scenario
    #[arg(long, value_name = "FILE")]
    shrink: Option<PathBuf>,
    /// Disable the oracles, to measure their cost; a run then ends when its faults end
    #[arg(long)]
    no_oracles: bool,
    /// Continue after a failing seed (with --seeds)
    #[arg(long)]
    keep_going: bool,
}

/// Runs the parsed command and returns the process's exit code.
pub(crate) fn run(cli: &Cli) -> ExitCode {
    let result = match &cli.command {
        SimCommand::Run(args) => run_all(args).map(exit_code),
        SimCommand::Guards { log } => guards::check_log(log).map(|()| 0),
    };
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "highwater-sim: {error}");
            ExitCode::from(1)
        }
    }
}

const fn exit_code(worst: RunVerdict) -> u8 {
    match worst {
        RunVerdict::Ok => 0,
        RunVerdict::Safety => 10,
        RunVerdict::Liveness => 11,
        RunVerdict::Crash => 12,
    }
}

fn run_all(args: &RunArgs) -> Result<RunVerdict, Box<dyn std::error::Error>> {
    // Silence the panic hook: a failed assertion in a machine is caught and reported as the run's verdict.
    std::panic::set_hook(Box::new(|_| {}));
    let mut scenario = load_scenario(args.scenario.as_deref())?;
    let name = args.scenario.as_deref().map(Path::new).and_then(Path::file_stem).unwrap_or_default();
    scenario.validate_for(Simulator::Direct, &name.to_string_lossy())?;
    // This is no error, because the files that `--shrink` writes can schedule a recovery after the end.
    if let Some(at_ms) = scenario.first_unreachable_fault_ms() {
        eprintln!("the run omits the faults from {at_ms} ms on; raise `seconds` to include them");
    }
    if std::env::var_os("HIGHWATER_OFF").is_some() {
        eprintln!("the direct driver ignores HIGHWATER_OFF; use --removed to disable a guard");
    }
    if let Some(removed) = &args.removed {
        scenario.disabled_guard = Some(removed.clone());
        scenario.guard_to_disable()?;
    }
    let seeds = args.seeds.unwrap_or_else(|| SeedRange::single(args.seed.unwrap_or(scenario.seed)));
    let options = RunOptions { is_checking: !args.no_oracles, is_recording: false };
    let batch =
        SeedBatch { scenario: &scenario, seeds, jobs: args.jobs, options, keep_going: args.keep_going };
    let mut summary = report::BatchSummary::new(seeds, args.json);
    let mut first_failure: Option<RunResult> = None;
    batch.run(|outcome, cpu| {
        summary.record(outcome, cpu);
        if outcome.verdict != RunVerdict::Ok && first_failure.is_none() {
            first_failure = Some(outcome.clone());
        }
    })?;
    summary.finish();
    if let Some(failed) = &first_failure {
        report_failure(args, failed)?;
    } else if args.story {
        let scenario = Scenario { seed: seeds.start, ..scenario };
        print_key_events(
            &run_scenario(&scenario, RunOptions { is_recording: true, ..options })?,
            usize::MAX,
        )?;
    }
    Ok(summary.worst())
}

/// Reruns a failed run, and prints its key events: the last 40, or all with `--story`. With `--shrink`, first
/// shrinks the scenario and writes it to the given file, and then prints all key events of the shrunk run.
/// Prints no events with `--json`.
fn report_failure(args: &RunArgs, failed: &RunResult) -> Result<(), Box<dyn std::error::Error>> {
    let recording = RunOptions { is_checking: true, is_recording: true };
    let Some(file) = &args.shrink else {
        if !args.json {
            let lines = if args.story { usize::MAX } else { 40 };
            print_key_events(&run_scenario(&failed.scenario, recording)?, lines)?;
        }
        return Ok(());
    };
    let mut err = std::io::stderr();
    let shrunk = shrink(failed, 400, |best, runs| {
        let faults = best.faults.as_ref().map_or(0, Vec::len);
        let _ = writeln!(err, "shrinking: {runs} runs, {faults} faults, {} s", best.seconds);
    })?;
    let replayed = run_scenario(&shrunk.scenario, recording)?;
    std::fs::write(file, shrunk.scenario.to_text())?;
    if !args.json {
        print_key_events(&replayed, usize::MAX)?;
        writeln!(std::io::stdout(), "written to {} after {} runs", file.display(), shrunk.runs)?;
    }
    Ok(())
}

fn print_key_events(outcome: &RunResult, lines_max: usize) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    let skipped = outcome.key_events.len().saturating_sub(lines_max);
    if skipped > 0 {
        writeln!(out, "  ... {skipped} lines before; --story shows them")?;
    }
    for line in &outcome.key_events[skipped..] {
        writeln!(out, "  {line}")?;
    }
    if let Some(violation) = &outcome.violation {
        writeln!(out, "{} {}", violation.oracle, violation.description)?;
    }
    Ok(())
}

fn load_scenario(name: Option<&str>) -> Result<Scenario, Box<dyn std::error::Error>> {
    let Some(name) = name else { return Ok(Scenario::for_seed_sweep()) };
    let path = Path::new(name);
    if path.is_file() {
        return Ok(Scenario::read(path)?);
    }
    let named = Path::new("scenarios").join(format!("{name}.toml"));
    if named.is_file() {
        return Ok(Scenario::read(&named)?);
    }
    Err(format!("there is no scenario {name}: neither a file nor {}", named.display()).into())
}
