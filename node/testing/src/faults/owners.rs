//! Ties the lifetime of a fault to the test that set it.

use super::usage::Usage;

/// The tests that may have set a fault. A control request does not name its test, so with concurrent tests there
/// are several, and the fault lasts until the last one ends. A fault without owners belongs to the whole run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owners(Vec<String>);

impl Owners {
    pub(super) fn single(test: &str) -> Self {
        Self(vec![test.to_owned()])
    }

    pub(super) fn innermost(usage: &Usage) -> Self {
        Self(usage.innermost_tests().cloned().collect())
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes a test that has ended. Returns true if it was the last owner.
    pub(crate) fn release(&mut self, test: &str) -> bool {
        let had_owners = !self.is_empty();
        self.0.retain(|owner| owner != test);
        had_owners && self.is_empty()
    }
}
