//! Evaluates one request against one snapshot of the registry. A [`RegistryTask`] runs in steps, so that the
//! caller can schedule other work between them.
//!
//! A task starts in `TaskStage::NotStarted`, and its first step authorizes and dispatches the request. Most
//! requests then reach `Done` directly. A listing stays in `Listing` until its scan is complete, and a
//! registration or compatibility check stays in `Comparing` for one step per earlier version. An error in any
//! stage leads to `Done` with an error response.

use crate::body::SubmittedSchema;
use crate::compatibility::CompatibilityCheck;
use crate::listing::CatalogListing;
use crate::request::{RegistryRoute, VersionSelector};
use crate::{
    ChangeProposal, RESPONSE_BYTES_MAX, RegistryApiError, RegistryErrorCode, RegistryRequest,
    RegistryResponse, contracts,
};
use highwater_core::coordinator::schemas::{Catalog, SchemaId, Subject};
use highwater_core::security::{Operation, Resource};
use std::fmt;
use std::sync::Arc;

/// The maximum number of contexts, schema ids or versions that a task may have to examine and still count as
/// quick (see `RegistryTask::is_quick`).
const QUICK_LOOKUPS_MAX: usize = 32;

/// The permissions of the client that sent a registry request. The broker implements this trait to authorize
/// access to subjects.
pub trait SubjectPermissions: Send + Sync {
    /// Whether the client may perform `operation` on `resource`. Listings use this to filter their results.
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool;

    /// Reports to the broker that a registry request was rejected because the client may not perform
    /// `operation` on `resource`, so that the broker can log the denial.
    fn report_denial(&self, operation: Operation, resource: Resource<'_>);
}

/// The result of a finished [`RegistryTask`].
#[derive(Debug)]
pub enum RegistryTaskOutcome {
    /// The final HTTP response to send to the client.
    Response(RegistryResponse),
    /// A change to the registry. The caller must submit it to the `SchemaCoordinator`, which stores the
    /// registry's state, and build the HTTP response from the reply.
    Proposal(ChangeProposal),
}

/// A registry request, together with the client's permissions and the `Catalog` (a snapshot of all schemas,
/// subjects and settings) against which it is evaluated. The route handlers are methods of this type.
pub(crate) struct RequestContext {
    pub(crate) request: Arc<RegistryRequest>,
    pub(crate) catalog: Catalog,
    permissions: Arc<dyn SubjectPermissions>,
}

/// The progress of one registry request in a [`RegistryTask`]. The first step leads from `NotStarted` to any
/// other stage. `Listing` and `Comparing` repeat until their scan or compatibility check ends in `Done`.
pub(crate) enum TaskStage {
    NotStarted,
    Listing(CatalogListing),
    Comparing(Box<CompatibilityCheck>),
    Done(RegistryTaskOutcome),
}

impl From<RegistryResponse> for TaskStage {
    fn from(response: RegistryResponse) -> Self {
        if response.body.len() > RESPONSE_BYTES_MAX {
            return CatalogListing::too_large_error().into();
        }
        Self::Done(RegistryTaskOutcome::Response(response))
    }
}

impl From<RegistryApiError> for TaskStage {
    fn from(error: RegistryApiError) -> Self {
        RegistryResponse::from(error).into()
    }
}

impl From<ChangeProposal> for TaskStage {
    fn from(proposal: ChangeProposal) -> Self {
        Self::Done(RegistryTaskOutcome::Proposal(proposal))
    }
}

/// The evaluation of one registry request against one snapshot of the registry's state. Call `step` until it
/// returns an outcome, or call `run`.
pub struct RegistryTask {
    request_context: RequestContext,
    stage: TaskStage,
}

impl fmt::Debug for RegistryTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegistryTask({:?})", self.request_context.request.route)
    }
}

impl RegistryTask {
    /// Creates a task that evaluates a registry request against a snapshot of the registry's state, with the
    /// client's permissions. Nothing runs until `step` or `run` is called.
    pub fn new(
        request: Arc<RegistryRequest>,
        catalog: Catalog,
        permissions: Arc<dyn SubjectPermissions>,
    ) -> Self {
        Self {
            request_context: RequestContext { request, catalog, permissions },
            stage: TaskStage::NotStarted,
        }
    }

    /// Runs one step of the request. The first step authorizes and dispatches the request; each later step
    /// compares the new schema with one earlier version, or lists one batch of subjects. Returns the outcome
    /// after the last step, and `None` while more steps remain.
    pub fn step(&mut self) -> Option<RegistryTaskOutcome> {
        let next = match std::mem::replace(&mut self.stage, TaskStage::NotStarted) {
            TaskStage::NotStarted => self.request_context.dispatch(),
            TaskStage::Listing(listing) => listing.step(&self.request_context),
            TaskStage::Comparing(check) => check.step(&self.request_context),
            TaskStage::Done(_) => unreachable!("an outcome is returned, never stored"),
        };
        match next.unwrap_or_else(TaskStage::from) {
            TaskStage::Done(outcome) => Some(outcome),
            stage => {
                self.stage = stage;
                None
            }
        }
    }

