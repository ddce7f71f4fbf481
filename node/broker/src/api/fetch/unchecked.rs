//! Verifies fetched batches that this process has neither written nor checked yet, for example after a restart.
//!
//! The check reads the batches from disk, so a worker performs it and then sends the response. Responses
//! without unchecked batches bypass this module.

use super::response::{self, Records};
use crate::api::Responder;
use crate::api::authorization::Access;
use crate::partition::Partition;
use crate::runtime::turns::{Steps, Unfinished};
use crate::storage::log::FileRegion;
use highwater_core::cell::FetchReply;
use highwater_core::fetch::ReadLimit;
use highwater_core::replica::{FetchFrom, Isolation};
use std::sync::Arc;
use std::time::Duration;

/// The parameters of a read that returned unchecked batches, kept so that the read can be repeated if the
/// batches are damaged.
#[derive(Debug)]
pub(super) struct Unchecked {
    pub(super) partition: Arc<Partition>,
    pub(super) from: FetchFrom,
    pub(super) limit: ReadLimit,
}

/// A worker job that verifies the unchecked batches of a completed fetch, one partition per step, and then
/// sends the response.
pub(super) struct Checking {
    pub(super) broker: Access,
    pub(super) responder: Responder,
    pub(super) reply: FetchReply<Records>,
    pub(super) isolation: Isolation,
    pub(super) throttle: Duration,
    /// The number of the reply's partitions that have been processed so far.
    pub(super) checked: usize,
}

impl Steps for Checking {
    fn step(&mut self) -> bool {
        let Some((_, outcome)) = self.reply.answers.get_mut(self.checked) else { return false };
        self.checked += 1;
        if let Ok(read) = outcome
            && let Some(unchecked) = read.records.unchecked.take()
            && read.records.regions.iter().try_for_each(FileRegion::check).is_err()
        {
            // The repeated read detects the damage again and reports it. If the replica stays online, the read
            // skips the damaged range.
            let Unchecked { partition, from, limit } = *unchecked;
            let fetched = partition.fetch(from, limit.bytes_max, limit.at_least_one_batch);
            *outcome = fetched.map(|fetched| response::partition_read(&partition, fetched, None));
        }
        true
    }

    fn is_awaited(&self) -> bool {
        !self.responder.is_closed()
    }

    fn finish(self, outcome: Result<(), Unfinished>) {
        assert_eq!(outcome, Ok(()), "read jobs have no limits, and no batch may be sent unchecked");
        response::send(&self.broker, self.responder, self.reply, self.isolation, self.throttle);
    }
}
