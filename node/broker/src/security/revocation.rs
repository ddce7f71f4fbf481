//! Ends the connections of a user that is removed. Kafka lets them go on until they must log in again, which by default is never.

use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::Hash;
use highwater_core::sorted::SortedMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// What a login has rested on. A new password is the same account: a rotation must not end running clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Account {
    /// A user in the JAAS entry of a listener.
    Plain {
        listener: Arc<str>,
        user: String,
    },
    Scram {
        hash: Hash,
        user: String,
    },
    Token {
        id: String,
    },
}

impl Account {
    /// `None` for a token of OAUTHBEARER, whose session ends with the token.
    pub(super) fn of(mechanism: Mechanism, listener: &Arc<str>, user: &str, is_token: bool) -> Option<Self> {
        let user = user.to_owned();
        match mechanism {
            Mechanism::Plain => Some(Self::Plain { listener: listener.clone(), user }),
            Mechanism::Scram(_) if is_token => Some(Self::Token { id: user }),
            Mechanism::Scram(hash) => Some(Self::Scram { hash, user }),
            Mechanism::OAuthBearer => None,
        }
    }
}

/// Shared by all connections of an account. Each looks at it before each request.
#[derive(Debug, Default)]
pub(super) struct Standing {
    is_revoked: AtomicBool,
}

impl Standing {
    pub(super) fn is_revoked(&self) -> bool {
        self.is_revoked.load(Relaxed)
    }

    pub(super) fn revoke(&self) {
        self.is_revoked.store(true, Relaxed);
    }
}

/// The accounts that are logged in.
#[derive(Debug, Default)]
pub(super) struct LoggedIn(SortedMap<Account, Weak<Standing>>);

impl LoggedIn {
    pub(super) fn enter(&mut self, account: Account) -> Arc<Standing> {
        let shared = self.0.entry(account).or_default();
        shared.upgrade().unwrap_or_else(|| {
            let standing = Arc::default();
            *shared = Arc::downgrade(&standing);
            standing
        })
    }

    /// Revokes the accounts that no longer exist, and forgets those without connections.
    pub(super) fn revoke_unless(&mut self, mut exists: impl FnMut(&Account) -> bool) {
        self.0.retain(|account, standing| match standing.upgrade() {
            Some(standing) if !exists(account) => {
                standing.revoke();
                false
            }
            standing => standing.is_some(),
        });
    }
}
