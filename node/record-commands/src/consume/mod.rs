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
use highwater_input::datetime::parse_duration;
use highwater_input::position::{self, EndPosition, LogPosition};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::committed;
use highwater_operations::offsets::PartitionName;
use highwater_records::codec::CodecOptions;
use highwater_records::filter::{Filter, Selector, TimeRange};
use highwater_records::reader::{OffsetRanges, ReaderOptions, RecordReader, RecordStream, partitions_of};
use printer::Printer;
use reading::Reading;
use std::sync::Arc;
use std::time::Duration;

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
  highwater consume orders --json >orders.jsonl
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
    /// Stop reading each partition before this offset or time. A time implies --by-timestamp, except with --group,
    /// --tail or --from -N, which stop before the first record whose timestamp is at or after that time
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
    /// transactions, and waits for open ones
    #[arg(long, value_name = "LEVEL", default_value = "read_committed", value_parser = ["read_uncommitted", "read_committed"])]
    isolation_level: String,
    /// With `read_committed`, first wait this long at most for the transactions that are open now. If one stays open,
    /// the command prints no records and exits with 1. With 0, it prints only the records before an open transaction
    #[arg(long, value_name = "TIME", default_value = "10s", conflicts_with = "follow", value_parser = parse_duration)]
    wait_for_transactions: Duration,
    /// Accept an output that lacks records: those that are damaged on a broker's disk, were deleted before they were
    /// read, or cannot be decoded for a filter. The command reports them on standard error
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
    let range = if args.follow || args.wait_for_transactions.is_zero() {
        resolve().await.inspect(open_transactions::report)?
    } else {
        open_transactions::wait(resolve, args.wait_for_transactions).await?
    };
    range.notes.iter().for_each(note);
    let committed = match &args.group {
        // If this lookup fails, the read reports the cause.
        Some(group) => committed::offsets_in_known_topics(&cluster, group).await.unwrap_or_default(),
        None => SortedMap::new(),
    };
    check_deleted_records(args, &range.offsets, &committed)?;
    let mut stream = args.stream(&reader, &range.offsets);
    if args.from.is_none() {
        added_partitions(partitions, &committed)
            .for_each(|partition| stream.consumer().add_partition(partition));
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

    /// Whether each record's own timestamp decides. Stopping at the position of a time would omit the earlier records
    /// that follow a later one. A group can only commit a position, and `-N` counts back from one.
    fn selects_by_timestamp(&self) -> bool {
        let needs_position = self.group.is_some() || matches!(self.start(), LogPosition::BeforeEnd(_));
        self.by_timestamp || (matches!(self.until, Some(EndPosition::Time(_))) && !needs_position)
    }

    fn end(&self) -> EndPosition {
        match self.until.unwrap_or_default() {
            EndPosition::Time(_) if self.selects_by_timestamp() => EndPosition::Latest,
            end => end,
        }
    }

    fn times(&self) -> TimeRange {
        TimeRange::between(self.start(), self.until.unwrap_or_default())
    }

    /// Returns `None` if every record is printed. The filter decodes records even if the output has their bytes.
    fn selector(&self, decoding: Option<&Decoding>, cluster: &Client) -> Result<Option<Selector>, CliError> {
        if self.filter.is_empty() && !self.selects_by_timestamp() {
            return Ok(None);
        }
        let decoder = match decoding {
            Some(decoding) => Some(decoding.decoder.clone()),
            None if self.raw => None,
            None => Some(self.registry.decoding(&self.connect, cluster, self.codec)?.decoder),
        };
        let times = if self.selects_by_timestamp() { self.times() } else { TimeRange::default() };
        Ok(Some(Selector::new(self.filter.clone(), times, decoder)))
    }

    /// Fails with the `omission`, unless the user accepts an incomplete output.
    fn report_omission(&self, omission: String) -> Result<(), CliError> {
        if !self.skip_lost {
            return Err(CliError::new(format!("{omission}\n  --skip-lost accepts an output without them")));
        }
        note(omission);
        Ok(())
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

/// Fails if the records at the group's offsets, or at the offset of `--from`, have been deleted. The check precedes
/// the first commit, so that a repeated command fails too.
fn check_deleted_records(
    args: &ConsumeArgs,
    ranges: &OffsetRanges,
    committed: &SortedMap<PartitionName, i64>,
) -> Result<(), CliError> {
    let deleted = Vec::from_iter(ranges.iter().filter_map(|(partition, range)| {
        let name = PartitionName::from(partition);
        let first =
            if let LogPosition::Offset(offset) = args.start() { offset } else { *committed.get(&name)? };
        (first < range.start).then(|| format!("offsets {first} to {} of {name}", range.start - 1))
    }));
    if deleted.is_empty() {
        return Ok(());
    }
    args.report_omission(format!("deleted before they were read: {}", format_name_list(&deleted)))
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
