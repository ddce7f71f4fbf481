//! `highwater test`: runs a command against a fresh cluster, with troubles that can be repeated.

mod child;
mod control;
mod search;
mod serve;
mod trial;
mod verdict;

use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::output::note;
use highwater_report::CliError;
use highwater_test::{Options, Timeline};
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use trial::Trials;
use verdict::Verdict;

/// Flags of `highwater test`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater test -- pytest tests/
      runs the tests against a fresh broker
  highwater test --nodes 3 --seeds 0..50 -- pytest tests/orders
      runs them fifty times with troubles, and removes the troubles that a failure does not need
  highwater test --replay highwater-test/seed-7.toml -- pytest tests/orders
      runs them with those troubles again

The command finds the cluster in HIGHWATER_BOOTSTRAP, KAFKA_BOOTSTRAP_SERVERS, SPRING_KAFKA_BOOTSTRAP_SERVERS and KAFKA_BROKERS.
The exit code is the command's. With --seeds it is 1 if a run fails.")]
pub(super) struct TestArgs {
    /// How many nodes the cluster has [default: 1, or as the replay file says]
    #[arg(long, value_name = "N")]
    nodes: Option<i32>,
    /// Run once with the troubles of each seed from A to before B, or of one seed
    #[arg(long, alias = "seed", value_name = "A..B", value_parser = seeds, conflicts_with = "replay")]
    seeds: Option<Range<u64>>,
    /// Run with the troubles of this file
    #[arg(long, value_name = "FILE")]
    replay: Option<PathBuf>,
    /// Run so many seeds at a time; the command must share no files or ports between its runs
    #[arg(short, long, value_name = "N", default_value = "1", requires = "seeds")]
    jobs: NonZeroUsize,
    /// A run that takes longer fails, such as 90s [default with --seeds: 2 minutes and 10 times the run without troubles]
    #[arg(long, value_name = "TIME", value_parser = time)]
    timeout: Option<Duration>,
    /// Write the timeline of runs that pass, too
    #[arg(long)]
    timeline: bool,
    /// Where timelines and replay files go
    #[arg(long, value_name = "DIR", default_value = Timeline::DIRECTORY)]
    out: PathBuf,
    /// Change one setting of the brokers; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// For fixtures: print the cluster's addresses as JSON, and serve until standard input ends
    #[arg(long, conflicts_with_all = ["command", "seeds", "timeout", "timeline", "out"])]
    serve: bool,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required_unless_present = "serve")]
    command: Vec<OsString>,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    // A replay file must be able to hold a seed, and TOML's integers are signed.
    let number = |text: &str| text.trim().parse::<i64>().ok().and_then(|number| u64::try_from(number).ok());
    let range = || match (text.split_once("..="), text.split_once("..")) {
        (Some((first, last)), _) => Some(number(first)?..number(last)? + 1),
        (None, Some((first, end))) => Some(number(first)?..number(end)?),
        (None, None) => number(text).map(|seed| seed..seed + 1),
    };
    range()
        .filter(|range| !range.is_empty())
        .ok_or_else(|| "write 0..50 for fifty seeds, or 7 for one".to_owned())
}

fn time(text: &str) -> Result<Duration, String> {
    let read = |text: &str| Duration::try_from(text.parse::<jiff::SignedDuration>().ok()?).ok();
    let time = read(text).or_else(|| read(&format!("{text}s")));
    time.filter(|time| !time.is_zero()).ok_or_else(|| "write a time such as 90s or 5m".to_owned())
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write a name, = and a value")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

pub(super) fn run(args: &TestArgs, output: Output) -> Result<ExitCode, CliError> {
    let mut options =
        args.replay.as_ref().map(Options::read).transpose().map_err(CliError::usage)?.unwrap_or_default();
    options.nodes = args.nodes.unwrap_or(options.nodes);
    options.settings.extend(args.set.iter().cloned());
    options.check().map_err(CliError::usage)?;
    if args.serve {
        return serve::run(options).map(|()| ExitCode::SUCCESS);
    }
    let trials = Trials {
        command: &args.command,
        timeout: args.timeout,
        keeps_output: args.seeds.is_some() || output.is_json(),
    };
    let (verdict, code) = match args.seeds.clone() {
        Some(seeds) => search::run(args, trials, &options, seeds).map(|verdict| (verdict, 1))?,
        None => once(args, trials, &options)?,
    };
    output.print(&verdict, Verdict::to_string)?;
    Ok(ExitCode::from(if verdict.passed { 0 } else { code }))
}

fn once(args: &TestArgs, trials: Trials<'_>, options: &Options) -> Result<(Verdict, u8), CliError> {
    let trial = trials.run(options)?;
    let happened = trial.troubles();
    for missed in options.troubles.iter().filter(|trouble| !happened.contains(trouble)) {
        note(format!("no client sent the request for this trouble: {missed}"));
    }
    Ok((Verdict::of(args, &trial, "timeline")?, trial.end.code()))
}
