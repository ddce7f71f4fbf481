//! The command line: for people first, `--json` for machines.

mod acl;
mod backup;
mod cluster;
mod completions;
mod config;
mod default_data_dir;
mod demo;
mod dev;
mod dlq;
mod early_flags;
mod first_users;
mod foreign_flags;
mod format;
mod group;
mod health;
mod hostname;
mod log;
mod mirror;
mod restore;
mod schema;
mod secure;
pub mod serve;
mod settings;
mod sim;
mod stop_wait;
mod test;
mod topic;
mod txn;
mod user;
mod work;

pub use highwater_command_support::Output;
pub use highwater_operations::CliError;

use clap::{CommandFactory, Parser, Subcommand};
use highwater_command_support::output;
use highwater_record_commands::{bench, consume, produce};
use std::process::ExitCode;

/// Highwater: a Kafka-compatible streaming broker in one binary.
#[derive(Debug, Parser)]
#[command(name = "highwater", version, about, long_about = None, propagate_version = true)]
#[command(after_help = "Examples:
  highwater serve
      runs a broker on 127.0.0.1:9092 with its data in ./highwater-data
  highwater test -- pytest
      runs your tests against a fresh broker
  highwater dev
      runs a cluster of three nodes on 127.0.0.1:9092 to 9094
  highwater topic create orders --partitions 3
  highwater produce orders --key-separator : --file orders.txt
  highwater consume orders --tail 10 --follow --format '%p@%o %k=%v\\n'
  highwater group describe billing --json
  highwater cluster nodes
  highwater log verify highwater-data

Commands connect to the address in --bootstrap, which you can put before or after the command's name. Without that \
flag they use $HIGHWATER_BOOTSTRAP, or 127.0.0.1:9092 if the variable is not set.
That default address may belong to node 1 of a `highwater dev` cluster in ./highwater-dev. In that case, commands also \
try the cluster's other nodes.
To connect with TLS or SASL, pass a Kafka client.properties file with --config, or set environment variables such as \
HIGHWATER_SECURITY_PROTOCOL.
Exit codes: 0 success, 1 failure, 2 wrong flags or settings.")]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Print the result as a JSON document. Commands that stream their output print one document per line
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a broker in the foreground
    Serve(serve::ServeArgs),
    /// Format a data directory for a new node
    Format(format::FormatArgs),
    /// Print a random id to use as a cluster id or as the id of a data directory
    RandomUuid,
    /// Run a cluster on this machine
    Dev(dev::DevArgs),
    /// Run your tests against a fresh cluster, and inject faults that you can replay later
    Test(test::TestArgs),
    /// Watch a cluster survive node failures without losing records
    #[command(subcommand)]
    Demo(demo::DemoCommand),
    /// Kill, stop, start or pause a node of a `highwater dev` cluster
    DevNode(dev::NodeArgs),
    /// Inspect a cluster, and manage its leaders, replicas and metadata quorum
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Create, list, describe, alter and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Send each line of a file or of standard input as a record
    Produce(produce::ProduceArgs),
    /// Read records from topics and print them
    Consume(consume::ConsumeArgs),
    /// List, describe, alter and delete groups, and reset their offsets
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions
    #[command(subcommand, aliases = ["transaction", "transactions"])]
    Txn(txn::TxnCommand),
    /// Run your own command for each record of a topic, with retries and a dead-letter queue
    Work(work::WorkArgs),
    /// Inspect the dead-letter queues of share groups, and retry the failed records
    #[command(subcommand)]
    Dlq(dlq::DlqCommand),
    /// Register, check, import and export the schemas of records
    #[command(subcommand, aliases = ["schemas", "registry"])]
    Schema(schema::SchemaCommand),
    /// Generate certificates and settings for a cluster with TLS, authentication and ACLs
    #[command(subcommand)]
    Secure(secure::SecureCommand),
    /// Add, list and remove users
    #[command(subcommand, alias = "users")]
    User(user::UserCommand),
    /// Manage the ACLs that control what users may do
    #[command(subcommand, alias = "acls")]
    Acl(acl::AclCommand),
    /// Copy another cluster's topics, preserving offsets, for migration or disaster recovery
    #[command(subcommand, alias = "mirrors")]
    Mirror(mirror::MirrorCommand),
    /// Show the backups in the object store, or take a backup now
    #[command(subcommand, alias = "backups")]
    Backup(backup::BackupCommand),
    /// Restore a cluster or a topic from an object store
    Restore(restore::RestoreArgs),
    /// Print or verify the partition logs in a data directory
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Measure a broker's throughput and latency, or compare two brokers
    Bench(bench::BenchArgs),
    /// Simulate a cluster whose disks, network and nodes fail
    Sim(sim::SimArgs),
    /// Check whether the node on this machine is ready
    Health(health::HealthArgs),
    /// Explain settings, or change them while the brokers are running
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
}

impl Cli {
    /// Parses this process's command line, or exits with a usage error.
    pub fn of_process() -> Self {
        let args: Vec<_> = std::env::args_os().collect();
        Self::try_parse_from(foreign_flags::translate(args.clone())).unwrap_or_else(|_| {
            let args = early_flags::move_after_subcommand(&Self::command(), args);
            Self::try_parse_from(foreign_flags::translate(args.clone()))
                .unwrap_or_else(|error| foreign_flags::explain(error, &args).exit())
        })
    }
}

/// Runs the command and returns its exit code: 0 for success, 1 for a reported failure, 2 for invalid usage or
/// settings.
pub fn run(cli: &Cli) -> ExitCode {
    let output = Output::new(cli.json);
    let outcome = match &cli.command {
        Command::Serve(args) => serve::run(args, output),
        Command::Format(args) => format::run(args, output),
        Command::RandomUuid => format::print_uuid(output),
        Command::Dev(args) => dev::run(args, output),
        Command::Demo(command) => demo::run(command, output),
        Command::DevNode(args) => dev::run_node(args, output),
        Command::Cluster(command) => cluster::run(command, output),
        Command::Topic(command) => topic::run(command, output),
        Command::Produce(args) => produce::run(args, output),
        Command::Consume(args) => consume::run(args, output),
        Command::Group(command) => group::run(command, output),
        Command::Txn(command) => txn::run(command, output),
        Command::Work(args) => work::run(args, output),
        Command::Dlq(command) => dlq::run(command, output),
        Command::Schema(command) => schema::run(command, output),
        Command::Secure(command) => secure::run(command, output),
        Command::User(command) => user::run(command, output),
        Command::Acl(command) => acl::run(command, output),
        Command::Mirror(command) => mirror::run(command, output),
        Command::Backup(command) => backup::run(command, output),
        Command::Restore(args) => restore::run(args, output),
        Command::Log(command) => log::run(command, output),
        Command::Bench(args) => bench::run(args, output),
        Command::Health(args) => health::run(args, output),
        Command::Config(command) => config::run(command, output),
        Command::Test(args) => match test::run(args, output) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Sim(args) => return sim::run(args, cli.json),
        Command::Completions(args) => completions::run(args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if !error.is_quiet() {
                output::note(error.to_string());
            }
            error.exit_code()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_definitions_are_consistent() {
        Cli::command().debug_assert();
    }
}
