//! Tracks how long callers of the HTTP port must pause because of their quotas. Muting a connection would not
//! slow them down, since they can open another.
//!
//! A user's tokens can be bound to keys. All keys of a user share the user's quota, and each key may use a
//! quarter of it. Usage beyond a key's burst allowance is an overdraft, which counts against the user's rate
//! only gradually, as the key pays it off. One large request therefore does not lock out the other keys.

use crate::security::HTTP_CLIENT_ID;
use highwater_core::config::QuotaWindow;
use highwater_core::quota::{QuotaClient, QuotaKind, QuotaTable};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The minimum interval between removals of expired entries from the quota debts of HTTP users.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
const DEBT_MAX: Duration = Duration::from_secs(24 * 3600);
/// The number of token keys (record keys to which a user's bearer tokens are bound) that together can exhaust
/// the user's quota. Each key may use the quota divided by this number.
const KEYS_PER_QUOTA: u8 = 4;

/// The account to which an HTTP request's quota usage is charged. Many unrelated clients may hold tokens of one
/// principal, each bound to a different record key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaPayer {
    /// The caller's principal, such as `User:ada`.
    pub principal: Arc<str>,
    /// The record key to which the caller's bearer token is restricted, if any.
    pub key: Option<Arc<str>>,
}

impl QuotaPayer {
    fn without_key(&self) -> Self {
        Self { principal: self.principal.clone(), key: None }
    }

    pub(super) fn quota_client(&self) -> QuotaClient<'_> {
        QuotaClient {
            user: self.principal.strip_prefix("User:").unwrap_or(&self.principal),
            id: HTTP_CLIENT_ID,
        }
    }
}

/// Determines how long callers of the HTTP port must pause because of their quotas. It stores a debt, the usage
/// that the quota's rate has not covered yet, for each user. A user's bearer token may be restricted to one
/// record key, and each such key has its own debt.
#[derive(Debug)]
pub(super) struct HttpQuotaPauses {
    table: Arc<QuotaTable>,
    /// How much quota debt the HTTP clients whose bearer tokens are restricted to one record key may have
    /// before they must pause. The debt is measured as the time needed to pay it off. Matches the initial burst
    /// allowed to a Kafka client.
    burst: Duration,
    /// The instant at which each HTTP caller's past usage will be paid off at the quota's rate, by quota kind.
    /// A caller is a user, or a record key to which some of the user's bearer tokens are restricted.
    debt_ends: SortedMap<(QuotaKind, QuotaPayer), Instant>,
    /// The periods during which oversized HTTP requests are gradually charged to their user's rate, by quota
    /// kind and user. A request gets a period if its bearer token is restricted to one record key and its cost
    /// exceeds `burst`. The period lasts as long as the key needs to pay off the excess.
    overdrafts: SortedMap<(QuotaKind, QuotaPayer), Vec<Range<Instant>>>,
    last_cleanup: Instant,
}

impl HttpQuotaPauses {
    pub(super) fn new(window: QuotaWindow) -> Self {
        let seconds = i64::from(window.count - 1).max(1) * i64::from(window.seconds);
        let burst = Duration::from_secs(seconds.unsigned_abs());
        Self {
            table: Arc::default(),
            burst,
            debt_ends: SortedMap::new(),
            overdrafts: SortedMap::new(),
            last_cleanup: Instant::ZERO,
        }
    }

    pub(super) fn reset(&mut self, table: Arc<QuotaTable>) {
        self.table = table;
        self.debt_ends.clear();
        self.overdrafts.clear();
    }

    /// Pauses all HTTP requests of a user for `wait`, unless they are already paused for longer. `payer`
    /// identifies the user. The pause applies to all of the user's bearer tokens, whichever record key they are
    /// restricted to. If `kind` is the request quota, it lasts at most one second.
    pub(super) fn pause_user(&mut self, now: Instant, kind: QuotaKind, payer: &QuotaPayer, wait: Duration) {
        // As in Kafka, the pause for handler time is capped, so it leaves no lasting debt.
        let wait = if kind == QuotaKind::Request { wait.min(Duration::from_secs(1)) } else { wait };
        if !wait.is_zero() {
            let end = self.debt_end_mut(now, kind, &payer.without_key());
            *end = (now + wait).max(*end);
        }
    }

