//! Handles the routes under `/schemas/ids` and `/schemas/guids`.
//!
//! Schema ids are easy to guess, so a client may see a schema only if it may read at least one subject that
//! uses the schema.

use crate::output::{Object, string};
use crate::request::Which;
use crate::task::Asked;
use crate::{Code, Problem, Response};
use highwater_core::coordinator::schemas::{SchemaId, StoredSchema, Subject, Use};
use highwater_core::security::{Operation, Resource};
use highwater_schema::format_guid;

/// A schema that the client may read, together with the subject version that grants the access.
struct Found<'a> {
    id: SchemaId,
    schema: &'a StoredSchema,
    through: Use,
}

impl Asked {
    pub(crate) fn schema_by_id(&self, number: i32) -> Result<Response, Problem> {
        self.describe(&self.find_id(number)?)
    }

    pub(crate) fn text_by_id(&self, number: i32) -> Result<Response, Problem> {
        let found = self.find_id(number)?;
        Ok(found.lasting(self.formatted(&found.id.context, found.schema)?.into_owned()))
    }

    pub(crate) fn subjects_of_id(&self, number: i32) -> Result<Response, Problem> {
        let mut subjects: Vec<Subject> =
            self.visible_uses(number)?.into_iter().map(|found| found.subject).collect();
        subjects.dedup();
        self.request.paged(subjects.iter().map(|subject| string(&subject.to_string())))
    }

    pub(crate) fn versions_of_id(&self, number: i32) -> Result<Response, Problem> {
        self.request.paged(self.visible_uses(number)?.iter().map(|found| {
            Object::new().text("subject", &found.subject.to_string()).value("version", found.version).finish()
        }))
    }

    pub(crate) fn schema_by_guid(&self, guid: [u8; 16]) -> Result<Response, Problem> {
        self.describe(&self.find_guid(guid)?)
    }

    pub(crate) fn ids_of_guid(&self, guid: [u8; 16]) -> Result<Response, Problem> {
        self.find_guid(guid)?;
        let ids = self.catalog.ids_of_guid(guid).filter(|id| self.visible_use(id, None).is_some());
        self.request
            .paged(ids.map(|id| Object::new().text("context", &id.context).value("id", id.number).finish()))
    }

    /// Returns the highest schema id of each context. Exports need this route because `fetchMaxId` requires an
    /// existing schema, and all schemas of a context may have been permanently deleted.
    pub(crate) fn max_ids(&self) -> Result<Response, Problem> {
        self.demand_on_cluster(Operation::DescribeConfigs)?;
        let ids = self.catalog.max_ids().fold(Object::new(), |ids, (context, max)| ids.value(context, max));
        Ok(Response::ok(ids.finish()))
    }

    fn describe(&self, found: &Found<'_>) -> Result<Response, Problem> {
        let Found { id, through, .. } = found;
        let version = self.find_version(&through.subject, Which::Number(through.version), true)?;
        let object = self.presented(&through.subject, version)?;
        if self.request.flag("fetchMaxId") {
            return Ok(Response::ok(object.value("maxId", self.catalog.next_id(&id.context) - 1).finish()));
        }
        Ok(found.lasting(object.finish()))
    }

    fn visible_uses(&self, number: i32) -> Result<Vec<Use>, Problem> {
        let id = self.find_id(number)?.id;
        let with_deleted = self.request.flag("deleted");
        Ok(self
            .catalog
            .uses(&id)
            .filter(|found| (with_deleted || !found.is_deleted) && self.shows(&found.subject))
            .collect())
    }

    /// Returns a subject version that uses schema `id` and that the client may read. Versions of the subject
    /// `preferred` take precedence.
    fn visible_use(&self, id: &SchemaId, preferred: Option<&Subject>) -> Option<Use> {
        let of_preferred = preferred.into_iter().flat_map(|subject| self.catalog.uses_in(id, &subject.name));
        of_preferred.chain(self.catalog.uses(id)).find(|found| self.shows(&found.subject))
    }

    fn find_id(&self, number: i32) -> Result<Found<'_>, Problem> {
        let subject =
            self.without_alias(&self.request.subject(self.request.parameter("subject").unwrap_or_default()));
        let id = self.id_by_subject(&subject, number).unwrap_or_else(|| subject.id(number));
        self.find([&id].into_iter(), Some(&subject), &number.to_string())
    }

    /// Searches all contexts for schema id `number` under a subject with the name of `subject`. As in
    /// Confluent's registry, a consumer then need not know the context of its topic's subject. Returns `None`
    /// unless `subject` is a subject in the default context.
    fn id_by_subject(&self, subject: &Subject, number: i32) -> Option<SchemaId> {
        if subject.is_context() || !subject.is_in_default_context() {
            return None;
        }
        let mut ids = self.contexts().map(|context| SchemaId { context, number });
        ids.find(|id| self.catalog.uses_in(id, &subject.name).next().is_some())
    }

    fn find_guid(&self, guid: [u8; 16]) -> Result<Found<'_>, Problem> {
        self.find(self.catalog.ids_of_guid(guid), None, &format_guid(&guid))
    }

    /// Returns the schema of the first of `ids` that the client may read. Error messages refer to the schema as
    /// `name`.
    fn find<'a>(
        &self,
        ids: impl Iterator<Item = &'a SchemaId>,
        preferred: Option<&Subject>,
        name: &str,
    ) -> Result<Found<'_>, Problem> {
        let mut hidden = None;
        for id in ids {
            if let Some(through) = self.visible_use(id, preferred) {
                let schema = self.catalog.schema(id).ok_or_else(|| Problem::lost(id.number))?;
                return Ok(Found { id: id.clone(), schema, through });
            }
            hidden = hidden.or_else(|| self.catalog.uses(id).next());
        }
        if let Some(hidden) = hidden {
            // The broker's log names the topic, but the error message must not reveal the topic to the client.
            self.demand_on(Operation::Describe, Resource::topic(hidden.subject.topic()), &|| {
                format!(
                    "The user lacks the describe permission on the topics whose subjects have schema {name}."
                )
            })?;
        }
        Err(Problem::new(Code::SchemaNotFound, format!("Schema {name} not found.")))
    }
}

impl Found<'_> {
    /// Builds a successful response that any client with `Describe` permission on the topic of `readable_use`
    /// may later receive from a cache.
    fn lasting(&self, body: String) -> Response {
        Response { lasting_for: Some(self.through.subject.topic().to_owned()), ..Response::ok(body) }
    }
}
