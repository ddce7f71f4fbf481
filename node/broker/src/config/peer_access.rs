//! Derives how nodes authenticate to each other.
//!
//! Kafka has two listeners for this: the controller listener and the inter-broker listener. Highwater's nodes
//! all connect through one peer listener, which is secured if the settings secure either of Kafka's two.

use super::{Roles, effective};
use highwater_core::config::{ConfigMap, split_list};
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::Hash;
use highwater_core::security::{ListenerSettings, Secret, SecurityProtocol, is_placeholder, jaas};
use highwater_core::transport::PEER_LISTENER;

pub(super) const TLS: &str = "highwater.peer.tls";
pub(super) const LOGIN: &str = "highwater.peer.login";

/// How strictly a node enforces a security feature (TLS or SASL authentication) on connections between nodes.
/// Nodes at adjacent levels can connect to each other, so a rolling restart can raise the level by one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EnforcementLevel {
    /// The node neither accepts nor uses the security feature (TLS or SASL) on connections with other nodes.
    #[default]
    None,
    /// The node accepts connections from other nodes with and without the security feature (TLS or SASL), and
    /// connects without it.
    Accepted,
    /// The node accepts connections from other nodes with and without the security feature (TLS or SASL), and
    /// connects with it.
    Preferred,
    /// The node rejects connections from other nodes that do not use the security feature (TLS or SASL).
    Required,
}

impl EnforcementLevel {
    /// Reads the enforcement level from `setting`, which is `highwater.peer.tls` or `highwater.peer.login`. If
    /// that is unset, returns `Required` if `is_implied` (Kafka's listener settings enable the feature), and
    /// otherwise `Self::None`.
    fn from_config(fixed: &ConfigMap, setting: &str, is_implied: bool) -> Self {
        match effective(fixed, setting) {
            None if !is_implied => Self::None,
            Some("none") => Self::None,
            Some("accepted") => Self::Accepted,
            Some("preferred") => Self::Preferred,
            _ => Self::Required,
        }
    }
}

/// The SASL account with which a node authenticates to other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAccount {
    /// The user name with which this node authenticates to other nodes, from the JAAS entry's `username`
    /// option.
    pub user: String,
    /// The password with which this node authenticates to other nodes, from the JAAS entry's `password` option.
    pub password: Secret,
    /// The SCRAM hash function. Nodes use SCRAM even if the settings specify PLAIN, so that the password is
    /// never sent.
    pub hash: Hash,
}

/// The TLS and authentication requirements for connections between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAccess {
    /// How strictly this node enforces TLS on connections between nodes, from `highwater.peer.tls` or Kafka's
    /// listener settings.
    pub tls: EnforcementLevel,
    /// The listener whose `ssl` settings apply to peer connections.
    pub tls_listener: String,
    /// How strictly this node enforces SASL authentication on connections between nodes, from
    /// `highwater.peer.login` or Kafka's listener settings.
    pub login: EnforcementLevel,
    /// The listener whose `sasl` settings apply to peer connections.
    pub login_listener: String,
    /// This node's SASL account. `None` if the settings have none, in which case no other node can
    /// authenticate.
    pub account: Option<NodeAccount>,
    /// The protocol with which a broker-only node connects to controllers that have no keys or passwords. It is
    /// the protocol of Kafka's controller listener, if that is weaker than this node's own requirements. Always
    /// `None` on a controller, and if `highwater.peer.tls` or `highwater.peer.login` is set.
    pub controller_protocol: Option<SecurityProtocol>,
}

/// One of Kafka's internal listeners: the controller listener or the inter-broker listener.
#[derive(Clone, Copy, Debug)]
pub(super) struct KafkaListener<'a> {
    pub(super) name: &'a str,
    pub(super) protocol: SecurityProtocol,
    mechanism_setting: &'static str,
}

impl KafkaListener<'_> {
    /// Highwater's own listener for connections between nodes. Its TLS or SASL settings apply if the node takes
    /// them from neither Kafka's controller listener nor Kafka's inter-broker listener.
    const PEER: Self = Self {
        name: PEER_LISTENER,
        protocol: SecurityProtocol { has_tls: false, has_sasl: false },
        mechanism_setting: "sasl.mechanism.inter.broker.protocol",
    };

    fn has_key(self, fixed: &ConfigMap) -> bool {
        let settings = ListenerSettings::from_static_config(fixed, self.name);
        settings.text("ssl.keystore.location").or_else(|| settings.text("ssl.keystore.key")).is_some()
    }

    fn account(self, fixed: &ConfigMap) -> Option<NodeAccount> {
        let configured =
            effective(fixed, self.mechanism_setting).and_then(|name| Mechanism::from_name(name).ok());
        let hash = match configured {
            Some(Mechanism::Scram(hash)) => hash,
            _ => Hash::Sha512,
        };
        configured.into_iter().chain(Mechanism::ALL).find_map(|mechanism| {
            let entry = ListenerSettings::from_static_config(fixed, self.name)
                .with_mechanism(mechanism)
                .text("sasl.jaas.config")?;
            let options = jaas::options(entry).ok()?;
            let option = |name| options.get(name).filter(|text| !text.is_empty() && !is_placeholder(text));
            Some(NodeAccount {
                user: option("username")?.clone(),
                password: option("password")?.as_str().into(),
                hash,
            })
        })
    }
}

