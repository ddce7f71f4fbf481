//! Simulated share group members. They acquire records, accept most of them, release or reject some, and let a
//! few locks expire (O32 to O35).

use super::acknowledgements::{
    AcquiredRecord, AcquiredRecords, LAST_EPOCH, by_partition, fetch_partitions, has_renewal,
};
use super::admin;
use super::dead_letters::DeadLetterReader;
use crate::shared::check::records;
use crate::shared::check::sharing::{LeaderTerm, RecordPosition, ShareExchange};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::history::PartitionKey;
use highwater_core::batch;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::share::AcknowledgementKind;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use highwater_protocol::messages::{
    AcknowledgeTopic, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponsePartition, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareFetchRequestFetchTopic, ShareFetchRequestForgottenTopic, ShareFetchResponsePartitionData,
    ShareGroupHeartbeatRequest,
};
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ApiKey, ErrorCode};
use std::sync::Weak;

/// The id of the run's main share group.
pub const SHARE_GROUP: &str = "group-sharers";

/// The name of the main share group's default dead-letter topic. Runs that name a topic use this name too.
pub(super) const DEAD_LETTER_TOPIC: &str = "dlq.group-sharers--from.orders";

/// The share of the runs in which the main share group starts with explicit settings.
const CONFIGURED_PERMILLE: u32 = 250;

/// The resource type of groups in configuration requests.
pub(super) const GROUP_RESOURCE: i8 = 32;

/// The maximum number of fetch rounds in which the last member must finish all remaining records of the share
/// group. It allows time for the broker to write the last dead letters, and for the locks of abandoned records
/// to expire. In a run with an object store, a round that finishes a record restarts the count.
const DRAIN_STEPS_MAX: u32 = 600;

/// A member's state of its share session with one broker.
#[derive(Debug, Default)]
struct MemberShareSession {
    epoch: i32,
    partitions: SortedSet<i32>,
    acquired: AcquiredRecords,
}

/// A simulated share group member that fetches records, acknowledges them at random, and checks each delivery
/// against the history.
#[derive(Debug)]
pub struct ShareGroupMember {
    client: SimClient,
    topic: TopicInfo,
    number: usize,
    member_id: String,
    /// Whether the member sometimes renews the locks of its records (KIP-1222). If so, it uses only API
    /// versions that support renewal.
    may_renew: bool,
    /// Whether this member consumes the share group's remaining records after the faults have ended. Such a
    /// member never stalls or abandons a record, and accepts most records.
    is_draining: bool,
    epoch: i32,
    assigned: Vec<i32>,
    sessions: SortedMap<i32, MemberShareSession>,
    /// Whether the member has finished a record that a DeleteRecords request may have removed. If that request
    /// failed, the broker still delivers the record, but the history does not count it. `drain` resets the flag.
    has_finished_removable: bool,
}

/// Configures the share group to start at the earliest offset and to write dead letters to `DEAD_LETTER_TOPIC`.
/// Most runs set nothing, because the defaults and the members' preference have the same effect.
pub async fn configure_group(client: &mut SimClient) {
    if client.rng.happens(CONFIGURED_PERMILLE) {
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC),
        ];
        configure(client, &settings).await;
    }
}

/// Sets the share group's `share.auto.offset.reset` to `strategy`, which applies to partitions without a start
/// offset.
pub async fn set_auto_offset_reset(client: &mut SimClient, strategy: &str) {
    configure(client, &[("share.auto.offset.reset", strategy)]).await;
}

/// Changes the share group's settings. Retries until it succeeds or the run stops, and then waits for the brokers
/// to apply them.
async fn configure(client: &mut SimClient, settings: &[(&str, &str)]) {
    while !client.world.is_stopping() {
        match admin::configure(client, (GROUP_RESOURCE, SHARE_GROUP), settings).await {
            Some(ErrorCode::None) => break,
            _ => client.back_off().await,
        }
    }
    // Wait for the brokers to learn of the setting, because a group's start offset is decided only once.
    client.sleep_between(500, 500).await;
}

