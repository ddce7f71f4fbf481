//! The node's configuration: read from file, environment and command line, checked, and explained.
//!
//! Names, types and ranges are `highwater_core::config`'s. A later source wins over an earlier one: default, file,
//! environment, command line. In a `.properties` file an unknown name is a warning, as in Kafka, because plug-ins'
//! settings stand there, too; elsewhere it is an error. Nothing here follows a setting.

mod doors;
mod doubts;
mod environment;
mod explain;
mod flags;
mod foreign;
mod hidden;
mod http;
mod http_access;
mod images;
mod listeners;
mod loader;
mod node_door;
mod quorum;
mod roles;
mod security;
mod toml_file;

pub use doors::{ADMIN_LISTENER, DoorRow, Doors, HTTP_LISTENER, Port, SCHEMAS_LISTENER};
pub use explain::{Explanation, TopicSetting, explain, group_settings, topic_settings};
pub use highwater_host::{CLIENT_PORT, HostPort, text};
pub use http::HttpSettings;
pub use http_access::HttpAccess;
pub use listeners::Listener;
pub use loader::Loader;
use loader::is_known;
pub use node_door::{Demand, NodeAccount, NodeDoor};
pub use roles::Roles;

use crate::controller::InitialController;
use highwater_core::config::{
    BROKER, BrokerConfig, Class, ConfigMap, LISTENER_LIMITS, Layers, Value, list, parse_long,
};
use highwater_core::ids::BrokerId;
use highwater_core::security::is_for_listeners;
use highwater_core::sorted::SortedMap;
use std::fmt;
use std::path::PathBuf;

/// Where other nodes connect.
const PEER_LISTENER_SETTING: &str = "highwater.peer.listener";
const SCHEMAS_LISTENER_SETTING: &str = "highwater.schemas.listener";

/// Where a value was written down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// In a file, and on which line if the format says.
    File(PathBuf, Option<usize>),
    /// In this variable of the environment.
    Environment(String),
    /// On the command line, by this flag.
    CommandLine(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path, Some(line)) => write!(f, "{}:{line}", path.display()),
            Self::File(path, None) => write!(f, "{}", path.display()),
            Self::Environment(variable) => write!(f, "${variable}"),
            Self::CommandLine(flag) => f.write_str(flag),
        }
    }
}

/// What keeps a configuration from being used: each problem with where it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(pub Vec<String>);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl std::error::Error for ConfigError {}

/// Why the node's id, its directory or one of its addresses cannot be used.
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
    #[error("{setting}: {why}")]
    Address { setting: String, why: String },
}

/// Where metrics, health and the page are served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminListener {
    /// On loopback: at the usual port, or a free one where that is taken.
    Usual,
    /// Where it was said, and nowhere else.
    At(HostPort),
    /// Nowhere.
    None,
}

/// A checked configuration.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// `node.id` or `broker.id`
    pub node_id: BrokerId,
    /// `process.roles`
    pub roles: Roles,
    /// `log.dirs` or `log.dir`
    pub data_dir: PathBuf,
    /// `listeners` and `advertised.listeners`, without those of controllers; none if the node is no broker
    pub listeners: Vec<Listener>,
    /// `highwater.admin.listener`
    pub admin: AdminListener,
    /// `highwater.admin.password`
    pub admin_password: Option<String>,
    /// `highwater.admin.write`
    pub admin_may_write: bool,
    /// `highwater.schemas.listener`
    pub schemas: Option<HostPort>,
    /// `highwater.http.listener`
    pub http: Option<HostPort>,
    /// `highwater.peer.listener`
    pub peer: HostPort,
    /// `highwater.peer.advertised.listener`
    pub peer_advertised: Option<HostPort>,
    /// `controller.quorum.voters`
    pub voters: Vec<InitialController>,
    /// `controller.quorum.bootstrap.servers`, without this node itself
    pub bootstrap_servers: Vec<HostPort>,
    /// The effective settings before any dynamic one.
    pub broker: BrokerConfig,
    /// Everything that was set: the static layer of [`highwater_core::config::Layers`].
    pub fixed: ConfigMap,
    /// Where each of them was written.
    pub origins: SortedMap<String, Origin>,
    /// Who gets in at which port.
    pub doors: Doors,
    /// For the log, once at start.
    pub warnings: Vec<String>,
}

