//! The `[mirror]` table of a scenario file, which makes the choices of a run with two clusters of full nodes.

use serde::{Deserialize, Serialize};

/// The choices that a mirror scenario makes. The seed makes those that the file omits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MirrorScenario {
    /// The procedures that the run performs in place of the migration. The other fields describe the migration.
    pub procedures: Vec<MirrorProcedure>,
    pub cutover: Option<MirrorCutover>,
    /// The clusters that enforce ACLs. If the field is set, the mirror copies ACLs and quotas.
    pub authorizers: Option<MirrorAuthorizers>,
    /// Whether the source certainly deletes and recreates a topic that groups read.
    pub must_recreate_topic: bool,
}

/// The command with which a migration makes the target's topics writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorCutover {
    /// `promote`, after the source's producers have stopped.
    Promote,
    /// `promote --fence`, while the source's producers keep writing. The source gets an authorizer.
    PromoteWithFence,
    Failover,
}

/// The clusters of a mirror run that have an authorizer. Each variant includes the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorAuthorizers {
    None,
    Source,
    Both,
}

/// A sequence of an operator's commands and of changes in both clusters, whose results a model predicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorProcedure {
    /// ACLs change in both clusters, before and after consumers and producers move.
    Acls,
    /// `promote --fence` is refused, abandoned and completed.
    Fence,
    /// Quotas and group settings change at random in both clusters.
    Quotas,
    /// Topic settings and broker defaults change in both clusters.
    Settings,
    /// The operator sends invalid commands, previews a mirror, and pauses one.
    Commands,
    /// Patterns select topics, and several mirrors compete for them.
    Selection,
    /// The source deletes records that the mirror has not copied, and then recreates and deletes the topic.
    LostRecords,
    /// The mirror lags, while the source compacts and deletes records.
    Lag,
    /// Consumer groups try the target, return to the source, and are attached again.
    Groups,
    /// The start offsets of share groups change, and members join in either cluster.
    ShareGroups,
    /// The operator previews each command with `--dry-run`.
    DryRuns,
    /// The operator deletes copies that groups have consumed, and copies the topics again.
    Rollback,
    /// The offsets from deleted copies become unsafe to restore, or cannot be saved.
    LostOffsets,
    /// A moved group's coordinator is offline while the copy is deleted, and so retains the group's old offsets.
    OfflineCoordinator,
    /// The source revokes grants while successive mirrors copy it.
    StagedAcls,
    /// Groups commit in both clusters, in a topic that a deleted mirror has promoted.
    StagedOffsets,
    /// More than a week passes without a commit. The target's clocks stay ahead, so this procedure runs last.
    IdleOffsets,
}

impl MirrorProcedure {
    /// The procedures from which a seed draws. Only scenarios run the others, because an addition would change the
    /// run of each recorded seed.
    pub const IN_SEED_SWEEP: [Self; 11] = [
        Self::Acls,
        Self::Fence,
        Self::Quotas,
        Self::Settings,
        Self::Commands,
        Self::Selection,
        Self::LostRecords,
        Self::Lag,
        Self::Groups,
        Self::ShareGroups,
        Self::IdleOffsets,
    ];

    /// Whether both clusters must enforce ACLs.
    pub const fn needs_authorizers(self) -> bool {
        matches!(
            self,
            Self::Acls
                | Self::Fence
                | Self::DryRuns
                | Self::LostOffsets
                | Self::OfflineCoordinator
                | Self::StagedAcls
        )
    }
}
