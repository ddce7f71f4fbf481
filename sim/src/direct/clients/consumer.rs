//! A simulated consumer, which reads its assigned partitions from the start and checks everything it receives
//! against the oracles' model of the cluster.

use super::context::{ClientContext, REQUEST_TIMEOUT};
use super::fetch_session::{FetchSession, RequestedPartitions};
use crate::direct::env::SimEnv;
use crate::direct::message::{FetchedPartition, SimRequest, SimResponse, partition_of};
use crate::direct::network::EndpointId;
use crate::direct::node::sim_log::StoredBatch;
use crate::direct::oracles::oracle_state::OracleState;
use crate::direct::queue::{MILLI, SimTime};
use highwater_core::cell::ClientFetchReply;
use highwater_core::fetch::{FetchPartition, TopicKey};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;

/// The interval of the consumer's timer.
const TICK: SimTime = 40 * MILLI;

/// How long a simulated consumer stops fetching a partition after an error or a random pause.
const PAUSE: SimTime = 30 * MILLI;

/// The probability, in permille, that a simulated consumer pauses a partition after a successful fetch.
const PAUSING_PERMILLE: u32 = 20;

/// The probability, in permille per timer tick and partition, that a rewinding consumer seeks backwards.
const REWINDING_PERMILLE: u32 = 8;

/// The consumer's `max.partition.fetch.bytes`.
const PARTITION_BYTES_MAX: i32 = 8_000;

/// A simulated consumer's position in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FetchPosition {
    pub(crate) offset: Offset,
    pub(crate) last_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the last record before the committed offset at which the consumer resumed. The
    /// consumer does not fetch from a leader with an older epoch, which cannot know that record (KIP-320).
    pub(crate) min_leader_epoch: Option<LeaderEpoch>,
    retry_at: SimTime,
}

impl FetchPosition {
    /// Builds the fetch request entry for this position, addressed to the leader of `epoch`. Returns `None` if
    /// `epoch` is older than `min_leader_epoch`.
    fn fetch_partition(
        &self,
        partition: TopicPartition,
        epoch: Option<LeaderEpoch>,
    ) -> Option<FetchPartition> {
        (epoch >= self.min_leader_epoch).then_some(FetchPartition {
            topic: TopicKey::Id(partition.topic_id),
            partition: partition.partition,
            fetch_offset: self.offset,
            current_leader_epoch: epoch,
            last_fetched_epoch: self.last_epoch,
            log_start_offset: Offset(-1),
            partition_bytes_max: PARTITION_BYTES_MAX,
        })
    }
}

/// Fetches a set of partitions from their leaders, with at most one fetch in flight per broker. Both standalone
/// consumers and group members use it.
#[derive(Debug, Default)]
pub(crate) struct PartitionReader {
    pub(crate) positions: SortedMap<TopicPartition, FetchPosition>,
    sessions: SortedMap<EndpointId, FetchSession>,
}

impl PartitionReader {
    /// Starts or continues reading `partition` at `offset`.
    pub(crate) fn assign(&mut self, partition: TopicPartition, offset: Offset) {
        self.resume(partition, offset, None);
    }

    /// Continues reading `partition` at a committed offset. `epoch` is the leader epoch of the preceding
    /// record, as stored with the commit.
    pub(crate) fn resume(&mut self, partition: TopicPartition, offset: Offset, epoch: Option<LeaderEpoch>) {
        self.positions
            .insert(partition, FetchPosition { offset, min_leader_epoch: epoch, ..FetchPosition::default() });
    }

    /// Unassigns all partitions.
    pub(crate) fn clear(&mut self) {
        self.positions.clear();
    }

