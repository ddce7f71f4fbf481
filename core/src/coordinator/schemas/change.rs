//! The changes that clients ask for, and the records that follow from each.
//!
//! A long list of records is cut into several batches, of which a crash may keep only the first. So the order matters: an id is
//! counted before its schema is stored, a schema is stored before a version has it, and it is retired after its last version is gone.

use std::sync::Arc;

use highwater_protocol::ErrorCode;

use super::catalog::{Fingerprint, Meaning};
use super::{
    Basis, Catalog, InvalidSubject, Mode, SchemaId, Settings, StoredSchema, Subject, Version, records,
};
use crate::coordinator::Record;
use crate::guard;
use crate::sorted::SortedSet;
use crate::time::Timestamp;

/// A change of the registry.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Adds a version, unless the subject has this schema.
    Register(Box<Registration>),
    /// Hides a version, or removes a hidden one.
    DeleteVersion {
        subject: Subject,
        /// Its number; `None` for the latest.
        version: Option<i32>,
        /// Whether to remove it.
        is_permanent: bool,
    },
    /// Hides all versions of a subject, or removes them if all are hidden.
    DeleteSubject {
        subject: Subject,
        /// Whether to remove them.
        is_permanent: bool,
    },
    /// Changes some settings of a subject or a context, and keeps the others.
    UpdateSettings {
        scope: Subject,
        update: Settings,
        /// The names of those to remove.
        cleared: Vec<&'static str>,
    },
    /// Removes all its settings, and those of these subjects in it.
    DeleteSettings(Subject, Vec<Subject>),
    SetMode {
        /// A subject or a context.
        scope: Subject,
        mode: Mode,
        /// Whether an import may begin although there are versions.
        is_forced: bool,
    },
    /// Removes its mode, and those of these subjects in it.
    DeleteMode(Subject, Vec<Subject>),
}

/// A new version that the broker has checked.
#[derive(Clone, Debug, PartialEq)]
pub struct Registration {
    pub subject: Subject,
    pub schema: Arc<StoredSchema>,
    /// The id that an import asks for.
    pub id: Option<i32>,
    /// The number that the client asks for. Outside of imports it must be the next one.
    pub version: Option<i32>,
    /// What it was checked against: [`Catalog::basis`] of the catalog that the broker has read.
    pub basis: Basis,
}

/// What a change came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// The subject has the schema, since now or earlier.
    Registered {
        /// The schema's id.
        id: i32,
        /// The version that has it.
        version: i32,
    },
    /// These versions are deleted.
    Deleted(Vec<i32>),
    /// The scope's own settings, after the change.
    Settings(Settings),
    /// The mode that was set.
    Mode(Mode),
    /// The settings or modes are removed.
    Cleared,
}

/// Why a change was not made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaRefusal {
    /// No coordinator has decided. Nothing was written.
    Unavailable(ErrorCode),
    /// The change was decided, and its commit was not seen. It may take effect or not.
    Unconfirmed(ErrorCode),
    /// The basis of a registration has changed: check it again.
    Stale,
    /// Nothing can be stored under this name.
    InvalidSubject(InvalidSubject),
    /// The subject has no versions.
    SubjectNotFound,
    /// The subject lacks this version.
    VersionNotFound,
    /// The subject is soft-deleted already.
    SubjectDeleted,
    /// The subject has to be soft-deleted first.
    SubjectNotDeleted,
    /// This version is soft-deleted already.
    VersionDeleted(i32),
    /// This version has to be soft-deleted first.
    VersionNotDeleted(i32),
    /// Another schema references this version.
    Referenced(i32),
    /// The mode is read-only.
    ReadOnly,
    /// The client chooses an id outside of an import.
    NotImporting,
    /// The client chooses no id during an import.
    Importing,
    /// An import would begin where there are versions.
    HasVersions,
    /// This id means, or has meant, another schema.
    IdTaken(i32),
    /// This version has another schema.
    VersionTaken(i32),
    /// The client asks for another version than this next one.
    NotNextVersion(i32),
    /// An import has taken the highest id or version.
    NumbersUsedUp,
    /// A record would be larger than the topic's limit of so many bytes.
    TooLarge(usize),
}

