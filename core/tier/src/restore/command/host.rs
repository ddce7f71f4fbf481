//! The interfaces through which a [`RestoreCommand`](super::RestoreCommand) reaches the clock, the operator and
//! the cluster.

use super::{LogQueryError, PartitionRange, ProbeLookup, RestoreError, RestoreStore, StoreProbe};
use crate::control::BackupOverview;
use crate::relocation::MoveNotice;
use highwater_core::coordinator::schemas::{ExportedVersion, SchemaId, Subject};
use highwater_core::metadata::restoration::{RestorePayload, RestoreTargetSummary};
use highwater_core::security::Acl;
use highwater_core::time::{Instant, Now};
use std::time::Duration;

/// A step of a restore that may take long enough to deserve a progress report.
#[derive(Clone, Copy, Debug)]
pub enum RestoreActivity<'a> {
    /// Requests to the store at `url`. `action` describes them, as in "listing the backups".
    StoreRequests { action: &'a str, url: &'a str },
    /// Checking the objects of a backup in this store.
    Planning(&'a RestoreStore),
    /// Copying the objects of a plan.
    Copying { source: &'a RestoreStore, target: &'a RestoreStore },
    /// Waiting for offline nodes of the cluster.
    AwaitingNodes,
    /// Waiting until the cluster has read the newest ownership marker.
    AwaitingMarker,
    /// Waiting until the active controller holds the store's lease.
    AwaitingLease,
    /// Watching whether the store's owner still runs. Without a sign of life, the wait ends at `until`.
    WatchingOwner { until: Instant },
}

/// Whether [`RestoreTarget::import_schemas`] changes the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportMode {
    Preview,
    Write,
}

/// The process that runs a restore.
pub trait RestoreHost {
    /// Returns the monotonic time and the wall-clock time.
    fn now(&self) -> Now;

    /// Completes after `duration`.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;

    /// Awaits `work`. The host may report `activity` to the operator meanwhile.
    fn perform<T>(
        &self,
        activity: RestoreActivity<'_>,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = T>;

    /// Warns the operator that the restore skips a newer backup, which is unreadable for `reason`.
    fn warn_skipped_backup(&self, reason: &str);

    /// Reports a reason for a refusal besides the one that the command returns.
    fn report_further_refusal(&self, _reason: RestoreError) {}

    /// Warns the operator that the restore reads a store which its cluster has left.
    fn warn_moved_store(&self, _notice: &MoveNotice) {}
}

/// The cluster that receives a restore. An implementation repeats each request until the active controller
/// responds, which is safe because the controller applies a restore only once.
pub trait RestoreTarget {
    /// A failed or rejected request, or a [`RestoreError`].
    type Error: From<RestoreError>;

    /// Queries the cluster's state.
    fn summary(&self) -> impl Future<Output = Result<RestoreTargetSummary, Self::Error>>;

    /// Has the active controller look for `probe` in its store. Returns `None` if its release cannot do that.
    fn look_up_probe(
        &self,
        probe: StoreProbe,
    ) -> impl Future<Output = Result<Option<ProbeLookup>, Self::Error>>;

    /// Checks that the controller would accept `payload`.
    fn validate(&self, payload: &RestorePayload) -> impl Future<Output = Result<(), Self::Error>>;

    /// Commits `payload`, and returns the controller's notes for the operator.
    fn commit(&self, payload: &RestorePayload) -> impl Future<Output = Result<Vec<String>, Self::Error>>;

    /// Queries the state of the cluster's backups. Returns `None` if the query fails.
    fn backup_status(&self) -> impl Future<Output = Option<BackupOverview>>;

    /// Has the cluster upload the committed records of `topic` and write a backup. Returns whether it has saved all.
    /// The result may disregard records behind an open transaction if [`Self::log_ranges`] reveals them.
    fn back_up(&self, topic: &str) -> impl Future<Output = bool>;

    /// Queries the ACLs that apply to the topic name. Returns `None` for a cluster that does not provide its ACLs.
    fn topic_acls(&self, _name: &str) -> impl Future<Output = Result<Option<Vec<Acl>>, Self::Error>> {
        async { Ok(None) }
    }

    /// Queries the names of the cluster's SCRAM users. Returns none if the query fails.
    fn user_names(&self) -> impl Future<Output = Vec<String>> {
        async { Vec::new() }
    }

    /// Queries the groups whose running members may have positions in a topic of this name.
    fn consuming_groups(&self, _name: &str) -> impl Future<Output = Result<Vec<String>, Self::Error>> {
        async { Ok(Vec::new()) }
    }

    /// Queries the offsets that the topic `name` has now.
    fn log_ranges(&self, _name: &str) -> impl Future<Output = Result<Vec<PartitionRange>, LogQueryError>> {
        async { Ok(Vec::new()) }
    }

    /// Returns whether the cluster's registry is known to have each of these schemas under the same id.
    fn has_schemas(&self, versions: &[ExportedVersion]) -> impl Future<Output = bool>;

    /// Queries the GUID of a live or soft-deleted version. Returns `None` if the registry lacks that version.
    fn schema_guid(
        &self,
        _subject: &Subject,
        _number: i32,
    ) -> impl Future<Output = Result<Option<[u8; 16]>, RestoreError>> {
        async { Ok(None) }
    }

    /// Queries the context whose mode forbids adding `versions`. An empty name means the whole registry.
    fn read_only_scope(
        &self,
        _versions: &[ExportedVersion],
    ) -> impl Future<Output = Result<Option<String>, RestoreError>> {
        async { Ok(None) }
    }

    /// Adds `versions` to the cluster's registry with their ids, and changes nothing that it has. Returns a description
    /// of each subject that cannot be added.
    fn import_schemas(
        &self,
        versions: &[ExportedVersion],
        mode: ImportMode,
    ) -> impl Future<Output = Vec<String>>;

    /// Makes the cluster's registry assign only ids far above `max_ids`, which another cluster continues from.
    fn reserve_schema_ids(&self, _max_ids: &[SchemaId]) -> impl Future<Output = Result<(), RestoreError>> {
        async { Ok(()) }
    }

    /// Opens the cluster's own store, which has this `url`.
    fn open_store(&self, url: &str) -> Result<RestoreStore, Self::Error>;
}
