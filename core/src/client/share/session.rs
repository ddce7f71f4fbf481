//! A member's session with one broker: what it has there, what it has to say, and the requests for both.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::messages::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, AcknowledgementReason,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchRequestFetchPartition,
    ShareFetchRequestFetchTopic, ShareFetchRequestForgottenTopic, ShareFetchResponse,
    ShareFetchResponsePartitionData,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::{AcknowledgeType, Delivery, Settings, SharedRecord, demand, read};
use crate::client::producer::Lane;
use crate::ids::{BrokerId, Offset, PartitionIndex, TopicId, TopicPartition};
use crate::share::FailureReason;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;

/// The epoch with which a session begins.
const FIRST: i32 = 0;
/// The epoch with which it ends.
const LAST: i32 = -1;
/// The acquire mode in which no more records come than were asked for (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// Says that there is no record at an offset.
const GAP: i8 = 0;
const RELEASE: i8 = AcknowledgeType::Release as i8;
const RENEW: i8 = AcknowledgeType::Renew as i8;
/// A release that does not count as a delivery. It has no number of its own on the wire.
pub(super) const RETURN: i8 = -1;
/// How long an acknowledgement waits for others, or for a fetch that takes it along.
const LINGER: Duration = Duration::from_millis(20);

type Place = (TopicPartition, Offset);

/// A broker's error, and what it says of it.
pub(super) type ApiError = (ErrorCode, Option<String>);

/// A record that the member has.
#[derive(Clone, Copy, Debug)]
struct Held {
    /// The number of its delivery.
    number: u64,
    /// When its lock ends.
    until: Instant,
}

/// What is to be said of neighbouring records; the place has the first.
#[derive(Clone, Debug)]
struct Word {
    last: Offset,
    kind: i8,
    /// Why they are not done.
    reason: Option<FailureReason>,
}

impl Word {
    const fn new(last: Offset, kind: i8) -> Self {
        Self { last, kind, reason: None }
    }
}

type Words = SortedMap<Place, Word>;

/// A request that is not answered yet.
#[derive(Debug, Default)]
struct UnderWay {
    /// How many records it asks for.
    records_max: u64,
    words: Words,
    ends: bool,
}

/// Acknowledgements that do not hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lost {
    pub(super) at: TopicPartition,
    pub(super) first: Offset,
    pub(super) last: Offset,
    pub(super) error: ErrorCode,
}

/// What came of a fetch.
#[derive(Debug, Default)]
pub(super) struct Fetched {
    pub(super) records: Vec<SharedRecord>,
    pub(super) lost: Vec<Lost>,
    /// Why partitions cannot be read.
    pub(super) failed: Vec<ApiError>,
}

/// A session with one broker.
#[derive(Debug)]
pub(super) struct Session {
    broker: BrokerId,
    /// The epoch of the next request.
    epoch: i32,
    /// What the member reads here.
    reads: SortedSet<TopicPartition>,
    /// What the broker knows of that.
    told: SortedSet<TopicPartition>,
    under_way: Option<UnderWay>,
    held: SortedMap<Place, Held>,
    words: Words,
    /// When the words leave, if no fetch takes them along before.
    speak_at: Instant,
    /// How long the broker locks records.
    lock: Duration,
    /// When the first locks are half over.
    renew_at: Option<Instant>,
    not_before: Instant,
    asked_at: Instant,
    /// The last fetch brought records; otherwise when it was answered.
    is_rich: bool,
    empty_since: Option<Instant>,
}

impl Session {
    pub(super) fn new(broker: BrokerId, reads: SortedSet<TopicPartition>) -> Self {
        Self {
            broker,
            epoch: FIRST,
            reads,
            told: SortedSet::new(),
            under_way: None,
            held: SortedMap::new(),
            words: Words::new(),
            speak_at: Instant::ZERO,
            lock: Duration::ZERO,
            renew_at: None,
            not_before: Instant::ZERO,
            asked_at: Instant::ZERO,
            is_rich: false,
            empty_since: None,
        }
    }

    /// Other partitions are the member's here.
    pub(super) fn read(&mut self, reads: SortedSet<TopicPartition>) {
        self.reads = reads;
    }

    pub(super) fn is_read(&self) -> bool {
        !self.reads.is_empty()
    }

    /// Whether the broker knows nothing of this session, and is not about to.
    pub(super) const fn is_new(&self) -> bool {
        self.epoch == FIRST && self.under_way.is_none()
    }

