//! The optional features of a mirror run, which the seed draws unless a scenario file sets them.

use super::history::ClusterSide;
use crate::shared::rng::Rng;
use crate::shared::scenario::{MirrorAuthorizers, MirrorCutover, MirrorProcedure, MirrorScenario};
use crate::whole::workload::acl_clients;
use highwater_core::config::ConfigMap;

/// A `delete.retention.ms` short enough for tombstones to expire within a run.
pub(super) const SHORT_TOMBSTONE_RETENTION_MS: u64 = 3000;

/// A session timeout for consumer groups that the source allows and the target does not.
pub(super) const SOURCE_SESSION_TIMEOUT_MAX: &str = "120000";

#[derive(Debug)]
pub(super) struct MirrorFeatures {
    /// Whether the run migrates a workload under faults, before its procedures.
    pub(super) has_migration: bool,
    pub(super) procedures: Vec<MirrorProcedure>,
    pub(super) cutover: MirrorCutover,
    authorizers: MirrorAuthorizers,
    /// Whether the migration copies ACLs and quotas.
    pub(super) should_copy_rules: bool,
    pub(super) must_recreate_topic: bool,
    /// Whether the mirror was created with `--keep-longer`, so that the target retains records that the source
    /// has deleted.
    pub(super) is_keep_longer: bool,
    /// `delete.retention.ms` of the compacted topic.
    pub(super) tombstone_retention_ms: u64,
    /// The interval at which the mirror copies group offsets.
    pub(super) interval_ms: u32,
}

impl MirrorFeatures {
    /// Whether the copy of `topic` may keep its records, and leave a gap, when the source deletes uncopied ones. Groups
    /// consume only `ORDERS` and `RECREATED`.
    pub(super) fn may_leave_gap(&self, topic: &str) -> bool {
        self.is_keep_longer || [super::ORDERS, super::RECREATED].contains(&topic)
    }

    /// Draws the features that `scenario` does not set. Without a scenario, a run has the migration and one
    /// procedure.
    pub(super) fn draw(rng: &mut Rng, scenario: Option<&MirrorScenario>) -> Self {
        use MirrorCutover::{Failover, Promote, PromoteWithFence};

        let drawn = MirrorScenario {
            procedures: vec![*rng.pick(&MirrorProcedure::IN_SEED_SWEEP)],
            ..Default::default()
        };
        let choices = scenario.unwrap_or(&drawn);
        let mut procedures = choices.procedures.clone();
        procedures.sort();
        procedures.dedup();

        let cutover =
            choices.cutover.unwrap_or(*rng.pick(&[Promote, Promote, PromoteWithFence, Failover, Failover]));
        let all_authorizers = [MirrorAuthorizers::None, MirrorAuthorizers::Source, MirrorAuthorizers::Both];
        let mut authorizers = choices.authorizers.unwrap_or(*rng.pick(&all_authorizers));
        if procedures.iter().any(|it| it.needs_authorizers()) {
            authorizers = MirrorAuthorizers::Both;
        } else if cutover == PromoteWithFence {
            authorizers = authorizers.max(MirrorAuthorizers::Source);
        }

        let tombstone_retention_ms = *rng.pick(&[SHORT_TOMBSTONE_RETENTION_MS, 3_600_000]);
        // Ten intervals must not exceed the tombstone retention. The long interval exceeds the second for which
        // `promote` waits, so the command itself must copy the last offsets.
        let allows_long_interval = tombstone_retention_ms != SHORT_TOMBSTONE_RETENTION_MS;
        Self {
            has_migration: scenario.is_none() || procedures.is_empty(),
            procedures,
            cutover,
            authorizers,
            should_copy_rules: choices.authorizers.is_some() || rng.happens(700),
            must_recreate_topic: choices.must_recreate_topic,
            is_keep_longer: rng.happens(250),
            tombstone_retention_ms,
            interval_ms: if allows_long_interval && rng.happens(500) { 3000 } else { 300 },
        }
    }

    pub(super) fn has_authorizer(&self, side: ClusterSide) -> bool {
        match side {
            ClusterSide::Source => self.authorizers >= MirrorAuthorizers::Source,
            ClusterSide::Target => self.authorizers == MirrorAuthorizers::Both,
        }
    }

    /// Returns the settings that the nodes of one cluster need for these features.
    pub(super) fn node_settings(&self, side: ClusterSide) -> ConfigMap {
        let mut settings = vec![("share.coordinator.state.topic.num.partitions", "1")];
        if side == ClusterSide::Source {
            settings.push(("group.consumer.max.session.timeout.ms", SOURCE_SESSION_TIMEOUT_MAX));
        }
        if self.procedures.contains(&MirrorProcedure::LostOffsets) {
            // The procedure takes one coordinator offline while another remains available.
            settings.push(("offsets.topic.num.partitions", "2"));
        }
        if self.has_authorizer(side) {
            settings.extend(acl_clients::CONFIG);
            // A session that expires would lose responses, which the procedures rule out.
            settings.push(("connections.max.reauth.ms", "0"));
        }
        settings.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }
}
