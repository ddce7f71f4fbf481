//! The endings of a run in which an operator recovers a cluster.

use serde::{Deserialize, Serialize};

/// A loss of the cluster's own state with which a cluster run can end, and from which an operator recovers it.
/// With fewer than three nodes, every kind runs as `DamagedSurvivor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecoveryKind {
    /// A majority of the voters lose their disks, and an operator runs `recover-quorum` on a survivor that has
    /// all metadata.
    LostQuorum,
    /// The survivor has missed the last metadata changes and records.
    LaggingSurvivor,
    /// The survivor's metadata are damaged or missing.
    DamagedSurvivor,
    /// A power loss interrupts `recover-quorum`, and the operator repeats the command.
    InterruptedRecovery,
    /// A majority of the old voters return, and learn of the recovery but cannot fetch the new metadata.
    SupersededVoters,
    /// A majority of the old voters keep running behind a network partition, which ends after the recovery.
    SecondCluster,
    /// The operator recovers the quorum on two survivors.
    RivalRecoveries,
    /// The operator runs `recover-quorum` although the quorum is not lost.
    RefusedRecovery,
    /// The only dedicated controller loses its disk, and the operator recovers the quorum from a broker.
    LostController,
    /// A cluster grows from one node and chooses its voters. One of them then dies, or an operator removes it.
    GrowingQuorum,
    /// An operator decommissions the only voter among several dedicated controllers.
    DecommissionedController,
    /// Partitions of all four coordinators' topics lose their only replica.
    LostInternalTopics,
    /// A voter that names no other node returns with an empty disk.
    WipedFounder,
    /// An operator builds a cluster node by node, and gets the start options wrong along the way.
    MisconfiguredStarts,
    /// The only dedicated controller returns with an empty disk under the same cluster id.
    WipedController,
    /// The only dedicated controller returns to an earlier snapshot of its disk.
    RolledBackController,
    /// Rolled-back voters form a quorum with lagging ones, while the only voter with all metadata is down.
    RolledBackVoters,
    /// The same, but the lagging voters' metadata prove the rollback, so they wait for the last voter.
    RecognisedRollback,
    /// An operator removes a broker's metadata, to make it follow a controller that was rolled back.
    ForcedFollower,
    /// All nodes lose their metadata, and the operator adopts the brokers' logs.
    AdoptedLogs,
    /// The operator recovers the quorum from a broker although another broker runs with newer metadata.
    StaleRecovery,
    /// A replica is moved away while its broker is down, and turns out to be the last copy.
    FormerReplica,
    /// A node or a rack fails, after the operator has queried what that would stop.
    LostFailureDomain,
    /// An operator rebalances the replicas, changes their number, and decommissions a node.
    RebalancedReplicas,
}

impl RecoveryKind {
    /// The endings from which a run draws one.
    pub const DRAWN: &[Self] = &[
        Self::LostQuorum,
        Self::LaggingSurvivor,
        Self::DamagedSurvivor,
        Self::RecognisedRollback,
        Self::InterruptedRecovery,
        Self::SupersededVoters,
        Self::SecondCluster,
        Self::RivalRecoveries,
        Self::RefusedRecovery,
        Self::LostController,
        Self::StaleRecovery,
        Self::GrowingQuorum,
        Self::DecommissionedController,
        Self::WipedController,
        Self::RolledBackController,
        Self::RolledBackVoters,
        Self::ForcedFollower,
        Self::AdoptedLogs,
        Self::LostInternalTopics,
        Self::WipedFounder,
        Self::MisconfiguredStarts,
        Self::FormerReplica,
        Self::LostFailureDomain,
        Self::RebalancedReplicas,
    ];
}
