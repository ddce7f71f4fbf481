//! The first phase of node startup: opens the data directory and the metadata log, validates the node's roles
//! against the quorum, and bootstraps a new cluster if needed.
//!
//! A node bootstraps a cluster on its own only if its data directory is empty and its configuration names no
//! other node. The registration and quorum modules decide whether an existing cluster admits a node.

use crate::controller::{ControllerSetup, InitialController, MetadataError, StartingController};
use crate::partition::checkpoints::Checkpoints;
use crate::peers::{KnownAddresses, MoveDoor, OpenPeers, Peers};
use crate::registration::{MembershipSetup, is_only_broker, persist_broker_epoch, session_limits};
use crate::runtime::background::Workers;
use crate::runtime::clock::Clock;
use crate::start::setup::{NodeSetup, Platform, StartError};
use crate::storage::disk::Disk;
use crate::storage::disk::SpareBytes;
use crate::storage::log::{DataDir, DataDirConfig, DataDirError, LogContext, read_owner};
use highwater_core::config::{BrokerConfig, ConfigLayers, ConfigMap};
use highwater_core::ids::{BrokerEpoch, DirectoryId, TopicId};
use highwater_core::metadata::peer::RegisterBroker;
use highwater_core::metadata::{
    BrokerRegistrationAttempt, Controller, DirectoryAge, Endpoint, FeatureRange, HAS_STORE, UNCLEAN_START,
    announce_directory_generation, announce_settings, announce_topic_defaults,
};
use highwater_core::registration::{self, LifecycleConfig};
use highwater_core::security::Authorizer;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Now;
use highwater_core::transport::{LocalPeer, PEER_LISTENER, PeerAddress, PeerIdentity};
use std::sync::Arc;
use std::time::Duration;

/// The settings that can define the peer address that this node advertises to other nodes.
const ADVERTISING_SETTINGS: [&str; 2] = ["highwater.peer.advertised.listener", "controller.listener.names"];

/// The resources that are opened before a `Node` is assembled. A failure to open any of them aborts the start.
pub(crate) struct StartupResources {
    pub(crate) config: NodeSetup,
    pub(crate) clock: Clock,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) starting_controller: StartingController,
    pub(crate) initial_registration: MembershipSetup,
    pub(crate) peers: Arc<Peers>,
    /// Whether this node knows no voter of the quorum, so that it must discover the controllers.
    pub(crate) has_no_known_controller: bool,
    /// The topics that the previous process did not sync, as far as the local metadata show.
    pub(crate) previously_non_durable: SortedSet<TopicId>,
    pub(crate) seed: u64,
}

