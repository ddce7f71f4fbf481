//! A share group member's session with one broker. It tracks the acquired records and the pending
//! acknowledgements, and builds the ShareFetch and ShareAcknowledge requests.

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

/// The share session epoch that opens a session.
const FIRST: i32 = 0;
/// The share session epoch that closes a session.
const LAST: i32 = -1;
/// The acquire mode in which the broker acquires no more records than requested (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// The acknowledge type for an offset that contains no record.
const GAP: i8 = 0;
const RELEASE: i8 = AcknowledgeType::Release as i8;
const RENEW: i8 = AcknowledgeType::Renew as i8;
/// The client's internal acknowledge type for a release that does not count as a delivery. It is sent as a
/// release with `is_untried` set.
pub(super) const RETURN: i8 = -1;
/// How long an acknowledgement waits to be batched with others, or to be sent along with a fetch.
const LINGER: Duration = Duration::from_millis(20);

type Place = (TopicPartition, Offset);

/// An error code from a broker, with its optional error message.
pub(super) type ApiError = (ErrorCode, Option<String>);

/// The member's view of the acquisition lock on one record.
#[derive(Clone, Copy, Debug)]
struct Held {
    /// The sequence number of the delivery that acquired the record.
    number: u64,
    /// The time at which the acquisition lock expires.
    until: Instant,
}

/// A pending acknowledgement for a run of consecutive offsets. The map's key holds the first offset.
#[derive(Clone, Debug)]
struct Word {
    last: Offset,
    kind: i8,
    /// The reason why processing the records failed, if the application gave one.
    reason: Option<FailureReason>,
}

impl Word {
    const fn new(last: Offset, kind: i8) -> Self {
        Self { last, kind, reason: None }
    }
}

type Words = SortedMap<Place, Word>;

/// A ShareFetch or ShareAcknowledge request that awaits its response.
#[derive(Debug, Default)]
struct UnderWay {
    /// The number of records requested; 0 for a ShareAcknowledge.
    records_max: u64,
    words: Words,
    ends: bool,
}

/// An inclusive range of offsets whose acknowledgement failed or has an unknown outcome.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lost {
    pub(super) at: TopicPartition,
    pub(super) first: Offset,
    pub(super) last: Offset,
    pub(super) error: ErrorCode,
}

/// The contents of a ShareFetch response: the delivered records, the lost acknowledgements and the partition
/// errors.
#[derive(Debug, Default)]
pub(super) struct Fetched {
    pub(super) records: Vec<SharedRecord>,
    pub(super) lost: Vec<Lost>,
    /// The errors of the partitions that could not be read.
    pub(super) failed: Vec<ApiError>,
}

/// The client's state of a share session with one broker.
#[derive(Debug)]
pub(super) struct Session {
    broker: BrokerId,
    /// The share session epoch for the next request.
    epoch: i32,
    /// The assigned partitions that this broker leads.
    reads: SortedSet<TopicPartition>,
    /// The partitions in the broker's copy of the session, as of the last fetch sent.
    told: SortedSet<TopicPartition>,
    under_way: Option<UnderWay>,
    held: SortedMap<Place, Held>,
    words: Words,
    /// The time at which queued acknowledgements are sent in their own request, unless a fetch carries them
    /// earlier.
    speak_at: Instant,
    /// The duration of the broker's acquisition locks, from the last fetch response. Zero before the first
    /// response.
    lock: Duration,
    /// The next time at which an acquisition lock is half expired and due for renewal.
    renew_at: Option<Instant>,
    not_before: Instant,
    asked_at: Instant,
    /// Whether the last fetch returned records. If it returned none, `empty_since` holds the time of its
    /// response.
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

    /// Replaces the set of partitions that the member fetches from this broker.
    pub(super) fn read(&mut self, reads: SortedSet<TopicPartition>) {
        self.reads = reads;
    }

    pub(super) fn is_read(&self) -> bool {
        !self.reads.is_empty()
    }

    /// Whether the session has not been opened yet: no request was sent since it was created or reset.
    pub(super) const fn is_new(&self) -> bool {
        self.epoch == FIRST && self.under_way.is_none()
    }

