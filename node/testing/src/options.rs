//! What a test cluster starts with, in the shape of the first release.

use crate::{Error, Setup, Trouble};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// What a test cluster starts with. [`Setup`] can say more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// How many nodes it has. Their ids begin with 1.
    pub nodes: i32,
    /// Draws faults for each topic and group that clients use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Settings of the brokers, by Kafka's names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// Faults besides those of the seed.
    #[serde(rename = "trouble", skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<Trouble>,
}

impl Default for Options {
    fn default() -> Self {
        Self { nodes: 1, seed: None, settings: BTreeMap::new(), troubles: Vec::new() }
    }
}

impl Options {
    /// Reads a replay file. One that has more than this type can say needs [`Setup::read`].
    pub fn read(path: impl AsRef<Path>) -> Result<Self, Error> {
        let setup = Setup { timeout_ms: None, ..Setup::read(&path)? };
        let options = setup.nearest_options();
        if Setup::from(options.clone()) != setup {
            return Err(Error(format!(
                "{}: Options cannot hold all that the file says; use Setup::read and Cluster::start_from",
                path.as_ref().display()
            )));
        }
        Ok(options)
    }

    /// The text of a replay file.
    pub fn to_toml(&self) -> Result<String, Error> {
        Setup::from(self.clone()).to_toml()
    }

    /// Whether a cluster can start with them.
    pub fn check(&self) -> Result<(), Error> {
        Setup::from(self.clone()).check()
    }
}
