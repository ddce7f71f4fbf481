//! The producer, which partitions, batches and sends records, and reports the outcome of each.
//!
//! One background task, the driver, runs the [`RecordAccumulator`], which makes all decisions. One task per
//! broker sends that broker's requests in the decided order. Handles are cheap to clone, and accepted records
//! are still delivered or failed after all handles are dropped.

use super::cluster::ClusterClient;
use super::{ClientError, Cluster, Dial, Pending, Topic};
use highwater_core::client::partitioner::Partitioner;
use highwater_core::client::producer::{
    BatchId, DeliveryError, Lane, NewRecord, OutgoingBatch, ProduceRejection, RecordAccumulator,
    RecordDelivery, SendResult, Settings,
};
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Token};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant as CoreInstant;
use highwater_protocol::messages::{
    InitProducerIdRequest, PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData,
};
use highwater_protocol::{ErrorCode, Uuid};
use parking_lot::{Mutex, MutexGuard};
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
    inner: Arc<ProducerState<D>>,
}

#[derive(Debug)]
struct ProducerState<D> {
    cluster: Cluster<D>,
    options: ProducerOptions,
    partitioners: Mutex<SortedMap<String, Partitioner>>,
    buffer_permits: Arc<Semaphore>,
    commands: mpsc::UnboundedSender<ProducerCommand>,
}

#[derive(Debug)]
enum ProducerCommand {
    Send { topic_partition: Lane, record: NewRecord, pending: PendingRecord },
    Flush(oneshot::Sender<()>),
}

/// The state that a transaction shares with the producer that sends its records.
#[derive(Debug)]
pub(super) struct TransactionContext {
    pub(super) transactional_id: String,
    /// The first error from sending a record or committing offsets in this transaction.
    pub(super) failure: tokio::sync::OnceCell<SendError>,
}

/// A record that awaits its delivery result: the channel for that result, and the record's share of the buffer
/// limit.
#[derive(Debug)]
struct PendingRecord {
    result_sender: oneshot::Sender<Result<RecordMetadata, DeliveryError>>,
    partition: PartitionIndex,
    _permit: OwnedSemaphorePermit,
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
    /// The producer did not accept the record, for example because the topic or partition does not exist or the
    /// cluster is unreachable. This variant also reports a transaction's failed requests, and a producer whose
    /// background task has stopped.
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

impl<D> ProducerState<D> {
    fn partitioners(&self) -> MutexGuard<'_, SortedMap<String, Partitioner>> {
        self.partitioners.lock()
    }
}

impl<D: Dial> Producer<D> {
    /// Creates a producer. An idempotent producer first obtains its producer id from a broker.
    pub async fn new(cluster: Cluster<D>, options: ProducerOptions) -> Result<Self, ClientError> {
        let identity =
            if options.idempotent { Some(init_producer_id(&cluster.brokers).await?) } else { None };
        let accumulator = RecordAccumulator::new(options.settings, identity);
        Ok(Self::start(cluster, options, accumulator, None))
    }

    pub(super) fn start(
        cluster: Cluster<D>,
        options: ProducerOptions,
        accumulator: RecordAccumulator,
        transaction: Option<Arc<TransactionContext>>,
    ) -> Self {
        let (commands, queue) = mpsc::unbounded_channel();
        let driver = ProducerDriver::new(cluster.brokers.clone(), &options, accumulator, transaction);
        driver.spawn(queue);
        let buffer_permits = Arc::new(Semaphore::new(options.buffer_bytes_max as usize));
        Self {
            inner: Arc::new(ProducerState {
                cluster,
                options,
                partitioners: Mutex::default(),
                buffer_permits,
                commands,
            }),
        }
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
        let permit = inner.buffer_permits.clone().acquire_many_owned(permits.max(1)).await;
        let permit = permit.map_err(|_| ClientError::Closed)?;
        let metadata = inner.cluster.topic(topic).await?;
        if !inner.partitioners().contains_key(topic) {
            // Records can wait for a broker that is down, but a wrong advertised address never recovers, so
            // fail early.
            inner.cluster.brokers.check_addresses().await?;
        }
        let partition = self.choose_partition(&metadata, partition, &record)?;
        let topic_partition = Lane { topic: topic.into(), partition };
        let (result_sender, receiver) = oneshot::channel();
        let pending = PendingRecord { result_sender, partition, _permit: permit };
        let command = ProducerCommand::Send { topic_partition, record, pending };
        inner.commands.send(command).map_err(|_| ClientError::Closed)?;
        Ok(InFlight(receiver))
    }