impl StartupResources {
    /// Opens the data directory, the metadata log and the peer transport, and validates the node's roles. If
    /// this node is the only voter, also bootstraps the cluster unless it exists already.
    pub(crate) fn open(
        mut config: NodeSetup,
        platform: Platform,
        clock: Clock,
        workers: Workers,
    ) -> Result<Self, StartError> {
        let now = clock.now();
        check_new_data_dir(&config, &*platform.disk)?;
        let data_dir = open_data_dir(&config, &platform.disk, &static_broker_config(&config.fixed), workers)?;
        super::refusal::check(&*platform.disk, data_dir.path())?;
        let has_named_controllers = !config.initial_controllers.is_empty();
        if !has_named_controllers {
            config.initial_controllers = stored_initial_controllers(&data_dir)?;
        }
        let store = (platform.open_meta_store)(data_dir.path()).map_err(StartError::MetaStore)?;
        let seed = u64::from_le_bytes(config.seed[..8].try_into().expect("eight bytes"));
        let mut starting_controller = StartingController::open(&ControllerSetup {
            node_id: config.node_id,
            data_dir: &data_dir,
            initial_controllers: &config.initial_controllers,
            has_bootstrap_servers: !config.bootstrap_servers.is_empty(),
            peer_endpoints: peer_endpoint(&config).into_iter().collect(),
            config: crate::partition::settings::quorum_config(&config.fixed),
            snapshots: crate::controller::snapshot_config(&config.fixed),
            seed,
            now,
        })
        .map_err(|error| error.with_advice(data_dir.path()))?;
        check_roles(&config, &starting_controller)?;
        if has_named_controllers {
            check_named_controllers(&config, &data_dir, &starting_controller)?;
            warn_if_controllers_ignored(&config, &starting_controller);
        }
        let has_no_known_controller = starting_controller.has_no_known_voters();
        if has_no_known_controller && config.bootstrap_servers.is_empty() {
            tracing::warn!(
                "no controller of the cluster is known: name them with --initial-controllers; the node waits for one to call"
            );
        }
        bind_listed_peer_address(&mut config, &starting_controller, platform.move_door)?;
        let dedicated_endpoint = if config.roles.broker { None } else { peer_endpoint(&config) };
        starting_controller.configure_voters(&config.fixed, dedicated_endpoint);
        let mut former_address = None;
        if !is_only_node(&config, &starting_controller) {
            clock.peer_clocks().await_peers();
            former_address = former_peer_address(&config, &data_dir, &starting_controller);
        }
        let previously_non_durable = starting_controller.image().non_durable_topics(config.node_id);
        let initial_registration = prepare_registration(&config, &data_dir, &mut starting_controller, now)?;
        let peers = open_peers(
            &config,
            &data_dir,
            &starting_controller,
            platform.open_peers,
            &platform.control,
            &clock,
            seed,
        );
        if let Some(address) = former_address {
            peers.transport().probe_former_address(address);
        }
        let (data_dir, checkpoints) = (Arc::new(data_dir), Checkpoints::new(store));
        Ok(Self {
            config,
            clock,
            data_dir,
            checkpoints,
            starting_controller,
            initial_registration,
            peers,
            has_no_known_controller,
            previously_non_durable,
            seed,
        })
    }
}

/// Opens the data directory, and creates it if it is missing.
fn open_data_dir(
    config: &NodeSetup,
    disk: &Arc<dyn Disk>,
    broker: &BrokerConfig,
    workers: Workers,
) -> Result<DataDir, DataDirError> {
    let context = LogContext { workers, ..LogContext::new(disk.clone(), config.open_files_max) };
    // A node without the controller role cannot vote, so it never bootstraps a cluster.
    let should_bootstrap = has_no_quorum_config(config) && config.roles.controller;
    DataDir::open(
        context,
        &DataDirConfig {
            path: config.data_dir.clone(),
            node_id: config.node_id,
            cluster_id: config.cluster_id.clone(),
            cluster_id_if_new: should_bootstrap.then(|| new_cluster_id(&config.seed)),
            directory_id_if_new: new_directory_id(&config.seed),
            initial_controllers_if_new: (!should_bootstrap)
                .then(|| InitialController::join(&config.initial_controllers)),
            available_bytes_min: u64::try_from(broker.disk_free_bytes_min).unwrap_or(0),
            spare_bytes: SpareBytes::from_config(broker),
        },
    )
}

/// Returns whether the configuration has neither initial controllers nor quorum bootstrap servers.
const fn has_no_quorum_config(config: &NodeSetup) -> bool {
    config.initial_controllers.is_empty() && config.bootstrap_servers.is_empty()
}

/// Fails if the data directory is new, the node lacks the controller role, and no controllers are configured.
/// The node could never start on such a directory, so it must not be created.
fn check_new_data_dir(config: &NodeSetup, disk: &dyn Disk) -> Result<(), StartError> {
    let has_no_known_controller = has_no_quorum_config(config) && !config.roles.controller;
    if has_no_known_controller && read_owner(disk, &config.data_dir)?.is_none() {
        return Err(no_controllers_error(config));
    }
    Ok(())
}

