//! `highwater consume`: prints records, up to the end there is now or for ever.

mod continuity;
mod format;
mod printer;
mod reading;
mod schemas;
mod selection;

use clap::Args;
use continuity::Continuity;
use format::Format;
use highwater_client::{Consumer, ConsumerOptions, MembershipOptions, Reset};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::note;
use highwater_command_support::registry::RegistryArgs;
use highwater_command_support::waiting::format_name_list;
use highwater_core::client::producer::Lane;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::replica::Isolation;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route};
use highwater_operations::groups::committed;
use highwater_operations::offsets::{self, Place};
use highwater_records::filter::Filter;
use highwater_records::start::{self, From, Until};
use printer::Printer;
use reading::{Reading, Span};
use selection::Selection;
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
  highwater consume orders --isolation-level read_committed --json >orders.jsonl
      dumps the topic; `highwater produce --from-json` loads it

If the output fails or its reader leaves, a group gets the records since its last commit again. To take exactly N records, use \
--count N instead of `| head`.

--format takes %t topic, %p partition, %o offset, %T timestamp in ms, %D date and time, %k key, %v or %s value, %h headers, \
%K length of the key, %S length of the value (-1: null), %R the same as 4 bytes, %% a percent sign, and \\n \\t \\r \\0 \\\\ \\xNN. \
`--format json` prints a record as JSON.

Keys and values that name a schema of the registry are printed as JSON, and --raw prints their bytes. --json has both. A pipe or a \
file gets bytes if the format has a length or ends without \\n, and if only a variable or a file names their registry; --decode \
gives it JSON then, too.")]
pub struct ConsumeArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Begin at earliest, latest, an offset, -N (N records before the end), or a time such as 2026-11-22T19:30:00Z,
    /// '1h ago' or @1763840000. A group takes only earliest or latest, for partitions without a committed offset
    /// [default: earliest; latest with --follow]
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    from: Option<From>,
    /// Stop in each partition before this offset, or before the first record of this time or later
    #[arg(long, value_name = "WHERE", conflicts_with = "follow")]
    until: Option<Until>,
    /// Begin N records before the end of each partition
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "group"])]
    tail: Option<u32>,
    /// Wait for more records at the end
    #[arg(short, long)]
    follow: bool,
    /// Exit after printing N records
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Read only these partitions
    #[arg(short, long, value_name = "N", value_delimiter = ',', conflicts_with = "group")]
    partition: Vec<i32>,
    /// Read as a member of this group
    #[arg(short, long)]
    group: Option<String>,
    /// With read_committed, skip aborted transactions and stop before open ones
    #[arg(long, value_name = "LEVEL", default_value = "read_uncommitted", value_parser = ["read_uncommitted", "read_committed"])]
    isolation_level: String,
    /// Skip records that a broker's disk has damaged or that are deleted during the reading, and name their offsets on standard error
    #[arg(long)]
    skip_lost: bool,
    /// Print each record in this format
    #[arg(long, value_name = "FORMAT", default_value = "%v\\n")]
    format: Format,
    /// Print and filter keys and values as they are stored, also those that name a schema
    #[arg(long, conflicts_with_all = ["decode", "schema_registry"])]
    raw: bool,
    /// Print keys and values that name a schema as JSON, wherever the output goes
    #[arg(long)]
    decode: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Prints records.
