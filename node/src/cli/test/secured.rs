//! `--tls` and `--credentials`: a generated certificate, and the settings that clients need to connect.

use super::variables::COMMAND_CONFIG;
use super::{CliError, TestArgs};
use crate::cli::secure::files::{jaas_entry, lines};
use highwater_client::Stream;
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::Hash;
use highwater_security::{CertificateAuthority, MaybeTlsStream, TlsContext, TlsRole};
use highwater_test::access::{Access, Account, ClientStream, TlsAcceptor};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

const DAY: Duration = Duration::from_secs(86_400);
const HOSTS: [&str; 2] = ["127.0.0.1", "localhost"];
const MECHANISM: Mechanism = Mechanism::Scram(Hash::Sha512);

/// What clients need besides the address. All of it is empty for an open cluster.
#[derive(Debug, Default)]
pub(super) struct ClientSettings {
    pub(super) librdkafka: ConfigMap,
    pub(super) java: ConfigMap,
    pub(super) variables: ConfigMap,
    /// Holds the files that the settings refer to, and removes them when it is dropped.
    files: Option<TempDir>,
}

/// Reads the value of `--credentials`.
pub(super) fn account(text: &str) -> Result<Account, CliError> {
    let (user, password) =
        text.split_once(':').ok_or_else(|| CliError::usage("write a user, a colon and a password"))?;
    Account::new(user, password).map_err(CliError::invalid_input)
}

/// Returns the cluster's security configuration and the matching client settings.
pub(super) fn prepare(args: &TestArgs) -> Result<(Access, ClientSettings), CliError> {
    let mut access = Access::default();
    let mut clients = ClientSettings::default();
    let protocol = match (args.tls, args.credentials.is_some()) {
        (false, false) => return Ok((access, clients)),
        (true, false) => "SSL",
        (false, true) => "SASL_PLAINTEXT",
        (true, true) => "SASL_SSL",
    };
    clients.set_both("security.protocol", protocol);
    if args.tls {
        let (acceptor, authority) = generate_certificates()?;
        access.tls = Some(acceptor);
        let path = clients.save("ca.pem", &authority)?;
        clients.trust(&path);
    }
    if let Some(account) = &args.credentials {
        access.login = Some(account.clone());
        clients.set_credentials(account);
    }
    clients.export_variables()?;
    Ok((access, clients))
}

/// Returns the server's side of TLS, and the certificate of its authority. The keys stay in memory.
fn generate_certificates() -> Result<(TlsAcceptor, String), CliError> {
    let failed = |error: &dyn std::fmt::Display| {
        CliError::new(format!("--tls: cannot generate a certificate: {error}"))
    };
    let valid = SystemTime::now() - DAY..SystemTime::now() + 365 * DAY;
    let (authority, key) = CertificateAuthority::create(valid.clone()).map_err(|error| failed(&error))?;
    let server_pem = CertificateAuthority::open(&authority, &key)
        .and_then(|authority| authority.issue("localhost", &HOSTS.map(str::to_owned), valid))
        .map_err(|error| failed(&error))?;
    let store = [
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", &server_pem),
        (
            "ssl.keystore.certificate.chain",
            &server_pem[server_pem.find("-----BEGIN CERTIFICATE").unwrap_or_default()..],
        ),
    ];
    let store = ConfigMap::from_iter(store.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let tls = TlsContext::load(ListenerSettings::from_static_config(&store, ""), TlsRole::Listener)
        .map_err(|error| failed(&error))?;
    let acceptor = TlsAcceptor(Arc::new(move |stream| {
        let mut socket = MaybeTlsStream::accept(tls.clone(), stream);
        Box::pin(async move {
            std::future::poll_fn(|cx| socket.poll_handshake(cx)).await?;
            Ok(Box::new(socket) as Box<dyn ClientStream>)
        })
    }));
    Ok((acceptor, authority))
}

impl ClientSettings {
    fn set_both(&mut self, name: &str, value: &str) {
        set(&mut self.librdkafka, name, value);
        set(&mut self.java, name, value);
    }

    fn trust(&mut self, authority: &str) {
        set(&mut self.librdkafka, "ssl.ca.location", authority);
        set(&mut self.variables, "SCHEMA_REGISTRY_SSL_CA_LOCATION", authority);
        set(&mut self.java, "ssl.truststore.type", "PEM");
        set(&mut self.java, "ssl.truststore.location", authority);
    }

    fn set_credentials(&mut self, account: &Account) {
        self.set_both("sasl.mechanism", MECHANISM.name());
        set(&mut self.librdkafka, "sasl.username", account.user());
        set(&mut self.librdkafka, "sasl.password", account.password());
        let user_info = format!("{}:{}", account.user(), account.password());
        set(&mut self.variables, "SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO", &user_info);
        let entry = jaas_entry(MECHANISM, &[("username", account.user()), ("password", account.password())]);
        set(&mut self.java, "sasl.jaas.config", &entry);
    }

    /// Exports each setting as a variable, and writes configuration files for Java and librdkafka.
    fn export_variables(&mut self) -> Result<(), CliError> {
        for (prefix, settings) in [("HIGHWATER_", &self.librdkafka), ("SPRING_KAFKA_PROPERTIES_", &self.java)]
        {
            for (name, value) in settings {
                set(
                    &mut self.variables,
                    &format!("{prefix}{}", name.to_uppercase().replace('.', "_")),
                    value,
                );
            }
        }
        let java = lines(&Vec::from_iter(self.java.iter().map(|(name, value)| (&**name, &**value))));
        let librdkafka =
            String::from_iter(self.librdkafka.iter().map(|(name, value)| format!("{name}={value}\n")));
        let files = [
            (COMMAND_CONFIG, "client.properties", java),
            ("KCAT_CONFIG", "client.librdkafka.conf", librdkafka),
        ];
        for (variable, name, text) in files {
            let path = self.save(name, &text)?;
            set(&mut self.variables, variable, &path);
        }
        Ok(())
    }

    /// Returns the file's path.
    fn save(&mut self, name: &str, text: &str) -> Result<String, CliError> {
        let failed = |error| CliError::new(format!("cannot write {name} for the clients: {error}"));
        let directory = match self.files.take() {
            Some(directory) => directory,
            None => TempDir::with_prefix("highwater-test-").map_err(failed)?,
        };
        let path = self.files.insert(directory).path().join(name);
        std::fs::write(&path, text).map_err(failed)?;
        Ok(path.display().to_string())
    }
}

fn set(settings: &mut ConfigMap, name: &str, value: &str) {
    settings.insert(name.to_owned(), value.to_owned());
}