    /// Whether the session has no partitions to fetch, and no records with an unexpired lock.
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        self.reads.is_empty() && self.held.values().all(|held| held.until <= now)
    }

    /// Whether the in-flight request carries acknowledgements.
    pub(super) fn speaks(&self) -> bool {
        self.under_way.as_ref().is_some_and(|under_way| !under_way.words.is_empty())
    }

    /// Whether any acknowledgement is queued or in flight.
    pub(super) fn has_words(&self) -> bool {
        !self.words.is_empty() || self.speaks()
    }

    /// Whether the in-flight request closes the session.
    pub(super) fn ends(&self) -> bool {
        self.under_way.as_ref().is_some_and(|under_way| under_way.ends)
    }

    /// Returns the number of records that the in-flight fetch requested, or 0 if there is none.
    pub(super) fn asked(&self) -> u64 {
        self.under_way.as_ref().map_or(0, |under_way| under_way.records_max)
    }

    pub(super) const fn asked_at(&self) -> Instant {
        self.asked_at
    }

    pub(super) const fn is_rich(&self) -> bool {
        self.is_rich
    }

    /// Whether to fetch from this broker while other brokers have records: its last fetch was not empty, or the
    /// poll interval has passed since.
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

    /// Queues an acknowledgement for a delivered record. Returns `false` if the member does not hold the lock
    /// for this delivery, or the lock has expired.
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

    /// Makes all queued acknowledgements due at once. Returns the number of responses (0 to 2) needed to
    /// complete the in-flight and queued acknowledgements.
    pub(super) fn commit(&mut self, now: Instant) -> usize {
        self.speak_at = now;
        usize::from(self.speaks()) + usize::from(!self.words.is_empty())
    }

    /// Queues a renewal for every record whose acquisition lock is at least half expired.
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

    /// Schedules the next lock renewal. Locks that are already being renewed are scheduled again when the
    /// response arrives.
    fn arm_renewal(&mut self, now: Instant) {
        let half = self.lock / 2;
        let ends = self.held.values().map(|held| held.until - half).filter(|at| *at > now);
        self.renew_at = ends.min();
    }

    /// Whether a ShareAcknowledge request must be sent now, because acknowledgements are due or the session is
    /// closing, and no request is in flight.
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
        assert!(self.under_way.is_none(), "a session has at most one request in flight");
        // Locks cannot be renewed while a fetch is in flight, so limit its wait.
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

    /// Builds a fetch's topic list: the partitions that are new to the broker's session, and those with
    /// acknowledgements.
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

    /// Builds a ShareAcknowledge request with all queued acknowledgements. With `is_closing`, the request
    /// closes the session, which releases all records that the member still holds.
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

    /// Handles the response to the in-flight ShareFetch. `deliveries` is the member's delivery counter, which
    /// numbers the received records.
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
                // The record was redelivered before its acknowledgement was sent, so its lock had expired.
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
        // Release unreadable records. They are redelivered until the broker gives them up, and the broker
        // reports that.
        for (first, last) in acquired.unreadable {
            self.add(now, (at, first), Word::new(last, RELEASE));
        }
    }

    /// Handles the response to the in-flight ShareAcknowledge, and extends the renewed locks. Returns the
    /// failed acknowledgements and the partition errors.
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

    /// Resets a lost session, whose records the broker releases to other members. Returns the queued and
    /// in-flight acknowledgements as lost with `error`, except for gaps and renewals.
    pub(super) fn lose(&mut self, error: ErrorCode) -> Vec<Lost> {
        let under_way = self.under_way.take().unwrap_or_default();
        let words = under_way.words.iter().chain(&self.words);
        let said = words.filter(|(_, word)| word.kind != GAP && word.kind != RENEW);
        let lost = said.map(|((at, first), word)| Lost { at: *at, first: *first, last: word.last, error });
        let lost = lost.collect();
        *self = Self { asked_at: self.asked_at, ..Self::new(self.broker, std::mem::take(&mut self.reads)) };
        lost
    }

    /// Returns the session's deadlines: sending acknowledgements, polling the broker, renewing locks, and the
    /// end of the backoff.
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
            "a new session has no locks or acknowledgements"
        );
        let said = |(place, word): (&Place, &Word)| word.kind == RENEW || !self.held.contains_key(place);
        assert!(self.words.iter().all(said), "an acknowledged record is no longer locked");
    }
}

/// Returns the acknowledgements for partition `at` as lost, except for gaps. Returns nothing if `error`
/// indicates success.
fn lost_in(words: &Words, at: TopicPartition, error: ErrorCode) -> Vec<Lost> {
    if !error.is_error() {
        return Vec::new();
    }
    let of_partition = words.range((at, Offset(i64::MIN))..=(at, Offset(i64::MAX)));
    let said = of_partition.filter(|(_, word)| word.kind != GAP);
    said.map(|((at, first), word)| Lost { at: *at, first: *first, last: word.last, error }).collect()
}

/// Groups acknowledgements by partition, and merges adjacent ranges with the same type and reason into one
/// batch.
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
