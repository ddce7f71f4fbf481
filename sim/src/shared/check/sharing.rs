//! Oracles for share groups (O32 to O35): which member acquired each record, how often, and with what outcome.
//!
//! These oracles use only what members observed, not the brokers' internal state. Requests take time, so two
//! events are ordered only if the response to one arrived before the request for the other was sent.

use highwater_core::ids::{Offset, Token, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::share::{
    AcquireLimits, HolderId, RecordState, SharePartition, SharePartitionEffect, SharePartitionInput,
    ShareSettings, StoredSharePartition,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

/// The partition and offset that identify a record.
pub type RecordPosition = (TopicPartition, Offset);

/// The default of `share.delivery.count.limit`.
const DELIVERIES_MAX: i16 = 5;

/// The maximum time for which the simulator may still regard a deposed leader as the leader.
const DEPOSED_GRACE: Duration = Duration::from_secs(1);

/// One process's leadership of a partition in one leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderTerm {
    /// The leader's broker id.
    pub leader: i32,
    pub epoch: i32,
    /// Identifies the leader's process, to distinguish restarts of the same broker.
    pub incarnation: [u8; 8],
}

impl LeaderTerm {
    /// Returns a copy of this leadership term with `number` as its incarnation. The number identifies the
    /// responding broker process, or one in-memory instance of the partition within that process.
    #[must_use]
    pub const fn with_incarnation(self, number: u64) -> Self {
        Self { incarnation: number.to_be_bytes(), ..self }
    }
}

/// The participants and timing of one request and response between a share group member and a broker.
#[derive(Clone, Copy, Debug)]
pub struct ShareExchange {
    /// The member that sent the request.
    pub member: usize,
    /// The id of the broker that responded.
    pub broker: i32,
    /// The time at which the member sent the request.
    pub sent: Instant,
    /// The time at which the member received the response.
    pub received: Instant,
    /// The partition's most recently observed leader and leader epoch when the request was sent, if any.
    pub leader_term: Option<LeaderTerm>,
}

impl ShareExchange {
    /// Returns the partition's leader and leader epoch at the time of the request, or `None` unless the
    /// responding broker was that leader.
    pub(crate) fn responder_term(&self) -> Option<LeaderTerm> {
        self.leader_term.filter(|leader_term| leader_term.leader == self.broker)
    }
}

/// Identifies an acknowledgement request by member, broker id and send time.
pub type AcknowledgementKey = (usize, i32, Instant);

impl ShareExchange {
    const fn acknowledgement_key(&self) -> AcknowledgementKey {
        (self.member, self.broker, self.sent)
    }
}

/// The final acknowledgement that a share group member gives a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgementOutcome {
    /// The member processed the record successfully.
    Accepted,
    /// The member rejected the record as unprocessable.
    Rejected,
}

/// The deliveries and acknowledgements of one record, as the share group's members observed them.
#[derive(Clone, Debug, Default)]
struct RecordHistory {
    deliveries: Vec<(ShareExchange, i16)>,
    finished: Option<(AcknowledgementOutcome, Instant)>,
    /// The requests that accept or reject the record and have an unknown outcome, because the response is
    /// pending or was lost.
    pending_acks: SortedSet<AcknowledgementKey>,
    /// The requests that accept the record and have not failed: they are confirmed or have an unknown outcome.
    possible_accepts: SortedSet<AcknowledgementKey>,
    /// How often a member returned the record without an attempt to process it. Such deliveries do not raise
    /// the delivery count.
    return_count: i16,
}

/// The history of the records delivered to one share group's members, and of their acknowledgements.
#[derive(Debug)]
pub struct ShareHistory {
    records: SortedMap<RecordPosition, RecordHistory>,
    /// The group's delivery count limit.
    deliveries_max: i16,
}

impl Default for ShareHistory {
    fn default() -> Self {
        Self::new(DELIVERIES_MAX)
    }
}

