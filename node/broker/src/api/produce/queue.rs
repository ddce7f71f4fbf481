//! Queues the Produce requests that one connection has read together, so that the batches for one partition are
//! appended under one acquisition of its lock and in one write to its log.
//!
//! The queue is empty whenever the connection's task is suspended, so a request never waits here for the next
//! request.

use super::{OpenProduce, ProduceResponder};
use crate::partition::Partition;
use highwater_core::batch::ValidBatch;
use highwater_core::replica::Acks;
use highwater_core::time::Instant;
use std::sync::Arc;

/// The total size in bytes at which the queued batches are appended immediately, even in the middle of a
/// request. The request size is no bound, because a batch that the broker has recompressed may be far larger
/// than its request.
const BYTES_MAX: usize = 1 << 20;
/// The maximum number of batches appended during one acquisition of a partition's lock.
const STEP_BATCHES_MAX: usize = 256;
/// The maximum capacity, in requests and in batches, that the queue retains after it has been drained.
const RETAINED_CAPACITY_MAX: usize = 8;

/// One connection's Produce requests whose batches have been validated but not yet appended.
#[derive(Debug, Default)]
pub(in crate::api) struct ProduceQueue {
    requests: Vec<QueuedRequest>,
    batches: Vec<QueuedBatch>,
    bytes: usize,
}

#[derive(Debug)]
struct QueuedRequest {
    produce: OpenProduce,
    sender: ProduceResponder,
    deadline: Instant,
}

#[derive(Debug)]
struct QueuedBatch {
    slot: ResultSlot,
    partition: Arc<Partition>,
    batch: ValidBatch,
    acks: Acks,
}

/// Identifies where a batch's result belongs: the index of the request in the queue, and the index of the
/// partition in that request's response.
#[derive(Clone, Copy, Debug)]
struct ResultSlot {
    request: usize,
    index: usize,
}

impl ProduceQueue {
    /// Queues a batch of `produce`, which must be the request that [`ProduceQueue::push_request`] adds next.
    /// `index` is the position of the batch's result in the response. Drains the queue if it has reached
    /// [`BYTES_MAX`] bytes.
    pub(super) fn push_batch(
        &mut self,
        produce: &mut OpenProduce,
        index: usize,
        partition: Arc<Partition>,
        (batch, acks): (ValidBatch, Acks),
    ) {
        let slot = ResultSlot { request: self.requests.len(), index };
        self.bytes += batch.bytes().len();
        self.batches.push(QueuedBatch { slot, partition, batch, acks });
        if self.bytes >= BYTES_MAX {
            self.append_with(Some(produce));
        }
    }

    pub(super) fn push_request(&mut self, produce: OpenProduce, sender: ProduceResponder, deadline: Instant) {
        self.requests.push(QueuedRequest { produce, sender, deadline });
    }

    /// Submits all queued batches to their partitions, and responds to the requests that need not wait.
    pub(in crate::api) fn append(&mut self) {
        self.append_with(None);
    }

    /// Drains the queue like [`Self::append`]. `unfinished` is the request that is still being handled, and so
    /// has queued only some of its batches.
    fn append_with(&mut self, unfinished: Option<&mut OpenProduce>) {
        if !self.requests.is_empty() && self.batches.len() > 1 {
            // The sort is stable, so each partition receives its batches in the order in which they were sent.
            self.batches.sort_by_key(|queued| queued.partition.id());
        }
        submit_batches(self.batches.drain(..), OpenRequests { queued: &mut self.requests, unfinished });
        for QueuedRequest { produce, sender, deadline } in self.requests.drain(..) {
            produce.close(sender, deadline);
        }
        self.bytes = 0;
        self.requests.shrink_to(RETAINED_CAPACITY_MAX);
        self.batches.shrink_to(RETAINED_CAPACITY_MAX);
    }
}

/// The Produce requests that own the batches being appended, for lookup by `ResultSlot`.
struct OpenRequests<'a> {
    queued: &'a mut [QueuedRequest],
    unfinished: Option<&'a mut OpenProduce>,
}

impl OpenRequests<'_> {
    fn request_for(&mut self, slot: ResultSlot) -> &mut OpenProduce {
        match self.queued.get_mut(slot.request) {
            Some(request) => &mut request.produce,
            None => self.unfinished.as_deref_mut().expect("each batch belongs to a request"),
        }
    }
}

/// Submits batches to their partitions and records the results in `requests`. Consecutive batches for the same
/// partition share one acquisition of its lock, up to [`STEP_BATCHES_MAX`] at a time.
fn submit_batches(batches: impl Iterator<Item = QueuedBatch>, mut requests: OpenRequests<'_>) {
    let mut batches = batches.peekable();
    while let Some(QueuedBatch { slot, partition, batch, acks }) = batches.next() {
        let is_same_partition = |next: &QueuedBatch| Arc::ptr_eq(&next.partition, &partition);
        if !batches.peek().is_some_and(is_same_partition) {
            let produce = requests.request_for(slot);
            let result = partition.produce(batch, acks, || produce.waiter(slot.index));
            produce.record_result(slot.index, result);
            continue;
        }
        let (mut slots, mut group) = (vec![slot], vec![(batch, acks)]);
        while group.len() < STEP_BATCHES_MAX
            && let Some(next) = batches.next_if(is_same_partition)
        {
            slots.push(next.slot);
            group.push((next.batch, next.acks));
        }
        let outcomes = partition.produce_batches(group, |position| {
            requests.request_for(slots[position]).waiter(slots[position].index)
        });
        for (slot, result) in slots.into_iter().zip(outcomes) {
            requests.request_for(slot).record_result(slot.index, result);
        }
    }
}
