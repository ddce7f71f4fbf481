//! The workload of each row of the report.

use super::load::{Prepared, Socket, prepare};
use super::report::{Meter, Sample, Tally};
use super::target::Target;
use super::{Workload, transactions};
use bytes::Bytes;
use clap::ValueEnum;
use highwater_core::batch::{BatchBuilder, BatchHeader, Codec};
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_protocol::messages::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionProduceData, ProduceRequest,
    ProduceResponse, TopicProduceData,
};
use std::sync::Barrier;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// One kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Row {
    /// Large batches, 5 requests in flight
    Batches,
    /// One record per request, 1 request in flight
    #[value(name = "produce-1")]
    Produce1,
    /// One record per request, 32 requests in flight
    #[value(name = "produce-32")]
    Produce32,
    /// Reading the records that the `batches` workload writes
    Fetch,
    /// The time from sending a record until a waiting fetch receives it
    Latency,
    /// Transactions whose size is set by --batch-records; the report shows how long the commits take
    Transactions,
    /// Reading the records of transactions, when one transaction in ten was aborted
    ReadCommitted,
}

/// The in-flight limit of an idempotent producer (KIP-98).
const BATCHES_IN_FLIGHT: usize = 5;
/// How long a new topic's leader may refuse records.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(2);
/// The amount of data that a fetching row reads repeatedly.
pub(super) const READ_RANGE_BYTES: usize = 64 << 20;

impl Row {
    /// The rows that run unless others are named.
    pub(super) const USUAL: [Self; 5] =
        [Self::Batches, Self::Produce1, Self::Produce32, Self::Fetch, Self::Latency];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Batches => "batches",
            Self::Produce1 => "produce-1",
            Self::Produce32 => "produce-32",
            Self::Fetch => "fetch",
            Self::Latency => "latency",
            Self::Transactions => "transactions",
            Self::ReadCommitted => "read-committed",
        }
    }

    /// Whether the floor can take this load. It has no transactions.
    pub(super) const fn has_floor(self) -> bool {
        !matches!(self, Self::Transactions | Self::ReadCommitted)
    }

    /// Runs it once.
    pub(super) fn run(self, target: &Target, workload: Workload) -> Result<Sample, CliError> {
        let by_time = Workload { bytes_max: u64::MAX, ..workload };
        match self {
            Self::Batches => produce(
                target,
                workload,
                &connections(target, workload),
                batches(workload),
                BATCHES_IN_FLIGHT,
            ),
            Self::Produce1 => produce(target, by_time, &[vec![0]], one_record(workload), 1),
            Self::Produce32 => produce(target, by_time, &[vec![0]], one_record(workload), 32),
            Self::Fetch => fetch(target, workload),
            Self::Latency => latency(target, workload),
            Self::Transactions => Handle::current().block_on(transactions::write(target, workload)),
            Self::ReadCommitted => transactions::read(target, workload),
        }
    }
}

/// Bytes that compress about as well as text does, the same in every run.
pub(super) fn value(n: usize, seed: usize) -> Vec<u8> {
    let mut state = seed as u64 ^ 0x9e37_79b9_7f4a_7c15;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        b'a' + ((state >> 33) % 16) as u8
    };
    (0..n).map(next).collect()
}

fn batch(records: usize, record_bytes: usize, codec: Codec) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    let now = highwater_os::wall_time();
    for i in 0..records {
        builder.push(now, None, Some(&value(record_bytes, i)), &[]);
    }
    builder.build().bytes().clone()
}

fn batches(workload: Workload) -> (Bytes, usize) {
    (batch(workload.batch_records, workload.record_bytes, workload.codec), workload.batch_records)
}

fn one_record(workload: Workload) -> (Bytes, usize) {
    (batch(1, workload.record_bytes, Codec::None), 1)
}

fn produce_request(
    target: &Target,
    partitions: &[i32],
    records: &Bytes,
) -> Result<Prepared<ProduceRequest>, CliError> {
    let data = partitions.iter().map(|&index| PartitionProduceData { index, records: Some(records.clone()) });
    let topic = TopicProduceData {
        name: target.topic.clone(),
        topic_id: target.topic_id,
        partition_data: data.collect(),
    };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() };
    prepare(request, target.produce_version)
}

