//! Reads the catalog of a mirror's source cluster: its topics, the settings of topics and groups, and its
//! quotas.

use super::{Source, refused};
use futures_util::future::{join, join_all};
use highwater_client::ClientError;
use highwater_core::config::ConfigSource;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{QuotaEntity, resource_type};
use highwater_core::security::Operation;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::catalog::{Catalog, SourceTopic};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{Finding, Verdict};
use highwater_mirror::selection::{Choice, Selection, is_of_mirror_maker};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeClientQuotasRequest, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult,
    ListConfigResourcesRequest, MetadataResponseTopic,
};

/// The maximum number of resources in one DescribeConfigs request.
const DESCRIBED_MAX: usize = 500;
/// The maximum number of concurrent DescribeConfigs requests.
const REQUESTS_AT_ONCE: usize = 4;

/// The first version of ListConfigResources that can list groups (KIP-1142, Kafka 4.1).
const GROUPS_LISTED_SINCE: i16 = 1;

fn lacks(right: &str, topic: &str) -> Finding {
    let sentence = format!(
        "The mirror's user lacks the {right} permission on the topic {topic} at the source; --exclude-topics leaves a topic out."
    );
    Finding::new(Verdict::Differs, sentence).about([topic])
}

pub(super) fn lacks_on_cluster(right: &str, what: &str) -> Finding {
    let sentence = format!(
        "The mirror's user lacks the {right} permission on the source cluster, to read its {what}. With --no-acls, ACLs and \
         quotas stay behind."
    );
    Finding::new(Verdict::Unknown, sentence)
}

impl Source {
    /// Reads the topics, settings, ACLs and quotas that `selection` includes. The topics in `copied_topics` are
    /// read even if they are not selected.
    pub async fn catalog(
        &self,
        selection: &Selection,
        copies: &SortedSet<String>,
    ) -> Result<Catalog, SourceError> {
        self.catalog_after(selection, copies, &Catalog::default(), &SortedSet::new()).await
    }

    /// Reads the source's catalog like [`Self::catalog`], but reuses the topic settings in `previous`, except
    /// for the topics in `reread`. Topic settings make up most of the response bytes.
    pub async fn catalog_after(
        &self,
        selection: &Selection,
        copies: &SortedSet<String>,
        last: &Catalog,
        reread: &SortedSet<String>,
    ) -> Result<Catalog, SourceError> {
        let topics = async {
            let mut catalog = self.topics(selection, copies).await?;
            self.add_settings(&mut catalog, last, reread).await.map(|()| catalog)
        };
        let rules = async {
            let mut rules = Catalog::default();
            if selection.copies_rules {
                self.add_acls(selection, &mut rules).await?;
                self.add_quotas(&mut rules).await?;
            } else {
                rules.findings.push(Finding::new(Verdict::Excluded, "--no-acls leaves out ACLs and quotas."));
                self.note_hidden_groups(&mut rules).await?;
            }
            self.add_group_settings(selection, &mut rules).await.map(|()| rules)
        };
        let (topics, rules) = join(topics, rules).await;
        let (mut catalog, rules) = (topics?, rules?);
        catalog.missing_rights.extend(rules.missing_rights);
        catalog.findings.extend(rules.findings);
        catalog.listed_items += rules.listed_items;
        Ok(Catalog {
            acls: rules.acls,
            excluded_acls: rules.excluded_acls,
            quotas: rules.quotas,
            group_settings: rules.group_settings,
            ..catalog
        })
    }

