//! How nodes prove themselves to each other.
//!
//! Kafka has two listeners for that, one of controllers and one between brokers. Here all nodes meet at one port, which is
//! closed if the settings close either of the two.

use super::{Roles, effective};
use highwater_core::config::{ConfigMap, list};
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::Hash;
use highwater_core::security::{ListenerSettings, Secret, SecurityProtocol, is_placeholder, jaas};
use highwater_core::transport::PEER_LISTENER;

pub(super) const TLS: &str = "highwater.peer.tls";
pub(super) const LOGIN: &str = "highwater.peer.login";

/// How strictly nodes demand TLS or a login. Nodes with neighbouring values reach each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    /// The node neither accepts it nor uses it.
    #[default]
    None,
    /// The node accepts callers with and without it, and calls without it.
    Accepted,
    /// It accepts both, and calls with it.
    Preferred,
    /// It accepts nobody without it.
    Required,
}

impl Demand {
    /// Our own setting, or else what Kafka's settings ask for.
    fn of(fixed: &ConfigMap, setting: &str, is_wanted: bool) -> Self {
        match effective(fixed, setting) {
            None if !is_wanted => Self::None,
            Some("none") => Self::None,
            Some("accepted") => Self::Accepted,
            Some("preferred") => Self::Preferred,
            _ => Self::Required,
        }
    }
}

/// The user as which a node logs in to the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAccount {
    /// `username` in the JAAS entry.
    pub user: String,
    /// `password` in the JAAS entry.
    pub password: Secret,
    /// Nodes log in by SCRAM also where the settings say PLAIN, so that no password is sent.
    pub hash: Hash,
}

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDoor {
    /// `highwater.peer.tls`
    pub tls: Demand,
    /// The listener whose `ssl` settings apply.
    pub tls_listener: String,
    /// `highwater.peer.login`
    pub login: Demand,
    /// The listener whose `sasl` settings apply.
    pub login_listener: String,
    /// `None` if the settings have none. Then no other node can log in.
    pub account: Option<NodeAccount>,
    /// On a node that is only a broker: the protocol of the controllers' listener, if it asks for less than this door does.
    /// A controller without keys or passwords is called in that way.
    pub of_controllers: Option<SecurityProtocol>,
}

/// A listener at which Kafka's nodes meet.
#[derive(Clone, Copy, Debug)]
pub(super) struct KafkaListener<'a> {
    pub(super) name: &'a str,
    pub(super) protocol: SecurityProtocol,
    mechanism_setting: &'static str,
}

impl KafkaListener<'_> {
    /// The listener that has the settings where Kafka's two do not ask for any.
    const OURS: Self = Self {
        name: PEER_LISTENER,
        protocol: SecurityProtocol { has_tls: false, has_sasl: false },
        mechanism_setting: "sasl.mechanism.inter.broker.protocol",
    };

    fn has_key(self, fixed: &ConfigMap) -> bool {
        let settings = ListenerSettings::fixed(fixed, self.name);
        settings.text("ssl.keystore.location").or_else(|| settings.text("ssl.keystore.key")).is_some()
    }

    fn account(self, fixed: &ConfigMap) -> Option<NodeAccount> {
        let named = effective(fixed, self.mechanism_setting).and_then(|name| Mechanism::of(name).ok());
        let hash = match named {
            Some(Mechanism::Scram(hash)) => hash,
            _ => Hash::Sha512,
        };
        named.into_iter().chain(Mechanism::ALL).find_map(|mechanism| {
            let entry = ListenerSettings::fixed(fixed, self.name).with(mechanism).text("sasl.jaas.config")?;
            let options = jaas::options(entry).ok()?;
            let given = |name| options.get(name).filter(|text| !text.is_empty() && !is_placeholder(text));
            Some(NodeAccount {
                user: given("username")?.clone(),
                password: given("password")?.as_str().into(),
                hash,
            })
        })
    }
}

pub(super) fn controller_listener(fixed: &ConfigMap) -> Option<KafkaListener<'_>> {
    let name = list(effective(fixed, "controller.listener.names")?).next()?;
    let protocol = ListenerSettings::fixed(fixed, name).protocol();
    Some(KafkaListener { name, protocol, mechanism_setting: "sasl.mechanism.controller.protocol" })
}

/// Kafka takes only one of the two settings that name it. If both are set, each counts.
pub(super) fn broker_listeners(fixed: &ConfigMap) -> Vec<KafkaListener<'_>> {
    let by_name = effective(fixed, "inter.broker.listener.name")
        .map(|name| (name, ListenerSettings::fixed(fixed, name).protocol()));
    let by_protocol = effective(fixed, "security.inter.broker.protocol")
        .and_then(|name| Some((name, SecurityProtocol::of(name).ok()?)));
    let named = by_name.into_iter().chain(by_protocol);
    named.map(|(name, protocol)| KafkaListener { name, protocol, ..KafkaListener::OURS }).collect()
}

impl NodeDoor {
    pub(super) fn of(fixed: &ConfigMap, roles: Roles) -> Self {
        let controller = controller_listener(fixed);
        let controller_protocol = controller.map(|listener| listener.protocol).unwrap_or_default();
        let brokers = broker_listeners(fixed);
        // Kafka's controllers ignore the listener between brokers. Ours follow it if they have what it takes.
        let tls_of_brokers = brokers
            .iter()
            .find(|listener| listener.protocol.has_tls && (roles.broker || listener.has_key(fixed)));
        let login_of_brokers = brokers.iter().find(|listener| {
            listener.protocol.has_sasl && (roles.broker || listener.account(fixed).is_some())
        });

        let tls_listener = if controller_protocol.has_tls { controller } else { tls_of_brokers.copied() };
        // All nodes have the controllers' listener, so where that is closed it decides how.
        let login_listener = match controller_protocol {
            SecurityProtocol { has_sasl: true, .. } => controller,
            SecurityProtocol { has_tls: true, .. } => None,
            _ => login_of_brokers.copied(),
        };
        let tls = Demand::of(fixed, TLS, tls_listener.is_some());
        let account = login_listener.unwrap_or(KafkaListener::OURS).account(fixed);
        // Nodes that log in by Kerberos or OAuth in Kafka have no password. Their certificates close the door, too.
        let certificates_suffice = account.is_none() && tls == Demand::Required;
        let login = Demand::of(fixed, LOGIN, login_listener.is_some() && !certificates_suffice);

        let wanted =
            SecurityProtocol { has_tls: tls == Demand::Required, has_sasl: login == Demand::Required };
        let follows_kafka = !fixed.contains_key(TLS) && !fixed.contains_key(LOGIN);
        let controllers_ask_less = (wanted.has_tls && !controller_protocol.has_tls)
            || (wanted.has_sasl && !controller_protocol.has_sasl);
        let name =
            |listener: Option<KafkaListener<'_>>| listener.map_or(PEER_LISTENER, |it| it.name).to_owned();
        Self {
            tls,
            tls_listener: name(tls_listener),
            login,
            login_listener: name(login_listener),
            account,
            of_controllers: (!roles.controller && follows_kafka && controllers_ask_less)
                .then_some(controller_protocol),
        }
    }

    /// Whether a caller must prove that it is a node.
    pub fn is_closed(&self) -> bool {
        self.tls == Demand::Required || self.login == Demand::Required
    }

    /// Whether the settings have begun to close it.
    pub(super) fn has_any_demand(&self) -> bool {
        self.tls != Demand::None || self.login != Demand::None
    }
}
