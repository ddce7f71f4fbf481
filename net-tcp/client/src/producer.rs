//! The producer, which partitions, batches and sends records, and reports the outcome of each.
//!
//! One task drives the [`Accumulator`], which makes all decisions. One task per broker sends that broker's
//! requests in the decided order. Handles are cheap to clone, and accepted records are still delivered or
//! failed after all handles are dropped.

use super::cluster::Brokers;
use super::{ClientError, Cluster, Dial, Pending, Topic};
use highwater_core::client::partitioner::Partitioner;
use highwater_core::client::producer::{
    Accumulator, BatchId, Delivery, DeliveryError, Lane, NewRecord, Outgoing, ProduceRefusal, SendResult,
    Settings,
};
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Token};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_core::time::Instant as CoreInstant;
use highwater_protocol::messages::{
    InitProducerIdRequest, PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData,
};
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

/// The batching, durability and buffering options of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// The batching and retry settings.
    pub settings: Settings,
    /// Whether the broker rejects duplicate and out-of-order batches (`enable.idempotence`). Requires
    /// [`Acks::All`].
    pub idempotent: bool,
    /// The replicas that must store a record before it counts as delivered (`acks`).
    pub acks: Acks,
    /// The maximum total size of buffered and in-flight records (`buffer.memory`). At this limit, sending
    /// waits.
    pub buffer_bytes_max: u32,
    /// The random seed for choosing the partitions of records without a key.
    pub partitioner_seed: u64,
}

/// The replicas that must store a record before it counts as delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// No acknowledgement: a record counts as delivered once it is sent (`acks=0`).
    None,
    /// Only the partition leader must store the record (`acks=1`).
    Leader,
    /// All in-sync replicas must store the record (`acks=all`).
    All,
}

impl Acks {
    const fn code(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            settings: Settings::default(),
            idempotent: true,
            acks: Acks::All,
            buffer_bytes_max: 32 << 20,
            partitioner_seed: 0,
        }
    }
}

/// Sends records to a cluster.
#[derive(Debug)]
pub struct Producer<D> {
    inner: Arc<Inner<D>>,
}

#[derive(Debug)]
struct Inner<D> {
    cluster: Cluster<D>,
    options: ProducerOptions,
    partitioners: Mutex<SortedMap<String, Partitioner>>,
    room: Arc<Semaphore>,
    commands: mpsc::UnboundedSender<Command>,
}

#[derive(Debug)]
enum Command {
    Send { lane: Lane, record: NewRecord, fate: Fate },
    Flush(oneshot::Sender<()>),
}

/// The state that a transaction shares with the producer that sends its records.
#[derive(Debug)]
pub(super) struct Sending {
    pub(super) transactional_id: String,
    /// The first error from sending a record or committing offsets in this transaction.
    pub(super) failure: tokio::sync::OnceCell<SendError>,
}

/// A record that awaits its delivery result: the channel for that result, and the record's share of the buffer
/// limit.
#[derive(Debug)]
struct Fate {
    told: oneshot::Sender<Result<RecordMetadata, DeliveryError>>,
    partition: PartitionIndex,
    _room: OwnedSemaphorePermit,
}

/// The partition and offset of a delivered record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The partition to which the record was written.
    pub partition: PartitionIndex,
    /// The record's offset, or −1 if the broker did not report it (with `acks=0`, or for a duplicate of an old
    /// batch).
    pub offset: Offset,
}

/// A handle to a record that the producer has accepted for delivery. Awaiting the result is optional.
#[derive(Debug)]
pub struct InFlight(oneshot::Receiver<Result<RecordMetadata, DeliveryError>>);

impl InFlight {
    /// Waits until the record is delivered or its delivery has failed.
    pub async fn delivered(self) -> Result<RecordMetadata, SendError> {
        self.0.await.map_err(|_| SendError::Client(ClientError::Closed))?.map_err(SendError::Delivery)
    }
}

/// Why a record was not sent or not delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The producer did not accept the record: the topic or partition does not exist, or the cluster is
    /// unreachable.
    Client(ClientError),
    /// The producer accepted the record, but its delivery failed permanently.
    Delivery(DeliveryError),
}

impl std::fmt::Display for SendError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Client(error) => error.fmt(f),
            Self::Delivery(DeliveryError { cause, message: None, .. }) => {
                write!(f, "not delivered: {cause:?}")
            }
            Self::Delivery(DeliveryError { cause, message: Some(message), .. }) => {
                write!(f, "not delivered: {message} ({cause:?})")
            }
        }
    }
}

