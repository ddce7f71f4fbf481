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

use crate::fetch::ReadLimit;
use crate::ids::TopicPartition;
use crate::share::{AcquireLimits, AcquiredRange, HolderId};
use crate::sorted::SortedMap;
use crate::time::Instant;
use highwater_protocol::ErrorCode;

/// The interface through which one ShareFetch accesses the share partitions that this broker leads.
pub trait ShareFetchHost {
    /// The handle to which the reply to the ShareFetch is sent.
    type Requester;
    /// The state of one partition as the fetch saw it before acquiring records.
    type PartitionView;
    /// The location of the acquired batches.
    type Records: Default;

    /// Locks the ShareFetch's mutable state, and runs `step` on it.
    fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<Self::Requester>) -> T) -> T;

    /// Returns the current time, which can advance while partitions are read.
    fn now(&self) -> Instant;

    /// Finds up to `records_max` available records in a partition without acquiring them. Returns a view of the
    /// records, and their size in bytes.
    fn peek(
        &mut self,
        partition: TopicPartition,
        records_max: usize,
        limit: ReadLimit,
    ) -> Result<(Self::PartitionView, usize), ErrorCode>;

    /// Acquires for the member `holder` those records from an earlier `peek` (`view`) that are still available,
    /// within `limits`. Returns the acquired ranges and the location of their batches.
    fn acquire(
        &mut self,
        view: &Self::PartitionView,
        holder: HolderId,
        limits: AcquireLimits,
    ) -> (Vec<AcquiredRange>, Self::Records);

    /// Registers the fetch to be woken when the partition has more records than an earlier `peek` (`view`)
    /// found. Returns `false` if the partition has already changed, so that the fetch must read again.
    fn wait(&mut self, view: &Self::PartitionView) -> bool;

    /// Releases acquired records that will not be sent to the member.
    fn release_unsent(&mut self, partition: TopicPartition, holder: HolderId, acquired: Vec<AcquiredRange>);
}

/// The result of a ShareFetch for one partition. `R` locates the batches.
#[derive(Debug, Default)]
pub struct SharePartitionResult<R> {
    /// The error that prevented reading the partition, or `ErrorCode::None`.
    pub error: ErrorCode,
    /// The error of the member's acknowledgements for this partition, or `ErrorCode::None`.
    pub acknowledge_error: ErrorCode,
    /// The offset ranges that this fetch acquired for the member.
    pub acquired: Vec<AcquiredRange>,
    /// The location of the batches that contain the acquired records.
    pub records: R,
}

/// The reply to a ShareFetch: a result for each partition that has records, an error or acknowledgements.
pub type ShareFetchResults<R> = SortedMap<TopicPartition, SharePartitionResult<R>>;

/// The mutable state of a ShareFetch request. `A` is the handle to which the reply is sent. The broker calls
/// [`ShareFetchParams::advance`] after each change.
#[derive(Debug)]
pub struct ShareFetchCell<A> {
    /// The handle to which the reply is sent. Present from the start of the fetch until it replies or is
    /// cancelled.
    requester: Option<A>,
    /// The number of partitions whose acknowledgements are not persisted yet.
    pending_acknowledgements: usize,
    /// The result of each partition whose acknowledgements have completed.
    acknowledgement_results: Vec<(TopicPartition, ErrorCode)>,
    is_reading: bool,
    /// Whether another thread tried to advance the fetch during the current read, so that the reading thread
    /// must read again before it waits.
    should_read_again: bool,
    /// Whether the fetch must reply without records, because the member has sent a later request or closed its
    /// session.
    is_superseded: bool,
}

/// The next action of a thread that advances a ShareFetch.
enum ShareFetchAction<A> {
    Stop,
    /// Read the partitions. If the request contained acknowledgements, the fetch does not wait for records,
    /// which would delay their results.
    Read {
        has_acknowledged: bool,
    },
    /// Send the reply to this requester, with the results of the acknowledgements.
    Reply(A, Vec<(TopicPartition, ErrorCode)>),
    /// Release the records that were just acquired, because they cannot be sent, and determine the next action
    /// again.
    ReleaseUnsent,
}

impl<A> Default for ShareFetchCell<A> {
    fn default() -> Self {
        Self {
            requester: None,
            pending_acknowledgements: 0,
            acknowledgement_results: Vec::new(),
            is_reading: false,
            should_read_again: false,
            is_superseded: false,
        }
    }
}

