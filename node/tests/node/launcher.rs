//! Launches the program under test. The harnesses build on this module, which `netns` and `interop` also include.

use serde_json::Value;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

/// Returns the program's path. Cargo provides it only to the tests of the same package, so other packages look in
/// the directories above the test binary.
pub(crate) fn binary() -> PathBuf {
    let above_test_binary = || {
        let test_binary = std::env::current_exe().expect("the test binary has a path");
        let found =
            test_binary.ancestors().map(|directory| directory.join("highwater")).find(|it| it.is_file());
        found.expect("the program is not built: run `cargo build` first")
    };
    option_env!("CARGO_BIN_EXE_highwater").map_or_else(above_test_binary, PathBuf::from)
}

/// Returns a command that inherits no Highwater or Kafka settings from the environment.
pub(crate) fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy().into_owned();
        if text.starts_with("HIGHWATER_") || text.starts_with("KAFKA_") || text == "SCHEMA_REGISTRY_URL" {
            command.env_remove(name);
        }
    }
    command
}

/// Returns an [`isolated`] command for the program under test.
pub(crate) fn program() -> Command {
    isolated(binary())
}

/// Returns [`program`] with these arguments.
pub(crate) fn command<S: AsRef<OsStr>>(args: &[S]) -> Command {
    let mut command = program();
    command.args(args);
    command
}

/// The standard output, standard error and exit code of a finished command.
pub(crate) struct CommandOutput {
    pub(crate) out: String,
    pub(crate) err: String,
    pub(crate) code: Option<i32>,
}

pub(crate) fn run_to_exit(mut command: Command, input: &[u8]) -> CommandOutput {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary runs");
    let mut stdin = child.stdin.take().expect("standard input is a pipe");
    // A command that does not read its input may have exited already.
    let _ = stdin.write_all(input);
    drop(stdin);
    let output = child.wait_with_output().expect("the command exits");
    let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
    CommandOutput { out: text(output.stdout), err: text(output.stderr), code: output.status.code() }
}

impl CommandOutput {
    #[track_caller]
    pub(crate) fn ok(&self) -> &str {
        assert_eq!(self.code, Some(0), "{}{}", self.out, self.err);
        &self.out
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(self.ok()).expect("one JSON document")
    }

    /// Asserts that the command exited with `code`, and that its standard error contains all `parts`.
    #[track_caller]
    pub(crate) fn assert_exit(&self, code: i32, parts: &[&str]) {
        assert_eq!(self.code, Some(code), "{}{}", self.out, self.err);
        for part in parts {
            assert!(self.err.contains(part), "standard error lacks {part:?}:\n{}", self.err);
        }
    }
}

/// Sends a signal, such as `-TERM`, to a running process.
pub(crate) fn signal(pid: u32, name: &str) {
    assert!(try_signal(pid, name), "kill {name} {pid} failed");
}

fn try_signal(pid: u32, name: &str) -> bool {
    Command::new("kill").args([name, &pid.to_string()]).status().is_ok_and(|status| status.success())
}

/// A process that runs until this value is dropped.
#[derive(Debug)]
pub(crate) struct Background {
    pub(crate) child: Child,
    should_stop_gracefully: bool,
}

impl Background {
    /// Starts `command` with the standard streams that the caller has configured.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self { child: command.spawn().expect("the command starts"), should_stop_gracefully: false }
    }

    /// Makes [`Self::stop`] send SIGTERM instead of SIGKILL, so that a consumer can leave its group.
    pub(crate) fn with_graceful_stop(mut self) -> Self {
        self.should_stop_gracefully = true;
        self
    }

    pub(crate) fn take_stdout(&mut self) -> ChildStdout {
        self.child.stdout.take().expect("standard output is a pipe")
    }

    /// Stops the process and waits, unless it has already exited.
    fn stop(&mut self) {
        if matches!(self.child.try_wait(), Ok(Some(_))) {
            return;
        }
        let is_stopping = self.should_stop_gracefully && try_signal(self.child.id(), "-TERM");
        if !is_stopping {
            let _ = self.child.kill();
        }
        let _ = self.child.wait();
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A server process. Dropping it kills the process, and prints its log if the test has failed.
#[derive(Debug)]
pub(crate) struct Server {
    process: Background,
    log: NamedTempFile,
    ready: String,
    timeout: Duration,
}

impl Server {
    /// Starts `command` without waiting. `timeout` limits each later wait for readiness or exit.
    pub(crate) fn spawn(command: &mut Command, timeout: Duration) -> Self {
        let log = NamedTempFile::new().expect("a temporary file");
        let stderr = log.reopen().expect("the log file can be opened again");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr);
        Self { process: Background::spawn(command), log, ready: String::new(), timeout }
    }

    /// Like [`Self::spawn`], but waits for the ready line.
    pub(crate) fn start(command: &mut Command, timeout: Duration) -> Self {
        let mut server = Self::spawn(command, timeout);
        server.wait_ready();
        server
    }

    pub(crate) fn take_stdout(&mut self) -> ChildStdout {
        self.process.take_stdout()
    }

    /// Waits for the ready line.
    pub(crate) fn wait_ready(&mut self) {
        let stdout = self.take_stdout();
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let mut line = String::new();
            let read = BufReader::new(stdout).read_line(&mut line);
            // The receiver is gone if the wait has timed out.
            let _ = sender.send(read.map(|_| line));
        });
        match receiver.recv_timeout(self.timeout) {
            Ok(Ok(line)) if line.starts_with("ready ") => self.ready = line,
            outcome => panic!("the server is not ready: {outcome:?}\n{}", self.log()),
        }
    }

    /// The ready line.
    pub(crate) fn ready(&self) -> &str {
        &self.ready
    }

    /// Returns the value of `key` in the ready line.
    pub(crate) fn ready_value(&self, key: &str) -> Option<&str> {
        let pairs = self.ready.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.filter(|(k, _)| *k == key).map(|(_, value)| value).next()
    }

    /// Returns the standard error so far.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).expect("the log file exists")).into_owned()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.child.id()
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub(crate) fn kill(mut self) {
        self.process.child.kill().expect("the process is running");
        self.process.child.wait().expect("the process is a child of the test");
    }

    /// Sends SIGTERM without waiting.
    pub(crate) fn terminate(&self) {
        signal(self.pid(), "-TERM");
    }

    /// Sends SIGTERM, and returns the exit code and the log.
    pub(crate) fn stop(mut self) -> (Option<i32>, String) {
        self.terminate();
        let status = self.wait_for_exit();
        (status.code(), self.log())
    }

    /// Sends SIGTERM, asserts a successful exit, and returns the log.
    pub(crate) fn stop_cleanly(self) -> String {
        let (code, log) = self.stop();
        assert_eq!(code, Some(0), "{log}");
        log
    }

    /// Waits until the process exits.
    pub(crate) fn wait_for_exit(&mut self) -> ExitStatus {
        let deadline = Instant::now() + self.timeout;
        loop {
            if let Some(status) = self.process.child.try_wait().expect("the process is a child of the test") {
                return status;
            }
            assert!(Instant::now() < deadline, "the server does not exit");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Sends SIGKILL and waits, unless the process has already exited.
    pub(crate) fn kill_if_running(&mut self) {
        self.process.stop();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill_if_running();
        if std::thread::panicking() {
            eprintln!("--- log of the process {}\n{}---", self.pid(), self.log());
        }
    }
}
