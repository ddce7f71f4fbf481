//! The node's record of the cluster's lease on the object store, and the write permission that depends on it.
//! [`leasing`](crate::tiering::leasing) acquires and renews the lease.

use super::{Bucket, MeteredStore, store_location};
use crate::controller::ControllerCell;
use highwater_core::batch::crc32c;
use highwater_core::config::StoreSettings;
use highwater_core::metadata::MetadataImage;
use highwater_tier::lease::Lease;
use highwater_tier::ownership::OwnershipStatus;
use highwater_tier::placement::PlacementStatus;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A handle to a store that stays writable after a change of settings, and whose failures raise no alarm.
pub(in crate::tiering) struct DetachedStore {
    pub(in crate::tiering) store: Arc<dyn Store>,
    pub(in crate::tiering) url: String,
    pub(in crate::tiering) endpoint: Option<String>,
    pub(in crate::tiering) location_hash: u32,
}

fn hash_location(settings: &StoreSettings) -> u32 {
    let (url, endpoint, account) = store_location(settings);
    crc32c([url, endpoint.unwrap_or_default(), account.unwrap_or_default()].join(" ").as_bytes())
}

impl Bucket {
    /// Allows writes to the store only while the metadata shows that the current controller holds the lease, or
    /// that no lease is required.
    pub(crate) fn update_lease_from_metadata(&self, image: &MetadataImage, controller: &ControllerCell) {
        if !self.is_configured() {
            return;
        }
        let holder_epoch = image.store_lease().holder_epoch;
        let is_leased =
            !image.supports_store_lease() || (holder_epoch.is_some() && holder_epoch == controller.epoch());
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.is_leased, is_leased) != is_leased {
            state.update_store_flags();
            drop(state);
            self.changed.send_replace(());
        }
    }

    /// Returns the store's lease if this node holds it.
    pub(in crate::tiering) fn lease(&self) -> Option<Lease> {
        self.state.lock().lease
    }

    pub(in crate::tiering) fn take_lease(&self) -> Option<Lease> {
        self.state.lock().lease.take()
    }

    pub(in crate::tiering) fn lease_fault(&self) -> Option<&'static str> {
        self.state.lock().lease_fault
    }

    /// Records the lease on the object store that this controller holds, if any, and the operator message for a
    /// lost, damaged or contested lease. Logs the message only when it changes.
    pub(in crate::tiering) fn set_lease(&self, lease: Option<Lease>, fault: Option<&'static str>) {
        let mut state = self.state.lock();
        if let Some(message) = fault.filter(|_| state.lease_fault != fault) {
            tracing::error!("{message}");
        }
        (state.lease, state.lease_fault) = (lease, fault);
    }

    /// Returns `None` until this node has verified its placement for the ownership `generation`.
    pub(in crate::tiering) fn placement_status(&self, generation: u32) -> Option<PlacementStatus> {
        let (verified_generation, status) = self.state.lock().placement?;
        (verified_generation == generation).then_some(status)
    }

    pub(in crate::tiering) fn set_placement_status(&self, generation: u32, status: PlacementStatus) {
        self.state.lock().placement = Some((generation, status));
    }

    /// Whether this node holds the lease but collects no garbage, because it may be part of a clone
    /// ([`highwater_tier::placement`]).
    pub fn are_deletions_withheld(&self) -> bool {
        self.lease()
            .is_some_and(|lease| self.placement_status(lease.generation) == Some(PlacementStatus::Changed))
    }

    /// Whether uploads can succeed now or soon: the store responds, this cluster owns it, and no other cluster
    /// holds its lease.
    pub(in crate::tiering) fn is_usable(&self) -> bool {
        let state = self.state.lock();
        let is_lost = state.has_lost_lease();
        let is_owned = matches!(state.ownership, Some(OwnershipStatus::Owned(_)));
        drop(state);
        is_owned && !is_lost && !self.meter.has_last_request_failed()
    }

    /// Whether another cluster owns the store or holds its lease. Also `true` if the lease is unreadable, or
    /// this cluster's metadata is older than the store's newest backup.
    pub(in crate::tiering) fn is_owned_elsewhere(&self) -> bool {
        let state = self.state.lock();
        matches!(state.ownership, Some(OwnershipStatus::Foreign(_))) || state.has_lost_lease()
    }

    pub(in crate::tiering) fn has_lost_lease(&self) -> bool {
        self.state.lock().has_lost_lease()
    }

    /// Returns a checksum of the store's URL, endpoint and account, or `None` if no store is configured.
    pub(in crate::tiering) fn location_hash(&self) -> Option<u32> {
        self.state.lock().settings.as_ref().map(hash_location)
    }

    /// Returns a detached handle to the current store, or `None` if none is open.
    pub(in crate::tiering) fn detached_store(&self) -> Option<DetachedStore> {
        let state = self.state.lock();
        let settings = state.settings.as_ref()?;
        Some(DetachedStore {
            store: Arc::new(MeteredStore {
                meter: Arc::new(self.meter.muted()),
                may_write: Arc::new(AtomicBool::new(true)),
                ..state.store.as_deref()?.clone()
            }),
            url: settings.url.clone(),
            endpoint: settings.endpoint.clone(),
            location_hash: hash_location(settings),
        })
    }

    /// Whether the store is a local directory that the cluster may have used before. If such a directory is
    /// empty, it may be an unmounted mount point.
    pub(super) fn may_be_unmounted(&self, image: &MetadataImage) -> bool {
        let is_in_bucket = |url: &str| url.contains("://") && !url.to_ascii_lowercase().starts_with("file:");
        let is_directory =
            self.state.lock().settings.as_ref().is_some_and(|settings| !is_in_bucket(&settings.url));
        is_directory
            && image.store_lease().url_checksum.is_none_or(|previous| Some(previous) == self.location_hash())
    }

    /// Returns a handle to the store that always allows writes. The lease is written through it, while all
    /// other writes are still forbidden.
    pub(in crate::tiering) fn unguarded_store(&self) -> Option<Arc<dyn Store>> {
        let store = self.metered()?;
        Some(Arc::new(MeteredStore {
            may_write: Arc::new(AtomicBool::new(true)),
            ..MeteredStore::clone(&store)
        }))
    }

    /// Reopens the store without this process's cached state, so that a vanished directory counts as empty. The
    /// returned handle always allows writes.
    pub(in crate::tiering) fn reopen_unguarded(&self) -> Result<Arc<dyn Store>, StoreError> {
        let unusable = || StoreError::new(StoreErrorKind::Rejected, self.fault_message().unwrap_or_default());
        let (store, settings) = (self.metered().ok_or_else(unusable)?, self.state.lock().settings.clone());
        let inner = settings.and_then(|settings| self.open_store(&settings)).ok_or_else(unusable)?;
        Ok(Arc::new(MeteredStore {
            inner,
            may_write: Arc::new(AtomicBool::new(true)),
            ..MeteredStore::clone(&store)
        }))
    }

    pub(in crate::tiering) fn request_audit(&self) {
        self.is_audit_requested.store(true, Relaxed);
    }

    pub(in crate::tiering) fn take_audit_request(&self) -> bool {
        self.is_audit_requested.swap(false, Relaxed)
    }
}
