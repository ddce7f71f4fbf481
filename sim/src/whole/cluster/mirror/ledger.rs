//! The state that the clients and the oracles of a mirror run share.

use super::watch::Watch;
use crate::shared::rng::Rng;
use crate::whole::client::World;
use crate::whole::history::{MirrorTotals, Register};
use bytes::Bytes;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::sync::{Mutex, MutexGuard};
use std::fmt::Display;
use std::sync::Arc;

/// Identifies the source or the target cluster of a mirror run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Source,
    Ours,
}

/// The stage of a mirror run. A run passes through the stages in declaration order, and clients poll the stage
/// to decide when to start and stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Faults hit both clusters while producers write to the source.
    #[default]
    Faults,
    /// The faults have ended and no producer writes, so that the copy can catch up.
    Settling,
    /// Producers write to the source again, and other producers try to write to the target. From this stage on,
    /// the source loses no record.
    Moving,
    /// The source's clients exit, and the operator sends `promote` or `failover`.
    Closing,
    /// The `promote` or `failover` command has succeeded.
    Moved,
    /// The target's clients exit, and the final audit follows.
    Over,
}

/// A topic name and partition index. Topic names, unlike topic ids, are the same in both clusters.
pub(super) type Place = (&'static str, i32);

/// The records and offset commits that the clients of a mirror run sent, and their acknowledgements, for the
/// oracles to check.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) stage: Stage,
    /// Whether the run ends with `failover` instead of `promote`. Set before that command is sent.
    pub(super) fails_over: bool,
    /// The number of records generated so far. Each record's value is its serial number.
    pub(super) records: u64,
    /// The values of transactional records whose producer has not tried to commit them. No `read_committed`
    /// consumer may receive these.
    pub(super) uncommitted: SortedSet<Bytes>,
    /// The record values that consumers must receive, by cluster, partition and offset. Each was acknowledged
    /// and, if transactional, committed.
    pub(super) acked: SortedMap<(Side, Place), SortedMap<i64, Bytes>>,
    /// The offset commits for the `ORDERS` topic, by cluster, group and partition.
    pub(super) commits: SortedMap<(Side, &'static str, i32), Register>,
}

/// The state of a mirror run that clients and oracles share: the world of each cluster, the random settings,
/// the history and the copy oracle.
#[derive(Debug)]
pub(crate) struct Migration {
    ours: Arc<World>,
    source: Arc<World>,
    /// Whether the mirror was created with `--keep-longer`, so that the target retains records that the source
    /// has deleted.
    pub(super) keeps_longer: bool,
    /// `delete.retention.ms` of the compacted topic.
    pub(super) tombstone_ms: u64,
    ledger: Mutex<Ledger>,
    watch: Mutex<Watch>,
}

impl Migration {
    /// A `delete.retention.ms` short enough for tombstones to expire within a run.
    pub(super) const SHORT_TOMBSTONE_MS: u64 = 3000;

    pub(super) fn draw(ours: &Arc<World>, source: Arc<World>, rng: &mut Rng) -> Self {
        let keeps_longer = rng.happens(250);
        let tombstone_ms = *rng.pick(&[Self::SHORT_TOMBSTONE_MS, 3_600_000]);
        ours.note(format_args!("keep-longer {keeps_longer}, tombstones are retained for {tombstone_ms} ms"));
        let (ledger, watch) = (Mutex::default(), Mutex::default());
        Self { ours: ours.clone(), source, keeps_longer, tombstone_ms, ledger, watch }
    }

    pub(super) const fn world(&self, side: Side) -> &Arc<World> {
        match side {
            Side::Source => &self.source,
            Side::Ours => &self.ours,
        }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    pub(super) fn watch(&self) -> MutexGuard<'_, Watch> {
        self.watch.lock()
    }

    pub(super) fn enter(&self, stage: Stage) {
        self.ours.note(format_args!("stage {stage:?}"));
        self.ledger().stage = stage;
    }

    pub(super) fn is_before(&self, stage: Stage) -> bool {
        self.ledger().stage < stage
    }

    /// Reports a violation of `oracle` in the target's history, which holds the violation and the totals for
    /// both clusters.
    pub(super) fn complain(&self, oracle: &'static str, what: impl Display) {
        self.ours.history().complain(oracle, what);
    }

    pub(super) fn judge(&self, oracle: &'static str, verdict: Result<(), String>) {
        self.ours.history().judge(oracle, verdict);
    }

    pub(super) fn count(&self, count: impl FnOnce(&mut MirrorTotals)) {
        count(&mut self.ours.history().totals.mirror);
    }

    /// Copies a violation of the source into the target's history, and stops the source if the target is
    /// stopping. A violation in either cluster thus ends the run of both.
    pub(super) fn share_complaints(&self) {
        if let Some(complaint) = &self.source.history().complaint {
            self.complain(complaint.oracle, format_args!("at the source: {}", complaint.what));
        }
        if self.ours.is_stopping() {
            self.source.stop();
        }
    }
}
