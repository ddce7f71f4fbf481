//! Decides how clients authenticate at an HTTP port. By default, a client is accepted if it presents all the
//! credentials that at least one client listener requires. [`SaslSource`] describes how a port's own settings
//! change that.

use super::setting_usage::OAUTH_SETTINGS;
use super::{ADMIN_LISTENER, HTTP_LISTENER};
use highwater_core::config::ConfigMap;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{ClientAuth, ListenerSettings};

const TRUST_STORE: [&str; 2] = ["ssl.truststore.location", "ssl.truststore.certificates"];
const MAPPING_RULES: [&str; 1] = ["ssl.principal.mapping.rules"];

/// The settings against which an HTTP port verifies passwords and tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SaslSource {
    /// The settings of the client listeners.
    #[default]
    ClientListeners,
    /// The port's own settings, with the common `sasl.enabled.mechanisms`. The client listeners still decide about
    /// certificates.
    OwnSettings,
    /// The port has its own `sasl.enabled.mechanisms`, and inherits nothing from the client listeners.
    OwnMechanisms,
    /// The port's own settings are unusable for this reason, so it admits nobody. The node still starts, because
    /// earlier releases ignored those settings.
    Invalid(String),
}

impl SaslSource {
    /// Selects the source for the port whose listener name is `port`. `listeners` are the client listeners.
    pub(crate) fn from_config(fixed: &ConfigMap, port: &str, listeners: &[String]) -> Self {
        let own = ListenerSettings::from_static_config(fixed, port);
        let is_overridden = |name: &&str| {
            Mechanism::ALL.into_iter().any(|mechanism| own.with_mechanism(mechanism).has_override(name))
        };
        let source = if listeners.iter().any(|listener| listener == port) {
            // The overrides are meant for the client listener of the same name.
            return Self::ClientListeners;
        } else if own.has_override("sasl.enabled.mechanisms") {
            Self::OwnMechanisms
        } else if OAUTH_SETTINGS.iter().chain(&["sasl.jaas.config"]).any(is_overridden) {
            Self::OwnSettings
        } else {
            return Self::ClientListeners;
        };
        match own.check_sasl() {
            Ok(()) => source,
            Err(reason) if source == Self::OwnMechanisms => Self::Invalid(reason.to_string()),
            Err(reason) => {
                let setting = own.override_name("sasl.enabled.mechanisms");
                Self::Invalid(format!("{reason} (to choose the port's mechanisms, set {setting})"))
            }
        }
    }

    pub(crate) const fn is_own(&self) -> bool {
        matches!(self, Self::OwnSettings | Self::OwnMechanisms)
    }
}

/// The authentication rules of one HTTP port (web UI, schema registry or records).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HttpAccess {
    /// The listener name (`ADMIN`, `SCHEMAS` or `HTTP`) under which the HTTP port can have its own settings.
    pub port: &'static str,
    /// Whether a client without a password, token or certificate is rejected. If not, the client acts as
    /// `User:ANONYMOUS`.
    pub needs_login: bool,
    /// The names of all client listeners. A client can authenticate at this HTTP port with the credentials that
    /// one of them requires, if the port can verify those credentials.
    pub listeners: Vec<String>,
    /// The name of the listener whose trust store this HTTP port uses to verify client certificates. It is a
    /// client listener that requests certificates, or the value of `port` if the HTTP port has its own trust
    /// store.
    ///
    /// `None` if the HTTP port has its own `ssl.client.auth`, or if no client listener requests certificates.
    /// Always `None` for the web UI.
    pub trust_store_listener: Option<String>,
    /// The settings against which the port verifies passwords and tokens.
    pub sasl: SaslSource,
}

