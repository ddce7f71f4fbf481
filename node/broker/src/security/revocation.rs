//! Closes the connections of a user whose account is removed. Kafka keeps them open until they must
//! re-authenticate, which by default is never.

use super::admission::Admission;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::Hash;
use highwater_core::sorted::SortedMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// The PLAIN user, SCRAM user or delegation token with which a client has authenticated. A password change
/// leaves the account the same, so that a rotation does not disconnect running clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AuthenticatedAccount {
    /// A PLAIN user in the JAAS configuration of a listener.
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
    /// A password sent over HTTP, which is the exception: its login ends when any password of the user changes. HTTP
    /// names no mechanism, so an administrator cannot know which of the passwords a client has used.
    HttpPassword {
        user: String,
        listeners: Vec<Arc<str>>,
        password_digest: Vec<u8>,
    },
    /// All clients that entered an HTTP port in one way. They are revoked when the port stops accepting it.
    HttpAdmission(Admission),
}

impl AuthenticatedAccount {
    /// Returns the account that a successful authentication used. Returns `None` for OAUTHBEARER, whose session
    /// ends when its token expires.
    pub(super) fn for_mechanism(
        mechanism: Mechanism,
        listener: &Arc<str>,
        user: &str,
        is_token: bool,
    ) -> Option<Self> {
        let user = user.to_owned();
        match mechanism {
            Mechanism::Plain => Some(Self::Plain { listener: listener.clone(), user }),
            Mechanism::Scram(_) if is_token => Some(Self::Token { id: user }),
            Mechanism::Scram(hash) => Some(Self::Scram { hash, user }),
            Mechanism::OAuthBearer => None,
        }
    }
}

/// The revocation flag that all connections of an account share. Each connection checks it before every
/// request.
#[derive(Debug, Default)]
pub(super) struct AccountStatus {
    is_revoked: AtomicBool,
}

impl AccountStatus {
    pub(super) fn is_revoked(&self) -> bool {
        self.is_revoked.load(Relaxed)
    }

    pub(super) fn revoke(&self) {
        self.is_revoked.store(true, Relaxed);
    }
}

/// The accounts that have authenticated connections, each with the revocation flag that those connections
/// share.
#[derive(Debug, Default)]
pub(super) struct ActiveAccounts(SortedMap<AuthenticatedAccount, Weak<AccountStatus>>);

impl ActiveAccounts {
    pub(super) fn register(&mut self, account: AuthenticatedAccount) -> Arc<AccountStatus> {
        let shared = self.0.entry(account).or_default();
        shared.upgrade().unwrap_or_else(|| {
            let status = Arc::default();
            *shared = Arc::downgrade(&status);
            status
        })
    }

    /// Revokes the accounts for which `exists` returns `false`, and removes them and all accounts without
    /// connections from the map.
    pub(super) fn revoke_unless(&mut self, mut exists: impl FnMut(&AuthenticatedAccount) -> bool) {
        self.0.retain(|account, status| match status.upgrade() {
            Some(status) if !exists(account) => {
                status.revoke();
                false
            }
            status => status.is_some(),
        });
    }
}