impl<A> ShareFetchCell<A> {
    /// Makes the reply wait for the acknowledgements of one more partition.
    pub const fn expect_acknowledgement(&mut self) {
        self.pending_acknowledgements += 1;
    }

    /// Records the result of one partition's acknowledgements. Returns `true` if they were the last pending
    /// ones of a started fetch, which can now advance.
    pub fn complete_acknowledgement(
        &mut self,
        partition: TopicPartition,
        result: Result<(), ErrorCode>,
    ) -> bool {
        self.pending_acknowledgements -= 1;
        self.acknowledgement_results.push((partition, result.err().unwrap_or_default()));
        self.pending_acknowledgements == 0 && self.requester.is_some()
    }

    /// Starts the fetch. Call it after [`ShareFetchCell::expect_acknowledgement`] was called for every
    /// partition with acknowledgements.
    pub fn start(&mut self, requester: A) {
        self.requester = Some(requester);
    }

    /// Makes the fetch reply without records, because the member is waiting for the reply to a later request,
    /// or has closed its session.
    pub const fn supersede(&mut self) {
        self.is_superseded = true;
    }

    /// Cancels the fetch, because the client no longer waits for the reply.
    pub fn cancel(&mut self) {
        self.requester = None;
    }

    /// Whether a started fetch has replied or was cancelled. Also `true` before `start`.
    pub const fn is_finished(&self) -> bool {
        self.requester.is_none()
    }

    fn start_read(&mut self) -> ShareFetchAction<A> {
        if self.requester.is_none() || self.pending_acknowledgements > 0 {
            return ShareFetchAction::Stop;
        }
        self.should_read_again = std::mem::replace(&mut self.is_reading, true);
        match (self.should_read_again, self.is_superseded) {
            (true, _) => ShareFetchAction::Stop,
            (false, true) => self.reply(),
            (false, false) => {
                ShareFetchAction::Read { has_acknowledged: !self.acknowledgement_results.is_empty() }
            }
        }
    }

    fn finish_read(&mut self, is_enough: bool) -> ShareFetchAction<A> {
        self.is_reading = false;
        match is_enough {
            true if self.is_superseded => ShareFetchAction::ReleaseUnsent,
            true => self.reply(),
            false if self.should_read_again => self.start_read(),
            false => ShareFetchAction::Stop,
        }
    }

    fn reply(&mut self) -> ShareFetchAction<A> {
        match self.requester.take() {
            Some(requester) => {
                ShareFetchAction::Reply(requester, std::mem::take(&mut self.acknowledgement_results))
            }
            None => ShareFetchAction::ReleaseUnsent, // the fetch was cancelled while its records were being read
        }
    }
}

/// The parameters of a ShareFetch. They are immutable, so they are stored outside the fetch's lock.
#[derive(Debug)]
pub struct ShareFetchParams {
    /// The member for which records are acquired.
    pub holder: HolderId,
    /// The partitions to fetch, in the order in which they are read.
    pub partitions: Vec<TopicPartition>,
    /// The limit on the number of records to acquire.
    pub limits: AcquireLimits,
    /// The number of bytes that must be available for the fetch to acquire records before its deadline. A
    /// request that contains acknowledgements does not wait for this minimum.
    pub bytes_min: usize,
    /// The maximum size of the records in the reply, in bytes.
    pub bytes_max: usize,
    /// The time at which the fetch stops waiting for records.
    pub deadline: Instant,
}

impl ShareFetchParams {
    /// Reads the partitions of a ShareFetch, and acquires records if the fetch can reply. Returns the requester
    /// and the results if the fetch is complete. Returns `None` if it waits for records or acknowledgements,
    /// another thread is reading for it, or it was already finished.
    pub fn advance<H: ShareFetchHost>(
        &self,
        host: &mut H,
    ) -> Option<(H::Requester, ShareFetchResults<H::Records>)> {
        let mut results = ShareFetchResults::new();
        let mut next = host.with_fetch(ShareFetchCell::start_read);
        loop {
            next = match next {
                ShareFetchAction::Stop => return None,
                ShareFetchAction::Read { has_acknowledged } => {
                    let is_enough = self.read(host, has_acknowledged, &mut results);
                    host.with_fetch(|fetch| fetch.finish_read(is_enough))
                }
                ShareFetchAction::ReleaseUnsent => {
                    self.release_unsent(host, &mut std::mem::take(&mut results));
                    host.with_fetch(ShareFetchCell::start_read)
                }
                ShareFetchAction::Reply(requester, acknowledgement_results) => {
                    for (partition, code) in acknowledgement_results {
                        results.entry(partition).or_default().acknowledge_error = code;
                    }
                    return Some((requester, results));
                }
            };
        }
    }

