//! Resolves and validates the security settings of one listener (KIP-103).

use super::is_placeholder;
use super::jaas::{self, JaasError};
use super::sasl::{Mechanism, UnknownMechanism};
use crate::config::{BROKER, ConfigLayers, ConfigMap, parse_long, split_list};

/// A listener's security protocol, which determines whether its connections use TLS, SASL, both or neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SecurityProtocol {
    /// Whether a connection starts with a TLS handshake.
    pub has_tls: bool,
    /// Whether a client must authenticate with SASL.
    pub has_sasl: bool,
}

impl SecurityProtocol {
    /// Parses one of Kafka's protocol names, ignoring case: `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`.
    pub fn of(name: &str) -> Result<Self, String> {
        let (has_sasl, has_tls) = match name.trim().to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (false, true),
            "SASL_PLAINTEXT" => (true, false),
            "SASL_SSL" => (true, true),
            _ => {
                return Err(format!(
                    "there is no protocol {name}; there are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL"
                ));
            }
        };
        Ok(Self { has_tls, has_sasl })
    }

    /// Returns the protocol that `map`, a value of `listener.security.protocol.map`, assigns to `listener`.
    pub fn of_listener(map: &str, listener: &str) -> Result<Self, String> {
        let mut pairs = split_list(map).filter_map(|pair| pair.split_once(':'));
        match pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener)) {
            Some((_, protocol)) => {
                Self::of(protocol).map_err(|reason| format!("listener {listener}: {reason}"))
            }
            None => Err(format!(
                "listener.security.protocol.map has no protocol for listener {listener}; {listener}:PLAINTEXT is one"
            )),
        }
    }
}

/// A TLS listener's policy for client certificates (`ssl.client.auth`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// The listener does not request a client certificate.
    None,
    /// The listener requests a certificate, but also accepts a client without one. That client is
    /// `User:ANONYMOUS` unless it authenticates with SASL.
    Requested,
    /// The listener rejects a client that has no certificate.
    Required,
}

/// Whether a broker setting, with or without a listener prefix, affects how clients or nodes authenticate. A
/// user who can change such a setting can impersonate other users.
pub fn affects_authentication(setting: &str) -> bool {
    let name = BROKER.definition(setting).map_or(setting, |definition| definition.name);
    name.starts_with("ssl.") || name.starts_with("sasl.")
}

/// Whether a security setting can be overridden for an individual listener.
pub fn is_per_listener(setting: &str) -> bool {
    ["ssl.", "sasl.", "connections.max.reauth.ms", "connection.failed."]
        .iter()
        .any(|prefix| setting.starts_with(prefix))
}

/// The reason why a listener's SASL settings are unusable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslSettingsError {
    /// The listener enables no mechanism.
    #[error("SASL needs sasl.enabled.mechanisms, such as SCRAM-SHA-512")]
    NoMechanism,
    /// The listener enables an unsupported mechanism.
    #[error("{setting}: {source}")]
    Mechanism {
        /// The setting's name, including any listener prefix.
        setting: String,
        /// The error that names the mechanism.
        source: UnknownMechanism,
    },
    /// The setting with this name selects a Java class that is not part of Kafka.
    #[error("{0} names a Java class that authenticates clients, and this broker runs no Java plug-ins")]
    JavaPlugin(String),
    /// The listener's JAAS entry is malformed.
    #[error("{setting}: {source}")]
    Jaas {
        /// The setting's name, including any listener prefix.
        setting: String,
        /// The syntax error.
        source: JaasError,
    },
    /// The value of a JAAS option is an unfilled placeholder.
    #[error("{setting}: the JAAS option {option} is a placeholder that nothing has filled")]
    Placeholder {
        /// The setting's name, including any listener prefix.
        setting: String,
        /// The option's name.
        option: String,
    },
    /// PLAIN is enabled without users. Holds the name of the setting that should list them.
    #[error(
        "PLAIN has no users: set {0}=org.apache.kafka.common.security.plain.PlainLoginModule required \
         user_NAME=\"PASSWORD\";"
    )]
    NoPlainUsers(String),
    /// OAUTHBEARER is enabled without the URL of the provider's keys.
    #[error("OAUTHBEARER needs sasl.oauthbearer.jwks.endpoint.url: this broker takes no unsigned tokens")]
    NoKeySetUrl,
}

/// A view of a node's settings for one listener. For a security setting that a listener can override, a lookup
/// tries `listener.name.LISTENER.MECHANISM.NAME`, then `listener.name.LISTENER.NAME`, then `NAME`. For other
/// settings, it tries only `NAME`.
#[derive(Clone, Copy)]
pub struct ListenerSettings<'a> {
    layers: ConfigLayers<'a>,
    listener: &'a str,
    mechanism: Option<Mechanism>,
}

impl std::fmt::Debug for ListenerSettings<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ListenerSettings({})", self.listener)
    }
}

impl<'a> ListenerSettings<'a> {
    /// Creates a lookup of one listener's settings on a running broker, including dynamic settings.
    pub const fn new(layers: ConfigLayers<'a>, listener: &'a str) -> Self {
        Self { layers, listener, mechanism: None }
    }

    /// Creates a lookup of one listener's settings in the static configuration only. Used at broker startup,
    /// and by clients, which pass an empty listener name.
    pub const fn from_static_config(static_config: &'a ConfigMap, listener: &'a str) -> Self {
        const NONE: &ConfigMap = &ConfigMap::new();
        Self::new(ConfigLayers { dynamic: NONE, dynamic_default: NONE, static_config }, listener)
    }

