//! The broker rejects a batch above `max.message.bytes` with MESSAGE_TOO_LARGE, does not buffer it, and serves
//! the rest of the request.

use super::client::{Client, batch_of};
use super::harness::{Broker, Serve};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::*;

fn request(batches: Vec<(i32, bytes::Bytes)>) -> ProduceRequest {
    let partition = |(index, records)| PartitionProduceData { index, records: Some(records) };
    let partition_data = batches.into_iter().map(partition).collect();
    let topic = TopicProduceData { name: "words".to_owned(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() }
}

async fn produce(client: &Client, version: i16, batches: Vec<(i32, bytes::Bytes)>) -> Vec<(ErrorCode, i64)> {
    let response =
        client.connection.begin_in(&request(batches), version).await.unwrap().answer().await.unwrap();
    let partitions = &response.responses[0].partition_responses;
    partitions.iter().map(|p| (p.error_code, p.base_offset)).collect()
}

#[tokio::test]
async fn an_oversized_batch_does_not_fail_the_rest_of_its_request() {
    // The large batch exceeds both `max.message.bytes` and `socket.request.max.bytes`.
    let broker = Serve::ephemeral().set("socket.request.max.bytes=4000000").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 3, &[]).await;
    let (small, large) = (vec![b's'; 300_000], vec![b'l'; 5_000_000]);
    for (round, version) in [3, 8, 9, 12].into_iter().enumerate() {
        let batches =
            vec![(0, batch_of(&[&small])), (1, batch_of(&[&large])), (2, batch_of(&[&small, &small]))];
        let base = round as i64;
        let too_large = (ErrorCode::MessageTooLarge, -1);
        let expected = [(ErrorCode::None, base), too_large, (ErrorCode::None, 2 * base)];
        assert_eq!(produce(&client, version, batches).await, expected, "version {version}");
    }
    let stored: Vec<_> = client.read_all("words", 2).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(stored, vec![small; 8]);
    broker.stop_cleanly();
}

/// Returns the peak resident memory of the process, in MB.
fn peak_mb(broker: &Broker) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).expect("the process runs");
    let peak =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the status includes VmHWM");
    peak.trim().trim_end_matches(" kB").parse::<usize>().expect("a number") / 1024
}

/// Ten concurrent producers send 400 MB in total, all in oversized batches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_batches_are_not_buffered() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    let batch = batch_of(&[&vec![b'l'; 40 << 20]]);
    let before = peak_mb(&broker);
    let producers = (0..10).map(|_| {
        let (address, batch) = (broker.address(), batch.clone());
        tokio::spawn(async move {
            let client = Client::connect(address).await;
            produce(&client, 12, vec![(0, batch)]).await
        })
    });
    for producer in producers.collect::<Vec<_>>() {
        assert_eq!(producer.await.unwrap(), [(ErrorCode::MessageTooLarge, -1)]);
    }
    let grown = peak_mb(&broker) - before;
    assert!(grown < 40, "the rejected requests used {grown} MB");
    broker.stop_cleanly();
}