    /// Reads a catalog that contains only the selected topics and `copied_topics`, without their settings.
    pub async fn topics(
        &self,
        selection: &Selection,
        copies: &SortedSet<String>,
    ) -> Result<Catalog, SourceError> {
        let metadata = self.metadata(None, true).await?;
        let mut catalog =
            Catalog { cluster_id: metadata.cluster_id.unwrap_or_default(), ..Catalog::default() };
        let by_name = |topic: MetadataResponseTopic| Some((topic.name.clone()?, topic));
        let mut shown = SortedMap::from_iter(metadata.topics.into_iter().filter_map(by_name));
        if shown.contains_key(SCHEMAS_TOPIC) && !selection.copies_schemas {
            let sentence = "The source has a schema registry. Only a mirror with --schemas URL copies it.";
            catalog.findings.push(Finding::new(Verdict::Note, sentence));
        }
        let has_mirror_maker = shown.keys().any(|name| is_of_mirror_maker(name));
        let choice = |name: &String| {
            if copies.contains(name) { Choice::Copied } else { selection.choice(name, has_mirror_maker) }
        };
        let named = SortedSet::from_iter(selection.named_topics.iter().chain(copies));
        let hidden = Vec::from_iter(
            named.into_iter().filter(|it| !shown.contains_key(*it) && choice(it) == Choice::Copied).cloned(),
        );
        if !hidden.is_empty() {
            shown.extend(self.metadata(Some(&hidden), true).await?.topics.into_iter().filter_map(by_name));
        }
        for (name, topic) in shown.into_iter().filter(|(_, topic)| !topic.is_internal) {
            catalog.listed_items += topic.partitions.len();
            match choice(&name) {
                Choice::Copied => add_topic(&mut catalog, name, &topic),
                other => catalog.findings.extend(other.finding(&name)),
            }
        }
        Ok(catalog)
    }

