//! The cell of one ShareFetch request, from its start to its reply (KIP-932).
//!
//! A fetch first waits until its acknowledgements are persisted. It then checks its partitions, and acquires
//! records as soon as enough are available. Otherwise it waits on the partitions' [cells](super::ShareCell),
//! which wake it. It acquires nothing until it can reply, so that a waiting fetch never locks records that
//! other members could process.
//!
//! The host provides a [`ShareFetchHost`]. The fetch's lock is not held while partitions are read, because
//! acquiring records may wake the same fetch. Only one thread reads at a time. Any other thread sets a flag
//! that makes the reader check again, and returns.

use crate::error_code::ErrorCode;
use crate::fetch::ReadLimit;
use crate::ids::TopicPartition;
use crate::share::{AcquireLimits, Acquired, Holder};
use crate::sorted::SortedMap;
use crate::time::Instant;

/// The interface through which one ShareFetch accesses the share partitions that this broker leads.
pub trait ShareLeader {
    /// The handle to which the host sends the reply.
    type Asker;
    /// The state of one partition as the fetch saw it before acquiring records.
    type Look;
    /// The location of the acquired batches.
    type Records: Default;

    /// Runs `step` under the fetch's lock.
    fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<Self::Asker>) -> T) -> T;

    /// Returns the current time, which can advance while partitions are read.
    fn now(&self) -> Instant;

    /// Finds up to `records_max` available records in a partition without acquiring them. Returns a view of the
    /// records, and their size in bytes.
    fn look(
        &mut self,
        at: TopicPartition,
        records_max: usize,
        limit: ReadLimit,
    ) -> Result<(Self::Look, usize), ErrorCode>;

    /// Acquires the records in `view` that are still available for the member, within `limits`.
    fn acquire(
        &mut self,
        look: &Self::Look,
        by: Holder,
        limits: AcquireLimits,
    ) -> (Vec<Acquired>, Self::Records);

    /// Registers the fetch to be woken when the partition has more records than `view` shows. Returns `false`
    /// if the partition has already changed.
    fn wait(&mut self, look: &Self::Look) -> bool;

    /// Releases acquired records that will not be sent to the member.
    fn give_back(&mut self, at: TopicPartition, by: Holder, acquired: Vec<Acquired>);
}

/// The result of a ShareFetch for one partition. `R` locates the batches.
#[derive(Debug, Default)]
pub struct ShareAnswer<R> {
    /// The error that prevented reading the partition, or `ErrorCode::None`.
    pub error: ErrorCode,
    /// The error of the member's acknowledgements for this partition, or `ErrorCode::None`.
    pub acknowledged: ErrorCode,
    /// The offset ranges that this fetch acquired for the member.
    pub acquired: Vec<Acquired>,
    /// The location of the batches that contain the acquired records.
    pub records: R,
}

/// The reply to a ShareFetch: a result for each partition that has records, an error or acknowledgements.
pub type ShareAnswers<R> = SortedMap<TopicPartition, ShareAnswer<R>>;

/// The mutable state of a ShareFetch. `A` is the handle to which the reply is sent. The host calls
/// [`ShareFetchParams::advance`] after each change.
#[derive(Debug)]
pub struct ShareFetchCell<A> {
    /// The handle to which the reply is sent. Present from the start of the fetch until it replies or is
    /// cancelled.
    asker: Option<A>,
    /// The number of partitions whose acknowledgements are not persisted yet.
    acknowledging: usize,
    /// The result of each partition whose acknowledgements have completed.
    acknowledged: Vec<(TopicPartition, ErrorCode)>,
    is_reading: bool,
    /// Whether another thread tried to advance the fetch during the current read.
    has_news: bool,
    /// Whether the fetch must reply without records, because the member has sent a later request or closed its
    /// session.
    is_hurried: bool,
}