impl std::error::Error for SendError {}

impl From<ClientError> for SendError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl<D> Clone for Producer<D> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

impl<D> Inner<D> {
    fn partitioners(&self) -> MutexGuard<'_, SortedMap<String, Partitioner>> {
        self.partitioners.lock()
    }
}

impl<D: Dial> Producer<D> {
    /// Creates a producer. An idempotent producer first obtains its producer id from a broker.
    pub async fn new(cluster: Cluster<D>, options: ProducerOptions) -> Result<Self, ClientError> {
        let identity = if options.idempotent { Some(identify(&cluster.brokers).await?) } else { None };
        let accumulator = Accumulator::new(options.settings, identity);
        Ok(Self::start(cluster, options, accumulator, None))
    }

    pub(super) fn start(
        cluster: Cluster<D>,
        options: ProducerOptions,
        accumulator: Accumulator,
        transaction: Option<Arc<Sending>>,
    ) -> Self {
        let (commands, queue) = mpsc::unbounded_channel();
        let driver = Driver::new(cluster.brokers.clone(), &options, accumulator, transaction);
        driver.spawn(queue);
        let room = Arc::new(Semaphore::new(options.buffer_bytes_max as usize));
        Self { inner: Arc::new(Inner { cluster, options, partitioners: Mutex::default(), room, commands }) }
    }

    /// Queues a record for sending. It goes to `partition` if given, or else to the partition for its key;
    /// records without a key change partition from batch to batch.
    ///
    /// Waits while the buffer is full. The records of one partition retain the order of these calls.
    pub async fn send(
        &self,
        topic: &str,
        partition: Option<PartitionIndex>,
        record: NewRecord,
    ) -> Result<InFlight, SendError> {
        let inner = &self.inner;
        let size_bytes = record.size_bytes();
        let permits = u32::try_from(size_bytes)
            .map_or(inner.options.buffer_bytes_max, |n| n.min(inner.options.buffer_bytes_max));
        let room = inner.room.clone().acquire_many_owned(permits.max(1)).await;
        let room = room.map_err(|_| ClientError::Closed)?;
        let known = inner.cluster.topic(topic).await?;
        if !inner.partitioners().contains_key(topic) {
            // Records can wait for a broker that is down, but a wrong advertised address never recovers, so
            // fail early.
            inner.cluster.brokers.check_addresses().await?;
        }
        let partition = self.choose(&known, partition, &record)?;
        let lane = Lane { topic: topic.into(), partition };
        let (told, fate) = oneshot::channel();
        let fate_told = Fate { told, partition, _room: room };
        let command = Command::Send { lane, record, fate: fate_told };
        inner.commands.send(command).map_err(|_| ClientError::Closed)?;
        Ok(InFlight(fate))
    }

    /// Sends lingering batches immediately, and waits until all records sent so far are delivered or have
    /// failed.
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        if self.inner.commands.send(Command::Flush(done)).is_ok() {
            // A driver that has stopped has nothing left to flush.
            let _ = flushed.await;
        }
    }

    fn choose(
        &self,
        topic: &Topic,
        asked: Option<PartitionIndex>,
        record: &NewRecord,
    ) -> Result<PartitionIndex, ClientError> {
        let options = &self.inner.options;
        let mut partitioners = self.inner.partitioners();
        if !partitioners.contains_key(&topic.name) {
            let partitioner = Partitioner::new(options.settings.batch_bytes_max, options.partitioner_seed);
            partitioners.insert(topic.name.clone(), partitioner);
        }
        let partitioner = partitioners.get_mut(&topic.name).expect("the partitioner was just inserted");
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let is_led = |partition| topic.leader(partition).is_ok();
        let (key, size_bytes) = (record.key.as_deref(), record.size_bytes());
        let chosen = partitioner.partition(asked, key, size_bytes, partitions, is_led);
        chosen.map_err(|e| ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, Some(e.to_string())))
    }
}

async fn identify(cluster: &Brokers) -> Result<(ProducerId, ProducerEpoch), ClientError> {
    let request = InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
    cluster
        .retry(|| async {
            let answer = cluster.any().await?.send(&request).await?;
            match answer.error_code {
                ErrorCode::None => Ok((ProducerId(answer.producer_id), ProducerEpoch(answer.producer_epoch))),
                code => Err(ClientError::kafka(code)),
            }
        })
        .await
}

