//! Which records belong to a transaction that is open or was aborted. A consumer gets them like any other, so this reads the
//! headers of their batches once more.

use bytes::Bytes;
use highwater_client::{ClientError, ConsumedRecord};
use highwater_cluster_client::client::Client;
use highwater_core::batch::{BatchContent, BatchHeader, TransactionMarker, complete_batches};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::Isolation;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeProducersRequest, DescribeProducersRequestTopicRequest, FetchPartition, FetchRequest, FetchTopic,
    PartitionData,
};
use serde::Serialize;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long the leaders may take for all records: somebody looks at a screen.
const TIME_MAX: Duration = Duration::from_secs(2);

/// The pause between two fetches of records that are on their way from the object store.
const FETCH_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// One fetch reads so much, or one batch if that is larger.
const FETCH_BYTES_MAX: i32 = 256 << 10;

/// Why a reader of committed records does not get a record, or may not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mark {
    /// Its transaction has not ended.
    Open,
    /// Its transaction was aborted.
    Aborted,
    /// Its leader did not tell in time.
    Unknown,
}

/// The mark of each record, in their order. A record that is committed, or of no transaction, has none.
pub async fn marks(cluster: &Client, records: &[ConsumedRecord]) -> Vec<Option<Mark>> {
    let mut offsets: SortedMap<Lane, SortedSet<Offset>> = SortedMap::new();
    for record in records {
        offsets.entry(record.lane.clone()).or_default().insert(record.offset);
    }
    let mut asked = JoinSet::new();
    for (lane, unseen) in offsets {
        let mut search = Search { cluster: cluster.clone(), lane, unseen, settled: SortedMap::new() };
        asked.spawn(async move {
            // What an error or the time leaves unsettled is shown as unknown.
            let _ = timeout(TIME_MAX, search.run()).await;
            (search.lane, search.settled)
        });
    }
    let settled: SortedMap<_, _> = asked.join_all().await.into_iter().collect();
    let mark = |record: &ConsumedRecord| settled[&record.lane].get(&record.offset).copied();
    records.iter().map(|record| mark(record).unwrap_or(Some(Mark::Unknown))).collect()
}

/// The search in one partition.
struct Search {
    cluster: Client,
    lane: Lane,
    /// The records whose batches were not read yet.
    unseen: SortedSet<Offset>,
    settled: SortedMap<Offset, Option<Mark>>,
}

impl Search {
    async fn run(&mut self) -> Result<(), ClientError> {
        self.settle_stable().await?;
        if self.unseen.is_empty() {
            return Ok(());
        }
        self.settle_unstable().await
    }

    /// Below the last stable offset the leader names the aborted transactions, and none is open.
    async fn settle_stable(&mut self) -> Result<(), ClientError> {
        while let Some(first) = self.unseen.first().copied() {
            let data = self.fetch(first, Isolation::ReadCommitted).await?;
            let named = data.aborted_transactions.iter().flatten();
            let mut ahead: SortedSet<_> = named
                .map(|aborted| (Offset(aborted.first_offset), ProducerId(aborted.producer_id)))
                .collect();
            let mut aborting = SortedSet::new();
            for (header, _) in complete_batches(data.records.unwrap_or_default()) {
                while ahead.first().is_some_and(|(begin, _)| *begin <= header.last_offset()) {
                    aborting.extend(ahead.pop_first().map(|(_, producer)| producer));
                }
                if header.attributes.is_control() {
                    aborting.remove(&header.producer_id);
                }
                let is_aborted =
                    header.attributes.is_transactional() && aborting.contains(&header.producer_id);
                let offsets = self.take_seen(&header);
                self.settle(offsets, is_aborted.then_some(Mark::Aborted));
            }
            if self.unseen.contains(&first) {
                break;
            }
        }
        Ok(())
    }