    /// Sends a fetch to each leader that has no fetch in flight, for the partitions that are not paused.
    pub(crate) fn poll(&mut self, env: &mut SimEnv, context: &mut ClientContext) {
        let (now, mut by_leader) = (env.now, SortedMap::<EndpointId, RequestedPartitions>::new());
        for (partition, position) in self.positions.iter().filter(|(_, position)| position.retry_at <= now) {
            if let Some((leader, epoch)) = context.leader(*partition)
                && let Some(requested) = position.fetch_partition(*partition, Some(epoch))
            {
                by_leader.entry(leader).or_default().insert(*partition, requested);
            } else {
                context.refresh_metadata(env);
            }
        }
        for (broker, requested) in by_leader {
            self.sessions.entry(broker).or_default().fetch(env, context, broker, requested);
        }
    }

    /// Checks the response to the fetch request `id` against the oracles' model, advances the positions, and
    /// sends the next fetches. Ignores a response that no fetch session is waiting for.
    pub(crate) fn on_response(
        &mut self,
        env: &mut SimEnv,
        context: &mut ClientContext,
        id: u64,
        result: Result<ClientFetchReply<Vec<StoredBatch>>, ErrorCode>,
    ) {
        let session_id = result.as_ref().map_or(0, |reply| reply.session_id);
        let Some(requested_partitions) =
            self.sessions.values_mut().find_map(|session| session.on_response(id, session_id))
        else {
            return;
        };
        env.totals.fetches.sessions_lost += u64::from(result.is_err());
        for (read, result) in result.into_iter().flat_map(|reply| reply.results) {
            let requested = requested_partitions.get(&partition_of(&read));
            if requested != Some(&read) {
                env.oracle_state.report_violation(
                    "O16",
                    format_args!("a session reads {read:?} but its client requested {requested:?}"),
                );
            }
            self.on_partition_result(env, context, &read, result);
        }
        self.poll(env, context);
    }

    /// Applies the fetch result of one partition: checks the records and advances the position or, after an
    /// error, backs off and refreshes the metadata. Ignores the result if the position has changed since the
    /// request.
    fn on_partition_result(
        &mut self,
        env: &mut SimEnv,
        context: &mut ClientContext,
        requested: &FetchPartition,
        result: Result<FetchedPartition, ErrorCode>,
    ) {
        let partition = partition_of(requested);
        let Some(position) = self.positions.get_mut(&partition) else { return };
        if position.fetch_partition(partition, requested.current_leader_epoch).as_ref() != Some(requested) {
            return;
        }
        match result {
            Ok(fetched) => {
                if let Some(damaged) = fetched.records.iter().find(|stored| stored.is_damaged) {
                    let offset = damaged.header().base_offset;
                    env.oracle_state.report_violation(
                        "O41",
                        format_args!("a consumer received damaged bytes at offset {offset}"),
                    );
                }
                env.totals.records_read += env.oracle_state.check_fetch(partition, position, &fetched);
                if context.rng.happens(PAUSING_PERMILLE) {
                    position.retry_at = env.now + PAUSE;
                }
            }
            Err(code) => {
                position.retry_at = env.now + PAUSE;
                if code == ErrorCode::OffsetOutOfRange {
                    env.oracle_state.check_out_of_range(partition, position);
                }
                context.refresh_metadata(env);
            }
        }
    }

    /// Whether the position in every assigned partition has reached the high watermark in the oracles' model of
    /// the cluster.
    pub(crate) fn has_read_all(&self, oracle_state: &OracleState) -> bool {
        self.positions.iter().all(|(partition, position)| {
            oracle_state
                .partition(*partition)
                .is_none_or(|partition_model| position.offset >= partition_model.high_watermark())
        })
    }
}

/// A simulated consumer that belongs to no group and reads all partitions of its topics.
#[derive(Debug)]
pub(crate) struct SimConsumer {
    context: ClientContext,
    topics: Vec<String>,
    reader: PartitionReader,
    /// The in-flight request for a partition's latest offset, if any: the request id, the partition and the
    /// send time.
    latest_offset_request: Option<(u64, TopicPartition, SimTime)>,
    /// Whether the consumer occasionally seeks backwards, to read records that exist only in the object store.
    should_rewind: bool,
}

