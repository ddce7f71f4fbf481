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

/// For how many requests and batches an empty queue keeps memory.
const KEPT_MAX: usize = 8;

/// Requests whose batches are checked and not appended yet.
#[derive(Debug, Default)]
pub(in crate::api) struct ProduceQueue {
    requests: Vec<QueuedRequest>,
    batches: Vec<QueuedBatch>,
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
    /// Adds a batch of the request that [`ProduceQueue::push_request`] adds next. `index` is its place in that request's answer.
    pub(super) fn push_batch(
        &mut self,
        index: usize,
        partition: Arc<Partition>,
        batch: ValidBatch,
        acks: Acks,
    ) {
        let place = Place { request: self.requests.len(), index };
        self.batches.push(QueuedBatch { place, partition, batch, acks });
    }

    pub(super) fn push_request(&mut self, open: Open, finish: Finish, deadline: Instant) {
        self.requests.push(QueuedRequest { open, finish, deadline });
    }

    /// Hands all batches to their partitions, and answers the requests that need not wait.
    pub(in crate::api) fn append(&mut self) {
        let Self { requests, batches } = self;
        if requests.len() > 1 {
            // The sort is stable, so each partition gets its batches in the order in which they were sent.
            batches.sort_by_key(|queued| queued.partition.id());
        }
        let mut queued = batches.drain(..).peekable();
        while let Some(QueuedBatch { place, partition, batch, acks }) = queued.next() {
            let is_for_same = |next: &QueuedBatch| Arc::ptr_eq(&next.partition, &partition);
            if !queued.peek().is_some_and(is_for_same) {
                let open = &mut requests[place.request].open;
                let done = partition.produce(batch, acks, || open.waiter(place.index));
                open.take(place.index, done);
                continue;
            }
            let (mut places, mut together) = (vec![place], vec![(batch, acks)]);
            while let Some(next) = queued.next_if(is_for_same) {
                places.push(next.place);
                together.push((next.batch, next.acks));
            }
            let waiter = |at: usize| requests[places[at].request].open.waiter(places[at].index);
            let outcomes = partition.produce_together(together, waiter);
            for (place, done) in places.into_iter().zip(outcomes) {
                requests[place.request].open.take(place.index, done);
            }
        }
        drop(queued);
        for QueuedRequest { open, finish, deadline } in requests.drain(..) {
            open.close(finish, deadline);
        }
        requests.shrink_to(KEPT_MAX);
        batches.shrink_to(KEPT_MAX);
    }
}
