//! Computes the records that transform one metadata image into another. Code that processes records
//! incrementally uses them when a snapshot has replaced records that it missed.

use super::PartitionState;
use super::image::{MetadataImage, Topic};
use super::records::{BrokerRegistration, BrokerState, ConfigResource, Record, topic_partition};
use crate::ids::BrokerId;
use crate::sorted::SortedSet;

/// The margin by which a partition's leader epoch must outgrow its partition epoch between two metadata images
/// for the partition to count as restored from a backup. An election increments both epochs, whereas a restore
/// advances the leader epoch by twice this value.
const RESTORED_EPOCH_LEAD: i64 = 50_000;

impl MetadataImage {
    /// Returns records that transform `before` into this image. They need not be the records that were actually
    /// logged in between.
    pub fn changes_since(&self, before: &Self) -> Vec<Record> {
        // A recovered quorum may know fewer partitions of a topic than the lost quorum did. That does not mean
        // that the topic was restored.
        let is_later = self.offset() > before.offset() && !self.is_recovered_since(before);
        let was_restored = |old: &Topic| {
            is_later && self.topic_by_id(old.id).is_some_and(|current| is_restored_since(current, old))
        };
        let restored = before.topics().filter(|old| was_restored(old));
        let mut records: Vec<Record> = restored.map(|old| Record::RemoveTopic { id: old.id }).collect();
        if records.is_empty() {
            return self.changes_since_ignoring_restores(before);
        }
        let rest = self.changes_since_ignoring_restores(&before.replayed(&records));
        records.extend(rest);
        records
    }

    /// Returns the records that transform `before` into this image, assuming that no topic was deleted and then
    /// restored from a backup under the same id.
    fn changes_since_ignoring_restores(&self, before: &Self) -> Vec<Record> {
        let mut records = Vec::new();
        if let Some(id) = self.cluster_id().filter(|id| before.cluster_id() != Some(*id)) {
            records.push(Record::Cluster { id: id.to_owned() });
        }
        self.feature_changes(before, &mut records);
        self.broker_changes(before, &mut records);
        let deleted = before.topics().filter(|topic| self.topic_by_id(topic.id).is_none());
        records.extend(deleted.map(|topic| Record::RemoveTopic { id: topic.id }));
        for topic in self.topics() {
            topic_changes(topic, before.topic_by_id(topic.id).map(|old| &**old), &mut records);
        }
        self.config_changes(before, &mut records);
        self.quota_changes(before, &mut records);
        if self.next_producer_id() != before.next_producer_id() {
            records.push(Record::ProducerIds { next: self.next_producer_id() });
        }
        for (partition, pointer) in self.pointers() {
            if before.pointer(partition) != Some(pointer) {
                records.push(Record::Pointer { partition, pointer: *pointer });
            }
        }
        records.extend(self.store_ownership_changes_since(before));
        records.extend(self.healing().changes_since(before.healing()));
        records.extend(self.membership().changes_since(before.membership()));
        records.extend(self.evidence_changes_since(before));
        records.extend(self.generation_changes_since(&before.directory_generations));
        records.extend(self.failures.changes_since(&before.failures, |partition, broker, epoch| {
            self.is_current_replica(partition, broker, epoch)
        }));
        records.extend(self.disks.changes_since(&before.disks));
        records.extend(self.security().changes_since(before.security()).into_iter().map(Record::Security));
        records.extend(self.mirrors().changes_since(before.mirrors()).into_iter().map(Record::Mirror));
        records
    }

    fn feature_changes(&self, before: &Self, records: &mut Vec<Record>) {
        let has_feature = |image: &Self, name: &str| image.features().any(|(existing, _)| existing == name);
        for (name, level) in self.features() {
            if !before.features().any(|existing| existing == (name, level)) {
                records.push(Record::Feature { name: name.to_owned(), level });
            }
        }
        for (name, _) in before.features().filter(|(name, _)| !has_feature(self, name)) {
            records.push(Record::Feature { name: name.to_owned(), level: 0 });
        }
    }

    fn broker_changes(&self, before: &Self, records: &mut Vec<Record>) {
        for (id, old) in before.brokers().filter(|(id, _)| self.broker(*id).is_none()) {
            records.push(Record::UnregisterBroker { id, epoch: old.epoch });
        }
        for (id, current) in self.brokers() {
            records.extend(self.registration_since(before, id, current));
        }
    }

