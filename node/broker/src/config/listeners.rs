//! Parses `listeners` and `advertised.listeners`: the addresses to bind, and the addresses advertised to
//! clients.

use highwater_core::config::split_list;
use highwater_core::security::SecurityProtocol;
use highwater_core::transport::PEER_LISTENER;
use highwater_input::AddressError;
use highwater_input::{CLIENT_PORT, HostPort};

/// A client listener's name and addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener's name, in upper case.
    pub name: String,
    /// The address to bind.
    pub bind: HostPort,
    /// The address advertised to clients. `None` advertises the address that is actually bound.
    pub advertised: Option<HostPort>,
}

/// The unparsed values of the settings that define listeners.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawListenerSettings<'a> {
    pub(super) listeners: &'a str,
    pub(super) advertised: &'a str,
    pub(super) protocols: &'a str,
    pub(super) controllers: &'a str,
}

/// An invalid listener setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum ListenerSettingError {
    #[error("{setting}: {source}")]
    Endpoint { setting: &'static str, source: EndpointError },
    #[error("there is no listener {name} to advertise; listeners has {known}")]
    UnknownAdvertised { name: String, known: String },
    #[error("the name {PEER_LISTENER} is for other nodes, which highwater.peer.listener serves")]
    ReservedName,
    /// Holds the error of [`SecurityProtocol::of_listener`], whose stable signature returns text.
    #[error("{0}")]
    Protocol(String),
    #[error("a broker needs a listener for clients, and there is none")]
    NoClientListener,
}

impl ListenerSettingError {
    /// Returns the name of the setting at fault.
    pub(super) const fn setting(&self) -> &'static str {
        match self {
            Self::Endpoint { setting, .. } => setting,
            Self::UnknownAdvertised { .. } => ADVERTISED,
            Self::ReservedName | Self::NoClientListener => LISTENERS,
            Self::Protocol(_) => PROTOCOLS,
        }
    }
}

