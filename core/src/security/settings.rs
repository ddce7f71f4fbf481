//! The security settings of one listener (KIP-103).

use super::sasl::Mechanism;
use super::{is_placeholder, jaas};
use crate::config::{BROKER, ConfigMap, Layers, list, parse_long};

/// What a connection begins with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SecurityProtocol {
    /// A handshake of TLS.
    pub has_tls: bool,
    /// A login.
    pub has_sasl: bool,
}

impl SecurityProtocol {
    /// The one that Kafka calls so.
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

    /// The one that a `listener.security.protocol.map` gives a listener.
    pub fn of_listener(map: &str, listener: &str) -> Result<Self, String> {
        let mut pairs = list(map).filter_map(|pair| pair.split_once(':'));
        match pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener)) {
            Some((_, protocol)) => Self::of(protocol).map_err(|why| format!("listener {listener}: {why}")),
            None => Err(format!(
                "listener.security.protocol.map has no protocol for listener {listener}; {listener}:PLAINTEXT is one"
            )),
        }
    }
}

/// Whether a listener with TLS asks its clients for certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// It does not ask.
    None,
    /// A client without one is `User:ANONYMOUS`.
    Requested,
    /// A client without one is refused.
    Required,
}

/// Whether a broker setting, with or without a listener before its name, helps to decide who a client or a node is.
/// Whoever changes it can give itself another user's name.
pub fn decides_logins(setting: &str) -> bool {
    let name = BROKER.definition(setting).map_or(setting, |definition| definition.name);
    name.starts_with("ssl.") || name.starts_with("sasl.")
}

/// Whether a security setting can be made for a single listener.
pub fn is_for_listeners(setting: &str) -> bool {
    ["ssl.", "sasl.", "connections.max.reauth.ms", "connection.failed."]
        .iter()
        .any(|start| setting.starts_with(start))
}

/// Finds a setting as `listener.name.LISTENER.MECHANISM.NAME`, as `listener.name.LISTENER.NAME`, or as `NAME`.
#[derive(Clone, Copy)]
pub struct ListenerSettings<'a> {
    layers: Layers<'a>,
    listener: &'a str,
    mechanism: Option<Mechanism>,
}

impl std::fmt::Debug for ListenerSettings<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ListenerSettings({})", self.listener)
    }
}

impl<'a> ListenerSettings<'a> {
    /// The settings of a running broker.
    pub const fn new(layers: Layers<'a>, listener: &'a str) -> Self {
        Self { layers, listener, mechanism: None }
    }

    /// The settings at the start, or those of a client, whose listener has no name.
    pub const fn fixed(fixed: &'a ConfigMap, listener: &'a str) -> Self {
        const NONE: &ConfigMap = &ConfigMap::new();
        Self::new(Layers { dynamic: NONE, dynamic_default: NONE, fixed }, listener)
    }

    /// The same for one mechanism.
    #[must_use]
    pub const fn with(self, mechanism: Mechanism) -> Self {
        Self { mechanism: Some(mechanism), ..self }
    }

    /// The settings of another listener of the same node.
    #[must_use]
    pub const fn of(self, listener: &'a str) -> Self {
        Self::new(self.layers, listener)
    }

    /// Whether somebody has set it for this listener alone.
    pub fn has_own(self, name: &str) -> bool {
        self.find(name).is_some_and(|(full_name, _)| full_name != name)
    }

    /// The name under which a setting applies to nothing else.
    pub fn own_name(self, name: &str) -> String {
        let mechanism = self.mechanism.map(|mechanism| format!("{}.", mechanism.name())).unwrap_or_default();
        format!("listener.name.{}.{mechanism}{name}", self.listener).to_ascii_lowercase()
    }

