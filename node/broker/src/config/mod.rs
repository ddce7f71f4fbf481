//! Loads the node's configuration from a file, the environment and the command line, validates it, and explains
//! it.
//!
//! `highwater_core::config` defines the names, types and ranges of settings. The sources, in rising precedence,
//! are: default, file, environment, command line. An unknown name in a `.properties` file is a warning, as in
//! Kafka, because such files also contain the settings of plug-ins; elsewhere it is an error. This module only
//! produces the configuration; other modules act on it.

mod confinement;
mod environment;
mod explain;
mod flags;
mod foreign;
mod http;
mod http_access;
mod images;
mod initial_controller;
mod listener_access;
mod listeners;
mod loader;
mod peer_access;
mod quorum;
mod roles;
mod security;
mod setting_usage;
mod shadowed;
mod toml_file;
mod warnings;

pub use confinement::PeerConfinement;
pub use explain::{SettingExplanation, TopicSetting, explain, group_settings, topic_settings};
use highwater_input::AddressError;
pub use highwater_input::{CLIENT_PORT, HostPort, text};
pub use http::HttpSettings;
pub use http_access::{HttpAccess, SaslSource};
pub use initial_controller::{InitialController, InitialControllerError};
pub use listener_access::{
    ADMIN_LISTENER, HTTP_LISTENER, ListenerAccessTable, PortAccess, PortKind, SCHEMAS_LISTENER,
};
pub use listeners::Listener;
pub use loader::ConfigLoader;
use loader::is_known;
pub use peer_access::{EnforcementLevel, NodeAccount, PeerAccess};
pub use roles::Roles;
pub use setting_usage::SettingUsage;

use highwater_core::config::{
    BROKER, BrokerConfig, ConfigLayers, ConfigMap, LISTENER_LIMITS, ResolvedValue, SupportLevel, parse_long,
    split_list,
};
use highwater_core::ids::BrokerId;
use highwater_core::security::is_per_listener;
use highwater_core::security::sasl::BoundUsers;
use highwater_core::sorted::SortedMap;
use std::fmt;
use std::path::PathBuf;

/// The setting for the address at which this node accepts connections from other nodes.
const PEER_LISTENER_SETTING: &str = "highwater.peer.listener";
const SCHEMAS_LISTENER_SETTING: &str = "highwater.schemas.listener";

/// The place where a setting's value was specified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingOrigin {
    /// A configuration file, with the line number if the format provides one.
    File(PathBuf, Option<usize>),
    /// The environment variable with this name.
    Environment(String),
    /// The command-line flag with this name.
    CommandLine(String),
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path, Some(line)) => write!(f, "{}:{line}", path.display()),
            Self::File(path, None) => write!(f, "{}", path.display()),
            Self::Environment(variable) => write!(f, "${variable}"),
            Self::CommandLine(flag) => f.write_str(flag),
        }
    }
}

/// The errors that make a configuration unusable. Each message names the origin of the offending setting, if
/// known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(pub Vec<String>);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl std::error::Error for ConfigError {}

/// An invalid node id, data directory or address setting.
#[derive(Debug, thiserror::Error)]
enum SettingError {
    #[error("node.id is {node}, but broker.id is {broker}: both are the id of this node")]
    TwoIds { node: i32, broker: i32 },
    #[error("node.id must not be negative, but is {0}")]
    NegativeId(i32),
    #[error("log.dirs names no directory")]
    NoDirectory,
    #[error("log.dirs names {count} directories ({text}); this release keeps its data in one")]
    SeveralDirectories { count: usize, text: String },
    #[error(
        "metadata.log.dir is {0}, but this broker keeps its metadata in its data directory: remove the setting, \
         and make sure that log.dirs is on a persistent volume"
    )]
    SeparateMetadataDirectory(String),
    #[error("{PEER_LISTENER_SETTING} must not be empty")]
    EmptyPeerListener,
    #[error(transparent)]
    ControllerListener(#[from] listeners::ListenerSettingError),
    #[error("{setting}: {reason}")]
    Address {
        setting: String,
        #[source]
        reason: AddressError,
    },
}

/// Selects where the admin port listens, if at all. The port serves metrics, health checks and the web UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminListener {
    /// Bind the admin port on loopback, at a port number derived from the client listener's port. If there is
    /// no such number or it is in use, bind any free port.
    Default,
    /// Bind the admin port at exactly this address, with no fallback.
    At(HostPort),
    /// The admin port is disabled.
    None,
}