fn no_controllers_error(config: &NodeSetup) -> StartError {
    StartError::Roles(format!(
        "process.roles={} needs the controllers of a cluster: name them with --initial-controllers, or say where \
         they are with controller.quorum.bootstrap.servers",
        config.roles
    ))
}

/// Returns the initial controllers that were stored in `meta.properties` when the data directory was created.
fn stored_initial_controllers(data_dir: &DataDir) -> Result<Vec<InitialController>, DataDirError> {
    let stored = data_dir.initial_controllers().unwrap_or_default();
    InitialController::split(stored).map_err(|error| DataDirError::Foreign {
        path: data_dir.path().to_owned(),
        cause: format!("of the controllers in its meta.properties, {error}"),
    })
}

/// Fails if this node is configured as one of several initial controllers, but bootstrapped its own
/// single-broker cluster in an earlier start without that setting. The node would look healthy, and accept
/// records that were meant for the other cluster.
///
/// The check passes if the metadata lists former voters that wait to rejoin the quorum. This node is then the
/// only voter because the others were lost.
fn check_named_controllers(
    config: &NodeSetup,
    data_dir: &DataDir,
    starting_controller: &StartingController,
) -> Result<(), StartError> {
    let (image, local_id) = (starting_controller.image(), config.node_id);
    let has_bootstrapped_alone = data_dir.initial_controllers().is_none()
        && starting_controller.is_leading()
        && is_only_broker(image, local_id);
    let is_named_with_others = config.initial_controllers.len() > 1
        && config.initial_controllers.iter().any(|controller| controller.id == local_id);
    let is_quorum_survivor = image.pending_voters().next().is_some();
    if !has_bootstrapped_alone || !is_named_with_others || is_quorum_survivor {
        return Ok(());
    }
    Err(StartError::Roles(format!(
        "--initial-controllers names other nodes, but the data directory {} has founded a cluster of its own. To join \
         the others, start with an empty directory. To keep this cluster, start without --initial-controllers, and \
         let new nodes name only this one",
        config.data_dir.display()
    )))
}

/// Logs a warning if `--initial-controllers` names only other nodes, but the data directory already belongs to
/// a cluster whose only controller is this node. The option then has no effect.
///
/// Logs nothing if the metadata lists former voters that wait to rejoin the quorum. This node is then the only
/// voter because the others were lost.
fn warn_if_controllers_ignored(config: &NodeSetup, starting_controller: &StartingController) {
    let is_self_named = config.initial_controllers.iter().any(|controller| controller.id == config.node_id);
    // The survivor of a lost quorum is still configured with the lost voters, and its directory is the only
    // remaining copy.
    let is_quorum_survivor = starting_controller.image().pending_voters().next().is_some();
    let wants_to_join = starting_controller.is_leading() && !is_self_named && !is_quorum_survivor;
    if wants_to_join && let Some(cluster_id) = starting_controller.image().cluster_id() {
        tracing::warn!(
            "the data directory {} belongs to cluster {cluster_id}, whose only controller is this node: --initial-controllers \
             has no effect. To join the cluster of those that it names, start with an empty directory",
            config.data_dir.display()
        );
    }
}

/// Fails if a node without the controller role is a voter according to its data directory, or has no way to
/// find a controller.
fn check_roles(config: &NodeSetup, starting_controller: &StartingController) -> Result<(), StartError> {
    if config.roles.controller {
        return Ok(());
    }
    let id = config.node_id;
    if starting_controller.is_leading() {
        return Err(StartError::Roles(format!(
            "process.roles={} does not let node {id} vote, but it is one of the controllers that do, and the only one: \
             add the role controller. Once another node votes, `highwater cluster remove-voter {id}` can take its vote",
            config.roles
        )));
    }
    if starting_controller.is_voter() {
        return Err(StartError::Roles(format!(
            "process.roles={} does not let node {id} vote, but it is one of the controllers that do: remove its vote \
             first (`highwater cluster remove-voter {id}`), or add the role controller",
            config.roles
        )));
    }
    let has_no_known_controller =
        starting_controller.has_no_known_voters() && config.bootstrap_servers.is_empty();
    if has_no_known_controller { Err(no_controllers_error(config)) } else { Ok(()) }
}

