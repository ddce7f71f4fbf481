//! Applies `--listen` and `--advertise`. Each flag takes one address, whereas files and variables hold a list
//! of named addresses.
//!
//! | already configured | effect of `--listen HOST:PORT` |
//! | --- | --- |
//! | one client listener | the listener moves to that address and keeps its name |
//! | several client listeners | the one with the same port moves, else PLAINTEXT, else the first; the others are not opened |
//! | only an advertised address | it is still advertised, because whoever starts a container knows its external address |
//! | an advertised address with `listeners`, in the same file or both in variables | it belongs to that listener's address, and is dropped with it |
//!
//! Controller listeners are unchanged. Each configured address that is dropped causes a warning with the
//! reason.

use super::{Loader, effective_text};
use highwater_core::config::list;
use highwater_core::security::SecurityProtocol;
use highwater_host::{CLIENT_PORT, HostPort};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
/// The listener name that applies when the configuration names none.
const USUAL: &str = "PLAINTEXT";

/// One `NAME://HOST:PORT` entry of `listeners` or `advertised.listeners`, as configured.
#[derive(Clone, Debug)]
struct Endpoint {
    text: String,
    /// The listener name, in upper case.
    name: String,
    /// The parsed address. `None` if it is invalid; validation reports that later.
    at: Option<HostPort>,
}

impl Endpoint {
    fn new(text: &str) -> Self {
        let (name, at) = text.split_once("://").unwrap_or(("", text));
        let at = HostPort::parse(at, Some(CLIENT_PORT)).ok();
        Self { text: text.to_owned(), name: name.to_ascii_uppercase(), at }
    }
}

impl Loader {
    /// Applies `--listen HOST:PORT`, optionally prefixed with a listener name. The address replaces all
    /// configured client listeners.
    #[must_use]
    pub fn listen(mut self, address: &str) -> Self {
        let (before, controllers) = self.endpoints(LISTENERS);
        let (advertised, _) = self.endpoints(ADVERTISED);
        let now = match address.contains("://") {
            true => address.to_owned(),
            false => format!("{}://{address}", self.name_of(address, &before, &advertised)),
        };
        let listeners: Vec<Endpoint> = list(&now).map(Endpoint::new).collect();
        let listener = |name: &str| listeners.iter().find(|listener| listener.name == name);
        if let Some((_, origin)) = self.settings.get(LISTENERS) {
            for closed in before.iter().filter(|before| listener(&before.name).is_none()) {
                self.warnings.push(format!(
                    "{origin}: {} is not opened, because clients connect at --listen alone; --set listeners=... names \
                     several places",
                    closed.text
                ));
            }
        }
        for told in &advertised {
            let why = match listener(&told.name) {
                None => Some(format!("--listen leaves no listener {}", told.name)),
                Some(listener) => self.written_for(&told.name, &before).and_then(|before| {
                    let is_there = before.at.is_some() && before.at == listener.at;
                    (!is_there).then(|| {
                        format!(
                            "it belongs to {}, and --listen names another place; --advertise says where clients connect",
                            before.text
                        )
                    })
                }),
            };
            if let Some(why) = why {
                self.untell(told, &why);
            }
        }
        let all = listeners.iter().chain(&controllers).map(|endpoint| endpoint.text.as_str());
        let all = all.collect::<Vec<_>>().join(",");
        self.flag("--listen", LISTENERS, &all)
    }

    /// Applies `--advertise HOST:PORT`, optionally prefixed with a listener name, which sets the address
    /// advertised to that listener's clients.
    #[must_use]
    pub fn advertise(mut self, address: &str) -> Self {
        let (clients, _) = self.endpoints(LISTENERS);
        let is_known = |name: &str| clients.iter().any(|listener| listener.name == name);
        let (name, at) = match (address.split_once("://"), clients.as_slice()) {
            (Some((name, at)), _) if is_known(&name.to_ascii_uppercase()) => (name.to_ascii_uppercase(), at),
            // The prefix, such as `http://` or `PLAINTEXT://`, names no listener, but there is only one.
            (Some((_, at)), [only]) => (only.name.clone(), at),
            // No listener is configured, so the default listener applies.
            (Some((_, at)), []) => (USUAL.to_owned(), at),
            (Some((name, at)), _) => (name.to_ascii_uppercase(), at),
            (None, [only]) => (only.name.clone(), address),
            (None, [first, ..]) if !is_known(USUAL) => {
                let names = clients.iter().map(|listener| listener.name.as_str()).collect::<Vec<_>>();
                self.errors.push(format!(
                    "--advertise {address}: which of the listeners {} has this address? --advertise {}://{address} says so",
                    names.join(", "),
                    first.name
                ));
                return self;
            }
            (None, _) => (USUAL.to_owned(), address),
        };
        self.untold.remove(&name);
        let (told, controllers) = self.endpoints(ADVERTISED);
        let others = told.into_iter().chain(controllers).filter(|other| other.name != name);
        let endpoints: Vec<_> =
            std::iter::once(format!("{name}://{at}")).chain(others.map(|other| other.text)).collect();
        self.flag("--advertise", ADVERTISED, &endpoints.join(","))
    }

