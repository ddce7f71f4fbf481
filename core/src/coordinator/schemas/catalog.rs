//! What the records of `__schemas` add up to, with the indexes that keep every look-up logarithmic.

use std::cmp::Reverse;
use std::sync::Arc;

use super::{Mode, Reference, SchemaId, Settings, StoredSchema, Subject, Version, likeness};
use crate::metadata::CowMap;
use crate::planted;

/// See [`super::records::fingerprint`].
pub(super) type Fingerprint = [u8; 16];

/// What an id means.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Meaning {
    Stored(Arc<StoredSchema>),
    /// The schema is deleted for good.
    Retired(Fingerprint),
}

/// The registry's state. A clone costs a few reference counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    /// By context. Wider than an id, because an import may take the highest one.
    next_ids: CowMap<Arc<str>, i64>,
    meanings: CowMap<SchemaId, Meaning>,
    subjects: CowMap<Subject, Versions>,
    settings: CowMap<Subject, Arc<Settings>>,
    modes: CowMap<Subject, Mode>,
    /// The stored schemas by their GUID.
    guids: CowMap<([u8; 16], SchemaId), ()>,
    /// For each version that is referenced, the stored schemas that do so.
    referrers: CowMap<(Subject, i32, SchemaId), ()>,
    /// For each id, the subjects and versions that have it, and whether each is soft-deleted.
    uses: CowMap<(SchemaId, Arc<str>, i32), bool>,
    /// The versions of each subject by their [`likeness`], newest first.
    alike: CowMap<(Subject, u64, Reverse<i32>), ()>,
    counts: Counts,
}

/// How much a registry holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Subjects with a version that is not deleted.
    pub subjects: usize,
    /// Versions that are not deleted.
    pub versions: usize,
    /// Versions that are soft-deleted.
    pub deleted_versions: usize,
}

/// The versions of one subject.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Versions {
    live: CowMap<i32, Version>,
    deleted: CowMap<i32, Version>,
    /// The highest version, if that was deleted for good. Its number is not given again.
    pub(super) highest_removed: Option<i32>,
}

/// A version that has some id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Use {
    pub subject: Subject,
    /// Its number.
    pub version: i32,
    /// Whether it is soft-deleted.
    pub is_deleted: bool,
}

/// All that the check of a new version depends on. The coordinator refuses the version if this has changed since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Basis {
    /// The settings that hold for the subject.
    pub settings: Settings,
    /// The mode that holds for it.
    pub mode: Mode,
    /// The number of the next version; `None` if the numbers are used up.
    pub next_version: Option<i32>,
    /// The versions that the settings may ask for, oldest first. The latest is always among them.
    pub earlier: Vec<(i32, Version)>,
    /// What each reference leads to.
    pub references: Vec<Option<Version>>,
}

impl Versions {
    /// A version, deleted or not.
    pub fn get(&self, number: i32) -> Option<Version> {
        self.live.get(&number).or_else(|| self.deleted.get(&number)).copied()
    }

    /// Whether one is not deleted.
    pub fn has_live(&self) -> bool {
        !self.live.is_empty()
    }

    /// How many there are, with the soft-deleted ones.
    pub fn count(&self) -> usize {
        self.live.len() + self.deleted.len()
    }

    /// The highest one.
    pub fn latest(&self, with_deleted: bool) -> Option<(i32, Version)> {
        let deleted = if with_deleted { self.deleted.last() } else { None };
        let latest = self.live.last().into_iter().chain(deleted).max_by_key(|(number, _)| **number);
        latest.map(|(number, version)| (*number, *version))
    }

    /// All, oldest first.
    pub fn list(&self, with_deleted: bool) -> Vec<(i32, Version)> {
        let mut all: Vec<_> = self.live.iter().map(|(number, version)| (*number, *version)).collect();
        if with_deleted {
            all.extend(self.deleted.iter().map(|(number, version)| (*number, *version)));
            all.sort_unstable_by_key(|(number, _)| *number);
        }
        all
    }

    fn next(&self) -> Option<i32> {
        let stored = self.latest(true).map(|(number, _)| number);
        let highest = planted!(SchemaVersionOnce, stored, stored.max(self.highest_removed));
        highest.unwrap_or(0).checked_add(1)
    }
}

