//! Runs one cluster simulation. The seed determines the cluster's size, its settings, the faults and the
//! workload.

use super::SimCluster;
use super::faults::{ClusterFaultKind, FaultInjector};
use super::final_checks::run_final_checks;
use super::operator_faults::OperatorFaultInjector;
use super::plan::{ClusterPlan, RunPart};
use super::store_faults::StoreFaultInjector;
use crate::shared::ageing;
use crate::shared::group_members;
use crate::shared::rng::Rng;
use crate::shared::scenario::ReconfigurationKind;
use crate::shared::schemas;
use crate::shared::small_scale::SMALL_STEPS;
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::client_host::ClientHost;
use crate::whole::machine::CrashKind;
use crate::whole::network::NetFaults;
use crate::whole::run::{self, RunResult, WorldSlot};
use crate::whole::store::RunStore;
use crate::whole::workload::tools::{self, AdminTool};
use crate::whole::workload::{self, acl_clients, deadlines, mixed_topic, scripted};
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use madsim::runtime::Handle;
use std::sync::Arc;
use std::time::Duration;

/// `RECONFIGURATION_SALT` and the following salts are XORed into the seed to give each optional feature its own
/// random generator. Adding a feature therefore does not change the other random choices of existing seeds.
const RECONFIGURATION_SALT: u64 = 0x5348_4150_4500_0000;
const ADDRESS_CHANGE_SALT: u64 = 0x524f_414d_0000_0000;
const SHARE_GROUP_SALT: u64 = 0x5348_4152_4500_0000;
const COMPACTION_SALT: u64 = 0x4b45_4550_0000_0000;
const ACL_SALT: u64 = 0x4143_4c53_0000_0000;
const CORRUPTION_SALT: u64 = 0x4441_4d41_4745_0000;
const TOOLS_SALT: u64 = 0x544f_4f4c_5300_0000;
const MIXED_TOPIC_SALT: u64 = 0x4d49_5849_4e47_0000;
const STRAGGLER_SALT: u64 = 0x5354_5241_4700_0000;
pub(super) const STORE_SALT: u64 = 0x5354_4f52_4500_0000;
const LOW_DISK_SALT: u64 = 0x4c4f_5744_4953_4b00;
const SMALL_STEPS_SALT: u64 = 0x5354_4550_5300_0000;
const EDGE_CASE_SALT: u64 = 0x4544_4745_0000_0000;

/// Short share group timeouts, so that unacknowledged records are redelivered soon and dead members are removed
/// soon.
const SHARE_CONFIG: [(&str, &str); 8] = [
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.session.timeout.ms", "3000"),
    ("group.share.session.timeout.ms", "3000"),
    ("group.share.max.session.timeout.ms", "3000"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "1000"),
    ("share.coordinator.state.topic.num.partitions", "2"),
];

pub(super) const TRANSACTION_CONFIG: [(&str, &str); 2] =
    [("transaction.state.log.num.partitions", "2"), ("transaction.state.log.segment.bytes", "4096")];

/// Runs a cluster simulation on a dedicated thread.
pub fn run(plan: &ClusterPlan) -> RunResult {
    let owned_plan = plan.clone();
    let repro_command = format!("{} cargo sim --test cluster", plan.repro_env_vars());
    RunResult {
        repro_command,
        ..run::run_on_new_thread(plan.seed, &plan.disabled_guards, move |world_slot| {
            simulate_cluster(owned_plan, world_slot)
        })
    }
}

