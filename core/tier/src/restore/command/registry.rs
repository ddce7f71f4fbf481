//! Fits the schemas of a restored topic into a registry that may have given their version numbers to other schemas.
//!
//! `--as` renames only the topic's own subjects. Records name a schema by id, so a conflicting version of any other
//! subject moves to a helper subject, and the references to that version follow it.

use super::{ImportMode, RestoreCommand, RestoreError, RestoreHost, RestoreTarget};
use crate::restore::schemas::{BackupSchemas, is_own_subject};
use highwater_core::coordinator::schemas::{
    ExportedVersion, HELPER_SUBJECT_PREFIX, SchemaId, SchemaReference, Subject, SubjectSettings,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_registry::compute_guid;
use std::sync::Arc;

/// The number of the only version in a helper subject.
pub(in crate::restore) const HELPER_VERSION: i32 = 1;

/// A subject and a version number.
pub(in crate::restore) type VersionKey = (Subject, i32);

/// The versions to import for a topic.
#[derive(Default)]
pub(super) struct SchemaImport {
    /// Ordered by subject and number.
    pub(super) versions: Vec<ExportedVersion>,
    /// The versions that have moved to helper subjects, as the backup has them.
    pub(super) relocated: Vec<ExportedVersion>,
    /// The schemas whose references, and therefore GUIDs, have changed.
    rewritten: SortedSet<SchemaId>,
    conflicts: Vec<String>,
    /// See [`BackupSchemas::foreign_max_ids`].
    foreign_max_ids: Vec<SchemaId>,
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Plans the import of the subjects of the topic `name` and the schemas that its records have `used`.
    pub(super) async fn plan_schema_import(
        &self,
        target: &impl RestoreTarget,
        schemas: &BackupSchemas,
        name: &str,
        used: &SortedSet<SchemaId>,
    ) -> Result<SchemaImport, RestoreError> {
        let new_name = self.restored_name(name);
        let import = preview(target, schemas.versions_of_topic(name, new_name, used), new_name).await?;
        if import.conflicts.is_empty() {
            if !import.versions.is_empty()
                && let Some(scope) = target.read_only_scope(&import.versions).await?
            {
                return Err(RestoreError::RegistryReadOnly { scope });
            }
            return Ok(SchemaImport { foreign_max_ids: schemas.foreign_max_ids.clone(), ..import });
        }
        // A preview under an unused name shows whether `--as` would help.
        let unused_name = format!("{new_name}.{}", self.copy_id);
        let renamed =
            preview(target, schemas.versions_of_topic(name, &unused_name, used), &unused_name).await?;
        Err(if renamed.conflicts.is_empty() {
            RestoreError::SubjectsTaken(import.conflicts)
        } else {
            RestoreError::SchemaConflicts(import.conflicts)
        })
    }
}

impl SchemaImport {
    /// Changes the registry, unless a schema that records have `used_by_guid` would lose its GUID.
    ///
    /// A rewritten schema cannot keep its GUID: the same text with a reference to the cluster's version has it too.
    pub(super) async fn write(
        &self,
        target: &impl RestoreTarget,
        used_by_guid: &SortedSet<SchemaId>,
    ) -> Result<(), RestoreError> {
        let mut conflicts =
            Vec::from_iter(self.rewritten.iter().filter(|id| used_by_guid.contains(*id)).map(|id| {
                format!(
                    "records name schema {} by a GUID that includes a reference to a conflicting version",
                    id.number
                )
            }));
        if conflicts.is_empty() && !self.versions.is_empty() {
            conflicts = target.import_schemas(&self.versions, ImportMode::Write).await;
            if conflicts.is_empty() {
                target.reserve_schema_ids(&self.foreign_max_ids).await?;
            }
        }
        if conflicts.is_empty() { Ok(()) } else { Err(RestoreError::SchemaConflicts(conflicts)) }
    }
}

/// Previews the import of `versions` for `topic`. Uses helper subjects only if the registry rejects them unchanged.
async fn preview(
    target: &impl RestoreTarget,
    versions: Vec<ExportedVersion>,
    topic: &str,
) -> Result<SchemaImport, RestoreError> {
    if versions.is_empty() || target.import_schemas(&versions, ImportMode::Preview).await.is_empty() {
        return Ok(SchemaImport { versions, ..SchemaImport::default() });
    }
    let helpers = choose_helpers(target, &versions, topic).await?;
    let mut import = relocate(versions, &helpers);
    import.conflicts = target.import_schemas(&import.versions, ImportMode::Preview).await;
    Ok(import)
}

/// Returns the helper subject of each version that cannot stay in its shared subject.
async fn choose_helpers(
    target: &impl RestoreTarget,
    versions: &[ExportedVersion],
    topic: &str,
) -> Result<SortedMap<VersionKey, Subject>, RestoreError> {
    let shared = Vec::from_iter(versions.iter().filter(|version| !is_own_subject(&version.subject, topic)));
    let mut helpers = SortedMap::new();
    let mut absent = SortedSet::new();
    for version in &shared {
        let helper = helper_of(version);
        let should_move = if let Some(guid) = target.schema_guid(&version.subject, version.number).await? {
            guid != version.schema.guid
        } else {
            absent.insert(key_of(version));
            // The schemas of an earlier restore may already reference the helper.
            target.schema_guid(&helper, HELPER_VERSION).await?.is_some()
        };
        if should_move {
            helpers.insert(key_of(version), helper);
        }
    }
    // The referrers of a moved version move too, and a subject that has diverged gains no versions.
    while let Some(version) = shared.iter().find(|version| {
        let key = key_of(version);
        !helpers.contains_key(&key)
            && (references_of(version).iter().any(|used| helpers.contains_key(used))
                || (absent.contains(&key) && helpers.keys().any(|(subject, _)| *subject == version.subject)))
    }) {
        helpers.insert(key_of(version), helper_of(version));
    }
    Ok(helpers)
}

/// Moves versions to their `helpers`, and redirects the references to them.
fn relocate(versions: Vec<ExportedVersion>, helpers: &SortedMap<VersionKey, Subject>) -> SchemaImport {
    // A registry refuses to delete a referenced version, so these helpers stay live.
    let referenced = SortedSet::from_iter(
        versions.iter().flat_map(references_of).filter_map(|used| helpers.get(&used).cloned()),
    );
    let mut import = SchemaImport::default();
    for original in versions {
        let mut version = original.clone();
        for (index, used) in references_of(&original).iter().enumerate() {
            let Some(helper) = helpers.get(used) else { continue };
            redirect_reference(&mut version, index, helper);
            import.rewritten.insert(original.subject.id(original.id));
        }
        if let Some(helper) = helpers.get(&key_of(&original)) {
            let is_deleted = !referenced.contains(helper);
            version = ExportedVersion {
                subject: helper.clone(),
                number: HELPER_VERSION,
                is_deleted,
                settings: SubjectSettings::default(),
                effective_level: None,
                mode: None,
                ..version
            };
            import.relocated.push(original);
        }
        import.versions.push(version);
    }
    import.versions.sort_by_key(key_of);
    import.versions.dedup_by_key(|version| key_of(version));
    import
}

/// Points the reference at `index` to the version in `helper`, which changes the GUID.
pub(in crate::restore) fn redirect_reference(version: &mut ExportedVersion, index: usize, helper: &Subject) {
    let schema = Arc::make_mut(&mut version.schema);
    let is_same_context = helper.context == version.subject.context;
    schema.references[index].subject = if is_same_context {
        helper.name.to_string()
    } else {
        format!(":{}:{}", helper.context, helper.name)
    };
    schema.references[index].version = HELPER_VERSION;
    schema.guid = compute_guid(schema);
}

fn key_of(version: &ExportedVersion) -> VersionKey {
    (version.subject.clone(), version.number)
}

pub(in crate::restore) fn helper_of(version: &ExportedVersion) -> Subject {
    Subject::new(&version.subject.context, &format!("{HELPER_SUBJECT_PREFIX}{}", version.id))
}

/// Returns the subject and number of each version that `version` references.
pub fn references_of(version: &ExportedVersion) -> Vec<VersionKey> {
    let resolve =
        |used: &SchemaReference| (Subject::parse_in(&version.subject.context, &used.subject), used.version);
    version.schema.references.iter().map(resolve).collect()
}
