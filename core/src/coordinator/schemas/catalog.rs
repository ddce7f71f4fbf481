//! The schema registry's in-memory state, built by replaying `__schemas`, with indexes that keep every lookup
//! logarithmic.

use std::cmp::Reverse;
use std::sync::Arc;

use super::{
    ExportedVersion, RegistryMode, SchemaId, SchemaReference, StoredSchema, Subject, SubjectSettings,
    SubjectVersion, similarity,
};
use crate::metadata::CowMap;
use crate::planted;

/// A truncated SHA-256 digest that identifies a schema's content. See [`super::records::fingerprint`].
pub(super) type SchemaFingerprint = [u8; 16];

/// The schema to which a schema id is bound, or the fingerprint that remains after the schema's permanent
/// deletion.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum IdBinding {
    Stored(Arc<StoredSchema>),
    /// The schema was permanently deleted. Its fingerprint prevents an import from reusing the id for another
    /// schema.
    Retired(SchemaFingerprint),
}

/// The schema registry's state: all schemas, subjects, settings and modes. A clone costs only a few reference
/// counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    /// The next schema id of each context (a namespace of subjects in the schema registry). The value is wider
    /// than an id, because an import may use `i32::MAX`.
    next_ids: CowMap<Arc<str>, i64>,
    bindings: CowMap<SchemaId, IdBinding>,
    subjects: CowMap<Subject, SubjectVersions>,
    settings: CowMap<Subject, Arc<SubjectSettings>>,
    modes: CowMap<Subject, RegistryMode>,
    /// An index of the stored schemas by GUID.
    guids: CowMap<([u8; 16], SchemaId), ()>,
    /// An index from each referenced subject and version to the ids of the stored schemas that reference it.
    referrers: CowMap<(Subject, i32, SchemaId), ()>,
    /// An index of the subject versions that use each schema id. The key is the schema id, the subject's name
    /// and the version number. The value is `true` if the version is soft-deleted.
    uses: CowMap<(SchemaId, Arc<str>, i32), bool>,
    /// An index of each subject's version numbers by [`similarity`] hash, newest first. Equivalent schemas have
    /// equal hashes, so a lookup needs to parse only the versions that match.
    similarity_index: CowMap<(Subject, u64, Reverse<i32>), ()>,
    counts: CatalogCounts,
}

/// The numbers of subjects and versions in the schema registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CatalogCounts {
    /// The number of subjects that have at least one live (not deleted) version.
    pub subjects: usize,
    /// The number of live (not deleted) versions in all subjects.
    pub versions: usize,
    /// The number of soft-deleted versions in all subjects.
    pub deleted_versions: usize,
}

/// The live and soft-deleted versions of one subject, by version number.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SubjectVersions {
    live: CowMap<i32, SubjectVersion>,
    deleted: CowMap<i32, SubjectVersion>,
    /// The highest version number that was permanently deleted while it was the subject's latest, or `None` if
    /// there is none. It prevents the reuse of that number for as long as the subject has other versions.
    pub(super) highest_removed: Option<i32>,
    /// The number and schema id of each version that was permanently deleted while its id remained in use. Such a
    /// deletion retires no id, so this is its only trace. It outlives the subject.
    pub(super) purged: Vec<(i32, i32)>,
}

/// A subject version that uses a given schema id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaUse {
    pub subject: Subject,
    /// The number of the subject's version that uses the schema.
    pub version: i32,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
}

/// All registry state on which the compatibility check of a new version depends. The coordinator rejects the
/// registration if this state has changed since the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrationBasis {
    /// The subject's effective settings, including inherited values.
    pub settings: SubjectSettings,
    /// The subject's effective mode.
    pub mode: RegistryMode,
    /// The number of the subject's next version; `None` if version numbers are exhausted.
    pub next_version: Option<i32>,
    /// The subject's live versions, with their numbers, against which a new schema may have to be checked,
    /// oldest first. Contains all of them if the compatibility level is transitive or `compatibilityGroup` is
    /// set, except during an import; otherwise only the latest.
    pub earlier_versions: Vec<(i32, SubjectVersion)>,
    /// The version to which each of the new schema's references resolves; `None` if that version does not
    /// exist.
    pub references: Vec<Option<SubjectVersion>>,
}

impl SubjectVersions {
    /// Returns the version with this number, whether it is live or soft-deleted.
    pub fn get(&self, number: i32) -> Option<SubjectVersion> {
        self.live.get(&number).or_else(|| self.deleted.get(&number)).copied()
    }

