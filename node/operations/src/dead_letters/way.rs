//! The way back: sends the records of letters to where they come from, and tells which cannot go there.

use super::memory::Pen;
use super::reading::Letter;
use super::redrive::{Failure, Redriven};
use crate::CliError;
use crate::client::{Client, Route};
use crate::error::{error_text, send_error_text};
use crate::words::{count, note};
use highwater_client::{ClientError, Producer, ProducerOptions, SendError};
use highwater_core::batch::{Codec, Compression};
use highwater_core::client::producer::{FailureCause, NewRecord};
use highwater_core::ids::PartitionIndex;
use highwater_core::share::redrive_headers;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_os::wall_time;
use highwater_protocol::ErrorCode;
use indicatif::ProgressBar;
use std::time::{Duration, Instant};

/// How often claims are renewed while brokers take their time, and how soon that is told.
const RENEW_AFTER: Duration = Duration::from_secs(2);

/// A letter does not tell how its record was compressed. This makes records as small as the usual levels of all codecs do.
const COMPRESSION: Compression = Compression { codec: Codec::Zstd, level: Some(9) };

/// A letter, and why it did not go back.
type Failed = (Letter, SendError);

/// Sends records to the topics that they come from.
pub(super) struct Way {
    cluster: Client,
    producer: Producer<Route>,
    /// For records that are too large as they are; made when the first one is.
    compressing: Option<Producer<Route>>,
    rate: Option<u32>,
    bar: ProgressBar,
    /// Whether people read standard error.
    pub(super) tells: bool,
    begun: Instant,
    tried: u64,
    /// The partitions of each topic, or why it takes nothing.
    topics: SortedMap<String, Result<SortedSet<PartitionIndex>, String>>,
    /// Partitions that have let records wait in vain: others are not sent there.
    stuck: SortedMap<(String, PartitionIndex), String>,
}

impl Way {
    pub(super) async fn new(
        cluster: &Client,
        rate: Option<u32>,
        bar: ProgressBar,
        tells: bool,
    ) -> Result<Self, CliError> {
        let producer = Producer::new(cluster.clone(), ProducerOptions::default()).await;
        let producer = producer.map_err(|error| CliError::call("records cannot be sent", &error))?;
        let (topics, stuck) = (SortedMap::new(), SortedMap::new());
        let cluster = cluster.clone();
        Ok(Self {
            cluster,
            producer,
            compressing: None,
            rate,
            bar,
            tells,
            begun: Instant::now(),
            tried: 0,
            topics,
            stuck,
        })
    }

    /// Counts a record that goes back.
    pub(super) fn count(&self, letter: &Letter, sum: &mut Redriven) {
        sum.records += 1;
        *sum.partitions.entry(origin(letter)).or_default() += 1;
        self.bar.inc(1);
    }

    /// Sends letters back. Answers those that have arrived; `sum` tells of the others.
    pub(super) async fn send_back(
        &mut self,
        letters: Vec<Letter>,
        pen: &Pen,
        sum: &mut Redriven,
    ) -> Result<Vec<Letter>, CliError> {
        let plain = self.producer.clone();
        let (mut arrived, mut failed) = self.send(&plain, letters, pen, sum).await?;
        if failed.len() > 1 {
            // A batch is refused as a whole. Each letter by itself shows which one it was.
            let (again, rest) = failed.into_iter().partition(|(_, error)| is_of_batch(error));
            failed = rest;
            for (letter, _) in again {
                let (alone, refused) = self.send(&plain, vec![letter], pen, sum).await?;
                arrived.extend(alone);
                failed.extend(refused);
            }
        }
        // A record may have fitted into its topic only because it was compressed.
        let (large, mut failed): (Vec<_>, Vec<_>) =
            failed.into_iter().partition(|(_, error)| is_too_large(error));
        for (letter, _) in large {
            let compressing = self.compressing().await?;
            let (alone, refused) = self.send(&compressing, vec![letter], pen, sum).await?;
            arrived.extend(alone);
            failed.extend(refused);
        }
        for (letter, error) in failed {
            if matches!(&error, SendError::Delivery(error) if error.cause == FailureCause::TimedOut) {
                let lane = (letter.from.topic.clone(), letter.from.partition);
                self.stuck.insert(lane, send_error_text(&error));
            }
            tell_failure(&letter, send_error_text(&error), sum);
        }
        arrived.iter().for_each(|letter| self.count(letter, sum));
        Ok(arrived)
    }

