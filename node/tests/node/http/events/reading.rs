//! A single stream: its filters, its start position, and its events when the topic changes.

use super::*;
use highwater_client::{
    Cluster, ClusterOptions, NewRecord, PartitionIndex, ProducerOptions, TcpDial, Timestamp,
    TransactionOptions, TransactionalProducer,
};
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_protocol::messages::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};

async fn produce(node: &Node, partition: i32, records: &[(i64, &str, &[u8])]) {
    let mut batch = BatchBuilder::new(Codec::Zstd);
    for (time, key, value) in records {
        batch.push(Timestamp(*time), Some(key.as_bytes()), Some(value), &[]);
    }
    let response = node.kafka.produce("t", partition, batch.build().bytes().clone()).await.unwrap();
    assert!(!response.error_code.is_error(), "{response:?}");
}

async fn delete_before(node: &Node, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let response =
        node.kafka.connection.send(&DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
}

#[tokio::test]
async fn a_key_is_followed_in_every_partition_with_and_without_quotes() {
    let node = Node::start(2, &[]).await;
    node.write(0, "a b", "before");
    let mut events = node.follow("key=a+b&key=c");
    node.write(0, "a", "other");
    node.write(0, "a b", 1);
    assert_eq!(value(&mut events), 1);
    produce(&node, 1, &[(1, "a bc", b"0"), (1, "a b", b"2"), (1, "c", b"3")]).await;
    assert_eq!(value(&mut events), 2);
    // The id resumes in the middle of a compressed batch, and overrides `from`.
    assert_eq!(value(&mut node.resume("key=a+b&key=c&from=earliest", &events)), 3);
    assert_eq!(value(&mut node.follow(&format!("last_event_id={}", events.last_id.as_ref().unwrap()))), 3);
    assert_eq!(value(&mut events), 3);

    node.broker.command("topic alter t --partitions 3");
    node.write(2, "c", 4);
    assert_eq!(value(&mut node.resume("key=c", &events)), 4);
    assert_eq!(value(&mut events), 4);

    // The Avro long 7, with schema 1.
    produce(&node, 0, &[(1, "\0\0\0\0\x01\x0e", b"5")]).await;
    assert_eq!(value(&mut node.follow("from=0&format=binary&key=%00%00%00%00%01%0E")), "NQ==");
}

#[tokio::test]
async fn a_stream_starts_at_the_requested_position() {
    /// 2025-11-22T19:33:20Z
    const TIME: i64 = 1_763_840_000_000;
    let node = Node::start(2, &[]).await;
    node.write(1, "k", "in another partition");
    produce(
        &node,
        0,
        &[(TIME - 2, "k", b"0"), (TIME - 1, "k", b"1"), (TIME, "k", b"2"), (TIME + 1, "k", b"3")],
    )
    .await;
    delete_before(&node, 1).await;
    let starts = [
        ("EARLIEST", 1),
        ("-99", 1),
        ("2", 2),
        ("2025-11-22T19:33:20Z", 2),
        ("2025-11-22T21:33:20+02:00", 2),
        ("1763840000001", 3),
        ("-1", 3),
        ("10m", 4),
        ("latest", 4),
        ("4", 4),
        ("@1763840000", 2),
    ];
    let streams = starts.map(|(from, first)| (from, first, node.follow(&format!("partition=0&from={from}"))));
    node.write(0, "k", 4);
    for (from, first, mut events) in streams {
        assert_eq!(value(&mut events), first, "from={from}");
    }
    let mut ahead = node.follow("from=5");
    until("a waiting event for the shorter partition", || {
        next(&mut ahead, "waiting").data.contains("1 has not reached offset 5")
    });
    let mut events = node.follow("partition=0&from=0");
    assert_eq!(
        next(&mut events, "gap").json(),
        json!({ "partition": 0, "from": 0, "to": 1, "reason": "deleted" })
    );
    assert_eq!(value(&mut node.resume("partition=0", &events)), 1);
}

#[tokio::test]
async fn no_record_can_forge_an_event() {
    let node = Node::start(1, &[]).await;
    let text = "x\r\n\r\nevent: gap\rid: 0\ndata: {}\n\n";
    produce(&node, 0, &[(1, text, text.as_bytes()), (1, "k", b"{\r\n\n\"a\": 1}\n"), (1, "k", b"\xff\n")])
        .await;
    let mut events = node.follow("from=earliest");
    for expected in [json!(text), json!({ "a": 1 }), json!("/wo=")] {
        let event = next(&mut events, "message");
        assert!(!event.data.contains('\r'));
        assert_eq!(event.json()["value"], expected);
    }
    assert_eq!(next(&mut node.follow("from=2&format=binary"), "message").json()["key"], "aw==");
}

#[tokio::test]
async fn the_id_of_an_idle_stream_keeps_up_with_retention() {
    let node = Node::start(1, &["highwater.http.stream.heartbeat.ms=200"]).await;
    let mut idle = node.follow("key=idle");
    let first_id = idle.last_id.clone();
    node.write(0, "other", 0);
    until("a newer id", || next(&mut idle, "position").id != first_id);
    delete_before(&node, 1).await;
    node.write(0, "idle", 1);
    assert_eq!(value(&mut node.resume("key=idle", &idle)), 1);
}

#[tokio::test]
async fn a_stream_ends_with_its_topic_and_reads_a_new_one_from_the_start() {
    let node = Node::start(2, &[]).await;
    let mut events = node.follow("");
    node.write(0, "k", "old");
    assert_eq!(value(&mut events), "old");
    node.kafka.delete_topic("t").await;
    assert_eq!(next(&mut events, "refused").json()["error_code"], 40401);
    assert_eq!(events.next_event(), None);
    assert_eq!(node.http.get(PATH).refusal(), (404, 40401));

    node.kafka.create_topic("t", 1, &[]).await;
    node.write(0, "k", "new");
    let mut events = node.resume("", &events);
    next(&mut events, "reset");
    assert_eq!(value(&mut events), "new");
}

#[tokio::test]
async fn only_committed_records_are_delivered_and_an_open_transaction_is_reported() {
    let node = Node::start(1, &["transaction.state.log.num.partitions=1"]).await;
    let mut live = node.follow("");
    let cluster =
        Cluster::new(TcpDial::default(), &node.broker.address().to_string(), ClusterOptions::default());
    let producer = TransactionalProducer::new(
        cluster.unwrap(),
        ProducerOptions::default(),
        TransactionOptions::of_id("x"),
    );
    let mut producer = producer.await.unwrap();
    let record = |value: &'static str| NewRecord {
        timestamp: Timestamp(1),
        key: None,
        value: Some(value.into()),
        headers: vec![],
    };
    let mut aborted = producer.begin().await.unwrap();
    aborted.send("t", Some(PartitionIndex(0)), record("0")).await.unwrap().delivered().await.unwrap();
    node.write(0, "k", 1);
    until("a waiting event for the transaction", || {
        next(&mut live, "waiting").data.contains("open transaction")
    });
    aborted.abort().await.unwrap();
    let mut committed = producer.begin().await.unwrap();
    committed.send("t", Some(PartitionIndex(0)), record("2")).await.unwrap();
    committed.commit().await.unwrap();
    for mut events in [live, node.follow("from=earliest")] {
        assert_eq!([value(&mut events), value(&mut events)], [1, 2]);
    }
}

