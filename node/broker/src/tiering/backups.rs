//! The active controller's task that backs up the committed metadata to the object store
//! ([`highwater_tier::backup`]).

use super::store_maintenance::StoreMaintenance;
use highwater_core::metadata::{MetadataImage, Plan};
use highwater_core::time::{Instant, Timestamp};
use highwater_tier::backup::{self, BackupError, BackupName, BackupSchedule, UnsavedChanges};
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use highwater_tier::{garbage, ownership};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often the controller checks whether a metadata backup is due, unless the backup interval is shorter.
const TICK: Duration = Duration::from_secs(1);
const TICK_MIN: Duration = Duration::from_millis(50);

/// The freshness of the metadata backups, as the active controller sees it.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupStatus {
    /// The time at which this controller wrote its last metadata backup, or `None` if it has written none since
    /// it became active.
    pub written_at: Option<Timestamp>,
    /// The time since which the controller has lacked an up-to-date metadata backup, because the metadata
    /// changed, the last backup is damaged, or the cluster may not write to the store. `None` while the last
    /// backup is up to date, or this node is not the active controller.
    pub stale_since: Option<Instant>,
}

/// The active controller's record of the last metadata backup that it wrote.
#[derive(Debug, Default)]
pub(super) struct BackupWriterState {
    schedule: BackupSchedule,
    unsaved: UnsavedChanges,
    /// The time at which the controller wrote the last backup, or last tried to verify it by reading it back.
    checked_at: Instant,
}

/// Runs forever, and writes metadata backups whenever this node is the active controller.
pub(super) async fn write_backups(maintenance: StoreMaintenance) {
    loop {
        let tick = maintenance.view.broker_config().tiering.backup_interval.clamp(TICK_MIN, TICK);
        maintenance.bucket.sleep_until_configured(maintenance.clock(), tick).await;
        BackupWriter {
            maintenance: &maintenance,
            state: &mut *maintenance.bucket.backup_writer.lock().await,
        }
        .back_up_if_due(false)
        .await;
    }
}

/// Brings the metadata backup up to date without waiting for the backup interval. If the last backup is
/// current, reads it back, and replaces it only if it is missing or damaged. Returns whether the last backup is
/// then up to date.
pub(super) async fn write_now(maintenance: &StoreMaintenance) -> bool {
    await_pointers(maintenance).await.is_some()
        && BackupWriter { maintenance, state: &mut *maintenance.bucket.backup_writer.lock().await }
            .back_up_if_due(true)
            .await
}

/// Waits until this node has applied every manifest pointer that another broker has seen, by committing an empty plan.
/// Returns `None` if this node is not the active controller.
pub(super) async fn await_pointers(maintenance: &StoreMaintenance) -> Option<()> {
    let (sender, applied) = oneshot::channel();
    let empty_plan = |_: &_| Plan { records: Vec::new(), response: () };
    maintenance.controller.submit_for_client(empty_plan, move |outcome| _ = sender.send(outcome.ok()));
    applied.await.ok().flatten()
}

/// Writes metadata backups to the object store. It borrows the locked `BackupWriterState`, so that only one
/// backup is written at a time.
struct BackupWriter<'a> {
    maintenance: &'a StoreMaintenance,
    state: &'a mut BackupWriterState,
}

