//! Collects what the node's components know about the health of the cluster.

use super::Node;
use highwater_core::health::{Assessment, FindingKind, NodeFinding, NodeGauges, QuorumHealth, assess};
use highwater_core::quorum::HistoryConflict;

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

    /// Returns the problems that this node has detected in itself or in other nodes. Does not access the disk.
    pub fn health_findings(&self) -> Vec<NodeFinding> {
        let mut findings = self.peer_findings();
        findings.extend(self.history_finding());
        findings.extend(self.missing_history_finding());
        findings.extend(self.stray_logs_finding());
        findings.extend(self.lost_records_finding());
        findings.extend(self.security().findings());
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

    fn lost_records_finding(&self) -> Option<NodeFinding> {
        let count = self.shell().integrity.lost_ranges().len();
        (count > 0).then(|| {
            let problem = format!("records in {count} of its partitions are damaged, and no replica can copy past them");
            let remedy = "Start any stopped replica. Otherwise save the readable records with `highwater consume TOPIC \
                          --skip-lost`, and then use `highwater topic trim`. The node's log names the offsets.";
            NodeFinding::new(self.id(), FindingKind::LostRecords, problem, remedy)
        })
    }

    fn history_finding(&self) -> Option<NodeFinding> {
        let problem = self.controller().history_conflict()?.problem();
        let remedy = format!("{}.", HistoryConflict::REMEDY);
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
        let remedy = format!("{}.", HistoryConflict::REMEDY);
        Some(NodeFinding::new(node, FindingKind::HistoryRefused, problem, remedy))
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
