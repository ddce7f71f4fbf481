//! Reads the catalog of a mirror's source cluster: its topics, the settings of topics and groups, and its
//! quotas.

use super::{SourceClient, read_error};
use futures_util::future::{join, join_all};
use highwater_client::ClientError;
use highwater_core::config::ConfigSource;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_core::ids::{LeaderEpoch, TopicId};
use highwater_core::metadata::{MetadataImage, QuotaEntity, resource_type};
use highwater_core::replica::is_promoted;
use highwater_core::security::Operation;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::awaited_copies::{awaited_copies, hidden_topic_finding};
use highwater_mirror::catalog::{SourceCatalog, SourceTopic};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, REGISTRY_NOT_COPIED};
use highwater_mirror::plan::REGISTRY_TOPIC;
use highwater_mirror::selection::{MirrorSelection, TopicDecision, is_mirror_maker_topic};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeClientQuotasRequest, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult,
    ListConfigResourcesRequest, MetadataResponseTopic,
};

/// The maximum number of resources in one DescribeConfigs request.
const RESOURCES_PER_REQUEST_MAX: usize = 500;
/// The maximum number of concurrent DescribeConfigs requests.
const REQUESTS_IN_FLIGHT_MAX: usize = 4;

/// The first version of ListConfigResources that can list groups (KIP-1142, Kafka 4.1).
const LIST_GROUPS_VERSION_MIN: i16 = 1;

fn missing_topic_permission(permission: &str, topic: &str) -> MirrorFinding {
    let message = format!(
        "The mirror's user lacks the {permission} permission on the topic {topic} at the source; --exclude-topics leaves a topic out."
    );
    MirrorFinding::new(FindingVerdict::Differs, message).with_topics([topic])
}

pub(super) fn missing_cluster_permission(permission: &str, subject: &str) -> MirrorFinding {
    let message = format!(
        "The mirror's user lacks the {permission} permission on the source cluster, to read its {subject}. With --no-acls, ACLs and \
         quotas stay behind."
    );
    MirrorFinding::new(FindingVerdict::Unknown, message)
}

impl SourceClient {
    /// Reads the source cluster's topics, topic and group settings, ACLs and quotas, as far as the mirror's
    /// `selection` includes them. The topics in `copied_topics`, which the mirror already copies, are read even
    /// if they are not selected.
    pub async fn catalog(
        &self,
        selection: &MirrorSelection,
        copied_topics: &SortedSet<String>,
    ) -> Result<SourceCatalog, SourceError> {
        self.refresh_catalog(selection, copied_topics, &SourceCatalog::default(), &SortedSet::new()).await
    }

    /// Reads the source's topics, settings, ACLs and quotas like [`Self::catalog`], but reuses the topic
    /// settings in `previous`, because they make up most of the response bytes. Settings are requested only for
    /// topics that are new, have a new topic id, or are listed in `reread`.
    pub async fn refresh_catalog(
        &self,
        selection: &MirrorSelection,
        copied_topics: &SortedSet<String>,
        previous: &SourceCatalog,
        reread: &SortedSet<String>,
    ) -> Result<SourceCatalog, SourceError> {
        let topics = async {
            let mut catalog = self.topics(selection, copied_topics).await?;
            self.add_settings(&mut catalog, previous, reread).await.map(|()| catalog)
        };
        let non_topic_catalog = async {
            let mut non_topic_catalog = SourceCatalog::default();
            if selection.copy_acls_and_quotas {
                self.add_acls(selection, &mut non_topic_catalog).await?;
                self.add_quotas(&mut non_topic_catalog).await?;
            } else {
                non_topic_catalog.findings.push(MirrorFinding::new(
                    FindingVerdict::Excluded,
                    "--no-acls leaves out ACLs and quotas.",
                ));
                self.note_hidden_groups(&mut non_topic_catalog).await?;
            }
            self.add_group_settings(selection, &mut non_topic_catalog).await.map(|()| non_topic_catalog)
        };
        let (topics, non_topic_catalog) = join(topics, non_topic_catalog).await;
        let (mut catalog, non_topic_catalog) = (topics?, non_topic_catalog?);
        catalog.missing_permissions.extend(non_topic_catalog.missing_permissions);
        catalog.findings.extend(non_topic_catalog.findings);
        catalog.listed_items += non_topic_catalog.listed_items;
        Ok(SourceCatalog {
            acls: non_topic_catalog.acls,
            excluded_acls: non_topic_catalog.excluded_acls,
            quotas: non_topic_catalog.quotas,
            group_settings: non_topic_catalog.group_settings,
            ..catalog
        })
    }