/// The authentication methods that an HTTP port currently accepts. They are recomputed because `ssl` settings
/// can change while the node runs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AuthMethods<'a> {
    /// The client listeners whose passwords and tokens authenticate a user at the HTTP port without a client
    /// certificate.
    pub(crate) credentials: Vec<&'a str>,
    /// The client listeners whose passwords and tokens the HTTP port accepts only together with a client
    /// certificate.
    pub(crate) certified_credentials: Vec<&'a str>,
    /// Whether a client certificate alone authenticates a user.
    pub(crate) accepts_certificate: bool,
}

impl HttpAccess {
    /// Derives the rules of the port whose listener name is `port`. `listeners` are the client listeners.
    pub(crate) fn from_config(fixed: &ConfigMap, port: &'static str, listeners: Vec<String>) -> Self {
        let own = ListenerSettings::from_static_config(fixed, port);
        let sasl = SaslSource::from_config(fixed, port, &listeners);
        // A listener without authentication may be bound to loopback, so it does not justify unauthenticated
        // access to this port.
        let needs_login = sasl != SaslSource::ClientListeners
            || listeners.iter().map(|name| own.for_listener(name)).any(|listener| {
                listener.protocol().has_sasl || client_auth(listener) == ClientAuth::Required
            });
        // A port has only one trust store, so prefer that of a listener for applications to that of the
        // inter-broker listener.
        let is_for_brokers = |name: &str| {
            own.text("inter.broker.listener.name")
                .is_some_and(|inter_broker| inter_broker.eq_ignore_ascii_case(name))
        };
        let requesting =
            listeners.iter().filter(|name| client_auth(own.for_listener(name)) != ClientAuth::None);
        let trust_store_listener = match requesting.min_by_key(|name| is_for_brokers(name)) {
            _ if own.has_override("ssl.client.auth") || sasl == SaslSource::OwnMechanisms => None,
            Some(_) if TRUST_STORE.iter().any(|name| own.has_override(name)) => Some(port.to_owned()),
            first => first.cloned(),
        };
        Self { port, needs_login, listeners, trust_store_listener, sasl }
    }

    /// Whether the port refuses anonymous clients, either in each request or in the TLS handshake.
    pub(crate) fn requires_authentication(&self, fixed: &ConfigMap) -> bool {
        let own = ListenerSettings::from_static_config(fixed, self.port);
        self.needs_login || (self.has_tls(fixed) && own.client_auth() == ClientAuth::Required)
    }

    pub(crate) fn has_tls(&self, fixed: &ConfigMap) -> bool {
        let setting = match self.port {
            ADMIN_LISTENER => "highwater.admin.tls",
            HTTP_LISTENER => "highwater.http.tls",
            _ => "highwater.schemas.tls",
        };
        fixed.get(setting).is_some_and(|value| value == "true")
    }

    /// Returns a warning if the port's own `ssl.client.auth` lets a certificate replace the password that the client
    /// listeners require. Released configurations rely on that behaviour.
    pub(super) fn certificate_warning(&self, own: ListenerSettings<'_>) -> Option<String> {
        let methods = self.auth_methods(own);
        let has_certificate_listener = self
            .listeners
            .iter()
            .map(|name| own.for_listener(name))
            .any(|listener| !listener.protocol().has_sasl && client_auth(listener) != ClientAuth::None);
        let widens_access =
            methods.accepts_certificate && !methods.credentials.is_empty() && !has_certificate_listener;
        widens_access.then(|| format!(
                "{} admits a trusted certificate without a password or token, because of {}. To demand both, set \
                 that to required, and start the node with {}",
self.title(), own.override_name("ssl.client.auth"), own.override_name("sasl.enabled.mechanisms")))
    }

