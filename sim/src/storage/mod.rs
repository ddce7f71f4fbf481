//! The storage driver: runs the production logs and journal of one data directory on a simulated disk.
//!
//! The full-node driver runs the same code, but crashes a node only a few times per CPU second. This driver has
//! no network and no clock, so it can afford hundreds of crashes, between any two disk operations and during
//! replays. It also performs each worker's steps itself, in any order. [`oracle`] checks every recovery (O40).

mod log;
mod oracle;

pub use oracle::StorageViolation;

use crate::shared::disk::{DiskFaults, SimDisk};
use crate::shared::rng::Rng;
use highwater_broker::runtime::background::BackgroundWorker;
use highwater_broker::storage::log::{
    DataDir, DataDirConfig, DataDirError, JournalCheckpointer, JournalConfig, LogContext,
};
use highwater_core::ids::{BrokerId, DirectoryId};
use highwater_core::journal::BLOCK_BYTES;
use highwater_core::time::Instant;
use log::DrivenLog;
use oracle::LogOracle;
use std::sync::Arc;
use std::time::Duration;

const TOPICS: [&str; 3] = ["a", "b", "c"];
const CRASHES_PER_RUN: usize = 4;
const STEPS_PER_PROCESS_MAX: u64 = 400;

/// Opens the data directory `/data` of a single node on `disk`.
pub fn open_data_dir(disk: &SimDisk) -> Result<DataDir, DataDirError> {
    let config = DataDirConfig {
        path: "/data".into(),
        node_id: BrokerId(1),
        cluster_id: None,
        cluster_id_if_new: Some("c".to_owned()),
        directory_id_if_new: DirectoryId([7; 16]),
        initial_controllers_if_new: None,
        available_bytes_min: 0,
        spare_bytes: Default::default(),
    };
    DataDir::open(LogContext::new(Arc::new(disk.clone()), 4), &config)
}

/// Runs one seed.
pub fn run(seed: u64) -> Result<(), StorageViolation> {
    #[cfg(sim)]
    highwater_core::guard::run::start([]);
    run_with_current_guards(seed)
}

/// Runs one seed with `guard` disabled.
#[cfg(sim)]
pub fn run_without(guard: highwater_core::guard::Guard, seed: u64) -> Result<(), StorageViolation> {
    highwater_core::guard::run::start([guard]);
    run_with_current_guards(seed)
}

fn run_with_current_guards(seed: u64) -> Result<(), StorageViolation> {
    let mut rng = Rng::new(seed);
    let topic_count = rng.within(1, TOPICS.len() as u64) as usize;
    let oracles = TOPICS[..topic_count].iter().map(|topic| LogOracle::new(topic, &mut rng)).collect();
    let mut run = StorageRun { disk: SimDisk::new(seed), rng, oracles };
    // Each process first checks what the previous crash has left.
    let outcome = (0..=CRASHES_PER_RUN).try_for_each(|_| run.run_process().map(|()| run.crash()));
    #[cfg(sim)]
    crate::shared::guard_proofs::record_run();
    outcome
}

struct StorageRun {
    disk: SimDisk,
    rng: Rng,
    oracles: Vec<LogOracle>,
}

impl StorageRun {
    /// Recovers and checks the logs, and then works on them until the disk reaches its crash point.
    fn run_process(&mut self) -> Result<(), StorageViolation> {
        let Self { disk, rng, oracles } = self;
        let dir = open_data_dir(disk)?;
        let logs = oracles.iter_mut().map(|oracle| DrivenLog::recover(&dir, disk, oracle, rng.fork()));
        let mut logs = logs.collect::<Result<Vec<_>, _>>()?;
        let config = JournalConfig {
            bytes_max: *rng.pick(&[2, 5, 32]) * BLOCK_BYTES as u64,
            checkpoint_interval: Duration::from_millis(*rng.pick(&[5, 50, 500])),
        };
        let mut checkpointer = JournalCheckpointer::new(dir.journal().clone(), config);
        disk.freeze_after(rng.below(STEPS_PER_PROCESS_MAX));
        let faults_from = rng.below(STEPS_PER_PROCESS_MAX);
        for step in (0..rng.below(STEPS_PER_PROCESS_MAX)).take_while(|_| !disk.is_frozen()) {
            if step == faults_from {
                disk.inject(random_faults(rng, disk));
            }
            match rng.below(10) {
                0..=1 => _ = dir.journal().run_once(),
                2 => _ = checkpointer.step(Instant::ZERO + Duration::from_millis(step)),
                _ => {
                    let index = rng.below(logs.len() as u64) as usize;
                    logs[index].step();
                }
            }
        }
        if rng.happens(200) && logs.iter_mut().all(DrivenLog::close) {
            // After an error, the next start recovers as after a crash.
            let _ = dir.mark_clean();
        }
        Ok(())
    }

    /// Ends the process, and sometimes also the next ones during their replay of the journal.
    fn crash(&mut self) {
        loop {
            self.disk = if self.rng.happens(750) { self.disk.power_cut() } else { self.disk.kill() };
            self.disk.inject(DiskFaults::default());
            if !self.rng.happens(300) {
                return;
            }
            self.disk.freeze_after(self.rng.below(30));
            if self.rng.happens(300) {
                self.disk.inject(random_faults(&mut self.rng, &self.disk));
            }
            let _ = open_data_dir(&self.disk);
        }
    }
}

fn random_faults(rng: &mut Rng, disk: &SimDisk) -> DiskFaults {
    match rng.below(4) {
        0 => DiskFaults { append_error_permille: 50, ..DiskFaults::default() },
        1 => DiskFaults { capacity_bytes: Some(disk.used_bytes()), ..DiskFaults::default() },
        kind => DiskFaults {
            sync_error_permille: 100,
            is_sync_error_disk_full: kind == 3,
            ..DiskFaults::default()
        },
    }
}