/// Schemas.
impl Catalog {
    /// The schema of an id. Clients may see it only while it has [uses](Catalog::uses).
    pub fn schema(&self, id: &SchemaId) -> Option<&Arc<StoredSchema>> {
        match self.meanings.get(id)? {
            Meaning::Stored(schema) => Some(schema),
            Meaning::Retired(_) => None,
        }
    }

    pub(super) fn meaning(&self, id: &SchemaId) -> Option<&Meaning> {
        self.meanings.get(id)
    }

    /// The ids of a GUID, in all contexts.
    pub fn ids_of_guid(&self, guid: [u8; 16]) -> impl Iterator<Item = &SchemaId> {
        self.ids_of_guid_from(guid, lowest_id("".into()))
    }

    fn ids_of_guid_from(&self, guid: [u8; 16], first: SchemaId) -> impl Iterator<Item = &SchemaId> {
        let from = self.guids.iter_from(&(guid, first));
        from.take_while(move |((found, _), ())| *found == guid).map(|((_, id), ())| id)
    }

    /// The ids of a schema in a context, lowest first. Only imports give a schema several.
    pub fn ids_of(&self, context: &Arc<str>, schema: &StoredSchema) -> Vec<SchemaId> {
        let from = self.ids_of_guid_from(schema.guid, lowest_id(context.clone()));
        let in_context = from.take_while(|id| id.context == *context);
        in_context.filter(|id| self.schema(id).is_some_and(|stored| **stored == *schema)).cloned().collect()
    }

    /// The id that the next new schema of a context gets.
    pub fn next_id(&self, context: &str) -> i64 {
        self.next_ids.get(context).copied().unwrap_or(1)
    }

    /// The highest id of each context that has ever had one.
    pub fn max_ids(&self) -> impl Iterator<Item = (&str, i64)> {
        self.next_ids.iter().map(|(context, next)| (&**context, next - 1))
    }

    /// The versions that have an id, in the order of their subjects.
    pub fn uses<'a>(&'a self, id: &'a SchemaId) -> impl Iterator<Item = Use> + 'a {
        self.uses_from(id, "".into())
    }

    /// The versions of one subject that have an id, oldest first.
    pub fn uses_in<'a>(&'a self, id: &'a SchemaId, name: &'a Arc<str>) -> impl Iterator<Item = Use> + 'a {
        self.uses_from(id, name.clone()).take_while(move |found| found.subject.name == *name)
    }

    fn uses_from<'a>(&'a self, id: &'a SchemaId, name: Arc<str>) -> impl Iterator<Item = Use> + 'a {
        let from = self.uses.iter_from(&(id.clone(), name, i32::MIN));
        from.take_while(move |((found, ..), _)| found == id).map(|((id, name, version), is_deleted)| Use {
            subject: Subject { context: id.context.clone(), name: name.clone() },
            version: *version,
            is_deleted: *is_deleted,
        })
    }

    /// The stored schemas that reference a version.
    pub fn referrers<'a>(&'a self, subject: &'a Subject, version: i32) -> impl Iterator<Item = &'a SchemaId> {
        let from = self.referrers.iter_from(&(subject.clone(), version, lowest_id("".into())));
        from.take_while(move |((to, number, _), ())| to == subject && *number == version)
            .map(|((.., id), ())| id)
    }

    /// The newest version of a subject that has this schema. A version that is not deleted comes before all that are.
    pub fn find(&self, subject: &Subject, schema: &StoredSchema) -> Option<(i32, Version)> {
        let ids = self.ids_of(&subject.context, schema);
        let uses = ids.iter().flat_map(|id| self.uses_in(id, &subject.name));
        let number = uses.max_by_key(|found| (!found.is_deleted, found.version))?.version;
        Some((number, self.version(subject, number)?))
    }

    /// The versions of a subject that may be equivalent to this schema, newest first. The caller has to compare them.
    pub fn alike<'a>(
        &'a self,
        subject: &'a Subject,
        schema: &StoredSchema,
    ) -> impl Iterator<Item = i32> + use<'a> {
        let with_hash = move |hash: u64| {
            let from = self.alike.iter_from(&(subject.clone(), hash, Reverse(i32::MAX)));
            from.take_while(move |((of, found, _), ())| of == subject && *found == hash)
                .map(|((.., number), ())| number.0)
        };
        let mut reordered = with_hash(likeness::reordered(schema)).peekable();
        let written_out = schema.references.is_empty().then(|| likeness::written_out(schema));
        let mut written_out = written_out.into_iter().flat_map(with_hash).peekable();
        std::iter::from_fn(move || {
            if reordered.peek() > written_out.peek() { reordered.next() } else { written_out.next() }
        })
    }
}

