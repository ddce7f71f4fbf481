//! The share consumer: a member of a share group, which acknowledges records individually (KIP-932).
//!
//! One background task, the driver, runs the [`ClientShareMember`], which makes all decisions. One task per
//! broker sends that broker's requests, so that an unavailable broker does not block the others.

use super::cluster::ClusterClient;
use super::{ClientError, Cluster, Connection, Dial};
use highwater_core::client::share::{
    ClientShareMember, Delivery, ShareMemberEffect, ShareMemberInput, ShareMemberSettings, TopicLeaders,
};
use highwater_core::ids::{BrokerId, Token, TopicId};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Instant as CoreInstant, Now, Timestamp};
use highwater_protocol::Request;
use highwater_protocol::messages::{
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

pub use highwater_core::client::share::{AcknowledgeType, LostAcknowledgement, SharedRecord};
pub use highwater_core::share::FailureReason;

/// The timeout for finding the group's coordinator. After it, the heartbeat fails and the member retries.
const FIND_COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);
/// The extra time, beyond the fetch wait, for which `ShareConsumer::stop_taking` waits for records that a
/// broker has already sent.
const IN_FLIGHT_GRACE_PERIOD: Duration = Duration::from_millis(250);
/// How long [`ShareConsumer::close`] waits for unresponsive brokers.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of failed acknowledgements that are retained for the next commit to report.
const LOST_ACKNOWLEDGEMENTS_MAX: usize = 10_000;

/// The group identity, fetch limits and acknowledgement mode of a [`ShareConsumer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareOptions {
    /// The id of the share group (`group.id`).
    pub group_id: String,
    /// The member's id, which must be unique within the group: a random UUID, for example.
    pub member_id: String,
    /// The maximum number of records that one [`ShareConsumer::poll`] returns (`max.poll.records`).
    pub records_max: usize,
    /// The maximum time that a poll waits for records (`fetch.max.wait.ms`).
    pub wait_max: Duration,
    /// The maximum size of a fetch response (`fetch.max.bytes`).
    pub fetch_bytes_max: i32,
    /// Whether each poll implicitly accepts the records of the previous poll that were not acknowledged
    /// explicitly (`share.acknowledgement.mode=implicit`).
    pub accepts_by_polling: bool,
    /// Whether the consumer renews its record locks automatically until it acknowledges the records. Otherwise
    /// a lock expires after `share.record.lock.duration.ms`, unless the application extends it with
    /// [`AcknowledgeType::Renew`].
    pub renews_locks: bool,
}

impl ShareOptions {
    /// Creates options for a member of `group_id`, with Kafka's defaults.
    pub fn of_group(group_id: impl Into<String>, member_id: impl Into<String>) -> Self {
        Self {
            group_id: group_id.into(),
            member_id: member_id.into(),
            records_max: 500,
            wait_max: Duration::from_millis(500),
            fetch_bytes_max: 50 << 20,
            accepts_by_polling: true,
            renews_locks: false,
        }
    }
}

/// A member of a share group. Each record that it receives is locked for this member until it is acknowledged
/// or the lock expires.
///
/// ```no_run
/// use highwater_client::{
///     AcknowledgeType, ClientError, Cluster, ClusterOptions, ShareConsumer, ShareOptions, TcpDial,
/// };
///
/// # fn bill(_order: Option<&[u8]>) -> bool { true }
/// # async fn work() -> Result<(), ClientError> {
/// let cluster = Cluster::new(TcpDial::default(), "localhost:9092", ClusterOptions::default())?;
/// let options = ShareOptions::of_group("billing", "till-7");
/// let mut consumer = ShareConsumer::subscribe(cluster, options, ["orders".to_owned()]);
/// for _ in 0..1000 {
///     for record in consumer.poll().await? {
///         if !bill(record.value.as_deref()) {
///             consumer.acknowledge(&record, AcknowledgeType::Release);
///         }
///     }
///     // The next poll would accept all other records. `commit` does so now, and waits until that is persisted.
///     for lost in consumer.commit().await? {
///         eprintln!("{} to {} may come again: {}", lost.first, lost.last, lost.error);
///     }
/// }
/// consumer.close().await
/// # }
/// ```
///
/// The consumer recovers from broker failures, leader changes and lost sessions internally; the affected
/// records are redelivered to this or another member. It returns an error only for a failure that retrying
/// cannot fix, and is unusable afterwards.
#[derive(Debug)]
pub struct ShareConsumer {
    options: ShareOptions,
    commands: mpsc::UnboundedSender<ShareCommand>,
    record_receiver: mpsc::UnboundedReceiver<Result<Vec<SharedRecord>, ClientError>>,
    /// Records that have been received but not yet returned by a poll.
    buffered: VecDeque<SharedRecord>,
    /// The total number of records that polls have returned. The background task receives the demand for
    /// records as a cumulative count, based on this number.
    returned: u64,
    /// The polled records that the next poll or commit accepts implicitly, keyed by the sequence number of
    /// their `Delivery`.
    unacknowledged: SortedMap<u64, Delivery>,
}

