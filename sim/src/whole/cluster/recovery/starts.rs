//! The ending in which an operator builds a new cluster node by node, with right and wrong options (O91). A start
//! that must be refused has to name its reason, and leave the node's identity and records unchanged.

use super::dedicated_controller::BROKER_ONLY;
use super::stored_metadata::StoredMetadata;
use super::{RecoveryRun, disk};
use crate::whole::cluster::SimCluster;
use crate::whole::machine::{CrashKind, StartOptions};
use highwater_broker::config::Roles;
use highwater_broker::controller::InitialController;
use highwater_core::ids::BrokerId;
use highwater_core::transport::PEER_LISTENER;

/// The index of the node that founds the cluster.
const FOUNDER: usize = 0;
/// The index of the node that starts before it can reach the founder.
const EARLY: usize = 1;
/// The index of the node that first founds a cluster of its own.
const FOREIGN: usize = 2;

const OTHER_CLUSTER_ID: &str = "YW5vdGhlci1jbHVzdGVyLQ";

/// A port that the operating system assigns to a peer listener, and at which no peer looks for the node.
const EPHEMERAL_PORT: u16 = 40_000;

/// A time, in milliseconds, in which a node that can join or found a cluster does so.
const JOIN_MS: u64 = 1000;

/// Returns the options of a node that names no other node.
fn standalone() -> StartOptions {
    naming(Vec::new())
}

fn naming(controllers: Vec<InitialController>) -> StartOptions {
    StartOptions { initial_controllers: Some(controllers), ..StartOptions::default() }
}

impl SimCluster {
    fn cluster_id_of(&self, index: usize) -> Option<String> {
        self.machines[index].node()?.image().cluster_id().map(str::to_owned)
    }
}