pub fn run(args: &ConsumeArgs, output: Output) -> Result<(), CliError> {
    if args.group.is_some() && !matches!(args.from, None | Some(From::Earliest | From::Latest)) {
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
    args.connect.run(|cluster| async move { consume(args, output, cluster).await })
}

async fn consume(args: &ConsumeArgs, output: Output, cluster: Client) -> Result<(), CliError> {
    let printer = Printer::new(&args.format, output)?;
    let selection = Selection::new(args, &cluster, printer.is_for_reading())?;
    let places = places(args, &cluster).await?;
    let continuity = Continuity::new(&cluster, &args.topics).await?;
    let log_ends = offsets::list(&cluster, &places, offsets::LATEST).await?;
    let ends = ends(args, &places, log_ends.clone(), &cluster).await?;
    let mut span =
        Span { begins: SortedMap::new(), ends: if args.follow { None } else { Some(by_lane(&ends)) } };
    let consumer = if let Some(group) = &args.group {
        tell_deleted(group, &places, &cluster).await;
        join(args, group, cluster)
    } else {
        // An offset is checked against the log, whereas --tail counts back from --until.
        let bounds = if matches!(args.begin(), From::Offset(_)) { &log_ends } else { &ends };
        let begins = start::begins(args.begin(), &places, bounds, &cluster, &|text| note(text)).await?;
        span.begins = by_lane(&begins);
        // Other partitions show all that comes, even if their log is truncated or their topic is created anew.
        let present = by_lane(&ends);
        span.begins.retain(|lane, begin| present.get(lane).is_some_and(|end| *begin > *end));
        assign(args, &begins, &ends, cluster)
    };
    let consumer = if args.is_committed_only() { consumer.read_committed() } else { consumer };
    Reading::new(args, consumer, span, continuity, selection, printer).run().await
}

impl ConsumeArgs {
    fn is_committed_only(&self) -> bool {
        self.isolation_level == "read_committed"
    }

    fn begin(&self) -> From {
        match (self.tail, self.from) {
            (Some(tail), _) => From::BeforeEnd(i64::from(tail)),
            (None, Some(from)) => from,
            (None, None) if self.follow => From::Latest,
            (None, None) => From::Earliest,
        }
    }
}

/// Lowers the ends of the logs to those of what is wanted and can be read now.
async fn ends(
    args: &ConsumeArgs,
    places: &[Place],
    mut ends: SortedMap<Place, i64>,
    cluster: &Client,
) -> Result<SortedMap<Place, i64>, CliError> {
    if let Some(until) = args.until {
        ends = start::ends(until, places, &ends, cluster).await?;
    }
    if args.is_committed_only() {
        let mut held =
            offsets::list_readable(cluster, places, offsets::LATEST, Isolation::ReadCommitted).await?;
        held.retain(|place, stable| ends.get(place).is_some_and(|end| *stable < *end));
        if let Some((place, at)) = held.iter().next() {
            note(format!("an open transaction holds {place} at offset {at}; `highwater txn list` shows it"));
        }
        ends.extend(held);
    }
    Ok(ends)
}

/// Names what was deleted before the group has read it. If that cannot be asked, reading says why.
async fn tell_deleted(group: &str, places: &[Place], cluster: &Client) {
    let Ok(committed) = committed::offsets_in_known_topics(cluster, group).await else { return };
    let Ok(starts) = offsets::list(cluster, places, offsets::EARLIEST).await else { return };
    let deleted = Vec::from_iter(starts.iter().filter_map(|(place, start)| {
        let first = committed.get(place).filter(|offset| *offset < start)?;
        Some(format!("offsets {first} to {} of {place}", start - 1))
    }));
    if !deleted.is_empty() {
        note(format!("deleted before group {group} read them: {}", format_name_list(&deleted)));
    }
}

/// The partitions that can be read, in order.
async fn places(args: &ConsumeArgs, cluster: &Client) -> Result<Vec<Place>, CliError> {
    let mut places = Vec::new();
    for name in &args.topics {
        let failed = |error| CliError::of_topic(name, &error);
        cluster.refresh(Some(&[name])).await.map_err(failed)?;
        let topic = cluster.topic(name).await.map_err(failed)?;
        for wanted in &args.partition {
            if !topic.partitions.contains_key(&PartitionIndex(*wanted)) {
                let last = topic.partitions.len() - 1;
                return Err(CliError::usage(format!("--partition {wanted}: topic {name} has 0 to {last}")));
            }
        }
        let is_wanted = |index: i32| args.partition.is_empty() || args.partition.contains(&index);
        let indexes = topic.partitions.keys().filter(|index| is_wanted(index.0));
        places.extend(indexes.map(|index| Place::new(name, index.0)));
    }
    Ok(places)
}

fn join(args: &ConsumeArgs, group: &str, cluster: Client) -> Consumer<Route> {
    let reset = if args.begin() == From::Latest { Reset::Latest } else { Reset::Earliest };
    // Committed is what was printed, not what was fetched.
    let options = options(args, reset);
    let membership =
        MembershipOptions { session_max: Duration::from_secs(10), ..MembershipOptions::of_group(group) };
    Consumer::subscribe(cluster, options, membership, args.topics.iter().cloned())
        .when_out_of_range(Reset::Earliest)
}

fn assign(
    args: &ConsumeArgs,
    begins: &SortedMap<Place, i64>,
    ends: &SortedMap<Place, i64>,
    cluster: Client,
) -> Consumer<Route> {
    // A broker refuses an offset that is still to come.
    let readable = |place: &Place, begin: i64| ends.get(place).map_or(begin, |end| begin.min(*end));
    let lanes = begins.iter().map(|(place, begin)| (lane(place), Some(Offset(readable(place, *begin)))));
    Consumer::assign(cluster, options(args, Reset::Earliest), lanes)
}

fn by_lane(offsets: &SortedMap<Place, i64>) -> SortedMap<Lane, Offset> {
    offsets.iter().map(|(place, offset)| (lane(place), Offset(*offset))).collect()
}

fn options(args: &ConsumeArgs, reset: Reset) -> ConsumerOptions {
    ConsumerOptions { reset, auto_commit: None, skips_lost: args.skip_lost, ..ConsumerOptions::default() }
}

fn lane(place: &Place) -> Lane {
    Lane { topic: place.topic.as_str().into(), partition: place.partition }
}