impl SimConsumer {
    pub(crate) fn new(context: ClientContext, topics: Vec<String>, should_rewind: bool) -> Self {
        Self {
            context,
            topics,
            reader: PartitionReader::default(),
            latest_offset_request: None,
            should_rewind,
        }
    }

    /// Stops the consumer's random backward seeks, so that it only reads forwards from now on.
    pub(crate) const fn wind_down(&mut self) {
        self.should_rewind = false;
    }

    pub(crate) const fn context(&mut self) -> &mut ClientContext {
        &mut self.context
    }

    pub(crate) const fn reader(&self) -> &PartitionReader {
        &self.reader
    }

    /// Reconnects to `node` after the connection broke. The requests that were in flight on it will time out.
    pub(crate) fn on_disconnect(&mut self, node: EndpointId) {
        self.context.reconnect(node);
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        self.find_partitions(env);
        if self.should_rewind {
            self.rewind();
        }
        self.reader.poll(env, &mut self.context);
        self.request_latest_offset(env);
        self.context.set_timer(env, TICK);
    }

    fn find_partitions(&mut self, env: &mut SimEnv) {
        let Some(image) = self.context.image().cloned() else { return self.context.refresh_metadata(env) };
        for name in &self.topics {
            let Some(topic) = image.topic(name) else { continue };
            for index in 0..topic.partition_count() {
                let partition = TopicPartition { topic_id: topic.id, partition: PartitionIndex(index) };
                if !self.reader.positions.contains_key(&partition) {
                    self.reader.assign(partition, Offset::ZERO);
                }
            }
        }
        let topic_exists = |id| image.topic_by_id(id).is_some();
        self.reader.positions.retain(|partition, _| topic_exists(partition.topic_id));
        if self.context.rng.happens(20) || self.reader.positions.is_empty() {
            self.context.refresh_metadata(env);
        }
    }

    fn rewind(&mut self) {
        for position in self.reader.positions.values_mut() {
            if self.context.rng.happens(REWINDING_PERMILLE) {
                let offset = Offset(self.context.rng.within(0, position.offset.0 as u64) as i64);
                *position = FetchPosition { offset, ..FetchPosition::default() };
            }
        }
    }

    fn request_latest_offset(&mut self, env: &mut SimEnv) {
        if self.latest_offset_request.is_some_and(|(_, _, sent_at)| env.now < sent_at + REQUEST_TIMEOUT) {
            return;
        }
        self.latest_offset_request = None;
        let partitions: Vec<_> = self.reader.positions.keys().copied().collect();
        if partitions.is_empty() || !self.context.rng.happens(300) {
            return;
        }
        let partition = *self.context.rng.pick(&partitions);
        let Some((leader, epoch)) = self.context.leader(partition) else { return };
        let body = SimRequest::LatestOffset { partition, leader_epoch: Some(epoch) };
        let id = self.context.send_request(env, leader, body);
        self.latest_offset_request = Some((id, partition, env.now));
    }

    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        match response {
            SimResponse::Metadata(image) => self.context.update_metadata(image),
            SimResponse::Fetch(result) => self.reader.on_response(env, &mut self.context, id, result),
            SimResponse::LatestOffset(result) => {
                let Some((_, partition, _)) =
                    self.latest_offset_request.take_if(|(request_id, ..)| *request_id == id)
                else {
                    return;
                };
                match result {
                    Ok((offset, epoch)) => env.oracle_state.check_latest_offset(partition, epoch, offset),
                    Err(ErrorCode::OffsetNotAvailable) => {}
                    Err(_) => self.context.refresh_metadata(env),
                }
            }
            _ => {}
        }
    }
}

