//! Remembers the protective options of deleted mirrors, and reports a later mirror that lacks them. An operator who repeats
//! an attempt may have forgotten a flag, but may also have dropped it on purpose, so no mirror inherits one.

use super::acl_stages::compile_exclusion;
use super::follow::SyncDraft;
use super::format_name_list;
use crate::awaited_copies::awaited_copies;
use crate::catalog::SourceCatalog;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::message::LiftedRestrictions;
use crate::selection::MirrorSelection;
use highwater_core::metadata::{CopiedRule, MetadataImage};
use highwater_core::text::shell_quote;

/// Returns the history's entries for the options of the mirror `name`, which is about to be deleted.
pub(super) fn option_markers(image: &MetadataImage, name: &str) -> Vec<CopiedRule> {
    let mirrors = image.mirrors();
    let Some(mirror) = mirrors.get(name) else { return Vec::new() };
    let excluded_topics = mirrors.options(name).excluded_topics.clone();
    let markers = [
        mirrors.is_standby(name).then_some(CopiedRule::Standby),
        mirror.has_local_retention.then_some(CopiedRule::KeepLonger),
        (!mirror.should_copy_rules).then_some(CopiedRule::NoAcls),
        (!excluded_topics.is_empty()).then_some(CopiedRule::ExcludedTopics(excluded_topics)),
    ];
    markers.into_iter().flatten().collect()
}

/// Whether `rule` is one of the [`option_markers`]. A promotion ends them, because it settles the options.
pub(super) const fn is_option_marker(rule: &CopiedRule) -> bool {
    matches!(
        rule,
        CopiedRule::Standby | CopiedRule::KeepLonger | CopiedRule::NoAcls | CopiedRule::ExcludedTopics(_)
    )
}

/// Whether [`dropped_restrictions`] can find anything for any source. If not, the caller need not read the source.
pub fn has_former_restrictions(image: &MetadataImage) -> bool {
    let history = image.mirrors().history();
    let mut rules = history.cluster_ids().into_iter().flat_map(|id| history.rules_of(id));
    rules.any(|rule| matches!(rule, CopiedRule::NoAcls | CopiedRule::ExcludedTopics(_)))
}

/// Describes what a new mirror with `selection` would copy from `catalog`, although the attempt that it repeats has left
/// it out. Copied grants and records are accessible at once, so the operator must choose before the mirror exists.
pub fn dropped_restrictions(
    image: &MetadataImage,
    selection: &MirrorSelection,
    catalog: &SourceCatalog,
    lifted: LiftedRestrictions,
) -> Vec<String> {
    // A later stage is meant to differ from the earlier ones.
    if awaited_copies(image, &catalog.cluster_id, selection).is_empty() {
        return Vec::new();
    }
    let mut lines = Vec::new();
    for rule in image.mirrors().history().rules_of(&catalog.cluster_id) {
        match rule {
            CopiedRule::NoAcls if selection.copy_acls_and_quotas && !lifted.no_acls => lines.push(
                "It had --no-acls. Repeat that flag, or add --acls to copy the source's ACLs and quotas."
                    .to_owned(),
            ),
            CopiedRule::ExcludedTopics(pattern) if !lifted.excluded_topics => {
                lines.extend(formerly_excluded_topics(image, selection, catalog, pattern));
            }
            _ => {}
        }
    }
    lines
}

/// Describes the topics that match the `pattern` of a deleted mirror's `--exclude-topics`, and that `selection` would copy
/// without naming them.
fn formerly_excluded_topics(
    image: &MetadataImage,
    selection: &MirrorSelection,
    catalog: &SourceCatalog,
    pattern: &str,
) -> Option<String> {
    let exclusion = compile_exclusion(pattern)?;
    let is_added_implicitly = |name: &&String| {
        exclusion.matches(name) && image.topic(name).is_none() && !selection.named_topics.contains(name)
    };
    let topics = Vec::from_iter(catalog.topics.iter().map(|topic| &topic.name).filter(is_added_implicitly));
    (!topics.is_empty()).then(|| {
        format!(
            "It excluded {}. Repeat --exclude-topics {}, or add --no-exclusions to copy those topics.",
            format_name_list(&topics),
            shell_quote(pattern)
        )
    })
}

impl SyncDraft<'_> {
    /// Reports the options that a deleted mirror of the source had, and that an operator can still add to this one.
    pub(super) fn report_former_options(&mut self) {
        self.report_former_standby();
        self.report_former_keep_longer();
    }

    /// Warns that this mirror lacks the `--standby` of a deleted one, which an operator may have meant to recreate.
    fn report_former_standby(&mut self) {
        if !self.image().mirrors().is_standby(self.name)
            && self.inherited_rules.contains(&CopiedRule::Standby)
        {
            let sentence = format!(
                "An earlier mirror of this source had --standby. This one does not, so it keeps the permissions of producers \
                 and moved consumers that the source revokes. Unless you are migrating, run \
                 `highwater mirror create {} --standby`.",
                self.name
            );
            self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
        }
    }

    /// Warns that this mirror lacks the `--keep-longer` of a deleted one.
    fn report_former_keep_longer(&mut self) {
        if !self.mirror.has_local_retention && self.inherited_rules.contains(&CopiedRule::KeepLonger) {
            let sentence = format!(
                "An earlier mirror of this source had --keep-longer. This one does not, so it deletes records when the \
                 source does. To keep them, run `highwater mirror create {} --keep-longer`.",
                self.name
            );
            self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
        }
    }
}
