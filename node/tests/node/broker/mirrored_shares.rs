//! A share group's start offsets follow the mirror's source until the group consumes the topic on the target.

use super::client::Client;
use super::dead_letters::highwater;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::share_groups::{ACCEPT, Member};
use crate::retry::Retry;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::*;
use serde_json::{Value, json};

async fn set_start(client: &Client, group: &str, start_offset: i64) {
    let partition = AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() };
    let topic =
        AlterShareGroupOffsetsRequestTopic { topic_name: "orders".to_owned(), partitions: vec![partition] };
    let request = AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics: vec![topic] };
    let find = FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() };
    client.connection.send(&find).await.expect("a response");
    wait_until("the source accepts the offset", async || {
        client.connection.send(&request).await.expect("a response").error_code == ErrorCode::None
    })
    .await;
}

async fn start_of(client: &Client, group: &str) -> Option<i64> {
    let group = DescribeShareGroupOffsetsRequestGroup {
        group_id: group.to_owned(),
        topics: None,
        ..Default::default()
    };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
    let response = client.connection.send(&request).await.expect("a response");
    Some(response.groups.first()?.topics.first()?.partitions.first()?.start_offset)
}

async fn wait_until(description: &str, condition: impl AsyncFn() -> bool) {
    Retry::within(TEST_TIMEOUT).interval_ms(20).until_async(description, async || condition().await).await;
}

fn run(broker: &Broker, line: &str) -> String {
    let (code, output) = highwater(broker, &Vec::from_iter(line.split(' ')));
    assert_eq!(code, Some(0), "{line}: {output}");
    output
}

/// Returns the number of records in the share state topic.
async fn state_records(client: &Client) -> usize {
    client.read_all("__share_group_state", 0).await.len()
}

#[tokio::test]
async fn a_share_group_follows_the_source_until_it_consumes_the_topic() {
    let source = Serve::ephemeral().start();
    let source_client = Client::connect(source.address()).await;
    source_client.create_topic("orders", 1, &[]).await;
    for _ in 0..10 {
        source_client.append("orders", 0, &[b"order"]).await.expect("the write succeeds");
    }
    set_start(&source_client, "moves", 2).await;
    set_start(&source_client, "stays", 1).await;

    let dir = tempfile::tempdir().expect("a directory");
    let serve = Serve::at(dir.path()).set("share.coordinator.state.topic.num.partitions=1");
    let target = serve.start();
    let target_client = Client::connect(target.address()).await;
    run(&target, &format!("mirror create old --from {} --interval 100ms", source.address()));
    wait_until("the offset is copied", async || start_of(&target_client, "moves").await == Some(2)).await;
    set_start(&source_client, "moves", 4).await;
    wait_until("the offset follows", async || start_of(&target_client, "moves").await == Some(4)).await;

    let mut member = Member::join(&target, "moves", "ann", "orders").await;
    let acquired = loop {
        if let Some(first) = member.acquire(1).await.first() {
            break *first;
        }
    };
    assert_eq!(acquired, (4, 4, 1));
    assert_eq!(member.acknowledge(4, 4, ACCEPT).await, ErrorCode::None);
    let leave = ShareGroupHeartbeatRequest {
        group_id: "moves".to_owned(),
        member_id: "ann".to_owned(),
        member_epoch: -1,
        ..Default::default()
    };
    assert_eq!(target_client.connection.send(&leave).await.expect("a response").error_code, ErrorCode::None);
    wait_until("the group's start offset advances", async || {
        start_of(&target_client, "moves").await == Some(5)
    })
    .await;
    wait_until("the other group is copied", async || start_of(&target_client, "stays").await == Some(1))
        .await;
    let records = state_records(&target_client).await;

    // A new controller sends all offsets again.
    target.stop_cleanly();
    set_start(&source_client, "moves", 9).await;
    let target = serve.start();
    let target_client = Client::connect(target.address()).await;
    super::quorum::wait_for_output(&target, &["mirror", "status", "old", "--json"], |output| {
        let status: Value = serde_json::from_str(output).expect("JSON");
        let status = &status["mirrors"][0];
        (&status["moved_groups"], &status["copied_groups"]) == (&json!(["moves"]), &json!(["stays"]))
    });
    assert_eq!(start_of(&target_client, "moves").await, Some(5));
    assert_eq!(state_records(&target_client).await, records, "unchanged offsets are not rewritten");
    set_start(&source_client, "stays", 7).await;
    wait_until("the other group still follows", async || start_of(&target_client, "stays").await == Some(7))
        .await;

    run(&target, "group delete-offsets moves --topic orders");
    for start in [9, 10] {
        set_start(&source_client, "moves", start).await;
        wait_until("the group follows again", async || {
            start_of(&target_client, "moves").await == Some(start)
        })
        .await;
    }
}
