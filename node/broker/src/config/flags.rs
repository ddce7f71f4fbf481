//! Applies `--listen` and `--advertise`. Each flag takes one address, whereas files and variables hold a list
//! of named addresses.
//!
//! | already configured | effect of `--listen HOST:PORT` |
//! | --- | --- |
//! | one client listener | the listener moves to that address and keeps its name |
//! | several client listeners | the one with the same port moves, else PLAINTEXT, else the first; the others are not opened |
//! | only an advertised address | it is still advertised, because it is usually a container's external address |
//! | an advertised address with `listeners`, in the same file or both in variables | it belongs to that listener's address, and is dropped with it |
//!
//! Controller listeners are unchanged. Each configured address that is dropped causes a warning with the
//! reason.

use super::{ConfigLoader, effective_text};
use highwater_core::config::split_list;
use highwater_core::security::SecurityProtocol;
use highwater_input::{CLIENT_PORT, HostPort};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
/// The listener name that applies when the configuration names none. Also the name of the plaintext security
/// protocol.
const DEFAULT_LISTENER: &str = "PLAINTEXT";

/// One `NAME://HOST:PORT` entry of `listeners` or `advertised.listeners`, as configured.
#[derive(Clone, Debug)]
struct ConfiguredEndpoint {
    text: String,
    /// The listener name, in upper case.
    name: String,
    /// The parsed address. `None` if it is invalid; validation reports that later.
    host_port: Option<HostPort>,
}

impl ConfiguredEndpoint {
    fn new(text: &str) -> Self {
        let (name, host_port) = text.split_once("://").unwrap_or(("", text));
        let host_port = HostPort::parse(host_port, Some(CLIENT_PORT)).ok();
        Self { text: text.to_owned(), name: name.to_ascii_uppercase(), host_port }
    }
}

impl ConfigLoader {
    /// Applies `--listen HOST:PORT`, optionally prefixed with a listener name. The address replaces all
    /// configured client listeners.
    #[must_use]
    pub fn listen(mut self, address: &str) -> Self {
        let (previous, controllers) = self.endpoints(LISTENERS);
        let (advertised, _) = self.endpoints(ADVERTISED);
        let specification = match address.contains("://") {
            true => address.to_owned(),
            false => format!("{}://{address}", self.listener_name_for(address, &previous, &advertised)),
        };
        let listeners: Vec<ConfiguredEndpoint> =
            split_list(&specification).map(ConfiguredEndpoint::new).collect();
        let listener = |name: &str| listeners.iter().find(|listener| listener.name == name);
        if let Some((_, origin)) = self.settings.get(LISTENERS) {
            for closed in previous.iter().filter(|previous| listener(&previous.name).is_none()) {
                self.warnings.push(format!(
                    "{origin}: {} is not opened, because clients connect at --listen alone; --set listeners=... names \
                     several places",
                    closed.text
                ));
            }
        }
        for advertised_endpoint in &advertised {
            let reason = match listener(&advertised_endpoint.name) {
                None => Some(format!("--listen leaves no listener {}", advertised_endpoint.name)),
                Some(listener) => self.listener_configured_with(&advertised_endpoint.name, &previous).and_then(|previous| {
                    let is_unchanged = previous.host_port.is_some() && previous.host_port == listener.host_port;
                    (!is_unchanged).then(|| {
                        format!(
                            "it belongs to {}, and --listen names another place; --advertise says where clients connect",
                            previous.text
                        )
                    })
                }),
            };
            if let Some(reason) = reason {
                self.drop_advertised(advertised_endpoint, &reason);
            }
        }
        let all = listeners.iter().chain(&controllers).map(|endpoint| endpoint.text.as_str());
        let all = all.collect::<Vec<_>>().join(",");
        self.flag("--listen", LISTENERS, &all)
    }