    /// Lists the source's topics that `selection` includes or that are in `copied_topics`, except internal
    /// topics. The returned catalog has no settings, ACLs or quotas. It reports missing permissions and the
    /// topics that cannot be copied.
    pub async fn topics(
        &self,
        selection: &MirrorSelection,
        copied_topics: &SortedSet<String>,
    ) -> Result<SourceCatalog, SourceError> {
        let metadata = self.metadata(None, true).await?;
        let mut catalog =
            SourceCatalog { cluster_id: metadata.cluster_id.unwrap_or_default(), ..SourceCatalog::default() };
        let by_name = |topic: MetadataResponseTopic| Some((topic.name.clone()?, topic));
        let mut listed_topics = SortedMap::from_iter(metadata.topics.into_iter().filter_map(by_name));
        let has_registry =
            listed_topics.contains_key(SCHEMAS_TOPIC) || listed_topics.contains_key(REGISTRY_TOPIC);
        if has_registry && !selection.copy_schemas {
            catalog.findings.push(MirrorFinding::new(FindingVerdict::Note, REGISTRY_NOT_COPIED));
        }
        let has_mirror_maker = listed_topics.keys().any(|name| is_mirror_maker_topic(name));
        let decide_topic = |name: &String| {
            if copied_topics.contains(name) {
                TopicDecision::Copied
            } else {
                selection.decide_topic(name, has_mirror_maker)
            }
        };
        let named_topics = SortedSet::from_iter(selection.named_topics.iter().chain(copied_topics));
        let unlisted_topics = Vec::from_iter(
            named_topics
                .into_iter()
                .filter(|it| !listed_topics.contains_key(*it) && decide_topic(it) == TopicDecision::Copied)
                .cloned(),
        );
        if !unlisted_topics.is_empty() {
            listed_topics.extend(
                self.metadata(Some(&unlisted_topics), true).await?.topics.into_iter().filter_map(by_name),
            );
        }
        for (name, topic) in listed_topics.into_iter().filter(|(_, topic)| !topic.is_internal) {
            catalog.listed_items += topic.partitions.len();
            match decide_topic(&name) {
                TopicDecision::Copied => add_topic(&mut catalog, name, &topic),
                other => catalog.findings.extend(other.finding(&name)),
            }
        }
        Ok(catalog)
    }

    /// Adds a finding to `catalog` for each selected topic that the target has deleted, and that the source now hides.
    pub(crate) async fn report_hidden_copies(
        &self,
        image: &MetadataImage,
        selection: &MirrorSelection,
        catalog: &mut SourceCatalog,
    ) -> Result<(), SourceError> {
        let mut unlisted = Vec::from_iter(awaited_copies(image, &catalog.cluster_id, selection));
        // `Self::topics` has already requested the topics that the selection names.
        unlisted.retain(|name| catalog.topic(name).is_none() && !selection.named_topics.contains(name));
        if unlisted.is_empty() {
            return Ok(());
        }
        let topics = self.metadata(Some(&unlisted), false).await?.topics;
        let hidden = topics.iter().filter(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed);
        catalog.findings.extend(hidden.filter_map(|topic| topic.name.as_deref()).map(hidden_topic_finding));
        Ok(())
    }

    /// Returns those of the topics `names` whose settings can be read, with only their names and settings.
    pub(crate) async fn topic_settings(&self, names: Vec<String>) -> Result<Vec<SourceTopic>, SourceError> {
        let described = self.describe_configs(resource_type::TOPIC, &names).await?;
        let readable = described.into_iter().filter(|(_, result)| !result.error_code.is_error());
        Ok(readable
            .map(|(name, result)| with_settings(SourceTopic { name, ..SourceTopic::default() }, result))
            .collect())
    }

