//! Non-poisoning locks for the shells that drive the state machines. The machines themselves use no locks.
//!
//! A panic terminates the process, unless it is caught because it cannot affect anything else. The next thread
//! that takes the lock after a caught panic must be able to continue, so these locks ignore the standard
//! library's poison flag. The only lock that must detect a panic protects a partition's cell, and is defined in
//! the broker.
//!
//! These types wrap the standard library's locks because `parking_lot`'s locks are not `RefUnwindSafe`. The
//! client and the test clusters would lose that trait, and programs that call `catch_unwind` would no longer
//! compile.

use std::fmt;
use std::sync::{self, PoisonError, TryLockError};
use std::time::Duration;

pub use std::sync::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};

/// Like [`std::sync::Mutex`], but without poisoning.
#[derive(Default)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    /// Creates an unlocked mutex that protects `value`.
    pub const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    /// Acquires the mutex, blocking until it is available.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires the mutex without blocking. Returns `None` if it is already locked.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(guard),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Consumes the mutex and returns the protected value.
    pub fn into_inner(self) -> T {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: fmt::Debug> fmt::Debug for Mutex<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Like [`std::sync::RwLock`], but without poisoning.
#[derive(Default)]
pub struct RwLock<T>(sync::RwLock<T>);

impl<T> RwLock<T> {
    /// Creates an unlocked reader-writer lock that protects `value`.
    pub const fn new(value: T) -> Self {
        Self(sync::RwLock::new(value))
    }

    /// Acquires shared read access, blocking while a writer holds the lock.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires exclusive write access, blocking while any reader or writer holds the lock.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: fmt::Debug> fmt::Debug for RwLock<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Like [`std::sync::Condvar`], but for the guards of the non-poisoning [`Mutex`].
#[derive(Debug, Default)]
pub struct Condvar(sync::Condvar);

impl Condvar {
    /// Releases the lock, blocks until notified, and reacquires the lock. Wake-ups can be spurious, so callers
    /// must recheck their condition.
    pub fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        self.0.wait(guard).unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`Condvar::wait`], but blocks for at most `timeout`.
    pub fn wait_timeout<'a, T>(&self, guard: MutexGuard<'a, T>, timeout: Duration) -> MutexGuard<'a, T> {
        let (guard, _timed_out) = self.0.wait_timeout(guard, timeout).unwrap_or_else(PoisonError::into_inner);
        guard
    }

    /// Wakes one waiting thread.
    pub fn notify_one(&self) {
        self.0.notify_one();
    }

    /// Wakes all waiting threads.
    pub fn notify_all(&self) {
        self.0.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::catch_unwind;

    #[test]
    fn lock_remains_usable_after_a_panic() {
        let mutex = Mutex::new(1);
        let shared = RwLock::new(1);
        let panicked = catch_unwind(|| {
            let mut first = mutex.lock();
            let mut second = shared.write();
            *first += 1;
            *second += 1;
            panic!("while both are held");
        });
        assert!(panicked.is_err());
        assert_eq!(*shared.read(), 2);
        assert_eq!(mutex.try_lock().as_deref(), Some(&2));

        let guard = Condvar::default().wait_timeout(mutex.lock(), Duration::ZERO);
        assert!(mutex.try_lock().is_none(), "the wait reacquires the lock");
        drop(guard);
        assert_eq!(mutex.into_inner(), 2);
    }
}
