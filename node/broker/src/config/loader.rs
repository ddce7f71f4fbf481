//! Collects settings from files, the environment and the command line. [`ConfigLoader::finish`] validates them.

use super::environment::{self, VariableSource};
use super::security::JAAS_FILE;
use super::{ConfigError, SettingOrigin, foreign, images, toml_file};
use crate::config::text;
use highwater_core::config::{BROKER, ConfigMap, TOPIC, UnknownSetting, properties, topic_synonyms};
use highwater_core::security::is_per_listener;
use highwater_core::sorted::SortedMap;
use std::path::Path;

/// The variable with Java options, from which Kafka's scripts and images take the path of the JAAS file.
const JAVA_OPTIONS: &str = "KAFKA_OPTS";
/// The maximum size of a configuration file. A larger file was almost certainly passed by mistake.
const FILE_BYTES_MAX: usize = 1 << 20;

/// The length from which an unknown setting name without dots is assumed to be a stray line of a PEM key, and
/// is kept out of the log. It is shorter than a PEM line and longer than any word in a setting's name.
const PEM_LINE_BYTES: usize = 32;
/// The maximum number of unknown names listed in the error about a file without broker settings.
const REPORTED_UNKNOWN_MAX: usize = 5;

/// Builds a `NodeConfig` from several sources, which must be added in order of rising precedence.
#[derive(Clone, Debug, Default)]
pub struct ConfigLoader {
    pub(super) settings: SortedMap<String, (String, SettingOrigin)>,
    pub(super) warnings: Vec<String>,
    pub(super) errors: Vec<String>,
    /// Warnings about values that are valid but probably unintended, such as a value that includes quotes.
    pub(super) value_warnings: Vec<String>,
    /// For each listener name, a warning that explains why its configured advertised address was dropped.
    pub(super) dropped_advertised: SortedMap<String, String>,
    /// The `-DNAME=VALUE` options in `KAFKA_OPTS`.
    pub(super) java_properties: ConfigMap,
    /// The security variables of Kafka's container images, such as `KAFKA_CLIENT_USERS`, by name. `finish`
    /// derives TLS and SASL settings from them.
    pub(super) image_variables: ConfigMap,
}

impl ConfigLoader {
    /// Creates a loader without any settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the settings in a file: TOML if the extension is `.toml`, and otherwise Kafka's `.properties`
    /// format.
    pub fn file(self, path: &Path) -> Result<Self, ConfigError> {
        let is_toml = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
        let text = text::read_file(path, FILE_BYTES_MAX)
            .map_err(|reason| ConfigError(vec![format!("{}: {reason}", path.display())]))?;
        if is_toml { self.toml(&text, path) } else { self.properties(&text, path) }
    }

    /// Adds the settings in the text of a `.properties` file; unknown names cause warnings. Fails on a syntax
    /// error, or if the file has entries but none is a broker setting.
    pub(crate) fn properties(mut self, text: &str, path: &Path) -> Result<Self, ConfigError> {
        let reject = |reason: String| Err(ConfigError(vec![format!("{}: {reason}", path.display())]));
        let parsed = properties::parse(text);
        let is_broker_config = |entries: &[(usize, String, String)]| {
            entries.is_empty() || entries.iter().any(|(_, name, _)| is_known(name.trim()))
        };
        if !parsed.as_deref().is_ok_and(is_broker_config)
            && let Some(kind) = foreign::describe_format(text, path)
        {
            return reject(format!(
                "there is no setting of a broker in this file: {kind}\n  highwater reads Kafka's server.properties, and \
                 TOML with the same names"
            ));
        }
        let mut entries = parsed.map_err(|error| {
            ConfigError(vec![format!("{}:{}: {}", path.display(), error.line, error.message)])
        })?;
        // Text copied from web pages and word processors contains Unicode spaces, which Java treats as part of
        // the name.
        entries.iter_mut().for_each(|(_, name, _)| *name = name.trim().to_owned());
        if !is_broker_config(&entries) {
            let unknown = entries.iter().filter_map(|(line, name, _)| Some((line, check_known(name).err()?)));
            let unknown = unknown.take(REPORTED_UNKNOWN_MAX);
            let unknown: String =
                unknown.map(|(line, reason)| format!("\n  {}:{line}: {reason}", path.display())).collect();
            return reject(format!("there is no setting of a broker in this file{unknown}"));
        }
        if entries.is_empty() {
            self.warnings.push(format!("{}: there are no settings in this file", path.display()));
        }
        for (line, name, value) in entries {
            self.set_or_warn(name, value, SettingOrigin::File(path.to_owned(), Some(line)));
        }
        Ok(self)
    }