    /// The full name under which somebody has set it, and its value.
    pub fn find(self, name: &str) -> Option<(&'a str, &'a str)> {
        let Layers { dynamic, dynamic_default, fixed } = self.layers;
        let under = |name: &str| {
            [dynamic, dynamic_default, fixed].into_iter().find_map(|map| map.get_key_value(name))
        };
        let own = [self, Self { mechanism: None, ..self }].into_iter().filter(|_| is_for_listeners(name));
        let found = own.filter_map(|scope| under(&scope.own_name(name))).next().or_else(|| under(name));
        found.map(|(name, value)| (name.as_str(), value.trim()))
    }

    /// The value or the default, unless it is empty.
    pub fn text(self, name: &str) -> Option<&'a str> {
        self.find(name)
            .map(|(_, value)| value)
            .or_else(|| BROKER.definition(name)?.default)
            .filter(|value| !value.is_empty())
    }

    /// The same as a number.
    pub fn number(self, name: &str) -> i64 {
        self.text(name).and_then(parse_long).unwrap_or_default()
    }

    /// The listener's protocol. Only listeners of nodes may be missing in the map, which means plain text.
    pub fn protocol(self) -> SecurityProtocol {
        SecurityProtocol::of_listener(
            self.text("listener.security.protocol.map").unwrap_or_default(),
            self.listener,
        )
        .unwrap_or_default()
    }

    /// The listener's `ssl.client.auth`.
    pub fn client_auth(self) -> ClientAuth {
        // The common setting is for SSL listeners alone (KIP-684).
        let is_ssl = self.protocol() == SecurityProtocol { has_tls: true, has_sasl: false };
        match self.find("ssl.client.auth") {
            Some((name, _)) if !is_ssl && !name.starts_with("listener.") => ClientAuth::None,
            Some((_, "required")) => ClientAuth::Required,
            Some((_, "requested")) => ClientAuth::Requested,
            _ => ClientAuth::None,
        }
    }

    /// The mechanisms that clients may use.
    pub fn mechanisms(self) -> impl Iterator<Item = Mechanism> {
        list(self.text("sasl.enabled.mechanisms").unwrap_or_default())
            .filter_map(|name| Mechanism::of(name).ok())
    }

    /// Whether logins can work with these settings.
    pub fn check_sasl(self) -> Result<(), String> {
        let enabled = self.find("sasl.enabled.mechanisms").filter(|(_, names)| !names.is_empty());
        let (setting, names) = enabled.ok_or("SASL needs sasl.enabled.mechanisms, such as SCRAM-SHA-512")?;
        list(names).try_for_each(|name| {
            let mechanism = Mechanism::of(name).map_err(|why| format!("{setting}: {why}"))?;
            self.with(mechanism).check_mechanism(mechanism)
        })
    }

    fn check_mechanism(self, mechanism: Mechanism) -> Result<(), String> {
        let classes = ["sasl.server.callback.handler.class", "sasl.oauthbearer.jwt.validator.class"];
        if let Some((setting, _)) = classes
            .iter()
            .filter_map(|name| self.find(name))
            .find(|(_, class)| !class.starts_with("org.apache.kafka."))
        {
            return Err(format!(
                "{setting} names a Java class that authenticates clients, and this broker runs no Java plug-ins"
            ));
        }
        let (setting, text) = self.find("sasl.jaas.config").unwrap_or_default();
        let options = jaas::options(text).map_err(|why| format!("{setting}: {why}"))?;
        if let Some((option, _)) = options.iter().find(|(_, value)| is_placeholder(value)) {
            return Err(format!(
                "{setting}: the JAAS option {option} is a placeholder that nothing has filled"
            ));
        }
        match mechanism {
            Mechanism::Plain if !options.keys().any(|name| name.starts_with("user_")) => Err(format!(
                "PLAIN has no users: set {}=org.apache.kafka.common.security.plain.PlainLoginModule required user_NAME=\"PASSWORD\";",
                self.own_name("sasl.jaas.config")
            )),
            Mechanism::OAuthBearer if self.text("sasl.oauthbearer.jwks.endpoint.url").is_none() => Err(
                "OAUTHBEARER needs sasl.oauthbearer.jwks.endpoint.url: this broker takes no unsigned tokens"
                    .to_owned(),
            ),
            _ => Ok(()),
        }
    }
}
