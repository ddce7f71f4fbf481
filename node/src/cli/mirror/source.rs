//! Connection settings of the source. They come only from `--source-config`: the usual flags and environment variables
//! apply to the target cluster.

use clap::Args;
use highwater_command_support::client_settings::{self, BOOTSTRAP};
use highwater_command_support::connect::addresses_for;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::Mirror;
use highwater_core::security::{Secret, jaas};
use highwater_mirror::selection::SELECT_ALL;
use highwater_mirror_link::SourceDial;
use highwater_mirror_link::source::{REQUEST_TIMEOUT, SourceClient, request_timeout};
use highwater_operations::CliError;
use highwater_registry_client::REGISTRY_SETTINGS;
use highwater_security::error::CertificateStoreError;
use highwater_security::{SecureDial, inline_stores};
use std::fmt::Display;
use std::path::PathBuf;

const JAAS: &str = "sasl.jaas.config";
const REGISTRY_PREFIX: &str = "schema.registry.";
const INTERVAL_MS: u32 = 5000;

/// Flags that name a source.
#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// Brokers of the source cluster, separated by commas [default: bootstrap.servers in the --source-config file]
    #[arg(long, value_name = "HOST:PORT")]
    from: Option<String>,
    /// Read the settings for connecting to the source cluster from this client.properties file
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
}

/// The settings for connecting to a source.
pub(super) struct SourceAccess {
    /// The source's bootstrap servers, if the flags name any.
    bootstrap: Option<String>,
    dial: SecureDial,
    settings: ConfigMap,
    /// The file's name, for errors.
    origin: String,
}

/// Returns a mirror with default options.
pub(super) fn default_mirror() -> Mirror {
    Mirror {
        bootstrap: String::new(),
        client: Secret::default(),
        cluster_id: String::new(),
        topics: SELECT_ALL.to_owned(),
        groups: SELECT_ALL.to_owned(),
        should_copy_rules: true,
        has_local_retention: false,
        bytes_per_second_max: None,
        interval_ms: INTERVAL_MS,
        is_paused: false,
        schemas_url: None,
    }
}

impl SourceArgs {
    /// Reads the file, and the stores that it names.
    pub(super) fn load(&self) -> Result<SourceAccess, CliError> {
        let origin = self.source_config.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        let usage_error = |reason: String| CliError::usage(format!("{origin}: {reason}"));
        let mut settings = match &self.source_config {
            Some(path) => client_settings::read_with(path, &[REQUEST_TIMEOUT])
                .map_err(|error| error.context(&origin))?,
            None => ConfigMap::new(),
        };
        let dial =
            SecureDial::of(&settings).map_err(|reason| usage_error(reason + &quote_hint(&settings)))?;
        request_timeout(&settings).map_err(|reason| usage_error(reason.to_string()))?;
        let of_file = settings.remove(BOOTSTRAP);
        let bootstrap = match (&self.from, of_file) {
            // The message about a wrong address would repeat the password.
            (Some(from), _) if from.contains('@') => {
                return Err(CliError::usage(
                    "--from takes HOST:PORT; the credentials belong in --source-config",
                ));
            }
            (None, Some(servers)) if servers.contains('@') => {
                return Err(usage_error(format!(
                    "{BOOTSTRAP} takes HOST:PORT; the password belongs into sasl.jaas.config"
                )));
            }
            (Some(from), _) => Some(
                addresses_for(dial.protocol(), from)
                    .map_err(|reason| CliError::usage(format!("--from: {reason}")))?,
            ),
            (None, Some(servers)) => Some(
                addresses_for(dial.protocol(), &servers)
                    .map_err(|reason| usage_error(format!("{BOOTSTRAP}: {reason}")))?,
            ),
            (None, None) => None,
        };
        Ok(SourceAccess { bootstrap, dial, settings, origin })
    }
}

/// In a `.properties` file, quotes are a part of the value.
fn quote_hint(settings: &ConfigMap) -> String {
    let quoted = settings.iter().find(|(_, value)| value.starts_with(['"', '\'']));
    quoted.map(|(name, _)| format!("\n  write the value of {name} without quotes")).unwrap_or_default()
}

impl SourceAccess {
    /// Creates a client of the source, which connects on first use.
    pub(super) fn reader(&self, bootstrap: &str) -> Result<SourceClient, CliError> {
        SourceClient::new(SourceDial::new(self.dial.clone()), bootstrap, &self.settings)
            .map_err(CliError::usage)
    }

    /// The brokers that the flags name, or else the `known` ones of a mirror.
    pub(super) fn bootstrap(&self, known: &str) -> Result<String, CliError> {
        match &self.bootstrap {
            Some(bootstrap) => Ok(bootstrap.clone()),
            None if !known.is_empty() => Ok(known.to_owned()),
            None => Err(CliError::usage(format!(
                "name the source: --from HOST:PORT, or {BOOTSTRAP} in the file of --source-config"
            ))),
        }
    }

    /// Returns the settings for the nodes. Inlines local files, which nodes cannot read, and omits unneeded secrets.
    pub(super) fn for_nodes(&self, has_registry: bool) -> Result<ConfigMap, CliError> {
        let usage_error = |reason| CliError::usage(format!("{}: {reason}", self.origin));
        let (registry, mut settings): (ConfigMap, ConfigMap) = self
            .settings
            .clone()
            .into_iter()
            .partition(|(name, _)| REGISTRY_SETTINGS.contains(&name.as_str()));
        let protocol = self.dial.protocol();
        settings.retain(|name, _| protocol.has_tls || !name.starts_with("ssl."));
        settings.retain(|name, _| protocol.has_sasl || !name.starts_with("sasl."));
        inline_stores(&mut settings).map_err(|error| usage_error(error.to_string()))?;
        if let Some(entry) = settings.get_mut(JAAS) {
            inline_jaas(entry, &self.origin)?;
        }
        if has_registry {
            settings.extend(
                inline_registry(registry)
                    .map_err(|reason| usage_error(format!("{REGISTRY_PREFIX}{reason}")))?,
            );
        }
        Ok(settings)
    }
}

/// The trust store for an OAuth provider is named among the options of the login module.
fn inline_jaas(entry: &mut String, origin: &str) -> Result<(), CliError> {
    let usage_error = |reason: &dyn Display| CliError::usage(format!("{origin}: {JAAS}: {reason}"));
    let mut options = jaas::options(entry).map_err(|error| usage_error(&error))?;
    if options.keys().any(|name| name.ends_with(".location")) {
        inline_stores(&mut options).map_err(|error| usage_error(&error))?;
        let option =
            |(name, value): (&String, &String)| format!(" {}={}", jaas::quote(name), jaas::quote(value));
        *entry = format!("LoginModule required{};", String::from_iter(options.iter().map(option)));
    }
    Ok(())
}

fn inline_registry(mut settings: ConfigMap) -> Result<ConfigMap, CertificateStoreError> {
    let mut trust = ConfigMap::new();
    settings.retain(|name, value| match name.strip_prefix(REGISTRY_PREFIX) {
        Some(name) if name.starts_with("ssl.") => {
            trust.insert(name.to_owned(), value.clone());
            false
        }
        _ => true,
    });
    inline_stores(&mut trust)?;
    settings.extend(trust.into_iter().map(|(name, value)| (format!("{REGISTRY_PREFIX}{name}"), value)));
    Ok(settings)
}
