//! The leader's cell for one follower's fetch session. It tracks which partitions have updates for the
//! follower, owns the watches that wake the session, and builds the replies.
//!
//! ```text
//!  fetch ──▶ start ─┐                                  ┌─▶ nothing to read: leave a watch on the partition
//!  watch ──▶ fired ─┼─▶ advance ──▶ serve each partition ─▶ enough? ──▶ load batches ──▶ reply
//!  time ────────────┘                                  └─▶ over a quota: throttled, and read later
//! ```
//!
//! The host provides a [`ReplicaSessionHost`], which accesses the partitions, each under its own lock, and
//! loads their batches.

use super::FollowerRead;
use crate::fetch::{FetchBudget, FetchSlot, ReadLimit, SlotWatches, WatchNumber};
use crate::ids::{BrokerId, TopicPartition};
use crate::replica::{
    DirtyPartition, FetchOutcome, FollowerFetch, PartitionFetchReply, PartitionUpdate, ReplicaFetch,
    ReplicaSession, ReplicaSessionConfig, ScanDecision, SessionRejection, SessionScan,
};
use crate::time::Instant;
use highwater_protocol::ErrorCode;

/// A request to read one partition for a follower, made by the leader's fetch session for that follower.
#[derive(Clone, Copy, Debug)]
pub struct SessionPartitionRequest {
    pub partition: TopicPartition,
    /// The follower's identity and fetch position.
    pub fetch: FollowerFetch,
    /// Whether the partition has yet to record this fetch position as the follower's progress.
    pub is_new: bool,
    /// The size limit of the read.
    pub limit: ReadLimit,
    /// The partition's slot in the session, and the number of a watch (a one-time wake-up for new data) to
    /// register if there is nothing to read. `None` if no new watch is needed.
    pub watch: Option<(FetchSlot, WatchNumber)>,
}

/// The result of loading one partition's batches for a reply to a follower.
#[derive(Debug)]
pub enum BatchLoadResult<P> {
    /// The loaded batches, and their size in bytes.
    Ready(P, u32),
    /// A disk read has started. The broker calls [`ReplicaSessionCell::handle_batches_loaded`] when it
    /// completes.
    Pending,
    /// The reply already contains batches from the maximum number of partitions, so these batches must wait for
    /// the next reply.
    ReplyFull,
    /// The batches cannot be read.
    Failed(ErrorCode),
}

/// The interface through which the leader's fetch session for one follower reads the partitions that this
/// broker leads.
pub trait ReplicaSessionHost {
    /// The handle that removes a watch, a one-time wake-up for new data, from a partition.
    type Watch;
    /// The location of batches that are not loaded yet.
    type Batches: Default;
    /// The loaded batches of one partition.
    type Payload;

    /// Called before each scan of the session's partitions for updates. `is_rescan` is set when one `advance`
    /// call scans again. Return `false` to yield to other work, and call [`ReplicaSessionCell::advance`] again
    /// later.
    fn start_scan(&mut self, is_rescan: bool) -> bool;

    /// Returns the time until which the replication quota withholds this partition's records from the follower
    /// (KIP-73), or `None` if it is not throttled. Called before each [`ReplicaSessionHost::serve`].
    fn throttled_until(&mut self, partition: TopicPartition) -> Option<Instant>;

    /// Finds the batches of one partition to send to the follower, without loading them. Returns the
    /// partition's fetch result and the batches' location, which `load` receives later.
    fn serve(&mut self, request: &SessionPartitionRequest) -> FollowerRead<Self::Batches, Self::Watch>;

    /// Loads the batches of one partition for the reply to the follower. `batches` is their location, as
    /// returned by `serve`.
    fn load(
        &mut self,
        slot: FetchSlot,
        result: &PartitionFetchReply,
        batches: Self::Batches,
    ) -> BatchLoadResult<Self::Payload>;

    /// Removes a watch, a one-time wake-up for new data, from its partition.
    fn unwatch(&mut self, watch: Self::Watch);
}