/// Returns a share group's start offset and lag in each partition of `topic`, as its coordinator reports them.
/// Returns `None` on any failure.
pub async fn describe_share_offsets(
    client: &mut SimClient,
    group_id: &str,
    topic: &str,
) -> Option<Vec<DescribeShareGroupOffsetsResponsePartition>> {
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: group_id.to_owned(), ..Default::default() };
    describe_selected_offsets(client, group, topic).await
}

/// Like [`describe_share_offsets`], but `group` can select partitions.
pub(super) async fn describe_selected_offsets(
    client: &mut SimClient,
    group: DescribeShareGroupOffsetsRequestGroup,
    topic: &str,
) -> Option<Vec<DescribeShareGroupOffsetsResponsePartition>> {
    let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
    let response = client.send(RequestTarget::Coordinator(&request.groups[0].group_id), &request).await?;
    let group = response.groups.into_iter().next()?;
    client.invalidate_routes_on_error(group.error_code);
    if group.error_code.is_error() {
        return None;
    }
    Some(
        group
            .topics
            .into_iter()
            .filter(|topic_offsets| topic_offsets.topic_name == topic)
            .flat_map(|topic_offsets| topic_offsets.partitions)
            .collect(),
    )
}

pub(super) const fn record_position(topic: &TopicInfo, partition: i32, offset: i64) -> RecordPosition {
    let topic_id = TopicId(topic.id.0);
    (TopicPartition { topic_id, partition: PartitionIndex(partition) }, Offset(offset))
}

impl ShareGroupMember {
    /// Creates a member that consumes `topic` and has not joined the share group yet. `number` identifies the
    /// member in the history, and is part of its member id.
    pub fn new(mut client: SimClient, topic: TopicInfo, number: usize) -> Self {
        let may_renew = client.rng.happens(700);
        if may_renew {
            client.set_version_range(ApiKey::ShareFetch, 2, i16::MAX);
            client.set_version_range(ApiKey::ShareAcknowledge, 2, i16::MAX);
        }
        let member_id = format!("sharer-{number}");
        let (assigned, sessions) = (Vec::new(), SortedMap::new());
        Self {
            client,
            topic,
            number,
            member_id,
            may_renew,
            is_draining: false,
            epoch: 0,
            assigned,
            sessions,
            has_finished_removable: false,
        }
    }

    /// Fetches and acknowledges records until the run stops.
    pub async fn run(mut self) {
        while !self.client.world.is_stopping() {
            // A failure needs no handling: after a rejection or a lost response, the next round retries.
            let _ = self.run_round().await;
            self.client.sleep_between(5, 150).await;
        }
    }

    async fn run_round(&mut self) -> Option<()> {
        if self.epoch == 0 || self.client.rng.happens(200) {
            self.heartbeat().await?;
        }
        for (broker, partitions) in self.partitions_by_leader().await {
            self.fetch(broker, &partitions).await?;
            // Some pauses are so long that the locks expire and other members acquire the records.
            let max_pause_ms = if !self.is_draining && self.client.rng.happens(80) { 3000 } else { 40 };
            self.client.sleep_between(0, max_pause_ms).await;
            // Otherwise the next fetch carries the acknowledgements.
            if self.client.rng.happens(600) {
                self.acknowledge(broker).await?;
            }
        }
        if self.client.rng.happens(20) {
            self.epoch = LAST_EPOCH;
            self.heartbeat().await;
            self.epoch = 0;
        }
        Some(())
    }

    async fn heartbeat(&mut self) -> Option<()> {
        let is_joining = self.epoch == 0;
        let request = ShareGroupHeartbeatRequest {
            group_id: SHARE_GROUP.to_owned(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            rack_id: is_joining.then(|| "rack".to_owned()),
            subscribed_topic_names: is_joining.then(|| vec![self.topic.name.clone(), "not-there".to_owned()]),
        };
        let response = self.client.send(RequestTarget::Coordinator(SHARE_GROUP), &request).await?;
        self.client.invalidate_routes_on_error(response.error_code);
        if response.error_code.is_error() {
            self.client.record(format_args!("{SHARE_GROUP}: {}", response.error_code));
            if matches!(response.error_code, ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) {
                self.epoch = 0;
            }
            return None;
        }
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.assigned = topics.flat_map(|topic| topic.partitions).collect();
            self.client.record(format_args!("{SHARE_GROUP} {}: {:?}", self.epoch, self.assigned));
        }
        Some(())
    }

