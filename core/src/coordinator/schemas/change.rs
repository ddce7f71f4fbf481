//! Changes to the schema registry: validates each requested change against the catalog and produces its
//! records.
//!
//! A long list of records is split into several batches, and a crash may preserve only the first batches. The
//! order of records therefore matters: the id counter advances before the schema is stored, a schema is stored
//! before a version uses it, and a schema is retired only after its last version is removed.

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

/// A change to the schema registry that a client requests.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Adds a version to a subject, unless the subject already has the schema.
    Register(Box<Registration>),
    /// Soft-deletes a version, or permanently deletes a version that is already soft-deleted.
    DeleteVersion {
        subject: Subject,
        /// The number of the version to delete; `None` for the latest.
        version: Option<i32>,
        /// Whether to delete the version permanently instead of soft-deleting it.
        is_permanent: bool,
    },
    /// Soft-deletes all versions of a subject, or permanently deletes them if all are already soft-deleted.
    DeleteSubject {
        subject: Subject,
        /// Whether to delete the subject's versions permanently instead of soft-deleting them.
        is_permanent: bool,
    },
    /// Updates some settings of a subject or context, and leaves the other settings unchanged.
    UpdateSettings {
        scope: Subject,
        update: Settings,
        /// The names of the settings to remove.
        cleared: Vec<&'static str>,
    },
    /// Removes all settings of a subject or context (first field), and of the listed subjects in that context
    /// (second field).
    DeleteSettings(Subject, Vec<Subject>),
    SetMode {
        /// The subject or context whose mode is set.
        scope: Subject,
        mode: Mode,
        /// Whether to enter import mode even if the scope already has live versions.
        is_forced: bool,
    },
    /// Removes the mode of a subject or context (first field), and of the listed subjects in that context
    /// (second field).
    DeleteMode(Subject, Vec<Subject>),
}

/// A request to register a schema as a new version of a subject, after the broker has checked its
/// compatibility.
#[derive(Clone, Debug, PartialEq)]
pub struct Registration {
    pub subject: Subject,
    pub schema: Arc<StoredSchema>,
    /// The schema id that the client requests during an import; `None` lets the registry choose.
    pub id: Option<i32>,
    /// The version number that the client requests, if any. Outside an import, it must be the subject's next
    /// number.
    pub version: Option<i32>,
    /// The state against which the broker checked the schema: [`Catalog::basis`] of the catalog that the broker
    /// read.
    pub basis: Basis,
}

/// The result of a successful change to the schema registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// The subject has the schema, either newly registered or from an earlier registration.
    Registered {
        /// The id of the registered schema.
        id: i32,
        /// The number of the subject's version that uses the schema.
        version: i32,
    },
    /// The numbers of the versions that were deleted.
    Deleted(Vec<i32>),
    /// The settings set directly on the subject or context after the update.
    Settings(Settings),
    /// The mode that was set.
    Mode(Mode),
    /// The settings or modes were removed.
    Cleared,
}

/// The reason why a change to the schema registry was rejected or could not be confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaRefusal {
    /// No coordinator was available to process the change. Nothing was written.
    Unavailable(ErrorCode),
    /// The coordinator accepted the change but did not see it commit. The change may or may not take effect.
    Unconfirmed(ErrorCode),
    /// The registry changed after the broker checked the registration. The broker must read and check again.
    Stale,
    /// The name is not valid for a subject or context.
    InvalidSubject(InvalidSubject),
    /// The subject has no versions.
    SubjectNotFound,
    /// The subject does not have the requested version.
    VersionNotFound,
    /// The subject is already soft-deleted.
    SubjectDeleted,
    /// The subject must be soft-deleted before it can be permanently deleted.
    SubjectNotDeleted,
    /// The version with this number is already soft-deleted.
    VersionDeleted(i32),
    /// The version with this number must be soft-deleted before it can be permanently deleted.
    VersionNotDeleted(i32),
    /// The version with this number cannot be deleted, because another schema references it.
    Referenced(i32),
    /// The subject or context is in a read-only mode.
    ReadOnly,
    /// The client specified a schema id, but the subject is not in an import mode.
    NotImporting,
    /// The subject is in an import mode, but the client specified no schema id.
    Importing,
    /// Import mode was requested without force for a subject or context that has live versions.
    HasVersions,
    /// The requested schema id is, or once was, bound to a different schema.
    IdTaken(i32),
    /// The requested version number already belongs to a different schema id.
    VersionTaken(i32),
    /// The requested version number is not the subject's next number, which the variant contains.
    NotNextVersion(i32),
    /// No schema id or version number is left, because an import used the highest value.
    NumbersUsedUp,
    /// A record would exceed the topic's batch size limit, which the variant contains in bytes.
    TooLarge(usize),
}

/// The records that apply a change and the outcome to reply with, or the reason to reject the change.
type Decision = Result<(Vec<Record>, Changed), SchemaRefusal>;

impl Change {
    /// Validates the change and returns the records that apply it, with the outcome for the reply. An id that
    /// the registry assigns to a new schema is at least `first_id`.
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

    /// Returns the result of this change on an empty registry, or `None` if the change would write records. A
    /// change that writes nothing can complete without creating `__schemas`.
    pub fn without_effect_on_empty(&self) -> Option<Result<Changed, SchemaRefusal>> {
        match self.clone().decide(&Catalog::default(), Timestamp(0), 1) {
            Ok((records, changed)) => records.is_empty().then_some(Ok(changed)),
            Err(refusal) => Some(Err(refusal)),
        }
    }
}

impl Registration {
    /// Checks that `mode` allows a registration. `has_id` indicates whether the client specified a schema id.
    pub const fn check_mode(mode: Mode, has_id: bool) -> Result<(), SchemaRefusal> {
        match (mode, has_id) {
            (Mode::ReadOnly | Mode::ReadOnlyOverride, _) => Err(SchemaRefusal::ReadOnly),
            (Mode::ReadWrite, true) => Err(SchemaRefusal::NotImporting),
            (Mode::Import | Mode::Forward, false) => Err(SchemaRefusal::Importing),
            (Mode::ReadWrite, false) | (Mode::Import | Mode::Forward, true) => Ok(()),
        }
    }

    /// Returns the schema id and version number of a live version that already satisfies this registration, if
    /// the subject has one.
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
        // As in Confluent's registry, registering a schema again replaces its soft-deleted versions. An import
        // preserves all versions.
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
        // The next id is free, unless disk damage lost the record that advanced the counter.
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

/// Plans the soft or permanent deletion of a subject's versions, which must be sorted oldest first. Fails if a
/// remaining schema references any of them.
fn delete(catalog: &Catalog, subject: &Subject, going: &[(i32, Version)], is_permanent: bool) -> Decision {
    check_writable(catalog, subject)?;
    let numbers: Vec<i32> = going.iter().map(|(number, _)| *number).collect();
    assert!(numbers.is_sorted(), "binary search needs sorted version numbers");
    // The id of a soft-deleted version can still be used to read records, so the versions that it references
    // must also remain.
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

/// Returns the records that permanently delete versions. Deleting a subject's last version also deletes its
/// settings and mode.
fn removals(catalog: &Catalog, subject: &Subject, numbers: &[i32]) -> Vec<Record> {
    let versions = catalog.versions(subject).expect("the caller found the versions in this subject");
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
