//! The loss of a chunk whose records have left all disks.

use crate::shared::tier::StoredManifest;
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::cluster::oracle_state;

impl DisasterRun<'_> {
    /// Deletes one uploaded object of records (a chunk) from the object store. Checks that readers are notified
    /// of the lost offsets and receive all other records, and that uploads continue.
    pub(super) async fn lose_chunk(&mut self) -> Option<()> {
        let (disaster_client, _) = self.create_topic(self.cluster.len().min(3), false).await?;
        let disaster_client = self.run_client(disaster_client.write(30)).await?;
        self.cluster.run_for(1500).await;
        let (world, key) = (self.cluster.world.clone(), disaster_client.topic.key(0));
        let (id, pointer) = (oracle_state::topic_partition_of(key), self.tiered_pointer(key)?);
        let lost = {
            let mut model = world.store()?.model.lock();
            let chunk = *self.rng.pick(&StoredManifest::read(model.objects(), id, &pointer).ok()?.chunks);
            model.destroy(&chunk.name(id).to_string());
            chunk.start.0..chunk.end.0
        };
        let disaster_client = self.run_client(disaster_client.write(10)).await?;
        let disaster_client = self.expect_loss_reported(disaster_client, &lost).await?;
        self.cluster.run_for(1500).await;
        let end = self.tiered_pointer(key)?.end.0;
        let is_uploaded = disaster_client.acked.keys().all(|offset| *offset < end);
        self.check(is_uploaded, format_args!("offsets {lost:?} are lost, and the upload stops at {end}"))
    }
}
