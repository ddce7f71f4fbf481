//! Derives listeners and security settings from environment variables, as the startup scripts of Kafka's
//! container images do. Explicitly configured settings are kept.

use super::listeners::endpoints;
use super::node_door::{broker_listeners, controller_listener};
use super::text::{self, Legacy};
use super::{Loader, Origin, effective_text};
use highwater_core::config::{BROKER, ConfigMap, list};
use highwater_core::security::scram::Hash;
use highwater_core::security::{first_users, jaas};
use highwater_host::CLIENT_PORT;
use std::path::Path;

const ADVERTISED_VARIABLE: &str = "KAFKA_ADVERTISED_LISTENERS";

/// The directory in which Apache's and Confluent's images expect key stores, trust stores and password files.
const SECRETS: &str = "/etc/kafka/secrets";
const STORE_FILES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
const PASSWORD_FILES: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];
const FILE_BYTES_MAX: usize = 1 << 20;

/// The directories in which Bitnami's image looks for key stores and trust stores. Users mount the first one.
const BITNAMI_CERTIFICATES: [&str; 2] = ["/bitnami/kafka/config/certs", "/opt/bitnami/kafka/config/certs"];
const CLIENT_USERS: &str = "KAFKA_CLIENT_USERS";
const CLIENT_PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
const CERTIFICATE_PASSWORD: &str = "KAFKA_CERTIFICATE_PASSWORD";
const CLIENT_AUTH: &str = "KAFKA_TLS_CLIENT_AUTH";
const TRUSTSTORE_FILE: &str = "KAFKA_TLS_TRUSTSTORE_FILE";
/// The user variable, password variable and default user name of Bitnami's inter-broker account. Bitnami's
/// default passwords are public, so Highwater has no default password.
const BROKER_ACCOUNT: [&str; 3] = ["KAFKA_INTER_BROKER_USER", "KAFKA_INTER_BROKER_PASSWORD", "user"];
const CONTROLLER_ACCOUNT: [&str; 3] =
    ["KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD", "controller_user"];

/// Whether `variable` is one of the container images' security variables, from which this module derives
/// settings.
pub(super) fn is_security_variable(variable: &str) -> bool {
    STORE_FILES.iter().chain(&PASSWORD_FILES).any(|(known, _)| *known == variable)
        || [CLIENT_USERS, CLIENT_PASSWORDS, CERTIFICATE_PASSWORD, "KAFKA_CLIENT_LISTENER_NAME"]
            .contains(&variable)
        || BROKER_ACCOUNT[..2].contains(&variable)
        || CONTROLLER_ACCOUNT[..2].contains(&variable)
        || [CLIENT_AUTH, TRUSTSTORE_FILE, "KAFKA_TLS_TYPE"].contains(&variable)
        || listener_with_client_auth(variable).is_some()
}

/// Extracts the listener name from `KAFKA_TLS_<LISTENER>_CLIENT_AUTH`.
fn listener_with_client_auth(variable: &str) -> Option<&str> {
    variable.strip_prefix("KAFKA_TLS_")?.strip_suffix("_CLIENT_AUTH")
}

/// A user name and its password.
type Account = (String, String);

impl Loader {
    /// Derives settings from the container images' variables. All other settings must already have been
    /// collected.
    pub(super) fn follow_images(&mut self) {
        self.derive_listeners();
        let variables = std::mem::take(&mut self.image_variables);
        self.read_secrets(&variables, Path::new(SECRETS));
        let is_bitnami = |(_, origin): &(String, Origin)| matches!(origin, Origin::Environment(variable) if variable.starts_with("KAFKA_CFG_"));
        if self.settings.values().any(is_bitnami) || !variables.is_empty() {
            self.find_certificates(&variables, &BITNAMI_CERTIFICATES.map(Path::new));
        }
        let names_sasl = |setting| {
            self.settings.get(setting).is_some_and(|(value, _)| value.to_ascii_uppercase().contains("SASL"))
        };
        if names_sasl("listeners") || names_sasl("listener.security.protocol.map") {
            self.make_users(&variables);
        } else if variables.contains_key(CLIENT_USERS) {
            self.warnings.push(format!("${CLIENT_USERS} has no effect, because no listener has SASL"));
        }
    }

