//! The identity of a web UI user, on whose behalf a node's internal client connects to the brokers.
//!
//! The client connects through the inter-node listener, so it starts with all permissions. It then names the
//! user in a SaslAuthenticate request, after which the connection has that user's ACLs, quotas and address.
//! Earlier releases respond with ILLEGAL_SASL_STATE.

use super::{ConnectionPermissions, NodeSecurity};
use bytes::Bytes;
use highwater_core::security::{NODE, Operation, Resource};
use highwater_protocol::messages::SaslAuthenticateRequest;
use highwater_protocol::{decode_response, request_frame};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// The prefix of a postcard-encoded [`UiUser`] in the bytes of a SaslAuthenticate request.
const MAGIC: &[u8] = b"HWP1";
/// The version of the SaslAuthenticate request with which a node's internal client names the web UI user that
/// it acts for.
const VERSION: i16 = 1;

/// A web UI or HTTP user on whose behalf a node's internal client connects to the brokers. See the
/// [module](self).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UiUser {
    /// The user's identity and the way in which it was established.
    pub identity: UiIdentity,
    /// The IP address of the user's browser or HTTP client.
    pub host: IpAddr,
}

/// How a user authenticated to the web UI. Other nodes decode variants by position, so new variants must be
/// appended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UiIdentity {
    /// The user authenticated as this principal.
    User(String),
    /// The user authenticated with `highwater.admin.password`.
    Admin,
    /// The user connected from the host on which the node runs, which requires no password.
    Local,
    /// Not a web UI user, but the principal that owns an HTTP consumer instance, named for the audit log. The
    /// HTTP port has already checked its permissions.
    OverHttp(String),
}

impl UiUser {
    /// Returns the SaslAuthenticate request that makes a connection act as this user.
    pub fn request(&self) -> SaslAuthenticateRequest {
        let auth_bytes =
            [MAGIC, &postcard::to_vec(self).expect("postcard can serialize a UI user")].concat().into();
        SaslAuthenticateRequest { auth_bytes }
    }

    /// Returns [`Self::request`] as a length-prefixed frame.
    pub fn request_frame(&self) -> Bytes {
        request_frame(&self.request(), VERSION, 0, None).expect("a principal fits in a request")
    }

    /// Whether the response to [`Self::request`], given without its length prefix, confirms that the connection
    /// now acts as the user.
    pub fn is_accepted(response_bytes: Vec<u8>) -> bool {
        decode_response::<SaslAuthenticateRequest>(&response_bytes.into(), VERSION)
            .is_ok_and(|(_, response)| !response.error_code.is_error())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(MAGIC)?).ok()
    }

    /// Returns the principal of a web UI user who logged in as a broker user, and whose ACLs the brokers
    /// therefore check. Returns `None` for all other identities, which act with the node's permissions.
    pub fn user(&self) -> Option<&str> {
        match &self.identity {
            UiIdentity::User(principal) => Some(principal),
            UiIdentity::Admin | UiIdentity::Local | UiIdentity::OverHttp(_) => None,
        }
    }

    /// Returns the principal whose permissions apply: the user's own for [`UiIdentity::User`], and the node's
    /// for all other identities.
    pub(crate) fn principal(&self) -> Arc<str> {
        self.user().unwrap_or(NODE).into()
    }

    pub(crate) const fn is_in_web_ui(&self) -> bool {
        !matches!(self.identity, UiIdentity::OverHttp(_))
    }
}

/// The permissions of a web UI or HTTP user under the current ACLs. The default allows everything.
#[derive(Clone, Debug, Default)]
pub struct UserPermissions(Option<Arc<ConnectionPermissions>>);

impl UserPermissions {
    /// Returns the permissions of a web UI user on this node.
    pub fn for_ui_user(ui_user: &UiUser, security: &Arc<NodeSecurity>) -> Self {
        Self::for_client(&ui_user.principal(), ui_user.host, security)
    }

    /// Returns the permissions of `principal` when it connects from `host`.
    pub fn for_client(principal: &Arc<str>, host: IpAddr, security: &Arc<NodeSecurity>) -> Self {
        Self(security.permissions(principal, host))
    }

    /// Whether ACLs are checked for this user. `false` for a super user, or if the node has no authorizer.
    pub const fn is_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the ACLs allow the operation, decided in the same way as for a Kafka request.
    pub fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_none_or(|permissions| permissions.is_allowed(operation, resource))
    }

    /// Counts and logs that the ACLs denied a web UI user this operation. Does nothing for an unrestricted
    /// user.
    pub fn report_ui_denial(&self, operation: Operation, resource: Resource<'_>) {
        self.report_denial("WebUI", operation, resource);
    }

    /// Counts and logs that the ACLs denied the user this operation. `request` names the denied request in the
    /// log. Does nothing for an unrestricted user.
    pub fn report_denial(&self, request: &str, operation: Operation, resource: Resource<'_>) {
        if let Some(permissions) = &self.0 {
            permissions.report_denial(request, operation, resource);
        }
    }
}