impl ShareHistory {
    /// Creates an empty history for a group whose delivery count limit is `deliveries_max`.
    pub const fn new(deliveries_max: i16) -> Self {
        Self { records: SortedMap::new(), deliveries_max }
    }

    /// Returns the records that members have rejected. Without a dead-letter queue, rejection is a record's
    /// final state.
    pub fn rejected(&self) -> SortedSet<RecordPosition> {
        let is_rejected =
            |record: &RecordHistory| matches!(record.finished, Some((AcknowledgementOutcome::Rejected, _)));
        self.records.iter().filter(|(_, record)| is_rejected(record)).map(|(position, _)| *position).collect()
    }

    /// Forgets all deliveries and acknowledgements. Called after a power loss in which the durability settings
    /// allow acknowledged share group state to be lost.
    pub fn clear(&mut self) {
        self.records.clear();
    }

    /// Whether the record was ever delivered to a member.
    pub fn was_delivered(&self, position: RecordPosition) -> bool {
        self.records.get(&position).is_some_and(|record| !record.deliveries.is_empty())
    }

    /// Returns the number of records with a confirmed acceptance or rejection.
    pub fn finished_count(&self) -> usize {
        self.records.values().filter(|record| record.finished.is_some()).count()
    }

    /// Records that a member received a record with the delivery count `count`. Checks that the count stays
    /// within the limit and increases while the same process leads the partition (O33), and that the current
    /// leader did not redeliver an accepted or rejected record (O34). An error contains the code of the
    /// violated invariant and a description.
    pub fn record_delivery(
        &mut self,
        (partition, offset): RecordPosition,
        exchange: ShareExchange,
        count: i16,
    ) -> Result<(), (&'static str, String)> {
        let record = self.records.entry((partition, offset)).or_default();
        let earlier = std::mem::take(&mut record.deliveries);
        let result = check_not_redelivered(offset, record, &exchange)
            .map_err(|reason| ("O34", reason))
            .and_then(|()| {
                check_delivery_count(
                    offset,
                    (&earlier, record.return_count),
                    &exchange,
                    (count, self.deliveries_max),
                )
                .map_err(|reason| ("O33", reason))
            });
        record.deliveries = earlier;
        record.deliveries.push((exchange, count));
        result
    }

    /// Records that a member is about to send an acknowledgement that accepts or rejects the record.
    pub fn record_ack_sent(
        &mut self,
        position: RecordPosition,
        ack: AcknowledgementKey,
        outcome: AcknowledgementOutcome,
    ) {
        let record = self.records.entry(position).or_default();
        record.pending_acks.insert(ack);
        if outcome == AcknowledgementOutcome::Accepted {
            record.possible_accepts.insert(ack);
        }
    }

    /// Records that a share group member is about to hand an acquired record back to the broker without having
    /// attempted to process it. That delivery then need not raise the record's delivery count.
    pub fn record_return(&mut self, position: RecordPosition) {
        self.records.entry(position).or_default().return_count += 1;
    }

    /// Records that a broker rejected a member's acknowledgement of the record.
    pub fn record_ack_rejected(&mut self, position: RecordPosition, exchange: &ShareExchange) {
        let record = self.records.entry(position).or_default();
        record.pending_acks.remove(&exchange.acknowledgement_key());
        record.possible_accepts.remove(&exchange.acknowledgement_key());
    }