#[derive(Debug)]
enum ShareCommand {
    PreferEarliest,
    RequestRecords(u64),
    Acknowledge(Delivery, AcknowledgeType),
    Fail(Delivery, AcknowledgeType, FailureReason),
    Return(Delivery),
    Commit(oneshot::Sender<Vec<LostAcknowledgement>>),
    Close(oneshot::Sender<()>),
}

impl ShareConsumer {
    /// Creates a consumer that joins a share group and subscribes to `topics`.
    pub fn subscribe<D: Dial>(
        cluster: Cluster<D>,
        options: ShareOptions,
        topics: impl IntoIterator<Item = String>,
    ) -> Self {
        let (commands, queue) = mpsc::unbounded_channel();
        let (record_sender, record_receiver) = mpsc::unbounded_channel();
        let driver = ShareDriver::new(cluster.brokers, &options, topics.into_iter().collect(), record_sender);
        driver.spawn(queue);
        let (buffered, unacknowledged) = (VecDeque::new(), SortedMap::new());
        Self { options, commands, record_receiver, buffered, returned: 0, unacknowledged }
    }

    /// Makes a new group start with the oldest records, unless the group has a `share.auto.offset.reset`. Call it
    /// before the first poll. Apache Kafka ignores the preference.
    #[doc(hidden)]
    pub fn prefer_earliest(&self) {
        // If the driver has failed, the next poll reports the error.
        let _ = self.send_command(ShareCommand::PreferEarliest);
    }

    /// Returns the next records, at most [`ShareOptions::records_max`]. The result may be empty.
    ///
    /// Cancel-safe: records that arrive after a call was cancelled are returned by the next call.
    pub async fn poll(&mut self) -> Result<Vec<SharedRecord>, ClientError> {
        self.poll_at_most(self.options.records_max).await
    }

    /// Like [`ShareConsumer::poll`], but returns at most `records_max` records and does not prefetch more. Use
    /// it to request only as many records as there are idle workers.
    pub async fn poll_at_most(&mut self, records_max: usize) -> Result<Vec<SharedRecord>, ClientError> {
        if self.options.accepts_by_polling {
            self.accept_unacknowledged();
        }
        while let Ok(received) = self.record_receiver.try_recv() {
            self.buffered.extend(received?);
        }
        if self.buffered.is_empty() && records_max > 0 {
            // If the driver has failed, its error arrives through the record channel.
            let _ = self.send_command(ShareCommand::RequestRecords(self.returned + records_max as u64));
            if let Ok(received) = timeout(self.options.wait_max, self.record_receiver.recv()).await {
                self.buffered.extend(received.ok_or(ClientError::Closed)??);
            }
            // Stop fetching, so that no records are locked while the application is busy.
            let _ = self.send_command(ShareCommand::RequestRecords(0));
        }
        let records: Vec<_> = self.buffered.drain(..records_max.min(self.buffered.len())).collect();
        self.returned += records.len() as u64;
        if self.options.accepts_by_polling {
            let delivery = |record: &SharedRecord| (record.delivery.number(), record.delivery);
            self.unacknowledged.extend(records.iter().map(delivery));
        }
        Ok(records)
    }

