//! `highwater consume`: prints records, up to the end there is now or for ever.

mod format;
pub mod open_transactions;
mod printer;
mod reading;
mod schemas;

use clap::Args;
use format::Format;
use highwater_client::{Lane, MembershipOptions, Reset, Topic};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::note;
use highwater_command_support::registry::{Decoding, RegistryArgs};
use highwater_command_support::waiting::format_name_list;
use highwater_core::ids::PartitionIndex;
use highwater_core::replica::Isolation;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_input::datetime::parse_positive_duration;
use highwater_input::position::{self, EndPosition, LogPosition};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::committed;
use highwater_operations::offsets::PartitionName;
use highwater_records::codec::CodecOptions;
use highwater_records::filter::{Filter, Selector, TimeRange};
use highwater_records::reader::{
    OffsetRanges, Order, PageQuery, ReaderOptions, RecordReader, RecordStream, ResolvedRange, offset_count,
    partitions_of,
};
use printer::Printer;
use reading::Reading;
use std::sync::Arc;
use std::time::Duration;

/// How long the command looks for earlier timestamps after the position of `--until`.
const LOOKAHEAD_TIMEOUT: Duration = Duration::from_secs(1);

/// Flags of `highwater consume`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater consume orders
      prints the value of every record, then exits
  highwater consume orders --tail 10 -f
      prints the last ten records of each partition, then waits for more
  highwater consume orders --from 2026-11-22T19:30:00Z --format '%T %p@%o %k=%v\\n'
  highwater consume orders --group billing --from earliest --count 100
      reads as a member of a group, and commits the offsets of what it printed
  highwater consume orders --from '1h ago' --json | jq .value
  highwater consume orders --from '2h ago' --until '1h ago' --where customer.city=Paris
  highwater consume orders --isolation-level read_committed --wait-for-transactions 2m --json >orders.jsonl
      dumps the topic; `highwater produce --from-json` loads it

With --group, records can be delivered twice: if the command cannot write its output, for example because a pipe has \
closed, the group later resumes from its last committed offsets. To consume exactly N records, use --count N instead \
of `| head`.

--format accepts these placeholders:
  %t      topic
  %p      partition
  %o      offset
  %T      timestamp in milliseconds
  %D      date and time
  %k      key
  %v, %s  value
  %h      headers
  %K      length of the key
  %S      length of the value, or -1 for null
  %R      length of the value, written as 4 bytes
  %%      a percent sign
It also accepts the escapes \\n \\t \\r \\0 \\\\ and \\xNN. `--format json` prints each record as JSON.

Keys and values that are encoded with a schema from the registry are decoded and printed as JSON. --raw prints the \
stored bytes instead. --json prints both the stored bytes and the decoded form.

When the output goes to a pipe or a file, decoding is restricted by default:
  - Records are decoded only if --format ends with \\n and has no length placeholder.
  - The command ignores a registry address that comes from an environment variable or a settings file.
To lift both restrictions, pass --decode, --json or --schema-registry.")]
pub struct ConsumeArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Where to start reading: `earliest`, `latest`, an offset, -N (N records before the end), or a time such as
    /// 2026-11-22T19:30:00Z, '1h ago' or @1763840000 [default: earliest, or latest with --follow]. With --group, the
    /// value must be `earliest` or `latest`, and applies only to partitions that have no committed offset
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, value_parser = position::parse_start)]
    from: Option<LogPosition>,
    /// Stop reading each partition before this offset or time. Given a time, the command stops before the first record
    /// whose timestamp is at or after that time
    #[arg(long, value_name = "WHERE", conflicts_with = "follow", allow_hyphen_values = true, value_parser = position::parse_end)]
    until: Option<EndPosition>,
    /// Check every record's timestamp, and print only the records between the --from and --until times. Timestamps can
    /// be out of order, so the command reads to the end of the log
    #[arg(long, conflicts_with_all = ["group", "tail"])]
    by_timestamp: bool,
    /// Start with the last N records of each partition
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "group"])]
    tail: Option<u32>,
    /// At the end of the log, wait for new records instead of exiting
    #[arg(short, long)]
    follow: bool,
    /// Exit after printing N records
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Read only these partitions
    #[arg(short, long, value_name = "N", value_delimiter = ',', conflicts_with = "group")]
    partition: Vec<i32>,
    /// Read as a member of this consumer group
    #[arg(short, long)]
    group: Option<String>,
    /// Whether to read records whose transaction has not committed. `read_committed` skips the records of aborted
    /// transactions, and stops before the first open transaction
    #[arg(long, value_name = "LEVEL", default_value = "read_uncommitted", value_parser = ["read_uncommitted", "read_committed"])]
    isolation_level: String,
    /// With `read_committed`, first wait this long at most for the transactions that are open now, so that the output
    /// includes the committed records after them. If one stays open, the command prints no records and exits with 1
    #[arg(long, value_name = "TIME", conflicts_with = "follow", value_parser = parse_positive_duration)]
    wait_for_transactions: Option<Duration>,
    /// Skip records that cannot be read because they are damaged on a broker's disk, or were deleted while the command
    /// was running. The command prints the skipped offsets on standard error
    #[arg(long)]
    skip_lost: bool,
    /// Print each record using this template, in which `%k` stands for the key and `%v` for the value.
    /// `highwater consume --help` lists all placeholders
    #[arg(long, value_name = "FORMAT", default_value = "%v\\n")]
    format: Format,
    /// Do not decode schema-encoded keys and values. The command prints the stored bytes, and filters such as
    /// --contains search those bytes
    #[arg(long, conflicts_with_all = ["decode", "schema_registry", "key_format", "value_format", "avro_json"])]
    raw: bool,
    /// Decode schema-encoded keys and values to JSON, even if the output goes to a pipe or a file. Without this flag,
    /// such output is not always decoded; `highwater consume --help` lists the exceptions
    #[arg(long)]
    decode: bool,
    #[command(flatten)]
    codec: CodecOptions,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Prints records.