    /// Records that a broker confirmed a member's acknowledgement of a record. `outcome` is `None` if the
    /// acknowledgement neither accepts nor rejects the record.
    ///
    /// O32: checks that the same broker did not deliver the record to another member between `acquired_at` and
    /// the acknowledgement. As in Apache Kafka, any acknowledgement of a finished record is allowed, so the
    /// check passes if the record may already be accepted or rejected, or has reached the delivery limit.
    pub fn record_ack_confirmed(
        &mut self,
        (partition, offset): RecordPosition,
        acquired_at: Instant,
        exchange: ShareExchange,
        outcome: Option<AcknowledgementOutcome>,
    ) -> Result<(), String> {
        let record = self.records.entry((partition, offset)).or_default();
        record.pending_acks.remove(&exchange.acknowledgement_key());
        let is_finished = record.finished.is_some() || !record.pending_acks.is_empty();
        if let Some(outcome) = outcome {
            record.finished.get_or_insert((outcome, exchange.received));
        }
        let is_exhausted = record.deliveries.iter().any(|(_, count)| *count == self.deliveries_max);
        let is_within = |other: &ShareExchange| {
            other.member != exchange.member
                && other.broker == exchange.broker
                && acquired_at <= other.sent
                && other.received <= exchange.sent
        };
        match record.deliveries.iter().find(|(other, _)| is_within(other)) {
            Some((other, _)) if !is_finished && !is_exhausted => Err(format!(
                "members {} and {} held offset {offset} of broker {} at the same time",
                exchange.member, other.member, exchange.broker
            )),
            _ => Ok(()),
        }
    }

    /// O35: returns the first of `offsets` whose record the share group has not finished. A record is finished
    /// if it is in `dead_letters`, the records found in the dead-letter queue, or if a member's acceptance was
    /// confirmed. Without a confirmed outcome, an acceptance or rejection that received no response also
    /// counts.
    ///
    /// A confirmed rejection requires a dead letter, unless an acceptance may have preceded it. As in Apache
    /// Kafka, a broker confirms and ignores the acknowledgement of a record that the group has moved past.
    pub fn first_unfinished(
        &self,
        partition: TopicPartition,
        offsets: impl IntoIterator<Item = Offset>,
        dead_letters: &SortedSet<RecordPosition>,
    ) -> Option<Offset> {
        let is_unfinished = |offset: &Offset| {
            let record = self.records.get(&(partition, *offset));
            let is_done = record.is_some_and(|record| match record.finished {
                Some((AcknowledgementOutcome::Accepted, _)) => true,
                Some((AcknowledgementOutcome::Rejected, confirmed_at)) => {
                    record.possible_accepts.iter().any(|(_, _, sent)| *sent <= confirmed_at)
                }
                None => !record.pending_acks.is_empty(),
            });
            !is_done && !dead_letters.contains(&(partition, *offset))
        };
        offsets.into_iter().find(is_unfinished)
    }
}

/// O34: checks that the current leader does not redeliver a record that a member accepted or rejected at least
/// `DEPOSED_GRACE` before the fetch was sent.
fn check_not_redelivered(
    offset: Offset,
    record: &RecordHistory,
    exchange: &ShareExchange,
) -> Result<(), String> {
    match record.finished {
        Some((outcome, finished_at))
            if exchange.responder_term().is_some() && finished_at + DEPOSED_GRACE <= exchange.sent =>
        {
            Err(format!(
                "broker {} delivers offset {offset} to member {}, but the record was {outcome:?} {} ms before",
                exchange.broker,
                exchange.member,
                exchange.sent.since(finished_at).as_millis()
            ))
        }
        _ => Ok(()),
    }
}

/// O33: checks that a record's delivery count is within the limit, and increases with each delivery by the same
/// leader process in the same leader epoch. `earlier` holds the previous deliveries and their counts;
/// `return_count` of them were returned unprocessed and need not raise the count.
fn check_delivery_count(
    offset: Offset,
    (earlier, return_count): (&[(ShareExchange, i16)], i16),
    exchange: &ShareExchange,
    (count, deliveries_max): (i16, i16),
) -> Result<(), String> {
    if !(1..=deliveries_max).contains(&count) {
        return Err(format!("offset {offset} has delivery count {count}, but the limit is {deliveries_max}"));
    }
    let is_before = |other: &ShareExchange| {
        other.responder_term().is_some()
            && other.responder_term() == exchange.responder_term()
            && other.received <= exchange.sent
    };
    match earlier
        .iter()
        .find(|(other, earlier_count)| is_before(other) && *earlier_count - return_count >= count)
    {
        Some((_, earlier_count)) => {
            Err(format!("offset {offset} had delivery count {earlier_count}, and now has {count}"))
        }
        None => Ok(()),
    }
}