    /// Removes the acquired records from `results` and releases them, so that other members can acquire them.
    pub fn release_unsent<H: ShareFetchHost>(
        &self,
        host: &mut H,
        results: &mut ShareFetchResults<H::Records>,
    ) {
        for (partition, result) in results.iter_mut().filter(|(_, result)| !result.acquired.is_empty()) {
            result.records = H::Records::default();
            host.release_unsent(*partition, self.holder, std::mem::take(&mut result.acquired));
        }
    }

    /// Reads the partitions, and acquires records if `bytes_min` bytes are available, the deadline has passed,
    /// or the request had acknowledgements. Returns `true` if there is a result to send or no reason to wait.
    /// Otherwise registers the fetch to wait on its partitions, and returns `false`.
    fn read<H: ShareFetchHost>(
        &self,
        host: &mut H,
        has_acknowledged: bool,
        results: &mut ShareFetchResults<H::Records>,
    ) -> bool {
        loop {
            let is_due = has_acknowledged || self.deadline <= host.now();
            let (views, bytes) = self.peek_partitions(host, results);
            if bytes >= self.bytes_min || is_due {
                self.acquire(host, &views, results);
            }
            // The acquisition can be empty if other members acquired the records first.
            if is_due || !results.is_empty() || views.is_empty() {
                return true;
            }
            if views.iter().all(|(_, view)| host.wait(view)) {
                return false;
            }
        }
    }

    /// Returns a view of the available records in each partition, and their total size in bytes. Records an
    /// error in `results` for each partition that cannot be read.
    fn peek_partitions<H: ShareFetchHost>(
        &self,
        host: &mut H,
        results: &mut ShareFetchResults<H::Records>,
    ) -> (Vec<(TopicPartition, H::PartitionView)>, usize) {
        let (mut views, mut total_bytes) = (Vec::with_capacity(self.partitions.len()), 0);
        for partition in &self.partitions {
            // Only the first batch of the reply may exceed the size limit (KIP-74).
            let limit = ReadLimit {
                bytes_max: self.bytes_max.saturating_sub(total_bytes),
                at_least_one_batch: total_bytes == 0,
            };
            match host.peek(*partition, self.limits.records_max, limit) {
                Ok((view, bytes)) => {
                    total_bytes += bytes;
                    views.push((*partition, view));
                }
                Err(error) => results.entry(*partition).or_default().error = error,
            }
        }
        (views, total_bytes)
    }

