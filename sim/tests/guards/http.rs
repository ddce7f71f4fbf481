//! Reuses the sans-IO tests of the HTTP port as proofs of its guards.

#[path = "../../../node/tests/node/http/fencing.rs"]
mod fencing;
#[path = "../../../node/tests/node/http/write/queues.rs"]
mod queues;

pub(crate) use fencing::PROOFS as READ_PROOFS;

use crate::GuardProof;
use highwater_core::guard::Guard::{HttpAbandonedBatchFenced, HttpReplyMatchesAttempt};
use highwater_core::random::SplitMix64;

pub(crate) const WRITE_PROOFS: &[GuardProof] = &[
    (queues::a_late_reply_does_not_acknowledge_a_newer_batch, &[HttpReplyMatchesAttempt]),
    (queues::an_abandoned_batch_is_fenced_by_its_successor, &[HttpAbandonedBatchFenced]),
];

/// `queues` expects this function in its parent module.
fn below(random: &mut SplitMix64, end: usize) -> usize {
    (random.next_u64() % end as u64) as usize
}
