//! Compares the source's schema registry with the target's, for `mirror check --schemas`.

use highwater_core::config::ConfigMap;
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::SourceCatalog;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::schema_deletions::{deferred_conflict_finding, hidden_subjects_finding};
use highwater_mirror::selection::is_topic_unselected;
use highwater_mirror_link::schemas::SchemaConflict;
use highwater_operations::CliError;
use highwater_registry_client::import::{Contents, preview_conflicts};
use highwater_registry_client::{Registry, Remote};

/// The target cluster's inputs to the comparison.
pub(super) struct TargetRegistry {
    pub(super) registry: Registry,
    /// The selected topics that other mirrors are copying or have moved. The new mirror would not copy them.
    pub(super) topics_of_other_mirrors: SortedSet<String>,
}

/// Reports a source registry that cannot be read, and the subjects that conflict with the `target`'s.
pub(super) async fn check_registry(
    url: &str,
    settings: &ConfigMap,
    catalog: &SourceCatalog,
    target: Option<TargetRegistry>,
) -> Result<Vec<MirrorFinding>, CliError> {
    let remote =
        Remote::new(url, settings).map_err(|reason| CliError::usage(format!("--schemas: {reason}")))?;
    let contents = match Contents::read(&Registry::at(remote), &Contents::default(), &|_, _| {}).await {
        Ok(contents) => contents,
        Err(error) => {
            let sentence =
                format!("The schema registry cannot be read: {error}. Check --schemas and --source-config.");
            return Ok(vec![MirrorFinding::new(FindingVerdict::Unknown, sentence)]);
        }
    };
    let mut findings = compare(&contents, catalog, target).await;
    findings.extend(contents.has_hidden_subjects().then(hidden_subjects_finding));
    Ok(findings)
}

async fn compare(
    contents: &Contents,
    catalog: &SourceCatalog,
    target: Option<TargetRegistry>,
) -> Vec<MirrorFinding> {
    let not_compared = |reason: String| {
        let sentence =
            format!("It is unknown whether the source's schemas conflict with this cluster's: {reason}.");
        vec![MirrorFinding::new(FindingVerdict::Note, sentence)]
    };
    let Some(TargetRegistry { registry, topics_of_other_mirrors }) = target else {
        return not_compared("this cluster was not reached".to_owned());
    };
    match preview_conflicts(contents, registry).await {
        Ok(conflicts) => {
            conflicts.iter().map(|it| conflict_finding(it, catalog, &topics_of_other_mirrors)).collect()
        }
        Err(error) => not_compared(error.to_string()),
    }
}

/// A conflict is a problem only if it would block the promotion of a topic that the new mirror copies.
fn conflict_finding(
    conflict: &SchemaConflict,
    catalog: &SourceCatalog,
    topics_of_other_mirrors: &SortedSet<String>,
) -> MirrorFinding {
    let description = &conflict.description;
    match &conflict.named_topic {
        Some(topic) if topics_of_other_mirrors.contains(topic) => {
            MirrorFinding::new(FindingVerdict::Note, description)
        }
        Some(topic) if is_topic_unselected(catalog, topic) => deferred_conflict_finding(description, topic),
        _ => MirrorFinding::new(
            FindingVerdict::Differs,
            format!(
                "{description} If the version's number is taken here, create the mirror, which saves the ids of both \
                 versions, and then delete this cluster's version permanently with `highwater schema delete`. An id \
                 stays taken, so a source whose ids are taken here needs another cluster."
            ),
        ),
    }
}