    /// Charges `amount` of quota usage to the record key to which the bearer token of `payer` is restricted, if
    /// any. Returns the usage that the caller must record against the user's rate now.
    ///
    /// For a restricted token, the result includes `amount` only up to the key's burst allowance, and the
    /// excess is deferred. For any token, the result also includes the user's earlier deferred usage that has
    /// been paid off since the last call.
    pub(super) fn charge(&mut self, now: Instant, kind: QuotaKind, payer: &QuotaPayer, amount: f64) -> f64 {
        let QuotaClient { user, id } = payer.quota_client();
        let Some(limit) = self.table.limit(kind, user, id) else { return amount };
        let share = limit.per_second / f64::from(KEYS_PER_QUOTA);
        let paid_off = self.settle(now, kind, payer).as_secs_f64() * share;
        if payer.key.is_none() {
            return paid_off + amount;
        }
        let cost = Duration::try_from_secs_f64(amount / share).unwrap_or(DEBT_MAX).min(DEBT_MAX);
        let end = self.debt_end_mut(now, kind, payer);
        *end = now + (end.since(now) + cost).min(DEBT_MAX);
        if let Some(excess) = cost.checked_sub(self.burst) {
            self.overdraw(now, kind, payer, excess);
        }
        paid_off + cost.min(self.burst).as_secs_f64() * share
    }

    fn overdraw(&mut self, now: Instant, kind: QuotaKind, payer: &QuotaPayer, excess: Duration) {
        let spans = self.overdrafts.entry((kind, payer.without_key())).or_default();
        spans.push(now..now + excess);
        let exhausts_quota = spans.len() >= usize::from(KEYS_PER_QUOTA);
        let first_end = spans.iter().map(|span| span.end).min().unwrap_or(now);
        if exhausts_quota {
            self.pause_user(now, kind, payer, first_end.since(now));
        }
    }

    /// Returns how much of a user's deferred quota usage has been paid off since the last call, as a time at
    /// the rate of one record key. Usage is deferred when a request exceeds the burst allowance of the record
    /// key to which its bearer token is restricted.
    ///
    /// Advances the user's periods in `overdrafts` to `now`, and removes those that have ended. Only time
    /// within the last `burst` counts.
    fn settle(&mut self, now: Instant, kind: QuotaKind, payer: &QuotaPayer) -> Duration {
        let Some(spans) = self.overdrafts.get_mut(&(kind, payer.without_key())) else {
            return Duration::ZERO;
        };
        let mut paid = Duration::ZERO;
        for span in &mut *spans {
            paid += now.since(span.start).min(self.burst).saturating_sub(now.since(span.end));
            span.start = now;
        }
        spans.retain(|span| now < span.end);
        paid
    }

    pub(super) fn remaining_pause(&self, now: Instant, kind: QuotaKind, payer: &QuotaPayer) -> Duration {
        let debt = |payer: QuotaPayer| {
            self.debt_ends.get(&(kind, payer)).map_or(Duration::ZERO, |end| end.since(now))
        };
        debt(payer.without_key()).max(debt(payer.clone()).saturating_sub(self.burst))
    }

    fn debt_end_mut(&mut self, now: Instant, kind: QuotaKind, payer: &QuotaPayer) -> &mut Instant {
        if now.since(self.last_cleanup) >= CLEANUP_INTERVAL {
            self.debt_ends.retain(|_, end| now < *end);
            self.overdrafts.retain(|_, spans| spans.iter().any(|span| now < span.end));
            self.last_cleanup = now;
        }
        self.debt_ends.entry((kind, payer.clone())).or_default()
    }
}
