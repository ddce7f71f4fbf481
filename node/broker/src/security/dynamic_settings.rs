//! Refuses dynamic security settings that a running broker cannot apply.
//!
//! The controller does not know a broker's static settings, so each broker announces what its ports lack as flags in
//! its registration. Earlier releases announce none.

use super::has_plain_users;
use crate::config::{ADMIN_LISTENER, HTTP_LISTENER, SCHEMAS_LISTENER, SaslSource};
use highwater_core::config::{BROKER, ConfigMap, split_list};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{ConfigResource, MetadataImage, Record};
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{ListenerSettings, SecurityProtocol};
use highwater_core::sorted::SortedSet;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS_CONFIG: &str = "sasl.jaas.config";
const HTTP_PORTS: [&str; 3] = [ADMIN_LISTENER, HTTP_LISTENER, SCHEMAS_LISTENER];

/// Something that a port gets from the broker's static settings.
#[derive(Clone, Copy)]
enum Capability {
    Tls,
    Sasl,
    PlainUsers,
    OAuth,
}

impl Capability {
    /// Returns the flag of a broker whose port `listener` lacks this capability.
    fn missing_flag(self, listener: &str) -> String {
        let name = match self {
            Self::Tls => "tls",
            Self::Sasl => "sasl",
            Self::PlainUsers => "plain",
            Self::OAuth => "oauth",
        };
        format!("highwater.lacks.{name}.{}", listener.to_ascii_lowercase())
    }
}

#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("that port has no TLS. Enable TLS for it in the node's file, and restart the node")]
    TlsDisabled,
    #[error(
        "that port started without SASL of its own. Configure SASL for it in the node's file, and restart the node"
    )]
    SaslDisabled,
    #[error("PLAIN has no users there. Set {0} first, or in the same request")]
    NoPlainUsers(String),
    #[error("that port started without OAUTHBEARER. Enable it in the node's file, and restart the node")]
    OAuthDisabled,
    #[error("it must list one or more of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER")]
    NoMechanism,
}

/// A dynamic setting that would have no effect, or would offer a mechanism that nobody can use.
#[derive(Debug, thiserror::Error)]
#[error("Broker {broker} cannot apply {setting}: {obstacle}.")]
pub(crate) struct InapplicableSetting {
    broker: BrokerId,
    setting: String,
    obstacle: Obstacle,
}

/// Returns the flags for the client listeners `listeners` and for the HTTP ports.
pub(super) fn flags(fixed: &ConfigMap, listeners: &[String]) -> Vec<String> {
    let mut flags = Vec::new();
    for port in &SortedSet::from_iter(listeners.iter().map(String::as_str).chain(HTTP_PORTS)) {
        let settings = ListenerSettings::from_static_config(fixed, port);
        let SecurityProtocol { mut has_tls, mut has_sasl } = settings.protocol();
        if HTTP_PORTS.contains(port) {
            has_tls |= settings.text(&format!("highwater.{}.tls", port.to_ascii_lowercase())) == Some("true");
            has_sasl |= *port != ADMIN_LISTENER && SaslSource::from_config(fixed, port, listeners).is_own();
        }
        let has_oauth = settings.mechanisms().any(|mechanism| mechanism == Mechanism::OAuthBearer);
        for (capability, is_missing) in [
            (Capability::Tls, !has_tls),
            (Capability::Sasl, !has_sasl),
            (Capability::PlainUsers, has_sasl && !has_plain_users(settings)),
            (Capability::OAuth, has_sasl && !has_oauth),
        ] {
            flags.extend(is_missing.then(|| capability.missing_flag(port)));
        }
    }
    flags
}

/// Checks the broker settings that `records` would add to `image` or change. Removing a setting is always allowed.
pub(crate) fn check_security_changes(
    image: &MetadataImage,
    records: &[Record],
) -> Result<(), InapplicableSetting> {
    let brokers = records.iter().filter_map(|record| match record {
        Record::Config { resource: ConfigResource::Broker(id), .. } => Some(*id),
        _ => None,
    });
    let after = image.replayed(records);
    for &broker in &SortedSet::from_iter(brokers) {
        let resource = ConfigResource::Broker(broker);
        for (setting, value) in after.config(&resource) {
            if image.config(&resource).get(setting) != Some(value)
                && let Some(obstacle) = find_obstacle(&after, broker, setting, value)
            {
                return Err(InapplicableSetting { broker, setting: setting.clone(), obstacle });
            }
        }
    }
    Ok(())
}

fn find_obstacle(image: &MetadataImage, broker: BrokerId, setting: &str, value: &str) -> Option<Obstacle> {
    let (listener, _) = setting.strip_prefix("listener.name.")?.split_once('.')?;
    let name = BROKER.definition(setting)?.name;
    let features = &image.broker(broker)?.features;
    let lacks = |capability: Capability| {
        let flag = capability.missing_flag(listener);
        features.iter().any(|feature| feature.name == flag)
    };
    // As in Kafka, a client listener may be given keys and users before it uses them.
    let must_take_effect = HTTP_PORTS.iter().any(|port| port.eq_ignore_ascii_case(listener))
        || name == MECHANISMS
        || (name == "ssl.client.auth" && value.trim() == "required");
    if must_take_effect && name.starts_with("ssl.") && lacks(Capability::Tls) {
        return Some(Obstacle::TlsDisabled);
    }
    if must_take_effect && name.starts_with("sasl.") && lacks(Capability::Sasl) {
        return Some(Obstacle::SaslDisabled);
    }
    if name != MECHANISMS {
        return None;
    }
    let no_static_config = ConfigMap::new();
    let plain = ListenerSettings::new(image.layers(broker, &no_static_config), listener)
        .with_mechanism(Mechanism::Plain);
    let has_users = match plain.find(JAAS_CONFIG) {
        Some(_) => has_plain_users(plain),
        None => !lacks(Capability::PlainUsers),
    };
    let mechanisms = Vec::from_iter(split_list(value).filter_map(|name| Mechanism::from_name(name).ok()));
    if mechanisms.is_empty() {
        Some(Obstacle::NoMechanism)
    } else if mechanisms.contains(&Mechanism::Plain) && !has_users {
        Some(Obstacle::NoPlainUsers(plain.override_name(JAAS_CONFIG)))
    } else if mechanisms.contains(&Mechanism::OAuthBearer) && lacks(Capability::OAuth) {
        Some(Obstacle::OAuthDisabled)
    } else {
        None
    }
}
