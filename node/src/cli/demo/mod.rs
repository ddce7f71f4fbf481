//! `highwater demo`: a local cluster with live traffic, in which users can kill nodes and consume topics.

mod city;
mod ledger;
mod nodes;
mod orders;
mod pauses;
mod phone;
mod traffic;
mod web;

use city::City;
use clap::{Args, Subcommand};
use highwater_broker::runtime::os::raise_open_files_limit;
use highwater_command_support::Output;
use highwater_command_support::connect::{block_on, reach};
use highwater_command_support::hangup::Hangup;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::messages::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ledger::DeliveryStats;
use nodes::Nodes;
use orders::Orders;
use parking_lot::Mutex;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use traffic::{CONSUMERS, TOPIC, Traffic};
use web::Demo;

/// The offset of the demo's web port from the first node's client port.
const WEB_PORT_OFFSET: u16 = 604;
const PARTITIONS: i32 = 6;
/// How long to wait for the delivery of the last records.
const FINISH_MAX: Duration = Duration::from_secs(60);

/// What to show.
#[derive(Debug, Subcommand)]
pub(super) enum DemoCommand {
    /// Stream the positions of forty simulated riders to a live map, and see what happens when you kill nodes
    Riders(RidersArgs),
}

/// Flags of `highwater demo riders`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater demo riders
      prints the address of the demo's web UI, where you can watch the map, kill nodes and check for lost records
  highwater demo riders --kill-every 10 --for 300
      kills the nodes in turn for five minutes, then checks every record; exits with 1 if a record was lost

The cluster and its data are removed when the command exits. While the demo runs, any Kafka client can read the \
topics `riders` and `orders`. The demo includes one malformed order, which its simulated kitchen service rejects. To \
see that order in the dead-letter queue, run `highwater dlq show dlq.kitchen`.")]
pub(super) struct RidersArgs {
    /// The number of simulated riders
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u16).range(1..=1000))]
    riders: u16,
    /// The random seed used to generate the town on the map
    #[arg(long, default_value_t = 7)]
    seed: u64,
    /// The first node's client port [default: 9092, or another port if 9092 is in use]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=64_000))]
    port: Option<u16>,
    /// Kill the nodes in turn, with this many seconds between kills. A killed node stays down for half of that
    /// interval, and then restarts
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(2..))]
    kill_every: Option<u64>,
    /// Exit after this many seconds
    #[arg(long = "for", value_name = "SECONDS", value_parser = highwater_input::datetime::parse_seconds)]
    seconds: Option<u64>,
}

#[derive(Serialize)]
struct Ready {
    page: String,
    bootstrap: String,
    /// Where the first node serves records over HTTP.
    http: String,
}

/// Runs a demo until Ctrl-C, or for the requested duration.
pub(super) fn run(command: &DemoCommand, output: Output) -> Result<(), CliError> {
    let DemoCommand::Riders(args) = command;
    block_on(async {
        let listen_for =
            |kind| signal(kind).map_err(|error| CliError::new(format!("signals cannot be heard: {error}")));
        let (mut interrupt, mut terminate) =
            (listen_for(SignalKind::interrupt())?, listen_for(SignalKind::terminate())?);
        let mut hangup = Hangup::listen().map_err(CliError::new)?;
        // Every branch drops the nodes, which kills them.
        tokio::select! {
            biased;
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
            () = hangup.recv() => Ok(()),
            ended = riders(args, output) => ended,
        }
    })
}