    /// Derives `listeners` from `KAFKA_ADVERTISED_LISTENERS` as Apache's and Confluent's images do: without
    /// `KAFKA_LISTENERS`, they listen at each advertised port on all interfaces.
    fn derive_listeners(&mut self) {
        let origin = Origin::Environment(ADVERTISED_VARIABLE.to_owned());
        let Some((text, its_origin)) = self.settings.get("advertised.listeners") else { return };
        if *its_origin != origin {
            return;
        }
        // A parse error is reported later, with the other listener errors.
        let Ok(advertised) = endpoints("advertised.listeners", text, |_| Some(CLIENT_PORT)) else { return };
        if advertised.is_empty() {
            return;
        }
        let mut listeners =
            Vec::from_iter(advertised.iter().map(|(name, at)| format!("{name}://0.0.0.0:{}", at.port)));
        match self.settings.get("listeners") {
            None => {}
            // Highwater's own image sets `listeners` in a file. That value is overridden only if it lacks an
            // advertised listener.
            Some((written, Origin::File(..))) => {
                let name_of =
                    |endpoint: &str| endpoint.split("://").next().unwrap_or_default().to_ascii_uppercase();
                if advertised.iter().all(|(name, _)| list(written).any(|endpoint| name_of(endpoint) == *name))
                {
                    return;
                }
                let controllers = effective_text(&self.settings, "controller.listener.names");
                for endpoint in list(written) {
                    let name = name_of(endpoint);
                    let is_of_controller = list(controllers).any(|other| other.eq_ignore_ascii_case(&name));
                    if is_of_controller && advertised.iter().all(|(other, _)| *other != name) {
                        listeners.push(endpoint.to_owned());
                    }
                }
            }
            Some(_) => return,
        }
        let listeners = listeners.join(",");
        self.warnings.push(format!("{origin}: as in Kafka's images, the broker listens at {listeners}; $KAFKA_LISTENERS names other addresses"));
        self.settings.insert("listeners".to_owned(), (listeners, origin));
    }

    fn set_unless_written(&mut self, name: &str, value: String, variable: &str) {
        if !self.settings.contains_key(name) {
            self.settings.insert(name.to_owned(), (value, Origin::Environment(variable.to_owned())));
        }
    }

    fn read_secrets(&mut self, variables: &ConfigMap, secrets: &Path) {
        for (variable, setting) in STORE_FILES {
            if let Some(name) = variables.get(variable) {
                self.set_unless_written(setting, secrets.join(name).display().to_string(), variable);
            }
        }
        for (variable, setting) in PASSWORD_FILES {
            let Some(path) = variables.get(variable).map(|name| secrets.join(name)) else { continue };
            match text::read_file(&path, FILE_BYTES_MAX, Legacy::Latin1) {
                Ok(text) => self.set_unless_written(setting, text.trim().to_owned(), variable),
                // The images ignore the variable if no listener uses TLS. If one does, opening its store
                // reports the error.
                Err(why) => self.warnings.push(format!("${variable}: {}: {why}", path.display())),
            }
        }
    }

    fn find_certificates(&mut self, variables: &ConfigMap, directories: &[&Path]) {
        const FOUND: &str = "KAFKA_TLS_TYPE";
        let find = |name: &str| directories.iter().map(|dir| dir.join(name)).find(|path| path.is_file());
        let is_pem = variables.get(FOUND).is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
        let ending = if is_pem { "pem" } else { "jks" };
        let store = find(&format!("kafka.keystore.{ending}"));
        if let Some(store) = &store {
            self.set_unless_written("ssl.keystore.location", store.display().to_string(), FOUND);
        }
        if is_pem && let Some(path) = find("kafka.keystore.key") {
            match text::read_file(&path, FILE_BYTES_MAX, Legacy::Latin1) {
                Ok(key) => self.set_unless_written("ssl.keystore.key", key, FOUND),
                Err(why) => self.errors.push(format!("{}: {why}", path.display())),
            }
        }
        if let Some(path) = variables.get(TRUSTSTORE_FILE) {
            self.set_unless_written("ssl.truststore.location", path.clone(), TRUSTSTORE_FILE);
        } else if let Some(path) = find(&format!("kafka.truststore.{ending}")) {
            self.set_unless_written("ssl.truststore.location", path.display().to_string(), FOUND);
        }
        if let Some(password) = variables.get(CERTIFICATE_PASSWORD) {
            for (_, setting) in PASSWORD_FILES {
                self.set_unless_written(setting, password.clone(), CERTIFICATE_PASSWORD);
            }
        }
        // Bitnami's image requires client certificates unless it is configured otherwise.
        let by_default = store.is_some().then(|| "required".to_owned());
        if let Some(demand) = variables.get(CLIENT_AUTH).cloned().or(by_default) {
            self.set_unless_written("ssl.client.auth", demand, CLIENT_AUTH);
        }
        for (variable, demand) in variables {
            if let Some(listener) = listener_with_client_auth(variable) {
                let setting = format!("listener.name.{}.ssl.client.auth", listener.to_ascii_lowercase());
                self.set_unless_written(&setting, demand.clone(), variable);
            }
        }
    }

