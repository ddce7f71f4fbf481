//! An instance's fetches. Each leader has at most one, in its own task, so that an unresponsive leader delays no
//! other.
//!
//! An instance does not prefetch, and drops the records that a poll does not use. An idle instance therefore holds
//! none.

use super::coordinator::partition_of;
use super::{CHARGE_BYTES_MAX, unavailable};
use crate::records::Gateway;
use crate::records::caller::{BudgetShare, Caller};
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
/// After the first leader has responded, a poll waits this long for the others.
const STRAGGLERS_MAX: Duration = Duration::from_millis(100);

/// The parameters of a fetch from one leader.
pub(super) struct FetchPlan {
    pub(super) leader: BrokerId,
    pub(super) partitions: Vec<(TopicPartition, LeaderEpoch, Position)>,
    pub(super) isolation: Isolation,
    pub(super) bytes_max: usize,
    /// Whether the leader waits for records.
    pub(super) is_long_poll: bool,
}

/// The fetch result of each partition, with the position that was requested.
#[derive(Default)]
pub(super) struct FetchResults {
    pub(super) partitions: SortedMap<TopicPartition, (Position, Result<PartitionData, RestApiError>)>,
    memory: Vec<BudgetShare>,
}

struct FetchOutcome {
    leader: BrokerId,
    connection: Option<Connection>,
    results: FetchResults,
}

/// An instance's connections to leaders. Dropping this value cancels the fetches and closes the connections.
pub(super) struct Fetches {
    idle: SortedMap<BrokerId, Connection>,
    /// The leaders with a fetch in flight, each with [`FetchPlan::is_long_poll`].
    in_flight: SortedMap<BrokerId, bool>,
    sender: mpsc::UnboundedSender<FetchOutcome>,
    outcomes: mpsc::UnboundedReceiver<FetchOutcome>,
}

impl Default for Fetches {
    fn default() -> Self {
        let (sender, outcomes) = mpsc::unbounded_channel();
        Self { idle: SortedMap::new(), in_flight: SortedMap::new(), sender, outcomes }
    }
}

impl Fetches {
    /// Starts a fetch, unless one to the same leader is in flight.
    pub(super) fn begin(&mut self, gateway: Arc<Gateway>, caller: Caller, plan: FetchPlan) {
        if self.in_flight.contains_key(&plan.leader) {
            return;
        }
        self.in_flight.insert(plan.leader, plan.is_long_poll);
        let connection = self.idle.remove(&plan.leader).filter(|connection| !connection.is_closed());
        let sender = self.sender.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                result = plan.send(&gateway, connection) => drop(sender.send(plan.outcome(&gateway, &caller, result))),
            }
        });
    }

    /// Returns whether a fetch is in flight that does not wait for new records.
    pub(super) fn is_response_imminent(&self) -> bool {
        self.in_flight.values().any(|is_long_poll| !is_long_poll)
    }

    /// Waits up to `wait_max` for the first response, and then briefly for the others.
    pub(super) async fn next(&mut self, wait_max: Duration) -> FetchResults {
        let mut results = FetchResults::default();
        let mut deadline = Instant::now() + wait_max;
        while let Ok(Some(outcome)) =
            timeout(deadline.saturating_duration_since(Instant::now()), self.outcomes.recv()).await
        {
            if results.partitions.is_empty() {
                deadline = Instant::now() + STRAGGLERS_MAX;
            }
            let mut more = self.finish(outcome);
            results.partitions.append(&mut more.partitions);
            results.memory.append(&mut more.memory);
            if !self.is_response_imminent() && self.outcomes.is_empty() {
                break;
            }
        }
        results
    }

    /// Drops the responses that arrived after their poll had ended.
    pub(super) fn discard_results(&mut self) {
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.finish(outcome);
        }
    }

    fn finish(&mut self, FetchOutcome { leader, connection, results }: FetchOutcome) -> FetchResults {
        self.in_flight.remove(&leader);
        if let Some(connection) = connection {
            self.idle.insert(leader, connection);
        }
        results
    }
}

impl FetchPlan {
    async fn send(
        &self,
        gateway: &Gateway,
        connection: Option<Connection>,
    ) -> Result<(Connection, FetchResponse), ClientError> {
        let connection = match connection {
            Some(connection) => connection,
            None => Box::pin(gateway.instances.connect(self.leader)).await?,
        };
        let large = if self.is_long_poll { None } else { gateway.instances.large_fetches.try_acquire().ok() };
        let bytes_max =
            self.bytes_max.clamp(SMALL_BYTES, if large.is_some() { LARGE_BYTES } else { SMALL_BYTES });
        let response = connection.send(&self.request(bytes_max as i32)).await?;
        if response.error_code.is_error() {
            return Err(ClientError::kafka(response.error_code));
        }
        Ok((connection, response))
    }

    /// Builds the request. It preserves the order of the partitions, in which the leader spends `max_bytes`.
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
            max_wait_ms: if self.is_long_poll { WAIT_MS } else { 0 },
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
        result: Result<(Connection, FetchResponse), ClientError>,
    ) -> FetchOutcome {
        let leader = self.leader;
        let mut outcome = FetchOutcome { leader, connection: None, results: FetchResults::default() };
        let result = result.map_err(|error| {
            unavailable(format!("Broker {leader} leads a partition, and does not respond: {error}"))
        });
        let mut all = result.and_then(|(connection, response)| {
            outcome.connection = Some(connection);
            let all = by_partition(response);
            let bytes: usize =
                all.values().filter_map(|data| data.records.as_ref()).map(bytes::Bytes::len).sum();
            outcome
                .results
                .memory
                .push(gateway.instances.reading.take(caller, bytes.min(CHARGE_BYTES_MAX / 2))?);
            Ok(all)
        });
        for (at, _, position) in &self.partitions {
            if let Some(data) =
                all.as_mut().map(|all| all.remove(at)).map_err(|error| error.clone()).transpose()
            {
                outcome.results.partitions.insert(*at, (*position, data));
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