    async fn partitions_by_leader(&mut self) -> SortedMap<i32, Vec<i32>> {
        let mut by_leader: SortedMap<i32, Vec<i32>> = SortedMap::new();
        for partition in self.assigned.clone() {
            if let Some((leader, _)) = self.client.leader(self.topic.key(partition)).await {
                by_leader.entry(leader).or_default().push(partition);
            }
        }
        by_leader
    }

    /// Captures three values just before a request is sent, against which the oracles check its response: the
    /// time, the leadership of each partition, and `RunHistory::losses`, the number of crashes that may have
    /// destroyed data.
    fn snapshot_before_send(&self) -> (Instant, SortedMap<PartitionKey, LeaderTerm>, u64) {
        let history = self.client.world.history();
        (self.client.world.now(), history.leader_terms.clone(), history.losses)
    }

    /// Returns the leader epoch of each assigned partition that `broker` currently leads, read directly from
    /// the broker's replicas, and the number of the replica's instance.
    fn leader_epochs(&self, broker: i32) -> SortedMap<i32, (i32, u64)> {
        let node = self.client.world.history().nodes.get(&broker).and_then(Weak::upgrade);
        let epoch = |index: &i32| {
            let partition =
                node.as_ref()?.partition_table().find(TopicRef::Id(self.topic.id), *index).ok()?;
            let epoch = partition.inspect(|replica, _| replica.leader_epoch()).ok()??;
            Some((*index, (epoch.0, self.client.world.history().instance_number(&partition))))
        };
        self.assigned.iter().filter_map(epoch).collect()
    }

