//! O65: after a leader in a healthy cluster is killed with `kill -9`, a producer with acks=all soon receives
//! acknowledgements again.

use super::{Cluster, truth};
use crate::whole::client::{Client, TopicInfo};
use crate::whole::machine::End;
use crate::whole::workload::writing;
use bytes::Bytes;
use madsim::runtime::NodeHandle;
use std::time::Duration;

/// The longest acceptable time until a new leader acknowledges writes. A takeover usually needs about a second.
/// If the killed node was also the active controller, an election comes first, and its votes may be split.
const TAKEOVER_MAX: Duration = Duration::from_secs(4);

impl Cluster {
    /// Kills the leader of the topic's first partition, checks how long the takeover lasts (O65), and restarts
    /// the node. Does nothing if the cluster cannot spare the node.
    pub(super) async fn audit_takeover(
        &mut self,
        clients: &NodeHandle,
        client: Client,
        topic: &TopicInfo,
    ) -> Option<()> {
        let image = self.newest_image()?;
        let state = truth::state_of(&image, topic.key(0))?;
        if state.isr.len() <= self.min_isr() || !self.can_lose_a_node() {
            return Some(());
        }
        let at =
            self.machines.iter().position(|machine| Some(machine.id()) == state.leader.map(|id| id.0))?;
        self.end(at, End::Kill);
        let took = self.watch(clients.spawn(write_again(client, topic.clone()))).await?;
        self.world.note(format_args!("another node has taken over after {took:?}"));
        if took > TAKEOVER_MAX {
            let what =
                format_args!("{} 0 accepts no records for {took:?} after its leader was killed", topic.name);
            self.world.history().complain("O65", what);
        }
        self.start(at).await;
        self.await_health().await;
        Some(())
    }
}

/// Retries a write until it is acknowledged, and returns the elapsed time. Gives up once that exceeds
/// [`TAKEOVER_MAX`].
async fn write_again(mut client: Client, topic: TopicInfo) -> Duration {
    const VALUE: &str = "taken over";
    client.world.history().sends(&topic, VALUE);
    let begun = client.world.now();
    loop {
        let offset = writing::write(&mut client, &topic, 0, &Bytes::from_static(VALUE.as_bytes())).await;
        let took = client.world.now().since(begun);
        if offset.is_some() || took > TAKEOVER_MAX {
            return took;
        }
        client.pause().await;
    }
}