    /// Returns the records that transform a broker's registration in `before` into `current`.
    ///
    /// The image also tracks the last epoch in which the broker was unfenced, and only a record with the state
    /// `Active` sets that epoch. So if the broker was unfenced after `before`, but is no longer active, an
    /// extra record first makes it `Active` in that epoch.
    pub(super) fn registration_since(
        &self,
        before: &Self,
        id: BrokerId,
        current: &BrokerRegistration,
    ) -> Vec<Record> {
        let register = |epoch, state| {
            let registration = BrokerRegistration { epoch, state, ..current.clone() };
            Record::RegisterBroker { id, registration }
        };
        let change = |state| Record::BrokerChange { id, epoch: current.epoch, state };
        let active_epoch = self.last_active_epoch(id).unwrap_or(current.epoch);
        let is_active_epoch_new = before.last_active_epoch(id) != Some(active_epoch);
        let is_fenced_again = active_epoch == current.epoch && current.state != BrokerState::Active;
        match before.broker(id) {
            Some(old) if **old == *current && !is_active_epoch_new => Vec::new(),
            Some(old) if old.epoch == current.epoch && is_fenced_again && is_active_epoch_new => {
                vec![change(BrokerState::Active), change(current.state)]
            }
            Some(old) if old.epoch == current.epoch => vec![change(current.state)],
            Some(_) if is_fenced_again => {
                vec![register(current.epoch, BrokerState::Active), change(current.state)]
            }
            // The old incarnation was unfenced before the current incarnation registered. Its epoch cannot be
            // registered again with another incarnation id, so change its state instead.
            Some(old) if old.epoch == active_epoch && is_active_epoch_new => {
                let unfence = Record::BrokerChange { id, epoch: active_epoch, state: BrokerState::Active };
                vec![unfence, register(current.epoch, current.state)]
            }
            _ if active_epoch != current.epoch && is_active_epoch_new => {
                vec![register(active_epoch, BrokerState::Active), register(current.epoch, current.state)]
            }
            _ => vec![register(current.epoch, current.state)],
        }
    }

    fn config_changes(&self, before: &Self, records: &mut Vec<Record>) {
        let resources: SortedSet<&ConfigResource> =
            self.config_resources().chain(before.config_resources()).collect();
        for resource in resources {
            let is_deleted_topic =
                matches!(resource, ConfigResource::Topic(id) if self.topic_by_id(*id).is_none());
            if is_deleted_topic {
                continue;
            }
            let (old_config, current) = (before.config(resource), self.config(resource));
            let names: SortedSet<&String> = old_config.keys().chain(current.keys()).collect();
            for name in names.into_iter().filter(|name| old_config.get(*name) != current.get(*name)) {
                let (resource, value) = (resource.clone(), current.get(name).cloned());
                records.push(Record::Config { resource, name: name.clone(), value });
            }
        }
    }

    fn quota_changes(&self, before: &Self, records: &mut Vec<Record>) {
        let entities: SortedSet<_> = self.quotas().chain(before.quotas()).map(|(entity, _)| entity).collect();
        for entity in entities {
            let value = |image: &Self, key: &String| image.quota(entity).and_then(|q| q.get(key)).copied();
            let keys_of = |image| Self::quota(image, entity).into_iter().flat_map(|quota| quota.keys());
            let keys: SortedSet<&String> = keys_of(before).chain(keys_of(self)).collect();
            for key in keys.into_iter().filter(|key| value(before, key) != value(self, key)) {
                let (entity, value) = (entity.clone(), value(self, key));
                records.push(Record::ClientQuota { entity, key: key.clone(), value });
            }
        }
    }
}

/// Whether a topic was deleted and then restored from a backup under the same id. This is assumed if no
/// ordinary change can lead from `before` to `current`: the name differs, a partition is missing, or a
/// partition's epochs changed in a way that elections cannot explain.
fn is_restored_since(current: &Topic, before: &Topic) -> bool {
    let continues = |old: &PartitionState, state: &PartitionState| {
        let elections = i64::from(state.leader_epoch.0) - i64::from(old.leader_epoch.0);
        let changes = i64::from(state.partition_epoch.0) - i64::from(old.partition_epoch.0);
        state == old || (changes > 0 && (0..changes + RESTORED_EPOCH_LEAD).contains(&elections))
    };
    let mut partitions = before.partitions.iter();
    let all_continue = partitions
        .all(|(index, old)| current.partitions.get(index).is_some_and(|state| continues(old, state)));
    current.name != before.name || !all_continue
}

