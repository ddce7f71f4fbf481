//! Tracks how long callers of the HTTP port must pause because of their quotas. Muting a connection would not
//! slow them down, since they can open another.
//!
//! A user's tokens can be bound to keys. All keys of a user share the user's quota, and each key may use a
//! quarter of it. Usage beyond a key's burst allowance is an overdraft, which counts against the user's rate
//! only gradually, as the key pays it off. One large request therefore does not lock out the other keys.

use crate::security::HTTP_CLIENT_ID;
use highwater_core::config::QuotaWindow;
use highwater_core::quota::{Client, QuotaKind, QuotaTable};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the entries of paid-off debts are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const DEBT_MAX: Duration = Duration::from_secs(24 * 3600);
/// The number of token keys that together can exhaust a user's quota. Each key may use one such share.
const SHARES: u8 = 4;

/// The account to which an HTTP request's quota usage is charged. Many unrelated clients may hold tokens of one
/// principal, each bound to a different key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Payer {
    /// The caller's principal, such as `User:ada`.
    pub principal: Arc<str>,
    /// The key to which the caller's token is bound, if any.
    pub key: Option<Arc<str>>,
}

impl Payer {
    fn user(&self) -> Self {
        Self { principal: self.principal.clone(), key: None }
    }

    pub(super) fn client(&self) -> Client<'_> {
        Client { user: self.principal.strip_prefix("User:").unwrap_or(&self.principal), id: HTTP_CLIENT_ID }
    }
}

/// The quota debts of HTTP users and their token keys, which determine how long each must pause.
#[derive(Debug)]
pub(super) struct Pauses {
    table: Arc<QuotaTable>,
    /// How much debt, measured as time, a key may have before it must pause. Matches the initial burst allowed
    /// to a Kafka client.
    burst: Duration,
    /// The instant at which each payer's debt will be paid off.
    ends: SortedMap<(QuotaKind, Payer), Instant>,
    /// For each user, the time spans in which its keys pay off usage that the user's rate has not counted yet.
    overdrafts: SortedMap<(QuotaKind, Payer), Vec<Range<Instant>>>,
    swept_at: Instant,
}

impl Pauses {
    pub(super) fn new(window: QuotaWindow) -> Self {
        let seconds = i64::from(window.count - 1).max(1) * i64::from(window.seconds);
        let burst = Duration::from_secs(seconds.unsigned_abs());
        Self {
            table: Arc::default(),
            burst,
            ends: SortedMap::new(),
            overdrafts: SortedMap::new(),
            swept_at: Instant::ZERO,
        }
    }

    pub(super) fn start_over(&mut self, table: Arc<QuotaTable>) {
        self.table = table;
        self.ends.clear();
        self.overdrafts.clear();
    }

    /// Pauses the payer's user, including all its keys, for `wait`. The wait results from the rate that the
    /// user shares with its Kafka clients.
    pub(super) fn pause_user(&mut self, now: Instant, kind: QuotaKind, payer: &Payer, wait: Duration) {
        // As in Kafka, the pause for handler time is capped, so it leaves no lasting debt.
        let wait = if kind == QuotaKind::Request { wait.min(Duration::from_secs(1)) } else { wait };
        if !wait.is_zero() {
            let end = self.end(now, kind, &payer.user());
            *end = (now + wait).max(*end);
        }
    }

    /// Charges `amount` to the payer's key, if it has one. Returns the amount to record against the user's rate
    /// now.
    pub(super) fn charge(&mut self, now: Instant, kind: QuotaKind, payer: &Payer, amount: f64) -> f64 {
        let Client { user, id } = payer.client();
        let Some(limit) = self.table.limit(kind, user, id) else { return amount };
        let share = limit.per_second / f64::from(SHARES);
        let paid_off = self.settle(now, kind, payer).as_secs_f64() * share;
        if payer.key.is_none() {
            return paid_off + amount;
        }
        let cost = Duration::try_from_secs_f64(amount / share).unwrap_or(DEBT_MAX).min(DEBT_MAX);
        let end = self.end(now, kind, payer);
        *end = now + (end.since(now) + cost).min(DEBT_MAX);
        if let Some(excess) = cost.checked_sub(self.burst) {
            self.overdraw(now, kind, payer, excess);
        }
        paid_off + cost.min(self.burst).as_secs_f64() * share
    }

    fn overdraw(&mut self, now: Instant, kind: QuotaKind, payer: &Payer, excess: Duration) {
        let spans = self.overdrafts.entry((kind, payer.user())).or_default();
        spans.push(now..now + excess);
        let takes_whole_quota = spans.len() >= usize::from(SHARES);
        let first_end = spans.iter().map(|span| span.end).min().unwrap_or(now);
        if takes_whole_quota {
            self.pause_user(now, kind, payer, first_end.since(now));
        }
    }

    /// Advances the user's overdrafts to `now`. Returns the total time for which its keys have paid since the
    /// last call, counting only time within the rate's window.
    fn settle(&mut self, now: Instant, kind: QuotaKind, payer: &Payer) -> Duration {
        let Some(spans) = self.overdrafts.get_mut(&(kind, payer.user())) else { return Duration::ZERO };
        let mut paid = Duration::ZERO;
        for span in &mut *spans {
            paid += now.since(span.start).min(self.burst).saturating_sub(now.since(span.end));
            span.start = now;
        }
        spans.retain(|span| now < span.end);
        paid
    }

    pub(super) fn left(&self, now: Instant, kind: QuotaKind, payer: &Payer) -> Duration {
        let debt = |payer: Payer| self.ends.get(&(kind, payer)).map_or(Duration::ZERO, |end| end.since(now));
        debt(payer.user()).max(debt(payer.clone()).saturating_sub(self.burst))
    }

    fn end(&mut self, now: Instant, kind: QuotaKind, payer: &Payer) -> &mut Instant {
        if now.since(self.swept_at) >= SWEEP_INTERVAL {
            self.ends.retain(|_, end| now < *end);
            self.overdrafts.retain(|_, spans| spans.iter().any(|span| now < span.end));
            self.swept_at = now;
        }
        self.ends.entry((kind, payer.clone())).or_default()
    }
}