    /// Stops fetching until the next poll, and returns the records that were received but not polled. It first
    /// waits slightly longer than [`ShareOptions::wait_max`] for fetches in flight. Records released after this
    /// call go to other members rather than back to this one.
    pub async fn stop_taking(&mut self) -> Vec<SharedRecord> {
        // If the driver has failed, no fetch is in flight.
        let _ = self.send_command(ShareCommand::RequestRecords(0));
        // A fetch may still be in flight.
        let drain = async {
            while let Some(Ok(records)) = self.record_receiver.recv().await {
                self.buffered.extend(records);
            }
        };
        let _ = timeout(self.options.wait_max + IN_FLIGHT_GRACE_PERIOD, drain).await;
        self.buffered.drain(..).collect()
    }

    /// Acknowledges a record. The acknowledgement is sent with the next poll, or after a short delay.
    pub fn acknowledge(&mut self, record: &SharedRecord, kind: AcknowledgeType) {
        self.unacknowledged.remove(&record.delivery.number());
        // If the driver has failed, the next poll reports the error.
        let _ = self.send_command(ShareCommand::Acknowledge(record.delivery, kind));
    }

    /// Like [`ShareConsumer::acknowledge`], but also sends the reason why processing the record failed. If the
    /// broker then stops redelivering the record and writes it to a dead-letter topic, that copy includes the
    /// reason. A record that is released with a reason backs off, starting with one second, unless the group sets
    /// `highwater.retry.delay.ms`. Apache Kafka ignores the reason.
    pub fn acknowledge_failed(
        &mut self,
        record: &SharedRecord,
        kind: AcknowledgeType,
        reason: FailureReason,
    ) {
        self.unacknowledged.remove(&record.delivery.number());
        // If the driver has failed, the next poll reports the error.
        let _ = self.send_command(ShareCommand::Fail(record.delivery, kind, reason));
    }

    /// Releases a record that the application has not processed, so that another member can acquire it.
    /// Highwater does not count this delivery towards the record's delivery limit; Apache Kafka does.
    pub fn give_back(&mut self, record: &SharedRecord) {
        self.unacknowledged.remove(&record.delivery.number());
        // If the driver has failed, the next poll reports the error.
        let _ = self.send_command(ShareCommand::Return(record.delivery));
    }

    /// Acknowledges all `records` with the same `kind`.
    pub fn acknowledge_all<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a SharedRecord>,
        kind: AcknowledgeType,
    ) {
        records.into_iter().for_each(|record| self.acknowledge(record, kind));
    }

    /// Waits until all acknowledgements so far are persisted or have failed. With
    /// [`ShareOptions::accepts_by_polling`], it first accepts the polled records that were not acknowledged.
    /// Returns the acknowledgements that failed since the last commit; their records may be redelivered.
    pub async fn commit(&mut self) -> Result<Vec<LostAcknowledgement>, ClientError> {
        if self.options.accepts_by_polling {
            self.accept_unacknowledged();
        }
        let (done, committed) = oneshot::channel();
        self.send_command(ShareCommand::Commit(done))?;
        committed.await.map_err(|_| ClientError::Closed)
    }

    /// Leaves the group. Pending acknowledgements are persisted, and all other records are released
    /// immediately. This includes the records of the last poll, so call [`ShareConsumer::commit`] first to
    /// accept them.
    pub async fn close(self) -> Result<(), ClientError> {
        let (done, closed) = oneshot::channel();
        if self.send_command(ShareCommand::Close(done)).is_err() {
            return Ok(()); // the driver has already failed and reported its error
        }
        let closed = timeout(CLOSE_TIMEOUT, closed).await;
        closed.map_err(|_| ClientError::TimedOut)?.map_err(|_| ClientError::Closed)
    }

    fn accept_unacknowledged(&mut self) {
        for delivery in std::mem::take(&mut self.unacknowledged).into_values() {
            // If the driver has failed, the next poll reports the error.
            let _ = self.send_command(ShareCommand::Acknowledge(delivery, AcknowledgeType::Accept));
        }
    }

    fn send_command(&self, command: ShareCommand) -> Result<(), ClientError> {
        self.commands.send(command).map_err(|_| ClientError::Closed)
    }
}

/// An input for the [`ClientShareMember`] state machine, or a fatal error that stops the consumer.
type InputResult = Result<ShareMemberInput, ClientError>;