    /// Adds the settings in the text of a TOML file. Fails if the text cannot be parsed; unknown names are
    /// reported later, by [`ConfigLoader::finish`].
    pub(crate) fn toml(mut self, text: &str, path: &Path) -> Result<Self, ConfigError> {
        let entries = toml_file::parse(text)
            .map_err(|error| ConfigError(vec![format!("{}: {error}", path.display())]))?;
        if entries.is_empty() {
            self.warnings.push(format!("{}: there are no settings in this file", path.display()));
        }
        for (name, value) in entries {
            self.set_or_error(&name, &value, SettingOrigin::File(path.to_owned(), None));
        }
        Ok(self)
    }

    /// Adds the environment variables that name a setting, such as `HIGHWATER_LOG_RETENTION_MS` and, with lower
    /// precedence, the `KAFKA_LOG_RETENTION_MS` of Kafka's images.
    ///
    /// Unknown variables with these prefixes cause a warning. Exempt are those in `ignored`, which other code
    /// reads, and the known variables of Java, Kubernetes and the images, such as `KAFKA_HEAP_OPTS`.
    #[must_use]
    pub fn environment(
        mut self,
        variables: impl IntoIterator<Item = (String, String)>,
        ignored: &[&str],
    ) -> Self {
        let read = |(variable, value): (String, String)| {
            if variable == JAVA_OPTIONS {
                self.add_java_options(&value);
            }
            if images::is_security_variable(&variable) {
                // Compose files use an empty value to mean that a variable is unset.
                if !value.is_empty() {
                    self.image_variables.insert(variable, value);
                }
                return None;
            }
            let source = environment::variable_source(&variable, &value)?;
            (!ignored.contains(&variable.as_str())).then_some((source, variable, value))
        };
        let mut variables: Vec<(VariableSource, String, String)> =
            variables.into_iter().filter_map(read).collect();
        variables.sort();
        for (_, variable, value) in variables {
            self.set_or_warn(
                environment::setting_name(&variable),
                value,
                SettingOrigin::Environment(variable),
            );
        }
        self
    }

    /// Records the Java system properties in `KAFKA_OPTS`, and takes the path of the JAAS file from
    /// `java.security.auth.login.config`. Like Kafka's scripts, splits at whitespace regardless of quotes.
    fn add_java_options(&mut self, options: &str) {
        for option in options.split_whitespace() {
            if let Some((name, value)) = option.strip_prefix("-D").and_then(|option| option.split_once('=')) {
                self.java_properties.insert(name.to_owned(), value.to_owned());
            }
        }
        if let Some(path) = self.java_properties.get("java.security.auth.login.config") {
            // Java accepts a second `=`, meaning "only this file", and a URL in place of a path.
            let path = path.trim_start_matches('=');
            let path = path.strip_prefix("file://").or_else(|| path.strip_prefix("file:")).unwrap_or(path);
            self.set(
                JAAS_FILE.to_owned(),
                path.to_owned(),
                SettingOrigin::Environment(JAVA_OPTIONS.to_owned()),
            );
        }
    }

