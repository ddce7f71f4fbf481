//! `highwater produce`: lines of standard input or a file become records.

mod conventions;
mod dry_run;
mod dump;
mod input;
mod key_hash;
mod key_order;
mod limit;
mod loading;
mod placement;
mod position;
mod rounding;
mod schemas;
mod tally;

use crate::interruption::{IgnoredSigint, Interruption, run_interruptible};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use conventions::Conventions;
use dry_run::DryRun;
use highwater_client::{Acks, ClientError, Producer, ProducerOptions};
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{bytes, count, note, progress};
use highwater_command_support::{Output, escapes};
use highwater_core::batch::{Codec, Header};
use highwater_core::client::producer::{NewRecord, Settings};
use highwater_core::ids::PartitionIndex;
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route, named_topic};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::MetadataRequest;
use indicatif::ProgressBar;
use input::{Framing, Source};
use key_hash::KeyHash;
use limit::Limit;
use loading::Loading;
use position::Position;
use schemas::{Encoders, SchemaArgs};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};
use tally::{GRACE_PERIOD, Summary, Tally};
use tokio::sync::{mpsc, watch};

/// The part of [`GRACE_PERIOD`] in which the command still sends the records that it has taken from a pipe.
const DRAIN_PERIOD: Duration = Duration::from_secs(2);

/// Flags of `highwater produce`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  echo hello | highwater produce greetings
  highwater produce orders --key-separator : --file orders.txt --compression zstd
  highwater produce images --key cat --raw --file cat.jpg --header type=image/jpeg
  seq 1000000 | highwater produce load --rate 5000
  highwater produce orders --schema orders-value --file orders.jsonl
  highwater consume orders --json | highwater produce orders-copy --from-json

Lines may end with LF or CR LF. The command removes a byte-order mark, and converts UTF-16 input to UTF-8. With \
--delimiter or --raw, it sends the bytes unchanged.

If a broker's response is lost, a record may be sent twice, but the broker stores it only once. This guarantee does \
not apply with --acks 1 or --acks 0.

If a record is too large for the topic, the command reports the record and skips it. If a record is rejected for any \
other reason, such as a full disk, the command stops and prints where to resume.

If the topic has a schema, the command refuses keys or values without one; --key-format raw and --value-format raw \
send them anyway.

With --schema or --from-json, the command skips blank lines and stops at the first invalid line.

By default, --from-json sends the original bytes of each key and value, including their schema ids. The input can also \
contain decoded copies, in the JSON fields key_decoded and value_decoded. To encode and send those copies, add \
--keep-schemas, or choose an encoding with a flag such as --schema or --value-format. --from-json skips the records of \
aborted transactions.")]
pub struct ProduceArgs {
    /// Name of the topic
    topic: String,
    /// Read this file instead of standard input
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Give every record this key
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Split each line into key and value at this separator, such as `:` or `\t`; a line without the separator has no
    /// key
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = escapes::separator)]
    key_separator: Option<Separator>,
    /// Split the input into records at this separator, such as `;` or `\x1e` [default: the end of a line]
    #[arg(short = 'D', long, value_name = "TEXT", value_parser = escapes::separator, conflicts_with = "raw")]
    delimiter: Option<Separator>,
    /// Add a header to every record; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = parse_header)]
    headers: Vec<Header>,
    /// Send every record to this partition [default: choose the partition by key; records without a key stay on one
    /// partition for many records, and then move to another]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Send the whole input as one record
    #[arg(long, conflicts_with = "key_separator")]
    raw: bool,
    /// Read input in the format that `consume --json` prints. Each record keeps its key, value, headers, timestamp and
    /// partition
    #[arg(long, conflicts_with_all = ["raw", "key", "key_separator", "delimiter", "empty_as_null"])]
    from_json: bool,
    /// With --from-json, choose each record's partition from its key, and ignore the partition number in the input
    #[arg(long, requires = "from_json", conflicts_with = "partition")]
    repartition: bool,
    /// Hash keys as the topic's producers do. Java clients and this command default to murmur2, and librdkafka
    /// clients to crc32. With --from-json, a line's own partition takes precedence unless you add --repartition
    #[arg(long, value_name = "HASH", conflicts_with = "partition")]
    key_hash: Option<KeyHash>,
    /// With --from-json, accept records that are older than the topic's retention.ms, and a dump that seems to come
    /// from a topic with fewer partitions
    #[arg(long, requires = "from_json")]
    force: bool,
    /// Skip the first N records of the input. By default, each line is one record. With N:CHECKSUM, which a stopped
    /// run prints, send nothing if those records have changed
    #[arg(long, value_name = "N", default_value = "0", value_parser = Position::parse, conflicts_with = "raw", hide_default_value = true)]
    skip: Position,
    /// Send empty values as null. In a compacted topic, a null value is a tombstone: it marks earlier records with the
    /// same key for deletion
    #[arg(short = 'Z', long)]
    empty_as_null: bool,
    /// Send at most N records per second
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Which replicas must have a record before the broker acknowledges it
    #[arg(short, long, value_enum, default_value_t, allow_negative_numbers = true)]
    acks: AcksArg,
    /// Compress batches with this codec
    #[arg(short = 'z', long, value_enum, default_value_t)]
    compression: CodecArg,
    /// Wait this long for more records before a batch is sent
    #[arg(long, value_name = "MS", default_value_t = 5)]
    linger_ms: u64,
    /// Send batches of at most this size
    #[arg(long, value_name = "BYTES", default_value_t = 128 << 10, value_parser = clap::value_parser!(u32).range(1..1 << 30))]
    batch_bytes: u32,
    /// Only check that the topic would accept the input, and send nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    schemas: SchemaArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// An alias that keeps clap from treating the bytes as a list of values.
