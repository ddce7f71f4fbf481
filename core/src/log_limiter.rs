//! Rate limiting for recurring log messages, so that clients that retry several times a second cannot fill the
//! disk. Callers call [`LogRateLimiter::try_log`] before they log.

use crate::sorted::SortedMap;
use crate::time::Instant;
use std::time::Duration;

/// How long further log messages about a subject are suppressed after one was logged.
const SUPPRESSION_PERIOD: Duration = Duration::from_secs(60);
/// The maximum number of distinct subjects that are logged within one suppression period.
const SUBJECTS_MAX: usize = 100;

/// Limits log messages to one per subject and minute, for at most 100 subjects per minute. `S` identifies a
/// subject, such as a topic name.
#[derive(Debug)]
pub struct LogRateLimiter<S> {
    last_logged: SortedMap<S, Instant>,
    suppressed: u64,
}

impl<S> Default for LogRateLimiter<S> {
    fn default() -> Self {
        Self { last_logged: SortedMap::new(), suppressed: 0 }
    }
}

impl<S: Ord> LogRateLimiter<S> {
    /// Decides whether the caller may log a message about `subject` now. Returns the number of messages, about
    /// any subject, that were suppressed since the last logged one, or `None` if this message must be
    /// suppressed.
    pub fn try_log(&mut self, now: Instant, subject: S) -> Option<u64> {
        self.last_logged.retain(|_, at| now.since(*at) < SUPPRESSION_PERIOD);
        if self.last_logged.len() >= SUBJECTS_MAX || self.last_logged.contains_key(&subject) {
            self.suppressed += 1;
            return None;
        }
        self.last_logged.insert(subject, now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_each_subject_once_and_at_most_a_hundred_subjects_per_minute() {
        let mut limiter = LogRateLimiter::default();
        let at = |secs: u64| Instant::from_nanos(secs * 1_000_000_000);
        assert_eq!(limiter.try_log(at(0), "bikes".to_owned()), Some(0));
        assert_eq!(limiter.try_log(at(59), "bikes".to_owned()), None);
        assert_eq!(limiter.try_log(at(59), "cars".to_owned()), Some(1), "reports the suppressed message");
        assert_eq!(limiter.try_log(at(60), "bikes".to_owned()), Some(0));
        let logged = (0..1000).filter(|n| limiter.try_log(at(60), format!("t{n}")).is_some()).count();
        assert_eq!(logged, SUBJECTS_MAX - 2);
        assert_eq!(limiter.try_log(at(120), "bikes".to_owned()), Some(1000 - logged as u64));
    }
}
