//! The oracle for the directories in each node's data directory (O92): a node sets aside only the logs that the
//! simulator has damaged, and retains no log that the metadata do not assign to it.

use super::data_dir::{DataDirFiles, LogDir, QUARANTINE_SUFFIX, quarantine_name};
use crate::whole::cluster::SimCluster;
use crate::whole::history::PartitionKey;
use crate::whole::machine::SimMachine;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::METADATA_TOPIC;

/// The time, in milliseconds, within which a node must have removed the files of its deleted logs.
const REMOVAL_MS_MAX: u64 = 10_000;
const POLL_INTERVAL_MS: u64 = 50;

impl SimCluster {
    /// Waits until every running node has exactly the directories that it should have. Reports O92 and returns
    /// `None` if one does not.
    pub(in crate::whole::cluster) async fn await_tidy_data_dirs(&mut self) -> Option<()> {
        let mut waited_ms = 0;
        while let Some(problem) = self.machines.iter().find_map(|machine| self.data_dir_problem(machine)) {
            if waited_ms >= REMOVAL_MS_MAX || self.world.is_stopping() {
                self.world.history().report_violation("O92", problem);
                return None;
            }
            self.run_for(POLL_INTERVAL_MS).await;
            waited_ms += POLL_INTERVAL_MS;
        }
        Some(())
    }

    fn data_dir_problem(&self, machine: &SimMachine) -> Option<String> {
        let id = machine.id();
        let files = DataDirFiles(machine.disk());
        let image = machine.node()?.image();
        for LogDir { topic, partition, topic_id } in files.log_dirs() {
            let is_assigned = |topic_id| {
                let state = image.partition(TopicPartition { topic_id, partition });
                state.is_some_and(|state| state.replicas.contains(&BrokerId(id)))
            };
            let assigned_id = image.topic(&topic).map(|topic| topic.id).filter(|id| is_assigned(*id));
            // A directory whose topic id was lost in a crash stays until the node needs its name again.
            if topic != METADATA_TOPIC && topic_id != assigned_id {
                return Some(format!(
                    "node {id}: {topic}-{partition} has the topic id {topic_id:?}, but should have {assigned_id:?}"
                ));
            }
        }
        let is_unexplained = |name: &&String| {
            name.ends_with("-delete") || (name.ends_with(QUARANTINE_SUFFIX) && !self.may_quarantine(id, name))
        };
        files
            .names()
            .iter()
            .find(is_unexplained)
            .map(|name| format!("node {id} has no reason to have {name}"))
    }

    /// Whether a fault of this run explains that `node` has set a log aside as the directory `name`.
    fn may_quarantine(&self, node: i32, name: &str) -> bool {
        if name.starts_with("metadata.") {
            return self.budget.was_metadata_damaged(node);
        }
        let is_match =
            |(damaged_node, key): (i32, PartitionKey)| damaged_node == node && quarantine_name(key) == name;
        self.ever_damaged_replicas().any(is_match)
    }
}
