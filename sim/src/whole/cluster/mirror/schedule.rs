//! The explicit fault schedule of a mirror scenario, which replaces the random faults of the first phase.
//!
//! Nodes 1 to 3 are the target's nodes, and node 4 stands for the entire source. A `cut` from a target node to
//! node 4 disconnects or reconnects that node and the source, in both directions. No other fault may name
//! node 4. Times count from the start of the phase.

use super::NODES;
use super::faults::set_link_disconnected;
use super::history::MigrationContext;
use crate::direct::{Fault, PlannedFault};
use crate::shared::scenario::Scenario;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The node id by which a scenario refers to the source cluster.
const SOURCE_NODE: usize = NODES + 1;

/// The faults that a scenario schedules for the target cluster and for the link to the source.
#[derive(Clone, Debug)]
pub struct MirrorFaultSchedule {
    /// How long the run injects `target_faults`. Changes of the link may come later.
    pub(super) duration_ms: u64,
    pub(super) target_faults: Vec<PlannedFault>,
    link_changes: Vec<LinkChange>,
}

/// The start or the end of an outage between one target node and the source.
#[derive(Clone, Copy, Debug)]
struct LinkChange {
    at_ms: u64,
    machine_index: usize,
    is_disconnected: bool,
}

impl MirrorFaultSchedule {
    /// Returns the schedule of `scenario`, or `None` if it lists no faults. Panics if a fault other than an
    /// outage of the link names the source.
    pub(super) fn from_scenario(scenario: &Scenario) -> Option<Self> {
        let mut target_faults = Vec::new();
        let mut link_changes = Vec::new();
        for planned in scenario.faults.as_ref()? {
            match planned.fault {
                Fault::Cut { from: from @ 1..=NODES, to: SOURCE_NODE, is_cut } => {
                    link_changes.push(LinkChange {
                        at_ms: planned.at_ms,
                        machine_index: from - 1,
                        is_disconnected: is_cut,
                    });
                }
                _ if planned.fault.nodes().all(|node| node <= NODES) => target_faults.push(planned.clone()),
                _ => panic!("a mirror scenario cannot schedule {planned:?} at the source"),
            }
        }
        link_changes.sort_by_key(|change| change.at_ms);
        Some(Self { duration_ms: scenario.seconds * 1000, target_faults, link_changes })
    }

    /// Disconnects and reconnects the link at the scheduled times.
    pub(super) async fn apply_link_changes(self, migration: Arc<MigrationContext>) {
        let started_at = Instant::now();
        for change in self.link_changes {
            sleep_until(started_at + Duration::from_millis(change.at_ms)).await;
            set_link_disconnected(&migration, &[change.machine_index], change.is_disconnected);
        }
    }
}
