//! Finds out which tests of a run failed, and with which errors.
//!
//! The sources, in order of preference: the fixtures, JUnit XML that the run wrote, and the command's output.

mod console;
mod error;
mod go;
pub(super) mod xml;

pub(super) use error::{Source, TestError};
use highwater_core::sorted::{SortedMap, SortedSet};

#[derive(Clone, Debug, Default)]
pub(crate) struct TestResults {
    pub(super) failed: Vec<FailedTest>,
    /// The index in `failed` of each test that has a name.
    indexes: SortedMap<String, usize>,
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
        self.insert(FailedTest { name: Some(name.to_owned()), error });
    }

    fn insert(&mut self, test: FailedTest) {
        let end = self.failed.len();
        let index = test.name.clone().map_or(end, |name| *self.indexes.entry(name).or_insert(end));
        match self.failed.get_mut(index) {
            Some(known) => known.error = known.error.take().or(test.error),
            None => self.failed.push(test),
        }
    }

    pub(super) fn failure_of(&self, name: &str) -> Option<&FailedTest> {
        self.indexes.get(name).map(|index| &self.failed[*index])
    }

    /// Whether the failure of a Go test is listed under its subtests, which only the output names.
    pub(super) fn has_only_failed_subtests(&self, parent: &str) -> bool {
        self.failure_of(parent).is_none() && self.indexes.keys().any(|name| is_subtest_of(name, parent))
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
        // Sources spell names differently, so an unmatched name alone does not prove another failure.
        let has_more = other.failed.len() > self.indexes.len();
        let mut unmatched = SortedMap::<String, Vec<String>>::new();
        for name in self.indexes.keys().filter(|name| !other.indexes.contains_key(*name)) {
            unmatched.entry(short_name(name).to_owned()).or_default().push(name.clone());
        }
        for test in other.failed {
            let name = test.name.as_deref();
            match name.and_then(|name| unmatched.get(short_name(name))).map(Vec::as_slice) {
                _ if name.is_some_and(|name| self.indexes.contains_key(name)) => self.insert(test),
                Some([similar]) => self.add_failure(similar, test.error),
                None if has_more => self.insert(test),
                _ => {}
            }
        }
        self.passed.extend(other.passed);
    }

    /// Go fails `TestA` whenever `TestA/case` fails. Without an error of its own, the parent adds nothing.
    fn remove_parents(&mut self) {
        let names = self.failed.iter().filter_map(|test| test.name.as_deref());
        let parents: SortedSet<_> = names.flat_map(ancestors).map(str::to_owned).collect();
        // The fixture's names have a package, but a test binary that runs without `go test` prints none.
        let short_parents: SortedSet<_> = parents.iter().map(|it| short_name(it).to_owned()).collect();
        let is_parent =
            |name: &str| short_parents.contains(name) || spellings(name).any(|it| parents.contains(it));
        self.indexes.clear();
        for test in std::mem::take(&mut self.failed) {
            if test.error.is_some() || !test.name.as_deref().is_some_and(is_parent) {
                self.insert(test);
            }
        }
    }
}

/// The nearest of the `marked` tests that encloses a Go subtest, unless its name occurs in several packages.
pub(super) fn marked_ancestor<'a>(name: &str, marked: &[&'a str]) -> Option<&'a str> {
    ancestors(name).find_map(|ancestor| {
        let mut matches = marked.iter().copied().filter(|test| spellings(test).any(|it| it == ancestor));
        let first = matches.next()?;
        matches.all(|other| other == first).then_some(first)
    })
}

fn is_subtest_of(name: &str, parent: &str) -> bool {
    ancestors(name).any(|ancestor| spellings(parent).any(|it| it == ancestor))
}

/// The names that may enclose a Go subtest, nearest first.
fn ancestors(name: &str) -> impl Iterator<Item = &str> {
    name.rmatch_indices('/').map(move |(end, _)| &name[..end])
}

/// A Go test's name with and without its package.
fn spellings(name: &str) -> impl Iterator<Item = &str> {
    std::iter::once(name).chain(name.find(".Test").map(|dot| &name[dot + 1..]))
}

/// A test's name without its file, package, class or suite.
fn short_name(name: &str) -> &str {
    let without_arguments = name.split('(').next().unwrap_or(name);
    without_arguments.rsplit([':', '.', '#', '>', '›']).next().unwrap_or(name).trim()
}
