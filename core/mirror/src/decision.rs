//! Differences that may be intended or harmful, and that only the operator can judge.
//!
//! Whatever a rehearsal may have left in the target is such a difference, so the promotion needs a decision on
//! it.

/// A kind of difference with which `mirror promote` proceeds only if `--accept` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    /// Access differs between the clusters, or the target blocks a client that the source may have meant to move.
    /// After a rollback, this also covers quotas and group settings.
    Acls,
    /// A group's offsets in the target are ahead of the source's, and may be those of a trial. Also covers the
    /// offsets of a deleted copy that could not be saved or restored.
    Offsets,
    /// No mirror copies the source's schema registry, or the target has subjects, versions or compatibility levels
    /// that may be those of a trial.
    Schemas,
    /// A copy lacks records: the source deleted them before they were copied, a moved group has not read them, the
    /// source still keeps them, or it hides their topic.
    Gaps,
    /// A copy lacks a topic setting that the operator had given to a deleted copy, or the source has lowered a retention
    /// limit since groups moved.
    Settings,
}

impl Decision {
    /// Every kind.
    pub const ALL: [Self; 5] = [Self::Acls, Self::Offsets, Self::Schemas, Self::Gaps, Self::Settings];

    /// Returns the value for `--accept`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Acls => "acls",
            Self::Offsets => "offsets",
            Self::Schemas => "schemas",
            Self::Gaps => "gaps",
            Self::Settings => "settings",
        }
    }

    /// Whether `text` is that of a finding that needs this decision.
    pub fn is_required_by(self, text: &str) -> bool {
        text.ends_with(&self.suffix())
    }

    /// Returns the last sentence of a finding that needs this decision. The released encoding of a finding has no
    /// field for it, so the commands recognize this sentence.
    pub(crate) fn suffix(self) -> String {
        format!(" Otherwise `promote` needs --accept {}.", self.name())
    }
}
