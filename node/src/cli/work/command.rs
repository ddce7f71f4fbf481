//! Runs a command for a record, and tells what its end means.

use super::error_output::{ErrorOutput, LastWords};
use super::obstacle::{obstacle, refusal};
use super::variables::Variables;
use highwater_broker::runtime::os::{self, ProcessSignal};
use highwater_client::{FailureReason, SharedRecord};
use highwater_core::sorted::SortedSet;
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_operations::CliError;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};

/// The exit code with which a command asks for a later try: `EX_TEMPFAIL` of sysexits.
const COMES_AGAIN: i32 = 75;
/// How the C libraries of Linux and macOS word ENOSPC.
const DISK_FULL: &str = "No space left on device";
/// The exit codes of a shell that does not find a program, or may not run it.
const LACKS_PROGRAM: [i32; 2] = [127, 126];
/// The exit code of a shell whose program was killed: 128 and the signal's number.
const KILLED: i32 = 128 + libc::SIGKILL;

/// What came of a command.
#[derive(Debug)]
pub(super) enum CommandResult {
    /// The record is done.
    Done,
    /// The command asks for a later try.
    Later,
    /// The command has failed.
    Failed(Failure),
    /// The command was kept from its work, which says nothing of the record.
    Hindered(Hindrance),
    /// It failed, and nobody reads what commands print any more, as after `| head`: that may be why.
    Unread,
}

/// How a command has failed.
#[derive(Debug)]
pub(super) struct Failure {
    ended: ExitStatus,
    /// The last lines that it wrote to standard error.
    last_words: String,
}

impl Failure {
    /// For the record's dead letter.
    pub(super) fn reason(self) -> FailureReason {
        FailureReason::new(self.ended.code(), self.last_words)
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.ended.code() {
            Some(code) => write!(f, "exit code {code}")?,
            None => write!(f, "{}", self.ended)?,
        }
        self.last_words.lines().last().map_or(Ok(()), |line| write!(f, ": {line}"))
    }
}

/// What kept a command from its work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Hindrance {
    /// It was not started.
    Unstarted(String),
    /// It was, and then lacked a program or disk space, or was ended from outside.
    Interrupted(String),
}

/// What is to be done with each record.
#[derive(Debug)]
pub(super) struct Job {
    program: String,
    arguments: Vec<String>,
    /// The commands that run now. Each leads a group of processes, so that Ctrl-C is for us alone.
    running: Mutex<SortedSet<u32>>,
}

impl Job {
    /// Whether the program can be run is found out now, before there is a record.
    pub(super) fn new(command: &[String]) -> Result<Self, CliError> {
        let Some((program, arguments)) = command.split_first() else {
            return Err(CliError::usage("there is no command after --"));
        };
        if let Some(obstacle) = obstacle(program) {
            return Err(CliError::usage(obstacle));
        }
        Ok(Self { program: program.clone(), arguments: arguments.to_vec(), running: Mutex::default() })
    }

    /// Runs the command. Blocks.
    pub(super) fn run(&self, record: &SharedRecord, errors: &ErrorOutput) -> CommandResult {
        let kills_before = kills_for_memory();
        let mut command = match self.start(record, errors) {
            Ok(started) => started,
            Err(error) => {
                return CommandResult::Hindered(Hindrance::Unstarted(refusal(&self.program, &error)));
            }
        };
        let leader = command.child.id();
        self.running().insert(leader);
        let ended = command.child.wait();
        self.running().remove(&leader);
        let ended = match ended {
            Ok(ended) if ended.success() => return CommandResult::Done,
            Ok(ended) if ended.code() == Some(COMES_AGAIN) => return CommandResult::Later,
            Ok(ended) => ended,
            // Whoever started us may have had SIGCHLD ignored.
            Err(error) => {
                let why = format!("the exit code of {} is unknown: {error}", self.program);
                return CommandResult::Hindered(Hindrance::Interrupted(why));
            }
        };
        if os::has_lost_reader(io::stdout().as_fd()) {
            return CommandResult::Unread;
        }
        let last_words = command.last_words.text();
        match interruption(ended, kills_for_memory() > kills_before) {
            Some(why) => {
                let last = last_words.lines().last().map(|line| format!(": {line}")).unwrap_or_default();
                CommandResult::Hindered(Hindrance::Interrupted(format!("{} {why}{last}", self.program)))
            }
            // No exit code tells of a full disk, at which one record after the other would be given up.
            None if last_words.lines().last().is_some_and(|line| line.contains(DISK_FULL)) => {
                CommandResult::Hindered(Hindrance::Interrupted(format!(
                    "{} cannot write: {DISK_FULL}",
                    self.program
                )))
            }
            None => CommandResult::Failed(Failure { ended, last_words }),
        }
    }

    /// Tells all commands that run, and what they have started.
    pub(super) fn signal(&self, signal: ProcessSignal) {
        for leader in self.running().iter() {
            // It may have ended just now.
            let _ = os::signal_group(*leader, signal);
        }
    }