/// Subjects.
impl Catalog {
    /// The versions of a subject; `None` if it has none, not even soft-deleted ones.
    pub fn versions(&self, subject: &Subject) -> Option<&Versions> {
        self.subjects.get(subject).filter(|versions| versions.count() > 0)
    }

    /// One version, deleted or not.
    pub fn version(&self, subject: &Subject, number: i32) -> Option<Version> {
        self.subjects.get(subject)?.get(number)
    }

    /// The subjects from `first` on, in the order of contexts and names.
    pub fn subjects_from<'a>(
        &'a self,
        first: &Subject,
    ) -> impl Iterator<Item = (&'a Subject, &'a Versions)> + use<'a> {
        self.subjects.iter_from(first).filter(|(_, versions)| versions.count() > 0)
    }

    /// The first context behind `context` that has a subject.
    pub fn context_after(&self, context: &str) -> Option<Arc<str>> {
        // No name lies between a text and the same with a zero behind it.
        let behind = Subject::new(&format!("{context}\0"), "");
        self.subjects_from(&behind).next().map(|(subject, _)| subject.context.clone())
    }

    /// What is set for exactly this subject or context.
    pub fn own_settings(&self, scope: &Subject) -> Option<&Settings> {
        self.settings.get(scope).map(|settings| &**settings)
    }

    /// The subjects and contexts that have settings of their own.
    pub fn scopes_with_settings(&self) -> impl Iterator<Item = &Subject> {
        self.settings.iter().map(|(scope, _)| scope)
    }

    /// The subjects and contexts that have a mode of their own.
    pub fn scopes_with_mode(&self) -> impl Iterator<Item = &Subject> {
        self.modes.iter().map(|(scope, _)| scope)
    }

    /// The settings that hold: each is the subject's own, or its context's, or that of the global context.
    pub fn settings(&self, scope: &Subject) -> Settings {
        let mut settings = Settings::default();
        for scope in scopes(scope) {
            if let Some(own) = self.own_settings(&scope) {
                settings.update(own);
            }
        }
        settings
    }

    /// The mode of exactly this subject or context.
    pub fn own_mode(&self, scope: &Subject) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    /// The mode that holds: the nearest one, unless a wider one overrides it.
    pub fn mode(&self, scope: &Subject) -> Mode {
        let mut mode = Mode::default();
        for scope in scopes(scope) {
            if mode != Mode::ReadOnlyOverride {
                mode = self.own_mode(&scope).unwrap_or(mode);
            }
        }
        mode
    }

    /// What a new version of a subject with these references is checked against.
    pub fn basis(&self, subject: &Subject, references: &[Reference]) -> Basis {
        let settings = self.settings(subject);
        let mode = self.mode(subject);
        let level_asks_all = settings.level.unwrap_or_default().is_transitive();
        let asks_all = !mode.is_import() && (level_asks_all || settings.others.contains_key(Settings::GROUP));
        let versions = self.subjects.get(subject).cloned().unwrap_or_default();
        let earlier = if asks_all { versions.list(false) } else { Vec::from_iter(versions.latest(false)) };
        let target = |reference: &Reference| {
            self.version(&Subject::parse_in(&subject.context, &reference.subject), reference.version)
        };
        let references = references.iter().map(target).collect();
        Basis { settings, mode, next_version: versions.next(), earlier, references }
    }

    /// How much it holds.
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    pub(super) fn assert_invariants(&self) {
        let Counts { subjects, versions, deleted_versions } = self.counts;
        assert_eq!(self.uses.len(), versions + deleted_versions, "each version is in the index of ids");
        assert!(subjects <= versions.min(self.subjects.len()), "a subject counts while it has a version");
        assert!(self.guids.len() <= self.meanings.len(), "only stored schemas are in the index of GUIDs");
    }
}

/// Replay. `None` is a tombstone.
impl Catalog {
    pub(super) fn set_next_id(&mut self, context: &str, next: Option<i64>) {
        set(&mut self.next_ids, context.into(), next);
    }

