//! The simulated clients and operators of a full-node run. The functions of this module create the topics,
//! spawn the clients, and collect their tasks in a [`RunningWorkload`].

mod acknowledgements;
pub mod acl_clients;
pub mod admin;
pub(crate) mod audited_requests;
pub mod consumer;
mod dead_letters;
pub mod deadlines;
pub mod disaster_client;
pub mod failing_clients;
pub mod group;
pub mod group_member_clients;
pub mod group_reader;
pub mod last_member;
pub mod mixed_topic;
pub mod offset_retention;
pub mod partition_growth;
pub(crate) mod patient;
pub mod producer;
pub mod reading;
mod request_variants;
pub mod reshape;
pub(crate) mod schemas;
pub mod scripted;
pub mod share_group;
pub(crate) mod stale_requests;
mod stepwise_member;
pub(crate) mod tiers;
pub mod tools;
mod topic_operator;
pub mod transaction_clients;
pub mod writing;

use crate::shared::rng::Rng;
use crate::shared::scenario::ReconfigurationKind;
use crate::whole::client::{SimClient, SimWorld, TopicInfo};
use crate::whole::client_host::ClientHost;
use admin::AdminOperator;
use consumer::Consumer;
use group::{ClassicGroupMember, RegisterClient};
use group_reader::GroupReader;
use producer::Producer;
use reshape::ReconfigurationOperator;
use share_group::ShareGroupMember;
use std::sync::Arc;

/// The name of the compacted topic that clients write to.
pub const COMPACTED_TOPIC: &str = "places";

/// The id of the consumer group whose members read records and commit their positions.
pub const READERS: &str = "group-readers";

/// The probability, in permille, that a run with a share group adds partitions to the group's topic.
const GROWTH_PERMILLE: u32 = 300;

/// The client tasks, topics and groups that a run has started.
#[derive(Debug, Default)]
pub struct RunningWorkload {
    /// The tasks of the running clients.
    pub tasks: Vec<madsim::task::JoinHandle<()>>,
    /// The topics that the clients write to.
    pub topics: Vec<TopicInfo>,
    /// The consumer groups that read the first topic, and that must become stable after the faults. Only
    /// `READERS` is listed, if that group was started.
    pub groups: Vec<String>,
}

/// Creates the basic topics, and starts the producers, consumers, group members and operator. Returns an empty
/// workload if the run stops before the topics exist.
pub async fn start(world: &Arc<SimWorld>, clients: &ClientHost, rng: &mut Rng) -> RunningWorkload {
    let client = |name: &str, rng: &mut Rng| SimClient::new(world, rng.fork(), name);
    let mut setup = client("setup", rng);
    let created = clients.spawn(async move {
        let orders = admin::create(&mut setup, "orders", 2, &[]).await?;
        admin::find_coordinator(&mut setup, "group-members").await;
        let limits = [("retention.bytes", "3000"), ("segment.bytes", "1024")];
        let retained = admin::create(&mut setup, "retained", 1, &limits).await?;
        Some((orders, retained))
    });
    let Ok(Some((orders, retained))) = created.await else { return RunningWorkload::default() };
    register_topics(world, &[(&orders, false), (&retained, true)]);
    let group = |name: &str| format!("group-{name}");
    let mut tasks = Vec::new();
    for (name, topic, is_idempotent) in
        [("i1", &orders, true), ("i2", &orders, true), ("i3", &retained, true), ("plain", &orders, false)]
    {
        let producer = Producer::new(client(name, rng), topic.clone(), is_idempotent);
        tasks.push(clients.spawn(producer.run()));
    }
    for (name, topic, has_session) in [("c1", &orders, true), ("c2", &orders, false), ("c3", &retained, true)]
    {
        let consumer = Consumer::new(client(name, rng), topic.clone(), has_session);
        tasks.push(clients.spawn(consumer.run()));
    }
    for name in ["m1", "m2"] {
        let member = ClassicGroupMember::new(client(name, rng), group("members"), orders.clone());
        tasks.push(clients.spawn(member.run()));
    }
    let register = RegisterClient::new(client("reg", rng), group("register"), orders.clone());
    tasks.push(clients.spawn(register.run()));
    tasks.push(clients.spawn(AdminOperator::new(client("op", rng), orders.clone()).run()));
    RunningWorkload { tasks, topics: vec![orders, retained], groups: Vec::new() }
}

/// Records each topic's name in the history, and whether size-based retention deletes its records.
fn register_topics(world: &SimWorld, topics: &[(&TopicInfo, bool)]) {
    let mut history = world.history();
    for (topic, has_retention) in topics {
        for partition in 0..topic.partitions {
            let partition_history = history.partition(topic.key(partition));
            partition_history.topic.clone_from(&topic.name);
            partition_history.has_retention = *has_retention;
        }
    }
}

