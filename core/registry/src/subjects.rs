//! Reads and deletes the versions of one subject. Callers have already checked the client's permission on the
//! subject.

use crate::request::Which;
use crate::task::Asked;
use crate::{Code, Problem, Proposal, Response, contracts};
use highwater_core::coordinator::schemas::{Change, StoredSchema, Subject, Version};
use std::sync::Arc;

impl Asked {
    pub(crate) fn versions(&self, subject: &Subject) -> Result<Response, Problem> {
        let only_deleted = self.request.flag("deletedOnly");
        let with_deleted = only_deleted || self.request.flag("deleted");
        let is_negative = self.request.flag("deletedAsNegative");
        self.find_version(subject, Which::Latest, with_deleted)?;
        let mut versions = self.listed(subject, with_deleted || is_negative);
        versions.retain(|(_, version)| version.is_deleted || !only_deleted);
        let number = |(number, version): &(i32, Version)| {
            if is_negative && version.is_deleted { -number } else { *number }
        };
        self.request.paged(versions.iter().map(number))
    }

    pub(crate) fn version(&self, subject: &Subject, which: Which) -> Result<Response, Problem> {
        let subject = &self.in_any_context(subject);
        self.describe_version(subject, self.find_version(subject, which, self.request.flag("deleted"))?)
    }

    pub(crate) fn version_text(&self, subject: &Subject, which: Which) -> Result<Response, Problem> {
        let subject = &self.in_any_context(subject);
        let (_, version) = self.find_version(subject, which, self.request.flag("deleted"))?;
        Ok(Response::ok(self.formatted(&subject.context, self.schema_of(subject, version)?)?))
    }

    pub(crate) fn referenced_by(&self, subject: &Subject, which: Which) -> Result<Response, Problem> {
        let subject = &self.in_any_context(subject);
        let with_deleted = self.request.flag("deleted");
        let (number, _) = self.find_version(subject, which, true)?;
        let referrers = self.catalog.referrers(subject, number);
        let visible = referrers.filter(|id| {
            self.catalog
                .uses(id)
                .any(|found| (with_deleted || !found.is_deleted) && self.shows(&found.subject))
        });
        self.request.paged(visible.map(|id| id.number))
    }

    /// Responds with the latest version whose metadata contains all properties given by the `key` and `value`
    /// query parameters.
    pub(crate) fn by_metadata(&self, subject: &Subject) -> Result<Response, Problem> {
        let versions = self.listed(subject, self.request.flag("deleted"));
        if versions.is_empty() {
            return Err(Problem::subject_not_found(subject));
        }
        let wanted: Vec<_> = self.request.parameters("key").zip(self.request.parameters("value")).collect();
        for found in versions.into_iter().rev() {
            let metadata = contracts::stored(self.schema_of(subject, found.1)?.metadata.as_ref());
            if wanted.iter().all(|(key, value)| contracts::property(metadata.as_ref(), key) == Some(value)) {
                return self.describe_version(subject, found);
            }
        }
        Err(Problem::new(
            Code::SchemaNotFound,
            format!("No version of subject '{subject}' has these metadata."),
        ))
    }

    /// Proposes to delete the selected version, or the entire subject if `selector` is `None`.
    pub(crate) fn delete(&self, subject: Subject, which: Option<Which>) -> Proposal {
        let is_permanent = self.request.flag("permanent");
        Proposal::new(match which {
            None => Change::DeleteSubject { subject, is_permanent },
            Some(Which::Latest) => Change::DeleteVersion { subject, version: None, is_permanent },
            Some(Which::Number(number)) => {
                Change::DeleteVersion { subject, version: Some(number), is_permanent }
            }
        })
    }

    /// Resolves an unqualified subject name. As in Confluent's registry, if the default context has no such
    /// subject, the first other context that has one is used. The required permissions are the same in every
    /// context.
    pub(crate) fn in_any_context(&self, subject: &Subject) -> Subject {
        if !subject.is_in_default_context() {
            return subject.clone();
        }
        let mut candidates = self.contexts().map(|context| Subject { context, name: subject.name.clone() });
        candidates
            .find(|candidate| self.catalog.versions(candidate).is_some())
            .unwrap_or_else(|| subject.clone())
    }

    pub(crate) fn listed(&self, subject: &Subject, with_deleted: bool) -> Vec<(i32, Version)> {
        self.catalog.versions(subject).map(|versions| versions.list(with_deleted)).unwrap_or_default()
    }

    pub(crate) fn find_version(
        &self,
        subject: &Subject,
        which: Which,
        with_deleted: bool,
    ) -> Result<(i32, Version), Problem> {
        let latest = self.catalog.versions(subject).and_then(|versions| versions.latest(with_deleted));
        let latest = latest.ok_or_else(|| Problem::subject_not_found(subject))?;
        let Which::Number(number) = which else { return Ok(latest) };
        let version =
            self.catalog.version(subject, number).filter(|version| with_deleted || !version.is_deleted);
        Ok((number, version.ok_or_else(|| Problem::version_not_found(subject, number))?))
    }

    pub(crate) fn schema_of(
        &self,
        subject: &Subject,
        version: Version,
    ) -> Result<&Arc<StoredSchema>, Problem> {
        self.catalog.schema(&subject.id(version.id)).ok_or_else(|| Problem::lost(version.id))
    }

    pub(crate) fn describe_version(
        &self,
        subject: &Subject,
        found: (i32, Version),
    ) -> Result<Response, Problem> {
        Ok(Response::ok(self.presented(subject, found)?.value("id", found.1.id).finish()))
    }
}
