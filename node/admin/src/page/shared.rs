//! What many look at and one makes: again and again while somebody looks, and not at all otherwise.

use highwater_core::sync::Mutex;
use highwater_net_tcp::contain_task;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long it is made for nobody: whoever reloads the page or scrolls on is back within that time.
const LINGER: Duration = Duration::from_secs(10);

/// What costs much is made seldom: a fiftieth of one core at the most.
const REST_PER_WORK: u32 = 50;

/// Makes the next one, from the one before; `None` once there can be no more.
pub(super) type Make<T> =
    Box<dyn Fn(Option<Arc<T>>) -> Pin<Box<dyn Future<Output = Option<T>> + Send>> + Send + Sync>;

/// Sees each value that is made from now on, and the present one.
pub(super) type Seen<T> = watch::Receiver<Option<Arc<T>>>;

/// Something that changes all the time.
pub(super) struct Shared<T> {
    make: Make<T>,
    interval: Duration,
    linger: Duration,
    /// `None` while nobody has looked for some time.
    latest: watch::Sender<Option<Arc<T>>>,
    work: Mutex<Work<T>>,
}

struct Work<T> {
    is_under_way: bool,
    /// What was made last, for whoever looks again later.
    last: Option<Arc<T>>,
}

impl<T> std::fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("interval", &self.interval).finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> Shared<T> {
    /// Made at most once in `interval`.
    pub(super) fn new(interval: Duration, make: Make<T>) -> Arc<Self> {
        Arc::new(Self::lingering(LINGER, interval, make))
    }

    fn lingering(linger: Duration, interval: Duration, make: Make<T>) -> Self {
        let work = Mutex::new(Work { is_under_way: false, last: None });
        Self { make, interval, linger, latest: watch::Sender::new(None), work }
    }

    /// Has it made for as long as the receiver is kept.
    pub(super) fn look(self: &Arc<Self>) -> Seen<T> {
        let mut seen = self.latest.subscribe();
        seen.mark_changed();
        let mut work = self.work.lock();
        if !std::mem::replace(&mut work.is_under_way, true) {
            let shared = self.clone();
            tokio::spawn(async move { shared.run().await });
        }
        seen
    }

    async fn run(self: Arc<Self>) {
        let mut looked_at = Instant::now();
        loop {
            let begun = Instant::now();
            let last = self.work.lock().last.clone();
            let made = tokio::spawn(contain_task("a view of the web UI", (self.make)(last)));
            // Whoever looks misses one that panics, and the log has it.
            if let Ok(made) = made.await {
                let Some(made) = made.map(Arc::new) else { return };
                self.work.lock().last = Some(made.clone());
                self.latest.send_replace(Some(made));
            }
            sleep(self.interval.max(begun.elapsed() * REST_PER_WORK).min(LINGER)).await;
            if self.latest.receiver_count() > 0 {
                looked_at = Instant::now();
            } else if looked_at.elapsed() >= self.linger && self.ends() {
                return;
            }
        }
    }

    /// Ends the work, unless somebody has just begun to look.
    fn ends(&self) -> bool {
        let mut work = self.work.lock();
        work.is_under_way = self.latest.receiver_count() > 0;
        if !work.is_under_way {
            self.latest.send_replace(None);
        }
        !work.is_under_way
    }
}

/// The next value that was not seen yet; `None` once none will come.
pub(super) async fn next<T>(seen: &mut Seen<T>) -> Option<Arc<T>> {
    loop {
        seen.changed().await.ok()?;
        let latest = seen.borrow_and_update().clone();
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
    async fn it_is_made_once_for_all_and_only_while_somebody_looks() {
        let (tick, linger) = (Duration::from_millis(5), Duration::from_millis(20));
        let made = Arc::new(AtomicU32::new(0));
        let count = made.clone();
        let make: Make<u32> = Box::new(move |last| {
            count.fetch_add(1, SeqCst);
            Box::pin(async move { Some(last.map_or(0, |last| *last + 1)) })
        });
        let shared = Arc::new(Shared::lingering(linger, tick, make));
        let (mut one, mut two) = (shared.look(), shared.look());
        let first = next(&mut one).await;
        assert_eq!((first.as_deref(), next(&mut two).await.is_some()), (Some(&0), true));
        assert!(next(&mut one).await > first, "it changes");
        drop((one, two));
        while shared.work.lock().is_under_way {
            sleep(tick).await;
        }
        let so_far = made.load(SeqCst);
        sleep(linger * 3).await;
        assert_eq!(made.load(SeqCst), so_far, "nobody looks");
        assert_eq!(next(&mut shared.look()).await.as_deref(), Some(&so_far), "it goes on where it ended");
    }
}
