//! The active controller's task that backs up the committed metadata to the object store
//! ([`highwater_tier::backup`]).

use super::duties::Duties;
use highwater_core::metadata::{MetadataImage, Plan};
use highwater_core::time::{Instant, Timestamp};
use highwater_tier::backup::{self, BackupError, BackupName, Schedule};
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use highwater_tier::{claim, garbage};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often the controller checks whether a metadata backup is due, unless the backup interval is shorter.
const TICK: Duration = Duration::from_secs(1);
const TICK_MIN: Duration = Duration::from_millis(50);

/// The freshness of the metadata backups, as the active controller sees it.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupStatus {
    /// The time at which this controller wrote its last metadata backup.
    pub written_at: Option<Timestamp>,
    /// The time since which the metadata has had changes that are in no backup. `None` while the last backup is
    /// up to date.
    pub behind_since: Option<Instant>,
}

/// The active controller's record of the last metadata backup that it wrote.
#[derive(Debug, Default)]
pub(super) struct Written {
    schedule: Schedule,
    /// The time at which the last backup was written or last verified by reading it back.
    checked_at: Instant,
}

/// Runs forever, and writes metadata backups whenever this node is the active controller.
pub(super) async fn write_backups(duties: Duties) {
    loop {
        let tick = duties.view.broker_config().tiering.backup_interval.clamp(TICK_MIN, TICK);
        duties.bucket.rest(duties.clock(), tick).await;
        Writer { duties: &duties, written: &mut *duties.bucket.written.lock().await }.turn(false).await;
    }
}

/// Writes a metadata backup without waiting for the backup interval. Returns whether the store then contains
/// the current metadata.
pub(super) async fn write_now(duties: &Duties) -> bool {
    // Commit an empty plan first: another broker may have seen a manifest pointer that this node has not
    // applied yet.
    let (send, applied) = oneshot::channel();
    let nothing = |_: &_| Plan { records: Vec::new(), response: () };
    duties.controller.submit_for_client(nothing, move |outcome| _ = send.send(outcome.is_ok()));
    applied.await == Ok(true)
        && Writer { duties, written: &mut *duties.bucket.written.lock().await }.turn(true).await
}

/// Writes metadata backups while it holds the lock on the `BackupWriterState`.
struct Writer<'a> {
    duties: &'a Duties,
    written: &'a mut Written,
}

impl Writer<'_> {
    /// Writes a backup if the metadata has changed and the interval has passed; `is_urgent` ignores the
    /// interval. Returns whether the last backup is up to date afterwards.
    async fn turn(&mut self, is_urgent: bool) -> bool {
        let bucket = self.duties.bucket.clone();
        if !self.duties.controller.is_active() {
            self.written.schedule = Schedule::default();
            *bucket.backups.lock() = BackupStatus::default();
            return false;
        }
        let (now, image) = (self.duties.clock().now(), self.duties.view.image());
        let Some((store, generation)) = bucket.store().zip(bucket.generation()) else {
            // The next configured store may be a different one, so forget the last backup.
            self.written.schedule = Schedule::default();
            bucket.backups.lock().behind_since.get_or_insert(now.mono);
            return false;
        };
        let config = self.duties.view.broker_config();
        if self.written.schedule.is_current(now, generation, &image) {
            if is_urgent
                || now.mono.since(self.written.checked_at) >= garbage::interval(config.tiering.delete_delay)
            {
                self.check_last(&*store).await;
            }
            if self.written.schedule.last().is_some() {
                return true;
            }
        }
        bucket.backups.lock().behind_since.get_or_insert(now.mono);
        let interval = if is_urgent { Duration::ZERO } else { config.tiering.backup_interval };
        if !self.written.schedule.is_due(now, interval, generation, &image) {
            return false;
        }
        // The bucket's alarm reports a failure, and the next tick retries.
        if let Ok(Some(name)) = self.write(&*store, generation, image, now.wall).await {
            tracing::debug!(%name, "wrote a metadata backup");
            self.written.schedule.written(now.mono, name);
            self.written.checked_at = now.mono;
            *bucket.backups.lock() = BackupStatus { written_at: Some(name.time), behind_since: None };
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
        let lacks_lease = match self.duties.bucket.lease() {
            Some(lease) => lease.generation != generation || lease.is_lost(store).await?,
            None => image.takes_store_lease(),
        };
        if lacks_lease || claim::is_overtaken(store, generation).await? {
            self.duties.bucket.look_again();
            return Ok(None);
        }
        // Encode on a background worker: large metadata would block a thread that serves clients for many
        // milliseconds.
        let (send, encoded) = oneshot::channel();
        self.duties.jobs.submit(move || drop(send.send(backup::encode(generation, &image, now))));
        let Ok((name, bytes)) = encoded.await else { return Ok(None) };
        store.put(&name.to_string(), vec![bytes]).await?;
        Ok(Some(name))
    }

    /// Reads the last backup back, and schedules a new one if it is missing or damaged. An idle cluster retains
    /// only one backup, and nothing else would detect its loss.
    async fn check_last(&mut self, store: &dyn Store) {
        let Some(name) = self.written.schedule.last() else { return };
        self.written.checked_at = self.duties.clock().mono();
        match backup::load(store, name).await {
            Ok(_) => {}
            Err(BackupError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!("{error}; the controller will write a new backup");
                self.duties.bucket.count_damage();
                self.written.schedule = Schedule::default();
            }
        }
    }
}