/// Derives the id of a newly bootstrapped cluster from the node's random seed.
pub(crate) fn new_cluster_id(seed: &[u8; 32]) -> String {
    let mut id = [0; 16];
    id.copy_from_slice(&seed[16..]);
    highwater_core::ids::TopicId(avoid_leading_dash(id)).to_string()
}

/// Clears the top bit of `id`, so that its base64 text never starts with '-' (digit 62), which a command line
/// would parse as a flag.
pub const fn avoid_leading_dash(mut id: [u8; 16]) -> [u8; 16] {
    id[0] &= 0x7f;
    id
}

/// Returns the endpoint at which other nodes reach this node, or `None` if it has no peer address.
fn peer_endpoint(config: &NodeSetup) -> Option<Endpoint> {
    let PeerAddress { host, port } = config.peer_address.clone()?;
    Some(Endpoint { listener: PEER_LISTENER.to_owned(), host, port })
}

/// Rebinds the peer listener to the address that the initial controllers or the metadata list for this node,
/// unless the configuration fixes the address. Other nodes connect to the listed address, even after all nodes
/// restart. Fails only if the address from the initial controllers cannot be bound and the metadata lists none.
fn bind_listed_peer_address(
    config: &mut NodeSetup,
    starting_controller: &StartingController,
    rebind_listener: Option<MoveDoor>,
) -> Result<(), StartError> {
    let local_controller =
        config.initial_controllers.iter().find(|controller| controller.id == config.node_id);
    let named_address = local_controller.map(InitialController::address);
    let Some(mut rebind_listener) = rebind_listener else {
        // The listen address is configured. Unless an advertised address is configured too, advertise the name
        // that the other nodes already know.
        let is_advertised = ADVERTISING_SETTINGS.iter().any(|name| config.fixed.contains_key(*name));
        let port = config.peer_address.as_ref().map(|address| address.port);
        if let Some(named_address) =
            named_address.filter(|named_address| !is_advertised && Some(named_address.port) == port)
        {
            config.peer_address = Some(named_address);
        }
        return Ok(());
    };
    let listed = starting_controller.recorded_peer_address();
    let mut first_failure = None;
    for address in named_address.iter().chain(&listed) {
        match rebind_listener(address) {
            Ok(()) => {
                config.peer_address = Some(address.clone());
                return Ok(());
            }
            Err(error) => first_failure = first_failure.or(Some((address, error))),
        }
    }
    let Some((address, error)) = first_failure else { return Ok(()) };
    let id = config.node_id;
    let reason = format!("the others look for node {id} at {address}, where it cannot listen: {error}");
    if listed.is_none() {
        return Err(StartError::Listener(format!(
            "{reason}; say where it listens with --peer-listen HOST:PORT"
        )));
    }
    if !starting_controller.is_leading() {
        tracing::warn!(
            "{reason}; it announces its current address instead; set a fixed one with --peer-listen HOST:PORT"
        );
    }
    Ok(())
}

/// Derives the id of a newly created data directory from the node's random seed.
fn new_directory_id(seed: &[u8; 32]) -> DirectoryId {
    let mut id = [0; 16];
    for (index, byte) in id.iter_mut().enumerate() {
        *byte = seed[index].rotate_left(3) ^ seed[31 - index] ^ 0x5a;
    }
    DirectoryId(id)
}

