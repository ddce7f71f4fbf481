//! Creates the dialer with which a node connects to a mirror's source cluster.

use highwater_broker::mirrors::SourceDial;
use highwater_core::config::ConfigMap;
use highwater_core::security::jaas;
use highwater_security::{CLIENT_SETTINGS, SecureDial};

/// The reason why the client settings for a mirror's source are unusable.
#[derive(Debug, thiserror::Error)]
pub enum SourceSettingsError {
    /// A JAAS entry is malformed.
    #[error(transparent)]
    Jaas(#[from] jaas::JaasError),
    /// The setting or JAAS option with this name refers to a local file.
    #[error("{0} names a file, and nodes take keys and certificates for a mirror only as PEM text")]
    NamesFile(String),
    /// Holds the error of [`SecureDial::of`], whose stable signature returns text.
    #[error("{0}")]
    Dial(String),
}

/// Creates a dialer for a mirror's source from Kafka client settings. Rejects settings that name a file,
/// because a user who may create a mirror must not be able to make the node read its local files.
pub fn open_source(settings: &ConfigMap) -> Result<SourceDial, SourceSettingsError> {
    let names_file = |name: &str, value: &str| {
        let is_url = ["http://", "https://"].iter().any(|scheme| value.trim().starts_with(scheme));
        name.ends_with(".location") || (name.ends_with(".url") && !is_url)
    };
    // The JAAS options of the login module can name the trust store of an OAuth provider.
    let mut options = ConfigMap::new();
    for (_, text) in settings.iter().filter(|(name, _)| name.ends_with("sasl.jaas.config")) {
        options.extend(jaas::options(text)?.into_iter().filter(|(name, value)| names_file(name, value)));
    }
    if let Some((name, _)) =
        settings.iter().chain(options.iter()).find(|(name, value)| names_file(name, value))
    {
        return Err(SourceSettingsError::NamesFile(name.clone()));
    }
    // A setting with a listener prefix would also take effect, so retain only the known client settings, which
    // were checked above.
    let mut settings = settings.clone();
    settings.retain(|name, _| CLIENT_SETTINGS.contains(&name.as_str()));
    SecureDial::of(&settings).map(SourceDial::new).map_err(SourceSettingsError::Dial)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_setting_makes_a_node_read_a_file() {
        let jaas = r#"OAuthBearerLoginModule required clientId="a" ssl.truststore.location="ca.pem";"#;
        for (name, value) in [
            ("ssl.truststore.location", "ca.pem"),
            ("schema.registry.ssl.ca.location", "ca.pem"),
            ("sasl.oauthbearer.token.endpoint.url", "file:token"),
            ("sasl.jaas.config", jaas),
            ("listener.name..sasl.jaas.config", jaas),
            ("listener.name..oauthbearer.sasl.jaas.config", jaas),
        ] {
            let result = open_source(&ConfigMap::from_iter([(name.to_owned(), value.to_owned())]));
            assert!(result.is_err_and(|error| error.to_string().contains("names a file")), "{name}");
        }
    }
}
