//! Prepares the fetched batches that need the disk: loads those that are not in the page cache, and verifies
//! those that this process has neither written nor checked yet, for example after a restart.
//!
//! A worker does this and then sends the response. All other responses bypass this module.

use super::response::{self, FetchedBatches};
use crate::api::Responder;
use crate::api::authorization::BrokerAccess;
use crate::partition::Partition;
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedTask};
use crate::storage::log::{FileRegion, LogError};
use highwater_core::cell::ClientFetchReply;
use highwater_core::fetch::ReadLimit;
use highwater_core::replica::{ConsumerFetchParams, Isolation};
use std::sync::Arc;
use std::time::Duration;

/// The parameters of a read whose batches a worker must load or verify, kept so that the read can
/// be repeated if the batches are damaged.
#[derive(Debug)]
pub(super) struct UncheckedRead {
    pub(super) partition: Arc<Partition>,
    pub(super) from: ConsumerFetchParams,
    pub(super) limit: ReadLimit,
    /// Whether the batches were in the page cache when the read was planned.
    pub(super) is_cached: bool,
}

/// A worker job that loads and verifies a completed fetch's batches, one partition per step,
/// and then sends the response.
pub(super) struct FetchCheckJob {
    pub(super) broker: BrokerAccess,
    pub(super) responder: Responder,
    pub(super) reply: ClientFetchReply<FetchedBatches>,
    pub(super) isolation: Isolation,
    pub(super) throttle: Duration,
    /// The number of partitions in the fetch's reply that the integrity check has processed so far.
    pub(super) checked: usize,
}

impl UncheckedRead {
    fn load_and_check(&self, region: &FileRegion) -> Result<(), LogError> {
        if !self.is_cached {
            // If loading fails, the check or the connection reads the region, and reports the error.
            let _ = region.load();
        }
        region.check()
    }
}

impl TimeSlicedTask for FetchCheckJob {
    fn step(&mut self) -> bool {
        let Some((_, outcome)) = self.reply.results.get_mut(self.checked) else { return false };
        self.checked += 1;
        if let Ok(read) = outcome
            && let Some(unchecked) = read.records.unchecked.take()
            && read.records.regions.iter().try_for_each(|region| unchecked.load_and_check(region)).is_err()
        {
            // The repeated read detects the damage again and reports it. If the replica stays online, the read
            // skips the damaged range.
            let UncheckedRead { partition, from, limit, .. } = *unchecked;
            let fetched = partition.fetch(from, limit.bytes_max, limit.at_least_one_batch);
            *outcome = fetched.map(|fetched| response::partition_read(&partition, fetched, None));
        }
        true
    }

    fn is_awaited(&self) -> bool {
        !self.responder.is_closed()
    }

    fn finish(self, outcome: Result<(), TaskAborted>) {
        assert_eq!(outcome, Ok(()), "read jobs have no limits, and no batch may be sent unchecked");
        response::send(&self.broker, self.responder, self.reply, self.isolation, self.throttle);
    }
}
