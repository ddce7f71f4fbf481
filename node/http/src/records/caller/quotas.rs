//! Client quotas. The node that receives a request charges it to the same rates as the user's Kafka clients.
//!
//! As in Kafka, the request that exceeds a quota is served, and the next one waits.

use super::Caller;
use highwater_broker::requests::pauses::QuotaPayer;
use highwater_broker::requests::throttle::ClientThrottles;
use highwater_core::quota::QuotaKind;
use highwater_core::security::quoted;
use highwater_rest::{RestApiError, RestErrorCode};
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

/// How long a write may wait for its quota. Its body occupies memory during the wait.
const WAIT_MAX: Duration = Duration::from_secs(1);

impl Caller {
    /// Charges bytes that are about to be written, or refuses them.
    pub(crate) async fn admit_write(&self, bytes: usize) -> Result<(), RestApiError> {
        let mut remaining_wait = WAIT_MAX;
        loop {
            let pause = self.throttles().remaining_pause(QuotaKind::Produce, &self.0.payer);
            if pause.is_zero() {
                self.charge(QuotaKind::Produce, bytes);
                return Ok(());
            }
            remaining_wait = remaining_wait
                .checked_sub(pause)
                .ok_or_else(|| self.quota_error(QuotaKind::Produce, pause))?;
            self.0.node.clock().sleep(pause).await;
        }
    }

    /// Charges bytes sent to the caller to its fetch quota.
    pub(crate) fn charge_read(&self, bytes: usize) {
        self.charge(QuotaKind::Fetch, bytes);
    }

    /// Returns the remaining throttle time of the fetch quota, during which the caller receives no records.
    pub(crate) fn fetch_throttle_time(&self) -> Duration {
        self.throttles().remaining_pause(QuotaKind::Fetch, &self.0.payer)
    }

    /// Runs a handler under the `request_percentage` quota. Only the time spent polling it is charged.
    pub(crate) async fn metered<T>(&self, mut handler: Pin<&mut (dyn Future<Output = T> + Send + '_)>) -> T {
        let throttles = self.throttles();
        if !throttles.has_request_quotas() {
            return handler.await;
        }
        let pause = throttles.remaining_pause(QuotaKind::Request, &self.0.payer).min(WAIT_MAX);
        if !pause.is_zero() {
            self.0.node.clock().sleep(pause).await;
        }
        poll_fn(|cx| {
            let started_at = throttles.now();
            let polled = handler.as_mut().poll(cx);
            throttles.charge_over_http(
                QuotaKind::Request,
                &self.0.payer,
                throttles.now().since(started_at).as_secs_f64() * 100.0,
            );
            polled
        })
        .await
    }

    pub(super) fn quota_error(&self, kind: QuotaKind, pause: Duration) -> RestApiError {
        let seconds = pause.as_secs() + 1;
        let message = format!(
            "{}, so this was not written. Try again in {seconds} s.",
            self.quota_exceeded_message(kind)
        );
        RestApiError::new(RestErrorCode::TooManyRequests, message).retry_after(Duration::from_secs(seconds))
    }

    /// Returns a message that names who exceeded a quota: the caller's key or its user.
    pub(crate) fn quota_exceeded_message(&self, kind: QuotaKind) -> String {
        let user = QuotaPayer { principal: self.principal().clone(), key: None };
        match self.bound_key() {
            Some(key) if self.throttles().remaining_pause(kind, &user).is_zero() => {
                format!(
                    "The key {} has exceeded its quarter of the quota {} of {}",
                    quoted(key),
                    kind.key(),
                    user.principal
                )
            }
            _ => format!("{} has exceeded its quota {}", user.principal, kind.key()),
        }
    }

    fn charge(&self, kind: QuotaKind, bytes: usize) {
        self.throttles().charge_over_http(kind, &self.0.payer, bytes as f64);
    }

    fn throttles(&self) -> &ClientThrottles {
        self.0.node.throttles()
    }
}
