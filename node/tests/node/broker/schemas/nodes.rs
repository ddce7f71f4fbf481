//! A registry on three nodes: every node serves requests, even after the leader fails.

use super::super::harness::Serve;
use super::*;
use crate::launcher::program;
use crate::ports::stable_addresses;
use highwater_protocol::messages::{MetadataRequest, MetadataRequestTopic};

async fn leader(broker: &Broker) -> usize {
    let connection =
        Connection::connect(&TcpDial::default(), "127.0.0.1", broker.address().port(), Default::default())
            .await
            .unwrap();
    let topic = MetadataRequestTopic { name: Some("__schemas".into()), ..Default::default() };
    let response =
        connection.send(&MetadataRequest { topics: Some(vec![topic]), ..Default::default() }).await.unwrap();
    assert!(response.topics[0].is_internal && response.topics[0].partitions[0].replica_nodes.len() == 3);
    usize::try_from(response.topics[0].partitions[0].leader_id).expect("the partition has a leader") - 1
}

#[tokio::test]
async fn every_node_serves_requests_and_id_lookups_need_no_leader() {
    let peers: [String; 3] = stable_addresses();
    let controllers = Vec::from_iter((1..).zip(&peers).map(|(id, peer)| format!("{id}@{peer}"))).join(",");
    let spawn = |(id, peer): (u8, &String)| {
        let flags =
            ["--node-id", &id.to_string(), "--peer-listen", peer, "--initial-controllers", &controllers];
        Serve::ephemeral().args(flags).args(["--schemas", "127.0.0.1:0"]).spawn()
    };
    let mut brokers = Vec::from_iter((1..).zip(&peers).map(spawn));
    brokers.iter_mut().for_each(Broker::wait_ready);
    let mut ports = Vec::from_iter(brokers.iter().map(Http::of));
    for port in &ports {
        assert_eq!(port.get("/subjects").await, (200, json!([])));
    }
    // A write acknowledged by one node is immediately visible on the next.
    for (index, port) in ports.iter().enumerate() {
        let id = port.register("s", index).await;
        assert_eq!(ports[(index + 1) % 3].get("/subjects/s/versions/latest").await.1["id"], id);
    }
    let concurrent_ids =
        futures_util::future::join_all((3..12).map(|fields| ports[fields % 3].register("s", fields))).await;
    for (fields, id) in (3..).zip(concurrent_ids) {
        assert_eq!(field_count(&ports[0].get(&format!("/schemas/ids/{id}")).await.1), fields);
    }

    let first = leader(&brokers[0]).await;
    ports.remove(first);
    brokers.remove(first).kill();
    assert_eq!(ports[0].register("s", 12).await, 13);
    assert_eq!(field_count(&ports[1].get("/schemas/ids/13").await.1), 12);

    let second = leader(&brokers[0]).await;
    let is_leader = |broker: &Broker| broker.ready_value("node_id") == Some(&(second + 1).to_string());
    let index = brokers.iter().position(is_leader).expect("the leader is running");
    let last = &ports[1 - index];
    assert_eq!(last.get("/schemas/ids/3").await.0, 200);
    brokers.remove(index).kill();
    assert_eq!(field_count(&last.get("/schemas/ids/3").await.1), 2);
}

#[tokio::test]
async fn a_test_cluster_keeps_its_address_when_a_node_dies() {
    let options = highwater_test::Options { nodes: 3, ..Default::default() };
    let cluster = highwater_test::Cluster::start_with(options).unwrap();
    let http = Http::at(cluster.schema_registry());
    assert_eq!(http.register("s", 1).await, 1);
    cluster.kill(1).unwrap();
    assert_eq!(http.register("s", 2).await, 2);
}

#[test]
fn highwater_test_passes_the_registry_address_to_its_command() {
    let mut test = program();
    let script = "echo $SCHEMA_REGISTRY_URL $SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO";
    let output =
        test.args(["test", "--tls", "--credentials", "ada:a", "--", "sh", "-c", script]).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.starts_with("https://127.0.0.1:") && stdout.ends_with(" ada:a\n"), "{output:?}");
}