    /// Fills in the settings of the topics in `catalog`, from `previous` or from the source. A topic whose
    /// settings cannot be read is removed from the catalog and reported in a finding.
    async fn add_settings(
        &self,
        catalog: &mut Catalog,
        last: &Catalog,
        reread: &SortedSet<String>,
    ) -> Result<(), SourceError> {
        let known = |topic: &SourceTopic| {
            last.topic(&topic.name).filter(|it| it.id == topic.id && !reread.contains(&it.name))
        };
        let unknown =
            Vec::from_iter(catalog.topics.iter().filter(|it| known(it).is_none()).map(|it| it.name.clone()));
        let mut described = self.describe(resource_type::TOPIC, &unknown).await?;
        for topic in std::mem::take(&mut catalog.topics) {
            if let Some(known) = known(&topic) {
                catalog.topics.push(SourceTopic {
                    settings: known.settings.clone(),
                    defaults: known.defaults.clone(),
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
                    catalog.missing_rights.push(lacks("describe-configs", &topic.name));
                    continue;
                }
                // The topic has just been deleted, or is so new that this broker does not know it yet.
                Some(result) if result.error_code == ErrorCode::UnknownTopicOrPartition => {
                    (Verdict::Pending, result.error_code)
                }
                result => {
                    (Verdict::Unknown, result.map_or(ErrorCode::UnknownServerError, |it| it.error_code))
                }
            };
            catalog.findings.push(Finding::of_topic(
                verdict,
                &topic.name,
                format!("the settings cannot be read: {code}."),
            ));
        }
        Ok(())
    }

    /// Sends DescribeConfigs for the resources of one type that are listed in `names`. Returns the results by
    /// resource name.
    async fn describe(
        &self,
        kind: i8,
        names: &[String],
    ) -> Result<SortedMap<String, DescribeConfigsResult>, SourceError> {
        let resource = |name: &String| DescribeConfigsResource {
            resource_type: kind,
            resource_name: name.clone(),
            configuration_keys: None,
        };
        let request = |names: &[String]| DescribeConfigsRequest {
            resources: names.iter().map(resource).collect(),
            ..Default::default()
        };
        let mut described = SortedMap::new();
        for names in names.chunks(DESCRIBED_MAX * REQUESTS_AT_ONCE) {
            let requests = Vec::from_iter(names.chunks(DESCRIBED_MAX).map(request));
            for answer in join_all(requests.iter().map(|request| self.send(request))).await {
                let results = answer.map_err(|error| self.explain(&error))?.results;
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
        selection: &Selection,
        catalog: &mut Catalog,
    ) -> Result<(), SourceError> {
        let connection = self.cluster.any().await.map_err(|error| self.explain(&error))?;
        if !connection
            .version::<ListConfigResourcesRequest>()
            .is_ok_and(|version| version >= GROUPS_LISTED_SINCE)
        {
            return Ok(());
        }
        let request = ListConfigResourcesRequest { resource_types: vec![resource_type::GROUP] };
        let listed = self.send(&request).await.map_err(|error| self.explain(&error))?;
        match listed.error_code {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => {
                let sentence = "Settings of groups stay behind, if there are any: the mirror's user lacks the \
                                describe-configs permission on the source cluster.";
                catalog.findings.push(Finding::new(Verdict::Note, sentence));
                return Ok(());
            }
            code => return Err(refused("settings of groups", code)),
        }
        let ids = Vec::from_iter(
            listed
                .config_resources
                .into_iter()
                .map(|it| it.resource_name)
                .filter(|id| selection.has_group(id)),
        );
        catalog.listed_items += ids.len();
        let mut settings = SortedMap::new();
        for (id, result) in self.describe(resource_type::GROUP, &ids).await? {
            if result.error_code.is_error() {
                let sentence = format!(
                    "The settings of the group {id} cannot be read: {}. The mirror's user needs the describe-configs permission on \
                     it at the source; --exclude-groups leaves a group out.",
                    result.error_code
                );
                catalog.findings.push(Finding::new(Verdict::Unknown, sentence));
                return Ok(());
            }
            let own =
                result.configs.into_iter().filter(|config| config.config_source == ConfigSource::Group as i8);
            settings.extend(own.filter_map(|config| Some(((id.clone(), config.name), config.value?))));
        }
        catalog.group_settings = Some(settings);
        Ok(())
    }

    async fn add_quotas(&self, catalog: &mut Catalog) -> Result<(), SourceError> {
        let answer = match self.send(&DescribeClientQuotasRequest::default()).await {
            Err(ClientError::UnsupportedApi(_)) => return Ok(()),
            answer => answer.map_err(|error| self.explain(&error))?,
        };
        match answer.error_code {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => {
                catalog.missing_rights.push(lacks_on_cluster("describe-configs", "quotas"));
                return Ok(());
            }
            code => return Err(refused("quotas", code)),
        }
        let mut quotas = SortedMap::new();
        for entry in answer.entries.into_iter().flatten() {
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

/// Adds a selected topic to `catalog`, or adds a finding that explains why the mirror cannot copy the topic.
fn add_topic(catalog: &mut Catalog, name: String, topic: &MetadataResponseTopic) {
    // The field is negative if the source does not report the authorized operations.
    let rights = topic.topic_authorized_operations;
    let may_read = rights < 0 || rights & (1 << Operation::Read as i8) != 0;
    match topic.error_code {
        ErrorCode::TopicAuthorizationFailed => catalog.missing_rights.push(lacks("describe", &name)),
        ErrorCode::UnknownTopicOrPartition => {
            catalog
                .findings
                .push(Finding::new(Verdict::Note, format!("The source has no topic {name}.")).about([name]));
        }
        ErrorCode::None if !may_read => catalog.missing_rights.push(lacks("read", &name)),
        ErrorCode::None if !topic.partitions.is_empty() => catalog.topics.push(SourceTopic {
            name,
            id: TopicId(topic.topic_id.0),
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            replicas: topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or_default(),
            ..SourceTopic::default()
        }),
        _ => catalog.findings.push(Finding::of_topic(Verdict::Pending, &name, "the source is creating it.")),
    }
}

fn with_settings(mut topic: SourceTopic, described: DescribeConfigsResult) -> SourceTopic {
    for config in described.configs {
        let is_own = config.config_source == ConfigSource::Topic as i8;
        let settings = if is_own { &mut topic.settings } else { &mut topic.defaults };
        settings.extend(config.value.map(|value| (config.name, value)));
    }
    topic
}
