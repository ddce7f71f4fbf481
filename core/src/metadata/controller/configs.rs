//! Plans the changes for AlterConfigs and IncrementalAlterConfigs (KIP-339) requests.

use super::changes::DRAINED_SETTING;
use super::topics::unknown_topic;
use super::{ApiError, Controller, Plan, PlanContext, client_metrics, duplicates, group_settings};
use crate::config::{
    self, BROKER, BrokerConfig, CLIENT_METRICS, ConfigLayers, ConfigMap, GROUP, SettingDefinition,
    SettingType, TOPIC, UpdateMode, split_list, validate_topic,
};
use crate::ids::BrokerId;
use crate::metadata::records::{ConfigResource, Record};
use crate::metadata::{MirrorRole, SettingRule, is_lower_limit};
use crate::planted;
use crate::security::sasl::Mechanism;
use crate::security::{is_per_listener, jaas};
use crate::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestResource, IncrementalAlterConfigsResponse,
};

/// The maximum length of a setting's value in bytes, as in Kafka.
const VALUE_BYTES_MAX: usize = 32767;

/// The settings that affect which replicas of a topic may be elected leader.
const ELECTION_SETTINGS: [&str; 2] = ["min.insync.replicas", "unclean.leader.election.enable"];

/// Kafka's wire values for the types of config resources.
pub mod resource_type {
    pub const TOPIC: i8 = 2;
    pub const BROKER: i8 = 4;
    pub(crate) const BROKER_LOGGER: i8 = 8;
    pub const CLIENT_METRICS: i8 = 16;
    pub const GROUP: i8 = 32;
}

impl Controller {
    /// Plans an AlterConfigs request, which replaces all dynamic settings of each resource. Settings that the
    /// request omits are removed.
    pub fn plan_alter_configs(
        &self,
        context: PlanContext<'_>,
        request: &AlterConfigsRequest,
    ) -> Plan<AlterConfigsResponse> {
        let names: Vec<_> =
            request.resources.iter().map(|r| (r.resource_type, r.resource_name.clone())).collect();
        let (records, responses) =
            self.plan_resources(context, &names, request.validate_only, |index, before| {
                self.check_mirrored_settings(before, replace_settings(&request.resources[index], before)?)
            });
        Plan { records, response: AlterConfigsResponse { throttle_time_ms: 0, responses } }
    }

    /// Plans an IncrementalAlterConfigs request, which changes individual settings.
    pub fn plan_incremental_alter_configs(
        &self,
        context: PlanContext<'_>,
        request: &IncrementalAlterConfigsRequest,
    ) -> Plan<IncrementalAlterConfigsResponse> {
        let names: Vec<_> =
            request.resources.iter().map(|r| (r.resource_type, r.resource_name.clone())).collect();
        let (records, responses) =
            self.plan_resources(context, &names, request.validate_only, |index, before| {
                self.check_mirrored_settings(before, apply_operations(&request.resources[index], before)?)
            });
        Plan { records, response: IncrementalAlterConfigsResponse { throttle_time_ms: 0, responses } }
    }

    /// Plans to replace all dynamic settings of a topic or group with `settings`, on behalf of a mirror that
    /// copies them from another cluster. `resource` is Kafka's resource type and the resource's name. The error
    /// is a message for the operator.
    pub fn plan_mirrored_settings(
        &self,
        context: PlanContext<'_>,
        resource: (i8, String),
        settings: &ConfigMap,
    ) -> Result<Vec<Record>, String> {
        let planned = self.plan_resource(context, &resource, |_| Ok(settings.clone()));
        let mut records = planned.map_err(|rejection| rejection.message)?;
        records.extend(self.plan_resulting_elections(context, &records));
        Ok(records)
    }

