//! `highwater bench`: generates load on one broker, or alternately on two.
//!
//! The benchmark measures the broker, so the load generator does as little as possible. It builds requests once, writes
//! them to the thread's own sockets, and checks only the error codes of responses.

mod floor;
mod load;
mod report;
mod rows;
mod target;
mod transactions;

use crate::interruption::{IgnoredSigint, Interruption, run_interruptible};
use crate::produce::CodecArg;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::{self, ConnectArgs};
use highwater_command_support::output::progress;
use highwater_operations::CliError;
use report::{Measured, Report};
use rows::Row;
use std::path::PathBuf;
use std::time::Duration;
use target::{Layout, Target};

/// Flags of `highwater bench`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater bench
      runs the default workloads against 127.0.0.1:9092, in a topic that is deleted afterwards
  highwater bench --row produce-1 --row produce-32 --seconds 10 --pid $(pgrep -x highwater)
      runs two workloads, and reports the CPU time that the broker used
  highwater bench --against 127.0.0.1:9093 --rounds 5
      alternates between the two brokers, and prints the ratio of the medians
  highwater bench --floor --pid $(pgrep -x highwater)
      also measures a minimal server as a baseline, and shows the broker's results relative to that baseline

Each workload is one row of the report. These workloads run by default:
  batches     sends large batches, with several requests in flight
  produce-1   sends one record per request, with 1 request in flight
  produce-32  sends one record per request, with 32 requests in flight
  fetch       reads back what `batches` wrote
  latency     measures the time from sending a record until a waiting fetch receives it
The `transactions` and `read-committed` workloads run only if you select them with --row.

The client and the brokers share this machine's CPUs. The results are therefore useful for comparing brokers, but do \
not show a broker's maximum performance.")]
pub struct BenchArgs {
    /// Run only these workloads (rows of the report); may be repeated
    #[arg(long = "row", value_enum)]
    rows: Vec<Row>,
    /// How long each workload runs in each round (see --rounds)
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// How many times each workload runs; the report shows the medians
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The size of each record's value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..1 << 20))]
    record_bytes: u32,
    /// The number of records per batch in the `batches` and `fetch` workloads, and per transaction in the
    /// `transactions` and `read-committed` workloads
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..100_000))]
    batch_records: u32,
    /// The number of partitions in the benchmark's topic. Workloads that send one record per request use only the first
    /// partition
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=100))]
    partitions: i32,
    /// The number of replicas of each partition
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: i16,
    /// In the `batches` and `fetch` workloads, open a separate connection to the leader of each partition. Without this
    /// flag, these workloads open a single connection to one broker, and use only that broker's partitions
    #[arg(long)]
    connection_per_partition: bool,
    /// Stop the `batches` and `fetch` workloads after this many MB or after --seconds, whichever comes first
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..1 << 30))]
    megabytes: Option<u64>,
    /// The compression codec for the `batches`, `fetch`, `transactions` and `read-committed` workloads
    #[arg(short = 'z', long, value_enum, default_value_t)]
    compression: CodecArg,
    /// Report the CPU time of the broker with this process id. For a cluster, list the process ids of all nodes,
    /// separated by commas
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    /// Another Kafka-compatible broker to compare with
    #[arg(long, value_name = "HOST:PORT")]
    against: Option<String>,
    /// The process id of the broker given in --against. For a cluster, list the process ids of all nodes
    #[arg(long, value_name = "PID", value_delimiter = ',', requires = "against")]
    against_pid: Vec<u32>,
    /// Also measure a minimal server, called the floor, as a baseline for the broker's results. This server receives
    /// the same bytes as the broker, appends them to files, and serves them from those files. It uses TLS if the broker
    /// does
    #[arg(long)]
    floor: bool,
    /// The directory in which the baseline server (see --floor) writes its files. Choose a directory on the broker's
    /// disk. No files are left behind
    #[arg(long, value_name = "DIR", default_value = ".")]
    floor_dir: PathBuf,
    /// Instead of running a benchmark, start the baseline server (see --floor) on this port of 127.0.0.1, so that
    /// another load generator can measure it
    #[arg(long, value_name = "PORT", conflicts_with_all = ["floor", "rows", "against", "pid"])]
    serve_floor: Option<u16>,
    /// With --serve-floor, make the baseline server use TLS, with the key and certificate from this PEM file
    #[arg(long, value_name = "FILE", requires = "serve_floor")]
    floor_key: Option<PathBuf>,
    /// For the floor that --floor starts: it must not outlive the command
    #[arg(long, hide = true, requires = "serve_floor")]
    until_input_ends: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The parameters that all rows share.
#[derive(Clone, Copy, Debug)]
struct Workload {
    duration: Duration,
    record_bytes: usize,
    batch_records: usize,
    partitions: i32,
    has_connection_per_partition: bool,
    /// The rows with large batches stop after this many bytes, unless `duration` expires first.
    bytes_max: u64,
    codec: highwater_core::batch::Codec,
}

/// Runs every row, `--rounds` times on each broker in turn.
pub fn run(args: &BenchArgs, output: Output) -> Result<(), CliError> {
    run_interruptible(|interruption| measure_and_report(args, output, interruption))
}

