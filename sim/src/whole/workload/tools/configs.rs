//! Changes the configs of topics, groups, brokers and client metrics subscriptions, and reads them back.

use super::logins::LISTENER_JAAS;
use super::{AdminTool, OK, UNKNOWN_TOPIC, split_cases};
use highwater_core::metadata::resource_type::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use highwater_protocol::ErrorCode::{
    self, BrokerIdNotRegistered, InvalidConfig, InvalidRequest, InvalidTopicException,
    UnknownTopicOrPartition, UnsupportedVersion,
};
use highwater_protocol::messages as wire;

const BROKER_LOGGER: i8 = 8;

/// The SET operation of IncrementalAlterConfigs. The other operation codes follow.
pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;
pub(super) const SUBTRACT: i8 = 3;

/// Kafka's `ConfigSource` code for a value that is set on the topic. The codes of the other sources follow.
pub(super) const FROM_TOPIC: i8 = 1;
const FROM_BROKER: i8 = 2;
const FROM_ALL_BROKERS: i8 = 3;
pub(super) const FROM_SUBSCRIPTION: i8 = 7;
pub(super) const FROM_GROUP: i8 = 8;

/// The type and name of a resource that has configs.
type ConfigResource<'a> = (i8, &'a str);

/// One item of IncrementalAlterConfigs: the operation, the config name and the value.
type ConfigChange<'a> = (i8, &'a str, Option<&'a str>);

