//! The bash process that runs all commands of a drill, so that the printed script is exactly what ran.
//!
//! The nodes are its children. Bash kills them when its stdin closes, even if the test process was killed.

use serde_json::Value;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Instant;
use tempfile::TempDir;

const FUNCTIONS: &str = include_str!("shell.sh");

/// Runs a process in its own mount namespace, without privileges.
pub(super) const UNSHARE: [&str; 2] = ["unshare", "-Urm"];

/// Whether this machine lets a drill mount file systems.
pub(super) fn can_mount() -> bool {
    let dir = tempfile::tempdir().expect("a directory");
    let mut mount = Command::new(UNSHARE[0]);
    mount.args([UNSHARE[1], "mount", "-t", "tmpfs", "none"]).arg(dir.path());
    mount.output().is_ok_and(|ended| ended.status.success())
}

/// The exit code and output of a command.
#[derive(Clone, Debug)]
pub(super) struct CommandOutput {
    pub(super) code: i32,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl CommandOutput {
    pub(super) fn is_ok(&self) -> bool {
        self.code == 0
    }

    /// Parses stdout as JSON. Returns `null` if it is not JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_default()
    }

    /// Returns stdout followed by stderr.
    pub(super) fn combined(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }
}

pub(super) struct Shell {
    bash: Child,
    codes: BufReader<ChildStdout>,
    dir: TempDir,
    has_mounts: bool,
    /// A log of every command with its start time and output, for debugging failures.
    trace: File,
    started: Instant,
}

impl Shell {
    /// Starts a shell in a new directory, with `program` on the `PATH` as `highwater`.
    pub(super) fn open(program: &Path, has_mounts: bool) -> Self {
        let dir = tempfile::Builder::new().prefix("drill-").tempdir().expect("a directory");
        let bin = dir.path().join("bin");
        std::fs::create_dir(&bin).expect("a directory");
        std::os::unix::fs::symlink(program, bin.join("highwater")).expect("a link");
        let mut command = Command::new(if has_mounts { UNSHARE[0] } else { "bash" });
        if has_mounts {
            command.args([UNSHARE[1], "bash"]);
        }
        let path = std::env::var("PATH").expect("there is a PATH");
        // Keep the user's environment variables from configuring the nodes.
        command.env_clear().env("PATH", format!("{}:{path}", bin.display())).current_dir(dir.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut bash = command.spawn().expect("bash starts");
        let codes = BufReader::new(bash.stdout.take().expect("a pipe"));
        let trace = File::create(dir.path().join("trace")).expect("a file");
        let mut shell = Self { bash, codes, dir, has_mounts, trace, started: Instant::now() };
        shell.send(FUNCTIONS);
        shell
    }

    fn send(&mut self, text: &str) {
        let input = self.bash.stdin.as_mut().expect("it is open until the shell is dropped");
        writeln!(input, "{text}").expect("bash reads");
    }

    /// Runs a shell line. The line must enforce its own timeout.
    pub(super) fn run(&mut self, line: &str) -> CommandOutput {
        let seconds = self.started.elapsed().as_secs_f64();
        self.send(&format!("{{ {line}\n}} </dev/null >stdout 2>stderr; echo $?"));
        let mut code = String::new();
        self.codes.read_line(&mut code).expect("bash prints the exit code");
        let code = code.trim().parse().unwrap_or_else(|_| panic!("bash has ended at: {line}"));
        let output = CommandOutput { code, stdout: self.read("stdout"), stderr: self.read("stderr") };
        writeln!(self.trace, "[{seconds:.1} s] $ {line}  # exit {code}\n{}", output.combined())
            .expect("the trace is writable");
        output
    }

    /// Reads a file in the shell's directory. Returns an empty string if it does not exist.
    pub(super) fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path(name)).unwrap_or_default()).into_owned()
    }

    /// Returns a path through which this process can reach a file of the shell, even inside the shell's mount
    /// namespace.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        if self.has_mounts {
            return PathBuf::from(format!("/proc/{}/cwd/{name}", self.bash.id()));
        }
        self.dir.path().join(name)
    }

    /// Keeps the directory with the trace and the nodes' logs after the drill, and returns its path.
    pub(super) fn keep(&mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.dir.path().to_owned()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // `wait` closes stdin first, which makes bash exit.
        let _ = self.bash.wait();
    }
}