    /// Behind an open transaction others may have ended. Only their markers tell how.
    async fn settle_unstable(&mut self) -> Result<(), ClientError> {
        let open = self.open_transactions().await?;
        let mut before_marker: SortedMap<ProducerId, Vec<Offset>> = SortedMap::new();
        let mut next = Offset::ZERO;
        loop {
            if before_marker.is_empty() {
                let Some(first) = self.unseen.first() else { return Ok(()) };
                next = *first;
            }
            let from = next;
            let data = self.fetch(from, Isolation::ReadUncommitted).await?;
            for (header, batch) in complete_batches(data.records.unwrap_or_default()) {
                next = header.next_offset();
                let offsets = self.take_seen(&header);
                let is_open = open.get(&header.producer_id).is_some_and(|begin| *begin <= header.base_offset);
                if let Some(marker) = marker_of(&header, &batch) {
                    let ended = before_marker.remove(&header.producer_id).unwrap_or_default();
                    self.settle(ended, (marker == TransactionMarker::Abort).then_some(Mark::Aborted));
                } else if !header.attributes.is_transactional() {
                    self.settle(offsets, None);
                } else if is_open {
                    self.settle(offsets, Some(Mark::Open));
                } else if !offsets.is_empty() {
                    before_marker.entry(header.producer_id).or_default().extend(offsets);
                }
            }
            if next <= from {
                // The log ends here for readers, so these markers are not committed yet.
                self.settle(before_marker.into_values().flatten().collect(), Some(Mark::Open));
                return Ok(());
            }
        }
    }

    /// Takes the records of this batch. Those before it are gone from the log, and stay unknown.
    fn take_seen(&mut self, batch: &BatchHeader) -> Vec<Offset> {
        let mut seen = Vec::new();
        while self.unseen.first().is_some_and(|first| *first <= batch.last_offset()) {
            seen.extend(self.unseen.pop_first().filter(|offset| *offset >= batch.base_offset));
        }
        seen
    }

    fn settle(&mut self, offsets: Vec<Offset>, mark: Option<Mark>) {
        self.settled.extend(offsets.into_iter().map(|offset| (offset, mark)));
    }

    /// Where the open transaction of each producer begins.
    async fn open_transactions(&self) -> Result<SortedMap<ProducerId, Offset>, ClientError> {
        let Lane { topic, partition } = &self.lane;
        let (leader, _) = self.cluster.leader(topic, *partition).await?;
        let topic = DescribeProducersRequestTopicRequest {
            name: topic.to_string(),
            partition_indexes: vec![partition.0],
        };
        let answer = self.cluster.send_to(leader, &DescribeProducersRequest { topics: vec![topic] }).await?;
        let mut open = SortedMap::new();
        for partition in answer.topics.into_iter().flat_map(|topic| topic.partitions) {
            check(partition.error_code)?;
            for producer in partition.active_producers {
                if producer.current_txn_start_offset >= 0 {
                    open.insert(ProducerId(producer.producer_id), Offset(producer.current_txn_start_offset));
                }
            }
        }
        Ok(open)
    }

    /// The batches from an offset on. An empty answer before the end says nothing: the object store has not answered yet.
    async fn fetch(&self, from: Offset, isolation: Isolation) -> Result<PartitionData, ClientError> {
        loop {
            let data = self.fetch_once(from, isolation).await?;
            let end = match isolation {
                Isolation::ReadCommitted => data.last_stable_offset,
                Isolation::ReadUncommitted => data.high_watermark,
            };
            if from.0 >= end || data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                return Ok(data);
            }
            sleep(FETCH_AGAIN_AFTER).await;
        }
    }

    /// One fetch that does not wait for new records.
    async fn fetch_once(&self, from: Offset, isolation: Isolation) -> Result<PartitionData, ClientError> {
        let topic = self.cluster.topic(&self.lane.topic).await?;
        let (leader, epoch) = topic.leader(self.lane.partition)?;
        let partitions = vec![FetchPartition {
            partition: self.lane.partition.0,
            current_leader_epoch: epoch.0,
            fetch_offset: from.0,
            partition_max_bytes: FETCH_BYTES_MAX,
            ..Default::default()
        }];
        let request = FetchRequest {
            isolation_level: isolation.level(),
            topics: vec![FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions }],
            ..Default::default()
        };
        let answer = self.cluster.send_to(leader, &request).await?;
        check(answer.error_code)?;
        let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let data = data.ok_or(ClientError::kafka(ErrorCode::UnknownTopicOrPartition))?;
        check(data.error_code)?;
        Ok(data)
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
