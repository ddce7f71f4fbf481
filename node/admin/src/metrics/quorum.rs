//! The metrics of the metadata quorum. Only its leader knows the progress of the other voters.

use super::{MetricsWriter, as_gauge};
use highwater_broker::node::Node;
use highwater_core::quorum::{QuorumStatus, ReplicaStatus};
use highwater_core::sorted::SortedSet;
use std::fmt;

impl MetricsWriter<'_> {
    pub(super) fn quorum(&mut self, node: &Node) -> fmt::Result {
        let Some(status) = node.controller().status() else { return Ok(()) };
        self.gauge("highwater_quorum_epoch", "Epoch of the metadata quorum", i64::from(status.epoch.0))?;
        let leader = status.leader.map_or(-1, |leader| i64::from(leader.id.0));
        self.gauge(
            "highwater_quorum_leader",
            "Id of the node that leads the metadata quorum, or -1 if the leader is unknown",
            leader,
        )?;
        let help = "High watermark of the metadata log";
        self.gauge("highwater_quorum_high_watermark", help, status.high_watermark.0)?;
        let help = "Time since this node's metadata was last up to date. If the value exceeds 2 seconds, \
            this node's information about other nodes may be stale";
        let age = node.controller().metadata_age().as_secs_f64();
        self.gauge("highwater_metadata_age_seconds", help, age)?;
        let end = status.voters.iter().filter_map(|voter| voter.log_end).max().unwrap_or_default();
        let lag = |voter: &ReplicaStatus| Some(end.0 - voter.log_end?.0);
        if let Some(lag) = status.voters.iter().filter_map(lag).max() {
            let help = "Number of metadata records by which the slowest voter is behind. Only the quorum's \
                leader exports this metric";
            self.gauge("highwater_quorum_lag_records_max", help, lag)?;
        }
        self.voters(node, &status)
    }

    /// Counts voters by the same rule as `/syncz`. A voter that is migrating to a new disk counts as missing.
    fn voters(&mut self, node: &Node, status: &QuorumStatus) -> fmt::Result {
        let missing = node.controller().missing_votes();
        let listed = status.voters.iter().map(|voter| voter.replica.id);
        let voters: SortedSet<_> = listed.chain(missing.iter().copied()).collect();
        if node.controller().is_active() {
            let help = "Number of voters in the metadata quorum. Only the quorum's leader exports this \
                metric";
            self.gauge("highwater_quorum_voters", help, as_gauge(voters.len()))?;
            let help = "Number of voters that were caught up with the quorum's leader at some point in \
                 the last 2 seconds";
            self.gauge("highwater_quorum_voters_caught_up", help, as_gauge(voters.len() - missing.len()))?;
        }
        // By default every node may be a controller, so only the voter set shows whether this node should vote.
        if voters.contains(&node.id()) {
            let help = "Whether this node can vote in the metadata quorum. After a disk replacement, the \
                value is 0 until the node has regained its vote. Only voters export this metric";
            self.gauge("highwater_quorum_has_vote", help, i64::from(!missing.contains(&node.id())))?;
        }
        Ok(())
    }
}