fn measure_and_report(args: &BenchArgs, output: Output, interruption: &Interruption) -> Result<(), CliError> {
    if let Some(port) = args.serve_floor {
        return floor::serve(port, &args.floor_dir, args.floor_key.as_deref(), args.until_input_ends);
    }
    let layout = Layout { partitions: args.partitions, replication_factor: args.replication_factor };
    let workload = Workload {
        duration: Duration::from_secs(args.seconds),
        record_bytes: args.record_bytes as usize,
        batch_records: args.batch_records as usize,
        partitions: args.partitions,
        has_connection_per_partition: args.connection_per_partition,
        bytes_max: args.megabytes.map_or(u64::MAX, |megabytes| megabytes * 1_000_000),
        codec: args.compression.codec(),
    };
    for &pid in args.pid.iter().chain(&args.against_pid) {
        report::cpu_ms(pid).map_err(|error| error.context(format!("--pid {pid}")))?;
    }
    let rows = if args.rows.is_empty() { Row::USUAL.to_vec() } else { args.rows.clone() };
    let dial = args.connect.dial()?;
    let bare =
        args.floor.then(|| floor::Process::start(&args.floor_dir, dial.protocol().has_tls)).transpose()?;
    connect::block_on(async {
        interruption.listen(IgnoredSigint::KeepIgnoring);
        let mut targets = vec![
            Target::prepare(
                &dial,
                (args.connect.bootstrap()?, "--bootstrap"),
                &args.pid,
                layout,
                interruption,
            )
            .await?,
        ];
        if let Some(address) = &args.against {
            match Target::prepare(&dial, (address, "--against"), &args.against_pid, layout, interruption)
                .await
            {
                Ok(target) => targets.push(target),
                Err(error) => {
                    clean_up(&targets).await?;
                    return Err(error);
                }
            }
        }
        let measured = async {
            let floor = match &bare {
                Some(bare) => Some(floor_beside(&targets[0], bare, workload).await?),
                None => None,
            };
            measure(args.rounds, &rows, &targets, floor.as_ref(), workload)
        }
        .await;
        let cleaned = clean_up(&targets).await;
        let report = match measured {
            Ok(report) => report,
            Err(error) => return CliError::combine(std::iter::once(error).chain(cleaned.err()).collect()),
        };
        output.print(&report, Report::human)?;
        cleaned
    })
}

/// In a cluster one connection carries the load of one broker's partitions, so the floor gets as many.
async fn floor_beside(
    broker: &Target,
    bare: &floor::Process,
    workload: Workload,
) -> Result<Target, CliError> {
    let loaded = if workload.has_connection_per_partition { broker.leaders.len() } else { broker.led.len() };
    let layout = Layout {
        partitions: i32::try_from(loaded).expect("they are some of --partitions"),
        replication_factor: 1,
    };
    Target::prepare(&bare.dial, (&bare.address, "--floor"), &[bare.pid()], layout, &broker.interruption).await
}

fn measure(
    rounds: u32,
    rows: &[Row],
    targets: &[Target],
    floor: Option<&Target>,
    workload: Workload,
) -> Result<Report, CliError> {
    let floor_of = |row: Row| floor.filter(|_| row.has_floor());
    let steps: usize = rows.iter().map(|row| targets.len() + usize::from(floor_of(*row).is_some())).sum();
    let bar = progress(Some(u64::from(rounds) * steps as u64), "{bar:30} {pos} of {len}, {elapsed}  {msg}");
    let sample = |row: Row, target: &Target, name: &str| {
        let what = format!("{} on {name}", row.name());
        bar.set_message(what.clone());
        // The load is written with blocking sockets.
        let sample = tokio::task::block_in_place(|| row.run(target, workload));
        if target.interruption.is_requested() {
            return Err(interrupted());
        }
        bar.inc(1);
        sample.map_err(|error| error.context(format!("row {what}")))
    };
    let empty_row = |&row| Measured { row, brokers: vec![Vec::new(); targets.len()], floor: Vec::new() };
    let mut measured: Vec<_> = rows.iter().map(empty_row).collect();
    for _ in 0..rounds {
        for of_row in &mut measured {
            for (target, samples) in targets.iter().zip(&mut of_row.brokers) {
                samples.push(sample(of_row.row, target, &target.address)?);
            }
            if let Some(floor) = floor_of(of_row.row) {
                of_row.floor.push(sample(of_row.row, floor, "the floor")?);
            }
        }
    }
    bar.finish_and_clear();
    let addresses = targets.iter().map(|target| target.address.clone()).collect();
    Ok(Report::new(rounds, addresses, &measured))
}

fn interrupted() -> CliError {
    CliError::new("interrupted before the benchmark was complete")
}

/// Deletes the topic of every target, even if an earlier deletion fails.
async fn clean_up(targets: &[Target]) -> Result<(), CliError> {
    let mut errors = Vec::new();
    for target in targets {
        errors.extend(target.delete_topic().await.err());
    }
    CliError::combine(errors)
}
