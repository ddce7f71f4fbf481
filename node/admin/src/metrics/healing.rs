//! The metrics of healing, from the active controller's last round. All other nodes report zero.

use super::{MetricsWriter, as_gauge};
use highwater_broker::node::Node;
use highwater_core::healing::Obstacle;
use std::fmt;

impl MetricsWriter<'_> {
    pub(super) fn healing(&mut self, node: &Node) -> fmt::Result {
        let status = node.healing().last_status();
        let totals = status.as_ref().map(|status| status.totals).unwrap_or_default();
        let help = "Number of automatic replica moves to restore the redundancy of partitions. Nodes other than the \
            active controller always report 0";
        let by_state =
            [("running", totals.running), ("planned", totals.planned), ("blocked", totals.blocked)];
        self.gauges("highwater_healing_moves", help, "state", by_state)?;

        let by_obstacle = Obstacle::ALL.map(|obstacle| {
            let mut blocked = status.iter().flat_map(|status| &status.obstacles);
            let partitions =
                blocked.find(|blocked| blocked.obstacle == obstacle).map_or(0, |blocked| blocked.partitions);
            (obstacle.name(), partitions)
        });
        let help = "Number of replica moves that are needed to restore redundancy but are blocked. Run \
            `highwater cluster healing` to see why";
        self.gauges("highwater_healing_blocked_moves", help, "obstacle", by_obstacle)?;
        let help = "Bytes that remain to be copied to restore the redundancy of partitions. Includes both \
            running and planned replica moves";
        self.gauge("highwater_healing_remaining_bytes", help, as_gauge(totals.bytes_left))
    }
}
