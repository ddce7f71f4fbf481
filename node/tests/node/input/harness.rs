//! Runs the binary as a user does, optionally against a temporary broker.

pub(crate) use crate::launcher::{CommandOutput, command, run_to_exit};

use crate::broker::harness::TEST_TIMEOUT;
use crate::launcher::Server;

/// Splits `line` at spaces and runs it.
pub(crate) fn run(line: &str) -> CommandOutput {
    run_words(&line.split(' ').collect::<Vec<_>>())
}

pub(crate) fn run_words(args: &[&str]) -> CommandOutput {
    run_to_exit(command(args), b"")
}

/// A broker process that is killed on drop.
pub(crate) struct Broker {
    _server: Server,
    /// The ready line that the broker printed at startup.
    pub(crate) ready: String,
    pub(crate) address: String,
    dir: tempfile::TempDir,
}

impl Broker {
    pub(crate) fn start() -> Self {
        Self::with(&["--listen", "127.0.0.1:0"], &[])
    }

    /// Starts a broker with custom flags and environment variables.
    pub(crate) fn with(flags: &[&str], variables: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut command = command(&["serve"]);
        command.args(flags).arg("--data-dir").arg(dir.path().join("data")).envs(variables.iter().copied());
        let server = Server::start(&mut command, TEST_TIMEOUT);
        let address = server.ready_value("listen").expect("a client listener").to_owned();
        Self { ready: server.ready().to_owned(), _server: server, address, dir }
    }

    /// Writes a file into the broker's temporary directory, and returns its path.
    pub(crate) fn file(&self, name: &str, bytes: &[u8]) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, bytes).expect("written");
        path.display().to_string()
    }

    /// Splits `line` at spaces and runs it against this broker.
    pub(crate) fn run(&self, line: &str) -> CommandOutput {
        self.run_with(line, b"")
    }

    pub(crate) fn run_with(&self, line: &str, input: &[u8]) -> CommandOutput {
        self.run_words(&line.split(' ').collect::<Vec<_>>(), input)
    }

    pub(crate) fn run_words(&self, args: &[&str], input: &[u8]) -> CommandOutput {
        let mut command = command(args);
        command.env("HIGHWATER_BOOTSTRAP", &self.address);
        run_to_exit(command, input)
    }
}
