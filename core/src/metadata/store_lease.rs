//! What the metadata know of the cluster's lease on its object store (`highwater_tier::lease`).
//!
//! A controller commits a random token before it writes that token into the store. So a lease with another token was written by
//! a cluster that shares these metadata only up to some point: a copy of the disks.

use super::controller::{Controller, Plan};
use super::features::{FORMAT_FEATURE, FORMAT_STORE_LEASE};
use super::image::MetadataImage;
use super::records::Record;
use crate::ids::{BrokerId, LeaderEpoch};
use serde::{Deserialize, Serialize};

/// How many tokens are remembered. A request that arrives after so many elections makes the cluster doubt its own lease.
const TOKENS_MAX: usize = 16;

/// What a broker announces whose own settings name an object store. No feature that could be finalized.
pub const HAS_STORE: &str = "highwater.has.store";

/// What a broker announces that has an authorizer. No feature that could be finalized.
pub const CHECKS_ACLS: &str = "highwater.checks.acls";

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreLease {
    /// The tokens that this cluster has drawn last, the oldest first.
    pub tokens: Vec<u64>,
    /// The epoch of the controller that holds the lease. Nodes write to the store only in that epoch.
    pub held_in: Option<LeaderEpoch>,
    /// A checksum of the store's URL, when the lease was last held.
    pub place: Option<u32>,
}

impl MetadataImage {
    /// Whether the cluster needs a lease to write to its store. If so, its brokers also upload on request.
    pub fn takes_store_lease(&self) -> bool {
        self.level(FORMAT_FEATURE) >= FORMAT_STORE_LEASE
    }

    /// The registered brokers that have announced this feature, or that have not. Earlier releases are in neither list.
    pub fn brokers_announcing(&self, feature: &str, has_it: bool) -> Vec<BrokerId> {
        let brokers = self.brokers().filter(|(_, broker)| {
            broker.announces_settings() && broker.features.iter().any(|it| it.name == feature) == has_it
        });
        brokers.map(|(id, _)| id).collect()
    }
}

impl Controller {
    /// Plans a token, with which the controller then asks for the lease. `in_store` is the token that the store has now.
    pub fn plan_lease_token(&self, token: u64, in_store: Option<u64>) -> Plan<()> {
        let mut lease = StoreLease { held_in: None, ..self.latest().store_lease().clone() };
        lease.tokens.retain(|known| *known != token);
        lease.tokens.push(token);
        if lease.tokens.len() > TOKENS_MAX {
            // A store that refuses writes keeps its token through any number of elections.
            let oldest = usize::from(Some(lease.tokens[0]) == in_store);
            lease.tokens.remove(oldest);
        }
        Plan { records: vec![Record::StoreLease(lease)], response: () }
    }

    /// Plans that the controller of this epoch holds the lease of the store at this place.
    pub fn plan_lease_held(&self, epoch: LeaderEpoch, place: u32) -> Plan<()> {
        let tokens = self.latest().store_lease().tokens.clone();
        let lease = StoreLease { tokens, held_in: Some(epoch), place: Some(place) };
        Plan { records: vec![Record::StoreLease(lease)], response: () }
    }

    /// Plans that nobody holds the lease, and answers the cluster's tokens. The commit shows that no successor has drawn another.
    pub fn plan_lease_lost(&self) -> Plan<Vec<u64>> {
        let lease = StoreLease { held_in: None, ..self.latest().store_lease().clone() };
        Plan { response: lease.tokens.clone(), records: vec![Record::StoreLease(lease)] }
    }

    /// Plans that the cluster forgets its tokens, and so takes the lease no more. For metadata that have gone back in time: they
    /// know the lease, but not all that was written under it.
    pub fn plan_lease_disowned(&self) -> Plan<()> {
        let lease = StoreLease { place: self.latest().store_lease().place, ..StoreLease::default() };
        Plan { records: vec![Record::StoreLease(lease)], response: () }
    }

    /// Plans that the cluster goes on under a new claim on its store, with all that it has.
    pub fn plan_reclaimed(&self, generation: u32) -> Plan<()> {
        let is_news = self.latest().restored_generation() < generation;
        Plan { records: Vec::from_iter(is_news.then_some(Record::Restored { generation })), response: () }
    }
}
