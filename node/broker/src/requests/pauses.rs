//! Until when callers of the HTTP port wait for their quotas. Muting a connection would not slow them down, since they open another.

use crate::security::HTTP_CLIENT_ID;
use highwater_core::config::QuotaWindow;
use highwater_core::quota::{Client, QuotaKind, QuotaTable};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// Debts that are paid are forgotten so often.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const DEBT_MAX: Duration = Duration::from_secs(24 * 3600);

/// Who has quotas and limits of its own. Many strangers may hold tokens of one principal, each bound to another key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Payer {
    /// Such as `User:ada`.
    pub principal: Arc<str>,
    /// The key of a bound token.
    pub key: Option<Arc<str>>,
}

impl Payer {
    pub(super) fn client(&self) -> Client<'_> {
        Client { user: self.principal.strip_prefix("User:").unwrap_or(&self.principal), id: HTTP_CLIENT_ID }
    }
}

#[derive(Debug)]
pub(super) struct Pauses {
    table: Arc<QuotaTable>,
    /// How far a key may be ahead of its quota: as far as a Kafka client's first burst.
    burst: Duration,
    /// When each payer's debt is paid.
    ends: SortedMap<(QuotaKind, Payer), Instant>,
    swept_at: Instant,
}

impl Pauses {
    pub(super) fn new(window: QuotaWindow) -> Self {
        let seconds = i64::from(window.count - 1).max(1) * i64::from(window.seconds);
        let burst = Duration::from_secs(seconds.unsigned_abs());
        Self { table: Arc::default(), burst, ends: SortedMap::new(), swept_at: Instant::ZERO }
    }

    pub(super) fn start_over(&mut self, table: Arc<QuotaTable>) {
        self.table = table;
        self.ends.clear();
    }

    /// `wait` follows from the rate that the user shares with its Kafka clients.
    pub(super) fn pause_user(&mut self, now: Instant, kind: QuotaKind, payer: &Payer, wait: Duration) {
        // As in Kafka, handler time leaves no lasting debt.
        let wait = if kind == QuotaKind::Request { wait.min(Duration::from_secs(1)) } else { wait };
        if !wait.is_zero() {
            let end = self.end(now, kind, payer);
            *end = (now + wait).max(*end);
        }
    }

    /// Each key has its user's quota to itself. With a shared rate, one of them could lock out all others.
    pub(super) fn charge_key(&mut self, now: Instant, kind: QuotaKind, payer: &Payer, amount: f64) {
        let Client { user, id } = payer.client();
        let Some(limit) = self.table.limit(kind, user, id) else { return };
        let cost = Duration::try_from_secs_f64(amount / limit.per_second).unwrap_or(DEBT_MAX);
        let end = self.end(now, kind, payer);
        *end = now + end.since(now).saturating_add(cost).min(DEBT_MAX);
    }

    pub(super) fn left(&self, now: Instant, kind: QuotaKind, payer: &Payer) -> Duration {
        let debt = self.ends.get(&(kind, payer.clone())).map_or(Duration::ZERO, |end| end.since(now));
        if payer.key.is_some() { debt.saturating_sub(self.burst) } else { debt }
    }

    fn end(&mut self, now: Instant, kind: QuotaKind, payer: &Payer) -> &mut Instant {
        if now.since(self.swept_at) >= SWEEP_INTERVAL {
            self.ends.retain(|_, end| now < *end);
            self.swept_at = now;
        }
        self.ends.entry((kind, payer.clone())).or_default()
    }
}
