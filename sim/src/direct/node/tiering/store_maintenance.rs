//! Maintenance of the object store on a simulated node. Every node reads the store's ownership marker, the
//! object that records which cluster may write to the store. The active controller also creates that marker,
//! writes metadata backups and collects garbage.

use super::StoreTaskOutcome;
use crate::direct::env::SimEnv;
use crate::direct::node::meta::CommitWaiter;
use crate::direct::node::process::SimProcess;
use crate::direct::queue::SimTime;
use highwater_core::time::Instant;
use highwater_tier::backup::{self, BackupName, BackupSchedule};
use highwater_tier::garbage::{self, CollectionError, CollectionParams, CollectionSummary};
use highwater_tier::ownership::{self, OwnershipError, OwnershipMarker, OwnershipStatus, StoreOwner};
use highwater_tier::store::StoreError;

/// The result of a maintenance task on the object store.
#[derive(Debug)]
pub(super) enum MaintenanceOutcome {
    Ownership(Result<OwnershipStatus, OwnershipError>),
    /// The start time and the result of a metadata backup.
    Backup(Instant, Result<BackupName, StoreError>),
    GarbageCollection(Result<CollectionSummary, CollectionError>),
}

/// The progress of a node's maintenance tasks on the object store.
#[derive(Debug, Default)]
pub(super) struct StoreMaintenance {
    /// The object in the store that records this cluster as its owner, or `None` until the node has read it. A
    /// run has no other cluster, so the node never reads the marker again.
    pub(super) marker: Option<OwnershipMarker>,
    schedule: BackupSchedule,
    is_checking_ownership: bool,
    is_backing_up: bool,
    is_collecting_garbage: bool,
    last_collection_at: SimTime,
}

impl SimProcess {
    /// Starts the object store maintenance that is due: first the check that this cluster owns the store, and
    /// after that, on the active controller, metadata backups and garbage collection. A started task continues
    /// even if its node ceases to be the active controller, as the task of a paused node would.
    pub(super) fn start_due_maintenance(&mut self, env: &mut SimEnv) {
        let Some(marker) = self.tiering().maintenance.marker.clone() else {
            return self.check_ownership(env);
        };
        if !self.meta.quorum().is_active() {
            self.tiering().maintenance.schedule = BackupSchedule::default();
            return;
        }
        self.back_up(env, marker.generation);
        self.collect_garbage(env, marker);
    }

    fn check_ownership(&mut self, env: &mut SimEnv) {
        let (image, is_active) = (self.meta.image().clone(), self.meta.quorum().is_active());
        let Some(owner) = StoreOwner::from_image(&image) else {
            let mark = env.bucket().rng.next_u64();
            let plan = self.meta.plan(|controller, _| controller.plan_store_mark(mark));
            if let Some(plan) = plan.filter(|plan| !plan.records.is_empty()) {
                self.meta.submit(env, plan.records, CommitWaiter::NoReply);
            }
            return;
        };
        let tiering = self.tiering();
        if std::mem::replace(&mut tiering.maintenance.is_checking_ownership, true) {
            return;
        }
        let (store, now) = (tiering.store.clone(), env.clock().wall);
        let read = async move {
            let status = OwnershipStatus::from_newest(ownership::newest(&*store, None).await?, &owner);
            if is_active {
                ownership::establish(&*store, status, &image, false, now).await
            } else {
                Ok(status)
            }
        };
        tiering.tasks.spawn(env, 0, async move {
            StoreTaskOutcome::Maintenance(MaintenanceOutcome::Ownership(read.await))
        });
    }

    fn back_up(&mut self, env: &mut SimEnv, generation: u32) {
        let (image, now) = (self.meta.image().clone(), env.clock());
        let interval = self.meta.disk.config.broker.tiering.backup_interval;
        let tiering = self.tiering();
        if tiering.maintenance.is_backing_up
            || !tiering.maintenance.schedule.is_due(now, interval, generation, &image)
        {
            return;
        }
        tiering.maintenance.is_backing_up = true;
        env.oracle_state.tiering.backups.push(BackupName {
            generation,
            offset: image.offset(),
            time: now.wall,
        });
        let store = tiering.store.clone();
        tiering.tasks.spawn(env, 0, async move {
            StoreTaskOutcome::Maintenance(MaintenanceOutcome::Backup(
                now.mono,
                backup::write(&*store, generation, &image, now.wall).await,
            ))
        });
    }

    fn collect_garbage(&mut self, env: &mut SimEnv, marker: OwnershipMarker) {
        let (current_image, now) = (self.meta.image().clone(), env.ageing_time());
        let delay = self.meta.disk.config.broker.tiering.delete_delay;
        let tiering = self.tiering();
        let is_due = env.now
            >= tiering.maintenance.last_collection_at + garbage::interval(delay).as_nanos() as SimTime;
        if !is_due || std::mem::replace(&mut tiering.maintenance.is_collecting_garbage, true) {
            return;
        }
        env.oracle_state.tiering.record_collection_cutoff(now.minus_ms(delay.as_millis() as i64));
        let store = tiering.store.clone();
        tiering.tasks.spawn(env, 0, async move {
            let collected = garbage::collect(
                &*store,
                CollectionParams {
                    ownership_marker: &marker,
                    lease: None,
                    now,
                    delay,
                    current_image: &current_image,
                },
            )
            .await;
            StoreTaskOutcome::Maintenance(MaintenanceOutcome::GarbageCollection(collected))
        });
    }

    pub(super) fn finish_maintenance(&mut self, env: &mut SimEnv, outcome: MaintenanceOutcome) {
        env.record_key_event(format_args!("{outcome:?}"));
        let maintenance = &mut self.tiering().maintenance;
        match outcome {
            MaintenanceOutcome::Ownership(status) => {
                maintenance.is_checking_ownership = false;
                if let Ok(OwnershipStatus::Owned(marker)) = status {
                    maintenance.marker = Some(marker);
                    self.wake_uploaders(env);
                }
            }
            MaintenanceOutcome::Backup(started_at, written) => {
                maintenance.is_backing_up = false;
                if let Ok(name) = written {
                    maintenance.schedule.record_written(started_at, name);
                    env.totals.tier.backups += 1;
                }
            }
            MaintenanceOutcome::GarbageCollection(collected) => {
                maintenance.is_collecting_garbage = false;
                maintenance.last_collection_at = env.now;
                env.totals.tier.objects_collected += collected.map_or(0, |collected| collected.objects);
            }
        }
    }
}
