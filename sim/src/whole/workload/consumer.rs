//! Consumers that assign partitions to themselves and read them repeatedly, with or without a fetch session.

use super::reading::{EARLIEST, LATEST, ListedOffset, list_offset};
use crate::shared::check::records;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use bytes::Bytes;
use highwater_core::batch::{self, BatchHeader};
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData,
};
use highwater_protocol::{ApiKey, ErrorCode};

/// A simulated consumer that reads all partitions of one topic without a group, and checks every response
/// against the run's history of what clients have sent and received.
#[derive(Debug)]
pub struct Consumer {
    client: SimClient,
    topic: TopicInfo,
    /// The next fetch position of each partition. For a partition without a position, the consumer first
    /// queries the earliest offset.
    positions: SortedMap<i32, ConsumerPosition>,
    has_session: bool,
    /// The fetch session with each broker, by broker id.
    sessions: SortedMap<i32, ConsumerFetchSession>,
}

/// The consumer's state of its fetch session with one broker. An `id` of 0 means that no session is
/// established.
#[derive(Debug, Default)]
struct ConsumerFetchSession {
    id: i32,
    epoch: i32,
    /// The fetch offset and leader epoch that the broker's session has cached for each partition.
    partitions: SortedMap<i32, (i64, i32)>,
}

#[derive(Clone, Copy, Debug)]
struct ConsumerPosition {
    offset: i64,
    /// The value of `RunHistory::losses`, the number of crashes that may have destroyed data, when the consumer
    /// obtained this fetch position. If that counter has changed since, the position may be invalid.
    losses: u64,
}

/// A snapshot of the run's history (the offsets that clients have seen, and the crash counters) from just
/// before a request was sent. The oracles check the response against this snapshot.
struct HistorySnapshot {
    losses: u64,
    crashes: u64,
    partitions: SortedMap<i32, ObservedOffsets>,
}

/// The offsets of one partition that brokers had reported to clients before a request was sent.
#[derive(Clone, Debug, Default)]
struct ObservedOffsets {
    latest_by_epoch: SortedMap<i32, i64>,
    high_watermark: (i32, i64),
    log_start_by_epoch: SortedMap<i32, i64>,
    /// The leader epoch that the fetch request carries for this partition, or -1 for none.
    leader_epoch: i32,
}

impl Consumer {
    /// Creates a consumer of `topic` that uses fetch sessions if `has_session` is set.
    pub fn new(client: SimClient, topic: TopicInfo, has_session: bool) -> Self {
        Self { client, topic, positions: SortedMap::new(), has_session, sessions: SortedMap::new() }
    }

    /// Fetches and checks records until the run stops.
    pub async fn run(mut self) {
        // A session must identify its topics either always by name or always by id. Leader epochs require Fetch
        // v9.
        let (min, max) = *self.client.rng.pick(&[(9, 12), (13, i16::MAX)]);
        self.client.set_version_range(ApiKey::Fetch, min, max);
        while !self.client.world.is_stopping() {
            for partition in 0..self.topic.partitions {
                if !self.positions.contains_key(&partition) {
                    self.init_position(partition).await;
                }
            }
            self.fetch().await;
            if self.client.rng.happens(30) {
                self.positions.clear();
            }
            self.client.sleep_between(0, 10).await;
        }
    }

    fn snapshot_history(&self) -> HistorySnapshot {
        let mut history = self.client.world.history();
        let mut partitions = SortedMap::new();
        for partition in 0..self.topic.partitions {
            let partition_history = history.partition(self.topic.key(partition));
            let observed = ObservedOffsets {
                latest_by_epoch: partition_history.latest_offset_by_epoch.clone(),
                high_watermark: partition_history.high_watermark,
                log_start_by_epoch: partition_history.removed_before_by_epoch.clone(),
                leader_epoch: -1,
            };
            partitions.insert(partition, observed);
        }
        HistorySnapshot { losses: history.losses, crashes: history.totals.crashes, partitions }
    }

