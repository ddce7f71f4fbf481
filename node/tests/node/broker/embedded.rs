//! A program that runs a broker in its own process. `docs/stability.md` links to it as an example.

use highwater::broker::Broker;
use highwater::disk::RealDisk;
use highwater::meta_store::SledMeta;
use highwater::node::{NodeSetup, Platform};
use highwater::sendfile::SendfileListen;
use highwater_client::{Cluster, ClusterOptions, TcpDial};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Endpoint;
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_broker_serves_a_client_and_stops() -> Result<(), Box<dyn Error>> {
    let data_dir = tempfile::tempdir()?;
    let listener = TcpListen::bind("127.0.0.1:0".parse()?, SocketOptions::default()).await?;
    let address = listener.local_addr()?;
    let endpoint =
        Endpoint { listener: "PLAINTEXT".to_owned(), host: address.ip().to_string(), port: address.port() };
    let setup = NodeSetup {
        node_id: BrokerId(5),
        roles: Default::default(),
        data_dir: data_dir.path().to_owned(),
        cluster_id: None,
        initial_controllers: Vec::new(),
        bootstrap_servers: Vec::new(),
        fixed: Default::default(),
        endpoints: vec![endpoint],
        peer_address: None,
        open_files_max: 64,
        connections_max: 64,
        seed: [7; 32],
    };
    let platform = Platform {
        disk: Arc::new(RealDisk),
        open_meta_store: Box::new(|dir| Ok(Arc::new(SledMeta::open(&dir.join("meta"))?))),
        open_peers: highwater::peers::alone(),
        move_door: None,
        control: tokio::runtime::Handle::current(),
    };
    let broker = Broker::start(setup, platform, vec![("PLAINTEXT".to_owned(), SendfileListen(listener))])?;

    let cluster = Cluster::new(TcpDial::default(), &address.to_string(), ClusterOptions::default())?;
    while cluster.refresh(Some(&[])).await?.brokers.is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    broker.shutdown().await?;
    assert_eq!(Vec::from_iter(cluster.brokers().keys().map(|id| id.0)), [5]);
    Ok(())
}