type Separator = Vec<u8>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum AcksArg {
    /// All in-sync replicas
    #[default]
    #[value(alias = "-1")]
    All,
    /// The leader
    #[value(name = "1")]
    Leader,
    /// None: records are not acknowledged
    #[value(name = "0")]
    None,
}

/// The codecs by their names in `compression.type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum CodecArg {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl CodecArg {
    /// The codec that the flag names.
    pub(crate) fn codec(self) -> Codec {
        match self {
            Self::None => Codec::None,
            Self::Gzip => Codec::Gzip,
            Self::Snappy => Codec::Snappy,
            Self::Lz4 => Codec::Lz4,
            Self::Zstd => Codec::Zstd,
        }
    }
}

fn parse_header(text: &str) -> Result<Header, CliError> {
    let (name, value) = text.split_once('=').ok_or_else(|| CliError::usage("a header is NAME=VALUE"))?;
    Ok(Header { key: name.to_owned().into(), value: Some(value.to_owned().into()) })
}

/// Sends the input's records and waits until each is delivered or given up.
pub fn run(args: &ProduceArgs, output: Output) -> Result<(), CliError> {
    run_interruptible(|interruption| produce_and_report(args, output, interruption))
}

fn produce_and_report(
    args: &ProduceArgs,
    output: Output,
    interruption: &Interruption,
) -> Result<(), CliError> {
    if args.schemas.has_key_schema() && !args.has_keys() {
        return Err(CliError::usage("--key-schema needs keys: give --key or --key-separator"));
    }
    let input = input::Input::open(args.file.as_deref())?;
    let summary =
        args.connect.run(|cluster| async move { produce(args, input, cluster, interruption).await })?;
    if args.dry_run {
        if summary.resume_after.is_some() {
            let checked = count(summary.records, "record", "records");
            return Err(CliError::new(format!("interrupted after checking {checked}")));
        }
        let document =
            serde_json::json!({ "topic": args.topic, "records": summary.records, "dry_run": true });
        let records = count(summary.records, "record", "records");
        return output.print(&document, |_| format!("{records} would be sent to {}\n", args.topic));
    }
    let printed = output.print(&summary, |summary| human(args, summary));
    match &summary.error {
        None => printed,
        Some(detail) if summary.resume_after.is_some() => {
            Err(CliError::new(format!("{} got no more records: {detail}", args.topic)))
        }
        Some(first) => {
            let failed = count(summary.failed, "record was", "records were");
            Err(CliError::new(format!("{failed} not delivered to {}: {first}", args.topic)))
        }
    }
}