    /// Validates `after`, a resource's requested new settings, against cluster mirroring, and returns them
    /// unchanged. Only a topic that is mirrored from another cluster can fail, because the mirror would revert
    /// these changes within seconds:
    ///
    /// - any change to a setting that the mirror copies continuously from the source topic
    /// - a decrease of a limit that the mirror only allows to increase
    fn check_mirrored_settings(
        &self,
        before: &ResourceSettings<'_>,
        after: ConfigMap,
    ) -> Result<ConfigMap, ApiError> {
        let ConfigResource::Topic(id) = before.resource else { return Ok(after) };
        let Some(MirrorRole { name: mirror, has_local_retention, .. }) = self.latest.mirrors().role_of(*id)
        else {
            return Ok(after);
        };
        let options = self.latest.mirrors().options(&mirror);
        for name in before
            .overrides
            .keys()
            .chain(after.keys())
            .filter(|name| before.overrides.get(*name) != after.get(*name))
        {
            let Some(definition) = before.definition(name) else { continue };
            let value =
                |overrides| before.layers.topic(overrides, definition).text.unwrap_or_default().into_owned();
            let rule = match SettingRule::for_setting(name, has_local_retention, &options) {
                SettingRule::Follows => "follows its source. Change it there",
                SettingRule::IncreaseOnly if is_lower_limit(&value(&after), &value(before.overrides)) => {
                    "only rises, because of --keep-longer. Give it a higher value"
                }
                _ => continue,
            };
            let message = format!(
                "The topic belongs to the mirror {mirror}, and its {name} {rule}, or run `highwater mirror create \
                 {mirror} --exclude-settings {name}` first."
            );
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
        Ok(after)
    }

    fn plan_resources(
        &self,
        context: PlanContext<'_>,
        names: &[(i8, String)],
        validate_only: bool,
        change: impl Fn(usize, &ResourceSettings<'_>) -> Result<ConfigMap, ApiError>,
    ) -> (Vec<Record>, Vec<AlterConfigsResourceResponse>) {
        let repeated = duplicates(names.iter());
        let mut records = Vec::new();
        let mut responses = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let planned = if repeated.contains(name) {
                Err(ApiError::new(
                    ErrorCode::InvalidRequest,
                    "The request names this resource more than once.",
                ))
            } else {
                self.plan_resource(context, name, |before| change(index, before))
            };
            let mut response = AlterConfigsResourceResponse {
                resource_type: name.0,
                resource_name: name.1.clone(),
                ..AlterConfigsResourceResponse::default()
            };
            match planned {
                Ok(planned) => records.extend(planned),
                Err(rejection) => {
                    response.error_code = rejection.code;
                    response.error_message = Some(rejection.message);
                }
            }
            responses.push(response);
        }
        if validate_only {
            records.clear();
        }
        let static_config = &self.agreed_static_config(context);
        let pins = self.pin_mirror_defaults(PlanContext { static_config, ..context }, &records);
        records.splice(0..0, pins);
        records.extend(self.plan_resulting_elections(context, &records));
        (records, responses)
    }

    /// Returns the changes of leaders and eligible leaders that follow from the records in `settings`, where
    /// these drain a broker or change `min.insync.replicas` or `unclean.leader.election.enable`. The changes
    /// belong in the same batch as the settings.
    fn plan_resulting_elections(&self, context: PlanContext<'_>, settings: &[Record]) -> Vec<Record> {
        let mut topics = SortedSet::new();
        let mut affects_all_topics = false;
        let mut drained = Vec::new();
        for record in settings {
            let Record::Config { resource, name, value } = record else { continue };
            match resource {
                ConfigResource::Topic(id) if ELECTION_SETTINGS.contains(&name.as_str()) => {
                    topics.insert(*id);
                }
                ConfigResource::Broker(_) | ConfigResource::BrokerDefault
                    if ELECTION_SETTINGS.contains(&name.as_str()) =>
                {
                    affects_all_topics = true;
                }
                ConfigResource::Broker(id) if name == DRAINED_SETTING => {
                    let is_drained = value.as_deref().is_some_and(|v| v.trim().eq_ignore_ascii_case("true"));
                    drained.extend(is_drained.then_some(*id));
                }
                _ => {}
            }
        }
        let mut records: Vec<_> = drained.into_iter().flat_map(|id| self.drain(context, id)).collect();
        if topics.is_empty() && !affects_all_topics {
            return records;
        }
        // Plan against an image that already contains the new settings and the leader changes above.
        let after = Self::new(self.latest.replayed(settings.iter().chain(&records)));
        let affected = after.latest.topics().filter(|topic| affects_all_topics || topics.contains(&topic.id));
        records.extend(affected.flat_map(|topic| after.reconsider_topic(context, topic)));
        records
    }

    fn plan_resource(
        &self,
        context: PlanContext<'_>,
        (kind, name): &(i8, String),
        change: impl Fn(&ResourceSettings<'_>) -> Result<ConfigMap, ApiError>,
    ) -> Result<Vec<Record>, ApiError> {
        let resource = self.config_resource(*kind, name)?;
        let overrides = self.latest.config(&resource);
        let static_config = self.agreed_static_config(context);
        let layers = self.latest.layers(context.node, &static_config);
        let after = change(&ResourceSettings { resource: &resource, overrides, layers: &layers })?;
        check_sizes(&after)?;
        match &resource {
            ConfigResource::Topic(id) => {
                let topic = self.latest.topic_by_id(*id).expect("the resource was found by the topic's name");
                super::internal_topics::check_settings(topic, overrides, &after)?;
                validate_topic(&layers, &after)
                    .map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;
                self.check_tiering_of_topic(&layers, *id, &after)?;
            }
            ConfigResource::Group(_) => group_settings::validate(&layers, &after)
                .map_err(|reason| ApiError::new(ErrorCode::InvalidConfig, reason))?,
            ConfigResource::ClientMetrics(_) => client_metrics::validate(&after)?,
            ConfigResource::Broker(_) | ConfigResource::BrokerDefault => {
                check_broker(&after, overrides, matches!(resource, ConfigResource::Broker(_)))?;
                let changed = match resource {
                    ConfigResource::BrokerDefault => ConfigLayers { dynamic_default: &after, ..layers },
                    _ => ConfigLayers { dynamic: &after, ..layers },
                };
                BrokerConfig::validate(&changed)
                    .map_err(|e| ApiError::new(ErrorCode::InvalidRequest, e.0))?;
                self.check_tiering_of_brokers(&resource, &after, &layers, &changed)?;
            }
        }
        Ok(difference(&resource, overrides, &after))
    }

    fn config_resource(&self, kind: i8, name: &str) -> Result<ConfigResource, ApiError> {
        let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message));
        match kind {
            resource_type::TOPIC if name.is_empty() => {
                invalid("The name of the topic is missing. Defaults for all topics are settings of brokers.")
            }
            resource_type::TOPIC => match self.latest.topic(name) {
                Some(topic) => Ok(ConfigResource::Topic(topic.id)),
                None => {
                    Err(ApiError { message: format!("There is no topic named '{name}'."), ..unknown_topic() })
                }
            },
            resource_type::BROKER if name.is_empty() => Ok(ConfigResource::BrokerDefault),
            resource_type::BROKER => match name.parse::<i32>() {
                Err(_) => invalid("A broker is named by its id, which is a whole number."),
                Ok(id) if id < 0 => invalid("The id of a broker is never negative."),
                // A controller-only node does not register as a broker, but an operator must be able to cancel
                // its pending return as a voter.
                Ok(id) if self.latest.is_pending_voter(BrokerId(id)) => {
                    Ok(ConfigResource::Broker(BrokerId(id)))
                }
                Ok(id) if self.latest.broker(BrokerId(id)).is_none() => {
                    Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, "There is no broker with this id."))
                }
                Ok(id) => Ok(ConfigResource::Broker(BrokerId(id))),
            },
            resource_type::GROUP if name.is_empty() => {
                invalid("The name of the group is missing. Defaults for all groups are settings of brokers.")
            }
            resource_type::GROUP => Ok(ConfigResource::Group(name.to_owned())),
            resource_type::CLIENT_METRICS if name.is_empty() => {
                invalid("The name of the subscription is missing.")
            }
            resource_type::CLIENT_METRICS => {
                self.check_client_metrics_supported()?;
                Ok(ConfigResource::ClientMetrics(name.to_owned()))
            }
            resource_type::BROKER_LOGGER => {
                invalid("Log levels are set at the start of a broker, by the variable HIGHWATER_LOG.")
            }
            other => invalid(&format!("There are no settings for resources of type {other}.")),
        }
    }
}

