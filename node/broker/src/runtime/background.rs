//! Background workers for work that may block on a device. They run on dedicated threads in production, and on
//! tasks in the simulator.
//!
//! A [`BackgroundWorker`] does its pending work, returns how long it wants to sleep, and can be woken earlier
//! by its [`WorkerNotifier`]. It does not depend on whether it runs on a thread or a task, so both environments
//! use the same workers.

use super::clock::Clock;
use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;
use tokio::sync::Notify;

/// The maximum number of threads that [`for_each`] uses for concurrent blocking work.
const PARALLEL_THREADS_MAX: usize = 32;

/// The delays in milliseconds that a simulated background worker cycles through, one before each run. They
/// model that a notified thread is not scheduled at once, so that the simulator exercises other work that runs
/// during the delay.
const SCHEDULING_DELAYS_MS: [u64; 5] = [12, 1, 4, 1, 1];

/// A background job that is run repeatedly, and sleeps between runs.
pub trait BackgroundWorker: Send + Sync + 'static {
    /// Does the pending work, and returns how long to sleep unless notified. `None` sleeps until the next
    /// notification.
    fn run_once(&self) -> Option<Duration>;
}

/// Wakes one background worker. A notification is remembered if the worker is not currently sleeping.
#[derive(Clone, Debug, Default)]
pub struct WorkerNotifier(Arc<NotifierState>);

/// A weak reference to a [`WorkerNotifier`], which does not keep the notifier alive after its node has stopped.
#[derive(Debug)]
pub(super) struct WeakWorkerNotifier(Weak<NotifierState>);

#[derive(Debug, Default)]
struct NotifierState {
    is_notified: Mutex<bool>,
    thread: Condvar,
    task: Notify,
}

impl WorkerNotifier {
    /// Creates a notifier without a pending notification.
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes the worker, or makes its next sleep return immediately.
    pub(crate) fn notify(&self) {
        let was_notified = std::mem::replace(&mut *self.0.is_notified.lock(), true);
        if !was_notified {
            self.0.thread.notify_one();
        }
        self.0.task.notify_one();
    }

    pub(super) fn downgrade(&self) -> WeakWorkerNotifier {
        WeakWorkerNotifier(Arc::downgrade(&self.0))
    }

    fn wait_blocking(&self, timeout: Option<Duration>) {
        let mut is_notified = self.0.is_notified.lock();
        if !*is_notified {
            match timeout {
                Some(duration) => _ = self.0.thread.wait_for(&mut is_notified, duration),
                None => self.0.thread.wait(&mut is_notified),
            }
        }
        *is_notified = false;
    }
}