async fn produce(
    args: &ProduceArgs,
    input: input::Input,
    cluster: Client,
    interruption: &Interruption,
) -> Result<Summary, CliError> {
    let partitions = check_topic(args, &cluster).await?;
    let encoders = args.schemas.encoders(&args.topic, &args.connect, &cluster).await?;
    let settings = limit::settings(&args.topic, &cluster).await;
    let limit = Limit::of(&settings);
    let resolver =
        args.from_json.then(|| args.schemas.registry.resolver(&args.connect, &cluster)).transpose()?;
    let loading = resolver.map(|resolver| Loading::new(args, partitions, &settings, resolver));
    let dry_run =
        if args.dry_run { Some(DryRun::new(&cluster, &args.topic, &settings).await?) } else { None };
    let conventions = Conventions::read(args, &cluster, &settings, &encoders).await?;
    let producer = Producer::new(cluster.clone(), options(args, limit)).await;
    let producer = producer
        .map_err(|error| CliError::call(format!("no producer id for writing to {}", args.topic), &error))?;
    let bar = progress(input.len, "{spinner} {msg}  {binary_bytes} in {elapsed}, {binary_bytes_per_sec}");
    let started = Instant::now();
    // Bounds the number of tracked in-flight records. The producer itself bounds their bytes.
    let (in_flight, deliveries) = mpsc::channel(10_000);
    let (tally, stopped) = Tally::new(args.unit(), args.skip);
    interruption.listen(IgnoredSigint::KeepIgnoring);
    let tally = tokio::spawn(tally.run(deliveries, interruption.clone()));
    // A task starts the period at the signal, even if the command is still draining a pipe.
    let signal = interruption.clone();
    let grace_period = tokio::spawn(async move { signal.wait_with_grace(GRACE_PERIOD).await });
    let mut pipeline = Pipeline {
        dry_run,
        loading,
        encoders,
        conventions,
        partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
        limit,
        producer: &producer,
        in_flight,
        stopped,
        position: Position::START,
    };
    let mut stats = InputStats::default();
    let sent = send_until_interrupted(args, input, &mut pipeline, &mut stats, &bar, interruption).await;
    let placement = pipeline.loading.as_ref().map_or(Ok(()), Loading::check_placement);
    // Closes the tally's channel.
    drop(pipeline);
    tokio::select! {
        biased;
        () = flush(args, &producer, &cluster) => {}
        _ = grace_period => {}
    }
    bar.finish_and_clear();
    let tally =
        tally.await.map_err(|error| CliError::new(format!("deliveries were not counted: {error}")))?;
    let summary = tally.summary(&args.topic, started.elapsed());
    // Only the whole input shows its partition count, and this error must not hide where to resume.
    let sent = if summary.error.is_none() { sent.and(placement) } else { sent };
    conclude(args, sent.map(|()| stats), summary)
}

async fn flush(args: &ProduceArgs, producer: &Producer<Route>, cluster: &Client) {
    producer.flush().await;
    if args.acks == AcksArg::None {
        wait_until_read(cluster).await;
    }
}

/// Combines the outcome of reading the input with the `summary` of the deliveries.
fn conclude(
    args: &ProduceArgs,
    sent: Result<InputStats, CliError>,
    summary: Summary,
) -> Result<Summary, CliError> {
    match sent {
        Ok(InputStats { records, empty, without_key, aborted }) => {
            if aborted > 0 {
                note(format!("{} of aborted transactions skipped", count(aborted, "record", "records")));
            }
            let records = if args.dry_run { records } else { summary.records };
            Ok(Summary { records, empty, without_key, ..summary })
        }
        Err(error) if summary.records > 0 => {
            let delivered = count(summary.records, "record", "records");
            Err(CliError::new(format!(
                "{error}\n  {delivered} of the input reached {} before that",
                args.topic
            )))
        }
        Err(error) => Err(error),
    }
}

impl ProduceArgs {
    const fn has_keys(&self) -> bool {
        self.key.is_some() || self.key_separator.is_some() || self.from_json
    }

    fn framing(&self) -> Framing {
        match &self.delimiter {
            Some(delimiter) => Framing::At(delimiter.clone()),
            None if self.raw => Framing::Whole,
            None => Framing::Lines,
        }
    }

    /// The unit in which messages count the input.
    fn unit(&self) -> &'static str {
        if self.framing() == Framing::Lines { "line" } else { "record" }
    }
}

