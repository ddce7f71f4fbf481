//! Groups that the broker assigns, as an operator sees them.

use super::client::{Client, accept, patiently};
use super::harness::{Broker, Serve};
use highwater_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, FindCoordinatorRequest,
};
use std::path::Path;

/// A broker that was killed and started again. The only member of `billing` has both partitions of `rides`, and is silent.
async fn restarted_under_a_member(dir: &Path) -> (Broker, Client) {
    let broker = Serve::at(dir).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("rides", 2, &[]).await;
    let find = FindCoordinatorRequest { coordinator_keys: vec!["billing".into()], ..Default::default() };
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "billing".into(),
        member_id: "6v7lAtSCRbyrEIUHXkHfQ".into(),
        rebalance_timeout_ms: 45_000,
        subscribed_topic_names: Some(vec!["rides".into()]),
        server_assignor: Some("range".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    patiently("to join", || async {
        accept(client.connection.send(&find).await?.coordinators[0].error_code)?;
        accept(client.connection.send(&join).await?.error_code)
    })
    .await;
    broker.kill();
    let broker = Serve::at(dir).start();
    let client = Client::connect(broker.address()).await;
    (broker, client)
}

#[tokio::test]
async fn a_new_coordinator_tells_clients_who_has_which_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let (_broker, client) = restarted_under_a_member(dir.path()).await;
    let request = ConsumerGroupDescribeRequest { group_ids: vec!["billing".into()], ..Default::default() };
    let group = patiently("a description", || async {
        let group = client.connection.send(&request).await?.groups.remove(0);
        accept(group.error_code).map(|()| group)
    })
    .await;
    let topics = &group.members[0].assignment.topic_partitions;
    let held: Vec<_> = topics.iter().map(|topic| (&*topic.topic_name, &*topic.partitions)).collect();
    assert_eq!(held, [("rides", &[0, 1][..])]);
    assert_eq!(group.assignor_name, "range");
}

#[tokio::test]
async fn a_new_coordinator_tells_operators_who_has_which_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, _client) = restarted_under_a_member(dir.path()).await;
    let said = broker.command("group describe billing --json");
    let described: serde_json::Value = serde_json::from_str(&said).expect(&said);
    assert_eq!(described["groups"][0]["members"][0]["partitions"], 2, "{said}");
}
