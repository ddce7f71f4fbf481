//! The binary as a user runs it, and a throw-away broker.

pub(crate) use crate::launcher::{Ran, command, ran};

use crate::broker::harness::PATIENCE;
use crate::launcher::Server;

/// Runs a command line whose words have no blanks.
pub(crate) fn run(line: &str) -> Ran {
    run_words(&line.split(' ').collect::<Vec<_>>())
}

pub(crate) fn run_words(words: &[&str]) -> Ran {
    ran(command(words), b"")
}

/// A broker that ends with its guard.
pub(crate) struct Broker {
    _server: Server,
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
        let mut command = command(&["serve"]);
        command.args(flags).arg("--data-dir").arg(dir.path().join("data")).envs(variables.iter().copied());
        let server = Server::start(&mut command, PATIENCE);
        let address = server.told("listen").expect("a client listener").to_owned();
        Self { ready: server.ready().to_owned(), _server: server, address, dir }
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