/// A leader's reply to a follower's fetch.
#[derive(Debug)]
pub struct ReplicaSessionReply<P> {
    /// The id of the follower's fetch session to which this reply belongs.
    pub session: u64,
    /// The sequence number of the fetch within its session.
    pub sequence: u64,
    /// The fetch results of the partitions that have updates for the follower.
    pub results: Vec<PartitionFetchReply>,
    /// The batches of each result that has any, in the order of the results.
    pub payload: Vec<P>,
}

/// The leader's fetch session for all partitions that one follower replicates from this broker. `W` is the
/// handle that removes a watch, a one-time wake-up for new data, from a partition.
#[derive(Debug)]
pub struct ReplicaSessionCell<W> {
    follower: BrokerId,
    session: ReplicaSession,
    /// The handles of the watches (one-time wake-ups for new data) that are registered on partitions, by the
    /// partition's slot in the session.
    watches: SlotWatches<FetchSlot, W>,
}

impl<W> ReplicaSessionCell<W> {
    /// Creates the leader's session state for `follower`. The follower's first fetch opens the session.
    pub fn new(follower: BrokerId, config: ReplicaSessionConfig) -> Self {
        Self { follower, session: ReplicaSession::new(config), watches: SlotWatches::default() }
    }

    /// Returns the session's state, which includes the partitions that the follower replicates.
    pub const fn session(&self) -> &ReplicaSession {
        &self.session
    }

    /// Applies new settings to the session.
    pub fn configure(&mut self, config: ReplicaSessionConfig) {
        self.session.configure(config);
    }

    /// Accepts a follower's fetch; see [`ReplicaSession::accept_fetch`]. If the fetch replaces a pending one,
    /// returns that fetch's sequence number, for which the caller must send an empty reply. Call
    /// [`ReplicaSessionCell::advance`] afterwards, which may reply to the new fetch.
    pub fn start_fetch(
        &mut self,
        now: Instant,
        fetch: &ReplicaFetch,
    ) -> Result<Option<u64>, SessionRejection> {
        self.session.accept_fetch(now, fetch)
    }

    /// Releases all throttled partitions, because the replication quota has changed.
    pub fn clear_throttling(&mut self) {
        self.session.unthrottle_all();
    }

    /// Marks the partition in `slot` to be read again, because its watch (a one-time wake-up for new data) has
    /// fired. Does nothing if `number` does not identify the slot's current watch, since the slot may have been
    /// reused.
    pub fn handle_watch_fired(&mut self, slot: FetchSlot, number: WatchNumber) {
        if self.watches.handle_fired(slot, number) {
            self.session.wake(slot);
        }
    }

    /// Marks the partition in `slot` to be read again, because its batches have been read from disk. Removes
    /// the partition's watch for new data; the next read registers a new one if needed.
    pub fn handle_batches_loaded(&mut self, slot: FetchSlot, host: &mut impl ReplicaSessionHost<Watch = W>) {
        self.unwatch(slot, host);
        self.session.wake(slot);
    }

    fn unwatch(&mut self, slot: FetchSlot, host: &mut impl ReplicaSessionHost<Watch = W>) {
        if let Some(watch) = self.watches.take(slot) {
            host.unwatch(watch);
        }
    }

    /// Removes the watches for new data from the partitions that have left the fetch session.
    fn remove_released_watches(&mut self, host: &mut impl ReplicaSessionHost<Watch = W>) {
        for slot in self.session.take_released() {
            self.unwatch(slot, host);
        }
    }

    /// Reads the partitions that have updates, and returns the reply to the follower's waiting fetch if there
    /// is enough to send or its deadline has passed. Returns `None` if the fetch continues to wait, no fetch is
    /// waiting, or `host.start_scan` postpones the read.
    pub fn advance<H: ReplicaSessionHost<Watch = W>>(
        &mut self,
        now: Instant,
        host: &mut H,
    ) -> Option<ReplicaSessionReply<H::Payload>> {
        self.remove_released_watches(host);
        let (session, sequence) = self.session.pending_fetch()?;
        self.session.unthrottle_expired(now);
        let mut is_rescan = false;
        let updates = loop {
            if !host.start_scan(is_rescan) {
                return None;
            }
            let scan = self.scan(host);
            match self.session.finish_scan(now, scan) {
                ScanDecision::Wait => return None,
                ScanDecision::Rescan => is_rescan = true,
                ScanDecision::Reply(updates) => break updates,
            }
        };
        let (results, payload) = self.load_results(host, updates);
        if results.is_empty() && !self.session.is_due(now) {
            return None; // all available batches are still being read from disk
        }
        self.session.complete_fetch();
        self.remove_released_watches(host);
        #[cfg(any(debug_assertions, sim))]
        self.session.assert_invariants();
        Some(ReplicaSessionReply { session, sequence, results, payload })
    }

