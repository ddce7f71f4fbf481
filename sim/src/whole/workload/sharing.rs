//! Simulated share group members. They acquire records, accept most of them, release or reject some, and let a
//! few locks expire (O32 to O35).

use super::acknowledging::{AcquiredRecords, Held, LAST_EPOCH, by_partition, in_fetch, renews};
use super::admin;
use super::letters::Letters;
use crate::shared::check::records;
use crate::shared::check::sharing::{Exchange, Place, Reign};
use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::history::PartitionKey;
use highwater_core::batch;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::share::Kind;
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
pub const SHARERS: &str = "group-sharers";

/// The name of the main share group's dead-letter topic.
const LETTERS: &str = "dlq.sharers";

/// The resource type of groups in configuration requests.
pub(super) const GROUP_RESOURCE: i8 = 32;

/// The maximum number of rounds for draining the share group. It allows time for the broker to write the last
/// dead letters, and for the locks of abandoned records to expire.
const DRAIN_STEPS_MAX: u32 = 600;

/// A member's state of its share session with one broker.
#[derive(Debug, Default)]
struct Session {
    epoch: i32,
    told: SortedSet<i32>,
    held: AcquiredRecords,
}

/// A simulated share group member that fetches records, acknowledges them at random, and checks each delivery
/// against the history.
#[derive(Debug)]
pub struct Sharer {
    client: Client,
    topic: TopicInfo,
    number: usize,
    member_id: String,
    /// Whether the member uses API versions that support lock renewal (KIP-1222).
    may_renew: bool,
    /// Whether this is the final member that drains the group. A draining member never stalls, and accepts
    /// nearly every record.
    is_draining: bool,
    epoch: i32,
    assigned: Vec<i32>,
    sessions: SortedMap<i32, Session>,
}

/// Configures the share group to start at the earliest offset and to write dead letters to `DEAD_LETTER_TOPIC`.
pub async fn prepare(client: &mut Client) {
    begin_with(client, "earliest").await;
}

/// Sets the share group's `share.auto.offset.reset` to `strategy`, which applies to partitions without a start
/// offset, and sets its dead-letter topic. Retries until it succeeds.
pub async fn begin_with(client: &mut Client, record: &str) {
    let settings = [("share.auto.offset.reset", record), ("errors.deadletterqueue.topic.name", LETTERS)];
    while !client.world.is_stopping() {
        match admin::configure(client, (GROUP_RESOURCE, SHARERS), &settings).await {
            Some(ErrorCode::None) => break,
            _ => client.pause().await,
        }
    }
    // Wait for the brokers to learn of the setting, because a group's start offset is decided only once.
    client.rest(500, 500).await;
}

/// Returns a share group's start offset and lag in each partition of `topic`, as its coordinator reports them.
/// Returns `None` on any failure.
pub async fn positions(
    client: &mut Client,
    group_id: &str,
    topic: &str,
) -> Option<Vec<DescribeShareGroupOffsetsResponsePartition>> {
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: group_id.to_owned(), ..Default::default() };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
    let answer = client.ask(To::Coordinator(group_id), &request).await?;
    let group = answer.groups.into_iter().next()?;
    client.heed(group.error_code);
    if group.error_code.is_error() {
        return None;
    }
    Some(group.topics.into_iter().filter(|of| of.topic_name == topic).flat_map(|of| of.partitions).collect())
}

pub(super) const fn place(topic: &TopicInfo, partition: i32, offset: i64) -> Place {
    let topic_id = TopicId(topic.id.0);
    (TopicPartition { topic_id, partition: PartitionIndex(partition) }, Offset(offset))
}

impl Sharer {
    /// Creates a member that has not joined the share group yet.
    pub fn new(mut client: Client, topic: TopicInfo, number: usize) -> Self {
        let may_renew = client.rng.happens(700);
        if may_renew {
            client.speak(ApiKey::ShareFetch, 2, i16::MAX);
            client.speak(ApiKey::ShareAcknowledge, 2, i16::MAX);
        }
        let member_id = format!("sharer-{number}");
        let (assigned, sessions) = (Vec::new(), SortedMap::new());
        Self { client, topic, number, member_id, may_renew, is_draining: false, epoch: 0, assigned, sessions }
    }

    /// Fetches and acknowledges records until the run stops.
    pub async fn run(mut self) {
        while !self.client.world.is_stopping() {
            // A failure needs no handling: after a rejection or a lost response, the next round retries.
            let _ = self.turn().await;
            self.client.rest(5, 150).await;
        }
    }