/// The result of one attempt to send a record batch.
struct Settled {
    lane: Lane,
    id: BatchId,
    outcome: SendResult,
}

/// The channel that reports batch outcomes to the driver, with one message for all batches of a request.
type Settlements = mpsc::UnboundedSender<Vec<Settled>>;

/// The record batches for one Produce request to one broker, each with its topic id.
struct Shipment {
    batches: Vec<(Outgoing, Uuid)>,
}

/// The producer's background task, which feeds commands and batch outcomes to the [`Accumulator`] and
/// dispatches ready batches.
struct Driver {
    cluster: Brokers,
    accumulator: Accumulator,
    transaction: Option<Arc<Sending>>,
    acks: Acks,
    started: Instant,
    token_next: u64,
    fates: SortedMap<Token, Fate>,
    flushes: Vec<oneshot::Sender<()>>,
    /// One request queue per broker, so that an unavailable broker does not block the others.
    brokers: SortedMap<BrokerId, mpsc::UnboundedSender<Shipment>>,
    settled: Settlements,
    settlements: mpsc::UnboundedReceiver<Vec<Settled>>,
}

impl Driver {
    fn new(
        cluster: Brokers,
        options: &ProducerOptions,
        accumulator: Accumulator,
        transaction: Option<Arc<Sending>>,
    ) -> Self {
        let (settled, settlements) = mpsc::unbounded_channel();
        Self {
            cluster,
            accumulator,
            transaction,
            acks: options.acks,
            started: Instant::now(),
            token_next: 0,
            fates: SortedMap::new(),
            flushes: Vec::new(),
            brokers: SortedMap::new(),
            settled,
            settlements,
        }
    }

    /// Spawns the driver's task. This function is not generic, so that the task is compiled in this crate.
    fn spawn(self, commands: mpsc::UnboundedReceiver<Command>) {
        tokio::spawn(self.run(commands));
    }