    /// Returns the same listener's settings, with the overrides for one SASL mechanism taking precedence.
    #[must_use]
    pub const fn with_mechanism(self, mechanism: Mechanism) -> Self {
        Self { mechanism: Some(mechanism), ..self }
    }

    /// Returns the settings of another listener of the same node, with no SASL mechanism selected.
    #[must_use]
    pub const fn for_listener(self, listener: &'a str) -> Self {
        Self::new(self.layers, listener)
    }

    /// Whether the setting `name` has a listener-specific override.
    pub fn has_override(self, name: &str) -> bool {
        self.find(name).is_some_and(|(full_name, _)| full_name != name)
    }

    /// Returns the key that overrides the setting `name` for only this listener and, if one is selected, this
    /// mechanism.
    pub fn override_name(self, name: &str) -> String {
        let mechanism = self.mechanism.map(|mechanism| format!("{}.", mechanism.name())).unwrap_or_default();
        format!("listener.name.{}.{mechanism}{name}", self.listener).to_ascii_lowercase()
    }

    /// Returns the most specific key under which the setting `name` is configured, and its value. Does not
    /// consider defaults.
    pub fn find(self, name: &str) -> Option<(&'a str, &'a str)> {
        let ConfigLayers { dynamic, dynamic_default, static_config } = self.layers;
        let lookup = |name: &str| {
            [dynamic, dynamic_default, static_config].into_iter().find_map(|map| map.get_key_value(name))
        };
        let scopes = [self, Self { mechanism: None, ..self }].into_iter().filter(|_| is_per_listener(name));
        let found =
            scopes.filter_map(|scope| lookup(&scope.override_name(name))).next().or_else(|| lookup(name));
        found.map(|(name, value)| (name.as_str(), value.trim()))
    }

    /// Returns the setting's configured value, or else its default. Returns `None` if the result is missing or
    /// empty.
    pub fn text(self, name: &str) -> Option<&'a str> {
        self.find(name)
            .map(|(_, value)| value)
            .or_else(|| BROKER.definition(name)?.default)
            .filter(|value| !value.is_empty())
    }

    /// Returns the setting's configured value or default as a number, or 0 if it is missing or not a number.
    pub fn number(self, name: &str) -> i64 {
        self.text(name).and_then(parse_long).unwrap_or_default()
    }

    /// Returns the listener's security protocol, or plaintext if `listener.security.protocol.map` has no valid
    /// entry for it. Only inter-node listeners may be missing from that map.
    pub fn protocol(self) -> SecurityProtocol {
        SecurityProtocol::of_listener(
            self.text("listener.security.protocol.map").unwrap_or_default(),
            self.listener,
        )
        .unwrap_or_default()
    }

    /// Returns the listener's effective `ssl.client.auth` setting.
    pub fn client_auth(self) -> ClientAuth {
        // Without a listener prefix, the setting applies only to SSL listeners (KIP-684).
        let is_ssl = self.protocol() == SecurityProtocol { has_tls: true, has_sasl: false };
        match self.find("ssl.client.auth") {
            Some((name, _)) if !is_ssl && !name.starts_with("listener.") => ClientAuth::None,
            Some((_, "required")) => ClientAuth::Required,
            Some((_, "requested")) => ClientAuth::Requested,
            _ => ClientAuth::None,
        }
    }

    /// Returns the SASL mechanisms that are enabled on this listener.
    pub fn mechanisms(self) -> impl Iterator<Item = Mechanism> {
        split_list(self.text("sasl.enabled.mechanisms").unwrap_or_default())
            .filter_map(|name| Mechanism::from_name(name).ok())
    }

    /// Checks that the listener enables at least one SASL mechanism and configures each one correctly. The
    /// error describes the first problem.
    pub fn check_sasl(self) -> Result<(), SaslSettingsError> {
        let enabled = self.find("sasl.enabled.mechanisms").filter(|(_, names)| !names.is_empty());
        let (setting, names) = enabled.ok_or(SaslSettingsError::NoMechanism)?;
        split_list(names).try_for_each(|name| {
            let mechanism = Mechanism::from_name(name)
                .map_err(|source| SaslSettingsError::Mechanism { setting: setting.to_owned(), source })?;
            self.with_mechanism(mechanism).check_mechanism(mechanism)
        })
    }

    fn check_mechanism(self, mechanism: Mechanism) -> Result<(), SaslSettingsError> {
        let classes = ["sasl.server.callback.handler.class", "sasl.oauthbearer.jwt.validator.class"];
        if let Some((setting, _)) = classes
            .iter()
            .filter_map(|name| self.find(name))
            .find(|(_, class)| !class.starts_with("org.apache.kafka."))
        {
            return Err(SaslSettingsError::JavaPlugin(setting.to_owned()));
        }
        let (setting, text) = self.find("sasl.jaas.config").unwrap_or_default();
        let options = jaas::options(text)
            .map_err(|source| SaslSettingsError::Jaas { setting: setting.to_owned(), source })?;
        if let Some((option, _)) = options.iter().find(|(_, value)| is_placeholder(value)) {
            return Err(SaslSettingsError::Placeholder {
                setting: setting.to_owned(),
                option: option.clone(),
            });
        }
        match mechanism {
            Mechanism::Plain if !options.keys().any(|name| name.starts_with("user_")) => {
                Err(SaslSettingsError::NoPlainUsers(self.override_name("sasl.jaas.config")))
            }
            Mechanism::OAuthBearer if self.text("sasl.oauthbearer.jwks.endpoint.url").is_none() => {
                Err(SaslSettingsError::NoKeySetUrl)
            }
            _ => Ok(()),
        }
    }
}
