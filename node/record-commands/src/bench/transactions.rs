//! The rows with transactions. Each transaction has its own epoch, so they write with our client and not with prebuilt requests.

use super::Workload;
use super::load::{Socket, prepare};
use super::report::{Meter, Sample};
use super::rows::{READ_RANGE_BYTES, scan_batches, value};
use super::target::Target;
use bytes::Bytes;
use highwater_client::{ProducerOptions, SendError, TransactionOptions, TransactionalProducer};
use highwater_core::client::producer::NewRecord;
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::client::Route;
use highwater_os::wall_time;
use highwater_protocol::messages::{FetchPartition, FetchRequest, FetchTopic};
use std::time::{Duration, Instant};

/// The `read-committed` row aborts one in this many transactions.
const ABORTED_ONE_IN: usize = 10;
/// The maximum number of transactions that the row reads, however small they are.
const READ_TRANSACTIONS_MAX: usize = 1000;

struct Writer<'a> {
    producer: TransactionalProducer<Route>,
    target: &'a Target,
    workload: Workload,
    value: Bytes,
    /// For each partition, the offsets of the first and the last record written.
    written: SortedMap<i32, (i64, i64)>,
}

impl<'a> Writer<'a> {
    async fn new(target: &'a Target, workload: Workload) -> Result<Self, CliError> {
        let mut options = ProducerOptions::default();
        options.settings.compression = workload.codec.into();
        let id = TransactionOptions::of_id(&target.topic);
        let producer = TransactionalProducer::new(target.cluster.clone(), options, id).await;
        let producer = producer.map_err(|error| CliError::call("no transactional producer", &error))?;
        Ok(Self {
            producer,
            target,
            workload,
            value: value(workload.record_bytes, 0).into(),
            written: SortedMap::new(),
        })
    }

    /// One transaction. Returns the time from its last record to its end.
    async fn transact(&mut self, commits: bool) -> Result<Duration, SendError> {
        let mut transaction = self.producer.begin().await?;
        let record = NewRecord {
            timestamp: wall_time(),
            key: None,
            value: Some(self.value.clone()),
            headers: Vec::new(),
        };
        let mut last = SortedMap::new();
        for index in (0..self.workload.partitions).cycle().take(self.workload.batch_records) {
            last.insert(
                index,
                transaction.send(&self.target.topic, Some(PartitionIndex(index)), record.clone()).await?,
            );
        }
        let at = Instant::now();
        if commits {
            transaction.commit().await?;
        } else {
            for sent in std::mem::take(&mut last).into_values() {
                sent.delivered().await?;
            }
            transaction.abort().await?;
        }
        let took = at.elapsed();
        for (index, sent) in last {
            let offset = sent.delivered().await?.offset.0;
            self.written.entry(index).or_insert((offset, offset)).1 = offset;
        }
        Ok(took)
    }
}

/// One transaction after another.
pub(super) async fn write(target: &Target, workload: Workload) -> Result<Sample, CliError> {
    let mut writer = Writer::new(target, workload).await?;
    let warm = target.deadline(workload.duration / 10);
    while warm.has_time_left() {
        writer.transact(true).await.map_err(CliError::new)?;
    }
    let mut meter = Meter::start(&target.pids);
    let until = target.deadline(workload.duration);
    while until.has_time_left() {
        let took = writer.transact(true).await.map_err(CliError::new)?;
        meter.count(
            workload.batch_records as u64,
            (workload.batch_records * workload.record_bytes) as u64,
            took,
        );
    }
    Ok(meter.stop())
}

/// Reads a range of committed and aborted transactions repeatedly.
pub(super) fn read(target: &Target, workload: Workload) -> Result<Sample, CliError> {
    let runtime = tokio::runtime::Handle::current();
    let mut writer = runtime.block_on(Writer::new(target, workload))?;
    let count =
        READ_RANGE_BYTES.div_ceil(workload.batch_records * workload.record_bytes).min(READ_TRANSACTIONS_MAX);
    for number in 0..count {
        runtime.block_on(writer.transact(number % ABORTED_ONE_IN != 1)).map_err(CliError::new)?;
    }
    let mut partitions = Vec::new();
    // One connection reads, so in a cluster only the partitions of one broker are read.

    for (&partition, &(fetch_offset, _)) in &writer.written {
        if target.led.contains(&partition) {
            partitions.push(FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            });
        }
    }
    let topics = vec![FetchTopic { topic: target.topic.clone(), topic_id: target.topic_id, partitions }];
    let mut request =
        FetchRequest { max_wait_ms: 500, min_bytes: 1, isolation_level: 1, topics, ..Default::default() };
    let mut socket = Socket::connect(target)?;
    let mut meter = Meter::start(&target.pids);
    let until = target.deadline(workload.duration);
    while until.has_time_left() {
        let at = Instant::now();
        let response = socket.call(&prepare(request.clone(), target.fetch_version)?)?;
        let (took, mut records, mut bytes) = (at.elapsed(), 0, 0);
        let returned = response.responses.iter().flat_map(|topic| &topic.partitions);
        if let Some(code) = returned
            .clone()
            .map(|got| got.error_code)
            .chain([response.error_code])
            .find(|code| code.is_error())
        {
            return Err(CliError::refused("a fetch was refused", code, None));
        }
        for (requested, got) in request.topics[0].partitions.iter_mut().zip(returned) {
            let (next, more_records, more_bytes) =
                scan_batches(got.records.as_deref().unwrap_or_default(), requested.fetch_offset);
            let (first, last) = writer.written[&requested.partition];
            requested.fetch_offset = if next > last { first } else { next };
            (records, bytes) = (records + more_records, bytes + more_bytes);
        }
        meter.count(records, bytes, took);
    }
    Ok(meter.stop())
}