    fn client_accounts(&mut self, variables: &ConfigMap) -> Vec<Account> {
        let split = |text: &str| Vec::from_iter(text.split([',', ';']).map(|word| word.trim().to_owned()));
        let (users, passwords) = match (variables.get(CLIENT_USERS), variables.get(CLIENT_PASSWORDS)) {
            (None, None) => return Vec::new(),
            (users, passwords) => (
                split(users.map_or("user", String::as_str)),
                passwords.map(|text| split(text)).unwrap_or_default(),
            ),
        };
        if users.len() != passwords.len() {
            self.errors.push(format!(
                "${CLIENT_USERS} and ${CLIENT_PASSWORDS} need the same number of entries, but have {} and {}",
                users.len(),
                passwords.len()
            ));
            return Vec::new();
        }
        users.into_iter().zip(passwords).collect()
    }

    /// Derives the SASL settings from Bitnami's account variables: the client accounts for both PLAIN and
    /// SCRAM, and the accounts of brokers and controllers.
    fn make_users(&mut self, variables: &ConfigMap) {
        let account = |[user, password, default]: [&str; 3]| {
            let name = variables.get(user).map_or(default, String::as_str);
            Some((name.to_owned(), variables.get(password)?.clone()))
        };
        let (of_brokers, of_controllers) = (account(BROKER_ACCOUNT), account(CONTROLLER_ACCOUNT));
        let mut users = self.client_accounts(variables);
        let variable = if users.is_empty() { BROKER_ACCOUNT[1] } else { CLIENT_PASSWORDS };
        // The client and inter-broker accounts are both called `user` by default. In that case the client's
        // password applies at the client listeners.
        users.extend(of_brokers.clone().filter(|(name, _)| users.iter().all(|(other, _)| other != name)));
        if users.is_empty() && of_controllers.is_none() {
            return;
        }
        let known = ConfigMap::from_iter(
            self.settings.iter().map(|(name, (value, _))| (name.clone(), value.clone())),
        );
        let has_own_jaas =
            known.contains_key(super::security::JAAS_FILE) || known.contains_key("sasl.jaas.config");
        let of_listener =
            |name: &str| format!("listener.name.{}.sasl.jaas.config", name.to_ascii_lowercase());
        debug_assert!(BROKER.definition(&of_listener("ANY")).is_some());
        if !has_own_jaas {
            if let Some(listener) = controller_listener(&known).filter(|_| of_controllers.is_some()) {
                let entry = jaas_entry(of_controllers.as_ref(), of_controllers.as_slice());
                self.set_unless_written(&of_listener(listener.name), entry, CONTROLLER_ACCOUNT[1]);
            }
            if let Some(listener) = broker_listeners(&known).first().filter(|_| of_brokers.is_some()) {
                let entry = jaas_entry(of_brokers.as_ref(), &users);
                self.set_unless_written(&of_listener(listener.name), entry, BROKER_ACCOUNT[1]);
            }
            self.set_unless_written("sasl.jaas.config", jaas_entry(None, &users), variable);
        }
        if users.is_empty() {
            return;
        }
        self.set_unless_written(
            "sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(),
            variable,
        );
        let entries = users
            .iter()
            .flat_map(|(name, password)| Hash::ALL.map(|hash| first_users::entry(hash, name, password)));
        self.set_unless_written(first_users::SETTING, Vec::from_iter(entries).join(";"), variable);
    }
}

/// Builds a JAAS entry with the node's own account and the users of the PLAIN mechanism.
fn jaas_entry(own: Option<&Account>, users: &[Account]) -> String {
    let mut entry = "org.apache.kafka.common.security.plain.PlainLoginModule required".to_owned();
    if let Some((name, password)) = own {
        entry += &format!(" username={} password={}", jaas::quote(name), jaas::quote(password));
    }
    for (name, password) in users {
        entry += &format!(" {}={}", jaas::quote(&format!("user_{name}")), jaas::quote(password));
    }
    entry + ";"
}

