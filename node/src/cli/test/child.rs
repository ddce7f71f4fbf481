//! The command under test, and all processes that it starts.

use super::CliError;
use highwater_broker::runtime::os::{self, ProcessSignal};
use highwater_core::sorted::SortedMap;
use std::fmt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The exit code that timeout(1) uses.
const TIMED_OUT: u8 = 124;

/// A script that leads the command's process group and kills the group when its standard input closes, even after `kill
/// -9` of this process.
const WATCHDOG: &str = "trap '' TERM HUP; read _; kill 0; sleep 1; kill -9 0";

/// How the command ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Termination {
    Exited(ExitStatus),
    TimedOut(Duration),
}

impl Termination {
    /// The exit code, by the shell's convention.
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Exited(status) => {
                status.code().or(status.signal().map(|signal| 128 + signal)).map_or(1, |code| code as u8)
            }
            Self::TimedOut(_) => TIMED_OUT,
        }
    }
}

impl fmt::Display for Termination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(_) => write!(f, "exit code {}", self.code()),
            Self::TimedOut(time) => write!(f, "no end within {} s; see --timeout", time.as_secs_f32()),
        }
    }
}

/// The command and its descendants. Dropping it kills them all.
pub(super) struct ProcessGroup {
    command: Child,
    watchdog: Option<Child>,
}

/// The process group in which a command runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Grouping {
    Separate,
    /// A command that reads the terminal, such as a debugger, has to stay in the terminal's process group.
    Foreground,
}

impl ProcessGroup {
    pub(super) fn start(mut command: Command, grouping: Grouping) -> Result<Self, CliError> {
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", WATCHDOG])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0);
        let watchdog = (grouping == Grouping::Separate).then(|| spawn(&mut shell)).transpose()?;
        if let Some(watchdog) = &watchdog {
            command.process_group(watchdog.id().cast_signed());
        }
        Ok(Self { command: spawn(&mut command)?, watchdog })
    }

    /// Waits for the command, and then sends SIGTERM to the remaining processes.
    pub(super) async fn wait(&mut self, timeout: Option<Duration>) -> Result<Termination, CliError> {
        let limit = timeout.unwrap_or(Duration::MAX);
        let status = self.exit_within(limit).await?;
        self.signal(ProcessSignal::Terminate);
        self.exit_within(GRACE_PERIOD).await?;
        Ok(status.map_or(Termination::TimedOut(limit), Termination::Exited))
    }

    async fn exit_within(&mut self, limit: Duration) -> Result<Option<ExitStatus>, CliError> {
        let started_at = Instant::now();
        while self.command.try_wait()?.is_none() && started_at.elapsed() < limit {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(self.command.try_wait()?)
    }

    /// Uses the id of a child only until the child is reaped, because the id can then be reused.
    fn signal(&mut self, signal: ProcessSignal) {
        let _ = match &self.watchdog {
            Some(watchdog) => os::signal_group(watchdog.id(), signal),
            None if matches!(self.command.try_wait(), Ok(None)) => {
                for process in process_tree(self.command.id()) {
                    let _ = os::signal(process, signal);
                }
                Ok(())
            }
            None => Ok(()),
        };
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(ProcessSignal::Kill);
        for child in self.watchdog.iter_mut().chain([&mut self.command]) {
            // The command may have left its group.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// Lists `root` and its descendants, for a command without a process group. If `ps` is missing, lists only `root`.
fn process_tree(root: u32) -> Vec<u32> {
    let table = Command::new("ps").args(["-A", "-o", "pid=", "-o", "ppid="]).output();
    let table = table.map(|output| output.stdout).unwrap_or_default();
    let mut children = SortedMap::<u32, Vec<u32>>::new();
    for line in String::from_utf8_lossy(&table).lines() {
        let mut ids = line.split_whitespace().map(str::parse::<u32>);
        if let (Some(Ok(child)), Some(Ok(parent))) = (ids.next(), ids.next()) {
            children.entry(parent).or_default().push(child);
        }
    }
    let mut tree = Vec::new();
    let mut pending = vec![root];
    while let Some(process) = pending.pop() {
        tree.push(process);
        pending.extend(children.remove(&process).unwrap_or_default());
    }
    tree
}

fn spawn(command: &mut Command) -> Result<Child, CliError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let advice = if program.contains(' ') {
        "\n  remove the quotes around the command, or put sh -c before it"
    } else {
        ""
    };
    command.spawn().map_err(|error| CliError::usage(format!("{program} cannot be started: {error}{advice}")))
}

#[cfg(test)]
mod tests {
    use super::{Command, Grouping, ProcessGroup, Stdio};
    use std::io::{BufRead, BufReader};

    #[test]
    fn the_descendants_of_a_foreground_command_are_killed_with_it() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "(sleep 60 & echo started; wait; echo alive) & wait"]).stdout(Stdio::piped());
        let mut processes = ProcessGroup::start(shell, Grouping::Foreground).unwrap();
        let mut lines = BufReader::new(processes.command.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "started");
        drop(processes);
        assert!(lines.next().is_none());
    }
}
