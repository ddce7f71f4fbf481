//! Work that may block on a device: on threads of its own in a real node, on tasks in the simulator.
//!
//! A [`Worker`] does a turn, says how long it would rest, and is woken early by its [`Bell`]. Whether a turn runs
//! on a thread or a task makes no difference to it, so the same workers run in both.

use super::clock::Clock;
use highwater_core::sync::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;
use tokio::sync::Notify;

/// Threads that wait for a device side by side.
const SIDE_BY_SIDE_MAX: usize = 32;

/// A thread that is rung for does not run at once; what others do meanwhile is what the simulator is for.
const SCHEDULING_DELAYS_MS: [u64; 5] = [12, 1, 4, 1, 1];

/// A job that is done in turns.
pub trait Worker: Send + Sync + 'static {
    /// Does what there is to do, and tells how long to rest if nobody rings; `None` rests until somebody does.
    fn turn(&self) -> Option<Duration>;
}

/// Wakes one worker. A ring that nobody waits for is remembered.
#[derive(Clone, Debug, Default)]
pub struct Bell(Arc<Rings>);

/// A bell that does not outlive its node.
#[derive(Debug)]
pub(super) struct WeakBell(Weak<Rings>);

#[derive(Debug, Default)]
struct Rings {
    has_rung: Mutex<bool>,
    thread: Condvar,
    task: Notify,
}

impl Bell {
    /// A bell that has not rung.
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes the worker, now or when it next rests.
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
    /// Rings, and tells whether the bell is still there.
    pub(super) fn ring(&self) -> bool {
        self.0.upgrade().map(Bell).inspect(Bell::ring).is_some()
    }
}

/// What a node's workers run on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workers {
    /// A thread each.
    Threads,
    /// Tasks of the current runtime, for a disk that never blocks. The simulator has no threads.
    Tasks,
}

impl Workers {
    /// Starts a worker whose rests pass on `clock`.
    pub fn start(self, clock: &Clock, name: &str, worker: Arc<dyn Worker>, bell: &Bell) -> Running {
        clock.wakes(bell);
        match self {
            Self::Threads => start(name, worker, bell),
            Self::Tasks => Running(On::Task(tokio::spawn(work(clock.clone(), worker, bell.clone())))),
        }
    }

    /// Does `work` for each of `items`, side by side if there are threads.
    pub fn for_each<T: Sync>(self, items: &[T], work: impl Fn(&T) + Sync) {
        match self {
            Self::Threads => for_each(items, work),
            Self::Tasks => items.iter().for_each(work),
        }
    }

    /// Cores that may wait for clients while others work. None without threads, where waiting awake is waiting for ever.
    pub(crate) fn spare_cores(self) -> usize {
        match self {
            Self::Threads => thread::available_parallelism().map_or(0, |cores| cores.get() / 2),
            Self::Tasks => 0,
        }
    }
}

/// A running worker.
#[derive(Debug)]
pub struct Running(On);

#[derive(Debug)]
enum On {
    Thread { thread: thread::JoinHandle<()>, stopping: Arc<AtomicBool>, bell: Bell },
    Task(tokio::task::JoinHandle<()>),
}

impl Running {
    /// Ends the worker after its present turn. A real thread is waited for.
    pub fn stop(self) {
        match self.0 {
            On::Thread { thread, stopping, bell } => {
                stopping.store(true, Ordering::Release);
                bell.ring();
                // A panic in a worker was printed by its own thread; there is nothing to add here.
                let _ = thread.join();
            }
            On::Task(task) => task.abort(),
        }
    }
}

/// Does `work` for each of `items` on threads, of which several may wait for a device at once. Returns when all is done.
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

/// Starts a worker on a thread. `name` is what an operator sees in a list of threads (15 bytes at most).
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
        .expect("the operating system gives a node its few threads at the start");
    Running(On::Thread { thread, stopping, bell: bell.clone() })
}

async fn work(clock: Clock, worker: Arc<dyn Worker>, bell: Bell) {
    for delay in SCHEDULING_DELAYS_MS.into_iter().cycle() {
        clock.sleep(Duration::from_millis(delay)).await;
        let until = worker.turn().map(|rest| clock.mono() + rest);
        clock.before(until, bell.0.task.notified()).await;
    }
}