#[derive(Debug)]
enum ShareRequest {
    Fetch(ShareFetchRequest),
    Acknowledge(ShareAcknowledgeRequest),
}

/// The share consumer's background task, which feeds commands and responses to the [`ClientShareMember`] and executes its
/// effects.
struct ShareDriver {
    cluster: ClusterClient,
    member: ClientShareMember,
    group_id: String,
    topics: Vec<String>,
    outbox: Outbox<ShareMemberEffect>,
    started: Instant,
    last_token: Token,
    commits: SortedMap<Token, oneshot::Sender<Vec<LostAcknowledgement>>>,
    lost: Vec<LostAcknowledgement>,
    record_sender: mpsc::UnboundedSender<Result<Vec<SharedRecord>, ClientError>>,
    /// One request queue per broker. Dropping a queue closes its connection, and the broker then releases the
    /// member's records.
    brokers: SortedMap<BrokerId, mpsc::UnboundedSender<ShareRequest>>,
    coordinator: mpsc::UnboundedSender<ShareGroupHeartbeatRequest>,
    input_sender: mpsc::UnboundedSender<InputResult>,
    input_receiver: mpsc::UnboundedReceiver<InputResult>,
    is_finished: bool,
    prefers_earliest: bool,
}

impl ShareDriver {
    fn new(
        cluster: ClusterClient,
        options: &ShareOptions,
        topics: Vec<String>,
        record_sender: mpsc::UnboundedSender<Result<Vec<SharedRecord>, ClientError>>,
    ) -> Self {
        let member = ClientShareMember::new(ShareMemberSettings {
            group_id: options.group_id.clone(),
            member_id: options.member_id.clone(),
            topics: topics.clone(),
            fetch_wait_max: options.wait_max,
            fetch_bytes_max: options.fetch_bytes_max,
            renew_locks: options.renews_locks,
            retry_backoff: cluster.options().retry_backoff,
        });
        let (input_sender, input_receiver) = mpsc::unbounded_channel();
        let (coordinator, heartbeats) = mpsc::unbounded_channel();
        tokio::spawn(serve_coordinator(cluster.clone(), heartbeats, input_sender.clone()));
        Self {
            cluster,
            member,
            group_id: options.group_id.clone(),
            topics,
            outbox: Outbox::new(),
            started: Instant::now(),
            last_token: Token(0),
            commits: SortedMap::new(),
            lost: Vec::new(),
            record_sender,
            brokers: SortedMap::new(),
            coordinator,
            input_sender,
            input_receiver,
            is_finished: false,
            prefers_earliest: false,
        }
    }

    /// Spawns the share consumer's background task. This function is not generic, so that the task is compiled
    /// in this crate.
    fn spawn(self, commands: mpsc::UnboundedReceiver<ShareCommand>) {
        tokio::spawn(self.run(commands));
    }

