//! `highwater consume`: prints records, up to the end there is now or for ever.

mod format;
mod schemas;

use clap::Args;
use format::Format;
use highwater_cli_common::Output;
use highwater_cli_common::connect::ConnectArgs;
use highwater_cli_common::hangup::Hangup;
use highwater_cli_common::output::note;
use highwater_cli_common::registry::{Decoding, RegistryArgs};
use highwater_cli_common::waiting::Rarely;
use highwater_client::{ClientError, ConsumedRecord, Consumer, ConsumerOptions, MembershipOptions, Reset};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::replica::Isolation;
use highwater_core::sorted::SortedMap;
use highwater_host::os;
use highwater_registry_client::{DecodedRecord, Decoder};
use highwater_report::CliError;
use highwater_report::client::{Client, Route};
use highwater_report::offsets::{self, Place};
use highwater_report::start::{self, From};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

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
    /// '1h ago' or @1763840000. A group begins there only if it has committed no offset [default: earliest; latest with
    /// --follow]
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    from: Option<From>,
    /// Begin N records before the end of each partition
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "group"])]
    tail: Option<u32>,
    /// Wait for more records at the end
    #[arg(short, long)]
    follow: bool,
    /// Exit after N records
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
    /// Skip records that a broker's disk has damaged, and name their offsets on standard error
    #[arg(long)]
    skip_lost: bool,
    /// Print each record in this format
    #[arg(long, value_name = "FORMAT", default_value = "%v\\n")]
    format: Format,
    /// Print keys and values as they are stored, also those that name a schema
    #[arg(long, conflicts_with_all = ["decode", "schema_registry"])]
    raw: bool,
    /// Print keys and values that name a schema as JSON, wherever the output goes
    #[arg(long)]
    decode: bool,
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
    args.connect.run(|cluster| async move { consume(args, output, cluster).await })
}

async fn consume(args: &ConsumeArgs, output: Output, cluster: Client) -> Result<(), CliError> {
    let is_terminal = io::stdout().is_terminal();
    let decoding =
        schemas::decoding(args, &cluster, is_terminal || output.is_json() || args.format.is_json())?;
    let places = places(args, &cluster).await?;
    let is_committed_only = args.isolation_level == "read_committed";
    let mut ends = offsets::list(&cluster, &places, offsets::LATEST).await?;
    if is_committed_only {
        let stable =
            offsets::list_readable(&cluster, &places, offsets::LATEST, Isolation::ReadCommitted).await?;
        if let Some((place, at)) =
            stable.iter().find(|(place, at)| ends.get(*place).is_some_and(|end| *at < end))
        {
            note(format!("an open transaction holds {place} at offset {at}; `highwater txn list` shows it"));
        }
        ends = stable;
    }
    let consumer = match &args.group {
        Some(group) => join(args, group, cluster),
        None => assign(args, &places, &ends, cluster).await?,
    };
    let ends = ends.into_iter().map(|(place, end)| (lane(&place), Offset(end)));
    let mut reading = Reading {
        consumer: if is_committed_only { consumer.read_committed() } else { consumer },
        ends: if args.follow { None } else { Some(ends.collect()) },
        left: args.count.unwrap_or(u64::MAX),
        printer: Printer {
            format: &args.format,
            is_json: output.is_json(),
            is_terminal,
            out: BufWriter::new(io::stdout()),
        },
        decoding,
        interrupted: interrupted(),
    };
    let read = reading.run(args.group.is_some()).await;
    if args.group.is_some() {
        // What was printed is committed even if printing failed later on.
        let closed = match reading.consumer.commit().await {
            Ok(()) => reading.consumer.close().await,
            Err(error) => Err(error),
        };
        read?;
        return closed.map_err(|error| CliError::call("the group was not left in order", &error));
    }
    read
}

/// The partitions that can be read, in order.
async fn places(args: &ConsumeArgs, cluster: &Client) -> Result<Vec<Place>, CliError> {
    let mut places = Vec::new();
    for name in &args.topics {
        let failed = |error| CliError::call(format!("topic {name}"), &error);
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
    let reset = match args.from {
        Some(From::Latest) => Reset::Latest,
        Some(_) => Reset::Earliest,
        None if args.follow => Reset::Latest,
        None => Reset::Earliest,
    };
    // Committed is what was printed, not what was fetched.
    let options = options(args, reset);
    let membership =
        MembershipOptions { session_max: Duration::from_secs(10), ..MembershipOptions::of_group(group) };
    Consumer::subscribe(cluster, options, membership, args.topics.iter().cloned())
}

async fn assign(
    args: &ConsumeArgs,
    places: &[Place],
    ends: &SortedMap<Place, i64>,
    cluster: Client,
) -> Result<Consumer<Route>, CliError> {
    let from = match (args.tail, args.from) {
        (Some(tail), _) => From::BeforeEnd(i64::from(tail)),
        (None, Some(from)) => from,
        (None, None) => {
            if args.follow {
                From::Latest
            } else {
                From::Earliest
            }
        }
    };
    let begins = start::begins(from, places, ends, &cluster, &|text| note(text)).await?;
    let lanes: Vec<_> = begins.iter().map(|(place, offset)| (lane(place), Some(Offset(*offset)))).collect();
    Ok(Consumer::assign(cluster, options(args, Reset::Earliest), lanes))
}

fn options(args: &ConsumeArgs, reset: Reset) -> ConsumerOptions {
    ConsumerOptions { reset, auto_commit: None, skips_lost: args.skip_lost, ..ConsumerOptions::default() }
}

fn lane(place: &Place) -> Lane {
    Lane { topic: place.topic.as_str().into(), partition: place.partition }
}

struct Reading<'a> {
    consumer: Consumer<Route>,
    /// Where to stop in each partition; `None` with `--follow`.
    ends: Option<SortedMap<Lane, Offset>>,
    left: u64,
    printer: Printer<'a>,
    decoding: Option<Decoding>,
    interrupted: Arc<AtomicBool>,
}

