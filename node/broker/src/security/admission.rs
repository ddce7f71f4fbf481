//! Applies an HTTP port's current authentication settings to the clients that it admitted earlier, and detects
//! settings under which it admits nobody.

use super::NodeSecurity;
use crate::config::HttpAccess;
use highwater_core::metadata::MetadataImage;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{ClientAuth, ListenerSettings};
use std::sync::Arc;

/// How a client entered an HTTP port. It names no user, so a node has only a few distinct values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Admission {
    pub(super) access: HttpAccess,
    pub(super) has_certificate: bool,
    pub(super) method: LoginMethod,
}

/// The method that established an HTTP client's identity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LoginMethod {
    Anonymous,
    Certificate,
    /// A password or token. `listener` is `None` for SCRAM, whose users are common to all listeners.
    Sasl {
        mechanism: &'static str,
        listener: Option<Arc<str>>,
    },
}

impl NodeSecurity {
    /// Whether the port would admit the client again under the settings in `image`.
    pub(super) fn still_admits(&self, image: &MetadataImage, admission: &Admission) -> bool {
        let Admission { access, has_certificate, method } = admission;
        if !has_certificate && self.newly_requires_certificate(image, access) {
            return false;
        }
        let methods = || access.auth_methods(self.settings(image, access.port));
        match method {
            LoginMethod::Anonymous => true,
            LoginMethod::Certificate => methods().accepts_certificate,
            LoginMethod::Sasl { mechanism, listener } => {
                let methods = methods();
                let mut listeners = methods.credentials;
                if *has_certificate {
                    listeners.extend(methods.certified_credentials);
                }
                listeners.retain(|name| listener.as_deref().is_none_or(|used| used == *name));
                let mut offered = listeners.iter().flat_map(|name| self.settings(image, name).mechanisms());
                offered.any(|offered| offered.name() == *mechanism)
            }
        }
    }

    /// Whether a dynamic setting requires certificates, which the handshakes of older connections did not.
    fn newly_requires_certificate(&self, image: &MetadataImage, access: &HttpAccess) -> bool {
        let fixed = self.view.static_config();
        access.has_tls(fixed)
            && self.settings(image, access.port).client_auth() == ClientAuth::Required
            && ListenerSettings::from_static_config(fixed, access.port).client_auth() != ClientAuth::Required
    }

    /// Explains why no client can authenticate at an HTTP port. Returns `None` if some client can.
    pub(super) fn lockout(&self, access: &HttpAccess) -> Option<String> {
        let image = self.view.image();
        let methods = access.auth_methods(self.settings(&image, access.port));
        let has_tls = access.has_tls(self.view.static_config());
        if !access.needs_login || (has_tls && methods.accepts_certificate) {
            return None;
        }
        let title = access.title();
        if methods.is_empty() {
            return Some(format!("{title} admits {}", access.locked_out_description()));
        }
        let mut listeners = methods.credentials;
        if has_tls {
            listeners.extend(methods.certified_credentials);
        } else if listeners.is_empty() {
            let port = access.port.to_ascii_lowercase();
            return Some(format!(
                "{title} admits nobody, until highwater.{port}.tls=true enables client certificates"
            ));
        }
        let mut problems = Vec::new();
        for listener in listeners {
            for mechanism in self.settings(&image, listener).mechanisms() {
                problems.push(self.mechanism_problem(&image, listener, mechanism)?);
            }
        }
        if problems.is_empty() {
            problems.push("sasl.enabled.mechanisms names no supported mechanism".to_owned());
        }
        Some(format!("{title} admits nobody: {}", problems.join("; ")))
    }

    fn mechanism_problem(
        &self,
        image: &MetadataImage,
        listener: &str,
        mechanism: Mechanism,
    ) -> Option<String> {
        match mechanism {
            Mechanism::Plain => {
                let settings = self.settings(image, listener).with_mechanism(mechanism);
                (!super::has_plain_users(settings))
                    .then(|| format!("PLAIN has no users in {}", settings.override_name("sasl.jaas.config")))
            }
            Mechanism::Scram(hash) => {
                let has_users = image.security().credentials.iter().any(|((used, _), _)| *used == hash);
                (!has_users).then(|| format!("{} has no users (see `highwater user`)", mechanism.name()))
            }
            Mechanism::OAuthBearer => {
                let has_validator = self.bearer_validators.lock().contains_key(listener);
                let lacks_keys = self.listeners_without_keys.lock().iter().any(|name| name == listener);
                (!has_validator || lacks_keys)
                    .then(|| "OAUTHBEARER has no keys from sasl.oauthbearer.jwks.endpoint.url".to_owned())
            }
        }
    }
}
