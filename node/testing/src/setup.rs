//! All that a test cluster can start with, and the replay file that says the same. [`Options`] keeps the shape of its release.

use crate::access::Access;
use crate::trouble::fault::MORE_PARTITIONS;
use crate::{Error, Fault, FaultEffect, Options, Selector};
use highwater_broker::config::{ConfigLoader, text};
use highwater_core::config::ConfigMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

const NODES_MAX: i32 = 9;
const FIRST_NODE_ID_MAX: i32 = 10_000;
const FILE_BYTES_MAX: usize = 1 << 20;
const DEFAULT_PARTITIONS: &str = "num.partitions";

/// The defaults of a test cluster: replicas stay where the test put them, and waits that only protect a large
/// cluster are short.
const TEST_DEFAULTS: [(&str, &str); 14] = [
    // A disk in memory syncs at no cost, so a journal would only take memory.
    ("highwater.journal.bytes", "0"),
    ("highwater.healing", "advise"),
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
const OWN_SETTINGS: [&str; 13] = [
    "listener",
    "advertised.",
    "sasl.",
    "ssl.",
    "log.dir",
    "node.id",
    "broker.id",
    "process.roles",
    "highwater.admin.",
    "highwater.http.listener",
    "highwater.http.tls",
    "highwater.peer.",
    "highwater.schemas.",
];

/// What a test cluster starts with. Begin with `Setup::default()` or [`Setup::read`], and set the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Setup {
    /// How many nodes it has.
    pub nodes: i32,
    /// The id of the first node; 1 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_node_id: Option<i32>,
    /// The port of the first node. The others take the ports after it. By default each takes a free one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// See [`Options::seed`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// How long `highwater test --replay` lets its command run. A cluster ignores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The faults of this setup neither hit nor count these requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub spare: Vec<Selector>,
    /// Unless it is empty, they hit and count only these requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<Selector>,
    /// Settings of the brokers, by Kafka's names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// The topics that exist from the start, with their numbers of partitions.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub topics: BTreeMap<String, i32>,
    /// Faults besides those of the seed.
    #[serde(rename = "trouble", skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<Fault>,
    #[doc(hidden)]
    #[serde(skip)]
    pub access: Access,
}

impl Default for Setup {
    fn default() -> Self {
        Options::default().into()
    }
}

impl From<Options> for Setup {
    fn from(Options { nodes, seed, settings, troubles }: Options) -> Self {
        Self {
            nodes,
            first_node_id: None,
            port: None,
            seed,
            timeout_ms: None,
            spare: Vec::new(),
            only: Vec::new(),
            settings,
            topics: BTreeMap::new(),
            access: Access::default(),
            troubles: troubles.into_iter().map(Fault::from).collect(),
        }
    }
}

impl Setup {
    /// Reads a replay file.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let bad = |why: &dyn std::fmt::Display| Error(format!("{}: {why}", path.display()));
        let text =
            text::read_file(path, FILE_BYTES_MAX, text::EncodingFallback::Reject).map_err(|why| bad(&why))?;
        let setup: Self = toml::from_str(&text).map_err(|why| bad(&why))?;
        if setup.troubles.is_empty() && setup.seed.is_none() {
            return Err(bad(&"it has no [[trouble]] and no seed, so there is nothing to replay"));
        }
        setup.check().map_err(|why| bad(&why))?;
        Ok(setup)
    }

    /// The text of a replay file.
    pub fn to_toml(&self) -> Result<String, Error> {
        let sentences: String = self.troubles.iter().map(|trouble| format!("# {trouble}\n")).collect();
        Ok(sentences + &toml::to_string(self).map_err(Error::new)?)
    }

    /// Whether a cluster can start with it.
    pub fn check(&self) -> Result<(), Error> {
        self.broker_settings().map(drop)
    }

    /// As much of it as [`Options`] can say.
    #[doc(hidden)]
    pub fn nearest_options(&self) -> Options {
        let troubles = self.troubles.iter().filter_map(Fault::to_trouble).collect();
        Options { nodes: self.nodes, seed: self.seed, settings: self.settings.clone(), troubles }
    }

    /// Whether topics get the number of partitions that a setting gives them, whatever a fault says.
    #[doc(hidden)]
    pub fn sets_default_partitions(&self) -> bool {
        self.settings.contains_key(DEFAULT_PARTITIONS)
    }

    pub(crate) fn effective_troubles(&self) -> impl Iterator<Item = &Fault> {
        let is_overruled =
            |it: &Fault| it.effect == FaultEffect::MorePartitions && self.sets_default_partitions();
        self.troubles.iter().filter(move |it| !is_overruled(it))
    }

    pub(crate) fn node_ids(&self) -> Range<i32> {
        let first = self.first_node_id.unwrap_or(1);
        first..first + self.nodes
    }

    /// 0 stands for a free one.
    pub(crate) fn port_of(&self, node: i32) -> u16 {
        self.port.filter(|port| *port > 0).map_or(0, |port| port + (node - self.node_ids().start) as u16)
    }

    pub(crate) fn broker_settings(&self) -> Result<ConfigMap, Error> {
        self.check_numbers()?;
        self.troubles.iter().try_for_each(Fault::check)?;
        if let Some(name) =
            self.settings.keys().find(|name| OWN_SETTINGS.iter().any(|own| name.starts_with(own)))
        {
            return Err(Error(format!(
                "{name} cannot be set: a test cluster chooses its listeners and node ids, and has its data in memory. \
                 See the flags of `highwater test`; `highwater serve --ephemeral` takes every setting"
            )));
        }
        let mut settings = self.defaults();
        if self.troubles.iter().any(|it| it.effect == FaultEffect::MorePartitions) {
            settings.insert(DEFAULT_PARTITIONS.to_owned(), MORE_PARTITIONS.to_string());
        }
        settings.extend(self.settings.clone());
        let loader = settings
            .iter()
            .fold(ConfigLoader::new(), |loader, (name, value)| loader.flag("settings", name, value));
        let mut fixed = loader.finish().map_err(Error::new)?.fixed;
        // The cluster has one port for all its nodes. The setting lets each of them take changes of schemas.
        fixed.insert("highwater.schemas.listener".to_owned(), "127.0.0.1:0".to_owned());
        self.access.add_settings(&mut fixed);
        Ok(fixed)
    }

    fn check_numbers(&self) -> Result<(), Error> {
        if !(1..=NODES_MAX).contains(&self.nodes) {
            return Err(Error(format!("a test cluster has 1 to {NODES_MAX} nodes, not {}", self.nodes)));
        }
        if let Some(id) = self.first_node_id.filter(|id| !(0..=FIRST_NODE_ID_MAX).contains(id)) {
            return Err(Error(format!("the first node id is between 0 and {FIRST_NODE_ID_MAX}, not {id}")));
        }
        if let Some(port) = self.port.filter(|port| port.checked_add(self.nodes as u16 - 1).is_none()) {
            return Err(Error(format!(
                "{} nodes need as many ports from {port} on, and the last port is 65535",
                self.nodes
            )));
        }
        if let Some((topic, partitions)) = self.topics.iter().find(|(_, partitions)| **partitions < 1) {
            return Err(Error(format!("topic {topic} needs at least 1 partition, not {partitions}")));
        }
        Ok(())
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
        sizes.chain(TEST_DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned()))).collect()
    }
}
