//! The metadata image: the cluster's metadata at one offset of the metadata log. Only the replay of records
//! changes it.

use super::cow_map::CowMap;
use super::directory_generation::DirectoryGenerations;
use super::disks::DiskFaults;
use super::failures::{ReplicaFailures, ReportedHealth};
use super::features::{
    FORMAT_CLIENT_METRICS, FORMAT_FEATURE, FORMAT_REPLICA_HEALTH, FORMAT_SCHEMAS, FORMAT_TIERING,
};
use super::healing::HealingImage;
use super::mirrors::MirrorsImage;
use super::records::{
    BrokerRegistration, BrokerState, ConfigResource, PartitionState, QuotaEntity, Record, topic_partition,
};
use super::topic_name::collision_key;
use crate::config::{BrokerConfig, ConfigLayers, ConfigMap, ShareGroupConfig, TopicConfig};
use crate::coordinator::internal_topics::InternalTopic;
use crate::ids::{BrokerEpoch, BrokerId, Offset, PartitionIndex, ProducerId, TopicId, TopicPartition};
use crate::security::SecurityMetadata;
use crate::sorted::SortedMap;
use crate::tier::ManifestPointer;
use crate::voters::Membership;
use std::sync::Arc;

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    pub id: TopicId,
    pub name: Arc<str>,
    /// The state of each partition, numbered consecutively from 0.
    pub partitions: CowMap<PartitionIndex, PartitionState>,
}

impl Topic {
    /// Whether this is an internal topic that the cluster uses itself, rather than a user's topic.
    pub fn is_internal(&self) -> bool {
        InternalTopic::identify(&self.name, self.id).is_some()
    }

    /// Returns the topic's number of partitions.
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).expect("partition indexes are i32")
    }
}

/// The cluster's metadata after replaying the metadata log up to an offset. A clone costs only a few reference
/// counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataImage {
    offset: Offset,
    cluster_id: Option<Arc<str>>,
    topics: CowMap<Arc<str>, Arc<Topic>>,
    names: CowMap<TopicId, Arc<str>>,
    /// The topic names that contain '.' or '_', keyed by the name with every '.' replaced by '_'. Used to
    /// detect names that collide in metrics.
    collisions: CowMap<String, Arc<str>>,
    pub(super) configs: CowMap<ConfigResource, Arc<ConfigMap>>,
    /// An index of `configs`: the topics that are durable by their own settings.
    pub(super) durable_topics: CowMap<TopicId, ()>,
    quotas: CowMap<QuotaEntity, Arc<SortedMap<String, f64>>>,
    brokers: CowMap<BrokerId, Arc<BrokerRegistration>>,
    /// For each broker that has registered again and has not been unfenced since, the last earlier epoch in
    /// which it may have been active. A broker in its first registration has no entry.
    never_unfenced: CowMap<BrokerId, BrokerEpoch>,
    /// The safest value that the registered brokers have announced for each static setting that must have one
    /// value across the cluster, such as `min.insync.replicas`. Derived from the broker registrations.
    pub(super) agreed: Arc<ConfigMap>,
    features: CowMap<String, i16>,
    next_producer_id: ProducerId,
    pub(super) evidence: super::evidence::EvidenceByPartition,
    pub(super) failures: ReplicaFailures,
    pub(super) disks: DiskFaults,
    security: SecurityMetadata,
    pointers: CowMap<TopicPartition, ManifestPointer>,
    store_mark: Option<u64>,
    restored_generation: u32,
    store_lease: Arc<super::StoreLease>,
    mirrors: MirrorsImage,
    healing: HealingImage,
    pub(super) directory_generations: DirectoryGenerations,
    membership: Arc<Membership>,
}

/// The empty configuration that is returned for resources without settings.
const NO_CONFIG: &ConfigMap = &ConfigMap::new();

