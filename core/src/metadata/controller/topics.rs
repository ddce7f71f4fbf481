//! Plans the changes for CreateTopics and DeleteTopics requests, and the creation of internal topics.

use super::{ApiError, Controller, Plan, PlanContext, duplicates, internal_topics, tiering_settings};
use crate::config::{
    BROKER, BrokerConfig, ConfigLayers, ConfigMap, ConfigSource, MIN_INSYNC_REPLICAS, SettingDefinition,
    TOPIC, effective_min_isr, validate_topic,
};
use crate::ids::{BrokerId, TopicId};
use crate::metadata::features::{FORMAT_DEFAULT_FACTORS, FORMAT_FEATURE};
use crate::metadata::healing::HealingRecord;
use crate::metadata::placement::{
    DEFAULT_REPLICATION_FACTOR_SETTING, ReplicaPlacer, auto_replication_factor, cap_replication_factor,
};
use crate::metadata::records::{ConfigResource, PartitionState, Record, topic_partition};
use crate::metadata::topic_name::{self, METADATA_TOPIC};
use crate::sorted::SortedSet;
use highwater_protocol::messages::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
    CreateTopicsResponse, DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use highwater_protocol::{ErrorCode, Uuid};

/// The maximum number of partitions that one CreateTopics request may create, so that a mistyped number cannot
/// exhaust memory and disk.
pub(super) const PARTITIONS_PER_REQUEST_MAX: usize = 100_000;

impl Controller {
    /// Plans the records that create the topics of a CreateTopics request. Each topic succeeds or fails
    /// independently. `topic_ids` must contain a fresh random id for each requested topic; the ids also seed
    /// the replica placement. Panics if there are too few ids.
    pub fn plan_create_topics(
        &self,
        context: PlanContext<'_>,
        request: &CreateTopicsRequest,
        topic_ids: &[TopicId],
    ) -> Plan<CreateTopicsResponse> {
        assert!(topic_ids.len() >= request.topics.len(), "one id for each topic");
        let repeated = duplicates(request.topics.iter().map(|topic| &topic.name));
        let mut planned = TopicCreationBatch::default();
        let mut reported = SortedSet::new();
        let mut results = Vec::new();
        for (topic, id) in request.topics.iter().zip(topic_ids) {
            let result = if repeated.contains(&topic.name) {
                if !reported.insert(&topic.name) {
                    continue;
                }
                Err(ApiError::new(ErrorCode::InvalidRequest, "The request names this topic more than once."))
            } else {
                internal_topics::check_name_not_reserved(&self.latest, &topic.name)
                    .and_then(|()| self.plan_topic(context, topic, *id, &mut planned))
            };
            results.push(result.unwrap_or_else(|rejection| CreatableTopicResult {
                name: topic.name.clone(),
                error_code: rejection.code,
                error_message: Some(rejection.message),
                ..CreatableTopicResult::default()
            }));
        }
        let records = if request.validate_only { Vec::new() } else { planned.records };
        if request.validate_only {
            results.iter_mut().for_each(|result| result.topic_id = Uuid::ZERO);
        }
        Plan { records, response: CreateTopicsResponse { throttle_time_ms: 0, topics: results } }
    }

