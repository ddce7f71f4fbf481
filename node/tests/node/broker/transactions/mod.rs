//! Transactions over the real protocol, request by request.

mod cold;
mod coordinator;
mod lag;
mod offsets;
mod operators;
mod readers;
mod slow_start;
mod web_ui;

use super::client::{Client, accept, produce_request, with_retries};
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::retry::Retry;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ProduceRequest,
};

const TOPIC: &str = "words";
const OK: ErrorCode = ErrorCode::None;

fn with_small_internal_topics(serve: Serve) -> Serve {
    serve
        .set("transaction.state.log.num.partitions=1")
        .set("offsets.topic.num.partitions=1")
        .set("group.initial.rebalance.delay.ms=0")
}

async fn start() -> (Broker, Client) {
    let broker = with_small_internal_topics(Serve::ephemeral()).args(["--admin", "127.0.0.1:0"]).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic(TOPIC, 1, &[]).await;
    (broker, client)
}

/// Returns the values that a read_committed consumer prints, followed by its warnings.
fn read_committed(broker: &Broker) -> String {
    broker.command("consume words --wait-for-transactions 0").trim().replace('\n', " ")
}

async fn wait_until(description: &str, condition: impl AsyncFnMut() -> bool) {
    Retry::within(TEST_TIMEOUT).interval_ms(20).until_async(description, condition).await;
}

/// A transactional producer that sends each request explicitly. A clone keeps the epoch that it was cloned in.
#[derive(Clone)]
struct Writer {
    client: Client,
    id: &'static str,
    producer_id: i64,
    epoch: i16,
    sequence: i32,
    timeout_ms: i32,
    /// Whether the producer predates KIP-890: it adds partitions explicitly, and keeps its epoch across transactions.
    is_old: bool,
}

impl Writer {
    async fn new(client: &Client, id: &'static str) -> Self {
        let request = FindCoordinatorRequest {
            coordinator_keys: vec![id.to_owned()],
            key_type: 1,
            ..Default::default()
        };
        with_retries("a coordinator", || async {
            accept(client.connection.send(&request).await?.coordinators[0].error_code)
        })
        .await;
        let mut writer = Self {
            client: client.clone(),
            id,
            producer_id: -1,
            epoch: -1,
            sequence: 0,
            timeout_ms: 600_000,
            is_old: false,
        };
        wait_until("an epoch", async || writer.init().await == OK).await;
        writer
    }

    async fn old(client: &Client, id: &'static str) -> Self {
        Self { is_old: true, ..Self::new(client, id).await }
    }

    fn identity(&self) -> (i64, i16) {
        (self.producer_id, self.epoch)
    }

    fn update_identity(&mut self, producer_id: i64, epoch: i16) {
        if producer_id >= 0 {
            (self.producer_id, self.epoch, self.sequence) = (producer_id, epoch, 0);
        }
    }

    async fn init(&mut self) -> ErrorCode {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.to_owned()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
        };
        let response = self.client.connection.send(&request).await.unwrap();
        self.update_identity(response.producer_id, response.producer_epoch);
        response.error_code
    }

    async fn add(&self) -> ErrorCode {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.to_owned(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: TOPIC.to_owned(),
                partitions: vec![0],
            }],
            ..Default::default()
        };
        self.client.send_in(&request, 3).await.unwrap().results_by_topic_v3_and_below[0].results_by_partition
            [0]
        .partition_error_code
    }

    /// Produces `value`, with its first byte as the key.
    async fn write(&mut self, value: &str) -> ErrorCode {
        let mut batch = BatchBuilder::new(Codec::None)
            .idempotent(ProducerId(self.producer_id), ProducerEpoch(self.epoch), Sequence(self.sequence))
            .transactional();
        batch.push(Clock::wall(), Some(&value.as_bytes()[..1]), Some(value.as_bytes()), &[]);
        let request = ProduceRequest {
            transactional_id: Some(self.id.to_owned()),
            ..produce_request(TOPIC, 0, batch.build().bytes().clone())
        };
        let response = self.client.send_in(&request, if self.is_old { 9 } else { 12 }).await.unwrap();
        let code = response.responses[0].partition_responses[0].error_code;
        self.sequence += i32::from(code == OK);
        code
    }

    async fn end(&mut self, committed: bool) -> ErrorCode {
        let request = EndTxnRequest {
            transactional_id: self.id.to_owned(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        };
        let response = self.client.send_in(&request, if self.is_old { 3 } else { 5 }).await.unwrap();
        self.update_identity(response.producer_id, response.producer_epoch);
        response.error_code
    }

    /// Runs a complete transaction with one record.
    async fn transact(&mut self, value: &str, committed: bool) {
        assert_eq!([self.write(value).await, self.end(committed).await], [OK; 2], "{value}");
    }
}
