//! The part of the cluster metadata that holds ACLs, SCRAM credentials and delegation tokens.

use super::scram::{Hash, ScramCredential};
use super::{Acl, Acls, DelegationToken, Secret};
use crate::metadata::CowMap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A metadata log record that makes one change to the [`SecurityMetadata`]. Add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SecurityRecord {
    /// Adds the ACL if the flag is `true`, and removes it otherwise.
    Acl(Acl, bool),
    /// Sets a user's SCRAM credential for one hash function, or removes it if `None`.
    Credential(String, Hash, Option<ScramCredential>),
    /// Sets the delegation token with this id, or removes it if `None`.
    Token(String, Option<DelegationToken>),
    /// Sets the key from which all brokers derive the same fake SCRAM salt for an unknown user.
    DecoyKey(Secret),
}

/// The cluster's ACLs, SCRAM credentials and delegation tokens. Cloning is cheap, because it only increments a
/// few reference counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SecurityMetadata {
    /// The cluster's ACLs. While a clone of this `Arc` exists, a change allocates a new one, so caches can
    /// detect changes by comparing pointers.
    pub acls: Arc<Acls>,
    /// SCRAM credentials by hash function and user.
    pub credentials: CowMap<(Hash, String), ScramCredential>,
    /// Delegation tokens by id, including expired tokens that have not been removed yet.
    pub tokens: CowMap<String, DelegationToken>,
    pub(crate) decoy_key: Option<Arc<Secret>>,
}

impl SecurityMetadata {
    /// Returns the SCRAM credential to authenticate `user` against, and whether the user has a credential for
    /// `hash`. If not, the returned credential is a realistic fake, so that a client cannot discover which
    /// users exist.
    pub(crate) fn credential(&self, hash: Hash, user: &str) -> (ScramCredential, bool) {
        let template =
            self.credentials.iter_from(&(hash, String::new())).next().map(|(_, template)| template);
        let decoy =
            ScramCredential::decoy(hash, user, self.decoy_key.as_ref().map_or(&[], |key| &key.0), template);
        self.credentials.get(&(hash, user.to_owned())).map_or((decoy, false), |real| (real.clone(), true))
    }

    /// Whether `password` is the password of this SCRAM user. Used for HTTP Basic authentication, which sends
    /// the password in plain text. The check takes milliseconds, even for an unknown user.
    pub fn has_password(&self, hash: Hash, user: &str, password: &str) -> bool {
        let (credential, is_known) = self.credential(hash, user);
        credential.matches_password(hash, password.as_bytes()) && is_known
    }

    pub(crate) fn replay(&mut self, record: &SecurityRecord) {
        match record.clone() {
            SecurityRecord::Acl(acl, is_present) => Arc::make_mut(&mut self.acls).set(&acl, is_present),
            SecurityRecord::Credential(user, hash, credential) => {
                set(&mut self.credentials, (hash, user), credential);
            }
            SecurityRecord::Token(id, token) => set(&mut self.tokens, id, token),
            SecurityRecord::DecoyKey(key) => self.decoy_key = Some(Arc::new(key)),
        }
    }

    /// Returns the records that transform `before` into this state.
    pub(crate) fn changes_since(&self, before: &Self) -> Vec<SecurityRecord> {
        let key = self.decoy_key.as_deref().filter(|_| self.decoy_key != before.decoy_key);
        let mut records = Vec::from_iter(key.cloned().map(SecurityRecord::DecoyKey));
        for (source, other, is_present) in [(before, self, false), (self, before, true)] {
            let changed = source.acls.iter().filter(|acl| !other.acls.contains(acl));
            records.extend(changed.map(|acl| SecurityRecord::Acl(acl.clone(), is_present)));
        }
        let credentials = changes(&before.credentials, &self.credentials);
        records.extend(
            credentials.map(|((hash, user), credential)| SecurityRecord::Credential(user, hash, credential)),
        );
        records.extend(
            changes(&before.tokens, &self.tokens).map(|(id, token)| SecurityRecord::Token(id, token)),
        );
        records
    }
}

fn set<K: Ord + Clone, V: Clone>(map: &mut CowMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

fn changes<K: Ord + Clone, V: Clone + PartialEq>(
    before: &CowMap<K, V>,
    current: &CowMap<K, V>,
) -> impl Iterator<Item = (K, Option<V>)> {
    let removed =
        before.iter().filter(|(key, _)| !current.contains_key(*key)).map(|(key, _)| (key.clone(), None));
    let changed = current.iter().filter(|(key, value)| before.get(*key) != Some(*value));
    removed.chain(changed.map(|(key, value)| (key.clone(), Some(value.clone()))))
}
