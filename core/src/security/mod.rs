//! Client authentication (SASL) and authorization (ACLs). This module generates no randomness: the caller
//! supplies nonces and salts.

mod acl;
pub mod anonymous;
mod authorizer;
pub mod first_users;
pub mod jaas;
pub mod sasl;
pub mod scram;
mod settings;
mod state;
mod token;

pub use acl::{
    Acl, AclError, AclFilter, CLUSTER_NAME, Operation, PatternType, Permission, Resource, ResourceType,
    WILDCARD,
};
pub use authorizer::{AclDecision, AclSubject, Acls, Authorizer};
pub use settings::{
    ClientAuth, ListenerSettings, SaslSettingsError, SecurityProtocol, affects_authentication,
    is_per_listener,
};
pub use state::{SecurityMetadata, SecurityRecord};
pub use token::{DelegationToken, TokenSettings};

use serde::{Deserialize, Serialize};
use std::fmt;
use subtle::ConstantTimeEq;

/// The principal of an unauthenticated client.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
/// The principal of a node's internal requests. No client can have it, because client principals start with
/// `User:`.
pub const NODE: &str = "Node:highwater";

/// Secret bytes, such as a password or key. `Debug` hides them, and comparison runs in constant time.
#[derive(Clone, Default, Eq, Serialize, Deserialize)]
pub struct Secret(pub Vec<u8>);

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// Whether a password has the form `${NAME}`: an unexpanded template placeholder, which anyone could guess.
pub fn is_placeholder(password: &str) -> bool {
    let password = password.trim();
    password.starts_with("${") && password.ends_with('}')
}

/// Formats client-supplied text for a log or error message: truncates it to 250 bytes, quotes it and escapes
/// control characters.
pub fn quoted(text: &str) -> String {
    const BYTES_MAX: usize = 250;
    let prefix = &text[..text.floor_char_boundary(BYTES_MAX)];
    format!("{prefix:?}{}", if prefix.len() < text.len() { "..." } else { "" })
}