    fn running(&self) -> MutexGuard<'_, SortedSet<u32>> {
        self.running.lock()
    }

    fn start(&self, record: &SharedRecord, errors: &ErrorOutput) -> io::Result<Running> {
        match self.start_with(record, Variables::of(record)?, errors) {
            Err(error) if error.raw_os_error() == Some(libc::E2BIG) => {
                self.start_with(record, Variables::few(record)?, errors)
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
        let (stderr, last_words) = errors.pipe()?;
        let mut command = Command::new(&self.program);
        command
            .args(&self.arguments)
            .stdin(whole(record.value.as_deref().unwrap_or_default())?)
            .stderr(stderr)
            .process_group(0);
        variables.give(&mut command);
        // Our end of the pipe closes with `command`.
        Ok(Running { child: command.spawn()?, last_words, _variables: variables })
    }
}

struct Running {
    child: Child,
    last_words: LastWords,
    /// They may have a file.
    _variables: Variables,
}

/// What kept a command from its work, if its end tells so.
fn interruption(ended: ExitStatus, is_short_of_memory: bool) -> Option<String> {
    let from_outside = [libc::SIGKILL, libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGQUIT];
    let is_killed = ended.signal() == Some(libc::SIGKILL) || ended.code() == Some(KILLED);
    if is_killed && is_short_of_memory {
        return Some("was killed because memory is short".to_owned());
    }
    if ended.signal().is_some_and(|signal| from_outside.contains(&signal)) {
        return Some(format!("was ended from outside ({ended})"));
    }
    let code = ended.code().filter(|code| LACKS_PROGRAM.contains(code))?;
    Some(format!("lacks a program (exit code {code})"))
}

/// How often this machine has killed a process for memory since it started, where that can be known (Linux 4.13).
fn kills_for_memory() -> u64 {
    let counters = std::fs::read_to_string("/proc/vmstat").unwrap_or_default();
    let kills = counters.lines().find_map(|line| line.strip_prefix("oom_kill "));
    kills.and_then(|kills| kills.parse().ok()).unwrap_or(0)
}

/// A value as a command's standard input. It is a file, for a pipe would end early if this process were killed: the command
/// would take the rest for a record. Memory serves where no directory has room.
fn whole(value: &[u8]) -> io::Result<Stdio> {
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
    fn the_exit_code_says_what_becomes_of_the_record() {
        assert!(matches!(outcome("exit 0"), CommandResult::Done));
        assert!(matches!(outcome("exit 75"), CommandResult::Later));
        let CommandResult::Failed(failure) = outcome("echo no such customer >&2; exit 3") else {
            panic!("it failed")
        };
        assert_eq!(failure.to_string(), "exit code 3: no such customer");
        assert!(matches!(outcome("kill -SEGV $$"), CommandResult::Failed(_)), "it has crashed");
    }

    #[test]
    fn what_keeps_a_command_from_its_work_is_no_failure() {
        let why = |script| match outcome(script) {
            CommandResult::Hindered(Hindrance::Interrupted(why)) => why,
            other => panic!("{script}: {other:?}"),
        };
        assert!(why("no-such-program").contains("lacks a program (exit code 127)"));
        assert!(why("kill -TERM $$").contains("from outside"));
        assert!(why("kill -KILL $$").contains("from outside"));
        let killed = ExitStatus::from_raw(KILLED << 8);
        assert_eq!(interruption(killed, false), None, "`timeout --signal=KILL` ends so, too");
        assert!(interruption(killed, true).is_some_and(|why| why.contains("memory")));
    }

    #[test]
    fn a_command_gets_the_whole_record() {
        let told = r#"test "$(cat)/$HIGHWATER_KEY/$HIGHWATER_HEADER_TRACE_ID/$HIGHWATER_DELIVERY_COUNT" = value/k/7/3"#;
        assert!(matches!(outcome(told), CommandResult::Done));
        let place = r#"test "$HIGHWATER_TOPIC/$HIGHWATER_PARTITION/$HIGHWATER_OFFSET" = orders/2/5"#;
        assert!(matches!(outcome(place), CommandResult::Done));
        let bytes = r#"test "$HIGHWATER_KEY_BASE64/$HIGHWATER_HEADER_TRACE_ID_BASE64" = awB4/Nw=="#;
        assert!(matches!(outcome(bytes), CommandResult::Done), "with its zero");
    }

    #[test]
    fn what_fits_into_no_variable_is_in_a_file() {
        let long = SharedRecord { key: Some(vec![b'k'; 1 << 20].into()), ..record() };
        let told = r#"test -z "$HIGHWATER_KEY" -a "$HIGHWATER_HEADER_TRACE_ID" = 7 && grep -q '"key":"kkkk' "$HIGHWATER_RECORD_FILE""#;
        assert!(matches!(outcome_of(&long, told), CommandResult::Done));
        let header =
            |at: usize| Header { key: format!("h{at}").into(), value: Some(vec![b'v'; 50_000].into()) };
        let many = SharedRecord { headers: (0..200).map(header).collect(), ..record() };
        let told = r#"test "$HIGHWATER_OFFSET" = 5 && grep -q '"h199"' "$HIGHWATER_RECORD_FILE""#;
        assert!(matches!(outcome_of(&many, told), CommandResult::Done), "each fits, and all together do not");
    }

    #[test]
    fn nobody_waits_for_what_a_command_leaves_behind() {
        let begun = std::time::Instant::now();
        assert!(matches!(outcome("sleep 60 & exit 0"), CommandResult::Done));
        assert!(matches!(outcome("sleep 60 & exit 1"), CommandResult::Failed(_)));
        assert!(begun.elapsed() < std::time::Duration::from_secs(50));
    }
}
