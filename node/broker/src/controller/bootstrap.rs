//! Determines the quorum's voters while the metadata log does not record them yet.
//!
//! - If no controllers are configured, now or when the directory was formatted, and the directory bootstraps
//!   its own cluster, this node is the only voter.
//! - If controllers are configured, they are the voters. A set without directory ids needs the votes of all
//!   members to elect its first leader, and learns their directory ids that way. A node that lost its disk and
//!   restarts with the same arguments therefore finds peers that have a log, and joins as an observer (CQ-09).
//! - If the directory was formatted to join a cluster and no controllers are configured, there are no voters.
//!   The node waits for the metadata log, and logs that it is waiting.

use super::ControllerSetup;
use highwater_core::ids::{BrokerId, DirectoryId};
use highwater_core::metadata::Endpoint;
use highwater_core::quorum::{ReplicaKey, Voter, VoterSet};
use highwater_core::transport::{PEER_LISTENER, PeerAddress};
use std::fmt;
use std::str::FromStr;

/// One entry of `--initial-controllers`: `id@host:port[:directory-id]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialController {
    /// The controller's node id.
    pub id: BrokerId,
    /// The host of the controller's peer listener.
    pub host: String,
    /// The port of the controller's peer listener.
    pub port: u16,
    /// The id of the controller's data directory, if it was formatted with a known id.
    pub directory_id: Option<DirectoryId>,
}

impl InitialController {
    /// Returns the address of the controller's peer listener.
    pub fn address(&self) -> PeerAddress {
        PeerAddress { host: self.host.clone(), port: self.port }
    }

    /// Parses a comma-separated list of controllers, as produced by [`InitialController::join`].
    pub fn split(text: &str) -> Result<Vec<Self>, InitialControllerError> {
        text.split(',').filter(|entry| !entry.is_empty()).map(str::parse).collect()
    }

    /// Formats controllers as a comma-separated list, in the syntax of `--initial-controllers`.
    pub fn join(controllers: &[Self]) -> String {
        controllers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }
}

impl fmt::Display for InitialController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, host, port, .. } = self;
        match host.contains(':') {
            true => write!(f, "{id}@[{host}]:{port}")?,
            false => write!(f, "{id}@{host}:{port}")?,
        }
        match self.directory_id {
            Some(directory_id) => write!(f, ":{directory_id}"),
            None => Ok(()),
        }
    }
}

/// The error for text that cannot be parsed as an [`InitialController`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is no controller: id@host:port or id@host:port:directory-id is expected")]
pub struct InitialControllerError(String);

impl FromStr for InitialController {
    type Err = InitialControllerError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).ok_or_else(|| InitialControllerError(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<InitialController> {
    let (id, rest) = text.trim().split_once('@')?;
    let id = BrokerId(id.parse().ok().filter(|id| *id >= 0)?);
    let (host, rest) = match rest.strip_prefix('[') {
        Some(rest) => rest.split_once("]:")?,
        None => rest.split_once(':')?,
    };
    let (port, directory) = match rest.split_once(':') {
        Some((port, directory)) => (port, Some(directory)),
        None => (rest, None),
    };
    let directory_id = match directory {
        Some(text) => Some(DirectoryId(crate::storage::log::parse_topic_id(text)?.0)),
        None => None,
    };
    let port = port.parse().ok().filter(|port| *port != 0)?;
    (!host.is_empty()).then(|| InitialController { id, host: host.to_owned(), port, directory_id })
}

/// Converts an endpoint from the metadata into the transport's address type.
pub(super) fn to_peer_address(endpoint: &Endpoint) -> PeerAddress {
    PeerAddress { host: endpoint.host.clone(), port: endpoint.port }
}

/// Whether another node may have a copy of the metadata: bootstrap servers are configured, or an initial
/// controller other than this node.
pub(super) fn has_other_controllers(setup: &ControllerSetup<'_>) -> bool {
    setup.has_bootstrap_servers || setup.initial_controllers.iter().any(|other| other.id != setup.node_id)
}

/// Returns the voters to assume until the metadata log records a voter set. They are the configured
/// controllers. Without any, the set holds only this node, `me`, if it bootstraps its own cluster, and is
/// otherwise empty. Excludes this node if `is_replacement`, that is, if it took a new identity after its
/// metadata were damaged.
pub(super) fn voters(setup: &ControllerSetup<'_>, me: ReplicaKey, is_replacement: bool) -> VoterSet {
    let configured = configured_voters(setup, me);
    let others = configured.iter().filter(|(id, _)| *id != me.id || !is_replacement);
    VoterSet::new(others.map(|(id, voter)| (id, voter.clone())))
}

fn configured_voters(setup: &ControllerSetup<'_>, me: ReplicaKey) -> VoterSet {
    if setup.initial_controllers.is_empty() {
        // A directory from a release without cluster support records no controllers, but does have a cluster
        // id.
        let is_bootstrapping =
            setup.data_dir.initial_controllers().is_none() && setup.data_dir.cluster_id().is_some();
        let own = Voter { directory_id: me.directory_id, endpoints: setup.peer_endpoints.clone() };
        return VoterSet::new(is_bootstrapping.then_some((me.id, own)));
    }
    VoterSet::new(setup.initial_controllers.iter().map(|controller| {
        let InitialController { id, host, port, directory_id } = controller.clone();
        let endpoint = Endpoint { listener: PEER_LISTENER.to_owned(), host, port };
        let directory_id = directory_id.unwrap_or(DirectoryId::UNKNOWN);
        (id, Voter { directory_id, endpoints: vec![endpoint] })
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn controller(text: &str) -> InitialController {
        text.parse().expect("a controller")
    }

    #[test]
    fn initial_controllers_are_parsed_and_round_trip() {
        let read = |text: &str| text.parse::<InitialController>().ok();
        let plain = InitialController {
            id: BrokerId(1),
            host: "a.example".to_owned(),
            port: 9192,
            directory_id: None,
        };
        assert_eq!(read("1@a.example:9192"), Some(plain.clone()));
        let directory_id = Some(DirectoryId([7; 16]));
        let text = format!("1@a.example:9192:{}", DirectoryId([7; 16]));
        assert_eq!(read(&text), Some(InitialController { directory_id, ..plain.clone() }));
        assert_eq!(read("1@[::1]:9192"), Some(InitialController { host: "::1".to_owned(), ..plain }));
        let both = [controller("1@[::1]:9192"), controller(&text)];
        assert_eq!(InitialController::split(&InitialController::join(&both)), Ok(both.to_vec()));
        for bad in ["", "1", "1@", "1@a", "1@a:", "1@a:0", "x@a:1", "-1@a:1", "1@:1", "1@a:1:short"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
