//! Records the [evidence](crate::metadata::ElectionEvidence) for elections that compare logs, and describes it
//! to operators.

use super::changes::BrokerAvailability;
use super::election::{BrokerDataLoss, ElectionMode};
use super::{Controller, Plan, PlanContext};
use crate::cluster_control::{ControlOperation, ControlTarget};
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId, PartitionIndex, TopicPartition};
use crate::metadata::evidence::NewerCopy;
use crate::metadata::peer::{BrokerRejection, LogEndReport};
use crate::metadata::records::topic_partition;
use crate::metadata::{BrokerRegistration, MetadataImage, PartitionState, Record, ReportedLog};
use crate::replica::LogSummary;
use crate::sorted::SortedMap;
use serde::{Deserialize, Serialize};

impl Controller {
    /// Plans to record where a broker's logs of leaderless partitions end, and the elections that have waited
    /// for these reports. A replica whose log is missing leaves the ELR.
    pub fn plan_log_ends(
        &self,
        context: PlanContext<'_>,
        broker: BrokerId,
        broker_epoch: BrokerEpoch,
        reports: &[LogEndReport],
    ) -> Plan<Result<(), BrokerRejection>> {
        if let Err(reason) = self.check_epoch(broker, broker_epoch) {
            return Plan { records: Vec::new(), response: Err(reason) };
        }
        if !self.latest.supports_redundancy() {
            return Plan { records: Vec::new(), response: Err(BrokerRejection::UnsupportedVersion) };
        }
        let updates = reports.iter().filter(|report| self.is_log_end_update(broker, report));
        let updates: SortedMap<_, _> = updates.map(|report| (report.partition, report)).collect();
        let mut records = Vec::new();
        for (&partition, &report) in &updates {
            let mut evidence = self.latest.election_evidence(partition);
            evidence.logs.retain(|log| log.broker != broker);
            evidence.logs.push(ReportedLog { broker, broker_epoch, report: report.clone() });
            records.push(Record::ElectionEvidence { partition, evidence });
        }
        let after = self.latest.replayed(&records);
        let brokers = BrokerAvailability::new(&after);
        for (&partition, report) in &updates {
            let Some(topic) = after.topic_by_id(partition.topic_id) else { continue };
            let Some(before) = after.partition(partition) else { continue };
            let topic_and_index = (&**topic, partition.partition);
            let has_lost_log = report.log == Some(LogSummary::MISSING) && before.elr.contains(&broker);
            let state = self.change_partition(context, &brokers, topic_and_index, before, |change| {
                if has_lost_log {
                    change.with_data_loss(BrokerDataLoss { broker, is_total: true })
                } else {
                    change
                }
            });
            records.extend(state.map(|state| Record::PartitionChange { partition, state }));
        }
        Plan { records, response: Ok(()) }
    }

    /// Whether `report` describes the partition's current time without a leader, and is not a duplicate.
    fn is_log_end_update(&self, broker: BrokerId, report: &LogEndReport) -> bool {
        let Some(state) = self.latest.partition(report.partition) else { return false };
        let is_current = guard!(LogEndLeaderEpoch, report.leader_epoch == state.leader_epoch);
        let is_duplicate = self.latest.reported_log(report.partition, broker).is_some_and(|recorded| {
            recorded.log == report.log && (recorded.has_waited || !report.has_waited)
        });
        is_current && state.leader.is_none() && state.replicas.contains(&broker) && !is_duplicate
    }
}

/// Returns the records that mark `broker` as unverified, and possibly as outdated, in every ELR of `image` that
/// contains it. A sole replica is marked only if it is outdated, because there is nothing to compare it with.
/// `replaced` describes the directory that an outdated one has replaced.
pub(super) fn mark_unverified(
    image: &MetadataImage,
    broker: BrokerId,
    is_outdated: bool,
    replaced: Option<&NewerCopy>,
) -> Vec<Record> {
    let mut records = Vec::new();
    for topic in image.topics() {
        for (index, state) in topic.partitions.iter() {
            let partition = topic_partition(topic.id, index.0);
            let needs_mark = state.elr.contains(&broker) && (is_outdated || state.replicas.len() > 1);
            if !needs_mark {
                continue;
            }
            let becomes_unverified = !image.is_unverified(partition, broker);
            let becomes_outdated = is_outdated && !image.is_outdated(partition, broker);
            if becomes_unverified || becomes_outdated {
                let mut evidence = image.election_evidence(partition);
                evidence.unverified.extend(becomes_unverified.then_some(broker));
                if becomes_outdated {
                    evidence.outdated.push(broker);
                    evidence.newer_copies.extend(replaced.cloned());
                }
                records.push(Record::ElectionEvidence { partition, evidence });
            }
        }
    }
    records
}

