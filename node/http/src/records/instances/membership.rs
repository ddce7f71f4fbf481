//! Keeps an instance's partitions in step with its group, or with the metadata, and commits.
//!
//! A subscriber is a member of the protocol of KIP-848. Its joins never block, and the coordinator
//! notices new topics and partitions.

use super::coordinator::Offsets;
use super::fetches::Fetches;
use super::instance::{BoxedResult, Instance};
use super::source::{READ_OPERATIONS, Source, may_read, resolve};
use super::{BACKOFF, LEAVE_TIMEOUT, unavailable};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::security::Resource;
use highwater_core::sorted::SortedSet;
use highwater_rest::RestApiError;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Shorter than the coordinator's interval, because moving a partition takes a heartbeat from each of two members.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(900);
/// How long a subscription waits for partitions. By default a coordinator assigns at most once a second, and a
/// member may get no partition.
const ASSIGNMENT_WAIT_MAX: Duration = Duration::from_millis(1500);

impl Instance {
    /// Applies a new source, and waits briefly for a partition of each existing topic in `topics`.
    pub(super) async fn join(&mut self, topics: &[String]) -> Result<(), RestApiError> {
        let deadline = Instant::now() + ASSIGNMENT_WAIT_MAX.min(self.gateway.settings.request_timeout / 2);
        let subscribed: SortedSet<_> =
            topics.iter().filter_map(|name| Some(self.image_at_start.topic(name)?.id)).collect();
        loop {
            self.heartbeat_due = Instant::now();
            self.maintain_membership().await?;
            let assigned_topics = self.progress.partitions().keys().map(|at| at.topic_id).collect();
            let is_ready = subscribed.is_subset(&assigned_topics)
                && !self.progress.error().is_some_and(RestApiError::is_retriable);
            if is_ready || Instant::now() >= deadline {
                return Ok(());
            }
            sleep(2 * BACKOFF).await;
        }
    }

    /// Sends a heartbeat if one is due, releases revoked partitions, and resolves missing positions.
    pub(super) fn maintain_membership(&mut self) -> BoxedResult<'_> {
        Box::pin(async move {
            let is_due = Instant::now() >= self.heartbeat_due;
            if !is_due && !self.progress.can_release() {
                return Ok(());
            }
            if matches!(self.source, Source::Nothing) || !self.may_use_group() {
                return self.leave().await;
            }
            self.registration.require_ownership().await?;
            let updated = self.update_partitions().await;
            self.heartbeat_due = Instant::now() + HEARTBEAT_INTERVAL;
            updated?;
            self.find_positions().await
        })
    }

    async fn update_partitions(&mut self) -> Result<(), RestApiError> {
        // The second iteration reports the partitions that the first has released.
        loop {
            if let Source::Partitions(named) = &self.source {
                let image = self.gateway.node.image();
                self.progress.assign(&named.iter().filter_map(|it| resolve(&image, it).ok()).collect());
            } else {
                self.heartbeat().await?;
            }
            if !self.progress.can_release() {
                return Ok(());
            }
            self.commit_automatically().await?;
            self.progress.release();
        }
    }

    async fn heartbeat(&mut self) -> Result<(), RestApiError> {
        let topics = self.source.topics(&self.gateway, &self.caller).await?;
        let owned = Vec::from_iter(self.progress.partitions().keys().copied());
        let Some(assigned) = self.coordinator.heartbeat(topics, &owned).await? else {
            self.progress.lose_all();
            return Err(unavailable("The group has removed this instance, which now joins again"));
        };
        self.progress.assign(&assigned);
        Ok(())
    }

    pub(super) fn leave(&mut self) -> BoxedResult<'_> {
        Box::pin(async move {
            self.commit_automatically().await?;
            self.coordinator.leave().await?;
            self.progress.lose_all();
            self.fetches = Fetches::default();
            Ok(())
        })
    }

    pub(super) async fn leave_if_possible(&mut self) {
        let attempts = async {
            while self.leave().await.is_err() {
                sleep(BACKOFF).await;
            }
        };
        // If the coordinator remains unreachable, the member's session times out.
        let _ = timeout(LEAVE_TIMEOUT, attempts).await;
    }

    fn may_use_group(&self) -> bool {
        READ_OPERATIONS
            .into_iter()
            .all(|operation| self.caller.is_allowed(operation, Resource::group(&self.registration.id.group)))
    }

    /// Commits the finished records if automatic commits are enabled. Returns only retriable errors: as in Kafka's
    /// consumer, a rejected commit does not stop consumption.
    pub(super) async fn commit_automatically(&mut self) -> Result<(), RestApiError> {
        if !self.settings.auto_commit || !self.may_use_group() || self.registration.is_lost() {
            return Ok(());
        }
        match self.commit(self.readable(self.progress.done_and_uncommitted())).await {
            Err(error) if !error.is_retriable() => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    let id = &self.registration.id;
                    tracing::warn!(
                        group = id.group,
                        instance = id.name,
                        "a consumer instance's automatic commit has failed: {error}"
                    );
                }
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Prepares offsets for a commit. Omits topics that were deleted or that the owner may no longer read.
    pub(super) fn readable(&self, mut offsets: Vec<(TopicPartition, Offset)>) -> Offsets {
        let image = self.gateway.node.image();
        offsets.retain(|(at, _)| {
            image.topic_by_id(at.topic_id).is_some_and(|topic| may_read(&self.caller, &topic.name))
        });
        offsets
            .into_iter()
            .map(|(at, offset)| (at, (self.progress.with_epoch(at, offset), String::new())))
            .collect()
    }

    pub(super) fn commit(&mut self, offsets: Offsets) -> BoxedResult<'_> {
        Box::pin(async move {
            if offsets.is_empty() {
                return Ok(());
            }
            self.registration.require_ownership().await?;
            self.coordinator.commit(&offsets).await?;
            for (at, (position, _)) in offsets {
                if let Some(cursor) = self.progress.partition_mut(at) {
                    cursor.record_commit(position.offset);
                }
            }
            Ok(())
        })
    }
}