    /// Applies `--advertise HOST:PORT`, optionally prefixed with a listener name, which sets the address
    /// advertised to that listener's clients. Without a prefix it applies to the only client listener, or else
    /// to PLAINTEXT; if there are several and none is PLAINTEXT, it records an error.
    #[must_use]
    pub fn advertise(mut self, address: &str) -> Self {
        let (clients, _) = self.endpoints(LISTENERS);
        let is_known = |name: &str| clients.iter().any(|listener| listener.name == name);
        let (name, host_port) = match (address.split_once("://"), clients.as_slice()) {
            (Some((name, host_port)), _) if is_known(&name.to_ascii_uppercase()) => {
                (name.to_ascii_uppercase(), host_port)
            }
            // The prefix, such as `http://` or `PLAINTEXT://`, names no listener, but there is only one.
            (Some((_, host_port)), [only]) => (only.name.clone(), host_port),
            // No listener is configured, so the default listener applies.
            (Some((_, host_port)), []) => (DEFAULT_LISTENER.to_owned(), host_port),
            (Some((name, host_port)), _) => (name.to_ascii_uppercase(), host_port),
            (None, [only]) => (only.name.clone(), address),
            (None, [first, ..]) if !is_known(DEFAULT_LISTENER) => {
                let names = clients.iter().map(|listener| listener.name.as_str()).collect::<Vec<_>>();
                self.errors.push(format!(
                    "--advertise {address}: which of the listeners {} has this address? --advertise {}://{address} says so",
                    names.join(", "),
                    first.name
                ));
                return self;
            }
            (None, _) => (DEFAULT_LISTENER.to_owned(), address),
        };
        self.dropped_advertised.remove(&name);
        let (advertised, controllers) = self.endpoints(ADVERTISED);
        let others = advertised.into_iter().chain(controllers).filter(|other| other.name != name);
        let endpoints: Vec<_> =
            std::iter::once(format!("{name}://{host_port}")).chain(others.map(|other| other.text)).collect();
        self.flag("--advertise", ADVERTISED, &endpoints.join(","))
    }

    /// Returns the endpoints currently configured in `setting`, split into client endpoints and controller
    /// endpoints.
    fn endpoints(&self, setting: &str) -> (Vec<ConfiguredEndpoint>, Vec<ConfiguredEndpoint>) {
        let text = |name: &str| self.settings.get(name).map_or("", |(value, _)| value.as_str());
        let controllers = text("controller.listener.names");
        let is_client = |endpoint: &ConfiguredEndpoint| {
            !split_list(controllers).any(|name| name.eq_ignore_ascii_case(&endpoint.name))
        };
        split_list(text(setting)).map(ConfiguredEndpoint::new).partition(is_client)
    }

    /// Chooses the listener name for a `--listen` address that has none. Prefers a configured listener, and
    /// among those a plaintext one.
    fn listener_name_for(
        &self,
        address: &str,
        listeners: &[ConfiguredEndpoint],
        advertised: &[ConfiguredEndpoint],
    ) -> String {
        let configured = if listeners.is_empty() { advertised } else { listeners };
        let protocols = effective_text(&self.settings, "listener.security.protocol.map");
        let is_plain = |endpoint: &&ConfiguredEndpoint| {
            let pairs = split_list(protocols).filter_map(|pair| pair.split_once(':'));
            let mut matching = pairs.filter(|(name, _)| name.trim().eq_ignore_ascii_case(&endpoint.name));
            matching
                .next()
                .is_some_and(|(_, protocol)| protocol.trim().eq_ignore_ascii_case(DEFAULT_LISTENER))
        };
        let port = HostPort::parse(address, Some(CLIENT_PORT)).map(|host_port| host_port.port).ok();
        let has_port = |endpoint: &&ConfiguredEndpoint| {
            endpoint.host_port.as_ref().map(|host_port| host_port.port) == port
        };
        let plain: Vec<&ConfiguredEndpoint> = configured.iter().filter(is_plain).collect();
        let same_port = listeners.iter().filter(is_plain).find(has_port);
        let default_listener = || plain.iter().copied().find(|endpoint| endpoint.name == DEFAULT_LISTENER);
        // If all listeners are secured, the flag must not open an unsecured one.
        let secured = || {
            configured
                .iter()
                .filter(|endpoint| SecurityProtocol::of_listener(protocols, &endpoint.name).is_ok())
        };
        let chosen = same_port
            .or_else(default_listener)
            .or_else(|| plain.first().copied())
            .or_else(|| secured().find(has_port))
            .or_else(|| secured().next());
        chosen.map_or_else(|| DEFAULT_LISTENER.to_owned(), |endpoint| endpoint.name.clone())
    }

