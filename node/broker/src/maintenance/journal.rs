//! Runs the journal's checkpoints on a worker of their own, so that they neither delay the journal's syncs nor
//! wait for compaction.

use crate::runtime::background::BackgroundWorker;
use crate::runtime::clock::Clock;
use crate::storage::log::{Journal, JournalCheckpointer, JournalConfig};
use highwater_core::config::BrokerConfig;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Drives a [`JournalCheckpointer`] with the node's clock.
#[derive(Debug)]
pub(crate) struct JournalCheckpointWorker {
    clock: Clock,
    checkpointer: Mutex<JournalCheckpointer>,
}

impl JournalCheckpointWorker {
    pub(crate) fn new(clock: Clock, journal: Arc<Journal>, broker: &BrokerConfig) -> Self {
        let config = JournalConfig {
            bytes_max: broker.maintenance.journal_bytes.into(),
            checkpoint_interval: broker.maintenance.journal_checkpoint_interval,
        };
        Self { clock, checkpointer: Mutex::new(JournalCheckpointer::new(journal, config)) }
    }
}

impl BackgroundWorker for JournalCheckpointWorker {
    fn run_once(&self) -> Option<Duration> {
        let next_step_at = self.checkpointer.lock().step(self.clock.mono())?;
        Some(next_step_at.since(self.clock.mono()))
    }
}