/// Returns how many records share group members could acquire, without any limits, from a new leader that loads
/// `state`, plus the records that await a dead letter. The reported lag must equal this number (O47). `batches`
/// lists the first and last offset of each batch in the log.
pub fn count_acquirable_records(
    state: &StoredSharePartition,
    log_start: Offset,
    batches: Vec<(Offset, Offset)>,
) -> i64 {
    let settings =
        ShareSettings { locks_max: usize::MAX, deliveries_max: u16::MAX, ..ShareSettings::default() };
    let now = Now { mono: Instant::ZERO, wall: Timestamp(0) };
    let mut partition = SharePartition::new(settings, state);
    let mut out = Outbox::new();
    partition.handle(now, SharePartitionInput::LogStart(log_start), &mut out);
    let log_last = batches.last().map_or(log_start, |(_, last)| *last);
    let runs = partition.runs().within(log_start, log_last);
    let given_up = runs.filter(|(_, run)| matches!(run.state, RecordState::DeadLettering { .. }));
    let given_up: i64 = given_up.map(|(first, run)| run.last.0 - first.0 + 1).sum();
    let limits = AcquireLimits { records_max: usize::MAX, is_strict: true };
    partition.handle(
        now,
        SharePartitionInput::Acquire { token: Token(1), holder: HolderId(1), batches, limits },
        &mut out,
    );
    let acquired = out.drain().filter_map(|effect| match effect {
        SharePartitionEffect::Acquired { acquired, .. } => Some(acquired),
        _ => None,
    });
    given_up + acquired.flatten().map(|run| run.last.0 - run.first.0 + 1).sum::<i64>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{PartitionIndex, TopicId};

    const POSITION: RecordPosition =
        (TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) }, Offset(7));

    fn leader_term(epoch: i32) -> Option<LeaderTerm> {
        Some(LeaderTerm { leader: 1, epoch, incarnation: [0; 8] })
    }

    /// Builds a request and response between `member` and broker 1, the leader in `epoch`. The request is sent
    /// `second` seconds after `start`, and the response arrives 5 ms later.
    fn exchange(member: usize, start: Instant, second: u64, epoch: i32) -> ShareExchange {
        let sent = start + Duration::from_secs(second);
        ShareExchange {
            member,
            broker: 1,
            sent,
            received: sent + Duration::from_millis(5),
            leader_term: leader_term(epoch),
        }
    }

    #[test]
    fn record_acquired_by_two_members_is_detected() {
        let (start, mut history) = (Instant::ZERO, ShareHistory::default());
        let [first, second, third] =
            [(1, 0), (2, 1), (1, 2)].map(|(member, at_second)| exchange(member, start, at_second, 3));
        assert_eq!(history.record_delivery(POSITION, first, 1), Ok(()));
        assert_eq!(history.record_delivery(POSITION, second, 2), Ok(()));
        assert!(
            history.record_ack_confirmed(POSITION, first.received, third, None).is_err(),
            "another member acquired the record"
        );
        assert_eq!(
            history.record_ack_confirmed(POSITION, second.received, exchange(2, start, 3, 3), None),
            Ok(())
        );
    }

    #[test]
    fn finished_record_must_not_be_redelivered() {
        let (start, mut history) = (Instant::ZERO, ShareHistory::default());
        let first = exchange(1, start, 0, 3);
        assert_eq!(history.record_delivery(POSITION, first, 1), Ok(()));
        let ack = exchange(1, start, 1, 3);
        assert_eq!(
            history.record_ack_confirmed(
                POSITION,
                first.received,
                ack,
                Some(AcknowledgementOutcome::Accepted)
            ),
            Ok(())
        );
        let deposed = ShareExchange { broker: 2, ..exchange(2, start, 3, 3) };
        assert_eq!(
            history.record_delivery(POSITION, deposed, 1),
            Ok(()),
            "a broker may not know that it was deposed"
        );
        let again = history
            .record_delivery(POSITION, exchange(2, start, 4, 4), 2)
            .expect_err("the record was accepted");
        assert_eq!(again.0, "O34");
        let late = history.record_ack_confirmed(
            POSITION,
            start,
            exchange(2, start, 5, 4),
            Some(AcknowledgementOutcome::Rejected),
        );
        assert_eq!(late, Ok(()), "any acknowledgement of a finished record is allowed");
    }

    #[test]
    fn delivery_count_must_increase_within_a_leader_term() {
        let (start, mut history) = (Instant::ZERO, ShareHistory::default());
        assert_eq!(history.record_delivery(POSITION, exchange(1, start, 0, 3), 2), Ok(()));
        assert_eq!(
            history.record_delivery(POSITION, exchange(1, start, 1, 4), 1),
            Ok(()),
            "the next leader may have a lower count"
        );
        let same = history
            .record_delivery(POSITION, exchange(1, start, 2, 4), 1)
            .expect_err("the count must increase");
        assert_eq!(same.0, "O33");
        let excessive = history
            .record_delivery(POSITION, exchange(1, start, 3, 4), 6)
            .expect_err("the count exceeds the limit");
        assert_eq!(excessive.0, "O33");
    }

    #[test]
    fn only_an_earlier_acceptance_that_has_not_failed_excuses_a_missing_dead_letter() {
        let start = Instant::ZERO;
        let rejection = exchange(1, start, 5, 3);
        for (accept_second, has_failed, is_excused) in [(4, false, true), (4, true, false), (6, false, false)]
        {
            let mut history = ShareHistory::default();
            let acceptance = exchange(2, start, accept_second, 3);
            history.record_ack_sent(
                POSITION,
                acceptance.acknowledgement_key(),
                AcknowledgementOutcome::Accepted,
            );
            if has_failed {
                history.record_ack_rejected(POSITION, &acceptance);
            }
            let rejected = Some(AcknowledgementOutcome::Rejected);
            assert_eq!(history.record_ack_confirmed(POSITION, start, rejection, rejected), Ok(()));
            let unfinished = history.first_unfinished(POSITION.0, [POSITION.1], &SortedSet::new());
            assert_eq!(unfinished.is_none(), is_excused, "sent at {accept_second} s, failed: {has_failed}");
        }
    }

    #[test]
    fn rejected_record_must_be_dead_lettered() {
        let (start, mut history) = (Instant::ZERO, ShareHistory::default());
        let ack = exchange(1, start, 1, 3);
        assert_eq!(
            history.record_ack_confirmed(POSITION, start, ack, Some(AcknowledgementOutcome::Rejected)),
            Ok(())
        );
        // A broker's rejection of one acknowledgement does not cancel an acknowledgement pending at another
        // broker.
        history.record_ack_sent((POSITION.0, Offset(8)), (1, 2, start), AcknowledgementOutcome::Rejected);
        history.record_ack_rejected((POSITION.0, Offset(8)), &ack);
        let (dead_letters, both) = (SortedSet::new(), [Offset(7), Offset(8)]);
        assert_eq!(history.first_unfinished(POSITION.0, both, &dead_letters), Some(Offset(7)));
        assert_eq!(history.first_unfinished(POSITION.0, both, &SortedSet::from([POSITION])), None);
        assert_eq!(
            history.first_unfinished(POSITION.0, [Offset(9)], &dead_letters),
            Some(Offset(9)),
            "the record was never delivered"
        );
    }
}