    /// Returns the entry of `listeners` called `name`, but only if the settings `listeners` and
    /// `advertised.listeners` come from the same source, such as one file. The advertised address then belongs
    /// to that entry, and must be dropped if `--listen` moves it.
    fn listener_configured_with<'a>(
        &self,
        name: &str,
        listeners: &'a [ConfiguredEndpoint],
    ) -> Option<&'a ConfiguredEndpoint> {
        let origin = |setting| self.settings.get(setting).map(|(_, origin)| origin);
        let is_same_source = origin(LISTENERS)?.is_same_source(origin(ADVERTISED)?);
        listeners.iter().find(|listener| listener.name == name).filter(|_| is_same_source)
    }

    /// Removes an endpoint from `advertised.listeners`, and records a warning with the reason.
    fn drop_advertised(&mut self, endpoint: &ConfiguredEndpoint, reason: &str) {
        let Some((value, origin)) = self.settings.get_mut(ADVERTISED) else { return };
        let warning = format!("{origin}: clients are not told {}, because {reason}", endpoint.text);
        let others: Vec<&str> = split_list(value).filter(|other| *other != endpoint.text).collect();
        let others = others.join(",");
        if others.is_empty() {
            self.settings.remove(ADVERTISED);
        } else {
            *value = others;
        }
        self.dropped_advertised.insert(endpoint.name.clone(), warning);
    }
}

#[cfg(test)]
mod tests {
    use super::super::NodeConfig;
    use super::*;
    use std::path::Path;

    fn file(text: &str) -> ConfigLoader {
        ConfigLoader::new().properties(text, Path::new("f")).expect("the syntax is valid")
    }

