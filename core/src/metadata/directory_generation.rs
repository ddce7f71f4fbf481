//! Recognises a copy of a data directory that was taken during the broker's last run.
//!
//! Such a copy looks like a crash. Replicated partitions are compared with their other replicas, but a sole replica has
//! none. While its sole replicas grow, a broker therefore increments a counter in its directory, the *generation*, and
//! then has the controller store it. A directory that returns with a lower generation was rolled back.

use super::cow_map::CowMap;
use super::image::MetadataImage;
use super::records::{BrokerRegistration, FeatureRange, Record};
use super::{Controller, Plan};
use crate::ids::{BrokerEpoch, BrokerId};
use crate::registration::persisted_epoch_of;
use serde::{Deserialize, Serialize};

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

/// The state in which a process has found its data directory. Later releases may append fields.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DirectoryAge {
    /// The id of the process, which encodes the broker epoch in the directory.
    incarnation: [u8; 16],
    /// `None` after a clean shutdown, or if the generation is unreadable.
    generation: Option<u64>,
}

impl DirectoryAge {
    /// Returns the age that a registration with this `incarnation` and these `features` announces.
    pub fn announced(incarnation: [u8; 16], features: &[FeatureRange]) -> Self {
        Self { incarnation, generation: announced_generation(features) }
    }
}

impl MetadataImage {
    /// Returns the last generation that the registered process of `broker` has reported, or 0 if there is none.
    pub fn directory_generation(&self, broker: BrokerId) -> u64 {
        match (self.directory_generations.get(&broker), self.broker(broker)) {
            (Some((epoch, generation)), Some(registration)) if *epoch == registration.epoch => *generation,
            _ => 0,
        }
    }

    /// Whether a new process of `broker` has started on a copy of its data directory that predates the broker's
    /// last active registration or its last generation. A broker persists both before the controller relies on them, so
    /// no crash explains an older one. A missing epoch proves nothing, because a power cut clears it.
    pub fn is_older_directory(&self, broker: BrokerId, directory_id: [u8; 16], age: DirectoryAge) -> bool {
        let is_restart = self.broker(broker).is_some_and(|before| {
            before.directory_id == directory_id && before.incarnation != age.incarnation
        });
        let epochs = persisted_epoch_of(&age.incarnation).zip(self.last_active_epoch(broker));
        let has_older_epoch =
            epochs.is_some_and(|(persisted, last_active)| (0..last_active.0).contains(&persisted.0));
        let has_older_generation =
            age.generation.is_some_and(|generation| generation < self.directory_generation(broker));
        is_restart && (has_older_epoch || has_older_generation)
    }

    /// Whether the registration `new` comes from [an older directory](Self::is_older_directory).
    pub fn is_rollback(&self, broker: BrokerId, new: &BrokerRegistration) -> bool {
        self.is_older_directory(
            broker,
            new.directory_id,
            DirectoryAge::announced(new.incarnation, &new.features),
        )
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
