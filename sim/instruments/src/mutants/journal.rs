//! Runs jobs with and without mutants, and appends each result to a journal file, so that an interrupted
//! command can resume.

use crate::error::{IoResultExt, Result};
use crate::sweep::TestJob;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The memory limit of the process that runs a seed or test, in KiB. It stops a mutant that allocates in an
/// endless loop.
const MEMORY_KIB_MAX: u64 = 4 << 20;

/// The result of running a job (a simulator seed or a test) once.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct JobResult {
    pub(super) has_passed: bool,
    pub(super) is_timed_out: bool,
    pub(super) time: Duration,
    /// The mutants, active or not, whose code the run reached with values for which they make a difference.
    pub(super) reached: BTreeSet<usize>,
}

/// Identifies a run in the result journal: the name of the seed or test, and the numbers of the active mutants.
type JournalKey = (String, Vec<usize>);

/// A file-backed cache of the results of seeds and tests, for one source tree with one set of mutants. It lets
/// an interrupted `mutants` command resume.
#[derive(Debug)]
pub(super) struct ResultJournal {
    path: PathBuf,
    state: Mutex<(File, BTreeMap<JournalKey, JobResult>)>,
}

impl ResultJournal {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let mut file = OpenOptions::new().create(true).append(true).open(path).with_path(path)?;
        // An interruption may have left a partial last line. Its job runs again, and the next entry starts on a
        // new line.
        let text = fs::read_to_string(path).with_path(path)?;
        let results = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        file.write_all(b"\n").with_path(path)?;
        Ok(Self { path: path.to_owned(), state: Mutex::new((file, results)) })
    }

    /// Runs `job` with the mutants in `active`, or returns the result from the journal.
    ///
    /// The failure of a single mutant counts only if a second run fails too, because tests with real processes
    /// can be flaky. A run that exceeds `time_max` is not repeated.
    pub(super) fn run(&self, job: &TestJob, active: &[usize], time_max: Duration) -> Result<JobResult> {
        self.run_cached((job.name.clone(), active.to_vec()), || {
            let first = self.run_once(job, active, time_max)?;
            let needs_confirmation = active.len() == 1 && !first.has_passed && !first.is_timed_out;
            if needs_confirmation { self.run_once(job, active, time_max) } else { Ok(first) }
        })
    }

    fn run_once(&self, job: &TestJob, active: &[usize], time_max: Duration) -> Result<JobResult> {
        const TIMED_OUT: i32 = 124;
        // Each job runs on one thread at a time, so its name makes the file unique.
        let log = self.path.with_extension(format!("{:x}", super::sites::hash(job.name.bytes())));
        fs::write(&log, "").with_path(&log)?;
        let numbers: Vec<_> = active.iter().map(usize::to_string).collect();
        let mut command = command_with_limits(job, time_max);
        command.env("HIGHWATER_MUTANT", numbers.join(",")).env("HIGHWATER_MUTANT_LOG", &log);

        let started_at = Instant::now();
        let status = command.status().with_path("sh")?;
        let time = started_at.elapsed();
        let logged = fs::read_to_string(&log).with_path(&log)?;
        fs::remove_file(&log).with_path(&log)?;
        Ok(JobResult {
            has_passed: status.success(),
            is_timed_out: status.code() == Some(TIMED_OUT),
            time,
            reached: logged.lines().filter_map(|line| line.parse().ok()).collect(),
        })
    }

    fn run_cached(&self, key: JournalKey, run: impl FnOnce() -> Result<JobResult>) -> Result<JobResult> {
        let lock = || self.state.lock().expect("no thread panics while it writes the journal");
        if let Some(cached) = lock().1.get(&key) {
            return Ok(cached.clone());
        }
        let outcome = run()?;
        let line = serde_json::to_string(&(&key, &outcome)).expect("JSON can hold an outcome") + "\n";
        let (file, cached) = &mut *lock();
        file.write_all(line.as_bytes()).with_path(&self.path)?;
        cached.insert(key, outcome.clone());
        Ok(outcome)
    }
}

/// Returns the command that runs `job` with a memory limit and a time limit of `time_max`. It uses the
/// `timeout` program, which also kills the job's child processes, even if this program is interrupted.
fn command_with_limits(job: &TestJob, time_max: Duration) -> Command {
    let script =
        format!("ulimit -c 0; ulimit -d {MEMORY_KIB_MAX}; exec timeout -k 5 {} \"$@\"", time_max.as_secs());
    let mut command = Command::new("sh");
    command.args(["-c", &script, "sh"]).arg(&job.program).args(&job.arguments);
    command.current_dir(&job.directory).envs(job.env_vars.iter().cloned());
    // Property tests generate the same cases with and without a mutant, and spend no time on shrinking.
    command.env("PROPTEST_RNG_SEED", "1").env("PROPTEST_MAX_SHRINK_ITERS", "0");
    command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}