impl Reading<'_> {
    const COMMIT_EVERY: Duration = Duration::from_secs(1);
    /// How long a member without any partition waits for one before it gives up.
    const IDLE_MAX: Duration = Duration::from_secs(10);

    async fn run(&mut self, in_group: bool) -> Result<(), CliError> {
        let mut committed_at = Instant::now();
        let mut assigned_at = Instant::now();
        let mut rarely = Rarely::new();
        while self.left > 0 && !self.interrupted.load(Relaxed) {
            if self.is_at_end(in_group) {
                break;
            }
            if os::has_lost_reader(io::stdout().as_fd()) {
                // As `tail -f` does: the next record, which would fail to be printed, may never come.
                return Err(io::Error::from(io::ErrorKind::BrokenPipe).into());
            }
            let records = self.consumer.poll().await;
            let records = records.map_err(|error| match &error {
                ClientError::Lost(lost) => {
                    CliError::new(format!("{lost}\n  --skip-lost continues at offset {}", lost.next))
                }
                error => CliError::call("records cannot be read", error),
            })?;
            self.print(records).await?;
            self.consumer.take_lost().iter().for_each(note);
            self.tell_unreadable(&mut rarely);
            if self.consumer.positions().next().is_some() {
                assigned_at = Instant::now();
            } else if self.ends.is_some() && assigned_at.elapsed() > Self::IDLE_MAX {
                note("the group's other members have all partitions");
                break;
            }
            if in_group && committed_at.elapsed() > Self::COMMIT_EVERY {
                committed_at = Instant::now();
                // A rebalance may be under way; the next commit, or the one at the end, will do.
                if let Err(error) = self.consumer.commit().await {
                    note(format!("offsets were not committed: {error}"));
                }
            }
        }
        self.printer.flush()
    }

    fn tell_unreadable(&self, rarely: &mut Rarely) {
        let Some((Lane { topic, partition }, time)) = self.consumer.unreadable() else {
            *rarely = Rarely::new();
            return;
        };
        if rarely.is_due(time) {
            note(format!(
                "waiting for partition {partition} of topic {topic}: its broker cannot read the records from its object store \
                 or its disk (KAFKA_STORAGE_ERROR). The broker's log says why"
            ));
        }
    }

    /// Whether every partition has been read to the end it had when the command began.
    fn is_at_end(&self, in_group: bool) -> bool {
        let Some(ends) = &self.ends else { return false };
        let mut positions = self.consumer.positions().peekable();
        if positions.peek().is_none() {
            return !in_group;
        }
        positions.all(|(lane, position)| position >= Some(ends.get(lane).copied().unwrap_or(Offset::ZERO)))
    }

    async fn print(&mut self, records: Vec<ConsumedRecord>) -> Result<(), CliError> {
        let mut unread: SortedMap<Lane, Offset> = SortedMap::new();
        for record in records {
            let is_behind = |ends: &SortedMap<Lane, Offset>| {
                ends.get(&record.lane).is_some_and(|end| record.offset >= *end)
            };
            if self.left == 0 || self.ends.as_ref().is_some_and(is_behind) {
                unread.entry(record.lane).or_insert(record.offset);
                continue;
            }
            let decoded = match &mut self.decoding {
                Some(decoding) if Decoder::is_needed_for(&record) => {
                    decoding.decode(&record, &record.lane.topic).await
                }
                _ => DecodedRecord::default(),
            };
            self.printer.print(&record, &decoded)?;
            self.left -= 1;
        }
        // The group's next reader begins with them.
        for (lane, offset) in unread {
            self.consumer.seek(&lane, offset);
        }
        self.printer.flush()
    }
}

struct Printer<'a> {
    format: &'a Format,
    is_json: bool,
    is_terminal: bool,
    out: BufWriter<io::Stdout>,
}

impl Printer<'_> {
    fn print(&mut self, record: &ConsumedRecord, decoded: &DecodedRecord) -> Result<(), CliError> {
        if self.is_json {
            format::write_json(&mut self.out, record, decoded)?;
            Ok(self.out.write_all(b"\n")?)
        } else {
            Ok(self.format.write(&mut self.out, record, decoded, self.is_terminal)?)
        }
    }

    fn flush(&mut self) -> Result<(), CliError> {
        Ok(self.out.flush()?)
    }
}

/// Becomes true at Ctrl-C, SIGTERM or the end of the terminal. A second one ends the process at once.
fn interrupted() -> Arc<AtomicBool> {
    use tokio::signal::unix::{SignalKind, signal};
    let flag = Arc::new(AtomicBool::new(false));
    let raised = flag.clone();
    tokio::spawn(async move {
        // Without a handler the signal ends the process as ever.
        let (Ok(mut terminate), Ok(mut hangup)) = (signal(SignalKind::terminate()), Hangup::hear()) else {
            return;
        };
        loop {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                () = hangup.recv() => {}
                interrupt = tokio::signal::ctrl_c() => if interrupt.is_err() { return },
            }
            if raised.swap(true, Relaxed) {
                std::process::exit(130);
            }
        }
    });
    flag
}
