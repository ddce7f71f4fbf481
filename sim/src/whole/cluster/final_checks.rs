//! The checks that follow the faults of a cluster run, and the choice of the run's ending.

use super::obsolete_files::ObsoleteFileOracle;
use super::plan::{ClusterPlan, RunPart};
use super::{SimCluster, liveness};
use crate::shared::rng::Rng;
use crate::shared::scenario::{DisasterKind, RecoveryKind, RunEnding, StoreEnding};
use crate::whole::client::{SimClient, TopicInfo};
use crate::whole::client_host::ClientHost;
use crate::whole::workload::last_member::LeavingMember;
use crate::whole::workload::share_group::{SHARE_GROUP, ShareGroupMember};
use crate::whole::workload::tools::{self, AdminTool};
use crate::whole::workload::{
    self, audited_requests, deadlines, failing_clients, mixed_topic, stale_requests,
};
use std::time::Duration;

/// How long a client may take to finish after the stop signal.
const CLIENT_STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The probability, in thousandths, that a run whose plan has `has_stragglers` also kills a partition leader
/// after the faults, to measure how soon a new leader accepts writes.
const TAKEOVER_PERMILLE: u32 = 300;

/// The probability, in thousandths, that a run with an object store ends with a test of the store.
const STORE_ENDING_PERMILLE: u32 = 650;

/// The probability, in thousandths, that any other run ends with a fault that exceeds the fault budget, if its
/// plan allows one.
const DISASTER_PERMILLE: u32 = 700;

/// The probability, in thousandths, that such a fault destroys the cluster's own state instead of records.
const RECOVERY_PERMILLE: u32 = 450;

/// The probability, in thousandths, that a run without an ending skips several days to check expiry.
const EXPIRY_CHECK_PERMILLE: u32 = 500;

/// These salts give the audits their own random generators, like those in `run`.
const AUDIT_SALT: u64 = 0x4155_4449_5453_0000;
const AUDIT_LOG_SALT: u64 = 0x4155_4449_544c_4f47;
const SURVIVAL_SALT: u64 = 0x5355_5256_4956_414c;
const STORE_AUDIT_SALT: u64 = 0x4255_434b_4554_0000;

/// Runs the checks after the faults: groups stabilise, clients finish, and all acknowledged data is present.
/// May then run a restore, an expiry check or a deliberate data loss. Returns `None` if the checks end early,
/// as after a violation.
pub(super) async fn run_final_checks(
    plan: &ClusterPlan,
    cluster: &mut SimCluster,
    clients: &ClientHost,
    mut rng: Rng,
    workload: workload::RunningWorkload,
) -> Option<()> {
    let world = cluster.world.clone();
    let mut client = |name| SimClient::new(&world, rng.fork(), name);
    let orders_topic = workload.topics.first()?.clone();
    cluster.obsolete_files = Some(ObsoleteFileOracle::default());
    for group in workload.groups {
        let (first, second) = (client("describer"), client("describer"));
        let settled = clients.spawn(async move {
            failing_clients::await_removal(first, &group).await;
            liveness::await_stable_group(second, &group, orders_topic.partitions).await;
        });
        cluster.await_task(settled).await?;
    }
    world.record_key_event("stopping the clients");
    world.request_stop();
    for task in workload.tasks {
        if tokio::time::timeout(CLIENT_STOP_TIMEOUT, task).await.is_err() {
            world
                .history()
                .report_violation("L8", "a client's call is still waiting a minute after the faults ended");
        }
    }
    world.cancel_stop();
    cluster.await_convergence().await;
    cluster.await_store_settled().await?;
    cluster.compare_logs();
    cluster.check_agreed_settings(clients, plan.seed).await?;
    cluster.check_compacted_replicas();
    cluster.check_compacted_schemas();
    cluster.await_tidy_data_dirs().await?;
    if plan.has_share_group {
        let leaving = clients.spawn(LeavingMember::new(client("leaver"), orders_topic.clone()).run());
        cluster
            .await_task(
                clients.spawn(ShareGroupMember::new(client("drain"), orders_topic.clone(), 0).drain()),
            )
            .await?;
        cluster.await_task(leaving).await?;
        cluster
            .await_task(clients.spawn(failing_clients::await_removal(client("describer"), SHARE_GROUP)))
            .await?;
    }
    let topics =
        workload.topics.iter().map(|topic| cluster.current_topic(&topic.name)).collect::<Option<_>>()?;
    cluster.await_task(clients.spawn(liveness::read_everything(client("fresh"), topics))).await?;
    let mut audits_rng = Rng::new(plan.seed ^ AUDIT_SALT);
    let mut store_rng = Rng::new(plan.seed ^ STORE_AUDIT_SALT);
    cluster.audit_store(clients, &mut store_rng, &orders_topic).await?;
    run_idle_audits(plan, cluster, clients, &mut audits_rng, &orders_topic).await?;
    cluster.obsolete_files = None;
    let ending = plan.ending.or_else(|| cluster.draw_settings_ending(plan, &mut audits_rng));
    let ending = ending.or_else(|| cluster.draw_healing_ending(plan));
    let ending = ending.or_else(|| draw_ending(plan, &mut audits_rng));
    if matches!(ending, None | Some(RunEnding::Disaster(_))) {
        cluster.audit_disks(plan, clients).await?;
    }
    let Some(ending) = ending else {
        if rng.happens(EXPIRY_CHECK_PERMILLE) {
            cluster.check_expiry_over_days(clients, rng, &orders_topic).await?;
        }
        return Some(());
    };
    world.record_key_event(format_args!("the run ends with {ending:?}"));
    if !matches!(ending, RunEnding::Settings(_)) {
        cluster.restore_original_files().await?;
    }
    match ending {
        RunEnding::Disaster(kind) => cluster.run_disaster(kind, clients, audits_rng).await?,
        RunEnding::Healing(kind) => cluster.run_healing_ending(kind, clients, audits_rng).await?,
        RunEnding::Recovery(kind) => cluster.run_recovery(kind, clients, audits_rng).await?,
        RunEnding::Settings(kind) => cluster.run_settings_ending(kind, clients, audits_rng).await?,
        RunEnding::Store(kind) => cluster.run_store_ending(kind, clients, store_rng).await?,
    }
    world.history().totals.endings += 1;
    Some(())
}

