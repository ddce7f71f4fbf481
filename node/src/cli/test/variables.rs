//! The variables in which the command and its services find the cluster.

use highwater_test::Cluster;
use std::fmt;
use std::process::Command;

/// The bootstrap variables of Highwater, Quarkus and Micronaut, Spring Boot, and many Node.js and Go services.
const USUAL: [&str; 4] =
    ["HIGHWATER_BOOTSTRAP", "KAFKA_BOOTSTRAP_SERVERS", "SPRING_KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS"];
/// The schema registry's variables: the conventional one, and Spring Boot's.
const SCHEMA_REGISTRY: [&str; 2] = ["SCHEMA_REGISTRY_URL", "SPRING_KAFKA_PROPERTIES_SCHEMA_REGISTRY_URL"];
/// Records over HTTP. A broker would take a name with `KAFKA_` or `HIGHWATER_` for one of its settings.
const REST_PROXY: &str = "REST_PROXY_URL";
const BOOTSTRAP: &str = "{bootstrap}";
const HOST: &str = "{host}";
const PORT: &str = "{port}";

/// One `--env`.
#[derive(Clone, Debug)]
pub(super) struct Variable {
    name: String,
    template: String,
}

impl Variable {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (name, template) = text.split_once('=').unwrap_or((text, BOOTSTRAP));
        let name = name.trim();
        if name.is_empty()
            || name.contains(|char: char| char.is_whitespace() || char == '$')
            || text.contains('\0')
        {
            return Err("write the name of a variable, such as BROKERS or BROKER_URL=kafka://{host}:{port}"
                .to_owned());
        }
        // Other braces stay as they are, since a value may be JSON.
        let in_braces = template.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        let words = in_braces
            .filter(|word| !word.is_empty() && word.chars().all(|it| it.is_ascii_alphabetic() || it == '_'));
        if let Some(unknown) =
            words.map(|word| format!("{{{word}}}")).find(|it| ![BOOTSTRAP, HOST, PORT].contains(&&**it))
        {
            return Err(format!("{unknown} is unknown: a template may have {BOOTSTRAP}, {HOST} and {PORT}"));
        }
        Ok(Self { name: name.to_owned(), template: template.to_owned() })
    }

    /// Host and port are those of the first node.
    fn value(&self, bootstrap: &str) -> String {
        let first = bootstrap.split(',').next().unwrap_or(bootstrap);
        let (host, port) = first.rsplit_once(':').expect("our addresses have a port");
        self.template.replace(BOOTSTRAP, bootstrap).replace(HOST, host).replace(PORT, port)
    }
}

impl fmt::Display for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.template == BOOTSTRAP {
            f.write_str(&self.name)
        } else {
            write!(f, "{}={}", self.name, self.template)
        }
    }
}

/// The variables that name the cluster's HTTP ports. Services find them at the same addresses as the command.
pub(super) fn of_http_ports(cluster: &Cluster) -> impl Iterator<Item = (String, String)> {
    let of_registry = SCHEMA_REGISTRY.map(|name| (name, cluster.schema_registry()));
    let all = of_registry.into_iter().chain([(REST_PROXY, cluster.rest_proxy())]);
    all.map(|(name, url)| (name.to_owned(), url.to_owned()))
}

/// Sets the usual variables and the chosen ones. A later one wins.
pub(super) fn set(command: &mut Command, chosen: &[Variable], bootstrap: &str) {
    command.envs(USUAL.map(|name| (name, bootstrap)));
    command.envs(chosen.iter().map(|variable| (&variable.name, variable.value(bootstrap))));
}