async fn simulate_cluster(mut plan: ClusterPlan, world_slot: WorldSlot) {
    plan.has_share_group &= plan.is_enabled(RunPart::Shares);
    plan.has_compacted_topic &= plan.is_enabled(RunPart::Keeping);
    plan.has_address_changes &= plan.is_enabled(RunPart::Roaming);
    plan.has_log_damage &= plan.is_enabled(RunPart::Damage);
    plan.has_ageing_faults &= plan.is_enabled(RunPart::Ageing);
    plan.has_tools &= plan.is_enabled(RunPart::Tools);
    plan.has_stragglers &= plan.is_enabled(RunPart::Stragglers);
    plan.has_disasters &= plan.is_enabled(RunPart::Disasters);
    if !plan.is_enabled(RunPart::Reshape) {
        plan.reconfigurations = Some(Vec::new());
    }
    let mut rng = Rng::new(plan.seed);
    let random_durability = rng.happens(300);
    let uses_defaults = plan.has_default_settings && plan.durable.is_none() && plan.seed.is_multiple_of(2);
    let is_durable = plan.durable.unwrap_or(random_durability || uses_defaults);
    let random_nodes = *rng.pick(&[1, 3, 3, 3, 3, 3, 4, 5]);
    let nodes = plan.nodes.unwrap_or(random_nodes);
    let reset_permille = *rng.pick(&[0, 0, 2, 10]);
    let net = NetFaults::new(rng.fork(), reset_permille);
    let world = SimWorld::new(nodes, net, is_durable, plan.is_printing);
    *world_slot.lock() = Some(world.clone());
    let mut config = random_cluster_config(&mut rng, nodes, is_durable);
    if uses_defaults {
        config.retain(|name, _| !crate::shared::scenario::DEFAULT_SETTINGS.contains(&name.as_str()));
    }
    // Without replicas or durable acks, a power loss can discard acknowledged records, and with them half a
    // transaction.
    plan.has_transactions &= plan.is_enabled(RunPart::Transactions) && (nodes >= 3 || is_durable);
    plan.has_group_members &= plan.is_enabled(RunPart::Migration) && (nodes >= 3 || is_durable);
    plan.has_mixed_topic &= plan.is_enabled(RunPart::Mixing) && (nodes >= 3 || is_durable);
    plan.has_acls &= plan.is_enabled(RunPart::Acls);
    let mut schemas_rng = Rng::new(plan.seed ^ schemas::RNG_SALT);
    let mut schema_clients = Vec::new();
    if plan.has_schemas && plan.is_enabled(RunPart::Schemas) {
        schema_clients = schemas::RegistryActor::create_all(&mut schemas_rng, &mut world.history().schemas);
    }
    let parts = [
        (plan.has_transactions || plan.has_mixed_topic, &TRANSACTION_CONFIG[..]),
        (plan.has_share_group || plan.has_mixed_topic || plan.has_stragglers, &SHARE_CONFIG),
        (plan.has_acls, &acl_clients::CONFIG),
        (plan.has_acls && plan.has_tools, &tools::SECURITY_CONFIG),
        (plan.has_stragglers, &deadlines::CONFIG),
        (plan.has_group_members, &group_members::CONFIG),
        (!schema_clients.is_empty(), &workload::schemas::CONFIG),
        (!plan.operator_faults.late_requests.is_empty(), &super::late_requests::SCRIPTED_CONFIG),
    ];
    for (name, value) in parts.into_iter().filter(|(is_used, _)| *is_used).flat_map(|(_, settings)| settings)
    {
        config.insert((*name).to_owned(), (*value).to_owned());
    }
    if plan.has_acls && plan.has_tools {
        tools::logins::add_users(&mut config);
    }
    if plan.has_acls {
        let listener = ListenerSettings::from_static_config(&config, acl_clients::LISTENER.0);
        listener.check_sasl().expect("a real node would start with these settings");
    }
    if plan.has_ageing_faults {
        let check_ms = ageing::PRODUCER_CHECK_MS.to_string();
        config.insert("producer.id.expiration.check.interval.ms".to_owned(), check_ms);
    }
    if plan.has_small_steps && plan.is_enabled(RunPart::SmallSteps) {
        let mut rng = Rng::new(plan.seed ^ SMALL_STEPS_SALT);
        config.extend(SMALL_STEPS.map(|(name, values)| (name.to_owned(), (*rng.pick(values)).to_owned())));
    }
    let mut store_rng = Rng::new(plan.seed ^ STORE_SALT);
    if plan.uses_store() {
        world.add_store(RunStore::random(&mut store_rng, &mut config));
    }
    world.record_key_event(format_args!(
        "seed {}, {nodes} nodes, durable {is_durable}, resets {reset_permille}, {config:?}",
        plan.seed
    ));
    let mut cluster = SimCluster::new(&world, &mut rng, nodes, &config);
    if plan.has_tools {
        cluster.use_racks();
    }
    if plan.are_oracles_disabled {
        cluster.disable_oracles();
    }
    let mut operator_faults = OperatorFaultInjector::for_plan(&plan);
    operator_faults.prepare(&mut cluster);
    let mut address_change_rng = Rng::new(plan.seed ^ ADDRESS_CHANGE_SALT);
    if plan.has_address_changes {
        cluster.enable_address_changes(address_change_rng.fork());
    }
    let clients = ClientHost::create();
    for index in 0..nodes {
        cluster.start(index).await;
    }
    let upgrade_task = operator_faults.start_upgrade(&mut cluster, &clients).await;
    let setup_task = {
        let (world, clients, scripted) = (world.clone(), clients.clone(), plan.clients.clone());
        let mut rng = rng.fork();
        madsim::task::spawn(async move {
            match scripted {
                Some((partitions, scripted)) => {
                    scripted::start(&world, &clients, &mut rng, partitions, &scripted).await
                }
                None => workload::start(&world, &clients, &mut rng).await,
            }
        })
    };
    let mut workload = await_setup(&world, &mut cluster, setup_task).await;
    workload.tasks.extend(upgrade_task);
    let mut reconfiguration_rng = Rng::new(plan.seed ^ RECONFIGURATION_SALT);
    let reconfigurations = plan
        .reconfigurations
        .clone()
        .unwrap_or_else(|| random_reconfigurations(&mut reconfiguration_rng, nodes));
    world.record_key_event(format_args!("reshape {reconfigurations:?}"));
    if nodes > 1 {
        let is_scripted = plan.clients.is_some();
        workload::start_cluster_clients(
            &world,
            &clients,
            &mut reconfiguration_rng,
            &reconfigurations,
            is_scripted,
            &mut workload,
        );
    }
    if plan.has_address_changes {
        let client = SimClient::new(&world, address_change_rng.fork(), "idle");
        workload.tasks.push(clients.spawn(workload::admin::create_idle_topics(client)));
    }
    let mut share_group_rng = Rng::new(plan.seed ^ SHARE_GROUP_SALT);
    if plan.has_share_group {
        workload::start_share_group(&world, &clients, &mut share_group_rng, &mut workload).await;
    }
    if plan.has_compacted_topic {
        let mut rng = Rng::new(plan.seed ^ COMPACTION_SALT);
        workload::start_compaction_clients(&world, &clients, &mut rng, plan.has_ageing_faults, &mut workload)
            .await;
    }
    if plan.has_transactions {
        workload::transaction_clients::start(&world, &clients, &mut Rng::new(!plan.seed), &mut workload)
            .await;
    }
    if plan.has_group_members {
        workload::group_member_clients::start(
            &world,
            &clients,
            &mut Rng::new(plan.seed ^ group_members::RNG_SALT),
            &mut workload,
        );
    }
    if plan.has_acls {
        acl_clients::start(&world, &clients, &mut Rng::new(plan.seed ^ ACL_SALT), &mut workload);
    }
    workload::schemas::start(&world, &clients, &mut schemas_rng, schema_clients, &mut workload);
    start_extra_clients(&plan, &world, &clients, &mut workload).await;
    operator_faults.start_clients(&cluster, &clients, &mut workload);
    if plan.uses_store() {
        workload::tiers::start(&world, &clients, &mut store_rng, &mut workload).await;
    }
    let fault_duration_ms = plan.fault_duration_ms.unwrap_or_else(|| rng.within(2000, 15_000));
    let fault_duration_ms = fault_duration_ms.min(plan.fault_duration_ms_max.unwrap_or(u64::MAX));
    let mut injector = fault_injector_for(&plan, rng.fork(), &reconfigurations);
    if plan.has_ageing_faults && plan.faults.is_none() {
        injector.enable_ageing(ageing::generate_episodes(plan.seed, nodes, (200, fault_duration_ms)));
    }
    if plan.uses_store() {
        let mut store_outages = StoreFaultInjector::random(store_rng, fault_duration_ms);
        if plan.has_low_disks && plan.is_enabled(RunPart::LowDisks) {
            store_outages.schedule_low_disks(Rng::new(plan.seed ^ LOW_DISK_SALT), nodes, fault_duration_ms);
        }
        injector.enable_store_outages(store_outages);
    }
    if reconfigurations.contains(&ReconfigurationKind::Voters) {
        operator_faults.exclude_voter_losses();
    }
    injector.enable_operator_faults(operator_faults);
    injector.run(&mut cluster, fault_duration_ms).await;
    cluster.heal().await;
    cluster.await_health().await;
    run_final_checks(&plan, &mut cluster, &clients, rng, workload).await;
    // The live tasks of a dropped runtime leak, so kill them and give madsim time to clean up.
    Handle::current().kill(clients.id());
    cluster.await_idle().await;
    for index in 0..nodes {
        cluster.crash(index, CrashKind::Kill);
    }
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// Starts those of the following clients that the plan enables: the clients of the topic that several features
/// share, the administrative tool, the client for edge cases, and the clients that crash or stall.
async fn start_extra_clients(
    plan: &ClusterPlan,
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    workload: &mut workload::RunningWorkload,
) {
    if plan.has_mixed_topic {
        mixed_topic::start(world, clients, &mut Rng::new(plan.seed ^ MIXED_TOPIC_SALT), workload).await;
    }
    if plan.has_tools
        && let Some(topic) = workload.topics.first()
    {
        let tool =
            AdminTool::new(SimClient::new(world, Rng::new(plan.seed ^ TOOLS_SALT), "tool"), topic.clone());
        workload.tasks.push(clients.spawn(tool.run(plan.has_acls)));
    }
    if plan.has_edge_cases
        && plan.is_enabled(RunPart::EdgeCases)
        && let Some(topic) = workload.topics.first().cloned()
    {
        let mut rng = Rng::new(plan.seed ^ EDGE_CASE_SALT);
        let tool = AdminTool::new(SimClient::new(world, rng.fork(), "edge"), topic.clone());
        workload.tasks.push(clients.spawn(tool.run_edge_cases(plan.has_acls && plan.has_tools)));
        if plan.has_acls {
            acl_clients::start_edge_cases(world, clients, &mut rng, topic, workload);
        }
    }
    if plan.has_stragglers {
        deadlines::start(world, clients, &mut Rng::new(plan.seed ^ STRAGGLER_SALT), workload);
    }
}

/// Creates the injector for a plan's scripted or random faults.
fn fault_injector_for(
    plan: &ClusterPlan,
    rng: Rng,
    reconfigurations: &[ReconfigurationKind],
) -> FaultInjector {
    let mut injector = match &plan.faults {
        Some(faults) => FaultInjector::scripted(rng, faults, plan.should_time_power_loss),
        None => FaultInjector::new(rng, plan.profile),
    };
    injector.exclude_kinds(|kind| !plan.is_enabled(RunPart::Fault(kind)));
    if reconfigurations.contains(&ReconfigurationKind::Voters) {
        // The operator already removes voters, and a lost disk would remove another.
        injector.exclude_kinds(|kind| kind == ClusterFaultKind::EmptyDisk);
    }
    // The other half of the runs have no log corruption.
    let mut damage_rng = Rng::new(plan.seed ^ CORRUPTION_SALT);
    if plan.has_log_damage && damage_rng.happens(500) {
        injector.enable_log_corruption(damage_rng);
    }
    injector
}

/// Picks the kinds of change that an operator makes to replicas, leaders and voters. A third of the runs, and
/// all with fewer than three nodes, have none. A run never both removes voters (`Voters`) and re-adds voters
/// that lost their disk (`LostVoters`), because a removal together with a disk loss could cost the quorum its
/// majority.
fn random_reconfigurations(rng: &mut Rng, nodes: usize) -> Vec<ReconfigurationKind> {
    if nodes < 3 || rng.happens(330) {
        return Vec::new();
    }
    let voters = *rng.pick(&[ReconfigurationKind::Voters, ReconfigurationKind::LostVoters]);
    let kinds =
        [ReconfigurationKind::Replicas, ReconfigurationKind::Leaders, ReconfigurationKind::Unclean, voters];
    kinds.into_iter().filter(|_| rng.happens(600)).collect()
}

/// Polls the oracles until the workload's setup task finishes, and returns the workload. Reports L8 if the
/// setup takes more than a minute.
async fn await_setup(
    world: &Arc<SimWorld>,
    cluster: &mut SimCluster,
    setup_task: madsim::task::JoinHandle<workload::RunningWorkload>,
) -> workload::RunningWorkload {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !setup_task.is_finished() {
        cluster.run_for(10).await;
        if tokio::time::Instant::now() > deadline {
            world.history().report_violation(
                "L8",
                "no topic could be created within a minute of a healthy cluster's start",
            );
        }
        if world.is_stopping() {
            break;
        }
    }
    setup_task.await.unwrap_or_default()
}

/// Picks a random broker configuration as for a single-node run, which makes rare events frequent, and adds
/// replication settings that fit the node count. With `is_durable`, acks=all waits for a disk sync.
pub(super) fn random_cluster_config(rng: &mut Rng, nodes: usize, is_durable: bool) -> ConfigMap {
    let mut config = crate::whole::run::random_config(rng, is_durable);
    let mut set = |name: &str, values: &[&str]| {
        config.insert(name.to_owned(), (*rng.pick(values)).to_owned());
    };
    set("min.insync.replicas", if nodes < 3 { &["1"] } else { &["2"] });
    set("offsets.topic.replication.factor", if nodes < 3 { &["1"] } else { &["3"] });
    set("default.replication.factor", if nodes < 3 { &["1"] } else { &["3"] });
    set("replica.lag.time.max.ms", &["500", "3000"]);
    config
}
