//! The endings in which a quorum runs without metadata that other nodes have seen committed. Those nodes must report
//! the conflict, must not register, and must retain their metadata (O100).

use super::dedicated_controller::CONTROLLER;
use super::procedure::Recovery;
use super::{ELECTION_MS, RecoveryRun, disk};
use crate::whole::cluster::SimCluster;
use crate::whole::machine::SimMachine;
use highwater_core::health::FindingKind;
use highwater_core::metadata::{ConfigResource, Plan, Record};
use highwater_core::quorum::HistoryPoint;

/// What happens to the disk of the dedicated controller.
#[derive(Clone, Copy, Debug)]
pub(super) enum ControllerLoss {
    Wiped,
    RolledBack,
}

/// A node that has seen metadata committed which the quorum is about to lose.
#[derive(Clone, Copy, Debug)]
struct Witness {
    index: usize,
    log_end: HistoryPoint,
}

impl SimCluster {
    fn metadata_log_end(&self, index: usize) -> Option<HistoryPoint> {
        self.machines[index]
            .node()?
            .controller()
            .inspect(|quorum, _| quorum.lineage_at(quorum.log_end()).tip())
    }
}

impl RecoveryRun<'_> {
    /// Lets the dedicated controller return without its latest metadata, under the same cluster id. The operator
    /// then recovers the quorum from a broker.
    pub(super) async fn lose_controller_history(&mut self, loss: ControllerLoss) -> Option<()> {
        let ledger = self.prepare_dedicated_controller().await?;
        let brokers = self.nodes_except(CONTROLLER);
        let snapshot = self.cluster.machines[CONTROLLER].snapshot_storage();
        let forgotten = self.create_ledger("forgotten", &brokers).await?;
        self.await_until("L2", "all replicas are in sync", SimCluster::is_in_sync).await?;
        let lost = self.observe_quorum();
        self.suspend_oracles();
        self.kill(CONTROLLER);
        self.cluster.run_for(ELECTION_MS / 4).await;
        let mut witnesses = Vec::new();
        for index in brokers {
            witnesses.push(Witness { index, log_end: self.cluster.metadata_log_end(index)? });
            if self.rng.happens(500) {
                self.kill(index);
            }
        }
        match loss {
            ControllerLoss::Wiped => self.cluster.machines[CONTROLLER].wipe(),
            ControllerLoss::RolledBack => self.cluster.machines[CONTROLLER].roll_back(&snapshot),
        }
        self.cluster.start(CONTROLLER).await;
        if self.rng.happens(500) {
            self.grow_metadata_log(lost.image.offset().0 as usize).await?;
        }
        for witness in witnesses {
            self.expect_conflict(witness).await?;
        }
        self.recover_from_broker(ledger, lost).await?;
        self.expect_records(&forgotten).await
    }

    /// Rolls back all voters but one that have acknowledged a topic. They form a majority with the voters that
    /// missed the topic, and none of them can know that. The last voter must detect it when it returns.
    pub(super) async fn roll_back_voters(&mut self) -> Option<()> {
        let ledger = self.prepare_voters(false).await?;
        let index = self.pick_node();
        let others = self.nodes_except(index);
        let (lagging, rolled_back) = others.split_at(others.len() / 2);
        let snapshots: Vec<_> =
            rolled_back.iter().map(|other| self.cluster.machines[*other].snapshot_storage()).collect();
        lagging.iter().for_each(|other| self.kill(*other));
        let forgotten = self.create_ledger("forgotten", &[index]).await?;
        self.suspend_oracles();
        let lost = self.kill_others(index);
        let witness = Witness { index, log_end: self.cluster.metadata_log_end(index)? };
        self.kill(index);
        for (other, snapshot) in rolled_back.iter().zip(&snapshots) {
            self.cluster.machines[*other].roll_back(snapshot);
        }
        for other in &others {
            self.cluster.start(*other).await;
        }
        self.await_until("L1", "the outdated voters form a quorum", |cluster| {
            others.iter().all(|other| cluster.is_active_broker(*other))
        })
        .await?;
        self.expect_conflict(witness).await?;
        self.all_nodes().into_iter().for_each(|node| self.kill(node));
        // Nodes with records from a forked history refuse to join, so the operator empties their disks.
        let wiped = self.wipe_others(index, others.len());
        let recovery = Recovery { wiped, ..self.recover_intact(index, lost).await? };
        self.start_survivor(&recovery).await?;
        self.complete_recovery(&recovery, ledger).await?;
        self.expect_records(&forgotten).await
    }

    /// Like [`Self::roll_back_voters`], but the voters restart after their snapshots, and the lagging voters know of
    /// that. They must wait for the last voter, with whose return the cluster continues without a recovery.
    pub(super) async fn roll_back_voters_past_a_restart(&mut self) -> Option<()> {
        let ledger = self.prepare_voters(false).await?;
        let index = self.pick_node();
        let others = self.nodes_except(index);
        let (lagging, rolled_back) = others.split_at(others.len() / 2);
        let mut snapshots = Vec::new();
        for other in rolled_back {
            snapshots.push(self.cluster.machines[*other].snapshot_storage());
            self.stop_or_kill(*other).await;
            self.start_voters().await?;
        }
        self.await_until("L2", "all replicas are in sync, and all nodes have the same metadata", |cluster| {
            cluster.is_in_sync() && cluster.has_equal_metadata()
        })
        .await?;
        lagging.iter().for_each(|other| self.kill(*other));
        let newest = self.create_ledger("newest", &[index]).await?;
        self.suspend_oracles();
        self.all_nodes().into_iter().for_each(|node| self.kill(node));
        for (other, snapshot) in rolled_back.iter().zip(&snapshots) {
            self.cluster.machines[*other].roll_back(snapshot);
        }
        for other in &others {
            self.cluster.start(*other).await;
        }
        self.expect_throughout(
            "O100",
            "rolled-back voters elect no controller",
            2 * ELECTION_MS,
            |cluster| {
                cluster
                    .machines
                    .iter()
                    .filter_map(SimMachine::node)
                    .all(|node| !node.controller().is_active())
            },
        )
        .await?;
        self.cluster.start(index).await;
        self.await_until("L2", "all nodes are active, and all replicas are in sync", |cluster| {
            (0..cluster.len()).all(|node| cluster.is_active_broker(node)) && cluster.is_in_sync()
        })
        .await?;
        self.expect_records(&ledger).await?;
        self.expect_records(&newest).await
    }

    /// Rolls the controller back past several elections, and removes the metadata with which a broker would have
    /// noticed that. The broker must stop because of its log's leader epoch, and must not truncate that log.
    pub(super) async fn force_broker_to_follow(&mut self) -> Option<()> {
        // Each restart takes at least one epoch, and the rolled-back controller uses fewer before the broker runs.
        const RESTARTS: usize = 4;
        self.prepare_dedicated_controller().await?;
        let index = *self.rng.pick(&self.nodes_except(CONTROLLER));
        let mut ledger = self.create_ledger("ahead", &[index]).await?;
        let snapshot = self.cluster.machines[CONTROLLER].snapshot_storage();
        for _ in 0..RESTARTS {
            self.cluster.stop(index).await;
            self.cluster.start(index).await;
            self.write(&mut ledger).await?;
        }
        self.suspend_oracles();
        self.cluster.stop(index).await;
        self.all_nodes().into_iter().for_each(|node| self.kill(node));
        self.cluster.machines[CONTROLLER].roll_back(&snapshot);
        self.cluster.start(CONTROLLER).await;
        disk::remove_metadata(&self.disk(index));
        let segments = |run: &Self| {
            let mut files = disk::essential_files(&run.disk(index));
            files.retain(|path, _| {
                path.extension().is_some_and(|it| it == "log") && !path.starts_with(disk::metadata_dir())
            });
            files
        };
        let before = segments(self);
        self.cluster.start(index).await;
        let node = self.node(index)?;
        self.await_until("O100", "a broker whose log is ahead of the metadata stops", |cluster| {
            cluster.machines[index].node().is_none()
        })
        .await?;
        let reason = node.halt_reason().unwrap_or_default();
        self.check("O100", reason.contains("rolled back"), format_args!("the broker stops with: {reason}"))?;
        self.check("O100", segments(self) == before, "a broker changes logs that are ahead of the metadata")
    }

    /// Appends `count` records at the dedicated controller.
    async fn grow_metadata_log(&mut self, count: usize) -> Option<()> {
        self.await_until("L1", "the controller is active", |cluster| {
            cluster.machines[CONTROLLER].node().is_some_and(|node| node.controller().is_active())
        })
        .await?;
        let resource = ConfigResource::Group("filler".to_owned());
        let records =
            vec![Record::Config { resource, name: "share.auto.offset.reset".to_owned(), value: None }; count];
        let task = self.cluster.machines[CONTROLLER].submit_plan(|_, _| Plan { records, response: () })?;
        self.cluster.await_task(task).await.map(drop)
    }

    /// Checks that the witness refuses the running quorum, before and after a restart.
    async fn expect_conflict(&mut self, witness: Witness) -> Option<()> {
        let Witness { index, log_end } = witness;
        for is_restarted in [false, true] {
            if is_restarted {
                self.stop_or_kill(index).await;
            }
            self.cluster.start(index).await;
            let node = self.node(index)?;
            let is_intact = |cluster: &SimCluster| cluster.metadata_log_end(index) == Some(log_end);
            self.await_until("O100", "a node reports that the quorum lacks its metadata", |cluster| {
                cluster.reports(index, FindingKind::HistoryRefused) || !is_intact(cluster)
            })
            .await?;
            self.expect_throughout(
                "O100",
                "a node retains its metadata, and does not register",
                ELECTION_MS / 2,
                |cluster| {
                    let has_registered = is_restarted && node.membership().epoch().is_some();
                    is_intact(cluster) && !has_registered && node.controller().active_controller().is_none()
                },
            )
            .await?;
        }
        Some(())
    }
}