/// Statistics of the input, for warnings about likely mistakes.
#[derive(Default)]
struct InputStats {
    records: u64,
    /// The records without key and value.
    empty: u64,
    /// The records without the key separator.
    without_key: u64,
    /// The records of aborted transactions in a dump, which are not sent.
    aborted: u64,
}

impl InputStats {
    fn count(&mut self, args: &ProduceArgs, record: &NewRecord) {
        let is_empty = record.key.is_none() && record.value.as_ref().is_none_or(Bytes::is_empty);
        self.records += 1;
        self.empty += u64::from(is_empty && !args.from_json);
        self.without_key += u64::from(!is_empty && record.key.is_none() && args.key_separator.is_some());
    }
}

/// Waits until the brokers have read all requests, so that the next consumer finds the records. With `--acks 0` there
/// is no acknowledgement, but a response to a later request shows that the broker has read the earlier ones.
async fn wait_until_read(cluster: &Client) {
    let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
    for broker in cluster.brokers().into_keys() {
        // Ignore errors, because the user requested no delivery guarantee.
        let _ = cluster.send_to(broker, &request).await;
    }
}

/// Checks that the topic and `--partition` exist, before any input is read. Returns the number of partitions.
async fn check_topic(args: &ProduceArgs, cluster: &Client) -> Result<usize, CliError> {
    let topic = named_topic(cluster, &args.topic).await;
    let topic = topic.map_err(|error| match &error {
        ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _) => CliError::new(format!(
            "there is no topic {}\n  `highwater topic create {}` makes one",
            args.topic, args.topic
        ))
        .missing_topic(&args.topic),
        other => CliError::call(format!("topic {}", args.topic), other),
    })?;
    let partitions = topic.partitions.len();
    match args.partition {
        Some(partition) if !topic.partitions.contains_key(&PartitionIndex(partition)) => {
            Err(CliError::usage(format!(
                "--partition {partition}: topic {} has {}, the first of which is 0",
                args.topic,
                count(partitions as u64, "partition", "partitions")
            )))
        }
        _ => Ok(partitions),
    }
}

fn options(args: &ProduceArgs, limit: Limit) -> ProducerOptions {
    let acks = match args.acks {
        AcksArg::All => Acks::All,
        AcksArg::Leader => Acks::Leader,
        AcksArg::None => Acks::None,
    };
    let nanos = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().subsec_nanos();
    ProducerOptions {
        settings: Settings {
            stops_at_failure: true,
            batch_bytes_max: limit.batch_bytes(args.batch_bytes as usize),
            linger: Duration::from_millis(args.linger_ms),
            compression: args.compression.codec().into(),
            ..Settings::default()
        },
        idempotent: acks == Acks::All,
        acks,
        // Short runs would otherwise all begin with the same partition.
        partitioner_seed: u64::from(nanos),
        ..ProducerOptions::default()
    }
}

/// The stages between an input line and the topic.
struct Pipeline<'a> {
    dry_run: Option<DryRun>,
    loading: Option<Loading<'a>>,
    encoders: Encoders,
    conventions: Conventions,
    partitions: i32,
    limit: Limit,
    producer: &'a Producer<Route>,
    in_flight: mpsc::Sender<tally::Sent>,
    /// Changes when a record was not delivered.
    stopped: watch::Receiver<bool>,
    /// The position after the last record that was submitted or skipped.
    position: Position,
}

/// Sends the input. A pipe cannot be read again, so its records that were read before a signal are sent or counted.
async fn send_until_interrupted(
    args: &ProduceArgs,
    input: input::Input,
    pipeline: &mut Pipeline<'_>,
    stats: &mut InputStats,
    bar: &ProgressBar,
    interruption: &Interruption,
) -> Result<(), CliError> {
    let should_drain = input.len.is_none() && !args.dry_run;
    let signal = interruption.clone();
    let mut source = input.records(args.framing(), move || signal.is_requested());
    let sent = tokio::select! {
        biased;
        () = interruption.wait(), if !should_drain => Ok(()),
        () = interruption.wait_with_grace(DRAIN_PERIOD) => Ok(()),
        sent = send_all(args, &mut source, pipeline, stats, bar, interruption) => sent,
    };
    let unsent = source.records_read().saturating_sub(pipeline.position.records.max(args.skip.records));
    if should_drain && interruption.is_requested() && unsent > 0 {
        note(format!("{} read from the input but not sent", count(unsent, "record was", "records were")));
    }
    sent
}