/// An invalid entry of `listeners` or `advertised.listeners`.
#[derive(Debug, thiserror::Error)]
pub(super) enum EndpointError {
    #[error("'{entry}' is not NAME://HOST:PORT")]
    Malformed { entry: String },
    #[error("{0}")]
    Address(#[source] AddressError),
    #[error("there are two listeners {name}")]
    DuplicateName { name: String },
    #[error("{other} and {name} have the same address {address}")]
    DuplicateAddress { other: String, name: String, address: HostPort },
}

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PROTOCOLS: &str = "listener.security.protocol.map";

/// Parses the client listeners. Omits controller listeners, because nodes communicate through the peer
/// listener.
pub(super) fn parse(settings: RawListenerSettings<'_>) -> Result<Vec<Listener>, ListenerSettingError> {
    let is_controller =
        |name: &str| split_list(settings.controllers).any(|other| other.eq_ignore_ascii_case(name));
    // A controller listener has no default port.
    let port = |name: &str| (!is_controller(name)).then_some(CLIENT_PORT);
    let listeners = endpoints(LISTENERS, settings.listeners, port)?;
    // An advertised address without a port gets port 0, which means the listener's own port.
    let advertised = endpoints(ADVERTISED, settings.advertised, |_| Some(0))?;
    let is_known = |name: &String| listeners.iter().any(|(known, _)| known == name);
    if let Some((name, _)) = advertised.iter().find(|(name, _)| !is_known(name)) {
        let known: Vec<_> = listeners.iter().map(|(name, _)| name.as_str()).collect();
        let known = known.join(", ");
        return Err(ListenerSettingError::UnknownAdvertised { name: name.clone(), known });
    }
    let mut clients = Vec::new();
    for (name, bind) in listeners.into_iter().filter(|(name, _)| !is_controller(name)) {
        if name == PEER_LISTENER {
            return Err(ListenerSettingError::ReservedName);
        }
        SecurityProtocol::of_listener(settings.protocols, &name).map_err(ListenerSettingError::Protocol)?;
        let advertised =
            advertised.iter().find(|(other, _)| *other == name).map(|(_, address)| address.clone());
        clients.push(Listener { name, bind, advertised });
    }
    if clients.is_empty() {
        return Err(ListenerSettingError::NoClientListener);
    }
    Ok(clients)
}

/// Parses `text`, the `NAME://HOST:PORT` entries of the setting named `setting`, into upper-case listener names
/// and addresses. `port` returns the default port for a listener name, or `None` if its entry must have a port.
/// Rejects duplicate names and, in `listeners`, duplicate addresses with a port other than 0.
pub(super) fn endpoints(
    setting: &'static str,
    text: &str,
    port: impl Fn(&str) -> Option<u16>,
) -> Result<Vec<(String, HostPort)>, ListenerSettingError> {
    let mut endpoints: Vec<(String, HostPort)> = Vec::new();
    for entry in split_list(text) {
        let error = |source| ListenerSettingError::Endpoint { setting, source };
        let named = entry.split_once("://").filter(|(name, _)| !name.is_empty());
        let (name, address) =
            named.ok_or_else(|| error(EndpointError::Malformed { entry: entry.to_owned() }))?;
        let name = name.to_ascii_uppercase();
        let address = HostPort::parse(address, port(&name)).map_err(EndpointError::Address).map_err(error)?;
        if endpoints.iter().any(|(other, _)| *other == name) {
            return Err(error(EndpointError::DuplicateName { name }));
        }
        let same = endpoints.iter().find(|(_, other)| *other == address && address.port != 0);
        if let Some((other, _)) = same.filter(|_| setting == LISTENERS) {
            return Err(error(EndpointError::DuplicateAddress { other: other.clone(), name, address }));
        }
        endpoints.push((name, address));
    }
    Ok(endpoints)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT";

    fn parsed(listeners: &str, advertised: &str, protocols: &str) -> Result<String, String> {
        let settings = RawListenerSettings { listeners, advertised, protocols, controllers: "CONTROLLER" };
        let format_listener = |listener: &Listener| match &listener.advertised {
            Some(advertised) => format!("{}={}>{advertised}", listener.name, listener.bind),
            None => format!("{}={}", listener.name, listener.bind),
        };
        let formatted = parse(settings)
            .map(|listeners| listeners.iter().map(format_listener).collect::<Vec<_>>().join(" "));
        formatted.map_err(|error| error.to_string())
    }

    #[test]
    fn common_listener_configurations_are_parsed() {
        let cases = [
            ("PLAINTEXT://:9092", "", "PLAINTEXT=:9092"),
            ("plaintext://[::1]:9092", "", "PLAINTEXT=[::1]:9092"),
            (
                "PLAINTEXT://0.0.0.0:0",
                "PLAINTEXT://broker.example:443",
                "PLAINTEXT=0.0.0.0:0>broker.example:443",
            ),
            // With an empty host, clients receive the machine's host name.
            ("PLAINTEXT://:9092", "PLAINTEXT://:9092", "PLAINTEXT=:9092>:9092"),
            ("PLAINTEXT://0.0.0.0", "PLAINTEXT://b", "PLAINTEXT=0.0.0.0:9092>b:0"),
            // Kafka's own server.properties
            (
                "PLAINTEXT://:9092,CONTROLLER://:9093",
                "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
                "PLAINTEXT=:9092>localhost:9092",
            ),
        ];
        for (listeners, advertised, expect) in cases {
            assert_eq!(parsed(listeners, advertised, MAP).as_deref(), Ok(expect), "{listeners}");
        }
        let two =
            parsed("IN://10.0.0.1:1, OUT://[::]:2", "OUT://[2001:db8::1]:3", "IN:PLAINTEXT,OUT:PLAINTEXT");
        assert_eq!(two.as_deref(), Ok("IN=10.0.0.1:1 OUT=[::]:2>[2001:db8::1]:3"));
    }

    #[test]
    fn invalid_listener_configurations_are_rejected() {
        let cases = [
            ("", "", "needs a listener for clients"),
            ("foo", "", "'foo' is not NAME://HOST:PORT"),
            ("PLAINTEXT://::1:9092", "", "needs brackets: [::1]:9092"),
            ("PLAINTEXT://[::z]:9092", "", "is no IPv6 address"),
            ("PLAINTEXT://a:70000", "", "is no port"),
            ("PLAINTEXT://:1,CONTROLLER://a", "", "'a' is not HOST:PORT"),
            ("PLAINTEXT://:1,PLAINTEXT://:2", "", "two listeners PLAINTEXT"),
            ("PLAINTEXT://:1,SSL://:1", "", "the same address :1"),
            ("PLAINTEXT://:1", "OTHER://h:1", "no listener OTHER to advertise; listeners has PLAINTEXT"),
            ("EXTERNAL://:1", "", "no protocol for listener EXTERNAL"),
            ("PLAINTEXT://:1,peer://:2", "", "the name PEER is for other nodes"),
        ];
        for (listeners, advertised, message) in cases {
            let error = parsed(listeners, advertised, MAP).expect_err(listeners);
            assert!(error.contains(message), "{listeners}: {error}");
        }
    }
}
