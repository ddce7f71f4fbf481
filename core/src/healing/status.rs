//! The state of healing, as the command, the web UI and the metrics display it.

use super::HealingMode;
use crate::cluster_control::{ControlOperation, ControlTarget};
use crate::ids::BrokerId;
use crate::metadata::MoveReason;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Requests the active controller's [`HealingStatus`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DescribeHealing {
    /// Plans as if this broker were lost, and changes nothing.
    pub without: Option<BrokerId>,
}

impl ControlOperation for DescribeHealing {
    const NAME: &'static str = "DescribeHealing";
    const TARGET: ControlTarget = ControlTarget::ActiveController;
    type Output = HealingStatus;

    fn is_read_only(&self) -> bool {
        true
    }
}

/// The moves that the controller runs or wants, and the obstacles to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingStatus {
    pub mode: HealingMode,
    pub delay_ms: u64,
    pub bytes_per_second: u64,
    /// The broker whose loss the plan assumes.
    pub without: Option<BrokerId>,
    pub nodes: Vec<NodeStatus>,
    /// Counts all moves, including those that `moves` omits.
    pub totals: MoveTotals,
    /// The most urgent moves of each state, without topics that the caller may not describe.
    pub moves: Vec<MoveStatus>,
    /// One entry for each obstacle that blocks a move.
    pub obstacles: Vec<BlockedMoves>,
    pub warnings: Vec<RackWarning>,
    /// A sentence on the change of voters that the controller wants.
    pub voter_change: Option<String>,
}

/// A registered broker as the planner sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub id: BrokerId,
    /// How long the controller has seen the broker down; `None` if it is up.
    pub down_ms: Option<u64>,
    pub is_drained: bool,
    /// The number of replicas that the broker holds now.
    pub replicas: u64,
    /// The disk's usage once all planned moves have ended; `None` without a recent report.
    pub disk_percent_after: Option<u64>,
}

/// The number of moves in each [`MoveState`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveTotals {
    pub running: u64,
    pub planned: u64,
    pub blocked: u64,
    /// The bytes that the running and planned moves have yet to copy, as far as they are known.
    pub bytes_left: u64,
}

impl MoveTotals {
    /// Returns the number of moves in any state.
    pub const fn moves(&self) -> u64 {
        self.running + self.planned + self.blocked
    }
}

/// One partition that lacks redundancy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    pub topic: String,
    pub partition: i32,
    pub reason: MoveReason,
    pub state: MoveState,
    /// The replicas before the move.
    pub from: Vec<BrokerId>,
    /// The replicas after the move.
    pub to: Vec<BrokerId>,
    /// The bytes that remain to be copied; `None` if the size is unknown or the move is blocked.
    pub bytes_left: Option<u64>,
    /// The time that `bytes_left` take at the full healing rate.
    pub seconds_left: Option<u64>,
    /// Set exactly if the move is blocked.
    pub obstacle: Option<Obstacle>,
}

/// The progress of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveState {
    /// The reassignment is in the metadata.
    Running,
    /// The move is possible. It waits for its turn, or for the mode `on`.
    Planned,
    /// An [`Obstacle`] prevents the move from starting or from ending.
    Blocked,
}

impl fmt::Display for MoveState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Planned => "planned",
            Self::Blocked => "blocked",
        })
    }
}

/// The number of partitions that one obstacle blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedMoves {
    pub obstacle: Obstacle,
    pub partitions: u64,
}

/// The reason why a wanted move is impossible. `Display` explains it and names the way out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    NoLeader,
    Outage,
    TooFewNodes,
    NoSpace,
    NoReport,
    Drained,
    OutOfSync,
    Cancelled,
    ManualReassignment,
}

impl Obstacle {
    pub const ALL: [Self; 9] = [
        Self::NoLeader,
        Self::Outage,
        Self::TooFewNodes,
        Self::NoSpace,
        Self::NoReport,
        Self::Drained,
        Self::OutOfSync,
        Self::Cancelled,
        Self::ManualReassignment,
    ];

    /// Returns the obstacle's name in JSON and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoLeader => "no_leader",
            Self::Outage => "outage",
            Self::TooFewNodes => "too_few_nodes",
            Self::NoSpace => "no_space",
            Self::NoReport => "no_report",
            Self::Drained => "drained",
            Self::OutOfSync => "out_of_sync",
            Self::Cancelled => "cancelled",
            Self::ManualReassignment => "manual_reassignment",
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoLeader => {
                "there is no leader to copy from. Start a node that had all records, or see `highwater cluster \
                 elect --all --unclean`"
            }
            Self::Outage => {
                "more than a third of the nodes are down. Start them, or run `highwater cluster decommission` \
                 for those that will not return"
            }
            Self::TooFewNodes => "no suitable node can take another replica. Add, start or undrain a node",
            Self::NoSpace => {
                "every suitable disk is faulty or would reach highwater.healing.disk.percent.max. Free or add \
                 disk space, or add a node"
            }
            Self::NoReport => {
                "a node has not reported its disk usage recently. If this lasts, check that node's disk and log"
            }
            Self::Drained => {
                "the replica's node is drained for maintenance. Run `highwater cluster undrain` or `highwater \
                 cluster decommission`"
            }
            Self::OutOfSync => "the move waits for a replica that is not in sync. Start or repair its node",
            Self::Cancelled => {
                "an operator cancelled the move. Wait an hour, or run `highwater cluster reassign`"
            }
            Self::ManualReassignment => {
                "an operator's reassignment is in progress. If its target is down, repeat the command that \
                 started it. Otherwise wait for it, or run `highwater cluster reassign \
                 --cancel`"
            }
        })
    }
}

/// A rack layout that limits what healing can achieve, but blocks no move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RackWarning {
    MixedRacks,
    TooFewRacks,
}

impl fmt::Display for RackWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MixedRacks => "only some nodes have a rack. Set broker.rack on all of them",
            Self::TooFewRacks => {
                "some partitions have more replicas than there are racks. Start the nodes that are down, or add a node in another rack"
            }
        })
    }
}
