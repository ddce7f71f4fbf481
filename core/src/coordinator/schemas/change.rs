//! Changes to the schema registry: validates each requested change against the catalog and produces its
//! records.
//!
//! A long list of records is split into several batches, and a crash may preserve only the first batches. The
//! order of records therefore matters: the id counter advances before the schema is stored, a schema is stored
//! before a version uses it, and a schema is retired only after its last version is removed.

use std::sync::Arc;

use highwater_protocol::ErrorCode;

use super::catalog::{IdBinding, SchemaFingerprint};
use super::{
    Catalog, InvalidSubject, RegistrationBasis, RegistryMode, SchemaId, StoredSchema, Subject,
    SubjectSettings, SubjectVersion, records,
};
use crate::coordinator::CoordinatorRecord;
use crate::guard;
use crate::sorted::SortedSet;
use crate::time::Timestamp;

/// A change to the schema registry that a client requests.
#[derive(Clone, Debug, PartialEq)]
pub enum SchemaChange {
    /// Registers a schema as a new version of a subject. Writes nothing if a live version already has that
    /// schema, and also the id and version number that the client requests, if any.
    Register(Box<SchemaRegistration>),
    /// Deletes one version of a subject. A permanent deletion is rejected unless the version is already
    /// soft-deleted.
    DeleteVersion {
        subject: Subject,
        /// The number of the version to delete; `None` for the latest.
        version: Option<i32>,
        /// Whether to delete the version permanently instead of soft-deleting it.
        is_permanent: bool,
    },
    /// Deletes all versions of a subject. A permanent deletion is rejected unless all of them are already
    /// soft-deleted.
    DeleteSubject {
        subject: Subject,
        /// Whether to delete the subject's versions permanently instead of soft-deleting them.
        is_permanent: bool,
    },
    /// Updates some settings of a subject or context, and leaves the other settings unchanged.
    UpdateSettings {
        scope: Subject,
        update: SubjectSettings,
        /// The names of the settings to remove.
        cleared: Vec<&'static str>,
    },
    /// Removes all settings of a subject or context (first field), and of the listed subjects in that context
    /// (second field).
    DeleteSettings(Subject, Vec<Subject>),
    SetMode {
        /// The subject or context whose mode is set.
        scope: Subject,
        mode: RegistryMode,
        /// Whether to enter import mode even if the subject or context already has live versions.
        is_forced: bool,
    },
    /// Removes the mode of a subject or context (first field), and of the listed subjects in that context
    /// (second field).
    DeleteMode(Subject, Vec<Subject>),
}

/// A request to register a schema as a new version of a subject, after the broker has checked its
/// compatibility.
#[derive(Clone, Debug, PartialEq)]
pub struct SchemaRegistration {
    pub subject: Subject,
    pub schema: Arc<StoredSchema>,
    /// The schema id that the client requests during an import; `None` lets the registry choose.
    pub id: Option<i32>,
    /// The version number that the client requests, if any. Outside an import, it must be the subject's next
    /// number.
    pub version: Option<i32>,
    /// The settings, mode and earlier versions against which the broker checked the schema's compatibility,
    /// from [`Catalog::basis`]. If they have changed since, the coordinator rejects the registration as stale.
    pub basis: RegistrationBasis,
}

/// The result of a successful change to the schema registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChangeOutcome {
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
    Settings(SubjectSettings),
    /// The registry mode, such as read-only or import, that was set on the subject or context.
    Mode(RegistryMode),
    /// The settings or modes of the requested subjects or context were removed, so inherited values apply
    /// again.
    Cleared,
}

/// The reason why a change to the schema registry was rejected or could not be confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaRejection {
    /// No coordinator was available, or the coordinator failed before it could confirm its rejection of the
    /// change. Nothing was written.
    Unavailable(ErrorCode),
    /// The coordinator accepted the change but did not see it commit. The change may or may not take effect.
    Unconfirmed(ErrorCode),
    /// The registry changed after the broker checked the registration. The broker must read and check again.
    Stale,
    /// The name is not valid for a subject or context.
    InvalidSubject(InvalidSubject),
    /// The subject has no versions, or has no live version when a soft deletion of its latest version is
    /// requested.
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
    /// The subject or context is in a read-only mode, which allows no changes to versions or settings.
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
    /// The version number requested for a registration is not the subject's next number. Contains the next
    /// number.
    NotNextVersion(i32),
    /// No schema id or version number is left, because an import used the highest value.
    NumbersExhausted,
    /// A record of the change would exceed the batch size limit of `__schemas`. Contains the limit in bytes.
    TooLarge(usize),
}

