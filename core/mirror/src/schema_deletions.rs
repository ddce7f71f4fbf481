//! Reports the deletions of schema versions that a rollback leaves behind.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};

/// A version of a shared subject that only one cluster has deleted, although all promoted topics have been deleted.
#[derive(Debug)]
pub struct LeftoverDeletion {
    /// The subject's name, including its context.
    pub subject: String,
    /// The version number.
    pub version: i32,
    /// Whether the target has deleted the version. Otherwise, the source has.
    pub is_deleted_here: bool,
}

impl LeftoverDeletion {
    /// Returns the finding that asks the operator to resolve or accept the difference.
    pub fn finding(&self) -> MirrorFinding {
        let Self { subject, version, is_deleted_here } = self;
        let (location, purpose, flag) = if *is_deleted_here {
            ("here", "make the mirror copy it again", " --permanent")
        } else {
            ("at the source", "match the source", "")
        };
        let text = format!(
            "Version {version} of the subject {subject} is deleted only {location}, and no promoted topic remains. To \
             {purpose}, run `highwater schema delete {subject} {version}{flag}` here."
        );
        MirrorFinding::new(FindingVerdict::Note, text).needing(Decision::Schemas)
    }
}
