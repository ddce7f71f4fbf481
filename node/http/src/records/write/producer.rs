//! The node's producer: one task that drives the [`ProduceQueues`], and a short one for each request to a broker.

use super::Room;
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

/// How long a leader may wait for its followers in one attempt. The answers for other partitions wait behind it.
const REPLICATION_WAIT_MS: i32 = 500;
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// After this time without an answer a connection is replaced.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// The task ends when this is dropped.
#[derive(Debug)]
pub(super) struct Producer {
    events: mpsc::UnboundedSender<Event>,
}

enum Event {
    Submitted(ProduceSubmission, Waiter),
    Replied(OutgoingProduce, Vec<BatchReply>),
    Identified(Option<ProducerId>),
}

struct Waiter {
    tell: oneshot::Sender<Vec<RecordOutcome>>,
    _room: Room,
}

impl Producer {
    /// It connects when the first record comes.
    pub(super) fn start(setup: &Setup) -> Self {
        let client = ClientOptions {
            connect_max: CONNECT_TIME_MAX,
            request_max: ANSWER_TIME_MAX,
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
            awaits_id: false,
        };
        tokio::spawn(driver.run(inbox));
        Self { events }
    }

    /// Gives an outcome for each record. They are written even if the caller stops waiting.
    pub(super) async fn send(&self, submission: ProduceSubmission, room: Room) -> Vec<RecordOutcome> {
        let count = submission.records.len();
        let (tell, told) = oneshot::channel();
        // If the task has ended, `told` says so.
        let _ = self.events.send(Event::Submitted(submission, Waiter { tell, _room: room }));
        told.await.unwrap_or_else(|_| vec![RecordOutcome::Unknown("this node is stopping".into()); count])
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
    awaits_id: bool,
}

impl Driver {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Event>) {
        // The machine's time: a test that advances the node's clock must not time requests out.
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
            // What has arrived together leaves together.
            let arrived = inbox.len();
            for event in event.into_iter().chain((0..arrived).map_while(|_| inbox.try_recv().ok())) {
                self.handle(event, now);
            }

            // Read after the requests, so that it has their topics.
            let image = self.view.image();
            let leaders = |partition: TopicPartition| match image.partition(partition) {
                Some(state) => state.leader.map_or(LeaderStatus::Leaderless, LeaderStatus::Leader),
                None => LeaderStatus::Deleted,
            };
            if is_tick {
                self.queues.tick(now, &leaders);
                tick.as_mut().reset(tokio::time::Instant::now() + TICK_INTERVAL);
            }
            self.answer();
            let shipments = self.queues.take_sendable(&leaders);
            self.send(shipments);
        }
    }

    fn handle(&mut self, event: Event, now: Instant) {
        match event {
            Event::Submitted(submission, waiter) => {
                let token = self.queues.submit(submission, now, now + self.request_timeout);
                self.waiters.insert(token, waiter);
            }
            Event::Replied(shipment, replies) => self.queues.handle_replies(shipment, replies, now),
            Event::Identified(id) => {
                self.awaits_id = false;
                if let Some(id) = id {
                    self.queues.set_producer_id(id);
                }
            }
        }
    }

    fn answer(&mut self) {
        for (token, outcomes) in self.queues.take_completed() {
            let stored =
                outcomes.iter().filter(|outcome| matches!(outcome, RecordOutcome::Stored(_))).count();
            self.counters.records_written.fetch_add(stored as u64, Relaxed);
            if let Some(tell) = self.waiters.remove(&token).map(|waiter| waiter.tell) {
                // The caller may have hung up.
                let _ = tell.send(outcomes);
            }
        }
    }

    fn send(&mut self, shipments: Vec<OutgoingProduce>) {
        let Some(events) = self.events.upgrade() else { return };
        for shipment in shipments {
            let client = if shipment.link.is_for_retries { &self.client_for_retries } else { &self.client };
            tokio::spawn(produce(client.clone(), shipment, events.clone()));
        }
        if self.queues.needs_producer_id() && !self.awaits_id {
            self.awaits_id = true;
            tokio::spawn(identify(self.client_for_retries.clone(), events));
        }
    }
}

async fn identify(client: Client, events: mpsc::UnboundedSender<Event>) {
    let request = InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
    let answer = client.send_once(&request).await.ok().filter(|answer| !answer.error_code.is_error());
    if answer.is_none() {
        sleep(TICK_INTERVAL).await;
    }
    let _ = events.send(Event::Identified(answer.map(|answer| ProducerId(answer.producer_id))));
}

async fn produce(client: Client, shipment: OutgoingProduce, events: mpsc::UnboundedSender<Event>) {
    let answered = exchange(&client, &shipment).await;
    let replies = answered.unwrap_or_else(|error| {
        let why = format!("its leader, broker {}, does not answer ({error})", shipment.link.broker);
        vec![BatchReply::Failed(ErrorCode::NetworkException, why); shipment.attempts.len()]
    });
    let is_all_failed = replies.iter().all(|reply| matches!(reply, BatchReply::Failed(..)));
    let _ = events.send(Event::Replied(shipment, replies));
    if is_all_failed {
        // The broker may have a new address, and another broker its old one. If this fails too, the next attempt asks again.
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

    // Our brokers answer in the order of the request.
    let answers = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let asked = attempts.iter().map(|attempt| attempt.partition.partition.0);
    if !answers.clone().map(|answer| answer.index).eq(asked) {
        return Err(ClientError::Correlation);
    }
    Ok(answers.map(reply).collect())
}

fn reply(answer: &PartitionProduceResponse) -> BatchReply {
    let of_record = answer.record_errors.first().and_then(|error| error.batch_index_error_message.as_ref());
    let why = match (answer.error_code, of_record.or(answer.error_message.as_ref())) {
        (ErrorCode::None, _) => {
            let append_time = Timestamp(answer.log_append_time_ms);
            return BatchReply::Appended { offset: Offset(answer.base_offset), append_time };
        }
        (ErrorCode::RequestTimedOut, _) => "its leader waits for a follower or for its disk".to_owned(),
        (code, Some(message)) => format!("{message} ({})", code.name()),
        (code, None) => format!("its leader answers {}", code.name()),
    };
    BatchReply::Failed(answer.error_code, why)
}
