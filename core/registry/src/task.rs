//! Evaluates one request against one snapshot of the registry. A [`RegistryTask`] runs in steps, so that the
//! caller can schedule other work between them.
//!
//! A task starts in `TaskStage::NotStarted`, and its first step authorizes and dispatches the request. Most
//! requests then reach `Done` directly. A listing stays in `Listing` until its scan is complete, and a
//! registration or compatibility check stays in `Comparing` for one step per earlier version. An error in any
//! stage leads to `Done` with an error response.

use crate::body::Submitted;
use crate::comparison::Comparison;
use crate::listing::Listing;
use crate::request::{Route, Which};
use crate::{Code, Problem, Proposal, RESPONSE_BYTES_MAX, Request, Response, contracts};
use highwater_core::coordinator::schemas::{Catalog, SchemaId, Subject};
use highwater_core::security::{Operation, Resource};
use std::fmt;
use std::sync::Arc;

/// The maximum number of contexts, schema ids or versions that a task may have to examine and still count as
/// quick (see `RegistryTask::is_quick`).
const QUICK_TRIES_MAX: usize = 32;

/// The permissions of the client that sent a registry request. The broker implements this trait to authorize
/// access to subjects.
pub trait Rights: Send + Sync {
    /// Whether the client may perform `operation` on `resource`. Listings use this to filter their results.
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool;

    /// Notifies the implementation that a request was rejected because the client may not perform `operation`
    /// on `resource`.
    fn denied(&self, operation: Operation, resource: Resource<'_>);
}

/// The result of a finished [`RegistryTask`].
#[derive(Debug)]
pub enum Outcome {
    /// The final HTTP response to send to the client.
    Response(Response),
    /// A change that the caller must submit to the coordinator before it can respond.
    Proposal(Proposal),
}

/// A request, together with the catalog snapshot that it is evaluated against and the client's permissions. The
/// route handlers are methods of this type.
pub(crate) struct Asked {
    pub(crate) request: Arc<Request>,
    pub(crate) catalog: Catalog,
    rights: Arc<dyn Rights>,
}

/// The progress of a [`RegistryTask`]. The module documentation describes the transitions.
pub(crate) enum Stage {
    Beginning,
    Listing(Listing),
    Comparing(Box<Comparison>),
    Done(Outcome),
}

impl From<Response> for Stage {
    fn from(response: Response) -> Self {
        if response.body.len() > RESPONSE_BYTES_MAX {
            return Listing::too_long().into();
        }
        Self::Done(Outcome::Response(response))
    }
}

impl From<Problem> for Stage {
    fn from(problem: Problem) -> Self {
        Response::from(problem).into()
    }
}

impl From<Proposal> for Stage {
    fn from(proposal: Proposal) -> Self {
        Self::Done(Outcome::Proposal(proposal))
    }
}

/// The evaluation of one registry request against one catalog snapshot. Call `step` until it returns an
/// outcome, or call `run`.
pub struct Task {
    asked: Asked,
    stage: Stage,
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Task({:?})", self.asked.request.route)
    }
}

impl Task {
    /// Creates a task that has not started yet.
    pub fn new(request: Arc<Request>, catalog: Catalog, rights: Arc<dyn Rights>) -> Self {
        Self { asked: Asked { request, catalog, rights }, stage: Stage::Beginning }
    }

    /// Runs one step, which parses and compares one schema or lists one batch of subjects. Returns the outcome
    /// after the last step, and `None` while more steps remain.
    pub fn step(&mut self) -> Option<Outcome> {
        let next = match std::mem::replace(&mut self.stage, Stage::Beginning) {
            Stage::Beginning => self.asked.begin(),
            Stage::Listing(listing) => listing.step(&self.asked),
            Stage::Comparing(comparison) => comparison.step(&self.asked),
            Stage::Done(_) => unreachable!("an outcome is returned, never stored"),
        };
        match next.unwrap_or_else(Stage::from) {
            Stage::Done(outcome) => Some(outcome),
            stage => {
                self.stage = stage;
                None
            }
        }
    }