    /// Returns the endpoints currently configured in `setting`, split into client endpoints and controller
    /// endpoints.
    fn endpoints(&self, setting: &str) -> (Vec<Endpoint>, Vec<Endpoint>) {
        let text = |name: &str| self.settings.get(name).map_or("", |(value, _)| value.as_str());
        let controllers = text("controller.listener.names");
        let is_client =
            |endpoint: &Endpoint| !list(controllers).any(|name| name.eq_ignore_ascii_case(&endpoint.name));
        list(text(setting)).map(Endpoint::new).partition(is_client)
    }

    /// Chooses the listener name for a `--listen` address that has none. Prefers a configured listener, and
    /// among those a plaintext one.
    fn name_of(&self, address: &str, listeners: &[Endpoint], advertised: &[Endpoint]) -> String {
        let written = if listeners.is_empty() { advertised } else { listeners };
        let protocols = effective_text(&self.settings, "listener.security.protocol.map");
        let is_plain = |endpoint: &&Endpoint| {
            let pairs = list(protocols).filter_map(|pair| pair.split_once(':'));
            let mut of_it = pairs.filter(|(name, _)| name.trim().eq_ignore_ascii_case(&endpoint.name));
            of_it.next().is_some_and(|(_, protocol)| protocol.trim().eq_ignore_ascii_case(USUAL))
        };
        let port = HostPort::parse(address, Some(CLIENT_PORT)).map(|at| at.port).ok();
        let has_port = |endpoint: &&Endpoint| endpoint.at.as_ref().map(|at| at.port) == port;
        let plain: Vec<&Endpoint> = written.iter().filter(is_plain).collect();
        let same_port = listeners.iter().filter(is_plain).find(has_port);
        let usual = || plain.iter().copied().find(|endpoint| endpoint.name == USUAL);
        // If all listeners are secured, the flag must not open an unsecured one.
        let protected = || {
            written.iter().filter(|endpoint| SecurityProtocol::of_listener(protocols, &endpoint.name).is_ok())
        };
        let meant = same_port
            .or_else(usual)
            .or_else(|| plain.first().copied())
            .or_else(|| protected().find(has_port))
            .or_else(|| protected().next());
        meant.map_or_else(|| USUAL.to_owned(), |endpoint| endpoint.name.clone())
    }

    /// Returns the listener called `name` if `listeners` and `advertised.listeners` come from the same source,
    /// so that the advertised address belongs to it.
    fn written_for<'a>(&self, name: &str, listeners: &'a [Endpoint]) -> Option<&'a Endpoint> {
        let origin = |setting| self.settings.get(setting).map(|(_, origin)| origin);
        let is_beside = origin(LISTENERS)?.is_beside(origin(ADVERTISED)?);
        listeners.iter().find(|listener| listener.name == name).filter(|_| is_beside)
    }

    /// Removes an endpoint from `advertised.listeners`, and records a warning with the reason.
    fn untell(&mut self, endpoint: &Endpoint, why: &str) {
        let Some((value, origin)) = self.settings.get_mut(ADVERTISED) else { return };
        let warning = format!("{origin}: clients are not told {}, because {why}", endpoint.text);
        let others: Vec<&str> = list(value).filter(|other| *other != endpoint.text).collect();
        let others = others.join(",");
        if others.is_empty() {
            self.settings.remove(ADVERTISED);
        } else {
            *value = others;
        }
        self.untold.insert(endpoint.name.clone(), warning);
    }
}

#[cfg(test)]
mod tests {
    use super::super::NodeConfig;
    use super::*;
    use std::path::Path;

    fn file(text: &str) -> Loader {
        Loader::new().properties(text, Path::new("f")).expect("the syntax is valid")
    }

