//! Tracks the requests that a process has sent to other nodes, by the correlation id that their replies carry.

use crate::random::first_number;
use crate::sorted::SortedMap;

/// The requests that await a reply from another node, oldest first. `W` is the waiter that is stored for each
/// request.
///
/// Correlation ids are never reused, and each process starts at a different id. A late reply, or a reply to an
/// earlier process, therefore matches no request.
#[derive(Debug)]
pub struct OpenQuestions<W> {
    number_last: u64,
    waiting: SortedMap<u64, W>,
}

impl<W> OpenQuestions<W> {
    /// Creates an empty table whose first correlation id derives from the process's `seed`.
    pub const fn new(seed: u64) -> Self {
        Self { number_last: first_number(seed), waiting: SortedMap::new() }
    }

    /// Registers a request and returns its correlation id. `make_waiter` builds the waiter from that id.
    pub fn open(&mut self, waiting: impl FnOnce(u64) -> W) -> u64 {
        self.number_last += 1;
        self.waiting.insert(self.number_last, waiting(self.number_last));
        self.number_last
    }

    /// Removes a request and returns its waiter, or `None` if the request is not pending.
    pub fn close(&mut self, number: u64) -> Option<W> {
        self.waiting.remove(&number)
    }

    /// Removes all requests whose waiter satisfies `predicate`, and returns those waiters.
    pub fn close_if(&mut self, mut is_over: impl FnMut(&mut W) -> bool) -> Vec<W> {
        self.waiting.take_if(|_, waiting| is_over(waiting)).into_iter().map(|(_, waiting)| waiting).collect()
    }

    /// Returns the waiter of the pending request with this correlation id.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut W> {
        self.waiting.get_mut(&number)
    }

    /// Iterates over the waiters of all pending requests, oldest first.
    pub fn values(&self) -> impl Iterator<Item = &W> {
        self.waiting.values()
    }

    /// Iterates mutably over the waiters of all pending requests, oldest first.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut W> {
        self.waiting.values_mut()
    }

    /// Returns the number of pending requests.
    pub fn count(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_ends_once() {
        let mut questions = OpenQuestions::new(1);
        let [a, b, _] = ["a", "b", "c"].map(|name| questions.open(|_| name));
        assert_eq!(questions.close_if(|name| *name != "b"), ["a", "c"]);
        assert_eq!(questions.close(b), Some("b"));
        questions.open(|_| "d");
        assert_eq!((questions.close(a), questions.close(b)), (None, None));
    }

    #[test]
    fn an_answer_to_an_earlier_process_finds_nobody() {
        let earlier = OpenQuestions::new(1).open(|_| ());
        let mut questions = OpenQuestions::new(2);
        questions.open(|_| ());
        assert_eq!(questions.close(earlier), None);
    }
}
