//! The identity of a web UI user, on whose behalf a node's internal client connects to the brokers.
//!
//! The client connects through the inter-node listener, so it starts with all permissions. It then names the
//! user in a SaslAuthenticate request, after which the connection has that user's ACLs, quotas and address.
//! Earlier releases respond with ILLEGAL_SASL_STATE.

use super::{NodeSecurity, Rights};
use crate::audit::Actor;
use bytes::Bytes;
use highwater_core::security::{NODE, Operation, Resource};
use highwater_protocol::messages::SaslAuthenticateRequest;
use highwater_protocol::{decode_response, request_frame};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// The prefix of a postcard-encoded [`UiUser`] in the bytes of a SaslAuthenticate request.
const MAGIC: &[u8] = b"HWP1";
/// The version of the SaslAuthenticate request that names the user.
const VERSION: i16 = 1;

/// A user on whose behalf a node's internal client connects to the brokers. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Person {
    /// The user's identity and the way in which it was established.
    pub identity: Identity,
    /// The IP address of the user's browser or HTTP client.
    pub host: IpAddr,
}

/// How a user authenticated to the web UI. Other nodes decode variants by position, so new variants must be
/// appended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Identity {
    /// The user authenticated as this principal.
    User(String),
    /// The user authenticated with `highwater.admin.password`.
    Admin,
    /// The user connected from the node's own machine, which requires no password.
    Local,
    /// Not a web UI user, but the principal that owns an HTTP consumer instance, named for the audit log. The
    /// HTTP port has already checked its permissions.
    OverHttp(String),
}

impl Person {
    /// Returns the SaslAuthenticate request that makes a connection act as this user.
    pub fn request(&self) -> SaslAuthenticateRequest {
        let auth_bytes =
            [MAGIC, &postcard::to_allocvec(self).expect("postcard can serialize a UI user")].concat().into();
        SaslAuthenticateRequest { auth_bytes }
    }

    /// Returns [`Self::request`] as a length-prefixed frame.
    pub fn introduction(&self) -> Bytes {
        request_frame(&self.request(), VERSION, 0, None).expect("a principal fits in a request")
    }

    /// Whether the response to [`Self::request`], given without its length prefix, confirms that the connection
    /// now acts as the user.
    pub fn is_accepted(answer: Vec<u8>) -> bool {
        decode_response::<SaslAuthenticateRequest>(&answer.into(), VERSION)
            .is_ok_and(|(_, response)| !response.error_code.is_error())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(MAGIC)?).ok()
    }

    /// Returns the principal if this is a user whose ACLs the brokers check.
    pub fn user(&self) -> Option<&str> {
        match &self.identity {
            Identity::User(principal) => Some(principal),
            Identity::Admin | Identity::Local | Identity::OverHttp(_) => None,
        }
    }

    /// Returns the principal whose permissions apply: the user's own, or else the node's.
    pub(crate) fn principal(&self) -> Arc<str> {
        self.user().unwrap_or(NODE).into()
    }

    pub(crate) const fn is_in_web_ui(&self) -> bool {
        !matches!(self.identity, Identity::OverHttp(_))
    }

    pub(crate) fn actor(&self) -> Actor {
        let user = match &self.identity {
            Identity::User(principal) | Identity::OverHttp(principal) => principal,
            Identity::Admin => "WebUI:admin",
            Identity::Local => "WebUI:local",
        };
        let via = if self.is_in_web_ui() { "web UI" } else { "HTTP" };
        Actor { user: user.into(), from: self.host, via: via.into(), client_id: None }
    }
}

/// The permissions of a web UI or HTTP user under the current ACLs. The default allows everything.
#[derive(Clone, Debug, Default)]
pub struct Permissions(Option<Arc<Rights>>);

impl Permissions {
    /// Returns the permissions of a web UI user on this node.
    pub fn of(person: &Person, security: &Arc<NodeSecurity>) -> Self {
        Self::of_client(&person.principal(), person.host, security)
    }

    /// Returns the permissions of `principal` when it connects from `host`.
    pub fn of_client(principal: &Arc<str>, host: IpAddr, security: &Arc<NodeSecurity>) -> Self {
        Self(security.rights(principal, host))
    }

    /// Whether ACLs are checked for this user. `false` for a super user, or if the node has no authorizer.
    pub const fn are_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the ACLs allow the operation, decided in the same way as for a Kafka request.
    pub fn allow(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_none_or(|rights| rights.allow(operation, resource))
    }

    /// Counts and logs a denial in the web UI.
    pub fn report(&self, operation: Operation, resource: Resource<'_>) {
        self.report_of("WebUI", operation, resource);
    }

    /// Counts and logs a denial. `request` names the denied request in the log.
    pub fn report_of(&self, request: &str, operation: Operation, resource: Resource<'_>) {
        if let Some(rights) = &self.0 {
            rights.report(request, operation, resource);
        }
    }
}