/// Opens the transport to the other nodes of the cluster.
fn open_peers(
    config: &NodeSetup,
    data_dir: &DataDir,
    starting_controller: &StartingController,
    open: OpenPeers,
    control: &tokio::runtime::Handle,
    clock: &Clock,
    random: u64,
) -> Arc<Peers> {
    let incarnation = incarnation(config, data_dir);
    let replica = starting_controller.replica_key();
    let identity = PeerIdentity { id: replica.id, incarnation, directory_id: replica.directory_id.0 };
    let address = config.peer_address.clone();
    let local = LocalPeer { identity, cluster_id: data_dir.cluster_id(), address };
    let known = KnownAddresses {
        configured: config.initial_controllers.iter().map(|named| (named.id, named.address())).collect(),
        recorded: starting_controller.recorded_peer_addresses().collect(),
        of_voters: starting_controller.voter_addresses().collect(),
        bootstrap_servers: config.bootstrap_servers.clone(),
        ..KnownAddresses::default()
    };
    let bulk = tokio::runtime::Handle::current();
    Peers::open_with_addresses(open, local, control.clone(), bulk, clock.steady(), random, known)
}

/// Returns the address at which the cluster knows this data directory, if the node now has another one. If the
/// directory is a copy, its original may still run there.
fn former_peer_address(
    config: &NodeSetup,
    data_dir: &DataDir,
    starting_controller: &StartingController,
) -> Option<PeerAddress> {
    data_dir.cluster_id()?;
    // A copy of a running node may not know that the record of its address is committed.
    let named = config.initial_controllers.iter().find(|controller| controller.id == config.node_id);
    let known = starting_controller.recorded_peer_address().or_else(|| named.map(InitialController::address));
    known.filter(|known| Some(known) != config.peer_address.as_ref())
}

/// Whether this node is the only voter, and no other broker is registered.
fn is_only_node(config: &NodeSetup, starting_controller: &StartingController) -> bool {
    starting_controller.is_leading() && is_only_broker(starting_controller.image(), config.node_id)
}

/// Resolves the broker configuration from the static settings alone, for use before a metadata image with
/// dynamic overrides exists.
fn static_broker_config(static_config: &ConfigMap) -> BrokerConfig {
    let empty = ConfigMap::new();
    BrokerConfig::resolve(&ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config })
}

/// Returns the heartbeat interval and the lease duration for this broker's registration.
pub fn lifecycle_config(broker: &BrokerConfig) -> LifecycleConfig {
    let limits = session_limits(broker);
    LifecycleConfig {
        heartbeat_interval: limits.heartbeat_interval.max(Duration::from_millis(1)),
        // The shortest time for which the controller keeps a session alive after it received a heartbeat.
        lease: limits.refused_session_timeout,
        election_wait: Duration::from_millis(broker.election_wait_ms.unsigned_abs().into()),
        ..LifecycleConfig::default()
    }
}

/// Returns the incarnation id of this process, built from the last known broker epoch and the random seed.
fn incarnation(config: &NodeSetup, data_dir: &DataDir) -> [u8; 16] {
    let [.., a, b, c, d, e, f, g, h] = config.seed;
    registration::incarnation(data_dir.last_run().known_epoch, [a, b, c, d, e, f, g, h])
}

