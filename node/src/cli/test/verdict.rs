//! What `highwater test` prints and saves at its end.

use super::junit::Case;
use super::shrink::REPLAYS;
use super::tally::Tally;
use super::trial::Trial;
use super::{CliError, TestArgs, advice};
use highwater_command_support::output::note;
use highwater_operations::words::{count, plain};
use highwater_test::sweep::REFUSE_FOR_GOOD;
use highwater_test::timeline::{self, Diagnosis, Finding, Heading};
use highwater_test::{Fault, FaultEffect, Setup};
use serde::Serialize;
use std::{fmt, fs};

const LAST_LINES: usize = 12;
const FINDINGS_SHOWN: usize = 3;
const NAMES_SHOWN: usize = 10;

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Verdict {
    pub(super) passed: bool,
    /// Whether a signal has ended the sweep early.
    pub(super) interrupted: bool,
    /// Counts only seeds in which a fault fired.
    pub(super) seeds_passed: u64,
    pub(super) seeds_without_trouble: Vec<u64>,
    /// The first failing seed, or a later one whose replays fail more often.
    pub(super) seed: Option<u64>,
    pub(super) end: Option<String>,
    pub(super) failed_tests: Vec<String>,
    pub(super) last_lines: Vec<String>,
    #[serde(skip)]
    pub(super) service_notes: Vec<String>,
    pub(super) troubles: Vec<Fault>,
    /// The faults of the replay file or of tests that met no request.
    pub(super) unmet: Vec<Fault>,
    pub(super) findings: Vec<Finding>,
    #[serde(skip)]
    pub(super) findings_of_failure: Vec<Finding>,
    /// Only a failed run has one.
    #[serde(rename = "verdict")]
    pub(super) diagnosis: Option<Diagnosis>,
    pub(super) replays_failed: Option<u32>,
    /// Whether a run after the replays has failed without any fault.
    pub(super) fails_without_faults: bool,
    pub(super) timeline: Option<String>,
    pub(super) output: Option<String>,
    pub(super) replay: Option<String>,
    pub(super) replay_command: Option<String>,
    pub(super) tried: Option<Tally>,
    /// The other seeds that fail.
    pub(super) more_failures: Vec<Verdict>,
    #[serde(skip)]
    pub(super) cases: Vec<Case>,
}

impl Verdict {
    /// Builds a run's verdict. Saves its files under `name` if it failed or `--timeline` is set.
    pub(super) fn of(
        args: &TestArgs,
        trial: &Trial,
        seed: Option<u64>,
        name: &str,
    ) -> Result<Self, CliError> {
        let replay_command = args.replay.as_ref().map(|path| replay_command(args, &path.to_string_lossy()));
        let mut verdict = Self { seed, replay_command, ..Self::describe(trial) };
        verdict.save_files(args, trial, name)?;
        // The page shows the command, but the user has just typed it.
        Ok(Self { replay_command: None, ..verdict })
    }

    /// Saves the files of a seed that fails, and its replay file.
    pub(super) fn with_replay(
        args: &TestArgs,
        trial: &Trial,
        seed: u64,
        replay: &Setup,
    ) -> Result<Self, CliError> {
        let name = format!("seed-{seed}");
        let mut verdict =
            Self { seed: Some(seed), troubles: replay.troubles.clone(), ..Self::describe(trial) };
        if !replay.troubles.is_empty() {
            // Fixtures replay this file, too, and they choose their ports and create their topics by themselves.
            let mut replay = replay.clone();
            (replay.port, replay.topics) = Default::default();
            let path = save(args, &format!("{name}.toml"), &replay.to_toml().map_err(CliError::new)?)?;
            verdict.replay_command = Some(replay_command(args, &path));
            verdict.replay = Some(path);
        }
        verdict.save_files(args, trial, &name)?;
        Ok(verdict)
    }