    async fn fetch(&mut self, broker: i32, partitions: &[i32]) -> Option<()> {
        let session = self.sessions.entry(broker).or_default();
        let desired: SortedSet<i32> = partitions.iter().copied().collect();
        let acquired = std::mem::take(&mut session.acquired);
        let added: Vec<i32> = desired.difference(&session.partitions).copied().collect();
        session.partitions.extend(acquired.keys().map(|(partition, _)| partition));
        let topic_request = ShareFetchRequestFetchTopic {
            topic_id: self.topic.id,
            partitions: fetch_partitions(&acquired, &added, &mut self.client.rng),
        };
        let forgotten = session.partitions.difference(&desired).copied().collect();
        let forgotten = ShareFetchRequestForgottenTopic { topic_id: self.topic.id, partitions: forgotten };
        let request = ShareFetchRequest {
            group_id: Some(SHARE_GROUP.to_owned()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: session.epoch,
            max_wait_ms: 100,
            min_bytes: *self.client.rng.pick(&[1, 1, 2000]),
            max_bytes: *self.client.rng.pick(&[1000, 1 << 20, 1 << 20]),
            max_records: self.client.rng.within(1, if self.is_draining { 1000 } else { 40 }) as i32,
            batch_size: 1,
            share_acquire_mode: i8::from(self.client.rng.happens(500)),
            topics: if topic_request.partitions.is_empty() { Vec::new() } else { vec![topic_request] },
            forgotten_topics_data: if forgotten.partitions.is_empty() { Vec::new() } else { vec![forgotten] },
            is_renew_ack: has_renewal(&acquired),
            prefers_earliest: true,
        };
        let (sent_at, leaderships, losses) = self.snapshot_before_send();
        self.record_acks_sent(broker, &acquired, sent_at);
        let epochs_before = self.leader_epochs(broker);
        let Some(response) = self.client.send(RequestTarget::Broker(broker), &request).await else {
            self.sessions.remove(&broker);
            return None;
        };
        if response.error_code.is_error() {
            self.client.record(format_args!("share fetch from {broker}: {}", response.error_code));
            self.sessions.remove(&broker);
            return None;
        }
        let session = self.sessions.entry(broker).or_default();
        session.epoch += 1;
        session.partitions = desired;
        let (received_at, epochs) = (self.client.world.now(), self.leader_epochs(broker));
        let partition_responses = || response.responses.iter().flat_map(|topic| &topic.partitions);
        let codes =
            partition_responses().map(|data| (data.partition_index, data.acknowledge_error_code)).collect();
        self.handle_ack_results(broker, acquired, (sent_at, losses), &codes);
        for data in partition_responses() {
            self.client.invalidate_routes_on_error(data.error_code);
            let partition = data.partition_index;
            // A leader that was re-elected, or has reopened its log after a full disk, may not know the delivery count of a record.
            let epoch = epochs.get(&partition).filter(|epoch| epochs_before.get(&partition) == Some(*epoch));
            let leadership = leaderships.get(&self.topic.key(partition)).zip(epoch);
            let leadership = leadership.map(|(leadership, &(epoch, instance))| {
                LeaderTerm { epoch, ..*leadership }.with_incarnation(instance)
            });
            let exchange = ShareExchange {
                member: self.number,
                broker,
                sent: sent_at,
                received: received_at,
                leader_term: leadership,
            };
            if self.client.world.history().losses == losses {
                self.handle_acquired(exchange, data);
            }
        }
        Some(())
    }

    /// Records and checks the deliveries in one partition of a ShareFetch response, and chooses an
    /// acknowledgement for each acquired record.
    fn handle_acquired(&mut self, exchange: ShareExchange, data: &ShareFetchResponsePartitionData) {
        let partition = data.partition_index;
        let batches = batch::complete_batches(data.records.clone());
        let records = batches.flat_map(|(_, batch)| batch::records(&batch).into_iter().flatten().flatten());
        let values: SortedMap<i64, _> = records.map(|r| (r.offset.0, r.value.unwrap_or_default())).collect();
        for range in &data.acquired_records {
            self.client.record(format_args!(
                "acquired partition {partition} offsets {} to {}, delivery {}",
                range.first_offset, range.last_offset, range.delivery_count
            ));
            for offset in range.first_offset..=range.last_offset {
                let mut history = self.client.world.history();
                let position = record_position(&self.topic, partition, offset);
                if let Err((oracle, description)) =
                    history.shares.record_delivery(position, exchange, range.delivery_count)
                {
                    history.record_verdict(oracle, Err(description));
                }
                let Some(value) = values.get(&offset) else {
                    history.report_violation(
                        "O35",
                        format_args!("offset {offset} was acquired without its record"),
                    );
                    continue;
                };
                let partition_history = history.partition(self.topic.key(partition));
                let verdict = records::check_readers_agree(partition_history, offset, value);
                partition_history.seen.insert(offset, value.clone());
                history.record_verdict("O2", verdict);
                drop(history);
                self.choose_acknowledgement(exchange.broker, (partition, offset), exchange.received);
            }
        }
    }

    /// Randomly chooses how the member will acknowledge a record that it acquired from `broker`, or abandons
    /// the record so that its lock expires. `position` is the record's partition index and offset.
    fn choose_acknowledgement(&mut self, broker: i32, position: (i32, i64), acquired_at: Instant) {
        let Some(session) = self.sessions.get_mut(&broker) else { return };
        let kind = match self.client.rng.below(if self.is_draining { 100 } else { 20 }) {
            0..=2 if !self.is_draining => {
                // Abandon the record, so that its lock expires.
                session.acquired.remove(&position);
                return;
            }
            3 | 4 if self.may_renew && !self.is_draining => AcknowledgementKind::Renew,
            5..=7 => AcknowledgementKind::Release,
            8..=10 => AcknowledgementKind::Reject,
            11 => AcknowledgementKind::Return,
            _ => AcknowledgementKind::Accept,
        };
        session.acquired.insert(position, AcquiredRecord { acquired_at, kind });
    }

    /// Sends the pending acknowledgements for `broker` in a ShareAcknowledge request, which sometimes also
    /// closes the session.
    async fn acknowledge(&mut self, broker: i32) -> Option<()> {
        let Some(session) = self.sessions.get_mut(&broker).filter(|session| !session.acquired.is_empty())
        else {
            return Some(());
        };
        let acquired = std::mem::take(&mut session.acquired);
        let should_close_session = self.client.rng.happens(100);
        let request = ShareAcknowledgeRequest {
            group_id: Some(SHARE_GROUP.to_owned()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: if should_close_session { LAST_EPOCH } else { session.epoch },
            is_renew_ack: has_renewal(&acquired),
            topics: vec![AcknowledgeTopic {
                topic_id: self.topic.id,
                partitions: by_partition(&acquired, &mut self.client.rng),
            }],
        };
        let (sent_at, losses) = (self.client.world.now(), self.client.world.history().losses);
        self.record_acks_sent(broker, &acquired, sent_at);
        let response = self.client.send(RequestTarget::Broker(broker), &request).await;
        let response = response.filter(|response| !response.error_code.is_error());
        match (&response, self.sessions.get_mut(&broker)) {
            (Some(_), Some(session)) if !should_close_session => session.epoch += 1,
            _ => drop(self.sessions.remove(&broker)),
        }
        let partition_responses =
            response.iter().flat_map(|response| &response.responses).flat_map(|topic| &topic.partitions);
        let codes: SortedMap<i32, ErrorCode> =
            partition_responses.map(|data| (data.partition_index, data.error_code)).collect();
        self.handle_ack_results(broker, acquired, (sent_at, losses), &codes);
        response.map(drop)
    }

    /// Records in the history which of the `acquired` records are about to be accepted, rejected or returned
    /// unprocessed. From then on these acknowledgements may take effect, even if no response arrives.
    fn record_acks_sent(&self, broker: i32, acquired: &AcquiredRecords, sent_at: Instant) {
        let mut history = self.client.world.history();
        for ((partition, offset), acquired) in acquired {
            let position = record_position(&self.topic, *partition, *offset);
            if let Some(outcome) = acquired.verdict() {
                history.shares.record_ack_sent(position, (self.number, broker, sent_at), outcome);
            } else if acquired.kind == AcknowledgementKind::Return {
                history.shares.record_return(position);
            }
        }
    }

    /// Records the result of each acknowledgement of `acquired` in the history, checks that the member held the
    /// lock of each confirmed record (O32), and chooses the next acknowledgement for each renewed record.
    /// `codes` has the error code of each partition.
    ///
    /// Records nothing if a crash may have lost data since the request was sent, which `losses`, the count of
    /// such crashes at that time, reveals. Does not record or check a record that the broker may already have
    /// deleted.
    fn handle_ack_results(
        &mut self,
        broker: i32,
        acquired: AcquiredRecords,
        (sent_at, losses): (Instant, u64),
        codes: &SortedMap<i32, ErrorCode>,
    ) {
        codes.values().for_each(|code| self.client.invalidate_routes_on_error(*code));
        if acquired.is_empty() || self.client.world.history().losses != losses {
            return;
        }
        let acknowledgements: Vec<_> = acquired
            .iter()
            .map(|((partition, offset), acquired)| (partition, offset, acquired.kind))
            .collect();
        self.client.record(format_args!("acknowledges to {broker} {acknowledgements:?}: {codes:?}"));
        // Leadership matters only for checking deliveries.
        let exchange = ShareExchange {
            member: self.number,
            broker,
            sent: sent_at,
            received: self.client.world.now(),
            leader_term: None,
        };
        for (position, acquired) in acquired {
            let code = codes.get(&position.0).copied();
            self.record_ack_result(position, acquired, exchange, code);
            if acquired.kind == AcknowledgementKind::Renew && code == Some(ErrorCode::None) {
                self.choose_acknowledgement(broker, position, acquired.acquired_at);
            }
        }
    }

    fn record_ack_result(
        &mut self,
        (partition, offset): (i32, i64),
        acquired: AcquiredRecord,
        exchange: ShareExchange,
        code: Option<ErrorCode>,
    ) {
        let position = record_position(&self.topic, partition, offset);
        let mut history = self.client.world.history();
        if offset < history.partition(self.topic.key(partition)).removable_before {
            self.has_finished_removable |= code == Some(ErrorCode::None) && acquired.verdict().is_some();
            return;
        }
        match code {
            Some(ErrorCode::None) => {
                history.totals.share_records_finished += u64::from(acquired.verdict().is_some());
                let outcome = history.shares.record_ack_confirmed(
                    position,
                    acquired.acquired_at,
                    exchange,
                    acquired.verdict(),
                );
                history.record_verdict("O32", outcome);
            }
            // The member no longer held the record's lock.
            Some(ErrorCode::InvalidRecordState) => history.shares.record_ack_rejected(position, &exchange),
            // The acknowledgement may have taken effect anyway.
            _ => {}
        }
    }

    /// Consumes after the faults have ended, and checks that every record is eventually accepted or
    /// dead-lettered (O35) and that the lag reaches 0 (O47).
    pub async fn drain(mut self) {
        self.is_draining = true;
        let mut dead_letters = DeadLetterReader::new(DEAD_LETTER_TOPIC);
        let mut steps = 0;
        while steps < DRAIN_STEPS_MAX {
            if self.client.world.is_stopping() {
                return;
            }
            let finished_before = self.client.world.history().totals.share_records_finished;
            let _ = self.run_round().await;
            // A fetch from the object store returns only one small block, so a large backlog needs many
            // rounds, some of which only wait for a block. Progress therefore restarts the count.
            if self.client.world.store().is_some()
                && self.client.world.history().totals.share_records_finished > finished_before
            {
                steps = 0;
                continue;
            }
            // Removable records can precede the others, but need not all be finished, so the checks below still run.
            let is_advancing =
                std::mem::take(&mut self.has_finished_removable) && self.client.world.store().is_some();
            steps = if is_advancing { 0 } else { steps + 1 };
            if self.find_unfinished(&dead_letters.origins).is_none() && self.has_no_lag().await {
                return;
            }
            dead_letters.read(&mut self.client, &self.topic).await;
            self.client.sleep_between(50, 150).await;
        }
        if let Some((partition, offset)) = self.find_unfinished(&dead_letters.origins) {
            let description = format_args!(
                "{} {partition}: offset {offset} is neither done nor among the {} dead letters",
                self.topic.name,
                dead_letters.origins.len()
            );
            self.client.world.history().report_violation("O35", description);
        } else if !self.has_no_lag().await {
            let offsets = describe_share_offsets(&mut self.client, SHARE_GROUP, &self.topic.name).await;
            let description =
                format_args!("every record is done, and the lag of {SHARE_GROUP} is not 0: {offsets:?}");
            self.client.world.history().report_violation("O47", description);
        }
    }

    /// Whether the coordinator reports a lag of 0 for every partition, as it must once all records are finished
    /// (O47). `false` if the request fails.
    async fn has_no_lag(&mut self) -> bool {
        let offsets = describe_share_offsets(&mut self.client, SHARE_GROUP, &self.topic.name).await;
        offsets.is_some_and(|partitions| partitions.iter().all(|partition| partition.lag == 0))
    }

    fn find_unfinished(&self, dead_letters: &SortedSet<RecordPosition>) -> Option<(i32, i64)> {
        let mut history = self.client.world.history();
        // An operator may have added partitions.
        let topic_partitions = history.partitions.keys().filter(|(topic, _)| *topic == self.topic.id);
        let partitions: Vec<i32> = topic_partitions.map(|(_, partition)| *partition).collect();
        if history.losses > 0 && partitions.len() > self.topic.partitions as usize {
            // The power loss may have destroyed the group's state, and a group that starts now starts at the
            // latest offset.
            return None;
        }
        partitions.into_iter().find_map(|partition| {
            let partition_history = history.partition(self.topic.key(partition));
            let retained = partition_history.acked.range(partition_history.removable_before..);
            let offsets: Vec<Offset> = retained.map(|(offset, _)| Offset(*offset)).collect();
            let (position, _) = record_position(&self.topic, partition, 0);
            history
                .shares
                .first_unfinished(position, offsets, dead_letters)
                .map(|offset| (partition, offset.0))
        })
    }
}
