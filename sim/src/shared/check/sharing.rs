//! Oracles over share groups: who had which record, how often, and what became of it (O32 to O35).
//!
//! Each looks at what members saw, not into the brokers. Requests take time, so two events have an order only where one was
//! answered before the other was sent.

use highwater_core::ids::{Offset, Token, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::share::{
    AcquireLimits, Effect, Holder, Input, SharePartition, ShareSettings, StoredState,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

/// A record's place.
pub type Place = (TopicPartition, Offset);

/// `share.delivery.count.limit`, unless somebody changes it.
const DELIVERIES_MAX: i16 = 5;

/// How long a deposed leader may go unnoticed by the harness.
const UNNOTICED_MAX: Duration = Duration::from_secs(1);

/// The process that led a partition, and in which epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reign {
    /// The broker.
    pub leader: i32,
    pub epoch: i32,
    /// The process.
    pub incarnation: [u8; 8],
}

impl Reign {
    /// The same with the number of who has answered: a process, or one cell of it.
    #[must_use]
    pub const fn by(self, number: u64) -> Self {
        Self { incarnation: number.to_be_bytes(), ..self }
    }
}

/// A request and its answer.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// Who asked.
    pub member: usize,
    /// Who answered.
    pub broker: i32,
    /// When the request left.
    pub sent: Instant,
    /// When the answer came.
    pub received: Instant,
    /// Who led the partition when the request left, as far as anybody had seen.
    pub reign: Option<Reign>,
}

impl Exchange {
    /// Who led, if that is the broker that answered.
    pub(crate) fn ruler(&self) -> Option<Reign> {
        self.reign.filter(|reign| reign.leader == self.broker)
    }
}

/// A member that says something to a broker, and when.
pub type Statement = (usize, i32, Instant);

impl Exchange {
    const fn statement(&self) -> Statement {
        (self.member, self.broker, self.sent)
    }
}

/// How a member finished with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The work is done.
    Accepted,
    /// The work cannot be done.
    Rejected,
}

/// What is known of one record.
#[derive(Clone, Debug, Default)]
struct Shared {
    deliveries: Vec<(Exchange, i16)>,
    finished: Option<(Verdict, Instant)>,
    /// Who has said that it is finished, and was not told whether that counts, or not yet.
    finishing: SortedSet<Statement>,
    /// How often a member gave it back untried: such a delivery does not count.
    returns: i16,
}

/// What a group's members had, and what became of it.
#[derive(Debug)]
pub struct Ledger {
    records: SortedMap<Place, Shared>,
    /// How often a record is delivered at most.
    deliveries_max: i16,
}

impl Default for Ledger {
    fn default() -> Self {
        Self::new(DELIVERIES_MAX)
    }
}

impl Ledger {
    /// The ledger of a group that delivers a record so often at most.
    pub const fn new(deliveries_max: i16) -> Self {
        Self { records: SortedMap::new(), deliveries_max }
    }

    /// The records that members have rejected. Without dead letters that is their end.
    pub fn rejected(&self) -> SortedSet<Place> {
        let is_rejected = |shared: &Shared| matches!(shared.finished, Some((Verdict::Rejected, _)));
        self.records.iter().filter(|(_, shared)| is_rejected(shared)).map(|(at, _)| *at).collect()
    }

    /// A power cut took what the policy lets it take: nothing is promised any more.
    pub fn clear(&mut self) {
        self.records.clear();
    }

    /// Whether a member ever had a record.
    pub fn was_delivered(&self, at: Place) -> bool {
        self.records.get(&at).is_some_and(|shared| !shared.deliveries.is_empty())
    }

    /// How many records members have finished with.
    pub fn finished(&self) -> usize {
        self.records.values().filter(|shared| shared.finished.is_some()).count()
    }

    /// A member gets a record, for the `count`-th time if its leader is right.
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

    /// A member is about to say that it has finished with a record.
    pub fn finishes(&mut self, at: Place, by: Statement) {
        self.records.entry(at).or_default().finishing.insert(by);
    }

    /// A member is about to give a record back untried.
    pub fn returns(&mut self, at: Place) {
        self.records.entry(at).or_default().returns += 1;
    }

