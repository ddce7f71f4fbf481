//! Runs jobs with and without a mutant, and writes each result down, so that an interrupted command continues where it was.

use crate::error::{At, Result};
use crate::sweep::Job;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// How long a job may take without a mutant.
const UNMUTATED_TIME_MAX: Duration = Duration::from_secs(600);
/// With a mutant, a job may take so many times as long as without, and [`TIME_MARGIN`] more.
const SLOWDOWN_MAX: u32 = 5;
const TIME_MARGIN: Duration = Duration::from_secs(30);
/// A mutant may allocate in an endless loop.
const MEMORY_KIB_MAX: u64 = 4 << 20;

/// What one run of a job came to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) has_passed: bool,
    pub(super) is_timed_out: bool,
    pub(super) time: Duration,
    /// By mutant, the logarithm of how often its code would have had another outcome. Only of a run without a mutant.
    pub(super) differences: BTreeMap<usize, u32>,
}

/// The name of a job, and the mutant that was on.
type Key = (String, Option<usize>);

/// The results for one tree with one set of mutants.
#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    state: Mutex<(File, BTreeMap<Key, Outcome>)>,
}

impl Journal {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let mut file = OpenOptions::new().create(true).append(true).open(path).at(path)?;
        // An interruption may have torn the last line. Its job runs again, and the next entry begins a new line.
        let text = fs::read_to_string(path).at(path)?;
        let known = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        file.write_all(b"\n").at(path)?;
        Ok(Self { path: path.to_owned(), state: Mutex::new((file, known)) })
    }

    /// Runs a job without a mutant, and records which mutants would have made a difference.
    pub(super) fn record(&self, job: &Job) -> Result<Outcome> {
        self.once((job.name.clone(), None), || {
            let log = self.path.with_extension(format!("{:x}", super::sites::hash(job.name.bytes())));
            fs::write(&log, "").at(&log)?;
            let mut outcome = run(limited(job, UNMUTATED_TIME_MAX).env("HIGHWATER_MUTANT_LOG", &log))?;
            for mutant in fs::read_to_string(&log).at(&log)?.lines().filter_map(|line| line.parse().ok()) {
                *outcome.differences.entry(mutant).or_default() += 1;
            }
            fs::remove_file(&log).at(&log)?;
            Ok(outcome)
        })
    }

    /// Runs a job with a mutant. It fails only if it does so twice: tests of real processes can fail by chance.
    pub(super) fn try_mutant(&self, job: &Job, unmutated: &Outcome, mutant: usize) -> Result<Outcome> {
        self.once((job.name.clone(), Some(mutant)), || {
            let mut command = limited(job, unmutated.time * SLOWDOWN_MAX + TIME_MARGIN);
            command.env("HIGHWATER_MUTANT", mutant.to_string());
            let first = run(&mut command)?;
            if first.has_passed || first.is_timed_out { Ok(first) } else { run(&mut command) }
        })
    }

    fn once(&self, key: Key, run: impl FnOnce() -> Result<Outcome>) -> Result<Outcome> {
        let lock = || self.state.lock().expect("no thread panics while it writes the journal");
        if let Some(known) = lock().1.get(&key) {
            return Ok(known.clone());
        }
        let outcome = run()?;
        let line = serde_json::to_string(&(&key, &outcome)).expect("JSON can hold an outcome") + "\n";
        let (file, known) = &mut *lock();
        file.write_all(line.as_bytes()).at(&self.path)?;
        known.insert(key, outcome.clone());
        Ok(outcome)
    }
}

/// The job under `timeout`, which also ends the processes that it has started, even if this program is interrupted.
fn limited(job: &Job, time_max: Duration) -> Command {
    let script =
        format!("ulimit -c 0; ulimit -d {MEMORY_KIB_MAX}; exec timeout -k 5 {} \"$@\"", time_max.as_secs());
    let mut command = Command::new("sh");
    command.args(["-c", &script, "sh"]).arg(&job.program).args(&job.arguments);
    command.current_dir(&job.directory).envs(job.variables.iter().cloned());
    // Property tests draw the same cases with and without a mutant, and spend no time on a small one.
    command.env("PROPTEST_RNG_SEED", "1").env("PROPTEST_MAX_SHRINK_ITERS", "0");
    command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn run(command: &mut Command) -> Result<Outcome> {
    const TIMED_OUT: i32 = 124;
    let begun = Instant::now();
    let status = command.status().at("sh")?;
    Ok(Outcome {
        has_passed: status.success(),
        is_timed_out: status.code() == Some(TIMED_OUT),
        time: begun.elapsed(),
        differences: BTreeMap::new(),
    })
}