impl NodeConfig {
    fn with_doors(mut self) -> Self {
        self.doors = Doors::of(&self);
        self.warnings.extend(security::warnings(&self));
        self
    }
}

impl Loader {
    /// Checks everything.
    pub fn finish(mut self) -> Result<NodeConfig, ConfigError> {
        self.follow_images();
        self.warnings.extend(std::mem::take(&mut self.untold).into_values());
        self.warnings.extend(hidden::hidden(&self.settings));
        let (mut fixed, origins) = self.check_each();
        let node_id = self.checked(node_id(&fixed));
        let roles = Roles::parse(effective(&fixed, "process.roles").unwrap_or_default());
        let listeners = match roles.broker {
            true => {
                let listeners = client_listeners(&fixed);
                let told = |(setting, why): listeners::Wrong| match origins.get(setting) {
                    Some(origin) => format!("{origin}: {why}"),
                    None => why,
                };
                self.checked(listeners.map_err(told))
            }
            // Clients have nothing to ask of a controller: brokers carry their requests to it.
            false => Some(Vec::new()),
        };
        if let Some(listeners) = &listeners {
            self.checked(security::prepare_sasl(&mut fixed, listeners, &self.java_properties));
        }
        self.checked(security::check_secrets(&fixed));
        let data_dir = self.checked(data_dir(&fixed));
        let admin = self.checked(admin_listener(&fixed));
        let schemas = self.port_of_brokers(&fixed, roles, SCHEMAS_LISTENER_SETTING, "the registry");
        let http = self.port_of_brokers(&fixed, roles, "highwater.http.listener", "records");
        self.errors.extend(http::wrong_origins(&fixed));
        let voters = self.checked(quorum::voters(&fixed));
        let own = voters.iter().flatten().find(|voter| Some(voter.id) == node_id);
        let peer = self.checked(peer(&fixed, &origins, own));
        let bootstrap_servers = match &peer {
            Some((bind, advertised)) => {
                let own: Vec<&HostPort> = std::iter::once(bind).chain(advertised).collect();
                self.checked(quorum::bootstrap_servers(&fixed, &own))
            }
            None => None,
        };
        let is_written = |names: &[&str]| names.iter().any(|name| fixed.contains_key(*name));
        if let (Some(id), Some(voters)) = (node_id, &voters)
            && is_written(&["node.id", "broker.id"])
            && is_written(&["process.roles"])
        {
            self.checked(quorum::check_roles(id, roles, voters));
        }
        let empty = ConfigMap::new();
        let layers = Layers { dynamic: &empty, dynamic_default: &empty, fixed: &fixed };
        self.checked(BrokerConfig::validate(&layers).map_err(|error| error.0));
        let broker = BrokerConfig::resolve(&layers);
        if !self.errors.is_empty() {
            // Quotes and comments in values are what some errors come from.
            self.errors.extend(self.doubts);
            return Err(ConfigError(self.errors));
        }
        self.warnings.extend(self.doubts);
        let all = "each is there, or an error was pushed";
        let node_id = node_id.expect(all);
        let (peer, peer_advertised) = peer.expect(all);
        for name in ["node.id", "broker.id"] {
            fixed.insert(name.to_owned(), node_id.to_string());
        }
        let config = NodeConfig {
            node_id,
            roles,
            data_dir: data_dir.expect(all),
            listeners: listeners.expect(all),
            admin: admin.expect(all),
            admin_password: effective(&fixed, "highwater.admin.password")
                .filter(|password| !password.is_empty())
                .map(str::to_owned),
            admin_may_write: effective(&fixed, "highwater.admin.write") == Some("true"),
            schemas,
            http,
            peer,
            peer_advertised,
            voters: voters.expect(all),
            bootstrap_servers: bootstrap_servers.expect(all),
            broker,
            fixed,
            origins,
            doors: Doors::default(),
            warnings: self.warnings,
        };
        Ok(config.with_doors())
    }

