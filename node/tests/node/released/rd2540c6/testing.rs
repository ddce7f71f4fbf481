//! Items of `highwater-test` that no earlier folder names.

use highwater_test::{
    Cluster, Effect, Error, Fault, FaultEffect, Options, Request, Runner, Service, Setup, Timeline, Trouble,
    World,
};
use std::collections::BTreeMap;
use std::path::Path;

fn cluster_start_from(setup: Setup) -> Result<Cluster, Error> {
    Cluster::start_from(setup)
}

fn cluster_schema_registry(it: &Cluster) -> &str {
    Cluster::schema_registry(it)
}

const _: &str = Runner::VARIABLE;

has_traits!(Service: std::fmt::Debug + Send + Sync);

fn service_bootstrap(it: &Service) -> &str {
    Service::bootstrap(it)
}

async fn service_doomed(it: &Service) {
    Service::doomed(it).await;
}

fn service_died(it: &Service) {
    Service::died(it);
}

has_traits!(Setup: Clone + std::fmt::Debug + Eq + serde::Serialize + serde::de::DeserializeOwned + Default + From<Options> + Send + Sync);

fn setup_shape(it: Setup) {
    let Setup { nodes, first_node_id, port, seed, timeout_ms, settings, topics, troubles, .. } = it;
    let _: i32 = nodes;
    let _: Option<i32> = first_node_id;
    let _: Option<u16> = port;
    let _: Option<u64> = seed;
    let _: Option<u64> = timeout_ms;
    let _: BTreeMap<String, String> = settings;
    let _: BTreeMap<String, i32> = topics;
    let _: Vec<Fault> = troubles;
}

fn setup_read(path: impl AsRef<Path>) -> Result<Setup, Error> {
    Setup::read(path)
}

fn setup_to_toml(it: &Setup) -> Result<String, Error> {
    Setup::to_toml(it)
}

fn setup_check(it: &Setup) -> Result<(), Error> {
    Setup::check(it)
}

const _: &str = Timeline::DIRECTORY;

has_traits!(Fault: Clone + std::fmt::Debug + Ord + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Display + From<Trouble> + Send + Sync);

fn fault_shape(it: Fault) {
    let Fault {
        test, request, effect, nth, times, client, group, topic, which, partition, ms, error, ..
    } = it;
    let _: Option<String> = test;
    let _: Request = request;
    let _: FaultEffect = effect;
    let _: u32 = nth;
    let _: u32 = times;
    let _: Option<String> = client;
    let _: Option<String> = group;
    let _: Option<String> = topic;
    let _: Option<u32> = which;
    let _: Option<i32> = partition;
    let _: Option<u32> = ms;
    let _: Option<String> = error;
}

const fn fault_new(request: Request, effect: FaultEffect) -> Fault {
    Fault::new(request, effect)
}

fn fault_to_trouble(it: &Fault) -> Option<Trouble> {
    Fault::to_trouble(it)
}

fn fault_kind(it: &Fault) -> &'static str {
    Fault::kind(it)
}

has_traits!(FaultEffect: Copy + std::fmt::Debug + Ord + serde::Serialize + serde::de::DeserializeOwned + From<Effect> + Send + Sync);

const _: [FaultEffect; 13] = [
    FaultEffect::Refuse,
    FaultEffect::LoseRequest,
    FaultEffect::LoseAnswer,
    FaultEffect::TimeOut,
    FaultEffect::Delay,
    FaultEffect::Duplicate,
    FaultEffect::KillNode,
    FaultEffect::Rebalance,
    FaultEffect::RefuseLate,
    FaultEffect::Hold,
    FaultEffect::MorePartitions,
    FaultEffect::KillService,
    FaultEffect::KillServiceAfter,
];

const fn fault_effect_name(it: FaultEffect) -> &'static str {
    FaultEffect::name(it)
}

fn world_fault(it: &World, fault: Fault) -> Result<(), Error> {
    World::fault(it, fault)
}

fn world_service(it: &World) -> Service {
    World::service(it)
}

fn world_begin_test(it: &World, test: &str) {
    World::begin_test(it, test);
}

fn world_end_test(it: &World, test: &str, has_failed: bool) -> Vec<Fault> {
    World::end_test(it, test, has_failed)
}

fn world_faults_met(it: &World) -> Vec<Fault> {
    World::faults_met(it)
}

fn world_faults_unmet(it: &World) -> Vec<Fault> {
    World::faults_unmet(it)
}
