//! What a node knows of its cluster's lease on the store. [`leasing`](crate::tiering::leasing) holds it.

use super::{Bucket, Metered, place};
use crate::controller::ControllerCell;
use highwater_core::batch::crc32c;
use highwater_core::metadata::MetadataImage;
use highwater_tier::claim::Standing;
use highwater_tier::lease::Lease;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

impl Bucket {
    /// Allows writes while the metadata say that the present controller holds the lease on this very store.
    pub(crate) fn follow_lease(&self, image: &MetadataImage, controller: &ControllerCell) {
        if !self.is_set() {
            return;
        }
        let held_in = image.store_lease().held_in;
        let is_leased = !image.takes_store_lease() || (held_in.is_some() && held_in == controller.epoch());
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.is_leased, is_leased) != is_leased {
            state.tell_store();
            drop(state);
            self.changed.send_replace(());
        }
    }

    /// The lease, if this node holds it.
    pub(in crate::tiering) fn lease(&self) -> Option<Lease> {
        self.state.lock().lease
    }

    pub(in crate::tiering) fn take_lease(&self) -> Option<Lease> {
        self.state.lock().lease.take()
    }

    pub(in crate::tiering) fn lease_fault(&self) -> Option<&'static str> {
        self.state.lock().lease_fault
    }

    /// Notes what the controller holds, and what is wrong. The log has each fault once.
    pub(in crate::tiering) fn set_lease(&self, lease: Option<Lease>, fault: Option<&'static str>) {
        let mut state = self.state.lock();
        if let Some(why) = fault.filter(|_| state.lease_fault != fault) {
            tracing::error!("{why}");
        }
        (state.lease, state.lease_fault) = (lease, fault);
    }

    /// Whether uploads can succeed now or soon: the store answers, is this cluster's, and no other has its lease.
    pub(in crate::tiering) fn is_usable(&self) -> bool {
        let state = self.state.lock();
        let is_lost = state.has_lost_lease();
        let is_ours = matches!(state.standing, Some(Standing::Ours(_)));
        drop(state);
        is_ours && !is_lost && !self.meter.has_just_failed()
    }

    /// Whether another cluster has the claim or the lease.
    pub(in crate::tiering) fn is_taken(&self) -> bool {
        let state = self.state.lock();
        matches!(state.standing, Some(Standing::Foreign(_))) || state.has_lost_lease()
    }

    pub(in crate::tiering) fn has_lost_lease(&self) -> bool {
        self.state.lock().has_lost_lease()
    }

    /// A checksum of what tells this store from another.
    pub(in crate::tiering) fn place(&self) -> Option<u32> {
        let state = self.state.lock();
        let (url, endpoint, account) = place(state.settings.as_ref()?);
        Some(crc32c([url, endpoint.unwrap_or_default(), account.unwrap_or_default()].join(" ").as_bytes()))
    }

    /// Whether the store is a directory that the cluster may have used before: then an empty one may be a mount point.
    pub(super) fn may_be_unmounted(&self, image: &MetadataImage) -> bool {
        let is_in_bucket = |url: &str| url.contains("://") && !url.to_ascii_lowercase().starts_with("file:");
        let is_directory = self.state.lock().settings.as_ref().is_some_and(|it| !is_in_bucket(&it.url));
        is_directory && image.store_lease().place.is_none_or(|before| Some(before) == self.place())
    }

    /// The store for the lease itself, which is written while nothing else may be.
    pub(in crate::tiering) fn unguarded(&self) -> Option<Arc<dyn Store>> {
        let store = self.metered()?;
        Some(Arc::new(Metered { may_write: Arc::new(AtomicBool::new(true)), ..Metered::clone(&store) }))
    }

    /// The same without what this process remembers of it: a directory that has vanished counts as empty.
    pub(in crate::tiering) fn open_anew(&self) -> Result<Arc<dyn Store>, StoreError> {
        let unusable = || StoreError::new(StoreErrorKind::Refused, self.trouble().unwrap_or_default());
        let (store, settings) = (self.metered().ok_or_else(unusable)?, self.state.lock().settings.clone());
        let inner = settings.and_then(|settings| self.open_store(&settings)).ok_or_else(unusable)?;
        Ok(Arc::new(Metered { inner, may_write: Arc::new(AtomicBool::new(true)), ..Metered::clone(&store) }))
    }

    pub(in crate::tiering) fn ask_for_audit(&self) {
        self.wants_audit.store(true, Relaxed);
    }

    pub(in crate::tiering) fn take_wish_for_audit(&self) -> bool {
        self.wants_audit.swap(false, Relaxed)
    }
}