    /// Runs until the member has left the group or has failed permanently.
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<ShareCommand>) {
        let mut closing: Vec<oneshot::Sender<()>> = Vec::new();
        let mut is_open = true;
        self.member.handle_timeout(self.now(), &mut self.outbox);
        loop {
            self.execute_effects();
            if self.is_finished {
                break;
            }
            let deadline = self.member.next_timeout().map(|at| self.started + at.since(CoreInstant::ZERO));
            tokio::select! {
                biased;
                () = sleep_until(deadline.unwrap_or(self.started)), if deadline.is_some() => {
                    self.member.handle_timeout(self.now(), &mut self.outbox);
                }
                received = self.input_receiver.recv() => match received {
                    Some(Ok(input)) => self.handle_input(input),
                    Some(Err(error)) => self.fail(error),
                    None => unreachable!("the driver holds a sender"),
                },
                command = commands.recv(), if is_open => match command {
                    Some(ShareCommand::Close(done)) => {
                        closing.push(done);
                        self.handle_input(ShareMemberInput::Close);
                    }
                    Some(command) => self.handle_command(command),
                    None => {
                        is_open = false;
                        self.handle_input(ShareMemberInput::Close);
                    }
                },
            }
        }
        for done in closing {
            // The caller of `close` may have stopped waiting.
            let _ = done.send(());
        }
    }

    fn now(&self) -> Now {
        let nanos = u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        Now { mono: CoreInstant::from_nanos(nanos), wall: Timestamp::NONE }
    }

    fn handle_input(&mut self, input: ShareMemberInput) {
        self.member.handle(self.now(), input, &mut self.outbox);
    }

    fn handle_command(&mut self, command: ShareCommand) {
        match command {
            ShareCommand::PreferEarliest => self.prefers_earliest = true,
            ShareCommand::RequestRecords(records) => self.handle_input(ShareMemberInput::Demand(records)),
            ShareCommand::Acknowledge(delivery, kind) => {
                self.handle_input(ShareMemberInput::Acknowledge(delivery, kind));
            }
            ShareCommand::Fail(delivery, kind, reason) => {
                self.handle_input(ShareMemberInput::Fail(delivery, kind, reason));
            }
            ShareCommand::Return(delivery) => self.handle_input(ShareMemberInput::Return(delivery)),
            ShareCommand::Commit(done) => {
                self.last_token.0 += 1;
                self.commits.insert(self.last_token, done);
                self.handle_input(ShareMemberInput::Commit(self.last_token));
            }
            ShareCommand::Close(_) => unreachable!("the run loop handles this command"),
        }
    }

    fn fail(&mut self, error: ClientError) {
        // The consumer may have been dropped.
        let _ = self.record_sender.send(Err(error));
        self.is_finished = true;
    }

    fn execute_effects(&mut self) {
        let effects: Vec<ShareMemberEffect> = self.outbox.drain().collect();
        for effect in effects {
            match effect {
                ShareMemberEffect::Heartbeat(request) => {
                    assert!(
                        self.coordinator.send(request).is_ok(),
                        "the heartbeat task lives as long as the queue"
                    );
                }
                ShareMemberEffect::FindLeaders => self.find_leaders(),
                ShareMemberEffect::Fetch(broker, mut request) => {
                    request.prefers_earliest = self.prefers_earliest;
                    self.send_to(broker, ShareRequest::Fetch(request));
                }
                ShareMemberEffect::Acknowledge(broker, request) => {
                    self.send_to(broker, ShareRequest::Acknowledge(request));
                }
                ShareMemberEffect::Disconnect(broker) => {
                    self.brokers.remove(&broker);
                }
                ShareMemberEffect::Records(records) => {
                    // If the consumer was dropped, the member is about to close, which releases these records.
                    let _ = self.record_sender.send(Ok(records));
                }
                ShareMemberEffect::AcknowledgementsLost(lost) => self.remember_lost(lost),
                ShareMemberEffect::Committed(token) => {
                    if let Some(done) = self.commits.remove(&token) {
                        // The caller of `commit` may have stopped waiting.
                        let _ = done.send(std::mem::take(&mut self.lost));
                    }
                }
                ShareMemberEffect::Failed(code, message) => self.fail(ClientError::Kafka(code, message)),
                ShareMemberEffect::Closed => self.is_finished = true,
            }
        }
    }

    fn remember_lost(&mut self, lost: Vec<LostAcknowledgement>) {
        for lost in lost {
            let LostAcknowledgement { lane: topic_partition, first, last, error } = &lost;
            let (group, topic, partition) =
                (&self.group_id, &topic_partition.topic, topic_partition.partition.0);
            tracing::debug!(group, %topic, partition, %first, %last, %error, "acknowledgement failed");
            if self.lost.len() < LOST_ACKNOWLEDGEMENTS_MAX {
                self.lost.push(lost);
            }
        }
    }

    fn send_to(&mut self, broker: BrokerId, request: ShareRequest) {
        let queue = self.brokers.entry(broker).or_insert_with(|| {
            let (queue, requests) = mpsc::unbounded_channel();
            tokio::spawn(serve_broker(self.cluster.clone(), broker, requests, self.input_sender.clone()));
            queue
        });
        assert!(queue.send(request).is_ok(), "a broker's task lives as long as its queue");
    }

    fn find_leaders(&self) {
        let (cluster, topics, input_sender) =
            (self.cluster.clone(), self.topics.clone(), self.input_sender.clone());
        tokio::spawn(async move {
            // Stale cached metadata may be the reason for this lookup.
            topics.iter().for_each(|topic| cluster.forget(topic));
            let names: Vec<&str> = topics.iter().map(String::as_str).collect();
            if let Err(error) = cluster.refresh(Some(&names)).await {
                tracing::debug!(%error, "leader lookup failed");
            }
            let found = topics.iter().filter_map(|name| {
                let topic = cluster.known_topic(name)?;
                let with_leader =
                    |(index, partition): (&_, &super::Partition)| Some((*index, partition.leader?));
                let leaders = topic.partitions.iter().filter_map(with_leader).collect();
                Some(TopicLeaders { name: name.as_str().into(), id: TopicId(topic.id.0), leaders })
            });
            // The driver may have stopped.
            let _ = input_sender.send(Ok(ShareMemberInput::LeadersFound(found.collect())));
        });
    }
}

