//! Reads the log and the committed offsets through Kafka's protocol, so that the oracles do not rely on the HTTP port.

use super::model::{HttpModel, TopicLog, Verdict, violation};
use super::{GROUPS, HttpRun, PARTITIONS};
use crate::whole::client::{SimClient, TopicInfo};
use crate::whole::workload::group::fetch_committed_offsets;
use crate::whole::workload::reading::{LATEST, list_offset, read_from};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long streams and groups may take to reach the end of the log in a healthy cluster.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Auditor {
    client: SimClient,
    model: Arc<Mutex<HttpModel>>,
    topic: TopicInfo,
    /// The records read so far. An abandoned request may still append more after the producers have stopped.
    log: TopicLog,
}

impl HttpRun {
    pub(super) fn auditor(&mut self, topic: &TopicInfo) -> Auditor {
        let client = self.kafka_client("auditor");
        Auditor { client, model: self.model.clone(), topic: topic.clone(), log: TopicLog::default() }
    }

    /// Checks the log (O115), and waits until each stream matches it (O117). The producers must have stopped.
    pub(super) async fn audit_log_and_streams(&mut self, topic: &TopicInfo) -> Option<()> {
        let auditor = self.auditor(topic);
        self.await_audit(auditor.await_streams()).await
    }

    /// Waits until each group has committed the end of the log (L14), and checks what it has received (O116).
    pub(super) async fn audit_groups(&mut self, topic: &TopicInfo) -> Option<()> {
        let auditor = self.auditor(topic);
        self.await_audit(auditor.await_groups()).await
    }

    async fn await_audit(&mut self, audit: impl Future<Output = Verdict> + Send + 'static) -> Option<()> {
        if let Err(found) = self.cluster.await_task(self.clients.spawn(audit)).await? {
            self.cluster.world.history().report_violation(found.oracle, found.description);
        }
        (!self.cluster.world.is_stopping()).then_some(())
    }
}

impl Auditor {
    /// Checks the committed offsets during the faults, before a redelivery can hide a premature commit.
    pub(super) async fn watch_commits(mut self) {
        loop {
            for (group, _) in GROUPS {
                let Some(offsets) = self.committed_offsets(group).await else { continue };
                if let Err(found) = self.check_commits(group, offsets) {
                    self.client.world.history().report_violation(found.oracle, found.description);
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn await_streams(mut self) -> Verdict {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            self.read_log().await;
            self.model.lock().check_writes(&self.log)?;
            let verdict = self.model.lock().check_streams(&self.log);
            if verdict.is_ok() || Instant::now() > deadline {
                return verdict;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn await_groups(mut self) -> Verdict {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        for (group, _) in GROUPS {
            loop {
                self.read_log().await;
                let ends = self.log.each_ref().map(Vec::len);
                let committed = self.committed_offsets(group).await;
                if committed == Some(ends) {
                    self.check_commits(group, ends)?;
                    break;
                }
                if Instant::now() > deadline {
                    return violation(
                        "L14",
                        format_args!("group {group} stays at {committed:?} of {ends:?}"),
                    );
                }
                sleep(CHECK_INTERVAL).await;
            }
        }
        self.model.lock().check_polled(&self.log)
    }

    fn check_commits(&self, group: &str, offsets: [usize; PARTITIONS]) -> Verdict {
        let model = self.model.lock();
        (0..PARTITIONS).try_for_each(|partition| model.check_commit(group, partition, offsets[partition]))
    }

    /// Returns 0 for a partition without a committed offset, and `None` if the request fails.
    async fn committed_offsets(&mut self, group: &str) -> Option<[usize; PARTITIONS]> {
        let partitions = Vec::from_iter(0..self.topic.partitions);
        let topics = std::slice::from_ref(&self.topic);
        let mut offsets = [0; PARTITIONS];
        for (partition, offset) in
            fetch_committed_offsets(&mut self.client, group, topics, &partitions).await?
        {
            offsets[partition as usize] = offset.max(0) as usize;
        }
        Some(offsets)
    }

    /// Extends `self.log` to the current end of each partition.
    async fn read_log(&mut self) {
        for partition in 0..self.topic.partitions {
            while self.try_read_partition(partition).await.is_none() {
                self.client.back_off().await;
            }
        }
    }

    async fn try_read_partition(&mut self, partition: i32) -> Option<()> {
        let end = list_offset(&mut self.client, &self.topic, partition, LATEST).await?.offset;
        let log = &mut self.log[partition as usize];
        while (log.len() as i64) < end {
            for record in read_from(&mut self.client, &self.topic, partition, log.len() as i64).await?.records
            {
                assert_eq!(record.offset.0, log.len() as i64, "the topic has no gaps between its offsets");
                let value = record.value.unwrap_or_default();
                log.push(serde_json::from_slice(&value).expect("each value is the id of its record"));
            }
        }
        Some(())
    }
}
