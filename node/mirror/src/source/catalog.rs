//! Reads a source's topics, settings, ACLs and quotas.

use super::Source;
use highwater_client::ClientError;
use highwater_core::config::ConfigSource;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{QuotaEntity, resource_type};
use highwater_core::security::{Acl, Operation, ResourceType};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::catalog::{Catalog, Selection, SourceTopic, is_carried_default};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AclCreation, DescribeAclsRequest, DescribeClientQuotasRequest, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResult, MetadataResponseTopic,
};

/// So many topics are described by one request.
const DESCRIBED_MAX: usize = 500;
/// In a filter of ACLs, this stands for any value.
const ANY: i8 = 1;

fn lacks(right: &str, topic: &str) -> String {
    format!("The mirror's user lacks the right {right} on the topic {topic} at the source.")
}

fn lacks_on_cluster(right: &str, what: &str) -> String {
    format!(
        "The mirror's user lacks the right {right} on the source cluster, to read its {what}. With --no-acls, ACLs and \
         quotas stay behind."
    )
}

impl Source {
    /// Reads the selected topics with their settings, and with `copies_rules` all ACLs and quotas.
    pub async fn catalog(&self, selection: &Selection, copies_rules: bool) -> Result<Catalog, String> {
        let metadata = self.metadata(None, true).await?;
        let mut catalog =
            Catalog { cluster_id: metadata.cluster_id.unwrap_or_default(), ..Catalog::default() };
        let mut shown = metadata.topics;
        let is_shown = |name: &String| shown.iter().any(|topic| topic.name.as_ref() == Some(name));
        let hidden = Vec::from_iter(selection.named_topics.iter().filter(|name| !is_shown(name)).cloned());
        if !hidden.is_empty() {
            shown.extend(self.metadata(Some(&hidden), true).await?.topics);
        }
        shown.sort_by(|a, b| a.name.cmp(&b.name));
        shown.dedup_by(|a, b| a.name == b.name);
        let topics =
            Vec::from_iter(shown.into_iter().filter_map(|topic| selected(selection, topic, &mut catalog)));
        for topics in topics.chunks(DESCRIBED_MAX) {
            self.add_topics(topics, &mut catalog).await?;
        }
        if copies_rules {
            self.add_acls(&mut catalog).await?;
            self.add_quotas(&mut catalog).await?;
        }
        Ok(catalog)
    }

    async fn add_topics(&self, topics: &[SourceTopic], catalog: &mut Catalog) -> Result<(), String> {
        let resource = |topic: &SourceTopic| DescribeConfigsResource {
            resource_type: resource_type::TOPIC,
            resource_name: topic.name.clone(),
            configuration_keys: None,
        };
        let request =
            DescribeConfigsRequest { resources: topics.iter().map(resource).collect(), ..Default::default() };
        let answer = self.cluster.send(&request).await.map_err(|error| self.explain(&error))?;
        let mut results =
            SortedMap::from_iter(answer.results.into_iter().map(|it| (it.resource_name.clone(), it)));
        for topic in topics {
            let Some(result) = results.remove(&topic.name) else { continue };
            match result.error_code {
                ErrorCode::None => catalog.topics.push(with_settings(topic.clone(), result)),
                ErrorCode::TopicAuthorizationFailed => {
                    catalog.missing_rights.push(lacks("describe-configs", &topic.name));
                }
                // It was deleted a moment ago, or this broker has not heard of it yet.
                ErrorCode::UnknownTopicOrPartition => {}
                code => catalog.notes.push(format!("The settings of {} cannot be read: {code}.", topic.name)),
            }
        }
        Ok(())
    }

