//! The node's producer: one task that drives the [`ProduceQueues`], and a short one for each request to a broker.

use super::MemoryPermit;
use crate::records::{Client, Setup};
use highwater_broker::runtime::counters::HttpCounters;
use highwater_broker::view::NodeView;
use highwater_client::{ClientError, ClientOptions, ClusterOptions};
use highwater_core::ids::{Offset, ProducerId, Token, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Instant, Timestamp};
use highwater_protocol::messages::{
    InitProducerIdRequest, PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use highwater_protocol::{ErrorCode, Uuid};
use highwater_rest::write::{
    BatchReply, LeaderStatus, OutgoingProduce, ProduceQueues, ProduceSubmission, RecordOutcome, TICK_INTERVAL,
};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

/// How long a leader may wait for its followers in one attempt. This wait also delays other partitions' responses.
const REPLICATION_WAIT_MS: i32 = 500;
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// The client replaces a connection after this time without a response.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);

/// A handle to the producer's task, which ends when the handle is dropped.
#[derive(Debug)]
pub(super) struct Producer {
    events: mpsc::UnboundedSender<Event>,
}

enum Event {
    Submitted(ProduceSubmission, Waiter),
    Replied(OutgoingProduce, Vec<BatchReply>),
    ProducerIdReceived(Option<ProducerId>),
}

struct Waiter {
    sender: oneshot::Sender<Vec<RecordOutcome>>,
    _permit: MemoryPermit,
}

impl Producer {
    /// Spawns the producer's task, which opens no connection before the first record.
    pub(super) fn start(setup: &Setup) -> Self {
        let client = ClientOptions {
            connect_max: CONNECT_TIME_MAX,
            request_max: RESPONSE_TIME_MAX,
            ..Default::default()
        };
        let options = ClusterOptions { client, ..Default::default() };
        let (events, inbox) = mpsc::unbounded_channel();
        let driver = Driver {
            view: setup.node.view().clone(),
            counters: setup.counters.clone(),
            request_timeout: setup.settings.request_timeout,
            client: setup.new_client(options.clone()),
            client_for_retries: setup.new_client(options),
            events: events.downgrade(),
            queues: ProduceQueues::default(),
            waiters: SortedMap::new(),
            is_awaiting_id: false,
        };
        tokio::spawn(driver.run(inbox));
        Self { events }
    }

    /// Returns an outcome for each record. Dropping the future does not cancel the write.
    pub(super) async fn send(
        &self,
        submission: ProduceSubmission,
        permit: MemoryPermit,
    ) -> Vec<RecordOutcome> {
        let count = submission.records.len();
        let (sender, receiver) = oneshot::channel();
        // If the task has ended, the receiver fails below.
        let _ = self.events.send(Event::Submitted(submission, Waiter { sender, _permit: permit }));
        receiver.await.unwrap_or_else(|_| vec![RecordOutcome::Unknown("this node is stopping".into()); count])
    }
}

struct Driver {
    view: Arc<NodeView>,
    counters: Arc<HttpCounters>,
    request_timeout: Duration,
    client: Client,
    client_for_retries: Client,
    events: mpsc::WeakUnboundedSender<Event>,
    queues: ProduceQueues,
    waiters: SortedMap<Token, Waiter>,
    is_awaiting_id: bool,
}

impl Driver {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Event>) {
        // Use the runtime's clock: a test that advances the node's clock must not time requests out.
        let started = tokio::time::Instant::now();
        let mut tick = pin!(sleep(TICK_INTERVAL));
        loop {
            let event = tokio::select! {
                biased;
                () = &mut tick, if !self.queues.is_empty() => None,
                event = inbox.recv() => if event.is_some() { event } else { return },
            };
            let now = Instant::ZERO + started.elapsed();
            let is_tick = event.is_none();
            // Handle all queued events before sending, so that their records share batches.
            let arrived = inbox.len();
            for event in event.into_iter().chain((0..arrived).map_while(|_| inbox.try_recv().ok())) {
                self.handle(event, now);
            }

            // Load the image after the submissions, so that it contains their topics.
            let image = self.view.image();
            let leaders = |partition: TopicPartition| match image.partition(partition) {
                Some(state) => state.leader.map_or(LeaderStatus::Leaderless, LeaderStatus::Leader),
                None => LeaderStatus::Deleted,
            };
            if is_tick {
                self.queues.tick(now, &leaders);
                tick.as_mut().reset(tokio::time::Instant::now() + TICK_INTERVAL);
            }
            self.notify_waiters();
            let requests = self.queues.take_sendable(&leaders);
            self.send(requests);
        }
    }

    fn handle(&mut self, event: Event, now: Instant) {
        match event {
            Event::Submitted(submission, waiter) => {
                let token = self.queues.submit(submission, now, now + self.request_timeout);
                self.waiters.insert(token, waiter);
            }
            Event::Replied(outgoing, replies) => self.queues.handle_replies(outgoing, replies, now),
            Event::ProducerIdReceived(id) => {
                self.is_awaiting_id = false;
                if let Some(id) = id {
                    self.queues.set_producer_id(id);
                }
            }
        }
    }

    fn notify_waiters(&mut self) {
        for (token, outcomes) in self.queues.take_completed() {
            let stored =
                outcomes.iter().filter(|outcome| matches!(outcome, RecordOutcome::Stored(_))).count();
            self.counters.records_written.fetch_add(stored as u64, Relaxed);
            if let Some(sender) = self.waiters.remove(&token).map(|waiter| waiter.sender) {
                // The client may have disconnected.
                let _ = sender.send(outcomes);
            }
        }
    }

    fn send(&mut self, requests: Vec<OutgoingProduce>) {
        let Some(events) = self.events.upgrade() else { return };
        for outgoing in requests {
            let client = if outgoing.link.is_for_retries { &self.client_for_retries } else { &self.client };
            tokio::spawn(produce(client.clone(), outgoing, events.clone()));
        }
        if self.queues.needs_producer_id() && !self.is_awaiting_id {
            self.is_awaiting_id = true;
            tokio::spawn(request_producer_id(self.client_for_retries.clone(), events));
        }
    }
}