    async fn compressing(&mut self) -> Result<Producer<Route>, CliError> {
        if let Some(producer) = &self.compressing {
            return Ok(producer.clone());
        }
        let mut options = ProducerOptions::default();
        options.settings.compression = COMPRESSION;
        let producer = Producer::new(self.cluster.clone(), options).await;
        let producer = producer.map_err(|error| CliError::call("records cannot be sent", &error))?;
        Ok(self.compressing.insert(producer).clone())
    }

    async fn send(
        &mut self,
        producer: &Producer<Route>,
        letters: Vec<Letter>,
        pen: &Pen,
        sum: &mut Redriven,
    ) -> Result<(Vec<Letter>, Vec<Failed>), CliError> {
        let (mut under_way, mut arrived, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for letter in letters {
            let partition = match self.partition_for(&letter).await {
                Ok(partition) => partition,
                Err(why) => {
                    tell_failure(&letter, why, sum);
                    continue;
                }
            };
            if let Some(rate) = self.rate {
                let due = Duration::from_secs_f64(self.tried as f64 / f64::from(rate));
                tokio::time::sleep(due.saturating_sub(self.begun.elapsed())).await;
            }
            self.tried += 1;
            let record = NewRecord {
                // Its old time would have retention delete it at once.
                timestamp: wall_time(),
                key: letter.record.key.clone(),
                value: letter.record.value.clone(),
                headers: redrive_headers(letter.headers.clone(), &letter.from, letter.record_time()),
            };
            match producer.send(&letter.from.topic, partition, record).await {
                Ok(sent) => under_way.push((letter, sent)),
                Err(error) => failed.push((letter, error)),
            }
        }
        self.wait(producer, under_way.len(), pen).await?;
        for (letter, sent) in under_way {
            match sent.delivered().await {
                Ok(_) => arrived.push(letter),
                Err(error) => failed.push((letter, error)),
            }
        }
        Ok((arrived, failed))
    }

    /// Waits until everything sent so far is stored or given up, and renews its claims.
    async fn wait(&self, producer: &Producer<Route>, letters: usize, pen: &Pen) -> Result<(), CliError> {
        let mut is_told = false;
        loop {
            tokio::select! {
                biased;
                () = producer.flush() => return Ok(()),
                () = tokio::time::sleep(RENEW_AFTER) => {
                    if self.tells && !std::mem::replace(&mut is_told, true) {
                        let records = count(letters as u64, "record", "records");
                        note(format!("waiting for brokers to store {records} that go back"));
                    }
                    pen.write().await?;
                }
            }
        }
    }

    /// The partition that a letter comes from. A topic with fewer partitions than before takes the record by its key.
    async fn partition_for(&mut self, letter: &Letter) -> Result<Option<PartitionIndex>, String> {
        let from = &letter.from;
        if let Some(why) = self.stuck.get(&(from.topic.clone(), from.partition)) {
            return Err(why.clone());
        }
        if !self.topics.contains_key(&from.topic) {
            let found = self.look_up(&from.topic).await;
            self.topics.insert(from.topic.clone(), found);
        }
        let partitions = self.topics[&from.topic].as_ref().map_err(String::clone)?;
        Ok(Some(from.partition).filter(|partition| partitions.contains(partition)))
    }

    async fn look_up(&self, topic: &str) -> Result<SortedSet<PartitionIndex>, String> {
        // A broker that has just started may not know it yet.
        for _ in 0..3 {
            match self.cluster.refresh(Some(&[topic])).await {
                Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) => {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                Err(error) if !error.is_retriable() => return Err(error_text(&error)),
                _ => {
                    let known = self.cluster.topic(topic).await;
                    let known = known.map_err(|error| error_text(&error))?;
                    return Ok(known.partitions.keys().copied().collect());
                }
            }
        }
        Err("there is no such topic any more".to_owned())
    }
}

/// Whether it may be the fault of another record of the same batch.
fn is_of_batch(error: &SendError) -> bool {
    let SendError::Delivery(error) = error else { return false };
    !error.may_be_appended && !matches!(error.cause, FailureCause::TimedOut)
}

fn is_too_large(error: &SendError) -> bool {
    let SendError::Delivery(error) = error else { return false };
    matches!(error.cause, FailureCause::Refused(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge))
}

fn origin(letter: &Letter) -> String {
    format!("{}-{}", letter.from.topic, letter.from.partition)
}

fn tell_failure(letter: &Letter, why: String, sum: &mut Redriven) {
    let partition = origin(letter);
    match sum.failed.iter_mut().find(|failure| failure.partition == partition && failure.why == why) {
        Some(failure) => failure.letters += 1,
        None => {
            let first = format!("{}:{}", letter.record.lane.partition, letter.record.offset);
            sum.failed.push(Failure { partition, why, letters: 1, first });
        }
    }
}
