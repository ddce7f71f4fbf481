//! The reasons why a restore stops. The command line turns them into messages.

use crate::backup::BackupName;
use crate::control::LostOffsetRange;
use crate::restore::DamagedObject;
use crate::store::StoreError;
use highwater_core::ids::BrokerId;
use highwater_core::time::Timestamp;

/// The reason why a [`RestoreCommand`](super::RestoreCommand) has restored nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// A request to the store at `url` failed during `action`.
    StoreRequest { action: String, url: String, reason: String },
    /// A request to the store at `url` failed during planning.
    PlanningFailed { url: String, error: StoreError },
    /// A request failed while objects were copied to the store at `url`.
    CopyFailed { url: String, error: StoreError },
    /// The store at `url` has no ownership marker.
    UnusedStore { url: String },
    /// No readable backup matches the request.
    NoBackup(Box<BackupSearch>),
    /// More than one deleted topic had this name. `last_backups` has the time of each one's last backup.
    AmbiguousTopic { name: String, last_backups: Vec<Timestamp> },
    /// The backup references these damaged or missing objects.
    DamagedObjects(Vec<DamagedObject>),
    /// Partitions that the brokers would download lack these records.
    DownloadedGaps(Vec<LostOffsetRange>),
    /// Copying found the loss that the inner error describes.
    LossDuringCopy(Box<Self>),
    /// A dry run found this number of damaged or missing objects, including newer backups.
    VerificationFailed { objects: usize },
    /// A dry run found that the encoded metadata exceed the controller's limit.
    MetadataTooLarge { bytes: usize },
    /// The cluster has no store, and needs the one at `url`.
    NoStore { url: String },
    /// A read-only restore needs a store to copy into, and the cluster has none.
    NoOwnStore,
    /// A read-only restore cannot copy into the cluster's store at `url`, because another cluster owns that
    /// store, or this cluster owns the source.
    NoSeparateStore { url: String },
    /// The cluster cannot read an ownership marker in its store at `url`.
    MarkerUnread { url: String },
    /// The cluster's store at `cluster_url` has another ownership marker than the store at `url`.
    DifferentStore { cluster_url: String, url: String },
    /// These nodes of the cluster are offline.
    OfflineNodes(Vec<BrokerId>),
    /// The cluster that owns the store at `url` still writes to it.
    OwnerRunning { cluster_id: String, url: String },
    /// Another cluster has just taken ownership of the store at `url`.
    TakenOver { cluster_id: String, url: String },
    /// The store at `url` has lost the ownership marker that this run wrote.
    MarkerLost { url: String },
    /// The cluster itself wrote the backups in the store at `url`.
    OwnBackups { url: String },
    /// An earlier run restored the cluster with other parameters.
    ClusterRestoredDifferently(ReceiptDifference),
    /// An earlier run restored a topic of this name with other parameters.
    TopicRestoredDifferently(ReceiptDifference),
    /// A topic cannot be restored, because the cluster does not own the store at `url`, or its own restore is
    /// incomplete.
    NotOwner { url: String },
    /// A topic cannot be restored, because the cluster does not hold the store's lease. `fault` is the
    /// controller's explanation.
    NoLease { fault: Option<String> },
    /// The cluster has a topic with this name, which no restore created.
    NameTaken { name: String },
    /// The selected backup could not be read again, so garbage collection may be deleting the topic.
    BackupExpired(Box<Self>),
    /// The hold that protects the topic from garbage collection expired before it was renewed.
    HoldExpired,
}

/// A search for a backup that found none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSearch {
    pub url: String,
    /// The topic that the backup had to contain.
    pub topic: Option<String>,
    /// The latest acceptable time.
    pub at: Option<Timestamp>,
    /// All backups in the store.
    pub backups: Vec<BackupName>,
    /// The topics of the newest acceptable backup, among which the operator may have meant one.
    pub other_topics: Vec<String>,
}

/// The parameter in which an earlier restore differed from the requested one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReceiptDifference {
    /// The earlier run restored this topic.
    Topic(Option<String>),
    /// The earlier run read another store.
    Store,
    /// The earlier run restored this backup.
    Backup(Option<BackupName>),
    /// The earlier run did not download the records.
    Download,
    /// The earlier run gave the topics other settings.
    Settings,
}