    /// A broker has refused what a member said.
    pub fn refused(&mut self, at: Place, by: &Exchange) {
        self.records.entry(at).or_default().finishing.remove(&by.statement());
    }

    /// O32: a broker has confirmed what a member said of a record that it had since `since`. Nobody else can have had it
    /// from the same broker meanwhile. Once a record is finished, a member may say anything of it, as with Apache Kafka.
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
                "members {} and {} had offset {offset} of broker {} at the same time",
                by.member, other.member, by.broker
            )),
            _ => Ok(()),
        }
    }

    /// O35: of these records, the first that is neither done nor among the dead letters. One that a member gave up must be
    /// among them.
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

/// O34: what a member has finished with comes to nobody again.
fn stays_finished(offset: Offset, shared: &Shared, by: &Exchange) -> Result<(), String> {
    match shared.finished {
        Some((verdict, at)) if by.ruler().is_some() && at + UNNOTICED_MAX <= by.sent => Err(format!(
            "broker {} hands out offset {offset} to member {}, and it was {verdict:?} {} ms before",
            by.broker,
            by.member,
            by.sent.since(at).as_millis()
        )),
        _ => Ok(()),
    }
}

/// O33: as long as one process leads, each delivery of a record has a higher number than the one before, up to the limit.
fn count_rises(
    offset: Offset,
    (earlier, returns): (&[(Exchange, i16)], i16),
    by: &Exchange,
    (count, deliveries_max): (i16, i16),
) -> Result<(), String> {
    if !(1..=deliveries_max).contains(&count) {
        return Err(format!("offset {offset} is delivered for the {count}. time of {deliveries_max}"));
    }
    let is_before = |other: &Exchange| {
        other.ruler().is_some() && other.ruler() == by.ruler() && other.received <= by.sent
    };
    match earlier.iter().find(|(other, had)| is_before(other) && *had - returns >= count) {
        Some((_, had)) => Err(format!("offset {offset} was delivered {had} times, and now {count} times")),
        None => Ok(()),
    }
}

/// O47: how many records members get who take everything, if the next leader of a partition begins with this state. `batches`
/// has the first and last offset of each.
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

    /// Member by member, each second one request.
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
        assert!(ledger.confirmed(AT, first.received, third, None).is_err(), "the other one has it, too");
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
        let again = ledger.delivered(AT, exchange(2, start, 4, 4), 2).expect_err("it was done");
        assert_eq!(again.0, "O34");
        let late = ledger.confirmed(AT, start, exchange(2, start, 5, 4), Some(Verdict::Rejected));
        assert_eq!(late, Ok(()), "nobody cares");
    }

    #[test]
    fn deliveries_are_counted_under_one_leader() {
        let (start, mut ledger) = (Instant::ZERO, Ledger::default());
        assert_eq!(ledger.delivered(AT, exchange(1, start, 0, 3), 2), Ok(()));
        assert_eq!(
            ledger.delivered(AT, exchange(1, start, 1, 4), 1),
            Ok(()),
            "the next leader may know less"
        );
        let same = ledger.delivered(AT, exchange(1, start, 2, 4), 1).expect_err("it was delivered before");
        assert_eq!(same.0, "O33");
        let often = ledger.delivered(AT, exchange(1, start, 3, 4), 6).expect_err("that is too often");
        assert_eq!(often.0, "O33");
    }

    #[test]
    fn what_is_given_up_must_be_among_the_dead_letters() {
        let (start, mut ledger) = (Instant::ZERO, Ledger::default());
        let said = exchange(1, start, 1, 3);
        assert_eq!(ledger.confirmed(AT, start, said, Some(Verdict::Rejected)), Ok(()));
        // What the member says of it later, elsewhere, takes nothing back.
        ledger.finishes((AT.0, Offset(8)), (1, 2, start));
        ledger.refused((AT.0, Offset(8)), &said);
        let (letters, both) = (SortedSet::new(), [Offset(7), Offset(8)]);
        assert_eq!(ledger.unfinished(AT.0, both, &letters), Some(Offset(7)));
        assert_eq!(ledger.unfinished(AT.0, both, &SortedSet::from([AT])), None);
        assert_eq!(ledger.unfinished(AT.0, [Offset(9)], &letters), Some(Offset(9)), "nobody ever had it");
    }
}