impl RecoveryRun<'_> {
    pub(super) async fn start_with(&mut self, index: usize, options: StartOptions) {
        self.cluster.machines[index].set_start_options(options);
        self.cluster.start(index).await;
    }

    /// Checks that the stopped node at `index` refuses to start with an error that contains `reason`, and changes
    /// neither its identity nor its partitions.
    pub(super) async fn expect_refused_start(&mut self, index: usize, reason: &str) -> Option<()> {
        let files = |run: &Self| {
            let mut files = disk::essential_files(&run.disk(index));
            // A sole voter starts its next epoch before it checks its roles.
            files.retain(|path, _| !path.starts_with(disk::metadata_dir()));
            files
        };
        let before = files(self);
        self.expect_start_error(index, reason).await?;
        self.check(
            "O91",
            files(self) == before,
            format_args!("the refused start of node {} changes its files", self.id(index)),
        )
    }

    async fn expect_start_error(&mut self, index: usize, reason: &str) -> Option<()> {
        self.cluster.machines[index].start().await;
        let error = self.cluster.machines[index].start_error();
        self.cluster.crash(index, CrashKind::Kill);
        let id = self.id(index);
        let is_refused = error.as_ref().is_some_and(|error| error.contains(reason));
        self.check(
            "O91",
            is_refused,
            format_args!("node {id} must refuse to start with {reason:?}, but returns {error:?}"),
        )
    }

    async fn expect_refusal(&mut self, index: usize, options: StartOptions, reason: &str) -> Option<()> {
        self.cluster.machines[index].set_start_options(options);
        self.expect_refused_start(index, reason).await
    }

    async fn await_joined(&mut self, index: usize) -> Option<()> {
        let address = self.cluster.machines[index].peer_address();
        let id = self.id(index);
        self.await_until(
            "O91",
            "a node joins the founder's cluster, and registers the port that it listens on",
            |cluster| {
                let image = cluster.newest_image().unwrap_or_default();
                let port = image
                    .broker(id)
                    .and_then(|broker| broker.endpoint(PEER_LISTENER))
                    .map(|endpoint| endpoint.port);
                cluster.is_active_broker(index)
                    && cluster.cluster_id_of(index) == cluster.cluster_id_of(FOUNDER)
                    && port == Some(address.port)
            },
        )
        .await
    }

    pub(super) async fn misconfigure_starts(&mut self) -> Option<()> {
        self.discard_cluster();
        // This operator chooses the voters by hand.
        for machine in &mut self.cluster.machines {
            machine.edit_config_file(|file| {
                file.insert("highwater.healing".to_owned(), "advise".to_owned());
            });
        }
        self.start_before_founder().await?;
        self.found_cluster().await?;
        self.await_joined(EARLY).await?;
        self.start_foreign_node().await?;
        let all = self.all_nodes();
        for index in FOREIGN..all.len() {
            self.start_broker(index, Roles::default(), EARLY).await;
            self.await_joined(index).await?;
        }
        let is_sole_voter = self.cluster.has_voters(&[FOUNDER]);
        self.check("O91", is_sole_voter, "a node that joins votes before an operator adds it")?;
        for index in self.nodes_except(FOUNDER) {
            self.add_voter(index).await?;
        }
        self.await_until("O91", "all nodes vote", |cluster| cluster.has_voters(&all)).await?;
        let mut ledger = self.prepare_ledger(&all).await?;
        self.restart_voter_wrongly().await?;
        self.restart_without_peer_listen().await?;
        self.restart_with_damaged_vote().await?;
        self.await_until("O91", "all nodes vote", |cluster| cluster.has_voters(&all)).await?;
        self.cluster.await_health().await;
        self.expect_service(&mut ledger, &all).await
    }

    /// Starts a node before its cluster exists. Once its directory is formatted to join, it must never found a
    /// cluster, even if it restarts without naming any other node. Leaves it running.
    async fn start_before_founder(&mut self) -> Option<()> {
        let broker_only = StartOptions { roles: BROKER_ONLY, ..standalone() };
        self.expect_refusal(EARLY, broker_only.clone(), "needs the controllers").await?;
        let unbindable = InitialController { port: EPHEMERAL_PORT + 1, ..self.controllers(&[EARLY]).pop()? };
        let options = StartOptions { assigned_port: Some(EPHEMERAL_PORT), ..naming(vec![unbindable]) };
        self.cluster.machines[EARLY].set_start_options(options);
        self.expect_start_error(EARLY, "--peer-listen").await?;

        self.cluster.machines[EARLY].wipe();
        self.start_broker(EARLY, Roles::default(), FOUNDER).await;
        self.kill(EARLY);
        self.expect_refusal(EARLY, broker_only, "needs the controllers").await?;
        self.expect_to_wait(EARLY).await?;
        self.kill(EARLY);

        self.cluster.machines[EARLY].wipe();
        let options = StartOptions {
            cluster_id: Some(OTHER_CLUSTER_ID.to_owned()),
            ..naming(self.controllers(&[FOUNDER]))
        };
        self.start_with(EARLY, options).await;
        self.kill(EARLY);
        self.expect_nothing_to_recover(EARLY).await?;

        self.cluster.machines[EARLY].wipe();
        self.start_with(EARLY, naming(self.controllers(&[FOUNDER]))).await;
        self.kill(EARLY);
        self.expect_to_wait(EARLY).await
    }

    async fn expect_to_wait(&mut self, index: usize) -> Option<()> {
        self.start_with(index, standalone()).await;
        self.expect_throughout(
            "O91",
            "a directory that was formatted to join founds no cluster",
            JOIN_MS,
            |cluster| cluster.machines[index].node().is_some() && !cluster.has_quorum_leader(&[index]),
        )
        .await
    }

    /// Founds the cluster on a node that names no other. That node must keep the controller role.
    async fn found_cluster(&mut self) -> Option<()> {
        self.start_with(FOUNDER, standalone()).await;
        let cluster_id = self.cluster.cluster_id_of(FOUNDER);
        let is_founded = cluster_id.is_some() && self.cluster.is_active_broker(FOUNDER);
        self.check("O91", is_founded, "a node that names no other does not found a cluster as it starts")?;
        self.stop_or_kill(FOUNDER).await;
        self.expect_refusal(FOUNDER, StartOptions { roles: BROKER_ONLY, ..standalone() }, "and the only one")
            .await?;
        self.start_with(FOUNDER, StartOptions { cluster_id, ..naming(self.controllers(&[FOUNDER])) }).await;
        Some(())
    }

    /// Lets a node found a cluster of its own, and then points it at the founder. The two clusters must stay apart.
    /// Leaves that node stopped, with an empty disk.
    async fn start_foreign_node(&mut self) -> Option<()> {
        self.found_foreign_cluster(FOREIGN).await;
        let cluster_ids = [FOUNDER, FOREIGN].map(|index| self.cluster.cluster_id_of(index));
        self.stop_or_kill(FOREIGN).await;
        let options = naming(self.controllers(&[FOUNDER, FOREIGN]));
        self.expect_refusal(FOREIGN, options, "has founded a cluster of its own").await?;
        self.start_with(FOREIGN, naming(self.controllers(&[FOUNDER]))).await;
        let id = self.id(FOREIGN);
        self.expect_throughout("O91", "two clusters stay apart", JOIN_MS, |cluster| {
            let knows_foreign_node =
                cluster.machines[FOUNDER].node().is_none_or(|node| node.image().broker(id).is_some());
            !knows_foreign_node
                && [FOUNDER, FOREIGN].map(|index| cluster.cluster_id_of(index)) == cluster_ids
                && [FOUNDER, FOREIGN].iter().all(|index| cluster.has_quorum_leader(&[*index]))
        })
        .await?;
        self.discard_foreign_cluster(FOREIGN);
        Some(())
    }

    /// Starts the stopped node at `index` on an empty disk without naming another node, so that it founds a cluster
    /// of its own.
    pub(super) async fn found_foreign_cluster(&mut self, index: usize) {
        self.suspend_oracles();
        self.cluster.machines[index].wipe();
        self.start_with(index, standalone()).await;
    }

    pub(super) fn discard_foreign_cluster(&mut self, index: usize) {
        self.kill(index);
        self.cluster.machines[index].wipe();
        self.resume_oracles();
    }

    /// Restarts one of several voters with another node id, with another cluster id, and without the controller
    /// role.
    async fn restart_voter_wrongly(&mut self) -> Option<()> {
        let index = self.pick_node();
        self.stop_or_kill(index).await;
        let node_id = Some(BrokerId(self.id(index).0 + 10));
        self.expect_refusal(index, StartOptions { node_id, ..standalone() }, "belongs to node").await?;
        let cluster_id = Some(OTHER_CLUSTER_ID.to_owned());
        self.expect_refusal(index, StartOptions { cluster_id, ..standalone() }, "belongs to cluster").await?;
        self.expect_refusal(index, StartOptions { roles: BROKER_ONLY, ..standalone() }, "remove its vote")
            .await?;
        self.start_with(index, naming(self.controllers(&self.all_nodes()))).await;
        self.await_joined(index).await
    }

    /// Restarts a node without `--peer-listen`. It must return to its recorded port, and announce its new port
    /// if the recorded one is taken.
    async fn restart_without_peer_listen(&mut self) -> Option<()> {
        // After a kill, the node may not know that its registration is committed.
        self.cluster.stop(FOREIGN).await;
        self.start_with(FOREIGN, StartOptions { assigned_port: Some(EPHEMERAL_PORT), ..standalone() }).await;
        self.await_joined(FOREIGN).await?;
        self.kill(FOREIGN);
        self.cluster.machines[FOREIGN].change_peer_port();
        let assigned_port = Some(self.cluster.machines[FOREIGN].peer_port());
        self.start_with(FOREIGN, StartOptions { assigned_port, ..standalone() }).await;
        self.await_joined(FOREIGN).await
    }

    /// Damages the vote file of one of several voters, which must then vote under a new identity.
    async fn restart_with_damaged_vote(&mut self) -> Option<()> {
        let before = self.node(EARLY)?.controller().replica_key();
        self.cluster.stop(EARLY).await;
        let is_damaged = StoredMetadata::read(&self.disk(EARLY)).damage_vote(&mut self.rng);
        self.cluster.start(EARLY).await;
        let is_replaced = self.node(EARLY)?.controller().replica_key() != before;
        self.check(
            "O91",
            is_damaged && is_replaced,
            "a voter retains its identity although its vote is damaged",
        )?;
        self.await_joined(EARLY).await
    }
}