async fn riders(args: &RidersArgs, output: Output) -> Result<(), CliError> {
    // Each rider has a connection.
    if let Err(error) = raise_open_files_limit() {
        note(format!("the limit of open files was not raised: {error}"));
    }
    let port = nodes::first_port(args.port)?;
    let (listener, address) = web::bind(port + WEB_PORT_OFFSET).await?;
    let nodes = Arc::new(Nodes::start(port, address.port()).await?);
    let bootstrap = nodes.layout.bootstrap();
    let client = reach(Default::default(), &bootstrap, "the demo's cluster").await?;
    create_topics(&client).await?;
    let traffic = Traffic::new(bootstrap.clone(), usize::from(args.riders));
    let city = Arc::new(City::new(args.seed));
    for name in CONSUMERS.into_iter().filter(|name| name.ends_with("-1") || name.starts_with("map")) {
        traffic.start(name).await?;
    }
    let orders = Orders::start(client, &bootstrap, nodes.layout.dir.join("mended")).await?;
    let demo = Arc::new(Demo { city, nodes, traffic, orders, leaders: Mutex::default() });
    let _end = ShutdownGuard(demo.clone());
    demo.traffic.ride(&demo.nodes, demo.city.clone(), args.seed);
    web::serve(demo.clone(), listener, address);
    let page = format!("http://{address}/");
    let http = demo.nodes.http(1).ok_or_else(|| CliError::new("node 1 has ended; start the demo again"))?;
    output.print_or_end(&Ready { page, bootstrap, http }, |ready| {
        format!("ready page={} bootstrap={} http={}\n", ready.page, ready.bootstrap, ready.http)
    })?;
    note("open that address in a browser; Ctrl-C ends the demo and leaves nothing");
    let killing = async {
        match args.kill_every {
            Some(seconds) => kill_in_turn(&demo.nodes, Duration::from_secs(seconds)).await,
            None => std::future::pending().await,
        }
    };
    let time = async {
        match args.seconds {
            Some(seconds) => sleep(Duration::from_secs(seconds)).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = time => {}
        failed = killing => failed?,
    }
    finish(&demo, output).await
}

/// Stops the child processes on every exit path. `Demo` itself is not dropped, because the web server references it.
struct ShutdownGuard(Arc<Demo>);

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        self.0.orders.end();
        self.0.nodes.end();
    }
}

async fn create_topics(client: &Client) -> Result<(), CliError> {
    let topic = |name: &str, num_partitions| CreatableTopic {
        name: name.to_owned(),
        num_partitions,
        // Use the nodes' default, which is three.
        replication_factor: -1,
        ..Default::default()
    };
    let dead_letter_config = CreatableTopicConfig {
        name: "errors.deadletterqueue.group.enable".to_owned(),
        value: Some("true".to_owned()),
    };
    let dead_letters =
        CreatableTopic { configs: vec![dead_letter_config], ..topic(orders::DEAD_LETTER_TOPIC, 1) };
    let topics = vec![topic(TOPIC, PARTITIONS), topic(orders::TOPIC, orders::PARTITIONS), dead_letters];
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, validate_only: false };
    let what = "the demo's topics were not created";
    let response = client.send_to_controller(&request).await.map_err(|error| CliError::call(what, &error))?;
    match response.topics.into_iter().find(|topic| topic.error_code.is_error()) {
        Some(refused) => Err(CliError::refused(what, refused.error_code, refused.error_message)),
        None => Ok(()),
    }
}

/// Kills the nodes in turn, and restarts each before it kills the next.
async fn kill_in_turn(nodes: &Nodes, every: Duration) -> Result<(), CliError> {
    loop {
        for id in nodes.layout.ids() {
            sleep(every / 2).await;
            nodes.kill(id)?;
            note(format!("node {id} is killed"));
            sleep(every / 2).await;
            nodes.run(id)?;
        }
    }
}

/// Restarts stopped nodes, waits for the remaining records, and prints the delivery statistics.
async fn finish(demo: &Demo, output: Output) -> Result<(), CliError> {
    for id in demo.nodes.layout.ids() {
        demo.nodes.run(id)?;
    }
    let stats = demo.traffic.finish(FINISH_MAX).await;
    output.print(&stats, |stats| {
        let DeliveryStats { acknowledged, delivered, lost, out_of_order, repeated } = stats;
        format!(
            "{acknowledged} records acknowledged, {delivered} delivered, {lost} lost, {out_of_order} out of order, \
             {repeated} read again\n"
        )
    })?;
    match stats.lost + stats.out_of_order {
        0 => Ok(()),
        _ => Err(CliError::new("records were lost or came out of order: that is a bug")),
    }
}
