//! Logs leader elections and replica failures for operators, and counts unclean elections.

use crate::runtime::counters::NodeCounters;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::{
    BrokerState, CommittedMetadata, DiskFault, MetadataImage, PartitionState, Record,
};
use highwater_core::planted;
use highwater_core::sorted::SortedMap;
use std::sync::atomic::Ordering::Relaxed;

/// The maximum number of clean leader changes in one metadata commit that are logged individually. If there are
/// more, a summary line follows. Unclean elections are always logged.
const LOGGED_ELECTIONS_MAX: usize = 20;

/// Logs the leader changes in `committed`, which was applied to the image `before`, and counts unclean
/// elections in `counters`. A lagging node commits many changes at once, so each change is compared with the
/// partition's preceding state rather than with the image.
pub(super) fn log_elections(before: &MetadataImage, committed: &CommittedMetadata, counters: &NodeCounters) {
    let (mut elected, mut leaderless, mut changed) = (0usize, 0usize, 0usize);
    let mut newest: SortedMap<TopicPartition, &PartitionState> = SortedMap::new();
    for record in &committed.records {
        let Record::PartitionChange { partition, state: after } = record else { continue };
        let last = newest.insert(*partition, after);
        let Some(previous) = last.or_else(|| before.partition(*partition)) else { continue };
        let is_next = after.partition_epoch.0 == previous.partition_epoch.0 + 1;
        if previous.leader == after.leader || !is_next {
            continue;
        }
        let topic = committed.image.topic_by_id(partition.topic_id).map(|topic| topic.name.clone());
        let topic = topic.as_deref().unwrap_or("a deleted topic");
        let index = partition.partition.0;
        let inactive = committed.image.inactive_replicas(*partition, previous);
        let is_superseded = |id: &BrokerId| before.is_unverified(*partition, *id) && !inactive.contains(id);
        let is_outdated = |id: &BrokerId| before.is_outdated(*partition, *id);
        if after.leader.is_some() && !previous.elr.is_empty() && previous.elr.iter().all(is_outdated) {
            counters.unclean_elections.fetch_add(1, Relaxed);
            tracing::error!(
                topic,
                partition = index,
                leader = ?after.leader.map(|leader| leader.0),
                "unclean election: the last complete replica was rolled back or has lost its tail, so the records that \
                 only it had may be lost"
            );
            elected += 1;
            continue;
        } else if after.is_unclean_election(previous) && previous.elr.iter().any(is_superseded) {
            tracing::warn!(
                topic,
                partition = index,
                leader = ?after.leader.map(|leader| leader.0),
                "the eligible replicas have restarted with fewer records than another replica, which leads instead"
            );
        } else if after.is_unclean_election(previous) {
            counters.unclean_elections.fetch_add(planted!(UncleanElectionCounted, 0, 1), Relaxed);
            tracing::error!(
                topic,
                partition = index,
                leader = ?after.leader.map(|leader| leader.0),
                "unclean election: no complete replica is available, so records that were acknowledged may be lost"
            );
            elected += 1;
            continue;
        }
        match after.leader {
            Some(_) => elected += 1,
            None => leaderless += 1,
        }
        changed += 1;
        if changed <= LOGGED_ELECTIONS_MAX {
            log_leader_change(&committed.image, topic, index, previous, after);
        }
    }
    if changed > LOGGED_ELECTIONS_MAX {
        tracing::info!(elected, leaderless, "leaders of {changed} partitions have changed");
    }
}

/// Warns about each broker that registers in `committed` with an older copy of its data directory.
pub(super) fn log_rollbacks(before: &MetadataImage, committed: &CommittedMetadata) {
    for record in &committed.records {
        if let Record::RegisterBroker { id, registration } = record
            && before.is_rollback(*id, registration)
        {
            tracing::warn!(
                broker = id.0,
                unreplicated = committed.image.count_outdated_sole_replicas(*id),
                "a broker has started on an older copy of its data directory. Its partitions without another replica \
                 may lack records, and wait for an unclean election. See \"A data directory that was rolled back\" in \
                 docs/guarantees.md"
            );
        }
    }
}