    /// Whether the entire task needs only a few catalog lookups, so that it can run inline. Any other task must
    /// run on a worker.
    ///
    /// A lookup may have to examine every context, and every subject that uses a schema id. Clients control how
    /// many of those exist, so this method counts them.
    pub fn is_quick(&self) -> bool {
        let Asked { request, catalog, .. } = &self.asked;
        let contexts = Vec::from_iter(self.asked.contexts().take(QUICK_TRIES_MAX + 1));
        if request.is_costly() || contexts.len() > QUICK_TRIES_MAX {
            return false;
        }
        let ids = match request.route {
            Route::Schema(number) | Route::SchemaText(number) => {
                Vec::from_iter(contexts.into_iter().map(|context| SchemaId { context, number }))
            }
            Route::Guid(guid) => Vec::from_iter(catalog.ids_of_guid(guid).take(QUICK_TRIES_MAX + 1).cloned()),
            // If the client lacks permission on the subject, the task searches all schemas that reference the
            // version.
            Route::Version(ref subject, _) | Route::VersionText(ref subject, _)
                if !self.asked.shows(subject) =>
            {
                return false;
            }
            _ => Vec::new(),
        };
        ids.len() <= QUICK_TRIES_MAX
            && ids.iter().flat_map(|id| catalog.uses(id)).nth(QUICK_TRIES_MAX).is_none()
    }

    /// Runs the task to completion and returns its outcome.
    pub fn run(mut self) -> Outcome {
        loop {
            if let Some(outcome) = self.step() {
                return outcome;
            }
        }
    }
}

impl Asked {
    fn begin(&self) -> Result<Stage, Problem> {
        use Operation::{Delete, Describe, Write};
        let readable = |subject| self.open(Describe, subject);
        Ok(match &self.request.route {
            Route::Fixed(body) => Response::ok(body).into(),
            Route::ClusterId => Request::cluster_response(None).into(),
            Route::MaxIds => self.max_ids()?.into(),
            Route::Schema(id) => self.schema_by_id(*id)?.into(),
            Route::SchemaText(id) => self.text_by_id(*id)?.into(),
            Route::SubjectsOfId(id) => self.subjects_of_id(*id)?.into(),
            Route::VersionsOfId(id) => self.versions_of_id(*id)?.into(),
            Route::Guid(guid) => self.schema_by_guid(*guid)?.into(),
            Route::IdsOfGuid(guid) => self.ids_of_guid(*guid)?.into(),
            Route::Schemas => Stage::Listing(Listing::of_schemas(self)?),
            Route::Subjects => Stage::Listing(Listing::of_subjects(&self.request)?),
            Route::Contexts => Stage::Listing(Listing::of_contexts(&self.request)?),
            Route::DeleteContext(context) => self.delete_context(context)?.into(),
            Route::Versions(subject) => self.versions(&readable(subject)?)?.into(),
            Route::Version(subject, which) => {
                self.version(&self.open_version(subject, *which)?, *which)?.into()
            }
            Route::VersionText(subject, which) => {
                self.version_text(&self.open_version(subject, *which)?, *which)?.into()
            }
            Route::ReferencedBy(subject, which) => self.referenced_by(&readable(subject)?, *which)?.into(),
            Route::ByMetadata(subject) => self.by_metadata(&readable(subject)?)?.into(),
            Route::LookUp(subject) => self.look_up(&readable(subject)?)?.into(),
            Route::Check(subject, which) => self.check(readable(subject)?, *which)?,
            Route::Register(subject) => {
                self.register(self.open(Write, subject)?, Submitted::parse(&self.request.body)?)?
            }
            Route::Retag(subject, which) => self.retag(self.open(Write, subject)?, *which)?,
            Route::DeleteSubject(subject) => self.delete(self.open(Delete, subject)?, None).into(),
            Route::DeleteVersion(subject, which) => {
                self.delete(self.open(Delete, subject)?, Some(*which)).into()
            }
            Route::Settings(scope) => self.settings(scope)?.into(),
            Route::UpdateSettings(scope) => self.update_settings(scope)?.into(),
            Route::DeleteSettings(scope) => self.delete_settings(scope)?.into(),
            Route::Mode(scope) => self.mode(scope)?.into(),
            Route::SetMode(scope) => self.set_mode(scope)?.into(),
            Route::DeleteMode(scope) => self.delete_mode(scope)?.into(),
        })
    }

