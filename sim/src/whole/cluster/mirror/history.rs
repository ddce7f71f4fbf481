//! The state that the clients and the oracles of a mirror run share.

use super::RECREATED;
use super::copy_oracle::CopyOracle;
use super::features::MirrorFeatures;
use super::group_oracle::GroupOracle;
use crate::whole::client::SimWorld;
use crate::whole::history::MirrorTotals;
use bytes::Bytes;
use highwater_core::security::Acl;
use highwater_core::sorted::{SortedMap, SortedSet};
use parking_lot::{Mutex, MutexGuard};
use std::fmt::Display;
use std::sync::Arc;

/// Identifies the source or the target cluster of a mirror run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClusterSide {
    Source,
    Target,
}

/// The stage of a mirror run. A run passes through the stages in declaration order, and clients poll the stage
/// to decide when to start and stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MigrationStage {
    /// Faults hit both clusters while producers write to the source.
    #[default]
    Faults,
    /// The faults have ended and no producer writes, so that the copy can catch up.
    Settling,
    /// Producers write to the source again, and other producers try to write to the target. From this stage on,
    /// the source loses no record.
    PreparingCutover,
    /// The source's clients exit, and the operator sends `promote` or `failover`.
    CuttingOver,
    /// The `promote` or `failover` command has succeeded.
    CutOver,
    /// The target's clients exit, and the final audit follows.
    Finished,
}

/// A topic name and partition index. Topic names, unlike topic ids, are the same in both clusters.
pub(super) type MirrorPartition = (&'static str, i32);

/// The records that the clients of a mirror run sent, and their acknowledgements, for the oracles to check.
#[derive(Debug, Default)]
pub(super) struct MirrorHistory {
    pub(super) stage: MigrationStage,
    /// Whether the run ends with `failover` instead of `promote`. Set before that command is sent.
    pub(super) is_failover: bool,
    /// The number of records generated so far. Each record's value is its serial number.
    pub(super) record_count: u64,
    /// The values of transactional records whose producer has not tried to commit them. No `read_committed`
    /// consumer may receive these.
    pub(super) uncommitted: SortedSet<Bytes>,
    /// The record values that consumers must receive, by cluster, partition and offset. Each was acknowledged
    /// and, if transactional, committed. Records that compaction, an unclean election or the recreation of a
    /// topic may remove are omitted.
    pub(super) acked: SortedMap<(ClusterSide, MirrorPartition), SortedMap<i64, Bytes>>,
    /// The groups for which the target has acknowledged an offset commit, each with the partition.
    pub(super) moved_groups: SortedSet<(&'static str, MirrorPartition)>,
    /// The groups that had consumed the copy of `RECREATED` when the source deleted that topic. The
    /// `resume --truncate` command that replaces the copy must name them. `None` if every deletion has been
    /// followed by the reply to such a command.
    pub(super) readers_of_deleted_topic: Option<Vec<&'static str>>,
    /// Every ACL that the source's operator has tried to create.
    pub(super) requested_acls: SortedSet<Acl>,
}

impl MirrorHistory {
    /// Records that the source's operator is about to delete `RECREATED`. Keeps the readers of an earlier
    /// deletion, because the next reply to `resume --truncate` may still refer to that one.
    pub(super) fn record_topic_deletion(&mut self) {
        let readers = self.moved_groups.iter().filter(|(_, partition)| partition.0 == RECREATED);
        self.readers_of_deleted_topic.get_or_insert_with(|| readers.map(|(group, _)| *group).collect());
    }
}

/// The state of a mirror run that clients and oracles share: each cluster's simulated environment (`SimWorld`),
/// the mirror's random settings, the history of the clients' requests, and the oracles that compare the copy
/// with its source.
#[derive(Debug)]
pub(crate) struct MigrationContext {
    target: Arc<SimWorld>,
    source: Arc<SimWorld>,
    pub(super) features: MirrorFeatures,
    history: Mutex<MirrorHistory>,
    copy_oracle: Mutex<CopyOracle>,
    group_oracle: Mutex<GroupOracle>,
}

impl MigrationContext {
    pub(super) fn new(target: &Arc<SimWorld>, source: Arc<SimWorld>, features: MirrorFeatures) -> Self {
        Self {
            target: target.clone(),
            source,
            features,
            history: Mutex::default(),
            copy_oracle: Mutex::default(),
            group_oracle: Mutex::default(),
        }
    }

    pub(super) const fn world(&self, side: ClusterSide) -> &Arc<SimWorld> {
        match side {
            ClusterSide::Source => &self.source,
            ClusterSide::Target => &self.target,
        }
    }

    pub(super) fn history(&self) -> MutexGuard<'_, MirrorHistory> {
        self.history.lock()
    }

    pub(super) fn copy_oracle(&self) -> MutexGuard<'_, CopyOracle> {
        self.copy_oracle.lock()
    }

    pub(super) fn group_oracle(&self) -> MutexGuard<'_, GroupOracle> {
        self.group_oracle.lock()
    }

    pub(super) fn enter_stage(&self, stage: MigrationStage) {
        self.target.record_key_event(format_args!("stage {stage:?}"));
        self.history().stage = stage;
    }

    pub(super) fn is_before(&self, stage: MigrationStage) -> bool {
        self.history().stage < stage
    }

    /// Reports a violation of `oracle` in the target's history, which holds the violation and the totals for
    /// both clusters.
    pub(super) fn report_violation(&self, oracle: &'static str, description: impl Display) {
        self.target.history().report_violation(oracle, description);
    }

    pub(super) fn record_verdict(&self, oracle: &'static str, verdict: Result<(), String>) {
        self.target.history().record_verdict(oracle, verdict);
    }

    pub(super) fn update_totals(&self, update_totals: impl FnOnce(&mut MirrorTotals)) {
        update_totals(&mut self.target.history().totals.mirror);
    }

    /// Copies a violation of the source into the target's history, and stops the source if the target is
    /// stopping. A violation in either cluster thus ends the run of both.
    pub(super) fn propagate_violations(&self) {
        if let Some(violation) = &self.source.history().violation {
            self.report_violation(violation.oracle, format_args!("at the source: {}", violation.description));
        }
        if self.target.is_stopping() {
            self.source.request_stop();
        }
    }
}
