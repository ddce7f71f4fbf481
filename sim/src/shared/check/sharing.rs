//! Oracles for share groups (O32 to O35): which member acquired each record, how often, and with what outcome.
//!
//! These oracles use only what members observed, not the brokers' internal state. Requests take time, so two
//! events are ordered only if the response to one arrived before the request for the other was sent.

use highwater_core::ids::{Offset, Token, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::share::{
    AcquireLimits, Effect, Holder, Input, SharePartition, ShareSettings, StoredState,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

/// The partition and offset that identify a record.
pub type Place = (TopicPartition, Offset);

/// The default of `share.delivery.count.limit`.
const DELIVERIES_MAX: i16 = 5;

/// The maximum time for which the simulator may still regard a deposed leader as the leader.
const UNNOTICED_MAX: Duration = Duration::from_secs(1);

/// One process's leadership of a partition in one leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reign {
    /// The leader's broker id.
    pub leader: i32,
    pub epoch: i32,
    /// Identifies the leader's process, to distinguish restarts of the same broker.
    pub incarnation: [u8; 8],
}

impl Reign {
    /// Returns this term with `number` as its incarnation. The number identifies the responding process, or one
    /// cell of that process.
    #[must_use]
    pub const fn by(self, number: u64) -> Self {
        Self { incarnation: number.to_be_bytes(), ..self }
    }
}

/// The participants and timing of one request and response between a share group member and a broker.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// The member that sent the request.
    pub member: usize,
    /// The id of the broker that responded.
    pub broker: i32,
    /// The time at which the member sent the request.
    pub sent: Instant,
    /// The time at which the member received the response.
    pub received: Instant,
    /// The partition's latest observed leader term when the request was sent, if any.
    pub reign: Option<Reign>,
}

impl Exchange {
    /// Returns the partition's leader term at the time of the request, if the responding broker was that
    /// leader.
    pub(crate) fn ruler(&self) -> Option<Reign> {
        self.reign.filter(|reign| reign.leader == self.broker)
    }
}

/// Identifies an acknowledgement request by member, broker id and send time.
pub type Statement = (usize, i32, Instant);

impl Exchange {
    const fn statement(&self) -> Statement {
        (self.member, self.broker, self.sent)
    }
}

/// The final acknowledgement that a share group member gives a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The member processed the record successfully.
    Accepted,
    /// The member rejected the record as unprocessable.
    Rejected,
}

/// The deliveries and acknowledgements of one record, as the share group's members observed them.
#[derive(Clone, Debug, Default)]
struct Shared {
    deliveries: Vec<(Exchange, i16)>,
    finished: Option<(Verdict, Instant)>,
    /// The requests that accept or reject the record and have an unknown outcome, because the response is
    /// pending or was lost.
    finishing: SortedSet<Statement>,
    /// How often a member returned the record without an attempt to process it. Such deliveries do not raise
    /// the delivery count.
    returns: i16,
}

/// The history of the records delivered to one share group's members, and of their acknowledgements.
#[derive(Debug)]
pub struct Ledger {
    records: SortedMap<Place, Shared>,
    /// The group's delivery count limit.
    deliveries_max: i16,
}

impl Default for Ledger {
    fn default() -> Self {
        Self::new(DELIVERIES_MAX)
    }
}

impl Ledger {
    /// Creates an empty history for a group whose delivery count limit is `deliveries_max`.
    pub const fn new(deliveries_max: i16) -> Self {
        Self { records: SortedMap::new(), deliveries_max }
    }

    /// Returns the records that members have rejected. Without a dead-letter queue, rejection is a record's
    /// final state.
    pub fn rejected(&self) -> SortedSet<Place> {
        let is_rejected = |shared: &Shared| matches!(shared.finished, Some((Verdict::Rejected, _)));
        self.records.iter().filter(|(_, shared)| is_rejected(shared)).map(|(at, _)| *at).collect()
    }

    /// Clears the history, after a power loss that the durability policy allows to lose acknowledged state.
    pub fn clear(&mut self) {
        self.records.clear();
    }

    /// Whether the record was ever delivered to a member.
    pub fn was_delivered(&self, at: Place) -> bool {
        self.records.get(&at).is_some_and(|shared| !shared.deliveries.is_empty())
    }

    /// Returns the number of records with a confirmed acceptance or rejection.
    pub fn finished(&self) -> usize {
        self.records.values().filter(|shared| shared.finished.is_some()).count()
    }

    /// Records that a member received a record with the delivery count `count`, and checks O33 and O34. An
    /// error contains the oracle's code and a description.
    pub fn delivered(
        &mut self,
        (partition, offset): Place,
        by: Exchange,
        count: i16,
    ) -> Result<(), (&'static str, String)> {
        let shared = self.records.entry((partition, offset)).or_default();
        let earlier = std::mem::take(&mut shared.deliveries);
        let verdict = stays_finished(offset, shared, &by).map_err(|what| ("O34", what)).and_then(|()| {
            count_rises(offset, (&earlier, shared.returns), &by, (count, self.deliveries_max))
                .map_err(|what| ("O33", what))
        });
        shared.deliveries = earlier;
        shared.deliveries.push((by, count));
        verdict
    }

