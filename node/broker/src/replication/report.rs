//! Logs ISR proposals and their outcomes for the operator, with one line for many partitions.
//!
//! When a broker fails or returns, the ISR of every partition with a replica on it changes. Events within a
//! short interval are merged into one line per broker and reason, with the number of partitions and the names
//! of the first few.

use crate::requests::listing::PartitionSummary;
use crate::runtime::clock::Clock;
use highwater_core::ids::{BrokerId, PartitionIndex};
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// How long the logger collects further ISR events after the first, before it logs them together.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);

/// An event concerning a partition's ISR that is logged for the operator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum IsrEvent {
    /// The leader proposes to remove `broker` from the ISR, because it has lagged for more than `lag_ms`.
    Lagging { broker: BrokerId, lag_ms: i64 },
    /// The replica on `broker` has left the ISR.
    Left { broker: BrokerId },
    /// The replica on `broker` has joined the ISR.
    Joined { broker: BrokerId },
    /// The controller rejected a proposal and left the ISR unchanged.
    Rejected { reason: String },
}

/// Collects ISR events and logs them in batches.
#[derive(Debug, Default)]
pub(super) struct IsrEventLogger {
    pending: Mutex<SortedMap<IsrEvent, PartitionSummary>>,
    notifier: Notify,
}

impl IsrEventLogger {
    pub(super) fn record(&self, event: IsrEvent, topic: &str, partition: PartitionIndex) {
        self.pending.lock().entry(event).or_default().add(topic, partition);
        self.notifier.notify_one();
    }

    /// Runs the task that logs ISR events for the operator until the node stops. It collects events for
    /// `BATCH_INTERVAL`, then logs one line for all partitions with the same event.
    pub(super) async fn run(&self, clock: &Clock) {
        loop {
            self.notifier.notified().await;
            clock.sleep(BATCH_INTERVAL).await;
            let pending = std::mem::take(&mut *self.pending.lock());
            for (event, partitions) in pending {
                log_event(&event, &partitions);
            }
        }
    }
}

fn log_event(event: &IsrEvent, partitions: &PartitionSummary) {
    match event {
        IsrEvent::Lagging { broker, lag_ms } => tracing::warn!(
            "asking the controller to take broker {broker} out of the ISR of {partitions}: \
             it has lagged for more than {lag_ms} ms"
        ),
        IsrEvent::Left { broker } => {
            tracing::info!(
                "broker {broker} is no longer in the ISR of {partitions}, which this broker leads"
            );
        }
        IsrEvent::Joined { broker } => {
            tracing::info!("broker {broker} is in the ISR of {partitions}, which this broker leads");
        }
        IsrEvent::Rejected { reason } => {
            tracing::info!("the controller rejected a change to the ISR of {partitions}: {reason}");
        }
    }
}
