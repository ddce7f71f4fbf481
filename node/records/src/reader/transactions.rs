//! Finds the records of open and aborted transactions. A consumed record does not carry its transaction state, so the
//! lookup fetches the batches again and reads their headers.

use super::{RecordReader, with_isolation};
use bytes::Bytes;
use highwater_client::{ClientError, Consumer, ConsumerOptions, Reset};
use highwater_cluster_client::client::Client;
use highwater_core::batch::{BatchContent, BatchHeader, TransactionMarker};
use highwater_core::client::consumer::FetchedBatch;
use highwater_core::client::producer::Lane;
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::Isolation;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{DescribeProducersRequest, DescribeProducersRequestTopicRequest};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long a lookup may take if the reader has no stall timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The delay between two fetches while the broker loads records from the object store.
const FETCH_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// The size limit of one fetch. A single larger batch is still returned.
const FETCH_BYTES_MAX: i32 = 256 << 10;

/// The state of a transaction that is not known to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TransactionState {
    /// The transaction has not ended.
    Open,
    /// The transaction was aborted.
    Aborted,
    /// The partition's leader did not report the state in time.
    Unknown,
}

impl RecordReader {
    /// Returns the state of each record that this reader has returned at `positions`. A record has none if it is
    /// committed, or belongs to no transaction.
    pub async fn transaction_states(&self, positions: &[(Lane, Offset)]) -> Vec<Option<TransactionState>> {
        if self.options.isolation == Isolation::ReadCommitted {
            return vec![None; positions.len()];
        }
        let mut offsets: SortedMap<Lane, SortedSet<Offset>> = SortedMap::new();
        for (partition, offset) in positions {
            offsets.entry(partition.clone()).or_default().insert(*offset);
        }
        let time_max = self.options.stall_timeout.unwrap_or(LOOKUP_TIMEOUT);
        let mut lookups = JoinSet::new();
        for (partition, pending) in offsets {
            let mut lookup =
                StateLookup { cluster: self.client.clone(), partition, pending, resolved: SortedMap::new() };
            lookups.spawn(async move {
                // After an error or a timeout, the remaining states are unknown.
                let _ = timeout(time_max, lookup.run()).await;
                (lookup.partition, lookup.resolved)
            });
        }
        let resolved: SortedMap<_, _> = lookups.join_all().await.into_iter().collect();
        positions
            .iter()
            .map(|(partition, offset)| {
                resolved[partition].get(offset).copied().unwrap_or(Some(TransactionState::Unknown))
            })
            .collect()
    }

    /// Returns the header of the batch that contains `offset`, or `None` if the leader does not return it in time.
    pub async fn batch_header(&self, partition: &Lane, offset: Offset) -> Option<BatchHeader> {
        let fetch = fetch_batches(&self.client, partition, offset, Isolation::ReadUncommitted);
        let batches =
            timeout(self.options.stall_timeout.unwrap_or(LOOKUP_TIMEOUT), fetch).await.ok()?.ok()?;
        let mut headers = batches.into_iter().map(|batch| batch.header);
        headers.find(|header| (header.base_offset..=header.last_offset()).contains(&offset))
    }

    /// Like [`Self::transaction_states`] for the records of `chunk`. Sends no request if it has no transactions.
    pub async fn chunk_states(&self, chunk: &super::Chunk) -> Vec<Option<TransactionState>> {
        if !chunk.has_transactions {
            return vec![None; chunk.records.len()];
        }
        let positions =
            Vec::from_iter(chunk.records.iter().map(|record| (record.lane.clone(), record.offset)));
        self.transaction_states(&positions).await
    }
}

/// The lookup of transaction states in one partition.
struct StateLookup {
    cluster: Client,
    partition: Lane,
    /// The records whose batches were not read yet.
    pending: SortedSet<Offset>,
    resolved: SortedMap<Offset, Option<TransactionState>>,
}

impl StateLookup {
    async fn run(&mut self) -> Result<(), ClientError> {
        self.resolve_stable().await?;
        if self.pending.is_empty() {
            return Ok(());
        }
        self.resolve_unstable().await
    }

    /// Below the last stable offset the leader names the aborted transactions, and none is open.
    async fn resolve_stable(&mut self) -> Result<(), ClientError> {
        while let Some(first) = self.pending.first().copied() {
            for FetchedBatch { header, is_aborted, .. } in
                fetch_batches(&self.cluster, &self.partition, first, Isolation::ReadCommitted).await?
            {
                let offsets = self.take_pending_in(&header);
                self.resolve(offsets, is_aborted.then_some(TransactionState::Aborted));
            }
            if self.pending.contains(&first) {
                break;
            }
        }
        Ok(())
    }

