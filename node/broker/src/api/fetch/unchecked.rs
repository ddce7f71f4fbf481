//! A fetch's reply with batches that this process has neither written nor checked yet, as after a restart.
//!
//! Checking them reads them from the disk, so a worker does that and then sends the reply. Other replies never come here.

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

/// How unchecked records were asked for, so that they can be read again if they turn out to be damaged.
#[derive(Debug)]
pub(super) struct Unchecked {
    pub(super) partition: Arc<Partition>,
    pub(super) from: FetchFrom,
    pub(super) limit: ReadLimit,
}

/// A reply that is ready but for its checks.
pub(super) struct Checking {
    pub(super) broker: Access,
    pub(super) responder: Responder,
    pub(super) reply: FetchReply<Records>,
    pub(super) isolation: Isolation,
    pub(super) throttle: Duration,
    /// How many partitions of the reply are checked.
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
            // This read finds the damage again, reports it, and reads around it if the replica goes on.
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
        assert_eq!(outcome, Ok(()), "reads have no bounds, and no batch leaves unchecked");
        response::send(&self.broker, self.responder, self.reply, self.isolation, self.throttle);
    }
}