    /// Whether the subject has at least one live (not deleted) version.
    pub fn has_live(&self) -> bool {
        !self.live.is_empty()
    }

    /// Returns the number of versions, including soft-deleted versions.
    pub fn count(&self) -> usize {
        self.live.len() + self.deleted.len()
    }

    /// Returns the highest version and its number. Considers soft-deleted versions only if `with_deleted` is
    /// set.
    pub fn latest(&self, with_deleted: bool) -> Option<(i32, SubjectVersion)> {
        let deleted = if with_deleted { self.deleted.last() } else { None };
        let latest = self.live.last().into_iter().chain(deleted).max_by_key(|(number, _)| **number);
        latest.map(|(number, version)| (*number, *version))
    }

    /// Returns the versions and their numbers, oldest first. Includes soft-deleted versions only if
    /// `with_deleted` is set.
    pub fn list(&self, with_deleted: bool) -> Vec<(i32, SubjectVersion)> {
        let mut all: Vec<_> = self.live.iter().map(|(number, version)| (*number, *version)).collect();
        if with_deleted {
            all.extend(self.deleted.iter().map(|(number, version)| (*number, *version)));
            all.sort_unstable_by_key(|(number, _)| *number);
        }
        all
    }

    fn next_number(&self) -> Option<i32> {
        let stored = self.latest(true).map(|(number, _)| number);
        let highest = planted!(SchemaVersionOnce, stored, stored.max(self.highest_removed));
        highest.unwrap_or(0).checked_add(1)
    }
}

/// Lookups of schemas and schema ids.
impl Catalog {
    /// Returns the schema stored under `id`, or `None` if the id is unknown or its schema was permanently
    /// deleted. Clients may see the schema only while a subject version [uses](Catalog::uses) it.
    pub fn schema(&self, id: &SchemaId) -> Option<&Arc<StoredSchema>> {
        match self.bindings.get(id)? {
            IdBinding::Stored(schema) => Some(schema),
            IdBinding::Retired(_) => None,
        }
    }

    pub(super) fn binding(&self, id: &SchemaId) -> Option<&IdBinding> {
        self.bindings.get(id)
    }

    /// Returns the ids of all schemas with this GUID, in all contexts.
    pub fn ids_of_guid(&self, guid: [u8; 16]) -> impl Iterator<Item = &SchemaId> {
        self.ids_of_guid_from(guid, lowest_id("".into()))
    }

    fn ids_of_guid_from(&self, guid: [u8; 16], first: SchemaId) -> impl Iterator<Item = &SchemaId> {
        let entries = self.guids.iter_from(&(guid, first));
        entries.take_while(move |((key_guid, _), ())| *key_guid == guid).map(|((_, id), ())| id)
    }

    /// Returns the ids under which a context stores `schema`, lowest first. Only imports can give one schema
    /// several ids.
    pub fn ids_of(&self, context: &Arc<str>, schema: &StoredSchema) -> Vec<SchemaId> {
        let entries = self.ids_of_guid_from(schema.guid, lowest_id(context.clone()));
        let in_context = entries.take_while(|id| id.context == *context);
        in_context.filter(|id| self.schema(id).is_some_and(|stored| **stored == *schema)).cloned().collect()
    }

    /// Returns the schema id counter of a context: one more than its highest id so far, or 1 for a new context.
    /// A new schema may receive a higher id, for example after a data loss.
    pub fn next_id(&self, context: &str) -> i64 {
        self.next_ids.get(context).copied().unwrap_or(1)
    }

    /// Returns the highest schema id of each context that has ever had a schema.
    pub fn max_ids(&self) -> impl Iterator<Item = (&str, i64)> {
        self.next_ids.iter().map(|(context, next)| (&**context, next - 1))
    }

    /// Returns the live and soft-deleted subject versions that use a schema id, ordered by subject.
    pub fn uses<'a>(&'a self, id: &'a SchemaId) -> impl Iterator<Item = SchemaUse> + 'a {
        self.uses_from(id, "".into())
    }

