//! The endings in which a new cluster chooses and replaces its own voters.
//!
//! - O110: a vote moves only for a cause, never against an operator's choice, and the addition comes first.
//! - O111: the cluster reaches three voters in different racks, or reports the obstacle.

use super::{RecoveryRun, SimCluster};
use crate::whole::client::RequestTarget;
use crate::whole::machine::{SimMachine, StartOptions};
use crate::whole::workload::admin;
use highwater_broker::config::Roles;
use highwater_broker::node::Node;
use highwater_core::metadata::resource_type::BROKER;
use highwater_core::voters::{AlterMembership, MembershipAction, ProposedVoterChange, VoterObstacle};
use highwater_protocol::{ErrorCode, Uuid, messages as wire};
use std::cell::Cell;
use std::sync::Arc;

const FOUNDER: usize = 0;

/// The nodes' racks. The first three nodes cover only two.
const RACKS: [&str; 5] = ["a", "a", "b", "c", "c"];

/// The shortest healing delay that the default session timeout allows.
const DELAY_MS: u64 = 18_000;

/// A time in which the controller would start any change that it may make.
const QUIET_MS: u64 = 6500;

const CONTROLLER_ONLY: Roles = Roles { broker: false, controller: true };

fn active_controller(cluster: &SimCluster) -> Option<&Arc<Node>> {
    cluster.machines.iter().filter_map(SimMachine::node).find(|node| node.controller().is_active())
}

/// Returns the indexes of the active controller's voters.
fn voters_of(cluster: &SimCluster) -> Option<Vec<usize>> {
    let voters = active_controller(cluster)?.controller().voters();
    let is_voter = |index: &usize| voters.keys().any(|key| key.id.0 == cluster.machines[*index].id());
    Some((0..cluster.len()).filter(is_voter).collect())
}

fn proposed_change(cluster: &SimCluster) -> Option<ProposedVoterChange> {
    active_controller(cluster)?.controller().proposed_voter_change()
}

