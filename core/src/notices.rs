//! When to write a line in a log about something that comes again and again: each subject is spoken of now and then only, so
//! that clients which ask again several times a second fill no disk.

use crate::sorted::SortedMap;
use crate::time::Instant;
use std::time::Duration;

/// How long nothing more is said of a subject.
const QUIET: Duration = Duration::from_secs(60);
/// The most subjects that are spoken of in that time.
const SUBJECTS_MAX: usize = 100;

/// What was said lately.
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
    /// Whether to write a line about a subject now; with how many lines were not written since the last one.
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
        assert_eq!(notices.are_due(at(59), "cars".to_owned()), Some(1), "with what was left out");
        assert_eq!(notices.are_due(at(60), "bikes".to_owned()), Some(0));
        let told = (0..1000).filter(|n| notices.are_due(at(60), format!("t{n}")).is_some()).count();
        assert_eq!(told, SUBJECTS_MAX - 2);
        assert_eq!(notices.are_due(at(120), "bikes".to_owned()), Some(1000 - told as u64));
    }
}