    /// Beyond the last stable offset, transactions may have ended too. Only their markers show the outcome.
    async fn resolve_unstable(&mut self) -> Result<(), ClientError> {
        let open = self.open_transactions().await?;
        let mut before_marker: SortedMap<ProducerId, Vec<Offset>> = SortedMap::new();
        let mut next = Offset::ZERO;
        loop {
            if before_marker.is_empty() {
                let Some(first) = self.pending.first() else { return Ok(()) };
                next = *first;
            }
            let from = next;
            for FetchedBatch { header, bytes: batch, .. } in
                fetch_batches(&self.cluster, &self.partition, from, Isolation::ReadUncommitted).await?
            {
                next = header.next_offset();
                let offsets = self.take_pending_in(&header);
                let is_open = open.get(&header.producer_id).is_some_and(|begin| *begin <= header.base_offset);
                if let Some(marker) = marker_of(&header, &batch) {
                    let ended = before_marker.remove(&header.producer_id).unwrap_or_default();
                    self.resolve(
                        ended,
                        (marker == TransactionMarker::Abort).then_some(TransactionState::Aborted),
                    );
                } else if !header.attributes.is_transactional() {
                    self.resolve(offsets, None);
                } else if is_open {
                    self.resolve(offsets, Some(TransactionState::Open));
                } else if !offsets.is_empty() {
                    before_marker.entry(header.producer_id).or_default().extend(offsets);
                }
            }
            if next <= from {
                // The log ends here for readers, so these markers are not committed yet.
                self.resolve(before_marker.into_values().flatten().collect(), Some(TransactionState::Open));
                return Ok(());
            }
        }
    }

    /// Removes and returns the pending offsets in `batch`. Earlier ones are no longer in the log, and stay unknown.
    fn take_pending_in(&mut self, batch: &BatchHeader) -> Vec<Offset> {
        let mut seen = Vec::new();
        while self.pending.first().is_some_and(|first| *first <= batch.last_offset()) {
            seen.extend(self.pending.pop_first().filter(|offset| *offset >= batch.base_offset));
        }
        seen
    }

    fn resolve(&mut self, offsets: Vec<Offset>, mark: Option<TransactionState>) {
        self.resolved.extend(offsets.into_iter().map(|offset| (offset, mark)));
    }

    /// Returns the first offset of each producer's open transaction.
    async fn open_transactions(&self) -> Result<SortedMap<ProducerId, Offset>, ClientError> {
        let Lane { topic, partition } = &self.partition;
        let (leader, _) = self.cluster.leader(topic, *partition).await?;
        let topic = DescribeProducersRequestTopicRequest {
            name: topic.to_string(),
            partition_indexes: vec![partition.0],
        };
        let response =
            self.cluster.send_to(leader, &DescribeProducersRequest { topics: vec![topic] }).await?;
        let mut open = SortedMap::new();
        for partition in response.topics.into_iter().flat_map(|topic| topic.partitions) {
            check(partition.error_code)?;
            for producer in partition.active_producers {
                if producer.current_txn_start_offset >= 0 {
                    open.insert(ProducerId(producer.producer_id), Offset(producer.current_txn_start_offset));
                }
            }
        }
        Ok(open)
    }
}

/// Fetches the batches from an offset on, without waiting for new records.
async fn fetch_batches(
    client: &Client,
    partition: &Lane,
    from: Offset,
    isolation: Isolation,
) -> Result<Vec<FetchedBatch>, ClientError> {
    let options = ConsumerOptions {
        fetch_wait_max: Duration::ZERO,
        partition_bytes_max: FETCH_BYTES_MAX,
        reset: Reset::Refuse,
        ..ConsumerOptions::default()
    };
    let consumer = Consumer::assign(client.clone(), options, [(partition.clone(), Some(from))]);
    let mut consumer = with_isolation(consumer, isolation);
    loop {
        if let Some(fetched) = consumer.poll_batches().await?.pop() {
            let end = match isolation {
                Isolation::ReadCommitted => fetched.last_stable_offset,
                Isolation::ReadUncommitted => fetched.high_watermark,
            };
            // An empty response before the end means that the broker is still reading the object store.
            if from >= end || !fetched.batches.is_empty() {
                return Ok(fetched.batches);
            }
        }
        sleep(FETCH_AGAIN_AFTER).await;
    }
}

fn marker_of(header: &BatchHeader, batch: &Bytes) -> Option<TransactionMarker> {
    match BatchContent::from_batch(header, batch) {
        BatchContent::Marker(marker, _) => Some(marker),
        BatchContent::Records | BatchContent::OtherControl => None,
    }
}

fn check(code: ErrorCode) -> Result<(), ClientError> {
    if code.is_error() { Err(ClientError::kafka(code)) } else { Ok(()) }
}
