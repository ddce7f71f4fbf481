//! The checks of the object store that the active controller runs before it accepts a configuration change.

use super::{Bucket, TAKING_OVER};
use crate::runtime::clock::Clock;
use highwater_core::config::StoreSettings;
use highwater_core::metadata::MetadataImage;
use highwater_tier::claim::{ClaimError, Standing};
use highwater_tier::probe;

const CANNOT_OPEN: &str = "only `highwater serve` and `highwater dev` can use an object store";

impl Bucket {
    /// Returns the reason why no topic may enable `remote.storage.enable` now, or `None` if topics may. A
    /// temporarily unavailable store is not a reason.
    pub(crate) fn refusal_of_topics(&self, image: &MetadataImage) -> Option<String> {
        let has_uploaded = || image.pointers().any(|(_, pointer)| pointer.has_records());
        let why = match self.standing() {
            Some(Standing::Foreign(claim)) => {
                format!(
                    "the object store belongs to another cluster, {}. {TAKING_OVER}",
                    claim.owner.cluster_id
                )
            }
            Some(Standing::Unclaimed) if has_uploaded() => ClaimError::WrongStore.to_string(),
            Some(Standing::Unclaimed) if self.meter.has_just_failed() && self.meter.is_refused() => {
                self.trouble()?
            }
            Some(Standing::Ours(_)) if self.lease().is_none() => self.lease_fault()?.to_owned(),
            None if self.is_set() && !self.can_open() => CANNOT_OPEN.to_owned(),
            _ => return None,
        };
        Some(format!("remote.storage.enable=true is refused: {why}."))
    }

    /// Probes each store that a configuration change would put into use. Returns the reason for rejecting the
    /// change, or `None` if all stores are usable.
    pub(crate) async fn refusal_of_stores(
        &self,
        stores: &[StoreSettings],
        image: &MetadataImage,
        clock: &Clock,
    ) -> Option<String> {
        let deadline = clock.mono() + probe::TIME_MAX;
        for settings in stores {
            let why = match self.open.as_ref().map(|open| open(settings)) {
                None => CANNOT_OPEN.to_owned(),
                Some(Err(error)) => error.to_string(),
                Some(Ok(store)) => {
                    match clock.before(Some(deadline), probe::check_change(&*store, image)).await {
                        Some(Ok(())) => continue,
                        Some(Err(unfit)) => unfit.to_string(),
                        None => format!("it did not answer within {} s", probe::TIME_MAX.as_secs()),
                    }
                }
            };
            return Some(format!("The object store cannot be used with these settings: {why}."));
        }
        None
    }
}
