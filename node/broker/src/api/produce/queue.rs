//! The produce requests that one connection has read together. The batches for one partition reach it in one step, and so its log
//! in one write.
//!
//! The queue is empty whenever the connection's task waits: a request never waits here for the next one.

use super::{Finish, Open};
use crate::partition::Partition;
use highwater_core::batch::ValidBatch;
use highwater_core::replica::Acks;
use highwater_core::time::Instant;
use std::sync::Arc;

/// With so many bytes the queue is appended at once. A batch that the broker has compressed anew may be far longer than its request.
const BYTES_MAX: usize = 1 << 20;
/// The most batches for which a partition's lock is held.
const STEP_BATCHES_MAX: usize = 256;
/// For how many requests and batches an empty queue keeps memory.
const KEPT_MAX: usize = 8;

/// Requests whose batches are checked and not appended yet.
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

/// Where the answer about a batch belongs.
#[derive(Clone, Copy, Debug)]
struct Place {
    request: usize,
    index: usize,
}

impl ProduceQueue {
    /// Adds a batch of `open`, the request that [`ProduceQueue::push_request`] adds next. `index` is the batch's place in its answer.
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

    /// Hands all batches to their partitions, and answers the requests that need not wait.
    pub(in crate::api) fn append(&mut self) {
        self.append_with(None);
    }

    /// `unfinished` is a request of which only some batches are here yet.
    fn append_with(&mut self, unfinished: Option<&mut Open>) {
        if !self.requests.is_empty() && self.batches.len() > 1 {
            // The sort is stable, so each partition gets its batches in the order in which they were sent.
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

/// The requests to which batches belong.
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

/// Gives each partition the batches that follow each other for it, in one step.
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