    /// Plans the creation of an internal topic such as `__consumer_offsets`. The replication factor is capped
    /// at the number of registered brokers that are not being decommissioned.
    /// Produces no records if the topic exists.
    pub fn plan_internal_topic(
        &self,
        context: PlanContext<'_>,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
        id: TopicId,
    ) -> Plan<Result<(), ErrorCode>> {
        let factor = usize::try_from(replication_factor).unwrap_or(1);
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: cap_replication_factor(&self.latest, factor),
            configs: configs
                .iter()
                .map(|(name, value)| CreatableTopicConfig {
                    name: (*name).to_owned(),
                    value: Some((*value).to_owned()),
                })
                .collect(),
            ..CreatableTopic::default()
        };
        if self.latest.topic(name).is_some() {
            return Plan { records: Vec::new(), response: Ok(()) };
        }
        let mut planned = TopicCreationBatch::default();
        let response =
            self.plan_topic(context, &topic, id, &mut planned).map(drop).map_err(|rejection| rejection.code);
        Plan { records: planned.records, response }
    }

    /// Plans the records that remove the topics of a DeleteTopics request, given by name or id. Each topic
    /// succeeds or fails independently, and all fail if `delete.topic.enable` is false.
    pub fn plan_delete_topics(
        &self,
        context: PlanContext<'_>,
        request: &DeleteTopicsRequest,
    ) -> Plan<DeleteTopicsResponse> {
        // Versions below 6 list the topic names in a separate field.
        let by_name = request
            .topic_names
            .iter()
            .map(|name| DeleteTopicState { name: Some(name.clone()), topic_id: Uuid::ZERO });
        let topics: Vec<DeleteTopicState> = request.topics.iter().cloned().chain(by_name).collect();
        let config = self.broker_config(context);
        let targets = DeletionTargets::from_topics(&topics);
        let mut rejected = SortedSet::new();
        let mut records = Vec::new();
        let mut responses = Vec::new();
        for topic in &topics {
            let planned = if config.delete_topic {
                self.plan_delete_topic(topic, &targets, &config)
            } else {
                Err(ApiError::new(
                    ErrorCode::TopicDeletionDisabled,
                    "This cluster deletes no topics: delete.topic.enable is false.",
                ))
            };
            match planned {
                Ok(None) => {}
                Ok(Some((id, name))) => {
                    records.push(Record::RemoveTopic { id });
                    responses.push(DeletableTopicResult {
                        name: Some(name),
                        topic_id: Uuid(id.0),
                        ..DeletableTopicResult::default()
                    });
                }
                // A topic that the request lists more than once gets a single error.
                Err(rejection) if targets.is_repeated(topic) && !rejected.insert(deletion_key(topic)) => {
                    drop(rejection);
                }
                Err(rejection) => responses.push(DeletableTopicResult {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    error_code: rejection.code,
                    error_message: Some(rejection.message),
                }),
            }
        }
        Plan { records, response: DeleteTopicsResponse { throttle_time_ms: 0, responses } }
    }

    /// Resolves one item of a DeleteTopics request to the id and name of the topic to delete. Returns `None` if
    /// the item gives an id and another item gives the same topic's name: the topic is not deleted, and the
    /// other item reports the error.
    fn plan_delete_topic(
        &self,
        requested: &DeleteTopicState,
        targets: &DeletionTargets<'_>,
        config: &BrokerConfig,
    ) -> Result<Option<(TopicId, String)>, ApiError> {
        let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message));
        match &requested.name {
            Some(_) if !requested.topic_id.is_zero() => {
                invalid("A topic to delete is given by its name or by its id, not by both.")
            }
            None if requested.topic_id.is_zero() => invalid("A topic to delete needs a name or an id."),
            Some(_) if targets.is_repeated(requested) => {
                invalid("The request names this topic more than once.")
            }
            None if targets.is_repeated(requested) => {
                invalid("The request names this topic id more than once.")
            }
            Some(name) => {
                let topic = self.latest.topic(name).ok_or_else(unknown_topic)?;
                internal_topics::check_deletion(topic, config)?;
                if targets.ids.contains(&Uuid(topic.id.0)) {
                    return invalid("The request names this topic by its id as well.");
                }
                Ok(Some((topic.id, topic.name.to_string())))
            }
            None => {
                let topic = self.latest.topic_by_id(TopicId(requested.topic_id.0)).ok_or_else(|| {
                    ApiError::new(ErrorCode::UnknownTopicId, "There is no topic with this id.")
                })?;
                internal_topics::check_deletion(topic, config)?;
                if targets.repeated.contains(&(Some(&*topic.name), Uuid::ZERO)) {
                    return invalid("The request also names this topic by its name, and more than once.");
                }
                let is_named = targets.names.contains(&*topic.name);
                Ok((!is_named).then(|| (topic.id, topic.name.to_string())))
            }
        }
    }

    fn plan_topic(
        &self,
        context: PlanContext<'_>,
        topic: &CreatableTopic,
        id: TopicId,
        planned: &mut TopicCreationBatch,
    ) -> Result<CreatableTopicResult, ApiError> {
        self.check_new_name(&topic.name, &planned.collision_keys)?;
        let configs = self.check_new_configs(context, topic, id, planned)?;
        let partitions = if topic.assignments.is_empty() {
            self.place_new_topic(context, topic, id, &configs, planned)?
        } else {
            self.check_assignments(topic)?
        };
        planned.partitions += partitions.len();
        if planned.partitions > PARTITIONS_PER_REQUEST_MAX {
            return Err(ApiError::new(
                ErrorCode::InvalidPartitions,
                format!("A request may create at most {PARTITIONS_PER_REQUEST_MAX} partitions."),
            ));
        }
        planned.collision_keys.extend(topic_name::collision_key(&topic.name));
        let result = new_topic_result(topic, id, &partitions, planned.described_settings(&configs));
        let resource = ConfigResource::Topic(id);
        planned.records.push(Record::Topic { id, name: topic.name.clone() });
        planned.records.extend(
            (0..)
                .zip(partitions)
                .map(|(index, state)| Record::Partition { partition: topic_partition(id, index), state }),
        );
        planned.records.extend(configs.into_iter().map(|(name, value)| Record::Config {
            resource: resource.clone(),
            name,
            value: Some(value),
        }));
        let is_factor_chosen = topic.replication_factor != -1
            || !topic.assignments.is_empty()
            || self.is_default_factor_configured(context);
        if !is_factor_chosen && self.latest.feature_level(FORMAT_FEATURE) >= FORMAT_DEFAULT_FACTORS {
            planned
                .records
                .push(Record::Healing(HealingRecord::DefaultFactor { topic: id, is_default: true }));
        }
        Ok(result)
    }

    pub(super) fn check_new_name(
        &self,
        name: &str,
        new_collision_keys: &SortedSet<String>,
    ) -> Result<(), ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidTopicException, message));
        if name == METADATA_TOPIC {
            let message = format!("The name {METADATA_TOPIC} is reserved for the metadata of the cluster.");
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        if let Err(error) = topic_name::validate(name) {
            return invalid(error.to_string());
        }
        if let Some(topic) = self.latest.topic(name) {
            let mut message = format!("A topic named '{name}' already exists.");
            // A client that has just deleted the topic cannot know that a mirror has copied it again.
            if let Some(copy) = self.latest.mirrors().topic(topic.id).filter(|it| !it.phase.is_writable()) {
                message += &format!(
                    " It is a read-only copy, which the mirror {mirror} makes again after each deletion. To free the \
                     name, run `highwater mirror create {mirror} --exclude-topics {name}`, and then delete the topic.",
                    mirror = copy.mirror
                );
            }
            return Err(ApiError::new(ErrorCode::TopicAlreadyExists, message));
        }
        if let Some(other) = self.latest.colliding_topic(name) {
            return invalid(format!(
                "A topic '{name}' cannot exist beside {other}: metrics show '.' and '_' alike."
            ));
        }
        if topic_name::collision_key(name).is_some_and(|key| new_collision_keys.contains(&key)) {
            return invalid(format!(
                "The request has two topics like '{name}': metrics show '.' and '_' alike."
            ));
        }
        Ok(())
    }

    fn check_new_configs(
        &self,
        context: PlanContext<'_>,
        topic: &CreatableTopic,
        id: TopicId,
        planned: &mut TopicCreationBatch,
    ) -> Result<ConfigMap, ApiError> {
        let invalid = |message: String| ApiError::new(ErrorCode::InvalidConfig, message);
        let null: Vec<_> =
            topic.configs.iter().filter(|c| c.value.is_none()).map(|c| c.name.as_str()).collect();
        if !null.is_empty() {
            return Err(invalid(format!("These settings have no value: {}", null.join(","))));
        }
        let mut configs: ConfigMap =
            topic.configs.iter().map(|c| (c.name.clone(), c.value.clone().unwrap_or_default())).collect();
        if topic_name::is_internal(&topic.name) {
            tiering_settings::check_internal(&topic.name, &configs)?;
            internal_topics::require_compaction(&topic.name, id, &mut configs)?;
        }
        if planned.settings.as_ref().is_some_and(|(checked, _)| *checked == configs) {
            return Ok(configs);
        }
        super::configs::check_sizes(&configs)?;
        let static_config = self.agreed_static_config(context);
        let layers = self.latest.layers(context.node, &static_config);
        validate_topic(&layers, &configs).map_err(|error| invalid(error.to_string()))?;
        self.check_tiering_of_new_topic(&layers, &configs)?;
        planned.settings = Some((configs.clone(), describe_settings(&layers, &configs)));
        Ok(configs)
    }

    fn place_new_topic(
        &self,
        context: PlanContext<'_>,
        topic: &CreatableTopic,
        id: TopicId,
        settings: &ConfigMap,
        planned: &mut TopicCreationBatch,
    ) -> Result<Vec<PartitionState>, ApiError> {
        let reject = |code, message: &str| Err(ApiError::new(code, message));
        let (count, factor) = match (topic.num_partitions, topic.replication_factor) {
            (_, factor) if factor < -1 || factor == 0 => {
                return reject(
                    ErrorCode::InvalidReplicationFactor,
                    "The replication factor must be 1 or more, or -1 for the broker's default.",
                );
            }
            (count, _) if count < -1 || count == 0 => {
                return reject(
                    ErrorCode::InvalidPartitions,
                    "The number of partitions must be 1 or more, or -1 for the broker's default.",
                );
            }
            (count, factor) => {
                let (default_count, default_factor) = *planned.defaults.get_or_insert_with(|| {
                    let config = self.broker_config(context);
                    (config.num_partitions, self.default_replication_factor(context, &config))
                });
                let count = if count == -1 { default_count } else { count };
                (count, if factor == -1 { default_factor } else { factor })
            }
        };
        if usize::try_from(count).is_ok_and(|count| count > PARTITIONS_PER_REQUEST_MAX) {
            let message = format!("A request may create at most {PARTITIONS_PER_REQUEST_MAX} partitions.");
            return reject(ErrorCode::InvalidPartitions, &message);
        }
        let placer = ReplicaPlacer::for_topic(&self.latest, id, settings);
        (0..count).map(|index| self.place_partition(&placer, index, factor)).collect()
    }

    /// Returns the replication factor for a topic that is created without one. This is
    /// `default.replication.factor` if it is set. Otherwise it is the number of registered brokers that are not
    /// being decommissioned, limited to between one and three.
    fn default_replication_factor(&self, context: PlanContext<'_>, config: &BrokerConfig) -> i16 {
        if self.is_default_factor_configured(context) {
            config.default_replication_factor
        } else {
            auto_replication_factor(&self.latest)
        }
    }

    fn is_default_factor_configured(&self, context: PlanContext<'_>) -> bool {
        let definition =
            BROKER.definition(DEFAULT_REPLICATION_FACTOR_SETTING).expect("the name is a broker setting");
        self.with_layers(context, |layers| layers.broker(definition).source) != ConfigSource::Default
    }

    /// Returns the initial state of partition `index`, with replicas on the brokers that `placer` chooses.
    /// Fails with INVALID_REPLICATION_FACTOR if too few brokers are available.
    pub(super) fn place_partition(
        &self,
        placer: &ReplicaPlacer,
        index: i32,
        replication_factor: i16,
    ) -> Result<PartitionState, ApiError> {
        let replicas = placer.replicas(index, replication_factor).map_err(|reason| {
            let message = format!("A replication factor of {replication_factor} is not possible: {reason}");
            ApiError::new(ErrorCode::InvalidReplicationFactor, message)
        })?;
        let isr = self.initial_isr(&replicas);
        Ok(PartitionState::new(replicas, isr))
    }

    fn check_assignments(&self, topic: &CreatableTopic) -> Result<Vec<PartitionState>, ApiError> {
        if topic.replication_factor != -1 {
            let message = "A topic with assigned replicas gets its replication factor from them: send -1.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        if topic.num_partitions != -1 {
            let message = "A topic with assigned replicas gets its number of partitions from them: send -1.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        let invalid = |message: String| ApiError::new(ErrorCode::InvalidReplicaAssignment, message);
        let mut assignments: Vec<_> = topic.assignments.iter().collect();
        assignments.sort_by_key(|assignment| assignment.partition_index);
        for pair in assignments.windows(2) {
            if pair[0].partition_index == pair[1].partition_index {
                let index = pair[0].partition_index;
                return Err(invalid(format!("Partition {index} has more than one list of replicas.")));
            }
        }
        if !(0..).zip(&assignments).all(|(index, assignment)| assignment.partition_index == index) {
            return Err(invalid(
                "Partitions with assigned replicas must be numbered from 0 without gaps.".to_owned(),
            ));
        }
        let factor = assignments[0].broker_ids.len();
        assignments
            .iter()
            .map(|assignment| {
                self.assigned_partition(assignment.partition_index, &assignment.broker_ids, factor)
            })
            .collect()
    }

    /// Validates a manual replica assignment, and returns the state of a new partition on exactly those
    /// `brokers`.
    pub(super) fn assigned_partition(
        &self,
        index: i32,
        brokers: &[i32],
        replication_factor: usize,
    ) -> Result<PartitionState, ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
        if brokers.is_empty() {
            return invalid("A partition needs at least one replica.".to_owned());
        }
        let mut sorted = brokers.to_vec();
        sorted.sort_unstable();
        if let Some(unknown) = sorted.iter().find(|id| self.latest.broker(BrokerId(**id)).is_none()) {
            return invalid(format!(
                "A replica is assigned to broker {unknown}, which this cluster does not have."
            ));
        }
        if let Some(pair) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
            return invalid(format!("Two replicas of one partition are assigned to broker {}.", pair[0]));
        }
        if brokers.len() != replication_factor {
            return invalid(format!(
                "All partitions need as many replicas: one has {}, others have {replication_factor}.",
                brokers.len()
            ));
        }
        let replicas: Vec<BrokerId> = brokers.iter().copied().map(BrokerId).collect();
        let isr = self.initial_isr(&replicas);
        if isr.is_empty() {
            return invalid(format!(
                "Partition {index} needs a replica on a running broker: all its brokers are fenced or stopping."
            ));
        }
        Ok(PartitionState::new(replicas, isr))
    }

    /// Returns the ISR of a new partition: the `replicas` on active brokers. Brokers with a disk fault are
    /// excluded, unless every active replica has one.
    fn initial_isr(&self, replicas: &[BrokerId]) -> Vec<BrokerId> {
        let is_active =
            |id: &BrokerId| self.latest.broker(*id).is_some_and(|registration| registration.is_active());
        let mut isr: Vec<BrokerId> = replicas.iter().copied().filter(is_active).collect();
        let is_healthy = |id: &BrokerId| self.latest.disk_fault(*id).is_none();
        if isr.iter().any(is_healthy) {
            isr.retain(is_healthy);
        }
        isr
    }
}

