//! Removes a segment with an abort marker from a partition's only replica, together with the segment's index of
//! aborted transactions (O62). Nothing then shows how the transactions that were open before that segment have ended.
//!
//! A `read_committed` consumer must get an error at exactly the batches of those transactions and at the segment. It
//! must receive all other committed records, and every one again once the operator has put the segment back.

use super::super::edit;
use super::super::files::{LogFiles, SealedSegment, StoredBatch};
use crate::shared::tier::StoreOutage;
use crate::whole::client::SimClient;
use crate::whole::cluster::disaster::CHECKPOINT_MS;
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::workload::admin;
use crate::whole::workload::tiers::{Ledger, RestoredReader, RestoredRecords};
use highwater_core::ids::ProducerId;
use highwater_core::sorted::{SortedMap, SortedSet};

const TOPIC: &str = "marked";

/// The number of records after the last transaction, which seal the segment of its marker.
const TRAILING_RECORDS: usize = 8;

/// Returns the offsets of the transactions that are open before `offset`.
fn open_offsets(batches: &[StoredBatch], offset: i64) -> SortedSet<i64> {
    let mut open: SortedMap<ProducerId, Vec<i64>> = SortedMap::new();
    for StoredBatch { offsets, header, .. } in batches.iter().filter(|batch| batch.offsets.start < offset) {
        if header.attributes.is_control() {
            open.remove(&header.producer_id);
        } else if header.attributes.is_transactional() {
            open.entry(header.producer_id).or_default().extend(offsets.clone());
        }
    }
    open.values().flatten().copied().collect()
}

impl DisasterRun<'_> {
    pub(in crate::whole::cluster) async fn audit_lost_marker(&mut self) -> Option<()> {
        self.set_store_outage(Some(StoreOutage::Unreachable));
        let index = self.rng.below(self.cluster.len() as u64) as usize;
        let ledger = self.create_transactional_topic(index).await?;
        self.expect_all_committed(&ledger).await?;
        self.cluster.run_for(CHECKPOINT_MS).await;
        self.cluster.stop(index).await;

        let disk = self.cluster.machines[index].disk().clone();
        let files = LogFiles::of_partition(&disk, TOPIC, 0);
        let mut segments = files.sealed_segments().expect("the log exists").split_off(1);
        segments.retain(|segment| files.has_aborted_index(segment));
        // The seed may have committed all transactions.
        if let Ok(segment) = edit::pick(&mut self.rng, &segments) {
            self.lose_segment_and_put_it_back(index, &ledger, &files, segment).await?;
        }
        self.start_and_register(index).await?;
        self.expect_all_committed(&ledger).await?;
        self.delete_topic(&ledger.topic).await
    }

    async fn create_transactional_topic(&mut self, index: usize) -> Option<Ledger> {
        let broker_ids = vec![self.cluster.machines[index].id()];
        let topic = admin::single_partition_topic(TOPIC, broker_ids, &[]);
        let mut client = SimClient::new(&self.cluster.world, self.rng.fork(), "marker-auditor");
        self.run_client(async move {
            let mut ledger = Ledger::new(admin::create_with(&mut client, topic, 1).await?);
            client.world.history().partition(ledger.topic.key(0)).is_expendable = true;
            ledger.write_ended_transactions(&mut client).await?;
            ledger.write(&mut client, TRAILING_RECORDS, 0).await?;
            Some(ledger)
        })
        .await
    }

    /// Starts the stopped node at `index` without `segment`, and checks what a consumer receives. Leaves the node
    /// stopped, with the segment but without its index of aborted transactions.
    async fn lose_segment_and_put_it_back(
        &mut self,
        index: usize,
        ledger: &Ledger,
        files: &LogFiles<'_>,
        segment: &SealedSegment,
    ) -> Option<()> {
        let mut unreadable = open_offsets(&files.batches().expect("the log exists"), segment.offsets.start);
        unreadable.extend(segment.offsets.clone());
        let sealed = files.sealed_segments().expect("the log exists");
        let previous =
            sealed.iter().rfind(|other| other.path < segment.path).expect("the first segment stays");
        let contents = edit::read(self.cluster.machines[index].disk(), &segment.path);
        files.remove_segment_with_aborted_index(segment).expect("both files exist");
        if self.rng.happens(500) {
            // Without the index of the previous segment, only the names of the files show the loss.
            let disk = self.cluster.machines[index].disk();
            edit::truncate(disk, &previous.path.with_extension("index"), 0)
                .expect("a sealed segment has an index");
        }
        self.cluster.record_damaged_last_copy(index, ledger.topic.key(0));
        // The second start must not rely on a checkpoint that hides the unknown outcomes.
        for _ in 0..2 {
            self.start_and_register(index).await?;
            let found = self.read_committed(ledger).await?;
            let reported: SortedSet<i64> = found.lost.iter().cloned().flatten().collect();
            let description = format_args!("{reported:?} are reported as lost instead of {unreadable:?}");
            self.check(reported == unreadable, description)?;
            let mut expected = ledger.committed_values();
            expected.retain(|offset, _| !unreadable.contains(offset));
            let mut values = found.values();
            values.retain(|_, value| !ledger.is_unconfirmed(value));
            let offsets = [&values, &expected].map(|records| Vec::from_iter(records.keys()));
            let description =
                format_args!("a consumer receives {:?} instead of {:?}", offsets[0], offsets[1]);
            self.check(values == expected, description)?;
            self.cluster.stop(index).await;
        }
        edit::write(self.cluster.machines[index].disk(), &segment.path, &contents).expect("the log exists");
        Some(())
    }

    async fn read_committed(&mut self, ledger: &Ledger) -> Option<RestoredRecords> {
        let client = SimClient::new(&self.cluster.world, self.rng.fork(), "marker-auditor");
        self.run_client(RestoredReader::new(client).read(ledger.topic.clone(), 0)).await
    }

    async fn expect_all_committed(&mut self, ledger: &Ledger) -> Option<()> {
        let found = self.read_committed(ledger).await?;
        let difference = ledger.find_difference(&found.values(), &(0..0));
        self.check(difference.is_none(), format_args!("the log is intact, but {difference:?}"))
    }
}
