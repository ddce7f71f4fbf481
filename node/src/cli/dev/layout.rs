//! The layout of a local cluster: its nodes, ports and data directories.
//!
//! ```text
//! DIR/dev.json      how the cluster was started, for `dev-node start`
//! DIR/1/data        a node's data directory
//! DIR/1/pid         its process, which holds a lock on this file while it lives
//! DIR/1/out, log    what it prints, and its log
//! ```

use super::super::serve::WEB_UI_PORT_OFFSET;
use highwater_broker::config::{CLIENT_PORT, ConfigLoader};
use highwater_core::config::{BROKER, ConfigMap, SupportLevel};
use highwater_operations::CliError;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// Only the first five nodes vote, because more voters only slow the quorum down.
const VOTERS_MAX: u16 = 5;

/// The offset from a node's client port to its peer port.
const PEER_PORT_OFFSET: u16 = 100;

/// The offset from a node's client port to its schema registry. The ports after 8081 belong to Kafka's REST proxy and
/// Kafka Connect, so only the node on Kafka's default port gets the registry's default.
const SCHEMAS_PORT_OFFSET: u16 = 705;
const SCHEMAS_PORT: u16 = 8081;

/// The same for the ports that take records over HTTP.
const HTTP_PORT_OFFSET: u16 = 805;
const HTTP_PORT: u16 = 8082;

const HOST: &str = "127.0.0.1";

/// A local cluster, as it is kept in its directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cli) struct Layout {
    /// How many nodes; their ids begin at 1.
    pub(in crate::cli) nodes: u16,
    /// The first node's client port; the other nodes use the next ports.
    pub(in crate::cli) port: u16,
    /// Settings of all nodes.
    pub(in crate::cli) config: Option<PathBuf>,
    /// Single settings of all nodes, as `KEY=VALUE`.
    pub(in crate::cli) set: Vec<String>,
    /// The cluster's directory. Not persisted, because it may move.
    #[serde(skip)]
    pub(in crate::cli) dir: PathBuf,
    /// The process whose exit stops the nodes.
    #[serde(skip)]
    pub(in crate::cli) parent: Option<u32>,
}