/// A config resource and its settings before a requested change.
struct ResourceSettings<'a> {
    resource: &'a ConfigResource,
    overrides: &'a ConfigMap,
    layers: &'a ConfigLayers<'a>,
}

impl ResourceSettings<'_> {
    fn definition(&self, name: &str) -> Option<&'static SettingDefinition> {
        match self.resource {
            ConfigResource::Topic(_) => TOPIC.definition(name),
            ConfigResource::Broker(_) | ConfigResource::BrokerDefault => BROKER.definition(name),
            ConfigResource::Group(_) => GROUP.definition(name),
            ConfigResource::ClientMetrics(_) => CLIENT_METRICS.definition(name),
        }
    }

    /// Returns the value that the resource inherits if it does not override the setting. APPEND and SUBTRACT
    /// start from this value.
    fn inherited(&self, definition: &SettingDefinition) -> String {
        const NO_OVERRIDES: &ConfigMap = &ConfigMap::new();
        let value = match self.resource {
            ConfigResource::Topic(_) => self.layers.topic(NO_OVERRIDES, definition),
            ConfigResource::Group(_) => self.layers.group(NO_OVERRIDES, definition),
            ConfigResource::ClientMetrics(_) => config::client_metrics(NO_OVERRIDES, definition),
            ConfigResource::Broker(_) | ConfigResource::BrokerDefault => self.layers.broker(definition),
        };
        value.text.unwrap_or_default().into_owned()
    }
}

