//! The command line with which an operator starts a machine's node, where it differs from the usual one.

use super::{PEER_PORT, SNAPSHOT_BYTES, SimMachine};
use crate::shared::small_scale::SMALL_SCALE;
use highwater_broker::config::Roles;
use highwater_broker::controller::InitialController;
use highwater_broker::node::NodeSetup;
use highwater_broker::peers::MoveDoor;
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::transport::PeerAddress;
use std::io;

/// The options of a node's next starts. By default, a node has both roles, and names all nodes as the initial
/// controllers.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartOptions {
    pub(crate) roles: Roles,
    /// A node id other than the machine's.
    pub(crate) node_id: Option<BrokerId>,
    pub(crate) cluster_id: Option<String>,
    /// The value of `--initial-controllers`. An empty list omits the option.
    pub(crate) initial_controllers: Option<Vec<InitialController>>,
    pub(crate) bootstrap_servers: Vec<PeerAddress>,
    /// For a node without `--peer-listen`, the port that the operating system assigns to its peer listener. The
    /// node can move the listener only to the machine's peer port, because all other ports are taken.
    pub(crate) assigned_port: Option<u16>,
    /// Whether the node listens for the calls of an existing cluster before it founds one, as `highwater serve`
    /// does and an embedded broker does not.
    pub(crate) listens_for_cluster: bool,
}

impl SimMachine {
    /// Sets the options of the node's next starts.
    pub(crate) fn set_start_options(&mut self, options: StartOptions) {
        self.record_key_event(format_args!("will start with {options:?}"));
        self.start_options = options;
    }

    /// Returns the address at which the node listens for its peers.
    pub(crate) fn peer_address(&self) -> PeerAddress {
        PeerAddress { host: self.ip.to_string(), port: self.peer_port }
    }

    /// Prepares the machine for a new cluster: empties its disk, and replaces its configuration file with
    /// `config`. The node must not be running.
    pub(crate) fn reinstall(&mut self, config: ConfigMap) {
        self.wipe();
        let snapshots = ("metadata.log.max.record.bytes.between.snapshots", i64::from(SNAPSHOT_BYTES));
        let defaults = SMALL_SCALE.into_iter().chain([snapshots]);
        self.config = defaults.map(|(name, value)| (name.to_owned(), value.to_string())).collect();
        self.config.extend(config);
        self.peer_port = PEER_PORT;
        self.start_options = StartOptions::default();
    }

    /// Applies the start options to `setup`, and returns the function that rebinds the peer listener, if the node
    /// may do so.
    pub(super) fn apply_start_options(&self, setup: &mut NodeSetup) -> Option<MoveDoor> {
        let options = self.start_options.clone();
        setup.roles = options.roles;
        if !options.roles.broker {
            setup.endpoints.clear();
        }
        setup.node_id = options.node_id.unwrap_or(setup.node_id);
        setup.cluster_id = options.cluster_id;
        if let Some(controllers) = options.initial_controllers {
            setup.initial_controllers = controllers;
        }
        setup.bootstrap_servers = options.bootstrap_servers;
        let free_address = self.peer_address();
        setup.peer_address = Some(PeerAddress { port: options.assigned_port?, ..free_address.clone() });
        Some(Box::new(
            move |address| {
                if *address == free_address { Ok(()) } else { Err(io::ErrorKind::AddrInUse.into()) }
            },
        ))
    }
}