    async fn turn(&mut self) -> Option<()> {
        if self.epoch == 0 || self.client.rng.happens(200) {
            self.heartbeat().await?;
        }
        for (broker, partitions) in self.by_leader().await {
            self.fetch(broker, &partitions).await?;
            // Some pauses are so long that the locks expire and other members acquire the records.
            let longest = if !self.is_draining && self.client.rng.happens(80) { 3000 } else { 40 };
            self.client.rest(0, longest).await;
            // Otherwise the next fetch carries the acknowledgements.
            if self.client.rng.happens(600) {
                self.say(broker).await?;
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
        let joins = self.epoch == 0;
        let request = ShareGroupHeartbeatRequest {
            group_id: SHARERS.to_owned(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            rack_id: joins.then(|| "rack".to_owned()),
            subscribed_topic_names: joins.then(|| vec![self.topic.name.clone(), "not-there".to_owned()]),
        };
        let answer = self.client.ask(To::Coordinator(SHARERS), &request).await?;
        self.client.heed(answer.error_code);
        if answer.error_code.is_error() {
            self.client.note(format_args!("{SHARERS}: {}", answer.error_code));
            if matches!(answer.error_code, ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) {
                self.epoch = 0;
            }
            return None;
        }
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.assigned = topics.flat_map(|topic| topic.partitions).collect();
            self.client.note(format_args!("{SHARERS} {}: {:?}", self.epoch, self.assigned));
        }
        Some(())
    }

    async fn by_leader(&mut self) -> SortedMap<i32, Vec<i32>> {
        let mut by_leader: SortedMap<i32, Vec<i32>> = SortedMap::new();
        for partition in self.assigned.clone() {
            if let Some((leader, _)) = self.client.leader(self.topic.key(partition)).await {
                by_leader.entry(leader).or_default().push(partition);
            }
        }
        by_leader
    }

    /// Captures the state just before a request is sent: the time, the leadership of each partition, and the
    /// history's loss counter.
    fn sends(&self) -> (Instant, SortedMap<PartitionKey, Reign>, u64) {
        let history = self.client.world.history();
        (self.client.world.now(), history.reigns.clone(), history.losses)
    }

    /// Returns the leader epoch of each assigned partition that `broker` currently leads, read directly from
    /// the broker's replicas.
    fn epochs(&self, broker: i32) -> SortedMap<i32, i32> {
        let node = self.client.world.history().nodes.get(&broker).and_then(Weak::upgrade);
        let epoch = |index: &i32| {
            let partition =
                node.as_ref()?.partition_table().find(TopicRef::Id(self.topic.id), *index).ok()?;
            let epoch = partition.inspect(|replica, _| replica.leader_epoch()).ok()??;
            Some((*index, epoch.0))
        };
        self.assigned.iter().filter_map(epoch).collect()
    }

    async fn fetch(&mut self, broker: i32, partitions: &[i32]) -> Option<()> {
        let session = self.sessions.entry(broker).or_default();
        let wanted: SortedSet<i32> = partitions.iter().copied().collect();
        let held = std::mem::take(&mut session.held);
        let added: Vec<i32> = wanted.difference(&session.told).copied().collect();
        session.told.extend(held.keys().map(|(partition, _)| partition));
        let named = ShareFetchRequestFetchTopic {
            topic_id: self.topic.id,
            partitions: in_fetch(&held, &added, &mut self.client.rng),
        };
        let gone = session.told.difference(&wanted).copied().collect();
        let gone = ShareFetchRequestForgottenTopic { topic_id: self.topic.id, partitions: gone };
        let request = ShareFetchRequest {
            group_id: Some(SHARERS.to_owned()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: session.epoch,
            max_wait_ms: 100,
            min_bytes: *self.client.rng.pick(&[1, 1, 2000]),
            max_bytes: *self.client.rng.pick(&[1000, 1 << 20, 1 << 20]),
            max_records: self.client.rng.within(1, if self.is_draining { 1000 } else { 40 }) as i32,
            batch_size: 1,
            share_acquire_mode: i8::from(self.client.rng.happens(500)),
            topics: if named.partitions.is_empty() { Vec::new() } else { vec![named] },
            forgotten_topics_data: if gone.partitions.is_empty() { Vec::new() } else { vec![gone] },
            is_renew_ack: renews(&held),
        };
        let (sent, reigns, losses) = self.sends();
        self.says(broker, &held, sent);
        let before = self.epochs(broker);
        let Some(answer) = self.client.ask(To::Broker(broker), &request).await else {
            self.sessions.remove(&broker);
            return None;
        };
        if answer.error_code.is_error() {
            self.client.note(format_args!("share fetch from {broker}: {}", answer.error_code));
            self.sessions.remove(&broker);
            return None;
        }
        let session = self.sessions.entry(broker).or_default();
        session.epoch += 1;
        session.told = wanted;
        let (received, epochs) = (self.client.world.now(), self.epochs(broker));
        let answers = || answer.responses.iter().flat_map(|topic| &topic.partitions);
        let codes = answers().map(|data| (data.partition_index, data.acknowledge_error_code)).collect();
        self.hears(broker, held, (sent, losses), &codes);
        for data in answers() {
            self.client.heed(data.error_code);
            let partition = data.partition_index;
            // A leader that was re-elected during the request may not know the delivery count of a record.
            let epoch = epochs.get(&partition).filter(|epoch| before.get(&partition) == Some(*epoch));
            let reign = reigns.get(&self.topic.key(partition)).zip(epoch);
            let reign = reign.map(|(reign, epoch)| Reign { epoch: *epoch, ..*reign });
            let by = Exchange { member: self.number, broker, sent, received, reign };
            if self.client.world.history().losses == losses {
                self.take(by, data);
            }
        }
        Some(())
    }

    /// Records and checks the deliveries in one partition of a ShareFetch response, and chooses an
    /// acknowledgement for each acquired record.
    fn take(&mut self, by: Exchange, data: &ShareFetchResponsePartitionData) {
        let partition = data.partition_index;
        let batches = batch::whole_batches(data.records.clone());
        let records = batches.flat_map(|(_, batch)| batch::records(&batch).into_iter().flatten().flatten());
        let values: SortedMap<i64, _> = records.map(|r| (r.offset.0, r.value.unwrap_or_default())).collect();
        for run in &data.acquired_records {
            self.client.note(format_args!(
                "acquired partition {partition} offsets {} to {}, delivery {}",
                run.first_offset, run.last_offset, run.delivery_count
            ));
            for offset in run.first_offset..=run.last_offset {
                let mut history = self.client.world.history();
                let at = place(&self.topic, partition, offset);
                if let Err((oracle, what)) = history.shares.delivered(at, by, run.delivery_count) {
                    history.judge(oracle, Err(what));
                }
                let Some(value) = values.get(&offset) else {
                    history
                        .complain("O35", format_args!("offset {offset} was acquired without its record"));
                    continue;
                };
                let known = history.partition(self.topic.key(partition));
                let verdict = records::readers_agree(known, offset, value);
                known.seen.insert(offset, value.clone());
                history.judge("O2", verdict);
                drop(history);
                self.decide(by.broker, (partition, offset), by.received);
            }
        }
    }

    /// Randomly chooses how the member will acknowledge the record at `position`, or abandons the record so
    /// that its lock expires.
    fn decide(&mut self, broker: i32, at: (i32, i64), since: Instant) {
        let Some(session) = self.sessions.get_mut(&broker) else { return };
        let kind = match self.client.rng.below(if self.is_draining { 100 } else { 20 }) {
            0..=2 if !self.is_draining => {
                // Abandon the record, so that its lock expires.
                session.held.remove(&at);
                return;
            }
            3 | 4 if self.may_renew && !self.is_draining => Kind::Renew,
            5..=7 => Kind::Release,
            8..=10 => Kind::Reject,
            11 => Kind::Return,
            _ => Kind::Accept,
        };
        session.held.insert(at, Held { since, kind });
    }

    /// Sends the pending acknowledgements for `broker` in a ShareAcknowledge request, which sometimes also
    /// closes the session.
    async fn say(&mut self, broker: i32) -> Option<()> {
        let Some(session) = self.sessions.get_mut(&broker).filter(|session| !session.held.is_empty()) else {
            return Some(());
        };
        let held = std::mem::take(&mut session.held);
        let closes = self.client.rng.happens(100);
        let request = ShareAcknowledgeRequest {
            group_id: Some(SHARERS.to_owned()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: if closes { LAST_EPOCH } else { session.epoch },
            is_renew_ack: renews(&held),
            topics: vec![AcknowledgeTopic {
                topic_id: self.topic.id,
                partitions: by_partition(&held, &mut self.client.rng),
            }],
        };
        let (sent, losses) = (self.client.world.now(), self.client.world.history().losses);
        self.says(broker, &held, sent);
        let answer = self.client.ask(To::Broker(broker), &request).await;
        let answer = answer.filter(|answer| !answer.error_code.is_error());
        match (&answer, self.sessions.get_mut(&broker)) {
            (Some(_), Some(session)) if !closes => session.epoch += 1,
            _ => drop(self.sessions.remove(&broker)),
        }
        let told = answer.iter().flat_map(|answer| &answer.responses).flat_map(|topic| &topic.partitions);
        let codes: SortedMap<i32, ErrorCode> =
            told.map(|data| (data.partition_index, data.error_code)).collect();
        self.hears(broker, held, (sent, losses), &codes);
        answer.map(drop)
    }

    /// Records in the history that these acknowledgements are about to be sent. From then on they may take
    /// effect, even if no response arrives.
    fn says(&self, broker: i32, held: &AcquiredRecords, sent: Instant) {
        let mut history = self.client.world.history();
        for ((partition, offset), held) in held {
            let at = place(&self.topic, *partition, *offset);
            if held.verdict().is_some() {
                history.shares.finishes(at, (self.number, broker, sent));
            } else if held.kind == Kind::Return {
                history.shares.returns(at);
            }
        }
    }

    /// Handles the broker's response to the acknowledgements of `acquired`. `codes` has the error code of each
    /// partition.
    fn hears(
        &mut self,
        broker: i32,
        held: AcquiredRecords,
        (sent, losses): (Instant, u64),
        codes: &SortedMap<i32, ErrorCode>,
    ) {
        codes.values().for_each(|code| self.client.heed(*code));
        if held.is_empty() || self.client.world.history().losses != losses {
            return;
        }
        let said: Vec<_> =
            held.iter().map(|((partition, offset), held)| (partition, offset, held.kind)).collect();
        self.client.note(format_args!("acknowledges to {broker} {said:?}: {codes:?}"));
        // Leadership matters only for checking deliveries.
        let by =
            Exchange { member: self.number, broker, sent, received: self.client.world.now(), reign: None };
        for (at, held) in held {
            let code = codes.get(&at.0).copied();
            self.heard(at, held, by, code);
            if held.kind == Kind::Renew && code == Some(ErrorCode::None) {
                self.decide(broker, at, held.since);
            }
        }
    }

    fn heard(&self, (partition, offset): (i32, i64), held: Held, by: Exchange, code: Option<ErrorCode>) {
        let at = place(&self.topic, partition, offset);
        let mut history = self.client.world.history();
        if offset < history.partition(self.topic.key(partition)).removable_before {
            return;
        }
        match code {
            Some(ErrorCode::None) => {
                history.totals.shared += u64::from(held.verdict().is_some());
                let outcome = history.shares.confirmed(at, held.since, by, held.verdict());
                history.judge("O32", outcome);
            }
            // The member no longer held the record's lock.
            Some(ErrorCode::InvalidRecordState) => history.shares.refused(at, &by),
            // The acknowledgement may have taken effect anyway.
            _ => {}
        }
    }

    /// Consumes after the faults have ended, and checks that every record is eventually accepted or
    /// dead-lettered (O35) and that the lag reaches 0 (O47).
    pub async fn drain(mut self) {
        self.is_draining = true;
        let mut letters = Letters::of(LETTERS);
        let mut steps = 0;
        while steps < DRAIN_STEPS_MAX {
            if self.client.world.is_stopping() {
                return;
            }
            let shared = self.client.world.history().totals.shared;
            let _ = self.turn().await;
            // A fetch from the object store returns only one small block, so a round that makes progress does
            // not count against the limit.
            if self.client.world.store().is_some() && self.client.world.history().totals.shared > shared {
                continue;
            }
            steps += 1;
            if self.unfinished(&letters.about).is_none() && self.has_no_lag().await {
                return;
            }
            letters.read(&mut self.client, &self.topic).await;
            self.client.rest(50, 150).await;
        }
        if let Some((partition, offset)) = self.unfinished(&letters.about) {
            let what = format_args!(
                "{} {partition}: offset {offset} is neither done nor among the {} dead letters",
                self.topic.name,
                letters.about.len()
            );
            self.client.world.history().complain("O35", what);
        } else if !self.has_no_lag().await {
            let told = positions(&mut self.client, SHARERS, &self.topic.name).await;
            let what = format_args!("every record is done, and the lag of {SHARERS} is not 0: {told:?}");
            self.client.world.history().complain("O47", what);
        }
    }

    /// Whether the coordinator reports a lag of 0 for every partition, as O47 requires once all records are
    /// finished.
    async fn has_no_lag(&mut self) -> bool {
        let told = positions(&mut self.client, SHARERS, &self.topic.name).await;
        told.is_some_and(|partitions| partitions.iter().all(|partition| partition.lag == 0))
    }

    fn unfinished(&self, letters: &SortedSet<Place>) -> Option<(i32, i64)> {
        let mut history = self.client.world.history();
        // An operator may have added partitions.
        let of_topic = history.partitions.keys().filter(|(topic, _)| *topic == self.topic.id);
        let partitions: Vec<i32> = of_topic.map(|(_, partition)| *partition).collect();
        if history.losses > 0 && partitions.len() > self.topic.partitions as usize {
            // The power loss may have destroyed the group's state, and a group that starts now starts at the
            // latest offset.
            return None;
        }
        partitions.into_iter().find_map(|partition| {
            let known = history.partition(self.topic.key(partition));
            let kept = known.acked.range(known.removable_before..);
            let offsets: Vec<Offset> = kept.map(|(offset, _)| Offset(*offset)).collect();
            let (at, _) = place(&self.topic, partition, 0);
            history.shares.unfinished(at, offsets, letters).map(|offset| (partition, offset.0))
        })
    }
}