pub(super) fn controller_listener(fixed: &ConfigMap) -> Option<KafkaListener<'_>> {
    let name = split_list(effective(fixed, "controller.listener.names")?).next()?;
    let protocol = ListenerSettings::from_static_config(fixed, name).protocol();
    Some(KafkaListener { name, protocol, mechanism_setting: "sasl.mechanism.controller.protocol" })
}

/// Returns the inter-broker listeners that the node's static settings `fixed` select. Kafka allows only one of
/// `inter.broker.listener.name` and `security.inter.broker.protocol`; if both are set here, both apply.
pub(super) fn broker_listeners(fixed: &ConfigMap) -> Vec<KafkaListener<'_>> {
    let by_name = effective(fixed, "inter.broker.listener.name")
        .map(|name| (name, ListenerSettings::from_static_config(fixed, name).protocol()));
    let by_protocol = effective(fixed, "security.inter.broker.protocol")
        .and_then(|name| Some((name, SecurityProtocol::of(name).ok()?)));
    let configured = by_name.into_iter().chain(by_protocol);
    configured.map(|(name, protocol)| KafkaListener { name, protocol, ..KafkaListener::PEER }).collect()
}

impl PeerAccess {
    pub(super) fn from_config(fixed: &ConfigMap, roles: Roles) -> Self {
        let controller = controller_listener(fixed);
        let protocol_of_controller = controller.map(|listener| listener.protocol).unwrap_or_default();
        let brokers = broker_listeners(fixed);
        // Kafka's controllers ignore the inter-broker listener. Highwater's controllers apply it if they have
        // the necessary key or account.
        let broker_tls_listener = brokers
            .iter()
            .find(|listener| listener.protocol.has_tls && (roles.broker || listener.has_key(fixed)));
        let broker_sasl_listener = brokers.iter().find(|listener| {
            listener.protocol.has_sasl && (roles.broker || listener.account(fixed).is_some())
        });

        let tls_listener =
            if protocol_of_controller.has_tls { controller } else { broker_tls_listener.copied() };
        // All nodes know the controller listener, so if it is secured, it determines the authentication method.
        let login_listener = match protocol_of_controller {
            SecurityProtocol { has_sasl: true, .. } => controller,
            SecurityProtocol { has_tls: true, .. } => None,
            _ => broker_sasl_listener.copied(),
        };
        let tls = EnforcementLevel::from_config(fixed, TLS, tls_listener.is_some());
        let account = login_listener.unwrap_or(KafkaListener::PEER).account(fixed);
        // Nodes that use Kerberos or OAuth in Kafka have no password. Their certificates also secure the port.
        let certificates_suffice = account.is_none() && tls == EnforcementLevel::Required;
        let login =
            EnforcementLevel::from_config(fixed, LOGIN, login_listener.is_some() && !certificates_suffice);

        let required = SecurityProtocol {
            has_tls: tls == EnforcementLevel::Required,
            has_sasl: login == EnforcementLevel::Required,
        };
        let follows_kafka = !fixed.contains_key(TLS) && !fixed.contains_key(LOGIN);
        let is_controller_weaker = (required.has_tls && !protocol_of_controller.has_tls)
            || (required.has_sasl && !protocol_of_controller.has_sasl);
        let name =
            |listener: Option<KafkaListener<'_>>| listener.map_or(PEER_LISTENER, |it| it.name).to_owned();
        Self {
            tls,
            tls_listener: name(tls_listener),
            login,
            login_listener: name(login_listener),
            account,
            controller_protocol: (!roles.controller && follows_kafka && is_controller_weaker)
                .then_some(protocol_of_controller),
        }
    }

    /// Whether a connecting peer must prove that it is a node, by TLS certificate or SASL.
    pub fn requires_authentication(&self) -> bool {
        self.tls == EnforcementLevel::Required || self.login == EnforcementLevel::Required
    }

    /// Whether this node accepts TLS or SASL on connections from other nodes, even if it does not require
    /// either yet.
    pub(super) fn has_any_security(&self) -> bool {
        self.tls != EnforcementLevel::None || self.login != EnforcementLevel::None
    }
}
