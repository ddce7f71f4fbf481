//! The share consumer: a member of a share group, whose records are acknowledged one by one (KIP-932).
//!
//! One task drives the [`Member`], which decides everything; one task per broker sends its requests, so that one that is
//! down holds up no other.

use super::cluster::Brokers;
use super::{ClientError, Cluster, Connection, Dial};
use highwater_core::client::share::{Delivery, Effect, FoundTopic, Input, Member, Settings};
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

/// How long to look for the group's coordinator before the member asks again.
const COORDINATOR_MAX: Duration = Duration::from_secs(5);
/// How long records may take to arrive that a broker has given out already.
const UNDER_WAY_MAX: Duration = Duration::from_millis(250);
/// How long [`ShareConsumer::close`] waits for brokers that do not answer.
const CLOSE_MAX: Duration = Duration::from_secs(30);
/// How many acknowledgements that do not hold are remembered for the next commit.
const LOST_MAX: usize = 10_000;

/// How a share consumer takes part in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareOptions {
    /// The group (`group.id`).
    pub group_id: String,
    /// The member's name, which no other member of the group may have: a random UUID, for example.
    pub member_id: String,
    /// Most records of one [`ShareConsumer::poll`] (`max.poll.records`).
    pub records_max: usize,
    /// Longest wait for records (`fetch.max.wait.ms`).
    pub wait_max: Duration,
    /// Most bytes of one answer (`fetch.max.bytes`).
    pub fetch_bytes_max: i32,
    /// Whether each poll accepts what the one before has returned, apart from records that were acknowledged otherwise
    /// (`share.acknowledgement.mode=implicit`).
    pub accepts_by_polling: bool,
    /// Whether records stay locked until they are acknowledged, however long that takes. Otherwise others get them after
    /// `share.record.lock.duration.ms`, unless the consumer asks for more time with [`AcknowledgeType::Renew`].
    pub renews_locks: bool,
}

impl ShareOptions {
    /// Kafka's defaults for a member of a group.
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

/// A member of a share group. Each record that it gets is its own until it says what became of it.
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
///     // The next poll accepts all the others; so does this, and it waits until that is stored.
///     for lost in consumer.commit().await? {
///         eprintln!("{} to {} may come again: {}", lost.first, lost.last, lost.error);
///     }
/// }
/// consumer.close().await
/// # }
/// ```
///
/// Brokers that die, partitions that move and sessions that end are dealt with inside: what the consumer had there comes
/// again, here or elsewhere. Only what waiting cannot mend is an error, and the last thing to hear of the consumer.
#[derive(Debug)]
pub struct ShareConsumer {
    options: ShareOptions,
    commands: mpsc::UnboundedSender<Command>,
    arrivals: mpsc::UnboundedReceiver<Result<Vec<SharedRecord>, ClientError>>,
    /// Records that have come and were not returned yet.
    waiting: VecDeque<SharedRecord>,
    /// How many were returned.
    returned: u64,
    /// Those that the next poll accepts, by the numbers of their deliveries.
    unsaid: SortedMap<u64, Delivery>,
}

#[derive(Debug)]
enum Command {
    Want(u64),
    Acknowledge(Delivery, AcknowledgeType),
    Fail(Delivery, AcknowledgeType, FailureReason),
    Return(Delivery),
    Commit(oneshot::Sender<Vec<LostAcknowledgement>>),
    Close(oneshot::Sender<()>),
}

impl ShareConsumer {
    /// A member of a group that shares the records of these topics.
    pub fn subscribe<D: Dial>(
        cluster: Cluster<D>,
        options: ShareOptions,
        topics: impl IntoIterator<Item = String>,
    ) -> Self {
        let (commands, queue) = mpsc::unbounded_channel();
        let (arrive, arrivals) = mpsc::unbounded_channel();
        let driver = Driver::new(cluster.brokers, &options, topics.into_iter().collect(), arrive);
        driver.spawn(queue);
        let (waiting, unsaid) = (VecDeque::new(), SortedMap::new());
        Self { options, commands, arrivals, waiting, returned: 0, unsaid }
    }