/// The records that apply a change and the outcome to reply with, or the reason to reject the change.
type ChangePlan = Result<(Vec<CoordinatorRecord>, SchemaChangeOutcome), SchemaRejection>;

impl SchemaChange {
    /// Validates the change and returns the records that apply it, with the outcome for the reply. An id that
    /// the registry assigns to a new schema is at least `first_id`.
    pub(super) fn decide(self, catalog: &Catalog, now: Timestamp, first_id: i64) -> ChangePlan {
        match self {
            Self::Register(registration) => registration.decide(catalog, now, first_id),
            Self::DeleteVersion { subject, version, is_permanent } => {
                delete_version(catalog, &subject, version, is_permanent)
            }
            Self::DeleteSubject { subject, is_permanent } => delete_subject(catalog, &subject, is_permanent),
            Self::UpdateSettings { scope, update, cleared } => {
                scope.validate_scope().map_err(SchemaRejection::InvalidSubject)?;
                check_writable(catalog, &scope)?;
                let mut settings = catalog.own_settings(&scope).cloned().unwrap_or_default();
                settings.update(&update);
                for name in cleared {
                    settings.clear(name);
                }
                let remaining = (settings != SubjectSettings::default()).then_some(&settings);
                Ok((vec![records::settings(&scope, remaining)], SchemaChangeOutcome::Settings(settings)))
            }
            Self::DeleteSettings(scope, subjects) => {
                let mut records = Vec::new();
                for scope in subjects.iter().chain([&scope]) {
                    check_writable(catalog, scope)?;
                    records.extend(catalog.own_settings(scope).map(|_| records::settings(scope, None)));
                }
                Ok((records, SchemaChangeOutcome::Cleared))
            }
            Self::SetMode { scope, mode, is_forced } => {
                scope.validate_scope().map_err(SchemaRejection::InvalidSubject)?;
                let starts_import =
                    mode == RegistryMode::Import && catalog.mode(&scope) != RegistryMode::Import;
                if starts_import && !is_forced && has_live_versions(catalog, &scope) {
                    return Err(SchemaRejection::HasVersions);
                }
                Ok((vec![records::mode(&scope, Some(mode))], SchemaChangeOutcome::Mode(mode)))
            }
            Self::DeleteMode(scope, subjects) => {
                let scopes_with_mode =
                    subjects.iter().chain([&scope]).filter(|scope| catalog.own_mode(scope).is_some());
                Ok((
                    scopes_with_mode.map(|scope| records::mode(scope, None)).collect(),
                    SchemaChangeOutcome::Cleared,
                ))
            }
        }
    }

    /// Returns the result of this change on an empty registry, or `None` if the change would write records. A
    /// change that writes nothing can complete without creating `__schemas`.
    pub fn result_on_empty_registry(&self) -> Option<Result<SchemaChangeOutcome, SchemaRejection>> {
        match self.clone().decide(&Catalog::default(), Timestamp(0), 1) {
            Ok((records, outcome)) => records.is_empty().then_some(Ok(outcome)),
            Err(rejection) => Some(Err(rejection)),
        }
    }
}

impl SchemaRegistration {
    /// Checks that `mode` allows a registration. `has_id` indicates whether the client specified a schema id.
    pub const fn check_mode(mode: RegistryMode, has_id: bool) -> Result<(), SchemaRejection> {
        match (mode, has_id) {
            (RegistryMode::ReadOnly | RegistryMode::ReadOnlyOverride, _) => Err(SchemaRejection::ReadOnly),
            (RegistryMode::ReadWrite, true) => Err(SchemaRejection::NotImporting),
            (RegistryMode::Import | RegistryMode::Forward, false) => Err(SchemaRejection::Importing),
            (RegistryMode::ReadWrite, false) | (RegistryMode::Import | RegistryMode::Forward, true) => Ok(()),
        }
    }

    /// Returns the schema id and version number of a live version that already satisfies this registration, if
    /// the subject has one.
    pub fn find_existing_version(&self, catalog: &Catalog) -> Option<(i32, i32)> {
        let (number, version) = match self.version {
            Some(number) => (number, catalog.version(&self.subject, number)?),
            None => catalog.find(&self.subject, &self.schema)?,
        };
        let is_same_schema = catalog.schema(&self.subject.id(version.id)) == Some(&self.schema);
        let is_same_id = self.id.is_none_or(|id| id == version.id);
        (is_same_schema && is_same_id && !version.is_deleted).then_some((version.id, number))
    }

