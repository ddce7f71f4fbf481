//! Runs a command for a record, and classifies its exit status.

use super::error_output::{ErrorOutput, StderrTail};
use super::obstacle::{describe_spawn_error, diagnose_program};
use super::variables::Variables;
use highwater_broker::runtime::os::{self, ProcessSignal};
use highwater_client::{FailureReason, SharedRecord};
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use parking_lot::{Mutex, MutexGuard};
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};

/// The exit code with which a command requests a retry: `EX_TEMPFAIL` of sysexits.
const EXIT_RETRY: i32 = 75;
/// The message for ENOSPC in the C libraries of Linux and macOS.
const DISK_FULL: &str = "No space left on device";
/// The exit codes of a shell that does not find a program, or may not run it.
const EXIT_MISSING_PROGRAM: [i32; 2] = [127, 126];
/// The exit code of a shell whose program was killed: 128 and the signal's number.
const KILLED: i32 = 128 + libc::SIGKILL;

/// The outcome of a command.
#[derive(Debug)]
pub(super) enum CommandResult {
    /// The record is done.
    Done,
    /// The command has failed.
    Failed(Failure),
    /// A fault in the environment stopped the command, so the record may be fine.
    Faulted(Fault),
    /// The command failed, possibly because standard output has lost its reader, as after `| head`.
    OutputClosed,
}

/// How a command has failed.
#[derive(Debug)]
pub(super) struct Failure {
    status: ExitStatus,
    /// The last lines that it wrote to standard error.
    stderr_tail: String,
}

impl Failure {
    /// Whether the command requests a retry.
    pub(super) fn is_temporary(&self) -> bool {
        self.status.code() == Some(EXIT_RETRY)
    }

    /// Returns the reason to store in the record's dead letter. It is never empty, because only a release with a
    /// reason backs off by default.
    pub(super) fn reason(self) -> FailureReason {
        match self.status.code() {
            None => FailureReason::new(None, format!("{}\n{}", self.status, self.stderr_tail)),
            code => FailureReason::new(code, self.stderr_tail),
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.status.code() {
            Some(code) => write!(f, "exit code {code}")?,
            None => write!(f, "{}", self.status)?,
        }
        self.stderr_tail.lines().last().map_or(Ok(()), |line| write!(f, ": {line}"))
    }
}

/// A fault in the environment that prevented a command from processing its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The command could not be started.
    Unstarted(String),
    /// The command started, and then lacked a program or disk space, or was killed from outside.
    Interrupted(String),
}

/// The command to run for each record.
#[derive(Debug)]
pub(super) struct Job {
    program: String,
    arguments: Vec<String>,
    /// The ids of the running commands. Each leads its own process group, so that Ctrl-C reaches only this process.
    running: Mutex<SortedSet<u32>>,
}

impl Job {
    /// Checks that the program can run, before any record is acquired.
    pub(super) fn new(command: &[String]) -> Result<Self, CliError> {
        let Some((program, arguments)) = command.split_first() else {
            return Err(CliError::usage("there is no command after --"));
        };
        if let Some(problem) = diagnose_program(program) {
            return Err(CliError::usage(problem));
        }
        Ok(Self { program: program.clone(), arguments: arguments.to_vec(), running: Mutex::default() })
    }

    /// Runs the command. Blocks.
    pub(super) fn run(&self, record: &SharedRecord, errors: &ErrorOutput) -> CommandResult {
        let kills_before = oom_kill_count();
        let mut command = match self.start(record, errors) {
            Ok(started) => started,
            Err(error) => {
                return CommandResult::Faulted(Fault::Unstarted(describe_spawn_error(&self.program, &error)));
            }
        };
        let leader = command.child.id();
        self.running().insert(leader);
        let status = command.child.wait();
        self.running().remove(&leader);
        let status = match status {
            Ok(status) if status.success() => return CommandResult::Done,
            Ok(status) => status,
            // The parent process may have set SIGCHLD to be ignored.
            Err(error) => {
                let cause = format!("the exit code of {} is unknown: {error}", self.program);
                return CommandResult::Faulted(Fault::Interrupted(cause));
            }
        };
        if os::has_lost_reader(io::stdout().as_fd()) {
            return CommandResult::OutputClosed;
        }
        let stderr_tail = command.stderr_tail.text();
        match interruption(status, oom_kill_count() > kills_before) {
            Some(cause) => {
                let last = stderr_tail.lines().last().map(|line| format!(": {line}")).unwrap_or_default();
                CommandResult::Faulted(Fault::Interrupted(format!("{} {cause}{last}", self.program)))
            }
            // No exit code indicates a full disk. Without this check, one record after another would be rejected.
            None if stderr_tail.lines().last().is_some_and(|line| line.contains(DISK_FULL)) => {
                CommandResult::Faulted(Fault::Interrupted(format!(
                    "{} cannot write: {DISK_FULL}",
                    self.program
                )))
            }
            None => CommandResult::Failed(Failure { status, stderr_tail }),
        }
    }

