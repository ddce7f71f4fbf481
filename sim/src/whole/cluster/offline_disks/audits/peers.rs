//! Faults of one machine that only the other nodes can reveal: a clock that is wrong from boot (O105), and a peer
//! port behind a firewall (O106).

use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::cluster::{SimCluster, oracle_state};
use highwater_core::health::FindingKind;
use highwater_core::ids::{BrokerId, Offset};

/// More than any retention of a run.
const CLOCK_AHEAD_MS: i64 = 400 * 24 * 3_600_000;

const CLOCK_BEHIND_MS: i64 = 2 * 3_600_000;
const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// A time in which retention runs several times.
const RETENTION_MS: u64 = 1500;

/// A time in which a node changes to the connections that it has accepted.
const FALLBACK_MS: u64 = 2000;

impl DisasterRun<'_> {
    /// Starts the only replica of a partition with a clock that is far ahead. It must report that, and retain its
    /// records.
    pub(in crate::whole::cluster) async fn audit_wrong_clock(&mut self) -> Option<()> {
        if self.cluster.len() < 2 {
            return Some(());
        }
        let (client, indexes) = self.create_local_topic(1).await?;
        let index = indexes[0];
        self.boot_with_clock(index, CLOCK_AHEAD_MS).await?;
        self.cluster.run_for(RETENTION_MS).await;
        let log_start =
            self.replica(index, client.topic.key(0))?.inspect(|replica, _| replica.log_start()).ok()?;
        let description = format_args!("a wrong clock deletes the records before offset {}", log_start.0);
        self.cluster.require("O105", log_start == Offset::ZERO, description)?;
        // Two nodes cannot tell which of their clocks is wrong.
        let suspects = if self.cluster.len() == 2 { vec![0, 1] } else { vec![index] };
        self.wait_until("O105", "exactly the wrong clock is reported", |cluster| {
            cluster.skewed_nodes() == suspects
        })
        .await?;
        if self.cluster.len() > 2 {
            self.audit_slow_clock(index).await?;
        }
        self.boot_with_clock(index, 0).await?;
        self.wait_until("O105", "no correct clock is reported", |cluster| cluster.skewed_nodes().is_empty())
            .await?;
        self.delete_topic(&client.topic).await
    }

    /// Starts a node with a clock that is behind. It must stamp the time of the other nodes.
    async fn audit_slow_clock(&mut self, index: usize) -> Option<()> {
        self.boot_with_clock(index, -CLOCK_BEHIND_MS).await?;
        self.wait_until("O105", "a slow clock is reported, and stamps the majority's time", |cluster| {
            let timestamp =
                |index: usize| cluster.machines[index].node().map(|node| node.clock().timestamp().0);
            let timestamps = timestamp(index).zip(timestamp((index + 1) % cluster.len()));
            let is_corrected =
                timestamps.is_some_and(|(own, other)| own.abs_diff(other) < CLOCK_TOLERANCE_MS);
            is_corrected && cluster.skewed_nodes() == [index]
        })
        .await
    }

    /// Restarts a node without the time of its last run, so that it cannot detect a jump.
    async fn boot_with_clock(&mut self, index: usize, ahead_ms: i64) -> Option<()> {
        self.cluster.stop(index).await;
        self.cluster.machines[index].remove_checkpoints();
        self.cluster.machines[index].set_clock(ahead_ms);
        self.start_and_register(index).await
    }

    /// Drops all connections to a replica's peer port, while that node still reaches the others. The partition must
    /// stay fully replicated, and all other nodes must report the address.
    pub(in crate::whole::cluster) async fn audit_firewalled_node(&mut self) -> Option<()> {
        if self.cluster.len() < 2 {
            return Some(());
        }
        let (client, indexes) = self.create_local_topic(2).await?;
        let index = *self.rng.pick(&indexes);
        let key = client.topic.key(0);
        self.cluster.world.record_key_event(format_args!("node {} is behind a firewall", index + 1));
        self.cluster.world.net.set_firewalled(Some(self.cluster.ip(index)));
        if self.rng.happens(500) {
            self.cluster.stop(index).await;
            self.cluster.start(index).await;
        }
        self.cluster.run_for(FALLBACK_MS).await;
        self.wait_until(
            "O106",
            "a node behind a firewall is in sync, and its address is reported",
            |cluster| {
                let machine = &cluster.machines[index];
                let is_in_sync = cluster
                    .newest_image()
                    .is_some_and(|image| oracle_state::is_in_sync_everywhere(machine, &image));
                is_in_sync && cluster.unreachable_reports(index) == cluster.len() - 1
            },
        )
        .await?;
        let client = self.run_client(client.write(15)).await?;
        let isr = self.partition_state(key)?.isr;
        self.cluster.require("O106", isr.len() == 2, format_args!("a firewall shrinks an ISR to {isr:?}"))?;
        self.cluster.world.net.set_firewalled(None);
        self.wait_until("O106", "no reachable address is reported", |cluster| {
            cluster.unreachable_reports(index) == 0
        })
        .await?;
        self.delete_topic(&client.topic).await
    }
}

impl SimCluster {
    /// Returns the indexes of the nodes that report their clock.
    fn skewed_nodes(&self) -> Vec<usize> {
        (0..self.len()).filter(|index| self.reports(*index, FindingKind::ClockSkew)).collect()
    }

    /// Returns how many nodes report the address of the node at `index` as unreachable.
    fn unreachable_reports(&self, index: usize) -> usize {
        let id = BrokerId(self.machines[index].id());
        let nodes = self.machines.iter().filter_map(|machine| machine.node());
        let findings = nodes.flat_map(|node| node.health_findings());
        findings
            .filter(|finding| {
                finding.node == id && finding.kind == FindingKind::PeerAddressUnreachable.name()
            })
            .count()
    }
}