    fn decide(&self, catalog: &Catalog, now: Timestamp, first_id: i64) -> ChangePlan {
        let Self { subject, schema, .. } = self;
        subject.validate().map_err(SchemaRejection::InvalidSubject)?;
        if let Some((id, version)) = self.find_existing_version(catalog) {
            return Ok((Vec::new(), SchemaChangeOutcome::Registered { id, version }));
        }
        let basis = catalog.basis(subject, &schema.references);
        Self::check_mode(basis.mode, self.id.is_some())?;
        if !guard!(SchemaPlanCurrent, basis == self.basis) {
            return Err(SchemaRejection::Stale);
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
        let version = SubjectVersion { id: id.number, is_deleted: false, registered_at: now };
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
        Ok((records, SchemaChangeOutcome::Registered { id: id.number, version: number }))
    }

    fn choose_id(&self, catalog: &Catalog, first_id: i64) -> Result<i32, SchemaRejection> {
        if let Some(requested) = self.id {
            let is_same_or_unused = match catalog.binding(&self.subject.id(requested)) {
                None => true,
                Some(IdBinding::Stored(stored)) => *stored == self.schema,
                Some(IdBinding::Retired(retired)) => {
                    let legacy_fingerprint = records::fingerprint(&self.schema, &[]);
                    [fingerprint(catalog, &self.subject.context, &self.schema), legacy_fingerprint]
                        .contains(retired)
                }
            };
            if !guard!(SchemaIdMeansOne, is_same_or_unused) {
                return Err(SchemaRejection::IdTaken(requested));
            }
            return Ok(requested);
        }
        if let Some(existing_id) = catalog.ids_of(&self.subject.context, &self.schema).first() {
            return Ok(existing_id.number);
        }
        let next = i32::try_from(catalog.next_id(&self.subject.context).max(first_id))
            .map_err(|_| SchemaRejection::NumbersExhausted)?;
        // The next id is free, unless disk damage lost the record that advanced the counter.
        let is_free = |id: SchemaId| catalog.binding(&id).is_none() && catalog.uses(&id).next().is_none();
        (next..=i32::MAX)
            .find(|number| is_free(self.subject.id(*number)))
            .ok_or(SchemaRejection::NumbersExhausted)
    }

    fn choose_version(
        &self,
        catalog: &Catalog,
        basis: &RegistrationBasis,
        id: i32,
    ) -> Result<i32, SchemaRejection> {
        if let Some(requested) = self.version
            && basis.mode.is_import()
        {
            return match catalog.version(&self.subject, requested) {
                Some(existing) if existing.id != id => Err(SchemaRejection::VersionTaken(requested)),
                _ => Ok(requested),
            };
        }
        let next = basis.next_version.ok_or(SchemaRejection::NumbersExhausted)?;
        if self.version.is_some_and(|requested| requested != next) {
            return Err(SchemaRejection::NotNextVersion(next));
        }
        Ok(next)
    }
}

fn fingerprint(catalog: &Catalog, context: &str, schema: &StoredSchema) -> SchemaFingerprint {
    let referenced = schema.references.iter().filter_map(|reference| {
        catalog.version(&Subject::parse_in(context, &reference.subject), reference.version)
    });
    records::fingerprint(schema, &Vec::from_iter(referenced.map(|version| version.id)))
}

fn check_writable(catalog: &Catalog, scope: &Subject) -> Result<(), SchemaRejection> {
    if catalog.mode(scope).is_read_only() { Err(SchemaRejection::ReadOnly) } else { Ok(()) }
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

fn delete_version(
    catalog: &Catalog,
    subject: &Subject,
    number: Option<i32>,
    is_permanent: bool,
) -> ChangePlan {
    let versions = catalog.versions(subject).ok_or(SchemaRejection::SubjectNotFound)?;
    let (number, version) = match number {
        Some(number) => (number, versions.get(number).ok_or(SchemaRejection::VersionNotFound)?),
        None => versions.latest(is_permanent).ok_or(SchemaRejection::SubjectNotFound)?,
    };
    match (version.is_deleted, is_permanent) {
        (true, false) => Err(SchemaRejection::VersionDeleted(number)),
        (false, true) => Err(SchemaRejection::VersionNotDeleted(number)),
        _ => delete(catalog, subject, &[(number, version)], is_permanent),
    }
}

fn delete_subject(catalog: &Catalog, subject: &Subject, is_permanent: bool) -> ChangePlan {
    let versions = catalog.versions(subject).ok_or(SchemaRejection::SubjectNotFound)?;
    match (versions.has_live(), is_permanent) {
        (false, false) => Err(SchemaRejection::SubjectDeleted),
        (true, true) => Err(SchemaRejection::SubjectNotDeleted),
        _ => delete(catalog, subject, &versions.list(is_permanent), is_permanent),
    }
}

/// Plans the soft or permanent deletion of `targets`, which are versions of `subject`. Fails if the subject is
/// read-only, or if a remaining schema references one of the targets.
///
/// # Panics
/// Panics if `targets` is not sorted by version number.
fn delete(
    catalog: &Catalog,
    subject: &Subject,
    targets: &[(i32, SubjectVersion)],
    is_permanent: bool,
) -> ChangePlan {
    check_writable(catalog, subject)?;
    let numbers: Vec<i32> = targets.iter().map(|(number, _)| *number).collect();
    assert!(numbers.is_sorted(), "binary search needs sorted version numbers");
    // The id of a soft-deleted version can still be used to read records, so the versions that it references
    // must also remain.
    let has_remaining_use = |id: &SchemaId| {
        catalog.uses(id).any(|schema_use| {
            let is_target =
                schema_use.subject == *subject && numbers.binary_search(&schema_use.version).is_ok();
            !is_target && (is_permanent || !schema_use.is_deleted)
        })
    };
    if let Some(number) =
        numbers.iter().find(|number| catalog.referrers(subject, **number).any(has_remaining_use))
    {
        return Err(SchemaRejection::Referenced(*number));
    }
    let records = if is_permanent {
        let ids: SortedSet<SchemaId> = targets.iter().map(|(_, version)| subject.id(version.id)).collect();
        let unused = SortedSet::from_iter(ids.into_iter().filter(|id| !has_remaining_use(id)));
        let shared = targets.iter().filter(|(_, version)| !unused.contains(&subject.id(version.id)));
        let shared = Vec::from_iter(shared.map(|(number, version)| (*number, version.id)));
        let retired = unused.iter().filter_map(|id| {
            Some(records::retired(id, fingerprint(catalog, &id.context, catalog.schema(id)?)))
        });
        removal_records(catalog, subject, &numbers, &shared).into_iter().chain(retired).collect()
    } else {
        let soft_delete = |(number, version): &(i32, SubjectVersion)| {
            records::version(subject, *number, Some(SubjectVersion { is_deleted: true, ..*version }))
        };
        targets.iter().map(soft_delete).collect()
    };
    Ok((records, SchemaChangeOutcome::Deleted(numbers)))
}

/// Returns the records that permanently delete the versions `numbers` of `subject`. If no version remains, they
/// also delete the subject's settings and mode. Otherwise they record a deleted highest version number, so that
/// it is not reused. `shared` has the number and id of each deleted version whose id remains in use.
fn removal_records(
    catalog: &Catalog,
    subject: &Subject,
    numbers: &[i32],
    shared: &[(i32, i32)],
) -> Vec<CoordinatorRecord> {
    let versions = catalog.versions(subject).expect("the caller found the versions in this subject");
    let removes_subject = numbers.len() == versions.count();
    let highest = versions.latest(true).map(|(number, _)| number);
    let mut records = Vec::new();
    let mut purged = [versions.purged.as_slice(), shared].concat();
    purged.sort_unstable();
    purged.dedup();
    if !removes_subject && numbers.last().copied() == highest && highest > versions.highest_removed {
        records.push(records::removals(subject, highest, &purged));
    } else if purged != versions.purged {
        records.push(records::removals(subject, versions.highest_removed, &purged));
    }
    records.extend(numbers.iter().map(|number| records::version(subject, *number, None)));
    if removes_subject {
        records.extend(versions.highest_removed.map(|_| records::removals(subject, None, &purged)));
        records.extend(catalog.own_settings(subject).map(|_| records::settings(subject, None)));
        records.extend(catalog.own_mode(subject).map(|_| records::mode(subject, None)));
    }
    records
}