    /// Runs until all producer handles are dropped and every accepted record is delivered or has failed.
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let mut is_open = true;
        while is_open || !self.accumulator.is_empty() {
            let due = self.accumulator.next_timeout().map(|at| self.started + at.since(CoreInstant::ZERO));
            tokio::select! {
                biased;
                () = sleep_until(due.unwrap_or(self.started)), if due.is_some() => {}
                settled = self.settlements.recv() => self.settle(settled),
                command = commands.recv(), if is_open => match command {
                    Some(command) => self.take(command, &mut commands),
                    None => is_open = false,
                },
            }
            let late = self.accumulator.handle_timeout(self.now());
            self.tell(late);
            if self.accumulator.wants_identity() {
                self.renew_identity().await;
            }
            self.ship(!is_open);
            if self.accumulator.is_empty() {
                for flush in self.flushes.drain(..) {
                    // The caller of `flush` may have stopped waiting.
                    let _ = flush.send(());
                }
            }
        }
    }

    fn now(&self) -> CoreInstant {
        let nanos = self.started.elapsed().as_nanos();
        CoreInstant::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Handles `command` and all commands queued after it, so that records that were sent together share
    /// batches.
    fn take(&mut self, command: Command, more: &mut mpsc::UnboundedReceiver<Command>) {
        const COMMANDS_MAX: usize = 1000;
        let now = self.now();
        let mut next = Some(command);
        for _ in 0..COMMANDS_MAX {
            match next {
                Some(Command::Send { lane, record, fate }) => {
                    let token = Token(self.token_next);
                    self.token_next += 1;
                    self.fates.insert(token, fate);
                    self.accumulator.push(now, &lane, &record, token);
                }
                Some(Command::Flush(done)) => self.flushes.push(done),
                None => return,
            }
            next = more.try_recv().ok();
        }
        if let Some(command) = next {
            self.take(command, more);
        }
    }

    fn settle(&mut self, settled: Option<Vec<Settled>>) {
        let now = self.now();
        let mut next = settled;
        while let Some(settled) = next {
            for Settled { lane, id, outcome } in settled {
                let deliveries = self.accumulator.settle(now, &lane, id, outcome);
                self.tell(deliveries);
            }
            next = self.settlements.try_recv().ok();
        }
    }

    fn tell(&mut self, deliveries: Vec<Delivery>) {
        for Delivery { token, result } in deliveries {
            if let (Some(transaction), Err(error)) = (&self.transaction, &result) {
                let _ = transaction.failure.set(SendError::Delivery(error.clone()));
            }
            if let Some(fate) = self.fates.remove(&token) {
                let partition = fate.partition;
                // The caller may have dropped its `InFlight` handle.
                let _ = fate.told.send(result.map(|offset| RecordMetadata { partition, offset }));
            }
        }
    }

    async fn renew_identity(&mut self) {
        match identify(&self.cluster).await {
            Ok(identity) => {
                let given_up = self.accumulator.renew_identity(identity);
                self.tell(given_up);
            }
            // The next record or timeout triggers another attempt.
            Err(error) => tracing::warn!(%error, "could not renew the producer id"),
        }
    }

    /// Sends the batches that are ready, grouped into requests by partition leader.
    fn ship(&mut self, closes: bool) {
        let flushes = closes || !self.flushes.is_empty();
        let mut shipments: SortedMap<BrokerId, Shipment> = SortedMap::new();
        let mut leaderless: SortedMap<Arc<str>, Vec<Outgoing>> = SortedMap::new();
        for outgoing in self.accumulator.take_ready(self.now(), flushes) {
            match self.cluster.known_leader(&outgoing.lane.topic, outgoing.lane.partition) {
                Some((leader, topic_id)) => {
                    let shipment = shipments.entry(leader).or_insert(Shipment { batches: Vec::new() });
                    // Batches of the same partition are adjacent.
                    if shipment.batches.last().is_some_and(|(last, _)| last.lane == outgoing.lane) {
                        // Kafka rejects a request with more than one batch for a partition.
                        let full =
                            std::mem::replace(shipment, Shipment { batches: vec![(outgoing, topic_id)] });
                        self.send_to(leader, full);
                    } else {
                        shipment.batches.push((outgoing, topic_id));
                    }
                }
                None => leaderless.entry(outgoing.lane.topic.clone()).or_default().push(outgoing),
            }
        }
        for (topic, batches) in leaderless {
            self.look_up(topic, batches);
        }
        for (leader, shipment) in shipments {
            self.send_to(leader, shipment);
        }
    }

    fn send_to(&mut self, leader: BrokerId, shipment: Shipment) {
        let queue = self.brokers.entry(leader).or_insert_with(|| {
            let (queue, shipments) = mpsc::unbounded_channel();
            let (cluster, settled, acks) = (self.cluster.clone(), self.settled.clone(), self.acks);
            let id = self.transaction.as_ref().map(|transaction| transaction.transactional_id.clone());
            tokio::spawn(async move { serve_broker(&cluster, leader, acks, id, shipments, settled).await });
            queue
        });
        assert!(queue.send(shipment).is_ok(), "a broker's task lives as long as its queue");
    }

    /// Refreshes the metadata of `topic` with one request, and then returns `batches` to the accumulator for a
    /// retry.
    fn look_up(&self, topic: Arc<str>, batches: Vec<Outgoing>) {
        let (cluster, settled) = (self.cluster.clone(), self.settled.clone());
        tokio::spawn(async move {
            if let Err(error) = cluster.refresh(Some(&[&topic])).await {
                tracing::debug!(%topic, %error, "leader lookup failed");
            }
            settle_all(&settled, batches, SendResult::NotSent);
        });
    }
}

/// Sends one broker's Produce requests in order. Separate tasks await the responses, so that several requests
/// can be in flight.
async fn serve_broker(
    cluster: &Brokers,
    broker: BrokerId,
    acks: Acks,
    transactional_id: Option<String>,
    mut shipments: mpsc::UnboundedReceiver<Shipment>,
    settled: Settlements,
) {
    while let Some(Shipment { batches }) = shipments.recv().await {
        let request = produce_request(&batches, acks, cluster.options().client.request_max);
        let request = ProduceRequest { transactional_id: transactional_id.clone(), ..request };
        let begun = match cluster.broker(broker).await {
            Ok(connection) if acks == Acks::None => connection.send_unanswered(&request).map(|()| None),
            Ok(connection) => connection.begin(&request).await.map(Some),
            Err(error) => Err(error),
        };
        match begun {
            Ok(Some(pending)) => {
                let settled = settled.clone();
                let cluster = cluster.clone();
                tokio::spawn(async move { answer(&cluster, pending, batches, &settled).await });
            }
            Ok(None) => {
                settle_all(&settled, without_ids(batches), SendResult::Appended { base_offset: Offset(-1) });
            }
            Err(error) => {
                tracing::debug!(%broker, %error, "produce not sent");
                forget_topics(cluster, &batches);
                settle_all(&settled, without_ids(batches), SendResult::NotSent);
            }
        }
    }
}

