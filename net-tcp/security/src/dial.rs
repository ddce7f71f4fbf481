//! Builds a client's connector, with TLS and SASL, from its settings. Accepts the setting names of both Kafka's
//! Java client and librdkafka.

use crate::error::OAuthError;
use crate::oauth::TokenEndpoint;
use crate::{MaybeTlsStream, TlsContext, TlsRole};
use highwater_client::{Dial, Login, TcpDial};
use highwater_core::config::{ConfigMap, properties};
use highwater_core::security::sasl::{Mechanism, UnknownMechanism};
use highwater_core::security::{ListenerSettings, SecurityProtocol, jaas};
use std::io;
use std::sync::Arc;

/// The names of the client settings that [`SecureDial`] reads.
pub const CLIENT_SETTINGS: &[&str] = &[
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.jaas.config",
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
    "ssl.truststore.type",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.keystore.location",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.key.password",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "ssl.endpoint.identification.algorithm",
];

/// Connects to brokers with the TLS and SASL configuration that `security.protocol` selects. The default is
/// plaintext.
#[derive(Clone, Debug, Default)]
pub struct SecureDial {
    tls: Option<Arc<TlsContext>>,
    login: Option<Login>,
}

impl SecureDial {
    /// Creates a connector from the contents of a `client.properties` file.
    pub fn of_properties(text: &str) -> Result<Self, String> {
        let entries = properties::parse(text.trim_start_matches('\u{feff}'))
            .map_err(|error| format!("line {}: {}", error.line, error.message))?;
        Self::of(&entries.into_iter().map(|(_, name, value)| (name, value)).collect())
    }

    /// Creates a connector from client settings, and reads the key store and trust store that they specify.
    pub fn of(settings: &ConfigMap) -> Result<Self, String> {
        let settings = ListenerSettings::from_static_config(settings, "");
        let protocol = SecurityProtocol::of(settings.text("security.protocol").unwrap_or("PLAINTEXT"));
        let protocol = protocol.map_err(|reason| format!("security.protocol: {reason}"))?;
        let tls = protocol.has_tls.then(|| TlsContext::load(settings, TlsRole::Client)).transpose();
        let tls = tls.map_err(|error| error.to_string())?;
        let login = protocol.has_sasl.then(|| login(settings)).transpose();
        Ok(Self { tls, login: login.map_err(|error| error.to_string())? })
    }

    /// Returns the security protocol of this connector: whether its connections use TLS, SASL or both.
    pub const fn protocol(&self) -> SecurityProtocol {
        SecurityProtocol { has_tls: self.tls.is_some(), has_sasl: self.login.is_some() }
    }
}

/// The reason why a client's SASL settings are unusable.
#[derive(Debug, thiserror::Error)]
enum LoginSettingsError {
    #[error("SASL needs sasl.mechanism, such as SCRAM-SHA-512")]
    NoMechanism,
    #[error(transparent)]
    Mechanism(#[from] UnknownMechanism),
    #[error("sasl.jaas.config: {0}")]
    Jaas(#[from] jaas::JaasError),
    #[error("{} needs a {option}: in sasl.jaas.config, or as sasl.{option}", .mechanism.name())]
    MissingCredential { mechanism: Mechanism, option: &'static str },
    #[error(transparent)]
    OAuth(#[from] OAuthError),
}

fn login(settings: ListenerSettings<'_>) -> Result<Login, LoginSettingsError> {
    let mechanism = settings.text("sasl.mechanism").or_else(|| settings.text("sasl.mechanisms"));
    let mechanism = Mechanism::from_name(mechanism.ok_or(LoginSettingsError::NoMechanism)?)?;
    let options = jaas::options(settings.text("sasl.jaas.config").unwrap_or_default())?;
    let credential = |option: &'static str| {
        let found =
            settings.text(&format!("sasl.{option}")).or_else(|| options.get(option).map(String::as_str));
        found.ok_or(LoginSettingsError::MissingCredential { mechanism, option })
    };
    let is_token = options.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    Ok(match mechanism {
        Mechanism::Plain => Login::Plain(credential("username")?.into(), credential("password")?.into()),
        Mechanism::Scram(hash) if is_token => {
            Login::DelegationToken(hash, credential("username")?.into(), credential("password")?.into())
        }
        Mechanism::Scram(hash) => {
            Login::Scram(hash, credential("username")?.into(), credential("password")?.into())
        }
        Mechanism::OAuthBearer => Login::Bearer(Arc::new(TokenEndpoint::from_settings(settings, &options)?)),
    })
}

impl Dial for SecureDial {
    type Stream = MaybeTlsStream;

    async fn dial(&self, host: &str, port: u16) -> io::Result<MaybeTlsStream> {
        let stream = TcpDial::default().dial(host, port).await?;
        match &self.tls {
            Some(tls) => MaybeTlsStream::connect(tls, Some(host), stream).await,
            None => Ok(MaybeTlsStream::plain(stream)),
        }
    }

    fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }
}
