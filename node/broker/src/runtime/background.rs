//! Background workers for work that may block on a device. They run on dedicated threads in production, and on
//! tasks in the simulator.
//!
//! A [`Worker`] runs once, returns how long it wants to sleep, and can be woken earlier by its
//! [`WorkerNotifier`]. It does not depend on whether it runs on a thread or a task, so both environments use
//! the same workers.

use super::clock::Clock;
use highwater_core::sync::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;
use tokio::sync::Notify;

/// The maximum number of threads that [`for_each`] uses for concurrent blocking work.
const SIDE_BY_SIDE_MAX: usize = 32;

/// The delays that a worker on a task cycles through before each run. They simulate that a notified thread is
/// not scheduled at once, so that the simulator exercises what other work does in the meantime.
const SCHEDULING_DELAYS_MS: [u64; 5] = [12, 1, 4, 1, 1];

/// A background job that is run repeatedly, and sleeps between runs.
pub trait Worker: Send + Sync + 'static {
    /// Does the pending work, and returns how long to sleep unless notified. `None` sleeps until the next
    /// notification.
    fn turn(&self) -> Option<Duration>;
}

/// Wakes one background worker. A notification is remembered if the worker is not currently sleeping.
#[derive(Clone, Debug, Default)]
pub struct Bell(Arc<Rings>);

/// A weak reference to a [`WorkerNotifier`], which does not keep the notifier alive after its node has stopped.
#[derive(Debug)]
pub(super) struct WeakBell(Weak<Rings>);

#[derive(Debug, Default)]
struct Rings {
    has_rung: Mutex<bool>,
    thread: Condvar,
    task: Notify,
}

impl Bell {
    /// Creates a notifier without a pending notification.
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes the worker, or makes its next sleep return immediately.
    pub(crate) fn ring(&self) {
        let had_rung = std::mem::replace(&mut *self.0.has_rung.lock(), true);
        if !had_rung {
            self.0.thread.notify_one();
        }
        self.0.task.notify_one();
    }

    pub(super) fn downgrade(&self) -> WeakBell {
        WeakBell(Arc::downgrade(&self.0))
    }

    fn rest_thread(&self, at_most: Option<Duration>) {
        let mut has_rung = self.0.has_rung.lock();
        if !*has_rung {
            has_rung = match at_most {
                Some(rest) => self.0.thread.wait_timeout(has_rung, rest),
                None => self.0.thread.wait(has_rung),
            };
        }
        *has_rung = false;
    }
}

impl WeakBell {
    /// Notifies the worker. Returns `false` if the notifier has been dropped.
    pub(super) fn ring(&self) -> bool {
        self.0.upgrade().map(Bell).inspect(Bell::ring).is_some()
    }
}

/// Selects whether a node's background workers run on threads or on async tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workers {
    /// Each worker has a dedicated thread.
    Threads,
    /// Each worker is a task of the current runtime. For the simulator, which has no threads and whose disk
    /// never blocks.
    Tasks,
}

impl Workers {
    /// Starts a worker. Time that `clock` skips also ends the worker's sleep.
    pub fn start(self, clock: &Clock, name: &str, worker: Arc<dyn Worker>, bell: &Bell) -> Running {
        clock.wakes(bell);
        match self {
            Self::Threads => start(name, worker, bell),
            Self::Tasks => Running(On::Task(tokio::spawn(work(clock.clone(), worker, bell.clone())))),
        }
    }

    /// Calls `work` for each of `items`: concurrently with threads, sequentially with tasks.
    pub fn for_each<T: Sync>(self, items: &[T], work: impl Fn(&T) + Sync) {
        match self {
            Self::Threads => for_each(items, work),
            Self::Tasks => items.iter().for_each(work),
        }
    }

    /// Returns the number of cores that may busy-poll for clients while the others work. It is 0 with tasks,
    /// where busy-polling would never end.
    pub(crate) fn spare_cores(self) -> usize {
        match self {
            Self::Threads => thread::available_parallelism().map_or(0, |cores| cores.get() / 2),
            Self::Tasks => 0,
        }
    }
}

/// A handle to a running background worker, used to stop it.
#[derive(Debug)]
pub struct Running(On);

#[derive(Debug)]
enum On {
    Thread { thread: thread::JoinHandle<()>, stopping: Arc<AtomicBool>, bell: Bell },
    Task(tokio::task::JoinHandle<()>),
}

impl Running {
    /// Stops the worker after its current run. Joins the worker's thread, if it has one.
    pub fn stop(self) {
        match self.0 {
            On::Thread { thread, stopping, bell } => {
                stopping.store(true, Ordering::Release);
                bell.ring();
                // The worker's thread has already printed any panic, so the error is ignored.
                let _ = thread.join();
            }
            On::Task(task) => task.abort(),
        }
    }
}

/// Calls `work` for each of `items` on several threads, so that multiple calls can block on a device at once.
/// Returns when all calls have finished.
pub fn for_each<T: Sync>(items: &[T], work: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    let take = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            work(item);
        }
    };
    thread::scope(|scope| {
        for _ in 1..SIDE_BY_SIDE_MAX.min(items.len()) {
            scope.spawn(take);
        }
        take();
    });
}

/// Starts a worker on its own thread. `name` is the thread name that operators see, and is limited to 15 bytes.
pub fn start(name: &str, worker: Arc<dyn Worker>, bell: &Bell) -> Running {
    let stopping = Arc::new(AtomicBool::new(false));
    let (stop, own) = (stopping.clone(), bell.clone());
    let body = move || {
        while !stop.load(Ordering::Acquire) {
            own.rest_thread(worker.turn());
        }
    };
    let thread = thread::Builder::new()
        .name(name.to_owned())
        .spawn(body)
        .expect("failed to spawn a worker thread at startup");
    Running(On::Thread { thread, stopping, bell: bell.clone() })
}

async fn work(clock: Clock, worker: Arc<dyn Worker>, bell: Bell) {
    for delay in SCHEDULING_DELAYS_MS.into_iter().cycle() {
        clock.sleep(Duration::from_millis(delay)).await;
        let until = worker.turn().map(|rest| clock.mono() + rest);
        clock.before(until, bell.0.task.notified()).await;
    }
}
