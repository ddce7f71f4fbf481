//! Repeats an attempt until it succeeds or a deadline passes.

use std::time::{Duration, Instant};

/// A retry policy. The timeout starts with the first attempt. It never interrupts an attempt: the first one that
/// fails after the deadline is the last.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retry {
    timeout: Duration,
    interval: Duration,
}

impl Retry {
    /// Retries for `timeout`, with a pause of 50 ms between attempts.
    pub(crate) fn within(timeout: Duration) -> Self {
        Self { timeout, interval: Duration::from_millis(50) }
    }

    /// Sets the pause between attempts.
    pub(crate) fn interval_ms(self, millis: u64) -> Self {
        Self { interval: Duration::from_millis(millis), ..self }
    }

    /// Returns the first success, or the last error if the deadline passes.
    pub(crate) fn try_run<T, E>(self, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let result = attempt();
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            std::thread::sleep(self.interval);
        }
    }

    /// Returns the first success. Panics with the last attempt's reason if the deadline passes.
    #[track_caller]
    pub(crate) fn run<T>(self, attempt: impl FnMut() -> Result<T, String>) -> T {
        match self.try_run(attempt) {
            Ok(value) => value,
            Err(reason) => self.fail(&reason),
        }
    }

    /// The async form of [`Self::run`]. Stable Rust does not support `#[track_caller]` on an async function, so
    /// the reason must identify the wait.
    pub(crate) async fn run_async<T>(self, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
        let deadline = Instant::now() + self.timeout;
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(reason) if Instant::now() >= deadline => self.fail(&reason),
                Err(_) => {}
            }
            tokio::time::sleep(self.interval).await;
        }
    }

    /// Waits until `condition` is true. Panics with `description` if the deadline passes.
    #[track_caller]
    pub(crate) fn until(self, description: &str, mut condition: impl FnMut() -> bool) {
        self.run(|| ensure(condition(), || description.to_owned()));
    }

    /// The async form of [`Self::until`].
    pub(crate) async fn until_async(self, description: &str, mut condition: impl AsyncFnMut() -> bool) {
        self.run_async(async || ensure(condition().await, || description.to_owned())).await;
    }

    #[track_caller]
    fn fail(self, reason: &str) -> ! {
        panic!("timed out after {:?}: {reason}", self.timeout)
    }
}

/// Converts a condition into the result of an attempt.
pub(crate) fn ensure(condition: bool, reason: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(reason()) }
}