    /// Queries and checks the partition's latest and earliest offsets, and sets the position to the earliest
    /// offset.
    async fn init_position(&mut self, partition: i32) {
        let snapshot = self.snapshot_history();
        let Some(latest) = self.list_offset(partition, LATEST).await else { return };
        self.check_latest_offset(partition, latest, &snapshot);
        let snapshot = self.snapshot_history();
        let Some(earliest) = self.list_offset(partition, EARLIEST).await else { return };
        self.check_log_start(partition, earliest, &snapshot);
        self.positions
            .insert(partition, ConsumerPosition { offset: earliest.offset, losses: snapshot.losses });
    }

    async fn list_offset(&mut self, partition: i32, timestamp: i64) -> Option<ListedOffset> {
        list_offset(&mut self.client, &self.topic, partition, timestamp).await
    }

    /// Checks that a leader's latest offset is not below any that was reported in its own or an earlier leader
    /// epoch (O5), and records it in the history. Later epochs are excluded, because a deposed leader may lag
    /// its successors while neither it nor the client knows of the election. Does nothing if a crash may have
    /// lost data since `snapshot`.
    fn check_latest_offset(&self, partition: i32, reported: ListedOffset, snapshot: &HistorySnapshot) {
        let mut history = self.client.world.history();
        if history.losses != snapshot.losses {
            return;
        }
        let before = snapshot
            .partitions
            .get(&partition)
            .map(|observed| observed.latest_by_epoch.range(..=reported.leader_epoch));
        let floor = before.into_iter().flatten().map(|(_, latest)| *latest).max().unwrap_or(0);
        history.record_verdict(
            "O5",
            records::check_never_decreases(&self.topic.name, "latest offset", floor, reported.offset),
        );
        history
            .partition(self.topic.key(partition))
            .record_latest_offset(reported.leader_epoch, reported.offset);
    }

    /// Checks that a reported high watermark has not decreased within the request's leader epoch (O5), and
    /// records it in the history. Does nothing if a crash may have lost data since `snapshot`.
    fn check_high_watermark(&self, partition: i32, reported: i64, snapshot: &HistorySnapshot) {
        let mut history = self.client.world.history();
        let Some(before) = snapshot.partitions.get(&partition).filter(|_| history.losses == snapshot.losses)
        else {
            return;
        };
        let (epoch, floor) = before.high_watermark;
        if epoch == before.leader_epoch {
            history.record_verdict(
                "O5",
                records::check_never_decreases(&self.topic.name, "high watermark", floor, reported),
            );
        }
        let partition_history = history.partition(self.topic.key(partition));
        partition_history.record_latest_offset(before.leader_epoch, reported);
        partition_history.high_watermark =
            partition_history.high_watermark.max((before.leader_epoch, reported));
    }

    /// Checks that records whose deletion was acknowledged do not reappear on the leader that deleted them or
    /// on a later leader (O13). A deposed leader that does not know of the election may still have them. Does
    /// nothing if a crash may have lost data since `snapshot`.
    fn check_log_start(&self, partition: i32, reported: ListedOffset, snapshot: &HistorySnapshot) {
        let mut history = self.client.world.history();
        if history.losses == snapshot.losses {
            let before = snapshot
                .partitions
                .get(&partition)
                .map(|observed| observed.log_start_by_epoch.range(..=reported.leader_epoch));
            let floor = before.into_iter().flatten().map(|(_, removed)| *removed).max().unwrap_or(0);
            history.record_verdict(
                "O13",
                records::check_never_decreases(&self.topic.name, "log start", floor, reported.offset),
            );
        }
    }

