//! The short-lived lock around a cell, which is a state machine together with its log. A thread may hold only
//! one such lock at a time.
//!
//! A cell's lock is held for one batch of inputs and the resulting storage effects. It is never held across an
//! await or together with another cell's lock: anything that concerns another cell is an effect, delivered
//! after unlocking. Debug and simulation builds assert this; release builds omit the check.

use super::blocking::run_blocking;
use parking_lot::{Mutex, MutexGuard};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The wait for a lock after which its holder is assumed to wait for the disk.
const SHORT_WAIT_MAX: Duration = Duration::from_millis(1);

/// The mutex around a cell: a state machine, such as a partition's, together with its log. A thread may hold
/// only one such lock at a time. A panic while it is held makes all later attempts to lock it fail with
/// [`CellPoisoned`].
pub struct CellLock<T> {
    inner: Mutex<T>,
    /// Whether the node can keep running after a panic in the state machine that this lock protects.
    is_nonessential: bool,
    is_poisoned: AtomicBool,
}

/// The guard that gives access to the state machine inside a locked [`CellLock`]. It is not `Send`, so it
/// cannot be held across an await.
#[derive(Debug)]
pub struct CellLockGuard<'a, T> {
    /// `None` if the thread was already unwinding when it took the lock, so that its step is not interrupted.
    poison_flag: Option<&'a AtomicBool>,
    guard: MutexGuard<'a, T>,
    _lock_marker: lock_marker::CellLockMarker,
    _essential: Option<essential_marker::EssentialCellMarker>,
}

/// The error from locking a [`CellLock`] whose previous holder panicked, so that the state machine inside can
/// no longer be trusted. A partition in this state is offline, while the rest of the node continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a step of this partition panicked earlier; it stays offline until the node restarts")]
pub struct CellPoisoned;

impl<T> CellLock<T> {
    /// Creates the lock around an essential state machine: a panic while the lock is held must stop the node.
    pub const fn new(value: T) -> Self {
        Self { inner: Mutex::new(value), is_nonessential: false, is_poisoned: AtomicBool::new(false) }
    }

    /// Creates the lock around a nonessential state machine, such as a partition's. A panic while the lock is
    /// held takes only that state machine offline.
    pub(crate) const fn nonessential(value: T) -> Self {
        Self { inner: Mutex::new(value), is_nonessential: true, is_poisoned: AtomicBool::new(false) }
    }

    /// Whether another thread holds the lock for longer than a step without I/O usually takes.
    pub(crate) fn is_busy(&self) -> bool {
        const ATTEMPTS: usize = 1000;
        (0..ATTEMPTS).all(|_| {
            std::hint::spin_loop();
            self.inner.is_locked()
        })
    }

    /// Any step can wait for the disk, even an append to the page cache. If the lock stays held, a runtime thread
    /// therefore passes its other tasks to another thread.
    #[cold]
    fn lock_contended(&self) -> MutexGuard<'_, T> {
        self.inner.try_lock_for(SHORT_WAIT_MAX).unwrap_or_else(|| run_blocking(|| self.inner.lock()))
    }

    /// Blocks until the lock is acquired. In debug builds, panics if this thread already holds a [`CellLock`].
    ///
    /// # Errors
    /// [`CellPoisoned`] if a thread has panicked while it held the lock.
    pub fn lock(&self) -> Result<CellLockGuard<'_, T>, CellPoisoned> {
        let marker = lock_marker::CellLockMarker::acquire();
        let guard = self.inner.try_lock().unwrap_or_else(|| self.lock_contended());
        if self.is_poisoned.load(Relaxed) {
            return Err(CellPoisoned);
        }
        Ok(CellLockGuard {
            poison_flag: (!std::thread::panicking()).then_some(&self.is_poisoned),
            guard,
            _lock_marker: marker,
            _essential: (!self.is_nonessential).then(essential_marker::EssentialCellMarker::acquire),
        })
    }
}

impl<T> fmt::Debug for CellLock<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CellLock")
    }
}

impl<T> Drop for CellLockGuard<'_, T> {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(is_poisoned) = self.poison_flag
        {
            is_poisoned.store(true, Relaxed);
        }
    }
}

impl<T> Deref for CellLockGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for CellLockGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

/// Whether this thread holds the [`CellLock`] of a state machine that is essential to the node, in which case a
/// panic must stop the node.
pub fn is_holding_essential_cell() -> bool {
    essential_marker::is_held()
}