    /// The next records, perhaps none: up to [`ShareOptions::records_max`].
    ///
    /// Dropping the call loses nothing: the next one returns what came meanwhile.
    pub async fn poll(&mut self) -> Result<Vec<SharedRecord>, ClientError> {
        self.poll_at_most(self.options.records_max).await
    }

    /// As [`ShareConsumer::poll`], but with no more records than this, and none on their way. For those who work on several
    /// records at once, and want as many as they have free hands.
    pub async fn poll_at_most(&mut self, records_max: usize) -> Result<Vec<SharedRecord>, ClientError> {
        if self.options.accepts_by_polling {
            self.accept_unsaid();
        }
        while let Ok(arrived) = self.arrivals.try_recv() {
            self.waiting.extend(arrived?);
        }
        if self.waiting.is_empty() && records_max > 0 {
            // A consumer that has failed says why among the arrivals.
            let _ = self.tell(Command::Want(self.returned + records_max as u64));
            if let Ok(arrived) = timeout(self.options.wait_max, self.arrivals.recv()).await {
                self.waiting.extend(arrived.ok_or(ClientError::Closed)??);
            }
            // Nothing is locked for an application that is busy with other records.
            let _ = self.tell(Command::Want(0));
        }
        let records: Vec<_> = self.waiting.drain(..records_max.min(self.waiting.len())).collect();
        self.returned += records.len() as u64;
        if self.options.accepts_by_polling {
            let delivery = |record: &SharedRecord| (record.delivery.number(), record.delivery);
            self.unsaid.extend(records.iter().map(delivery));
        }
        Ok(records)
    }

    /// Takes no more records until the next poll, and returns those that had come and were not polled. Records given back from
    /// then on come to other members, not to this one again.
    pub async fn stop_taking(&mut self) -> Vec<SharedRecord> {
        // A consumer that has failed has none on their way.
        let _ = self.tell(Command::Want(0));
        // A broker may have been asked for some just now.
        let arrivals = async {
            while let Some(Ok(arrived)) = self.arrivals.recv().await {
                self.waiting.extend(arrived);
            }
        };
        let _ = timeout(self.options.wait_max + UNDER_WAY_MAX, arrivals).await;
        self.waiting.drain(..).collect()
    }

    /// Says what became of a record. It leaves with the next poll, or after a moment.
    pub fn acknowledge(&mut self, record: &SharedRecord, kind: AcknowledgeType) {
        self.unsaid.remove(&record.delivery.number());
        // A consumer that has failed says so when it is polled.
        let _ = self.tell(Command::Acknowledge(record.delivery, kind));
    }

    /// As [`ShareConsumer::acknowledge`], for a record that is not done, and why. If the group gives it up now, the reason
    /// stands in its dead letter. Apache Kafka passes over it.
    pub fn acknowledge_failed(
        &mut self,
        record: &SharedRecord,
        kind: AcknowledgeType,
        reason: FailureReason,
    ) {
        self.unsaid.remove(&record.delivery.number());
        // As above.
        let _ = self.tell(Command::Fail(record.delivery, kind, reason));
    }

    /// Gives back a record on which nobody has worked. Another member gets it, and this delivery is not counted among its
    /// attempts. Apache Kafka counts it all the same.
    pub fn give_back(&mut self, record: &SharedRecord) {
        self.unsaid.remove(&record.delivery.number());
        // As above.
        let _ = self.tell(Command::Return(record.delivery));
    }

    /// Says the same of several records.
    pub fn acknowledge_all<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a SharedRecord>,
        kind: AcknowledgeType,
    ) {
        records.into_iter().for_each(|record| self.acknowledge(record, kind));
    }