fn topic_changes(current: &Topic, before: Option<&Topic>, records: &mut Vec<Record>) {
    if before.is_none() {
        records.push(Record::Topic { id: current.id, name: current.name.to_string() });
    }
    for (index, state) in current.partitions.iter() {
        let partition = topic_partition(current.id, index.0);
        match before.and_then(|topic| topic.partitions.get(index)) {
            Some(old) if old == state => {}
            Some(_) => records.push(Record::PartitionChange { partition, state: state.clone() }),
            None => records.push(Record::Partition { partition, state: state.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{BrokerEpoch, LeaderEpoch, ProducerId, TopicId};
    use crate::metadata::QuotaEntity;

    fn registration(epoch: i64) -> BrokerRegistration {
        BrokerRegistration {
            incarnation: [epoch as u8; 16],
            epoch: BrokerEpoch(epoch),
            endpoints: Vec::new(),
            rack: None,
            state: BrokerState::Active,
            directory_id: [0; 16],
            features: Vec::new(),
        }
    }

    #[test]
    fn a_replica_failure_ends_with_the_broker_incarnation_or_the_replica() {
        let (id, one, two) = (TopicId([1; 16]), BrokerId(1), BrokerId(2));
        let state = PartitionState::new(vec![one, two], vec![two]);
        let failed = |epoch| Record::ReplicaHealth {
            partition: topic_partition(id, 0),
            broker: one,
            epoch: BrokerEpoch(epoch),
            is_failed: true,
            sequence: 1,
        };
        let image = MetadataImage::default().replayed(&[
            Record::RegisterBroker { id: one, registration: registration(5) },
            Record::Topic { id, name: "t".to_owned() },
            Record::Partition { partition: topic_partition(id, 0), state: state.clone() },
        ]);
        assert_eq!(
            image.replayed(&[failed(4)]).failed_replicas().count(),
            0,
            "a failure of an older incarnation is ignored"
        );
        let image = image.replayed(&[failed(5)]);
        assert!(image.is_replica_failed(topic_partition(id, 0), one));
        assert_eq!(MetadataImage::restore(&image.snapshot(), image.offset()), image);
        let reassigned = PartitionState { replicas: vec![two], ..state.elect(two) };
        for clearing_record in [
            Record::RegisterBroker { id: one, registration: registration(6) },
            Record::UnregisterBroker { id: one, epoch: BrokerEpoch(5) },
            Record::RemoveTopic { id },
            Record::PartitionChange { partition: topic_partition(id, 0), state: reassigned },
        ] {
            let after = image.replayed([&clearing_record]);
            assert_eq!(after.failed_replicas().count(), 0, "{clearing_record:?}");
            let replayed = image.replayed(&after.changes_since(&image));
            assert_eq!(replayed.failed_replicas().count(), 0, "{clearing_record:?}");
        }
        let partition = topic_partition(id, 0);
        let removed = PartitionState { replicas: vec![two], ..state.elect(two) };
        let added_again = PartitionState { replicas: vec![one, two], ..removed.elect(two) };
        let after =
            image.replayed(&[removed, added_again].map(|state| Record::PartitionChange { partition, state }));
        let replayed = image.replayed(&after.changes_since(&image));
        assert_eq!(replayed.failures, after.failures, "a snapshot hides that the replica was recreated");

        let same = Record::RegisterBroker { id: one, registration: registration(5) };
        assert!(
            image.replayed(&[same]).is_replica_failed(topic_partition(id, 0), one),
            "the same incarnation registers again"
        );
    }

    /// Returns every sequence of images that six broker events can produce. Each event registers, unfences,
    /// fences or unregisters the broker.
    fn histories() -> Vec<Vec<MetadataImage>> {
        let id = BrokerId(1);
        let mut histories = vec![vec![MetadataImage::default()]];
        for step in 1..=6 {
            let fenced = BrokerRegistration { state: BrokerState::Fenced, ..registration(step) };
            let mut longer = Vec::new();
            for history in &histories {
                let current = &history[history.len() - 1];
                let mut events = vec![Record::RegisterBroker { id, registration: fenced.clone() }];
                if let Some(old) = current.broker(id) {
                    let epoch = old.epoch;
                    events.push(Record::BrokerChange { id, epoch, state: BrokerState::Active });
                    events.push(Record::BrokerChange { id, epoch, state: BrokerState::Fenced });
                    events.push(Record::UnregisterBroker { id, epoch });
                }
                let follow = |event| history.iter().cloned().chain([current.replayed([&event])]).collect();
                longer.extend(events.into_iter().map(follow));
            }
            histories = longer;
        }
        histories
    }

    #[test]
    fn the_last_active_epoch_survives_snapshots_and_gaps() {
        let id = BrokerId(1);
        let broker_state = |image: &MetadataImage| (image.broker(id).cloned(), image.last_active_epoch(id));
        for history in histories() {
            let last = &history[history.len() - 1];
            let restored = MetadataImage::restore(&last.snapshot(), last.offset());
            assert_eq!(broker_state(&restored), broker_state(last), "{history:#?}");
            for before in &history {
                let replayed = before.replayed(&last.changes_since(before));
                assert_eq!(broker_state(&replayed), broker_state(last), "{before:#?} {history:#?}");
            }
        }
    }

    fn config(topic: TopicId, value: Option<&str>) -> Record {
        let (resource, name) = (ConfigResource::Topic(topic), "retention.ms".to_owned());
        Record::Config { resource, name, value: value.map(str::to_owned) }
    }

    #[test]
    fn a_topic_that_was_deleted_and_restored_is_removed_first() {
        let (id, one) = (TopicId([1; 16]), BrokerId(1));
        let first = PartitionState::new(vec![one], vec![one]);
        let created = |name: &str, state: &PartitionState| {
            let partition = Record::Partition { partition: topic_partition(id, 0), state: state.clone() };
            [Record::Topic { id, name: name.to_owned() }, partition, config(id, Some("1"))]
        };
        let before = MetadataImage::default().replayed(&created("t", &first));
        let restored = PartitionState { leader_epoch: LeaderEpoch(100_001), ..first.clone() };
        for (name, state) in [("t", restored.clone()), ("t", restored.elect(one)), ("other", first.clone())] {
            let after = before.replayed([&Record::RemoveTopic { id }]).replayed(&created(name, &state));
            let expected = [&[Record::RemoveTopic { id }][..], &created(name, &state)].concat();
            assert_eq!(after.changes_since(&before), expected);
        }
        let elected = Record::PartitionChange { partition: topic_partition(id, 0), state: first.elect(one) };
        assert_eq!(before.replayed([&elected]).changes_since(&before), [elected]);
    }

    #[test]
    fn the_changes_transform_one_image_into_the_other() {
        let (old, retained, new) = (TopicId([1; 16]), TopicId([2; 16]), TopicId([3; 16]));
        let (one, two) = (BrokerId(1), BrokerId(2));
        let state = PartitionState::new(vec![one, two], vec![one, two]);
        let topic = |id: TopicId, name: &str| Record::Topic { id, name: name.to_owned() };
        let partition =
            |id, index| Record::Partition { partition: topic_partition(id, index), state: state.clone() };
        let registered = |id| Record::RegisterBroker { id, registration: registration(5) };
        let health = |id, broker, is_failed| Record::ReplicaHealth {
            partition: topic_partition(id, 0),
            broker,
            epoch: BrokerEpoch(5),
            is_failed,
            sequence: if is_failed { 1 } else { 2 },
        };
        let before = MetadataImage::default().replayed(&[
            registered(one),
            registered(two),
            Record::Cluster { id: "c".to_owned() },
            topic(old, "same-name"),
            partition(old, 0),
            config(old, Some("1")),
            topic(retained, "kept"),
            partition(retained, 0),
            config(retained, Some("1")),
            health(old, one, true),
            health(retained, one, true),
            Record::Feature { name: "gone".to_owned(), level: 1 },
            Record::ClientQuota { entity: QuotaEntity(vec![]), key: "k".to_owned(), value: Some(1.0) },
        ]);
        let after = before.replayed(&[
            Record::RemoveTopic { id: old },
            topic(new, "same-name"),
            partition(new, 0),
            Record::PartitionChange { partition: topic_partition(retained, 0), state: state.elect(two) },
            partition(retained, 1),
            config(retained, None),
            Record::Feature { name: "gone".to_owned(), level: 0 },
            Record::Feature { name: "new".to_owned(), level: 2 },
            Record::ClientQuota { entity: QuotaEntity(vec![]), key: "k".to_owned(), value: None },
            Record::ProducerIds { next: ProducerId(1000) },
            health(retained, one, false),
            health(retained, two, true),
        ]);
        assert!(
            after.is_replica_failed(topic_partition(retained, 0), two)
                && !after.is_replica_failed(topic_partition(old, 0), one)
        );
        let changes = after.changes_since(&before);
        let normalize = |image: MetadataImage| MetadataImage::restore(&image.snapshot(), after.offset());
        assert_eq!(normalize(before.replayed(&changes)), normalize(after.clone()), "{changes:#?}");
        assert_eq!(after.changes_since(&after), []);
    }
}
