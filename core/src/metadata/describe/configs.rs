//! Builds the responses to DescribeConfigs (KIP-133, KIP-226, KIP-569) and ListConfigResources (KIP-1142).

use super::DescribeContext;
use crate::config::{
    self, BROKER, CLIENT_METRICS, ConfigLayers, ConfigMap, ConfigSource, ConfigSynonym, GROUP,
    MIN_INSYNC_REPLICAS, ResolvedValue, SettingDefinition, TOPIC, UpdateMode, effective_min_isr,
};
use crate::metadata::controller::resource_type;
use crate::metadata::image::MetadataImage;
use crate::metadata::placement::{DEFAULT_REPLICATION_FACTOR_SETTING, auto_replication_factor};
use crate::metadata::records::ConfigResource as Resource;
use crate::metadata::topic_name;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ConfigResource, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym, ListConfigResourcesRequest,
    ListConfigResourcesResponse,
};

/// Builds the response to a DescribeConfigs request. `loggers` maps the names of this broker's loggers to their
/// levels.
pub fn describe_configs(
    image: &MetadataImage,
    context: DescribeContext<'_>,
    loggers: &ConfigMap,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let describer = ConfigDescriber {
        image,
        context,
        loggers,
        with_synonyms: request.include_synonyms,
        with_documentation: request.include_documentation,
    };
    DescribeConfigsResponse {
        throttle_time_ms: 0,
        results: request.resources.iter().map(|resource| describer.resource(resource)).collect(),
    }
}

/// The described settings of one resource, or the error code and message for that resource.
type DescribedConfigs = Result<Vec<DescribeConfigsResourceResult>, (ErrorCode, String)>;

/// Describes the settings of each resource in one DescribeConfigs request.
struct ConfigDescriber<'a> {
    image: &'a MetadataImage,
    context: DescribeContext<'a>,
    loggers: &'a ConfigMap,
    with_synonyms: bool,
    with_documentation: bool,
}