/// A node's validated configuration.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's id, from `node.id` or `broker.id`.
    pub node_id: BrokerId,
    /// Whether the node is a broker, a controller or both, from `process.roles`.
    pub roles: Roles,
    /// The data directory, from `log.dirs` or `log.dir`.
    pub data_dir: PathBuf,
    /// The client listeners, from `listeners` and `advertised.listeners`. Excludes controller listeners, and is
    /// empty if the node is not a broker.
    pub listeners: Vec<Listener>,
    /// The address of the admin port, from `highwater.admin.listener`.
    pub admin: AdminListener,
    /// The web UI's password, from `highwater.admin.password`. `None` if unset or empty.
    pub admin_password: Option<String>,
    /// Whether the web UI may make changes, from `highwater.admin.write`.
    pub admin_may_write: bool,
    /// The schema registry's address, from `highwater.schemas.listener`. `None` if the registry is disabled or
    /// the node is not a broker.
    pub schemas: Option<HostPort>,
    /// The address of the HTTP API for producing and consuming records, from `highwater.http.listener`. `None`
    /// if the API is disabled or the node is not a broker.
    pub http: Option<HostPort>,
    /// The bind address for connections from other nodes, from `highwater.peer.listener` or Kafka's controller
    /// listener.
    pub peer: HostPort,
    /// The address that other nodes use to reach this node, from `highwater.peer.advertised.listener`, Kafka's
    /// advertised controller listener, or this node's entry in the voter list. That entry counts only if it has
    /// the port of `peer`. `None` if none of them gives an address.
    pub peer_advertised: Option<HostPort>,
    /// The statically configured controllers, from `controller.quorum.voters`.
    pub voters: Vec<InitialController>,
    /// The controllers to contact first, from `controller.quorum.bootstrap.servers`, excluding this node.
    pub bootstrap_servers: Vec<HostPort>,
    /// The effective broker settings before dynamic settings are applied.
    pub broker: BrokerConfig,
    /// The node's static settings, which form the static layer of [`highwater_core::config::ConfigLayers`].
    /// They include the configured settings and derived ones, such as `node.id` and the entries from the JAAS
    /// file.
    pub fixed: ConfigMap,
    /// The origin of each explicitly configured setting, by name.
    pub origins: SortedMap<String, SettingOrigin>,
    /// The authentication requirements and permissions of each of the node's ports.
    pub access: ListenerAccessTable,
    /// Warnings about the configuration, which the node logs once at startup.
    pub warnings: Vec<String>,
}

impl NodeConfig {
    fn with_access_table(mut self) -> Self {
        self.access = ListenerAccessTable::from_config(&self);
        self.warnings.extend(security::warnings(&self));
        self
    }
}

