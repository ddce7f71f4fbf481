//! Compares searches by timestamp with a model, in a log whose first records are deleted (O70).

use crate::whole::client::TopicInfo;
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::workload::reading::{EARLIEST, MAX_TIMESTAMP};
use highwater_broker::runtime::clock::Clock;

/// A record whose timestamp the audit has chosen.
#[derive(Clone, Copy, Debug)]
pub(in crate::whole::cluster) struct StampedRecord {
    pub(in crate::whole::cluster) offset: i64,
    timestamp: i64,
}

impl DisasterRun<'_> {
    /// Writes batches whose records have random timestamps, later than those of all other records.
    pub(in crate::whole::cluster) async fn write_future_records(
        &mut self,
        topic: &TopicInfo,
    ) -> Option<Vec<StampedRecord>> {
        const BATCHES: usize = 4;
        const SPREAD_MS: u64 = 20;
        let earliest = Clock::wall().0 + 600_000;
        let mut records = Vec::new();
        for _ in 0..BATCHES {
            let mut timestamps: Vec<_> =
                (0..3).map(|_| earliest + self.rng.below(SPREAD_MS) as i64).collect();
            if records.is_empty() {
                // Deleting the first record then leaves a header whose largest timestamp no record has.
                timestamps[0] = earliest + SPREAD_MS as i64;
            }
            let writer = self.topic_client(topic);
            let written =
                self.cluster.await_task(self.clients.spawn(writer.try_write(timestamps.clone()))).await?;
            self.cluster.require("L8", written.is_some(), "a healthy partition rejects a batch")?;
            records.extend(
                (written?..).zip(timestamps).map(|(offset, timestamp)| StampedRecord { offset, timestamp }),
            );
        }
        Some(records)
    }

    /// Checks the searches for the timestamp of each of `records`, for a later one, and for the largest one, in
    /// a log that starts at `start`.
    pub(super) async fn expect_searches(
        &mut self,
        topic: &TopicInfo,
        records: &[StampedRecord],
        start: i64,
    ) -> Option<()> {
        let retained = || records.iter().filter(|record| record.offset >= start);
        let largest = retained().map(|record| record.timestamp).max()?;
        let model = |target: i64| {
            let timestamp = if target == MAX_TIMESTAMP { largest } else { target };
            retained().find(|record| record.timestamp >= timestamp).map_or(-1, |record| record.offset)
        };
        let mut targets = vec![EARLIEST, 0, MAX_TIMESTAMP, largest + 1];
        targets.extend(records.iter().map(|record| record.timestamp));
        let expected: Vec<_> = targets.iter().copied().map(model).collect();
        let reader = self.topic_client(topic);
        let found = self.run_client(reader.list_offsets(targets.clone())).await?;
        let description =
            format_args!("the log starts at {start}, and {targets:?} find {found:?} instead of {expected:?}");
        self.cluster.require("O70", found == expected, description)
    }

    /// Advances the log start to each of `records` in turn, and checks the searches there.
    pub(in crate::whole::cluster) async fn trim_and_search(
        &mut self,
        topic: &TopicInfo,
        records: &[StampedRecord],
    ) -> Option<()> {
        for record in records {
            let client = self.topic_client(topic);
            self.run_client(client.delete_records(record.offset)).await?;
            self.expect_searches(topic, records, record.offset).await?;
        }
        Some(())
    }
}