    /// Returns the versions of the subject `name` that use a schema id, oldest first.
    pub fn uses_in<'a>(
        &'a self,
        id: &'a SchemaId,
        name: &'a Arc<str>,
    ) -> impl Iterator<Item = SchemaUse> + 'a {
        self.uses_from(id, name.clone()).take_while(move |schema_use| schema_use.subject.name == *name)
    }

    fn uses_from<'a>(&'a self, id: &'a SchemaId, name: Arc<str>) -> impl Iterator<Item = SchemaUse> + 'a {
        let entries = self.uses.iter_from(&(id.clone(), name, i32::MIN));
        entries.take_while(move |((key_id, ..), _)| key_id == id).map(|((id, name, version), is_deleted)| {
            SchemaUse {
                subject: Subject { context: id.context.clone(), name: name.clone() },
                version: *version,
                is_deleted: *is_deleted,
            }
        })
    }

    /// Returns the ids of the stored schemas that reference this version of `subject`.
    pub fn referrers<'a>(&'a self, subject: &'a Subject, version: i32) -> impl Iterator<Item = &'a SchemaId> {
        let entries = self.referrers.iter_from(&(subject.clone(), version, lowest_id("".into())));
        entries
            .take_while(move |((key_subject, number, _), ())| key_subject == subject && *number == version)
            .map(|((.., id), ())| id)
    }

    /// Returns the newest version of `subject` that uses exactly this schema. Prefers any live version to a
    /// soft-deleted version.
    pub fn find(&self, subject: &Subject, schema: &StoredSchema) -> Option<(i32, SubjectVersion)> {
        let ids = self.ids_of(&subject.context, schema);
        let uses = ids.iter().flat_map(|id| self.uses_in(id, &subject.name));
        let number = uses.max_by_key(|schema_use| (!schema_use.is_deleted, schema_use.version))?.version;
        Some((number, self.version(subject, number)?))
    }

    /// Returns the numbers of the subject's versions that may be equivalent to `schema`, newest first. Only the
    /// hashes match, so the caller must compare the schemas.
    pub fn similar_versions<'a>(
        &'a self,
        subject: &'a Subject,
        schema: &StoredSchema,
    ) -> impl Iterator<Item = i32> + use<'a> {
        let with_hash = move |hash: u64| {
            let entries = self.similarity_index.iter_from(&(subject.clone(), hash, Reverse(i32::MAX)));
            entries
                .take_while(move |((key_subject, key_hash, _), ())| {
                    key_subject == subject && *key_hash == hash
                })
                .map(|((.., number), ())| number.0)
        };
        let mut reordered = with_hash(similarity::unordered_hash(schema)).peekable();
        let inlined = schema.references.is_empty().then(|| similarity::inlined_hash(schema));
        let mut inlined = inlined.into_iter().flat_map(with_hash).peekable();
        std::iter::from_fn(
            move || {
                if reordered.peek() > inlined.peek() { reordered.next() } else { inlined.next() }
            },
        )
    }
}

/// Lookups of subjects, their versions, settings and modes.
impl Catalog {
    /// Returns the versions of a subject, or `None` if it has neither live nor soft-deleted versions.
    pub fn versions(&self, subject: &Subject) -> Option<&SubjectVersions> {
        self.subjects.get(subject).filter(|versions| versions.count() > 0)
    }

    /// Returns one version of a subject, whether it is live or soft-deleted.
    pub fn version(&self, subject: &Subject, number: i32) -> Option<SubjectVersion> {
        self.subjects.get(subject)?.get(number)
    }

    /// Whether `id` belongs to a schema, or belonged to one that was permanently deleted.
    pub fn is_assigned(&self, id: &SchemaId) -> bool {
        self.bindings.contains_key(id)
    }

    /// Returns the versions of `subject` that were permanently deleted while their schema `id` remained in use.
    pub fn purged_versions(&self, subject: &Subject, id: i32) -> Vec<i32> {
        let purged = self.subjects.get(subject).into_iter().flat_map(|versions| &versions.purged);
        purged.filter(|(_, purged_id)| *purged_id == id).map(|(number, _)| *number).collect()
    }

    /// Whether any schema was permanently deleted.
    pub fn has_retired_ids(&self) -> bool {
        self.bindings.values().any(|binding| matches!(binding, IdBinding::Retired(_)))
    }

    /// Returns a live or soft-deleted version together with its schema.
    pub fn export(&self, subject: &Subject, number: i32) -> Option<ExportedVersion> {
        let SubjectVersion { id, is_deleted, .. } = self.version(subject, number)?;
        let schema = self.schema(&subject.id(id))?.clone();
        let settings = self.own_settings(subject).cloned().unwrap_or_default();
        let effective_level = Some(self.settings(subject).level.unwrap_or_default());
        let mode = self.own_mode(subject);
        let subject = subject.clone();
        Some(ExportedVersion { subject, number, id, is_deleted, schema, settings, effective_level, mode })
    }

