//! The endings of a run that test the object store.

mod lost_chunk;

use super::SimCluster;
use super::disaster_run::DisasterRun;
use crate::shared::rng::Rng;
use crate::shared::scenario::StoreEnding;
use madsim::runtime::NodeHandle;

impl SimCluster {
    /// Runs `ending` on a healthy cluster whose clients have finished. Returns `None` if it ends early, after a
    /// violation or because a precondition does not hold.
    pub(super) async fn run_store_ending(
        &mut self,
        ending: StoreEnding,
        clients: &NodeHandle,
        rng: Rng,
    ) -> Option<()> {
        match ending {
            StoreEnding::RestoredCluster => self.restore_from_copy(clients, rng).await,
            StoreEnding::RestoredTopic => self.restore_deleted_topic(clients, rng).await,
            StoreEnding::LostChunk => DisasterRun { cluster: self, clients, rng }.lose_chunk().await,
        }
    }
}