/// Returns the records that end a rollback in the partitions whose newer directory the `new` process of `broker` runs on.
/// The broker has neither led nor followed these partitions meanwhile, or it would have left their ELRs.
pub(super) fn end_rollback(image: &MetadataImage, broker: BrokerId, new: &BrokerRegistration) -> Vec<Record> {
    let mut records = Vec::new();
    for (partition, state) in image.leaderless_partitions() {
        let mut evidence = image.election_evidence(partition);
        if evidence.newer_copies.iter().any(|copy| copy.broker == broker && copy.has_returned(new)) {
            evidence.outdated.retain(|id| *id != broker);
            evidence.newer_copies.retain(|copy| copy.broker != broker);
            if state.replicas.len() == 1 {
                evidence.unverified.clear();
            }
            records.push(Record::ElectionEvidence { partition, evidence });
        }
    }
    records
}

/// Returns the records that make `broker` keep whatever it truncates from the older copy of its data directory. A
/// clone of that directory may have stood in for it, and led without records that only this copy has.
pub(super) fn protect_outdated_logs(image: &MetadataImage, broker: BrokerId) -> Vec<Record> {
    let mut records = Vec::new();
    for topic in image.topics() {
        for (index, state) in topic.partitions.iter() {
            if state.replicas.len() > 1 && state.replicas.contains(&broker) {
                let partition = topic_partition(topic.id, index.0);
                let mut evidence = image.election_evidence(partition);
                evidence.unclean_epoch = Some(state.leader_epoch);
                records.push(Record::ElectionEvidence { partition, evidence });
            }
        }
    }
    records
}

/// The operation that previews an unclean election of every leaderless partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct PreviewElections;

impl ControlOperation for PreviewElections {
    const NAME: &'static str = "preview-elections";
    const TARGET: ControlTarget = ControlTarget::Receiver;
    type Output = Vec<ElectionPreview>;

    fn is_read_only(&self) -> bool {
        true
    }
}

/// The outcome that an operator's unclean election of one partition would have now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionPreview {
    pub topic: String,
    pub partition: PartitionIndex,
    /// Each replica with its log, which is `None` if the replica is unreachable or has not reported.
    pub logs: Vec<(BrokerId, Option<LogSummary>)>,
    /// The running replicas whose reports are still to come.
    pub unreported: Vec<BrokerId>,
    /// The replica that would lead, or `None` if the election would fail.
    pub winner: Option<BrokerId>,
    /// The eligible replicas that have returned with older copies of their data directories.
    pub outdated: Vec<BrokerId>,
    /// The eligible replicas that may lack records, including the outdated ones.
    pub unverified: Vec<BrokerId>,
}

/// Previews an unclean election of every leaderless partition. The result is empty below metadata level 8.
pub fn preview_elections(image: &MetadataImage) -> Vec<ElectionPreview> {
    let brokers = BrokerAvailability::new(image);
    let preview = |(partition, state): (TopicPartition, &PartitionState)| {
        let comparison = brokers.compare_logs(partition, state)?;
        let evidence = image.election_evidence(partition);
        Some(ElectionPreview {
            topic: image.topic_by_id(partition.topic_id)?.name.to_string(),
            partition: partition.partition,
            logs: state.replicas.iter().map(|id| (*id, comparison.log(*id).cloned())).collect(),
            unreported: comparison.unreported().collect(),
            winner: comparison.choose(ElectionMode::Unclean, true),
            outdated: evidence.outdated,
            unverified: evidence.unverified,
        })
    };
    image.leaderless_partitions().filter_map(preview).collect()
}