impl ConfigDescriber<'_> {
    fn resource(&self, requested: &DescribeConfigsResource) -> DescribeConfigsResult {
        let name = requested.resource_name.as_str();
        // As in Kafka, both an empty key list and null select all settings.
        let keys = requested.configuration_keys.as_deref().filter(|keys| !keys.is_empty());
        let is_requested = |setting: &str| keys.is_none_or(|keys| keys.iter().any(|key| key == setting));
        let described = match requested.resource_type {
            resource_type::TOPIC => self.topic(name, is_requested),
            resource_type::BROKER => self.broker(name, is_requested),
            resource_type::BROKER_LOGGER => self.broker_loggers(name, is_requested),
            resource_type::CLIENT_METRICS => self.client_metrics(name, is_requested),
            resource_type::GROUP => self.group(name, is_requested),
            other => Err((
                ErrorCode::InvalidRequest,
                format!("There are no settings for resources of type {other}."),
            )),
        };
        let (error_code, error_message, configs) = match described {
            Ok(configs) => (ErrorCode::None, None, configs),
            Err((code, message)) => (code, Some(message), Vec::new()),
        };
        DescribeConfigsResult {
            error_code,
            error_message,
            resource_type: requested.resource_type,
            resource_name: requested.resource_name.clone(),
            configs,
        }
    }

    fn layers(&self) -> ConfigLayers<'_> {
        self.image.layers(self.context.node, self.context.static_config)
    }

    fn topic(&self, name: &str, is_requested: impl Fn(&str) -> bool) -> DescribedConfigs {
        if let Err(error) = topic_name::validate(name) {
            return Err((ErrorCode::InvalidTopicException, error.to_string()));
        }
        let topic = self.image.topic(name).ok_or_else(|| {
            (ErrorCode::UnknownTopicOrPartition, "There is no such topic or partition.".to_owned())
        })?;
        let agreed = self.image.with_agreed_values(self.context.static_config);
        let layers = self.image.layers(self.context.node, &agreed);
        let overrides = self.image.config(&Resource::Topic(topic.id));
        let entry = |definition: &'static SettingDefinition| {
            let synonyms = || layers.topic_synonyms(overrides, definition);
            let mut value = layers.topic(overrides, definition);
            if definition.name == MIN_INSYNC_REPLICAS && value.source == ConfigSource::Default {
                let min_isr = topic.partitions.iter().map(|(_, state)| state.effective_min_isr(None)).min();
                value.text = Some(min_isr.unwrap_or(1).to_string().into());
            }
            self.entry(definition, value, false, synonyms)
        };
        Ok(TOPIC.definitions().filter(|d| is_requested(d.name)).map(entry).collect())
    }

    fn group(&self, name: &str, is_requested: impl Fn(&str) -> bool) -> DescribedConfigs {
        if name.is_empty() {
            return Err((ErrorCode::InvalidRequest, "The name of the group is missing.".to_owned()));
        }
        let (layers, overrides) = (self.layers(), self.image.config(&Resource::Group(name.to_owned())));
        let entry = |definition: &'static SettingDefinition| {
            let synonyms = || layers.group_synonyms(overrides, definition);
            self.entry(definition, layers.group(overrides, definition), false, synonyms)
        };
        Ok(GROUP.definitions().filter(|d| is_requested(d.name)).map(entry).collect())
    }

    fn client_metrics(&self, name: &str, is_requested: impl Fn(&str) -> bool) -> DescribedConfigs {
        if name.is_empty() {
            let message = "The name of the subscription is missing.".to_owned();
            return Err((ErrorCode::InvalidRequest, message));
        }
        let overrides = self.image.config(&Resource::ClientMetrics(name.to_owned()));
        let entry = |definition: &'static SettingDefinition| {
            let synonyms = || config::client_metrics_synonyms(overrides, definition);
            self.entry(definition, config::client_metrics(overrides, definition), false, synonyms)
        };
        Ok(CLIENT_METRICS.definitions().filter(|d| is_requested(d.name)).map(entry).collect())
    }

    fn broker(&self, name: &str, is_requested: impl Fn(&str) -> bool) -> DescribedConfigs {
        let layers = self.layers();
        let is_default = name.is_empty();
        if !is_default {
            self.check_is_local_broker(name)?;
        }
        // An empty broker name requests only the settings that have a dynamic cluster-wide default.
        let is_listed = |definition: &&'static SettingDefinition| {
            is_requested(definition.name)
                && (!is_default || layers.dynamic_default.contains_key(definition.name))
        };
        let entry = |definition: &'static SettingDefinition| {
            let synonyms = || {
                let mut synonyms = layers.broker_synonyms(definition);
                // A request for the cluster-wide defaults omits the values that are specific to this broker.
                synonyms.retain(|s| !is_default || s.source == ConfigSource::DynamicDefaultBroker);
                for synonym in synonyms.iter_mut().filter(|s| s.source == ConfigSource::Default) {
                    if let Some(value) = self.auto_default(synonym.name) {
                        synonym.value = value;
                    }
                }
                synonyms
            };
            let value = match layers.dynamic_default.get(definition.name) {
                Some(text) if is_default => {
                    ResolvedValue { text: Some(text.into()), source: ConfigSource::DynamicDefaultBroker }
                }
                _ => match (layers.broker(definition), self.auto_default(definition.name)) {
                    (ResolvedValue { source: ConfigSource::Default, .. }, Some(text)) => {
                        ResolvedValue { text: Some(text.into()), source: ConfigSource::Default }
                    }
                    (value, _) => value,
                },
            };
            self.entry(definition, value, definition.update == UpdateMode::ReadOnly, synonyms)
        };
        let listener_configs =
            self.listener_configs(is_default).into_iter().filter(|entry| is_requested(&entry.name));
        Ok(BROKER.definitions().filter(is_listed).map(entry).chain(listener_configs).collect())
    }

    /// Describes the listener-specific overrides of broker settings (`listener.name.<listener>.<setting>`). If
    /// `is_default`, describes only the dynamic cluster-wide ones. The overrides must be listed because Kafka's
    /// tools delete only settings that DescribeConfigs returns.
    fn listener_configs(&self, is_default: bool) -> Vec<DescribeConfigsResourceResult> {
        let mut entries = crate::sorted::SortedMap::new();
        let sources = self.layers().sources().into_iter();
        for (map, source) in
            sources.filter(|(_, source)| !is_default || *source == ConfigSource::DynamicDefaultBroker)
        {
            for (name, text) in map {
                let Some(definition) = BROKER.definition(name).filter(|definition| definition.name != name)
                else {
                    continue;
                };
                let entry = self.entry(
                    definition,
                    ResolvedValue { text: Some(text.into()), source },
                    definition.update == UpdateMode::ReadOnly,
                    Vec::new,
                );
                entries.entry(name).or_insert(DescribeConfigsResourceResult { name: name.clone(), ..entry });
            }
        }
        entries.into_values().collect()
    }

    /// Returns the current default of a setting whose default depends on the number of brokers, or else `None`.
    fn auto_default(&self, name: &str) -> Option<String> {
        let factor = || auto_replication_factor(self.image).unsigned_abs().into();
        match name {
            DEFAULT_REPLICATION_FACTOR_SETTING => Some(factor()),
            MIN_INSYNC_REPLICAS => Some(effective_min_isr(None, factor())),
            _ => None,
        }
        .map(|value: usize| value.to_string())
    }

    fn broker_loggers(&self, name: &str, is_requested: impl Fn(&str) -> bool) -> DescribedConfigs {
        if name.is_empty() {
            return Err((ErrorCode::InvalidRequest, "The id of the broker is missing.".to_owned()));
        }
        self.check_is_local_broker(name)?;
        let entry = |(name, level): (&String, &String)| DescribeConfigsResourceResult {
            name: name.clone(),
            value: Some(level.clone()),
            read_only: true,
            config_source: ConfigSource::BrokerLogger as i8,
            documentation: None,
            ..DescribeConfigsResourceResult::default()
        };
        Ok(self.loggers.iter().filter(|(name, _)| is_requested(name)).map(entry).collect())
    }

    fn check_is_local_broker(&self, name: &str) -> Result<(), (ErrorCode, String)> {
        let node = self.context.node;
        match name.parse::<i32>() {
            Err(_) => Err((ErrorCode::InvalidRequest, format!("'{name}' is not the id of a broker."))),
            Ok(id) if id != node.0 => Err((
                ErrorCode::InvalidRequest,
                format!("Only broker {name} itself knows its settings, and this is broker {node}."),
            )),
            Ok(_) => Ok(()),
        }
    }

    fn entry(
        &self,
        definition: &'static SettingDefinition,
        value: ResolvedValue<'_>,
        read_only: bool,
        synonyms: impl Fn() -> Vec<ConfigSynonym>,
    ) -> DescribeConfigsResourceResult {
        let visible_value = |text: &str| (!definition.is_sensitive()).then(|| definition.canonical(text));
        let synonym = |synonym: ConfigSynonym| DescribeConfigsSynonym {
            name: synonym.name.to_owned(),
            value: visible_value(&synonym.value),
            source: synonym.source as i8,
        };
        DescribeConfigsResourceResult {
            name: definition.name.to_owned(),
            value: value.text.as_deref().and_then(visible_value),
            read_only,
            config_source: value.source as i8,
            is_sensitive: definition.is_sensitive(),
            synonyms: if self.with_synonyms {
                synonyms().into_iter().map(synonym).collect()
            } else {
                Vec::new()
            },
            config_type: definition.kind.wire_code(),
            documentation: self.with_documentation.then(|| definition.doc.to_owned()),
        }
    }
}

