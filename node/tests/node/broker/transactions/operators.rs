//! `highwater txn`, and how group descriptions, metrics and the web UI report transactions.

use super::{OK, TOPIC, Writer, read_committed, start, wait_until};
use highwater_protocol::ErrorCode::{
    self, InvalidProducerEpoch, InvalidRegularExpression, ProducerFenced, TransactionCoordinatorFenced,
};
use highwater_protocol::messages::{
    ListTransactionsRequest, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

#[tokio::test]
async fn an_operator_finds_and_aborts_the_transaction_that_blocks_a_group() {
    let (broker, client) = start().await;
    assert_contains(&broker.command("txn list"), &["no open transactions"]);
    let mut writer = Writer::new(&client, "billing-1").await;
    writer.transact("read", true).await;
    client.commit(&client.join("readers").await, TOPIC, 0, 1).await.unwrap();
    assert_contains(&broker.command("group describe readers"), &["0 records behind"]);
    assert_eq!(writer.write("open").await, OK);

    let blocked_message = "stops at offset 2 of words-0: transaction billing-1 has been open for";
    wait_until(blocked_message, async || broker.command("group describe readers").contains(blocked_message))
        .await;
    assert_contains(&broker.command("txn list"), &["billing-1", "Ongoing", "@127.0.0.1"]);
    assert_contains(
        &broker.command("txn describe billing-1 --json"),
        &[r#""first_offset":2,"held_offsets":1"#, r#""groups_behind":["readers"]"#],
    );
    assert_contains(&broker.admin_get("/metrics").1, &["highwater_open_transactions 1"]);
    let admin = broker.ready_value("admin").unwrap();
    let (_, page) =
        crate::broker::harness::http_get_with_host(admin.parse().unwrap(), admin, "/api/transactions");
    assert_contains(&page, &["billing-1", r#""first_offset":2"#]);
    assert_contains(&broker.command("txn abort --hanging words"), &["no transaction hangs there"]);

    assert_contains(&broker.command("txn abort billing-1"), &["is aborted, and its producer is fenced"]);
    assert_eq!(writer.end(true).await, ProducerFenced);
    assert_contains(&broker.command("group describe readers"), &["0 records behind"]);
    assert_contains(&broker.command("txn abort billing-1"), &["only one that is Ongoing"]);
    assert_contains(
        &broker.command("txn describe nobody"),
        &["TRANSACTIONAL_ID_NOT_FOUND", "txn list --all"],
    );
}

#[tokio::test]
async fn a_transaction_whose_coordinator_has_lost_its_log_hangs_until_it_is_aborted() {
    let (broker, client) = start().await;
    assert_eq!(Writer::new(&client, "a").await.write("orphan").await, OK);
    client.append(TOPIC, 0, &[b"waiting"]).await.unwrap();
    broker.command("config set highwater.delete.internal.topic.enable=true");
    client.delete_topic("__transaction_state").await;
    assert_contains(
        &broker.command("txn list"),
        &["hangs at offset 0 of words-0", "txn abort --hanging words:0"],
    );
    assert_contains(&broker.command("txn abort --hanging words:0"), &["offset 0 of words-0 is aborted"]);
    assert_eq!(read_committed(&broker), "waiting");
}

/// kafka#21176
#[tokio::test]
async fn a_marker_may_be_repeated_but_not_with_an_older_epoch() {
    let (_broker, client) = start().await;
    let mut writer = Writer::new(&client, "a").await;
    assert_eq!(writer.write("open").await, OK);
    for (producer_epoch, coordinator_epoch, code) in [
        (0, 5, InvalidProducerEpoch),
        (1, 5, OK),
        (1, 5, OK),
        (1, 4, TransactionCoordinatorFenced),
        (0, 5, InvalidProducerEpoch),
    ] {
        let topics = vec![WritableTxnMarkerTopic { name: TOPIC.to_owned(), partition_indexes: vec![0] }];
        let marker = WritableTxnMarker {
            producer_id: writer.producer_id,
            producer_epoch,
            coordinator_epoch,
            topics,
            transaction_result: false,
            transaction_version: 2,
        };
        let response =
            client.connection.send(&WriteTxnMarkersRequest { markers: vec![marker] }).await.unwrap();
        assert_eq!(
            response.markers[0].topics[0].partitions[0].error_code, code,
            "{producer_epoch} {coordinator_epoch}"
        );
    }
}

#[tokio::test]
async fn transactions_are_listed_by_state_producer_age_and_pattern() {
    let (_broker, client) = start().await;
    let (idle, busy) = (Writer::new(&client, "idle").await, Writer::new(&client, "busy").await);
    assert_eq!(busy.add().await, OK);
    let all = ListTransactionsRequest::default;
    let matching = |pattern: &str| ListTransactionsRequest {
        transactional_id_pattern: Some(pattern.to_owned()),
        ..all()
    };
    let cases: [(_, ErrorCode, &[&str]); 7] = [
        (all(), OK, &["busy", "idle"]),
        (ListTransactionsRequest { state_filters: vec!["Ongoing".to_owned()], ..all() }, OK, &["busy"]),
        (ListTransactionsRequest { producer_id_filters: vec![idle.producer_id], ..all() }, OK, &["idle"]),
        (ListTransactionsRequest { duration_filter: 600_000, ..matching("busy") }, OK, &[]),
        (matching("b.*"), OK, &["busy"]),
        (matching("us"), OK, &[]),
        (matching("a)|(b"), InvalidRegularExpression, &[]),
    ];
    for (request, code, ids) in cases {
        let response = client.connection.send(&request).await.unwrap();
        let listed =
            Vec::from_iter(response.transaction_states.iter().map(|listed| listed.transactional_id.as_str()));
        assert_eq!((response.error_code, &listed[..]), (code, ids), "{request:?}");
    }
}

#[tokio::test]
async fn the_benchmark_writes_transactions_and_reads_them_back() {
    let (broker, _) = start().await;
    let rows =
        "--row transactions --row read-committed --partitions 2 --batch-records 20 --record-bytes 500000";
    let output = broker.command(&format!("bench {rows} --seconds 1 --rounds 1 --json"));
    assert_eq!(output.matches(r#""records_per_s":"#).count(), 2, "{output}");
    assert!(!output.contains(r#""records_per_s":0.0"#), "{output}");
}

#[tokio::test]
async fn the_controller_rejects_changes_that_lose_internal_state() {
    let (broker, client) = start().await;
    Writer::new(&client, "a").await;
    assert_contains(
        &broker.command("topic create __consumer_offsets -c cleanup.policy=delete"),
        &["INVALID_CONFIG"],
    );
    client.create_topic("__consumer_offsets", 1, &[]).await;
    for topic in ["__transaction_state", "__consumer_offsets"] {
        let alter = |flags: &str| broker.command(&format!("topic alter {topic} {flags}"));
        assert_contains(&broker.command(&format!("topic delete {topic}")), &["delete.internal.topic.enable"]);
        assert_contains(&alter("--partitions 2"), &["INVALID_PARTITIONS"]);
        assert_contains(&alter("--config cleanup.policy=compact,delete"), &["INVALID_CONFIG"]);
        assert_contains(&alter("--unset cleanup.policy"), &["INVALID_CONFIG"]);
        assert_contains(&alter("--config segment.bytes=10000000"), &["altered: segment.bytes"]);
    }
}
