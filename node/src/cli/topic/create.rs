//! `highwater topic create`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::alter::parse_setting;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_operations::CliError;
use highwater_operations::topics::create::{CreatedTopic, NewTopics, create};
use serde::Serialize;

/// Flags of `highwater topic create`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater topic create orders
  highwater topic create orders payments --partitions 12 --if-not-exists
  highwater topic create accounts --config cleanup.policy=compact --config segment.ms=600000")]
pub(in crate::cli) struct CreateArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// The number of partitions [default: the broker's num.partitions setting]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Keep each partition on N brokers [default: the broker's default.replication.factor setting]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Create the topic with this setting; may be repeated
    #[arg(short, long = "config", value_name = "NAME=VALUE", value_parser = parse_setting)]
    configs: Vec<(String, String)>,
    /// Succeed and change nothing if the topic exists
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Created {
    topics: Vec<CreatedTopic>,
    dry_run: bool,
}

/// Creates the topics, or none if one of them is invalid.
pub(super) fn run(args: &CreateArgs, output: Output) -> Result<(), CliError> {
    let new_topics = &NewTopics {
        topics: args.topics.clone(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        configs: args.configs.clone(),
        if_not_exists: args.if_not_exists,
        dry_run: args.dry_run.is_set(),
    };
    let (topics, failures) = args.connect.run(|cluster| async move { create(&cluster, new_topics).await })?;
    let created = Created { topics, dry_run: args.dry_run.is_set() };
    if !created.topics.is_empty() || failures.is_empty() {
        output.print(&created, |created| {
            created.topics.iter().map(|topic| topic.line(args.dry_run.is_set())).collect()
        })?;
    }
    CliError::combine(failures)
}
