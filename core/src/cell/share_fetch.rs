//! The cell of a ShareFetch, from its beginning to its reply (KIP-932).
//!
//! A fetch waits until its acknowledgements are stored. Then it looks at its partitions, and takes records as soon as there are
//! enough. Otherwise it waits at their [cells](super::ShareCell), which call it. It takes nothing before it can reply, so that no
//! record lies locked here while others wait for it.
//!
//! The host lends a [`ShareLeader`]. The fetch's lock is not held while partitions are read, because taking records may wake
//! this very fetch. One thread reads at a time; whoever else comes has that one look again, and goes.

use crate::error_code::ErrorCode;
use crate::fetch::ReadLimit;
use crate::ids::TopicPartition;
use crate::share::{AcquireLimits, Acquired, Holder};
use crate::sorted::SortedMap;
use crate::time::Instant;

/// The partitions that a broker leads for a share group, as one fetch uses them.
pub trait ShareLeader {
    /// Where the reply goes.
    type Asker;
    /// What the fetch has seen of a partition.
    type Look;
    /// Where batches lie.
    type Records: Default;

    /// Takes a step under the fetch's lock.
    fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<Self::Asker>) -> T) -> T;

    /// The time. Reading may take some.
    fn now(&self) -> Instant;

    /// What a partition has for a member that wants so many records, and how many bytes that is.
    fn look(
        &mut self,
        at: TopicPartition,
        records_max: usize,
        limit: ReadLimit,
    ) -> Result<(Self::Look, usize), ErrorCode>;

    /// Gives the member what it can have of that.
    fn acquire(
        &mut self,
        look: &Self::Look,
        by: Holder,
        limits: AcquireLimits,
    ) -> (Vec<Acquired>, Self::Records);

    /// Has the fetch advance when there is more than it saw. `false` if that is so already.
    fn wait(&mut self, look: &Self::Look) -> bool;

    /// Records that the member was to have never leave the broker.
    fn give_back(&mut self, at: TopicPartition, by: Holder, acquired: Vec<Acquired>);
}

/// What a member gets of one partition.
#[derive(Debug, Default)]
pub struct ShareAnswer<R> {
    /// Why it cannot be read.
    pub error: ErrorCode,
    /// What became of the member's acknowledgements.
    pub acknowledged: ErrorCode,
    /// What the member has now.
    pub acquired: Vec<Acquired>,
    /// Where that lies.
    pub records: R,
}

/// The reply to a ShareFetch.
pub type ShareAnswers<R> = SortedMap<TopicPartition, ShareAnswer<R>>;

/// What changes of a ShareFetch. `A` is where the reply goes. [`ShareWanted::advance`] follows each change.
#[derive(Debug)]
pub struct ShareFetchCell<A> {
    /// Present from the start until the reply has left.
    asker: Option<A>,
    /// Acknowledgements that are not stored yet.
    acknowledging: usize,
    /// What became of the others.
    acknowledged: Vec<(TopicPartition, ErrorCode)>,
    is_reading: bool,
    /// Somebody came during the read.
    has_news: bool,
    /// Another request of the member waits behind this one.
    is_hurried: bool,
}

/// What a thread does next for a fetch.
enum Next<A> {
    Leave,
    /// A member that waits for its acknowledgements is not to wait for records, too.
    Read {
        has_acknowledged: bool,
    },
    /// Reply, with what became of the acknowledgements.
    Reply(A, Vec<(TopicPartition, ErrorCode)>),
    /// Give back what was taken, and ask again.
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
    /// The reply waits for the acknowledgements of one more partition.
    pub const fn expect_acknowledgement(&mut self) {
        self.acknowledging += 1;
    }

    /// Takes what became of them. Whether the fetch waited for these alone.
    pub fn acknowledged(&mut self, at: TopicPartition, result: Result<(), ErrorCode>) -> bool {
        self.acknowledging -= 1;
        self.acknowledged.push((at, result.err().unwrap_or_default()));
        self.acknowledging == 0 && self.asker.is_some()
    }

    /// All acknowledgements are expected or done.
    pub fn start(&mut self, asker: A) {
        self.asker = Some(asker);
    }

    /// The fetch takes no records any more: the member waits for the reply to a later request, or has ended its session.
    pub const fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// Nobody waits for the reply any more.
    pub fn cancel(&mut self) {
        self.asker = None;
    }

    /// Whether the reply of a fetch that was started has left, or nobody waits for it.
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
            None => Next::GiveBack, // the client went while its records were read
        }
    }
}

/// What a ShareFetch asks for. It never changes, so it lies outside the lock.
#[derive(Debug)]
pub struct ShareWanted {
    /// The member.
    pub holder: Holder,
    /// In the order in which they are read.
    pub partitions: Vec<TopicPartition>,
    /// How many records it takes.
    pub limits: AcquireLimits,
    /// It waits for so many bytes.
    pub bytes_min: usize,
    /// It takes so many at most.
    pub bytes_max: usize,
    /// It waits until then.
    pub deadline: Instant,
}

impl ShareWanted {
    /// Reads. The reply and where it goes, if that is enough.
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

    /// Takes the records out of a reply: others may have them.
    pub fn give_back<H: ShareLeader>(&self, host: &mut H, answers: &mut ShareAnswers<H::Records>) {
        for (at, answer) in answers.iter_mut().filter(|(_, answer)| !answer.acquired.is_empty()) {
            answer.records = H::Records::default();
            host.give_back(*at, self.holder, std::mem::take(&mut answer.acquired));
        }
    }

    /// Whether there is something to tell, or nothing more to wait for. If not, the fetch waits at its partitions.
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
            // An acquisition may have come too late: then others have what was there.
            if is_due || !answers.is_empty() || looks.is_empty() {
                return true;
            }
            if looks.iter().all(|(_, look)| host.wait(look)) {
                return false;
            }
        }
    }

    /// What there is, and how many bytes. Partitions that cannot be read are answered as such.
    fn look<H: ShareLeader>(
        &self,
        host: &mut H,
        answers: &mut ShareAnswers<H::Records>,
    ) -> (Vec<(TopicPartition, H::Look)>, usize) {
        let (mut looks, mut sum) = (Vec::with_capacity(self.partitions.len()), 0);
        for at in &self.partitions {
            // Only the first batch of all comes whole whatever its size (KIP-74).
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

    /// Two partitions whose records are one byte each.
    #[derive(Default)]
    struct Broker {
        fetch: ShareFetchCell<()>,
        is_late: bool,
        available: [usize; 2],
        /// What another thread does right after the next acquisition or wait.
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

        /// Advances a fetch of three to five records. How many it gets of each partition, and what became of acknowledgements.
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
        assert_eq!(broker.advance(), None, "it is answered once");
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