fn fetch_request(
    target: &Target,
    offsets: &Offsets,
    wait: Duration,
) -> Result<Prepared<FetchRequest>, CliError> {
    let partitions = offsets.iter().map(|(&partition, &fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    let topic = FetchTopic {
        topic: target.topic.clone(),
        topic_id: target.topic_id,
        partitions: partitions.collect(),
    };
    let request = FetchRequest {
        max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: 1,
        topics: vec![topic],
        ..Default::default()
    };
    prepare(request, target.fetch_version)
}

/// An offset for each partition.
type Offsets = SortedMap<i32, i64>;

/// The base offsets that the batches got.
fn appended(response: ProduceResponse) -> Result<Offsets, CliError> {
    let partitions = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
    partitions
        .map(|of| {
            CliError::unless_ok("a batch was refused", of.error_code, of.error_message)
                .map(|()| (of.index, of.base_offset))
        })
        .collect()
}

/// Advances `offsets` past the fetched batches. Returns their numbers of records and bytes.
fn fetched(response: FetchResponse, offsets: &mut Offsets) -> Result<(u64, u64), CliError> {
    CliError::unless_ok("a fetch was refused", response.error_code, None)?;
    response.responses.into_iter().flat_map(|topic| topic.partitions).try_fold((0, 0), |sums, of| {
        CliError::unless_ok("a fetch was refused", of.error_code, None)?;
        let offset = offsets.entry(of.partition_index).or_default();
        let (next, records, bytes) = scan_batches(&of.records.unwrap_or_default(), *offset);
        *offset = next;
        Ok((sums.0 + records, sums.1 + bytes))
    })
}

/// Returns the offset after the last complete batch, and the numbers of records and bytes in complete batches.
pub(super) fn scan_batches(mut data: &[u8], mut offset: i64) -> (i64, u64, u64) {
    let (mut records, mut bytes) = (0, 0);
    while let Ok(header) = BatchHeader::parse(data)
        && header.size_bytes() <= data.len()
    {
        offset = header.next_offset().0;
        records += u64::try_from(header.record_count).unwrap_or(0);
        bytes += header.size_bytes() as u64;
        data = &data[header.size_bytes()..];
    }
    (offset, records, bytes)
}

/// The partitions of each connection of a row with large batches.
fn connections(target: &Target, workload: Workload) -> Vec<Vec<i32>> {
    if workload.has_connection_per_partition {
        (0..).take(target.leaders.len()).map(|partition| vec![partition]).collect()
    } else {
        vec![target.led.clone()]
    }
}

/// Runs `load` for each connection on a thread of its own. The clock starts once `ready` has returned on all of them.
fn run_concurrently<T>(
    target: &Target,
    connections: &[Vec<i32>],
    ready: impl Fn(&[i32]) -> Result<T, CliError> + Sync,
    load: impl Fn(T) -> Result<Tally, CliError> + Sync,
) -> Result<Sample, CliError> {
    let gate = Barrier::new(connections.len() + 1);
    std::thread::scope(|scope| {
        let run = |partitions: &[i32]| {
            let prepared = ready(partitions);
            // The meter starts between the two.
            gate.wait();
            gate.wait();
            load(prepared?)
        };
        let threads: Vec<_> =
            connections.iter().map(|partitions| scope.spawn(move || run(partitions))).collect();
        gate.wait();
        let mut meter = Meter::start(&target.pids);
        gate.wait();
        for thread in threads {
            meter.add(thread.join().expect("a load does not panic")?);
        }
        Ok(meter.stop())
    })
}

/// Writes one request. A broker may be listed as a new topic's leader a moment before it leads.
fn write_first(
    socket: &mut Socket<ProduceRequest>,
    request: &Prepared<ProduceRequest>,
) -> Result<Offsets, CliError> {
    let until = Instant::now() + LEADER_WAIT_MAX;
    loop {
        let response = socket.call(request)?;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        if !partitions.any(|partition| partition.error_code.is_retriable()) || Instant::now() >= until {
            return appended(response);
        }
        std::thread::sleep(LEADER_WAIT_MAX / 40);
    }
}

fn produce(
    target: &Target,
    workload: Workload,
    connections: &[Vec<i32>],
    (batch, records): (Bytes, usize),
    in_flight: usize,
) -> Result<Sample, CliError> {
    let partitions = connections[0].len();
    let (records, bytes) = ((records * partitions) as u64, (batch.len() * partitions) as u64);
    let requests_max = (workload.bytes_max / connections.len() as u64).div_ceil(bytes);
    let ready = |partitions: &[i32]| {
        let request = produce_request(target, partitions, &batch)?;
        let mut socket = Socket::to_leader(target, partitions[0])?;
        write_first(&mut socket, &request)?;
        // The first requests find caches and buffers cold.
        let warm = (target.deadline(workload.duration / 10), requests_max / 20);
        socket.pump(&request, in_flight, warm, |response, _| appended(response).map(drop))?;
        Ok((socket, request))
    };
    run_concurrently(target, connections, ready, |(mut socket, request)| {
        let mut tally = Tally::default();
        socket.pump(
            &request,
            in_flight,
            (target.deadline(workload.duration), requests_max),
            |response, took| {
                appended(response)?;
                tally.count(records, bytes, took);
                Ok(())
            },
        )?;
        Ok(tally)
    })
}

/// Reads a range of large batches repeatedly.
fn fetch(target: &Target, workload: Workload) -> Result<Sample, CliError> {
    let (batch, _) = batches(workload);
    let connections = connections(target, workload);
    let ready = |partitions: &[i32]| {
        let write = produce_request(target, partitions, &batch)?;
        let mut socket = Socket::to_leader(target, partitions[0])?;
        let begin = write_first(&mut socket, &write)?;
        let mut end = begin.clone();
        for _ in 0..READ_RANGE_BYTES.div_ceil(batch.len() * partitions.len() * connections.len()) {
            end = appended(socket.call(&write)?)?;
        }
        Ok((Socket::to_leader(target, partitions[0])?, begin, end))
    };
    run_concurrently(target, &connections, ready, |(mut socket, begin, end)| {
        let mut tally = Tally::default();
        let until = target.deadline(workload.duration);
        let mut offsets = begin.clone();
        while until.has_time_left() && tally.bytes < workload.bytes_max / connections.len() as u64 {
            let request = fetch_request(target, &offsets, Duration::from_millis(500))?;
            let at = Instant::now();
            let (records, bytes) = fetched(socket.call(&request)?, &mut offsets)?;
            tally.count(records, bytes, at.elapsed());
            if offsets > end || bytes == 0 {
                offsets.clone_from(&begin);
            }
        }
        Ok(tally)
    })
}

/// One record at a time; a fetch waits for it on a connection of its own.
fn latency(target: &Target, workload: Workload) -> Result<Sample, CliError> {
    let (batch, _) = one_record(workload);
    let bytes = batch.len() as u64;
    let write = produce_request(target, &[0], &batch)?;
    let mut writer = Socket::connect(target)?;
    let mut reader = Socket::connect(target)?;
    let mut offsets = write_first(&mut writer, &write)?;
    offsets.values_mut().for_each(|offset| *offset += 1);
    let mut meter = Meter::start(&target.pids);
    let until = target.deadline(workload.duration);
    while until.has_time_left() {
        let waiting = fetch_request(target, &offsets, Duration::from_secs(10))?;
        reader.send(&waiting)?;
        // Let the fetch start waiting before the record arrives.
        std::thread::sleep(Duration::from_millis(1));
        let at = Instant::now();
        writer.send(&write)?;
        let response = reader.receive(&waiting)?;
        let took = at.elapsed();
        fetched(response, &mut offsets)?;
        meter.count(1, bytes, took);
        writer.receive(&write)?;
    }
    Ok(meter.stop())
}
