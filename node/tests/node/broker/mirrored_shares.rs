//! The start offsets of a share group follow a mirror's source until the group consumes their topic here.

use super::client::Client;
use super::dead_letters::highwater;
use super::harness::{Broker, PATIENCE, Serve};
use super::sharing::{ACCEPT, Member};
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
    client.connection.send(&find).await.expect("an answer");
    until("the source takes the offset", async || {
        client.connection.send(&request).await.expect("an answer").error_code == ErrorCode::None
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
    let answer = client.connection.send(&request).await.expect("an answer");
    Some(answer.groups.first()?.topics.first()?.partitions.first()?.start_offset)
}

async fn until(what: &str, is_so: impl AsyncFn() -> bool) {
    Retry::within(PATIENCE).interval_ms(20).until_async(what, async || is_so().await).await;
}

fn run(broker: &Broker, line: &str) -> String {
    let (code, told) = highwater(broker, &Vec::from_iter(line.split(' ')));
    assert_eq!(code, Some(0), "{line}: {told}");
    told
}

/// How many records the topic with the groups' states has got.
async fn state_records(client: &Client) -> usize {
    client.read_all("__share_group_state", 0).await.len()
}

#[tokio::test]
async fn a_share_group_follows_the_source_until_it_consumes_the_topic() {
    let source = Serve::ephemeral().start();
    let there = Client::connect(source.address()).await;
    there.create_topic("orders", 1, &[]).await;
    for _ in 0..10 {
        there.append("orders", 0, &[b"order"]).await.expect("it is stored");
    }
    set_start(&there, "moves", 2).await;
    set_start(&there, "stays", 1).await;

    let dir = tempfile::tempdir().expect("a directory");
    let serve = Serve::at(dir.path()).set("share.coordinator.state.topic.num.partitions=1");
    let ours = serve.start();
    let here = Client::connect(ours.address()).await;
    run(&ours, &format!("mirror create old --from {} --interval 100ms", source.address()));
    until("the offset is copied", async || start_of(&here, "moves").await == Some(2)).await;
    set_start(&there, "moves", 4).await;
    until("the offset follows", async || start_of(&here, "moves").await == Some(4)).await;

    let mut member = Member::join(&ours, "moves", "ann", "orders").await;
    let taken = loop {
        if let Some(first) = member.take(1).await.first() {
            break *first;
        }
    };
    assert_eq!(taken, (4, 4, 1));
    assert_eq!(member.acknowledge(4, 4, ACCEPT).await, ErrorCode::None);
    let leave = ShareGroupHeartbeatRequest {
        group_id: "moves".to_owned(),
        member_id: "ann".to_owned(),
        member_epoch: -1,
        ..Default::default()
    };
    assert_eq!(here.connection.send(&leave).await.expect("an answer").error_code, ErrorCode::None);
    until("the group has gone on", async || start_of(&here, "moves").await == Some(5)).await;
    until("the other group is there", async || start_of(&here, "stays").await == Some(1)).await;
    let records = state_records(&here).await;

    // A new controller sends all offsets again.
    ours.stop_cleanly();
    set_start(&there, "moves", 9).await;
    let ours = serve.start();
    let here = Client::connect(ours.address()).await;
    super::quorum::until(&ours, &["mirror", "status", "old", "--json"], |output| {
        let status: Value = serde_json::from_str(output).expect("JSON");
        let status = &status["mirrors"][0];
        (&status["moved_groups"], &status["copied_groups"]) == (&json!(["moves"]), &json!(["stays"]))
    });
    assert_eq!(start_of(&here, "moves").await, Some(5));
    assert_eq!(state_records(&here).await, records, "what is unchanged is not written again");
    set_start(&there, "stays", 7).await;
    until("the other group still follows", async || start_of(&here, "stays").await == Some(7)).await;

    run(&ours, "group delete-offsets moves --topic orders");
    for start in [9, 10] {
        set_start(&there, "moves", start).await;
        until("the group follows again", async || start_of(&here, "moves").await == Some(start)).await;
    }
}