impl ConfigLoader {
    /// Validates all loaded settings and builds the node's configuration. On failure, returns every error
    /// found.
    pub fn finish(mut self) -> Result<NodeConfig, ConfigError> {
        self.apply_image_conventions();
        self.warnings.extend(std::mem::take(&mut self.dropped_advertised).into_values());
        self.warnings.extend(shadowed::shadowed_setting_warnings(&self.settings));
        let (mut fixed, origins) = self.validate_settings();
        let node_id = self.record_error(node_id(&fixed));
        let roles = Roles::parse(effective(&fixed, "process.roles").unwrap_or_default());
        let listeners = match roles.broker {
            true => {
                let listeners = client_listeners(&fixed);
                let with_origin = |error: listeners::ListenerSettingError| match origins.get(error.setting())
                {
                    Some(origin) => format!("{origin}: {error}"),
                    None => error.to_string(),
                };
                self.record_error(listeners.map_err(with_origin))
            }
            // Clients never connect to a controller: brokers forward their requests to it.
            false => Some(Vec::new()),
        };
        if let Some(listeners) = &listeners {
            self.record_error(security::prepare_sasl(&mut fixed, listeners, &self.java_properties));
        }
        self.record_error(security::check_secrets(&fixed));
        let data_dir = self.record_error(data_dir(&fixed));
        let admin = self.record_error(admin_listener(&fixed));
        let schemas = self.broker_only_listener(&fixed, roles, SCHEMAS_LISTENER_SETTING, "the registry");
        let http = self.broker_only_listener(&fixed, roles, "highwater.http.listener", "records");
        self.errors.extend(http::origin_errors(&fixed));
        let voters = self.record_error(quorum::voters(&fixed));
        let own_voter = voters.iter().flatten().find(|voter| Some(voter.id) == node_id);
        let peer = self.record_error(peer_addresses(&fixed, &origins, own_voter));
        let bootstrap_servers = match &peer {
            Some((bind, advertised)) => {
                let own_voter: Vec<&HostPort> = std::iter::once(bind).chain(advertised).collect();
                self.record_error(quorum::bootstrap_servers(&fixed, &own_voter))
            }
            None => None,
        };
        let is_set = |names: &[&str]| names.iter().any(|name| fixed.contains_key(*name));
        if let (Some(id), Some(voters)) = (node_id, &voters)
            && is_set(&["node.id", "broker.id"])
            && is_set(&["process.roles"])
        {
            self.record_error(quorum::check_roles(id, roles, voters));
        }
        let empty = ConfigMap::new();
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &fixed };
        self.record_error(BrokerConfig::validate(&layers).map_err(|error| error.0));
        let broker = BrokerConfig::resolve(&layers);
        if !self.errors.is_empty() {
            // Quotes and comments inside values may have caused some of the errors, so report those warnings
            // too.
            self.errors.extend(self.value_warnings);
            return Err(ConfigError(self.errors));
        }
        self.warnings.extend(self.value_warnings);
        let invariant = "a missing value has recorded an error";
        let node_id = node_id.expect(invariant);
        let (peer, peer_advertised) = peer.expect(invariant);
        for name in ["node.id", "broker.id"] {
            fixed.insert(name.to_owned(), node_id.to_string());
        }
        let config = NodeConfig {
            node_id,
            roles,
            data_dir: data_dir.expect(invariant),
            listeners: listeners.expect(invariant),
            admin: admin.expect(invariant),
            admin_password: effective(&fixed, "highwater.admin.password")
                .filter(|password| !password.is_empty())
                .map(str::to_owned),
            admin_may_write: effective(&fixed, "highwater.admin.write") == Some("true"),
            schemas,
            http,
            peer,
            peer_advertised,
            voters: voters.expect(invariant),
            bootstrap_servers: bootstrap_servers.expect(invariant),
            broker,
            fixed,
            origins,
            access: ListenerAccessTable::default(),
            warnings: self.warnings,
        };
        Ok(config.with_access_table())
    }

    /// Returns the address that `setting` gives for a port that only brokers open. Returns `None` if the port
    /// is disabled, the address is invalid (recording an error), or the node is not a broker. The last case is
    /// only a warning, because controllers often share the brokers' file.
    fn broker_only_listener(
        &mut self,
        fixed: &ConfigMap,
        roles: Roles,
        setting: &str,
        service: &str,
    ) -> Option<HostPort> {
        let address = self.record_error(optional_listener(fixed, setting)).flatten()?;
        if !roles.broker {
            self.warnings.push(format!("{setting} has no effect: only brokers serve {service}"));
            return None;
        }
        Some(address)
    }

    /// Validates each loaded setting individually, recording errors and warnings in the loader. Returns the
    /// canonical values and their origins, by setting name.
    fn validate_settings(&mut self) -> (ConfigMap, SortedMap<String, SettingOrigin>) {
        let settings = std::mem::take(&mut self.settings);
        let mut fixed = ConfigMap::new();
        let mut origins = SortedMap::new();
        let mut ignored: Vec<(String, SettingOrigin)> = Vec::new();
        for (name, (value, origin)) in settings {
            let definition = BROKER.definition(&name).expect("only known settings are stored");
            let warning = warnings::value_warning(&value, definition, &origin);
            // A mistake in this restriction would let tokens without a key cover all keys.
            let is_bound_users = definition.name == BoundUsers::SETTING;
            match (definition.validate(&value), warning) {
                _ if is_bound_users && name != definition.name => self.errors.push(format!(
                    "{origin}: {} applies to all listeners; remove its prefix",
                    definition.name
                )),
                (Ok(()), Some(warning)) if is_bound_users => {
                    self.errors.push(format!("{origin}: {name}: {warning}"));
                }
                _ if is_bound_users && has_partial_wildcard(&value) => self.errors.push(format!(
                    "{origin}: {name} does not support patterns; list each user, or use * alone for all users"
                )),
                (Err(error), None) => self.errors.push(format!("{origin}: {error}")),
                (Err(error), Some(warning)) => self.errors.push(format!("{origin}: {error}; {warning}")),
                (Ok(()), Some(warning)) => self.value_warnings.push(format!("{origin}: {name}: {warning}")),
                (Ok(()), None) => {}
            }
            if definition.class == SupportLevel::Accepted {
                ignored.push((name.clone(), origin.clone()));
            } else if name != definition.name
                && !LISTENER_LIMITS.contains(&definition.name)
                && !is_per_listener(definition.name)
            {
                // This is a per-listener override, but the setting is only ever looked up under its unprefixed
                // name.
                self.warnings.push(format!(
                    "{origin}: {} has no effect for a single listener, so {name} has none",
                    definition.name
                ));
            }
            fixed.insert(name.clone(), definition.canonical(&value));
            origins.insert(name, origin);
        }
        self.warnings.extend(ignored_settings_warning(&ignored));
        (fixed, origins)
    }

    /// Returns the value of `result`, or records its error and returns `None`.
    fn record_error<T>(&mut self, result: Result<T, impl fmt::Display>) -> Option<T> {
        match result.map_err(|error| error.to_string()) {
            Ok(value) => Some(value),
            Err(error) => {
                // Two checks may report the same problem; the first report includes the origin.
                if !self.errors.iter().any(|reported| reported.ends_with(&error)) {
                    self.errors.push(error);
                }
                None
            }
        }
    }
}

