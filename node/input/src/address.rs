//! Parses the network addresses that users write: `HOST:PORT` and its common variants.

use std::net::{AddrParseError, Ipv6Addr};

/// Kafka's default port for clients.
pub const CLIENT_PORT: u16 = 9092;

/// The schemes that request TLS or SASL. `HostPort::parse` rejects an address with one of these prefixes.
const UNSUPPORTED_SCHEMES: [&str; 4] = ["SSL", "SASL_SSL", "SASL_PLAINTEXT", "https"];

/// The reason why a text is not a valid [`HostPort`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("'{0}' is not HOST:PORT")]
    Malformed(String),
    #[error("'{text}' asks for {scheme}, but only PLAINTEXT is spoken yet")]
    UnsupportedScheme { text: String, scheme: String },
    #[error("'{host}' is no IPv6 address")]
    InvalidIpv6 { host: String, source: AddrParseError },
    #[error("an IPv6 address in '{text}' needs brackets: {suggestion}")]
    MissingBrackets { text: String, suggestion: String },
    #[error("'{0}' is no port between 0 and 65535")]
    InvalidPort(String),
}

/// A host and a port, as `HOST:PORT` or `[IPv6]:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// The host name or IP address, without brackets. An empty host means all network interfaces.
    pub host: String,
    /// The TCP port. For a listener, 0 lets the operating system choose a port.
    pub port: u16,
}

impl HostPort {
    /// Parses `HOST:PORT` or `[IPv6]:PORT`, which may have a protocol or listener name as its prefix
    /// (`PLAINTEXT://HOST:PORT`). A prefix that requests TLS or SASL is an error.
    ///
    /// `default_port` applies if the text has no port. If `default_port` is `None`, a missing port is an error.
    pub fn parse(text: &str, default_port: Option<u16>) -> Result<Self, AddressError> {
        let text = text.trim();
        let authority = match text.split_once("://") {
            Some((name, _))
                if UNSUPPORTED_SCHEMES.iter().any(|protocol| protocol.eq_ignore_ascii_case(name)) =>
            {
                return Err(AddressError::UnsupportedScheme {
                    text: text.to_owned(),
                    scheme: name.to_owned(),
                });
            }
            Some((_, authority)) => authority.strip_suffix('/').unwrap_or(authority),
            None => text,
        };
        let (host, port_text) = match authority.strip_prefix('[') {
            Some(rest) => {
                let (host, rest) = rest.split_once(']').ok_or_else(|| invalid_address_error(text))?;
                // The resolver interprets the zone id (`fe80::1%eth0`), so only the part before it is
                // validated.
                let address = host.split('%').next().unwrap_or_default();
                address
                    .parse::<Ipv6Addr>()
                    .map_err(|source| AddressError::InvalidIpv6 { host: host.to_owned(), source })?;
                match rest.strip_prefix(':') {
                    None if !rest.is_empty() => return Err(invalid_address_error(text)),
                    port_text => (host, port_text),
                }
            }
            None => match authority.rsplit_once(':') {
                Some((host, _)) if host.contains(':') => {
                    return Err(missing_brackets_error(text, authority)
                        .unwrap_or_else(|| invalid_address_error(text)));
                }
                Some((host, port_text)) => (host, Some(port_text)),
                None => (authority, None),
            },
        };
        let is_bare_port = port_text.is_none() && host.bytes().all(|byte| byte.is_ascii_digit());
        if is_bare_port || host.contains(|c: char| c.is_whitespace() || matches!(c, '/' | ',' | '@')) {
            return Err(invalid_address_error(text));
        }
        let port = match port_text {
            Some(port_text) => parse_port(port_text)?,
            None => default_port.ok_or_else(|| invalid_address_error(text))?,
        };
        Ok(Self { host: host.to_owned(), port })
    }

    /// Whether the host is a wildcard (all interfaces). A listener can bind to a wildcard address, but clients
    /// cannot connect to it.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "" | "0.0.0.0" | "::")
    }

    /// Whether only this machine can reach the host. Does not resolve host names.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
    }
}

fn parse_port(port: &str) -> Result<u16, AddressError> {
    let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
    let number = port.parse().ok().filter(|_| is_number);
    number.ok_or_else(|| AddressError::InvalidPort(port.to_owned()))
}

fn invalid_address_error(text: &str) -> AddressError {
    AddressError::Malformed(text.to_owned())
}

/// Returns an error that suggests brackets if `authority` is an IPv6 address without them, with or
/// without a port. `text` is the user's complete input, which the message quotes, and `authority` is its
/// `HOST:PORT` part.
fn missing_brackets_error(text: &str, authority: &str) -> Option<AddressError> {
    let is_address = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    let suggestion = match authority.rsplit_once(':') {
        Some((host, port)) if is_address(host) => format!("[{host}]:{port}"),
        _ if is_address(authority) => format!("[{authority}]"),
        _ => return None,
    };
    Some(AddressError::MissingBrackets { text: text.to_owned(), suggestion })
}

impl std::fmt::Display for HostPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl std::str::FromStr for HostPort {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        Self::parse(text, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_address_forms() {
        for (text, expected) in [
            ("a.example:9092", "a.example:9092"),
            (" 10.0.0.1:1 ", "10.0.0.1:1"),
            (":9092", ":9092"),
            ("a", "a:7"),
            ("[::1]", "[::1]:7"),
            ("[::1]:9092", "[::1]:9092"),
            ("[fe80::1%eth0]:9092", "[fe80::1%eth0]:9092"),
            ("PLAINTEXT://a:9092", "a:9092"),
            ("EXTERNAL://a", "a:7"),
            ("http://a:9644/", "a:9644"),
        ] {
            let parsed = HostPort::parse(text, Some(7)).map(|parsed| parsed.to_string());
            assert_eq!(parsed.as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_addresses() {
        for (text, expected_error) in [
            ("", "is not HOST:PORT"),
            ("9092", "'9092' is not HOST:PORT"),
            ("a b:1", "is not HOST:PORT"),
            ("a:1,b:2", "is not HOST:PORT"),
            ("[::1]9092", "is not HOST:PORT"),
            ("a:", "'' is no port"),
            ("a:+1", "is no port"),
            ("a:70000", "is no port"),
            ("::1:9092", "needs brackets: [::1]:9092"),
            ("::1", "needs brackets: [::1]"),
            ("[::z]:9092", "'::z' is no IPv6 address"),
            ("SSL://a:9093", "asks for SSL, but only PLAINTEXT"),
        ] {
            let error = HostPort::parse(text, Some(7)).expect_err(text).to_string();
            assert!(error.contains(expected_error), "{text}: {error}");
        }
        assert!("a".parse::<HostPort>().is_err(), "FromStr has no default port");
    }
}
