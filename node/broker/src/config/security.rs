//! The security settings of a node as a whole: whether they can work, and what they mean for the connections between nodes.

use super::text::{self, Legacy};
use super::{Listener, PEER_LISTENER_SETTING, effective};
use highwater_core::config::{ConfigMap, list};
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{Authorizer, ListenerSettings, SecurityProtocol, jaas};
use highwater_core::transport::PEER_LISTENER;

pub(super) const JAAS_FILE: &str = "highwater.sasl.jaas.file";
const JAAS_BYTES_MAX: usize = 1 << 20;

/// `highwater.peer.tls`. Nodes with neighbouring values reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerTls {
    /// Plain text alone.
    None,
    /// The node accepts both, and connects in plain text.
    Accepted,
    /// It accepts both, and connects with TLS.
    Preferred,
    /// TLS alone.
    Required,
}

impl PeerTls {
    /// What the settings ask for, and the listener whose `ssl` settings apply.
    pub fn of(fixed: &ConfigMap) -> (Self, &str) {
        let controllers = effective(fixed, "controller.listener.names")
            .filter(|_| !fixed.contains_key(PEER_LISTENER_SETTING));
        let listeners = list(controllers.unwrap_or_default())
            .take(1)
            .chain(effective(fixed, "inter.broker.listener.name"));
        let protocol = effective(fixed, "security.inter.broker.protocol")
            .filter(|name| SecurityProtocol::of(name).is_ok_and(|protocol| protocol.has_tls));
        let of_kafka = listeners
            .filter(|name| ListenerSettings::fixed(fixed, name).protocol().has_tls)
            .chain(protocol)
            .next();
        let mode = match (effective(fixed, "highwater.peer.tls"), of_kafka) {
            (Some("none"), _) | (None, None) => Self::None,
            (Some("accepted"), _) => Self::Accepted,
            (Some("preferred"), _) => Self::Preferred,
            _ => Self::Required,
        };
        (mode, of_kafka.unwrap_or(PEER_LISTENER))
    }
}

/// Whether the node keeps anybody out: by ACLs, or because every listener asks who is there.
pub fn is_closed(fixed: &ConfigMap, listeners: &[Listener]) -> bool {
    let asks = |listener: &Listener| {
        let settings = ListenerSettings::fixed(fixed, &listener.name);
        settings.protocol().has_sasl
            || (settings.protocol().has_tls && settings.text("ssl.client.auth") == Some("required"))
    };
    Authorizer::of(fixed).is_some() || (!listeners.is_empty() && listeners.iter().all(asks))
}

/// Checks the listeners with SASL, after giving them their part of the JAAS file.
pub(super) fn prepare_sasl(fixed: &mut ConfigMap, listeners: &[Listener]) -> Result<(), String> {
    for Listener { name, .. } in listeners {
        let plain = ListenerSettings::fixed(fixed, name).with(Mechanism::Plain);
        if !plain.protocol().has_sasl {
            continue;
        }
        if let (None, Some(path)) = (plain.find("sasl.jaas.config"), plain.text(JAAS_FILE)) {
            let entries = jaas_section(path, name).map_err(|why| format!("the JAAS file {path}: {why}"))?;
            fixed.insert(plain.own_name("sasl.jaas.config"), entries);
        }
        ListenerSettings::fixed(fixed, name).check_sasl().map_err(|why| format!("listener {name}: {why}"))?;
    }
    Ok(())
}

fn jaas_section(path: &str, listener: &str) -> Result<String, String> {
    let text = text::read_file(path.as_ref(), JAAS_BYTES_MAX, Legacy::Latin1)?;
    let own = jaas::section(&text, &format!("{}.KafkaServer", listener.to_lowercase()))?;
    let entries = own.or(jaas::section(&text, "KafkaServer")?).ok_or("it has no section KafkaServer")?;
    jaas::options(entries).map(|_| entries.to_owned())
}

/// What protects less than its author may think.
pub(super) fn warnings(fixed: &ConfigMap, listeners: &[Listener]) -> Vec<String> {
    let mut warnings = Vec::new();
    let wants_sasl = effective(fixed, "security.inter.broker.protocol") == Some("SASL_PLAINTEXT");
    if (is_closed(fixed, listeners) || wants_sasl) && PeerTls::of(fixed).0 != PeerTls::Required {
        warnings.push(
            "the listener for other nodes has no login and no ACLs, so whoever reaches it may do \
             everything: set highwater.peer.tls=required"
                .to_owned(),
        );
    }
    for user in Authorizer::super_users(fixed) {
        if !user.starts_with("User:") || user.matches("User:").count() > 1 {
            warnings.push(format!(
                "super.users: nobody is '{user}'; write User:NAME, and separate several by semicolons"
            ));
        }
    }
    warnings
}
