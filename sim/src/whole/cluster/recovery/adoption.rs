//! The ending in which all nodes lose their metadata, and an operator adopts the brokers' logs (O101).
//!
//! A broker must delete exactly the logs whose removal its own history explains. It sets the others aside, and an
//! adoption brings their records back.

use super::clients::Ledger;
use super::dedicated_controller::CONTROLLER;
use super::{RecoveryRun, disk};
use crate::whole::client::RequestTarget;
use crate::whole::cluster::SimCluster;
use highwater_client::ClientError;
use highwater_core::ids::{PartitionIndex, TopicId};
use highwater_core::metadata::strays::{AdoptStrays, DeleteStrays, StrayTopic};
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;

impl RecoveryRun<'_> {
    /// Loses the metadata of all nodes. The operator adopts the topics from the brokers' logs, of which the first
    /// broker's are outdated, and deletes the logs of one topic.
    pub(super) async fn adopt_stray_logs(&mut self) -> Option<()> {
        let mut ledger = self.prepare_dedicated_controller().await?;
        let brokers = self.nodes_except(CONTROLLER);
        self.expect_explained_deletion(&brokers).await?;
        let unwanted = self.create_ledger("unwanted", &brokers).await?.topic.name;
        self.cluster.stop(brokers[0]).await;
        self.write(&mut ledger).await?;
        self.lose_all_metadata(&brokers).await?;
        let topics = self.list_strays(&brokers).await?;
        let has_all_copies =
            |topic: &StrayTopic| topic.id.0 == ledger.topic.id.0 && topic.logs.len() == brokers.len();
        self.check(
            "O101",
            topics.iter().any(has_all_copies),
            format_args!("only these logs are set aside: {topics:?}"),
        )?;
        for topic in topics {
            if topic.name.as_ref() == Some(&unwanted) {
                for (broker, log) in topic.logs {
                    self.send_control(RequestTarget::Broker(broker.0), DeleteStrays { logs: vec![log.id] })
                        .await?;
                }
            } else {
                self.adopt(&topic).await?;
            }
        }
        self.expect_adopted(ledger, &brokers).await
    }

    /// Deletes a topic while a broker is down. The broker must then delete its log, and not set it aside.
    async fn expect_explained_deletion(&mut self, brokers: &[usize]) -> Option<()> {
        let deleted = self.create_ledger("deleted", brokers).await?;
        let index = *self.rng.pick(brokers);
        self.stop_or_kill(index).await;
        self.delete_ledger(deleted).await?;
        self.cluster.start(index).await;
        self.await_until("L2", "the broker is in sync again", |cluster| {
            cluster.is_active_broker(index) && cluster.is_in_sync()
        })
        .await?;
        let strays = self.list_strays(brokers).await?;
        self.check(
            "O101",
            strays.is_empty(),
            format_args!("the logs of deleted topics are set aside: {strays:?}"),
        )
    }

    async fn lose_all_metadata(&mut self, brokers: &[usize]) -> Option<()> {
        self.suspend_oracles();
        self.all_nodes().into_iter().for_each(|node| self.kill(node));
        self.cluster.machines[CONTROLLER].wipe();
        self.cluster.start(CONTROLLER).await;
        for broker in brokers {
            disk::remove_metadata(&self.disk(*broker));
            self.cluster.start(*broker).await;
        }
        self.await_until("O101", "brokers without metadata join the new quorum", |cluster| {
            brokers.iter().all(|broker| cluster.is_active_broker(*broker))
        })
        .await
    }

    async fn adopt(&mut self, topic: &StrayTopic) -> Option<()> {
        let request = topic.adoption(topic.name.as_deref().unwrap_or_default());
        self.expect_invalid_adoptions_refused(&request).await?;
        let partitions = self.send_control(RequestTarget::Controller, request.clone()).await?;
        for (broker, preparation) in topic.preparations(&partitions) {
            self.send_control(RequestTarget::Broker(broker.0), preparation).await?;
            if self.rng.happens(250) {
                let index = broker.0 as usize - 1;
                self.kill(index);
                self.cluster.start(index).await;
            }
        }
        let request = AdoptStrays { validate_only: false, ..request };
        self.send_control(RequestTarget::Controller, request.clone()).await?;
        let repeated = self.send_control(RequestTarget::Controller, request.clone()).await?;
        self.check("O101", repeated.is_empty(), format_args!("a repeated adoption creates {repeated:?}"))?;
        self.expect_refused(AdoptStrays { name: "renamed".to_owned(), ..request }, ErrorCode::InvalidRequest)
            .await
    }

    async fn expect_invalid_adoptions_refused(&mut self, valid: &AdoptStrays) -> Option<()> {
        let holder = *valid.holders.values().next()?.first()?;
        let with_holders = |index, brokers| AdoptStrays {
            holders: SortedMap::from_iter([(PartitionIndex(index), brokers)]),
            ..valid.clone()
        };
        for (request, code) in [
            (with_holders(1, vec![holder]), ErrorCode::InvalidPartitions),
            (with_holders(i32::MAX, vec![holder]), ErrorCode::InvalidRequest),
            (with_holders(0, vec![holder, holder]), ErrorCode::InvalidReplicaAssignment),
            (with_holders(0, vec![self.id(CONTROLLER)]), ErrorCode::InvalidReplicaAssignment),
            (AdoptStrays { topic_id: TopicId([0; 16]), ..valid.clone() }, ErrorCode::InvalidRequest),
        ] {
            self.expect_refused(AdoptStrays { validate_only: false, ..request }, code).await?;
        }
        Some(())
    }

    async fn expect_refused(&mut self, request: AdoptStrays, expected: ErrorCode) -> Option<()> {
        let description = format!("{request:?} is not refused with {expected}");
        let is_refused = self.retry("refuse an invalid adoption", async move |client| {
            match client.connection(RequestTarget::Controller).await?.control(&request).await {
                Ok(_) => Some(false),
                Err(ClientError::Kafka(code, _)) if code == expected => Some(true),
                Err(_) => None,
            }
        });
        let is_refused = is_refused.await?;
        self.check("O101", is_refused, description)
    }

    async fn expect_adopted(&mut self, mut ledger: Ledger, brokers: &[usize]) -> Option<()> {
        self.await_until("O101", "the adopted replicas are in sync", SimCluster::is_in_sync).await?;
        let strays = self.list_strays(brokers).await?;
        self.check("O101", strays.is_empty(), format_args!("logs are still set aside: {strays:?}"))?;
        self.expect_records(&ledger).await?;
        self.expect_new_producer_id(None).await?;
        self.write(&mut ledger).await?;
        self.expect_records(&ledger).await
    }
}