/// Builds the response to a ListConfigResources request of the given API version.
pub fn list_config_resources(
    image: &MetadataImage,
    request: &ListConfigResourcesRequest,
    version: i16,
) -> ListConfigResourcesResponse {
    const SUPPORTED: [i8; 5] = [
        resource_type::TOPIC,
        resource_type::BROKER,
        resource_type::BROKER_LOGGER,
        resource_type::CLIENT_METRICS,
        resource_type::GROUP,
    ];
    // Version 0 lists only client metrics subscriptions. In later versions, an empty list selects all types.
    let types = match version {
        0 => &[resource_type::CLIENT_METRICS][..],
        _ if request.resource_types.is_empty() => &SUPPORTED[..],
        _ => &request.resource_types,
    };
    if !types.iter().all(|requested| SUPPORTED.contains(requested)) {
        return ListConfigResourcesResponse {
            error_code: ErrorCode::UnsupportedVersion,
            ..Default::default()
        };
    }
    let is_requested = |requested: i8| types.contains(&requested);
    let mut resources = Vec::new();
    let mut list = |resource_type: i8, name: String| {
        if is_requested(resource_type) {
            resources.push(ConfigResource { resource_name: name, resource_type });
        }
    };
    for topic in image.topics() {
        list(resource_type::TOPIC, topic.name.to_string());
    }
    for (id, _) in image.brokers() {
        list(resource_type::BROKER, id.to_string());
        list(resource_type::BROKER_LOGGER, id.to_string());
    }
    for resource in image.config_resources() {
        match resource {
            Resource::Group(name) => list(resource_type::GROUP, name.clone()),
            Resource::ClientMetrics(name) => list(resource_type::CLIENT_METRICS, name.clone()),
            Resource::Topic(_) | Resource::Broker(_) | Resource::BrokerDefault => {}
        }
    }
    ListConfigResourcesResponse { config_resources: resources, ..Default::default() }
}