    /// Returns the default context, followed by every other context that contains a subject.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = Arc<str>> {
        let default: Arc<str> = Subject::DEFAULT_CONTEXT.into();
        std::iter::successors(Some(default), |last| self.catalog.context_after(last))
    }

    /// Resolves `subject` if it is an alias, and returns the target. Fails unless the client may perform
    /// `operation` on both the alias and the target.
    fn open(&self, operation: Operation, subject: &Subject) -> Result<Subject, Problem> {
        self.demand(operation, subject)?;
        let target = self.without_alias(subject);
        if target != *subject {
            self.demand(operation, &target)?;
        }
        Ok(target)
    }

    /// Authorizes reading one version of `subject`, and returns the resolved subject. A client without
    /// permission on the subject may still read a version that a readable schema references, because it needs
    /// that version to decode records.
    fn open_version(&self, subject: &Subject, which: Which) -> Result<Subject, Problem> {
        if let Which::Number(number) = which
            && !self.shows(subject)
        {
            let subject = self.in_any_context(subject);
            if self.is_imported_by_readable(&subject, number) {
                return Ok(subject);
            }
        }
        self.open(Operation::Describe, subject)
    }

    /// Returns the subject named by the `alias` setting of `subject`, or `subject` itself if it has no alias.
    /// Follows only one level of aliases.
    pub(crate) fn without_alias(&self, subject: &Subject) -> Subject {
        let alias =
            self.catalog.own_settings(subject).and_then(|settings| contracts::setting(settings, "alias"));
        match alias.as_ref().and_then(|alias| alias.as_str()) {
            Some(alias) if !alias.is_empty() && !subject.is_context() => {
                Subject::parse_in(&subject.context, alias)
            }
            _ => subject.clone(),
        }
    }

    /// Whether the client may read the schemas of `subject`, which requires `Describe` permission on the
    /// subject's topic. Permission to read or write a topic implies `Describe`.
    pub(crate) fn shows(&self, subject: &Subject) -> bool {
        self.rights.allows(Operation::Describe, Resource::topic(subject.topic()))
    }

    /// Fails with `Forbidden` unless the client may perform `operation` on the topic of `subject`.
    pub(crate) fn demand(&self, operation: Operation, subject: &Subject) -> Result<(), Problem> {
        let topic = subject.topic();
        self.demand_on(operation, Resource::topic(topic), &|| {
            format!(
                "The user lacks the {} permission on topic '{topic}', which subject '{subject}' needs.",
                operation.word()
            )
        })
    }

    /// Fails with `Forbidden` unless the client may perform `operation` on the cluster.
    pub(crate) fn demand_on_cluster(&self, operation: Operation) -> Result<(), Problem> {
        self.demand_on(operation, Resource::CLUSTER, &|| {
            format!("The user lacks the {} permission on the cluster.", operation.word())
        })
    }

    /// Checks that the client may perform `operation` on `resource`. Otherwise reports the denial and fails
    /// with `Forbidden`, using `message` to build the error text.
    pub(crate) fn demand_on(
        &self,
        operation: Operation,
        resource: Resource<'_>,
        message: &dyn Fn() -> String,
    ) -> Result<(), Problem> {
        if self.rights.allows(operation, resource) {
            return Ok(());
        }
        self.rights.denied(operation, resource);
        Err(Problem::new(Code::Forbidden, message()))
    }
}