async fn answer(
    cluster: &Brokers,
    pending: Pending<ProduceRequest>,
    batches: Vec<(Outgoing, Uuid)>,
    settled: &Settlements,
) {
    let answer = match pending.answer().await {
        Ok(answer) => answer,
        Err(error) => {
            tracing::debug!(%error, "produce request failed without an answer");
            forget_topics(cluster, &batches);
            return settle_all(settled, without_ids(batches), SendResult::Unknown);
        }
    };
    let outcomes = outcomes(&answer);
    let outcome = |(Outgoing { lane, id, .. }, topic_id): (Outgoing, Uuid)| {
        // From version 13 on, responses identify topics by id instead of name (KIP-516).
        let found = outcomes
            .get(&(&*lane.topic, Uuid::default(), lane.partition))
            .or_else(|| outcomes.get(&("", topic_id, lane.partition)));
        let outcome = found.cloned().unwrap_or(SendResult::Unknown);
        if !matches!(outcome, SendResult::Appended { .. }) {
            cluster.forget(&lane.topic);
        }
        Settled { lane, id, outcome }
    };
    // The driver may have stopped.
    let _ = settled.send(batches.into_iter().map(outcome).collect());
}

/// Indexes the partition results of a Produce response by topic name, or by topic id if the response has no
/// names.
fn outcomes(answer: &ProduceResponse) -> SortedMap<(&str, Uuid, PartitionIndex), SendResult> {
    let mut outcomes = SortedMap::new();
    for topic in &answer.responses {
        let id = if topic.name.is_empty() { topic.topic_id } else { Uuid::default() };
        for partition in &topic.partition_responses {
            let outcome = match partition.error_code.is_error() {
                true => SendResult::Refused(refusal(partition)),
                false => SendResult::Appended { base_offset: Offset(partition.base_offset) },
            };
            outcomes.insert((topic.name.as_str(), id, PartitionIndex(partition.index)), outcome);
        }
    }
    outcomes
}

/// Extracts the broker's error code and messages for a rejected batch and for its individual records.
fn refusal(answer: &PartitionProduceResponse) -> ProduceRefusal {
    let message = answer.error_message.as_deref().filter(|message| !message.is_empty());
    let faults = answer.record_errors.iter().map(|fault| {
        let message = fault.batch_index_error_message.as_deref().or(message);
        (fault.batch_index, message.unwrap_or(answer.error_code.name()).into())
    });
    ProduceRefusal { code: answer.error_code, message: message.map(Into::into), records: faults.collect() }
}

/// Discards the cached metadata of the batches' topics, because their leaders may have changed after any
/// failure.
fn forget_topics(cluster: &Brokers, batches: &[(Outgoing, Uuid)]) {
    for (Outgoing { lane, .. }, _) in batches {
        cluster.forget(&lane.topic);
    }
}

fn without_ids(batches: Vec<(Outgoing, Uuid)>) -> impl Iterator<Item = Outgoing> {
    batches.into_iter().map(|(outgoing, _)| outgoing)
}

fn settle_all(settled: &Settlements, batches: impl IntoIterator<Item = Outgoing>, outcome: SendResult) {
    let settle = |Outgoing { lane, id, .. }| Settled { lane, id, outcome: outcome.clone() };
    // The driver may have stopped.
    let _ = settled.send(batches.into_iter().map(settle).collect());
}

fn produce_request(batches: &[(Outgoing, Uuid)], acks: Acks, timeout: Duration) -> ProduceRequest {
    let mut topics: SortedMap<&str, TopicProduceData> = SortedMap::new();
    for (Outgoing { lane, bytes, .. }, topic_id) in batches {
        let topic = topics.entry(&lane.topic).or_insert_with(|| TopicProduceData {
            name: lane.topic.to_string(),
            topic_id: *topic_id,
            ..Default::default()
        });
        let data = PartitionProduceData { index: lane.partition.0, records: Some(bytes.clone()) };
        topic.partition_data.push(data);
    }
    ProduceRequest {
        transactional_id: None,
        acks: acks.code(),
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
        topic_data: topics.into_values().collect(),
    }
}
