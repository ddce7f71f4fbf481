//! Reads and deletes the versions of one subject. Callers have already checked the client's permission on the
//! subject.

use crate::request::VersionSelector;
use crate::task::RequestContext;
use crate::{ChangeProposal, RegistryApiError, RegistryErrorCode, RegistryResponse, contracts};
use highwater_core::coordinator::schemas::{SchemaChange, StoredSchema, Subject, SubjectVersion};
use std::sync::Arc;

impl RequestContext {
    pub(crate) fn versions(&self, subject: &Subject) -> Result<RegistryResponse, RegistryApiError> {
        let only_deleted = self.request.flag("deletedOnly");
        let with_deleted = only_deleted || self.request.flag("deleted");
        let deleted_as_negative = self.request.flag("deletedAsNegative");
        self.find_version(subject, VersionSelector::Latest, with_deleted)?;
        let mut versions = self.list_versions(subject, with_deleted || deleted_as_negative);
        versions.retain(|(_, version)| version.is_deleted || !only_deleted);
        let number = |(number, version): &(i32, SubjectVersion)| {
            if deleted_as_negative && version.is_deleted { -number } else { *number }
        };
        self.request.paginated_response(versions.iter().map(number))
    }

    pub(crate) fn version(
        &self,
        subject: &Subject,
        selector: VersionSelector,
    ) -> Result<RegistryResponse, RegistryApiError> {
        let subject = &self.resolve_in_any_context(subject);
        self.describe_version(subject, self.find_version(subject, selector, self.request.flag("deleted"))?)
    }

    pub(crate) fn version_text(
        &self,
        subject: &Subject,
        selector: VersionSelector,
    ) -> Result<RegistryResponse, RegistryApiError> {
        let subject = &self.resolve_in_any_context(subject);
        let (_, version) = self.find_version(subject, selector, self.request.flag("deleted"))?;
        Ok(RegistryResponse::ok(self.format_schema(&subject.context, self.schema_of(subject, version)?)?))
    }

    pub(crate) fn referenced_by(
        &self,
        subject: &Subject,
        selector: VersionSelector,
    ) -> Result<RegistryResponse, RegistryApiError> {
        let subject = &self.resolve_in_any_context(subject);
        let with_deleted = self.request.flag("deleted");
        let (number, _) = self.find_version(subject, selector, true)?;
        let referrers = self.catalog.referrers(subject, number);
        let visible = referrers.filter(|id| {
            self.catalog.uses(id).any(|schema_use| {
                (with_deleted || !schema_use.is_deleted) && self.can_read(&schema_use.subject)
            })
        });
        self.request.paginated_response(visible.map(|id| id.number))
    }

    /// Responds with the latest version whose metadata contains all properties given by the `key` and `value`
    /// query parameters.
    pub(crate) fn version_by_metadata(
        &self,
        subject: &Subject,
    ) -> Result<RegistryResponse, RegistryApiError> {
        let versions = self.list_versions(subject, self.request.flag("deleted"));
        if versions.is_empty() {
            return Err(RegistryApiError::subject_not_found(subject));
        }
        let required_properties: Vec<_> =
            self.request.parameters("key").zip(self.request.parameters("value")).collect();
        for found in versions.into_iter().rev() {
            let metadata = contracts::parse_stored_json(self.schema_of(subject, found.1)?.metadata.as_ref());
            if required_properties
                .iter()
                .all(|(key, value)| contracts::property(metadata.as_ref(), key) == Some(value))
            {
                return self.describe_version(subject, found);
            }
        }
        Err(RegistryApiError::new(
            RegistryErrorCode::SchemaNotFound,
            format!("No version of subject '{subject}' has these metadata."),
        ))
    }

    /// Proposes to delete the selected version, or the entire subject if `selector` is `None`.
    pub(crate) fn delete(&self, subject: Subject, selector: Option<VersionSelector>) -> ChangeProposal {
        let is_permanent = self.request.flag("permanent");
        ChangeProposal::new(match selector {
            None => SchemaChange::DeleteSubject { subject, is_permanent },
            Some(VersionSelector::Latest) => {
                SchemaChange::DeleteVersion { subject, version: None, is_permanent }
            }
            Some(VersionSelector::Number(number)) => {
                SchemaChange::DeleteVersion { subject, version: Some(number), is_permanent }
            }
        })
    }

    /// Resolves an unqualified subject name. As in Confluent's registry, if the default context has no such
    /// subject, the first other context that has one is used. Returns `subject` unchanged if it names another
    /// context, or if no context has the subject. The required permissions are the same in every context.
    pub(crate) fn resolve_in_any_context(&self, subject: &Subject) -> Subject {
        if !subject.is_in_default_context() {
            return subject.clone();
        }
        let mut candidates = self.contexts().map(|context| Subject { context, name: subject.name.clone() });
        candidates
            .find(|candidate| self.catalog.versions(candidate).is_some())
            .unwrap_or_else(|| subject.clone())
    }

    pub(crate) fn list_versions(&self, subject: &Subject, with_deleted: bool) -> Vec<(i32, SubjectVersion)> {
        self.catalog.versions(subject).map(|versions| versions.list(with_deleted)).unwrap_or_default()
    }

    pub(crate) fn find_version(
        &self,
        subject: &Subject,
        selector: VersionSelector,
        with_deleted: bool,
    ) -> Result<(i32, SubjectVersion), RegistryApiError> {
        let latest = self.catalog.versions(subject).and_then(|versions| versions.latest(with_deleted));
        let latest = latest.ok_or_else(|| RegistryApiError::subject_not_found(subject))?;
        let VersionSelector::Number(number) = selector else { return Ok(latest) };
        let version =
            self.catalog.version(subject, number).filter(|version| with_deleted || !version.is_deleted);
        Ok((number, version.ok_or_else(|| RegistryApiError::version_not_found(subject, number))?))
    }

    pub(crate) fn schema_of(
        &self,
        subject: &Subject,
        version: SubjectVersion,
    ) -> Result<&Arc<StoredSchema>, RegistryApiError> {
        self.catalog.schema(&subject.id(version.id)).ok_or_else(|| RegistryApiError::schema_lost(version.id))
    }

    pub(crate) fn describe_version(
        &self,
        subject: &Subject,
        found: (i32, SubjectVersion),
    ) -> Result<RegistryResponse, RegistryApiError> {
        Ok(RegistryResponse::ok(self.render_version(subject, found)?.value("id", found.1.id).finish()))
    }
}
