//! One node by itself, started by `highwater serve` on free ports. Killed when dropped.

use super::harness::{PATIENCE, plain};
use crate::launcher::Server;
use std::path::Path;

/// A running node.
#[derive(Debug)]
pub(crate) struct Serving {
    _server: Server,
    id: u16,
    /// Where it serves clients.
    pub(crate) client: String,
    peer: String,
}

impl Serving {
    /// Starts a node with its data below `dir`: one that founds a cluster, or one that joins that of another.
    pub(crate) fn start(dir: &Path, id: u16, joins: Option<&Self>) -> Self {
        let mut command = plain();
        command.args(["serve", "--node-id", &id.to_string(), "--listen", "127.0.0.1:0"]);
        command.arg("--data-dir").arg(dir.join(id.to_string()));
        if let Some(other) = joins {
            command.args(["--initial-controllers", &format!("{}@{}", other.id, other.peer)]);
        }
        let server = Server::start(&mut command, PATIENCE);
        let address = |key| server.told(key).expect("an address").to_owned();
        Self { id, client: address("listen"), peer: address("peer"), _server: server }
    }

    /// Runs a command against brokers, which must succeed; what it printed.
    pub(crate) fn cli(&self, words: &[&str], bootstrap: &str) -> String {
        let output = plain().args(words).args(["--bootstrap", bootstrap]).output().expect("the binary runs");
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}
