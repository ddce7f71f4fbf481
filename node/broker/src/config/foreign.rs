//! Recognizes configuration files that are meant for another broker or tool. Users sometimes pass such a file
//! to `serve`, and a broker that then started with its defaults would store its data in the wrong directory.
//!
//! Also recognizes the settings of a Kafka cluster with ZooKeeper, whose brokers would not find each other.

use super::{ConfigError, NodeConfig, toml_file};
use std::path::Path;

impl NodeConfig {
    /// Checks that a new node does not rely on ZooKeeper to find its cluster, because each such node would found
    /// a cluster of its own.
    ///
    /// The usual settings of a single broker pass: the explicit id 1, which at most one broker of a cluster can
    /// have, and one replica for the offsets topic.
    pub fn check_needs_no_zookeeper(&self) -> Result<(), ConfigError> {
        let has_value = |name: &str, value: &str| {
            self.origins.contains_key(name) && self.fixed.get(name).is_some_and(|text| text == value)
        };
        let is_single = (has_value("broker.id", "1") || has_value("node.id", "1"))
            && has_value("offsets.topic.replication.factor", "1");
        let knows_controllers = !self.voters.is_empty() || !self.bootstrap_servers.is_empty();
        match self.origins.get(ZOOKEEPER) {
            Some(origin) if !is_single && !knows_controllers && !has_value(ZOOKEEPER, "") => {
                Err(ConfigError(vec![format!(
                    "{origin}: Highwater does not use ZooKeeper, so each broker would become a cluster of its own. Remove \
                 {ZOOKEEPER}. If there are several brokers, give each the same controller.quorum.voters=ID@HOST:PORT,... \
                 with the ports of highwater.peer.listener (9192 in the container image)"
                )]))
            }
            _ => Ok(()),
        }
    }
}

const ZOOKEEPER: &str = "zookeeper.connect";

/// Describes what kind of file `text` is (YAML, a client's settings and so on), with advice, for the error
/// about a configuration file without broker settings. Returns `None` if the kind is not recognized.
pub(super) fn describe_format(text: &str, path: &Path) -> Option<&'static str> {
    let text = text.trim_start();
    let lines = || text.lines().filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
    let has_unindented_line = |start: &str| lines().any(|line| line.starts_with(start));
    let has_line = |start: &str| lines().any(|line| line.trim_start().starts_with(start));
    let all_lines_start_with = |starts: &[&str]| {
        let has_prefix = |line: &str| starts.iter().any(|start| line.trim_start().starts_with(start));
        lines().next().is_some() && lines().all(has_prefix)
    };
    let has_extension = |extensions: [&str; 2]| {
        let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
        extensions.iter().any(|known| known.eq_ignore_ascii_case(extension))
    };
    if text.starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok() {
        Some("it is JSON")
    } else if has_unindented_line("services:")
        && ["image:", "build:", "environment:"].iter().any(|key| has_line(key))
    {
        Some("it is a compose file: `docker compose up` starts what it describes")
    } else if has_unindented_line("apiVersion:") && has_unindented_line("kind:") {
        Some("it is a manifest of Kubernetes: `kubectl apply -f` takes it")
    } else if has_extension(["yaml", "yml"]) || text.starts_with("---\n") || has_yaml_nesting(lines()) {
        Some("it is YAML")
    } else if text.starts_with("<?xml") {
        Some("it is XML")
    } else if all_lines_start_with(&["KAFKA_", "HIGHWATER_", "export KAFKA_", "export HIGHWATER_"]) {
        Some(
            "it has variables of the environment: `set -a; . FILE; set +a` or --env-file of a container sets them",
        )
    } else if toml_file::parse(text)
        .is_ok_and(|entries| entries.iter().any(|(name, _)| super::is_known(name)))
    {
        Some("it is TOML, which is read from files whose names end in .toml")
    } else if has_line("bootstrap.servers") {
        Some("it has the settings of a client")
    } else if has_line("clientPort") && has_line("dataDir") {
        Some("it has the settings of ZooKeeper, and there is none here")
    } else if all_lines_start_with(&["log4j.", "rootLogger", "appender", "logger", "status", "name"]) {
        Some("it has the settings of Java's log4j; HIGHWATER_LOG=debug logs more here")
    } else {
        None
    }
}

