//! Builds a mirror's status on the active controller, from the metadata and the partition leaders' reports.

use crate::Mirrors;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{MetadataImage, Mirror};
use highwater_core::security::Secret;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::finding::{Verdict, merged, sentences};
use highwater_mirror::message::{Question, Reply};
use highwater_mirror::plan::{self, members};
use highwater_mirror::status::{Details, MirrorStatus, PartitionStatus, Reports, TopicStatus};
use std::sync::Arc;
use std::time::Duration;

/// How long the controller waits for the leaders' reports. The timeout is short because an operator may be
/// waiting for the status.
const REPORT_TIME_MAX: Duration = Duration::from_millis(1500);

impl Mirrors {
    /// Returns each mirror's status as of its last sync round, for the metrics. Empty unless this node is the
    /// active controller.
    pub fn last_statuses(&self) -> Vec<MirrorStatus> {
        if !self.host.is_active_controller() {
            return Vec::new();
        }
        let (image, running) = (self.host.image(), self.running.lock().clone());
        let status = |(name, run): (&String, &Arc<crate::Running>)| {
            let reports = run.syncing.seen.lock().reports.clone();
            self.status(&image, name, &reports)
        };
        running.iter().filter_map(status).collect()
    }

    /// Collects copy progress reports from the leaders of the mirror's partitions that are not writable yet.
    /// Omits the partitions of a leader that does not reply in time.
    pub(crate) async fn reports(self: &Arc<Self>, name: &str) -> Reports {
        let image = self.host.image();
        let mut leaders = SortedSet::new();
        for (topic, _) in members(&image, name).into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
            leaders.extend(topic.partitions.values().filter_map(|state| state.leader));
        }
        let questions =
            leaders.into_iter().map(|leader| (leader, Question::Report(name.to_owned()))).collect();
        let mut reports = Reports::new();
        for reply in self.ask_all(questions, REPORT_TIME_MAX).await {
            let Some(Reply::Report(of_leader)) = reply else { continue };
            for report in of_leader {
                // Prefer the newest leader epoch, because a former leader may not know yet that it was
                // replaced.
                if reports.get(&report.partition).is_none_or(|other| other.leader_epoch < report.leader_epoch)
                {
                    reports.insert(report.partition, report);
                }
            }
        }
        plan::recall_stops(&self.host.image(), &mut reports);
        reports
    }

    pub(crate) fn status(
        &self,
        image: &MetadataImage,
        name: &str,
        reports: &Reports,
    ) -> Option<MirrorStatus> {
        let mirror = image.mirrors().get(name)?;
        let run = self.run_of(name);
        let seen = run.as_ref().map(|run| run.syncing.seen.lock().clone()).unwrap_or_default();
        let findings = run.zip(seen.findings).map(|(run, found)| {
            merged(
                found
                    .iter()
                    .cloned()
                    .chain(self.schema_findings(&run))
                    .chain(seen.writers.findings(image, name)),
            )
        });
        let (mut topics, mut current_at) = (Vec::new(), SortedMap::new());
        let mut topics_with_gaps = Vec::new();
        for (topic, copy) in members(image, name) {
            current_at.extend(copy.current_at.map(|at| (topic.name.to_string(), at)));
            let missed = plan::missed(image, topic, reports);
            if missed.iter().any(|missed| missed.last.0 < missed.last.1) {
                topics_with_gaps.push(topic.name.to_string());
            }
            let report = |partition| {
                let mut report = reports.get(&TopicPartition { topic_id: topic.id, partition })?.clone();
                if let Some(missed) = missed.iter().find(|missed| missed.partition == partition) {
                    (report.missed, report.last_missed) =
                        (missed.count, Some(missed.last).filter(|_| missed.count > 0));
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
                is_paused: !copy.phase.is_own() && (copy.is_paused || mirror.is_paused),
                grown: seen.writers.grown(topic.id),
                partitions: partitions.collect(),
            });
        }
        Some(MirrorStatus {
            name: name.to_owned(),
            mirror: Mirror { client: Secret::default(), ..(**mirror).clone() },
            now: self.host.now().wall,
            synced_at: seen.synced_at,
            trouble: seen.trouble,
            notes: sentences(findings.as_deref().unwrap_or_default(), |verdict| {
                !matches!(verdict, Verdict::Excluded | Verdict::Pending)
            }),
            copied_groups: seen.copied_groups,
            moved_groups: seen.moved_groups,
            topics,
            details: Details {
                options: (*image.mirrors().options(name)).clone(),
                findings,
                active_groups: seen.active_groups,
                unsettled_groups: seen.unsettled_groups,
                topics_with_gaps,
                current_at,
            },
        })
    }
}
