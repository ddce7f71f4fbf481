//! Checks of the settings of groups: each by itself, against the limits of the broker, and against each other.

use crate::config::{BROKER, ConfigMap, GROUP, Layers};
use crate::metadata::topic_name;

/// The families of settings in which a session must outlive a heartbeat.
const FAMILIES: [&str; 3] = ["consumer", "share", "streams"];

/// Checks all settings of a group, as Kafka's `GroupConfig` does.
pub(super) fn validate(layers: &Layers<'_>, settings: &ConfigMap) -> Result<(), String> {
    for (name, value) in settings {
        let definition = GROUP.lookup(name).map_err(|error| error.to_string())?;
        definition.validate(value).map_err(|error| error.0)?;
        if let Ok(value) = value.trim().parse() {
            check_bounds(layers, name, value)?;
        }
    }
    check_dead_letters(layers, settings)?;
    FAMILIES.into_iter().try_for_each(|family| check_session(layers, settings, family))
}

/// A topic for dead letters has a name that topics can have, of the kind that the brokers ask for.
fn check_dead_letters(layers: &Layers<'_>, settings: &ConfigMap) -> Result<(), String> {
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

/// The bounds of `consumer.session.timeout.ms` are the broker's `group.consumer.min.session.timeout.ms` and `max`.
fn check_bounds(layers: &Layers<'_>, name: &str, value: i64) -> Result<(), String> {
    let bound = |which: &str| {
        let (family, setting) = match name {
            "streams.num.standby.replicas" => ("streams", "standby.replicas"),
            "streams.num.warmup.replicas" => ("streams", "warmup.replicas"),
            _ => name.split_once('.')?,
        };
        let bound = format!("group.{family}.{which}.{setting}");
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

fn check_session(layers: &Layers<'_>, settings: &ConfigMap, family: &str) -> Result<(), String> {
    let [session, heartbeat] =
        ["session.timeout.ms", "heartbeat.interval.ms"].map(|name| format!("{family}.{name}"));
    // A broker's own settings are its operator's business: a group is not refused what it did not ask for.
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