/// Builds the initial state with which this process registers as a broker. If this node is the quorum's only
/// voter, this function also bootstraps the cluster unless it exists already. If the node is also the only
/// broker, the function registers it immediately, without a request to the controller.
fn prepare_registration(
    config: &NodeSetup,
    data_dir: &DataDir,
    starting_controller: &mut StartingController,
    now: Now,
) -> Result<MembershipSetup, MetadataError> {
    let rack = static_broker_config(&config.fixed).rack;
    let incarnation = incarnation(config, data_dir);
    let previous_epoch =
        starting_controller.image().broker(config.node_id).map(|registration| registration.epoch);
    // Other brokers may have records that this broker lost in a power loss. If any exist, even the only voter
    // registers in the normal way.
    let is_alone = is_only_node(config, starting_controller);
    let mut endpoints = config.endpoints.clone();
    endpoints.extend(peer_endpoint(config));
    let mut features =
        crate::start::features::supported(config.roles, Authorizer::from_config(&config.fixed).as_ref());
    features.extend(crate::start::features::anonymous_restrictions(&config.fixed, &config.endpoints));
    features.extend(crate::security::announce_authentication(&config.fixed, &config.endpoints));
    features.push(announce_topic_defaults(&config.fixed));
    features.extend(announce_settings(&config.fixed, config.roles.controller));
    if static_broker_config(&config.fixed).tiering.store.is_some() {
        features.push(FeatureRange { name: HAS_STORE.to_owned(), min: 0, max: 0 });
    }
    if !data_dir.last_run().was_clean {
        features.push(FeatureRange { name: UNCLEAN_START.to_owned(), min: 0, max: 0 });
        features.extend(data_dir.read_generation().map(announce_directory_generation));
    }
    starting_controller.set_directory_age(DirectoryAge::announced(incarnation, &features));
    let announced = RegisterBroker {
        directory_id: data_dir.directory_id().0,
        endpoints,
        rack,
        features,
        clean_shutdown_epoch: match is_alone {
            // A directory from a release without broker epochs records only whether the shutdown was clean.
            true => {
                data_dir.last_run().broker_epoch.or(previous_epoch).filter(|_| data_dir.last_run().was_clean)
            }
            // A process that crashed while its machine kept running has lost no data either.
            false => data_dir.last_run().broker_epoch,
        },
    };
    // A single node registers in the flush that its start needs anyway. Other nodes send a request to the
    // active controller.
    let registration =
        BrokerRegistrationAttempt { id: config.node_id, incarnation, request: announced.clone() };
    let epoch = match starting_controller.is_leading() {
        true => {
            bootstrap_cluster(config, data_dir, starting_controller, now, is_alone.then_some(&registration))?
        }
        false => None,
    };
    let is_broker = config.roles.broker;
    let config = lifecycle_config(&static_broker_config(&config.fixed));
    Ok(MembershipSetup {
        id: registration.id,
        incarnation,
        registration: announced,
        config,
        epoch,
        is_broker,
    })
}

/// Bootstraps the cluster's metadata unless it exists already. If `only_node` is set and has the broker role,
/// also registers that broker and returns its epoch.
fn bootstrap_cluster(
    config: &NodeSetup,
    data_dir: &DataDir,
    starting_controller: &mut StartingController,
    now: Now,
    only_node: Option<&BrokerRegistrationAttempt>,
) -> Result<Option<BrokerEpoch>, MetadataError> {
    let cluster_id = data_dir.cluster_id().unwrap_or_else(|| new_cluster_id(&config.seed));
    if starting_controller.image().cluster_id().is_none() {
        tracing::info!(
            cluster_id,
            "founded a new cluster, because no other node was named; if this node lost a disk that belonged to a cluster, \
             stop this node, empty its directory, and name the others with --initial-controllers"
        );
    }
    let features = crate::controller::features::FINALIZED;
    starting_controller.append(now, |controller| controller.plan_cluster(&cluster_id, features))?;
    if config.fixed.contains_key(highwater_core::security::first_users::SETTING) {
        starting_controller
            .append(now, |controller| crate::start::first_users::plan(controller, &config.fixed))?;
    }
    let epoch = match only_node {
        Some(registration) if config.roles.broker => {
            let plan_registration =
                |controller: &Controller| controller.plan_register_only_broker(registration);
            Some(starting_controller.append(now, plan_registration)?)
        }
        _ => None,
    };
    starting_controller.commit(data_dir, now)?;
    if let Some(epoch) = epoch {
        persist_broker_epoch(data_dir, epoch);
    }
    if data_dir.cluster_id().is_none() {
        data_dir.join_cluster(&cluster_id).map_err(MetadataError::DataDir)?;
    }
    Ok(epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_id_never_starts_with_a_dash() {
        for first in 0..=u8::MAX {
            let id = avoid_leading_dash([first; 16]);
            let text = highwater_core::ids::TopicId(id).to_string();
            assert!(!text.starts_with('-'), "{text}");
            assert_eq!(&id[1..], &[first; 15], "the other bytes are unchanged");
        }
    }
}