    fn with_environment(loader: ConfigLoader, variables: &[(&str, &str)]) -> ConfigLoader {
        loader.environment(variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())), &[])
    }

    /// Finishes the loader, and returns `NAME=BIND>ADVERTISED` for each listener, and the warnings.
    fn listeners_and_warnings(loader: ConfigLoader) -> (String, String) {
        let NodeConfig { listeners, warnings, .. } = loader.finish().expect("the configuration is valid");
        let listener = |l: &super::super::Listener| match &l.advertised {
            Some(host_port) => format!("{}={}>{host_port}", l.name, l.bind),
            None => format!("{}={}", l.name, l.bind),
        };
        (listeners.iter().map(listener).collect::<Vec<_>>().join(" "), warnings.join("\n"))
    }

    const TWO_LISTENERS: &str = "listeners=IN://:9092,OUT://:9094\nadvertised.listeners=IN://a:9092,OUT://b:443\n\
                       listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT,TLS:SSL";

    #[test]
    fn advertised_address_from_environment_applies_to_listen_flag() {
        for variables in [
            &[("HIGHWATER_ADVERTISED_LISTENERS", "PLAINTEXT://b:9092")][..],
            &[("KAFKA_ADVERTISED_LISTENERS", "plaintext://b:9092")],
        ] {
            let (listeners, warnings) = listeners_and_warnings(
                with_environment(ConfigLoader::new(), variables).listen("0.0.0.0:9192"),
            );
            assert_eq!((listeners.as_str(), warnings.as_str()), ("PLAINTEXT=0.0.0.0:9192>b:9092", ""));
        }
        let (listeners, warnings) = listeners_and_warnings(
            with_environment(
                file("listeners=PLAINTEXT://:1"),
                &[("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://b:2")],
            )
            .listen(":3"),
        );
        assert_eq!((listeners.as_str(), warnings.as_str()), ("PLAINTEXT=:3>b:2", ""));
        let map = ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "OUT:PLAINTEXT");
        let out = ("KAFKA_ADVERTISED_LISTENERS", "OUT://b:2");
        assert_eq!(
            listeners_and_warnings(with_environment(ConfigLoader::new(), &[out, map]).listen(":3")).0,
            "OUT=:3>b:2"
        );
        let (listeners, warnings) =
            listeners_and_warnings(with_environment(ConfigLoader::new(), &[out]).listen(":3"));
        assert_eq!(listeners, "PLAINTEXT=:3", "OUT has no security protocol");
        assert!(
            warnings.contains("$KAFKA_ADVERTISED_LISTENERS: clients are not told OUT://b:2"),
            "{warnings}"
        );
    }

    #[test]
    fn advertised_address_of_a_moved_listener_is_dropped() {
        let both = "listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://b:9092";
        let (listeners, warnings) = listeners_and_warnings(file(both).listen("127.0.0.1:9192"));
        assert_eq!(listeners, "PLAINTEXT=127.0.0.1:9192");
        let expected =
            "f:2: clients are not told PLAINTEXT://b:9092, because it belongs to PLAINTEXT://:9092";
        assert!(warnings.starts_with(expected) && warnings.contains("--advertise"), "{warnings}");
        let same = listeners_and_warnings(file(both).listen(":9092"));
        assert_eq!(same, ("PLAINTEXT=:9092>b:9092".to_owned(), String::new()));
        let overridden = listeners_and_warnings(file(both).listen(":9192").advertise("c:1"));
        assert_eq!(
            overridden,
            ("PLAINTEXT=:9192>c:1".to_owned(), String::new()),
            "--advertise removes the warning"
        );
    }

    #[test]
    fn listen_flag_keeps_one_listener_and_warns_about_the_others() {
        let (listeners, warnings) = listeners_and_warnings(file(TWO_LISTENERS).listen(":9094"));
        assert_eq!(listeners, "OUT=:9094>b:443");
        assert!(warnings.contains("f:1: IN://:9092 is not opened"), "{warnings}");
        assert!(
            warnings.contains("not told IN://a:9092, because --listen leaves no listener IN"),
            "{warnings}"
        );
        assert_eq!(listeners_and_warnings(file(TWO_LISTENERS).listen(":7")).0, "IN=:7");
        assert_eq!(
            listeners_and_warnings(file(TWO_LISTENERS).listen("OUT://:7,IN://:9092")).0,
            "OUT=:7 IN=:9092>a:9092"
        );
    }

    #[test]
    fn advertise_flag_applies_to_the_named_listener() {
        assert_eq!(
            listeners_and_warnings(file(TWO_LISTENERS).advertise("OUT://c:1")).0,
            "IN=:9092>a:9092 OUT=:9094>c:1"
        );
        assert_eq!(
            listeners_and_warnings(ConfigLoader::new().advertise("http://c:1")).0,
            "PLAINTEXT=127.0.0.1:9092>c:1"
        );
        let error =
            file(TWO_LISTENERS).advertise("c:1").finish().expect_err("the listener is ambiguous").to_string();
        assert!(error.contains("--advertise IN://c:1 says so"), "{error}");
    }

    #[test]
    fn flag_overridden_by_another_flag_causes_a_warning() {
        let (listeners, warnings) =
            listeners_and_warnings(ConfigLoader::new().listen(":1").set_argument("listeners=PLAINTEXT://:2"));
        assert_eq!(listeners, "PLAINTEXT=:2");
        assert_eq!(warnings, "--set: listeners is set again, so --listen has no effect");
    }
}
