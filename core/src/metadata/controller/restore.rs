//! Plans the restore of topics from a backup. A full-cluster restore also includes settings, quotas, users and
//! ACLs.
//!
//! A restore is a single batch. A cluster that had applied half of a backup would write new backups without the
//! other half, and garbage collection would then delete that half from the object store.
//!
//! Everything that is already configured in the new cluster stays. A restore only adds metadata, except that it
//! replaces the internal topics that early clients caused the cluster to create.

use super::restore_conditions::{RetentionOutcome, SettingsComparison, retention_outcome};
use super::{ApiError, Controller, Plan, PlanContext, configs, resource_type};
use crate::config::{
    BrokerConfig, ConfigMap, MIN_INSYNC_REPLICAS, TopicConfig, fit_local_limits, validate_topic,
};
use crate::coordinator::internal_topics::{SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use crate::ids::{PartitionIndex, TopicId};
use crate::metadata::placement::{ReplicaPlacer, placement_brokers};
use crate::metadata::records::{ConfigResource, PartitionState, Record, topic_partition};
use crate::metadata::restoration::{
    ExistingTopic, RESTORATION_BYTES_MAX, RestorePayload, RestoreTargetSummary, RestoredTopic, is_restorable,
};
use crate::metadata::topic_name::{self, METADATA_TOPIC};
use crate::metadata::{FORMAT_FEATURE, FORMAT_TIERING};
use crate::security::scram::{Hash, ITERATIONS, check_user_name};
use crate::security::{Acl, SecurityRecord};
use crate::sorted::{SortedMap, SortedSet};
use crate::tier::PointerKind;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, CreateAclsRequest, EntityData,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestResource, OpData, RestoreResponse,
};

pub(super) const ALL_RECORDS_EXPIRED: &str = "All records of the topic are older than its retention, and would be deleted at once. Keep \
    them with --set retention.ms=-1, or accept that with --allow-expired-records.";

const BACKUP: &str = "highwater.tiering.backup";

/// The maximum number of notes for the operator in one restore response. Further notes are only counted.
const NOTES_MAX: usize = 100;

/// An upper bound on the bytes that a record occupies in a batch in addition to its value.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// The highest version that a restore accepts in a partition's pointer to its data in the object store. It
/// leaves headroom for later increments.
const POINTER_VERSION_MAX: u64 = u64::MAX / 2;
/// The highest leader epoch that a restore accepts, which leaves headroom for later elections.
const LEADER_EPOCH_MAX: i32 = i32::MAX / 2;
/// The highest next producer id that a restore accepts, which leaves headroom for later allocations.
const PRODUCER_ID_MAX: i64 = i64::MAX / 2;

impl Controller {
    /// Returns the summary of this cluster that `highwater restore` needs to prepare its request. The caller
    /// adds the parts that are not in the metadata, such as which cluster owns the object store.
    pub fn restore_target_summary(&self, context: PlanContext<'_>) -> RestoreTargetSummary {
        let image = &self.latest;
        let static_config = self.agreed_static_config(context);
        let layers = image.layers(context.node, &static_config);
        let tiering = BrokerConfig::resolve(&layers).tiering;
        let offline = image.brokers().filter(|(_, registration)| !registration.is_active());
        let topics = image.topics().map(|topic| ExistingTopic {
            id: topic.id,
            name: topic.name.to_string(),
            is_internal: topic.is_internal(),
        });
        RestoreTargetSummary {
            cluster_id: image.cluster_id().unwrap_or_default().to_owned(),
            store_mark: image.store_mark(),
            restored_generation: image.restored_generation(),
            metadata_offset: image.offset(),
            store_url: tiering.store.map(|store| store.url),
            ownership_marker: None,
            backup_interval_ms: u64::try_from(tiering.backup_interval.as_millis()).unwrap_or(u64::MAX),
            delete_delay_ms: u64::try_from(tiering.delete_delay.as_millis()).unwrap_or(u64::MAX),
            is_compacted_by_default: TopicConfig::resolve(&layers, &ConfigMap::new()).cleanup_policy.compact,
            offline_nodes: offline.map(|(id, _)| id).collect(),
            topics: topics.collect(),
            checks_protection: true,
        }
    }

