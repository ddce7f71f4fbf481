//! The inputs for starting a node (`NodeSetup` and `Platform`), and the errors that prevent a start.

use crate::config::Roles;
use crate::controller::{InitialController, MetadataError};
use crate::peers::{MoveDoor, OpenPeers};
use crate::storage::disk::Disk;
use crate::storage::log::{DataDirError, LogError};
use crate::storage::meta_store::{MetaStore, MetaStoreError};
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Endpoint;
use highwater_core::transport::PeerAddress;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The configuration with which a node starts.
#[derive(Clone, Debug)]
pub struct NodeSetup {
    /// This broker's id.
    pub node_id: BrokerId,
    /// The node's roles in its cluster: broker, controller, or both.
    pub roles: Roles,
    /// The path of the data directory.
    pub data_dir: PathBuf,
    /// The configured cluster id, if any. A new data directory adopts this id, and an existing one must match
    /// it.
    pub cluster_id: Option<String>,
    /// The initial controllers of the cluster that this node bootstraps or joins (KIP-853). Empty if the node
    /// bootstraps a cluster alone, or reads the controllers from its data directory.
    pub initial_controllers: Vec<InitialController>,
    /// The peer addresses that the node queries to discover the quorum when it knows no controller.
    pub bootstrap_servers: Vec<PeerAddress>,
    /// The static settings from the configuration file, the environment and the command line.
    pub fixed: ConfigMap,
    /// The endpoints at which clients reach this node, one for each listener, with the ports that were actually
    /// bound.
    pub endpoints: Vec<Endpoint>,
    /// The address at which other nodes reach this node, with the port that was actually bound. `None` if the
    /// node accepts no peer connections.
    pub peer_address: Option<PeerAddress>,
    /// The maximum number of segment files that are open at once.
    pub open_files_max: usize,
    /// A hard limit on client connections that applies regardless of `max.connections`, so that connections
    /// cannot use up the file descriptors that logs need.
    pub connections_max: usize,
    /// The random bytes from which the node derives new cluster, directory and incarnation ids, and seeds its
    /// random generators. The simulator derives them from the seed of the run.
    pub seed: [u8; 32],
}

/// The environment that a node runs on: its disk, local key-value store, peer transport and control runtime.
pub struct Platform {
    pub disk: Arc<dyn Disk>,
    /// Opens the node's [`MetaStore`], which holds only data that can be rebuilt. The store is inside the data
    /// directory and is protected by that directory's lock.
    pub open_meta_store: OpenMetaStore,
    /// Opens the transport to the other nodes of the cluster.
    pub open_peers: OpenPeers,
    /// Rebinds the peer listener, before the transport opens, to the address that the cluster lists for this
    /// node. `None` if the listener must keep its address, for example because the configuration fixes its
    /// port.
    pub move_door: Option<MoveDoor>,
    /// The runtime for the quorum, heartbeats and registration. It is separate so that an append that blocks on
    /// the disk cannot get the node fenced. The simulator uses one runtime for everything.
    pub control: tokio::runtime::Handle,
}

/// Factories for a node's connections to systems outside its cluster. If a factory is `None`, the node rejects
/// the feature that needs it.
#[derive(Clone, Default)]
pub struct ExternalConnectors {
    /// Opens the object store that the settings name. If `None`, the node cannot use tiered storage.
    pub open_store: Option<crate::tiering::OpenStore>,
    /// Opens a connection to the source cluster of a mirror, which copies that cluster's topics. If `None`, the
    /// node cannot copy from other clusters.
    pub open_source: Option<crate::mirrors::OpenSource>,
    /// Opens a connection to the schema registry of a mirror's source cluster. If `None`, the node cannot copy
    /// schemas from other registries.
    pub open_registry: Option<crate::mirrors::OpenRegistry>,
}

impl fmt::Debug for ExternalConnectors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalConnectors").finish_non_exhaustive()
    }
}

/// A function that opens the [`MetaStore`], the store for rebuildable data, in the given data directory.
pub type OpenMetaStore = Box<dyn FnOnce(&Path) -> Result<Arc<dyn MetaStore>, MetaStoreError> + Send>;

impl fmt::Debug for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Platform").field("disk", &self.disk).finish_non_exhaustive()
    }
}

/// An error that prevents a node from starting.
#[derive(Debug)]
pub enum StartError {
    /// The data directory cannot be used.
    DataDir(DataDirError),
    /// The metadata log cannot be used.
    Metadata(MetadataError),
    /// The log directories cannot be listed.
    Logs(LogError),
    /// The [`MetaStore`], which holds rebuildable data, can be neither opened nor replaced.
    MetaStore(MetaStoreError),
    /// The node's configured roles or controllers conflict with the quorum state in its data directory, or give
    /// it no way to find a controller.
    Roles(String),
    /// The node cannot bind the peer address at which the other nodes expect it.
    Listener(String),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DataDir(error) => error.fmt(f),
            Self::Metadata(error) => error.fmt(f),
            Self::Logs(error) => error.fmt(f),
            Self::MetaStore(error) => error.fmt(f),
            Self::Roles(reason) | Self::Listener(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for StartError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::DataDir(error) => Some(error),
            Self::Metadata(error) => Some(error),
            Self::Logs(error) => Some(error),
            Self::MetaStore(error) => Some(error),
            Self::Roles(_) | Self::Listener(_) => None,
        }
    }
}

impl From<DataDirError> for StartError {
    fn from(error: DataDirError) -> Self {
        Self::DataDir(error)
    }
}

impl From<MetadataError> for StartError {
    fn from(error: MetadataError) -> Self {
        Self::Metadata(error)
    }
}

impl From<LogError> for StartError {
    fn from(error: LogError) -> Self {
        Self::Logs(error)
    }
}