fn replace_settings(
    requested: &AlterConfigsResource,
    _: &ResourceSettings<'_>,
) -> Result<ConfigMap, ApiError> {
    check_names(requested.configs.iter().map(|config| &config.name))?;
    check_nulls(requested.configs.iter().filter(|c| c.value.is_none()).map(|c| c.name.as_str()))?;
    Ok(requested.configs.iter().map(|c| (c.name.clone(), c.value.clone().unwrap_or_default())).collect())
}

fn apply_operations(
    requested: &IncrementalAlterConfigsRequestResource,
    before: &ResourceSettings<'_>,
) -> Result<ConfigMap, ApiError> {
    const DELETE: i8 = 1;
    check_names(requested.configs.iter().map(|config| &config.name))?;
    let needs_value = |operation: i8| planted!(DeletionNeedsNoValue, true, operation != DELETE);
    let null = requested.configs.iter().filter(|c| c.value.is_none() && needs_value(c.config_operation));
    check_nulls(null.map(|c| c.name.as_str()))?;
    let mut after = before.overrides.clone();
    for config in &requested.configs {
        let value = config.value.as_deref().unwrap_or_default();
        match config.config_operation {
            0 => {
                after.insert(config.name.clone(), value.to_owned());
            }
            DELETE => {
                after.remove(&config.name);
            }
            2 | 3 => {
                after.insert(config.name.clone(), edited_list(config, value, before)?);
            }
            other => {
                let message = format!("There is no operation {other} on a setting.");
                return Err(ApiError::new(ErrorCode::InvalidRequest, message));
            }
        }
    }
    Ok(after)
}

/// Returns the value of a list setting after applying APPEND (operation 2) or SUBTRACT (operation 3) with the
/// elements in `value`.
fn edited_list(
    config: &IncrementalAlterConfigsRequestAlterableConfig,
    value: &str,
    before: &ResourceSettings<'_>,
) -> Result<String, ApiError> {
    let (name, is_append) = (&config.name, config.config_operation == 2);
    let Some(definition) = before.definition(name).filter(|definition| definition.kind == SettingType::List)
    else {
        let operation = if is_append { "APPEND" } else { "SUBTRACT" };
        let message = format!("{operation} is for lists, and {name} is not one.");
        return Err(ApiError::new(ErrorCode::InvalidConfig, message));
    };
    if split_list(value).next().is_none() {
        let message = format!("The request has nothing to add to {name} or to take from it.");
        return Err(ApiError::new(ErrorCode::InvalidConfig, message));
    }
    let inherited = before.inherited(definition);
    let mut elements: Vec<&str> = split_list(before.overrides.get(name).unwrap_or(&inherited)).collect();
    for element in split_list(value) {
        if !is_append {
            elements.retain(|existing| *existing != element);
        } else if planted!(WordAppendedOnce, true, !elements.contains(&element)) {
            elements.push(element);
        }
    }
    Ok(elements.join(","))
}