#[tokio::test]
async fn bad_requests_are_refused_with_a_status() {
    let node = Node::start(2, &[]).await;
    for (query, status, part) in [
        ("keys=a", 400, "keys"),
        ("from=yesterday", 400, "earliest"),
        ("from=1798522495", 400, "from=@1798522495"),
        ("from=1&from=2", 400, "more than once"),
        ("format=xml", 400, "binary"),
        ("partition=-1", 400, "0-9"),
        ("partition=0-2147483647", 400, "at most 1000"),
        ("partition=0,2", 404, "no partition 2"),
        ("last_event_id=17", 400, "damaged"),
        (&"key=k&".repeat(101), 400, "at most 100"),
    ] {
        let reply = node.http.get(&format!("{PATH}?{query}"));
        assert!(reply.status == status && reply.message().contains(part), "{query}: {reply:?}");
    }
    node.kafka.create_topic("u", 2, &[]).await;
    let id = node.follow("_=123&lastEventId=").last_id.unwrap();
    assert_eq!(node.http.with_header("Last-Event-ID", &id).get("/topics/u/events").status, 400);
}

#[tokio::test]
async fn a_stream_rewinds_when_its_node_restarts_from_an_older_disk() {
    let dir = tempfile::tempdir().unwrap();
    let [disk, copy] = ["disk", "copy"].map(|name| dir.path().join(name));
    let node = Node::of(Serve::at(&disk)).await;
    node.kafka.create_topic("t", 1, &[]).await;
    node.write(0, "k", "kept");
    node.broker.stop_cleanly();
    assert!(std::process::Command::new("cp").arg("-a").args([&disk, &copy]).status().unwrap().success());
    let node = Node::of(Serve::at(&disk)).await;
    (0..2).for_each(|_| node.write(0, "k", "lost"));
    let events = node.follow("");
    node.broker.stop_cleanly();

    let node = Node::of(Serve::at(&copy)).await;
    node.write(0, "k", "new");
    let mut events = node.resume("", &events);
    // A single node keeps its leader epoch across a restart, so the stream cannot find the offset where the logs
    // diverge.
    assert_eq!(
        next(&mut events, "gap").json(),
        json!({ "partition": 0, "from": 3, "to": 0, "reason": "truncated" })
    );
    assert_eq!([value(&mut events), value(&mut events)], ["kept", "new"]);
}