/// Whether a line ends with a colon and the next line is indented further or is a list item, as in YAML.
fn has_yaml_nesting<'a>(lines: impl Iterator<Item = &'a str>) -> bool {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut previous: Option<&str> = None;
    for line in lines {
        let is_nested_under = |previous: &str| {
            previous.trim_end().ends_with(':')
                && (indent(line) > indent(previous) || line.trim_start().starts_with("- "))
        };
        if previous.is_some_and(is_nested_under) {
            return true;
        }
        previous = Some(line);
    }
    false
}

#[cfg(test)]
mod tests {
    use super::super::ConfigLoader;
    use super::*;

    fn rejection_message(text: &str, name: &str) -> String {
        let result = ConfigLoader::new().properties(text, Path::new(name));
        result.err().unwrap_or_else(|| panic!("{text:?} was accepted")).to_string()
    }

    #[test]
    fn files_of_other_programs_are_identified() {
        for (text, name, expected) in [
            ("redpanda:\n  data_directory: /data\n  node_id: 0\n", "redpanda.yaml", "it is YAML"),
            ("redpanda:\n  data_directory: /data\n", "redpanda", "it is YAML"),
            ("services:\n  kafka:\n    image: apache/kafka\n", "compose.yaml", "a compose file"),
            ("apiVersion: v1\nkind: ConfigMap\ndata:\n  a: b\n", "k.yaml", "a manifest of Kubernetes"),
            ("{\"log.dirs\": \"C:\\\\users\"}", "a.json", "it is JSON"),
            ("# a\nKAFKA_NODE_ID=1\nKAFKA_LOG_DIRS=/data\n", ".env", "variables of the environment"),
            ("[log]\ndirs = \"/data\"\n", "a.conf", "end in .toml"),
            ("bootstrap.servers=a:9092\nacks=all\n", "producer.properties", "settings of a client"),
            ("dataDir=/tmp/zookeeper\nclientPort=2181\n", "zookeeper.properties", "ZooKeeper"),
            ("log4j.rootLogger=INFO\n", "log4j.properties", "HIGHWATER_LOG"),
        ] {
            let error = rejection_message(text, name);
            assert!(error.starts_with(&format!("{name}: there is no setting of a broker")), "{error}");
            assert!(error.contains(expected), "{name}: {error}");
        }
    }

    #[test]
    fn file_with_only_unknown_settings_is_rejected_with_suggestions() {
        let error = rejection_message("num.partition=2\nretention.ms=5\n", "f");
        assert!(error.contains("f:1") && error.contains("did you mean num.partitions?"), "{error}");
        assert!(error.contains("f:2: retention.ms is a setting of topics"), "{error}");
    }

    #[test]
    fn only_a_single_broker_or_one_with_known_controllers_may_name_zookeeper() {
        let single = "offsets.topic.replication.factor=1";
        for (settings, is_allowed) in [
            (format!("broker.id=1\n{single}"), true),
            (format!("broker.id=2\n{single}"), false),
            (single.to_owned(), false),
            ("broker.id=1".to_owned(), false),
            ("broker.id=2\ncontroller.quorum.voters=1@a:9192,2@b:9192".to_owned(), true),
            ("broker.id=2\ncontroller.quorum.bootstrap.servers=a:9192".to_owned(), true),
            ("broker.id=2\nzookeeper.connect=".to_owned(), true),
        ] {
            let text = format!("zookeeper.connect=zookeeper:2181\n{settings}");
            let config = ConfigLoader::new().properties(&text, Path::new("f")).unwrap().finish().unwrap();
            assert_eq!(config.check_needs_no_zookeeper().is_ok(), is_allowed, "{settings}");
        }
    }

    #[test]
    fn settings_that_cannot_keep_their_promise_are_refused() {
        let load = |text| ConfigLoader::new().properties(text, Path::new("f")).unwrap().finish();
        for (text, remedy) in [
            ("cordoned.log.dirs=*", "cluster decommission"),
            ("log.dirs=/data\nmetadata.log.dir=/data-2", "persistent volume"),
            ("metadata.log.dir=/metadata", "persistent volume"),
        ] {
            let error = load(text).expect_err(text).to_string();
            assert!(error.contains(remedy), "{error}");
        }
        for text in ["cordoned.log.dirs=", "log.dirs=/data/\nmetadata.log.dir=/data/metadata"] {
            assert!(load(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn empty_file_yields_defaults_and_a_warning() {
        for text in ["", "\n", "# node.id=1\n"] {
            let config = ConfigLoader::new()
                .properties(text, Path::new("f"))
                .expect("an empty file is valid")
                .finish();
            assert_eq!(
                config.expect("defaults are valid").warnings,
                ["f: there are no settings in this file"]
            );
        }
    }
}
