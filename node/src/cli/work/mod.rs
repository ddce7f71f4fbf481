//! `highwater work`: a command for each record of a topic, with retries and a dead-letter queue.

mod attempts;
mod command;
mod error_output;
mod obstacle;
mod pool;
mod retries;
mod session;
mod variables;

use super::group::set_group_settings;
use attempts::Attempts;
use clap::Args;
use command::Job;
use highwater_client::{AcknowledgeType, ClientError};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{count, note};
use highwater_operations::CliError;
use highwater_operations::client::{Client, named_topic};
use highwater_protocol::ErrorCode;
use pool::WorkerPool;
use serde::Serialize;
use session::Session;
use std::fmt;

/// Flags of `highwater work`.
#[derive(Debug, Args)]
#[command(
    after_help = "Your command receives the record's value on standard input. The rest of the record is in \
environment variables: HIGHWATER_TOPIC, HIGHWATER_PARTITION, HIGHWATER_OFFSET, HIGHWATER_TIMESTAMP (milliseconds), \
HIGHWATER_KEY and HIGHWATER_DELIVERY_COUNT. Each header has a variable of the form HIGHWATER_HEADER_NAME. For example, \
the header trace-id is in HIGHWATER_HEADER_TRACE_ID. The name is converted to upper case, and anything other than an \
ASCII letter or digit becomes an underscore.

An environment variable cannot hold a zero byte, so read binary keys and headers from HIGHWATER_KEY_BASE64 and \
HIGHWATER_HEADER_NAME_BASE64. A variable is also limited to 128 KiB. If a key or header is too long, the whole \
record is written to a JSON file, and HIGHWATER_RECORD_FILE holds the path of that file.

Your command's exit code determines what happens to the record:
  0         it is acknowledged
  75        it is retried later
  126, 127  a program is missing or not executable; see below
  other     it is retried later, or rejected if you passed --reject

Some failures are not caused by the record, and do not count against it:
  - The command cannot start, or a program is missing.
  - The disk is full.
  - The command is killed by another process, or because memory has run out.
In these cases, `highwater work` retries the command for up to a minute. If no record is processed successfully in \
that time, `highwater work` releases its records to the group and exits with an error.

Before `highwater work` exits on Ctrl-C or a service shutdown, it lets the running commands finish. A second Ctrl-C \
terminates those commands, and their records are redelivered.

A record that reaches the delivery limit is treated as rejected. Rejected records go to the group's dead-letter queue. \
See `highwater dlq --help`.

Examples:
  highwater work orders --group billing -- ./bill.sh
  highwater work mails --group senders --workers 8 -- curl --fail --data-binary @- http://localhost:8025/
  highwater work orders --group billing --idle 10 -- ./bill.sh
      exits after ten seconds without a record"
)]
pub(super) struct WorkArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Consume as a member of this share group (Kafka's group type for queues)
    #[arg(short, long, value_name = "GROUP")]
    group: String,
    /// Run your command for up to N records in parallel
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    workers: u32,
    /// If your command fails, reject the record instead of retrying it. Rejected records go to the group's dead-letter
    /// queue. Exit codes 75, 126 and 127 still cause a retry
    #[arg(long)]
    reject: bool,
    /// Set the group's share.auto.offset.reset to earliest. A new group without that setting starts at the first
    /// record anyway, except on Apache Kafka. Requires the alter-configs permission on the group
    #[arg(long)]
    from_beginning: bool,
    /// Exit when no record has arrived for this many seconds. The default delay before a retry does not count
    #[arg(long, value_name = "SECONDS", value_parser = highwater_input::datetime::parse_positive_seconds)]
    idle: Option<u64>,
    /// The command to run for each record, and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The number of records with each outcome.
#[derive(Debug, Default, Serialize)]
struct OutcomeCounts {
    accepted: u64,
    released: u64,
    rejected: u64,
}

impl OutcomeCounts {
    const fn count(&mut self, kind: AcknowledgeType) {
        let counter = match kind {
            AcknowledgeType::Accept => &mut self.accepted,
            AcknowledgeType::Release | AcknowledgeType::Renew => &mut self.released,
            AcknowledgeType::Reject => &mut self.rejected,
        };
        *counter += 1;
    }
}

impl fmt::Display for OutcomeCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let done = count(self.accepted, "record is", "records are");
        write!(f, "{done} done; {} came back, {} given up", self.released, self.rejected)
    }
}

/// Processes records until a signal arrives or `--idle` expires.
pub(super) fn run(args: &WorkArgs, output: Output) -> Result<(), CliError> {
    let job = Job::new(&args.command)?;
    args.connect.run(|cluster| async move {
        wait_for_topic(&cluster, &args.topic).await?;
        if args.from_beginning {
            // The setting has an effect only until the group has read something.
            set_group_settings(&cluster, &args.group, &[("share.auto.offset.reset", "earliest")]).await?;
        }
        let attempts = Attempts::of(&cluster, &args.group).await?;
        let pool = WorkerPool::new(job, args.workers as usize)?;
        let mut counts = OutcomeCounts::default();
        let outcome = Session::begin(args, cluster, pool, attempts, &mut counts)?.work().await;
        if output.is_json() {
            return outcome.and(output.print(&counts, |_| String::new()));
        }
        // Standard output belongs to the commands, so the summary goes to standard error.
        note(&counts);
        outcome
    })
}

/// A service may start before its topic is created.
async fn wait_for_topic(cluster: &Client, name: &str) -> Result<(), CliError> {
    let mut topic = named_topic(cluster, name).await;
    if matches!(topic, Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _))) {
        note(CliError::no_topic(name).with_nearest_topic(cluster).await.context("waiting"));
        topic = cluster.topic(name).await;
    }
    topic.map(drop).map_err(|error| CliError::of_topic(name, &error))
}