fn check_names<'a>(names: impl Iterator<Item = &'a String>) -> Result<(), ApiError> {
    let repeated: Vec<_> = duplicates(names).into_iter().map(String::as_str).collect();
    if repeated.is_empty() {
        return Ok(());
    }
    let message = format!("The request sets these settings more than once: {}", repeated.join(","));
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

fn check_nulls<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), ApiError> {
    let names: Vec<_> = names.collect();
    if names.is_empty() {
        return Ok(());
    }
    let message = format!("These settings have no value: {}", names.join(","));
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

pub(super) fn check_sizes(configs: &ConfigMap) -> Result<(), ApiError> {
    if configs.values().all(|value| value.len() <= VALUE_BYTES_MAX) {
        return Ok(());
    }
    let message = format!("The value of a setting can have {VALUE_BYTES_MAX} bytes at most.");
    Err(ApiError::new(ErrorCode::InvalidConfig, message))
}

/// Validates a change of dynamic broker settings from `before` to `after`. `is_single_broker` is `true` for one
/// broker's own settings, and `false` for the cluster-wide defaults, where per-broker settings are rejected.
///
/// Like Kafka, it rejects an invalid setting with INVALID_REQUEST, although INVALID_CONFIG would be expected
/// (KAFKA-13609). Only an unknown name, which Kafka accepts, yields INVALID_CONFIG.
fn check_broker(after: &ConfigMap, before: &ConfigMap, is_single_broker: bool) -> Result<(), ApiError> {
    let mut changed = Vec::new();
    for (name, value) in after {
        let definition = BROKER
            .lookup(name)
            .map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;
        if before.get(name) != Some(value) {
            changed.push((name.as_str(), definition));
            check_security(name, definition, value)
                .map_err(|reason| ApiError::new(ErrorCode::InvalidRequest, format!("{name}: {reason}")))?;
        }
        definition.validate(value).map_err(|error| ApiError::new(ErrorCode::InvalidRequest, error.0))?;
    }
    let names_with_mode = |update: UpdateMode| {
        let names =
            changed.iter().filter(|(_, definition)| definition.update == update).map(|(name, _)| *name);
        names.collect::<Vec<_>>().join(", ")
    };
    let read_only = names_with_mode(UpdateMode::ReadOnly);
    if !read_only.is_empty() {
        let message = format!("A broker reads these settings only when it starts: {read_only}");
        return Err(ApiError::new(ErrorCode::InvalidRequest, message));
    }
    let per_broker = names_with_mode(UpdateMode::PerBroker);
    if !is_single_broker && !per_broker.is_empty() {
        let message =
            format!("These settings can be changed only for one broker at a time, by its id: {per_broker}");
        return Err(ApiError::new(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

/// Rejects a broker security setting that would lock out every user or have no effect: a malformed
/// `sasl.jaas.config`, an unknown mechanism in `sasl.enabled.mechanisms`, or a per-listener setting whose name
/// contains upper-case letters.
fn check_security(name: &str, definition: &SettingDefinition, value: &str) -> Result<(), String> {
    match definition.name {
        setting if is_per_listener(setting) && name.chars().any(char::is_uppercase) => {
            Err("write the name in small letters".to_owned())
        }
        "sasl.jaas.config" => jaas::options(value).map(drop).map_err(|error| error.to_string()),
        "sasl.enabled.mechanisms" => split_list(value)
            .try_for_each(|name| Mechanism::from_name(name).map(drop))
            .map_err(|error| error.to_string()),
        _ => Ok(()),
    }
}

/// Returns the records that change a resource's settings from `before` to `after`.
fn difference(resource: &ConfigResource, before: &ConfigMap, after: &ConfigMap) -> Vec<Record> {
    let record = |name: &String, value: Option<&String>| Record::Config {
        resource: resource.clone(),
        name: name.clone(),
        value: value.cloned(),
    };
    let removed = before.keys().filter(|name| !after.contains_key(*name)).map(|name| record(name, None));
    let updated = after.iter().filter(|(name, value)| before.get(*name) != Some(*value));
    removed.chain(updated.map(|(name, value)| record(name, Some(value)))).collect()
}
