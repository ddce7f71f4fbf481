//! An idempotent producer with five batches in flight. Like Kafka's clients, it retries across broker restarts.

use super::client::{Client, PRODUCE_VERSION, produce_request};
use bytes::Bytes;
use highwater_client::ClientError;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{InitProducerIdRequest, ProduceResponse};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The largest `max.in.flight.requests.per.connection` that idempotence allows.
const IN_FLIGHT_MAX: usize = 5;

/// The delay before reconnecting or retrying.
const BACKOFF: Duration = Duration::from_millis(5);

/// An acknowledged batch: its base offset, its first value and its record count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Acked {
    pub(crate) base_offset: i64,
    pub(crate) first: u64,
    pub(crate) count: u64,
}

/// Produces consecutive numbers to one partition, starting at 0.
#[derive(Debug)]
pub(crate) struct Producer {
    address: SocketAddr,
    topic: String,
    partition: i32,
    id: (ProducerId, ProducerEpoch),
    next: u64,
    unacked: VecDeque<Batch>,
    acked: Vec<Acked>,
    /// The number of acknowledged batches, shared by all producers so that the test can wait for progress.
    progress: Arc<AtomicU64>,
}

#[derive(Clone, Debug)]
struct Batch {
    first: u64,
    count: u64,
    bytes: Bytes,
}

/// The reason why the producer stops using a connection.
enum Disconnect {
    /// The connection failed, or the broker returned a retriable error. All unacknowledged batches are resent.
    Retry,
    /// Nothing is left to send.
    Done,
}

impl Producer {
    /// Creates a producer, and obtains its producer id.
    pub(crate) async fn new(
        address: SocketAddr,
        topic: &str,
        partition: i32,
        progress: Arc<AtomicU64>,
    ) -> Self {
        let client = Client::connect(address).await;
        let request =
            InitProducerIdRequest { transaction_timeout_ms: -1, ..InitProducerIdRequest::default() };
        let id = loop {
            let response = client.connection.send(&request).await.expect("a producer id");
            match response.error_code {
                ErrorCode::None => {
                    break (ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch));
                }
                code => assert!(code.is_retriable(), "no producer id: {code:?}"),
            }
            tokio::time::sleep(BACKOFF).await;
        };
        let (unacked, acked) = (VecDeque::new(), Vec::new());
        Self { address, topic: topic.to_owned(), partition, id, next: 0, unacked, acked, progress }
    }

    /// Produces until `stopping` is set, then waits for all acknowledgements.
    pub(crate) async fn run(mut self, stopping: Arc<AtomicBool>) -> Vec<Acked> {
        loop {
            let Ok(client) = Client::try_connect(self.address).await else {
                tokio::time::sleep(BACKOFF).await;
                continue;
            };
            match self.send_batches(&client, &stopping).await {
                Disconnect::Retry => tokio::time::sleep(BACKOFF).await,
                Disconnect::Done => return self.acked,
            }
        }
    }

    async fn send_batches(&mut self, client: &Client, stopping: &AtomicBool) -> Disconnect {
        let mut in_flight = VecDeque::new();
        loop {
            while in_flight.len() < IN_FLIGHT_MAX {
                if in_flight.len() == self.unacked.len() {
                    if stopping.load(Ordering::Relaxed) {
                        break;
                    }
                    self.make_batch();
                }
                let batch = self.unacked[in_flight.len()].bytes.clone();
                let request = produce_request(&self.topic, self.partition, batch);
                match client.connection.begin_in(&request, PRODUCE_VERSION).await {
                    Ok(pending) => in_flight.push_back(pending),
                    Err(_) => return Disconnect::Retry,
                }
            }
            let Some(first) = in_flight.pop_front() else { return Disconnect::Done };
            if !self.handle_response(first.answer().await) {
                return Disconnect::Retry;
            }
        }
    }

    /// Handles the response to the oldest batch. Returns whether the connection remains usable.
    fn handle_response(&mut self, response: Result<ProduceResponse, ClientError>) -> bool {
        let Ok(response) = response else { return false };
        let response = &response.responses[0].partition_responses[0];
        match response.error_code {
            ErrorCode::None => {
                let batch = self.unacked.pop_front().expect("each response has an unacknowledged batch");
                let Batch { first, count, .. } = batch;
                self.acked.push(Acked { base_offset: response.base_offset, first, count });
                self.progress.fetch_add(1, Ordering::Relaxed);
                true
            }
            code => {
                assert!(code.is_retriable(), "{}-{} refuses: {code:?}", self.topic, self.partition);
                false
            }
        }
    }

    fn make_batch(&mut self) {
        let (first, count) = (self.next, 1 + self.next % 7);
        let sequence = Sequence(i32::try_from(first).expect("a test sends fewer than 2^31"));
        let mut builder = BatchBuilder::new(Codec::None).idempotent(self.id.0, self.id.1, sequence);
        for n in first..first + count {
            builder.push(Timestamp(1_700_000_000_000), None, Some(n.to_string().as_bytes()), &[]);
        }
        let bytes = builder.build().bytes().clone();
        self.unacked.push_back(Batch { first, count, bytes });
        self.next += count;
    }
}