    pub(super) fn set_meaning(&mut self, mut id: SchemaId, meaning: Option<Meaning>) {
        self.share(&mut id.context);
        if let Some(Meaning::Stored(before)) = set(&mut self.meanings, id.clone(), meaning.clone()) {
            self.index(&id, &before, None);
        }
        if let Some(Meaning::Stored(schema)) = meaning {
            self.index(&id, &schema, Some(()));
        }
    }

    fn index(&mut self, id: &SchemaId, schema: &StoredSchema, entry: Option<()>) {
        set(&mut self.guids, (schema.guid, id.clone()), entry);
        for reference in &schema.references {
            let target = Subject::parse_in(&id.context, &reference.subject);
            set(&mut self.referrers, (target, reference.version, id.clone()), entry);
        }
        // After compaction, a version may be replayed before its schema.
        for found in Vec::from_iter(self.uses(id)) {
            self.index_likeness(&found.subject, found.version, schema, entry);
        }
    }

    fn index_likeness(&mut self, subject: &Subject, number: i32, schema: &StoredSchema, entry: Option<()>) {
        for hash in likeness::of_stored(schema) {
            set(&mut self.alike, (subject.clone(), hash, Reverse(number)), entry);
        }
    }

    pub(super) fn set_version(&mut self, mut subject: Subject, number: i32, version: Option<Version>) {
        self.share(&mut subject.context);
        let mut before = None;
        self.change_versions(subject.clone(), |versions| {
            before = versions.live.remove(&number).or_else(|| versions.deleted.remove(&number));
            match version {
                Some(version) if version.is_deleted => versions.deleted.insert(number, version),
                Some(version) => versions.live.insert(number, version),
                None => None,
            };
        });
        let [old_id, new_id] = [before, version].map(|version| Some(subject.id(version?.id)));
        if old_id != new_id {
            for (id, entry) in [(old_id, None), (new_id, Some(()))] {
                if let Some(schema) = id.and_then(|id| self.schema(&id).cloned()) {
                    self.index_likeness(&subject, number, &schema, entry);
                }
            }
        }
        if let Some(before) = before {
            self.uses.remove(&(subject.id(before.id), subject.name.clone(), number));
        }
        if let Some(version) = version {
            self.uses.insert((subject.id(version.id), subject.name, number), version.is_deleted);
        }
    }

    pub(super) fn set_highest_version(&mut self, subject: Subject, number: Option<i32>) {
        self.change_versions(subject, |versions| versions.highest_removed = number);
    }

    fn change_versions(&mut self, subject: Subject, change: impl FnOnce(&mut Versions)) {
        let mut versions = self.subjects.remove(&subject).unwrap_or_default();
        self.counts.subjects -= usize::from(versions.has_live());
        self.counts.versions -= versions.live.len();
        self.counts.deleted_versions -= versions.deleted.len();
        change(&mut versions);
        self.counts.subjects += usize::from(versions.has_live());
        self.counts.versions += versions.live.len();
        self.counts.deleted_versions += versions.deleted.len();
        if versions.count() > 0 || versions.highest_removed.is_some() {
            self.subjects.insert(subject, versions);
        }
    }

    pub(super) fn set_settings(&mut self, scope: Subject, settings: Option<Settings>) {
        set(&mut self.settings, scope, settings.map(Arc::new));
    }

    pub(super) fn set_mode(&mut self, scope: Subject, mode: Option<Mode>) {
        set(&mut self.modes, scope, mode);
    }

    /// Lets the entries of a context share one copy of its name.
    fn share(&self, context: &mut Arc<str>) {
        if let Some((known, _)) = self.next_ids.iter_from(&**context).next()
            && known == context
        {
            *context = known.clone();
        }
    }
}

/// Sets or removes an entry, and returns the value before.
fn set<K: Ord + Clone, V: Clone>(map: &mut CowMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

const fn lowest_id(context: Arc<str>) -> SchemaId {
    SchemaId { context, number: i32::MIN }
}

/// Where the settings and the mode of a subject may come from, the widest scope first.
fn scopes(scope: &Subject) -> [Subject; 3] {
    [Subject::new(Subject::GLOBAL_CONTEXT, ""), scope.whole_context(), scope.clone()]
}
