//! What the clients and the oracles of a run with a mirror share.

use super::watch::Watch;
use crate::shared::rng::Rng;
use crate::whole::client::World;
use crate::whole::history::{MirrorTotals, Register};
use bytes::Bytes;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::sync::{Mutex, MutexGuard};
use std::fmt::Display;
use std::sync::Arc;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Source,
    Ours,
}

/// How far a run is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    #[default]
    Faults,
    /// Nobody writes, and the copy catches up.
    Settling,
    /// Producers write at the source again, and others try here. From now on the source loses no record.
    Moving,
    /// The source's clients end, and the operator sends `promote` or `failover`.
    Closing,
    /// The command has succeeded.
    Moved,
    /// Our clients end.
    Over,
}

/// A partition by its topic's name, which is the same in both clusters.
pub(super) type Place = (&'static str, i32);

/// What clients were told.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) stage: Stage,
    /// Whether the run ends with `failover`. Set before that command is sent.
    pub(super) fails_over: bool,
    /// How many records were made. Each has its number as its value.
    pub(super) records: u64,
    /// The records of transactions that nobody has tried to commit.
    pub(super) uncommitted: SortedSet<Bytes>,
    /// The records that readers must get, by offset: acknowledged, and committed if they are of a transaction.
    pub(super) acked: SortedMap<(Side, Place), SortedMap<i64, Bytes>>,
    /// What each group has committed in each partition of the orders.
    pub(super) commits: SortedMap<(Side, &'static str, i32), Register>,
}

/// The state of a run beside its two clusters.
#[derive(Debug)]
pub(crate) struct Migration {
    ours: Arc<World>,
    source: Arc<World>,
    /// Whether the mirror has `--keep-longer`.
    pub(super) keeps_longer: bool,
    /// `delete.retention.ms` of the compacted topic.
    pub(super) tombstone_ms: u64,
    ledger: Mutex<Ledger>,
    watch: Mutex<Watch>,
}

impl Migration {
    /// Tombstones go within a run.
    pub(super) const SHORT_TOMBSTONE_MS: u64 = 3000;

    pub(super) fn draw(ours: &Arc<World>, source: Arc<World>, rng: &mut Rng) -> Self {
        let keeps_longer = rng.happens(250);
        let tombstone_ms = *rng.pick(&[Self::SHORT_TOMBSTONE_MS, 3_600_000]);
        ours.note(format_args!("keeps longer {keeps_longer}, tombstones stay for {tombstone_ms} ms"));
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

    /// Our history has the complaints and the totals of the whole run.
    pub(super) fn complain(&self, oracle: &'static str, what: impl Display) {
        self.ours.history().complain(oracle, what);
    }

    pub(super) fn judge(&self, oracle: &'static str, verdict: Result<(), String>) {
        self.ours.history().judge(oracle, verdict);
    }

    pub(super) fn count(&self, count: impl FnOnce(&mut MirrorTotals)) {
        count(&mut self.ours.history().totals.mirror);
    }

    /// A complaint about either cluster ends the run of both.
    pub(super) fn share_complaints(&self) {
        if let Some(complaint) = &self.source.history().complaint {
            self.complain(complaint.oracle, format_args!("at the source: {}", complaint.what));
        }
        if self.ours.is_stopping() {
            self.source.stop();
        }
    }
}
