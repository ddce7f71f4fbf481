//! Parses `process.roles`, the roles that a node has in its cluster.

use highwater_core::config::split_list;
use std::fmt;

/// Whether a node is a broker, a controller or both, from `process.roles`. It has at least one role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Whether the node serves clients and hosts partitions.
    pub broker: bool,
    /// Whether the node may vote in the metadata quorum and lead it.
    pub controller: bool,
}

impl Default for Roles {
    fn default() -> Self {
        Self { broker: true, controller: true }
    }
}

impl Roles {
    /// Parses an already validated value of `process.roles`. An empty value means both roles.
    pub(super) fn parse(text: &str) -> Self {
        let has = |role: &str| split_list(text).any(|entry| entry == role);
        match split_list(text).next() {
            Some(_) => Self { broker: has("broker"), controller: has("controller") },
            None => Self::default(),
        }
    }
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.broker, self.controller) {
            (true, false) => "broker",
            (false, _) => "controller",
            (true, true) => "broker,controller",
        })
    }
}
