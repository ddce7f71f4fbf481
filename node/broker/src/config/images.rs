//! Derives listeners and security settings from environment variables, as the startup scripts of Kafka's
//! container images do. Explicitly configured settings are kept.

use super::listeners::endpoints;
use super::peer_access::{broker_listeners, controller_listener};
use super::text;
use super::{ConfigLoader, SettingOrigin, effective_text};
use highwater_core::config::{BROKER, ConfigMap, split_list};
use highwater_core::security::scram::Hash;
use highwater_core::security::{first_users, jaas};
use highwater_input::CLIENT_PORT;
use std::path::Path;

const ADVERTISED_VARIABLE: &str = "KAFKA_ADVERTISED_LISTENERS";

/// The directory in which Apache's and Confluent's images expect key stores, trust stores and password files.
const SECRETS_DIR: &str = "/etc/kafka/secrets";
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
const BITNAMI_CERTIFICATE_DIRS: [&str; 2] =
    ["/bitnami/kafka/config/certs", "/opt/bitnami/kafka/config/certs"];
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
    STORE_FILES.iter().chain(&PASSWORD_FILES).any(|(name, _)| *name == variable)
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
type SaslAccount = (String, String);

impl ConfigLoader {
    /// Derives listeners, TLS stores and SASL users from environment variables, as the startup scripts of
    /// Kafka's container images do. All other settings must already have been collected.
    pub(super) fn apply_image_conventions(&mut self) {
        self.derive_listeners();
        let variables = std::mem::take(&mut self.image_variables);
        self.read_secrets(&variables, Path::new(SECRETS_DIR));
        let is_bitnami = |(_, origin): &(String, SettingOrigin)| matches!(origin, SettingOrigin::Environment(variable) if variable.starts_with("KAFKA_CFG_"));
        if self.settings.values().any(is_bitnami) || !variables.is_empty() {
            self.find_certificates(&variables, &BITNAMI_CERTIFICATE_DIRS.map(Path::new));
        }
        let mentions_sasl = |setting| {
            self.settings.get(setting).is_some_and(|(value, _)| value.to_ascii_uppercase().contains("SASL"))
        };
        if mentions_sasl("listeners") || mentions_sasl("listener.security.protocol.map") {
            self.derive_sasl_users(&variables);
        } else if variables.contains_key(CLIENT_USERS) {
            self.warnings.push(format!("${CLIENT_USERS} has no effect, because no listener has SASL"));
        }
    }

