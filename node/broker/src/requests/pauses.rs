//! Until when callers of the HTTP port wait for their quotas. Muting a connection would not slow them down, since they open another.
//!
//! All keys of a user share its quota, and each may use a quarter. What a key takes beyond its burst is an overdraft: it reaches the
//! user's rate only as the key pays it off, so one large request does not lock out the other keys.

use crate::security::HTTP_CLIENT_ID;
use highwater_core::config::QuotaWindow;
use highwater_core::quota::{Client, QuotaKind, QuotaTable};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Debts that are paid are forgotten so often.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const DEBT_MAX: Duration = Duration::from_secs(24 * 3600);
/// The number of keys that it takes to use up a quota.
const SHARES: u8 = 4;

/// Who is charged. Many strangers may hold tokens of one principal, each bound to another key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Payer {
    /// Such as `User:ada`.
    pub principal: Arc<str>,
    /// The key of a bound token.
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

#[derive(Debug)]
pub(super) struct Pauses {
    table: Arc<QuotaTable>,
    /// How far a key may be ahead of its share: as far as a Kafka client's first burst.
    burst: Duration,
    /// When each payer's debt is paid.
    ends: SortedMap<(QuotaKind, Payer), Instant>,
    /// By user: the spans of time in which its keys pay off what its rate has not counted yet.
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

    /// `wait` follows from the rate that the user shares with its Kafka clients.
    pub(super) fn pause_user(&mut self, now: Instant, kind: QuotaKind, payer: &Payer, wait: Duration) {
        // As in Kafka, handler time leaves no lasting debt.
        let wait = if kind == QuotaKind::Request { wait.min(Duration::from_secs(1)) } else { wait };
        if !wait.is_zero() {
            let end = self.end(now, kind, &payer.user());
            *end = (now + wait).max(*end);
        }
    }

    /// Charges the payer's key, if it has one. Returns the amount that its user's rate counts now.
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

    /// For how long the user's keys have paid since the last call, within the time that a rate remembers.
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