    /// Records that a member is about to send an acknowledgement that accepts or rejects the record.
    pub fn finishes(&mut self, at: Place, by: Statement) {
        self.records.entry(at).or_default().finishing.insert(by);
    }

    /// Records that a member is about to return the record without having attempted to process it.
    pub fn returns(&mut self, at: Place) {
        self.records.entry(at).or_default().returns += 1;
    }

    /// Records that a broker rejected a member's acknowledgement of the record.
    pub fn refused(&mut self, at: Place, by: &Exchange) {
        self.records.entry(at).or_default().finishing.remove(&by.statement());
    }

    /// Records that a broker confirmed a member's acknowledgement of a record. `outcome` is `None` if the
    /// acknowledgement neither accepts nor rejects the record.
    ///
    /// O32: checks that the same broker did not deliver the record to another member since `acquired_at`. As in
    /// Apache Kafka, any acknowledgement of an already finished record is allowed.
    pub fn confirmed(
        &mut self,
        (partition, offset): Place,
        since: Instant,
        by: Exchange,
        verdict: Option<Verdict>,
    ) -> Result<(), String> {
        let shared = self.records.entry((partition, offset)).or_default();
        shared.finishing.remove(&by.statement());
        let is_finished = shared.finished.is_some() || !shared.finishing.is_empty();
        if let Some(verdict) = verdict {
            shared.finished.get_or_insert((verdict, by.received));
        }
        let is_given_up = shared.deliveries.iter().any(|(_, count)| *count == self.deliveries_max);
        let is_within = |other: &Exchange| {
            other.member != by.member
                && other.broker == by.broker
                && since <= other.sent
                && other.received <= by.sent
        };
        match shared.deliveries.iter().find(|(other, _)| is_within(other)) {
            Some((other, _)) if !is_finished && !is_given_up => Err(format!(
                "members {} and {} held offset {offset} of broker {} at the same time",
                by.member, other.member, by.broker
            )),
            _ => Ok(()),
        }
    }

    /// O35: returns the first of `offsets` whose record is neither accepted (or possibly so) nor in
    /// `dead_letters`. A record that a member rejected must be in `dead_letters`.
    pub fn unfinished(
        &self,
        partition: TopicPartition,
        offsets: impl IntoIterator<Item = Offset>,
        letters: &SortedSet<Place>,
    ) -> Option<Offset> {
        let is_open = |offset: &Offset| {
            let shared = self.records.get(&(partition, *offset));
            let is_done = shared.is_some_and(|shared| match shared.finished {
                Some((verdict, _)) => verdict == Verdict::Accepted,
                None => !shared.finishing.is_empty(),
            });
            !is_done && !letters.contains(&(partition, *offset))
        };
        offsets.into_iter().find(is_open)
    }
}

/// O34: checks that the current leader does not redeliver a record that a member has accepted or rejected.
fn stays_finished(offset: Offset, shared: &Shared, by: &Exchange) -> Result<(), String> {
    match shared.finished {
        Some((verdict, at)) if by.ruler().is_some() && at + UNNOTICED_MAX <= by.sent => Err(format!(
            "broker {} delivers offset {offset} to member {}, but the record was {verdict:?} {} ms before",
            by.broker,
            by.member,
            by.sent.since(at).as_millis()
        )),
        _ => Ok(()),
    }
}

/// O33: checks that a record's delivery count is within the limit, and increases with each delivery within one
/// leader term.
fn count_rises(
    offset: Offset,
    (earlier, returns): (&[(Exchange, i16)], i16),
    by: &Exchange,
    (count, deliveries_max): (i16, i16),
) -> Result<(), String> {
    if !(1..=deliveries_max).contains(&count) {
        return Err(format!("offset {offset} has delivery count {count}, but the limit is {deliveries_max}"));
    }
    let is_before = |other: &Exchange| {
        other.ruler().is_some() && other.ruler() == by.ruler() && other.received <= by.sent
    };
    match earlier.iter().find(|(other, had)| is_before(other) && *had - returns >= count) {
        Some((_, had)) => Err(format!("offset {offset} had delivery count {had}, and now has {count}")),
        None => Ok(()),
    }
}

