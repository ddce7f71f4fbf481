//! Collects what the node's components know about the health of the cluster.

use super::Node;
use highwater_core::health::{
    Assessment, FindingKind, NodeFinding, NodeGauges, QuorumHealth, assess, shared_address_finding,
};
use highwater_core::ids::BrokerId;
use highwater_core::quorum::HistoryConflict;
use highwater_core::sorted::SortedSet;

const REMOVED_DIRECTORY: &str = "its data directory was removed or has lost essential files, so its replicas or its vote end with its process";
const REMOVED_FILES_REMEDY: &str = "Stop no other node. Move the partitions that have no other replica with `highwater \
    cluster reassign`, or save their records. Then restart this node, which fetches the others again. If it refuses what \
    is left of its data directory, move that directory aside.";

impl Node {
    /// Assesses the cluster's risks, which visits every partition. Returns `None` unless this node is the active
    /// controller, because no other node knows the state of all voters.
    pub fn assess_risks(&self) -> Option<Assessment> {
        let now = self.shell().control_clock().mono();
        let status =
            self.controller().inspect(|quorum, _| quorum.is_active().then(|| quorum.describe(now)))??;
        let image = self.controller().committed_image()?;
        Some(assess(&image, &QuorumHealth::from_status(&status, now)))
    }

    /// Returns the nodes that should be voters but cannot vote now, or `None` if no active controller responds. Only
    /// that controller is in contact with every voter, so other nodes query it.
    pub async fn query_missing_votes(&self) -> Option<SortedSet<BrokerId>> {
        let mut missing = self.controller().missing_votes();
        if missing.iter().all(|id| *id == self.id()) && !self.controller().is_active() {
            missing.extend(self.forwarder.query_quorum_health().await?.missing_voters);
        }
        Some(missing)
    }

    /// Returns the problems that this node has detected in itself or in other nodes. Does not access the disk.
    pub fn health_findings(&self) -> Vec<NodeFinding> {
        let mut findings = self.peer_findings();
        findings.extend(self.history_finding());
        findings.extend(self.missing_history_finding());
        findings.extend(self.other_quorum_finding());
        findings.extend(self.foreign_controllers_finding());
        findings.extend(self.stray_logs_finding());
        findings.extend(self.offline_logs_finding());
        findings.extend(self.removed_files_finding());
        findings.extend(self.lost_voter_findings());
        findings.extend(self.absent_directory_finding());
        findings.extend(self.lost_records_finding());
        findings.extend(self.rollback_finding());
        findings.extend(self.truncated_records_finding());
        findings.extend(self.unsaved_records_finding());
        findings.extend(self.shell().retention.lock().findings(self.id()));
        findings.extend(self.security().reload_finding());
        findings.extend(self.health_gauges().certificate_finding(self.id()));
        findings.extend(shared_address_finding(&self.image(), self.id()));
        if self.controller().is_active() {
            findings.extend(self.image().min_isr_findings());
        }
        findings
    }

    /// Returns the remaining lifetime of this node's certificates, and the lag of its metadata backups.
    pub fn health_gauges(&self) -> NodeGauges {
        let now = self.clock().now();
        let backup_stale_since = self.bucket().backup_status().stale_since;
        NodeGauges {
            certificate_seconds_left: self
                .security()
                .certificate_expiry()
                .map(|expiry| expiry - now.wall.0 / 1000),
            backup_lag_seconds: backup_stale_since.map(|since| self.clock().mono().since(since).as_secs()),
        }
    }

    /// The metadata do not always show these logs, because the only broker of a cluster reports no failures.
    fn offline_logs_finding(&self) -> Option<NodeFinding> {
        let (_, offline) = self.partition_table().counts();
        (offline > 0).then(|| {
            let problem = format!("a disk error or damage has taken {offline} of its replicas offline");
            let remedy = "The node's log names the cause. If the disk is full, free space. After a failed write or \
                          sync, repair the disk and restart the node. For a damaged log, see docs/disk-faults.md.";
            NodeFinding::new(self.id(), FindingKind::OfflineLogs, problem, remedy)
        })
    }

    fn removed_files_finding(&self) -> Option<NodeFinding> {
        let problem = match self.healing().removed_replica_count() {
            _ if self.data_dir().is_removed() => REMOVED_DIRECTORY.to_owned(),
            0 => return None,
            count => format!(
                "the files of {count} of its replicas were removed, so those replicas end with its process"
            ),
        };
        Some(NodeFinding::new(self.id(), FindingKind::OfflineLogs, problem, REMOVED_FILES_REMEDY))
    }

    /// Reports the other voters whose data directories were removed, because no command queries a standby controller.
    fn lost_voter_findings(&self) -> Vec<NodeFinding> {
        let finding =
            |id| NodeFinding::new(id, FindingKind::OfflineLogs, REMOVED_DIRECTORY, REMOVED_FILES_REMEDY);
        let findings = self.controller().inspect(|quorum, _| {
            let lost =
                quorum.voters().keys().filter(|voter| voter.id != self.id() && quorum.has_lost_disk(*voter));
            lost.map(|voter| finding(voter.id)).collect()
        });
        findings.unwrap_or_default()
    }

    /// Reports that the nodes at the controllers' addresses have founded another cluster.
    fn foreign_controllers_finding(&self) -> Option<NodeFinding> {
        let other = self.peers().foreign_cluster_id()?;
        self.controller().active_controller().is_none().then(|| {
            let problem = format!(
                "it has no controller, and a node at a controller's address belongs to the cluster {other}. Either that \
                 address is wrong, or the controllers have started on empty disks"
            );
            NodeFinding::new(self.id(), FindingKind::HistoryRefused, problem, HistoryConflict::remedy("this node"))
        })
    }

