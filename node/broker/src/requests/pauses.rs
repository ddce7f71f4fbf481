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

/// The quota debts of HTTP users and of the record keys to which their tokens are bound. A debt is usage that
/// the quota's rate has not covered yet, and determines how long the user or key must pause.
#[derive(Debug)]
pub(super) struct HttpQuotaPauses {
    table: Arc<QuotaTable>,
    /// How much quota debt, measured as the time needed to pay it off, the clients of one token key may have
    /// before they must pause. Matches the initial burst allowed to a Kafka client.
    burst: Duration,
    /// For each quota kind and each user or token key, the instant at which the quota's rate will have covered
    /// its past usage.
    debt_ends: SortedMap<(QuotaKind, QuotaPayer), Instant>,
    /// For each quota kind and user, one time span for each request of a key-bound token that exceeded the
    /// burst allowance. The excess is charged to the user's rate gradually during that span.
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

    /// Pauses all HTTP requests of the user of `payer`, with any token key, for `wait`, or for at most one
    /// second if `kind` is the request quota. The wait results from the rate that the user shares with its
    /// Kafka clients.
    pub(super) fn pause_user(&mut self, now: Instant, kind: QuotaKind, payer: &QuotaPayer, wait: Duration) {
        // As in Kafka, the pause for handler time is capped, so it leaves no lasting debt.
        let wait = if kind == QuotaKind::Request { wait.min(Duration::from_secs(1)) } else { wait };
        if !wait.is_zero() {
            let end = self.debt_end_mut(now, kind, &payer.without_key());
            *end = (now + wait).max(*end);
        }
    }

    /// Charges `amount` of quota usage to the token key of `payer`, if it has one. Returns the amount to record
    /// against the user's rate now: `amount` (for a key, at most its burst allowance), plus the earlier excess
    /// of the user's keys that has become due.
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

    /// Advances to `now` the time spans over which the excess usage of the user's token keys is charged to the
    /// user. Returns the sum of the time that has elapsed in these spans since the last call, counting only
    /// time within the quota's measurement window.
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