    /// Derives `listeners` from `KAFKA_ADVERTISED_LISTENERS` as Apache's and Confluent's images do: each
    /// advertised port is bound on all interfaces. Keeps a `listeners` value from a variable or flag, and one
    /// from a file that has every advertised listener.
    fn derive_listeners(&mut self) {
        let origin = SettingOrigin::Environment(ADVERTISED_VARIABLE.to_owned());
        let Some((text, actual_origin)) = self.settings.get("advertised.listeners") else { return };
        if *actual_origin != origin {
            return;
        }
        // A parse error is reported later, with the other listener errors.
        let Ok(advertised) = endpoints("advertised.listeners", text, |_| Some(CLIENT_PORT)) else { return };
        if advertised.is_empty() {
            return;
        }
        let mut listeners = Vec::from_iter(
            advertised.iter().map(|(name, address)| format!("{name}://0.0.0.0:{}", address.port)),
        );
        match self.settings.get("listeners") {
            None => {}
            // Highwater's own image sets `listeners` in a file. That value is overridden only if it lacks an
            // advertised listener.
            Some((configured, SettingOrigin::File(..))) => {
                let name_of =
                    |endpoint: &str| endpoint.split("://").next().unwrap_or_default().to_ascii_uppercase();
                if advertised
                    .iter()
                    .all(|(name, _)| split_list(configured).any(|endpoint| name_of(endpoint) == *name))
                {
                    return;
                }
                let controllers = effective_text(&self.settings, "controller.listener.names");
                for endpoint in split_list(configured) {
                    let name = name_of(endpoint);
                    let is_controller =
                        split_list(controllers).any(|other| other.eq_ignore_ascii_case(&name));
                    if is_controller && advertised.iter().all(|(other, _)| *other != name) {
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

    fn set_if_absent(&mut self, name: &str, value: String, variable: &str) {
        if !self.settings.contains_key(name) {
            self.settings.insert(name.to_owned(), (value, SettingOrigin::Environment(variable.to_owned())));
        }
    }

    fn read_secrets(&mut self, variables: &ConfigMap, secrets: &Path) {
        for (variable, setting) in STORE_FILES {
            if let Some(name) = variables.get(variable) {
                self.set_if_absent(setting, secrets.join(name).display().to_string(), variable);
            }
        }
        for (variable, setting) in PASSWORD_FILES {
            let Some(path) = variables.get(variable).map(|name| secrets.join(name)) else { continue };
            match text::read_file(&path, FILE_BYTES_MAX) {
                Ok(text) => self.set_if_absent(setting, text.trim().to_owned(), variable),
                // The images ignore the variable if no listener uses TLS. If one does, opening its store
                // reports the error.
                Err(error) => self.warnings.push(format!("${variable}: {}: {error}", path.display())),
            }
        }
    }

    fn find_certificates(&mut self, variables: &ConfigMap, directories: &[&Path]) {
        const TLS_TYPE_VARIABLE: &str = "KAFKA_TLS_TYPE";
        let find = |name: &str| directories.iter().map(|dir| dir.join(name)).find(|path| path.is_file());
        let is_pem = variables.get(TLS_TYPE_VARIABLE).is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
        let extension = if is_pem { "pem" } else { "jks" };
        let store = find(&format!("kafka.keystore.{extension}"));
        if let Some(store) = &store {
            self.set_if_absent("ssl.keystore.location", store.display().to_string(), TLS_TYPE_VARIABLE);
        }
        if is_pem && let Some(path) = find("kafka.keystore.key") {
            match text::read_file(&path, FILE_BYTES_MAX) {
                Ok(key) => self.set_if_absent("ssl.keystore.key", key, TLS_TYPE_VARIABLE),
                Err(error) => self.errors.push(format!("{}: {error}", path.display())),
            }
        }
        if let Some(path) = variables.get(TRUSTSTORE_FILE) {
            self.set_if_absent("ssl.truststore.location", path.clone(), TRUSTSTORE_FILE);
        } else if let Some(path) = find(&format!("kafka.truststore.{extension}")) {
            self.set_if_absent("ssl.truststore.location", path.display().to_string(), TLS_TYPE_VARIABLE);
        }
        if let Some(password) = variables.get(CERTIFICATE_PASSWORD) {
            for (_, setting) in PASSWORD_FILES {
                self.set_if_absent(setting, password.clone(), CERTIFICATE_PASSWORD);
            }
        }
        // Bitnami's image requires client certificates unless it is configured otherwise.
        let by_default = store.is_some().then(|| "required".to_owned());
        if let Some(client_auth) = variables.get(CLIENT_AUTH).cloned().or(by_default) {
            self.set_if_absent("ssl.client.auth", client_auth, CLIENT_AUTH);
        }
        for (variable, client_auth) in variables {
            if let Some(listener) = listener_with_client_auth(variable) {
                let setting = format!("listener.name.{}.ssl.client.auth", listener.to_ascii_lowercase());
                self.set_if_absent(&setting, client_auth.clone(), variable);
            }
        }
    }

    fn client_accounts(&mut self, variables: &ConfigMap) -> Vec<SaslAccount> {
        let split = |text: &str| Vec::from_iter(text.split([',', ';']).map(|entry| entry.trim().to_owned()));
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
    fn derive_sasl_users(&mut self, variables: &ConfigMap) {
        let account = |[user, password, default]: [&str; 3]| {
            let name = variables.get(user).map_or(default, String::as_str);
            Some((name.to_owned(), variables.get(password)?.clone()))
        };
        let (broker_account, controller_account) = (account(BROKER_ACCOUNT), account(CONTROLLER_ACCOUNT));
        let mut users = self.client_accounts(variables);
        let variable = if users.is_empty() { BROKER_ACCOUNT[1] } else { CLIENT_PASSWORDS };
        // The client and inter-broker accounts are both called `user` by default. In that case the client's
        // password applies at the client listeners.
        users.extend(broker_account.clone().filter(|(name, _)| users.iter().all(|(other, _)| other != name)));
        if users.is_empty() && controller_account.is_none() {
            return;
        }
        let configured = ConfigMap::from_iter(
            self.settings.iter().map(|(name, (value, _))| (name.clone(), value.clone())),
        );
        let has_own_jaas = configured.contains_key(super::security::JAAS_FILE)
            || configured.contains_key("sasl.jaas.config");
        let jaas_setting_for =
            |name: &str| format!("listener.name.{}.sasl.jaas.config", name.to_ascii_lowercase());
        debug_assert!(BROKER.definition(&jaas_setting_for("ANY")).is_some());
        if !has_own_jaas {
            if let Some(listener) = controller_listener(&configured).filter(|_| controller_account.is_some())
            {
                let entry = jaas_entry(controller_account.as_ref(), controller_account.as_slice());
                self.set_if_absent(&jaas_setting_for(listener.name), entry, CONTROLLER_ACCOUNT[1]);
            }
            if let Some(listener) = broker_listeners(&configured).first().filter(|_| broker_account.is_some())
            {
                let entry = jaas_entry(broker_account.as_ref(), &users);
                self.set_if_absent(&jaas_setting_for(listener.name), entry, BROKER_ACCOUNT[1]);
            }
            self.set_if_absent("sasl.jaas.config", jaas_entry(None, &users), variable);
        }
        if users.is_empty() {
            return;
        }
        self.set_if_absent(
            "sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(),
            variable,
        );
        let entries = users.iter().flat_map(|(name, password)| {
            Hash::ALL.map(|hash| first_users::format_entry(hash, name, password))
        });
        self.set_if_absent(first_users::SETTING, Vec::from_iter(entries).join(";"), variable);
    }
}

/// Builds a `PlainLoginModule` JAAS entry from `own`, the account with which the node logs in, and `users`, the
/// accounts that it accepts.
fn jaas_entry(own: Option<&SaslAccount>, users: &[SaslAccount]) -> String {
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
    use super::super::EnforcementLevel;
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> ConfigMap {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn stores_and_passwords_are_read_from_the_image_directories() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in
            [("creds", "sesame\r\n"), ("kafka.keystore.pem", "chain"), ("kafka.keystore.key", "key")]
        {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let path = |name| dir.path().join(name).display().to_string();
        let value =
            |loader: &ConfigLoader, name: &str| loader.settings.get(name).map(|(value, _)| value.clone());

        let mut apache = ConfigLoader::new();
        let named = [("KAFKA_SSL_KEYSTORE_FILENAME", "a.jks"), ("KAFKA_SSL_KEY_CREDENTIALS", "creds")];
        apache.read_secrets(&variables(&named), dir.path());
        assert_eq!(value(&apache, "ssl.keystore.location"), Some(path("a.jks")));
        assert_eq!(value(&apache, "ssl.key.password").as_deref(), Some("sesame"));

        let mut bitnami = ConfigLoader::new();
        let named = [("KAFKA_TLS_TYPE", "PEM"), ("KAFKA_TLS_OUTSIDE_CLIENT_AUTH", "none")];
        bitnami.find_certificates(&variables(&named), &[dir.path()]);
        assert_eq!(value(&bitnami, "ssl.keystore.location"), Some(path("kafka.keystore.pem")));
        assert_eq!(value(&bitnami, "ssl.keystore.key").as_deref(), Some("key"));
        assert_eq!(value(&bitnami, "ssl.client.auth").as_deref(), Some("required"));
        assert_eq!(value(&bitnami, "listener.name.outside.ssl.client.auth").as_deref(), Some("none"));
    }

    #[test]
    fn bitnami_accounts_configure_users_and_peer_authentication() {
        let mut all = variables(&[
            ("KAFKA_CFG_LISTENERS", "CLIENT://:1,CONTROLLER://:2"),
            ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
            ("KAFKA_CLIENT_USERS", "ada,bob"),
            ("KAFKA_CLIENT_PASSWORDS", "a,b\"]"),
            ("KAFKA_CONTROLLER_PASSWORD", "c"),
        ]);
        let config = ConfigLoader::new().environment(all.clone(), &[]).finish().unwrap();
        assert_eq!(config.warnings, Vec::<String>::new());
        let nodes = config.access.nodes;
        assert_eq!(
            (nodes.login, nodes.account.unwrap().user.as_str()),
            (EnforcementLevel::Required, "controller_user")
        );
        assert_eq!(jaas::options(&config.fixed["sasl.jaas.config"]).unwrap()["user_bob"], "b\"]");
        assert_eq!(first_users::parse(&config.fixed[first_users::SETTING], "").unwrap().len(), 4);

        all.remove("KAFKA_CLIENT_PASSWORDS");
        let error = ConfigLoader::new().environment(all, &[]).finish().unwrap_err().to_string();
        assert!(error.contains("have 2 and 0"), "{error}");
    }

    #[test]
    fn listeners_are_derived_from_advertised_listeners_unless_configured() {
        let listeners = |file: &str, more: &[(&str, &str)]| {
            let mut all = variables(&[
                (ADVERTISED_VARIABLE, "IN://broker:29092,OUT://[::1]:9092"),
                ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "IN:PLAINTEXT,OUT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ]);
            all.extend(variables(more));
            let loader = ConfigLoader::new().properties(file, Path::new("f")).unwrap();
            loader.environment(all, &[]).finish().map(|config| config.fixed["listeners"].clone())
        };
        let derived = "IN://0.0.0.0:29092,OUT://0.0.0.0:9092";
        assert_eq!(listeners("", &[]).unwrap(), derived);
        assert_eq!(listeners("listeners=PLAINTEXT://0.0.0.0:9092", &[]).unwrap(), derived, "our image");
        let kafka_file =
            "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER";
        assert_eq!(listeners(kafka_file, &[]).unwrap(), format!("{derived},CONTROLLER://:9093"));
        assert_eq!(listeners("listeners=IN://:1,OUT://:2", &[]).unwrap(), "IN://:1,OUT://:2");
        assert!(listeners("", &[("KAFKA_LISTENERS", "IN://:1")]).is_err());
    }
}