impl RecoveryRun<'_> {
    /// Grows a cluster node by node, restarts its voters, and then loses or removes one.
    pub(super) async fn grow_quorum(&mut self) -> Option<()> {
        self.found_alone(Roles::default(), "advise").await;
        let first_nodes = [FOUNDER, 1, 2];
        for index in [1, 2] {
            self.join_as_broker(index).await?;
        }
        let mut ledger = self.create_ledger("ledger", &first_nodes).await?;
        self.expect_stable_voters("`advise` moves no vote", &[FOUNDER], QUIET_MS).await?;
        self.await_until("O111", "`advise` reports the proposed voter", |cluster| {
            proposed_change(cluster).is_some_and(|change| change.add.is_some())
        })
        .await?;
        self.retry("switch healing on", async |client| {
            let code = admin::configure(client, (BROKER, ""), &[("highwater.healing", "on")]).await?;
            client.check_success(code)
        })
        .await?;
        self.await_until("O111", "three nodes vote", |cluster| cluster.has_voters(&first_nodes)).await?;
        let voters = if self.cluster.len() > 3 { self.add_third_rack().await? } else { first_nodes.to_vec() };
        self.restart_in_turn(&voters).await?;
        let victim = *self.rng.pick(&voters);
        if self.cluster.len() > 3 {
            self.lose_voter(&voters, victim).await?;
        } else {
            self.remove_vote(victim).await?;
        }
        self.write(&mut ledger).await?;
        self.expect_records(&ledger).await
    }

    /// Runs dedicated controllers on all nodes but the last, and decommissions the founder.
    pub(super) async fn replace_dedicated_controller(&mut self) -> Option<()> {
        self.found_alone(CONTROLLER_ONLY, "on").await;
        let broker = self.cluster.len() - 1;
        self.join_as_broker(broker).await?;
        let mut ledger = self.create_ledger("ledger", &[broker]).await?;
        self.start_broker(1, CONTROLLER_ONLY, FOUNDER).await;
        self.expect_stable_voters("no broker votes beside a dedicated controller", &[FOUNDER], QUIET_MS)
            .await?;
        self.await_obstacle(VoterObstacle::NoDedicatedController).await?;

        let operation = AlterMembership { node: self.id(FOUNDER), action: MembershipAction::Decommission };
        let voters = self.node(FOUNDER)?.controller().voters();
        let task = self.cluster.machines[FOUNDER]
            .submit_plan(move |controller, _| operation.plan(controller.latest(), &voters));
        self.check("O111", task.is_some(), "the only voter is not the active controller")?;
        self.cluster.await_task(task?).await?;
        self.await_until("O111", "the founder hands its vote over", |cluster| cluster.has_voters(&[1]))
            .await?;
        for index in 2..broker {
            // The new nodes' options still name the founder, which has to refer them to its successor.
            let initial_controllers = Some(self.controllers(&[FOUNDER]));
            let options =
                StartOptions { roles: CONTROLLER_ONLY, initial_controllers, ..StartOptions::default() };
            self.start_with(index, options).await;
        }
        if broker > 3 {
            self.await_until("O111", "three controllers vote", |cluster| cluster.has_voters(&[1, 2, 3]))
                .await?;
        }
        self.write(&mut ledger).await?;
        self.expect_records(&ledger).await
    }

    /// Replaces the run's cluster with a new one that consists of its founder.
    async fn found_alone(&mut self, roles: Roles, healing_mode: &str) {
        self.discard_cluster();
        for (machine, rack) in self.cluster.machines.iter_mut().zip(RACKS) {
            machine.edit_config_file(|file| {
                file.insert("broker.rack".to_owned(), rack.to_owned());
                file.insert("highwater.healing".to_owned(), healing_mode.to_owned());
                file.insert("highwater.healing.delay.ms".to_owned(), DELAY_MS.to_string());
            });
        }
        let initial_controllers = Some(self.controllers(&[FOUNDER]));
        self.start_with(FOUNDER, StartOptions { roles, initial_controllers, ..StartOptions::default() })
            .await;
    }

    async fn join_as_broker(&mut self, index: usize) -> Option<()> {
        let initial_controllers = Some(self.controllers(&[FOUNDER]));
        self.start_with(index, StartOptions { initial_controllers, ..StartOptions::default() }).await;
        self.await_until("O91", "a node joins", |cluster| cluster.is_active_broker(index)).await
    }

    /// Starts the remaining nodes, and kills the controller at about the time at which it moves a vote to their
    /// rack. Returns the resulting voters.
    async fn add_third_rack(&mut self) -> Option<Vec<usize>> {
        for index in 3..self.cluster.len() {
            self.join_as_broker(index).await?;
        }
        self.cluster.run_for(self.rng.within(4500, 5500)).await;
        self.kill(FOUNDER);
        self.cluster.start(FOUNDER).await;
        self.await_three_voters("each rack has a voter", |voters| {
            voters.iter().map(|index| RACKS[*index]).eq(["a", "b", "c"])
        })
        .await
    }

    async fn restart_in_turn(&mut self, voters: &[usize]) -> Option<()> {
        for index in voters.iter().copied() {
            self.stop_or_kill(index).await;
            let downtime_ms = self.rng.within(100, QUIET_MS);
            self.expect_stable_voters("a rolling restart moves no vote", voters, downtime_ms).await?;
            self.cluster.start(index).await;
            self.await_until("O110", "a restarted node has kept its vote", |cluster| {
                cluster.is_active_broker(index) && cluster.has_voters(voters)
            })
            .await?;
        }
        Some(())
    }

    async fn lose_voter(&mut self, voters: &[usize], victim: usize) -> Option<()> {
        self.cluster.await_health().await;
        self.kill(victim);
        self.expect_stable_voters("a voter keeps its vote for the delay", voters, DELAY_MS).await?;
        self.await_three_voters("a dead voter is replaced", |voters| !voters.contains(&victim)).await?;
        self.cluster.start(victim).await;
        self.await_until("O111", "a replaced voter rejoins", |cluster| cluster.is_active_broker(victim)).await
    }

    /// Removes a vote with Kafka's request, in a cluster without a spare node.
    async fn remove_vote(&mut self, victim: usize) -> Option<()> {
        let key = self.node(victim)?.controller().replica_key()?;
        let voter_directory_id = Uuid(key.directory_id.0);
        let request =
            wire::RemoveRaftVoterRequest { cluster_id: None, voter_id: key.id.0, voter_directory_id };
        self.request("remove a voter", RequestTarget::Controller, request, |response| {
            matches!(response.error_code, ErrorCode::None | ErrorCode::VoterNotFound).then_some(())
        })
        .await?;
        self.await_obstacle(VoterObstacle::Excluded(key.id)).await?;
        self.expect_stable_voters("a removed vote stays removed", &self.nodes_except(victim), QUIET_MS)
            .await?;
        self.add_voter(victim).await?;
        // A repeated request must leave the vote in place.
        self.add_voter(victim).await?;
        self.await_until("O111", "an added voter votes", |cluster| cluster.has_voters(&[FOUNDER, 1, 2])).await
    }

    async fn expect_stable_voters(&mut self, expectation: &str, voters: &[usize], ms: u64) -> Option<()> {
        let is_unchanged = |cluster: &SimCluster| voters_of(cluster).is_none_or(|current| current == voters);
        self.expect_throughout("O110", expectation, ms, is_unchanged).await
    }

    /// Waits for three voters that `is_expected` accepts, and checks that there are never fewer.
    async fn await_three_voters(
        &mut self,
        expectation: &str,
        is_expected: impl Fn(&[usize]) -> bool,
    ) -> Option<Vec<usize>> {
        let fewest = Cell::new(3);
        self.await_until("O111", expectation, |cluster| {
            let Some(voters) = voters_of(cluster) else { return false };
            fewest.set(fewest.get().min(voters.len()));
            voters.len() == 3 && is_expected(&voters) && cluster.has_voters(&voters)
        })
        .await?;
        self.check("O110", fewest.get() == 3, "a voter was removed before its successor was added")?;
        voters_of(self.cluster)
    }

    async fn await_obstacle(&mut self, obstacle: VoterObstacle) -> Option<()> {
        self.await_until("O111", &format!("the controller reports: {obstacle}"), |cluster| {
            proposed_change(cluster).is_some_and(|change| change.obstacle == Some(obstacle))
        })
        .await
    }
}
