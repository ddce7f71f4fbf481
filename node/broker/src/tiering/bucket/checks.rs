//! The checks of the object store that the active controller runs before it accepts a configuration change.

use super::{Bucket, TAKEOVER_HINT};
use crate::runtime::clock::Clock;
use highwater_core::config::StoreSettings;
use highwater_core::metadata::MetadataImage;
use highwater_tier::ownership::{OwnershipError, OwnershipStatus};
use highwater_tier::probe;

const CANNOT_OPEN_MESSAGE: &str = "only `highwater serve` and `highwater dev` can use an object store";

const STILL_CHECKING_MESSAGE: &str = "The controller is still checking the objects in \
    the new store. The check continues; repeat the command in a minute.";

impl Bucket {
    /// Returns the reason why no topic may enable `remote.storage.enable` now, or `None` if topics may. A
    /// temporarily unavailable store is not a reason.
    pub(crate) fn topic_tiering_rejection(&self, image: &MetadataImage) -> Option<String> {
        let has_uploaded = || image.pointers().any(|(_, pointer)| pointer.has_records());
        let reason = match self.ownership() {
            Some(OwnershipStatus::Foreign(marker)) => {
                format!(
                    "the object store belongs to another cluster, {}. {TAKEOVER_HINT}",
                    marker.owner.cluster_id
                )
            }
            Some(OwnershipStatus::Unowned) if has_uploaded() => OwnershipError::WrongStore.to_string(),
            Some(OwnershipStatus::Unowned)
                if self.meter.has_last_request_failed() && self.meter.is_rejected() =>
            {
                self.fault_message()?
            }
            Some(OwnershipStatus::Unowned) => self.state.lock().acquisition_error.as_ref()?.to_string(),
            Some(OwnershipStatus::Owned(_)) if self.lease().is_none() => self.lease_fault()?.to_owned(),
            None if self.is_configured() && !self.can_open() => CANNOT_OPEN_MESSAGE.to_owned(),
            _ => return None,
        };
        Some(format!("remote.storage.enable=true is refused: {reason}."))
    }

    /// Sends test requests to each object store that a configuration change would put into use. Returns the
    /// reason for rejecting the change, or `None` if all stores are usable.
    pub(crate) async fn store_settings_rejection(
        &self,
        stores: &[StoreSettings],
        image: &MetadataImage,
        clock: &Clock,
    ) -> Option<String> {
        let deadline = clock.mono() + probe::PROBE_TIMEOUT;
        for settings in stores {
            let reason = match self.open.as_ref().map(|open| open(settings)) {
                None => CANNOT_OPEN_MESSAGE.to_owned(),
                Some(Err(error)) => error.to_string(),
                Some(Ok(store)) => {
                    match clock.before(Some(deadline), probe::check_change(&*store, image)).await {
                        Some(Ok(())) => {
                            let check = self.check_completeness(settings, store.clone(), image, clock);
                            match clock.before(Some(deadline), check).await {
                                Some(Ok(())) => continue,
                                Some(Err(error)) => error.to_string(),
                                None => return Some(STILL_CHECKING_MESSAGE.to_owned()),
                            }
                        }
                        Some(Err(probe_error)) => probe_error.to_string(),
                        None => format!("it did not answer within {} s", probe::PROBE_TIMEOUT.as_secs()),
                    }
                }
            };
            return Some(format!("The object store cannot be used with these settings: {reason}."));
        }
        None
    }
}
