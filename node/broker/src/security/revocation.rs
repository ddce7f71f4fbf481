//! Closes the connections of a user whose password is replaced or removed. Kafka keeps them open until they must
//! re-authenticate, which by default is never.

use super::admission::Admission;
use highwater_core::security::scram::Hash;
use highwater_core::sorted::SortedMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// The credential with which a client has authenticated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AuthenticatedAccount {
    /// A login that ends when the digest of its passwords changes.
    Password {
        passwords: UserPasswords,
        digest: Vec<u8>,
    },
    Token {
        id: String,
    },
    /// All clients that entered an HTTP port in one way. They are revoked when the port stops accepting it.
    HttpAdmission(Admission),
}

/// The passwords of one user on which a login depends. A Kafka connection depends on one. An HTTP login depends on all,
/// because HTTP names no mechanism, so an administrator cannot know which of them a client has used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UserPasswords {
    pub(super) user: String,
    pub(super) scram_hashes: Vec<Hash>,
    /// The listeners whose JAAS configuration holds a PLAIN password.
    pub(super) plain_listeners: Vec<Arc<str>>,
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