fn draw_ending(plan: &ClusterPlan, rng: &mut Rng) -> Option<RunEnding> {
    if plan.uses_store() && rng.happens(STORE_ENDING_PERMILLE) {
        let kind = *rng.pick(StoreEnding::DRAWN);
        return (plan.has_disasters || !kind.is_disaster()).then_some(RunEnding::Store(kind));
    }
    if !plan.has_disasters || !rng.happens(DISASTER_PERMILLE) {
        None
    } else if rng.happens(RECOVERY_PERMILLE) {
        Some(RunEnding::Recovery(*rng.pick(RecoveryKind::DRAWN)))
    } else {
        Some(RunEnding::Disaster(*rng.pick(DisasterKind::DRAWN)))
    }
}

/// Runs the checks that need a healthy cluster with no other active clients.
async fn run_idle_audits(
    plan: &ClusterPlan,
    cluster: &mut SimCluster,
    clients: &ClientHost,
    rng: &mut Rng,
    orders_topic: &TopicInfo,
) -> Option<()> {
    let (world, should_kill_leader) = (cluster.world.clone(), rng.happens(TAKEOVER_PERMILLE));
    let mut client = |name| SimClient::new(&world, rng.fork(), name);
    if plan.has_mixed_topic {
        let topic = cluster.current_topic(mixed_topic::MIXED_TOPIC)?;
        cluster.await_task(clients.spawn(mixed_topic::read_to_end(client("commons-reader"), topic))).await?;
    }
    if plan.has_edge_cases && plan.is_enabled(RunPart::EdgeCases) {
        let features = stale_requests::AuditedFeatures {
            has_transactions: plan.has_transactions || plan.has_mixed_topic,
            has_share_groups: plan.has_share_group || plan.has_mixed_topic || plan.has_stragglers,
        };
        cluster.await_task(clients.spawn(stale_requests::audit(client("stale"), features))).await?;
    }
    if plan.has_stragglers {
        cluster
            .await_task(clients.spawn(deadlines::audit_fetch(client("auditor"), orders_topic.clone())))
            .await?;
        let (operator, members) = (client("auditor"), [client("silent-sharer"), client("next-sharer")]);
        cluster
            .await_task(clients.spawn(deadlines::audit_lock(operator, members, orders_topic.clone())))
            .await?;
        if should_kill_leader {
            cluster.audit_takeover(clients, client("auditor"), orders_topic).await?;
            cluster.audit_survival(&mut Rng::new(plan.seed ^ SURVIVAL_SALT)).await?;
        }
    }
    if plan.has_tools {
        cluster
            .await_task(
                clients.spawn(tools::maintenance::run(AdminTool::new(client("tool"), orders_topic.clone()))),
            )
            .await?;
        let requests = audited_requests::audit(world.clone(), Rng::new(plan.seed ^ AUDIT_LOG_SALT));
        cluster.await_task(clients.spawn(requests)).await?;
    }
    Some(())
}
