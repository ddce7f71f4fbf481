//! Findings about schema versions that one of the clusters has deleted or lacks.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::TargetTopics;
use crate::plan::format_name_list;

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

/// The subjects in which a deletion in one cluster affects the clients of another stage.
#[derive(Debug)]
pub struct StagedDeletions {
    /// The target has permanently deleted a version that the source still has.
    pub purged: Vec<String>,
    /// The source has deleted a version that a live schema of the target references.
    pub referenced: Vec<String>,
    /// The target follows the source's deletions, although topics have been promoted.
    pub followed: Vec<String>,
}

impl StagedDeletions {
    /// Returns a note for each kind of deletion that occurs.
    pub fn findings(&self) -> Vec<MirrorFinding> {
        let kinds = [
            (
                &self.purged,
                "Schema versions that appear to be permanently deleted here are copied only as ids, so that records decode",
            ),
            (
                &self.referenced,
                "Schema versions that the source has deleted are kept, because other schemas here reference them",
            ),
            (
                &self.followed,
                "Schema versions that the source has deleted are deleted here too, and their records still decode",
            ),
        ];
        let occurring = kinds.into_iter().filter(|(subjects, _)| !subjects.is_empty());
        occurring
            .map(|(subjects, summary)| {
                MirrorFinding::new(
                    FindingVerdict::Note,
                    format!("{summary}: {}.", format_name_list(subjects)),
                )
            })
            .collect()
    }
}

/// Returns the decision about shared `subjects` that the target has deleted entirely, and the source still has.
pub fn deleted_subjects_finding(subjects: &[String]) -> Option<MirrorFinding> {
    (!subjects.is_empty()).then(|| {
        let text = format!(
            "These subjects are deleted here but not at the source, and the producers of a copied topic may need them: \
             {}. Register their schemas here again. `highwater schema import --from URL` does that too, but it also \
             applies the source's deletions and compatibility levels to the subjects of promoted topics.",
            format_name_list(subjects)
        );
        MirrorFinding::new(FindingVerdict::Note, text).needing(Decision::Schemas)
    })
}

/// Reports the live `subjects` that name no topic, and that only the target has. Nothing records which subjects a
/// mirror has copied, so one that the source has purged since looks like one of the target's own.
pub fn target_only_subjects_finding(subjects: &[String], topics: &TargetTopics) -> Option<MirrorFinding> {
    if subjects.is_empty() {
        return None;
    }
    let text = format!(
        "Only this cluster's schema registry has these subjects: {}. If the source has deleted one, or a trial has left \
         it, run `highwater schema delete SUBJECT` here. Its records then still decode.",
        format_name_list(subjects)
    );
    let finding = MirrorFinding::new(FindingVerdict::Note, text);
    Some(if topics.may_have_leftover_subjects() { finding.needing(Decision::Schemas) } else { finding })
}

/// Returns the note about a `conflict` in a subject of `topic`, which the mirror leaves out. If copied records might
/// not decode as a result, [`unresolved_ids_finding`] asks for a decision.
pub fn deferred_conflict_finding(conflict: &str, topic: &str) -> MirrorFinding {
    MirrorFinding::new(
        FindingVerdict::Note,
        format!(
            "{conflict} Resolve this before you migrate the topic {topic}, which this mirror leaves out."
        ),
    )
}

/// Returns the decision about the source's schema `ids` that do not resolve in the target. It affects all topics,
/// because a subject's name does not show which records use it.
pub fn unresolved_ids_finding(ids: &[String]) -> Option<MirrorFinding> {
    (!ids.is_empty()).then(|| {
        let text = format!(
            "These schema ids of the source are missing here or denote other schemas, so records of any topic that \
             carry them do not decode correctly: {}. `highwater schema import --from URL --dry-run` shows the conflicts.",
            format_name_list(ids)
        );
        MirrorFinding::new(FindingVerdict::Note, text).needing(Decision::Schemas)
    })
}

/// Returns the decision about the subjects that the source hides from the mirror's user. It affects all topics, because a
/// subject's name does not show which records use it.
pub fn hidden_subjects_finding() -> MirrorFinding {
    let text = "The source's schema registry has subjects that the mirror's user may not describe. They are not copied or \
                updated, so records that use them may not decode here. At the source, give that user the describe \
                permission on the topic '*'.";
    MirrorFinding::new(FindingVerdict::Note, text).needing(Decision::Schemas)
}

/// Returns the decision about `subjects` with versions that only the target has, while the source has lost data. Unlike
/// the findings for a healthy source, it does not advise their deletion.
pub fn possibly_lost_subjects_finding(subjects: &[String]) -> Option<MirrorFinding> {
    (!subjects.is_empty()).then(|| {
        let text = format!(
            "These subjects have versions that only this cluster has, and the source may have lost them: {}. They stay.",
            format_name_list(subjects)
        );
        MirrorFinding::new(FindingVerdict::Note, text).needing(Decision::Schemas)
    })
}
