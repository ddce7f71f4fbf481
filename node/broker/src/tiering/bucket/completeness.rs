//! Runs the [completeness check](highwater_tier::completeness) of a new store in a task of its own. The check of a large
//! store outlasts the request that started it, and a repeated request collects the result.

use super::{Bucket, store_location};
use crate::runtime::clock::Clock;
use highwater_core::config::StoreSettings;
use highwater_core::metadata::MetadataImage;
use highwater_core::time::Instant;
use highwater_tier::completeness::CompletenessCheck;
use highwater_tier::ownership;
use highwater_tier::probe::StoreChangeError;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The time without a response after which the old store counts as unreachable.
const OLD_STORE_TIMEOUT: Duration = Duration::from_secs(3);

const CHECK_TIMEOUT: Duration = Duration::from_secs(3600);

/// The time for which a repeated request may use the result of a check.
const RESULT_LIFETIME: Duration = Duration::from_secs(600);

/// A check whose result no request has received. Dropping it stops its task.
pub(super) struct PendingCheck {
    settings: StoreSettings,
    outcome: oneshot::Receiver<CheckOutcome>,
}

struct CheckOutcome {
    /// The metadata with which the store passed, or the reason for rejecting it.
    result: Result<MetadataImage, StoreChangeError>,
    finished_at: Instant,
}

impl Bucket {
    /// Checks the contents of `new`, unless it is the current store. If the future is dropped, the check continues for
    /// the next call with the same `settings`.
    pub(super) async fn check_completeness(
        &self,
        settings: &StoreSettings,
        new: Arc<dyn Store>,
        image: &MetadataImage,
        clock: &Clock,
    ) -> Result<(), StoreChangeError> {
        if self.state.lock().settings.as_ref().map(store_location) == Some(store_location(settings)) {
            return Ok(());
        }
        let mut pending = self.pending_check.lock().await;
        pending.take_if(|check| check.settings != *settings);
        let passed = take_result(&mut pending, clock).await.transpose()?;
        let outcome = self.spawn_check(new, image.clone(), passed, clock.clone());
        *pending = Some(PendingCheck { settings: settings.clone(), outcome });
        let result = take_result(&mut pending, clock).await;
        result.ok_or_else(|| unfinished("was interrupted. Repeat the command"))?.map(drop)
    }

    fn spawn_check(
        &self,
        new: Arc<dyn Store>,
        image: MetadataImage,
        passed: Option<MetadataImage>,
        clock: Clock,
    ) -> oneshot::Receiver<CheckOutcome> {
        let old = if self.is_owned_elsewhere() { None } else { self.detached_store().map(|old| old.store) };
        let (mut sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let check = async {
                let old = if_readable(old, &clock).await;
                CompletenessCheck { new: &*new, old: old.as_deref(), image: &image, passed: passed.as_ref() }
                    .run()
                    .await
            };
            let result = tokio::select! {
                biased;
                () = sender.closed() => return,
                result = check => result,
                () = clock.sleep(CHECK_TIMEOUT) => {
                    Err(unfinished(&format!("did not end within {} s", CHECK_TIMEOUT.as_secs())))
                }
            };
            // The send fails only if the check of another store has replaced this one.
            let _ = sender.send(CheckOutcome { result: result.map(|()| image), finished_at: clock.mono() });
        });
        receiver
    }
}

fn unfinished(reason: &str) -> StoreChangeError {
    StoreError::new(StoreErrorKind::Unavailable, format!("the check of its objects {reason}")).into()
}

/// Waits for the pending check, and removes it. Returns `None` if there is none or its result is outdated.
async fn take_result(
    pending: &mut Option<PendingCheck>,
    clock: &Clock,
) -> Option<Result<MetadataImage, StoreChangeError>> {
    let outcome = (&mut pending.as_mut()?.outcome).await;
    *pending = None;
    let CheckOutcome { result, finished_at } = outcome.ok()?;
    (clock.mono().since(finished_at) < RESULT_LIFETIME).then_some(result)
}

/// Returns the old store, unless it is empty or unreachable.
async fn if_readable(old: Option<Arc<dyn Store>>, clock: &Clock) -> Option<Arc<dyn Store>> {
    let old = old?;
    let marker = clock.before(Some(clock.mono() + OLD_STORE_TIMEOUT), ownership::newest(&*old, None)).await;
    if matches!(marker, Some(Ok(Some(_)))) {
        return Some(old);
    }
    tracing::warn!(
        "the present object store is empty or unreachable, so the new one is not compared with it"
    );
    None
}