    /// Nothing is read here any more, and nothing that was is still the member's.
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        self.reads.is_empty() && self.held.values().all(|held| held.until <= now)
    }

    /// Whether the request under way has acknowledgements.
    pub(super) fn speaks(&self) -> bool {
        self.under_way.as_ref().is_some_and(|under_way| !under_way.words.is_empty())
    }

    /// Whether something is to be said, or was said and not answered.
    pub(super) fn has_words(&self) -> bool {
        !self.words.is_empty() || self.speaks()
    }

    /// Whether the request under way is the last.
    pub(super) fn ends(&self) -> bool {
        self.under_way.as_ref().is_some_and(|under_way| under_way.ends)
    }

    /// How many records it was asked for, and has not answered yet.
    pub(super) fn asked(&self) -> u64 {
        self.under_way.as_ref().map_or(0, |under_way| under_way.records_max)
    }

    pub(super) const fn asked_at(&self) -> Instant {
        self.asked_at
    }

    pub(super) const fn is_rich(&self) -> bool {
        self.is_rich
    }

    pub(super) fn is_worth_a_look(&self, now: Instant) -> bool {
        self.empty_since.is_none_or(|since| since + demand::PAUSE <= now)
    }

    pub(super) fn can_fetch(&self, now: Instant) -> bool {
        let renews = self.words.values().any(|word| word.kind == RENEW);
        self.is_read() && self.under_way.is_none() && self.not_before <= now && !renews
    }

    pub(super) const fn pause(&mut self, until: Instant) {
        self.not_before = until;
    }

    /// Takes note of what became of a record. `false` if the member does not have it, or not any more.
    pub(super) fn say(
        &mut self,
        now: Instant,
        delivery: Delivery,
        kind: i8,
        reason: Option<FailureReason>,
    ) -> bool {
        let place = (delivery.at, delivery.offset);
        let is_held = |held: &Held| held.number == delivery.number && held.until > now;
        if !self.held.get(&place).is_some_and(is_held) {
            return false;
        }
        if kind != RENEW {
            self.held.remove(&place);
        }
        self.add(now, place, Word { reason, ..Word::new(delivery.offset, kind) });
        true
    }

    fn add(&mut self, now: Instant, place: Place, word: Word) {
        if self.words.is_empty() {
            self.speak_at = now + LINGER;
        }
        self.words.insert(place, word);
    }

    /// Has everything said at once. Answers how many answers that takes.
    pub(super) fn commit(&mut self, now: Instant) -> usize {
        self.speak_at = now;
        usize::from(self.speaks()) + usize::from(!self.words.is_empty())
    }

    /// Asks for more time for all records whose lock is half over.
    pub(super) fn renew(&mut self, now: Instant) {
        if self.renew_at.is_none_or(|at| at > now) {
            return;
        }
        let half = self.lock / 2;
        let due: Vec<(Place, Offset)> = self
            .held
            .iter()
            .filter(|(_, held)| held.until > now && held.until - half <= now)
            .map(|(place, _)| (*place, place.1))
            .collect();
        self.renew_at = None;
        for (place, last) in due {
            self.add(now, place, Word::new(last, RENEW));
            self.speak_at = now;
        }
        self.arm_renewal(now);
    }

    /// Locks that are being renewed come again with the answer.
    fn arm_renewal(&mut self, now: Instant) {
        let half = self.lock / 2;
        let ends = self.held.values().map(|held| held.until - half).filter(|at| *at > now);
        self.renew_at = ends.min();
    }

    /// Whether something is to be said now, without a fetch.
    pub(super) fn must_speak(&self, now: Instant, ends: bool) -> bool {
        let has_due = !self.words.is_empty() && self.speak_at <= now;
        self.under_way.is_none() && self.epoch != FIRST && (ends || has_due)
    }

    pub(super) fn fetch(
        &mut self,
        now: Instant,
        settings: &Settings,
        records_max: u64,
        wait: Duration,
    ) -> ShareFetchRequest {
        assert!(self.under_way.is_none(), "one request after the other");
        // Nobody asks for more time while a fetch waits.
        let wait = if self.lock.is_zero() { wait } else { wait.min(self.lock / 4) };
        self.held.retain(|_, held| held.until > now);
        let words = std::mem::take(&mut self.words);
        assert!(self.epoch != FIRST || words.is_empty(), "a new session has nothing to acknowledge");
        let request = ShareFetchRequest {
            group_id: Some(settings.group_id.clone()),
            member_id: Some(settings.member_id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: settings.fetch_bytes_max,
            max_records: i32::try_from(records_max).unwrap_or(i32::MAX),
            batch_size: i32::try_from(records_max).unwrap_or(i32::MAX),
            share_acquire_mode: RECORD_LIMIT,
            is_renew_ack: false,
            topics: self.named(&words),
            forgotten_topics_data: self.forgotten(),
        };
        self.told.clone_from(&self.reads);
        self.begin(UnderWay { records_max, words, ends: false });
        self.asked_at = now;
        request
    }

    fn begin(&mut self, under_way: UnderWay) {
        self.under_way = Some(under_way);
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
    }

    /// Partitions that are new to the broker, and those with something to say.
    fn named(&self, words: &Words) -> Vec<ShareFetchRequestFetchTopic> {
        let mut named = by_partition(words);
        for at in self.reads.difference(&self.told) {
            named.entry(*at).or_default();
        }
        let mut topics: Vec<ShareFetchRequestFetchTopic> = Vec::new();
        for (TopicPartition { topic_id, partition }, acknowledgement_batches) in named {
            let topic_id = Uuid(topic_id.0);
            let partition =
                ShareFetchRequestFetchPartition { partition_index: partition.0, acknowledgement_batches };
            match topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(ShareFetchRequestFetchTopic { topic_id, partitions: vec![partition] }),
            }
        }
        topics
    }

    fn forgotten(&self) -> Vec<ShareFetchRequestForgottenTopic> {
        let mut topics: Vec<ShareFetchRequestForgottenTopic> = Vec::new();
        for TopicPartition { topic_id, partition } in self.told.difference(&self.reads) {
            let topic_id = Uuid(topic_id.0);
            match topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(partition.0),
                None => {
                    topics.push(ShareFetchRequestForgottenTopic { topic_id, partitions: vec![partition.0] });
                }
            }
        }
        topics
    }

    /// Says everything; with `ends` the session is over, and all that the member still has goes back.
    pub(super) fn acknowledge(&mut self, settings: &Settings, ends: bool) -> ShareAcknowledgeRequest {
        let mut words = std::mem::take(&mut self.words);
        if ends {
            words.retain(|_, word| word.kind != RENEW);
        }
        let mut topics: Vec<AcknowledgeTopic> = Vec::new();
        for (TopicPartition { topic_id, partition }, acknowledgement_batches) in by_partition(&words) {
            let topic_id = Uuid(topic_id.0);
            let partition = AcknowledgePartition { partition_index: partition.0, acknowledgement_batches };
            match topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(AcknowledgeTopic { topic_id, partitions: vec![partition] }),
            }
        }
        let request = ShareAcknowledgeRequest {
            group_id: Some(settings.group_id.clone()),
            member_id: Some(settings.member_id.clone()),
            share_session_epoch: if ends { LAST } else { self.epoch },
            is_renew_ack: words.values().any(|word| word.kind == RENEW),
            topics,
        };
        self.begin(UnderWay { records_max: 0, words, ends });
        request
    }

    /// Takes the answer to a fetch. `deliveries` numbers what was delivered.
    pub(super) fn fetched(
        &mut self,
        now: Instant,
        answer: ShareFetchResponse,
        deliveries: &mut u64,
        names: &SortedMap<TopicId, Arc<str>>,
    ) -> Fetched {
        let under_way = self.under_way.take().unwrap_or_default();
        self.lock = Duration::from_millis(u64::try_from(answer.acquisition_lock_timeout_ms).unwrap_or(0));
        let mut fetched = Fetched::default();
        for topic in &answer.responses {
            let topic_id = TopicId(topic.topic_id.0);
            let name = names.get(&topic_id).cloned().unwrap_or_else(|| "".into());
            for data in &topic.partitions {
                let at = TopicPartition { topic_id, partition: PartitionIndex(data.partition_index) };
                fetched.lost.extend(lost_in(&under_way.words, at, data.acknowledge_error_code));
                if data.error_code.is_error() {
                    fetched.failed.push((data.error_code, data.error_message.clone()));
                }
                let lane = Lane { topic: name.clone(), partition: at.partition };
                self.take(now, (at, &lane), data, deliveries, &mut fetched);
            }
        }
        self.is_rich = !fetched.records.is_empty();
        self.empty_since = (!self.is_rich).then_some(now);
        if self.renew_at.is_none() && self.is_rich {
            self.renew_at = Some(now + self.lock / 2);
        }
        fetched
    }

    fn take(
        &mut self,
        now: Instant,
        (at, lane): (TopicPartition, &Lane),
        data: &ShareFetchResponsePartitionData,
        deliveries: &mut u64,
        fetched: &mut Fetched,
    ) {
        let acquired = read::acquired(data);
        for (record, delivery_count) in acquired.records {
            *deliveries += 1;
            if self.words.remove(&(at, record.offset)).is_some_and(|word| word.kind != RENEW) {
                // It comes again before that was said: its lock had run out.
                let (first, error) = (record.offset, ErrorCode::InvalidRecordState);
                fetched.lost.push(Lost { at, first, last: first, error });
            }
            let delivery = Delivery { number: *deliveries, broker: self.broker, at, offset: record.offset };
            self.held.insert((at, record.offset), Held { number: delivery.number, until: now + self.lock });
            fetched.records.push(SharedRecord {
                lane: lane.clone(),
                offset: record.offset,
                timestamp: record.timestamp,
                key: record.key,
                value: record.value,
                headers: record.headers,
                delivery_count,
                delivery,
            });
        }
        for (first, last) in acquired.gaps {
            self.add(now, (at, first), Word::new(last, GAP));
        }
        // They come again, and are given up after some time: whoever gives them up says so.
        for (first, last) in acquired.unreadable {
            self.add(now, (at, first), Word::new(last, RELEASE));
        }
    }

    /// Takes the answer to acknowledgements: those that do not hold, and why partitions failed.
    pub(super) fn acknowledged(
        &mut self,
        now: Instant,
        answer: ShareAcknowledgeResponse,
    ) -> (Vec<Lost>, Vec<ApiError>) {
        let under_way = self.under_way.take().unwrap_or_default();
        let (mut lost, mut failed) = (Vec::new(), Vec::new());
        for topic in &answer.responses {
            for partition in &topic.partitions {
                let at = TopicPartition {
                    topic_id: TopicId(topic.topic_id.0),
                    partition: PartitionIndex(partition.partition_index),
                };
                lost.extend(lost_in(&under_way.words, at, partition.error_code));
                if partition.error_code.is_error() {
                    failed.push((partition.error_code, partition.error_message.clone()));
                }
            }
        }
        let is_lost = |(at, first): &Place| lost.iter().any(|lost| (lost.at, lost.first) == (*at, *first));
        for place in under_way.words.iter().filter(|(_, word)| word.kind == RENEW).map(|(place, _)| place) {
            if is_lost(place) {
                self.held.remove(place);
            } else if let Some(held) = self.held.get_mut(place) {
                held.until = now + self.lock;
            }
        }
        self.arm_renewal(now);
        (lost, failed)
    }

    /// The session is lost: the broker gives away what the member had there.
    pub(super) fn lose(&mut self, error: ErrorCode) -> Vec<Lost> {
        let under_way = self.under_way.take().unwrap_or_default();
        let words = under_way.words.iter().chain(&self.words);
        let said = words.filter(|(_, word)| word.kind != GAP && word.kind != RENEW);
        let lost = said.map(|((at, first), word)| Lost { at: *at, first: *first, last: word.last, error });
        let lost = lost.collect();
        *self = Self { asked_at: self.asked_at, ..Self::new(self.broker, std::mem::take(&mut self.reads)) };
        lost
    }

    /// When it has something to do by itself.
    pub(super) fn timeouts(&self) -> impl Iterator<Item = Instant> + use<> {
        let speaks = (!self.words.is_empty()).then_some(self.speak_at);
        let looks = self.empty_since.map(|since| since + demand::PAUSE);
        [speaks, looks, self.renew_at, Some(self.not_before)].into_iter().flatten()
    }

    pub(super) fn assert_invariants(&self, broker: BrokerId) {
        assert_eq!(self.broker, broker);
        let is_new = self.epoch == FIRST;
        assert!(
            !is_new || (self.held.is_empty() && self.words.is_empty()),
            "who was given nothing has nothing"
        );
        let said = |(place, word): (&Place, &Word)| word.kind == RENEW || !self.held.contains_key(place);
        assert!(self.words.iter().all(said), "what was given back is not the member's any more");
    }
}

