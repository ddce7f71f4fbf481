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

use highwater_core::sync::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::task::Waker;

/// Lets a connection yield to the connections that its request woke, so that their responses are written first.
/// All connections of a server share one instance.
#[derive(Debug, Default)]
pub(crate) struct Courtesy {
    /// The total number of times that a reply has woken a parked connection.
    woken: AtomicU64,
    /// The total number of woken connections that have since been polled or closed.
    done: AtomicU64,
    is_waited: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
}

/// The counters of a [`YieldPolicy`], captured before a request is dispatched, to detect whether the request
/// woke other connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    woken: u64,
    done: u64,
}

impl Courtesy {
    pub(crate) fn now(&self) -> Moment {
        Moment { woken: self.woken.load(Relaxed), done: self.done.load(SeqCst) }
    }

    /// Records that a parked connection is about to be woken. That connection drops the returned guard after
    /// its next poll.
    pub(crate) fn woken(self: &Arc<Self>) -> WokenConnection {
        self.woken.fetch_add(1, Relaxed);
        WokenConnection(self.clone())
    }

    /// Registers `waker` to be woken once a woken connection has been polled. Returns `false`, without
    /// registering, if no connection was woken since `snapshot` or one has already been polled since then.
    pub(crate) fn waits(&self, moment: Moment, waker: &Waker) -> bool {
        if self.woken.load(Relaxed) == moment.woken {
            return false;
        }
        let mut waiting = self.waiting.lock();
        waiting.push(waker.clone());
        // Set the flag before reading `polled`. `record_polled` uses the opposite order, so at least one side
        // sees the other's write.
        self.is_waited.store(true, SeqCst);
        if self.done.load(SeqCst) == moment.done {
            return true;
        }
        waiting.pop();
        self.is_waited.store(!waiting.is_empty(), SeqCst);
        false
    }

    fn done(&self) {
        self.done.fetch_add(1, SeqCst);
        if !self.is_waited.load(SeqCst) {
            return;
        }
        let waiting = {
            let mut waiting = self.waiting.lock();
            self.is_waited.store(false, SeqCst);
            std::mem::take(&mut *waiting)
        };
        for waker in waiting {
            waker.wake();
        }
    }
}

/// A guard held for a connection that a reply has woken. Dropping it, after the connection's poll, resumes the
/// connections that yielded.
#[derive(Debug)]
pub(crate) struct WokenConnection(Arc<Courtesy>);

impl Drop for WokenConnection {
    fn drop(&mut self) {
        self.0.done();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    fn task() -> (Arc<Woken>, Waker) {
        let woken = Arc::new(Woken::default());
        (woken.clone(), Waker::from(woken))
    }

    #[test]
    fn waits_for_the_first_turn_of_those_it_woke() {
        let courtesy = Arc::new(Courtesy::default());
        let (woken, waker) = task();
        let moment = courtesy.now();
        let (first, second) = (courtesy.woken(), courtesy.woken());
        assert!(courtesy.waits(moment, &waker));
        assert_eq!(woken.0.load(Relaxed), 0);
        drop(second);
        assert_eq!(woken.0.load(Relaxed), 1);
        drop(first);
        assert_eq!(woken.0.load(Relaxed), 1, "the waiter is woken only once");
    }

    #[test]
    fn waits_for_nobody_when_nobody_was_woken_or_all_is_over() {
        let courtesy = Arc::new(Courtesy::default());
        let (woken, waker) = task();
        let before = courtesy.woken();
        let moment = courtesy.now();
        assert!(!courtesy.waits(moment, &waker), "the wake preceded the request");
        drop(before);
        let moment = courtesy.now();
        drop(courtesy.woken());
        assert!(!courtesy.waits(moment, &waker), "the woken connection was already polled");
        assert_eq!(woken.0.load(Relaxed), 0);
        assert!(courtesy.waiting.lock().is_empty());
    }
}