    /// Returns the subjects that have versions, starting at `first`, ordered by context and name.
    pub fn subjects_from<'a>(
        &'a self,
        first: &Subject,
    ) -> impl Iterator<Item = (&'a Subject, &'a SubjectVersions)> + use<'a> {
        self.subjects.iter_from(first).filter(|(_, versions)| versions.count() > 0)
    }

    /// Returns the first context that sorts after `context` and has a subject.
    pub fn context_after(&self, context: &str) -> Option<Arc<str>> {
        // Appending a NUL gives the smallest string that sorts after `context`.
        let successor = Subject::new(&format!("{context}\0"), "");
        self.subjects_from(&successor).next().map(|(subject, _)| subject.context.clone())
    }

    /// Returns the settings set directly on this subject or context, without inherited values.
    pub fn own_settings(&self, scope: &Subject) -> Option<&SubjectSettings> {
        self.settings.get(scope).map(|settings| &**settings)
    }

    /// Returns the subjects and contexts that have their own settings.
    pub fn scopes_with_settings(&self) -> impl Iterator<Item = &Subject> {
        self.settings.iter().map(|(scope, _)| scope)
    }

    /// Returns the subjects and contexts that have their own mode.
    pub fn scopes_with_mode(&self) -> impl Iterator<Item = &Subject> {
        self.modes.iter().map(|(scope, _)| scope)
    }

    /// Returns the effective settings of a subject or context. Each value comes from the subject, or else its
    /// context, or else the global context.
    pub fn settings(&self, scope: &Subject) -> SubjectSettings {
        let mut settings = SubjectSettings::default();
        for scope in scopes(scope) {
            if let Some(own) = self.own_settings(&scope) {
                settings.update(own);
            }
        }
        settings
    }

    /// Returns the mode set directly on this subject or context, without inheritance.
    pub fn own_mode(&self, scope: &Subject) -> Option<RegistryMode> {
        self.modes.get(scope).copied()
    }

    /// Returns the effective mode of a subject or context: the mode of the narrowest scope that sets one,
    /// unless a wider scope sets `ReadOnlyOverride`.
    pub fn mode(&self, scope: &Subject) -> RegistryMode {
        let mut mode = RegistryMode::default();
        for scope in scopes(scope) {
            if mode != RegistryMode::ReadOnlyOverride {
                mode = self.own_mode(&scope).unwrap_or(mode);
            }
        }
        mode
    }

    /// Collects the state against which a new version of `subject` with these references must be checked.
    pub fn basis(&self, subject: &Subject, references: &[SchemaReference]) -> RegistrationBasis {
        let settings = self.settings(subject);
        let mode = self.mode(subject);
        let is_transitive = settings.level.unwrap_or_default().is_transitive();
        let needs_all_versions =
            !mode.is_import() && (is_transitive || settings.others.contains_key(SubjectSettings::GROUP));
        let versions = self.subjects.get(subject).cloned().unwrap_or_default();
        let earlier_versions =
            if needs_all_versions { versions.list(false) } else { Vec::from_iter(versions.latest(false)) };
        let target = |reference: &SchemaReference| {
            self.version(&Subject::parse_in(&subject.context, &reference.subject), reference.version)
        };
        let references = references.iter().map(target).collect();
        RegistrationBasis {
            settings,
            mode,
            next_version: versions.next_number(),
            earlier_versions,
            references,
        }
    }

    /// Returns the numbers of subjects and versions in the catalog.
    pub const fn counts(&self) -> CatalogCounts {
        self.counts
    }

    pub(super) fn assert_invariants(&self) {
        let CatalogCounts { subjects, versions, deleted_versions } = self.counts;
        assert_eq!(self.uses.len(), versions + deleted_versions, "every version must be in the id index");
        assert!(
            subjects <= versions.min(self.subjects.len()),
            "only subjects with a live version may be counted"
        );
        assert!(self.guids.len() <= self.bindings.len(), "only stored schemas may be in the GUID index");
    }
}

/// Setters that replay uses to apply records. A value of `None` is a tombstone.
impl Catalog {
    pub(super) fn set_next_id(&mut self, context: &str, next: Option<i64>) {
        set(&mut self.next_ids, context.into(), next);
    }

    pub(super) fn set_binding(&mut self, mut id: SchemaId, binding: Option<IdBinding>) {
        self.intern_context(&mut id.context);
        if let Some(IdBinding::Stored(previous)) = set(&mut self.bindings, id.clone(), binding.clone()) {
            self.index_schema(&id, &previous, None);
        }
        if let Some(IdBinding::Stored(schema)) = binding {
            self.index_schema(&id, &schema, Some(()));
        }
    }