/// Returns all effective settings of a new topic, for the CreateTopics response. `configs` are the topic's own
/// settings, and `layers` is the broker configuration that supplies the defaults.
fn describe_settings(layers: &ConfigLayers<'_>, configs: &ConfigMap) -> Vec<CreatableTopicConfigs> {
    let config = |definition: &'static SettingDefinition| {
        let value = layers.topic(configs, definition);
        CreatableTopicConfigs {
            name: definition.name.to_owned(),
            value: value.text.map(|text| definition.canonical(&text)),
            read_only: false,
            config_source: value.source as i8,
            is_sensitive: definition.is_sensitive(),
        }
    };
    TOPIC.definitions().map(config).collect()
}

fn new_topic_result(
    topic: &CreatableTopic,
    id: TopicId,
    partitions: &[PartitionState],
    mut configs: Vec<CreatableTopicConfigs>,
) -> CreatableTopicResult {
    let replicas = partitions.first().map_or(0, |partition| partition.replicas.len());
    if let Some(min_isr) = configs.iter_mut().find(|config| config.name == MIN_INSYNC_REPLICAS)
        && min_isr.config_source == ConfigSource::Default as i8
    {
        min_isr.value = Some(effective_min_isr(None, replicas).to_string());
    }
    CreatableTopicResult {
        name: topic.name.clone(),
        topic_id: Uuid(id.0),
        num_partitions: i32::try_from(partitions.len()).expect("bounded above"),
        replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        configs: Some(configs),
        ..CreatableTopicResult::default()
    }
}