type Decision = Result<(Vec<Record>, Changed), SchemaRefusal>;

impl Change {
    /// The records that make this change, and the answer. A new schema gets no id below `first_id`.
    pub(super) fn decide(self, catalog: &Catalog, now: Timestamp, first_id: i64) -> Decision {
        match self {
            Self::Register(registration) => registration.decide(catalog, now, first_id),
            Self::DeleteVersion { subject, version, is_permanent } => {
                delete_version(catalog, &subject, version, is_permanent)
            }
            Self::DeleteSubject { subject, is_permanent } => delete_subject(catalog, &subject, is_permanent),
            Self::UpdateSettings { scope, update, cleared } => {
                scope.validate_scope().map_err(SchemaRefusal::InvalidSubject)?;
                check_writable(catalog, &scope)?;
                let mut settings = catalog.own_settings(&scope).cloned().unwrap_or_default();
                settings.update(&update);
                for name in cleared {
                    settings.clear(name);
                }
                let remaining = (settings != Settings::default()).then_some(&settings);
                Ok((vec![records::settings(&scope, remaining)], Changed::Settings(settings)))
            }
            Self::DeleteSettings(scope, subjects) => {
                let mut records = Vec::new();
                for scope in subjects.iter().chain([&scope]) {
                    check_writable(catalog, scope)?;
                    records.extend(catalog.own_settings(scope).map(|_| records::settings(scope, None)));
                }
                Ok((records, Changed::Cleared))
            }
            Self::SetMode { scope, mode, is_forced } => {
                scope.validate_scope().map_err(SchemaRefusal::InvalidSubject)?;
                let begins_import = mode == Mode::Import && catalog.mode(&scope) != Mode::Import;
                if begins_import && !is_forced && has_live_versions(catalog, &scope) {
                    return Err(SchemaRefusal::HasVersions);
                }
                Ok((vec![records::mode(&scope, Some(mode))], Changed::Mode(mode)))
            }
            Self::DeleteMode(scope, subjects) => {
                let set = subjects.iter().chain([&scope]).filter(|scope| catalog.own_mode(scope).is_some());
                Ok((set.map(|scope| records::mode(scope, None)).collect(), Changed::Cleared))
            }
        }
    }

    /// Whether this change makes no difference to an empty registry, and what it comes to then. Such a change needs no topic.
    pub fn without_effect_on_empty(&self) -> Option<Result<Changed, SchemaRefusal>> {
        match self.clone().decide(&Catalog::default(), Timestamp(0), 1) {
            Ok((records, changed)) => records.is_empty().then_some(Ok(changed)),
            Err(refusal) => Some(Err(refusal)),
        }
    }
}

impl Registration {
    /// Whether the mode lets a client register, with an id of its own or without.
    pub const fn check_mode(mode: Mode, has_id: bool) -> Result<(), SchemaRefusal> {
        match (mode, has_id) {
            (Mode::ReadOnly | Mode::ReadOnlyOverride, _) => Err(SchemaRefusal::ReadOnly),
            (Mode::ReadWrite, true) => Err(SchemaRefusal::NotImporting),
            (Mode::Import | Mode::Forward, false) => Err(SchemaRefusal::Importing),
            (Mode::ReadWrite, false) | (Mode::Import | Mode::Forward, true) => Ok(()),
        }
    }

    /// The id and version with which the subject has all that this asks for already.
    pub fn existing(&self, catalog: &Catalog) -> Option<(i32, i32)> {
        let (number, found) = match self.version {
            Some(number) => (number, catalog.version(&self.subject, number)?),
            None => catalog.find(&self.subject, &self.schema)?,
        };
        let is_same_schema = catalog.schema(&self.subject.id(found.id)) == Some(&self.schema);
        let is_same_id = self.id.is_none_or(|id| id == found.id);
        (is_same_schema && is_same_id && !found.is_deleted).then_some((found.id, number))
    }

