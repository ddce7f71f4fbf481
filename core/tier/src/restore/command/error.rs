//! The reasons why a restore stops. The command line turns them into messages.

use crate::backup::BackupName;
use crate::control::LostOffsetRange;
use crate::history::{BackupSummary, BackupWriter, Branch};
use crate::relocation::StoreMove;
use crate::restore::{DamagedObject, ExpiredRecords};
use crate::store::StoreError;
use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::security::Acl;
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
    /// The store at `url` has neither an ownership marker nor a backup.
    UnusedStore { url: String },
    /// The cluster left the store at `url` before the requested time.
    StoreMoved { url: String, moved: Box<StoreMove> },
    /// No readable backup matches the request.
    NoBackup(Box<BackupSearch>),
    /// The requested time lies between the restore that started `branch` and the time of its `first` backup.
    BeforeFirstBackup { branch: u32, first: Timestamp },
    /// A `readable` branch fits the request, but so may another one, whose backups are all `unreadable`.
    UnreadableBranch { unreadable: u32, readable: u32 },
    /// More than one branch, or more than one topic with this name, fits the request.
    Ambiguous { topic: Option<String>, candidates: Vec<Candidate>, current_branch: Option<u32> },
    /// These clusters wrote to separate copies of the store, which were then merged.
    MergedStores(Vec<BackupWriter>),
    /// The topic's schemas cannot be added to the cluster's registry, for these reasons.
    SchemaConflicts(Vec<String>),
    /// The subjects of the topic's name conflict with its schemas, for these reasons. Another name would succeed.
    SubjectsTaken(Vec<String>),
    /// The topic needs new versions in `scope`, which is read-only. It is a context, or empty for the whole registry.
    RegistryReadOnly { scope: String },
    /// The cluster's registry has failed to return a version of `subject`.
    SchemaLookupFailed { subject: String, reason: String },
    /// The original is protected by ACLs, and the controller's release cannot give them to a restored topic.
    ProtectionUnchecked,
    /// These denials of a deleted topic were removed, and restoring them would change who has access.
    UndecidedDenials(Vec<Acl>),
    /// These grants of the original were revoked under `name`, to which the restore would return them.
    RevokedGrants { name: String, grants: Vec<Acl> },
    /// A restored cluster would regain these grants or lack these denials, and accept the old passwords of these users.
    /// It would also lack the `protections`: the grants without which a resource is open to everyone.
    RevokedAccess { acls: Vec<Acl>, protections: Vec<Acl>, users: Vec<String> },
    /// Later backups may record revocations that the restore would undo, but cannot be read, for these `reasons`.
    UncheckedAccess { reasons: Vec<String> },
    /// Newer backups than the one from the time `readable` fit the request, but cannot be read, for these `reasons`.
    UnreadableBackups { reasons: Vec<String>, readable: Timestamp },
    /// The backup references these damaged or missing objects.
    DamagedObjects(Vec<DamagedObject>),
    /// Partitions that the brokers would download lack these records.
    DownloadedGaps(Vec<LostOffsetRange>),
    /// Partitions that an earlier restore downloaded lack these records, and would now become tiered.
    TieredGaps(Vec<LostOffsetRange>),
    /// The `selected` backup has no records of the topic, but an `earlier` one has some that were not trimmed.
    RecordsDropped { selected: Timestamp, earlier: Timestamp },
    /// A restored cluster would get empty partitions, although these backups of earlier clusters have their records.
    EmptyTopics(Vec<ExpiredRecords>),
    /// Copying found the loss that the inner error describes.
    LossDuringCopy(Box<Self>),
    /// A dry run found this number of damaged or missing objects.
    VerificationFailed { objects: usize },
    /// A dry run found that the encoded metadata exceed the controller's limit.
    MetadataTooLarge { bytes: usize },
    /// A dry run found that the operator's topic settings are invalid.
    InvalidSettings { reason: String },
    /// Retention would immediately delete all records of these topics.
    AllRecordsExpired { topics: Vec<String> },
    /// The cluster has no store, and needs the one at `url`.
    NoStore { url: String },
    /// A read-only restore needs a store to copy into, and the cluster has none.
    NoOwnStore,
    /// A read-only restore cannot copy into the cluster's store at `url`, because another cluster owns that
    /// store, or this cluster owns the source of a cluster restore.
    NoSeparateStore { url: String },
    /// The cluster cannot read an ownership marker in its store at `url`.
    MarkerUnread { url: String },
    /// The cluster's store at `cluster_url` has another ownership marker than the store at `url`.
    DifferentStore { cluster_url: String, url: String },
    /// The store at `url` and the cluster's store at `cluster_url` are separate copies of one store.
    CopyOfStore { cluster_url: String, url: String, is_topic: bool },
    /// The source of a read-only restore is the store into which it would copy.
    SourceIsOwnStore { url: String },
    /// The cluster's `url` leads the command to a copy of the cluster's store.
    OwnStoreUnreached { url: String },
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
    /// An earlier run with the same parameters created the topic `name`, but this run would restore further records.
    StaleCopy { name: String, restored_at: Timestamp },
    /// An earlier run with the same parameters restored this cluster read-only, but the source now has further records of
    /// these topics.
    StaleCluster { topics: Vec<String>, restored_at: Timestamp },
    /// Members of these groups subscribe to this name, which an earlier topic has had.
    ConsumersRunning { name: String, groups: Vec<String> },
    /// The selected backup could not be read again, so garbage collection may be deleting the topic.
    BackupExpired(Box<Self>),
    /// The hold that protects the topic from garbage collection expired before it was renewed.
    HoldExpired,
}

/// One of several branches or topics that fit a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub branch: u32,
    pub summary: BackupSummary,
    pub presence: TopicPresence,
    /// The restore that created the topic, if the store records one.
    pub origin: Option<CopyOrigin>,
}

/// The restore that created a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyOrigin {
    pub restored_at: Timestamp,
    /// The time of the restored state.
    pub state_time: Timestamp,
}

/// Whether a backed-up topic still exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicPresence {
    Exists,
    Deleted,
    /// No backup that the command has read records a deletion, and the command cannot query the topic's cluster.
    Unknown,
}

/// A search for a backup that found none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSearch {
    pub url: String,
    /// The request that no backup fits.
    pub params: super::RestoreParams,
    /// All branches in the store.
    pub branches: Vec<Branch>,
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
    /// The earlier run restored to this time.
    Time(Timestamp),
    /// The earlier run restored this branch.
    Branch(u32),
    /// The earlier run restored the topic with this id.
    TopicId(TopicId),
    /// The earlier run left out damaged records.
    SkippedDamage,
    /// The earlier run left out the topic's schemas.
    SkippedSchemas,
    /// The earlier run did not download the records.
    Download,
    /// The earlier run gave the topics other settings.
    Settings,
}