/// Returns one warning for all configured Kafka settings that Highwater accepts but ignores, or `None` if there
/// are none.
fn ignored_settings_warning(ignored: &[(String, SettingOrigin)]) -> Option<String> {
    match ignored {
        [] => None,
        [(name, origin)] => Some(format!("{origin}: {name} is accepted, but has no effect yet")),
        _ => {
            let names: Vec<_> = ignored.iter().map(|(name, _)| name.as_str()).collect();
            Some(format!(
                "{} settings are accepted, but have no effect yet: {}",
                ignored.len(),
                names.join(", ")
            ))
        }
    }
}

/// Returns a broker setting's unvalidated text: the configured value, else the default, else the empty string.
/// Panics if a default is needed and `name` is not a defined setting.
fn effective_text<'a>(settings: &'a SortedMap<String, (String, SettingOrigin)>, name: &str) -> &'a str {
    let default = || BROKER.definition(name).expect("the setting is defined").default.unwrap_or_default();
    settings.get(name).map_or_else(default, |(text, _)| text)
}

/// Returns a broker setting's value from the node's static settings `fixed`, else its default, else `None`.
/// Panics if a default is needed and `name` is not a defined setting.
fn effective<'a>(fixed: &'a ConfigMap, name: &str) -> Option<&'a str> {
    let default = || BROKER.definition(name).expect("the setting is defined").default;
    fixed.get(name).map(String::as_str).or_else(default)
}

fn node_id(fixed: &ConfigMap) -> Result<BrokerId, SettingError> {
    let id =
        |name: &str| fixed.get(name).and_then(|text| parse_long(text)).and_then(|id| i32::try_from(id).ok());
    match (id("node.id"), id("broker.id").filter(|id| *id != -1)) {
        (Some(node), Some(broker)) if node != broker => Err(SettingError::TwoIds { node, broker }),
        (Some(id), _) | (None, Some(id)) if id < 0 => Err(SettingError::NegativeId(id)),
        (Some(id), _) | (None, Some(id)) => Ok(BrokerId(id)),
        (None, None) => Ok(BrokerId(1)),
    }
}

fn client_listeners(fixed: &ConfigMap) -> Result<Vec<Listener>, listeners::ListenerSettingError> {
    let text = |name| effective(fixed, name).unwrap_or_default();
    listeners::parse(listeners::RawListenerSettings {
        listeners: text("listeners"),
        advertised: text("advertised.listeners"),
        protocols: text("listener.security.protocol.map"),
        controllers: text("controller.listener.names"),
    })
}

fn data_dir(fixed: &ConfigMap) -> Result<PathBuf, SettingError> {
    let text = effective(fixed, "log.dirs").or_else(|| effective(fixed, "log.dir")).unwrap_or_default();
    let dirs: Vec<_> = split_list(text).collect();
    match dirs.as_slice() {
        [dir] => match fixed.get("metadata.log.dir") {
            // The operator may have put only that directory on a persistent volume.
            Some(other) if !other.is_empty() && !PathBuf::from(other).starts_with(dir) => {
                Err(SettingError::SeparateMetadataDirectory(other.clone()))
            }
            _ => Ok(PathBuf::from(dir)),
        },
        [] => Err(SettingError::NoDirectory),
        _ => Err(SettingError::SeveralDirectories { count: dirs.len(), text: text.to_owned() }),
    }
}

