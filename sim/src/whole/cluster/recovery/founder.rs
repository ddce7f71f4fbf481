//! The ending in which a voter loses its disk, and starts with options that name no other node (O104). It must
//! join its cluster if that calls in time, and stop if the call comes after it has founded one.

use super::RecoveryRun;
use crate::whole::machine::StartOptions;

/// A time, in milliseconds, after which a rejected node dials again.
const REJECTION_BACKOFF_MS: u64 = 3000;

impl RecoveryRun<'_> {
    pub(super) async fn wipe_founder(&mut self) -> Option<()> {
        self.start_new_cluster().await?;
        let index = self.pick_node();
        let cluster_id = self.image().cluster_id().map(str::to_owned);
        self.kill(index);
        let named = if self.rng.happens(500) { Vec::new() } else { self.controllers(&[index]) };
        let options = StartOptions {
            initial_controllers: Some(named),
            listens_for_cluster: true,
            ..StartOptions::default()
        };
        self.suspend_oracles();
        self.found_before_first_call(index, options.clone()).await?;
        self.found_on_purpose(index, options.clone()).await?;
        self.discard_foreign_cluster(index);
        self.cluster.run_for(REJECTION_BACKOFF_MS).await;

        let configured_id = if self.rng.happens(500) { cluster_id } else { None };
        self.start_with(index, StartOptions { cluster_id: configured_id, ..options }).await;
        self.check(
            "O104",
            !self.cluster.has_quorum_leader(&[index]),
            "a node founds a cluster while its own calls it",
        )?;
        let all = self.all_nodes();
        self.await_until("O104", "a founder with an empty disk rejoins and votes", |cluster| {
            cluster.is_active_broker(index) && cluster.has_voters(&all)
        })
        .await
    }

    async fn found_before_first_call(&mut self, index: usize, options: StartOptions) -> Option<()> {
        self.cluster.machines[index].wipe();
        self.set_isolated(index, true);
        self.start_with(index, options).await;
        self.set_isolated(index, false);
        self.await_until("O104", "an unused new cluster stops when its node's old one calls", |cluster| {
            cluster.machines[index].node().is_none()
        })
        .await?;
        self.expect_refused_start(index, "--initial-controllers").await
    }

    /// Starts the node with another cluster id, which no caller may override.
    async fn found_on_purpose(&mut self, index: usize, options: StartOptions) -> Option<()> {
        self.cluster.machines[index].wipe();
        let cluster_id = Some("c2VwYXJhdGUtY2x1c3Rlcg".to_owned());
        self.start_with(index, StartOptions { cluster_id, ..options }).await;
        self.await_until("O104", "a node reports the call of another cluster", |cluster| {
            cluster.machines[index].node().is_some_and(|node| node.peers().foreign_call().is_some())
        })
        .await?;
        self.expect_throughout("O104", "a cluster with a configured id keeps running", 200, |cluster| {
            cluster.has_quorum_leader(&[index])
        })
        .await
    }
}
