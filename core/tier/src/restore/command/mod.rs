//! The sequence and the decisions of `highwater restore`.
//!
//! The command line and the simulator both run a [`RestoreCommand`]. Each supplies a [`RestoreHost`] for time
//! and progress reports, and a [`RestoreTarget`] for the requests to the cluster.
//!
//! The active controller commits a restore as one batch. Until then the command only adds objects to the
//! store and schemas to the registry. The caller may therefore drop the future at any point, and run the command again.

mod cluster;
mod error;
mod group_offsets;
mod host;
mod lineage;
mod namesakes;
mod probe;
mod ranges;
mod registry;
mod repeat;
mod select;
mod source;
mod target;
mod topic;
mod watch;

pub use error::{BackupSearch, Candidate, CopyOrigin, ReceiptDifference, RestoreError, TopicPresence};
pub use group_offsets::SavedGroup;
pub use host::{ImportMode, RestoreActivity, RestoreHost, RestoreTarget};
pub use probe::{ProbeLookup, StoreProbe};
pub use ranges::{LogQueryError, PartitionRange};
pub use registry::references_of;
pub(super) use registry::{HELPER_VERSION, VersionKey, helper_of, redirect_reference};
pub use select::Selection;

use super::{RemovedDenials, RestoreOptions, RestorePlan, RestoreProgress};
use crate::history::SelectedBackup;
use crate::store::Store;
use highwater_core::config::{ConfigLayers, ConfigMap, REMOTE_STORAGE, validate_topic};
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::{RESTORATION_BYTES_MAX, RestorePayload, RestoreTargetSummary};
use highwater_core::time::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// How often the command repeats a query while it waits for the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The operator's choices, which correspond to the flags of `highwater restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreParams {
    /// The time up to which records are restored. The exact time of a backup selects that backup as it is. `None`
    /// restores all records that the store has.
    pub at: Option<Timestamp>,
    /// The operator's text for `at` if it was relative, such as `3h ago`.
    pub relative_time: Option<String>,
    /// The branch to restore from.
    pub branch: Option<u32>,
    /// Selects one of several topics that have had the name `topic`.
    pub topic_id: Option<TopicId>,
    /// Whether to restore `topic` without its schemas.
    pub skip_schemas: bool,
    /// Required if `topic` is deleted, and its removed denials would change who has access.
    pub removed_denials: Option<RemovedDenials>,
    /// The topic to restore into a running cluster. `None` restores the entire cluster.
    pub topic: Option<String>,
    /// The name under which `topic` is restored, if not its own.
    pub new_name: Option<String>,
    /// Whether to only read the source store, and copy its objects into the cluster's own store.
    pub is_read_only: bool,
    /// The settings that every restored user topic receives. The last value for a name applies.
    pub settings: Vec<(String, String)>,
    /// Whether to accept a cluster that does not enforce the ACLs, or expires offsets sooner.
    pub allow_weaker_settings: bool,
    /// Whether to restore topics whose retention deletes all their records at once.
    pub allow_expired_records: bool,
    /// Whether to restore a cluster with empty partitions whose records an earlier cluster's backup still has.
    pub allow_empty_topics: bool,
    /// Whether to restore `topic` although consumers of its name are running, and may skip records.
    pub allow_running_consumers: bool,
    /// Whether the brokers download the records of all topics.
    pub download_all: bool,
    /// Whether to restore without the records of damaged or missing objects.
    pub skip_damaged: bool,
    /// Whether to proceed although the old cluster may still write, or nodes of the new one are offline.
    pub force: bool,
}

/// An open object store that a restore reads or writes.
#[derive(Debug)]
pub struct RestoreStore {
    /// The store's URL, for messages and receipts.
    pub url: String,
    pub store: Arc<dyn Store>,
    /// The objects that planning and copying have read from this store.
    pub progress: RestoreProgress,
}

impl RestoreStore {
    /// Wraps a store from which nothing has been read yet.
    pub fn new(url: String, store: Arc<dyn Store>) -> Self {
        Self { url, store, progress: RestoreProgress::default() }
    }
}

/// The result of a successful [`RestoreCommand::run`]. The brokers may still be loading the partitions.
#[derive(Debug)]
pub enum RestoreOutcome {
    /// This run has committed the restore.
    Restored(Box<CommittedRestore>),
    /// An earlier run with the same parameters restored the cluster or topic.
    RestoredBefore {
        restored_at: Timestamp,
        /// The time of the restored state, if that run has recorded it.
        state_time: Option<Timestamp>,
        /// The offsets that a restored topic has since lost to trimming or retention.
        trimmed: Vec<PartitionRange>,
    },
}