    /// Plans the restore of topics and other metadata from a backup as one batch: either all of it or nothing.
    /// Repeating a completed restore succeeds without records, so the request can be retried.
    pub fn plan_restore(
        &self,
        context: PlanContext<'_>,
        restoration: &RestorePayload,
    ) -> Plan<RestoreResponse> {
        let is_done = match restoration.generation {
            Some(generation) => self.latest.restored_generation() >= generation,
            None => restoration.topics.iter().all(|topic| self.has_restored(topic)),
        };
        if is_done {
            return Plan { records: Vec::new(), response: RestoreResponse::default() };
        }
        let controller = Self::new(self.latest.clone());
        let mut planner = RestorePlanner { controller, context, records: Vec::new(), notes: Vec::new() };
        match planner.restore(restoration) {
            Ok(()) => {
                let RestorePlanner { records, mut notes, .. } = planner;
                if notes.len() > NOTES_MAX {
                    let omitted = notes.split_off(NOTES_MAX).len();
                    notes.push(format!("There are {omitted} more such notes."));
                }
                Plan { records, response: RestoreResponse { notes, ..RestoreResponse::default() } }
            }
            Err(ApiError { code, message }) => {
                Plan { records: Vec::new(), response: RestoreResponse::refused(code, message) }
            }
        }
    }

    /// Whether the `requested` topic has already been restored: a topic with its name and id exists, and
    /// partition 0 has at least the requested leader epoch. An original topic that was never deleted has the
    /// same id, but lower leader epochs.
    fn has_restored(&self, requested: &RestoredTopic) -> bool {
        let Some(topic) = self.latest.topic(&requested.name).filter(|topic| topic.id == requested.id) else {
            return false;
        };
        let first = topic.partitions.get(&PartitionIndex(0)).zip(requested.partitions.first());
        first.is_some_and(|(state, requested)| state.leader_epoch >= requested.leader_epoch)
    }
}

/// Accumulates the records and operator notes of one restore while it is validated.
struct RestorePlanner<'a> {
    /// A copy of the controller that has replayed `records`, so that each step is validated against the
    /// preceding steps.
    controller: Controller,
    context: PlanContext<'a>,
    records: Vec<Record>,
    notes: Vec<String>,
}

