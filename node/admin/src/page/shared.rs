//! A snapshot that many subscribers share. One task refreshes it periodically, but only while it has subscribers.

use highwater_net_tcp::contain_task;
use parking_lot::Mutex;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long refreshing continues without subscribers. A browser that reloads or scrolls resubscribes within this time.
const LINGER: Duration = Duration::from_secs(10);

/// The ratio of idle time to refresh time, which limits an expensive snapshot to about 2% of one core. [`LINGER`] caps
/// the idle time.
const IDLE_RATIO: u32 = 50;

/// Computes the next snapshot from the previous one. Returns `None` to stop permanently.
pub(super) type Refresh<T> =
    Box<dyn Fn(Option<Arc<T>>) -> Pin<Box<dyn Future<Output = Option<T>> + Send>> + Send + Sync>;

/// Receives the current snapshot and later ones.
pub(super) type Subscription<T> = watch::Receiver<Option<Arc<T>>>;

/// A periodically refreshed value.
pub(super) struct Shared<T> {
    refresh: Refresh<T>,
    interval: Duration,
    linger: Duration,
    /// `None` until the first refresh, and after a period without subscribers.
    latest: watch::Sender<Option<Arc<T>>>,
    state: Mutex<RefreshState<T>>,
}

struct RefreshState<T> {
    is_running: bool,
    /// The last snapshot, from which refreshing resumes for a later subscriber.
    last: Option<Arc<T>>,
}

impl<T> std::fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("interval", &self.interval).finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> Shared<T> {
    /// Creates a snapshot that is refreshed at most once per `interval`.
    pub(super) fn new(interval: Duration, refresh: Refresh<T>) -> Arc<Self> {
        Arc::new(Self::with_linger(LINGER, interval, refresh))
    }

    fn with_linger(linger: Duration, interval: Duration, refresh: Refresh<T>) -> Self {
        let state = Mutex::new(RefreshState { is_running: false, last: None });
        Self { refresh, interval, linger, latest: watch::Sender::new(None), state }
    }

    /// Starts the refresh task if necessary. The task keeps running while the subscription exists.
    pub(super) fn subscribe(self: &Arc<Self>) -> Subscription<T> {
        let mut subscription = self.latest.subscribe();
        subscription.mark_changed();
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.is_running, true) {
            let shared = self.clone();
            tokio::spawn(async move { shared.run().await });
        }
        subscription
    }

    async fn run(self: Arc<Self>) {
        let mut last_subscribed_at = Instant::now();
        loop {
            let started_at = Instant::now();
            let last = self.state.lock().last.clone();
            let task = tokio::spawn(contain_task("a view of the web UI", (self.refresh)(last)));
            // If a refresh panics, the panic is logged and subscribers miss one update.
            if let Ok(snapshot) = task.await {
                let Some(snapshot) = snapshot.map(Arc::new) else { return };
                self.state.lock().last = Some(snapshot.clone());
                self.latest.send_replace(Some(snapshot));
            }
            sleep(self.interval.max(started_at.elapsed() * IDLE_RATIO).min(LINGER)).await;
            if self.latest.receiver_count() > 0 {
                last_subscribed_at = Instant::now();
            } else if last_subscribed_at.elapsed() >= self.linger && self.try_stop() {
                return;
            }
        }
    }

    /// Marks the task as stopped and returns `true`, unless a subscriber has just arrived.
    fn try_stop(&self) -> bool {
        let mut state = self.state.lock();
        state.is_running = self.latest.receiver_count() > 0;
        if !state.is_running {
            self.latest.send_replace(None);
        }
        !state.is_running
    }
}

/// Waits for the next unseen snapshot. Returns `None` once the channel is closed.
pub(super) async fn next<T>(subscription: &mut Subscription<T>) -> Option<Arc<T>> {
    loop {
        subscription.changed().await.ok()?;
        let latest = subscription.borrow_and_update().clone();
        if latest.is_some() {
            return latest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

    #[tokio::test]
    async fn refreshes_once_for_all_subscribers_and_stops_without_them() {
        let (tick, linger) = (Duration::from_millis(5), Duration::from_millis(20));
        let refreshes = Arc::new(AtomicU32::new(0));
        let count = refreshes.clone();
        let refresh: Refresh<u32> = Box::new(move |last| {
            count.fetch_add(1, SeqCst);
            Box::pin(async move { Some(last.map_or(0, |last| *last + 1)) })
        });
        let shared = Arc::new(Shared::with_linger(linger, tick, refresh));
        let (mut one, mut two) = (shared.subscribe(), shared.subscribe());
        let first = next(&mut one).await;
        assert_eq!((first.as_deref(), next(&mut two).await.is_some()), (Some(&0), true));
        assert!(next(&mut one).await > first, "it changes");
        drop((one, two));
        while shared.state.lock().is_running {
            sleep(tick).await;
        }
        let refresh_count = refreshes.load(SeqCst);
        sleep(linger * 3).await;
        assert_eq!(refreshes.load(SeqCst), refresh_count, "no refresh without subscribers");
        assert_eq!(
            next(&mut shared.subscribe()).await.as_deref(),
            Some(&refresh_count),
            "refreshing resumes from the last snapshot"
        );
    }
}
