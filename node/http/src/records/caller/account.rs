//! Distinguishes the removal of a user from the other reasons for which a login ends.

use super::{Caller, CallerInner};
use crate::records::Gateway;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::Hash;
use highwater_core::security::{ListenerSettings, jaas};
use highwater_rest::{RestApiError, RestErrorCode};

impl Caller {
    /// Fails if the caller authenticated with a password, and its user no longer has any. The cluster does not
    /// know whether the user of a token or certificate still exists.
    pub(crate) fn check_user_exists(&self, gateway: &Gateway) -> Result<(), RestApiError> {
        let CallerInner { login, node, .. } = &*self.0;
        let is_password_based = login.has_credentials() && !login.is_token_based();
        let user = login.principal.strip_prefix("User:").unwrap_or(&login.principal);
        if !is_password_based || login.is_valid(node.clock().timestamp()) || has_password(gateway, user) {
            return Ok(());
        }
        let message = "The user was removed. Connect again with current credentials.";
        Err(RestApiError::new(RestErrorCode::Unauthenticated, message))
    }
}

/// Returns whether `user` has a SCRAM credential, or a PLAIN password at this port or a client listener.
fn has_password(Gateway { node, access, .. }: &Gateway, user: &str) -> bool {
    let image = node.image();
    let has_scram = |hash: Hash| image.security().credentials.contains_key(&(hash, user.to_owned()));
    let has_plain = |listener: &str| {
        let settings = ListenerSettings::new(image.layers(node.id(), node.static_config()), listener);
        let entry = settings.with_mechanism(Mechanism::Plain).text("sasl.jaas.config").unwrap_or_default();
        jaas::options(entry).is_ok_and(|options| options.contains_key(&format!("user_{user}")))
    };
    Hash::ALL.into_iter().any(has_scram)
        || access.listeners.iter().map(String::as_str).chain([access.port]).any(has_plain)
}