/// The next action of a thread that advances a ShareFetch.
enum Next<A> {
    Leave,
    /// Read the partitions. If the request contained acknowledgements, the fetch does not wait for records,
    /// which would delay their results.
    Read {
        has_acknowledged: bool,
    },
    /// Send the reply to this requester, with the results of the acknowledgements.
    Reply(A, Vec<(TopicPartition, ErrorCode)>),
    /// Release the records that were just acquired, because they cannot be sent, and determine the next action
    /// again.
    GiveBack,
}

impl<A> Default for ShareFetchCell<A> {
    fn default() -> Self {
        Self {
            asker: None,
            acknowledging: 0,
            acknowledged: Vec::new(),
            is_reading: false,
            has_news: false,
            is_hurried: false,
        }
    }
}

impl<A> ShareFetchCell<A> {
    /// Makes the reply wait for the acknowledgements of one more partition.
    pub const fn expect_acknowledgement(&mut self) {
        self.acknowledging += 1;
    }

    /// Records the result of one partition's acknowledgements. Returns `true` if they were the last pending
    /// ones of a started fetch, which can now advance.
    pub fn acknowledged(&mut self, at: TopicPartition, result: Result<(), ErrorCode>) -> bool {
        self.acknowledging -= 1;
        self.acknowledged.push((at, result.err().unwrap_or_default()));
        self.acknowledging == 0 && self.asker.is_some()
    }

    /// Starts the fetch. Call it after [`ShareFetchCell::expect_acknowledgement`] was called for every
    /// partition with acknowledgements.
    pub fn start(&mut self, asker: A) {
        self.asker = Some(asker);
    }

    /// Makes the fetch reply without records, because the member is waiting for the reply to a later request,
    /// or has closed its session.
    pub const fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// Cancels the fetch, because the client no longer waits for the reply.
    pub fn cancel(&mut self) {
        self.asker = None;
    }

    /// Whether a started fetch has replied or was cancelled.
    pub const fn is_over(&self) -> bool {
        self.asker.is_none()
    }

    fn begin_read(&mut self) -> Next<A> {
        if self.asker.is_none() || self.acknowledging > 0 {
            return Next::Leave;
        }
        self.has_news = std::mem::replace(&mut self.is_reading, true);
        match (self.has_news, self.is_hurried) {
            (true, _) => Next::Leave,
            (false, true) => self.reply(),
            (false, false) => Next::Read { has_acknowledged: !self.acknowledged.is_empty() },
        }
    }

    fn end_read(&mut self, is_enough: bool) -> Next<A> {
        self.is_reading = false;
        match is_enough {
            true if self.is_hurried => Next::GiveBack,
            true => self.reply(),
            false if self.has_news => self.begin_read(),
            false => Next::Leave,
        }
    }

    fn reply(&mut self) -> Next<A> {
        match self.asker.take() {
            Some(asker) => Next::Reply(asker, std::mem::take(&mut self.acknowledged)),
            None => Next::GiveBack, // the fetch was cancelled while its records were being read
        }
    }
}

/// The parameters of a ShareFetch. They are immutable, so they are stored outside the fetch's lock.
#[derive(Debug)]
pub struct ShareWanted {
    /// The member for which records are acquired.
    pub holder: Holder,
    /// The partitions to fetch, in the order in which they are read.
    pub partitions: Vec<TopicPartition>,
    /// The limit on the number of records to acquire.
    pub limits: AcquireLimits,
    /// The number of bytes that must be available for the fetch to reply before its deadline.
    pub bytes_min: usize,
    /// The maximum size of the records in the reply, in bytes.
    pub bytes_max: usize,
    /// The time at which the fetch stops waiting for records.
    pub deadline: Instant,
}

impl ShareWanted {
    /// Reads the partitions. Returns the requester and the results if the fetch is complete, and `None` if it
    /// continues to wait or was already finished.
    pub fn advance<H: ShareLeader>(&self, host: &mut H) -> Option<(H::Asker, ShareAnswers<H::Records>)> {
        let mut answers = ShareAnswers::new();
        let mut next = host.with_fetch(ShareFetchCell::begin_read);
        loop {
            next = match next {
                Next::Leave => return None,
                Next::Read { has_acknowledged } => {
                    let is_enough = self.read(host, has_acknowledged, &mut answers);
                    host.with_fetch(|fetch| fetch.end_read(is_enough))
                }
                Next::GiveBack => {
                    self.give_back(host, &mut std::mem::take(&mut answers));
                    host.with_fetch(ShareFetchCell::begin_read)
                }
                Next::Reply(asker, acknowledged) => {
                    for (at, code) in acknowledged {
                        answers.entry(at).or_default().acknowledged = code;
                    }
                    return Some((asker, answers));
                }
            };
        }
    }