    /// Waits until everything that was acknowledged is stored, and tells which acknowledgements since the last commit do not
    /// hold: those records may come again.
    pub async fn commit(&mut self) -> Result<Vec<LostAcknowledgement>, ClientError> {
        if self.options.accepts_by_polling {
            self.accept_unsaid();
        }
        let (done, committed) = oneshot::channel();
        self.tell(Command::Commit(done))?;
        committed.await.map_err(|_| ClientError::Closed)
    }

    /// Leaves the group. What was acknowledged is stored, and everything else goes back at once, the records of the last poll
    /// included: [`ShareConsumer::commit`] accepts those.
    pub async fn close(self) -> Result<(), ClientError> {
        let (done, closed) = oneshot::channel();
        if self.tell(Command::Close(done)).is_err() {
            return Ok(()); // it had failed, and was told so
        }
        let closed = timeout(CLOSE_MAX, closed).await;
        closed.map_err(|_| ClientError::TimedOut)?.map_err(|_| ClientError::Closed)
    }

    fn accept_unsaid(&mut self) {
        for delivery in std::mem::take(&mut self.unsaid).into_values() {
            // As above.
            let _ = self.tell(Command::Acknowledge(delivery, AcknowledgeType::Accept));
        }
    }

    fn tell(&self, command: Command) -> Result<(), ClientError> {
        self.commands.send(command).map_err(|_| ClientError::Closed)
    }
}

/// What the member hears, or why it cannot go on.
type Heard = Result<Input, ClientError>;

#[derive(Debug)]
enum Call {
    Fetch(ShareFetchRequest),
    Acknowledge(ShareAcknowledgeRequest),
}

struct Driver {
    cluster: Brokers,
    member: Member,
    group_id: String,
    topics: Vec<String>,
    outbox: Outbox<Effect>,
    started: Instant,
    token_last: Token,
    commits: SortedMap<Token, oneshot::Sender<Vec<LostAcknowledgement>>>,
    lost: Vec<LostAcknowledgement>,
    arrive: mpsc::UnboundedSender<Result<Vec<SharedRecord>, ClientError>>,
    /// One queue per broker. With it the connection ends, and what the member has there goes back.
    brokers: SortedMap<BrokerId, mpsc::UnboundedSender<Call>>,
    coordinator: mpsc::UnboundedSender<ShareGroupHeartbeatRequest>,
    hear: mpsc::UnboundedSender<Heard>,
    heard: mpsc::UnboundedReceiver<Heard>,
    is_over: bool,
}

impl Driver {
    fn new(
        cluster: Brokers,
        options: &ShareOptions,
        topics: Vec<String>,
        arrive: mpsc::UnboundedSender<Result<Vec<SharedRecord>, ClientError>>,
    ) -> Self {
        let member = Member::new(Settings {
            group_id: options.group_id.clone(),
            member_id: options.member_id.clone(),
            topics: topics.clone(),
            fetch_wait_max: options.wait_max,
            fetch_bytes_max: options.fetch_bytes_max,
            renews_locks: options.renews_locks,
            retry_backoff: cluster.options().retry_backoff,
        });
        let (hear, heard) = mpsc::unbounded_channel();
        let (coordinator, heartbeats) = mpsc::unbounded_channel();
        tokio::spawn(serve_coordinator(cluster.clone(), heartbeats, hear.clone()));
        Self {
            cluster,
            member,
            group_id: options.group_id.clone(),
            topics,
            outbox: Outbox::new(),
            started: Instant::now(),
            token_last: Token(0),
            commits: SortedMap::new(),
            lost: Vec::new(),
            arrive,
            brokers: SortedMap::new(),
            coordinator,
            hear,
            heard,
            is_over: false,
        }
    }

    /// Not generic, so that the task is compiled in this crate.
    fn spawn(self, commands: mpsc::UnboundedReceiver<Command>) {
        tokio::spawn(self.run(commands));
    }

