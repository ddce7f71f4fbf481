//! Checks the source's groups that match neither `--groups` nor `--exclude-groups`.
//!
//! A source's first selection states which groups of its topics move. In a later one, `--groups` may have been chosen
//! for another stage, so a group that would start at the wrong offsets needs a decision. The same applies if `--groups`
//! may be mistyped.

use super::{SourceGroup, TargetOffsets};
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::plan::format_name_list;
use crate::selection::MirrorSelection;
use highwater_core::metadata::CopiedRule;
use highwater_core::sorted::SortedSet;
use highwater_core::text::shell_quote;

impl TargetOffsets<'_> {
    /// Returns the ids of the unmatched groups that still have copied offsets, which are going stale.
    pub fn deselected_groups(&self, selection: &MirrorSelection) -> Vec<String> {
        let mirrors = self.image.mirrors();
        let deselected = self.groups.values().filter(|group| {
            selection.is_group_unmatched(&group.id)
                && group
                    .topics
                    .iter()
                    .any(|(id, topic)| !topic.is_active_locally && mirrors.topic(*id).is_some())
        });
        deselected.map(|group| group.id.clone()).collect()
    }

    /// Whether the caller must read the source's unmatched groups for [`Self::unmatched_findings`].
    /// `selected` has the ids of the source's groups that `selection` includes.
    pub fn should_check_unmatched(&self, selection: &MirrorSelection, selected: &SortedSet<String>) -> bool {
        let mirrors = self.image.mirrors();
        // Below level 8, only copied offsets reveal an earlier selection.
        let is_later_selection =
            mirrors.rules_of(self.mirror).any(|rule| *rule == CopiedRule::LaterSelection)
                || !self.deselected_groups(selection).is_empty();
        let has_copy = mirrors.topics_of(self.mirror).any(|(_, copy)| !copy.phase.is_writable());
        has_copy && (is_later_selection || selection.may_have_mistyped_group(selected))
    }

    /// Asks for a decision about each of the unmatched `groups` that has other offsets in a copy than at the source,
    /// or still runs there. The same applies to the `denied` groups, whose offsets the mirror may not read.
    pub fn unmatched_findings(&self, groups: &[SourceGroup], denied: &[String]) -> Vec<MirrorFinding> {
        let mut findings = Vec::new();
        if !denied.is_empty() {
            let sentence = format!(
                "--groups does not match these groups, and the mirror's user may not describe them at the source: {}. \
                 If they do not move with these topics, list them in --exclude-groups.",
                format_name_list(denied)
            );
            findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
        }
        for group in groups {
            for pair in self.topic_offsets(group) {
                let may_differ = pair.committed.iter().any(|(index, (offset, _))| {
                    group.has_members || pair.target.offsets.get(index).is_none_or(|it| it.0 != *offset)
                });
                if may_differ && !pair.is_writable() {
                    let text = format!(
                        "--groups does not match the group {id}, so it does not get the source's offsets and may skip or \
                         reread records. {} `highwater mirror create {} --exclude-groups {}` leaves it out.",
                        select_advice(self.mirror),
                        self.mirror,
                        shell_quote(&group.id),
                        id = group.id
                    );
                    findings.push(MirrorFinding::for_topic(FindingVerdict::Note, pair.topic_name, text));
                }
            }
        }
        findings.into_iter().map(|finding| finding.needing(Decision::Offsets)).collect()
    }
}

/// Returns the sentence that says how to select an unmatched group.
pub(crate) fn select_advice(mirror: &str) -> String {
    format!(
        "To compare its offsets with the source's, select it, as in `highwater mirror create {mirror} --groups '*'`."
    )
}