/// Asserts in debug builds that this thread holds a [`CellLock`]. Used for an `operation` that must happen in
/// the order in which the locked state machine handled its inputs.
#[track_caller]
pub(crate) fn assert_held(operation: &str) {
    assert!(
        lock_marker::is_held() != Some(false),
        "{operation} after the unlock, where another thread can overtake"
    );
}

/// Makes this thread call `pause` each time it releases a [`CellLock`], so that a test can let other threads
/// overtake it. Has no effect in release builds.
pub fn pause_after_unlocks(pause: fn()) {
    lock_marker::set_pause(pause);
}

mod essential_marker {
    use std::cell::Cell;

    thread_local! {
        /// Whether this thread holds the `CellLock` of a state machine that is essential to the node. It is
        /// thread-local, and is not part of any node's state.
        static HELD: Cell<bool> = const { Cell::new(false) };
    }

    /// Marks this thread, until dropped, as holding the `CellLock` of a state machine whose panic must stop the
    /// node.
    #[derive(Debug)]
    pub(super) struct EssentialCellMarker(());

    impl EssentialCellMarker {
        pub(super) fn acquire() -> Self {
            HELD.set(true);
            Self(())
        }
    }

    impl Drop for EssentialCellMarker {
        fn drop(&mut self) {
            HELD.set(false);
        }
    }

    pub(super) fn is_held() -> bool {
        HELD.get()
    }
}

#[cfg(debug_assertions)]
mod lock_marker {
    use std::cell::Cell;

    thread_local! {
        /// Whether this thread holds a `CellLock`. It is not part of any node's state, since it is `false`
        /// whenever no state machine is running on the thread.
        static HELD: Cell<bool> = const { Cell::new(false) };
        static PAUSE: Cell<Option<fn()>> = const { Cell::new(None) };
    }

    pub(super) fn is_held() -> Option<bool> {
        Some(HELD.get())
    }

    pub(super) fn set_pause(pause: fn()) {
        PAUSE.set(Some(pause));
    }

    /// Marks this thread, until dropped, as holding a `CellLock`. Acquiring a second marker panics, which
    /// enforces one such lock per thread.
    #[derive(Debug)]
    pub(super) struct CellLockMarker(());

    impl CellLockMarker {
        pub(super) fn acquire() -> Self {
            assert!(!HELD.replace(true), "a thread may hold one cell at a time");
            Self(())
        }
    }

    impl Drop for CellLockMarker {
        fn drop(&mut self) {
            HELD.set(false);
            // The fields of `CellLockGuard` are dropped in declaration order, so the mutex is already unlocked.
            if let Some(pause) = PAUSE.get() {
                pause();
            }
        }
    }
}

#[cfg(not(debug_assertions))]
mod lock_marker {
    /// Returns `None`, because release builds do not track whether a thread holds a `CellLock`.
    pub(super) const fn is_held() -> Option<bool> {
        None
    }

    pub(super) const fn set_pause(_: fn()) {}

    /// The empty release-build variant of the marker that tracks whether a thread holds a `CellLock`.
    #[derive(Debug)]
    pub(super) struct CellLockMarker;

    impl CellLockMarker {
        pub(super) const fn acquire() -> Self {
            Self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_poisons_only_the_locked_cell() {
        let cell = CellLock::nonessential(1);
        let other = CellLock::nonessential(2);
        let step = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let _guard = cell.lock();
            panic!("a broken invariant");
        }));
        assert!(step.is_err());
        assert_eq!(cell.lock().map(|c| *c), Err(CellPoisoned));
        assert_eq!(other.lock().map(|c| *c), Ok(2));
    }

    #[test]
    fn is_holding_essential_cell_is_true_only_under_an_essential_lock() {
        let (nonessential, essential) = (CellLock::nonessential(1), CellLock::new(2));
        let is_essential = |cell: &CellLock<i32>| {
            let _guard = cell.lock();
            is_holding_essential_cell()
        };
        assert_eq!(
            (is_essential(&nonessential), is_essential(&essential), is_holding_essential_cell()),
            (false, true, false)
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "one cell at a time")]
    fn locking_two_cells_at_once_panics() {
        let (a, b) = (CellLock::new(1), CellLock::new(2));
        let _first = a.lock();
        let _second = b.lock();
    }
}
