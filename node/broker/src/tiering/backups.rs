//! The active controller writes the committed metadata to the store ([`highwater_tier::backup`]).

use super::duties::Duties;
use highwater_core::metadata::MetadataImage;
use highwater_core::time::{Instant, Timestamp};
use highwater_tier::backup::{self, BackupError, BackupName, Schedule};
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use highwater_tier::{claim, sweep};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often the controller looks whether a backup is due, unless the interval is shorter.
const TICK: Duration = Duration::from_secs(1);
const TICK_MIN: Duration = Duration::from_millis(50);

/// How current the backups are.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupStatus {
    /// When this controller wrote its last one.
    pub written_at: Option<Timestamp>,
    /// Since when the metadata have changes that no backup has. `None` while the last one is current.
    pub behind_since: Option<Instant>,
}

/// Writes backups whenever this node is the active controller.
pub(super) async fn write_backups(duties: Duties) {
    let mut writer = Writer { duties, schedule: Schedule::default(), checked_at: Instant::ZERO };
    loop {
        let tick = writer.duties.view.broker_config().tiering.backup_interval.clamp(TICK_MIN, TICK);
        writer.duties.bucket.rest(writer.duties.clock(), tick).await;
        writer.turn().await;
    }
}

struct Writer {
    duties: Duties,
    schedule: Schedule,
    /// When the last backup was written or read again.
    checked_at: Instant,
}

impl Writer {
    async fn turn(&mut self) {
        let bucket = self.duties.bucket.clone();
        if !self.duties.controller.is_active() {
            self.schedule = Schedule::default();
            *bucket.backups.lock() = BackupStatus::default();
            return;
        }
        let (now, image) = (self.duties.clock().now(), self.duties.view.image());
        let Some((store, generation)) = bucket.store().zip(bucket.generation()) else {
            // The next store may be another one.
            self.schedule = Schedule::default();
            bucket.backups.lock().behind_since.get_or_insert(now.mono);
            return;
        };
        let config = self.duties.view.broker_config();
        if self.schedule.is_current(now, generation, &image) {
            if now.mono.since(self.checked_at) >= sweep::interval(config.tiering.delete_delay) {
                self.check_last(&*store).await;
            }
            return;
        }
        bucket.backups.lock().behind_since.get_or_insert(now.mono);
        if !self.schedule.is_due(now, config.tiering.backup_interval, generation, &image) {
            return;
        }
        // The bucket's alarm tells of a failure, and the next turn tries again.
        if let Ok(Some(name)) = self.write(&*store, generation, image, now.wall).await {
            tracing::debug!(%name, "a backup of the metadata is written");
            self.schedule.written(now.mono, name);
            self.checked_at = now.mono;
            *bucket.backups.lock() = BackupStatus { written_at: Some(name.time), behind_since: None };
        }
    }

    /// Writes a backup, unless the cluster was overtaken or the node stops.
    async fn write(
        &self,
        store: &dyn Store,
        generation: u32,
        image: Arc<MetadataImage>,
        now: Timestamp,
    ) -> Result<Option<BackupName>, StoreError> {
        if claim::is_overtaken(store, generation).await? {
            self.duties.bucket.look_again();
            return Ok(None);
        }
        // Large metadata would keep a thread that serves clients for many milliseconds.
        let (send, encoded) = oneshot::channel();
        self.duties.jobs.submit(move || drop(send.send(backup::encode(generation, &image, now))));
        let Ok((name, bytes)) = encoded.await else { return Ok(None) };
        store.put(&name.to_string(), vec![bytes]).await?;
        Ok(Some(name))
    }

    /// A quiet cluster has only one backup left, and nothing else would notice its loss.
    async fn check_last(&mut self, store: &dyn Store) {
        let Some(name) = self.schedule.last() else { return };
        self.checked_at = self.duties.clock().mono();
        match backup::load(store, name).await {
            Ok(_) => {}
            Err(BackupError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!("{error}; the controller writes a new one");
                self.duties.bucket.count_damage();
                self.schedule = Schedule::default();
            }
        }
    }
}
