//! Starts a second process with the id of a running node, on the machine of a stopped node. The cluster must
//! reject that process, and keep the original as it is (O92).

use crate::shared::disk::SimDisk;
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::cluster::oracle_state;
use crate::whole::machine::CrashKind;

/// The time for which the host stays down before the second process starts.
const HOST_DOWN_MS: u64 = 2000;
/// The time for which the second process runs. It includes a retry after a rejected handshake.
const DUPLICATE_MS: u64 = 5000;
const POLL_INTERVAL_MS: u64 = 50;

/// The disk on which the second process starts.
#[derive(Clone, Copy, Debug)]
enum DuplicateDisk {
    Empty,
    CopyOfOriginal,
}

impl DisasterRun<'_> {
    pub(in crate::whole::cluster) async fn audit_duplicate_node_id(&mut self) -> Option<()> {
        self.run_duplicate(DuplicateDisk::Empty).await
    }

    pub(in crate::whole::cluster) async fn audit_cloned_node(&mut self) -> Option<()> {
        self.run_duplicate(DuplicateDisk::CopyOfOriginal).await
    }

    /// Does nothing unless the quorum can do without the stopped node.
    async fn run_duplicate(&mut self, disk: DuplicateDisk) -> Option<()> {
        if !self.cluster.can_lose_a_node() {
            return Some(());
        }
        let host = self.rng.below(self.cluster.len() as u64) as usize;
        let original = (host + 1) % self.cluster.len();
        self.cluster.stop(host).await;
        self.cluster.run_for(HOST_DOWN_MS).await;
        let node = self.cluster.machines[original].node()?.clone();
        let attached = match disk {
            DuplicateDisk::Empty => SimDisk::new(self.rng.next_u64()),
            DuplicateDisk::CopyOfOriginal => self.cluster.copy_disk(original, &mut self.rng),
        };
        // A copy also calls the original. If it cannot, the other nodes alone must reject it.
        let is_original_hidden = self.rng.happens(700);
        self.cluster.set_link_blocked(host, original, is_original_hidden);
        let own_storage = self.cluster.machine(host).attach_disk(attached);
        self.cluster.machine(host).start_duplicate_of(&node).await;
        let mut is_evicted = false;
        for _ in 0..DUPLICATE_MS / POLL_INTERVAL_MS {
            self.cluster.run_for(POLL_INTERVAL_MS).await;
            let image = self.cluster.newest_image();
            is_evicted |=
                image.is_none_or(|it| !oracle_state::is_active(&self.cluster.machines[original], &it));
        }
        let is_reported = self.cluster.machines.iter().filter_map(|it| it.node()).any(|witness| {
            witness.peers().statuses().iter().any(|status| status.id == node.id() && status.has_duplicate)
        });
        // A process on the configured port announces the node's configured address. If the original has left that
        // address, the other nodes cannot tell which process is the copy. They reject the second, but let it retry.
        let may_be_original = self.cluster.machines[host].is_at_configured_port()
            && !self.cluster.machines[original].is_at_configured_port();
        let machine = self.cluster.machine(host);
        // A process with an empty disk knows only the nodes that its settings name, and may reach none of them.
        let mut can_copy_restart = false;
        if is_reported && !may_be_original {
            machine.crash(CrashKind::Kill);
            machine.start_duplicate_of(&node).await;
            can_copy_restart = machine.start_error().is_none_or(|error| !error.contains("is a copy"));
        }
        machine.reattach(own_storage);
        let description = format_args!("node {} is evicted by a second process ({disk:?})", node.id());
        self.cluster.require("O92", !is_evicted, description)?;
        self.cluster.require("O92", !can_copy_restart, "a copy of a running node starts a second time")?;
        let must_be_reported = matches!(disk, DuplicateDisk::CopyOfOriginal);
        self.cluster.require("O92", is_reported || !must_be_reported, "no node reports a second process")?;
        self.cluster.world.net.unblock_all();
        self.cluster.start(host).await;
        self.cluster.await_health().await;
        (!self.cluster.world.is_stopping()).then_some(())
    }
}
