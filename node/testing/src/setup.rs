//! The full configuration of a test cluster, which is also the format of replay files.

use crate::access::Access;
use crate::faults::fault::MORE_PARTITIONS;
use crate::faults::selector::FaultFilter;
use crate::{Error, Fault, FaultEffect, Options, Selector};
use highwater_broker::config::{ConfigLoader, text};
use highwater_core::config::ConfigMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

const NODES_MAX: i32 = 9;
const FIRST_NODE_ID_MAX: i32 = 10_000;
const FILE_BYTES_MAX: usize = 1 << 20;
const DEFAULT_PARTITIONS: &str = "num.partitions";

/// The defaults of a test cluster: replicas stay where the test put them, and waits that only protect a large
/// cluster are short.
const TEST_DEFAULTS: [(&str, &str); 15] = [
    ("highwater.acks.durable", "false"),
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

/// Prefixes of the settings that a test cannot override.
const RESERVED_SETTING_PREFIXES: [&str; 13] = [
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

/// The configuration of a test cluster. Start with `Setup::default()` or [`Setup::read`], and set the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Setup {
    /// The number of nodes.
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
    /// If not empty, the faults of this setup hit and count only these requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<Selector>,
    /// Settings of the brokers, by Kafka's names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// The topics that exist from the start, with their numbers of partitions.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub topics: BTreeMap<String, i32>,
    /// Faults to inject in addition to the seed's. A replay file lists them as `[[fault]]` or `[[trouble]]`.
    #[serde(rename = "trouble", alias = "fault", skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<Fault>,
    #[doc(hidden)]
    #[serde(skip)]
    pub access: Access,
    #[serde(skip)]
    pub(crate) replay_path: ReplayPath,
    /// Whether the seed duplicates only idempotent writes, whose producers always retry. False for a seed that may
    /// come from a replay file, because that must keep its meaning.
    #[serde(skip)]
    pub(crate) is_duplication_limited: bool,
    /// The runner's selectors, if the faults are the test's own. They then limit only the requests that a sweep learns.
    #[serde(skip)]
    pub(crate) survey_filter: FaultFilter,
}

/// The replay file that a setup's faults came from, if any. It does not affect the equality of setups.
#[derive(Clone, Debug, Default, Eq)]
pub(crate) struct ReplayPath(pub(crate) Option<PathBuf>);

impl PartialEq for ReplayPath {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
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
            replay_path: ReplayPath::default(),
            is_duplication_limited: false,
            survey_filter: FaultFilter::default(),
            troubles: troubles.into_iter().map(Fault::from).collect(),
        }
    }
}

impl Setup {
    /// Reads a replay file. A `Cluster` that starts from the result panics on drop if none of the faults has fired.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let invalid = |reason: &dyn std::fmt::Display| Error(format!("{}: {reason}", path.display()));
        let text = text::read_file(path, FILE_BYTES_MAX).map_err(|reason| invalid(&reason))?;
        let setup = Self::parse(&text).map_err(|reason| invalid(&reason))?;
        if !setup.has_faults() {
            return Err(invalid(&"it has no [[fault]] and no seed, so there is nothing to replay"));
        }
        setup.check().map_err(|reason| invalid(&reason))?;
        Ok(Self { replay_path: ReplayPath(Some(path.to_owned())), ..setup })
    }

    /// Accepts `[[trouble]]` and `[[fault]]` in one file, which serde's alias alone would reject.
    fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let mut table: toml::Table = toml::from_str(text)?;
        match (table.remove("fault"), table.get_mut("trouble")) {
            (Some(toml::Value::Array(added)), Some(toml::Value::Array(faults))) => {
                faults.extend(added);
                table.try_into()
            }
            // Errors have line numbers only if they come from the text.
            _ => toml::from_str(text),
        }
    }

    pub(crate) const fn has_faults(&self) -> bool {
        self.seed.is_some() || !self.troubles.is_empty()
    }

    /// Formats the setup as a replay file.
    pub fn to_toml(&self) -> Result<String, Error> {
        let sentences: String = self.troubles.iter().map(|fault| format!("# {fault}\n")).collect();
        Ok(sentences + &toml::to_string(self).map_err(Error::new)?)
    }

    /// Validates the setup.
    pub fn check(&self) -> Result<(), Error> {
        self.broker_settings().map(drop)
    }

    /// Converts to [`Options`], omitting the fields and faults that they cannot represent.
    #[doc(hidden)]
    pub fn nearest_options(&self) -> Options {
        let troubles = self.troubles.iter().filter_map(Fault::to_trouble).collect();
        Options { nodes: self.nodes, seed: self.seed, settings: self.settings.clone(), troubles }
    }

    /// Whether `num.partitions` is set, which overrides [`FaultEffect::MorePartitions`].
    #[doc(hidden)]
    pub fn sets_default_partitions(&self) -> bool {
        self.settings.contains_key(DEFAULT_PARTITIONS)
    }

    pub(crate) fn effective_faults(&self) -> impl Iterator<Item = &Fault> {
        let is_overridden =
            |it: &Fault| it.effect == FaultEffect::MorePartitions && self.sets_default_partitions();
        self.troubles.iter().filter(move |it| !is_overridden(it))
    }

    pub(crate) fn node_ids(&self) -> Range<i32> {
        let first = self.first_node_id.unwrap_or(1);
        first..first + self.nodes
    }

    /// Returns the node's client port, or 0 for any free port.
    pub(crate) fn port_of(&self, node: i32) -> u16 {
        self.port.filter(|port| *port > 0).map_or(0, |port| port + (node - self.node_ids().start) as u16)
    }

    pub(crate) fn broker_settings(&self) -> Result<ConfigMap, Error> {
        self.check_numbers()?;
        self.troubles.iter().try_for_each(Fault::check)?;
        if let Some(name) = self
            .settings
            .keys()
            .find(|name| RESERVED_SETTING_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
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
        // All nodes share one registry port. This setting only enables schema changes on each node.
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
