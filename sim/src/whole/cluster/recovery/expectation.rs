//! The model of `recover-quorum` (O89): what it must report for a survivor's disk, and what the metadata that it
//! writes must contain. The model knows no constant of the recovery; it requires only that each counter advances
//! far enough.

use super::disk::DataDirSummary;
use super::stored_metadata::ReadableMetadata;
use highwater_broker::controller::rescue_command::RescueReport;
use highwater_core::ids::{BrokerId, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::voting::REPLACING_SETTING;
use highwater_core::metadata::{
    BrokerState, ConfigResource, MetadataImage, PartitionState, Record, is_internal,
};
use highwater_core::security::SecurityRecord;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::transport::PEER_LISTENER;
use std::fmt::Debug;
use std::sync::Arc;

/// The distance that a recovered counter must keep from the last value of the lost quorum, which may have run on
/// unobserved, and from the value of a rival recovery.
const HEADROOM: i64 = 1000;

/// A difference between `recover-quorum` and its model.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Mismatch(String);

fn expect_equal<T: PartialEq + Debug>(name: &str, actual: T, expected: T) -> Result<(), Mismatch> {
    if actual == expected {
        Ok(())
    } else {
        Err(Mismatch(format!("{name}: {actual:?} instead of {expected:?}")))
    }
}

/// The last state of a quorum, which includes the changes that its survivor lacks.
#[derive(Clone, Debug)]
pub(super) struct LostQuorum {
    pub(super) image: Arc<MetadataImage>,
    pub(super) epoch: i32,
}

/// Everything that determines the recovery from one disk.
#[derive(Clone, Debug)]
pub(super) struct Survivor {
    pub(super) id: BrokerId,
    pub(super) data_dir: DataDirSummary,
    pub(super) metadata: ReadableMetadata,
}

/// A topic that the recovered metadata must have. The partitions' epochs are those from before the jump.
#[derive(Debug)]
struct ExpectedTopic {
    name: String,
    partitions: Vec<PartitionState>,
    is_rebuilt: bool,
}

impl Survivor {
    pub(super) fn other_voters(&self) -> Vec<BrokerId> {
        let mut voters: SortedSet<_> = self.metadata.voters.iter().map(|(id, _)| id).collect();
        if voters.is_empty() {
            voters.extend(self.data_dir.initial_controllers.iter().copied());
        }
        voters.into_iter().filter(|id| *id != self.id).collect()
    }

    pub(super) fn needs_recovery(&self) -> bool {
        self.metadata.is_damaged || !self.other_voters().is_empty()
    }

    /// Returns the readable topics, plus every partition that a survivor with damaged metadata has on its disk.
    fn expected_topics(&self) -> SortedMap<TopicId, ExpectedTopic> {
        let mut topics = SortedMap::new();
        for topic in self.metadata.image.topics() {
            let partitions = topic.partitions.values().cloned().collect();
            topics.insert(
                topic.id,
                ExpectedTopic { name: topic.name.to_string(), partitions, is_rebuilt: false },
            );
        }
        if !self.metadata.is_damaged {
            return topics;
        }
        for (id, log) in self.data_dir.logs.iter() {
            topics.retain(|other, topic| *other == id.topic_id || topic.name != log.topic);
            let rebuilt =
                || ExpectedTopic { name: log.topic.clone(), partitions: Vec::new(), is_rebuilt: true };
            let partitions = &mut topics.entry(id.topic_id).or_insert_with(rebuilt).partitions;
            let index = id.partition.0 as usize;
            while partitions.len() <= index {
                let mut state = PartitionState::new(vec![self.id], vec![self.id]);
                state.leader_epoch.0 = log.last_epoch;
                partitions.push(state);
            }
            let state = &mut partitions[index];
            state.leader_epoch.0 = state.leader_epoch.0.max(log.last_epoch);
            if !state.replicas.contains(&self.id) {
                state.replicas.push(self.id);
            }
        }
        topics
    }

    /// Returns the replicas that may lead a partition after the recovery: the complete ones, but lost voters only
    /// if no other replica is complete. A survivor on a new directory counts as lost.
    fn eligible_replicas(&self, state: &PartitionState) -> Vec<BrokerId> {
        let mut lost = self.other_voters();
        lost.extend(self.has_new_directory().then_some(self.id));
        let mut eligible = state.replicas.clone();
        eligible.retain(|id| state.isr.contains(id) || state.elr.contains(id));
        if eligible.iter().any(|id| !lost.contains(id)) {
            eligible.retain(|id| !lost.contains(id));
        }
        eligible
    }

    fn has_new_directory(&self) -> bool {
        let registration = self.metadata.image.broker(self.id);
        registration.is_some_and(|it| it.directory_id != self.data_dir.directory_id.0)
    }

    pub(super) fn check_report(&self, report: &RescueReport, is_executed: bool) -> Result<(), Mismatch> {
        let topics = self.expected_topics();
        let by_name: SortedMap<_, _> = topics.values().map(|topic| (&topic.name, topic)).collect();
        let mut waiting_partitions = Vec::new();
        for topic in by_name.values() {
            let waiting = (0..)
                .zip(&topic.partitions)
                .filter(|(_, state)| !self.eligible_replicas(state).contains(&self.id));
            waiting_partitions.extend(waiting.map(|(index, _)| (topic.name.clone(), PartitionIndex(index))));
        }
        expect_equal("whether it reports damage", report.damaged.is_some(), self.metadata.is_damaged)?;
        let source_end = report.newer.map_or(report.metadata_end, |newer| newer.end);
        expect_equal("the end of the metadata", source_end, self.metadata.image.offset())?;
        let changed_at = report.newer.map_or(report.changed_at, |newer| newer.changed_at);
        expect_equal("the last change", changed_at, self.metadata.changed_at)?;
        let expected = RescueReport {
            node: self.id,
            cluster_id: self.data_dir.cluster_id.clone(),
            is_needed: self.needs_recovery(),
            is_executed,
            metadata_end: report.metadata_end,
            changed_at: report.changed_at,
            newer: report.newer,
            other_nodes: report.other_nodes.clone(),
            damaged: report.damaged.clone(),
            has_new_directory: self.has_new_directory(),
            other_voters: self.other_voters(),
            topic_count: topics.len(),
            rebuilt_topics: by_name
                .values()
                .filter(|topic| topic.is_rebuilt)
                .map(|topic| topic.name.clone())
                .collect(),
            waiting_partitions,
        };
        expect_equal("the report", report, &expected)
    }

    /// Checks the metadata that a recovery from this survivor has written.
    pub(super) fn check_recovered(
        &self,
        recovered: &ReadableMetadata,
        lost: &LostQuorum,
    ) -> Result<(), Mismatch> {
        let topics = self.expected_topics();
        check_counters_advanced(recovered, lost)?;
        self.check_members(recovered)?;
        self.check_partitions(&topics, &recovered.image)?;
        self.check_settings(&topics, &recovered.image, &lost.image)
    }

    fn check_members(&self, recovered: &ReadableMetadata) -> Result<(), Mismatch> {
        let known = &self.metadata;
        let registered = known.image.broker(self.id).and_then(|broker| broker.endpoint(PEER_LISTENER));
        let listed = known.voters.get(self.id).map(|voter| voter.endpoints.clone());
        let endpoints = listed.unwrap_or_else(|| registered.cloned().into_iter().collect());
        let voters: Vec<_> = recovered.voters.iter().map(|(id, voter)| (id, &voter.endpoints)).collect();
        expect_equal("the voters", voters, vec![(self.id, &endpoints)])?;

        let pending: SortedSet<_> = known.image.pending_voters().chain(self.other_voters()).collect();
        expect_equal("the voters that may return", recovered.image.pending_voters().collect(), pending)?;
        let brokers: Vec<_> =
            recovered.image.brokers().map(|(id, broker)| (id, broker.epoch, broker.state)).collect();
        let fenced =
            known.image.brokers().map(|(id, broker)| (id, broker.epoch, BrokerState::Fenced)).collect();
        expect_equal("the brokers", brokers, fenced)
    }

    /// Checks that no partition has a leader, that the right replicas are eligible, and that all leader epochs
    /// have advanced by the same amount from the newest epoch in the survivor's metadata or log.
    fn check_partitions(
        &self,
        topics: &SortedMap<TopicId, ExpectedTopic>,
        image: &MetadataImage,
    ) -> Result<(), Mismatch> {
        let actual: SortedMap<_, _> =
            image.topics().map(|topic| (topic.id, (&*topic.name, topic.partitions.len()))).collect();
        let expected =
            topics.iter().map(|(id, topic)| (*id, (&*topic.name, topic.partitions.len()))).collect();
        expect_equal("the topics", actual, expected)?;
        let mut first_jump = None;
        for topic in image.topics() {
            for ((index, state), before) in topic.partitions.iter().zip(&topics[&topic.id].partitions) {
                let mut expected = PartitionState {
                    isr: Vec::new(),
                    elr: self.eligible_replicas(before),
                    leader: None,
                    last_leader: before.leader.or(before.last_leader),
                    partition_epoch: state.partition_epoch,
                    ..before.clone()
                };
                expected.leader_epoch.0 +=
                    *first_jump.get_or_insert(state.leader_epoch.0 - before.leader_epoch.0);
                expect_equal(&format!("{} {index}", topic.name), state, &expected)?;
            }
        }
        Ok(())
    }

    /// Checks that the settings, users, ACLs and manifest pointers equal the survivor's, and that no rebuilt topic
    /// has settings that delete records.
    fn check_settings(
        &self,
        topics: &SortedMap<TopicId, ExpectedTopic>,
        image: &MetadataImage,
        lost: &MetadataImage,
    ) -> Result<(), Mismatch> {
        let known = &self.metadata.image;
        let is_retained = |id| topics.get(&id).is_some_and(|topic| !topic.is_rebuilt);
        expect_equal("the cluster id", image.cluster_id(), lost.cluster_id())?;
        let features = if known.cluster_id().is_some() { known } else { lost }.features();
        expect_equal("the feature levels", image.features().collect::<Vec<_>>(), features.collect())?;
        expect_equal(
            "the settings",
            operator_records(image, is_retained),
            operator_records(known, is_retained),
        )?;
        expect_equal("the users and tokens", image.security(), known.security())?;
        let pointers: Vec<_> = known.pointers().filter(|(id, _)| is_retained(id.topic_id)).collect();
        expect_equal("the manifest pointers", image.pointers().collect(), pointers)?;
        for (id, topic) in topics.iter().filter(|(_, topic)| topic.is_rebuilt) {
            let setting =
                |image: &MetadataImage, name| image.config(&ConfigResource::Topic(*id)).get(name).cloned();
            if is_internal(&topic.name) {
                expect_equal(&topic.name, setting(image, "cleanup.policy"), setting(lost, "cleanup.policy"))?;
                continue;
            }
            for (name, value) in
                [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]
            {
                expect_equal(
                    &format!("{name} of {}", topic.name),
                    setting(image, name).as_deref(),
                    Some(value),
                )?;
            }
        }
        Ok(())
    }
}

/// Returns the settings, quotas and ACLs in `image`, except for the settings of topics that `includes_topic`
/// rejects, and the marks of voters that may return.
pub(super) fn operator_records(
    image: &MetadataImage,
    includes_topic: impl Fn(TopicId) -> bool,
) -> Vec<Record> {
    let mut records = image.snapshot();
    records.retain(|record| match record {
        Record::Config { resource: ConfigResource::Topic(id), .. } => includes_topic(*id),
        Record::Config { name, .. } => name != REPLACING_SETTING,
        Record::ClientQuota { .. } | Record::Security(SecurityRecord::Acl(..)) => true,
        _ => false,
    });
    records
}

/// A counter that fences, and that a quorum must therefore never issue twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FencingCounter {
    QuorumEpoch,
    /// The metadata offset, from which broker epochs are derived.
    Offset,
    ProducerId,
    LeaderEpoch(TopicPartition),
    PartitionEpoch(TopicPartition),
}

