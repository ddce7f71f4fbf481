//! Produces dead letters to their source partitions, and reports the failures.

use super::history::EntryWriter;
use super::reader::DeadLetter;
use super::redrive::{Failure, RedriveSummary};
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

/// The interval for renewing claims while waiting for brokers, and the delay before the user is notified of the wait.
const CLAIM_RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// A dead letter does not record the original codec. This setting compresses as well as the usual levels of all codecs.
const COMPRESSION: Compression = Compression { codec: Codec::Zstd, level: Some(9) };

/// A dead letter and its send error.
type Failed = (DeadLetter, SendError);

/// Sends records to the topics that they come from.
pub(super) struct RedriveSender {
    cluster: Client,
    producer: Producer<Route>,
    /// The producer for records that are too large uncompressed. Created on first use.
    compressing: Option<Producer<Route>>,
    rate: Option<u32>,
    bar: ProgressBar,
    /// Whether to print progress notes to standard error.
    pub(super) should_report: bool,
    started_at: Instant,
    tried: u64,
    /// The partitions of each topic, or why the topic is unavailable.
    topics: SortedMap<String, Result<SortedSet<PartitionIndex>, CliError>>,
    /// Partitions in which a delivery has timed out. Further records for them fail immediately.
    timed_out: SortedMap<(String, PartitionIndex), CliError>,
}

impl RedriveSender {
    pub(super) async fn new(
        cluster: &Client,
        rate: Option<u32>,
        bar: ProgressBar,
        should_report: bool,
    ) -> Result<Self, CliError> {
        let producer = Producer::new(cluster.clone(), ProducerOptions::default()).await;
        let producer = producer.map_err(|error| CliError::call("records cannot be sent", &error))?;
        let (topics, timed_out) = (SortedMap::new(), SortedMap::new());
        let cluster = cluster.clone();
        Ok(Self {
            cluster,
            producer,
            compressing: None,
            rate,
            bar,
            should_report,
            started_at: Instant::now(),
            tried: 0,
            topics,
            timed_out,
        })
    }

    /// Counts a redriven record.
    pub(super) fn count(&self, dead_letter: &DeadLetter, summary: &mut RedriveSummary) {
        summary.records += 1;
        *summary.partitions.entry(origin(dead_letter)).or_default() += 1;
        self.bar.inc(1);
    }