    /// Returns the port's name for use in messages.
    pub(crate) fn title(&self) -> &'static str {
        match self.port {
            ADMIN_LISTENER => "the web UI",
            HTTP_LISTENER => "the HTTP port",
            _ => "the schema registry",
        }
    }

    /// Returns the operator-facing description of who may connect to an HTTP port that accepts no
    /// authentication method at all, with advice on fixing its settings.
    pub(crate) fn locked_out_description(&self) -> String {
        if let SaslSource::Invalid(_) = self.sasl {
            let port = self.port.to_ascii_lowercase();
            return format!("nobody, until its SASL settings (listener.name.{port}.*) are corrected");
        }
        format!(
            "nobody, until it requests the certificates that the listeners require: remove its own listener.name.{}.ssl.client.auth \
             and trust store",
            self.port.to_ascii_lowercase()
        )
    }

    /// Computes the authentication methods that the port currently accepts. `own` must be the listener settings
    /// of [`Self::port`].
    pub(crate) fn auth_methods(&self, own: ListenerSettings<'_>) -> AuthMethods<'_> {
        match self.sasl {
            SaslSource::ClientListeners | SaslSource::OwnSettings => self.inherited_auth_methods(own),
            SaslSource::OwnMechanisms if own.client_auth() == ClientAuth::Required => {
                AuthMethods { certified_credentials: vec![self.port], ..AuthMethods::default() }
            }
            SaslSource::OwnMechanisms => {
                AuthMethods { credentials: vec![self.port], ..AuthMethods::default() }
            }
            SaslSource::Invalid(_) => AuthMethods::default(),
        }
    }

    fn inherited_auth_methods(&self, own: ListenerSettings<'_>) -> AuthMethods<'_> {
        let trust_settings = own.for_listener(self.trust_store_listener.as_deref().unwrap_or(self.port));
        // The admin port's own certificate authorities are for metrics scrapers, whose certificates do not
        // identify a user.
        let names_own_users = self.port != ADMIN_LISTENER;
        let requests_certificates =
            self.trust_store_listener.is_some() || own.client_auth() != ClientAuth::None;
        // A certificate proves nothing for a listener that trusts other authorities, unless the operator
        // configured the port's authorities explicitly.
        let is_compatible = |listener: ListenerSettings<'_>, names: &[&str]| {
            let is_explicit = names.iter().any(|name| own.has_override(name));
            let effective = if is_explicit { own } else { trust_settings };
            let is_same = names.iter().all(|name| listener.text(name) == effective.text(name));
            requests_certificates && (is_same || (is_explicit && names_own_users))
        };
        let mut methods = AuthMethods::default();
        let mut one_requires_both = false;
        for name in &self.listeners {
            let listener = own.for_listener(name);
            match (listener.protocol().has_sasl, client_auth(listener)) {
                (true, ClientAuth::Required) => {
                    one_requires_both = true;
                    if is_compatible(listener, &TRUST_STORE) {
                        methods.certified_credentials.push(name);
                    }
                }
                (true, _) => methods.credentials.push(name),
                (false, ClientAuth::None) => {}
                (false, _) => {
                    methods.accepts_certificate |=
                        is_compatible(listener, &TRUST_STORE) && is_compatible(listener, &MAPPING_RULES);
                }
            }
        }
        methods.accepts_certificate |=
            names_own_users && own.client_auth() != ClientAuth::None && !one_requires_both;
        if self.sasl == SaslSource::OwnSettings {
            if !methods.credentials.is_empty() || !one_requires_both {
                methods.credentials = vec![self.port];
            }
            if !methods.certified_credentials.is_empty() {
                methods.certified_credentials = vec![self.port];
            }
        }
        methods
    }
}

