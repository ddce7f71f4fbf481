//! Determines which store a cluster uses, and under which identity.
//!
//! URLs cannot show that the cluster and the command use the same store, because a directory may be mounted
//! elsewhere and an endpoint has many names. The command therefore compares ownership markers. Copies of a store
//! share those, so a [probe](super::StoreProbe) confirms the result before the command writes.

use super::{
    POLL_INTERVAL, RestoreActivity, RestoreCommand, RestoreError, RestoreHost, RestoreStore, RestoreTarget,
};
use crate::ownership::{self, OwnershipMarker, StoreOwner};
use highwater_core::metadata::restoration::RestoreTargetSummary;
use std::time::Duration;

/// How long the active controller may take to read the newest ownership marker.
const MARKER_WAIT_MAX: Duration = Duration::from_secs(20);

/// A cluster that is known to use a given store.
pub(super) struct IdentifiedCluster {
    pub(super) summary: RestoreTargetSummary,
    /// The identity under which the cluster owns, or would own, the store.
    pub(super) identity: StoreOwner,
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Opens the cluster's own store if the restore is read-only. The cluster must own that store. It may own
    /// the source only in a topic restore.
    pub(super) async fn open_own_store<T: RestoreTarget>(
        &self,
        target: &T,
    ) -> Result<Option<RestoreStore>, T::Error> {
        if !self.params.is_read_only {
            return Ok(None);
        }
        let summary = target.summary().await?;
        let home = target.open_store(summary.store_url.as_ref().ok_or(RestoreError::NoOwnStore)?)?;
        // A cluster that has just started may not have written its marker yet.
        self.poll_summary(target, summary, |summary| summary.ownership_marker.is_some()).await?;
        let marker = self.newest_marker(&home).await?;
        let identity = self.await_marker(target, &home, &marker).await?.identity;
        if marker.owner != identity
            || (self.params.topic.is_none()
                && self.identify_owner(self.source).await?.marker.owner == identity)
        {
            return Err(RestoreError::NoSeparateStore { url: home.url }.into());
        }
        Ok(Some(home))
    }

    /// Returns whether the source is `home` or a copy of it, which may predate a restore of the cluster.
    pub(super) async fn is_own_source(&self, home: &RestoreStore) -> Result<bool, RestoreError> {
        if !self.params.is_read_only {
            return Ok(true);
        }
        let source = self.identify_owner(self.source).await?.marker;
        let reading = ownership::has_owned(&*home.store, &source.owner);
        self.request(home, "reading the ownership markers", reading).await
    }

    /// Waits until the cluster has read `marker`, the newest ownership marker of `store`, in its own store.
    pub(super) async fn await_marker<T: RestoreTarget>(
        &self,
        target: &T,
        store: &RestoreStore,
        marker: &OwnershipMarker,
    ) -> Result<IdentifiedCluster, T::Error> {
        // Until the controller responds, the command waits for the controller, and not for the marker.
        let summary = target.summary().await?;
        // A marker never changes, so one with the same generation and another owner is in another store.
        let is_decided = |summary: &RestoreTargetSummary| {
            summary.ownership_marker.is_some_and(|(generation, mark)| {
                generation == marker.generation && (mark != marker.owner.mark || summary.store_mark.is_some())
            })
        };
        let summary = self.poll_summary(target, summary, is_decided).await?;
        let url = store.url.clone();
        let error = match (summary.store_url.clone(), summary.ownership_marker, summary.store_mark) {
            (None, ..) => RestoreError::NoStore { url },
            (_, Some(seen), Some(mark)) if seen == (marker.generation, marker.owner.mark) => {
                let identity = StoreOwner { cluster_id: summary.cluster_id.clone(), mark };
                return Ok(IdentifiedCluster { summary, identity });
            }
            (Some(cluster_url), Some(_), _) => RestoreError::DifferentStore { cluster_url, url },
            (Some(cluster_url), None, _) => RestoreError::MarkerUnread { url: cluster_url },
        };
        Err(error.into())
    }