    /// Removes the acquired records from `results` and releases them, so that other members can acquire them.
    pub fn give_back<H: ShareLeader>(&self, host: &mut H, answers: &mut ShareAnswers<H::Records>) {
        for (at, answer) in answers.iter_mut().filter(|(_, answer)| !answer.acquired.is_empty()) {
            answer.records = H::Records::default();
            host.give_back(*at, self.holder, std::mem::take(&mut answer.acquired));
        }
    }

    /// Reads the partitions, and acquires records if enough are available. Returns `true` if there is a result
    /// to send or no reason to wait. Otherwise registers the fetch to wait on its partitions, and returns
    /// `false`.
    fn read<H: ShareLeader>(
        &self,
        host: &mut H,
        has_acknowledged: bool,
        answers: &mut ShareAnswers<H::Records>,
    ) -> bool {
        loop {
            let is_due = has_acknowledged || self.deadline <= host.now();
            let (looks, bytes) = self.look(host, answers);
            if bytes >= self.bytes_min || is_due {
                self.acquire(host, &looks, answers);
            }
            // The acquisition can be empty if other members acquired the records first.
            if is_due || !answers.is_empty() || looks.is_empty() {
                return true;
            }
            if looks.iter().all(|(_, look)| host.wait(look)) {
                return false;
            }
        }
    }

    /// Returns a view of the available records in each partition, and their total size in bytes. Records an
    /// error in `results` for each partition that cannot be read.
    fn look<H: ShareLeader>(
        &self,
        host: &mut H,
        answers: &mut ShareAnswers<H::Records>,
    ) -> (Vec<(TopicPartition, H::Look)>, usize) {
        let (mut looks, mut sum) = (Vec::with_capacity(self.partitions.len()), 0);
        for at in &self.partitions {
            // Only the first batch of the reply may exceed the size limit (KIP-74).
            let limit =
                ReadLimit { bytes_max: self.bytes_max.saturating_sub(sum), at_least_one_batch: sum == 0 };
            match host.look(*at, self.limits.records_max, limit) {
                Ok((look, bytes)) => {
                    sum += bytes;
                    looks.push((*at, look));
                }
                Err(error) => answers.entry(*at).or_default().error = error,
            }
        }
        (looks, sum)
    }

