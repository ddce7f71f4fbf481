//! Validates group-level settings: individually, against the broker's limits, and against each other.

use crate::config::{BROKER, ConfigLayers, ConfigMap, GROUP};
use crate::metadata::topic_name;

/// The group types whose session timeout must exceed their heartbeat interval. Each is the prefix of that
/// type's settings.
const GROUP_TYPES: [&str; 3] = ["consumer", "share", "streams"];

/// Validates all `settings` of a group, as Kafka's `GroupConfig` does. `layers` is the broker configuration,
/// which supplies the defaults and limits.
pub(super) fn validate(layers: &ConfigLayers<'_>, settings: &ConfigMap) -> Result<(), String> {
    for (name, value) in settings {
        let definition = GROUP.lookup(name).map_err(|error| error.to_string())?;
        definition.validate(value).map_err(|error| error.0)?;
        if let Ok(value) = value.trim().parse() {
            check_bounds(layers, name, value)?;
        }
    }
    check_dead_letter_topic(layers, settings)?;
    GROUP_TYPES.into_iter().try_for_each(|group_type| check_session(layers, settings, group_type))
}

/// Checks the name of the dead-letter topic in a group's `settings`, if there is one. It must be a valid topic
/// name and must not start with `__`. It must start with `errors.deadletterqueue.topic.name.prefix` from the
/// broker configuration in `layers`.
fn check_dead_letter_topic(layers: &ConfigLayers<'_>, settings: &ConfigMap) -> Result<(), String> {
    const NAME: &str = "errors.deadletterqueue.topic.name";
    const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
    let Some(topic) = settings.get(NAME).map(|name| name.trim()).filter(|name| !name.is_empty()) else {
        return Ok(());
    };
    if topic.starts_with("__") {
        return Err(format!(
            "{NAME}={topic} is not a valid name for a dead-letter topic: it begins with '__'"
        ));
    }
    topic_name::validate(topic).map_err(|error| format!("{NAME}={topic}: {error}"))?;
    let prefix = BROKER.definition(PREFIX).and_then(|definition| layers.broker(definition).text);
    match prefix.filter(|prefix| !topic.starts_with(prefix.trim())) {
        Some(prefix) => Err(format!("{NAME}={topic} does not begin with {prefix}, as {PREFIX} wants it")),
        None => Ok(()),
    }
}

/// Checks a numeric group setting against its bounds in `layers`, the broker configuration. For example,
/// `group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms` bound
/// `consumer.session.timeout.ms`.
fn check_bounds(layers: &ConfigLayers<'_>, name: &str, value: i64) -> Result<(), String> {
    let bound = |min_or_max: &str| {
        let (group_type, setting) = match name {
            "streams.num.standby.replicas" => ("streams", "standby.replicas"),
            "streams.num.warmup.replicas" => ("streams", "warmup.replicas"),
            _ => name.split_once('.')?,
        };
        let bound = format!("group.{group_type}.{min_or_max}.{setting}");
        let limit = layers.broker(BROKER.definition(&bound)?).text?.parse::<i64>().ok()?;
        Some((bound, limit))
    };
    if let Some((bound, limit)) = bound("min")
        && value < limit
    {
        return Err(format!("{name}={value} is lower than the broker allows: {bound}={limit}"));
    }
    match bound("max") {
        Some((bound, limit)) if value > limit => {
            Err(format!("{name}={value} is higher than the broker allows: {bound}={limit}"))
        }
        _ => Ok(()),
    }
}

/// Checks that the group's session timeout for `group_type` is longer than its heartbeat interval. A value that
/// the group's `settings` omit comes from `layers`, the broker configuration. Always succeeds if the group
/// overrides neither value.
fn check_session(layers: &ConfigLayers<'_>, settings: &ConfigMap, group_type: &str) -> Result<(), String> {
    let [session, heartbeat] =
        ["session.timeout.ms", "heartbeat.interval.ms"].map(|name| format!("{group_type}.{name}"));
    // If the group overrides neither value, any conflict comes from the broker's settings, so the group's
    // settings are accepted.
    if !settings.contains_key(&session) && !settings.contains_key(&heartbeat) {
        return Ok(());
    }
    let value = |name| layers.group(settings, GROUP.definition(name)?).text?.parse::<i64>().ok();
    match (value(&session), value(&heartbeat)) {
        (Some(timeout), Some(interval)) if timeout <= interval => {
            Err(format!("{session}={timeout} is not longer than {heartbeat}={interval}"))
        }
        _ => Ok(()),
    }
}