impl WeakWorkerNotifier {
    /// Notifies the worker. Returns `false` if the notifier has been dropped.
    pub(super) fn notify(&self) -> bool {
        self.0.upgrade().map(WorkerNotifier).inspect(WorkerNotifier::notify).is_some()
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
    /// Starts `worker` on a thread called `name`, or on a task. The worker is woken by `notifier`, and also
    /// whenever a test fast-forwards `clock`.
    pub fn start(
        self,
        clock: &Clock,
        name: &str,
        worker: Arc<dyn BackgroundWorker>,
        notifier: &WorkerNotifier,
    ) -> WorkerHandle {
        self.start_pool(clock, name, worker, notifier, 1)
    }

    /// Like [`Workers::start`], but runs `worker` on `thread_count` threads at once. A notification wakes one of
    /// them. One task replaces all threads, because a task's disk never blocks.
    pub(crate) fn start_pool(
        self,
        clock: &Clock,
        name: &str,
        worker: Arc<dyn BackgroundWorker>,
        notifier: &WorkerNotifier,
        thread_count: usize,
    ) -> WorkerHandle {
        clock.notify_on_skip(notifier);
        WorkerHandle(match self {
            Self::Threads => start_threads(name, &worker, notifier, thread_count),
            Self::Tasks => {
                WorkerJoinHandle::Task(tokio::spawn(run_on_task(clock.clone(), worker, notifier.clone())))
            }
        })
    }

    /// Like [`Workers::for_each`], but returns the results in the order of `items`.
    pub(crate) fn map<T: Sync, R: Send>(self, items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
        let slots: Vec<_> = items.iter().map(|item| (item, Mutex::new(None))).collect();
        self.for_each(&slots, |(item, result)| *result.lock() = Some(work(item)));
        slots.into_iter().map(|(_, result)| result.into_inner().expect("every call has finished")).collect()
    }

    /// Calls `work` for each of `items`, and returns when all calls have finished. The calls run concurrently
    /// with [`Workers::Threads`], and sequentially with [`Workers::Tasks`].
    pub fn for_each<T: Sync>(self, items: &[T], work: impl Fn(&T) + Sync) {
        match self {
            Self::Threads => for_each(items, work),
            Self::Tasks => items.iter().for_each(work),
        }
    }

    /// Returns the number of CPU cores that may busy-poll client connections. With [`Workers::Threads`], this
    /// is half of the available cores. With [`Workers::Tasks`] it is 0, because a busy-polling loop would never
    /// end in the simulator.
    pub(crate) fn spare_cores(self) -> usize {
        match self {
            Self::Threads => thread::available_parallelism().map_or(0, |cores| cores.get() / 2),
            Self::Tasks => 0,
        }
    }
}

/// A handle to a running background worker, used to stop it.
#[derive(Debug)]
pub struct WorkerHandle(WorkerJoinHandle);

#[derive(Debug)]
enum WorkerJoinHandle {
    Threads { threads: Vec<thread::JoinHandle<()>>, stopping: Arc<AtomicBool>, notifier: WorkerNotifier },
    Task(tokio::task::JoinHandle<()>),
}

impl WorkerHandle {
    /// Stops the worker after its current run. Joins the worker's threads, if it has any.
    pub fn stop(self) {
        match self.0 {
            WorkerJoinHandle::Threads { threads, stopping, notifier } => {
                stopping.store(true, Ordering::Release);
                notifier.notify();
                for thread in threads {
                    // The worker's thread has already printed any panic, so the error is ignored.
                    let _ = thread.join();
                }
            }
            WorkerJoinHandle::Task(task) => task.abort(),
        }
    }
}

/// Calls `work` for each of `items` on several threads, so that multiple calls can block on a device at once.
/// Returns when all calls have finished.
pub fn for_each<T: Sync>(items: &[T], work: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    let process_items = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            work(item);
        }
    };
    thread::scope(|scope| {
        for _ in 1..PARALLEL_THREADS_MAX.min(items.len()) {
            scope.spawn(process_items);
        }
        process_items();
    });
}

/// Starts a worker on its own threads. `name` is the thread name that operators see, and is limited to 15 bytes.
fn start_threads(
    name: &str,
    worker: &Arc<dyn BackgroundWorker>,
    notifier: &WorkerNotifier,
    thread_count: usize,
) -> WorkerJoinHandle {
    let stopping = Arc::new(AtomicBool::new(false));
    let spawn = |_| {
        let worker = worker.clone();
        let stopping = stopping.clone();
        let notifier = notifier.clone();
        let body = move || {
            while !stopping.load(Ordering::Acquire) {
                notifier.wait_blocking(worker.run_once());
            }
            // A notification wakes one thread, so each stopping thread wakes the next.
            notifier.notify();
        };
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(body)
            .expect("failed to spawn a worker thread at startup")
    };
    let threads = (0..thread_count).map(spawn).collect();
    WorkerJoinHandle::Threads { threads, stopping, notifier: notifier.clone() }
}

async fn run_on_task(clock: Clock, worker: Arc<dyn BackgroundWorker>, notifier: WorkerNotifier) {
    for delay in SCHEDULING_DELAYS_MS.into_iter().cycle() {
        clock.sleep(Duration::from_millis(delay)).await;
        let deadline = worker.run_once().map(|duration| clock.mono() + duration);
        clock.before(deadline, notifier.0.task.notified()).await;
    }
}
