//! The cluster of `highwater dev`, as other commands find it in its directory.

use crate::output::note;
use serde::Deserialize;
use std::fs::{self, File, TryLockError};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

/// The cluster's default directory.
pub const DATA_DIR: &str = "highwater-dev";

/// How long a port of this machine may take to refuse a connection.
const REFUSAL_MAX: Duration = Duration::from_secs(1);

/// The fields of `dev.json` that clients need.
#[derive(Deserialize)]
struct Ports {
    nodes: u16,
    port: u16,
}

/// Returns the process id of the node in `node_dir`, if it is running. A node locks its pid file, and the system
/// releases the lock at exit. The id alone proves nothing, because another process may have reused it.
pub fn process(node_dir: &Path) -> Option<u32> {
    let file = File::open(node_dir.join("pid")).ok()?;
    let is_held = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    if is_held { io::read_to_string(file).ok()?.trim().parse().ok() } else { None }
}

/// Whether the node has printed `ready` since its start.
pub fn is_ready(node_dir: &Path) -> bool {
    fs::read_to_string(node_dir.join("out")).is_ok_and(|text| text.starts_with("ready"))
}

/// The addresses of the running nodes, if `bootstrap` is the first node of the cluster in the working directory. No port is
/// guessed, because another cluster may listen there.
pub(crate) fn addresses_behind(bootstrap: &str) -> Option<String> {
    let dir = Path::new(DATA_DIR);
    let Ports { nodes, port } = serde_json::from_slice(&fs::read(dir.join("dev.json")).ok()?).ok()?;
    let address = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let first = address(port);
    if bootstrap != first.to_string() {
        return None;
    }
    let node_dirs = (1..=nodes).map(|id| dir.join(id.to_string())).zip(port..=u16::MAX);
    let serving = node_dirs.filter(|(node_dir, _)| process(node_dir).is_some() && is_ready(node_dir));
    let serving = Vec::from_iter(serving.map(|(_, port)| address(port).to_string()));
    if serving.first()? != bootstrap {
        let connected = TcpStream::connect_timeout(&first, REFUSAL_MAX);
        let is_vacant = connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
        if !is_vacant {
            return None;
        }
        note(format!("node 1 of ./{DATA_DIR} is down; using its other nodes"));
    }
    Some(serving.join(","))
}