    /// Fills in the settings of the topics in `catalog`. Takes them from `previous` if it has the same topic
    /// with the same id and the topic is not in `reread`, and otherwise from the source. A topic whose settings
    /// cannot be read is moved from the catalog's topics to its `findings` or `missing_permissions`.
    async fn add_settings(
        &self,
        catalog: &mut SourceCatalog,
        previous: &SourceCatalog,
        reread: &SortedSet<String>,
    ) -> Result<(), SourceError> {
        let cached = |topic: &SourceTopic| {
            previous.topic(&topic.name).filter(|it| it.id == topic.id && !reread.contains(&it.name))
        };
        let uncached =
            Vec::from_iter(catalog.topics.iter().filter(|it| cached(it).is_none()).map(|it| it.name.clone()));
        let mut described = self.describe_configs(resource_type::TOPIC, &uncached).await?;
        for topic in std::mem::take(&mut catalog.topics) {
            if let Some(cached) = cached(&topic) {
                catalog.topics.push(SourceTopic {
                    settings: cached.settings.clone(),
                    defaults: cached.defaults.clone(),
                    ..topic
                });
                continue;
            }
            let (verdict, code) = match described.remove(&topic.name) {
                Some(result) if !result.error_code.is_error() => {
                    catalog.topics.push(with_settings(topic, result));
                    continue;
                }
                Some(result) if result.error_code == ErrorCode::TopicAuthorizationFailed => {
                    catalog
                        .missing_permissions
                        .push(missing_topic_permission("describe-configs", &topic.name));
                    continue;
                }
                // The topic has just been deleted, or is so new that this broker does not know it yet.
                Some(result) if result.error_code == ErrorCode::UnknownTopicOrPartition => {
                    (FindingVerdict::Pending, result.error_code)
                }
                result => (
                    FindingVerdict::Unknown,
                    result.map_or(ErrorCode::UnknownServerError, |it| it.error_code),
                ),
            };
            catalog.findings.push(MirrorFinding::for_topic(
                verdict,
                &topic.name,
                format!("the settings cannot be read: {code}."),
            ));
        }
        Ok(())
    }

    /// Sends DescribeConfigs for the resources of one type that are listed in `names`. Returns the results by
    /// resource name.
    async fn describe_configs(
        &self,
        config_resource_type: i8,
        names: &[String],
    ) -> Result<SortedMap<String, DescribeConfigsResult>, SourceError> {
        let resource = |name: &String| DescribeConfigsResource {
            resource_type: config_resource_type,
            resource_name: name.clone(),
            configuration_keys: None,
        };
        let request = |names: &[String]| DescribeConfigsRequest {
            resources: names.iter().map(resource).collect(),
            ..Default::default()
        };
        let mut described = SortedMap::new();
        for names in names.chunks(RESOURCES_PER_REQUEST_MAX * REQUESTS_IN_FLIGHT_MAX) {
            let requests = Vec::from_iter(names.chunks(RESOURCES_PER_REQUEST_MAX).map(request));
            for response in join_all(requests.iter().map(|request| self.send(request))).await {
                let results = response.map_err(|error| self.describe_error(&error))?.results;
                described.extend(results.into_iter().map(|it| (it.resource_name.clone(), it)));
            }
        }
        Ok(described)
    }

    /// Reads the setting `name` from one of the brokers in the latest metadata. Returns `None` if the request
    /// fails or the broker does not report a value.
    pub async fn broker_setting(&self, name: &str) -> Option<String> {
        let broker = self.cluster.brokers().into_keys().next()?;
        let resources = vec![DescribeConfigsResource {
            resource_type: resource_type::BROKER,
            resource_name: broker.0.to_string(),
            configuration_keys: Some(vec![name.to_owned()]),
        }];
        let request = DescribeConfigsRequest { resources, ..Default::default() };
        let result = self.cluster.send_to(broker, &request).await.ok()?.results.pop()?;
        result.configs.into_iter().find(|config| config.name == name)?.value
    }

