//! Rate limiting for recurring log messages, so that clients that retry several times a second cannot fill the
//! disk. Callers call [`LogRateLimiter::try_log`] before they log.

use crate::sorted::SortedMap;
use crate::time::Instant;
use std::time::Duration;

/// How long further log messages about a subject are suppressed after one was logged.
const QUIET: Duration = Duration::from_secs(60);
/// The maximum number of distinct subjects that are logged within one suppression period.
const SUBJECTS_MAX: usize = 100;

/// Limits log messages to one per subject and minute. `S` identifies a subject, such as a topic name.
#[derive(Debug)]
pub struct Notices<S> {
    told: SortedMap<S, Instant>,
    untold: u64,
}

impl<S> Default for Notices<S> {
    fn default() -> Self {
        Self { told: SortedMap::new(), untold: 0 }
    }
}

impl<S: Ord> Notices<S> {
    /// Decides whether the caller may log a message about `subject` now. Returns the number of messages, about
    /// any subject, that were suppressed since the last logged one, or `None` if this message must be
    /// suppressed.
    pub fn are_due(&mut self, now: Instant, subject: S) -> Option<u64> {
        self.told.retain(|_, at| now.since(*at) < QUIET);
        if self.told.len() >= SUBJECTS_MAX || self.told.contains_key(&subject) {
            self.untold += 1;
            return None;
        }
        self.told.insert(subject, now);
        Some(std::mem::take(&mut self.untold))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_spoken_of_once_a_minute_and_so_are_a_hundred() {
        let mut notices = Notices::default();
        let at = |secs: u64| Instant::from_nanos(secs * 1_000_000_000);
        assert_eq!(notices.are_due(at(0), "bikes".to_owned()), Some(0));
        assert_eq!(notices.are_due(at(59), "bikes".to_owned()), None);
        assert_eq!(notices.are_due(at(59), "cars".to_owned()), Some(1), "reports the suppressed message");
        assert_eq!(notices.are_due(at(60), "bikes".to_owned()), Some(0));
        let told = (0..1000).filter(|n| notices.are_due(at(60), format!("t{n}")).is_some()).count();
        assert_eq!(told, SUBJECTS_MAX - 2);
        assert_eq!(notices.are_due(at(120), "bikes".to_owned()), Some(1000 - told as u64));
    }
}
