//! Logs ISR proposals and their outcomes for the operator, with one line for many partitions.
//!
//! When a broker fails or returns, the ISR of every partition with a replica on it changes. Events within a
//! short interval are merged into one line per broker and reason, with the number of partitions and the names
//! of the first few.

use crate::requests::listing::Listing;
use crate::runtime::clock::Clock;
use highwater_core::ids::{BrokerId, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// How long the logger collects further ISR events after the first, before it logs them together.
const GATHERING: Duration = Duration::from_millis(250);

/// An event concerning a partition's ISR that is logged for the operator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum News {
    /// The leader proposes to remove `broker` from the ISR, because it has lagged for more than `lag_ms`.
    Lags { broker: BrokerId, lag_ms: i64 },
    /// The replica on `broker` has left the ISR.
    Left { broker: BrokerId },
    /// The replica on `broker` has joined the ISR.
    Joined { broker: BrokerId },
    /// The controller rejected a proposal and left the ISR unchanged.
    Refused { why: String },
}

/// Collects ISR events and logs them in batches.
#[derive(Debug, Default)]
pub(super) struct Reports {
    gathered: Mutex<SortedMap<News, Listing>>,
    bell: Notify,
}

impl Reports {
    pub(super) fn note(&self, news: News, topic: &str, partition: PartitionIndex) {
        self.gathered.lock().entry(news).or_default().add(topic, partition);
        self.bell.notify_one();
    }

    /// Logs the recorded events in batches until the node stops.
    pub(super) async fn run(&self, clock: &Clock) {
        loop {
            self.bell.notified().await;
            clock.sleep(GATHERING).await;
            let gathered = std::mem::take(&mut *self.gathered.lock());
            for (news, partitions) in gathered {
                tell(&news, &partitions);
            }
        }
    }
}

fn tell(news: &News, partitions: &Listing) {
    match news {
        News::Lags { broker, lag_ms } => tracing::warn!(
            "asking the controller to take broker {broker} out of the ISR of {partitions}: \
             it has lagged for more than {lag_ms} ms"
        ),
        News::Left { broker } => {
            tracing::info!(
                "broker {broker} is no longer in the ISR of {partitions}, which this broker leads"
            );
        }
        News::Joined { broker } => {
            tracing::info!("broker {broker} is in the ISR of {partitions}, which this broker leads");
        }
        News::Refused { why } => {
            tracing::info!("the controller rejected a change to the ISR of {partitions}: {why}");
        }
    }
}