impl AuthMethods<'_> {
    /// Whether no authentication method is accepted, so that no client can authenticate.
    pub(crate) fn is_empty(&self) -> bool {
        self.credentials.is_empty() && !self.uses_certificates()
    }

    /// Whether any accepted method involves a client certificate.
    pub(crate) fn uses_certificates(&self) -> bool {
        self.accepts_certificate || !self.certified_credentials.is_empty()
    }

    /// Describes the credentials that a client must present, for use in messages. Meaningful only if at least
    /// one method is accepted.
    pub(crate) fn description(&self, settings: ListenerSettings<'_>) -> String {
        let secrets = self.secrets(settings);
        match (self.credentials.is_empty(), self.accepts_certificate) {
            (false, false) => secrets.join(" or "),
            (false, true) => format!("{} or a trusted certificate", secrets.join(", ")),
            (true, true) => "a trusted certificate".to_owned(),
            (true, false) => format!("a trusted certificate and also {}", secrets.join(" or ")),
        }
    }

    /// Names the kinds of secret that the enabled mechanisms accept, for use in messages.
    pub(crate) fn secrets(&self, settings: ListenerSettings<'_>) -> &'static [&'static str] {
        let listeners =
            if self.credentials.is_empty() { &self.certified_credentials } else { &self.credentials };
        let mechanisms =
            Vec::from_iter(listeners.iter().flat_map(|name| settings.for_listener(name).mechanisms()));
        if !mechanisms.contains(&Mechanism::OAuthBearer) {
            &["a password"]
        } else if mechanisms.iter().all(|mechanism| *mechanism == Mechanism::OAuthBearer) {
            &["a token"]
        } else {
            &["a password", "a token"]
        }
    }
}

fn client_auth(listener: ListenerSettings<'_>) -> ClientAuth {
    if listener.protocol().has_tls { listener.client_auth() } else { ClientAuth::None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the authentication methods of the schema registry's port under the given protocol map and
    /// settings (`@` abbreviates `listener.name.`): the listeners whose passwords are accepted without a
    /// certificate, those whose passwords need one, and whether a certificate alone is sufficient.
    fn accepted(protocols: &str, settings: &str) -> (String, String, bool) {
        let mut fixed = ConfigMap::new();
        fixed.insert("listener.security.protocol.map".to_owned(), protocols.to_owned());
        for (name, value) in settings.split(' ').filter_map(|setting| setting.split_once('=')) {
            fixed.insert(name.replace('@', "listener.name."), value.to_owned());
        }
        let listeners = protocols.split(',').map(|pair| pair[..1].to_owned()).collect();
        let access = HttpAccess::from_config(&fixed, "SCHEMAS", listeners);
        let methods = access.auth_methods(ListenerSettings::from_static_config(&fixed, "SCHEMAS"));
        (methods.credentials.concat(), methods.certified_credentials.concat(), methods.accepts_certificate)
    }

    #[test]
    fn port_accepts_only_credentials_that_satisfy_a_listener() {
        let both = "@a.ssl.client.auth=required";
        let two_authorities = format!("{both} ssl.client.auth=required @b.ssl.truststore.location=other");
        for (protocols, settings, (alone, certified, certificate)) in [
            ("A:SASL_SSL", "ssl.client.auth=required", ("A", "", false)),
            ("A:SASL_SSL", "@a.ssl.client.auth=requested", ("A", "", false)),
            ("A:SASL_SSL", "@schemas.ssl.client.auth=requested", ("A", "", true)),
            ("A:SASL_SSL", both, ("", "A", false)),
            ("A:SASL_SSL", &format!("{both} @schemas.ssl.client.auth=required"), ("", "A", false)),
            ("A:SASL_SSL", &format!("{both} @schemas.ssl.client.auth=none"), ("", "", false)),
            ("A:SSL", "ssl.client.auth=required @schemas.ssl.client.auth=none", ("", "", false)),
            ("A:SASL_SSL,B:SASL_PLAINTEXT", both, ("B", "A", false)),
            ("A:SSL", "ssl.client.auth=required @a.ssl.truststore.location=own", ("", "", true)),
            ("A:SASL_SSL,B:SSL", &two_authorities, ("", "A", false)),
            ("A:SASL_SSL,B:SSL", &format!("{two_authorities} inter.broker.listener.name=A"), ("", "", true)),
        ] {
            let expected = (alone.to_owned(), certified.to_owned(), certificate);
            assert_eq!(accepted(protocols, settings), expected, "{protocols} {settings}");
        }
    }
}