    fn with(loader: Loader, variables: &[(&str, &str)]) -> Loader {
        loader.environment(variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())), &[])
    }

    /// Finishes the loader, and returns `NAME=BIND>ADVERTISED` for each listener, and the warnings.
    fn told(loader: Loader) -> (String, String) {
        let NodeConfig { listeners, warnings, .. } = loader.finish().expect("the configuration is valid");
        let listener = |l: &super::super::Listener| match &l.advertised {
            Some(at) => format!("{}={}>{at}", l.name, l.bind),
            None => format!("{}={}", l.name, l.bind),
        };
        (listeners.iter().map(listener).collect::<Vec<_>>().join(" "), warnings.join("\n"))
    }

    const TWO: &str = "listeners=IN://:9092,OUT://:9094\nadvertised.listeners=IN://a:9092,OUT://b:443\n\
                       listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT,TLS:SSL";

    #[test]
    fn an_address_from_outside_goes_with_a_listener_from_the_command_line() {
        for variables in [
            &[("HIGHWATER_ADVERTISED_LISTENERS", "PLAINTEXT://b:9092")][..],
            &[("KAFKA_ADVERTISED_LISTENERS", "plaintext://b:9092")],
        ] {
            let (listeners, warnings) = told(with(Loader::new(), variables).listen("0.0.0.0:9192"));
            assert_eq!((listeners.as_str(), warnings.as_str()), ("PLAINTEXT=0.0.0.0:9192>b:9092", ""));
        }
        let (listeners, warnings) = told(
            with(file("listeners=PLAINTEXT://:1"), &[("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://b:2")])
                .listen(":3"),
        );
        assert_eq!((listeners.as_str(), warnings.as_str()), ("PLAINTEXT=:3>b:2", ""));
        let map = ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "OUT:PLAINTEXT");
        let out = ("KAFKA_ADVERTISED_LISTENERS", "OUT://b:2");
        assert_eq!(told(with(Loader::new(), &[out, map]).listen(":3")).0, "OUT=:3>b:2");
        let (listeners, warnings) = told(with(Loader::new(), &[out]).listen(":3"));
        assert_eq!(listeners, "PLAINTEXT=:3", "OUT has no security protocol");
        assert!(
            warnings.contains("$KAFKA_ADVERTISED_LISTENERS: clients are not told OUT://b:2"),
            "{warnings}"
        );
    }

    #[test]
    fn an_address_that_was_written_for_another_place_is_not_told() {
        let both = "listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://b:9092";
        let (listeners, warnings) = told(file(both).listen("127.0.0.1:9192"));
        assert_eq!(listeners, "PLAINTEXT=127.0.0.1:9192");
        let why = "f:2: clients are not told PLAINTEXT://b:9092, because it belongs to PLAINTEXT://:9092";
        assert!(warnings.starts_with(why) && warnings.contains("--advertise"), "{warnings}");
        let same = told(file(both).listen(":9092"));
        assert_eq!(same, ("PLAINTEXT=:9092>b:9092".to_owned(), String::new()));
        let said = told(file(both).listen(":9192").advertise("c:1"));
        assert_eq!(said, ("PLAINTEXT=:9192>c:1".to_owned(), String::new()), "--advertise removes the warning");
    }

    #[test]
    fn one_of_several_listeners_stays_and_the_others_are_told() {
        let (listeners, warnings) = told(file(TWO).listen(":9094"));
        assert_eq!(listeners, "OUT=:9094>b:443");
        assert!(warnings.contains("f:1: IN://:9092 is not opened"), "{warnings}");
        assert!(
            warnings.contains("not told IN://a:9092, because --listen leaves no listener IN"),
            "{warnings}"
        );
        assert_eq!(told(file(TWO).listen(":7")).0, "IN=:7");
        assert_eq!(told(file(TWO).listen("OUT://:7,IN://:9092")).0, "OUT=:7 IN=:9092>a:9092");
    }

    #[test]
    fn an_address_is_for_the_listener_that_it_names() {
        assert_eq!(told(file(TWO).advertise("OUT://c:1")).0, "IN=:9092>a:9092 OUT=:9094>c:1");
        assert_eq!(told(Loader::new().advertise("http://c:1")).0, "PLAINTEXT=127.0.0.1:9092>c:1");
        let error = file(TWO).advertise("c:1").finish().expect_err("the listener is ambiguous").to_string();
        assert!(error.contains("--advertise IN://c:1 says so"), "{error}");
    }

    #[test]
    fn a_flag_that_another_flag_hides_is_told() {
        let (listeners, warnings) = told(Loader::new().listen(":1").set_argument("listeners=PLAINTEXT://:2"));
        assert_eq!(listeners, "PLAINTEXT=:2");
        assert_eq!(warnings, "--set: listeners is set again, so --listen has no effect");
    }
}
