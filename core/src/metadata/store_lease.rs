//! The metadata's record of the cluster's lease on its object store (`highwater_tier::lease`), and the plans
//! that update it.
//!
//! A controller commits a random token before it writes that token to the store. A lease with an unknown token
//! was therefore written by a cluster whose metadata has diverged from this cluster's, that is, by one that
//! runs on a copy of the disks.

use super::controller::{Controller, Plan};
use super::features::{FORMAT_FEATURE, FORMAT_STORE_LEASE};
use super::image::MetadataImage;
use super::records::Record;
use crate::ids::{BrokerId, LeaderEpoch};
use serde::{Deserialize, Serialize};

/// The maximum number of lease tokens that the metadata retains. A token is a random number that a controller
/// writes to the object store to identify the lease as this cluster's. If such a write arrives only after this
/// many newer tokens were generated, the cluster no longer recognizes the lease as its own.
const TOKENS_MAX: usize = 16;

/// The feature name that a broker announces if its own settings name an object store. It is only a flag, and
/// cannot be finalized.
pub const HAS_STORE: &str = "highwater.has.store";

/// The feature name that a broker announces if it has an authorizer. It is only a flag, and cannot be
/// finalized.
pub const CHECKS_ACLS: &str = "highwater.checks.acls";

/// The feature name that a broker announces if its authorizer denies access to resources without an ACL. It is only a
/// flag, and cannot be finalized. Releases below metadata level 8 never announce it.
pub const DENIES_WITHOUT_ACL: &str = "highwater.denies.without.acl";

/// The metadata's record of the lease that permits this cluster to write to its object store. The lease keeps a
/// cluster that runs on a copy of the disks from writing there too. See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreLease {
    /// The random numbers that this cluster's controllers most recently generated to identify their lease on
    /// the object store, oldest first. A lease in the store with any other token is treated as another
    /// cluster's.
    pub tokens: Vec<u64>,
    /// The epoch of the controller that holds the cluster's lease on the object store, or `None` if the lease
    /// is not held. Nodes write to the store only during that epoch.
    pub holder_epoch: Option<LeaderEpoch>,
    /// A checksum of the object store's URL at the time when the cluster last held the lease, or `None` if it
    /// never has.
    pub url_checksum: Option<u32>,
}

impl MetadataImage {
    /// Whether the metadata level is high enough that the cluster needs a lease to write to its object store.
    /// From the same level on, brokers also upload their logs on request, to bring a backup up to date.
    pub fn supports_store_lease(&self) -> bool {
        self.feature_level(FORMAT_FEATURE) >= FORMAT_STORE_LEASE
    }

    /// Returns the registered brokers that list `feature` in their registration if `is_announced` is true, or
    /// those that do not if it is false. Brokers of earlier releases, which announce none of their settings,
    /// appear in neither result.
    pub fn brokers_announcing(&self, feature: &str, is_announced: bool) -> Vec<BrokerId> {
        let brokers = self.brokers().filter(|(_, broker)| {
            broker.has_announced_settings()
                && broker.features.iter().any(|range| range.name == feature) == is_announced
        });
        brokers.map(|(id, _)| id).collect()
    }
}

impl Controller {
    /// Plans to record `token`, a new random number with which the controller then acquires the lease on the
    /// object store. Also marks the lease as not held.
    ///
    /// The metadata retains `TOKENS_MAX` tokens, and evicts the oldest beyond that. It never evicts
    /// `stored_token`, the token currently in the store.
    pub fn plan_lease_token(&self, token: u64, stored_token: Option<u64>) -> Plan<()> {
        let mut lease = StoreLease { holder_epoch: None, ..self.latest().store_lease().clone() };
        lease.tokens.retain(|existing| *existing != token);
        lease.tokens.push(token);
        if lease.tokens.len() > TOKENS_MAX {
            // A store that rejects writes retains its token through any number of elections.
            let oldest = usize::from(Some(lease.tokens[0]) == stored_token);
            lease.tokens.remove(oldest);
        }
        Plan { records: vec![Record::StoreLease(lease)], response: () }
    }

    /// Plans to record that the controller of `epoch` holds the lease on the object store whose URL has the
    /// checksum `url_checksum`. Nodes may then write to that store.
    pub fn plan_lease_held(&self, epoch: LeaderEpoch, url_checksum: u32) -> Plan<()> {
        let tokens = self.latest().store_lease().tokens.clone();
        let lease = StoreLease { tokens, holder_epoch: Some(epoch), url_checksum: Some(url_checksum) };
        Plan { records: vec![Record::StoreLease(lease)], response: () }
    }

    /// Plans to record that the cluster does not hold the lease on its object store, and replies with the
    /// tokens that identify this cluster's leases. A successful commit proves that no later controller has
    /// generated another token, so a lease with an unlisted token belongs to another cluster.
    pub fn plan_lease_lost(&self) -> Plan<Vec<u64>> {
        let lease = StoreLease { holder_epoch: None, ..self.latest().store_lease().clone() };
        Plan { response: lease.tokens.clone(), records: vec![Record::StoreLease(lease)] }
    }

    /// Plans to give up the lease on the object store, by discarding the random tokens by which the cluster
    /// recognizes that lease as its own. It then no longer acquires the lease. Used when the metadata is older
    /// than the backup in the store. Such rolled-back metadata still has a valid token, but lacks some of the
    /// later writes to the store.
    pub fn plan_lease_disowned(&self) -> Plan<()> {
        let lease =
            StoreLease { url_checksum: self.latest().store_lease().url_checksum, ..StoreLease::default() };
        Plan { records: vec![Record::StoreLease(lease)], response: () }
    }

    /// Plans to record that an operator has made this cluster, with its current data, the owner of its object
    /// store again. `generation` is that of the new ownership marker, the object that names the store's owner.
    /// Produces no record unless `generation` is newer than the recorded one.
    pub fn plan_reclaimed(&self, generation: u32) -> Plan<()> {
        let is_newer = self.latest().restored_generation() < generation;
        Plan { records: Vec::from_iter(is_newer.then_some(Record::Restored { generation })), response: () }
    }
}
