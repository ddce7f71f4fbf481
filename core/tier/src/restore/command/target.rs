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
        let mut summary = target.summary().await?;
        let home = target.open_store(summary.store_url.as_ref().ok_or(RestoreError::NoOwnStore)?)?;
        // A cluster that has just started may not have written its marker yet.
        let deadline = self.host.now().mono + MARKER_WAIT_MAX;
        while summary.ownership_marker.is_none() && self.host.now().mono < deadline {
            self.host.sleep(POLL_INTERVAL).await;
            summary = target.summary().await?;
        }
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
        self.host
            .perform(RestoreActivity::AwaitingMarker, self.poll_marker(target, store, marker, summary))
            .await
    }

    async fn poll_marker<T: RestoreTarget>(
        &self,
        target: &T,
        store: &RestoreStore,
        marker: &OwnershipMarker,
        mut summary: RestoreTargetSummary,
    ) -> Result<IdentifiedCluster, T::Error> {
        let deadline = self.host.now().mono + MARKER_WAIT_MAX;
        loop {
            let Some(cluster_url) = summary.store_url.clone() else {
                return Err(RestoreError::NoStore { url: store.url.clone() }.into());
            };
            let seen = summary.ownership_marker;
            if let Some(mark) = summary.store_mark
                && seen == Some((marker.generation, marker.owner.mark))
            {
                let identity = StoreOwner { cluster_id: summary.cluster_id.clone(), mark };
                return Ok(IdentifiedCluster { summary, identity });
            }
            // A marker never changes, so one with the same generation and another owner is in another store.
            let is_other_store = seen.is_some_and(|(generation, mark)| {
                generation == marker.generation && mark != marker.owner.mark
            });
            if is_other_store || self.host.now().mono >= deadline {
                let error = match seen {
                    Some(_) => RestoreError::DifferentStore { cluster_url, url: store.url.clone() },
                    None => RestoreError::MarkerUnread { url: cluster_url },
                };
                return Err(error.into());
            }
            self.host.sleep(POLL_INTERVAL).await;
            summary = target.summary().await?;
        }
    }
}
