//! An instance's fetches: at most one to each leader, each in a task, so that a silent leader delays no other.
//!
//! Nothing is read ahead. What a poll does not take is dropped, so an idle instance holds no records.

use super::coordinator::partition_of;
use super::{CHARGE_BYTES_MAX, unavailable};
use crate::records::Gateway;
use crate::records::caller::{Caller, Share};
use highwater_client::messages::{FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData};
use highwater_client::{BrokerId, ClientError, Connection, Isolation, LeaderEpoch, Position, Uuid};
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedMap;
use highwater_rest::RestApiError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

const LARGE_BYTES: usize = 1 << 20;
/// A leader sends its first batch whatever the limit is.
const SMALL_BYTES: usize = 32 << 10;
const WAIT_MS: i32 = 500;
/// Once one leader has answered, the others get this long to join the same answer.
const STRAGGLERS_MAX: Duration = Duration::from_millis(100);

/// What to fetch from one leader.
pub(super) struct Order {
    pub(super) leader: BrokerId,
    pub(super) partitions: Vec<(TopicPartition, LeaderEpoch, Position)>,
    pub(super) isolation: Isolation,
    pub(super) bytes_max: usize,
    /// Whether the leader waits for records.
    pub(super) waits: bool,
}

/// What has arrived for each partition, with the position that was asked for.
#[derive(Default)]
pub(super) struct Arrived {
    pub(super) partitions: SortedMap<TopicPartition, (Position, Result<PartitionData, RestApiError>)>,
    memory: Vec<Share>,
}

struct Outcome {
    leader: BrokerId,
    connection: Option<Connection>,
    arrived: Arrived,
}

/// Dropping it ends the fetches, and closes their connections.
pub(super) struct Fetches {
    idle: SortedMap<BrokerId, Connection>,
    /// The leaders that owe an answer, each with [`Order::waits`].
    running: SortedMap<BrokerId, bool>,
    tell: mpsc::UnboundedSender<Outcome>,
    outcomes: mpsc::UnboundedReceiver<Outcome>,
}

impl Default for Fetches {
    fn default() -> Self {
        let (tell, outcomes) = mpsc::unbounded_channel();
        Self { idle: SortedMap::new(), running: SortedMap::new(), tell, outcomes }
    }
}

impl Fetches {
    /// Does nothing while that leader owes an answer.
    pub(super) fn begin(&mut self, gateway: Arc<Gateway>, caller: Caller, order: Order) {
        if self.running.contains_key(&order.leader) {
            return;
        }
        self.running.insert(order.leader, order.waits);
        let connection = self.idle.remove(&order.leader).filter(|connection| !connection.is_closed());
        let tell = self.tell.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = tell.closed() => {}
                answered = order.send(&gateway, connection) => drop(tell.send(order.outcome(&gateway, &caller, answered))),
            }
        });
    }

    /// Whether a fetch runs that does not wait for records.
    pub(super) fn is_answer_near(&self) -> bool {
        self.running.values().any(|waits| !waits)
    }

    /// Waits up to `patience` for the first answer.
    pub(super) async fn next(&mut self, patience: Duration) -> Arrived {
        let mut arrived = Arrived::default();
        let mut deadline = Instant::now() + patience;
        while let Ok(Some(outcome)) =
            timeout(deadline.saturating_duration_since(Instant::now()), self.outcomes.recv()).await
        {
            if arrived.partitions.is_empty() {
                deadline = Instant::now() + STRAGGLERS_MAX;
            }
            let mut more = self.finish(outcome);
            arrived.partitions.append(&mut more.partitions);
            arrived.memory.append(&mut more.memory);
            if !self.is_answer_near() && self.outcomes.is_empty() {
                break;
            }
        }
        arrived
    }

    /// Drops what has arrived after its poll.
    pub(super) fn discard_arrived(&mut self) {
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.finish(outcome);
        }
    }

    fn finish(&mut self, Outcome { leader, connection, arrived }: Outcome) -> Arrived {
        self.running.remove(&leader);
        if let Some(connection) = connection {
            self.idle.insert(leader, connection);
        }
        arrived
    }
}

impl Order {
    async fn send(
        &self,
        gateway: &Gateway,
        connection: Option<Connection>,
    ) -> Result<(Connection, FetchResponse), ClientError> {
        let connection = match connection {
            Some(connection) => connection,
            None => Box::pin(gateway.instances.connect(self.leader)).await?,
        };
        let large = if self.waits { None } else { gateway.instances.large_fetches.try_acquire().ok() };
        let bytes_max =
            self.bytes_max.clamp(SMALL_BYTES, if large.is_some() { LARGE_BYTES } else { SMALL_BYTES });
        let response = connection.send(&self.request(bytes_max as i32)).await?;
        if response.error_code.is_error() {
            return Err(ClientError::kafka(response.error_code));
        }
        Ok((connection, response))
    }

    /// Keeps the order of the partitions, in which the leader spends `max_bytes`.
    fn request(&self, max_bytes: i32) -> FetchRequest {
        let partition = |(at, epoch, position): &(TopicPartition, LeaderEpoch, Position)| FetchPartition {
            partition: at.partition.0,
            current_leader_epoch: epoch.0,
            fetch_offset: position.offset.0,
            last_fetched_epoch: position.leader_epoch.0,
            partition_max_bytes: max_bytes,
            ..Default::default()
        };
        let topics =
            self.partitions.chunk_by(|(one, ..), (next, ..)| one.topic_id == next.topic_id).map(|run| {
                FetchTopic {
                    topic_id: Uuid(run[0].0.topic_id.0),
                    partitions: run.iter().map(partition).collect(),
                    ..Default::default()
                }
            });
        FetchRequest {
            isolation_level: self.isolation.level(),
            max_wait_ms: if self.waits { WAIT_MS } else { 0 },
            min_bytes: 1,
            max_bytes,
            topics: topics.collect(),
            ..Default::default()
        }
    }

    fn outcome(
        &self,
        gateway: &Gateway,
        caller: &Caller,
        answered: Result<(Connection, FetchResponse), ClientError>,
    ) -> Outcome {
        let leader = self.leader;
        let mut outcome = Outcome { leader, connection: None, arrived: Arrived::default() };
        let answered = answered.map_err(|error| {
            unavailable(format!("Broker {leader} leads a partition, and does not answer: {error}"))
        });
        let mut all = answered.and_then(|(connection, response)| {
            outcome.connection = Some(connection);
            let all = by_partition(response);
            let bytes: usize =
                all.values().filter_map(|data| data.records.as_ref()).map(bytes::Bytes::len).sum();
            outcome
                .arrived
                .memory
                .push(gateway.instances.reading.take(caller, bytes.min(CHARGE_BYTES_MAX / 2))?);
            Ok(all)
        });
        for (at, _, position) in &self.partitions {
            if let Some(data) =
                all.as_mut().map(|all| all.remove(at)).map_err(|problem| problem.clone()).transpose()
            {
                outcome.arrived.partitions.insert(*at, (*position, data));
            }
        }
        outcome
    }
}

fn by_partition(response: FetchResponse) -> SortedMap<TopicPartition, PartitionData> {
    let mut all = SortedMap::new();
    for topic in response.responses {
        all.extend(
            topic
                .partitions
                .into_iter()
                .map(|data| (partition_of(topic.topic_id, data.partition_index), data)),
        );
    }
    all
}
