//! A person in the web UI, for whom a node's own client connects to the brokers.
//!
//! The client has passed the listener for nodes, so it may do everything. It then names the person in a SaslAuthenticate, and from
//! there on the connection has that person's ACLs, quotas and address. Earlier releases answer with ILLEGAL_SASL_STATE.

use super::{NodeSecurity, Rights};
use crate::audit::Actor;
use bytes::Bytes;
use highwater_core::security::{NODE, Operation, Resource};
use highwater_protocol::messages::SaslAuthenticateRequest;
use highwater_protocol::{decode_response, request_frame};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// What stands before the postcard of a [`Person`].
const MAGIC: &[u8] = b"HWP1";
/// Of SaslAuthenticate.
const VERSION: i16 = 1;

/// See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Person {
    /// Who it is.
    pub identity: Identity,
    /// Where the browser is.
    pub host: IpAddr,
}

/// How somebody has got into the web UI. Other nodes read the position of a variant, so new ones go last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Identity {
    /// As the user with this principal.
    User(String),
    /// With `highwater.admin.password`.
    Admin,
    /// From the node's own machine, where no password is needed.
    Local,
    /// Not in the web UI: the owner of a consumer instance, named for the audit log. The HTTP port has checked its permissions.
    OverHttp(String),
}

impl Person {
    /// The request that names this person.
    pub fn request(&self) -> SaslAuthenticateRequest {
        let auth_bytes =
            [MAGIC, &postcard::to_allocvec(self).expect("postcard can write all of it")].concat().into();
        SaslAuthenticateRequest { auth_bytes }
    }

    /// The same as a frame, its length first.
    pub fn introduction(&self) -> Bytes {
        request_frame(&self.request(), VERSION, 0, None).expect("a principal fits in a request")
    }

    /// Whether the answer to that, without its length, says that the connection now is the person's.
    pub fn is_accepted(answer: Vec<u8>) -> bool {
        decode_response::<SaslAuthenticateRequest>(&answer.into(), VERSION)
            .is_ok_and(|(_, response)| !response.error_code.is_error())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(MAGIC)?).ok()
    }

    /// The principal, if the person is a user whose ACLs the brokers check.
    pub fn user(&self) -> Option<&str> {
        match &self.identity {
            Identity::User(principal) => Some(principal),
            Identity::Admin | Identity::Local | Identity::OverHttp(_) => None,
        }
    }

    /// Whose permissions apply.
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

/// What a person may do by the present ACLs. The default is everything.
#[derive(Clone, Debug, Default)]
pub struct Permissions(Option<Arc<Rights>>);

impl Permissions {
    /// Those of a person on this node.
    pub fn of(person: &Person, security: &Arc<NodeSecurity>) -> Self {
        Self::of_client(&person.principal(), person.host, security)
    }

    /// Those of a principal at an address.
    pub fn of_client(principal: &Arc<str>, host: IpAddr, security: &Arc<NodeSecurity>) -> Self {
        Self(security.rights(principal, host))
    }

    /// Whether any ACL applies.
    pub const fn are_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Decides as for a request of Kafka's protocol.
    pub fn allow(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_none_or(|rights| rights.allow(operation, resource))
    }

    /// Counts and logs a denial in the web UI.
    pub fn report(&self, operation: Operation, resource: Resource<'_>) {
        self.report_of("WebUI", operation, resource);
    }

    /// Counts and logs the denial of a request of this name.
    pub fn report_of(&self, request: &str, operation: Operation, resource: Resource<'_>) {
        if let Some(rights) = &self.0 {
            rights.report(request, operation, resource);
        }
    }
}