    /// Sends one fetch request to a random broker among the leaders of the consumer's partitions, and handles
    /// the response.
    async fn fetch(&mut self) {
        let mut snapshot = self.snapshot_history();
        let mut partitions_by_leader: SortedMap<i32, Vec<i32>> = SortedMap::new();
        let partitions: Vec<i32> = self.positions.keys().copied().collect();
        for partition in partitions {
            let Some((leader, epoch)) = self.client.leader(self.topic.key(partition)).await else { return };
            snapshot.partitions.entry(partition).or_default().leader_epoch = epoch;
            partitions_by_leader.entry(leader).or_default().push(partition);
        }
        let leaders: Vec<i32> = partitions_by_leader.keys().copied().collect();
        if leaders.is_empty() {
            return;
        }
        let leader = *self.client.rng.pick(&leaders);
        let request = self.build_request(leader, &partitions_by_leader[&leader], &snapshot);
        let Some(response) = self.client.send(RequestTarget::Broker(leader), &request).await else {
            self.sessions.remove(&leader);
            return;
        };
        if response.error_code.is_error() {
            self.client.record(format_args!("fetch session: {}", response.error_code));
            self.sessions.remove(&leader);
            return self.client.back_off().await;
        }
        let session = self.sessions.entry(leader).or_default();
        if self.has_session && response.session_id != 0 {
            session.id = response.session_id;
            session.epoch += 1;
        } else {
            self.sessions.remove(&leader);
        }
        self.handle_response(leader, &response, &snapshot).await;
    }

    fn build_request(
        &mut self,
        leader: i32,
        led_partitions: &[i32],
        snapshot: &HistorySnapshot,
    ) -> FetchRequest {
        let session = self.sessions.entry(leader).or_default();
        if session.id == 0 {
            session.partitions.clear();
        }
        // Remove the partitions that this broker no longer leads from the session.
        let forgotten_partitions: Vec<i32> =
            session.partitions.keys().filter(|index| !led_partitions.contains(index)).copied().collect();
        session.partitions.retain(|partition, _| led_partitions.contains(partition));
        let mut partitions = Vec::new();
        for partition in led_partitions {
            let (position, epoch) = (self.positions[partition], snapshot.partitions[partition].leader_epoch);
            let desired = (position.offset, epoch);
            if session.partitions.insert(*partition, desired) == Some(desired) && session.id != 0 {
                continue;
            }
            partitions.push(FetchPartition {
                partition: *partition,
                current_leader_epoch: epoch,
                fetch_offset: position.offset,
                partition_max_bytes: *self.client.rng.pick(&[1, 300, 4096, 1 << 20]),
                ..Default::default()
            });
        }
        let (session_id, session_epoch) = (session.id, if self.has_session { session.epoch } else { -1 });
        let (topic, topic_id) = (self.topic.name.clone(), self.topic.id);
        let forgotten = ForgottenTopic { topic: topic.clone(), topic_id, partitions: forgotten_partitions };
        let topic = FetchTopic { topic, topic_id, partitions };
        FetchRequest {
            max_wait_ms: self.client.rng.within(0, 300) as i32,
            min_bytes: self.client.rng.within(0, 500) as i32,
            max_bytes: *self.client.rng.pick(&[1, 2000, 1 << 20]),
            session_id,
            session_epoch,
            topics: if topic.partitions.is_empty() { Vec::new() } else { vec![topic] },
            forgotten_topics_data: if forgotten.partitions.is_empty() { Vec::new() } else { vec![forgotten] },
            ..Default::default()
        }
    }

