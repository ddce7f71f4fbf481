//! An external registry's addresses and credentials, parsed from a URL and Confluent's client settings.

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_core::config::ConfigMap;
use highwater_core::security::{Secret, jaas};
use highwater_security::HttpClient;
use percent_encoding::percent_decode_str;
use std::fmt;
use std::io;
use std::time::Duration;

/// The setting that names a registry.
pub const URL_SETTING: &str = "schema.registry.url";

/// The client settings that [`Remote::new`] reads.
pub const REGISTRY_SETTINGS: &[&str] = &[
    URL_SETTING,
    "basic.auth.credentials.source",
    "basic.auth.user.info",
    "bearer.auth.credentials.source",
    "bearer.auth.token",
    "schema.registry.basic.auth.credentials.source",
    "schema.registry.basic.auth.user.info",
    "schema.registry.bearer.auth.credentials.source",
    "schema.registry.bearer.auth.token",
    "schema.registry.ssl.ca.location",
    "schema.registry.ssl.truststore.certificates",
    "schema.registry.ssl.truststore.location",
    "schema.registry.ssl.truststore.password",
    "schema.registry.ssl.truststore.type",
];

const PREFIX: &str = "schema.registry.";
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// A registry reached over HTTP or HTTPS. `Display` prints its addresses without credentials.
#[derive(Clone, Debug)]
pub struct Remote {
    /// Nodes of one registry, in the order in which they are tried.
    servers: Vec<Server>,
}

#[derive(Clone, Debug)]
struct Server {
    client: HttpClient,
    /// The value of the header `Authorization`.
    login: Option<Secret>,
}

/// Why a registry's address or client settings are invalid. No variant holds a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteConfigError {
    /// The scheme is neither HTTP nor HTTPS.
    #[error("the address must begin with http:// or https://")]
    UnsupportedScheme,
    /// The host, port or path is invalid.
    #[error("the address must look like http://HOST:8081 or https://USER:PASSWORD@HOST")]
    MalformedAddress,
    /// The settings select bearer authentication without a token.
    #[error("bearer.auth.credentials.source needs bearer.auth.token: no token is fetched")]
    MissingBearerToken,
    /// The settings inherit SASL credentials that do not exist.
    #[error("SASL_INHERIT needs a username and a password in the settings of SASL")]
    MissingSaslCredentials,
    /// `sasl.jaas.config` does not parse.
    #[error("{0}")]
    InvalidJaasConfig(#[source] jaas::JaasError),
    /// The HTTP client rejected the address or the TLS settings.
    #[error("{0}")]
    HttpClient(String),
}

/// A parsed registry URL.
struct Address {
    base: String,
    /// `USER:PASSWORD`
    user_info: Option<Vec<u8>>,
}

impl Remote {
    /// Parses the comma-separated `urls`. Errors never quote them, because they may contain a password.
    ///
    /// If `settings` name a registry, their credentials go only to that registry. Otherwise they apply to all `urls`.
    pub fn new(urls: &str, settings: &ConfigMap) -> Result<Self, RemoteConfigError> {
        let named = settings.get(URL_SETTING).filter(|urls| !urls.trim().is_empty());
        let owners = named.map(|urls| addresses(urls).unwrap_or_default());
        let trust: ConfigMap = settings
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?.to_owned(), value.clone())))
            .collect();
        let mut servers = Vec::new();
        for Address { base, user_info } in addresses(urls)? {
            let owns_login = owners.as_ref().is_none_or(|owners| owners.iter().any(|it| it.base == base));
            let login = match user_info {
                Some(user_info) => Some(basic(&user_info)),
                None if owns_login => login(settings)?,
                None => None,
            };
            let client = HttpClient::new(&base, &trust)
                .map_err(|error| RemoteConfigError::HttpClient(error.to_string()))?;
            servers.push(Server { client, login });
        }
        Ok(Self { servers })
    }

    /// Tries each server in order until one responds. Blocks the calling thread.
    pub(crate) fn send(
        &self,
        method: &str,
        target: &str,
        body: &[u8],
        timeout: Duration,
    ) -> io::Result<(u16, Vec<u8>)> {
        let mut failure = String::new();
        for Server { client, login } in &self.servers {
            let login = login.as_ref().map(|login| String::from_utf8_lossy(&login.0));
            let mut headers = vec![("Accept", MEDIA_TYPE), ("Content-Type", MEDIA_TYPE)];
            headers.extend(login.as_deref().map(|login| ("Authorization", login)));
            match client.send(method, target, &headers, body, timeout) {
                Ok(response) => return Ok(response),
                Err(error) => failure = error.to_string(),
            }
        }
        Err(io::Error::other(failure))
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.servers.iter().map(|server| server.client.base())).join(","))
    }
}

fn addresses(urls: &str) -> Result<Vec<Address>, RemoteConfigError> {
    // A comma may also be part of a password, so the next address has to begin with its scheme.
    let urls = urls.replace(", ", ",").replace(",http://", "\nhttp://").replace(",https://", "\nhttps://");
    urls.split('\n').map(address).collect()
}

