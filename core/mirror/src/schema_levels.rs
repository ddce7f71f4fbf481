//! Decides whether a compatibility level in the target's schema registry is a mirror's copy or a local change.
//!
//! A *scope* is a subject, a context, or the empty string for the whole registry. The source's history records the level
//! that mirrors have given to each scope. A scope without an entry has got none.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::plan::{RECORDS_MAX, source_record};
use highwater_core::metadata::{CopiedRule, MetadataImage, Record, SourceRecord};
use highwater_core::sorted::SortedMap;
use highwater_core::text::shell_quote;

/// The compatibility level that a registry reports for a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScopeLevel<'a> {
    /// The scope has no settings.
    Unset,
    /// The level comes from a wider scope.
    Inherited(&'a str),
    /// The level is set on the scope itself.
    Own(&'a str),
}

impl<'a> ScopeLevel<'a> {
    /// Returns the level, wherever it is set.
    pub const fn reported(self) -> Option<&'a str> {
        match self {
            Self::Unset => None,
            Self::Inherited(level) | Self::Own(level) => Some(level),
        }
    }

    /// Returns the level if it is set on the scope itself.
    pub const fn own(self) -> Option<&'a str> {
        match self {
            Self::Unset | Self::Inherited(_) => None,
            Self::Own(level) => Some(level),
        }
    }
}

/// The levels that the mirrors of one source have copied, by scope. `None` below metadata format level 8, which has no
/// history.
#[derive(Debug)]
pub struct CopiedLevels(Option<SortedMap<String, String>>);

impl CopiedLevels {
    /// Reads the history of the source `cluster_id`.
    pub fn new(image: &MetadataImage, cluster_id: &str) -> Self {
        let entries = image.mirrors().history().rules_of(cluster_id).filter_map(|rule| match rule {
            CopiedRule::CompatibilityLevel(scope, level) => Some((scope.clone(), level.clone())),
            _ => None,
        });
        Self(image.supports_redundancy().then(|| entries.collect()))
    }

    /// Whether replacing the target's level `local` with `source` would undo a change that no mirror has made.
    pub fn is_changed_locally(&self, scope: &str, local: ScopeLevel<'_>, source: ScopeLevel<'_>) -> bool {
        let Some(levels) = &self.0 else { return false };
        let is_as_copied = match levels.get(scope) {
            Some(copied) => local.reported() == Some(copied.as_str()),
            None => local.own().is_none(),
        };
        !is_as_copied && local.reported() != source.reported()
    }

    /// Plans to record the `levels` that scopes have got from the source. The next copy records those beyond the limit
    /// of one batch.
    pub fn record(
        image: &MetadataImage,
        cluster_id: &str,
        levels: &[(String, Option<String>)],
    ) -> Vec<Record> {
        let Self(Some(known)) = Self::new(image, cluster_id) else { return Vec::new() };
        let changed = levels.iter().filter(|(scope, level)| known.get(scope) != level.as_ref());
        let mut records = Vec::new();
        for (scope, level) in changed.take(RECORDS_MAX / 2) {
            let record = |level: &String, is_present| {
                let rule = CopiedRule::CompatibilityLevel(scope.clone(), level.clone());
                source_record(SourceRecord::Rule(cluster_id.to_owned(), rule, is_present))
            };
            records.extend(known.get(scope).map(|previous| record(previous, false)));
            records.extend(level.as_ref().map(|level| record(level, true)));
        }
        records
    }
}

/// A compatibility level that differs from the source's, and that only the operator may change.
#[derive(Debug)]
pub struct LevelDifference {
    /// The subject or context, or the empty string for the whole registry.
    pub scope: String,
    /// The topic that the subject names. `None` if the level may affect any topic.
    pub topic: Option<String>,
    /// The level that applies at the source.
    pub source_level: String,
    /// Why the mirror does not copy that level.
    pub cause: LevelDifferenceCause,
}

/// Why a mirror keeps a level that differs from the source's.
#[derive(Debug)]
pub enum LevelDifferenceCause {
    /// All promoted topics have been deleted, so the target's level may be that of a trial.
    Rollback,
    /// The target has this level, and no mirror of the source has set it.
    LocalChange(String),
}

impl LevelDifference {
    /// Returns the finding that requires the operator to change or accept the level.
    pub fn finding(&self) -> MirrorFinding {
        let Self { scope, topic, source_level, cause } = self;
        let (owner, argument) = if scope.is_empty() {
            ("the schema registry".to_owned(), String::new())
        } else {
            (format!("the subject {scope}"), format!(" {}", shell_quote(scope)))
        };
        let difference = match cause {
            LevelDifferenceCause::Rollback => {
                "differs from the source's, and no promoted topic remains here".to_owned()
            }
            LevelDifferenceCause::LocalChange(level) => {
                format!("stays {level}, because no mirror of this source has set it here")
            }
        };
        let text = format!(
            "The compatibility level of {owner} {difference}. To match the source, run `highwater schema \
             level{argument} --set {source_level}`."
        );
        MirrorFinding::new(FindingVerdict::Note, text).with_topics(topic).needing(Decision::Schemas)
    }
}

#[cfg(test)]
mod tests {
    use super::ScopeLevel::{Inherited, Own, Unset};
    use super::*;

    #[test]
    fn a_level_is_local_if_it_is_neither_the_copied_one_nor_the_sources() {
        let levels = CopiedLevels(Some(SortedMap::from([("copied".to_owned(), "FULL".to_owned())])));
        for (scope, local, expected) in [
            ("copied", Own("FULL"), false),
            ("copied", Inherited("FULL"), false),
            ("copied", Own("NONE"), false),
            ("copied", Own("FORWARD"), true),
            ("copied", Unset, true),
            ("other", Unset, false),
            ("other", Inherited("BACKWARD"), false),
            ("other", Own("FULL"), true),
        ] {
            assert_eq!(levels.is_changed_locally(scope, local, Own("NONE")), expected, "{scope} {local:?}");
        }
    }
}