/// Starts the clients that only multi-node runs have:
///
/// - Unless `has_scripted_groups`, a consumer group, and the clients that send uncommon variants of requests.
/// - If `reshape` is not empty, an operator that applies those reconfigurations to the cluster.
///
/// All random choices come from `rng`, which no other part of the run uses. Does nothing if the workload has no
/// topic.
pub fn start_cluster_clients(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    rng: &mut Rng,
    reshape: &[ReconfigurationKind],
    has_scripted_groups: bool,
    workload: &mut RunningWorkload,
) {
    let Some(orders) = workload.topics.first().cloned() else { return };
    let readers: &[&str] = if has_scripted_groups { &[] } else { &["r1", "r2"] };
    for name in readers {
        let reader =
            GroupReader::new(SimClient::new(world, rng.fork(), *name), READERS.to_owned(), orders.clone());
        workload.tasks.push(clients.spawn(reader.run()));
        workload.groups = vec![READERS.to_owned()];
    }
    if !has_scripted_groups {
        let reader = GroupReader::new(
            SimClient::new(world, rng.fork(), failing_clients::DYING_CLIENT_ID),
            READERS.to_owned(),
            orders,
        );
        workload.tasks.push(clients.spawn(failing_clients::run_until_death(
            world.clone(),
            rng.fork(),
            reader.run(),
        )));
        let [records, admin] = ["wide", "survey"].map(|name| SimClient::new(world, rng.fork(), name));
        workload.tasks.push(clients.spawn(request_variants::records::run(records, workload.topics.clone())));
        workload.tasks.push(clients.spawn(request_variants::admin::run(admin, workload.topics.clone())));
    }
    if !reshape.is_empty() {
        let client = SimClient::new(world, rng.fork(), "shape");
        let reshaper = ReconfigurationOperator::new(client, reshape, workload.topics.clone());
        workload.tasks.push(clients.spawn(reshaper.run()));
    }
}

/// Creates a compacted topic, which is read at the end of the run, and starts its producers. With
/// `with_retiring_producer`, an additional producer deletes its keys permanently.
pub async fn start_compaction_clients(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    rng: &mut Rng,
    with_retiring_producer: bool,
    workload: &mut RunningWorkload,
) {
    let mut setup = SimClient::new(world, rng.fork(), "setup");
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1024"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", *rng.pick(&["0", "1000", "60000"])),
    ];
    let created = clients.spawn(async move { admin::create(&mut setup, COMPACTED_TOPIC, 1, &configs).await });
    let Ok(Some(compacted_topic)) = created.await else { return };
    for name in ["k1", "k2"] {
        let producer = Producer::new(SimClient::new(world, rng.fork(), name), compacted_topic.clone(), true);
        workload.tasks.push(clients.spawn(producer.with_reused_keys(5).run()));
    }
    if with_retiring_producer {
        let producer = Producer::new(SimClient::new(world, rng.fork(), "k3"), compacted_topic.clone(), true);
        workload.tasks.push(clients.spawn(producer.with_retired_keys().run()));
    }
    workload.topics.push(compacted_topic);
}

/// Starts a share group that consumes the workload's first topic, and a client that sends uncommon variants of
/// share requests. Some runs also add partitions to the topic.
pub async fn start_share_group(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    rng: &mut Rng,
    workload: &mut RunningWorkload,
) {
    let Some(orders) = workload.topics.first().cloned() else { return };
    let mut setup = SimClient::new(world, rng.fork(), "setup");
    if clients.spawn(async move { share_group::configure_group(&mut setup).await }).await.is_err() {
        return;
    }
    for number in 1..=3 {
        let client = SimClient::new(world, rng.fork(), format!("s{number}"));
        workload.tasks.push(clients.spawn(ShareGroupMember::new(client, orders.clone(), number).run()));
    }
    let member = ShareGroupMember::new(
        SimClient::new(world, rng.fork(), failing_clients::DYING_CLIENT_ID),
        orders.clone(),
        4,
    );
    workload.tasks.push(clients.spawn(failing_clients::run_until_death(
        world.clone(),
        rng.fork(),
        member.run(),
    )));
    if rng.happens(GROWTH_PERMILLE) {
        let [operator, producer] = ["grow", "grown"].map(|name| SimClient::new(world, rng.fork(), name));
        workload
            .tasks
            .push(clients.spawn(partition_growth::add_partition_and_produce(operator, producer, orders)));
    }
    let variants_client = SimClient::new(world, rng.fork(), "wide-sharer");
    workload
        .tasks
        .push(clients.spawn(request_variants::sharing::run(variants_client, workload.topics.clone())));
}