async fn request_producer_id(client: Client, events: mpsc::UnboundedSender<Event>) {
    let request = InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
    let response = client.send_once(&request).await.ok().filter(|response| !response.error_code.is_error());
    if response.is_none() {
        sleep(TICK_INTERVAL).await;
    }
    let _ = events.send(Event::ProducerIdReceived(response.map(|response| ProducerId(response.producer_id))));
}

async fn produce(client: Client, outgoing: OutgoingProduce, events: mpsc::UnboundedSender<Event>) {
    let result = exchange(&client, &outgoing).await;
    let replies = result.unwrap_or_else(|error| {
        let reason = format!("its leader, broker {}, does not respond ({error})", outgoing.link.broker);
        vec![BatchReply::Failed(ErrorCode::NetworkException, reason); outgoing.attempts.len()]
    });
    let have_all_failed = replies.iter().all(|reply| matches!(reply, BatchReply::Failed(..)));
    let _ = events.send(Event::Replied(outgoing, replies));
    if have_all_failed {
        // The broker's address may have passed to another broker. If the refresh fails, the next attempt repeats
        // it.
        let _ = client.refresh(Some(&[])).await;
    }
}

async fn exchange(
    client: &Client,
    OutgoingProduce { link, attempts, .. }: &OutgoingProduce,
) -> Result<Vec<BatchReply>, ClientError> {
    let topics = attempts.chunk_by(|one, next| one.partition.topic_id == next.partition.topic_id);
    let topic_data = Vec::from_iter(topics.map(|attempts| TopicProduceData {
        name: attempts[0].topic.to_string(),
        topic_id: Uuid(attempts[0].partition.topic_id.0),
        partition_data: Vec::from_iter(attempts.iter().map(|attempt| PartitionProduceData {
            index: attempt.partition.partition.0,
            records: Some(attempt.bytes.clone()),
        })),
    }));
    let request =
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: REPLICATION_WAIT_MS, topic_data };
    let response = client.send_to(link.broker, &request).await?;

    // Highwater's brokers list the partitions in the order of the request.
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let requested = attempts.iter().map(|attempt| attempt.partition.partition.0);
    if !partitions.clone().map(|response| response.index).eq(requested) {
        return Err(ClientError::Correlation);
    }
    Ok(partitions.map(reply).collect())
}

fn reply(response: &PartitionProduceResponse) -> BatchReply {
    let record_message =
        response.record_errors.first().and_then(|error| error.batch_index_error_message.as_ref());
    let reason = match (response.error_code, record_message.or(response.error_message.as_ref())) {
        (ErrorCode::None, _) => {
            let append_time = Timestamp(response.log_append_time_ms);
            return BatchReply::Appended { offset: Offset(response.base_offset), append_time };
        }
        (ErrorCode::RequestTimedOut, _) => "its leader waits for a follower or for its disk".to_owned(),
        (code, Some(message)) => format!("{message} ({})", code.name()),
        (code, None) => format!("its leader returned {}", code.name()),
    };
    BatchReply::Failed(response.error_code, reason)
}