    /// Adds the `NAME=VALUE` argument of a `--set` flag.
    #[must_use]
    pub fn set_argument(mut self, argument: &str) -> Self {
        if let Some((name, value)) = argument.split_once('=') {
            self.set_or_error(name.trim(), value, SettingOrigin::CommandLine("--set".to_owned()));
        } else {
            self.errors.push(format!("--set {argument}: expected NAME=VALUE"));
        }
        self
    }

    /// Adds a setting that has a dedicated flag, such as `node.id` for `--node-id`.
    #[must_use]
    pub fn flag(mut self, flag: &str, name: &str, value: &str) -> Self {
        self.set_or_error(name, value, SettingOrigin::CommandLine(flag.to_owned()));
        self
    }

    fn set_or_error(&mut self, name: &str, value: &str, origin: SettingOrigin) {
        match check_known(name) {
            Ok(()) => self.set(name.to_owned(), value.to_owned(), origin),
            Err(reason) => self.errors.push(format!("{origin}: {reason}")),
        }
    }

    fn set_or_warn(&mut self, name: String, value: String, origin: SettingOrigin) {
        match check_known(&name) {
            Ok(()) => self.set(name, value, origin),
            // This may be a stray line of a private key, which must not reach the log.
            Err(_) if name.len() >= PEM_LINE_BYTES && !name.contains('.') => self.warnings.push(format!(
                "{origin}: this line is no setting; does the one before lack a \\ at its end?"
            )),
            // If this restriction were ignored, tokens without a key would cover all keys.
            Err(reason) if name.contains("bound.user") => self.errors.push(format!("{origin}: {reason}")),
            Err(reason) => self.warnings.push(format!("{origin}: {reason}; it has no effect")),
        }
    }

    fn set(&mut self, name: String, value: String, origin: SettingOrigin) {
        // Normalize the case, so that a setting with an upper-case listener name still takes effect.
        let name = if BROKER.definition(&name).is_some_and(|definition| is_per_listener(definition.name)) {
            name.to_ascii_lowercase()
        } else {
            name
        };
        if let Some((previous_value, previous_origin)) = self.settings.get(&name)
            && previous_origin.is_same_source(&origin)
            && *previous_value != value
        {
            self.warnings.push(format!("{origin}: {name} is set again, so {previous_origin} has no effect"));
        }
        self.settings.insert(name, (value, origin));
    }
}

impl SettingOrigin {
    /// Whether two settings come from the same source, so that neither is meant to override the other: the same
    /// file, environment variables of the same convention (`HIGHWATER_` or `KAFKA_`), or the command line.
    pub(super) fn is_same_source(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(path, _), Self::File(other, _)) => path == other,
            (Self::Environment(variable), Self::Environment(other)) => {
                environment::variable_source(variable, "") == environment::variable_source(other, "")
            }
            (Self::CommandLine(_), Self::CommandLine(_)) => true,
            _ => false,
        }
    }
}

/// Whether `name` is a broker setting.
pub(super) fn is_known(name: &str) -> bool {
    BROKER.definition(name).is_some()
}

/// The reason why a name is not a broker setting.
#[derive(Debug, thiserror::Error)]
enum SettingNameError {
    #[error("{name} is a setting of topics; the broker's default for it is {synonym}")]
    TopicSettingWithDefault { name: String, synonym: &'static str },
    #[error("{name} is a setting of topics")]
    TopicSetting { name: String },
    #[error(transparent)]
    Unknown(UnknownSetting),
}

/// Checks that `name` is a broker setting. The error suggests the setting that the user probably meant.
fn check_known(name: &str) -> Result<(), SettingNameError> {
    let Err(unknown) = BROKER.lookup(name) else { return Ok(()) };
    match topic_synonyms(name).first() {
        Some(synonym) => {
            Err(SettingNameError::TopicSettingWithDefault { name: name.to_owned(), synonym: synonym.name })
        }
        None if TOPIC.definition(name).is_some() => {
            Err(SettingNameError::TopicSetting { name: name.to_owned() })
        }
        None => Err(SettingNameError::Unknown(unknown)),
    }
}