fn host_port(fixed: &ConfigMap, setting: &str) -> Result<Option<HostPort>, SettingError> {
    let text = effective(fixed, setting).filter(|text| !text.is_empty());
    text.map(|text| {
        text.parse().map_err(|reason| SettingError::Address { setting: setting.to_owned(), reason })
    })
    .transpose()
}

fn admin_listener(fixed: &ConfigMap) -> Result<AdminListener, SettingError> {
    const SETTING: &str = "highwater.admin.listener";
    match fixed.get(SETTING).map(|text| text.trim()) {
        None => Ok(AdminListener::Default),
        // An empty value has always disabled the port.
        Some(text) if text.is_empty() || text.eq_ignore_ascii_case("none") => Ok(AdminListener::None),
        Some(_) => Ok(host_port(fixed, SETTING)?.map_or(AdminListener::None, AdminListener::At)),
    }
}

/// Whether the settings enable the schema registry's port.
pub(crate) fn has_schemas_listener(fixed: &ConfigMap) -> bool {
    matches!(optional_listener(fixed, SCHEMAS_LISTENER_SETTING), Ok(Some(_)))
}

/// Parses the address that `setting` gives for an optional port in the node's static settings `fixed`. Returns
/// `None` if the setting is unset, empty or `none`.
fn optional_listener(fixed: &ConfigMap, setting: &str) -> Result<Option<HostPort>, SettingError> {
    if fixed.get(setting).is_some_and(|text| text.trim().eq_ignore_ascii_case("none")) {
        return Ok(None);
    }
    host_port(fixed, setting)
}

/// Returns the bind address and the advertised address of the listener for connections from other nodes.
/// `voter` is this node's entry in `controller.quorum.voters`.
///
/// Binds to `highwater.peer.listener` if it is set, else to Kafka's controller listener, else to the default.
/// As an exception, a controller listener from the environment overrides a setting from a file if `voter` has
/// its port.
fn peer_addresses(
    fixed: &ConfigMap,
    origins: &SortedMap<String, SettingOrigin>,
    voter: Option<&InitialController>,
) -> Result<(HostPort, Option<HostPort>), SettingError> {
    let address = |setting| host_port(fixed, setting);
    let has_lower_precedence = matches!(
        (origins.get(PEER_LISTENER_SETTING), origins.get("listeners")),
        (Some(SettingOrigin::File(..)), Some(SettingOrigin::Environment(_)))
    );
    let is_set = fixed.contains_key(PEER_LISTENER_SETTING);
    let controllers = if is_set {
        // Highwater's container image always sets the peer listener. If the voter list directs other nodes to
        // Kafka's controller listener, the node must listen there instead.
        let matches_voter_port =
            |(bind, _): &(HostPort, _)| voter.is_some_and(|voter| voter.port == bind.port);
        quorum::controller_listener(fixed)
            .ok()
            .flatten()
            .filter(|listener| has_lower_precedence && matches_voter_port(listener))
    } else {
        quorum::controller_listener(fixed)?
    };
    let (bind, advertised) = match controllers {
        Some(both) => both,
        None => {
            let bind = address(PEER_LISTENER_SETTING)?;
            (bind.ok_or(SettingError::EmptyPeerListener)?, None)
        }
    };
    let own_voter = voter.filter(|voter| voter.port == bind.port);
    let own_voter = own_voter.map(|voter| HostPort { host: voter.host.clone(), port: voter.port });
    Ok((bind, address("highwater.peer.advertised.listener")?.or(advertised).or(own_voter)))
}

/// Resolves a broker setting's effective value, ignoring dynamic settings. `empty` must be an empty map, which
/// is used for the dynamic layers.
fn static_value<'a>(
    static_config: &'a ConfigMap,
    empty: &'a ConfigMap,
    definition: &highwater_core::config::SettingDefinition,
) -> ResolvedValue<'a> {
    ConfigLayers { dynamic: empty, dynamic_default: empty, static_config }.broker(definition)
}

/// Returns whether a list of users has an entry such as `rider*`, which would be compared literally.
fn has_partial_wildcard(users: &str) -> bool {
    users.split([';', ',']).any(|entry| entry.contains('*') && !matches!(entry.trim(), "*" | "User:*"))
}

#[cfg(test)]
mod tests;