/// The acknowledgements in a partition, if they do not hold.
fn lost_in(words: &Words, at: TopicPartition, error: ErrorCode) -> Vec<Lost> {
    if !error.is_error() {
        return Vec::new();
    }
    let of_partition = words.range((at, Offset(i64::MIN))..=(at, Offset(i64::MAX)));
    let said = of_partition.filter(|(_, word)| word.kind != GAP);
    said.map(|((at, first), word)| Lost { at: *at, first: *first, last: word.last, error }).collect()
}

/// What is to be said, each partition by itself, and of neighbours with the same answer in one.
fn by_partition(words: &Words) -> SortedMap<TopicPartition, Vec<AcknowledgementBatch>> {
    let mut found: SortedMap<TopicPartition, Vec<AcknowledgementBatch>> = SortedMap::new();
    for ((at, first), Word { last, kind, reason }) in words {
        let batches = found.entry(*at).or_default();
        let reason = reason.as_ref().map(told).unwrap_or_default();
        let is_untried = *kind == RETURN;
        let kind = if is_untried { RELEASE } else { *kind };
        match batches.last_mut() {
            Some(before)
                if before.last_offset + 1 == first.0
                    && before.acknowledge_types == [kind]
                    && before.reason == reason
                    && before.is_untried == is_untried =>
            {
                before.last_offset = last.0;
            }
            _ => batches.push(AcknowledgementBatch {
                first_offset: first.0,
                last_offset: last.0,
                acknowledge_types: vec![kind],
                reason,
                is_untried,
            }),
        }
    }
    found
}

fn told(reason: &FailureReason) -> AcknowledgementReason {
    AcknowledgementReason { exit_code: reason.exit_code().unwrap_or(-1), text: reason.text().to_owned() }
}
