//! The cluster configuration of the first release, whose fields cannot change.

use crate::{Error, Setup, Trouble};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// The basic configuration of a test cluster. [`Setup`] has more options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The number of nodes. Node ids start at 1.
    pub nodes: i32,
    /// A seed that generates faults for each topic and group that clients use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Settings of the brokers, by Kafka's names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// Faults to inject in addition to the seed's.
    #[serde(rename = "trouble", alias = "fault", skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<Trouble>,
}

impl Default for Options {
    fn default() -> Self {
        Self { nodes: 1, seed: None, settings: BTreeMap::new(), troubles: Vec::new() }
    }
}

impl Options {
    /// Reads a replay file, and fails if it has fields that this type lacks. Prefer [`Setup::read`]: `Options` do
    /// not record that they came from a file, so the cluster only warns if none of the faults fires.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, Error> {
        let setup = Setup { timeout_ms: None, ..Setup::read(&path)? };
        let options = setup.nearest_options();
        if Setup::from(options.clone()) != setup {
            return Err(Error(format!(
                "{}: Options cannot represent all fields of this file; use Setup::read and Cluster::start_from",
                path.as_ref().display()
            )));
        }
        Ok(options)
    }

    /// Formats the options as a replay file.
    pub fn to_toml(&self) -> Result<String, Error> {
        Setup::from(self.clone()).to_toml()
    }

    /// Validates the options.
    pub fn check(&self) -> Result<(), Error> {
        Setup::from(self.clone()).check()
    }
}