    /// Sends lingering batches immediately, and waits until the producer has no undelivered records: all are
    /// delivered or have failed. This includes records that other handles send during the wait.
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        if self.inner.commands.send(ProducerCommand::Flush(done)).is_ok() {
            // A driver that has stopped has nothing left to flush.
            let _ = flushed.await;
        }
    }

    fn choose_partition(
        &self,
        topic: &Topic,
        requested: Option<PartitionIndex>,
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
        let has_leader = |partition| topic.leader(partition).is_ok();
        let (key, size_bytes) = (record.key.as_deref(), record.size_bytes());
        let chosen = partitioner.partition(requested, key, size_bytes, partitions, has_leader);
        chosen.map_err(|e| ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, Some(e.to_string())))
    }
}

async fn init_producer_id(cluster: &ClusterClient) -> Result<(ProducerId, ProducerEpoch), ClientError> {
    let request = InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
    cluster
        .retry(|| async {
            let response = cluster.any().await?.send(&request).await?;
            match response.error_code {
                ErrorCode::None => {
                    Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
                }
                code => Err(ClientError::kafka(code)),
            }
        })
        .await
}

/// The result of one attempt to send a record batch.
struct BatchOutcome {
    topic_partition: Lane,
    id: BatchId,
    outcome: SendResult,
}

/// The channel that reports the results of sending batches to the producer's background task, with one message
/// for all batches of a request.
type OutcomeSender = mpsc::UnboundedSender<Vec<BatchOutcome>>;

/// The record batches for one Produce request to one broker, each with its topic id.
struct RequestBatches {
    batches: Vec<(OutgoingBatch, Uuid)>,
}

/// The producer's background task, which feeds commands and batch outcomes to the [`RecordAccumulator`] and
/// dispatches ready batches.
struct ProducerDriver {
    cluster: ClusterClient,
    accumulator: RecordAccumulator,
    transaction: Option<Arc<TransactionContext>>,
    acks: Acks,
    started: Instant,
    next_token: u64,
    pending_records: SortedMap<Token, PendingRecord>,
    flushes: Vec<oneshot::Sender<()>>,
    /// One request queue per broker, so that an unavailable broker does not block the others.
    brokers: SortedMap<BrokerId, mpsc::UnboundedSender<RequestBatches>>,
    outcome_sender: OutcomeSender,
    outcome_receiver: mpsc::UnboundedReceiver<Vec<BatchOutcome>>,
}

impl ProducerDriver {
    fn new(
        cluster: ClusterClient,
        options: &ProducerOptions,
        accumulator: RecordAccumulator,
        transaction: Option<Arc<TransactionContext>>,
    ) -> Self {
        let (outcome_sender, outcome_receiver) = mpsc::unbounded_channel();
        Self {
            cluster,
            accumulator,
            transaction,
            acks: options.acks,
            started: Instant::now(),
            next_token: 0,
            pending_records: SortedMap::new(),
            flushes: Vec::new(),
            brokers: SortedMap::new(),
            outcome_sender,
            outcome_receiver,
        }
    }

    /// Spawns the producer's background task. This function is not generic, so that the task is compiled in
    /// this crate.
    fn spawn(self, commands: mpsc::UnboundedReceiver<ProducerCommand>) {
        tokio::spawn(self.run(commands));
    }