/// For O47: returns how many records members could acquire, without any limits, from a new leader that loads
/// `state`. `batches` lists the first and last offset of each batch in the log.
pub fn left_to_members(state: &StoredState, log_start: Offset, batches: Vec<(Offset, Offset)>) -> i64 {
    let settings =
        ShareSettings { locks_max: usize::MAX, deliveries_max: u16::MAX, ..ShareSettings::default() };
    let now = Now { mono: Instant::ZERO, wall: Timestamp(0) };
    let mut partition = SharePartition::new(settings, state);
    let mut out = Outbox::new();
    partition.handle(now, Input::LogStart(log_start), &mut out);
    let limits = AcquireLimits { records_max: usize::MAX, is_strict: true };
    partition.handle(now, Input::Acquire { token: Token(1), by: Holder(1), batches, limits }, &mut out);
    let acquired = out.drain().filter_map(|effect| match effect {
        Effect::Acquired { acquired, .. } => Some(acquired),
        _ => None,
    });
    acquired.flatten().map(|run| run.last.0 - run.first.0 + 1).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{PartitionIndex, TopicId};

    const AT: Place =
        (TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) }, Offset(7));

    fn reign(epoch: i32) -> Option<Reign> {
        Some(Reign { leader: 1, epoch, incarnation: [0; 8] })
    }

    /// Builds an exchange between `member` and broker 1 that starts `second` seconds after `start` and lasts 5
    /// ms.
    fn exchange(member: usize, start: Instant, second: u64, epoch: i32) -> Exchange {
        let sent = start + Duration::from_secs(second);
        Exchange { member, broker: 1, sent, received: sent + Duration::from_millis(5), reign: reign(epoch) }
    }

    #[test]
    fn a_record_that_two_members_have_is_noticed() {
        let (start, mut ledger) = (Instant::ZERO, Ledger::default());
        let [first, second, third] = [(1, 0), (2, 1), (1, 2)].map(|(who, at)| exchange(who, start, at, 3));
        assert_eq!(ledger.delivered(AT, first, 1), Ok(()));
        assert_eq!(ledger.delivered(AT, second, 2), Ok(()));
        assert!(ledger.confirmed(AT, first.received, third, None).is_err(), "another member acquired the record");
        assert_eq!(ledger.confirmed(AT, second.received, exchange(2, start, 3, 3), None), Ok(()));
    }

    #[test]
    fn a_record_is_finished_once_and_stays_so() {
        let (start, mut ledger) = (Instant::ZERO, Ledger::default());
        let first = exchange(1, start, 0, 3);
        assert_eq!(ledger.delivered(AT, first, 1), Ok(()));
        let said = exchange(1, start, 1, 3);
        assert_eq!(ledger.confirmed(AT, first.received, said, Some(Verdict::Accepted)), Ok(()));
        let deposed = Exchange { broker: 2, ..exchange(2, start, 3, 3) };
        assert_eq!(ledger.delivered(AT, deposed, 1), Ok(()), "a broker may not know that it was deposed");
        let again = ledger.delivered(AT, exchange(2, start, 4, 4), 2).expect_err("the record was accepted");
        assert_eq!(again.0, "O34");
        let late = ledger.confirmed(AT, start, exchange(2, start, 5, 4), Some(Verdict::Rejected));
        assert_eq!(late, Ok(()), "any acknowledgement of a finished record is allowed");
    }

    #[test]
    fn deliveries_are_counted_under_one_leader() {
        let (start, mut ledger) = (Instant::ZERO, Ledger::default());
        assert_eq!(ledger.delivered(AT, exchange(1, start, 0, 3), 2), Ok(()));
        assert_eq!(
            ledger.delivered(AT, exchange(1, start, 1, 4), 1),
            Ok(()),
            "the next leader may have a lower count"
        );
        let same = ledger.delivered(AT, exchange(1, start, 2, 4), 1).expect_err("the count must increase");
        assert_eq!(same.0, "O33");
        let often = ledger.delivered(AT, exchange(1, start, 3, 4), 6).expect_err("the count exceeds the limit");
        assert_eq!(often.0, "O33");
    }

    #[test]
    fn what_is_given_up_must_be_among_the_dead_letters() {
        let (start, mut ledger) = (Instant::ZERO, Ledger::default());
        let said = exchange(1, start, 1, 3);
        assert_eq!(ledger.confirmed(AT, start, said, Some(Verdict::Rejected)), Ok(()));
        // A broker's rejection of one acknowledgement does not cancel an acknowledgement pending at another
        // broker.
        ledger.finishes((AT.0, Offset(8)), (1, 2, start));
        ledger.refused((AT.0, Offset(8)), &said);
        let (letters, both) = (SortedSet::new(), [Offset(7), Offset(8)]);
        assert_eq!(ledger.unfinished(AT.0, both, &letters), Some(Offset(7)));
        assert_eq!(ledger.unfinished(AT.0, both, &SortedSet::from([AT])), None);
        assert_eq!(ledger.unfinished(AT.0, [Offset(9)], &letters), Some(Offset(9)), "the record was never delivered");
    }
}