    async fn add_group_settings(
        &self,
        selection: &MirrorSelection,
        catalog: &mut SourceCatalog,
    ) -> Result<(), SourceError> {
        let connection = self.cluster.any().await.map_err(|error| self.describe_error(&error))?;
        if !connection
            .version::<ListConfigResourcesRequest>()
            .is_ok_and(|version| version >= LIST_GROUPS_VERSION_MIN)
        {
            return Ok(());
        }
        let request = ListConfigResourcesRequest { resource_types: vec![resource_type::GROUP] };
        let listed = self.send(&request).await.map_err(|error| self.describe_error(&error))?;
        match listed.error_code {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => {
                let message = "Settings of groups stay behind, if there are any: the mirror's user lacks the \
                                describe-configs permission on the source cluster.";
                catalog.findings.push(MirrorFinding::new(FindingVerdict::Note, message));
                return Ok(());
            }
            code => return Err(read_error("settings of groups", code)),
        }
        let ids = Vec::from_iter(
            listed
                .config_resources
                .into_iter()
                .map(|it| it.resource_name)
                .filter(|id| selection.is_group_selected(id)),
        );
        catalog.listed_items += ids.len();
        let mut settings = SortedMap::new();
        for (id, result) in self.describe_configs(resource_type::GROUP, &ids).await? {
            if result.error_code.is_error() {
                let message = format!(
                    "The settings of the group {id} cannot be read: {}. The mirror's user needs the describe-configs permission on \
                     it at the source; --exclude-groups leaves a group out.",
                    result.error_code
                );
                catalog.findings.push(MirrorFinding::new(FindingVerdict::Unknown, message));
                return Ok(());
            }
            let overrides =
                result.configs.into_iter().filter(|config| config.config_source == ConfigSource::Group as i8);
            settings.extend(overrides.filter_map(|config| Some(((id.clone(), config.name), config.value?))));
        }
        catalog.group_settings = Some(settings);
        Ok(())
    }

    async fn add_quotas(&self, catalog: &mut SourceCatalog) -> Result<(), SourceError> {
        let response = match self.send(&DescribeClientQuotasRequest::default()).await {
            Err(ClientError::UnsupportedApi(_)) => return Ok(()),
            response => response.map_err(|error| self.describe_error(&error))?,
        };
        match response.error_code {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => {
                catalog.missing_permissions.push(missing_cluster_permission("describe-configs", "quotas"));
                return Ok(());
            }
            code => return Err(read_error("quotas", code)),
        }
        let mut quotas = SortedMap::new();
        for entry in response.entries.into_iter().flatten() {
            let mut entity =
                Vec::from_iter(entry.entity.into_iter().map(|it| (it.entity_type, it.entity_name)));
            entity.sort();
            let entity = QuotaEntity(entity);
            quotas.extend(entry.values.into_iter().map(|it| ((entity.clone(), it.key), it.value)));
        }
        catalog.quotas = Some(quotas);
        Ok(())
    }
}

/// Adds a source topic that the mirror selects to `catalog`. If the topic is missing, unreadable or still being
/// created, adds a message for the operator to the catalog's `findings` or `missing_permissions` instead.
fn add_topic(catalog: &mut SourceCatalog, name: String, topic: &MetadataResponseTopic) {
    // The field is negative if the source does not report the authorized operations.
    let authorized_operations = topic.topic_authorized_operations;
    let can_read = authorized_operations < 0 || authorized_operations & (1 << Operation::Read as i8) != 0;
    catalog.has_promoted_topic |= topic.partitions.iter().any(|it| is_promoted(LeaderEpoch(it.leader_epoch)));
    match topic.error_code {
        ErrorCode::TopicAuthorizationFailed => {
            catalog.missing_permissions.push(missing_topic_permission("describe", &name));
        }
        ErrorCode::UnknownTopicOrPartition => {
            catalog.findings.push(
                MirrorFinding::new(FindingVerdict::Note, format!("The source has no topic {name}."))
                    .with_topics([name]),
            );
        }
        ErrorCode::None if !can_read => {
            catalog.missing_permissions.push(missing_topic_permission("read", &name));
        }
        ErrorCode::None if !topic.partitions.is_empty() => catalog.topics.push(SourceTopic {
            name,
            id: TopicId(topic.topic_id.0),
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            replicas: topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or_default(),
            ..SourceTopic::default()
        }),
        _ => catalog.findings.push(MirrorFinding::for_topic(
            FindingVerdict::Pending,
            &name,
            "the source is creating it.",
        )),
    }
}

fn with_settings(mut topic: SourceTopic, described: DescribeConfigsResult) -> SourceTopic {
    for config in described.configs {
        let is_override = config.config_source == ConfigSource::Topic as i8;
        let settings = if is_override { &mut topic.settings } else { &mut topic.defaults };
        settings.extend(config.value.map(|value| (config.name, value)));
    }
    topic
}
