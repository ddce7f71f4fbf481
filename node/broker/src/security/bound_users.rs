//! Applies each broker's `highwater.oauth.bound.users` on all nodes, so that a node without the setting is no way
//! around it. Brokers announce their values in their registrations.

use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::security::ListenerSettings;
use highwater_core::security::sasl::{
    BearerValidator, BoundUsers, OAuthClaims, SigningKeyId, TokenRejection,
};
use highwater_core::time::Timestamp;
use parking_lot::RwLock;
use std::sync::Arc;

/// Returns the flag that announces this node's value, if it has one.
pub(super) fn flag(fixed: &ConfigMap) -> Option<String> {
    let users = ListenerSettings::from_static_config(fixed, "").text(BoundUsers::SETTING)?;
    Some(format!("{}={users}", BoundUsers::SETTING))
}

/// The values of the other brokers. Fenced brokers count, so that a restart does not lift a restriction.
#[derive(Debug, Default)]
pub(super) struct AnnouncedBoundUsers(RwLock<Vec<(BrokerId, BoundUsers)>>);

impl AnnouncedBoundUsers {
    pub(super) fn update(&self, image: &MetadataImage, local: BrokerId) {
        let announced = image.brokers().filter(|(id, _)| *id != local).filter_map(|(id, broker)| {
            let mut pairs = broker.features.iter().filter_map(|feature| feature.name.split_once('='));
            let (name, users) = pairs.find(|(name, _)| *name == BoundUsers::SETTING)?;
            let config = ConfigMap::from_iter([(name.to_owned(), users.to_owned())]);
            Some((id, BoundUsers::from_settings(ListenerSettings::from_static_config(&config, ""))))
        });
        *self.0.write() = announced.collect();
    }

    fn check(&self, claims: &OAuthClaims) -> Result<(), TokenRejection> {
        self.0.read().iter().try_for_each(|(id, users)| {
            users
                .check(claims)
                .map_err(|rejection| TokenRejection::Invalid(format!("{rejection} on broker {id}")))
        })
    }

    /// Whether a broker refuses the tokens of `principal` that are not bound to a key.
    pub(super) fn requires_key(&self, principal: &str) -> bool {
        if self.0.read().is_empty() {
            return false;
        }
        let user = principal.strip_prefix("User:").unwrap_or(principal).to_owned();
        let unbound = OAuthClaims { user, key: None, expires: Timestamp(0), signing_key: SigningKeyId(0) };
        self.check(&unbound).is_err()
    }
}

/// Adds the other brokers' restrictions to a listener's validator.
#[derive(Debug)]
pub(super) struct ClusterValidator {
    pub(super) local: Arc<dyn BearerValidator>,
    pub(super) bound_users: Arc<AnnouncedBoundUsers>,
}

impl BearerValidator for ClusterValidator {
    fn has_keys(&self) -> bool {
        self.local.has_keys()
    }

    fn verify(&self, token: &str, now: Timestamp) -> Result<OAuthClaims, TokenRejection> {
        let claims = self.local.verify(token, now)?;
        self.bound_users.check(&claims)?;
        Ok(claims)
    }

    fn key_set_version(&self) -> u64 {
        self.local.key_set_version()
    }

    fn is_withdrawn(&self, key: SigningKeyId) -> bool {
        self.local.is_withdrawn(key)
    }
}
