//! What a test cluster starts with, and the replay file that says the same.

use crate::{Error, Trouble};
use highwater_broker::config::{Loader, text};
use highwater_core::config::ConfigMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const NODES_MAX: i32 = 9;
const FILE_BYTES_MAX: usize = 1 << 20;

/// Waits that protect a large cluster and only slow a test down.
const SHORT_WAITS: [(&str, &str); 12] = [
    ("controller.quorum.election.timeout.ms", "200"),
    ("replica.fetch.backoff.ms", "50"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.consumer.min.heartbeat.interval.ms", "200"),
    ("group.consumer.heartbeat.interval.ms", "200"),
    ("group.share.min.heartbeat.interval.ms", "200"),
    ("group.share.heartbeat.interval.ms", "200"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.min.heartbeat.interval.ms", "200"),
    ("group.streams.heartbeat.interval.ms", "200"),
];

/// The beginnings of settings that a test cluster decides for itself.
const OWN_SETTINGS: [&str; 10] = [
    "listener",
    "advertised.",
    "sasl.",
    "ssl.",
    "log.dir",
    "node.id",
    "broker.id",
    "process.roles",
    "highwater.admin.",
    "highwater.peer.",
];

/// What a test cluster starts with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// How many nodes it has. Their ids begin with 1.
    pub nodes: i32,
    /// Draws troubles for each topic and group that clients use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Settings of the brokers, by Kafka's names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// Troubles besides those of the seed.
    #[serde(rename = "trouble", skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<Trouble>,
}

impl Default for Options {
    fn default() -> Self {
        Self { nodes: 1, seed: None, settings: BTreeMap::new(), troubles: Vec::new() }
    }
}

impl Options {
    /// Reads a replay file.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let bad = |why: &dyn std::fmt::Display| Error(format!("{}: {why}", path.display()));
        let text = text::read_file(path, FILE_BYTES_MAX, text::Legacy::Refused).map_err(|why| bad(&why))?;
        let options: Self = toml::from_str(&text).map_err(|why| bad(&why))?;
        if options.troubles.is_empty() && options.seed.is_none() {
            return Err(bad(&"it has no [[trouble]] and no seed, so there is nothing to replay"));
        }
        options.check().map_err(|why| bad(&why))?;
        Ok(options)
    }

    /// The text of a replay file.
    pub fn to_toml(&self) -> Result<String, Error> {
        let sentences: String = self.troubles.iter().map(|trouble| format!("# {trouble}\n")).collect();
        Ok(sentences + &toml::to_string(self).map_err(Error::new)?)
    }

    /// Whether a cluster can start with them.
    pub fn check(&self) -> Result<(), Error> {
        self.broker_settings().map(drop)
    }

    pub(crate) fn broker_settings(&self) -> Result<ConfigMap, Error> {
        if !(1..=NODES_MAX).contains(&self.nodes) {
            return Err(Error(format!("a test cluster has 1 to {NODES_MAX} nodes, not {}", self.nodes)));
        }
        self.troubles.iter().try_for_each(Trouble::check)?;
        if let Some(name) =
            self.settings.keys().find(|name| OWN_SETTINGS.iter().any(|own| name.starts_with(own)))
        {
            return Err(Error(format!(
                "{name} cannot be set: a test cluster has plain listeners on free ports, and its data in memory. \
                 `highwater serve --ephemeral` takes every setting"
            )));
        }
        let mut settings = self.defaults();
        settings.extend(self.settings.clone());
        let loader =
            settings.iter().fold(Loader::new(), |loader, (name, value)| loader.flag("settings", name, value));
        Ok(loader.finish().map_err(Error::new)?.fixed)
    }

    fn defaults(&self) -> ConfigMap {
        let replicas = self.nodes.min(3);
        let in_sync = (replicas + 1) / 2;
        let sizes = [
            ("default.replication.factor", replicas),
            ("min.insync.replicas", in_sync),
            ("offsets.topic.num.partitions", self.nodes),
            ("offsets.topic.replication.factor", replicas),
            ("share.coordinator.state.topic.num.partitions", self.nodes),
            ("share.coordinator.state.topic.replication.factor", replicas),
            ("share.coordinator.state.topic.min.isr", in_sync),
            ("transaction.state.log.num.partitions", self.nodes),
            ("transaction.state.log.replication.factor", replicas),
            ("transaction.state.log.min.isr", in_sync),
        ];
        let sizes = sizes.into_iter().map(|(name, value)| (name.to_owned(), value.to_string()));
        sizes.chain(SHORT_WAITS.map(|(name, value)| (name.to_owned(), value.to_owned()))).collect()
    }
}