pub fn run(args: &ConsumeArgs, output: Output) -> Result<(), CliError> {
    if args.group.is_some() && !matches!(args.from, None | Some(LogPosition::Earliest | LogPosition::Latest))
    {
        return Err(CliError::usage(
            "a group begins at its committed offsets: --from takes earliest or latest here\n  \
             `highwater group reset-offsets` moves a group to an offset or a time",
        ));
    }
    if args.group.is_some() && !args.filter.is_empty() {
        return Err(CliError::usage(
            "with a filter, the group would commit records that were not printed\n  \
             filter without --group; --from says where to begin",
        ));
    }
    if args.by_timestamp
        && (args.times() == TimeRange::default() || matches!(args.start(), LogPosition::BeforeEnd(_)))
    {
        return Err(CliError::usage(
            "--by-timestamp needs a time in --from or --until, and does not work with --from -N",
        ));
    }
    if args.wait_for_transactions.is_some() && args.reader_options().isolation != Isolation::ReadCommitted {
        return Err(CliError::usage("--wait-for-transactions needs --isolation-level read_committed"));
    }
    args.connect.run(|cluster| async move { consume(args, output, cluster).await })
}

async fn consume(args: &ConsumeArgs, output: Output, cluster: Client) -> Result<(), CliError> {
    let printer = Printer::new(&args.format, output)?;
    let decoding = schemas::decoding(args, &cluster, printer.is_for_reading())?;
    let selector = args.selector(decoding.as_ref(), &cluster)?;
    let topics = fetch_topics(args, &cluster).await?;
    let is_selected =
        |partition: &Lane| args.partition.is_empty() || args.partition.contains(&partition.partition.0);
    let partitions = Vec::from_iter(topics.iter().flat_map(|topic| partitions_of(topic)).filter(is_selected));
    let reader = RecordReader::new(cluster.clone(), &topics, args.reader_options());
    let start = if args.group.is_some() { LogPosition::Earliest } else { args.start() };
    let resolve = async || reader.resolve(&partitions, start, args.end()).await;
    let range = match args.wait_for_transactions {
        Some(timeout) => open_transactions::wait(resolve, timeout).await?,
        None => resolve().await.inspect(|range| open_transactions::warn(args, range))?,
    };
    range.notes.iter().for_each(note);
    let mut stream = args.stream(&reader, &range.offsets);
    if let Some(group) = &args.group {
        // If this lookup fails, the read reports the cause.
        let committed = committed::offsets_in_known_topics(&cluster, group).await.unwrap_or_default();
        warn_of_deleted_records(group, &range.offsets, &committed);
        if args.from.is_none() {
            added_partitions(partitions, &committed)
                .for_each(|partition| stream.consumer().add_partition(partition));
        }
    } else if matches!(args.end(), EndPosition::Time(_)) {
        warn_of_unordered_timestamps(&reader, &range, args.times()).await?;
    }
    Reading::new(args, reader, stream, selector, decoding, printer).run().await
}

