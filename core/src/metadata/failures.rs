//! Tracks replicas whose logs have failed while their brokers keep running (KIP-858, but for single logs
//! instead of directories).
//!
//! A failure applies to one registration of a broker; the next incarnation reopens the log and checks it again.
//! Outdated entries are removed, so readers need not compare epochs. The entry of a recreated replica is
//! retained until the registration ends, so that a late report of the old failure is recognised.

use super::cow_map::CowMap;
use super::records::Record;
use crate::ids::{BrokerEpoch, BrokerId, TopicId, TopicPartition};

/// The last reported health of every replica that has failed during its broker's current registration.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ReplicaFailures(CowMap<(TopicPartition, BrokerId), ReportedHealth>);

/// The last health report for one replica, with the broker epoch in which it was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReportedHealth {
    pub(super) epoch: BrokerEpoch,
    pub(super) is_failed: bool,
    /// The sequence number of this health report among the replica's reports in one broker epoch. It identifies
    /// a report that arrives late. Reports start at 1, and 0 removes the entry.
    pub(super) sequence: u32,
}

impl ReplicaFailures {
    /// Whether this broker's replica of the partition has failed.
    pub(super) fn contains(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        self.0.get(&(partition, broker)).is_some_and(|health| health.is_failed)
    }

    /// Returns the sequence number of the replica's last health report in the broker's current registration, or
    /// 0 if there is none.
    pub(super) fn last_sequence(&self, partition: TopicPartition, broker: BrokerId) -> u32 {
        self.0.get(&(partition, broker)).map_or(0, |health| health.sequence)
    }

    /// Iterates over all replicas that have a health report, including replicas that have recovered.
    pub(super) fn iter(&self) -> impl Iterator<Item = (TopicPartition, BrokerId, ReportedHealth)> {
        self.0.iter().map(|((partition, broker), health)| (*partition, *broker, *health))
    }

    pub(super) fn set(&mut self, partition: TopicPartition, broker: BrokerId, health: ReportedHealth) {
        if health.sequence == 0 {
            self.0.remove(&(partition, broker));
        } else {
            self.0.insert((partition, broker), health);
        }
    }

    /// Removes a broker's health reports unless they were made in the broker's current epoch, `registered`.
    /// `None` means that the broker was unregistered.
    pub(super) fn update_registration(&mut self, broker: BrokerId, registered: Option<BrokerEpoch>) {
        self.remove_where(|_, replica_broker, health| {
            replica_broker == broker && Some(health.epoch) != registered
        });
    }

    /// Removes the partition's health reports for brokers that are not in its new `replicas`.
    pub(super) fn retain_replicas(&mut self, partition: TopicPartition, replicas: &[BrokerId]) {
        self.remove_where(|replica_partition, broker, _| {
            replica_partition == partition && !replicas.contains(&broker)
        });
    }

    pub(super) fn remove_topic(&mut self, topic: TopicId) {
        self.remove_where(|partition, _, _| partition.topic_id == topic);
    }

    /// Removes the health reports that match `is_obsolete`. A full scan is acceptable because few replicas
    /// fail.
    fn remove_where(&mut self, is_obsolete: impl Fn(TopicPartition, BrokerId, ReportedHealth) -> bool) {
        let obsolete: Vec<_> = self
            .iter()
            .filter(|(replica_partition, broker, health)| is_obsolete(*replica_partition, *broker, *health))
            .collect();
        for (partition, broker, _) in obsolete {
            self.0.remove(&(partition, broker));
        }
    }

    /// Returns the records that recreate these health reports. They must be replayed after the broker and topic
    /// records.
    pub(super) fn snapshot(&self) -> impl Iterator<Item = Record> {
        self.iter().map(|(partition, broker, health)| record(partition, broker, health))
    }

    /// Returns the metadata records that transform the replica health reports in `before` into these. They must
    /// be replayed after the broker and topic changes, which remove the reports that `is_current` rejects.
    pub(super) fn changes_since(
        &self,
        before: &Self,
        is_current: impl Fn(TopicPartition, BrokerId, BrokerEpoch) -> bool,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        for (partition, broker, health) in before.iter() {
            // The replica was removed and then assigned again, which the difference of its partition does not show.
            if !self.0.contains_key(&(partition, broker)) && is_current(partition, broker, health.epoch) {
                records.push(record(
                    partition,
                    broker,
                    ReportedHealth { is_failed: false, sequence: 0, ..health },
                ));
            }
        }
        for (partition, broker, health) in self.iter() {
            if before.0.get(&(partition, broker)) != Some(&health) {
                records.push(record(partition, broker, health));
            }
        }
        records
    }
}

fn record(partition: TopicPartition, broker: BrokerId, health: ReportedHealth) -> Record {
    let ReportedHealth { epoch, is_failed, sequence } = health;
    Record::ReplicaHealth { partition, broker, epoch, is_failed, sequence }
}
