//! Ends a run with a change to weaker settings that reaches all nodes (O94). The weaker values must not apply while
//! one node, the holdout, is registered with safer ones, even if it is down. Afterwards they must apply at once.
//!
//! The oracle observes most settings directly. The controller's `unclean.leader.election.enable` shows in a
//! partition that has lost its only in-sync replica: it must get a leader exactly when the change is complete.

use super::super::disaster_run::DisasterRun;
use super::super::plan::ClusterPlan;
use super::super::{SimCluster, oracle_state};
use super::catalog::{FileEntry, MIN_ISR, SETTINGS, UNCLEAN_ELECTION};
use super::write_entries;
use crate::shared::rng::Rng;
use crate::shared::scenario::{RunEnding, SettingsEnding};
use crate::whole::client::SimClient;
use crate::whole::client_host::ClientHost;
use crate::whole::history::PartitionKey;
use crate::whole::machine::CrashKind;
use crate::whole::workload::disaster_client::DisasterClient;
use crate::whole::workload::tools::healthy_cluster;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::PartitionState;

/// The probability, in thousandths, that a run with changed settings has this ending.
const ENDING_PERMILLE: u32 = 300;

/// The holdout's settings, in addition to those of the original file.
const SAFER: [FileEntry; 9] = [
    ("highwater.acks.durable", "true"),
    ("log.retention.hours", "-1"),
    ("log.cleanup.policy", ""),
    ("log.cleaner.delete.retention.ms", "172800000"),
    ("log.cleaner.min.compaction.lag.ms", "50"),
    ("producer.id.expiration.ms", "172800000"),
    ("offsets.retention.minutes", "20160"),
    ("transactional.id.expiration.ms", "691200000"),
    ("broker.session.timeout.ms", "2400"),
];

/// The weaker settings. They delete nothing that an idle cluster still needs.
const WEAKER: [FileEntry; 9] = [
    (MIN_ISR, "1"),
    ("log.retention.minutes", "10000"),
    ("log.retention.bytes", "100000000"),
    ("log.cleaner.delete.retention.ms", "43200000"),
    ("producer.id.expiration.ms", "43200000"),
    ("offsets.retention.minutes", "10000"),
    ("transactional.id.expiration.ms", "302400000"),
    ("broker.session.timeout.ms", "1500"),
    (UNCLEAN_ELECTION, "true"),
];

/// The dynamic defaults with which an operator overrides the holdout. They differ from all files.
const DYNAMIC_DEFAULTS: [FileEntry; 5] = [
    ("log.retention.ms", "590000000"),
    ("log.retention.bytes", "200000000"),
    ("log.cleanup.policy", "delete"),
    ("producer.id.expiration.ms", "40000000"),
    (UNCLEAN_ELECTION, "true"),
];

/// A dynamic setting of one broker, which in turn overrides the dynamic default.
const DYNAMIC_BROKER_SETTING: [FileEntry; 1] = [("log.retention.bytes", "300000000")];

impl SimCluster {
    /// Draws this ending for some of the runs that have changed settings.
    pub(in crate::whole::cluster) fn draw_settings_ending(
        &self,
        plan: &ClusterPlan,
        rng: &mut Rng,
    ) -> Option<RunEnding> {
        let is_drawn = self.settings_oracle.is_some() && plan.has_disasters && rng.happens(ENDING_PERMILLE);
        is_drawn.then(|| RunEnding::Settings(*rng.pick(SettingsEnding::DRAWN)))
    }

    /// Restarts the nodes whose agreed settings have changed with the original ones, and disables the oracle. The
    /// other endings need this, because they may remove the only node that has safe values.
    pub(in crate::whole::cluster) async fn restore_original_files(&mut self) -> Option<()> {
        if self.settings_oracle.is_none() {
            return Some(());
        }
        for index in 0..self.len() {
            if self.replace_agreed_settings(index, &[]) {
                self.restart_and_await_health(index).await?;
            }
        }
        self.await_convergence().await;
        self.settings_oracle = None;
        self.require_no_violation()
    }

    /// Runs the ending in a healthy cluster whose clients have finished. A cluster that cannot lose a node only
    /// restarts the holdout. Returns `None` after a violation.
    pub(in crate::whole::cluster) async fn run_settings_ending(
        &mut self,
        ending: SettingsEnding,
        clients: &ClientHost,
        mut rng: Rng,
    ) -> Option<()> {
        self.enable_settings_oracle();
        let holdout = rng.below(self.len() as u64) as usize;
        for step in 0..self.len() {
            let index = (holdout + step) % self.len();
            self.replace_agreed_settings(index, if index == holdout { &SAFER } else { &WEAKER });
            self.restart_and_await_health(index).await?;
        }
        self.await_convergence().await;
        self.check_agreed_settings(clients, rng.next_u64()).await?;
        if self.can_lose_a_node() {
            DisasterRun { cluster: self, clients, rng: rng.fork() }.complete_change(ending, holdout).await?;
        } else {
            self.replace_agreed_settings(holdout, &WEAKER);
            self.restart_and_await_health(holdout).await?;
            self.await_convergence().await;
        }
        self.check_agreed_settings(clients, rng.next_u64()).await
    }