    fn describe(trial: &Trial) -> Self {
        let lines: Vec<_> = failed_output(trial).iter().flat_map(|text| text.lines()).collect();
        let last_lines = &lines[lines.len().saturating_sub(LAST_LINES)..];
        Self {
            passed: trial.has_passed(),
            end: Some(trial.end.to_string()),
            failed_tests: trial.failed_tests(),
            last_lines: last_lines.iter().map(|line| (*line).to_owned()).collect(),
            service_notes: trial.service_notes.clone(),
            troubles: trial.faults(),
            diagnosis: (!trial.has_passed()).then(|| trial.diagnosis()),
            findings_of_failure: trial.findings_of_failure(),
            findings: trial.shown_reports().iter().flat_map(|it| it.timeline.findings.clone()).collect(),
            ..Self::default()
        }
    }

    fn save_files(&mut self, args: &TestArgs, trial: &Trial, name: &str) -> Result<(), CliError> {
        self.output =
            failed_output(trial).map(|text| save(args, &format!("{name}.log"), text)).transpose()?;
        if self.passed && !args.timeline {
            return Ok(());
        }
        let clusters: Vec<_> =
            trial.shown_reports().into_iter().map(|it| (&it.timeline, &it.details)).collect();
        if clusters.is_empty() {
            note("there is no timeline: no Kafka client wrote a record or joined a group");
            return Ok(());
        }
        let heading = Heading {
            command: command_line(args),
            seed: self.seed,
            end: self.end.clone(),
            failed_tests: self.failed_tests.clone(),
            troubles: self.troubles.iter().map(Fault::to_string).collect(),
            replay_command: self.replay_command.clone(),
        };
        self.timeline = Some(save(args, &format!("{name}.html"), &timeline::page(&heading, &clusters))?);
        Ok(())
    }

    /// Whether the fault may have affected a failed test.
    fn is_near_failure(&self, fault: &Fault) -> bool {
        self.failed_tests.is_empty()
            || fault.test.as_ref().is_none_or(|test| self.failed_tests.contains(test))
    }

    fn write_paths(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, text) in
            [("Timeline:", &self.timeline), ("Output:", &self.output), ("Again:", &self.replay_command)]
        {
            text.iter().try_for_each(|text| writeln!(f, "{what:9} {text}"))?;
        }
        Ok(())
    }

    fn write_seeds(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.more_failures.len() as u64 + u64::from(self.seed.is_some());
        if failed > 0 {
            write!(f, "{}, and ", count(failed, "seed fails", "seeds fail"))?;
        }
        writeln!(f, "{}.", count(self.seeds_passed, "seed passes", "seeds pass"))?;
        let idle = self.seeds_without_trouble.len() as u64;
        if idle > 0 {
            let seeds = count(idle, "other seed", "other seeds");
            writeln!(
                f,
                "{seeds} met no fault, and tested nothing: the command did not send the requests of its first two runs."
            )?;
        }
        Ok(())
    }
}

/// The part of a verdict that describes its failed run.
pub(super) struct Failure<'a>(pub(super) &'a Verdict);