/// A restore that the controller has committed.
#[derive(Debug)]
pub struct CommittedRestore {
    pub selection: Selection,
    pub plan: RestorePlan,
    /// Notes for the operator: the controller's, and those on omitted subject settings.
    pub notes: Vec<String>,
    /// The URL of the cluster's own store, if the restore copied objects into it from another store.
    pub copied_to: Option<String>,
}

/// The result of a dry run.
#[derive(Debug)]
pub struct DryRun {
    pub selection: Selection,
    pub plan: RestorePlan,
    /// The reason why the backup fails the check, if it does. The plan is valid in either case.
    pub verdict: Result<(), RestoreError>,
    /// Whether a cluster restore would undo later revocations, for which it lacks the operator's order.
    pub undoes_revocations: bool,
}

/// Whether planning verifies all objects, or only those that brokers will download.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verification {
    AllObjects,
    Downloads,
}

/// One run of `highwater restore`.
#[derive(Debug)]
pub struct RestoreCommand<'a, H> {
    pub host: &'a H,
    pub params: &'a RestoreParams,
    /// The store that contains the backups.
    pub source: &'a RestoreStore,
    /// A random value that distinguishes the names of this run's objects from those of other runs.
    pub random: u64,
    /// A random id for the restored topic.
    pub copy_id: TopicId,
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Restores a topic or an entire cluster into `target`, unless an earlier run has done so.
    pub async fn run<T: RestoreTarget>(&self, target: &T) -> Result<RestoreOutcome, T::Error> {
        let own_store = self.open_own_store(target).await?;
        let home = own_store.as_ref().unwrap_or(self.source);
        match &self.params.topic {
            Some(name) => Box::pin(self.restore_topic(target, home, name)).await,
            None => Box::pin(self.restore_cluster(target, home)).await,
        }
    }

    /// Plans the restore and verifies every object. Needs no cluster, and writes nothing.
    pub async fn dry_run(&self) -> Result<DryRun, RestoreError> {
        self.check_settings()?;
        let generation = self.identify_owner(self.source).await?.marker.generation.saturating_add(1);
        let options = self.options(generation, &RestoreTargetSummary::default(), Verification::AllObjects);
        let selection = self.select(options, None).await?;
        let (plan, _) = self.plan(&selection, options).await?;
        let verdict = self
            .check_dry_run(&selection.selected, &plan)
            .and_then(|()| self.check_empty_topics(&selection, &plan));
        let undoes_revocations = self.params.topic.is_none()
            && !self.params.allow_weaker_settings
            && Self::find_revoked_access(&plan).is_some();
        Ok(DryRun { selection, plan, verdict, undoes_revocations })
    }

    fn check_dry_run(&self, selected: &SelectedBackup, plan: &RestorePlan) -> Result<(), RestoreError> {
        let bytes = plan.restoration.encode().len();
        if bytes > RESTORATION_BYTES_MAX {
            return Err(RestoreError::MetadataTooLarge { bytes });
        }
        self.check_skipped_backups(selected)?;
        let objects = plan.damage.len();
        if objects > 0 && !self.params.skip_damaged {
            return Err(RestoreError::VerificationFailed { objects });
        }
        self.check_losses(plan)?;
        self.check_expiry(plan)?;
        match Self::find_unchecked_access(selected, plan) {
            Some(refusal) if !self.params.allow_weaker_settings => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Returns the refusal for the unreadable backups that hide later changes of access. Those that `selected` stands in
    /// for are left to [`Self::check_skipped_backups`].
    fn find_unchecked_access(selected: &SelectedBackup, plan: &RestorePlan) -> Option<RestoreError> {
        let unreadable = plan.acl_changes.unreadable_backups.iter();
        let reasons = Vec::from_iter(unreadable.filter(|it| !selected.unreadable.contains(it)).cloned());
        (!reasons.is_empty()).then_some(RestoreError::UncheckedAccess { reasons })
    }

    /// Rejects a plan with topics whose retention would delete all their records, unless the operator has allowed that.
    fn check_expiry(&self, plan: &RestorePlan) -> Result<(), RestoreError> {
        if self.params.allow_expired_records {
            return Ok(());
        }
        let RestorePayload { topics, conditions, .. } = &plan.restoration;
        let expired = topics.iter().filter(|topic| conditions.has_only_expired_records(topic));
        let topics = Vec::from_iter(expired.map(|topic| topic.name.clone()));
        if topics.is_empty() { Ok(()) } else { Err(RestoreError::AllRecordsExpired { topics }) }
    }

    /// Rejects a plan that lacks the records which a restored cluster has dropped from its backups, unless the operator
    /// has allowed that, or has chosen the backup by its exact time.
    fn check_empty_topics(&self, selection: &Selection, plan: &RestorePlan) -> Result<(), RestoreError> {
        let is_exact_backup = self.params.at.is_some() && selection.point.is_none();
        if plan.dropped_records.is_empty() || self.params.allow_empty_topics || is_exact_backup {
            return Ok(());
        }
        Err(RestoreError::EmptyTopics(plan.dropped_records.clone()))
    }

    /// Validates the operator's topic settings as a cluster with default settings would.
    fn check_settings(&self) -> Result<(), RestoreError> {
        let empty = ConfigMap::new();
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &empty };
        validate_topic(&layers, &self.params.settings.iter().cloned().collect())
            .map_err(|error| RestoreError::InvalidSettings { reason: error.to_string() })
    }

    /// Rejects a backup that stands in for unreadable newer ones, unless the operator has allowed that. They may have
    /// further records, topics and revocations.
    fn check_skipped_backups(&self, selected: &SelectedBackup) -> Result<(), RestoreError> {
        if selected.unreadable.is_empty() || self.params.skip_damaged {
            return Ok(());
        }
        Err(RestoreError::UnreadableBackups {
            reasons: selected.unreadable.clone(),
            readable: selected.backup.name.time,
        })
    }

    /// Rejects a plan that loses records, unless the operator has allowed that.
    ///
    /// Records that the old cluster had already lost count only if consumers may treat the gap differently after the
    /// restore. They pass it without an error in a downloaded partition, and stop at it in a tiered one.
    fn check_losses(&self, plan: &RestorePlan) -> Result<(), RestoreError> {
        if self.params.skip_damaged {
            return Ok(());
        }
        if !plan.damage.is_empty() {
            return Err(RestoreError::DamagedObjects(plan.damage.clone()));
        }
        let downloaded =
            plan.partitions.iter().filter(|end| end.restored.is_some_and(|pointer| !pointer.is_tiered()));
        let gaps = Vec::from_iter(downloaded.flat_map(|end| end.lost_ranges()));
        if !gaps.is_empty() {
            return Err(RestoreError::DownloadedGaps(gaps));
        }
        let newly_tiered = plan.partitions.iter().filter(|end| end.was_downloaded());
        let gaps = Vec::from_iter(newly_tiered.flat_map(|end| end.lost_ranges()));
        if gaps.is_empty() { Ok(()) } else { Err(RestoreError::TieredGaps(gaps)) }
    }

    /// Has the controller validate `plan`, and fails if the command has found `weaknesses` of its own, or could not
    /// check for them.
    ///
    /// One flag accepts all weaker settings, so a refusal must show all of them.
    async fn validate<T: RestoreTarget>(
        &self,
        target: &T,
        selected: &SelectedBackup,
        plan: &RestorePlan,
        mut weaknesses: Vec<RestoreError>,
    ) -> Result<(), T::Error> {
        weaknesses.extend(Self::find_unchecked_access(selected, plan));
        let mut verdict = target.validate(&plan.restoration).await;
        if self.params.allow_weaker_settings {
            return verdict;
        }
        if verdict.is_ok()
            && let Some(last) = weaknesses.pop()
        {
            verdict = Err(last.into());
        }
        weaknesses.into_iter().for_each(|reason| self.host.report_further_refusal(reason));
        verdict
    }

    fn restored_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.params.new_name.as_deref().unwrap_or(name)
    }

    fn options(
        &self,
        generation: u32,
        summary: &RestoreTargetSummary,
        verification: Verification,
    ) -> RestoreOptions {
        let setting = |name: &str| self.params.settings.iter().rfind(|(candidate, _)| candidate == name);
        // A compacted topic cannot be tiered.
        let is_untiered = setting("cleanup.policy").is_some_and(|(_, value)| value.contains("compact"))
            || setting(REMOTE_STORAGE).is_some_and(|(_, value)| value.eq_ignore_ascii_case("false"));
        RestoreOptions {
            generation,
            metadata_offset: summary.metadata_offset,
            compact_by_default: summary.is_compacted_by_default,
            download_all: self.params.download_all || is_untiered,
            verify_all: verification == Verification::AllObjects,
            now: self.host.now().wall,
            random: self.random,
        }
    }

    /// Submits `plan` to the controller. `home` is the store that contains the plan's objects.
    async fn commit<T: RestoreTarget>(
        &self,
        target: &T,
        home: &RestoreStore,
        selection: Selection,
        plan: RestorePlan,
    ) -> Result<RestoreOutcome, T::Error> {
        let mut notes = target.commit(&plan.restoration).await?;
        notes.extend_from_slice(&plan.omitted_settings);
        let copied_to = self.params.is_read_only.then(|| home.url.clone());
        Ok(RestoreOutcome::Restored(Box::new(CommittedRestore { selection, plan, notes, copied_to })))
    }
}