/// Logs the changes of disk and replica health in `committed`, including partitions that a failed log leaves
/// offline.
pub(super) fn log_failures(committed: &CommittedMetadata) {
    for record in &committed.records {
        if let Record::DiskHealth { broker, fault, .. } = record {
            log_disk_health(broker.0, *fault);
        }
        let Record::ReplicaHealth { partition, broker, is_failed, .. } = record else { continue };
        let image = &committed.image;
        let (Some(topic), Some(state)) = (image.topic_by_id(partition.topic_id), image.partition(*partition))
        else {
            continue;
        };
        let (topic, broker, partition) = (&*topic.name, *broker, partition.partition.0);
        if !is_failed {
            tracing::info!(
                topic,
                partition,
                broker = broker.0,
                "a replica whose log failed was recreated or reopened"
            );
        } else if state.elr.contains(&broker) {
            tracing::error!(
                topic,
                partition,
                broker = broker.0,
                "the log of the last complete replica has failed: the partition is offline. Restart that broker once \
                 its disk is repaired, or see what `highwater cluster elect {topic}:{partition} --unclean` would lose. \
                 A log that only ran out of disk space is reopened automatically"
            );
        } else {
            tracing::warn!(
                topic,
                partition,
                broker = broker.0,
                "the log of a replica has failed: it leads nothing and is in no ISR until it is fetched again, its disk \
                 has free space again, or its broker restarts"
            );
        }
    }
}

fn log_disk_health(broker: i32, fault: Option<DiskFault>) {
    match fault {
        Some(fault) => tracing::warn!(
            broker,
            "a broker's disk is {fault}: it leads only partitions that have no other in-sync replica on a healthy disk"
        ),
        None => tracing::info!(
            broker,
            "a broker's disk is healthy again: once its replicas have caught up, its leaders return with the next check of \
             their balance, or with `highwater cluster elect --all`"
        ),
    }
}

fn log_leader_change(
    image: &MetadataImage,
    topic: &str,
    partition: i32,
    previous: &PartitionState,
    after: &PartitionState,
) {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let before = previous.leader.map(|leader| leader.0);
    let (isr, elr, epoch) = (ids(&after.isr), ids(&after.elr), after.leader_epoch.0);
    let last_leader = previous.leader.and_then(|leader| image.broker(leader));
    let is_controlled_shutdown = last_leader.is_some_and(|broker| broker.state == BrokerState::Stopping);
    match after.leader {
        Some(leader) => tracing::info!(
            topic,
            partition,
            leader = leader.0,
            before,
            leader_epoch = epoch,
            isr,
            elr,
            "a leader is elected"
        ),
        None if is_controlled_shutdown => tracing::warn!(
            topic,
            partition,
            before,
            leader_epoch = epoch,
            elr,
            "nobody can lead: the last leader is shutting down, and the partition is offline until an eligible \
             replica starts again"
        ),
        None => tracing::warn!(
            topic,
            partition,
            before,
            leader_epoch = epoch,
            elr,
            "nobody can lead: the partition is offline until an eligible replica returns. If none will, \
             `highwater cluster elect {topic}:{partition} --unclean` shows what can be done"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{PartitionEpoch, PartitionIndex, TopicId};
    use std::sync::Arc;

    const PARTITION: TopicPartition =
        TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };

    fn unclean_elections(states: &[PartitionState]) -> u64 {
        let first = PartitionState::new(vec![BrokerId(1), BrokerId(2)], vec![BrokerId(1)]);
        let initial = [
            Record::Topic { id: PARTITION.topic_id, name: "t".to_owned() },
            Record::Partition { partition: PARTITION, state: first },
        ];
        let before = MetadataImage::default().replayed(&initial);
        let records: Vec<_> = states
            .iter()
            .map(|state| Record::PartitionChange { partition: PARTITION, state: state.clone() })
            .collect();
        let image = Arc::new(before.replayed(&records));
        let counters = NodeCounters::default();
        log_elections(&before, &CommittedMetadata { image, records }, &counters);
        counters.unclean_elections.load(Relaxed)
    }

    #[test]
    fn each_change_is_compared_with_the_preceding_state() {
        let both = PartitionState {
            isr: vec![BrokerId(1), BrokerId(2)],
            partition_epoch: PartitionEpoch(1),
            ..PartitionState::new(vec![BrokerId(1), BrokerId(2)], vec![BrokerId(1)])
        };
        let clean = PartitionState { isr: vec![BrokerId(2)], ..both.elect(BrokerId(2)) };
        assert_eq!(unclean_elections(&[both, clean.clone()]), 0, "broker 2 had joined the ISR by then");
        let unclean = PartitionState { partition_epoch: PartitionEpoch(1), ..clean };
        assert_eq!(unclean_elections(&[unclean]), 1);
    }
}