impl MetadataImage {
    /// Returns the offset up to which the metadata log has been replayed, which is the offset of the next
    /// record.
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the cluster id, or `None` before the first record.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Returns the topic with this name.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    /// Returns the topic with this id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(&id)?)
    }

    /// Iterates over all topics in name order.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.values()
    }

    /// Iterates in name order over the topics whose names are at least `name`.
    pub(crate) fn topics_from(&self, name: &str) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.iter_from(name).map(|(_, topic)| topic)
    }

    /// Iterates over all partitions, each with its topic, in the order of topic names and indexes.
    pub fn partitions(&self) -> impl Iterator<Item = (&Topic, TopicPartition, &PartitionState)> {
        self.topics().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(move |(index, state)| (&**topic, topic_partition(topic.id, index.0), state))
        })
    }

    /// Returns the number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the state of a partition, or `None` if the partition does not exist.
    pub fn partition(&self, partition: TopicPartition) -> Option<&PartitionState> {
        self.topic_by_id(partition.topic_id)?.partitions.get(&partition.partition)
    }

    /// Returns the pointer to the partition's manifest, the object that lists its data in tiered storage, or
    /// `None` if it has no manifest yet. A partition never loses its pointer once it has one.
    pub fn pointer(&self, partition: TopicPartition) -> Option<&ManifestPointer> {
        self.pointers.get(&partition)
    }

    /// Iterates over the partitions that have data in tiered storage, ordered by topic id and partition. Each
    /// comes with the pointer to its manifest, the object that lists that data.
    pub fn pointers(&self) -> impl Iterator<Item = (TopicPartition, &ManifestPointer)> {
        self.pointers.iter().map(|(partition, pointer)| (*partition, pointer))
    }

    /// Iterates over the partitions whose manifest pointers were added, changed or removed since `before`. If this
    /// image descends from `before`, the comparison skips the pointers that both still share in memory.
    pub fn pointer_changes_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = TopicPartition> {
        let removed = before.pointers.entries_not_in(&self.pointers);
        let removed = removed.filter(|(partition, _)| !self.pointers.contains_key(partition));
        self.pointers.entries_not_in(&before.pointers).chain(removed).map(|(partition, _)| *partition)
    }

    /// Returns the random number that identifies this cluster to its object store, and distinguishes clusters
    /// to which operators gave the same cluster id. The controller generates it when it first has an object
    /// store; `None` until then.
    pub const fn store_mark(&self) -> Option<u64> {
        self.store_mark
    }

    /// Returns the generation in which this cluster took ownership of the object store when it was restored
    /// from a backup, or 0 if it was never restored. The store's ownership marker, the object that names the
    /// cluster allowed to write, gets a higher generation with each restore.
    pub const fn restored_generation(&self) -> u32 {
        self.restored_generation
    }

    /// Returns the cluster's lease on the object store that it uses for tiered storage.
    pub fn store_lease(&self) -> &super::StoreLease {
        &self.store_lease
    }

    /// Returns the metadata records that update `before` to this image in the fields that determine which
    /// cluster may write to the object store. These fields are the cluster's random identifier, the generation
    /// of its last restore from a backup, and its lease on the store.
    pub(super) fn store_ownership_changes_since(&self, before: &Self) -> Vec<Record> {
        let mut records = Vec::new();
        if let (None, Some(mark)) = (before.store_mark, self.store_mark) {
            records.push(Record::StoreMark { mark });
        }
        if self.restored_generation != before.restored_generation {
            records.push(Record::Restored { generation: self.restored_generation });
        }
        if self.store_lease != before.store_lease {
            records.push(Record::StoreLease(self.store_lease().clone()));
        }
        records
    }

    /// Returns another topic whose name collides with `name` in metrics, where '.' and '_' are equivalent.
    pub(crate) fn colliding_topic(&self, name: &str) -> Option<&str> {
        self.collisions.get(&collision_key(name)?).map(|other| &**other).filter(|other| *other != name)
    }

    /// Returns the registration of a broker, or `None` if the broker is not registered.
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<BrokerRegistration>> {
        self.brokers.get(&id)
    }

    /// Returns the last broker epoch in which a broker may have been a leader or ISR member, or `None` if the
    /// broker is not registered.
    ///
    /// This is the current epoch, unless the broker has registered again and has not been unfenced since.
    /// Nothing then depends on the new registration, and the broker may never have learned its epoch.
    pub(crate) fn last_active_epoch(&self, id: BrokerId) -> Option<BrokerEpoch> {
        let before = self.never_unfenced.get(&id).copied();
        before.or_else(|| self.broker(id).map(|registration| registration.epoch))
    }

    /// Returns the operators' choices of voters, the dedicated controllers, and the nodes that are leaving.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Iterates over all registered brokers in id order.
    pub fn brokers(&self) -> impl Iterator<Item = (BrokerId, &Arc<BrokerRegistration>)> {
        self.brokers.iter().map(|(id, registration)| (*id, registration))
    }

    /// Returns the registered brokers that an operator has drained.
    pub fn drained_brokers(&self) -> crate::sorted::SortedSet<BrokerId> {
        super::controller::drained_brokers(self)
    }

    /// Whether a broker's replica can neither lead nor be in the ISR, because its log has failed. The failure
    /// ends when the broker reports the replica as healthy or registers with a new epoch.
    pub fn is_replica_failed(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        self.failures.contains(partition, broker)
    }

    /// Returns the replicas whose logs are currently marked as failed. Replicas that have recovered are
    /// omitted.
    pub(crate) fn failed_replicas(&self) -> impl Iterator<Item = (TopicPartition, BrokerId)> {
        let failed = self.failures.iter().filter(|(_, _, health)| health.is_failed);
        failed.map(|(partition, broker, _)| (partition, broker))
    }

    /// Returns the dynamic settings that are set directly on `resource`.
    pub fn config(&self, resource: &ConfigResource) -> &ConfigMap {
        self.configs.get(resource).map_or(NO_CONFIG, |config| config)
    }

    /// Iterates over the resources that have at least one dynamic setting.
    pub fn config_resources(&self) -> impl Iterator<Item = &ConfigResource> {
        self.configs.iter().map(|(resource, _)| resource)
    }

    /// Iterates over all client quota entities and their quota values.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaEntity, &SortedMap<String, f64>)> {
        self.quotas.iter().map(|(entity, values)| (entity, &**values))
    }

    /// Returns the quotas set on exactly this entity, without falling back to default entities.
    pub fn quota(&self, entity: &QuotaEntity) -> Option<&SortedMap<String, f64>> {
        self.quotas.get(entity).map(|values| &**values)
    }

    /// Returns the cluster's ACLs, SCRAM credentials and delegation tokens.
    pub const fn security(&self) -> &SecurityMetadata {
        &self.security
    }

    /// Returns the mirrors that copy other clusters into this cluster.
    pub const fn mirrors(&self) -> &MirrorsImage {
        &self.mirrors
    }

    /// Returns the marks of the controller's own reassignments, and the default healing mode.
    pub const fn healing(&self) -> &HealingImage {
        &self.healing
    }

    /// Iterates over the finalized features and their levels (KIP-584).
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features.iter().map(|(name, level)| (name.as_str(), *level))
    }

    /// Returns the finalized level of a feature, or 0 if the feature is not finalized.
    pub fn feature_level(&self, feature: &str) -> i16 {
        self.features.get(feature).copied().unwrap_or_default()
    }

    /// Whether brokers may report failed replica logs, because the finalized [`FORMAT_FEATURE`] level
    /// guarantees that every node can read such records.
    pub fn supports_replica_health(&self) -> bool {
        self.feature_level(FORMAT_FEATURE) >= FORMAT_REPLICA_HEALTH
    }

    /// Whether client metrics settings may be stored, because the finalized [`FORMAT_FEATURE`] level guarantees
    /// that every node can read them.
    pub(crate) fn supports_client_metrics(&self) -> bool {
        self.feature_level(FORMAT_FEATURE) >= FORMAT_CLIENT_METRICS
    }

    /// Whether the finalized [`FORMAT_FEATURE`] level guarantees that every node can run the schema registry,
    /// so that its topic may be created.
    pub fn supports_schemas(&self) -> bool {
        self.feature_level(FORMAT_FEATURE) >= FORMAT_SCHEMAS
    }

    /// Whether the metadata may contain pointers to partitions' manifests in tiered storage, because the
    /// finalized [`FORMAT_FEATURE`] level guarantees that every node can read them.
    pub fn supports_pointers(&self) -> bool {
        self.feature_level(FORMAT_FEATURE) >= FORMAT_TIERING
    }

    /// Returns the first producer id that has not been allocated.
    pub const fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// Returns a broker's settings, layered by source: its dynamic settings, the dynamic cluster defaults, and
    /// `static_config`, the settings from its file, environment and command line.
    pub fn layers<'a>(&'a self, broker: BrokerId, static_config: &'a ConfigMap) -> ConfigLayers<'a> {
        ConfigLayers {
            dynamic: self.config(&ConfigResource::Broker(broker)),
            dynamic_default: self.config(&ConfigResource::BrokerDefault),
            static_config,
        }
    }

    /// Returns the effective settings of a topic on a broker that was started with `static_config`. They
    /// reflect the values on which all brokers must agree, and any mirror that writes to the topic.
    pub fn topic_config(&self, broker: BrokerId, static_config: &ConfigMap, topic: TopicId) -> TopicConfig {
        let config = self.writable_topic_config(broker, static_config, topic);
        match self.mirrors.role_of(topic) {
            Some(role) => config.with_mirror_role(role),
            None => config,
        }
    }

    /// Like [`Self::topic_config`], but returns the settings that apply once no mirror writes to the topic.
    pub fn writable_topic_config(
        &self,
        broker: BrokerId,
        static_config: &ConfigMap,
        topic: TopicId,
    ) -> TopicConfig {
        let settings = self.config(&ConfigResource::Topic(topic));
        let static_config = self.with_agreed_values(static_config);
        let layers = self.layers(broker, &static_config);
        let mut config = TopicConfig::resolve(&layers, settings);
        config.acks_durable = config.acks_durable || self.has_inherited_durability(topic, &config);
        config.has_durable_transactions =
            !config.acks_durable && self.has_durable_transactions(topic, &layers);
        config
    }

    /// Returns the effective settings of a share group on a broker that was started with `static_config`.
    pub fn share_group_config(
        &self,
        broker: BrokerId,
        static_config: &ConfigMap,
        group_id: &str,
    ) -> ShareGroupConfig {
        let group_settings = self.config(&ConfigResource::Group(group_id.to_owned()));
        ShareGroupConfig::resolve(&self.layers(broker, static_config), group_settings)
    }

    /// Returns the effective settings of a broker that was started with `static_config`. They reflect the
    /// dynamic settings and the values on which all brokers must agree.
    pub fn broker_config(&self, broker: BrokerId, static_config: &ConfigMap) -> BrokerConfig {
        BrokerConfig::resolve(&self.layers(broker, &self.with_agreed_values(static_config)))
    }

    /// Whether `other` has the same inputs for [`Self::broker_config`], which is far more costly than this check.
    pub fn has_same_broker_settings(&self, other: &Self, broker: BrokerId) -> bool {
        let resources = [ConfigResource::Broker(broker), ConfigResource::BrokerDefault];
        self.agreed == other.agreed
            && resources.iter().all(|resource| self.config(resource) == other.config(resource))
    }

    /// Applies one record to the image and advances its offset.
    ///
    /// # Panics
    /// Panics if the record contradicts earlier records. The controller never plans such a record, so the log
    /// cannot have come from it.
    pub fn replay(&mut self, record: &Record) {
        match record {
            Record::Cluster { id } => {
                assert!(
                    self.cluster_id.as_deref().is_none_or(|existing| existing == id),
                    "the cluster's id changed"
                );
                self.cluster_id = Some(id.as_str().into());
            }
            Record::Topic { id, name } => self.replay_topic(*id, name),
            Record::RemoveTopic { id } => self.replay_remove_topic(*id),
            Record::Partition { partition, state } => {
                let before =
                    self.topic_mut(partition.topic_id).partitions.insert(partition.partition, state.clone());
                assert!(before.is_none(), "{partition:?} was created twice");
            }
            Record::PartitionChange { partition, state } => self.replay_partition_change(*partition, state),
            Record::Config { resource, name, value } => self.replay_config(resource, name, value.as_ref()),
            Record::ClientQuota { entity, key, value } => self.replay_client_quota(entity, key, *value),
            Record::RegisterBroker { id, registration } => self.replay_register_broker(*id, registration),
            Record::BrokerChange { id, epoch, state } => self.replay_broker_change(*id, *epoch, *state),
            Record::UnregisterBroker { id, epoch } => {
                if self.brokers.get(id).is_some_and(|registration| registration.epoch == *epoch) {
                    self.brokers.remove(id);
                    self.never_unfenced.remove(id);
                    self.failures.update_registration(*id, None);
                    self.disks.update_registration(*id, None);
                    self.agreed = Arc::new(self.safest_announced());
                }
            }
            Record::DiskHealth { broker, epoch, fault } => self.replay_disk_health(*broker, *epoch, *fault),
            Record::ElectionEvidence { partition, evidence } => {
                self.replay_evidence(*partition, evidence.clone());
            }
            Record::Security(record) => self.security.replay(record),
            Record::Mirror(record) => self.mirrors.replay(record),
            Record::Membership(membership) => self.membership = Arc::new(Membership::clone(membership)),
            Record::Healing(record) => self.healing.replay(record),
            Record::DirectoryGeneration { broker, epoch, generation } => {
                self.directory_generations.insert(*broker, (*epoch, *generation));
            }
            Record::Pointer { partition, pointer } => {
                assert!(self.partition(*partition).is_some(), "{partition:?} does not exist");
                self.pointers.insert(*partition, *pointer);
            }
            Record::StoreMark { mark } => {
                assert!(self.store_mark.is_none(), "the cluster's store mark was set twice");
                self.store_mark = Some(*mark);
            }
            Record::Restored { generation } => self.restored_generation = *generation,
            Record::StoreLease(lease) => self.store_lease = Arc::new(lease.clone()),
            Record::ProducerIds { next } => {
                assert!(*next >= self.next_producer_id, "producer ids were allocated twice");
                self.next_producer_id = *next;
            }
            Record::Feature { name, level: 0 } => {
                self.features.remove(name.as_str());
            }
            Record::Feature { name, level } => {
                self.features.insert(name.clone(), *level);
            }
            Record::ReplicaHealth { partition, broker, epoch, is_failed, sequence } => {
                let health = ReportedHealth { epoch: *epoch, is_failed: *is_failed, sequence: *sequence };
                self.replay_replica_health(*partition, *broker, health);
            }
        }
        self.offset = self.offset.plus(1);
    }

    /// Advances the image's offset past `records` control records of the metadata quorum, which occupy log
    /// offsets but contain no metadata.
    pub fn skip_records(&mut self, records: i64) {
        self.offset = self.offset.plus(records);
    }

    /// Returns a copy of this image with `records` replayed onto it.
    #[must_use]
    pub fn replayed<'a>(&self, records: impl IntoIterator<Item = &'a Record>) -> Self {
        let mut image = self.clone();
        for record in records {
            image.replay(record);
        }
        image
    }

    /// Returns a snapshot: records that recreate this image when replayed. The snapshot does not include the
    /// image's offset; see [`MetadataImage::restore`].
    pub fn snapshot(&self) -> Vec<Record> {
        let mut records = Vec::new();
        records.extend(self.cluster_id.iter().map(|id| Record::Cluster { id: id.to_string() }));
        records.extend(self.features().map(|(name, level)| Record::Feature { name: name.to_owned(), level }));
        for (id, registration) in self.brokers() {
            records.extend(self.registration_since(&Self::default(), id, registration));
        }
        for topic in self.topics() {
            records.push(Record::Topic { id: topic.id, name: topic.name.to_string() });
            for (index, state) in topic.partitions.iter() {
                records.push(Record::Partition {
                    partition: topic_partition(topic.id, index.0),
                    state: state.clone(),
                });
            }
        }
        for (resource, config) in self.configs.iter() {
            for (name, value) in config.iter() {
                let (resource, name) = (resource.clone(), name.clone());
                records.push(Record::Config { resource, name, value: Some(value.clone()) });
            }
        }
        for (entity, values) in self.quotas() {
            for (key, value) in values {
                records.push(Record::ClientQuota {
                    entity: entity.clone(),
                    key: key.clone(),
                    value: Some(*value),
                });
            }
        }
        if self.next_producer_id != ProducerId::default() {
            records.push(Record::ProducerIds { next: self.next_producer_id });
        }
        records.extend(self.store_ownership_changes_since(&Self::default()));
        records.extend(self.healing.changes_since(&HealingImage::default()));
        records.extend(self.generation_changes_since(&DirectoryGenerations::default()));
        records.extend(self.membership.changes_since(&Membership::default()));
        records.extend(self.evidence_changes_since(&Self::default()));
        records.extend(self.failures.snapshot());
        records.extend(self.disks.changes_since(&DiskFaults::default()));
        records.extend(
            self.pointers().map(|(partition, pointer)| Record::Pointer { partition, pointer: *pointer }),
        );
        records.extend(
            self.security.changes_since(&SecurityMetadata::default()).into_iter().map(Record::Security),
        );
        records.extend(self.mirrors.changes_since(&MirrorsImage::default()).into_iter().map(Record::Mirror));
        records
    }

    /// Rebuilds an image from the records of a snapshot that ends at `offset`.
    pub fn restore<'a>(snapshot: impl IntoIterator<Item = &'a Record>, offset: Offset) -> Self {
        Self { offset, ..Self::default().replayed(snapshot) }
    }

    /// Panics if the image is internally inconsistent.
    pub fn assert_invariants(&self) {
        assert_eq!(self.topics.len(), self.names.len(), "one id for each name");
        for topic in self.topics() {
            assert_eq!(self.names.get(&topic.id), Some(&topic.name), "the topic id maps to the topic's name");
            let indexes = topic.partitions.iter().map(|(index, _)| index.0);
            assert!(
                indexes.eq(0..topic.partition_count()),
                "partitions of {} are numbered from 0",
                topic.name
            );
            for (index, state) in topic.partitions.iter() {
                let is_failed =
                    |broker: &BrokerId| self.is_replica_failed(topic_partition(topic.id, index.0), *broker);
                assert!(!state.isr.iter().any(is_failed), "no failed replica is in the ISR");
                assert!(
                    state.isr.iter().all(|broker| state.replicas.contains(broker)),
                    "the ISR is a subset of the replicas"
                );
                assert!(
                    state.elr.iter().all(|broker| state.replicas.contains(broker)),
                    "the ELR is a subset of the replicas"
                );
                assert!(
                    !state.isr.iter().any(|broker| state.elr.contains(broker)),
                    "ISR and ELR are disjoint"
                );
                assert!(
                    state.leader.is_none_or(|leader| state.isr.contains(&leader)),
                    "the leader is in the ISR"
                );
            }
        }
        for (partition, pointer) in self.pointers() {
            assert!(self.partition(partition).is_some(), "a pointer belongs to a partition");
            assert!(pointer.is_consistent(), "the pointer of {partition:?} is inconsistent");
        }
        for (partition, _) in self.healing.marks() {
            let state = self.partition(partition).expect("a healing mark belongs to a partition");
            assert!(state.is_reassigning() || !self.healing.is_moving(partition), "a marked move is ongoing");
        }
        self.mirrors.assert_invariants(|id| self.names.contains_key(&id));
        for resource in self.config_resources() {
            if let ConfigResource::Topic(id) = resource {
                assert!(self.names.contains_key(id), "settings belong to a topic");
            }
            assert!(!self.config(resource).is_empty(), "resources without settings are removed");
        }
    }

    fn topic_mut(&mut self, id: TopicId) -> &mut Topic {
        let topic = self.names.get(&id).and_then(|name| self.topics.get_mut(name));
        Arc::make_mut(topic.unwrap_or_else(|| panic!("no topic has the id {id}")))
    }

    fn replay_topic(&mut self, id: TopicId, name: &str) {
        let name: Arc<str> = name.into();
        let topic = Topic { id, name: name.clone(), partitions: CowMap::default() };
        assert!(
            self.topics.insert(name.clone(), Arc::new(topic)).is_none(),
            "topic {name} was created twice"
        );
        assert!(self.names.insert(id, name.clone()).is_none(), "topic id {id} was assigned twice");
        if let Some(key) = collision_key(&name) {
            self.collisions.insert(key, name);
        }
    }

    fn replay_remove_topic(&mut self, id: TopicId) {
        let name = self.names.remove(&id).unwrap_or_else(|| panic!("no topic has the id {id}"));
        let topic = self.topics.remove(&name).expect("every known topic id has a topic");
        for (index, _) in topic.partitions.iter() {
            self.evidence.remove(&topic_partition(id, index.0));
            self.pointers.remove(&topic_partition(id, index.0));
            self.healing.remove(topic_partition(id, index.0));
        }
        self.configs.remove(&ConfigResource::Topic(id));
        self.durable_topics.remove(&id);
        self.failures.remove_topic(id);
        self.mirrors.remove_topic(id);
        if let Some(key) = collision_key(&name) {
            self.collisions.remove(&key);
        }
    }

    fn replay_partition_change(&mut self, partition: TopicPartition, state: &PartitionState) {
        self.track_election(partition, state);
        let before = self.topic_mut(partition.topic_id).partitions.get_mut(&partition.partition);
        let before = before.unwrap_or_else(|| panic!("{partition:?} does not exist"));
        assert!(
            before.partition_epoch < state.partition_epoch,
            "the partition epoch of {partition:?} did not increase"
        );
        assert!(before.leader_epoch <= state.leader_epoch, "the leader epoch of {partition:?} decreased");
        *before = state.clone();
        self.healing.update_partition(partition, state);
        self.prune_evidence(partition);
        self.failures.retain_replicas(partition, &state.replicas);
    }

    /// Whether `broker` is registered with `epoch`, and has a replica of `partition`.
    pub(super) fn is_current_replica(
        &self,
        partition: TopicPartition,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) -> bool {
        self.broker(broker).is_some_and(|registration| registration.epoch == epoch)
            && self.partition(partition).is_some_and(|state| state.replicas.contains(&broker))
    }

    fn replay_replica_health(&mut self, partition: TopicPartition, broker: BrokerId, health: ReportedHealth) {
        if self.is_current_replica(partition, broker, health.epoch) {
            self.failures.set(partition, broker, health);
        }
    }

    fn replay_config(&mut self, resource: &ConfigResource, name: &str, value: Option<&String>) {
        let mut config = self.configs.get(resource).cloned().unwrap_or_default();
        let entries = Arc::make_mut(&mut config);
        match value {
            Some(value) => entries.insert(name.to_owned(), value.clone()),
            None => entries.remove(name),
        };
        if config.is_empty() {
            self.configs.remove(resource);
        } else {
            self.configs.insert(resource.clone(), config);
        }
        self.index_durable_topic(resource);
    }

    fn replay_client_quota(&mut self, entity: &QuotaEntity, key: &str, value: Option<f64>) {
        let mut quota = self.quotas.get(entity).cloned().unwrap_or_default();
        let values = Arc::make_mut(&mut quota);
        match value {
            Some(value) => values.insert(key.to_owned(), value),
            None => values.remove(key),
        };
        if quota.is_empty() {
            self.quotas.remove(entity);
        } else {
            self.quotas.insert(entity.clone(), quota);
        }
    }

    fn replay_register_broker(&mut self, id: BrokerId, registration: &BrokerRegistration) {
        let last_active = self.last_active_epoch(id);
        let before = self.brokers.insert(id, Arc::new(registration.clone()));
        let is_same_incarnation = before.as_ref().is_some_and(|before| {
            before.epoch == registration.epoch && before.incarnation == registration.incarnation
        });
        let is_later = before.is_none_or(|before| before.epoch < registration.epoch);
        assert!(is_same_incarnation || is_later, "the epoch of broker {id} decreased");
        if registration.state == BrokerState::Active {
            self.never_unfenced.remove(&id);
        } else if !is_same_incarnation && let Some(last_active) = last_active {
            self.never_unfenced.insert(id, last_active);
        }
        self.failures.update_registration(id, Some(registration.epoch));
        self.disks.update_registration(id, Some(registration.epoch));
        self.agreed = Arc::new(self.safest_announced());
    }

    fn replay_broker_change(&mut self, id: BrokerId, epoch: BrokerEpoch, state: BrokerState) {
        if let Some(registration) =
            self.brokers.get_mut(&id).filter(|registration| registration.epoch == epoch)
        {
            Arc::make_mut(registration).state = state;
            if state == BrokerState::Active {
                self.never_unfenced.remove(&id);
            }
        }
    }
}
