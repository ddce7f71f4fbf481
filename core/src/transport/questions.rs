//! The questions that a process has put to other nodes, by the number that their answers name.

use crate::random::first_number;
use crate::sorted::SortedMap;

/// Open questions, oldest first. `W` is what waits for an answer.
///
/// No number is given twice, and each process begins elsewhere. So a late answer, or one to an earlier process, finds nobody.
#[derive(Debug)]
pub struct OpenQuestions<W> {
    number_last: u64,
    waiting: SortedMap<u64, W>,
}

impl<W> OpenQuestions<W> {
    /// No questions. The first number follows from the seed of the process.
    pub const fn new(seed: u64) -> Self {
        Self { number_last: first_number(seed), waiting: SortedMap::new() }
    }

    /// Opens a question, and returns its number. `waiting` gets the number, too.
    pub fn open(&mut self, waiting: impl FnOnce(u64) -> W) -> u64 {
        self.number_last += 1;
        self.waiting.insert(self.number_last, waiting(self.number_last));
        self.number_last
    }

    /// Closes a question; `None` if it is not open.
    pub fn close(&mut self, number: u64) -> Option<W> {
        self.waiting.remove(&number)
    }

    /// Closes all questions for which `is_over` holds.
    pub fn close_if(&mut self, mut is_over: impl FnMut(&mut W) -> bool) -> Vec<W> {
        self.waiting.take_if(|_, waiting| is_over(waiting)).into_iter().map(|(_, waiting)| waiting).collect()
    }

    /// What waits for the answer of this number.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut W> {
        self.waiting.get_mut(&number)
    }

    /// All that waits.
    pub fn values(&self) -> impl Iterator<Item = &W> {
        self.waiting.values()
    }

    /// All that waits, to change it.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut W> {
        self.waiting.values_mut()
    }

    /// How many questions are open.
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
