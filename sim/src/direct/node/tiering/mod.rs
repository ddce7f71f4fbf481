//! Tiered storage on a simulated node. Runs the production code of `highwater-tier` against the simulated
//! object store.
//!
//! - `uploads` runs each replica's uploader.
//! - `cold` reads records that are only in the object store.
//! - `store_maintenance` handles the ownership marker, metadata backups and garbage collection.
//! - `tasks` polls the futures of all three.

mod cold;
mod store_maintenance;
mod tasks;
mod uploads;

pub(crate) use cold::{ColdReader, SharedColdReads};
pub(crate) use uploads::ReplicaTiering;

use super::config::NodeConfig;
use super::process::SimProcess;
use super::step_context::WakeupTimer;
use crate::direct::env::SimEnv;
use crate::direct::message::NodeTimer;
use crate::direct::oracles::probes::PendingProbes;
use crate::direct::queue::{MILLI, SimTime};
use highwater_core::ids::TopicPartition;
use highwater_tier::cold::{ColdGetResponse, ColdReads, ColdSettings};
use highwater_tier::store::Store;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use store_maintenance::{MaintenanceOutcome, StoreMaintenance};
use tasks::StoreTasks;
use uploads::UploadOutcome;

/// The interval at which a process starts due object store maintenance, and may start a random test read of
/// tiered records for the oracles.
const TICK_INTERVAL: SimTime = 100 * MILLI;

/// A timer event of a node's tiered storage.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TieringTimer {
    Tick,
    /// The object store future with this task number is ready to be polled.
    Task(u64),
    /// The uploader of this partition is scheduled to run.
    UploaderRun(TopicPartition),
    /// A deadline of the node's reads from the object store has passed.
    ColdReadTimeout,
}

/// The result of a background task of tiered storage.
#[derive(Debug)]
enum StoreTaskOutcome {
    /// A result for a replica's uploader, which is identified by its partition and the `instance_id` of the
    /// open replica.
    Upload(TopicPartition, u64, UploadOutcome),
    ColdRead(ColdGetResponse),
    Maintenance(MaintenanceOutcome),
}

/// The tiered-storage state of a process, which exists only in a run with an object store.
#[derive(Debug)]
pub(crate) struct NodeTiering {
    store: Arc<dyn Store>,
    tasks: StoreTasks<StoreTaskOutcome>,
    pub(super) cold: SharedColdReads,
    cold_read_timer: WakeupTimer,
    maintenance: StoreMaintenance,
    probes: PendingProbes,
    /// The time of the next periodic wake-up of all uploaders.
    wake_uploaders_at: SimTime,
}

impl NodeTiering {
    /// Creates the tiered-storage state of a starting process, and schedules its first tick. Returns `None` if
    /// the run has no object store.
    pub(super) fn start(env: &mut SimEnv, config: &NodeConfig) -> Option<Self> {
        let store = Arc::new(env.bucket.as_ref()?.client(env.current_node.node));
        env.schedule(env.now + TICK_INTERVAL, NodeTimer::Tier(TieringTimer::Tick));
        Some(Self {
            store,
            tasks: StoreTasks::new(),
            cold: Rc::new(RefCell::new(ColdReads::new(ColdSettings::from_config(&config.broker.tiering)))),
            cold_read_timer: WakeupTimer::default(),
            maintenance: StoreMaintenance::default(),
            probes: PendingProbes::default(),
            wake_uploaders_at: 0,
        })
    }
}

impl SimProcess {
    fn tiering(&mut self) -> &mut NodeTiering {
        self.tiering.as_mut().expect("tiering events occur only in a run with an object store")
    }

    /// Dispatches a timer event of tiered storage: runs the periodic tick or an uploader, times out reads from
    /// the object store, or polls a background task and delivers its result.
    pub(super) fn handle_tiering_timer(&mut self, env: &mut SimEnv, timer: TieringTimer) {
        match timer {
            TieringTimer::Tick => self.tick(env),
            TieringTimer::UploaderRun(partition) => self.handle_uploader_timer(env, partition),
            TieringTimer::ColdReadTimeout => {
                let tiering = self.tiering();
                tiering.cold_read_timer = WakeupTimer::default();
                tiering.cold.borrow_mut().handle_timeout(env.clock().mono);
            }
            TieringTimer::Task(number) => match self.tiering().tasks.poll(env, number) {
                Some(StoreTaskOutcome::Upload(partition, instance_id, outcome)) => {
                    self.finish_upload_work(env, partition, instance_id, outcome);
                }
                Some(StoreTaskOutcome::ColdRead(loaded)) => {
                    self.tiering().cold.borrow_mut().handle_response(env.clock().mono, loaded);
                }
                Some(StoreTaskOutcome::Maintenance(outcome)) => self.finish_maintenance(env, outcome),
                None => {}
            },
        }
    }

    fn tick(&mut self, env: &mut SimEnv) {
        env.schedule(env.now + TICK_INTERVAL, NodeTimer::Tier(TieringTimer::Tick));
        self.start_due_maintenance(env);
        let interval = self.meta.disk.config.broker.tiering.task_interval.as_nanos() as SimTime;
        let Some(tiering) = &mut self.tiering else { return };
        tiering.probes.maybe_start(env, &mut self.partitions.cells);
        if env.now >= tiering.wake_uploaders_at {
            tiering.wake_uploaders_at = env.now + interval;
            self.wake_uploaders(env);
        }
    }
}
