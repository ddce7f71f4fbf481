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

use super::{AcknowledgeType, Delivery, ShareMemberSettings, SharedRecord, demand, read};
use crate::client::producer::Lane;
use crate::ids::{BrokerId, Offset, PartitionIndex, TopicId, TopicPartition};
use crate::share::FailureReason;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;

/// The share session epoch that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// The share session epoch that closes a session.
const FINAL_EPOCH: i32 = -1;
/// The acquire mode in which the broker acquires no more records than requested (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// The acknowledge type for an offset that contains no record.
const GAP: i8 = 0;
const RELEASE: i8 = AcknowledgeType::Release as i8;
const RENEW: i8 = AcknowledgeType::Renew as i8;
/// The client's internal acknowledge type for a release that does not count as a delivery attempt, because the
/// application never tried to process the record. It is sent as a release with `is_untried` set.
pub(super) const RETURN: i8 = -1;
/// How long an acknowledgement waits to be batched with others, or to be sent along with a fetch.
const LINGER: Duration = Duration::from_millis(20);

type RecordPosition = (TopicPartition, Offset);

/// An error code from a broker, with its optional error message.
pub(super) type ApiError = (ErrorCode, Option<String>);

/// The client's view of an acquisition lock, which reserves one delivered record for this member until the
/// member acknowledges it or the lock expires.
#[derive(Clone, Copy, Debug)]
struct RecordLock {
    /// The number of the delivery that acquired the record, counted over all deliveries to this member. It
    /// distinguishes a redelivery of the same offset.
    delivery_number: u64,
    /// The time at which the acquisition lock expires.
    expires_at: Instant,
}

/// A queued or in-flight acknowledgement for a run of consecutive offsets. Its key in `PendingAcknowledgements`
/// holds the partition and the first offset.
#[derive(Clone, Debug)]
struct PendingAcknowledgement {
    last: Offset,
    kind: i8,
    /// The reason why processing the records failed, if the application gave one.
    reason: Option<FailureReason>,
}

impl PendingAcknowledgement {
    const fn new(last: Offset, kind: i8) -> Self {
        Self { last, kind, reason: None }
    }
}

type PendingAcknowledgements = SortedMap<RecordPosition, PendingAcknowledgement>;

/// A ShareFetch or ShareAcknowledge request that awaits its response.
#[derive(Debug, Default)]
struct InFlightShareRequest {
    /// The number of records requested; 0 for a ShareAcknowledge.
    records_max: u64,
    acknowledgements: PendingAcknowledgements,
    is_closing: bool,
}

/// An inclusive range of offsets whose acknowledgement failed or has an unknown outcome.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostAcknowledgementRange {
    pub(super) partition: TopicPartition,
    pub(super) first: Offset,
    pub(super) last: Offset,
    pub(super) error: ErrorCode,
}

/// The contents of a ShareFetch response: the delivered records, the lost acknowledgements and the partition
/// errors.
#[derive(Debug, Default)]
pub(super) struct ShareFetchOutcome {
    pub(super) records: Vec<SharedRecord>,
    pub(super) lost: Vec<LostAcknowledgementRange>,
    /// The errors of the partitions that could not be read.
    pub(super) errors: Vec<ApiError>,
}

/// The client's state of a share session with one broker.
#[derive(Debug)]
pub(super) struct ClientShareSession {
    broker: BrokerId,
    /// The share session epoch for the next request.
    epoch: i32,
    /// The assigned partitions that this broker leads.
    partitions: SortedSet<TopicPartition>,
    /// The partitions in the broker's copy of the session, as of the last fetch sent.
    partitions_at_broker: SortedSet<TopicPartition>,
    in_flight: Option<InFlightShareRequest>,
    locks: SortedMap<RecordPosition, RecordLock>,
    acknowledgements: PendingAcknowledgements,
    /// The time at which queued acknowledgements are sent in their own request, unless a fetch carries them
    /// earlier.
    flush_at: Instant,
    /// The duration of the broker's acquisition locks, from the last fetch response. Zero before the first
    /// response.
    lock_duration: Duration,
    /// The next time at which an acquisition lock is half expired and due for renewal. `None` if no renewal is
    /// scheduled: the member holds no locks, or all of them have passed that time.
    renew_at: Option<Instant>,
    backoff_until: Instant,
    last_fetch_at: Instant,
    /// Whether the last fetch response delivered records; `false` before the first response. If the response
    /// delivered none, `empty_since` holds its time.
    has_recent_records: bool,
    empty_since: Option<Instant>,
}

