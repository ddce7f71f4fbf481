//! Every type and signature of `highwater-test`.

use highwater_client::{Cluster as Client, TcpDial};
use highwater_test::timeline::{Finding, Lane, Step, Visit, Way};
use highwater_test::{Cluster, Effect, Error, Options, Request, Runner, Timeline, Trouble, World};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

has_traits!(Cluster: std::ops::Deref<Target = World>);
has_traits!(Cluster: std::fmt::Debug + Send + Sync);

fn cluster_start() -> Result<Cluster, Error> {
    Cluster::start()
}

fn cluster_start_with(options: Options) -> Result<Cluster, Error> {
    Cluster::start_with(options)
}

fn cluster_create_topic(it: &Cluster, name: &str, partitions: i32) -> Result<(), Error> {
    Cluster::create_topic(it, name, partitions)
}

fn cluster_create_topic_with(
    it: &Cluster,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<(), Error> {
    Cluster::create_topic_with(it, name, partitions, settings)
}

fn cluster_leader(it: &Cluster, topic: &str, partition: i32) -> Result<i32, Error> {
    Cluster::leader(it, topic, partition)
}

fn cluster_restart(it: &Cluster, node: i32) -> Result<(), Error> {
    Cluster::restart(it, node)
}

fn cluster_heal(it: &Cluster, node: i32) -> Result<(), Error> {
    Cluster::heal(it, node)
}

fn cluster_expire_member(it: &Cluster, group: &str, member: &str) -> Result<(), Error> {
    Cluster::expire_member(it, group, member)
}

fn cluster_advance(it: &Cluster, by: Duration) -> Result<(), Error> {
    Cluster::advance(it, by)
}

fn cluster_report_failure(it: &Cluster, test: &str) -> String {
    Cluster::report_failure(it, test)
}

has_traits!(Error: Clone + Eq + std::error::Error + Send + Sync);

has_traits!(Options: Clone + std::fmt::Debug + Eq + serde::Serialize + serde::de::DeserializeOwned + Default + Send + Sync);

fn options_shape(it: Options) {
    let Options { nodes, seed, settings, troubles } = it;
    let _: i32 = nodes;
    let _: Option<u64> = seed;
    let _: BTreeMap<String, String> = settings;
    let _: Vec<Trouble> = troubles;
}

fn options_read(path: impl AsRef<Path>) -> Result<Options, Error> {
    Options::read(path)
}

fn options_to_toml(it: &Options) -> Result<String, Error> {
    Options::to_toml(it)
}

fn options_check(it: &Options) -> Result<(), Error> {
    Options::check(it)
}

has_traits!(Runner: std::fmt::Debug + Send);

fn runner_start(options: &Options) -> Result<Runner, Error> {
    Runner::start(options)
}

const fn runner_address(it: &Runner) -> SocketAddr {
    Runner::address(it)
}

fn runner_finish(it: Runner) -> Vec<Timeline> {
    Runner::finish(it)
}

has_traits!(World: Clone + std::fmt::Debug + Send + Sync);

fn world_bootstrap(it: &World) -> String {
    World::bootstrap(it)
}

fn world_client(it: &World, client_id: &str) -> Client<TcpDial> {
    World::client(it, client_id)
}

async fn world_create_topic(it: &World, name: &str, partitions: i32) -> Result<(), Error> {
    World::create_topic(it, name, partitions).await
}

fn world_create_topic_with(
    it: &World,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> impl Future<Output = Result<(), Error>> + use<> {
    World::create_topic_with(it, name, partitions, settings)
}

async fn world_leader(it: &World, topic: &str, partition: i32) -> Result<i32, Error> {
    World::leader(it, topic, partition).await
}

fn world_kill(it: &World, node: i32) -> Result<(), Error> {
    World::kill(it, node)
}

async fn world_restart(it: &World, node: i32) -> Result<(), Error> {
    World::restart(it, node).await
}

fn world_cut(it: &World, node: i32) -> Result<(), Error> {
    World::cut(it, node)
}

async fn world_heal(it: &World, node: i32) -> Result<(), Error> {
    World::heal(it, node).await
}

fn world_fail_next(it: &World, request: Request, times: u32) {
    World::fail_next(it, request, times);
}

fn world_lose_answer(it: &World, request: Request) {
    World::lose_answer(it, request);
}

fn world_trouble(it: &World, trouble: Trouble) -> Result<(), Error> {
    World::trouble(it, trouble)
}

async fn world_expire_member(it: &World, group: &str, member: &str) -> Result<(), Error> {
    World::expire_member(it, group, member).await
}

async fn world_advance(it: &World, by: Duration) -> Result<(), Error> {
    World::advance(it, by).await
}

fn world_timeline(it: &World) -> Timeline {
    World::timeline(it)
}

has_traits!(Request: Copy + std::fmt::Debug + Ord + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn request_shape(it: Request) {
    match it {
        Request::Produce
        | Request::Fetch
        | Request::OffsetCommit
        | Request::OffsetFetch
        | Request::JoinGroup
        | Request::SyncGroup
        | Request::Heartbeat
        | Request::LeaveGroup
        | Request::InitProducerId
        | Request::TxnOffsetCommit
        | Request::EndTxn
        | Request::ShareFetch
        | Request::ShareAcknowledge => {}
    }
}

has_traits!(Effect: Copy + std::fmt::Debug + Ord + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn effect_shape(it: Effect) {
    match it {
        Effect::Refuse
        | Effect::LoseRequest
        | Effect::LoseAnswer
        | Effect::TimeOut
        | Effect::Delay
        | Effect::Duplicate
        | Effect::KillNode
        | Effect::Rebalance => {}
    }
}

has_traits!(Trouble: Clone + std::fmt::Debug + Ord + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Display + Send + Sync);

fn trouble_shape(it: Trouble) {
    let Trouble { request, effect, nth, times, client, group, topic, partition, ms, error } = it;
    let _: Request = request;
    let _: Effect = effect;
    let _: u32 = nth;
    let _: u32 = times;
    let _: Option<String> = client;
    let _: Option<String> = group;
    let _: Option<String> = topic;
    let _: Option<i32> = partition;
    let _: Option<u32> = ms;
    let _: Option<String> = error;
}

const fn trouble_new(request: Request, effect: Effect) -> Trouble {
    Trouble::new(request, effect)
}

has_traits!(Timeline: Clone + std::fmt::Debug + Default + Eq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn timeline_shape(it: Timeline) {
    let Timeline { failed_test, troubles, findings, steps, records, steps_left_out } = it;
    let _: Option<String> = failed_test;
    let _: Vec<Trouble> = troubles;
    let _: Vec<Finding> = findings;
    let _: Vec<Step> = steps;
    let _: Vec<Way> = records;
    let _: u64 = steps_left_out;
}

fn timeline_html(title: &str, timelines: &[Timeline]) -> String {
    Timeline::html(title, timelines)
}

fn timeline_save(it: &Timeline, path: impl AsRef<Path>) -> Result<(), Error> {
    Timeline::save(it, path)
}

has_traits!(Finding: Clone + std::fmt::Debug + Eq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn finding_shape(it: Finding) {
    let Finding { text, hint, steps } = it;
    let _: String = text;
    let _: String = hint;
    let _: Vec<usize> = steps;
}

has_traits!(Lane: Clone + std::fmt::Debug + Ord + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Display + Send + Sync);

fn lane_shape(it: Lane) {
    match it {
        Lane::Client(a) => drop::<String>(a),
        Lane::Group(a) => drop::<String>(a),
        Lane::Node(a) => drop::<i32>(a),
        Lane::Test => {}
    }
}

has_traits!(Step: Clone + std::fmt::Debug + Eq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn step_shape(it: Step) {
    let Step { number, ms, lane, request, node, text, mishap, times } = it;
    let _: usize = number;
    let _: u64 = ms;
    let _: Lane = lane;
    let _: Option<Request> = request;
    let _: Option<i32> = node;
    let _: String = text;
    let _: Option<String> = mishap;
    let _: u64 = times;
}

has_traits!(Way: Clone + std::fmt::Debug + Eq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn way_shape(it: Way) {
    let Way { name, key, value, written, is_uncommitted, delivered, committed } = it;
    let _: String = name;
    let _: Option<String> = key;
    let _: Option<String> = value;
    let _: Visit = written;
    let _: bool = is_uncommitted;
    let _: Vec<Visit> = delivered;
    let _: Vec<Visit> = committed;
}

has_traits!(Visit: Clone + std::fmt::Debug + Eq + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn visit_shape(it: Visit) {
    let Visit { step, client, group } = it;
    let _: usize = step;
    let _: String = client;
    let _: Option<String> = group;
}