    /// Sends dead letters, and returns the delivered ones. Records the failures in `summary`.
    pub(super) async fn send_back(
        &mut self,
        dead_letters: Vec<DeadLetter>,
        writer: &EntryWriter,
        summary: &mut RedriveSummary,
    ) -> Result<Vec<DeadLetter>, CliError> {
        let plain = self.producer.clone();
        let (mut delivered, mut failed) = self.send(&plain, dead_letters, writer, summary).await?;
        if failed.len() > 1 {
            // A broker rejects a whole batch. Retry each record alone to find the invalid one.
            let (again, rest) = failed.into_iter().partition(|(_, error)| is_batch_error(error));
            failed = rest;
            for (dead_letter, _) in again {
                let (alone, refused) = self.send(&plain, vec![dead_letter], writer, summary).await?;
                delivered.extend(alone);
                failed.extend(refused);
            }
        }
        // A record may have fitted into its topic only because it was compressed.
        let (large, mut failed): (Vec<_>, Vec<_>) =
            failed.into_iter().partition(|(_, error)| is_too_large(error));
        for (dead_letter, _) in large {
            let compressing = self.compressing().await?;
            let (alone, refused) = self.send(&compressing, vec![dead_letter], writer, summary).await?;
            delivered.extend(alone);
            failed.extend(refused);
        }
        for (dead_letter, error) in failed {
            if matches!(&error, SendError::Delivery(error) if error.cause == FailureCause::TimedOut) {
                let partition = (dead_letter.from.topic.clone(), dead_letter.from.partition);
                self.timed_out
                    .insert(partition, CliError::new(send_error_text(&error)).with_source(error.clone()));
            }
            record_failure(&dead_letter, send_error_text(&error), summary);
        }
        delivered.iter().for_each(|dead_letter| self.count(dead_letter, summary));
        Ok(delivered)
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
        dead_letters: Vec<DeadLetter>,
        writer: &EntryWriter,
        summary: &mut RedriveSummary,
    ) -> Result<(Vec<DeadLetter>, Vec<Failed>), CliError> {
        let (mut in_flight, mut delivered, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for dead_letter in dead_letters {
            let partition = match self.partition_for(&dead_letter).await {
                Ok(partition) => partition,
                Err(error) => {
                    record_failure(&dead_letter, error.to_string(), summary);
                    continue;
                }
            };
            if let Some(rate) = self.rate {
                let due = Duration::from_secs_f64(self.tried as f64 / f64::from(rate));
                tokio::time::sleep(due.saturating_sub(self.started_at.elapsed())).await;
            }
            self.tried += 1;
            let record = NewRecord {
                // With its original timestamp, retention could delete the record immediately.
                timestamp: wall_time(),
                key: dead_letter.record.key.clone(),
                value: dead_letter.record.value.clone(),
                headers: redrive_headers(
                    dead_letter.headers.clone(),
                    &dead_letter.from,
                    dead_letter.record_time(),
                ),
            };
            match producer.send(&dead_letter.from.topic, partition, record).await {
                Ok(sent) => in_flight.push((dead_letter, sent)),
                Err(error) => failed.push((dead_letter, error)),
            }
        }
        self.wait(producer, in_flight.len(), writer).await?;
        for (dead_letter, sent) in in_flight {
            match sent.delivered().await {
                Ok(_) => delivered.push(dead_letter),
                Err(error) => failed.push((dead_letter, error)),
            }
        }
        Ok((delivered, failed))
    }

    /// Waits until all in-flight records are delivered or have failed, and renews the claims periodically.
    async fn wait(
        &self,
        producer: &Producer<Route>,
        record_count: usize,
        writer: &EntryWriter,
    ) -> Result<(), CliError> {
        let mut is_reported = false;
        loop {
            tokio::select! {
                biased;
                () = producer.flush() => return Ok(()),
                () = tokio::time::sleep(CLAIM_RENEW_INTERVAL) => {
                    if self.should_report && !std::mem::replace(&mut is_reported, true) {
                        let records = count(record_count as u64, "record", "records");
                        note(format!("waiting for brokers to store {records} that go back"));
                    }
                    writer.write().await?;
                }
            }
        }
    }

    /// Returns the source partition. If the topic no longer has it, returns `None` to partition the record by its key.
    async fn partition_for(&mut self, dead_letter: &DeadLetter) -> Result<Option<PartitionIndex>, CliError> {
        let from = &dead_letter.from;
        if let Some(error) = self.timed_out.get(&(from.topic.clone(), from.partition)) {
            return Err(error.clone());
        }
        if !self.topics.contains_key(&from.topic) {
            let found = self.fetch_partitions(&from.topic).await;
            self.topics.insert(from.topic.clone(), found);
        }
        let partitions = self.topics[&from.topic].as_ref().map_err(CliError::clone)?;
        Ok(Some(from.partition).filter(|partition| partitions.contains(partition)))
    }

    async fn fetch_partitions(&self, topic: &str) -> Result<SortedSet<PartitionIndex>, CliError> {
        let failed = |error: ClientError| CliError::call(topic, &error).with_message(error_text(&error));
        // A broker that has just started may not know the topic yet.
        for _ in 0..3 {
            match self.cluster.refresh(Some(&[topic])).await {
                Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) => {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                Err(error) if !error.is_retriable() => return Err(failed(error)),
                _ => {
                    let known = self.cluster.topic(topic).await;
                    let known = known.map_err(failed)?;
                    return Ok(known.partitions.keys().copied().collect());
                }
            }
        }
        Err(CliError::not_found("there is no such topic any more"))
    }
}

/// Whether another record of the same batch may have caused the error.
fn is_batch_error(error: &SendError) -> bool {
    let SendError::Delivery(error) = error else { return false };
    !error.may_be_appended && !matches!(error.cause, FailureCause::TimedOut)
}

fn is_too_large(error: &SendError) -> bool {
    let SendError::Delivery(error) = error else { return false };
    matches!(error.cause, FailureCause::Refused(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge))
}

fn origin(dead_letter: &DeadLetter) -> String {
    format!("{}-{}", dead_letter.from.topic, dead_letter.from.partition)
}

fn record_failure(dead_letter: &DeadLetter, reason: String, summary: &mut RedriveSummary) {
    let partition = origin(dead_letter);
    match summary.failed.iter_mut().find(|failure| failure.partition == partition && failure.reason == reason)
    {
        Some(failure) => failure.dead_letters += 1,
        None => {
            let first = format!("{}:{}", dead_letter.record.lane.partition, dead_letter.record.offset);
            summary.failed.push(Failure { partition, reason, dead_letters: 1, first });
        }
    }
}
