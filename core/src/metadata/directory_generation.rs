//! Recognises a copy of a data directory that was taken during the broker's last run.
//!
//! Such a copy looks like a crash. Replicated partitions are compared with their other replicas, but a sole replica has
//! none. While its sole replicas grow, a broker therefore increments a counter in its directory, the *generation*, and
//! then has the controller store it. A directory that returns with a lower generation was rolled back.

use super::cow_map::CowMap;
use super::image::MetadataImage;
use super::records::{FeatureRange, Record};
use super::{Controller, Plan};
use crate::ids::{BrokerEpoch, BrokerId};

const FEATURE_PREFIX: &str = "highwater.directory.generation=";

/// The last generation that each broker has reported, with the broker epoch of the report.
pub(super) type DirectoryGenerations = CowMap<BrokerId, (BrokerEpoch, u64)>;

/// Returns the feature through which a registration announces the generation with which its process has started.
pub fn announce_directory_generation(generation: u64) -> FeatureRange {
    FeatureRange { name: format!("{FEATURE_PREFIX}{generation}"), min: 0, max: 0 }
}

/// Returns the generation that a registration's `features` announce.
pub(super) fn announced_generation(features: &[FeatureRange]) -> Option<u64> {
    features.iter().find_map(|it| it.name.strip_prefix(FEATURE_PREFIX)?.parse().ok())
}

impl MetadataImage {
    /// Returns the last generation that the registered process of `broker` has reported, or 0 if there is none.
    pub fn directory_generation(&self, broker: BrokerId) -> u64 {
        match (self.directory_generations.get(&broker), self.broker(broker)) {
            (Some((epoch, generation)), Some(registration)) if *epoch == registration.epoch => *generation,
            _ => 0,
        }
    }

    /// Whether the `features` of a new process announce a lower generation than its predecessor has reported.
    pub(super) fn has_older_generation(&self, broker: BrokerId, features: &[FeatureRange]) -> bool {
        announced_generation(features)
            .is_some_and(|generation| generation < self.directory_generation(broker))
    }

    /// Returns the records that transform the generations in `before` into this image's.
    pub(super) fn generation_changes_since(&self, before: &DirectoryGenerations) -> Vec<Record> {
        let changed = self.directory_generations.iter().filter(|(id, entry)| before.get(id) != Some(entry));
        changed
            .map(|(&broker, &(epoch, generation))| Record::DirectoryGeneration { broker, epoch, generation })
            .collect()
    }
}

impl Controller {
    /// Plans to store the `generation` that the process `incarnation` has synced to its directory. Ignores a late
    /// report, and one from a process that is not registered.
    pub fn plan_directory_generation(
        &self,
        broker: BrokerId,
        incarnation: [u8; 16],
        generation: u64,
    ) -> Plan<()> {
        let image = self.latest();
        let mut records = Vec::new();
        if let Some(registration) = image.broker(broker)
            && registration.incarnation == incarnation
            && generation > image.directory_generation(broker)
            && image.supports_redundancy()
        {
            records.push(Record::DirectoryGeneration { broker, epoch: registration.epoch, generation });
        }
        Plan { records, response: () }
    }
}