    async fn handle_response(&mut self, leader: i32, response: &FetchResponse, snapshot: &HistorySnapshot) {
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let index = partition.partition_index;
            let Some(position) = self.positions.get(&index).copied() else { continue };
            match partition.error_code {
                ErrorCode::None => {
                    self.check_high_watermark(index, partition.high_watermark, snapshot);
                    let leader_epoch =
                        snapshot.partitions.get(&index).map_or(-1, |observed| observed.leader_epoch);
                    let start = ListedOffset { offset: partition.log_start_offset, leader_epoch };
                    self.check_log_start(index, start, snapshot);
                    self.check_records(index, position, partition, snapshot);
                }
                ErrorCode::OffsetOutOfRange => self.handle_out_of_range(index, position, snapshot).await,
                code => {
                    self.client
                        .record(format_args!("fetch {} {index} from {leader}: {code}", self.topic.name));
                    self.client.invalidate_routes_on_error(code);
                    self.client.back_off().await;
                }
            }
        }
    }

    /// Drops the partition's position after `OffsetOutOfRange`, and checks that the position really is outside
    /// the log (O19). Skips that check if a crash may have changed the log's range in between.
    async fn handle_out_of_range(
        &mut self,
        partition: i32,
        position: ConsumerPosition,
        snapshot: &HistorySnapshot,
    ) {
        self.positions.remove(&partition);
        let Some(latest) = self.list_offset(partition, LATEST).await else { return };
        let Some(earliest) = self.list_offset(partition, EARLIEST).await else { return };
        self.client.record(format_args!("{} {partition}: reset at {}", self.topic.name, position.offset));
        self.check_log_start(partition, earliest, snapshot);
        let (earliest, latest) = (earliest.offset, latest.offset);
        let mut history = self.client.world.history();
        // A log start offset that no client was promised (from retention, or from a deletion without a
        // response) can regress in a crash. Kafka's can too, because it is checkpointed later.
        let may_have_regressed = history.totals.crashes != snapshot.crashes;
        let is_inside = (earliest..=latest).contains(&position.offset);
        if history.losses == position.losses && is_inside && !may_have_regressed {
            history.report_violation(
                "O19",
                format_args!(
                    "{} {partition}: offset {} is out of range, and the log is {earliest} to {latest}",
                    self.topic.name, position.offset
                ),
            );
        }
    }

    fn check_records(
        &mut self,
        partition: i32,
        position: ConsumerPosition,
        data: &PartitionData,
        snapshot: &HistorySnapshot,
    ) {
        let mut bytes = data.records.clone().unwrap_or_default();
        let mut next = position.offset;
        let mut received = Vec::new();
        let verdict = decode_batches(&mut bytes, &mut next, &mut received);
        let mut history = self.client.world.history();
        if history.losses != snapshot.losses || history.losses != position.losses {
            drop(history);
            self.positions.remove(&partition);
            return;
        }
        history.record_verdict(
            "O41",
            verdict.map_err(|description| format!("{} {partition}: {description}", self.topic.name)),
        );
        let offsets = received.iter().map(|(offset, _)| *offset);
        history.record_verdict(
            "O16",
            records::check_no_offset_skipped(&self.topic.name, position.offset, offsets),
        );
        let high_watermark = data.high_watermark;
        if next > high_watermark && next > position.offset {
            let name = &self.topic.name;
            history.report_violation(
                "O2",
                format_args!("{name} {partition}: read to {next} beyond {high_watermark}"),
            );
        }
        let key = self.topic.key(partition);
        for (offset, value) in received {
            let partition_history = history.partition(key);
            let verdict = records::check_readers_agree(partition_history, offset, &value);
            partition_history.seen.insert(offset, value);
            history.record_verdict("O2", verdict);
            history.totals.seen += 1;
        }
        drop(history);
        if next != position.offset {
            self.client.record(format_args!("read {} {partition} to {next}", self.topic.name));
        }
        self.positions.insert(partition, ConsumerPosition { offset: next, ..position });
    }
}

/// Decodes the complete batches in `bytes`, appends the offset and value of each record from offset `next` on
/// to `records`, and advances `next` past them. Ignores a truncated last batch, as Kafka clients do (KIP-74).
/// Returns an error for a corrupt batch.
fn decode_batches(bytes: &mut Bytes, next: &mut i64, records: &mut Vec<(i64, Bytes)>) -> Result<(), String> {
    while let Ok(header) = BatchHeader::parse(bytes) {
        if header.size_bytes() > bytes.len() {
            return Ok(());
        }
        let batch = bytes.split_to(header.size_bytes());
        if !batch::is_crc_valid(&batch) {
            return Err(format!("the batch at offset {} was served with a bad checksum", header.base_offset));
        }
        for record in batch::records(&batch).map_err(|e| e.to_string())? {
            let record = record.map_err(|e| e.to_string())?;
            if record.offset.0 < *next {
                continue;
            }
            *next = record.offset.0 + 1;
            records.push((record.offset.0, record.value.unwrap_or_default()));
        }
    }
    Ok(())
}
