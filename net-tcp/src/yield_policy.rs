//! Sends the response to a waiting client before the response to the client whose request completed that wait.
//!
//! For example, a consumer that waits for a record has more work left than the producer that waits for its
//! acknowledgement: it must parse the record, deliver it and fetch again. The process that the kernel wakes
//! first also runs first. So a connection whose request woke other connections ([`YieldPolicy::record_wake`])
//! waits until one of them has been polled.
//!
//! Yielding through the runtime instead would wake a second worker every time, which then competes with the
//! clients. Yielding the CPU to the kernel after the poll was tried, and gained nothing end to end.
//!
//! The wait always ends, because it ends when a [`WokenConnection`] is dropped, for whatever reason.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::task::Waker;

/// Lets a connection yield to the connections that its request woke, so that their responses are written first.
/// All connections of a server share one instance.
#[derive(Debug, Default)]
pub(crate) struct YieldPolicy {
    /// The total number of times that a reply has woken a parked connection.
    woken: AtomicU64,
    /// The total number of woken connections that have since been polled or closed.
    polled: AtomicU64,
    has_waiters: AtomicBool,
    waiters: Mutex<Vec<Waker>>,
}

/// The counters of a [`YieldPolicy`], captured before a request is dispatched, to detect whether the request
/// woke other connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WakeSnapshot {
    woken: u64,
    polled: u64,
}

impl YieldPolicy {
    pub(crate) fn snapshot(&self) -> WakeSnapshot {
        WakeSnapshot { woken: self.woken.load(Relaxed), polled: self.polled.load(SeqCst) }
    }

    /// Records that a reply is about to wake a parked connection. That connection drops the returned guard
    /// after its next poll, which resumes the connections that paused to let it write its response first.
    pub(crate) fn record_wake(self: &Arc<Self>) -> WokenConnection {
        self.woken.fetch_add(1, Relaxed);
        WokenConnection(self.clone())
    }

    /// Lets the calling connection pause after a request that woke other connections, so that they write their
    /// responses first. `snapshot` holds the server-wide wake counters from before that request.
    ///
    /// Registers `waker`, which is woken as soon as any woken connection has been polled, and returns `true`.
    /// Returns `false`, without registering, if no connection was woken since `snapshot`, or if one has already
    /// been polled since then.
    pub(crate) fn register_waiter(&self, snapshot: WakeSnapshot, waker: &Waker) -> bool {
        if self.woken.load(Relaxed) == snapshot.woken {
            return false;
        }
        let mut waiters = self.waiters.lock();
        waiters.push(waker.clone());
        // Set the flag before reading `polled`. `record_polled` uses the opposite order, so at least one side
        // sees the other's write.
        self.has_waiters.store(true, SeqCst);
        if self.polled.load(SeqCst) == snapshot.polled {
            return true;
        }
        waiters.pop();
        self.has_waiters.store(!waiters.is_empty(), SeqCst);
        false
    }

    fn record_polled(&self) {
        self.polled.fetch_add(1, SeqCst);
        if !self.has_waiters.load(SeqCst) {
            return;
        }
        let waiters = {
            let mut waiters = self.waiters.lock();
            self.has_waiters.store(false, SeqCst);
            std::mem::take(&mut *waiters)
        };
        for waker in waiters {
            waker.wake();
        }
    }
}

/// A guard held for a connection that a reply has woken. Dropping it, after the connection's poll, resumes the
/// connections that paused to let it write its response first.
#[derive(Debug)]
pub(crate) struct WokenConnection(Arc<YieldPolicy>);

impl Drop for WokenConnection {
    fn drop(&mut self) {
        self.0.record_polled();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    fn task() -> (Arc<WakeCounter>, Waker) {
        let woken = Arc::new(WakeCounter::default());
        (woken.clone(), Waker::from(woken))
    }

    #[test]
    fn yields_until_the_first_woken_connection_is_polled() {
        let policy = Arc::new(YieldPolicy::default());
        let (woken, waker) = task();
        let snapshot = policy.snapshot();
        let (first, second) = (policy.record_wake(), policy.record_wake());
        assert!(policy.register_waiter(snapshot, &waker));
        assert_eq!(woken.0.load(Relaxed), 0);
        drop(second);
        assert_eq!(woken.0.load(Relaxed), 1);
        drop(first);
        assert_eq!(woken.0.load(Relaxed), 1, "the waiter is woken only once");
    }

    #[test]
    fn does_not_yield_without_an_outstanding_wake() {
        let policy = Arc::new(YieldPolicy::default());
        let (woken, waker) = task();
        let before = policy.record_wake();
        let snapshot = policy.snapshot();
        assert!(!policy.register_waiter(snapshot, &waker), "the wake preceded the request");
        drop(before);
        let snapshot = policy.snapshot();
        drop(policy.record_wake());
        assert!(!policy.register_waiter(snapshot, &waker), "the woken connection was already polled");
        assert_eq!(woken.0.load(Relaxed), 0);
        assert!(policy.waiters.lock().is_empty());
    }
}