    /// The address of a port that only brokers open. Controllers often share the brokers' file, so for them it is no error.
    fn port_of_brokers(
        &mut self,
        fixed: &ConfigMap,
        roles: Roles,
        setting: &str,
        serves: &str,
    ) -> Option<HostPort> {
        let address = self.checked(optional_listener(fixed, setting)).flatten()?;
        if !roles.broker {
            self.warnings.push(format!("{setting} has no effect: only brokers serve {serves}"));
            return None;
        }
        Some(address)
    }

    /// Each setting for itself, with where it was written.
    fn check_each(&mut self) -> (ConfigMap, SortedMap<String, Origin>) {
        let settings = std::mem::take(&mut self.settings);
        let mut fixed = ConfigMap::new();
        let mut origins = SortedMap::new();
        let mut idle: Vec<(String, Origin)> = Vec::new();
        for (name, (value, origin)) in settings {
            let definition = BROKER.definition(&name).expect("only known names are set");
            let doubt = doubts::doubt(&value, definition, &origin);
            match (definition.validate(&value), doubt) {
                (Err(error), None) => self.errors.push(format!("{origin}: {error}")),
                (Err(error), Some(doubt)) => self.errors.push(format!("{origin}: {error}; {doubt}")),
                (Ok(()), Some(doubt)) => self.doubts.push(format!("{origin}: {name}: {doubt}")),
                (Ok(()), None) => {}
            }
            if definition.class == Class::Accepted {
                idle.push((name.clone(), origin.clone()));
            } else if name != definition.name
                && !LISTENER_LIMITS.contains(&definition.name)
                && !is_for_listeners(definition.name)
            {
                // What holds for a listener is found under the setting's own name.
                self.warnings.push(format!(
                    "{origin}: {} has no effect for a single listener, so {name} has none",
                    definition.name
                ));
            }
            fixed.insert(name.clone(), definition.canonical(&value));
            origins.insert(name, origin);
        }
        self.warnings.extend(without_effect(&idle));
        (fixed, origins)
    }

    fn checked<T>(&mut self, result: Result<T, impl fmt::Display>) -> Option<T> {
        match result.map_err(|error| error.to_string()) {
            Ok(value) => Some(value),
            Err(error) => {
                // Two checks may stumble over one thing; the first said where it was written.
                if !self.errors.iter().any(|told| told.ends_with(&error)) {
                    self.errors.push(error);
                }
                None
            }
        }
    }
}

/// One line for all settings that Kafka's files have and that do nothing here.
fn without_effect(idle: &[(String, Origin)]) -> Option<String> {
    match idle {
        [] => None,
        [(name, origin)] => Some(format!("{origin}: {name} is accepted, but has no effect yet")),
        _ => {
            let names: Vec<_> = idle.iter().map(|(name, _)| name.as_str()).collect();
            Some(format!(
                "{} settings are accepted, but have no effect yet: {}",
                idle.len(),
                names.join(", ")
            ))
        }
    }
}

/// The text that holds before anything is checked: what was set, else the default.
fn effective_text<'a>(settings: &'a SortedMap<String, (String, Origin)>, name: &str) -> &'a str {
    let default = || BROKER.definition(name).expect("a setting of the table").default.unwrap_or_default();
    settings.get(name).map_or_else(default, |(text, _)| text)
}

/// The value that holds: what was set, else the default.
fn effective<'a>(fixed: &'a ConfigMap, name: &str) -> Option<&'a str> {
    let default = || BROKER.definition(name).expect("a setting of the table").default;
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

fn client_listeners(fixed: &ConfigMap) -> Result<Vec<Listener>, listeners::Wrong> {
    let text = |name| effective(fixed, name).unwrap_or_default();
    listeners::parse(listeners::Settings {
        listeners: text("listeners"),
        advertised: text("advertised.listeners"),
        protocols: text("listener.security.protocol.map"),
        controllers: text("controller.listener.names"),
    })
}

