//! The short lock around a machine and its log, and the rule that nobody holds two of them.
//!
//! A cell's lock is held for one batch of inputs and the storage effects that follow, never across an await
//! and never together with another cell's: whatever concerns another cell is an effect, delivered after
//! unlocking. Debug and simulation builds assert it; a release build pays nothing.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard};

pub struct CellLock<T> {
    inner: Mutex<T>,
    /// Whether the node goes on without this cell.
    is_spare: bool,
}

/// A held cell. Cannot live across an await: it is not `Send`.
#[derive(Debug)]
pub struct Held<'a, T> {
    guard: MutexGuard<'a, T>,
    _mark: mark::Mark,
    _vital: Option<vital::Vital>,
}

/// A step of this cell's machine panicked, so its state cannot be trusted any more. The cell is offline; the
/// rest of the node is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a step of this partition panicked earlier; it stays offline until the node restarts")]
pub struct CellBroken;

impl<T> CellLock<T> {
    /// A lock around something that the node cannot do without.
    pub const fn new(value: T) -> Self {
        Self { inner: Mutex::new(value), is_spare: false }
    }

    /// A lock around one of many: a panic takes this cell offline, and the node goes on with the others.
    pub(crate) const fn spare(value: T) -> Self {
        Self { inner: Mutex::new(value), is_spare: true }
    }

    /// Waits for the cell.
    ///
    /// # Errors
    /// [`CellBroken`] once a holder has panicked.
    pub fn lock(&self) -> Result<Held<'_, T>, CellBroken> {
        let mark = mark::Mark::take();
        let guard = self.inner.lock().map_err(|_| CellBroken)?;
        Ok(Held { guard, _mark: mark, _vital: (!self.is_spare).then(vital::Vital::take) })
    }
}

impl<T> fmt::Debug for CellLock<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CellLock")
    }
}

impl<T> Deref for Held<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for Held<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

/// Whether this thread holds a cell that the node cannot do without: a panic now ends the node.
pub fn holds_vital() -> bool {
    vital::is_held()
}

/// Asserts in a debug build that this thread holds a cell. For work whose order is that of the cell's steps.
#[track_caller]
pub(crate) fn assert_held(what: &str) {
    assert!(mark::is_held() != Some(false), "{what} after the unlock, where another thread can overtake");
}

/// Has this thread call `pause` after each unlock, so that a test lets other threads overtake it. Only a debug build calls it.
pub fn pause_after_unlocks(pause: fn()) {
    mark::pause_with(pause);
}

mod vital {
    use std::cell::Cell;

    thread_local! {
        /// Not state of a node either.
        static HELD: Cell<bool> = const { Cell::new(false) };
    }

    /// Proof that this thread holds such a cell.
    #[derive(Debug)]
    pub(super) struct Vital(());

    impl Vital {
        pub(super) fn take() -> Self {
            HELD.set(true);
            Self(())
        }
    }

    impl Drop for Vital {
        fn drop(&mut self) {
            HELD.set(false);
        }
    }

    pub(super) fn is_held() -> bool {
        HELD.get()
    }
}

#[cfg(debug_assertions)]
mod mark {
    use std::cell::Cell;

    thread_local! {
        /// Whether this thread holds a cell. Not state of a node: it is empty between any two steps.
        static HELD: Cell<bool> = const { Cell::new(false) };
        static PAUSE: Cell<Option<fn()>> = const { Cell::new(None) };
    }

    pub(super) fn is_held() -> Option<bool> {
        Some(HELD.get())
    }

    pub(super) fn pause_with(pause: fn()) {
        PAUSE.set(Some(pause));
    }

    /// Proof that this thread holds exactly one cell.
    #[derive(Debug)]
    pub(super) struct Mark(());

    impl Mark {
        pub(super) fn take() -> Self {
            assert!(!HELD.replace(true), "a thread may hold one cell at a time");
            Self(())
        }
    }

    impl Drop for Mark {
        fn drop(&mut self) {
            HELD.set(false);
            // Fields are dropped in their order, so the mutex is free by now.
            if let Some(pause) = PAUSE.get() {
                pause();
            }
        }
    }
}

#[cfg(not(debug_assertions))]
mod mark {
    /// A release build does not know.
    pub(super) const fn is_held() -> Option<bool> {
        None
    }

    pub(super) const fn pause_with(_: fn()) {}

    /// Nothing, in a release build.
    #[derive(Debug)]
    pub(super) struct Mark;

    impl Mark {
        pub(super) const fn take() -> Self {
            Self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panicked_step_takes_the_cell_offline_and_nothing_else() {
        let cell = CellLock::spare(1);
        let other = CellLock::spare(2);
        let step = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let _held = cell.lock();
            panic!("a broken invariant");
        }));
        assert!(step.is_err());
        assert_eq!(cell.lock().map(|c| *c), Err(CellBroken));
        assert_eq!(other.lock().map(|c| *c), Ok(2));
    }

    #[test]
    fn a_thread_tells_whether_the_node_hangs_on_what_it_holds() {
        let (one_of_many, only_one) = (CellLock::spare(1), CellLock::new(2));
        let told = |cell: &CellLock<i32>| {
            let _held = cell.lock();
            holds_vital()
        };
        assert_eq!((told(&one_of_many), told(&only_one), holds_vital()), (false, true, false));
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "one cell at a time")]
    fn two_cells_at_once_are_a_programming_error() {
        let (a, b) = (CellLock::new(1), CellLock::new(2));
        let _first = a.lock();
        let _second = b.lock();
    }
}
