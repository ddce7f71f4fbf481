//! `--service`: runs a service alongside the command, kills it when a fault requires that, and restarts it.

use super::CliError;
use super::child::{Grouping, ProcessGroup, Termination};
use super::variables::{self, Variable};
use highwater_command_support::output::note;
use highwater_operations::words::count;
use highwater_test::Service;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The delay before a crashed service restarts.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// The shell's exit codes if it cannot run or find the command. A restart would not help.
const CANNOT_RUN: [u8; 2] = [126, 127];

/// The shell command of a `--service`.
#[derive(Clone, Debug)]
pub(super) struct ServiceCommand {
    line: String,
    directory: Option<PathBuf>,
}

impl ServiceCommand {
    pub(super) fn parse(text: &str) -> Result<Self, CliError> {
        if text.trim().is_empty() {
            return Err(CliError::usage("write the command that starts the service, in quotes"));
        }
        Ok(Self { line: text.to_owned(), directory: None })
    }

    pub(super) fn in_directory(self, directory: &Path) -> Self {
        Self { directory: Some(Path::new(".").join(directory)), ..self }
    }
}

impl fmt::Display for ServiceCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line)
    }
}

/// Records the exits of a service that no fault caused, during one run.
#[derive(Clone, Default)]
pub(super) struct ServiceExits {
    crashes: Cell<u64>,
    has_finished: Cell<bool>,
    /// The last crash, until the service recovers from it.
    pub(super) failure: RefCell<Option<String>>,
    /// How long the service ran before that crash.
    uptime: Cell<Duration>,
}

impl ServiceExits {
    /// Clears `failure` once the service has clearly outlived its previous attempt. Never returns.
    async fn watch_recovery<T>(&self) -> T {
        tokio::time::sleep(self.uptime.get() * 2 + RESTART_DELAY).await;
        self.failure.take();
        std::future::pending().await
    }

    /// A sentence for the verdict, since the brokers cannot see why a service is silent.
    pub(super) fn describe(&self, command: &ServiceCommand) -> Option<String> {
        let crashed = format!("crashed {}", count(self.crashes.get(), "time", "times"));
        let finished = "exited with code 0. It restarts only after a non-zero code";
        let event = match (self.crashes.get(), self.has_finished.get()) {
            (0, false) => return None,
            (0, true) => finished.to_owned(),
            (_, false) => crashed,
            (_, true) => format!("{crashed}, and then {finished}"),
        };
        Some(format!("The service `{command}` {event}."))
    }
}

/// Keeps one service running.
pub(super) struct Supervisor<'a> {
    pub(super) command: &'a ServiceCommand,
    pub(super) variables: &'a [Variable],
    /// The variables that the service shares with the command under test.
    pub(super) environment: &'a [(String, String)],
    pub(super) fault_free_bootstrap: &'a str,
    pub(super) service: Service,
    pub(super) exits: &'a ServiceExits,
    /// If `None`, the service inherits this process's output.
    pub(super) output: Option<&'a File>,
}

impl Supervisor<'_> {
    /// Returns only if the service cannot be started. Dropping the future kills the service.
    pub(super) async fn run(self) -> CliError {
        loop {
            match self.run_once().await {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => return error,
            }
        }
        // The other services may still be killed, and the cluster must not wait for this one then.
        drop(self.service);
        std::future::pending().await
    }

    /// Runs the service until it exits or is killed. Returns whether to restart it.
    async fn run_once(&self) -> Result<bool, CliError> {
        let mut processes = ProcessGroup::start(self.shell()?, Grouping::Separate)?;
        let started_at = Instant::now();
        let end = tokio::select! {
            biased;
            () = self.service.kill_requested() => None,
            end = processes.wait(None) => Some(end?),
            never = self.exits.watch_recovery() => never,
        };
        drop(processes);
        if end.is_some_and(|end| end.code() == 0) {
            self.exits.has_finished.set(true);
            self.exits.failure.take();
            return Ok(false);
        }
        self.service.report_exit();
        match end {
            None => self.report("is killed by a fault, and restarts"),
            Some(end) if CANNOT_RUN.contains(&end.code()) => return Err(self.cannot_run(end)),
            Some(end) => {
                self.exits.crashes.set(self.exits.crashes.get() + 1);
                self.exits.uptime.set(started_at.elapsed());
                self.exits.failure.replace(Some(format!("the service `{}` fails with {end}", self.command)));
                self.report(&format!("has failed with {end}, and restarts"));
                tokio::time::sleep(RESTART_DELAY).await;
            }
        }
        Ok(true)
    }

    fn shell(&self) -> Result<Command, CliError> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &self.command.line]).stdin(Stdio::null());
        variables::set_shared(&mut shell, self.environment);
        variables::set(&mut shell, self.variables, self.service.bootstrap(), self.fault_free_bootstrap);
        if let Some(directory) = &self.command.directory {
            shell.current_dir(directory);
        }
        if let Some(file) = self.output {
            shell.stdout(file.try_clone()?).stderr(file.try_clone()?);
        }
        Ok(shell)
    }

    fn cannot_run(&self, end: Termination) -> CliError {
        CliError::usage(format!("the shell cannot find or run the service `{}` ({end})", self.command))
    }

    fn report(&self, event: &str) {
        let text = format!("the service `{}` {event}", self.command);
        match self.output {
            // The same file has the service's output, so a full disk shows there.
            Some(mut file) => drop(writeln!(file, "highwater: {text}")),
            None => note(text),
        }
    }
}