impl RestorePlanner<'_> {
    fn restore(&mut self, restoration: &RestorePayload) -> Result<(), ApiError> {
        self.check_request(restoration)?;
        if restoration.generation.is_some() {
            self.prepare_empty_cluster(restoration)?;
            // The defaults come first: the settings of topics are checked against them.
            self.add_settings(&restoration.records)?;
            self.keep_backups_enabled(&restoration.conditions.old_defaults)?;
            self.add_quotas(&restoration.records);
            self.add_users(&restoration.records)?;
            self.add_acls(restoration.records.iter().filter_map(|record| match record {
                Record::Security(SecurityRecord::Acl(acl, true)) => Some(acl),
                _ => None,
            }))?;
            if self.controller.latest.supports_redundancy() {
                self.add(
                    restoration.records.iter().filter(|record| matches!(record, Record::Mirror(_))).cloned(),
                );
            }
            if restoration.next_producer_id > self.controller.latest.next_producer_id() {
                self.add([Record::ProducerIds { next: restoration.next_producer_id }]);
            }
        }
        let access = self.controller.plan_restored_access(self.context, restoration);
        let mut comparison =
            self.controller.compare_with_backup(self.context, restoration, access.weaknesses)?;
        self.add_acls(access.acls.iter())?;
        self.notes.extend(access.notes);
        self.notes.append(&mut comparison.notes);
        let topics = self.preserve_retention(restoration, &comparison)?;
        self.add_topics(&topics)?;
        if restoration.generation.is_some() && self.controller.latest.supports_redundancy() {
            self.add([Record::Healing(crate::metadata::HealingRecord::AdviseByDefault)]);
        }
        self.add(restoration.generation.map(|generation| Record::Restored { generation }));

        let bytes: usize =
            self.records.iter().map(|record| record.encode().len() + RECORD_OVERHEAD_BYTES).sum();
        if bytes > RESTORATION_BYTES_MAX {
            let message = format!(
                "The metadata of a restore can have {RESTORATION_BYTES_MAX} bytes, and these have {bytes}."
            );
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
        Ok(())
    }

    fn add(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.controller.latest.replay(&record);
            self.records.push(record);
        }
    }

    fn check_request(&self, restoration: &RestorePayload) -> Result<(), ApiError> {
        let level = self.controller.latest.feature_level(FORMAT_FEATURE);
        if level < FORMAT_TIERING {
            let message = format!(
                "A restore needs level {FORMAT_TIERING} of {FORMAT_FEATURE}, and this cluster has level {level}."
            );
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
        }
        if self.controller.broker_config(self.context).tiering.store.is_none() {
            return Err(invalid(
                "This cluster has no object store: set highwater.tiering.url on every node.",
            ));
        }
        if !restoration.records.iter().all(is_restorable) || restoration.next_producer_id.0 > PRODUCER_ID_MAX
        {
            return Err(invalid("The request has metadata that no restore brings."));
        }
        let has_internal_topic = restoration.topics.iter().any(|topic| topic_name::is_internal(&topic.name));
        if restoration.generation.is_none() && (has_internal_topic || !restoration.records.is_empty()) {
            return Err(invalid("Internal topics, users and ACLs come back only with a whole cluster."));
        }
        Ok(())
    }

    /// Prepares for a full-cluster restore: rejects it if the cluster has user topics, or schemas that would
    /// conflict, and removes the internal topics that the backup replaces.
    fn prepare_empty_cluster(&mut self, restoration: &RestorePayload) -> Result<(), ApiError> {
        let image = self.controller.latest.clone();
        let user_topics =
            Vec::from_iter(image.topics().filter(|topic| !topic.is_internal()).map(|topic| &*topic.name));
        if !user_topics.is_empty() {
            let message = format!(
                "Only a cluster without topics can take a whole backup, and this one has {}. Stop the clients and \
                 delete these topics, or start the nodes with empty data directories.",
                format_names(&user_topics)
            );
            return Err(ApiError::new(ErrorCode::TopicAlreadyExists, message));
        }
        let replaced = SortedSet::from_iter(restoration.topics.iter().map(|topic| topic.name.as_str()));
        for topic in image.topics().filter(|topic| replaced.contains(&*topic.name)) {
            // The registry creates its topic for the first schema, so the topic holds user data. The other
            // internal topics only hold state about user topics.
            if topic.id == SCHEMAS_TOPIC_ID {
                let message = format!(
                    "Somebody has registered schemas in this cluster ({SCHEMAS_TOPIC}), and the backup gives their ids \
                     to other schemas. Stop the clients, and start the nodes with empty data directories."
                );
                return Err(ApiError::new(ErrorCode::TopicAlreadyExists, message));
            }
            self.add([Record::RemoveTopic { id: topic.id }]);
        }
        Ok(())
    }

    /// Adds the backup's broker defaults, group settings and client metrics subscriptions, validated as in
    /// IncrementalAlterConfigs. Values that the cluster already has are not overwritten. Invalid broker
    /// defaults fail the restore; other invalid settings only produce a note for the operator.
    fn add_settings(&mut self, records: &[Record]) -> Result<(), ApiError> {
        let mut requested: SortedMap<&ConfigResource, Vec<_>> = SortedMap::new();
        for record in records {
            let Record::Config { resource, name, value } = record else { continue };
            match self.controller.latest.config(resource).get(name) {
                None => {
                    requested.entry(resource).or_default().push(
                        IncrementalAlterConfigsRequestAlterableConfig {
                            name: name.clone(),
                            config_operation: 0,
                            value: value.clone(),
                        },
                    );
                }
                Some(existing) if Some(existing) == value.as_ref() => {}
                Some(_) => {
                    self.notes.push(format!(
                        "{name} of {} keeps the value of this cluster.",
                        resource_description(resource)
                    ));
                }
            }
        }
        // The map yields the broker defaults before the group settings that they limit.
        for (resource, configs) in requested {
            let (resource_type, resource_name) = match resource {
                ConfigResource::Group(id) => (resource_type::GROUP, id.clone()),
                ConfigResource::ClientMetrics(name) => (resource_type::CLIENT_METRICS, name.clone()),
                _ => (resource_type::BROKER, String::new()),
            };
            let resources =
                vec![IncrementalAlterConfigsRequestResource { resource_type, resource_name, configs }];
            let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
            let plan = self.controller.plan_incremental_alter_configs(self.context, &request);
            self.add(plan.records);
            let Some(reason) = plan.response.responses.into_iter().find_map(|result| result.error_message)
            else {
                continue;
            };
            let message =
                format!("The settings of {} cannot be restored: {reason}", resource_description(resource));
            // Without the old defaults, the cluster might delete records that the old cluster retained.
            if *resource == ConfigResource::BrokerDefault {
                return Err(ApiError::new(ErrorCode::InvalidConfig, message));
            }
            self.notes.push(message);
        }
        Ok(())
    }

    /// Turns backups on if the old cluster had them in its settings files, and this cluster has no value of its own. The
    /// next backup would otherwise continue the branch without the records of the downloaded topics.
    fn keep_backups_enabled(&mut self, old_defaults: &ConfigMap) -> Result<(), ApiError> {
        let was_enabled = old_defaults.get(BACKUP).is_some_and(|value| value == "true");
        if !was_enabled || self.controller.broker_config(self.context).tiering.back_up_all_topics {
            return Ok(());
        }
        let resource = ConfigResource::BrokerDefault;
        if self.context.static_config.contains_key(BACKUP)
            || self.controller.latest.config(&resource).contains_key(BACKUP)
        {
            self.notes.push(format!(
                "Warning: this cluster turns backups off, so its backups will lack the records of all topics that are \
                 not tiered. `highwater config set {BACKUP}=true` keeps them."
            ));
            return Ok(());
        }
        self.notes
            .push(format!("The old cluster had {BACKUP}=true, so the restore sets it for this cluster."));
        self.add_settings(&[Record::Config {
            resource,
            name: BACKUP.to_owned(),
            value: Some("true".to_owned()),
        }])
    }

    fn add_quotas(&mut self, records: &[Record]) {
        for record in records {
            let Record::ClientQuota { entity, key, value: Some(value) } = record else { continue };
            if self.controller.latest.quota(entity).is_some_and(|existing| existing.contains_key(key)) {
                continue;
            }
            let part = |(kind, name): &(String, Option<String>)| EntityData {
                entity_type: kind.clone(),
                entity_name: name.clone(),
            };
            let entry = AlterClientQuotasRequestEntryData {
                entity: entity.0.iter().map(part).collect(),
                ops: vec![OpData { key: key.clone(), value: *value, remove: false }],
            };
            let request = AlterClientQuotasRequest { entries: vec![entry], validate_only: false };
            let plan = self.controller.plan_alter_client_quotas(&request);
            self.add(plan.records);
            let rejections = plan.response.entries.into_iter().filter_map(|result| result.error_message);
            self.notes.extend(rejections.map(|reason| format!("A quota cannot be restored: {reason}")));
        }
    }

    /// Adds the backup's SCRAM users that the cluster lacks. An existing user retains its current password, and
    /// gets none of the backup's credentials. Also adds the backup's key for deriving fake credentials of
    /// unknown users, if the cluster has none. Fails on an invalid user name or iteration count.
    fn add_users(&mut self, records: &[Record]) -> Result<(), ApiError> {
        let existing = self.controller.latest.security().clone();
        let mut existing_users = SortedSet::new();
        for record in records {
            match record {
                Record::Security(SecurityRecord::Credential(user, _, Some(credential))) => {
                    check_user_name(user).map_err(|error| invalid(error.to_string()))?;
                    if !ITERATIONS.contains(&credential.iterations) {
                        return Err(invalid(format!(
                            "The password of {user} has a wrong number of iterations."
                        )));
                    }
                    if Hash::ALL.iter().any(|hash| existing.credentials.contains_key(&(*hash, user.clone())))
                    {
                        existing_users.insert(user.as_str());
                    } else {
                        self.add([record.clone()]);
                    }
                }
                Record::Security(SecurityRecord::DecoyKey(_)) if existing.decoy_key.is_none() => {
                    self.add([record.clone()]);
                }
                _ => {}
            }
        }
        if !existing_users.is_empty() {
            let users = format_names(&Vec::from_iter(existing_users));
            self.notes
                .push(format!("These users keep the passwords that they have in this cluster: {users}."));
        }
        Ok(())
    }

    fn add_acls<'a>(&mut self, acls: impl Iterator<Item = &'a Acl>) -> Result<(), ApiError> {
        let creations = acls.map(Acl::to_creation);
        let plan = self.controller.plan_create_acls(CreateAclsRequest { creations: creations.collect() });
        // Fail the restore, because a skipped ACL might be a DENY rule.
        if let Some(reason) = plan.response.results.into_iter().find_map(|result| result.error_message) {
            return Err(invalid(format!("An ACL cannot be restored: {reason}")));
        }
        self.add(plan.records);
        Ok(())
    }

    /// Returns the topics with the settings added that make this cluster retain the same records as the old
    /// cluster. Fails if a default of this cluster would delete restored records and the old default is
    /// unknown, or if retention would empty the only restored topic.
    fn preserve_retention(
        &mut self,
        restoration: &RestorePayload,
        comparison: &SettingsComparison,
    ) -> Result<Vec<RestoredTopic>, ApiError> {
        let RestorePayload { topics, conditions, .. } = restoration;
        let image = self.controller.latest.clone();
        let static_config = self.controller.agreed_static_config(self.context);
        let layers = image.layers(self.context.node, &static_config);
        let mut added: SortedMap<String, Vec<&str>> = SortedMap::new();
        let (mut expiring, mut unknown_retention, mut adjusted) = (Vec::new(), Vec::new(), Vec::new());
        for topic in topics {
            let mut settings = topic.settings.clone();
            for setting in comparison.pin_old_defaults(topic, &mut settings) {
                added.entry(setting).or_default().push(&topic.name);
            }
            // Invalid settings are rejected later, when the topic is added.
            if validate_topic(&layers, &settings).is_ok() {
                for setting in fit_local_limits(&layers, &mut settings) {
                    self.notes.push(format!("The tiered topic {} gets {setting}, because the previous value does not fit its retention.", truncate_name(&topic.name)));
                }
                match retention_outcome(
                    topic,
                    &settings,
                    &TopicConfig::resolve(&layers, &settings),
                    conditions,
                ) {
                    RetentionOutcome::NothingExpires => {}
                    RetentionOutcome::ExpiresEntirely
                        if restoration.generation.is_none() && !conditions.allow_weaker_settings =>
                    {
                        return Err(ApiError::new(ErrorCode::PolicyViolation, ALL_RECORDS_EXPIRED));
                    }
                    RetentionOutcome::ExpiresAsBefore | RetentionOutcome::ExpiresEntirely => {
                        expiring.push(topic.name.as_str());
                    }
                    RetentionOutcome::ExpiresByNewDefault => unknown_retention.push(topic.name.as_str()),
                }
            }
            adjusted.push(RestoredTopic { settings, ..topic.clone() });
        }
        if !unknown_retention.is_empty() {
            let message = format!(
                "The default retention of this cluster would delete restored records of {}, and the backup does not \
                 tell the old default. Name it, for example with --set retention.ms=-1 --set retention.bytes=-1.",
                format_names(&unknown_retention)
            );
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
        for (setting, names) in &added {
            let names = format_names(names);
            self.notes.push(format!(
                "These topics keep the old cluster's default {setting} as their own: {names}."
            ));
        }
        if !expiring.is_empty() {
            self.notes.push(format!(
                "Warning: these topics have records beyond their retention, which are deleted at once: {}. To keep them, \
                 restore with --set retention.ms=-1 --set retention.bytes=-1.",
                format_names(&expiring)
            ));
        }
        Ok(adjusted)
    }

    fn add_topics(&mut self, topics: &[RestoredTopic]) -> Result<(), ApiError> {
        let brokers = placement_brokers(&self.controller.latest).len();
        let factor_max = i16::try_from(brokers).unwrap_or(i16::MAX).max(1);
        let mut fewer_replicas = Vec::new();
        let mut fewer_in_sync = Vec::new();
        for topic in topics {
            let mut settings = topic.settings.clone();
            let factor = topic.replication_factor.min(factor_max);
            // The command adds an empty schemas topic with the default factor to reserve a range of schema ids.
            let is_placeholder =
                topic.id == SCHEMAS_TOPIC_ID && topic.partitions.iter().all(|it| it.pointer.is_none());
            if factor < topic.replication_factor && !is_placeholder {
                fewer_replicas.push(topic.name.as_str());
                let in_sync =
                    settings.get(MIN_INSYNC_REPLICAS).and_then(|text| text.trim().parse::<i32>().ok());
                // Leave internal topics unchanged: a small cluster creates them with the same setting, which
                // takes effect once they have more replicas.
                let is_too_high = in_sync.is_some_and(|in_sync| in_sync > i32::from(factor));
                if is_too_high && !topic_name::is_internal(&topic.name) {
                    settings.insert(MIN_INSYNC_REPLICAS.to_owned(), factor.to_string());
                    fewer_in_sync.push(topic.name.as_str());
                }
            }
            self.add_topic(topic, factor, settings).map_err(|ApiError { code, message }| {
                ApiError::new(
                    code,
                    format!("The topic {} cannot be restored. {message}", truncate_name(&topic.name)),
                )
            })?;
        }
        if !fewer_replicas.is_empty() {
            self.notes.push(format!(
                "The replication factor is lowered to {factor_max}, as the cluster has no more brokers: {}.",
                format_names(&fewer_replicas)
            ));
        }
        if !fewer_in_sync.is_empty() {
            self.notes.push(format!(
                "{MIN_INSYNC_REPLICAS} is lowered to {factor_max}: {}.",
                format_names(&fewer_in_sync)
            ));
        }
        Ok(())
    }

    fn add_topic(&mut self, topic: &RestoredTopic, factor: i16, settings: ConfigMap) -> Result<(), ApiError> {
        self.check_name_and_id(topic)?;
        if topic.partitions.is_empty() || factor < 1 {
            return Err(invalid("It has no partitions, or no replicas."));
        }
        configs::check_sizes(&settings)?;
        let resolved = self.controller.with_layers(self.context, |layers| {
            validate_topic(layers, &settings).map(|()| TopicConfig::resolve(layers, &settings))
        });
        let config = resolved.map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;
        let is_compacted = config.cleanup_policy.compact;
        let placer = ReplicaPlacer::for_topic(&self.controller.latest, topic.id, &settings);

        let mut records = vec![Record::Topic { id: topic.id, name: topic.name.clone() }];
        records.extend(settings.into_iter().map(|(name, value)| Record::Config {
            resource: ConfigResource::Topic(topic.id),
            name,
            value: Some(value),
        }));
        for (index, restored) in (0..).zip(&topic.partitions) {
            let (partition, leader_epoch) = (topic_partition(topic.id, index), restored.leader_epoch);
            if !(0..=LEADER_EPOCH_MAX).contains(&leader_epoch.0) {
                return Err(invalid(format!("Partition {index} has the leader epoch {leader_epoch}.")));
            }
            let placed = self.controller.place_partition(&placer, index, factor)?;
            records.push(Record::Partition { partition, state: PartitionState { leader_epoch, ..placed } });

            let Some(pointer) = restored.pointer else { continue };
            let is_valid = pointer.is_consistent()
                && pointer.last_epoch <= leader_epoch
                && pointer.version <= POINTER_VERSION_MAX;
            let is_kind_allowed = match pointer.kind {
                PointerKind::Tiered => !is_compacted,
                PointerKind::Restoring => true,
                // The empty local log would take precedence over the data in the store.
                PointerKind::Saved => false,
            };
            if !is_valid || !is_kind_allowed {
                return Err(invalid(format!(
                    "The pointer of partition {index} does not fit it: {pointer:?}"
                )));
            }
            records.push(Record::Pointer { partition, pointer });
        }
        self.add(records);
        Ok(())
    }

    fn check_name_and_id(&self, RestoredTopic { id, name, .. }: &RestoredTopic) -> Result<(), ApiError> {
        let image = &self.controller.latest;
        let exists = |message: String| Err(ApiError::new(ErrorCode::TopicAlreadyExists, message));
        topic_name::validate(name)
            .map_err(|error| ApiError::new(ErrorCode::InvalidTopicException, error.to_string()))?;
        let has_registry_id = *id == SCHEMAS_TOPIC_ID && name != SCHEMAS_TOPIC;
        if name == METADATA_TOPIC || *id == TopicId::ZERO || has_registry_id {
            return Err(invalid("Its name or its id is reserved."));
        }
        if image.topic(name).is_some() {
            return exists("A topic of this name exists.".to_owned());
        }
        if let Some(other) = image.topic_by_id(*id) {
            return exists(format!("The cluster has it already, under the name {}.", other.name));
        }
        match image.colliding_topic(name) {
            Some(other) => exists(format!("It cannot exist beside {other}: metrics show '.' and '_' alike.")),
            None => Ok(()),
        }
    }
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

fn resource_description(resource: &ConfigResource) -> String {
    match resource {
        ConfigResource::Group(id) => format!("the group {}", truncate_name(id)),
        ConfigResource::ClientMetrics(name) => format!("the metrics subscription {}", truncate_name(name)),
        _ => "all brokers".to_owned(),
    }
}

/// Truncates a name so that a message that contains it fits into a response.
fn truncate_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(topic_name::TOPIC_NAME_BYTES_MAX)]
}

fn format_names(names: &[&str]) -> String {
    crate::text::format_name_list(&Vec::from_iter(names.iter().map(|name| truncate_name(name))))
}
