//! What `highwater restore` and the active controller say to each other.
//!
//! The command asks for a [`Survey`] of the cluster, plans a [`Restoration`] from a backup (`highwater_tier::restore`), and sends
//! it. The controller checks it like any other input from a client, and commits it as one batch.

use super::{ConfigResource, MetadataImage, Record};
use crate::config::ConfigMap;
use crate::ids::{BrokerId, LeaderEpoch, Offset, ProducerId, TopicId};
use crate::security::{Acls, SecurityRecord, decides_logins};
use crate::tier::Pointer;
use crate::time::Timestamp;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The most bytes of a restoration, and of its metadata records. One batch has to fit into a frame between controllers.
pub const RESTORATION_BYTES_MAX: usize = 12 << 20;

/// How far producer ids leap for each restore. No cluster gives out as many between a backup and its loss.
pub const PRODUCER_ID_LEAP: i64 = 1 << 32;

/// Among how many ranges of producer ids a cluster with a store chooses. All ids stay below 2^53, which JSON readers need.
const PRODUCER_ID_RANGES: u64 = 1 << 19;

/// The settings of all brokers that belong to the new cluster: its store, and its ways in.
const NOT_RESTORED: [&str; 7] = [
    "highwater.tiering.",
    "rsm.config.",
    "listener.",
    "listeners",
    "advertised.listeners",
    "principal.builder.class",
    "delegation.token.",
];

/// These begin like settings of the store, but say what is uploaded and how long it is kept.
const RESTORED: [&str; 3] =
    ["highwater.tiering.backup", "highwater.tiering.interval.ms", "highwater.tiering.delete.delay.ms"];

/// The cluster that is to take a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub cluster_id: String,
    /// See [`MetadataImage::store_mark`].
    pub store_mark: Option<u64>,
    /// See [`MetadataImage::restored_generation`].
    pub restored_generation: u32,
    /// The end of its metadata log.
    pub metadata_offset: Offset,
    /// `highwater.tiering.url`
    pub store_url: Option<String>,
    /// The generation and the mark of the newest claim that the active controller has read in its store.
    pub claim: Option<(u32, u64)>,
    /// `highwater.tiering.metadata.interval.ms`
    pub backup_interval_ms: u64,
    /// `highwater.tiering.delete.delay.ms`
    pub delete_delay_ms: u64,
    /// Whether it compacts a topic that has no `cleanup.policy`.
    pub compacts_by_default: bool,
    /// Its brokers and voters that do not run.
    pub absent_nodes: Vec<BrokerId>,
    pub topics: Vec<PresentTopic>,
}

/// A topic of a [`Survey`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PresentTopic {
    pub id: TopicId,
    pub name: String,
    /// Whether the cluster has it for itself.
    pub is_internal: bool,
}

/// What a cluster is to take from a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Restoration {
    /// For a whole cluster, the generation of the store that the new one has claimed. Without it, there are topics alone.
    pub generation: Option<u32>,
    pub topics: Vec<RestoredTopic>,
    /// Default settings, settings of groups, quotas, users and ACLs: see [`is_restored`].
    pub records: Vec<Record>,
    /// No producer of a lost cluster has this id or a higher one.
    pub next_producer_id: ProducerId,
    /// They follow the other fields, where earlier releases neither write nor read them.
    #[serde(skip)]
    pub terms: Terms,
}

/// What the controller needs to compare the old cluster with its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// See [`MetadataImage::known_defaults`].
    pub old_defaults: ConfigMap,
    /// The time by which the records' ages are judged.
    pub now: Option<Timestamp>,
    /// Whether the operator accepts that ACLs are not enforced, or that offsets expire sooner.
    pub allows_weaker: bool,
}

/// A topic of a [`Restoration`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoredTopic {
    /// The id that it had. The names of its objects contain it.
    pub id: TopicId,
    /// The name that it gets.
    pub name: String,
    /// How many replicas each partition had.
    pub replication_factor: i16,
    /// Its own settings.
    pub settings: ConfigMap,
    /// Its partitions, 0 and on.
    pub partitions: Vec<RestoredPartition>,
}

/// A partition of a [`RestoredTopic`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoredPartition {
    /// The epoch of its first leader, above all that it had before.
    pub leader_epoch: LeaderEpoch,
    /// Its records in the store. Without a pointer it is empty.
    pub pointer: Option<Pointer>,
}

impl Survey {
    /// The bytes of the response.
    pub fn encode(&self) -> Bytes {
        postcard::to_allocvec(self).expect("postcard can write all of it").into()
    }

    /// Reads what [`Survey::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

impl Restoration {
    /// The bytes of the request.
    pub fn encode(&self) -> Bytes {
        postcard::to_allocvec(&(self, &self.terms)).expect("postcard can write all of it").into()
    }

    /// Reads what [`Restoration::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (restoration, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        let terms = if rest.is_empty() { Terms::default() } else { postcard::from_bytes(rest).ok()? };
        Some(Self { terms, ..restoration })
    }

    /// The ACLs of a cluster that has the `present` ones and takes this restoration.
    pub fn acls_beside(&self, present: &Acls) -> Acls {
        let mut acls = present.clone();
        for record in &self.records {
            if let Record::Security(SecurityRecord::Acl(acl, true)) = record {
                acls.set(acl, true);
            }
        }
        acls
    }
}

/// Whether this record of a backup comes along as it is. Topics come as [`RestoredTopic`]s.
///
/// The old brokers and their own settings do not, nor do the features. Delegation tokens were given to sessions of the lost cluster.
pub fn is_restored(record: &Record) -> bool {
    match record {
        Record::Config { resource: ConfigResource::BrokerDefault, name, value: Some(_) } => {
            let is_of_new_cluster =
                decides_logins(name) || NOT_RESTORED.iter().any(|start| name.starts_with(start));
            !is_of_new_cluster || RESTORED.contains(&name.as_str())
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
        _ => false,
    }
}

impl MetadataImage {
    /// Brokers give out no producer id below this one, even if they still have a block there.
    ///
    /// An empty cluster serves producers before its restore. If their ids began at 0, the restored partitions would take them for
    /// the lost cluster's producers, and drop or refuse their batches. So each cluster with a store has a random range of ids.
    pub fn producer_id_floor(&self) -> ProducerId {
        let range = self.store_mark().map_or(0, |mark| mark % PRODUCER_ID_RANGES + 1);
        let range_start = range.cast_signed() * PRODUCER_ID_LEAP;
        // A block that lies so far behind the newest one was reserved before a restore.
        let since_leap = self.next_producer_id().0 - PRODUCER_ID_LEAP / 2;
        ProducerId(range_start.max(since_leap))
    }
}
