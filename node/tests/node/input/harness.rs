//! The binary as a user runs it, and a throw-away broker.

use serde_json::Value;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

/// A command without the settings of whoever runs the tests.
pub(crate) fn command<S: AsRef<OsStr>>(args: &[S]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_highwater"));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy().into_owned();
        if text.starts_with("HIGHWATER_") || text.starts_with("KAFKA_") || text == "SCHEMA_REGISTRY_URL" {
            command.env_remove(name);
        }
    }
    command.args(args);
    command
}

/// Runs a command line whose words have no blanks.
pub(crate) fn run(line: &str) -> Ran {
    run_words(&line.split(' ').collect::<Vec<_>>())
}

pub(crate) fn run_words(words: &[&str]) -> Ran {
    ran(command(words), b"")
}

/// What a command printed, and how it ended.
pub(crate) struct Ran {
    pub(crate) out: String,
    pub(crate) err: String,
    pub(crate) code: Option<i32>,
}

pub(crate) fn ran(mut command: Command, input: &[u8]) -> Ran {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary runs");
    let mut stdin = child.stdin.take().expect("it is piped");
    // A command that does not read its input may be gone already.
    let _ = stdin.write_all(input);
    drop(stdin);
    let output = child.wait_with_output().expect("it can be waited for");
    let text = |bytes| String::from_utf8(bytes).expect("what is printed is text");
    Ran { out: text(output.stdout), err: text(output.stderr), code: output.status.code() }
}

impl Ran {
    #[track_caller]
    pub(crate) fn ok(&self) -> &str {
        assert_eq!(self.code, Some(0), "{}{}", self.out, self.err);
        &self.out
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(self.ok()).expect("one JSON document")
    }

    /// Ended with `code`, and told `parts` on standard error.
    #[track_caller]
    pub(crate) fn tells(&self, code: i32, parts: &[&str]) {
        assert_eq!(self.code, Some(code), "{}{}", self.out, self.err);
        for part in parts {
            assert!(self.err.contains(part), "{part:?} is not told in:\n{}", self.err);
        }
    }
}

/// A broker that ends with its guard.
pub(crate) struct Broker {
    child: Child,
    /// What it said when it was ready.
    pub(crate) ready: String,
    pub(crate) address: String,
    dir: tempfile::TempDir,
}

impl Broker {
    pub(crate) fn start() -> Self {
        Self::with(&["--listen", "127.0.0.1:0"], &[])
    }

    /// With flags and variables of its own.
    pub(crate) fn with(flags: &[&str], variables: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        let mut command = command(&["serve"]);
        command.args(flags).arg("--data-dir").arg(dir.path().join("data")).envs(variables.iter().copied());
        let stderr = std::fs::File::create(&log).expect("a file for the log");
        let mut child = command.stdout(Stdio::piped()).stderr(stderr).spawn().expect("the binary runs");
        let mut ready = String::new();
        let stdout = child.stdout.take().expect("it is piped");
        BufReader::new(stdout).read_line(&mut ready).expect("the ready line can be read");
        let address = ready.split_whitespace().find_map(|word| word.strip_prefix("listen="));
        let Some(address) = address.map(str::to_owned) else {
            panic!("it did not start: {}", std::fs::read_to_string(&log).unwrap_or_default())
        };
        Self { child, ready, address, dir }
    }

    /// A file of this broker's user.
    pub(crate) fn file(&self, name: &str, bytes: &[u8]) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, bytes).expect("written");
        path.display().to_string()
    }

    /// Runs a command line whose words have no blanks against it.
    pub(crate) fn run(&self, line: &str) -> Ran {
        self.run_with(line, b"")
    }

    pub(crate) fn run_with(&self, line: &str, input: &[u8]) -> Ran {
        self.run_words(&line.split(' ').collect::<Vec<_>>(), input)
    }

    pub(crate) fn run_words(&self, words: &[&str], input: &[u8]) -> Ran {
        let mut command = command(words);
        command.env("HIGHWATER_BOOTSTRAP", &self.address);
        ran(command, input)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