    async fn add_acls(&self, catalog: &mut Catalog) -> Result<(), String> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let answer = match self.cluster.send(&request).await {
            Err(ClientError::UnsupportedApi(_)) => return Ok(()),
            answer => answer.map_err(|error| self.explain(&error))?,
        };
        match answer.error_code {
            ErrorCode::None => {}
            ErrorCode::SecurityDisabled => return Ok(()),
            ErrorCode::ClusterAuthorizationFailed => {
                catalog.missing_rights.push(lacks_on_cluster("describe", "ACLs"));
                return Ok(());
            }
            code => return Err(format!("the source's ACLs cannot be read: {code}")),
        }
        let mut acls = SortedSet::new();
        for resource in answer.resources {
            for acl in resource.acls {
                let creation = AclCreation {
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name.clone(),
                    resource_pattern_type: resource.pattern_type,
                    principal: acl.principal,
                    host: acl.host,
                    operation: acl.operation,
                    permission_type: acl.permission_type,
                };
                match Acl::of(creation) {
                    Ok(acl) => drop(acls.insert(acl)),
                    Err(why) => catalog
                        .notes
                        .push(format!("An ACL on {} stays behind: {why}", resource.resource_name)),
                }
            }
        }
        catalog.acls = Some(acls);
        Ok(())
    }

    /// Checks that each topic has an ACL. A topic without one is either open to everybody, which its first ACL would end for readers
    /// and for the mirror, or only super users write to it, whom no ACL stops.
    pub(super) async fn check_protected(&self, topics: &[String]) -> Result<(), String> {
        let mut catalog = Catalog::default();
        self.add_acls(&mut catalog).await?;
        // Without an authorizer or the right to see ACLs, the source refuses the new ones and says why.
        let Some(acls) = catalog.acls else { return Ok(()) };
        let is_protected = |topic: &&String| {
            acls.iter().any(|acl| acl.resource_type == ResourceType::Topic && acl.covers_name(topic))
        };
        match topics.iter().find(|topic| !is_protected(topic)) {
            None => Ok(()),
            Some(topic) => Err(format!(
                "{topic} has no ACL there. With allow.everyone.if.no.acl.found, its first one would lock out its readers and \
                 the mirror. Allow them to read it first, or stop the writers and leave --fence out."
            )),
        }
    }

    async fn add_quotas(&self, catalog: &mut Catalog) -> Result<(), String> {
        let answer = match self.cluster.send(&DescribeClientQuotasRequest::default()).await {
            Err(ClientError::UnsupportedApi(_)) => return Ok(()),
            answer => answer.map_err(|error| self.explain(&error))?,
        };
        match answer.error_code {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => {
                catalog.missing_rights.push(lacks_on_cluster("describe-configs", "quotas"));
                return Ok(());
            }
            code => return Err(format!("the source's quotas cannot be read: {code}")),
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

/// The topic without its settings, if the mirror copies it and may.
fn selected(
    selection: &Selection,
    topic: MetadataResponseTopic,
    catalog: &mut Catalog,
) -> Option<SourceTopic> {
    let name = topic.name.filter(|name| !topic.is_internal && selection.has_topic(name))?;
    // The field is negative if the source does not say.
    let rights = topic.topic_authorized_operations;
    let may_read = rights < 0 || rights & (1 << Operation::Read as i8) != 0;
    match topic.error_code {
        ErrorCode::TopicAuthorizationFailed => catalog.missing_rights.push(lacks("describe", &name)),
        ErrorCode::UnknownTopicOrPartition => catalog.notes.push(format!("The source has no topic {name}.")),
        ErrorCode::None if !may_read => catalog.missing_rights.push(lacks("read", &name)),
        ErrorCode::None if !topic.partitions.is_empty() => {
            let (id, partitions) = (TopicId(topic.topic_id.0), i32::try_from(topic.partitions.len()).ok()?);
            return Some(SourceTopic { name, id, partitions, ..SourceTopic::default() });
        }
        // It is being created.
        _ => {}
    }
    None
}

fn with_settings(mut topic: SourceTopic, described: DescribeConfigsResult) -> SourceTopic {
    for config in described.configs {
        let Some(value) = config.value else { continue };
        if config.config_source == ConfigSource::Topic as i8 {
            topic.settings.insert(config.name, value);
        } else if is_carried_default(&config.name) {
            topic.defaults.insert(config.name, value);
        }
    }
    topic
}
