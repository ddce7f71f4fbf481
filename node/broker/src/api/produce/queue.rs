//! Queues the Produce requests that one connection has read together, so that all batches for one partition
//! reach the partition in one step and its log in one write.
//!
//! The queue is empty whenever the connection's task is suspended, so a request never waits here for the next
//! request.

use super::{Finish, Open};
use crate::partition::Partition;
use highwater_core::batch::ValidBatch;
use highwater_core::replica::Acks;
use highwater_core::time::Instant;
use std::sync::Arc;

/// The number of queued batch bytes at which the queue is appended immediately. A batch that the broker has
/// recompressed may be far larger than its request.
const BYTES_MAX: usize = 1 << 20;
/// The maximum number of batches appended during one acquisition of a partition's lock.
const STEP_BATCHES_MAX: usize = 256;
/// The maximum capacity, in requests and in batches, that the queue retains after it has been drained.
const KEPT_MAX: usize = 8;

/// One connection's Produce requests whose batches have been validated but not yet appended.
#[derive(Debug, Default)]
pub(in crate::api) struct ProduceQueue {
    requests: Vec<QueuedRequest>,
    batches: Vec<QueuedBatch>,
    bytes: usize,
}

#[derive(Debug)]
struct QueuedRequest {
    open: Open,
    finish: Finish,
    deadline: Instant,
}

#[derive(Debug)]
struct QueuedBatch {
    place: Place,
    partition: Arc<Partition>,
    batch: ValidBatch,
    acks: Acks,
}

/// Identifies where a batch's result belongs: the index of the request in the queue, and the index of the
/// partition in that request's response.
#[derive(Clone, Copy, Debug)]
struct Place {
    request: usize,
    index: usize,
}

impl ProduceQueue {
    /// Queues a batch of `produce`, which must be the request that [`ProduceQueue::push_request`] adds next.
    /// `index` is the position of the batch's result in the response.
    pub(super) fn push_batch(
        &mut self,
        open: &mut Open,
        index: usize,
        partition: Arc<Partition>,
        (batch, acks): (ValidBatch, Acks),
    ) {
        let place = Place { request: self.requests.len(), index };
        self.bytes += batch.bytes().len();
        self.batches.push(QueuedBatch { place, partition, batch, acks });
        if self.bytes >= BYTES_MAX {
            self.append_with(Some(open));
        }
    }

    pub(super) fn push_request(&mut self, open: Open, finish: Finish, deadline: Instant) {
        self.requests.push(QueuedRequest { open, finish, deadline });
    }

    /// Submits all queued batches to their partitions, and responds to the requests that need not wait.
    pub(in crate::api) fn append(&mut self) {
        self.append_with(None);
    }

    /// Drains the queue like [`Self::append`]. `unfinished` is the request that is still being handled, and so
    /// has queued only some of its batches.
    fn append_with(&mut self, unfinished: Option<&mut Open>) {
        if !self.requests.is_empty() && self.batches.len() > 1 {
            // The sort is stable, so each partition receives its batches in the order in which they were sent.
            self.batches.sort_by_key(|queued| queued.partition.id());
        }
        hand_over(self.batches.drain(..), Requests { queued: &mut self.requests, unfinished });
        for QueuedRequest { open, finish, deadline } in self.requests.drain(..) {
            open.close(finish, deadline);
        }
        self.bytes = 0;
        self.requests.shrink_to(KEPT_MAX);
        self.batches.shrink_to(KEPT_MAX);
    }
}

/// The Produce requests that own the batches being appended, for lookup by `ResultSlot`.
struct Requests<'a> {
    queued: &'a mut [QueuedRequest],
    unfinished: Option<&'a mut Open>,
}

impl Requests<'_> {
    fn at(&mut self, place: Place) -> &mut Open {
        match self.queued.get_mut(place.request) {
            Some(request) => &mut request.open,
            None => self.unfinished.as_deref_mut().expect("each batch belongs to a request"),
        }
    }
}

/// Submits each run of consecutive batches for the same partition in one step, of at most [`STEP_BATCHES_MAX`]
/// batches.
fn hand_over(batches: impl Iterator<Item = QueuedBatch>, mut requests: Requests<'_>) {
    let mut batches = batches.peekable();
    while let Some(QueuedBatch { place, partition, batch, acks }) = batches.next() {
        let is_for_same = |next: &QueuedBatch| Arc::ptr_eq(&next.partition, &partition);
        if !batches.peek().is_some_and(is_for_same) {
            let open = requests.at(place);
            let done = partition.produce(batch, acks, || open.waiter(place.index));
            open.take(place.index, done);
            continue;
        }
        let (mut places, mut together) = (vec![place], vec![(batch, acks)]);
        while together.len() < STEP_BATCHES_MAX
            && let Some(next) = batches.next_if(is_for_same)
        {
            places.push(next.place);
            together.push((next.batch, next.acks));
        }
        let outcomes =
            partition.produce_together(together, |at| requests.at(places[at]).waiter(places[at].index));
        for (place, done) in places.into_iter().zip(outcomes) {
            requests.at(place).take(place.index, done);
        }
    }
}