    fn decide(&self, catalog: &Catalog, now: Timestamp, first_id: i64) -> Decision {
        let Self { subject, schema, .. } = self;
        subject.validate().map_err(SchemaRefusal::InvalidSubject)?;
        if let Some((id, version)) = self.existing(catalog) {
            return Ok((Vec::new(), Changed::Registered { id, version }));
        }
        let basis = catalog.basis(subject, &schema.references);
        Self::check_mode(basis.mode, self.id.is_some())?;
        if !guard!(SchemaPlanCurrent, basis == self.basis) {
            return Err(SchemaRefusal::Stale);
        }
        let id = subject.id(self.choose_id(catalog, first_id)?);
        let number = self.choose_version(catalog, &basis, id.number)?;

        let mut records = Vec::new();
        if i64::from(id.number) >= catalog.next_id(&id.context) {
            records.push(records::next_id(&id.context, i64::from(id.number) + 1));
        }
        if catalog.schema(&id).is_none() {
            records.push(records::schema(&id, schema));
        }
        let version = Version { id: id.number, is_deleted: false, registered: now };
        records.push(records::version(subject, number, Some(version)));
        // As in Confluent's registry, a schema that comes back replaces its soft-deleted versions. An import copies them all.
        if !basis.mode.is_import() {
            for earlier in catalog.uses_in(&id, &subject.name) {
                if earlier.is_deleted && catalog.referrers(subject, earlier.version).next().is_none() {
                    records.push(records::version(subject, earlier.version, None));
                }
            }
        }
        Ok((records, Changed::Registered { id: id.number, version: number }))
    }

    fn choose_id(&self, catalog: &Catalog, first_id: i64) -> Result<i32, SchemaRefusal> {
        if let Some(wanted) = self.id {
            let means_no_other = match catalog.meaning(&self.subject.id(wanted)) {
                None => true,
                Some(Meaning::Stored(stored)) => *stored == self.schema,
                Some(Meaning::Retired(retired)) => {
                    let of_earlier_releases = records::fingerprint(&self.schema, &[]);
                    [fingerprint(catalog, &self.subject.context, &self.schema), of_earlier_releases]
                        .contains(retired)
                }
            };
            if !guard!(SchemaIdMeansOne, means_no_other) {
                return Err(SchemaRefusal::IdTaken(wanted));
            }
            return Ok(wanted);
        }
        if let Some(known) = catalog.ids_of(&self.subject.context, &self.schema).first() {
            return Ok(known.number);
        }
        let next = i32::try_from(catalog.next_id(&self.subject.context).max(first_id))
            .map_err(|_| SchemaRefusal::NumbersUsedUp)?;
        // The next id is free, unless a damaged disk has lost the record that counted it.
        let is_free = |id: SchemaId| catalog.meaning(&id).is_none() && catalog.uses(&id).next().is_none();
        (next..=i32::MAX).find(|number| is_free(self.subject.id(*number))).ok_or(SchemaRefusal::NumbersUsedUp)
    }

    fn choose_version(&self, catalog: &Catalog, basis: &Basis, id: i32) -> Result<i32, SchemaRefusal> {
        if let Some(wanted) = self.version
            && basis.mode.is_import()
        {
            return match catalog.version(&self.subject, wanted) {
                Some(taken) if taken.id != id => Err(SchemaRefusal::VersionTaken(wanted)),
                _ => Ok(wanted),
            };
        }
        let next = basis.next_version.ok_or(SchemaRefusal::NumbersUsedUp)?;
        if self.version.is_some_and(|wanted| wanted != next) {
            return Err(SchemaRefusal::NotNextVersion(next));
        }
        Ok(next)
    }
}

fn fingerprint(catalog: &Catalog, context: &str, schema: &StoredSchema) -> Fingerprint {
    let referenced = schema
        .references
        .iter()
        .filter_map(|to| catalog.version(&Subject::parse_in(context, &to.subject), to.version));
    records::fingerprint(schema, &Vec::from_iter(referenced.map(|version| version.id)))
}

fn check_writable(catalog: &Catalog, scope: &Subject) -> Result<(), SchemaRefusal> {
    if catalog.mode(scope).is_read_only() { Err(SchemaRefusal::ReadOnly) } else { Ok(()) }
}