    fn absent_directory_finding(&self) -> Option<NodeFinding> {
        let count = self.image().count_absent_copies(self.id());
        (count > 0).then(|| {
            let problem = format!(
                "it has started on another data directory, and only the previous one has all records of {count} of its \
                 partitions"
            );
            let remedy = "If the previous directory's disk is only unmounted, stop the node, mount that disk, and start \
                          the node. If this directory is the one that you want, \
                          `highwater cluster elect --all --unclean` shows what an election would lose.";
            NodeFinding::new(self.id(), FindingKind::RolledBack, problem, remedy)
        })
    }

    fn lost_records_finding(&self) -> Option<NodeFinding> {
        let count = self.shell().integrity.lost_ranges().len();
        (count > 0).then(|| {
            let problem = format!("records in {count} of its partitions are damaged, and no replica can copy past them");
            let remedy = "Start any stopped replica. Otherwise save the readable records with `highwater consume TOPIC \
                          --skip-lost`, and those on replicas that are out of sync with `highwater log dump --records`. \
                          Then use `highwater topic trim`, which deletes them on all replicas. The node's log names the offsets.";
            NodeFinding::new(self.id(), FindingKind::LostRecords, problem, remedy)
        })
    }

    fn rollback_finding(&self) -> Option<NodeFinding> {
        let image = self.image();
        let awaited = image.replicas_awaited_by(self.id());
        let sole_replicas = image.count_outdated_sole_replicas(self.id());
        if awaited.is_empty() && sole_replicas > 0 {
            let problem = format!(
                "it has run on an older copy of its data directory, so {sole_replicas} of its partitions, which \
                 have no other replica, stay without a leader"
            );
            let remedy = "If the newer directory still exists, restart the node on it. Otherwise, `highwater cluster \
                          elect --all --unclean` shows where each log ends, and --execute continues from there.";
            return Some(NodeFinding::new(self.id(), FindingKind::RolledBack, problem, remedy));
        }
        (!awaited.is_empty()).then(|| {
            let problem = "it has started on an older copy of its data directory, or with shorter logs than another \
                           replica had, so partitions stay without a leader until their other replicas return";
            let remedy = format!(
                "Start {}. If that is impossible, `highwater cluster elect --all --unclean` shows what an election \
                 would lose.",
                Vec::from_iter(awaited.iter().map(|id| format!("node {id}"))).join(" and ")
            );
            NodeFinding::new(self.id(), FindingKind::RolledBack, problem, remedy)
        })
    }

    /// The file names contain topic ids, and so reveal no topic's name.
    fn truncated_records_finding(&self) -> Option<NodeFinding> {
        let copies = self.data_dir().committed_truncations().copies;
        let file = copies.first()?.path.display();
        let others = match copies.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more named *.committed*.truncated"),
        };
        let incomplete = match copies.iter().filter(|copy| !copy.is_complete).count() {
            0 => String::new(),
            count => format!("; incomplete copies (*.committed-partial.truncated): {count}"),
        };
        let problem = format!(
            "it has truncated possibly acknowledged records that the leader lacks, and keeps them in the file {file}{others}{incomplete}"
        );
        let remedy = "Read each file with `highwater log dump --records FILE`, and produce again what you need. Then \
                      delete the file, or move it out of the data directory. The next retention check (every five \
                      minutes by default) clears this finding.";
        Some(NodeFinding::new(self.id(), FindingKind::LostRecords, problem, remedy))
    }

    fn unsaved_records_finding(&self) -> Option<NodeFinding> {
        (self.data_dir().committed_truncations().unsaved_count > 0).then(|| {
            let problem = "it has truncated possibly acknowledged records that the leader lacks, and could not save a copy";
            let remedy = "The node's log names the partitions and offsets. Look for a copy on the other replicas or in \
                          a backup. Restart the node to clear this finding.";
            NodeFinding::new(self.id(), FindingKind::LostRecords, problem, remedy)
        })
    }

    fn history_finding(&self) -> Option<NodeFinding> {
        let problem = self.controller().history_conflict()?.problem();
        let remedy = HistoryConflict::remedy("this node");
        Some(NodeFinding::new(self.id(), FindingKind::HistoryRefused, problem, remedy))
    }

    /// Reports the conflict on the controller's side too, because its cluster may not list the other node at all.
    fn missing_history_finding(&self) -> Option<NodeFinding> {
        let now = self.shell().control_clock().mono();
        let node = self.controller().inspect(|quorum, _| quorum.node_with_missing_history(now))??;
        let problem = format!(
            "it has committed metadata that controller {} lacks, so one side has started on an empty or outdated disk",
            self.id()
        );
        let remedy = HistoryConflict::remedy(&format!("node {node}"));
        Some(NodeFinding::new(node, FindingKind::HistoryRefused, problem, remedy))
    }

    fn other_quorum_finding(&self) -> Option<NodeFinding> {
        let other = self.controller().inspect(|quorum, _| quorum.other_quorum())??;
        let problem = format!("it {}", other.problem());
        Some(NodeFinding::new(
            other.peer,
            FindingKind::HistoryRefused,
            problem,
            format!("{}.", other.remedy()),
        ))
    }

    fn stray_logs_finding(&self) -> Option<NodeFinding> {
        let logs = match self.data_dir().stray_count() {
            0 => return None,
            1 => "1 log".to_owned(),
            count => format!("{count} logs"),
        };
        let problem = format!("it has set aside {logs} that the metadata do not explain");
        let remedy = "List, adopt or delete such logs with `highwater cluster strays`.";
        Some(NodeFinding::new(self.id(), FindingKind::SetAsideLogs, problem, remedy))
    }
}