#[cfg(test)]
mod tests {
    use super::super::Demand;
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> ConfigMap {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn stores_and_their_passwords_are_found_where_the_images_have_them() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in
            [("creds", "sesame\r\n"), ("kafka.keystore.pem", "chain"), ("kafka.keystore.key", "key")]
        {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let path = |name| dir.path().join(name).display().to_string();
        let value = |loader: &Loader, name: &str| loader.settings.get(name).map(|(value, _)| value.clone());

        let mut apache = Loader::new();
        let named = [("KAFKA_SSL_KEYSTORE_FILENAME", "a.jks"), ("KAFKA_SSL_KEY_CREDENTIALS", "creds")];
        apache.read_secrets(&variables(&named), dir.path());
        assert_eq!(value(&apache, "ssl.keystore.location"), Some(path("a.jks")));
        assert_eq!(value(&apache, "ssl.key.password").as_deref(), Some("sesame"));

        let mut bitnami = Loader::new();
        let named = [("KAFKA_TLS_TYPE", "PEM"), ("KAFKA_TLS_OUTSIDE_CLIENT_AUTH", "none")];
        bitnami.find_certificates(&variables(&named), &[dir.path()]);
        assert_eq!(value(&bitnami, "ssl.keystore.location"), Some(path("kafka.keystore.pem")));
        assert_eq!(value(&bitnami, "ssl.keystore.key").as_deref(), Some("key"));
        assert_eq!(value(&bitnami, "ssl.client.auth").as_deref(), Some("required"));
        assert_eq!(value(&bitnami, "listener.name.outside.ssl.client.auth").as_deref(), Some("none"));
    }

    #[test]
    fn bitnamis_accounts_become_users_and_the_login_of_the_nodes() {
        let mut all = variables(&[
            ("KAFKA_CFG_LISTENERS", "CLIENT://:1,CONTROLLER://:2"),
            ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
            ("KAFKA_CLIENT_USERS", "ada,bob"),
            ("KAFKA_CLIENT_PASSWORDS", "a,b\"]"),
            ("KAFKA_CONTROLLER_PASSWORD", "c"),
        ]);
        let config = Loader::new().environment(all.clone(), &[]).finish().unwrap();
        assert_eq!(config.warnings, Vec::<String>::new());
        let nodes = config.doors.nodes;
        assert_eq!(
            (nodes.login, nodes.account.unwrap().user.as_str()),
            (Demand::Required, "controller_user")
        );
        assert_eq!(jaas::options(&config.fixed["sasl.jaas.config"]).unwrap()["user_bob"], "b\"]");
        assert_eq!(first_users::parse(&config.fixed[first_users::SETTING], "").unwrap().len(), 4);

        all.remove("KAFKA_CLIENT_PASSWORDS");
        let error = Loader::new().environment(all, &[]).finish().unwrap_err().to_string();
        assert!(error.contains("have 2 and 0"), "{error}");
    }

    #[test]
    fn listeners_follow_the_advertised_ones_unless_somebody_has_named_them() {
        let listeners = |file: &str, more: &[(&str, &str)]| {
            let mut all = variables(&[
                (ADVERTISED_VARIABLE, "IN://broker:29092,OUT://[::1]:9092"),
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "IN:PLAINTEXT,OUT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ]);
            all.extend(variables(more));
            let loader = Loader::new().properties(file, Path::new("f")).unwrap();
            loader.environment(all, &[]).finish().map(|config| config.fixed["listeners"].clone())
        };
        let derived = "IN://0.0.0.0:29092,OUT://0.0.0.0:9092";
        assert_eq!(listeners("", &[]).unwrap(), derived);
        assert_eq!(listeners("listeners=PLAINTEXT://0.0.0.0:9092", &[]).unwrap(), derived, "our image");
        let of_kafka = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER";
        assert_eq!(listeners(of_kafka, &[]).unwrap(), format!("{derived},CONTROLLER://:9093"));
        assert_eq!(listeners("listeners=IN://:1,OUT://:2", &[]).unwrap(), "IN://:1,OUT://:2");
        assert!(listeners("", &[("KAFKA_LISTENERS", "IN://:1")]).is_err());
    }
}