    fn acquire<H: ShareLeader>(
        &self,
        host: &mut H,
        looks: &[(TopicPartition, H::Look)],
        answers: &mut ShareAnswers<H::Records>,
    ) {
        let mut limits = self.limits;
        for (at, look) in looks {
            if limits.records_max == 0 {
                break;
            }
            let (acquired, records) = host.acquire(look, self.holder, limits);
            if acquired.is_empty() {
                continue;
            }
            let count = acquired.iter().map(|run| run.last.0 - run.first.0 + 1).sum::<i64>();
            limits.records_max = limits.records_max.saturating_sub(usize::try_from(count).unwrap_or(0));
            answers.insert(*at, ShareAnswer { acquired, records, ..ShareAnswer::default() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Offset, PartitionIndex};
    use std::time::Duration;

    /// A mock host with two partitions, whose records are one byte each.
    #[derive(Default)]
    struct Broker {
        fetch: ShareFetchCell<()>,
        is_late: bool,
        available: [usize; 2],
        /// An action that simulates another thread, and runs directly after the next acquisition or wait.
        meanwhile: Option<fn(&mut Self)>,
    }

    fn at(index: i32) -> TopicPartition {
        TopicPartition { partition: PartitionIndex(index), ..TopicPartition::default() }
    }

    impl Broker {
        fn with(available: [usize; 2]) -> Self {
            let mut broker = Self { available, ..Self::default() };
            broker.fetch.start(());
            broker
        }

        /// Advances a fetch for three to five records. Returns each partition's number of acquired records and
        /// acknowledgement error, or `None` if there is no reply.
        fn advance(&mut self) -> Option<Vec<(usize, ErrorCode)>> {
            let wanted = ShareWanted {
                holder: Holder(1),
                partitions: vec![at(0), at(1)],
                limits: AcquireLimits { records_max: 5, is_strict: true },
                bytes_min: 3,
                bytes_max: 100,
                deadline: Instant::ZERO + Duration::from_secs(1),
            };
            let ((), answers) = wanted.advance(self)?;
            Some(answers.values().map(|answer| (answer.records, answer.acknowledged)).collect())
        }

        fn let_others_run(&mut self) {
            if let Some(other) = self.meanwhile.take() {
                other(self);
                assert_eq!(self.advance(), None, "one thread reads at a time");
            }
        }
    }

    impl ShareLeader for Broker {
        type Asker = ();
        type Look = usize;
        type Records = usize;

        fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<()>) -> T) -> T {
            step(&mut self.fetch)
        }

        fn now(&self) -> Instant {
            Instant::ZERO + Duration::from_secs(self.is_late.into())
        }

        fn look(&mut self, at: TopicPartition, _: usize, _: ReadLimit) -> Result<(usize, usize), ErrorCode> {
            let index = at.partition.0 as usize;
            Ok((index, self.available[index]))
        }

        fn acquire(&mut self, index: &usize, _: Holder, limits: AcquireLimits) -> (Vec<Acquired>, usize) {
            let count = self.available[*index].min(limits.records_max);
            self.available[*index] -= count;
            self.let_others_run();
            (vec![Acquired { first: Offset::ZERO, last: Offset::ZERO, deliveries: 1 }; count], count)
        }

        fn wait(&mut self, _: &usize) -> bool {
            self.let_others_run();
            true
        }

        fn give_back(&mut self, at: TopicPartition, _: Holder, acquired: Vec<Acquired>) {
            self.available[at.partition.0 as usize] += acquired.len();
        }
    }

    #[test]
    fn too_few_records_are_left_to_others_until_the_deadline() {
        let mut broker = Broker::with([2, 0]);
        assert_eq!((broker.advance(), broker.available), (None, [2, 0]));
        broker.is_late = true;
        assert_eq!(broker.advance(), Some(vec![(2, ErrorCode::None)]));
        assert_eq!(broker.advance(), None, "the fetch replies only once");
    }

    #[test]
    fn a_fetch_waits_for_its_acknowledgements_and_then_for_nothing() {
        let mut broker = Broker::with([9, 0]);
        broker.fetch.expect_acknowledgement();
        assert_eq!(broker.advance(), None);
        broker.available = [1, 0];
        assert!(broker.fetch.acknowledged(at(0), Err(ErrorCode::InvalidRecordState)));
        assert_eq!(broker.advance(), Some(vec![(1, ErrorCode::InvalidRecordState)]));
    }

    #[test]
    fn records_that_arrive_during_a_read_are_taken_up_to_the_limit() {
        let mut broker = Broker::with([0, 0]);
        broker.meanwhile = Some(|broker| broker.available = [4, 4]);
        assert_eq!(broker.advance(), Some(vec![(4, ErrorCode::None), (1, ErrorCode::None)]));
    }

    #[test]
    fn records_go_back_if_the_member_leaves_or_hurries_while_they_are_taken() {
        let (mut left, mut hurried) = (Broker::with([4, 4]), Broker::with([4, 4]));
        left.meanwhile = Some(|broker| broker.fetch.cancel());
        hurried.meanwhile = Some(|broker| broker.fetch.hurry());
        assert_eq!((left.advance(), left.available), (None, [4, 4]));
        assert_eq!((hurried.advance(), hurried.available), (Some(Vec::new()), [4, 4]));
    }
}
