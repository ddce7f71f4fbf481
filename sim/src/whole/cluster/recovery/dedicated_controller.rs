//! The endings with a new cluster of one dedicated controller and brokers that never vote. The brokers find the
//! controller through `controller.quorum.bootstrap.servers`.

use super::RecoveryRun;
use super::clients::Ledger;
use super::expectation::LostQuorum;
use super::procedure::Recovery;
use crate::whole::machine::StartOptions;
use highwater_broker::config::Roles;

/// The index of the dedicated controller.
pub(super) const CONTROLLER: usize = 0;

const CLUSTER_ID: &str = "ZGVkaWNhdGVkLWNsdXN0ZQ";

pub(super) const BROKER_ONLY: Roles = Roles { broker: true, controller: false };
const CONTROLLER_ONLY: Roles = Roles { broker: false, controller: true };

impl RecoveryRun<'_> {
    /// Starts the new cluster, and checks its id and the roles of its nodes.
    pub(super) async fn prepare_dedicated_controller(&mut self) -> Option<Ledger> {
        self.discard_cluster();
        let brokers = self.nodes_except(CONTROLLER);
        for broker in &brokers {
            self.start_broker(*broker, BROKER_ONLY, CONTROLLER).await;
        }
        let options = StartOptions {
            roles: CONTROLLER_ONLY,
            cluster_id: Some(CLUSTER_ID.to_owned()),
            initial_controllers: Some(self.controllers(&[CONTROLLER])),
            ..StartOptions::default()
        };
        self.start_with(CONTROLLER, options).await;
        self.await_until("O91", "the brokers find their controller", |cluster| {
            brokers.iter().all(|broker| cluster.is_active_broker(*broker))
        })
        .await?;
        let image = self.image();
        let voters: Vec<_> =
            image.brokers().filter(|(_, broker)| broker.can_vote()).map(|(id, _)| id).collect();
        self.check(
            "O91",
            voters.is_empty(),
            format_args!("{voters:?} are registered as brokers that can vote"),
        )?;
        let cluster_id = image.cluster_id();
        self.check(
            "O91",
            cluster_id == Some(CLUSTER_ID),
            format_args!("the cluster has the id {cluster_id:?}"),
        )?;
        self.prepare_ledger(&brokers).await
    }

    /// Starts the node at `index` with the peer address of the node at `server` as its only way to the quorum.
    pub(super) async fn start_broker(&mut self, index: usize, roles: Roles, server: usize) {
        let bootstrap_servers = vec![self.cluster.machines[server].peer_address()];
        let initial_controllers = Some(Vec::new());
        self.start_with(
            index,
            StartOptions { roles, initial_controllers, bootstrap_servers, ..StartOptions::default() },
        )
        .await;
    }

    pub(super) async fn lose_controller(&mut self) -> Option<()> {
        let ledger = self.prepare_dedicated_controller().await?;
        self.recover_from_broker(ledger, self.observe_quorum()).await
    }

    /// Recovers the quorum from a broker, which must then get the controller role. The controller returns with an
    /// empty disk, and regains its vote without ever registering as a broker.
    pub(super) async fn recover_from_broker(&mut self, ledger: Ledger, lost: LostQuorum) -> Option<()> {
        let brokers = self.nodes_except(CONTROLLER);
        let index = *self.rng.pick(&brokers);
        self.kill_others(index);
        self.cluster.machines[CONTROLLER].wipe();
        self.stop_or_kill(index).await;
        let recovery = Recovery { wiped: vec![CONTROLLER], ..self.recover_intact(index, lost).await? };
        self.complete_recovery_from_broker(&recovery, ledger).await
    }

    /// Starts the recovered broker, the other brokers unless they run, and the empty controller.
    pub(super) async fn complete_recovery_from_broker(
        &mut self,
        recovery: &Recovery,
        ledger: Ledger,
    ) -> Option<()> {
        let brokers = self.nodes_except(CONTROLLER);
        let index = recovery.index;
        self.expect_refused_start(index, "and the only one").await?;
        let initial_controllers = Some(self.controllers(&[CONTROLLER]));
        self.cluster.machines[index]
            .set_start_options(StartOptions { initial_controllers, ..StartOptions::default() });
        self.start_survivor(recovery).await?;

        // The other brokers' logs name only the lost controller.
        for broker in &brokers {
            self.start_broker(*broker, if *broker == index { Roles::default() } else { BROKER_ONLY }, index)
                .await;
        }
        self.await_until("O90", "the brokers find the survivor", |cluster| {
            brokers.iter().all(|broker| cluster.is_active_broker(*broker))
        })
        .await?;
        self.start_broker(CONTROLLER, CONTROLLER_ONLY, index).await;
        let address = self.cluster.machines[CONTROLLER].peer_address();
        let id = self.id(CONTROLLER);
        self.await_until("O90", "the controller votes again, and its address is recorded", |cluster| {
            let voters =
                cluster.machines[index].node().map(|node| node.controller().voters()).unwrap_or_default();
            let endpoint = voters.get(id).and_then(|voter| voter.endpoints.first());
            cluster.has_voters(&[CONTROLLER, index])
                && endpoint.is_some_and(|endpoint| endpoint.host == address.host)
        })
        .await?;
        self.check(
            "O91",
            self.image().broker(id).is_none(),
            "a dedicated controller is registered as a broker",
        )?;
        self.expect_recovered(recovery, ledger, &brokers).await
    }
}
