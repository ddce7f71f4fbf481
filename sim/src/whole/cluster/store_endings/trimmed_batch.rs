//! Searches by timestamp in tiered records, after DeleteRecords has cut a batch in two (O70). The batch's header then
//! has the timestamp of a deleted record, which no search may return or rely on.

use super::{LEDGER, StoreRun, TIERED};
use crate::shared::tier::BucketObjects;
use highwater_core::ids::Offset;

/// A download rate at which the searches are throttled.
const THROTTLED_READS: [(&str, &str); 1] = [("remote.log.manager.fetch.max.bytes.per.second", "3000")];

impl StoreRun<'_> {
    pub(super) async fn search_trimmed_batch(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://trimmed", BucketObjects::new());
        let spec = self.small_cluster(1, &bucket).with(&THROTTLED_READS);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let mut ledger = run.create_ledger(LEDGER, &TIERED, 3).await?;
        let records = run.disaster_run().write_future_records(&ledger.topic).await?;
        run.write(&mut ledger, 15).await?;
        run.await_cold(&ledger, Offset(records.last()?.offset + 1)).await?;
        run.disaster_run().trim_and_search(&ledger.topic, &records).await
    }
}
