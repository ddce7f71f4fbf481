//! One consequence of one failure, with its description and its remedy.

use crate::ids::BrokerId;
use crate::text::format_name_list;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A set of nodes that can fail together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureDomain {
    Node(BrokerId),
    Rack(String),
}

impl fmt::Display for FailureDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node {id}"),
            Self::Rack(name) => write!(f, "rack {name}"),
        }
    }
}

/// What a failure does to the cluster, in ascending order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consequence {
    /// Partitions have fewer writable in-sync replicas than `min.insync.replicas`.
    WritesStop,
    /// Partitions have no leader, but a complete replica remains on a node that is down, or awaits an election.
    Offline,
    /// Partitions have no other replica that is known to hold all committed records.
    LastCopyLost,
    /// The remaining voters are no majority.
    QuorumLost,
}

impl Consequence {
    pub const ALL: [Self; 4] = [Self::WritesStop, Self::Offline, Self::LastCopyLost, Self::QuorumLost];

    /// Returns the stable name that JSON and metric labels use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::WritesStop => "writes_stop",
            Self::Offline => "offline",
            Self::LastCopyLost => "last_copy_lost",
            Self::QuorumLost => "quorum_lost",
        }
    }
}

/// Why the cluster lacks the redundancy to survive a failure.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    /// Enough replicas are assigned, but some are down, out of sync, or on a faulty disk.
    ReplicasUnavailable,
    /// A user's topic has no more replicas than a write needs.
    TooFewReplicas,
    /// An internal topic has no more replicas than a write needs.
    TooFewInternalReplicas,
    ReplicasShareRack,
    /// The quorum is large enough, but these voters cannot vote.
    VotersMissing(Vec<BrokerId>),
    TooFewVoters,
    VotersShareRack,
    /// No placement on the present racks survives the loss of a rack.
    TooFewRacks,
    /// The quorum is too small, and does not grow because it waits for these former voters.
    VotesReserved(Vec<BrokerId>),
    /// An eligible replica runs but may lack records, so the election waits to compare it with the others.
    ElectionWaiting,
}

impl Cause {
    fn remedy(&self) -> String {
        match self {
            Self::ReplicasUnavailable => {
                "`highwater cluster under-replicated` lists the replicas that are not in sync, \
                 and any move or throttle that delays them. Start or repair the nodes that are down. \
                 If a partition has no leader, `highwater cluster \
                 elect --all --unclean` shows what its replicas contain."
                    .to_owned()
            }
            Self::ElectionWaiting => "The election is waiting to compare the logs of all replicas \
                 (highwater.election.wait.ms), or for a manual election after a rollback. Start any stopped nodes. Otherwise \
                 `highwater cluster elect --all --unclean` shows what ending the wait would lose."
                .to_owned(),
            Self::TooFewReplicas => "Give each topic more replicas than its min.insync.replicas, with \
                 `highwater cluster reassign TOPIC --replication-factor N`."
                .to_owned(),
            Self::TooFewInternalReplicas => {
                "Give the internal topics more replicas: run at least three brokers, \
                 and then `highwater cluster reassign --internal`."
                    .to_owned()
            }
            Self::ReplicasShareRack => "Run nodes in at least three racks, and spread the replicas over them with \
                 `highwater cluster rebalance-replicas`."
                .to_owned(),
            Self::VotersMissing(voters) => {
                let names = Vec::from_iter(voters.iter().map(|id| format!("node {id}")));
                format!(
                    "Start the missing voters ({}), or wait until they have caught up.",
                    format_name_list(&names)
                )
            }
            Self::TooFewRacks => "Add nodes until there are three racks (broker.rack). \
                 `highwater cluster healing` then shows the moves that spread the replicas and the voters."
                .to_owned(),
            Self::VotesReserved(voters) => {
                let names = Vec::from_iter(voters.iter().map(|id| format!("node {id}")));
                format!(
                    "Votes are reserved for former voters ({}), so no other node gets them yet. Start those nodes, \
                     or run `highwater cluster remove-voter NODE` for each that will not return.",
                    format_name_list(&names)
                )
            }
            Self::TooFewVoters => {
                "The quorum needs three voters: run at least three nodes with the controller role. \
                 `highwater cluster add-voter NODE` adds one that does not join automatically."
                    .to_owned()
            }
            Self::VotersShareRack => "Spread the voters over at least three racks, with \
                 `highwater cluster add-voter NODE` and then `highwater cluster remove-voter NODE`."
                .to_owned(),
        }
    }
}

/// One consequence of one failure. Its size does not depend on the number of partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Risk {
    /// `None` if the consequence has already occurred.
    pub failure: Option<FailureDomain>,
    pub consequence: Consequence,
    pub causes: Vec<Cause>,
    /// The number of affected partitions; 0 for [`Consequence::QuorumLost`].
    pub partition_count: usize,
    pub topic_count: usize,
    /// The names of the first affected topics.
    pub topics: Vec<String>,
}

impl Risk {
    /// Describes the risk in one sentence, without a full stop.
    pub fn problem(&self) -> String {
        let partitions = self.describe_partitions();
        let effect = match self.consequence {
            Consequence::WritesStop => {
                format!("too few replicas are in sync for writes with acks=all to {partitions}")
            }
            Consequence::Offline => format!("no replica can lead {partitions}"),
            Consequence::LastCopyLost => {
                format!("no complete copy remains of {partitions}, so a lost disk means lost records")
            }
            Consequence::QuorumLost => {
                "the quorum has no majority, so no leader can be replaced and no topic changed".to_owned()
            }
        };
        match &self.failure {
            Some(domain) => format!("without {domain}, {effect}"),
            None => format!("at present, {effect}"),
        }
    }

    /// Describes how the operator removes the risk.
    pub fn remedy(&self) -> String {
        Vec::from_iter(self.causes.iter().map(Cause::remedy)).join(" ")
    }

    fn describe_partitions(&self) -> String {
        let names = self.topics.join(", ");
        let topics = match self.topic_count.saturating_sub(self.topics.len()) {
            0 => names,
            unnamed if names.is_empty() => count(unnamed, "topic"),
            unnamed => format!("{names} and {}", count(unnamed, "other topic")),
        };
        format!("{} of {topics}", count(self.partition_count, "partition"))
    }
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