fn address(url: &str) -> Result<Address, RemoteConfigError> {
    let url = url.trim().trim_end_matches(',');
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let scheme = scheme.to_ascii_lowercase();
    if scheme != "http" && scheme != "https" {
        return Err(RemoteConfigError::UnsupportedScheme);
    }
    // Secrets of hosted registries have slashes, and people paste them unescaped.
    let (user_info, location) = match rest.rsplit_once('@') {
        Some((user_info, location)) => (Some(percent_decode_str(user_info).collect()), location),
        None => (None, rest),
    };
    let authority = location.split('/').next().unwrap_or_default();
    let port = authority.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.ends_with(']'));
    let has_bad_port = port.is_some_and(|port| port.parse::<u16>().is_err());
    if authority.is_empty() || has_bad_port || location.contains(['?', '#', ' ', ',']) {
        return Err(RemoteConfigError::MalformedAddress);
    }
    Ok(Address { base: format!("{scheme}://{}", location.trim_end_matches('/')), user_info })
}

fn basic(user_info: &[u8]) -> Secret {
    Secret::from(format!("Basic {}", BASE64_STANDARD.encode(user_info)).as_str())
}

fn login(settings: &ConfigMap) -> Result<Option<Secret>, RemoteConfigError> {
    let setting = |name: &str| {
        let value = settings.get(&format!("{PREFIX}{name}")).or_else(|| settings.get(name));
        value.map(|value| value.trim()).filter(|value| !value.is_empty())
    };
    if let Some(token) = setting("bearer.auth.token") {
        return Ok(Some(Secret::from(format!("Bearer {token}").as_str())));
    }
    if setting("bearer.auth.credentials.source").is_some() {
        return Err(RemoteConfigError::MissingBearerToken);
    }
    if setting("basic.auth.credentials.source").is_some_and(|source| source == "SASL_INHERIT") {
        let options = jaas::options(setting("sasl.jaas.config").unwrap_or_default())
            .map_err(RemoteConfigError::InvalidJaasConfig)?;
        let part = |name: &str| setting(&format!("sasl.{name}")).or(options.get(name).map(String::as_str));
        let (Some(user), Some(password)) = (part("username"), part("password")) else {
            return Err(RemoteConfigError::MissingSaslCredentials);
        };
        return Ok(Some(basic(format!("{user}:{password}").as_bytes())));
    }
    Ok(setting("basic.auth.user.info").map(|user_info| basic(user_info.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(urls: &str, settings: &[(&str, &str)]) -> Result<Remote, RemoteConfigError> {
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Remote::new(urls, &settings.collect())
    }

    fn sent_login(urls: &str, settings: &[(&str, &str)]) -> Option<Secret> {
        remote(urls, settings).unwrap().servers.remove(0).login
    }

    #[test]
    fn accepts_common_address_spellings() {
        for (typed, displayed) in [
            ("localhost:8081", "http://localhost:8081"),
            (" HTTP://a/apis/ccompat/v7/ ", "http://a/apis/ccompat/v7"),
            ("http://a:1, http://[::1],", "http://a:1,http://[::1]"),
            ("http://ann:se/cr,et@@a:1", "http://a:1"),
        ] {
            assert_eq!(remote(typed, &[]).unwrap().to_string(), displayed);
        }
    }

    #[test]
    fn no_message_shows_a_password() {
        for typed in
            ["ftp://ann:secret@a", "http://ann:secret", "http://ann:secret@", "http://ann:secret@a b", ""]
        {
            let reason = remote(typed, &[]).expect_err(typed).to_string();
            assert!(!reason.contains("secret"), "{reason}");
        }
        let displayed = format!("{:?}", remote("http://ann:secret@a", &[]).unwrap());
        assert!(
            !displayed.contains("secret") && !displayed.contains(&BASE64_STANDARD.encode(b"ann:secret")),
            "{displayed}"
        );
    }

    #[test]
    fn a_login_goes_only_to_the_registry_that_it_is_for() {
        let (user, ann) = (("basic.auth.user.info", "ann:a b"), Some(basic(b"ann:a b")));
        assert_eq!(sent_login("http://ann:a%20b@a", &[]), ann);
        assert_eq!(sent_login("http://a", &[user]), ann);
        assert_eq!(sent_login("http://a", &[user, (URL_SETTING, "http://a/")]), ann);
        assert_eq!(sent_login("http://b", &[user, (URL_SETTING, "http://a")]), None);
        let inherited = [
            ("basic.auth.credentials.source", "SASL_INHERIT"),
            ("sasl.username", "ann"),
            ("sasl.password", "a b"),
        ];
        assert_eq!(sent_login("http://a", &inherited), ann);
        assert_eq!(sent_login("http://a", &inherited[1..]), None, "the broker's login is not sent unasked");
        assert_eq!(sent_login("http://a", &[("bearer.auth.token", "t")]), Some(Secret::from("Bearer t")));
    }
}
