//! O65: after a leader in a healthy cluster is killed with `kill -9`, a producer with acks=all soon receives
//! acknowledgements again.

use super::{SimCluster, oracle_state};
use crate::whole::client::{SimClient, TopicInfo};
use crate::whole::client_host::ClientHost;
use crate::whole::machine::CrashKind;
use crate::whole::workload::writing;
use bytes::Bytes;
use std::time::Duration;

/// The longest acceptable time until a new leader acknowledges writes. A takeover usually needs about a second.
/// If the killed node was also the active controller, an election comes first, and its votes may be split.
const TAKEOVER_MAX: Duration = Duration::from_secs(4);

impl SimCluster {
    /// Kills the leader of the topic's first partition, checks that a new leader acknowledges a write within
    /// `TAKEOVER_MAX` (O65), and restarts the node. Does nothing if the partition's ISR or the metadata quorum
    /// cannot spare a node.
    pub(super) async fn audit_takeover(
        &mut self,
        clients: &ClientHost,
        client: SimClient,
        topic: &TopicInfo,
    ) -> Option<()> {
        let image = self.newest_image()?;
        let state = oracle_state::partition_state(&image, topic.key(0))?;
        if state.isr.len() <= self.min_isr() || !self.can_lose_a_node() {
            return Some(());
        }
        let index =
            self.machines.iter().position(|machine| Some(machine.id()) == state.leader.map(|id| id.0))?;
        self.crash(index, CrashKind::Kill);
        let elapsed = self.await_task(clients.spawn(time_until_acknowledged(client, topic.clone()))).await?;
        self.world.record_key_event(format_args!("another node has taken over after {elapsed:?}"));
        if elapsed > TAKEOVER_MAX {
            let description = format_args!(
                "{} 0 accepts no records for {elapsed:?} after its leader was killed",
                topic.name
            );
            self.world.history().report_violation("O65", description);
        }
        self.start(index).await;
        self.await_health().await;
        Some(())
    }
}

/// Retries a write until it is acknowledged, and returns the elapsed time. Gives up once that exceeds
/// [`TAKEOVER_MAX`].
async fn time_until_acknowledged(mut client: SimClient, topic: TopicInfo) -> Duration {
    const VALUE: &str = "taken over";
    client.world.history().record_send(&topic, VALUE);
    let started_at = client.world.now();
    loop {
        let offset = writing::write(&mut client, &topic, 0, &Bytes::from_static(VALUE.as_bytes())).await;
        let elapsed = client.world.now().since(started_at);
        if offset.is_some() || elapsed > TAKEOVER_MAX {
            return elapsed;
        }
        client.back_off().await;
    }
}
