//! Runs librdkafka, on which the clients of most languages are built, against a three-node cluster. The tests check
//! that a failover and an unresponsive replica appear to it as they would with Kafka, not full protocol conformance.

use crate::harness::{DevCluster, TEST_TIMEOUT};
use highwater_core::client::partitioner::partition_for_key;
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

const RIDERS: i32 = 7;
const PARTITIONS: i32 = 3;

fn client_config(cluster: &DevCluster) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.bootstrap());
    config
}

fn producer(cluster: &DevCluster) -> FutureProducer {
    let mut config = client_config(cluster);
    config.set("enable.idempotence", "true").set("compression.type", "lz4").set("linger.ms", "1");
    config
        .set("partitioner", "murmur2_random")
        .set("message.timeout.ms", TEST_TIMEOUT.as_millis().to_string());
    config.create().expect("the configuration is valid")
}

/// Produces one record per rider and round. Returns each record's partition and offset, in send order.
async fn produce_rounds(
    producer: &FutureProducer,
    topic: &str,
    rounds: std::ops::Range<i32>,
) -> Vec<(i32, i64)> {
    let records = rounds.flat_map(|round| (0..RIDERS).map(move |rider| (rider, round)));
    let sent = records.map(|(rider, round)| {
        let key = format!("rider-{rider}");
        let value = round.to_string();
        let headers = OwnedHeaders::new().insert(Header { key: "city", value: Some("Pune") });
        let record = FutureRecord::to(topic).key(&key).payload(&value).headers(headers);
        producer.send_result(record).map_err(|(error, _)| error).expect("the send queue has capacity")
    });
    // Enqueue all records before awaiting any, so that several batches are in flight.
    let sent: Vec<_> = sent.collect();
    let mut positions = Vec::new();
    for delivery in sent {
        let delivered = delivery.await.expect("the producer is alive").expect("the record is delivered");
        positions.push((delivered.partition, delivered.offset));
    }
    positions
}

fn group_consumer(cluster: &DevCluster, topic: &str) -> StreamConsumer {
    let mut config = client_config(cluster);
    config
        .set("group.id", "dispatch")
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", "false");
    let consumer: StreamConsumer = config.create().expect("the configuration is valid");
    consumer.subscribe(&[topic]).expect("the topic name is valid");
    consumer
}

/// Receives the next record. Returns its rider, its round, and its partition and offset.
async fn next_record(consumer: &StreamConsumer) -> (String, i32, (i32, i64)) {
    let received = loop {
        match timeout(TEST_TIMEOUT, consumer.recv()).await.expect("a record arrives") {
            Ok(received) => break received,
            // librdkafka reports each lost connection and request timeout, and then recovers automatically.
            Err(KafkaError::MessageConsumption(
                RDKafkaErrorCode::BrokerTransportFailure
                | RDKafkaErrorCode::AllBrokersDown
                | RDKafkaErrorCode::OperationTimedOut,
            )) => {}
            Err(error) => panic!("{error}"),
        }
    };
    let text =
        |bytes: Option<&[u8]>| String::from_utf8(bytes.expect("the field is not null").to_vec()).unwrap();
    let headers: Vec<_> = received.headers().expect("headers").iter().collect();
    assert!(matches!(headers[..], [Header { key: "city", value: Some(b"Pune") }]), "{headers:?}");
    let position = (received.partition(), received.offset());
    (text(received.key()), text(received.payload()).parse().unwrap(), position)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producing_and_consuming_survive_a_leader_failure() {
    let cluster = DevCluster::start(&[]);
    cluster.cli(&["topic", "create", "places", "--partitions", &PARTITIONS.to_string()]);
    cluster.wait_in_sync();
    let producer = producer(&cluster);
    let mut written = produce_rounds(&producer, "places", 0..20).await;
    let leader = cluster.leader("places", 0);
    let ((), more) = tokio::join!(
        async { cluster.node("kill", leader) },
        produce_rounds(&producer, "places", 20..60), // mostly while the partition has no leader
    );
    written.extend(more);
    for (n, (partition, _)) in written.iter().enumerate() {
        let key = format!("rider-{}", n as i32 % RIDERS);
        assert_eq!(*partition, partition_for_key(key.as_bytes(), PARTITIONS).0, "{key}");
    }

    let first = group_consumer(&cluster, "places");
    let mut rounds: BTreeMap<String, i32> = BTreeMap::new();
    for _ in 0..written.len() {
        let (rider, round, position) = next_record(&first).await;
        let expected = rounds.entry(rider.clone()).or_insert(0);
        assert_eq!(round, *expected, "{rider} at {position:?}: each record arrives once and in order");
        assert!(written.contains(&position), "{rider} {round} is at an acknowledged position: {position:?}");
        *expected += 1;
    }
    first.commit_consumer_state(CommitMode::Sync).expect("the commit succeeds");
    drop(first);

    // The group's next member resumes at the committed offsets.
    cluster.node("start", leader);
    let second = group_consumer(&cluster, "places");
    produce_rounds(&producer, "places", 60..61).await;
    for _ in 0..RIDERS {
        let (rider, round, position) = next_record(&second).await;
        assert_eq!(round, 60, "{rider} at {position:?}");
    }
    drop((second, producer));
    cluster.stop();
}

/// Deletes the records before offset `before`. Returns the low watermark, or the partition's error code.
async fn delete(
    admin: &AdminClient<DefaultClientContext>,
    before: i64,
    operation_timeout: Duration,
) -> Result<Offset, RDKafkaErrorCode> {
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("places", 0, Offset::Offset(before)).unwrap();
    let options =
        AdminOptions::new().operation_timeout(Some(operation_timeout)).request_timeout(Some(TEST_TIMEOUT));
    let response = admin.delete_records(&offsets, &options).await.expect("the leader responds");
    let partition = response.elements().remove(0);
    match partition.error() {
        Ok(()) => Ok(partition.offset()),
        Err(KafkaError::OffsetFetch(code)) => Err(code),
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delete_records_times_out_while_an_in_sync_replica_is_paused() {
    let cluster = DevCluster::start(&[]);
    cluster.cli(&["topic", "create", "places", "--partitions", "1"]);
    cluster.wait_in_sync();
    produce_rounds(&producer(&cluster), "places", 0..2).await;
    let admin: AdminClient<DefaultClientContext> =
        client_config(&cluster).create().expect("the configuration is valid");
    assert_eq!(delete(&admin, 2, TEST_TIMEOUT).await, Ok(Offset::Offset(2)));

    let follower = cluster.leader("places", 0) % 3 + 1;
    cluster.node("pause", follower);
    // The paused follower stays in the ISR for much longer than this timeout.
    let result = delete(&admin, 5, Duration::from_millis(50)).await;
    assert_eq!(result, Err(RDKafkaErrorCode::RequestTimedOut));
    let result = delete(&admin, 6, TEST_TIMEOUT).await;
    assert_eq!(result, Ok(Offset::Offset(6)), "the leader waits only for in-sync replicas");
    cluster.node("resume", follower);
    cluster.wait_in_sync();
    assert_eq!(delete(&admin, 7, TEST_TIMEOUT).await, Ok(Offset::Offset(7)));
    drop(admin);
    cluster.stop();
}