impl Layout {
    /// Reads how the cluster of a directory was started.
    pub(in crate::cli) fn open(dir: &Path) -> Result<Self, CliError> {
        let path = dir.join("dev.json");
        let text = std::fs::read(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => CliError::usage(format!(
                "{} is no directory of a local cluster; `highwater dev --data-dir {}` makes one",
                dir.display(),
                dir.display()
            )),
            _ => CliError::new(format!("{} cannot be read: {error}", path.display())),
        })?;
        let layout: Self = serde_json::from_slice(&text)
            .map_err(|error| CliError::new(format!("{} is damaged: {error}", path.display())))?;
        Ok(Self { dir: absolute(dir)?, ..layout })
    }

    /// Initialises the cluster's directory, or reuses the cluster that it already holds.
    pub(in crate::cli) fn make(mut self) -> Result<Self, CliError> {
        let dir = self.dir.clone();
        if dir.join("dev.json").exists() {
            let known = Self::open(&dir)?;
            if (known.nodes, known.port) != (self.nodes, self.port) {
                return Err(CliError::usage(format!(
                    "{} holds a cluster of {} nodes from port {} on: pass the same --nodes and --port, or name \
                     another --data-dir",
                    dir.display(),
                    known.nodes,
                    known.port
                )));
            }
        }
        std::fs::create_dir_all(&dir)
            .map_err(|error| CliError::new(format!("{} cannot be made: {error}", dir.display())))?;
        self.dir = absolute(&dir)?;
        self.config = self.config.as_deref().map(absolute).transpose()?;
        for node in self.ids() {
            let node_dir = self.node_dir(node);
            std::fs::create_dir_all(&node_dir)
                .map_err(|error| CliError::new(format!("{} cannot be made: {error}", node_dir.display())))?;
        }
        let path = self.dir.join("dev.json");
        let text = serde_json::to_vec_pretty(&self).map_err(|error| CliError::new(error.to_string()))?;
        std::fs::write(&path, text)
            .map_err(|error| CliError::new(format!("{} cannot be written: {error}", path.display())))?;
        Ok(self)
    }

    /// The nodes' ids.
    pub(in crate::cli) fn ids(&self) -> impl DoubleEndedIterator<Item = u16> + use<> {
        1..=self.nodes
    }

    /// Where a node's files are.
    pub(in crate::cli) fn node_dir(&self, node: u16) -> PathBuf {
        self.dir.join(node.to_string())
    }

    /// Where a node serves clients.
    pub(in crate::cli) fn address(&self, node: u16) -> (&'static str, u16) {
        (HOST, self.port + node - 1)
    }

    /// The client addresses of all nodes, separated by commas.
    pub(in crate::cli) fn bootstrap(&self) -> String {
        let addresses: Vec<_> = self.ids().map(|node| format!("{HOST}:{}", self.address(node).1)).collect();
        addresses.join(",")
    }

    /// The port of the web UI that outlives any single node. It precedes the ports of the nodes' own web UIs.
    pub(super) const fn shared_web_ui_port(&self) -> Option<u16> {
        self.port.checked_add(WEB_UI_PORT_OFFSET - 1)
    }

    /// Whether the settings choose the admin port's address or give it a password, as a reverse proxy needs.
    pub(super) fn has_custom_admin_port(&self) -> Result<bool, CliError> {
        let configured = self.configured()?;
        Ok(["highwater.admin.listener", "highwater.admin.password"]
            .iter()
            .any(|name| is_set(&configured, name)))
    }

    fn peer_address(&self, node: u16) -> String {
        format!("{HOST}:{}", self.port + PEER_PORT_OFFSET + node - 1)
    }

    /// The arguments that start a node.
    pub(in crate::cli) fn serve_arguments(&self, node: u16) -> Result<Vec<OsString>, CliError> {
        let voters = self.nodes.min(VOTERS_MAX);
        let controllers: Vec<_> = (1..=voters).map(|id| format!("{id}@{}", self.peer_address(id))).collect();
        let (host, port) = self.address(node);
        let mut args: Vec<OsString> = vec![
            "serve".into(),
            "--node-id".into(),
            node.to_string().into(),
            "--listen".into(),
            format!("{host}:{port}").into(),
            "--peer-listen".into(),
            self.peer_address(node).into(),
            "--initial-controllers".into(),
            controllers.join(",").into(),
            "--data-dir".into(),
            self.node_dir(node).join("data").into(),
            // Override any advertised address in the environment, because each node needs its own.
            "--advertise".into(),
            format!("{host}:{port}").into(),
        ];
        if let Some(page) = port.checked_add(WEB_UI_PORT_OFFSET) {
            // A restarted node keeps the port of its web UI, so that browsers can reconnect.
            args.extend(["--page-port".into(), page.to_string().into()]);
        }
        if let Some(shared) = self.shared_web_ui_port() {
            args.extend(["--page-forwarded-port".into(), shared.to_string().into()]);
        }
        for (flag, usual, offset) in [
            ("--schemas-port", SCHEMAS_PORT, SCHEMAS_PORT_OFFSET),
            ("--http-port", HTTP_PORT, HTTP_PORT_OFFSET),
        ] {
            let preferred_port = if port == CLIENT_PORT { Some(usual) } else { port.checked_add(offset) };
            if let Some(preferred_port) = preferred_port {
                args.extend([flag.into(), preferred_port.to_string().into()]);
            }
        }
        if let Some(parent) = self.parent {
            args.extend(["--parent".into(), parent.to_string().into()]);
        }
        if let Some(config) = &self.config {
            args.extend(["--config".into(), config.into()]);
        }
        if node > voters {
            args.extend(["--set".into(), "process.roles=broker".into()]);
        }
        let configured = self.configured()?;
        let mut settings = self.defaults(&configured);
        settings.extend_from_slice(&self.set);
        for (listener, address) in self.own_listeners(&configured, node)? {
            settings.retain(|setting| setting.split('=').next().map(str::trim) != Some(listener));
            settings.push(format!("{listener}={address}"));
        }
        for setting in settings {
            args.extend(["--set".into(), setting.into()]);
        }
        Ok(args)
    }

    /// The settings of `--config` and `--set`.
    fn configured(&self) -> Result<ConfigMap, CliError> {
        let mut loader = ConfigLoader::new();
        if let Some(config) = &self.config {
            loader = loader.file(config).map_err(CliError::usage)?;
        }
        for setting in &self.set {
            loader = loader.set_argument(setting);
        }
        Ok(loader.finish().map_err(CliError::usage)?.fixed)
    }

    /// Returns defaults for settings that `configured` lacks: three replicas with a minimum ISR of two (fewer in a
    /// smaller cluster), a schema registry, records over HTTP and a writable web UI.
    fn defaults(&self, configured: &ConfigMap) -> Vec<String> {
        let (replicas, in_sync) = (self.nodes.min(3), self.nodes.min(2));
        let defaults = [
            ("default.replication.factor", replicas),
            ("min.insync.replicas", in_sync),
            ("offsets.topic.replication.factor", replicas),
            ("transaction.state.log.replication.factor", replicas),
            ("transaction.state.log.min.isr", in_sync),
            ("share.coordinator.state.topic.replication.factor", replicas),
            ("share.coordinator.state.topic.min.isr", in_sync),
        ];
        let has_effect =
            |name: &str| BROKER.definition(name).is_some_and(|d| d.class == SupportLevel::Implemented);
        let unset = defaults.iter().filter(|(name, _)| has_effect(name) && !configured.contains_key(*name));
        let mut settings: Vec<String> = unset.map(|(name, value)| format!("{name}={value}")).collect();
        for listener in ["highwater.schemas.listener", "highwater.http.listener"] {
            if !configured.contains_key(listener) {
                settings.push(format!("{listener}={HOST}:0"));
            }
        }
        for (name, value) in [("highwater.admin.write", "true"), ("highwater.cluster.name", "dev")] {
            if !is_set(configured, name) {
                settings.push(format!("{name}={value}"));
            }
        }
        settings
    }

    /// A node's own addresses, where the settings name a port. That is the first node's, and the others take the ports after it.
    fn own_listeners(
        &self,
        configured: &ConfigMap,
        node: u16,
    ) -> Result<Vec<(&'static str, String)>, CliError> {
        let mut taken = vec![("clients", self.port), ("other nodes", self.port + PEER_PORT_OFFSET)];
        let mut own = Vec::new();
        for listener in ["highwater.admin.listener", "highwater.schemas.listener", "highwater.http.listener"]
        {
            let Some((host, port)) = configured.get(listener).and_then(|address| address.rsplit_once(':'))
            else {
                continue;
            };
            let Ok(first @ 1..) = port.parse::<u16>() else { continue };
            let refusal = |reason: &str| {
                CliError::usage(format!(
                    "{listener}: each node takes a port from {first} on, but {reason}; choose another port"
                ))
            };
            if first.checked_add(self.nodes - 1).is_none() {
                return Err(refusal("the last port is 65535"));
            }
            let covers_loopback = matches!(host, HOST | "localhost" | "0.0.0.0" | "[::]" | "");
            if covers_loopback {
                if let Some((user, other)) =
                    taken.iter().find(|(_, other)| first.abs_diff(*other) < self.nodes)
                {
                    return Err(refusal(&format!("those from {other} on are for {user}")));
                }
                taken.push((listener, first));
            }
            own.push((listener, format!("{host}:{}", first + (node - 1))));
        }
        Ok(own)
    }
}

