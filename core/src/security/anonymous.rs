//! Decides whether a node may serve anonymous HTTP callers, and whom a node without an authorizer may serve.
//!
//! An HTTP port reaches the data of all brokers with the node's own permissions, so a node with weaker settings
//! would bypass theirs. Each broker therefore announces its restrictions as flags in its registration.
//!
//! A gap remains during an upgrade: brokers of 0.1.5 announce no flags, so the schema registry of a node
//! without an authorizer admits callers while only such brokers enforce ACLs.

use super::{ANONYMOUS, ListenerSettings, NODE};
use crate::config::ConfigMap;
use crate::ids::BrokerId;
use crate::metadata::{CHECKS_ACLS, DENIES_WITHOUT_ACL, MetadataImage};

/// The flag of a broker whose ACLs apply to `User:ANONYMOUS`, because that is not a super user.
pub const CHECKS_ANONYMOUS: &str = "highwater.checks.anonymous";

/// An HTTP API through which one node serves the data of the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpApi {
    /// Records over HTTP.
    Records,
    /// The schema registry.
    Schemas,
}

impl HttpApi {
    /// Returns the flag of a broker whose settings require authentication for this API, even if the broker does
    /// not open the port.
    pub const fn authentication_flag(self) -> &'static str {
        match self {
            Self::Records => "highwater.authenticates.records",
            Self::Schemas => "highwater.authenticates.schemas",
        }
    }
}

/// A broker's restriction that callers would bypass through the local node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BypassedRestriction {
    /// The broker requires authentication, and the local port does not.
    #[error(
        "broker {0} requires authentication, but this port does not: give this node the same security settings"
    )]
    Authentication(BrokerId),
    /// The broker has a dynamic `ssl.client.auth=required`. HTTP ports derive their rules from static settings.
    #[error(
        "broker {0} now requires client certificates: add ssl.client.auth to this node's file, and restart it"
    )]
    DynamicClientAuth(BrokerId),
    /// The broker's authorizer gives anonymous clients fewer permissions than the local one.
    #[error(
        "broker {0} gives anonymous clients fewer permissions: give this node the same super.users and \
         allow.everyone.if.no.acl.found"
    )]
    Authorization(BrokerId),
    /// The broker's ACLs restrict the caller, and the local node has no authorizer.
    #[error("broker {0} checks ACLs, but this node does not: give this node the same authorizer.class.name")]
    MissingAuthorizer(BrokerId),
}

/// Returns a restriction that the broker `local` would bypass if it served anonymous callers of `api`. Fenced
/// brokers count, so that the port does not open while a secured broker restarts.
pub fn bypassed_restriction(
    image: &MetadataImage,
    local: BrokerId,
    api: HttpApi,
) -> Option<BypassedRestriction> {
    let announces = |id: BrokerId, flag: &str| has_flag(image, id, flag);
    if announces(local, api.authentication_flag()) {
        return None;
    }
    let has_authorizer = announces(local, CHECKS_ACLS);
    image.brokers().find_map(|(id, broker)| {
        let listeners = || broker.endpoints.iter().map(|endpoint| endpoint.listener.as_str());
        // Earlier releases announce no flag for authentication, but the standard listener names imply it.
        let has_sasl_listener = || listeners().any(|name| matches!(name, "SASL_SSL" | "SASL_PLAINTEXT"));
        let is_stricter = |flag| announces(id, flag) && !announces(local, flag);
        if listeners().any(|listener| has_dynamic_client_auth(image, id, listener)) {
            Some(BypassedRestriction::DynamicClientAuth(id))
        } else if id == local {
            None
        } else if announces(id, api.authentication_flag()) || has_sasl_listener() {
            Some(BypassedRestriction::Authentication(id))
        } else if has_authorizer && (is_stricter(CHECKS_ANONYMOUS) || is_stricter(DENIES_WITHOUT_ACL)) {
            Some(BypassedRestriction::Authorization(id))
        } else {
            None
        }
    })
}

/// Returns the brokers other than `local` that have an authorizer. Fenced brokers count.
pub fn acl_enforcing_brokers(image: &MetadataImage, local: BrokerId) -> impl Iterator<Item = BrokerId> {
    image.brokers().map(|(id, _)| id).filter(move |id| *id != local && has_flag(image, *id, CHECKS_ACLS))
}

/// Returns the restriction that `principal` would bypass through `local`, a node without an authorizer.
///
/// Until the cluster has ACLs, an authorizer that allows anonymous callers everything does not count, so that a
/// rolling restart can turn on ACLs without an outage of the schema registry.
pub fn bypassed_acls(image: &MetadataImage, local: BrokerId, principal: &str) -> Option<BypassedRestriction> {
    if principal == NODE {
        return None;
    }
    let has_acls = image.security().acls.iter().next().is_some();
    acl_enforcing_brokers(image, local)
        .find(|id| {
            if has_flag(image, *id, CHECKS_ANONYMOUS) {
                has_acls || has_flag(image, *id, DENIES_WITHOUT_ACL)
            } else {
                has_acls && principal != ANONYMOUS
            }
        })
        .map(BypassedRestriction::MissingAuthorizer)
}

fn has_flag(image: &MetadataImage, broker: BrokerId, flag: &str) -> bool {
    image.broker(broker).is_some_and(|broker| broker.features.iter().any(|feature| feature.name == flag))
}

fn has_dynamic_client_auth(image: &MetadataImage, broker: BrokerId, listener: &str) -> bool {
    const NO_STATIC_CONFIG: &ConfigMap = &ConfigMap::new();
    const SETTING: &str = "ssl.client.auth";
    let layers = image.layers(broker, NO_STATIC_CONFIG);
    // This runs for every anonymous request, and the first condition avoids the allocations of a lookup.
    layers.dynamic.keys().any(|name| name.ends_with(SETTING))
        && ListenerSettings::new(layers, listener).text(SETTING) == Some("required")
}
