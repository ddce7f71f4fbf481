//! Per-node and per-user limits on resources that callers use concurrently, such as streams.

use super::Caller;
use bytes::Bytes;
use highwater_broker::requests::pauses::QuotaPayer;
use highwater_core::security::ANONYMOUS;
use highwater_core::sorted::SortedMap;
use highwater_rest::{RestApiError, RestErrorCode};
use parking_lot::Mutex;
use std::sync::Arc;

/// A key-bound token gets its user's limit divided by this. Such tokens run on untrusted devices, and two of them must
/// not exhaust a node.
const BOUND_TOKEN_DIVISOR: usize = 10;
/// The division never reduces a limit below this value.
const BOUND_TOKEN_MIN: usize = 100;

/// A maximum, and the setting that configures it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    pub(crate) max: usize,
    /// Empty if the limit is not configurable.
    pub(crate) setting: &'static str,
}

/// Tracks the usage of one resource, and enforces its per-node and per-user limits.
#[derive(Debug)]
pub(crate) struct Budget {
    /// The unit in the plural, for error messages.
    unit: &'static str,
    node: Limit,
    user: Limit,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    by_holder: SortedMap<QuotaPayer, usize>,
}

/// An amount acquired from a [`Budget`]. Dropping the share releases it.
#[derive(Debug)]
pub(crate) struct BudgetShare {
    budget: Arc<Budget>,
    holder: QuotaPayer,
    amount: usize,
}

impl Budget {
    pub(crate) fn new(unit: &'static str, node: Limit, user: Limit) -> Arc<Self> {
        Arc::new(Self { unit, node, user, usage: Mutex::default() })
    }

    /// Creates a budget without a setting, of which one user may use half.
    pub(crate) fn half_per_user(unit: &'static str, max: usize) -> Arc<Self> {
        Self::new(unit, Limit { max, setting: "" }, Limit { max: max / 2, setting: "" })
    }

    pub(crate) fn take(
        self: &Arc<Self>,
        caller: &Caller,
        amount: usize,
    ) -> Result<BudgetShare, RestApiError> {
        let holder = caller.0.payer.clone();
        let mut share = BudgetShare { budget: self.clone(), holder, amount: 0 };
        share.resize(amount)?;
        Ok(share)
    }

    /// Returns the total usage of all callers.
    pub(crate) fn used(&self) -> usize {
        self.usage.lock().total
    }

    /// Checks a holder's prospective usage and the node's prospective total against their limits.
    fn check(
        &self,
        QuotaPayer { principal, key }: &QuotaPayer,
        holder_usage: usize,
        total: usize,
    ) -> Result<(), RestApiError> {
        let Self { unit, node, user, .. } = self;
        let holder_max = match key {
            Some(_) => (user.max / BOUND_TOKEN_DIVISOR).max(BOUND_TOKEN_MIN).min(user.max),
            // All unauthenticated clients share this principal.
            None if &**principal == ANONYMOUS => usize::MAX,
            None => user.max,
        };
        if holder_usage > holder_max {
            let scope = if key.is_some() { " for this key" } else { "" };
            let message = format!(
                "{principal} has reached its limit of {holder_max} {unit}{scope} on this node. Try again when it has \
                 fewer{}.",
                user.setting_hint()
            );
            return Err(RestApiError::new(RestErrorCode::TooManyRequests, message));
        }
        if total > node.max {
            let message = format!(
                "This node has reached its limit of {} {unit}. Try again later or at another node{}.",
                node.max,
                node.setting_hint()
            );
            return Err(RestApiError::new(RestErrorCode::Unavailable, message));
        }
        Ok(())
    }
}

impl Limit {
    fn setting_hint(&self) -> String {
        if self.setting.is_empty() { String::new() } else { format!(", or raise {}", self.setting) }
    }
}

impl BudgetShare {
    /// Changes nothing if it fails. Shrinking never fails.
    pub(crate) fn resize(&mut self, amount: usize) -> Result<(), RestApiError> {
        let mut usage = self.budget.usage.lock();
        let holder_usage = usage.by_holder.get(&self.holder).copied().unwrap_or(0) - self.amount + amount;
        let total = usage.total - self.amount + amount;
        if amount > self.amount {
            self.budget.check(&self.holder, holder_usage, total)?;
        }
        if holder_usage == 0 {
            usage.by_holder.remove(&self.holder);
        } else {
            usage.by_holder.insert(self.holder.clone(), holder_usage);
        }
        usage.total = total;
        self.amount = amount;
        Ok(())
    }
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.resize(0).expect("shrinking never fails");
    }
}

/// Wraps `bytes` so that `share` is released only when their last slice is dropped.
pub(crate) fn attach_share(bytes: impl AsRef<[u8]> + Send + 'static, share: impl Send + 'static) -> Bytes {
    struct BytesWithShare<B, S> {
        bytes: B,
        _share: S,
    }
    impl<B: AsRef<[u8]>, S> AsRef<[u8]> for BytesWithShare<B, S> {
        fn as_ref(&self) -> &[u8] {
            self.bytes.as_ref()
        }
    }
    Bytes::from_owner(BytesWithShare { bytes, _share: share })
}