impl ConsumeArgs {
    fn reader_options(&self) -> ReaderOptions {
        let is_committed_only = self.isolation_level == "read_committed";
        let isolation = if is_committed_only { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        ReaderOptions { isolation, skip_damaged: self.skip_lost, ..ReaderOptions::default() }
    }

    fn start(&self) -> LogPosition {
        match (self.tail, self.from) {
            (Some(tail), _) => LogPosition::BeforeEnd(i64::from(tail)),
            (None, Some(from)) => from,
            (None, None) if self.follow => LogPosition::Latest,
            (None, None) => LogPosition::Earliest,
        }
    }

    fn end(&self) -> EndPosition {
        match self.until.unwrap_or_default() {
            EndPosition::Time(_) if self.by_timestamp => EndPosition::Latest,
            end => end,
        }
    }

    fn times(&self) -> TimeRange {
        TimeRange::between(self.start(), self.until.unwrap_or_default())
    }

    /// Returns `None` if every record is printed. The filter decodes records even if the output has their bytes.
    fn selector(&self, decoding: Option<&Decoding>, cluster: &Client) -> Result<Option<Selector>, CliError> {
        if self.filter.is_empty() && !self.by_timestamp {
            return Ok(None);
        }
        let decoder = match decoding {
            Some(decoding) => Some(decoding.decoder.clone()),
            None if self.raw => None,
            None => Some(self.registry.decoding(&self.connect, cluster, self.codec)?.decoder),
        };
        let times = if self.by_timestamp { self.times() } else { TimeRange::default() };
        Ok(Some(Selector::new(self.filter.clone(), times, decoder)))
    }

    fn stream(&self, reader: &RecordReader, ranges: &OffsetRanges) -> RecordStream {
        let stream = match &self.group {
            Some(group) => {
                let reset = if self.start() == LogPosition::Latest { Reset::Latest } else { Reset::Earliest };
                let session_max = Duration::from_secs(10);
                reader.join(MembershipOptions { session_max, ..MembershipOptions::of_group(group) }, reset)
            }
            None => reader.follow(ranges),
        };
        if !self.follow {
            return stream.ending_at(ranges);
        }
        if self.partition.is_empty() { stream.with_new_partitions() } else { stream }
    }
}

/// Warns if records of the requested time may follow the position at which `--until` stops.
async fn warn_of_unordered_timestamps(
    reader: &RecordReader,
    range: &ResolvedRange,
    times: TimeRange,
) -> Result<(), CliError> {
    const ADVICE: &str = "--by-timestamp reads the whole log, and selects each record by its timestamp";
    let lookahead = range.lookahead();
    let query = PageQuery { order: Order::OldestFirst, limit: 1, timeout: LOOKAHEAD_TIMEOUT };
    let page = reader
        .auxiliary()
        .page(&lookahead, query, &mut Selector::new(Filter::default(), times, None))
        .await?;
    let checked = offset_count(&lookahead) - offset_count(&page.remaining);
    if !page.is_empty() {
        note(format!("records from before --until follow a later record, and are not printed\n  {ADVICE}"));
    } else if checked < offset_count(&range.beyond_end) {
        note(format!("only {checked} offsets after --until were checked for earlier timestamps\n  {ADVICE}"));
    }
    Ok(())
}

/// Returns the partitions without a committed offset in the topics that the group has read. They were probably added
/// since, so a start at their end would skip records.
fn added_partitions(
    partitions: Vec<Lane>,
    committed: &SortedMap<PartitionName, i64>,
) -> impl Iterator<Item = Lane> {
    let topics = SortedSet::from_iter(committed.keys().map(|name| name.topic.as_str()));
    partitions.into_iter().filter(move |partition| {
        topics.contains(&*partition.topic) && !committed.contains_key(&PartitionName::from(partition))
    })
}

/// Warns of records that were deleted before the group read them.
fn warn_of_deleted_records(group: &str, logs: &OffsetRanges, committed: &SortedMap<PartitionName, i64>) {
    let deleted = Vec::from_iter(logs.iter().filter_map(|(partition, log)| {
        let name = PartitionName::from(partition);
        let first = committed.get(&name).filter(|offset| **offset < log.start)?;
        Some(format!("offsets {first} to {} of {name}", log.start - 1))
    }));
    if !deleted.is_empty() {
        note(format!("deleted before group {group} read them: {}", format_name_list(&deleted)));
    }
}

/// Fetches the topics' metadata, and checks that each topic has the partitions of `--partition`.
async fn fetch_topics(args: &ConsumeArgs, cluster: &Client) -> Result<Vec<Arc<Topic>>, CliError> {
    let mut topics = Vec::new();
    for name in SortedSet::from_iter(&args.topics) {
        let failed = |error| CliError::of_topic(name, &error);
        cluster.refresh(Some(&[name])).await.map_err(failed)?;
        let topic = cluster.topic(name).await.map_err(failed)?;
        if let Some(missing) =
            args.partition.iter().find(|index| !topic.partitions.contains_key(&PartitionIndex(**index)))
        {
            let last = topic.partitions.len() - 1;
            return Err(CliError::usage(format!("--partition {missing}: topic {name} has 0 to {last}")));
        }
        topics.push(topic);
    }
    Ok(topics)
}
