//! The batches of one partition, still compressed. A consumer would unpack all of a fetch at once, however much that is.

use bytes::Bytes;
use highwater_client::ClientError;
use highwater_cluster_client::CliError;
use highwater_cluster_client::client::Client;
use highwater_cluster_client::error::error_text;
use highwater_cluster_client::offsets::{self, Place};
use highwater_core::batch::{BatchHeader, complete_batches};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::Isolation;
use highwater_core::sorted::SortedSet;
use highwater_protocol::messages::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use highwater_protocol::{ErrorCode, Uuid};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// One fetch reads so much, or one batch if that is larger. A producer's request may wait behind it in the broker.
const FETCH_BYTES_MAX: i32 = 1 << 20;
/// How long a broker may wait for its object store before it answers.
const FETCH_WAIT_MS: i32 = 500;
/// How long a partition may give nothing. That is enough for another leader to take over.
const PATIENCE: Duration = Duration::from_secs(20);
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// What all fetches of a search have in common.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// Another topic may get the same name meanwhile.
    pub topic_id: Uuid,
    pub isolation: Isolation,
}

/// What a partition has at an offset.
pub(super) enum Fetched {
    /// At least one of them ends behind the offset.
    Batches(Bytes, Aborted),
    /// No records can be read before the offset `next`.
    Missing { next: i64, why: &'static str },
    /// The partition gives nothing, for this reason.
    Unavailable(String),
}

/// The aborted transactions among the batches of a fetch. A leader names them only to a reader of committed records.
pub(super) struct Aborted {
    ahead: SortedSet<(Offset, ProducerId)>,
    begun: SortedSet<ProducerId>,
}

impl Aborted {
    /// Whether the batch is a marker or was aborted. It must see all batches, in their order.
    pub(super) fn skips(&mut self, header: &BatchHeader) -> bool {
        while self.ahead.first().is_some_and(|(first, _)| *first <= header.last_offset()) {
            self.begun.extend(self.ahead.pop_first().map(|(_, producer)| producer));
        }
        if header.attributes.is_control() {
            self.begun.remove(&header.producer_id);
            return true;
        }
        header.attributes.is_transactional() && self.begun.contains(&header.producer_id)
    }
}

/// A fetch that goes on between the turns of a search. Dropping it stops it.
pub(super) struct Fetching {
    pub(super) offset: i64,
    task: JoinHandle<Result<Fetched, CliError>>,
}

impl Fetching {
    pub(super) fn begin(client: &Client, lane: &Lane, offset: i64, source: Source) -> Self {
        let (client, lane) = (client.clone(), lane.clone());
        Self { offset, task: tokio::spawn(async move { fetch(&client, &lane, offset, source).await }) }
    }

    pub(super) async fn answer(mut self) -> Result<Fetched, CliError> {
        (&mut self.task).await.map_err(CliError::new)?
    }
}

impl Drop for Fetching {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits out what may pass. An error concerns the whole topic.
async fn fetch(client: &Client, lane: &Lane, offset: i64, source: Source) -> Result<Fetched, CliError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let why = match attempt(client, lane, offset, source).await {
            Ok(Fetched::Unavailable(why)) => why,
            Ok(fetched) => return Ok(fetched),
            Err(error) if error.is_retriable() && !is_deleted(&error) => {
                client.forget(&lane.topic);
                error_text(&error)
            }
            Err(error) => return Err(CliError::call(format!("topic {} cannot be read", lane.topic), &error)),
        };
        if Instant::now() >= deadline {
            return Ok(Fetched::Unavailable(why));
        }
        sleep(AGAIN_AFTER).await;
    }
}

/// The topic was there when the search began.
const fn is_deleted(error: &ClientError) -> bool {
    matches!(error, ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _))
}

async fn attempt(client: &Client, lane: &Lane, offset: i64, source: Source) -> Result<Fetched, ClientError> {
    let data = ask_leader(client, lane, offset, source).await?;
    let batches = data.records.unwrap_or_default();
    let advances = complete_batches(batches.clone()).any(|(header, _)| header.next_offset().0 > offset);
    match data.error_code {
        ErrorCode::None if advances => {
            let named = data.aborted_transactions.iter().flatten();
            let ahead = named.map(|it| (Offset(it.first_offset), ProducerId(it.producer_id))).collect();
            Ok(Fetched::Batches(batches, Aborted { ahead, begun: SortedSet::new() }))
        }
        ErrorCode::None => {
            Ok(Fetched::Unavailable(format!("its leader gives no records from offset {offset} on")))
        }
        ErrorCode::KafkaStorageError => {
            Ok(Fetched::Unavailable("its broker's object store or disk fails".to_owned()))
        }
        ErrorCode::CorruptMessage if data.readable_from > offset => {
            Ok(Fetched::Missing { next: data.readable_from, why: "a disk has damaged them" })
        }
        ErrorCode::OffsetOutOfRange => Ok(out_of_range(client, lane, offset).await),
        code => Err(ClientError::kafka(code)),
    }
}

async fn out_of_range(client: &Client, lane: &Lane, offset: i64) -> Fetched {
    let starts = offsets::list(client, &[Place::new(&lane.topic, lane.partition.0)], offsets::EARLIEST).await;
    match starts.map(|starts| starts.into_values().next()) {
        Ok(Some(start)) if start > offset => {
            Fetched::Missing { next: start, why: "they were deleted meanwhile" }
        }
        Ok(_) => Fetched::Unavailable(format!("its log now ends before offset {offset}")),
        Err(error) => Fetched::Unavailable(error.to_string()),
    }
}

async fn ask_leader(
    client: &Client,
    lane: &Lane,
    offset: i64,
    source: Source,
) -> Result<PartitionData, ClientError> {
    let topic = client.topic(&lane.topic).await?;
    if topic.id != source.topic_id {
        let why = "it was deleted and created again".to_owned();
        return Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, Some(why)));
    }
    let (leader, epoch) = topic.leader(lane.partition)?;
    let partitions = vec![FetchPartition {
        partition: lane.partition.0,
        current_leader_epoch: epoch.0,
        fetch_offset: offset,
        partition_max_bytes: FETCH_BYTES_MAX,
        ..Default::default()
    }];
    let request = FetchRequest {
        max_wait_ms: FETCH_WAIT_MS,
        isolation_level: source.isolation.level(),
        min_bytes: 1,
        topics: vec![FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions }],
        ..Default::default()
    };
    let answer = client.send_to(leader, &request).await?;
    if answer.error_code.is_error() {
        return Err(ClientError::kafka(answer.error_code));
    }
    let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
    data.ok_or_else(|| ClientError::kafka(ErrorCode::UnknownTopicOrPartition))
}
