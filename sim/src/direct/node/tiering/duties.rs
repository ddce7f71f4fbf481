//! Maintenance of the object store on a simulated node. Every node reads the store's ownership marker. The
//! active controller also creates that marker, writes metadata backups and collects garbage.

use super::Outcome;
use crate::direct::env::Env;
use crate::direct::node::meta::Then;
use crate::direct::node::process::Process;
use crate::direct::queue::Time;
use highwater_core::time::Instant;
use highwater_tier::backup::{self, BackupName, Schedule};
use highwater_tier::claim::{self, Claim, ClaimError, Owner, Standing};
use highwater_tier::garbage::{self, Collected, Collection, CollectionError};
use highwater_tier::store::StoreError;

/// The result of a maintenance task on the object store.
#[derive(Debug)]
pub(super) enum DutyOutcome {
    Claim(Result<Standing, ClaimError>),
    /// The start time and the result of a metadata backup.
    Backup(Instant, Result<BackupName, StoreError>),
    Sweep(Result<Collected, CollectionError>),
}

/// The progress of a node's maintenance tasks on the object store.
#[derive(Debug, Default)]
pub(super) struct Duties {
    /// This cluster's ownership marker, or `None` until the node has read it. A run has no other cluster, so
    /// the node never reads the marker again.
    pub(super) claim: Option<Claim>,
    schedule: Schedule,
    is_claiming: bool,
    is_backing_up: bool,
    is_sweeping: bool,
    swept_at: Time,
}

impl Process {
    /// Starts the maintenance tasks that are due. A started task continues even if its node ceases to be the
    /// active controller, as the task of a paused node would.
    pub(super) fn look_at_duties(&mut self, env: &mut Env) {
        let Some(claim) = self.tiering().duties.claim.clone() else { return self.read_claim(env) };
        if !self.meta.quorum().is_active() {
            self.tiering().duties.schedule = Schedule::default();
            return;
        }
        self.back_up(env, claim.generation);
        self.sweep(env, claim);
    }

    fn read_claim(&mut self, env: &mut Env) {
        let (image, is_active) = (self.meta.image().clone(), self.meta.quorum().is_active());
        let Some(owner) = Owner::of(&image) else {
            let mark = env.bucket().rng.next_u64();
            let plan = self.meta.plan(|controller, _| controller.plan_store_mark(mark));
            if let Some(plan) = plan.filter(|plan| !plan.records.is_empty()) {
                self.meta.submit(env, plan.records, Then::Nobody);
            }
            return;
        };
        let tiering = self.tiering();
        if std::mem::replace(&mut tiering.duties.is_claiming, true) {
            return;
        }
        let (store, now) = (tiering.store.clone(), env.clock().wall);
        let read = async move {
            let standing = Standing::of(claim::newest(&*store, None).await?, &owner);
            if is_active {
                claim::establish(&*store, standing, &image, false, now).await
            } else {
                Ok(standing)
            }
        };
        tiering.tasks.spawn(env, 0, async move { Outcome::Duty(DutyOutcome::Claim(read.await)) });
    }

    fn back_up(&mut self, env: &mut Env, generation: u32) {
        let (image, now) = (self.meta.image().clone(), env.clock());
        let interval = self.meta.disk.config.broker.tiering.backup_interval;
        let tiering = self.tiering();
        if tiering.duties.is_backing_up || !tiering.duties.schedule.is_due(now, interval, generation, &image)
        {
            return;
        }
        tiering.duties.is_backing_up = true;
        env.truth.tiers.backups.push(BackupName { generation, offset: image.offset(), time: now.wall });
        let store = tiering.store.clone();
        tiering.tasks.spawn(env, 0, async move {
            Outcome::Duty(DutyOutcome::Backup(
                now.mono,
                backup::write(&*store, generation, &image, now.wall).await,
            ))
        });
    }

    fn sweep(&mut self, env: &mut Env, claim: Claim) {
        let (present, now) = (self.meta.image().clone(), env.ageing_time());
        let delay = self.meta.disk.config.broker.tiering.delete_delay;
        let tiering = self.tiering();
        let has_rested = env.now >= tiering.duties.swept_at + garbage::interval(delay).as_nanos() as Time;
        if !has_rested || std::mem::replace(&mut tiering.duties.is_sweeping, true) {
            return;
        }
        env.truth.tiers.sweeps_before(now.minus_ms(delay.as_millis() as i64));
        let store = tiering.store.clone();
        tiering.tasks.spawn(env, 0, async move {
            let swept = garbage::collect(
                &*store,
                Collection { claim: &claim, lease: None, now, delay, present: &present },
            )
            .await;
            Outcome::Duty(DutyOutcome::Sweep(swept))
        });
    }

    pub(super) fn duty_done(&mut self, env: &mut Env, outcome: DutyOutcome) {
        env.tell(format_args!("{outcome:?}"));
        let duties = &mut self.tiering().duties;
        match outcome {
            DutyOutcome::Claim(standing) => {
                duties.is_claiming = false;
                if let Ok(Standing::Ours(claim)) = standing {
                    duties.claim = Some(claim);
                    self.wake_uploaders(env);
                }
            }
            DutyOutcome::Backup(at, written) => {
                duties.is_backing_up = false;
                if let Ok(name) = written {
                    duties.schedule.written(at, name);
                    env.totals.tier.backups += 1;
                }
            }
            DutyOutcome::Sweep(swept) => {
                duties.is_sweeping = false;
                duties.swept_at = env.now;
                env.totals.tier.swept += swept.map_or(0, |swept| swept.objects);
            }
        }
    }
}
