//! The way from a node to the source of a mirror.

use highwater_broker::mirrors::SourceDial;
use highwater_core::config::ConfigMap;
use highwater_core::security::jaas;
use highwater_security::SecureDial;

/// Connects as a client's settings say. They come from whoever may create a mirror, who must not make a node read its files.
pub fn open_source(settings: &ConfigMap) -> Result<SourceDial, String> {
    let is_file = |name: &str, value: &str| {
        let is_url = ["http://", "https://"].iter().any(|scheme| value.trim().starts_with(scheme));
        name.ends_with(".location") || (name.ends_with(".url") && !is_url)
    };
    // The trust store of an OAuth provider is named among these options.
    let options =
        settings.get("sasl.jaas.config").map(|text| jaas::options(text)).transpose()?.unwrap_or_default();
    if let Some((name, _)) = settings.iter().chain(options.iter()).find(|(name, value)| is_file(name, value))
    {
        return Err(format!(
            "{name} names a file, and nodes take keys and certificates for a mirror only as PEM text"
        ));
    }
    SecureDial::of(settings).map(SourceDial::new)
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
        ] {
            let refused = open_source(&ConfigMap::from_iter([(name.to_owned(), value.to_owned())]));
            assert!(refused.is_err_and(|why| why.contains("names a file")), "{name}");
        }
    }
}
