//! Limits on what callers hold at one time, such as streams: for the node, and for each user.

use super::Caller;
use bytes::Bytes;
use highwater_broker::requests::pauses::QuotaPayer;
use highwater_core::security::ANONYMOUS;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_rest::{RestApiError, RestErrorCode};
use std::sync::Arc;

/// A bound token gets this part of a user's limit. Such tokens are on the phones of strangers, and two of them must not fill a node.
const BOUND_TOKEN_DIVISOR: usize = 10;
/// A limit is not divided below this.
const BOUND_TOKEN_MIN: usize = 100;

/// The most of something, and the setting that says so.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    pub(crate) max: usize,
    /// Empty if there is none.
    pub(crate) setting: &'static str,
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Allowance {
    /// What is counted, in the plural.
    what: &'static str,
    node: Limit,
    user: Limit,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    total: usize,
    by_holder: SortedMap<QuotaPayer, usize>,
}

/// A part of an [`Allowance`], which is given back when this is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    allowance: Arc<Allowance>,
    holder: QuotaPayer,
    amount: usize,
}

impl Allowance {
    pub(crate) fn new(what: &'static str, node: Limit, user: Limit) -> Arc<Self> {
        Arc::new(Self { what, node, user, held: Mutex::default() })
    }

    /// A limit that no setting names, of which one user gets half.
    pub(crate) fn half_per_user(what: &'static str, max: usize) -> Arc<Self> {
        Self::new(what, Limit { max, setting: "" }, Limit { max: max / 2, setting: "" })
    }

    pub(crate) fn take(self: &Arc<Self>, caller: &Caller, amount: usize) -> Result<Share, RestApiError> {
        let holder = caller.0.payer.clone();
        let mut share = Share { allowance: self.clone(), holder, amount: 0 };
        share.resize(amount)?;
        Ok(share)
    }

    /// How much all callers hold.
    pub(crate) fn used(&self) -> usize {
        self.held.lock().total
    }

    /// Whether a holder may have `own`, and the node `total`.
    fn check(
        &self,
        QuotaPayer { principal, key }: &QuotaPayer,
        own: usize,
        total: usize,
    ) -> Result<(), RestApiError> {
        let Self { what, node, user, .. } = self;
        let own_max = match key {
            Some(_) => (user.max / BOUND_TOKEN_DIVISOR).max(BOUND_TOKEN_MIN).min(user.max),
            // This principal is everybody.
            None if &**principal == ANONYMOUS => usize::MAX,
            None => user.max,
        };
        if own > own_max {
            let scope = if key.is_some() { " for this key" } else { "" };
            let message = format!(
                "{principal} has reached its limit of {own_max} {what}{scope} on this node. Try again when it has fewer{}.",
                user.way_out()
            );
            return Err(RestApiError::new(RestErrorCode::TooManyRequests, message));
        }
        if total > node.max {
            let message = format!(
                "This node has reached its limit of {} {what}. Try again later or at another node{}.",
                node.max,
                node.way_out()
            );
            return Err(RestApiError::new(RestErrorCode::Unavailable, message));
        }
        Ok(())
    }
}

impl Limit {
    fn way_out(&self) -> String {
        if self.setting.is_empty() { String::new() } else { format!(", or raise {}", self.setting) }
    }
}

impl Share {
    /// Changes nothing if it fails. Shrinking never fails.
    pub(crate) fn resize(&mut self, amount: usize) -> Result<(), RestApiError> {
        let mut held = self.allowance.held.lock();
        let own = held.by_holder.get(&self.holder).copied().unwrap_or(0) - self.amount + amount;
        let total = held.total - self.amount + amount;
        if amount > self.amount {
            self.allowance.check(&self.holder, own, total)?;
        }
        if own == 0 {
            held.by_holder.remove(&self.holder);
        } else {
            held.by_holder.insert(self.holder.clone(), own);
        }
        held.total = total;
        self.amount = amount;
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0).expect("shrinking never fails");
    }
}

/// Bytes that keep their share of a limit until their last slice is dropped.
pub(crate) fn counted(bytes: impl AsRef<[u8]> + Send + 'static, share: impl Send + 'static) -> Bytes {
    struct Counted<B, S> {
        bytes: B,
        _share: S,
    }
    impl<B: AsRef<[u8]>, S> AsRef<[u8]> for Counted<B, S> {
        fn as_ref(&self) -> &[u8] {
            self.bytes.as_ref()
        }
    }
    Bytes::from_owner(Counted { bytes, _share: share })
}