impl BackupWriter<'_> {
    /// Writes a metadata backup if the metadata has changed and the backup interval has passed; `is_urgent`
    /// ignores the interval. If the last backup is current, reads it back periodically, or always with
    /// `is_urgent`, and replaces it if it is damaged. Returns whether the last backup is up to date afterwards,
    /// and `false` if this node is not the active controller or may not write.
    async fn back_up_if_due(&mut self, is_urgent: bool) -> bool {
        let bucket = self.maintenance.bucket.clone();
        if !self.maintenance.controller.is_active() {
            *self.state = BackupWriterState::default();
            *bucket.backups.lock() = BackupStatus::default();
            return false;
        }
        let (now, image) = (self.maintenance.clock().now(), self.maintenance.view.image());
        let Some((store, generation)) = bucket.store().zip(bucket.generation()) else {
            // The next configured store may be a different one, so forget the last backup.
            self.state.schedule = BackupSchedule::default();
            bucket.backups.lock().stale_since.get_or_insert(now.mono);
            return false;
        };
        let config = self.maintenance.view.broker_config();
        if self.state.schedule.is_current(now, generation, &image) {
            if is_urgent
                || now.mono.since(self.state.checked_at) >= garbage::interval(config.tiering.delete_delay)
            {
                self.verify_last_backup(&*store).await;
            }
            if self.state.schedule.last().is_some() {
                return true;
            }
        }
        bucket.backups.lock().stale_since.get_or_insert(now.mono);
        self.state.unsaved.update(&image);
        let is_scheduled = !is_urgent && self.state.schedule.last().is_some();
        let saves_topic_change = is_scheduled
            && self.state.schedule.may_save_topic_change(now.mono, config.tiering.backup_interval)
            && self.state.unsaved.has_changed_topics();
        let saves_deletion = is_scheduled
            && self.state.schedule.may_save_deletion(now.mono, config.tiering.backup_interval)
            && self.state.unsaved.has_deleted_records();
        let skips_interval = is_urgent
            || saves_topic_change
            || saves_deletion
            || backup::has_added_partitions(self.state.unsaved.saved(), &image)
            || backup::has_restricted_access(self.state.unsaved.saved(), &image)
            || backup::has_new_restored_or_internal_topic(self.state.unsaved.saved(), &image);
        let interval = if skips_interval { Duration::ZERO } else { config.tiering.backup_interval };
        if !self.state.schedule.is_due(now, interval, generation, &image) {
            return false;
        }
        // A failed request raises the object store alarm, and the next tick retries.
        if let Ok(Some(name)) = self.write(&*store, generation, image.clone(), now.wall).await {
            tracing::debug!(%name, "wrote a metadata backup");
            self.state.schedule.record_written(now.mono, name);
            if saves_topic_change {
                self.state.schedule.record_topic_change_saved(now.mono);
            }
            if saves_deletion {
                self.state.schedule.record_deletion_saved(now.mono);
            }
            self.state.unsaved = UnsavedChanges::since(image);
            self.state.checked_at = now.mono;
            *bucket.backups.lock() = BackupStatus { written_at: Some(name.time), stale_since: None };
            return true;
        }
        false
    }

    /// Writes a metadata backup and returns its name. Returns `None` if this cluster has lost the lease or the
    /// ownership of the store, or if the node is stopping.
    async fn write(
        &self,
        store: &dyn Store,
        generation: u32,
        image: Arc<MetadataImage>,
        now: Timestamp,
    ) -> Result<Option<BackupName>, StoreError> {
        let is_lease_missing = match self.maintenance.bucket.lease() {
            Some(lease) => lease.generation != generation || lease.is_lost(store).await?,
            None => image.supports_store_lease(),
        };
        if is_lease_missing || ownership::is_superseded(store, generation).await? {
            self.maintenance.bucket.recheck_ownership();
            return Ok(None);
        }
        // Encode on a background worker: large metadata would block a thread that serves clients for many
        // milliseconds.
        let (sender, encoded) = oneshot::channel();
        self.maintenance.jobs.submit(move || drop(sender.send(backup::encode(generation, &image, now))));
        let Ok((name, bytes)) = encoded.await else { return Ok(None) };
        store.put(&name.to_string(), vec![bytes]).await?;
        Ok(Some(name))
    }

    /// Reads the last backup back, and schedules a new one if it is missing or damaged. An idle cluster retains
    /// only one backup, and nothing else would detect its loss.
    async fn verify_last_backup(&mut self, store: &dyn Store) {
        let Some(name) = self.state.schedule.last() else { return };
        self.state.checked_at = self.maintenance.clock().mono();
        match backup::load(store, name).await {
            Ok(_) => {}
            Err(BackupError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!("{error}; the controller will write a new backup");
                self.maintenance.bucket.count_damage();
                self.state.schedule = BackupSchedule::default();
            }
        }
    }
}
