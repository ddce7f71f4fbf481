//! Records the state of a ledger while it is written, as the model for restores to a point in time.

use super::{Ledger, Retries, TransactionalProducer, new_value};
use crate::whole::client::SimClient;
use crate::whole::workload::writing;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec, TransactionMarker};
use highwater_core::ids::ProducerId;
use highwater_core::time::Timestamp;
use highwater_protocol::{ApiKey, messages as wire};

/// The state of a ledger at the time `at`.
#[derive(Clone, Debug)]
pub(crate) struct LedgerCheckpoint {
    pub(crate) at: Timestamp,
    /// The records of open transactions are invisible in this model, because a restore aborts them.
    pub(crate) ledger: Ledger,
    /// The producers with open transactions, in ascending order.
    pub(crate) open_producers: Vec<ProducerId>,
}

impl Ledger {
    fn now(&self, client: &SimClient) -> Timestamp {
        if self.uses_node_clock { client.world.fast_forward.clock().now().wall } else { Clock::wall() }
    }

    /// Adds `value` to `builder`, stamped by the clock that also dates the checkpoints.
    pub(super) fn produce_request(
        &self,
        client: &SimClient,
        builder: BatchBuilder,
        value: &[u8],
    ) -> wire::ProduceRequest {
        writing::produce_request_at(&self.topic, 0, builder, value, self.now(client))
    }

    /// Returns the current state, and waits so that the next record has a later timestamp.
    pub(crate) async fn checkpoint(&self, client: &mut SimClient) -> LedgerCheckpoint {
        let at = self.now(client);
        client.sleep_between(2, 60).await;
        LedgerCheckpoint { at, ledger: self.clone(), open_producers: Vec::new() }
    }

    /// Writes a committed and an aborted transaction that overlap, and then a batch of two records. Returns
    /// checkpoints with two open transactions, with one, and inside the batch.
    pub(crate) async fn write_with_checkpoints(
        &mut self,
        client: &mut SimClient,
    ) -> Option<Vec<LedgerCheckpoint>> {
        client.set_version_range(ApiKey::EndTxn, 5, i16::MAX);
        let mut writers = vec![
            TransactionalProducer::init(client, "first-clerk").await?,
            TransactionalProducer::init(client, "second-clerk").await?,
        ];
        let mut outcomes = [TransactionMarker::Commit, TransactionMarker::Abort];
        outcomes.rotate_left(client.rng.below(2) as usize);
        let mut checkpoints = Vec::new();
        for outcome in outcomes {
            for writer in &mut writers {
                let count = client.rng.within(1, 8) as usize;
                self.append(client, writer, count).await?;
                self.write(client, 1, 0).await?;
            }
            let mut open_producers = Vec::from_iter(writers.iter().map(|writer| writer.producer.id));
            open_producers.sort();
            checkpoints.push(LedgerCheckpoint { open_producers, ..self.checkpoint(client).await });
            let mut writer = writers.remove(0);
            // With no further record, only the marker follows the checkpoint.
            let count = client.rng.below(3) as usize;
            self.append(client, &mut writer, count).await?;
            self.end_transaction(client, &mut writer, outcome).await?;
        }
        checkpoints.push(self.write_batch_across_checkpoint(client).await?);
        Some(checkpoints)
    }

    async fn write_batch_across_checkpoint(&mut self, client: &mut SimClient) -> Option<LedgerCheckpoint> {
        let mut checkpoint = self.checkpoint(client).await;
        let earlier = new_value(client);
        let later = new_value(client);
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(checkpoint.at, None, Some(&earlier[..]), &[]);
        let offset = self.send_batch(client, builder, &later).await?;
        self.add(client, offset, earlier, true);
        checkpoint.ledger = self.clone();
        self.add(client, offset + 1, later, true);
        Some(checkpoint)
    }

    /// Commits one transaction in all `ledgers`, and returns their models for a restore to a time just after the commit.
    ///
    /// A record from a fast clock cuts the second log before the marker, which must not abort the transaction there.
    /// It cuts the third log between two records of the transaction, which must.
    pub(crate) async fn commit_across(mut ledgers: [Self; 3], client: &mut SimClient) -> Option<[Self; 3]> {
        client.set_version_range(ApiKey::EndTxn, 5, i16::MAX);
        let mut writer = TransactionalProducer::init(client, "first-clerk").await?;
        let [complete, without_marker, partial] = &mut ledgers;
        partial.append(client, &mut writer, 1).await?;
        partial.send_future_record(client).await?;
        partial.clone().append(client, &mut writer, 1).await?;
        writer.offsets.clear();

        without_marker.append(client, &mut writer, 1).await?;
        without_marker.send_future_record(client).await?;
        without_marker.records.get_mut(&writer.offsets.pop()?)?.is_visible = true;

        let count = client.rng.within(1, 10) as usize;
        complete.append(client, &mut writer, count).await?;
        complete.end_transaction(client, &mut writer, TransactionMarker::Commit).await?;
        Some(ledgers)
    }

    /// Sends a record whose timestamp is a minute ahead, without adding it to the model.
    async fn send_future_record(&self, client: &mut SimClient) -> Option<i64> {
        let timestamp = Timestamp(self.now(client).0 + 60_000);
        let request =
            writing::produce_request_at(&self.topic, 0, BatchBuilder::new(Codec::None), b"future", timestamp);
        self.send_request(client, &request).await
    }

    /// Writes `count` keys twice each. The model shows the log after compaction, which retains the second values.
    pub(crate) async fn write_updates(&mut self, client: &mut SimClient, count: u64) -> Option<()> {
        for _ in 0..count {
            let key = self.end.to_be_bytes();
            for is_visible in [false, true] {
                let value = new_value(client);
                let mut builder = BatchBuilder::new(Codec::None);
                builder.push(self.now(client), Some(&key[..]), Some(&value[..]), &[]);
                let request = writing::batch_request(&self.topic, 0, builder);
                let offset = self.send_request(client, &request).await?;
                self.add(client, offset, value, is_visible);
            }
        }
        Some(())
    }

    /// Writes one record whose value starts with `prefix`.
    pub(crate) async fn write_prefixed(&mut self, client: &mut SimClient, prefix: &[u8]) -> Option<()> {
        let value = Bytes::from([prefix, &new_value(client)[..]].concat());
        let offset = self.send_batch(client, BatchBuilder::new(Codec::None), &value).await?;
        self.add(client, offset, value, true);
        Some(())
    }

    /// Sends the records of `builder` and `last` to a cluster without faults, and returns the first offset.
    async fn send_batch(&self, client: &mut SimClient, builder: BatchBuilder, last: &[u8]) -> Option<i64> {
        let request = self.produce_request(client, builder, last);
        self.send_request(client, &request).await
    }

    async fn send_request(&self, client: &mut SimClient, request: &wire::ProduceRequest) -> Option<i64> {
        let mut retries = Retries::new("O88");
        loop {
            match writing::send(client, self.topic.key(0), request).await {
                Some(offset) => return Some(offset),
                None => retries.wait(client, "a batch cannot be written").await?,
            }
        }
    }
}
