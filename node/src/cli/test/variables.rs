//! The variables in which the command and its services find the cluster.

use highwater_operations::CliError;
use highwater_test::Cluster;
use std::fmt;
use std::process::Command;

/// The bootstrap variables of Highwater, Quarkus and Micronaut, Spring Boot, and many Node.js and Go services.
const BOOTSTRAP_VARIABLES: [&str; 4] =
    ["HIGHWATER_BOOTSTRAP", "KAFKA_BOOTSTRAP_SERVERS", "SPRING_KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS"];
/// The schema registry's variables: the conventional one, and Spring Boot's.
const SCHEMA_REGISTRY: [&str; 2] = ["SCHEMA_REGISTRY_URL", "SPRING_KAFKA_PROPERTIES_SCHEMA_REGISTRY_URL"];
/// The environment variable with the URL of the HTTP port for records.
/// A broker would mistake a name with `KAFKA_` or `HIGHWATER_` for one of its settings.
const REST_PROXY: &str = "REST_PROXY_URL";
/// The address for the test's own clients.
const FAULT_FREE: &str = "HIGHWATER_FAULT_FREE_BOOTSTRAP";
/// The file with the connection settings of the `highwater` commands.
pub(super) const COMMAND_CONFIG: &str = "HIGHWATER_COMMAND_CONFIG";
const BOOTSTRAP: &str = "{bootstrap}";
const FAULT_FREE_BOOTSTRAP: &str = "{fault_free_bootstrap}";
const HOST: &str = "{host}";
const PORT: &str = "{port}";

/// One `--env`.
#[derive(Clone, Debug)]
pub(super) struct Variable {
    name: String,
    template: String,
}

impl Variable {
    pub(super) fn parse(text: &str) -> Result<Self, CliError> {
        let (name, template) = text.split_once('=').unwrap_or((text, BOOTSTRAP));
        let name = name.trim();
        if name.is_empty()
            || name.contains(|char: char| char.is_whitespace() || char == '$')
            || text.contains('\0')
        {
            return Err(CliError::usage(
                "write the name of a variable, such as BROKERS or BROKER_URL=kafka://{host}:{port}",
            ));
        }
        // Other braces stay as they are, since a value may be JSON.
        let in_braces = template.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        let words = in_braces
            .filter(|word| !word.is_empty() && word.chars().all(|it| it.is_ascii_alphabetic() || it == '_'));
        if let Some(unknown) = words
            .map(|word| format!("{{{word}}}"))
            .find(|it| ![BOOTSTRAP, FAULT_FREE_BOOTSTRAP, HOST, PORT].contains(&&**it))
        {
            return Err(CliError::usage(format!(
                "{unknown} is unknown: use {BOOTSTRAP}, {HOST}, {PORT} or {FAULT_FREE_BOOTSTRAP}"
            )));
        }
        Ok(Self { name: name.to_owned(), template: template.to_owned() })
    }

    /// Host and port are those of the first node.
    fn value(&self, bootstrap: &str, fault_free: &str) -> String {
        let first = bootstrap.split(',').next().unwrap_or(bootstrap);
        let (host, port) = first.rsplit_once(':').expect("our addresses have a port");
        self.template
            .replace(BOOTSTRAP, bootstrap)
            .replace(FAULT_FREE_BOOTSTRAP, fault_free)
            .replace(HOST, host)
            .replace(PORT, port)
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

/// The variables that have the same value for the command and its services.
pub(super) fn shared(cluster: &Cluster) -> impl Iterator<Item = (String, String)> {
    let registry = SCHEMA_REGISTRY.map(|name| (name, cluster.schema_registry()));
    let all = registry.into_iter().chain([(REST_PROXY, cluster.rest_proxy())]);
    all.map(|(name, url)| (name.to_owned(), url.to_owned()))
        .chain([(FAULT_FREE.to_owned(), cluster.fault_free_bootstrap())])
}

/// Sets the variables of the test cluster. Removes an inherited [`COMMAND_CONFIG`], because that file holds the protocol
/// and the credentials of another cluster.
pub(super) fn set_shared(command: &mut Command, environment: &[(String, String)]) {
    command.env_remove(COMMAND_CONFIG).envs(environment.iter().cloned());
}

/// Sets the standard bootstrap variables and those of `--env`. Later ones override earlier ones.
pub(super) fn set(command: &mut Command, custom: &[Variable], bootstrap: &str, fault_free: &str) {
    command.envs(BOOTSTRAP_VARIABLES.map(|name| (name, bootstrap)));
    command.envs(custom.iter().map(|variable| (&variable.name, variable.value(bootstrap, fault_free))));
}
