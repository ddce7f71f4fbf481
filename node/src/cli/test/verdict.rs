//! What `highwater test` prints and saves at its end.

use super::search::REPLAYS;
use super::trial::Trial;
use super::{CliError, TestArgs};
use highwater_cli_common::output::note;
use highwater_report::words::count;
use highwater_test::timeline::Finding;
use highwater_test::{Options, Timeline, Trouble};
use serde::Serialize;
use std::{fmt, fs};

const LAST_LINES: usize = 12;
const FINDINGS_SHOWN: usize = 3;

#[derive(Debug, Default, Serialize)]
pub(super) struct Verdict {
    pub(super) passed: bool,
    pub(super) seeds_passed: u64,
    /// The one that fails.
    pub(super) seed: Option<u64>,
    pub(super) end: Option<String>,
    pub(super) last_lines: Vec<String>,
    pub(super) troubles: Vec<Trouble>,
    pub(super) findings: Vec<Finding>,
    pub(super) replays_failed: Option<u32>,
    pub(super) timeline: Option<String>,
    pub(super) output: Option<String>,
    pub(super) replay: Option<String>,
    pub(super) replay_command: Option<String>,
}

impl Verdict {
    /// Saves the files of a run under `name`, if they are wanted.
    pub(super) fn of(args: &TestArgs, trial: &Trial, name: &str) -> Result<Self, CliError> {
        let (passed, output) = (trial.has_passed(), trial.output.as_ref().filter(|_| !trial.has_passed()));
        let lines: Vec<_> = output.iter().flat_map(|text| text.lines()).collect();
        let mut verdict = Self {
            passed,
            end: Some(trial.end.to_string()),
            last_lines: lines[lines.len().saturating_sub(LAST_LINES)..]
                .iter()
                .map(|line| (*line).to_owned())
                .collect(),
            troubles: trial.troubles(),
            findings: trial.timelines.iter().flat_map(|timeline| timeline.findings.clone()).collect(),
            output: output.map(|text| save(args, &format!("{name}.log"), text)).transpose()?,
            ..Self::default()
        };
        if passed && !args.timeline {
            return Ok(verdict);
        }
        if trial.timelines.is_empty() {
            note("there is no timeline: no client wrote a record or joined a group");
        } else {
            let page = Timeline::html(&command_line(args), &trial.timelines);
            verdict.timeline = Some(save(args, &format!("{name}.html"), &page)?);
        }
        Ok(verdict)
    }

    pub(super) fn with_replay(self, args: &TestArgs, replay: &Options, name: &str) -> Result<Self, CliError> {
        let path = save(args, &format!("{name}.toml"), &replay.to_toml().map_err(CliError::new)?)?;
        let command = format!("highwater test --replay {} -- {}", quoted(&path), command_line(args));
        Ok(Self { replay: Some(path), replay_command: Some(command), ..self })
    }

    fn failure(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.last_lines.iter().try_for_each(|line| writeln!(f, "  | {line}"))?;
        let who = self.seed.map_or("The command".to_owned(), |seed| format!("Seed {seed}"));
        write!(f, "\n{who} fails ({})", self.end.as_deref().unwrap_or_default())?;
        match self.troubles.len() {
            0 => writeln!(f, ".")?,
            many => writeln!(f, " with {}:", count(many as u64, "trouble", "troubles"))?,
        }
        self.troubles.iter().try_for_each(|trouble| writeln!(f, "  {trouble}"))?;
        if let Some(failed) = self.replays_failed {
            let doubt = if failed < REPLAYS { " The failure also depends on timing." } else { "" };
            writeln!(f, "{failed} of {REPLAYS} replays fail.{doubt}")?;
        }
        self.findings
            .iter()
            .take(FINDINGS_SHOWN)
            .try_for_each(|it| writeln!(f, "\n{}\n{}", it.text, it.hint))?;
        writeln!(f)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.passed {
            self.failure(f)?;
        } else if self.seeds_passed > 0 {
            writeln!(f, "{}.", count(self.seeds_passed, "seed passes", "seeds pass"))?;
        }
        for (what, text) in
            [("Timeline:", &self.timeline), ("Output:", &self.output), ("Again:", &self.replay_command)]
        {
            text.iter().try_for_each(|text| writeln!(f, "{what:9} {text}"))?;
        }
        Ok(())
    }
}

fn save(args: &TestArgs, name: &str, text: &str) -> Result<String, CliError> {
    let path = args.out.join(name);
    let written = fs::create_dir_all(&args.out).and_then(|()| fs::write(&path, text));
    written.map_err(|error| {
        CliError::new(format!("{} cannot be written: {error}\n  --out names another place", path.display()))
    })?;
    Ok(path.display().to_string())
}

fn command_line(args: &TestArgs) -> String {
    args.command.iter().map(|word| quoted(&word.to_string_lossy())).collect::<Vec<_>>().join(" ")
}

fn quoted(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|char| char.is_alphanumeric() || "_-./:=,@+".contains(char));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
