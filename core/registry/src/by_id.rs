//! Handles the routes under `/schemas/ids` and `/schemas/guids`.
//!
//! Schema ids are easy to guess, so a client may see a schema only if it may read at least one subject that
//! uses the schema.

use crate::output::{JsonObjectWriter, json_array, json_string};
use crate::request::VersionSelector;
use crate::task::RequestContext;
use crate::{RegistryApiError, RegistryErrorCode, RegistryResponse};
use highwater_core::coordinator::schemas::{SchemaId, SchemaUse, StoredSchema, Subject};
use highwater_core::security::{Operation, Resource};
use highwater_schema::format_guid;

/// A schema that the client may read, together with the subject version that grants the access.
struct VisibleSchema<'a> {
    id: SchemaId,
    schema: &'a StoredSchema,
    readable_use: SchemaUse,
}

impl RequestContext {
    pub(crate) fn schema_by_id(&self, number: i32) -> Result<RegistryResponse, RegistryApiError> {
        self.describe_schema(&self.find_id(number)?)
    }

    pub(crate) fn text_by_id(&self, number: i32) -> Result<RegistryResponse, RegistryApiError> {
        let visible = self.find_id(number)?;
        Ok(visible.cacheable_response(self.format_schema(&visible.id.context, visible.schema)?.into_owned()))
    }

    pub(crate) fn subjects_of_id(&self, number: i32) -> Result<RegistryResponse, RegistryApiError> {
        let mut subjects: Vec<Subject> =
            self.visible_uses(number)?.into_iter().map(|schema_use| schema_use.subject).collect();
        subjects.dedup();
        self.request.paginated_response(subjects.iter().map(|subject| json_string(&subject.to_string())))
    }

    pub(crate) fn versions_of_id(&self, number: i32) -> Result<RegistryResponse, RegistryApiError> {
        self.request.paginated_response(self.visible_uses(number)?.iter().map(|schema_use| {
            JsonObjectWriter::new()
                .text("subject", &schema_use.subject.to_string())
                .value("version", schema_use.version)
                .finish()
        }))
    }

    pub(crate) fn schema_by_guid(&self, guid: [u8; 16]) -> Result<RegistryResponse, RegistryApiError> {
        self.describe_schema(&self.find_guid(guid)?)
    }

    pub(crate) fn ids_of_guid(&self, guid: [u8; 16]) -> Result<RegistryResponse, RegistryApiError> {
        self.find_guid(guid)?;
        let ids = self.catalog.ids_of_guid(guid).filter(|id| self.visible_use(id, None).is_some());
        self.request.paginated_response(
            ids.map(|id| {
                JsonObjectWriter::new().text("context", &id.context).value("id", id.number).finish()
            }),
        )
    }

    /// Responds with the highest schema id of each context. Requires `DescribeConfigs` permission on the
    /// cluster.
    ///
    /// An export of the registry needs this route: the query parameter `fetchMaxId` works only on an existing
    /// schema, and all schemas of a context may have been permanently deleted.
    pub(crate) fn max_ids(&self) -> Result<RegistryResponse, RegistryApiError> {
        self.authorize_cluster(Operation::DescribeConfigs)?;
        let ids = self
            .catalog
            .max_ids()
            .fold(JsonObjectWriter::new(), |ids, (context, max)| ids.value(context, max));
        Ok(RegistryResponse::ok(ids.finish()))
    }

    /// Responds with the traces that permanent deletions have left of a subject and an id, so that a mirror does not
    /// undo them. Requires `DescribeConfigs` permission on the cluster, and permission to read the subject.
    pub(crate) fn usage(&self, subject: &Subject, number: i32) -> Result<RegistryResponse, RegistryApiError> {
        self.authorize_cluster(Operation::DescribeConfigs)?;
        if !self.can_read(subject) {
            return Err(RegistryApiError::subject_not_found(subject));
        }
        let id = subject.id(number);
        let next_version = self.catalog.basis(subject, &[]).next_version;
        let usage = JsonObjectWriter::new()
            .value("isIdRetired", self.catalog.is_assigned(&id) && self.catalog.schema(&id).is_none())
            .value("purgedVersions", json_array(self.catalog.purged_versions(subject, number)))
            .value("maxVersion", next_version.map_or(i32::MAX, |next| next - 1));
        Ok(RegistryResponse::ok(usage.finish()))
    }

