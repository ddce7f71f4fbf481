//! Tiered storage on a simulated node: the host of the production code in `highwater-tier`.
//!
//! - `uploads` runs each replica's uploader.
//! - `cold` reads records that are only in the object store.
//! - `store_maintenance` handles the ownership marker, metadata backups and garbage collection.
//! - `tasks` polls the futures of all three.

mod cold;
mod duties;
mod tasks;
mod uploads;

pub(crate) use cold::SharedCold;
pub(crate) use uploads::CellTier;

use super::config::NodeConfig;
use super::here::Alarm;
use super::process::Process;
use crate::direct::env::Env;
use crate::direct::message::Due;
use crate::direct::oracles::probes::Probes;
use crate::direct::queue::{MILLI, Time};
use duties::{Duties, DutyOutcome};
use highwater_core::ids::TopicPartition;
use highwater_tier::cold::{ColdReads, ColdSettings, Loaded};
use highwater_tier::store::Store;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use tasks::Tasks;
use uploads::UploadOutcome;

/// The interval at which a process checks for due store maintenance and may start a probe.
const TICK: Time = 100 * MILLI;

/// A timer event of a node's tiered storage.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TierDue {
    Tick,
    /// The background task with this number is ready to be polled.
    Task(u64),
    /// The uploader of this partition is scheduled to run.
    Turn(TopicPartition),
    /// A deadline of the node's cold reads has passed.
    Cold,
}

/// The result of a background task of tiered storage.
#[derive(Debug)]
enum Outcome {
    /// A result for an uploader, which is identified by its partition and the instance id of the partition's
    /// cell.
    Upload(TopicPartition, u64, UploadOutcome),
    Cold(Loaded),
    Duty(DutyOutcome),
}

/// The tiered-storage state of a process, which exists only in a run with an object store.
#[derive(Debug)]
pub(crate) struct Tiering {
    store: Arc<dyn Store>,
    tasks: Tasks<Outcome>,
    pub(super) cold: SharedCold,
    cold_alarm: Alarm,
    duties: Duties,
    probes: Probes,
    /// The time of the next periodic wake-up of all uploaders.
    turns_at: Time,
}

impl Tiering {
    /// Creates the tiered-storage state of a starting process, and schedules its first tick. Returns `None` if
    /// the run has no object store.
    pub(super) fn start(env: &mut Env, config: &NodeConfig) -> Option<Self> {
        let store = Arc::new(env.bucket.as_ref()?.client(env.here.node));
        env.plan(env.now + TICK, Due::Tier(TierDue::Tick));
        Some(Self {
            store,
            tasks: Tasks::new(),
            cold: Rc::new(RefCell::new(ColdReads::new(ColdSettings::of(&config.broker.tiering)))),
            cold_alarm: Alarm::default(),
            duties: Duties::default(),
            probes: Probes::default(),
            turns_at: 0,
        })
    }
}

impl Process {
    fn tiering(&mut self) -> &mut Tiering {
        self.tiering.as_mut().expect("tiering events occur only in a run with an object store")
    }

    /// Handles a timer event of tiered storage.
    pub(super) fn tier_due(&mut self, env: &mut Env, due: TierDue) {
        match due {
            TierDue::Tick => self.tick(env),
            TierDue::Turn(partition) => self.turn_due(env, partition),
            TierDue::Cold => {
                let tiering = self.tiering();
                tiering.cold_alarm = Alarm::default();
                tiering.cold.borrow_mut().handle_timeout(env.clock().mono);
            }
            TierDue::Task(number) => match self.tiering().tasks.poll(env, number) {
                Some(Outcome::Upload(partition, cell, outcome)) => {
                    self.upload_done(env, partition, cell, outcome);
                }
                Some(Outcome::Cold(loaded)) => {
                    self.tiering().cold.borrow_mut().loaded(env.clock().mono, loaded);
                }
                Some(Outcome::Duty(outcome)) => self.duty_done(env, outcome),
                None => {}
            },
        }
    }

    fn tick(&mut self, env: &mut Env) {
        env.plan(env.now + TICK, Due::Tier(TierDue::Tick));
        self.look_at_duties(env);
        let interval = self.meta.disk.config.broker.tiering.task_interval.as_nanos() as Time;
        let Some(tiering) = &mut self.tiering else { return };
        tiering.probes.begin(env, &mut self.partitions.cells);
        if env.now >= tiering.turns_at {
            tiering.turns_at = env.now + interval;
            self.wake_uploaders(env);
        }
    }
}