/// Sends the whole input, or stops at the first failed delivery, because later records must not arrive without it.
async fn send_all(
    args: &ProduceArgs,
    source: &mut Source,
    pipeline: &mut Pipeline<'_>,
    stats: &mut InputStats,
    bar: &ProgressBar,
    interruption: &Interruption,
) -> Result<(), CliError> {
    let mut pace = args.rate.map(Pace::new);
    loop {
        let is_drained = source.records_read() == pipeline.position.records;
        let chunk = tokio::select! {
            biased;
            _ = pipeline.stopped.changed() => return Ok(()),
            chunk = source.chunks.recv() => chunk,
            () = interruption.wait(), if is_drained => return Ok(()),
        };
        let Some(chunk) = chunk else { break };
        for line in chunk? {
            let after = pipeline.position.after(&line);
            if after.records == args.skip.records {
                args.skip.verify(after, args.unit())?;
            }
            if after.records > args.skip.records {
                if let Some(pace) = &mut pace {
                    pace.wait().await;
                }
                if pipeline.stopped.has_changed().unwrap_or(true) {
                    return Ok(());
                }
                let prepared = pipeline.prepare(args, line, stats).await;
                let prepared = prepared.map_err(|error| input_error(args, pipeline.position, &error))?;
                if let Some((record, partition)) = prepared {
                    stats.count(args, &record);
                    let size_bytes = record.size_bytes();
                    pipeline.send(args, record, partition.map(PartitionIndex), after).await?;
                    bar.inc(size_bytes as u64);
                }
            }
            pipeline.position = after;
        }
        bar.set_message(count(stats.records, "record", "records"));
    }
    if pipeline.position.records < args.skip.records && !interruption.is_requested() {
        return args.skip.verify(pipeline.position, args.unit());
    }
    Ok(())
}

/// Returns the error for the line that follows the position `before`.
fn input_error(args: &ProduceArgs, before: Position, detail: &CliError) -> CliError {
    let resume = if before.records == 0 || args.dry_run {
        String::new()
    } else {
        format!("\n  once it is corrected in this input, --skip {before} goes on there")
    };
    CliError::new(format!("{} {} of the input: {detail}{resume}", args.unit(), before.records + 1))
}

impl Pipeline<'_> {
    /// Converts a line to an encoded record and its partition. Returns `None` for a line that is not sent.
    async fn prepare(
        &mut self,
        args: &ProduceArgs,
        line: Bytes,
        stats: &mut InputStats,
    ) -> Result<Option<(NewRecord, Option<i32>)>, CliError> {
        let is_blank = line.trim_ascii().is_empty();
        let (record, partition) = match &mut self.loading {
            Some(_) if is_blank => return Ok(None),
            Some(loading) => {
                let Some(loaded) = loading.record(&line, &self.encoders).await? else {
                    stats.aborted += 1;
                    return Ok(None);
                };
                loaded
            }
            None => match record(args, line) {
                record if is_blank && self.encoders.needs_value(&record) => return Ok(None),
                record => (self.encoders.encode(record).map_err(CliError::new)?, args.partition),
            },
        };
        let partition =
            partition.or_else(|| Some(args.key_hash?.partition(record.key.as_deref()?, self.partitions)));
        self.conventions.check(&record, partition)?;
        Ok(Some((record, partition)))
    }

    async fn send(
        &self,
        args: &ProduceArgs,
        record: NewRecord,
        partition: Option<PartitionIndex>,
        after: Position,
    ) -> Result<(), CliError> {
        if let Some(dry_run) = &self.dry_run {
            return dry_run
                .check(&record, args.compression.codec())
                .map_err(|error| input_error(args, self.position, &error));
        }
        let size_bytes = record.size_bytes();
        // Reserve first, so that an interruption cannot cancel this call between sending and tracking the record.
        let slot = self
            .in_flight
            .reserve()
            .await
            .map_err(|error| CliError::new(format!("deliveries were not counted: {error}")))?;
        let outcome = match self.limit.refusal(&record, args.compression.codec()) {
            Some(detail) => Err(CliError::new(detail)),
            None => match self.producer.send(&args.topic, partition, record).await {
                Ok(sent) => Ok(sent),
                Err(error) => {
                    let what = format!("{} {} of the input was not sent", args.unit(), after.records);
                    return Err(CliError::send(what, &error));
                }
            },
        };
        slot.send(tally::Sent { outcome, size_bytes, before: self.position, after });
        Ok(())
    }
}