fn has_live_versions(catalog: &Catalog, scope: &Subject) -> bool {
    if &*scope.context == Subject::GLOBAL_CONTEXT {
        catalog.counts().versions > 0
    } else if scope.is_context() {
        let mut subjects =
            catalog.subjects_from(scope).take_while(|(subject, _)| subject.context == scope.context);
        subjects.any(|(_, versions)| versions.has_live())
    } else {
        catalog.versions(scope).is_some_and(|versions| versions.has_live())
    }
}

fn delete_version(catalog: &Catalog, subject: &Subject, number: Option<i32>, is_permanent: bool) -> Decision {
    let versions = catalog.versions(subject).ok_or(SchemaRefusal::SubjectNotFound)?;
    let (number, version) = match number {
        Some(number) => (number, versions.get(number).ok_or(SchemaRefusal::VersionNotFound)?),
        None => versions.latest(is_permanent).ok_or(SchemaRefusal::SubjectNotFound)?,
    };
    match (version.is_deleted, is_permanent) {
        (true, false) => Err(SchemaRefusal::VersionDeleted(number)),
        (false, true) => Err(SchemaRefusal::VersionNotDeleted(number)),
        _ => delete(catalog, subject, &[(number, version)], is_permanent),
    }
}

fn delete_subject(catalog: &Catalog, subject: &Subject, is_permanent: bool) -> Decision {
    let versions = catalog.versions(subject).ok_or(SchemaRefusal::SubjectNotFound)?;
    match (versions.has_live(), is_permanent) {
        (false, false) => Err(SchemaRefusal::SubjectDeleted),
        (true, true) => Err(SchemaRefusal::SubjectNotDeleted),
        _ => delete(catalog, subject, &versions.list(is_permanent), is_permanent),
    }
}

/// Deletes versions of a subject, which come oldest first.
fn delete(catalog: &Catalog, subject: &Subject, going: &[(i32, Version)], is_permanent: bool) -> Decision {
    check_writable(catalog, subject)?;
    let numbers: Vec<i32> = going.iter().map(|(number, _)| *number).collect();
    assert!(numbers.is_sorted(), "the versions are searched by halving");
    // The id of a soft-deleted version still reads records, so its references have to stay, too.
    let has_lasting_use = |id: &SchemaId| {
        catalog.uses(id).any(|found| {
            let is_going = found.subject == *subject && numbers.binary_search(&found.version).is_ok();
            !is_going && (is_permanent || !found.is_deleted)
        })
    };
    if let Some(number) =
        numbers.iter().find(|number| catalog.referrers(subject, **number).any(has_lasting_use))
    {
        return Err(SchemaRefusal::Referenced(*number));
    }
    let records = if is_permanent {
        let ids: SortedSet<SchemaId> = going.iter().map(|(_, version)| subject.id(version.id)).collect();
        let unused = ids.iter().filter(|id| !has_lasting_use(id));
        let retired = unused.filter_map(|id| {
            Some(records::retired(id, fingerprint(catalog, &id.context, catalog.schema(id)?)))
        });
        removals(catalog, subject, &numbers).into_iter().chain(retired).collect()
    } else {
        let hide = |(number, version): &(i32, Version)| {
            records::version(subject, *number, Some(Version { is_deleted: true, ..*version }))
        };
        going.iter().map(hide).collect()
    };
    Ok((records, Changed::Deleted(numbers)))
}

/// The tombstones of versions. The subject's settings and mode go with its last version.
fn removals(catalog: &Catalog, subject: &Subject, numbers: &[i32]) -> Vec<Record> {
    let versions = catalog.versions(subject).expect("the versions that go were found in it");
    let is_subject_gone = numbers.len() == versions.count();
    let highest = versions.latest(true).map(|(number, _)| number);
    let mut records = Vec::new();
    if !is_subject_gone && numbers.last().copied() == highest && highest > versions.highest_removed {
        records.push(records::highest_version(subject, highest));
    }
    records.extend(numbers.iter().map(|number| records::version(subject, *number, None)));
    if is_subject_gone {
        records.extend(versions.highest_removed.map(|_| records::highest_version(subject, None)));
        records.extend(catalog.own_settings(subject).map(|_| records::settings(subject, None)));
        records.extend(catalog.own_mode(subject).map(|_| records::mode(subject, None)));
    }
    records
}
