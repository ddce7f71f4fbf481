//! Validates a node's security settings and reads its JAAS file.

use super::peer_access::{self, EnforcementLevel, LOGIN};
use super::text;
use super::{
    HTTP_LISTENER, HttpSettings, Listener, NodeConfig, PortKind, SCHEMAS_LISTENER, SaslSource, SettingUsage,
};
use highwater_core::config::{BROKER, ConfigMap};
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{
    Authorizer, ListenerSettings, SaslSettingsError, first_users, is_placeholder, jaas,
};
use highwater_core::transport::PEER_LISTENER;

pub(super) const JAAS_FILE: &str = "highwater.sasl.jaas.file";
const JAAS_BYTES_MAX: usize = 1 << 20;

/// An invalid SASL setting or secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecuritySettingError {
    #[error("the JAAS file {path}: {source}")]
    JaasFile { path: String, source: JaasFileError },
    #[error("listener {listener}: {source}")]
    Sasl { listener: String, source: SaslSettingsError },
    #[error("{name} is a placeholder that nothing has filled")]
    Placeholder { name: &'static str },
    #[error("{setting}: {0}", setting = first_users::SETTING)]
    FirstUsers(#[from] first_users::FirstUserError),
}

/// The reason why the JAAS file has no usable entries for a listener.
#[derive(Debug, thiserror::Error)]
pub(super) enum JaasFileError {
    #[error("{0}")]
    Unreadable(#[source] text::TextFileError),
    #[error(transparent)]
    Syntax(#[from] jaas::JaasError),
    #[error("it has no section KafkaServer")]
    NoServerSection,
}

/// Copies each SASL listener's section of the JAAS file into its `sasl.jaas.config` setting, unless that is
/// already set, and validates the SASL settings of the client listeners. `java_properties` fills the file's
/// placeholders.
pub(super) fn prepare_sasl(
    fixed: &mut ConfigMap,
    listeners: &[Listener],
    java_properties: &ConfigMap,
) -> Result<(), SecuritySettingError> {
    let has_sasl = |name: &&String| ListenerSettings::from_static_config(fixed, name).protocol().has_sasl;
    let client_listeners = Vec::from_iter(listeners.iter().map(|listener| &listener.name).filter(has_sasl));
    let mut peer_listeners = Vec::from_iter(fixed.contains_key(LOGIN).then(|| PEER_LISTENER.to_owned()));
    for listener in
        peer_access::controller_listener(fixed).into_iter().chain(peer_access::broker_listeners(fixed))
    {
        if listener.protocol.has_sasl {
            peer_listeners.push(listener.name.to_owned());
        }
    }
    let names = Vec::from_iter(listeners.iter().map(|listener| listener.name.clone()));
    let mut http_ports = vec![SCHEMAS_LISTENER.to_owned(), HTTP_LISTENER.to_owned()];
    http_ports.retain(|port| SaslSource::from_config(fixed, port, &names) != SaslSource::ClientListeners);
    for name in client_listeners.iter().copied().chain(&peer_listeners).chain(&http_ports) {
        let plain = ListenerSettings::from_static_config(fixed, name).with_mechanism(Mechanism::Plain);
        let (None, Some(path)) = (plain.find("sasl.jaas.config"), plain.text(JAAS_FILE)) else { continue };
        let in_file = |source| SecuritySettingError::JaasFile { path: path.to_owned(), source };
        match jaas_section(path, name, java_properties).map_err(in_file)? {
            Some(entries) => drop(fixed.insert(plain.override_name("sasl.jaas.config"), entries)),
            None if client_listeners.contains(&name) => {
                return Err(in_file(JaasFileError::NoServerSection));
            }
            None => {}
        }
    }
    for name in client_listeners {
        ListenerSettings::from_static_config(fixed, name)
            .check_sasl()
            .map_err(|source| SecuritySettingError::Sasl { listener: name.clone(), source })?;
    }
    Ok(())
}

fn jaas_section(
    path: &str,
    listener: &str,
    java_properties: &ConfigMap,
) -> Result<Option<String>, JaasFileError> {
    let text = text::read_file(path.as_ref(), JAAS_BYTES_MAX).map_err(JaasFileError::Unreadable)?;
    let own = jaas::section(&text, &format!("{}.KafkaServer", listener.to_lowercase()))?;
    let Some(entries) = own.or(jaas::section(&text, "KafkaServer")?) else { return Ok(None) };
    jaas::options(entries)?;
    Ok(Some(jaas::expand(entries, java_properties)?))
}

/// Validates the secrets in the node's static settings `fixed`. Rejects a `highwater.sasl.first.users` that
/// cannot be parsed. Also rejects an admin password or delegation token secret that is an unfilled placeholder,
/// since anyone could guess it.
pub(super) fn check_secrets(fixed: &ConfigMap) -> Result<(), SecuritySettingError> {
    for name in ["highwater.admin.password", "delegation.token.secret.key"] {
        debug_assert!(BROKER.definition(name).is_some_and(|definition| definition.is_sensitive()));
        if fixed.get(name).is_some_and(|value| is_placeholder(value)) {
            return Err(SecuritySettingError::Placeholder { name });
        }
    }
    if let Some(text) = fixed.get(first_users::SETTING) {
        first_users::parse(text, "")?;
    }
    Ok(())
}

/// Returns a warning for the schema registry's port and for the HTTP port for records if that port's own SASL
/// settings are invalid, or if it lacks TLS although it has such settings or a client listener uses `SASL_SSL`.
fn http_port_warnings(config: &NodeConfig) -> Vec<String> {
    let encrypts_credentials = config.listeners.iter().any(|listener| {
        let protocol = ListenerSettings::from_static_config(&config.fixed, &listener.name).protocol();
        protocol.has_sasl && protocol.has_tls
    });
    let mut warnings = Vec::new();
    for (port, access, setting) in [
        (PortKind::Schemas, &config.access.schemas, "highwater.schemas.tls"),
        (PortKind::Http, &config.access.http, "highwater.http.tls"),
    ] {
        let Some(row) = config.access.row(&port) else { continue };
        if let SaslSource::Invalid(reason) = &access.sasl {
            warnings.push(format!("{port} admits {}: {reason}", access.locked_out_description()));
        } else if !row.has_tls && (encrypts_credentials || access.sasl.is_own()) {
            warnings.push(format!(
                "{port} takes passwords and tokens without TLS: set {setting}=true, unless a proxy in front of it has TLS"
            ));
        }
    }
    warnings
}

/// Returns warnings about security settings that protect less than they appear to, or that lock other nodes
/// out.
pub(super) fn warnings(config: &NodeConfig) -> Vec<String> {
    let mut warnings = Vec::from_iter(config.access.warning());
    let peer_access = &config.access.nodes;
    if peer_access.login != EnforcementLevel::None && peer_access.account.is_none() {
        let entry = ListenerSettings::from_static_config(&config.fixed, &peer_access.login_listener)
            .override_name("sasl.jaas.config");
        warnings.push(format!(
            "nodes must authenticate to each other by SASL, but this one has no account, so it cannot join others: set \
             {entry}=org.apache.kafka.common.security.plain.PlainLoginModule required username=\"NAME\" \
             password=\"PASSWORD\"; on all nodes"
        ));
    }
    let is_http_open = config.access.row(&PortKind::Http).is_some_and(|row| row.is_open);
    if is_http_open && HttpSettings::from_config(&config.fixed).allows_any_site() {
        warnings.push(
            "with * or null in highwater.http.origins and no authentication, any web page can read and write records through \
             a browser that reaches the HTTP port: name your own sites instead"
                .to_owned(),
        );
    }
    warnings.extend(http_port_warnings(config));
    let usage = SettingUsage::from_config(config);
    warnings.extend(usage.certificate_warnings(ListenerSettings::from_static_config(&config.fixed, "")));
    warnings.extend(usage.static_warnings(config));
    for user in Authorizer::super_users(&config.fixed) {
        if !user.starts_with("User:") || user.matches("User:").count() > 1 {
            warnings.push(format!(
                "super.users: nobody is '{user}'; write User:NAME, and separate several by semicolons"
            ));
        }
    }
    warnings
}