    /// Sends `signal` to the process group of each running command.
    pub(super) fn signal(&self, signal: ProcessSignal) {
        for leader in self.running().iter() {
            // The command may have just exited.
            let _ = os::signal_group(*leader, signal);
        }
    }

    fn running(&self) -> MutexGuard<'_, SortedSet<u32>> {
        self.running.lock()
    }

    fn start(&self, record: &SharedRecord, errors: &ErrorOutput) -> io::Result<Running> {
        match self.start_with(record, Variables::of(record)?, errors) {
            Err(error) if error.raw_os_error() == Some(libc::E2BIG) => {
                self.start_with(record, Variables::minimal(record)?, errors)
            }
            started => started,
        }
    }

    fn start_with(
        &self,
        record: &SharedRecord,
        variables: Variables,
        errors: &ErrorOutput,
    ) -> io::Result<Running> {
        let (stderr, stderr_tail) = errors.pipe()?;
        let mut command = Command::new(&self.program);
        command
            .args(&self.arguments)
            .stdin(stdin_file(record.value.as_deref().unwrap_or_default())?)
            .stderr(stderr)
            .process_group(0);
        variables.apply_to(&mut command);
        // Our end of the pipe closes with `command`.
        Ok(Running { child: command.spawn()?, stderr_tail, _variables: variables })
    }
}

struct Running {
    child: Child,
    stderr_tail: StderrTail,
    /// Keeps the record file, if any, alive while the command runs.
    _variables: Variables,
}

/// Describes the fault in the environment that the exit status indicates, if any.
fn interruption(status: ExitStatus, is_short_of_memory: bool) -> Option<String> {
    let from_outside = [libc::SIGKILL, libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGQUIT];
    let is_killed = status.signal() == Some(libc::SIGKILL) || status.code() == Some(KILLED);
    if is_killed && is_short_of_memory {
        return Some("was killed because memory is short".to_owned());
    }
    if status.signal().is_some_and(|signal| from_outside.contains(&signal)) {
        return Some(format!("was ended from outside ({status})"));
    }
    let code = status.code().filter(|code| EXIT_MISSING_PROGRAM.contains(code))?;
    Some(format!("lacks a program (exit code {code})"))
}

/// The number of OOM kills on this machine since boot, or zero if it is unavailable (it needs Linux 4.13).
fn oom_kill_count() -> u64 {
    let counters = std::fs::read_to_string("/proc/vmstat").unwrap_or_default();
    let kills = counters.lines().find_map(|line| line.strip_prefix("oom_kill "));
    kills.and_then(|kills| kills.parse().ok()).unwrap_or(0)
}

