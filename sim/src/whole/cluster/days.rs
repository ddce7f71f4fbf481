//! Skips several simulated days at the end of a run, so that offsets, groups, producers and segments expire.
//!
//! O50: committed offsets remain for `offsets.retention.minutes` after their group becomes empty, whichever
//! node coordinates the group, and are then deleted. If nobody has set that period, an offset also remains while it
//! points at a stored record.

use super::{SimCluster, oracle_state};
use crate::shared::rng::Rng;
use crate::whole::client::{SimClient, TopicInfo};
use crate::whole::client_host::ClientHost;
use crate::whole::machine::{CrashKind, SimMachine};
use crate::whole::workload::{deadlines, failing_clients, offset_retention};
use std::time::Duration;

const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

impl SimCluster {
    /// Advances the clocks by days to check that committed offsets are retained for one week after their group
    /// becomes empty, and are then deleted (O50). A group commits on day 0 and is empty from day 5 on, and all
    /// nodes restart on day 8. Also checks that an offset survives a long rebalance, and that idle producers
    /// expire. Returns `None` if the check ends early.
    pub(super) async fn check_expiry_over_days(
        &mut self,
        clients: &ClientHost,
        mut rng: Rng,
        topic: &TopicInfo,
    ) -> Option<()> {
        let world = self.world.clone();
        world
            .history()
            .partitions
            .values_mut()
            .for_each(|partition_history| partition_history.has_retention = true);
        let mut rebalancing_client = || SimClient::new(&world, rng.fork(), "restless");
        if self
            .await_task(
                clients.spawn(offset_retention::commit_and_rebalance(rebalancing_client(), topic.clone())),
            )
            .await?
            .is_some()
        {
            world.fast_forward.advance(Duration::from_secs(15 * 60));
            self.run_for(100).await;
            self.await_task(clients.spawn(offset_retention::check_offset_survives_rebalance(
                rebalancing_client(),
                topic.clone(),
            )))
            .await?;
        }
        self.await_task(clients.spawn(offset_retention::commit(world.clone(), rng.fork(), topic.clone())))
            .await??;
        let is_retention_set = rng.happens(500)
            || self.machines.iter().any(|machine| machine.config_file().contains_key(OFFSETS_RETENTION));
        let mut client = || SimClient::new(&world, rng.fork(), "ageing");
        self.skip_hours(5 * 24).await;
        self.await_task(clients.spawn(deadlines::audit_producers(client(), topic.clone()))).await?;
        self.await_task(clients.spawn(failing_clients::await_removal(client(), offset_retention::GROUP)))
            .await?;
        self.expect_offset(clients, (client(), topic), offset_retention::OFFSET, 0).await?;
        self.skip_hours(3 * 24).await;
        for index in 0..self.len() {
            self.crash_if_running(index, CrashKind::Kill);
            if is_retention_set {
                self.machines[index].edit_config_file(|file| {
                    file.entry(OFFSETS_RETENTION.to_owned()).or_insert_with(|| (7 * 24 * 60).to_string());
                });
            }
            self.start(index).await;
        }
        self.expect_offset(clients, (client(), topic), offset_retention::OFFSET, 3).await?;
        self.skip_hours(3 * 24).await;
        self.expect_offset(clients, (client(), topic), offset_retention::OFFSET, 6).await?;
        self.skip_hours(2 * 24).await;
        if !is_retention_set {
            self.skip_hours(1).await;
            if !self.stores_committed_record(topic) {
                return Some(());
            }
            return self.expect_offset(clients, (client(), topic), offset_retention::OFFSET, 8).await;
        }
        // A newly elected coordinator waits before its first scan for expired offsets.
        for _ in 0..10 {
            if self
                .await_task(clients.spawn(offset_retention::fetch_committed_offset(client(), topic.clone())))
                .await?
                == Some(-1)
            {
                break;
            }
            self.skip_hours(1).await;
        }
        self.expect_offset(clients, (client(), topic), -1, 8).await
    }

    /// Whether every replica still has the record at the committed offset.
    fn stores_committed_record(&self, topic: &TopicInfo) -> bool {
        let id = oracle_state::topic_partition_of(topic.key(0));
        let nodes = self.machines.iter().filter_map(SimMachine::node);
        let bounds =
            Vec::from_iter(nodes.filter_map(|node| node.partition_table().get(id)?.watermarks().ok()));
        !bounds.is_empty()
            && bounds.iter().all(|(end, start)| (start.0..end.0).contains(&offset_retention::OFFSET))
    }

    async fn skip_hours(&mut self, hours: u64) {
        self.world.record_key_event(format_args!("{hours} hours pass"));
        self.world.fast_forward.advance(Duration::from_secs(hours * 3600));
        self.run_for(100).await;
    }

    async fn expect_offset(
        &mut self,
        clients: &ClientHost,
        (client, topic): (SimClient, &TopicInfo),
        expected: i64,
        days: u64,
    ) -> Option<()> {
        let actual = self
            .await_task(clients.spawn(offset_retention::fetch_committed_offset(client, topic.clone())))
            .await?;
        if actual != Some(expected) {
            let description = format_args!(
                "{} has been empty for {days} days of 7, but its offset is {actual:?}, not {expected}",
                offset_retention::GROUP
            );
            self.world.history().report_violation("O50", description);
            return None;
        }
        Some(())
    }
}
