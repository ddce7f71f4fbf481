//! The messages that `highwater restore` exchanges with the active controller.
//!
//! The command requests a [`RestoreTargetSummary`] of the cluster, builds a [`RestorePayload`] from a backup
//! (`highwater_tier::restore`), and sends it. The controller validates it like any other client input, and
//! commits it as one batch.

use super::{CHECKS_ACLS, ConfigResource, DENIES_WITHOUT_ACL, MetadataImage, Record};
use super::{CopiedRule, MirrorRecord, SourceRecord};
use crate::config::ConfigMap;
use crate::ids::{BrokerId, LeaderEpoch, Offset, ProducerId, TopicId};
use crate::security::{Acl, Acls, SecurityRecord, affects_authentication};
use crate::tier::ManifestPointer;
use crate::time::Timestamp;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The maximum size in bytes of an encoded [`RestorePayload`], the payload of a request to restore a backup, and
/// of the metadata records that it produces. The records form one batch, which must fit into one network frame
/// between controllers.
pub const RESTORATION_BYTES_MAX: usize = 12 << 20;

/// The amount by which each restore of a backup advances the next producer id, so that no id is reused. No
/// cluster allocates this many ids between its last backup and its loss. This is also the size of each random
/// range in [`MetadataImage::producer_id_floor`].
pub const PRODUCER_ID_JUMP: i64 = 1 << 32;

/// The number of producer id ranges from which a cluster with an object store picks one at random. All ids stay
/// below 2^53, so that JSON readers can represent them.
const PRODUCER_ID_RANGES: u64 = 1 << 19;

/// The bit that marks the producer ids in the downloaded records of a restored topic. It lies above all ranges, so no
/// client has such an id.
pub const RETIRED_PRODUCER_BIT: i64 = 1 << 52;

/// Prefixes of the cluster-wide broker settings that a restore skips. They configure the new cluster's own
/// object store, listeners and authentication.
const EXCLUDED_SETTING_PREFIXES: [&str; 7] = [
    "highwater.tiering.",
    "rsm.config.",
    "listener.",
    "listeners",
    "advertised.listeners",
    "principal.builder.class",
    "delegation.token.",
];

/// The tiering settings that a restore copies from a backup although it skips other `highwater.tiering.`
/// settings. They control what is uploaded and how long it is retained, not which store is used.
const RESTORED_TIERING_SETTINGS: [&str; 3] =
    ["highwater.tiering.backup", "highwater.tiering.interval.ms", "highwater.tiering.delete.delay.ms"];

/// A summary of the target cluster of a restore. The active controller sends it to `highwater restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTargetSummary {
    pub cluster_id: String,
    /// The random number that identifies the cluster to its object store. See [`MetadataImage::store_mark`].
    pub store_mark: Option<u64>,
    /// The generation of the object store's ownership marker (the object that names the store's owner) when the
    /// target cluster was last restored or reclaimed its store, or 0 if neither has happened. See
    /// [`MetadataImage::restored_generation`].
    pub restored_generation: u32,
    /// The end offset of the metadata log in the cluster into which the backup is restored.
    pub metadata_offset: Offset,
    /// The URL of the cluster's object store (`highwater.tiering.url`), if it has one.
    pub store_url: Option<String>,
    /// The newest ownership marker, the object that names the store's owner, that the active controller has
    /// read from the object store: its generation, and the random number that identifies the owning cluster.
    /// `None` if the controller knows no marker.
    pub ownership_marker: Option<(u32, u64)>,
    /// The interval between metadata backups (`highwater.tiering.metadata.interval.ms`).
    pub backup_interval_ms: u64,
    /// The delay before unused objects are deleted from the store (`highwater.tiering.delete.delay.ms`).
    pub delete_delay_ms: u64,
    /// Whether the cluster compacts topics that do not set `cleanup.policy`.
    pub is_compacted_by_default: bool,
    /// The target cluster's fenced or stopping brokers, and its offline voters. `highwater restore` waits for
    /// them to become available.
    pub offline_nodes: Vec<BrokerId>,
    pub topics: Vec<ExistingTopic>,
    /// Whether the controller applies [`RestorePayload::protection`]. It is encoded after the other fields, where
    /// earlier releases neither write nor read it.
    #[serde(skip)]
    pub checks_protection: bool,
}

/// A topic that already exists in the target cluster of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExistingTopic {
    pub id: TopicId,
    pub name: String,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
}