pub(super) fn incremental_resource(
    (resource_type, name): ConfigResource<'_>,
    changes: &[ConfigChange<'_>],
) -> wire::IncrementalAlterConfigsRequestResource {
    let configs =
        changes.iter().map(|(operation, name, value)| wire::IncrementalAlterConfigsRequestAlterableConfig {
            name: (*name).into(),
            config_operation: *operation,
            value: value.map(str::to_owned),
        });
    wire::IncrementalAlterConfigsRequestResource {
        resource_type,
        resource_name: name.into(),
        configs: configs.collect(),
    }
}

fn replacement_resource(
    (resource_type, name): ConfigResource<'_>,
    settings: &[(&str, Option<&str>)],
) -> wire::AlterConfigsResource {
    let configs = settings
        .iter()
        .map(|(name, value)| wire::AlterableConfig { name: (*name).into(), value: value.map(str::to_owned) });
    wire::AlterConfigsResource { resource_type, resource_name: name.into(), configs: configs.collect() }
}

/// Applies `changes` to one resource with IncrementalAlterConfigs, and expects success.
pub(super) async fn alter(
    tool: &mut AdminTool,
    resource: ConfigResource<'_>,
    changes: &[ConfigChange<'_>],
) -> Option<()> {
    let request = wire::IncrementalAlterConfigsRequest {
        resources: vec![incremental_resource(resource, changes)],
        validate_only: false,
    };
    let response = tool.send(&request).await?;
    tool.expect_codes(&format!("{changes:?}"), response.responses.iter().map(|entry| entry.error_code), &[OK])
}

/// Checks with DescribeConfigs that the resource's configs whose `ConfigSource` code is `source` equal
/// `expected`, which holds names and values, sorted by name. At random, the request names only the expected
/// configs, and may then miss an additional one.
pub(super) async fn expect_settings(
    tool: &mut AdminTool,
    resource: ConfigResource<'_>,
    source: i8,
    expected: &[(&str, &str)],
) -> Option<()> {
    let keys = expected.iter().map(|(name, _)| (*name).to_owned());
    let describe_resource = wire::DescribeConfigsResource {
        resource_type: resource.0,
        resource_name: resource.1.into(),
        configuration_keys: tool.client.rng.happens(700).then(|| keys.collect()),
    };
    let request = wire::DescribeConfigsRequest {
        resources: vec![describe_resource],
        include_synonyms: tool.client.rng.happens(500),
        include_documentation: tool.client.rng.happens(200),
    };
    let response = tool.send(&request).await?;
    tool.expect_codes(
        "a description of settings",
        response.results.iter().map(|entry| entry.error_code),
        &[OK],
    )?;
    let from_source = || response.results[0].configs.iter().filter(|config| config.config_source == source);
    for config in from_source().filter(|_| request.include_synonyms) {
        let first = config.synonyms.first().map(|synonym| (&synonym.value, synonym.source));
        tool.expect("the first synonym", first, Some((&config.value, source)))?;
    }
    let mut actual: Vec<_> =
        from_source().map(|config| (&*config.name, config.value.as_deref().unwrap_or_default())).collect();
    actual.sort_unstable();
    tool.expect(&format!("the settings of {resource:?}"), actual, expected)
}

/// Changes the configs of a topic and reads them back. The topic must have no config overrides yet.
pub(super) async fn check_topic_configs(tool: &mut AdminTool, name: &str) -> Option<()> {
    let topic = (TOPIC, name);
    alter(
        tool,
        topic,
        &[(APPEND, "cleanup.policy", Some("compact,delete")), (SET, "segment.ms", Some("9000"))],
    )
    .await?;
    expect_settings(tool, topic, FROM_TOPIC, &[("cleanup.policy", "delete,compact"), ("segment.ms", "9000")])
        .await?;
    alter(tool, topic, &[(SUBTRACT, "cleanup.policy", Some("compact")), (DELETE, "segment.ms", None)])
        .await?;
    expect_settings(tool, topic, FROM_TOPIC, &[("cleanup.policy", "delete")]).await?;

    // AlterConfigs removes every config that the request omits. The topic is empty, so an unclean election
    // would lose nothing.
    let settings = [("flush.ms", Some("500")), ("unclean.leader.election.enable", Some("false"))];
    let validate_only = tool.client.rng.happens(300);
    let resources = vec![
        replacement_resource(topic, &settings),
        replacement_resource((GROUP, name), &[("share.isolation.level", None)]),
    ];
    let response = tool.send(&wire::AlterConfigsRequest { resources, validate_only }).await?;
    tool.expect_codes(
        "AlterConfigs",
        response.responses.iter().map(|entry| entry.error_code),
        &[OK, InvalidRequest],
    )?;
    let expected: &[_] = match validate_only {
        true => &[("cleanup.policy", "delete")],
        false => &[("flush.ms", "500"), ("unclean.leader.election.enable", "false")],
    };
    expect_settings(tool, topic, FROM_TOPIC, expected).await
}

/// Checks that a group and a client metrics subscription with the same name have separate configs.
pub(super) async fn check_group_and_subscription_configs(tool: &mut AdminTool) -> Option<()> {
    let name = tool.name.clone();
    let (group, subscription) = ((GROUP, &*name), (CLIENT_METRICS, &*name));
    let resources = vec![incremental_resource(group, &[(SET, "share.delivery.count.limit", Some("4"))])];
    let response =
        tool.send(&wire::IncrementalAlterConfigsRequest { resources, validate_only: true }).await?;
    tool.expect_codes("a dry run", response.responses.iter().map(|entry| entry.error_code), &[OK])?;
    expect_listed(tool, &[]).await?;

    alter(tool, group, &[(SET, "streams.num.standby.replicas", Some("1"))]).await?;
    alter(tool, subscription, &[(APPEND, "metrics", Some("a,b")), (SET, "interval.ms", Some("1000"))])
        .await?;
    expect_settings(tool, group, FROM_GROUP, &[("streams.num.standby.replicas", "1")]).await?;
    expect_settings(tool, subscription, FROM_SUBSCRIPTION, &[("interval.ms", "1000"), ("metrics", "a,b")])
        .await?;
    expect_listed(tool, &[CLIENT_METRICS, GROUP]).await?;

    let resources = vec![replacement_resource(group, &[]), replacement_resource(subscription, &[])];
    let response = tool.send(&wire::AlterConfigsRequest { resources, validate_only: false }).await?;
    tool.expect_codes("no settings", response.responses.iter().map(|entry| entry.error_code), &[OK, OK])?;
    expect_listed(tool, &[]).await
}

/// Checks that ListConfigResources lists `tool.name` under exactly the resource types in `types`, which must be
/// sorted. Version 0 must list only client metrics subscriptions.
async fn expect_listed(tool: &mut AdminTool, types: &[i8]) -> Option<()> {
    let resource_types = tool.client.rng.pick(&[Vec::new(), vec![GROUP, CLIENT_METRICS]]).clone();
    let version = tool.client.rng.within(0, 1) as i16;
    let response =
        tool.send_in_versions(&wire::ListConfigResourcesRequest { resource_types }, version, version).await?;
    let matching = response.config_resources.iter().filter(|resource| resource.resource_name == tool.name);
    let mut actual: Vec<i8> = matching.map(|resource| resource.resource_type).collect();
    actual.sort_unstable();
    // Version 0 lists only subscriptions.
    let expected = types.iter().copied().filter(|kind| version > 0 || *kind == CLIENT_METRICS);
    tool.expect("the listed types", actual, expected.collect::<Vec<i8>>())
}

/// Changes a topic default, either cluster-wide or for one broker, and reads it back unless an earlier
/// unconfirmed change may still overwrite it. At the end of the run every replica must use the current default.
pub(super) async fn check_broker_configs(tool: &mut AdminTool) -> Option<()> {
    const SETTING: &str = "log.index.interval.bytes";
    let broker = tool.broker.to_string();
    let (resource, source) =
        *tool.client.rng.pick(&[((BROKER, ""), FROM_ALL_BROKERS), ((BROKER, &*broker), FROM_BROKER)]);
    let value = tool.client.rng.within(1, 4000).to_string();
    let had_unanswered_change = std::mem::replace(&mut tool.has_unanswered_change, true);
    alter(tool, resource, &[(SET, SETTING, Some(&value))]).await?;
    tool.has_unanswered_change = had_unanswered_change;
    if had_unanswered_change {
        return None;
    }
    expect_settings(tool, resource, source, &[(SETTING, &value)]).await
}

fn invalid_changes(tool: &AdminTool) -> Vec<(wire::IncrementalAlterConfigsRequestResource, ErrorCode)> {
    let set = |resource, name, value| incremental_resource(resource, &[(SET, name, Some(value))]);
    let (topic, group, metrics) =
        ((TOPIC, &*tool.topic.name), (GROUP, &*tool.name), (CLIENT_METRICS, &*tool.name));
    let dead_letter_setting = "errors.deadletterqueue.topic.name";
    vec![
        (set((TOPIC, ""), "flush.ms", "1"), InvalidRequest),
        (set((TOPIC, UNKNOWN_TOPIC), "flush.ms", "1"), UnknownTopicOrPartition),
        (set(topic, "flush.ms", "soon"), InvalidConfig),
        (incremental_resource(topic, &[(SET, "flush.ms", None)]), InvalidRequest),
        (
            incremental_resource(topic, &[(SET, "flush.ms", Some("1")), (DELETE, "flush.ms", None)]),
            InvalidRequest,
        ),
        (incremental_resource(topic, &[(4, "flush.ms", Some("1"))]), InvalidRequest),
        (incremental_resource(topic, &[(APPEND, "flush.ms", Some("1"))]), InvalidConfig),
        (incremental_resource(topic, &[(SUBTRACT, "cleanup.policy", Some(""))]), InvalidConfig),
        (set((BROKER, "one"), "log.retention.ms", "1"), InvalidRequest),
        (set((BROKER, "-1"), "log.retention.ms", "1"), InvalidRequest),
        (set((BROKER, "99"), "log.retention.ms", "1"), BrokerIdNotRegistered),
        (set((BROKER, ""), "colour", "red"), InvalidConfig),
        (set((BROKER, ""), "log.retention.ms", "long"), InvalidRequest),
        (set((BROKER, "1"), "num.partitions", "2"), InvalidRequest),
        (set((BROKER, ""), "highwater.broker.drained", "true"), InvalidRequest),
        (set((BROKER_LOGGER, "1"), "root", "DEBUG"), InvalidRequest),
        (set((3, "1"), "colour", "red"), InvalidRequest),
        (set((GROUP, ""), "share.isolation.level", "read_committed"), InvalidRequest),
        (set(group, "colour", "red"), InvalidConfig),
        (set(group, "consumer.session.timeout.ms", "1"), InvalidConfig),
        (set(group, "streams.num.warmup.replicas", "1000000"), InvalidConfig),
        (set(group, dead_letter_setting, "__letters"), InvalidConfig),
        (set(group, dead_letter_setting, "dlq letters"), InvalidConfig),
        (set(group, dead_letter_setting, "letters"), InvalidConfig),
        (set((CLIENT_METRICS, ""), "interval.ms", "1000"), InvalidRequest),
        (set(metrics, "colour", "red"), InvalidRequest),
        (set(metrics, "interval.ms", "1"), InvalidRequest),
        (set(metrics, "interval.ms", "often"), InvalidConfig),
    ]
}

/// Returns changes that would lose records or lock users out if the controller accepted them.
fn harmful_changes(tool: &AdminTool) -> Vec<(wire::IncrementalAlterConfigsRequestResource, ErrorCode)> {
    let set = |resource, name, value| incremental_resource(resource, &[(SET, name, Some(value))]);
    let topic = (TOPIC, &*tool.topic.name);
    let broker = (BROKER, "1");
    let defaults = (BROKER, "");
    let contradictory_lags =
        [(SET, "min.compaction.lag.ms", Some("9")), (SET, "max.compaction.lag.ms", Some("8"))];
    vec![
        (incremental_resource(topic, &contradictory_lags), InvalidConfig),
        (set(defaults, "log.retention.ms", "0"), InvalidRequest),
        (set(defaults, "log.retention.hours", "1"), InvalidRequest),
        (incremental_resource(defaults, &[(APPEND, "log.cleanup.policy", Some("shred"))]), InvalidRequest),
        (set(broker, "sasl.enabled.mechanisms", "GSSAPI"), InvalidRequest),
        (set(broker, "listener.name.SASL_PLAINTEXT.sasl.enabled.mechanisms", "PLAIN"), InvalidRequest),
        (set(broker, LISTENER_JAAS, "Module required user_ada=\"open"), InvalidRequest),
        (set(broker, LISTENER_JAAS, "Module required user_ada=“password”;"), InvalidRequest),
        (set(broker, LISTENER_JAAS, "Module user_ada=password;"), InvalidRequest),
        (set(broker, LISTENER_JAAS, "Module required user_ada;"), InvalidRequest),
    ]
}

/// Checks that the controller rejects a well-formed value of more than 32,767 bytes, which the old versions of
/// DescribeConfigs could not return.
async fn check_oversized_value(tool: &mut AdminTool) -> Option<()> {
    let value = ["0:1"; 8193].join(",");
    let change = (SET, "leader.replication.throttled.replicas", Some(&*value));
    let resources = vec![incremental_resource((TOPIC, &tool.topic.name), &[change])];
    let request = wire::IncrementalAlterConfigsRequest { resources, validate_only: false };
    let response = tool.send_in_versions(&request, 1, i16::MAX).await?;
    tool.expect_codes(
        "an oversized value",
        response.responses.iter().map(|entry| entry.error_code),
        &[InvalidConfig],
    )
}

/// Checks that the controller rejects fourteen invalid config changes, chosen at random from a table, and that the
/// broker rejects invalid config queries. Each must fail with its expected error.
pub(super) async fn check_invalid_changes(tool: &mut AdminTool) -> Option<()> {
    // A request may name each resource once.
    let duplicate = incremental_resource((GROUP, "twice"), &[]);
    let table = [invalid_changes(tool), harmful_changes(tool)].concat();
    for _ in 0..14 {
        let (resource, code) = tool.client.rng.pick(&table).clone();
        let description = format!("{resource:?}");
        let resources = vec![resource, duplicate.clone(), duplicate.clone()];
        let response =
            tool.send(&wire::IncrementalAlterConfigsRequest { resources, validate_only: false }).await?;
        tool.expect_codes(
            &description,
            response.responses.iter().map(|entry| entry.error_code),
            &[code, InvalidRequest, InvalidRequest],
        )?;
    }
    if tool.client.rng.happens(300) {
        check_oversized_value(tool).await?;
    }
    let broker = tool.broker.to_string();
    let describe_resource = |resource_type, name: &str| wire::DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let (resources, expected) = split_cases([
        (describe_resource(TOPIC, UNKNOWN_TOPIC), UnknownTopicOrPartition),
        (describe_resource(TOPIC, "no spaces"), InvalidTopicException),
        (describe_resource(GROUP, ""), InvalidRequest),
        (describe_resource(CLIENT_METRICS, ""), InvalidRequest),
        (describe_resource(BROKER, "one"), InvalidRequest),
        (describe_resource(BROKER, "99"), InvalidRequest),
        (describe_resource(BROKER_LOGGER, ""), InvalidRequest),
        (describe_resource(BROKER_LOGGER, &broker), OK),
        (describe_resource(3, "1"), InvalidRequest),
    ]);
    let response = tool.send(&wire::DescribeConfigsRequest { resources, ..Default::default() }).await?;
    tool.expect_codes("invalid queries", response.results.iter().map(|entry| entry.error_code), &expected)?;
    let response = tool
        .send_in_versions(&wire::ListConfigResourcesRequest { resource_types: vec![3] }, 1, i16::MAX)
        .await?;
    tool.expect_codes("a list of an unknown type", [response.error_code], &[UnsupportedVersion])
}