    /// Runs until all producer handles are dropped and every accepted record is delivered or has failed.
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<ProducerCommand>) {
        let mut is_open = true;
        while is_open || !self.accumulator.is_empty() {
            let deadline =
                self.accumulator.next_timeout().map(|at| self.started + at.since(CoreInstant::ZERO));
            tokio::select! {
                biased;
                () = sleep_until(deadline.unwrap_or(self.started)), if deadline.is_some() => {}
                outcomes = self.outcome_receiver.recv() => self.handle_outcomes(outcomes),
                command = commands.recv(), if is_open => match command {
                    Some(command) => self.handle_commands(command, &mut commands),
                    None => is_open = false,
                },
            }
            let expired = self.accumulator.handle_timeout(self.now());
            self.report_deliveries(expired);
            if self.accumulator.needs_new_identity() {
                self.renew_identity().await;
            }
            self.send_ready(!is_open);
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

    /// Applies `command` and all commands queued after it: adds their records to the accumulator and registers
    /// their flushes. Draining the queue lets records that were sent together share batches.
    fn handle_commands(
        &mut self,
        command: ProducerCommand,
        commands: &mut mpsc::UnboundedReceiver<ProducerCommand>,
    ) {
        const COMMANDS_MAX: usize = 1000;
        let now = self.now();
        let mut next = Some(command);
        for _ in 0..COMMANDS_MAX {
            match next {
                Some(ProducerCommand::Send { topic_partition, record, pending }) => {
                    let token = Token(self.next_token);
                    self.next_token += 1;
                    self.pending_records.insert(token, pending);
                    self.accumulator.push(now, &topic_partition, &record, token);
                }
                Some(ProducerCommand::Flush(done)) => self.flushes.push(done),
                None => return,
            }
            next = commands.try_recv().ok();
        }
        if let Some(command) = next {
            self.handle_commands(command, commands);
        }
    }

    fn handle_outcomes(&mut self, outcomes: Option<Vec<BatchOutcome>>) {
        let now = self.now();
        let mut next = outcomes;
        while let Some(outcomes) = next {
            for BatchOutcome { topic_partition, id, outcome } in outcomes {
                let deliveries = self.accumulator.complete_batch(now, &topic_partition, id, outcome);
                self.report_deliveries(deliveries);
            }
            next = self.outcome_receiver.try_recv().ok();
        }
    }

    fn report_deliveries(&mut self, deliveries: Vec<RecordDelivery>) {
        for RecordDelivery { token, result } in deliveries {
            if let (Some(transaction), Err(error)) = (&self.transaction, &result) {
                let _ = transaction.failure.set(SendError::Delivery(error.clone()));
            }
            if let Some(pending) = self.pending_records.remove(&token) {
                let partition = pending.partition;
                // The caller may have dropped its `InFlight` handle.
                let _ = pending.result_sender.send(result.map(|offset| RecordMetadata { partition, offset }));
            }
        }
    }

    async fn renew_identity(&mut self) {
        match init_producer_id(&self.cluster).await {
            Ok(identity) => {
                let failed = self.accumulator.renew_identity(identity);
                self.report_deliveries(failed);
            }
            // The next record or timeout triggers another attempt.
            Err(error) => tracing::warn!(%error, "could not renew the producer id"),
        }
    }

    /// Sends the batches that are ready, grouped into requests by partition leader. Batches do not linger while
    /// a flush is pending, or if `is_closing` is set because all producer handles have been dropped.
    fn send_ready(&mut self, is_closing: bool) {
        let should_flush = is_closing || !self.flushes.is_empty();
        let mut requests: SortedMap<BrokerId, RequestBatches> = SortedMap::new();
        let mut leaderless: SortedMap<Arc<str>, Vec<OutgoingBatch>> = SortedMap::new();
        for outgoing in self.accumulator.take_ready(self.now(), should_flush) {
            match self.cluster.known_leader(&outgoing.partition.topic, outgoing.partition.partition) {
                Some((leader, topic_id)) => {
                    let request_batches =
                        requests.entry(leader).or_insert(RequestBatches { batches: Vec::new() });
                    // Batches of the same partition are adjacent.
                    if request_batches
                        .batches
                        .last()
                        .is_some_and(|(last, _)| last.partition == outgoing.partition)
                    {
                        // Kafka rejects a request with more than one batch for a partition.
                        let full = std::mem::replace(
                            request_batches,
                            RequestBatches { batches: vec![(outgoing, topic_id)] },
                        );
                        self.send_to(leader, full);
                    } else {
                        request_batches.batches.push((outgoing, topic_id));
                    }
                }
                None => leaderless.entry(outgoing.partition.topic.clone()).or_default().push(outgoing),
            }
        }
        for (topic, batches) in leaderless {
            self.refresh_leaders(topic, batches);
        }
        for (leader, request_batches) in requests {
            self.send_to(leader, request_batches);
        }
    }

    fn send_to(&mut self, leader: BrokerId, request_batches: RequestBatches) {
        let queue = self.brokers.entry(leader).or_insert_with(|| {
            let (queue, requests) = mpsc::unbounded_channel();
            let (cluster, outcome_sender, acks) =
                (self.cluster.clone(), self.outcome_sender.clone(), self.acks);
            let id = self.transaction.as_ref().map(|transaction| transaction.transactional_id.clone());
            tokio::spawn(
                async move { serve_broker(&cluster, leader, acks, id, requests, outcome_sender).await },
            );
            queue
        });
        assert!(queue.send(request_batches).is_ok(), "a broker's task lives as long as its queue");
    }

    /// Spawns a task that refreshes the metadata of `topic`, and then reports `batches`, whose leaders are
    /// unknown, as not sent, so that the producer retries them.
    fn refresh_leaders(&self, topic: Arc<str>, batches: Vec<OutgoingBatch>) {
        let (cluster, outcome_sender) = (self.cluster.clone(), self.outcome_sender.clone());
        tokio::spawn(async move {
            if let Err(error) = cluster.refresh(Some(&[&topic])).await {
                tracing::debug!(%topic, %error, "leader lookup failed");
            }
            report_outcomes(&outcome_sender, batches, SendResult::NotSent);
        });
    }
}

/// Sends one broker's Produce requests in order. Separate tasks await the responses, so that several requests
/// can be in flight.
async fn serve_broker(
    cluster: &ClusterClient,
    broker: BrokerId,
    acks: Acks,
    transactional_id: Option<String>,
    mut requests: mpsc::UnboundedReceiver<RequestBatches>,
    outcome_sender: OutcomeSender,
) {
    while let Some(RequestBatches { batches }) = requests.recv().await {
        let request = produce_request(&batches, acks, cluster.options().client.request_max);
        let request = ProduceRequest { transactional_id: transactional_id.clone(), ..request };
        let sent = match cluster.broker(broker).await {
            Ok(connection) if acks == Acks::None => connection.send_unanswered(&request).map(|()| None),
            Ok(connection) => connection.begin(&request).await.map(Some),
            Err(error) => Err(error),
        };
        match sent {
            Ok(Some(pending)) => {
                let outcome_sender = outcome_sender.clone();
                let cluster = cluster.clone();
                tokio::spawn(
                    async move { await_response(&cluster, pending, batches, &outcome_sender).await },
                );
            }
            Ok(None) => {
                report_outcomes(
                    &outcome_sender,
                    without_ids(batches),
                    SendResult::Appended { base_offset: Offset(-1) },
                );
            }
            Err(error) => {
                tracing::debug!(%broker, %error, "produce not sent");
                forget_topics(cluster, &batches);
                report_outcomes(&outcome_sender, without_ids(batches), SendResult::NotSent);
            }
        }
    }
}

async fn await_response(
    cluster: &ClusterClient,
    pending: Pending<ProduceRequest>,
    batches: Vec<(OutgoingBatch, Uuid)>,
    outcome_sender: &OutcomeSender,
) {
    let response = match pending.answer().await {
        Ok(response) => response,
        Err(error) => {
            tracing::debug!(%error, "produce request failed without a response");
            forget_topics(cluster, &batches);
            return report_outcomes(outcome_sender, without_ids(batches), SendResult::Unknown);
        }
    };
    let outcomes = index_outcomes(&response);
    let outcome =
        |(OutgoingBatch { partition: topic_partition, id, .. }, topic_id): (OutgoingBatch, Uuid)| {
            // From version 13 on, responses identify topics by id instead of name (KIP-516).
            let found = outcomes
                .get(&(&*topic_partition.topic, Uuid::default(), topic_partition.partition))
                .or_else(|| outcomes.get(&("", topic_id, topic_partition.partition)));
            let outcome = found.cloned().unwrap_or(SendResult::Unknown);
            if !matches!(outcome, SendResult::Appended { .. }) {
                cluster.forget(&topic_partition.topic);
            }
            BatchOutcome { topic_partition, id, outcome }
        };
    // The driver may have stopped.
    let _ = outcome_sender.send(batches.into_iter().map(outcome).collect());
}

/// Indexes the partition results of a Produce response by topic name, or by topic id if the response has no
/// names.
fn index_outcomes(response: &ProduceResponse) -> SortedMap<(&str, Uuid, PartitionIndex), SendResult> {
    let mut outcomes = SortedMap::new();
    for topic in &response.responses {
        let id = if topic.name.is_empty() { topic.topic_id } else { Uuid::default() };
        for partition in &topic.partition_responses {
            let outcome = match partition.error_code.is_error() {
                true => SendResult::Rejected(parse_rejection(partition)),
                false => SendResult::Appended { base_offset: Offset(partition.base_offset) },
            };
            outcomes.insert((topic.name.as_str(), id, PartitionIndex(partition.index)), outcome);
        }
    }
    outcomes
}

/// Extracts the broker's error code and messages for a rejected batch and for its individual records.
fn parse_rejection(response: &PartitionProduceResponse) -> ProduceRejection {
    let message = response.error_message.as_deref().filter(|message| !message.is_empty());
    let record_errors = response.record_errors.iter().map(|record_error| {
        let message = record_error.batch_index_error_message.as_deref().or(message);
        (record_error.batch_index, message.unwrap_or(response.error_code.name()).into())
    });
    ProduceRejection {
        code: response.error_code,
        message: message.map(Into::into),
        records: record_errors.collect(),
    }
}

/// Discards the cached metadata of the batches' topics, because their leaders may have changed after any
/// failure.
fn forget_topics(cluster: &ClusterClient, batches: &[(OutgoingBatch, Uuid)]) {
    for (OutgoingBatch { partition: topic_partition, .. }, _) in batches {
        cluster.forget(&topic_partition.topic);
    }
}

fn without_ids(batches: Vec<(OutgoingBatch, Uuid)>) -> impl Iterator<Item = OutgoingBatch> {
    batches.into_iter().map(|(outgoing, _)| outgoing)
}

fn report_outcomes(
    outcome_sender: &OutcomeSender,
    batches: impl IntoIterator<Item = OutgoingBatch>,
    outcome: SendResult,
) {
    let to_outcome = |OutgoingBatch { partition: topic_partition, id, .. }| BatchOutcome {
        topic_partition,
        id,
        outcome: outcome.clone(),
    };
    // The driver may have stopped.
    let _ = outcome_sender.send(batches.into_iter().map(to_outcome).collect());
}

fn produce_request(batches: &[(OutgoingBatch, Uuid)], acks: Acks, timeout: Duration) -> ProduceRequest {
    let mut topics: SortedMap<&str, TopicProduceData> = SortedMap::new();
    for (OutgoingBatch { partition: topic_partition, bytes, .. }, topic_id) in batches {
        let topic = topics.entry(&topic_partition.topic).or_insert_with(|| TopicProduceData {
            name: topic_partition.topic.to_string(),
            topic_id: *topic_id,
            ..Default::default()
        });
        let data = PartitionProduceData { index: topic_partition.partition.0, records: Some(bytes.clone()) };
        topic.partition_data.push(data);
    }
    ProduceRequest {
        transactional_id: None,
        acks: acks.code(),
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
        topic_data: topics.into_values().collect(),
    }
}
