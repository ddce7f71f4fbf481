//! What a node is started with, what it stands on, and why it does not start.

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

/// What a node is started with.
#[derive(Clone, Debug)]
pub struct NodeSetup {
    /// This broker's id.
    pub node_id: BrokerId,
    /// What it is to its cluster.
    pub roles: Roles,
    /// Where its data are.
    pub data_dir: PathBuf,
    /// The cluster's id if it is given, for a new directory to take and an old one to have.
    pub cluster_id: Option<String>,
    /// The controllers of the cluster that this node founds or joins (KIP-853); none if it founds one alone, or knows
    /// them from its directory.
    pub initial_controllers: Vec<InitialController>,
    /// Where it asks for the quorum if it knows nobody of it.
    pub bootstrap_servers: Vec<PeerAddress>,
    /// What file, environment and command line say.
    pub fixed: ConfigMap,
    /// How clients reach it, by listener, with the ports that were really bound.
    pub endpoints: Vec<Endpoint>,
    /// How other nodes reach it, with the port that was really bound; `None` if no node can.
    pub peer_address: Option<PeerAddress>,
    /// How many segment files may be open at once.
    pub open_files_max: usize,
    /// How many clients may be connected at once, whatever `max.connections` says: files that logs need are none of
    /// theirs.
    pub connections_max: usize,
    /// Randomness for ids and sessions; in the simulator it follows from the run's seed.
    pub seed: [u8; 32],
}

/// What a node stands on.
pub struct Platform {
    pub disk: Arc<dyn Disk>,
    /// Opens its store of what can be rebuilt, below the data directory and under its lock.
    pub open_meta_store: OpenMetaStore,
    /// Opens its door to other nodes.
    pub open_peers: OpenPeers,
    /// Has that door where the node is listed, before it is opened; none if its place was named.
    pub move_door: Option<MoveDoor>,
    /// Where quorum, heartbeats and registration run, so that an append that waits for the disk cannot fence the
    /// node; in the simulator the same runtime as all else.
    pub control: tokio::runtime::Handle,
}

/// The ways from a node to what lies outside of its cluster. A node without one refuses the feature.
#[derive(Clone, Default)]
pub struct Outside {
    /// Opens the object store that the settings name.
    pub open_store: Option<crate::tiering::OpenStore>,
    /// Opens the way to a mirror's source.
    pub open_source: Option<crate::mirrors::OpenSource>,
    /// Opens the way to the schema registry of a mirror's source.
    pub open_registry: Option<crate::mirrors::OpenRegistry>,
}

impl fmt::Debug for Outside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outside").finish_non_exhaustive()
    }
}

/// Opens the store of what can be rebuilt in a data directory.
pub type OpenMetaStore = Box<dyn FnOnce(&Path) -> Result<Arc<dyn MetaStore>, MetaStoreError> + Send>;

impl fmt::Debug for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Platform").field("disk", &self.disk).finish_non_exhaustive()
    }
}

/// Why a node does not start.
#[derive(Debug)]
pub enum StartError {
    /// Its data directory cannot be used.
    DataDir(DataDirError),
    /// Its metadata log cannot be used.
    Metadata(MetadataError),
    /// The log directories cannot be listed.
    Logs(LogError),
    /// The store of what can be rebuilt can neither be opened nor replaced.
    MetaStore(MetaStoreError),
    /// Its roles do not fit what its directory says of the quorum.
    Roles(String),
    /// It cannot listen where the other nodes look for it.
    Listener(String),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DataDir(error) => error.fmt(f),
            Self::Metadata(error) => error.fmt(f),
            Self::Logs(error) => error.fmt(f),
            Self::MetaStore(error) => error.fmt(f),
            Self::Roles(why) | Self::Listener(why) => f.write_str(why),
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
