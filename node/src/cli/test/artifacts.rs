//! The files that a run leaves in `--out`: its output, its timeline and its replay file.

use super::trial::{Trial, deduplicate};
use super::verdict::Verdict;
use super::{CliError, TestArgs, required};
use highwater_command_support::output::note;
use highwater_core::text::shell_quote;
use highwater_test::timeline::{self, Details, Heading};
use highwater_test::{Fault, Setup, Timeline};
use std::path::Path;
use std::{fs, io};
use tempfile::{NamedTempFile, TempPath};

/// The timelines of a failed run, to render its page again after the experiment.
///
/// They wait in a temporary file, so that a sweep's memory does not grow with each failed seed.
#[derive(Debug)]
pub(super) struct TimelineData(TempPath);

impl Verdict {
    /// Saves the output and the timeline of a failed run. With `--timeline`, any run gets a timeline.
    pub(super) fn save_run(&mut self, args: &TestArgs, trial: &Trial) -> Result<(), CliError> {
        let output = if self.passed { None } else { trial.captured_output() };
        self.output = output.map(|text| self.save(args, "log", &text)).transpose()?;
        if self.passed && !args.timeline {
            return Ok(());
        }
        let clusters: Vec<_> =
            trial.relevant_reports().into_iter().map(|it| (&it.timeline, &it.details)).collect();
        if clusters.is_empty() {
            note("there is no timeline: no cluster reported a write, a read or a group request");
            return Ok(());
        }
        // Only a sweep handles Ctrl-C, and thus always removes its temporary files.
        if !self.passed && self.seed.is_some() {
            let path = NamedTempFile::new()?.into_temp_path();
            fs::write(&path, serde_json::to_vec(&clusters).map_err(CliError::new)?)?;
            self.timeline_data = Some(TimelineData(path));
        }
        self.save_timeline(args, &clusters)
    }

    /// Renders a seed's timeline for the last time, with the results of the experiment.
    pub(super) fn finish_timeline(&mut self, args: &TestArgs) -> Result<(), CliError> {
        let Some(TimelineData(path)) = self.timeline_data.take() else { return Ok(()) };
        let clusters: Vec<(Timeline, Details)> =
            serde_json::from_slice(&fs::read(path)?).map_err(CliError::new)?;
        self.save_timeline(
            args,
            &clusters.iter().map(|(timeline, details)| (timeline, details)).collect::<Vec<_>>(),
        )
    }

    pub(super) fn save_replay(
        &mut self,
        args: &TestArgs,
        mut replay: Setup,
        required: &[Fault],
    ) -> Result<(), CliError> {
        // Fixtures replay this file too, and they choose their own ports and topics.
        replay.port = None;
        replay.topics.clear();
        let path = self.save(args, "toml", &required::to_toml(&replay, required)?)?;
        self.replay_command = Some(replay_command(args, &path));
        self.replay = Some(path);
        Ok(())
    }

    fn save_timeline(&mut self, args: &TestArgs, clusters: &[(&Timeline, &Details)]) -> Result<(), CliError> {
        let current_replay = args.replay.as_ref().map(|path| replay_command(args, &path.to_string_lossy()));
        let unfired = self.stable_failures().flat_map(|it| it.unfired_faults()).chain(&self.unfired_faults);
        let heading = Heading {
            command: command_line(args),
            seed: self.seed,
            end: self.end.clone(),
            failed_tests: self.failed_tests.clone(),
            faults: self.faults.iter().map(Fault::to_string).collect(),
            unfired_faults: deduplicate(unfired).iter().map(Fault::to_string).collect(),
            error: self.replay_error.map(str::to_owned),
            replay_command: self.replay_command.clone().or(current_replay),
            failures: self.failures.iter().map(|failure| failure.for_timeline()).collect(),
        };
        self.timeline = Some(self.save(args, "html", &timeline::page(&heading, clusters))?);
        Ok(())
    }

    /// Returns the file's path.
    fn save(&self, args: &TestArgs, extension: &str, text: &str) -> Result<String, CliError> {
        let stem = self.seed.map_or("timeline".to_owned(), |seed| format!("seed-{seed}"));
        let path = args.out().join(format!("{stem}.{extension}"));
        // Write atomically, so that Ctrl-C cannot replace a complete file with a partial one.
        let partial = args.out().join(format!(".{stem}.{extension}.{}.new", std::process::id()));
        let written = fs::create_dir_all(args.out())
            .and_then(|()| fs::write(&partial, text))
            .and_then(|()| fs::rename(&partial, &path));
        written.map_err(|error| write_error(&path, &error))?;
        Ok(path.display().to_string())
    }
}

/// Copies the replay file that an earlier sweep saved for `seed`, because the seed may never yield those faults again.
pub(super) fn back_up_replay(args: &TestArgs, seed: u64) -> Result<(), CliError> {
    let path = args.out().join(format!("seed-{seed}.toml"));
    let Ok(earlier) = fs::read(&path) else { return Ok(()) };
    let backup = (1..u64::MAX)
        .map(|number| path.with_extension(format!("toml.{number}")))
        .find(|backup| !backup.exists() || fs::read(backup).is_ok_and(|content| content == earlier))
        .expect("some number is free");
    fs::write(&backup, earlier).map_err(|error| write_error(&backup, &error))?;
    note(format!("the earlier {} is kept as {}", path.display(), backup.display()));
    Ok(())
}

fn write_error(path: &Path, error: &io::Error) -> CliError {
    CliError::new(format!("cannot write {}: {error}\n  choose another directory with --out", path.display()))
}

fn replay_command(args: &TestArgs, path: &str) -> String {
    let flags: String = args.replay_flags.iter().map(|flag| format!(" {flag}")).collect();
    format!("highwater test --replay {}{flags} -- {}", shell_quote(path), command_line(args))
}

fn command_line(args: &TestArgs) -> String {
    args.command.iter().map(|word| shell_quote(&word.to_string_lossy())).collect::<Vec<_>>().join(" ")
}