    /// Runs until the member has left, or cannot go on.
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let mut closing: Vec<oneshot::Sender<()>> = Vec::new();
        let mut is_open = true;
        self.member.handle_timeout(self.now(), &mut self.outbox);
        loop {
            self.carry_out();
            if self.is_over {
                break;
            }
            let due = self.member.next_timeout().map(|at| self.started + at.since(CoreInstant::ZERO));
            tokio::select! {
                biased;
                () = sleep_until(due.unwrap_or(self.started)), if due.is_some() => {
                    self.member.handle_timeout(self.now(), &mut self.outbox);
                }
                heard = self.heard.recv() => match heard {
                    Some(Ok(input)) => self.input(input),
                    Some(Err(error)) => self.fail(error),
                    None => unreachable!("the driver has a sender itself"),
                },
                command = commands.recv(), if is_open => match command {
                    Some(Command::Close(done)) => {
                        closing.push(done);
                        self.input(Input::Close);
                    }
                    Some(command) => self.take(command),
                    None => {
                        is_open = false;
                        self.input(Input::Close);
                    }
                },
            }
        }
        for done in closing {
            // Whoever closed it may have stopped waiting.
            let _ = done.send(());
        }
    }

    fn now(&self) -> Now {
        let nanos = u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        Now { mono: CoreInstant::from_nanos(nanos), wall: Timestamp::NONE }
    }

    fn input(&mut self, input: Input) {
        self.member.handle(self.now(), input, &mut self.outbox);
    }

    fn take(&mut self, command: Command) {
        match command {
            Command::Want(records) => self.input(Input::Want(records)),
            Command::Acknowledge(delivery, kind) => self.input(Input::Acknowledge(delivery, kind)),
            Command::Fail(delivery, kind, reason) => self.input(Input::Fail(delivery, kind, reason)),
            Command::Return(delivery) => self.input(Input::Return(delivery)),
            Command::Commit(done) => {
                self.token_last.0 += 1;
                self.commits.insert(self.token_last, done);
                self.input(Input::Commit(self.token_last));
            }
            Command::Close(_) => unreachable!("taken by whoever answers it"),
        }
    }

    fn fail(&mut self, error: ClientError) {
        // The consumer may be gone.
        let _ = self.arrive.send(Err(error));
        self.is_over = true;
    }

    fn carry_out(&mut self) {
        let effects: Vec<Effect> = self.outbox.drain().collect();
        for effect in effects {
            match effect {
                Effect::Heartbeat(request) => {
                    assert!(self.coordinator.send(request).is_ok(), "its task lives as long as the queue");
                }
                Effect::FindLeaders => self.find_leaders(),
                Effect::Fetch(broker, request) => self.send_to(broker, Call::Fetch(request)),
                Effect::Acknowledge(broker, request) => self.send_to(broker, Call::Acknowledge(request)),
                Effect::Disconnect(broker) => {
                    self.brokers.remove(&broker);
                }
                Effect::Records(records) => {
                    // Without a consumer the member is about to close, which gives them back.
                    let _ = self.arrive.send(Ok(records));
                }
                Effect::Lost(lost) => self.remember_lost(lost),
                Effect::Committed(token) => {
                    if let Some(done) = self.commits.remove(&token) {
                        // Nobody may wait any more.
                        let _ = done.send(std::mem::take(&mut self.lost));
                    }
                }
                Effect::Failed(code, message) => self.fail(ClientError::Kafka(code, message)),
                Effect::Closed => self.is_over = true,
            }
        }
    }

    fn remember_lost(&mut self, lost: Vec<LostAcknowledgement>) {
        for lost in lost {
            let LostAcknowledgement { lane, first, last, error } = &lost;
            let (group, topic, partition) = (&self.group_id, &lane.topic, lane.partition.0);
            tracing::debug!(group, %topic, partition, %first, %last, %error, "an acknowledgement does not hold");
            if self.lost.len() < LOST_MAX {
                self.lost.push(lost);
            }
        }
    }

    fn send_to(&mut self, broker: BrokerId, call: Call) {
        let queue = self.brokers.entry(broker).or_insert_with(|| {
            let (queue, calls) = mpsc::unbounded_channel();
            tokio::spawn(serve_broker(self.cluster.clone(), broker, calls, self.hear.clone()));
            queue
        });
        assert!(queue.send(call).is_ok(), "a broker's task lives as long as its queue");
    }

    fn find_leaders(&self) {
        let (cluster, topics, hear) = (self.cluster.clone(), self.topics.clone(), self.hear.clone());
        tokio::spawn(async move {
            // What was known may be why they are looked for.
            topics.iter().for_each(|topic| cluster.forget(topic));
            let names: Vec<&str> = topics.iter().map(String::as_str).collect();
            if let Err(error) = cluster.refresh(Some(&names)).await {
                tracing::debug!(%error, "looking for leaders");
            }
            let found = topics.iter().filter_map(|name| {
                let topic = cluster.known_topic(name)?;
                let led = |(index, partition): (&_, &super::Partition)| Some((*index, partition.leader?));
                let leaders = topic.partitions.iter().filter_map(led).collect();
                Some(FoundTopic { name: name.as_str().into(), id: TopicId(topic.id.0), leaders })
            });
            // The driver may be gone.
            let _ = hear.send(Ok(Input::Found(found.collect())));
        });
    }
}

