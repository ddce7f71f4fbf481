//! Client quotas. A caller is charged on the node that it talks to, where it shares the rates with its user's Kafka clients.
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

/// How long a write may wait for its quota. It holds its body's memory meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(1);

impl Caller {
    /// Charges bytes that are about to be written, or refuses them.
    pub(crate) async fn admit_write(&self, bytes: usize) -> Result<(), RestApiError> {
        let mut patience = WAIT_MAX;
        loop {
            let pause = self.throttles().remaining_pause(QuotaKind::Produce, &self.0.payer);
            if pause.is_zero() {
                self.charge(QuotaKind::Produce, bytes);
                return Ok(());
            }
            patience =
                patience.checked_sub(pause).ok_or_else(|| self.over_quota(QuotaKind::Produce, pause))?;
            self.0.node.clock().sleep(pause).await;
        }
    }

    /// Charges bytes that the caller gets.
    pub(crate) fn charge_read(&self, bytes: usize) {
        self.charge(QuotaKind::Fetch, bytes);
    }

    /// How long the caller gets no records.
    pub(crate) fn read_pause(&self) -> Duration {
        self.throttles().remaining_pause(QuotaKind::Fetch, &self.0.payer)
    }

    /// Runs a handler under `request_percentage`. The time in which it waits is free.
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
            let began = throttles.now();
            let polled = handler.as_mut().poll(cx);
            throttles.charge_over_http(
                QuotaKind::Request,
                &self.0.payer,
                throttles.now().since(began).as_secs_f64() * 100.0,
            );
            polled
        })
        .await
    }

    pub(super) fn over_quota(&self, kind: QuotaKind, pause: Duration) -> RestApiError {
        let seconds = pause.as_secs() + 1;
        let message = format!("{}, so this was not written. Try again in {seconds} s.", self.excess(kind));
        RestApiError::new(RestErrorCode::TooManyRequests, message).retry_after(Duration::from_secs(seconds))
    }

    /// Says who is above a quota: the caller's key, or its user.
    pub(crate) fn excess(&self, kind: QuotaKind) -> String {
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