/// The payload of a restore request: the topics and other metadata from a backup that the controller is to add
/// to the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RestorePayload {
    /// For a full-cluster restore, the generation of the ownership marker, the object in the store that names
    /// the new cluster as the store's owner. `None` restores only topics.
    pub generation: Option<u32>,
    pub topics: Vec<RestoredTopic>,
    /// The backup's records of broker defaults, group settings, quotas, users and ACLs. Each must satisfy
    /// [`is_restorable`].
    pub records: Vec<Record>,
    /// An upper bound on the lost cluster's producer ids: none of its producers has this id or a higher one.
    pub next_producer_id: ProducerId,
    /// The backed-up cluster's broker defaults, the current time and the operator's override, with which the
    /// controller checks whether this cluster's settings are safe for the restored data. They are encoded
    /// separately after the other fields, where earlier releases neither write nor read them.
    #[serde(skip)]
    pub conditions: RestoreConditions,
    /// How the backed-up cluster protected the restored data. It is encoded after `conditions`.
    #[serde(skip)]
    pub protection: OriginalProtection,
}

/// How a cluster treats a request for a resource that no ACL names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefaultAccess {
    /// The cluster has no authorizer.
    #[default]
    Unchecked,
    /// The cluster has `allow.everyone.if.no.acl.found=true`.
    Allowed,
    Denied,
    /// The cluster has an authorizer, but its release does not record that setting.
    Unknown,
}

/// The access control of a backed-up cluster, which a restore must not weaken without the operator's consent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginalProtection {
    pub default_access: DefaultAccess,
    /// The original of a topic restore.
    pub topic: Option<OriginalTopic>,
}

/// The backed-up topic from which a topic restore creates a new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginalTopic {
    pub id: TopicId,
    pub name: String,
    /// The backup's ACLs that apply to the topic, including those with a prefix or a wildcard.
    pub acls: Vec<Acl>,
    /// Whether the backup is in another cluster's store.
    pub is_foreign: bool,
}

/// The backed-up cluster's broker defaults, the current time and the operator's override for a restore.
///
/// The controller compares those defaults with its own. The comparison decides which old retention defaults
/// become settings of the restored topics, and whether to reject the restore because committed offsets would
/// expire sooner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreConditions {
    /// The broker defaults of the backed-up cluster, as far as the backup records them. See
    /// [`MetadataImage::known_defaults`] and [`MetadataImage::topic_defaults`].
    pub old_defaults: ConfigMap,
    /// The current time, from which the controller determines whether retention would immediately delete
    /// restored records. `None` skips this check.
    pub now: Option<Timestamp>,
    /// Whether the operator accepts a restore into a cluster that does not enforce ACLs, or that expires
    /// committed offsets sooner.
    pub allow_weaker_settings: bool,
}

/// A topic from a backup that a restore request adds to the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoredTopic {
    /// The topic's id, which is part of the names of its objects in the store.
    pub id: TopicId,
    /// The name under which the topic is restored.
    pub name: String,
    /// The topic's replication factor in the backup.
    pub replication_factor: i16,
    /// The topic-level settings, without inherited defaults.
    pub settings: ConfigMap,
    /// The topic's partitions, in index order from 0.
    pub partitions: Vec<RestoredPartition>,
}

/// A partition from a backup that a restore request adds to the cluster, as part of a [`RestoredTopic`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoredPartition {
    /// The restored partition's initial leader epoch, which is higher than all its epochs in the old cluster.
    pub leader_epoch: LeaderEpoch,
    /// The manifest pointer to the partition's records in the object store. `None` restores an empty partition.
    pub pointer: Option<ManifestPointer>,
}

impl RestoreTargetSummary {
    /// Encodes this summary of a restore's target cluster, which the controller sends to `highwater restore`.
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(&(self, self.checks_protection)).expect("postcard can encode every field").into()
    }

    /// Decodes the output of [`RestoreTargetSummary::encode`]. Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (summary, mut rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        Some(Self { checks_protection: take_extension(&mut rest)?, ..summary })
    }
}

/// Decodes a value that a later release has appended to a message. Returns its default if the message ends before it.
fn take_extension<T: Default + serde::de::DeserializeOwned>(bytes: &mut &[u8]) -> Option<T> {
    if bytes.is_empty() {
        return Some(T::default());
    }
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    *bytes = rest;
    Some(value)
}

