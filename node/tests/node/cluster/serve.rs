//! A single node, started by `highwater serve` on free ports. It is killed when dropped.

use super::harness::{TEST_TIMEOUT, program_without_stdin};
use crate::launcher::Server;
use std::path::Path;

/// A running node.
#[derive(Debug)]
pub(crate) struct Node {
    _server: Server,
    id: u16,
    /// The address of the client listener.
    pub(crate) client: String,
    peer: String,
}

impl Node {
    /// Starts a node with its data below `dir`. It joins the cluster of `seed_node`, or else creates a new cluster.
    pub(crate) fn start(dir: &Path, id: u16, seed_node: Option<&Self>) -> Self {
        let mut command = program_without_stdin();
        command.args(["serve", "--node-id", &id.to_string(), "--listen", "127.0.0.1:0"]);
        command.arg("--data-dir").arg(dir.join(id.to_string()));
        if let Some(other) = seed_node {
            command.args(["--initial-controllers", &format!("{}@{}", other.id, other.peer)]);
        }
        let server = Server::start(&mut command, TEST_TIMEOUT);
        let address = |key| server.ready_value(key).expect("an address").to_owned();
        Self { id, client: address("listen"), peer: address("peer"), _server: server }
    }

    /// Runs a command against `bootstrap`, which must succeed. Returns its output.
    pub(crate) fn cli(&self, args: &[&str], bootstrap: &str) -> String {
        let output = program_without_stdin()
            .args(args)
            .args(["--bootstrap", bootstrap])
            .output()
            .expect("the binary runs");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}
