//! A command's authentication settings, from Kafka's `client.properties`, environment variables and `-X`.

use crate::output::note;
use clap::Args;
use highwater_core::config::{ConfigMap, properties};
use highwater_input::text;
use highwater_operations::CliError;
use highwater_registry_client::REGISTRY_SETTINGS;
use highwater_security::CLIENT_SETTINGS;
use std::path::{Path, PathBuf};

/// The setting that lists the bootstrap brokers.
pub const BOOTSTRAP: &str = "bootstrap.servers";
const FILE_BYTES_MAX: usize = 1 << 20;

/// Flags for a cluster with TLS or SASL.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClientSettingsArgs {
    /// Read connection settings from this Kafka client.properties file. You can also write this flag as --config
    #[arg(long, value_name = "FILE", env = "HIGHWATER_COMMAND_CONFIG")]
    command_config: Option<PathBuf>,
    /// Set one connection setting, such as security.protocol=SSL; may be repeated
    #[arg(short = 'X', long, value_name = "NAME=VALUE")]
    command_property: Vec<String>,
}

/// The variable of a setting: `HIGHWATER_SECURITY_PROTOCOL`.
pub fn variable(setting: &str) -> String {
    format!("HIGHWATER_{}", setting.to_uppercase().replace('.', "_"))
}

impl ClientSettingsArgs {
    /// Loads the settings. A flag overrides a variable, and a variable overrides the file.
    pub(crate) fn load(&self) -> Result<ConfigMap, CliError> {
        let mut settings = match &self.command_config {
            Some(path) => read(path).map_err(|error| error.context(path.display()))?,
            None => ConfigMap::new(),
        };
        settings.extend(
            client_settings().filter_map(|name| Some((name.to_owned(), std::env::var(variable(name)).ok()?))),
        );
        for property in &self.command_property {
            match property.split_once('=') {
                Some((name, value)) if is_read(name) => settings.insert(name.to_owned(), value.to_owned()),
                Some((name, _)) => {
                    return Err(CliError::usage(format!(
                        "-X {name}: commands take only the settings of TLS and SASL, and those of a schema registry; --help shows the flags"
                    )));
                }
                None => return Err(CliError::usage("-X takes NAME=VALUE")),
            };
        }
        Ok(settings)
    }
}

fn is_read(name: &str) -> bool {
    name == BOOTSTRAP || client_settings().any(|known| known == name)
}

/// The settings that an environment variable can set.
pub fn client_settings() -> impl Iterator<Item = &'static str> {
    CLIENT_SETTINGS.iter().chain(REGISTRY_SETTINGS).copied()
}

/// Reads the settings of a connection from a `client.properties`. The error does not name the file.
pub fn read(path: &Path) -> Result<ConfigMap, CliError> {
    read_with(path, &[])
}

/// Like [`read`], and also retains the settings in `more`.
pub fn read_with(path: &Path, more: &[&str]) -> Result<ConfigMap, CliError> {
    let text = text::read_file(path, FILE_BYTES_MAX).map_err(CliError::invalid_input)?;
    let entries = properties::parse(&text)
        .map_err(|error| CliError::usage(format!("line {}: {}", error.line, error.message)))?;
    let (read, others): (ConfigMap, ConfigMap) = entries
        .into_iter()
        .map(|(_, name, value)| (name.trim().to_owned(), value))
        .partition(|(name, _)| is_read(name) || more.contains(&name.as_str()));
    if others.contains_key("listeners") {
        return Err(CliError::usage(
            "this file has the settings of a broker, and the command needs those of a client",
        ));
    }
    if read.is_empty() {
        return Err(CliError::usage(format!(
            "this file has no settings of a connection, such as {BOOTSTRAP} or security.protocol"
        )));
    }
    // A name without a dot may be a line of a key that has lost its backslash.
    let unused = Vec::from_iter(
        others.keys().map(String::as_str).filter(|name| name.contains('.') || *name == "acks"),
    );
    if !unused.is_empty() {
        note(format!("{}: commands do not use {}", path.display(), unused.join(", ")));
    }
    Ok(read)
}
