//! Replaces the log while the streams hold its event ids: restores all disks from snapshots, or recreates the topic.
//!
//! A restored cluster reuses both offsets and leader epochs. The seed decides how many records and elections each
//! history has, so that an id can be before, at or beyond the new end of the log, and likewise for its epoch.

use super::model::RecordId;
use super::{HttpRun, TOPIC};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::machine::SimMachine;
use crate::whole::workload::admin;
use highwater_protocol::messages::{DeleteTopicState, DeleteTopicsRequest};

impl HttpRun {
    /// The producers must have stopped.
    pub(super) async fn roll_back_under_streams(&mut self) {
        if self.rng.happens(700) {
            self.kill_nodes();
        }
        let snapshots = Vec::from_iter(self.cluster.machines.iter().map(SimMachine::snapshot_storage));
        let first_lost = self.model.lock().next_id();
        self.write_history().await;

        self.kill_nodes();
        // The oracles that inspect nodes assume that no committed record or metadata is ever lost.
        self.cluster.disable_oracles();
        for (machine, snapshot) in self.cluster.machines.iter_mut().zip(&snapshots) {
            machine.roll_back(snapshot);
        }
        self.expect_loss(first_lost);
        self.write_history().await;
        self.resume_streams();
    }

    /// Returns the new topic. The producers must have stopped.
    pub(super) async fn recreate_under_streams(&mut self, old: TopicInfo) -> Option<TopicInfo> {
        self.expect_loss(0);
        let client = self.kafka_client("topic-admin");
        let topic = self.cluster.await_task(self.clients.spawn(recreate(client, old))).await??;
        self.cluster.await_health().await;
        self.start_producers();
        self.cluster.run_for(self.rng.within(100, 500)).await;
        self.stop_producers();
        self.resume_streams();
        Some(topic)
    }

    /// Notifies the model of the loss, and keeps most streams from reconnecting until the log has grown again.
    fn expect_loss(&mut self, first_lost: RecordId) {
        let mut model = self.model.lock();
        model.roll_back(first_lost);
        model.streams.iter_mut().for_each(|stream| stream.is_offline = self.rng.happens(650));
    }

    fn resume_streams(&self) {
        self.model.lock().streams.iter_mut().for_each(|stream| stream.is_offline = false);
    }

    /// Starts the nodes and writes records, sometimes with a restart in between, which raises the leader epochs.
    async fn write_history(&mut self) {
        self.start_nodes().await;
        self.start_producers();
        if self.rng.happens(300) {
            self.cluster.run_for(self.rng.within(0, 600)).await;
            self.kill_nodes();
            self.start_nodes().await;
        }
        self.cluster.run_for(self.rng.within(200, 1500)).await;
        self.stop_producers();
    }
}

async fn recreate(mut client: SimClient, old: TopicInfo) -> Option<TopicInfo> {
    let topics = vec![DeleteTopicState { name: None, topic_id: old.id }];
    let request = DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
    loop {
        client.send(RequestTarget::Controller, &request).await;
        let topic = admin::create(&mut client, TOPIC, old.partitions, &[]).await?;
        if topic.id != old.id {
            return Some(topic);
        }
    }
}
