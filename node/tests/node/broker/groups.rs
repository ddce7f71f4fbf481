//! Descriptions of consumer groups with server-side assignment.

use super::client::{Client, accept, with_retries};
use super::harness::{Broker, Serve};
use highwater_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, FindCoordinatorRequest,
};
use std::path::Path;

/// Kills and restarts a broker. The only member of `billing` owns both partitions of `rides`, and sends no
/// further heartbeats.
async fn restart_with_idle_member(dir: &Path) -> (Broker, Client) {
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
    with_retries("to join", || async {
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
async fn consumer_group_describe_returns_assignments_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (_broker, client) = restart_with_idle_member(dir.path()).await;
    let request = ConsumerGroupDescribeRequest { group_ids: vec!["billing".into()], ..Default::default() };
    let group = with_retries("a description", || async {
        let group = client.connection.send(&request).await?.groups.remove(0);
        accept(group.error_code).map(|()| group)
    })
    .await;
    let topics = &group.members[0].assignment.topic_partitions;
    let assigned: Vec<_> = topics.iter().map(|topic| (&*topic.topic_name, &*topic.partitions)).collect();
    assert_eq!(assigned, [("rides", &[0, 1][..])]);
    assert_eq!(group.assignor_name, "range");
}

#[tokio::test]
async fn the_group_describe_command_shows_assignments_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, _client) = restart_with_idle_member(dir.path()).await;
    let output = broker.command("group describe billing --json");
    let described: serde_json::Value = serde_json::from_str(&output).expect(&output);
    assert_eq!(described["groups"][0]["members"][0]["partitions"], 2, "{output}");
}