    fn acquire<H: ShareFetchHost>(
        &self,
        host: &mut H,
        views: &[(TopicPartition, H::PartitionView)],
        results: &mut ShareFetchResults<H::Records>,
    ) {
        let mut limits = self.limits;
        for (partition, view) in views {
            if limits.records_max == 0 {
                break;
            }
            let (acquired, records) = host.acquire(view, self.holder, limits);
            if acquired.is_empty() {
                continue;
            }
            let count = acquired.iter().map(|range| range.last.0 - range.first.0 + 1).sum::<i64>();
            limits.records_max = limits.records_max.saturating_sub(usize::try_from(count).unwrap_or(0));
            results.insert(
                *partition,
                SharePartitionResult { acquired, records, ..SharePartitionResult::default() },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Offset, PartitionIndex};
    use std::time::Duration;

    /// A mock broker with two partitions, whose records are one byte each.
    #[derive(Default)]
    struct MockBroker {
        fetch: ShareFetchCell<()>,
        is_past_deadline: bool,
        available: [usize; 2],
        /// An action that simulates another thread, and runs directly after the next acquisition or wait.
        concurrent_action: Option<fn(&mut Self)>,
    }

    fn topic_partition(index: i32) -> TopicPartition {
        TopicPartition { partition: PartitionIndex(index), ..TopicPartition::default() }
    }

    impl MockBroker {
        fn with_records(available: [usize; 2]) -> Self {
            let mut broker = Self { available, ..Self::default() };
            broker.fetch.start(());
            broker
        }

        /// Advances a fetch that waits for at least three records and acquires at most five. Returns each
        /// partition's number of acquired records and acknowledgement error, or `None` if there is no reply.
        fn advance(&mut self) -> Option<Vec<(usize, ErrorCode)>> {
            let params = ShareFetchParams {
                holder: HolderId(1),
                partitions: vec![topic_partition(0), topic_partition(1)],
                limits: AcquireLimits { records_max: 5, is_strict: true },
                bytes_min: 3,
                bytes_max: 100,
                deadline: Instant::ZERO + Duration::from_secs(1),
            };
            let ((), results) = params.advance(self)?;
            Some(results.values().map(|result| (result.records, result.acknowledge_error)).collect())
        }

        fn run_concurrent_action(&mut self) {
            if let Some(action) = self.concurrent_action.take() {
                action(self);
                assert_eq!(self.advance(), None, "one thread reads at a time");
            }
        }
    }

    impl ShareFetchHost for MockBroker {
        type Requester = ();
        type PartitionView = usize;
        type Records = usize;

        fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<()>) -> T) -> T {
            step(&mut self.fetch)
        }

        fn now(&self) -> Instant {
            Instant::ZERO + Duration::from_secs(self.is_past_deadline.into())
        }

        fn peek(
            &mut self,
            partition: TopicPartition,
            _: usize,
            _: ReadLimit,
        ) -> Result<(usize, usize), ErrorCode> {
            let index = partition.partition.0 as usize;
            Ok((index, self.available[index]))
        }

        fn acquire(
            &mut self,
            index: &usize,
            _: HolderId,
            limits: AcquireLimits,
        ) -> (Vec<AcquiredRange>, usize) {
            let count = self.available[*index].min(limits.records_max);
            self.available[*index] -= count;
            self.run_concurrent_action();
            (vec![AcquiredRange { first: Offset::ZERO, last: Offset::ZERO, deliveries: 1 }; count], count)
        }

        fn wait(&mut self, _: &usize) -> bool {
            self.run_concurrent_action();
            true
        }

        fn release_unsent(&mut self, partition: TopicPartition, _: HolderId, acquired: Vec<AcquiredRange>) {
            self.available[partition.partition.0 as usize] += acquired.len();
        }
    }

    #[test]
    fn records_below_min_bytes_are_not_acquired_until_the_deadline() {
        let mut broker = MockBroker::with_records([2, 0]);
        assert_eq!((broker.advance(), broker.available), (None, [2, 0]));
        broker.is_past_deadline = true;
        assert_eq!(broker.advance(), Some(vec![(2, ErrorCode::None)]));
        assert_eq!(broker.advance(), None, "the fetch replies only once");
    }

    #[test]
    fn fetch_completes_as_soon_as_its_acknowledgements_complete() {
        let mut broker = MockBroker::with_records([9, 0]);
        broker.fetch.expect_acknowledgement();
        assert_eq!(broker.advance(), None);
        broker.available = [1, 0];
        assert!(
            broker.fetch.complete_acknowledgement(topic_partition(0), Err(ErrorCode::InvalidRecordState))
        );
        assert_eq!(broker.advance(), Some(vec![(1, ErrorCode::InvalidRecordState)]));
    }

    #[test]
    fn records_that_arrive_during_a_read_are_acquired_up_to_the_limit() {
        let mut broker = MockBroker::with_records([0, 0]);
        broker.concurrent_action = Some(|broker| broker.available = [4, 4]);
        assert_eq!(broker.advance(), Some(vec![(4, ErrorCode::None), (1, ErrorCode::None)]));
    }

    #[test]
    fn records_are_released_if_the_fetch_is_cancelled_or_superseded_during_acquisition() {
        let (mut cancelled, mut superseded) =
            (MockBroker::with_records([4, 4]), MockBroker::with_records([4, 4]));
        cancelled.concurrent_action = Some(|broker| broker.fetch.cancel());
        superseded.concurrent_action = Some(|broker| broker.fetch.supersede());
        assert_eq!((cancelled.advance(), cancelled.available), (None, [4, 4]));
        assert_eq!((superseded.advance(), superseded.available), (Some(Vec::new()), [4, 4]));
    }
}