/// The accumulated records and totals of one CreateTopics request.
///
/// It also caches the results that many topics share, because planning blocks the controller, including its
/// messages to the other voters.
#[derive(Default)]
struct TopicCreationBatch {
    records: Vec<Record>,
    collision_keys: SortedSet<String>,
    partitions: usize,
    /// The cluster's default partition count and replication factor, cached on first use.
    defaults: Option<(i32, i16)>,
    /// A cache for the most recently validated topic: its requested settings, and all its effective settings
    /// for the response.
    settings: Option<(ConfigMap, Vec<CreatableTopicConfigs>)>,
}

impl TopicCreationBatch {
    /// Returns the cached effective settings of the most recently validated topic. Panics unless `configs` are
    /// that topic's requested settings.
    fn described_settings(&self, configs: &ConfigMap) -> Vec<CreatableTopicConfigs> {
        let (checked, described) = self.settings.as_ref().expect("the topic's settings were validated");
        assert_eq!(checked, configs, "the cached settings belong to this topic");
        described.clone()
    }
}

/// The topic names and ids that a DeleteTopics request lists, collected to detect duplicates. A topic that the
/// request lists more than once is not deleted.
struct DeletionTargets<'a> {
    names: SortedSet<&'a str>,
    ids: SortedSet<Uuid>,
    repeated: SortedSet<DeletionKey<'a>>,
}

/// The name and id by which one item of a DeleteTopics request identifies its topic.
type DeletionKey<'a> = (Option<&'a str>, Uuid);

fn deletion_key(topic: &DeleteTopicState) -> DeletionKey<'_> {
    (topic.name.as_deref(), topic.topic_id)
}

impl<'a> DeletionTargets<'a> {
    fn from_topics(topics: &'a [DeleteTopicState]) -> Self {
        let by_name = topics.iter().filter(|topic| topic.topic_id.is_zero());
        let all: Vec<_> = topics.iter().map(deletion_key).collect();
        Self {
            names: by_name.filter_map(|topic| topic.name.as_deref()).collect(),
            ids: topics.iter().filter(|topic| topic.name.is_none()).map(|topic| topic.topic_id).collect(),
            repeated: duplicates(all.iter()).into_iter().copied().collect(),
        }
    }

    fn is_repeated(&self, topic: &DeleteTopicState) -> bool {
        self.repeated.contains(&deletion_key(topic))
    }
}

pub(super) fn unknown_topic() -> ApiError {
    ApiError::new(ErrorCode::UnknownTopicOrPartition, "There is no such topic or partition.")
}