    /// Adds a schema to the GUID, reference and similarity indexes, or removes it from them if `entry` is
    /// `None`.
    fn index_schema(&mut self, id: &SchemaId, schema: &StoredSchema, entry: Option<()>) {
        set(&mut self.guids, (schema.guid, id.clone()), entry);
        for reference in &schema.references {
            let target = Subject::parse_in(&id.context, &reference.subject);
            set(&mut self.referrers, (target, reference.version, id.clone()), entry);
        }
        // After compaction, a version may be replayed before its schema.
        for schema_use in Vec::from_iter(self.uses(id)) {
            self.index_similarity(&schema_use.subject, schema_use.version, schema, entry);
        }
    }

    fn index_similarity(&mut self, subject: &Subject, number: i32, schema: &StoredSchema, entry: Option<()>) {
        for hash in similarity::index_hashes(schema) {
            set(&mut self.similarity_index, (subject.clone(), hash, Reverse(number)), entry);
        }
    }

    pub(super) fn set_version(&mut self, mut subject: Subject, number: i32, version: Option<SubjectVersion>) {
        self.intern_context(&mut subject.context);
        let mut previous = None;
        self.change_versions(subject.clone(), |versions| {
            previous = versions.live.remove(&number).or_else(|| versions.deleted.remove(&number));
            match version {
                Some(version) if version.is_deleted => versions.deleted.insert(number, version),
                Some(version) => versions.live.insert(number, version),
                None => None,
            };
        });
        let [old_id, new_id] = [previous, version].map(|version| Some(subject.id(version?.id)));
        if old_id != new_id {
            for (id, entry) in [(old_id, None), (new_id, Some(()))] {
                if let Some(schema) = id.and_then(|id| self.schema(&id).cloned()) {
                    self.index_similarity(&subject, number, &schema, entry);
                }
            }
        }
        if let Some(previous) = previous {
            self.uses.remove(&(subject.id(previous.id), subject.name.clone(), number));
        }
        if let Some(version) = version {
            self.uses.insert((subject.id(version.id), subject.name, number), version.is_deleted);
        }
    }

    pub(super) fn set_removals(&mut self, subject: Subject, highest: Option<i32>, purged: Vec<(i32, i32)>) {
        self.change_versions(subject, |versions| {
            versions.highest_removed = highest;
            versions.purged = purged;
        });
    }

    fn change_versions(&mut self, subject: Subject, change: impl FnOnce(&mut SubjectVersions)) {
        let mut versions = self.subjects.remove(&subject).unwrap_or_default();
        self.counts.subjects -= usize::from(versions.has_live());
        self.counts.versions -= versions.live.len();
        self.counts.deleted_versions -= versions.deleted.len();
        change(&mut versions);
        self.counts.subjects += usize::from(versions.has_live());
        self.counts.versions += versions.live.len();
        self.counts.deleted_versions += versions.deleted.len();
        if versions.count() > 0 || versions.highest_removed.is_some() || !versions.purged.is_empty() {
            self.subjects.insert(subject, versions);
        }
    }

    pub(super) fn set_settings(&mut self, scope: Subject, settings: Option<SubjectSettings>) {
        set(&mut self.settings, scope, settings.map(Arc::new));
    }

    pub(super) fn set_mode(&mut self, scope: Subject, mode: Option<RegistryMode>) {
        set(&mut self.modes, scope, mode);
    }

    /// Replaces `context` with the catalog's existing `Arc` for that name, so that all entries of a context
    /// share one allocation.
    fn intern_context(&self, context: &mut Arc<str>) {
        if let Some((existing, _)) = self.next_ids.iter_from(&**context).next()
            && existing == context
        {
            *context = existing.clone();
        }
    }
}

/// Inserts an entry, or removes it if `value` is `None`. Returns the previous value.
fn set<K: Ord + Clone, V: Clone>(map: &mut CowMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

const fn lowest_id(context: Arc<str>) -> SchemaId {
    SchemaId { context, number: i32::MIN }
}

/// Returns the scopes from which a subject inherits its settings and mode, widest first: the global context,
/// its context, and the subject itself.
fn scopes(scope: &Subject) -> [Subject; 3] {
    [Subject::new(Subject::GLOBAL_CONTEXT, ""), scope.context_scope(), scope.clone()]
}