    /// Whether the entire task needs only a few lookups in the registry's state, so that the caller can run it
    /// inline. Any other task must run on a worker pool.
    ///
    /// A lookup may have to examine every context, and every subject that uses a schema id. Clients control how
    /// many of those exist, so this method counts them.
    pub fn is_quick(&self) -> bool {
        let RequestContext { request, catalog, .. } = &self.request_context;
        let contexts = Vec::from_iter(self.request_context.contexts().take(QUICK_LOOKUPS_MAX + 1));
        if request.is_costly() || contexts.len() > QUICK_LOOKUPS_MAX {
            return false;
        }
        let ids = match request.route {
            RegistryRoute::Schema(number) | RegistryRoute::SchemaText(number) => {
                Vec::from_iter(contexts.into_iter().map(|context| SchemaId { context, number }))
            }
            RegistryRoute::Guid(guid) => {
                Vec::from_iter(catalog.ids_of_guid(guid).take(QUICK_LOOKUPS_MAX + 1).cloned())
            }
            // If the client lacks permission on the subject, the task searches all schemas that reference the
            // version.
            RegistryRoute::Version(ref subject, _) | RegistryRoute::VersionText(ref subject, _)
                if !self.request_context.can_read(subject) =>
            {
                return false;
            }
            _ => Vec::new(),
        };
        ids.len() <= QUICK_LOOKUPS_MAX
            && ids.iter().flat_map(|id| catalog.uses(id)).nth(QUICK_LOOKUPS_MAX).is_none()
    }

    /// Runs the task to completion and returns its outcome.
    pub fn run(mut self) -> RegistryTaskOutcome {
        loop {
            if let Some(outcome) = self.step() {
                return outcome;
            }
        }
    }
}

impl RequestContext {
    fn dispatch(&self) -> Result<TaskStage, RegistryApiError> {
        use Operation::{Delete, Describe, Write};
        let readable = |subject| self.authorize_and_resolve(Describe, subject);
        Ok(match &self.request.route {
            RegistryRoute::StaticResponse(body) => RegistryResponse::ok(body).into(),
            RegistryRoute::ClusterId => RegistryRequest::cluster_id_response(None).into(),
            RegistryRoute::MaxIds => self.max_ids()?.into(),
            RegistryRoute::Usage(subject, id) => self.usage(subject, *id)?.into(),
            RegistryRoute::HasHiddenSubjects => TaskStage::Listing(CatalogListing::for_hidden(self)?),
            RegistryRoute::Schema(id) => self.schema_by_id(*id)?.into(),
            RegistryRoute::SchemaText(id) => self.text_by_id(*id)?.into(),
            RegistryRoute::SubjectsOfId(id) => self.subjects_of_id(*id)?.into(),
            RegistryRoute::VersionsOfId(id) => self.versions_of_id(*id)?.into(),
            RegistryRoute::Guid(guid) => self.schema_by_guid(*guid)?.into(),
            RegistryRoute::IdsOfGuid(guid) => self.ids_of_guid(*guid)?.into(),
            RegistryRoute::Schemas => TaskStage::Listing(CatalogListing::for_schemas(self)?),
            RegistryRoute::Subjects => TaskStage::Listing(CatalogListing::for_subjects(&self.request)?),
            RegistryRoute::Contexts => TaskStage::Listing(CatalogListing::for_contexts(&self.request)?),
            RegistryRoute::DeleteContext(context) => self.delete_context(context)?.into(),
            RegistryRoute::Versions(subject) => self.versions(&readable(subject)?)?.into(),
            RegistryRoute::Version(subject, selector) => {
                self.version(&self.authorize_version_read(subject, *selector)?, *selector)?.into()
            }
            RegistryRoute::VersionText(subject, selector) => {
                self.version_text(&self.authorize_version_read(subject, *selector)?, *selector)?.into()
            }
            RegistryRoute::ReferencedBy(subject, selector) => {
                self.referenced_by(&readable(subject)?, *selector)?.into()
            }
            RegistryRoute::ByMetadata(subject) => self.version_by_metadata(&readable(subject)?)?.into(),
            RegistryRoute::Lookup(subject) => self.lookup(&readable(subject)?)?.into(),
            RegistryRoute::CheckCompatibility(subject, selector) => {
                self.check_compatibility(readable(subject)?, *selector)?
            }
            RegistryRoute::Register(subject) => self.register(
                self.authorize_and_resolve(Write, subject)?,
                SubmittedSchema::parse(&self.request.body)?,
            )?,
            RegistryRoute::EditTags(subject, selector) => {
                self.edit_tags(self.authorize_and_resolve(Write, subject)?, *selector)?
            }
            RegistryRoute::DeleteSubject(subject) => {
                self.delete(self.authorize_and_resolve(Delete, subject)?, None).into()
            }
            RegistryRoute::DeleteVersion(subject, selector) => {
                self.delete(self.authorize_and_resolve(Delete, subject)?, Some(*selector)).into()
            }
            RegistryRoute::Settings(scope) => self.settings(scope)?.into(),
            RegistryRoute::UpdateSettings(scope) => self.update_settings(scope)?.into(),
            RegistryRoute::DeleteSettings(scope) => self.delete_settings(scope)?.into(),
            RegistryRoute::Mode(scope) => self.mode(scope)?.into(),
            RegistryRoute::SetMode(scope) => self.set_mode(scope)?.into(),
            RegistryRoute::DeleteMode(scope) => self.delete_mode(scope)?.into(),
        })
    }