    fn describe_schema(&self, visible: &VisibleSchema<'_>) -> Result<RegistryResponse, RegistryApiError> {
        let VisibleSchema { id, readable_use, .. } = visible;
        let version =
            self.find_version(&readable_use.subject, VersionSelector::Number(readable_use.version), true)?;
        let object = self.render_version(&readable_use.subject, version)?;
        if self.request.flag("fetchMaxId") {
            return Ok(RegistryResponse::ok(
                object.value("maxId", self.catalog.next_id(&id.context) - 1).finish(),
            ));
        }
        Ok(visible.cacheable_response(object.finish()))
    }

    fn visible_uses(&self, number: i32) -> Result<Vec<SchemaUse>, RegistryApiError> {
        let id = self.find_id(number)?.id;
        let with_deleted = self.request.flag("deleted");
        Ok(self
            .catalog
            .uses(&id)
            .filter(|schema_use| {
                (with_deleted || !schema_use.is_deleted) && self.can_read(&schema_use.subject)
            })
            .collect())
    }

    /// Returns a subject version that uses schema `id` and that the client may read, or `None` if there is
    /// none. The version may be soft-deleted. Versions of a subject with the name of `preferred` take
    /// precedence.
    fn visible_use(&self, id: &SchemaId, preferred: Option<&Subject>) -> Option<SchemaUse> {
        let preferred_uses =
            preferred.into_iter().flat_map(|subject| self.catalog.uses_in(id, &subject.name));
        preferred_uses.chain(self.catalog.uses(id)).find(|schema_use| self.can_read(&schema_use.subject))
    }

    fn find_id(&self, number: i32) -> Result<VisibleSchema<'_>, RegistryApiError> {
        let subject = self.resolve_alias(
            &self.request.parse_subject(self.request.parameter("subject").unwrap_or_default()),
        );
        let id = self.id_by_subject(&subject, number).unwrap_or_else(|| subject.id(number));
        self.find_visible([&id].into_iter(), Some(&subject), &number.to_string())
    }

    /// Finds the context (a namespace of subjects and schema ids) to which the id `number` belongs, and returns
    /// the id qualified with that context. Selects the first context in which a subject with the same name as
    /// `subject` uses the id. As in Confluent's registry, a consumer then need not know the context of its
    /// topic's subject.
    ///
    /// Returns `None` if no context matches, or if `subject` is not a subject of the default context.
    fn id_by_subject(&self, subject: &Subject, number: i32) -> Option<SchemaId> {
        if subject.is_context() || !subject.is_in_default_context() {
            return None;
        }
        let mut ids = self.contexts().map(|context| SchemaId { context, number });
        ids.find(|id| self.catalog.uses_in(id, &subject.name).next().is_some())
    }

    fn find_guid(&self, guid: [u8; 16]) -> Result<VisibleSchema<'_>, RegistryApiError> {
        self.find_visible(self.catalog.ids_of_guid(guid), None, &format_guid(&guid))
    }

    /// Returns the schema of the first of `ids` that the client may read, preferably through the subject
    /// `preferred`. Fails with `Forbidden` if only subjects that the client may not read use the ids, and with
    /// `SchemaNotFound` if no subject does. Error messages refer to the schema as `name`.
    fn find_visible<'a>(
        &self,
        ids: impl Iterator<Item = &'a SchemaId>,
        preferred: Option<&Subject>,
        name: &str,
    ) -> Result<VisibleSchema<'_>, RegistryApiError> {
        let mut unreadable_use = None;
        for id in ids {
            if let Some(readable_use) = self.visible_use(id, preferred) {
                let schema =
                    self.catalog.schema(id).ok_or_else(|| RegistryApiError::schema_lost(id.number))?;
                return Ok(VisibleSchema { id: id.clone(), schema, readable_use });
            }
            unreadable_use = unreadable_use.or_else(|| self.catalog.uses(id).next());
        }
        if let Some(unreadable_use) = unreadable_use {
            // The broker's log names the topic, but the error message must not reveal the topic to the client.
            self.authorize(Operation::Describe, Resource::topic(unreadable_use.subject.topic()), &|| {
                format!(
                    "The user lacks the describe permission on the topics whose subjects have schema {name}."
                )
            })?;
        }
        Err(RegistryApiError::new(RegistryErrorCode::SchemaNotFound, format!("Schema {name} not found.")))
    }
}

impl VisibleSchema<'_> {
    /// Builds a successful response with `body`, and marks it as cacheable for any client with `Describe`
    /// permission on the topic whose subject granted access to this schema.
    fn cacheable_response(&self, body: String) -> RegistryResponse {
        RegistryResponse {
            cacheable_for_topic: Some(self.readable_use.subject.topic().to_owned()),
            ..RegistryResponse::ok(body)
        }
    }
}