fn record(args: &ProduceArgs, line: Bytes) -> NewRecord {
    let (key, value) = match (&args.key, &args.key_separator) {
        (Some(key), _) => (Some(Bytes::copy_from_slice(key.as_bytes())), line),
        (None, Some(separator)) => {
            let from = if args.schemas.has_json_keys() { schemas::document_bytes(&line) } else { 0 };
            split(line, from, separator)
        }
        (None, None) => (None, line),
    };
    NewRecord {
        timestamp: now(),
        key,
        value: Some(value).filter(|value| !(args.empty_as_null && value.is_empty())),
        headers: args.headers.clone(),
    }
}

/// Splits a line at the first separator after its first `from` bytes.
fn split(line: Bytes, from: usize, separator: &[u8]) -> (Option<Bytes>, Bytes) {
    match line[from..].windows(separator.len()).position(|window| window == separator).map(|at| from + at) {
        Some(at) => (Some(line.slice(..at)), line.slice(at + separator.len()..)),
        None => (None, line),
    }
}

fn now() -> Timestamp {
    highwater_os::wall_time()
}

/// Spreads records evenly over time.
struct Pace {
    per_second: f64,
    started: Instant,
    sent: u64,
}

impl Pace {
    fn new(per_second: u32) -> Self {
        Self { per_second: f64::from(per_second), started: Instant::now(), sent: 0 }
    }

    async fn wait(&mut self) {
        let due = self.started + Duration::from_secs_f64(self.sent as f64 / self.per_second);
        self.sent += 1;
        let left = due.saturating_duration_since(Instant::now());
        // Timers have a resolution of one millisecond, so skip shorter delays.
        if left > Duration::from_millis(1) {
            tokio::time::sleep(left).await;
        }
    }
}

fn human(args: &ProduceArgs, summary: &Summary) -> String {
    let topic = &args.topic;
    if summary.records == 0 && summary.error.is_none() {
        note(if args.skip.records == 0 { "the input was empty" } else { "--skip left no records to send" });
    }
    if summary.empty > 0 {
        let sent = count(summary.empty, "empty record was", "empty records were");
        note(format!("{sent} sent: an empty line is a record, too"));
    }
    if summary.without_key > 0 {
        note(format!(
            "{} no key separator, and so no key",
            count(summary.without_key, "line has", "lines have")
        ));
    }
    let mut out = format!(
        "{} ({}) delivered to {topic} in {:.2} s\n",
        count(summary.records, "record", "records"),
        bytes(summary.bytes),
        summary.elapsed_ms as f64 / 1000.0
    );
    for p in &summary.partitions {
        let offsets = match (p.first_offset, p.last_offset) {
            (Some(first), Some(last)) if first == last => format!(", offset {first}"),
            (Some(first), Some(last)) => format!(", offsets {first} to {last}"),
            _ => String::new(),
        };
        let records = count(p.records, "record", "records");
        out.push_str(&format!("  partition {}: {records}{offsets}\n", p.partition));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_split_at_the_first_separator() {
        let parts = |line: &'static str, separator: &str| {
            let (key, value) = split(Bytes::from_static(line.as_bytes()), 0, separator.as_bytes());
            (
                key.map(|key| String::from_utf8(key.to_vec()).unwrap()),
                String::from_utf8(value.to_vec()).unwrap(),
            )
        };
        assert_eq!(parts("a:b:c", ":"), (Some("a".into()), "b:c".into()));
        assert_eq!(parts("a=>b", "=>"), (Some("a".into()), "b".into()));
        assert_eq!(parts(":b", ":"), (Some(String::new()), "b".into()), "an empty key is a key");
        assert_eq!(parts("abc", ":"), (None, "abc".into()));
        assert_eq!(parts("", "=>"), (None, String::new()));
    }
}
