//! Maps environment variables to settings: Highwater's own variables, and those of Kafka's container images.
//!
//! | variable | setting |
//! | --- | --- |
//! | `HIGHWATER_LOG_RETENTION_MS`, `HIGHWATER_ACKS_DURABLE` | `log.retention.ms`, `highwater.acks.durable` |
//! | `KAFKA_LOG_RETENTION_MS`, as in Apache's image | `log.retention.ms` |
//! | `KAFKA_CFG_LOG_RETENTION_MS`, as in Bitnami's image | `log.retention.ms` |
//!
//! For other separators than dots, Apache's image writes `__` for `_` and `___` for `-`, and so does Highwater.
//! Bitnami's image instead special-cases the protocol names `SASL_SSL` and `SASL_PLAINTEXT`.

use highwater_core::config::BROKER;

/// The prefix of Highwater's own environment variables.
const HIGHWATER_PREFIX: &str = "HIGHWATER_";
/// The prefix of the environment variables of Kafka's container images.
const KAFKA_PREFIX: &str = "KAFKA_";
/// The prefix of the environment variables of Bitnami's Kafka image.
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// `KAFKA_` variables that are not broker settings: they configure Java, its logging, Kafka's scripts or the
/// image itself.
const NON_SETTING_VARIABLES: [&str; 30] = [
    "KAFKA_BASE_DIR",
    "KAFKA_CERTS_DIR",
    "KAFKA_CLUSTER_ID",
    "KAFKA_CONF_DIR",
    "KAFKA_CONF_FILE",
    "KAFKA_DAEMON_GROUP",
    "KAFKA_DAEMON_USER",
    "KAFKA_DATA_DIR",
    "KAFKA_DEBUG",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_EXTRA_FLAGS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_INITSCRIPTS_DIR",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_LOG4J_CMD_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_OPTS",
    "KAFKA_SKIP_KRAFT_STORAGE_INIT",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
    "KAFKA_VOLUME_DIR",
];

/// The convention that an environment variable follows, in rising precedence: Highwater's variables override
/// those of Kafka's images.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VariableSource {
    /// A `KAFKA_` variable of a Kafka container image.
    Image,
    /// A `HIGHWATER_` variable.
    Highwater,
}

/// Returns the naming convention that an environment variable follows. Returns `None` if it has neither the
/// `HIGHWATER_` nor the `KAFKA_` prefix, or is known not to be a setting. `value` only helps to recognize the
/// variables that Kubernetes injects for a service. Does not check that the setting exists.
pub(super) fn variable_source(variable: &str, value: &str) -> Option<VariableSource> {
    let source = match (variable.strip_prefix(HIGHWATER_PREFIX), variable.strip_prefix(KAFKA_PREFIX)) {
        (Some(_), _) => VariableSource::Highwater,
        (None, Some(_)) if !NON_SETTING_VARIABLES.contains(&variable) => VariableSource::Image,
        _ => return None,
    };
    (!is_kubernetes_service_variable(variable, value)).then_some(source)
}

/// Converts a variable's name to a setting's name. The setting does not necessarily exist.
pub(super) fn setting_name(variable: &str) -> String {
    if let Some(rest) = variable.strip_prefix(BITNAMI_PREFIX) {
        let name = rest.to_ascii_lowercase().replace('_', ".");
        return name.replace("sasl.ssl", "sasl_ssl").replace("sasl.plaintext", "sasl_plaintext");
    }
    let is_own = variable.starts_with(HIGHWATER_PREFIX);
    let rest =
        variable.strip_prefix(if is_own { HIGHWATER_PREFIX } else { KAFKA_PREFIX }).unwrap_or(variable);
    let name = rest.to_ascii_lowercase().replace("___", "-").replace("__", "\0").replace('_', ".");
    let name = name.replace('\0', "_");
    // Variables for `highwater.*` settings need not repeat the word `HIGHWATER`.
    let full = format!("highwater.{name}");
    if is_own && BROKER.definition(&name).is_none() && BROKER.definition(&full).is_some() {
        return full;
    }
    name
}

/// Whether Kubernetes injected the variable to announce a service, and it does not also name a broker setting.
/// A service named `kafka` yields `KAFKA_SERVICE_HOST`, `KAFKA_PORT=tcp://...` and others in every container.
fn is_kubernetes_service_variable(variable: &str, value: &str) -> bool {
    let has = |part: &str| variable.contains(part);
    let is_link = variable.ends_with("_SERVICE_HOST")
        || has("_SERVICE_PORT")
        || (has("_PORT_") && (has("_TCP") || has("_UDP")))
        || (variable.ends_with("_PORT") && value.contains("://"));
    is_link && BROKER.definition(&setting_name(variable)).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_map_to_settings_by_the_convention_of_their_prefix() {
        for (variable, name) in [
            ("HIGHWATER_LOG_RETENTION_MS", "log.retention.ms"),
            ("HIGHWATER_ACKS_DURABLE", "highwater.acks.durable"),
            ("KAFKA_NODE_ID", "node.id"),
            ("KAFKA_LISTENER_NAME_IN__SIDE_MAX_CONNECTIONS", "listener.name.in_side.max.connections"),
            ("KAFKA_LISTENER_NAME_A___B_MAX_CONNECTIONS", "listener.name.a-b.max.connections"),
            ("KAFKA_CFG_NUM_PARTITIONS", "num.partitions"),
            (
                "KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_MAX_CONNECTIONS",
                "listener.name.sasl_plaintext.max.connections",
            ),
        ] {
            assert_eq!(setting_name(variable), name, "{variable}");
        }
    }

    #[test]
    fn variables_that_are_not_settings_are_ignored() {
        for (variable, value, expected) in [
            ("KAFKA_NODE_ID", "1", Some(VariableSource::Image)),
            ("KAFKA_NO_SUCH_THING", "1", Some(VariableSource::Image)),
            ("HIGHWATER_NODE_ID", "1", Some(VariableSource::Highwater)),
            ("KAFKA_HEAP_OPTS", "-Xmx1G", None),
            ("KAFKA_SERVICE_HOST", "10.0.0.7", None),
            ("KAFKA_PORT", "tcp://10.0.0.7:9092", None),
            ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.7", None),
            ("HIGHWATER_PORT", "tcp://10.0.0.7:9092", None),
            ("HOME", "/root", None),
        ] {
            assert_eq!(variable_source(variable, value), expected, "{variable}");
        }
    }
}