impl OracleState {
    /// Checks a fetch result against the committed records, and advances `position`. The consumer must receive
    /// only committed batches (O2), no high watermark beyond the true one (O5), and skip no record (O16).
    /// Partitions that may lose records are exempt. Returns the number of records read.
    fn check_fetch(
        &mut self,
        partition: TopicPartition,
        position: &mut FetchPosition,
        fetched: &FetchedPartition,
    ) -> u64 {
        let Some(partition_model) = self.partition(partition) else { return 0 };
        let mut records = 0;
        let mut result = Ok(());
        if fetched.bounds.high_watermark > partition_model.high_watermark() {
            result = Err((
                "O5",
                format!("a reader received the high watermark {}", fetched.bounds.high_watermark),
            ));
        }
        if let Some(end) = fetched.bounds.diverging.map(|diverging| diverging.end) {
            if end < partition_model.high_watermark().min(position.offset) {
                result = Err(("O2", format!("a reader at {} is sent back to {end}", position.offset)));
            }
            position.offset = position.offset.min(end);
        }
        for batch in &fetched.records {
            let (base, next) = (batch.header().base_offset, batch.header().next_offset());
            if base > position.offset && position.offset >= fetched.bounds.log_start {
                result = Err(("O16", format!("a reader at {} received offset {base}", position.offset)));
            }
            match partition_model.committed_at(base) {
                Some(entry) if entry.prefix_hash == batch.prefix_hash => {}
                Some(_) => result = Err(("O2", format!("a reader sees another batch at offset {base}"))),
                None => result = Err(("O2", format!("a reader sees offset {base}, which is not committed"))),
            }
            records += u64::try_from(next.0 - position.offset.0.max(base.0)).unwrap_or(0);
            position.offset = next;
            position.last_epoch = Some(batch.header().leader_epoch);
        }
        if let Err((oracle, message)) = result
            && !partition_model.may_lose_records
        {
            let message = format!(
                "{}: {message}; the high watermark is {}",
                partition_model.name,
                partition_model.high_watermark()
            );
            self.report_violation(oracle, message);
        }
        records
    }

    /// Checks that an `OffsetOutOfRange` error is justified (O19): `position` is outside the committed log, or
    /// the partition may lose records. If so, resets the position to the log start.
    fn check_out_of_range(&mut self, partition: TopicPartition, position: &mut FetchPosition) {
        let Some(partition_model) = self.partition(partition) else { return };
        if position.offset <= partition_model.high_watermark()
            && position.offset >= partition_model.log_start
            && !partition_model.may_lose_records
        {
            let message =
                format!("{}: offset {} is reported as out of range", partition_model.name, position.offset);
            self.report_violation("O19", message);
            return;
        }
        position.offset = partition_model.log_start.min(partition_model.high_watermark());
        position.last_epoch = None;
    }

    /// Checks a latest offset that the leader of `epoch` returned to a client (O5). It must not exceed the high
    /// watermark, or be lower than an offset returned in an earlier leader epoch. Partitions that may lose
    /// records are exempt.
    fn check_latest_offset(&mut self, partition: TopicPartition, epoch: LeaderEpoch, offset: Offset) {
        let Some(partition_model) = self.partitions.get_mut(&partition) else { return };
        if offset > partition_model.high_watermark() && !partition_model.may_lose_records {
            let message = format!(
                "{}: {offset} is reported as the latest offset, beyond the high watermark",
                partition_model.name
            );
            self.report_violation("O5", message);
            return;
        }
        let earlier_max =
            partition_model.reported_latest_offsets.range(..epoch).map(|(_, offset)| *offset).max();
        if let Some(earlier_max) = earlier_max.filter(|earlier_max| offset < *earlier_max)
            && !partition_model.may_lose_records
        {
            let message = format!(
                "{}: the latest offset is {offset} after {earlier_max} in an earlier epoch",
                partition_model.name
            );
            self.report_violation("O5", message);
            return;
        }
        let reported = partition_model.reported_latest_offsets.entry(epoch).or_insert(offset);
        *reported = (*reported).max(offset);
    }
}