/// Returns `value` as a command's standard input. A pipe would end early if this process were killed, and the command
/// would process a truncated record, so this uses a file. It prefers an in-memory file, which needs no disk space.
fn stdin_file(value: &[u8]) -> io::Result<Stdio> {
    if value.is_empty() {
        return Ok(Stdio::null());
    }
    let filled = |mut file: File| {
        file.write_all(value)?;
        file.rewind()?;
        Ok(file)
    };
    let file = os::memory_file().and_then(filled);
    let file = file.or_else(|_: io::Error| tempfile::tempfile().and_then(filled))?;
    Ok(file.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::Header;
    use highwater_core::client::producer::Lane;
    use highwater_core::client::share::Delivery;
    use highwater_core::ids::{Offset, PartitionIndex};
    use highwater_core::time::Timestamp;

    fn record() -> SharedRecord {
        let header = Header { key: "trace-id".into(), value: Some("7".into()) };
        SharedRecord {
            lane: Lane { topic: "orders".into(), partition: PartitionIndex(2) },
            offset: Offset(5),
            timestamp: Timestamp(9),
            key: Some("k\0x".into()),
            value: Some("value".into()),
            headers: vec![header],
            delivery_count: 3,
            delivery: Delivery::default(),
        }
    }

    fn outcome_of(record: &SharedRecord, script: &str) -> CommandResult {
        let job = Job::new(&["sh", "-c", script].map(str::to_owned)).expect("there is a shell");
        job.run(record, &ErrorOutput::new().0)
    }

    fn outcome(script: &str) -> CommandResult {
        outcome_of(&record(), script)
    }

    #[test]
    fn exit_code_determines_the_outcome() {
        assert!(matches!(outcome("exit 0"), CommandResult::Done));
        assert!(matches!(outcome("exit 75"), CommandResult::Failed(failure) if failure.is_temporary()));
        let CommandResult::Failed(failure) = outcome("echo no such customer >&2; exit 3") else {
            panic!("it failed")
        };
        assert_eq!(failure.to_string(), "exit code 3: no such customer");
        let CommandResult::Failed(crash) = outcome("kill -SEGV $$") else { panic!("it has crashed") };
        assert!(crash.reason().text().contains("SIGSEGV"));
    }

    #[test]
    fn environment_faults_are_not_record_failures() {
        let cause = |script| match outcome(script) {
            CommandResult::Faulted(Fault::Interrupted(cause)) => cause,
            other => panic!("{script}: {other:?}"),
        };
        assert!(cause("no-such-program").contains("lacks a program (exit code 127)"));
        assert!(cause("kill -TERM $$").contains("from outside"));
        assert!(cause("kill -KILL $$").contains("from outside"));
        let killed = ExitStatus::from_raw(KILLED << 8);
        assert_eq!(interruption(killed, false), None, "`timeout --signal=KILL` ends so, too");
        assert!(interruption(killed, true).is_some_and(|cause| cause.contains("memory")));
    }

    #[test]
    fn a_command_gets_the_whole_record() {
        let check = r#"test "$(cat)/$HIGHWATER_KEY/$HIGHWATER_HEADER_TRACE_ID/$HIGHWATER_DELIVERY_COUNT" = value/k/7/3"#;
        assert!(matches!(outcome(check), CommandResult::Done));
        let position = r#"test "$HIGHWATER_TOPIC/$HIGHWATER_PARTITION/$HIGHWATER_OFFSET" = orders/2/5"#;
        assert!(matches!(outcome(position), CommandResult::Done));
        let bytes = r#"test "$HIGHWATER_KEY_BASE64/$HIGHWATER_HEADER_TRACE_ID_BASE64" = awB4/Nw=="#;
        assert!(matches!(outcome(bytes), CommandResult::Done), "with its zero");
    }

    #[test]
    fn what_fits_into_no_variable_is_in_a_file() {
        let long = SharedRecord { key: Some(vec![b'k'; 1 << 20].into()), ..record() };
        let check = r#"test -z "$HIGHWATER_KEY" -a "$HIGHWATER_HEADER_TRACE_ID" = 7 && grep -q '"key":"kkkk' "$HIGHWATER_RECORD_FILE""#;
        assert!(matches!(outcome_of(&long, check), CommandResult::Done));
        let header =
            |at: usize| Header { key: format!("h{at}").into(), value: Some(vec![b'v'; 50_000].into()) };
        let many = SharedRecord { headers: (0..200).map(header).collect(), ..record() };
        let check = r#"test "$HIGHWATER_OFFSET" = 5 && grep -q '"h199"' "$HIGHWATER_RECORD_FILE""#;
        assert!(
            matches!(outcome_of(&many, check), CommandResult::Done),
            "each fits, and all together do not"
        );
    }

    #[test]
    fn background_processes_are_not_awaited() {
        let started_at = std::time::Instant::now();
        assert!(matches!(outcome("sleep 60 & exit 0"), CommandResult::Done));
        assert!(matches!(outcome("sleep 60 & exit 1"), CommandResult::Failed(_)));
        assert!(started_at.elapsed() < std::time::Duration::from_secs(50));
    }
}
