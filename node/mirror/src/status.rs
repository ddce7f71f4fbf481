//! Builds a mirror's status on the active controller, from the metadata and the partition leaders' reports.

use crate::MirrorService;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Mirror};
use highwater_core::security::Secret;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::finding::{FindingVerdict, format_findings, merge_findings};
use highwater_mirror::message::{MirrorBrokerReply, MirrorBrokerRequest};
use highwater_mirror::plan::{self, mirrored_topics};
use highwater_mirror::status::{MirrorDetails, MirrorStatus, PartitionReports, PartitionStatus, TopicStatus};
use std::sync::Arc;
use std::time::Duration;

/// How long the controller waits for the copy progress reports of the target's partition leaders. The timeout
/// is short because an operator may be waiting for the mirror's status.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(1500);

impl MirrorService {
    /// Returns each mirror's status for the metrics, from the current metadata and the mirror's last comparison
    /// with the source. Sends no requests. Empty unless this node is the active controller.
    pub fn last_statuses(&self) -> Vec<MirrorStatus> {
        if !self.host.is_active_controller() {
            return Vec::new();
        }
        let (image, running) = (self.host.image(), self.running.lock().clone());
        let status = |(name, run): (&String, &Arc<crate::MirrorRun>)| {
            let reports = run.syncing.last_round.lock().reports.clone();
            self.status(&image, name, &reports)
        };
        running.iter().filter_map(status).collect()
    }

    /// Collects copy progress reports from the target's leaders of the mirror's partitions that are not
    /// writable yet. Omits the partitions of a leader that does not reply in time.
    pub(crate) async fn collect_reports(self: &Arc<Self>, name: &str) -> PartitionReports {
        let image = self.host.image();
        let mut leaders = SortedSet::new();
        for (topic, _) in
            mirrored_topics(&image, name).into_iter().filter(|(_, copy)| !copy.phase.is_writable())
        {
            leaders.extend(topic.partitions.values().filter_map(|state| state.leader));
        }
        let requests = leaders
            .into_iter()
            .map(|leader| (leader, MirrorBrokerRequest::Report(name.to_owned())))
            .collect();
        let mut reports = PartitionReports::new();
        self.update_reports(&mut reports, requests).await;
        reports
    }

    /// Sends `requests` to the target's leaders, and merges the reports in their replies into `reports`.
    pub(crate) async fn update_reports(
        self: &Arc<Self>,
        reports: &mut PartitionReports,
        requests: Vec<(BrokerId, MirrorBrokerRequest)>,
    ) {
        for reply in self.send_requests(requests, REPORT_TIMEOUT).await {
            let Some(MirrorBrokerReply::Report(leader_reports)) = reply else { continue };
            for report in leader_reports {
                // Prefer the newest leader epoch, because a former leader may not know yet that it was
                // replaced.
                if reports
                    .get(&report.partition)
                    .is_none_or(|other| other.leader_epoch <= report.leader_epoch)
                {
                    reports.insert(report.partition, report);
                }
            }
        }
        plan::apply_persisted_stops(&self.host.image(), reports);
    }

    pub(crate) fn status(
        &self,
        image: &MetadataImage,
        name: &str,
        reports: &PartitionReports,
    ) -> Option<MirrorStatus> {
        let mirror = image.mirrors().get(name)?;
        let run = self.find_run(name);
        let last_round = run.as_ref().map(|run| run.syncing.last_round.lock().clone()).unwrap_or_default();
        let findings = run.zip(last_round.findings).map(|(run, round_findings)| {
            merge_findings(
                round_findings
                    .iter()
                    .cloned()
                    .chain(self.schema_findings(&run))
                    .chain(last_round.late_writes.findings(image, name)),
            )
        });
        let (mut topics, mut caught_up_at) = (Vec::new(), SortedMap::new());
        let mut topics_with_gaps = Vec::new();
        for (topic, copy) in mirrored_topics(image, name) {
            caught_up_at.extend(copy.caught_up_at.map(|at| (topic.name.to_string(), at)));
            let missed = plan::missed_offsets(image, topic, reports);
            if missed.iter().any(|missed| missed.last.0 < missed.last.1) {
                topics_with_gaps.push(topic.name.to_string());
            }
            let report = |partition| {
                let mut report = reports.get(&TopicPartition { topic_id: topic.id, partition })?.clone();
                if let Some(missed) = missed.iter().find(|missed| missed.partition == partition) {
                    (report.missed, report.last_missed) =
                        (missed.count, (missed.count > 0).then_some(missed.last));
                }
                Some(report)
            };
            let partitions = topic.partitions.iter().map(|(index, state)| PartitionStatus {
                index: *index,
                leader: state.leader,
                report: report(*index),
            });
            topics.push(TopicStatus {
                name: topic.name.to_string(),
                phase: copy.phase.clone(),
                is_paused: !copy.phase.is_writable() && (copy.is_paused || mirror.is_paused),
                source_growth: last_round.late_writes.late_offset_count(topic.id),
                partitions: partitions.collect(),
            });
        }
        Some(MirrorStatus {
            name: name.to_owned(),
            mirror: Mirror { client: Secret::default(), ..(**mirror).clone() },
            now: self.host.now().wall,
            synced_at: last_round.synced_at,
            sync_failure: last_round.failure,
            notes: format_findings(findings.as_deref().unwrap_or_default(), |verdict| {
                !matches!(verdict, FindingVerdict::Excluded | FindingVerdict::Pending)
            }),
            copied_groups: last_round.copied_groups,
            moved_groups: last_round.moved_groups,
            topics,
            details: MirrorDetails {
                options: (*image.mirrors().options(name)).clone(),
                findings,
                active_groups: last_round.active_groups,
                unsettled_groups: last_round.unsettled_groups,
                topics_with_gaps,
                caught_up_at,
            },
        })
    }
}
