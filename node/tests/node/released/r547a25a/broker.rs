//! The types and signatures with which a program starts a broker.

use highwater::background::Workers;
use highwater::broker::Broker;
use highwater::clock::{Clock, FastForward};
use highwater::config::Roles;
use highwater::controller::{InitialController, MetadataError};
use highwater::disk::Disk;
use highwater::log::{DataDirError, LogError};
use highwater::meta_store::MetaStoreError;
use highwater::node::{Node, NodeSetup, OpenMetaStore, Platform, StartError};
use highwater::peers::{MoveDoor, OpenPeers};
use highwater_broker::runtime::Runtime;
use highwater_client::Dial;
use highwater_core::config::ConfigMap;
use highwater_core::ids::{BrokerId, DirectoryId};
use highwater_core::metadata::Endpoint;
use highwater_core::transport::PeerAddress;
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

has_traits!(Broker: std::fmt::Debug + Send + Sync);

fn broker_start<L: Listen>(
    config: NodeSetup,
    platform: Platform,
    listeners: Vec<(String, L)>,
) -> Result<Broker, StartError> {
    Broker::start(config, platform, listeners)
}

fn broker_start_on<L: Listen>(
    runtime: Runtime,
    config: NodeSetup,
    platform: Platform,
    listeners: Vec<(String, L)>,
) -> Result<Broker, StartError> {
    Broker::start_on(runtime, config, platform, listeners)
}

fn broker_also_serve<L: Listen>(it: &mut Broker, name: &str, listener: L) {
    Broker::also_serve(it, name, listener);
}

const fn broker_node(it: &Broker) -> &Arc<Node> {
    Broker::node(it)
}

async fn broker_shutdown(it: Broker) -> Result<(), LogError> {
    Broker::shutdown(it).await
}

has_traits!(Node: std::fmt::Debug + Send + Sync);

const fn node_id(it: &Node) -> BrokerId {
    Node::id(it)
}

const fn node_roles(it: &Node) -> Roles {
    Node::roles(it)
}

fn node_halt_reason(it: &Node) -> Option<String> {
    Node::halt_reason(it)
}

async fn node_halted(it: &Node) -> String {
    Node::halted(it).await
}

has_traits!(NodeSetup: Clone + std::fmt::Debug + Send + Sync);

fn node_setup_shape(it: NodeSetup) {
    let NodeSetup {
        node_id,
        roles,
        data_dir,
        cluster_id,
        initial_controllers,
        bootstrap_servers,
        fixed,
        endpoints,
        peer_address,
        open_files_max,
        connections_max,
        seed,
    } = it;
    let _: BrokerId = node_id;
    let _: Roles = roles;
    let _: PathBuf = data_dir;
    let _: Option<String> = cluster_id;
    let _: Vec<InitialController> = initial_controllers;
    let _: Vec<PeerAddress> = bootstrap_servers;
    let _: ConfigMap = fixed;
    let _: Vec<Endpoint> = endpoints;
    let _: Option<PeerAddress> = peer_address;
    let _: usize = open_files_max;
    let _: usize = connections_max;
    let _: [u8; 32] = seed;
}

has_traits!(Platform: std::fmt::Debug + Send);

fn platform_shape(it: Platform) {
    let Platform { disk, open_meta_store, open_peers, move_door, control } = it;
    let _: Arc<dyn Disk> = disk;
    let _: OpenMetaStore = open_meta_store;
    let _: OpenPeers = open_peers;
    let _: Option<MoveDoor> = move_door;
    let _: tokio::runtime::Handle = control;
}

has_traits!(StartError: std::error::Error + Send + Sync);

fn start_error_shape(it: StartError) {
    match it {
        StartError::DataDir(a) => drop::<DataDirError>(a),
        StartError::Metadata(a) => drop::<MetadataError>(a),
        StartError::Logs(a) => drop::<LogError>(a),
        StartError::MetaStore(a) => drop::<MetaStoreError>(a),
        StartError::Roles(a) => drop::<String>(a),
        StartError::Listener(a) => drop::<String>(a),
    }
}

has_traits!(Roles: Copy + std::fmt::Debug + Eq + Default + std::fmt::Display + Send + Sync);

fn roles_shape(it: Roles) {
    let Roles { broker, controller } = it;
    let _: bool = broker;
    let _: bool = controller;
}

has_traits!(InitialController: Clone + std::fmt::Debug + Eq + std::fmt::Display + Send + Sync);

fn initial_controller_shape(it: InitialController) {
    let InitialController { id, host, port, directory_id } = it;
    let _: BrokerId = id;
    let _: String = host;
    let _: u16 = port;
    let _: Option<DirectoryId> = directory_id;
}

has_traits!(Runtime: Clone + std::fmt::Debug + Send + Sync);

fn runtime_shape(it: Runtime) {
    let Runtime { clock, workers } = it;
    let _: Clock = clock;
    let _: Workers = workers;
}

fn runtime_real() -> Runtime {
    Runtime::real()
}

has_traits!(FastForward: Clone + std::fmt::Debug + Default + Send + Sync);

fn fast_forward_clock(it: &FastForward) -> Clock {
    FastForward::clock(it)
}

fn fast_forward_advance(it: &FastForward, by: Duration) {
    FastForward::advance(it, by);
}

has_traits!(Workers: Copy + std::fmt::Debug + Eq + Send + Sync);

fn workers_shape(it: Workers) {
    match it {
        Workers::Threads | Workers::Tasks => {}
    }
}

fn alone() -> OpenPeers {
    highwater::peers::alone()
}

fn over<D: Dial, L: Listen>(dial: D, listener: L) -> OpenPeers {
    highwater::peers::over(dial, listener)
}

has_traits!(MetaStoreError: Clone + Eq + std::error::Error + Send + Sync);

fn meta_store_error_shape(it: MetaStoreError) {
    let MetaStoreError(inner) = it;
    let _: String = inner;
}

has_traits!(Endpoint: Clone + std::fmt::Debug + Eq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn endpoint_shape(it: Endpoint) {
    let Endpoint { listener, host, port } = it;
    let _: String = listener;
    let _: String = host;
    let _: u16 = port;
}

has_traits!(PeerAddress: Clone + std::fmt::Debug + Ord + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Display + Send + Sync);

fn peer_address_shape(it: PeerAddress) {
    let PeerAddress { host, port } = it;
    let _: String = host;
    let _: u16 = port;
}

has_traits!(SocketOptions: Copy + std::fmt::Debug + Eq + Default + Send + Sync);

fn socket_options_shape(it: SocketOptions) {
    let SocketOptions { nodelay, send_buffer_bytes, receive_buffer_bytes } = it;
    let _: bool = nodelay;
    let _: Option<usize> = send_buffer_bytes;
    let _: Option<usize> = receive_buffer_bytes;
}

has_traits!(TcpListen: std::fmt::Debug + Send + Sync);

async fn tcp_listen_bind(addr: SocketAddr, options: SocketOptions) -> io::Result<TcpListen> {
    TcpListen::bind(addr, options).await
}

async fn tcp_listen_bind_all(port: u16, options: SocketOptions) -> io::Result<TcpListen> {
    TcpListen::bind_all(port, options).await
}

fn tcp_listen_new(listener: TcpListener, options: SocketOptions) -> TcpListen {
    TcpListen::new(listener, options)
}