impl fmt::Display for Failure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = self.0;
        verdict.last_lines.iter().try_for_each(|line| writeln!(f, "  | {line}"))?;
        let who = verdict.seed.map_or("The command".to_owned(), |seed| format!("Seed {seed}"));
        write!(f, "\n{who} fails ({})", verdict.end.as_deref().unwrap_or_default())?;
        match verdict.troubles.len() {
            0 if verdict.seed.is_some() => {
                writeln!(f, " although no fault happened, so the command is flaky.")?;
            }
            0 => writeln!(f, ".")?,
            many => writeln!(f, " with {}:", count(many as u64, "fault", "faults"))?,
        }
        let (near, far): (Vec<_>, Vec<_>) =
            verdict.troubles.iter().partition(|it| verdict.is_near_failure(it));
        if near.is_empty() || far.is_empty() {
            write_some(f, "  ", &verdict.troubles)?;
        } else {
            write_some(f, "  ", &near)?;
            writeln!(f, "  {} more in tests that pass.", far.len())?;
        }
        write_some(f, "Failed: ", &verdict.failed_tests)?;
        if let Some(failed) = verdict.replays_failed {
            let caveat = if failed < REPLAYS { " The failure also depends on timing." } else { "" };
            writeln!(f, "{failed} of {REPLAYS} replays fail.{caveat}")?;
        }
        if verdict.fails_without_faults {
            writeln!(
                f,
                "The command now fails without faults, too: it is flaky, or an earlier run has left something behind."
            )?;
        }
        if let Some(diagnosis) = &verdict.diagnosis {
            writeln!(f, "Verdict: {}.", plain(&diagnosis.to_string()))?;
            if !diagnosis.spare.is_empty() && !verdict.troubles.is_empty() {
                writeln!(f, "{}", advice::how_to_spare(&diagnosis.spare))?;
            }
        }
        write_some(f, "", &verdict.service_notes)?;
        // Do not suggest disabling the fault if a hint points at a bug in the service.
        let has_hint = verdict.findings_of_failure.iter().any(|finding| !finding.hint.is_empty());
        if !has_hint && near.iter().any(|it| it.kind() == REFUSE_FOR_GOOD) {
            writeln!(
                f,
                "Clients do not retry such a refusal. If your test is right to fail then, add --without {REFUSE_FOR_GOOD}."
            )?;
        }
        if near.iter().any(|it| it.effect == FaultEffect::MorePartitions) {
            writeln!(f, "If only your test counts on one partition, add --without more-partitions.")?;
        }
        for finding in verdict.findings_of_failure.iter().take(FINDINGS_SHOWN) {
            writeln!(f, "\n{}", format!("{}\n{}", finding.text, finding.hint).trim_end())?;
        }
        writeln!(f)?;
        verdict.write_paths(f)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_failed_run = !self.passed && self.end.is_some();
        if has_failed_run {
            Failure(self).fmt(f)?;
        } else {
            self.write_paths(f)?;
        }
        for failure in &self.more_failures {
            write!(f, "\n{}", Failure(failure))?;
        }
        if self.interrupted {
            writeln!(f, "\nThe sweep was interrupted. Only finished seeds count.")?;
        }
        let Some(tried) = &self.tried else { return Ok(()) };
        write!(f, "{}{tried}", if has_failed_run { "\n" } else { "" })?;
        self.write_seeds(f)?;
        advice::write_groups(f, std::iter::once(self).chain(&self.more_failures))
    }
}

fn write_some(f: &mut fmt::Formatter<'_>, prefix: &str, all: &[impl fmt::Display]) -> fmt::Result {
    for one in all.iter().take(NAMES_SHOWN) {
        writeln!(f, "{prefix}{}", plain(&one.to_string()))?;
    }
    match all.len().saturating_sub(NAMES_SHOWN) {
        0 => Ok(()),
        more => writeln!(f, "{prefix}and {more} more"),
    }
}

fn failed_output(trial: &Trial) -> Option<&String> {
    trial.output.as_ref().filter(|_| !trial.has_passed())
}

fn save(args: &TestArgs, name: &str, text: &str) -> Result<String, CliError> {
    let path = args.out().join(name);
    // Write atomically, so that Ctrl-C cannot replace a complete file with a partial one.
    let unfinished = args.out().join(format!(".{name}.new"));
    let written = fs::create_dir_all(args.out())
        .and_then(|()| fs::write(&unfinished, text))
        .and_then(|()| fs::rename(&unfinished, &path));
    written.map_err(|error| {
        CliError::new(format!("{} cannot be written: {error}\n  --out names another place", path.display()))
    })?;
    Ok(path.display().to_string())
}

fn replay_command(args: &TestArgs, path: &str) -> String {
    let flags: String = args.replay_flags.iter().map(|flag| format!(" {flag}")).collect();
    format!("highwater test --replay {}{flags} -- {}", quoted(path), command_line(args))
}

fn command_line(args: &TestArgs) -> String {
    args.command.iter().map(|word| quoted(&word.to_string_lossy())).collect::<Vec<_>>().join(" ")
}

pub(super) fn quoted(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|char| char.is_alphanumeric() || "_-./:=,@+".contains(char));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
