//! `highwater cluster`: shows a cluster's members and problems, and moves leaders and replicas. The commands use
//! Kafka's requests where those exist, so that they work on any Kafka-compatible cluster. Some, such as draining, need
//! Highwater.
//!
//! Every command can be interrupted and repeated: it reads its progress from the cluster, and does the remaining steps.

mod disks;
mod drain;
mod each;
mod elect;
mod features;
mod healing;
mod hidden;
mod internal;
mod leaders;
mod losses;
mod moving;
mod nodes;
mod partitions;
mod plan;
mod quorum;
mod reassign;
mod rebalance;
mod recover_quorum;
mod safe_stop;
mod spread;
mod state;
mod stray_records;
mod strays;
mod throttle;
mod upheld_settings;
mod voters;

pub(super) use each::{BrokerResponses, each_broker};

use clap::{Args, Subcommand};
use highwater_command_support::Output;
use highwater_operations::CliError;

/// Commands about a cluster.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  highwater cluster nodes
      lists the nodes, with each node's state (such as fenced or drained) and its leader and replica counts
  highwater cluster under-replicated --wait 60
      succeeds as soon as every replica is in sync; fails if that takes more than a minute
  highwater cluster drain 2
      prepares node 2 for maintenance by moving partition leadership to other nodes; `undrain` reverses this
  highwater cluster decommission 4
      moves the replicas of node 4 to the other nodes, and unregisters node 4 once it is stopped
  highwater cluster replace 3
      after node 3 restarts with an empty disk, waits until it is a voter again and its replicas are in sync")]
pub(super) enum ClusterCommand {
    /// List the nodes of the cluster
    Nodes(nodes::NodesArgs),
    /// Show the metadata quorum: its leader, its voters and each voter's lag
    Quorum(quorum::QuorumArgs),
    /// Show how partition leaders are spread over the brokers
    Leaders(leaders::LeadersArgs),
    /// List partitions that have out-of-sync replicas or no leader
    UnderReplicated(partitions::UnderReplicatedArgs),
    /// Show which replicas of failed nodes the controller is recreating on other nodes, and what blocks the rest
    Healing(healing::HealingArgs),
    /// Move partition leadership away from a broker, and stop placing new replicas on that broker
    Drain(drain::DrainArgs),
    /// Undo `drain`, so that the broker leads its partitions again
    Undrain(drain::UndrainArgs),
    /// Move all replicas off a broker, and unregister the broker after you have stopped it
    Decommission(drain::DecommissionArgs),
    /// After you replace a node's disk, wait until the node's replicas are in sync. If the node was a voter in the
    /// metadata quorum, also restore its vote
    Replace(voters::ReplaceArgs),
    /// Rebuild the metadata quorum from a surviving node's data directory, after a majority of the voters is
    /// permanently lost. Stop the surviving node first
    RecoverQuorum(recover_quorum::RecoverQuorumArgs),
    /// List, recover or delete stray logs: partition logs that are on a broker's disk but not in the cluster's
    /// metadata
    Strays(strays::StraysArgs),
    /// Make a non-voting node (an observer) a voter in the metadata quorum
    AddVoter(voters::AddVoterArgs),
    /// Remove a node from the voters of the metadata quorum
    RemoveVoter(voters::RemoveVoterArgs),
    /// Spread partition leadership evenly over the brokers, without moving any replicas
    RebalanceLeaders(leaders::RebalanceArgs),
    /// Spread the replicas of all topics evenly over the brokers. Without --execute, only show the plan
    RebalanceReplicas(rebalance::RebalanceReplicasArgs),
    /// Elect preferred leaders, or force an unclean election in partitions without a leader
    Elect(elect::ElectArgs),
    /// Move replicas to other brokers, or list or cancel the moves in progress
    Reassign(reassign::ReassignArgs),
    /// Show and change the cluster's feature levels
    Features(features::FeaturesArgs),
}

/// The node that a command is about.
#[derive(Clone, Copy, Debug, Args)]
pub(in crate::cli) struct NodeArg {
    /// The node's id
    #[arg(value_name = "NODE")]
    id: i32,
}

/// Runs a `cluster` subcommand.
pub(super) fn run(command: &ClusterCommand, output: Output) -> Result<(), CliError> {
    match command {
        ClusterCommand::Nodes(args) => nodes::run(args, output),
        ClusterCommand::Quorum(args) => quorum::run(args, output),
        ClusterCommand::Leaders(args) => leaders::run(args, output),
        ClusterCommand::UnderReplicated(args) => partitions::run(args, output),
        ClusterCommand::Healing(args) => healing::run(args, output),
        ClusterCommand::Drain(args) => drain::run_drain(args, output),
        ClusterCommand::Undrain(args) => drain::run_undrain(args, output),
        ClusterCommand::Decommission(args) => drain::run_decommission(args, output),
        ClusterCommand::Replace(args) => voters::run_replace(args, output),
        ClusterCommand::RecoverQuorum(args) => recover_quorum::run(args, output),
        ClusterCommand::Strays(args) => strays::run(args, output),
        ClusterCommand::AddVoter(args) => voters::run_add(args, output),
        ClusterCommand::RemoveVoter(args) => voters::run_remove(args, output),
        ClusterCommand::RebalanceLeaders(args) => leaders::run_rebalance(args, output),
        ClusterCommand::RebalanceReplicas(args) => rebalance::run(args, output),
        ClusterCommand::Elect(args) => elect::run(args, output),
        ClusterCommand::Reassign(args) => reassign::run(args, output),
        ClusterCommand::Features(args) => features::run(args, output),
    }
}