    /// Gives the file at `index` the original agreed settings, and then `entries`. Returns whether it has changed.
    fn replace_agreed_settings(&mut self, index: usize, entries: &[FileEntry]) -> bool {
        let original = self.original_file();
        let before = self.machines[index].config_file().clone();
        self.machines[index].edit_config_file(|file| {
            SETTINGS.iter().for_each(|setting| setting.revert(file, &original));
            write_entries(file, entries);
        });
        *self.machines[index].config_file() != before
    }

    async fn restart_and_await_health(&mut self, index: usize) -> Option<()> {
        self.stop(index).await;
        self.start(index).await;
        self.await_health().await;
        self.require_no_violation()
    }

    /// Returns the partition's leader in the newest metadata.
    fn current_leader(&self, key: PartitionKey) -> Option<BrokerId> {
        oracle_state::partition_state(&*self.newest_image()?, key)?.leader
    }

    /// Whether the node at `index` is active, and in the ISR of all its partitions that have a leader.
    fn has_caught_up_with_leaders(&self, index: usize) -> bool {
        let Some(image) = self.newest_image() else { return false };
        let id = BrokerId(self.machines[index].id());
        let lags = |state: &PartitionState| {
            state.leader.is_some() && state.replicas.contains(&id) && !state.isr.contains(&id)
        };
        oracle_state::is_active(&self.machines[index], &image)
            && !image.topics().any(|topic| topic.partitions.iter().any(|(_, state)| lags(state)))
    }
}

impl DisasterRun<'_> {
    /// Leaves a new partition with only a replica that lacks records, and then completes the change as `ending`
    /// specifies. The replica must not lead before that, and must lead afterwards without a further request.
    async fn complete_change(&mut self, ending: SettingsEnding, holdout: usize) -> Option<()> {
        let nodes = self.cluster.len();
        let leader = if ending == SettingsEnding::RestartedHoldout { (holdout + 1) % nodes } else { holdout };
        let follower = (leader + 1) % nodes;
        let [leader_id, follower_id] = [leader, follower].map(|index| self.cluster.machines[index].id());
        let client = SimClient::new(&self.cluster.world, self.rng.fork(), "salvager");
        let writer =
            self.run_client(DisasterClient::create(client, vec![leader_id, follower_id], false)).await?;
        let key = writer.topic.key(0);
        self.cluster.world.history().partition(key).is_expendable = true;
        let mut writer = self.run_client(writer.write(3)).await?;
        self.cluster.await_convergence().await;
        let copied = writer.acked.clone();
        self.cluster.stop(follower).await;
        writer = self.run_client(writer.write(3)).await?;
        writer.acked = copied;
        self.cluster.crash(leader, CrashKind::Kill);
        self.cluster.start(follower).await;
        let has_settled = |cluster: &SimCluster| cluster.has_caught_up_with_leaders(follower);
        self.cluster.await_condition("L2", "a restarted node catches up", has_settled).await?;
        self.cluster.run_for(200).await;
        if let Some(elected) = self.cluster.current_leader(key) {
            let description =
                format_args!("broker {elected} leads, although a holdout forbids unclean elections");
            self.cluster.world.history().report_violation("O94", description);
            return None;
        }

        match ending {
            SettingsEnding::RestartedHoldout => {
                self.cluster.replace_agreed_settings(holdout, &WEAKER);
                self.cluster.crash(holdout, CrashKind::Kill);
                self.cluster.start(holdout).await;
            }
            SettingsEnding::DecommissionedHoldout => {
                writer = self.run_client(writer.unregister(leader_id)).await?;
                self.cluster.replace_agreed_settings(holdout, &WEAKER);
            }
            SettingsEnding::OverriddenHoldout => {
                self.set_dynamic(None, &DYNAMIC_DEFAULTS).await?;
                self.set_dynamic(Some(follower_id), &DYNAMIC_BROKER_SETTING).await?;
            }
        }
        let is_elected = |cluster: &SimCluster| cluster.current_leader(key) == Some(BrokerId(follower_id));
        self.cluster.await_condition("O94", "the allowed unclean election happens", is_elected).await?;
        writer = self.run_client(writer.write(3)).await?;
        self.cluster.start(leader).await;
        self.expect_recovery(writer).await
    }

    /// Sets dynamic settings of `broker`, or with `None` the cluster's defaults.
    async fn set_dynamic(&mut self, broker: Option<i32>, entries: &'static [FileEntry]) -> Option<()> {
        let client = SimClient::new(&self.cluster.world, self.rng.fork(), "operator");
        self.cluster
            .run_operator(self.clients, healthy_cluster::configure_brokers(client, broker, entries))
            .await
    }
}