    /// Returns the default context, followed by every other context that contains a subject.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = Arc<str>> {
        let default: Arc<str> = Subject::DEFAULT_CONTEXT.into();
        std::iter::successors(Some(default), |last| self.catalog.context_after(last))
    }

    /// Resolves `subject` if it is an alias, and returns the target. Fails unless the client may perform
    /// `operation` on both the alias and the target.
    fn authorize_and_resolve(
        &self,
        operation: Operation,
        subject: &Subject,
    ) -> Result<Subject, RegistryApiError> {
        self.authorize_subject(operation, subject)?;
        let target = self.resolve_alias(subject);
        if target != *subject {
            self.authorize_subject(operation, &target)?;
        }
        Ok(target)
    }

    /// Authorizes reading one version of `subject`, and returns the resolved subject. A client without
    /// permission on the subject may still read a version that a readable schema references, because it needs
    /// that version to decode records. This exception applies only to a version selected by number, not to
    /// `latest`.
    fn authorize_version_read(
        &self,
        subject: &Subject,
        selector: VersionSelector,
    ) -> Result<Subject, RegistryApiError> {
        if let VersionSelector::Number(number) = selector
            && !self.can_read(subject)
        {
            let subject = self.resolve_in_any_context(subject);
            if self.is_referenced_by_readable_schema(&subject, number) {
                return Ok(subject);
            }
        }
        self.authorize_and_resolve(Operation::Describe, subject)
    }

    /// Returns the subject named by the `alias` setting of `subject`, or `subject` itself if it has no alias.
    /// Follows only one level of aliases.
    pub(crate) fn resolve_alias(&self, subject: &Subject) -> Subject {
        let alias =
            self.catalog.own_settings(subject).and_then(|settings| contracts::setting(settings, "alias"));
        match alias.as_ref().and_then(|alias| alias.as_str()) {
            Some(alias) if !alias.is_empty() && !subject.is_context() => {
                Subject::parse_in(&subject.context, alias)
            }
            _ => subject.clone(),
        }
    }

    /// Whether the client may read the schemas of `subject`. That requires `Describe` permission on topic `T`
    /// for the subjects `T-key` and `T-value`, and otherwise on the topic with the subject's name. Permission
    /// to read or write a topic implies `Describe`.
    pub(crate) fn can_read(&self, subject: &Subject) -> bool {
        self.permissions.allows(Operation::Describe, Resource::topic(subject.topic()))
    }

    /// Fails with `Forbidden` unless the client may perform `operation` on the topic whose ACLs govern
    /// `subject`: `T` for `T-key` and `T-value`, and otherwise the topic with the subject's name.
    pub(crate) fn authorize_subject(
        &self,
        operation: Operation,
        subject: &Subject,
    ) -> Result<(), RegistryApiError> {
        let topic = subject.topic();
        self.authorize(operation, Resource::topic(topic), &|| {
            format!(
                "The user lacks the {} permission on topic '{topic}', which subject '{subject}' needs.",
                operation.name()
            )
        })
    }

    /// Fails with `Forbidden` unless the client may perform `operation` on the cluster.
    pub(crate) fn authorize_cluster(&self, operation: Operation) -> Result<(), RegistryApiError> {
        self.authorize(operation, Resource::CLUSTER, &|| {
            format!("The user lacks the {} permission on the cluster.", operation.name())
        })
    }

    /// Checks that the client may perform `operation` on `resource`. Otherwise reports the denial and fails
    /// with `Forbidden`, using `message` to build the error text.
    pub(crate) fn authorize(
        &self,
        operation: Operation,
        resource: Resource<'_>,
        message: &dyn Fn() -> String,
    ) -> Result<(), RegistryApiError> {
        if self.permissions.allows(operation, resource) {
            return Ok(());
        }
        self.permissions.report_denial(operation, resource);
        Err(RegistryApiError::new(RegistryErrorCode::Forbidden, message()))
    }
}