impl RestorePayload {
    /// Encodes this payload of a restore request, followed by its `conditions` and `protection`.
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(&(self, &self.conditions, &self.protection))
            .expect("postcard can encode every field")
            .into()
    }

    /// Decodes the output of [`RestorePayload::encode`]. Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (restoration, mut rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        let conditions = take_extension(&mut rest)?;
        Some(Self { conditions, protection: take_extension(&mut rest)?, ..restoration })
    }

    /// Returns the ACLs that a cluster would have after this restore: the `existing` ACLs plus those from the
    /// backup.
    pub fn merged_acls(&self, existing: &Acls) -> Acls {
        let mut acls = existing.clone();
        for record in &self.records {
            if let Record::Security(SecurityRecord::Acl(acl, true)) = record {
                acls.set(acl, true);
            }
        }
        acls
    }
}

/// Whether a restore may copy this metadata record from a backup: it sets a broker default, a setting of a
/// group or client metrics subscription, a quota, an ACL, a SCRAM credential, or the key from which fake
/// credentials for unknown users are derived. Topics are restored separately, as [`RestoredTopic`]s.
///
/// A restore skips the old brokers, their per-broker settings, the feature levels, and the defaults that
/// configure the object store, listeners and authentication. It also skips delegation tokens, which were issued
/// to sessions of the lost cluster.
pub fn is_restorable(record: &Record) -> bool {
    match record {
        Record::Config { resource: ConfigResource::BrokerDefault, name, value: Some(_) } => {
            let is_cluster_specific = affects_authentication(name)
                || EXCLUDED_SETTING_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            !is_cluster_specific || RESTORED_TIERING_SETTINGS.contains(&name.as_str())
        }
        Record::Config {
            resource: ConfigResource::Group(_) | ConfigResource::ClientMetrics(_),
            value: Some(_),
            ..
        }
        | Record::ClientQuota { value: Some(_), .. }
        | Record::Security(
            SecurityRecord::Acl(_, true)
            | SecurityRecord::Credential(_, _, Some(_))
            | SecurityRecord::DecoyKey(_),
        ) => true,
        Record::Mirror(MirrorRecord::Source(entry)) => matches!(
            **entry,
            SourceRecord::Rule(
                _,
                CopiedRule::RevokedGrant(_) | CopiedRule::ExcludedAcls(_) | CopiedRule::Registry(_),
                true
            )
        ),
        _ => false,
    }
}

impl MetadataImage {
    /// Returns the records that a restore of the whole cluster sends besides its topics.
    pub fn restorable_records(&self) -> Vec<Record> {
        let mirrors = self.mirrors();
        let history = mirrors.history();
        let of_deleted =
            history.cluster_ids().into_iter().flat_map(|id| history.rules_of(id).map(move |rule| (id, rule)));
        let of_existing = mirrors
            .iter()
            .flat_map(|(name, mirror)| mirrors.rules_of(name).map(|rule| (mirror.cluster_id.as_str(), rule)));
        // A restore ends all mirrors. Without these entries, the next one would grant revoked access again.
        let revoked = of_deleted.chain(of_existing).filter_map(|(cluster_id, rule)| {
            let acl = rule.revoked_grant(self)?;
            let entry =
                SourceRecord::Rule(cluster_id.to_owned(), CopiedRule::RevokedGrant(acl.clone()), true);
            self.supports_redundancy().then(|| Record::Mirror(MirrorRecord::Source(Box::new(entry))))
        });
        self.snapshot().into_iter().filter(is_restorable).chain(revoked).collect()
    }

    /// Returns how the strictest registered broker treats resources without an ACL.
    pub fn default_access(&self) -> DefaultAccess {
        let is_announced = |feature: &str| {
            self.brokers().any(|(_, broker)| broker.features.iter().any(|range| range.name == feature))
        };
        if !is_announced(CHECKS_ACLS) {
            DefaultAccess::Unchecked
        } else if is_announced(DENIES_WITHOUT_ACL) {
            DefaultAccess::Denied
        } else if self.supports_redundancy() {
            DefaultAccess::Allowed
        } else {
            DefaultAccess::Unknown
        }
    }

    /// Returns the lowest producer id that a broker may assign to a new producer. A broker discards any lower
    /// ids that the controller allocated to it earlier.
    ///
    /// An empty cluster already serves producers before it is restored. If their ids started at 0, the restored
    /// partitions would mistake them for the lost cluster's producers, and drop or reject their batches. Each
    /// cluster with an object store therefore uses a random range of ids.
    pub fn producer_id_floor(&self) -> ProducerId {
        let range = self.store_mark().map_or(0, |mark| mark % PRODUCER_ID_RANGES + 1);
        let range_start = range.cast_signed() * PRODUCER_ID_JUMP;
        // A block this far below the newest block was allocated before a restore.
        let restore_floor = self.next_producer_id().0 - PRODUCER_ID_JUMP / 2;
        ProducerId(range_start.max(restore_floor))
    }
}
