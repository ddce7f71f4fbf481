//! Runs jobs with and without a mutant, and appends each result to a journal file, so that an interrupted
//! command can resume.

use crate::error::{IoResultExt, Result};
use crate::sweep::TestJob;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The timeout of a simulator seed or test that runs with no mutant active.
const UNMUTATED_TIME_MAX: Duration = Duration::from_secs(600);
/// With a mutant active, the timeout of a seed or test is this multiple of its unmutated run time, plus
/// [`TIME_MARGIN`].
const SLOWDOWN_MAX: u32 = 5;
const TIME_MARGIN: Duration = Duration::from_secs(30);
/// The memory limit of the process that runs a seed or test, in KiB. It stops a mutant that allocates in an
/// endless loop.
const MEMORY_KIB_MAX: u64 = 4 << 20;

/// The result of running a job (a simulator seed or a test) once.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct JobResult {
    pub(super) has_passed: bool,
    pub(super) is_timed_out: bool,
    pub(super) time: Duration,
    /// For each mutant number, how often the mutant would have changed the code's behaviour, as
    /// `1 + log2(count)` summed over the job's processes. Filled only for a run with no mutant active.
    pub(super) differences: BTreeMap<usize, u32>,
}

/// Identifies a run in the result journal: the name of the seed or test, and the number of the active mutant,
/// if any.
type JournalKey = (String, Option<usize>);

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

    /// Runs `job` with no mutant active, and records which mutants would have changed its behaviour. Returns
    /// the result from the journal if the job has already run.
    pub(super) fn run_unmutated(&self, job: &TestJob) -> Result<JobResult> {
        self.run_cached((job.name.clone(), None), || {
            let log = self.path.with_extension(format!("{:x}", super::sites::hash(job.name.bytes())));
            fs::write(&log, "").with_path(&log)?;
            let mut outcome =
                run(command_with_limits(job, UNMUTATED_TIME_MAX).env("HIGHWATER_MUTANT_LOG", &log))?;
            for mutant in
                fs::read_to_string(&log).with_path(&log)?.lines().filter_map(|line| line.parse().ok())
            {
                *outcome.differences.entry(mutant).or_default() += 1;
            }
            fs::remove_file(&log).with_path(&log)?;
            Ok(outcome)
        })
    }

    /// Runs `job` with `mutant` active, or returns the result from the journal. The timeout is derived from the
    /// run time in `unmutated`. A failure other than a timeout counts only if a second run fails too, because
    /// tests with real processes can be flaky.
    pub(super) fn run_with_mutant(
        &self,
        job: &TestJob,
        unmutated: &JobResult,
        mutant: usize,
    ) -> Result<JobResult> {
        self.run_cached((job.name.clone(), Some(mutant)), || {
            let mut command = command_with_limits(job, unmutated.time * SLOWDOWN_MAX + TIME_MARGIN);
            command.env("HIGHWATER_MUTANT", mutant.to_string());
            let first = run(&mut command)?;
            if first.has_passed || first.is_timed_out { Ok(first) } else { run(&mut command) }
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

fn run(command: &mut Command) -> Result<JobResult> {
    const TIMED_OUT: i32 = 124;
    let started_at = Instant::now();
    let status = command.status().with_path("sh")?;
    Ok(JobResult {
        has_passed: status.success(),
        is_timed_out: status.code() == Some(TIMED_OUT),
        time: started_at.elapsed(),
        differences: BTreeMap::new(),
    })
}
