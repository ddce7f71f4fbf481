//! Remembers the protective options of deleted mirrors, and warns a later mirror that lacks them. An operator who repeats
//! an attempt may have forgotten a flag, but may also have dropped it on purpose, so no mirror inherits one.

use super::acl_stages::compile_exclusion;
use super::follow::SyncDraft;
use super::mirrored_topics;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use highwater_core::metadata::{CopiedRule, MetadataImage};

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

impl SyncDraft<'_> {
    /// Reports each protective option that a deleted mirror of the source had, and that this one lacks.
    pub(super) fn report_former_options(&mut self) {
        self.report_former_standby();
        self.report_former_keep_longer();
        // A later stage is meant to differ from the earlier ones.
        if self.copied_rules.contains(&CopiedRule::RepeatedCopy) {
            self.report_former_no_acls();
            self.report_formerly_excluded_topics();
        }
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

    fn report_former_no_acls(&mut self) {
        if self.mirror.should_copy_rules && self.inherited_rules.contains(&CopiedRule::NoAcls) {
            let sentence = format!(
                "An earlier mirror of this source had --no-acls. This one does not, so it copies the source's ACLs and \
                 quotas. If that is not intended, run `highwater mirror create {} --no-acls`, and remove them.",
                self.name
            );
            let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
            // A standby cannot accept a decision.
            let is_standby = self.image().mirrors().is_standby(self.name);
            self.findings.push(if is_standby { finding } else { finding.needing(Decision::Acls) });
        }
    }

    fn report_formerly_excluded_topics(&mut self) {
        const TEXT: &str = "an earlier mirror of this source excluded it, and this one copies it. If that is not intended, \
            add it to --exclude-topics, and run `highwater topic delete TOPIC` here.";
        let exclusions = Vec::from_iter(self.inherited_rules.iter().filter_map(|rule| match rule {
            CopiedRule::ExcludedTopics(pattern) => compile_exclusion(pattern),
            _ => None,
        }));
        let image = self.image().clone();
        for (topic, copy) in mirrored_topics(&image, self.name) {
            if !copy.phase.is_writable() && exclusions.iter().any(|pattern| pattern.matches(&topic.name)) {
                self.findings.push(MirrorFinding::for_topic(FindingVerdict::Note, &topic.name, TEXT));
            }
        }
    }
}
