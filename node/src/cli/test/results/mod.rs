//! Finds out which tests of a run failed, and with which errors.
//!
//! The sources, in order of preference: the fixtures, JUnit XML that the run wrote, and the command's output.

mod console;
mod error;
mod go;
pub(super) mod xml;

pub(super) use error::{Source, TestError};
use highwater_core::sorted::SortedSet;

#[derive(Clone, Debug, Default)]
pub(crate) struct TestResults {
    pub(super) failed: Vec<FailedTest>,
    /// The tests that are known to have passed. Most console formats list only failures.
    pub(super) passed: SortedSet<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct FailedTest {
    /// `None` stands for the whole command, if no source names a failed test.
    pub(super) name: Option<String>,
    pub(super) error: Option<TestError>,
}

impl TestResults {
    /// Records a failure. A test that is reported twice keeps its first error.
    pub(super) fn add_failure(&mut self, name: &str, error: Option<TestError>) {
        match self.failed.iter_mut().find(|test| test.name.as_deref() == Some(name)) {
            Some(known) => known.error = known.error.take().or(error),
            None => self.failed.push(FailedTest { name: Some(name.to_owned()), error }),
        }
    }

    pub(super) fn failure_of(&self, name: &str) -> Option<&FailedTest> {
        self.failed.iter().find(|test| test.name.as_deref() == Some(name))
    }

    /// Completes the fixtures' results for a failed run. Afterwards there is at least one failure.
    pub(super) fn complete(mut self, from_xml: Self, output: &str) -> Self {
        let output = console::strip_escapes(output);
        let lines: Vec<_> = output.lines().collect();
        self.merge(from_xml);
        self.merge(go::parse(&lines));
        self.merge(console::parse(&lines));
        self.remove_parents();
        if self.failed.is_empty() {
            self.failed.push(FailedTest { name: None, error: None });
        }
        let output_end = TestError::from_output_end(&lines);
        for test in self.failed.iter_mut().filter(|test| test.error.is_none()) {
            test.error.clone_from(&output_end);
        }
        self
    }

    /// Takes missing errors from a less preferred source, and the failed tests that only this source knows.
    fn merge(&mut self, other: Self) {
        let known_count = self.failed.len();
        // Sources spell names differently, so an unmatched name alone does not prove another failure.
        let has_more = other.failed.len() > known_count;
        for test in other.failed {
            let known = &self.failed[..known_count];
            let similar: Vec<_> = match known.iter().position(|known| known.name == test.name) {
                Some(index) => vec![index],
                None => (0..known_count).filter(|index| known[*index].has_short_name_of(&test)).collect(),
            };
            match similar[..] {
                [] if has_more => self.failed.push(test),
                [index] if self.failed[index].error.is_none() => self.failed[index].error = test.error,
                _ => {}
            }
        }
        self.passed.extend(other.passed);
    }

    /// Go fails `TestA` whenever `TestA/case` fails. Without an error of its own, the parent adds nothing.
    fn remove_parents(&mut self) {
        let names = self.failed.iter().filter_map(|test| test.name.as_deref());
        let parents: SortedSet<_> =
            names.flat_map(|name| name.match_indices('/').map(|(end, _)| name[..end].to_owned())).collect();
        self.failed.retain(|test| {
            test.error.is_some() || test.name.as_ref().is_none_or(|name| !parents.contains(name))
        });
    }
}

impl FailedTest {
    /// Compares the names without their files, classes and suites.
    fn has_short_name_of(&self, other: &Self) -> bool {
        self.short_name() == other.short_name()
    }

    fn short_name(&self) -> Option<&str> {
        let without_arguments = self.name.as_deref()?.split('(').next()?;
        without_arguments.rsplit([':', '.', '#', '>', '›']).next().map(str::trim)
    }
}