/// Sends heartbeats, each to whoever coordinates the group then.
async fn serve_coordinator(
    cluster: Brokers,
    mut heartbeats: mpsc::UnboundedReceiver<ShareGroupHeartbeatRequest>,
    hear: mpsc::UnboundedSender<Heard>,
) {
    let mut coordinator = None;
    while let Some(request) = heartbeats.recv().await {
        let answer = heartbeat(&cluster, &mut coordinator, &request).await;
        if !matches!(&answer, Ok(answer) if !answer.error_code.is_error()) {
            coordinator = None;
        }
        if hear.send(heard(answer).map(Input::Heartbeat)).is_err() {
            return;
        }
    }
}

async fn heartbeat(
    cluster: &Brokers,
    coordinator: &mut Option<BrokerId>,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, ClientError> {
    let found = match *coordinator {
        Some(known) => known,
        None => match timeout(COORDINATOR_MAX, cluster.coordinator(&request.group_id)).await {
            Ok(Ok(found)) => found,
            // The member knows which of them pass.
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

/// Sends one broker's requests, one after the other, by a connection of their own: the broker gives back what the member has
/// when it ends.
async fn serve_broker(
    cluster: Brokers,
    broker: BrokerId,
    mut calls: mpsc::UnboundedReceiver<Call>,
    hear: mpsc::UnboundedSender<Heard>,
) {
    let mut connection = None;
    while let Some(call) = calls.recv().await {
        let input = match call {
            Call::Fetch(request) => {
                let answer = ask(&cluster, broker, &mut connection, &request).await;
                heard(answer).map(|answer| Input::Fetched(broker, answer))
            }
            Call::Acknowledge(request) => {
                let answer = ask(&cluster, broker, &mut connection, &request).await;
                heard(answer).map(|answer| Input::Acknowledged(broker, answer))
            }
        };
        if hear.send(input).is_err() {
            return;
        }
    }
}

async fn ask<R: Request + Sync>(
    cluster: &Brokers,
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

/// An answer, or none where asking again may help.
fn heard<A>(answer: Result<A, ClientError>) -> Result<Option<A>, ClientError> {
    match answer {
        Ok(answer) => Ok(Some(answer)),
        Err(error) if error.is_retriable() || matches!(error, ClientError::Kafka(..)) => {
            tracing::debug!(%error, "share group");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