fn data_dir(fixed: &ConfigMap) -> Result<PathBuf, SettingError> {
    let text = effective(fixed, "log.dirs").or_else(|| effective(fixed, "log.dir")).unwrap_or_default();
    let dirs: Vec<_> = list(text).collect();
    match dirs.as_slice() {
        [dir] => Ok(PathBuf::from(dir)),
        [] => Err(SettingError::NoDirectory),
        _ => Err(SettingError::SeveralDirectories { count: dirs.len(), text: text.to_owned() }),
    }
}

fn host_port(fixed: &ConfigMap, setting: &str) -> Result<Option<HostPort>, SettingError> {
    let text = effective(fixed, setting).filter(|text| !text.is_empty());
    text.map(|text| text.parse().map_err(|why| SettingError::Address { setting: setting.to_owned(), why }))
        .transpose()
}

fn admin_listener(fixed: &ConfigMap) -> Result<AdminListener, SettingError> {
    const SETTING: &str = "highwater.admin.listener";
    match fixed.get(SETTING).map(|text| text.trim()) {
        None => Ok(AdminListener::Usual),
        // An empty value has always meant nowhere.
        Some(text) if text.is_empty() || text.eq_ignore_ascii_case("none") => Ok(AdminListener::None),
        Some(_) => Ok(host_port(fixed, SETTING)?.map_or(AdminListener::None, AdminListener::At)),
    }
}

/// Whether the settings open the schema registry's port.
pub(crate) fn has_schemas_listener(fixed: &ConfigMap) -> bool {
    matches!(optional_listener(fixed, SCHEMAS_LISTENER_SETTING), Ok(Some(_)))
}

/// Where a port is opened, if anywhere.
fn optional_listener(fixed: &ConfigMap, setting: &str) -> Result<Option<HostPort>, SettingError> {
    if fixed.get(setting).is_some_and(|text| text.trim().eq_ignore_ascii_case("none")) {
        return Ok(None);
    }
    host_port(fixed, setting)
}

/// Where other nodes connect, and where they are told to: as set, else as Kafka's settings say of controllers.
fn peer(
    fixed: &ConfigMap,
    origins: &SortedMap<String, Origin>,
    voter: Option<&InitialController>,
) -> Result<(HostPort, Option<HostPort>), String> {
    let address = |setting| host_port(fixed, setting).map_err(|error| error.to_string());
    let is_weaker = matches!(
        (origins.get(PEER_LISTENER_SETTING), origins.get("listeners")),
        (Some(Origin::File(..)), Some(Origin::Environment(_)))
    );
    let set = fixed.contains_key(PEER_LISTENER_SETTING);
    let controllers = if set {
        // Our image always sets it. Where the list of voters sends others to Kafka's listener, the node has to be there.
        let is_where_others_look =
            |(bind, _): &(HostPort, _)| voter.is_some_and(|voter| voter.port == bind.port);
        quorum::controller_listener(fixed)
            .ok()
            .flatten()
            .filter(|listener| is_weaker && is_where_others_look(listener))
    } else {
        quorum::controller_listener(fixed)?
    };
    let (bind, advertised) = match controllers {
        Some(both) => both,
        None => {
            let bind = address(PEER_LISTENER_SETTING)?;
            (bind.ok_or_else(|| format!("{PEER_LISTENER_SETTING} must not be empty"))?, None)
        }
    };
    let own = voter.filter(|voter| voter.port == bind.port);
    let own = own.map(|voter| HostPort { host: voter.host.clone(), port: voter.port });
    Ok((bind, address("highwater.peer.advertised.listener")?.or(advertised).or(own)))
}

/// The effective text of a broker setting before any dynamic one.
fn value_of<'a>(
    fixed: &'a ConfigMap,
    empty: &'a ConfigMap,
    definition: &highwater_core::config::Definition,
) -> Value<'a> {
    Layers { dynamic: empty, dynamic_default: empty, fixed }.broker(definition)
}

#[cfg(test)]
mod tests;