fn fencing_counters(image: &MetadataImage, epoch: i32) -> SortedMap<FencingCounter, i64> {
    let mut counters = SortedMap::from([
        (FencingCounter::QuorumEpoch, i64::from(epoch)),
        (FencingCounter::Offset, image.offset().0),
        (FencingCounter::ProducerId, image.next_producer_id().0),
    ]);
    for topic in image.topics() {
        for (index, state) in topic.partitions.iter() {
            let id = TopicPartition { topic_id: topic.id, partition: *index };
            counters.insert(FencingCounter::LeaderEpoch(id), i64::from(state.leader_epoch.0));
            counters.insert(FencingCounter::PartitionEpoch(id), i64::from(state.partition_epoch.0));
        }
    }
    counters
}

/// Checks the `distance` between the values of each counter that both sets have.
fn check_headroom(
    counters: &SortedMap<FencingCounter, i64>,
    others: &SortedMap<FencingCounter, i64>,
    distance: fn(i64) -> i64,
) -> Result<(), Mismatch> {
    for (counter, value) in counters.iter() {
        if let Some(other) = others.get(counter).filter(|other| distance(value - **other) < HEADROOM) {
            return Err(Mismatch(format!(
                "{counter:?} continues at {value}, but another quorum has reached {other}"
            )));
        }
    }
    Ok(())
}

fn check_counters_advanced(recovered: &ReadableMetadata, lost: &LostQuorum) -> Result<(), Mismatch> {
    let mut counters = fencing_counters(&recovered.image, recovered.epoch);
    // A survivor that has lost the mark of the object store does not know the range of ids that the mark selects.
    if recovered.image.store_mark() != lost.image.store_mark() {
        counters.remove(&FencingCounter::ProducerId);
    }
    check_headroom(&counters, &fencing_counters(&lost.image, lost.epoch), std::convert::identity)
}

/// Checks that two recoveries of the same quorum, from different nodes, issue different values of each counter.
pub(super) fn check_rivals_differ(one: &ReadableMetadata, other: &ReadableMetadata) -> Result<(), Mismatch> {
    check_headroom(
        &fencing_counters(&one.image, one.epoch),
        &fencing_counters(&other.image, other.epoch),
        i64::abs,
    )
}