    /// Finds the new batches and offsets of every partition that may have updates for the follower. Does not
    /// load the batches.
    fn scan<H: ReplicaSessionHost<Watch = W>>(&mut self, host: &mut H) -> SessionScan<H::Batches> {
        let mut scan = SessionScan::default();
        let mut budget = FetchBudget::new(self.session.response_bytes_max(), usize::MAX);
        let (broker, broker_epoch) = (self.follower, self.session.broker_epoch());
        for DirtyPartition { slot, partition, position, is_new } in self.session.take_dirty() {
            let throttled_until = host.throttled_until(partition);
            if throttled_until.is_none() {
                self.session.unthrottle(slot);
            }
            // A throttled partition reports only its offsets. It needs no watch, because it is read again when
            // the throttle ends.
            let limit = match throttled_until {
                None => budget.limit(self.session.partition_bytes_max()),
                Some(_) => ReadLimit { bytes_max: 0, at_least_one_batch: false },
            };
            let needs_watch = throttled_until.is_none() && !self.session.is_armed(slot);
            let number = self.watches.next_number();
            let watch = needs_watch.then_some((slot, number));
            let fetch = FollowerFetch { broker, broker_epoch, position };
            let read = host.serve(&SessionPartitionRequest { partition, fetch, is_new, limit, watch });
            if let Some(watch) = read.watch {
                self.session.arm(slot);
                self.watches.insert(slot, number, watch);
            }
            if let Some(until) = throttled_until {
                self.session.throttle(slot, until);
            }
            if let FetchOutcome::Data { bytes, .. } = read.outcome {
                budget.spend(bytes as usize);
            }
            let result = PartitionFetchReply {
                partition,
                leader_epoch: position.leader_epoch,
                offset: position.offset,
                last_epoch: position.last_epoch,
                outcome: read.outcome,
            };
            let is_size_limited = read.is_size_limited && throttled_until.is_none();
            self.session.record_update(
                &mut scan,
                PartitionUpdate { slot, reply: result, has_more: is_size_limited, batches: read.batches },
            );
        }
        scan
    }

    /// Loads the batches for `updates`, and returns the results that are new to the follower, with their
    /// batches. Partitions whose batches are still being read from disk, or do not fit into the reply, are left
    /// for a later reply.
    fn load_results<H: ReplicaSessionHost<Watch = W>>(
        &mut self,
        host: &mut H,
        updates: Vec<PartitionUpdate<H::Batches>>,
    ) -> (Vec<PartitionFetchReply>, Vec<H::Payload>) {
        let (mut results, mut payload) = (Vec::with_capacity(updates.len()), Vec::new());
        let mut is_full = false;
        for PartitionUpdate { slot, reply: mut result, has_more: is_size_limited, batches: location } in
            updates
        {
            if let FetchOutcome::Data { bytes: 1.., high_watermark, log_start } = result.outcome {
                match host.load(slot, &result, location) {
                    BatchLoadResult::Ready(batches, bytes) => {
                        result.outcome = FetchOutcome::Data { bytes, high_watermark, log_start };
                        payload.push(batches);
                    }
                    BatchLoadResult::Pending => {
                        self.session.arm(slot);
                        continue;
                    }
                    BatchLoadResult::ReplyFull => {
                        is_full = true; // sent with the next reply
                        continue;
                    }
                    BatchLoadResult::Failed(code) => result.outcome = FetchOutcome::rejected(code),
                }
            }
            if self.session.record_reply(slot, &result, is_size_limited) {
                results.push(result);
            }
        }
        if is_full {
            self.session.requeue_unreplied();
        }
        (results, payload)
    }
}