    /// Refreshes `summary` until `is_ready` accepts it, the cluster has no store, or [`MARKER_WAIT_MAX`] has passed.
    async fn poll_summary<T: RestoreTarget>(
        &self,
        target: &T,
        mut summary: RestoreTargetSummary,
        is_ready: impl Fn(&RestoreTargetSummary) -> bool,
    ) -> Result<RestoreTargetSummary, T::Error> {
        let deadline = self.host.now().mono + MARKER_WAIT_MAX;
        let polling = async move {
            while summary.store_url.is_some() && !is_ready(&summary) && self.host.now().mono < deadline {
                self.host.sleep(POLL_INTERVAL).await;
                summary = target.summary().await?;
            }
            Ok(summary)
        };
        self.host.perform(RestoreActivity::AwaitingMarker, polling).await
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ImportMode, ProbeLookup, RestoreParams, StoreProbe};
    use super::*;
    use crate::control::BackupOverview;
    use crate::memory::{MemoryStore, run_ready};
    use highwater_core::coordinator::schemas::ExportedVersion;
    use highwater_core::ids::TopicId;
    use highwater_core::metadata::restoration::RestorePayload;
    use highwater_core::time::{Instant, Now, Timestamp};
    use std::cell::Cell;
    use std::sync::Arc;

    /// A new cluster that writes its ownership marker after `delay`, and the clock of the test.
    #[derive(Default)]
    struct StartingCluster {
        store: Arc<MemoryStore>,
        delay: Duration,
        elapsed: Cell<Duration>,
    }

    impl RestoreHost for StartingCluster {
        fn now(&self) -> Now {
            Now { mono: Instant::ZERO + self.elapsed.get(), wall: Timestamp(0) }
        }
        async fn sleep(&self, duration: Duration) {
            self.elapsed.set(self.elapsed.get() + duration);
        }
        async fn perform<T>(&self, _: RestoreActivity<'_>, work: impl Future<Output = T>) -> T {
            work.await
        }
        fn warn_skipped_backup(&self, _: &str) {}
    }

    impl RestoreTarget for StartingCluster {
        type Error = RestoreError;

        async fn summary(&self) -> Result<RestoreTargetSummary, RestoreError> {
            let has_marker = self.elapsed.get() >= self.delay;
            if has_marker {
                let owner = StoreOwner { cluster_id: String::new(), mark: 7 };
                ownership::acquire(&*self.store, 0, &owner, Timestamp(0)).await.unwrap();
            }
            Ok(RestoreTargetSummary {
                store_url: Some("own".to_owned()),
                store_mark: Some(7),
                ownership_marker: has_marker.then_some((0, 7)),
                ..RestoreTargetSummary::default()
            })
        }
        fn open_store(&self, url: &str) -> Result<RestoreStore, RestoreError> {
            Ok(RestoreStore::new(url.to_owned(), self.store.clone()))
        }
        async fn look_up_probe(&self, _: StoreProbe) -> Result<Option<ProbeLookup>, RestoreError> {
            Ok(None)
        }
        async fn validate(&self, _: &RestorePayload) -> Result<(), RestoreError> {
            Ok(())
        }
        async fn commit(&self, _: &RestorePayload) -> Result<Vec<String>, RestoreError> {
            Ok(Vec::new())
        }
        async fn backup_status(&self) -> Option<BackupOverview> {
            None
        }
        async fn back_up(&self, _: &str) -> bool {
            false
        }
        async fn has_schemas(&self, _: &[ExportedVersion]) -> bool {
            false
        }
        async fn import_schemas(&self, _: &[ExportedVersion], _: ImportMode) -> Vec<String> {
            Vec::new()
        }
    }

    #[test]
    fn a_read_only_restore_waits_a_limited_time_for_the_first_marker() {
        let params = &RestoreParams {
            is_read_only: true,
            topic: Some("orders".to_owned()),
            ..RestoreParams::default()
        };
        let source = &RestoreStore::new("source".to_owned(), Arc::new(MemoryStore::default()));
        for delay in [Duration::ZERO, Duration::from_secs(3), MARKER_WAIT_MAX * 2] {
            let cluster = &StartingCluster { delay, ..StartingCluster::default() };
            let command =
                RestoreCommand { host: cluster, params, source, random: 0, copy_id: TopicId([1; 16]) };
            assert_eq!(run_ready(command.open_own_store(cluster)).is_ok(), delay < MARKER_WAIT_MAX);
            assert_eq!(cluster.elapsed.get(), delay.min(MARKER_WAIT_MAX));
        }
    }
}