impl ClientShareSession {
    pub(super) fn new(broker: BrokerId, partitions: SortedSet<TopicPartition>) -> Self {
        Self {
            broker,
            epoch: INITIAL_EPOCH,
            partitions,
            partitions_at_broker: SortedSet::new(),
            in_flight: None,
            locks: SortedMap::new(),
            acknowledgements: PendingAcknowledgements::new(),
            flush_at: Instant::ZERO,
            lock_duration: Duration::ZERO,
            renew_at: None,
            backoff_until: Instant::ZERO,
            last_fetch_at: Instant::ZERO,
            has_recent_records: false,
            empty_since: None,
        }
    }

    /// Replaces the set of partitions that the member fetches from this broker.
    pub(super) fn set_partitions(&mut self, partitions: SortedSet<TopicPartition>) {
        self.partitions = partitions;
    }

    pub(super) fn has_partitions(&self) -> bool {
        !self.partitions.is_empty()
    }

    /// Whether the session has not been opened yet: no request was sent since it was created or reset.
    pub(super) const fn is_new(&self) -> bool {
        self.epoch == INITIAL_EPOCH && self.in_flight.is_none()
    }

    /// Whether the session has no partitions to fetch, and no records with an unexpired lock.
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        self.partitions.is_empty() && self.locks.values().all(|lock| lock.expires_at <= now)
    }

    /// Whether the in-flight request carries acknowledgements.
    pub(super) fn has_acknowledgements_in_flight(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|in_flight| !in_flight.acknowledgements.is_empty())
    }

    /// Whether any acknowledgement is queued or in flight.
    pub(super) fn has_pending_acknowledgements(&self) -> bool {
        !self.acknowledgements.is_empty() || self.has_acknowledgements_in_flight()
    }

    /// Whether the in-flight request closes the session.
    pub(super) fn is_closing(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|in_flight| in_flight.is_closing)
    }

    /// Returns the number of records that the in-flight fetch requested, or 0 if there is none.
    pub(super) fn records_requested(&self) -> u64 {
        self.in_flight.as_ref().map_or(0, |in_flight| in_flight.records_max)
    }

    pub(super) const fn last_fetch_at(&self) -> Instant {
        self.last_fetch_at
    }

    pub(super) const fn has_recent_records(&self) -> bool {
        self.has_recent_records
    }

    /// Whether to fetch from this broker while other brokers have records: its last fetch was not empty (or
    /// there was none), or the poll interval has passed since that fetch's response.
    pub(super) fn should_poll(&self, now: Instant) -> bool {
        self.empty_since.is_none_or(|since| since + demand::POLL_INTERVAL <= now)
    }

    pub(super) fn can_fetch(&self, now: Instant) -> bool {
        let has_renewals =
            self.acknowledgements.values().any(|acknowledgement| acknowledgement.kind == RENEW);
        self.has_partitions() && self.in_flight.is_none() && self.backoff_until <= now && !has_renewals
    }

    pub(super) const fn back_off(&mut self, until: Instant) {
        self.backoff_until = until;
    }

    /// Queues an acknowledgement for a delivered record. Returns `false` if the member does not hold the lock
    /// for this delivery, or the lock has expired.
    pub(super) fn enqueue_acknowledgement(
        &mut self,
        now: Instant,
        delivery: Delivery,
        kind: i8,
        reason: Option<FailureReason>,
    ) -> bool {
        let position = (delivery.at, delivery.offset);
        let is_locked = |lock: &RecordLock| lock.delivery_number == delivery.number && lock.expires_at > now;
        if !self.locks.get(&position).is_some_and(is_locked) {
            return false;
        }
        if kind != RENEW {
            self.locks.remove(&position);
        }
        self.enqueue(
            now,
            position,
            PendingAcknowledgement { reason, ..PendingAcknowledgement::new(delivery.offset, kind) },
        );
        true
    }

    fn enqueue(&mut self, now: Instant, position: RecordPosition, acknowledgement: PendingAcknowledgement) {
        if self.acknowledgements.is_empty() {
            self.flush_at = now + LINGER;
        }
        self.acknowledgements.insert(position, acknowledgement);
    }

    /// Makes all queued acknowledgements due at once. Returns the number of responses (0 to 2) needed to
    /// complete the in-flight and queued acknowledgements.
    pub(super) fn commit(&mut self, now: Instant) -> usize {
        self.flush_at = now;
        usize::from(self.has_acknowledgements_in_flight()) + usize::from(!self.acknowledgements.is_empty())
    }

    /// Queues a renewal for every record whose acquisition lock is at least half expired.
    pub(super) fn renew(&mut self, now: Instant) {
        if self.renew_at.is_none_or(|at| at > now) {
            return;
        }
        let half = self.lock_duration / 2;
        let due: Vec<(RecordPosition, Offset)> = self
            .locks
            .iter()
            .filter(|(_, lock)| lock.expires_at > now && lock.expires_at - half <= now)
            .map(|(position, _)| (*position, position.1))
            .collect();
        self.renew_at = None;
        for (position, last) in due {
            self.enqueue(now, position, PendingAcknowledgement::new(last, RENEW));
            self.flush_at = now;
        }
        self.arm_renewal(now);
    }

    /// Schedules the next lock renewal. Locks that are already being renewed are scheduled again when the
    /// response arrives.
    fn arm_renewal(&mut self, now: Instant) {
        let half = self.lock_duration / 2;
        let renewal_times = self.locks.values().map(|lock| lock.expires_at - half).filter(|at| *at > now);
        self.renew_at = renewal_times.min();
    }

    /// Whether a ShareAcknowledge request must be sent now. The session must be open and have no request in
    /// flight; then it is `true` if `is_closing` is set or queued acknowledgements are due.
    pub(super) fn should_send_acknowledgements(&self, now: Instant, is_closing: bool) -> bool {
        let has_due = !self.acknowledgements.is_empty() && self.flush_at <= now;
        self.in_flight.is_none() && self.epoch != INITIAL_EPOCH && (is_closing || has_due)
    }

    pub(super) fn fetch_request(
        &mut self,
        now: Instant,
        settings: &ShareMemberSettings,
        records_max: u64,
        wait: Duration,
    ) -> ShareFetchRequest {
        assert!(self.in_flight.is_none(), "a session has at most one request in flight");
        // Locks cannot be renewed while a fetch is in flight, so limit its wait.
        let wait = if self.lock_duration.is_zero() { wait } else { wait.min(self.lock_duration / 4) };
        self.locks.retain(|_, lock| lock.expires_at > now);
        let acknowledgements = std::mem::take(&mut self.acknowledgements);
        assert!(
            self.epoch != INITIAL_EPOCH || acknowledgements.is_empty(),
            "a new session has nothing to acknowledge"
        );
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
            topics: self.fetch_topics(&acknowledgements),
            forgotten_topics_data: self.forgotten_topics(),
            ..ShareFetchRequest::default()
        };
        self.partitions_at_broker.clone_from(&self.partitions);
        self.start_request(InFlightShareRequest { records_max, acknowledgements, is_closing: false });
        self.last_fetch_at = now;
        request
    }

    fn start_request(&mut self, in_flight: InFlightShareRequest) {
        self.in_flight = Some(in_flight);
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
    }

    /// Builds a fetch's topic list: the partitions that are new to the broker's session, and those with
    /// acknowledgements.
    fn fetch_topics(&self, acknowledgements: &PendingAcknowledgements) -> Vec<ShareFetchRequestFetchTopic> {
        let mut partitions = batches_by_partition(acknowledgements);
        for at in self.partitions.difference(&self.partitions_at_broker) {
            partitions.entry(*at).or_default();
        }
        let mut topics: Vec<ShareFetchRequestFetchTopic> = Vec::new();
        for (TopicPartition { topic_id, partition }, acknowledgement_batches) in partitions {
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

    fn forgotten_topics(&self) -> Vec<ShareFetchRequestForgottenTopic> {
        let mut topics: Vec<ShareFetchRequestForgottenTopic> = Vec::new();
        for TopicPartition { topic_id, partition } in self.partitions_at_broker.difference(&self.partitions) {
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

    /// Builds a ShareAcknowledge request from the queued acknowledgements, and marks it as in flight. With
    /// `is_closing`, the request omits lock renewals and closes the session, which releases all records that
    /// the member still holds.
    pub(super) fn acknowledge_request(
        &mut self,
        settings: &ShareMemberSettings,
        is_closing: bool,
    ) -> ShareAcknowledgeRequest {
        let mut acknowledgements = std::mem::take(&mut self.acknowledgements);
        if is_closing {
            acknowledgements.retain(|_, acknowledgement| acknowledgement.kind != RENEW);
        }
        let mut topics: Vec<AcknowledgeTopic> = Vec::new();
        for (TopicPartition { topic_id, partition }, acknowledgement_batches) in
            batches_by_partition(&acknowledgements)
        {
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
            share_session_epoch: if is_closing { FINAL_EPOCH } else { self.epoch },
            is_renew_ack: acknowledgements.values().any(|acknowledgement| acknowledgement.kind == RENEW),
            topics,
        };
        self.start_request(InFlightShareRequest { records_max: 0, acknowledgements, is_closing });
        request
    }

    /// Completes the in-flight ShareFetch: decodes the acquired records, tracks their locks, and queues
    /// acknowledgements for offsets without a readable record. Returns the records, the lost acknowledgements
    /// and the partition errors. `deliveries` is the member's delivery counter, which numbers the received
    /// records.
    pub(super) fn handle_fetch_response(
        &mut self,
        now: Instant,
        response: ShareFetchResponse,
        deliveries: &mut u64,
        names: &SortedMap<TopicId, Arc<str>>,
    ) -> ShareFetchOutcome {
        let in_flight = self.in_flight.take().unwrap_or_default();
        self.lock_duration =
            Duration::from_millis(u64::try_from(response.acquisition_lock_timeout_ms).unwrap_or(0));
        let mut outcome = ShareFetchOutcome::default();
        for topic in &response.responses {
            let topic_id = TopicId(topic.topic_id.0);
            let name = names.get(&topic_id).cloned().unwrap_or_else(|| "".into());
            for data in &topic.partitions {
                let at = TopicPartition { topic_id, partition: PartitionIndex(data.partition_index) };
                outcome.lost.extend(lost_acknowledgements(
                    &in_flight.acknowledgements,
                    at,
                    data.acknowledge_error_code,
                ));
                if data.error_code.is_error() {
                    outcome.errors.push((data.error_code, data.error_message.clone()));
                }
                let partition_name = Lane { topic: name.clone(), partition: at.partition };
                self.accept_records(now, (at, &partition_name), data, deliveries, &mut outcome);
            }
        }
        self.has_recent_records = !outcome.records.is_empty();
        self.empty_since = (!self.has_recent_records).then_some(now);
        if self.renew_at.is_none() && self.has_recent_records {
            self.renew_at = Some(now + self.lock_duration / 2);
        }
        outcome
    }

    fn accept_records(
        &mut self,
        now: Instant,
        (partition, partition_name): (TopicPartition, &Lane),
        data: &ShareFetchResponsePartitionData,
        deliveries: &mut u64,
        outcome: &mut ShareFetchOutcome,
    ) {
        let acquired = read::decode_acquired(data);
        for (record, delivery_count) in acquired.records {
            *deliveries += 1;
            if self
                .acknowledgements
                .remove(&(partition, record.offset))
                .is_some_and(|acknowledgement| acknowledgement.kind != RENEW)
            {
                // The record was redelivered before its acknowledgement was sent, so its lock had expired.
                let (first, error) = (record.offset, ErrorCode::InvalidRecordState);
                outcome.lost.push(LostAcknowledgementRange { partition, first, last: first, error });
            }
            let delivery =
                Delivery { number: *deliveries, broker: self.broker, at: partition, offset: record.offset };
            self.locks.insert(
                (partition, record.offset),
                RecordLock { delivery_number: delivery.number, expires_at: now + self.lock_duration },
            );
            outcome.records.push(SharedRecord {
                lane: partition_name.clone(),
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
            self.enqueue(now, (partition, first), PendingAcknowledgement::new(last, GAP));
        }
        // Release unreadable records. They are redelivered until the broker gives them up, and the broker
        // reports that.
        for (first, last) in acquired.unreadable {
            self.enqueue(now, (partition, first), PendingAcknowledgement::new(last, RELEASE));
        }
    }

    /// Completes the in-flight ShareAcknowledge: extends the renewed locks, and drops the locks whose renewal
    /// failed. Returns the failed acknowledgements and the partition errors.
    pub(super) fn handle_acknowledge_response(
        &mut self,
        now: Instant,
        response: ShareAcknowledgeResponse,
    ) -> (Vec<LostAcknowledgementRange>, Vec<ApiError>) {
        let in_flight = self.in_flight.take().unwrap_or_default();
        let (mut lost, mut errors) = (Vec::new(), Vec::new());
        for topic in &response.responses {
            for partition in &topic.partitions {
                let at = TopicPartition {
                    topic_id: TopicId(topic.topic_id.0),
                    partition: PartitionIndex(partition.partition_index),
                };
                lost.extend(lost_acknowledgements(&in_flight.acknowledgements, at, partition.error_code));
                if partition.error_code.is_error() {
                    errors.push((partition.error_code, partition.error_message.clone()));
                }
            }
        }
        let is_lost = |(at, first): &RecordPosition| {
            lost.iter().any(|lost| (lost.partition, lost.first) == (*at, *first))
        };
        for position in in_flight
            .acknowledgements
            .iter()
            .filter(|(_, acknowledgement)| acknowledgement.kind == RENEW)
            .map(|(position, _)| position)
        {
            if is_lost(position) {
                self.locks.remove(position);
            } else if let Some(lock) = self.locks.get_mut(position) {
                lock.expires_at = now + self.lock_duration;
            }
        }
        self.arm_renewal(now);
        (lost, errors)
    }

    /// Resets a lost session, whose records the broker releases to other members. Returns the queued and
    /// in-flight acknowledgements as lost with `error`, except for lock renewals and those for offsets without
    /// a record (gaps).
    pub(super) fn reset(&mut self, error: ErrorCode) -> Vec<LostAcknowledgementRange> {
        let in_flight = self.in_flight.take().unwrap_or_default();
        let acknowledgements = in_flight.acknowledgements.iter().chain(&self.acknowledgements);
        let reportable = acknowledgements
            .filter(|(_, acknowledgement)| acknowledgement.kind != GAP && acknowledgement.kind != RENEW);
        let lost = reportable.map(|((at, first), acknowledgement)| LostAcknowledgementRange {
            partition: *at,
            first: *first,
            last: acknowledgement.last,
            error,
        });
        let lost = lost.collect();
        *self = Self {
            last_fetch_at: self.last_fetch_at,
            ..Self::new(self.broker, std::mem::take(&mut self.partitions))
        };
        lost
    }

    /// Returns the session's deadlines: sending acknowledgements, polling the broker, renewing locks, and the
    /// end of the backoff.
    pub(super) fn timeouts(&self) -> impl Iterator<Item = Instant> + use<> {
        let flush_at = (!self.acknowledgements.is_empty()).then_some(self.flush_at);
        let poll_at = self.empty_since.map(|since| since + demand::POLL_INTERVAL);
        [flush_at, poll_at, self.renew_at, Some(self.backoff_until)].into_iter().flatten()
    }

    pub(super) fn assert_invariants(&self, broker: BrokerId) {
        assert_eq!(self.broker, broker);
        let is_new = self.epoch == INITIAL_EPOCH;
        assert!(
            !is_new || (self.locks.is_empty() && self.acknowledgements.is_empty()),
            "a new session has no locks or acknowledgements"
        );
        let is_consistent = |(position, acknowledgement): (&RecordPosition, &PendingAcknowledgement)| {
            acknowledgement.kind == RENEW || !self.locks.contains_key(position)
        };
        assert!(
            self.acknowledgements.iter().all(is_consistent),
            "an acknowledged record is no longer locked"
        );
    }
}

/// Returns the offset ranges of the `acknowledgements` for partition `at`, each marked as failed with `error`.
/// Skips acknowledgements of gaps, which are offsets without a record. The result is empty if `error` indicates
/// success.
fn lost_acknowledgements(
    acknowledgements: &PendingAcknowledgements,
    at: TopicPartition,
    error: ErrorCode,
) -> Vec<LostAcknowledgementRange> {
    if !error.is_error() {
        return Vec::new();
    }
    let in_partition = acknowledgements.range((at, Offset(i64::MIN))..=(at, Offset(i64::MAX)));
    let reportable = in_partition.filter(|(_, acknowledgement)| acknowledgement.kind != GAP);
    reportable
        .map(|((at, first), acknowledgement)| LostAcknowledgementRange {
            partition: *at,
            first: *first,
            last: acknowledgement.last,
            error,
        })
        .collect()
}

/// Groups acknowledgements by partition, and merges adjacent ranges with the same type and reason into one
/// batch.
fn batches_by_partition(
    acknowledgements: &PendingAcknowledgements,
) -> SortedMap<TopicPartition, Vec<AcknowledgementBatch>> {
    let mut result: SortedMap<TopicPartition, Vec<AcknowledgementBatch>> = SortedMap::new();
    for ((at, first), PendingAcknowledgement { last, kind, reason }) in acknowledgements {
        let batches = result.entry(*at).or_default();
        let reason = reason.as_ref().map(to_wire_reason).unwrap_or_default();
        let is_untried = *kind == RETURN;
        let kind = if is_untried { RELEASE } else { *kind };
        match batches.last_mut() {
            Some(previous)
                if previous.last_offset + 1 == first.0
                    && previous.acknowledge_types == [kind]
                    && previous.reason == reason
                    && previous.is_untried == is_untried =>
            {
                previous.last_offset = last.0;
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
    result
}

fn to_wire_reason(reason: &FailureReason) -> AcknowledgementReason {
    AcknowledgementReason { exit_code: reason.exit_code().unwrap_or(-1), text: reason.text().to_owned() }
}