/// Whether the user has given one of Highwater's own settings, in `configured` or in the environment.
fn is_set(configured: &ConfigMap, name: &str) -> bool {
    configured.contains_key(name) || std::env::var_os(name.replace('.', "_").to_uppercase()).is_some()
}

fn absolute(path: &Path) -> Result<PathBuf, CliError> {
    std::path::absolute(path).map_err(|error| CliError::new(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(nodes: u16, set: &[&str]) -> Layout {
        let set = set.iter().map(|&setting| setting.to_owned()).collect();
        Layout { nodes, port: 9092, config: None, set, dir: PathBuf::from("/d"), parent: None }
    }

    fn line(layout: &Layout, node: u16) -> String {
        let args = layout.serve_arguments(node).unwrap();
        args.iter().map(|arg| arg.to_string_lossy()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn arguments_list_all_controllers() {
        let line = line(&layout(3, &[]), 2);
        for part in [
            "serve --node-id 2 --listen 127.0.0.1:9093 --peer-listen 127.0.0.1:9193 ",
            " --initial-controllers 1@127.0.0.1:9192,2@127.0.0.1:9193,3@127.0.0.1:9194 ",
            " --data-dir /d/2/data ",
            " --set default.replication.factor=3 --set min.insync.replicas=2",
        ] {
            assert!(line.contains(part), "{line}");
        }
        assert_eq!(layout(3, &[]).bootstrap(), "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094");
    }

    #[test]
    fn explicit_settings_override_the_defaults() {
        let line = line(&layout(3, &["min.insync.replicas=1"]), 1);
        assert!(!line.contains("min.insync.replicas=2"), "{line}");
        assert!(line.ends_with("--set min.insync.replicas=1"), "{line}");
    }

    #[test]
    fn few_nodes_have_few_replicas_and_many_have_five_voters() {
        assert!(
            line(&layout(1, &[]), 1).contains("default.replication.factor=1 --set min.insync.replicas=1")
        );
        let seventh = line(&layout(7, &[]), 7);
        assert!(
            seventh.contains("5@127.0.0.1:9196 ") && seventh.contains("process.roles=broker"),
            "{seventh}"
        );
    }

    #[test]
    fn a_directory_keeps_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let requested = Layout { dir: dir.path().join("c"), ..layout(3, &["num.partitions=2"]) };
        let made = requested.clone().make().unwrap();
        assert_eq!(Layout::open(&made.dir).unwrap(), made);
        assert!(made.node_dir(3).is_dir());
        let other = Layout { nodes: 4, ..requested };
        assert!(other.make().unwrap_err().to_string().contains("holds a cluster of 3 nodes"));
        assert!(
            Layout::open(dir.path()).unwrap_err().to_string().contains("no directory of a local cluster")
        );
    }
}