/// Sends each queued heartbeat to the group's current coordinator, and passes the response to the share
/// consumer's background task. Looks the coordinator up again after any error.
async fn serve_coordinator(
    cluster: ClusterClient,
    mut heartbeats: mpsc::UnboundedReceiver<ShareGroupHeartbeatRequest>,
    input_sender: mpsc::UnboundedSender<InputResult>,
) {
    let mut coordinator = None;
    while let Some(request) = heartbeats.recv().await {
        let response = heartbeat(&cluster, &mut coordinator, &request).await;
        if !matches!(&response, Ok(response) if !response.error_code.is_error()) {
            coordinator = None;
        }
        if input_sender.send(discard_retriable_error(response).map(ShareMemberInput::Heartbeat)).is_err() {
            return;
        }
    }
}

async fn heartbeat(
    cluster: &ClusterClient,
    coordinator: &mut Option<BrokerId>,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, ClientError> {
    let found = match *coordinator {
        Some(known) => known,
        None => match timeout(FIND_COORDINATOR_TIMEOUT, cluster.coordinator(&request.group_id)).await {
            Ok(Ok(found)) => found,
            // The `ClientShareMember` decides which error codes are retriable.
            Ok(Err(ClientError::Kafka(error_code, error_message))) => {
                return Ok(ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() });
            }
            Ok(Err(error)) => return Err(error),
            Err(_) => return Err(ClientError::TimedOut),
        },
    };
    *coordinator = Some(found);
    cluster.send_to(found, request).await
}

/// Sends one broker's requests sequentially over a dedicated connection. When that connection closes, the
/// broker releases the member's records.
async fn serve_broker(
    cluster: ClusterClient,
    broker: BrokerId,
    mut requests: mpsc::UnboundedReceiver<ShareRequest>,
    input_sender: mpsc::UnboundedSender<InputResult>,
) {
    let mut connection = None;
    while let Some(queued) = requests.recv().await {
        let input = match queued {
            ShareRequest::Fetch(request) => {
                let response = send_request(&cluster, broker, &mut connection, &request).await;
                discard_retriable_error(response).map(|response| ShareMemberInput::Fetched(broker, response))
            }
            ShareRequest::Acknowledge(request) => {
                let response = send_request(&cluster, broker, &mut connection, &request).await;
                discard_retriable_error(response)
                    .map(|response| ShareMemberInput::Acknowledged(broker, response))
            }
        };
        if input_sender.send(input).is_err() {
            return;
        }
    }
}

async fn send_request<R: Request + Sync>(
    cluster: &ClusterClient,
    broker: BrokerId,
    connection: &mut Option<Connection>,
    request: &R,
) -> Result<R::Response, ClientError> {
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(cluster.dedicated(broker, cluster.options().client.clone()).await?),
    };
    connection.send(request).await
}

/// Maps a retriable error or a Kafka error code to `Ok(None)`, so that the member retries the request. Any
/// other error is fatal.
fn discard_retriable_error<A>(response: Result<A, ClientError>) -> Result<Option<A>, ClientError> {
    match response {
        Ok(response) => Ok(Some(response)),
        Err(error) if error.is_retriable() || matches!(error, ClientError::Kafka(..)) => {
            tracing::debug!(%error, "share group request failed");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
